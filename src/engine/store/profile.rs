//! Interns the job fields that the jobs of one producer typically have in common, so that they are stored once.
//!
//! A job record points to its spans (time to live and delay), and the spans point to a profile (all other shared
//! fields). Both are immutable and copy-on-write: a job that changes gets new ones, which it shares with the jobs that
//! changed in the same way. The spans are separate because each job with a due time may need its own.
//!
//! `audit` checks that each set of spans counts the jobs in the table that point to it, and that each profile counts
//! the spans that have such jobs.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::lifecycle::ownership::owner_code;
use super::pool::{Hint, Pool, Pooled, Users};
use crate::types::{NodeIndex, NodeSet, SegmentKey, Span32};

/// The fields of a job that do not fit into its record. `job_fields.rs` packs and unpacks them.
///
/// Packed, so that the count of users fits into the same heap block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C, packed(4))]
pub(super) struct Profile {
    /// The bases from which the record's two time offsets count.
    pub(super) awake_base: u64,
    pub(super) requeue_base: u64,
    pub(super) holders: NodeSet,
    /// Excludes the first seven nodes, whose confirmations the record stores.
    pub(super) confirmed: NodeSet,
    pub(super) retry: Span32,
    pub(super) term: u32,
    /// The segment file that holds the body, if it is spilled.
    pub(super) segment: u32,
    pub(super) segment_key: SegmentKey,
    /// Excludes the lowest bit, which the record stores.
    pub(super) step: u16,
    pub(super) nacks: u16,
    pub(super) additional_deliveries: u16,
    pub(super) owner: u8,
    pub(super) replicate: u8,
}

impl Profile {
    /// Whether this node owns the job, and the job is to be retried although it has a single replica.
    #[inline(always)]
    fn is_unreplicated(&self) -> bool {
        self.replicate <= 1 && self.owner == owner_code(Some(NodeIndex::MYSELF)) && !{ self.retry }.is_zero()
    }
}

/// A profile, with the number of spans that use it.
#[derive(Debug)]
struct CountedProfile {
    profile: Profile,
    spans: Users,
    /// Replaces the address in hashes, so that the cache is deterministic.
    serial: u32,
}

impl PartialEq for CountedProfile {
    fn eq(&self, other: &CountedProfile) -> bool {
        self.profile == other.profile
    }
}

impl Eq for CountedProfile {}

impl Hash for CountedProfile {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.profile.hash(state);
    }
}

impl Pooled for CountedProfile {
    #[inline(always)]
    fn users(&self) -> &Users {
        &self.spans
    }
}

/// A pointer to a profile, which is compared by identity instead of by value.
#[derive(Debug)]
struct ByAddress(Arc<CountedProfile>);

impl PartialEq for ByAddress {
    fn eq(&self, other: &ByAddress) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for ByAddress {}

impl Hash for ByAddress {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.serial.hash(state);
    }
}

/// A job's time to live in milliseconds (`life`) and its delay, with the number of jobs that use them.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Spans {
    life: u64,
    delay: Span32,
    profile: ByAddress,
    jobs: Users,
}

impl Pooled for Spans {
    #[inline(always)]
    fn users(&self) -> &Users {
        &self.jobs
    }
}

const _: () = assert!(Spans::BYTES == 48 && CountedProfile::BYTES == 96);

/// All values of a [`SharedProfile`], unpacked.
#[derive(Clone, Copy)]
pub(super) struct Fields {
    /// Milliseconds from the creation to the expiry, modulo 2⁶⁴.
    pub(super) life: u64,
    pub(super) delay: Span32,
    pub(super) profile: Profile,
}

impl Fields {
    #[inline(always)]
    fn matches(&self, spans: &Spans) -> bool {
        (spans.life, spans.delay) == (self.life, self.delay) && spans.profile.0.profile == self.profile
    }

    fn spans(&self, serial: u32, share: impl FnOnce(CountedProfile) -> Arc<CountedProfile>) -> Spans {
        let profile =
            ByAddress(share(CountedProfile { profile: self.profile, spans: Users::default(), serial }));
        Spans { life: self.life, delay: self.delay, profile, jobs: Users::default() }
    }
}

