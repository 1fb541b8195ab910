//! Transfers a job: its owner issues the next term, and with it the ownership, to another node.
//!
//! A node with a confirmed replica gets only the ownership record, and any other node gets the whole job with it. The
//! former owner keeps a replica, so the other holders need not be notified: they rely on the former owner, which relies
//! on the new one.
//!
//! An at-most-once job is never taken over, so it moves in two phases. First the receiver confirms a replica, which is
//! called its *reservation*. Then the sender issues the term, and keeps a stub of the job that repeats the term until
//! the receiver confirms it.
//!
//! Routing calls `send_to_queue` for queued jobs, and `hand_over` transfers a job in any stage.

use super::super::{Replicator, rc1};
use super::report;
use crate::engine::api::{Effects, Outgoing, Replication};
use crate::engine::local::Local;
use crate::engine::replication::adding::images::{Report, image_of, ownership_of};
use crate::engine::replication::adding::{holders, placement, removed_bindings};
use crate::engine::replication::send;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Due, JobFlags, Phase, Store};
use crate::engine::timeouts::{BID_TIMEOUT, RESERVATION_TIMEOUT};
use crate::types::ownership::Stage;
use crate::types::{ExpBackoff, JobImage, Millis, NodeIndex, NodeSet, Span32, UnixMillis};

/// The delay before a stub repeats its term.
const STUB_BACKOFF: ExpBackoff = ExpBackoff::new(Millis(200), Millis(1600));

/// Transfers jobs that have just left their queue to the queue of another node, in the given order. Returns the number
/// of messages.
pub(crate) fn send_to_queue(local: &mut Local, jobs: &[JobIndex], to: NodeIndex, out: &mut Effects) -> u64 {
    if let Some(first) = jobs.first() {
        removed_bindings::send_ahead(local, *first, NodeSet::only(to), out);
    }
    let knows_ownership = local.nodes.current_members().contains(to);
    let (two_phase, others): (Vec<JobIndex>, _) =
        jobs.iter().partition(|index| knows_ownership && local.store.jobs[**index].is_at_most_once());
    two_phase.into_iter().for_each(|index| reserve_at(local, index, to, out));
    let (mark, mut records, mut images) = (out.images_mark(), 0, 0);
    for index in others {
        // Records are sent ahead of images, so after the first image all jobs need one in order to keep their order.
        let has_replica =
            knows_ownership && images == 0 && local.store.jobs[index].replicas().confirmed().contains(to);
        local.store.confirm_replicas(index, NodeSet::only(to));
        let is_at_most_once = local.store.jobs[index].is_at_most_once();
        local.store.issue_term(index, to, knows_ownership, Stage::Waiting, UnixMillis::NEVER);
        if has_replica {
            report(local, NodeSet::only(to), index);
            records += 1;
        } else {
            image_of(local, index, Span32::ZERO, Report::attached_if(knows_ownership), out);
            images += 1;
        }
        if is_at_most_once {
            local.store.drop_record(index);
        } else {
            local.store.emit(Event::BecameReplica(local.store.jobs[index].id));
        }
    }
    send::flush_outbox(local, out);
    if images > 0 {
        local.nodes.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
    }
    // All records share one message, and so do all images.
    u64::from(records > 0) + u64::from(images > 0)
}

/// Returns about how many bytes [`send_to_queue`] sends for a job. A node that has a replica is not sent the body again.
pub(crate) fn bytes_to_send(store: &Store, index: JobIndex, to: NodeIndex) -> u64 {
    let has_replica = store.jobs[index].replicas().confirmed().contains(to);
    if has_replica { JobImage::MIN_LEN as u64 } else { placement::replica_bytes(store, index) }
}

/// Sends the whole job to a new owner that has answered a recent transfer by saying that it has no replica. Returns
/// false if there was no such transfer.
pub(super) fn repeat_with_job(local: &mut Local, index: JobIndex, to: NodeIndex, out: &mut Effects) -> bool {
    let is_answer =
        local.store.jobs[index].transferred_at().is_some_and(|at| local.store.now.since(at) < BID_TIMEOUT)
            && local.nodes.current_members().intersection(local.nodes.expected_targets()).contains(to);
    if is_answer {
        removed_bindings::send_ahead(local, index, NodeSet::only(to), out);
        let mark = out.images_mark();
        image_of(local, index, Span32::ZERO, Report::Attached, out);
        local.nodes.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
    }
    is_answer
}

/// Starts the first phase of an at-most-once job's transfer: sends the replica.
fn reserve_at(local: &mut Local, index: JobIndex, to: NodeIndex, out: &mut Effects) {
    debug_assert!(local.store.jobs[index].is_at_most_once());
    local.store.add_holders(index, NodeSet::only(to));
    local.store.set_due(index, Due::In(RESERVATION_TIMEOUT));
    local.store.jobs.marks(index).flags_mut().remove(JobFlags::ANNOUNCED);
    local.store.jobs.marks(index).flags_mut().insert(JobFlags::HANDED_ON);
    let image = image_of(local, index, Span32::ZERO, Report::Attached, out);
    local.nodes.send(to, Outgoing::ReplJob { image, no_reply: false, late_holder: false }, out);
}

