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
use super::phase::Phase;
use crate::aof::{Acked, JobRecord, Record, Standing};
use crate::engine::api::body::JobBody;
use crate::engine::api::request::PauseState;
use crate::engine::runtime::event::{Event, Lifecycle};
use crate::engine::runtime::handles::{JobIndex, QueueId};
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

impl Store {
    /// Takes in one record. All records of the file must come in their order, before any step, and then
    /// [`Engine::finish_restore`](crate::engine::Engine::finish_restore).
    pub(crate) fn restore(&mut self, record: Record<'_>) {
        match record {
            Record::Job(job) => self.restore_job(job),
            Record::Standing(standing) => self.restore_standing(&standing),
            Record::Holders { id, holders } => {
                if let Some(index) = self.jobs.find(&id) {
                    let holders = self.node_set(&holders);
                    self.restore_replicas(index, holders, self.jobs[index].replicas().confirmed());
                }
            }
            Record::Acked(acked) => self.restore_acked(&acked),
            Record::Forgotten { id } => {
                if let Some(index) = self.jobs.find(&id) {
                    self.drop_restored(index);
                }
            }
            Record::Pause { queue, input, output } => {
                self.restore_pause(&queue, PauseState { input, output });
            }
            Record::Flushed => {
                self.restoring = Restoring::default();
                self.flush_jobs();
                self.forget_restored_pauses();
            }
            Record::Trace { id, until: UnixMillis(0), extras } if !extras.is_empty() => {
                self.restore_failures(&id, &extras);
            }
            Record::Trace { id, until, extras } => self.restore_outcome(id, until, &extras),
            Record::Slots { key } => self.jobs.adopt_key(key),
            Record::End { .. } => {}
        }
    }

    fn restore_job(&mut self, record: JobRecord<'_>) {
        let JobRecord { mut image, requeue_at } = record;
        let spilled = SpilledBody::of(&image.extras);
        if spilled.is_some() {
            image.extras.remove(SPILLED);
        }
        let name = self.queues.find(&image.queue);
        // The timer makes a dead letter of a job that has expired meanwhile, if its queue wants that.
        let is_over = image.expires_at <= self.rt.now
            && !self.policy_by_name(name, &image.queue).may_dead_letter_expired(&image.extras);
        if is_over
            || self.is_image_purged(&image, name)
            || spilled.is_some_and(|at| self.memory.segments.is_emptied(at))
        {
            spilled.into_iter().for_each(|at| self.memory.segments.skip(at));
            if let Some(index) = self.jobs.find(&image.id) {
                self.drop_restored(index);
            }
            return;
        }
        let born = birth(image.id, image.expires_at).unwrap_or_default();
        self.restoring.reached = self.restoring.reached.max(born);
        let place = self.place_of(image.id);
        image.ctime = self.restore_ctime(&image.queue, image.ctime);
        let name = self.restored_queue(&image.queue);
        let holders = self.node_set(&image.nodes);
        let queued = image.state == JobRecord::QUEUED;
        let extras = image.extras.to_static();
        let (flags, phase) = (image.flags, Phase::at_rest(&extras));
        let mut job = NewJob { requeue_at, phase, ..record_of(image, name, holders) };
        if let Some(at) = spilled {
            job.body = JobBody::Spilled(at);
        }
        let job = self.jobs.build(job, self.rt.now);
        match self.jobs.try_insert(job, place) {
            Ok(index) => self.take_in(index, extras, flags, queued),
            Err(again) => {
                let (known, job) = *again;
                self.restore_again(known, job, extras, flags, queued);
            }
        }
    }

    /// Takes a job that is new in the table into account. Workers may have it.
    fn take_in(&mut self, index: JobIndex, extras: Extras<'static>, flags: u8, queued: bool) {
        self.jobs.set_extras(index, extras);
        if self.jobs[index].has_extras() {
            self.reserve_memory_for(index);
        }
        self.account_for(index);
        self.restore_flags(index, flags, queued);
        self.hold_group_places(index);
        self.share_restored_body(index);
        self.note_job_body(index);
        self.restoring.set_queued(index, queued);
    }

