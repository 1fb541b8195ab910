//! The supply and demand directory of a queue coordinator: which nodes have workers without jobs, and which have jobs
//! without workers.
//!
//! Matched nodes leave the lists at once. Both lists therefore have entries only if they are of the same node, or of
//! nodes that could not reach each other.

use std::collections::VecDeque;

use crate::engine::timeouts::longer;
use crate::types::{Millis, NodeId, UnixMillis};

/// How long an entry is valid. Nodes repeat their messages after half a minute at the latest.
const ENTRY_TTL: Millis = Millis(65_000);
longer!(
    ENTRY_TTL.0,
    2 * super::demand::MAX_REPEAT_DELAY.0,
    "a request must last even if one repetition is lost"
);

/// How long a node whose offer is used up is still polled, before it has made a new offer.
const EXHAUSTED_POLL_WINDOW: Millis = Millis(1000);

#[derive(Clone, Copy, Debug)]
struct Entry {
    node: NodeId,
    jobs: u32,
    until: UnixMillis,
}

/// The nodes that seek jobs and those that offer jobs, each in order of arrival.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    seeking: VecDeque<Entry>,
    offering: VecDeque<Entry>,
    /// The node whose offer was used up last, and when. It may have more jobs than it reported.
    exhausted: Option<(NodeId, UnixMillis)>,
}

/// A match between a node that offers jobs and one that seeks them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pair {
    pub(crate) holder: NodeId,
    pub(crate) seeker: NodeId,
    pub(crate) jobs: u32,
}

impl Directory {
    /// Adds `jobs` to a node's demand, or with `in_all` replaces the demand.
    pub(crate) fn seek(&mut self, node: NodeId, jobs: u32, in_all: bool, now: UnixMillis) {
        let before = if in_all { 0 } else { jobs_of(&self.seeking, node) };
        set(&mut self.seeking, node, before.saturating_add(jobs), now);
    }

    /// Subtracts `jobs` from a node's demand.
    pub(crate) fn withdraw(&mut self, node: NodeId, jobs: u32, now: UnixMillis) {
        let before = jobs_of(&self.seeking, node);
        set(&mut self.seeking, node, before.saturating_sub(jobs), now);
    }

    /// Sets the total number of jobs for which a node has no worker.
    pub(crate) fn offer(&mut self, node: NodeId, jobs: u32, now: UnixMillis) {
        set(&mut self.offering, node, jobs, now);
        self.exhausted = self.exhausted.filter(|(last, _)| *last != node);
    }

    /// Returns the node to call for a client that wants an answer at once, and how many of the `wanted` jobs it has offered.
    pub(crate) fn take_for_poll(
        &mut self,
        wanted: u32,
        now: UnixMillis,
        can_give: impl Fn(&NodeId) -> bool,
    ) -> Option<(NodeId, u32)> {
        let last = |directory: &Directory| {
            directory.exhausted.filter(|(node, at)| can_give(node) && now.since(*at) < EXHAUSTED_POLL_WINDOW)
        };
        // Without an offer, try for one job at the node whose offer was used up last.
        self.take(wanted, now, &can_give).or_else(|| Some((last(self)?.0, 1)))
    }

    pub(crate) fn has_offers(&self, now: UnixMillis) -> bool {
        self.offering.iter().any(|entry| entry.until > now)
    }

    /// Adds one job to a node's offer.
    pub(crate) fn offer_more(&mut self, node: NodeId, now: UnixMillis) {
        let before = jobs_of(&self.offering, node);
        set(&mut self.offering, node, before.saturating_add(1), now);
    }

    /// Takes the next match. A node that has left or failed withdraws nothing, so `is_available` must exclude it.
    pub(crate) fn next_pair(
        &mut self,
        now: UnixMillis,
        is_available: impl Fn(&NodeId) -> bool,
    ) -> Option<Pair> {
        for list in [&mut self.seeking, &mut self.offering] {
            list.retain(|entry| entry.until > now);
        }
        if self.offering.is_empty() {
            return None;
        }
        for at in 0..self.seeking.len() {
            let Entry { node: seeker, jobs: wanted, .. } = self.seeking[at];
            if is_available(&seeker)
                && let Some((holder, jobs)) =
                    self.take(wanted, now, |node| *node != seeker && is_available(node))
            {
                self.withdraw(seeker, jobs, now);
                return Some(Pair { holder, seeker, jobs });
            }
        }
        None
    }

