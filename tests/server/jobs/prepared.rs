//! A program that writes into a database and adds a job, or neither, and is killed between all of its steps (`../orders.py`).

use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use disque::resp::Value;

use crate::budget::sized;
use crate::support::Server;
use crate::tools::{alone, text};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/orders.py");
const ORDERS: usize = 70;
/// Only a failing test takes so long.
const PATIENCE: Duration = Duration::from_secs(120);

struct Helper(Child);

impl Drop for Helper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn as_many_jobs_are_delivered_as_rows_are_committed_though_the_program_is_killed_at_every_step() {
    let has_python = Command::new("python3").args(["-c", "import sqlite3"]).output();
    if !has_python.is_ok_and(|output| output.status.success()) {
        return crate::support::skip_without("python3 with SQLite");
    }
    let _turn = alone();
    let server = Server::start(&[]);
    let database = server.dir.path().join("orders.db");
    let python = |kind: &str| {
        let mut python = Command::new("python3");
        python.arg(SCRIPT).arg(server.port.to_string()).arg(&database).arg(kind).stdout(Stdio::piped());
        python
    };
    let numbers = |output: std::process::Output| -> Vec<usize> {
        let text = String::from_utf8(output.stdout).expect("numbers are text");
        text.lines().map(|line| line.parse().expect("a number")).collect()
    };
    let _answers = Helper(python("answer").spawn().expect("python3 ran before"));
    // Each seven orders in a row die once at every step.
    let orders = sized(14, ORDERS);
    let (mut next, mut deaths) = (ORDERS - orders, 0);
    while next < ORDERS {
        let output = python("sell").arg(next.to_string()).output().expect("python3 ran before");
        deaths += usize::from(!output.status.success());
        next = numbers(output).last().expect("it has begun an order") + 1;
    }
    assert_eq!(deaths, orders * 5 / 7);

    let mut client = server.connect();
    let (mut delivered, begin) = (Vec::new(), Instant::now());
    while client.run("JSCAN BUSYLOOP QUEUE parcels")
        != Value::Array(vec![Value::Bulk("0".into()), Value::Array(vec![])])
    {
        assert!(begin.elapsed() < PATIENCE, "jobs are left that nobody decides about");
        if let Value::Array(jobs) = client.run("GETJOB TIMEOUT 20 FROM parcels") {
            let Value::Array(parts) = &jobs[0] else { panic!("no job: {jobs:?}") };
            delivered.push(text(&parts[2]).parse::<usize>().expect("a number"));
            client.run(&format!("ACKJOB {}", text(&parts[1])));
        }
    }
    let committed = numbers(python("list").output().expect("python3 ran before"));
    let different: BTreeSet<usize> = delivered.iter().copied().collect();
    assert_eq!(different.into_iter().collect::<Vec<_>>(), committed);
    assert_eq!(delivered.len(), committed.len(), "none came twice");
    println!("{deaths} deaths, {} rows and jobs", committed.len());
}
