//! The permits that one node holds for a limited queue, and its requests for more to the queue's coordinator (`allocator.rs`).
//!
//! Messages can be lost, so requests and grants carry running totals. The totals restart whenever the coordinator changes or
//! may have lost its state. The field `round` numbers these restarts, and has nothing to do with a round of requests.

use std::sync::Arc;

use super::allocator::{Allocator, Ask, Given, NOTICE_DELAY};
use super::limits::{Amount, Draws, Share, Unit};
use super::parking::{Action, Event, Parking};
use super::spending::{RunningChunks, Spending};
use crate::engine::api::policy::values::DEFAULT_BURST;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::budgets::{Budgets, Terms};
use crate::engine::timeouts::{ROUND_TRIP, longer};
use crate::types::{ExpBackoff, HeldBy, JobId, Meter, Millis, NodeId, UnixMillis};

/// Under a rate with permits this close together, an unused one is not worth a message: the burst covers ten of them.
const MAX_INTERVAL_WITHOUT_REFUNDS: Millis = Millis(DEFAULT_BURST.0 / 10);

/// One node's state of a limited queue: its permits, and the allocator if the node is the coordinator.
#[derive(Debug, Default)]
pub(crate) struct Limiter {
    /// The permits that are granted and not used yet.
    permits: u32,
    coordinator: Option<NodeId>,
    /// The last request sent to the coordinator, and when it was sent.
    last_request: Ask,
    last_request_at: UnixMillis,
    /// How often that request was repeated.
    repeats: u8,
    /// Whether the coordinator is known to remember that request.
    is_confirmed: bool,
    /// How many more times the leases are reported even if nothing changes. Such reports are not acknowledged.
    reports_left: u8,
    /// The leases and permits that this node has. The last request lacks those that only its grant has brought.
    used: u32,
    /// How many permits this node has received in the current round.
    received: u64,
    /// Whether the coordinator has refused a permit since it last granted one.
    is_contested: bool,
    granted_at: UnixMillis,
    /// When a job that counted against `in-flight` has last ended here.
    freed_at: UnixMillis,
    /// Until this time the rate allows no permit, because this node has used one.
    rests_until: UnixMillis,
    /// Until this time one permit is wanted for a worker that has yet to fetch.
    expects_worker_until: UnixMillis,
    parking: Parking,
    /// How many permits were finished according to the last request that was refused.
    finished_at_refusal: u64,
    /// The leases that have gone to other nodes. Each counts here until its new owner has had time to report it.
    transferred: Vec<(JobId, UnixMillis)>,
    /// Why the coordinator has last refused a permit, if it has said so, and when.
    refused_for: Option<(HeldBy, UnixMillis)>,
    /// The deliveries of the current round.
    spent: Amount,
    /// How many jobs the last worker that asked takes in one call, and the last known mean cost of the next jobs.
    pub(crate) jobs_per_call: u32,
    cost_per_job: Option<u32>,
    /// Whether a busy worker's request ends when a shared `in-flight` refuses it (`delivery/limits/rivals.rs`).
    pub(crate) has_few_rivals: bool,
    /// Only kept if a shared limit has `in-flight`.
    chunks: Option<Box<RunningChunks>>,
    pub(crate) allocator: Allocator,
    pub(crate) draws: Arc<Draws>,
}

/// How likely the coordinator is to grant a permit at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prospect {
    Likely,
    Unknown,
    /// The limit was reached lately.
    Contested,
}

/// What a node must do for a limited queue after a review.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Review {
    pub(crate) request: Option<Ask>,
    /// Whether a permit that counts against the rate was dropped unused. The coordinator then refunds it.
    pub(crate) has_unused: bool,
    pub(crate) wants_permits: bool,
    /// When the queue's rest ends. It must be reviewed then.
    pub(crate) rests_until: Option<UnixMillis>,
}

