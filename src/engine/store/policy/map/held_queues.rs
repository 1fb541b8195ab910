//! Tells permission checks which bound queues a change could release. `topic_pauses.rs` defines the terms.
//!
//! For example, the pause of the topic `orders` holds back the queue `billing`. Resuming `orders` would release `billing`,
//! so only a user who may pause `billing` may do it. Pauses on all nodes count here, because such a change reaches all
//! nodes.

use super::entry::Entry;
use super::pauses::Scope;
use super::resolve::Match;
use super::topic_pauses::{HOLDS_LOCALLY, SPARES_BOUND_QUEUES};
use super::{Name, PolicyMap};

/// Whether the entry is exempt from the pauses of its prefixes, here and on the other nodes, and has no timed pause of its
/// output.
fn is_exempt_everywhere(entry: &Entry) -> bool {
    entry.is_exempt(Scope::Cluster) && entry.is_exempt(Scope::Node) && !entry.pause(Scope::Node).output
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
    /// Returns the queues that follow `name` and are held back, on any node, by a pause within `reach`.
    pub(crate) fn queues_held_at<'a>(
        &'a self,
        name: &'a [u8],
        reach: Reach,
    ) -> impl Iterator<Item = &'a [u8]> {
        // Collect the pauses that apply, from the widest prefix down to `name`.
        let mut pauses: Vec<Match<'_>> = Vec::new();
        for found in self.matches(name, false) {
            if is_exempt_everywhere(found.entry) {
                pauses.retain(|above| !found.entry.can_lift(above.entry));
            }
            let is_within_reach = reach == Reach::Inherited || found.name() == name;
            if stops_bound_queues_anywhere(found.entry) && is_within_reach {
                pauses.push(found);
            }
        }
        let following = (!pauses.is_empty()).then(|| self.queues_following(name)).into_iter().flatten();
        // A pause that covers the queue itself does not hold it back: the queue's own pause state decides.
        following.filter(move |queue| pauses.iter().any(|pause| !pause.covers(queue)))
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
}
