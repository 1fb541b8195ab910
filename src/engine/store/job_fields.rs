//! Creates, reads and changes the fields of a job that are split between its record and its profile.
//!
//! No value loses precision. The record holds the parts that change during a typical job's life, so that the job seldom
//! needs a different profile:
//! * its two times, as offsets of up to 24 days from bases in the profile;
//! * the confirmations of the first seven nodes;
//! * the lowest bit of the owner's step, which is enough for one delivery and for the end reason "acknowledged".

use std::ops::{Deref, DerefMut};

use super::job::{Job, JobFlags, Links};
use super::job_content::{Content, Inline};
use super::lifecycle::ownership::{OwnerBits, Todo, owner_code};
use super::phase::Phase;
use super::profile::{Fields, Profile, Profiles, SharedProfile};
use super::replica_set::ReplicaSet;
use crate::engine::api::{BodyView, JobBody};
use crate::engine::runtime::QueueId;
use crate::types::{Ctime, JobId, NodeIndex, NodeSet, SegmentKey, Span32, UnixMillis};

/// [`Inline::low_bits`] holds the confirmations of the first seven nodes, and above them the lowest bit of the step.
const LOW_ROWS: u8 = 0x7f;
const STEP_SHIFT: u32 = 7;

/// A time in milliseconds after a base, or one of two sentinel values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Offset(i32);

impl Offset {
    const NEVER: Offset = Offset(-1);
    /// Stands for the job's expiry time, so that a long time to live needs no base of its own.
    const EXPIRY: Offset = Offset(-2);

    /// Returns a base that covers `at` and the following 21 days. The base changes only every three days, so that jobs
    /// can share it.
    #[inline(always)]
    fn base_for(at: UnixMillis) -> u64 {
        // Rounds down to a multiple of 2^28 ms, which is about three days.
        at.0 >> 28 << 28
    }

    /// Returns `None` if `at` is before `base`, or too far after it.
    #[inline(always)]
    fn new(base: u64, at: UnixMillis) -> Option<Offset> {
        if at.is_never() {
            return Some(Offset::NEVER);
        }
        i32::try_from(at.0.wrapping_sub(base)).ok().map(Offset)
    }

    /// Returns a base that covers `at`, preferring `base`, and the offset of `at` from that base.
    #[inline(always)]
    fn with_base(base: u64, at: UnixMillis) -> (u64, Offset) {
        let own = Offset::base_for(at);
        Offset::new(base, at).map_or((own, Offset((at.0 - own) as i32)), |offset| (base, offset))
    }
}

/// The initial fields of a job record, unpacked.
pub(crate) struct NewJob {
    pub(crate) id: JobId,
    pub(crate) ctime: Ctime,
    pub(crate) queue: QueueId,
    pub(crate) body: JobBody,
    pub(crate) phase: Phase,
    pub(crate) flags: JobFlags,
    pub(crate) expires_at: UnixMillis,
    pub(crate) requeue_at: UnixMillis,
    pub(crate) delay: Span32,
    pub(crate) retry: Span32,
    pub(crate) replicate: u8,
    pub(crate) replicas: ReplicaSet,
    pub(crate) owner: NodeIndex,
    pub(crate) nacks: u16,
    pub(crate) additional_deliveries: u16,
}

impl NewJob {
    /// Returns an active job that this node owns, with no holders, no due time and no expiry.
    #[inline(always)]
    pub(crate) fn plain(id: JobId, ctime: Ctime, queue: QueueId, body: JobBody) -> NewJob {
        NewJob {
            id,
            ctime,
            queue,
            body,
            phase: Phase::Standby,
            flags: JobFlags::NONE,
            expires_at: UnixMillis::NEVER,
            requeue_at: UnixMillis::NEVER,
            delay: Span32::ZERO,
            retry: Span32::ZERO,
            replicate: 1,
            replicas: ReplicaSet::NONE,
            owner: NodeIndex::MYSELF,
            nacks: 0,
            additional_deliveries: 0,
        }
    }

    /// Builds the record with a profile that no other job shares.
    pub(crate) fn alone(self) -> Job {
        let now = self.ctime.millis();
        self.pack(now, SharedProfile::new)
    }