/// What a limited queue has on one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The jobs that lack only a permit, and how many the waiting clients would take.
    pub(crate) jobs: u32,
    pub(crate) clients: u32,
    /// The jobs that count against `in-flight`.
    pub(crate) in_flight: u32,
    /// Whether all those clients have other jobs to take, and the coordinator is another node that handles tries.
    pub(crate) may_try: bool,
    /// The mean cost of the next jobs, if that is limited and any is here.
    pub(crate) cost_per_job: Option<u32>,
}

impl Limiter {
    /// Passes an event to the state machine. Nothing else changes whether the queue is parked.
    fn handle(&mut self, event: Event) -> Action {
        let action;
        (self.parking, action) = self.parking.next(event);
        action
    }

    /// Applies new limits.
    pub(in crate::engine::store) fn follow(
        &mut self,
        draws: Draws,
        budgets: &mut Budgets,
        queue_id: QueueId,
        now: UnixMillis,
    ) {
        if *self.draws == draws {
            return;
        }
        let terms = |draws| Terms { queue_id, draws, share: Share::WHOLE, now };
        self.allocator.change_budgets(budgets, terms(&*self.draws), terms(&draws));
        self.handle(Event::LimitsChanged);
        // An unmet request is repeated at once, so that the workers that now wait for a permit get an answer.
        (self.last_request_at, self.is_confirmed, self.refused_for) = (UnixMillis(0), false, None);
        if self.draws.rest() != draws.rest() {
            self.rests_until = UnixMillis(0);
        }
        if self.draws.root() != draws.root() {
            self.reset_coordinator();
        }
        self.draws = Arc::new(draws);
    }

    fn limits_in_flight(&self) -> bool {
        self.draws.have(Meter::InFlight)
    }

    /// Whether a refusal for this limit may end a busy worker's request (`parking.rs`). It stands in the line of a rate that other
    /// queues draw on, since their requests would take each permit before a notice could arrive.
    fn is_withdrawn_after(&self, limit: Option<HeldBy>) -> bool {
        let own = self.draws.own;
        match limit {
            Some(HeldBy { draw: 1.., meter, .. }) => meter == Meter::InFlight,
            _ => own.in_flight.is_some() || own.rate.is_some_and(|rate| rate.jobs >= rate.per),
        }
    }

    /// How many permits are granted and not used yet.
    pub(crate) fn permits(&self) -> u32 {
        self.permits
    }

    /// Whether a worker may get a job.
    pub(super) fn has_permit(&self) -> bool {
        self.permits > 0
    }

    /// Consumes a permit for a delivery.
    pub(super) fn use_permit(&mut self, cost: u32, now: UnixMillis) {
        (self.permits, self.expects_worker_until) = (self.permits - 1, UnixMillis(0));
        self.spent = self.spent + Amount::call(1, cost);
        self.rests_until = now + self.draws.rest().map_or(Millis(0), |(rest, _)| rest);
        if let Some(requested) = self.unmet_request(now) {
            self.handle(Event::Spent { requested });
        }
    }

    /// Records that these jobs were just delivered as one call, which had permits for up to `size` jobs.
    pub(crate) fn note_chunk(&mut self, jobs: &[JobIndex], size: u32) {
        self.spent.calls -= jobs.len() as i64 - 1;
        if self.draws.count_calls() {
            // Another chunk must not use the rest, since it is another call.
            self.permits = self.permits.saturating_sub(size.saturating_sub(jobs.len() as u32));
        }
        if self.draws.list.iter().any(|draw| draw.unit == Unit::Calls && draw.limits.in_flight.is_some()) {
            self.chunks.get_or_insert_default().insert(jobs);
        }
    }

    pub(in crate::engine::store) fn end_lease(&mut self, job: JobIndex) {
        self.chunks.iter_mut().for_each(|chunks| chunks.end_lease(job));
    }

