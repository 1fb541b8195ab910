//! What queues are told to do: a value for each field, of one queue or of all whose names begin alike.
//!
//! The most specific value wins, field by field: that of the queue itself, then that of the longest beginning of its name.
//! Of two values for the same name and field the later wins, wherever it was set, so that nodes which told each other
//! everything have the same map.
//!
//! Queues hold what was found for them ([`QueuePolicy`]), so that nobody looks anything up on the way of a job.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use crate::engine::api::policy::binding::{BIND, Binding};
use crate::engine::api::policy::purge::Purge;
use crate::engine::api::policy::{Policy, PolicyField};
use crate::engine::api::request::PauseState;
use crate::types::{HybridClock, Millis, NodeId, PolicyRow, Stamp, UnixMillis};

/// Most bytes that values may take; deleted ones count until they are dropped.
const MAX_BYTES: usize = 4 << 20;
/// The part of those bytes that only users of all queues can fill.
const RESERVED_BYTES: usize = MAX_BYTES / 4;
/// The fields of a schedule: what it says, its state, and the last time that had its job. No field of a queue begins like them.
pub(crate) const SCHEDULE_FIELDS: [&[u8]; 3] = [b"cron", b"cron-state", b"cron-run"];
/// What a value is counted beside its text.
pub(crate) const VALUE_BYTES: usize = 100;
/// How long a deletion is remembered: longer than a node is away whose values must not come back.
const DELETIONS_KEPT: Millis = Millis(30 * 86_400_000);
/// Into how many parts the map is divided when nodes look for where theirs differ.
pub(crate) const PARTS: usize = 32;
/// How many policies are kept at hand for queues that are told the same.
const SHARED: usize = 16;

/// The policy of one queue. One that was told nothing has no block for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueuePolicy(Option<Arc<Policy>>);

#[cfg(test)]
impl From<Policy> for QueuePolicy {
    fn from(policy: Policy) -> QueuePolicy {
        QueuePolicy(Some(Arc::new(policy)))
    }
}
impl QueuePolicy {
    /// Whether queues are bound to this one by its name. Such a topic stays while it is idle, and with it its counters.
    pub(crate) fn has_own_bindings(&self) -> bool {
        self.bindings.last().is_some_and(|binding| binding.is_exact)
    }
}

static UNTOLD: Policy = Policy::DEFAULT;

impl Deref for QueuePolicy {
    type Target = Policy;

    #[inline]
    fn deref(&self) -> &Policy {
        self.0.as_deref().unwrap_or(&UNTOLD)
    }
}

/// All that queues were told.
#[derive(Debug, Default)]
pub(crate) struct PolicyMap {
    /// By the name of the queue.
    queues: BTreeMap<Box<[u8]>, Entry>,
    /// By the beginning of the names.
    prefixes: BTreeMap<Box<[u8]>, Entry>,
    /// What is known of schedules, which is kept and told in the same way, by their names.
    schedules: BTreeMap<Box<[u8]>, Entry>,
    longest_prefix: usize,
    /// The latest time that was ever seen in a stamp.
    clock: HybridClock,
    bytes: usize,
    /// A sum over the values of each part: equal where two nodes know the same.
    digests: [u64; PARTS],
    shared: Vec<Arc<Policy>>,
}

#[derive(Debug, Default)]
struct Entry {
    fields: BTreeMap<Box<[u8]>, Register>,
    /// Said by PAUSE to this node alone. Wins over the field until the field is set anew.
    pause_here: Option<PauseState>,
}

#[derive(Debug)]
struct Register {
    value: Option<Box<[u8]>>,
    stamp: Stamp,
}

/// Where the value of a field comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Nobody said anything.
    Default,
    /// It was set for this name; `*` at its end stands for any rest.
    SetFor(Vec<u8>),
    /// PAUSE, without BCAST, for this name.
    PausedHere(Vec<u8>),
}

impl PolicyMap {
    /// The map with these rows.
    pub(crate) fn new(rows: &[PolicyRow]) -> PolicyMap {
        let mut map = PolicyMap::default();
        for row in rows {
            map.insert(row);
        }
        map
    }

    /// What the queue is told, to be kept with it.
    pub(crate) fn resolve(&mut self, queue: &[u8]) -> QueuePolicy {
        let found = self.told(queue);
        let Some(policy) = &found.0 else { return found };
        if let Some(shared) = self.shared.iter().find(|shared| *shared == policy) {
            return QueuePolicy(Some(shared.clone()));
        }
        if self.shared.len() == SHARED {
            self.shared.remove(0);
        }
        self.shared.push(policy.clone());
        found
    }

