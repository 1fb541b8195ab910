//! Fan-out: a job that enters a topic becomes one job in each bound queue.
//!
//! The original job, the *parent*, is never delivered. It is replicated like any other job, with the list of its bound
//! queues. When it is due, its owner creates the bound jobs and ends the parent. A holder that receives this end first
//! creates its replicas of the bound jobs from its replica of the parent. The body is therefore sent to each node only
//! once, and no holder releases the parent without having its successors.
//!
//! The IDs of the bound jobs are derived from the parent's ID and the queue's name. If the owner dies during the
//! fan-out, another holder repeats it and creates the same jobs. That takeover must come soon, because nodes remember
//! ended jobs for only a minute.
//!
//! A node that was partitioned or alone may accept a job before it knows of a binding. When it learns of the binding,
//! it hands each such job off to a successor in the same queue, which then fans out.
//!
//! The parent lists its bound queues in the extra `TARGETS`. If it has none, it becomes a dead letter instead.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::Arc;

use crate::bus::End;
use crate::engine::admission::admit::{self, Spec};
use crate::engine::admission::origin::Origin;
use crate::engine::admission::targets;
use crate::engine::api::policy::values::Unmatched;
use crate::engine::api::{AddJob, Effects};
use crate::engine::features::bulk::moving;
use crate::engine::features::dead_letter;
use crate::engine::local::Local;
use crate::engine::replication::adding::placement::replica_bytes;
use crate::engine::replication::ends::{NOT_A_HOLDER, collect};
use crate::engine::replication::{Replicator, ownership};
use crate::engine::runtime::{Bulk, Event, JobIndex};
use crate::engine::store::memory::bodies::MIN_SHARED_LEN;
use crate::engine::store::{Cause, Due, Job, JobFlags, JobScan, Phase, Store, is_derived};
use crate::types::extras::ORIGINAL_DELAY;
use crate::types::extras::{DEAD_LETTER_PENDING, NO_FAN_OUT, Pairs, TARGET_TTLS, TARGETS};
use crate::types::value::Value as _;
use crate::types::{
    Body, BodyArg, Derivation, EndReason, Extras, JobId, Millis, NodeIndex, Span32, UnixMillis, after,
};

/// How many jobs that missed a binding are handed off in one batch of the scan.
const MAX_PER_CALL: usize = 200;
/// The delay before the scan is repeated if it found jobs that it could not hand off yet.
const RESCAN_DELAY: Millis = Millis(1000);
/// The delay before a parent requests its spilled body again, in case another fetch was running.
const BODY_RETRY_DELAY: Millis = Millis(50);

/// How many bound queues of a large topic are looked up together.
const PREFETCHED: usize = 32;

/// The ID of a bound job, its queue, and the text of its retry time.
type Target<'a> = (JobId, &'a [u8], &'a [u8]);

/// The scan for jobs that missed a binding.
#[derive(Debug, Default)]
pub(crate) struct MissedBindings {
    scan: JobScan,
    again_at: Option<UnixMillis>,
}

impl MissedBindings {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        if self.scan.is_running() { Some(UnixMillis(0)) } else { self.again_at }
    }
}

impl MissedBindings {
    /// Starts a scan of all jobs for those that missed a binding.
    pub(crate) fn look_for_missed_bindings(&mut self, store: &mut Store) {
        if store.queues.policies.bound_queues().next().is_some() {
            *self = MissedBindings { scan: JobScan::START, again_at: None };
            store.agenda.work_by(store.now);
        }
    }

    /// Runs one batch of the scan, and starts the scan again if a repetition is due.
    pub(crate) fn hand_off_missed_jobs(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        let (mut scan, mut free) = (self.scan, local.rt.windows.free(Bulk::Move));
        if free == 0 {
            return;
        }
        if !scan.is_running() && self.again_at.take_if(|at| *at <= local.store.now).is_none() {
            return;
        } else if !scan.is_running() {
            scan = JobScan::START;
        }
        let slots = local.store.agenda.scan_slots.take();
        let mut found = Vec::new();
        scan.visit(&local.store.jobs, slots, |index, job| {
            if has_missed_binding(&local.store, job) {
                found.push(job.id);
                free = free.saturating_sub(replica_bytes(&local.store, index));
            }
            found.len() < MAX_PER_CALL && free > 0
        });
        self.scan = scan;
        for id in found {
            let Some(index) = local.store.jobs.find(&id) else { continue };
            let is_settled = match local.store.jobs[index].phase {
                Phase::Queued => enter_topic_again(local, replicator, index, out),
                // The job's timer or its commit will hand it off.
                Phase::Delayed
                | Phase::Standby
                | Phase::Prepared
                | Phase::AwaitingJobs
                | Phase::BackingOff
                | Phase::Suspended => true,
                Phase::Leased | Phase::HandingOff | Phase::AwaitingFanOut | Phase::Ended => true,
                Phase::Replicating => false,
            };
            if !is_settled {
                self.again_at = Some(local.store.now + RESCAN_DELAY);
            }
        }
    }
}

