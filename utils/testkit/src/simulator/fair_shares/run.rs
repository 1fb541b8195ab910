//! Runs a workload on simulated nodes, and records the calls. Times are simulated microseconds.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use disque::engine::ClientId;

use super::super::plan::SECOND;
use super::super::process::{FIRST_LOCAL_CLIENT, LocalReply};
use super::super::resp::{self, Value};
use super::super::rng::Rng;
use super::super::trace::Talk;
use super::super::world::World;
use super::workload::{Limit, Queue, START, Workload};

const CONFIGURE_AT: u64 = 3 * SECOND;
/// The options of all jobs. No lease ends during a run.
const OPTIONS: &str = "0 REPLICATE 1 RETRY 3600";
/// How many jobs wait in each queue. Each delivered job is replaced.
const BACKLOG: usize = 40;

/// The delivery of a job under the limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) at: u64,
    pub(super) queue: usize,
}

struct Worker {
    task: usize,
    node: usize,
    /// The command that ends its job.
    ending: Option<String>,
}

struct Run<'a> {
    workload: &'a Workload,
    world: World,
    rng: Rng,
    workers: Vec<Worker>,
    /// When each working worker ends its job, and fetches.
    agenda: BinaryHeap<Reverse<(u64, usize)>>,
    /// The worker of each request that is a fetch.
    requests: Vec<Option<usize>>,
    calls: Vec<Call>,
}

pub(super) fn run(workload: &Workload, trace_from: Option<u64>) -> Vec<Call> {
    let talk = trace_from.map_or((Talk::Silent, 0), |from| (Talk::Print, from));
    let Workload { seed, nodes, latency, .. } = *workload;
    let tasks = workload.tasks.iter().enumerate();
    let workers = tasks.flat_map(|(task, it)| it.workers.iter().map(move |&node| (task, node)));
    let workers = Vec::from_iter(workers.map(|(task, node)| Worker { task, node, ending: None }));
    let mut run = Run {
        workload,
        world: World::healthy(seed, (nodes, nodes), latency, talk),
        rng: Rng::new(seed).split(25),
        agenda: (0..workers.len()).map(|worker| Reverse((START, worker))).collect(),
        workers,
        requests: Vec::new(),
        calls: Vec::new(),
    };
    run.run_until(CONFIGURE_AT);
    run.configure();
    run.run_until(CONFIGURE_AT + SECOND);
    run.add_backlogs();
    run.run_until(workload.end());
    run.calls
}

impl Run<'_> {
    fn configure(&mut self) {
        let limit = match self.workload.limit {
            Limit::Rate(rate) => format!("rate {rate}/s"),
            Limit::CostRate(rate) => format!("cost-rate {rate}/s"),
            Limit::InFlight(slots) => format!("in-flight {slots}"),
        };
        self.send(0, None, &format!("QCONF SET api {limit}"));
        for task in 0..self.workload.tasks.len() {
            self.send(0, None, &format!("QCONF SET task{task} limit api fair yes"));
        }
        for customer in self.workload.customers.iter().filter(|customer| customer.weight > 1) {
            self.send(0, None, &format!("QCONF SET {} weight {}", customer.name, customer.weight));
        }
    }

    fn add(&mut self, queue: usize, jobs: usize) {
        let Queue { name, cost, node, .. } = &self.workload.queues[queue];
        self.send(*node, None, &format!("ADDJOBS {name} {OPTIONS} COST {cost} BODIES{}", " x".repeat(jobs)));
    }

    fn add_backlogs(&mut self) {
        (0..self.workload.queues.len()).for_each(|queue| self.add(queue, BACKLOG));
        for worker in 0..self.workers.len() {
            self.send(self.workers[worker].node, None, &format!("ADDJOB bulk{worker} x {OPTIONS}"));
        }
    }

    fn run_until(&mut self, end: u64) {
        while self.world.now < end {
            let due = self.agenda.peek().map_or(end, |next| next.0.0.min(end));
            if !self.world.run_next(due) {
                self.world.now = due;
                if due < end
                    && let Some(Reverse((_, worker))) = self.agenda.pop()
                {
                    self.fetch(worker);
                }
            }
            std::mem::take(&mut self.world.local_replies).into_iter().for_each(|reply| self.receive(reply));
        }
    }

    fn fetch(&mut self, worker: usize) {
        let Worker { task, node, .. } = self.workers[worker];
        if let Some(ending) = self.workers[worker].ending.take() {
            self.send(node, None, &ending);
        }
        let queues = self.workload.queues.iter().filter(|queue| queue.task == task);
        let sources = match self.workload.tasks[task].is_pattern {
            true => format!(" PATTERN task{task}/*"),
            false => queues.map(|queue| format!(" QUEUE {}", queue.name)).collect(),
        };
        let bulk = self.workload.tasks[task].bulk_time.map(|_| format!(" QUEUE bulk{worker}"));
        self.send(node, Some(worker), &format!("GETJOB{sources}{}", bulk.unwrap_or_default()));
    }

    fn send(&mut self, node: usize, worker: Option<usize>, line: &str) {
        let client = ClientId(FIRST_LOCAL_CLIENT + self.requests.len() as u64);
        self.requests.push(worker);
        self.world.request_as(client, node, &Vec::from_iter(line.split_whitespace().map(str::as_bytes)));
    }

    fn receive(&mut self, LocalReply { client, bytes, .. }: LocalReply) {
        let reply = resp::parse(&bytes).expect("a reply is complete").0;
        assert!(!matches!(reply, Value::Error(_)), "{}", bytes.escape_ascii());
        let Some(worker) = self.requests[(client.0 - FIRST_LOCAL_CLIENT) as usize] else { return };
        let text =
            |at: usize| String::from_utf8_lossy(reply.items()[0].items()[at].bytes().unwrap_or_default());
        let (now, id) = (self.world.now, text(1));
        let bulk_time = self.workload.tasks[self.workers[worker].task].bulk_time;
        let (takes, ending) = match self.workload.queues.iter().position(|queue| queue.name == text(0)) {
            Some(queue) => {
                self.calls.push(Call { at: now, queue });
                self.add(queue, 1);
                (self.workload.call_time, format!("ACKJOB {id}"))
            }
            // The one job of its backlog returns at once.
            None => (
                bulk_time.map_or(0, |time| self.rng.between(time / 2, time)),
                format!("NACK {id} DELAY 0 NOCOUNT"),
            ),
        };
        self.workers[worker].ending = Some(ending);
        self.agenda.push(Reverse((now + takes, worker)));
    }
}
