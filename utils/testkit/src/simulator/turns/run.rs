//! Runs a workload on simulated nodes without faults, and records the deliveries. Times are simulated microseconds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use disque::engine::{ClientId, Input};

use super::super::plan::{MS, SECOND};
use super::super::process::{FIRST_LOCAL_CLIENT, LocalReply};
use super::super::resp::{self, Value};
use super::super::rng::Rng;
use super::super::trace::Talk;
use super::super::world::World;
use super::ROUND_TRIPS;
use super::workload::{PREFIX, START, Source, Supply, Workload};

/// When the policies are set, and when the backlogs are added.
const CONFIGURE_AT: u64 = 3 * SECOND;
const BACKLOG_AT: u64 = 4 * SECOND;
/// The time between two jobs of a backlog.
const BACKLOG_INTERVAL: u64 = 100;
/// Trickles begin after the workers, which a node needs a moment to recognize as busy.
const TRICKLE_AT: u64 = START + SECOND;
/// How long after a node has begun to join producers use it.
const JOIN_TIME: u64 = SECOND;
/// How long the nodes run on without workers, so that they delete the acknowledged jobs.
const REST: u64 = 2 * SECOND;
/// How many replicas a job is added with.
const REPLICAS: u64 = 3;

/// The deliveries of one source.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waits {
    pub delivered: u64,
    /// The sum and the number of all waits, including those of the jobs that were not delivered.
    total: u64,
    count: u64,
    /// The longest wait, and when it began. A job that is not delivered waits until the end of the run.
    pub longest: u64,
    pub longest_from: u64,
}

impl Waits {
    pub fn mean(&self) -> u64 {
        self.total / self.count.max(1)
    }
}

/// How a run deviates from the timing of its workload.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timing {
    pub(super) extra_job_time: u64,
    /// The pause before each fetch.
    pub(super) extra_fetch_time: u64,
    /// A seed, from which each worker draws how much later it starts, up to the time of a job.
    pub(super) phases: Option<u64>,
}

/// The result of one run.
#[derive(Debug, Default)]
pub struct Record {
    /// By source.
    pub waits: Vec<Waits>,
    /// The messages between nodes while the workers ran.
    pub messages: u64,
    /// The jobs that went from one node to another.
    pub moves: u64,
    /// How many replicas the unfinished jobs have at the end, beyond those that they were added with.
    pub gained_replicas: u64,
    /// By how much a fetch has exceeded its round trips at most, and its TIMEOUT and one round trip. Each with the time at which
    /// that fetch began. A round trip is twice the slowest transit during the fetch.
    pub beyond_round_trips: (u64, u64),
    pub beyond_timeout: (u64, u64),
    /// Errors, failed audits, and jobs that were delivered twice or before an earlier one of their group.
    pub failures: Vec<String>,
}

impl Record {
    pub fn delivered(&self) -> u64 {
        self.waits.iter().map(|waits| waits.delivered).sum()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Configure,
    Join,
    Add {
        job: usize,
    },
    /// The worker acknowledges its current job, if it has one, and goes on.
    Continue {
        worker: usize,
    },
    Fetch {
        worker: usize,
    },
    Leave {
        worker: usize,
    },
}

struct Job {
    source: usize,
    node: usize,
    group: Option<u64>,
    added_at: u64,
    /// When its producer got the reply.
    confirmed_at: Option<u64>,
    takes: u64,
    is_delivered: bool,
}

/// What a request is for.
#[derive(Clone, Copy)]
enum Purpose {
    Add { job: usize },
    Fetch { worker: usize },
    Other,
}

#[derive(Default)]
struct WorkerState {
    /// The IDs and times of its jobs, the current one first.
    jobs: VecDeque<(String, u64)>,
    fetches: usize,
    open_fetch: Option<ClientId>,
    fetched_at: u64,
    slowest_transit: u64,
}

struct Run<'a> {
    workload: &'a Workload,
    world: World,
    timing: Timing,
    agenda: BinaryHeap<Reverse<(u64, Action)>>,
    jobs: Vec<Job>,
    /// When the latest delivered job of each group of each source was added.
    last_of_group: BTreeMap<(usize, u64), u64>,
    workers: Vec<WorkerState>,
    requests: Vec<Purpose>,
    /// The queues that the workers name.
    queues: Vec<String>,
    acknowledged: u64,
    record: Record,
}

