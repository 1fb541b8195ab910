//! One node's supply of jobs and demand for jobs in one queue, which it reports to the queue coordinator
//! (`directory.rs`).
//!
//! Both follow from the number of waiting clients and from the rates at which jobs are added and taken here. A job is
//! offered to other nodes only if no local worker would get it within a few milliseconds. While jobs are being
//! imported, the node prefetches as many as its workers take during one fetch.
//!
//! In a busier cluster, fetches take longer and workers stay away longer between two jobs. The demand of a worker that
//! has just left is therefore kept for a few fetch times, and longer if it has left with a job of another queue.
//!
//! The coordinator matches offers with demand, and calls on the offering node to send jobs. A *fetch* lasts from a
//! request for jobs to their arrival.

use std::collections::VecDeque;

use super::directory::Directory;
use super::line::WaiterKey;
use crate::engine::api::reply::Moved;
use crate::engine::timeouts::MIN_STALL;
use crate::types::{ExpBackoff, Millis, NodeId, UnixMillis};

/// A job that a local worker will take within this time is not transferred, because the transfer would take as long.
const LOCAL_DELIVERY_WINDOW: Millis = Millis(5);
/// Clients that local jobs will serve within this time need no jobs from other nodes.
const LOCAL_SUPPLY_WINDOW: Millis = Millis(2);
/// Prefetching continues for this long after the last imported job.
const PREFETCH_WINDOW: Millis = Millis(100);
/// The upper bound on the measured fetch time, and on the time for which a worker is expected back.
const MAX_FETCH_TIME: Millis = Millis(200);
/// How many fetch times a worker may be away before its demand is withdrawn.
const FETCHES_AWAY: u64 = 4;
/// The bounds of the exponential backoff for repeating a message that had no effect.
const MIN_REPEAT_DELAY: Millis = Millis(1000);
pub(super) const MAX_REPEAT_DELAY: Millis = Millis(30_000);

/// Measures the rate of an event.
#[derive(Clone, Copy, Debug)]
struct RateMeter {
    since: UnixMillis,
    count: u32,
    per_sec: u32,
}

impl RateMeter {
    /// The minimum length of a measurement.
    const SPAN: Millis = Millis(20);

    fn new(now: UnixMillis) -> RateMeter {
        RateMeter { since: now, count: 0, per_sec: 0 }
    }

    fn note(&mut self, now: UnixMillis) {
        if now.since(self.since) >= RateMeter::SPAN {
            *self = RateMeter { since: now, count: 0, per_sec: self.per_sec(now) };
        }
        self.count += 1;
    }

    fn per_sec(&self, now: UnixMillis) -> u32 {
        match now.since(self.since) {
            age if age < RateMeter::SPAN => self.per_sec,
            age => (u64::from(self.count) * 1000 / age.0) as u32,
        }
    }

    /// Returns how many events are expected within `span`.
    fn within(&self, span: Millis, now: UnixMillis) -> u32 {
        (u64::from(self.per_sec(now)) * span.0 / 1000) as u32
    }
}

/// A message from a node to the queue coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DemandUpdate {
    /// The node wants `jobs` more jobs. With `in_all` the number is a total, because the node wanted none before.
    Seek { jobs: u32, in_all: bool },
    /// The node wants this many fewer jobs.
    Withdraw(u32),
    /// The node has this many jobs in total that no local worker takes.
    Offer(u32),
}

/// A coordinator's call for jobs that is deferred until the jobs have their replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeferredCall {
    /// The coordinator.
    pub(crate) from: NodeId,
    pub(crate) node: NodeId,
    pub(crate) jobs: u32,
    pub(crate) is_poll: bool,
}

/// The current load of a queue on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueLoad {
    /// The number of queued jobs.
    pub(crate) jobs: u32,
    /// The number of clients that wait for a job, with any timeout.
    pub(crate) waiting: u32,
    /// How many jobs those clients take beyond one each, because of their `COUNT`.
    pub(crate) extra: u32,
}

