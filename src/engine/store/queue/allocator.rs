//! The permit allocator that the coordinator of a limited queue runs. It decides which node may deliver how many jobs.
//!
//! A permit is the right to deliver one job to a worker. The coordinator grants permits to the nodes, including itself,
//! as their workers ask for jobs, and never more than the queue's budgets allow (`store/budgets/`). Permits that are in
//! transit or unused count against `in-flight` like jobs that workers have.
//!
//! Messages can be lost when a link fails, so both sides send cumulative totals. A node reports how many permits it has
//! received since its first request, and the coordinator how many it has granted.

use std::collections::BTreeMap;

use super::limits::Amount;
use super::spending::Spending;
use crate::engine::store::budgets::{Budgets, Call, Hold, Seat, Terms, Waiting};
use crate::types::{Millis, NodeId, UnixMillis};

/// How long a permit must be free before refused nodes are notified. The worker that has freed it often asks for it at once.
pub(super) const NOTICE_DELAY: Millis = Millis(2);
/// After this time they are notified even if other queues take each permit of a shared limit. Their jobs count as held until
/// then, so the workers of other nodes request no permit for them.
const SHARED_NOTICE_DELAY: Millis = Millis(500);
/// The maximum number of permits that one request can ask for. A node asks again when it has received them.
const MAX_WANTED: u32 = 10_000;
/// No node receives this many permits in one round. A larger number is an error, and could overflow the counters.
const MAX_RECEIVED: u64 = u64::MAX / 2;

/// A node's request for permits, which also reports its current usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ask {
    /// Identifies the series of requests to this coordinator by its start time. A node that has lost count starts a new
    /// round.
    pub(crate) round: u64,
    /// The permits that the node has received in this round.
    pub(crate) received: u64,
    /// The jobs that the node's workers have, plus its unused permits.
    pub(crate) used: u32,
    /// How many more permits the node could use now.
    pub(crate) wanted: u32,
    /// Whether the request is only a *try*, for workers that have other jobs to take. What cannot be granted at once is dropped.
    pub(crate) is_try: bool,
    /// `None` if the queue's limits count only permits.
    pub(crate) spending: Option<Spending>,
}

impl Ask {
    /// How many of the received permits no longer count against `in-flight`.
    pub(crate) fn finished(self) -> u64 {
        self.received.saturating_sub(self.used.into())
    }

    /// How many of the received permits were used or dropped, and what was spent.
    fn settled(self) -> Option<(u64, Amount)> {
        self.spending.map(|spending| (self.received.saturating_sub(spending.held.into()), spending.spent))
    }
}

/// What the coordinator knows about one node.
#[derive(Debug, Default)]
struct Account {
    request: Ask,
    request_at: UnixMillis,
    /// The permits granted to the node in this round.
    given: u64,
    /// Whether the node's last request for permits was not met. If it withdraws that, it is notified of the next free permit.
    is_refused: bool,
    /// What was charged for the permits that the node has yet to use or drop. Only counted if it reports its spending.
    estimated: Amount,
}

impl Account {
    /// How many permits were granted that the node has not reported as received.
    fn unconfirmed(&self) -> u32 {
        u32::try_from(self.given - self.request.received).unwrap_or(u32::MAX)
    }

    /// Whether the node wants more permits than are on their way to it.
    fn is_open(&self) -> bool {
        self.request.wanted > self.unconfirmed()
    }

    /// Returns what counts against `in-flight`.
    fn in_flight(&self) -> Amount {
        let jobs = i64::from(self.request.used) + i64::from(self.unconfirmed());
        let calls = self.request.spending.map_or(jobs, |it| i64::from(it.calls) + self.estimated.calls);
        Amount { jobs, calls, cost: 0 }
    }

    /// Returns the call that the node wants to make next.
    fn next_call(&self, terms: Terms<'_>) -> Call {
        let Some(spending) = self.request.spending else { return Call { jobs: 1, cost_per_job: 1 } };
        let jobs = spending.jobs_per_call.min(self.request.wanted.saturating_sub(self.unconfirmed())).max(1);
        Call { jobs, cost_per_job: spending.cost_per_job.unwrap_or_else(|| terms.cautious_cost(jobs)) }
    }

