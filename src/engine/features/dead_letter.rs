//! Dead letters: a job that has failed for good becomes a job with the same body in another queue.
//!
//! The letter's ID derives from the job's. So two sides of a partition that both give up on the job make one letter, and the
//! letter can be found and withdrawn when a worker completes the job after all.

use super::retry;
use crate::engine::admission::admit::{self, Spec, default_retry};
use crate::engine::admission::origin::Origin;
use crate::engine::api::effect::Effects;
use crate::engine::api::policy::values::DeadQueue;
use crate::engine::api::request::AddJob;
use crate::engine::replication::pending::Then;
use crate::engine::replication::{Replicator, handoff};
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::derived::DEAD_SUFFIX;
use crate::engine::store::job::Job;
use crate::engine::store::lifecycle::create::Draft;
use crate::engine::store::outcomes::successor_of;
use crate::types::extras::{self, DEAD_LETTER, DIED_IN, FIRST_RETRY, Pairs};
use crate::types::{Derivation, EndReason};

/// Why a job becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Death {
    /// It was handed out as often as its queue allows.
    MaxDeliveries,
    /// A worker said that it cannot be done.
    Rejected,
    /// Nobody had done it when its time to live was over.
    Expired,
    /// A delivery has failed, and the next one would fall after its time to live.
    OutOfTime,
    /// Its queue was full.
    NoRoom,
}

impl Death {
    const fn word(self) -> &'static str {
        match self {
            Death::MaxDeliveries => "max-deliveries",
            Death::Rejected => "rejected",
            Death::Expired | Death::OutOfTime => "expired",
            Death::NoRoom => "no-room",
        }
    }
}

/// Replaces a job by its dead letter. False if that cannot be: a dead letter does not die again.
pub(super) fn dead_letter(
    store: &mut Store,
    replicator: &mut Replicator,
    index: JobIndex,
    why: Death,
    out: &mut Effects,
) -> bool {
    if !can_die(store, &store.jobs[index]) {
        return false;
    }
    if !handoff::resume_hand_off(store, index, out) {
        let letter = admit_letter(store, replicator, index, why);
        replicator.hand_off(store, index, letter, EndReason::Dead, out);
    }
    true
}

/// A job expires that nobody has done. It gets a dead letter if its queue wants that, or if it has failed and had
/// deliveries left. The caller ends the job.
pub(super) fn dead_letter_expired(
    store: &mut Store,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let job = &store.jobs[index];
    let is_cut_short = retry::retry_rules(store, index).max_deliveries > 0
        && (store.failures(index) > 0 || job.is_in_flight());
    let is_replaced = |why| store.jobs.find(&successor_of(&job.id, why)).is_some();
    let is_wanted = (store.policy(job.queue).dead_expired || is_cut_short)
        && can_die(store, job)
        && !is_replaced(Derivation::DeadLetter)
        && !is_replaced(Derivation::Move)
        && !store.is_purged(job);
    if is_wanted {
        let letter = admit_letter(store, replicator, index, Death::Expired);
        replicator.create(store, letter, Then::Nothing, out);
    }
    is_wanted
}

/// Whether no other holder can know that this expiring job may need a dead letter: its first worker has it from this node.
pub(super) fn is_wanted_only_here(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    job.is_in_flight()
        && !job.is_at_most_once()
        && store.failures(index) == 0
        && !store.policy(job.queue).dead_expired
}

fn can_die(store: &Store, job: &Job) -> bool {
    let queue = store.queues.name(job.queue);
    // A letter that came by way of an older node has lost its metadata, and is known by its queue.
    let is_letter = store.jobs.extras(job).get(DEAD_LETTER).is_some()
        || (queue.ends_with(DEAD_SUFFIX) && store.policy(job.queue).dead_queue == DeadQueue::Default);
    !is_letter && queue.len() <= extras::MAX_DEAD_FROM_BYTES
}

fn admit_letter(store: &mut Store, replicator: &Replicator, index: JobIndex, why: Death) -> Draft {
    let job = &store.jobs[index];
    let (policy, from) = (store.policy(job.queue), store.queues.name(job.queue));
    let to = policy.dead_queue.name_for(from);
    // The delivery that has just failed is not counted yet.
    let is_failing = match why {
        Death::MaxDeliveries | Death::Rejected | Death::OutOfTime => true,
        Death::Expired => job.is_in_flight(),
        Death::NoRoom => false,
    };
    let deliveries = store.failures(index).saturating_add(is_failing.into()).to_string();
    let added = job.ctime.millis().0.to_string();
    let mut metadata = Vec::new();
    for (name, value) in [
        ("from", from),
        ("reason", why.word().as_bytes()),
        ("deliveries", deliveries.as_bytes()),
        ("added", added.as_bytes()),
    ] {
        Pairs::push(&mut metadata, (name.as_bytes(), value));
    }
    let mut extras = store.jobs.extras(job).for_another_job();
    extras.set(DEAD_LETTER, &metadata);
    extras.remove(DIED_IN);
    if job.retry != policy.retry.unwrap_or_else(|| default_retry(policy.ttl.millis())) {
        extras.set(FIRST_RETRY, &job.retry.millis().0.to_le_bytes());
    }
    let id = successor_of(&job.id, Derivation::DeadLetter);
    tracing::debug!(job = %job.id, letter = %id, reason = why.word(), "a job became a dead letter");
    let letter =
        AddJob { ttl: Some(policy.dead_ttl.millis()), ..admit::derived_job(store, index, &to, extras) };
    let spec = Spec { id: Some(id), source: Some(index), ..Spec::of(letter) };
    admit::admit(store, replicator, spec, Origin::DeadLetter).expect("dead letters obey no limit")
}
