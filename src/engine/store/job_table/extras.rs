//! The job table's side table of extras (optional job fields), indexed by slot. A flag in the job's record says whether
//! the job has a row, so a job without extras costs no lookup.
//!
//! A job has either its own list of extras, or the two-byte ID of a list that it shares with other jobs. The table also
//! maintains the indexes that depend on extras: keys, groups, dead letters and long error texts.

use std::collections::BTreeSet;
use std::hash::BuildHasher as _;
use std::num::NonZeroU32;

use foldhash::fast::FixedState;

use super::common_lists::{CommonLists, ListId};
use super::groups::GroupIndex;
use super::long_errors::{ERROR_TAGS, LongErrors, long_text_bytes};
use crate::engine::runtime::JobIndex;
use crate::engine::store::derived::mark_of;
use crate::engine::store::heap::{block_bytes, table_entry_bytes, tree_entry_bytes};
use crate::engine::store::job::{Job, JobFlags};
use crate::engine::store::sharded::{Hashed, ShardedTable};
use crate::engine::store::slot_map::SlotMap;
use crate::engine::store::tag_set::TagSet;
use crate::types::extras::{DEAD_LETTER, GROUP, HISTORY, KEY, LAST_ERROR, PLACE, Tag};
use crate::types::{Extras, KeyMark};

/// The extras of all jobs that have any.
#[derive(Debug)]
pub(super) struct ExtrasTable {
    /// The lists that belong to one job.
    own: SlotMap<Extras<'static>>,
    /// Bytes of the lists in `own`.
    own_bytes: usize,
    /// For the other jobs, which of the shared `lists` each has.
    common: SlotMap<ListId>,
    lists: CommonLists,
    /// The memory that jobs will additionally need when they fan out or end (`memory/reservations.rs`).
    reservations: SlotMap<NonZeroU32>,
    /// The sum of `reservations`.
    reserved: usize,
    /// The jobs that are dead letters.
    pub(super) dead_letters: BTreeSet<JobIndex>,
    keys: ShardedTable<Keyed>,
    pub(super) groups: GroupIndex,
    pub(super) long_errors: LongErrors,
    hasher: FixedState,
    /// The cached memory usage of the table, excluding `groups`. It is read for every new job.
    bytes: usize,
}

/// An entry of the key index. Two jobs have the same key only after a network partition, or while one replaces the
/// other.
#[derive(Debug)]
struct Keyed {
    hash: u32,
    job: JobIndex,
}

impl Hashed for Keyed {
    fn hash(&self) -> u32 {
        self.hash
    }
}

/// The tags by which a job is indexed or counted.
const INDEXED: [Tag; 6] = [GROUP, PLACE, KEY, DEAD_LETTER, LAST_ERROR, HISTORY];

impl ExtrasTable {
    pub(super) fn new(hasher: FixedState) -> ExtrasTable {
        ExtrasTable {
            own: SlotMap::default(),
            own_bytes: 0,
            common: SlotMap::default(),
            lists: CommonLists::new(hasher.clone()),
            reservations: SlotMap::default(),
            reserved: 0,
            dead_letters: BTreeSet::new(),
            keys: ShardedTable::default(),
            groups: GroupIndex::new(hasher.clone()),
            long_errors: LongErrors::default(),
            hasher,
            bytes: 0,
        }
    }

