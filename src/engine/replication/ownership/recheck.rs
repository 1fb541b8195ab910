//! Slowly scans the replicas, and reports overdue ones to their owners, at a rate that does not depend on the backlog.
//!
//! A link that comes up starts a full comparison (`repair/resync.rs`). This scan finds the losses that happen without
//! one: a frame that was dropped as corrupt, or DEBUG FLUSHALL at the owner. It also finds out which nodes still own
//! replicas here, so that `takeover.rs` can stop watching the others.
//!
//! A replica is *overdue* if its due time has passed without news from the owner, which answers the report if it knows
//! better or lacks the job.

use super::report;
use crate::engine::local::Local;
use crate::engine::store::{JobScan, Phase};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// The time between two batches of a scan.
const BATCH_INTERVAL: Millis = Millis(1000);
const REPORTS_PER_BATCH: usize = 100;
/// The limits of the time between the starts of two scans, unless a scan itself takes longer.
const MIN_SCAN_INTERVAL: Millis = Millis(5000);
const MAX_SCAN_INTERVAL: Millis = Millis(60_000);

/// The state of the scan, which `takeover.rs` advances whenever it checks the owners.
#[derive(Debug, Default)]
pub(super) struct Recheck {
    /// The owners of the replicas that the scan has visited, or that have arrived since it began.
    pub(super) seen: NodeSet,
    scan: JobScan,
    began_at: UnixMillis,
    next_at: UnixMillis,
}

impl Recheck {
    /// Returns when the running scan continues, if there is one.
    pub(super) fn next_batch_at(&self) -> Option<UnixMillis> {
        self.scan.is_running().then_some(self.next_at)
    }

    /// Scans the next batch if it is due. Returns those of the `watched` nodes that may still own replicas.
    pub(super) fn advance(&mut self, local: &mut Local, watched: NodeSet, holder_timeout: Millis) -> NodeSet {
        let store = &mut local.store;
        let now = store.now;
        if store.jobs.len() == 0 {
            *self = Recheck::default();
            return NodeSet::EMPTY;
        }
        // Neither the next batch nor the next scan is due.
        if self.next_at > now
            || !self.scan.is_running()
                && now.since(self.began_at) < holder_timeout.clamp(MIN_SCAN_INTERVAL, MAX_SCAN_INTERVAL)
        {
            return watched;
        }
        if !self.scan.is_running() {
            (self.scan, self.began_at, self.seen) = (JobScan::START, now, NodeSet::EMPTY);
        }
        self.next_at = now + BATCH_INTERVAL;
        let overdue = self.scan.next(&store.jobs, store.agenda.scan_slots.take(), REPORTS_PER_BATCH, |job| {
            let owner = job.owner().filter(|owner| *owner != NodeIndex::MYSELF && job.phase != Phase::Ended);
            let Some(owner) = owner.filter(|_| job.has_announcing_owner()) else { return false };
            self.seen.insert(owner);
            job.requeue_at() <= now && !job.is_at_most_once()
        });
        for index in overdue {
            report(local, local.store.jobs[index].owner().map_or(NodeSet::EMPTY, NodeSet::only), index);
        }
        if self.scan.is_running() { watched } else { watched.intersection(self.seen) }
    }
}
