//! What the worker of a job last reported of its progress.
//!
//! The text is an extra that belongs to one attempt. It is best effort: it travels with the ownership record, is not written to
//! the append-only file, and is dropped when there is no room for it.

use super::Store;
use super::memory::meter::{Cost, Purpose};
use crate::engine::runtime::JobIndex;
use crate::types::extras::{MAX_PROGRESS, PROGRESS};

impl Store {
    /// The attempt is over.
    #[inline]
    pub(crate) fn clear_progress(&mut self, index: JobIndex) {
        if self.jobs[index].has_extras() {
            self.set_progress(index, b"");
        }
    }

    /// An empty text removes the report. So does one without room, since the earlier report is outdated.
    #[cold]
    pub(crate) fn set_progress(&mut self, index: JobIndex, text: &[u8]) {
        let before = self.jobs.extras_at(index).get(PROGRESS).unwrap_or_default();
        if before == text {
            return;
        }
        let more = text.len().saturating_sub(before.len());
        let fits = more == 0 || text.len() <= MAX_PROGRESS && self.has_room_for_progress(index, more);
        let extras = self.jobs.extras_at(index);
        let extras = if fits && !text.is_empty() {
            extras.with(PROGRESS, text)
        } else {
            extras.without(PROGRESS).to_static()
        };
        self.change_extras(index, |jobs| jobs.set_extras(index, extras));
    }

    fn has_room_for_progress(&mut self, index: JobIndex, bytes: usize) -> bool {
        self.check_room(Purpose::Progress, &self.policy_of(index), Cost::payload(bytes)).is_ok()
            && self.disk.take_for_text(bytes)
    }
}