/// The supply and demand of one queue on this node, and what was last reported of them.
#[derive(Clone, Debug)]
pub(crate) struct Demand {
    /// Jobs that were asked for and have not come yet.
    asked: u32,
    /// Jobs that were offered and have not been called for yet.
    offered: u32,
    /// How many of the offered jobs are still waiting for their replicas, and cannot be transferred yet.
    promised: u32,
    /// The deferred calls for those jobs.
    deferred_calls: VecDeque<DeferredCall>,
    sent_at: UnixMillis,
    /// The number of clients that are waiting or have just left and are expected back, and when the first of them left.
    expected: u32,
    left_at: Option<UnixMillis>,
    /// How many jobs the expected clients take beyond one each.
    expected_extra: u32,
    /// When a client that waited for several queues last left and was expected back.
    served_at: UnixMillis,
    /// How often the last message was repeated without success.
    repeats: u8,
    /// The node to which the last message was sent.
    pub(crate) reported_to: Option<NodeId>,
    /// When the coordinator is checked, unless a report or a poll has had an effect by then (`delivery/routing/bypass.rs`).
    pub(crate) answer_due: Option<UnixMillis>,
    pub(crate) bypasses_coordinator: bool,
    /// When the bypass last listed all peers as suppliers.
    pub(crate) offers_assumed_at: UnixMillis,
    /// Whether the last imported job had waited for this node's request, so that more are likely to wait.
    imports_backlog: bool,
    /// The rates at which local workers take jobs, and at which jobs are added here.
    taken: RateMeter,
    added: RateMeter,
    imported_at: UnixMillis,
    /// How long fetching jobs from other nodes takes, as measured over all queues.
    pub(crate) fetch_time: Millis,
    /// Jobs that came from other nodes, and that went there.
    pub(crate) moved: Moved,
    /// Non-blocking clients, in the order in which other nodes were asked for jobs on their behalf.
    pub(crate) polls: VecDeque<WaiterKey>,
    /// What this node knows as the coordinator of the queue.
    pub(crate) directory: Directory,
}

impl Demand {
    pub(crate) fn new(now: UnixMillis) -> Demand {
        Demand {
            asked: 0,
            offered: 0,
            promised: 0,
            deferred_calls: VecDeque::new(),
            sent_at: UnixMillis(0),
            expected: 0,
            left_at: None,
            expected_extra: 0,
            served_at: UnixMillis(0),
            repeats: 0,
            reported_to: None,
            answer_due: None,
            bypasses_coordinator: false,
            offers_assumed_at: UnixMillis(0),
            imports_backlog: false,
            taken: RateMeter::new(now),
            added: RateMeter::new(now),
            imported_at: UnixMillis(0),
            fetch_time: Millis(0),
            moved: Moved::default(),
            polls: VecDeque::new(),
            directory: Directory::default(),
        }
    }

    /// Records that a local worker got a job.
    pub(crate) fn job_taken(&mut self, now: UnixMillis) {
        self.taken.note(now);
    }

    /// Returns how many jobs local workers are likely to take within `span`.
    pub(crate) fn taken_within(&self, span: Millis, now: UnixMillis) -> u32 {
        self.taken.within(span, now)
    }

    /// Records that a job was queued which did not come from another node.
    pub(crate) fn job_added(&mut self, now: UnixMillis) {
        self.added.note(now);
    }

    /// Records that a job came from another node. If it was requested, returns the fetch time. That counts from the
    /// job's creation at the earliest, because there was nothing to fetch before.
    pub(crate) fn on_job_imported(&mut self, created: UnixMillis, now: UnixMillis) -> Option<Millis> {
        let was_asked_for = self.asked > 0;
        self.asked = self.asked.saturating_sub(1);
        self.repeats = 0;
        self.moved.came += 1;
        self.imported_at = now;
        (self.answer_due, self.imports_backlog) = (None, created < self.sent_at);
        was_asked_for.then(|| now.since(self.sent_at.max(created)).clamp(Millis(1), MAX_FETCH_TIME))
    }

    /// Returns whether a job has come from another node in this millisecond.
    pub(crate) fn is_importing(&self, now: UnixMillis) -> bool {
        self.imported_at == now
    }

