//! The permit allocator that the coordinator of a limited queue runs. It decides which node may deliver how many jobs.
//!
//! A permit is the right to deliver one job to a worker. The coordinator grants permits to the nodes, including itself,
//! as their workers ask for jobs, and never more than the limits allow:
//!
//! * `rate`: permits are evenly spaced, with a burst tolerance of [`AHEAD`] (the generic cell rate algorithm);
//! * `in-flight`: permits that are in transit or unused count like jobs that workers have.
//!
//! Messages can be lost when a link fails, so both sides send cumulative totals. A node reports how many permits it has
//! received since its first request, and the coordinator how many it has granted.

use std::collections::BTreeMap;

use crate::types::{Millis, NodeId, UnixMillis};

/// How much earlier than its evenly spaced time a permit may be granted. It must exceed the delays of timers and
/// messages, or the rate is never reached.
pub(crate) const AHEAD_MILLIS: u64 = 100;
const AHEAD: u64 = AHEAD_MILLIS * NANOS_PER_MS;
const NANOS_PER_MS: u64 = 1_000_000;
/// How long a permit must be free before refused nodes are notified. The worker that has freed it often asks for it at once.
pub(super) const NOTICE_DELAY: Millis = Millis(2);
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
}

impl Ask {
    /// How many of the received permits no longer count against `in-flight`.
    pub(crate) fn finished(self) -> u64 {
        self.received.saturating_sub(self.used.into())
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
}

/// The limits that this coordinator enforces. During a network partition, each side gets only its share of the queue's
/// limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    /// The interval between two permits. Zero means no rate limit.
    pub(crate) nanos_apart: u64,
    /// How much longer that interval is than at the whole rate. This part must pass before a permit, and the rest after
    /// it, so that a permit from a small share does not stop the queue once the share has grown.
    pub(crate) extra_nanos: u64,
    /// The maximum number of jobs in flight.
    pub(crate) in_flight: u32,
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
    /// When the next permit would be due at the whole rate if all were evenly spaced, in nanoseconds since 1970.
    next_due: u64,
    /// The node that got the last permit. Permits are granted round-robin.
    last: Option<NodeId>,
    /// What the last permit has added to `next_due`, unless it was refunded.
    last_cost: u64,
    /// The [`Budget::extra_nanos`] of the last permit.
    last_extra: u64,
    /// The value of `next_due` before the last refund. [`Allocator::resume_pace`] ignores times up to this one as
    /// outdated.
    refunded: u64,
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

    /// Returns all grants that their nodes have not fully confirmed.
    pub(crate) fn unconfirmed(&self) -> Vec<Given> {
        self.accounts.keys().filter_map(|node| self.unconfirmed_for(*node)).collect()
    }

    /// Whether any node wants permits that it has not been given, or awaits the notice of one.
    pub(crate) fn has_demand(&self) -> bool {
        self.accounts.values().any(|account| account.is_open() || account.is_refused)
    }

