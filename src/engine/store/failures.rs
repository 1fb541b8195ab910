//! What the holders of a job know of its failed deliveries: how many there were, and the last error.
//!
//! Only a delivery to a worker counts: a NACK, or a lease that ran out. `additional_deliveries` is RC1's counter, which also
//! grows when a job that no worker saw is queued again, as after a restart. So timeouts have a counter of their own.

use super::Store;
use super::journal::Change;
use super::phase::Phase;
use crate::bus::Extension;
use crate::engine::api::effect::Effects;
use crate::engine::runtime::handles::JobIndex;
use crate::types::extras::{self, LAST_ERROR, TIMEOUTS, Tag};
use crate::types::{Extras, JobId};

impl Store {
    /// How often the job was delivered in vain, as far as this node knows.
    pub(crate) fn failures(&self, index: JobIndex) -> u32 {
        let job = &self.jobs[index];
        let timeouts = self.jobs.extras(job).number(TIMEOUTS).unwrap_or(0);
        u32::from(job.nacks).saturating_add(u32::try_from(timeouts).unwrap_or(u32::MAX))
    }

    /// The lease of a worker of this node has run out.
    pub(crate) fn record_timeout(&mut self, index: JobIndex, out: &mut Effects) {
        let timeouts = self.jobs.extras(&self.jobs[index]).number(TIMEOUTS).unwrap_or(0).saturating_add(1);
        self.record_failure(index, TIMEOUTS, &timeouts.to_le_bytes(), out);
    }

    /// A worker says why it could not do the job.
    pub(crate) fn record_error(&mut self, index: JobIndex, error: &[u8], out: &mut Effects) {
        if !self.exceeds_hard_limit() {
            self.record_failure(index, LAST_ERROR, &error[..error.len().min(extras::MAX_ERROR_BYTES)], out);
        }
    }

    fn record_failure(&mut self, index: JobIndex, tag: Tag, value: &[u8], out: &mut Effects) {
        self.jobs.set_extra(index, tag, value);
        self.mark_changed(index, Change::New);
        let job = &self.jobs[index];
        self.send_extension(job.holders(), job.id, &Extension::Failures(Extras::NONE.with(tag, value)), out);
    }

    /// Another holder reports a failed delivery.
    pub(crate) fn failures_message(&mut self, id: JobId, told: &Extras<'_>) {
        let Some(index) = self.jobs.find(&id).filter(|index| self.jobs[*index].phase != Phase::Ended) else {
            return;
        };
        if let Some(error) = told.get(LAST_ERROR).filter(|error| error.len() <= extras::MAX_ERROR_BYTES)
            && !self.exceeds_hard_limit()
        {
            self.jobs.set_extra(index, LAST_ERROR, error);
            self.mark_changed(index, Change::New);
        }
        self.merge_failures(index, told);
    }

    /// Takes over from another replica of a job what this node has missed of its failures.
    pub(crate) fn merge_failures(&mut self, index: JobIndex, other: &Extras<'_>) {
        if other.is_empty() || self.jobs[index].phase == Phase::Ended {
            return;
        }
        for tag in [TIMEOUTS, LAST_ERROR] {
            let own = self.jobs.extras(&self.jobs[index]);
            let is_news = if tag == TIMEOUTS {
                other.number(tag) > own.number(tag)
            } else {
                own.get(tag).is_none() && !self.exceeds_hard_limit()
            };
            if let Some(value) =
                other.get(tag).filter(|value| is_news && value.len() <= extras::MAX_ERROR_BYTES)
            {
                self.jobs.set_extra(index, tag, value);
                self.mark_changed(index, Change::New);
            }
        }
    }
}
