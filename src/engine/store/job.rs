//! Defines [`Job`], the 80-byte record that a node keeps for each job, and its flags.
//!
//! This file defines the record's contents and memory cost. Records are stored in `job_table`, scheduled by
//! `timer_wheel` (which owns `links` and `awake_at`), and ordered by `queue` (which owns `ticket`). The accessors for
//! packed fields are in `job_fields.rs`.

use super::heap::block_bytes;
use super::job_content::Content;
use super::job_fields::Offset;
use super::lifecycle::ownership::OwnerBits;
use super::phase::Phase;
use super::profile::SharedProfile;
use crate::engine::api::{BodyView, JobState};
use crate::engine::runtime::QueueId;
use crate::engine::timeouts::MIN_HOLDER_TIMEOUT;
use crate::types::ownership::Stage;
use crate::types::ttl::is_unlimited;
use crate::types::{Ctime, JobId, Millis, NodeIndex, NodeSet, Span32, UnixMillis};

/// This node's record of one job.
///
/// The fields are laid out in declaration order. Those that the index, the queue and the timer wheel read come first,
/// so that they are in adjacent cache lines. With a million jobs, fetching them dominates the cost of most operations.
#[repr(C)]
pub(crate) struct Job {
    /// The key in the job table.
    pub(crate) id: JobId,
    /// The creation time. Queues sort by it and then by ID, and the time to live counts from it.
    pub(crate) ctime: Ctime,
    /// The job's neighbours in its slot of the timer wheel. Only the wheel uses them.
    pub(crate) links: Links,
    /// The job's position in its queue's lanes, or [`Job::NO_TICKET`] if it is not queued. Only the lanes write it.
    pub(crate) ticket: u32,
    /// The job's stage in its lifecycle on this node.
    pub(crate) phase: Phase,
    /// The ownership state, apart from the owner and version, which are in the profile.
    pub(super) ownership: OwnerBits,
    pub(crate) flags: JobFlags,
    /// The body, and [`Job::awake_at`].
    pub(super) content: Content,
    /// The fields that the job shares with similar jobs.
    pub(super) profile: SharedProfile,
    /// [`Job::requeue_at`].
    pub(super) requeue: Offset,
    /// The queue it belongs to.
    pub(crate) queue: QueueId,
}

