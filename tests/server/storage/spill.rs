//! A backlog larger than memory: bodies in segments, through restarts, with every feature, and on three nodes.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use disque::resp::Value;

use crate::clusters::meet;
use crate::limits::memory_relief::{ids_of, is_oom, pipeline};
use crate::storage::aof::{files, kill};
use crate::support::{Connection, PATIENCE, Scratch, Server};
use crate::tools::{bodies, info, info_number, text, wait_until, wait_within};

/// Room for about 1,700 bodies, of which half may stay in memory.
pub const SMALL: &str = "--maxmemory 2mb --logfile log";

/// About 1 KB that begin with the number.
pub fn body(number: usize) -> String {
    format!("<{number}>{}", format!("{number:05}-").repeat(166))
}

pub fn start(dir: &Path, more: &str) -> (Server, Connection) {
    let server = crate::storage::aof::start(dir, &format!("{SMALL} {more}"));
    let mut client = server.connect();
    wait_until("it has loaded its files", || client.run("PING") == Value::status("PONG"));
    (server, client)
}

/// Adds the jobs with these numbers, and returns their IDs.
pub fn add(client: &mut Connection, queue: &str, numbers: Range<usize>, options: &str) -> Vec<String> {
    let lines: Vec<String> = numbers
        .map(|n| format!("ADDJOB {queue} {} 0 {}", body(n), options.replace('#', &n.to_string())))
        .collect();
    let replies: Vec<Value> = lines.chunks(50).flat_map(|lines| pipeline(client, lines.to_vec())).collect();
    let id = |reply: &Value| ids_of(reply).pop().unwrap_or_else(|| panic!("refused: {}", text(reply)));
    replies.iter().map(id).collect()
}

/// Fetches and acknowledges so many jobs, and returns their numbers. Every body must be intact.
pub fn take(client: &mut Connection, queue: &str, count: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        let jobs = client.run(&format!("GETJOB COUNT {} FROM {queue}", (count - numbers.len()).min(100)));
        numbers.extend(bodies(&jobs).iter().map(|found| number_of(found)));
        client.run(&format!("ACKJOB {}", ids_of(&jobs).join(" ")));
    }
    numbers
}

pub fn number_of(found: &str) -> usize {
    let number = found[1..]
        .split('>')
        .next()
        .and_then(|number| number.parse().ok())
        .expect("a body begins with its number");
    assert_eq!(found, body(number));
    number
}

pub fn segments(dir: &Path) -> Vec<PathBuf> {
    files(dir).into_iter().filter(|name| name.ends_with(".bodies")).map(|name| dir.join(name)).collect()
}

/// Fills a queue of its own, and waits until the bodies of all earlier jobs are on disk.
pub fn push_out(client: &mut Connection, queue: &str) {
    let (before, max) = (info_number(client, "spill_bodies"), info_number(client, "maxmemory"));
    let count = (max >> 20) * 1500;
    add(client, queue, 0..count as usize, "REPLICATE 1");
    wait_until("bodies spill", || info_number(client, "spill_bodies") >= before + count * 2 / 3);
}

pub fn field(shown: &Value, name: &str) -> Value {
    let Value::Array(fields) = shown else { panic!("no job: {shown:?}") };
    fields[fields.iter().position(|value| *value == Value::bulk(name)).expect("the field exists") + 1].clone()
}

pub fn major_version(dir: &Path) -> u8 {
    let logs = files(dir).into_iter().filter(|name| name.ends_with(".log") || name.ends_with(".base"));
    logs.filter_map(|name| fs::read(dir.join(name)).ok()?.get(8).copied()).max().expect("there is a log")
}

pub fn rewrite(client: &mut Connection) {
    let is_idle = |client: &mut Connection| {
        let all = text(&client.run("INFO persistence"));
        all.contains("aof_rewrite_in_progress:0") && all.contains("aof_rewrite_scheduled:0")
    };
    wait_until("it begins", || matches!(client.run("BGREWRITEAOF"), Value::Status(_)));
    wait_until("it is rewritten", || is_idle(client));
}

#[test]
fn a_backlog_of_five_times_the_memory_survives_a_kill_and_gives_the_disk_back() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 0..500, "");
    assert_eq!(segments(dir.path()).len(), 0, "while jobs fit, nothing spills");
    add(&mut client, "q", 500..10_000, "");
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
    kill(server);
    let (_server, mut client) = start(dir.path(), "");
    assert_eq!(info_number(&mut client, "spill_reads"), 0);
    assert!(info_number(&mut client, "used_memory_peak") < 2 << 20);
    assert_eq!(take(&mut client, "q", 10_000), Vec::from_iter(0..10_000));
    wait_until("the segments are deleted", || info_number(&mut client, "spill_segments") == 0);
    assert_eq!(segments(dir.path()), [] as [PathBuf; 0]);
}

