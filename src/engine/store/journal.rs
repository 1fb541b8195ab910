//! Records for the append-only file: what this node must know after a restart.
//!
//! A step notes which jobs it changes. When it is over, each of them gets one record, which tells how the job stands then. The
//! replies and messages of the step wait until its records are written, or on the disk if the operator wants that. There is
//! one exception: the delivery of a job that may be delivered again does not wait, since forgetting it does no harm.
//!
//! A job gets its first record when it has its copies. Its expiry needs none, since the first record tells when it expires.
//! The records of a step with several new jobs form a group, so that a crash leaves no part of a batch.

use std::borrow::Cow;
use std::sync::Arc;

use super::Store;
use super::failures::FAILURE_TAGS;
use super::job::Job;
use super::job_table::JobTable;
use super::membership::NodeRows;
use super::memory::Memory;
use super::phase::Phase;
use crate::aof::{Acked, Entry, JobRecord, Record, Standing};
use crate::engine::api::effect::Appended;
use crate::engine::api::input::Persistence;
use crate::engine::api::{BodyView, Effects, Hold};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::extras::{PROGRESS, SPILLED};
use crate::types::{BodyArg, Extras, JobId, JobImage, NodeId, UnixMillis};

/// Whether records are written, and what the step at hand has changed so far.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    on: bool,
    /// The file stays in use, so clients can be promised that a job is in it.
    lasting: bool,
    /// How many milliseconds the wall clock is ahead of the engine's time.
    wall_ahead: i64,
    changed: Vec<(JobIndex, Change)>,
    log: Appended,
    /// Kept for its capacity.
    nodes: Vec<NodeId>,
}

impl Journal {
    pub(crate) fn set_wall_clock(&mut self, ahead: i64) {
        self.wall_ahead = ahead;
    }

    /// A time of the engine as the wall clock shows it, for records.
    pub(super) fn wall_time(&self, at: UnixMillis) -> UnixMillis {
        if at.is_never() || at == JobRecord::DUE_UNKNOWN {
            return at;
        }
        UnixMillis(at.0.saturating_add_signed(self.wall_ahead))
    }

    /// Whether this node can promise that something will be on its disk.
    pub(crate) fn has_file(&self) -> bool {
        self.lasting
    }

    /// Makes the replies of the step at hand wait for all records so far. A reply may confirm something that an earlier step
    /// did, and whose record is not safe yet.
    #[inline]
    pub(crate) fn hold_replies(&mut self, hold: Hold) {
        if self.on {
            self.log.hold(hold);
        }
    }

    /// The same for replies that only confirm that jobs have ended. They need not wait for a disk that fails.
    #[inline]
    pub(crate) fn hold_replies_to_ends(&mut self) {
        if self.on {
            self.log.hold_for_ends();
        }
    }

    /// Notes that a job has changed.
    #[inline]
    pub(crate) fn mark_changed(&mut self, index: JobIndex, change: Change) {
        if !self.on {
            return;
        }
        match self.changed.last_mut() {
            Some((last, noted)) if *last == index => *noted = change.max(*noted),
            _ => self.changed.push((index, change)),
        }
    }

    /// Adds a record that tells how a job ended.
    pub(super) fn log_outcome(&mut self, id: JobId, until: UnixMillis, extras: &Extras<'_>) {
        if self.on {
            self.log.add(&Record::Trace { id, until, extras: extras.borrowed() }, Hold::Policy);
        }
    }

    /// Adds a record that an outcome was removed before its time: one that has expired replaces it.
    pub(super) fn log_outcome_removal(&mut self, id: JobId) {
        if self.on {
            self.log.add(&Record::Trace { id, until: UnixMillis(0), extras: Extras::NONE }, Hold::No);
        }
    }

    /// Adds a record that this node has removed everything.
    pub(crate) fn flushed(&mut self) {
        self.changed.clear();
        if self.on {
            self.log.add(&Record::Flushed, Hold::Policy);
        }
    }

    /// Turns records on or off. They are off at first.
    pub(crate) fn set_persistent(&mut self, jobs: &JobTable, persistence: Persistence) {
        let on = persistence != Persistence::Off;
        let (lasting, wall_ahead) = (persistence == Persistence::On, self.wall_ahead);
        *self = Journal { on, lasting, wall_ahead, ..Journal::default() };
        if on {
            self.log.add(&Record::Slots { key: jobs.key() }, Hold::No);
        }
    }

