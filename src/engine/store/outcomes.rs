//! Outcomes: the completion records that say how and when a job ended, and hold its result.
//!
//! The job's own record is removed as usual. Its outcome is stored on every node that held the job, and in the AOF. A
//! job leaves an outcome if it was added with KEEP, if its deduplication key stays reserved, if it was acknowledged
//! with a result or a successor, if it ended before its commit, or if a client or a batch is waiting for its end.
//!
//! An outcome's contents are extras. An outcome with `RETAINED` *retains* the job with its body, which may be spilled
//! to a file. `WINDOW` says how long the deduplication key stays reserved.

mod eviction;
mod expiry;
pub(crate) mod holds;
mod purge;
mod rows;
pub(crate) mod uncommitted;

use std::collections::BTreeMap;
use std::ops::Bound;

use super::Store;
use super::dependencies::Dependencies;
use super::derived::{is_resend_key, mark_of};
use super::heap::{block_bytes, tree_bytes, tree_entry_bytes};
use super::job_table::JobTable;
use super::memory::meter::Cost;
use super::phase::Phase;
use super::retained::{self, RetainedIndex};
use super::tag_set::TagSet;
use super::topic_successors::TopicSuccessors;
use crate::engine::runtime::event::Dependency;
use crate::engine::runtime::{Event, JobIndex};
use crate::types::extras::{
    BATCH_COUNTS, CANCELLED_WITH_BATCH, ENDED, ENDED_AT, ENDED_IN, HELD, KEEP, KEY, MAX_ENDED_IN, MEMBERS,
    PREPARED, REDRIVEN, REPEATABLE, REPLACED_BY, RESULT, RESULT_DROPPED, RETAINED, SPILLED, SUCCESSOR, Tag,
    WINDOW,
};
use crate::types::limits::THEN_REPEATABLE;
use crate::types::{
    Ctime, Derivation, EndReason, Extras, JobId, KeyMark, Millis, SpilledBody, UnixMillis, after,
};
pub(super) use eviction::EvictedFor;
use expiry::{Expiry, ExpiryInfo};
use holds::Peers;
pub(super) use rows::KEY_ENTRY_BYTES;
use rows::{ROW_BYTES, Rows};
use uncommitted::{UNCOMMITTED_KEEP, loses_work};

/// How long an outcome is kept if no KEEP was given.
pub(crate) const SHORT_KEEP: Millis = Millis(60_000);

/// Returns how long this outcome is kept if no KEEP was given. One that names a successor must outlast its job's
/// tombstone, which would say that nothing is left to wait for. A job that was cancelled with its batch may still name one.
pub(crate) fn default_keep(outcome: &Extras<'_>) -> Millis {
    if outcome.get(SUCCESSOR).or(outcome.get(CANCELLED_WITH_BATCH)).is_some() {
        THEN_REPEATABLE
    } else {
        SHORT_KEEP
    }
}

/// What every outcome counts against the memory limit apart from its extras: its row, its entry in the expiry index, and
/// what the allocator adds to the extras on average.
pub(super) const OUTCOME_BYTES: usize = ROW_BYTES + tree_entry_bytes::<expiry::Entry>() + 16;

/// How one job ended.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// When the outcome expires.
    pub(crate) until: UnixMillis,
    /// Reason, time and result.
    pub(crate) extras: Extras<'static>,
}

impl Outcome {
    /// Whether this is the outcome of a job. Strict groups also store internal records as outcomes (`groups/voter.rs`),
    /// which clients never see.
    pub(crate) fn is_of_job(&self) -> bool {
        self.extras.get(ENDED).is_some()
    }

    /// The queue of its job.
    pub(super) fn queue(&self) -> Option<&[u8]> {
        self.extras.get(ENDED_IN)
    }

    /// Removes a key that a package has made up, if its window has ended. The key is a third of a finished task's memory.
    fn without_spent_key(mut self, now: UnixMillis) -> Outcome {
        if ExpiryInfo::of(&self).key_spent_at.is_some_and(|at| at <= now) {
            self.extras.remove(KEY);
            self.extras.remove(WINDOW);
        }
        self
    }

    /// What it counts against the memory limit.
    fn memory_bytes(&self) -> usize {
        OUTCOME_BYTES + self.extras.bytes().len()
    }

