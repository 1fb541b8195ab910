//! Makes the jobs of a pipeline deliverable in the order in which they were added, although their replicas may be confirmed
//! in another.
//!
//! A *pipeline* is a list of waiting jobs that have the same connection, queue and demand for replicas. A job that has its
//! replicas is *held* until it is the first of its pipeline. That delays no reply, because a connection gets its replies in
//! order anyway.

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::engine::api::{ClientId, Effects};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::slot_map::SlotMap;
use crate::engine::store::{Due, Store};
use crate::engine::timeouts::{ATTEMPT_INTERVAL, REPLICA_TIMEOUT};

/// What the jobs of one pipeline have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Pipeline {
    connection: u32,
    queue: QueueId,
    replicate: u8,
    min_replicas: u8,
    waits_for_disks: bool,
}

/// A job's place in its pipeline.
#[derive(Clone, Copy, Debug)]
struct Entry {
    pipeline: Pipeline,
    previous: Option<JobIndex>,
    next: Option<JobIndex>,
    is_held: bool,
}

/// All pipelines, as doubly linked lists.
#[derive(Debug, Default)]
pub(in crate::engine::replication) struct Pipelines {
    entries: SlotMap<Entry>,
    last: HashMap<Pipeline, JobIndex, FixedState>,
}

impl Pipelines {
    /// Appends a new job of `client`. A job of an ordered group is left out, because its sequence number orders it.
    #[inline]
    pub(in crate::engine::replication) fn push(
        &mut self,
        store: &Store,
        index: JobIndex,
        client: ClientId,
        min_replicas: u32,
    ) {
        if store.jobs.lacks_sequence_number(index) {
            return;
        }
        let job = &store.jobs[index];
        let pipeline = Pipeline {
            connection: client.connection(),
            queue: job.queue,
            replicate: job.replicate(),
            min_replicas: min_replicas as u8,
            waits_for_disks: job.waits_for_disks(),
        };
        let previous = self.last.insert(pipeline, index);
        if let Some(previous) = previous {
            self.entry(previous).next = Some(index);
        }
        self.entries.insert(index, Entry { pipeline, previous, next: None, is_held: false });
    }

    /// Takes a job out of its pipeline, if it is in one. If that makes a held job the first, its timer fires at once.
    #[inline]
    pub(in crate::engine::replication) fn remove(&mut self, store: &mut Store, index: JobIndex) {
        let Some(Entry { pipeline, previous, next, .. }) = self.entries.remove(index) else { return };
        if let Some(previous) = previous {
            self.entry(previous).next = next;
        }
        match (previous, next) {
            (_, Some(next)) => {
                let entry = self.entry(next);
                entry.previous = previous;
                if entry.is_held && previous.is_none() {
                    store.set_due(next, Due::Attempt(store.now));
                }
            }
            (Some(previous), None) => _ = self.last.insert(pipeline, previous),
            (None, None) => _ = self.last.remove(&pipeline),
        }
    }

    fn entry(&mut self, index: JobIndex) -> &mut Entry {
        self.entries.get_mut(index).expect("a job leaves its pipeline together with its links")
    }
}

impl Replicator {
    /// Ends the wait of a job that has enough replicas, and of the held jobs behind it. Holds the job instead if an earlier
    /// one of its pipeline still waits.
    #[inline]
    pub(super) fn activate_in_order(&mut self, local: &mut Local, mut index: JobIndex, out: &mut Effects) {
        loop {
            let next = match self.pipelines.entries.get(index) {
                Some(Entry { previous: Some(_), .. }) => return self.hold(local, index),
                entry => entry.and_then(|entry| entry.next),
            };
            self.on_replicated(local, index, out);
            let is_held =
                |next: &JobIndex| self.pipelines.entries.get(*next).is_some_and(|entry| entry.is_held);
            match next.filter(is_held) {
                Some(next) if self.has_enough_replicas(local, next) => index = next,
                _ => return,
            }
        }
    }

    /// Makes a job wait for the earlier ones of its pipeline.
    ///
    /// Two seconds after it was added, it passes those that still lack their replicas, since they may never get them.
    #[inline(never)]
    fn hold(&mut self, local: &mut Local, index: JobIndex) {
        let store = &mut local.store;
        store.set_due(index, Due::Attempt(store.now + ATTEMPT_INTERVAL));
        // A job is held at least once, because after a stall of all peers the next confirmations are about to arrive.
        let was_held = std::mem::replace(&mut self.pipelines.entry(index).is_held, true);
        if was_held && self.pending.of(index).min_suffices_at + REPLICA_TIMEOUT <= store.now {
            while let Some(previous) = self.pipelines.entry(index).previous
                && !self.has_enough_replicas(local, previous)
            {
                self.pipelines.remove(&mut local.store, previous);
            }
        }
    }
}
