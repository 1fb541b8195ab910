//! Dead letters: a job that has permanently failed is replaced by a job with the same body in another queue. The
//! replacement is a hand-off (`replication/handoff.rs`).
//!
//! The dead letter's ID is derived from the job's. If both sides of a network partition dead-letter a job, they
//! therefore create the same dead letter. It can also be found and withdrawn if a worker completes the job after all.

use rand::Rng as _;

use super::prepared;
use super::schedules::health;
use crate::bus::Counts;
use crate::engine::admission::admit::{self, Spec, default_retry};
use crate::engine::admission::costs::check_fan_out_capacity;
use crate::engine::admission::origin::Origin;
use crate::engine::api::policy::values::DeadQueue;
use crate::engine::api::{AddJob, Effects};
use crate::engine::local::Local;

use crate::engine::replication::adding::replica_sender;
use crate::engine::replication::{Replicator, handoff};
use crate::engine::runtime::JobIndex;
use crate::engine::store::derived::DEAD_SUFFIX;
use crate::engine::store::derived::is_result_queue;
use crate::engine::store::{Draft, Due, Job, JobFlags, Phase, Store, successor_of};
use crate::types::extras::{
    self, BATCH_FAILURE, DEAD_LETTER, DEAD_LETTER_PENDING, FAN_OUT_DEFERRED, FOLLOWS, HAD_NO_FAN_OUT, KEY,
    NO_FAN_OUT, ORIGINAL_QUEUE, ORIGINAL_RETRY, ORIGINAL_TTL, PREPARED, Pairs, TARGETS,
};
use crate::types::ownership::Stage;
use crate::types::value::Value as _;
use crate::types::{Derivation, EndReason, Extras, JobId, Millis, NodeIndex, NodeSet, Span32, Stamp, after};

/// How long after an expiry the other holders wait for the responsible holder to queue the dead letter.
const TAKEOVER_DELAY: Millis = Millis(2000);
/// For this long after an expiry, the other holders still remember whether the job or its dead letter was completed.
const RECENT_EXPIRY: Millis = Millis(30_000);

/// How long a dead letter in a topic waits for capacity to fan out, and the maximum jitter between its attempts.
const MAX_FAN_OUT_WAIT: Millis = Millis(600_000);
const MAX_JITTER: Millis = Millis(10_000);

/// Roughly how many more bytes a dead letter logs than its job's record: its metadata, twice, and the end of the job.
const DEAD_LETTER_EXTRA_BYTES: usize = 512;

/// Why a job becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadLetterReason {
    /// The job has used up its deliveries.
    MaxDeliveries,
    /// Like `MaxDeliveries`, but detected after the last failure was already counted.
    Exhausted,
    /// A worker has rejected the job permanently.
    Rejected,
    /// The job's time to live ended before it was completed.
    Expired,
    /// A delivery has failed, and the next one would be after the job's expiry.
    OutOfTime,
    /// The job's queue was full.
    NoRoom,
    /// The job matched no binding of its topic.
    Unmatched,
    /// The job has neither a TTL nor a delivery limit, and has been failing for a day.
    KeptFailing,
    /// The job was prepared, and was neither committed nor cancelled in time.
    Uncommitted,
    /// The job has IFSUCCEEDED, and a member has not.
    MemberFailed,
    /// The job waits for itself.
    Cycle,
}

impl DeadLetterReason {
    const ALL: [DeadLetterReason; 11] = [
        DeadLetterReason::MaxDeliveries,
        DeadLetterReason::Exhausted,
        DeadLetterReason::Rejected,
        DeadLetterReason::Expired,
        DeadLetterReason::OutOfTime,
        DeadLetterReason::NoRoom,
        DeadLetterReason::Unmatched,
        DeadLetterReason::KeptFailing,
        DeadLetterReason::Uncommitted,
        DeadLetterReason::MemberFailed,
        DeadLetterReason::Cycle,
    ];

    const fn word(self) -> &'static str {
        match self {
            DeadLetterReason::MaxDeliveries | DeadLetterReason::Exhausted => "max-deliveries",
            DeadLetterReason::Rejected => "rejected",
            DeadLetterReason::Expired | DeadLetterReason::OutOfTime => "expired",
            DeadLetterReason::NoRoom => "no-room",
            DeadLetterReason::Unmatched => "unmatched",
            DeadLetterReason::KeptFailing => "kept-failing",
            DeadLetterReason::Uncommitted => "uncommitted",
            DeadLetterReason::MemberFailed => "member-failed",
            DeadLetterReason::Cycle => "cycle",
        }
    }
}

