//! Scatter-gather: a request goes to several nodes, and their replies are merged until all have answered or time is up.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{NodeIndex, NodeSet, UnixMillis};

/// The merged replies of a finished round. The two variants force callers to decide what missing nodes mean.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Gathered<T> {
    /// Every member has answered.
    Complete(T),
    /// These members could not be asked, or did not answer in time.
    Partial(T, NodeSet),
}

/// One request, and its replies so far.
#[derive(Debug)]
struct Round<T> {
    merged: T,
    /// The nodes whose replies are awaited.
    outstanding: NodeSet,
    /// The members that count as missing without being awaited.
    unasked: NodeSet,
    deadline: UnixMillis,
}

impl<T> Round<T> {
    fn finish(self) -> Gathered<T> {
        match self.outstanding.union(self.unasked) {
            missing if missing.is_empty() => Gathered::Complete(self.merged),
            missing => Gathered::Partial(self.merged, missing),
        }
    }
}

/// The open rounds of one kind of request, by request ID.
#[derive(Debug)]
pub(crate) struct Gather<T> {
    rounds: BTreeMap<u64, Round<T>>,
    deadlines: BTreeSet<(UnixMillis, u64)>,
    last_id: u64,
}

impl<T> Default for Gather<T> {
    fn default() -> Gather<T> {
        Gather { rounds: BTreeMap::new(), deadlines: BTreeSet::new(), last_id: 0 }
    }
}

impl<T> Gather<T> {
    /// Opens a round among this node and `members`, of which only `asked` are sent the request. Returns the
    /// request ID, above zero.
    ///
    /// This node replies through [`Gather::reply`] like the others.
    pub(crate) fn begin(&mut self, merged: T, members: NodeSet, asked: NodeSet, deadline: UnixMillis) -> u64 {
        self.last_id += 1;
        let outstanding = asked.union(NodeSet::only(NodeIndex::MYSELF));
        self.rounds
            .insert(self.last_id, Round { merged, outstanding, unasked: members.without(asked), deadline });
        self.deadlines.insert((deadline, self.last_id));
        self.last_id
    }

    /// Merges a node's reply, unless it is late or repeated. Returns the result if it was the last one.
    pub(crate) fn reply(
        &mut self,
        id: u64,
        node: NodeIndex,
        merge: impl FnOnce(&mut T),
    ) -> Option<Gathered<T>> {
        let round = self.rounds.get_mut(&id).filter(|round| round.outstanding.contains(node))?;
        round.outstanding.remove(node);
        merge(&mut round.merged);
        if round.outstanding.is_empty() { self.close(id) } else { None }
    }

    /// Returns the replies merged so far, if the round is open.
    pub(crate) fn merged_mut(&mut self, id: u64) -> Option<&mut T> {
        self.rounds.get_mut(&id).map(|round| &mut round.merged)
    }

    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Closes a round whose deadline has passed, and returns its result.
    pub(crate) fn pop_overdue(&mut self, now: UnixMillis) -> Option<Gathered<T>> {
        let (_, id) = *self.deadlines.first().filter(|(at, _)| *at <= now)?;
        self.close(id)
    }

    /// Removes a former member from all rounds, so that none reports it as missing. Rounds that waited only
    /// for it become overdue.
    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.stop_waiting_for(NodeSet::only(node), now);
        self.rounds.values_mut().for_each(|round| round.unasked.remove(node));
    }

    /// Counts these nodes as missing without waiting for the deadline. Rounds that waited only for them are overdue.
    pub(crate) fn stop_waiting_for(&mut self, nodes: NodeSet, now: UnixMillis) {
        for (id, round) in &mut self.rounds {
            round.unasked = round.unasked.union(round.outstanding.intersection(nodes));
            round.outstanding = round.outstanding.without(nodes);
            if round.outstanding.is_empty() {
                self.deadlines.remove(&(std::mem::replace(&mut round.deadline, now), *id));
                self.deadlines.insert((now, *id));
            }
        }
    }

    /// Sets a new deadline for an open round.
    pub(crate) fn postpone(&mut self, id: u64, deadline: UnixMillis) {
        if let Some(round) = self.rounds.get_mut(&id) {
            self.deadlines.remove(&(std::mem::replace(&mut round.deadline, deadline), id));
            self.deadlines.insert((deadline, id));
        }
    }

    /// Ends a round without waiting for more replies.
    pub(crate) fn close(&mut self, id: u64) -> Option<Gathered<T>> {
        let round = self.rounds.remove(&id)?;
        self.deadlines.remove(&(round.deadline, id));
        Some(round.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_complete_only_if_every_member_has_replied_or_was_forgotten() {
        let (one, two) = (NodeIndex(1), NodeIndex(2));
        let members = NodeSet::only(one).union(NodeSet::only(two));
        let mut gather = Gather::default();
        let [unasked, silent, forgotten] = [(NodeSet::only(one), 10), (members, 10), (members, 20)]
            .map(|(asked, deadline)| gather.begin(0, members, asked, UnixMillis(deadline)));
        for id in [unasked, silent, forgotten, silent] {
            assert_eq!(gather.reply(id, NodeIndex::MYSELF, |sum| *sum += 1), None);
        }
        assert_eq!(
            gather.reply(unasked, one, |sum| *sum += 1),
            Some(Gathered::Partial(2, NodeSet::only(two)))
        );
        assert_eq!(gather.pop_overdue(UnixMillis(9)), None);
        assert_eq!(gather.pop_overdue(UnixMillis(10)), Some(Gathered::Partial(1, members)));
        assert_eq!(gather.reply(forgotten, one, |sum| *sum += 1), None);
        gather.forget_node(two, UnixMillis(11));
        assert_eq!(gather.pop_overdue(UnixMillis(11)), Some(Gathered::Complete(2)));
        assert_eq!(gather.next_deadline(), None);
    }
}
