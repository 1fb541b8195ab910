//! The jobs that wait for their copies, and the clients that wait with them.

use std::collections::BTreeMap;

use crate::engine::api::ClientId;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::slot_map::SlotMap;
use crate::engine::store::{Job, Usage};
use crate::types::{KeyMark, NodeSet, UnixMillis};

/// A job that waits for its copies, mostly with a client that waits for them too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaWait {
    pub(crate) requester: Requester,
    pub(crate) deadline: UnixMillis,
    /// So many copies are enough if there are no more nodes, or if the others do not answer until `settles_at`.
    pub(crate) min_replicas: u32,
    pub(crate) min_suffices_at: UnixMillis,
    /// The nodes that have said that they have no room, and are not waited for.
    pub(crate) refused_by: NodeSet,
    /// Whether the job counts against the length limit of its queue meanwhile.
    pub(crate) reserves_capacity: bool,
}

/// All jobs that wait for copies, and their clients.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    by_job: SlotMap<ReplicaWait>,
    /// The room that these jobs have reserved in queues.
    reserved: BTreeMap<QueueId, Usage>,
}

impl Pending {
    pub(crate) fn clear(&mut self) {
        *self = Pending::default();
    }

    /// The jobs that wait for copies, in the order of their slots.
    pub(crate) fn jobs(&self) -> Vec<JobIndex> {
        self.by_job.iter().map(|(job, _)| job).collect()
    }

    /// What is known of a job that waits for copies.
    pub(crate) fn of(&self, job: JobIndex) -> ReplicaWait {
        *self.by_job.get(job).expect("the job waits for replicas")
    }

    /// The batch of a job that waits for copies together with others.
    pub(super) fn batch_of(&self, job: JobIndex) -> Option<u64> {
        match self.by_job.get(job)?.requester {
            Requester::Batch(batch) => Some(batch),
            _ => None,
        }
    }

    /// Whether the job waits for copies.
    pub(crate) fn is_waited_for(&self, job: JobIndex) -> bool {
        self.by_job.get(job).is_some()
    }

    /// A job waits, from now on or on other terms.
    pub(crate) fn insert(&mut self, index: JobIndex, job: &Job, wait: ReplicaWait) {
        if self.by_job.insert(index, wait).is_none() && wait.reserves_capacity {
            self.reserved.entry(job.queue).or_default().add(job);
        }
    }

    /// The jobs that will enter a limited queue as soon as they have their replicas.
    pub(crate) fn reserved_in(&self, queue: QueueId) -> Usage {
        self.reserved.get(&queue).copied().unwrap_or_default()
    }

    pub(crate) fn remove(&mut self, index: JobIndex, job: &Job) -> Requester {
        let Some(wait) = self.by_job.remove(index) else { return Requester::Nobody };
        if wait.reserves_capacity
            && let Some(usage) = self.reserved.get_mut(&job.queue)
        {
            usage.remove(job);
            if usage.jobs == 0 {
                self.reserved.remove(&job.queue);
            }
        }
        wait.requester
    }
}

/// Who hears that the job exists, or that it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A client, whose reply this is.
    Client(ClientId),
    /// Nobody: whoever wanted the job has been told that it exists.
    Nobody,
    /// Those who look for the job with this key.
    KeyLookup(KeyMark),
    /// The jobs that were added together with it, in the batch with this number.
    Batch(u64),
}