    /// Builds the record, which is not yet in a queue or the timer wheel. The time bases are chosen so that times from
    /// `now` on are cheapest to set.
    #[inline(always)]
    pub(super) fn pack(self, now: UnixMillis, share: impl FnOnce(Fields) -> SharedProfile) -> Job {
        let awake_base = Offset::base_for(now);
        let (requeue_base, requeue) = Offset::with_base(awake_base, self.requeue_at);
        let (low_bits, confirmed) = split_rows(self.replicas.confirmed());
        let (segment, segment_key) = match &self.body {
            JobBody::Spilled(at) => (at.segment, at.key),
            JobBody::Small(_) | JobBody::Shared(_) => (0, SegmentKey::NONE),
        };
        let profile = Profile {
            awake_base,
            requeue_base,
            holders: self.replicas.holders(),
            confirmed,
            retry: self.retry,
            term: 0,
            segment,
            segment_key,
            step: 0,
            nacks: self.nacks,
            additional_deliveries: self.additional_deliveries,
            owner: owner_code(Some(self.owner)),
            replicate: self.replicate,
        };
        let life = self.expires_at.0.wrapping_sub(self.ctime.millis().0);
        let profile = share(Fields { life, delay: self.delay, profile });
        Job {
            id: self.id,
            ctime: self.ctime,
            links: Links::NONE,
            ticket: Job::NO_TICKET,
            phase: self.phase,
            ownership: OwnerBits::NONE,
            flags: self.flags,
            content: Content::new(Inline { low_bits, awake: Offset::NEVER.0.to_ne_bytes() }, self.body),
            profile,
            requeue,
            queue: self.queue,
        }
    }
}

/// Splits a node set into the bits that the record stores and the rest, which the profile stores.
#[inline(always)]
fn split_rows(nodes: NodeSet) -> (u8, NodeSet) {
    (nodes.bits() as u8 & LOW_ROWS, nodes.without(NodeSet::from_bits(LOW_ROWS.into())))
}

impl Job {
    /// The body that the producer supplied.
    #[inline(always)]
    pub(crate) fn body(&self) -> BodyView<'_> {
        self.content.body(&self.profile)
    }

    /// The time at which the job is removed, whether or not it was acknowledged.
    #[inline(always)]
    pub(crate) fn expires_at(&self) -> UnixMillis {
        UnixMillis(self.ctime.millis().0.wrapping_add(self.profile.life()))
    }

    /// The time at which the job is queued or requeued unless it is acknowledged first. NEVER means not automatically.
    #[inline(always)]
    pub(crate) fn requeue_at(&self) -> UnixMillis {
        self.time(self.profile.requeue_base, self.requeue)
    }

    /// The time at which the job's timer fires, or NEVER if the job is not in the timer wheel. Only the wheel writes
    /// it.
    #[inline(always)]
    pub(crate) fn awake_at(&self) -> UnixMillis {
        self.time(self.profile.awake_base, self.awake())
    }

    /// Whether the job is in the timer wheel.
    #[inline(always)]
    pub(crate) fn has_timer(&self) -> bool {
        self.awake() != Offset::NEVER
    }

    /// Sets [`Job::awake_at`] to NEVER, and returns what it was.
    #[inline(always)]
    pub(super) fn take_awake_at(&mut self) -> UnixMillis {
        let at = self.awake_at();
        self.content.inline_mut().awake = Offset::NEVER.0.to_ne_bytes();
        at
    }

    #[inline(always)]
    fn awake(&self) -> Offset {
        Offset(i32::from_ne_bytes(self.content.inline().awake))
    }

    /// Converts an offset from `base`, or a sentinel, to a time.
    #[inline(always)]
    fn time(&self, base: u64, offset: Offset) -> UnixMillis {
        if offset.0 >= 0 {
            UnixMillis(base.wrapping_add(offset.0 as u64))
        } else if offset == Offset::NEVER {
            UnixMillis::NEVER
        } else {
            self.expires_at()
        }
    }

    /// The delay before the job is first queued, as specified.
    #[inline(always)]
    pub(crate) fn delay(&self) -> Span32 {
        self.profile.delay()
    }

    /// The time after which the job is requeued. Zero means at-most-once delivery.
    #[inline(always)]
    pub(crate) fn retry(&self) -> Span32 {
        self.profile.retry
    }

    /// The requested number of replicas. A cluster has fewer nodes than a `u8` can count.
    #[inline(always)]
    pub(crate) fn replicate(&self) -> u8 {
        self.profile.replicate
    }

    /// The nodes that may hold a replica, and those that have confirmed theirs.
    #[inline(always)]
    pub(crate) fn replicas(&self) -> ReplicaSet {
        let low = NodeSet::from_bits((self.content.inline().low_bits & LOW_ROWS).into());
        ReplicaSet::new(self.profile.holders, low.union(self.profile.confirmed))
    }

    /// How often a worker has returned the job with NACK.
    #[inline(always)]
    pub(crate) fn nacks(&self) -> u16 {
        self.profile.nacks
    }

    /// How often the job was requeued without a NACK, as far as this node knows.
    #[inline(always)]
    pub(crate) fn additional_deliveries(&self) -> u16 {
        self.profile.additional_deliveries
    }

    /// The step within the owner's term. For an ended job, this is the code of the end reason.
    #[inline(always)]
    pub(crate) fn step(&self) -> u16 {
        self.profile.step | u16::from(self.content.inline().low_bits >> STEP_SHIFT)
    }
}

