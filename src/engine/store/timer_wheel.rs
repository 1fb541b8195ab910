//! The timers of all jobs. Each job has at most one, which fires when the job next needs attention.
//!
//! This is a hierarchical timer wheel with seven levels of 64 slots over absolute milliseconds. Level 0 has a slot for
//! each millisecond of the 64 that contain the wheel's time, level 1 a slot for each 64 of 4,096, and so on. A time
//! belongs to the level of the highest six-bit digit in which it differs from the wheel's time. Times that differ above
//! the seventh digit (beyond 2⁴² ms, 139 years) wait in a separate list.
//!
//! Slots are intrusive lists, linked through the job records. Timers therefore need no extra memory, and setting or
//! cancelling one changes only the record and its neighbours. A record's slot can be computed from its time and the
//! wheel's time, because the wheel's time never passes the start of an occupied slot, and until then the deciding
//! digits do not change.
//!
//! When the wheel's time reaches the start of a slot above level 0, the slot's jobs cascade into the levels below. Five
//! million jobs may share a slot, so this is incremental: the whole list becomes the *unsorted* list in one move, and
//! each call of `pop_due` cascades a bounded number. Nothing is popped until that list is empty, because it may contain
//! the earliest time, and meanwhile `next_deadline` asks for another call. Timers in the unsorted list can be set and
//! cancelled as usual. Only a job at an end of a list needs to know its list, and it is compared with the ends of the
//! unsorted list first.
//!
//! What `audit` checks:
//! * the jobs in the lists are those whose `awake_at` is not NEVER, and they are counted;
//! * each is in the slot that follows from its time, or in the unsorted list, and links agree both ways;
//! * the occupancy bits tell which slots hold jobs;
//! * no job's time is before the wheel's.

use super::job::Links;
use super::job_table::JobTable;
use crate::engine::runtime::JobIndex;
use crate::types::UnixMillis;

const LEVELS: usize = 7;
const DIGIT_BITS: usize = 6;
const SLOTS: usize = 1 << DIGIT_BITS;
const WHEEL_BITS: usize = LEVELS * DIGIT_BITS;

/// The index of the overflow list for times beyond the last level. It follows the lists of all slots.
const FAR: usize = LEVELS * SLOTS;
/// The index of the list of jobs that are being cascaded.
const UNSORTED: usize = FAR + 1;
const LISTS: usize = UNSORTED + 1;

/// How many jobs one call of `pop_due` cascades into lower levels.
///
/// Each may cost a few cache misses, so this bounds how long a call delays clients. A smaller number would slow
/// catching up, because each call goes through the event loop. Tests use a small one, to interrupt cascades often.
const CASCADED_PER_CALL: usize = if cfg!(test) { 3 } else { 512 };

/// The timer wheel of all jobs.
pub(crate) struct TimerWheel {
    /// The wheel's time in milliseconds: not after any job's time, and never after the latest `now`.
    time: u64,
    /// For each level, which slots hold jobs.
    occupied: [u64; LEVELS],
    lists: Box<[List; LISTS]>,
    len: usize,
}

/// The ends of a doubly linked list of jobs in insertion order.
#[derive(Clone, Copy)]
struct List {
    first: u32,
    last: u32,
}

impl List {
    const EMPTY: List = List { first: Links::END, last: Links::END };

    const fn is_empty(self) -> bool {
        self.first == Links::END
    }
}

impl TimerWheel {
    /// An empty wheel.
    pub(crate) fn new(now: UnixMillis) -> TimerWheel {
        TimerWheel { time: now.0, occupied: [0; LEVELS], lists: Box::new([List::EMPTY; LISTS]), len: 0 }
    }

    /// How many jobs are in the wheel.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Sets the job's timer to `at`, replacing any earlier timer. NEVER cancels it.
    ///
    /// A time before the wheel's time is raised to it, so the job is due at once. The caller's current time is never
    /// before the wheel's.
    pub(crate) fn set(&mut self, jobs: &mut JobTable, job: JobIndex, at: UnixMillis) {
        if at.is_never() {
            return self.cancel(jobs, job);
        }
        let at = UnixMillis(at.0.max(self.time));
        if jobs[job].has_timer() {
            if self.list_index_of(jobs[job].awake_at().0) == self.list_index_of(at.0) {
                // The job stays in the same slot, or is in the unsorted list, where the cascade will use the new time.
                jobs.edit(job).set_awake_at(at);
                return;
            }
            self.unlink(jobs, job);
        }
        self.link(jobs, job, at);
    }

