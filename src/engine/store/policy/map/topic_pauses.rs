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
//! Only a user who may pause a held queue may change the pause that holds it ([`PolicyMap::queues_held_at`]).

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

/// How the fields begin that mark a name whose local pause holds bound queues back. The first eight characters of the
/// node's ID follow. Without the mark, other nodes would accept changes that end this pause.
const HOLDS_LOCALLY: &[u8] = b"pause-holds-bound-queues:";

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

impl TopicPauses {
    pub(super) fn note_change(&mut self, name: &[u8], field: &[u8]) {
        if let Some(queue) = bound_queue_of(field) {
            self.changed_bindings.insert((name.into(), queue.into()));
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

pub(super) fn covers(name: &[u8], other: &[u8]) -> bool {
    let (text, is_prefix) = split(name);
    if is_prefix { other.starts_with(text) } else { other == name }
}

fn stops_bound_queues(entry: &Entry) -> bool {
    entry.pause(Scope::Node).output && entry.value(SPARES_BOUND_QUEUES).is_none()
}

/// Whether the entry's own pause stops bound queues on any node.
fn stops_bound_queues_anywhere(entry: &Entry) -> bool {
    let is_paused = [Scope::Node, Scope::Cluster].into_iter().any(|scope| entry.pause(scope).output)
        || entry.values_from(HOLDS_LOCALLY).next().is_some();
    is_paused && entry.value(SPARES_BOUND_QUEUES).is_none()
}

/// Which pauses a change of a name can weaken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Only that of the name itself.
    Own,
    /// Also those of its prefixes, from which the change exempts it.
    Inherited,
}

impl PolicyMap {
    /// Returns the bound queues that follow `name` and are held back, on any node, by a pause within `reach`.
    pub(crate) fn queues_held_at<'a>(
        &'a self,
        name: &'a [u8],
        reach: Reach,
    ) -> impl Iterator<Item = &'a [u8]> {
        let mut holding: Vec<Match<'_>> = Vec::new();
        for found in self.matches(name, false) {
            if found.entry.is_exempt(Scope::Cluster)
                && found.entry.is_exempt(Scope::Node)
                && !found.entry.pause(Scope::Node).output
            {
                holding.retain(|above| !found.entry.can_lift(above.entry));
            }
            if stops_bound_queues_anywhere(found.entry) && (reach == Reach::Inherited || found.name() == name)
            {
                holding.push(found);
            }
        }
        let following = (!holding.is_empty()).then(|| self.queues_following(name)).into_iter().flatten();
        following.filter(move |queue| holding.iter().any(|found| !found.covers(queue)))
    }

    /// Whether the binding of `queue` to `bound` holds the queue back on any node.
    pub(crate) fn is_held_through(&self, bound: &[u8], queue: &[u8]) -> bool {
        let holds = |name: &[u8]| self.queues_held_at(name, Reach::Inherited).any(|held| held == queue);
        self.is_bound(bound, queue)
            && (holds(bound)
                || self.names_below(bound, stops_bound_queues_anywhere).iter().any(|name| holds(name)))
    }

    /// The fields of exactly this name that mark a local pause, whichever node has set them.
    pub(crate) fn local_holds_of(&self, name: &[u8]) -> Vec<Name> {
        let marks = self.entry(name).into_iter().flat_map(|entry| entry.values_from(HOLDS_LOCALLY));
        marks.map(|(field, _)| field.into()).collect()
    }

    /// Updates `held` for the changes since the last call. Returns the queues whose entries there were added, removed
    /// or changed.
    pub(super) fn review_topic_pauses(&mut self) -> Vec<Name> {
        let names = std::mem::take(&mut self.topic_pauses.changed_names);
        let bindings = std::mem::take(&mut self.topic_pauses.changed_bindings);
        for name in &names {
            let is_paused = self.entry(name).is_some_and(stops_bound_queues);
            set_member(&mut self.topic_pauses.paused, name.clone(), is_paused);
        }
        let TopicPauses { paused, held, .. } = &self.topic_pauses;
        if paused.is_empty() && held.is_empty() {
            return Vec::new();
        }
        // A queue may have thousands of bindings, so all are searched only if the change concerns the topic that holds it back.
        let mut topics: BTreeMap<Name, Option<Name>> = BTreeMap::new();
        let mut review = |changed: &[u8], bound: &[u8], queue: &[u8]| match held.get(queue) {
            _ if topics.contains_key(queue) => {}
            Some(topic) if covers(changed, topic) => {
                _ = topics.insert(queue.into(), self.paused_topic_of(queue))
            }
            Some(_) => {}
            None => topics
                .extend(self.paused_topic_through(bound, queue).map(|topic| (queue.into(), Some(topic)))),
        };
        for name in &names {
            for (bound, queues) in self.bindings_following(name) {
                queues.for_each(|queue| review(name, &bound, queue));
            }
        }
        bindings.iter().for_each(|(bound, queue)| review(bound, bound, queue));
        topics.retain(|queue, topic| held.get(queue) != topic.as_ref());
        for (queue, topic) in &topics {
            self.topic_pauses.held.remove(queue);
            self.topic_pauses.held.extend(topic.clone().map(|topic| (queue.clone(), topic)));
        }
        topics.into_keys().collect()
    }

    /// Returns the bound queues that a pause of `name` may hold back, possibly with duplicates.
    pub(crate) fn queues_following<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.bindings_following(name).flat_map(|(_, queues)| queues)
    }

    /// Returns the same queues, by the name that they are bound to.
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
        let holds_queue = |topic: &&[u8]| {
            let counts = |found: &Match<'_>| {
                !found.covers(queue)
                    && (stops_bound_queues(found.entry) || !found.entry.pause(Scope::Node).output)
            };
            pause_from(self.matches(topic, false).filter(counts).map(|found| found.entry), Scope::Node).output
        };
        // A binding of a prefix may also match dead-letter queues and bound queues, which are paused for their own workers.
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
