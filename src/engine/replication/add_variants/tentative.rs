//! Keeps a keyed job undelivered until another node has stored it.
//!
//! A job of a plain ADDJOB … DEDUP is *tentative* from its creation until its first GOTJOB. Its node may have stalled
//! or be cut off, so that the producer has sent the job to another node. A tentative job therefore keeps waiting after
//! the producer's timeout, and is withdrawn if a receiver of its replica reports another job with the key
//! (`admission/unique/conflicts.rs`).
//!
//! Its node gives no producer its ID. But a holder whose GOTJOB was lost may have, so its replicas are never deleted.
//!
//! Workers cannot remove tentative jobs, so none is created while no peer could store it, or while they take much memory
//! (`admission/unique/backpressure.rs`).

use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::adding::holders::become_holder;
use crate::engine::replication::adding::pending::{ReplicaWait, Requester};
use crate::engine::replication::adding::replica_sender;
use crate::engine::replication::{Replicator, ownership};
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Due, JobFlags, Store};
use crate::types::{JobId, JobImage, Millis, NodeIndex, NodeSet, UnixMillis};

/// The bounds of the time between two attempts after the producer's timeout, which grows with the job's age. Later
/// jobs may wait for this one: those of its group, and all keyed ones while tentative jobs take their share of memory.
const MIN_INTERVAL: Millis = Millis(100);
const MAX_INTERVAL: Millis = Millis(1000);
/// Tentative jobs may take one part in this many of `maxmemory`.
const MEMORY_SHARE: u64 = 8;
/// From this age on, a node stores the replica of a tentative job even if it has paused the queue's input.
const OVERDUE_AGE: Millis = Millis(1000);

impl Replicator {
    /// Whether one more tentative job may be created now.
    #[inline]
    pub(crate) fn has_capacity_for_tentative_job(&self, local: &Local) -> bool {
        let (limit, full) = (local.store.memory.limit, local.nodes.refusing_targets());
        (full.is_empty() || !full.contains_all(local.nodes.expected_targets()))
            && (limit == 0 || self.pending.tentative_bytes as u64 <= limit / MEMORY_SHARE)
    }

    /// Lets a tentative job whose producer has got NOREPL wait for one other holder, without a deadline.
    pub(in crate::engine::replication) fn wait_without_producer(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        out: &mut Effects,
    ) {
        if !local.store.jobs[index].holders().contains(NodeIndex::MYSELF) {
            become_holder(local, index, out);
        }
        self.pipelines.remove(&mut local.store, index);
        let wait = ReplicaWait {
            requester: Requester::Nobody,
            deadline: UnixMillis::NEVER,
            min_replicas: 2,
            min_suffices_at: local.store.now,
            ..self.pending.of(index)
        };
        self.pending.insert(&mut local.store, index, wait);
        self.retry_without_producer(local, index, out);
    }

    /// Sends the replicas of such a job again, or activates it if no other member is left.
    pub(in crate::engine::replication) fn retry_without_producer(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        out: &mut Effects,
    ) {
        if local.nodes.is_alone() {
            return self.on_replicated(local, index, out);
        }
        replica_sender::add_replicas(local, index, 1, out);
        let now = local.store.now;
        let age = now.since(local.store.jobs[index].ctime.millis());
        local.store.set_due(index, Due::Attempt(now + Millis(age.0 / 4).clamp(MIN_INTERVAL, MAX_INTERVAL)));
    }

    /// Drops this node's record of a tentative job, and returns who waited for it. A holder that has stored a replica
    /// takes the job over.
    pub(crate) fn withdraw_tentative(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        out: &mut Effects,
    ) -> Requester {
        let job = &local.store.jobs[index];
        debug_assert!(job.is_tentative());
        let (id, others) = (job.id, job.holders().without(NodeSet::only(NodeIndex::MYSELF)));
        let requester = self.end_wait(local, index);
        local.store.drop_record(index);
        for node in others.iter() {
            ownership::report_no_replica(local, node, id, out);
        }
        requester
    }
}

/// Whether this is the replica of a tentative job that has found no other holder for a while. Refusing it would not keep
/// the job out, since its node never gives up, but would hold up its key and its group.
pub(in crate::engine::replication) fn is_overdue(image: &JobImage<'_>, now: UnixMillis) -> bool {
    image.flags & JobFlags::TENTATIVE.to_wire() != 0 && now.since(image.ctime.millis()) >= OVERDUE_AGE
}

/// Brings the next attempt of a tentative job forward, because a request waits for its key.
pub(crate) fn retry_soon(store: &mut Store, id: &JobId) {
    let Some(index) = store.jobs.find(id) else { return };
    let at = store.jobs[index].requeue_at().min(store.now + MIN_INTERVAL);
    store.set_due(index, Due::Attempt(at));
}

/// Sends `node` a replica that it stores whichever job has the key there.
pub(crate) fn resend_unconditionally(local: &mut Local, index: JobIndex, node: NodeIndex, out: &mut Effects) {
    let is_tentative = local.store.jobs[index].is_tentative();
    local.store.jobs.marks(index).flags_mut().remove(JobFlags::TENTATIVE);
    replica_sender::resend_replica(local, index, node, out);
    if is_tentative {
        local.store.jobs.marks(index).flags_mut().insert(JobFlags::TENTATIVE);
    }
}
