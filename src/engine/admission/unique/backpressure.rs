//! Makes a request whose key is free wait until its job may be created as a tentative one
//! (`replication/add_variants/tentative.rs`).
//!
//! A request that times out here gets NOREPL and leaves no job. The requests continue in the order of their arrival, so
//! that pipelined jobs keep their order. Meanwhile the search wins every tie-break, which keeps the key free.

use std::collections::VecDeque;

use super::{KeyLookups, KeyOperation, SearchStage, Waiter};
use crate::engine::admission::admit;
use crate::engine::api::{Effects, Refusal};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::types::{Ctime, KeyMark, Millis, UnixMillis};

/// How often the first waiting request is checked.
const POLL_INTERVAL: Millis = Millis(10);
/// The most jobs that one check creates.
const JOBS_PER_POLL: usize = 1000;

/// The searches in the stage `AwaitingCapacity`.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Their keys and request IDs, the oldest first. A request that has timed out is skipped when it comes first.
    searches: VecDeque<(KeyMark, u64)>,
    pub(super) poll_at: Option<UnixMillis>,
}

impl KeyLookups {
    /// Makes the first request of a search wait if its job cannot be created yet. Returns whether it did.
    #[inline]
    pub(super) fn wait_for_capacity(
        &mut self,
        local: &mut Local,
        replicator: &Replicator,
        key: KeyMark,
    ) -> bool {
        let is_clear = self.backlog.searches.is_empty() && replicator.has_capacity_for_tentative_job(local);
        !is_clear && self.join_backlog(local, replicator, key)
    }

    #[cold]
    fn join_backlog(&mut self, local: &mut Local, replicator: &Replicator, key: KeyMark) -> bool {
        let search = self.by_key.get_mut(&key).expect("its caller has it");
        let Some(Waiter { operation: KeyOperation::Add(addition), .. }) = search.waiters.front() else {
            return false;
        };
        // A search in this stage has had its turn. A job that would be refused gets its error at once.
        if search.stage == SearchStage::AwaitingCapacity
            || !addition.may_be_withdrawn()
            || !admit::would_wait_for_peers(local, replicator, &search.queue, &addition.job)
        {
            return false;
        }
        search.stage = SearchStage::AwaitingCapacity;
        self.backlog.searches.push_back((key, search.request_id));
        let deadline = addition.deadline;
        local.store.agenda.work_by(*self.backlog.poll_at.get_or_insert(local.store.now + POLL_INTERVAL));
        self.schedule_search(local, key, deadline);
        true
    }

    /// Creates the job of a waiting request at once, so that another node's SHOW KEY or CANCEL KEY finds it.
    pub(super) fn end_wait_for_capacity(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        out: &mut Effects,
    ) {
        if self.by_key.get(&key).is_some_and(|search| search.stage == SearchStage::AwaitingCapacity) {
            self.key_is_free(local, replicator, key, out);
        }
    }

    /// Refuses the waiting requests whose jobs a purge would have removed, had they been created on arrival.
    pub(crate) fn refuse_purged(&mut self, local: &mut Local, out: &mut Effects) {
        for (key, _) in self.backlog.searches.clone() {
            let search = self.by_key.get(&key).filter(|search| search.stage == SearchStage::AwaitingCapacity);
            if let Some(search) = search
                && let Some(Waiter { operation: KeyOperation::Add(addition), .. }) = search.waiters.front()
                && let policy = local.store.queues.policy_named(&search.queue)
                && policy.has_purged(Ctime::at(search.began), |filter| filter.admits(&addition.job.extras))
            {
                self.refuse_front(local, key, Refusal::NotReplicated, out);
            }
        }
    }

    /// Creates the jobs of the waiting requests for which there is capacity now, if a check is due.
    pub(super) fn continue_backlog(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        if self.backlog.poll_at.is_none_or(|at| at > local.store.now) {
            return;
        }
        self.backlog.poll_at = Some(local.store.now);
        for _ in 0..JOBS_PER_POLL {
            let Some(&(key, request_id)) = self.backlog.searches.front() else {
                self.backlog.poll_at = None;
                return;
            };
            let is_waiting = self.by_key.get(&key).is_some_and(|search| {
                search.stage == SearchStage::AwaitingCapacity && search.request_id == request_id
            });
            if is_waiting && !replicator.has_capacity_for_tentative_job(local) {
                self.backlog.poll_at = Some(local.store.now + POLL_INTERVAL);
                return;
            }
            self.backlog.searches.pop_front();
            if is_waiting {
                self.key_is_free(local, replicator, key, out);
            }
        }
    }
}