/// Replaces a job by its dead letter. Returns false if the job cannot be dead-lettered, for example because it is a
/// dead letter itself or is uncommitted.
pub(super) fn dead_letter(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    why: DeadLetterReason,
    out: &mut Effects,
) -> bool {
    if !can_dead_letter(&local.store, &local.store.jobs[index]) {
        return false;
    }
    if handoff::resume_hand_off(local, index, out) {
        return true;
    }
    if prepared::is_repeated_check(&local.store, index) {
        replicator.end_known(local, index, EndReason::Dropped, out);
        return true;
    }
    // An at-most-once job has no timer for a retry, so it ignores the disk budget.
    if local.store.disk.take_for_successor(local.store.record_len(index) + DEAD_LETTER_EXTRA_BYTES)
        || local.store.jobs[index].is_at_most_once()
    {
        let letter = admit_dead_letter(local, replicator, index, why);
        replicator.hand_off(local, index, letter, EndReason::Dead, out);
    } else {
        // The disk has no space for the dead letter. Store the reason for `retry_dead_letter`, which the timer calls.
        local.store.change_extras(index, |jobs| jobs.set_extra(index, DEAD_LETTER_PENDING, &[why as u8]));
        let pause = Millis(1000 + local.rt.rng.next_u64() % MAX_JITTER.0);
        local.store.begin_hand_off(index, pause);
    }
    true
}

/// Replaces a prepared job by its dead letter, now or once the disk has space. Returns false if it can have none.
///
/// The job never enters the stage of a hand-off, which its other holders would take for its commit.
pub(super) fn dead_letter_uncommitted(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    if !may_have_dead_letter(&local.store, &local.store.jobs[index]) {
        return false;
    }
    if handoff::follow_successor(local, index, out) {
        return true;
    }
    if local.store.disk.take_for_successor(local.store.record_len(index) + DEAD_LETTER_EXTRA_BYTES) {
        let letter = admit_dead_letter(local, replicator, index, DeadLetterReason::Uncommitted);
        replicator.hand_off(local, index, letter, EndReason::Dead, out);
    } else {
        local.store.set_due(index, Due::In(MAX_JITTER));
    }
    true
}

/// Retries dead-lettering a job whose dead letter did not fit on the disk, or whose batch has failed. Returns false for any other job.
pub(super) fn retry_dead_letter(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let why = local.store.jobs.extras_at(index).get(DEAD_LETTER_PENDING);
    let why = DeadLetterReason::ALL.into_iter().find(|death| why == Some(&[*death as u8]));
    let why =
        why.or(local.store.jobs.extras_at(index).get(BATCH_FAILURE).map(|_| DeadLetterReason::MemberFailed));
    why.is_some_and(|why| dead_letter(local, replicator, index, why, out))
}

/// Creates the dead letter of an expiring job if its queue is configured for that, if the job is a barrier or has members, or if it
/// has failed but had deliveries left, or if it is prepared and has had no status check to report it. Returns whether the job
/// gets a dead letter. The caller ends the job.
///
/// The job expires on all holders at once, and the responsible holder may be down or have no replica. The others
/// therefore create their own replicas of the dead letter, and queue it unless they learn that another node has.
pub(super) fn dead_letter_expired(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    is_responsible: bool,
    out: &mut Effects,
) -> bool {
    let job = &local.store.jobs[index];
    let extras = local.store.jobs.extras_at(index);
    let is_unchecked = prepared::is_unchecked(extras);
    let why = if is_unchecked { DeadLetterReason::Uncommitted } else { DeadLetterReason::Expired };
    let is_expected = is_unchecked
        || local.store.queues.policy(job.queue).dead_letters_expired(extras, job.is_spent())
        || extras.get(DEAD_LETTER_PENDING).is_some();
    let is_limited = local.store.retry_rules(index).limit.count().is_some();
    // A topic job never fails at a worker. Its `nacks` field has another meaning.
    let has_failed = local.store.jobs.failures(index) > 0 && job.phase != Phase::AwaitingFanOut;
    let is_wanted = (is_expected || is_limited && (has_failed || job.stage() == Stage::Leased))
        // Expiry is how a stored result normally ends, so `dead-expired` for all queues must not keep it.
        && !(is_result_queue(local.store.queues.name(job.queue)) && extras.get(KEY).is_some())
        && (can_dead_letter(&local.store, job) || is_unchecked && may_have_dead_letter(&local.store, job))
        && !prepared::is_repeated_check(&local.store, index)
        && !local.store.is_purged(job)
        && !handoff::is_replaced(&local.store, &job.id);
    if !is_wanted || !is_responsible && job.is_at_most_once() {
        return false;
    }
    let is_recent = local.store.now.since(job.expires_at()) < RECENT_EXPIRY;
    // The other holders may not know of a first delivery from this node, so it must act. A node that only received the
    // lease announcement waits for the owner.
    let may_know_alone = !is_expected && !has_failed && (job.phase == Phase::Leased || !is_recent);
    if is_responsible || may_know_alone {
        let letter = admit_dead_letter(local, replicator, index, why);
        let letter = replicator.create_successor(local, letter, out);
        replica_sender::send_to_unconfirmed(local, letter, out);
    } else if is_recent {
        // Create only a standby replica of the dead letter, which this node queues after `TAKEOVER_DELAY` at the
        // earliest.
        let confirmed = job.replicas().confirmed();
        let letter = admit_dead_letter(local, replicator, index, why);
        let letter = local.make(letter);
        let holders = confirmed.intersection(local.store.jobs[letter].holders());
        local.store.confirm_replicas(letter, holders.union(NodeSet::only(NodeIndex::MYSELF)));
        local.store.follow_rc1(letter, None, Stage::Dequeued, local.store.now + TAKEOVER_DELAY);
        local.store.wake_in_time(letter);
        replicator.watch(local, letter);
    }
    true
}

