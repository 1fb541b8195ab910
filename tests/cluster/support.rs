//! Workers, operators and table runners for the tests of all folders.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

use disque::engine::{Control, EngineSettings, Persistence};
use disque::types::Millis;

use crate::net::{Net, NodeNumber};

pub const HOUR: u64 = 3600;
pub const DAY: u64 = 24 * HOUR;

/// Runs every case, and then fails with the list of those that failed.
pub fn each<T: Debug + Clone>(cases: impl IntoIterator<Item = T>, test: impl Fn(T)) {
    let fails = |case: &T| catch_unwind(AssertUnwindSafe(|| test(case.clone()))).is_err();
    let failed: Vec<T> = cases.into_iter().filter(fails).collect();
    assert!(failed.is_empty(), "failed cases, in the order of the messages above: {failed:?}");
}

/// Every combination of an element of each list.
pub fn pairs<A: Copy, B: Copy>(left: &[A], right: &[B]) -> Vec<(A, B)> {
    left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b))).collect()
}

/// Nodes with append-only files and a node timeout of three seconds.
pub fn cluster(nodes: usize) -> Net {
    let mut net = Net::of(0);
    for number in 1..=nodes {
        let settings = EngineSettings { maxmemory: 0, node_timeout: Millis(3000), ..Default::default() };
        let place = net.add_node(number, settings);
        net.control(place, Control::Persist(Persistence::On));
    }
    (1..nodes).for_each(|place| net.meet(place, 0));
    net.run(Millis(4000));
    assert!(net.agrees());
    net
}

/// The strings and numbers of a reply, without its nesting.
pub fn values(mut reply: &str) -> Vec<String> {
    let mut values = Vec::new();
    while !reply.is_empty() {
        let (head, rest) = reply.split_once(' ').unwrap_or((reply, ""));
        reply = rest;
        match head.split_at(1) {
            ("*", _) => {}
            ("$", "-1") => values.push("nil".to_owned()),
            ("$", len) => {
                let (value, rest) = reply.split_at(len.parse().expect("a length"));
                values.push(value.to_owned());
                reply = rest.strip_prefix(' ').unwrap_or(rest);
            }
            (":" | "+", value) => values.push(value.to_owned()),
            _ => panic!("unexpected reply: {head} {rest}"),
        }
    }
    values
}

/// The value that follows a name in a reply.
pub fn field(reply: &str, name: &str) -> Option<String> {
    values(reply).into_iter().skip_while(|value| value != name).nth(1)
}

#[track_caller]
pub fn assert_error(reply: &str, code: &str) {
    assert!(reply.starts_with(&format!("-{code}")), "expected {code}, got {reply}");
}

/// A job that waits at a node, or that a worker got there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub place: NodeNumber,
    pub queue: String,
    pub id: String,
    pub body: String,
    /// 0 for a waiting job.
    pub token: u64,
}

impl Net {
    pub fn living(&self) -> Vec<NodeNumber> {
        (0..self.nodes.len()).filter(|place| self.nodes[*place].up).collect()
    }

    /// Sends a command that must succeed, and gives the other nodes time to learn of it.
    #[track_caller]
    pub fn call_ok(&mut self, place: NodeNumber, line: &str) -> String {
        let reply = self.call(place, line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
        self.run(Millis(20));
        reply
    }

    /// A field of the reply to a command.
    pub fn field_of(&mut self, place: NodeNumber, line: &str, name: &str) -> Option<String> {
        field(&self.call(place, line), name)
    }

    /// A numeric field of SHOW.
    pub fn number(&mut self, job: &Job, name: &str) -> u64 {
        let value = self.field_of(job.place, &format!("SHOW {}", job.id), name);
        value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("{job:?} has no {name}"))
    }

    /// The jobs that wait in a queue, node by node.
    pub fn waiting(&mut self, queue: &str) -> Vec<Job> {
        let mut jobs = Vec::new();
        for place in self.living() {
            let rows = values(&self.call(place, &format!("QPEEK {queue} 1000")));
            jobs.extend(rows.chunks(3).map(|row| job_of(place, row, 0)));
        }
        jobs
    }

