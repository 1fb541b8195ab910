//! Prepared jobs (ADDJOB … PREPARED): jobs that are delivered only after their producer commits them.
//!
//! A producer that changes its database and adds a job needs both or neither to happen. It adds the job as prepared,
//! changes its database, and then sends ENQUEUE or CANCEL. Until then the job is replicated but not delivered. If the
//! producer dies before deciding, a status check is added to a separate queue: a job with the same body that names the
//! prepared job. The worker that gets the check looks into the database, and sends ENQUEUE or CANCEL for the producer.
//!
//! The due time of each check is derived from the job's creation time, and its ID from its number, so a new owner of
//! the job does not repeat a check. Until the commit, the job's `additional_deliveries` counts the checks that were
//! added.
//!
//! A job that nobody resolves for a day becomes a dead letter, so that it frees its group and an operator can decide.
//!
//! A job's owner runs its timer, and announces changes to the other holders.

use super::dead_letter::dead_letter_uncommitted;
use super::topics::fan_out;
use crate::bus::Counts;
use crate::engine::admission::add;
use crate::engine::admission::admit::{self, Spec};
use crate::engine::admission::costs::check_fan_out_capacity;
use crate::engine::admission::origin::Origin;
use crate::engine::admission::unique::resolve;
use crate::engine::api::{AddJob, Effects, Hold};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::pending::Requester;
use crate::engine::replication::ends::cancel;
use crate::engine::runtime::JobIndex;
use crate::engine::store::derived::{CHECK_SUFFIX, CHECKED_JOB};
use crate::engine::store::{Cause, Change, Due, JobFlags, Phase, Store};
use crate::types::extras::{ATTRIBUTES, PREPARED, Pairs, REDRIVEN, set_attribute};
use crate::types::ownership::Stage;
use crate::types::{Derivation, EndReason, ExpBackoff, Extras, JobId, Millis, UnixMillis, after};

/// The maximum interval between two status checks.
const MAX_CHECK_INTERVAL: Millis = Millis(3_600_000);

/// The attribute by which a producer declares that nobody answers status checks. Its job then gets none.
const UNCHECKED: (&[u8], &[u8]) = (b"disque-checks", b"none");
/// How long a job waits for its commit. One with a TTL and with status checks waits until that TTL ends instead.
const MAX_WAIT: Millis = Millis(86_400_000);

/// A status check that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StatusCheck {
    /// How many checks were due before this one.
    number: u32,
    /// When the next check is due.
    next_at: UnixMillis,
}

/// Returns the latest status check that is due, if any, and when the next one is. The first check is due `first` after
/// `created`.
fn last_due(created: UnixMillis, first: Millis, now: UnixMillis) -> (Option<StatusCheck>, UnixMillis) {
    let backoff = ExpBackoff::new(first.max(Millis(1)), MAX_CHECK_INTERVAL.max(first));
    let mut at = created + first;
    if at > now {
        return (None, at);
    }
    for number in 0.. {
        let pause = backoff.delay(number + 1);
        at += pause;
        if at > now {
            return (Some(StatusCheck { number, next_at: at }), at);
        }
        // The interval no longer grows, so compute the remaining checks instead of looping over them.
        if pause >= MAX_CHECK_INTERVAL {
            let further = now.since(at).0 / pause.0 + 1;
            let next_at = at + Millis(further * pause.0);
            return (Some(StatusCheck { number: number.saturating_add(further as u32), next_at }), next_at);
        }
    }
    unreachable!("the pause doubles until it is the longest")
}

/// Whether a job is prepared, and gets no status checks.
pub(super) fn is_unchecked(extras: &Extras<'_>) -> bool {
    extras.get(PREPARED).is_some()
        && Pairs::new(extras.get(ATTRIBUTES).unwrap_or_default()).any(|pair| pair == UNCHECKED)
}