/// A rewrite would write the bodies that are in memory a third time.
#[test]
fn a_growing_backlog_is_not_rewritten_until_the_aof_has_four_times_the_memory() {
    let dir = Scratch::new();
    let (_server, mut client) = start(dir.path(), "--auto-aof-rewrite-min-size 64kb");
    add(&mut client, "q", 0..6000, "");
    wait_until("bodies spill", || info_number(&mut client, "spill_bodies") > 4000);
    let is_log = |name: &String| name.ends_with(".log");
    assert_eq!(Vec::from_iter(files(dir.path()).into_iter().filter(is_log)), ["disque.aof.1.log"]);
    add(&mut client, "q", 6000..9000, "");
    wait_until("it is rewritten", || info_number(&mut client, "aof_current_size") < 4 * (2 << 20));
}

#[test]
fn a_few_old_jobs_do_not_keep_their_segments() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "--appendfsync no");
    for round in 0..100 {
        add(&mut client, "old", round..round + 1, "");
        add(&mut client, "q", round * 60..(round + 1) * 60, "");
    }
    assert!(info_number(&mut client, "spill_disk_bytes") > 4 << 20);
    take(&mut client, "q", 6000);
    wait_until("they are compacted", || info_number(&mut client, "spill_disk_bytes") < 300_000);
    kill(server);
    let (_server, mut client) = start(dir.path(), "");
    assert_eq!(take(&mut client, "old", 100), Vec::from_iter(0..100));
}

#[test]
fn commands_show_and_search_spilled_bodies() {
    let dir = Scratch::new();
    let (_server, mut client) = start(dir.path(), "");
    let ids = add(&mut client, "q", 0..20, "DEDUP key-#");
    let long = "x".repeat(100_000);
    client.run(&format!("ADDJOB long {long} 0"));
    push_out(&mut client, "filler");
    let reads = info_number(&mut client, "spill_reads");
    assert_eq!(bodies(&client.run("QPEEK q 2")), [body(0), body(1)]);
    for request in
        [format!("SHOW {}", ids[3]), format!("SHOW {} WORKER", ids[3]), "SHOW KEY q key-3".to_owned()]
    {
        assert_eq!(field(&client.run(&request), "body"), Value::bulk(body(3)), "{request}");
    }
    let Value::Array(scan) = client.run("JSCAN BUSYLOOP QUEUE q REPLY all") else {
        panic!("a scan is an array")
    };
    let Value::Array(jobs) = &scan[1] else { panic!("a scan has jobs") };
    assert_eq!(
        BTreeSet::from_iter(jobs.iter().map(|job| number_of(&text(&field(job, "body"))))),
        (0..20).collect()
    );
    let replies = pipeline(
        &mut client,
        ["MULTI", "GETJOB FROM long", "PING", "GETJOB FROM q", "EXEC"].map(str::to_owned),
    );
    let Value::Array(all) = &replies[4] else { panic!("EXEC has replies") };
    assert_eq!((bodies(&all[0]), bodies(&all[2])), (vec![long], vec![body(0)]));
    assert_eq!(info_number(&mut client, "spill_reads") - reads, 27, "all of these came from the disk");
    assert_eq!(client.run("CANCEL IN q STATE queued FIND <17>"), Value::Int(1));
    assert_eq!(take(&mut client, "q", 18), Vec::from_iter((1..20).filter(|number| *number != 17)));
}

