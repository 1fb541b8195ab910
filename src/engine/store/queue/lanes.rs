//! The order of the jobs that wait in one queue: by creation time, then by ID.
//!
//! A *slot number* is a job's index in the job table. A *ticket* is a number in the job's record that says where in
//! these lanes the job is.
//!
//! Almost every job is the newest when it arrives, but requeued and imported jobs are not. There are therefore two
//! lanes. A *ring* takes the jobs that are newer than its last one, at a few nanoseconds per append and four bytes per
//! entry. A B-tree takes the *late* jobs. The front of the queue is the lesser of the two fronts.
//!
//! The ring is a double-ended queue of chunks of up to 508 slot numbers. A job's ticket encodes its chunk and its place
//! in that chunk, so a job that leaves from the middle (acknowledged, or taken by another node) clears its place at
//! once. There are thus no stale entries that reused slots, repeated queueing or wrapping counters could be confused
//! with. The holes that remain are cleaned up as follows:
//!
//! * When the holes of a chunk outnumber its jobs by a few, the chunk is compacted and its jobs get new tickets. The
//!   cost is amortized over the removals that made the holes.
//! * A chunk without jobs frees its memory. At either end it is removed. In the middle its 32-byte header stays,
//!   because chunks are found by number. When these headers cost more than a tree of all jobs would, the jobs of the
//!   first chunk move to the tree, so that the empty chunks behind it can be removed.
//!
//! No operation touches more than about two chunks' worth of jobs, however long the queue is.
//!
//! What `audit` checks:
//! * both lanes are in order, and the lengths right;
//! * tickets and places refer to each other;
//! * the first and the last place of the ring hold jobs, and holes are within their limits.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::iter;
use std::ops::{Deref, DerefMut};

use super::chunks::{Chunk, Chunks};
use crate::engine::runtime::JobIndex;
use crate::engine::store::heap::{block_bytes, tree_bytes};
use crate::engine::store::job::Job;
use crate::engine::store::job_table::JobTable;
use crate::types::{Ctime, JobId};

/// The number of jobs in a chunk, which then takes 2 KiB with the allocator's header. Tests use many small chunks.
const CHUNK_LEN: usize = if cfg!(test) { 8 } else { 508 };
/// The number of ticket bits that encode the place in the chunk.
const PLACE_BITS: u32 = 9;
/// The ticket of a job in the late lane.
const LATE: u32 = 1;
/// The offset added to a place in a ticket, so that chunk 0 avoids [`Job::NO_TICKET`] and [`LATE`].
const FIRST_PLACE: u32 = 2;

const _: () = assert!(CHUNK_LEN + FIRST_PLACE as usize <= 1 << PLACE_BITS);
const _: () = assert!(Job::NO_TICKET < FIRST_PLACE && LATE < FIRST_PLACE && LATE != Job::NO_TICKET);

/// Chunk numbers wrap around here; there are never as many chunks at a time.
const CHUNK_NUMBERS: u32 = 1 << (u32::BITS - PLACE_BITS);

/// Marks a place whose job has left. No job has this slot number.
const HOLE: u32 = u32::MAX;

/// How many more holes than jobs a chunk may have. This avoids repeatedly compacting the last few jobs of a chunk.
const HOLES_ALLOWED: usize = if cfg!(test) { 1 } else { 16 };

/// How many empty chunks may be kept in addition to two per job. Two cost about as much as a tree entry.
const EMPTY_CHUNKS_ALLOWED: u32 = if cfg!(test) { 2 } else { 64 };

/// The capacity that an empty ring keeps, so that a queue whose length hovers around zero does not allocate.
const KEPT_CAPACITY: usize = 64;

/// The number of places that the fixed cost of every queue already includes.
const COUNTED_PLACES: usize = 8;

/// The jobs of one queue in their order.
#[derive(Default)]
pub(crate) struct Lanes {
    chunks: Chunks,
    /// The number of the first chunk.
    first_number: u32,
    /// The place of the ring's first job in the first chunk.
    head: u32,
    /// Jobs in the ring.
    ring_len: u32,
    /// Chunks without jobs. An empty ring's only chunk does not count.
    empty_chunks: u32,
    late: Late,
}

