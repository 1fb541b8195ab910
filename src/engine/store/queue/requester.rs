//! The permits that one node has for a limited queue, and what it knows of further ones. This is a pure state machine: it is told
//! the queue's load and the coordinator's grants, and returns the demands to send.
//!
//! A fetch sees one of three states:
//!
//! | The queue | The fetch |
//! | --- | --- |
//! | has a permit | takes a job |
//! | is *parked*: it was refused, its coordinator is late, or its rate allows no permit yet | skips it |
//! | is *open*: nothing is known | asks once |
//!
//! A parked queue costs nothing. It is in no index of a pattern, and its jobs are not offered to other nodes.
//!
//! The refused request of a blocked worker *stands*: it stays when the worker leaves, so that workers that come and go cause no
//! messages. A permit then wakes the queue, and returns if no worker is free. A worker that has other jobs to take only *tries*.
//! After a refused try or a returned permit, the queue keeps its place in line, and an invitation opens it when its turn has come.

use std::sync::Arc;

use super::leases::Leases;
use super::limits::{Draws, Unit};
use super::series::{ASK_AGAIN, Series};
use crate::bus::{Demand, Grant, Interest, Shortage, Urgency};
use crate::engine::runtime::JobIndex;
use crate::types::{Amount, HeldBy, Meter, Millis, NodeId, UnixMillis};

/// Within this time after its acknowledgement, a worker asks for the permit that it has freed.
pub(crate) const REFETCH_TIME: Millis = Millis(2);

#[derive(Debug, Default)]
pub(crate) struct Requester {
    pub(crate) draws: Arc<Draws>,
    pub(crate) leases: Leases,
    series: Series,
    /// The permits that are granted and not used yet.
    permits: u32,
    /// The permits that were received in this round, and the deliveries.
    received: u64,
    spent: Amount,
    /// Whether the node had leases or permits at the last review.
    is_in_use: bool,
    state: State,
    /// How many permits stay requested without a worker.
    standing: u32,
    /// Whether the permits have come for a standing request, and no worker has had one of them yet.
    is_woken: bool,
    /// What the last grant has said of the queue.
    is_in_line: bool,
    /// When the last permit came. `None` if the coordinator has refused one since.
    granted_at: Option<UnixMillis>,
    /// The limit of the last refusal, and its time.
    refused_for: Option<(Option<HeldBy>, UnixMillis)>,
    /// How many refusals have come, and how many permits were finished according to the last.
    refusals: (u64, u64),
    /// When a job that counted against `in-flight` has last ended here.
    freed_at: UnixMillis,
    /// Until this time the rate allows no permit, because this node has used one.
    rests_until: UnixMillis,
    /// Until this time one permit is wanted for a worker that has yet to fetch (`delivery/limits/ahead.rs`).
    expects_worker_until: UnixMillis,
    /// How many jobs the last worker that asked takes in one call.
    pub(crate) jobs_per_call: u32,
    /// That worker's connection, and whether the coordinator must be told that it has closed (`delivery/limits/workers.rs`).
    pub(crate) worker: Option<u32>,
    has_worker_left: bool,
}

/// What the node knows of permits beyond those that it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// The coordinator had none when so many permits were finished.
    Refused { finished: u64 },
    /// The coordinator has not answered in time.
    Unanswered,
    /// The rate allows none before `rests_until`.
    Resting,
}

/// How likely the coordinator is to grant a permit at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prospect {
    Likely,
    Unknown,
    /// The limit was reached lately.
    Contested,
}

/// What a limited queue has on one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The jobs that lack only a permit, and how many the waiting clients would take.
    pub(crate) jobs: u32,
    pub(crate) clients: u32,
    /// Whether all those clients have other jobs to take.
    pub(crate) may_try: bool,
    /// Whether the coordinator has other queues in the same line.
    pub(crate) has_rivals: bool,
    /// The jobs that count against `in-flight`.
    pub(crate) in_flight: u32,
    /// The mean cost and the priorities of the next jobs, as far as they are known.
    pub(crate) cost_per_job: Option<u32>,
    pub(crate) urgency: Option<Urgency>,
}

// What fetches see and do.
impl Requester {
    /// How many permits are granted and not used yet.
    pub(crate) fn permits(&self) -> u32 {
        self.permits
    }

