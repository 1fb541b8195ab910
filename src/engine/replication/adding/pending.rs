//! Lists the new jobs that wait for their replicas, with the terms of each wait. `replica_wait.rs` runs the waits.

use std::collections::BTreeMap;

use crate::engine::api::ClientId;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::slot_map::SlotMap;
use crate::engine::store::{Job, Store, Usage};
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
    /// Whether every node that can be asked gets a replica. The job still waits only for its own number of them.
    pub(crate) asks_all: bool,
}

/// A job's wait, and the memory that the job took when the wait began.
#[derive(Clone, Copy, Debug)]
struct Entry {
    wait: ReplicaWait,
    bytes: usize,
    is_tentative: bool,
}

/// All jobs that wait for replicas.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    by_job: SlotMap<Entry>,
    /// The memory of those that are tentative (`add_variants/tentative.rs`).
    pub(in crate::engine::replication) tentative_bytes: usize,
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
        self.by_job.get(job).expect("the job waits for replicas").wait
    }

    /// Returns the number of the batch in which a job waits, if any.
    pub(in crate::engine::replication) fn batch_of(&self, job: JobIndex) -> Option<u64> {
        match self.by_job.get(job)?.wait.requester {
            Requester::Batch(batch) => Some(batch),
            _ => None,
        }
    }

    /// Whether the job waits for replicas.
    pub(crate) fn is_waited_for(&self, job: JobIndex) -> bool {
        self.by_job.get(job).is_some()
    }

    /// Registers a job's wait, or replaces its terms.
    pub(crate) fn insert(&mut self, store: &mut Store, index: JobIndex, wait: ReplicaWait) {
        if let Some(entry) = self.by_job.get_mut(index) {
            entry.wait = wait;
            return;
        }
        let job = &store.jobs[index];
        let body = job.body().bytes().map_or(0, <[u8]>::len);
        let bytes = Job::FIXED_BYTES + body + store.jobs.extras(job).bytes().len();
        self.by_job.insert(index, Entry { wait, bytes, is_tentative: job.is_tentative() });
        if job.is_tentative() {
            self.tentative_bytes += bytes;
        }
        if wait.reserves_capacity {
            self.reserved.entry(job.queue).or_default().add(job);
        }
        store.memory.unconfirmed += bytes;
        store.last_new_job_at = store.now;
    }

    /// Records that a tentative job has been stored by another node, and is an ordinary waiting job from now on.
    pub(super) fn end_tentative(&mut self, index: JobIndex) {
        if let Some(entry) = self.by_job.get_mut(index).filter(|entry| entry.is_tentative) {
            entry.is_tentative = false;
            self.tentative_bytes -= entry.bytes;
        }
    }

    /// Returns the capacity that waiting jobs have reserved in a queue.
    pub(crate) fn reserved_in(&self, queue: QueueId) -> Usage {
        self.reserved.get(&queue).copied().unwrap_or_default()
    }

    /// Unregisters a job's wait, and returns its requester.
    pub(crate) fn remove(&mut self, store: &mut Store, index: JobIndex) -> Requester {
        let Some(Entry { wait, bytes, is_tentative }) = self.by_job.remove(index) else {
            return Requester::Nobody;
        };
        store.memory.unconfirmed -= bytes;
        if is_tentative {
            self.tentative_bytes -= bytes;
        }
        let job = &store.jobs[index];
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