    /// What the outcome counts against tenant quotas, including a retained body that is spilled to disk.
    pub(crate) fn bytes(&self) -> usize {
        match SpilledBody::of(&self.extras) {
            Some(at) => OUTCOME_BYTES + self.extras.without(SPILLED).bytes().len() + at.len as usize,
            None => self.memory_bytes(),
        }
    }
}

/// All outcomes that this node keeps.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    pub(crate) topic_successors: TopicSuccessors,
    rows: Rows,
    expiry: Expiry,
    /// The memory of the rows and their indexes.
    bytes: usize,
    /// Parts of `bytes`: whole outcomes that have a result, the results alone, and retained jobs.
    bytes_with_results: usize,
    result_bytes: usize,
    retained_bytes: usize,

    purging: purge::Purging,
    /// The bytes of outcomes by queue, so that a new tenant need not visit every row.
    queue_bytes: BTreeMap<Box<[u8]>, u64>,
    /// The index of the outcomes that retain their job.
    pub(crate) retained: RetainedIndex,
    /// The jobs that wait for the end of other jobs, and those that they watch.
    pub(crate) dependencies: Dependencies,
}

/// Returns the size of a queue's entry in `queue_bytes`.
fn queue_entry_bytes(queue: &[u8]) -> usize {
    tree_entry_bytes::<(Box<[u8]>, u64)>() + block_bytes(queue.len())
}

impl Outcomes {
    pub(super) fn new(seed: u64) -> Outcomes {
        Outcomes { rows: Rows::new(seed), ..Outcomes::default() }
    }

    pub(crate) fn get(&self, id: &JobId) -> Option<&Outcome> {
        self.rows.get(id)
    }

    /// Looks up the outcomes of `ids`, skipping the jobs that have none.
    pub(crate) fn get_each(
        &self,
        ids: impl Iterator<Item = JobId>,
    ) -> impl Iterator<Item = (JobId, &Outcome)> {
        self.rows.get_each(ids)
    }

    /// Adds an outcome whose ID has no row yet, and returns when it is due in the expiry index.
    fn insert(&mut self, id: JobId, outcome: Outcome, is_of_tenant: bool, now: UnixMillis) -> UnixMillis {
        let before = self.index_bytes();
        if let Some(queue) = outcome.queue() {
            match self.queue_bytes.get_mut(queue) {
                Some(bytes) => *bytes += outcome.bytes() as u64,
                None => {
                    self.bytes += queue_entry_bytes(queue);
                    self.queue_bytes.insert(queue.into(), outcome.bytes() as u64);
                }
            }
        }
        self.retained.insert(&outcome.extras, id);
        self.count(&outcome, |sum, bytes| *sum += bytes);
        self.purging.count_added();
        let row = self.rows.insert(id, outcome);
        self.bytes += self.index_bytes() - before;
        self.expiry.insert(row, self.rows.at(row).1, is_of_tenant, now)
    }

    fn remove(&mut self, id: &JobId) -> Option<Outcome> {
        let before = self.index_bytes();
        let (row, outcome) = self.rows.remove(id)?;
        self.expiry.remove(row, &outcome);
        self.retained.remove(&outcome.extras, *id);
        self.bytes -= before - self.index_bytes();
        self.count(&outcome, |sum, bytes| *sum -= bytes);
        if let Some(queue) = outcome.queue()
            && let Some(bytes) = self.queue_bytes.get_mut(queue)
        {
            *bytes -= outcome.bytes() as u64;
            if *bytes == 0 {
                self.bytes -= queue_entry_bytes(queue);
                self.queue_bytes.remove(queue);
            }
        }
        Some(outcome)
    }

    /// Applies `change`, which adds or subtracts, to each byte counter that includes the outcome.
    fn count(&mut self, outcome: &Outcome, change: impl Fn(&mut usize, usize)) {
        change(&mut self.bytes, outcome.memory_bytes());
        for (tag, value) in outcome.extras.iter() {
            if tag == RESULT {
                change(&mut self.bytes_with_results, outcome.memory_bytes());
                change(&mut self.result_bytes, value.len());
            } else if tag == RETAINED {
                change(&mut self.bytes, retained::INDEX_BYTES);
                change(&mut self.retained_bytes, value.len() + retained::INDEX_BYTES);
            }
        }
    }

    /// Bytes of the keys, and of the tree that each queue with retained jobs has.
    fn index_bytes(&self) -> usize {
        self.rows.key_count() * KEY_ENTRY_BYTES
            + self.retained.queue_count() * (tree_bytes::<(Ctime, JobId)>(0) + 128)
    }

