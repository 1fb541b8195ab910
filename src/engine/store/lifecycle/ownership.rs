//! The per-job ownership record: owner, term, step and stage (docs/internals/protocol/jobs.md, "Ownership"). Only this
//! file changes it.
//!
//! A job is queued, leased or timed here only if this node owns it. Otherwise it is a replica: it is in standby or
//! parked, and its stage and due time mirror what the owner announced. `replication/ownership` decides when a job
//! changes its owner.

use super::Cause;
use super::due::Due;
use super::fan_out_time::FanOutTime;
use super::restore::RestoredRole;
use crate::aof::OwnerRecord;
use crate::bus::Counts;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::Store;
use crate::engine::store::job::{Job, JobFlags};
use crate::engine::store::job_fields::JobMut;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::journal::Change;
use crate::engine::store::membership::NodeRows;
use crate::engine::store::phase::Phase;
use crate::engine::store::queue::Queue;
use crate::types::ownership::{Ownership, Stage, Version};
use crate::types::{EndReason, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// A replica's stage in the low three bits, and above them the flags `CONTESTED`, `ANNOUNCES` and [`Todo`]. The owner,
/// term and step are in the job's profile.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnerBits(u8);

const MYSELF: u8 = NodeIndex::MYSELF.0 as u8;
const UNKNOWN: u8 = u8::MAX;

const STAGE: u8 = 7;
/// Another node may be about to own the job, so this node must bid before it acts, even if the record names it as
/// owner.
const CONTESTED: u8 = 8;
/// The owner announces its leases and its release of the job. If clear, the owner is an RC1 node or unknown.
const ANNOUNCES: u8 = 16;

/// A pending action for a job.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum Todo {
    /// Announce its lease.
    Announce = 32,
    /// Check whether it has enough replicas.
    Repair = 64,
    /// Bid for it.
    Bid = 128,
}

/// Encodes an owner for a profile, as its row in the node table or `UNKNOWN`.
#[inline(always)]
pub(in crate::engine::store) fn owner_code(owner: Option<NodeIndex>) -> u8 {
    owner.map_or(UNKNOWN, |node| node.0 as u8)
}

impl OwnerBits {
    pub(in crate::engine::store) const NONE: OwnerBits = OwnerBits(0);

    fn set(&mut self, bit: u8, is_set: bool) {
        self.0 = if is_set { self.0 | bit } else { self.0 & !bit };
    }

    fn set_stage(&mut self, stage: Stage) {
        self.0 = self.0 & !STAGE | stage as u8;
    }
}

impl JobMut<'_> {
    #[inline]
    fn set_owner(&mut self, owner: Option<NodeIndex>, announces: bool) {
        self.set_owner_code(owner_code(owner));
        self.ownership.set(ANNOUNCES, announces);
    }

    /// Stores the end reason in the step, which an ended job no longer needs.
    #[inline]
    pub(in crate::engine::store) fn set_end_reason(&mut self, reason: Option<EndReason>) {
        self.set_version(self.term(), EndReason::code(reason).into());
    }
}

impl Job {
    /// Whether this node may queue and deliver the job.
    #[inline]
    pub(crate) fn is_owned(&self) -> bool {
        self.profile.owner == MYSELF && !self.is_contested()
    }

    /// The node that the record names as owner, if known.
    #[inline]
    pub(crate) fn owner(&self) -> Option<NodeIndex> {
        (self.profile.owner != UNKNOWN).then_some(NodeIndex(self.profile.owner.into()))
    }

    #[inline]
    pub(crate) fn is_contested(&self) -> bool {
        self.ownership.0 & CONTESTED != 0
    }

    /// Whether the record of a replica comes from the ownership protocol, and not from an RC1 node's timers.
    #[inline]
    pub(crate) fn has_announcing_owner(&self) -> bool {
        self.ownership.0 & ANNOUNCES != 0
    }

    pub(crate) fn term(&self) -> u32 {
        self.profile.term
    }