    /// Returns the limit for which a permit was last refused, with what remains of its debt.
    pub(crate) fn held_by(&self, now: UnixMillis) -> Option<HeldBy> {
        let yield_of = |draw: usize, meter, time: Millis| {
            let rate = self.draws.list.get(draw).and_then(|draw| draw.limits.rate_of(meter));
            rate.map_or(0, |rate| {
                time.0.saturating_mul(rate.jobs.into()).div_ceil(u64::from(rate.per) * 1000)
            })
        };
        let until = |draw, meter, at: UnixMillis| HeldBy {
            debt: yield_of(draw, meter, at.since(now)),
            draw: draw as u8,
            meter,
        };
        if let Some(hold) = self.allocator.hold() {
            Some(until(hold.draw, hold.meter, hold.until.unwrap_or(now)))
        } else if let Some(at) = self.rests_until(now) {
            Some(until(self.draws.rest()?.1, Meter::Rate, at))
        } else {
            let (limit, at) = self.refused_for?;
            Some(HeldBy {
                debt: limit.debt.saturating_sub(yield_of(limit.draw.into(), limit.meter, now.since(at))),
                ..limit
            })
        }
    }

    /// Returns the time before which requesting a permit is pointless, if that is after `now`.
    pub(crate) fn rests_until(&self, now: UnixMillis) -> Option<UnixMillis> {
        Some(self.rests_until).filter(|until| *until > now && self.permits == 0)
    }

    /// Returns how many jobs the limits may allow now, counting the permits that this node has.
    pub(crate) fn likely_permits(&self, now: UnixMillis) -> u32 {
        // The coordinator does not refuse the rest of a standing request again when it grants a part.
        let is_short = self.parking == Parking::Short || self.is_woken() && self.received < self.requested();
        if self.is_parked() || self.rests_until(now).is_some() || is_short {
            self.permits
        } else if self.draws.own.interval() > self.draws.own.burst {
            1
        } else {
            u32::MAX
        }
    }

    /// Whether the only limit is a rate that allows one job at a time. A permit that waits here then keeps no other queue back.
    pub(crate) fn is_paced_alone(&self) -> bool {
        self.draws.list.len() == 1
            && self.draws.own.interval() > self.draws.own.burst
            && !self.limits_in_flight()
            && !self.draws.need_spending()
    }

    /// Makes the queue want a permit until `until`, or until it has delivered a job.
    pub(crate) fn expect_worker(&mut self, until: UnixMillis) {
        self.expects_worker_until = until;
    }

    pub(crate) fn expects_worker_until(&self, now: UnixMillis) -> Option<UnixMillis> {
        Some(self.expects_worker_until).filter(|until| *until > now)
    }

    /// Whether the queue is parked (`parking.rs`).
    pub(crate) fn is_parked(&self) -> bool {
        self.parking.is_parked()
    }

    /// Whether a permit has just come for a standing request.
    pub(crate) fn is_woken(&self) -> bool {
        self.parking == Parking::Woken
    }

    /// Returns how many more jobs `in-flight` allows at most, beside the `leases` of this node.
    pub(crate) fn room(&self, leases: u32) -> u32 {
        let of_jobs = self.draws.list.iter().filter(|draw| draw.unit == Unit::Jobs);
        of_jobs
            .filter_map(|draw| draw.limits.in_flight)
            .min()
            .map_or(u32::MAX, |limit| limit.saturating_sub(leases))
    }

    /// Whether a worker may be asking for the permit that it has just freed.
    pub(crate) fn has_just_freed(&self, now: UnixMillis) -> bool {
        now.since(self.freed_at) <= NOTICE_DELAY
    }

    /// How many permits this node has requested in the current round, and how many it has received.
    pub(crate) fn requested(&self) -> u64 {
        self.last_request.received.saturating_add(self.last_request.wanted.into())
    }

    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// Returns what the last answers of the coordinator, and the `leases` of this node, suggest about its next answer.
    pub(crate) fn prospect(&self, leases: u32, now: UnixMillis) -> Prospect {
        match self.is_contested || self.room(leases) == 0 {
            true => Prospect::Contested,
            false if now.since(self.granted_at) < ASK_AGAIN => Prospect::Likely,
            false => Prospect::Unknown,
        }
    }

    /// Whether the queue's jobs are not offered, because no other node could deliver them now.
    pub(crate) fn keeps_jobs(&self) -> bool {
        self.parking.keeps_jobs()
    }

