//! The owner hands a job to another node by issuing the next term to it.
//!
//! A node with a confirmed replica gets only the record, and any other gets the job with it. The former owner keeps a replica, so
//! the other holders need not be told: whoever relies on it relies on its successor.
//!
//! An at-most-once job is never taken over, so it moves in two phases. The receiver first confirms a replica. Then the sender issues
//! the term, and keeps a stub that repeats it until the receiver confirms again.

use super::super::{Replicator, copy, legacy, placement};
use super::bids::WARNING_TIME;
use super::report;
use crate::bus::Features;
use crate::engine::api::effect::{Effects, Outgoing};
use crate::engine::api::request::Replication;
use crate::engine::replication::send;
use crate::engine::runtime::event::Event;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::lifecycle::due::Due;
use crate::engine::store::phase::Phase;
use crate::types::ownership::Stage;
use crate::types::{ExpBackoff, Millis, NodeIndex, NodeSet, Span32, UnixMillis};

/// How long an at-most-once job waits for the first confirmation before it is queued here again.
const RESERVATION_TIMEOUT: Millis = Millis(2000);
const STUB_REPEATS: ExpBackoff = ExpBackoff::new(Millis(200), Millis(1600));

/// Sends jobs that have just left their queue to the queue of another node, in this order. Returns the number of messages.
pub(crate) fn send_to_queue(store: &mut Store, jobs: &[JobIndex], to: NodeIndex, out: &mut Effects) -> u64 {
    let is_current = store.nodes.current().contains(to);
    let reserves = store.nodes.those_with(Features::EXTENSIONS).contains(to);
    let (once, others): (Vec<JobIndex>, _) =
        jobs.iter().partition(|index| reserves && store.jobs[**index].is_at_most_once());
    once.into_iter().for_each(|index| reserve_at(store, index, to, out));
    let (mark, mut records, mut images) = (out.images_mark(), 0, 0);
    for index in others {
        let has_replica = is_current && images == 0 && store.jobs[index].replicas().confirmed().contains(to);
        store.confirm_replicas(index, NodeSet::only(to));
        let is_at_most_once = store.jobs[index].is_at_most_once();
        store.issue_term(index, to, Stage::Waiting, UnixMillis::NEVER);
        if has_replica {
            report(store, NodeSet::only(to), index);
            records += 1;
        } else {
            store.image_of(index, Span32::ZERO, is_current, out);
            images += 1;
        }
        if is_at_most_once {
            store.drop_record(index);
        } else {
            store.emit(Event::BecameReplica(store.jobs[index].id));
        }
    }
    send::flush_outbox(store, out);
    if images > 0 {
        store.nodes.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
    }
    u64::from(records > 0) + u64::from(images > 0)
}

/// A node has no replica of a job that it owns by this node's record. If that is its answer to a transfer, it is sent the job.
pub(super) fn repeat_with_job(store: &mut Store, index: JobIndex, to: NodeIndex, out: &mut Effects) -> bool {
    let is_answer =
        store.jobs[index].transferred_at().is_some_and(|at| store.rt.now.since(at) < WARNING_TIME)
            && store.nodes.current().intersection(store.nodes.reachable()).contains(to);
    if is_answer {
        let mark = out.images_mark();
        store.image_of(index, Span32::ZERO, true, out);
        store.nodes.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
    }
    is_answer
}

/// The first phase for an at-most-once job.
fn reserve_at(store: &mut Store, index: JobIndex, to: NodeIndex, out: &mut Effects) {
    store.add_holders(index, NodeSet::only(to));
    store.set_due(index, Due::In(RESERVATION_TIMEOUT));
    store.jobs[index].flags.remove(JobFlags::ANNOUNCED);
    store.jobs[index].flags.insert(JobFlags::HANDED_ON);
    let image = store.image_of(index, Span32::ZERO, store.nodes.current().contains(to), out);
    store.nodes.send(to, Outgoing::ReplJob { image, no_reply: false, late_holder: false }, out);
}