/// A pointer to spans and their profile.
#[derive(Debug)]
pub(super) struct SharedProfile(Arc<Spans>);

impl SharedProfile {
    /// The extra memory of a job whose delay or time to live no other job shares.
    pub(super) const SPANS_BYTES: usize = Spans::BYTES;

    /// Creates a profile that is not shared.
    pub(super) fn new(fields: Fields) -> SharedProfile {
        SharedProfile(Arc::new(fields.spans(0, Arc::new)))
    }

    #[inline(always)]
    pub(super) fn life(&self) -> u64 {
        self.0.life
    }

    #[inline(always)]
    pub(super) fn delay(&self) -> Span32 {
        self.0.delay
    }
}

impl std::ops::Deref for SharedProfile {
    type Target = Profile;

    #[inline(always)]
    fn deref(&self) -> &Profile {
        &self.0.profile.0.profile
    }
}

/// The spans and profiles of the jobs in a table.
pub(super) struct Profiles {
    spans: Pool<Spans>,
    profiles: Pool<CountedProfile>,
    /// Cache hints: the spans of the last new job and of the last changed job, and the last profile used.
    last_new: Hint,
    last_changed: Hint,
    last_profile: Hint,
    serial: u32,
    /// The number of jobs whose profile [`Profile::is_unreplicated`].
    unreplicated: u64,
}

impl Profiles {
    pub(super) fn new(seed: u64) -> Profiles {
        let none = Hint::default();
        Profiles {
            spans: Pool::new(seed),
            profiles: Pool::new(seed),
            last_new: none,
            last_changed: none,
            last_profile: none,
            serial: 0,
            unreplicated: 0,
        }
    }

    pub(super) fn unreplicated(&self) -> u64 {
        self.unreplicated
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.spans.bytes().wrapping_add(self.profiles.bytes())
    }

    /// Returns the shared profile for a job that is not in the table yet.
    #[inline(always)]
    pub(super) fn for_new_job(&mut self, fields: Fields) -> SharedProfile {
        match self.spans.at(self.last_new) {
            Some(last) if fields.matches(last) => SharedProfile(last.clone()),
            _ => self.share(&fields, true),
        }
    }

    /// Gives a job in the table a changed copy of its profile.
    #[inline(never)]
    pub(super) fn change(&mut self, of_job: &mut SharedProfile, change: impl FnOnce(&mut Profile)) {
        let mut fields = Fields { life: of_job.life(), delay: of_job.delay(), profile: **of_job };
        change(&mut fields.profile);
        self.replace(of_job, &fields);
    }

    /// Points a job in the table at the spans and profile for `fields`, and updates the user counts.
    fn replace(&mut self, of_job: &mut SharedProfile, fields: &Fields) {
        let next = match self.spans.at(self.last_changed) {
            Some(last) if fields.matches(last) => SharedProfile(last.clone()),
            _ => self.share(fields, false),
        };
        self.retain(&next);
        self.release(&std::mem::replace(of_job, next));
    }

    /// Interns `fields`. `is_new` selects the hint to update: that for new jobs, or that for changed ones.
    #[inline(never)]
    fn share(&mut self, fields: &Fields, is_new: bool) -> SharedProfile {
        self.serial = self.serial.wrapping_add(1);
        let spans = fields.spans(self.serial, |counted| match self.profiles.at(self.last_profile) {
            Some(last) if **last == counted => last.clone(),
            _ => self.profiles.share(counted, &mut self.last_profile),
        });
        SharedProfile(
            self.spans.share(spans, if is_new { &mut self.last_new } else { &mut self.last_changed }),
        )
    }

    /// Counts a job that enters the table.
    #[inline(always)]
    pub(super) fn retain(&mut self, of_job: &SharedProfile) {
        self.unreplicated = self.unreplicated.wrapping_add(of_job.is_unreplicated().into());
        if self.spans.retain(&of_job.0) {
            self.profiles.retain(&of_job.0.profile.0);
        }
    }

