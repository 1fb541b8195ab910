//! Leftovers: what remains of finished work, and gives way to new jobs.
//!
//! A leftover is one of these:
//!
//! * an outcome, unless it reserves a user's key or retains its job;
//! * the long result in any outcome;
//! * a delivered at-most-once job, which is never delivered again, unless another job or a client waits for it;
//! * a job that only stores a result for Celery or Django.
//!
//! A tenant's leftovers do not count against its quota. They have an allowance of the same size instead, beyond which
//! the oldest are evicted. A node that is short of memory evicts from whoever has the most, so that one tenant's load
//! spares the results of the others.
//!
//! This module lists the leftovers by age, except the outcomes of no tenant, which `outcomes/expiry.rs` orders already.
//! `leftovers/eviction.rs` evicts them, and `memory/reclaim.rs` decides when.

mod eviction;

use std::collections::{BTreeMap, BTreeSet};

use super::Store;
use super::derived::is_stored_result;
use super::heap::tree_entry_bytes;
use super::memory::meter::Cost;
use super::phase::Phase;
use super::tenants::cost_of;
use crate::engine::api::Policy;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::{JobId, UnixMillis};

/// Orders leftovers: when the outcome's job ended or when the job was created, and then the ID.
pub(super) type Age = (UnixMillis, JobId);

/// What evicting a leftover means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The result is removed from its outcome.
    LongResult,
    /// The outcome is removed.
    Outcome,
    /// The job ends.
    Job,
}

impl Kind {
    const ALL: [Kind; 3] = [Kind::LongResult, Kind::Outcome, Kind::Job];
}

/// Leftovers of one kind, oldest first.
#[derive(Debug, Default)]
struct List {
    /// The payload and the record bytes of each, as they were when it was listed.
    entries: BTreeMap<Age, (u32, u32)>,
    payload: u64,
    records: u64,
}

impl List {
    /// Adds a leftover that is not listed yet, and counts its entry in `count`.
    fn insert(&mut self, age: Age, cost: Cost, count: &mut usize) {
        let [payload, records] = [cost.payload, cost.records].map(|bytes| bytes.min(u32::MAX.into()));
        self.remove(age, count);
        self.entries.insert(age, (payload as u32, records as u32));
        (self.payload, self.records) = (self.payload + payload, self.records + records);
        *count += 1;
    }

    /// Removes a leftover, and returns whether it was listed.
    fn remove(&mut self, age: Age, count: &mut usize) -> bool {
        let Some((payload, records)) = self.entries.remove(&age) else { return false };
        self.payload -= u64::from(payload);
        self.records -= u64::from(records);
        *count -= 1;
        true
    }

    fn bytes(&self) -> u64 {
        self.payload + self.records
    }

    fn oldest(&self) -> Option<Age> {
        self.entries.keys().next().copied()
    }
}

/// The leftovers of one tenant.
#[derive(Debug, Default)]
struct Share {
    /// One list for each [`Kind`].
    lists: [List; 3],
    /// How many bytes the tenant may keep, if it has a quota of bytes.
    allowance: Option<u64>,
}

impl Share {
    fn bytes(&self) -> u64 {
        self.lists.iter().map(List::bytes).sum()
    }

    fn exceeds_allowance(&self) -> bool {
        self.allowance.is_some_and(|allowance| self.bytes() > allowance)
    }
}

/// The progress of the pass that lists all leftovers again, because a tenant was created or removed.
#[derive(Debug)]
struct Relisting {
    /// The last job that was visited.
    after_job: Option<Age>,
    /// The scan position of the next outcome, or `None` after the last.
    next_outcome: Option<u64>,
}

/// The lists of leftovers.
#[derive(Debug, Default)]
pub(crate) struct Leftovers {
    /// All jobs that are leftovers, including those of tenants.
    job_list: List,
    shares: BTreeMap<Box<[u8]>, Share>,
    /// The tenants that may have exceeded their allowance.
    over_allowance: BTreeSet<Box<[u8]>>,
    /// The tenant that had the most leftovers, and for how many more evictions that is assumed to hold.
    largest: Option<(Box<[u8]>, u32)>,
    relisting: Option<Relisting>,
    /// The number of entries in all lists.
    entries: usize,
}