    pub(crate) fn is_parked(&self) -> bool {
        self.permits == 0 && self.state != State::Open
    }

    /// Whether the queue is parked until an invitation comes.
    pub(crate) fn awaits_invitation(&self) -> bool {
        self.is_parked() && self.standing == 0 && self.state != State::Resting
    }

    /// Whether other queues were waiting for the same limit at the last grant.
    pub(crate) fn is_in_line(&self) -> bool {
        self.is_in_line
    }

    /// When this node has last used a permit.
    pub(crate) fn delivered_at(&self) -> UnixMillis {
        self.rests_until - self.draws.rest().map_or(Millis(0), |(rest, _)| rest)
    }

    /// Whether a permit has just come for a standing request.
    pub(crate) fn is_woken(&self) -> bool {
        self.is_woken
    }

    /// Whether the queue's jobs are not offered, because no other node could deliver them now. If the coordinator is merely
    /// silent here, another node may.
    pub(crate) fn keeps_jobs(&self) -> bool {
        self.is_woken || (self.is_parked() && self.state != State::Unanswered)
    }

    /// Returns how many jobs the limits may allow now, counting the permits that this node has.
    pub(crate) fn likely_permits(&self, now: UnixMillis) -> u32 {
        if self.state != State::Open || self.rests_until(now).is_some() {
            self.permits
        } else if self.draws.own.interval() > self.draws.own.burst {
            1
        } else {
            u32::MAX
        }
    }

    /// Returns what the last answers of the coordinator, and the `leases` of this node, suggest about its next answer.
    pub(crate) fn prospect(&self, leases: u32, now: UnixMillis) -> Prospect {
        match self.granted_at {
            _ if self.draws.room(leases) == 0 => Prospect::Contested,
            None if self.refused_for.is_some() => Prospect::Contested,
            Some(at) if now.since(at) < ASK_AGAIN => Prospect::Likely,
            _ => Prospect::Unknown,
        }
    }

    /// Whether a worker may be asking for the permit that it has just freed.
    pub(crate) fn has_just_freed(&self, now: UnixMillis) -> bool {
        now.since(self.freed_at) <= REFETCH_TIME
    }

    /// The last demand that was sent.
    pub(crate) fn demand(&self) -> Demand {
        self.series.last
    }

    /// How many permits this node has received in the current round.
    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// Whether the coordinator has refused a permit before it knew that `finished` were finished, and may still grant one.
    pub(crate) fn is_refusal_outdated(&self, finished: u64) -> bool {
        matches!(self.state, State::Refused { finished: known } if known < finished)
    }

    pub(crate) fn refusals(&self) -> u64 {
        self.refusals.0
    }

    /// Whether a refusal has come after so many `refusals`, which knew that `finished` permits were finished.
    pub(crate) fn was_refused_since(&self, refusals: u64, finished: u64) -> bool {
        self.refusals.0 > refusals && self.refusals.1 >= finished
    }

    /// Consumes a permit for a delivery.
    pub(super) fn use_permit(&mut self, cost: u32, now: UnixMillis) {
        (self.permits, self.is_woken, self.expects_worker_until) = (self.permits - 1, false, UnixMillis(0));
        self.spent = self.spent + Amount::call(1, cost);
        self.rests_until = now + self.draws.rest().map_or(Millis(0), |(rest, _)| rest);
    }

    /// Records that these jobs were just delivered as one call, which had permits for up to `size` jobs.
    pub(crate) fn note_chunk(&mut self, jobs: &[JobIndex], size: u32) {
        self.spent.calls -= jobs.len() as i64 - 1;
        if self.draws.count_calls() {
            // Another chunk must not use the rest, since it is another call.
            self.permits = self.permits.saturating_sub(size.saturating_sub(jobs.len() as u32));
        }
        if self.draws.list.iter().any(|draw| draw.unit == Unit::Calls && draw.limits.in_flight.is_some()) {
            self.leases.begin_chunk(jobs);
        }
    }

    /// Makes the queue want a permit until `until`, or until it has delivered a job.
    pub(crate) fn expect_worker(&mut self, until: UnixMillis) {
        self.expects_worker_until = until;
    }

    pub(crate) fn expects_worker_until(&self, now: UnixMillis) -> Option<UnixMillis> {
        Some(self.expects_worker_until).filter(|until| *until > now)
    }

