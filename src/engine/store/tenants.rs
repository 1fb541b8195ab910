//! Tenants: quotas that apply jointly to all queues with a common name prefix.
//!
//! *Payload* is bodies, attributes, progress reports and outcomes. The rest of a job counts as its *record*.
//!
//! A tenant is a name in the policy map that has a `tenant-…` field. A queue belongs to every tenant whose name matches
//! it. Each node counts the jobs that it holds, including replicas, and refuses its own clients. It never refuses a
//! replica, a dead letter or a job that moves between nodes, because those jobs were already accepted.
//!
//! `tenant-max-bytes` limits the payload. It also limits each other category of [`Cost`], but never to less than
//! [`MIN_OVERHEAD_LIMIT`], so that a small quota still admits its full size in bodies.
//!
//! A new tenant may already have jobs, so a background scan counts them in batches. Until the scan ends, the accounting
//! tracks changes only in the slots that the scan has passed.
//!
//! Invariant: a tenant's usage is that of its unfinished jobs before its scan cursor, plus all outcomes of its queues.

use std::collections::{BTreeMap, BTreeSet};

use super::Store;
use super::heap::block_bytes;
use super::job::Job;
use super::job_scan::JobScan;
use super::job_table::JobTable;
use super::job_table::groups::GROUPED_JOB_BYTES;
use super::memory::meter::{Cost, Purpose};
use super::outcomes::{Outcome, Outcomes};
use super::phase::Phase;
use super::policy::map::PolicyMap;
use super::profile::SharedProfile;
use super::queue_table::QueueTable;
use super::slot_map::SlotMap;
use crate::engine::api::policy::values::Rate;
use crate::engine::api::{AddJob, Policy, Refusal};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::extras::{ATTRIBUTES, ENDED_IN, GROUP, MAX_ENDED_IN, PROGRESS, RESULT, RESULT_DROPPED};
use crate::types::{Extras, JobId, Millis, UnixMillis};

/// The minimum limit on each of a tenant's overheads: its records and queues, its blocked requests, and its settings.
const MIN_OVERHEAD_LIMIT: u64 = 1 << 20;

/// Jobs, and the bytes of their bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) jobs: u64,
    pub(crate) bytes: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, job: &Job) {
        self.jobs += 1;
        self.bytes += job.body().len() as u64;
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        self.jobs -= 1;
        self.bytes -= job.body().len() as u64;
    }

    pub(crate) fn gain(&mut self, more: Usage) {
        self.jobs += more.jobs;
        self.bytes += more.bytes;
    }
}

/// Returns the size of the extras that count as payload.
#[inline]
fn payload_bytes(extras: &Extras<'_>) -> usize {
    if extras.is_empty() {
        return 0;
    }
    [ATTRIBUTES, PROGRESS].into_iter().filter_map(|tag| extras.get(tag)).map(<[u8]>::len).sum()
}

/// What a plain record costs a tenant. Jobs can share their TTL and delay ("spans", `profile.rs`), but this assumes
/// that they do not, so that the charge does not depend on other jobs.
const RECORD_BYTES: usize = Job::FIXED_BYTES + SharedProfile::SPANS_BYTES;

/// Returns the size of a job with these extras, excluding its payload. All extras that are not payload count here.
pub(crate) fn record_bytes(extras: &Extras<'_>) -> usize {
    if extras.is_empty() {
        return RECORD_BYTES;
    }
    let list = size_of::<Extras<'_>>() + block_bytes(extras.bytes().len()) - payload_bytes(extras);
    RECORD_BYTES + list + extras.get(GROUP).map_or(0, |_| GROUPED_JOB_BYTES)
}

/// What the record of a job costs now.
fn charge_for(jobs: &JobTable, index: JobIndex) -> u32 {
    u32::try_from(record_bytes(jobs.extras_at(index)) + jobs.reserved_for(index)).unwrap_or(u32::MAX)
}

/// What one job costs its tenants, with this charge for its record.
fn cost_of_job(jobs: &JobTable, job: &Job, charge: u32) -> Cost {
    Cost {
        jobs: 1,
        records: charge.into(),
        ..Cost::payload(job.body().len() + payload_bytes(jobs.extras(job)))
    }
}

/// What a job costs its tenants now.
pub(super) fn cost_of(jobs: &JobTable, index: JobIndex) -> Cost {
    cost_of_job(jobs, &jobs[index], charge_for(jobs, index))
}

