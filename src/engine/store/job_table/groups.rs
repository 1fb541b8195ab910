//! The unfinished jobs of each group on this node, in the order in which workers must do them.
//!
//! A job is in this index until it ends, whether it waits here, a worker has it, or another node has queued it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher as _;
use std::ops::RangeInclusive;

use foldhash::fast::FixedState;

use crate::engine::runtime::handles::{JobIndex, QueueId};
use crate::engine::store::job::Job;
use crate::types::extras::{DEAD_LETTER, GROUP, PLACE};
use crate::types::{Extras, JobId};

/// A group of one queue on this node. Two names with the same keyed hash of 64 bits would share one order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId {
    pub(crate) queue: QueueId,
    name: [u32; 2],
}

/// A job at its place in its group. All nodes sort the members of a group alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub(crate) group: GroupId,
    pub(crate) place: u64,
    /// Random bytes of the job's ID: two nodes can give the same place at the same time.
    tie: u64,
    pub(crate) job: JobIndex,
}

impl Member {
    /// The same position, taken by this job.
    pub(crate) fn of(self, job: JobIndex) -> Member {
        Member { job, ..self }
    }
}

impl GroupId {
    /// All members that the group can have.
    pub(crate) fn range(self) -> RangeInclusive<Member> {
        let first = Member { group: self, place: 0, tie: 0, job: JobIndex(0) };
        first..=Member { group: self, place: u64::MAX, tie: u64::MAX, job: JobIndex(u32::MAX) }
    }

    /// Where a job stands in the group, whether this node holds the job or not: earlier jobs are less, the job itself is not.
    pub(crate) fn position(self, place: u64, id: &JobId) -> Member {
        let tie = u64::from_be_bytes(*id.bytes()[4..].first_chunk().expect("an ID has 24 bytes"));
        Member { group: self, place, tie, job: JobIndex(0) }
    }
}

/// What a member counts against the memory limit: an entry here and one in its queue, in trees that are half full.
const MEMBER_BYTES: usize = 4 * size_of::<Member>();

/// The members of all groups.
#[derive(Debug)]
pub(crate) struct GroupIndex {
    hasher: FixedState,
    members: BTreeSet<Member>,
    /// The members that this node has let go to workers, now or earlier.
    begun: BTreeSet<Member>,
    /// Groups that have lost a member, or got one that is not their last.
    changed: Vec<GroupId>,
    /// The members that stand in for jobs which a job for a topic will become, by that job.
    placeholders: BTreeMap<JobIndex, Vec<Member>>,
    last_place: u64,
}

impl GroupIndex {
    pub(super) fn new(hasher: FixedState) -> GroupIndex {
        GroupIndex {
            hasher,
            members: BTreeSet::new(),
            begun: BTreeSet::new(),
            changed: Vec::new(),
            placeholders: BTreeMap::new(),
            last_place: 0,
        }
    }

    pub(crate) fn group(&self, queue: QueueId, name: &[u8]) -> GroupId {
        let hash = self.hasher.hash_one(name);
        GroupId { queue, name: [hash as u32, (hash >> 32) as u32] }
    }

    /// A job with these extras as a member of its group. A dead letter is no member, and keeps its place for its return.
    pub(super) fn member(&self, job: &Job, index: JobIndex, extras: &Extras<'_>) -> Option<Member> {
        let place = extras.number(PLACE).filter(|_| extras.get(DEAD_LETTER).is_none())?;
        let group = self.group(job.queue, extras.get(GROUP)?);
        Some(Member { job: index, ..group.position(place, &job.id) })
    }

    /// The extras of a job change.
    pub(super) fn follow(&mut self, job: &Job, index: JobIndex, old: &Extras<'_>, new: &Extras<'_>) {
        let (old, new) = (self.member(job, index, old), self.member(job, index, new));
        if old == new {
            return;
        }
        if let Some(old) = old {
            self.members.remove(&old);
            self.begun.remove(&old);
            self.changed.push(old.group);
        }
        if let Some(new) = new {
            self.insert(new);
        }
    }

    fn insert(&mut self, new: Member) {
        if new.place <= self.last_place && self.members.range(new..=*new.group.range().end()).next().is_some()
        {
            self.changed.push(new.group);
        }
        self.members.insert(new);
        self.last_place = self.last_place.max(new.place);
    }

    /// A job for a topic holds its place in a group of a bound queue, until it has become a job there.
    pub(crate) fn add_placeholder(&mut self, member: Member) {
        self.insert(member);
        self.placeholders.entry(member.job).or_default().push(member);
    }

    /// Removes the placeholders of a job, and returns them.
    pub(crate) fn take_placeholders(&mut self, job: JobIndex) -> Vec<Member> {
        let placeholders = self.placeholders.remove(&job).unwrap_or_default();
        for member in &placeholders {
            self.members.remove(member);
            self.changed.push(member.group);
        }
        placeholders
    }

    pub(crate) fn placeholders(&self) -> impl Iterator<Item = Member> {
        self.placeholders.values().flatten().copied()
    }

    /// The highest place that this node has seen.
    pub(crate) fn last_place(&self) -> u64 {
        self.last_place
    }

    /// Whether the group has members. Without members its queue may be gone.
    pub(crate) fn has_members(&self, group: GroupId) -> bool {
        self.members.range(group.range()).next().is_some()
    }

    /// The unfinished jobs of the same group that stand before a position, the first one first.
    pub(crate) fn before(&self, position: Member) -> impl Iterator<Item = JobIndex> {
        self.members.range(*position.group.range().start()..position).map(|member| member.job)
    }

    /// The jobs of the same group, from a position on, that this node has let go to workers.
    pub(crate) fn begun_from(&self, position: Member) -> impl Iterator<Item = JobIndex> {
        self.begun.range(position..=*position.group.range().end()).map(|member| member.job)
    }

    /// A worker of this node may get the job.
    pub(crate) fn begin(&mut self, member: Member) {
        self.begun.insert(member);
    }

    #[inline]
    pub(crate) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// The groups that have changed since the last call, in the order of their changes.
    pub(crate) fn take_changed(&mut self) -> Vec<GroupId> {
        std::mem::take(&mut self.changed)
    }

    /// What a job with these extras counts against the memory limit for its group.
    pub(super) fn bytes_for(extras: &Extras<'_>) -> usize {
        if extras.get(PLACE).is_some() { MEMBER_BYTES } else { 0 }
    }

    /// Compares the index with the members that the jobs say there are.
    pub(super) fn audit(&self, members: impl Iterator<Item = Member>) -> Result<(), String> {
        let members: BTreeSet<Member> = members.chain(self.placeholders()).collect();
        if members != self.members || !self.begun.is_subset(&members) {
            return Err(format!(
                "{} jobs are in groups, the index has {} others",
                members.len(),
                self.members.len()
            ));
        }
        Ok(())
    }
}
