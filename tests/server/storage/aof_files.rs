//! Files of the append-only file as operators handle them: backups, files of earlier runs, and linked configuration files.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use disque::resp::Value;

use crate::storage::aof::{files, kill, start};
use crate::support::{Scratch, Server, free_port, lacks};
use crate::tools::{PROGRAM, bodies, info, launch, signal, text, wait_until, words};

const CHECK_AOF: &str = env!("CARGO_BIN_EXE_disque-check-aof");

fn back_up(dir: &Path, to: &Path) {
    let output = Command::new(CHECK_AOF).arg("--backup").arg(to).arg(dir.join("disque.aof")).output();
    let output = output.expect("the program runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn a_backup_of_a_running_server_can_be_restored_at_any_age_of_its_files() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    let mut jobs = 0;
    let restores = |name: &str, jobs: i64| {
        let copy = dir.path().join(name);
        back_up(dir.path(), &copy);
        fs::copy(dir.path().join("nodes.conf"), copy.join("nodes.conf")).expect("it is there");
        let restored = start(&copy, "");
        assert_eq!(restored.connect().run("QLEN q"), Value::Int(jobs), "{name}");
    };
    for age in ["young", "rewritten", "rewritten-again"] {
        for _ in 0..100 {
            client.run("ADDJOB q x 0");
            jobs += 1;
        }
        restores(age, jobs);
        let number = info(&mut client, "aof_base_size");
        client.run("BGREWRITEAOF");
        wait_until("it is rewritten", || info(&mut client, "aof_base_size") != number);
    }
    // Each rewrite removes the files of the one before, whatever is being copied.
    let mut writer = server.connect();
    for number in 0..20 {
        writer.run("BGREWRITEAOF");
        restores(&format!("busy-{number}"), jobs);
    }
    // Without its identity the node takes its former self for another holder, and waits a moment for it.
    let copy = dir.path().join("anonymous");
    back_up(dir.path(), &copy);
    let restored = start(&copy, "");
    wait_until("nobody else has the jobs", || restored.connect().run("QLEN q") == Value::Int(jobs));
}

#[test]
fn an_unloaded_aof_is_logged_and_never_overwritten() {
    let dir = Scratch::new();
    let mut server = start(dir.path(), "");
    server.connect().run("ADDJOB q old 0");
    signal(&server, "TERM");
    server.wait();
    // Somebody starts it with the file turned off, and turns it on later.
    let options = "--bind 127.0.0.1 --logfile my.log --appendonly no";
    let log = || fs::read_to_string(dir.path().join("my.log")).expect("it is text");
    let server = launch(dir.path(), |port| words(&format!("--port {port} {options}")));
    assert!(log().contains("jobs are NOT loaded, since appendonly is no"), "{}", log());
    let mut client = server.connect();
    client.run("ADDJOB q new 0");
    for _ in 0..2 {
        assert_eq!(client.run("CONFIG SET appendonly yes"), Value::ok());
        wait_until("all is written", || info(&mut client, "aof_state") == "on");
        client.run("CONFIG SET appendonly no");
    }
    kill(server);
    let server = start(dir.path(), "");
    assert_eq!(bodies(&server.connect().run("GETJOB COUNT 9 FROM q")), ["new"]);
    kill(server);
    let kept: Vec<String> = files(dir.path()).into_iter().filter(|name| name.contains(".kept-")).collect();
    let [kept] = kept.as_slice() else {
        panic!("what this process wrote itself is not kept twice: {kept:?}")
    };
    let name = kept.strip_suffix(".1.log").expect("the files keep their numbers");
    assert!(log().contains(&format!("start a server with appendfilename {name}")), "{}", log());
    let server = start(dir.path(), &format!("--appendfilename {name}"));
    assert_eq!(bodies(&server.connect().run("GETJOB COUNT 9 FROM q")), ["old"]);
}

#[test]
fn a_changed_appendfilename_is_logged() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    server.connect().run("ADDJOB q x 0");
    kill(server);
    let _server = start(dir.path(), "--appendfilename other.aof --logfile my.log");
    let log = fs::read_to_string(dir.path().join("my.log")).expect("it is text");
    assert!(
        log.contains("append-only file disque.aof, which is NOT loaded, since appendfilename is other.aof"),
        "{log}"
    );
}

