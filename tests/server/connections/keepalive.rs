//! Clients that stop reading, and clients whose machine vanishes.
#![cfg(target_os = "linux")]

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::support::{Connection, Scratch, Server, run_again, runs_again, skip_without};
use crate::tools::{bodies, launch, let_pass, wait_blocked, wait_within, words};

const JOBS: usize = 16;

/// With `tcp-keepalive 1`, a peer may be silent for four seconds.
fn start(dir: &Scratch) -> Server {
    launch(dir.path(), |port| {
        words(&format!("--port {port} --bind 127.0.0.1 --tcp-keepalive 1 --logfile log"))
    })
}

/// Returns a worker that has asked for more than its socket holds.
fn overfed_worker(server: &Server) -> Connection {
    let mut worker = server.connect();
    for _ in 0..JOBS {
        worker.run(&format!("ADDJOB q {} 0 RETRY 0", "x".repeat(1 << 20)));
    }
    worker.send_raw(&b"GETJOB FROM q\r\n".repeat(JOBS));
    worker
}

#[test]
fn a_worker_that_reads_nothing_for_a_while_keeps_its_connection_and_its_jobs() {
    let dir = Scratch::new();
    let server = start(&dir);
    let mut worker = overfed_worker(&server);
    let_pass(Duration::from_secs(7));
    (0..JOBS).for_each(|_| assert_eq!(bodies(&worker.reply()).len(), 1));
}

#[test]
fn clients_whose_machine_vanishes_with_output_on_its_way_are_closed() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--net"]);
        command
    };
    if !runs_again() {
        if !unshare().args(["ip", "link"]).output().is_ok_and(|output| output.status.success()) {
            return skip_without("ip, and unshare with user namespaces");
        }
        return run_again(unshare(), std::thread::current().name().expect("a test's thread has its name"));
    }
    let set_link =
        |state| assert!(Command::new("ip").args(["link", "set", "lo", state]).status().unwrap().success());
    set_link("up");
    for has_closed_window in [false, true] {
        let dir = Scratch::new();
        let server = start(&dir);
        let mut worker = if has_closed_window { overfed_worker(&server) } else { server.connect() };
        if has_closed_window {
            worker.stream.peek(&mut [0]).unwrap();
        } else {
            worker.send_raw(b"GETJOB TIMEOUT 1500 FROM q\r\n");
            wait_blocked(&mut server.connect(), 1);
        }
        set_link("down");
        wait_within(Duration::from_secs(60), "the client is closed", || {
            fs::read_to_string(dir.path().join("log")).unwrap().contains("its machine does not answer")
        });
        set_link("up");
    }
}
