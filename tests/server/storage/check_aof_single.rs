//! `disque-check-aof` on one file of a server's AOF.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use crate::storage::aof;
use crate::storage::spill::{add, join, rewrite};
use crate::storage::spill_faults::tool;
use crate::support::Scratch;

fn file_ending(dir: &Scratch, suffix: &str) -> String {
    aof::files(dir.path()).into_iter().rfind(|name| name.ends_with(suffix)).expect("there is such a file")
}

#[test]
fn a_log_that_a_server_writes_is_not_repaired() {
    let dir = Scratch::new();
    let (_server, mut client) = join(dir.path(), &[]);
    add(&mut client, "q", 0..3, "SYNC");
    let log = file_ending(&dir, ".log");
    let file = File::options().write(true).open(dir.path().join(&log)).expect("it is writable");
    let len = file.metadata().expect("it is open").len();
    file.write_all_at(b"damage", len / 2).expect("it is writable");
    let fixed = tool(dir.path(), &format!("--fix {log}"), "y\n");
    assert!(fixed.code != Some(0) && !fixed.stdout.contains("Successfully"), "{fixed:?}");
    assert_eq!(dir.path().join(&log).metadata().expect("it is there").len(), len);
}

#[test]
fn a_base_with_ownership_records_is_valid() {
    let dirs = [Scratch::new(), Scratch::new()];
    let (first, mut producer) = join(dirs[0].path(), &[]);
    let (_second, mut worker) = join(dirs[1].path(), &[&first]);
    add(&mut producer, "q", 0..1, "REPLICATE 2");
    worker.run("GETJOB FROM q");
    rewrite(&mut worker);
    let checked = tool(dirs[1].path(), &file_ending(&dirs[1], ".base"), "");
    assert_eq!(checked.code, Some(0), "{checked:?}");
}