/// Whether a job is a status check, but not the first of its prepared job. It gets no dead letter, since a failing handler would
/// leave one more each time.
pub(super) fn is_repeated_check(store: &Store, index: JobIndex) -> bool {
    let (job, extras) = (&store.jobs[index], store.jobs.extras_at(index));
    let queue = store.queues.name(job.queue);
    let checked = || Pairs::new(extras.get(ATTRIBUTES)?).find(|(name, _)| *name == CHECKED_JOB);
    let is_repeated = |(_, id)| JobId::parse(id).is_ok_and(|id| status_check_id(&id, queue, 0) != { job.id });
    queue.ends_with(CHECK_SUFFIX) && extras.get(REDRIVEN).is_none() && checked().is_some_and(is_repeated)
}

/// Returns how many status checks fall due within `MAX_WAIT`, and at least one. Counting checks instead of time leaves out
/// the job's delay, and any time in which the cluster was down.
fn max_checks(created: UnixMillis, first: Millis) -> u32 {
    last_due(created, first, created + MAX_WAIT).0.map_or(1, |check| check.number + 1)
}

/// Commits a prepared job, checking its key only against what this node knows. Returns false if the job is still
/// replicating or this node does not own it.
pub(super) fn commit_prepared(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    if local.store.jobs[index].phase == Phase::Replicating || !local.store.jobs[index].is_owned() {
        return false;
    }
    local.store.journal.hold_replies(Hold::Policy);
    if !resolve::resolve_key_here(local, replicator, index, out) {
        // Another job has taken the key meanwhile, and replaces this one.
        replicator.end_known(local, index, EndReason::Dropped, out);
        return true;
    }
    if after::is_awaiting(local.store.jobs.extras_at(index)) {
        local.store.commit_and_await(index);
        local.store.announce(index, Counts::NONE);
        return true;
    }
    local.store.commit(index);
    let (job, left) = (&local.store.jobs[index], local.store.delay_left(index));
    if left > Millis(0) {
        // The announcement tells the other holders that the job is no longer prepared.
        local.store.jobs.marks(index).flags_mut().remove(JobFlags::ANNOUNCED);
        local.store.set_due(index, Due::In(left));
        local.store.announce(index, Counts::NONE);
    } else if !(fan_out::has_missed_binding(&local.store, job)
        && fan_out::enter_topic_again(local, replicator, index, out))
    {
        // The flag makes `queue` announce this first queueing.
        local.store.jobs.marks(index).flags_mut().insert(JobFlags::ANNOUNCED);
        local.store.queue(index, Cause::First);
    }
    true
}

/// Adds a status check for a prepared job if one is due, and sets the timer for the next. Called when the job is new
/// and when its timer fires.
pub(crate) fn check_on_prepared(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) {
    let job = &local.store.jobs[index];
    let Some(first) = local.store.jobs.extras(job).number(PREPARED).map(Millis) else { return };
    let left = (job.ctime.millis() + MAX_WAIT).since(local.store.now);
    if is_unchecked(local.store.jobs.extras(job)) {
        if left > Millis(0) {
            local.store.set_due(index, Due::In(left));
        } else if !dead_letter_uncommitted(local, replicator, index, out) {
            replicator.end_known(local, index, EndReason::Unanswered, out);
        }
        return;
    }
    let is_given_up = left == Millis(0)
        && !job.has_ttl(local.store.now)
        && u32::from(job.additional_deliveries()) >= max_checks(job.ctime.millis(), first);
    if is_given_up && dead_letter_uncommitted(local, replicator, index, out) {
        return;
    }
    let job = &local.store.jobs[index];
    let (check_due, next_at) = last_due(job.ctime.millis(), first, local.store.now);
    let asked = u32::from(job.additional_deliveries());
    // A timer that a former owner set can fire early by this node's clock, while the previous check is still the latest
    // one due.
    let check_due =
        check_due.filter(|check_due| check_due.number >= asked || next_at > local.store.now + Millis(1000));
    let checks = [local.store.queues.name(job.queue), CHECK_SUFFIX].concat();
    // If the check's queue is a topic without capacity, try again within a second.
    if check_due.is_some() && check_fan_out_capacity(&local.store, &checks, index).is_err() {
        return local.store.set_due(index, Due::In(next_at.since(local.store.now).min(Millis(1000))));
    }
    local.store.set_due(index, Due::In(next_at.since(local.store.now)));
    // Log the job's new due time and counters.
    local.store.journal.mark_changed(index, Change::Standing);
    if let Some(check_due) = check_due {
        let mut job = local.store.jobs.marks(index);
        job.set_counters(job.nacks(), job.additional_deliveries().saturating_add(1));
        local.store.announce(index, Counts::NONE);
        add_status_check(local, replicator, index, check_due, out);
    }
}

