//! Segments that are damaged, missing or out of room, and what `disque-check-aof` does with segments.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use disque::resp::Value;

use crate::limits::memory_relief::ids_of;
use crate::storage::aof::kill;
use crate::storage::full_disk::SmallDisk;
use crate::storage::spill::{add, body, join, number_of, push_out, rewrite, segments, start, take};
use crate::support::{Scratch, Server, decode};
use crate::tools::{Outcome, bodies, finish, info, info_number, run_to_end, wait_until, words};

pub fn tool(dir: &Path, args: &str, answer: &str) -> Outcome {
    let mut command = Command::new(env!("CARGO_BIN_EXE_disque-check-aof"));
    command.args(words(args)).current_dir(dir);
    finish(command, answer.as_bytes())
}

/// The segment with the body of this number, and where that begins.
pub fn place_of(dir: &Path, number: usize) -> (std::path::PathBuf, u64) {
    let wanted = body(number);
    let find = |path: std::path::PathBuf| {
        let at = fs::read(&path).ok()?.windows(wanted.len()).position(|part| part == wanted.as_bytes())?;
        Some((path, at as u64))
    };
    segments(dir).into_iter().find_map(find).expect("the body is spilled")
}

/// Makes a segment unreadable for a running node, which would write a deleted one again. Returns its bytes.
pub fn cut_off(path: &Path) -> Vec<u8> {
    let whole = fs::read(path).expect("it exists");
    fs::write(path, "").expect("it is writable");
    whole
}

fn damage(dir: &Path, number: usize) {
    let (path, at) = place_of(dir, number);
    File::options()
        .write(true)
        .open(path)
        .expect("it exists")
        .write_all_at(b"!", at + 900)
        .expect("it is writable");
}

/// Fetches and acknowledges jobs as a worker that reconnects would, until it has so many different ones.
pub fn work(server: &Server, queue: &str, count: usize) -> BTreeSet<usize> {
    let mut numbers = BTreeSet::new();
    wait_until("the worker has its jobs", || {
        let mut worker = server.connect();
        worker.send_raw(format!("GETJOB NOHANG COUNT 30 FROM {queue}\r\nQUIT\r\n").as_bytes());
        if let Some((jobs @ Value::Array(_), _)) = decode(&worker.rest()) {
            numbers.extend(bodies(&jobs).iter().map(|found| number_of(found)));
            server.connect().run(&format!("ACKJOB {}", ids_of(&jobs).join(" ")));
        }
        numbers.len() >= count
    });
    numbers
}

#[test]
fn a_corrupt_body_is_never_delivered_and_holds_up_no_other_job() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 5000..5050, "");
    push_out(&mut client, "filler");
    damage(dir.path(), 5007);
    assert_eq!(work(&server, "q", 49), (5000..5050).filter(|number| *number != 5007).collect());
    assert_eq!(info_number(&mut client, "spill_corrupt_bodies"), 1);
    assert!(
        fs::read_to_string(dir.path().join("log"))
            .expect("there is a log")
            .contains("a spilled body is corrupt")
    );
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}

#[test]
fn corrupt_and_unreadable_bodies_are_restored_from_a_replica() {
    let dirs: [Scratch; 2] = std::array::from_fn(|_| Scratch::new());
    let (first, mut client) = join(dirs[0].path(), &[]);
    let (_second, _) = join(dirs[1].path(), &[&first]);
    add(&mut client, "q", 10_000..10_010, "REPLICATE 2 RETRY 1");
    add(&mut client, "filler", 0..500, "REPLICATE 1");
    add(&mut client, "r", 20_000..20_010, "REPLICATE 2 RETRY 1");
    push_out(&mut client, "filler");
    damage(dirs[0].path(), 10_003);
    assert_eq!(work(&first, "q", 10), (10_000..10_010).collect());
    assert_eq!(info_number(&mut client, "spill_corrupt_bodies"), 1);
    cut_off(&place_of(dirs[0].path(), 20_000).0);
    // One read each, so that the failures of all ten add up at the same time.
    wait_until("the other node has sent the bodies", || {
        let mut peeking = first.connect();
        peeking.send_raw(b"QPEEK r 10\r\nQUIT\r\n");
        decode(&peeking.rest()).is_some()
    });
    assert_eq!(work(&first, "r", 10), (20_000..20_010).collect());
    assert!(info_number(&mut client, "spill_read_errors") > 0);
}

#[test]
fn the_only_copy_waits_until_its_segment_can_be_read_again() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    let id = add(&mut client, "q", 9000..9001, "MAXDELIVERIES 1").remove(0);
    push_out(&mut client, "filler");
    add(&mut client, "q", 9001..9002, "");
    let path = place_of(dir.path(), 9000).0;
    let whole = cut_off(&path);
    assert_eq!(work(&server, "q", 1), [9001].into());
    wait_until("it is tried again and again", || {
        let mut worker = server.connect();
        worker.send_raw(b"GETJOB NOHANG FROM q\r\nQUIT\r\n");
        worker.rest();
        info_number(&mut client, "spill_read_errors") >= 4
    });
    fs::write(&path, whole).expect("it is writable");
    let jobs = client.run("GETJOB WITHCOUNTERS FROM q");
    assert_eq!((ids_of(&jobs), bodies(&jobs)), (vec![id], vec![body(9000)]));
    assert_eq!(info_number(&mut client, "spill_corrupt_bodies"), 0);
}

