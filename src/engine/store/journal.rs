//! Produces the records for the append-only file (AOF), from which this node restores its state after a restart.
//!
//! An engine step marks the jobs that it changes. At the end of the step, each of them is logged in its final state.
//! The step's replies and messages wait until the records are written, or synced to disk if so configured. The
//! exception is the delivery of a job that may be delivered again, because losing that record does no harm.
//!
//! A job is first logged when its replication completes. Its expiry needs no record, because the first record contains
//! the expiry time. The records of a step with several new jobs form an atomic group, so that a crash never leaves part
//! of a batch.
//!
//! A `Hold` says what a step's replies wait for: nothing (`No`), the durability that `appendfsync` configures
//! (`Policy`), or a sync (`Disk`). An outcome is called a `Trace` in the AOF. A job's *standing* is its due time,
//! counters and flags.

use std::borrow::Cow;
use std::sync::Arc;

use super::Store;
use super::failures::FAILURE_TAGS;
use super::job::Job;
use super::job_table::JobTable;
use super::membership::NodeRows;
use super::memory::Memory;
use super::phase::Phase;
use super::unwritten::UnwrittenHandOffs;
use crate::aof::{Acked, Entry, JobRecord, Record, Standing};
use crate::engine::api::effect::Appended;
use crate::engine::api::input::Persistence;
use crate::engine::api::{BodyView, Effects, Hold};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::extras::{PROGRESS, SPILLED};
use crate::types::{BodyArg, Extras, JobId, JobImage, NodeId, UnixMillis};

/// Whether records are written, and what the current step has changed so far.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The jobs that were not loaded because of a purge, and whose removal is not in the file.
    pub(super) purged_at_start: std::collections::BTreeSet<JobId>,
    pub(crate) unwritten: UnwrittenHandOffs,
    on: bool,
    /// Whether the AOF stays in use, so that clients can be guaranteed that a job is stored in it.
    is_permanent: bool,
    /// How many milliseconds the wall clock is ahead of the engine's time.
    wall_ahead: i64,
    /// The jobs to log at the end of the step.
    changed: Vec<(JobIndex, Change)>,
    /// The records of the step so far.
    log: Appended,
    /// A scratch buffer, kept to reuse its allocation.
    nodes: Vec<NodeId>,
}

impl Journal {
    pub(crate) fn set_wall_clock(&mut self, ahead: i64) {
        self.wall_ahead = ahead;
    }

    /// Converts an engine time to wall-clock time, for use in a record.
    pub(super) fn wall_time(&self, at: UnixMillis) -> UnixMillis {
        if at.is_never() || at == JobRecord::DUE_UNKNOWN {
            return at;
        }
        UnixMillis(at.0.saturating_add_signed(self.wall_ahead))
    }

    /// Whether this node can guarantee that data will reach its disk.
    pub(crate) fn has_file(&self) -> bool {
        self.is_permanent
    }

    /// Makes the replies of the current step wait for all records so far. A reply may confirm a change from an earlier
    /// step whose record is not durable yet.
    #[inline]
    pub(crate) fn hold_replies(&mut self, hold: Hold) {
        if self.on {
            self.log.hold(hold);
        }
    }

    /// Like [`Journal::hold_replies`], for replies that only confirm that jobs have ended. These need not wait for a
    /// failing disk.
    #[inline]
    pub(crate) fn hold_replies_to_ends(&mut self) {
        if self.on {
            self.log.hold_for_ends();
        }
    }

    /// Marks a job to be logged at the end of the step.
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

    /// Logs a job's outcome.
    pub(super) fn log_outcome(&mut self, id: JobId, until: UnixMillis, extras: &Extras<'_>) {
        if self.on {
            self.log.add(&Record::Trace { id, until, extras: extras.borrowed() }, Hold::Policy);
        }
    }

    /// Logs the early removal of an outcome, by writing an expired outcome that replaces it.
    pub(super) fn log_outcome_removal(&mut self, id: JobId) {
        if self.on {
            self.log.add(&Record::Trace { id, until: UnixMillis(0), extras: Extras::NONE }, Hold::No);
        }
    }

    /// Logs that this node has removed everything.
    pub(crate) fn flushed(&mut self) {
        self.changed.clear();
        if self.on {
            self.log.add(&Record::Flushed, Hold::Policy);
        }
    }

