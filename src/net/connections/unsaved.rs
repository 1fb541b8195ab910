//! Turns replies into errors when the disk write that they wait for does not succeed. There are two cases:
//!
//! * Saving the node table (`nodes.conf`, which also stores policies and users) fails. Each reply that waited for it is
//!   replaced by an error, and the connection stays open.
//! * Records of the AOF are overdue. Each connection that waited for them gets at most one error, and is closed.

use std::ops::Range;

use super::client::OutputState;
use super::{Closing, Connections};
use crate::engine::ClientId;
use crate::net::storage::{OutputHold, Storage};
use crate::resp::write;

/// Appended to the error for a change that stays in effect although it was not saved.
const CHANGE_HOLDS: &str =
    ". The change holds, but this node forgets it if it restarts before the file is saved";

/// A success reply that is held back until the node table has been saved.
#[derive(Debug)]
pub(super) struct UnsavedReply {
    slot: u32,
    /// Identifies the connection, because its slot may be reused.
    serial: u64,
    hold: OutputHold,
    /// The reply's position in the client's output. It stays valid because held output is not sent.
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
    /// Makes a client's output wait for `hold`.
    pub(in crate::net) fn hold_output(&mut self, slot: u32, hold: OutputHold) {
        if let Some(client) = self.get_mut(slot) {
            client.output_state.wait_for(hold);
        }
    }

    /// Calls `reply` to write a success reply, and holds that reply until the node table is saved.
    pub(in crate::net) fn reply_when_saved(
        &mut self,
        slot: u32,
        hold: OutputHold,
        reply: impl FnOnce(&mut Connections),
    ) {
        let start = self.get(slot).map_or(0, |client| client.output.len());
        reply(self);
        self.hold_output(slot, hold);
        // There is nothing to replace if no reply was written (CLIENT REPLY OFF), or if it waits for nothing.
        if let Some(client) = self.get(slot).filter(|client| client.output.len() > start && !hold.is_none()) {
            let (serial, bytes) = (client.details.serial, start..client.output.len());
            let is_cluster_command = client.last_command.is_some_and(|spec| spec.name.starts_with("cluster"));
            self.unsaved.push(UnsavedReply { slot, serial, hold, bytes, is_cluster_command });
        }
    }

    /// Stops tracking the replies whose node table changes have been saved.
    pub(in crate::net) fn confirm_saved(&mut self, storage: &Storage) {
        self.unsaved.retain(|reply| !storage.allows(reply.hold));
    }

    /// Replaces the replies that wait for the node table with errors, because saving it has failed.
    pub(in crate::net) fn fail_unsaved(&mut self, reason: &str) {
        // Go from last to first, so that the positions of the earlier replies stay valid.
        while let Some(UnsavedReply { slot, serial, bytes, is_cluster_command, .. }) = self.unsaved.pop() {
            let effect = if is_cluster_command { "" } else { CHANGE_HOLDS };
            let error = error_bytes(&format!("ERR error saving the cluster node config: {reason}{effect}"));
            let Some(client) = self.get_mut(slot).filter(|client| client.details.serial == serial) else {
                continue;
            };
            // Close the connection if its output has jobs. They are tracked by their offsets in the output, which the
            // replacement would shift.
            if !client.delivered.is_empty() || !client.output.replace(bytes, &error) {
                self.close(slot, Closing::Now);
            }
        }
    }

    /// Closes the connections whose replies wait for overdue records of the AOF, because they would otherwise wait beyond
    /// every timeout. Where possible, a client first gets the error `text` in place of its replies. Returns the pending
    /// requests of those clients, which the engine must cancel.
    #[must_use]
    pub(in crate::net) fn fail_held(&mut self, storage: &Storage, text: &str) -> Vec<ClientId> {
        // Records are overdue. A stall is a disk that hangs, so without one the disk keeps reporting an error.
        let has_write_error = storage.stall().is_none();
        let mut withdrawn = Vec::new();
        for slot in self.awaiting_aof.clone() {
            let Some(client) = self.get_mut(slot) else { continue };
            if !matches!(client.output_state, OutputState::Held(hold) if storage.awaits_records(hold)) {
                continue;
            }
            // If the disk reports an error, close the connection of a client that uses keys without an error reply. Our
            // packages then resend the keyed job to another node, whereas they would raise an error reply.
            let will_resend = client.has_sent_key && has_write_error;
            // The jobs in the output are requeued only if no bytes are written in their place.
            let has_unsent_jobs = !client.delivered.is_empty();
            // An error cannot follow a partly sent reply.
            if will_resend || has_unsent_jobs || client.output.may_be_partly_sent() {
                self.close(slot, Closing::Now);
                continue;
            }
            client.output.clear();
            client.output.bytes_mut().extend(error_bytes(text));
            client.output_state = OutputState::Open;
            withdrawn.extend(self.revoke(slot));
            self.unsaved.retain(|reply| reply.slot != slot);
        }
        withdrawn
    }
}