#[test]
fn the_check_finds_damage_in_segments_and_fix_drops_only_those_jobs() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 0..3000, "");
    rewrite(&mut client);
    kill(server);
    let checked = tool(dir.path(), "disque.aof", "");
    assert!(checked.code == Some(0) && checked.stdout.contains("spilled: "), "{checked:?}");
    damage(dir.path(), 3);
    let missing = place_of(dir.path(), 1000).0;
    fs::remove_file(&missing).expect("it exists");
    let name = missing.file_name().expect("it is a file").to_string_lossy();
    let refused =
        run_to_end(dir.path(), &["--port", "0", "--unixsocket", "socket", "--appendonly", "yes"], b"");
    assert!(refused.code == Some(1) && refused.stderr.contains(&format!("{name} is missing")), "{refused:?}");
    let checked = tool(dir.path(), "disque.aof", "");
    assert!(checked.code == Some(1) && checked.stdout.contains("1 body is corrupt"), "{checked:?}");
    let report: serde_json::Value =
        serde_json::from_str(&tool(dir.path(), "--json disque.aof", "").stdout).expect("it is JSON");
    let lost: u64 = report["spilled"]["damaged"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|row| row["bodies"].as_u64())
        .sum();
    assert!((2..100).contains(&lost), "{report}");
    assert_eq!(tool(dir.path(), "--fix disque.aof", "y\n").code, Some(0));
    assert_eq!(tool(dir.path(), "disque.aof", "").code, Some(0));
    let (_server, mut client) = start(dir.path(), "");
    assert_eq!(client.run("QLEN q"), Value::Int(3000 - lost as i64));
    let numbers = take(&mut client, "q", 3000 - lost as usize);
    assert!(numbers.is_sorted() && !numbers.contains(&3) && !numbers.contains(&1000));
}

#[test]
fn backups_and_conversions_have_the_spilled_bodies() {
    let root = Scratch::new();
    let node = root.path().join("node");
    fs::create_dir(&node).expect("it is writable");
    let (_server, mut client) = start(&node, "");
    client.run("QCONF SET kept keep 1h keep-body yes");
    add(&mut client, "kept", 0..5, "");
    add(&mut client, "q", 0..4000, "");
    take(&mut client, "kept", 5);
    take(&mut client, "q", 1000);
    fs::create_dir(root.path().join("rc1")).expect("it is writable");
    for line in [
        "--backup backup node/disque.aof",
        "--verify backup",
        "--restore backup restored",
        "--to-rc1 rc1/disque.aof backup/disque.aof",
    ] {
        let outcome = tool(root.path(), line, "");
        assert_eq!(outcome.code, Some(0), "{line}: {outcome:?}");
    }
    for directory in ["restored", "rc1"] {
        let (_server, mut client) = start(&root.path().join(directory), "--aof-enqueue-jobs-once yes");
        assert_eq!(take(&mut client, "q", 3000), Vec::from_iter(1000..4000), "{directory}");
        let retained = bodies(&client.run("QREAD kept"));
        assert!(directory == "rc1" || retained == Vec::from_iter((0..5).map(body)), "{directory}");
    }
    damage(&root.path().join("backup"), 2000);
    assert_eq!(tool(root.path(), "--verify backup", "").code, Some(1));
}

#[test]
fn no_segment_is_deleted_while_a_backup_holds_the_directory() {
    let dir = Scratch::new();
    let (_server, mut client) = start(dir.path(), "--appendfsync always");
    add(&mut client, "q", 0..3000, "");
    let lock = File::open(dir.path()).expect("it exists");
    lock.lock_shared().expect("the file system has locks");
    let before = segments(dir.path()).len();
    take(&mut client, "q", 3000);
    rewrite(&mut client);
    assert!(before > 10 && segments(dir.path()).len() >= before);
    lock.unlock().expect("it is held");
    wait_until("they are deleted", || segments(dir.path()).is_empty());
}

/// Runs in a mount namespace of its own, with a file system of 16 MB.
#[test]
fn a_full_disk_refuses_jobs_and_is_freed_by_workers() {
    let Some(dir) = SmallDisk::mount("16m") else { return };
    let (server, mut client) = start(dir.path(), "--auto-aof-rewrite-min-size 1mb");
    let mut added = 0;
    wait_until("the disk is full", || {
        loop {
            match client.run(&format!("ADDJOB q {} 0", body(added))) {
                Value::Error(_) => break added > 8000,
                _ => added += 1,
            }
        }
    });
    assert_eq!(info(&mut client, "aof_last_write_status"), "ok");
    // Another program takes the rest, so not even the log can grow.
    dir.fill();
    let mut worker = server.connect();
    for _ in 0..150 {
        let jobs = client.run("GETJOB COUNT 10 FROM q");
        worker.send_raw(format!("ACKJOB {}\r\n", ids_of(&jobs).join(" ")).as_bytes());
    }
    (0..150).for_each(|_| assert_eq!(worker.reply(), Value::Int(10)));
    wait_until("the log is written again", || info(&mut client, "aof_last_write_status") == "ok");
    fs::remove_file(dir.path().join("filler")).expect("it exists");
    kill(server);
    let (server, mut client) = start(dir.path(), "--auto-aof-rewrite-min-size 1mb");
    assert_eq!(take(&mut client, "q", added - 1500), Vec::from_iter(1500..added));
    // Segments are deleted in the background.
    for number in 0..2000 {
        let line = format!("ADDJOB q {} 0", body(number));
        wait_until("the job is accepted", || !matches!(client.run(&line), Value::Error(_)));
    }
    drop(server);
}
