//! What is promised about jobs that belong together, under random faults: a topic reaches each of its queues, a batch is there as
//! a whole or not at all, and a prepared job is done if, and only if, the producer's transaction holds.
//!
//! Every seed is another course: clients act at random, messages are lost now and then, and one node at a time is killed and comes back
//! with nothing. At the end all is well for a while, and workers take what is left.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use disque::bus::{Message, Notice};
use disque::types::Millis;

use crate::clients::job_in;
use crate::net::{Net, NodeNumber};

const NODES: usize = 4;
const BOUND: [&str; 3] = ["a", "b", "c"];
const SEEDS: u32 = 3;

/// Numbers that follow from a seed.
struct Rng(Rc<Cell<u64>>);

impl Rng {
    fn below(&self, end: u64) -> u64 {
        // Constants of Knuth's MMIX; the upper bits are the better ones.
        let next =
            self.0.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0.set(next);
        (next >> 33) % end
    }
}

/// What clients know.
#[derive(Default)]
struct Ledger {
    next: usize,
    /// Jobs of the topic that were confirmed, by body.
    topics: BTreeSet<String>,
    /// Batches: their bodies, and whether they were confirmed.
    batches: Vec<(Vec<String>, bool)>,
    /// Prepared jobs, by body: whether the transaction holds.
    transactions: BTreeMap<String, bool>,
    /// What workers got: the IDs of each body in each queue.
    delivered: BTreeMap<(String, String), BTreeSet<String>>,
}

impl Ledger {
    fn body(&mut self) -> String {
        self.next += 1;
        format!("job-{}", self.next)
    }

    fn has(&self, queue: &str, body: &str) -> bool {
        self.delivered.contains_key(&(queue.to_owned(), body.to_owned()))
    }
}

struct Storm {
    net: Net,
    rng: Rng,
    ledger: Ledger,
    /// Where each node is now; it moves when it comes back.
    places: Vec<NodeNumber>,
    down: Option<usize>,
}

