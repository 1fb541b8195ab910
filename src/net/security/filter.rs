//! What a user with a right to some queues sees of the others: nothing.
//!
//! The engine knows no rights. So the shell takes jobs out of requests if it cannot tell whose they are, and takes out of replies
//! what belongs to others. An ID proves no right: that of a job with a key follows from queue and key.

use crate::acl::{Need, Right, User};
use crate::engine::internal::{Engine, Refusal, Reply, Request};
use crate::engine::{JobEnd, OnceAdded, QConf, ScheduleDetails, TopicRequest};
use crate::types::extras::{ENDED, ENDED_IN};
use crate::types::{Extras, JobId, Span};

/// The request without the jobs whose queues are unknown. Other nodes would act on them unchecked.
pub(super) fn without_unknown_jobs<'a>(
    mut request: Request<'a>,
    is_unknown: impl Fn(&JobId) -> bool,
    room: &'a mut Vec<Span>,
) -> Result<Request<'a>, Refusal> {
    match &mut request {
        Request::AckJob { ids, .. }
        | Request::FastAck { ids }
        | Request::DelJob { ids }
        | Request::Enqueue { ids }
        | Request::Nack { ids, .. }
        | Request::Dequeue { ids }
        | Request::Cancel { ids } => {
            *ids = ids.filtered(room, |id| !JobId::parse(id).is_ok_and(|id| is_unknown(&id)));
        }
        Request::AddUnique(add) => {
            if matches!(&add.unique.once_added, Some(OnceAdded::EndJob { id, .. }) if is_unknown(id)) {
                return Err(Refusal::UnknownJob);
            }
        }
        _ => {}
    }
    Ok(request)
}

/// For a request that lists rows of all queues: the right to the queue in its first word that a row needs.
pub(in crate::net) fn listing(request: &Request<'_>) -> Option<Right> {
    match request {
        Request::QConf(QConf::List) => Some(Right::Read),
        Request::Topic(topic, _) if matches!(*topic, TopicRequest::List { topic: None }) => Some(Right::Both),
        _ => None,
    }
}

/// The rows of such a list that the user may see.
pub(super) fn narrowed_rows(rows: &[Vec<Vec<u8>>], user: &User, right: Right) -> Reply {
    Reply::Words(those(rows, |row| {
        row.first().is_some_and(|queue| user.may(Need::Queue(queue, right), |_| None).is_ok())
    }))
}

/// Whether a reply may tell of queues that its request did not name.
#[inline]
pub(in crate::net) fn may_tell_of_others(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::QueueScan { .. }
            | Reply::JobScan { .. }
            | Reply::JobScanAll { .. }
            | Reply::Ends(_)
            | Reply::Schedules(_)
    )
}

/// Such a reply with only what the user may see; `None` if it may see all.
#[cold]
pub(in crate::net) fn narrowed(reply: &Reply, user: &User, engine: &Engine) -> Option<Reply> {
    if user.may_read(b"*") {
        return None;
    }
    let sees = |id: &JobId| engine.queue_of(id).is_some_and(|queue| user.may_read(queue));
    Some(match reply {
        Reply::QueueScan { cursor, queues } => {
            Reply::QueueScan { cursor: *cursor, queues: those(queues, |queue| user.may_read(queue)) }
        }
        Reply::JobScan { cursor, jobs } => Reply::JobScan { cursor: *cursor, jobs: those(jobs, sees) },
        Reply::JobScanAll { cursor, jobs } => {
            Reply::JobScanAll { cursor: *cursor, jobs: those(jobs, |job| sees(&job.id)) }
        }
        Reply::Schedules(all) => Reply::Schedules(those(all, |one| sees_schedule(user, one))),
        Reply::Ends(ends) => Reply::Ends(ends.iter().map(|(id, end)| (*id, end_for(user, end))).collect()),
        _ => return None,
    })
}

/// Whether a user may read both the name and the queue of a schedule.
pub(in crate::net) fn sees_schedule(user: &User, details: &ScheduleDetails) -> bool {
    user.may_read(&details.name) && user.may_read(details.schedule.queue())
}

fn those<T: Clone>(all: &[T], keeps: impl Fn(&T) -> bool) -> Vec<T> {
    all.iter().filter(|one| keeps(one)).cloned().collect()
}

/// What WAITJOB tells a user. The trace may have come from another node since the request was judged.
fn end_for(user: &User, end: &JobEnd) -> JobEnd {
    let JobEnd::Ended(trace) = end else { return end.clone() };
    match trace.get(ENDED_IN) {
        Some(queue) if user.may_read(queue) => end.clone(),
        Some(_) => JobEnd::Unknown,
        // It may be the user's own job, which has left no trace.
        None => {
            let mut reason = Extras::NONE;
            reason.set(ENDED, trace.get(ENDED).unwrap_or_default());
            JobEnd::Ended(reason)
        }
    }
}
