//! For each name prefix that workers fetch from, an index of the matching queues, ordered by the age of their oldest
//! job.
//!
//! A queue's *age* is the creation time of its oldest job on any node, as far as this node knows, so a lower value is older. If
//! the queues take turns, a later turn replaces that time. A parked queue (`queue/requester.rs`) counts as having no job.
//!
//! An index exists only while its prefix is in use, and is built in bounded batches. Each job that one of its queues gets
//! schedules a call of [`QueueTable::update_prefixes`]. Deliveries do not, so an entry may be too old. It is corrected when a
//! fetch reaches it.
//!
//! `audit_prefixes` checks that every queue with a deliverable job has an entry that is no younger than its oldest job.

use std::collections::{BTreeMap, BTreeSet};

use super::QueueTable;
use crate::engine::runtime::QueueId;
use crate::engine::store::derived::{
    derived_suffix, is_dead_letter_of, is_derived, is_derived_queue_hidden_from,
};
use crate::engine::store::job_table::JobTable;
use crate::engine::store::queue::Queue;
use crate::engine::store::queue::line::WaiterKey;
use crate::types::{Ctime, UnixMillis};

/// The cost of indexing one queue, measured in visits of slots that do not match.
const SLOTS_PER_MEMBER: usize = 16;
/// What a prefix and each of its queues count against the memory limit.
const PREFIX_BYTES: usize = 512;
const MEMBER_BYTES: usize = 4 * size_of::<Position>();

/// What a queue has for the workers of a prefix, in the order in which they get to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Head {
    /// A job, with the queue's age.
    Job(Ctime),
    Nothing,
}

/// A queue's sort key in an index.
pub(crate) type Position = (Ctime, QueueId);

#[derive(Debug, Default)]
struct Index {
    members: BTreeMap<QueueId, Head>,
    /// The members that have jobs.
    by_age: BTreeSet<Position>,
    /// The first slot that has not been indexed, or `None` once the index is complete.
    unseen: Option<usize>,
    /// Until when workers of this node are known to have wanted jobs.
    wanted_until: UnixMillis,
    /// The clients that are blocked under the prefix, by their tickets, which is their order of arrival.
    waiters: BTreeMap<u64, WaiterKey>,
}

impl Index {
    /// Sets the head of a member, or removes it. Returns by how many members the index grows.
    fn set(&mut self, id: QueueId, head: Option<Head>) -> isize {
        let before = match head {
            Some(head) => self.members.insert(id, head),
            None => self.members.remove(&id),
        };
        if before != head {
            if let Some(Head::Job(age)) = before {
                self.by_age.remove(&(age, id));
            }
            if let Some(Head::Job(age)) = head {
                self.by_age.insert((age, id));
            }
        }
        isize::from(head.is_some()) - isize::from(before.is_some())
    }
}

/// All indexes.
#[derive(Debug, Default)]
pub(super) struct Prefixes {
    indexes: BTreeMap<Box<[u8]>, Index>,
    /// How many prefixes there are of each length.
    lengths: BTreeMap<usize, usize>,
    bytes: usize,
}

impl Prefixes {
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets a queue's head in each index whose prefix matches its name, or removes the queue. Returns false if there is
    /// no such index.
    fn set(&mut self, id: QueueId, name: &[u8], head: impl Fn(&[u8]) -> Option<Head>) -> bool {
        let mut is_member = false;
        for prefix in self.lengths.keys().map_while(|len| name.get(..*len)) {
            if let Some(index) = self.indexes.get_mut(prefix) {
                let growth = index.set(id, head(prefix));
                self.bytes = self.bytes.wrapping_add_signed(growth * MEMBER_BYTES as isize);
                is_member = true;
            }
        }
        is_member
    }

    pub(super) fn remove(&mut self, id: QueueId, name: &[u8]) {
        self.set(id, name, |_| None);
    }

    /// Returns the indexes whose prefixes match `name`.
    fn of<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a Index)> {
        let prefixes = self.lengths.keys().map_while(|len| name.get(..*len));
        prefixes.filter_map(|prefix| Some((prefix, self.indexes.get(prefix)?)))
    }
}

impl QueueTable {
    /// Starts or continues building the index of a prefix, with a budget of about `slots` slot visits. Returns true if
    /// the index is complete.
    pub(crate) fn index_prefix(&mut self, prefix: &[u8], jobs: &JobTable, mut slots: usize) -> bool {
        if !self.prefixes.indexes.contains_key(prefix) {
            self.prefixes.indexes.insert(prefix.into(), Index { unseen: Some(0), ..Index::default() });
            *self.prefixes.lengths.entry(prefix.len()).or_default() += 1;
            self.prefixes.bytes += PREFIX_BYTES + 2 * prefix.len();
        }
        let Some(mut slot) = self.prefixes.indexes[prefix].unseen else { return true };
        while slot < self.slots() && slots > 0 {
            if let Some((id, _)) = self.slot(slot).filter(|(id, _)| self.name(*id).starts_with(prefix)) {
                self.update_prefixes(id, jobs);
                slots = slots.saturating_sub(SLOTS_PER_MEMBER);
            }
            (slot, slots) = (slot + 1, slots.saturating_sub(1));
        }
        let unseen = (slot < self.slots()).then_some(slot);
        self.prefixes.indexes.get_mut(prefix).expect("it was inserted above").unseen = unseen;
        unseen.is_none()
    }

