//! Sends RC1 nodes, which know no owners, the equivalents of the ownership protocol's messages.

use super::super::send;
use crate::bus::{Counts, Message, Notice, Totals};
use crate::engine::api::{Effects, Outgoing, PauseState};
use crate::engine::local::Local;
use crate::engine::replication::adding::images::{Report, image_of};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Phase;
use crate::types::extras::COMMITTED;
use crate::types::ownership::{Ownership, Stage};
use crate::types::{JobId, Millis, NodeIndex, NodeSet, Span32};

/// What the owner of a job knows when it announces the job's state to RC1 nodes.
#[derive(Clone, Copy, Debug)]
struct OwnedJob {
    phase: Phase,
    stage: Stage,
    /// Whether the announcement reports a new attempt: a NACK or a further delivery.
    counts_attempt: bool,
    /// Whether the job was prepared and has been committed.
    is_committed: bool,
}

/// The messages that announce a job's state to RC1 nodes, in the order in which they are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Announcement {
    queued: bool,
    working: bool,
}

/// Decides which messages announce a job's state. WORKING also announces a backoff, since it keeps a holder from
/// queueing the job for one more retry time.
fn announcement(job: OwnedJob) -> Announcement {
    let (is_leased, is_suspended) = (job.stage == Stage::Leased, job.phase == Phase::Suspended);
    let held_back = job.phase.is_held() && !is_suspended || job.stage == Stage::Delayed && job.is_committed;
    Announcement {
        queued: job.phase == Phase::Queued || job.counts_attempt,
        working: is_leased || (held_back || is_suspended) && !job.counts_attempt,
    }
}

/// Sends the equivalent of STATE for a job that this node owns. `counts` is what a node that does not support totals
/// adds to its counters.
pub(in crate::engine::replication) fn announce(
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
    let id = job.id;
    let totals = Totals { nacks: job.nacks(), additional_deliveries: job.additional_deliveries() };
    let Announcement { queued, working } = announcement(OwnedJob {
        phase: job.phase,
        stage: job.stage(),
        counts_attempt: counts != Counts::NONE,
        is_committed: store.jobs.extras(job).get(COMMITTED).is_some(),
    });
    if queued {
        send::send_notice_to_all(local, nodes, id, Notice::Queued { counts, totals: Some(totals) }, out);
    }
    if working {
        send::send_notice_to_all(local, nodes, id, Notice::Working, out);
    }
}

/// Sends the equivalent of BID, which is WILLQUEUE. The receivers object if they have the job, and never consent.
pub(in crate::engine::replication) fn send_bid(
    local: &mut Local,
    nodes: NodeSet,
    id: JobId,
    out: &mut Effects,
) {
    send::send_notice_to_all(local, nodes, id, Notice::WillQueue, out);
}

/// Notifies a node that this node has no replica, by an empty HOLDERS. Returns false if that cannot be sent now.
pub(in crate::engine::replication) fn send_no_replica(
    local: &mut Local,
    node: NodeIndex,
    id: JobId,
    out: &mut Effects,
) -> bool {
    let message = Message::Holders { job: id, nodes: Vec::new().into() };
    local.nodes.current_members().contains(node)
        && local.nodes.send(node, Outgoing::Other(Box::new(message)), out)
}

/// Sends a queue's pause state to RC1 nodes, which know no queue policies.
pub(crate) fn send_pause(local: &mut Local, nodes: NodeSet, queue: &[u8], out: &mut Effects) {
    let PauseState { input, output } = local.store.queues.policies.untimed_pause(queue);
    local.nodes.send_all(nodes, &Message::Pause { queue: queue.to_vec().into(), input, output }, out);
}

/// Asks an RC1 holder to queue a job when it is due. Returns false if the node cannot continue the job from its
/// stage.
pub(in crate::engine::replication) fn hand_over(
    local: &mut Local,
    index: JobIndex,
    to: NodeIndex,
    record: &Ownership,
    out: &mut Effects,
) -> bool {
    /// The longest wait for replicas that counts as short.
    const SHORT_WAIT_MS: u64 = 50;
    let job = &local.store.jobs[index];
    let (id, left) = (job.id, record.due.since(local.store.now));
    let delay = match record.stage {
        Stage::Leased | Stage::HandingOff => return false,
        Stage::Waiting => Span32::ZERO,
        // After a short wait for replicas, send the original delay. It may be in whole seconds, which is all that RC1
        // supports.
        _ if job.phase == Phase::Replicating && job.delay().millis().0 < left.0 + SHORT_WAIT_MS => {
            job.delay()
        }
        // The delay must not be zero, because only a delayed job makes the node check the queue's pause.
        _ => Span32::new(left.max(Millis(1))),
    };
    if !job.is_at_most_once() {
        send::send_notice(local, to, id, Notice::Enqueue { delay }, out);
    } else if delay.is_zero() {
        // RC1 refuses to queue its replica of an at-most-once job. It does queue one that it imports, but only at once.
        let mark = out.images_mark();
        image_of(local, index, Span32::ZERO, Report::Omitted, out);
        local.nodes.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
    } else {
        return false;
    }
    true
}

/// Makes this node known as a holder to the RC1 holders among `to`. RC1 adds the sender of WILLQUEUE to its list.
pub(in crate::engine::replication) fn announce_as_holder(
    local: &mut Local,
    index: JobIndex,
    to: NodeSet,
    out: &mut Effects,
) {
    let job = &local.store.jobs[index];
    if !job.is_at_most_once() {
        send_bid(local, rc1_holders(local, index).intersection(to), job.id, out);
    }
}

/// Returns the other holders that are RC1, or not known to be current.
pub(in crate::engine::replication) fn rc1_holders(local: &Local, index: JobIndex) -> NodeSet {
    local.store.jobs[index]
        .holders()
        .without(local.nodes.current_members().union(NodeSet::only(NodeIndex::MYSELF)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_has_its_rc1_messages() {
        let job = |phase, stage| OwnedJob { phase, stage, counts_attempt: false, is_committed: false };
        let (leased, backing_off) =
            (job(Phase::Leased, Stage::Leased), job(Phase::BackingOff, Stage::BackingOff));
        let (delayed, nothing) = (job(Phase::Delayed, Stage::Delayed), Announcement::default());
        let working = Announcement { working: true, ..nothing };
        for (job, expected) in [
            (job(Phase::Queued, Stage::Waiting), Announcement { queued: true, ..nothing }),
            (leased, working),
            (backing_off, working),
            (OwnedJob { counts_attempt: true, ..backing_off }, Announcement { queued: true, ..nothing }),
            (job(Phase::Suspended, Stage::BackingOff), working),
            (delayed, nothing),
            (OwnedJob { is_committed: true, ..delayed }, working),
        ] {
            assert_eq!(announcement(job), expected, "{job:?}");
        }
    }
}
