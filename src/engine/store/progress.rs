//! Stores what a worker's renewals leave for one attempt: its latest progress report, and the time of the delivery.
//!
//! The report is best effort: it is sent with the ownership record, is not
//! written to the AOF, and is dropped if it does not fit.

use super::Store;
use super::memory::meter::{Cost, Purpose};
use crate::engine::runtime::JobIndex;
use crate::types::UnixMillis;
use crate::types::extras::{DELIVERED_AT, MAX_PROGRESS, PROGRESS};

impl Store {
    /// Removes the progress report and the time of the delivery, because the attempt has ended.
    #[inline]
    pub(crate) fn clear_progress(&mut self, index: JobIndex) {
        if self.jobs[index].has_extras() {
            self.set_progress(index, b"");
            if self.jobs.extras_at(index).get(DELIVERED_AT).is_some() {
                let extras = self.jobs.extras_at(index).without(DELIVERED_AT).to_static();
                self.change_extras(index, |jobs| jobs.set_extras(index, extras));
            }
        }
    }

    /// Records when the job's current worker got it.
    pub(crate) fn note_delivery_time(&mut self, index: JobIndex, at: UnixMillis) {
        if self.jobs.extras_at(index).number(DELIVERED_AT) != Some(at.0) {
            self.change_extras(index, |jobs| jobs.set_extra(index, DELIVERED_AT, &at.0.to_le_bytes()));
        }
    }

    /// Replaces the progress report. An empty text removes it. So does a text that does not fit, because the earlier
    /// report is outdated.
    #[cold]
    pub(crate) fn set_progress(&mut self, index: JobIndex, text: &[u8]) {
        let before = self.jobs.extras_at(index).get(PROGRESS).unwrap_or_default();
        if before == text {
            return;
        }
        let more = text.len().saturating_sub(before.len());
        let fits = more == 0 || text.len() <= MAX_PROGRESS && self.has_capacity_for_progress(index, more);
        let extras = self.jobs.extras_at(index);
        let extras = if fits && !text.is_empty() {
            extras.with(PROGRESS, text)
        } else {
            extras.without(PROGRESS).to_static()
        };
        self.change_extras(index, |jobs| jobs.set_extras(index, extras));
    }

    fn has_capacity_for_progress(&mut self, index: JobIndex, bytes: usize) -> bool {
        self.check_capacity(Purpose::Progress, &self.policy_of(index), Cost::payload(bytes)).is_ok()
            && self.disk.take_for_text(bytes)
    }
}