    /// Drops the index of a prefix. Its queues signal their jobs until `update_prefixes` next runs for them.
    pub(crate) fn forget_prefix(&mut self, prefix: &[u8]) {
        let Some(index) = self.prefixes.indexes.remove(prefix) else { return };
        self.prefixes.bytes -= PREFIX_BYTES + 2 * prefix.len() + index.members.len() * MEMBER_BYTES;
        let count = self.prefixes.lengths.get_mut(&prefix.len()).expect("each prefix is counted");
        *count -= 1;
        if *count == 0 {
            self.prefixes.lengths.remove(&prefix.len());
        }
    }

    /// Updates a queue's index entries after its oldest job may have changed.
    pub(crate) fn update_prefixes(&mut self, id: QueueId, jobs: &JobTable) {
        let Some(entry) = &mut self.entries[id.0 as usize] else { return };
        let (name, Some(queue)) = (entry.name.bytes(), &mut entry.queue) else { return };
        queue.line.matches_pattern =
            self.prefixes.set(id, name, |prefix| Some(head_for(prefix, name, queue, jobs)));
    }

    /// Adds a newly created queue to the indexes that match it.
    pub(super) fn add_to_prefixes(&mut self, id: QueueId) {
        if let Some(entry) = &mut self.entries[id.0 as usize]
            && self.prefixes.set(id, entry.name.bytes(), |_| Some(Head::Nothing))
        {
            entry.queue.iter_mut().for_each(|queue| queue.line.matches_pattern = true);
        }
    }

    /// Returns the next queue after `after` that has a job on any node, in the order of the queues' oldest jobs.
    pub(crate) fn next_by_age(
        &mut self,
        prefix: &[u8],
        after: Option<Position>,
        jobs: &JobTable,
    ) -> Option<Position> {
        use std::ops::Bound::{Excluded, Unbounded};
        loop {
            let by_age = &self.prefixes.indexes.get(prefix)?.by_age;
            let (age, id) = *by_age.range((after.map_or(Unbounded, Excluded), Unbounded)).next()?;
            let queue = self.queue(id).expect("a queue leaves the indexes when it is removed");
            if Head::Job(age) == head_for(prefix, self.name(id), queue, jobs) {
                return Some((age, id));
            }
            // The entry is out of date. Correct it and look again.
            self.update_prefixes(id, jobs);
        }
    }

    /// Returns the queues that a prefix matches.
    pub(crate) fn with_prefix(&self, prefix: &[u8]) -> impl Iterator<Item = QueueId> {
        self.prefixes.indexes.get(prefix).into_iter().flat_map(|index| index.members.keys().copied())
    }

    /// Returns those of them that may have a job, oldest first.
    pub(crate) fn with_jobs(&self, prefix: &[u8]) -> impl Iterator<Item = QueueId> {
        self.prefixes.indexes.get(prefix).into_iter().flat_map(|index| index.by_age.iter().map(|(_, id)| *id))
    }

    /// Records that a client has blocked under `prefix`.
    pub(crate) fn add_prefix_waiter(&mut self, prefix: &[u8], ticket: u64, key: WaiterKey) {
        self.prefixes
            .indexes
            .get_mut(prefix)
            .into_iter()
            .for_each(|index| _ = index.waiters.insert(ticket, key));
    }

    pub(crate) fn remove_prefix_waiter(&mut self, prefix: &[u8], ticket: u64, now: UnixMillis) {
        if let Some(index) = self.prefixes.indexes.get_mut(prefix) {
            index.waiters.remove(&ticket);
            index.wanted_until = now;
        }
    }

    pub(crate) fn has_prefix_waiters(&self, prefix: &[u8]) -> bool {
        self.prefixes.indexes.get(prefix).is_some_and(|index| !index.waiters.is_empty())
    }

    /// Returns the client that has waited longest under a prefix for which the queue had a job at its last update, and its
    /// ticket.
    pub(crate) fn first_prefix_waiter(&self, id: QueueId) -> Option<(u64, WaiterKey)> {
        let has_job = |index: &Index| matches!(index.members.get(&id), Some(Head::Job(_)));
        let indexes =
            self.prefixes.of(self.name(id)).filter(|(_, index)| !index.waiters.is_empty() && has_job(index));
        indexes
            .filter_map(|(_, index)| index.waiters.first_key_value())
            .map(|(ticket, key)| (*ticket, *key))
            .min()
    }

