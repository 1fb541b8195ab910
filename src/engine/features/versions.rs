//! Detects requests with options that a node of RC1 or of 0.13.0 would ignore. They are refused while such a node is a member.

use crate::engine::api::PolicyField;
use crate::engine::api::policy::values::{Overflow, Rate};
use crate::engine::api::request::topics::{ReplayJobs, TopicRequest};
use crate::engine::api::request::{MoveJobs, QConf, QueueRequest};
use crate::engine::local::Local;
use crate::types::Filter;
use crate::types::value::Value as _;

/// Whether a request about a whole queue uses an option that some member does not support.
pub(crate) fn is_too_new(local: &Local, request: &QueueRequest<'_>) -> bool {
    let is_new = match request {
        QueueRequest::Order { search, .. } => search.criteria.is_extended(),
        QueueRequest::PauseFor { .. } => true,
        QueueRequest::QConf(QConf::Set { values, .. }) => values.iter().any(|(field, value)| {
            *field == PolicyField::Overflow && Overflow::parse(&[value]) == Ok(Overflow::DropExpiring)
        }),
        _ => filter_of(request).is_some_and(Filter::is_extended),
    };
    let has_last_release = || local.nodes.members().iter().any(|node| local.nodes.runs_last_release(node));
    ((is_new || uses_shared_limits(request)) && local.nodes.has_rc1_member())
        || (sets_long_period(request) && (has_last_release() || local.nodes.has_rc1_member()))
}

/// Whether a request sets a rate such as `5/30s`. A node that cannot read it would have no limit.
fn sets_long_period(request: &QueueRequest<'_>) -> bool {
    let QueueRequest::QConf(QConf::Set { values, .. }) = request else { return false };
    values.iter().any(|(field, value)| {
        matches!(field, PolicyField::Rate | PolicyField::CostRate | PolicyField::TenantRate)
            && Rate::parse(&[value]).is_ok_and(Rate::has_long_period)
    })
}

fn uses_shared_limits(request: &QueueRequest<'_>) -> bool {
    match request {
        QueueRequest::Limit(_) => true,
        QueueRequest::QConf(QConf::Set { values, .. }) => values.iter().any(|(field, value)| {
            matches!(field, PolicyField::CostRate | PolicyField::Burst | PolicyField::Limit)
                && **value != *field.default_value()
        }),
        _ => false,
    }
}

/// Returns the request's filter, which other nodes will have to parse.
fn filter_of<'a>(request: &'a QueueRequest<'_>) -> Option<&'a Filter> {
    match request {
        QueueRequest::Topic(TopicRequest::Bind { filter, .. }, _) => filter.as_ref(),
        QueueRequest::QPurge { filter, .. }
        | QueueRequest::Move { what: MoveJobs::Start { filter, .. }, .. } => filter.as_deref(),
        QueueRequest::ReadKept(read) => read.filter.as_ref(),
        QueueRequest::Replay { what, .. } => match &**what {
            ReplayJobs::Start { filter, .. } => filter.as_ref(),
            _ => None,
        },
        _ => None,
    }
}