#[derive(Debug, Default)]
struct Tenant {
    /// The quota. Zero means no limit.
    max: Usage,
    rate: Rate,
    /// `tenant-max-connections`. Zero means no limit.
    connections: u32,
    /// The usage of its jobs and outcomes. The queue table counts its queues, and the policy map its settings.
    usage: Cost,
    /// Bytes of its blocked requests.
    waits: u64,
    /// The scan that counts the jobs which existed when the tenant was created.
    scan: JobScan,
    /// The rate limiter's state: when the jobs added so far are paid off at the rate, in nanoseconds since 1970.
    busy_until: u64,
}

/// All tenants.
#[derive(Debug)]
pub(crate) struct Tenants {
    /// Keyed by the name that was given to QCONF SET.
    by_name: BTreeMap<Box<[u8]>, Tenant>,
    /// The tenants whose scan has not finished.
    uncounted: BTreeSet<Box<[u8]>>,
    /// What each job's tenants were charged for its record. The same amount is refunded, even if the job's extras have
    /// changed.
    charges: SlotMap<u32>,
    unwatched: Unwatched,
    next_warning: UnixMillis,
}

/// The queues that need no tenant accounting, as the first ID that is not among them. Callers must check whether a job
/// has a queue anyway, so one comparison answers both questions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
enum Unwatched {
    /// There are tenants.
    None = 0,
    /// There is no tenant.
    All = QueueId::NONE.0,
}

impl Default for Tenants {
    fn default() -> Tenants {
        Tenants {
            by_name: BTreeMap::new(),
            uncounted: BTreeSet::new(),
            charges: SlotMap::default(),
            unwatched: Unwatched::All,
            next_warning: UnixMillis(0),
        }
    }
}

impl Tenants {
    /// Whether `queue` is a real queue that certainly belongs to no tenant.
    #[inline]
    pub(super) fn ignore(&self, queue: QueueId) -> bool {
        queue.0 < self.unwatched as u32
    }

    /// Whether there is any tenant.
    #[inline]
    pub(crate) fn exist(&self) -> bool {
        self.unwatched == Unwatched::None
    }

    pub(super) fn are_counting(&self) -> bool {
        !self.uncounted.is_empty()
    }

    /// Resets the usage after all jobs were removed.
    pub(super) fn forget_jobs(&mut self) {
        self.by_name.values_mut().for_each(|tenant| tenant.usage = Cost::NONE);
        self.charges = SlotMap::default();
    }

    /// Charges the bytes of a blocked request to a tenant.
    pub(super) fn begin_wait(&mut self, tenant: &[u8], bytes: u64) {
        self.by_name.get_mut(tenant).into_iter().for_each(|tenant| tenant.waits += bytes);
    }

    /// Releases the bytes of a blocked request. Saturates, because the tenant may have been removed and recreated since
    /// the wait began.
    pub(super) fn end_wait(&mut self, tenant: &[u8], bytes: u64) {
        if let Some(tenant) = self.by_name.get_mut(tenant) {
            tenant.waits = tenant.waits.saturating_sub(bytes);
        }
    }

    /// Calls `visit` for each tenant of a queue with this policy.
    #[inline(always)]
    fn each(&mut self, policy: &Policy, mut visit: impl FnMut(&mut Tenant)) {
        for name in &policy.tenants {
            self.by_name.get_mut(name).map(&mut visit);
        }
    }

    /// The tenants that limit connections, with their limits.
    pub(crate) fn connection_limits(&self) -> impl Iterator<Item = (&[u8], u32)> {
        let all = self.by_name.iter().map(|(name, tenant)| (&**name, tenant.connections));
        all.filter(|(_, max)| *max > 0)
    }

    /// Charges `jobs` new jobs against the rates of the tenants of a queue with this policy.
    #[cold]
    #[inline(never)]
    pub(crate) fn charge(&mut self, policy: &Policy, jobs: u64, now: UnixMillis) {
        let now = now.0.saturating_mul(1_000_000);
        self.each(policy, |tenant| {
            tenant.busy_until = tenant.busy_until.max(now).saturating_add(tenant.rate.nanos_for(jobs));
        });
    }

    /// Charges a job that is new on this node to its tenants.
    #[cold]
    #[inline(never)]
    pub(super) fn gain(&mut self, jobs: &JobTable, queues: &QueueTable, index: JobIndex) {
        let job = &jobs[index];
        if job.phase == Phase::Ended || job.queue == QueueId::NONE {
            return;
        }
        let (policy, charge) = (queues.policy(job.queue), charge_for(jobs, index));
        if !policy.tenants.is_empty() {
            self.charges.insert(index, charge);
            self.account_for_job(jobs, index, &policy, charge, Cost::gain);
        }
    }

