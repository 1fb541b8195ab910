//! The rule for the pause state of a name.
//!
//! 1. A name's own state is its local one, or else its `pause` field.
//! 2. A direction is paused if the name or one of its prefixes pauses it, by its own state or by a timed pause.
//! 3. The prefixes above a name whose own state is `none` do not count. Such a name is *exempt* (`exemptions.rs`).
//!    If a restricted user has made the exemption, the prefixes that this user may not pause still count.
//!
//! A task counts as a prefix of its partitions (`parents.rs`).
//!
//! For example, if `mail.*` is paused, `mail.bulk` inherits that. If `mail.urgent` has the own state `none`, it is
//! exempt, and stops only for a timed pause of its own name.

use super::entry::Entry;
use super::resolve::Match;
use super::{PAUSE, PolicyMap, rank_of};
use crate::engine::api::PauseState;
use crate::types::value::Value as _;

/// The field that marks a name whose exemption was made by a restricted user. Its value is the widest name above that this user
/// may pause.
pub(crate) const EXEMPT_WITHIN: &[u8] = b"pause-exempt-within";

/// Which own states count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those that apply on this node.
    Node,
    /// Only those that all nodes share.
    Cluster,
}

/// A name's own state, as it is stored.
///
/// Up to 0.12.0, `in` and `out` resumed the other direction even if a prefix paused it, and stored states keep that
/// meaning. New ones are therefore stored as `IN` and `OUT`, which those releases read too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnPause {
    pub(super) state: PauseState,
    /// Whether the state is added to those of the prefixes, instead of replacing them.
    is_added: bool,
}

impl OwnPause {
    pub(crate) fn new(state: PauseState) -> OwnPause {
        OwnPause { state, is_added: state.input != state.output }
    }

    pub(super) fn read(word: &[u8]) -> Option<OwnPause> {
        let new = OwnPause::new(PauseState::parse(&[word]).ok()?);
        Some(OwnPause { is_added: new.is_added && word == new.word(), ..new })
    }

    pub(crate) fn word(self) -> &'static [u8] {
        match (self.is_added, self.state.input) {
            (true, true) => b"IN",
            (true, false) => b"OUT",
            (false, _) => self.state.word().as_bytes(),
        }
    }

    /// An exemption leaves `inherited` as it is, because [`in_force`] has already dropped the pauses that it lifts.
    fn applied_to(self, inherited: PauseState) -> PauseState {
        if self.is_added || self.state == PauseState::NONE { self.state.union(inherited) } else { self.state }
    }
}

impl Entry {
    fn stored_pause(&self, scope: Scope) -> Option<OwnPause> {
        let local = self.local_pause.filter(|_| scope == Scope::Node);
        local.or_else(|| OwnPause::read(self.value(PAUSE)?))
    }

    pub(super) fn own_pause(&self, scope: Scope) -> Option<PauseState> {
        self.stored_pause(scope).map(|own| own.state)
    }

    pub(super) fn is_exempt(&self, scope: Scope) -> bool {
        self.own_pause(scope) == Some(PauseState::NONE)
    }

    /// Whether an exemption of this entry lifts the pause of the entry `above`.
    pub(super) fn can_lift(&self, above: &Entry) -> bool {
        self.value(EXEMPT_WITHIN).is_none_or(|widest| above.rank >= rank_of(widest))
    }

    /// What the entry pauses by itself.
    pub(super) fn pause(&self, scope: Scope) -> PauseState {
        pause_from([self].into_iter(), scope)
    }
}

/// Drops from the entries of a name and its prefixes, the most specific last, those that an exemption lifts.
pub(super) fn in_force<'a>(entries: impl Iterator<Item = &'a Entry>, scope: Scope) -> Vec<&'a Entry> {
    let mut kept: Vec<&Entry> = Vec::new();
    for entry in entries {
        if entry.is_exempt(scope) {
            kept.retain(|above| !entry.can_lift(above));
        }
        kept.push(entry);
    }
    kept
}

/// Applies the rule to the entries of a name and its prefixes, the most specific last.
pub(super) fn pause_from<'a>(entries: impl Iterator<Item = &'a Entry>, scope: Scope) -> PauseState {
    let (mut own, mut timed) = (PauseState::NONE, PauseState::NONE);
    for entry in in_force(entries, scope) {
        own = entry.stored_pause(scope).map_or(own, |stored| stored.applied_to(own));
        entry.apply_timed_pauses(&mut timed);
    }
    own.union(timed)
}

impl PolicyMap {
    /// The entries of the prefixes and parents of `name`, without its own.
    pub(super) fn entries_above<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        self.matches_with_parents(name, true).into_iter().map(|found| found.entry)
    }

    /// The state that `name` gets from its prefixes.
    pub(super) fn inherited_pause(&self, name: &[u8], scope: Scope) -> PauseState {
        pause_from(self.entries_above(name), scope)
    }

    /// Returns the entries whose pauses apply to `name` on this node, the most specific last.
    pub(super) fn pauses_in_force<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = Match<'a>> {
        let matches = self.matches_with_parents(name, false);
        let kept = in_force(matches.iter().map(|found| found.entry), Scope::Node);
        matches.into_iter().filter(move |found| kept.iter().any(|entry| entry.rank == found.entry.rank))
    }

    /// Returns the widest name whose pause stops `name` on this node, in the direction for which `stops` is true.
    pub(crate) fn source_of_pause(&self, name: &[u8], stops: impl Fn(PauseState) -> bool) -> Option<Vec<u8>> {
        self.pauses_in_force(name)
            .find(|found| stops(found.entry.pause(Scope::Node)))
            .map(|found| found.name())
    }

    /// Returns the pause state that a name will have once all timed pauses have ended.
    pub(crate) fn untimed_pause(&self, name: &[u8]) -> PauseState {
        let stored = self.pauses_in_force(name).filter_map(|found| found.entry.stored_pause(Scope::Node));
        stored.fold(PauseState::NONE, |inherited, own| own.applied_to(inherited))
    }

    /// Whether `state` must be stored as the local state of `name`, because the state that the name has without it
    /// differs or may change. For example, a queue that is paused while its prefix is paused too must stay paused when
    /// the prefix is resumed.
    pub(super) fn is_local_state_needed(&self, name: &[u8], state: PauseState) -> bool {
        match self.entry(name).and_then(|entry| entry.stored_pause(Scope::Cluster)) {
            Some(shared) => shared != OwnPause::new(state),
            None => state != PauseState::NONE || self.inherited_pause(name, Scope::Node) != PauseState::NONE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{HybridClock, NodeId, PolicyRow, Stamp};

    #[test]
    fn a_state_that_an_earlier_release_has_stored_still_resumes_the_other_direction() {
        let shared = Some(Stamp { clock: HybridClock(1), node: NodeId::from_bytes([1; 20]) });
        for (word, stamp, state) in
            [("in", shared, "in"), ("in", None, "in"), ("IN", shared, "all"), ("IN", None, "all")]
        {
            let row = |name: &str, word: &str| PolicyRow {
                queue: name.as_bytes().into(),
                field: PAUSE.into(),
                value: Some(word.as_bytes().into()),
                stamp,
            };
            let map = PolicyMap::new(&[row("mail.*", "out"), row("mail.eu", word)]);
            assert_eq!(map.policy_of(b"mail.eu").pause.word(), state);
            assert_eq!(map.rows().next().and_then(|row| row.value), Some(word.as_bytes()));
        }
    }
}
