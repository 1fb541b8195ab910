//! The accounts that the coordinator of a limited queue keeps, one for each node. This is a pure state machine: it is told the
//! nodes' demands, and returns the grants to send.
//!
//! A permit is the right to deliver one job to a worker. The coordinator grants permits to the nodes, including itself, and never
//! more than the queue's budgets allow (`store/budgets/`). Permits that are in transit or unused count against `in-flight` like
//! jobs that workers have.
//!
//! A queue's next job can change between a demand and its grant. So a grant is charged by an estimate, which the node's next demand
//! corrects by what it has spent.

use std::collections::BTreeMap;

use super::limits::Draws;
use super::requester::REFETCH_TIME;
use crate::bus::{Demand, Grant, Interest, Shortage};
use crate::engine::store::budgets::usage::Usage;
use crate::engine::store::budgets::{Budgets, Call, Hold, Seat, Stance, Terms};
use crate::types::{Amount, HeldBy, Millis, NodeId, QueueUse, UnixMillis};

/// The most permits that one demand can ask for. A node asks again when it has received them.
const MAX_WANTED: u32 = 10_000;
/// No node receives this many permits in one round. A larger number is an error, and could overflow the counters.
const MAX_RECEIVED: u64 = u64::MAX / 2;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    accounts: BTreeMap<NodeId, Box<Account>>,
    /// The node that got the last permit. The nodes take turns.
    last: Option<NodeId>,
    /// What the nodes have spent beyond the grants, as far as the budgets have not counted it yet.
    correction: Amount,
    seat: Seat,
    /// Why the queue waits.
    hold: Option<Hold>,
    /// Until this time no node is invited, because a worker is about to ask for the permit that it has freed.
    invites_from: UnixMillis,
    /// Whether a worker has disconnected, which ends the hold.
    has_lost_worker: bool,
    /// Whether queues stood in line when this one was last served.
    has_met_line: bool,
    usage: Usage,
}

/// What the coordinator knows about one node.
#[derive(Debug, Default)]
struct Account {
    demand: Demand,
    demand_at: UnixMillis,
    /// The permits granted to the node in this round.
    given: u64,
    /// What was charged for the permits that the node has yet to use or drop.
    estimated: Amount,
    /// Whether the node's workers may skip the queue until it hears from the coordinator.
    is_refused: bool,
    is_answer_due: bool,
}

impl Account {
    /// How many permits were granted that the node has not reported as received.
    fn unconfirmed(&self) -> u32 {
        u32::try_from(self.given - self.demand.received).unwrap_or(u32::MAX)
    }

    /// How many more permits the node wants than are on their way to it.
    fn unmet(&self) -> u32 {
        self.demand.wanted.saturating_sub(self.unconfirmed())
    }

    /// Returns what counts against `in-flight`.
    fn in_flight(&self) -> Amount {
        let jobs = i64::from(self.demand.used) + i64::from(self.unconfirmed());
        Amount { jobs, calls: i64::from(self.demand.calls) + self.estimated.calls, cost: 0 }
    }

    /// Returns the node's next call, of at most `most` jobs.
    fn next_call(&self, most: u32, terms: Terms<'_>) -> Call {
        let jobs = self.demand.jobs_per_call.min(most).max(1);
        Call { jobs, cost_per_job: self.demand.cost_per_job.unwrap_or_else(|| terms.cautious_cost(jobs)) }
    }

    /// Replaces the estimates for the permits that were used or dropped since the last demand by what was spent. Returns the
    /// difference.
    fn settle(&mut self, next: Demand) -> Amount {
        let settled = |demand: Demand| demand.received.saturating_sub(demand.held.into());
        let open = self.estimated;
        let jobs = open.jobs.min(settled(next).saturating_sub(settled(self.demand)).cast_signed());
        let charged =
            open.map(|total| (i128::from(total) * i128::from(jobs) / i128::from(open.jobs.max(1))) as i64);
        self.estimated = open - charged;
        next.spent - self.demand.spent - charged
    }