/// Whether this node has sent the replica of the first phase, and waits for its confirmation.
pub(in crate::engine::replication) fn awaits_reservation(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    job.is_at_most_once() && job.phase == Phase::Delayed && job.flags.contains(JobFlags::HANDED_ON)
}

/// Hands a job, in whatever stage, to a node that has confirmed its replica. The record may be gone afterwards. False if that node
/// cannot take it.
pub(in crate::engine::replication) fn hand_over(
    store: &mut Store,
    index: JobIndex,
    to: NodeIndex,
    out: &mut Effects,
) -> bool {
    let record = store.ownership_of(index);
    let job = &store.jobs[index];
    let (id, is_at_most_once, is_new) = (job.id, job.is_at_most_once(), job.phase == Phase::Replicating);
    // While the disk fails, messages do not wait for it, and a restart could find the job here again.
    if is_at_most_once && store.disk_fails {
        return false;
    }
    let is_current = store.nodes.current().contains(to);
    // A node without a link, or on a new one, is neither.
    if !(is_current || store.nodes.legacy().contains(to) && legacy::hand_over(store, index, to, &record, out))
    {
        return false;
    }
    if is_at_most_once && !store.nodes.those_with(Features::EXTENSIONS).contains(to) {
        store.drop_record(index);
        return true;
    }
    if is_new {
        store.activate(index);
    }
    store.issue_term(index, to, record.stage, record.due);
    if is_at_most_once {
        store.jobs[index].flags.set_tries(0);
        repeat_term(store, index, out);
    } else {
        report(store, store.jobs[index].holders(), index);
        store.emit(Event::BecameReplica(id));
    }
    true
}

/// Hands a job to any node that has confirmed its replica and can be counted on, if there is one.
pub(in crate::engine::replication) fn hand_to_any(
    store: &mut Store,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let able = store.jobs[index]
        .replicas()
        .confirmed()
        .intersection(placement::candidates(store, Replication::Sync));
    let tiers = [able.intersection(store.nodes.current()), able.intersection(store.nodes.extended()), able];
    let best = tiers.into_iter().find(|nodes| !nodes.is_empty()).unwrap_or(NodeSet::EMPTY);
    placement::choose(store, best, 1).iter().next().is_some_and(|to| hand_over(store, index, to, out))
}

/// A stub tells the new owner of its term, and will again.
pub(super) fn repeat_term(store: &mut Store, index: JobIndex, out: &mut Effects) {
    let job = &mut store.jobs[index];
    let Some(owner) = job.owner() else { return store.drop_record(index) };
    let tries = job.flags.tries();
    job.flags.set_tries(tries + 1);
    store.wake_by(index, store.rt.now + STUB_REPEATS.delay(tries));
    if !store.disk_fails {
        report(store, NodeSet::only(owner), index);
        legacy::release(store, index, owner, out);
    }
}

impl Replicator {
    /// A job has its replicas, and this node is not to keep one. False if no holder can take the job.
    pub(in crate::engine::replication) fn hand_on_new(
        &mut self,
        store: &mut Store,
        index: JobIndex,
        out: &mut Effects,
    ) -> bool {
        let (id, is_at_most_once) = (store.jobs[index].id, store.jobs[index].is_at_most_once());
        let lacks_copies = store.jobs[index].lacks_copies();
        let (job, queue) = (&store.jobs[index], store.jobs[index].queue);
        // The new owner takes it for a job that has changed its queue, and a legacy one for a new job.
        let is_counted_here = job.delay().is_zero()
            && !store.stands_apart(index)
            && store.nodes.current().contains_all(job.holders());
        store.queues.open(queue, store.rt.now);
        if !hand_to_any(store, index, out) {
            return false;
        }
        if is_counted_here {
            store.queues.open(queue, store.rt.now).count_passed_on();
        }
        if !is_at_most_once {
            if lacks_copies {
                legacy::ask_for_repair(store, index, out);
            }
            copy::give_up_replica(store, index, out);
        }
        self.bids.settle(store, &id);
        true
    }
}
