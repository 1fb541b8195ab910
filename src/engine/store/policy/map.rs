//! The replicated map of policies: a last-writer-wins register for each field of a queue, a queue-name prefix or a
//! schedule.
//!
//! Of two values for the same name and field, the one with the later stamp wins, wherever it was set. Nodes that have
//! exchanged all rows therefore have the same map. Deleting a value leaves a tombstone, which overrides the value on a
//! node that was unreachable at the time.
//!
//! A row is one register with its name and field, as it is sent and stored. Its stamp is a hybrid clock time, with the
//! milliseconds above the lowest 16 bits, and the node that set it. A *local pause* applies only to this node, and is
//! not replicated.

pub(crate) mod bindings;
mod dead_queues;
pub(crate) mod encoded_keys;
mod entry;
mod exemptions;
pub(crate) mod held_queues;
pub(crate) mod parents;
mod pauses;
mod purges;
mod resolve;
pub(crate) mod restrictions;
mod shared_limits;
mod space;
pub(crate) mod timed_pauses;
mod tombstones;
pub(crate) mod topic_pauses;
mod walk;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::engine::api::policy::binding::{BIND, Binding};
use crate::engine::api::policy::declaration::DECLARED;
use crate::engine::api::policy::purge::is_purge_field;
use crate::engine::api::{PauseState, PolicyField};
use crate::types::policy::RowRef;
use crate::types::{HybridClock, Millis, NodeId, PolicyRow, Stamp, UnixMillis};
pub(crate) use bindings::Bindings;
use entry::{Entry, Register};
pub(crate) use exemptions::Resumption;
pub(crate) use pauses::{EXEMPT_WITHIN, OwnPause};
use purges::PurgeIndex;
pub(crate) use purges::StoredPurge;
pub(crate) use resolve::{QueuePolicy, Source};
use shared_limits::SharedLimits;
use space::Space;
pub(crate) use space::VALUE_BYTES;
use timed_pauses::{PauseEnds, is_of_timed_pause};
use tombstones::{Tombstone, Tombstones};
use topic_pauses::TopicPauses;
pub(crate) use walk::Cursor;

/// The fields of a schedule: its definition, its state, and its last run. No field of a queue starts with `cron`.
pub(crate) const SCHEDULE_FIELDS: [&[u8]; 3] = [b"cron", b"cron-state", b"cron-run"];
/// A time of a schedule that is further in the future than this comes from a wrong clock.
pub(crate) const MAX_CLOCK_SKEW: Millis = Millis(60_000);
/// How long a tombstone stays, unless all nodes agree to drop it earlier.
const TOMBSTONE_TTL: Millis = Millis(30 * 86_400_000);
/// The number of partitions of the map. Nodes compare one digest per partition to find where their maps differ.
pub(crate) const PARTS: usize = 32;
const PAUSE: &[u8] = PolicyField::Pause.name().as_bytes();

type Name = Box<[u8]>;
/// A table of entries, and the function that turns an entry's key into its name.
type Table<'a> = (&'a BTreeMap<Name, Entry>, fn(&[u8]) -> Cow<'_, [u8]>);

/// All policies, bindings, purges and schedules.
#[derive(Debug, Default)]
pub(crate) struct PolicyMap {
    queues: BTreeMap<Name, Entry>,
    /// Keyed by the prefix, without its `*`.
    prefixes: BTreeMap<Name, Entry>,
    schedules: BTreeMap<Name, Entry>,
    /// The lengths of all prefixes. It may also contain the lengths of removed ones.
    prefix_lengths: BTreeSet<usize>,
    /// The names that have bindings.
    topics: BTreeSet<Name>,
    /// Each binding as queue and topic.
    bound: BTreeSet<(Name, Name)>,
    pause_ends: PauseEnds,
    topic_pauses: TopicPauses,
    shared_limits: SharedLimits,
    /// The values of `dead-queue`, each with the number of names that have it.
    dead_queues: BTreeMap<Name, usize>,
    /// The queues that have entered or left `dead_queues`, and whose cached policies must follow.
    /// `take_relinked_queues` takes them.
    changed_dead_queues: Vec<Name>,
    /// Whether any task has been declared. Until then, a delivery need not look at its queue's policy.
    pub(crate) has_had_declaration: bool,
    /// The latest time seen in any stamp.
    clock: HybridClock,
    space: Space,
    tombstones: Tombstones,
    purges: PurgeIndex,
    /// The sum of the row hashes of each partition. It is equal on nodes that have the same rows.
    digests: [u64; PARTS],
    /// The rows that have changed since the map was stored; `None` if all must be stored.
    unsaved: Option<Vec<PolicyRow>>,
}

