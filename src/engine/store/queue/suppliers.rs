//! What this node knows of the jobs that other nodes have in one queue, and which of those it has pulled
//! (`delivery/routing`).

use crate::bus::routing::{Availability, Pull, Supply};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a watch lasts, and with it a report.
pub(crate) const WATCH_LIFETIME: Millis = Millis(30_000);
/// How far the jobs of two nodes that both have workers may differ in age. Without that margin, nodes that work off one backlog
/// side by side would keep exchanging jobs.
pub(crate) const MAX_LEAD: Millis = Millis(500);

/// This node's subscription to the supply of a queue or a prefix, at all other nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Watch {
    /// When it was last renewed, and the ID of that request. The ID is 0 before the first.
    pub(crate) renewed_at: UnixMillis,
    pub(crate) renewed_by: u64,
    /// The request with which it began. This node knows the supply once that is answered.
    pub(crate) begun_by: u64,
    /// Whether an earlier watch had lapsed by then.
    pub(crate) has_lapsed: bool,
}

/// Another node that has jobs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Supplier {
    pub(crate) node: NodeIndex,
    /// Its last report, less the jobs that were pulled since.
    pub(crate) supply: Supply,
    pub(crate) reported_at: UnixMillis,
    /// Until this time its jobs do not overtake local ones, so that quick workers do not wait for a pull in each fetch.
    pub(crate) yields_until: UnixMillis,
    /// Until this time, or its next report, it is not pulled from again while it is late.
    pub(crate) next_late_pull: UnixMillis,
    /// How many jobs had left the queue here when this node last pulled from it, if it has.
    pub(crate) pulled_at_job: Option<u64>,
    /// How many jobs of the queue had been acknowledged here when it last reported or was pulled from. `None` after
    /// [`Suppliers::reconsider_held_jobs`].
    acknowledged: Option<u64>,
}

impl Supplier {
    /// Returns how many jobs a pull may bring. `acknowledged` is the queue's current count on this node.
    ///
    /// Held jobs are worth a pull after an acknowledgement. It may have released the next job of a group, or a permit for a
    /// whole chunk, and that report would come too late for the worker's next fetch.
    pub(crate) fn jobs(&self, acknowledged: u64) -> u32 {
        match self.supply.availability {
            Availability::Held if self.acknowledged == Some(acknowledged) => 0,
            Availability::Held => self.supply.jobs.max(1),
            _ => self.supply.jobs,
        }
    }
}

/// The other nodes' jobs in one queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Suppliers {
    pub(crate) watch: Watch,
    known: Vec<Supplier>,
    /// The nodes whose offers are neither pulled nor declined yet.
    pub(crate) offers: NodeSet,
    /// How many jobs were pulled in total, and how many of those have arrived or were reported as missing.
    pub(crate) pulled: u64,
    pub(crate) settled: u64,
    /// How many of the others had been reported. A pull may ask for more.
    pub(crate) expected: u32,
    /// The nodes from which they were pulled, and when the last one was.
    pub(crate) pulled_from: NodeSet,
    pub(crate) pulled_at: UnixMillis,
}

impl Suppliers {
    #[inline]
    pub(crate) fn all(&self) -> &[Supplier] {
        &self.known
    }

    /// How many pulled jobs may be on their way.
    pub(crate) fn incoming(&self) -> u32 {
        u32::try_from(self.pulled - self.settled).unwrap_or(u32::MAX)
    }

    /// Records a node's report. Returns the supplier, unless it has no jobs.
    pub(crate) fn record(
        &mut self,
        node: NodeIndex,
        supply: Supply,
        acknowledged: u64,
        now: UnixMillis,
    ) -> Option<&mut Supplier> {
        let before = self.known.extract_if(.., |supplier| supplier.node == node).next();
        let pulled_at_job =
            before.filter(|before| before.supply.jobs > 0).and_then(|before| before.pulled_at_job);
        let supplier = Supplier {
            node,
            supply,
            reported_at: now,
            yields_until: UnixMillis(0),
            next_late_pull: UnixMillis(0),
            pulled_at_job,
            acknowledged: Some(acknowledged),
        };
        (supply.availability != Availability::NoJobs).then(|| self.known.push_mut(supplier))
    }

    /// Records a pull. `acknowledged` counts the queue's acknowledged jobs, and `jobs_out` those that have left it.
    pub(crate) fn note_pull(
        &mut self,
        node: NodeIndex,
        pull: Pull,
        acknowledged: u64,
        jobs_out: u64,
        now: UnixMillis,
    ) {
        self.expected = self.expected.min(self.incoming());
        for supplier in self.known.iter_mut().filter(|supplier| supplier.node == node) {
            self.expected = self.expected.saturating_add(supplier.supply.jobs.min(pull.likely_jobs()));
            supplier.supply.jobs = supplier.supply.jobs.saturating_sub(pull.likely_jobs());
            (supplier.acknowledged, supplier.pulled_at_job) = (Some(acknowledged), Some(jobs_out));
        }
        self.known.retain(|supplier| {
            supplier.supply.jobs > 0 || supplier.supply.availability == Availability::Held
        });
        self.offers.remove(node);
        self.pulled_from.insert(node);
        (self.pulled, self.pulled_at) = (self.pulled + u64::from(pull.jobs()), now);
    }

    /// Makes the jobs that a limit holds worth a pull, because this node has a permit or may get one.
    pub(crate) fn reconsider_held_jobs(&mut self) {
        let with_jobs = self.known.iter_mut().filter(|supplier| supplier.supply.jobs > 0);
        with_jobs.for_each(|supplier| supplier.acknowledged = None);
    }

    pub(crate) fn postpone_late_pull(&mut self, node: NodeIndex, until: UnixMillis) {
        if let Some(supplier) = self.known.iter_mut().find(|supplier| supplier.node == node) {
            supplier.next_late_pull = until;
        }
    }

    /// Records that so many jobs of `node` have arrived, or will not.
    pub(crate) fn settle(&mut self, node: NodeIndex, jobs: u32) {
        if self.pulled_from.contains(node) {
            self.settled = self.pulled.min(self.settled + u64::from(jobs));
        }
        if self.settled == self.pulled {
            self.pulled_from = NodeSet::EMPTY;
        }
    }

    /// Stops waiting for the pulled jobs. Returns the nodes from which they were pulled.
    pub(crate) fn give_up(&mut self) -> NodeSet {
        self.settled = self.pulled;
        std::mem::take(&mut self.pulled_from)
    }

    /// Forgets the suppliers for which `keep` returns false.
    pub(crate) fn retain(&mut self, keep: impl FnMut(&Supplier) -> bool) {
        self.known.retain(keep);
    }
}
