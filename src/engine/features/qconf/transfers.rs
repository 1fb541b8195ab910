//! Sends another node the policy rows of the partitions in which its map differs, one batch per step.
//!
//! The policy map is divided into `PARTS` partitions. `gossip.rs` compares their digests and calls `begin`.
//! Background work then calls `continue_transfers`.

use std::collections::BTreeMap;

use super::publish::ROWS_PER_MESSAGE;
use crate::bus::Message;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::engine::runtime::Bulk;
use crate::engine::store::policy::map::{Cursor, PARTS, part_of};
use crate::types::policy::RowRef;
use crate::types::{NodeId, NodeIndex, Stamp};

#[derive(Debug, Default)]
struct Transfer {
    differs: [bool; PARTS],
    policies: Cursor,
    users: Cursor,
    /// The partitions that the node has requested again during this transfer, perhaps after a restart.
    again: Option<[bool; PARTS]>,
}

/// The transfers that did not fit into one step.
#[derive(Debug, Default)]
pub(crate) struct Transfers(BTreeMap<NodeId, Transfer>);

impl Transfers {
    pub(crate) fn has_work(&self) -> bool {
        !self.0.is_empty()
    }

    /// Begins to send the rows of the parts that differ.
    pub(super) fn begin(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        differs: [bool; PARTS],
        out: &mut Effects,
    ) {
        match self.0.get_mut(&local.nodes.id(node)) {
            Some(running) => running.again = Some(differs),
            None => self.send_batch(local, node, Transfer { differs, ..Transfer::default() }, out),
        }
    }

    pub(crate) fn is_sending_to(&self, node: &NodeId) -> bool {
        self.0.contains_key(node)
    }

    pub(crate) fn continue_transfers(&mut self, local: &mut Local, out: &mut Effects) {
        if !local.rt.windows.is_open(Bulk::Policies) {
            return;
        }
        let Some((id, transfer)) = self.0.pop_first() else { return };
        if let Some(node) = local.nodes.find_member(&id) {
            self.send_batch(local, node, transfer, out);
        }
    }

    /// Sends the next batch of policies, or of users after the last of those. Keeps the transfer if there is more to
    /// send.
    fn send_batch(&mut self, local: &mut Local, node: NodeIndex, mut transfer: Transfer, out: &mut Effects) {
        // Abandon the transfer if the link is gone. The next comparison of digests finds what is missing.
        if !local.nodes.recipients().contains(node) {
            return;
        }
        let mut rows = Vec::new();
        let mut take = |row: RowRef<'_>| {
            // A row without a stamp is local to this node.
            if row.stamp.is_some() && transfer.differs[part_of(&row.queue, row.field)] {
                let bytes = row.queue.len() + row.field.len() + row.value.map_or(0, <[u8]>::len);
                local.rt.windows.count(Bulk::Policies, (size_of::<Stamp>() + bytes) as u64);
                rows.push(row.into_row());
            }
        };
        let has_more = local.store.queues.policies.visit_batch(&mut transfer.policies, &mut take)
            || local
                .policies
                .users
                .shared()
                .is_some_and(|users| users.visit_batch(&mut transfer.users, &mut take));
        let mut rows = rows.into_iter();
        while rows.len() > 0 {
            let message = Message::Policies { rows: rows.by_ref().take(ROWS_PER_MESSAGE).collect() };
            local.nodes.send(node, Outgoing::Other(Box::new(message)), out);
        }
        let next = match transfer.again {
            _ if has_more => transfer,
            Some(differs) => Transfer { differs, ..Transfer::default() },
            None => return,
        };
        self.0.insert(local.nodes.id(node), next);
        local.store.agenda.work_by(local.store.now);
    }
}