#[test]
fn a_grown_aof_is_rewritten_only_once() {
    let dir = Scratch::new();
    let server = start(dir.path(), "--auto-aof-rewrite-min-size 1mb --logfile my.log");
    let mut client = server.connect();
    let body = "x".repeat(900);
    for _ in 0..1300 {
        let id = text(&client.run(&format!("ADDJOB q {body} 0")));
        client.run(&format!("ACKJOB {id}"));
    }
    wait_until("it is rewritten", || info(&mut client, "aof_last_rewrite_time_sec") != "-1");
    // A second one would have begun in the turn in which the first one ended.
    assert_eq!(info(&mut client, "aof_rewrite_scheduled"), "0");
    assert_eq!(info(&mut client, "aof_rewrite_in_progress"), "0");
    let log = fs::read_to_string(dir.path().join("my.log")).expect("it is text");
    assert_eq!(log.matches("append-only file rewritten: ").count(), 1, "{log}");
}

#[test]
fn aof_enqueue_jobs_once_is_reset_in_a_symlinked_config_file() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    server.connect().run("ADDJOB q x 0");
    kill(server);
    fs::write(dir.path().join("real.conf"), "aof-enqueue-jobs-once yes\ntimeout 7\n")
        .expect("it can be written");
    std::os::unix::fs::symlink("real.conf", dir.path().join("my.conf")).expect("a link can be made");
    // Nothing can be written beside the file.
    fs::create_dir(dir.path().join("real.conf.new")).expect("it can be made");
    let server =
        launch(dir.path(), |port| words(&format!("my.conf --port {port} --bind 127.0.0.1 --appendonly yes")));
    assert_eq!(server.connect().run("QLEN q"), Value::Int(1));
    let text = fs::read_to_string(dir.path().join("real.conf")).expect("it is text");
    assert_eq!(text, "aof-enqueue-jobs-once no\ntimeout 7\n");
    assert!(dir.path().join("my.conf").is_symlink());
}

/// Sets by how many seconds the wall clock of [`start_with_fake_clock`] is ahead.
pub fn set_clock(dir: &Path, seconds: i64) {
    fs::write(dir.join("clock.new"), format!("{seconds:+}")).expect("the directory is writable");
    fs::rename(dir.join("clock.new"), dir.join("clock")).expect("the file exists");
}

/// Starts a server whose wall clock is off by the seconds in the file `clock` of its directory.
pub fn start_with_fake_clock(dir: &Path, more: &str) -> Server {
    // The program `faketime` would stay between the test and the server, so only its library is used.
    let library =
        Command::new("faketime").args(["-m", "now", "printenv", "LD_PRELOAD"]).output().expect("it runs");
    let port = free_port();
    let child = Command::new(PROGRAM)
        .args(words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes {more}")))
        .env("LD_PRELOAD", String::from_utf8_lossy(&library.stdout).trim())
        .env("FAKETIME_TIMESTAMP_FILE", dir.join("clock"))
        .envs([("FAKETIME_NO_CACHE", "1"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")])
        .current_dir(dir)
        .stdout(Stdio::null())
        .spawn()
        .expect("the server starts");
    let server = Server { port, child, dir: Scratch::new() };
    wait_until("it has loaded its AOF", || {
        TcpStream::connect(("127.0.0.1", port)).is_ok()
            && matches!(server.connect().run("QLEN q"), Value::Int(_))
    });
    server
}

#[test]
fn the_aof_is_rewritten_after_a_step_of_the_clock_so_that_a_restart_expires_no_job() {
    if lacks("faketime") {
        return;
    }
    let dir = Scratch::new();
    set_clock(dir.path(), 0);
    let server = start_with_fake_clock(dir.path(), "");
    server.connect().run("ADDJOB q kept 0 TTL 1h");
    let old_files = files(dir.path());
    set_clock(dir.path(), 7200);
    wait_until("the AOF is rewritten", || files(dir.path()).iter().all(|file| !old_files.contains(file)));
    kill(server);
    let server = start_with_fake_clock(dir.path(), "");
    assert_eq!(bodies(&server.connect().run("GETJOB NOHANG FROM q")), ["kept"]);
}