    /// Records that the coordinator has no permit, and parks the queue. `finished` is that of the refused request, if known.
    pub(crate) fn note_refusal(&mut self, finished: Option<u64>, limit: Option<HeldBy>, now: UnixMillis) {
        self.refused_for = limit.map(|limit| (limit, now));
        (self.finished_at_refusal, self.is_contested) = (finished.unwrap_or(self.finished()), true);
        if let Some(requested) = self.unmet_request(now) {
            self.handle(Event::Refused { requested });
        } else if self.permits > 0 {
            self.handle(Event::PartlyRefused);
        }
        if self.last_request.is_try
            && self.is_withdrawn_after(limit)
            && self.finished_at_refusal == self.finished()
        {
            // The coordinator has dropped the rest of the request.
            self.last_request.wanted = self.received.saturating_sub(self.last_request.received) as u32;
        }
    }

    /// How many permits were finished according to the last request.
    pub(crate) fn finished(&self) -> u64 {
        self.last_request.finished()
    }

    /// Whether the coordinator has refused a permit before it knew that `finished` were finished, and may still grant one.
    pub(crate) fn is_refusal_outdated(&self, finished: u64) -> bool {
        matches!(self.parking, Parking::Refused { .. } | Parking::Withdrawn | Parking::Short)
            && self.finished_at_refusal < finished
    }

    /// As the coordinator, returns true if a node wants permits that it has not been given. It may withdraw
    /// that request, and then relies on a notice.
    pub(crate) fn refuse_unmet_request(&mut self, node: NodeId, now: UnixMillis) -> bool {
        let is_unmet = self.allocator.has_demand_from(node);
        if is_unmet && self.is_withdrawn_after(self.held_by(now)) {
            self.allocator.note_refused(node);
        }
        is_unmet
    }

    /// Whether the node waits for the coordinator's notice of a free permit.
    pub(crate) fn awaits_notice(&self) -> bool {
        self.parking == Parking::Withdrawn
    }

    /// Withdraws the standing request, because the refused worker has taken jobs of another queue.
    pub(crate) fn note_worker_left(&mut self) {
        let limit = self.refused_for.map(|(limit, _)| limit);
        if self.is_withdrawn_after(limit)
            && (self.has_few_rivals || limit.is_none_or(|limit| limit.draw == 0))
        {
            self.handle(Event::WorkerLeft);
        }
    }

    /// Lets workers ask again, because a job of another queue has freed a limit that both share.
    pub(crate) fn note_shared_limit_freed(&mut self) {
        self.handle(Event::Notified);
    }

    /// Parks the queue until the coordinator answers.
    pub(crate) fn await_answer(&mut self, now: UnixMillis) {
        if let Some(requested) = self.unmet_request(now) {
            self.handle(Event::Unanswered { requested });
        }
    }

    /// Returns how many requested permits have not come, unless the queue has a permit or rests.
    fn unmet_request(&self, now: UnixMillis) -> Option<u32> {
        (self.permits == 0 && self.rests_until(now).is_none())
            .then_some(self.requested().saturating_sub(self.received) as u32)
    }

    /// Parks a queue with `jobs` jobs if it rests, and wakes it afterwards. Returns when the rest ends. The queue must be
    /// reviewed then.
    pub(crate) fn review_rest(&mut self, jobs: u32, now: UnixMillis) -> Option<UnixMillis> {
        let until = self.rests_until(now).filter(|_| jobs > 0);
        self.handle(if until.is_some() { Event::RestBegins } else { Event::RestEnds });
        until
    }

