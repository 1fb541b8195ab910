//! Feature workloads ("plays"). Two clients use one feature on separate queues, alongside the regular producers and
//! workers, and a checker verifies the feature's guarantee. Each seed runs one such workload.
//!
//! The body of each job is its number in the [`Book`], which records the replies that the clients received.
//!
//! The operator sends `setup`. Clients then call `produce`, and `check` and `work` for each delivery. After the
//! fault phase come `wind_up` and `check_at_rest`. A check that fails is *exempted*, which means counted but
//! allowed, if a fault explains it.

mod batches;
mod groups;
mod prepared;
mod purge;
mod replay;
mod topics;

use std::cell::RefCell;

use disque::aof::SyncPolicy;
use disque::engine::JobDetails;

use super::checker::Id;
use super::history::{ALL_NODES, Exemptions, History, Nodes};
use super::plan::{Kind, Plan};
use super::resp::Value;
use super::rng::Rng;

/// The options of every job of a feature workload. The TTL is longer than any clock jump.
const TERMS: &str = "RETRY 10 TTL 300d";

/// Faults that destroy a node's state, whatever its sync policy.
const LOSSES: &[Kind] = &[
    Kind::Flush,
    Kind::NewId,
    Kind::Forget,
    Kind::DiskLost,
    Kind::BitFlip,
    Kind::SyncFails,
    Kind::DiskBroken,
    Kind::DiskFull,
];
/// Faults that end a process.
const KILLS: &[Kind] = &[Kind::Crash, Kind::PowerLoss, Kind::CrashMidStep, Kind::CrashAgain, Kind::DiskStop];
/// Faults that block or delay the messages between running nodes.
const CUTS: &[Kind] = &[
    Kind::Delay,
    Kind::Loss,
    Kind::OneWayCut,
    Kind::PairCut,
    Kind::Halves,
    Kind::Bridge,
    Kind::Flapping,
    Kind::Pause,
    Kind::Freeze,
    Kind::Slow,
];

/// The result of a check. An error has the name of the violated guarantee, and a description.
pub type Verdict = Result<(), (&'static str, String)>;

/// The workload and the checker for one feature.
pub trait Play {
    /// The queues from which its workers fetch.
    fn queues(&self) -> &'static [&'static str];
    /// Returns the commands that the operator sends to every node before the first fault.
    fn setup(&self) -> &'static [&'static str] {
        &[]
    }
    /// Returns a producer's next request.
    fn produce(&self, book: &mut Book, rng: &mut Rng, now: u64) -> Move;
    /// Returns the request that the producer sends once it has its job's ID, if any.
    fn added(&self, _number: usize, _id: &str) -> Option<Move> {
        None
    }
    /// Returns the requests that a worker sends for a delivered job.
    fn work(&self, delivery: &Delivery, _is_calm: bool, _chance: &mut Rng) -> Vec<Move> {
        vec![delivery.ack()]
    }
    /// Returns the final commands for a node that has these jobs. The operator sends them once the cluster has
    /// recovered from the fault phase.
    fn wind_up(&self, _jobs: &[JobDetails]) -> Vec<Move> {
        Vec::new()
    }
    /// Checks a delivery before it is recorded.
    fn check(&self, cx: &CheckContext<'_>, delivery: &Delivery) -> Verdict;
    /// Checks one recorded job once the cluster is idle.
    fn check_at_rest(&self, cx: &CheckContext<'_>, number: usize) -> Verdict {
        cx.must_be_delivered(number, self.queues()[0])
    }
}

/// Returns the feature workload of a seed. There is none with RC1 nodes, which lack the features, or with two clusters,
/// which guarantee nothing about each other's jobs.
pub fn of(plan: &Plan) -> Option<&'static dyn Play> {
    (plan.rc1 == 0 && plan.second_cluster == 0).then_some(match plan.seed % 7 {
        _ if is_durable(plan) && plan.seed % 5 < 4 => &groups::STRICT,
        0 | 1 => &groups::SOFT,
        2 => &topics::Topics,
        3 => &batches::Batches,
        4 => &prepared::Prepared,
        5 => &purge::Purge,
        _ => &replay::Replay,
    })
}

/// Whether every node syncs each write, so that a crash loses nothing.
fn is_durable(plan: &Plan) -> bool {
    plan.logs.iter().all(|log| *log == Some(SyncPolicy::Always))
}

/// A request of a feature workload.
#[derive(Clone, Debug)]
pub struct Move {
    /// The arguments, separated by spaces. `_` stands for a space within an argument.
    pub line: String,
    pub about: About,
}

