//! Prepared jobs (ADDJOB … PREPARED): jobs that exist once their producer says so.
//!
//! A producer that changes its database and adds a job wants both or neither. It adds the job prepared, changes its database,
//! and then says ENQUEUE or CANCEL. Until then the job has its copies, and no worker gets it. If the producer says nothing, since
//! it died, a question appears in a queue of its own: a job with the same body, which names the prepared job. Whoever answers it
//! looks into the database and says ENQUEUE or CANCEL instead of the producer.
//!
//! When each question is due follows from the time of the job's creation, and its ID from its number. So a new owner of the job does not
//! ask it again. Until the commit, the job's `additional_deliveries` counts the questions that were asked.

use super::topics::fan_out;
use crate::bus::Counts;
use crate::engine::admission::add;
use crate::engine::admission::admit::{self, Spec};
use crate::engine::admission::costs::check_room_to_fan_out;
use crate::engine::admission::origin::Origin;
use crate::engine::admission::unique::resolve;
use crate::engine::api::{AddJob, Effects, Hold};
use crate::engine::local::Local;
use crate::engine::replication::pending::Then;
use crate::engine::replication::{Replicator, cancel};
use crate::engine::runtime::JobIndex;
use crate::engine::store::derived::{CHECK_SUFFIX, CHECKED_JOB};
use crate::engine::store::{Cause, Change, Due, JobFlags, Phase};
use crate::types::extras::{ATTRIBUTES, FIRST_DELAY, PREPARED, set_attribute};
use crate::types::ownership::Stage;
use crate::types::{Derivation, EndReason, ExpBackoff, Extras, JobId, Millis, UnixMillis};

/// How often is asked before a prepared job is given up.
const MOST_QUESTIONS: u32 = 15;
/// The longest pause between two questions.
const LONGEST_PAUSE: Millis = Millis(3_600_000);

/// When a question is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Question {
    /// How many were due before.
    number: u32,
    /// When the next one is.
    next_at: UnixMillis,
}

/// The last question that is due about a job that was created then, and prepared for so long; none if none is yet.
fn last_due(created: UnixMillis, first: Millis, now: UnixMillis) -> (Option<Question>, UnixMillis) {
    let backoff = ExpBackoff::new(first.max(Millis(1)), LONGEST_PAUSE.max(first));
    let mut at = created + first;
    if at > now {
        return (None, at);
    }
    for number in 0.. {
        let pause = backoff.delay(number + 1);
        at += pause;
        if at > now {
            return (Some(Question { number, next_at: at }), at);
        }
        if pause >= LONGEST_PAUSE {
            let further = now.since(at).0 / pause.0 + 1;
            let next_at = at + Millis(further * pause.0);
            return (Some(Question { number: number.saturating_add(further as u32), next_at }), next_at);
        }
    }
    unreachable!("the pause doubles until it is the longest")
}

/// Commits a prepared job, as far as this node knows its key. False if it does not exist yet.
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
    if !resolve::claim_key_here(local, replicator, index, out) {
        // Another job has got its key meanwhile, and stands for it.
        replicator.end_known(local, index, EndReason::Dropped, out);
        return true;
    }
    local.store.commit(index);
    let job = &local.store.jobs[index];
    let delay = Millis(local.store.jobs.extras(job).number(FIRST_DELAY).unwrap_or(0));
    let left = Millis(delay.0.saturating_sub(local.store.now.since(job.ctime.millis()).0));
    if left > Millis(0) {
        // The other holders learn by this that it is prepared no more.
        local.store.jobs.marks(index).flags_mut().remove(JobFlags::ANNOUNCED);
        local.store.set_due(index, Due::In(left));
        local.store.announce(index, Counts::NONE);
    } else if !(fan_out::has_missed_binding(&local.store, job)
        && fan_out::enter_topic_again(local, replicator, index, out))
    {
        // So the queueing is announced.
        local.store.jobs.marks(index).flags_mut().insert(JobFlags::ANNOUNCED);
        local.store.queue(index, Cause::First);
    }
    true
}