    /// Returns the limit for which a permit was last refused, with what remains of its debt.
    pub(super) fn held_by(&self, now: UnixMillis) -> Option<HeldBy> {
        if let Some(until) = self.rests_until(now) {
            return Some(self.draws.held_for(self.draws.rest()?.1, Meter::Rate, until.since(now)));
        }
        let (Some(limit), at) = self.refused_for? else { return None };
        let repaid = self.draws.held_for(limit.draw.into(), limit.meter, now.since(at)).debt;
        Some(HeldBy { debt: limit.debt.saturating_sub(repaid), ..limit })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.permits == 0 && !self.is_in_use
    }

    fn rests_until(&self, now: UnixMillis) -> Option<UnixMillis> {
        Some(self.rests_until).filter(|until| *until > now && self.permits == 0)
    }
}

// Demands and grants.
impl Requester {
    /// Parks a queue with `jobs` jobs if its rate allows no permit yet, and opens it afterwards.
    pub(crate) fn review_rest(&mut self, jobs: u32, now: UnixMillis) {
        if jobs > 0 && self.rests_until(now).is_some() {
            (self.state, self.standing) = (State::Resting, 0);
        } else if self.state == State::Resting {
            self.state = State::Open;
        }
    }

    /// Adapts the permits to the queue's load. Returns the demand to send, unless the coordinator knows it.
    pub(crate) fn review(&mut self, coordinator: NodeId, load: Load, now: UnixMillis) -> Option<Demand> {
        let limits_in_flight = self.draws.have(Meter::InFlight);
        if self.series.coordinator != Some(coordinator) {
            self.series.begin_round(coordinator, limits_in_flight && load.in_flight > 0, now);
            (self.received, self.spent) = (0, Amount::default());
            self.open_unless_standing();
        }
        self.review_rest(load.jobs, now);
        let usable = load.jobs.min(load.clients);
        let is_turn_unused = std::mem::take(&mut self.is_woken) && usable == 0;
        if self.permits > usable || load.jobs == 0 {
            (self.permits, self.standing, self.state) = (self.permits.min(usable), 0, State::Open);
        }
        let used = load.in_flight.saturating_add(self.permits);
        // If the limit is new, workers may have jobs that never had a permit.
        (self.received, self.is_in_use) = (self.received.max(used.into()), used > 0);
        let (wanted, finished) = (self.wanted(load), self.received - u64::from(used));
        if is_turn_unused && load.has_rivals && load.jobs > 0 {
            // If the queue opened now, thousands could in a moment in which all workers are busy, and would lose their order.
            self.state = State::Refused { finished };
        } else if limits_in_flight && finished > self.series.last.finished() {
            self.freed_at = now;
            if let State::Refused { .. } = self.state {
                self.state = State::Open;
            }
        }
        self.standing = if self.standing > 0 { wanted } else { 0 };
        let last = self.series.last;
        let demand = Demand {
            round: last.round,
            received: self.received,
            spent: self.spent,
            used,
            held: self.permits,
            calls: self.leases.calls(load.in_flight),
            wanted,
            is_try: load.may_try && wanted > 0 && self.standing == 0,
            jobs_per_call: self.jobs_per_call,
            cost_per_job: load.cost_per_job.or(last.cost_per_job),
            urgency: load.urgency.unwrap_or(last.urgency),
            interest: match std::mem::take(&mut self.has_worker_left) {
                _ if load.jobs == 0 => Interest::NoJobs,
                true if wanted == 0 && self.state == State::Open => Interest::Left,
                _ => self.interest(),
            },
        };
        let counts_spending = self.draws.count_calls() || self.draws.have(Meter::CostRate);
        self.series.offer(demand, counts_spending, now).then_some(demand)
    }

    /// Returns how many more permits to request.
    fn wanted(&self, load: Load) -> u32 {
        let for_clients = load.clients.saturating_sub(self.permits);
        let wanted = match self.state {
            State::Resting => 0,
            // A refused try is not repeated while its clients wait for other answers.
            State::Refused { .. } if load.may_try && self.standing == 0 => for_clients.min(self.unmet()),
            _ => for_clients.max(self.standing),
        };
        wanted.min(load.jobs - self.permits)
    }