/// Fans out a topic job that is due: creates and queues its bound jobs, and ends it.
pub(crate) fn fan_out(local: &mut Local, replicator: &mut Replicator, index: JobIndex, out: &mut Effects) {
    let Some(unmatched) = targets::unmatched_targets(&local.store, &local.store.jobs[index]) else {
        // A binding's filter needs the body, which must first be read from disk.
        local.store.want_bodies_from(index);
        return local.store.set_due(index, Due::In(BODY_RETRY_DELAY));
    };
    let extras = local.store.jobs.extras_at(index);
    if Pairs::new(extras.get(TARGETS).unwrap_or_default()).all(|(queue, _)| unmatched.contains(queue)) {
        // A job whose dead letter has had to wait for disk space is counted already.
        if extras.get(DEAD_LETTER_PENDING).is_none() {
            let job = &local.store.jobs[index];
            let (topic, body_len) = (local.store.queues.name(job.queue).to_vec(), job.body().len());
            local.store.count_unmatched(&topic, body_len);
        }
        if local.store.policy_of(index).unmatched == Unmatched::Dead {
            return dead_letter::keep_unmatched(local, replicator, index, out);
        }
    }
    // After a takeover, the former owner may have created the same jobs.
    let is_first = local.store.jobs[index].term() == 0;
    let jobs = make_bound_jobs(local, replicator, index, None, Millis(0));
    // End the parent before queueing. The other holders create their replicas when they receive the end, and only then
    // know the bound jobs.
    let id = local.store.jobs[index].id;
    replicator.end_known(local, index, EndReason::Distributed, out);
    local.store.jobs.date_fan_out(&id, local.store.now);
    for job in jobs {
        if !unmatched.is_empty() && unmatched.contains(local.store.queues.name(local.store.jobs[job].queue)) {
            withdraw(local, job, out);
            continue;
        }
        let (holders, lacks_replicas) = (local.store.jobs[job].holders(), local.lacks_replicas(job));
        local.store.queue(job, Cause::First);
        if lacks_replicas {
            replicator.verify_replicas_later(local, job);
        }
        // The parent may have been sent to more nodes than it needed. The report makes a node that refused the parent
        // say so now.
        if !is_first || holders.len() > u32::from(local.store.jobs[job].replicate()) {
            ownership::report(local, holders, job);
        }
    }
}

/// Ends a bound job that its queue's filter rejects, before it is queued. It had to be created, because the other
/// holders create theirs from the parent's list.
#[cold]
fn withdraw(local: &mut Local, job: JobIndex, out: &mut Effects) {
    if local.store.jobs[job].is_shared() {
        local.store.acknowledged_elsewhere(job, Some(EndReason::Cancelled));
        collect::collect(local, job, out);
    } else {
        local.store.drop_record(job);
    }
}

/// Handles the END message of a fanned-out job. The TTLs of the bound jobs count from the fan-out.
#[inline(never)]
pub(crate) fn take_end(
    local: &mut Local,
    replicator: &mut Replicator,
    sender: NodeIndex,
    id: JobId,
    end: End,
    out: &mut Effects,
) {
    if end.digest == NOT_A_HOLDER {
        return take_end_from_non_holder(local, replicator, sender, id, end, out);
    }
    let at = end.sent_at.unwrap_or(local.store.now) - Millis(end.age.into());
    // A holder that created its own replica of a dead letter may know no bound queues. It confirms individually, which
    // makes the sender check.
    let is_plain = |index| local.store.jobs.extras_at(index).get(TARGETS).is_none();
    let number = end.number.filter(|_| !local.store.jobs.find(&id).is_some_and(is_plain));
    replicate_fan_out(local, replicator, sender, &id, at);
    replicator.end_message(local, sender, id, End { number, ..end }, out);
    local.store.jobs.date_fan_out(&id, at);
}

