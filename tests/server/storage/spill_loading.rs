//! Loading an AOF that was written with more memory than the node has now.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use disque::resp::Value;

use crate::limits::memory_relief::{ids_of, pipeline};
use crate::storage::aof::{self, files, kill};
use crate::storage::spill::{add, major_version, rewrite, segments, start, take};
use crate::support::Scratch;
use crate::tools::{PROGRAM, bodies, info_number, peak_rss_kib, run_to_end, wait_until, words};

const AT_SOCKET: &str = "--port 0 --unixsocket socket --appendonly yes";

/// Leaves a log with these jobs, and no segments.
fn write_log(dir: &Path, jobs: usize) {
    let server = aof::start(dir, "");
    add(&mut server.connect(), "q", 0..jobs, "");
    kill(server);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_load_stays_within_maxmemory() {
    let dir = Scratch::new();
    let body = |number: usize| format!("{number:05}").repeat(4000);
    let server = aof::start(dir.path(), "");
    let (empty, mut client) = (peak_rss_kib(&server), server.connect());
    for first in (0..2500).step_by(50) {
        pipeline(&mut client, (first..first + 50).map(|number| format!("ADDJOB q {} 0", body(number))));
    }
    kill(server);
    let (server, mut client) = start(dir.path(), "--maxmemory 16mb");
    let taken = peak_rss_kib(&server) - empty;
    assert!(taken <= (16 << 10) * 13 / 10, "50 MB of bodies took {taken} KiB");
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
    assert_eq!(ids_of(&client.run("ADDJOB other job 0")).len(), 1);
    for first in (0..2500).step_by(50) {
        let found = bodies(&client.run("GETJOB COUNT 50 FROM q"));
        assert!(found == Vec::from_iter((first..first + 50).map(body)), "the jobs from {first} on");
    }
}

#[test]
fn a_kill_during_or_after_such_a_load_loses_nothing() {
    let dir = Scratch::new();
    write_log(dir.path(), 8000);
    for more in [1, 20] {
        let wanted = segments(dir.path()).len() + more;
        let mut command = Command::new(PROGRAM);
        command.args(words(&format!("{AT_SOCKET} --maxmemory 2mb --logfile log"))).current_dir(dir.path());
        let mut child = command.stdout(Stdio::null()).spawn().expect("it runs");
        // On a busy machine the load may end first. The next one then has nothing to spill.
        wait_until("bodies spill", || {
            segments(dir.path()).len() >= wanted
                || files(dir.path()).iter().any(|name| name.ends_with(".base"))
        });
        child.kill().expect("it runs");
        child.wait().expect("it is ours");
    }
    let (server, mut client) = start(dir.path(), "");
    assert_eq!(major_version(dir.path()), 3, "the next record may refer to a segment");
    assert_eq!(take(&mut client, "q", 100), Vec::from_iter(0..100));
    kill(server);
    let (server, mut client) = start(dir.path(), "");
    rewrite(&mut client);
    kill(server);
    let (_server, mut client) = start(dir.path(), "");
    assert_eq!(take(&mut client, "q", 7900), Vec::from_iter(100..8000));
    assert_eq!(info_number(&mut client, "registered_jobs"), 0);
    wait_until("the leftovers are deleted too", || segments(dir.path()).is_empty());
}

/// The log names segments behind the place at which a smaller node needs its first one.
#[test]
fn a_load_does_not_take_its_own_segment_for_a_missing_one() {
    let (dir, aside) = (Scratch::new(), Scratch::new());
    let (server, mut client) = start(dir.path(), "--maxmemory 8mb --auto-aof-rewrite-percentage 0");
    add(&mut client, "q", 0..6000, "");
    wait_until("bodies spill", || info_number(&mut client, "spill_bodies") > 1000);
    kill(server);
    let all = segments(dir.path());
    let elsewhere = |path: &Path| aside.path().join(path.file_name().expect("it is a file"));
    all.iter().for_each(|path| fs::rename(path, elsewhere(path)).expect("it can be moved"));
    let args = words(&format!("{AT_SOCKET} --maxmemory 1mb"));
    let refused = run_to_end(dir.path(), &Vec::from_iter(args.iter().map(String::as_str)), b"");
    assert!(refused.code == Some(1) && refused.stderr.contains("is missing; put it back"), "{refused:?}");
    assert_eq!(segments(dir.path()).len(), 0, "a failed start leaves no segments");
    all.iter().for_each(|path| fs::rename(elsewhere(path), path).expect("it can be moved"));
    let (_server, mut client) = start(dir.path(), "");
    assert_eq!(take(&mut client, "q", 6000), Vec::from_iter(0..6000));
}