    /// Turns logging on or off. It is initially off.
    pub(crate) fn set_persistent(&mut self, jobs: &JobTable, persistence: Persistence) {
        let on = persistence != Persistence::Off;
        let (is_permanent, wall_ahead) = (persistence == Persistence::On, self.wall_ahead);
        let purged_at_start = std::mem::take(&mut self.purged_at_start);
        *self = Journal { on, is_permanent, wall_ahead, purged_at_start, ..Journal::default() };
        if on {
            // The key that maps job IDs to slots, so that jobs return to their slots after a restart.
            self.log.add(&Record::Slots { key: jobs.key() }, Hold::No);
        }
    }

    /// Logs that this node has removed a job.
    #[inline]
    pub(super) fn log_removal(&mut self, jobs: &JobTable, index: JobIndex, now: UnixMillis) {
        let job = &jobs[index];
        // An expired job is logged too: by the next start, its queue may be configured to dead-letter expired jobs.
        let would_return = || job.expires_at() > now || job.queue != QueueId::NONE;
        if self.on && job.phase != Phase::Replicating && would_return() {
            self.log.add(&Record::Forgotten { id: job.id }, Hold::Policy);
        }
    }

    /// Whether `bytes` is too much for one step to log, given that records stay in memory until they are written.
    pub(crate) fn exceeds_limit(&self, memory: &Memory, bytes: usize) -> bool {
        const MIN_LIMIT: u64 = 256 << 20;
        let max = memory.limit;
        self.on && max > 0 && bytes as u64 > max.max(MIN_LIMIT)
    }
}

/// Which parts of a job have changed. Each variant includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// Its phase, due time, counters or flags.
    Standing,
    /// Its owner.
    Owner,
    /// Its holders.
    Holders,
    /// Its failure data. See [`FAILURE_TAGS`].
    Failures,
    /// Everything: the complete job is logged.
    New,
}

/// How many bytes of bodies one call of [`Engine::walk`](crate::engine::Engine::walk) visits before it stops.
const WALK_BYTES: usize = 256 << 10;

/// The cursor from which [`Engine::walk`](crate::engine::Engine::walk) continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Walk {
    /// The beginning.
    #[default]
    Start,
    /// A slot of the job table, in the low 32 bits. Unless the high 32 bits are 0, they hold the slot before which the
    /// walk of jobs ends.
    Jobs(u64),
    /// A position among the outcomes of ended jobs.
    Traces(u64),
    /// The end: everything was visited.
    Done,
}

impl Store {
    /// Logs the removal of the jobs that were not loaded because of a purge, so that they stay gone when it is dropped.
    pub(crate) fn log_purged_at_start(&mut self) {
        for id in std::mem::take(&mut self.journal.purged_at_start) {
            if self.journal.on && self.jobs.find(&id).is_none() {
                self.journal.log.add(&Record::Forgotten { id }, Hold::Policy);
            }
        }
    }

    /// Adds a record for each job that the step has changed.
    #[inline]
    pub(crate) fn write_journal(&mut self, rows: &impl NodeRows, out: &mut Effects) {
        if self.journal.on {
            self.append_changes(rows, out);
        }
    }

    /// Logs the marked jobs, as an atomic group if at least two of them are logged in full.
    #[inline(never)]
    fn append_changes(&mut self, rows: &impl NodeRows, out: &mut Effects) {
        let mut changed = std::mem::take(&mut self.journal.changed);
        let is_logged = |index| self.jobs.get(index).is_some_and(|job| job.phase != Phase::Replicating);
        let mut new = changed.iter().filter(|(index, change)| *change == Change::New && is_logged(*index));
        let group = (changed.len() > 1 && new.nth(1).is_some()).then(|| self.journal.log.begin_group());
        for (index, change) in changed.drain(..) {
            self.log_job(rows, index, change);
        }
        if let Some(start) = group {
            self.journal.log.end_group(start);
        }
        self.journal.changed = changed;
        out.append(&mut self.journal.log);
    }