impl Storm {
    fn begin(seed: u64) -> Storm {
        let mut net = Net::cluster(NODES);
        for queue in BOUND {
            net.call(0, &format!("QBIND topic {queue}"));
        }
        net.run(Millis(2000));
        let numbers = Rc::new(Cell::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        let lost = Rng(Rc::clone(&numbers));
        net.lose = Some(Box::new(move |_, _, message| {
            // Real links lose what was said last, not one message among others: jobs that are given up are forgotten together.
            let stays = matches!(
                message,
                Message::Ping { .. } | Message::Pong { .. } | Message::Notice { notice: Notice::DelJob, .. }
            );
            !stays && lost.below(50) == 0
        }));
        Storm { net, rng: Rng(numbers), ledger: Ledger::default(), places: (0..NODES).collect(), down: None }
    }

    fn some_node(&self) -> NodeNumber {
        let up = (0..NODES).filter(|node| Some(*node) != self.down);
        let up: Vec<usize> = up.collect();
        self.places[up[self.rng.below(up.len() as u64) as usize]]
    }

    /// A command, and its answer if one comes.
    fn ask(&mut self, line: &str) -> Option<String> {
        let place = self.some_node();
        let client = self.net.send(place, line);
        self.net.await_answer(place, client, Millis(1500))
    }

    fn act(&mut self) {
        match self.rng.below(12) {
            0 => {
                let body = self.ledger.body();
                let answer = self.ask(&format!("ADDJOB topic {body} 1000 REPLICATE 3 RETRY 5"));
                if answer.is_some_and(|answer| job_in(&answer).is_some() || answer.starts_with('+')) {
                    self.ledger.topics.insert(body);
                }
            }
            1 => {
                let bodies: Vec<String> = (0..3).map(|_| self.ledger.body()).collect();
                let line = format!("ADDJOBS batch 1000 REPLICATE 3 RETRY 5 BODIES {}", bodies.join(" "));
                let told = self.ask(&line).is_some_and(|answer| answer.starts_with('*'));
                self.ledger.batches.push((bodies, told));
            }
            2 => self.run_transaction(),
            3 if self.down.is_none() && self.rng.below(6) == 0 => {
                let node = self.rng.below(NODES as u64) as usize;
                self.net.kill(self.places[node]);
                self.down = Some(node);
            }
            4 if self.rng.below(3) == 0 => self.come_back(),
            5 => self.answer_check(),
            _ => self.work(),
        }
    }

    /// The producer may die at any point.
    fn run_transaction(&mut self) {
        let body = self.ledger.body();
        let answer = self.ask(&format!("ADDJOB work {body} 1000 REPLICATE 3 RETRY 5 PREPARED 20s"));
        let job = answer.and_then(|answer| answer.strip_prefix('+').map(str::to_owned));
        let holds = job.is_some() && self.rng.below(2) == 0;
        self.ledger.transactions.insert(body, holds);
        if let Some(job) = job.filter(|_| self.rng.below(3) > 0) {
            self.decide(&job, holds);
        }
    }

    /// Any node takes a CANCEL, but ENQUEUE must reach one that has a copy.
    fn decide(&mut self, job: &str, holds: bool) {
        if !holds {
            self.ask(&format!("CANCEL {job}"));
            return;
        }
        for _ in 0..20 {
            if self.ask(&format!("ENQUEUE {job}")).as_deref() == Some(":1") {
                return;
            }
        }
    }

    fn answer_check(&mut self) {
        let Some(answer) = self.ask("GETJOB NOHANG WITHATTRS FROM work.check") else { return };
        let words: Vec<&str> = answer.split(' ').collect();
        let ids: Vec<&str> = words.iter().copied().filter(|word| word.starts_with("D-")).collect();
        let [check, job] = ids[..] else { return };
        let body = words.iter().find(|word| word.starts_with("job-")).expect("a check has the body");
        let holds = self.ledger.transactions[*body];
        let (job, check) = (job.to_owned(), check.to_owned());
        self.decide(&job, holds);
        self.ask(&format!("ACKJOB {check}"));
    }

    fn work(&mut self) {
        let queues = [BOUND[0], BOUND[1], BOUND[2], "batch", "work"];
        let queue = queues[self.rng.below(queues.len() as u64) as usize];
        let Some(answer) = self.ask(&format!("GETJOB NOHANG FROM {queue}")) else { return };
        let Some(job) = job_in(&answer) else { return };
        let body = answer.split(' ').next_back().expect("a job has a body").to_owned();
        self.ledger.delivered.entry((queue.to_owned(), body)).or_default().insert(job.clone());
        self.ask(&format!("ACKJOB {job}"));
    }

    fn come_back(&mut self) {
        if let Some(node) = self.down.take() {
            // The others have made up for its copies.
            self.net.run(Millis(40_000));
            self.places[node] = self.net.restart(self.places[node]);
            self.net.run(Millis(5000));
        }
    }

    fn end(mut self, seed: u64) {
        self.come_back();
        self.net.lose = None;
        for _ in 0..400 {
            self.answer_check();
            (0..5).for_each(|_| self.work());
            self.net.run(Millis(2000));
        }
        let ledger = &self.ledger;
        for (queue, body) in ledger.topics.iter().flat_map(|body| BOUND.map(|queue| (queue, body))) {
            assert!(ledger.has(queue, body), "seed {seed}: {body} did not reach {queue}");
        }
        for (place, ids) in &ledger.delivered {
            assert_eq!(ids.len(), 1, "seed {seed}: {place:?} is several jobs");
        }
        for (bodies, told) in &ledger.batches {
            let there = bodies.iter().filter(|body| ledger.has("batch", body)).count();
            assert!(
                there == bodies.len() || (there == 0 && !told),
                "seed {seed}: {there} of {bodies:?}, told: {told}"
            );
        }
        for (body, holds) in &ledger.transactions {
            assert_eq!(ledger.has("work", body), *holds, "seed {seed}: {body}");
        }
        let adds = [ledger.topics.len(), ledger.batches.len(), ledger.transactions.len()];
        assert!(adds.iter().all(|count| *count > 0), "seed {seed} tests nothing: {adds:?}");
    }
}

#[test]
fn topics_batches_and_prepared_jobs_stay_atomic_under_random_faults() {
    for seed in 0..u64::from(crate::budget::tries(SEEDS)) {
        let mut storm = Storm::begin(seed);
        for _ in 0..300 {
            storm.act();
            let pause = storm.rng.below(200);
            storm.net.run(Millis(pause));
        }
        storm.end(seed);
    }
}
