//! The options that the workers of a task state with DECLARE.
//!
//! They are stored in the encoding of extras, under the tags of the same options of a job. Tags from 1000 on are defined here.

use super::PolicyField;
use super::values::Backoff;
use crate::types::extras::{
    BACKOFF, COST, DEFAULT_BACKOFF, DEFAULT_MAX_DELIVERIES, KEEP, MAX_DELIVERIES, Tag,
};
use crate::types::value::Value as _;
use crate::types::{Extras, Millis, Span32};

/// The field of the policy map that has a task's declaration.
pub(crate) const DECLARED: &[u8] = b"declared";
/// The value of RETRY, in milliseconds.
pub(crate) const DECLARED_LEASE: Tag = Tag(1000);
pub(crate) const DECLARED_FAIR: Tag = Tag(1001);
pub(crate) const DECLARED_FAILURE_HOOK: Tag = Tag(1002);

/// The defaults of a task's job. With these attempts and delays, it outlasts an outage of two hours.
pub(crate) const TASK_DELIVERIES: u32 = 14;
pub(crate) const TASK_BACKOFF: Backoff =
    Backoff::From { first: Span32::new(Millis(1000)), longest: Span32::new(Millis(3_600_000)) };
pub(crate) const TASK_LEASE: Millis = Millis(60_000);
pub(crate) const TASK_KEEP: Millis = Millis(3_600_000);

/// What a job or a declaration says about retries. The defaults give way to the queue's policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RetryOptions {
    pub(crate) max_deliveries: Option<u32>,
    pub(crate) backoff: Option<Backoff>,
    pub(crate) default_max_deliveries: Option<u32>,
    pub(crate) default_backoff: Option<Backoff>,
}

impl RetryOptions {
    pub(crate) fn of(extras: &Extras<'_>) -> RetryOptions {
        let count = |tag| extras.number(tag).and_then(|count| u32::try_from(count).ok());
        let range = |tag| extras.get(tag).and_then(|text| Backoff::parse(&[text]).ok());
        RetryOptions {
            max_deliveries: count(MAX_DELIVERIES),
            backoff: range(BACKOFF),
            default_max_deliveries: count(DEFAULT_MAX_DELIVERIES),
            default_backoff: range(DEFAULT_BACKOFF),
        }
    }
}

/// A task's declaration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Declaration {
    pub(crate) retries: RetryOptions,
    pub(crate) lease: Option<Span32>,
    pub(crate) keep: Option<Span32>,
    pub(crate) cost: Option<u32>,
    /// Whether the task's partitions take turns.
    pub(crate) is_fair: bool,
    /// Whether the workers want the callbacks of failed batches, in order to report their failure.
    pub(crate) has_failure_hook: bool,
}

impl Declaration {
    /// Decodes a value of the policy map.
    pub(crate) fn read(value: &[u8]) -> Option<Declaration> {
        let list = Extras::parse(value)?;
        let span = |tag| list.number(tag).map(|millis| Span32::new(Millis(millis)));
        Some(Declaration {
            retries: RetryOptions::of(&list),
            lease: span(DECLARED_LEASE).filter(|lease| !lease.is_zero()),
            keep: span(KEEP),
            cost: list.number(COST).and_then(|cost| u32::try_from(cost).ok()),
            is_fair: list.get(DECLARED_FAIR).is_some(),
            has_failure_hook: list.get(DECLARED_FAILURE_HOOK).is_some(),
        })
    }

    /// Returns the value that overrides a field of the policy, as QCONF GET shows it.
    pub(crate) fn stated(&self, field: PolicyField) -> Option<Vec<u8>> {
        match field {
            PolicyField::MaxDeliveries => self.retries.max_deliveries.map(|count| count.show()),
            PolicyField::Backoff => self.retries.backoff.map(|range| range.show()),
            PolicyField::Retry => self.lease.map(|lease| lease.show()),
            PolicyField::Keep => self.keep.map(|keep| keep.show()),
            _ => None,
        }
    }

    /// Returns the value that a field has if the policy does not set it.
    pub(crate) fn default_of(&self, field: PolicyField) -> Option<Vec<u8>> {
        match field {
            PolicyField::MaxDeliveries => {
                Some(self.retries.default_max_deliveries.unwrap_or(TASK_DELIVERIES).show())
            }
            PolicyField::Backoff => Some(self.retries.default_backoff.unwrap_or(TASK_BACKOFF).show()),
            PolicyField::Fair => self.is_fair.then(|| true.show()),
            _ => None,
        }
    }
}
