//! Taking up what an earlier run of this node has left in the append-only file.
//!
//! Records come one by one; nothing is queued and no timer is set before all have come, since a later record may say
//! that it was otherwise. Then the jobs that were queued go back to their queues if nobody else can have them:
//!
//! * a job of which this node holds the only copy, and which was queued and not delivered, is queued again at once; so is
//!   one that may be delivered only once, since it is queued at one node at a time;
//! * another holder may have taken over any other job that this node owned. It goes on from where it was once this node has won a
//!   bid for it;
//! * files of RC1 do not say whether a queued job was delivered, so it waits for its whole retry period;
//! * after a controlled restart (`aof-enqueue-jobs-once`) everything that was queued is, unless another member holds it.
//!
//! A job that may be delivered only once, and was, is never queued again. Delays go on where they were.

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
use crate::types::{Ctime, Extras, JobId, Millis, NodeId, NodeIndex, NodeSet, SpilledBody, UnixMillis};

/// What is noted between the first record and the last.
#[derive(Debug, Default)]
pub(crate) struct Restoring {
    /// Slots of jobs that were queued, one bit each.
    queued: Vec<u64>,
    /// The queue of the last job, which most often is that of the next.
    last_queue: Option<QueueId>,
    /// A time that the clock of the file has reached, as far as its jobs tell.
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

