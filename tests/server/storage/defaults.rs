//! A server without configuration: its jobs survive a restart, and finished ones do not come back.

use std::fs;
use std::path::Path;

use disque::resp::Value;

use crate::limits::memory_relief::pipeline;
use crate::storage::aof::{files, kill};
use crate::storage::full_disk::SmallDisk;
use crate::storage::spill::{body, take};
use crate::storage::spill_faults::tool;
use crate::support::{Connection, Scratch, Server};
use crate::tools::{info_number, launch, peak_rss_kib, run_to_end, signal, wait_until, words};

pub(super) fn start(dir: &Path, options: &str) -> (Server, Connection) {
    let line = |port: &str| format!("--port {port} --bind 127.0.0.1 --logfile log {options}");
    let server = launch(dir, |port| words(line(port).trim_end()));
    let mut client = server.connect();
    wait_until("it has loaded its files", || client.run("PING") == Value::status("PONG"));
    (server, client)
}

pub(super) fn jobs_after_start(dir: &Path, options: &str) -> u64 {
    let (server, mut client) = start(dir, options);
    let jobs = info_number(&mut client, "registered_jobs");
    kill(server);
    jobs
}

#[test]
fn a_job_survives_an_interrupt_and_a_kill() {
    let dir = Scratch::new();
    let (mut server, mut client) = start(dir.path(), "");
    client.run("ADDJOB q a 0");
    signal(&server, "INT");
    assert!(server.child.wait().unwrap().success());
    let (server, mut client) = start(dir.path(), "");
    client.run("ADDJOB q b 0");
    kill(server);
    assert_eq!(jobs_after_start(dir.path(), ""), 2);
}

#[test]
fn an_aof_that_was_turned_on_or_restored_is_loaded() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "--appendonly no");
    client.run("CONFIG SET appendonly yes");
    client.run("ADDJOB q a 0");
    wait_until("the base is written", || files(dir.path()).iter().any(|name| name.ends_with(".base")));
    kill(server);
    for line in ["--backup copy disque.aof", "--restore copy restored"] {
        assert_eq!(tool(dir.path(), line, "").code, Some(0));
    }
    assert_eq!([dir.path(), &dir.path().join("restored")].map(|dir| jobs_after_start(dir, "")), [1, 1]);
}

#[test]
fn a_node_without_the_aof_leaves_the_mark_of_its_neighbour() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    client.run("ADDJOB q a 0");
    assert_eq!(jobs_after_start(dir.path(), "--appendonly no --cluster-config-file other.conf"), 0);
    kill(server);
    assert_eq!(jobs_after_start(dir.path(), ""), 1);
}

#[test]
fn bodies_spill_to_a_file_system_in_memory_only_if_that_is_named() {
    let Some(disk) = SmallDisk::mount("8m") else { return };
    for (options, expected) in [("", 0), ("--spill-max-bytes 100gb", 100 << 30)] {
        let (server, mut client) = start(disk.path(), options);
        assert_eq!(info_number(&mut client, "spill_max_bytes"), expected);
        kill(server);
    }
}

#[test]
fn a_node_and_its_files_in_memory_stay_within_the_limit_of_their_container() {
    const LIMIT: u64 = 128 << 20;
    let Some(disk) = SmallDisk::mount("1g") else { return };
    let groups = ["-t", "tmpfs", "tmpfs", "/sys/fs/cgroup"];
    assert!(std::process::Command::new("mount").args(groups).status().unwrap().success());
    fs::create_dir("/sys/fs/cgroup/memory").unwrap();
    for file in ["memory.high", "memory/memory.limit_in_bytes"] {
        fs::write(Path::new("/sys/fs/cgroup").join(file), LIMIT.to_string()).unwrap();
    }
    let (server, mut client) = start(disk.path(), "");
    let is_refusal = |reply: &Value| matches!(reply, Value::Error(_));
    while !pipeline(&mut client, (0..100).map(|number| format!("ADDJOB q {} 0", body(number))))
        .iter()
        .any(is_refusal)
    {
        assert!(info_number(&mut client, "aof_current_size") < LIMIT / 2);
    }
    // A rewrite adds a second copy of the files.
    let files = 2 * info_number(&mut client, "aof_current_size");
    assert!(files > LIMIT / 8 && peak_rss_kib(&server) * 1024 + files < LIMIT, "{files}");
    let jobs = info_number(&mut client, "registered_jobs");
    take(&mut client, "q", jobs as usize);
    wait_until("jobs are accepted again", || !is_refusal(&client.run("ADDJOB q x 0")));
}

#[test]
fn a_node_table_that_is_mounted_as_one_file_is_named_as_the_cause() {
    let Some(disk) = SmallDisk::mount("1m") else { return };
    let paths = ["outside", "nodes.conf"].map(|name| disk.path().join(name));
    paths.iter().for_each(|path| fs::write(path, "").unwrap());
    assert!(std::process::Command::new("mount").arg("--bind").args(&paths).status().unwrap().success());
    let outcome = run_to_end(disk.path(), &["--port", "0", "--unixsocket", "s"], b"");
    assert!(outcome.stderr.contains("mount its directory instead"), "{outcome:?}");
}
