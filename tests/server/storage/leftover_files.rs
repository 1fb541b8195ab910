//! A start on files that have no mark, or that the last run did not log to.

use std::fs;
use std::path::Path;

use disque::resp::Value;

use crate::clusters::{meet, wait_until_joined};
use crate::storage::aof::{files, kill};
use crate::storage::defaults::{jobs_after_start, start};
use crate::storage::spill::rewrite;
use crate::support::{Scratch, free_port, lacks};
use crate::tools::{bodies, info, limit_files, run_to_end, wait_until};

/// Runs these commands on a new node, and kills it once no rewrite runs.
fn files_after(options: &str, commands: &[&str]) -> Scratch {
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), options);
    commands.iter().for_each(|command| assert!(!matches!(client.run(command), Value::Error(_)), "{command}"));
    wait_until("no rewrite runs", || {
        ["aof_rewrite_in_progress", "aof_rewrite_scheduled"].map(|field| info(&mut client, field)) == ["0"; 2]
    });
    kill(server);
    dir
}

/// Checks that a start with the defaults is refused with this reason and a remedy, and changes no file of the AOF.
fn assert_refused(dir: &Path, reason: &str) {
    let before = files(dir);
    let outcome = run_to_end(dir, &["--port", "0", "--unixsocket", "socket"], b"");
    let says = |part: &str| outcome.stderr.contains(part);
    assert!(
        outcome.code == Some(1) && says(reason) && says("start once with --appendonly yes"),
        "{outcome:?}"
    );
    assert_eq!(files(dir), before);
}

/// Starts a node, and returns the bodies in its queue.
fn queued_after_start(dir: &Path, options: &str) -> Vec<String> {
    let (server, mut client) = start(dir, options);
    let queued = bodies(&client.run("QPEEK q 9"));
    kill(server);
    queued
}

const ADDS: [&str; 2] = ["ADDJOB q once 0 RETRY 0", "ADDJOB q plain 0"];

#[test]
fn a_copy_without_the_mark_is_loaded() {
    let dir = files_after("", &["ADDJOB q once 0 RETRY 0", "GETJOB FROM q", "ADDJOB q plain 0"]);
    fs::remove_file(dir.path().join("disque.aof.live")).unwrap();
    assert_eq!(queued_after_start(dir.path(), ""), ["plain"]);
}

#[test]
fn unmarked_files_are_refused_if_they_may_be_an_old_snapshot_or_could_repeat_an_at_most_once_job() {
    let snapshot = files_after("--appendonly no", &["ADDJOB q plain 0", "BGREWRITEAOF"]);
    for (dir, mark, queued) in
        [(snapshot, "disque.aof.off", 1), (files_after("", &ADDS), "disque.aof.live", 2)]
    {
        fs::remove_file(dir.path().join(mark)).unwrap();
        assert_refused(dir.path(), "disque.aof.live is missing");
        assert_eq!(
            ["--appendonly yes", ""].map(|options| queued_after_start(dir.path(), options).len()),
            [queued; 2]
        );
    }
}

#[test]
fn a_single_node_has_its_jobs_again_after_a_start_without_the_aof() {
    let dir = files_after("", &ADDS);
    assert_eq!(jobs_after_start(dir.path(), "--appendonly no"), 0);
    assert_eq!(queued_after_start(dir.path(), ""), ["once", "plain"]);
}

#[test]
fn a_member_that_has_run_without_its_files_loads_them_only_on_request() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [(first, mut client), (second, _)] = dirs.each_ref().map(|dir| start(dir.path(), ""));
    // A replicated job would wait for the other node.
    ADDS.iter().for_each(|add| _ = client.run(&format!("{add} REPLICATE 1")));
    meet(&mut client, second.port);
    let servers = [first, second];
    wait_until_joined(&servers);
    assert_eq!(client.run("CLUSTER SAVECONFIG"), Value::ok());
    servers.into_iter().for_each(kill);
    let dir = dirs[0].path();
    assert_eq!(jobs_after_start(dir, "--appendonly no"), 0);
    let outcome = run_to_end(dir, &["--port", &free_port().to_string(), "--bind", "127.0.0.1"], b"");
    assert!(
        outcome.code == Some(1) && outcome.stderr.contains("has run in its cluster without it"),
        "{outcome:?}"
    );
    assert_eq!(queued_after_start(dir, "--appendonly yes"), ["once", "plain"]);
}

#[test]
fn files_that_the_node_has_outrun_are_loaded_on_request_and_repeat_no_at_most_once_job() {
    let turned_off = files_after("", &[ADDS[0], ADDS[1], "CONFIG SET appendonly no", "GETJOB FROM q"]);
    let snapshot = files_after("--appendonly no", &[ADDS[0], ADDS[1], "BGREWRITEAOF"]);
    let enqueued = files_after("", &ADDS);
    assert_eq!(jobs_after_start(enqueued.path(), "--appendonly no --aof-enqueue-jobs-once yes"), 2);
    for dir in [turned_off, snapshot, enqueued] {
        assert_eq!(jobs_after_start(dir.path(), "--appendonly no"), 0);
        assert_refused(dir.path(), "has run on without logging");
        for options in ["--appendonly yes", ""] {
            assert_eq!(queued_after_start(dir.path(), options), ["plain"], "{options}");
        }
    }
}

#[test]
fn a_crash_while_the_aof_is_turned_on_again_repeats_no_at_most_once_job() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let (server, mut client) = start(dir.path(), "");
    for command in [ADDS[0], ADDS[1], "CONFIG SET appendonly no", "GETJOB FROM q"] {
        client.run(command);
    }
    // An empty log fits, and a base does not.
    limit_files(&server, "250");
    assert_eq!(client.run("CONFIG SET appendonly yes"), Value::ok());
    wait_until("the rewrite fails", || info(&mut client, "aof_last_bgrewrite_status") == "err");
    kill(server);
    assert_eq!(queued_after_start(dir.path(), ""), ["plain"]);
}

#[test]
fn outdated_files_without_jobs_stop_no_start() {
    let dir = files_after("", &["ADDJOB q a 0", "QPURGE q", "CONFIG SET appendonly no", "ADDJOB q b 0"]);
    assert_eq!(jobs_after_start(dir.path(), ""), 0);
}

#[test]
fn files_are_current_after_a_final_rewrite_or_once_the_aof_is_on_again() {
    for is_turned_on in [false, true] {
        let dir = Scratch::new();
        let (mut server, mut client) = start(dir.path(), "");
        for command in [ADDS[0], "CONFIG SET appendonly no", ADDS[1]] {
            client.run(command);
        }
        if is_turned_on {
            assert_eq!(client.run("CONFIG SET appendonly yes"), Value::ok());
            rewrite(&mut client);
            kill(server);
        } else {
            client.send(&["SHUTDOWN", "REWRITE-AOF"]);
            assert_eq!(server.wait(), Some(0));
        }
        assert_eq!(queued_after_start(dir.path(), ""), ["once", "plain"]);
    }
}

/// Release 0.13.0 creates an empty mark, and does not know the other one.
#[test]
fn an_empty_mark_of_a_live_aof_overrules_that_of_an_outdated_one() {
    let dir = files_after("", &[ADDS[0], ADDS[1], "CONFIG SET appendonly no"]);
    fs::write(dir.path().join("disque.aof.live"), "").unwrap();
    assert_eq!(queued_after_start(dir.path(), ""), ["once", "plain"]);
}
