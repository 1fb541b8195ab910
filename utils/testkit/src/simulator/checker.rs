//! The invariant checker. It records the replies that clients received, and checks what follows from them.
//!
//! It sees requests when they are sent and replies when they arrive, and never looks into a node. The simulator adds
//! three facts that no client can know: when a node sent a reply, which is when a lease starts; when a crash destroyed
//! the last replica of a job, or the last record of its acknowledgement (never reported for a disk that must keep its
//! records); and when a draining node removed a replica while too few nodes were left.
//!
//! A fault exempts a job only if it hits the nodes that the job has been on (`history.rs`). Each exemption is counted.
//!
//! What is checked:
//! * Only added jobs are delivered, never refused ones, and with their original queue, body, ID and attributes.
//! * The jobs of one queue in one reply are in order of priority.
//! * An acknowledged job with KEEP leaves a completion record.
//! * A job that was added once has one ID.
//! * A RETRY 0 job is delivered at most once, and exactly once unless its loss is exempted.
//! * No job is delivered before its delay has ended, or after it has expired.
//! * Without a fault, no job is delivered during its lease, or after an acknowledgement or FASTACK. With a fault, none
//!   is delivered after an acknowledgement that had time to reach all holders.
//! * A confirmed job is delivered until it is acknowledged, unless crashes destroyed its last replica and as many
//!   replicas as its producer was guaranteed. Replicas that leaving nodes removed for lack of other nodes count too.
//! * No job is delivered during the backoff that a worker requested, even if a node stops meanwhile.
//! * A job that a worker rejected with NACK DEAD either returns as one dead letter with one ID, or is delivered again.
//! * An acknowledgement overrides a rejection: without a fault, the job's dead letter is not delivered afterwards.
//! * While the nodes can communicate, a key has one job. Each tick of a schedule has one, even if nodes are killed or
//!   frozen (`unique_keys.rs`).
//! * Workers get no more jobs of a limited queue than its rate allows.
//! * A paused queue accepts or delivers no jobs, according to its pause state.
//!
//! A job's *number* is its index in `jobs`, and is written into its body. Times are simulated microseconds, and
//! `u64::MAX` means not yet. `sent` is when a node wrote a reply, and `now` when the client has it. Terms such as
//! `ttl / 50` allow 2 % for clock drift. RC1 is Disque 1.0 RC1, whose protocol some nodes are limited to.

use std::collections::BTreeMap;

use disque::types::{Derivation, JobId};
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::history::{Exemptions, History, Nodes};
use super::plan::{Kind, MS, OLDEST_BYTES, Plan, SECOND};
use super::rate::Meter;
use super::rng::mix;
use super::unique_keys::Names;
use super::workloads::{Book, CheckContext, Verdict};

pub type Id = [u8; 40];

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub at: u64,
    /// A short, constant name for the kind of violation, used for counting and shrinking.
    pub kind: &'static str,
    pub text: String,
}

/// The options of a producer's ADDJOB.
#[derive(Clone, Debug)]
pub struct Wish {
    pub queue: u8,
    pub body_len: usize,
    pub replicate: Option<u16>,
    pub retry: Option<u64>,
    pub ttl: u64,
    pub delay: u64,
    pub asynchronous: bool,
    /// Whether the job has SYNC, so that its replicas must be on disk.
    pub sync: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The job was requested, and no reply has said whether it exists.
    Unknown,
    Refused,
    Confirmed,
}

#[derive(Debug)]
pub struct Job {
    pub wish: Wish,
    /// When the producer sent ADDJOB.
    pub asked_at: u64,
    /// When the producer got the job's ID.
    pub told_at: u64,
    pub outcome: Outcome,
    pub id: Option<Id>,
    pub deliveries: u32,
    /// When the last delivery, or the last answer to WORKING, was sent: the lease runs from there.
    lease_from: u64,
    /// When a node last answered a WORKING that came too late. The next delivery may have waited for the disk by then.
    renewed_late_at: Option<u64>,
    /// The node of the last delivery.
    last_node: usize,
    /// A command has asked for another delivery, or otherwise affected the lease, since the last delivery.
    asked_again: bool,
    /// When a client that did not have the job last sent ENQUEUE or NACK. The request may cross a delivery.
    asked_again_at: Option<u64>,
    /// When the first answer to an ACKJOB was sent.
    pub acked_at: u64,
    /// ACKJOB was sent, whether or not it was answered.
    pub ack_tried: bool,
    /// DELJOB or FASTACK was sent.
    pub cancelled: bool,
    /// A client other than its worker has sent a command for the job.
    touched: bool,
    /// When a worker's NACK with DELAY was confirmed, and when that delay ends.
    held: Option<(u64, u64)>,
    /// NACK … DEAD was sent.
    rejected: bool,
    /// NACK … DEAD was sent before the producer got its reply. Ending a job confirms it, however few replicas it had by
    /// then.
    rejected_early: bool,
    /// How often its dead letter was delivered.
    letters: u32,
    /// When the first answer to a FASTACK was sent.
    fast_acked_at: u64,
    pub fate: Fate,
}

