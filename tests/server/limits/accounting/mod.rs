//! Whatever a client makes a node hold counts against the node, its tenant and its connection.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod every_command;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod forms;

use std::io::{Read as _, Write as _};

use disque::resp::Value;

use crate::clusters::{self, join};
use crate::http::endpoints::Http;
use crate::limits::memory_relief::{ids_of, is_oom, pipeline};
use crate::security::acl::{all_text, log_in};
use crate::support::{Connection, Server};
use crate::tools::{info_number, peak_rss_kib, text, wait_blocked, wait_until};

const JSON: &str = "Content-Type: application/json\r\n";

/// A node, and the user of a tenant that has a megabyte of it.
struct Shared {
    server: Server,
    operator: Connection,
    tenant: Connection,
}

impl Shared {
    fn start() -> Shared {
        let server = Server::start(&["--maxmemory", "16mb", "--maxmemory-clients", "32mb"]);
        let mut operator = server.connect();
        for line in ["ACL SETUSER a on >secret ~a.* +@all", "QCONF SET a.* tenant-max-bytes 1mb"] {
            assert_eq!(operator.run(line), Value::ok());
        }
        Shared { tenant: log_in(&server, "a"), server, operator }
    }

    #[track_caller]
    fn assert_within_quota(&mut self) {
        let used = info_number(&mut self.operator, "used_memory");
        assert!(used < 3 << 20, "the tenant holds {used} bytes");
        assert!(text(&self.operator.run("ADDJOB b.q x 0")).starts_with("D-"));
        assert_eq!(self.operator.run("DEBUG AUDIT"), Value::ok());
    }

    /// Sends numbered commands until one is refused, and returns that error.
    #[track_caller]
    fn fill(&mut self, command: impl Fn(usize) -> String) -> String {
        let error = (0..2000).find_map(|round| {
            let replies = pipeline(&mut self.tenant, (round * 20..round * 20 + 20).map(&command));
            replies.into_iter().find(|reply| matches!(reply, Value::Error(_)))
        });
        self.assert_within_quota();
        text(&error.expect("there is a limit"))
    }
}

#[test]
fn all_of_a_job_counts_against_its_tenant() {
    let (long, bodies) = ("n".repeat(1000), " x".repeat(100));
    let commands: [&dyn Fn(usize) -> String; 5] = [
        &|_| format!("ADDJOBS a.q 0 BODIES{bodies}"),
        &|n| format!("ADDJOB a.q x 0 GROUP {n}{long}"),
        &|n| format!("ADDJOB a.q x 0 DEDUP {n}{long}"),
        &|n| format!("ADDJOB a.{n}{long} x 0"),
        &|_| format!("ADDJOBS a.q 0 ATTR note {long}{long} BODIES{}", bodies.repeat(50)),
    ];
    for command in commands {
        assert!(Shared::start().fill(command).starts_with("FULL"), "{:.40}", command(0));
    }
}

#[test]
fn a_limit_on_the_number_of_jobs_leaves_room_for_their_records() {
    let mut node = Shared::start();
    node.operator.run("QCONF SET a.* tenant-max-jobs 15000");
    node.fill(|_| format!("ADDJOBS a.q 0 BODIES{}", " x".repeat(100)));
    assert_eq!(node.tenant.run("QLEN a.q"), Value::Int(15_000));
}

#[test]
fn a_delayed_job_of_a_topic_counts_with_what_it_will_become() {
    let mut node = Shared::start();
    pipeline(&mut node.tenant, (0..200).map(|n| format!("QBIND a.topic a.{n}")));
    assert!(node.fill(|_| "ADDJOB a.topic x 0 DELAY 1h".into()).starts_with("FULL"));
    assert_eq!(node.tenant.run("QPURGE a.topic"), Value::ok());
    wait_until("the tenant has room again", || {
        !ids_of(&node.tenant.run("ADDJOB a.topic x 0 DELAY 1h")).is_empty()
    });
}

