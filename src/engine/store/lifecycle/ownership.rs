//! The ownership record of each job (docs/internals/protocol/jobs.md, "Ownership"). Nothing outside this file changes it.
//!
//! Only a job that this node owns is queued, leased or timed here. Any other is a replica: it is in standby or parked, and its
//! stage and due time repeat what the owner said. `replication/ownership` decides when a job changes its owner.

use super::Cause;
use super::due::Due;
use super::fan_out_time::FanOutTime;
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
use crate::types::extras::PREPARED;
use crate::types::ownership::{Ownership, Stage, Version};
use crate::types::{EndReason, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// The stage of a replica in the low bits, and the flags below. Owner, term and step are in the job's profile.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnerBits(u8);

const MYSELF: u8 = NodeIndex::MYSELF.0 as u8;
const UNKNOWN: u8 = u8::MAX;

const STAGE: u8 = 7;
/// Another node may be about to own the job, so this one must bid before it acts, even if the record names it.
const CONTESTED: u8 = 8;
/// The owner announces its leases, and says when it gives the job up. Otherwise it is a legacy node, or not known.
const ANNOUNCES: u8 = 16;

/// What waits to be done about a job.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum Todo {
    /// Announce its lease.
    Announce = 32,
    /// Look whether it has enough replicas.
    Repair = 64,
    /// Bid for it.
    Bid = 128,
}

