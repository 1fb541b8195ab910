//! Finds exemptions: the names that are resumed while a prefix of theirs is paused.

use std::ops::Bound;

use super::entry::Entry;
use super::{Name, PAUSE, PolicyMap, split};
use crate::engine::api::PauseState;
use crate::types::{NodeId, Stamp};

/// Takes the place of the node in the stamp of a row that ends or renews an exemption, when its prefix's pause changes. No
/// user has asked for such a row, so it leaves a local pause alone. As the highest ID, it makes the row later than that change.
pub(super) const AUTOMATIC: NodeId = NodeId::from_bytes([u8::MAX; 20]);

impl PolicyMap {
    /// Returns the stamp of the rows that end or renew exemptions after the change with this stamp.
    pub(crate) fn stamp_of_exemptions(change: Stamp) -> Stamp {
        Stamp { node: AUTOMATIC, ..change }
    }

    /// Returns the names that were exempted on all nodes since the prefix `name` was paused, shorter prefixes first.
    pub(crate) fn exemptions_from(&self, name: &[u8]) -> Vec<Name> {
        let resumed = Some(PauseState::NONE.word().as_bytes());
        let pause =
            self.register(name, PAUSE).filter(|it| it.value.is_some() && it.value.as_deref() != resumed);
        let Some(pause) = pause else { return Vec::new() };
        self.names_below(name, |entry| {
            entry
                .register(PAUSE)
                .is_some_and(|own| own.value.as_deref() == resumed && own.stamp > pause.stamp)
        })
    }

    /// Whether a prefix of `name` is paused, and `name` is resumed on all nodes, this one included.
    pub(crate) fn is_exempt(&self, name: &[u8]) -> bool {
        let resumed = Some(PauseState::NONE.word().as_bytes());
        self.register(name, PAUSE).is_some_and(|own| own.value.as_deref() == resumed)
            && self.inherited(name).pause != PauseState::NONE
            && self.policy_of(name).pause == PauseState::NONE
    }

    /// Removes this node's own exemptions below the prefix `name`, as far as no pause covers them any more.
    pub(crate) fn drop_unneeded_local_exemptions(&mut self, name: &[u8]) {
        for exempted in self.names_below(name, |entry| entry.local_pause == Some(PauseState::NONE)) {
            self.set_local_pause(&exempted, PauseState::NONE);
        }
    }

    /// Returns the prefixes and then the queues that the prefix `name` covers, and whose entries pass `test`.
    fn names_below(&self, name: &[u8], test: impl Fn(&Entry) -> bool) -> Vec<Name> {
        let (prefix, true) = split(name) else { return Vec::new() };
        let mut names = Vec::new();
        for (entries, suffix) in [(&self.prefixes, &b"*"[..]), (&self.queues, b"")] {
            let from = entries.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
            let found = from.take_while(|(key, _)| key.starts_with(prefix)).filter(|(_, entry)| test(entry));
            names.extend(found.map(|(key, _)| Name::from([key, suffix].concat())));
        }
        names.retain(|below| **below != *name);
        names
    }
}
