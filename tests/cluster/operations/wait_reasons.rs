//! Why a job waits: named situations, and random ones against a model of which reasons are true.

use disque::engine::ClientId;
use disque::types::{Millis, UnixMillis};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::budget::tries;
use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each, field, pairs, values};

/// Returns the reason, what it names, and the sentence.
fn why(net: &mut Net, place: NodeNumber, command: &str) -> [String; 3] {
    let reply = net.call_within(place, command, Millis(2100));
    ["wait-reason", "wait-on", "wait-text"]
        .map(|name| field(&reply, name).unwrap_or_else(|| panic!("{reply}")))
}

/// Asserts that all nodes give this reason for the job and for its queue.
#[track_caller]
fn assert_reason(net: &mut Net, job: &str, queue: &str, expected: [&str; 2]) {
    for place in net.living() {
        for command in [format!("SHOW {job} GLOBAL"), format!("QSTAT {queue} GLOBAL")] {
            assert_eq!(why(net, place, &command)[..2], expected, "{command} at {place}");
        }
    }
}

#[test]
fn the_limit_that_is_used_up_is_named_wherever_the_worker_is() {
    let limits = [
        ("api rate 1/h", "embed/acme rate 100/s", "api"),
        ("api cost-rate 100/m", "embed/acme rate 100/s", "api"),
        ("api in-flight 1", "embed/acme in-flight 9", "api"),
        ("api rate 100/s", "embed/acme rate 1/h", "embed/acme"),
        ("api in-flight 9", "embed in-flight 1", "embed"),
    ];
    each(pairs(&limits, &[0, 1, 2]), |((shared, own, expected), place)| {
        let mut net = cluster(3);
        [shared, "embed limit api", own].iter().for_each(|it| _ = net.call_ok(0, &format!("QCONF SET {it}")));
        let jobs = values(&net.call_ok(0, "ADDJOBS embed/acme 1000 COST 5000 BODIES a b"));
        net.call_within(place, "GETJOB FROM embed/acme", Millis(5000));
        net.send(place, "GETJOB FROM embed/acme");
        for wait in [10_000, 56_000] {
            net.run(Millis(wait));
            assert_reason(&mut net, &jobs[1], "embed/acme", ["limit", expected]);
        }
    });
}

#[test]
fn busy_workers_differ_from_none() {
    let mut net = cluster(3);
    let jobs = values(&net.call_ok(0, "ADDJOBS q 1000 BODIES a b c"));
    assert_reason(&mut net, &jobs[0], "q", ["no-worker", "nil"]);
    net.fetch(1, "FROM q");
    let next = net.waiting("q").into_iter().find(|job| job.body == "b").unwrap().id;
    assert_reason(&mut net, &next, "q", ["busy-workers", "nil"]);
}

#[test]
fn a_pause_is_named_with_its_end() {
    each(["embed/acme", "embed/*", "api"], |name| {
        let mut net = cluster(3);
        ["api rate 9/s", "embed limit api"]
            .iter()
            .for_each(|it| _ = net.call_ok(0, &format!("QCONF SET {it}")));
        let job = net.add_job(0, "ADDJOB embed/acme x 1000");
        net.call_ok(1, &format!("PAUSE {name} out bcast FOR 1h"));
        let end = net.now + Millis::from_secs(3600);
        net.run(Millis(1000));
        assert_reason(&mut net, &job, "embed/acme", ["pause", name]);
        let until: u64 =
            net.field_of(2, &format!("SHOW {job} GLOBAL"), "wait-until").unwrap().parse().unwrap();
        assert!(until.abs_diff(end.0) < 100, "{until} {end:?}");
    });
}

#[test]
fn beside_a_silent_node_the_answer_says_that_it_may_be_incomplete() {
    let mut net = cluster(3);
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 1");
    let commands = [format!("SHOW {job} GLOBAL"), "QSTAT q GLOBAL".to_owned()];
    assert!(commands.iter().all(|command| !why(&mut net, 1, command)[2].contains("incomplete")));
    net.freeze(2);
    assert!(commands.iter().all(|command| why(&mut net, 1, command)[2].contains("incomplete")));
}