    /// The queues with outcomes whose names begin with `prefix`, and the bytes of those outcomes.
    pub(super) fn bytes_by_queue<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], u64)> {
        let from = self.queue_bytes.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(queue, bytes)| (&**queue, *bytes)).take_while(move |(queue, _)| queue.starts_with(prefix))
    }

    /// Bytes that all outcomes count against the memory limit.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes of results, and of retained jobs.
    pub(super) fn content_bytes(&self) -> (usize, usize) {
        (self.result_bytes, self.retained_bytes)
    }

    pub(super) fn are_being_purged(&self) -> bool {
        self.purging.is_running()
    }

    /// Finds the ended job whose deduplication window still reserves `key`.
    pub(crate) fn with_key(&self, key: KeyMark, now: UnixMillis) -> Option<JobId> {
        let reserved_until =
            |extras: &Extras<'_>| Some(UnixMillis(extras.number(ENDED_AT)?) + Millis(extras.number(WINDOW)?));
        let reserving =
            self.rows.with_key(key).filter(|(_, known)| reserved_until(&known.extras) > Some(now));
        reserving.map(|(id, _)| id).min()
    }

    pub(crate) fn clear(&mut self) {
        *self = Outcomes { rows: self.rows.emptied(), ..Outcomes::default() };
    }

    /// Returns when the next outcome is due in the expiry index.
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.expiry.first().map(|entry| entry.due)
    }

    /// Iterates over the outcomes from scan position `place` on, in a stable order.
    pub(crate) fn from(&self, place: u64) -> impl Iterator<Item = (u64, JobId, &Outcome)> {
        self.rows.from(place)
    }

    /// Checks the counters and indexes against the rows.
    pub(crate) fn audit(&self) -> Result<(), String> {
        let mut again = Outcomes::default();
        self.rows.values().for_each(|outcome| again.count(outcome, |sum, bytes| *sum += bytes));
        let queues: usize = self.queue_bytes.keys().map(|queue| queue_entry_bytes(queue)).sum();
        let bytes = again.bytes + queues + self.index_bytes();
        let keys = self.rows.values().filter(|outcome| mark_of(&outcome.extras).is_some()).count();
        if keys != self.rows.key_count() {
            return Err(format!("{keys} outcomes have keys, {} keys are known", self.rows.key_count()));
        }
        if (bytes, again.content_bytes()) != (self.bytes, self.content_bytes())
            || self.expiry.totals() != (self.rows.len(), self.rows.values().map(Outcome::memory_bytes).sum())
        {
            return Err(format!(
                "{} outcomes hold {bytes} bytes, {} are accounted",
                self.rows.len(),
                self.bytes
            ));
        }
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }
}

impl JobTable {
    /// Builds an outcome from the record of an ended job that has left none. Returns `None` if the job has not ended.
    pub(crate) fn implied_outcome(&self, index: JobIndex) -> Option<Extras<'static>> {
        let job = Some(&self[index]).filter(|job| job.phase == Phase::Ended)?;
        let mut extras = Extras::NONE;
        extras.set(ENDED, job.end_reason().unwrap_or(EndReason::Acknowledged).word().as_bytes());
        Some(extras)
    }

    /// Returns how long the job's outcome must be kept, if its options require one.
    pub(crate) fn keep_of(&self, index: JobIndex, now: UnixMillis) -> Option<Millis> {
        let extras = self.extras_at(index);
        let keep = extras.number(KEEP).max(extras.number(REPEATABLE)).map(Millis);
        keep.max(self.window_left(index, now))
    }

    /// Returns how much longer the job's deduplication key stays reserved, even if the job ends now.
    fn window_left(&self, index: JobIndex, now: UnixMillis) -> Option<Millis> {
        let job = &self[index];
        // A prepared job that ends before its commit releases its key.
        let extras = self.extras_at(index);
        let window = Millis(extras.number(WINDOW).filter(|_| extras.get(PREPARED).is_none())?);
        Some((job.ctime.millis() + window).since(now).min(window)).filter(|left| *left > Millis(0))
    }

    /// Copies the job's deduplication key into its outcome if the key stays reserved.
    pub(crate) fn note_key(&self, index: JobIndex, outcome: &mut Extras<'static>, now: UnixMillis) {
        let extras = self.extras_at(index);
        let Some(key) = extras.get(KEY) else { return };
        let left = self.window_left(index, now);
        // Django names its task in the key, and reads it from the outcome if the job ends without a result.
        if left.is_some() || (is_resend_key(extras) && outcome.get(RESULT).is_none()) {
            outcome.set(KEY, key);
        }
        left.into_iter().for_each(|left| outcome.set(WINDOW, &left.0.to_le_bytes()));
    }
}