/// Mutable access to a job and to the profile table, for changes that may need a different profile.
pub(crate) struct JobMut<'a> {
    pub(super) job: &'a mut Job,
    pub(super) profiles: &'a mut Profiles,
}

impl JobMut<'_> {
    #[inline(always)]
    pub(super) fn set_requeue_at(&mut self, at: UnixMillis) {
        self.job.requeue = match Offset::new(self.profile.requeue_base, at) {
            Some(offset) => offset,
            None => rebase(self.job, self.profiles, at, |profile, base| profile.requeue_base = base),
        };
    }

    #[inline(always)]
    pub(super) fn set_awake_at(&mut self, at: UnixMillis) {
        let offset = match Offset::new(self.profile.awake_base, at) {
            Some(offset) => offset,
            None => rebase(self.job, self.profiles, at, |profile, base| profile.awake_base = base),
        };
        self.content.inline_mut().awake = offset.0.to_ne_bytes();
    }

    /// Sets [`Job::nacks`] and [`Job::additional_deliveries`].
    #[inline]
    pub(crate) fn set_counters(&mut self, nacks: u16, additional_deliveries: u16) {
        if (self.nacks(), self.additional_deliveries()) != (nacks, additional_deliveries) {
            self.change(move |profile| {
                (profile.nacks, profile.additional_deliveries) = (nacks, additional_deliveries)
            });
        }
    }

    #[inline(always)]
    pub(super) fn set_holders(&mut self, holders: NodeSet) {
        if self.holders() != holders {
            self.change(move |profile| profile.holders = holders);
        }
    }

    #[inline(always)]
    pub(super) fn set_confirmed(&mut self, confirmed: NodeSet) {
        let (low, high) = split_rows(confirmed);
        let bits = &mut self.content.inline_mut().low_bits;
        *bits = *bits & !LOW_ROWS | low;
        // The braces copy the field, because a field of a packed struct cannot be borrowed.
        if high != { self.profile.confirmed } {
            self.change(move |profile| profile.confirmed = high);
        }
    }

    /// Sets the term and the step. The step's lowest bit goes into the record, and the rest into the profile.
    #[inline(always)]
    pub(super) fn set_version(&mut self, term: u32, step: u16) {
        let bits = &mut self.content.inline_mut().low_bits;
        *bits = *bits & LOW_ROWS | (step as u8) << STEP_SHIFT;
        if (self.profile.term, self.profile.step) != (term, step & !1) {
            self.change(move |profile| (profile.term, profile.step) = (term, step & !1));
        }
    }

    #[inline(always)]
    pub(super) fn set_owner_code(&mut self, owner: u8) {
        if self.profile.owner != owner {
            self.change(move |profile| profile.owner = owner);
        }
    }

    pub(super) fn raise_replicate(&mut self, replicate: u8) {
        if self.profile.replicate < replicate {
            self.change(move |profile| profile.replicate = replicate);
        }
    }

    /// Replaces the body. The caller must update the memory accounting. A body in memory ignores the segment in the
    /// profile.
    #[inline]
    pub(super) fn set_body(&mut self, body: JobBody) {
        if let JobBody::Spilled(at) = body {
            self.change(move |profile| (profile.segment, profile.segment_key) = (at.segment, at.key));
        }
        self.job.content = Content::new(*self.content.inline(), body);
    }

    /// Gives the job a changed copy of its profile.
    #[inline(always)]
    fn change(&mut self, change: impl FnOnce(&mut Profile)) {
        self.profiles.change(&mut self.job.profile, change);
    }
}

/// Returns the offset for a time that is out of range of its base. Changes the base unless the time is the job's
/// expiry.
#[cold]
#[inline(never)]
fn rebase(job: &mut Job, profiles: &mut Profiles, at: UnixMillis, set_base: fn(&mut Profile, u64)) -> Offset {
    if at == job.expires_at() {
        return Offset::EXPIRY;
    }
    let (base, offset) = Offset::with_base(Offset::base_for(at), at);
    profiles.change(&mut job.profile, |profile| set_base(profile, base));
    offset
}

impl Deref for JobMut<'_> {
    type Target = Job;

    #[inline(always)]
    fn deref(&self) -> &Job {
        self.job
    }
}

impl DerefMut for JobMut<'_> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Job {
        self.job
    }
}

