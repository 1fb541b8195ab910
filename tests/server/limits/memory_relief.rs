//! A full node can be relieved, says what fills it, and needs no more memory after a restart.

use std::path::Path;

use disque::resp::Value;

use crate::clusters::start_cluster;
use crate::support::{Connection, Scratch, Server, request};
use crate::tools::{info_number, launch, text, wait_until, words};

const PARTS: [&str; 11] = [
    "jobs",
    "job_options",
    "reserved",
    "outcomes",
    "results",
    "retained",
    "tombstones",
    "queues",
    "policies",
    "blocked_clients",
    "bus",
];

pub fn pipeline(client: &mut Connection, commands: impl IntoIterator<Item = String>) -> Vec<Value> {
    let requests: Vec<Vec<u8>> = commands.into_iter().map(|line| request(&words(&line))).collect();
    client.send_raw(&requests.concat());
    requests.iter().map(|_| client.reply()).collect()
}

/// The job IDs in a reply.
pub fn ids_of(reply: &Value) -> Vec<String> {
    match reply {
        Value::Array(items) => items.iter().flat_map(ids_of).collect(),
        Value::Status(_) | Value::Bulk(_) => {
            Some(text(reply)).filter(|id| id.starts_with("D-")).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

pub fn is_oom(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(b"OOM"))
}

pub fn parts_add_up(client: &mut Connection) {
    let info = text(&client.run("INFO memory"));
    let number = |name: &str| -> u64 {
        let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.and_then(|value| value.trim().parse().ok()).expect(name)
    };
    assert_eq!(PARTS.map(|part| number(&format!("mem_{part}"))).iter().sum::<u64>(), number("used_memory"));
}

fn start_durable(dir: &Path) -> Server {
    launch(dir, |port| words(&format!("--port {port} --bind 127.0.0.1 --maxmemory 4mb --appendonly yes")))
}

/// A client of a server that has loaded its file.
fn loaded(server: &Server) -> Connection {
    let mut client = server.connect();
    wait_until("the file is loaded", || matches!(client.run("QLEN q"), Value::Int(_)));
    client
}

/// Adds a job and acknowledges it with a result. Returns its ID.
fn finish(client: &mut Connection, job: &str) -> String {
    let id = ids_of(&client.run(&format!("ADDJOB {job}"))).pop().expect("it is added");
    assert_eq!(client.run(&format!("ACKJOB {id} RESULT answer")), Value::Int(1));
    id
}

fn shows(client: &mut Connection, id: &str, field: &str) -> bool {
    let Value::Array(fields) = client.run(&format!("SHOW {id}")) else { return false };
    fields.iter().step_by(2).any(|name| text(name) == field)
}

#[test]
fn a_purge_frees_retained_bodies_for_good() {
    let dir = Scratch::new();
    let server = start_durable(dir.path());
    let mut client = loaded(&server);
    client.run("QCONF SET q keep 3d keep-body yes");
    let other = finish(&mut client, "other x 0 KEEP 3d");
    let batch = format!("ADDJOBS q 0 BODIES{}", format!(" {}", "x".repeat(1000)).repeat(100));
    while let reply = client.run(&batch)
        && !is_oom(&reply)
    {
        client.run(&format!("ACKJOB {}", ids_of(&reply).join(" ")));
    }
    assert_eq!(info_number(&mut client, "registered_jobs"), 0);

    assert_eq!(client.run("QPURGE q"), Value::ok());
    wait_until("the memory is free", || info_number(&mut client, "used_memory") < 10_000);
    let later = finish(&mut client, "q x 0");
    parts_add_up(&mut client);
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());

    drop(server);
    let server = start_durable(dir.path());
    let mut client = loaded(&server);
    assert!(info_number(&mut client, "used_memory") < 10_000);
    assert!(shows(&mut client, &other, "result") && shows(&mut client, &later, "result"));
    assert_eq!(ids_of(&client.run("QREAD q")), [later]);
}

#[test]
fn a_purge_frees_results_on_every_node() {
    let servers = start_cluster::<3>(&[]);
    let mut clients = servers.each_ref().map(Server::connect);
    let id = finish(&mut clients[0], "app:q x 0 REPLICATE 3 KEEP 3d");
    for client in &mut clients {
        wait_until("it has the result", || shows(client, &id, "result"));
    }
    clients[0].run("QPURGE app:*");
    for client in &mut clients {
        wait_until("it has freed the result", || !shows(client, &id, "result"));
        assert_eq!(info_number(client, "mem_results"), 0);
    }
}

#[test]
fn a_purge_spares_keys_later_jobs_and_what_its_filter_excludes() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    client.run("QCONF SET kept keep 3d keep-body yes");
    let [eu, us] = ["eu", "us"].map(|region| finish(&mut client, &format!("kept x 0 ATTR region {region}")));
    client.send(&["QPURGE", "kept", "WHERE", "region = eu"]);
    assert_eq!(client.reply(), Value::ok());
    assert!(!shows(&mut client, &eu, "result") && shows(&mut client, &us, "result"));

    let keyed = finish(&mut client, "q x 0 KEEP 3d DEDUP key WINDOW 1h");
    let waiting = ids_of(&client.run("ADDJOB q x 0 KEEP 3d")).remove(0);
    client.run("QPURGE q");
    let later = finish(&mut client, "q x 0 KEEP 3d");
    // Another pass over all outcomes.
    client.run("QPURGE kept");
    assert!(!shows(&mut client, &keyed, "result") && shows(&mut client, &later, "result"));
    assert!(shows(&mut client, &waiting, "ended"), "whoever asks learns that it was purged");
    assert_eq!(ids_of(&client.run("ADDJOB q x 0 DEDUP key")), [keyed]);
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}

