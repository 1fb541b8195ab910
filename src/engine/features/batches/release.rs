//! Decides what becomes of a waiting job whose descendants have all ended: it is released, or it fails.
//!
//! A command that cancels or purges a member may remove the waiting job too, and must not start it first. A command that redrives
//! the job may have yet to redrive its members. In both cases the job passes a *gate*, at which it waits until the command has
//! reached this node and has finished here.

use super::record::Record;
use crate::bus::Counts;
use crate::engine::api::Effects;
use crate::engine::api::request::Order;
use crate::engine::features::bulk::by_state::BulkOperations;
use crate::engine::features::dead_letter::{self, DeadLetterReason};
use crate::engine::features::timers;
use crate::engine::features::watch::{JobWatch, ROUND_TIMEOUT, Ticket};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Cause, Due, Store};
use crate::types::batch::MemberState;
use crate::types::extras::{BATCH_COUNTS, BATCH_FAILURE, COMMITTED, IF_SUCCEEDED, LAST_ERROR, TASK_FORMAT};
use crate::types::{EndReason, Extras, JobId, Millis, UnixMillis, after};

/// How often the bulk commands are checked while a job waits for them.
const CHECK_PERIOD: Millis = Millis(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Gate {
    /// The commands that other nodes have run may be on their way. A silent node is waited for only until this time.
    Syncing(Ticket, UnixMillis),
    /// The bulk commands that had begun by this time may still run. Later ones are not waited for, so a stream of them holds no job up.
    Finishing(UnixMillis),
}

/// Returns when a complete batch must be looked at again, or `None` if its job may go on now.
pub(super) fn pass_gate(
    local: &Local,
    watch: &mut JobWatch,
    bulk: &BulkOperations,
    record: &Record,
    index: JobIndex,
    gate: &mut Option<Gate>,
) -> Option<UnixMillis> {
    let (now, is_redriven) = (local.store.now, after::is_redriven(local.store.jobs.extras_at(index)));
    let total = record.total().descendants;
    let may_be_redriven =
        is_redriven && total[MemberState::Failed as usize] + total[MemberState::Unknown as usize] > 0;
    if !record.has_removal && !may_be_redriven {
        return None;
    }
    let since =
        match *gate.get_or_insert_with(|| Gate::Syncing(watch.sync(&local.store), now + ROUND_TIMEOUT)) {
            Gate::Syncing(ticket, until) if now < until && !watch.silent_since(local, ticket).is_empty() => {
                return Some(until);
            }
            Gate::Syncing(..) => now,
            Gate::Finishing(since) => since,
        };
    *gate = Some(Gate::Finishing(since));
    let orders = [record.has_removal.then_some(Order::End), may_be_redriven.then_some(Order::Queue)];
    let is_busy =
        orders.into_iter().flatten().any(|order| bulk.busy_since(order).is_some_and(|began| began <= since));
    is_busy.then_some(now + CHECK_PERIOD)
}

/// Releases or fails a waiting job that this node owns, and whose batch is complete.
pub(super) fn conclude(
    local: &mut Local,
    replicator: &mut Replicator,
    record: &Record,
    index: JobIndex,
    out: &mut Effects,
) {
    let extras = local.store.jobs.extras_at(index);
    let failure = extras.get(IF_SUCCEEDED).and_then(|_| failure_of(record));
    let is_for_hook = extras.get(TASK_FORMAT).is_some()
        && local.store.policy_of(index).declared.is_some_and(|declared| declared.has_failure_hook);
    let mut conclusions = Extras::NONE;
    if after::is_callback(extras) {
        conclusions.set(BATCH_COUNTS, &record.count_by_queue().to_bytes());
    }
    failure.iter().for_each(|text| conclusions.set(BATCH_FAILURE, text.as_bytes()));
    local.store.adopt_conclusions(index, &conclusions);
    if let Some(text) = failure.filter(|_| !is_for_hook) {
        return fail(local, replicator, index, &text, DeadLetterReason::MemberFailed, out);
    }
    release(&mut local.store, index);
    // This queues the job like any delayed job, unless its own delay has yet to end.
    timers::on_timer(local, replicator, index, out);
}

/// Dead-letters a waiting job that this node owns, and that waits for itself through `other`.
pub(super) fn break_cycle(
    local: &mut Local,
    replicator: &mut Replicator,
    other: JobId,
    index: JobIndex,
    out: &mut Effects,
) {
    let text = format!("the job waits for {other}, which waits for it in turn");
    local.store.adopt_conclusions(index, &Extras::NONE.with(BATCH_FAILURE, text.as_bytes()));
    fail(local, replicator, index, &text, DeadLetterReason::Cycle, out);
}

/// Names the first member that has not succeeded. One that is known to have failed says more than an unknown one.
fn failure_of(record: &Record) -> Option<String> {
    let with = |states: &[MemberState]| {
        record.direct_lines().iter().find(|line| states.contains(&line.standing().state))
    };
    let Some(line) = with(&[MemberState::Failed, MemberState::Cancelled]) else {
        let member = with(&[MemberState::Unknown])?.member;
        return Some(format!(
            "the outcome of the member {member} is not known; its KEEP time may have passed"
        ));
    };
    let (queue, why) =
        (String::from_utf8_lossy(line.queue().unwrap_or(b"its queue")), line.why.unwrap_or(EndReason::Dead));
    Some(format!("the member {} of {queue:.200} has not succeeded: {}", line.member, why.word()))
}

fn fail(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    text: &str,
    why: DeadLetterReason,
    out: &mut Effects,
) {
    local.store.release_from_wait(index);
    local.store.record_failure(index, LAST_ERROR, text.as_bytes());
    if !dead_letter::dead_letter(local, replicator, index, why, out) {
        replicator.end_known(local, index, EndReason::Dropped, out);
    }
}

/// Makes a waiting job that this node owns an ordinary delayed job, and tells the other holders.
fn release(store: &mut Store, index: JobIndex) {
    // An owner that has missed the commit of a prepared job has left the time of its next status check as the due time.
    let left = match store.jobs.extras_at(index).get(COMMITTED) {
        Some(_) => store.delay_left(index),
        None => store.jobs[index].requeue_at().since(store.now),
    };
    store.release_from_wait(index);
    store.set_due(index, Due::In(left));
    store.announce(index, Counts::NONE);
}

/// Queues a waiting job at once, for ENQUEUE. Returns false if this node does not own it.
pub(in crate::engine::features) fn enqueue(store: &mut Store, index: JobIndex) -> bool {
    if !store.jobs[index].is_owned() {
        return false;
    }
    release(store, index);
    store.queue(index, Cause::Command)
}