    pub fn bodies(&mut self, queue: &str) -> Vec<String> {
        self.waiting(queue).into_iter().map(|job| job.body).collect()
    }

    /// The job of a queue that must have exactly one in the cluster.
    #[track_caller]
    pub fn only_job(&mut self, queue: &str) -> Job {
        let mut jobs = self.waiting(queue);
        assert_eq!(jobs.len(), 1, "in {queue}: {jobs:?}");
        jobs.remove(0)
    }

    /// GETJOB with these arguments, which waits for up to 300 ms.
    pub fn try_fetch(&mut self, place: NodeNumber, arguments: &str) -> Option<Job> {
        let row = values(&self.call(place, &format!("GETJOB TIMEOUT 300 WITHTOKEN {arguments}")));
        row.last().map(|token| job_of(place, &row, token.parse().expect("a token")))
    }

    #[track_caller]
    pub fn fetch(&mut self, place: NodeNumber, arguments: &str) -> Job {
        let Some(job) = self.try_fetch(place, arguments) else { panic!("no job at {place} {arguments}") };
        job
    }

    /// Fetches a job at the first node where one waits.
    pub fn fetch_anywhere(&mut self, queue: &str) -> Option<Job> {
        let place = self.waiting(queue).first()?.place;
        self.try_fetch(place, &format!("FROM {queue}"))
    }

    /// Fetches jobs for some seconds, and answers each with `command`, in which `%` is the ID.
    pub fn work_for(&mut self, seconds: u64, queue: &str, command: &str) -> Vec<Job> {
        let mut jobs = Vec::new();
        for _ in 0..seconds * 4 {
            while let Some(job) = self.fetch_anywhere(queue) {
                self.call_ok(job.place, &command.replace('%', &job.id));
                jobs.push(job);
                assert!(jobs.len() < 100, "the deliveries do not end");
            }
            self.run(Millis(250));
        }
        jobs
    }

    /// Adds a job with these ADDJOB arguments after the queue, and acknowledges it.
    pub fn finish_job(&mut self, place: NodeNumber, queue: &str, arguments: &str) -> String {
        self.call_ok(place, &format!("ADDJOB {queue} {arguments}"));
        let job = self.fetch(place, &format!("FROM {queue}"));
        self.call_ok(place, &format!("ACKJOB {}", job.id));
        job.id
    }

    /// Kills a node and starts it from its files. Returns its new place.
    pub fn reboot(&mut self, place: NodeNumber) -> NodeNumber {
        self.kill(place);
        self.run(Millis(100));
        let place = self.restart_from_file(place);
        self.control(place, Control::Persist(Persistence::On));
        self.run(Millis(500));
        place
    }

    /// Stops a leaving node as soon as it reports no jobs, as `disque --cluster remove` does.
    #[track_caller]
    pub fn stop_when_drained(&mut self, place: NodeNumber) {
        let took = self.run_until(Millis(60_000), |net| net.nodes[place].engine.job_count() == 0);
        assert!(took.is_some(), "the drain does not end");
        self.run(Millis(5));
        self.remove(place);
    }

    /// Kills a node, and makes the others forget it.
    pub fn remove(&mut self, place: NodeNumber) {
        self.kill(place);
        let node = self.nodes[place].engine.me();
        self.living().into_iter().for_each(|other| self.forget(other, node));
        self.run(Millis(20));
    }

    /// Skips most of a long time, and runs its last second.
    pub fn skip_seconds(&mut self, seconds: u64) {
        self.skip(Millis::from_secs(seconds - 1));
        self.run(Millis(1000));
    }
}

fn job_of(place: NodeNumber, row: &[String], token: u64) -> Job {
    Job { place, queue: row[0].clone(), id: row[1].clone(), body: row[2].clone(), token }
}