    /// Records that a client which waited for several queues is leaving, and will probably be back.
    pub(crate) fn expect_worker_back(&mut self, now: UnixMillis) {
        self.served_at = now;
    }

    /// Returns how long a worker that has left is expected back.
    ///
    /// A worker of many queues should not withdraw and seek again in all of them for each job. So it gets the longest
    /// period in each queue in which no job is likely to come meanwhile.
    fn worker_grace_period(&self, now: UnixMillis) -> Millis {
        if self.left_at <= Some(self.served_at) && self.taken.within(MAX_FETCH_TIME, now) == 0 {
            return MAX_FETCH_TIME;
        }
        Millis(FETCHES_AWAY * self.fetch_time.0).clamp(LOCAL_DELIVERY_WINDOW, MAX_FETCH_TIME)
    }

    /// Notes how many clients wait.
    fn note_workers(&mut self, QueueLoad { waiting, extra, .. }: QueueLoad, now: UnixMillis) {
        let is_over = self.left_at.is_some_and(|at| now.since(at) >= self.worker_grace_period(now));
        if waiting >= self.expected || is_over {
            (self.expected, self.expected_extra, self.left_at) = (waiting, extra, None);
        } else if self.left_at.is_none() {
            self.left_at = Some(now);
        }
    }

    /// Handles the coordinator's call for `wanted` jobs, and returns how many of the `jobs` queued ones to transfer.
    /// Jobs that local workers will take soon stay, unless the call is for a non-blocking client.
    pub(crate) fn called(&mut self, wanted: u32, jobs: u32, is_poll: bool, now: UnixMillis) -> u32 {
        self.offered = self.offered.saturating_sub(wanted);
        // A call for jobs that are long gone must not make a node that seeks jobs repeat itself sooner.
        if jobs > 0 {
            self.repeats = 0;
        }
        let staying = if is_poll { 0 } else { self.taken.within(LOCAL_DELIVERY_WINDOW, now) };
        wanted.min(jobs.saturating_sub(staying))
    }

    /// Decides whether a new job that no local worker waits for is offered to other nodes along with its replicas.
    /// `jobs` is the number already queued.
    pub(crate) fn promise(&mut self, jobs: u32, now: UnixMillis) -> bool {
        let others_know = jobs > 0 || self.offered > 0 || self.asked > 0;
        let is_for_others =
            !others_know && !self.bypasses_coordinator && self.taken.within(LOCAL_DELIVERY_WINDOW, now) == 0;
        if is_for_others {
            self.promised += 1;
            self.offered += 1;
            self.sent_at = now;
            self.expect_answer(now);
        }
        is_for_others
    }

    /// Records that the replication of a job offered by [`Demand::promise`] has completed or failed.
    pub(crate) fn settle_promise(&mut self) {
        self.promised = self.promised.saturating_sub(1);
    }

    /// Defers a call for jobs that are still waiting for their replicas. Returns false if too few such jobs remain.
    pub(crate) fn defer_call(&mut self, call: DeferredCall) -> bool {
        let before: u32 = self.deferred_calls.iter().map(|call| call.jobs).sum();
        let can_be = before.saturating_add(call.jobs) <= self.promised;
        if can_be {
            self.deferred_calls.push_back(call);
        }
        can_be
    }

    /// Takes the next deferred call that can be answered now, with or without a job.
    pub(crate) fn next_deferred_call(&mut self, load: QueueLoad) -> Option<DeferredCall> {
        let has_answer = self.promised == 0 || load.jobs > 0 && load.waiting == 0;
        if has_answer { self.deferred_calls.pop_front() } else { None }
    }

    /// Returns how many jobs to request from other nodes for `workers` workers.
    fn wanted(&self, workers: u32, load: QueueLoad, now: UnixMillis) -> u32 {
        let imports = now.since(self.imported_at) < PREFETCH_WINDOW;
        // Prefetch for two fetch times, because the next request is sent when half of the jobs are left.
        let ahead = if imports { self.taken.within(Millis(2 * (self.fetch_time.0 + 1)), now) } else { 0 };
        (workers + ahead.max(load.extra)).saturating_sub(load.jobs)
    }

