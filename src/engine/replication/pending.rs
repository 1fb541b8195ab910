//! Lists the new jobs that wait for their replicas, with the terms of each wait. `replica_wait.rs` runs the waits.

use std::collections::BTreeMap;

use crate::engine::api::ClientId;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::slot_map::SlotMap;
use crate::engine::store::{Job, Usage};
use crate::types::{KeyMark, Millis, NodeSet, UnixMillis};

/// The terms on which a new job waits for its replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaWait {
    pub(crate) requester: Requester,
    /// When the producer's timeout passes.
    pub(crate) deadline: UnixMillis,
    /// The fewest replicas that the producer accepts. They suffice if no other node can store one.
    pub(crate) min_replicas: u32,
    /// From this time on, `min_replicas` also suffice if other nodes are merely silent.
    pub(crate) min_suffices_at: UnixMillis,
    /// When the replicas were last sent, or `None` if they must be sent again at once.
    pub(crate) asked_at: Option<UnixMillis>,
    /// How long a slow link takes for the job, or for its whole batch.
    pub(crate) sending: Millis,
    /// The nodes that have refused a replica. The job does not wait for them.
    pub(crate) refused_by: NodeSet,
    /// Whether the job counts against its queue's length limit while it waits.
    pub(crate) reserves_capacity: bool,
}

/// All jobs that wait for replicas.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    by_job: SlotMap<ReplicaWait>,
    /// The capacity that these jobs have reserved in their queues.
    reserved: BTreeMap<QueueId, Usage>,
}

impl Pending {
    pub(crate) fn clear(&mut self) {
        *self = Pending::default();
    }

    /// Returns the waiting jobs, in the order of their slots.
    pub(crate) fn jobs(&self) -> Vec<JobIndex> {
        self.by_job.iter().map(|(job, _)| job).collect()
    }

    /// Returns the wait of a job, which must be waiting.
    pub(crate) fn of(&self, job: JobIndex) -> ReplicaWait {
        *self.by_job.get(job).expect("the job waits for replicas")
    }

    /// Returns the number of the batch in which a job waits, if any.
    pub(super) fn batch_of(&self, job: JobIndex) -> Option<u64> {
        match self.by_job.get(job)?.requester {
            Requester::Batch(batch) => Some(batch),
            _ => None,
        }
    }

    /// Whether the job waits for replicas.
    pub(crate) fn is_waited_for(&self, job: JobIndex) -> bool {
        self.by_job.get(job).is_some()
    }

    /// Registers a job's wait, or replaces its terms.
    pub(crate) fn insert(&mut self, index: JobIndex, job: &Job, wait: ReplicaWait) {
        if self.by_job.insert(index, wait).is_none() && wait.reserves_capacity {
            self.reserved.entry(job.queue).or_default().add(job);
        }
    }

    /// Returns the capacity that waiting jobs have reserved in a queue.
    pub(crate) fn reserved_in(&self, queue: QueueId) -> Usage {
        self.reserved.get(&queue).copied().unwrap_or_default()
    }

    /// Unregisters a job's wait, and returns its requester.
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

/// Who is notified when a new job has been created or refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A blocked client, which gets its reply.
    Client(ClientId),
    /// Nobody. Whoever requested the job has already been told that it exists.
    Nobody,
    /// The producers that are looking up this deduplication key.
    KeyLookup(KeyMark),
    /// The batch with this number, to which the job belongs.
    Batch(u64),
}
