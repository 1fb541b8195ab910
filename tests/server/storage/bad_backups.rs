//! Backups that are old, damaged or stale, or that meet a full disk.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use disque::resp::Value;

use crate::limits::memory_relief::ids_of;
use crate::storage::aof::{kill, start};
use crate::storage::aof_files::{set_clock, start_with_fake_clock};
use crate::storage::backup::{assert_fails, succeed};
use crate::storage::full_disk::SmallDisk;
use crate::storage::spill::{self, add, body, rewrite, take};
use crate::storage::spill_faults::{place_of, tool};
use crate::support::{Scratch, lacks};
use crate::tools::{bodies, finish, info_number, text, wait_until};

const DAY: i64 = 86_400;

/// Makes the backup in `dir` two days older.
fn age_backup(dir: &Path) {
    let path = dir.join("backup.json");
    let mut manifest: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    manifest["created_ms"] = (manifest["created_ms"].as_i64().unwrap() - 2 * DAY * 1000).into();
    fs::write(path, manifest.to_string()).unwrap();
}

#[test]
fn the_time_in_a_backup_does_not_count_towards_the_limits_of_working() {
    if lacks("faketime") {
        return;
    }
    let old = Scratch::new();
    set_clock(old.path(), -2 * DAY);
    let server = start_with_fake_clock(old.path(), "");
    let mut client = server.connect();
    client.run("QCONF SET * ttl 1d");
    client.run("QCONF SET limited working-limit 1h");
    client.run("ADDJOB plain purged 0");
    client.run("QPURGE plain");
    client.run("ADDJOB plain plain 0");
    client.run("ADDJOB limited limited 0");
    client.run("ADDJOB delayed delayed 0 DELAY 1h");
    client.run("ADDJOB later later 0 DELAY 10d TTL 11d");
    kill(server);
    succeed(old.path(), "--backup backup disque.aof");
    age_backup(&old.path().join("backup"));

    // A node with another ID judges the jobs as the holder of a replica does.
    for keeps_id in [true, false] {
        let new = Scratch::new();
        succeed(old.path(), &format!("--restore backup {} --extend-ttl", new.path().display()));
        if !keeps_id {
            let table = fs::read_to_string(new.path().join("nodes.conf")).unwrap();
            fs::write(new.path().join("nodes.conf"), "a".repeat(40) + &table[40..]).unwrap();
        }
        set_clock(new.path(), 0);
        let server = start_with_fake_clock(new.path(), "");
        let mut client = server.connect();
        let ids = ["plain", "limited", "delayed"].map(|queue| {
            let jobs = client.run(&format!("GETJOB TIMEOUT 15s FROM {queue}"));
            assert_eq!(bodies(&jobs), [queue]);
            let id = ids_of(&jobs).remove(0);
            assert_eq!(client.run(&format!("WORKING {id}")), Value::Int(300), "{queue}");
            id
        });
        assert_eq!(client.run("QLEN later"), Value::Int(0));
        kill(server);
        set_clock(new.path(), DAY * 3 / 4);
        let server = start_with_fake_clock(new.path(), "");
        for id in ids {
            assert!(text(&server.connect().run(&format!("WORKING {id}"))).starts_with("TOOLATE"));
        }
    }
}

fn names_in(dir: &Path) -> Vec<String> {
    let mut names = Vec::from_iter(
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()),
    );
    names.sort();
    names
}

#[test]
fn commands_that_meet_a_full_disk_give_its_space_back() {
    let Some(disk) = SmallDisk::mount("512k") else { return };
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    add(&mut server.connect(), "q", 0..1000, "");
    succeed(dir.path(), "--backup whole disque.aof");
    let small = disk.path().display();
    for args in [
        format!("--backup {small}/new disque.aof"),
        format!("--backup {small} disque.aof"),
        format!("--restore whole {small}"),
        format!("--to-rc1 {small}/old.aof disque.aof"),
    ] {
        assert_fails(dir.path(), &args, "No space left");
        let left = names_in(disk.path());
        assert!(left.iter().all(|name| name.ends_with(".lock")), "{args}: {left:?}");
    }
}