    /// What the queue is told.
    #[inline]
    pub(crate) fn told(&self, queue: &[u8]) -> QueuePolicy {
        // ADDJOB asks for each job whose queue does not exist yet, and most clusters have told their queues nothing.
        if self.queues.is_empty() && self.prefixes.is_empty() {
            return QueuePolicy(None);
        }
        self.policy_of(queue)
    }

    fn policy_of(&self, queue: &[u8]) -> QueuePolicy {
        let mut policy = Policy::DEFAULT;
        for (name, entry) in self.entries_for(queue, false) {
            entry.apply(&mut policy);
            let is_exact = !name.ends_with(b"*");
            policy
                .bindings
                .extend(entry.values().filter_map(|(field, value)| Binding::read(field, value, is_exact)));
            policy.tenants.extend(entry.is_tenant().then(|| name.into()));
        }
        policy.says_more = !policy.keep.is_zero() || !policy.bindings.is_empty();
        policy.says_more |= !policy.tenants.is_empty();
        QueuePolicy((policy != Policy::DEFAULT).then(|| Arc::new(policy)))
    }

    /// What exactly this name is told, if that makes it a tenant.
    pub(crate) fn tenant(&self, name: &[u8]) -> Option<Policy> {
        let (text, is_prefix) = split(name);
        let entry = if is_prefix { self.prefixes.get(text) } else { self.queues.get(text) };
        let mut policy = Policy::DEFAULT;
        entry.filter(|entry| entry.is_tenant())?.apply(&mut policy);
        Some(policy)
    }

    /// What all queues are told whose names begin with a beginning of this one, itself not counted.
    pub(crate) fn inherited(&self, name: &[u8]) -> Policy {
        let mut policy = Policy::DEFAULT;
        for (_, entry) in self.entries_for(name, true) {
            entry.apply(&mut policy);
        }
        policy
    }

    /// The value of each of these fields, and where it comes from.
    pub(crate) fn explain(&self, name: &[u8], fields: &[PolicyField]) -> Vec<(Vec<u8>, Source)> {
        let mut found: Vec<_> =
            fields.iter().map(|field| (Policy::DEFAULT.show(*field), Source::Default)).collect();
        for (name, entry) in self.entries_for(name, false) {
            for (field, found) in fields.iter().zip(&mut found) {
                if let Some(value) = entry.value(field.name().as_bytes())
                    && field.parse(value).is_ok()
                {
                    *found = (value.into(), Source::SetFor(name.clone()));
                }
                if let (PolicyField::Pause, Some(pause)) = (field, entry.pause_here) {
                    *found = (pause.word().into(), Source::PausedHere(name.clone()));
                }
            }
        }
        found
    }