    fn grant(&self, limit: Option<HeldBy>, is_in_line: bool) -> Grant {
        let shortage = self.is_refused.then(|| Shortage { finished: self.demand.finished(), limit });
        Grant { round: self.demand.round, total: self.given, is_in_line, shortage }
    }
}

impl Ledger {
    /// Records a node's demand.
    pub(crate) fn record(&mut self, node: NodeId, demand: Demand, now: UnixMillis) {
        if demand.received > MAX_RECEIVED {
            return;
        }
        let account = self.accounts.entry(node).or_default();
        // Such a demand was delayed on a link that the node has since replaced, or the node's clock went back. If the node has left
        // that round, an answer makes it repeat its current demand.
        let is_of_earlier_round = demand.round < account.demand.round;
        if account.demand.round == demand.round {
            self.correction = self.correction + account.settle(demand);
            account.given = account.given.max(demand.received);
        } else {
            (account.given, account.estimated, account.is_refused) =
                (demand.received, Amount::default(), false);
        }
        if demand.finished() > account.demand.finished() {
            self.invites_from = now + REFETCH_TIME;
        }
        let is_parked = demand.interest == Interest::Parked;
        account.is_refused = is_parked || (account.is_refused && demand.interest == Interest::Open);
        self.has_lost_worker |= demand.interest == Interest::Left;
        (account.demand, account.demand_at) =
            (Demand { wanted: demand.wanted.min(MAX_WANTED), ..demand }, now);
        // The previous grant may have been lost.
        account.is_answer_due |=
            is_of_earlier_round || is_parked || demand.wanted > 0 || account.unconfirmed() > 0;
    }

    /// Has the budgets count what the nodes have reported.
    pub(crate) fn settle(&mut self, budgets: &mut Budgets, terms: Terms<'_>) {
        let correction = std::mem::take(&mut self.correction);
        if correction != Amount::default() {
            budgets.correct(terms, correction);
            budgets.correct_turns(terms, &mut self.seat, correction);
            self.usage.add(correction, terms.now);
        }
        let in_flight = self.in_flight();
        budgets.count_in_flight(terms, &mut self.seat, in_flight);
    }

    /// Grants the permits that are wanted and allowed, and gives the queue its place in line. An invitation lasts for at least
    /// `min_hold`.
    pub(crate) fn serve(&mut self, budgets: &mut Budgets, terms: Terms<'_>, min_hold: Millis) {
        if std::mem::take(&mut self.has_lost_worker) && !self.is_waiting() {
            budgets.give_up_place(terms, &mut self.seat);
        }
        if !self.follow_priority() {
            self.hold = None;
            return budgets.give_up_place(terms, &mut self.seat);
        }
        self.has_met_line = budgets.has_line(terms);
        let has_granted = self.grant_wanted(budgets, terms);
        self.refuse_unmet();
        if self.accounts.values().any(|account| account.unmet() > 0) {
            return;
        }
        let refused = self.accounts.values().find(|account| account.is_refused);
        if let Some(call) = refused.map(|account| account.next_call(u32::MAX, terms)) {
            self.invite(budgets, terms, call, min_hold);
        } else if has_granted && budgets.is_contended(terms) {
            // Without its place, a queue with cheap calls would lose its turn after each of them.
            budgets.keep_place(terms, &mut self.seat, min_hold);
        } else if has_granted || self.seat.invited_until().is_none_or(|until| until <= terms.now) {
            budgets.leave_lines(terms, &mut self.seat);
        }
    }

