//! The adapter for Disque 1.0-rc1 and versions before 0.4 (docs/internals/protocol/jobs.md, "Older nodes").
//!
//! Those nodes know no owners. Each holder runs a timer, and announces what it does. This file says the ownership protocol in their
//! words, and `arbitration.rs` and `ends.rs` take their messages in.

mod arbitration;
mod ends;

use super::Replicator;
use crate::bus::internal::Message;
use crate::bus::{Counts, Features, Notice, Totals};
use crate::engine::api::effect::{Effects, Hold, Outgoing};
use crate::engine::api::request::PauseState;
use crate::engine::replication::send;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::phase::Phase;
use crate::types::extras::{COMMITTED, DELIVERIES, LAST_ERROR, PROGRESS, TIMEOUTS};
use crate::types::ownership::{Ownership, Stage};
use crate::types::{Extras, JobId, Millis, NodeIndex, NodeSet, Span32};
pub(crate) use ends::reason_of;
pub(super) use ends::{tell_done_once, tell_end, tell_gone, tell_reason};

impl Replicator {
    /// Takes in a message that only legacy nodes send. Returns any other.
    pub(crate) fn legacy_message<'a>(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        message: Message<'a>,
        out: &mut Effects,
    ) -> Option<Message<'a>> {
        match message {
            Message::Notice { job, notice } => self.legacy_notice(store, sender, job, notice, out),
            Message::HeldBack { job, pause, totals } => {
                self.held_back(store, sender, job, pause, totals, out)
            }
            Message::Lease { job, left } => self.leased_elsewhere(store, sender, job, Some(left), out),
            Message::InTransit { job } => self.in_transit(store, job),
            Message::Failures { job, extras } => {
                if let Some(index) =
                    store.jobs.find(&job).filter(|index| store.jobs[*index].phase != Phase::Ended)
                {
                    store.adopt_failures(index, &extras);
                }
            }
            Message::Progress { job, earlier_attempts, text } => {
                store.progress_message(job, earlier_attempts, &text)
            }
            Message::TakeJobs { jobs } => {
                jobs.into_iter().for_each(|job| self.take_job(store, sender, job, out))
            }
            Message::Release { job, delay } => self.released_to_me(store, sender, job, delay, out),
            Message::Released { job } => {
                let is_its = |index: &JobIndex| {
                    store.jobs[*index].is_stub() && store.jobs[*index].owner() == Some(sender)
                };
                store.jobs.find(&job).filter(is_its).into_iter().for_each(|index| store.drop_record(index));
            }
            Message::LacksReplicas { job } => self.repair_soon(store, &job),
            Message::Ended { job, reason } => self.reason_message(store, job, reason, out),
            Message::Pause { queue, input, output } => store.pause_here(&queue, PauseState { input, output }),
            other => return Some(other),
        }
        None
    }

    fn legacy_notice(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        id: JobId,
        notice: Notice,
        out: &mut Effects,
    ) {
        match notice {
            Notice::Enqueue { delay } => self.enqueue_here(store, id, delay.millis()),
            Notice::Queued { counts, totals } => {
                self.queued_elsewhere(store, sender, id, counts, totals, out)
            }
            Notice::Working => self.leased_elsewhere(store, sender, id, None, out),
            Notice::WillQueue => arbitration::will_queue(store, sender, id, out),
            Notice::SetAck { nodes_known, digest, done } => {
                self.set_ack(store, sender, id, (nodes_known, digest), done, out)
            }
            Notice::GotJob | Notice::GotAck { .. } | Notice::DelJob => {
                unreachable!("both protocols have them")
            }
        }
    }
}

/// Tells these nodes where a job is that this node owns. `counts` is what nodes add that know no totals.
pub(super) fn announce(
    store: &mut Store,
    nodes: NodeSet,
    index: JobIndex,
    counts: Counts,
    out: &mut Effects,
) {
    let job = &store.jobs[index];
    if nodes.is_empty() || !job.is_owned() {
        return;
    }
    let (id, stage, left) = (job.id, job.stage(), job.requeue_at().since(store.rt.now));
    let totals = Totals { nacks: job.nacks(), additional_deliveries: job.additional_deliveries() };
    let (phase, is_long, attempts) =
        (job.phase, left > job.patience() && !job.is_at_most_once(), store.earlier_attempts(index));
    let (extras, queued) = (store.jobs.extras(job).clone(), Notice::Queued { counts, totals: Some(totals) });
    let mut failures = Extras::NONE;
    extras
        .iter()
        .filter(|(tag, _)| [TIMEOUTS, DELIVERIES, LAST_ERROR].contains(tag))
        .for_each(|(tag, value)| failures.set(tag, value));
    if !failures.is_empty() {
        store.nodes.send_if_supported(nodes, &Message::Failures { job: id, extras: failures }, out);
    }
    let is_held = phase != Phase::Suspended && phase.is_held()
        || stage == Stage::Delayed && extras.get(COMMITTED).is_some();
    let able = if is_held { nodes.intersection(store.nodes.those_with_backoff()) } else { NodeSet::EMPTY };
    store.nodes.send_all(able, &Message::HeldBack { job: id, pause: left, totals }, out);
    let nodes = nodes.without(able);
    if phase == Phase::Queued || counts != Counts::NONE {
        send::tell_all(store, nodes, id, queued, out);
    }
    if stage == Stage::Leased || (is_held || phase == Phase::Suspended) && counts == Counts::NONE {
        send::tell_all(store, nodes, id, Notice::Working, out);
    }
    if stage == Stage::Leased && is_long {
        store.nodes.send_if_supported(nodes, &Message::Lease { job: id, left }, out);
    }
    if let Some(text) = extras.get(PROGRESS) {
        store.nodes.send_if_supported(
            nodes,
            &Message::Progress { job: id, earlier_attempts: attempts, text: text.to_vec() },
            out,
        );
    }
}

