//! What of tenants needs users, files, other nodes or many jobs; the rest is in tests/script/cases/tenants.txt.

use disque::resp::Value;

use crate::cluster::rolling_changes::Member;
use crate::security::acl::{all_text, is_denied, log_in};
use crate::support::{Scratch, Server};
use crate::tools::{launch, text, wait_until, words};

#[test]
fn the_users_of_a_tenant_share_its_connections_and_cannot_lift_its_limits() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    for (user, queues) in [("ann", "a.*"), ("amy", "a.mail"), ("bob", "b.*"), ("root", "* ~a.*")] {
        assert_eq!(operator.run(&format!("ACL SETUSER {user} on >secret ~{queues} +@all")), Value::ok());
    }
    assert_eq!(operator.run("QCONF SET a.* tenant-max-connections 2"), Value::ok());
    let [mut ann, amy, _bob, _root] = ["ann", "amy", "bob", "root"].map(|user| log_in(&server, user));
    assert!(is_denied(&ann.run("QCONF SET a.* tenant-max-connections 9")));
    assert!(is_denied(&ann.run("QCONF DEL a.* tenant-max-connections")));
    assert_eq!(ann.run("QCONF DEL a.*"), Value::Int(0));
    let mut third = server.connect();
    for login in ["AUTH ann secret", "HELLO 3 AUTH amy secret"] {
        assert!(text(&third.run(login)).contains("tenant-max-connections"), "{login}");
    }
    assert_eq!(ann.run("AUTH ann secret"), Value::ok(), "it has its place");
    drop(amy);
    wait_until("a place is free", || third.run("AUTH ann secret") == Value::ok());
}

#[test]
fn a_quota_counts_existing_and_reloaded_jobs() {
    let dir = Scratch::new();
    let start =
        || launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes")));
    let server = start();
    let mut client = server.connect();
    let batch = format!("ADDJOBS a.old 0 BODIES{}", " x".repeat(1000));
    let mut add = || match client.run(&batch) {
        Value::Array(ids) => text(&ids[0]),
        other => panic!("{}", text(&other)),
    };
    let ids: Vec<String> = (0..30).map(|_| add()).collect();
    // In one write, so that jobs end before and behind the place up to which the node has counted.
    client.send_raw(
        format!("QCONF SET a.* tenant-max-jobs 29971\r\nACKJOB {}\r\nDEBUG AUDIT\r\n", ids.join(" "))
            .as_bytes(),
    );
    assert_eq!([client.reply(), client.reply(), client.reply()], [Value::ok(), Value::Int(30), Value::ok()]);
    // MAXLEN refuses these jobs for as long as the tenant does not.
    let probe = "ADDJOBS a.old 0 MAXLEN 1 BODIES x x";
    wait_until("all are counted", || text(&client.run(probe)).starts_with("FULL"));
    drop(server);
    let server = start();
    let mut client = server.connect();
    wait_until("it has loaded", || text(&client.run(probe)).starts_with("FULL"));
    assert!(text(&client.run("ADDJOB a.new x 0")).starts_with("D-"));
    assert!(text(&client.run("ADDJOB a.new x 0")).starts_with("FULL"));
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}

#[test]
fn every_node_knows_the_limit_and_counts_its_copies_until_the_job_is_done() {
    let members = Member::three();
    let [mut first, mut second] = [0, 1].map(|number| members[number].server.connect());
    let job = text(&first.run("ADDJOB a.one x 0 REPLICATE 3"));
    assert_eq!(first.run("QCONF SET a.* tenant-max-jobs 1"), Value::ok());
    wait_until("the other knows it", || all_text(&second.run("QCONF LIST")).contains("tenant-max-jobs"));
    assert!(text(&second.run("ADDJOB a.two x 0")).starts_with("FULL"));
    assert_eq!(first.run(&format!("ACKJOB {job}")), Value::Int(1));
    wait_until("there is room", || text(&second.run("ADDJOB a.two x 0 REPLICATE 3")).starts_with("D-"));
    assert!(text(&first.run("ADDJOB a.one x 0")).starts_with("FULL"));
    for member in &members {
        assert_eq!(member.server.connect().run("DEBUG AUDIT"), Value::ok());
    }
}

