//! Builds this node's views of a job and its successors, and converts views from and to their form on the bus.

use super::super::dashboard::{part_of, shown_part};
use super::super::inspect::show_with_history;
use crate::engine::admission::unique::show::{details_of_image, image_of_details};
use crate::engine::api::reply::JobDetails;
use crate::engine::api::request::states::ActiveJob;
use crate::engine::api::{Effects, Reply};
use crate::engine::local::Local;
use crate::engine::store::outcomes::Outcome;
use crate::engine::store::{Job, Phase, Store};
use crate::types::extras::{
    AFTER, DEAD_LETTER, ENDED, ENDED_AT, ENDED_IN, HAS_MEMBERS, MEMBERS, PREPARED, REDRIVEN, RETAINED,
    SPILLED, SUCCESSOR, Tag,
};
use crate::types::job_view::{Detail, JobStatus, JobView, WorkerFacts};
use crate::types::ownership::Stage;
use crate::types::{Body, EndReason, Extras, JobId, NodeId, after, callback};

/// The longest body that a node sends with its view. Many clients that poll for large jobs would otherwise fill the links.
const MAX_SENT_BODY: usize = 16 << 10;

/// What one node knows about a job or its outcome.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) node: NodeId,
    pub(super) details: JobDetails,
    pub(super) status: JobStatus,
    pub(super) owner: Option<NodeId>,
    term: u32,
    pub(super) worker: Option<WorkerFacts>,
}

impl View {
    pub(super) fn has_ended(&self) -> bool {
        self.details.extras.get(ENDED).is_some()
    }

    pub(super) fn is_dead(&self) -> bool {
        self.details.extras.get(ENDED) == Some(EndReason::Dead.word().as_bytes())
    }

    /// Whether a redrive may have made the job. A redriven job and its outcome have the extra `REDRIVEN`. An ended job
    /// without an outcome, and so without `ENDED_AT`, has lost its extras, and may have had it.
    pub(super) fn may_be_redriven(&self) -> bool {
        self.details.extras.get(REDRIVEN).is_some()
            || self.has_ended() && self.details.extras.get(ENDED_AT).is_none()
    }

    /// Whether no other node can know better.
    pub(super) fn is_conclusive(&self) -> bool {
        self.has_ended() || self.owner == Some(self.node)
    }

    /// Returns a key by which the better of two views of a job is the greater. An end beats an unfinished state. Any
    /// other end beats `dead`, because a worker can still complete a dead-lettered job. Then the later term wins.
    pub(super) fn rank(&self) -> impl Ord {
        let ending = (self.has_ended(), !self.is_dead(), self.details.extras.get(SUCCESSOR).is_some());
        (ending, self.term, self.is_conclusive(), self.queue().is_some())
    }

    pub(super) fn queue(&self) -> Option<&[u8]> {
        self.details.queue.as_deref().or(self.details.extras.get(ENDED_IN))
    }

    /// Converts a view of this node. If its body is on disk, the message waits until that has been read.
    pub(super) fn into_wire(self, store: &Store, detail: Detail, out: &mut Effects) -> JobView<'static> {
        let View { mut details, status, owner, term, worker, .. } = self;
        let (next_requeue, lacks_body) = (
            details.next_requeue,
            detail != Detail::Whole || job_with_long_body(store, &details.id).is_some(),
        );
        if lacks_body {
            details.body = Some(Body::copied(b""));
        }
        let job = image_of_details(store, details, out);
        JobView { job, lacks_body, status, owner, term, next_requeue, worker }
    }

    pub(super) fn from_wire(store: &Store, node: NodeId, view: JobView<'_>) -> View {
        let JobView { job, lacks_body, status, owner, term, next_requeue, worker } = view;
        let mut details = details_of_image(store, &job);
        if lacks_body {
            // A spilled body stays `None` here, and is read for the reply.
            details.body =
                details.body.and(job_with_long_body(store, &job.id).and_then(|own| own.body().to_body()));
        }
        let details = JobDetails {
            queue: (!job.queue.is_empty() || details.queue.is_some()).then(|| job.queue.into()),
            next_requeue,
            next_awake: Some(next_requeue.map_or(details.ttl, |requeue| requeue.min(details.ttl))),
            in_flight: status == JobStatus::Running && owner == Some(node),
            ..details
        };
        View { node, details, status, owner, term, worker }
    }
}

fn job_with_long_body<'a>(store: &'a Store, id: &JobId) -> Option<&'a Job> {
    store.jobs.find(id).map(|index| &store.jobs[index]).filter(|job| job.body().len() > MAX_SENT_BODY)
}

/// Returns the IDs that are looked up together: the job's and its dead letter's, and with `follows` those of three redrives.
/// Jobs and dead letters alternate.
pub(super) fn chain(first: JobId, follows: bool) -> impl Iterator<Item = JobId> {
    std::iter::once(first).chain(first.later_ids().take(if follows { usize::MAX } else { 1 }))
}

