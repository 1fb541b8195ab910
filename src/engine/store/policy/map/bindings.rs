//! The bindings of one topic or pattern.
//!
//! A binding whose filter requires a specific value of an attribute or a body field is indexed by that value. A job is
//! therefore tested only against the bindings that it may match, however many subscribers want other values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::engine::api::policy::binding::Binding;
use crate::types::{BodyField, FilterKey};
use crate::types::{Extras, Filter, JsonBody, Stamp};

type Queue = Arc<[u8]>;

#[derive(Debug, Default)]
pub(crate) struct Bindings {
    /// The bindings that cannot be indexed, against which every job is tested.
    general: BTreeMap<Queue, Binding>,
    indexed: BTreeMap<Queue, Binding>,
    /// The queues in `indexed`, by the hash of each value that their filters accept.
    by_key: BTreeSet<(u64, Queue)>,
    /// The body fields that index keys use, with the number of keys for each.
    keyed_fields: BTreeMap<BodyField, usize>,
    bytes: usize,
    /// How many bindings have a filter with BODY.
    body_readers: usize,
    /// How many bindings were made at each time.
    stamps: BTreeMap<Stamp, usize>,
}

impl Bindings {
    /// Adds the binding of a queue that has none.
    pub(super) fn insert(&mut self, binding: Binding, stamp: Stamp) {
        self.bytes += Binding::bytes_for(&binding.queue);
        self.body_readers += usize::from(reads_body(&binding));
        *self.stamps.entry(stamp).or_default() += 1;
        let (queue, keys) = (Queue::from(&*binding.queue), keys_of(&binding));
        self.by_key.extend(keys.iter().map(|key| (key.hash, queue.clone())));
        for field in keys.iter().filter_map(|key| key.field.clone()) {
            *self.keyed_fields.entry(field).or_default() += 1;
        }
        if keys.is_empty() { &mut self.general } else { &mut self.indexed }.insert(queue, binding);
    }

    pub(super) fn remove(&mut self, queue: &[u8], stamp: Stamp) {
        let removed = self.general.remove_entry(queue).or_else(|| self.indexed.remove_entry(queue));
        let Some((queue, binding)) = removed else { return };
        for key in keys_of(&binding) {
            self.by_key.remove(&(key.hash, queue.clone()));
            if let Some(field) = key.field
                && let Some(count) = self.keyed_fields.remove(&field).filter(|count| *count > 1)
            {
                self.keyed_fields.insert(field, count - 1);
            }
        }
        self.body_readers -= usize::from(reads_body(&binding));
        self.bytes -= Binding::bytes_for(&queue);
        if let Some(count) = self.stamps.remove(&stamp).filter(|count| *count > 1) {
            self.stamps.insert(stamp, count - 1);
        }
    }

    /// The maximum number of bytes that these bindings add to a job of the topic.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The stamp of the oldest binding.
    pub(super) fn first_stamp(&self) -> Option<Stamp> {
        self.stamps.keys().next().copied()
    }

    /// Returns an arbitrary binding, if there is one.
    pub(crate) fn any(&self) -> Option<&Binding> {
        self.general.values().chain(self.indexed.values()).next()
    }

    /// Returns the bound queues.
    pub(crate) fn queues(&self) -> impl Iterator<Item = &[u8]> {
        self.general.keys().chain(self.indexed.keys()).map(|queue| &**queue)
    }

    /// Whether any filter needs the job's body.
    pub(crate) fn read_bodies(&self) -> bool {
        self.body_readers > 0
    }

    pub(crate) fn count(&self) -> usize {
        self.general.len() + self.indexed.len()
    }

    /// The queues that get a job with these extras and this body, in the order of their names.
    pub(crate) fn queues_for(&self, extras: &Extras<'_>, body: &JsonBody<'_>) -> Vec<&[u8]> {
        let admits =
            |binding: &&Binding| binding.filter.as_ref().is_none_or(|filter| filter.admits_job(extras, body));
        let mut queues: Vec<&[u8]> =
            self.candidates(extras, body).filter(admits).map(|it| &*it.queue).collect();
        if !self.indexed.is_empty() {
            queues.sort();
            queues.dedup();
        }
        queues
    }