    /// Returns how many clients wait for a queue: those in its line, and those whose pattern matches it.
    #[inline]
    pub(crate) fn blocked(&self, id: QueueId, queue: &Queue, jobs: &JobTable) -> u32 {
        if self.prefixes.indexes.is_empty() {
            return queue.line.len();
        }
        let name = self.name(id);
        let shown = self.prefixes.of(name).filter(|(prefix, _)| !is_hidden_from(prefix, name, queue, jobs));
        queue.line.len() + shown.map(|(_, index)| index.waiters.len() as u32).sum::<u32>()
    }

    /// Whether a queue has a next job that a pattern must not get.
    pub(crate) fn hides_next_job(&self, prefix: &[u8], id: QueueId, jobs: &JobTable) -> bool {
        self.queue(id)
            .is_some_and(|queue| !queue.is_empty() && is_hidden_from(prefix, self.name(id), queue, jobs))
    }

    /// The prefixes in use that match a queue's name.
    pub(crate) fn prefixes_of<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.prefixes.of(name).map(|(prefix, _)| prefix)
    }

    /// Records that local workers want jobs under `prefix` until `until`.
    pub(crate) fn want_prefix(&mut self, prefix: &[u8], until: UnixMillis) {
        self.prefixes.indexes.get_mut(prefix).into_iter().for_each(|index| index.wanted_until = until);
    }

    /// Whether a worker has wanted jobs of this queue through a pattern since `since`.
    pub(crate) fn is_wanted_by_pattern(&self, id: QueueId, since: UnixMillis, jobs: &JobTable) -> bool {
        let (name, Some(queue)) = (self.name(id), self.queue(id)) else { return false };
        let is_wanted = |index: &Index| index.wanted_until >= since || !index.waiters.is_empty();
        self.prefixes
            .of(name)
            .any(|(prefix, index)| is_wanted(index) && !is_hidden_from(prefix, name, queue, jobs))
    }

    /// Checks the invariant in the module comment for every complete index.
    pub(crate) fn audit_prefixes(&self, jobs: &JobTable) -> Result<(), String> {
        for (id, queue) in (0..self.slots()).filter_map(|slot| self.slot(slot)) {
            let name = self.name(id);
            for (prefix, index) in self.prefixes.of(name).filter(|(_, index)| index.unseen.is_none()) {
                let is_found = index.members.get(&id).is_some_and(|head| {
                    *head <= local_head_for(prefix, name, queue, jobs)
                        || queue.is_purging()
                        || derived_suffix(name).is_some()
                        || queue.policy().is_dead_queue()
                });
                if !is_found || !queue.line.matches_pattern {
                    return Err(format!("queue {id:?} is missing from the index of a prefix"));
                }
            }
        }
        Ok(())
    }
}

/// Returns what the workers of a prefix can get of a queue, on any node. Another node reports no hidden job to them.
fn head_for(prefix: &[u8], name: &[u8], queue: &Queue, jobs: &JobTable) -> Head {
    let is_open = || !queue.is_parked() && (queue.is_empty() || !is_hidden_from(prefix, name, queue, jobs));
    let remote = queue.oldest_elsewhere(jobs).filter(|_| is_open());
    remote
        .map_or(Head::Nothing, |oldest| Head::Job(queue.turn_for(oldest)))
        .min(local_head_for(prefix, name, queue, jobs))
}

fn local_head_for(prefix: &[u8], name: &[u8], queue: &Queue, jobs: &JobTable) -> Head {
    let is_open =
        !queue.is_parked() && queue.transferable_count() > 0 && !is_hidden_from(prefix, name, queue, jobs);
    let oldest = is_open.then(|| queue.oldest(jobs)).flatten();
    oldest.map_or(Head::Nothing, |job| Head::Job(queue.turn_for(jobs[job].ctime)))
}

/// Whether a queue is hidden from a pattern, because its next job is a dead letter or a status check.
///
/// - A queue with a suffix like `.dead` is hidden unless the pattern reaches into that suffix. It may also hold ordinary
///   jobs, so the next job must be derived: made by the server from another job.
/// - A queue that `dead-queue` names is hidden if its next job has failed in one of the pattern's own queues.
///
/// Derived jobs are in no group. The first job without a group decides, since it may go while a group's job waits for its vote.
fn is_hidden_from(prefix: &[u8], name: &[u8], queue: &Queue, jobs: &JobTable) -> bool {
    let next = || queue.iter(jobs).next().map(|job| jobs.extras_at(job));
    queue.policy().is_dead_queue() && next().is_some_and(|extras| is_dead_letter_of(prefix, extras))
        || is_derived_queue_hidden_from(prefix, name) && next().is_none_or(is_derived)
}