// A million jobs take 80 MB of records. Before adding a field, consider the profile or a side table. If the size
// changes, update the table in docs/internals/storage.md, "Job store".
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
    /// The ticket of a job that is not queued.
    pub(crate) const NO_TICKET: u32 = 0;

    /// Returns when the job's delay ends. The delay counts from the creation time, or from `now` if that is earlier.
    /// Creation times never decrease, so they are ahead of a clock that was set back while the process was down.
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

    /// Whether another node may hold a replica.
    pub(crate) fn is_shared(&self) -> bool {
        !self.holders().without(NodeSet::only(NodeIndex::MYSELF)).is_empty()
    }

    /// Whether a live job still has its first owner, as far as this node knows.
    #[inline]
    pub(crate) fn is_in_first_term(&self) -> bool {
        self.term() == 0
    }

    /// Whether the job has extras: optional fields, which are stored in a side table.
    pub(crate) fn has_extras(&self) -> bool {
        self.flags.contains(JobFlags::EXTRAS)
    }

    /// Whether a worker that got the job from this node still has an unexpired lease.
    pub(crate) fn is_leased(&self, now: UnixMillis) -> bool {
        self.phase == Phase::Leased && !self.is_at_most_once() && self.requeue_at() > now
    }

    /// Whether the job is deliberately kept out of its queue by a backoff or a hand-off, here or at its owner.
    pub(crate) fn is_held(&self) -> bool {
        self.phase != Phase::Ended && matches!(self.stage(), Stage::BackingOff | Stage::HandingOff)
    }

    /// Whether this node has delivered the job to a worker that still has it. The queue table counts these jobs.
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

    /// Returns the flags to write to the AOF, where DELIVERED means that a worker may have the job now.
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
        // The low byte, in which the bits that mean something else in the AOF are replaced.
        flags.0 as u8 & !JobFlags::IN_FILES
            | role
            | if flags.contains(JobFlags::GROWS) { JobFlags::GROWS_IN_FILES } else { 0 }
            | if self.phase.is_held() { JobFlags::HELD_IN_FILES } else { 0 }
    }

    /// Whether the job is waiting for its replicas to be written to disk.
    pub(crate) fn waits_for_disks(&self) -> bool {
        self.phase == Phase::Replicating && self.flags.contains(JobFlags::ON_DISK)
    }

    /// Whether the job is withdrawn if another job turns out to have its key.
    pub(crate) fn is_tentative(&self) -> bool {
        self.phase == Phase::Replicating && self.flags.contains(JobFlags::TENTATIVE)
    }

    /// Whether the job runs at most once and was delivered, so that no worker gets it again.
    pub(crate) fn is_spent(&self) -> bool {
        self.is_at_most_once() && self.flags.contains(JobFlags::DELIVERED)
    }

    /// Whether the job's producer or a policy has named a TTL.
    #[inline]
    pub(crate) fn has_ttl(&self, now: UnixMillis) -> bool {
        !is_unlimited(self.expires_at().since(now))
    }

    /// Returns the due time of an at-most-once job that may have reached its worker by `now`. Nothing else would
    /// remove one without a TTL, if its worker does not acknowledge it.
    pub(crate) fn forgotten_at(&self, now: UnixMillis) -> UnixMillis {
        if self.has_ttl(now) { UnixMillis::NEVER } else { now + SPENT_JOB_LIFE }
    }

    /// Returns how long a holder waits for another node to act on the job: the retry time, but for a replicated job at
    /// least [`MIN_HOLDER_TIMEOUT`].
    pub(crate) fn holder_timeout(&self) -> Millis {
        let retry = self.retry().millis();
        if self.is_shared() { retry.max(MIN_HOLDER_TIMEOUT) } else { retry }
    }

    /// Whether the record is only a placeholder for the acknowledgement of a job that this node does not hold.
    pub(crate) fn is_ack_placeholder(&self) -> bool {
        self.queue == QueueId::NONE && self.holders().is_empty()
    }

    /// What every job counts against the memory limit: record, index and queue entry.
    pub(crate) const FIXED_BYTES: usize = size_of::<Job>() + INDEX_BYTES + QUEUE_ENTRY_BYTES;

    /// Returns what the job counts against the memory limit, excluding its profile and a shareable body
    /// (`memory/bodies.rs`).
    ///
    /// The result depends only on the body, so the amount added for a job equals the amount subtracted later.
    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        match self.body() {
            BodyView::Small(bytes) => Job::FIXED_BYTES + block_bytes(bytes.len()),
            BodyView::Shared(_) | BodyView::Spilled(_) => Job::FIXED_BYTES,
        }
    }
}

/// How long an at-most-once job without a TTL stays after its delivery.
const SPENT_JOB_LIFE: Millis = Millis(86_400_000);

/// The job table's index takes 5 bytes per bucket and fills 44 to 87 % of its buckets.
const INDEX_BYTES: usize = 8;
const QUEUE_ENTRY_BYTES: usize = 4;

/// A job's neighbours in a doubly linked list of the timer wheel, as slot numbers of the job table.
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

/// A job's flags.
///
/// The low byte is sent to other nodes. Its unnamed bits are preserved and forwarded, as RC1 does. The high byte is
/// local to this node, and holds four flags and a four-bit counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobFlags(u16);

impl JobFlags {
    /// No flag.
    pub(crate) const NONE: JobFlags = JobFlags(0);
    /// The job has been queued before, here or elsewhere, so its next queueing counts as a further attempt.
    pub(crate) const ANNOUNCED: JobFlags = JobFlags(1);
    /// This node delivered the job at least once. Never sent.
    pub(crate) const DELIVERED: JobFlags = JobFlags(4);
    /// The job is offered to the workers of other nodes while it waits for its replicas.
    pub(crate) const OFFERED: JobFlags = JobFlags(8);
    /// The job's number of replicas is the default of a cluster of one or two nodes, and rises when members join.
    pub(crate) const GROWS: JobFlags = JobFlags(1 << 4);
    /// The job has a key, and no other node has stored it yet (`replication/add_variants/tentative.rs`). Receivers
    /// clear the flag.
    pub(crate) const TENTATIVE: JobFlags = JobFlags(1 << 5);
    /// The job was made by a fan-out, so it stays in its queue if that turns out to be a topic.
    pub(crate) const BOUND: JobFlags = JobFlags(1 << 7);