#[test]
fn the_cron_line_of_the_manual_recovers_from_a_full_disk_and_keeps_the_latest_successful_backup() {
    let Some(disk) = SmallDisk::mount("3m") else { return };
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    add(&mut server.connect(), "q", 0..1000, "");
    fs::write(dir.path().join("disque.conf"), "appendonly yes\n").unwrap();
    let manual = include_str!("../../../docs/operations/backup.md");
    let line = manual.lines().find_map(|line| line.strip_prefix("0 * * * * disque ")).unwrap();
    let line = line
        .replace("\\%", "%")
        .replace(" /backup", " \"$BACKUPS\"")
        .replace("/var/lib/disque", "\"$DATA\"")
        .replace("/etc/disque/", "")
        .replace("disque-check-aof", "\"$0\"");
    let run = || {
        let mut shell = Command::new("sh");
        shell.args(["-c", &line, env!("CARGO_BIN_EXE_disque-check-aof")]);
        shell.env("BACKUPS", disk.path()).env("DATA", dir.path());
        finish(shell, b"").code
    };
    let old = ["2001-01-01T00", "2001-01-01T01"];
    old.iter().for_each(|name| {
        _ = succeed(dir.path(), &format!("--backup {}/{name} disque.aof", disk.path().display()))
    });
    // As if the second had failed, and had kept its copy of damaged files.
    std::os::unix::fs::symlink(old[0], disk.path().join("latest")).unwrap();
    assert_eq!(run(), Some(1), "both are recent");
    assert_eq!(names_in(disk.path()), [old[0], old[1], "latest"]);
    for name in old {
        let time = SystemTime::now() - Duration::from_secs(3 * DAY as u64);
        fs::File::open(disk.path().join(name)).unwrap().set_modified(time).unwrap();
    }
    assert_eq!(run(), Some(0));
    let left = names_in(disk.path());
    assert!(left.len() == 3 && left[0] == old[0] && left[1] != old[1], "{left:?}");
    assert_eq!(fs::read_link(disk.path().join("latest")).unwrap().to_str(), Some(&*left[1]));
    assert!(succeed(disk.path(), "--verify latest").contains("1000 jobs"));
}

#[test]
fn a_skipped_record_is_a_condition_and_its_backup_can_be_restored_after_a_repair() {
    let (dir, restored) = (Scratch::new(), Scratch::new());
    let (server, mut client) = spill::start(dir.path(), "");
    add(&mut client, "q", 0..10, "");
    kill(server);
    let mut log = fs::read(dir.path().join("disque.aof.1.log")).unwrap();
    let at = log.windows(20).position(|bytes| bytes == &body(4).as_bytes()[..20]).unwrap();
    log[at] ^= 1;
    fs::write(dir.path().join("disque.aof.1.log"), log).unwrap();
    let (_server, mut client) = spill::start(dir.path(), "");
    assert!(text(&client.run("INFO health")).contains("condition_aof_damaged"));

    assert_fails(dir.path(), "--backup copy disque.aof", "Run BGREWRITEAOF");
    let restore = format!("--restore copy {}", restored.path().display());
    assert_fails(dir.path(), &restore, "--fix copy/disque.aof");
    assert_eq!(tool(dir.path(), "--fix copy/disque.aof", "y\n").code, Some(0));
    succeed(dir.path(), &restore);
    let (_restored, mut worker) = spill::start(restored.path(), "");
    assert_eq!(take(&mut worker, "q", 9), [0, 1, 2, 3, 5, 6, 7, 8, 9]);

    rewrite(&mut client);
    assert!(!text(&client.run("INFO health")).contains("condition_aof_damaged"));
    succeed(dir.path(), "--backup next disque.aof");
    succeed(dir.path(), "--verify next");
}

#[test]
fn a_backup_that_has_lost_a_segment_can_be_restored_after_a_repair() {
    let dir = Scratch::new();
    let (_server, mut client) = spill::start(dir.path(), "");
    add(&mut client, "q", 0..2500, "");
    wait_until("the first bodies spill", || info_number(&mut client, "spill_bodies") > 1400);
    rewrite(&mut client);
    succeed(dir.path(), "--backup copy disque.aof");
    fs::remove_file(place_of(&dir.path().join("copy"), 0).0).unwrap();
    assert_fails(dir.path(), "--verify copy", "cannot be read");
    assert_eq!(tool(dir.path(), "--fix copy/disque.aof", "y\n").code, Some(0));
    succeed(dir.path(), "--restore copy restored");
    let (_restored, mut worker) = spill::start(&dir.path().join("restored"), "");
    assert!((1..2500).contains(&info_number(&mut worker, "registered_jobs")));
}
