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

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::entry::Entry;
use super::pauses::{Scope, pause_from};
use super::resolve::Match;
use super::timed_pauses::is_of_timed_pause;
use super::{Name, PAUSE, PolicyMap, set_member, split};
use crate::engine::api::policy::binding::bound_queue_of;
use crate::engine::store::derived::derived_suffix;

/// The field that marks a name whose output was paused by a user who may not pause all bound queues. That pause stops none
/// of them.
pub(crate) const SPARES_BOUND_QUEUES: &[u8] = b"pause-spares-bound-queues";

#[derive(Debug, Default)]
pub(super) struct TopicPauses {
    /// The names that pause their output themselves.
    paused: BTreeSet<Name>,
    /// The queues that are held back, each with its paused topic.
    pub(super) held: BTreeMap<Name, Name>,
    /// The names whose pauses, and the queues whose bindings, have changed since the last review.
    changed_names: BTreeSet<Name>,
    changed_queues: BTreeSet<Name>,
}

impl TopicPauses {
    pub(super) fn note_change(&mut self, name: &[u8], field: &[u8]) {
        if let Some(queue) = bound_queue_of(field) {
            self.changed_queues.insert(queue.into());
            self.changed_names.extend(self.paused.get(queue).cloned());
        } else if field == PAUSE || field == SPARES_BOUND_QUEUES || is_of_timed_pause(field) {
            self.changed_names.insert(name.into());
        }
    }

    pub(super) fn note_change_of_all(&mut self) {
        self.changed_names.extend(self.paused.iter().cloned().chain([(*b"*").into()]));
    }
}

/// Returns those of `names` that the prefix `name` covers; none if it is a queue's name.
fn below<'a>(names: &'a BTreeSet<Name>, name: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let (text, is_prefix) = split(name);
    let from = names.range::<[u8], _>((Bound::Included(text), Bound::Unbounded));
    from.map(|name| &**name).take_while(move |name| is_prefix && name.starts_with(text))
}

fn stops_bound_queues(entry: &Entry) -> bool {
    entry.pause(Scope::Node).output && entry.value(SPARES_BOUND_QUEUES).is_none()
}

impl PolicyMap {
    /// Updates `held` for the changes since the last call. Returns the queues whose entries there were added, removed
    /// or changed.
    pub(super) fn review_topic_pauses(&mut self) -> Vec<Name> {
        let mut queues = std::mem::take(&mut self.topic_pauses.changed_queues);
        for name in std::mem::take(&mut self.topic_pauses.changed_names) {
            queues.extend(self.queues_following(&name).map(Name::from));
            let is_paused = self.entry(&name).is_some_and(stops_bound_queues);
            set_member(&mut self.topic_pauses.paused, name, is_paused);
        }
        let mut changed = Vec::new();
        for queue in queues {
            let (topic, held) = (self.paused_topic_of(&queue), &mut self.topic_pauses.held);
            if held.get(&queue) != topic.as_ref() {
                held.remove(&queue);
                held.extend(topic.map(|topic| (queue.clone(), topic)));
                changed.push(queue);
            }
        }
        changed
    }

    /// Returns the bound queues that a pause of `name` may hold back, possibly with duplicates.
    pub(crate) fn queues_following<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let topics = below(&self.topics, name).filter_map(|topic| self.entry(topic));
        self.matches(name, false).map(|found| found.entry).chain(topics).flat_map(|entry| {
            let queues = entry.bindings().into_iter().flat_map(|bindings| bindings.queues());
            queues.filter(|queue| !entry.is_bound_by_writer(queue))
        })
    }

    /// Returns the topic, or the prefix of topics, whose pause holds `queue` back.
    fn paused_topic_of(&self, queue: &[u8]) -> Option<Name> {
        if self.topic_pauses.paused.is_empty() {
            return None;
        }
        let holds_queue = |topic: &&[u8]| {
            let counts = |found: &Match<'_>| {
                !found.covers(queue)
                    && (stops_bound_queues(found.entry) || !found.entry.pause(Scope::Node).output)
            };
            pause_from(self.matches(topic, false).filter(counts).map(|found| found.entry), Scope::Node).output
        };
        // A binding of a prefix may also match dead-letter queues and bound queues, which are paused for their own workers.
        let is_topic = |name: &&[u8]| derived_suffix(name).is_none() && !self.has_topics(name);
        self.topics_of(queue).iter().filter(|bound| !self.is_bound_by_writer(bound, queue)).find_map(
            |bound| {
                let mut topics =
                    [&**bound].into_iter().chain(below(&self.topic_pauses.paused, bound).filter(is_topic));
                topics.find(holds_queue).map(Name::from)
            },
        )
    }

    /// Whether a queue is bound to any topic.
    pub(crate) fn has_topics(&self, queue: &[u8]) -> bool {
        self.bound
            .range((Name::from(queue), Name::default())..)
            .next()
            .is_some_and(|(bound, _)| **bound == *queue)
    }
}
