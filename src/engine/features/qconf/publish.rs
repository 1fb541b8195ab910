//! Applies the changes of policies, schedules and users that are made on this node, and broadcasts them to all members.

use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::input::UsersChange;
use crate::engine::api::{Effects, PauseState, PolicyField};
use crate::engine::local::Local;
use crate::engine::local::policies::FieldValue;
use crate::engine::local::users::Source;
use crate::engine::replication::legacy;
use crate::engine::runtime::Event;
use crate::engine::store::Store;
use crate::engine::store::policy::map::PolicyMap;
use crate::types::{NodeSet, PolicyRow, Stamp};

/// The maximum number of rows in one message.
pub(super) const ROWS: usize = 200;

/// Sets or deletes fields for a name. If that ends the pause of a prefix, it also ends the exemptions that were made
/// during the pause.
pub(crate) fn change_policy(local: &mut Local, name: &[u8], mut values: Vec<FieldValue>, out: &mut Effects) {
    let pause = PolicyField::Pause.name().as_bytes();
    // A new stamp would make an earlier exemption count as made during the pause.
    let is_repeated = |(field, value): &FieldValue| {
        let resumes = **field == *pause && value.as_deref() == Some(PauseState::NONE.word().as_bytes());
        resumes && local.store.queues.policies.is_exempt(name)
    };
    values.retain(|value| !is_repeated(value));
    let changes_pause = values.iter().any(|(field, _)| **field == *pause);
    let exemptions =
        if changes_pause { local.store.queues.policies.exemptions_from(name) } else { Vec::new() };
    if values.is_empty() {
        return;
    }
    let stamp = local.store.queues.policies.next_stamp(local.store.now, local.store.membership.me);
    set_fields(local, name, values, stamp, out);
    for exempted in exemptions {
        // One that is still needed gets a new stamp, so that it counts as made during the changed pause too.
        let is_needed = local.store.queues.policies.inherited(&exempted).pause != PauseState::NONE;
        let value = is_needed.then(|| PauseState::NONE.word().as_bytes().into());
        set_fields(local, &exempted, vec![(pause.into(), value)], PolicyMap::stamp_of_exemptions(stamp), out);
    }
}

fn set_fields(local: &mut Local, name: &[u8], values: Vec<FieldValue>, stamp: Stamp, out: &mut Effects) {
    let rows = local.policies.set_policy(&mut local.store, name, values, stamp);
    let notified = send_rows(local, &rows, out);
    // Members that do not support policies get a pause as a PAUSE message, which cannot name a pattern.
    if rows.iter().any(|row| *row.field == *PolicyField::Pause.name().as_bytes()) && !name.ends_with(b"*") {
        legacy::send_pause(local, local.nodes.members().without(notified), name, out);
    }
    note_deletions(&mut local.store);
}

/// Stores rows of queue policies that have their stamps already. They must be sorted by name.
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
    let supporting = local.nodes.members_with(Features::SKIPS);
    for rows in rows.chunks(ROWS) {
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