/// A bid. They object if they have the job, and never consent.
pub(super) fn warn(store: &mut Store, nodes: NodeSet, id: JobId, out: &mut Effects) {
    send::tell_all(store, nodes, id, Notice::WillQueue, out);
}

/// Tells a node that this one has no replica. False if it cannot be told now.
pub(super) fn disown(store: &mut Store, node: NodeIndex, id: JobId, out: &mut Effects) -> bool {
    let message = Message::Holders { job: id, nodes: Vec::new().into() };
    store.nodes.extended().contains(node) && store.nodes.send(node, Outgoing::Other(Box::new(message)), out)
}

/// Tells nodes that know no policies how a queue is paused.
pub(crate) fn tell_pause(store: &mut Store, nodes: NodeSet, queue: &[u8], out: &mut Effects) {
    let PauseState { input, output } = store.queues.policies.untimed_pause(queue);
    store.nodes.send_all(nodes, &Message::Pause { queue: queue.to_vec().into(), input, output }, out);
}

/// Asks a holder to queue a job when it is due. False if it could not do that.
pub(super) fn hand_over(
    store: &mut Store,
    index: JobIndex,
    to: NodeIndex,
    record: &Ownership,
    out: &mut Effects,
) -> bool {
    let job = &store.jobs[index];
    let (id, left) = (job.id, record.due.since(store.rt.now));
    let delay = match record.stage {
        Stage::Leased | Stage::HandingOff => return false,
        Stage::Waiting => Span32::ZERO,
        // A short wait for replicas leaves whole seconds as they are, which is all that RC1 can be told.
        _ if job.phase == Phase::Replicating && job.delay().millis().0 < left.0 + 50 => job.delay(),
        // With a delay the node looks at the queue's pause.
        _ => Span32::new(left.max(Millis(1))),
    };
    if !job.is_at_most_once() {
        send::tell(store, to, id, Notice::Enqueue { delay }, out);
    } else if store.nodes.those_with(Features::EXTENSIONS).contains(to) {
        // The stub sends RELEASE.
    } else if store.nodes.extended().contains(to) && job.phase != Phase::Queued {
        send::tell(store, to, id, Notice::Enqueue { delay }, out);
    } else if delay.is_zero() {
        // RC1 refuses to queue a copy of an at-most-once job, but queues one that it imports, and that at once.
        let mark = out.images_mark();
        store.image_of(index, Span32::ZERO, false, out);
        store.nodes.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
    } else {
        return false;
    }
    true
}

/// A stub tells the new owner of an at-most-once job to queue its replica.
pub(super) fn release(store: &mut Store, index: JobIndex, owner: NodeIndex, out: &mut Effects) {
    let (job, to) = (&store.jobs[index], NodeSet::only(owner).intersection(store.nodes.legacy()));
    let delay = if job.stage() == Stage::Waiting { Millis(0) } else { job.requeue_at().since(store.rt.now) };
    let message = Message::Release { job: job.id, delay };
    store.hold_replies(Hold::Policy);
    store.nodes.send_if_supported(to, &message, out);
}

/// The new owner of a job has too few replicas, which only a legacy node cannot tell.
pub(super) fn ask_for_repair(store: &mut Store, index: JobIndex, out: &mut Effects) {
    let job = &store.jobs[index];
    let owner = job.owner().map_or(NodeSet::EMPTY, NodeSet::only).intersection(store.nodes.legacy());
    store.nodes.send_if_supported(owner, &Message::LacksReplicas { job: job.id }, out);
}

/// Tells holders among these nodes that speak only RC1's dialect that this one is a holder: WILLQUEUE does so.
pub(super) fn make_myself_known(store: &mut Store, index: JobIndex, to: NodeSet, out: &mut Effects) {
    let job = &store.jobs[index];
    if !job.is_at_most_once() {
        warn(store, rc1_holders(store, index).intersection(to), job.id, out);
    }
}

/// Other holders that speak only RC1's dialect, as far as is known.
pub(super) fn rc1_holders(store: &Store, index: JobIndex) -> NodeSet {
    store.jobs[index].holders().without(store.nodes.extended().union(NodeSet::only(NodeIndex::MYSELF)))
}
