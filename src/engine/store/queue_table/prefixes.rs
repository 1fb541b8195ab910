//! For each name prefix that workers fetch from, an index of the matching queues, ordered by the age of their oldest
//! job.
//!
//! The *members* of an index are its queues. A queue's *age* is the creation time of its oldest job, so a lower value
//! is older. If the queues take turns, a later turn replaces that time. A parked queue (`queue/parking.rs`) counts as having no job.
//!
//! An index exists only while its prefix is in use, and is built in bounded batches. Its queues are *watched*: each job
//! that they get schedules a call of [`QueueTable::update_prefixes`]. Deliveries do not, so an entry may be too old. It
//! is corrected when a fetch reaches it.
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
use crate::engine::store::queue::limiter::Limits;
use crate::engine::store::queue::line::WaiterKey;
use crate::types::{Ctime, UnixMillis};

/// The age of a queue without a deliverable job.
const NO_JOB: Ctime = Ctime(u64::MAX);
/// Replaces that while the queue is parked.
const PARKED: Ctime = Ctime(u64::MAX - 1);
/// The cost of indexing one queue, measured in visits of slots that do not match.
const SLOTS_PER_MEMBER: usize = 16;
/// What a prefix and each of its queues count against the memory limit.
const PREFIX_BYTES: usize = 512;
const MEMBER_BYTES: usize = 4 * size_of::<Position>();

/// A queue's sort key in an index.
pub(crate) type Position = (Ctime, QueueId);

#[derive(Debug, Default)]
struct Index {
    members: BTreeMap<QueueId, Ctime>,
    /// The members that have jobs.
    by_age: BTreeSet<Position>,
    /// The first slot that has not been indexed, or `None` once the index is complete.
    unseen: Option<usize>,
    /// Until when workers of this node are known to have wanted jobs.
    wanted_until: UnixMillis,
    /// The workers that are blocked under the prefix. They wait for all members, but are in the lines of only some.
    waiters: BTreeSet<WaiterKey>,
}