    /// Adapts the permits and the request for them to the queue's load.
    pub(crate) fn review(&mut self, coordinator: NodeId, load: Load, now: UnixMillis) -> Review {
        if self.coordinator != Some(coordinator) || self.last_request_at + NOTICE_TIMEOUT <= now {
            self.handle(Event::Notified);
        }
        let rests_until = self.review_rest(load.jobs, now);
        let usable = match self.handle(Event::Demand { jobs: load.jobs, clients: load.clients }) {
            Action::Request(permits) => permits,
            Action::Nothing | Action::Refund => 0,
        };
        // Drop the permits that no worker can use. The coordinator refunds one unless the rates are very fast, and always if the
        // permit has only woken the queue. A report of spending needs no such message.
        let is_refunded = self.handle(Event::Served) == Action::Refund && self.draws.have(Meter::Rate)
            || self.draws.list.iter().any(|draw| draw.limits.interval() > MAX_INTERVAL_WITHOUT_REFUNDS);
        let has_unused = self.permits > usable
            && self.coordinator == Some(coordinator)
            && is_refunded
            && !self.draws.need_spending();
        self.permits = self.permits.min(usable);
        let request = self.next_ask(coordinator, usable, load, now);
        Review { request, has_unused, wants_permits: usable > 0, rests_until }
    }

    /// Records that `node` remembers this node's requests. They are seldom repeated if it is the coordinator.
    pub(crate) fn confirm_request(&mut self, node: NodeId) {
        self.is_confirmed |= self.coordinator == Some(node);
    }

    /// Records that the lease of `job` has gone to another node.
    pub(crate) fn note_transferred_lease(&mut self, job: JobId, now: UnixMillis) {
        self.transferred.push((job, now + REPORT_TIME));
    }

    /// How many leases that have gone to other nodes still count here.
    pub(crate) fn transferred_leases(&mut self, now: UnixMillis, is_running: impl Fn(&JobId) -> bool) -> u32 {
        self.transferred.retain(|(job, until)| *until > now && is_running(job));
        self.transferred.len() as u32
    }

    /// Returns the request to send to the coordinator, if one is needed. Workers could take `usable` jobs now.
    fn next_ask(&mut self, coordinator: NodeId, usable: u32, load: Load, now: UnixMillis) -> Option<Ask> {
        let Load { in_flight, may_try, .. } = load;
        let is_new_coordinator = self.coordinator != Some(coordinator);
        let used = in_flight.saturating_add(self.permits);
        self.used = used;
        if is_new_coordinator {
            let round = now.0.max(self.last_request.round.saturating_add(1));
            (self.coordinator, self.received, self.last_request) =
                (Some(coordinator), 0, Ask { round, ..Ask::default() });
            self.spent = Amount::default();
            self.reports_left = if in_flight > 0 && self.limits_in_flight() { REPORTS } else { 0 };
        }
        // If the limit is new, workers may have jobs that never had a permit.
        self.received = self.received.max(u64::from(used));
        let (received, wanted) = (self.received, usable - self.permits);
        let is_try = may_try && wanted > 0 && (self.has_few_rivals || self.is_withdrawn_after(None));
        self.cost_per_job = load.cost_per_job.or(self.cost_per_job);
        let spending = self.draws.need_spending().then(|| self.spending(in_flight));
        let ask = Ask { round: self.last_request.round, received, used, wanted, is_try, spending };
        let begins_to_stand = self.last_request.is_try && !is_try && wanted > 0;
        // The permits requested so far, and the permits that are finished. A grant changes neither, so it causes no
        // new request.
        let totals = |ask: Ask| {
            // Estimates matter only while permits are wanted.
            let estimates = |it: Spending| (wanted > 0).then_some((it.jobs_per_call, it.cost_per_job));
            let spending = ask.spending.map(|it| (it.spent, it.calls, estimates(it)));
            (ask.received.saturating_add(u64::from(ask.wanted)), ask.finished(), spending)
        };
        let is_repeat_due = self.repeat_at(wanted > 0).is_some_and(|at| at <= now);
        // A coordinator that is new, or may have missed a message, needs a request even if nothing has changed.
        let is_repeated = totals(ask) == totals(self.last_request) && !is_new_coordinator && !begins_to_stand;
        if is_repeated && !is_repeat_due {
            return None;
        }
        if is_repeated && self.reports_left > 0 {
            self.reports_left -= 1;
        } else {
            self.repeats = if is_repeated { self.repeats.saturating_add(1) } else { 0 };
        }
        if self.limits_in_flight() && used < self.last_request.used {
            self.handle(Event::LeaseEnded);
            self.freed_at = now;
        }
        (self.last_request, self.last_request_at, self.is_confirmed) = (ask, now, false);
        Some(ask)
    }