/// Runs a workload on so many nodes. On one node, all clients use that one.
pub(super) fn run(workload: &Workload, nodes: usize, timing: Timing, (talk, from): (Talk, u64)) -> Record {
    let joins_at = workload.joins_at.filter(|_| nodes > 1);
    let members = nodes - usize::from(joins_at.is_some());
    let empty_queues = (0..workload.empty_queues).map(|number| format!("{PREFIX}empty{number}"));
    let mut run = Run {
        workload,
        world: World::healthy(workload.seed, (nodes, members), workload.latency, (talk, from)),
        timing,
        agenda: BinaryHeap::from([Reverse((CONFIGURE_AT, Action::Configure))]),
        jobs: workload.sources.iter().enumerate().flat_map(|source| jobs_of(workload, source)).collect(),
        last_of_group: BTreeMap::new(),
        workers: workload.workers.iter().map(|_| WorkerState::default()).collect(),
        requests: Vec::new(),
        queues: empty_queues.chain(workload.queues().into_iter().map(String::from)).collect(),
        acknowledged: 0,
        record: Record { waits: vec![Waits::default(); workload.sources.len()], ..Record::default() },
    };
    run.agenda
        .extend(run.jobs.iter().enumerate().map(|(job, plan)| Reverse((plan.added_at, Action::Add { job }))));
    run.agenda.extend(joins_at.map(|at| Reverse((START + at, Action::Join))));
    for (worker, shift) in workload.workers.iter().enumerate() {
        let phase =
            timing.phases.map_or(0, |seed| Rng::new(seed).split(worker as u64).below(workload.job_time));
        run.agenda.push(Reverse((START + shift.from + phase, Action::Continue { worker })));
        run.agenda.push(Reverse((START.saturating_add(shift.until), Action::Leave { worker })));
    }
    run.run_until(START - 1);
    let messages_before = run.world.messages;
    run.run_until(START + workload.duration);
    run.record.messages = run.world.messages - messages_before;
    run.finish()
}

/// Draws the jobs of a source, which are the same in every run.
fn jobs_of(workload: &Workload, (index, source): (usize, &Source)) -> Vec<Job> {
    let mut rng = Rng::new(workload.seed).split(30 + index as u64);
    let backlog = workload.duration / workload.time_between_jobs() * 11 / 10 + 2 * workload.slots();
    let (first_at, interval, count) = match source.supply {
        Supply::Backlog => (BACKLOG_AT, BACKLOG_INTERVAL, backlog),
        Supply::PartOfBacklog(parts) => (BACKLOG_AT, BACKLOG_INTERVAL * parts, backlog.div_ceil(parts)),
        Supply::Trickle(interval) => {
            (TRICKLE_AT, interval, (START + workload.duration - TRICKLE_AT) / interval)
        }
    };
    let jitter = workload.job_time * workload.jitter_percent / 100;
    let job = |number| Job {
        source: index,
        node: rng.pick(&source.nodes),
        group: (source.groups > 0).then(|| rng.below(source.groups)),
        added_at: first_at + number * interval + rng.below(interval / 2),
        confirmed_at: None,
        takes: rng.between(workload.job_time - jitter, workload.job_time + jitter),
        is_delivered: false,
    };
    (0..count).map(job).collect()
}