impl Index {
    /// Sets the age of a member, or removes it. Returns by how many members the index grows.
    fn set(&mut self, id: QueueId, age: Option<Ctime>) -> isize {
        let before = match age {
            Some(age) => self.members.insert(id, age),
            None => self.members.remove(&id),
        };
        if before != age {
            before.into_iter().for_each(|before| _ = self.by_age.remove(&(before, id)));
            self.by_age.extend(age.filter(|age| *age < PARKED).map(|age| (age, id)));
        }
        isize::from(age.is_some()) - isize::from(before.is_some())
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

    /// Sets a queue's age in each index whose prefix matches its name, or removes the queue. Returns false if there is
    /// no such index.
    pub(super) fn set(&mut self, id: QueueId, name: &[u8], age: impl Fn(&[u8]) -> Option<Ctime>) -> bool {
        let mut is_member = false;
        for prefix in self.lengths.keys().map_while(|len| name.get(..*len)) {
            if let Some(index) = self.indexes.get_mut(prefix) {
                let growth = index.set(id, age(prefix));
                self.bytes = self.bytes.wrapping_add_signed(growth * MEMBER_BYTES as isize);
                is_member = true;
            }
        }
        is_member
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

    /// Drops the index of a prefix. Its queues stay watched until `update_prefixes` next runs for them.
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
        let is_member = self.prefixes.set(id, name, |prefix| Some(age_for(prefix, name, queue, jobs)));
        queue.line.set_watched(is_member);
    }

    /// Adds a newly created queue to the indexes that match it.
    pub(super) fn add_to_prefixes(&mut self, id: QueueId) {
        if let Some(entry) = &mut self.entries[id.0 as usize]
            && self.prefixes.set(id, entry.name.bytes(), |_| Some(NO_JOB))
        {
            entry.queue.iter_mut().for_each(|queue| queue.line.set_watched(true));
        }
    }

    /// Returns the next queue after `after` that has a deliverable job, in the order of the queues' oldest jobs.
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
            if age == age_for(prefix, self.name(id), queue, jobs) {
                return Some((age, id));
            }
            // The entry is out of date. Correct it and look again.
            self.update_prefixes(id, jobs);
        }
    }

    /// Returns all queues that a prefix matches, or none if there are more than `most`. Leaves out the limited ones if more
    /// than `most_limited` have a limit.
    pub(crate) fn few_with_prefix(
        &self,
        prefix: &[u8],
        most: usize,
        most_limited: usize,
        jobs: &JobTable,
    ) -> Vec<QueueId> {
        let index = self.prefixes.indexes.get(prefix).filter(|index| index.members.len() <= most);
        let (mut plain, mut limited) = (Vec::new(), Vec::new());
        for &id in index.into_iter().flat_map(|index| index.members.keys()) {
            match self.queue(id).filter(|queue| !is_hidden_from(prefix, self.name(id), queue, jobs)) {
                // Its next job may be a dead letter that is hidden from the pattern.
                Some(queue) if queue.policy().is_dead_queue() => {}
                Some(queue) if queue.limiter().is_some() => limited.push(id),
                Some(_) => plain.push(id),
                None => {}
            }
        }
        if limited.len() <= most_limited {
            plain.append(&mut limited);
        }
        plain
    }

    /// Whether the queue of this name has a `rate` or an `in-flight` limit. It need not exist.
    pub(crate) fn is_limited(&self, name: &[u8]) -> bool {
        match self.find_queue(name) {
            Some((_, queue)) => queue.limiter().is_some(),
            None => Limits::of(&self.policies.policy_of(name)) != Limits::default(),
        }
    }

    /// Records that a worker has blocked under `prefix`.
    pub(crate) fn add_prefix_waiter(&mut self, prefix: &[u8], key: WaiterKey) {
        if let Some(index) = self.prefixes.indexes.get_mut(prefix) {
            index.waiters.insert(key);
            index.wanted_until = UnixMillis::NEVER;
        }
    }

    pub(crate) fn remove_prefix_waiter(&mut self, prefix: &[u8], key: WaiterKey) {
        self.prefixes.indexes.get_mut(prefix).into_iter().for_each(|index| _ = index.waiters.remove(&key));
    }

    /// Returns how many clients wait for a queue: those in its line, and the others whose pattern matches it.
    pub(crate) fn blocked(&self, id: QueueId, queue: &Queue, jobs: &JobTable) -> u32 {
        let name = self.name(id);
        let outside_line = |(_, index): (_, &Index)| {
            index.waiters.len() - queue.line.entries().filter(|key| index.waiters.contains(key)).count()
        };
        let shown = self.prefixes.of(name).filter(|(prefix, _)| !is_hidden_from(prefix, name, queue, jobs));
        queue.line.len() + shown.map(outside_line).sum::<usize>() as u32
    }

    /// Whether a queue has a next job that a pattern must not get.
    pub(crate) fn hides_next_job(&self, prefix: &[u8], id: QueueId, jobs: &JobTable) -> bool {
        self.queue(id)
            .is_some_and(|queue| !queue.is_empty() && is_hidden_from(prefix, self.name(id), queue, jobs))
    }

    /// The prefixes in use that match a queue.
    pub(crate) fn prefixes_of(&self, id: QueueId) -> impl Iterator<Item = &[u8]> {
        self.prefixes.of(self.name(id)).map(|(prefix, _)| prefix)
    }

    /// The prefixes under which a queue had a job at its last update.
    pub(crate) fn prefixes_with_job(&self, id: QueueId) -> impl Iterator<Item = &[u8]> {
        let has_job = move |index: &Index| index.members.get(&id).is_some_and(|age| *age < PARKED);
        self.prefixes.of(self.name(id)).filter(move |(_, index)| has_job(index)).map(|(prefix, _)| prefix)
    }

    /// Whether a queue was parked at its last update.
    pub(crate) fn was_parked(&self, id: QueueId) -> bool {
        self.prefixes.of(self.name(id)).any(|(_, index)| index.members.get(&id) == Some(&PARKED))
    }

    /// Whether a prefix that local workers have wanted since `since` matches this queue and more than `count` in all.
    pub(crate) fn is_wanted_among(&self, id: QueueId, count: usize, since: UnixMillis) -> bool {
        self.prefixes
            .of(self.name(id))
            .any(|(_, index)| index.wanted_until >= since && index.members.len() > count)
    }

    /// Records that local workers want jobs under `prefix` until `until`.
    pub(crate) fn want_prefix(&mut self, prefix: &[u8], until: UnixMillis) {
        self.prefixes.indexes.get_mut(prefix).into_iter().for_each(|index| index.wanted_until = until);
    }

    /// Whether a local worker has wanted jobs under `prefix` since `since`.
    pub(crate) fn is_prefix_wanted(&self, prefix: &[u8], since: UnixMillis) -> bool {
        self.prefixes.indexes.get(prefix).is_some_and(|index| index.wanted_until >= since)
    }

    /// Whether a worker has wanted jobs of this queue through a pattern since `since`.
    pub(crate) fn is_wanted_by_pattern(&self, id: QueueId, since: UnixMillis, jobs: &JobTable) -> bool {
        let (name, Some(queue)) = (self.name(id), self.queue(id)) else { return false };
        let mut indexes = self.prefixes.of(name);
        indexes
            .any(|(prefix, index)| index.wanted_until >= since && !is_hidden_from(prefix, name, queue, jobs))
    }

    /// Checks the invariant in the module comment for every complete index.
    pub(crate) fn audit_prefixes(&self, jobs: &JobTable) -> Result<(), String> {
        for (id, queue) in (0..self.slots()).filter_map(|slot| self.slot(slot)) {
            let name = self.name(id);
            for (prefix, index) in self.prefixes.of(name).filter(|(_, index)| index.unseen.is_none()) {
                let is_found = index.members.get(&id).is_some_and(|age| {
                    (*age).min(PARKED) <= age_for(prefix, name, queue, jobs)
                        || queue.is_purging()
                        || derived_suffix(name).is_some()
                        || queue.policy().is_dead_queue()
                });
                if !is_found || !queue.line.is_watched() {
                    return Err(format!("queue {id:?} is missing from the index of a prefix"));
                }
            }
        }
        Ok(())
    }
}

/// Returns a queue's age, or `NO_JOB` or `PARKED` if workers of this prefix can get no job from it.
fn age_for(prefix: &[u8], name: &[u8], queue: &Queue, jobs: &JobTable) -> Ctime {
    if queue.is_parked() {
        return PARKED;
    }
    let is_open = queue.transferable_count() > 0 && !is_hidden_from(prefix, name, queue, jobs);
    is_open.then(|| queue.oldest(jobs)).flatten().map_or(NO_JOB, |job| queue.turn_for(jobs[job].ctime))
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
