//! Applies QPURGE to the outcomes of the purged queues, including their results and retained bodies.
//!
//! Each node scans its own outcomes when it learns of a purge, and again after a restart. A deduplication key stays
//! reserved until its window ends, because producers rely on that, unless QPURGE … KEYS releases it. Only retained jobs
//! have attributes, so a purge with a filter leaves other outcomes alone.
//!
//! A retained job's outcome also keeps its body and attributes.

use std::collections::BTreeMap;

use super::Outcome;
use crate::engine::api::Policy;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::agenda::Agenda;
use crate::engine::store::policy::map::QueuePolicy;
use crate::types::extras::{ENDED_AT, ENDED_IN, KEY, RESULT, RETAINED, SPILLED, SURVIVES_PURGE, WINDOW};
use crate::types::{EndReason, Extras, JobId, Millis, RetainedJob, UnixMillis};

/// How many outcomes one batch of the scan visits.
const BATCH_SIZE: usize = 1000;

/// The state of the scan over the outcomes.
#[derive(Debug, Default)]
pub(super) struct Purging {
    /// The due time from which outcomes are yet to be visited, while the scan runs. The scan follows expiry order, in which
    /// outcomes are adjacent in the indexes and in memory.
    cursor: Option<UnixMillis>,
    /// How many outcomes were added since the last batch. The next batch is larger by that number, so that the scan
    /// catches up.
    added: usize,
    /// Whether another purge arrived during the scan, which then runs again. Restarting at once would never reach the
    /// end if purges are frequent.
    is_repeated: bool,
}

impl Purging {
    pub(super) fn is_running(&self) -> bool {
        self.cursor.is_some()
    }

    pub(super) fn count_added(&mut self) {
        self.added += usize::from(self.is_running());
    }

    fn begin(&mut self, agenda: &mut Agenda, now: UnixMillis) {
        self.is_repeated = self.is_running();
        self.cursor.get_or_insert(UnixMillis(0));
        agenda.work_by(now);
    }
}

impl Store {
    /// Starts purging the outcomes of the queues that `name` matches, after a purge on any node.
    pub(crate) fn purge_outcomes(&mut self, name: &[u8]) {
        let prefix = name.strip_suffix(b"*").unwrap_or(name);
        if self.outcomes.bytes_by_queue(prefix).next().is_some() || self.outcomes.retained.has_prefix(prefix)
        {
            self.outcomes.purging.begin(&mut self.agenda, self.now);
            self.continue_purging_outcomes();
        }
    }

    /// Restarts the scan at startup, because the previous run may have stopped before finishing it.
    pub(crate) fn resume_purging_outcomes(&mut self) {
        if self.outcomes.len() > 0 && self.queues.policies.purges().len() > 0 {
            self.outcomes.purging.begin(&mut self.agenda, self.now);
        }
    }

    /// Scans the next batch, if a scan is running.
    pub(crate) fn continue_purging_outcomes(&mut self) {
        let Some(cursor) = self.outcomes.purging.cursor else { return };
        let mut policies: BTreeMap<&[u8], (QueuePolicy, UnixMillis)> = BTreeMap::new();
        let count = BATCH_SIZE + self.outcomes.purging.added;
        let (rows, next) = self.outcomes.expiry.next_rows(cursor, count);
        let (mut purged, mut released) = (Vec::new(), Vec::new());
        for (id, outcome) in rows.into_iter().map(|row| self.outcomes.rows.at(row)) {
            let Some(queue) = queue_of(&outcome.extras) else { continue };
            let (policy, keys_until) = policies.entry(queue).or_insert_with(|| {
                (self.queues.policy_named(queue), self.queues.policies.keys_released_until(queue))
            });
            if is_key_released(&outcome.extras, *keys_until) {
                released.push(id);
            }
            if is_purged(&outcome.extras, policy) {
                purged.push(id);
            }
        }
        let purging = &mut self.outcomes.purging;
        purging.cursor = next.or_else(|| std::mem::take(&mut purging.is_repeated).then_some(UnixMillis(0)));
        released.into_iter().for_each(|id| self.release_key(id));
        purged.into_iter().for_each(|id| self.purge_outcome(id));
        self.outcomes.purging.added = 0;
    }

