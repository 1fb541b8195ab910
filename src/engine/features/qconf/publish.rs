//! Applies the changes of policies, schedules and users that are made on this node, and broadcasts them to all members.
//!
//! # Exemptions
//!
//! Say that an operator pauses `mail.*` on all nodes, and then resumes `mail.urgent`. That queue delivers again, and is
//! *exempt* from the pause. Resuming `mail.*` deletes the exemption, so the next pause of `mail.*` stops `mail.urgent` too.
//!
//! `store/policy/map/exemptions.rs` has the rules, and [`change`] applies them to the changes for all nodes:
//!
//! | The exemption was made | When the pause of one of its prefixes changes |
//! | --- | --- |
//! | during a pause of a prefix (*temporary*) | it is renewed if some prefix is still paused, and otherwise deleted |
//! | by QCONF SET while no prefix was paused (*lasting*) | it stays |

use crate::bus::Message;
use crate::engine::api::input::UsersChange;
use crate::engine::api::{Effects, PauseState, PolicyField};
use crate::engine::local::Local;
use crate::engine::local::policies::{FieldValue, rows_of};
use crate::engine::local::users::Source;
use crate::engine::replication::rc1;
use crate::engine::runtime::Event;
use crate::engine::store::Store;
use crate::engine::store::policy::map::timed_pauses::is_of_timed_pause;
use crate::engine::store::policy::map::{OwnPause, Resumption};
use crate::types::value::Value as _;
use crate::types::{NodeSet, PolicyRow};

/// The maximum number of rows in one message.
pub(super) const ROWS_PER_MESSAGE: usize = 200;

/// Sets or deletes fields for a name.
pub(crate) fn change_policy(local: &mut Local, name: &[u8], values: Vec<FieldValue>, out: &mut Effects) {
    if !values.is_empty() {
        change(local, name, values, None, out);
    }
}

/// Resumes a name on all nodes, and also sets or deletes these other fields.
pub(super) fn resume(
    local: &mut Local,
    name: &[u8],
    resumption: Resumption,
    values: Vec<FieldValue>,
    out: &mut Effects,
) {
    change(local, name, values, Some(resumption), out);
}

/// Makes one change to a name. If that changes the pause of a prefix, it also ends or renews the temporary exemptions
/// below the prefix.
fn change(
    local: &mut Local,
    name: &[u8],
    mut values: Vec<FieldValue>,
    resumption: Option<Resumption>,
    out: &mut Effects,
) {
    let policies = &mut local.store.queues.policies;
    // Bring each pause into the form in which it is stored.
    for (_, value) in values.iter_mut().filter(|(field, _)| is_pause(field)) {
        let state = value.as_deref().and_then(|word| PauseState::parse(&[word]).ok());
        *value = state.map(|state| OwnPause::new(state).word().into());
    }
    let pauses_or_resumes = resumption.is_some() || values.iter().any(|(field, _)| is_pause(field));
    if pauses_or_resumes {
        // The change ends the local pauses of the name on all nodes.
        values.extend(policies.local_holds_of(name).into_iter().map(|field| (field, None)));
    }
    let changes_pause =
        resumption.is_some() || values.iter().any(|(field, _)| is_pause(field) || is_of_timed_pause(field));
    // List the exemptions before the change, because only the old pause shows which were made during it.
    let exemptions = if changes_pause { policies.temporary_exemptions_below(name) } else { Vec::new() };
    let stamp = policies.next_stamp(local.store.now, local.store.membership.me);
    let mut rows = rows_of(name, values, stamp);
    rows.extend(resumption.map(|resumption| policies.row_for_resuming(name, resumption, stamp)));
    set_rows(local, name, &rows, out);
    for exempted in exemptions {
        let row = local.store.queues.policies.row_after_change(&exempted, stamp);
        set_rows(local, &exempted, &[row], out);
    }
}

pub(super) fn is_pause(field: &[u8]) -> bool {
    field == PolicyField::Pause.name().as_bytes()
}

/// Stores rows of one name, and sends them to all members.
fn set_rows(local: &mut Local, name: &[u8], rows: &[PolicyRow], out: &mut Effects) {
    local.policies.set_policy(&mut local.store, name, rows);
    let notified = send_rows(local, rows, out);
    // RC1 nodes have no policies. They get a pause as a PAUSE message, which cannot name a pattern.
    if rows.iter().any(|row| is_pause(&row.field)) && !name.ends_with(b"*") {
        rc1::send_pause(local, local.nodes.members().without(notified), name, out);
    }
    note_deletions(&mut local.store);
}

/// Stores and broadcasts rows of queue policies that have their stamps already. The rows must be sorted by name.
pub(crate) fn change_rows(local: &mut Local, rows: &[PolicyRow], out: &mut Effects) {
    for of_name in rows.chunk_by(|one, other| one.queue == other.queue) {
        of_name.iter().for_each(|row| _ = local.store.queues.policies.insert(row));
        local.policies.changed(&mut local.store, &of_name[0].queue);
    }
    send_rows(local, rows, out);
    note_deletions(&mut local.store);
}

/// Sets or deletes fields of a schedule.
pub(crate) fn change_schedule(local: &mut Local, name: &[u8], values: Vec<FieldValue>, out: &mut Effects) {
    let rows = local.policies.set_schedule(&mut local.store, name, values);
    send_rows(local, &rows, out);
    note_deletions(&mut local.store);
}

/// Applies a change of the ACL users, and broadcasts it if this node shares its users.
pub(crate) fn change_users(local: &mut Local, change: UsersChange, source: Source, out: &mut Effects) {
    let rows = local.policies.set_users(&mut local.nodes, change, source, local.store.now);
    if local.policies.users.are_shared {
        send_rows(local, &rows, out);
    }
}

/// Sends `rows` to the members that support them, and returns those members.
fn send_rows(local: &mut Local, rows: &[PolicyRow], out: &mut Effects) -> NodeSet {
    let supporting = local.nodes.current_members();
    for rows in rows.chunks(ROWS_PER_MESSAGE) {
        local.nodes.send_all(supporting, &Message::Policies { rows: rows.to_vec() }, out);
    }
    supporting
}

/// Triggers the collection of tombstones in this step, if there are many.
pub(super) fn note_deletions(store: &mut Store) {
    if store.queues.policies.has_more_deletions_than(store.tombstone_threshold()) {
        store.emit(Event::TooManyTombstones);
    }
}
