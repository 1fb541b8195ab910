//! Segment files that are away for a while, cut short, or not the ones that the records mean.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

use disque::resp::Value;

use crate::storage::aof::kill;
use crate::storage::spill::{add, join, push_out, rewrite, segments, start, take};
use crate::storage::spill_faults::{cut_off, place_of, tool, work};
use crate::support::{Scratch, Server, decode};
use crate::tools::{info_number, run_to_end, wait_until};

/// Sends a request on a connection of its own. `None` if the server closes that instead of replying.
fn ask(server: &Server, request: &str) -> Option<Value> {
    let mut connection = server.connect();
    connection.send_raw(format!("{request}\r\nQUIT\r\n").as_bytes());
    decode(&connection.rest()).map(|(reply, _)| reply)
}

fn cut(path: &Path, len: u64) {
    File::options().write(true).open(path).and_then(|file| file.set_len(len)).expect("it is writable");
}

/// Leaves the files of a stopped node that has spilled 1,500 bodies of equal length.
fn backlog(dir: &Path, first: usize) {
    let (server, mut client) = start(dir, "--appendfsync no");
    add(&mut client, "q", first..first + 1500, "");
    wait_until("bodies spill", || info_number(&mut client, "spill_segments") > 1);
    rewrite(&mut client);
    kill(server);
}

/// The check and the server both name the segment and its fault.
fn expect_reported(dir: &Path, segment: &Path, fault: &str) {
    let name = segment.file_name().expect("it is a file").to_string_lossy();
    let checked = tool(dir, "disque.aof", "");
    let is_named = |line: &str| line.contains(&*name) && line.contains(fault);
    assert!(checked.code == Some(1) && checked.stdout.lines().any(is_named), "{checked:?}");
    let refused = run_to_end(dir, &["--port", "0", "--unixsocket", "socket", "--appendonly", "yes"], b"");
    assert!(refused.code == Some(1) && refused.stderr.lines().any(is_named), "{refused:?}");
}

#[test]
fn a_segment_that_cannot_be_opened_is_named() {
    let dir = Scratch::new();
    backlog(dir.path(), 0);
    let segment = segments(dir.path()).remove(0);
    // Root can read any file, but not a link to itself.
    fs::remove_file(&segment)
        .and_then(|()| std::os::unix::fs::symlink(&segment, &segment))
        .expect("it is ours");
    let refused =
        run_to_end(dir.path(), &["--port", "0", "--unixsocket", "socket", "--appendonly", "yes"], b"");
    let name = segment.file_name().expect("it is a file").to_string_lossy();
    assert!(refused.code == Some(1) && refused.stderr.contains(&*name), "{refused:?}");
}

#[test]
fn no_replica_is_dropped_while_no_node_can_read_its_segments() {
    let dirs: [Scratch; 3] = std::array::from_fn(|_| Scratch::new());
    let (first, mut client) = join(dirs[0].path(), &[]);
    let (second, _) = join(dirs[1].path(), &[&first]);
    let (third, _) = join(dirs[2].path(), &[&first, &second]);
    let nodes = [&first, &second, &third];
    let ids = add(&mut client, "q", 10_000..10_005, "REPLICATE 3 RETRY 1");
    nodes.iter().for_each(|node| push_out(&mut node.connect(), "filler"));
    let paths: Vec<_> = dirs.iter().flat_map(|dir| segments(dir.path())).collect();
    let contents = Vec::from_iter(paths.iter().map(|path| cut_off(path)));
    // The first node reads each body again after a second, so the fault lasts for some.
    let mut rounds = 0;
    wait_until("the jobs are tried again and again", || {
        for node in nodes {
            ask(node, "GETJOB NOHANG FROM q");
            ids.iter().for_each(|id| assert_eq!(ask(node, &format!("SHOW {id}")), None));
        }
        rounds += 1;
        // Each SHOW fails a read too.
        let errors: u64 =
            nodes.iter().map(|node| info_number(&mut node.connect(), "spill_read_errors")).sum();
        errors >= (rounds * nodes.len() as u64 + 4) * ids.len() as u64
    });
    paths.iter().zip(contents).for_each(|(path, whole)| fs::write(path, whole).expect("it is writable"));
    assert_eq!(work(&first, "q", 5), (10_000..10_005).collect());
}

#[test]
fn a_job_with_an_unreadable_body_becomes_a_dead_letter() {
    let dirs: [Scratch; 2] = std::array::from_fn(|_| Scratch::new());
    let (first, mut client) = join(dirs[0].path(), &[]);
    let (_second, _) = join(dirs[1].path(), &[&first]);
    let id = add(&mut client, "q", 10_000..10_001, "REPLICATE 2").remove(0);
    push_out(&mut client, "filler");
    cut_off(&place_of(dirs[0].path(), 10_000).0);
    let mut worker = first.connect();
    worker.send(&["NACK", &id, "DEAD"]);
    assert_eq!(work(&first, "q.dead", 1), [10_000].into());
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}

