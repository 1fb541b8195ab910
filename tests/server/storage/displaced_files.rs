//! Another program deletes, renames, replaces or truncates the files of a node.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use disque::resp::Value;

use crate::cli::cluster::{address, cluster};
use crate::limits::memory_relief::ids_of;
use crate::storage::aof::{files, kill};
use crate::storage::full_disk::SmallDisk;
use crate::storage::spill::{add, push_out, rewrite, start, take};
use crate::storage::spill_faults::{cut_off, place_of, tool};
use crate::support::{Connection, Scratch, Server, lacks};
use crate::tools::{freeze, info, info_number, limit_files, run_to_end, signal, text, wait_until};

const LOG: &str = "disque.aof.2.log";
const BASE: &str = "disque.aof.2.base";

/// What another program does to a file.
type Change = fn(&Path);

const CHANGES: [(&str, Change); 5] = [
    ("deleted", |path| fs::remove_file(path).unwrap()),
    ("rotated", |path| {
        fs::rename(path, path.with_added_extension("1")).and_then(|()| fs::write(path, "")).unwrap()
    }),
    ("emptied", |path| fs::write(path, "").unwrap()),
    ("cut", |path| {
        let file = File::options().write(true).open(path).unwrap();
        file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    }),
    ("replaced by a copy", |path| {
        let copy = path.with_added_extension("copy");
        fs::copy(path, &copy).and_then(|_| fs::rename(copy, path)).unwrap();
    }),
];

/// A node in a directory that can be renamed, with a policy, ten jobs in its base and ten in its log.
struct Node {
    server: Server,
    client: Connection,
    dir: PathBuf,
}

impl Node {
    fn start(root: &Path, options: &str) -> Node {
        let dir = root.join("data");
        fs::create_dir(&dir).unwrap();
        let (server, mut client) = start(&dir, options);
        assert_eq!(client.run("QCONF SET q max-deliveries 77"), Value::ok());
        add(&mut client, "q", 0..10, "");
        rewrite(&mut client);
        add(&mut client, "q", 10..20, "SYNC");
        Node { server, client, dir }
    }

    /// Makes a change that the node first meets together with the next request.
    fn meet(&mut self, change: impl FnOnce(&Path), request: &str) {
        let _frozen = freeze(&self.server);
        change(&self.dir);
        self.client.send_raw(format!("{request}\r\n").as_bytes());
    }

    /// Kills the node, and returns how many jobs its next start finds.
    fn jobs_after_kill(self) -> u64 {
        kill(self.server);
        info_number(&mut start(&self.dir, "").1, "registered_jobs")
    }
}

/// Waits for a base other than the first, without waking the node.
fn await_new_base(dir: &Path) {
    let is_new = |name: &String| name.ends_with(".base") && name != BASE && !name.contains("kept");
    wait_until("there is a new base", || dir.exists() && files(dir).iter().any(is_new));
}

fn is_confirmed(reply: &Value) -> bool {
    !ids_of(reply).is_empty()
}

fn has_condition(client: &mut Connection, name: &str) -> bool {
    text(&client.run("INFO health")).contains(&format!("condition_{name}"))
}

fn refusal(dir: &Path) -> String {
    let outcome = run_to_end(dir, &["--port", "0", "--unixsocket", "socket"], b"");
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
    outcome.stderr
}

