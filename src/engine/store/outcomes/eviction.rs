//! Evicts results and outcomes, and lists those of tenants as leftovers. `leftovers.rs` decides which go.
//!
//! An evicted result leaves a marker in its outcome, so that a client learns why the result is missing.

use super::expiry::{Class, ExpiryInfo};
use super::{KEY_ENTRY_BYTES, Outcome, Outcomes};
use crate::engine::store::leftovers::{Age, Kind};
use crate::engine::store::{Cost, Store};
use crate::types::extras::{ENDED_AT, RESULT, RESULT_DROPPED};
use crate::types::{Extras, JobId, UnixMillis};

/// Whose limit a result is evicted for.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine::store) enum EvictedFor {
    Node,
    Tenant,
}

fn age_of(id: JobId, outcome: &Outcome) -> Age {
    (UnixMillis(outcome.extras.number(ENDED_AT).unwrap_or(0)), id)
}

impl Outcomes {
    /// The memory that eviction can free.
    #[inline]
    pub(in crate::engine::store) fn evictable_bytes(&self) -> usize {
        let classes = [Class::LongResult, Class::Plain, Class::OfTenant];
        classes.into_iter().map(|class| self.expiry.bytes_of(class)).fold(0, usize::wrapping_add)
    }

    /// The memory of the outcomes that cannot be evicted, without the jobs that they retain. Nearly all reserve a key.
    pub(crate) fn reserving_bytes(&self) -> usize {
        (self.expiry.bytes_of(Class::Pinned) + self.rows.key_count() * KEY_ENTRY_BYTES)
            .saturating_sub(self.retained_bytes)
    }

    /// Returns the evictable bytes of the outcomes that belong to no tenant, and which of them goes next.
    pub(in crate::engine::store) fn next_to_evict(&self) -> Option<(u64, (Kind, Age))> {
        let [long, plain] = [Class::LongResult, Class::Plain].map(|class| self.expiry.bytes_of(class));
        let (class, kind) =
            if long > plain { (Class::LongResult, Kind::LongResult) } else { (Class::Plain, Kind::Outcome) };
        let oldest = self
            .expiry
            .firsts_of(class)
            .map(|row| self.rows.at(row))
            .map(|(id, outcome)| age_of(id, outcome))
            .min()?;
        Some(((long + plain) as u64, (kind, oldest)))
    }
}

impl Store {
    /// Lists what can be evicted of an outcome for its tenants. Returns whether a tenant has listed it.
    pub(super) fn list_for_tenants(&mut self, id: JobId, outcome: &Outcome) -> bool {
        let Some(queue) = outcome.queue().filter(|_| self.tenants.exist()) else { return false };
        let info = ExpiryInfo::of(outcome);
        let (kind, bytes) = match (info.long_result_len, info.is_pinned_at(self.now)) {
            _ if info.held_until.is_some() => return false,
            (Some(len), true) => (Kind::LongResult, len),
            (Some(_), false) => (Kind::LongResult, outcome.bytes()),
            (None, false) => (Kind::Outcome, outcome.bytes()),
            (None, true) => return false,
        };
        let policy = self.queues.policies.policy_of(queue);
        self.memory.leftovers.insert(&policy, kind, age_of(id, outcome), Cost::payload(bytes))
    }

    /// Undoes [`Store::list_for_tenants`].
    pub(super) fn unlist_for_tenants(&mut self, id: JobId, outcome: &Outcome) {
        let Some(queue) = outcome.queue().filter(|_| self.tenants.exist()) else { return };
        let kind = ExpiryInfo::of(outcome).long_result_len.map_or(Kind::Outcome, |_| Kind::LongResult);
        self.memory.leftovers.remove(&self.queues.policies.policy_of(queue), kind, age_of(id, outcome));
    }

    /// Puts an outcome on the lists that apply now, after the tenants have changed.
    fn relist_outcome(&mut self, id: JobId) {
        if let Some(outcome) = self.remove_outcome_row(&id) {
            self.insert_outcome_row(id, outcome);
        }
    }