    /// Whether this node has handed an at-most-once job over, and keeps the record only until the new owner confirms
    /// receipt.
    pub(crate) fn is_stub(&self) -> bool {
        self.is_at_most_once() && !self.is_owned() && self.flags.contains(JobFlags::HANDED_ON)
    }

    /// For a topic job: whether it was taken over from an owner that may already have fanned it out. This is stored in
    /// `nacks`, which a topic job does not otherwise use.
    pub(crate) fn may_have_fanned_out(&self) -> bool {
        self.nacks() > 0
    }

    /// Whether the record of a retryable job is that of a transfer, which issues a term with step 0.
    pub(crate) fn is_transferred(&self) -> bool {
        self.term() > 0 && self.step() == 0 && !self.is_at_most_once()
    }

    /// Returns when a waiting job was transferred to another node's queue, if that node has announced nothing about it
    /// since.
    pub(crate) fn transferred_at(&self) -> Option<UnixMillis> {
        // `note_stage` has set the due time to one holder timeout after the transfer.
        (self.is_transferred() && self.stage() == Stage::Waiting)
            .then(|| self.requeue_at() - self.holder_timeout())
    }

    /// Returns what an unfinished job is waiting for at its owner.
    pub(crate) fn stage(&self) -> Stage {
        match self.phase {
            // This overrides the record, because other nodes treat any other stage as proof of a commit.
            Phase::Prepared | Phase::AwaitingJobs => Stage::Prepared,
            _ if !self.is_owned() => Stage::from_number(self.ownership.0 & STAGE),
            Phase::Queued | Phase::Replicating | Phase::Ended => Stage::Waiting,
            // The job has left its queue for that of another node.
            Phase::Delayed if self.flags.contains(JobFlags::HANDED_ON) => Stage::Waiting,
            Phase::Leased => Stage::Leased,
            Phase::Delayed | Phase::AwaitingFanOut => Stage::Delayed,
            Phase::BackingOff | Phase::Suspended => Stage::BackingOff,
            Phase::HandingOff => Stage::HandingOff,
            Phase::Standby => Stage::Dequeued,
        }
    }

    /// Returns why an ended job ended. RC1 nodes do not always send the reason.
    #[inline]
    pub(crate) fn end_reason(&self) -> Option<EndReason> {
        debug_assert_eq!(self.phase, Phase::Ended);
        EndReason::from_code(self.step() as u8)
    }

    fn fan_out_time(&self) -> Option<FanOutTime> {
        FanOutTime::from_term(self.term()).filter(|_| self.phase == Phase::Ended)
    }

    /// Returns how many milliseconds ago an ended job was fanned out, or 0 if it was not or the time is unknown.
    pub(crate) fn age_of_fan_out(&self, now: UnixMillis) -> u32 {
        self.fan_out_time().map_or(0, |time| time.age(now))
    }

    /// Sets or clears a pending action. Returns whether it was set before.
    #[inline]
    pub(crate) fn set_todo(&mut self, todo: Todo, is_set: bool) -> bool {
        let was_set = self.ownership.0 & todo as u8 != 0;
        self.ownership.set(todo as u8, is_set);
        was_set
    }

    /// Whether this node has sent replicas of an active job in order to repair it, or is about to.
    pub(crate) fn is_under_repair(&self) -> bool {
        self.flags.tries() > 0 || self.ownership.0 & Todo::Repair as u8 != 0
    }

    /// All nodes whose rows the job refers to.
    pub(crate) fn named_nodes(&self) -> NodeSet {
        self.replicas().named().union(self.owner().map_or(NodeSet::EMPTY, NodeSet::only))
    }
}

impl JobTable {
    /// The stage in which a job begins.
    #[inline]
    pub(crate) fn first_stage(&self, index: JobIndex) -> Stage {
        let job = &self[index];
        if job.has_extras() && Phase::at_rest(self.extras(job)).is_uncommitted() {
            Stage::Prepared
        } else if job.delay().is_zero() {
            Stage::Waiting
        } else {
            Stage::Delayed
        }
    }