#[test]
fn a_synced_job_is_confirmed_only_in_files_that_a_restart_finds() {
    for (options, request) in
        [("--appendfsync no", "ADDJOB q x 0 SYNC"), ("--appendfsync always", "ADDJOB q x 0")]
    {
        // A copy of a base is as good as the base.
        let cases = CHANGES
            .iter()
            .map(|change| (LOG, change))
            .chain(CHANGES[..4].iter().map(|change| (BASE, change)));
        for (file, (what, change)) in cases {
            let root = Scratch::new();
            let mut node = Node::start(root.path(), options);
            node.meet(|dir| change(&dir.join(file)), request);
            // A node that notices first refuses the job.
            let mut reply = node.client.reply();
            wait_until("a job is confirmed", || {
                is_confirmed(&reply) || {
                    assert!(text(&reply).starts_with("MISCONF"), "{reply:?}");
                    reply = node.client.run(request);
                    false
                }
            });
            assert_eq!(node.jobs_after_kill(), 21, "{options}: {file} was {what}");
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn an_idle_node_writes_its_log_again() {
    for (what, change) in CHANGES {
        let root = Scratch::new();
        let node = Node::start(root.path(), "");
        change(&node.dir.join(LOG));
        await_new_base(&node.dir);
        assert!(fs::read_to_string(node.dir.join("log")).unwrap().contains(LOG), "{what}");
        assert_eq!(node.jobs_after_kill(), 20, "{what}");
    }
}

#[test]
fn a_busy_node_loses_no_confirmed_job_although_its_logs_are_emptied_again_and_again() {
    let root = Scratch::new();
    let mut node = Node::start(root.path(), "");
    let mut jobs = 20;
    for round in 0..4 {
        for log in files(&node.dir).iter().filter(|name| name.ends_with(".log")) {
            // A rewrite may just have removed it.
            let _ = File::options().write(true).truncate(true).open(node.dir.join(log));
        }
        let target = jobs + 30;
        wait_until("jobs are confirmed", || {
            let option = if jobs + 1 == target { "SYNC" } else { "" };
            jobs +=
                u64::from(is_confirmed(&node.client.run(format!("ADDJOB q {round} 0 {option}").trim_end())));
            jobs == target
        });
    }
    assert_eq!(node.jobs_after_kill(), jobs);
}

#[test]
fn a_shutdown_writes_again_what_has_just_gone() {
    let changes: [Change; 5] = [
        |dir| fs::remove_file(dir.join(LOG)).unwrap(),
        |dir| fs::write(dir.join(BASE), "").unwrap(),
        |dir| fs::remove_file(dir.join("nodes.conf")).unwrap(),
        |dir| fs::remove_dir_all(dir).unwrap(),
        |dir| fs::rename(dir, dir.with_extension("old")).unwrap(),
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let root = Scratch::new();
        let mut node = Node::start(root.path(), "");
        let id = node.client.run("CLUSTER MYID");
        node.meet(change, if case % 2 == 0 { "SHUTDOWN" } else { "SHUTDOWN REWRITE-AOF" });
        assert_eq!(node.server.wait(), Some(0));
        let (_server, mut client) = start(&node.dir, "");
        assert_eq!(take(&mut client, "q", 20), Vec::from_iter(0..20), "case {case}");
        assert_eq!(client.run("CLUSTER MYID"), id, "case {case}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn an_idle_node_creates_its_directory_again() {
    let root = Scratch::new();
    let node = Node::start(root.path(), "");
    fs::rename(&node.dir, root.path().join("old")).unwrap();
    await_new_base(&node.dir);
    let is_saved = || fs::read_to_string(node.dir.join("nodes.conf")).is_ok_and(|table| table.contains("77"));
    wait_until("the node table is saved", is_saved);
    // The new directory is watched too.
    fs::remove_file(node.dir.join("nodes.conf")).unwrap();
    wait_until("the node table is saved again", is_saved);
    assert_eq!(node.jobs_after_kill(), 20);
}

#[test]
fn the_node_table_the_mark_and_the_lock_come_back_without_a_rewrite() {
    // Each change has its own node, which is not still restoring the files after the last one.
    for (what, change) in &CHANGES[..3] {
        let root = Scratch::new();
        let mut node = Node::start(root.path(), "");
        let paths = ["nodes.conf", "disque.aof.live", "disque.aof.lock"].map(|name| node.dir.join(name));
        paths.iter().for_each(|path| change(path));
        wait_until(what, || {
            node.client.run("PING");
            let has =
                |at: usize, part: &str| fs::read_to_string(&paths[at]).is_ok_and(|all| all.contains(part));
            let table = fs::read_to_string("/proc/locks").ok();
            let is_locked = |lock: fs::Metadata| {
                let inode = format!(":{} ", std::os::unix::fs::MetadataExt::ino(&lock));
                table.is_none_or(|table| table.contains(&inode))
            };
            has(0, "77") && has(1, LOG) && fs::metadata(&paths[2]).is_ok_and(is_locked)
        });
        assert!(node.dir.join(BASE).exists());
        assert_eq!(node.jobs_after_kill(), 20);
    }
}

#[test]
fn backups_checks_and_rewrites_are_not_taken_for_a_change() {
    let root = Scratch::new();
    let mut node = Node::start(root.path(), "--appendfsync always --maxclients 100");
    push_out(&mut node.client, "filler");
    for round in 0..5 {
        assert_eq!(tool(&node.dir, &format!("--backup copy{round} disque.aof"), "").code, Some(0));
        node.client.run("BGREWRITEAOF");
        node.client.run(&format!("QCONF SET q retry {}", round + 1));
        take(&mut node.client, "filler", 200);
        add(&mut node.client, "filler", 0..200, "");
    }
    signal(&node.server, "TERM");
    assert_eq!(node.server.wait(), Some(0));
    let log = fs::read_to_string(node.dir.join("log")).unwrap();
    assert!(!log.contains("ERROR"), "{log}");
}

#[test]
fn the_files_of_another_aof_are_set_aside_and_not_overwritten() {
    let (root, other_root) = (Scratch::new(), Scratch::new());
    let (mut node, mut other) = (Node::start(root.path(), ""), Node::start(other_root.path(), ""));
    add(&mut other.client, "q", 20..25, "");
    (0..3).for_each(|_| rewrite(&mut other.client));
    kill(other.server);
    let replace = |dir: &Path| {
        files(dir).iter().for_each(|name| fs::remove_file(dir.join(name)).unwrap());
        files(&other.dir).iter().for_each(|name| fs::rename(other.dir.join(name), dir.join(name)).unwrap());
    };
    node.meet(replace, "SHUTDOWN");
    assert_eq!(node.server.wait(), Some(0));
    let kept = files(&node.dir).into_iter().find_map(|name| Some(name.strip_suffix(".5.base")?.to_owned()));
    for (name, jobs) in [("disque.aof", 20), (kept.as_deref().expect("the other base is kept"), 25)] {
        assert_eq!(
            info_number(&mut start(&node.dir, &format!("--appendfilename {name}")).1, "registered_jobs"),
            jobs
        );
    }
}

#[test]
fn a_node_whose_lock_another_process_has_taken_refuses_jobs_until_it_is_free() {
    let root = Scratch::new();
    let mut node = Node::start(root.path(), "");
    let mut lock = None;
    let take_lock = |dir: &Path| {
        fs::remove_file(dir.join("disque.aof.lock")).unwrap();
        lock.insert(File::create(dir.join("disque.aof.lock")).unwrap()).lock().unwrap();
    };
    node.meet(take_lock, "QLEN q");
    node.client.reply();
    wait_until("it fails", || has_condition(&mut node.client, "disk_failing"));
    assert!(text(&node.client.run("ADDJOB q x 0")).starts_with("MISCONF"));
    drop(lock);
    wait_until("it recovers", || is_confirmed(&node.client.run("ADDJOB q x 0 SYNC")));
    assert_eq!(node.jobs_after_kill(), 21);
}

/// Checks a node that cannot write its files again, and that it does after `relieve`.
fn fails_and_recovers(mut node: Node, relieve: impl FnOnce(&Server)) {
    wait_until("the rewrite fails", || info(&mut node.client, "aof_last_bgrewrite_status") == "err");
    assert_eq!(info(&mut node.client, "aof_last_write_status"), "err");
    assert!(text(&node.client.run("ADDJOB q x 0 SYNC")).starts_with("MISCONF"));
    let (code, report) = cluster(&["check", &address(&node.server)]);
    assert!(code == Some(1) && report.contains("another program has deleted"), "{report}");
    assert_eq!(take(&mut node.client, "q", 2), [0, 1], "workers go on");
    relieve(&node.server);
    wait_until("it recovers", || is_confirmed(&node.client.run("ADDJOB q x 0 SYNC")));
    assert_eq!(tool(&node.dir, "disque.aof", "").code, Some(0));
    assert_eq!(node.jobs_after_kill(), 19);
}

#[test]
fn a_rewrite_that_meets_a_full_disk_is_reported_and_repeated() {
    let Some(disk) = SmallDisk::mount("8m") else { return };
    let node = Node::start(disk.path(), "--logfile /dev/null");
    {
        let _frozen = freeze(&node.server);
        fs::remove_file(node.dir.join(LOG)).unwrap();
        // With its ballast, the node would free enough space by itself.
        fs::write(node.dir.join("disque.aof.lock"), "").unwrap();
        disk.fill();
    }
    fails_and_recovers(node, |_| fs::remove_file(disk.path().join("filler")).unwrap());
}

#[test]
fn a_rewrite_that_meets_a_read_only_directory_is_reported_and_repeated() {
    let Some(disk) = SmallDisk::mount("8m") else { return };
    let node = Node::start(disk.path(), "");
    {
        let _frozen = freeze(&node.server);
        disk.run_mount(&["-t", "tmpfs", "-o", "ro", "tmpfs"]);
    }
    fails_and_recovers(node, |_| disk.run_mount(&["-o", "remount,rw"]));
    assert!(std::process::Command::new("umount").arg("--lazy").arg(disk.path()).status().unwrap().success());
}

#[test]
fn a_start_after_a_failed_rewrite_says_that_jobs_are_missing() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 0..20, "SYNC");
    limit_files(&server, "8000");
    fs::write(dir.path().join("disque.aof.1.log"), "").unwrap();
    wait_until("the rewrite fails", || info(&mut client, "aof_last_bgrewrite_status") == "err");
    kill(server);
    assert_eq!(tool(dir.path(), "--backup copy disque.aof", "").code, Some(1));
    let _server = start(dir.path(), "");
    assert!(
        fs::read_to_string(dir.path().join("log")).unwrap().contains("the append-only file is incomplete")
    );
}

#[test]
fn deleted_segments_are_delivered_from_and_written_again() {
    let root = Scratch::new();
    let (dir, options) = (root.path().join("data"), "--maxclients 100");
    fs::create_dir(&dir).unwrap();
    let (server, mut client) = start(&dir, options);
    add(&mut client, "q", 10_000..13_000, "");
    rewrite(&mut client);
    kill(server);
    // These segments are from an earlier run.
    let (mut server, mut client) = start(&dir, options);
    add(&mut client, "q", 13_000..15_000, "");
    push_out(&mut client, "filler");
    let deleted = [0, 1000, 4000].map(|number| place_of(&dir, number + 10_000).0);
    deleted.iter().for_each(|path| fs::remove_file(path).unwrap());
    assert_eq!(take(&mut client, "q", 1), [10_000]);
    wait_until("they are back", || {
        !has_condition(&mut client, "aof_damaged") && deleted.iter().all(|path| path.exists())
    });
    {
        let _frozen = freeze(&server);
        fs::remove_dir_all(&dir).unwrap();
        client.send(&["SHUTDOWN"]);
    }
    assert_eq!(server.wait(), Some(0));
    assert_eq!(take(&mut start(&dir, options).1, "q", 4999), Vec::from_iter(10_001..15_000));
}

#[test]
fn a_truncated_segment_fails_the_check_until_it_is_put_back() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 9000..9001, "");
    push_out(&mut client, "filler");
    let path = place_of(dir.path(), 9000).0;
    let whole = cut_off(&path);
    wait_until("it is reported", || has_condition(&mut client, "aof_damaged"));
    assert_eq!(cluster(&["check", &address(&server)]).0, Some(1));
    fs::write(&path, whole).unwrap();
    wait_until("the report ends", || !has_condition(&mut client, "aof_damaged"));
    assert_eq!(take(&mut client, "q", 1), [9000]);
}

#[test]
fn a_start_without_the_newest_log_is_refused_until_the_mark_is_deleted() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 0..3, "");
    // The rewrite begins a second log, and then fails.
    fs::create_dir(dir.path().join("disque.aof.2.base.tmp")).unwrap();
    client.run("BGREWRITEAOF");
    wait_until("the rewrite fails", || info(&mut client, "aof_last_bgrewrite_status") == "err");
    kill(server);
    for log in [LOG, "disque.aof.1.log"] {
        fs::remove_file(dir.path().join(log)).unwrap();
        let refusal = refusal(dir.path());
        assert!(
            refusal.contains(&format!("{LOG} is missing")) && refusal.contains("delete disque.aof.live"),
            "{refusal}"
        );
    }
    fs::remove_file(dir.path().join("disque.aof.live")).unwrap();
    assert_eq!(info_number(&mut start(dir.path(), "").1, "registered_jobs"), 0);
}

#[test]
fn the_only_log_of_a_stopped_node_counts_as_damaged_if_it_was_emptied() {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 0..3, "");
    kill(server);
    fs::write(dir.path().join("disque.aof.1.log"), "").unwrap();
    let (_server, mut client) = start(dir.path(), "");
    wait_until("it is reported", || has_condition(&mut client, "aof_damaged"));
}