impl Leftovers {
    /// The memory of the lists themselves.
    #[inline]
    pub(super) fn index_bytes(&self) -> usize {
        self.entries.wrapping_mul(tree_entry_bytes::<(Age, (u32, u32))>())
    }

    /// The memory of the jobs that are leftovers.
    #[inline]
    pub(super) fn job_bytes(&self) -> u64 {
        self.job_list.payload.wrapping_add(self.job_list.records)
    }

    #[inline]
    pub(super) fn has_jobs(&self) -> bool {
        !self.job_list.entries.is_empty()
    }

    #[inline]
    pub(super) fn may_exceed_allowance(&self) -> bool {
        !self.over_allowance.is_empty()
    }

    pub(super) fn are_being_relisted(&self) -> bool {
        self.relisting.is_some()
    }

    /// The part of a tenant's usage that can be evicted.
    pub(super) fn of_tenant(&self, tenant: &[u8]) -> Cost {
        self.shares.get(tenant).map_or(Cost::NONE, |Share { lists, .. }| Cost {
            jobs: lists[Kind::Job as usize].entries.len() as u64,
            payload: lists.iter().map(|list| list.payload).sum(),
            records: lists[Kind::Job as usize].records,
            ..Cost::NONE
        })
    }

    /// Lists a leftover for each tenant of a queue with this policy. Returns whether there is any.
    pub(super) fn insert(&mut self, policy: &Policy, kind: Kind, age: Age, cost: Cost) -> bool {
        let mut is_listed = false;
        for name in &policy.tenants {
            let Some(share) = self.shares.get_mut(name) else { continue };
            share.lists[kind as usize].insert(age, cost, &mut self.entries);
            if share.exceeds_allowance() && !self.over_allowance.contains(name) {
                self.over_allowance.insert(name.clone());
            }
            is_listed = true;
        }
        is_listed
    }

    /// Removes a leftover from the lists of each tenant of a queue with this policy.
    pub(super) fn remove(&mut self, policy: &Policy, kind: Kind, age: Age) {
        for name in &policy.tenants {
            if let Some(share) = self.shares.get_mut(name) {
                share.lists[kind as usize].remove(age, &mut self.entries);
            }
        }
    }

    /// Empties all lists, after all jobs and outcomes were removed.
    pub(super) fn clear(&mut self) {
        self.shares.values_mut().for_each(|share| share.lists = Default::default());
        *self = Leftovers { shares: std::mem::take(&mut self.shares), ..Leftovers::default() };
    }
}

impl Store {
    /// Creates or updates the lists of a tenant. `has_outcomes` says whether its queues have any.
    pub(super) fn set_allowance(&mut self, tenant: &[u8], allowance: Option<u64>, has_outcomes: bool) {
        if !self.memory.leftovers.shares.contains_key(tenant)
            && (has_outcomes || self.memory.leftovers.has_jobs())
        {
            self.begin_relisting();
        }
        let share = self.memory.leftovers.shares.entry(tenant.into()).or_default();
        share.allowance = allowance;
        if share.exceeds_allowance() {
            self.memory.leftovers.over_allowance.insert(tenant.into());
        }
    }

    /// Drops the lists of a tenant that was removed.
    pub(super) fn remove_allowance(&mut self, tenant: &[u8]) {
        let Some(share) = self.memory.leftovers.shares.remove(tenant) else { return };
        self.memory.leftovers.entries -= share.lists.iter().map(|list| list.entries.len()).sum::<usize>();
        if share.bytes() > 0 {
            self.begin_relisting();
        }
    }

    /// Drops the lists of all tenants.
    pub(super) fn remove_allowances(&mut self) {
        let tenants: Vec<_> = self.memory.leftovers.shares.keys().cloned().collect();
        tenants.iter().for_each(|tenant| self.remove_allowance(tenant));
    }

