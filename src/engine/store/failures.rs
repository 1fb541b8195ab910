//! Records a job's failed deliveries in its extras (its optional fields): their number, the last error, and the
//! history of attempts.
//!
//! A failure is a delivery to a worker that ends in a NACK or an expired lease. Timeouts have their own counter,
//! because `additional_deliveries`, the counter of Disque 1.0 RC1, also grows when a job is requeued without having
//! reached a worker, for example after a restart.
//!
//! A slow worker can fail twice on one delivery: its lease expires, and then it sends NACK, or renews the lease and
//! lets it expire again. For a job with a delivery limit, deliveries are therefore counted from the first failure on,
//! and that count caps the number of failures.
//!
//! `types/attempts.rs` applies that cap. This file only advances the count, once the job has one.

use super::Store;
use super::job_table::JobTable;
use super::job_table::long_errors::{ERROR_TAGS, shortened};
use super::journal::Change;
use super::memory::meter::{Cost, Purpose};
use super::phase::Phase;
use crate::bus::Counts;
use crate::engine::runtime::JobIndex;
use crate::types::attempts::{self};
use crate::types::extras::{
    self, DELIVERIES, FOLLOWED, HISTORY, LAST_ERROR, MORE_ATTEMPTS, POSTPONED, TIMEOUTS, Tag,
};
use crate::types::{Extras, JobId};

/// The extras that change when a job fails. The AOF can hold them in a record of their own.
pub(super) const FAILURE_TAGS: [Tag; 7] =
    [FOLLOWED, TIMEOUTS, DELIVERIES, MORE_ATTEMPTS, POSTPONED, LAST_ERROR, HISTORY];
/// From this body length on, a failure is logged in a record of its own. A job with a shorter body is logged again
/// in full, because version 0.4.0 ignores the separate record.
const LARGE_BODY: usize = 4096;

impl JobTable {
    /// Returns the number of failed deliveries of the job that this node knows of.
    pub(crate) fn failures(&self, index: JobIndex) -> u32 {
        self.failures_with(index, false)
    }

    /// Like [`JobTable::failures`], but with `is_failing` also counts a failure that is not recorded yet.
    pub(crate) fn failures_with(&self, index: JobIndex, is_failing: bool) -> u32 {
        attempts::failed_deliveries(
            u64::from(self[index].nacks()) + u64::from(is_failing),
            self.extras_at(index),
        )
    }

    /// Returns how many deliveries of the job ended with `NACK … NOCOUNT`.
    pub(crate) fn postponements(&self, index: JobIndex) -> u32 {
        self.extras_at(index).number(POSTPONED).map_or(0, |count| count.try_into().unwrap_or(u32::MAX))
    }

    /// Returns how often the job was requeued, for any reason. Fencing tokens are derived from this count.
    pub(crate) fn earlier_attempts(&self, index: JobIndex) -> u64 {
        let (job, more) = (&self[index], self.extras_at(index).number(MORE_ATTEMPTS));
        more.unwrap_or(0).saturating_add(u64::from(job.nacks()) + u64::from(job.additional_deliveries()))
    }
}

impl Store {
    /// Counts a finished attempt, so that the next one gets a higher fencing token.
    #[inline(never)]
    pub(crate) fn count_attempt(&mut self, index: JobIndex, counts: Counts) {
        let mut job = self.jobs.edit(index);
        let nacks = job.nacks().checked_add(counts.nack.into());
        if let Some((nacks, others)) =
            nacks.zip(job.additional_deliveries().checked_add(counts.delivery.into()))
        {
            return job.set_counters(nacks, others);
        }
        // A 16-bit counter of the job's record would overflow, so further attempts are counted in an extra.
        let more = self.jobs.extras_at(index).number(MORE_ATTEMPTS).unwrap_or(0).saturating_add(1);
        self.record_failure(index, MORE_ATTEMPTS, &more.to_le_bytes());
    }

    /// Counts a delivery that ends with `NACK … NOCOUNT`. It is no failure, but the history numbers it as an attempt.
    pub(crate) fn count_postponement(&mut self, index: JobIndex) {
        let count = u64::from(self.jobs.postponements(index)) + 1;
        self.record_failure(index, POSTPONED, &count.to_le_bytes());
    }

    /// Counts the delivery of a job that has extras, if the job's deliveries are being counted, and watches a suspect.
    /// Returns whether they are counted.
    #[inline(never)]
    pub(super) fn count_delivery(&mut self, index: JobIndex) -> bool {
        if self.jobs[index].additional_deliveries() > 0 {
            self.watch_if_suspect(index);
        }
        let Some(before) = self.jobs.extras_at(index).number(DELIVERIES) else { return false };
        self.record_failure(index, DELIVERIES, &before.saturating_add(1).to_le_bytes());
        true
    }