    /// The entries that say something about a name, the most specific last. The name may end with `*` itself.
    fn entries_for<'a>(
        &'a self,
        name: &'a [u8],
        less_specific_only: bool,
    ) -> impl Iterator<Item = (Vec<u8>, &'a Entry)> {
        let (text, is_prefix) = split(name);
        let end = if is_prefix && less_specific_only { text.len() } else { text.len() + 1 };
        let prefixes = (0..end.min(self.longest_prefix + 1)).filter_map(|len| {
            let entry = self.prefixes.get(&text[..len])?;
            Some(([&text[..len], b"*"].concat(), entry))
        });
        // A queue whose own name ends with `*` is told what all are told that begin so.
        let own = if is_prefix || less_specific_only { None } else { self.queues.get(text) };
        prefixes.chain(own.map(|entry| (text.to_vec(), entry)))
    }

    /// Takes a row in. False if nothing changed by it: what is known is as late, or there is no room.
    pub(crate) fn insert(&mut self, row: &PolicyRow) -> bool {
        let (text, is_prefix) = split(&row.queue);
        let Some(stamp) = row.stamp else {
            let word = row.value.as_deref().unwrap_or_default();
            let mut policy = Policy::DEFAULT;
            let known = policy.set(PolicyField::Pause, word).is_ok();
            return known && self.set_pause_here(&row.queue, Some(policy.pause)) != Some(policy.pause);
        };
        if self.bytes > 2 * MAX_BYTES || stamp.clock > HybridClock::LATEST {
            return false;
        }
        self.clock = self.clock.max(stamp.clock);
        let entry = match is_of_schedule(&row.field) {
            true => self.schedules.entry(row.queue.clone()).or_default(),
            false if is_prefix => self.prefixes.entry(text.into()).or_default(),
            false => self.queues.entry(text.into()).or_default(),
        };
        // A node whose clock lags, and that lost its last change in a crash, uses a stamp twice. Then the value decides.
        if entry
            .fields
            .get(&row.field)
            .is_some_and(|known| (known.stamp, &known.value) >= (stamp, &row.value))
        {
            return false;
        }
        if *row.field == *PolicyField::Pause.name().as_bytes() {
            entry.pause_here = None;
        }
        let register = Register { value: row.value.clone(), stamp };
        let part = part_of(&row.queue, &row.field);
        let digest = &mut self.digests[part];
        *digest = digest.wrapping_add(digest_of(&row.queue, &row.field, &register));
        self.bytes += size_of_value(&row.queue, &row.field, &register);
        if let Some(old) = entry.fields.insert(row.field.clone(), register) {
            *digest = digest.wrapping_sub(digest_of(&row.queue, &row.field, &old));
            self.bytes -= size_of_value(&row.queue, &row.field, &old);
        }
        if is_prefix && !is_of_schedule(&row.field) {
            self.longest_prefix = self.longest_prefix.max(text.len());
        }
        true
    }

    /// Whether there is room for these values.
    pub(crate) fn has_room(&self, queue: &[u8], values: &[(PolicyField, Box<[u8]>)]) -> bool {
        let new: usize = values.iter().map(|(_, value)| VALUE_BYTES + queue.len() + value.len()).sum();
        self.has_room_for(new)
    }

    /// Whether there is room for so many bytes.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        self.bytes + bytes <= MAX_BYTES
    }

    /// Whether a user of some queues may store so many more bytes. `is_own` tells the names that the user can change.
    ///
    /// A user may fill as much as remains free for the others, so the share adapts to their number and needs no setting.
    pub(crate) fn has_share_for(&self, more: usize, is_own: impl Fn(&[u8]) -> bool) -> bool {
        let Some(free) = (MAX_BYTES - RESERVED_BYTES).checked_sub(self.bytes + more) else { return false };
        if self.bytes + more <= free {
            return true;
        }
        let mut own = 0;
        for (entries, end) in [(&self.queues, &b""[..]), (&self.prefixes, b"*"), (&self.schedules, b"")] {
            for (name, entry) in entries {
                let name = [&**name, end].concat();
                if is_own(&name) {
                    own += entry
                        .fields
                        .iter()
                        .map(|(field, value)| size_of_value(&name, field, value))
                        .sum::<usize>();
                }
            }
        }
        own + more <= free
    }

    /// The names of all schedules, those too that were removed lately.
    pub(crate) fn schedules(&self) -> Vec<Box<[u8]>> {
        self.schedules.keys().cloned().collect()
    }

    /// The value of a field of a schedule, and when it was set.
    pub(crate) fn schedule(&self, name: &[u8], field: &[u8]) -> Option<(&[u8], UnixMillis)> {
        let register = self.schedules.get(name)?.fields.get(field)?;
        Some((register.value.as_deref()?, UnixMillis(register.stamp.clock.0 >> 16)))
    }

    /// The stamp of a change that this node makes now: later than all that it has seen.
    pub(super) fn next_stamp(&mut self, now: UnixMillis, node: NodeId) -> Stamp {
        let wall = HybridClock(now.0.min(u64::MAX >> 16) << 16);
        self.clock = wall.max(HybridClock(self.clock.0.saturating_add(1)));
        Stamp { clock: self.clock, node }
    }

    /// PAUSE says to this node alone that the queue is paused so. False if that changes nothing.
    pub(crate) fn pause_here(&mut self, name: &[u8], state: PauseState) -> bool {
        let old = self.set_pause_here(name, None);
        let new = (self.told(name).pause != state).then_some(state);
        if new.is_some() {
            self.set_pause_here(name, new);
        }
        old != new
    }

    /// Returns what it was.
    fn set_pause_here(&mut self, name: &[u8], pause: Option<PauseState>) -> Option<PauseState> {
        let (text, is_prefix) = split(name);
        let entries = if is_prefix { &mut self.prefixes } else { &mut self.queues };
        if pause.is_none() && !entries.contains_key(text) {
            return None;
        }
        let entry = entries.entry(text.into()).or_default();
        let old = std::mem::replace(&mut entry.pause_here, pause);
        if entry.is_empty() {
            entries.remove(text);
        }
        if is_prefix {
            self.longest_prefix = self.longest_prefix.max(text.len());
        }
        old
    }

    /// The names of the fields that have a value for exactly this name.
    pub(crate) fn fields_of(&self, name: &[u8]) -> Vec<Box<[u8]>> {
        let (text, is_prefix) = split(name);
        let entry = if is_prefix { self.prefixes.get(text) } else { self.queues.get(text) };
        let fields = entry.into_iter().flat_map(|entry| &entry.fields);
        fields.filter(|(_, register)| register.value.is_some()).map(|(field, _)| field.clone()).collect()
    }

    /// Everything there is to store, deletions included.
    pub(crate) fn rows(&self) -> Vec<PolicyRow> {
        let queues = self.queues.iter().map(|(name, entry)| (name.clone(), entry));
        let prefixes = self.prefixes.iter().map(|(name, entry)| ([name, &b"*"[..]].concat().into(), entry));
        let mut rows = Vec::new();
        let schedules = self.schedules.iter().map(|(name, entry)| (name.clone(), entry));
        for (queue, entry) in queues.chain(prefixes).chain(schedules) {
            rows.extend(entry.fields.iter().map(|(field, register)| PolicyRow {
                queue: Box::clone(&queue),
                field: field.clone(),
                value: register.value.clone(),
                stamp: Some(register.stamp),
            }));
            rows.extend(entry.pause_here.map(|pause| PolicyRow {
                queue: Box::clone(&queue),
                field: PolicyField::Pause.name().as_bytes().into(),
                value: Some(pause.word().as_bytes().into()),
                stamp: None,
            }));
        }
        rows
    }

    /// Drops deletions that everybody knows by now.
    pub(super) fn drop_old_deletions(&mut self, now: UnixMillis) {
        let oldest = HybridClock((now - DELETIONS_KEPT).0 << 16);
        let (bytes, digests) = (&mut self.bytes, &mut self.digests);
        let all = [(&mut self.queues, &b""[..]), (&mut self.prefixes, b"*"), (&mut self.schedules, b"")];
        for (entries, end) in all {
            entries.retain(|name, entry| {
                entry.fields.retain(|field, register| {
                    let keep = register.value.is_some() || register.stamp.clock > oldest;
                    if !keep {
                        let name = [&**name, end].concat();
                        let digest = &mut digests[part_of(&name, field)];
                        *digest = digest.wrapping_sub(digest_of(&name, field, register));
                        *bytes -= size_of_value(&name, field, register);
                    }
                    keep
                });
                !entry.is_empty()
            });
        }
    }

    /// Whether nothing was ever said, or nothing is left of it.
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.prefixes.is_empty() && self.schedules.is_empty()
    }

    /// The names of the queues that are bound to topics, once for each binding.
    pub(crate) fn bound_queues(&self) -> impl Iterator<Item = &[u8]> {
        let values = self.queues.values().chain(self.prefixes.values()).flat_map(Entry::values);
        values.filter_map(|(field, _)| field.strip_prefix(BIND))
    }

    /// The names with an entry of their own that are paused in some way.
    pub(super) fn paused_queues(&self) -> Vec<Box<[u8]>> {
        let paused = self.queues.keys().filter(|name| self.told(name).pause != PauseState::NONE);
        paused.cloned().collect()
    }

    /// Says what is known in one number for each part of the map.
    pub(crate) fn digests(&self) -> &[u64; PARTS] {
        &self.digests
    }

    /// What the nodes tell each other of the parts that differ.
    pub(crate) fn differing_rows(&self, differs: [bool; PARTS]) -> Vec<PolicyRow> {
        let mut rows = self.rows();
        rows.retain(|row| {
            let part = part_of(&row.queue, &row.field);
            row.stamp.is_some() && differs[part]
        });
        rows
    }

    /// The time of the last purge of any queue.
    pub(crate) fn last_purge(&self) -> UnixMillis {
        let names = self.queues.keys().chain(self.prefixes.keys());
        names.map(|name| self.told(name).last_purge()).max().unwrap_or(UnixMillis(0))
    }

    /// Forgets everything but the time.
    pub(crate) fn clear(&mut self) {
        *self = PolicyMap { clock: self.clock, ..PolicyMap::default() };
    }

    /// Forgets what PAUSE said to this node alone.
    pub(super) fn forget_pauses_here(&mut self) {
        for entries in [&mut self.queues, &mut self.prefixes] {
            entries.retain(|_, entry| {
                entry.pause_here = None;
                !entry.is_empty()
            });
        }
    }

    /// Whether a field is set for this queue, by its name or by a pattern.
    pub(crate) fn is_set(&self, queue: &[u8], field: PolicyField) -> bool {
        self.entries_for(queue, false).any(|(_, entry)| entry.value(field.name().as_bytes()).is_some())
    }

    /// Whether a field is set for this queue by its name.
    pub(crate) fn is_set_exactly(&self, queue: &[u8], field: PolicyField) -> bool {
        self.queues.get(queue).is_some_and(|entry| entry.value(field.name().as_bytes()).is_some())
    }

    /// The stamp of the oldest binding of a topic.
    pub(crate) fn first_binding(&self, topic: &[u8]) -> Option<Stamp> {
        let fields = self.entries_for(topic, false).flat_map(|(_, entry)| &entry.fields);
        fields
            .filter(|(field, register)| field.starts_with(BIND) && register.value.is_some())
            .map(|(_, register)| register.stamp)
            .min()
    }
}