    /// Cancels the job's timer, if it has one.
    pub(crate) fn cancel(&mut self, jobs: &mut JobTable, job: JobIndex) {
        if jobs[job].has_timer() {
            self.unlink(jobs, job);
        }
    }

    /// Removes and returns a due job with the earliest time. Within one millisecond, jobs usually come in the order in
    /// which they were set. `now` must not be earlier than in the last call.
    ///
    /// Also returns `None` if a cascade needs more than one call. `next_deadline` is then not after `now`, and the next
    /// call continues the cascade.
    pub(crate) fn pop_due(&mut self, jobs: &mut JobTable, now: UnixMillis) -> Option<JobIndex> {
        let mut budget = CASCADED_PER_CALL;
        loop {
            self.cascade(jobs, &mut budget);
            if !self.lists[UNSORTED].is_empty() {
                return None;
            }
            let Some((begin, list_index)) = self.earliest().filter(|(begin, _)| *begin <= now.0) else {
                self.time = self.time.max(now.0);
                return None;
            };
            self.time = begin;
            // A slot of level 0 is one millisecond, so its jobs are due. Any other slot must be cascaded first.
            if list_index < SLOTS {
                return Some(self.take_first(jobs, list_index).0);
            }
            self.lists[UNSORTED] = self.lists[list_index];
            self.empty(list_index);
        }
    }