    /// On an ended job: RC1 nodes are notified that a worker has completed the job, or that it was fanned out.
    pub(crate) const DONE: JobFlags = JobFlags(1 << 8);
    /// An at-most-once job is on its way to another node, which has yet to confirm its replica or its term.
    pub(crate) const HANDED_ON: JobFlags = JobFlags(1 << 9);
    /// On a job that waits for its replicas: they must be written to disk (ADDJOB … SYNC).
    pub(crate) const ON_DISK: JobFlags = JobFlags(1 << 10);

    /// On an ended job: its holders confirm and remove it in a batch with other jobs. Shares the bit of `ON_DISK`.
    pub(crate) const NUMBERED: JobFlags = JobFlags::ON_DISK;

    /// The job has a row in the side table of extras. Only that table sets the flag.
    pub(crate) const EXTRAS: JobFlags = JobFlags(1 << 11);

    /// In a message: an RC1 node must send WILLQUEUE before it requeues the job.
    pub(crate) const WARNS_ON_WIRE: u8 = 2;
    /// In the AOF: the job is in a phase that [is held](Phase::is_held). RC1 does not use the bit.
    pub(crate) const HELD_IN_FILES: u8 = 1 << 6;
    /// In the AOF: this node owns the job, and other nodes also hold it.
    pub(crate) const OWNED_IN_FILES: u8 = 1 << 4;
    /// In the AOF: the job is a replica whose owner announces its leases.
    pub(crate) const FOLLOWS_IN_FILES: u8 = 1 << 5;
    /// In the AOF: [`JobFlags::GROWS`]. It has the bit of `OFFERED`, which means nothing after a restart. Earlier
    /// releases may have logged that bit, which at worst gives a job with two replicas a third.
    const GROWS_IN_FILES: u8 = JobFlags::OFFERED.0 as u8;
    const IN_FILES: u8 = JobFlags::HELD_IN_FILES
        | JobFlags::OWNED_IN_FILES
        | JobFlags::FOLLOWS_IN_FILES
        | JobFlags::GROWS_IN_FILES;

    const TRIES_SHIFT: u32 = 12;
    /// The maximum value of [`JobFlags::tries`].
    pub(crate) const MAX_TRIES: u8 = 15;

    /// Decodes the flags received in a message.
    pub(crate) fn from_wire(bits: u8) -> JobFlags {
        JobFlags(u16::from(bits & !JobFlags::WARNS_ON_WIRE) & !JobFlags::TENTATIVE.0)
    }

    /// Replaces the flags with those of an AOF record, keeping `EXTRAS` and `HANDED_ON`.
    pub(crate) fn restore(&mut self, bits: u8) {
        self.0 =
            self.0 & (JobFlags::EXTRAS.0 | JobFlags::HANDED_ON.0) | u16::from(bits & !JobFlags::IN_FILES);
        if bits & JobFlags::GROWS_IN_FILES != 0 {
            self.insert(JobFlags::GROWS);
        }
    }

    /// Encodes the flags for a message. `DELIVERED` is never sent.
    pub(crate) fn to_wire(self) -> u8 {
        self.0 as u8 & !(JobFlags::DELIVERED.0 as u8)
    }

    /// Returns how often the current protocol step was attempted. `job_attempts.rs` names its meaning in each phase.
    pub(super) fn tries(self) -> u8 {
        (self.0 >> JobFlags::TRIES_SHIFT) as u8
    }

    /// Sets [`JobFlags::tries`], saturating at its maximum.
    pub(super) fn set_tries(&mut self, tries: u8) {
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

    /// Returns a job whose ID is derived from `number`, created at `ctime`.
    pub(crate) fn sample(number: u32, ctime: u64) -> Job {
        plain(number, ctime).alone()
    }

    /// Like `sample`, but returns the fields unpacked.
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
    fn unnamed_flags_are_forwarded_but_local_flags_are_not() {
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