impl Entry {
    fn value(&self, field: &[u8]) -> Option<&[u8]> {
        self.fields.get(field)?.value.as_deref()
    }

    /// The fields that were not deleted, with their values.
    fn values(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.fields.iter().filter_map(|(field, register)| Some((&**field, register.value.as_deref()?)))
    }

    fn is_tenant(&self) -> bool {
        PolicyField::OF_TENANTS.iter().any(|field| self.value(field.name().as_bytes()).is_some())
    }

    fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.pause_here.is_none()
    }

    /// Fields and values that only a later version knows say nothing here.
    fn apply(&self, policy: &mut Policy) {
        let purged = policy.purged_until;
        for field in PolicyField::ALL {
            if let Some(value) = self.value(field.name().as_bytes()) {
                let _ = policy.set(*field, value);
            }
        }
        policy.purges.extend(self.values().filter_map(|(field, value)| Purge::read(field, value)));

        // A purge of many queues holds for all of them, also for one that was purged by itself before.
        policy.purged_until = policy.purged_until.max(purged);
        if let Some(pause) = self.pause_here {
            policy.pause = pause;
        }
    }
}

/// Whether a field belongs to a schedule, not to queues.
pub(crate) fn is_of_schedule(field: &[u8]) -> bool {
    field.starts_with(b"cron")
}