#[test]
fn features_work_on_spilled_jobs_across_a_restart() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "--maxmemory 3mb");
    for line in [
        "QCONF SET bad max-deliveries 1",
        "QCONF SET kept keep 1h keep-body yes",
        "QBIND topic a",
        "QBIND topic b",
    ] {
        assert!(!matches!(client.run(line), Value::Error(_)), "{line}");
    }
    add(&mut client, "ranked", 0..10, "PRIORITY #");
    add(&mut client, "grouped", 0..10, "GROUP g");
    add(&mut client, "from", 0..10, "");
    add(&mut client, "kept", 0..20, "");
    take(&mut client, "kept", 10);
    let mut delayed = add(&mut client, "later", 0..10, "DELAY 1h");
    delayed.extend(add(&mut client, "topic", 0..10, "DELAY 1h"));
    let bad = add(&mut client, "bad", 7..8, "");
    push_out(&mut client, "filler");
    assert_eq!(client.run(&format!("ENQUEUE {}", delayed.join(" "))), Value::Int(20));
    client.run("GETJOB FROM bad");
    client.run(&format!("NACK {}", bad[0]));
    client.run("MOVE from to");
    take(&mut client, "kept", 10);
    assert!(info_number(&mut client, "mem_retained") < 15_000, "spilled bodies are retained where they are");
    wait_until("all are moved", || client.run("QLEN to") == Value::Int(10));
    rewrite(&mut client);
    kill(server);
    let (_server, mut client) = start(dir.path(), "--maxmemory 3mb");
    assert_eq!(take(&mut client, "ranked", 10), Vec::from_iter((0..10).rev()));
    assert_eq!(take(&mut client, "bad.dead", 1), [7]);
    let Value::Array(rows) = client.run("QREAD kept COUNT 100") else { panic!("QREAD has rows") };
    assert_eq!(bodies(&Value::Array(rows)), Vec::from_iter((0..20).map(body)));
    client.run("REPLAY kept INTO again");
    assert_eq!(BTreeSet::from_iter(take(&mut client, "again", 20)), (0..20).collect());
    for queue in ["grouped", "to", "later", "a", "b"] {
        assert_eq!(take(&mut client, queue, 10), Vec::from_iter(0..10), "{queue}");
    }
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
    client.run("QPURGE kept");
    client.run("QPURGE filler");
    wait_until("the segments are deleted", || segments(dir.path()).is_empty());
}

/// Adds jobs until one is refused, and returns their number and the error.
pub fn fill(client: &mut Connection) -> (usize, String) {
    let refusal = |number| {
        Some((number, client.run(&format!("ADDJOB q {} 0", body(number))))).filter(|(_, reply)| is_oom(reply))
    };
    (0..100_000).find_map(refusal).map(|(number, reply)| (number, text(&reply))).expect("the node gets full")
}

#[test]
fn retained_bodies_spill() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "--maxmemory 4mb");
    client.run("QCONF SET q keep 1h keep-body yes");
    for round in 0..100 {
        add(&mut client, "q", round * 50..(round + 1) * 50, "");
        take(&mut client, "q", 50);
    }
    assert!(info_number(&mut client, "spill_bodies") > 2000);
    kill(server);
    let (_server, mut client) = start(dir.path(), "--maxmemory 4mb");
    let (mut numbers, mut from) = (Vec::new(), String::new());
    while numbers.len() < 5000 {
        let page = client.run(&format!("QREAD q COUNT 5000 {from}"));
        numbers.extend(bodies(&page).iter().map(|found| number_of(found)));
        let Value::Array(rows) = page else { panic!("no page: {page:?}") };
        let Some(Value::Array(last)) = rows.last() else { panic!("only {} jobs", numbers.len()) };
        from = format!("FROM {}", text(&last[1]).parse::<u64>().expect("a ctime") + 1);
    }
    assert_eq!(numbers, Vec::from_iter(0..5000));
}

#[test]
fn the_error_of_a_full_node_names_the_remedy() {
    let dir = Scratch::new();
    let (_server, mut client) = start(dir.path(), "--appendonly no --spill-max-bytes 0");
    let mut last = 0;
    for (change, remedy, status) in [
        ("PING", "With appendonly yes", "off"),
        ("CONFIG SET appendonly yes", "With spill-max-bytes above 0", "off"),
        ("CONFIG SET spill-max-bytes 1mb", "have reached spill-max-bytes", "full"),
        ("CONFIG SET spill-max-bytes 1gb", "Most memory holds job records", "ok"),
    ] {
        client.run(change);
        wait_until(remedy, || fill(&mut client).1.contains(remedy));
        assert_eq!(info(&mut client, "spill_status"), status);
        assert!(status != "full" || info_number(&mut client, "spill_disk_bytes") <= 1 << 20);
        last = info_number(&mut client, "registered_jobs");
    }
    assert!(last > 10_000);
    take(&mut client, "q", last as usize);
}