    /// Refunds a job that is about to end or to leave this node.
    #[cold]
    #[inline(never)]
    pub(super) fn lose(&mut self, jobs: &JobTable, queues: &QueueTable, index: JobIndex) {
        if let Some(charge) = self.charges.remove(index) {
            self.account_for_job(jobs, index, &queues.policy(jobs[index].queue), charge, Cost::lose);
        }
    }

    /// Applies `change`, which adds or subtracts, to each tenant of a job whose scan has already passed the job.
    #[inline(always)]
    fn account_for_job(
        &mut self,
        jobs: &JobTable,
        index: JobIndex,
        policy: &Policy,
        charge: u32,
        change: impl Fn(&mut Cost, Cost),
    ) {
        let cost = cost_of_job(jobs, &jobs[index], charge);
        self.each(policy, |tenant| {
            if tenant.scan.has_passed(index) {
                change(&mut tenant.usage, cost);
            }
        });
    }

    /// Applies `change`, which adds or subtracts, to each tenant of an outcome's queue.
    pub(super) fn account_for_outcome(
        &mut self,
        policies: &PolicyMap,
        outcome: &Outcome,
        change: fn(&mut Cost, Cost),
    ) {
        if self.exist()
            && let Some(queue) = outcome.queue()
        {
            let (policy, usage) = (policies.policy_of(queue), Cost::payload(outcome.bytes()));
            self.each(&policy, |tenant| change(&mut tenant.usage, usage));
        }
    }