fn size_of_value(name: &[u8], field: &[u8], register: &Register) -> usize {
    VALUE_BYTES + name.len() + field.len() + register.value.as_ref().map_or(0, |value| value.len())
}

/// Where a value belongs, the same on all nodes.
fn part_of(name: &[u8], field: &[u8]) -> usize {
    fold(fold(0, name), field) as usize % PARTS
}

/// A number that tells a value from all others, the same on all nodes.
fn digest_of(name: &[u8], field: &[u8], register: &Register) -> u64 {
    let value = register.value.as_deref().map_or(0, |value| fold(1, value));
    let Stamp { clock, node } = register.stamp;
    fold(fold(fold(fold(value, name), field), &clock.0.to_le_bytes()), node.bytes())
}

/// Mixes bytes, and how many there are, into a number, the same on all nodes.
pub(crate) fn fold(number: u64, bytes: &[u8]) -> u64 {
    let mix = |number: u64, word: u64| {
        let product = (number ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ product >> 32
    };
    bytes.iter().fold(mix(number, bytes.len() as u64 + 256), |number, byte| mix(number, u64::from(*byte)))
}

/// The name without `*` at its end, and whether there was one: it then means all queues that begin so.
fn split(name: &[u8]) -> (&[u8], bool) {
    name.strip_suffix(b"*").map_or((name, false), |prefix| (prefix, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_agree_on_one_of_two_values_with_the_same_stamp() {
        let stamp = Some(Stamp { clock: HybridClock(1), node: NodeId::from_bytes([1; 20]) });
        let row = |value: &[u8]| PolicyRow {
            queue: (*b"q").into(),
            field: (*b"retry").into(),
            value: Some(value.into()),
            stamp,
        };
        let (one, other) =
            (PolicyMap::new(&[row(b"1s"), row(b"2s")]), PolicyMap::new(&[row(b"2s"), row(b"1s")]));
        assert_eq!(one.digests(), other.digests());
    }
}