impl PolicyMap {
    /// Builds the map from stored rows.
    pub(crate) fn new(rows: &[PolicyRow]) -> PolicyMap {
        let mut map = PolicyMap::default();
        for row in rows {
            map.insert(row);
        }
        map.take_relinked_queues();
        map.date_moves(UnixMillis(0));
        map.unsaved = Some(Vec::new());
        map
    }

    /// Merges a row into the map. Returns false if nothing changed, because the row is not newer or the map is full.
    pub(crate) fn insert(&mut self, row: &PolicyRow) -> bool {
        // A row without a stamp is a local pause.
        let Some(stamp) = row.stamp else {
            let pause = row.value.as_deref().and_then(OwnPause::read);
            return pause.is_some() && self.replace_local_pause(&row.queue, pause) != pause;
        };
        let is_accepted_when_full = row.value.is_none()
            || is_purge_field(&row.field)
            || *row.field == *PAUSE
            || *row.field == *EXEMPT_WITHIN
            || is_of_timed_pause(&row.field);
        if (self.space.is_overfull() && !is_accepted_when_full) || stamp.clock > HybridClock::LATEST {
            return false;
        }
        self.clock = self.clock.max(stamp.clock);
        // A node with a lagging clock that lost its last change in a crash can reuse a stamp. The value then breaks the
        // tie.
        let known = self.register(&row.queue, &row.field);
        if known.is_some_and(|known| (known.stamp, &known.value) >= (stamp, &row.value)) {
            return false;
        }
        self.set_register(row, Register { value: row.value.clone(), stamp });
        self.unsaved.iter_mut().for_each(|rows| rows.push(row.clone()));
        true
    }

    /// Stores a register, and updates the sizes, digests, indexes and cached policies that depend on it.
    fn set_register(&mut self, row: &PolicyRow, register: Register) {
        let PolicyRow { queue: name, field, .. } = row;
        let (stamp, new_digest) = (register.stamp, digest_of(name, field, &register));
        self.space.add(name, field, &register);
        if is_of_timed_pause(field) {
            self.index_pause_end(row);
        }
        if **field == *PolicyField::DeadQueue.name().as_bytes() {
            self.index_dead_queue(row);
        }
        self.index_limits(row);
        self.has_had_declaration |= **field == *DECLARED;
        let ends_local_pause = **field == *PAUSE && stamp.node != exemptions::AUTOMATIC;
        let (entries, key) = self.entries_for(name, field);
        let entry = entries.entry(key.into()).or_insert_with(|| Entry::new(name));
        let had_local_pause = ends_local_pause && entry.local_pause.take().is_some();
        let old = entry.set(field, register, !split(name).1);
        let is_topic = entry.binding_bytes() > 0;
        self.space.count_pause(name, had_local_pause, false);
        let digest = &mut self.digests[part_of(name, field)];
        *digest = digest.wrapping_add(new_digest);
        if let Some(old) = old {
            let old_digest = digest_of(name, field, &old);
            *digest = digest.wrapping_sub(old_digest);
            self.space.remove(name, field, &old);
            if old.value.is_none() {
                self.tombstones.remove(&Tombstone::of(row, old.stamp, old_digest));
            } else if is_purge_field(field) {
                self.purges.remove(old_digest);
            }
        }
        if is_purge_field(field) {
            self.purges.insert(row, stamp, new_digest);
        }
        if row.value.is_none() {
            self.tombstones.insert(Tombstone::of(row, stamp, new_digest));
        }
        if let Some(queue) = field.strip_prefix(BIND) {
            set_member(&mut self.bound, (queue.into(), name.clone()), row.value.is_some());
            set_member(&mut self.topics, name.clone(), is_topic);
        }
        if !is_of_schedule(field) {
            self.topic_pauses.note_change(name, field);
            self.invalidate(name);
        }
    }

