//! Replies that wait for a disk, and what becomes of them if it fails or hangs.

use std::ops::Range;

use super::client::OutputState;
use super::{Closing, Connections};
use crate::engine::ClientId;
use crate::net::storage::{Hold, Storage};
use crate::resp::write;

const CHANGE_HOLDS: &str =
    ". The change holds, but this node forgets it if it restarts before the file is saved";

/// A reply that says that a change is stored, while the node table is being saved.
#[derive(Debug)]
pub(super) struct UnsavedReply {
    slot: u32,
    serial: u64,
    hold: Hold,
    /// Its place in the client's output, of which nothing is sent meanwhile.
    bytes: Range<usize>,
    /// The errors of CLUSTER keep the wording of Disque 1.0-rc1.
    is_cluster_command: bool,
}

fn error_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    write::error(&mut bytes, text.as_bytes());
    bytes
}

impl Connections {
    /// Makes the output of a client wait.
    pub(in crate::net) fn hold_output(&mut self, slot: u32, hold: Hold) {
        if let Some(client) = self.get_mut(slot) {
            client.output_state.wait_for(hold);
        }
    }

    /// Lets `reply` write a reply that is true only once the node table is saved.
    pub(in crate::net) fn reply_when_saved(
        &mut self,
        slot: u32,
        hold: Hold,
        reply: impl FnOnce(&mut Connections),
    ) {
        let start = self.get(slot).map_or(0, |client| client.output.len());
        reply(self);
        self.hold_output(slot, hold);
        if let Some(client) = self.get(slot).filter(|client| client.output.len() > start && !hold.is_none()) {
            let (serial, bytes) = (client.about.serial, start..client.output.len());
            let is_cluster_command = client.last_command.is_some_and(|spec| spec.name.starts_with("cluster"));
            self.unsaved.push(UnsavedReply { slot, serial, hold, bytes, is_cluster_command });
        }
    }

    /// Changes to the node table are saved.
    pub(in crate::net) fn confirm_saved(&mut self, storage: &Storage) {
        self.unsaved.retain(|reply| !storage.allows(reply.hold));
    }

    /// The node table could not be saved: turns the replies that wait for it into errors.
    pub(in crate::net) fn fail_unsaved(&mut self, reason: &str) {
        // The last one first, so that the places of the others stay right.
        while let Some(UnsavedReply { slot, serial, bytes, is_cluster_command, .. }) = self.unsaved.pop() {
            let effect = if is_cluster_command { "" } else { CHANGE_HOLDS };
            let error = error_bytes(&format!("ERR error saving the cluster node config: {reason}{effect}"));
            let Some(client) = self.get_mut(slot).filter(|client| client.about.serial == serial) else {
                continue;
            };
            if !client.handed.is_empty() || !client.output.replace(bytes, &error) {
                self.close(slot, Closing::Now);
            }
        }
    }

    /// The AOF hangs: closes the connections whose replies wait for it, with this error in place of the replies. They would
    /// otherwise wait beyond every timeout. Returns their open requests, which the engine must be told to drop.
    #[must_use]
    pub(in crate::net) fn fail_held(&mut self, storage: &Storage, text: &str) -> Vec<ClientId> {
        let mut withdrawn = Vec::new();
        for slot in self.awaiting_aof.clone() {
            let Some(client) = self.get_mut(slot) else { continue };
            if !matches!(client.output_state, OutputState::Held(hold) if !storage.allows(hold)) {
                continue;
            }
            // Jobs return to their queues only if nothing is written in their place. And a reply may be half sent.
            if !client.handed.is_empty() || client.output.may_be_partly_sent() {
                self.close(slot, Closing::Now);
                continue;
            }
            client.output.clear();
            client.output.bytes_mut().extend(error_bytes(text));
            client.output_state = OutputState::Open;
            withdrawn.extend(self.revoke(slot));
            self.acting(slot).awaiting.clear();
            self.unsaved.retain(|reply| reply.slot != slot);
        }
        withdrawn
    }
}