    /// Moves the due time of a job that this node is about to own forward to `due`, unless it is already earlier.
    pub(crate) fn bring_forward(&mut self, index: JobIndex, due: UnixMillis) {
        let mut job = self.edit(index);
        job.set_requeue_at(job.requeue_at().min(due));
    }

    /// Marks a job as contested, after this node has accepted a bid or has learned of a rival while creating the job.
    pub(crate) fn contest(&mut self, index: JobIndex) {
        self.job_mut(index).ownership.set(CONTESTED, true);
    }

    /// Sets a replica's owner to unknown, because the owner no longer has the job or was removed from the cluster.
    pub(crate) fn forget_owner(&mut self, index: JobIndex) {
        self.edit(index).set_owner_code(UNKNOWN);
    }

    /// Records when a job was fanned out, for the holders that have not been notified yet. An existing time is kept.
    pub(crate) fn date_fan_out(&mut self, id: &JobId, at: UnixMillis) {
        let Some(index) = self.find(id) else { return };
        let mut job = self.edit(index);
        if job.phase == Phase::Ended && job.fan_out_time().is_none() {
            let step = job.step();
            job.set_version(FanOutTime::new(at).term(), step);
        }
    }

    /// Restores from an AOF record whether this node owned the job. If it did not, the job's creator is taken as the
    /// owner until an ownership record names another.
    pub(in crate::engine::store) fn restore_role(
        &mut self,
        rows: &impl NodeRows,
        index: JobIndex,
        role: RestoredRole,
    ) {
        let job = &self[index];
        if role == RestoredRole::Owner {
            let mut job = self.edit(index);
            job.set_owner(Some(NodeIndex::MYSELF), false);
            job.ownership.set(CONTESTED, false);
        } else if job.is_owned() {
            let announces = role == RestoredRole::Replica;
            let mut others = job.holders().without(NodeSet::only(NodeIndex::MYSELF)).iter();
            let creator = others.find(|node| announces && job.id.is_from(&rows.id_of(*node)));
            let stage = match self.first_stage(index) {
                _ if job.phase.is_held() => Stage::BackingOff,
                stage if announces => stage,
                _ => Stage::Dequeued,
            };
            let mut job = self.edit(index);
            job.set_owner(creator, announces);
            job.ownership.set(CONTESTED, true);
            job.ownership.set_stage(stage);
        }
    }
}

impl Store {
    /// Advances the job's version after its owner has changed it, so that the next record supersedes all earlier ones.
    #[inline]
    pub(crate) fn next_step(&mut self, index: JobIndex) {
        let mut job = self.jobs.edit(index);
        // `u16::MAX` is reserved for restored records. When the steps run out, the owner begins a new term.
        if job.step() < u16::MAX - 1 {
            job.set_version(job.term(), job.step() + 1);
        } else {
            job.set_version(job.term().saturating_add(1), 1);
            self.journal.mark_changed(index, Change::Owner);
        }
    }

    /// Advances the job's version and notifies the other holders at once, if this node owns the job and it has other
    /// holders. `counts` is what an RC1 node adds to its counters.
    pub(crate) fn announce(&mut self, index: JobIndex, counts: Counts) {
        let job = self.jobs.job_mut(index);
        if job.is_shared() && job.is_owned() {
            job.set_todo(Todo::Announce, false);
            let job = job.id;
            self.next_step(index);
            self.emit(Event::RecordChanged { job, counts });
        }
    }

    /// Initializes a newly inserted job as a replica, assuming that `owner` is in its first term.
    #[inline]
    pub(crate) fn begin_as_replica(&mut self, index: JobIndex, owner: Option<NodeIndex>, announces: bool) {
        let (stage, now) = (self.jobs.first_stage(index), self.now);
        let mut job = self.jobs.edit(index);
        job.set_owner(owner, announces);
        job.flags.insert(JobFlags::ANNOUNCED);
        let due = now + job.delay().millis();
        note_stage(&mut job, stage, due, now);
        self.wake_in_time(index);
    }

