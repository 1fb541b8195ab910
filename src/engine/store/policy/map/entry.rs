//! The policy map's entry for one name (a queue, a prefix or a schedule): its fields, with its bindings and filtered
//! purges already parsed.
//!
//! A *filtered purge* removes the jobs that match its filter and were created up to its time.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::OnceLock;

use super::bindings::Bindings;
use super::pauses::OwnPause;
use super::{QueuePolicy, Rank, rank_of};
use crate::engine::api::policy::ForPartitions;
use crate::engine::api::policy::binding::{BIND, Binding};
use crate::engine::api::policy::declaration::{DECLARED, Declaration};
use crate::engine::api::policy::purge::Purge;
use crate::engine::api::{Policy, PolicyField};
use crate::types::{Stamp, UnixMillis};

/// A last-writer-wins register. Without a value it is a tombstone.
#[derive(Debug)]
pub(super) struct Register {
    pub(super) value: Option<Box<[u8]>>,
    pub(super) stamp: Stamp,
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) rank: Rank,
    fields: BTreeMap<Box<[u8]>, Register>,
    /// How many of the fields have a value.
    values: usize,
    /// The local pause, set by PAUSE without BCAST. It overrides the `pause` field until that field is set again.
    pub(super) local_pause: Option<OwnPause>,
    parsed: Option<Box<Parsed>>,
    /// The cached policy of the queues for which this is the most specific entry.
    pub(super) resolved: OnceLock<QueuePolicy>,
    /// The same for the name's partitions.
    pub(super) resolved_for_partitions: OnceLock<QueuePolicy>,
}

#[derive(Debug, Default)]
struct Parsed {
    bindings: Bindings,
    /// By time and field.
    purges: BTreeMap<(UnixMillis, Box<[u8]>), Purge>,
}

impl Entry {
    pub(super) fn new(name: &[u8]) -> Entry {
        Entry { rank: rank_of(name), ..Entry::default() }
    }

    pub(super) fn register(&self, field: &[u8]) -> Option<&Register> {
        self.fields.get(field)
    }

    pub(super) fn registers(&self) -> impl Iterator<Item = (&[u8], &Register)> {
        self.fields.iter().map(|(field, register)| (&**field, register))
    }

    pub(super) fn registers_after<'a>(
        &'a self,
        field: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a Register)> + use<'a> {
        let from = field.map_or(Bound::Unbounded, Bound::Excluded);
        self.fields.range::<[u8], _>((from, Bound::Unbounded)).map(|(field, register)| (&**field, register))
    }

    pub(super) fn value(&self, field: &[u8]) -> Option<&[u8]> {
        self.fields.get(field)?.value.as_deref()
    }

    /// Returns the fields that start with `start` and have a value.
    pub(super) fn values_from(&self, start: &'static [u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
        let fields = self.fields.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        fields
            .take_while(move |(field, _)| field.starts_with(start))
            .filter_map(|(field, register)| Some((&**field, register.value.as_deref()?)))
    }

    /// Sets a register, and returns the one that it replaces. `is_exact` is true for a queue's entry and false for a
    /// pattern's.
    pub(super) fn set(&mut self, field: &[u8], register: Register, is_exact: bool) -> Option<Register> {
        let old = self.fields.remove(field);
        if let Some(Register { value: Some(value), stamp }) = &old {
            self.values -= 1;
            if let Some(parsed) = &mut self.parsed {
                parsed.remove(field, value, *stamp);
            }
        }
        if let Some(value) = &register.value {
            self.values += 1;
            if let Some(binding) = Binding::read(field, value, is_exact) {
                self.parsed.get_or_insert_default().bindings.insert(binding, register.stamp);
            } else if let Some(purge) = Purge::read(field, value) {
                self.parsed.get_or_insert_default().purges.insert((purge.until(), field.into()), purge);
            }
        }
        self.fields.insert(field.into(), register);
        old
    }

    /// Removes a register that exists, and is neither a binding nor a purge.
    pub(super) fn remove(&mut self, field: &[u8]) -> Register {
        let register = self.fields.remove(field).expect("the indexes have only registers that exist");
        self.values -= usize::from(register.value.is_some());
        register
    }

    pub(super) fn bindings(&self) -> Option<&Bindings> {
        self.parsed.as_ref().map(|parsed| &parsed.bindings)
    }

    /// Whether the binding of `queue` was made by a user who may only write to that queue.
    pub(super) fn is_bound_by_writer(&self, queue: &[u8]) -> bool {
        self.value(&Binding::writer_field_for(queue)).is_some()
    }

    /// The maximum number of bytes that the entry's bindings add to a job of the topic.
    pub(super) fn binding_bytes(&self) -> usize {
        self.bindings().map_or(0, Bindings::bytes)
    }

    /// The fields of its filtered purges.
    pub(super) fn purge_fields(&self) -> impl Iterator<Item = &[u8]> {
        self.parsed.iter().flat_map(|parsed| parsed.purges.keys().map(|(_, field)| &**field))
    }

    /// Whether the entry sets a quota, which makes its name a tenant.
    pub(super) fn is_tenant(&self) -> bool {
        PolicyField::OF_TENANTS.iter().any(|field| self.value(field.name().as_bytes()).is_some())
    }

    /// Whether the entry has anything other than tombstones.
    pub(super) fn has_effect(&self) -> bool {
        self.values > 0 || self.local_pause.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.local_pause.is_none()
    }

    pub(super) fn drop_cached_policies(&mut self) {
        (self.resolved, self.resolved_for_partitions) = Default::default();
    }

    pub(super) fn declaration(&self) -> Option<Declaration> {
        Declaration::read(self.value(DECLARED)?)
    }

    /// Applies the values of a task's entry to the policy of a partition.
    pub(super) fn apply_to_partition(&self, policy: &mut Policy) {
        for field in PolicyField::ALL {
            match (self.value(field.name().as_bytes()), field.for_partitions()) {
                (Some(value), ForPartitions::Default) => _ = policy.set(*field, value),
                (Some(value), ForPartitions::Total) => {
                    policy.has_task_limit |= value != field.default_value()
                }
                (None, _) | (_, ForPartitions::Nothing) => {}
            }
        }
    }

    /// Applies the entry's values to `policy`. Fields and values that only a later version understands are ignored.
    pub(super) fn apply(&self, policy: &mut Policy) {
        let purged = policy.purged_until;
        for field in PolicyField::ALL {
            if let Some(value) = self.value(field.name().as_bytes()) {
                let _ = policy.set(*field, value);
            }
        }
        policy.add_purges(self.parsed.iter().flat_map(|parsed| parsed.purges.values().cloned()));
        // A purge by pattern applies to every matching queue, even one that has an earlier purge of its own.
        policy.purged_until = policy.purged_until.max(purged);
    }
}

impl Parsed {
    fn remove(&mut self, field: &[u8], value: &[u8], stamp: Stamp) {
        if let Some(queue) = field.strip_prefix(BIND) {
            self.bindings.remove(queue, stamp);
        } else if let Some(purge) = Purge::read(field, value) {
            self.purges.remove(&(purge.until(), field.into()));
        }
    }
}