#[test]
fn a_purge_relieves_a_node_that_is_full_of_small_jobs_with_keep() {
    let server = Server::start(&["--maxmemory", "4mb"]);
    let mut client = server.connect();
    let batch = format!("ADDJOBS q 0 KEEP 3d BODIES{}", " x".repeat(100));
    while !is_oom(&client.run(&batch)) {}
    client.run("QPURGE q");
    wait_until("the jobs are gone", || info_number(&mut client, "registered_jobs") == 0);
    assert!(info_number(&mut client, "used_memory") < 3 << 20);
}

#[test]
fn results_beyond_the_limit_evict_older_ones_or_are_refused() {
    let dir = Scratch::new();
    let server = start_durable(dir.path());
    let mut client = loaded(&server);
    let ids: Vec<String> =
        (0..100).flat_map(|n| ids_of(&client.run(&format!("ADDJOB q x 0 KEEP {}h", n + 1)))).collect();
    let result = "r".repeat(60_000);
    for id in &ids[..99] {
        assert_eq!(client.run(&format!("ACKJOB {id} RESULT {result}")), Value::Int(1));
    }
    assert!(shows(&mut client, &ids[0], "result-dropped") && shows(&mut client, &ids[98], "result"));
    assert!(info_number(&mut client, "evicted_results") > 20);

    drop(server);
    let server = start_durable(dir.path());
    let mut client = loaded(&server);
    assert!(info_number(&mut client, "used_memory") < 4_300_000);
    assert!(shows(&mut client, &ids[0], "ended") && shows(&mut client, &ids[98], "result"));

    client.run("CONFIG SET maxmemory-policy noeviction");
    client.run("CONFIG SET maxmemory 3mb");
    assert!(is_oom(&client.run(&format!("ACKJOB {} RESULT {result}", ids[99]))));
    assert_eq!(client.run(&format!("ACKJOB {}", ids[99])), Value::Int(1));
    assert_eq!(info_number(&mut client, "evicted_results"), 0);
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}

#[test]
fn jobs_that_match_no_binding_are_counted() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    client.send(&["QBIND", "topic", "q", "WHERE", "BODY(n) = 1"]);
    assert_eq!(client.reply(), Value::ok());
    pipeline(&mut client, [r#"{"n":1}"#, r#"{"n":2}"#, "text"].map(|body| format!("ADDJOB topic {body} 0")));
    assert_eq!((client.run("QLEN q"), info_number(&mut client, "jobs_unmatched")), (Value::Int(1), 2));
}

#[test]
fn bodies_of_a_topic_are_shared_again_after_a_restart() {
    let dir = Scratch::new();
    let server = start_durable(dir.path());
    let mut client = loaded(&server);
    pipeline(&mut client, (0..20).map(|n| format!("QBIND topic sub{n}")));
    let bodies = ["a".repeat(10_000), "b".repeat(10_000), "c".repeat(500), "d".repeat(500)];
    pipeline(&mut client, bodies.iter().map(|body| format!("ADDJOB topic {body} 0")));
    assert!(info_number(&mut client, "used_memory") < 100_000);
    let before = info_number(&mut client, "mem_jobs");

    drop(server);
    let server = start_durable(dir.path());
    let mut client = loaded(&server);
    assert_eq!(info_number(&mut client, "mem_jobs"), before);
    for queue in 0..20 {
        assert_eq!(crate::tools::bodies(&client.run(&format!("GETJOB COUNT 4 FROM sub{queue}"))), bodies);
    }
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}
