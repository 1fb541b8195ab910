//! Restores the store from the append-only file (AOF) of an earlier run.
//!
//! Records are applied one by one. Nothing is queued and no timer is set until all are loaded, because a later record
//! may supersede an earlier one. Then the jobs that were queued are requeued if no other node can have them:
//!
//! * A queued, undelivered job of which this node holds the only replica is requeued at once. So is an at-most-once
//!   job, because it is queued on only one node at a time.
//! * Any other job that this node owned may have been taken over by another holder. It continues from its last stage
//!   once this node has won a bid for it.
//! * The files of Disque 1.0 RC1 do not say whether a queued job was delivered, so such a job waits for its whole retry
//!   period.
//! * After a controlled restart (`aof-enqueue-jobs-once`), every job that was queued is requeued, unless another member
//!   owns it.
//!
//! An at-most-once job that was delivered is never requeued. Delays continue where they left off.

use super::Store;
use super::job::{Job, JobFlags};
use super::job_fields::NewJob;
use super::job_table::SlotChoice;
use super::lifecycle::create::record_of;
use super::membership::NodeRows;
use super::phase::Phase;
use crate::aof::{Acked, JobRecord, Record, Standing};
use crate::engine::api::JobBody;
use crate::engine::runtime::{Event, JobIndex, Lifecycle, QueueId};
use crate::types::extras::SPILLED;
use crate::types::ownership::Stage;
use crate::types::ttl::NO_TTL;
use crate::types::{Ctime, Extras, JobId, Millis, NodeId, NodeIndex, NodeSet, SpilledBody, UnixMillis};

/// The state that is kept while the AOF is loaded.
#[derive(Debug, Default)]
pub(crate) struct Restoring {
    /// Slots of jobs that were queued, one bit each.
    queued: Vec<u64>,
    /// A cache of the last job's queue, which is usually that of the next job too.
    last_queue: Option<QueueId>,
    /// A lower bound on the time that the clock had reached when the file was written, estimated from its jobs.
    reached: UnixMillis,
}

impl Restoring {
    fn set_queued(&mut self, JobIndex(slot): JobIndex, queued: bool) {
        let word = slot as usize / 64;
        if self.queued.len() <= word {
            self.queued.resize(word + 1, 0);
        }
        let bit = 1 << (slot % 64);
        if queued { self.queued[word] |= bit } else { self.queued[word] &= !bit }
    }

    fn was_queued(&self, JobIndex(slot): JobIndex) -> bool {
        self.queued.get(slot as usize / 64).is_some_and(|word| word & 1 << (slot % 64) != 0)
    }

    /// Applies one record. All records of the file must be applied in order before any engine step, followed by
    /// [`Engine::finish_restore`](crate::engine::Engine::finish_restore).
    pub(crate) fn restore(&mut self, store: &mut Store, rows: &mut impl NodeRows, record: Record<'_>) {
        match record {
            Record::Job(job) => self.restore_job(store, rows, job),
            Record::Standing(standing) => self.restore_standing(store, rows, &standing),
            Record::Holders { id, holders } => {
                if let Some(index) = store.jobs.find(&id) {
                    let holders = node_set(rows, &holders, store.now);
                    store.jobs.restore_replicas(index, holders, store.jobs[index].replicas().confirmed());
                }
            }
            Record::Acked(acked) => self.restore_acked(store, rows, &acked),
            Record::Forgotten { id } => {
                store.journal.purged_at_start.remove(&id);
                if let Some(index) = store.jobs.find(&id) {
                    self.drop_restored(store, index);
                }
            }
            Record::Flushed => {
                *self = Restoring::default();
                store.flush_jobs();
            }
            // The failures of an unfinished job are logged in the form of an expired outcome, which 0.4.0 ignores.
            Record::Trace { id, until: UnixMillis(0), extras } if !extras.is_empty() => {
                store.restore_failures(&id, &extras);
            }
            Record::Trace { id, until, extras } => store.restore_outcome(id, until, &extras),
            Record::Slots { key } => store.jobs.adopt_key(key),
            Record::Pause { .. } | Record::End { .. } => {}
        }
    }

