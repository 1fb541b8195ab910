//! Tenants: limits that hold for all queues together whose names begin alike.
//!
//! A tenant is a name in the map of policies with a `tenant-…` field. A queue belongs to every tenant whose name stands for it.
//! Each node counts the jobs that it holds, copies included, and refuses its own clients. It never refuses a copy, a dead letter or
//! a job that moves: those jobs were promised already.
//!
//! A new tenant may have jobs. A pass counts them in pieces, and the books follow only the slots that the pass has left behind.
//!
//! Invariant: the usage of a tenant is that of its jobs that are not over and lie before its cursor, and of all outcomes of its
//! queues.

use std::collections::{BTreeMap, BTreeSet};

use super::Store;
use super::job::Job;
use super::job_scan::JobScan;
use super::job_table::JobTable;
use super::outcomes::{Outcome, Outcomes};
use super::phase::Phase;
use crate::engine::api::policy::Policy;
use crate::engine::api::policy::values::Rate;
use crate::engine::api::reply::Refusal;
use crate::engine::runtime::handles::{JobIndex, QueueId};
use crate::types::extras::{ATTRIBUTES, ENDED_IN, HISTORY, MAX_ENDED_IN, PROGRESS, RESULT, RESULT_DROPPED};
use crate::types::{Extras, JobId};

/// Jobs, and the bytes of their bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) jobs: u64,
    pub(crate) bytes: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, job: &Job) {
        self.jobs += 1;
        self.bytes += job.body.len() as u64;
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        self.jobs -= 1;
        self.bytes -= job.body.len() as u64;
    }

    /// What one job costs its tenants: its body, its attributes, its progress and its history.
    fn of_job(jobs: &JobTable, job: &Job) -> Usage {
        let len = |tag| jobs.extras(job).get(tag).map_or(0, <[u8]>::len);
        Usage { jobs: 1, bytes: (job.body.len() + len(ATTRIBUTES) + len(PROGRESS) + len(HISTORY)) as u64 }
    }

    pub(crate) fn gain(&mut self, more: Usage) {
        self.jobs += more.jobs;
        self.bytes += more.bytes;
    }

    fn lose(&mut self, less: Usage) {
        self.jobs -= less.jobs;
        self.bytes -= less.bytes;
    }
}

#[derive(Debug, Default)]
struct Tenant {
    /// Zero is no limit.
    most: Usage,
    rate: Rate,
    connections: u32,
    usage: Usage,
    /// The pass that counts the jobs which the tenant had at its creation.
    scan: JobScan,
    /// When the jobs that were added will have taken their time at the rate, in nanoseconds since 1970.
    busy_until: u64,
}

/// All tenants.
#[derive(Debug)]
pub(crate) struct Tenants {
    /// By the name that QCONF SET gave.
    by_name: BTreeMap<Box<[u8]>, Tenant>,
    /// Those whose pass is not over.
    uncounted: BTreeSet<Box<[u8]>>,
    /// Jobs of queues below this number need no books: all while there is no tenant, else none. A job must be asked whether it
    /// has a queue in any case, so one comparison answers both.
    unwatched_below: u32,
}

impl Default for Tenants {
    fn default() -> Tenants {
        Tenants { by_name: BTreeMap::new(), uncounted: BTreeSet::new(), unwatched_below: QueueId::NONE.0 }
    }
}

impl Tenants {
    /// Whether this is a queue, and surely not that of a tenant.
    #[inline]
    pub(super) fn ignore(&self, queue: QueueId) -> bool {
        queue.0 < self.unwatched_below
    }

    #[inline]
    pub(crate) fn exist(&self) -> bool {
        self.unwatched_below == 0
    }

    pub(super) fn are_counting(&self) -> bool {
        !self.uncounted.is_empty()
    }

    /// All jobs are gone.
    pub(super) fn forget_jobs(&mut self) {
        self.by_name.values_mut().for_each(|tenant| tenant.usage = Usage::default());
    }

    /// Shows the tenants of a queue with this policy.
    fn each(&mut self, policy: &Policy, mut see: impl FnMut(&mut Tenant)) {
        for name in &policy.tenants {
            self.by_name.get_mut(name).map(&mut see);
        }
    }
}