#[test]
fn segments_stay_readable_while_the_file_is_off_and_keep_dir_from_changing() {
    let (dir, other) = (Scratch::new(), Scratch::new());
    let (server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 0..4000, "");
    assert_eq!(client.run("CONFIG SET appendonly no"), Value::ok());
    let before = segments(dir.path()).len();
    assert_eq!(take(&mut client, "q", 1000), Vec::from_iter(0..1000));
    assert!(segments(dir.path()).len() >= before, "the old files still refer to them");
    let refusal = text(&client.run(&format!("CONFIG SET dir {}", other.path().display())));
    assert!(refusal.starts_with("ERR Changing directory: jobs have spilled to "), "{refusal}");
    assert_eq!(client.run("CONFIG SET appendonly yes"), Value::ok());
    wait_until("some are deleted", || {
        info(&mut client, "aof_state") == "on" && segments(dir.path()).len() + 5 < before
    });
    assert_eq!(client.run("DEBUG LOADAOF"), Value::ok());
    assert_eq!(take(&mut client, "q", 1000), Vec::from_iter(1000..2000));
    kill(server);
    let (_server, mut client) = start(dir.path(), "");
    assert_eq!(take(&mut client, "q", 2000), Vec::from_iter(2000..4000));
}

/// Starts a node that joins these.
pub fn join(dir: &Path, others: &[&Server]) -> (Server, Connection) {
    let (server, mut client) = start(dir, "--maxmemory 4mb");
    for other in others {
        meet(&mut client, other.port);
    }
    for member in others.iter().copied().chain([&server]) {
        let mut member = member.connect();
        wait_until("they have met", || {
            info_number(&mut member, "cluster_reachable_nodes") >= others.len() as u64
        });
    }
    (server, client)
}

#[test]
fn a_backlog_that_spills_is_not_refused_for_the_sake_of_other_queues() {
    let dirs: [Scratch; 2] = std::array::from_fn(|_| Scratch::new());
    let (first, mut producer) = join(dirs[0].path(), &[]);
    let _second = join(dirs[1].path(), &[&first]);
    let adds = [format!("ADDJOB import {} 0 REPLICATE 2", "x".repeat(20_000)), "ADDJOB mail x 0".to_owned()];
    for _ in 0..20 {
        let replies = pipeline(&mut producer, Vec::from_iter(adds.iter().cycle().take(60).cloned()));
        assert_eq!(replies.iter().find(|reply| is_oom(reply)).map(text), None);
    }
}

#[test]
fn a_replaced_node_gets_spilled_replicas_and_a_leaving_one_hands_over_all_bodies() {
    let dirs: [Scratch; 3] = std::array::from_fn(|_| Scratch::new());
    let (first, mut producer) = join(dirs[0].path(), &[]);
    let (lost, mut gone) = join(dirs[1].path(), &[&first]);
    producer.run("QCONF SET kept keep 1h keep-body yes");
    add(&mut producer, "kept", 0..20, "REPLICATE 1");
    add(&mut producer, "once", 0..20, "REPLICATE 1 RETRY 0");
    add(&mut producer, "q", 0..6000, "REPLICATE 2");
    take(&mut producer, "kept", 20);
    let id = text(&gone.run("CLUSTER MYID"));
    kill(lost);
    assert_eq!(producer.run(&format!("CLUSTER FORGET {id}")), Value::ok());
    let (_new, mut worker) = join(dirs[2].path(), &[&first]);
    wait_within(3 * PATIENCE, "the replicas are restored", || {
        info_number(&mut worker, "registered_jobs") == 6000
    });
    assert!(info_number(&mut worker, "spill_bodies") > 3000);
    assert_eq!(take(&mut worker, "once", 10), Vec::from_iter(0..10));
    assert_eq!(BTreeSet::from_iter(take(&mut worker, "q", 6000)), (0..6000).collect());
    add(&mut producer, "single", 0..4000, "REPLICATE 1");
    producer.run("CLUSTER LEAVING yes");
    wait_within(3 * PATIENCE, "the node is drained", || info_number(&mut producer, "registered_jobs") == 0);
    kill(first);
    wait_until("it is missed", || text(&worker.run("CLUSTER NODES")).contains("disconnected"));
    assert_eq!(BTreeSet::from_iter(take(&mut worker, "once", 10)), (10..20).collect());
    assert_eq!(BTreeSet::from_iter(take(&mut worker, "single", 4000)), (0..4000).collect());
    let id = text(&worker.run("CLUSTER NODES"))
        .lines()
        .find(|line| !line.contains("myself"))
        .map(|line| line[..40].to_owned());
    worker.run(&format!("CLUSTER FORGET {}", id.expect("it is listed")));
    assert_eq!(bodies(&worker.run("QREAD kept COUNT 100")), Vec::from_iter((0..20).map(body)));
}