#[test]
fn pauses_and_policies_count_against_their_tenant() {
    let long = "n".repeat(10_000);
    let commands: [&dyn Fn(usize) -> String; 3] =
        [&|n| format!("PAUSE a.{n}{long} in"), &|n| format!("PAUSE a.{n}{long}* in"), &|n| {
            format!("QCONF SET a.{n} retry 5s")
        }];
    for command in commands {
        let mut node = Shared::start();
        assert!(node.fill(command).contains("share"), "{:.40}", command(0));
        let first = command(0);
        let name = first.split(' ').find(|word| word.starts_with("a.")).expect("it names a queue");
        assert_eq!(text(&node.tenant.run(&format!("PAUSE {name} none"))), "none");
    }
}

#[test]
fn local_pauses_count_against_the_node() {
    let server = Server::start(&["--maxmemory", "4mb"]);
    let long = "n".repeat(100_000);
    let replies = pipeline(&mut server.connect(), (0..60).map(|n| format!("PAUSE {n}{long}* in")));
    assert!(text(&replies[0]) == "in" && is_oom(&replies[59]));
}

#[test]
fn queues_that_workers_name_count_against_their_tenant_until_they_are_idle() {
    let mut node = Shared::start();
    let fetch = |n: usize, queues: usize| {
        (0..queues).fold("GETJOB TIMEOUT 1 FROM".to_owned(), |line, queue| line + &format!(" a.{n}-{queue}"))
    };
    assert!(text(&node.tenant.run(&fetch(0, 84_000))).starts_with("FULL"));
    assert_eq!(info_number(&mut node.operator, "registered_queues"), 0, "a refused request creates nothing");
    assert!(node.fill(|n| fetch(n, 100)).starts_with("FULL"));
    wait_until("idle queues have made room", || node.tenant.run(&fetch(9999, 500)) == Value::NullArray);
}

#[test]
fn patterns_that_workers_name_count_against_their_tenant() {
    let (mut node, long) = (Shared::start(), "n".repeat(1000));
    assert!(node.fill(|n| format!("GETJOB NOHANG FROM PATTERN a.{n}{long}*")).starts_with("FULL"));
    assert_eq!(node.tenant.run(&format!("GETJOB NOHANG FROM PATTERN a.0{long}*")), Value::NullArray);
}

#[test]
fn blocked_requests_count_against_their_tenant_until_they_end() {
    let mut node = Shared::start();
    let id = text(&node.tenant.run("ADDJOB a.q x 0"));
    let wait =
        |times: usize| [&["WAITJOB", "TIMEOUT", "1"], &vec![id.as_str(); times][..]].concat().join(" ");
    assert!(matches!(node.tenant.run(&wait(150_000)), Value::Error(_)));
    let mut blocked = log_in(&node.server, "a");
    blocked.send(&[&["WAITJOB"], &vec![id.as_str(); 4000][..]].concat());
    wait_blocked(&mut node.operator, 1);
    assert!(matches!(node.tenant.run(&wait(4000)), Value::Error(text) if text.starts_with(b"FULL")));
    node.assert_within_quota();
    drop(blocked);
    wait_blocked(&mut node.operator, 0);
    assert!(matches!(node.tenant.run(&wait(4000)), Value::Array(_)));
    let unknown = wait(20_000).replace(&id, "D-abcdef01-000000000000000000000000-05a1");
    assert!(matches!(node.tenant.run(&unknown), Value::Error(text) if text.starts_with(b"FULL")));
}

#[test]
fn reasons_stop_at_twice_the_quota_and_every_job_returns() {
    let mut node = Shared::start();
    let ids = ids_of(&node.tenant.run(&format!("ADDJOBS a.q 0 BODIES{}", " x".repeat(2000))));
    node.tenant.run("GETJOB COUNT 2000 FROM a.q");
    assert_eq!(
        node.tenant.run(&format!("NACK {} REASON {}", ids.join(" "), "r".repeat(4000))),
        Value::Int(2000)
    );
    node.assert_within_quota();
    assert_eq!(node.tenant.run(&format!("ACKJOB {}", ids.join(" "))), Value::Int(2000));
    node.assert_within_quota();
}

