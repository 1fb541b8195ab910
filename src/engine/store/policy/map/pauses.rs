//! The rule for the pause state of a name.
//!
//! 1. A name's own state is its local one, or else its `pause` field.
//! 2. The most specific own state among the name and its prefixes applies.
//! 3. The timed pauses of these names are added, except those of prefixes above a name whose own state is `none`. Such a
//!    name is *exempt* (`exemptions.rs`).
//!
//! For example, if `mail.*` is paused, `mail.bulk` inherits that. If `mail.urgent` has the own state `none`, it is
//! exempt, and stops only for a timed pause of its own name.

use super::entry::Entry;
use super::{PAUSE, PolicyMap};
use crate::engine::api::PauseState;
use crate::types::value::Value as _;

/// Which own states count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those that apply on this node.
    Node,
    /// Only those that all nodes share.
    Cluster,
}

impl Entry {
    pub(super) fn own_pause(&self, scope: Scope) -> Option<PauseState> {
        let local = self.local_pause.filter(|_| scope == Scope::Node);
        local.or_else(|| PauseState::parse(&[self.value(PAUSE)?]).ok())
    }

    pub(super) fn is_exempt(&self, scope: Scope) -> bool {
        self.own_pause(scope) == Some(PauseState::NONE)
    }

    /// What the entry pauses by itself.
    pub(super) fn pause(&self, scope: Scope) -> PauseState {
        pause_from([self].into_iter(), scope)
    }
}

/// Applies the rule to the entries of a name and its prefixes, the most specific last.
pub(super) fn pause_from<'a>(entries: impl Iterator<Item = &'a Entry>, scope: Scope) -> PauseState {
    let (mut own, mut timed) = (PauseState::NONE, PauseState::NONE);
    for entry in entries {
        own = entry.own_pause(scope).unwrap_or(own);
        if entry.is_exempt(scope) {
            timed = PauseState::NONE;
        }
        entry.apply_timed_pauses(&mut timed);
    }
    PauseState { input: own.input || timed.input, output: own.output || timed.output }
}

impl PolicyMap {
    /// The entries of the prefixes of `name`, without its own.
    pub(super) fn entries_above<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        self.matches(name, true).map(|found| found.entry)
    }

    /// The state that `name` gets from its prefixes.
    pub(super) fn inherited_pause(&self, name: &[u8], scope: Scope) -> PauseState {
        pause_from(self.entries_above(name), scope)
    }

    /// Whether `state` must be stored as the local state of `name`, because the state that the name has without it
    /// differs or may change. For example, a queue that is paused while its prefix is paused too must stay paused when
    /// the prefix is resumed.
    pub(super) fn is_local_state_needed(&self, name: &[u8], state: PauseState) -> bool {
        match self.entry(name).and_then(|entry| entry.own_pause(Scope::Cluster)) {
            Some(shared) => shared != state,
            None => state != PauseState::NONE || self.inherited_pause(name, Scope::Node) != PauseState::NONE,
        }
    }
}