impl Run<'_> {
    fn run_until(&mut self, end: u64) {
        loop {
            let next = self.agenda.peek().map_or(end, |next| next.0.0.min(end));
            if !self.world.run_next(next) {
                self.world.now = next;
                match self.agenda.peek().filter(|action| action.0.0 <= end) {
                    Some(&Reverse((_, action))) => {
                        self.agenda.pop();
                        self.act(action);
                    }
                    None => return,
                }
            }
            let transit = std::mem::take(&mut self.world.slowest_transit);
            self.workers
                .iter_mut()
                .for_each(|worker| worker.slowest_transit = worker.slowest_transit.max(transit));
            while !self.world.local_replies.is_empty() {
                std::mem::take(&mut self.world.local_replies)
                    .into_iter()
                    .for_each(|reply| self.receive(reply));
            }
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Configure => {
                for policy in &self.workload.policies {
                    self.send(0, &format!("QCONF SET {policy}"), Purpose::Other);
                }
            }
            Action::Join => self.world.meet(0, self.workload.nodes - 1),
            Action::Add { job } => self.add(job),
            Action::Continue { worker } => self.continue_working(worker),
            Action::Fetch { worker } => self.fetch(worker),
            Action::Leave { worker } => self.leave(worker),
        }
    }

    fn leave(&mut self, worker: usize) {
        if let Some(client) = self.workers[worker].open_fetch.take() {
            let node = self.workload.workers[worker].node % self.world.nodes.len();
            self.world.step(node, Input::ClientGone { client });
        }
    }

    fn send(&mut self, node: usize, line: &str, purpose: Purpose) -> ClientId {
        let client = ClientId(FIRST_LOCAL_CLIENT + self.requests.len() as u64);
        self.requests.push(purpose);
        let words = Vec::from_iter(line.split_whitespace().map(str::as_bytes));
        self.world.request_as(client, node % self.world.nodes.len(), &words);
        client
    }

    fn add(&mut self, job: usize) {
        let Job { source, node, group, .. } = self.jobs[job];
        let Source { queue, priority, delay, .. } = &self.workload.sources[source];
        let has_joined = self.workload.joins_at.is_none_or(|at| self.world.now >= START + at + JOIN_TIME);
        let node = if has_joined { node } else { node % (self.workload.nodes - 1) };
        let options = [
            group.map(|group| format!("GROUP {source}-{group}")),
            (*priority != 0).then(|| format!("PRIORITY {priority}")),
            (*delay > 0).then(|| format!("DELAY {}ms", delay / MS)),
        ];
        let options = Vec::from_iter(options.into_iter().flatten()).join(" ");
        self.send(node, &format!("ADDJOB {queue} {job} 0 {options}"), Purpose::Add { job });
    }

    /// Acknowledges a worker's job, and starts its next one or fetches more, as in one pipeline.
    fn continue_working(&mut self, worker: usize) {
        let shift = self.workload.workers[worker];
        if let Some((id, _)) = self.workers[worker].jobs.pop_front() {
            self.send(shift.node, &format!("ACKJOB {id}"), Purpose::Other);
            self.acknowledged += 1;
        }
        let state = &mut self.workers[worker];
        if let Some((_, takes)) = state.jobs.front() {
            return self.agenda.push(Reverse((self.world.now + takes, Action::Continue { worker })));
        }
        match self.timing.extra_fetch_time {
            0 => self.fetch(worker),
            pause => self.agenda.push(Reverse((self.world.now + pause, Action::Fetch { worker }))),
        }
    }

    fn fetch(&mut self, worker: usize) {
        let (shift, fetch, state) =
            (self.workload.workers[worker], self.workload.fetch, &mut self.workers[worker]);
        if self.world.now >= START.saturating_add(shift.until) {
            return;
        }
        let mut queues = Vec::from_iter(self.queues.iter().map(String::as_str));
        let with_jobs = &mut queues[self.workload.empty_queues..];
        if fetch.rotates {
            with_jobs.rotate_left((worker + state.fetches) % with_jobs.len());
        }
        (state.fetches, state.fetched_at, state.slowest_transit) =
            (state.fetches + 1, self.world.now, self.workload.latency);
        let from = if fetch.is_pattern { format!("PATTERN {PREFIX}*") } else { queues.join(" ") };
        let nohang = if fetch.nohang.is_some() { "NOHANG" } else { "" };
        let timeout = fetch.timeout.unwrap_or(0) / MS;
        let line = format!("GETJOB {nohang} TIMEOUT {timeout} COUNT {} FROM {from}", fetch.count);
        self.workers[worker].open_fetch = Some(self.send(shift.node, &line, Purpose::Fetch { worker }));
    }

    fn receive(&mut self, LocalReply { client, bytes, .. }: LocalReply) {
        let (reply, now) = (resp::parse(&bytes).expect("a reply is complete").0, self.world.now);
        if let Value::Error(text) = reply {
            return self.record.failures.push(format!("at {} ms: {}", now / MS, text.escape_ascii()));
        }
        match self.requests[(client.0 - FIRST_LOCAL_CLIENT) as usize] {
            Purpose::Add { job } => self.jobs[job].confirmed_at = Some(now),
            Purpose::Fetch { worker } => {
                self.note_reply(worker);
                for row in reply.items() {
                    let text =
                        |at: usize| String::from_utf8_lossy(row.items()[at].bytes().unwrap_or_default());
                    let takes = self.note_delivery(text(2).parse().expect("the body is the job's number"));
                    self.workers[worker]
                        .jobs
                        .push_back((text(1).into_owned(), takes + self.timing.extra_job_time));
                }
                let first = self.workers[worker].jobs.front().map(|(_, takes)| *takes);
                let pause = first.or(self.workload.fetch.nohang).unwrap_or(0);
                self.agenda.push(Reverse((now + pause, Action::Continue { worker })));
            }
            Purpose::Other => {}
        }
    }

    /// Records how long a worker's fetch has taken.
    fn note_reply(&mut self, worker: usize) {
        let WorkerState { open_fetch, fetched_at, slowest_transit, .. } = &mut self.workers[worker];
        *open_fetch = None;
        let beyond = |allowed| ((self.world.now - *fetched_at).saturating_sub(allowed), *fetched_at);
        let (record, round_trip) = (&mut self.record, 2 * *slowest_transit);
        record.beyond_round_trips = record.beyond_round_trips.max(beyond(ROUND_TRIPS * round_trip));
        if let Some(timeout) = self.workload.fetch.timeout {
            record.beyond_timeout = record.beyond_timeout.max(beyond(timeout + round_trip));
        }
    }

    /// Records the delivery of a job, and returns how long the job takes.
    fn note_delivery(&mut self, index: usize) -> u64 {
        self.note_wait(index);
        let job = &mut self.jobs[index];
        self.record.waits[job.source].delivered += 1;
        if std::mem::replace(&mut job.is_delivered, true) {
            self.record.failures.push(format!("job {index} is delivered twice"));
        }
        if let Some(group) = job.group {
            let last = self.last_of_group.entry((job.source, group)).or_default();
            if job.confirmed_at.is_some_and(|at| at < *last) {
                self.record.failures.push(format!("job {index} is delivered after a later job of its group"));
            }
            *last = job.added_at.max(*last);
        }
        job.takes
    }

    /// Records how long a job has waited.
    fn note_wait(&mut self, index: usize) {
        let job = &self.jobs[index];
        // A job is not available before its producer has the reply, which is no part of its wait.
        let due = job.added_at + self.workload.sources[job.source].delay;
        let from = job.confirmed_at.unwrap_or(u64::MAX).max(due).max(START);
        let (wait, waits) = (self.world.now.saturating_sub(from), &mut self.record.waits[job.source]);
        (waits.total, waits.count) = (waits.total + wait, waits.count + 1);
        if wait > waits.longest {
            (waits.longest, waits.longest_from) = (wait, from);
        }
    }

    fn finish(mut self) -> Record {
        for index in 0..self.jobs.len() {
            if !self.jobs[index].is_delivered {
                self.note_wait(index);
            }
        }
        (0..self.workers.len()).for_each(|worker| self.leave(worker));
        let end = self.world.now + REST;
        while self.world.run_next(end) {}
        let engines = || self.world.nodes.iter().filter_map(|node| node.engine.as_ref());
        let replicas = engines().map(|engine| engine.job_count() as u64).sum::<u64>();
        let unfinished = self.jobs.len() as u64 - self.acknowledged;
        self.record.gained_replicas = replicas.saturating_sub(REPLICAS * unfinished);
        self.record.moves = engines().map(|engine| engine.cluster_info().jobs_came).sum();
        (0..self.world.nodes.len()).for_each(|node| self.world.audit(node));
        self.record.failures.extend(self.world.ledger.violations.iter().map(|found| format!("{found:?}")));
        self.record
    }
}