impl Tenant {
    fn check(&self, more: Usage, now: u64) -> Result<(), Refusal> {
        let exceeds = |used: u64, more: u64, most: u64| most > 0 && used + more > most;
        if exceeds(self.usage.jobs, more.jobs, self.most.jobs)
            || exceeds(self.usage.bytes, more.bytes, self.most.bytes)
        {
            return Err(Refusal::TenantFull);
        }
        // Capacity for one job lets a whole batch in, or one that is larger than the rate would never pass. It is paid off later.
        if self.busy_until.saturating_sub(now).saturating_add(self.rate.nanos_for(1))
            > self.rate.period_nanos()
        {
            return Err(Refusal::TenantTooFast);
        }
        Ok(())
    }
}

/// As the map of policies has it, for which a star at the end of a queue's name is no part of the name.
fn stands_for(tenant: &[u8], queue: &[u8]) -> bool {
    let begins_with = |prefix| queue.strip_suffix(b"*").unwrap_or(queue).starts_with(prefix);
    tenant.strip_suffix(b"*").map_or(tenant == queue, begins_with)
}

fn usage_of_outcomes(outcomes: &Outcomes, tenant: &[u8]) -> Usage {
    let queues = outcomes.bytes_by_queue(tenant.strip_suffix(b"*").unwrap_or(tenant));
    Usage {
        jobs: 0,
        bytes: queues.filter(|(queue, _)| stands_for(tenant, queue)).map(|(_, bytes)| bytes).sum(),
    }
}

impl Store {
    /// The tenants that limit connections, with their limits.
    pub(crate) fn connection_limits(&self) -> impl Iterator<Item = (&[u8], u32)> {
        let all = self.tenants.by_name.iter().map(|(name, tenant)| (&**name, tenant.connections));
        all.filter(|(_, most)| *most > 0)
    }

    /// The policy of a name has changed: it becomes a tenant, gets other limits, or is a tenant no more.
    pub(super) fn follow_tenant(&mut self, name: &[u8]) {
        let tenants = &mut self.tenants;
        if let Some(told) = self.queues.policies.tenant(name) {
            let tenant = tenants.by_name.entry(name.into()).or_insert_with(|| Tenant {
                scan: JobScan::START,
                usage: usage_of_outcomes(&self.outcomes, name),
                ..Tenant::default()
            });
            if std::mem::replace(&mut tenant.rate, told.tenant_rate) != told.tenant_rate {
                tenant.busy_until = 0;
            }
            tenant.most = Usage { jobs: told.tenant_max_jobs.into(), bytes: told.tenant_max_bytes.0 };
            tenant.connections = told.tenant_max_connections;
            if tenant.scan.is_running() {
                tenants.uncounted.insert(name.into());
            }
        } else {
            tenants.by_name.remove(name);
            tenants.uncounted.remove(name);
        }
        tenants.unwatched_below = if tenants.by_name.is_empty() { QueueId::NONE.0 } else { 0 };
        self.go_on_counting();
    }

    /// Does a piece of the pass of a new tenant.
    pub(super) fn go_on_counting(&mut self) {
        let Some(name) = self.tenants.uncounted.pop_first() else { return };
        let Some((name, mut tenant)) = self.tenants.by_name.remove_entry(&name) else { return };
        let slots = self.scan_slots.take();
        tenant.scan.visit(&self.jobs, slots, |_, job| {
            if self.counts_for(&name, job) {
                tenant.usage.gain(Usage::of_job(&self.jobs, job));
            }
            true
        });
        if tenant.scan.is_running() {
            self.tenants.uncounted.insert(name.clone());
        }
        self.tenants.by_name.insert(name, tenant);
        if self.tenants.are_counting() {
            self.rt.work_by(self.rt.now);
        }
    }

    fn counts_for(&self, tenant: &[u8], job: &Job) -> bool {
        job.phase != Phase::Ended && self.queue_name_of(job).is_some_and(|queue| stands_for(tenant, queue))
    }

    /// Whether the tenants of a queue with this policy have room for more. A job that replaces `source` needs none from the
    /// tenants that `source` belongs to, and does not count against rates.
    #[cold]
    #[inline(never)]
    pub(crate) fn check_tenants(
        &self,
        policy: &Policy,
        more: Usage,
        source: Option<JobIndex>,
    ) -> Result<(), Refusal> {
        let before = source.map(|source| self.policy(self.jobs[source].queue));
        let others = policy
            .tenants
            .iter()
            .filter(|name| before.as_ref().is_none_or(|before| !before.tenants.contains(name)));
        let now = if source.is_some() { u64::MAX } else { self.rt.now.0.saturating_mul(1_000_000) };
        others
            .filter_map(|name| self.tenants.by_name.get(name))
            .try_for_each(|tenant| tenant.check(more, now))
    }