    /// How many jobs wait that no worker of this node takes soon.
    fn surplus(&self, load: QueueLoad, now: UnixMillis) -> u32 {
        if load.waiting > 0 {
            0
        } else {
            load.jobs.saturating_sub(self.taken.within(LOCAL_DELIVERY_WINDOW, now))
        }
    }

    /// Re-evaluates supply and demand after a change. Returns the message to send, if any, and when to evaluate again.
    pub(crate) fn review(
        &mut self,
        load: QueueLoad,
        now: UnixMillis,
    ) -> (Option<DemandUpdate>, Option<UnixMillis>) {
        self.note_workers(load, now);
        let (wanted, surplus) = (self.wanted(load.waiting, load, now), self.surplus(load, now));
        let still_wanted =
            self.wanted(self.expected, QueueLoad { extra: self.expected_extra.max(load.extra), ..load }, now);
        let message = if wanted > self.asked {
            let more = wanted - self.asked;
            // Jobs are added here fast enough for the waiting clients, so only check again shortly.
            let is_served = load.waiting > 0 && load.waiting <= self.added.within(LOCAL_SUPPLY_WINDOW, now);
            if is_served {
                return (None, Some(now + LOCAL_SUPPLY_WINDOW + Millis(1)));
            }
            // Prefetched jobs are requested in batches, not one by one.
            let seek = DemandUpdate::Seek { jobs: more, in_all: self.asked == 0 };
            (load.waiting > self.asked || more > wanted / 2).then_some(seek)
        } else if self.asked > 2 * still_wanted {
            // Demand is withdrawn only when it has fallen below half, and an offer is raised only when it has
            // doubled.
            Some(DemandUpdate::Withdraw(self.asked - still_wanted))
        } else if surplus > 0 && surplus >= 2 * self.offered {
            Some(DemandUpdate::Offer(surplus))
        } else if load.jobs == 0 && self.offered > 0 && self.promised == 0 {
            Some(DemandUpdate::Offer(0))
        } else {
            None
        };
        match message {
            Some(DemandUpdate::Seek { .. }) => self.asked = wanted,
            Some(DemandUpdate::Withdraw(_)) => self.asked = still_wanted,
            Some(DemandUpdate::Offer(jobs)) => self.offered = jobs,
            None => {}
        }
        if matches!(message, Some(DemandUpdate::Seek { .. } | DemandUpdate::Offer(1..))) {
            self.sent_at = now;
        } else if message.is_some() && !self.is_known() {
            // The next worker or job does not inherit the backoff.
            self.repeats = 0;
        }
        let next = if self.asked > 0 || self.offered > 0 {
            Some(self.next_repeat())
        } else {
            // Check again in case the expected worker does not come. A worker that waits behind a limit needs no timer,
            // because its departure is signalled.
            (load.jobs > 0 && load.waiting == 0).then(|| now + LOCAL_DELIVERY_WINDOW)
        };
        // A worker that has left may not come back either.
        let grace_end = self.left_at.map(|at| at + self.worker_grace_period(now));
        (message, next.map(|at| grace_end.map_or(at, |grace_end| grace_end.min(at))))
    }

    /// Returns when the last message is repeated if it has had no effect.
    fn next_repeat(&self) -> UnixMillis {
        self.sent_at + ExpBackoff::new(MIN_REPEAT_DELAY, MAX_REPEAT_DELAY).delay(self.repeats)
    }

    /// Whether the next repetition is further away than the first would be.
    pub(crate) fn repeats_late(&self, now: UnixMillis) -> bool {
        self.is_known() && self.next_repeat().since(now) > MIN_REPEAT_DELAY
    }

    /// Whether it is time to repeat a message that has had no effect.
    pub(crate) fn is_repeat_due(&self, now: UnixMillis) -> bool {
        (self.asked > 0 || self.offered > 0) && self.next_repeat() <= now
    }