/// What to record about a request and its reply.
#[derive(Clone, Debug)]
pub enum About {
    /// Adds the jobs with these numbers.
    Add(std::ops::Range<usize>),
    Fetch,
    /// Acknowledges the job with this number in this queue.
    Ack(usize, String),
    /// Commits the job.
    Commit(usize),
    /// Runs the bulk operation with this number, which applies to a whole queue.
    Order(usize),
    Nothing,
}

pub fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|word| word.replace('_', " ").into_bytes()).collect()
}

/// A job that a worker got.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub number: usize,
    pub queue: String,
    pub id: String,
    pub token: i64,
    /// The value of the last attribute.
    pub attribute: String,
    /// When the node wrote the reply.
    pub sent: u64,
}

impl Delivery {
    /// Reads a row of GETJOB WITHTOKEN WITHATTRS.
    pub fn read(row: &Value<'_>, sent: u64) -> Delivery {
        let text = |value: &Value<'_>| super::checker::text(value.bytes().unwrap_or_default());
        let [queue, id, body, .., Value::Int(token), _, attributes] = row.items() else {
            panic!("{row:?} is no job")
        };
        let (number, attribute) =
            (text(body).parse().expect("bodies are numbers"), attributes.items().last().map(text));
        Delivery {
            number,
            queue: text(queue),
            id: text(id),
            token: *token,
            attribute: attribute.unwrap_or_default(),
            sent,
        }
    }

    fn ack(&self) -> Move {
        Move { line: format!("ACKJOB {}", self.id), about: About::Ack(self.number, self.queue.clone()) }
    }
}

/// The history of one requested job, or of one bulk operation.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    asked_at: u64,
    confirmed_at: Option<u64>,
    /// The ID that the producer got.
    id: Option<Id>,
    deliveries: Vec<Delivery>,
    /// When a worker first sent an acknowledgement, and a producer a commit.
    ack_sent_at: Option<u64>,
    commit_sent_at: Option<u64>,
    /// The queues in which the job's acknowledgement was confirmed, and when.
    acked: Vec<(String, u64)>,
}

impl Entry {
    fn was_delivered_from(&self, queue: &str) -> bool {
        self.deliveries.iter().any(|delivery| delivery.queue == queue)
    }

    /// Whether this request was confirmed before the other one was sent.
    fn precedes(&self, other: &Entry) -> bool {
        self.confirmed_at.is_some_and(|at| at <= other.asked_at)
    }
}

/// The history of a run's feature workload.
#[derive(Debug, Default)]
pub struct Book {
    pub jobs: Vec<Entry>,
    /// The bulk operations, such as purges.
    orders: Vec<Entry>,
    /// Whether the commands of `Play::wind_up` have been sent.
    pub is_wound_up: bool,
}

impl Book {
    /// Records `count` new jobs, and returns the request that adds them. `line` gets the number of the first.
    fn add(&mut self, count: usize, now: u64, line: impl FnOnce(usize) -> String) -> Move {
        let first = self.jobs.len();
        self.jobs.resize(first + count, Entry { asked_at: now, ..Entry::default() });
        Move { line: line(first), about: About::Add(first..first + count) }
    }

    pub fn sent(&mut self, about: &About, now: u64) {
        match about {
            About::Ack(number, _) => _ = self.jobs[*number].ack_sent_at.get_or_insert(now),
            About::Commit(number) => _ = self.jobs[*number].commit_sent_at.get_or_insert(now),
            _ => {}
        }
    }

    pub fn answered(&mut self, about: &About, reply: &Value<'_>, now: u64) {
        match (about, reply) {
            (_, Value::Error(_)) => {}
            (About::Add(numbers), _) => {
                for (place, job) in self.jobs[numbers.clone()].iter_mut().enumerate() {
                    job.confirmed_at = Some(now);
                    job.id =
                        reply.items().get(place).unwrap_or(reply).bytes().and_then(|id| id.try_into().ok());
                }
            }
            (About::Order(number), _) => self.orders[*number].confirmed_at = Some(now),
            (About::Ack(number, queue), Value::Int(1)) => self.jobs[*number].acked.push((queue.clone(), now)),
            _ => {}
        }
    }

    pub fn delivered(&mut self, delivery: Delivery) {
        self.jobs[delivery.number].deliveries.push(delivery);
    }
}

/// Everything that a checker can examine.
pub struct CheckContext<'a> {
    pub book: &'a Book,
    pub history: &'a History,
    pub plan: &'a Plan,
    pub now: u64,
    pub exemptions: RefCell<Exemptions>,
}