    /// Checks each tenant's usage against its jobs, outcomes and queues.
    pub(super) fn audit(
        &self,
        jobs: &JobTable,
        queues: &QueueTable,
        outcomes: &Outcomes,
    ) -> Result<(), String> {
        for (name, tenant) in &self.by_name {
            let mut usage = usage_of_outcomes(outcomes, name);
            let counted = jobs.iter().take_while(|(index, _)| tenant.scan.has_passed(*index));
            for (index, job) in counted.filter(|(_, job)| counts_for(queues, name, job)) {
                let charge = self.charges.get(index).ok_or_else(|| format!("{} is not charged", job.id))?;
                usage.gain(cost_of_job(jobs, job, *charge));
            }
            queues.audit_names_of(name)?;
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

impl Tenant {
    /// The limit on each category except the payload.
    fn overhead_limit(&self) -> Option<u64> {
        (self.max.bytes > 0).then(|| self.max.bytes.max(MIN_OVERHEAD_LIMIT))
    }

    /// Refuses a job if the tenant has used up its rate. `now` is in nanoseconds since 1970.
    #[inline]
    fn check_rate(&self, now: u64) -> Result<(), Refusal> {
        // Capacity for one job admits a whole batch, which is paid off later. Otherwise a batch larger than the rate
        // would never pass.
        if self.busy_until.saturating_sub(now).saturating_add(self.rate.nanos_for(1))
            > self.rate.period_nanos()
        {
            return Err(Refusal::TenantTooFast);
        }
        Ok(())
    }
}

/// Whether `queue` belongs to `tenant`. As in the policy map, a trailing `*` in a queue's name is ignored when matching
/// a prefix.
pub(super) fn tenant_matches(tenant: &[u8], queue: &[u8]) -> bool {
    let begins_with = |prefix| queue.strip_suffix(b"*").unwrap_or(queue).starts_with(prefix);
    tenant.strip_suffix(b"*").map_or(tenant == queue, begins_with)
}

fn usage_of_outcomes(outcomes: &Outcomes, tenant: &[u8]) -> Cost {
    let queues = outcomes.bytes_by_queue(tenant.strip_suffix(b"*").unwrap_or(tenant));
    let payload = queues.filter(|(queue, _)| tenant_matches(tenant, queue)).map(|(_, bytes)| bytes).sum();
    Cost { payload, ..Cost::NONE }
}

impl Store {
    /// Checks a cost against one tenant's limits, for [`Store::check_capacity`]. A category refuses only requests that add
    /// to it. What can be evicted (`leftovers.rs`) does not count.
    #[inline(always)]
    pub(crate) fn check_tenant(&self, name: &[u8], purpose: Purpose, more: Cost) -> Result<(), Refusal> {
        let Some(tenant) = self.tenants.by_name.get(name) else { return Ok(()) };
        self.check_quota(name, tenant, purpose, more)
    }

    /// Does the checks of [`Store::check_tenant`] for a tenant that has been looked up. It tries the whole usage first,
    /// which needs no lookup of what can be evicted.
    #[inline(always)]
    fn check_quota(&self, name: &[u8], tenant: &Tenant, purpose: Purpose, more: Cost) -> Result<(), Refusal> {
        self.check_usage(name, tenant, tenant.usage, purpose, more).or_else(|_| {
            self.check_usage(name, tenant, self.usage_after_eviction(name, tenant), purpose, more)
        })
    }

    /// Returns a tenant's usage without what can be evicted.
    #[cold]
    fn usage_after_eviction(&self, name: &[u8], tenant: &Tenant) -> Cost {
        let mut used = tenant.usage;
        if self.memory.evicts {
            // Saturates, because the scan of a new tenant may not have counted a job that is listed already.
            let leftovers = self.memory.leftovers.of_tenant(name);
            used.jobs = used.jobs.saturating_sub(leftovers.jobs);
            used.payload = used.payload.saturating_sub(leftovers.payload);
            used.records = used.records.saturating_sub(leftovers.records);
        }
        used
    }

    /// Checks that `more` fits a tenant's limits beside `used`. It is inlined so that the compiler removes the checks of
    /// the categories that a caller leaves at zero.
    #[inline(always)]
    fn check_usage(
        &self,
        name: &[u8],
        tenant: &Tenant,
        used: Cost,
        purpose: Purpose,
        more: Cost,
    ) -> Result<(), Refusal> {
        // A result comes with an acknowledgement and an error text with a NACK, and neither command can be refused.
        // They may use twice the quota, so that a tenant with a full backlog can finish its jobs.
        let margin = if matches!(purpose, Purpose::Result | Purpose::Note) { 2 } else { 1 };
        let exceeds = |used: u64, more: u64, max: u64| max > 0 && used + more > max.saturating_mul(margin);
        let max = tenant.max;
        if (more.jobs > 0 && exceeds(used.jobs, more.jobs, max.jobs))
            || (more.jobs + more.payload > 0 && exceeds(used.payload, more.payload, max.bytes))
        {
            return Err(Refusal::TenantFull);
        }
        let Some(limit) = tenant.overhead_limit() else { return Ok(()) };
        let (policies, queue_bytes) = (&self.queues.policies, || self.queues.ledger.bytes_of(name));
        // An operator who sets `tenant-max-jobs` expects that many plain jobs to fit.
        let with_records = limit.saturating_add(max.jobs * RECORD_BYTES as u64);
        let is_exceeded = (more.records > 0
            && exceeds(used.records + queue_bytes(), more.records + more.queues, with_records))
            || (more.queues > 0 && exceeds(queue_bytes(), more.queues, limit))
            || (more.waits > 0 && exceeds(tenant.waits, more.waits, limit))
            || (more.settings > 0
                // The size of all policies is an upper bound for the tenant's part.
                && exceeds(policies.heap_bytes() as u64, more.settings, limit)
                && exceeds(policies.heap_bytes_of(name) as u64, more.settings, limit));
        if is_exceeded { Err(Refusal::TenantOverheadFull) } else { Ok(()) }
    }

    /// Removes the result from an outcome if one of its tenants already uses twice its quota.
    pub(super) fn drop_result_beyond_quota(&self, outcome: &mut Extras<'static>) {
        if !self.tenants.exist() || outcome.get(RESULT).is_none() {
            return;
        }
        let Some(policy) = outcome.get(ENDED_IN).map(|queue| self.queues.policies.policy_of(queue)) else {
            return;
        };
        // A result that begins within the margin is stored whole, so that a small quota admits one of any size.
        let is_full = |name| self.check_tenant(name, Purpose::Result, Cost::payload(1)).is_err();
        if policy.tenants.iter().any(|name| is_full(&**name)) {
            outcome.remove(RESULT);
            outcome.set(RESULT_DROPPED, b"tenant-max-bytes");
        }
    }

    /// Creates, updates or removes the tenant `name` after its policy has changed.
    pub(super) fn follow_tenant(&mut self, name: &[u8]) {
        let (tenants, mut allowance) = (&mut self.tenants, None);
        if let Some(policy) = self.queues.policies.tenant(name) {
            let tenant = tenants.by_name.entry(name.into()).or_insert_with(|| Tenant {
                scan: JobScan::START,
                usage: usage_of_outcomes(&self.outcomes, name),
                ..Tenant::default()
            });
            if std::mem::replace(&mut tenant.rate, policy.tenant_rate) != policy.tenant_rate {
                tenant.busy_until = 0;
            }
            tenant.max = Usage { jobs: policy.tenant_max_jobs.into(), bytes: policy.tenant_max_bytes.0 };
            tenant.connections = policy.tenant_max_connections;
            self.queues.ledger.set_limit(name, tenant.overhead_limit());
            allowance = Some((tenant.overhead_limit(), tenant.usage.payload > 0));
            if self.queues.count_names_of(name) || tenant.scan.is_running() {
                tenants.uncounted.insert(name.into());
            }
        } else {
            self.queues.ledger.set_limit(name, None);
            tenants.uncounted.remove(name);
            if tenants.by_name.remove(name).is_some() && tenants.by_name.is_empty() {
                tenants.charges = SlotMap::default();
            }
        }
        tenants.unwatched = if tenants.by_name.is_empty() { Unwatched::All } else { Unwatched::None };
        match allowance {
            Some((bytes, has_outcomes)) => self.set_allowance(name, bytes, has_outcomes),
            None => self.remove_allowance(name),
        }
        self.continue_tenant_scan();
    }

    /// Runs one batch of the scan for a new tenant.
    pub(crate) fn continue_tenant_scan(&mut self) {
        let Some(name) = self.tenants.uncounted.pop_first() else { return };
        let Some((name, mut tenant)) = self.tenants.by_name.remove_entry(&name) else { return };
        let slots = self.agenda.scan_slots.take();
        let mut charges = std::mem::take(&mut self.tenants.charges);
        tenant.scan.visit(&self.jobs, slots, |index, job| {
            if counts_for(&self.queues, &name, job) {
                // Another tenant of the same job may have fixed its charge already.
                let charge = charges.get(index).copied().unwrap_or_else(|| charge_for(&self.jobs, index));
                charges.insert(index, charge);
                tenant.usage.gain(cost_of_job(&self.jobs, job, charge));
            }
            true
        });
        self.tenants.charges = charges;
        if self.queues.count_names_of(&name) || tenant.scan.is_running() {
            self.tenants.uncounted.insert(name.clone());
        }
        self.tenants.by_name.insert(name, tenant);
        if self.tenants.are_counting() {
            self.agenda.work_by(self.now);
        }
    }

    /// Checks the job count, payload and rate of the tenants of a queue with this policy, for `more` jobs like
    /// `job`. A job that replaces `source` is not checked against the tenants that `source` belongs to, nor against
    /// any rate.
    #[cold]
    #[inline(never)]
    pub(crate) fn check_tenants(
        &mut self,
        policy: &Policy,
        purpose: Purpose,
        more: Usage,
        job: &AddJob<'_>,
        source: Option<JobIndex>,
    ) -> Result<(), Refusal> {
        let before = source.map(|source| self.policy_of(source));
        let mut others = policy
            .tenants
            .iter()
            .filter(|name| before.as_ref().is_none_or(|before| !before.tenants.contains(name)));
        // At the time `u64::MAX` every rate is paid off, so the rate check passes.
        let now = if source.is_some() { u64::MAX } else { self.now.0.saturating_mul(1_000_000) };
        // A job whose body fits is admitted, so the attributes of one job may exceed the quota.
        let attributes = more.jobs.saturating_sub(1) * payload_bytes(&job.extras) as u64;
        let cost = Cost { jobs: more.jobs, payload: more.bytes + attributes, ..Cost::NONE };
        let result = others.try_for_each(|name| {
            let Some(tenant) = self.tenants.by_name.get(name) else { return Ok(()) };
            self.check_quota(name, tenant, purpose, cost)?;
            tenant.check_rate(now)
        });
        result.inspect_err(|why| self.log_tenant_refusal(job.queue, *why))
    }

    /// Warns, at most once a minute, that a tenant is full. Its producers may be the only others to know.
    #[cold]
    fn log_tenant_refusal(&mut self, queue: &[u8], why: Refusal) {
        if why == Refusal::TenantFull && self.tenants.next_warning <= self.now {
            self.tenants.next_warning = self.now + Millis(60_000);
            tracing::warn!(
                queue = %queue.escape_ascii(),
                "a tenant is full of jobs, retained bodies or reserved keys, so new jobs are refused; add workers or raise its quota"
            );
        }
    }

    /// Changes the extras of a stored job, and updates the charge to its tenants. Every text from a client must be
    /// stored through this method.
    pub(crate) fn change_extras(&mut self, index: JobIndex, change: impl FnOnce(&mut JobTable)) {
        if !self.tenants.exist() {
            return change(&mut self.jobs);
        }
        self.tenants.lose(&self.jobs, &self.queues, index);
        change(&mut self.jobs);
        self.tenants.gain(&self.jobs, &self.queues, index);
    }

    /// Sets the queue in an outcome that has none, so that its tenant is charged for it.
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
}

/// Whether a job is unfinished and in one of the tenant's queues.
fn counts_for(queues: &QueueTable, tenant: &[u8], job: &Job) -> bool {
    job.phase != Phase::Ended && queues.name_of(job).is_some_and(|queue| tenant_matches(tenant, queue))
}