    /// Relists `count` outcomes from scan position `place` on. Returns the next position, or `None` at the end.
    pub(in crate::engine::store) fn relist_outcomes(&mut self, place: u64, count: usize) -> Option<u64> {
        let mut batch: Vec<_> =
            self.outcomes.from(place).map(|(place, id, _)| (place, id)).take(count + 1).collect();
        // Positions are 64 random bits, so a whole batch never shares one.
        let next = if batch.len() > count { batch.pop() } else { None };
        batch.into_iter().for_each(|(_, id)| self.relist_outcome(id));
        next.map(|(next, _)| next.max(place.saturating_add(1)))
    }

    /// Replaces an outcome's result by the marker.
    pub(in crate::engine::store) fn evict_result(&mut self, id: JobId, why: EvictedFor) {
        let Outcome { until, mut extras } = self.remove_outcome(&id).expect("every entry has its outcome");
        self.mark_evicted(&mut extras, why);
        self.replace_outcome(id, until, extras);
    }

    /// Evicts an entire outcome.
    pub(in crate::engine::store) fn evict_outcome(&mut self, id: JobId) {
        let outcome = self.remove_outcome(&id).expect("every entry has its outcome");
        self.memory.reclaimed.outcomes += 1;
        self.memory.reclaimed.results += u64::from(outcome.extras.get(RESULT).is_some());
        self.journal.log_outcome_removal(id);
    }

    /// Replaces the result by the marker, and counts the eviction.
    fn mark_evicted(&mut self, outcome: &mut Extras<'static>, why: EvictedFor) {
        self.memory.reclaimed.results += 1;
        outcome.remove(RESULT);
        let limit: &[u8] = match why {
            EvictedFor::Node => b"maxmemory",
            EvictedFor::Tenant => b"tenant-max-bytes",
        };
        outcome.set(RESULT_DROPPED, limit);
    }

    /// Whether a client's results of `bytes` bytes are refused. That happens under `noeviction`, and on a lone node whose
    /// headroom is full while a batch needs results.
    ///
    /// Results may always fill the headroom, so that request-reply keeps working while a backlog drains.
    pub(crate) fn refuses_results(&self, bytes: usize) -> bool {
        let (max, more) = (self.memory.limit, bytes as u64);
        let has_only_copies = self.membership.is_alone && !self.outcomes.dependencies.pins.is_empty();
        (!self.memory.evicts || has_only_copies && self.is_beyond_headroom())
            && max > 0
            && self.outcomes.bytes_with_results as u64 + more > self.memory.headroom()
            && self.used_memory() + more > max
    }

    fn is_beyond_headroom(&self) -> bool {
        self.memory.limit > 0 && self.used_memory() > self.memory.limit + self.memory.headroom()
    }

    /// Reclaims memory for a new outcome, and drops its result if [`Store::refuses_results`] applies. Such an outcome
    /// cannot be refused, because it comes from a peer that has already accepted the acknowledgement.
    ///
    /// Beyond the headroom, a node of a cluster keeps a result that a batch needs only until the next one comes. By then it has
    /// sent it to the other nodes.
    pub(super) fn reclaim_for_outcome(&mut self, id: &JobId, outcome: &mut Extras<'static>) {
        self.reclaim_memory(outcome.bytes().len());
        let Some(result) = outcome.get(RESULT) else { return };
        if self.outcomes.dependencies.is_needed(id) && !self.membership.is_alone && self.is_beyond_headroom()
        {
            let last = self.outcomes.dependencies.last_in_excess.replace(*id).filter(|last| last != id);
            let has_result =
                |last: &JobId| self.outcomes.get(last).is_some_and(|it| it.extras.get(RESULT).is_some());
            last.filter(has_result).into_iter().for_each(|last| self.evict_result(last, EvictedFor::Node));
        } else if !self.memory.evicts && self.refuses_results(result.len()) {
            self.mark_evicted(outcome, EvictedFor::Node);
        }
    }
}