    /// Adds a record that this node has removed a job.
    #[inline]
    pub(super) fn log_removal(&mut self, jobs: &JobTable, index: JobIndex, now: UnixMillis) {
        let job = &jobs[index];
        // Also of an expired job: by the next start its queue may want dead letters of such jobs.
        let would_return = || job.expires_at() > now || job.queue != QueueId::NONE;
        if self.on && job.phase != Phase::Replicating && would_return() {
            self.log.add(&Record::Forgotten { id: job.id }, Hold::Policy);
        }
    }

    /// Whether one step cannot log so many bytes: its records stay in memory until they are written.
    pub(crate) fn exceeds_limit(&self, memory: &Memory, bytes: usize) -> bool {
        const MIN_LIMIT: u64 = 256 << 20;
        let max = memory.limit;
        self.on && max > 0 && bytes as u64 > max.max(MIN_LIMIT)
    }
}

/// What has changed of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// Where it is in its life.
    Standing,
    /// That, and who owns it.
    Owner,
    /// Those, and who may hold it.
    Holders,
    /// Those, and what is known of its failures. See [`FAILURE_TAGS`].
    Failures,
    /// It is new to the file.
    New,
}

/// How many bytes of bodies one call of [`Engine::walk`](crate::engine::Engine::walk) shows before it stops.
const WALK_BYTES: usize = 256 << 10;

/// Where [`Engine::walk`](crate::engine::Engine::walk) goes on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Walk {
    /// At its beginning.
    #[default]
    Start,
    /// At a slot of the job table, in the low half. Unless the high half is 0, the walk ends before that slot.
    Jobs(u64),
    /// At this place among the outcomes of jobs that are over.
    Traces(u64),
    /// Nowhere: all was visited.
    Done,
}

impl Store {
    /// Adds a record for each job that the step has changed.
    #[inline]
    pub(crate) fn write_journal(&mut self, rows: &impl NodeRows, out: &mut Effects) {
        if self.journal.on {
            self.append_changes(rows, out);
        }
    }

    #[inline(never)]
    fn append_changes(&mut self, rows: &impl NodeRows, out: &mut Effects) {
        let mut changed = std::mem::take(&mut self.journal.changed);
        let is_logged = |index| self.jobs.get(index).is_some_and(|job| job.phase != Phase::Replicating);
        let mut new = changed.iter().filter(|(index, change)| *change == Change::New && is_logged(*index));
        let group = (changed.len() > 1 && new.nth(1).is_some()).then(|| self.journal.log.begin_group());
        for (index, change) in changed.drain(..) {
            self.remember_job(rows, index, change);
        }
        if let Some(start) = group {
            self.journal.log.end_group(start);
        }
        self.journal.changed = changed;
        out.append(&mut self.journal.log);
    }

    fn remember_job(&mut self, rows: &impl NodeRows, index: JobIndex, change: Change) {
        let mut nodes = std::mem::take(&mut self.journal.nodes);
        let mut log = std::mem::take(&mut self.journal.log);
        if change == Change::New {
            self.note_job_body(index);
        }
        if let Some(job) = self.jobs.get(index)
            && job.phase != Phase::Replicating
        {
            let known = change != Change::New && job.phase != Phase::Ended;
            if known {
                if change >= Change::Holders {
                    nodes.clear();
                    nodes.extend(job.holders().iter().map(|node| rows.id_of(node)));
                    let holders = Cow::Borrowed(&nodes[..]);
                    log.add(&Record::Holders { id: job.id, holders }, Hold::No);
                }
                let hold = if job.is_at_most_once() { Hold::Policy } else { Hold::No };
                let requeue_at = self.journal.wall_time(job.requeue_at());
                log.add(&Record::Standing(Standing { requeue_at, ..standing_of(job) }), hold);
                if change == Change::Failures {
                    log.add(&failures_record(job.id, self.jobs.extras(job)), Hold::Policy);
                }
            } else {
                self.with_record(rows, job, &mut nodes, |mut record| match (&mut record, job.body()) {
                    (Record::Job(JobRecord { image, .. }), BodyView::Shared(body)) => {
                        image.body = BodyArg::Borrowed(b"");
                        log.add(&record, Hold::Policy);
                        log.add_body(Arc::clone(body));
                    }
                    _ => log.add(&record, Hold::Policy),
                });
            }
            if (change != Change::Standing || !known) && (job.is_shared() || job.is_dummy()) {
                self.owner_record(rows, job, known).iter().for_each(|record| log.add_owner(record, Hold::No));
            }
        }
        self.journal.log = log;
        self.journal.nodes = nodes;
    }