/// The owner as a profile has it: its row, or `UNKNOWN`.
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

    /// The node that the record names.
    #[inline]
    pub(crate) fn owner(&self) -> Option<NodeIndex> {
        (self.profile.owner != UNKNOWN).then_some(NodeIndex(self.profile.owner.into()))
    }

    #[inline]
    pub(crate) fn is_contested(&self) -> bool {
        self.ownership.0 & CONTESTED != 0
    }

    /// Whether the record of a replica comes from the ownership protocol, and not from a legacy node's timers.
    #[inline]
    pub(crate) fn has_announcing_owner(&self) -> bool {
        self.ownership.0 & ANNOUNCES != 0
    }

    pub(crate) fn term(&self) -> u32 {
        self.profile.term
    }

    /// Whether this node has handed an at-most-once job over, and keeps the record only until the new owner confirms that.
    pub(crate) fn is_stub(&self) -> bool {
        self.is_at_most_once() && !self.is_owned() && self.flags.contains(JobFlags::HANDED_ON)
    }

    /// Of a job for a topic: whether it was taken from an owner that may have made its bound jobs. It has no other use for `nacks`.
    pub(crate) fn may_have_fanned_out(&self) -> bool {
        self.nacks() > 0
    }

    /// When a waiting job went to another node's queue, if that node has said nothing of it since.
    pub(crate) fn transferred_at(&self) -> Option<UnixMillis> {
        let is_transferred = self.term() > 0 && self.step() == 0 && !self.is_at_most_once();
        (is_transferred && self.stage() == Stage::Waiting).then(|| self.requeue_at() - self.patience())
    }

    /// What a job that is not over waits for at its owner.
    pub(crate) fn stage(&self) -> Stage {
        match self.phase {
            // Whatever the record says: other nodes take any other stage for proof of a commit.
            Phase::Prepared => Stage::Prepared,
            _ if !self.is_owned() => Stage::from_number(self.ownership.0 & STAGE),
            Phase::Queued | Phase::Replicating | Phase::Ended => Stage::Waiting,
            // It has left its queue for another node's.
            Phase::Delayed if self.flags.contains(JobFlags::HANDED_ON) => Stage::Waiting,
            Phase::Leased => Stage::Leased,
            Phase::Delayed | Phase::AwaitingFanOut => Stage::Delayed,
            Phase::BackingOff | Phase::Suspended => Stage::BackingOff,
            Phase::HandingOff => Stage::HandingOff,
            Phase::Standby => Stage::Dequeued,
        }
    }

    /// Why a job is over. Legacy nodes do not always tell.
    #[inline]
    pub(crate) fn end_reason(&self) -> Option<EndReason> {
        debug_assert_eq!(self.phase, Phase::Ended);
        EndReason::from_code(self.step() as u8)
    }

    fn fan_out_time(&self) -> Option<FanOutTime> {
        FanOutTime::from_term(self.term()).filter(|_| self.phase == Phase::Ended)
    }

    /// How many milliseconds ago an ended job was fanned out; 0 if it was not, or if that is not known.
    pub(crate) fn age_of_fan_out(&self, now: UnixMillis) -> u32 {
        self.fan_out_time().map_or(0, |time| time.age(now))
    }

    /// Notes or clears a task. Returns whether it was noted before.
    #[inline]
    pub(crate) fn set_todo(&mut self, todo: Todo, is_set: bool) -> bool {
        let was_set = self.ownership.0 & todo as u8 != 0;
        self.ownership.set(todo as u8, is_set);
        was_set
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
        if job.has_extras() && self.extras(job).get(PREPARED).is_some() {
            Stage::Prepared
        } else if job.delay().is_zero() {
            Stage::Waiting
        } else {
            Stage::Delayed
        }
    }

    /// A job that this node is about to own is due at this time, if not before.
    pub(crate) fn bring_forward(&mut self, index: JobIndex, due: UnixMillis) {
        let mut job = self.edit(index);
        job.set_requeue_at(job.requeue_at().min(due));
    }

    /// This node has consented to a bid, or has heard of a rival while it creates the job.
    pub(crate) fn contest(&mut self, index: JobIndex) {
        self.job_mut(index).ownership.set(CONTESTED, true);
    }

    /// The owner of a replica has it no more, or is forgotten.
    pub(crate) fn forget_owner(&mut self, index: JobIndex) {
        self.edit(index).set_owner_code(UNKNOWN);
    }

    /// Notes when a job was fanned out, for the holders that have yet to hear of it. The first date stands.
    pub(crate) fn date_fan_out(&mut self, id: &JobId, at: UnixMillis) {
        let Some(index) = self.find(id) else { return };
        let mut job = self.edit(index);
        if job.phase == Phase::Ended && job.fan_out_time().is_none() {
            let step = job.step();
            job.set_version(FanOutTime::new(at).term(), step);
        }
    }

    /// A record of the file says whether this node owned the job. If not, the owner is its creator until a record names another.
    pub(in crate::engine::store) fn restore_role(
        &mut self,
        rows: &impl NodeRows,
        index: JobIndex,
        is_owned: bool,
        announces: bool,
    ) {
        let job = &self[index];
        if is_owned {
            let mut job = self.edit(index);
            job.set_owner(Some(NodeIndex::MYSELF), false);
            job.ownership.set(CONTESTED, false);
        } else if job.is_owned() {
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
    /// The owner has changed the job, so its next record is later than all before.
    #[inline]
    pub(crate) fn next_step(&mut self, index: JobIndex) {
        let mut job = self.jobs.edit(index);
        if job.step() < u16::MAX - 1 {
            job.set_version(job.term(), job.step() + 1);
        } else {
            job.set_version(job.term().saturating_add(1), 1);
            self.journal.mark_changed(index, Change::Owner);
        }
    }

    /// The same for a change that the other holders are told at once. `counts` is what a legacy node adds to its counters.
    pub(crate) fn announce(&mut self, index: JobIndex, counts: Counts) {
        let job = self.jobs.job_mut(index);
        if job.is_shared() && job.is_owned() {
            job.set_todo(Todo::Announce, false);
            let job = job.id;
            self.next_step(index);
            self.emit(Event::RecordChanged { job, counts });
        }
    }

    /// A job that is new in the table is a replica, and `owner` is taken to be in its first term.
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

    /// Takes over a record that is later than this node's. If it names this node, that has yet to assume ownership.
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
        // The token of a running attempt stays valid, whatever a rival owner has counted.
        let counted = if stage == Stage::Leased { 0 } else { job.additional_deliveries() };
        job.set_counters(job.nacks().max(record.nacks), counted.max(record.additional_deliveries));
    }

    /// A legacy node has the job. A transfer that was issued before is void.
    pub(crate) fn follow_legacy(
        &mut self,
        index: JobIndex,
        owner: Option<NodeIndex>,
        stage: Stage,
        due: UnixMillis,
    ) {
        let mut job = self.jobs.edit(index);
        let is_replica = job.phase == Phase::Standby && job.is_contested() && !job.has_announcing_owner();
        // It repeats itself at each retry time, which needs no record in the file.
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
        self.follow_legacy(source, Some(sender), Stage::HandingOff, ask_at);
    }

    /// Makes a replica of a job. Any stage but `Prepared` proves its commit. Returns the stage that agrees with its extras.
    fn step_down(&mut self, index: JobIndex, stage: Stage) -> Stage {
        self.take_out_of_queue(index);
        let (job, now) = (&self.jobs[index], self.now);
        if job.phase == Phase::Leased
            && stage == Stage::Leased
            && let Some(limiter) = self.queues.queue_mut(job.queue).and_then(Queue::limiter_mut)
        {
            limiter.note_transferred_lease(job.id, now);
        }
        if stage != Stage::Prepared && self.jobs[index].phase == Phase::Prepared {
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
        if stage == Stage::Prepared && phase != Phase::Prepared { Stage::Waiting } else { stage }
    }

    /// Issues the next term to another node, which gets the job in this stage.
    pub(crate) fn issue_term(
        &mut self,
        index: JobIndex,
        (to, announces): (NodeIndex, bool),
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

    /// This node becomes the owner in a term, and goes on with the job from this stage. The caller announces that if need be.
    pub(crate) fn assume_ownership(&mut self, index: JobIndex, term: u32, stage: Stage) {
        let mut job = self.jobs.edit(index);
        job.set_version(term, 1);
        job.set_owner(Some(NodeIndex::MYSELF), false);
        job.ownership.set(CONTESTED, false);
        job.set_todo(Todo::Bid, false);
        job.flags.remove(JobFlags::HANDED_ON);
        let (due, is_parked) = (job.requeue_at(), job.phase.is_parked());
        let left = due.since(self.now);
        if is_parked || matches!(stage, Stage::Waiting | Stage::Delayed) {
            job.flags.remove(JobFlags::ANNOUNCED);
        }
        self.journal.mark_changed(index, Change::Owner);
        match stage {
            Stage::Waiting if !is_parked => self.queue_arrival(index),
            Stage::Waiting | Stage::Dequeued if is_parked => self.set_due(index, Due::In(Default::default())),
            Stage::Delayed | Stage::Prepared | Stage::Waiting => self.set_due(index, Due::In(left)),
            Stage::BackingOff => self.set_due(index, Due::HeldBack(left)),
            Stage::HandingOff => self.set_due(index, Due::HandOff(left)),
            Stage::Dequeued => self.wake_in_time(index),
            Stage::Leased => {
                self.jobs.job_mut(index).flags.insert(JobFlags::DELIVERED);
                self.set_phase(index, Phase::Leased);
                self.wake_in_time(index);
                self.report_lease(index);
            }
        }
    }

    /// A lease has come to this node without a permit. If its queue has a limit, the coordinator is to count it.
    pub(in crate::engine::store) fn report_lease(&mut self, index: JobIndex) {
        let name = self.jobs[index].queue;
        if self.queues.policy(name).in_flight > 0 {
            self.queues.open(name, self.now);
            self.agenda.ready.push(name);
        }
    }

    /// A job comes from the queue of another node, which may not know that the queue is a topic.
    fn queue_arrival(&mut self, index: JobIndex) {
        if self.queue(index, Cause::Moved) && self.policy_of(index).is_topic() {
            self.emit(Event::ImportedIntoTopic(self.jobs[index].id));
        }
    }

    /// The owner keeps the job against a record of this term.
    pub(crate) fn reassert(&mut self, index: JobIndex, term: u32) {
        self.jobs.edit(index).set_version(term, 0);
        self.journal.mark_changed(index, Change::Owner);
        self.announce(index, Counts::NONE);
    }

    /// This node may be the owner, but must bid before it goes on from this stage.
    pub(crate) fn doubt_ownership(&mut self, index: JobIndex, stage: Stage, due: UnixMillis) {
        let (stage, now) = (self.step_down(index, stage), self.now);
        let mut job = self.jobs.edit(index);
        job.set_owner(Some(NodeIndex::MYSELF), true);
        job.ownership.set(CONTESTED, true);
        note_stage(&mut job, stage, due, now);
        self.wake_in_time(index);
    }

    /// The record for the append-only file. Unless `is_forced`, there is none where the job's own record implies it.
    pub(in crate::engine::store) fn owner_record(
        &self,
        rows: &impl NodeRows,
        job: &Job,
        is_forced: bool,
    ) -> Option<OwnerRecord> {
        let step = job.step();
        let term = job.fan_out_time().map_or(job.term(), |time| {
            FanOutTime::new(self.journal.wall_time(self.now - Millis(time.age(self.now).into()))).term()
        });
        let owner = job.owner().map_or(Version::UNKNOWN_OWNER, |node| rows.id_of(node));
        let (stage, is_implied) = match job.phase {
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

    /// Takes in the record of an owner from the append-only file.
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
        // This node wrote the record under an earlier ID. Nobody else would take an at-most-once job over.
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

    /// After a start: the file has the last word about this node's term, but another holder may have begun a later one.
    pub(in crate::engine::store) fn doubt_restored(&mut self, index: JobIndex, stage: Stage) {
        self.doubt_ownership(index, stage, self.jobs[index].requeue_at());
        let mut job = self.jobs.edit(index);
        job.set_version(job.term(), u16::MAX);
    }
}

/// A waiting replica has no due time of its own: it notes when it will have heard nothing for its retry time.
#[inline(always)]
fn note_stage(job: &mut JobMut<'_>, stage: Stage, due: UnixMillis, now: UnixMillis) {
    job.ownership.set_stage(stage);
    let at = match stage {
        Stage::Waiting if job.is_at_most_once() => UnixMillis::NEVER,
        Stage::Waiting => now + job.patience(),
        _ => due,
    };
    job.set_requeue_at(at);
}