/// Returns this node's views of a chain, up to the first that is unfinished. Only a dead job has a chain.
pub(super) fn local_views(local: &Local, first: JobId, follows: bool, detail: Detail) -> Vec<View> {
    let mut views = Vec::new();
    for view in chain(first, follows).filter_map(|id| local_view(local, id, detail)) {
        let is_last = !view.has_ended() || view.details.id == first && !view.is_dead();
        views.push(view);
        if is_last {
            break;
        }
    }
    views
}

fn local_view(local: &Local, id: JobId, detail: Detail) -> Option<View> {
    let mut details = details_of(local, id, detail)?;
    let (store, node) = (&local.store, local.nodes.me());
    if details.extras.get(ENDED).is_none() {
        // A record without a queue only passes on an ACKJOB or a CANCEL, of a job that may not exist.
        let index = store.jobs.find(&id).filter(|_| details.queue.is_some())?;
        let job = &store.jobs[index];
        let Some(outcome) = store.jobs.implied_outcome(index) else {
            let (status, owner) = (status_of(store, job), owner_of(local, job));
            return Some(View { node, details, status, owner, term: job.term(), worker: None });
        };
        details.extras.set(ENDED, outcome.get(ENDED)?);
        details.body = None;
    }
    details.extras.remove(RETAINED);
    details.extras.remove(SPILLED);
    let status = JobStatus::after_end(details.extras.get(ENDED)?);
    Some(View { node, details, status, owner: None, term: 0, worker: None })
}

/// Returns the details of a job or its outcome. Copies no extra that is not wanted, since a list of members is long.
fn details_of(local: &Local, id: JobId, detail: Detail) -> Option<JobDetails> {
    const OF_FATE: [Tag; 7] = [ENDED, ENDED_AT, ENDED_IN, DEAD_LETTER, PREPARED, REDRIVEN, SUCCESSOR];
    let is_wanted = |(tag, _): &(Tag, &[u8])| match detail {
        Detail::Fate => OF_FATE.contains(tag),
        _ => ![AFTER, MEMBERS, RETAINED].contains(tag),
    };
    let wanted = |extras: &Extras<'_>| Extras::of(&Vec::from_iter(extras.iter().filter(is_wanted)));
    if detail == Detail::Whole {
        let Reply::Job(details) = show_with_history(local, Some(id)) else { return None };
        return Some(*details);
    }
    if let Some(Outcome { until, extras }) = local.store.outcomes.get(&id) {
        let mut shown = wanted(extras);
        if extras.get(MEMBERS).is_some() {
            shown.set(HAS_MEMBERS, &[0]);
        }
        return Some(local.outcome_details(id, &Outcome { until: *until, extras: shown }));
    }
    let job = local.store.jobs.by_id(&id)?;
    let (all, body) = (local.store.jobs.extras(job), job.body().bytes().unwrap_or_default());
    let mut extras = wanted(all);
    // A package before 0.14.0 may have named the members only in the callback's body.
    let listed = || callback::members_of(body).map(|(_, id)| id);
    match (detail, after::list(all)) {
        (Detail::Brief, list) if list.is_some() || listed().next().is_some() => extras.set(MEMBERS, b""),
        (Detail::WithMembers, Some(list)) => extras.set(MEMBERS, list),
        (Detail::WithMembers, None) if listed().nth(after::MAX_MEMBERS).is_none() => {
            after::set_members(&mut extras, &Vec::from_iter(listed()))
        }
        _ => {}
    }
    Some(local.job_details_with(job, extras))
}

/// Returns the status of an unfinished job. That of a replica may be out of date.
fn status_of(store: &Store, job: &Job) -> JobStatus {
    match shown_part(store, job, part_of(store, job)) {
        _ if job.phase == Phase::Prepared => JobStatus::Prepared,
        // An at-most-once job is in this phase on its way to the queue of another node.
        _ if job.phase == Phase::Delayed && job.stage() == Stage::Waiting => JobStatus::Waiting,
        Some(ActiveJob::Working) => JobStatus::Running,
        Some(ActiveJob::Delayed) => JobStatus::Delayed,
        Some(ActiveJob::Retrying) => JobStatus::Retrying,
        None => JobStatus::Waiting,
    }
}

/// Returns the node that knows the status of an unfinished job, if this one can tell. RC1 holders do not agree on an owner.
fn owner_of(local: &Local, job: &Job) -> Option<NodeId> {
    let has_rc1_holders = !job.holders().intersection(local.nodes.rc1_members()).is_empty();
    match job.phase {
        Phase::Queued | Phase::Leased | Phase::Replicating => Some(local.nodes.me()),
        _ if has_rc1_holders || job.is_contested() => None,
        _ => job.owner().map(|owner| local.nodes.id(owner)),
    }
}