    #[inline]
    pub(super) fn at(&self, index: JobIndex) -> &Extras<'static> {
        match self.own.get(index) {
            Some(extras) => extras,
            None => self.common.get(index).map_or(&Extras::NONE, |id| self.lists.get(*id)),
        }
    }

    /// Replaces the job's extras. Removing the last extra also releases the job's reservation.
    #[inline(never)]
    pub(super) fn set(&mut self, job: &mut Job, index: JobIndex, extras: Extras<'static>) {
        let before = TagSet::of(if job.has_extras() { self.at(index) } else { &Extras::NONE });
        let after = TagSet::of(&extras);
        if before.has_any(&INDEXED) || after.has_any(&INDEXED) {
            self.update_indexes(job, index, &extras, before, after);
        }
        if job.has_extras() {
            self.remove_list(index);
        }
        if !extras.is_empty() {
            job.flags.insert(JobFlags::EXTRAS);
            self.insert_list(index, extras, !after.is_within(TagSet::COMMON));
        } else {
            job.flags.remove(JobFlags::EXTRAS);
            if self.reserved > 0 {
                // This also updates the total.
                return self.reserve(index, 0);
            }
        }
        self.update_total_bytes();
    }

    /// Sets one extra. Skips the index updates if the job has its own list and the tag is not indexed.
    pub(super) fn set_one(&mut self, job: &mut Job, index: JobIndex, tag: Tag, value: &[u8]) {
        let extras = self.at(index).with(tag, value);
        let Some(own) = self.own.get_mut(index).filter(|_| !INDEXED.contains(&tag)) else {
            return self.set(job, index, extras);
        };
        self.own_bytes = self.own_bytes + block_bytes(extras.bytes().len()) - block_bytes(own.bytes().len());
        *own = extras;
        self.update_total_bytes();
    }

    /// Updates the indexes for extras that are about to be replaced by `new`. `before` and `after` are the
    /// tags of the old and the new extras.
    #[inline(never)]
    fn update_indexes(
        &mut self,
        job: &Job,
        index: JobIndex,
        new: &Extras<'_>,
        before: TagSet,
        after: TagSet,
    ) {
        let describe = |extras: &Extras<'_>, tags: TagSet| {
            let entry = if tags.has(PLACE) { self.groups.entry(job, index, extras) } else { None };
            (entry, if tags.has(KEY) { mark_of(extras) } else { None })
        };
        let ((old_entry, old_key), (new_entry, new_key)) =
            (describe(self.at(index), before), describe(new, after));
        self.groups.replace(old_entry, new_entry);
        if old_key != new_key {
            if let Some(hash) = old_key.map(|key| self.hash(key)) {
                self.keys.remove(hash, |keyed| keyed.job == index);
            }
            if let Some(hash) = new_key.map(|key| self.hash(key)) {
                self.keys.insert(Keyed { hash, job: index });
            }
        }
        if before.has_any(&ERROR_TAGS) || after.has_any(&ERROR_TAGS) {
            self.long_errors.replace(index, long_text_bytes(self.at(index)), long_text_bytes(new));
        }
        match (before.has(DEAD_LETTER), after.has(DEAD_LETTER)) {
            (false, true) => _ = self.dead_letters.insert(index),
            (true, false) => _ = self.dead_letters.remove(&index),
            _ => {}
        }
    }

    /// Stores a job's list. It is shared unless `is_individual` is set, or the table of shared lists is full.
    fn insert_list(&mut self, index: JobIndex, extras: Extras<'static>, is_individual: bool) {
        match if is_individual { Err(extras) } else { self.lists.retain(extras) } {
            Ok(id) => _ = self.common.insert(index, id),
            Err(extras) => {
                self.own_bytes += block_bytes(extras.bytes().len());
                self.own.insert(index, extras);
            }
        }
    }

    fn remove_list(&mut self, index: JobIndex) {
        match self.own.remove(index) {
            Some(extras) => self.own_bytes -= block_bytes(extras.bytes().len()),
            None => self.lists.release(self.common.remove(index).expect("the flag says that there is a row")),
        }
    }

    /// Replaces the reservation of a job that has extras.
    pub(super) fn reserve(&mut self, index: JobIndex, bytes: usize) {
        let new = NonZeroU32::new(u32::try_from(bytes).unwrap_or(u32::MAX));
        let old = match new {
            Some(new) => self.reservations.insert(index, new),
            None => self.reservations.remove(index),
        };
        self.reserved += new.map_or(0, |bytes| bytes.get() as usize);
        self.reserved -= old.map_or(0, |bytes| bytes.get() as usize);
        self.update_total_bytes();
    }

    pub(super) fn reserved_for(&self, index: JobIndex) -> usize {
        self.reservations.get(index).map_or(0, |bytes| bytes.get() as usize)
    }

    fn update_total_bytes(&mut self) {
        let lists = self.own.bytes() + self.own_bytes + self.common.bytes() + self.lists.bytes();
        let indexes = self.keys.len() * table_entry_bytes::<Keyed>()
            + self.dead_letters.len() * tree_entry_bytes::<JobIndex>()
            + self.long_errors.index_bytes();
        self.bytes = lists + indexes + self.reserved_bytes();
    }

    pub(super) fn clear(&mut self) {
        *self = ExtrasTable::new(self.hasher.clone());
    }

    /// The jobs with this key, in no order.
    pub(super) fn with_key(&self, key: KeyMark) -> impl Iterator<Item = JobIndex> {
        let alike = self.keys.with_hash(self.hash(key)).map(|keyed| keyed.job);
        alike.filter(move |job| mark_of(self.at(*job)) == Some(key))
    }

    fn hash(&self, key: KeyMark) -> u32 {
        self.hasher.hash_one(u128::from_le_bytes(key.0)) as u32
    }

    /// What the table counts against the memory limit, reservations included.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.groups.bytes()
    }

    pub(super) fn reserved_bytes(&self) -> usize {
        self.reservations.bytes() + self.reserved
    }

    /// Checks the rows, indexes and byte counts. `jobs` must yield all jobs.
    pub(super) fn audit<'a>(&self, jobs: impl Iterator<Item = (JobIndex, &'a Job)>) -> Result<(), String> {
        let (mut rows, mut keys, mut reserved) = (0, 0, 0);
        let mut long_errors = LongErrors::default();
        for (index, job) in jobs.filter(|(_, job)| job.has_extras()) {
            let key = mark_of(self.at(index));
            if self.at(index).is_empty() || key.is_some_and(|key| self.with_key(key).all(|job| job != index))
            {
                return Err(format!("{} lacks its extras, or is not found by its key", job.id));
            }
            rows += 1;
            keys += usize::from(key.is_some());
            reserved += self.reserved_for(index);
            long_errors.replace(index, 0, long_text_bytes(self.at(index)));
        }
        if !self.long_errors.has_jobs_of(&long_errors) {
            return Err("the index of long errors is wrong".into());
        }
        self.lists.audit(self.common.iter().map(|(_, id)| *id))?;
        let own_bytes = self.own.iter().map(|(_, extras)| block_bytes(extras.bytes().len())).sum();
        let exist = (rows, keys, reserved, own_bytes);
        let all_rows = self.own.iter().count() + self.common.iter().count();
        let counted = (all_rows, self.keys.len(), self.reserved, self.own_bytes);
        if exist != counted {
            return Err(format!("extras: rows, keys, reserved, bytes: {counted:?} counted, {exist:?} exist"));
        }
        Ok(())
    }
}