/// What happened to a job inside the cluster, which clients cannot observe.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fate {
    /// How many replicas were lost in crashes, together with their nodes' knowledge of the other holders.
    copies_lost: u32,
    /// How many of them were lost because a disk failed, or was corrupted, emptied or replaced. Only such losses may take the
    /// replicas of a SYNC job.
    disks_lost: u32,
    /// How many replicas leaving nodes removed while too few nodes remained for the guaranteed number.
    copies_withdrawn: u32,
    /// A crash destroyed the job's last replica.
    gone: bool,
    /// A crash erased the acknowledgement on the last node that knew of it.
    ack_forgotten: bool,
    /// A disk did not keep the record of a holder, so an acknowledgement may miss that holder.
    holder_forgotten: bool,
    /// A node, not necessarily the last one, lost the acknowledgement because its disk failed, was emptied or was
    /// replaced.
    ack_disk_lost: bool,
    /// A node has restarted from an AOF that lacked the job's latest state.
    stale: bool,
    /// Something happened that exempts an at-most-once job from the check for loss.
    pub is_exempt: bool,
    /// The job was transferred between nodes.
    moved: bool,
}

impl Fate {
    /// Adds newly reported events to this fate.
    fn take(&mut self, news: Fate) {
        self.copies_lost += news.copies_lost;
        self.disks_lost += news.disks_lost;
        self.gone |= news.gone;
        self.ack_forgotten |= news.ack_forgotten;
        self.holder_forgotten |= news.holder_forgotten;
        self.ack_disk_lost |= news.ack_disk_lost;
        self.stale |= news.stale;
        self.is_exempt |= news.is_exempt;
        self.moved |= news.moved;
    }
}

impl Job {
    pub fn is_at_most_once(&self) -> bool {
        self.wish.retry == Some(0)
    }

    /// Returns how many replicas were guaranteed to exist when the producer got the job's ID.
    fn replicas_guaranteed(&self) -> u32 {
        self.wish.replicate.filter(|_| !self.wish.asynchronous && !self.rejected_early).map_or(1, u32::from)
    }

    fn retry(&self) -> u64 {
        // ADDJOB's default is a tenth of the TTL, between one second and five minutes.
        let tenth = self.wish.ttl / SECOND / 10 * SECOND;
        self.wish.retry.unwrap_or(tenth.clamp(SECOND, 300 * SECOND))
    }
}

/// Totals over all jobs.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    pub adds: u64,
    /// The ADDJOBs that were answered with an ID.
    pub told: u64,
    pub refused: u64,
    pub unknown: u64,
    pub deliveries: u64,
    pub acks: u64,
    pub operations: u64,
    /// Extra deliveries by cause.
    pub extra: BTreeMap<String, u64>,
    /// Jobs that were lost to more faults than the guarantee covers.
    pub lost_beyond: u64,
    /// Lost ASYNC jobs for which no node had guaranteed a replica.
    pub lost_unconfirmed: u64,
    pub at_most_once: u64,
    pub at_most_once_excused: u64,
    /// RETRY 0 jobs delivered twice, since the record of the first delivery was lost with a disk.
    pub at_most_once_stale: u64,
    /// Restarts from an AOF. The next two fields count those that had to restore every job, and the jobs restored.
    pub restarts: u64,
    pub restarts_whole: u64,
    pub restored: u64,
    /// Replicas of replicated jobs that were seen after recovery. The next field counts those that no other holder knew
    /// of.
    pub copies_seen: u64,
    pub copies_unknown: u64,
    /// Keys, and those that had a second job, by cause.
    pub keys: BTreeMap<String, u64>,
    /// The number of runs with each feature workload.
    pub plays: BTreeMap<String, u64>,
    pub exemptions: Exemptions,
}

#[derive(Debug, Default)]
pub struct Ledger {
    pub jobs: Vec<Job>,
    by_id: HashMap<Id, u32, FixedState>,
    /// The fates of the jobs whose IDs no client has received yet.
    strangers: HashMap<Id, Fate, FixedState>,
    /// The total size of all jumps of wall clocks.
    pub clocks_set_by: u64,
    pub counts: Counts,
    pub violations: Vec<Violation>,
    pub history: History,
    /// The checker of keys and schedules.
    pub names: Names,
    /// The history of the feature workload.
    pub play: Book,
    /// Queues that are paused in output at a node, and since when.
    paused_out: BTreeMap<(usize, u8), u64>,
    paused_in: BTreeMap<(usize, u8), u64>,
    /// The recent deliveries from the queue with a rate limit.
    limited: Meter,
}

/// Without faults, an acknowledgement reaches all holders within this time, and leases are exact up to it.
const CALM_SLACK: u64 = SECOND;
/// After this long without a fault, all holders know of an acknowledgement. It covers one round of garbage collection
/// at its longest interval, plus the time to reconnect links.
const SPREAD: u64 = 200 * SECOND;
const MAX_VIOLATIONS: usize = 20;

/// The body of the job with this number.
pub fn body(number: usize, len: usize) -> Vec<u8> {
    let mut body = format!("job {number};").into_bytes();
    let mut word = number as u64;
    while body.len() < len {
        word = mix(word.wrapping_add(1));
        body.extend_from_slice(&word.to_le_bytes());
    }
    body
}

/// Every third job has its number as an attribute, except in clusters with RC1 nodes, which may drop it.
pub fn has_attribute(number: usize, plan: &Plan) -> bool {
    plan.rc1 == 0 && number.is_multiple_of(3)
}

/// Every fifth job has KEEP, so its outcome must be retained.
pub fn retains_outcome(number: usize, plan: &Plan) -> bool {
    plan.rc1 == 0 && number % 5 == 1
}

/// The job's PRIORITY, if it has one. Jobs get none in clusters with RC1 nodes, which would drop it.
pub fn priority(number: usize, plan: &Plan) -> Option<i64> {
    let says_it = plan.rc1 == 0 && plan.seed.is_multiple_of(2) && number % 4 == 2;
    says_it.then(|| number as i64 / 4 % 5 - 2).filter(|priority| *priority != 0)
}