#[test]
fn a_running_node_waits_for_a_segment_that_is_cut_short_or_exchanged() {
    let (dir, other) = (Scratch::new(), Scratch::new());
    backlog(dir.path(), 10_000);
    backlog(other.path(), 20_000);
    let (server, _) = start(dir.path(), "");
    let (path, away) = (place_of(dir.path(), 10_000).0, dir.path().join("away"));
    fs::copy(&path, &away).expect("it exists");
    fs::copy(place_of(other.path(), 20_000).0, &path).expect("it exists");
    assert_eq!(ask(&server, "QPEEK q 1"), None, "the body of another job");
    fs::copy(&away, &path).expect("it exists");
    cut(&path, 100);
    assert_eq!(ask(&server, "QPEEK q 1"), None);
    fs::rename(&away, &path).expect("it exists");
    // Other jobs pass those of the segment until it has been read again.
    assert_eq!(work(&server, "q", 1500), (10_000..11_500).collect());
}

#[test]
fn a_segment_of_another_node_is_reported() {
    let (dir, other) = (Scratch::new(), Scratch::new());
    backlog(dir.path(), 10_000);
    backlog(other.path(), 20_000);
    let path = place_of(dir.path(), 10_000).0;
    fs::copy(place_of(other.path(), 20_000).0, &path).expect("it exists");
    expect_reported(dir.path(), &path, "foreign");
    assert_eq!(tool(dir.path(), "--fix disque.aof", "y\n").code, Some(0));
    let (_server, mut client) = start(dir.path(), "");
    let left = info_number(&mut client, "registered_jobs") as usize;
    assert!((1400..1500).contains(&left), "{left}");
    assert_eq!(take(&mut client, "q", left), Vec::from_iter(11_500 - left..11_500));
}

#[test]
fn an_earlier_segment_of_the_same_node_is_reported() {
    let dir = Scratch::new();
    backlog(dir.path(), 10_000);
    let path = place_of(dir.path(), 10_000).0;
    let earlier = fs::read(&path).expect("it exists");
    let (server, mut client) = start(dir.path(), "");
    take(&mut client, "q", 1500);
    wait_until("the segments are deleted", || info_number(&mut client, "spill_segments") == 0);
    rewrite(&mut client);
    kill(server);
    backlog(dir.path(), 20_000);
    assert_eq!(place_of(dir.path(), 20_000).0, path);
    fs::write(&path, earlier).expect("it is writable");
    expect_reported(dir.path(), &path, "foreign");
}

#[test]
fn a_segment_that_is_cut_short_is_reported_whatever_is_left() {
    let dir = Scratch::new();
    backlog(dir.path(), 10_000);
    let path = place_of(dir.path(), 10_000).0;
    let whole = fs::read(&path).expect("it exists");
    for len in [16, 15, 0, 17, whole.len() - 1] {
        fs::write(&path, &whole[..len]).expect("it is writable");
        expect_reported(dir.path(), &path, "cut off");
    }
    fs::write(&path, whole).expect("it is writable");
    assert_eq!(take(&mut start(dir.path(), "").1, "q", 1500), Vec::from_iter(10_000..11_500));
}

/// The node was killed after it had freed a full disk, and before its log had the ends of these jobs.
#[test]
fn a_segment_that_is_marked_as_emptied_is_no_damage_unless_it_is_foreign() {
    let dir = Scratch::new();
    backlog(dir.path(), 10_000);
    let path = place_of(dir.path(), 10_000).0;
    let mut marked = [b"DQAOFEND", &fs::read(&path).expect("it exists")[8..16]].concat();
    marked[10] ^= 1;
    fs::write(&path, &marked).expect("it is writable");
    expect_reported(dir.path(), &path, "foreign");
    marked[10] ^= 1;
    fs::write(&path, &marked).expect("it is writable");
    assert_eq!(tool(dir.path(), "disque.aof", "").code, Some(0));
    let (_server, mut client) = start(dir.path(), "");
    let left = info_number(&mut client, "registered_jobs") as usize;
    assert!((1400..1500).contains(&left), "{left}");
    assert_eq!(take(&mut client, "q", left), Vec::from_iter(11_500 - left..11_500));
}

#[test]
fn a_damaged_header_costs_no_body_and_another_node_can_take_over_the_files() {
    let dir = Scratch::new();
    backlog(dir.path(), 10_000);
    let path = place_of(dir.path(), 10_000).0;
    let mut bytes = fs::read(&path).expect("it exists");
    bytes[10] ^= 1;
    fs::write(&path, bytes).expect("it is writable");
    fs::remove_file(dir.path().join("nodes.conf")).expect("it exists");
    let (_server, mut client) = start(dir.path(), "--aof-enqueue-jobs-once yes");
    assert_eq!(BTreeSet::from_iter(take(&mut client, "q", 1500)), (10_000..11_500).collect());
}