    /// Replaces the estimates for the permits that were settled since the last request by what was spent. Returns the
    /// difference, and whether all those permits were dropped.
    fn settle(&mut self, request: Ask) -> (Amount, bool) {
        let Some(((before, spent_before), (settled, spent))) = self.request.settled().zip(request.settled())
        else {
            self.estimated = Amount::default();
            return (Amount::default(), false);
        };
        let open = self.estimated;
        let jobs = open.jobs.min(settled.saturating_sub(before).cast_signed());
        let part = |total: i64| (i128::from(total) * i128::from(jobs) / i128::from(open.jobs.max(1))) as i64;
        let charged = Amount { jobs, calls: part(open.calls), cost: part(open.cost) };
        self.estimated = open - charged;
        (spent - spent_before - charged, jobs > 0 && spent == spent_before)
    }
}

/// The total number of permits granted to a node in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Given {
    pub(crate) node: NodeId,
    pub(crate) round: u64,
    pub(crate) total: u64,
}

/// The coordinator's accounting of permits for one queue.
#[derive(Debug, Default)]
pub(crate) struct Allocator {
    accounts: BTreeMap<NodeId, Account>,
    /// The node that got the last permit. Permits are granted round-robin.
    last: Option<NodeId>,
    /// Whether that permit can still be refunded.
    may_refund: bool,
    /// What the nodes have spent beyond the grants, as far as the budgets have not counted it yet.
    correction: Amount,
    /// Whether a grant has returned unused since then.
    has_unused_grant: bool,
    seat: Seat,
    /// Why the last call was not granted.
    hold: Option<Hold>,
    /// When the refused nodes are notified, unless a permit is granted before.
    notice_at: Option<UnixMillis>,
}

impl Allocator {
    /// Whether a request belongs to an earlier round than the node's account. Either it was delayed on a link that the
    /// node has since replaced, or the node's clock went back.
    pub(crate) fn is_of_earlier_round(&self, node: NodeId, request: Ask) -> bool {
        self.accounts.get(&node).is_some_and(|account| request.round < account.request.round)
    }

    /// Records a node's request.
    pub(crate) fn record_request(&mut self, node: NodeId, request: Ask, now: UnixMillis) {
        if request.received > MAX_RECEIVED {
            return;
        }
        let request = Ask { wanted: request.wanted.min(MAX_WANTED), ..request };
        let account = self.accounts.entry(node).or_default();
        if account.request.round == request.round {
            let (correction, is_unused) = account.settle(request);
            self.correction = self.correction + correction;
            self.has_unused_grant |= is_unused;
        } else {
            account.estimated = Amount::default();
        }
        // In a new round, or if this coordinator has not seen the earlier grants, count on from the node's
        // total.
        if account.request.round != request.round || account.given < request.received {
            account.given = request.received;
        }
        (account.request, account.request_at) = (request, now);
    }

    /// Returns the grant to `node` if the node has not confirmed receiving all of it.
    pub(crate) fn unconfirmed_for(&self, node: NodeId) -> Option<Given> {
        let account = self.accounts.get(&node).filter(|account| account.unconfirmed() > 0)?;
        Some(Given { node, round: account.request.round, total: account.given })
    }

    /// Returns the last grant of each node that has leases or permits. Repeating it repairs its loss, and makes a node that has
    /// restarted report which leases it still has.
    pub(crate) fn grants_in_use(&self) -> Vec<Given> {
        let grant = |node: &NodeId| {
            let account = &self.accounts[node];
            Given { node: *node, round: account.request.round, total: account.given }
        };
        self.users().map(grant).collect()
    }

    /// Whether any node wants permits that it has not been given, or awaits the notice of one.
    pub(crate) fn has_demand(&self) -> bool {
        self.accounts.values().any(|account| account.is_open() || account.is_refused)
    }

    /// Refunds a node's last permit, which it has not used, so that it does not count against the rates. Does nothing if
    /// the queue has got another permit since.
    pub(crate) fn refund(&mut self, node: NodeId) {
        if self.last == Some(node) && self.unconfirmed_for(node).is_none() && self.may_refund {
            (self.correction, self.may_refund) = (self.correction - Amount::call(1, 1), false);
        }
        self.has_unused_grant = true;
    }

    /// Whether this node has given a permit since it became the coordinator.
    pub(crate) fn has_given(&self) -> bool {
        self.last.is_some()
    }