    /// Adopts an ownership record that is newer than this node's. If the record names this node, the caller must still
    /// assume ownership.
    pub(crate) fn follow(&mut self, index: JobIndex, record: &Ownership, owner: Option<NodeIndex>) {
        let Version { term, step, .. } = record.version;
        let stage = self.step_down(index, record.stage);
        let (mut job, now) = (self.jobs.edit(index), self.now);
        let is_contested =
            record.version.leaves_contested(self.membership.me, job.is_contested(), job.term());
        job.set_version(term, step);
        job.set_owner(owner, true);
        job.ownership.set(CONTESTED, is_contested);
        note_stage(&mut job, stage, record.due, now);
        // The fencing token of a running attempt stays valid, whatever a rival owner has counted.
        let counted = if stage == Stage::Leased { 0 } else { job.additional_deliveries() };
        job.set_counters(job.nacks().max(record.nacks), counted.max(record.additional_deliveries));
    }

    /// Records that an RC1 node has the job. This voids any transfer that was issued earlier.
    pub(crate) fn follow_rc1(
        &mut self,
        index: JobIndex,
        owner: Option<NodeIndex>,
        stage: Stage,
        due: UnixMillis,
    ) {
        let mut job = self.jobs.edit(index);
        let is_replica = job.phase == Phase::Standby && job.is_contested() && !job.has_announcing_owner();
        // An RC1 node repeats its message at each retry time. The repetition needs no AOF record.
        if is_replica && stage == Stage::Waiting && (job.owner(), job.stage()) == (owner, stage) {
            job.set_todo(Todo::Bid, false);
            job.set_requeue_at(due);
            return;
        }
        let stage = self.step_down(index, stage);
        let mut job = self.jobs.edit(index);
        job.set_owner(owner, false);
        job.ownership.set(CONTESTED, true);
        job.ownership.set_stage(stage);
        job.set_requeue_at(due);
    }

    /// Keeps the source of a hand-off without delivering it, because this node lacks the successor that `sender` has created.
    /// At `ask_at` this node bids for the source, which makes the sender offer the successor again.
    pub(crate) fn await_successor(&mut self, source: JobIndex, sender: NodeIndex, ask_at: UnixMillis) {
        debug_assert!(self.jobs[source].phase != Phase::Ended && !self.jobs[source].is_at_most_once());
        self.follow_rc1(source, Some(sender), Stage::HandingOff, ask_at);
    }

    /// Demotes a job to a replica, and returns `stage` corrected to agree with the job's extras. Any stage other than
    /// `Prepared` proves that a prepared job was committed.
    fn step_down(&mut self, index: JobIndex, stage: Stage) -> Stage {
        self.take_out_of_queue(index);
        self.stop_awaiting(index);
        let (job, now) = (&self.jobs[index], self.now);
        // The lease continues under the new owner, which the queue's in-flight limit must know.
        if job.phase == Phase::Leased
            && stage == Stage::Leased
            && let Some(limiter) = self.queues.queue_mut(job.queue).and_then(Queue::limiter_mut)
        {
            limiter.requester.leases.note_transfer(job.id, now);
        }
        // A prepared job with members has two waits.
        while stage != Stage::Prepared && self.jobs[index].phase.is_uncommitted() {
            self.commit(index);
        }
        let phase = Phase::at_rest(self.jobs.extras_at(index));
        self.set_phase(index, phase);
        self.journal.mark_changed(index, Change::Owner);
        let job = self.jobs.job_mut(index);
        job.flags.insert(JobFlags::ANNOUNCED);
        job.flags.remove(JobFlags::HANDED_ON);
        if job.is_at_most_once() {
            job.flags.remove(JobFlags::DELIVERED);
        }
        job.set_todo(Todo::Announce, false);
        job.set_todo(Todo::Bid, false);
        if stage == Stage::Prepared && !phase.is_uncommitted() { Stage::Waiting } else { stage }
    }