/// Handles the report of a fan-out by a node that holds no replica of the parent.
///
/// While the owner is alive, the report is ignored, since the owner will send its own. Otherwise this node may have the
/// last replica, so it creates the bound jobs as if the owner had reported, and then takes them over.
#[cold]
fn take_end_from_non_holder(
    local: &mut Local,
    replicator: &mut Replicator,
    sender: NodeIndex,
    id: JobId,
    end: End,
    out: &mut Effects,
) {
    let parent = local.store.jobs.by_id(&id).filter(|job| job.phase == Phase::AwaitingFanOut);
    if let Some(owner) = parent.map(Job::owner).filter(|owner| *owner != Some(sender)) {
        let peer = owner.filter(|owner| *owner != NodeIndex::MYSELF);
        if peer.is_some_and(|peer| {
            local.nodes.members().intersection(local.nodes.possible_holders()).contains(peer)
        }) {
            return;
        }
        replicate_fan_out(local, replicator, peer.unwrap_or(sender), &id, local.store.now);
    }
    replicator.end_message(local, sender, id, end, out);
}

/// Creates this node's replicas of the bound jobs, after `sender` has reported that the job was fanned out at `at`.
#[cold]
#[inline(never)]
pub(crate) fn replicate_fan_out(
    local: &mut Local,
    replicator: &mut Replicator,
    sender: NodeIndex,
    id: &JobId,
    at: UnixMillis,
) {
    let Some(index) = local.store.jobs.find(id) else { return };
    let (age, parent) = (local.store.now.since(at), &local.store.jobs[index]);
    // For an owner that has no link now, the parent tells which protocol it speaks.
    let announces = local.nodes.current_members().contains(sender)
        || (parent.owner() == Some(sender) && parent.has_announcing_owner());
    let jobs = make_bound_jobs(local, replicator, index, Some(sender), age);
    local.store.agenda.effort.add_jobs(jobs.len());
    for job in jobs {
        local.store.begin_as_replica(job, Some(sender), announces);
        replicator.watch(local, job);
    }
}

/// Creates a job for each bound queue, unless that job exists or has existed. `sender` is the node that created them
/// first, `age` ago. The caller queues them or makes them replicas.
///
/// Only the owner creates the job for a queue with `retry 0`, and only if no earlier owner can have done so.
fn make_bound_jobs(
    local: &mut Local,
    replicator: &Replicator,
    index: JobIndex,
    sender: Option<NodeIndex>,
    age: Millis,
) -> Vec<JobIndex> {
    let job = &local.store.jobs[index];
    let Some(targets) = local.store.jobs.extras(job).get(TARGETS).map(<[u8]>::to_vec) else {
        return Vec::new();
    };
    let parent = job.id;
    let ttls = local.store.jobs.extras(job).get(TARGET_TTLS).unwrap_or_default().to_vec();
    let ttls: BTreeMap<&[u8], &[u8]> = Pairs::new(&ttls).collect();
    let extras = extras_of_bound_jobs(&local.store, index);
    let body = match job.body().to_body() {
        Some(Body::Small(bytes)) if bytes.len() >= MIN_SHARED_LEN => Body::Shared(Arc::new(bytes.into())),
        body => body.unwrap_or_else(|| Body::copied(b"")),
    };
    let (confirmed, left) = (job.replicas().confirmed(), job.expires_at().since(local.store.now));
    let span = |text: &[u8]| Span32::parse(&[text]).ok();
    let (mut jobs, mut last_retry) = (Vec::new(), (&b""[..], None));
    let zero_retry = Span32::ZERO.show();
    let is_first = job.is_owned() && sender.is_none() && !job.may_have_fanned_out();
    let with_id = |(queue, retry)| match parent.derive(Derivation::Topic, queue) {
        id if retry == &zero_retry[..] && id.is_at_least_once() => {
            is_first.then(|| (id.at_most_once(), queue, retry))
        }
        id => Some((id, queue, retry)),
    };
    let targets: Vec<Target<'_>> = Pairs::new(&targets).filter_map(with_id).collect();
    for (number, &(id, queue, retry)) in targets.iter().enumerate() {
        if number % PREFETCHED == 0 && targets.len() > 8 * PREFETCHED {
            prefetch(&local.store, &targets[number..targets.len().min(number + PREFETCHED)]);
        }
        if local.store.remembers(&id) {
            continue;
        }
        let ttl = ttls
            .get(queue)
            .and_then(|ttl| span(ttl))
            .map_or(left, |ttl| Millis(ttl.millis().0.saturating_sub(age.0).max(1)));
        if last_retry.0 != retry {
            last_retry = (retry, span(retry));
        }
        let job = AddJob {
            ttl: Some(ttl),
            retry: last_retry.1,
            ..AddJob::plain(queue, BodyArg::Kept(body.clone()), extras.clone())
        };
        let spec = Spec { id: Some(id), source: Some(index), ..Spec::of(job) };
        let child = admit::admit(local, replicator, spec, Origin::FanOut)
            .map(|draft| local.make(draft))
            .expect("fan-out obeys no limit");
        // The job has its parent's creation time, so any purge of its queue since then covers it.
        if local.store.is_purged(&local.store.jobs[child]) {
            local.store.drop_record(child);
            continue;
        }
        local.store.jobs.marks(child).flags_mut().insert(JobFlags::BOUND);
        local.store.confirm_replicas(child, confirmed.intersection(local.store.jobs[child].holders()));
        jobs.push(child);
    }
    jobs
}