impl Store {
    /// Replaces the end reason in a job's outcome, if there is one.
    pub(super) fn revise_outcome(&mut self, id: JobId, why: EndReason) {
        if let Some(known) = self.outcomes.get(&id).filter(|known| known.is_of_job()) {
            self.put_outcome(id, known.until, known.extras.with(ENDED, why.word().as_bytes()));
            self.report_to_watchers(id);
        }
    }

    /// Records the outcome of a job that has ended, if one is needed.
    #[inline]
    pub(crate) fn record_outcome(&mut self, index: JobIndex, why: EndReason) {
        if self.may_record_outcome(index) {
            self.record_wanted_outcome(index, why);
        }
    }

    /// A fast check that is false for most jobs, which need no outcome.
    #[inline]
    pub(super) fn may_record_outcome(&self, index: JobIndex) -> bool {
        self.jobs[index].has_extras() || self.outcomes.dependencies.watches_any()
    }

    /// Records the outcome if one is needed, and reports the end to whoever waits for it.
    #[inline(never)]
    fn record_wanted_outcome(&mut self, index: JobIndex, why: EndReason) {
        self.store_outcome(index, why);
        self.forget_members(index, Some(why));
        self.report_to_watchers(self.jobs[index].id);
    }

    /// Stores the outcome if the job's options, its result or a watcher call for one.
    #[inline(always)]
    fn store_outcome(&mut self, index: JobIndex, why: EndReason) {
        let job = &self.jobs[index];
        let (id, extras) = (job.id, self.jobs.extras_at(index));
        let batch_user = if why == EndReason::Cancelled { extras.get(CANCELLED_WITH_BATCH) } else { None };
        let is_waited_for = self.outcomes.dependencies.is_watched(&id) || batch_user.is_some();
        let tags = TagSet::of(extras);
        // An ID derived from a key must not be reused. A deleted job gets no ordinary tombstone, because that would
        // also end the replicas that DELJOB leaves on other nodes.
        let is_from_key = tags.has(KEY) && id.may_be_derived();
        if is_from_key && why == EndReason::Deleted {
            self.tombstones.disowned.insert(id, self.now);
        } else if is_from_key {
            self.tombstones.removed.insert_with(id, Some(why), self.now);
        }
        // The job goes on at its other holders, and an outcome would hide that and its real end.
        if why == EndReason::Deleted && job.is_shared() {
            return;
        }
        let prepared = extras.get(PREPARED).filter(|_| loses_work(why));
        let is_needed = is_waited_for || prepared.is_some();
        if !is_needed && !tags.has_any(&[KEEP, WINDOW, REPEATABLE, RESULT, SUCCESSOR]) {
            return;
        }
        let result = extras.get(RESULT);
        // Usually the outcome exists already: a holder receives it ahead of the job's end.
        if self.outcomes.get(&id).is_some_and(|known| result.is_none() || known.extras.get(RESULT).is_some())
        {
            return;
        }
        let keep = self.jobs.keep_of(index, self.now).max(prepared.map(|_| UNCOMMITTED_KEEP));
        if keep.is_none() && !tags.has_any(&[RESULT, SUCCESSOR]) && !is_needed {
            return;
        }
        if why == EndReason::Purged
            && !is_waited_for
            && self.jobs.window_left(index, self.now).is_none()
            && !self.has_memory_for_purged_outcomes()
        {
            return;
        }
        let mut outcome = end_at(self.now, why, result);
        prepared.into_iter().for_each(|first_check| outcome.set(PREPARED, first_check));
        batch_user.into_iter().for_each(|user| outcome.set(CANCELLED_WITH_BATCH, user));
        if tags.has_any(&[SUCCESSOR, REPLACED_BY]) {
            let links = extras.iter().filter(|(tag, _)| [SUCCESSOR, REPLACED_BY].contains(tag));
            links.for_each(|(tag, job)| outcome.set(tag, job));
        }
        self.note_purge(index, why, &mut outcome);
        self.jobs.note_key(index, &mut outcome, self.now);
        self.note_origin(index, &mut outcome);
        if keep.is_some() {
            self.note_retained(index, why, &mut outcome);
        }
        self.keep_outcome(id, self.now + keep.unwrap_or_else(|| default_keep(&outcome)), outcome);
    }

