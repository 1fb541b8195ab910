//! Exemptions: the names whose own state is `none`, so that the pause of a prefix does not reach them.
//!
//! An exemption that is made during such a pause is *temporary*, and ends when no pause needs it. It has the scope of the
//! pause. For a pause of all nodes, it is a `pause` field whose stamp is later than that of the pause. For a local pause, it
//! is a local state, which the node sets when it learns that the name was resumed. Any other exemption is *lasting*.

use std::ops::Bound;

use super::entry::Entry;
use super::pauses::Scope;
use super::{MAX_CLOCK_SKEW, Name, PAUSE, PolicyMap, split};
use crate::engine::api::PauseState;
use crate::types::{HybridClock, NodeId, PolicyRow, Stamp, UnixMillis};

/// Takes the place of the node in the stamp of a row that ends or renews an exemption, when its prefix's pause changes. No
/// user has asked for such a row, so it leaves a local pause alone. As the highest ID, it makes the row later than that change.
pub(super) const AUTOMATIC: NodeId = NodeId::from_bytes([u8::MAX; 20]);
/// Takes the place of the node in the stamp of a deletion that resumes a name, which that of QCONF DEL does not.
const RESUMED: NodeId = NodeId::from_bytes([u8::MAX - 1; 20]);
const NONE: &[u8] = PauseState::NONE.word().as_bytes();

/// What resuming a name on all nodes leaves if none of its prefixes is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resumption {
    /// No value, as PAUSE does.
    Plain,
    /// A lasting exemption, as QCONF SET does.
    Lasting,
}

fn pause_row(name: &[u8], value: Option<&[u8]>, stamp: Stamp) -> PolicyRow {
    PolicyRow { queue: name.into(), field: PAUSE.into(), value: value.map(Box::from), stamp: Some(stamp) }
}

/// Returns a later stamp with the same clock, which is thus still earlier than every change that has followed.
fn just_after(stamp: Stamp) -> Option<Stamp> {
    let mut node = *stamp.node.bytes();
    *node.iter_mut().rfind(|byte| **byte < u8::MAX - 1)? += 1;
    Some(Stamp { node: NodeId::from_bytes(node), ..stamp })
}

impl PolicyMap {
    /// Returns the row that resumes `name` on all nodes, by a change with this stamp.
    pub(crate) fn row_for_resuming(&self, name: &[u8], resumption: Resumption, stamp: Stamp) -> PolicyRow {
        let is_during_pause = self.has_paused_prefix(name);
        let lasting = self.exemption(name).filter(|made| !self.has_pause_before(name, *made));
        match lasting.and_then(just_after) {
            // The exemption stays a lasting one, but needs a new row, which ends the local pauses of its name.
            Some(kept) if is_during_pause => pause_row(name, Some(NONE), kept),
            _ if self.is_exemption_needed(name)
                || (resumption == Resumption::Lasting && !is_during_pause) =>
            {
                pause_row(name, Some(NONE), stamp)
            }
            _ => pause_row(name, None, Stamp { node: RESUMED, ..stamp }),
        }
    }

    fn has_paused_prefix(&self, name: &[u8]) -> bool {
        self.entries_above(name).any(|entry| {
            [Scope::Node, Scope::Cluster].into_iter().any(|scope| entry.pause(scope) != PauseState::NONE)
        })
    }

    /// Whether `PAUSE name none` makes an exemption, with or without BCAST.
    pub(crate) fn resuming_exempts(&self, name: &[u8], broadcast: bool) -> bool {
        if broadcast {
            self.has_paused_prefix(name)
        } else {
            self.is_local_state_needed(name, PauseState::NONE)
        }
    }

    /// Returns the stamp of the `pause` field of `name`, if that is `none`.
    fn exemption(&self, name: &[u8]) -> Option<Stamp> {
        self.register(name, PAUSE).filter(|own| own.value.as_deref() == Some(NONE)).map(|own| own.stamp)
    }

    fn is_exemption_needed(&self, name: &[u8]) -> bool {
        self.inherited_pause(name, Scope::Cluster) != PauseState::NONE
    }

    /// Whether a prefix of `name` has been paused on all nodes since before `stamp`.
    fn has_pause_before(&self, name: &[u8], stamp: Stamp) -> bool {
        self.entries_above(name).flat_map(Entry::pause_registers).any(|register| {
            register.stamp < stamp && register.value.as_deref().is_some_and(|value| value != NONE)
        })
    }

    /// Returns the temporary exemptions of all nodes below the prefix `name`, shorter prefixes first.
    pub(crate) fn temporary_exemptions_below(&self, name: &[u8]) -> Vec<Name> {
        let mut names = self.names_covered_by(name, |entry| entry.is_exempt(Scope::Cluster));
        names.retain(|below| self.exemption(below).is_some_and(|made| self.has_pause_before(below, made)));
        names
    }

    /// Returns the row that ends a temporary exemption after a pause above it has changed, or renews it if it is still
    /// needed. The renewal makes it later than the changed pause too.
    pub(crate) fn row_after_change(&self, exempted: &[u8], change: Stamp) -> PolicyRow {
        pause_row(
            exempted,
            self.is_exemption_needed(exempted).then_some(NONE),
            Stamp { node: AUTOMATIC, ..change },
        )
    }

    /// Ends a temporary exemption after a timed pause has elapsed, unless it is still needed. Every node makes the same row.
    pub(super) fn end_exemption_unless_needed(&mut self, exempted: &[u8], now: UnixMillis) {
        if let Some(made) = self.exemption(exempted).filter(|_| !self.is_exemption_needed(exempted)) {
            let stamp = Stamp { clock: HybridClock(made.clock.0.saturating_add(1)), node: AUTOMATIC };
            self.merge(&pause_row(exempted, None, stamp), now);
        }
    }

    /// Like [`PolicyMap::insert`], for a change that happens while this node runs. If the row leaves a resumed name without
    /// a value, the name is exempted from this node's own pauses.
    pub(crate) fn merge(&mut self, row: &PolicyRow, now: UnixMillis) -> bool {
        let name = &*row.queue;
        let leaves_resumed = row.value.is_none()
            && *row.field == *PAUSE
            && row.stamp.is_some_and(|stamp| match stamp.node {
                // A node that joins also gets the deletions from long before its own pause.
                RESUMED => stamp.clock.millis() + MAX_CLOCK_SKEW >= now,
                AUTOMATIC => self.exemption(name).is_some(),
                _ => false,
            });
        let is_new = self.insert(row);
        let is_paused_here =
            |entry: &Entry| entry.local_pause.is_some_and(|own| own.state != PauseState::NONE);
        if is_new
            && leaves_resumed
            && self.needs_local_pause(name, PauseState::NONE)
            && self.entries_above(name).any(is_paused_here)
        {
            self.set_local_pause(name, PauseState::NONE);
        }
        is_new
    }

    /// Removes this node's own exemptions below the prefix `name`, as far as no pause covers them any more.
    pub(crate) fn drop_unneeded_local_exemptions(&mut self, name: &[u8]) {
        for exempted in self.names_covered_by(name, |entry| {
            entry.local_pause.is_some_and(|own| own.state == PauseState::NONE)
        }) {
            self.set_local_pause(&exempted, PauseState::NONE);
        }
    }

    /// Returns the prefixes and then the queues that the prefix `name` covers, and whose entries pass `test`.
    pub(super) fn names_below(&self, name: &[u8], test: impl Fn(&Entry) -> bool) -> Vec<Name> {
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
