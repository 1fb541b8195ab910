//! The adapter for Disque 1.0-rc1 and versions before 0.4 (docs/internals/protocol/jobs.md, "Older nodes").
//!
//! Those nodes know no owners. Each holder runs a timer, and announces what it does. This file says the ownership protocol in their
//! words, and `arbitration.rs` and `ends.rs` take their messages in.

mod arbitration;
mod ends;

use super::Replicator;
use super::images::{Report, image_of};
use crate::bus::internal::Message;
use crate::bus::{Counts, Features, Notice, Totals};
use crate::engine::api::{Effects, Hold, Outgoing, PauseState};
use crate::engine::local::Local;
use crate::engine::replication::send;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Phase, Store};
use crate::types::extras::{COMMITTED, DELIVERIES, LAST_ERROR, PROGRESS, TIMEOUTS};
use crate::types::ownership::{Ownership, Stage};
use crate::types::{Extras, JobId, Millis, NodeIndex, NodeSet, Span32};
pub(crate) use ends::reason_of;
pub(super) use ends::{send_at_most_once_ack, send_end, send_end_of_removed_job, send_reason};

impl Replicator {
    /// Takes in a message that only legacy nodes send. Returns any other.
    pub(crate) fn legacy_message<'a>(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'a>,
        out: &mut Effects,
    ) -> Option<Message<'a>> {
        match message {
            Message::Notice { job, notice } => self.legacy_notice(local, sender, job, notice, out),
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
            other => return Some(other),
        }
        None
    }

    fn legacy_notice(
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

/// Tells these nodes where a job is that this node owns. `counts` is what nodes add that know no totals.
pub(super) fn announce(
    local: &mut Local,
    nodes: NodeSet,
    index: JobIndex,
    counts: Counts,
    out: &mut Effects,
) {
    let store = &local.store;
    let job = &store.jobs[index];
    if nodes.is_empty() || !job.is_owned() {
        return;
    }
    let (id, stage, left) = (job.id, job.stage(), job.requeue_at().since(store.now));
    let totals = Totals { nacks: job.nacks(), additional_deliveries: job.additional_deliveries() };
    let (phase, is_long, attempts) = (
        job.phase,
        left > job.holder_timeout() && !job.is_at_most_once(),
        store.jobs.earlier_attempts(index),
    );
    let (extras, queued) = (store.jobs.extras(job).clone(), Notice::Queued { counts, totals: Some(totals) });
    let mut failures = Extras::NONE;
    extras
        .iter()
        .filter(|(tag, _)| [TIMEOUTS, DELIVERIES, LAST_ERROR].contains(tag))
        .for_each(|(tag, value)| failures.set(tag, value));
    if !failures.is_empty() {
        local.nodes.send_if_supported(nodes, &Message::Failures { job: id, extras: failures }, out);
    }
    let is_held = phase != Phase::Suspended && phase.is_held()
        || stage == Stage::Delayed && extras.get(COMMITTED).is_some();
    let able = if is_held { nodes.intersection(local.nodes.members_with_backoff()) } else { NodeSet::EMPTY };
    local.nodes.send_all(able, &Message::HeldBack { job: id, pause: left, totals }, out);
    let nodes = nodes.without(able);
    if phase == Phase::Queued || counts != Counts::NONE {
        send::send_notice_to_all(local, nodes, id, queued, out);
    }
    if stage == Stage::Leased || (is_held || phase == Phase::Suspended) && counts == Counts::NONE {
        send::send_notice_to_all(local, nodes, id, Notice::Working, out);
    }
    if stage == Stage::Leased && is_long {
        local.nodes.send_if_supported(nodes, &Message::Lease { job: id, left }, out);
    }
    if let Some(text) = extras.get(PROGRESS) {
        local.nodes.send_if_supported(
            nodes,
            &Message::Progress { job: id, earlier_attempts: attempts, text: text.to_vec() },
            out,
        );
    }
}

/// A bid. They object if they have the job, and never consent.
pub(super) fn send_bid(local: &mut Local, nodes: NodeSet, id: JobId, out: &mut Effects) {
    send::send_notice_to_all(local, nodes, id, Notice::WillQueue, out);
}

/// Tells a node that this one has no replica. False if it cannot be told now.
pub(super) fn send_no_replica(local: &mut Local, node: NodeIndex, id: JobId, out: &mut Effects) -> bool {
    let message = Message::Holders { job: id, nodes: Vec::new().into() };
    local.nodes.extended().contains(node) && local.nodes.send(node, Outgoing::Other(Box::new(message)), out)
}

/// Tells nodes that know no policies how a queue is paused.
pub(crate) fn send_pause(local: &mut Local, nodes: NodeSet, queue: &[u8], out: &mut Effects) {
    let PauseState { input, output } = local.store.queues.policies.untimed_pause(queue);
    local.nodes.send_all(nodes, &Message::Pause { queue: queue.to_vec().into(), input, output }, out);
}

/// Asks a holder to queue a job when it is due. False if it could not do that.
pub(super) fn hand_over(
    local: &mut Local,
    index: JobIndex,
    to: NodeIndex,
    record: &Ownership,
    out: &mut Effects,
) -> bool {
    let job = &local.store.jobs[index];
    let (id, left) = (job.id, record.due.since(local.store.now));
    let delay = match record.stage {
        Stage::Leased | Stage::HandingOff => return false,
        Stage::Waiting => Span32::ZERO,
        // A short wait for replicas leaves whole seconds as they are, which is all that RC1 can be told.
        _ if job.phase == Phase::Replicating && job.delay().millis().0 < left.0 + 50 => job.delay(),
        // With a delay the node looks at the queue's pause.
        _ => Span32::new(left.max(Millis(1))),
    };
    if !job.is_at_most_once() {
        send::send_notice(local, to, id, Notice::Enqueue { delay }, out);
    } else if local.nodes.members_with(Features::EXTENSIONS).contains(to) {
        // The stub sends RELEASE.
    } else if local.nodes.extended().contains(to) && job.phase != Phase::Queued {
        send::send_notice(local, to, id, Notice::Enqueue { delay }, out);
    } else if delay.is_zero() {
        // RC1 refuses to queue a copy of an at-most-once job, but queues one that it imports, and that at once.
        let mark = out.images_mark();
        image_of(local, index, Span32::ZERO, Report::Omitted, out);
        local.nodes.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
    } else {
        return false;
    }
    true
}

/// A stub tells the new owner of an at-most-once job to queue its replica.
pub(super) fn release(local: &mut Local, index: JobIndex, owner: NodeIndex, out: &mut Effects) {
    let (job, to) = (&local.store.jobs[index], NodeSet::only(owner).intersection(local.nodes.legacy()));
    let delay =
        if job.stage() == Stage::Waiting { Millis(0) } else { job.requeue_at().since(local.store.now) };
    let message = Message::Release { job: job.id, delay };
    local.store.journal.hold_replies(Hold::Policy);
    local.nodes.send_if_supported(to, &message, out);
}

/// The new owner of a job has too few replicas, which only a legacy node cannot tell.
pub(super) fn ask_for_repair(local: &mut Local, index: JobIndex, out: &mut Effects) {
    let job = &local.store.jobs[index];
    let owner = job.owner().map_or(NodeSet::EMPTY, NodeSet::only).intersection(local.nodes.legacy());
    local.nodes.send_if_supported(owner, &Message::LacksReplicas { job: job.id }, out);
}

/// Tells holders among these nodes that speak only RC1's dialect that this one is a holder: WILLQUEUE does so.
pub(super) fn announce_as_holder(local: &mut Local, index: JobIndex, to: NodeSet, out: &mut Effects) {
    let job = &local.store.jobs[index];
    if !job.is_at_most_once() {
        send_bid(local, rc1_holders(local, index).intersection(to), job.id, out);
    }
}

/// Other holders that speak only RC1's dialect, as far as is known.
pub(super) fn rc1_holders(local: &Local, index: JobIndex) -> NodeSet {
    local.store.jobs[index].holders().without(local.nodes.extended().union(NodeSet::only(NodeIndex::MYSELF)))
}

/// A legacy node passes on a report. It may arrive after the next attempt has begun.
fn progress_message(store: &mut Store, id: JobId, attempts_before: u64, text: &[u8]) {
    let is_current = |index: &JobIndex| {
        store.jobs[*index].phase != Phase::Ended && store.jobs.earlier_attempts(*index) <= attempts_before
    };
    if let Some(index) = store.jobs.find(&id).filter(is_current) {
        store.set_progress(index, text);
    }
}
