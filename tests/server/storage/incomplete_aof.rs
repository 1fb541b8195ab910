//! An AOF that was turned on while the server ran, and does not have its first base yet, or that was turned off.

use std::fs;
use std::path::Path;

use disque::resp::Value;

use crate::storage::aof::{files, kill, start};
use crate::storage::backup::{assert_fails, succeed};
use crate::storage::spill::{add, join, rewrite};
use crate::storage::spill_faults::tool;
use crate::support::{Connection, Scratch, Server, lacks};
use crate::tools::{info, info_number, launch, limit_files, text, wait_until, words};

const INCOMPLETE: &str = "the AOF is incomplete";
const WARNING: &str = "the append-only file is incomplete";
const BACKUP: &str = "--backup copy disque.aof";

/// Starts a server without an AOF, and adds ten jobs.
fn start_in_memory(dir: &Path) -> (Server, Connection) {
    let server = launch(dir, |port| words(&format!("--port {port} --bind 127.0.0.1 --appendonly no")));
    let mut client = server.connect();
    add(&mut client, "q", 0..10, "REPLICATE 1");
    (server, client)
}

/// Makes rewrites fail, with a limit on the size of files that a log of three jobs keeps, and a base of ten exceeds.
fn block_rewrites(server: &Server) {
    limit_files(server, "8000");
}

/// Runs a command that begins a rewrite, and waits until that has failed.
fn fail_rewrite(client: &mut Connection, command: &str) {
    assert!(matches!(client.run(command), Value::Status(_)), "{command}");
    wait_until("the rewrite fails", || info(client, "aof_last_bgrewrite_status") == "err");
}

/// Starts a server with the AOF in `dir`, and stops it when its files are whole. Returns its jobs, and whether it has warned.
fn restart(dir: &Path) -> (u64, bool) {
    let _ = fs::remove_file(dir.join("log"));
    let server = start(dir, "--logfile log");
    let mut client = server.connect();
    wait_until("it has loaded its files", || info_number(&mut client, "loading") == 0);
    wait_until("the AOF is valid", || tool(dir, "disque.aof", "").code == Some(0));
    let jobs = info_number(&mut client, "registered_jobs");
    (jobs, fs::read_to_string(dir.join("log")).expect("there is a log").contains(WARNING))
}

#[test]
fn a_backup_fails_until_the_first_rewrite_has_succeeded() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let (server, mut client) = start_in_memory(dir.path());
    block_rewrites(&server);
    fail_rewrite(&mut client, "CONFIG SET appendonly yes");
    for args in [BACKUP, "disque.aof", "--json disque.aof", "--to-rc1 old disque.aof"] {
        assert_fails(dir.path(), args, INCOMPLETE);
    }
    assert_fails(dir.path(), "--verify copy", "Backup is not valid");
    limit_files(&server, "unlimited");
    rewrite(&mut client);
    assert!(succeed(dir.path(), BACKUP).contains("10 jobs"));
    succeed(dir.path(), "--verify copy");
    kill(server);
    assert!(files(dir.path()).iter().all(|name| !name.ends_with(".incomplete")));
    assert_eq!(restart(dir.path()), (10, false));
}

#[test]
fn a_restart_before_the_first_base_warns_once_and_keeps_the_later_jobs() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let (server, mut client) = start_in_memory(dir.path());
    block_rewrites(&server);
    fail_rewrite(&mut client, "CONFIG SET appendonly yes");
    add(&mut client, "q", 10..13, "");
    kill(server);
    assert_eq!(restart(dir.path()), (3, true));
    assert_eq!(restart(dir.path()), (3, false));
}

#[test]
fn an_earlier_base_does_not_complete_an_aof_that_was_off() {
    if lacks("prlimit") {
        return;
    }
    for command in ["CONFIG SET appendonly yes", "BGREWRITEAOF", "SHUTDOWN REWRITE-AOF"] {
        let dir = Scratch::new();
        let (server, mut client) = start_in_memory(dir.path());
        assert_eq!(client.run("CONFIG SET appendonly yes"), Value::ok());
        rewrite(&mut client);
        assert_eq!(client.run("CONFIG SET appendonly no"), Value::ok());
        add(&mut client, "q", 10..13, "");
        block_rewrites(&server);
        client.run(command);
        assert_fails(dir.path(), BACKUP, INCOMPLETE);
        kill(server);
        assert_eq!(restart(dir.path()), (10, true), "{command}");
    }
}

