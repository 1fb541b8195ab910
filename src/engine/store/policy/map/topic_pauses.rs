//! Finds the bound queues that deliver nothing because the output of a topic is paused. Such a queue is *held back*. No
//! row is stored for it: each node derives this from the pauses and the bindings.
//!
//! For example, if the queue `billing` is bound to the topic `orders`, pausing the output of `orders` holds `billing`
//! back. There are three exceptions:
//!
//! - The paused name also covers the bound queue, as `*` does. The queue's own pause state then decides, so that it can
//!   be exempt from a pause of all queues.
//! - The binding was made by a user who may not pause the queue.
//! - The pause was made by a user who may not pause all bound queues ([`SPARES_BOUND_QUEUES`]).
//!
//! A queue can also be bound to a prefix, such as `orders.*`. So the *bound name* of a binding is a topic or a prefix. A
//! queue *follows* a name if its bound name covers that name, or is covered by it.
//!
//! This file keeps the list of held queues on this node. `held_queues.rs` answers what permission checks ask about them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::entry::Entry;
use super::pauses::{EXEMPT_WITHIN, Scope, pause_from};
use super::resolve::Match;
use super::timed_pauses::is_of_timed_pause;
use super::{Name, PAUSE, PolicyMap, set_member, split};
use crate::engine::api::policy::binding::bound_queue_of;
use crate::engine::store::derived::derived_suffix;
use crate::types::NodeId;

/// The field that marks a name whose output was paused by a user who may not pause all bound queues. That pause stops none
/// of them.
pub(crate) const SPARES_BOUND_QUEUES: &[u8] = b"pause-spares-bound-queues";

/// The prefix of the field by which a node tells the others that its local pause of a name holds bound queues back. The
/// first eight characters of the node's ID follow. Other nodes do not see a local pause, so without this field they would
/// let any user make a change that releases the queues.
pub(super) const HOLDS_LOCALLY: &[u8] = b"pause-holds-bound-queues:";

pub(crate) fn local_hold_field(node: NodeId) -> Name {
    [HOLDS_LOCALLY, &node.text()[..8]].concat().into()
}

/// Whether a field only says how far a pause or an exemption reaches. Users neither see nor delete those.
pub(crate) fn is_pause_mark(field: &[u8]) -> bool {
    field == SPARES_BOUND_QUEUES || field == EXEMPT_WITHIN || field.starts_with(HOLDS_LOCALLY)
}

#[derive(Debug, Default)]
pub(super) struct TopicPauses {
    /// The names that pause their output themselves.
    paused: BTreeSet<Name>,
    /// The queues that are held back, each with its paused topic.
    pub(super) held: BTreeMap<Name, Name>,
    /// The names whose pauses have changed since the last review.
    changed_names: BTreeSet<Name>,
    /// The bindings that have changed since then, each as the bound name and the queue.
    changed_bindings: BTreeSet<(Name, Name)>,
}

/// The result of a review: for each queue that was examined, the topic that now holds it back, if any.
type Reviewed = BTreeMap<Name, Option<Name>>;

impl TopicPauses {
    /// Records a changed field for the next review.
    pub(super) fn note_change(&mut self, name: &[u8], field: &[u8]) {
        if let Some(queue) = bound_queue_of(field) {
            self.changed_bindings.insert((name.into(), queue.into()));
            // A bound queue does not count as a topic, so its own pause must be reviewed when its bindings change.
            self.changed_names.extend(self.paused.get(queue).cloned());
        } else if [PAUSE, SPARES_BOUND_QUEUES, EXEMPT_WITHIN].contains(&field) || is_of_timed_pause(field) {
            self.changed_names.insert(name.into());
        }
    }

    pub(super) fn note_change_of_all(&mut self) {
        self.changed_names.extend(self.paused.iter().cloned().chain([(*b"*").into()]));
    }
}

/// Returns those of `names` that the prefix `name` covers; none if it is a queue's name.
fn below<'a>(names: &'a BTreeSet<Name>, name: &[u8]) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
    let (text, is_prefix) = split(name);
    // The first name after those with the prefix `ab` is `ac`.
    let end =
        text.iter().rposition(|byte| *byte < u8::MAX).map(|last| [&text[..last], &[text[last] + 1]].concat());
    let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    is_prefix
        .then(|| names.range::<[u8], _>((Bound::Included(text), end)))
        .into_iter()
        .flatten()
        .map(|name| &**name)
}

/// Whether `name` is `other`, or is a prefix such as `mail.*` that matches it.
pub(super) fn covers(name: &[u8], other: &[u8]) -> bool {
    let (text, is_prefix) = split(name);
    if is_prefix { other.starts_with(text) } else { other == name }
}

/// Whether the entry's own pause stops bound queues on this node.
fn stops_bound_queues(entry: &Entry) -> bool {
    entry.pause(Scope::Node).output && entry.value(SPARES_BOUND_QUEUES).is_none()
}

