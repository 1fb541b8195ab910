//! The record that a node keeps of a job.
//!
//! This file knows what is in a record and what it costs. It does not know where records live
//! (`job_table`), when they are looked at again (`timer_wheel`), nor in which order they wait (`queue`);
//! each of those keeps one field here: its own `Links`, `awake_at` and `ticket`. `job_fields.rs` has the fields that
//! are packed.

use super::heap::block_bytes;
use super::job_content::Content;
use super::job_fields::Offset;
use super::lifecycle::ownership::OwnerBits;
use super::phase::Phase;
use super::profile::SharedProfile;
use crate::engine::api::{BodyView, JobState};
use crate::engine::runtime::QueueId;
use crate::types::ownership::Stage;
use crate::types::{Ctime, JobId, Millis, NodeIndex, NodeSet, Span32, UnixMillis};

/// The shortest time that a holder waits which is not the one to act. RC1 knows no shorter RETRY, and a safety net that is
/// drawn before an answer can come delivers a waiting job again and again.
pub(crate) const SHORTEST_PATIENCE: Millis = Millis(1000);

/// What this node knows of one job.
///
/// The fields are laid out as written: first what index, queue and wheel look at, so that they find it in
/// neighbouring cache lines. With a million jobs, the time of most operations is the time to fetch those.
#[repr(C)]
pub(crate) struct Job {
    /// The identity; the key of the job table.
    pub(crate) id: JobId,
    /// When it was created, and the first half of its place in the queue's order. The expiry counts from it.
    pub(crate) ctime: Ctime,
    /// Neighbours in the wheel's slot. Only the wheel looks at them.
    pub(crate) links: Links,
    /// Place in the queue's lanes, which alone write it; [`Job::NO_TICKET`] when in none.
    pub(crate) ticket: u32,
    /// Where it is in its life.
    pub(crate) phase: Phase,
    /// Who may deliver it, beside the owner and version in the profile.
    pub(super) ownership: OwnerBits,
    /// What this node has told, and will tell, the others about it.
    pub(crate) flags: JobFlags,
    /// The body, and [`Job::awake_at`].
    pub(super) content: Content,
    /// What it has alike with other jobs.
    pub(super) profile: SharedProfile,
    /// [`Job::requeue_at`].
    pub(super) requeue: Offset,
    /// The queue it belongs to.
    pub(crate) queue: QueueId,
}

// A million jobs are 80 MB of records. Whoever adds a field: will the profile or a side table do? Then fix the table in
// docs/internals/storage.md, "Job store".
const _: () = assert!(size_of::<Job>() == 80);
const _: () = assert!(size_of::<Option<Job>>() == 80);

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut job = f.debug_struct("Job");
        job.field("id", &self.id).field("phase", &self.phase).field("profile", &self.profile);
        job.finish_non_exhaustive()
    }
}

impl Job {
    /// The ticket of a job that waits in no queue.
    pub(crate) const NO_TICKET: u32 = 0;

    /// When a delay that counts from the creation is over. Creation times never go back, so they are ahead of a clock
    /// that was set back while the process was down: then it counts from `now`.
    pub(crate) fn end_of_delay(&self, now: UnixMillis) -> UnixMillis {
        self.ctime.millis().min(now) + self.delay().millis()
    }

    /// The sort key of queues.
    pub(crate) fn order(&self) -> (Ctime, JobId) {
        (self.ctime, self.id)
    }

    /// Whether the job may be delivered only once: its RETRY is 0.
    pub(crate) fn is_at_most_once(&self) -> bool {
        self.retry() == Span32::ZERO
    }

    /// Whether another node may hold a copy.
    pub(crate) fn is_shared(&self) -> bool {
        !self.holders().without(NodeSet::only(NodeIndex::MYSELF)).is_empty()
    }

    /// Whether the job has anything that only some jobs have.
    pub(crate) fn has_extras(&self) -> bool {
        self.flags.contains(JobFlags::EXTRAS)
    }

    /// Whether fewer nodes have confirmed their copy than the producer wanted. Nobody copies an at-most-once job.
    pub(crate) fn lacks_copies(&self) -> bool {
        self.phase != Phase::Ended
            && !self.is_at_most_once()
            && self.replicas().confirmed().len() < u32::from(self.replicate())
    }

    /// Whether a worker that got the job from this node may still be at it.
    pub(crate) fn is_leased(&self, now: UnixMillis) -> bool {
        self.phase == Phase::Leased && !self.is_at_most_once() && self.requeue_at() > now
    }

    /// Whether the job is kept from its queue on purpose, here or at its owner.
    pub(crate) fn is_held(&self) -> bool {
        self.phase != Phase::Ended && matches!(self.stage(), Stage::BackingOff | Stage::HandingOff)
    }

