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

#[test]
fn a_user_sees_only_its_own_limits_and_queues_and_cannot_raise_its_weight() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    for command in [
        "QCONF SET api rate 1000/s",
        "QCONF SET secret rate 1/s",
        "QCONF SET mail limit api weight 2",
        "QCONF SET hidden limit api",
        "ADDJOB mail x 0",
        "ADDJOB hidden x 0",
        "GETJOB COUNT 2 FROM mail hidden",
        "ACL SETUSER app on >secret ~mail ~api/acme ~own ~own/* %R~api +qconf +limit",
    ] {
        operator.run(command);
    }
    let mut app = log_in(&server, "app");
    let mut run = |command: &str| all_text(&app.run(command));
    let (limit, list) = (run("LIMIT GET api"), run("LIMIT LIST"));
    assert!(limit.contains("mail") && !limit.contains("hidden"), "{limit}");
    assert!(list.contains("api") && !list.contains("secret"), "{list}");
    for command in ["LIMIT GET secret", "QCONF SET api/acme weight 2", "QCONF SET mail weight 3"] {
        assert!(run(command).contains("NOPERM"), "{command}");
    }
    for command in ["QCONF SET mail weight 1", "QCONF SET own/gold weight 5"] {
        assert!(!run(command).contains("NOPERM"), "{command}");
    }
}