    /// Refunds a node's last permit, which it has not used, so that it does not count against the rate. Does nothing if
    /// another permit was granted since.
    pub(crate) fn refund(&mut self, node: NodeId) {
        if self.last == Some(node) && self.unconfirmed_for(node).is_none() && self.last_cost > 0 {
            self.refunded = self.next_due;
            self.next_due = self.next_due.saturating_sub(std::mem::take(&mut self.last_cost));
        }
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
    pub(crate) fn resign(&mut self, recently: UnixMillis) {
        let has_given = self.last.take().is_some();
        self.accounts.retain(|_, account| !has_given && account.request_at > recently);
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

    /// Permits that count as jobs in flight.
    pub(crate) fn used(&self) -> u32 {
        let used = |account: &Account| account.request.used.saturating_add(account.unconfirmed());
        self.accounts.values().map(used).fold(0, u32::saturating_add)
    }

    /// Grants as many permits as are wanted and allowed, round-robin among the nodes. If more are allowed, notifies the nodes that
    /// were refused.
    pub(crate) fn give(&mut self, budget: Budget, time: UnixMillis) -> Vec<Given> {
        let (mut used, now) = (self.used(), time.0 * NANOS_PER_MS);
        let mut given: BTreeMap<NodeId, Given> = BTreeMap::new();
        while used < budget.in_flight && (budget.nanos_apart == 0 || self.due(budget) <= now + AHEAD) {
            let Some(node) = self.next_round_robin() else {
                given.extend(self.take_notices(time).into_iter().map(|notice| (notice.node, notice)));
                return given.into_values().collect();
            };
            if budget.nanos_apart > 0 {
                self.next_due = self.due(budget).max(now) + (budget.nanos_apart - budget.extra_nanos);
            }
            let account = self.accounts.get_mut(&node).expect("it is its turn");
            (account.given, account.is_refused) = (account.given + 1, false);
            used += 1;
            given.insert(node, Given { node, round: account.request.round, total: account.given });
            (self.last, self.last_cost, self.last_extra) =
                (Some(node), budget.nanos_apart, budget.extra_nanos);
        }
        self.notice_at = None;
        given.into_values().collect()
    }

    /// Returns the notices that are due while a permit is free. A notice is a grant without permits.
    fn take_notices(&mut self, now: UnixMillis) -> Vec<Given> {
        if !self.has_demand() || now < *self.notice_at.get_or_insert(now + NOTICE_DELAY) {
            return Vec::new();
        }
        self.notice_at = None;
        let notice = |(&node, account): (&NodeId, &mut Account)| {
            std::mem::take(&mut account.is_refused).then_some(Given {
                node,
                round: account.request.round,
                total: account.given,
            })
        };
        self.accounts.iter_mut().filter_map(notice).collect()
    }

    /// Returns when the next permit or notice is due, if a node wants one and the in-flight limit allows it.
    pub(crate) fn next_at(&self, budget: Budget) -> Option<UnixMillis> {
        let is_wanted = self.has_demand() && self.used() < budget.in_flight;
        let permit_at = UnixMillis(self.due(budget).saturating_sub(AHEAD).div_ceil(NANOS_PER_MS));
        is_wanted.then(|| self.notice_at.unwrap_or(permit_at))
    }

    /// When the next permit is due within this budget, in nanoseconds since 1970.
    fn due(&self, budget: Budget) -> u64 {
        self.next_due.saturating_add(budget.extra_nanos)
    }

    /// Until when the permits that were given count against the whole rate.
    pub(crate) fn pace(&self) -> UnixMillis {
        UnixMillis(self.next_due / NANOS_PER_MS)
    }

    /// Until when they count against the share from which the last one was given.
    pub(crate) fn busy_until(&self) -> UnixMillis {
        UnixMillis(self.next_due.saturating_add(self.last_extra) / NANOS_PER_MS)
    }

    /// Stops counting earlier permits against the rate.
    pub(super) fn forget_pace(&mut self) {
        (self.next_due, self.refunded, self.last_extra) = (0, 0, 0);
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

    /// Counts permits that were granted earlier, or by another coordinator, against the rate until `until`.
    pub(crate) fn resume_pace(&mut self, until: UnixMillis) {
        let until = until.0.saturating_mul(NANOS_PER_MS);
        if until > self.refunded.max(self.next_due) {
            (self.next_due, self.last_cost) = (until, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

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
            let budget = Budget { nanos_apart: 1_000_000_000 / per_sec, extra_nanos: 0, in_flight };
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
                for given in allocator.give(budget, UnixMillis(now)) {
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
            let budget = Budget { nanos_apart: 1_000_000_000 / per_sec, extra_nanos: 0, in_flight: u32::MAX };
            let (mut allocator, mut ask, mut now) = (Allocator::default(), Ask::default(), 1_000_000);
            while now < 1_020_000 {
                // The coordinator runs slightly late, and learns slightly later that workers are waiting again.
                let due = allocator.next_at(budget).map_or(0, |at| at.0);
                now = (now + 2).max(due + 1);
                ask.wanted = 100;
                allocator.record_request(id(0), ask, UnixMillis(0));
                ask.received += allocator
                    .give(budget, UnixMillis(now))
                    .first()
                    .map_or(0, |given| given.total - ask.received);
            }
            assert!(ask.received * 100 >= 95 * 20 * per_sec, "{} of {} a second", ask.received, 20 * per_sec);
        }
    }
}
