//! `SHOW … GLOBAL` needs real servers for the worker's connection, for users and for spilled bodies.

use disque::resp::Value;

use crate::clusters::{join, start_cluster};
use crate::limits::memory_relief::ids_of;
use crate::security::acl::{all_text, log_in};
use crate::storage::spill::{self, body, field, push_out};
use crate::support::{Scratch, Server};
use crate::tools::{addr_of, info_number, text, wait_until};

#[test]
fn every_node_names_the_worker() {
    let servers = start_cluster::<3>(&[]);
    let id = text(&servers[0].connect().run("ADDJOB q x 0 REPLICATE 1"));
    let mut worker = servers[1].connect();
    worker.run("CLIENT SETNAME mailer-1");
    assert_eq!(ids_of(&worker.run("GETJOB FROM q")), [id.as_str()]);
    let since = field(&worker.run(&format!("SHOW {id} WORKER")), "delivered-at");
    for server in &servers {
        let reply = server.connect().run(&format!("SHOW {id} GLOBAL WORKER"));
        let shown = ["status", "worker-name", "worker"].map(|name| text(&field(&reply, name)));
        assert_eq!(shown, ["running", "mailer-1", &addr_of(&worker)]);
        assert_eq!(field(&reply, "delivered-at"), since);
    }
}

#[test]
fn a_user_sees_only_the_jobs_and_dead_letters_of_its_queues() {
    let servers = start_cluster::<3>(&["--cluster-secret", "0123456789abcdef"]);
    let mut operator = servers[0].connect();
    operator.run("ACL SETUSER ann on >secret ~ann* +@all");
    operator.run("ACL SETUSER bob on >secret ~ann +@all");
    let [own, foreign, dead] = ["ann.mail", "other", "ann"]
        .map(|queue| text(&operator.run(&format!("ADDJOB {queue} x 0 REPLICATE 1 KEEP 600"))));
    operator.run("GETJOB FROM ann");
    operator.run(&format!("NACK {dead} DEAD REASON secret-error"));
    for server in &servers {
        wait_until("it knows the users", || all_text(&server.connect().run("ACL USERS")).contains("ann bob"));
        let show = |user: &str, id: &str| log_in(server, user).run(&format!("SHOW {id} GLOBAL FOLLOW"));
        assert_eq!(text(&field(&show("ann", &own), "status")), "waiting");
        assert_eq!([show("ann", &foreign), show("bob", &own)], [Value::NullBulk, Value::NullBulk]);
        assert_eq!(text(&field(&show("ann", &dead), "error")), "secret-error");
        assert_eq!(text(&field(&show("bob", &dead), "status")), "failed");
        assert!(!all_text(&show("bob", &dead)).contains("secret-error"));
    }
}

#[test]
fn a_user_counts_and_cancels_only_the_members_in_its_queues() {
    let servers = start_cluster::<3>(&["--cluster-secret", "0123456789abcdef"]);
    let mut operator = servers[0].connect();
    operator.run("ACL SETUSER ann on >secret ~ann* %R~read %W~write +@all");
    operator.run("ACL SETUSER bob on >secret %R~* +@all");
    operator.run("ACL SETUSER eve on >secret ~eve +@all");
    for server in &servers {
        wait_until("it knows the users", || all_text(&server.connect().run("ACL USERS")).contains("eve"));
        let members = ["ann.mail", "read", "write", "other"]
            .map(|queue| text(&operator.run(&format!("ADDJOB {queue} x 0 REPLICATE 1 KEEP 600"))));
        let callback =
            text(&operator.run(&format!("ADDJOB ann x 0 REPLICATE 1 AFTER 4 {}", members.join(" "))));
        let run = |user: &str, command: &str| log_in(server, user).run(&command.replace('$', &callback));
        let counts = |user| {
            ["members-open", "members-unknown"].map(|name| field(&run(user, "SHOW $ GLOBAL BRIEF"), name))
        };
        assert_eq!([counts("bob"), counts("ann")], [[4, 0], [2, 2]].map(|counts| counts.map(Value::Int)));
        assert_eq!(
            [run("eve", "SHOW $ GLOBAL BRIEF"), run("eve", "CANCEL BATCH $")],
            [Value::NullBulk, Value::Int(0)]
        );
        for (user, command) in
            [("bob", "CANCEL BATCH $"), ("eve", "SHOW KEY ann k GLOBAL"), ("eve", "ADDJOBS ann 0 KEYED k x")]
        {
            assert!(text(&run(user, command)).starts_with("NOPERM"), "{command}");
        }
        assert_eq!(run("ann", "CANCEL BATCH $"), Value::Int(2));
        let statuses = members.map(|id| text(&field(&operator.run(&format!("SHOW {id} GLOBAL")), "status")));
        assert_eq!(statuses, ["cancelled", "waiting", "waiting", "waiting"]);
    }
}

#[test]
fn the_spilled_body_of_a_job_or_a_dead_letter_reaches_every_node() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [(owner, mut client), (other, _)] = dirs.each_ref().map(|dir| spill::start(dir.path(), ""));
    let ids = spill::add(&mut client, "q", 0..2, "REPLICATE 1");
    client.run("GETJOB FROM q");
    client.run(&format!("NACK {} DEAD", ids[0]));
    push_out(&mut client, "filler");
    join([&owner, &other]);
    let reads = info_number(&mut client, "spill_reads");
    for server in [&owner, &other] {
        let [dead, waiting] = [0, 1].map(|at| server.connect().run(&format!("SHOW {} GLOBAL", ids[at])));
        assert_eq!(field(&field(&dead, "letter"), "body"), Value::bulk(body(0)));
        assert_eq!(field(&waiting, "body"), Value::bulk(body(1)));
    }
    assert!(info_number(&mut client, "spill_reads") >= reads + 4, "they came from the disk");
}

#[test]
fn a_worker_is_busy_while_it_is_connected_and_none_once_it_has_gone() {
    let server = Server::start(&[]);
    let (mut client, mut worker) = (server.connect(), server.connect());
    client.run("ADDJOBS q 0 BODIES a b");
    worker.run("GETJOB FROM q");
    let mut has_reason = |reason: &str| all_text(&client.run("QSTAT q GLOBAL")).contains(reason);
    assert!(has_reason("busy-workers"));
    drop(worker);
    wait_until("no worker is left", || has_reason("no-worker"));
}
