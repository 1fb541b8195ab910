//! Replays the records of an append-only file for `disque-check-aof`, to find out which jobs exist, in which
//! state and in which queue. It keeps no bodies.
//!
//! A *spilled* body was moved from memory to a segment file, and its record holds only its location. A
//! *retained outcome* is the record of an ended job whose body is kept for replay.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;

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
    paused: u64,
    /// The retained outcomes whose bodies are spilled, with their expiry times.
    retained: BTreeMap<JobId, (SpilledBody, UnixMillis)>,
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
    pub(super) fn new() -> Jobs {
        Jobs {
            known: Table::default(),
            queues: HashMap::with_hasher(FixedState::with_seed(0)),
            names: Vec::new(),
            paused: 0,
            retained: BTreeMap::new(),
        }
    }

    pub(super) fn apply(&mut self, record: &Record<'_>) {
        match record {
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
            Record::Pause { input, output, .. } => self.paused += u64::from(*input || *output),
            Record::Flushed => {
                self.known = Table::default();
                self.retained.clear();
                self.paused = 0;
            }
            // The outcome of an ended job.
            Record::Trace { id, until, extras } => match SpilledBody::of(extras) {
                Some(at) => _ = self.retained.insert(*id, (at, *until)),
                None => _ = self.retained.remove(id),
            },
            Record::Holders { .. } | Record::End { .. } | Record::Slots { .. } => {}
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
        let mut totals = Counts::default();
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
        let mut queues: BTreeMap<&[u8], Counts> = BTreeMap::new();
        for job in self.known.values().filter(|job| job.queue != NO_QUEUE) {
            queues.entry(&self.names[job.queue as usize]).or_default().add(job, now);
        }
        queues.retain(|_, counts| counts.jobs() > 0);
        queues
    }
}