/// Whether a job is a dead letter that had no capacity to fan out, and was never delivered.
pub(super) fn is_dead_letter_awaiting_fan_out(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    store.jobs.extras_at(index).get(NO_FAN_OUT) == Some(FAN_OUT_DEFERRED)
        && job.nacks() == 0
        && !job.flags.contains(JobFlags::DELIVERED)
}

/// Handles the timer of a job that may be a dead letter waiting for capacity to fan out. Returns false if the job must
/// be queued instead: it is no such dead letter, or it has waited so long that operators should see it.
pub(super) fn retry_dead_letter_fan_out(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let job = &local.store.jobs[index];
    let (waited, left) = (local.store.now.since(job.ctime.millis()), job.expires_at().since(local.store.now));
    if local.store.jobs.extras(job).get(NO_FAN_OUT) != Some(FAN_OUT_DEFERRED) {
        return false;
    }
    let topic = local.store.queues.name(job.queue).to_vec();
    if check_fan_out_capacity(&local.store, &topic, index).is_err() {
        // Jitter spreads the attempts of a burst of dead letters, so that the workers stay busy.
        let pause = Millis(1000 + local.rt.rng.next_u64() % waited.0.clamp(1, MAX_JITTER.0));
        let waits = waited < MAX_FAN_OUT_WAIT && pause < left;
        if waits {
            local.store.set_due(index, Due::In(pause));
            local.store.announce(index, Counts::NONE);
        }
        return waits;
    }
    let extras = local.store.jobs.extras_at(index).for_another_job();
    replace_in_topic(local, replicator, index, extras, out);
    true
}

/// Dead-letters a topic's job that matches no binding. A job that can become no dead letter is queued in the topic.
pub(super) fn keep_unmatched(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) {
    if !dead_letter(local, replicator, index, DeadLetterReason::Unmatched, out) {
        let extras = local.store.jobs.extras_at(index).for_another_job().with(NO_FAN_OUT, b"");
        replace_in_topic(local, replicator, index, extras, out);
    }
}

/// Hands a job off to a successor in the same topic, which has these extras.
fn replace_in_topic(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    extras: Extras<'static>,
    out: &mut Effects,
) {
    if handoff::resume_hand_off(local, index, out) {
        return;
    }
    let job = &local.store.jobs[index];
    let (id, left) = (successor_of(&job.id, Derivation::Move), job.expires_at().since(local.store.now));
    let topic = local.store.queues.name(job.queue).to_vec();
    let next = AddJob { ttl: Some(left), ..admit::derived_job(&local.store, index, &topic, extras) };
    let next = admit_successor(local, replicator, index, id, next);
    replicator.hand_off(local, index, next, EndReason::Moved, out);
}

/// Whether a job may become a dead letter for any reason. A prepared job may only with the reason `uncommitted`, which warns
/// the operator that a redrive delivers what its producer may have rolled back.
pub(super) fn can_dead_letter(store: &Store, job: &Job) -> bool {
    store.jobs.extras(job).get(PREPARED).is_none() && may_have_dead_letter(store, job)
}

/// Whether a job is no dead letter itself, and its queue's name fits in the metadata.
fn may_have_dead_letter(store: &Store, job: &Job) -> bool {
    let queue = store.queues.name(job.queue);
    // A dead letter that passed through an RC1 node has lost its metadata, and is recognized by its queue.
    let is_letter = store.jobs.extras(job).get(DEAD_LETTER).is_some()
        || (queue.ends_with(DEAD_SUFFIX) && store.queues.policy(job.queue).dead_queue == DeadQueue::Default);
    !is_letter && queue.len() <= extras::MAX_DEAD_FROM_BYTES
}