/// A late job with its sort key: its creation time, and enough of its ID to break ties. The key uses 32-bit words to
/// avoid padding.
type LateJob = ([u32; 4], JobIndex);
type LateJobs = BTreeSet<LateJob>;

fn late_key(job: &Job) -> [u32; 4] {
    let id = u64::from_be_bytes(*job.id.bytes().first_chunk().expect("an ID has 24 bytes"));
    [(job.ctime.0 >> 32) as u32, job.ctime.0 as u32, (id >> 32) as u32, id as u32]
}

/// The late jobs. Most queues never have any, and then this is a null pointer.
#[derive(Default)]
struct Late(
    #[allow(clippy::box_collection, reason = "8 bytes instead of 24 in the record of every queue")]
    Option<Box<LateJobs>>,
);

impl Deref for Late {
    type Target = LateJobs;

    #[inline]
    fn deref(&self) -> &LateJobs {
        static NONE: LateJobs = BTreeSet::new();
        self.0.as_deref().unwrap_or(&NONE)
    }
}

impl DerefMut for Late {
    fn deref_mut(&mut self) -> &mut LateJobs {
        self.0.get_or_insert_default()
    }
}

impl Lanes {
    /// How many jobs wait.
    pub(crate) fn len(&self) -> usize {
        self.ring_len as usize + self.late.len()
    }

    /// Whether no job waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Inserts a job in order. The job must not be in any queue.
    pub(crate) fn push(&mut self, jobs: &mut JobTable, job: JobIndex) {
        let record = &jobs[job];
        assert_eq!(record.ticket, Job::NO_TICKET, "{} is in a queue already", record.id);
        let is_newest = self.ring_last().map(|last| &jobs[last]).is_none_or(|last| {
            last.ctime < record.ctime || (last.ctime == record.ctime && last.id < record.id)
        });
        let ticket = if is_newest { self.append(job) } else { None };
        if ticket.is_none() {
            self.push_late(record, job);
        }
        jobs.job_mut(job).ticket = ticket.unwrap_or(LATE);
    }

    #[inline(never)]
    fn push_late(&mut self, record: &Job, job: JobIndex) {
        self.late.insert((late_key(record), job));
    }

    /// The oldest job.
    pub(crate) fn first(&self, jobs: &JobTable) -> Option<JobIndex> {
        let late = self.late.first();
        match (self.ring_first(), late) {
            (Some(job), Some((order, _))) if late_key(&jobs[job]) < *order => Some(job),
            (ring, None) => ring,
            (_, Some((_, job))) => Some(*job),
        }
    }

    /// The youngest job.
    pub(crate) fn last(&self, jobs: &JobTable) -> Option<JobIndex> {
        self.iter_rev(jobs).next()
    }

    /// Takes the oldest job.
    pub(crate) fn pop_first(&mut self, jobs: &mut JobTable) -> Option<JobIndex> {
        let job = self.first(jobs)?;
        let ticket = std::mem::replace(&mut jobs.job_mut(job).ticket, Job::NO_TICKET);
        if ticket == LATE {
            self.late.pop_first();
        } else {
            let first = &mut self.chunks[0];
            first.places[self.head as usize] = HOLE;
            first.jobs -= 1;
            self.ring_len -= 1;
            self.trim_front();
        }
        Some(job)
    }

    /// Takes out a job, which must be in this queue.
    pub(crate) fn remove(&mut self, jobs: &mut JobTable, job: JobIndex) {
        let record = jobs.job_mut(job);
        let ticket = std::mem::replace(&mut record.ticket, Job::NO_TICKET);
        assert_ne!(ticket, Job::NO_TICKET, "{} is in no queue", record.id);
        if ticket == LATE {
            let is_removed = self.late.remove(&(late_key(record), job));
            assert!(is_removed, "{} is not in this queue", record.id);
            return;
        }
        let (at, place) = self.position(ticket);
        let found = (at < self.chunks.len()).then(|| self.chunks[at].places.get(place)).flatten();
        assert_eq!(found, Some(&job.0), "{} is not in this queue", record.id);
        self.chunks[at].places[place] = HOLE;
        self.chunks[at].jobs -= 1;
        self.ring_len -= 1;
        self.restore_invariants(jobs, at);
    }