    /// Applies the purges to an outcome that a peer has handed over.
    pub(crate) fn purge_adopted_outcome(&mut self, id: JobId) {
        if let Some(outcome) = self.outcomes.get(&id)
            && let Some(queue) = queue_of(&outcome.extras)
            && is_key_released(&outcome.extras, self.queues.policies.keys_released_until(queue))
        {
            self.release_key(id);
        }
        if let Some(outcome) = self.outcomes.get(&id)
            && let Some(queue) = queue_of(&outcome.extras)
            && is_purged(&outcome.extras, &self.queues.policy_named(queue))
        {
            self.purge_outcome(id);
        }
    }

    /// Takes the key out of an outcome, which can be evicted from then on.
    fn release_key(&mut self, id: JobId) {
        let Some(Outcome { until, mut extras }) = self.outcomes.get(&id).cloned() else { return };
        extras.remove(KEY);
        extras.remove(WINDOW);
        self.replace_outcome(id, until, extras);
    }

    /// Removes an outcome. If it still reserves a key, it stays until the window ends, without its result and
    /// its retained job.
    fn purge_outcome(&mut self, id: JobId) {
        let Some(Outcome { until, mut extras }) = self.remove_outcome(&id) else { return };
        let window = extras.number(ENDED_AT).zip(extras.number(WINDOW));
        let key_ends = window.map(|(ended_at, window)| until.min(UnixMillis(ended_at) + Millis(window)));
        let Some(key_ends) = key_ends.filter(|at| *at > self.now) else {
            return self.journal.log_outcome_removal(id);
        };
        let len = extras.bytes().len();
        extras.remove(RESULT);
        extras.remove(RETAINED);
        extras.remove(SPILLED);
        if extras.bytes().len() < len || key_ends < until {
            self.journal.log_outcome(id, key_ends, &extras);
        }
        self.insert_outcome(id, Outcome { until: key_ends, extras });
    }

    /// Marks the outcome of a job that is ending now, if an already known purge would otherwise appear to cover the
    /// outcome.
    pub(super) fn note_purge(&self, index: JobIndex, why: EndReason, outcome: &mut Extras<'static>) {
        let purged_until = self.policy_of(index).purged_until;
        if purged_until >= self.now || (why == EndReason::Purged && purged_until > UnixMillis(0)) {
            outcome.set(SURVIVES_PURGE, &purged_until.0.to_le_bytes());
        }
    }

    /// Whether there is enough memory for a purged job to leave the outcome that its KEEP requests. Without this limit,
    /// QPURGE could not free memory on a node full of small jobs.
    pub(super) fn has_memory_for_purged_outcomes(&self) -> bool {
        let max = self.memory.limit;
        max == 0 || self.used_memory() <= (max / 2).max(self.memory.headroom())
    }
}

fn queue_of<'a>(outcome: &'a Extras<'_>) -> Option<&'a [u8]> {
    let retained = || outcome.get(RETAINED).and_then(RetainedJob::read).map(|job| job.queue);
    outcome.get(ENDED_IN).or_else(retained)
}

/// Whether an outcome reserves a key, and its job ended no later than `until`.
fn is_key_released(outcome: &Extras<'_>, until: UnixMillis) -> bool {
    until > UnixMillis(0)
        && outcome.get(WINDOW).is_some()
        && outcome.number(ENDED_AT).is_some_and(|ended_at| ended_at <= until.0)
}

/// Whether a purge covers an outcome. A retained job is judged by its creation time, and any other by its
/// end.
fn is_purged(outcome: &Extras<'_>, policy: &Policy) -> bool {
    if let Some(job) = outcome.get(RETAINED).and_then(RetainedJob::read) {
        return policy.has_purged(job.created, |filter| job.passes(Some(filter)));
    }
    let time = |tag| outcome.number(tag).map(UnixMillis);
    policy.purged_until > time(SURVIVES_PURGE).unwrap_or_default()
        && time(ENDED_AT).is_some_and(|ended_at| ended_at <= policy.purged_until)
}