/// The timer of a prepared job has fired, or the job is new: asks about it if it is time to, and sets the timer again.
pub(crate) fn check_on_prepared(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) {
    let job = &local.store.jobs[index];
    let Some(first) = local.store.jobs.extras(job).number(PREPARED).map(Millis) else { return };
    let (question, next_at) = last_due(job.ctime.millis(), first, local.store.now);
    // Nobody could answer the questions that were due while this node was down, or that its clock has skipped.
    let asked = u32::from(job.additional_deliveries());
    // A timer that a former owner set can fire early by this node's clock, when the question before is still the last one due.
    let question =
        question.filter(|question| question.number >= asked || next_at > local.store.now + Millis(1000));
    if question.is_some_and(|question| question.number.min(asked) >= MOST_QUESTIONS) {
        replicator.end_known(local, index, EndReason::Unanswered, out);
        return;
    }
    let checks = [local.store.queues.name(job.queue), CHECK_SUFFIX].concat();
    if question.is_some() && check_room_to_fan_out(&local.store, &checks, index).is_err() {
        return local.store.set_due(index, Due::In(next_at.since(local.store.now).min(Millis(1000))));
    }
    local.store.set_due(index, Due::In(next_at.since(local.store.now)));
    local.store.journal.mark_changed(index, Change::Standing);
    if let Some(question) = question {
        let mut job = local.store.jobs.marks(index);
        job.set_counters(job.nacks(), job.additional_deliveries().saturating_add(1));
        local.store.announce(index, Counts::NONE);
        add_status_check(local, replicator, index, question, out);
    }
}

fn add_status_check(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    question: Question,
    out: &mut Effects,
) {
    let job = &local.store.jobs[index];
    let queue = [local.store.queues.name(job.queue), CHECK_SUFFIX].concat();
    let id = status_check_id(&job.id, &queue, question.number);
    if local.store.remembers(&id) {
        return;
    }
    let mut extras = Extras::NONE;
    if let Some(attributes) = local.store.jobs.extras(job).get(ATTRIBUTES) {
        extras.set(ATTRIBUTES, attributes);
    }
    let about = job.id.text();
    if !set_attribute(&mut extras, CHECKED_JOB, &about) {
        // There is no room beside the job's own, and this one is what counts.
        extras.remove(ATTRIBUTES);
        set_attribute(&mut extras, CHECKED_JOB, &about);
    }
    let ttl = question.next_at.since(local.store.now).max(Millis(1000));
    let check = AddJob { ttl: Some(ttl), ..admit::derived_job(&local.store, index, &queue, extras) };
    add::add(
        local,
        replicator,
        Spec { id: Some(id), source: Some(index), ..Spec::of(check) },
        Origin::StatusCheck,
        Then::Nothing,
        out,
    );
}

/// A prepared job is committed or has ended: withdraws its status checks. One that a worker has is not retried.
pub(crate) fn withdraw_status_checks(
    local: &mut Local,
    replicator: &mut Replicator,
    job: &JobId,
    queue: &[u8],
    (created, first, was_owner): (UnixMillis, Millis, bool),
    out: &mut Effects,
) {
    let queue = [queue, CHECK_SUFFIX].concat();
    let due = last_due(created, first, local.store.now).0.map(|question| question.number);
    // A drain can have given the check to other nodes than the job.
    let elsewhere =
        due.map(|number| status_check_id(job, &queue, number)).filter(|id| !local.store.remembers(id));
    if let Some(check) = elsewhere.filter(|_| was_owner && !local.nodes.is_alone()) {
        replicator.cancel(local, &[check], out);
    }
    let due = due.unwrap_or(0);
    // The clocks of the holders differ, and a check lives a little beyond the next one.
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

fn status_check_id(job: &JobId, queue: &[u8], number: u32) -> JobId {
    job.derive(Derivation::Question, &[queue, &number.to_le_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_come_at_growing_intervals_and_then_hourly() {
        let created = UnixMillis(1_800_000_000_000);
        let after = |seconds: u64| {
            let (question, next_at) = last_due(created, Millis(10_000), created + Millis(seconds * 1000));
            (question.map(|question| question.number), next_at.since(created).0 / 1000)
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