/// The faults that affected the nodes of some jobs, from `since` until now.
#[derive(Clone, Copy)]
struct Exposure<'a> {
    cx: &'a CheckContext<'a>,
    nodes: Nodes,
    since: u64,
}

impl Exposure<'_> {
    /// Counts the faults of these kinds, including those whose aftermath reaches into the period.
    fn faults(&self, kinds: &[Kind]) -> usize {
        self.cx.history.count(kinds, self.nodes, self.since, self.cx.now)
    }

    /// Whether the faults may have destroyed all replicas of a job. A job has two, or one in a single-node cluster.
    fn may_have_lost(&self) -> bool {
        let plan = self.cx.plan;
        let kills = if is_durable(plan) { 0 } else { self.faults(KILLS) };
        let losses = kills + self.faults(LOSSES);
        // A node that has a new identity or was flushed is briefly alone or without policies. If that happened to all
        // nodes, the policies are lost permanently.
        self.faults(&[Kind::NewId, Kind::Flush, Kind::Forget]) > 0
            || self.cx.ever(&[Kind::NewId, Kind::Flush]) >= plan.nodes
            || (losses > 0 && losses + self.faults(&[Kind::Leave]) >= plan.nodes.min(2))
    }

    /// Like [`demand`], but a failure for which `is_exempt` holds is only counted.
    fn demand(
        &self,
        holds: bool,
        is_exempt: impl FnOnce() -> bool,
        promise: &'static str,
        what: impl FnOnce() -> String,
    ) -> Verdict {
        if holds || !is_exempt() {
            return demand(holds, promise, what);
        }
        let faults = self.cx.history.between(self.nodes, self.since, self.cx.now);
        self.cx.exemptions.borrow_mut().count_fault(promise, faults);
        Ok(())
    }
}

impl CheckContext<'_> {
    /// Counts the faults of these kinds on any node since the start.
    fn ever(&self, kinds: &[Kind]) -> usize {
        self.history.count(kinds, ALL_NODES, 0, self.now)
    }

    /// Returns the faults that affected these jobs since the first of them was requested.
    fn exposure(&self, numbers: &[usize], delivery: Option<&Delivery>) -> Exposure<'_> {
        let entries = || numbers.iter().map(|number| &self.book.jobs[*number]);
        let deliveries = entries().flat_map(|entry| &entry.deliveries).chain(delivery);
        let ids = deliveries.filter_map(|delivery| delivery.id.as_bytes().try_into().ok());
        let nodes = self.history.holders(ids.chain(entries().filter_map(|entry| entry.id)));
        Exposure { cx: self, nodes, since: entries().map(|entry| entry.asked_at).min().unwrap_or(0) }
    }

    /// Checks that a confirmed job was delivered from `queue`, unless faults may have destroyed it.
    fn must_be_delivered(&self, number: usize, queue: &str) -> Verdict {
        let (job, mut exposure) = (&self.book.jobs[number], self.exposure(&[number], None));
        // `replay.rs` replays into the queue `again`. If a replay creates a job and loses it, no client learns its
        // ID, so its nodes are unknown.
        if queue == "again" {
            exposure.nodes = ALL_NODES;
        }
        let is_kept = job.confirmed_at.is_none() || job.was_delivered_from(queue);
        exposure.demand(
            is_kept,
            || exposure.may_have_lost(),
            "job of a play lost",
            || format!("job {number} never came from {queue}"),
        )
    }

    /// Checks that all deliveries of an entry from one queue have one ID, and that without a fault none follows the
    /// acknowledgement.
    fn must_be_one_job(&self, delivery: &Delivery) -> Verdict {
        let Delivery { number, queue, id, sent, .. } = delivery;
        let (job, exposure) = (&self.book.jobs[*number], self.exposure(&[*number], Some(delivery)));
        let has_one_id = job.deliveries.iter().all(|other| other.queue != *queue || other.id == *id);
        let was_done = job.acked.iter().any(|(other, at)| other == queue && at + super::plan::SECOND < *sent);
        let is_exempt = || has_one_id && exposure.faults(&Kind::ALL) > 0;
        exposure.demand(has_one_id && !was_done, is_exempt, "job of a play doubled", || {
            format!("job {number} came again from {queue}, as {id}")
        })
    }
}

/// Returns a violation of the guarantee `promise`, described by `what`, unless `holds` is true.
fn demand(holds: bool, promise: &'static str, what: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err((promise, what())) }
}
