//! Replays the records of an append-only file for `disque-check-aof`, to find out which jobs exist, in which
//! state and in which queue. It keeps no bodies.
//!
//! With a limit on its memory, it follows only the jobs whose IDs hash into one range, a *partition*. The caller then replays
//! the records once for each partition, and the statistics add up.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::ops::RangeInclusive;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashTable};

use super::segments::Reference;
use crate::aof::{JobRecord, Record, Standing};
use crate::types::{JobId, SpilledBody, UnixMillis};

/// The jobs that exist after the records applied so far.
#[derive(Debug)]
pub(super) struct Jobs {
    known: Table,
    /// The index of each queue in `names`.
    queues: HashMap<Vec<u8>, u32, FixedState>,
    names: Vec<Vec<u8>>,
    /// The retained outcomes whose bodies are spilled, with their expiry times.
    retained: BTreeMap<JobId, (SpilledBody, UnixMillis)>,
    /// The most jobs and outcomes that are followed at once.
    capacity: usize,
    /// The values of `partition_key` whose jobs are followed.
    partition: RangeInclusive<u64>,
    /// The statistics of the earlier partitions: in total, and for each queue in `names`.
    earlier_totals: Counts,
    earlier_by_queue: Vec<Counts>,
}

/// The memory that a job or an outcome takes here, with its share of the indexes. About 85 bytes were measured for a job.
const BYTES_PER_JOB: u64 = 100;

/// Hashes an ID independently of `hash`, so that the IDs of one partition still spread over the whole index.
fn partition_key(id: &JobId) -> u64 {
    foldhash::quality::FixedState::with_seed(1).hash_one(id)
}

/// Jobs by ID, as a dense vector with a hash index. A hash map of whole rows would need up to three times the
/// memory, which is more than the server needs.
#[derive(Debug, Default)]
struct Table {
    rows: Vec<(JobId, JobSummary)>,
    index: HashTable<u32>,
}

fn hash(id: &JobId) -> u64 {
    FixedState::with_seed(0).hash_one(id)
}

impl Table {
    fn get_mut(&mut self, id: &JobId) -> Option<&mut JobSummary> {
        let row = *self.index.find(hash(id), |row| self.rows[*row as usize].0 == *id)?;
        Some(&mut self.rows[row as usize].1)
    }

    fn insert(&mut self, id: JobId, known: JobSummary) {
        if let Some(earlier) = self.get_mut(&id) {
            *earlier = known;
            return;
        }
        self.index.insert_unique(hash(&id), self.rows.len() as u32, |row| hash(&self.rows[*row as usize].0));
        self.rows.push((id, known));
    }

    fn remove(&mut self, id: &JobId) {
        let Ok(entry) = self.index.find_entry(hash(id), |row| self.rows[*row as usize].0 == *id) else {
            return;
        };
        let (row, _) = entry.remove();
        self.rows.swap_remove(row as usize);
        // The last row has moved into the gap, so its index entry must follow.
        if let Some((moved, _)) = self.rows.get(row as usize) {
            let last = self.rows.len() as u32;
            *self.index.find_mut(hash(moved), |row| *row == last).expect("every row is in the index") = row;
        }
    }

    fn retain(&mut self, keep: impl Fn(&JobId) -> bool) {
        // Going backwards, the row that moves into a gap has been visited already.
        for row in (0..self.rows.len()).rev() {
            let id = self.rows[row].0;
            if !keep(&id) {
                self.remove(&id);
            }
        }
    }

    fn values(&self) -> impl Iterator<Item = &JobSummary> {
        self.rows.iter().map(|(_, known)| known)
    }
}

#[derive(Clone, Copy, Debug)]
struct JobSummary {
    state: State,
    delivered: bool,
    /// The queue's index in `Jobs::names`, or `NO_QUEUE`.
    queue: u32,
    /// The length of the body.
    body: u32,
    spilled: Option<SpilledBody>,
    created: UnixMillis,
    expires_at: UnixMillis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Active,
    Queued,
    Acked,
}