    /// Applies a complete record of a job. Drops the job instead if it was purged, or if its spilled body was
    /// discarded to free disk space.
    fn restore_job(&mut self, store: &mut Store, rows: &mut impl NodeRows, record: JobRecord<'_>) {
        let JobRecord { mut image, requeue_at } = record;
        // The record has the location of a spilled body among its extras, but a job in memory has it as its body.
        let spilled = SpilledBody::of(&image.extras);
        if spilled.is_some() {
            image.extras.remove(SPILLED);
        }
        let known_queue = store.queues.find(&image.queue);
        // A job that has expired meanwhile is restored too. Its timer then counts and logs it, or dead-letters it.
        let is_purged = store.queues.is_image_purged(&image, known_queue);
        if is_purged {
            store.journal.purged_at_start.insert(image.id);
        }
        if is_purged || spilled.is_some_and(|at| store.memory.segments.is_emptied(at)) {
            spilled.into_iter().for_each(|at| store.memory.segments.skip(at));
            if let Some(index) = store.jobs.find(&image.id) {
                self.drop_restored(store, index);
            }
            return;
        }
        let created = estimated_creation(image.id, image.expires_at).unwrap_or_default();
        self.reached = self.reached.max(created);
        let place = slot_choice_for(store, image.id);
        image.ctime = store.creation.restore_ctime(&image.queue, image.ctime, store.now);
        let name = self.restored_queue(store, &image.queue);
        let holders = node_set(rows, &image.nodes, store.now);
        let queued = image.state == JobRecord::QUEUED;
        let extras = image.extras.to_static();
        let (flags, phase) = (image.flags, Phase::at_rest(&extras));
        let mut job = NewJob { requeue_at, phase, ..record_of(image, name, holders) };
        if let Some(at) = spilled {
            job.body = JobBody::Spilled(at);
        }
        let job = store.jobs.build(job, store.now);
        match store.jobs.try_insert(job, place) {
            Ok(index) => self.register_job(store, rows, index, extras, flags, queued),
            Err(duplicate) => {
                let (known, job) = *duplicate;
                self.restore_duplicate(store, rows, known, job, extras, flags, queued)
            }
        }
    }

    /// Completes the setup of a newly inserted job: its extras, accounting and flags.
    fn register_job(
        &mut self,
        store: &mut Store,
        rows: &impl NodeRows,
        index: JobIndex,
        extras: Extras<'static>,
        flags: u8,
        queued: bool,
    ) {
        store.jobs.set_extras(index, extras);
        if store.jobs[index].has_extras() {
            store.reserve_memory_for(index);
        }
        store.account_for(index);
        store.restore_flags(rows, index, flags, queued);
        store.add_group_placeholders(index);
        store.share_restored_body(index);
        store.note_job_body(index);
        store.shorten_restored_errors();
        self.set_queued(index, queued);
    }

    /// Handles another complete record of a known job. Usually the later record wins, because it is the job's newer
    /// state.
    fn restore_duplicate(
        &mut self,
        store: &mut Store,
        rows: &impl NodeRows,
        known: JobIndex,
        job: Job,
        extras: Extras<'static>,
        flags: u8,
        queued: bool,
    ) {
        // In a file of RC1, the first record wins until the job is deleted. An ended job stays ended in every format.
        let first_wins = job.requeue_at() == JobRecord::DUE_UNKNOWN;
        // Hold a reference, so that the queue name survives the removal of the replaced job. Releasing it removes the
        // name if it is unused.
        let name = job.queue;
        store.queues.retain(name);
        if !first_wins && store.jobs[known].phase != Phase::Ended {
            self.drop_restored(store, known);
            let place = slot_choice_for(store, job.id);
            let index = store.jobs.try_insert(job, place).expect("the job with its ID was just dropped");
            self.register_job(store, rows, index, extras, flags, queued);
        }
        self.last_queue = None;
        store.queues.release(name);
    }

    /// Interns a queue name, using the cache of the last one.
    fn restored_queue(&mut self, store: &mut Store, name: &[u8]) -> QueueId {
        if let Some(last) = self.last_queue
            && store.queues.name(last) == name
        {
            return last;
        }
        let id = store.queues.intern(name);
        self.last_queue = Some(id);
        id
    }

    /// Applies a later record of a job's due time, counters and flags.
    fn restore_standing(&mut self, store: &mut Store, rows: &impl NodeRows, standing: &Standing) {
        let Some(index) = store.jobs.find(&standing.id) else { return };
        if store.jobs[index].phase == Phase::Ended {
            return;
        }
        store.restore_due_and_flags(rows, index, standing);
        self.set_queued(index, standing.queued);
    }