#[test]
fn without_eviction_results_count_while_they_are_kept_and_after_a_restart() {
    let dir = Scratch::new();
    let options = "--bind 127.0.0.1 --appendonly yes --maxmemory-policy noeviction";
    let start = || launch(dir.path(), |port| words(&format!("--port {port} {options}")));
    let server = start();
    let mut client = server.connect();
    let result = "r".repeat(60_000);
    let mut finish = |queue: &str, keep: &str| {
        let id = text(&client.run(&format!("ADDJOB {queue} x 0 KEEP {keep}")));
        !id.contains("FULL") && client.run(&format!("ACKJOB {id} RESULT {result}")) == Value::Int(1)
    };
    assert!((0..10).all(|_| finish("a.before", "1h")));
    for tenant in ["a.*", "b.*"] {
        assert_eq!(server.connect().run(&format!("QCONF SET {tenant} tenant-max-bytes 1mb")), Value::ok());
    }
    assert_eq!((0..100).take_while(|_| finish("a.after", "1h")).count(), 8);
    wait_until("the other tenant is full", || !finish("b.brief", "1s"));
    wait_until("its results have expired", || finish("b.brief", "1s"));
    drop(server);
    let server = start();
    wait_until("the tenant is full", || text(&server.connect().run("ADDJOB a.x x 0")).contains("FULL"));
}

#[test]
fn attributes_count_like_bodies() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    assert_eq!(client.run("QCONF SET a.* tenant-max-bytes 1000"), Value::ok());
    let id = text(&client.run(&format!("ADDJOB a.x x 0 ATTR note {}", "n".repeat(1000))));
    assert!(text(&client.run("ADDJOB a.x x 0")).contains("FULL"));
    assert_eq!(client.run(&format!("ACKJOB {id}")), Value::Int(1));
    assert!(!text(&client.run("ADDJOB a.x x 0")).contains("FULL"));
}

#[test]
fn tenants_leave_room_in_the_policy_map_for_each_other_and_for_the_operator() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    let long = "n".repeat(30_000);
    for (user, command) in [
        ("a", "QCONF SET NAME retry 5s"),
        ("b", "QBIND NAME b.x"),
        ("c", "PAUSE NAME in BCAST"),
        ("d", "QPURGE NAME"),
    ] {
        assert_eq!(operator.run(&format!("ACL SETUSER {user} on >secret ~{user}.* +@all")), Value::ok());
        let mut tenant = log_in(&server, user);
        let mut replies =
            (0..200).map(|n| text(&tenant.run(&command.replace("NAME", &format!("{user}.{n}.{long}")))));
        let stored = replies.position(|reply| reply.contains("share"));
        assert!(stored.is_some_and(|stored| stored > 0), "{command}: {stored:?}");
    }
    assert_eq!(text(&operator.run("PAUSE a.* all BCAST")), "all");
}

#[test]
fn without_eviction_results_stop_at_twice_the_quota_and_every_job_is_acknowledged() {
    let server = Server::start(&["--maxmemory-policy", "noeviction"]);
    let mut client = server.connect();
    assert_eq!(client.run("QCONF SET a.* tenant-max-bytes 1mb"), Value::ok());
    let ids: Vec<String> = (0..200).map(|_| text(&client.run("ADDJOB a.x x 0 KEEP 1h"))).collect();
    for id in &ids {
        assert_eq!(client.run(&format!("ACKJOB {id} RESULT {}", "r".repeat(60_000))), Value::Int(1));
    }
    let shown: Vec<String> = ids.iter().map(|id| all_text(&client.run(&format!("SHOW {id}")))).collect();
    let dropped = shown.iter().filter(|job| job.contains("result-dropped") && job.len() < 60_000).count();
    assert_eq!((shown.iter().filter(|job| job.len() > 60_000).count(), dropped), (35, 165));
    assert_eq!((client.run("QLEN a.x"), client.run("DEBUG AUDIT")), (Value::Int(0), Value::ok()));
}

#[test]
fn a_name_that_outcomes_cannot_record_does_not_escape_the_quota() {
    let server = Server::start(&[]);
    server.connect().run("ACL SETUSER a on >secret ~a.* +@all");
    let mut tenant = log_in(&server, "a");
    let mut add = |len: usize| text(&tenant.run(&format!("ADDJOB a.{} x 0 KEEP 1h", "n".repeat(len - 2))));
    assert!(add(4000).starts_with("D-") && add(4001).contains("up to 4000 bytes"));
}