#[test]
fn asking_costs_one_round_and_nothing_while_nobody_asks() {
    let mut net = cluster(5);
    let job = net.add_job(0, "ADDJOB q x 1000");
    let rounds = |net: &Net| net.delivered.get("ASKFIGURES").map_or(0, |messages| messages / 4);
    net.run(Millis(60_000));
    assert_eq!(rounds(&net), 0);
    for place in 0..5 {
        why(&mut net, place, &format!("SHOW {job} GLOBAL"));
        why(&mut net, place, "QSTAT q GLOBAL");
        assert_eq!(rounds(&net), 2 * (place + 1));
    }
}

const QUEUES: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Default)]
struct Job {
    id: String,
    queue: usize,
    group: Option<usize>,
    member: Option<usize>,
    is_uncommitted: bool,
    due: UnixMillis,
    has_failed: bool,
    /// The node of its worker.
    runs_at: Option<NodeNumber>,
    has_ended: bool,
}

/// The queues `a` and `b` share the limit `api`, which allows two jobs at once. `b` allows one, and `c` one in a day.
struct Run {
    net: Net,
    rng: StdRng,
    jobs: Vec<Job>,
    /// The idle workers, each with its node and its queue.
    workers: Vec<(NodeNumber, ClientId, usize)>,
    is_paused: [bool; 3],
    has_delivered: [bool; 3],
}

#[test]
fn every_waiting_job_has_a_true_reason_at_every_node() {
    each(0..u64::from(tries(45)), |seed| {
        let (net, rng) = (cluster([1, 3, 5][seed as usize % 3]), StdRng::seed_from_u64(seed));
        let (jobs, workers, is_paused, has_delivered) = Default::default();
        let mut run = Run { net, rng, jobs, workers, is_paused, has_delivered };
        for policy in ["api in-flight 2", "a limit api", "b limit api in-flight 1", "c rate 1/d"] {
            run.send(&format!("QCONF SET {policy}"));
        }
        for _ in 0..10 {
            (0..3).for_each(|_| run.act());
            run.net.run(Millis(10_000));
            run.collect_deliveries();
            run.check();
        }
    });
}

impl Run {
    fn below(&mut self, bound: usize) -> usize {
        self.rng.next_u32() as usize % bound
    }

    fn send(&mut self, line: &str) -> String {
        let place = self.below(self.net.nodes.len());
        println!("{place}> {line}");
        self.net.call_ok(place, line)
    }

    fn pick(&mut self, is_wanted: impl Fn(&Job) -> bool) -> Option<usize> {
        let fitting = Vec::from_iter((0..self.jobs.len()).filter(|at| is_wanted(&self.jobs[*at])));
        fitting.get(self.below(fitting.len().max(1))).copied()
    }

    fn act(&mut self) {
        let (queue, place) = (self.below(3), self.below(self.net.nodes.len()));
        match self.below(12) {
            0..5 => self.add(queue),
            5..8 => {
                println!("{place}> GETJOB FROM {}", QUEUES[queue]);
                let client = self.net.send(place, &format!("GETJOB FROM {}", QUEUES[queue]));
                self.workers.push((place, client, queue));
            }
            8 => {
                self.is_paused[queue] ^= true;
                let state = if self.is_paused[queue] { "out" } else { "none" };
                self.send(&format!("PAUSE {} {state} bcast", QUEUES[queue]));
            }
            9 if let Some(at) = self.pick(|job| job.is_uncommitted) => {
                self.send(&format!("ENQUEUE {}", self.jobs[at].id));
                self.jobs[at].is_uncommitted = false;
            }
            choice if let Some(at) = self.pick(|job| job.runs_at.is_some()) => {
                let job = &mut self.jobs[at];
                (job.has_failed, job.has_ended) = (choice == 10, choice != 10);
                job.due = self.net.now + Millis::from_secs(3600);
                let line = if job.has_failed { "NACK $ DELAY 1h" } else { "ACKJOB $" }.replace('$', &job.id);
                println!("> {line}");
                self.net.call_ok(job.runs_at.take().unwrap(), &line);
            }
            _ => {}
        }
        self.net.run(Millis(100));
        self.collect_deliveries();
    }