    /// A client adds so many jobs to a queue with this policy: they count against the rates of its tenants.
    #[cold]
    #[inline(never)]
    pub(crate) fn charge_tenants(&mut self, policy: &Policy, jobs: u64) {
        let now = self.rt.now.0.saturating_mul(1_000_000);
        self.tenants.each(policy, |tenant| {
            tenant.busy_until = tenant.busy_until.max(now).saturating_add(tenant.rate.nanos_for(jobs));
        });
    }

    /// A job is new on this node.
    #[cold]
    #[inline(never)]
    pub(super) fn tenants_gain(&mut self, index: JobIndex) {
        self.keep_books(index, Usage::gain);
    }

    /// A job is about to be over, or to leave this node.
    #[cold]
    #[inline(never)]
    pub(super) fn tenants_lose(&mut self, index: JobIndex) {
        self.keep_books(index, Usage::lose);
    }

    fn keep_books(&mut self, index: JobIndex, change: fn(&mut Usage, Usage)) {
        let job = &self.jobs[index];
        if job.phase == Phase::Ended || job.queue == QueueId::NONE {
            return;
        }
        let usage = Usage::of_job(&self.jobs, job);
        self.tenants.each(&self.queues.policy(job.queue), |tenant| {
            if tenant.scan.has_passed(index) {
                change(&mut tenant.usage, usage);
            }
        });
    }

    /// Takes the result out of an outcome if its tenant uses twice its quota already.
    ///
    /// An acknowledgement cannot be refused. The margin lets a tenant with a full backlog finish its jobs.
    pub(super) fn drop_result_beyond_quota(&self, outcome: &mut Extras<'static>) {
        if !self.tenants.exist() || outcome.get(RESULT).is_none() {
            return;
        }
        let Some(policy) = outcome.get(ENDED_IN).map(|queue| self.queues.policies.told(queue)) else {
            return;
        };
        let mut tenants = policy.tenants.iter().filter_map(|name| self.tenants.by_name.get(name));
        if tenants.any(|tenant| tenant.most.bytes > 0 && tenant.usage.bytes / 2 >= tenant.most.bytes) {
            outcome.remove(RESULT);
            outcome.set(RESULT_DROPPED, b"tenant-max-bytes");
        }
    }

    /// Names the queue in an outcome that has none, so that its tenant pays for it.
    pub(crate) fn set_queue_of_outcome(&mut self, id: JobId, queue: &[u8]) {
        let known =
            self.outcomes.get(&id).filter(|known| known.queue().is_none() && queue.len() <= MAX_ENDED_IN);
        let Some((until, mut extras)) = known.map(|known| (known.until, known.extras.with(ENDED_IN, queue)))
        else {
            return;
        };
        self.drop_result_beyond_quota(&mut extras);
        self.put_outcome(id, until, extras);
    }

    /// An outcome is about to be stored.
    pub(super) fn tenants_gain_outcome(&mut self, outcome: &Outcome) {
        self.keep_books_of_outcome(outcome, Usage::gain);
    }

    /// An outcome was removed.
    pub(super) fn tenants_lose_outcome(&mut self, outcome: &Outcome) {
        self.keep_books_of_outcome(outcome, Usage::lose);
    }

    fn keep_books_of_outcome(&mut self, outcome: &Outcome, change: fn(&mut Usage, Usage)) {
        if self.tenants.exist()
            && let Some(queue) = outcome.queue()
        {
            let (policy, usage) =
                (self.queues.policies.told(queue), Usage { jobs: 0, bytes: outcome.bytes() as u64 });
            self.tenants.each(&policy, |tenant| change(&mut tenant.usage, usage));
        }
    }

    /// Recounts what tenants use.
    pub(super) fn audit_tenants(&self) -> Result<(), String> {
        for (name, tenant) in &self.tenants.by_name {
            let mut usage = usage_of_outcomes(&self.outcomes, name);
            let counted = self.jobs.iter().take_while(|(index, _)| tenant.scan.has_passed(*index));
            counted
                .filter(|(_, job)| self.counts_for(name, job))
                .for_each(|(_, job)| usage.gain(Usage::of_job(&self.jobs, job)));
            if usage != tenant.usage {
                return Err(format!(
                    "tenant {}: {:?} counted, {usage:?} exist",
                    name.escape_ascii(),
                    tenant.usage
                ));
            }
        }
        Ok(())
    }
}