impl PolicyMap {
    /// Updates `held` for the changes since the last call. Returns the queues that were held back or released, or that
    /// another topic now holds back.
    pub(super) fn review_topic_pauses(&mut self) -> Vec<Name> {
        let names = std::mem::take(&mut self.topic_pauses.changed_names);
        let bindings = std::mem::take(&mut self.topic_pauses.changed_bindings);
        for name in &names {
            let is_paused = self.entry(name).is_some_and(stops_bound_queues);
            set_member(&mut self.topic_pauses.paused, name.clone(), is_paused);
        }
        if self.topic_pauses.paused.is_empty() && self.topic_pauses.held.is_empty() {
            return Vec::new();
        }
        let mut reviewed = Reviewed::new();
        for name in &names {
            for (bound, queues) in self.bindings_following(name) {
                queues.for_each(|queue| self.review_binding(name, &bound, queue, &mut reviewed));
            }
        }
        for (bound, queue) in &bindings {
            self.review_binding(bound, bound, queue, &mut reviewed);
        }
        let held = &mut self.topic_pauses.held;
        reviewed.retain(|queue, topic| held.get(queue) != topic.as_ref());
        for (queue, topic) in &reviewed {
            match topic {
                Some(topic) => held.insert(queue.clone(), topic.clone()),
                None => held.remove(queue),
            };
        }
        reviewed.into_keys().collect()
    }

    /// Works out what a change of the name `changed` means for `queue`, which is bound to `bound`. A queue may have
    /// thousands of bindings, so the others are searched only if necessary.
    fn review_binding(&self, changed: &[u8], bound: &[u8], queue: &[u8], reviewed: &mut Reviewed) {
        if reviewed.contains_key(queue) {
            return;
        }
        match self.topic_pauses.held.get(queue) {
            // The topic that held the queue back may have resumed, but any other binding may still hold it.
            Some(topic) if covers(changed, topic) => {
                reviewed.insert(queue.into(), self.paused_topic_of(queue));
            }
            // A topic that has not changed still holds the queue back.
            Some(_) => {}
            // The queue was delivering, so only this binding can have stopped it.
            None => {
                if let Some(topic) = self.paused_topic_through(bound, queue) {
                    reviewed.insert(queue.into(), Some(topic));
                }
            }
        }
    }

    /// Returns the queues that follow `name`, which a pause of it may hold back, possibly with duplicates.
    pub(crate) fn queues_following<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.bindings_following(name).flat_map(|(_, queues)| queues)
    }

    /// Returns the queues that follow `name`, grouped by their bound names.
    fn bindings_following<'a>(
        &'a self,
        name: &'a [u8],
    ) -> impl Iterator<Item = (Vec<u8>, impl Iterator<Item = &'a [u8]>)> {
        let above = self.matches(name, false).map(|found| (found.name(), found.entry));
        let topics = below(&self.topics, name).filter_map(|topic| Some((topic.to_vec(), self.entry(topic)?)));
        above.chain(topics).map(|(bound, entry)| {
            let queues = entry.bindings().into_iter().flat_map(|bindings| bindings.queues());
            (bound, queues.filter(|queue| !entry.is_bound_by_writer(queue)))
        })
    }

    /// Returns a topic that holds the queue back. It takes the last by name, so that a script which resumes many topics
    /// in order does not change the answer with each of them.
    fn paused_topic_of(&self, queue: &[u8]) -> Option<Name> {
        self.topics_of(queue).iter().rev().find_map(|bound| self.paused_topic_through(bound, queue))
    }

    /// Returns a topic that holds the queue back through its binding to `bound`, which may be a prefix.
    fn paused_topic_through(&self, bound: &[u8], queue: &[u8]) -> Option<Name> {
        if !self.is_bound(bound, queue) || self.is_bound_by_writer(bound, queue) {
            return None;
        }
        // Two kinds of pauses do not count, as the top of this file explains.
        let counts = |found: &Match<'_>| {
            let spares_bound_queues =
                found.entry.pause(Scope::Node).output && !stops_bound_queues(found.entry);
            !found.covers(queue) && !spares_bound_queues
        };
        let holds_queue = |topic: &&[u8]| {
            pause_from(self.matches(topic, false).filter(counts).map(|found| found.entry), Scope::Node).output
        };
        // A prefix also matches dead-letter queues and bound queues. They are no topics: their pauses stop only their own
        // workers.
        let is_topic = |name: &&[u8]| derived_suffix(name).is_none() && !self.has_topics(name);
        let mut topics =
            [bound].into_iter().chain(below(&self.topic_pauses.paused, bound).rev().filter(is_topic));
        topics.find(holds_queue).map(Name::from)
    }

    /// Whether a queue is bound to any topic.
    pub(crate) fn has_topics(&self, queue: &[u8]) -> bool {
        self.bound
            .range((Name::from(queue), Name::default())..)
            .next()
            .is_some_and(|(bound, _)| **bound == *queue)
    }
}