    /// Shows the complete record of a job.
    fn with_record<T>(
        &self,
        rows: &impl NodeRows,
        job: &Job,
        nodes: &mut Vec<NodeId>,
        show: impl FnOnce(Record<'_>) -> T,
    ) -> T {
        nodes.clear();
        nodes.extend(job.holders().iter().map(|node| rows.id_of(node)));
        if job.phase == Phase::Ended {
            let holders = nodes.len();
            nodes.extend(job.replicas().acknowledged().iter().map(|node| rows.id_of(node)));
            let (holders, confirmed) = nodes.split_at(holders);
            return show(Record::Acked(Acked {
                id: job.id,
                expires_at: self.journal.wall_time(job.expires_at()),
                holders: Cow::Borrowed(holders),
                confirmed: Cow::Borrowed(confirmed),
            }));
        }
        let mut extras = self.jobs.extras(job).without(PROGRESS);
        let body = job.body().bytes().unwrap_or_else(|at| {
            extras.append(SPILLED, &[&at.to_bytes()]);
            b""
        });
        let image = JobImage {
            id: job.id,
            state: if job.phase == Phase::Queued { JobRecord::QUEUED } else { JobRecord::ACTIVE },
            flags: job.stored_flags(),
            replicate: u16::from(job.replicate()),
            expires_at: self.journal.wall_time(job.expires_at()),
            ctime: job.ctime,
            delay: job.delay(),
            retry: job.retry(),
            nacks: job.nacks(),
            additional_deliveries: job.additional_deliveries(),
            queue: Cow::Borrowed(self.queues.name_of(job).unwrap_or_default()),
            body: BodyArg::Borrowed(body),
            nodes: Cow::Borrowed(&nodes[..]),
            extras,
        };
        show(Record::Job(JobRecord { image, requeue_at: self.journal.wall_time(job.requeue_at()) }))
    }

    /// Shows a record for each job and each outcome, in pieces: one call looks at about `slots` slots, and returns where the next
    /// call goes on. A call also stops after 256 KiB of bodies.
    pub(crate) fn walk(
        &self,
        rows: &impl NodeRows,
        walk: Walk,
        slots: usize,
        mut show: impl FnMut(&Entry<'_>),
    ) -> Walk {
        match walk {
            Walk::Start => {
                show(&Entry::Record(Record::Slots { key: self.jobs.key() }));
                // Later slots hold only jobs that the log has. Following a growing backlog would write each of them twice.
                let end = u32::try_from(self.jobs.slot_count()).unwrap_or(0);
                self.walk(rows, Walk::Jobs(u64::from(end) << 32), slots, show)
            }
            Walk::Jobs(cursor) => {
                let (mut nodes, mut shown, end) = (Vec::new(), 0, cursor >> 32);
                let next = self.jobs.scan(u64::from(cursor as u32), slots, |_, job| {
                    if job.phase != Phase::Replicating {
                        self.with_record(rows, job, &mut nodes, |record| show(&Entry::Record(record)));
                        if job.is_shared() || job.is_dummy() {
                            self.owner_record(rows, job, false)
                                .into_iter()
                                .for_each(|owner| show(&Entry::Owner(owner)));
                        }
                        shown +=
                            job.body().bytes().map_or(0, <[u8]>::len) + self.jobs.extras(job).bytes().len();
                    }
                    shown < WALK_BYTES
                });
                if next == 0 || (1..=next).contains(&end) {
                    Walk::Traces(0)
                } else {
                    Walk::Jobs(end << 32 | next)
                }
            }
            Walk::Traces(place) => {
                let (mut next, mut shown) = (Walk::Done, 0);
                for (n, (place, id, outcome)) in self.outcomes.from(place).enumerate() {
                    if n >= slots.max(1) || shown >= WALK_BYTES {
                        next = Walk::Traces(place);
                        break;
                    }
                    shown += outcome.extras.bytes().len();
                    show(&Entry::Record(Record::Trace {
                        id,
                        until: outcome.until,
                        extras: outcome.extras.borrowed(),
                    }));
                }
                next
            }
            Walk::Done => Walk::Done,
        }
    }
}

/// The failures of a live job, in the form of an outcome that has expired. Releases up to 0.4.0 load it without effect.
fn failures_record(id: JobId, all: &Extras<'_>) -> Record<'static> {
    let mut extras = Extras::NONE;
    all.iter().filter(|(tag, _)| FAILURE_TAGS.contains(tag)).for_each(|(tag, value)| extras.set(tag, value));
    Record::Trace { id, until: UnixMillis(0), extras }
}

fn standing_of(job: &Job) -> Standing {
    Standing {
        id: job.id,
        requeue_at: job.requeue_at(),
        nacks: job.nacks(),
        additional_deliveries: job.additional_deliveries(),
        flags: job.stored_flags(),
        queued: job.phase == Phase::Queued,
    }
}
