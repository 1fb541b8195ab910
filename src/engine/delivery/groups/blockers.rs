//! Finds the job that keeps a waiting job of a group from its turn, for the answer to why it waits.

use super::voter::ahead_of;
use crate::engine::delivery::Delivery;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::types::JobId;
use crate::types::extras::BARRIER;

impl Delivery {
    /// Returns an unfinished job of the same group for which a queued job must wait, on this node or by its last vote.
    pub(crate) fn job_ahead_in_group(&self, store: &Store, index: JobIndex) -> Option<JobId> {
        let position = store.jobs.group_entry(index)?;
        let is_barrier = store.jobs.extras_at(index).get(BARRIER).is_some();
        let allowed = if is_barrier { 1 } else { usize::from(store.policy_of(index).group_in_flight) };
        let is_blocked = allowed > 0 && ahead_of(store, position, is_barrier).nth(allowed - 1).is_some();
        match ahead_of(store, position, is_barrier).next().filter(|_| is_blocked) {
            Some(earlier) => Some(store.jobs[earlier].id),
            None => self.grouping.votes.blocker_of(&{ store.jobs[index].id }),
        }
    }
}