    /// Returns the table that stores this field of `name`, and the key in that table.
    fn entries_for<'n>(&mut self, name: &'n [u8], field: &[u8]) -> (&mut BTreeMap<Name, Entry>, &'n [u8]) {
        match split(name) {
            _ if is_of_schedule(field) => (&mut self.schedules, name),
            (text, true) => (&mut self.prefixes, text),
            (text, false) => (&mut self.queues, text),
        }
    }

    /// The entry of a queue or a pattern.
    fn entry(&self, name: &[u8]) -> Option<&Entry> {
        let (text, is_prefix) = split(name);
        if is_prefix { self.prefixes.get(text) } else { self.queues.get(text) }
    }

    /// All entries with their names.
    fn entries(&self) -> impl Iterator<Item = (Cow<'_, [u8]>, &Entry)> {
        let tables = self.tables().into_iter();
        tables.flat_map(|(entries, name_of)| entries.iter().map(move |(key, entry)| (name_of(key), entry)))
    }

    fn tables(&self) -> [Table<'_>; 3] {
        [
            (&self.queues, |name| name.into()),
            (&self.prefixes, |prefix| [prefix, b"*"].concat().into()),
            (&self.schedules, |name| name.into()),
        ]
    }

    fn register(&self, name: &[u8], field: &[u8]) -> Option<&Register> {
        if is_of_schedule(field) { self.schedules.get(name) } else { self.entry(name) }?.register(field)
    }

    /// The value of a field for exactly this name.
    pub(crate) fn value(&self, name: &[u8], field: &[u8]) -> Option<&[u8]> {
        self.register(name, field)?.value.as_deref()
    }

    /// The stamp of the last change of a field for exactly this name.
    pub(crate) fn stamp(&self, name: &[u8], field: &[u8]) -> Option<Stamp> {
        Some(self.register(name, field)?.stamp)
    }

    /// The names of all schedules, including recently removed ones.
    pub(crate) fn schedules(&self) -> Vec<Name> {
        self.schedules.keys().cloned().collect()
    }

    /// The same for the names with a prefix.
    pub(crate) fn schedules_from<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let from = self.schedules.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(name, _)| &**name).take_while(move |name| name.starts_with(prefix))
    }

    /// The value of a field of a schedule, and the clock of its stamp.
    pub(crate) fn schedule(&self, name: &[u8], field: &[u8]) -> Option<(&[u8], HybridClock)> {
        let register = self.schedules.get(name)?.register(field)?;
        Some((register.value.as_deref()?, register.stamp.clock))
    }

    /// Whether a schedule still exists, and its run at `time` has been neither started nor skipped.
    pub(crate) fn schedule_awaits(&self, name: &[u8], time: UnixMillis, wall_now: UnixMillis) -> bool {
        // `None` compares less than any time.
        self.schedule(name, SCHEDULE_FIELDS[0]).is_some()
            && self.schedule_done_until(name, wall_now) < Some(time)
    }

    /// The time up to which the runs of a schedule were started or skipped. A time far in the future comes from a
    /// wrong clock and is ignored, or it would silence the schedule until then.
    pub(crate) fn schedule_done_until(&self, name: &[u8], wall_now: UnixMillis) -> Option<UnixMillis> {
        let (run, _) = self.schedule(name, SCHEDULE_FIELDS[2])?;
        let time = UnixMillis(std::str::from_utf8(run).ok()?.split(' ').next()?.parse().ok()?);
        (time <= wall_now + MAX_CLOCK_SKEW).then_some(time)
    }

    /// Returns the stamp for a local change, which is later than every stamp that this node has seen.
    pub(crate) fn next_stamp(&mut self, now: UnixMillis, node: NodeId) -> Stamp {
        let wall = HybridClock(now.0.min(u64::MAX >> 16) << 16);
        self.clock = wall.max(HybridClock(self.clock.0.saturating_add(1)));
        Stamp { clock: self.clock, node }
    }

    /// Applies PAUSE on this node only. Returns false if that changes nothing.
    pub(crate) fn set_local_pause(&mut self, name: &[u8], state: PauseState) -> bool {
        let old = self.replace_local_pause(name, None);
        let new = self.is_local_state_needed(name, state).then_some(OwnPause::new(state));
        if new.is_some() {
            self.replace_local_pause(name, new);
        }
        if old != new {
            self.unsaved.iter_mut().for_each(|rows| rows.push(local_pause_row(name, new)));
        }
        old != new
    }

    /// Whether `name` has no local pause state yet, and [`PolicyMap::set_local_pause`] would store this one.
    pub(crate) fn needs_local_pause(&self, name: &[u8], state: PauseState) -> bool {
        self.entry(name).is_none_or(|entry| entry.local_pause.is_none())
            && self.is_local_state_needed(name, state)
    }

    /// Sets or clears the local pause of `name`, and returns the previous one.
    fn replace_local_pause(&mut self, name: &[u8], pause: Option<OwnPause>) -> Option<OwnPause> {
        let (text, is_prefix) = split(name);
        let entries = if is_prefix { &mut self.prefixes } else { &mut self.queues };
        if pause.is_none() && !entries.contains_key(text) {
            return None;
        }
        let entry = entries.entry(text.into()).or_insert_with(|| Entry::new(name));
        let old = std::mem::replace(&mut entry.local_pause, pause);
        if entry.is_empty() {
            entries.remove(text);
        }
        self.space.count_pause(name, old.is_some(), pause.is_some());
        self.topic_pauses.note_change(name, PAUSE);
        self.invalidate(name);
        old
    }

    /// The names of the fields that have a value for exactly this name.
    pub(crate) fn fields_of(&self, name: &[u8]) -> Vec<Name> {
        let fields = self.entry(name).into_iter().flat_map(Entry::registers);
        fields.filter(|(_, register)| register.value.is_some()).map(|(field, _)| field.into()).collect()
    }

    /// The fields of the filtered purges of exactly this name.
    pub(crate) fn purge_fields_of(&self, name: &[u8]) -> Vec<Name> {
        self.entry(name).into_iter().flat_map(Entry::purge_fields).map(Name::from).collect()
    }

    /// Returns all rows to be stored, including tombstones.
    pub(crate) fn rows(&self) -> impl Iterator<Item = RowRef<'_>> {
        self.entries().flat_map(|(name, entry)| rows_of_entry(name, entry, None))
    }

    /// The rows of exactly this name, without its local pause.
    pub(crate) fn rows_of(&self, name: &[u8]) -> Vec<PolicyRow> {
        let registers = self.entry(name).into_iter().flat_map(Entry::registers);
        registers.map(|(field, register)| row_of(name, field, register)).collect()
    }

    /// Returns the names with rows that apply to a queue: the patterns that match it, and its own name.
    pub(crate) fn names_matching(&self, queue: &[u8]) -> Vec<Vec<u8>> {
        let prefixes = self.prefix_lengths.range(..=queue.len()).map(|len| &queue[..*len]);
        let patterns = prefixes.filter(|prefix| self.prefixes.contains_key(*prefix));
        let own = self.queues.contains_key(queue).then(|| queue.to_vec());
        patterns.map(|prefix| [prefix, b"*"].concat()).chain(own).collect()
    }

    /// The tombstones of the bindings of exactly this name.
    pub(crate) fn removed_bindings(&self, name: &[u8]) -> Vec<PolicyRow> {
        let rows = self.rows_of(name).into_iter();
        rows.filter(|row| row.value.is_none() && row.field.starts_with(BIND)).collect()
    }

    /// Takes the rows that have changed since the last call, in order. Returns `None` if the whole map must be stored.
    pub(crate) fn take_unsaved(&mut self) -> Option<Vec<PolicyRow>> {
        self.unsaved.replace(Vec::new())
    }

    /// How many rows have changed since the map was stored.
    pub(crate) fn unsaved_rows(&self) -> usize {
        self.unsaved.as_ref().map_or(0, Vec::len)
    }

    /// Drops the tombstones that are older than `TOMBSTONE_TTL`.
    pub(crate) fn drop_old_deletions(&mut self, now: UnixMillis) {
        self.drop_deletions(HybridClock((now - TOMBSTONE_TTL).0 << 16));
    }

    /// Drops the tombstones up to this time.
    pub(crate) fn drop_deletions(&mut self, until: HybridClock) {
        while let Some(Tombstone { name, field, .. }) = self.tombstones.pop_until(until) {
            self.remove_register(&name, &field);
        }
    }

    /// Removes a tombstone or a timed pause as if it had never been set. The caller must already have removed it from
    /// its index.
    fn remove_register(&mut self, name: &[u8], field: &[u8]) {
        let (entries, key) = self.entries_for(name, field);
        let entry = entries.get_mut(key).expect("an indexed register has its entry");
        let register = entry.remove(field);
        if entry.is_empty() {
            entries.remove(key);
        }
        self.space.remove(name, field, &register);
        let part = &mut self.digests[part_of(name, field)];
        *part = part.wrapping_sub(digest_of(name, field, &register));
    }

    /// The time up to which tombstones should be dropped next, if they are to stay within `threshold` bytes.
    pub(crate) fn next_deletions(&self, threshold: usize) -> Option<HybridClock> {
        self.tombstones.end_of_round(self.space.excess_of(self.tombstones.len(), threshold))
    }

    /// Returns a digest of the tombstones up to `until`.
    pub(crate) fn digest_of_deletions(&self, until: HybridClock) -> u64 {
        self.tombstones.digest(until)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.prefixes.is_empty() && self.schedules.is_empty()
    }

    /// The names of the queues that are bound to topics, once for each binding.
    pub(crate) fn bound_queues(&self) -> impl Iterator<Item = &[u8]> {
        self.bound.iter().map(|(queue, _)| &**queue)
    }

    /// Returns the queues that `idle-delete` applies to, possibly with duplicates. Skips bindings made by a user who
    /// may only write to the queue.
    pub(crate) fn queues_deleted_if_idle(&self) -> impl Iterator<Item = &[u8]> {
        let applies = |(queue, topic): &&(Name, Name)| {
            !self.policy_of(queue).idle_delete.is_zero() && !self.is_bound_by_writer(topic, queue)
        };
        self.bound.iter().filter(applies).map(|(queue, _)| &**queue)
    }

    pub(crate) fn is_bound_by_writer(&self, topic: &[u8], queue: &[u8]) -> bool {
        self.entry(topic).is_some_and(|entry| entry.is_bound_by_writer(queue))
    }

    /// The topics and patterns that a queue is bound to.
    pub(crate) fn topics_of(&self, queue: &[u8]) -> Vec<Name> {
        let from = self.bound.range((Name::from(queue), Name::default())..);
        from.take_while(|(bound, _)| **bound == *queue).map(|(_, topic)| topic.clone()).collect()
    }

    /// Whether this binding exists.
    pub(crate) fn is_bound(&self, topic: &[u8], queue: &[u8]) -> bool {
        self.value(topic, &Binding::field_for(queue)).is_some()
    }

    /// Returns the digest of each partition.
    pub(crate) fn digests(&self) -> &[u64; PARTS] {
        &self.digests
    }

    /// Removes everything, but keeps the clock and the count of purges.
    pub(crate) fn clear(&mut self) {
        // If any rows are removed, the whole map must be stored again.
        let unsaved = self.unsaved.take().filter(|_| self.is_empty());
        let last_serial = self.purges.last_serial;
        *self = PolicyMap { clock: self.clock, unsaved, ..PolicyMap::default() };
        self.purges.last_serial = last_serial;
    }

    /// Removes all local pauses.
    pub(crate) fn clear_local_pauses(&mut self) {
        self.space.forget_pauses();
        for entries in [&mut self.queues, &mut self.prefixes] {
            entries.retain(|_, entry| {
                entry.local_pause = None;
                entry.resolved.take();
                !entry.is_empty()
            });
        }
        self.topic_pauses.note_change_of_all();
        self.review_topic_pauses();
        self.mark_all_unsaved();
    }

    pub(crate) fn mark_all_unsaved(&mut self) {
        self.unsaved = None;
    }
}

