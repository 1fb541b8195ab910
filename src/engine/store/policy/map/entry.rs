//! All fields of one name, with its bindings and filtered purges already parsed.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::QueuePolicy;
use crate::engine::api::policy::binding::{BIND, Binding};
use crate::engine::api::policy::purge::Purge;
use crate::engine::api::policy::{Policy, PolicyField};
use crate::engine::api::request::PauseState;
use crate::types::{Stamp, UnixMillis};

/// A last-writer-wins register. Without a value it is a tombstone.
#[derive(Debug)]
pub(super) struct Register {
    pub(super) value: Option<Box<[u8]>>,
    pub(super) stamp: Stamp,
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    fields: BTreeMap<Box<[u8]>, Register>,
    /// How many of them have a value.
    values: usize,
    /// Set by PAUSE on this node alone. Wins over the field until the field is set again.
    pub(super) pause_here: Option<PauseState>,
    parsed: Option<Box<Parsed>>,
    /// The policy of the queues whose most specific entry this is.
    pub(super) resolved: OnceLock<QueuePolicy>,
}

#[derive(Debug, Default)]
struct Parsed {
    /// By field.
    bindings: BTreeMap<Box<[u8]>, Binding>,
    binding_bytes: usize,
    /// How many bindings were made at each time.
    binding_stamps: BTreeMap<Stamp, usize>,
    /// By time and field.
    purges: BTreeMap<(UnixMillis, Box<[u8]>), Purge>,
}

impl Entry {
    pub(super) fn register(&self, field: &[u8]) -> Option<&Register> {
        self.fields.get(field)
    }

    pub(super) fn registers(&self) -> impl Iterator<Item = (&[u8], &Register)> {
        self.fields.iter().map(|(field, register)| (&**field, register))
    }

    pub(super) fn value(&self, field: &[u8]) -> Option<&[u8]> {
        self.fields.get(field)?.value.as_deref()
    }

    /// Returns the register that it replaces. `is_exact` tells a queue's entry from a pattern's.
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
                self.parsed.get_or_insert_default().add_binding(field, binding, register.stamp);
            } else if let Some(purge) = Purge::read(field, value) {
                self.parsed.get_or_insert_default().purges.insert((purge.until(), field.into()), purge);
            }
        }
        self.fields.insert(field.into(), register);
        old
    }

    /// Removes the tombstones for which `goes` is true.
    pub(super) fn drop_deletions(&mut self, mut goes: impl FnMut(&[u8], &Register) -> bool) {
        if self.values < self.fields.len() {
            self.fields.retain(|field, register| register.value.is_some() || !goes(field, register));
        }
    }

    pub(super) fn bindings(&self) -> impl Iterator<Item = &Binding> {
        self.parsed.iter().flat_map(|parsed| parsed.bindings.values())
    }

    /// What its bindings add to a job of the topic, at most.
    pub(super) fn binding_bytes(&self) -> usize {
        self.parsed.as_ref().map_or(0, |parsed| parsed.binding_bytes)
    }

    pub(super) fn first_binding(&self) -> Option<Stamp> {
        self.parsed.as_ref()?.binding_stamps.keys().next().copied()
    }

    /// The fields of its filtered purges.
    pub(super) fn purge_fields(&self) -> impl Iterator<Item = &[u8]> {
        self.parsed.iter().flat_map(|parsed| parsed.purges.keys().map(|(_, field)| &**field))
    }

    pub(super) fn is_tenant(&self) -> bool {
        PolicyField::OF_TENANTS.iter().any(|field| self.value(field.name().as_bytes()).is_some())
    }

    /// Whether it has more than tombstones.
    pub(super) fn has_effect(&self) -> bool {
        self.values > 0 || self.pause_here.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.pause_here.is_none()
    }

    /// Fields and values that only a later version knows have no effect here.
    pub(super) fn apply(&self, policy: &mut Policy) {
        let purged = policy.purged_until;
        for field in PolicyField::ALL {
            if let Some(value) = self.value(field.name().as_bytes()) {
                let _ = policy.set(*field, value);
            }
        }
        policy.add_purges(self.parsed.iter().flat_map(|parsed| parsed.purges.values().cloned()));
        // A purge of many queues holds for all of them, also for one that was purged by itself before.
        policy.purged_until = policy.purged_until.max(purged);
        if let Some(pause) = self.pause_here {
            policy.pause = pause;
        }
    }
}

impl Parsed {
    fn add_binding(&mut self, field: &[u8], binding: Binding, stamp: Stamp) {
        self.binding_bytes += Binding::bytes_for(&binding.queue);
        *self.binding_stamps.entry(stamp).or_default() += 1;
        self.bindings.insert(field.into(), binding);
    }

    fn remove(&mut self, field: &[u8], value: &[u8], stamp: Stamp) {
        if !field.starts_with(BIND) {
            Purge::read(field, value).map(|purge| self.purges.remove(&(purge.until(), field.into())));
        } else if let Some(binding) = self.bindings.remove(field) {
            self.binding_bytes -= Binding::bytes_for(&binding.queue);
            if let Some(count) = self.binding_stamps.remove(&stamp).filter(|count| *count > 1) {
                self.binding_stamps.insert(stamp, count - 1);
            }
        }
    }
}