#[test]
fn an_aof_that_was_always_on_stays_complete_when_its_rewrites_fail() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    add(&mut client, "q", 0..10, "");
    block_rewrites(&server);
    fail_rewrite(&mut client, "BGREWRITEAOF");
    assert!(text(&client.run("SHUTDOWN REWRITE-AOF")).starts_with("ERR"));
    assert!(succeed(dir.path(), BACKUP).contains("10 jobs"));
    kill(server);
    assert_eq!(restart(dir.path()), (10, false));
}

#[test]
fn a_repair_cuts_the_tail_of_an_incomplete_aof_and_does_not_make_it_valid() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let (server, mut client) = start_in_memory(dir.path());
    block_rewrites(&server);
    fail_rewrite(&mut client, "CONFIG SET appendonly yes");
    kill(server);
    assert_fails(dir.path(), "--fix disque.aof", INCOMPLETE);
    let logs = files(dir.path()).into_iter().filter(|name| name.ends_with(".log"));
    let log = dir.path().join(logs.max().expect("there is a log"));
    fs::write(&log, [fs::read(&log).expect("it is there"), b"torn".to_vec()].concat()).expect("it is ours");
    assert_eq!(tool(dir.path(), "--fix disque.aof", "y\n").code, Some(0));
    let checked = tool(dir.path(), "disque.aof", "");
    assert!(checked.stdout.contains(INCOMPLETE) && !checked.stdout.contains("CUT OFF"), "{checked:?}");
}

#[test]
fn a_member_that_restarts_with_an_incomplete_aof_gets_its_replicas_back() {
    if lacks("prlimit") {
        return;
    }
    let (dir, other_dir) = (Scratch::new(), Scratch::new());
    let (server, mut client) = start_in_memory(dir.path());
    let (_other, mut neighbour) = join(other_dir.path(), &[&server]);
    add(&mut neighbour, "shared", 0..5, "REPLICATE 2");
    block_rewrites(&server);
    fail_rewrite(&mut client, "CONFIG SET appendonly yes");
    add(&mut client, "later", 0..1, "REPLICATE 1");
    kill(server);
    let server = start(dir.path(), "");
    let mut client = server.connect();
    wait_until("it holds the shared jobs again", || info_number(&mut client, "registered_jobs") == 6);
}

#[test]
fn a_backup_and_a_restart_say_that_the_aof_was_turned_off() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    let ids = add(&mut client, "q", 0..10, "");
    assert_eq!(client.run("CONFIG SET appendonly no"), Value::ok());
    assert!(succeed(dir.path(), "--backup unchanged disque.aof").contains("10 jobs"));
    client.run(&format!("ACKJOB {}", ids.join(" ")));
    // The reply may leave before the end of its iteration.
    client.run("PING");
    assert_fails(dir.path(), BACKUP, "the AOF is stale");
    assert!(succeed(dir.path(), "disque.aof").contains("WARNING: the AOF is stale"));
    succeed(dir.path(), "--to-rc1 old disque.aof");
    kill(server);
    for warns in [true, false] {
        assert_eq!(restart(dir.path()), (10, false));
        let log = fs::read_to_string(dir.path().join("log")).expect("there is a log");
        assert_eq!(log.contains("the append-only file is stale"), warns, "{log}");
    }
    succeed(dir.path(), BACKUP);
}

#[test]
fn a_rewrite_makes_a_stale_aof_current() {
    for (command, state) in [("CONFIG SET appendonly yes", "on"), ("BGREWRITEAOF", "off")] {
        let dir = Scratch::new();
        let server = start(dir.path(), "");
        let mut client = server.connect();
        assert_eq!(client.run("CONFIG SET appendonly no"), Value::ok());
        add(&mut client, "q", 0..10, "");
        client.run(command);
        wait_until("it is rewritten", || info(&mut client, "aof_state") == state);
        assert!(succeed(dir.path(), BACKUP).contains("10 jobs"), "{command}");
    }
}