/// Returns the extras that the bound jobs inherit from their parent.
fn extras_of_bound_jobs(store: &Store, parent: JobIndex) -> Extras<'static> {
    // A replica may still wait for its members, because the end of the parent is the only report of its release.
    let mut extras = store.jobs.extras_at(parent).borrowed();
    after::end_wait(&mut extras);
    let mut extras = extras.for_another_job();
    // The bound jobs inherit the creation time, so their age must exclude the delay, as the parent's does.
    let delay = store.jobs.first_delay(parent);
    if delay > Millis(0) {
        extras.set(ORIGINAL_DELAY, &delay.0.to_le_bytes());
    }
    extras
}

/// Warms the CPU cache for creating these jobs. In short loops, the cache misses of the lookups overlap.
fn prefetch(store: &Store, targets: &[Target<'_>]) {
    let queues: Vec<_> = targets.iter().filter_map(|(_, queue, _)| store.queues.find(queue)).collect();
    black_box(
        queues.iter().filter_map(|id| store.queues.queue(*id)).filter(|queue| queue.is_empty()).count(),
    );
    black_box(targets.iter().filter_map(|(id, ..)| store.jobs.find(id)).count());
}

/// Whether the job was added after its queue became a topic, on a node that did not know of the binding.
pub(crate) fn has_missed_binding(store: &Store, job: &Job) -> bool {
    if job.phase == Phase::Ended
        || !store.queues.policy(job.queue).is_topic()
        || job.flags.contains(JobFlags::BOUND)
    {
        return false;
    }
    let (extras, name) = (store.jobs.extras(job), store.queues.name(job.queue));
    let is_exempt = extras.get(TARGETS).or(extras.get(NO_FAN_OUT)).is_some() || is_derived(extras);
    !is_exempt
        && store.queues.policies.first_binding(name).is_some_and(|stamp| {
            let (bound, created) = (stamp.clock.millis(), job.ctime.millis());
            created > bound || (created == bound && !job.id.is_from(&stamp.node))
        })
}

/// Fans out a job imported from a node that did not know that its queue is a topic.
pub(crate) fn check_import(local: &mut Local, replicator: &mut Replicator, id: &JobId, out: &mut Effects) {
    let missed = |index: &JobIndex| {
        local.store.jobs[*index].phase == Phase::Queued
            && has_missed_binding(&local.store, &local.store.jobs[*index])
    };
    if let Some(index) = local.store.jobs.find(id).filter(missed)
        && !enter_topic_again(local, replicator, index, out)
    {
        local.store.emit(Event::BindingLearned);
    }
}

/// Hands a job that missed a binding off to a successor in the same queue, which fans out. Returns false if that is
/// refused for now.
pub(crate) fn enter_topic_again(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let topic = local.store.queues.name(local.store.jobs[index].queue).to_vec();
    moving::move_in_bulk(local, replicator, index, &topic, Bulk::Move, out).is_ok()
}