    /// Returns the bindings that a job may match, possibly with duplicates.
    fn candidates(&self, extras: &Extras<'_>, body: &JsonBody<'_>) -> impl Iterator<Item = &Binding> {
        let with_key = |key| {
            let found =
                self.by_key.range((key, Queue::default())..).take_while(move |(other, _)| *other == key);
            found.map(|(_, queue)| &self.indexed[queue])
        };
        let keys = Filter::keys_of_attributes(extras)
            .chain(self.keyed_fields.keys().filter_map(|field| field.key_in(body)));
        // A body that is not in memory may have any value.
        let all = (body.is_unknown() && !self.keyed_fields.is_empty()).then(|| self.indexed.values());
        self.general.values().chain(all.into_iter().flatten()).chain(keys.flat_map(with_key))
    }
}

fn reads_body(binding: &Binding) -> bool {
    binding.filter.as_ref().is_some_and(Filter::reads_body)
}

fn keys_of(binding: &Binding) -> Vec<FilterKey> {
    binding.filter.as_ref().map_or(Vec::new(), Filter::keys)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::extras::set_attribute;
    use crate::types::{HybridClock, NodeId};

    const STAMP: Stamp = Stamp { clock: HybridClock(1), node: NodeId::from_bytes([1; 20]) };
    const VALUE: &str = r"[-+]?[01]{1,2}(\.[01]?)?|x|y";

    fn binding(queue: usize, filter: &str) -> Binding {
        Binding::read(format!("bind/{queue}").as_bytes(), filter.as_bytes(), true).expect(filter)
    }

    fn job(attributes: &[(&str, &str)]) -> Extras<'static> {
        let mut extras = Extras::NONE;
        for (name, value) in attributes {
            set_attribute(&mut extras, name.as_bytes(), value.as_bytes());
        }
        extras
    }

    #[test]
    fn a_job_is_not_tested_against_bindings_for_other_values() {
        let mut bindings = Bindings::default();
        (0..1000).for_each(|n| bindings.insert(binding(n, &format!("size > 1 AND customer = {n}")), STAMP));
        let job = job(&[("customer", "007.0"), ("size", "2")]);
        assert_eq!(
            (
                bindings.candidates(&job, &JsonBody::new(b"")).count(),
                bindings.queues_for(&job, &JsonBody::new(b""))
            ),
            (1, vec![&b"7"[..]])
        );
    }

    #[test]
    fn a_body_is_not_tested_against_bindings_for_other_values() {
        let mut bindings = Bindings::default();
        (0..1000)
            .for_each(|n| bindings.insert(binding(n, &format!("BODY(customer.id) IN (c{n}, {n})")), STAMP));
        for body in [r#"{"customer": {"id": "c7"}}"#, r#"{"customer": {"id": 7}}"#] {
            let body = JsonBody::new(body.as_bytes());
            assert_eq!(bindings.candidates(&Extras::NONE, &body).count(), 1);
            assert_eq!(bindings.queues_for(&Extras::NONE, &body), [b"7"]);
        }
        assert_eq!(bindings.queues_for(&Extras::NONE, &JsonBody::unknown()).len(), 1000);
        (0..1000).for_each(|n| bindings.remove(n.to_string().as_bytes(), STAMP));
        assert!(bindings.keyed_fields.is_empty() && bindings.by_key.is_empty());
    }

    proptest! {
        #[test]
        fn the_index_finds_what_the_filters_admit(
            filters in prop::collection::vec((0..10usize, VALUE, VALUE, any::<bool>()), 1..30),
            (a, b) in (VALUE, VALUE),
        ) {
            let (mut bindings, mut kept, job) = (Bindings::default(), Vec::new(), job(&[("a", &a), ("b", &b)]));
            for (n, (form, v, w, stays)) in filters.into_iter().enumerate() {
                let forms = ["", "a = V", "a = 'V'", "b IN (V, W)", "a != V AND b = W", "a = V AND b = W", "c = V", "a = V OR b = W", "a = V OR b > W", "(a = V OR a = W) AND b != V"];
                let binding = binding(n, &forms[form].replace('V', &v).replace('W', &w));
                bindings.insert(binding.clone(), STAMP);
                if !stays {
                    bindings.remove(&binding.queue, STAMP);
                } else if binding.filter.is_none_or(|filter| filter.admits(&job)) {
                    kept.push(binding.queue.into_vec());
                }
            }
            kept.sort();
            prop_assert_eq!(bindings.queues_for(&job, &JsonBody::new(b"")), kept);
        }
    }
}