    /// Takes up to `wanted` jobs from the first usable offer, and returns its node and the number taken. Offers are
    /// used round-robin, so that no node is emptied before the others.
    fn take(
        &mut self,
        wanted: u32,
        now: UnixMillis,
        can_give: impl Fn(&NodeId) -> bool,
    ) -> Option<(NodeId, u32)> {
        let fits = |entry: &Entry| entry.until > now && can_give(&entry.node);
        let at = self.offering.iter().position(fits)?;
        let entry = self.offering.remove(at).expect("it was found there");
        let jobs = wanted.min(entry.jobs);
        if entry.jobs > jobs {
            self.offering.push_back(Entry { jobs: entry.jobs - jobs, ..entry });
        } else {
            self.exhausted = Some((entry.node, now));
        }
        Some((entry.node, jobs))
    }
}

fn jobs_of(list: &VecDeque<Entry>, node: NodeId) -> u32 {
    list.iter().find(|entry| entry.node == node).map_or(0, |entry| entry.jobs)
}

/// Sets a node's number of jobs and renews its entry, which keeps its position. Zero removes the entry.
fn set(list: &mut VecDeque<Entry>, node: NodeId, jobs: u32, now: UnixMillis) {
    let until = now + ENTRY_TTL;
    match list.iter().position(|entry| entry.node == node) {
        Some(at) if jobs == 0 => drop(list.remove(at)),
        Some(at) => list[at] = Entry { node, jobs, until },
        None if jobs == 0 => {}
        None => list.push_back(Entry { node, jobs, until }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn node(n: u8) -> NodeId {
        NodeId::from_bytes([n; 20])
    }

    #[test]
    fn the_offer_of_a_silent_node_uses_up_no_request() {
        let mut directory = Directory::default();
        directory.offer(node(1), 9, NOW);
        directory.seek(node(2), 1, false, NOW);
        let answers = |other: &NodeId| *other != node(1);
        assert_eq!(directory.next_pair(NOW, answers), None);
        directory.offer(node(3), 1, NOW);
        assert_eq!(
            directory.next_pair(NOW, answers),
            Some(Pair { holder: node(3), seeker: node(2), jobs: 1 })
        );
    }

    #[test]
    fn seekers_are_paired_in_arrival_order_and_holders_alternate() {
        let mut directory = Directory::default();
        directory.seek(node(1), 1, false, NOW);
        directory.seek(node(2), 2, false, NOW);
        directory.seek(node(1), 1, false, NOW);
        assert_eq!(directory.next_pair(NOW, |_| true), None);
        directory.offer(node(3), 2, NOW);
        directory.offer(node(4), 9, NOW);
        let pair = |holder, seeker, jobs| Some(Pair { holder: node(holder), seeker: node(seeker), jobs });
        assert_eq!(directory.next_pair(NOW, |_| true), pair(3, 1, 2));
        assert_eq!(directory.next_pair(NOW, |_| true), pair(4, 2, 2));
        assert_eq!(directory.next_pair(NOW, |_| true), None);
        assert_eq!(directory.take(1, NOW, |_| true), Some((node(4), 1)));
        directory.offer(node(4), 0, NOW);
        assert_eq!(directory.take(1, NOW, |_| true), None);
        assert_eq!(directory.take_for_poll(1, NOW, |_| true), Some((node(3), 1)), "it may have more");
        directory.offer(node(3), 0, NOW);
        assert_eq!(directory.take_for_poll(1, NOW, |_| true), None);
    }

    #[test]
    fn a_node_is_not_paired_with_itself_and_entries_expire() {
        let mut directory = Directory::default();
        directory.offer(node(1), 1, NOW);
        directory.seek(node(1), 1, false, NOW);
        assert_eq!(directory.next_pair(NOW, |_| true), None);
        directory.seek(node(2), 5, true, NOW + ENTRY_TTL);
        assert_eq!(directory.next_pair(NOW + ENTRY_TTL, |_| true), None);
        directory.offer(node(1), 3, NOW + ENTRY_TTL);
        directory.withdraw(node(2), 4, NOW + ENTRY_TTL);
        let pair = Pair { holder: node(1), seeker: node(2), jobs: 1 };
        assert_eq!(directory.next_pair(NOW + ENTRY_TTL, |_| true), Some(pair));
    }
}
