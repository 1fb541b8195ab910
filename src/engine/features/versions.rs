//! Detects requests with options that a node of an earlier release would ignore. They are refused while such a node is
//! a member.

use crate::bus::Features;
use crate::engine::api::policy::values::Overflow;
use crate::engine::api::request::topics::{ReplayJobs, TopicRequest};
use crate::engine::api::request::{MoveJobs, QConf};
use crate::engine::api::{PolicyField, Request};
use crate::engine::local::Local;
use crate::types::Filter;
use crate::types::value::Value as _;

/// Whether a request about a whole queue uses an option that some member does not support.
pub(crate) fn is_too_new(local: &Local, request: &Request<'_>) -> bool {
    let is_new = match request {
        Request::Order { search, .. } => {
            return search.criteria.is_extended() && local.nodes.has_member_without(Features::CRITERIA);
        }
        Request::PauseFor { .. } => true,
        Request::QConf(QConf::Set { values, .. }) => values.iter().any(|(field, value)| {
            *field == PolicyField::Overflow && Overflow::parse(&[value]) == Ok(Overflow::DropExpiring)
        }),
        _ => filter_of(request).is_some_and(Filter::is_extended),
    };
    is_new && local.nodes.has_member_without(Features::QUEUE_CONTROLS)
}

/// Returns the request's filter, which other nodes will have to parse.
fn filter_of<'a>(request: &'a Request<'_>) -> Option<&'a Filter> {
    match request {
        Request::Topic(TopicRequest::Bind { filter, .. }, _) => filter.as_ref(),
        Request::QPurge { filter, .. } | Request::Move { what: MoveJobs::Start { filter, .. }, .. } => {
            filter.as_deref()
        }
        Request::ReadKept(read) => read.filter.as_ref(),
        Request::Replay { what, .. } => match &**what {
            ReplayJobs::Start { filter, .. } => filter.as_ref(),
            _ => None,
        },
        _ => None,
    }
}