    /// Takes in one record. All records of the file must come in their order, before any step, and then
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
                if let Some(index) = store.jobs.find(&id) {
                    self.drop_restored(store, index);
                }
            }
            Record::Flushed => {
                *self = Restoring::default();
                store.flush_jobs();
            }
            Record::Trace { id, until: UnixMillis(0), extras } if !extras.is_empty() => {
                store.restore_failures(&id, &extras);
            }
            Record::Trace { id, until, extras } => store.restore_outcome(id, until, &extras),
            Record::Slots { key } => store.jobs.adopt_key(key),
            Record::Pause { .. } | Record::End { .. } => {}
        }
    }

    fn restore_job(&mut self, store: &mut Store, rows: &mut impl NodeRows, record: JobRecord<'_>) {
        let JobRecord { mut image, requeue_at } = record;
        let spilled = SpilledBody::of(&image.extras);
        if spilled.is_some() {
            image.extras.remove(SPILLED);
        }
        let name = store.queues.find(&image.queue);
        // A job that has expired meanwhile is restored too. Its timer then counts and logs it, or makes its dead letter.
        if store.queues.is_image_purged(&image, name)
            || spilled.is_some_and(|at| store.memory.segments.is_emptied(at))
        {
            spilled.into_iter().for_each(|at| store.memory.segments.skip(at));
            if let Some(index) = store.jobs.find(&image.id) {
                self.drop_restored(store, index);
            }
            return;
        }
        let born = birth(image.id, image.expires_at).unwrap_or_default();
        self.reached = self.reached.max(born);
        let place = place_of(store, image.id);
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
            Ok(index) => self.take_in(store, rows, index, extras, flags, queued),
            Err(again) => self.restore_again(store, rows, *again, extras, flags, queued),
        }
    }

    /// Takes a job that is new in the table into account. Workers may have it.
    fn take_in(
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
        store.hold_group_places(index);
        store.share_restored_body(index);
        store.note_job_body(index);
        store.shorten_restored_errors();
        self.set_queued(index, queued);
    }

    /// A job comes again. Usually the later record counts: the job stood so when it was written.
    fn restore_again(
        &mut self,
        store: &mut Store,
        rows: &impl NodeRows,
        (known, job): (JobIndex, Job),
        extras: Extras<'static>,
        flags: u8,
        queued: bool,
    ) {
        // In a file of RC1 the first record counts until the job is deleted, and done is done everywhere.
        let first_counts = job.requeue_at() == JobRecord::DUE_UNKNOWN;
        // The name must not go with the job that is replaced, and must go if nobody else uses it.
        let name = job.queue;
        store.queues.retain(name);
        if !first_counts && store.jobs[known].phase != Phase::Ended {
            self.drop_restored(store, known);
            let place = place_of(store, job.id);
            let index = store.jobs.try_insert(job, place).expect("the job with its ID was just dropped");
            self.take_in(store, rows, index, extras, flags, queued);
        }
        self.last_queue = None;
        store.queues.release(name);
    }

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

    fn restore_standing(&mut self, store: &mut Store, rows: &impl NodeRows, standing: &Standing) {
        let Some(index) = store.jobs.find(&standing.id) else { return };
        if store.jobs[index].phase == Phase::Ended {
            return;
        }
        store.restore_place(rows, index, standing);
        self.set_queued(index, standing.queued);
    }

    fn restore_acked(&mut self, store: &mut Store, rows: &mut impl NodeRows, acked: &Acked<'_>) {
        let index = match store.jobs.find(&acked.id) {
            Some(index) => index,
            None if acked.expires_at <= store.now => return,
            None => store.remember_unknown_ack(acked.id, None, acked.expires_at.since(store.now)),
        };
        self.set_queued(index, false);
        store.restore_done(index);
        // Without holders it stands for a job that this node did not know.
        store.jobs.set_extras(index, Extras::NONE);
        let holders =
            if acked.holders.is_empty() { NodeSet::EMPTY } else { node_set(rows, &acked.holders, store.now) };
        let confirmed = node_set(rows, &acked.confirmed, store.now);
        let job = &store.jobs[index];
        // The job is known and the record is of somebody who did not know it: what stood between them, that it was
        // forgotten, is lost.
        let is_odd = job.holders().contains(NodeIndex::MYSELF) && !holders.contains(NodeIndex::MYSELF);
        let held = if is_odd { job.holders() } else { NodeSet::EMPTY };
        store.jobs.restore_replicas(index, holders.union(held), confirmed);
    }

    /// Forgets a job that was restored, and that no queue and no timer knows yet.
    fn drop_restored(&mut self, store: &mut Store, index: JobIndex) {
        self.set_queued(index, false);
        // The name may go with its last job.
        self.last_queue = None;
        store.drop_record(index);
    }

    /// All records were taken in: queues what is to be queued, and sets the timers. Returns how many jobs were queued.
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
                store.resume(index, store.now + Millis(ends / ENDS_PER_MILLI));
                ends += 1;
            } else {
                resume_waiting(store, index, restoring.was_queued(index), (restoring.reached, requeueing));
            }
        }
        // In their order, so that most of them go to the fast lane of their queue.
        queued.sort_unstable_by_key(|(ctime, JobIndex(slot))| (*ctime, *slot));
        for (_, index) in &queued {
            store.queue_again(rows, *index);
            let job = &store.jobs[*index];
            if job.is_shared() && !job.is_at_most_once() {
                // The file does not have the last step of the term, which the other holders know.
                store.reassert(*index, job.term().saturating_add(1));
            }
        }
        // The queues have seen the groups as they are now.
        store.jobs.groups_mut().forget_changes();

        store.memory.seen_bodies.clear();
        store.resume_purging_outcomes();
        store.emit(Event::Lifecycle(Lifecycle::Restored));

        queued.len() as u64
    }
}

/// How many restored ends are repeated to their holders in each millisecond.
const ENDS_PER_MILLI: u64 = 100;

/// Which of the jobs that were queued are queued again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requeueing {
    /// Those that nobody else can have.
    Own,
    /// All.
    All,
}

/// When a job was created by the clock of the file, or up to two minutes earlier. Its creation time may be that of another
/// node's clock. The ID of a derived job, or of one that lives for 45 days, tells no time to live.
fn birth(id: JobId, expires_at: UnixMillis) -> Option<UnixMillis> {
    let minutes = Some(id.ttl_minutes() | 1).filter(|minutes| *minutes < u16::MAX)?;
    Some(expires_at - Millis::from_secs(60 * (u64::from(minutes) + 1)))
}