    /// Returns how many requested permits have not come.
    fn unmet(&self) -> u32 {
        self.series.last.requested().saturating_sub(self.received) as u32
    }

    fn interest(&self) -> Interest {
        if self.awaits_invitation() { Interest::Parked } else { Interest::Open }
    }

    /// Returns when the queue must be reviewed even if nothing changes. A demand to this node itself cannot be lost, so it is
    /// repeated only if `is_remote`.
    pub(crate) fn next_review(&self, is_remote: bool, now: UnixMillis) -> Option<UnixMillis> {
        let repeat_at = self.series.repeat_at(self.interest(), self.unmet()).filter(|_| is_remote);
        let repeat_at = repeat_at.map(|at| if at > now { at } else { now + ASK_AGAIN });
        let rests_until = (self.state == State::Resting).then_some(self.rests_until);
        [repeat_at, rests_until, self.expects_worker_until(now)].into_iter().flatten().min()
    }

    /// Takes the new permits of a grant, and its shortage. A grant of another round shows that the coordinator has an outdated
    /// demand, so the current one is repeated.
    pub(crate) fn take(&mut self, grant: Grant, now: UnixMillis) {
        if grant.round != self.series.last.round {
            return self.series.report_again();
        }
        self.is_in_line = grant.is_in_line;
        if grant.total > self.received {
            let new_permits = u32::try_from(grant.total - self.received).unwrap_or(u32::MAX);
            (self.permits, self.received) = (self.permits.saturating_add(new_permits), grant.total);
            self.is_woken |= self.standing > 0;
            (self.state, self.standing, self.granted_at) = (State::Open, 0, Some(now));
        }
        match grant.shortage {
            Some(shortage) => self.note_shortage(shortage, now),
            None => self.open_unless_standing(),
        }
    }

    fn note_shortage(&mut self, Shortage { finished, limit }: Shortage, now: UnixMillis) {
        (self.refused_for, self.granted_at) = (Some((limit, now)), None);
        self.refusals = (self.refusals.0 + 1, finished);
        if self.state == State::Resting {
            return;
        }
        self.state = State::Refused { finished };
        let (unmet, last) = (self.unmet(), &mut self.series.last);
        if !last.is_try {
            self.standing = unmet;
        } else if finished == last.finished() {
            // The coordinator has dropped the rest of the try.
            last.wanted -= unmet;
        }
    }

    /// Gives up the queue's place in line, unless a request stands. Returns whether the coordinator must be told.
    pub(crate) fn note_worker_left(&mut self) -> bool {
        self.open_unless_standing();
        self.has_worker_left = self.is_in_line && self.standing == 0;
        self.has_worker_left
    }

    /// Parks the queue until the coordinator answers.
    pub(crate) fn await_answer(&mut self) {
        if self.permits == 0 && self.state == State::Open {
            (self.state, self.standing) = (State::Unanswered, self.unmet().max(1));
        }
    }

    /// Records that `node` remembers this node's demand. It is seldom repeated if that node is the coordinator.
    pub(crate) fn confirm_demand(&mut self, node: NodeId) {
        self.series.is_confirmed |= self.series.coordinator == Some(node);
    }

    /// Repeats the demand soon, because it may have been lost, or an invitation may have been. A coordinator that `may_be_new` gets
    /// a new round.
    pub(crate) fn expect_losses(&mut self, may_be_new: bool) {
        self.open_unless_standing();
        self.series.reset_backoff();
        if may_be_new {
            self.series.coordinator = None;
        } else if self.draws.have(Meter::InFlight) && self.series.last.used > 0 {
            self.series.report_again();
        }
    }

    /// Applies new limits.
    pub(super) fn follow(&mut self, draws: Arc<Draws>) {
        (self.state, self.standing, self.refused_for) = (State::Open, 0, None);
        // The workers that now wait for a permit need an answer.
        self.series.hurry();
        if self.draws.rest() != draws.rest() {
            self.rests_until = UnixMillis(0);
        }
        if self.draws.root() != draws.root() {
            self.series.coordinator = None;
        }
        self.draws = draws;
    }

    fn open_unless_standing(&mut self) {
        if self.standing == 0 && self.state != State::Resting {
            self.state = State::Open;
        }
    }
}