    fn begin_relisting(&mut self) {
        self.memory.leftovers.relisting = Some(Relisting { after_job: None, next_outcome: Some(0) });
        self.agenda.work_by(self.now);
    }

    /// Runs one batch of the pass that lists the leftovers for today's tenants, if it is running.
    pub(crate) fn continue_relisting(&mut self) {
        const BATCH_SIZE: usize = 1000;
        let Some(Relisting { after_job, next_outcome }) = self.memory.leftovers.relisting.take() else {
            return;
        };
        let from = after_job.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let rest = self.memory.leftovers.job_list.entries.range((from, std::ops::Bound::Unbounded));
        let jobs: Vec<Age> = rest.map(|(age, _)| *age).take(BATCH_SIZE).collect();
        for (_, id) in &jobs {
            self.jobs.find(id).into_iter().for_each(|index| self.list_job(index));
        }
        let next_outcome = next_outcome.and_then(|place| self.relist_outcomes(place, BATCH_SIZE));
        if next_outcome.is_some() || jobs.len() == BATCH_SIZE {
            let after_job = jobs.last().copied().or(after_job);
            self.memory.leftovers.relisting = Some(Relisting { after_job, next_outcome });
        }
    }

    /// Whether an unfinished job can be evicted without losing work.
    fn is_leftover(&self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        job.phase != Phase::Ended
            && job.queue != QueueId::NONE
            && (job.is_spent() || is_stored_result(self.queues.name(job.queue), self.jobs.extras(job)))
    }

    /// Lists a job if it is a leftover. Call this when a job with extras is inserted, and when an at-most-once job is
    /// delivered.
    #[inline(never)]
    pub(super) fn list_job(&mut self, index: JobIndex) {
        if !self.is_leftover(index) {
            return;
        }
        let job = &self.jobs[index];
        let (age, cost) = ((job.ctime.millis(), job.id), cost_of(&self.jobs, index));
        self.memory.leftovers.job_list.insert(age, cost, &mut self.memory.leftovers.entries);
        if self.tenants.exist() {
            self.memory.leftovers.insert(&self.queues.policy(job.queue), Kind::Job, age, cost);
        }
    }

    /// Takes a job off the lists, because it ends, leaves this node or can be delivered again.
    #[inline]
    pub(super) fn unlist_job(&mut self, index: JobIndex) {
        if self.memory.leftovers.has_jobs() {
            self.unlist_job_if_listed(index);
        }
    }

    #[inline(never)]
    fn unlist_job_if_listed(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        let age = (job.ctime.millis(), job.id);
        if (job.has_extras() || job.is_at_most_once())
            && self.memory.leftovers.job_list.remove(age, &mut self.memory.leftovers.entries)
            && self.tenants.exist()
        {
            self.memory.leftovers.remove(&self.queues.policy(job.queue), Kind::Job, age);
        }
    }

    /// Checks that everything listed exists.
    pub(super) fn audit_leftovers(&self) -> Result<(), String> {
        let Leftovers { job_list, shares, entries, .. } = &self.memory.leftovers;
        let of_tenants = shares.values().flat_map(|share| Kind::ALL.into_iter().zip(&share.lists));
        let mut listed = 0;
        for (kind, list) in of_tenants.chain([(Kind::Job, job_list)]) {
            listed += list.entries.len();
            let exists = |id: &JobId| match kind {
                Kind::Job => self.jobs.find_live(id).is_some(),
                Kind::LongResult | Kind::Outcome => self.outcomes.get(id).is_some(),
            };
            if let Some((_, id)) = list.entries.keys().find(|(_, id)| !exists(id)) {
                return Err(format!("{id} is listed as a leftover ({kind:?}), but is gone"));
            }
        }
        if listed == *entries {
            Ok(())
        } else {
            Err(format!("{listed} leftovers are listed, {entries} counted"))
        }
    }
}
