//! Logs and bases that have lost their first sector, or everything.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;

use disque::aof::Framer;
use disque::resp::Value;

use crate::storage::aof::{kill, start};
use crate::storage::backup::{assert_fails, succeed};
use crate::storage::spill::{self, add, rewrite, take};
use crate::storage::spill_faults::tool;
use crate::support::{Scratch, skip_without};
use crate::tools::info_number;

const BASE: &str = "disque.aof.2.base";
const LOG: &str = "disque.aof.2.log";

/// Returns the files of a stopped node with the jobs 0 to 9 in its base, and 10 to 19 in its log.
fn base_and_log() -> Scratch {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    add(&mut client, "q", 0..10, "");
    rewrite(&mut client);
    add(&mut client, "q", 10..20, "");
    kill(server);
    dir
}

/// Overwrites the first bytes of a file.
fn overwrite(path: &Path, len: usize, byte: u8) {
    let mut bytes = fs::read(path).unwrap();
    bytes[..len].fill(byte);
    fs::write(path, bytes).unwrap();
}

fn fix(dir: &Path, name: &str) {
    let fixed = tool(dir, &format!("--fix {name}"), "y\n");
    assert_eq!(fixed.code, Some(0), "{fixed:?}");
    succeed(dir, "disque.aof");
}

#[test]
fn the_server_and_the_checker_notice_an_empty_log_beside_its_base() {
    for left in [0, 50] {
        let dir = base_and_log();
        fs::File::options().write(true).open(dir.path().join(LOG)).unwrap().set_len(left).unwrap();
        assert_fails(dir.path(), "disque.aof", "DAMAGED: disque.aof.2.log: it has lost its header");
        assert_fails(dir.path(), "--backup copy disque.aof", "AOF is not valid");
        let (server, mut client) = spill::start(dir.path(), "");
        assert_eq!(info_number(&mut client, "aof_load_damages"), 1);
        assert!(fs::read_to_string(dir.path().join("log")).unwrap().contains("it has lost its header"));
        kill(server);
        fix(dir.path(), "disque.aof");
    }
}

#[test]
fn a_log_that_a_crash_left_empty_at_its_creation_is_no_damage() {
    let dir = base_and_log();
    fs::write(dir.path().join("disque.aof.3.log"), b"").unwrap();
    for _ in 0..2 {
        succeed(dir.path(), "disque.aof");
        let (_server, mut client) = spill::start(dir.path(), "");
        assert_eq!(info_number(&mut client, "aof_load_damages"), 0);
    }
}

#[test]
fn a_lost_first_sector_costs_only_the_records_in_it() {
    for (file, lost, byte, repaired) in [
        (LOG, 10, 0, None),
        (LOG, 10, b'*', None),
        (BASE, 0, 0, None),
        (LOG, 10, 0, Some("disque.aof")),
        (LOG, 10, b'x', Some(LOG)),
        (BASE, 0, 0xff, Some("disque.aof")),
    ] {
        let dir = base_and_log();
        overwrite(&dir.path().join(file), 512, byte);
        assert_fails(dir.path(), "disque.aof", "19 jobs");
        repaired.into_iter().for_each(|name| fix(dir.path(), name));
        let (server, mut client) = spill::start(dir.path(), "");
        add(&mut client, "q", 20..21, "");
        kill(server);
        let (_server, mut client) = spill::start(dir.path(), "");
        assert_eq!(client.run("QLEN q"), Value::Int(20), "{file} {byte}");
        assert_eq!(take(&mut client, "q", 20), Vec::from_iter((0..21).filter(|number| *number != lost)));
    }
}

#[test]
fn a_repair_keeps_a_file_whose_records_it_cannot_verify() {
    let dir = base_and_log();
    let path = dir.path().join(LOG);
    // Only the last record stays whole.
    overwrite(&path, fs::read(&path).unwrap().len() - 1500, 0);
    let damaged = fs::read(&path).unwrap();
    let fixed = tool(dir.path(), "--fix disque.aof", "y\n");
    assert!(fixed.code == Some(1) && fixed.stdout.contains("is left as it is"), "{fixed:?}");
    assert!(fs::read(&path).unwrap() == damaged);
    fs::write(&path, b"").unwrap();
    fix(dir.path(), "disque.aof");
}

#[test]
fn frames_in_a_body_are_not_taken_for_the_records_of_a_file_without_a_header() {
    const FLUSHED: u8 = 7;
    let (mut body, mut framer) = (vec![b'x'; 600], Framer::new(1, 0));
    (0..3).for_each(|_| framer.frame(FLUSHED, b"", &mut body));
    // The body is in an intact record, or in the one that is damaged.
    for (before, expected) in [(3, "15 jobs"), (0, "10 jobs")] {
        let dir = Scratch::new();
        let server = start(dir.path(), "");
        let mut client = server.connect();
        add(&mut client, "q", 0..10, "");
        rewrite(&mut client);
        add(&mut client, "q", 0..before, "");
        client.send(&[&b"ADDJOB"[..], b"q", &body, b"0"]);
        client.reply();
        add(&mut client, "q", 0..2, "");
        kill(server);
        overwrite(&dir.path().join(LOG), 512, 0);
        assert_fails(dir.path(), "disque.aof", expected);
    }
}

#[test]
fn files_that_root_creates_belong_to_the_owner_of_the_directory() {
    const USER: u32 = 4711;
    let (dir, restored, converted) = (base_and_log(), Scratch::new(), Scratch::new());
    if [&restored, &converted].iter().any(|dir| chown(dir.path(), Some(USER), Some(USER)).is_err()) {
        return skip_without("root");
    }
    succeed(dir.path(), "--backup copy disque.aof");
    succeed(dir.path(), &format!("--restore copy {}", restored.path().display()));
    overwrite(&restored.path().join(LOG), 10, 0);
    fix(restored.path(), "disque.aof");
    succeed(dir.path(), &format!("--to-rc1 {}/disque.aof disque.aof", converted.path().display()));
    for file in [&restored, &converted].iter().flat_map(|dir| fs::read_dir(dir.path()).unwrap().flatten()) {
        assert_eq!(file.metadata().unwrap().uid(), USER, "{file:?}");
    }
}