    /// Uncounts a job that leaves the table.
    #[inline(always)]
    pub(super) fn release(&mut self, of_job: &SharedProfile) {
        self.unreplicated = self.unreplicated.wrapping_sub(of_job.is_unreplicated().into());
        if self.spans.release(&of_job.0) {
            self.profiles.release(&of_job.0.profile.0);
        }
    }

    /// Empties both pools. The job table must be empty.
    pub(super) fn clear(&mut self) {
        self.spans.clear();
        self.profiles.clear();
        self.unreplicated = 0;
    }

    /// Checks the user counts. `of_jobs` must yield the profile of each job in the table.
    pub(super) fn audit<'a>(
        &'a self,
        of_jobs: impl Iterator<Item = &'a SharedProfile>,
    ) -> Result<(), String> {
        let mut unreplicated = 0;
        let of_jobs = of_jobs.inspect(|of_job| unreplicated += u64::from(of_job.is_unreplicated()));
        let spans = self.spans.audit(of_jobs.map(|of_job| &*of_job.0))?;
        if unreplicated != self.unreplicated {
            return Err(format!(
                "{unreplicated} jobs have one replica, but {} are counted",
                self.unreplicated
            ));
        }
        self.profiles.audit(spans.into_iter().map(|spans| &*spans.profile.0)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::runtime::handles::JobIndex;
    use crate::engine::store::job::tests::plain;
    use crate::engine::store::job_fields::NewJob;
    use crate::engine::store::job_table::{JobTable, SlotChoice};
    use crate::types::{Ctime, Millis, UnixMillis};

    const SPANS: usize = Spans::BYTES;
    const PROFILE: usize = CountedProfile::BYTES;
    const BOTH: usize = SPANS + PROFILE;
    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    /// Adds a job that is created `number` milliseconds after the first.
    fn add(jobs: &mut JobTable, number: u32, ttl: u64) -> JobIndex {
        let now = NOW + Millis(number.into());
        let job =
            jobs.build(NewJob { expires_at: now + Millis(ttl), ..plain(number, Ctime::at(now).0) }, now);
        jobs.insert(job)
    }

    fn in_use(jobs: &JobTable) -> usize {
        jobs.audit().unwrap();
        jobs.profile_bytes()
    }

    #[test]
    fn alike_jobs_share_a_profile_in_any_order() {
        let mut jobs = JobTable::new(1);
        for number in 0..20_000 {
            add(&mut jobs, number, u64::from(number * 7 % 3600));
        }
        assert_eq!(in_use(&jobs), 3600 * SPANS + PROFILE);
    }

    #[test]
    fn a_change_leaves_other_jobs_alone_and_equal_changes_share_again() {
        let mut jobs = JobTable::new(1);
        let [a, b, c] = [0, 1, 2].map(|number| add(&mut jobs, number, 1000));
        jobs.edit(a).set_counters(1, 0);
        assert_eq!((jobs[a].nacks(), jobs[b].nacks(), in_use(&jobs)), (1, 0, 2 * BOTH));
        jobs.edit(b).set_counters(1, 0);
        assert_eq!(in_use(&jobs), 2 * BOTH);
        jobs.edit(c).set_counters(1, 0);
        assert_eq!(in_use(&jobs), BOTH);
        assert_eq!(jobs[c].expires_at(), NOW + Millis(1002));
    }

    #[test]
    fn distinct_spans_count_until_their_jobs_leave() {
        let mut jobs = JobTable::new(1);
        let all: Vec<_> = (0..20_000).map(|number| add(&mut jobs, number, number.into())).collect();
        assert_eq!(in_use(&jobs), 20_000 * SPANS + PROFILE, "also those that the cache has dropped");
        for job in &all[1..] {
            jobs.remove(*job);
        }
        assert_eq!(in_use(&jobs), BOTH);
        jobs.clear();
        assert_eq!(in_use(&jobs), 0);
    }

    #[test]
    fn a_job_that_the_table_refuses_does_not_count() {
        let mut jobs = JobTable::new(1);
        add(&mut jobs, 1, 1000);
        let again = jobs.build(plain(1, 1), NOW);
        assert!(jobs.try_insert(again, SlotChoice::Any).is_err());
        assert_eq!(in_use(&jobs), BOTH);
    }
}