    /// Grants calls to the nodes in turn, until the budgets or other queues hold the queue back. Returns whether it has granted any.
    fn grant_wanted(&mut self, budgets: &mut Budgets, terms: Terms<'_>) -> bool {
        let (mut in_flight, mut has_granted) = (self.in_flight(), false);
        self.hold = None;
        while let Some(node) = self.next_node() {
            let account = self.accounts.get_mut(&node).expect("it is its turn");
            let call = account.next_call(account.unmet(), terms);
            let call = match budgets.check(terms, &mut self.seat, call, Stance::Asking) {
                Ok(jobs) => Amount::call(jobs, call.cost_per_job),
                Err(hold) => {
                    self.hold = Some(hold);
                    break;
                }
            };
            (account.given, account.estimated) = (account.given + call.jobs as u64, account.estimated + call);
            (account.is_refused, account.is_answer_due) = (false, true);
            in_flight = in_flight + Amount { cost: 0, ..call };
            budgets.grant(terms, &mut self.seat, call);
            budgets.count_in_flight(terms, &mut self.seat, in_flight);
            self.usage.add(call, terms.now);
            (self.last, has_granted) = (Some(node), true);
            self.follow_priority();
        }
        has_granted
    }

    /// Gives the queue the priority of its next job that has no permit yet. Returns false if no node knows of a job.
    fn follow_priority(&mut self) -> bool {
        let unused = self.accounts.values().map(|account| account.estimated.jobs).sum::<i64>();
        let with_jobs = self.accounts.values().filter(|account| account.demand.interest != Interest::NoJobs);
        let priorities = with_jobs.map(|account| account.demand.urgency);
        let priority = priorities.map(|it| if unused < it.jobs.into() { it.first } else { it.rest }).max();
        self.seat.priority = priority.unwrap_or(self.seat.priority);
        priority.is_some()
    }

    /// Returns the next node after `last` that wants a permit, wrapping around.
    fn next_node(&self) -> Option<NodeId> {
        let mut wanting =
            self.accounts.iter().filter(|(_, account)| account.unmet() > 0).map(|(node, _)| *node);
        wanting.clone().find(|node| Some(*node) > self.last).or_else(|| wanting.next())
    }

    fn refuse_unmet(&mut self) {
        for account in self.accounts.values_mut().filter(|account| account.unmet() > 0) {
            account.is_refused = true;
            if account.demand.is_try {
                account.demand.wanted = account.unconfirmed();
            }
        }
    }

    /// Invites the refused nodes to ask again, if it is the queue's turn.
    fn invite(&mut self, budgets: &mut Budgets, terms: Terms<'_>, call: Call, min_hold: Millis) {
        self.hold = budgets.check(terms, &mut self.seat, call, Stance::Waiting).err();
        // Beside other queues, the worker may be refused and need this one at once.
        let is_too_early = terms.now < self.invites_from && !terms.draws.have_rivals();
        if self.hold.is_none() && !is_too_early {
            budgets.invite(terms, &mut self.seat, call, min_hold);
            for account in self.accounts.values_mut().filter(|account| account.is_refused) {
                (account.is_refused, account.is_answer_due) = (false, true);
            }
        }
    }

    /// Refuses all demands, and lets other queues have their turns, while the coordinator may grant this one nothing.
    pub(crate) fn stand_back(&mut self, budgets: &mut Budgets, terms: Terms<'_>) {
        self.hold = None;
        self.refuse_unmet();
        budgets.leave_lines(terms, &mut self.seat);
    }

    /// Returns the grants that must be sent.
    pub(crate) fn take_answers(&mut self, draws: &Draws, now: UnixMillis) -> Vec<(NodeId, Grant)> {
        let is_in_line = (self.seat.is_in_line() || self.has_met_line) && draws.have_rivals();
        let limit = self.held_by(draws, now);
        let answer = |(node, account): (&NodeId, &mut Box<Account>)| {
            std::mem::take(&mut account.is_answer_due).then(|| (*node, account.grant(limit, is_in_line)))
        };
        self.accounts.iter_mut().filter_map(answer).collect()
    }

    /// Has the last grant of each node with leases or permits repeated. That repairs its loss, and makes a node that has restarted
    /// report which leases it still has.
    pub(crate) fn repeat_grants(&mut self) {
        self.accounts.values_mut().for_each(|account| account.is_answer_due |= account.in_flight().jobs > 0);
    }