/// Adds the job that asks about a prepared job, unless it exists or has existed. It expires when the next check is
/// due.
fn add_status_check(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    check_due: StatusCheck,
    out: &mut Effects,
) {
    let job = &local.store.jobs[index];
    let queue = [local.store.queues.name(job.queue), CHECK_SUFFIX].concat();
    let id = status_check_id(&job.id, &queue, check_due.number);
    if local.store.remembers(&id) {
        return;
    }
    let mut extras = Extras::NONE;
    if let Some(attributes) = local.store.jobs.extras(job).get(ATTRIBUTES) {
        extras.set(ATTRIBUTES, attributes);
    }
    let about = job.id.text();
    if !set_attribute(&mut extras, CHECKED_JOB, &about) {
        // The job's own attributes leave no space, and this one matters more.
        extras.remove(ATTRIBUTES);
        set_attribute(&mut extras, CHECKED_JOB, &about);
    }
    let ttl = check_due.next_at.since(local.store.now).max(Millis(1000));
    let check = AddJob { ttl: Some(ttl), ..admit::derived_job(&local.store, index, &queue, extras) };
    add::add(
        local,
        replicator,
        Spec { id: Some(id), source: Some(index), ..Spec::of(check) },
        Origin::StatusCheck,
        Requester::Nobody,
        out,
    );
}

/// Cancels the status checks of a prepared job that was committed or has ended. A check that a worker has is only kept
/// from being retried.
pub(crate) fn withdraw_status_checks(
    local: &mut Local,
    replicator: &mut Replicator,
    job: &JobId,
    queue: &[u8],
    created: UnixMillis,
    first: Millis,
    was_owner: bool,
    out: &mut Effects,
) {
    let queue = [queue, CHECK_SUFFIX].concat();
    let due = last_due(created, first, local.store.now).0.map(|check_due| check_due.number);
    // A drain may have moved the check to other nodes than the job.
    let elsewhere =
        due.map(|number| status_check_id(job, &queue, number)).filter(|id| !local.store.remembers(id));
    if let Some(check) = elsewhere.filter(|_| was_owner && !local.nodes.is_alone()) {
        replicator.cancel(local, &[check], out);
    }
    let due = due.unwrap_or(0);
    // Also cover the adjacent checks, because the holders' clocks differ and a check slightly outlives the start of the
    // next.
    for number in due.saturating_sub(1)..=due.saturating_add(1) {
        let Some(check) = local.store.jobs.find(&status_check_id(job, &queue, number)) else { continue };
        match local.store.jobs[check].phase {
            Phase::Replicating => replicator.abandon(local, check, out),
            Phase::Ended => {}
            _ if local.store.jobs[check].stage() == Stage::Leased => {
                cancel::forbid_retry(local, local.store.jobs[check].id, out)
            }
            _ => _ = replicator.end_known(local, check, EndReason::Cancelled, out),
        }
    }
}

/// Derives the ID of a job's status check with this number, which is the same on every node.
fn status_check_id(job: &JobId, queue: &[u8], number: u32) -> JobId {
    job.derive(Derivation::Question, &[queue, &number.to_le_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_checks_come_at_growing_intervals_and_then_hourly() {
        let created = UnixMillis(1_800_000_000_000);
        let after = |seconds: u64| {
            let (check_due, next_at) = last_due(created, Millis(10_000), created + Millis(seconds * 1000));
            (check_due.map(|check_due| check_due.number), next_at.since(created).0 / 1000)
        };
        assert_eq!(after(9), (None, 10));
        assert_eq!(after(10), (Some(0), 30));
        assert_eq!(after(29), (Some(0), 30));
        assert_eq!(after(30), (Some(1), 70));
        assert_eq!(after(70), (Some(2), 150));
        assert_eq!(after(5_110), (Some(8), 8_710));
        assert_eq!(after(8_710), (Some(9), 12_310));
        assert_eq!(after(1_000_000), (Some(284), 1_002_310));
    }
}