    /// Logs the part of a job that `change` names. A new or ended job gets its complete record. Does nothing
    /// for a job that is gone or still waits for its replicas.
    fn log_job(&mut self, rows: &impl NodeRows, index: JobIndex, change: Change) {
        let mut nodes = std::mem::take(&mut self.journal.nodes);
        let mut log = std::mem::take(&mut self.journal.log);
        if change == Change::New {
            self.note_job_body(index);
        }
        if let Some(job) = self.jobs.get(index)
            && job.phase != Phase::Replicating
        {
            let is_update = change != Change::New && job.phase != Phase::Ended;
            if is_update {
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
                    // A shared body is passed on by reference, instead of being copied into the record.
                    (Record::Job(JobRecord { image, .. }), BodyView::Shared(body)) => {
                        image.body = BodyArg::Borrowed(b"");
                        log.add(&record, Hold::Policy);
                        log.add_body(Arc::clone(body));
                    }
                    _ => log.add(&record, Hold::Policy),
                });
            }
            // The ownership record follows, unless only the standing has changed or no other node is
            // involved.
            if (change != Change::Standing || !is_update) && (job.is_shared() || job.is_ack_placeholder()) {
                self.owner_record(rows, job, is_update)
                    .iter()
                    .for_each(|record| log.add_owner(record, Hold::No));
            }
        }
        self.journal.log = log;
        self.journal.nodes = nodes;
    }

    /// Builds the complete record of a job and passes it to `emit`.
    fn with_record<T>(
        &self,
        rows: &impl NodeRows,
        job: &Job,
        nodes: &mut Vec<NodeId>,
        emit: impl FnOnce(Record<'_>) -> T,
    ) -> T {
        nodes.clear();
        nodes.extend(job.holders().iter().map(|node| rows.id_of(node)));
        if job.phase == Phase::Ended {
            let holders = nodes.len();
            nodes.extend(job.replicas().acknowledged().iter().map(|node| rows.id_of(node)));
            let (holders, confirmed) = nodes.split_at(holders);
            return emit(Record::Acked(Acked {
                id: job.id,
                expires_at: self.journal.wall_time(job.expires_at()),
                holders: Cow::Borrowed(holders),
                confirmed: Cow::Borrowed(confirmed),
            }));
        }
        let mut extras = self.jobs.extras(job).without(PROGRESS);
        // A body that was spilled to a segment file is logged as a reference to it.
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
        emit(Record::Job(JobRecord { image, requeue_at: self.journal.wall_time(job.requeue_at()) }))
    }

    /// Emits a record for each job and each outcome, in batches. One call visits about `slots` slots or 256 KiB of
    /// bodies, and returns the cursor for the next call.
    pub(crate) fn walk(
        &self,
        rows: &impl NodeRows,
        walk: Walk,
        slots: usize,
        mut emit: impl FnMut(&Entry<'_>),
    ) -> Walk {
        match walk {
            Walk::Start => {
                emit(&Entry::Record(Record::Slots { key: self.jobs.key() }));
                // Later slots hold only jobs that are already in the log. Following a growing backlog would write each
                // of them twice.
                let end = u32::try_from(self.jobs.slot_count()).unwrap_or(0);
                self.walk(rows, Walk::Jobs(u64::from(end) << 32), slots, emit)
            }
            Walk::Jobs(cursor) => {
                let (mut nodes, mut emitted_bytes, end) = (Vec::new(), 0, cursor >> 32);
                let next = self.jobs.scan(u64::from(cursor as u32), slots, |_, job| {
                    if job.phase != Phase::Replicating {
                        self.with_record(rows, job, &mut nodes, |record| emit(&Entry::Record(record)));
                        if job.is_shared() || job.is_ack_placeholder() {
                            self.owner_record(rows, job, false)
                                .into_iter()
                                .for_each(|owner| emit(&Entry::Owner(owner)));
                        }
                        emitted_bytes +=
                            job.body().bytes().map_or(0, <[u8]>::len) + self.jobs.extras(job).bytes().len();
                    }
                    emitted_bytes < WALK_BYTES
                });
                // `next` is 0 at the end of the table, and `end` is 0 if the walk has no limit.
                if next == 0 || (end != 0 && next >= end) {
                    Walk::Traces(0)
                } else {
                    Walk::Jobs(end << 32 | next)
                }
            }
            Walk::Traces(place) => {
                let (mut next, mut emitted_bytes) = (Walk::Done, 0);
                for (n, (place, id, outcome)) in self.outcomes.from(place).enumerate() {
                    if n >= slots.max(1) || emitted_bytes >= WALK_BYTES {
                        next = Walk::Traces(place);
                        break;
                    }
                    emitted_bytes += outcome.extras.bytes().len();
                    emit(&Entry::Record(Record::Trace {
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

/// Encodes the failures of a live job as an expired outcome, which releases up to 0.4.0 load without effect.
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