/// Restricted mutable access to a job for the layers above the store: its flags, counters and pending actions.
pub(crate) struct Marks<'a>(pub(super) JobMut<'a>);

impl Marks<'_> {
    #[inline(always)]
    pub(crate) fn flags_mut(&mut self) -> &mut JobFlags {
        &mut self.0.flags
    }

    /// Sets or clears a pending action. Returns whether it was set before.
    #[inline(always)]
    pub(crate) fn set_todo(&mut self, todo: Todo, is_set: bool) -> bool {
        self.0.set_todo(todo, is_set)
    }

    pub(crate) fn set_counters(&mut self, nacks: u16, additional_deliveries: u16) {
        self.0.set_counters(nacks, additional_deliveries);
    }

    /// Sets [`Job::may_have_fanned_out`] for a topic job.
    pub(crate) fn mark_possible_fan_out(&mut self) {
        self.set_counters(self.nacks().max(1), self.additional_deliveries());
    }
}

impl Deref for Marks<'_> {
    type Target = Job;

    #[inline(always)]
    fn deref(&self) -> &Job {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::engine::store::job::tests::plain;
    use crate::engine::store::job_table::JobTable;
    use crate::types::{EndReason, Millis, SpilledBody};

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    #[test]
    fn the_usual_life_of_a_job_needs_one_profile() {
        for days in [1, 20_000] {
            let (mut jobs, expires_at) = (JobTable::new(1), NOW + Millis::from_secs(days * 86_400));
            let [index, _] = [1, 2].map(|number| {
                let job = jobs.build(NewJob { expires_at, ..plain(number, Ctime::at(NOW).0) }, NOW);
                jobs.insert(job)
            });
            let before = jobs.profile_bytes();
            let mut job = jobs.edit(index);
            job.set_awake_at(expires_at);
            job.set_confirmed(NodeSet::from_bits(0b101_0001));
            job.set_requeue_at(NOW + Millis::from_secs(21 * 86_400));
            job.set_awake_at(NOW);
            job.set_version(0, 1);
            job.set_version(0, EndReason::code(Some(EndReason::Acknowledged)).into());
            job.set_requeue_at(UnixMillis::NEVER);
            job.set_body(JobBody::copied(b""));
            assert_eq!(jobs.profile_bytes(), before);
        }
    }

    fn time() -> impl Strategy<Value = UnixMillis> {
        let base = Offset::base_for(NOW);
        let edges = vec![0, base, NOW.0, base + (1 << 31), base + (1 << 32), 1 << 63, u64::MAX - 2];
        let near = (prop::sample::select(edges), -2..=2i64).prop_map(|(at, by)| at.wrapping_add_signed(by));
        prop_oneof![4 => near, 1 => any::<u64>()].prop_map(UnixMillis)
    }

    fn body(kind: u8, number: u32) -> JobBody {
        let key = SegmentKey((kind == 3).then_some([number as u8, 2, 3]));
        match kind {
            0 => JobBody::copied(&number.to_le_bytes()),
            1 => JobBody::copied(&[number as u8; 3000]),
            _ => JobBody::Spilled(SpilledBody { segment: number, offset: !number, len: u32::MAX, key }),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(256)))]
        #[test]
        fn every_value_is_kept_exactly(
            (now, ctime, expires_at, first) in (time(), time(), time(), time()),
            changes in prop::collection::vec((time(), time(), any::<(u64, u32, u16)>(), 0..4u8), 1..20),
        ) {
            let mut jobs = JobTable::new(1);
            let job = jobs.build(NewJob { expires_at, requeue_at: first, body: body(3, 9), ..plain(1, ctime.0) }, now);
            prop_assert_eq!((job.requeue_at(), job.awake_at()), (first, UnixMillis::NEVER));
            prop_assert_eq!(job.body().spilled(), body(3, 9).view().spilled());
            let index = jobs.insert(job);
            for (awake, requeue, (rows, number, step), kind) in changes {
                let (mut job, nodes) = (jobs.edit(index), NodeSet::from_bits(rows));
                job.set_awake_at(awake);
                job.set_requeue_at(requeue);
                job.set_version(number, step);
                job.set_confirmed(nodes);
                job.set_body(body(kind, number));
                prop_assert_eq!((job.awake_at(), job.requeue_at(), job.expires_at()), (awake, requeue, expires_at));
                prop_assert_eq!(job.has_timer(), !awake.is_never());
                prop_assert_eq!((job.term(), job.step(), job.replicas().confirmed()), (number, step, nodes));
                let expected = body(kind, number);
                prop_assert_eq!(job.body().bytes(), expected.view().bytes());
                prop_assert_eq!(jobs.audit(), Ok(()));
            }
        }
    }
}