    /// Issues the next term to node `to`, which receives the job in `stage`.
    pub(crate) fn issue_term(
        &mut self,
        index: JobIndex,
        to: NodeIndex,
        announces: bool,
        stage: Stage,
        due: UnixMillis,
    ) {
        let (stage, now) = (self.step_down(index, stage), self.now);
        let mut job = self.jobs.edit(index);
        job.set_version(job.term().saturating_add(1), 0);
        job.set_owner(Some(to), announces);
        note_stage(&mut job, stage, due, now);
        if job.is_at_most_once() {
            job.flags.insert(JobFlags::HANDED_ON);
        }
    }

    /// Makes this node the owner in `term`, and continues the job from `stage`. The caller announces the change if
    /// necessary.
    pub(crate) fn assume_ownership(&mut self, index: JobIndex, term: u32, stage: Stage) {
        let mut job = self.jobs.edit(index);
        job.set_version(term, 1);
        job.set_owner(Some(NodeIndex::MYSELF), false);
        job.ownership.set(CONTESTED, false);
        job.set_todo(Todo::Bid, false);
        job.flags.remove(JobFlags::HANDED_ON);
        let (due, is_parked) = (job.requeue_at(), job.phase.is_parked());
        let left = due.since(self.now);
        // The job's next queueing must not count as a further attempt.
        if is_parked || matches!(stage, Stage::Waiting | Stage::Delayed) {
            job.flags.remove(JobFlags::ANNOUNCED);
        }
        self.journal.mark_changed(index, Change::Owner);
        match stage {
            Stage::Waiting if !is_parked => self.queue_arrival(index),
            Stage::Waiting | Stage::Dequeued if is_parked => self.set_due(index, Due::In(Default::default())),
            Stage::Delayed | Stage::Prepared | Stage::Waiting => self.set_due(index, Due::In(left)),
            Stage::BackingOff => self.set_due(index, Due::Backoff(left)),
            Stage::HandingOff => self.set_due(index, Due::HandOff(left)),
            Stage::Dequeued => self.wake_in_time(index),
            Stage::Leased => {
                self.jobs.job_mut(index).flags.insert(JobFlags::DELIVERED);
                self.set_phase(index, Phase::Leased);
                self.wake_in_time(index);
                self.report_lease(index);
            }
        }
        self.begin_awaiting(index);
    }

    /// Reports a lease that this node has acquired without a permit, so that the coordinator counts it if the queue has
    /// an in-flight limit.
    pub(in crate::engine::store) fn report_lease(&mut self, index: JobIndex) {
        let name = self.jobs[index].queue;
        if self.queues.policy(name).may_limit_in_flight() {
            self.queues.open(name, self.now);
            self.agenda.mark_ready(name);
        }
    }

    /// Queues a job transferred from another node, which may not know that the queue is a topic.
    fn queue_arrival(&mut self, index: JobIndex) {
        if self.queue(index, Cause::Moved) && self.policy_of(index).is_topic() {
            self.emit(Event::ImportedIntoTopic(self.jobs[index].id));
        }
    }

    /// Keeps ownership against a rival's record, by moving to `term` and announcing it.
    pub(crate) fn reassert(&mut self, index: JobIndex, term: u32) {
        self.jobs.edit(index).set_version(term, 0);
        self.journal.mark_changed(index, Change::Owner);
        self.announce(index, Counts::NONE);
    }

    /// Marks the job's ownership as uncertain: this node may be the owner, but must bid before it continues from
    /// `stage`.
    pub(crate) fn mark_ownership_uncertain(&mut self, index: JobIndex, stage: Stage, due: UnixMillis) {
        let (stage, now) = (self.step_down(index, stage), self.now);
        let mut job = self.jobs.edit(index);
        job.set_owner(Some(NodeIndex::MYSELF), true);
        job.ownership.set(CONTESTED, true);
        note_stage(&mut job, stage, due, now);
        self.wake_in_time(index);
    }