    /// Applies the record that a job has ended. An unknown job gets a placeholder, unless it has expired.
    fn restore_acked(&mut self, store: &mut Store, rows: &mut impl NodeRows, acked: &Acked<'_>) {
        let index = match store.jobs.find(&acked.id) {
            Some(index) => index,
            None if acked.expires_at <= store.now => return,
            None => store.remember_unknown_ack(acked.id, None, acked.expires_at.since(store.now)),
        };
        self.set_queued(index, false);
        store.restore_done(index);
        store.forget_members(index, None);
        // A record without holders is a placeholder for a job that this node did not know.
        store.jobs.set_extras(index, Extras::NONE);
        let holders =
            if acked.holders.is_empty() { NodeSet::EMPTY } else { node_set(rows, &acked.holders, store.now) };
        let confirmed = node_set(rows, &acked.confirmed, store.now);
        let job = &store.jobs[index];
        // If the job is known but the record is a placeholder, the record of the job's removal between the two was
        // lost.
        let lacks_removal_record =
            job.holders().contains(NodeIndex::MYSELF) && !holders.contains(NodeIndex::MYSELF);
        let held = if lacks_removal_record { job.holders() } else { NodeSet::EMPTY };
        store.jobs.restore_replicas(index, holders.union(held), confirmed);
    }

    /// Removes a restored job, which is not yet in a queue or the timer wheel.
    fn drop_restored(&mut self, store: &mut Store, index: JobIndex) {
        self.set_queued(index, false);
        // The queue name may be removed with its last job.
        self.last_queue = None;
        store.drop_record(index);
    }

    /// Queues the jobs that can be requeued, and sets the timers of the others. Call this after the last record.
    /// Returns how many jobs were queued.
    pub(crate) fn finish(&mut self, store: &mut Store, rows: &impl NodeRows, requeueing: Requeueing) -> u64 {
        let restoring = std::mem::take(self);
        let mut queued: Vec<(Ctime, JobIndex)> = Vec::new();
        let mut waiting = Vec::new();
        store.jobs.scan(0, usize::MAX, |index, job| {
            if restoring.was_queued(index)
                && job.expires_at() > store.now
                && may_queue_restored(job, requeueing)
            {
                queued.push((job.ctime, index));
            } else {
                waiting.push(index);
            }
            true
        });
        let mut ends = 0;
        for index in waiting {
            if store.jobs[index].phase == Phase::Ended {
                // Stagger the timers, so that the ends are not all resent at once.
                store.resume(index, store.now + Millis(ends / ENDS_PER_MILLI));
                ends += 1;
            } else {
                resume_waiting(store, index, restoring.was_queued(index), restoring.reached, requeueing);
            }
        }
        // Queue the jobs in creation order, so that most of them take the fast path into their queue's ring.
        queued.sort_unstable_by_key(|(ctime, JobIndex(slot))| (*ctime, *slot));
        for (_, index) in &queued {
            store.queue_again(rows, *index);
            let job = &store.jobs[*index];
            if job.is_shared() && !job.is_at_most_once() {
                // The other holders know how far this node's term had advanced, but the file does not. Begin a new
                // term, which supersedes the old one.
                store.reassert(*index, job.term().saturating_add(1));
            }
        }
        // The queues already reflect the current state of the groups.
        store.jobs.groups_mut().forget_changes();

        store.memory.seen_bodies.clear();
        store.resume_purging_outcomes();
        store.emit(Event::Lifecycle(Lifecycle::Restored));

        queued.len() as u64
    }
}

/// How many restored ends are resent to their holders per millisecond.
const ENDS_PER_MILLI: u64 = 100;

/// Which of the jobs that were queued before a restart are requeued at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requeueing {
    /// Those that no other node can have.
    Own,
    /// All of them, except replicated jobs that another node owns.
    All,
}

/// Estimates when a job was created by the clock of the file, at most two minutes too early. The job's own creation
/// time may come from another node's clock. Returns `None` for a derived job or one with a TTL of 45 days or more,
/// whose ID does not encode it.
fn estimated_creation(id: JobId, expires_at: UnixMillis) -> Option<UnixMillis> {
    // The margin is for a replica, which expires slightly later than its source.
    let without_ttl = (!id.may_be_derived()).then_some(Millis(NO_TTL.0 + 60_000));
    Some(expires_at - id.longest_ttl().or(without_ttl)?)
}