/// Statistics about the jobs of one queue, or of all queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) active: u64,
    pub(super) queued: u64,
    pub(super) acked: u64,
    pub(super) delivered: u64,
    pub(super) expired: u64,
    pub(super) body_bytes: u64,
    pub(super) largest_body: u64,
    pub(super) oldest: Option<UnixMillis>,
    pub(super) newest: Option<UnixMillis>,
}

impl Counts {
    /// Returns the number of unexpired jobs in any state.
    pub(super) fn jobs(&self) -> u64 {
        self.active + self.queued + self.acked
    }

    fn add(&mut self, job: &JobSummary, now: UnixMillis) {
        if job.expires_at <= now {
            self.expired += 1;
            return;
        }
        match job.state {
            State::Active => self.active += 1,
            State::Queued => self.queued += 1,
            State::Acked => {
                self.acked += 1;
                return;
            }
        }
        self.delivered += u64::from(job.delivered);
        self.body_bytes += u64::from(job.body);
        self.largest_body = self.largest_body.max(u64::from(job.body));
        self.oldest = Some(self.oldest.unwrap_or(job.created).min(job.created));
        self.newest = Some(self.newest.unwrap_or(job.created).max(job.created));
    }
}

/// The queue index for the acknowledgement of an unknown job.
const NO_QUEUE: u32 = u32::MAX;

impl Jobs {
    /// Follows all jobs at once.
    pub(super) fn new() -> Jobs {
        Jobs::within(u64::MAX)
    }

    /// Follows as many jobs at once as fit into `bytes` of memory. `next_partition` goes on to the others.
    pub(super) fn within(bytes: u64) -> Jobs {
        Jobs {
            known: Table::default(),
            queues: HashMap::with_hasher(FixedState::with_seed(0)),
            names: Vec::new(),
            retained: BTreeMap::new(),
            capacity: usize::try_from(bytes / BYTES_PER_JOB).unwrap_or(usize::MAX).max(1),
            partition: 0..=u64::MAX,
            earlier_totals: Counts::default(),
            earlier_by_queue: Vec::new(),
        }
    }

    /// Counts the jobs of this partition, forgets them, and prepares for another replay of all records. Returns false, and
    /// changes nothing, if this partition is the last.
    pub(super) fn next_partition(&mut self, now: UnixMillis) -> bool {
        let Some(start) = self.partition.end().checked_add(1) else { return false };
        self.partition = start..=start.saturating_add(self.partition.end() - self.partition.start());
        (self.earlier_totals, self.earlier_by_queue) = (self.totals(now), self.counts_by_queue(now));
        self.clear();
        true
    }

    fn follows(&self, id: &JobId) -> bool {
        self.partition.contains(&partition_key(id))
    }

    /// Leaves the upper half of the partition to a later replay.
    fn halve_partition(&mut self) {
        let start = *self.partition.start();
        self.partition = start..=start.midpoint(*self.partition.end());
        let keep = |id: &JobId| self.partition.contains(&partition_key(id));
        self.known.retain(keep);
        self.retained.retain(|id, _| keep(id));
    }

    fn clear(&mut self) {
        self.known = Table::default();
        self.retained.clear();
    }

    pub(super) fn apply(&mut self, record: &Record<'_>) {
        match record {
            Record::Job(job) if !self.follows(&job.image.id) => {}
            Record::Acked(acked) if !self.follows(&acked.id) => {}
            Record::Trace { id, .. } if !self.follows(id) => {}
            Record::Job(job) => self.put(job),
            // A change of the job's mutable state.
            Record::Standing(Standing { id, queued, flags, .. }) => {
                if let Some(known) = self.known.get_mut(id).filter(|known| known.state != State::Acked) {
                    known.state = if *queued { State::Queued } else { State::Active };
                    known.delivered = flags & JobRecord::DELIVERED != 0;
                }
            }
            Record::Acked(acked) => {
                let unknown = JobSummary {
                    state: State::Acked,
                    delivered: false,
                    queue: NO_QUEUE,
                    body: 0,
                    spilled: None,
                    created: UnixMillis(0),
                    expires_at: acked.expires_at,
                };
                match self.known.get_mut(&acked.id) {
                    Some(known) => known.state = State::Acked,
                    None => self.known.insert(acked.id, unknown),
                }
            }
            Record::Forgotten { id } => self.known.remove(id),
            Record::Flushed => self.clear(),
            // The outcome of an ended job.
            Record::Trace { id, until, extras } => match SpilledBody::of(extras) {
                Some(at) => _ = self.retained.insert(*id, (at, *until)),
                None => _ = self.retained.remove(id),
            },
            Record::Pause { .. } | Record::Holders { .. } | Record::End { .. } | Record::Slots { .. } => {}
        }
        if self.known.rows.len() + self.retained.len() > self.capacity {
            self.halve_partition();
        }
    }

