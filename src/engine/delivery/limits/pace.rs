//! Carries the *pace* of a budget's rates over to its next coordinator: the time until which the grants use up the rate.
//!
//! Say that a queue allows one job per hour, and that its coordinator grants a permit at 9:00. The pace is then 10:00.
//! If the coordinator restarted or was replaced at 9:05 and forgot that, the next job would run 55 minutes early. So
//! a *pace record* is stored like a job's outcome, on disk and on all nodes. That is done for each permit of a slow `rate`, and
//! for any long debt, of a budget or of one customer. In all other cases, a new coordinator starts with an empty bucket.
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
use crate::engine::api::policy::values::{DEFAULT_BURST, Rate};
use crate::engine::local::Local;
use crate::engine::store::outcomes::Outcome;
use crate::engine::store::queue::limits::{Draw, Draws};
use crate::types::extras::{PLACE, TOKEN};
use crate::types::value::Value as _;
use crate::types::{Extras, JobId, Meter, Millis, NodeSet, UnixMillis};

/// A debt of this length is recorded, and a `rate` is slow if each permit takes as long. Forgetting it would let noticeably more
/// jobs through.
const LONG_DEBT: Millis = Millis(1000);
/// Outcomes are stored under job IDs, so a record's ID is derived like that of a job with a deduplication key. This
/// takes the place of the number that distinguishes successive jobs with the same key.
const RECORD_NUMBER: u64 = u64::MAX - 2;

fn is_slow(draw: &Draw, meter: Meter) -> bool {
    meter == Meter::Rate && draw.limits.interval() >= LONG_DEBT
}

pub(super) fn has_slow_rate(draws: &Draws) -> bool {
    draws.rates().any(|(draw, meter, _)| is_slow(draw, meter))
}

/// Whether these budgets have a slow rate, and this node has no record of a permit that still uses one up.
pub(in crate::engine::delivery) fn is_slow_rate_free(local: &Local, draws: &Draws) -> bool {
    let is_free = |(draw, meter, rate): (&Draw, Meter, Rate)| {
        let record = local.store.outcomes.get(&record_id(draw, meter, rate));
        record.is_none_or(|record| !is_later_than(record, UnixMillis(0)))
    };
    has_slow_rate(draws) && draws.rates().filter(|(draw, meter, _)| is_slow(draw, *meter)).all(is_free)
}

/// Returns the ID of a pace record. Each value of a rate has its own.
fn record_id(draw: &Draw, meter: Meter, rate: Rate) -> JobId {
    let key =
        if meter == Meter::Rate { rate.show() } else { [meter.word().as_bytes(), &rate.show()].concat() };
    JobId::with_key(&draw.name, &key, RECORD_NUMBER, true)
}

/// Returns the ID of the record that says until when the customer of these draws pays for a costly call.
fn debtor_id(draws: &Draws) -> Option<JobId> {
    let key = [b"debt", &draws.shared_cost_rate()?.1.show()[..]].concat();
    Some(JobId::with_key(&draws.list[draws.customer].name, &key, RECORD_NUMBER, true))
}

/// The paces of a queue's rates, and that of its customer's debt.
pub(super) struct Paces {
    rates: Vec<UnixMillis>,
    debtor: UnixMillis,
}

