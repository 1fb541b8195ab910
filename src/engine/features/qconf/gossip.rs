//! Replicates queue policies to all nodes, by broadcast and anti-entropy.
//!
//! A change is broadcast at once. Changes that a node has missed, because a message was lost or the node was down or
//! not yet a member, are repaired with the pings. A node that gets an answer to its ping sends one digest of its map.
//! If the receiver's digest differs, the receiver replies with the digest of each partition, and gets the rows of the
//! partitions that differ. Each node pulls what it lacks, so two nodes agree after each has pinged the other once.
//!
//! Nodes that do not support these messages are notified of the pauses of single queues with PAUSE, as in Disque 1.0
//! RC1.
//!
//! A row without a stamp is local to one node.

use super::deletions::Deletions;
use super::publish;
use super::transfers::Transfers;
use crate::bus::Message;
use crate::engine::api::policy::binding::BIND;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::engine::runtime::Event;
use crate::engine::store::policy::map::{PARTS, is_of_schedule};
use crate::types::{NodeIndex, PolicyRow};

/// Sends the digest of this node's map to a node that has answered a ping. Sends nothing if the map is empty.
pub(crate) fn compare_policies(local: &mut Local, node: NodeIndex, out: &mut Effects) {
    let knows_nothing = local.store.queues.policies.is_empty() && local.policies.users.shared().is_none();
    if knows_nothing || !local.nodes.current_members().contains(node) {
        return;
    }
    local.policies.drop_old_tombstones(&mut local.store);
    publish::note_deletions(&mut local.store);
    let digests = vec![sum(&own_digests(local))];
    local.nodes.send(node, Outgoing::Other(Box::new(Message::PolicyDigests { digests })), out);
}

/// Sends the digests of all partitions, which makes `node` send the rows of those that differ.
pub(crate) fn ask_for_policies(local: &mut Local, node: NodeIndex, out: &mut Effects) {
    let digests = own_digests(local).to_vec();
    local.nodes.send(node, Outgoing::Other(Box::new(Message::PolicyDigests { digests })), out);
}

/// Handles the POLICYDIGESTS message, which has either one digest of the sender's whole map or one per partition.
pub(crate) fn policy_digests(
    local: &mut Local,
    transfers: &mut Transfers,
    sender: NodeIndex,
    theirs: &[u64],
    out: &mut Effects,
) {
    let ours = own_digests(local);
    if let [all] = theirs {
        if *all == sum(&ours) {
            local.policies.agreeing.insert(sender);
        } else {
            ask_for_policies(local, sender, out);
        }
        return;
    }
    // Another version may partition its map differently, and then gets everything.
    // Inverting this node's digests makes every partition differ.
    let theirs = theirs.try_into().unwrap_or(ours.map(|digest| !digest));
    let differs = std::array::from_fn(|part| ours[part] != theirs[part]);
    transfers.begin(local, sender, differs, out);
}

/// Returns the digest of each partition, over the policies and the users that this node shares.
fn own_digests(local: &Local) -> [u64; PARTS] {
    let of_users = local.policies.users.shared().map_or([0; PARTS], |users| *users.digests());
    std::array::from_fn(|part| local.store.queues.policies.digests()[part].wrapping_add(of_users[part]))
}

/// What merging a row adds to the `Effort` of its message.
const ROW_EFFORT: usize = 4;

/// Handles the POLICIES message: merges the rows that are newer than this node's.
pub(crate) fn policies_message(local: &mut Local, deletions: &Deletions, rows: &[PolicyRow]) {
    // The names whose rows have changed, each with whether it names a schedule instead of a queue.
    let mut changed: Vec<(&[u8], bool)> = Vec::new();
    let mut has_binding = false;
    local.store.agenda.effort.add_jobs(rows.len() * ROW_EFFORT);
    for row in rows.iter().filter(|row| row.stamp.is_some()) {
        if row.is_of_user() {
            if local.policies.users.are_shared {
                local.policies.apply_user_row(row);
            }
            continue;
        }
        let name = (&*row.queue, is_of_schedule(&row.field));
        if deletions.is_dropped(&local.store, row) || !local.store.queues.policies.merge(row, local.store.now)
        {
            continue;
        }
        if changed.last() != Some(&name) {
            changed.push(name);
        }
        has_binding |= row.field.starts_with(BIND) && row.value.is_some();
    }
    for (name, is_schedule) in changed {
        if is_schedule {
            local.policies.on_schedule_received(&mut local.store, name);
        } else {
            local.policies.changed(&mut local.store, name);
        }
    }
    local.store.note_purges(rows);
    if has_binding {
        local.store.emit(Event::BindingLearned);
    }
}

/// Combines the digests of the partitions into that of the whole map.
fn sum(digests: &[u64]) -> u64 {
    digests.iter().fold(0, |sum, digest| sum.wrapping_add(*digest))
}