/// Reads a job's number from a body that `body` has made.
fn number_in(body: &[u8]) -> Option<usize> {
    let end = body.iter().position(|byte| *byte == b';')?;
    std::str::from_utf8(body.get(4..end)?).ok()?.parse().ok()
}

pub fn queue_name(queue: u8) -> Vec<u8> {
    format!("queue-{queue}").into_bytes()
}

/// The name of a queue's dead-letter queue.
pub fn dead_queue_name(queue: u8) -> Vec<u8> {
    format!("queue-{queue}.dead").into_bytes()
}

pub fn text(id: &[u8]) -> String {
    String::from_utf8_lossy(id).into_owned()
}

impl Ledger {
    pub fn violate(&mut self, at: u64, kind: &'static str, text: String) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(Violation { at, kind, text });
        }
    }

    /// The nodes that a job or its dead letter has been at.
    fn holders(&self, job: &Job) -> Nodes {
        let id = job.id.filter(|_| job.rejected).and_then(|id| JobId::parse(&id).ok());
        let letter = id.map(|id| id.derive(Derivation::DeadLetter, b"").text());
        self.history.holders(job.id.into_iter().chain(letter))
    }

    /// Returns a bit set of the fault kinds that affected the job's nodes between `from` and `to`.
    fn faults(&self, job: &Job, from: u64, to: u64) -> u64 {
        self.history.between(self.holders(job), from, to)
    }

    /// Records a failed check: as a violation if `faults` is empty, and otherwise as an exemption.
    fn violate_unless(&mut self, faults: u64, at: u64, kind: &'static str, text: String) {
        if faults == 0 {
            self.violate(at, kind, text)
        } else {
            self.counts.exemptions.count_fault(kind, faults)
        }
    }

    /// Records that a producer sends ADDJOB. Returns the job's number.
    pub fn add(&mut self, wish: Wish, now: u64) -> usize {
        self.counts.adds += 1;
        self.counts.operations += 1;
        self.counts.at_most_once += u64::from(wish.retry == Some(0));
        self.jobs.push(Job {
            wish,
            asked_at: now,
            told_at: u64::MAX,
            outcome: Outcome::Unknown,
            id: None,
            deliveries: 0,
            lease_from: 0,
            renewed_late_at: None,
            last_node: usize::MAX,
            asked_again: false,
            asked_again_at: None,
            acked_at: u64::MAX,
            ack_tried: false,
            cancelled: false,
            touched: false,
            held: None,
            rejected: false,
            rejected_early: false,
            letters: 0,
            fast_acked_at: u64::MAX,
            fate: Fate::default(),
        });
        self.jobs.len() - 1
    }

    /// Records that the producer got the job's ID from `node`, and checks that the queue's input was not paused
    /// there.
    pub fn told(&mut self, number: usize, id: &[u8], node: usize, sent: u64, now: u64) {
        self.counts.told += 1;
        self.name(number, id, now);
        let job = &mut self.jobs[number];
        (job.outcome, job.told_at) = (Outcome::Confirmed, now);
        job.rejected_early = job.rejected;
        let queue = job.wish.queue;
        if let Some(since) = self.paused_in.get(&(node, queue))
            && self.jobs[number].asked_at > *since
        {
            let text =
                format!("node {node} took job {number} for queue {queue}, paused at {since}, sent {sent}");
            self.violate(now, "paused in input", text);
        }
    }

    /// Records an error after which the job must not exist.
    pub fn refused(&mut self, number: usize, now: u64) {
        self.counts.refused += 1;
        self.jobs[number].outcome = Outcome::Refused;
        if self.jobs[number].deliveries > 0 {
            self.violate(now, "refused and delivered", format!("job {number}"));
        }
    }

    /// Counts an ADDJOB that may or may not have added its job. The job's outcome is `Unknown` already.
    pub fn unknown(&mut self, _number: usize) {
        self.counts.unknown += 1;
    }

    /// Records and checks one job of a GETJOB reply, whose body is `given`. Returns the job's number, or
    /// `usize::MAX` if nobody added it.
    pub fn delivered(
        &mut self,
        node: usize,
        queue: &[u8],
        id: &[u8],
        given: &[u8],
        sent: u64,
        now: u64,
    ) -> usize {
        self.counts.deliveries += 1;
        self.counts.operations += 1;
        let known = number_in(given).filter(|number| *number < self.jobs.len());
        let Some(number) = known else {
            self.violate(now, "invented", format!("node {node} delivered {}, never added", text(id)));
            return usize::MAX;
        };
        let wish = &self.jobs[number].wish;
        if dead_queue_name(wish.queue) == queue && body(number, wish.body_len) == given {
            self.check_dead_letter(number, id, sent, now);
            return number;
        }
        if body(number, wish.body_len) != given || queue_name(wish.queue) != queue {
            self.violate(now, "changed", format!("node {node} delivered job {number} with other contents"));
        }
        self.name(number, id, now);
        self.check_delivery(number, node, sent, now);
        let job = &mut self.jobs[number];
        job.deliveries += 1;
        job.lease_from = job.lease_from.max(sent);
        job.last_node = node;
        job.asked_again = job.asked_again_at.take().is_some_and(|at| now < at + CALM_SLACK);
        number
    }

    /// Checks that a job is delivered with its attribute, however often it was replicated and transferred.
    pub fn check_attribute(&mut self, number: usize, told: Option<&[u8]>, now: u64, plan: &Plan) {
        let expected = has_attribute(number, plan).then(|| number.to_string().into_bytes());
        if number < self.jobs.len() && told != expected.as_deref() {
            self.violate(now, "attributes", format!("job {number} came with {:?}", told.map(text)));
        }
    }

    /// Checks that workers get no more jobs of a limited queue than its rate allows, even during faults.
    pub fn check_rate(&mut self, queue: &[u8], sent: u64, now: u64, plan: &Plan) {
        if queue == queue_name(0)
            && let Err(text) = self.limited.count(sent, &self.history, plan)
        {
            self.violate(now, "more jobs than the rate allows", text);
        }
    }

    /// Runs a check of the feature workload.
    pub fn check_workload(
        &mut self,
        plan: &Plan,
        now: u64,
        check: impl FnOnce(&CheckContext<'_>) -> Verdict,
    ) {
        let exemptions = Default::default();
        let cx = CheckContext { book: &self.play, history: &self.history, plan, now, exemptions };
        let verdict = check(&cx);
        self.counts.exemptions.add(&cx.exemptions.into_inner());
        if let Err((promise, what)) = verdict {
            self.violate(now, promise, what);
        }
    }

    /// Checks that the jobs of one queue in one reply are in order of priority.
    pub fn check_order(&mut self, jobs: impl Iterator<Item = (Vec<u8>, Vec<u8>)>, now: u64, plan: &Plan) {
        let mut last: BTreeMap<Vec<u8>, i64> = BTreeMap::new();
        for (queue, body) in jobs {
            let priority = number_in(&body).and_then(|number| priority(number, plan)).unwrap_or(0);
            let before = last.insert(queue, priority).unwrap_or(i64::MAX);
            if before < priority {
                let text =
                    format!("{} of priority {priority} came behind one of {before}", text(&body[..16]));
                self.violate(now, "urgent job behind another", text);
            }
        }
    }

    /// Checks that at least one node has the outcome of each acknowledged job with KEEP, unless a crash, a disk or an operator
    /// removed it.
    pub fn check_outcomes(&mut self, with_outcome: &super::node_checks::IdSet, now: u64, plan: &Plan) {
        // A node without an AOF loses its outcomes when it stops, and outcomes are not repaired.
        let takes_traces = [
            Kind::Crash,
            Kind::PowerLoss,
            Kind::CrashMidStep,
            Kind::CrashAgain,
            Kind::DiskStop,
            Kind::DiskLost,
            Kind::DiskBroken,
            Kind::BitFlip,
            Kind::NewId,
            Kind::Flush,
            Kind::Forget,
            Kind::Leave,
        ];
        let mask = takes_traces.iter().fold(0, |mask, kind| mask | 1 << *kind as u8);
        for number in (0..self.jobs.len()).filter(|number| retains_outcome(*number, plan)) {
            let job = &self.jobs[number];
            let Some(id) = job.id.filter(|_| job.outcome == Outcome::Confirmed && job.acked_at != u64::MAX)
            else {
                continue;
            };
            if !self.is_remembered(&id, now) || with_outcome.contains(&id) {
                continue;
            }
            let text = format!("job {number} {} is over, and no node says how", text(&id));
            self.violate_unless(self.faults(job, job.acked_at, now) & mask, now, "trace lost", text);
        }
    }

    /// Checks the delivery of a dead letter.
    fn check_dead_letter(&mut self, number: usize, id: &[u8], sent: u64, now: u64) {
        let job = &mut self.jobs[number];
        job.letters += 1;
        let (rejected, acked_at, is_first) = (job.rejected, job.acked_at, job.letters == 1);
        let faults = self.faults(&self.jobs[number], self.jobs[number].asked_at, sent);
        if !rejected {
            self.violate(now, "given up by nobody", format!("job {number} is a dead letter"));
        } else if self.number(id) != Some(number) {
            self.violate(now, "two dead letters", format!("job {number} has the letter {}", text(id)));
        } else if is_first && sent > acked_at.saturating_add(CALM_SLACK) {
            self.violate_unless(faults, now, "dead letter of a job that is done", format!("job {number}"));
        }
    }

    /// Checks a delivery before it is recorded: against pauses, expiry, refusal, FASTACK, backoff, delay and earlier
    /// deliveries.
    fn check_delivery(&mut self, number: usize, node: usize, sent: u64, now: u64) {
        let job = &self.jobs[number];
        let queue = job.wish.queue;
        if let Some(since) = self.paused_out.get(&(node, queue))
            && sent > *since
        {
            self.violate(
                now,
                "paused in output",
                format!("node {node} delivered job {number} of queue {queue}"),
            );
        }
        let job = &self.jobs[number];
        if job.outcome == Outcome::Confirmed {
            // The remaining TTL is sent as a duration, so a replica's time in transit postpones its expiry.
            let faults = self.faults(job, job.asked_at, sent);
            let end = job.told_at + job.wish.ttl + 3 * SECOND + job.wish.ttl / 50 + self.clocks_set_by;
            if sent > end {
                let in_transit = OLDEST_BYTES + self.history.overlap(self.holders(job), job.asked_at, sent);
                let text = format!("job {number}, {} ms late", (sent - job.told_at - job.wish.ttl) / MS);
                let faults = if sent > end + in_transit { 0 } else { faults };
                self.violate_unless(faults, now, "delivered after expiry", text);
            }
        }
        let job = &self.jobs[number];
        if job.outcome == Outcome::Refused {
            self.violate(now, "refused and delivered", format!("job {number} by node {node}"));
        }
        let job = &self.jobs[number];
        if sent > job.fast_acked_at.saturating_add(CALM_SLACK) {
            let faults = self.faults(job, job.asked_at, sent);
            self.violate_unless(
                faults,
                now,
                "delivered after FASTACK",
                format!("job {number} by node {node}"),
            );
        }
        self.check_pause(number, node, sent, now);
        let job = &self.jobs[number];
        if job.deliveries == 0 && !job.asked_again {
            // The delay starts when the node receives the request, so network latency can only make the delivery later.
            let slack = SECOND + job.wish.delay / 50 + self.clocks_set_by;
            if sent + slack < job.asked_at + job.wish.delay {
                let early = (job.asked_at + job.wish.delay - sent) / MS;
                self.violate(
                    now,
                    "delivered before its delay",
                    format!("job {number} by node {node}, {early} ms early"),
                );
            }
        }
        let job = &self.jobs[number];
        // The remaining checks concern repeated deliveries, and those after an ACKJOB.
        if job.deliveries == 0 && job.acked_at == u64::MAX {
            return;
        }
        if job.is_at_most_once() && job.deliveries > 0 && job.fate.stale {
            self.counts.at_most_once_stale += 1;
            self.counts.exemptions.count("RETRY 0 delivered twice", "its node lost AOF records");
            return;
        }
        if job.is_at_most_once() && job.deliveries > 0 {
            let text = format!(
                "job {number} {} from node {} and node {node}",
                text(&job.id.unwrap_or([0; 40])),
                job.last_node
            );
            return self.violate(now, "RETRY 0 delivered twice", text);
        }
        let cause = self.cause(number, node, sent, now);
        *self.counts.extra.entry(cause).or_default() += 1;
    }

    /// Checks that a job is not delivered during its backoff. All holders know of it after a second without faults, and nodes
    /// may stop from then on.
    fn check_pause(&mut self, number: usize, node: usize, sent: u64, now: u64) {
        let Some((from, until)) = self.jobs[number].held.take() else { return };
        let ends = [Kind::Crash, Kind::CrashAgain, Kind::PowerLoss];
        let harmless = ends.iter().fold(0, |mask, kind| mask | 1 << *kind as u8);
        let job = &self.jobs[number];
        let slack = SECOND / 10 + (until - from) / 50;
        if sent + slack < until {
            let faults =
                self.faults(job, job.asked_at, from + 5 * SECOND) | self.faults(job, from, sent) & !harmless;
            let text = format!("job {number} by node {node}, {} ms early", (until - sent) / MS);
            self.violate_unless(faults, now, "delivered before its pause was over", text);
        }
    }

    /// Classifies the cause of a repeated delivery, and checks that it was allowed.
    fn cause(&mut self, number: usize, node: usize, sent: u64, now: u64) -> String {
        let job = &self.jobs[number];
        let faults = self.faults(job, job.asked_at, sent);
        let chief = History::chief(faults);
        if job.acked_at != u64::MAX && sent > job.acked_at + CALM_SLACK {
            let since = (sent - job.acked_at) / MS;
            let acked_at = job.acked_at;
            let forgot = job.fate.ack_forgotten
                || job.fate.holder_forgotten
                || job.fate.copies_lost > 0
                || self.operators_forgot(job, sent);
            let whole = self.history.was_whole_for(self.holders(job), SPREAD, acked_at, sent);
            let text = format!("job {number} by node {node}, {since} ms after the acknowledgement");
            let has_spread = whole && !forgot && !job.cancelled;
            self.violate_unless(
                if has_spread { 0 } else { faults },
                now,
                "delivered after acknowledgement",
                text,
            );
            return format!("after ack: {}", chief.map_or("no fault".to_owned(), |kind| format!("{kind:?}")));
        }
        let job = &self.jobs[number];
        if job.asked_again {
            return "asked for".to_owned();
        }
        if job.deliveries == 0 || job.acked_at != u64::MAX {
            return "crossed the ack".to_owned();
        }
        // Lost packets can hold a delivery up until the next one has arrived.
        let (retry, passed) = (job.retry(), sent.abs_diff(job.lease_from));
        // Allow for clock drift and slewing, and for RC1's codec, which sends durations in whole seconds.
        let crossed_renewal = job.renewed_late_at.is_some_and(|at| sent <= at + CALM_SLACK / 2);
        if passed + retry / 50 + 20 * MS >= retry || crossed_renewal {
            return "lease ran out".to_owned();
        }
        let (from, moved) = (job.last_node, job.fate.moved);
        if faults == 0 && moved {
            self.counts.exemptions.count("lease cut short", "no fault, moved between nodes");
        } else {
            let (passed, retry) = (passed / MS, retry / MS);
            let text = format!("job {number} by node {node}, {passed} ms after node {from}, of {retry} ms");
            self.violate_unless(faults, now, "lease cut short", text);
        }
        let same = match (moved && faults == 0, from == node) {
            // While a job is on its way from one node to another, nobody answers a holder that announces itself.
            (true, _) => "moved between nodes",
            (false, true) => "same node",
            (false, false) => "other node",
        };
        format!("early, {same}: {}", chief.map_or("no fault".to_owned(), |kind| format!("{kind:?}")))
    }

    /// Associates a job with its ID, and checks that it has only one.
    fn name(&mut self, number: usize, id: &[u8], now: u64) {
        let Ok(id): Result<Id, _> = id.try_into() else {
            return self.violate(now, "malformed ID", text(id));
        };
        match self.jobs[number].id {
            None => {
                self.jobs[number].id = Some(id);
                self.by_id.insert(id, number as u32);
                if let Some(stranger) = self.strangers.remove(&id) {
                    self.jobs[number].fate.take(stranger);
                }
            }
            Some(other) if other != id => {
                let text = format!("job {number} is {} and {}", text(&other), text(&id));
                self.violate(now, "two IDs for one job", text);
            }
            Some(_) => {}
        }
    }

    /// Whether an operator's action may have made nodes forget that a job is acknowledged.
    fn operators_forgot(&self, job: &Job, now: u64) -> bool {
        let forgetting = 1 << Kind::NewId as u8 | 1 << Kind::MemoryCritical as u8 | 1 << Kind::Forget as u8;
        // Another cluster cannot know what was acknowledged in this one.
        let elsewhere = self.faults(job, job.acked_at, job.acked_at) & (1 << Kind::Merge as u8) != 0;
        elsewhere || self.faults(job, job.asked_at, now) & forgetting != 0
    }

    /// Whether the job is acknowledged and not expired, and no operator action or disk fault erased that.
    pub fn is_remembered(&self, id: &Id, now: u64) -> bool {
        let job = self.number(id).and_then(|number| self.jobs.get(number));
        self.is_done(id)
            && !self.may_have_expired(id, now)
            && job.is_some_and(|job| !job.fate.ack_disk_lost && !self.operators_forgot(job, now))
    }

    /// Whether the job's acknowledgement was confirmed, and no other command has ended the job and no node has forgotten that.
    pub fn is_done(&self, id: &Id) -> bool {
        let job = self.number(id).and_then(|number| self.jobs.get(number));
        job.is_some_and(|job| {
            let forgotten = job.fate.ack_forgotten || job.fate.stale || job.fate.copies_lost > 0;
            // An unconfirmed job is withdrawn with DELJOB if its replication times out. Spare replicas of an
            // at-most-once job are never queued, and may stay until they expire.
            let was_added = job.outcome == Outcome::Confirmed && !job.is_at_most_once();
            was_added && job.acked_at != u64::MAX && !job.cancelled && !forgotten
        })
    }

    /// Returns the job's remaining TTL.
    pub fn life_left(&self, id: &Id, now: u64) -> Option<u64> {
        let job = self.jobs.get(self.number(id)?)?;
        Some((job.asked_at + job.wish.ttl).saturating_sub(now))
    }

    /// Whether some node's clock may consider this job expired.
    pub fn may_have_expired(&self, id: &Id, now: u64) -> bool {
        let job = self.number(id).and_then(|number| self.jobs.get(number));
        job.is_some_and(|job| {
            now + SECOND + job.wish.ttl / 50 + self.clocks_set_by >= job.asked_at + job.wish.ttl
        })
    }

    pub fn number(&self, id: &[u8]) -> Option<usize> {
        let id: &Id = id.try_into().ok()?;
        self.by_id.get(id).map(|number| *number as usize)
    }

    fn job_mut(&mut self, id: &[u8]) -> Option<&mut Job> {
        let number = self.number(id)?;
        self.jobs.get_mut(number)
    }

    pub fn ack_sent(&mut self, id: &[u8]) {
        self.counts.operations += 1;
        if let Some(job) = self.job_mut(id) {
            job.ack_tried = true;
        }
    }

    pub fn ack_confirmed(&mut self, id: &[u8], sent: u64) {
        self.counts.acks += 1;
        if let Some(job) = self.job_mut(id) {
            job.acked_at = job.acked_at.min(sent);
        }
    }

    pub fn fast_ack_confirmed(&mut self, id: &[u8], sent: u64) {
        if let Some(job) = self.job_mut(id) {
            job.fast_acked_at = job.fast_acked_at.min(sent);
        }
    }

    pub fn cancel_sent(&mut self, id: &[u8]) {
        self.counts.operations += 1;
        if let Some(job) = self.job_mut(id) {
            job.cancelled = true;
            job.asked_again = true;
        }
    }

    /// Records a NACK, ENQUEUE or DEQUEUE. The lease is not checked until the next delivery.
    pub fn meddled(&mut self, id: &[u8]) {
        self.counts.operations += 1;
        if let Some(job) = self.job_mut(id) {
            job.asked_again = true;
        }
    }

    /// Records an ENQUEUE or NACK from a client that does not hold the job.
    pub fn asked_for_again(&mut self, id: &[u8], now: u64) {
        self.meddled(id);
        if let Some(job) = self.job_mut(id) {
            job.asked_again_at = Some(now);
        }
    }

    /// Records a NACK. After the end of its lease, the worker counts as any other client.
    pub fn nack_sent(&mut self, id: &[u8], now: u64) {
        let is_late = self.job_mut(id).is_some_and(|job| now >= job.lease_from + job.retry());
        if is_late { self.asked_for_again(id, now) } else { self.meddled(id) }
    }

    /// Records a command for the job from a client that does not hold it.
    pub fn touched_by_other_client(&mut self, id: &[u8]) {
        if let Some(job) = self.job_mut(id) {
            (job.touched, job.held) = (true, None);
        }
    }

    /// Records a confirmed NACK with DELAY, if its sender is the only worker that has had the job.
    pub fn held_back(&mut self, id: &[u8], sent: u64, until: u64) {
        if let Some(job) = self.job_mut(id)
            && job.deliveries == 1
            && !job.touched
// After its lease the job may be on the way to a worker of another node.
&& (!job.fate.moved || sent < job.lease_from + job.retry())
        {
            job.held = Some((sent, until));
        }
    }

    /// Records a NACK … DEAD. The job may now return as a dead letter, whose ID derives from its own. Draining nodes take no
    /// replica of the dead letter, so those count as withdrawn if too few of the `nodes` stay.
    pub fn rejected(&mut self, id: &[u8], nodes: usize) {
        let Some(number) = self.number(id) else { return };
        let job = JobId::parse(id).expect("nodes make IDs that can be read");
        let letter = job.derive(Derivation::DeadLetter, b"").text();
        let (leaving, job) = (self.history.lasting(Kind::Leave).min(nodes - 1), &mut self.jobs[number]);
        if !std::mem::replace(&mut job.rejected, true) {
            let lacking = (job.replicas_guaranteed() as usize).saturating_sub(nodes - leaving);
            job.fate.copies_withdrawn += lacking.min(leaving) as u32;
        }
        self.by_id.insert(letter, number as u32);
        if let Some(stranger) = self.strangers.remove(&letter) {
            self.jobs[number].fate.take(stranger);
        }
    }

    /// Records a successful WORKING, which renews the lease from `sent`.
    pub fn working_confirmed(&mut self, id: &[u8], sent: u64) {
        self.counts.operations += 1;
        if let Some(job) = self.job_mut(id) {
            if sent >= job.lease_from + job.retry() {
                job.renewed_late_at = Some(sent);
            }
            job.lease_from = job.lease_from.max(sent);
        }
    }

    /// Exempts an at-most-once job from the check for loss, because a reply or transfer with it will never arrive.
    pub fn exempt(&mut self, id: &[u8]) {
        self.tell_or_keep(id, Fate { is_exempt: true, ..Fate::default() });
    }

    /// Records that the job was transferred to another node.
    pub fn moved(&mut self, id: &[u8]) {
        self.tell_or_keep(id, Fate { moved: true, ..Fate::default() });
    }

    /// Records that a node lost its replica. `last`: no other node has one. `disk`: the synced record was lost too.
    pub fn copy_lost(&mut self, id: &[u8], last: bool, disk: bool) {
        let disks_lost = u32::from(disk);
        self.tell_or_keep(
            id,
            Fate { copies_lost: 1, disks_lost, gone: last, is_exempt: true, ..Fate::default() },
        );
    }

    /// Returns how many replicas the job's producer was guaranteed, or 0 if no client has received its ID yet.
    pub fn replicas_guaranteed(&self, id: &[u8]) -> u32 {
        self.number(id).map_or(0, |number| self.jobs[number].replicas_guaranteed())
    }

    /// Whether a fault has destroyed a replica of the job.
    pub fn has_lost_a_copy(&self, id: &[u8]) -> bool {
        self.number(id).is_some_and(|number| self.jobs[number].fate.copies_lost > 0)
    }

    /// Whether the job's replicas were guaranteed to be on disk.
    pub fn is_on_disks(&self, id: &[u8]) -> bool {
        self.number(id).is_some_and(|number| self.jobs[number].wish.sync)
    }

    /// Records that a leaving node removed its replica while too few nodes remain. `disk`: it was on disk too.
    pub fn copy_withdrawn(&mut self, id: &[u8], disk: bool) {
        if let Some(job) = self.job_mut(id)
            && (disk || !job.wish.sync)
        {
            job.fate.copies_withdrawn += 1;
        }
    }

    /// Records that the last node that knew of the job's acknowledgement has lost it.
    pub fn ack_lost(&mut self, id: &[u8]) {
        self.tell_or_keep(id, Fate { ack_forgotten: true, ..Fate::default() });
    }

    /// Records that a node knows fewer holders of the job than before its disk failed or lost power.
    pub fn holder_forgotten(&mut self, id: &[u8]) {
        self.tell_or_keep(id, Fate { holder_forgotten: true, ..Fate::default() });
    }

    /// Records that a node lost the acknowledgement from its disk.
    pub fn ack_disk_lost(&mut self, id: &[u8]) {
        self.tell_or_keep(id, Fate { ack_disk_lost: true, ..Fate::default() });
    }

    /// Records that a node has restored the job from a possibly outdated state.
    pub fn is_stale(&mut self, id: &[u8]) {
        self.tell_or_keep(id, Fate { stale: true, ..Fate::default() });
    }

    /// Records that a node stopped before it had stored a replica that it had not confirmed. This does not count as a
    /// lost replica, but it may have been the last one.
    pub fn unstored_copy_lost(&mut self, id: &[u8], last: bool) {
        self.tell_or_keep(id, Fate { gone: last, ..Fate::default() });
    }

    /// Records that a transferred job was lost before it was stored, which ends an at-most-once job.
    pub fn import_lost(&mut self, id: &[u8]) {
        if let Some(job) = self.job_mut(id)
            && job.fate.moved
        {
            job.fate.is_exempt = true;
        }
    }

    /// Adds `news` to a job's fate, or keeps it until a client has received this ID.
    fn tell_or_keep(&mut self, id: &[u8], news: Fate) {
        let Ok(id): Result<Id, _> = id.try_into() else { return };
        match self.by_id.get(&id) {
            Some(number) => self.jobs[*number as usize].fate.take(news),
            None => self.strangers.entry(id).or_default().take(news),
        }
    }

    /// Records since when a queue's output and input are paused on a node. Call this when a pause is confirmed, and
    /// with `None` before sending the request to resume.
    pub fn pause(&mut self, node: usize, queue: u8, output: Option<u64>, input: Option<u64>) {
        self.paused_out.remove(&(node, queue));
        self.paused_in.remove(&(node, queue));
        output.map(|at| self.paused_out.insert((node, queue), at));
        input.map(|at| self.paused_in.insert((node, queue), at));
    }

    /// Stops checking the pauses at one node, or at all nodes for `None`.
    pub fn unpause_all(&mut self, node: Option<usize>) {
        self.paused_out.retain(|(at, _), _| node.is_some_and(|node| *at != node));
        self.paused_in.retain(|(at, _), _| node.is_some_and(|node| *at != node));
    }

    /// The number of confirmed jobs that are not acknowledged, and must still be delivered.
    pub fn pending(&self, now: u64) -> usize {
        let kept =
            |number: &usize| !self.jobs[*number].fate.gone && !self.may_have_no_copy(&self.jobs[*number]);
        (0..self.jobs.len()).filter(|number| self.is_pending(*number, now) && kept(number)).count()
    }

    /// Whether a worker must still get the job. A job with less than a minute to live is not required.
    fn is_pending(&self, number: usize, now: u64) -> bool {
        let job = &self.jobs[number];
        if job.outcome != Outcome::Confirmed
            || job.cancelled
            || job.asked_at + job.wish.ttl < now + 60 * SECOND
        {
            return false;
        }
        let is_exempt = job.is_at_most_once() && (job.deliveries > 0 || self.may_be_lost(job, now));
        !job.ack_tried && !is_exempt
    }

    /// Whether an at-most-once job may legitimately have been lost in transit.
    fn may_be_lost(&self, job: &Job, now: u64) -> bool {
        // A node ignores jobs from a node that it has forgotten meanwhile.
        let forgot = self.faults(job, job.asked_at, now) & (1 << Kind::Forget as u8) != 0;
        job.fate.is_exempt || forgot || self.may_have_no_copy(job)
    }

    /// Whether the job was added with ASYNC on a node that keeps no replica, because it is leaving or short of memory.
    /// The client then gets an ID before any node has confirmed the job, and the others may refuse it or be
    /// unreachable.
    fn may_have_no_copy(&self, job: &Job) -> bool {
        let external = 1 << Kind::Leave as u8 | 1 << Kind::MemoryHigh as u8 | 1 << Kind::MemoryCritical as u8;
        job.wish.asynchronous && self.faults(job, job.asked_at, job.told_at) & external != 0
    }

    /// Whether an at-most-once job's replicas may stay until expiry: it was delivered, lost in transit or unconfirmed.
    pub fn may_stay(&self, id: &[u8], now: u64) -> bool {
        self.number(id).map(|number| &self.jobs[number]).is_none_or(|job| {
            job.outcome != Outcome::Confirmed || job.deliveries > 0 || self.may_be_lost(job, now)
        })
    }

    /// Whether a loss is a violation: fewer replicas were lost than guaranteed, or a RETRY 0 job has no exemption.
    fn violates_guarantee(&self, job: &Job, now: u64) -> bool {
        if job.is_at_most_once() {
            return !job.fate.is_exempt;
        }
        // Nodes that are short of memory evict replicas of jobs that other nodes hold too.
        let evicted = self.faults(job, job.asked_at, now) & (1 << Kind::MemoryCritical as u8) != 0;
        let lost = if job.wish.sync { job.fate.disks_lost } else { job.fate.copies_lost };
        !evicted && lost + job.fate.copies_withdrawn < job.replicas_guaranteed()
    }

    /// Reports each confirmed job that was not delivered by the end of the recovery phase as lost.
    pub fn check_final_state(&mut self, now: u64) {
        for number in 0..self.jobs.len() {
            let job = &self.jobs[number];
            let is_undelivered = job.is_at_most_once() && job.deliveries == 0;
            self.counts.at_most_once_excused += u64::from(is_undelivered && job.fate.is_exempt);
            let is_wanted = job.outcome == Outcome::Confirmed
                && !job.cancelled
                && !job.ack_tried
                && job.asked_at + job.wish.ttl > now;
            if is_undelivered && is_wanted && self.may_be_lost(job, now) {
                let cause = if job.fate.is_exempt {
                    "its copy or a message with it was lost"
                } else {
                    "FORGET or ASYNC"
                };
                self.counts.exemptions.count("RETRY 0 lost", cause);
            }
            if !self.is_pending(number, now) {
                continue;
            }
            let job = &self.jobs[number];
            let id = text(&job.id.unwrap_or([b'?'; 40]));
            if job.fate.gone && !self.violates_guarantee(job, now) {
                self.counts.lost_beyond += 1;
                let lost = if job.wish.sync { job.fate.disks_lost } else { job.fate.copies_lost };
                let promised = job.replicas_guaranteed();
                let cause = match lost + job.fate.copies_withdrawn {
                    lost if lost < promised => "a holder was above 95 % of its memory".to_owned(),
                    _ => format!("{promised} of {promised} promised copies lost"),
                };
                self.counts.exemptions.count("lost", &cause);
                continue;
            }
            if self.may_have_no_copy(job) {
                self.counts.lost_unconfirmed += 1;
                self.counts.exemptions.count("lost", "ASYNC at a node that keeps no copy");
                continue;
            }
            let job = &self.jobs[number];
            let (copies, deliveries) = (job.wish.replicate, job.deliveries);
            let (kind, asynchronous) = if job.is_at_most_once() {
                ("RETRY 0 lost", "")
            } else {
                ("lost", if job.wish.asynchronous { " ASYNC" } else { "" })
            };
            let text = format!(
                "job {number}{asynchronous} {id} REPLICATE {copies:?}, told at {}, delivered {deliveries} times, {} copies lost, {} withdrawn",
                job.told_at / MS,
                job.fate.copies_lost,
                job.fate.copies_withdrawn
            );
            self.violate(now, kind, text);
        }
    }

    /// Records a NACK whose delay ends at this time. If the job's TTL ends earlier, it becomes a dead letter.
    pub fn retry_asked_for(&mut self, id: &[u8], at: u64, nodes: usize) {
        // Nodes count the time to live by their own clocks.
        let ends_before = |job: &Job| job.asked_at + job.wish.ttl <= at + job.wish.ttl / 50 + SECOND;
        if self.number(id).is_some_and(|number| ends_before(&self.jobs[number])) {
            self.rejected(id, nodes);
        }
    }
}
