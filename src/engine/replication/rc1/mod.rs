//! The adapter for RC1 nodes: Disque 1.0-rc1 (RC1) and versions before 0.4 (docs/internals/protocol/jobs.md,
//! "Older nodes").
//!
//! Those nodes know no owners. Each holder runs its own timer, sends WILLQUEUE shortly before it queues a job, and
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
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Phase, Store};
use crate::types::{JobId, NodeIndex};
pub(crate) use ends::reason_of;
pub(super) use ends::{send_at_most_once_ack, send_end, send_end_of_removed_job, send_reason};
pub(crate) use outgoing::send_pause;
pub(super) use outgoing::{
    announce, announce_as_holder, ask_for_repair, hand_over, rc1_holders, release, send_bid, send_no_replica,
};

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
            Message::HeldBack { job, pause, totals } => {
                self.on_backoff_message(local, sender, job, pause, totals, out)
            }
            Message::Lease { job, left } => self.leased_elsewhere(local, sender, job, Some(left), out),
            Message::InTransit { job } => self.in_transit(local, job),
            Message::Failures { job, extras } => {
                if let Some(index) = local.store.jobs.find_live(&job) {
                    local.store.adopt_failures(index, &extras);
                }
            }
            Message::Progress { job, earlier_attempts, text } => {
                progress_message(&mut local.store, job, earlier_attempts, &text)
            }
            Message::TakeJobs { jobs } => {
                jobs.into_iter().for_each(|job| self.take_job(local, sender, job, out))
            }
            Message::Release { job, delay } => self.released_to_me(local, sender, job, delay, out),
            // The new owner has confirmed the transfer of an at-most-once job, so the record kept for it can
            // go.
            Message::Released { job } => {
                if let Some(index) = local.store.jobs.find(&job)
                    && local.store.jobs[index].is_stub()
                    && local.store.jobs[index].owner() == Some(sender)
                {
                    local.store.drop_record(index);
                }
            }
            Message::LacksReplicas { job } => self.repair_soon(local, &job),
            Message::Ended { job, reason } => self.reason_message(local, job, reason, out),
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
            Notice::Working => self.leased_elsewhere(local, sender, id, None, out),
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

/// Stores a worker's progress report that an RC1 node has passed on. Ignores it if the next attempt has begun
/// meanwhile.
fn progress_message(store: &mut Store, id: JobId, attempts_before: u64, text: &[u8]) {
    let is_current = |index: &JobIndex| {
        store.jobs[*index].phase != Phase::Ended && store.jobs.earlier_attempts(*index) <= attempts_before
    };
    if let Some(index) = store.jobs.find(&id).filter(is_current) {
        store.set_progress(index, text);
    }
}