    /// Returns the ownership record for the AOF. Unless `is_forced`, returns `None` if the job's own record implies it.
    pub(in crate::engine::store) fn owner_record(
        &self,
        rows: &impl NodeRows,
        job: &Job,
        is_forced: bool,
    ) -> Option<OwnerRecord> {
        let step = job.step();
        // The term of a job that has fanned out holds a time, which the AOF stores by the wall clock.
        let term = job.fan_out_time().map_or(job.term(), |time| {
            FanOutTime::new(self.journal.wall_time(self.now - Millis(time.age(self.now).into()))).term()
        });
        let owner = job.owner().map_or(Version::UNKNOWN_OWNER, |node| rows.id_of(node));
        let (stage, is_implied) = match job.phase {
            // For an ended job, the record's stage holds the end reason.
            Phase::Ended => (step as u8, job.end_reason().is_none_or(|why| why == EndReason::Acknowledged)),
            _ if job.is_owned() => (0, term == 0),
            _ => {
                let is_first =
                    job.has_announcing_owner() && job.id.is_from(&owner) && owner != self.membership.me;
                (job.stage() as u8, is_first && (term, step) == (0, 0) && !job.is_at_most_once())
            }
        };
        (is_forced || !is_implied).then(|| OwnerRecord {
            id: job.id,
            version: Version { term, owner, step },
            stage,
            announces: job.has_announcing_owner(),
            is_unconfirmed: job.is_stub(),
        })
    }

    /// Applies an ownership record from the AOF.
    pub(crate) fn restore_owner(&mut self, rows: &mut impl NodeRows, record: &OwnerRecord) {
        let Some(index) = self.jobs.find(&record.id) else { return };
        if self.jobs[index].phase == Phase::Ended {
            let reason = EndReason::code(EndReason::from_code(record.stage));
            return self.jobs.edit(index).set_version(record.version.term, reason.into());
        }
        let Version { term, owner, step } = record.version;
        let owner =
            Some(owner).filter(|id| *id != Version::UNKNOWN_OWNER).and_then(|id| rows.row_for(id, self.now));
        let mut job = self.jobs.edit(index);
        job.set_version(term, step);
        // This node wrote the record under an earlier node ID. No other node would take over an at-most-once job.
        let is_own = job.is_at_most_once() && term > 0 && !record.announces && !record.is_unconfirmed;
        if job.is_shared() && !(job.is_owned() && (is_own || owner == Some(NodeIndex::MYSELF))) {
            job.set_owner(owner, record.announces);
            job.ownership.set(CONTESTED, true);
            job.ownership.set_stage(Stage::from_number(record.stage));
            job.flags.remove(JobFlags::HANDED_ON);
            if record.is_unconfirmed {
                job.flags.insert(JobFlags::HANDED_ON);
            }
        }
    }

    /// Marks a job as contested after a restart. The AOF has the last step of this node's term, but another holder may
    /// have begun a later term.
    pub(in crate::engine::store) fn contest_restored(&mut self, index: JobIndex, stage: Stage) {
        self.mark_ownership_uncertain(index, stage, self.jobs[index].requeue_at());
        let mut job = self.jobs.edit(index);
        job.set_version(job.term(), Version::RESTORED_STEP);
    }
}

/// Sets a replica's stage and due time. A waiting replica has no due time of its own, so it stores when its owner will
/// have been silent for the retry time.
#[inline(always)]
fn note_stage(job: &mut JobMut<'_>, stage: Stage, due: UnixMillis, now: UnixMillis) {
    job.ownership.set_stage(stage);
    let at = match stage {
        Stage::Waiting if job.is_at_most_once() => UnixMillis::NEVER,
        Stage::Waiting => now + job.holder_timeout(),
        _ => due,
    };
    job.set_requeue_at(at);
}
