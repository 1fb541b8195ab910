//! The index of each group's unfinished jobs on this node, in the order in which workers must process them.
//!
//! Each job has a sequence number within its group. The job stays in the index until it ends, whether it is
//! queued here, leased to a worker, or queued on another node.
//!
//! A job names its group in its extras, where `PLACE` is the sequence number. Until a job in a topic fans
//! out, it has *placeholders* in the groups of its bound queues.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::entry_set::{ENTRY_BYTES, EntrySet, Position};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::heap::table_entry_bytes;
use crate::engine::store::job::Job;
use crate::engine::store::sharded::{Hashed, ShardedTable};
use crate::types::extras::{DEAD_LETTER, GROUP, PLACE};
use crate::types::{Extras, JobId};

/// Identifies a group of one queue on this node. Two names with the same keyed 64-bit hash would be treated as one
/// group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId {
    pub(crate) queue: QueueId,
    /// The hash of the group's name.
    name: [u32; 2],
}

/// A job and its position in its group. All nodes sort the entries of a group in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupEntry {
    pub(crate) group: GroupId,
    pub(crate) sequence_number: u64,
    /// Random bytes of the job's ID, because two nodes can assign the same sequence number at once.
    tie_breaker: u64,
    pub(crate) job: JobIndex,
}

impl GroupEntry {
    /// Returns the entry at the same position for `job`.
    pub(crate) fn for_job(self, job: JobIndex) -> GroupEntry {
        GroupEntry { job, ..self }
    }

    /// Returns the entry's sort key within its group.
    pub(crate) fn position(self) -> Position {
        (self.sequence_number, self.tie_breaker, self.job)
    }
}

impl GroupId {
    /// The entry at a position.
    pub(crate) fn entry_at(self, (sequence_number, tie_breaker, job): Position) -> GroupEntry {
        GroupEntry { group: self, sequence_number, tie_breaker, job }
    }

    pub(crate) fn hash(self) -> u32 {
        self.name[0] ^ self.queue.0.wrapping_mul(self.name[1] | 1)
    }

    /// Returns a search key for a job's position in the group, whether or not this node holds the job. Earlier jobs
    /// compare less than the key, and the job itself does not.
    pub(crate) fn search_key(self, sequence_number: u64, id: &JobId) -> GroupEntry {
        let tie_breaker = u64::from_be_bytes(*id.bytes()[4..].first_chunk().expect("an ID has 24 bytes"));
        GroupEntry { group: self, sequence_number, tie_breaker, job: JobIndex(0) }
    }
}

/// The approximate bytes that a group with one job takes, in this index and in its queue.
pub(crate) const GROUPED_JOB_BYTES: usize = 500;

/// A group that has entries.
#[derive(Debug)]
struct Group {
    id: GroupId,
    entries: EntrySet,
}

impl Hashed for Group {
    fn hash(&self) -> u32 {
        self.id.hash()
    }
}

/// The entries of all groups.
#[derive(Debug)]
pub(crate) struct GroupIndex {
    hasher: FixedState,
    groups: ShardedTable<Group>,
    /// The bytes of the groups, which count against the memory limit.
    bytes: usize,
    /// The entries whose jobs have *begun*: this node has at some time allowed its workers to take them.
    begun: BTreeSet<GroupEntry>,
    /// The highest sequence number that has been in `begun`.
    last_begun: u64,
    /// Groups that have lost an entry, or gained one anywhere but at the end.
    changed: VecDeque<GroupId>,
    /// For each topic job, the entries that stand in for the jobs that its fan-out will create.
    placeholders: BTreeMap<JobIndex, Vec<GroupEntry>>,
    last_sequence_number: u64,
}

impl GroupIndex {
    pub(super) fn new(hasher: FixedState) -> GroupIndex {
        GroupIndex {
            hasher,
            groups: ShardedTable::default(),
            bytes: 0,
            begun: BTreeSet::new(),
            last_begun: 0,
            changed: VecDeque::new(),
            placeholders: BTreeMap::new(),
            last_sequence_number: 0,
        }
    }

    pub(crate) fn group(&self, queue: QueueId, name: &[u8]) -> GroupId {
        let hash = self.hasher.hash_one(name);
        GroupId { queue, name: [hash as u32, (hash >> 32) as u32] }
    }

    /// Returns the group entry of a job with these extras. A dead letter has none, although it keeps its sequence number
    /// in case it is replayed.
    pub(super) fn entry(&self, job: &Job, index: JobIndex, extras: &Extras<'_>) -> Option<GroupEntry> {
        let (mut name, mut sequence_number) = (None, None);
        for (tag, value) in extras.iter() {
            match tag {
                GROUP => name = name.or(Some(value)),
                PLACE => sequence_number = sequence_number.or(Some(value)),
                DEAD_LETTER => return None,
                _ => {}
            }
        }
        let sequence_number = u64::from_le_bytes(sequence_number?.try_into().ok()?);
        Some(self.group(job.queue, name?).search_key(sequence_number, &job.id).for_job(index))
    }