/// Has the buckets count what other coordinators have granted. Returns their paces, for [`record_changes`].
pub(super) fn resume(local: &mut Local, draws: &Draws) -> Paces {
    let (now, is_alone) = (local.store.now, local.nodes.is_alone());
    let changed_at = local.coordinators.former_sides().last().map(|side| side.until);
    // A node that has stalled learns only afterwards what the node that stood in for it has granted.
    let thawed_at = local.rt.joined_at.filter(|at| now.since(*at) < local.rt.settings.node_timeout);
    let may_have_missed = local.rt.is_joining || thawed_at.is_some();
    let (outcomes, budgets) = (&local.store.outcomes, &mut local.store.queues.budgets);
    let later_record = |id: JobId, pace| outcomes.get(&id).filter(|record| is_later_than(record, pace));
    let mut has_new = false;
    let resume = |(draw, meter, rate): (&Draw, Meter, Rate)| {
        let budget = budgets.open(draw, now);
        let (is_new, bucket) = (!budget.has_granted, budget.bucket(meter));
        let burst = draw.limits.burst;
        if let Some(at) = (if is_new { changed_at } else { thawed_at }).filter(|_| !is_slow(draw, meter)) {
            // Assume that the former coordinator used up all it could at its last moment, without a record.
            let last_grant = if meter == Meter::Rate { draw.limits.interval() } else { LONG_DEBT };
            let pace =
                if is_alone { at + Millis(burst.0 - DEFAULT_BURST.0) } else { at + burst + last_grant };
            bucket.resume(pace, now);
        }
        if (is_new || may_have_missed || is_slow(draw, meter))
            && let Some(record) = later_record(record_id(draw, meter, rate), bucket.pace())
        {
            bucket.resume(record.until, now);
        }
        has_new |= is_new;
        bucket.pace()
    };
    let rates = draws.rates().map(resume).collect();
    let is_new_customer =
        draws.list.get(draws.customer).is_some_and(|draw| !budgets.open(draw, now).has_granted);
    let debtor = budgets.debtor(draws, now).map_or_default(|debtor| {
        if (has_new || is_new_customer || may_have_missed)
            && let Some(record) = debtor_id(draws).and_then(|id| later_record(id, debtor.pace()))
        {
            debtor.resume(record.until, now);
        }
        debtor.pace()
    });
    Paces { rates, debtor }
}

/// Records the paces that have changed since [`resume`] returned them, as far as they need a record.
pub(super) fn record_changes(local: &mut Local, draws: &Draws, paces: Paces, out: &mut Effects) {
    let now = local.store.now;
    let mut record_change = |local: &mut Local, id: &dyn Fn() -> JobId, before, pace, free_until| {
        if pace < before && before > free_until {
            record_refund(local, id(), before, out);
        }
        if pace != before && pace > free_until {
            record(local, id(), pace, out);
        }
    };
    for ((draw, meter, rate), before) in draws.rates().zip(paces.rates) {
        let pace = local.store.queues.budgets.open(draw, now).bucket(meter).pace();
        let free_until = now
            + if is_slow(draw, meter) { DEFAULT_BURST } else { Millis(draw.limits.burst.0 + LONG_DEBT.0) };
        record_change(local, &|| record_id(draw, meter, rate), before, pace, free_until);
    }
    if let Some(pace) = local.store.queues.budgets.debtor(draws, now).map(|debtor| debtor.pace()) {
        let id = || debtor_id(draws).expect("it has a debtor");
        record_change(local, &id, paces.debtor, pace, now + LONG_DEBT);
    }
}

/// Stores that the rate is used up until `until`, and sends that record to all members.
fn record(local: &mut Local, id: JobId, until: UnixMillis, out: &mut Effects) {
    let extras = local.store.outcomes.get(&id).map_or(Extras::NONE, |known| known.extras.clone());
    // A permit that is granted again right after its refund has the same pace, and must not count as refunded.
    let pace = until.0.max(extras.number(TOKEN).map_or(0, |refunded| refunded.saturating_add(1)));
    publish(local, id, until, extras.with(PLACE, &pace.to_le_bytes()), out);
}

/// Stores that the permit which used up the rate until `until` was refunded, and sends that record to all members.
fn record_refund(local: &mut Local, id: JobId, until: UnixMillis, out: &mut Effects) {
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
fn is_later_than(record: &Outcome, pace: UnixMillis) -> bool {
    let refunded = record.extras.number(TOKEN).unwrap_or(0);
    record.extras.number(PLACE).is_none_or(|until| until > pace.0.max(refunded))
}

/// Which pace records to send again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Records {
    /// Those of slow rates, and that of the customer's debt.
    Lasting,
    All,
}

/// Sends the pace records of these budgets to `nodes`. A node lacks them after it has joined, or has restarted without an AOF.
pub(super) fn resend(local: &mut Local, draws: &Draws, records: Records, nodes: NodeSet, out: &mut Effects) {
    let rates = draws.rates().filter(|(draw, meter, _)| records == Records::All || is_slow(draw, *meter));
    for id in rates.map(|(draw, meter, rate)| record_id(draw, meter, rate)).chain(debtor_id(draws)) {
        if let Some(record) = local.store.outcomes.get(&id) {
            let left = record.until.since(local.store.now);
            local.nodes.send_if_supported(
                nodes,
                &Message::Outcome { job: id, left, extras: record.extras.clone() },
                out,
            );
        }
    }
}