/// The rows of the nodes that a record names, and this node.
fn node_set(rows: &mut impl NodeRows, nodes: &[NodeId], now: UnixMillis) -> NodeSet {
    let known = nodes.iter().filter_map(|id| rows.row_for(*id, now));
    known.fold(NodeSet::only(NodeIndex::MYSELF), |set, node| set.union(NodeSet::only(node)))
}

/// The IDs of jobs that were added here name slots.
fn place_of(store: &Store, id: JobId) -> SlotChoice {
    if id.is_from(&store.membership.me) { SlotChoice::Named } else { SlotChoice::Any }
}

fn may_queue_restored(job: &Job, requeueing: Requeueing) -> bool {
    let is_spent = job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED) || job.is_stub();
    // Nobody takes over a job that may be delivered once, whoever handed it over or was this node under another name.
    let is_alone = job.is_at_most_once() || !job.is_shared();
    !is_spent
        && match requeueing {
            Requeueing::Own => is_alone && job.requeue_at() != JobRecord::DUE_UNKNOWN,
            Requeueing::All => is_alone || job.is_owned(),
        }
}

/// A job that is neither queued now nor over goes on to wait.
fn resume_waiting(
    store: &mut Store,
    index: JobIndex,
    was_queued: bool,
    (reached, requeueing): (UnixMillis, Requeueing),
) {
    let job = &store.jobs[index];
    let is_known = job.requeue_at() != JobRecord::DUE_UNKNOWN || requeueing == Requeueing::All;
    let needs_bid = job.is_owned() && job.is_shared() && !job.is_at_most_once();
    if was_queued && !job.is_at_most_once() {
        // If it had been delivered before, that worker has it no more.
        store.jobs.job_mut(index).flags.remove(JobFlags::DELIVERED);
    }
    let due = due_by_record(store, index, was_queued, reached);
    store.resume(index, due);
    if needs_bid {
        store.doubt_restored(
            index,
            if was_queued && is_known { Stage::Waiting } else { store.jobs[index].stage() },
        );
    }
}

fn due_by_record(store: &Store, index: JobIndex, was_queued: bool, reached: UnixMillis) -> UnixMillis {
    let job = &store.jobs[index];
    if job.is_at_most_once() && (was_queued || job.flags.contains(JobFlags::DELIVERED)) {
        return UnixMillis::NEVER;
    }
    if job.requeue_at() != JobRecord::DUE_UNKNOWN {
        if was_queued {
            return store.now;
        }
        // A wall clock that was set back must not postpone a job: it waits no longer than when it was new.
        let born = birth(job.id, job.expires_at());
        let may_be_set_back = store.now < reached.max(job.ctime.millis());
        let stage = job.stage();
        let longest = match matches!(stage, Stage::BackingOff | Stage::HandingOff | Stage::Prepared) {
            true => job.requeue_at().since(born.unwrap_or(reached)),
            // A worker may have asked for more than the retry time.
            false
                if (stage == Stage::Leased || job.flags.contains(JobFlags::DELIVERED))
                    && !may_be_set_back =>
            {
                job.requeue_at().since(store.now)
            }
            false if stage == Stage::Delayed && !may_be_set_back => job.requeue_at().since(store.now),
            false => Millis(job.delay().millis().0 + job.retry().millis().0),
        };
        let latest = store.now + longest;
        let due = if job.requeue_at().is_never() { job.requeue_at() } else { job.requeue_at().min(latest) };
        return due.max(store.now);
    }
    // RC1 does not say, but a delay counts from the creation. Copies leave the first queueing to the creator.
    let mine = job.id.is_from(&store.membership.me);
    let first = job.end_of_delay(store.now);
    let first = if mine { first } else { first + job.retry().millis() };
    if !job.delay().is_zero() && !was_queued && first > store.now {
        first
    } else if job.is_at_most_once() {
        UnixMillis::NEVER
    } else {
        store.now + job.retry().millis()
    }
}