    /// Copies the job's queue into its outcome. Permissions and the dashboard's lists depend on it. Also copies the mark
    /// of a redrive, by which a callback tells a redriven member from a dead letter that was moved elsewhere, and a callback's
    /// members and final counts.
    pub(crate) fn note_origin(&self, index: JobIndex, outcome: &mut Extras<'static>) {
        let extras = self.jobs.extras_at(index);
        if self.outcomes.dependencies.has_jobs_with_members() && after::is_callback(extras) {
            extras.get(BATCH_COUNTS).into_iter().for_each(|counts| outcome.set(BATCH_COUNTS, counts));
            after::list(extras).into_iter().for_each(|members| outcome.set(MEMBERS, members));
        }
        if self.jobs[index].id.may_be_derived()
            && let Some(mark) = self.jobs.extras_at(index).get(REDRIVEN)
        {
            outcome.set(REDRIVEN, mark);
        }
        if let Some(queue) = self.queues.name_of(&self.jobs[index])
            && queue.len() <= MAX_ENDED_IN
            && outcome.get(ENDED_IN) != Some(queue)
        {
            outcome.set(ENDED_IN, queue);
        }
    }

    /// Stores an outcome, dropping a result that exceeds a tenant's quota. If the job already has an outcome, only adds
    /// a missing result or successor, or that its batch was cancelled.
    pub(crate) fn keep_outcome(&mut self, id: JobId, until: UnixMillis, mut extras: Extras<'static>) {
        self.drop_result_beyond_quota(&mut extras);
        self.keep_admitted_outcome(id, until, extras);
    }

    /// Like [`Store::keep_outcome`], for an outcome that a holder has already checked against the tenant's quota.
    pub(crate) fn keep_admitted_outcome(
        &mut self,
        id: JobId,
        mut until: UnixMillis,
        mut extras: Extras<'static>,
    ) {
        if let Some(known) = self.outcomes.get(&id) {
            const LATE: [Tag; 3] = [RESULT, SUCCESSOR, CANCELLED_WITH_BATCH];
            let is_news = |tag: &Tag| extras.get(*tag).is_some() && known.extras.get(*tag).is_none();
            if !LATE.iter().any(is_news) {
                return;
            }
            let mut more = known.extras.clone();
            if is_news(&RESULT) {
                more.remove(RESULT_DROPPED);
            }
            let news = extras.iter().filter(|(tag, _)| LATE.contains(tag) && is_news(tag));
            news.for_each(|(tag, value)| more.set(tag, value));
            (until, extras) = (until.max(known.until), more);
            if extras.get(CANCELLED_WITH_BATCH).and(extras.get(SUCCESSOR)).is_some() {
                self.emit(Event::Dependency(Dependency::ContinuedAfterCancel(id)));
            }
        }
        self.reclaim_for_outcome(&id, &mut extras);
        // The result is charged twice: for the log and for the next AOF base. It is not charged while the log cannot be
        // written.
        if extras
            .get(RESULT)
            .is_some_and(|result| !self.disk.fails && !self.disk.take_for_text(2 * result.len()))
        {
            extras.remove(RESULT);
            extras.set(RESULT_DROPPED, b"disk");
        }
        self.put_outcome(id, until, extras);
        self.report_to_watchers(id);
    }

    /// Stores and logs an outcome, replacing any with the same ID. A leaving node also emits an event, so that the
    /// outcome is handed over.
    pub(crate) fn put_outcome(&mut self, id: JobId, until: UnixMillis, extras: Extras<'static>) {
        self.replace_outcome(id, until, extras);
        if self.membership.is_leaving {
            self.emit(Event::OutcomeRecorded(id));
        }
    }

    /// Like [`Store::put_outcome`], for a change that does not concern other nodes.
    pub(super) fn replace_outcome(&mut self, id: JobId, until: UnixMillis, mut extras: Extras<'static>) {
        self.note_hold(&id, &mut extras);
        self.journal.log_outcome(id, until, &extras);
        self.insert_outcome(id, Outcome { until, extras });
    }

