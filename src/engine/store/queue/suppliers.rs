//! What a node with busy workers knows of the jobs that other nodes have in one queue, and which of its pulls are unanswered
//! (`delivery/routing/watching.rs`).

use std::collections::VecDeque;

use crate::bus::pulls::{Availability, Supply};
use crate::engine::timeouts::longer;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a node reports its supply to the sender of a PULL.
pub(super) const WATCH_LIFETIME: Millis = Millis(30_000);
/// How long the sender relies on that, and after what time it renews the subscription.
const TRUSTED_FOR: Millis = Millis(29_000);
const RENEW_AFTER: Millis = Millis(10_000);
longer!(WATCH_LIFETIME.0, TRUSTED_FOR.0, "a node does not rely on a subscription that has ended");

/// Another node that has jobs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Supplier {
    pub(crate) node: NodeIndex,
    pub(crate) supply: Supply,
    /// Until this time, its jobs do not go before local ones even if they have a higher priority. Set when it has
    /// answered a pull and has only lower priorities left. With many priorities, every few jobs would otherwise need a
    /// pull.
    pub(crate) yields_until: UnixMillis,
    /// How many jobs of the queue had been acknowledged here when it last reported.
    acknowledged: u64,
}

impl Supplier {
    /// Whether a pull may bring a job. `acknowledged` is the queue's current count of acknowledgements on this node.
    ///
    /// A supplier whose jobs are all held is worth a pull if a job was acknowledged here since its report. That may
    /// have released the next job of a group there, and the new report may still be on its way.
    pub(crate) fn is_worth_a_pull(&self, acknowledged: u64) -> bool {
        self.supply.availability == Availability::Ready || self.acknowledged != acknowledged
    }
}

/// A PULL that has not been answered.
#[derive(Clone, Copy, Debug)]
struct OpenPull {
    needed: u32,
    sent_at: UnixMillis,
}

/// The unanswered pulls that went to one node. There may be one for each waiting worker.
#[derive(Clone, Debug)]
struct OpenPulls {
    node: NodeIndex,
    /// Oldest first, and never empty.
    pulls: VecDeque<OpenPull>,
    /// The sum of what they need.
    needed: u64,
}

impl OpenPulls {
    fn pop_if_sent_by(&mut self, sent_by: UnixMillis) -> Option<OpenPull> {
        let pull = self.pulls.pop_front_if(|pull| pull.sent_at <= sent_by)?;
        self.needed -= u64::from(pull.needed);
        Some(pull)
    }
}

/// The other nodes' jobs in one queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Suppliers {
    known: Vec<Supplier>,
    /// When this node last subscribed.
    watched_at: UnixMillis,
    /// The nodes at which it did. Emptied if messages may have been lost, so that it subscribes again.
    watched: NodeSet,
    open_pulls: Vec<OpenPulls>,
    /// How many pulled jobs are still on their way, although their pulls were answered. An at-most-once job arrives
    /// after the answer, because its transfer has two phases.
    following: u32,
}

impl Suppliers {
    #[inline]
    pub(crate) fn all(&self) -> &[Supplier] {
        &self.known
    }

    pub(crate) fn nodes(&self) -> NodeSet {
        self.known.iter().fold(NodeSet::EMPTY, |nodes, supplier| nodes.union(NodeSet::only(supplier.node)))
    }

    /// Whether the other nodes report their supply to this one.
    pub(crate) fn is_watching(&self, now: UnixMillis) -> bool {
        now.since(self.watched_at) < TRUSTED_FOR
    }

    /// Whether this node must subscribe again, if it can do that at `nodes`.
    pub(crate) fn is_renewal_due(&self, nodes: NodeSet, now: UnixMillis) -> bool {
        !self.watched.contains_all(nodes) || now.since(self.watched_at) >= RENEW_AFTER
    }

    /// Records that `nodes` are sent a PULL. Returns true if this node may know nothing of the supply of some.
    pub(crate) fn renew(&mut self, nodes: NodeSet, now: UnixMillis) -> bool {
        if !self.is_watching(now) {
            self.known.clear();
        }
        let is_first = !self.watched.contains_all(nodes) || !self.is_watching(now);
        (self.watched, self.watched_at) = (nodes, now);
        is_first
    }

    /// Records a node's report. Returns true if that node had no ready job before, and has one now.
    pub(crate) fn record(
        &mut self,
        node: NodeIndex,
        supply: Supply,
        acknowledged: u64,
        yields_until: UnixMillis,
    ) -> bool {
        let before = self.known.extract_if(.., |supplier| supplier.node == node).next();
        if supply.availability != Availability::NoJobs {
            self.known.push(Supplier { node, supply, yields_until, acknowledged });
        }
        supply.availability == Availability::Ready
            && before.is_none_or(|before| before.supply.availability != Availability::Ready)
    }

    pub(crate) fn expect_answer(&mut self, node: NodeIndex, needed: u32, now: UnixMillis) {
        let at = self.open_pulls.iter().position(|open| open.node == node).unwrap_or_else(|| {
            self.open_pulls.push(OpenPulls { node, pulls: VecDeque::new(), needed: 0 });
            self.open_pulls.len() - 1
        });
        self.open_pulls[at].pulls.push_back(OpenPull { needed, sent_at: now });
        self.open_pulls[at].needed += u64::from(needed);
    }

    /// Records the answer to a node's oldest open pull, and returns how long it took.
    pub(crate) fn note_answer(&mut self, node: NodeIndex, following: u32, now: UnixMillis) -> Option<Millis> {
        let pull =
            self.open_pulls.iter_mut().find(|open| open.node == node)?.pop_if_sent_by(UnixMillis::NEVER)?;
        self.open_pulls.retain(|open| !open.pulls.is_empty());
        self.following = self.following.saturating_add(following.min(pull.needed));
        Some(now.since(pull.sent_at))
    }

    pub(crate) fn note_import(&mut self) {
        self.following = self.following.saturating_sub(1);
    }

    /// Whether an answer or a job is on its way.
    pub(crate) fn is_awaiting(&self) -> bool {
        !self.open_pulls.is_empty() || self.following > 0
    }

    /// Returns how many jobs may be on their way.
    pub(crate) fn requested(&self) -> u32 {
        let needed: u64 = self.open_pulls.iter().map(|open| open.needed).sum();
        u32::try_from(needed).unwrap_or(u32::MAX).saturating_add(self.following)
    }

    /// Gives up the pulls that were sent until `sent_by`, and returns their receivers.
    pub(crate) fn give_up(&mut self, sent_by: UnixMillis) -> NodeSet {
        self.following = 0;
        let mut overdue = NodeSet::EMPTY;
        self.open_pulls.retain_mut(|open| {
            while open.pop_if_sent_by(sent_by).is_some() {
                overdue.insert(open.node);
            }
            !open.pulls.is_empty()
        });
        overdue
    }

    /// Gives up all pulls, and has the next periodic one go to all nodes.
    pub(crate) fn expect_lost_messages(&mut self) {
        self.give_up(UnixMillis::NEVER);
        self.watched = NodeSet::EMPTY;
    }
}
