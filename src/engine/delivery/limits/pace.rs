//! Keeps the *pace record* of a queue with a slow `rate`: the time until which the granted permits use up the rate.
//!
//! Say that a queue allows one job per hour, and that its coordinator grants a permit at 9:00. The pace is then 10:00.
//! If the coordinator restarted or was replaced at 9:05 and forgot that, the next job would run 55 minutes early. So
//! the record is stored like a job's outcome, on disk and on all nodes.
//!
//! A permit that no worker has used is *refunded*, which sets the pace back. Nodes merge records by taking the later of
//! each time, so a refund cannot lower the stored pace. The record therefore has two times, in extras that mean
//! something else in a job:
//!
//! | Extra | The pace after |
//! | --- | --- |
//! | `PLACE` | the last granted permit |
//! | `TOKEN` | the last permit that was refunded later |
//!
//! The record holds back the next permit only while `PLACE` is later than `TOKEN`.

use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::engine::store::outcomes::Outcome;
use crate::types::extras::{PLACE, TOKEN};
use crate::types::value::Value as _;
use crate::types::{Extras, JobId, NodeSet, UnixMillis};

/// A rate is slow if its permits are at least this far apart. Forgetting its pace would then let noticeably more jobs
/// through.
const SLOW_RATE_NANOS: u64 = 1_000_000_000;
/// Outcomes are stored under job IDs, so a record's ID is derived like that of a job with a deduplication key. This
/// takes the place of the number that distinguishes successive jobs with the same key.
const RECORD_NUMBER: u64 = u64::MAX - 2;

/// Returns the ID of a queue's pace record, or `None` if the queue has no slow rate. Each rate has its own ID.
pub(super) fn record_id(store: &Store, queue_id: QueueId) -> Option<JobId> {
    let rate = store
        .queues
        .queue(queue_id)?
        .limiter()?
        .rate()
        .filter(|rate| rate.nanos_for(1) >= SLOW_RATE_NANOS)?;
    Some(JobId::with_key(store.queues.name(queue_id), &rate.show(), RECORD_NUMBER, true))
}

/// Stores that the rate is used up until `until`, and sends that record to all members.
pub(super) fn record(local: &mut Local, id: JobId, until: UnixMillis, out: &mut Effects) {
    let extras = local.store.outcomes.get(&id).map_or(Extras::NONE, |known| known.extras.clone());
    // A permit that is granted again right after its refund has the same pace, and must not count as refunded.
    let pace = until.0.max(extras.number(TOKEN).map_or(0, |refunded| refunded.saturating_add(1)));
    publish(local, id, until, extras.with(PLACE, &pace.to_le_bytes()), out);
}

/// Stores that the permit which used up the rate until `until` was refunded, and sends that record to all members.
pub(super) fn record_refund(local: &mut Local, id: JobId, until: UnixMillis, out: &mut Effects) {
    if let Some(known) = local.store.outcomes.get(&id) {
        publish(local, id, known.until, known.extras.clone().with(TOKEN, &until.0.to_le_bytes()), out);
    }
}

fn publish(local: &mut Local, id: JobId, until: UnixMillis, extras: Extras<'static>, out: &mut Effects) {
    local.store.put_outcome(id, until, extras.clone());
    local.nodes.send_if_supported(
        local.nodes.members(),
        &Message::Outcome { job: id, left: until.since(local.store.now), extras },
        out,
    );
}

/// Whether a record is about a later permit than `pace` is, and that permit was not refunded.
///
/// This compares the times in the record, and not its expiry. The expiry counts from the record's arrival, which a
/// network partition can delay by many seconds.
pub(super) fn is_later_than(record: &Outcome, pace: UnixMillis) -> bool {
    let refunded = record.extras.number(TOKEN).unwrap_or(0);
    record.extras.number(PLACE).is_none_or(|until| until > pace.0.max(refunded))
}

/// Sends a queue's pace record, if there is one, to `nodes`. A node lacks it after it has joined, or has restarted
/// without an AOF.
pub(super) fn resend(local: &mut Local, queue_id: QueueId, nodes: NodeSet, out: &mut Effects) {
    let store = &local.store;
    if let Some(id) = record_id(store, queue_id)
        && let Some(record) = store.outcomes.get(&id)
    {
        let message =
            Message::Outcome { job: id, left: record.until.since(store.now), extras: record.extras.clone() };
        local.nodes.send_if_supported(nodes, &message, out);
    }
}