fn set_member<T: Ord>(set: &mut BTreeSet<T>, member: T, is_in: bool) {
    _ = if is_in { set.insert(member) } else { set.remove(&member) };
}

/// Returns the rows of an entry, or only those after the field `after`. The local pause comes last.
fn rows_of_entry<'a>(
    name: Cow<'a, [u8]>,
    entry: &'a Entry,
    after: Option<&[u8]>,
) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
    let registers =
        entry.registers_after(after).map(|(field, it)| (field, it.value.as_deref(), Some(it.stamp)));
    let pause = entry.local_pause.map(|pause| (PAUSE, Some(pause.word()), None));
    registers.chain(pause).map(move |(field, value, stamp)| RowRef {
        queue: name.clone(),
        field,
        value,
        stamp,
    })
}

fn row_of(name: &[u8], field: &[u8], register: &Register) -> PolicyRow {
    PolicyRow {
        queue: name.into(),
        field: field.into(),
        value: register.value.clone(),
        stamp: Some(register.stamp),
    }
}

fn local_pause_row(name: &[u8], pause: Option<OwnPause>) -> PolicyRow {
    let value = pause.map(|pause| pause.word().into());
    PolicyRow { queue: name.into(), field: PAUSE.into(), value, stamp: None }
}

/// Whether a field belongs to a schedule, not to queues.
pub(crate) fn is_of_schedule(field: &[u8]) -> bool {
    field.starts_with(b"cron")
}