/// Returns the retry time that a redrive restores. For a topic job this comes from its bound queues, because its own
/// retry time only times the takeover of its fan-out. Without any, it has `ORIGINAL_RETRY` already if it needs that.
fn retry_for_workers(store: &Store, job: &Job) -> Option<Span32> {
    let Some(targets) = store.jobs.extras(job).get(TARGETS) else { return Some(job.retry()) };
    let retries = Pairs::new(targets).filter_map(|(_, retry)| Span32::parse(&[retry]).ok());
    retries.max_by_key(|retry| retry.millis())
}

/// Builds the draft of a job's dead letter. Its extras say why the job failed, and hold what a redrive must restore.
fn admit_dead_letter(
    local: &mut Local,
    replicator: &Replicator,
    index: JobIndex,
    why: DeadLetterReason,
) -> Draft {
    health::record_dead_letter(&mut local.store, index);
    let store = &local.store;
    let job = &store.jobs[index];
    let (policy, from) = (store.queues.policy(job.queue), store.queues.name(job.queue));
    let to = policy.dead_queue.name_for(from);
    // The delivery that has just failed is not counted yet.
    let is_failing = match why {
        DeadLetterReason::MaxDeliveries
        | DeadLetterReason::Rejected
        | DeadLetterReason::OutOfTime
        | DeadLetterReason::KeptFailing => true,
        DeadLetterReason::Expired => job.stage() == Stage::Leased,
        DeadLetterReason::Exhausted
        | DeadLetterReason::NoRoom
        | DeadLetterReason::Unmatched
        | DeadLetterReason::MemberFailed
        | DeadLetterReason::Cycle
        | DeadLetterReason::Uncommitted => false,
    };
    let deliveries = store.jobs.failures_with(index, is_failing).to_string();
    let added = job.ctime.millis().0.to_string();
    let mut metadata = Vec::new();
    for (name, value) in [
        ("from", from),
        ("reason", why.word().as_bytes()),
        ("deliveries", deliveries.as_bytes()),
        ("added", added.as_bytes()),
    ] {
        Pairs::push(&mut metadata, name.as_bytes(), value);
    }
    let mut extras = store.jobs.extras(job).borrowed();
    after::end_wait(&mut extras);
    if extras.get(FOLLOWS).is_some() {
        // A dead letter has no key, so the job that its source followed would count as its member.
        after::set_members(&mut extras, &[]);
    }
    let mut extras = extras.for_another_job();
    extras.set(DEAD_LETTER, &metadata);
    [ORIGINAL_QUEUE, ORIGINAL_TTL, HAD_NO_FAN_OUT].into_iter().for_each(|tag| extras.remove(tag));
    let is_bound_in_topic = job.flags.contains(JobFlags::BOUND) && store.queues.policy(job.queue).is_topic();
    if is_bound_in_topic || store.jobs.extras(job).get(NO_FAN_OUT).is_some() {
        extras.set(HAD_NO_FAN_OUT, b"");
    }
    // A holder that was down expires the job late. The others may have this dead letter already, and a fan-out under
    // later bindings would end theirs.
    let is_bound_later = |stamp: Stamp| stamp.clock.millis() > job.expires_at();
    if matches!(why, DeadLetterReason::Expired | DeadLetterReason::Uncommitted)
        && store.queues.policies.first_binding(&to).is_some_and(is_bound_later)
    {
        extras.set(NO_FAN_OUT, b"");
    }
    // Store the TTL and the retry time only if the queue's policy would not restore them.
    let ttl = job.expires_at().since(job.ctime.millis() + store.jobs.first_delay(index));
    // Allow a margin of 1 %, because the creation time may come from another node's clock.
    if ttl.0 > policy.ttl.millis().0 + policy.ttl.millis().0 / 100 {
        extras.set(ORIGINAL_TTL, &ttl.0.to_le_bytes());
    }
    if let Some(retry) = retry_for_workers(store, job)
        && retry != policy.retry.unwrap_or_else(|| default_retry(policy.ttl.millis()))
    {
        extras.set(ORIGINAL_RETRY, &retry.millis().0.to_le_bytes());
    }
    let id = successor_of(&job.id, Derivation::DeadLetter);
    tracing::debug!(job = %job.id, letter = %id, reason = why.word(), "a job became a dead letter");
    let letter =
        AddJob { ttl: Some(policy.dead_ttl.millis()), ..admit::derived_job(store, index, &to, extras) };
    admit_successor(local, replicator, index, id, letter)
}

/// Builds the draft of the job `id`, which replaces the job at `index`.
fn admit_successor(
    local: &mut Local,
    replicator: &Replicator,
    index: JobIndex,
    id: JobId,
    letter: AddJob<'_>,
) -> Draft {
    let spec = Spec { id: Some(id), source: Some(index), ..Spec::of(letter) };
    admit::admit(local, replicator, spec, Origin::DeadLetter).expect("dead letters obey no limit")
}