    /// Applies an outcome record from the AOF. A job's last record wins, even if it has expired.
    pub(super) fn restore_outcome(&mut self, id: JobId, until: UnixMillis, extras: &Extras<'_>) {
        let spilled = SpilledBody::of(extras);
        let is_kept = until > self.now || extras.get(HELD).is_some();
        if is_kept && !spilled.is_some_and(|at| self.memory.segments.is_emptied(at)) {
            let mut extras = extras.to_static();
            self.note_hold(&id, &mut extras);
            self.insert_outcome(id, Outcome { until, extras }.without_spent_key(self.now));
        } else {
            spilled.into_iter().for_each(|at| self.memory.segments.skip(at));
            self.remove_outcome(&id);
        }
    }

    /// Stores an outcome without logging it, and counts it for its tenants and its segment file.
    fn insert_outcome(&mut self, id: JobId, outcome: Outcome) {
        self.remove_outcome(&id);
        self.tenants.account_for_outcome(&self.queues.policies, &outcome, Cost::gain);
        match SpilledBody::of(&outcome.extras) {
            Some(at) => self.memory.segments.retain(at),
            None => self.spill.note_retained_body(id, &outcome.extras),
        }
        self.insert_outcome_row(id, outcome);
    }

    /// Puts an outcome into the table and on its lists.
    fn insert_outcome_row(&mut self, id: JobId, outcome: Outcome) {
        let is_of_tenant = self.list_for_tenants(id, &outcome);
        let due = self.outcomes.insert(id, outcome, is_of_tenant, self.now);
        self.agenda.work_by(due);
    }

    fn remove_outcome_row(&mut self, id: &JobId) -> Option<Outcome> {
        let outcome = self.outcomes.remove(id)?;
        self.unlist_for_tenants(*id, &outcome);
        Some(outcome)
    }

    fn remove_outcome(&mut self, id: &JobId) -> Option<Outcome> {
        let outcome = self.remove_outcome_row(id)?;
        self.tenants.account_for_outcome(&self.queues.policies, &outcome, Cost::lose);
        SpilledBody::of(&outcome.extras).into_iter().for_each(|at| self.memory.segments.release(at));
        Some(outcome)
    }

    /// Removes expired outcomes, and updates those whose keys are no longer reserved or whose holds are due.
    pub(crate) fn expire_outcomes(&mut self, peers: Peers) {
        const OUTCOMES_PER_ADVANCE: usize = 1000;
        for _ in 0..OUTCOMES_PER_ADVANCE {
            let Some(entry) = self.outcomes.expiry.first().filter(|entry| { entry.due } <= self.now) else {
                return;
            };
            let (id, _) = self.outcomes.rows.at(entry.row);
            let outcome = self.remove_outcome(&id).expect("every entry has its outcome");
            if outcome.extras.get(HELD).is_some() {
                self.review_hold(id, outcome, peers);
            } else if outcome.until > self.now {
                // Only the window of its key has ended. The AOF needs no record, because loading applies the same rule.
                self.insert_outcome(id, outcome.without_spent_key(self.now));
            } else if outcome.extras.get(SPILLED).is_some() {
                // Otherwise a clock that is set back could revive the outcome after its segment file is deleted.
                self.journal.log_outcome_removal(id);
            }
        }
    }

    /// Whether this node has a record, an outcome or a tombstone for this ID.
    pub(crate) fn remembers(&self, id: &JobId) -> bool {
        self.jobs.find(id).is_some() || self.outcomes.get(id).is_some() || self.was_removed(id)
    }

    /// Whether this node knows that the job has ended.
    pub(crate) fn has_ended(&self, id: &JobId) -> bool {
        match self.jobs.find(id) {
            Some(index) => self.jobs[index].phase == Phase::Ended,
            None => self.was_removed(id),
        }
    }
}

/// Returns the ID of the job that replaces `job`.
pub(crate) fn successor_of(job: &JobId, why: Derivation) -> JobId {
    // The ID does not depend on the target queue. A node that completes the old job after all, or moves it elsewhere,
    // may not know that queue.
    job.derive(why, b"")
}

/// Builds the extras of an outcome for a job that ends at `now`.
pub(crate) fn end_at(now: UnixMillis, why: EndReason, result: Option<&[u8]>) -> Extras<'static> {
    let entries = [
        (ENDED, why.word().as_bytes()),
        (ENDED_AT, &now.0.to_le_bytes()),
        (RESULT, result.unwrap_or_default()),
    ];
    Extras::of(if result.is_some() { &entries } else { &entries[..2] })
}