/// Returns the set of the nodes that a record names, plus this node.
fn node_set(rows: &mut impl NodeRows, nodes: &[NodeId], now: UnixMillis) -> NodeSet {
    let known = nodes.iter().filter_map(|id| rows.row_for(*id, now));
    known.fold(NodeSet::only(NodeIndex::MYSELF), |set, node| set.union(NodeSet::only(node)))
}

/// Chooses the slot for a restored job. The IDs of jobs that were added here encode their slots.
fn slot_choice_for(store: &Store, id: JobId) -> SlotChoice {
    if id.is_from(&store.membership.me) { SlotChoice::Named } else { SlotChoice::Any }
}

/// Whether a job that was queued before the restart is requeued at once. See the module comment.
fn may_queue_restored(job: &Job, requeueing: Requeueing) -> bool {
    // A stub is the record of an at-most-once job that this node has handed over to another.
    let is_spent = (job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED)) || job.is_stub();
    // No other node takes over an at-most-once job, whichever node handed it over and whichever ID this node had
    // before.
    let is_alone = job.is_at_most_once() || !job.is_shared();
    !is_spent
        && match requeueing {
            Requeueing::Own => is_alone && job.requeue_at() != JobRecord::DUE_UNKNOWN,
            Requeueing::All => is_alone || job.is_owned(),
        }
}

/// Resumes the wait of a restored job that is neither being queued now nor ended.
fn resume_waiting(
    store: &mut Store,
    index: JobIndex,
    was_queued: bool,
    reached: UnixMillis,
    requeueing: Requeueing,
) {
    let job = &store.jobs[index];
    // Whether the queued state can be trusted. Only the files of RC1 have `DUE_UNKNOWN`.
    let is_known = job.requeue_at() != JobRecord::DUE_UNKNOWN || requeueing == Requeueing::All;
    let needs_bid = job.is_owned() && job.is_shared() && !job.is_at_most_once();
    if was_queued && !job.is_at_most_once() {
        // If the job was delivered before it was queued, that worker no longer has it.
        store.jobs.job_mut(index).flags.remove(JobFlags::DELIVERED);
    }
    let due = due_by_record(store, index, was_queued, reached);
    store.resume(index, due);
    if needs_bid {
        store.contest_restored(
            index,
            if was_queued && is_known { Stage::Waiting } else { store.jobs[index].stage() },
        );
    }
}

/// Returns when a restored job that is not requeued at once is next due. `reached` is `Restoring::reached`.
fn due_by_record(store: &Store, index: JobIndex, was_queued: bool, reached: UnixMillis) -> UnixMillis {
    let job = &store.jobs[index];
    if job.is_at_most_once() && (was_queued || job.flags.contains(JobFlags::DELIVERED)) {
        return if job.is_spent() { job.forgotten_at(store.now) } else { UnixMillis::NEVER };
    }
    if job.requeue_at() != JobRecord::DUE_UNKNOWN {
        if was_queued {
            return store.now;
        }
        // A wall clock that was set back must not postpone a job, so the wait is capped at what it was when the job was
        // new.
        let created = estimated_creation(job.id, job.expires_at());
        let may_be_set_back = store.now < reached.max(job.ctime.millis());
        let stage = job.stage();
        let was_delivered = stage == Stage::Leased || job.flags.contains(JobFlags::DELIVERED);
        let longest = if matches!(stage, Stage::BackingOff | Stage::HandingOff | Stage::Prepared) {
            job.requeue_at().since(created.unwrap_or(reached))
        } else if (was_delivered || stage == Stage::Delayed) && !may_be_set_back {
            // The recorded time is trusted. A worker may have asked for more than the retry time.
            job.requeue_at().since(store.now)
        } else {
            Millis(job.delay().millis().0 + job.retry().millis().0)
        };
        let latest = store.now + longest;
        let due = if job.requeue_at().is_never() { job.requeue_at() } else { job.requeue_at().min(latest) };
        return due.max(store.now);
    }
    // RC1 stores no due time, but a delay counts from the creation. Replicas leave the first queueing to the creator.
    let is_created_here = job.id.is_from(&store.membership.me);
    let first = job.end_of_delay(store.now);
    let first = if is_created_here { first } else { first + job.retry().millis() };
    if !job.delay().is_zero() && !was_queued && first > store.now {
        first
    } else if job.is_at_most_once() {
        UnixMillis::NEVER
    } else {
        store.now + job.retry().millis()
    }
}
