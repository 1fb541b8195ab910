//! The size limits of the policy map. Values, tombstones and purges are counted separately, so that only values can
//! fill the map.
//!
//! A user's *share* is the part of the map that a user who is restricted to some queues may fill.

use std::ops::Bound;

use super::entry::{Entry, Register};
use super::{PolicyMap, split};
use crate::engine::api::policy::purge::is_purge_field;

/// The maximum total size of values.
const MAX_BYTES: usize = 4 << 20;
/// The part of `MAX_BYTES` that only users with access to all queues can fill.
const RESERVED_BYTES: usize = MAX_BYTES / 4;
/// The higher limit for pauses and for replacements of existing values, which are accepted even in a full map.
const MAX_BYTES_IF_URGENT: usize = MAX_BYTES + RESERVED_BYTES;
/// When tombstones exceed this size, their collection is blocked, and they count against the users' shares.
const BLOCKED_DELETED_BYTES: usize = 2 << 20;
/// When tombstones exceed this size, no value is added. It means that an unreachable node is blocking their collection.
const MAX_DELETED_BYTES: usize = 4 << 20;
/// The overhead that is counted for each row, in addition to its text.
pub(crate) const VALUE_BYTES: usize = 100;

/// The memory of a name: a tree node and a resolved policy.
const NAME_BYTES: usize = 1500;
/// Rows are also stored in parsed form, so they take this multiple of their counted size in memory.
const ROW_FACTOR: usize = 4;

/// Bytes in use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Space {
    values: usize,
    deletions: usize,
    purges: usize,
    /// Local pauses. Only the memory limit and the users' shares limit them.
    pauses: usize,
}

impl Space {
    pub(super) fn add(&mut self, name: &[u8], field: &[u8], register: &Register) {
        *self.account(field, register) += size_of_row(name, field, register.value.as_deref());
    }

    pub(super) fn remove(&mut self, name: &[u8], field: &[u8], register: &Register) {
        *self.account(field, register) -= size_of_row(name, field, register.value.as_deref());
    }

    /// Updates the size of the local pauses, after that of `name` was set or cleared.
    pub(super) fn count_pause(&mut self, name: &[u8], was_there: bool, is_there: bool) {
        let size = size_of_row(name, b"", None);
        self.pauses = self.pauses + usize::from(is_there) * size - usize::from(was_there) * size;
    }

    pub(super) fn forget_pauses(&mut self) {
        self.pauses = 0;
    }

    fn add_entry(&mut self, name: &[u8], entry: &Entry) {
        entry.registers().for_each(|(field, register)| self.add(name, field, register));
        self.count_pause(name, false, entry.local_pause.is_some());
    }

    /// The size of everything except tombstones.
    fn live(&self) -> usize {
        self.values + self.purges + self.pauses
    }

    /// Returns the counter to which a register belongs.
    fn account(&mut self, field: &[u8], register: &Register) -> &mut usize {
        match register.value {
            None => &mut self.deletions,
            Some(_) if is_purge_field(field) => &mut self.purges,
            Some(_) => &mut self.values,
        }
    }

    /// Estimates how many of the `tombstones` are in excess of the collection threshold.
    pub(super) fn excess_of(&self, tombstones: usize, threshold: usize) -> usize {
        let average_size = (self.deletions / tombstones.max(1)).max(1);
        self.deletions.saturating_sub(threshold) / average_size
    }

    /// Whether the map is so far over its limit that values from other nodes are ignored. Nodes that add values
    /// concurrently can exceed the limit together.
    pub(super) fn is_overfull(&self) -> bool {
        self.values > 2 * MAX_BYTES
    }
}

fn size_of_row(name: &[u8], field: &[u8], value: Option<&[u8]>) -> usize {
    VALUE_BYTES + name.len() + field.len() + value.map_or(0, <[u8]>::len)
}

impl PolicyMap {
    /// What the map counts against `maxmemory`.
    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        if self.queues.is_empty() && self.prefixes.is_empty() && self.schedules.is_empty() {
            return 0;
        }
        let names = self.queues.len() + self.prefixes.len() + self.schedules.len();
        names * NAME_BYTES + ROW_FACTOR * self.space.live() + 2 * self.space.deletions
    }

    /// What the names of `tenant` count against its quota, including their tombstones until those are dropped.
    pub(crate) fn heap_bytes_of(&self, tenant: &[u8]) -> usize {
        let ((text, is_prefix), mut space, mut names) = (split(tenant), Space::default(), 0);
        for (entries, _) in self.tables() {
            let from = entries.range::<[u8], _>((Bound::Included(text), Bound::Unbounded));
            let own = from
                .take_while(|(name, _)| if is_prefix { name.starts_with(text) } else { name[..] == *text });
            for (name, entry) in own {
                space.add_entry(name, entry);
                names += 1;
            }
        }
        names * NAME_BYTES + ROW_FACTOR * space.live() + 2 * space.deletions
    }

    /// What `row_bytes` of rows under one new name would count against `maxmemory`.
    pub(crate) const fn heap_bytes_for(row_bytes: usize) -> usize {
        NAME_BYTES + ROW_FACTOR * row_bytes
    }

    /// How many bytes this value would add, beyond the one that it replaces.
    pub(crate) fn growth(&self, name: &[u8], field: &[u8], value: &[u8]) -> usize {
        match self.value(name, field) {
            Some(old) => value.len().saturating_sub(old.len()),
            None => size_of_row(name, field, Some(value)),
        }
    }

    /// Whether `bytes` of new values fit into the map.
    pub(crate) fn has_capacity_for(&self, bytes: usize) -> bool {
        bytes == 0 || (self.space.values + bytes <= MAX_BYTES && self.space.deletions <= MAX_DELETED_BYTES)
    }

    /// Whether `bytes` fit under the higher limit for pauses and for longer values that replace existing ones.
    pub(crate) fn has_urgent_capacity_for(&self, bytes: usize) -> bool {
        bytes == 0 || self.space.values + bytes <= MAX_BYTES_IF_URGENT
    }

    /// Whether a user who is restricted to some queues may exceed their share in order to purge an existing queue.
    pub(crate) fn has_capacity_for_purges(&self) -> bool {
        self.space.purges <= MAX_BYTES
    }

    /// Whether such a user may exceed their share in order to resume a queue that a pattern has paused.
    pub(crate) fn has_capacity_for_resuming(&self) -> bool {
        self.space.values <= MAX_BYTES - RESERVED_BYTES / 2 && self.space.deletions <= MAX_DELETED_BYTES
    }

    pub(crate) fn has_more_deletions_than(&self, bytes: usize) -> bool {
        self.space.deletions > bytes
    }

    /// Whether a user who is restricted to some queues may store `more` bytes. `is_own` selects the names that the user
    /// can change.
    ///
    /// A user may fill as much as remains free for the others, so the share adapts to the number of users and needs no
    /// setting.
    pub(crate) fn has_share_for(&self, more: usize, is_own: impl Fn(&[u8]) -> bool) -> bool {
        let Some(free) = (MAX_BYTES - RESERVED_BYTES).checked_sub(self.space.values + more) else {
            return false;
        };
        // Tombstones count only while they cannot be dropped.
        let counts_deletions = self.space.deletions > BLOCKED_DELETED_BYTES;
        let fits =
            |used: Space| used.live() + if counts_deletions { used.deletions } else { 0 } + more <= free;
        if fits(self.space) {
            return true;
        }
        let mut own = Space::default();
        for (name, entry) in self.entries().filter(|(name, _)| is_own(name)) {
            own.add_entry(&name, entry);
        }
        fits(own)
    }
}