    /// Returns when `pop_due` must next be called: the earliest timer, or the start of the slot that contains it. The
    /// result may be early, but is never late.
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        if !self.lists[UNSORTED].is_empty() {
            return Some(UnixMillis(self.time));
        }
        self.earliest().map(|(begin, _)| UnixMillis(begin))
    }

    /// Removes all timers without updating the job records. The caller must remove or reset those too.
    pub(crate) fn clear(&mut self) {
        *self = TimerWheel::new(UnixMillis(self.time));
    }

    /// Returns the start time and the index of the earliest occupied slot. A lower level is always earlier, because its
    /// times agree with the wheel's time in a digit in which those of higher levels are greater.
    fn earliest(&self) -> Option<(u64, usize)> {
        for (level, occupied) in self.occupied.iter().enumerate() {
            if *occupied != 0 {
                let slot = occupied.trailing_zeros() as usize;
                let shift = level * DIGIT_BITS;
                // The digits of the wheel's time above this level.
                let above = self.time >> (shift + DIGIT_BITS) << (shift + DIGIT_BITS);
                return Some((above | (slot as u64) << shift, level * SLOTS + slot));
            }
        }
        // The overflow list is cascaded when the next span of 2⁴² ms begins. It holds a time in a later span, so the
        // addition cannot overflow.
        let next_span = || ((self.time >> WHEEL_BITS) + 1) << WHEEL_BITS;
        (!self.lists[FAR].is_empty()).then(|| (next_span(), FAR))
    }

    /// Returns the index of the list for `at`, which must not be before the wheel's time.
    fn list_index_of(&self, at: u64) -> usize {
        // With the lowest digit set, times that differ nowhere are on level 0 as well.
        let differing = (at ^ self.time) | (SLOTS as u64 - 1);
        let level = differing.ilog2() as usize / DIGIT_BITS;
        if level >= LEVELS {
            return FAR;
        }
        level * SLOTS + (at >> (level * DIGIT_BITS)) as usize % SLOTS
    }

    /// Moves up to `budget` jobs from the unsorted list into their slots, and deducts them from `budget`.
    fn cascade(&mut self, jobs: &mut JobTable, budget: &mut usize) {
        while *budget > 0 && !self.lists[UNSORTED].is_empty() {
            let (job, at) = self.take_first(jobs, UNSORTED);
            self.link(jobs, job, at);
            *budget -= 1;
        }
    }

    /// Appends the job to the list of this time.
    fn link(&mut self, jobs: &mut JobTable, job: JobIndex, at: UnixMillis) {
        let list_index = self.list_index_of(at.0);
        let list = &mut self.lists[list_index];
        let last = std::mem::replace(&mut list.last, job.0);
        if last == Links::END {
            list.first = job.0;
            if list_index < FAR {
                self.occupied[list_index / SLOTS] |= 1 << (list_index % SLOTS);
            }
        } else {
            jobs.job_mut(JobIndex(last)).links.next = job.0;
        }
        let mut record = jobs.edit(job);
        record.links = Links { prev: last, next: Links::END };
        record.set_awake_at(at);
        self.len += 1;
    }

    /// Removes the first job of a non-empty list. Faster than `unlink`, because the list is known.
    fn take_first(&mut self, jobs: &mut JobTable, list_index: usize) -> (JobIndex, UnixMillis) {
        let job = JobIndex(self.lists[list_index].first);
        let record = jobs.job_mut(job);
        let at = record.take_awake_at();
        let next = std::mem::replace(&mut record.links, Links::NONE).next;
        if next == Links::END {
            self.empty(list_index);
        } else {
            self.lists[list_index].first = next;
            jobs.job_mut(JobIndex(next)).links.prev = Links::END;
        }
        self.len -= 1;
        (job, at)
    }

    fn unlink(&mut self, jobs: &mut JobTable, job: JobIndex) {
        let record = jobs.job_mut(job);
        let at = record.take_awake_at();
        let Links { prev, next } = std::mem::replace(&mut record.links, Links::NONE);
        if prev != Links::END {
            jobs.job_mut(JobIndex(prev)).links.next = next;
        }
        if next != Links::END {
            jobs.job_mut(JobIndex(next)).links.prev = prev;
        }
        if prev == Links::END || next == Links::END {
            self.move_end(job, at, Links { prev, next });
        }
        self.len -= 1;
    }

    /// Updates the first or last pointer of the list at whose end `job` was.
    fn move_end(&mut self, job: JobIndex, at: UnixMillis, links: Links) {
        let unsorted = self.lists[UNSORTED];
        let is_unsorted = unsorted.first == job.0 || unsorted.last == job.0;
        let list_index = if is_unsorted { UNSORTED } else { self.list_index_of(at.0) };
        let list = &mut self.lists[list_index];
        if links.prev == Links::END {
            assert_eq!(list.first, job.0, "a job without predecessor is the first of its list");
            list.first = links.next;
        }
        if links.next == Links::END {
            assert_eq!(list.last, job.0, "a job without successor is the last of its list");
            list.last = links.prev;
        }
        if list.is_empty() {
            self.empty(list_index);
        }
    }

    /// Marks a list as empty.
    fn empty(&mut self, list_index: usize) {
        self.lists[list_index] = List::EMPTY;
        if list_index < FAR {
            self.occupied[list_index / SLOTS] &= !(1 << (list_index % SLOTS));
        }
    }

    /// Checks the invariants listed in the module comment.
    pub(crate) fn audit(&self, jobs: &JobTable) -> Result<(), String> {
        let mut len = 0;
        for list_index in 0..LISTS {
            len += self.audit_list(jobs, list_index)?;
        }
        let with_time = jobs.iter().filter(|(_, job)| job.has_timer()).count();
        if len != self.len || with_time != self.len {
            return Err(format!("{len} jobs in the lists, {with_time} with a time, {} counted", self.len));
        }
        Ok(())
    }

    fn audit_list(&self, jobs: &JobTable, list_index: usize) -> Result<usize, String> {
        let list = self.lists[list_index];
        if list_index < FAR
            && (self.occupied[list_index / SLOTS] >> (list_index % SLOTS) & 1 == 1) == list.is_empty()
        {
            return Err(format!("list {list_index}: the occupancy bit is wrong"));
        }
        let (mut len, mut prev, mut next) = (0, Links::END, list.first);
        while next != Links::END {
            let Some(job) = jobs.get(JobIndex(next)) else {
                return Err(format!("list {list_index}: slot {next} holds no job"));
            };
            if job.links.prev != prev || len > self.len {
                return Err(format!("list {list_index}: {} has a wrong predecessor", job.id));
            }
            let at = job.awake_at();
            if at.is_never()
                || at.0 < self.time
                || (list_index != UNSORTED && self.list_index_of(at.0) != list_index)
            {
                return Err(format!("list {list_index}: {} at {at:?} does not belong there", job.id));
            }
            (prev, next) = (next, job.links.next);
            len += 1;
        }
        if list.last != prev {
            return Err(format!("list {list_index}: ends with {prev}, not {}", list.last));
        }
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::engine::store::job::tests::sample;

    const START: u64 = 1_800_000_000_000;

    fn world(len: u32) -> (JobTable, TimerWheel) {
        let mut jobs = JobTable::new(1);
        (0..len).for_each(|n| assert_eq!(jobs.insert(sample(n, 1)), JobIndex(n)));
        (jobs, TimerWheel::new(UnixMillis(START)))
    }

    /// Pops all due jobs, and returns them with the number of calls that it took.
    fn pop_all(jobs: &mut JobTable, wheel: &mut TimerWheel, now: u64) -> (Vec<u32>, usize) {
        let (mut popped, mut calls) = (Vec::new(), 0);
        while wheel.next_deadline().is_some_and(|deadline| deadline.0 <= now) {
            popped.extend(wheel.pop_due(jobs, UnixMillis(now)).map(|job| job.0));
            calls += 1;
            assert!(calls < 10_000, "popping makes no progress");
        }
        assert_eq!(wheel.pop_due(jobs, UnixMillis(now)), None);
        (popped, calls)
    }

    #[test]
    fn a_job_is_due_at_its_millisecond_and_not_before() {
        for delay in [0, 1, 63, 64, 65, 4095, 4096, 300_000, 86_400_000, 1 << 41, 1 << 42, 5 << 42] {
            let (mut jobs, mut wheel) = world(1);
            let at = START + delay;
            wheel.set(&mut jobs, JobIndex(0), UnixMillis(at));
            assert!(pop_all(&mut jobs, &mut wheel, at - 1).0.is_empty(), "{delay} too early");
            assert_eq!(wheel.next_deadline(), Some(UnixMillis(at)), "exact when it is near");
            assert_eq!(pop_all(&mut jobs, &mut wheel, at).0, [0], "{delay}");
            assert_eq!((wheel.len(), wheel.next_deadline()), (0, None));
            assert!(jobs[JobIndex(0)].awake_at().is_never());
        }
    }

    #[test]
    fn a_timer_in_the_past_is_due_at_once() {
        let (mut jobs, mut wheel) = world(2);
        wheel.set(&mut jobs, JobIndex(0), UnixMillis(START + 10));
        wheel.set(&mut jobs, JobIndex(1), UnixMillis(0));
        assert_eq!(wheel.next_deadline(), Some(UnixMillis(START)));
        assert_eq!(pop_all(&mut jobs, &mut wheel, START).0, [1]);
    }

    #[test]
    fn jobs_of_one_millisecond_are_popped_in_the_order_in_which_they_were_set() {
        let (mut jobs, mut wheel) = world(9);
        for n in (0..9).rev() {
            wheel.set(&mut jobs, JobIndex(n), UnixMillis(START + 1_000_000));
        }
        let popped = pop_all(&mut jobs, &mut wheel, START + 1_000_000).0;
        assert_eq!(popped, [8, 7, 6, 5, 4, 3, 2, 1, 0], "also through several levels and batches");
    }

    #[test]
    fn a_deadline_of_never_cancels_and_cancel_is_idempotent() {
        let (mut jobs, mut wheel) = world(1);
        wheel.set(&mut jobs, JobIndex(0), UnixMillis(START + 5));
        wheel.set(&mut jobs, JobIndex(0), UnixMillis::NEVER);
        wheel.cancel(&mut jobs, JobIndex(0));
        assert_eq!((wheel.len(), wheel.next_deadline()), (0, None));
        wheel.audit(&jobs).unwrap();
    }

    #[test]
    fn one_call_cascades_a_bounded_number_of_jobs() {
        let (mut jobs, mut wheel) = world(100);
        (0..100).for_each(|n| wheel.set(&mut jobs, JobIndex(n), UnixMillis(START + 100_000)));
        // Each job passes at most the levels between that of 100 s and the lowest.
        let (popped, calls) = pop_all(&mut jobs, &mut wheel, START + 100_000);
        assert_eq!(popped.len(), 100);
        assert!(calls > 100 + 100 / CASCADED_PER_CALL, "{calls} calls: some were interrupted");
    }

    #[derive(Clone, Debug)]
    enum Op {
        Set(u32, i64),
        Never(u32),
        Cancel(u32),
        /// Only a few calls, as an engine with a small budget would make.
        PopSome(u64, usize),
        PopAll(u64),
        /// A driver that sleeps exactly until the deadline.
        FollowDeadline,
    }

    fn span() -> impl Strategy<Value = u64> {
        (0..45u32, any::<u64>()).prop_map(|(bits, random)| random & ((1 << bits) - 1))
    }

    fn op(jobs: u32) -> impl Strategy<Value = Op> {
        prop_oneof![
            12 => (0..jobs, span()).prop_map(|(job, ahead)| Op::Set(job, ahead as i64)),
            8 => (0..jobs, 0..300i64).prop_map(|(job, ahead)| Op::Set(job, ahead)),
            1 => (0..jobs, span()).prop_map(|(job, ago)| Op::Set(job, -(ago as i64))),
            1 => (0..jobs).prop_map(Op::Never),
            4 => (0..jobs).prop_map(Op::Cancel),
            4 => (span(), 1..5usize).prop_map(|(wait, calls)| Op::PopSome(wait >> 10, calls)),
            2 => span().prop_map(|wait| Op::PopAll(wait >> 5)),
            4 => Just(Op::FollowDeadline),
        ]
    }

    struct World {
        jobs: JobTable,
        wheel: TimerWheel,
        model: Vec<Option<u64>>,
        now: u64,
    }

    impl World {
        fn run(&mut self, op: Op) {
            match op {
                Op::Set(job, ahead) => {
                    let at = self.now.saturating_add_signed(ahead);
                    self.wheel.set(&mut self.jobs, JobIndex(job), UnixMillis(at));
                    let kept = self.jobs[JobIndex(job)].awake_at().0;
                    assert!(kept == at || at < kept && kept <= self.now, "{at} became {kept}");
                    self.model[job as usize] = Some(kept);
                }
                Op::Never(job) => {
                    self.wheel.set(&mut self.jobs, JobIndex(job), UnixMillis::NEVER);
                    self.model[job as usize] = None;
                }
                Op::Cancel(job) => {
                    self.wheel.cancel(&mut self.jobs, JobIndex(job));
                    self.model[job as usize] = None;
                }
                Op::PopSome(wait, calls) => {
                    self.now += wait;
                    for _ in 0..calls {
                        self.pop();
                    }
                }
                Op::PopAll(wait) => {
                    self.now += wait;
                    self.pop_all();
                }
                Op::FollowDeadline => {
                    let Some(deadline) = self.wheel.next_deadline() else { return };
                    self.now = self.now.max(deadline.0);
                    self.pop_all();
                }
            }
        }

        fn pop_all(&mut self) {
            let mut interrupted = 0;
            loop {
                if self.pop().is_none() {
                    interrupted += 1;
                    if self.wheel.next_deadline().is_none_or(|deadline| deadline.0 > self.now) {
                        break;
                    }
                }
                assert!(interrupted < 1_000, "no progress");
            }
            let due = self.model.iter().flatten().filter(|at| **at <= self.now).count();
            assert_eq!(due, 0, "still due after all was popped");
        }

        fn pop(&mut self) -> Option<JobIndex> {
            let job = self.wheel.pop_due(&mut self.jobs, UnixMillis(self.now))?;
            let at = self.model[job.0 as usize].take().expect("only jobs that were set are popped");
            assert!(at <= self.now, "popped at {} before its time {at}", self.now);
            assert!(self.model.iter().flatten().all(|other| *other >= at), "an earlier one is left");
            assert!(self.jobs[job].awake_at().is_never());
            Some(job)
        }

        fn check(&self) {
            assert_eq!(self.wheel.audit(&self.jobs), Ok(()));
            assert_eq!(self.wheel.len(), self.model.iter().flatten().count());
            let first = self.model.iter().flatten().min();
            let deadline = self.wheel.next_deadline();
            assert_eq!(deadline.is_some(), first.is_some());
            assert!(deadline.is_none_or(|deadline| deadline.0 <= *first.unwrap()), "late");
            for (n, at) in self.model.iter().enumerate() {
                assert_eq!(self.jobs[JobIndex(n as u32)].awake_at().0, at.unwrap_or(u64::MAX));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(512)))]
        #[test]
        fn the_wheel_behaves_like_a_sorted_list(ops in prop::collection::vec(op(24), 1..200)) {
            let (jobs, wheel) = world(24);
            let mut world = World { jobs, wheel, model: vec![None; 24], now: START };
            for op in ops {
                world.run(op);
                world.check();
            }
        }
    }
}