#[test]
fn the_name_of_a_replay_has_a_limit() {
    let mut node = Shared::start();
    node.tenant.run("QCONF SET a.q keep-body yes");
    let mut replay = |len: usize| node.tenant.run(&format!("REPLAY a.q NAME {}", "n".repeat(len)));
    assert!(matches!(replay(1025), Value::Error(text) if text.ends_with(b"at most 1024 bytes")));
    assert!(matches!(replay(1024), Value::Array(_)));
}

#[test]
fn a_scan_of_queues_has_the_limit_of_other_replies() {
    let server = Server::start(&["--maxmemory-clients", "16mb"]);
    let (mut client, long) = (server.connect(), "n".repeat(1 << 20));
    (0..17).for_each(|n| drop(client.run(&format!("ADDJOB {n}{long} x 0"))));
    assert!(
        matches!(client.run("QSCAN 0 BUSYLOOP"), Value::Error(text) if text.starts_with(b"ERR The reply"))
    );
    assert!(matches!(client.run("QSCAN 0 COUNT 1"), Value::Array(_)));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn unfinished_uploads_share_a_limit() {
    let http = Http::start(&["--http-commands", "yes", "--maxmemory-clients", "16mb"]);
    let (before, chunk) = (peak_rss_kib(&http.server), vec![b'x'; 15 << 20]);
    let head = format!(
        "POST /addjob/q HTTP/1.1\r\nHost: 127.0.0.1\r\n{JSON}Content-Length: {}\r\n\r\n",
        chunk.len() + 1
    );
    let upload = |_| {
        let mut stream = http.stream();
        // The server may close a refused upload before all of it is sent.
        let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&chunk));
        stream
    };
    let mut uploads: Vec<_> = (0..8).map(upload).collect();
    assert_eq!(http.post("/", JSON, r#"["PING"]"#).code, 200);
    assert!(peak_rss_kib(&http.server) - before < 64 << 10);
    let mut status = [0; 12];
    uploads[7].read_exact(&mut status).expect("the refusal comes");
    assert_eq!(&status, b"HTTP/1.1 503");
}

#[test]
fn the_replies_of_a_pipeline_obey_the_output_limit() {
    let http = Http::start(&["--http-commands", "yes"]);
    let mut client = http.server.connect();
    client.send(&["CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0"]);
    assert_eq!(client.reply(), Value::ok());
    for (queue, len) in [("small", 60_000), ("large", 1_000_000)] {
        client.run(&format!("ADDJOB {queue} {} 0", "x".repeat(len)));
    }
    // The socket takes the first reply while GETJOB blocks, so the event loop never holds as much as the limit.
    let rest = r#"["GETJOB","TIMEOUT",1,"FROM","empty"],["QPEEK","large",1]"#;
    let code = |first: &str| http.post("/pipeline", JSON, &format!(r#"[["QPEEK","{first}",1],{rest}]"#)).code;
    assert_eq!([code("empty"), code("small")], [200, 507]);
}

#[test]
fn a_repeated_option_or_attribute_is_stored_once() {
    let server = Server::start(&[]);
    let (mut client, long) = (server.connect(), "v".repeat(4000));
    let repeated = " ATTR a 1 b 22 a 333 PRIORITY 7 GROUP g PRIORITY 7 KEEP 5 GROUP g".repeat(1000);
    let id = text(&client.run(&format!("ADDJOB q x 0 ATTR long {long}{repeated} ATTR b 4 PRIORITY 7")));
    let shown = all_text(&client.run(&format!("SHOW {id}")));
    for part in [&format!("long {long} a 333 b 4"), "priority Int(7)", "group g"] {
        assert!(shown.contains(part), "{shown}");
    }
}

#[test]
fn a_pipeline_of_successors_waits_for_the_disk() {
    let server = Server::start(&["--maxmemory", "4mb", "--maxmemory-clients", "64mb", "--appendonly", "yes"]);
    let (mut client, body) = (server.connect(), "x".repeat(50_000));
    let ids = ids_of(&client.run(&format!("ADDJOBS q 0 BODIES{}", " x".repeat(600))));
    let replies =
        pipeline(&mut client, ids.iter().map(|id| format!("ACKJOB {id} THEN ADDJOB next {body} 0")));
    assert_eq!(replies.iter().filter(|reply| is_oom(reply)).count(), 0);
    assert_eq!(client.run("QLEN next"), Value::Int(600));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn repair_sends_large_jobs_a_few_at_a_time() {
    let start =
        || Server::start(&["--maxmemory", "16mb", "--appendonly", "yes", "--cluster-node-timeout", "5000"]);
    let (owner, lost, spare) = (start(), start(), start());
    let (mut client, body) = (owner.connect(), "x".repeat(1 << 20));
    let meet = |client: &mut Connection, other: &Server| {
        clusters::meet(client, other.port);
        wait_until("the nodes have met", || info_number(client, "cluster_reachable_nodes") == 1);
    };
    lost.connect().run("CONFIG SET maxmemory 1gb");
    spare.connect().run("CONFIG SET maxmemory 1gb");
    meet(&mut client, &lost);
    for _ in 0..40 {
        client.send(&["ADDJOB", "q", &body, "0", "REPLICATE", "2"]);
        assert_eq!(ids_of(&client.reply()).len(), 1);
    }
    let (id, before) = (text(&lost.connect().run("CLUSTER MYID")), peak_rss_kib(&owner));
    drop(lost);
    assert_eq!(client.run(&format!("CLUSTER FORGET {id}")), Value::ok());
    meet(&mut client, &spare);
    let mut receiver = spare.connect();
    for count in 1..=40 {
        wait_until("another job is copied", || info_number(&mut receiver, "registered_jobs") >= count);
    }
    let growth = peak_rss_kib(&owner).saturating_sub(before) >> 10;
    assert!(growth < 16, "the repair took {growth} MB");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_drain_sends_large_jobs_a_few_at_a_time() {
    let (leaving, other) =
        (Server::start(&["--maxmemory", "16mb", "--appendonly", "yes"]), Server::start(&[]));
    let (mut client, body) = (leaving.connect(), "x".repeat(1 << 20));
    for _ in 0..30 {
        client.send(&["ADDJOB", "q", &body, "0"]);
        assert_eq!(ids_of(&client.reply()).len(), 1);
    }
    join([&leaving, &other]);
    let before = peak_rss_kib(&leaving);
    assert_eq!(client.run("CLUSTER LEAVING yes"), Value::ok());
    let mut receiver = other.connect();
    for count in 1..=30 {
        wait_until("another job is copied", || info_number(&mut receiver, "registered_jobs") >= count);
    }
    wait_until("all jobs have moved", || receiver.run("QLEN q") == Value::Int(30));
    let growth = peak_rss_kib(&leaving).saturating_sub(before) >> 10;
    assert!(growth < 12, "the drain took {growth} MB");
}

#[test]
fn bodies_that_filters_read_count_against_the_node() {
    let server = Server::start(&["--maxmemory", "8mb", "--appendonly", "yes"]);
    let (mut client, number) = (server.connect(), "1".repeat(20_000));
    let ids = pipeline(&mut client, (0..1000).map(|n| format!("ADDJOB q [{n},{number}] 0")));
    let (mut cursor, mut found, mut least, mut most) = ("0".to_owned(), Vec::new(), u64::MAX, 0);
    // No more bodies are spilled from now on, and the cache may have 2 MiB.
    client.run("CONFIG SET maxmemory 32mb");
    wait_until("the scan ends", || {
        let used = info_number(&mut client, "used_memory");
        least = least.min(used);
        most = most.max(used - least);
        let reply = client.run(&format!("JSCAN {cursor} BUSYLOOP WHERE BODY(0)=500"));
        let Value::Array(page) = &reply else { panic!("{reply:?}") };
        found.extend(ids_of(&page[1]));
        cursor = text(&page[0]);
        cursor == "0"
    });
    assert_eq!(found, ids_of(&ids[500]));
    assert!((1 << 20..=2 << 20).contains(&most), "the cache counts {most} bytes");
}
