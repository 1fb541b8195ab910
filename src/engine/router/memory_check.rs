//! The memory check that precedes each request. The accounting is in `store/memory/meter.rs`.
//!
//! The match has no wildcard, so each new request must state here what memory it needs, or which code
//! reserves that.

use crate::engine::api::request::fenced::FencedAct;
use crate::engine::api::request::{Query, QueueRequest, WorkerRequest};
use crate::engine::api::{Refusal, Request};
use crate::engine::features::qconf;
use crate::engine::local::Local;
use crate::engine::store::{Cost, Purpose};

/// Frees memory if it is short, and returns the refusal if the request still does not fit.
#[inline]
pub(super) fn refusal_of(local: &mut Local, request: &Request<'_>) -> Option<Refusal> {
    // Only a lone node can skip the check, because in a cluster the acknowledgement of an unknown job is
    // stored.
    let only_frees = matches!(request, Request::AckJob { result: None, .. }) && local.nodes.is_alone();
    if only_frees { None } else { check(local, request).err() }
}

#[inline(never)]
fn check(local: &mut Local, request: &Request<'_>) -> Result<(), Refusal> {
    if local.store.is_short_of_memory() {
        local.store.free_memory();
    }
    match request {
        Request::AckJob { ids, result: Some(result) } => {
            local.store.check_node(Purpose::Result, Cost::payload(ids.len() * result.len()))
        }
        Request::Worker(WorkerRequest::Fenced(fenced, ..)) => match fenced.act {
            FencedAct::Ack { result: Some(result) } => {
                local.store.check_node(Purpose::Result, Cost::payload(result.len()))
            }
            _ => Ok(()),
        },
        // Admission reserves the jobs. Until then the request may wait for other nodes.
        Request::AddJob(_) | Request::AddJobs(_) | Request::AddUnique(_) => {
            local.store.check_node(Purpose::Wait, Cost::NONE)
        }
        Request::Queue(
            QueueRequest::QConf(_)
            | QueueRequest::Declare { .. }
            | QueueRequest::Pause { .. }
            | QueueRequest::PauseFor { .. }
            | QueueRequest::Topic(..)
            | QueueRequest::Cron(_),
        ) => qconf::check_memory(local, request),
        Request::Queue(
            QueueRequest::CheckedPurge(inner)
            | QueueRequest::SparingBoundQueues(inner)
            | QueueRequest::ResumingWithin { request: inner, .. },
        ) => check(local, inner),
        // These reserve memory when they block.
        Request::GetJob(_) | Request::GetFromSources(_) | Request::WaitJob(..) => Ok(()),
        // The coordinator checks the memory for a new budget.
        Request::Queue(QueueRequest::Limit(_) | QueueRequest::ListLimits) => Ok(()),
        // A failure reason or a progress report is dropped if it does not fit.
        Request::Worker(WorkerRequest::Nack { .. } | WorkerRequest::Working { .. }) => Ok(()),
        // A node runs a bounded number of these tasks, and admission reserves their jobs.
        Request::Queue(
            QueueRequest::Move { .. } | QueueRequest::Replay { .. } | QueueRequest::Order { .. },
        ) => Ok(()),
        // These hold only their reply.
        Request::Key(_)
        | Request::Query(
            Query::Show { .. }
            | Query::QLen { .. }
            | Query::QPeek { .. }
            | Query::QStat { .. }
            | Query::QScan(_)
            | Query::JScan(_),
        )
        | Request::Queue(
            QueueRequest::Global(_)
            | QueueRequest::ShowGlobal(_)
            | QueueRequest::ReadKept(_)
            | QueueRequest::AskPages(_)
            | QueueRequest::FindQueues(_)
            | QueueRequest::CheckPurge(_),
        )
        | Request::Hello => Ok(()),
        // These must work on a full node.
        Request::AckJob { result: None, .. }
        | Request::FastAck { .. }
        | Request::DelJob { .. }
        | Request::Worker(WorkerRequest::Enqueue { .. } | WorkerRequest::Commit { .. })
        | Request::Dequeue { .. }
        | Request::Cancel { .. }
        | Request::Queue(QueueRequest::QPurge { .. } | QueueRequest::ReleaseKeys { .. })
        | Request::Cluster(_)
        | Request::FlushAll => Ok(()),
    }
}
