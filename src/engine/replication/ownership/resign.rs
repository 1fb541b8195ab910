//! Makes a node that was removed from its cluster give up the ownership of its replicated jobs, since the other holders
//! take them over.
//!
//! It keeps them as replicas, and bids for them if it becomes a member again or an operator makes it a cluster of its
//! own.

use super::super::Replicator;
use crate::engine::local::Local;
use crate::engine::store::{Job, JobScan, Phase, Store};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// The pause between two scans. Scans repeat because a command such as NACK makes this node the owner of a job again.
const SCAN_INTERVAL: Millis = Millis(5000);
const JOBS_PER_BATCH: usize = 1000;

/// The state of the scans over a removed node's jobs.
#[derive(Debug, Default)]
pub(crate) struct Resignation {
    scan: JobScan,
    /// When the scan continues, or `None` while this node is a member.
    next_at: Option<UnixMillis>,
}

impl Resignation {
    pub(in crate::engine::replication) fn next_deadline(&self) -> Option<UnixMillis> {
        self.next_at
    }

    /// Starts the first scan, because this node has been removed.
    pub(in crate::engine::replication) fn begin(&mut self, store: &mut Store) {
        *self = Resignation { scan: JobScan::START, next_at: Some(store.now) };
        store.agenda.work_by(store.now);
    }
}

/// Whether this node owns a job that another holder can take over.
fn must_resign(job: &Job) -> bool {
    let others = job.replicas().confirmed().without(NodeSet::only(NodeIndex::MYSELF));
    job.is_owned()
        && !matches!(job.phase, Phase::Ended | Phase::Replicating)
        && !job.is_at_most_once()
        && !others.is_empty()
}

impl Replicator {
    /// Gives up the jobs of the next batch, if that is due. Stops scanning once this node is a member again.
    pub(in crate::engine::replication) fn continue_resigning(&mut self, local: &mut Local) {
        let (resignation, now) = (&mut self.resignation, local.store.now);
        if resignation.next_at.is_none_or(|at| at > now) {
            return;
        }
        if !local.nodes.is_removed() {
            resignation.next_at = None;
            return;
        }
        let owned = resignation.scan.next(
            &local.store.jobs,
            local.store.agenda.scan_slots.take(),
            JOBS_PER_BATCH,
            must_resign,
        );
        if !resignation.scan.is_running() {
            *resignation = Resignation { scan: JobScan::START, next_at: Some(now + SCAN_INTERVAL) };
        }
        for index in owned {
            let job = &local.store.jobs[index];
            local.store.mark_ownership_uncertain(index, job.stage(), job.requeue_at());
            // Plans the bid for what is now a replica.
            self.watch(local, index);
        }
    }
}