    /// All jobs, oldest first.
    pub(crate) fn iter<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        merge(jobs, Ordering::Less, self.ring(), self.late.iter())
    }

    /// All jobs, newest first.
    pub(crate) fn iter_rev<'a>(&'a self, jobs: &'a JobTable) -> impl Iterator<Item = JobIndex> + 'a {
        merge(jobs, Ordering::Greater, self.ring().rev(), self.late.iter().rev())
    }

    /// What the lanes count against the memory limit beyond four bytes for each job: unused places, and the tree.
    #[inline]
    pub(super) fn spare_bytes(&self) -> usize {
        let first = &self.chunks[0];
        let unused = first.places.capacity().saturating_sub(first.jobs as usize + COUNTED_PLACES);
        let late = |late: &LateJobs| block_bytes(size_of::<LateJobs>()) + tree_bytes::<LateJob>(late.len());
        unused.wrapping_mul(size_of::<u32>()) + self.late.0.as_deref().map_or(0, late)
    }

    /// Returns the heap size of the lanes. Visits every chunk.
    #[cfg(test)]
    pub(crate) fn heap_bytes(&self) -> usize {
        let places: usize = self.chunks.iter().map(|chunk| chunk.places.capacity()).sum();
        self.chunks.heap_bytes() + places * size_of::<u32>() + self.late.len() * 2 * size_of::<LateJob>()
    }

    fn ring(&self) -> impl DoubleEndedIterator<Item = JobIndex> {
        let places = self.chunks.iter().flat_map(|chunk| &chunk.places);
        places.filter(|slot| **slot != HOLE).map(|slot| JobIndex(*slot))
    }

    fn ring_first(&self) -> Option<JobIndex> {
        self.chunks[0].places.get(self.head as usize).map(|slot| JobIndex(*slot))
    }

    fn ring_last(&self) -> Option<JobIndex> {
        self.chunks.last().places.last().map(|slot| JobIndex(*slot))
    }

    /// Puts the job at the end of the ring and returns its ticket, or `None` if chunk numbers have run out.
    fn append(&mut self, job: JobIndex) -> Option<u32> {
        if self.chunks.last().places.len() == CHUNK_LEN {
            self.add_chunk()?;
        }
        let at = self.chunks.len() - 1;
        let chunk = self.chunks.last_mut();
        let place = chunk.places.len();
        if place == chunk.places.capacity() {
            // Doubling, but ending exactly at a chunk's length.
            chunk.places.reserve_exact(place.max(4).min(CHUNK_LEN - place));
        }
        chunk.places.push(job.0);
        chunk.jobs += 1;
        self.ring_len += 1;
        Some(ticket(self.first_number, at, place))
    }

    /// Appends an empty chunk. Returns `None` if chunk numbers have run out.
    fn add_chunk(&mut self) -> Option<()> {
        if self.chunks.len() >= CHUNK_NUMBERS as usize {
            return None;
        }
        self.chunks.push(Chunk { places: Vec::with_capacity(CHUNK_LEN), jobs: 0 });
        Some(())
    }

    /// Decodes a ticket into the index of the chunk and the place in it.
    fn position(&self, ticket: u32) -> (usize, usize) {
        let number = ticket >> PLACE_BITS;
        let at = number.wrapping_sub(self.first_number) % CHUNK_NUMBERS;
        let place = ticket % (1 << PLACE_BITS) - FIRST_PLACE;
        (at as usize, place as usize)
    }

    /// Restores the invariants on ends and holes after a job was removed from chunk `at`.
    fn restore_invariants(&mut self, jobs: &mut JobTable, at: usize) {
        let is_last = at + 1 == self.chunks.len();
        if self.chunks[at].jobs == 0 && at > 0 && !is_last {
            self.chunks[at].places = Vec::new();
            self.empty_chunks += 1;
            self.move_first_chunk_to_tree(jobs);
            return;
        }
        // Trimming may drop chunks. `at` still names the same chunk only if the first chunk's number is unchanged.
        let number = self.first_number;
        if at == 0 {
            self.trim_front();
        }
        if is_last {
            self.trim_back();
        }
        if self.first_number == number && at < self.chunks.len() {
            self.compact_chunk(jobs, at);
        }
    }

    /// Drops leading holes and empty chunks, so that the ring starts with a job.
    fn trim_front(&mut self) {
        if self.ring_len == 0 {
            return self.reset();
        }
        if self.chunks[0].jobs == 0 {
            self.drop_first_chunk();
            while self.chunks[0].jobs == 0 {
                self.drop_first_chunk();
                self.empty_chunks -= 1;
            }
        }
        let head = self.head as usize;
        let holes = self.chunks[0].places[head..].iter().take_while(|slot| **slot == HOLE).count();
        self.head += holes as u32;
    }

    /// Drops trailing holes and empty chunks, so that the ring ends with a job.
    fn trim_back(&mut self) {
        if self.ring_len == 0 {
            return self.reset();
        }
        let mut last = self.chunks.len() - 1;
        if self.chunks[last].jobs == 0 {
            self.chunks.pop_last();
            last -= 1;
            while self.chunks[last].jobs == 0 {
                self.chunks.pop_last();
                self.empty_chunks -= 1;
                last -= 1;
            }
        }
        let places = &mut self.chunks[last].places;
        while let Some(&HOLE) = places.last() {
            places.pop();
        }
    }

    fn drop_first_chunk(&mut self) {
        self.chunks.pop_first();
        self.first_number = self.first_number.wrapping_add(1);
        self.head = 0;
    }

    /// Resets an empty ring, keeping only a small allocation.
    fn reset(&mut self) {
        self.chunks.keep_first();
        let chunk = &mut self.chunks[0];
        chunk.places.clear();
        chunk.places.shrink_to(KEPT_CAPACITY);
        chunk.jobs = 0;
        self.head = 0;
        self.empty_chunks = 0;
    }

    /// Compacts a chunk if it has too many holes.
    fn compact_chunk(&mut self, jobs: &mut JobTable, at: usize) {
        let (number, is_last) = (self.first_number, at + 1 == self.chunks.len());
        // The places before the ring's head do not count as holes.
        let skipped = if at == 0 { self.head as usize } else { 0 };
        let chunk = &mut self.chunks[at];
        if chunk.places.len() - skipped <= 2 * chunk.jobs as usize + HOLES_ALLOWED {
            return;
        }
        chunk.places.retain(|slot| *slot != HOLE);
        for (place, slot) in chunk.places.iter().enumerate() {
            jobs.job_mut(JobIndex(*slot)).ticket = ticket(number, at, place);
        }
        // The last chunk keeps its capacity for further jobs.
        if !is_last {
            chunk.places.shrink_to_fit();
        }
        if at == 0 {
            self.head = 0;
        }
    }

    /// Moves the jobs of the first chunk to the tree if chunks without jobs pile up behind it.
    fn move_first_chunk_to_tree(&mut self, jobs: &mut JobTable) {
        if self.empty_chunks <= self.ring_len.saturating_mul(2).saturating_add(EMPTY_CHUNKS_ALLOWED) {
            return;
        }
        let chunk = std::mem::take(&mut self.chunks[0]);
        self.ring_len -= chunk.jobs;
        for slot in chunk.places.into_iter().filter(|slot| *slot != HOLE) {
            let record = jobs.job_mut(JobIndex(slot));
            record.ticket = LATE;
            self.late.insert((late_key(record), JobIndex(slot)));
        }
        self.trim_front();
    }

    /// Checks the invariants listed in the module comment.
    pub(crate) fn audit(&self, jobs: &JobTable) -> Result<(), String> {
        let (mut ring_len, mut empty_chunks, mut previous) = (0, 0, None);
        for (at, chunk) in self.chunks.iter().enumerate() {
            self.audit_chunk(jobs, at, &mut previous)?;
            ring_len += chunk.jobs;
            empty_chunks += u32::from(chunk.jobs == 0);
        }
        if ring_len == 0 {
            empty_chunks = 0;
            if self.chunks.len() > 1 || self.ring_last().is_some() || self.head > 0 {
                return Err("a ring without jobs is not empty".into());
            }
        } else if self.ring_first() == Some(JobIndex(HOLE)) || self.ring_last() == Some(JobIndex(HOLE)) {
            return Err("an end of the ring is a hole".into());
        }
        if (ring_len, empty_chunks) != (self.ring_len, self.empty_chunks) {
            let counted = (self.ring_len, self.empty_chunks);
            return Err(format!("ring: {ring_len} jobs, {empty_chunks} empty chunks, counted {counted:?}"));
        }
        for (order, job) in self.late.iter() {
            let record = jobs.get(*job).ok_or("a late job does not exist")?;
            if record.ticket != LATE || late_key(record) != *order {
                return Err(format!("{} is not where the late lane has it", record.id));
            }
        }
        Ok(())
    }

    fn audit_chunk(
        &self,
        jobs: &JobTable,
        at: usize,
        previous: &mut Option<(Ctime, JobId)>,
    ) -> Result<(), String> {
        let chunk = &self.chunks[at];
        let mut len = 0;
        for (place, slot) in chunk.places.iter().enumerate().filter(|(_, slot)| **slot != HOLE) {
            let record = jobs.get(JobIndex(*slot)).ok_or("a job of the ring does not exist")?;
            if record.ticket != ticket(self.first_number, at, place) {
                return Err(format!("{} has the ticket {}", record.id, record.ticket));
            }
            if previous.replace(record.order()) >= Some(record.order()) {
                return Err(format!("{} comes too late in the ring", record.id));
            }
            if at == 0 && place < self.head as usize {
                return Err(format!("{} is before the head of the ring", record.id));
            }
            len += 1;
        }
        let holes = chunk.places.len() - len;
        if len != chunk.jobs as usize || (at > 0 && holes > len + HOLES_ALLOWED) {
            return Err(format!("chunk {at}: {len} jobs and {holes} holes, {} counted", chunk.jobs));
        }
        Ok(())
    }
}