    /// Resets what was reported, so that it is sent again. Returns the number of repetitions, which selects a recipient
    /// in addition to the coordinator. Two nodes that disagree about the coordinator during a partial network partition
    /// then meet at one of those recipients.
    pub(crate) fn repeat(&mut self) -> usize {
        (self.asked, self.offered) = (0, 0);
        self.repeats = self.repeats.saturating_add(1);
        usize::from(self.repeats)
    }

    /// Resets what was reported, because another node has become the coordinator.
    pub(crate) fn reset_reports(&mut self) {
        (self.asked, self.offered, self.repeats, self.reported_to) = (0, 0, 0, None);
    }

    /// Records that the coordinator was sent a message which should have an effect soon.
    pub(crate) fn expect_answer(&mut self, now: UnixMillis) {
        self.answer_due.get_or_insert(now + MIN_STALL);
    }

    /// Records a report to another node. The demand of an idle worker expects no answer, or each job would cost a ping.
    pub(crate) fn note_report(&mut self, report: DemandUpdate, now: UnixMillis) {
        match report {
            DemandUpdate::Offer(1..) => self.expect_answer(now),
            DemandUpdate::Seek { .. } if self.imports_backlog || self.directory.has_offers(now) => {
                self.expect_answer(now)
            }
            DemandUpdate::Offer(0) if self.polls.is_empty() => self.answer_due = None,
            _ => {}
        }
    }

    /// Whether the coordinator's answer is late, or it was stalled at the last check.
    #[inline]
    pub(crate) fn doubts_coordinator(&self, now: UnixMillis) -> bool {
        self.bypasses_coordinator || self.answer_due.is_some_and(|due| due <= now)
    }

    /// Whether this node has asked a coordinator other than `node` for jobs that have not come yet.
    pub(crate) fn seeks_at_other_than(&self, node: NodeId) -> bool {
        self.asked > 0 && self.reported_to != Some(node)
    }

    /// Returns how many jobs other nodes believe that this node seeks, and how many that it offers.
    pub(crate) fn reported(&self) -> (u32, u32) {
        (self.asked, self.offered)
    }

    /// Whether other nodes believe that this node seeks or offers jobs.
    pub(crate) fn is_known(&self) -> bool {
        self.asked > 0 || self.offered > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn review(demand: &mut Demand, jobs: u32, waiting: u32, after: u64) -> Option<DemandUpdate> {
        demand.review(QueueLoad { jobs, waiting, extra: 0 }, NOW + Millis(after)).0
    }

    /// Otherwise a worker that waits on many queues would request and withdraw in each of them for every job.
    #[test]
    fn the_worker_grace_period_grows_with_the_fetch_time() {
        for (fetch_time, worker_grace_period) in [(0, 5), (20, 80), (200, 200)] {
            let mut demand = Demand::new(NOW);
            demand.fetch_time = Millis(fetch_time);
            assert_eq!(review(&mut demand, 0, 1, 0), Some(DemandUpdate::Seek { jobs: 1, in_all: true }));
            assert_eq!(review(&mut demand, 0, 0, 100), None);
            assert_eq!(review(&mut demand, 0, 1, 101), None, "it is back, and what was said holds");
            assert_eq!(review(&mut demand, 0, 0, 200), None);
            let (message, next) = demand
                .review(QueueLoad { jobs: 0, waiting: 0, extra: 0 }, NOW + Millis(199 + worker_grace_period));
            assert_eq!((message, next), (None, Some(NOW + Millis(200 + worker_grace_period))));
            assert_eq!(review(&mut demand, 0, 0, 200 + worker_grace_period), Some(DemandUpdate::Withdraw(1)));
        }
    }

    #[test]
    fn the_fetch_time_starts_no_earlier_than_the_job() {
        let mut demand = Demand::new(NOW);
        assert_eq!(demand.on_job_imported(NOW, NOW), None, "nobody had asked");
        review(&mut demand, 0, 1, 0);
        assert_eq!(demand.on_job_imported(NOW + Millis(900), NOW + Millis(903)), Some(Millis(3)));
    }
}