    /// Drops the accounts because another node has become the coordinator. They would be wrong if this node became the
    /// coordinator again.
    ///
    /// If this node has granted nothing, it keeps the requests received since `recently`: other nodes may learn before
    /// this one that it is the next coordinator.
    pub(crate) fn resign(&mut self, budgets: &mut Budgets, terms: Terms<'_>, recently: UnixMillis) {
        let has_given = self.last.take().is_some();
        self.accounts.retain(|_, account| !has_given && account.request_at > recently);
        (self.correction, self.hold) = (Amount::default(), None);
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

    pub(crate) fn has_accounts(&self) -> bool {
        !self.accounts.is_empty()
    }

    /// Returns the nodes that have leases or permits.
    pub(crate) fn users(&self) -> impl Iterator<Item = &NodeId> {
        let is_using = |account: &Account| account.request.used > 0 || account.unconfirmed() > 0;
        self.accounts.iter().filter(move |(_, account)| is_using(account)).map(|(node, _)| node)
    }

    /// Closes the accounts of the nodes for which `is_here` returns false. `is_here` also gets the time of the node's
    /// last message.
    pub(crate) fn keep_only(&mut self, is_here: impl Fn(&NodeId, UnixMillis) -> bool) {
        self.accounts.retain(|node, account| is_here(node, account.request_at));
    }

    fn in_flight(&self) -> Amount {
        self.accounts.values().map(Account::in_flight).fold(Amount::default(), |sum, amount| sum + amount)
    }

    /// Whether the queue has nothing in its budgets.
    pub(super) fn is_idle(&self) -> bool {
        let in_flight = self.in_flight();
        in_flight == Amount::default() && self.seat.is_vacant()
    }

    /// Why the last call was not granted.
    pub(crate) fn hold(&self) -> Option<Hold> {
        self.hold
    }

    /// Has the budgets count what the nodes have reported.
    pub(crate) fn settle(&mut self, budgets: &mut Budgets, terms: Terms<'_>) {
        if std::mem::take(&mut self.has_unused_grant) {
            budgets.note_unused_grant(terms, &mut self.seat);
        }
        if self.correction != Amount::default() {
            budgets.correct(terms, std::mem::take(&mut self.correction));
        }
        let in_flight = self.in_flight();
        budgets.count_in_flight(terms, &mut self.seat, in_flight);
    }

    /// Lets other queues have their turns, while the coordinator may grant this one nothing.
    pub(crate) fn stand_back(&mut self, budgets: &mut Budgets, terms: Terms<'_>) {
        self.hold = None;
        budgets.leave_lines(terms, &mut self.seat);
    }

    /// Grants as many permits as are wanted and allowed, round-robin among the nodes. If more are allowed, notifies the nodes that
    /// were refused.
    pub(crate) fn give(&mut self, budgets: &mut Budgets, terms: Terms<'_>) -> Vec<Given> {
        let (mut given, mut waiting) = (BTreeMap::<NodeId, Given>::new(), Waiting::ForPermit);
        let mut in_flight = self.in_flight();
        self.hold = None;
        while let Some(node) = self.next_round_robin() {
            let account = self.accounts.get_mut(&node).expect("it is its turn");
            let call = account.next_call(terms);
            let jobs = match budgets.check(terms, &mut self.seat, call, waiting) {
                Ok(jobs) => jobs,
                Err(hold) => {
                    (self.hold, self.notice_at) = (Some(hold), None);
                    return given.into_values().collect();
                }
            };
            let call = Amount::call(jobs, call.cost_per_job);
            (account.given, account.is_refused) = (account.given + u64::from(jobs), false);
            if account.request.spending.is_some() {
                account.estimated = account.estimated + call;
            }
            given.insert(node, Given { node, round: account.request.round, total: account.given });
            in_flight = in_flight + Amount { cost: 0, ..call };
            budgets.grant(terms, call);
            budgets.count_in_flight(terms, &mut self.seat, in_flight);
            budgets.take_turn(terms, &mut self.seat, call);
            (self.last, self.may_refund, waiting) = (Some(node), true, Waiting::InTurn);
        }
        given.extend(self.notify(budgets, terms).into_iter().map(|notice| (notice.node, notice)));
        given.into_values().collect()
    }

    /// Returns the notices for the refused nodes, if they are due. A notice is a grant without permits.
    fn notify(&mut self, budgets: &mut Budgets, terms: Terms<'_>) -> Vec<Given> {
        let call = Call { jobs: 1, cost_per_job: 1 };
        if self.has_demand() {
            self.hold = budgets.check(terms, &mut self.seat, call, Waiting::Passively).err();
        }
        let delay = match self.hold {
            None => self.has_demand().then_some(NOTICE_DELAY),
            Some(hold) => (hold.draw > 0).then_some(SHARED_NOTICE_DELAY),
        };
        self.notice_at =
            delay.map(|delay| self.notice_at.unwrap_or(UnixMillis::NEVER).min(terms.now + delay));
        let is_due = self.notice_at.take_if(|at| *at <= terms.now).is_some();
        if is_due || self.hold.is_none() {
            self.stand_back(budgets, terms);
        }
        if is_due { self.take_notices() } else { Vec::new() }
    }

    fn take_notices(&mut self) -> Vec<Given> {
        let notice = |(&node, account): (&NodeId, &mut Account)| {
            std::mem::take(&mut account.is_refused).then_some(Given {
                node,
                round: account.request.round,
                total: account.given,
            })
        };
        self.accounts.iter_mut().filter_map(notice).collect()
    }

    /// Returns when the next permit or notice is due, unless an event will tell.
    pub(crate) fn next_at(&self) -> Option<UnixMillis> {
        let permit_at = self.hold.filter(|hold| !hold.is_behind).and_then(|hold| hold.until);
        permit_at.into_iter().chain(self.notice_at).min()
    }

    /// Returns the next node after `last` that wants a permit, wrapping around.
    fn next_round_robin(&self) -> Option<NodeId> {
        let open = |node: &NodeId| self.accounts[node].is_open();
        let after = self.accounts.keys().filter(|node| Some(**node) > self.last).find(|node| open(node));
        after.or_else(|| self.accounts.keys().find(|node| open(node))).copied()
    }

    /// Whether a node wants permits that it has not been given.
    pub(crate) fn has_demand_from(&self, node: NodeId) -> bool {
        self.accounts.get(&node).is_some_and(Account::is_open)
    }

    /// Records that a node's request was not met, so that the node is notified of the next free permit.
    pub(crate) fn note_refused(&mut self, node: NodeId) {
        let Some(account) = self.accounts.get_mut(&node) else { return };
        account.is_refused = true;
        if account.request.is_try {
            account.request.wanted = account.unconfirmed();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;
    use crate::engine::api::policy::values::Rate;
    use crate::engine::runtime::QueueId;
    use crate::engine::store::queue::limits::{Draw, Draws, Limits, Share, Unit};

    fn draws(per_sec: u64, in_flight: Option<u32>) -> Draws {
        let own =
            Limits { rate: Some(Rate { jobs: per_sec as u32, per: 1 }), in_flight, ..Limits::default() };
        Draws {
            list: [Draw { name: b"q"[..].into(), limits: own, unit: Unit::Jobs }].into(),
            customer: 0,
            own,
        }
    }

    fn give(allocator: &mut Allocator, budgets: &mut Budgets, draws: &Draws, now: u64) -> Vec<Given> {
        let terms = Terms { queue_id: QueueId(0), draws, share: Share::WHOLE, now: UnixMillis(now) };
        allocator.settle(budgets, terms);
        allocator.give(budgets, terms)
    }

    /// A node whose workers take jobs as soon as they may, and its link to the coordinator, which delays all messages.
    #[derive(Default)]
    struct Node {
        ask: Ask,
        workers: u32,
        asks: VecDeque<(u64, Ask)>,
        answers: VecDeque<(u64, u64)>,
    }

    #[derive(Clone, Debug)]
    enum Event {
        /// This many workers of a node want a job.
        Want(usize, u32),
        /// This many workers of a node finish their jobs.
        Done(usize, u32),
        /// The messages in transit to and from a node are lost.
        Reset(usize),
    }

    fn event() -> impl Strategy<Value = (u64, Event)> {
        let node = 0..3usize;
        let event = prop_oneof![
            5 => (node.clone(), 1..20u32).prop_map(|(node, count)| Event::Want(node, count)),
            5 => (node.clone(), 1..20u32).prop_map(|(node, count)| Event::Done(node, count)),
            1 => node.prop_map(Event::Reset),
        ];
        (0..30u64, event)
    }

    fn id(node: usize) -> NodeId {
        NodeId::from_bytes([node as u8 + 1; 20])
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(256)))]
        #[test]
        fn permits_stay_within_the_limits(
            events in prop::collection::vec(event(), 1..200),
            per_sec in 1..2000u64,
            in_flight in 1..30u32,
            latency in 0..5u64,
        ) {
            let (draws, mut budgets) = (draws(per_sec, Some(in_flight)), Budgets::new(Default::default()));
            let (mut allocator, mut nodes) = (Allocator::default(), [(); 3].map(|()| Node::default()));
            let mut deliveries: Vec<u64> = Vec::new();
            let mut events = events.into_iter();
            let (mut now, mut next) = (1_000_000, events.next());
            let mut left = 300;
            while next.is_some() || left > 0 {
                now += 1;
                left -= u32::from(next.is_none()).min(left);
                while let Some((wait, event)) = &next {
                    if *wait > 0 {
                        next = Some((wait - 1, event.clone()));
                        break;
                    }
                    match *event {
                        Event::Want(node, count) => nodes[node].workers += count,
                        Event::Done(node, count) => {
                            nodes[node].ask.used = nodes[node].ask.used.saturating_sub(count);
                        }
                        Event::Reset(node) => {
                            nodes[node].asks.clear();
                            nodes[node].answers.clear();
                        }
                    }
                    next = events.next();
                }
                for (at, node) in nodes.iter_mut().enumerate() {
                    node.ask.wanted = node.workers;
                    node.asks.push_back((now + latency, node.ask));
                    while node.asks.front().is_some_and(|(due, _)| *due <= now) {
                        allocator.record_request(id(at), node.asks.pop_front().expect("it is there").1, UnixMillis(0));
                        let again = allocator.unconfirmed_for(id(at));
                        node.answers.extend(again.map(|given| (now + latency, given.total)));
                    }
                }
                for given in give(&mut allocator, &mut budgets, &draws, now) {
                    let at = (0..3).find(|at| id(*at) == given.node).expect("a node");
                    nodes[at].answers.push_back((now + latency, given.total));
                }
                for node in &mut nodes {
                    while node.answers.front().is_some_and(|(due, _)| *due <= now) {
                        let total = node.answers.pop_front().expect("it is there").1;
                        let fresh = total - node.ask.received;
                        node.ask.received = total;
                        // Each is used at once, or counts as used until it is.
                        node.ask.used += fresh as u32;
                        node.workers = node.workers.saturating_sub(fresh as u32);
                        deliveries.extend((0..fresh).map(|_| now));
                    }
                }
                let out: u32 = nodes.iter().map(|node| node.ask.used).sum();
                prop_assert!(out <= in_flight, "{out} jobs are in flight");
            }
            // Any interval has at most as many deliveries as the rate allows, plus one, plus the burst tolerance and
            // the message latency.
            for (first, begin) in deliveries.iter().enumerate() {
                for (last, end) in deliveries.iter().enumerate().skip(first) {
                    let most = (end - begin + 100 + 2 * latency) * per_sec / 1000 + 2;
                    prop_assert!((last - first) as u64 <= most, "{} in {} ms", last - first + 1, end - begin);
                }
            }
        }
    }

    #[test]
    fn the_rate_is_reached_despite_late_timers_and_messages() {
        for per_sec in [2, 10, 100, 3000] {
            let (draws, mut budgets) = (draws(per_sec, None), Budgets::new(Default::default()));
            let (mut allocator, mut ask, mut now) = (Allocator::default(), Ask::default(), 1_000_000);
            while now < 1_020_000 {
                // The coordinator runs slightly late, and learns slightly later that workers are waiting again.
                let due = allocator.next_at().map_or(0, |at| at.0);
                now = (now + 2).max(due + 1);
                ask.wanted = 100;
                allocator.record_request(id(0), ask, UnixMillis(0));
                ask.received += give(&mut allocator, &mut budgets, &draws, now)
                    .first()
                    .map_or(0, |given| given.total - ask.received);
            }
            assert!(ask.received * 100 >= 95 * 20 * per_sec, "{} of {} a second", ask.received, 20 * per_sec);
        }
    }
}
