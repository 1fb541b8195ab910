//! Timed pauses (`PAUSE … FOR`) in the policy map.
//!
//! The map consists of *registers*: values with the stamp of their last change, of which the later stamp wins. A register
//! without a value is a *tombstone*. A timed pause is a register whose value is the end time.
//!
//! Each node has its own register for each name and direction, so a short pause cannot replace a longer one that another
//! node has just set. These registers are separate from the `pause` field, so the end of a timed pause never resumes a
//! queue that an operator has paused.
//!
//! At the end time, each node removes the register by itself, without a message and normally without a tombstone. But
//! suppose that a pause of a minute has replaced one of an hour. A node that was unreachable still has the hour, and would
//! bring it back. So a pause that has replaced a longer pause or a tombstone leaves a tombstone. Its stamp is derived from
//! that of the pause, so all nodes write the same one.

use std::collections::BTreeMap;

use super::entry::{Entry, Register};
use super::{Name, PAUSE, PolicyMap};
use crate::engine::api::PauseState;
use crate::types::value::Value as _;
use crate::types::{HybridClock, NodeId, PolicyRow, Stamp, UnixMillis};

/// The prefixes of the field names. The first eight characters of a node ID follow.
const INPUT: &[u8] = b"paused-in-until:";
const OUTPUT: &[u8] = b"paused-out-until:";

/// The timed pauses by end time, name and field, and for each whether it must leave a tombstone.
pub(super) type PauseEnds = BTreeMap<(UnixMillis, Name, Name), bool>;

pub(crate) fn is_of_timed_pause(field: &[u8]) -> bool {
    field.starts_with(INPUT) || field.starts_with(OUTPUT)
}

/// Returns the names of a node's fields for the directions that `state` pauses.
pub(crate) fn timed_pause_fields(state: PauseState, node: NodeId) -> impl Iterator<Item = Name> {
    let directions = state.input.then_some(INPUT).into_iter().chain(state.output.then_some(OUTPUT));
    directions.map(move |direction| [direction, &node.text()[..8]].concat().into())
}

/// Parses an end time. A malformed value counts as a pause that ended long ago.
fn end_of(value: &[u8]) -> UnixMillis {
    UnixMillis::parse(&[value]).unwrap_or_default()
}

impl Entry {
    /// Adds the entry's timed pauses to `state`. Returns the latest end time.
    pub(super) fn apply_timed_pauses(&self, state: &mut PauseState) -> Option<UnixMillis> {
        let [input, output] =
            [INPUT, OUTPUT].map(|prefix| self.values_from(prefix).map(|(_, value)| end_of(value)).max());
        state.input |= input.is_some();
        state.output |= output.is_some();
        input.max(output)
    }

    /// The registers of its `pause` field and of its timed pauses.
    pub(super) fn pause_registers(&self) -> impl Iterator<Item = &Register> {
        let timed = [INPUT, OUTPUT].into_iter().flat_map(|prefix| self.values_from(prefix));
        timed.map(|(field, _)| field).chain([PAUSE]).filter_map(|field| self.register(field))
    }
}

impl PolicyMap {
    /// The end of a timed pause of exactly this name.
    pub(crate) fn pause_end(&self, name: &[u8], field: &[u8]) -> Option<UnixMillis> {
        self.value(name, field).map(end_of)
    }

    /// Returns when a name's input and its output resume. A direction has `None` if it is not paused, or is also paused
    /// without an end.
    pub(crate) fn ends_of_pause(&self, name: &[u8]) -> [Option<UnixMillis>; 2] {
        let (untimed, entries) = (self.untimed_pause(name), Vec::from_iter(self.pauses_in_force(name)));
        [(INPUT, untimed.input), (OUTPUT, untimed.output)].map(|(prefix, has_no_end)| {
            let ends = entries.iter().flat_map(|found| found.entry.values_from(prefix));
            ends.map(|(_, end)| end_of(end)).max().filter(|_| !has_no_end)
        })
    }

    /// The fields of the timed pauses of exactly this name, whichever node has set them.
    pub(crate) fn timed_pauses_of(&self, name: &[u8]) -> Vec<Name> {
        let Some(entry) = self.entry(name) else { return Vec::new() };
        [INPUT, OUTPUT]
            .into_iter()
            .flat_map(|prefix| entry.values_from(prefix))
            .map(|(field, _)| field.into())
            .collect()
    }

    /// Makes each running pause leave a tombstone at its end. Call this after a restart, when it is no longer known what
    /// the pauses have replaced.
    pub(crate) fn keep_tombstones_of_running_pauses(&mut self, now: UnixMillis) {
        self.pause_ends.iter_mut().for_each(|((end, ..), needs_tombstone)| *needs_tombstone |= *end > now);
    }

    pub(crate) fn next_pause_end(&self) -> Option<UnixMillis> {
        self.pause_ends.keys().next().map(|(end, ..)| *end)
    }

    /// Ends one timed pause that is due, with the exemptions from it, and returns its queue name or pattern.
    pub(crate) fn end_due_pause(&mut self, now: UnixMillis) -> Option<Name> {
        let first = self.pause_ends.first_entry().filter(|first| first.key().0 <= now)?;
        let ((_, name, field), needs_tombstone) = first.remove_entry();
        let exemptions = self.temporary_exemptions_below(&name);
        if needs_tombstone {
            let Stamp { clock, node } =
                self.register(&name, &field).expect("the index has only registers").stamp;
            let stamp = Stamp { clock: HybridClock(clock.0.saturating_add(1)), node };
            let row = PolicyRow { queue: name.clone(), field, value: None, stamp: Some(stamp) };
            self.set_register(&row, Register { value: None, stamp });
            self.unsaved.iter_mut().for_each(|rows| rows.push(row.clone()));
        } else {
            self.remove_register(&name, &field);
            self.topic_pauses.note_change(&name, &field);
            self.invalidate(&name);
        }
        exemptions.iter().for_each(|exempted| self.end_exemption_unless_needed(exempted, now));
        Some(name)
    }

    /// Updates the index for a row that is about to be set.
    pub(super) fn index_pause_end(&mut self, row: &PolicyRow) {
        let key = |end| (end, row.queue.clone(), row.field.clone());
        let old = self.register(&row.queue, &row.field).map(|old| old.value.as_deref().map(end_of));
        let new_end = row.value.as_deref().map(end_of);
        let needs_tombstone = match old {
            // There was no register.
            None => false,
            // The pause replaces a tombstone.
            Some(None) => true,
            // It replaces a pause that needed a tombstone itself, or that was longer.
            Some(Some(end)) => self.pause_ends.remove(&key(end)) == Some(true) || Some(end) > new_end,
        };
        if let Some(end) = new_end {
            self.pause_ends.insert(key(end), needs_tombstone);
        }
    }
}