    /// Applies the record that holds a whole job.
    fn put(&mut self, job: &JobRecord<'_>) {
        let image = &job.image;
        // As in the server: an acknowledgement is final, and the first record of a job in an RC1 file wins.
        // Such a file of Disque 1.0-rc1 has no due times.
        if let Some(known) = self.known.get_mut(&image.id)
            && (known.state == State::Acked || job.requeue_at == JobRecord::DUE_UNKNOWN)
        {
            return;
        }
        let queue = match self.queues.get(&image.queue[..]) {
            Some(queue) => *queue,
            None => {
                let number = self.names.len() as u32;
                self.names.push(image.queue.to_vec());
                self.queues.insert(image.queue.to_vec(), number);
                number
            }
        };
        let spilled = SpilledBody::of(&image.extras);
        let known = JobSummary {
            state: if image.state == JobRecord::QUEUED { State::Queued } else { State::Active },
            delivered: image.flags & JobRecord::DELIVERED != 0,
            queue,
            body: spilled.map_or(image.body.len() as u32, |at| at.len),
            spilled,
            created: image.ctime.millis(),
            expires_at: image.expires_at,
        };
        self.known.insert(image.id, known);
    }

    /// Returns the spilled bodies that a server may need, ordered by location. Expired jobs are included,
    /// because they may still become dead letters.
    pub(super) fn references(&self, now: UnixMillis) -> impl Iterator<Item = Reference> {
        let retained = self.retained.iter().filter(|(_, (_, until))| *until > now);
        let retained =
            Vec::from_iter(retained.map(|(id, (at, _))| Reference { at: *at, id: *id, is_retained: true }));
        // Sorts indexes that run over the jobs and then the outcomes, because a list of the references
        // themselves would be ten times as large.
        let (rows, count) = (&self.known.rows, (self.known.rows.len() + retained.len()) as u32);
        let reference = move |number: u32| match rows.get(number as usize) {
            Some((_, job)) if job.state == State::Acked => None,
            Some((id, job)) => Some(Reference { at: job.spilled?, id: *id, is_retained: false }),
            None => Some(retained[number as usize - rows.len()]),
        };
        let mut order = Vec::from_iter((0..count).filter(|number| reference(*number).is_some()));
        order.sort_unstable_by_key(|number| reference(*number));
        order.into_iter().filter_map(reference)
    }

    /// Returns the statistics of all jobs.
    pub(super) fn totals(&self, now: UnixMillis) -> Counts {
        let mut totals = self.earlier_totals.clone();
        self.known.values().for_each(|job| totals.add(job, now));
        totals
    }

    /// Counts the unfinished jobs whose TTL ends after `from`, and no later than `to`.
    pub(super) fn expiring_between(&self, from: UnixMillis, to: UnixMillis) -> u64 {
        self.known
            .values()
            .filter(|job| job.state != State::Acked && from < job.expires_at && job.expires_at <= to)
            .count() as u64
    }

    /// Returns the statistics of each queue that has jobs, by its name.
    pub(super) fn by_queue(&self, now: UnixMillis) -> BTreeMap<&[u8], Counts> {
        let queues = self.names.iter().map(Vec::as_slice).zip(self.counts_by_queue(now));
        queues.filter(|(_, counts)| counts.jobs() > 0).collect()
    }

    /// Returns the statistics of each queue in `names`.
    fn counts_by_queue(&self, now: UnixMillis) -> Vec<Counts> {
        let mut queues = self.earlier_by_queue.clone();
        queues.resize(self.names.len(), Counts::default());
        for job in self.known.values().filter(|job| job.queue != NO_QUEUE) {
            queues[job.queue as usize].add(job, now);
        }
        queues
    }
}