    /// Reverts [`Store::count_delivery`] for a job that did not reach its worker.
    pub(super) fn uncount_delivery(&mut self, index: JobIndex) {
        if let Some(counted) = self.jobs.extras_at(index).number(DELIVERIES) {
            self.record_failure(index, DELIVERIES, &counted.saturating_sub(1).to_le_bytes());
        }
    }

    /// Adds the attempts in another replica's history to this node's.
    fn merge_history(&mut self, index: JobIndex, other: &[u8]) {
        let own = self.jobs.extras_at(index).get(HISTORY).unwrap_or_default();
        if own != other {
            let history = attempts::merged(own, other);
            if history != own {
                self.record_failure(index, HISTORY, &history);
            }
        }
    }

    /// Stores one of the `FAILURE_TAGS`, which also count deliveries and postponements, in the job's extras. A text
    /// that does not fit is shortened, and dropped if it still does not fit.
    pub(crate) fn record_failure(&mut self, index: JobIndex, tag: Tag, value: &[u8]) {
        if ERROR_TAGS.contains(&tag) {
            self.reclaim_memory(value.len());
        }
        if !self.try_to_record_failure(index, tag, value)
            && let Some(text) = shortened(tag, value)
        {
            self.try_to_record_failure(index, tag, &text);
        }
    }

    /// Stores `value`. Returns false if it is a text that exceeds the memory limit, the disk budget or a tenant's
    /// quota.
    fn try_to_record_failure(&mut self, index: JobIndex, tag: Tag, value: &[u8]) -> bool {
        let body_len = self.jobs[index].body().bytes().map_or(0, <[u8]>::len);
        // `Change::Failures` logs the failure data without the body, and `Change::New` the whole job again.
        let (change, unlogged) =
            if body_len >= LARGE_BODY { (Change::Failures, body_len) } else { (Change::New, 0) };
        // The value is charged twice: for this record and for the next AOF base.
        let is_logged = self.disk.take_for_text(self.record_len(index) - unlogged + 2 * value.len());
        if ERROR_TAGS.contains(&tag) && !(is_logged && self.has_memory_for_text(index, tag, value)) {
            return false;
        }
        self.change_extras(index, |jobs| jobs.set_extra(index, tag, value));
        // A counter that exceeds the disk budget is still kept in memory. `Change::Standing` logs only the
        // job's due time, flags and fixed counters, and none of its extras.
        self.journal.mark_changed(index, if is_logged { change } else { Change::Standing });
        true
    }

    /// Applies the AOF record of a job's failures.
    pub(super) fn restore_failures(&mut self, id: &JobId, logged: &Extras<'_>) {
        let Some(index) = self.jobs.find_live(id) else {
            return;
        };
        for (tag, value) in logged.iter().filter(|(tag, _)| FAILURE_TAGS.contains(tag)) {
            self.change_extras(index, |jobs| jobs.set_extra(index, tag, value));
        }
        self.shorten_restored_errors();
    }

    /// Whether the memory limits allow replacing the job's extra `tag` with `text`.
    pub(crate) fn has_memory_for_text(&self, index: JobIndex, tag: Tag, text: &[u8]) -> bool {
        let more = text.len().saturating_sub(self.jobs.extras_at(index).get(tag).map_or(0, <[u8]>::len));
        let policy =
            || self.queues.policy_by_name(None, self.queues.name_of(&self.jobs[index]).unwrap_or_default());
        more == 0 || self.check_capacity(Purpose::Note, &policy(), Cost::records(more)).is_ok()
    }

    /// Copies the delivery count and last error that the job's owner sent, and merges the other failure data.
    pub(crate) fn adopt_failures(&mut self, index: JobIndex, received: &Extras<'_>) {
        for (tag, value) in received.iter().filter(|(tag, _)| [DELIVERIES, LAST_ERROR].contains(tag)) {
            if value.len() <= extras::MAX_ERROR_BYTES && self.jobs.extras_at(index).get(tag) != Some(value) {
                self.record_failure(index, tag, value);
            }
        }
        self.merge_failures(index, received);
    }

    /// Merges the failure data from another replica of the job, keeping whatever this node has missed.
    pub(crate) fn merge_failures(&mut self, index: JobIndex, other: &Extras<'_>) {
        if other.is_empty() || self.jobs[index].phase == Phase::Ended {
            return;
        }
        if let Some(history) = other.get(HISTORY) {
            self.merge_history(index, history);
        }
        for tag in [FOLLOWED, TIMEOUTS, DELIVERIES, MORE_ATTEMPTS, POSTPONED, LAST_ERROR] {
            let own = self.jobs.extras_at(index);
            // Counters only grow, so the higher one wins. An error text is taken only if this node has none.
            let is_newer =
                if tag != LAST_ERROR { other.number(tag) > own.number(tag) } else { own.get(tag).is_none() };
            if let Some(value) =
                other.get(tag).filter(|value| is_newer && value.len() <= extras::MAX_ERROR_BYTES)
            {
                self.record_failure(index, tag, value);
            }
        }
    }
}