/// Whether this node has sent the replica of the first phase, and waits for its confirmation.
pub(in crate::engine::replication) fn awaits_reservation(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    job.is_at_most_once() && job.phase == Phase::Delayed && job.flags.contains(JobFlags::HANDED_ON)
}

/// Whether an at-most-once job could expire while its term is in transit. Neither node would create its dead letter
/// then.
fn may_expire_in_transit(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    let margin = BID_TIMEOUT.min(Millis(job.expires_at().since(job.ctime.millis()).0 / 10));
    job.expires_at() <= store.now + margin
        && store.queues.policy(job.queue).dead_letters_expired(store.jobs.extras_at(index), job.is_spent())
}

/// Transfers a job, in any stage, to a node that has confirmed its replica. Returns false if that node cannot take it.
/// The job's record may be gone afterwards.
pub(in crate::engine::replication) fn hand_over(
    local: &mut Local,
    index: JobIndex,
    to: NodeIndex,
    out: &mut Effects,
) -> bool {
    debug_assert_ne!(local.store.jobs[index].phase, Phase::Ended);
    let record = ownership_of(local, index);
    let job = &local.store.jobs[index];
    let (id, is_at_most_once, is_new) = (job.id, job.is_at_most_once(), job.phase == Phase::Replicating);
    // While the disk fails, messages do not wait for the AOF, so a restart could find the job here again.
    if is_at_most_once && (local.store.disk.fails || may_expire_in_transit(&local.store, index)) {
        return false;
    }
    removed_bindings::send_ahead(local, index, NodeSet::only(to), out);
    let knows_ownership = local.nodes.current_members().contains(to);
    // A node without a link, or on a new link, is neither current nor RC1, and cannot take the job.
    if !(knows_ownership
        || local.nodes.rc1_members().contains(to) && rc1::hand_over(local, index, to, &record, out))
    {
        return false;
    }
    // RC1 would never confirm the term, so no stub is kept.
    if is_at_most_once && !knows_ownership {
        local.store.drop_record(index);
        return true;
    }
    if is_new {
        local.store.activate(index);
    }
    local.store.issue_term(index, to, knows_ownership, record.stage, record.due);
    if is_at_most_once {
        local.store.jobs.marks(index).set_term_repeats(0);
        repeat_term(local, index);
    } else {
        report(local, local.store.jobs[index].holders(), index);
        local.store.emit(Event::BecameReplica(id));
    }
    true
}

/// Transfers a job to a random reachable node that has confirmed its replica, preferring one that is not RC1. Returns
/// whether it did.
pub(in crate::engine::replication) fn hand_to_any(
    local: &mut Local,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let capable = local.store.jobs[index]
        .replicas()
        .confirmed()
        .intersection(placement::candidates(local, Replication::Sync));
    let tiers = [capable.intersection(local.nodes.current_members()), capable];
    let best = tiers.into_iter().find(|nodes| !nodes.is_empty()).unwrap_or(NodeSet::EMPTY);
    placement::choose(local, best, 1).iter().next().is_some_and(|to| hand_over(local, index, to, out))
}

/// Sends the new owner of a stub's job its term, and schedules the next repetition.
pub(super) fn repeat_term(local: &mut Local, index: JobIndex) {
    debug_assert!(local.store.jobs[index].is_stub());
    let mut job = local.store.jobs.marks(index);
    let Some(owner) = job.owner() else { return local.store.drop_record(index) };
    let repeats = job.term_repeats();
    job.set_term_repeats(repeats + 1);
    local.store.wake_by(index, local.store.now + STUB_BACKOFF.delay(repeats));
    // The term may leave only once the AOF has it, or a restart could find the job owned here again.
    if !local.store.disk.fails {
        report(local, NodeSet::only(owner), index);
    }
}

impl Replicator {
    /// Transfers a new job that has its replicas, and of which this node is to keep none. Returns false if no holder
    /// can take it.
    pub(in crate::engine::replication) fn transfer_new_job(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        out: &mut Effects,
    ) -> bool {
        debug_assert!(!local.store.jobs[index].holders().contains(NodeIndex::MYSELF));
        let (id, is_at_most_once) = (local.store.jobs[index].id, local.store.jobs[index].is_at_most_once());
        let (job, queue) = (&local.store.jobs[index], local.store.jobs[index].queue);
        // The new owner counts the job as imported, so this node counts it as added. An RC1 owner counts it as added
        // itself.
        let is_counted_here = job.delay().is_zero()
            && !local.store.jobs.is_parked_job(index)
            && local.nodes.current_members().contains_all(job.holders());
        // `open` creates the queue if it does not exist.
        local.store.queues.open(queue, local.store.now);
        if !hand_to_any(local, index, out) {
            return false;
        }
        if is_counted_here {
            local.store.queues.open(queue, local.store.now).count_passed_on();
        }
        if !is_at_most_once {
            holders::give_up_replica(local, index, out);
        }
        self.bids.settle(&mut local.store, &id);
        true
    }
}