    /// Whether a worker has the job through this node. The queue table counts these jobs.
    pub(crate) fn is_in_flight(&self) -> bool {
        self.phase == Phase::Leased
    }

    #[inline]
    pub(crate) fn state(&self) -> JobState {
        self.phase.state()
    }

    /// The nodes that may hold a replica.
    #[inline]
    pub(crate) fn holders(&self) -> NodeSet {
        self.profile.holders
    }

    /// The flags for the append-only file. There DELIVERED means that a worker may have the job now.
    pub(super) fn stored_flags(&self) -> u8 {
        let mut flags = self.flags;
        if self.phase != Phase::Leased && !self.is_at_most_once() {
            flags.remove(JobFlags::DELIVERED);
        }
        let role = match self.is_owned() {
            true if self.is_shared() => JobFlags::OWNED_IN_FILES,
            false if self.has_announcing_owner() => JobFlags::FOLLOWS_IN_FILES,
            _ => 0,
        };
        flags.0 as u8 & !JobFlags::IN_FILES
            | role
            | if self.phase.is_held() { JobFlags::HELD_IN_FILES } else { 0 }
    }

    /// Whether the job waits for copies that must be on disks.
    pub(crate) fn waits_for_disks(&self) -> bool {
        self.phase == Phase::Replicating && self.flags.contains(JobFlags::ON_DISK)
    }

    /// How long a holder waits that is not the one to act: the retry time, but not less than the shortest patience.
    pub(crate) fn patience(&self) -> Millis {
        let retry = self.retry().millis();
        if self.is_shared() { retry.max(SHORTEST_PATIENCE) } else { retry }
    }

    /// Whether the record only stands for the acknowledgement of a job that this node does not know.
    pub(crate) fn is_dummy(&self) -> bool {
        self.queue == QueueId::NONE && self.holders().is_empty()
    }

    /// What every job counts against the memory limit: record, index and queue entry.
    pub(crate) const FIXED_BYTES: usize = size_of::<Job>() + INDEX_BYTES + QUEUE_ENTRY_BYTES;

    /// What the job counts against the memory limit, without its profile and a body that it may share (`memory/bodies.rs`).
    ///
    /// A function of the body alone, so that what is added for a job is what is subtracted for it later.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self.body() {
            BodyView::Small(bytes) => Job::FIXED_BYTES + block_bytes(bytes.len()),
            BodyView::Shared(_) | BodyView::Spilled(_) => Job::FIXED_BYTES,
        }
    }
}

/// The job table's index takes 5 bytes per bucket and fills 44 to 87 % of its buckets.
const INDEX_BYTES: usize = 8;
const QUEUE_ENTRY_BYTES: usize = 4;

/// Neighbours in a list of the wheel: the numbers of two slots of the job table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Links {
    pub(crate) prev: u32,
    pub(crate) next: u32,
}

impl Links {
    /// The end of a list.
    pub(crate) const END: u32 = u32::MAX;
    /// No neighbours.
    pub(crate) const NONE: Links = Links { prev: Links::END, next: Links::END };
}

/// What a node has told, and will tell, the others about a job, and what it notes for itself.
///
/// The low byte are the bits that travel; those without a name are kept and sent on, as RC1 does. The
/// high byte never leaves the node: four flags, and a counter of four bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobFlags(u16);

impl JobFlags {
    /// No flag.
    pub(crate) const NONE: JobFlags = JobFlags(0);
    /// The job has been queued before, here or elsewhere, so its next queueing counts as a further attempt.
    pub(crate) const ANNOUNCED: JobFlags = JobFlags(1);
    /// This node delivered the job at least once. Never sent.
    pub(crate) const DELIVERED: JobFlags = JobFlags(4);
    /// Nobody waits for the job at the node that adds it. The copy that the coordinator of its queue gets says so.
    pub(crate) const OFFERED: JobFlags = JobFlags(8);
    /// The job was made by a fan-out, so it stays in its queue if that turns out to be a topic.
    pub(crate) const BOUND: JobFlags = JobFlags(1 << 7);

    /// Of an ended job: legacy nodes are told that a worker has done it, or that it was fanned out.
    pub(crate) const DONE: JobFlags = JobFlags(1 << 8);
    /// An at-most-once job is on its way to another node, which has yet to confirm its replica or its term.
    pub(crate) const HANDED_ON: JobFlags = JobFlags(1 << 9);
    /// Of a job that waits for its copies: they must be on disks (ADDJOB … SYNC).
    pub(crate) const ON_DISK: JobFlags = JobFlags(1 << 10);

    /// Of an ended job: its holders confirm and forget it together with others. Shares the bit of `ON_DISK`.
    pub(crate) const NUMBERED: JobFlags = JobFlags::ON_DISK;

