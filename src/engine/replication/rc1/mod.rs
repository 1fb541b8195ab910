//! The adapter for nodes of Disque 1.0-rc1 (RC1); see docs/internals/protocol/jobs.md, "RC1 nodes". Current nodes use
//! these messages too, while their link is new.
//!
//! RC1 nodes know no owners. Each holder runs its own timer, sends WILLQUEUE shortly before it queues a job, and
//! announces what it does. The adapter translates between that and the ownership protocol (`ownership/`).
//!
//! # Invariants
//!
//! - An RC1 node that reports having a job becomes its owner in this node's record. Such a record has no version, and
//!   this node runs a timer for it.
//! - A job that an RC1 node passes to this node begins a new term, as a won bid does.
//! - An RC1 node never consents to a bid. It objects if it has the job, and is silent otherwise.
//!
//! # Reading order
//!
//! 1. This file dispatches the messages of RC1 nodes.
//! 2. `outgoing.rs` translates the ownership protocol for them.
//! 3. `arbitration.rs` handles their messages about who queues a job.
//! 4. `ends.rs` translates ends in both directions.

mod arbitration;
mod ends;
mod outgoing;

use super::Replicator;
use crate::bus::{Message, Notice};
use crate::engine::api::{Effects, PauseState};
use crate::engine::local::Local;
use crate::types::{JobId, NodeIndex};
pub(crate) use ends::reason_of;
pub(super) use ends::{send_end, send_end_of_removed_job};
pub(crate) use outgoing::send_pause;
pub(super) use outgoing::{announce, announce_as_holder, hand_over, rc1_holders, send_bid, send_no_replica};

impl Replicator {
    /// Handles a message that only RC1 nodes send.
    pub(crate) fn rc1_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        match message {
            Message::Notice { job, notice } => self.rc1_notice(local, sender, job, notice, out),
            Message::Pause { queue, input, output } => {
                local.policies.set_local_pause(&mut local.store, &queue, PauseState { input, output })
            }
            other => unreachable!("the router handles {} elsewhere", other.name()),
        }
    }

    /// Dispatches a notice. The router has already handled GOTJOB, GOTACK and DELJOB.
    fn rc1_notice(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        notice: Notice,
        out: &mut Effects,
    ) {
        match notice {
            Notice::Enqueue { delay } => self.enqueue_here(local, id, delay.millis()),
            Notice::Queued { counts, totals } => {
                self.queued_elsewhere(local, sender, id, counts, totals, out)
            }
            Notice::Working => self.leased_elsewhere(local, sender, id, out),
            Notice::WillQueue => arbitration::will_queue(local, sender, id, out),
            Notice::SetAck { nodes_known, digest, done } => {
                self.set_ack(local, sender, id, ends::SetAck { nodes_known, digest, done }, out)
            }
            Notice::GotJob | Notice::GotAck { .. } | Notice::DelJob => {
                unreachable!("both protocols have them")
            }
        }
    }
}