/// Encodes the ticket for `place` in the chunk at index `at`.
fn ticket(first_number: u32, at: usize, place: usize) -> u32 {
    let number = first_number.wrapping_add(at as u32) % CHUNK_NUMBERS;
    number << PLACE_BITS | (place as u32 + FIRST_PLACE)
}

/// Merges the two sorted lanes. A job from the ring comes first if it compares to the late job as `ring_first`.
fn merge<'a>(
    jobs: &'a JobTable,
    ring_first: Ordering,
    ring: impl Iterator<Item = JobIndex> + 'a,
    late: impl Iterator<Item = &'a LateJob> + 'a,
) -> impl Iterator<Item = JobIndex> + 'a {
    let (mut ring, mut late) = (ring.peekable(), late.peekable());
    iter::from_fn(move || match (ring.peek(), late.peek()) {
        (Some(job), Some((order, _))) if late_key(&jobs[*job]).cmp(order) == ring_first => ring.next(),
        (_, Some(_)) => late.next().map(|(_, job)| *job),
        (_, None) => ring.next(),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::engine::store::job::tests::sample;

    /// A table and a queue of jobs created at 1, 2, ….
    fn filled(len: u32) -> (JobTable, Lanes, Vec<JobIndex>) {
        let (mut jobs, mut lanes) = (JobTable::new(1), Lanes::default());
        let indices = (1..=len).map(|n| jobs.insert(sample(n, u64::from(n)))).collect::<Vec<_>>();
        indices.iter().for_each(|job| lanes.push(&mut jobs, *job));
        (jobs, lanes, indices)
    }

    #[test]
    fn a_late_job_is_taken_at_its_place() {
        let (mut jobs, mut lanes, indices) = filled(3);
        let late = jobs.insert(sample(9, 2));
        lanes.push(&mut jobs, late);
        assert_eq!(lanes.len(), 4);
        let order = [indices[0], indices[1], late, indices[2]];
        assert_eq!(lanes.iter(&jobs).collect::<Vec<_>>(), order, "of the same ctime, the lesser ID first");
        assert!(lanes.iter_rev(&jobs).eq(order.into_iter().rev()));
        let popped: Vec<_> = iter::from_fn(|| lanes.pop_first(&mut jobs)).collect();
        assert_eq!(popped, order);
        assert!(lanes.is_empty());
    }

    #[test]
    fn a_job_stuck_at_the_front_does_not_pin_empty_chunks() {
        let (mut jobs, mut lanes, indices) = filled(40 * CHUNK_LEN as u32);
        for job in &indices[1..indices.len() - 1] {
            lanes.remove(&mut jobs, *job);
            lanes.audit(&jobs).unwrap();
        }
        assert!(lanes.chunks.len() < 10, "{} chunks for two jobs", lanes.chunks.len());
        assert!(lanes.iter(&jobs).eq([indices[0], indices[indices.len() - 1]]));
    }

    #[test]
    fn removing_in_reverse_order_leaves_nothing_behind() {
        let (mut jobs, mut lanes, indices) = filled(10 * CHUNK_LEN as u32);
        for job in indices[1..].iter().rev() {
            lanes.remove(&mut jobs, *job);
        }
        lanes.audit(&jobs).unwrap();
        assert_eq!((lanes.chunks.len(), lanes.chunks[0].places.len()), (1, 1));
    }

    #[test]
    fn a_queue_of_one_job_is_small_also_after_it_was_long() {
        let (mut jobs, mut lanes, indices) = filled(1);
        assert!(lanes.heap_bytes() <= 48, "{}", lanes.heap_bytes());
        for n in 2..100 {
            let job = jobs.insert(sample(n, u64::from(n)));
            lanes.push(&mut jobs, job);
        }
        while lanes.pop_first(&mut jobs).is_some() {}
        lanes.push(&mut jobs, indices[0]);
        assert!(lanes.heap_bytes() <= 32 + 4 * KEPT_CAPACITY, "{}", lanes.heap_bytes());
    }

    #[test]
    fn chunk_numbers_wrap_around() {
        for start in [CHUNK_NUMBERS - 2, u32::MAX - 1] {
            let (mut jobs, mut lanes, _) = filled(0);
            lanes.first_number = start;
            let new = |n| sample(n, u64::from(n));
            let indices: Vec<_> = (0..5 * CHUNK_LEN as u32).map(|n| jobs.insert(new(n))).collect();
            indices.iter().for_each(|job| lanes.push(&mut jobs, *job));
            lanes.audit(&jobs).unwrap();
            for pair in indices.as_chunks::<2>().0 {
                lanes.remove(&mut jobs, pair[1]);
                assert_eq!(lanes.pop_first(&mut jobs), Some(pair[0]));
            }
            assert!(lanes.is_empty() && lanes.late.is_empty());
        }
    }

    #[test]
    #[should_panic = "is not in this queue"]
    fn a_job_cannot_leave_a_queue_that_it_is_not_in() {
        let (mut jobs, _, indices) = filled(1);
        Lanes::default().remove(&mut jobs, indices[0]);
    }

    #[derive(Clone, Debug)]
    enum Op {
        /// Pushes jobs, each created the given time after the newest so far.
        PushNew(usize, Vec<u8>),
        /// A job created long ago.
        PushLate(usize, u16),
        /// Pushes a job that left a queue earlier into either queue.
        PushAgain(usize, usize),
        Pop(usize, usize),
        /// Removes consecutive jobs: the queue, the position of the first, and the count.
        Remove(usize, usize, usize),
        /// Removes an unqueued job from the table, so that its slot is reused.
        Forget(usize),
    }

    fn op() -> impl Strategy<Value = Op> {
        let queue = 0..2usize;
        prop_oneof![
            4 => (queue.clone(), prop::collection::vec(0..3u8, 1..30)).prop_map(|(q, steps)| Op::PushNew(q, steps)),
            3 => (queue.clone(), any::<u16>()).prop_map(|(q, ctime)| Op::PushLate(q, ctime)),
            3 => (queue.clone(), any::<usize>()).prop_map(|(q, n)| Op::PushAgain(q, n)),
            3 => (queue.clone(), 1..20usize).prop_map(|(q, n)| Op::Pop(q, n)),
            5 => (queue, any::<usize>(), 1..40usize).prop_map(|(q, at, n)| Op::Remove(q, at, n)),
            3 => any::<usize>().prop_map(Op::Forget),
        ]
    }

    type Model = BTreeSet<((Ctime, JobId), JobIndex)>;

    struct World {
        jobs: JobTable,
        lanes: [Lanes; 2],
        models: [Model; 2],
        idle: Vec<JobIndex>,
        number: u32,
        newest: u64,
    }

    impl World {
        fn push_new(&mut self, queue: usize, ctime: u64) {
            self.number += 1;
            let job = self.jobs.insert(sample(self.number.wrapping_mul(0x9e37_79b9), ctime));
            self.push(queue, job);
        }

        fn push(&mut self, queue: usize, job: JobIndex) {
            self.lanes[queue].push(&mut self.jobs, job);
            self.models[queue].insert((self.jobs[job].order(), job));
        }

        fn run(&mut self, op: Op) {
            match op {
                Op::PushNew(queue, steps) => {
                    for step in steps {
                        self.newest += u64::from(step);
                        self.push_new(queue, self.newest);
                    }
                }
                Op::PushLate(queue, ctime) => self.push_new(queue, u64::from(ctime)),
                Op::PushAgain(queue, n) if !self.idle.is_empty() => {
                    let job = self.idle.swap_remove(n % self.idle.len());
                    self.push(queue, job);
                }
                Op::Pop(queue, count) => {
                    for _ in 0..count {
                        let expected = self.models[queue].pop_first().map(|(_, job)| job);
                        assert_eq!(self.lanes[queue].pop_first(&mut self.jobs), expected);
                        self.idle.extend(expected);
                    }
                }
                Op::Remove(queue, at, count) if !self.models[queue].is_empty() => {
                    let at = at % self.models[queue].len();
                    let gone: Vec<_> = self.models[queue].iter().skip(at).take(count).copied().collect();
                    for entry in gone {
                        self.models[queue].remove(&entry);
                        self.lanes[queue].remove(&mut self.jobs, entry.1);
                        self.idle.push(entry.1);
                    }
                }
                Op::Forget(n) if !self.idle.is_empty() => {
                    let job = self.idle.swap_remove(n % self.idle.len());
                    self.jobs.remove(job);
                }
                _ => {}
            }
        }

        fn check(&self) {
            for (lanes, model) in self.lanes.iter().zip(&self.models) {
                assert_eq!(lanes.audit(&self.jobs), Ok(()));
                assert_eq!((lanes.len(), lanes.is_empty()), (model.len(), model.is_empty()));
                assert_eq!(lanes.first(&self.jobs), model.first().map(|(_, job)| *job));
                assert!(lanes.iter(&self.jobs).eq(model.iter().map(|(_, job)| *job)));
                assert!(lanes.iter_rev(&self.jobs).eq(model.iter().rev().map(|(_, job)| *job)));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(256)))]
        #[test]
        fn two_lanes_behave_like_one_sorted_set(ops in prop::collection::vec(op(), 1..150)) {
            let mut world = World {
                jobs: JobTable::new(1),
                lanes: Default::default(),
                models: Default::default(),
                idle: Vec::new(),
                number: 0,
                newest: 30_000,
            };
            for op in ops {
                world.run(op);
                world.check();
            }
        }
    }
}
