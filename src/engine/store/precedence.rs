//! Decides which value of an option applies to a job. The first of these that has one wins:
//!
//! 1. the job;
//! 2. the declaration of its task's workers;
//! 3. its queue's policy;
//! 4. the defaults: those of the declaration, of the job, of all tasks, and of the server.
//!
//! This runs when a job is delivered or fails, so a declaration also covers the jobs that were added before it. Only `keep` is
//! decided at admission, which must reserve the memory for the outcome.

use super::Store;
use crate::engine::api::PolicyField;
use crate::engine::api::policy::declaration::{RetryOptions, TASK_BACKOFF, TASK_DELIVERIES, TASK_LEASE};
use crate::engine::api::policy::values::Backoff;
use crate::engine::runtime::JobIndex;
use crate::types::extras::{
    ATTRIBUTES, BACKOFF, DEFAULT_BACKOFF, DEFAULT_MAX_DELIVERIES, DELIVERY_LIMIT, MAX_DELIVERIES, OWN_LEASE,
    Pairs, TASK_FORMAT,
};
use crate::types::limits::DEFAULT_RETRY_MAX;
use crate::types::value::Value as _;
use crate::types::{Extras, Millis};

/// The attribute with which a producer of 0.13.0 marks options that were stated, although they look like defaults.
const STATES_OPTIONS: &[u8] = b"disque-options";

/// How often a job may be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryLimit {
    /// There is none, so a job without a TTL may keep failing for a day.
    Unset,
    /// The job or its task has stated 0.
    Unlimited,
    Stated(u32),
    Default(u32),
}

impl DeliveryLimit {
    pub(crate) fn count(self) -> Option<u32> {
        match self {
            DeliveryLimit::Unset | DeliveryLimit::Unlimited => None,
            DeliveryLimit::Stated(count) | DeliveryLimit::Default(count) => Some(count),
        }
    }

    /// Whether a job with so many failures gets no further delivery. One that is beyond a default has had a higher limit.
    pub(crate) fn is_reached(self, failures: u32) -> bool {
        match self {
            DeliveryLimit::Unset | DeliveryLimit::Unlimited => false,
            DeliveryLimit::Stated(count) => failures >= count,
            DeliveryLimit::Default(count) => failures == count,
        }
    }
}

/// How often a job is tried, and how long it waits in between.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryRules {
    pub(crate) limit: DeliveryLimit,
    pub(crate) backoff: Backoff,
}

impl Store {
    pub(crate) fn retry_rules(&self, index: JobIndex) -> RetryRules {
        self.retry_rules_in(self.queues.name(self.jobs[index].queue), self.jobs.extras_at(index))
    }

    fn retry_rules_in(&self, queue: &[u8], extras: &Extras<'_>) -> RetryRules {
        let (own, policy) = (RetryOptions::of(extras), self.queues.policy_named(queue));
        let declared = policy.declared.unwrap_or_default().retries;
        let is_task = policy.declared.is_some() || extras.get(TASK_FORMAT).is_some();
        let is_set = |field| self.queues.policies.is_set(queue, field);
        let above_zero = |count, limit: fn(u32) -> DeliveryLimit, otherwise| match count {
            0 => otherwise,
            count => limit(count),
        };
        let limit = if let Some(count) = own.max_deliveries.or(declared.max_deliveries) {
            above_zero(count, DeliveryLimit::Stated, DeliveryLimit::Unlimited)
        } else if is_set(PolicyField::MaxDeliveries) {
            above_zero(policy.max_deliveries, DeliveryLimit::Stated, DeliveryLimit::Unset)
        } else {
            let count = declared.default_max_deliveries.or(own.default_max_deliveries);
            let count = count.unwrap_or(if is_task { TASK_DELIVERIES } else { 0 });
            above_zero(count, DeliveryLimit::Default, DeliveryLimit::Unset)
        };
        let backoff = (own.backoff.or(declared.backoff))
            .or_else(|| is_set(PolicyField::Backoff).then_some(policy.backoff))
            .or(declared.default_backoff.or(own.default_backoff))
            .unwrap_or(if is_task { TASK_BACKOFF } else { Backoff::Default });
        RetryRules { limit, backoff }
    }

    /// Returns the lease that the workers of a job have declared, unless the job has its own.
    ///
    /// A job's record has a lease in any case. If the job has no `TASK_FORMAT`, and was added before the declaration, only the
    /// value shows whether that is a default.
    pub(crate) fn declared_lease(&self, index: JobIndex) -> Option<Millis> {
        let (job, extras, policy) = (&self.jobs[index], self.jobs.extras_at(index), self.policy_of(index));
        let lease = policy.declared?.lease?;
        let looks_like_default = || {
            (policy.retry == Some(job.retry())
                || [TASK_LEASE, DEFAULT_RETRY_MAX].contains(&job.retry().millis()))
                && Pairs::new(extras.get(ATTRIBUTES).unwrap_or_default())
                    .all(|(name, _)| name != STATES_OPTIONS)
        };
        let is_default =
            extras.get(OWN_LEASE).is_none() && (extras.get(TASK_FORMAT).is_some() || looks_like_default());
        (is_default && !job.is_at_most_once()).then(|| lease.millis())
    }

    /// Adds what SHOW says about the retries of a task's job: its defaults, and the limit that applies.
    pub(crate) fn show_retry_rules(&self, queue: &[u8], extras: &mut Extras<'static>) {
        if extras.get(TASK_FORMAT).is_some() {
            if extras.get(MAX_DELIVERIES).or(extras.get(DEFAULT_MAX_DELIVERIES)).is_none() {
                extras.set(DEFAULT_MAX_DELIVERIES, &u64::from(TASK_DELIVERIES).to_le_bytes());
            }
            if extras.get(BACKOFF).or(extras.get(DEFAULT_BACKOFF)).is_none() {
                extras.set(DEFAULT_BACKOFF, &TASK_BACKOFF.show());
            }
        } else if self.queues.policy_named(queue).declared.is_none() {
            return;
        }
        let limit = self.retry_rules_in(queue, extras).limit.count().unwrap_or(0);
        extras.set(DELIVERY_LIMIT, &u64::from(limit).to_le_bytes());
    }
}
