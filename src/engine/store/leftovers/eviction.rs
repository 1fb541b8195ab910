//! Chooses the next leftover to evict, and evicts it. `memory/reclaim.rs` decides when.
//!
//! The choice is always the oldest of the kind that takes the most memory. So the small outcomes, which tell a client
//! that its result was evicted, outlast the long results.

use super::{Age, Kind, Share};
use crate::engine::runtime::Event;
use crate::engine::store::Store;
use crate::engine::store::outcomes::EvictedFor;
use crate::engine::store::phase::Phase;
use crate::types::{EndReason, JobId};

/// For how many evictions one search for the largest tenant is used, since it visits all tenants.
const EVICTIONS_PER_SEARCH: u32 = 32;

impl Share {
    /// Returns the oldest leftover of the kind that takes the most memory.
    fn next_to_evict(&self) -> Option<(Kind, Age)> {
        let kind = Kind::ALL.into_iter().max_by_key(|kind| self.lists[*kind as usize].bytes())?;
        Some((kind, self.lists[kind as usize].oldest()?))
    }
}

impl Store {
    /// Evicts a leftover of a tenant that exceeds its allowance. Returns false if the next one is a job, and
    /// `may_end_jobs` is false.
    pub(in crate::engine::store) fn evict_beyond_allowance(&mut self, may_end_jobs: bool) -> bool {
        let leftovers = &mut self.memory.leftovers;
        let Some(tenant) = leftovers.over_allowance.first() else { return false };
        let share = leftovers.shares.get(tenant).filter(|share| share.exceeds_allowance());
        let Some((kind, (_, id))) = share.and_then(Share::next_to_evict) else {
            return leftovers.over_allowance.pop_first().is_some();
        };
        self.memory.reclaimed.warn_of_tenant(tenant, self.now);
        self.evict(kind, id, EvictedFor::Tenant, may_end_jobs)
    }

    /// Evicts a leftover of whoever has the most: one tenant, the outcomes of no tenant, or the jobs. Returns false if
    /// there is none, or if the next one is a job and `may_end_jobs` is false.
    pub(in crate::engine::store) fn evict_from_largest(&mut self, may_end_jobs: bool) -> bool {
        let of_tenant = self.largest_share().and_then(|share| Some((share.bytes(), share.next_to_evict()?)));
        let jobs = &self.memory.leftovers.job_list;
        let of_jobs = jobs.oldest().map(|age| (jobs.bytes(), (Kind::Job, age)));
        let candidates = [of_tenant, of_jobs, self.outcomes.next_to_evict()];
        let next = candidates.into_iter().flatten().max_by_key(|(bytes, _)| *bytes);
        next.is_some_and(|(_, (kind, (_, id)))| self.evict(kind, id, EvictedFor::Node, may_end_jobs))
    }

    /// Returns the leftovers of the tenant that had the most a few evictions ago.
    fn largest_share(&mut self) -> Option<&Share> {
        let (shares, largest) = (&self.memory.leftovers.shares, &mut self.memory.leftovers.largest);
        match largest {
            Some((_, left @ 1..)) => *left -= 1,
            _ => {
                let found = shares.iter().max_by_key(|(_, share)| share.bytes());
                *largest = found.map(|(tenant, _)| (tenant.clone(), EVICTIONS_PER_SEARCH));
            }
        }
        shares.get(&largest.as_ref()?.0)
    }

    fn evict(&mut self, kind: Kind, id: JobId, why: EvictedFor, may_end_jobs: bool) -> bool {
        match kind {
            Kind::LongResult => self.evict_result(id, why),
            Kind::Outcome => self.evict_outcome(id),
            Kind::Job if !may_end_jobs => return false,
            Kind::Job => {
                let index = self.jobs.find(&id).expect("every listed job exists");
                self.unlist_job(index);
                // A job that still waits for its replicas, or that another job or a client waits for, stays.
                if !self.is_leftover(index)
                    || self.jobs[index].phase == Phase::Replicating
                    || self.outcomes.dependencies.is_watched(&id)
                {
                    return true;
                }
                self.memory.reclaimed.results += u64::from(!self.jobs[index].is_at_most_once());
                if self.jobs[index].is_shared() && !self.jobs[index].is_at_most_once() {
                    // The other holders must drop it too, or repair would copy it here again.
                    self.acknowledge(index, EndReason::Evicted);
                    self.emit(Event::Evicted(id));
                } else {
                    self.end(index, EndReason::Evicted);
                }
            }
        }
        true
    }
}
