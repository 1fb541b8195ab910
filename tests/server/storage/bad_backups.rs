//! Backups that are old, damaged or stale, or that meet a full disk.

use std::fs;
use std::path::Path;

use disque::resp::Value;

use crate::limits::memory_relief::ids_of;
use crate::storage::aof::kill;
use crate::storage::aof_files::{set_clock, start_with_fake_clock};
use crate::storage::backup::succeed;
use crate::support::{Scratch, lacks};
use crate::tools::{bodies, text};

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
            fs::write(new.path().join("nodes.conf"), table.replace(&table[..40], &"a".repeat(40))).unwrap();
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
