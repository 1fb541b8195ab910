//! A worker declares only for queues that it may serve, and its schedules need the permissions of CRON SET.

use crate::security::acl::{all_text, log_in};
use crate::support::Server;

#[test]
fn a_declaration_needs_no_new_rule_and_reaches_no_other_queue() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    for command in [
        "ADDJOB sync/acme x 0",
        "ACL SETUSER worker on >secret ~mail ~sync +getjob",
        "ACL SETUSER producer on >secret ~* +@produce",
        "ACL SETUSER scheduler on >secret ~mail ~other ~disque-task:mail* +cron|set",
    ] {
        operator.run(command);
    }
    for (user, command, is_allowed) in [
        ("worker", "DECLARE mail MAXDELIVERIES 3", true),
        ("worker", "DECLARE other", false),
        ("worker", "DECLARE sync", false),
        ("worker", "CRON DECLARE mail", false),
        ("producer", "DECLARE mail", false),
        ("scheduler", "CRON DECLARE mail a 3 @daily BODY x", true),
        ("scheduler", "CRON DECLARE other", false),
    ] {
        let reply = all_text(&log_in(&server, user).run(command));
        assert!(reply.contains(if is_allowed { "OK" } else { "NOPERM" }), "{user}, {command}: {reply}");
    }
}
