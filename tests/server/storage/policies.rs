//! Storing policies, bindings, schedules and users: what a change writes, and what works when there is no room.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use disque::resp::Value;

use crate::budget::sized;
use crate::cluster::rolling_changes::Member;
use crate::security::acl::{all_text, log_in};
use crate::storage::aof::{files, kill, start};
use crate::support::{Connection, Scratch, Server};
use crate::tools::{info_number, text, wait_until};

/// Sends a command for each number, which replaces `#`, and returns the replies.
fn pipeline(client: &mut Connection, numbers: std::ops::Range<usize>, command: &str) -> Vec<Value> {
    let lines: String =
        numbers.clone().map(|number| command.replace('#', &number.to_string()) + "\r\n").collect();
    client.send_raw(lines.as_bytes());
    numbers.map(|_| client.reply()).collect()
}

pub(crate) fn all_succeed(client: &mut Connection, numbers: std::ops::Range<usize>, command: &str) {
    let failed =
        pipeline(client, numbers, command).into_iter().find(|reply| matches!(reply, Value::Error(_)));
    assert_eq!(failed.as_ref().map(text), None, "{command}");
}

fn definitions(server: &Server) -> [Value; 6] {
    let mut client = server.connect();
    ["QCONF LIST", "QBINDINGS", "CRON LIST", "ACL LIST", "PAUSE p.1 state", "PAUSE p.30 state"]
        .map(|line| client.run(line))
}

#[test]
fn a_change_appends_its_own_rows_and_survives_a_kill() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let (mut client, path) = (server.connect(), dir.path().join("nodes.conf"));
    all_succeed(&mut client, 0..100, "QCONF SET old.# retry 5");
    assert_eq!(client.run("CLUSTER SAVECONFIG"), Value::ok());
    let stored = || (fs::metadata(&path).unwrap().ino(), fs::read_to_string(&path).unwrap().lines().count());
    for (command, count, rows) in [
        ("QCONF SET q.# retry 5", 40, 1),
        ("QCONF DEL old.#", 40, 1),
        ("QBIND news s.#", 40, 1),
        ("QUNBIND news s.#", 20, 1),
        ("CRON SET c.# @yearly QUEUE q BODY x", 40, 1),
        ("CRON DEL c.#", 20, 3),
        ("ACL SETUSER u# on >secret ~q +@all", 40, 1),
        ("ACL DELUSER u#", 20, 1),
        ("PAUSE p.# all", 40, 1),
        ("PAUSE p.# none", 20, 1),
        ("QPURGE q.#", 40, 1),
    ] {
        let (file, lines) = stored();
        all_succeed(&mut client, 0..count, command);
        // Each row follows the line of its checksum.
        assert_eq!(stored(), (file, lines + 2 * count * rows), "{command}");
    }
    assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    let before = definitions(&server);
    kill(server);
    let server = start(dir.path(), "");
    wait_until("it has loaded", || server.connect().run("QLEN q") == Value::Int(0));
    assert_eq!(definitions(&server), before);
}

#[test]
fn the_file_is_compacted_and_replaced_when_it_was_deleted() {
    let server = Server::start(&[]);
    let (mut client, path) = (server.connect(), server.dir.path().join("nodes.conf"));
    all_succeed(&mut client, 1..10_001, "QCONF SET q max-length #");
    // The file outgrows its limit with the last large write, and only a later change starts the compaction.
    wait_until("the file is compacted", || {
        all_succeed(&mut client, 1..3, "QCONF SET other max-length #");
        fs::metadata(&path).unwrap().len() < 300_000
    });
    fs::remove_file(&path).unwrap();
    assert_eq!(client.run("QCONF SET q retry 7"), Value::ok());
    assert!(fs::read_to_string(&path).unwrap().contains("/10000\n"));
    fs::remove_dir_all(server.dir.path()).unwrap();
    assert!(text(&client.run("QCONF SET q retry 8")).starts_with("ERR error saving"));
}

#[test]
fn a_large_file_loses_no_change_when_it_is_compacted_or_its_nodes_are_replaced() {
    let dir = Scratch::new();
    let mut server = start(dir.path(), "");
    let changes =
        || fs::read_to_string(dir.path().join("nodes.conf")).unwrap().matches("change begin").count();
    for round in 1..=sized(1, 4) {
        let mut client = server.connect();
        for (command, count) in [
            (format!("ACL SETUSER u# on ~q{round} +@all"), 1100),
            (format!("QCONF SET q.# max-length {round}"), 7000),
            (format!("QCONF SET p.#* retry {round}"), 1100),
            (format!("PAUSE p.# {}", ["all", "none"][round % 2]), 40),
            ("CLUSTER SAVECONFIG".to_owned(), round % 2),
            (format!("QCONF SET q.# retry {round} ttl 1h keep {round}"), 7000),
            (format!("QCONF DEL q.{round}#"), 100),
        ] {
            all_succeed(&mut client, 0..count, &command);
        }
        // Each round appends over 30,000 rows, which outgrow the table.
        wait_until("the file is compacted", || changes() < 25_000);
        let before = definitions(&server);
        kill(server);
        server = start(dir.path(), "");
        assert!(definitions(&server) == before, "round {round}");
    }
}