    /// The IDs of jobs that were added here name slots.
    fn place_of(&self, id: JobId) -> SlotChoice {
        if id.is_from(&self.nodes.me()) { SlotChoice::Named } else { SlotChoice::Any }
    }

    /// A job comes again. Usually the later record counts: the job stood so when it was written.
    fn restore_again(&mut self, known: JobIndex, job: Job, extras: Extras<'static>, flags: u8, queued: bool) {
        // In a file of RC1 the first record counts until the job is deleted, and done is done everywhere.
        let first_counts = job.requeue_at() == JobRecord::DUE_UNKNOWN;
        // The name must not go with the job that is replaced, and must go if nobody else uses it.
        let name = job.queue;
        self.queues.retain(name);
        if !first_counts && self.jobs[known].phase != Phase::Ended {
            self.drop_restored(known);
            let place = self.place_of(job.id);
            let index = self.jobs.try_insert(job, place).expect("the job with its ID was just dropped");
            self.take_in(index, extras, flags, queued);
        }
        self.restoring.last_queue = None;
        self.queues.release(name);
    }

    fn restored_queue(&mut self, name: &[u8]) -> QueueId {
        if let Some(last) = self.restoring.last_queue
            && self.queues.name(last) == name
        {
            return last;
        }
        let id = self.queues.intern(name);
        self.restoring.last_queue = Some(id);
        id
    }

    /// The nodes of a list, and this node, which holds the job.
    fn node_set(&mut self, nodes: &[NodeId]) -> NodeSet {
        self.rows_of(nodes).union(NodeSet::only(NodeIndex::MYSELF))
    }

    fn restore_standing(&mut self, standing: &Standing) {
        let Some(index) = self.jobs.find(&standing.id) else { return };
        if self.jobs[index].phase == Phase::Ended {
            return;
        }
        self.restore_place(index, standing);
        self.restoring.set_queued(index, standing.queued);
    }

    fn restore_acked(&mut self, acked: &Acked<'_>) {
        let index = match self.jobs.find(&acked.id) {
            Some(index) => index,
            None if acked.expires_at <= self.rt.now => return,
            None => self.remember_unknown_ack(acked.id, None, acked.expires_at.since(self.rt.now)),
        };
        self.restoring.set_queued(index, false);
        self.restore_done(index);
        // Without holders it stands for a job that this node did not know.
        self.jobs.set_extras(index, Extras::NONE);
        let holders = if acked.holders.is_empty() { NodeSet::EMPTY } else { self.node_set(&acked.holders) };
        let confirmed = self.node_set(&acked.confirmed);
        let job = &self.jobs[index];
        // The job is known and the record is of somebody who did not know it: what stood between them, that it was
        // forgotten, is lost.
        let is_odd = job.holders().contains(NodeIndex::MYSELF) && !holders.contains(NodeIndex::MYSELF);
        let held = if is_odd { job.holders() } else { NodeSet::EMPTY };
        self.restore_replicas(index, holders.union(held), confirmed);
    }

    /// Forgets a job that was restored, and that no queue and no timer knows yet.
    fn drop_restored(&mut self, index: JobIndex) {
        self.restoring.set_queued(index, false);
        // The name may go with its last job.
        self.restoring.last_queue = None;
        self.drop_record(index);
    }

    /// All records were taken in: queues what is to be queued, and sets the timers. Returns how many jobs were queued.
    pub(crate) fn requeue_restored(&mut self, now: UnixMillis, requeueing: Requeueing) -> u64 {
        self.rt.now = self.rt.now.max(now);
        let restoring = std::mem::take(&mut self.restoring);
        let mut queued: Vec<(Ctime, JobIndex)> = Vec::new();
        let mut waiting = Vec::new();
        self.jobs.scan(0, usize::MAX, |index, job| {
            if restoring.was_queued(index)
                && job.expires_at() > self.rt.now
                && self.may_queue_restored(job, requeueing)
            {
                queued.push((job.ctime, index));
            } else {
                waiting.push(index);
            }
            true
        });
        let mut ends = 0;
        for index in waiting {
            if self.jobs[index].phase == Phase::Ended {
                self.resume(index, self.rt.now + Millis(ends / ENDS_PER_MILLI));
                ends += 1;
            } else {
                self.resume_waiting(index, restoring.was_queued(index), (restoring.reached, requeueing));
            }
        }
        // In their order, so that most of them go to the fast lane of their queue.
        queued.sort_unstable_by_key(|(ctime, JobIndex(slot))| (*ctime, *slot));
        for (_, index) in &queued {
            self.queue_again(*index);
            let job = &self.jobs[*index];
            if job.is_shared() && !job.is_at_most_once() {
                // The file does not have the last step of the term, which the other holders know.
                self.reassert(*index, job.term().saturating_add(1));
            }
        }
        // The queues have seen the groups as they are now.
        self.jobs.groups_mut().forget_changes();
        self.pauses_were_restored();
        self.memory.seen_bodies.clear();
        self.resume_purging_outcomes();
        self.emit(Event::Lifecycle(Lifecycle::Restored));

        queued.len() as u64
    }