    fn add(&mut self, queue: usize) {
        let mut job = Job { queue, ..Job::default() };
        let option = match self.below(8) {
            0 => {
                job.due = self.net.now + Millis::from_secs(3600);
                "DELAY 1h".to_owned()
            }
            1 => {
                job.is_uncommitted = true;
                "PREPARED 1h".to_owned()
            }
            2 if let Some(member) = self.pick(|job| !job.has_ended) => {
                job.member = Some(member);
                format!("AFTER 1 {}", self.jobs[member].id)
            }
            3 | 4 => format!("GROUP g{}", job.group.insert(self.below(2))),
            _ => String::new(),
        };
        let replicas = 1 + self.below(self.net.nodes.len().min(3));
        let line = format!("ADDJOB {} x 1000 RETRY 1d REPLICATE {replicas} {option}", QUEUES[queue]);
        job.id = self.send(line.trim_end())[1..].to_owned();
        self.jobs.push(job);
    }

    fn collect_deliveries(&mut self) {
        self.workers.retain(|&(place, client, queue)| {
            let Some(answer) = self.net.answer(place, client) else { return true };
            self.jobs.iter_mut().find(|job| answer.contains(&job.id)).unwrap().runs_at = Some(place);
            self.has_delivered[queue] = true;
            false
        });
    }

    fn running(&self, queues: &[usize]) -> usize {
        self.jobs.iter().filter(|job| job.runs_at.is_some() && queues.contains(&job.queue)).count()
    }

    fn is_in_queue(&self, job: &Job) -> bool {
        let is_due = job.due <= self.net.now && job.member.is_none_or(|member| self.jobs[member].has_ended);
        is_due && !job.is_uncommitted && !job.has_ended && job.runs_at.is_none()
    }

    fn is_true(&self, at: usize, reason: &str, on: &str) -> bool {
        let (job, queue) = (&self.jobs[at], self.jobs[at].queue);
        let has_idle_worker = self.workers.iter().any(|worker| worker.2 == queue);
        let others = || self.jobs.iter().filter(|other| other.queue == queue && other.id != job.id);
        match (reason, on) {
            ("commit", _) => job.is_uncommitted,
            ("members", _) => job.member.is_some_and(|it| !self.jobs[it].has_ended && self.jobs[it].id == on),
            ("delay" | "backoff", _) => job.due > self.net.now && job.has_failed == (reason == "backoff"),
            _ if !self.is_in_queue(job) => false,
            ("pause", _) => self.is_paused[queue] && on == QUEUES[queue],
            ("group", _) => self.jobs[..at].iter().any(|earlier| {
                job.group.is_some()
                    && (earlier.queue, earlier.group, earlier.has_ended) == (queue, job.group, false)
                    && (on == "nil" || on == earlier.id)
            }),
            ("limit", "api") => queue < 2 && self.running(&[0, 1]) >= 2,
            ("limit", "b") => queue == 1 && self.running(&[1]) >= 1,
            ("limit", "c") => queue == 2 && self.has_delivered[2],
            ("no-worker", _) => !has_idle_worker && self.running(&[queue]) == 0,
            ("busy-workers", _) => !has_idle_worker && self.running(&[queue]) > 0,
            ("jobs-ahead", _) => !has_idle_worker && others().any(|other| self.is_in_queue(other)),
            _ => false,
        }
    }

    fn check(&mut self) {
        for place in self.net.living() {
            for at in 0..self.jobs.len() {
                let Job { id, has_ended: false, runs_at: None, .. } = &self.jobs[at] else { continue };
                let [reason, on, _] = why(&mut self.net, place, &format!("SHOW {id} GLOBAL"));
                assert!(self.is_true(at, &reason, &on), "{reason} {on} at {place}: {:?}", self.jobs[at]);
            }
            for (queue, name) in QUEUES.iter().enumerate() {
                let is_waiting =
                    |at: &usize| self.jobs[*at].queue == queue && self.is_in_queue(&self.jobs[*at]);
                let waiting = Vec::from_iter((0..self.jobs.len()).filter(is_waiting));
                if !waiting.is_empty() {
                    let [reason, on, _] = why(&mut self.net, place, &format!("QSTAT {name} GLOBAL"));
                    let is_true = waiting.iter().any(|at| self.is_true(*at, &reason, &on));
                    assert!(is_true, "{reason} {on} for {name} at {place}");
                }
            }
        }
    }
}