/// Returns the partition of a field. The result is the same on all nodes.
pub(crate) fn part_of(name: &[u8], field: &[u8]) -> usize {
    fold(fold(0, name), field) as usize % PARTS
}

/// Hashes a register with its name and field. The result is the same on all nodes.
fn digest_of(name: &[u8], field: &[u8], register: &Register) -> u64 {
    let value = register.value.as_deref().map_or(0, |value| fold(1, value));
    let Stamp { clock, node } = register.stamp;
    fold(fold(fold(fold(value, name), field), &clock.0.to_le_bytes()), node.bytes())
}

/// Mixes `bytes` and their length into the hash `number`. The result is the same on all nodes.
pub(crate) fn fold(number: u64, bytes: &[u8]) -> u64 {
    let mix = |number: u64, word: u64| {
        let product = (number ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ product >> 32
    };
    bytes.iter().fold(mix(number, bytes.len() as u64 + 256), |number, byte| mix(number, u64::from(*byte)))
}

/// Of two names that apply to a queue, the more specific one has the higher rank.
type Rank = (usize, bool);

fn rank_of(name: &[u8]) -> Rank {
    let (text, is_prefix) = split(name);
    (text.len(), !is_prefix)
}

/// Strips a trailing `*` from a name, and returns whether there was one. Such a name matches all queues with that
/// prefix.
fn split(name: &[u8]) -> (&[u8], bool) {
    name.strip_suffix(b"*").map_or((name, false), |prefix| (prefix, true))
}

#[cfg(test)]
mod tests;