    fn may_queue_restored(&self, job: &Job, requeueing: Requeueing) -> bool {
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
        &mut self,
        index: JobIndex,
        was_queued: bool,
        (reached, requeueing): (UnixMillis, Requeueing),
    ) {
        let job = &self.jobs[index];
        let is_known = job.requeue_at() != JobRecord::DUE_UNKNOWN || requeueing == Requeueing::All;
        let needs_bid = job.is_owned() && job.is_shared() && !job.is_at_most_once();
        if was_queued && !job.is_at_most_once() {
            self.restore_undelivered(index);
        }
        let due = self.due_by_record(index, was_queued, reached);
        self.resume(index, due);
        if needs_bid {
            self.doubt_restored(
                index,
                if was_queued && is_known { Stage::Waiting } else { self.jobs[index].stage() },
            );
        }
    }

    fn due_by_record(&self, index: JobIndex, was_queued: bool, reached: UnixMillis) -> UnixMillis {
        let job = &self.jobs[index];
        if job.is_at_most_once() && (was_queued || job.flags.contains(JobFlags::DELIVERED)) {
            return UnixMillis::NEVER;
        }
        if job.requeue_at() != JobRecord::DUE_UNKNOWN {
            if was_queued {
                return self.rt.now;
            }
            // A wall clock that was set back must not postpone a job: it waits no longer than when it was new.
            let born = birth(job.id, job.expires_at());
            let may_be_set_back = self.rt.now < reached.max(job.ctime.millis());
            let stage = job.stage();
            let longest = match matches!(stage, Stage::BackingOff | Stage::HandingOff | Stage::Prepared) {
                true => job.requeue_at().since(born.unwrap_or(reached)),
                // A worker may have asked for more than the retry time.
                false
                    if (stage == Stage::Leased || job.flags.contains(JobFlags::DELIVERED))
                        && !may_be_set_back =>
                {
                    job.requeue_at().since(self.rt.now)
                }
                false if stage == Stage::Delayed && !may_be_set_back => job.requeue_at().since(self.rt.now),
                false => Millis(job.delay().millis().0 + job.retry().millis().0),
            };
            let latest = self.rt.now + longest;
            let due =
                if job.requeue_at().is_never() { job.requeue_at() } else { job.requeue_at().min(latest) };
            return due.max(self.rt.now);
        }
        // RC1 does not say, but a delay counts from the creation. Copies leave the first queueing to the creator.
        let mine = job.id.is_from(&self.nodes.me());
        let first = job.end_of_delay(self.rt.now);
        let first = if mine { first } else { first + job.retry().millis() };
        if !job.delay().is_zero() && !was_queued && first > self.rt.now {
            first
        } else if job.is_at_most_once() {
            UnixMillis::NEVER
        } else {
            self.rt.now + job.retry().millis()
        }
    }
}

/// When a job was created by the clock of the file, or up to two minutes earlier. Its creation time may be that of another
/// node's clock. The ID of a derived job, or of one that lives for 45 days, tells no time to live.
fn birth(id: JobId, expires_at: UnixMillis) -> Option<UnixMillis> {
    let minutes = Some(id.ttl_minutes() | 1).filter(|minutes| *minutes < u16::MAX)?;
    Some(expires_at - Millis::from_secs(60 * (u64::from(minutes) + 1)))
}
