//! A user needs the permission for a shared limit that it draws on, and for the partitions that its policy covers.

use crate::security::acl::{all_text, log_in};
use crate::support::Server;
use crate::tools::text;

#[test]
fn a_user_affects_no_limit_and_no_partition_of_another() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    for command in [
        "QCONF SET api rate 1000/s",
        "ADDJOB sync/acme x 0",
        "ACL SETUSER app on >secret ~sync ~mail ~api/acme ~own ~own/* +@produce +qconf +pause +limit",
        "ACL SETUSER producer on >secret ~* +@produce +@consume +@slow +@blocking",
    ] {
        operator.run(command);
    }
    let mut app = log_in(&server, "app");
    let mut is_denied = |command: &str| all_text(&app.run(command)).contains("NOPERM");
    for command in [
        "LIMIT TAKE api",
        "QCONF SET mail limit api",
        "PAUSE sync out",
        "QCONF SET sync ttl 1",
        "QCONF DEL sync",
    ] {
        assert!(is_denied(command), "{command}");
    }
    for command in [
        "LIMIT TAKE api/acme",
        "PAUSE sync state",
        "PAUSE mail out",
        "ADDJOB own/acme x 0",
        "QCONF SET own rate 1/s",
    ] {
        assert!(!is_denied(command), "{command}");
    }
    operator.run("ACL SETUSER other on >secret ~mail/*");
    assert!(is_denied("PAUSE mail none"), "the other user may create partitions at any time");
    assert!(text(&log_in(&server, "producer").run("LIMIT TAKE api")).starts_with("NOPERM"));
}