    /// There is a row for the job in the side table of extras, which alone sets this.
    pub(crate) const EXTRAS: JobFlags = JobFlags(1 << 11);

    /// In a message, a legacy node is to send WILLQUEUE before it queues the job again.
    pub(crate) const WARNS_ON_WIRE: u8 = 2;
    /// In a file, the job is in a phase that [is held](Phase::is_held). RC1 has no meaning for the bit.
    pub(crate) const HELD_IN_FILES: u8 = 1 << 6;
    /// In a file, this node owns the job, and others hold it too.
    pub(crate) const OWNED_IN_FILES: u8 = 1 << 4;
    /// In a file, the job is a replica whose owner announces its leases.
    pub(crate) const FOLLOWS_IN_FILES: u8 = 1 << 5;
    const IN_FILES: u8 = JobFlags::HELD_IN_FILES | JobFlags::OWNED_IN_FILES | JobFlags::FOLLOWS_IN_FILES;

    const TRIES_SHIFT: u32 = 12;
    /// The most that [`JobFlags::tries`] counts to.
    pub(crate) const MAX_TRIES: u8 = 15;

    /// What came in a message.
    pub(crate) fn from_wire(bits: u8) -> JobFlags {
        JobFlags(u16::from(bits & !JobFlags::WARNS_ON_WIRE))
    }

    /// Takes over what a record of a file says.
    pub(crate) fn restore(&mut self, bits: u8) {
        self.0 =
            self.0 & (JobFlags::EXTRAS.0 | JobFlags::HANDED_ON.0) | u16::from(bits & !JobFlags::IN_FILES);
    }

    /// What goes into a message: never that this node delivered the job.
    pub(crate) fn to_wire(self) -> u8 {
        self.0 as u8 & !(JobFlags::DELIVERED.0 as u8)
    }

    /// How often the step at hand was tried: sending copies, or collecting acknowledgements.
    pub(crate) fn tries(self) -> u8 {
        (self.0 >> JobFlags::TRIES_SHIFT) as u8
    }

    /// Sets [`JobFlags::tries`], which stops counting at its highest value.
    pub(crate) fn set_tries(&mut self, tries: u8) {
        let tries = u16::from(tries.min(JobFlags::MAX_TRIES));
        self.0 = self.0 & !(u16::from(JobFlags::MAX_TRIES) << JobFlags::TRIES_SHIFT)
            | tries << JobFlags::TRIES_SHIFT;
    }

    /// Whether all of `flags` are set.
    pub(crate) const fn contains(self, flags: JobFlags) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// Clears `flags`.
    pub(crate) fn remove(&mut self, flags: JobFlags) {
        self.0 &= !flags.0;
    }

    /// Sets `flags`.
    pub(crate) fn insert(&mut self, flags: JobFlags) {
        self.0 |= flags.0;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::engine::api::body::JobBody;
    use crate::engine::store::job_fields::NewJob;

    /// A job that differs from others by `number`, created at `ctime`.
    pub(crate) fn sample(number: u32, ctime: u64) -> Job {
        plain(number, ctime).alone()
    }

    /// The same, unpacked.
    pub(crate) fn plain(number: u32, ctime: u64) -> NewJob {
        let mut random = [0; 18];
        random[..4].copy_from_slice(&number.to_be_bytes());
        let id = JobId::new([1, 2, 3, 4], random, Millis(60_000), true);
        NewJob::plain(id, Ctime(ctime), QueueId(0), JobBody::copied(b""))
    }

    #[test]
    fn a_hundred_byte_job_counts_204_bytes() {
        let bytes_with =
            |body: &[u8]| NewJob { body: JobBody::copied(body), ..plain(1, 1) }.alone().heap_bytes();
        assert_eq!(bytes_with(b""), 92, "an empty body has no block");
        assert_eq!(bytes_with(&[0; 100]), 92 + 112);
        assert_eq!(bytes_with(&[0; 3000]), 92, "a long body is counted once for all jobs that share it");
    }

    #[test]
    fn flags_without_a_name_are_sent_on_but_not_what_is_noted_here() {
        let mut flags = JobFlags::from_wire(0x40);
        flags.insert(JobFlags::ANNOUNCED);
        assert!(flags.contains(JobFlags::ANNOUNCED) && !flags.contains(JobFlags::DELIVERED));
        flags.insert(JobFlags::DELIVERED);
        flags.insert(JobFlags::DONE);
        flags.set_tries(3);
        assert_eq!((flags.to_wire(), flags.tries()), (0x41, 3));
        flags.set_tries(200);
        assert_eq!(flags.tries(), JobFlags::MAX_TRIES);
        assert!(flags.contains(JobFlags::DONE) && flags.contains(JobFlags::from_wire(0x45)));
    }
}