    /// Returns when the queue must be served again, unless an event will tell.
    pub(crate) fn next_at(&self, now: UnixMillis) -> Option<UnixMillis> {
        let permit_at = self.hold.filter(|hold| !hold.is_behind).and_then(|hold| hold.until);
        let invitation_at =
            Some(self.invites_from).filter(|at| *at > now && self.hold.is_none() && self.is_waiting());
        [permit_at, invitation_at, self.seat.invited_until()].into_iter().flatten().min()
    }

    /// Whether a node waits for a permit or an invitation.
    pub(crate) fn is_waiting(&self) -> bool {
        self.accounts.values().any(|account| account.is_refused)
    }

    /// Whether a limit has refused the queue's next permit.
    pub(super) fn is_held(&self) -> bool {
        self.hold.is_some()
    }

    /// Whether the queue waits, and no other queue would wake it.
    pub(crate) fn is_first(&self) -> bool {
        self.is_waiting() && self.hold.is_none_or(|hold| !hold.is_behind)
    }

    pub(super) fn held_by(&self, draws: &Draws, now: UnixMillis) -> Option<HeldBy> {
        let hold = self.hold?;
        Some(draws.held_for(hold.draw, hold.meter, hold.until.unwrap_or(now).since(now)))
    }

    /// Returns the queue's use of its limits, without its name.
    pub(crate) fn usage(&self, now: UnixMillis) -> QueueUse {
        let (running, is_waiting) = (self.in_flight().calls.unsigned_abs(), self.is_waiting());
        QueueUse { name: Box::default(), recent: self.usage.recent(now), running, is_waiting }
    }

    /// Refunds the last permit, if it went to this node.
    pub(crate) fn refund(&mut self, node: NodeId) {
        if self.last == Some(node) && self.accounts.get(&node).is_some_and(|it| it.unconfirmed() == 0) {
            self.correction = self.correction - Amount::call(1, 1);
        }
    }

    /// Whether this node has given a permit since it became the coordinator.
    pub(crate) fn has_given(&self) -> bool {
        self.last.is_some()
    }

    pub(crate) fn has_accounts(&self) -> bool {
        !self.accounts.is_empty()
    }

    /// Returns the nodes that have leases or permits.
    pub(crate) fn users(&self) -> impl Iterator<Item = &NodeId> {
        self.accounts.iter().filter(|(_, account)| account.in_flight().jobs > 0).map(|(node, _)| node)
    }

    /// Closes the accounts of the nodes for which `is_here` returns false. It also gets the time of the node's last demand.
    pub(crate) fn keep_only(&mut self, is_here: impl Fn(&NodeId, UnixMillis) -> bool) {
        self.accounts.retain(|node, account| is_here(node, account.demand_at));
    }

    /// Drops the accounts because another node has become the coordinator. They would be wrong if this node became the
    /// coordinator again.
    ///
    /// If this node has granted nothing, it keeps the demands received since `recently`: other nodes may learn before
    /// this one that it is the next coordinator. It refuses them, so that their workers do not wait.
    pub(crate) fn resign(&mut self, budgets: &mut Budgets, terms: Terms<'_>, recently: UnixMillis) {
        let has_given = self.last.take().is_some();
        self.keep_only(|_, demand_at| !has_given && demand_at > recently);
        (self.correction, self.hold) = (Amount::default(), None);
        self.refuse_unmet();
        budgets.vacate(terms, &mut self.seat);
        budgets.resign(terms.draws);
    }

    /// Moves the queue from the budgets of `old` to those of `new`.
    pub(super) fn change_budgets(&mut self, budgets: &mut Budgets, old: Terms<'_>, new: Terms<'_>) {
        budgets.vacate(old, &mut self.seat);
        let in_flight = self.in_flight();
        budgets.count_in_flight(new, &mut self.seat, in_flight);
        self.hold = None;
    }

    /// Whether the queue has nothing in its budgets.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight() == Amount::default() && self.seat.is_vacant()
    }

    fn in_flight(&self) -> Amount {
        self.accounts.values().fold(Amount::default(), |sum, account| sum + account.in_flight())
    }
}

#[cfg(test)]
mod tests;
