//! What a request to add a unique job asks for, and which existing job meets it.

use super::replies::note_successor;
use super::{AddRequest, Known, is_plain_add, repeats};
use crate::bus::KeyStage;
use crate::engine::admission::admit;
use crate::engine::api::{Effects, OnceAdded, Unique};
use crate::engine::local::Local;
use crate::engine::store::derived::RESEND_KEY_PREFIX;
use crate::types::extras::{DUE_BY, MAX_WAIT, PREPARED};
use crate::types::{Extras, JobId, KeyMark, Millis, Span32, UnixMillis};

impl AddRequest {
    /// For THEN: the job that ends when this one exists.
    pub(super) fn predecessor(&self) -> Option<JobId> {
        match self.unique.once_added {
            Some(OnceAdded::EndJob { id, .. }) => Some(id),
            _ => None,
        }
    }

    /// Returns the deterministic ID of a job from THEN or REPLAY, and `None` for a job that gets a random
    /// one. If the client chose the key, the predecessor's ID is hashed too.
    pub(super) fn derived_id(&self, local: &Local, queue: &[u8]) -> Option<JobId> {
        let cause = match self.unique.once_added {
            Some(OnceAdded::ScheduleRan { .. }) => return None,
            _ if self.unique.is_cause => self.unique.key.to_vec(),
            _ => [&self.unique.key, &self.predecessor()?.text()[..]].concat(),
        };
        Some(JobId::with_key(queue, &cause, 0, !admit::is_at_most_once_in(local, queue, &self.job)))
    }

    /// Whether a package sends this request for the first time, with a key that it has made up.
    pub(super) fn has_new_key(&self) -> bool {
        self.unique.key.starts_with(RESEND_KEY_PREFIX) && !self.unique.with_state && !self.unique.replace
    }

    /// Whether a package sends this request again, with a key that it has made up.
    pub(super) fn is_resend(&self) -> bool {
        self.unique.key.starts_with(RESEND_KEY_PREFIX) && self.unique.with_state
    }

    /// Whether the job can be withdrawn if its key turns out to be taken, and so begins as a tentative one.
    pub(super) fn may_be_withdrawn(&self) -> bool {
        is_plain_add(&self.job, &self.unique) && !self.unique.is_cause
    }

    /// The options of the key, and the job's extras.
    pub(super) fn terms(&self) -> (&Unique, &Extras<'static>) {
        (&self.unique, &self.job.extras)
    }

    pub(super) fn is_prepared(&self) -> bool {
        self.job.extras.get(PREPARED).is_some()
    }

    /// Whether `known` satisfies this request, so that no job is added. A prepared job may be rolled back, so
    /// it satisfies only a repetition of the same cause, and not another producer's transaction.
    pub(super) fn is_met_by(&self, known: Known) -> bool {
        Some(known.id) != self.predecessor()
            && (!known.is_prepared || (self.is_prepared() && self.unique.is_cause))
    }

    /// Records that `known` stands for this request's job, and returns the ID for the reply. `is_own` says that an earlier attempt of
    /// the same request has added it.
    pub(super) fn stand_for(
        &self,
        local: &mut Local,
        key: KeyMark,
        known: Known,
        is_own: bool,
        out: &mut Effects,
    ) -> JobId {
        // A rollback must not cancel a job that was committed before, so the producer gets an ID that no job has.
        let may_roll_back = self.is_prepared() && !known.is_prepared && !is_own;
        let id = if may_roll_back { known.id.stand_in() } else { known.id };
        // The work of a chain goes on in the unfinished job that has its successor's key.
        if is_own || known.stage != KeyStage::Over {
            note_successor(local, self, known.id);
        }
        if !is_own {
            repeats::remember_reply(local, key, &self.unique, id, out);
        }
        id
    }

    /// Shortens the delay of a job with MAXWAIT, so that it is due no later than the job that it replaces had to be.
    pub(super) fn apply_max_wait(&mut self, due_by: Option<UnixMillis>, wall_now: UnixMillis) {
        let Some(max_wait) = self.job.extras.number(MAX_WAIT).map(Millis) else { return };
        let due_by = due_by.unwrap_or(UnixMillis::NEVER).min(wall_now + max_wait);
        self.job.extras.set(DUE_BY, &due_by.0.to_le_bytes());
        self.job.at = self.job.at.map(|at| at.min(due_by));
        self.job.delay = Span32::new(self.job.delay.millis().min(due_by.since(wall_now)));
    }
}