    fn spending(&self, leases: u32) -> Spending {
        Spending {
            spent: self.spent,
            held: self.permits,
            calls: self.chunks.as_ref().map_or(leases, |chunks| chunks.calls(leases)),
            jobs_per_call: self.jobs_per_call,
            cost_per_job: self.cost_per_job,
        }
    }

    /// When the last message is repeated. The coordinator remembers it, so repetitions only repair losses.
    pub(crate) fn repeat_at(&self, wants_permits: bool) -> Option<UnixMillis> {
        let backoff = if self.is_confirmed { CONFIRMED_REPEATS } else { REPEATS };
        let request = wants_permits.then(|| backoff.delay(self.repeats.saturating_sub(PROMPT_REPEATS)));
        (self.reports_left > 0)
            .then_some(REPORT_INTERVAL)
            .or(request)
            .or(self.awaits_notice().then_some(NOTICE_TIMEOUT))
            .map(|pause| self.last_request_at + pause)
    }

    /// Restarts the repetitions, because the last message may have been lost or the coordinator may have closed this
    /// node's account.
    pub(crate) fn reset_backoff(&mut self) {
        self.handle(Event::Notified);
        (self.repeats, self.is_confirmed) = (0, false);
        self.reports_left =
            self.reports_left.max((self.limits_in_flight() && self.last_request.used > 0).into());
    }

    /// Takes the new permits of a grant, unless it was already received. A grant of another round shows that the
    /// coordinator has an outdated request, so the current one is repeated. One without new permits is a notice.
    pub(crate) fn take(&mut self, given: Given, now: UnixMillis) {
        if given.round != self.last_request.round {
            self.reports_left = self.reports_left.max(1);
        } else if given.total > self.received {
            let new_permits = u32::try_from(given.total - self.received).unwrap_or(u32::MAX);
            self.permits = self.permits.saturating_add(new_permits);
            self.received = given.total;
            self.handle(Event::Granted);
            (self.is_contested, self.granted_at) = (false, now);
        } else {
            self.handle(Event::Notified);
        }
    }

    /// Whether the queue can be removed without losing track of any permit or lease.
    pub(super) fn is_idle(&self) -> bool {
        self.permits == 0 && self.used == 0 && self.allocator.is_idle()
    }

    /// Starts a new round with the next request, because the coordinator may have changed or lost its state.
    pub(crate) fn reset_coordinator(&mut self) {
        self.coordinator = None;
    }
}

/// Within this time, every node reports the leases that it owns to the coordinator.
pub(crate) const REPORT_TIME: Millis = Millis(500);
longer!(
    REPORT_TIME.0,
    REPORT_INTERVAL.0 + ROUND_TRIP,
    "a new coordinator must know all leases, even if it ignored the first report"
);
/// A new coordinator ignores reports until it knows the limit, so they are repeated this many times, at this interval.
const REPORTS: u8 = 3;
const REPORT_INTERVAL: Millis = Millis(200);
/// How long a node waits before it repeats an unanswered request.
pub(crate) const ASK_AGAIN: Millis = Millis(1000);
/// The repetition delay starts to grow after this many repetitions.
const PROMPT_REPEATS: u8 = 2;
const REPEATS: ExpBackoff = ExpBackoff::new(ASK_AGAIN, Millis(16_000));
/// Replaces [`REPEATS`] for a request that the coordinator has confirmed. It forgets one only when links or members change,
/// or when this node has been silent. All requests are then repeated anyway.
const CONFIRMED_REPEATS: ExpBackoff = ExpBackoff::new(Millis(120_000), Millis(960_000));
/// How long a node relies on the coordinator's notice of a free permit.
const NOTICE_TIMEOUT: Millis = Millis(120_000);
