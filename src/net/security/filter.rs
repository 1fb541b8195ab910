//! ACL filtering: hides other queues and their jobs from a user who has permissions for only some queues.
//!
//! The engine does not check permissions. So this module removes jobs from a request if their queue is unknown, and
//! removes entries of other queues from replies. Knowing a job's ID proves no permission: the ID of a job with a
//! key can be computed from its queue and key.

use crate::acl::{Need, Right, User};
use crate::engine::{
    Engine, JobEnd, OnceAdded, QConf, QueueRequest, Reply, Request, ScheduleDetails, TopicRequest,
    WorkerRequest, allow_only_as_repetition,
};
use crate::types::extras::ENDED_IN;
use crate::types::{JobId, Span};

/// Removes the jobs whose queues are unknown from a request, since other nodes would act on them unchecked. `spans`
/// provides the storage for the filtered list.
pub(super) fn without_unknown_jobs<'a>(
    mut request: Request<'a>,
    is_unknown: impl Fn(&JobId) -> bool,
    spans: &'a mut Vec<Span>,
) -> Request<'a> {
    match &mut request {
        Request::AckJob { ids, .. }
        | Request::FastAck { ids }
        | Request::DelJob { ids }
        | Request::Worker(WorkerRequest::Enqueue { ids } | WorkerRequest::Nack { ids, .. })
        | Request::Worker(WorkerRequest::Commit { ids })
        | Request::Dequeue { ids }
        | Request::Cancel { ids } => {
            *ids = ids.filtered(spans, |id| !JobId::parse(id).is_ok_and(|id| is_unknown(&id)));
        }
        Request::AddUnique(add) => {
            if matches!(&add.unique.once_added, Some(OnceAdded::EndJob { id, .. }) if is_unknown(id)) {
                allow_only_as_repetition(add);
            }
        }
        _ => {}
    }
    request
}

/// If a request lists rows of all queues, returns the permission needed to see a row. It applies to the queue in
/// the row's first column.
pub(in crate::net) fn listing(request: &Request<'_>) -> Option<Right> {
    match request {
        Request::Queue(QueueRequest::QConf(QConf::List) | QueueRequest::ListLimits) => Some(Right::Read),
        Request::Queue(QueueRequest::Topic(topic, _))
            if matches!(*topic, TopicRequest::List { topic: None }) =>
        {
            Some(Right::Both)
        }
        _ => None,
    }
}

/// Returns a reply with the rows whose queue the user has `right` to.
pub(super) fn visible_rows(rows: &[Vec<Vec<u8>>], user: &User, right: Right) -> Reply {
    Reply::Words(filtered(rows, |row| {
        // The closure would look up a job's queue, which a check of a queue does not need.
        row.first().is_some_and(|queue| user.may(Need::Queue(queue, right), |_| None).is_ok())
    }))
}

/// Whether a reply may reveal queues that its request did not name.
#[inline]
pub(in crate::net) fn may_reveal_queues(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::QueueScan { .. }
            | Reply::JobScan { .. }
            | Reply::JobScanAll { .. }
            | Reply::Ends { .. }
            | Reply::Schedules(_)
            | Reply::IsTopic(_)
            | Reply::Limit(_)
    )
}

/// Returns a copy of the reply with only what the user may see, or `None` if it needs no filtering.
#[cold]
pub(in crate::net) fn filter_reply(reply: &Reply, user: &User, engine: &Engine) -> Option<Reply> {
    // `*` asks for the permission to read all queues.
    if user.may_read(b"*") {
        return None;
    }
    let may_see = |id: &JobId| engine.queue_of(id).is_some_and(|queue| user.may_read(queue));
    Some(match reply {
        Reply::QueueScan { cursor, queues } => {
            Reply::QueueScan { cursor: *cursor, queues: filtered(queues, |queue| user.may_read(queue)) }
        }
        Reply::JobScan { cursor, jobs } => Reply::JobScan { cursor: *cursor, jobs: filtered(jobs, may_see) },
        Reply::JobScanAll { cursor, jobs } => {
            Reply::JobScanAll { cursor: *cursor, jobs: filtered(jobs, |job| may_see(&job.id)) }
        }
        Reply::IsTopic(bound) => Reply::IsTopic(filtered(bound, |queue| user.may_read(queue))),
        Reply::Limit(limit) => {
            let mut limit = limit.clone();
            limit.tasks.retain(|task| user.may_read(task));
            limit.usage.queues.retain(|queue| user.may_read(&queue.name));
            Reply::Limit(limit)
        }
        Reply::Schedules(all) => Reply::Schedules(filtered(all, |one| sees_schedule(user, one))),
        Reply::Ends { ends, with_successor } => {
            let ends = ends.iter().map(|(id, end)| (*id, visible_end(user, end))).collect();
            Reply::Ends { ends, with_successor: *with_successor }
        }
        _ => return None,
    })
}

/// Whether a user may read both the name and the queue of a schedule.
pub(in crate::net) fn sees_schedule(user: &User, details: &ScheduleDetails) -> bool {
    user.may_read(&details.name) && user.may_read(details.schedule.queue())
}

fn filtered<T: Clone>(all: &[T], keeps: impl Fn(&T) -> bool) -> Vec<T> {
    all.iter().filter(|one| keeps(one)).cloned().collect()
}

/// Hides a WAITJOB outcome of another user's queue, which may have arrived after the request was authorized.
///
/// An outcome names no queue if a node without a replica has recorded it. The engine leaves out its result unless the
/// job's queue was checked before the wait.
fn visible_end(user: &User, end: &JobEnd) -> JobEnd {
    match end {
        JobEnd::Ended(record) if record.get(ENDED_IN).is_some_and(|queue| !user.may_read(queue)) => {
            JobEnd::Unknown
        }
        _ => end.clone(),
    }
}