    /// Updates a job's entry after its extras have changed.
    pub(super) fn replace(&mut self, old: Option<GroupEntry>, new: Option<GroupEntry>) {
        if old == new {
            return;
        }
        if let Some(old) = old {
            self.remove(old);
            self.begun.remove(&old);
        }
        if let Some(new) = new {
            self.insert(new);
        }
    }

    fn insert(&mut self, new: GroupEntry) {
        let id = new.group;
        match self.groups.find_mut(id.hash(), |group| group.id == id) {
            Some(group) => {
                self.bytes += ENTRY_BYTES;
                let is_last = group.entries.insert(new.position());
                if !is_last {
                    self.changed.push_back(id);
                }
            }
            None => {
                self.bytes += table_entry_bytes::<Group>();
                self.groups.insert(Group { id, entries: EntrySet::One(new.position()) });
            }
        }
        self.last_sequence_number = self.last_sequence_number.max(new.sequence_number);
    }

    fn remove(&mut self, old: GroupEntry) {
        let id = old.group;
        let group = self.groups.find_mut(id.hash(), |group| group.id == id).expect("an entry has its group");
        group.entries.remove(old.position());
        if group.entries.first().is_some() {
            self.bytes -= ENTRY_BYTES;
        } else {
            self.bytes -= table_entry_bytes::<Group>();
            self.groups.remove(id.hash(), |group| group.id == id);
        }
        self.changed.push_back(id);
    }

    fn entries(&self, id: GroupId) -> Option<&EntrySet> {
        self.groups.find(id.hash(), |group| group.id == id).map(|group| &group.entries)
    }

    /// Reserves a position for a topic job in a group of a bound queue, until the fan-out creates the job there.
    pub(crate) fn add_placeholder(&mut self, entry: GroupEntry) {
        self.insert(entry);
        self.bytes += 2 * size_of::<GroupEntry>();
        self.placeholders.entry(entry.job).or_default().push(entry);
    }

    /// Removes the placeholders of a job, and returns them.
    pub(crate) fn take_placeholders(&mut self, job: JobIndex) -> Vec<GroupEntry> {
        let placeholders = self.placeholders.remove(&job).unwrap_or_default();
        for entry in &placeholders {
            self.remove(*entry);
            self.bytes -= 2 * size_of::<GroupEntry>();
        }
        placeholders
    }

    pub(crate) fn placeholders(&self) -> impl Iterator<Item = GroupEntry> {
        self.placeholders.values().flatten().copied()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.groups.len() == 0
    }

    /// The highest sequence number that this node has seen.
    pub(crate) fn last_sequence_number(&self) -> u64 {
        self.last_sequence_number
    }

    /// Whether the group has entries. If it has none, its queue may no longer exist.
    pub(crate) fn has_jobs(&self, group: GroupId) -> bool {
        self.entries(group).is_some()
    }

    /// Returns the unfinished jobs of the group that precede `position`, in order.
    pub(crate) fn before(&self, position: GroupEntry) -> impl Iterator<Item = JobIndex> {
        let entries = self.entries(position.group).into_iter().flat_map(EntrySet::iter);
        entries.take_while(move |other| *other < position.position()).map(|(.., job)| job)
    }

    /// Returns the jobs of the group, from `position` on, that this node has released to workers.
    pub(crate) fn begun_from(&self, position: GroupEntry) -> impl Iterator<Item = JobIndex> {
        // Jobs are usually released in sequence, in which case the tree need not be searched.
        let later = (position.sequence_number <= self.last_begun).then(|| self.begun.range(position..));
        later
            .into_iter()
            .flatten()
            .take_while(move |entry| entry.group == position.group)
            .map(|entry| entry.job)
    }

    /// Records that the job is released to the workers of this node.
    pub(crate) fn mark_begun(&mut self, entry: GroupEntry) {
        self.last_begun = self.last_begun.max(entry.sequence_number);
        self.begun.insert(entry);
    }

    #[inline]
    pub(crate) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn forget_changes(&mut self) {
        self.changed = VecDeque::new();
    }

    /// The next group that has changed, in the order of the changes.
    pub(crate) fn pop_changed(&mut self) -> Option<GroupId> {
        if self.changed.is_empty() {
            // Free the memory that a burst of changes has left.
            self.changed.shrink_to(1024);
        }
        self.changed.pop_front()
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Checks the index against `entries`, which the caller derives from the job records.
    pub(super) fn audit(&self, entries: impl Iterator<Item = GroupEntry>) -> Result<(), String> {
        let entries: BTreeSet<GroupEntry> = entries.chain(self.placeholders()).collect();
        let of_groups =
            self.groups.iter().flat_map(|group| group.entries.iter().map(|at| group.id.entry_at(at)));
        let mut indexed: Vec<GroupEntry> = of_groups.collect();
        indexed.sort_by_key(|entry| entry.group);
        if !indexed.iter().eq(&entries) || !self.begun.is_subset(&entries) {
            return Err(format!(
                "{} jobs are in groups, the index has {} others",
                entries.len(),
                indexed.len()
            ));
        }
        Ok(())
    }
}
