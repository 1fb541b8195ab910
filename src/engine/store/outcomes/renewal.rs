//! Postpones the expiry of the outcomes that a job with AFTER may still read. `features/after/renewal.rs` finds them.

use super::Outcome;
use crate::engine::store::Store;
use crate::types::extras::{ENDED, ENDED_AT, RETAINED};
use crate::types::{EndReason, JobId, Millis, UnixMillis};

/// The time between two scans. Several fit into the second half of [`MIN_KEEP`], in which a renewal is due.
const PERIOD: Millis = Millis(10 * 60_000);
/// A shorter KEEP is never extended. This is the tasks' default of an hour, less a margin for another node's clock.
const MIN_KEEP: Millis = Millis(59 * 60_000);
/// A renewed outcome outlasts its renewal by at most this time.
const MAX_EXTENSION: Millis = Millis(24 * 3_600_000);

impl Store {
    /// Schedules a scan for jobs that have awaited jobs, unless one is scheduled.
    pub(crate) fn schedule_renewal(&mut self) {
        let at = *self.outcomes.dependencies.renewal_at.get_or_insert(self.now + PERIOD);
        self.agenda.work_by(at);
    }

    /// Renews the outcomes of an awaited job and of the jobs that redrives have made of it. Returns the successor of
    /// the last one, if it has any.
    pub(crate) fn renew_awaited(&mut self, awaited: JobId) -> Option<JobId> {
        // Every second ID is that of a dead letter.
        for id in [awaited].into_iter().chain(awaited.later_ids()).step_by(2) {
            self.renew_outcome(id);
            let why =
                self.outcomes.get(&id).and_then(|outcome| EndReason::from_name(outcome.extras.get(ENDED)?));
            if why == Some(EndReason::Acknowledged) || self.jobs.find_live(&id).is_some() {
                return self.successor_after(&id);
            }
        }
        None
    }

    /// Extends an outcome that is about to expire. The extension grows with its age, so that it is rarely logged again.
    fn renew_outcome(&mut self, id: JobId) {
        let Some(Outcome { until, extras }) = self.outcomes.get(&id) else { return };
        let Some(ended_at) = extras.number(ENDED_AT).map(UnixMillis) else { return };
        let extension = Millis(2 * self.now.since(ended_at).0).min(MAX_EXTENSION);
        let is_kept_long = until.since(ended_at) >= MIN_KEEP;
        let expires_soon = until.since(self.now).0 < extension.0 / 2;
        // What cannot be evicted would take memory from new jobs.
        let is_evictable = self.memory.evicts && extras.get(RETAINED).is_none();
        if is_kept_long && expires_soon && is_evictable && self.disk.take_for_text(extras.bytes().len()) {
            let extras = extras.clone();
            self.replace_outcome(id, self.now + extension, extras);
        }
    }
}