#[test]
fn a_node_without_memory_or_room_for_policies_can_be_relieved_after_a_restart_too() {
    let dir = Scratch::new();
    let mut server = start(dir.path(), "");
    let mut client = server.connect();
    client.run("ACL SETUSER shop on >secret ~shop.* +@all");
    for command in [
        "PAUSE shop.# out BCAST",
        "QBIND news s.#",
        "CRON SET c.# @yearly QUEUE q BODY x",
        "QCONF SET v.# retry 5",
    ] {
        all_succeed(&mut client, 0..2, command);
    }
    let prepared = pipeline(&mut client, 0..2, "ADDJOB p x 0 PREPARED 1h");
    all_succeed(&mut client, 0..40, &format!("ADDJOB ballast {} 0", "b".repeat(50_000)));
    let ballast = pipeline(&mut client, 0..6, "ADDJOB work x 0");
    for len in [40_000, 400, 1] {
        let filled = pipeline(&mut client, 0..120, &format!("QCONF SET #.{} retry 5", "n".repeat(len)));
        assert!(text(&filled[119]).contains("no room"));
    }
    for round in 0..2 {
        let mut client = server.connect();
        wait_until("it has loaded", || {
            client.run("CONFIG SET maxmemory 1mb") == Value::ok()
                && text(&client.run("ADDJOB q x 0")).starts_with("OOM")
        });
        assert!(text(&client.run(&format!("QCONF SET {} retry 5", "n".repeat(2000)))).contains("no room"));
        client.run("GETJOB NOHANG COUNT 6 FROM work");
        for (command, job) in [
            ("NACK", &ballast[round]),
            ("ACKJOB", &ballast[2 + round]),
            ("CANCEL", &ballast[4 + round]),
            ("ENQUEUE", &prepared[round]),
        ] {
            assert_eq!(client.run(&format!("{command} {}", text(job))), Value::Int(1), "{command}");
        }
        let mut tenant = log_in(&server, "shop");
        for command in ["QPURGE shop.#", "PAUSE shop.# none BCAST"] {
            all_succeed(&mut tenant, round..round + 1, command);
        }
        for command in [
            "PAUSE new.# all BCAST",
            "QCONF SET new.# pause none",
            "QPURGE new.#",
            "QPURGE new.# WHERE a=1",
            "QCONF SET v.# retry 1000001",
            "QCONF DEL v.#",
            "QUNBIND news s.#",
            "CRON PAUSE c.#",
            "CRON DEL c.#",
        ] {
            all_succeed(&mut client, round..round + 1, command);
        }
        kill(server);
        server = start(dir.path(), "");
    }
}

#[test]
fn a_purge_replaces_the_filtered_purges_before_it() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    all_succeed(&mut client, 0..50, "QPURGE q WHERE n=#");
    assert_eq!(client.run("QPURGE q"), Value::ok());
    assert_eq!(all_text(&client.run("QCONF LIST")).matches("purged-until").count(), 1);
}

#[test]
fn a_job_reaches_10000_bound_queues_on_every_node_and_survives_a_restart() {
    const NAME: &str = "subscriber.00000000-0000-0000-0000-000000000000.#";
    let mut members = Member::three();
    let mut client = members[0].server.connect();
    for first in (0..10_000).step_by(500) {
        all_succeed(&mut client, first..first + 500, &format!("QBIND news {NAME}"));
    }
    let id = text(&client.run("ADDJOB news x 0 REPLICATE 3 DELAY 1h"));
    members = members.into_iter().map(Member::kill_and_restart).collect();
    let mut clients: Vec<Connection> = members.iter().map(|member| member.server.connect()).collect();
    wait_until("the nodes have the job and their links", || {
        members.iter().all(Member::is_whole)
            && clients
                .iter_mut()
                .all(|client| all_text(&client.run(&format!("SHOW {id}"))).contains("0000.9999"))
    });
    assert_eq!(clients[0].run(&format!("ENQUEUE {id}")), Value::Int(1));
    wait_until("all have 10,000 jobs", || {
        clients.iter_mut().all(|client| info_number(client, "registered_jobs") == 10_000)
    });
}

#[test]
fn an_idle_node_rewrites_the_aof_of_a_drained_backlog_once() {
    let dir = Scratch::new();
    let server = start(dir.path(), "--auto-aof-rewrite-min-size 1mb");
    let mut client = server.connect();
    let ids = pipeline(&mut client, 0..200, &format!("ADDJOB q {} 0", "b".repeat(50_000)));
    wait_until("a rewrite begins", || !matches!(client.run("BGREWRITEAOF"), Value::Error(_)));
    wait_until("the backlog is the base", || {
        info_number(&mut client, "aof_rewrite_in_progress")
            + info_number(&mut client, "aof_rewrite_scheduled")
            == 0
    });
    assert!(info_number(&mut client, "aof_base_size") > 10_000_000);
    let drained: Vec<String> = ids[1..].iter().map(text).collect();
    assert_eq!(client.run(&format!("ACKJOB {}", drained.join(" "))), Value::Int(199));
    // No request wakes the server from here on.
    let size = || {
        files(dir.path())
            .iter()
            .filter_map(|name| fs::metadata(dir.path().join(name)).ok())
            .map(|file| file.len())
            .sum::<u64>()
    };
    wait_until("the files have shrunk", || size() < 100_000);
    kill(server);
    let server = start(dir.path(), "");
    wait_until("the last job is there", || server.connect().run("QLEN q") == Value::Int(1));
}

#[test]
fn a_wrong_bit_in_the_keyword_of_a_user_stops_the_start() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    assert_eq!(server.connect().run("ACL SETUSER default -shutdown"), Value::ok());
    kill(server);
    let path = dir.path().join("nodes.conf");
    let table = fs::read_to_string(&path).unwrap();
    fs::write(&path, table.replace(" policy default/", " polhcy default/")).unwrap();
    let port = crate::support::free_port().to_string();
    let outcome = crate::tools::run_to_end(dir.path(), &["--port", &port, "--bind", "127.0.0.1"], b"");
    assert!(outcome.code == Some(1) && outcome.stderr.contains("checksum of the next line"), "{outcome:?}");
}
