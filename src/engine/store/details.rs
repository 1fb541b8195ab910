//! Jobs and outcomes as SHOW reports them.

use super::Store;
use super::job::Job;
use super::job_fields::NewJob;
use super::lifecycle::due::time_to_requeue;
use super::outcomes::Outcome;
use super::queue::Queue;
use crate::engine::api::body::JobBody;
use crate::engine::api::reply::{JobDetails, Reply};
use crate::engine::api::request::states::JobState;
use crate::engine::runtime::handles::{JobIndex, QueueId};
use crate::types::extras::{ENDED_IN, FIRST_DELAY, HISTORY};
use crate::types::{ArgList, Ctime, JobId, Millis, NodeId, NodeSet, UnixMillis};

impl Store {
    /// The queue name of a job, which is absent only in the record of an unknown job's acknowledgement.
    pub(crate) fn queue_name_of(&self, job: &Job) -> Option<&[u8]> {
        (job.queue != QueueId::NONE).then(|| self.queues.name(job.queue))
    }

    /// The queue of a job or of its outcome.
    pub(crate) fn queue_of(&self, id: &JobId) -> Option<&[u8]> {
        let of_job = self.jobs.find(id).and_then(|index| self.queue_name_of(&self.jobs[index]));
        of_job.or_else(|| self.outcomes.get(id)?.extras.get(ENDED_IN))
    }

    pub(crate) fn show(&self, id: Option<JobId>) -> Reply {
        let Some(id) = id else { return Reply::NoSuchJob };
        match (self.outcomes.get(&id), self.jobs.find(&id)) {
            (Some(outcome), _) => Reply::Job(Box::new(self.outcome_details(id, outcome))),
            (None, Some(index)) => Reply::Job(Box::new(self.job_details(&self.jobs[index]))),
            (None, None) => Reply::NoSuchJob,
        }
    }

    /// Without the body if that is spilled: see [`Store::show_bodies`].
    pub(crate) fn job_details(&self, job: &Job) -> JobDetails {
        let queue = self.queue_name_of(job);
        let next_requeue = time_to_requeue(job, self.rt.now);
        let life = job.expires_at().since(self.rt.now);
        // RC1 forgets who keeps a copy once there are enough.
        let collects = matches!(job.state(), JobState::WaitReplication | JobState::Acked);
        let confirmed = if collects { job.replicas().confirmed() } else { NodeSet::EMPTY };
        JobDetails {
            id: job.id,
            state: job.state(),
            replicate: u16::from(job.replicate()),
            ttl: life,
            ctime: job.ctime,
            delay: job.delay().millis(),
            retry: job.retry().millis(),
            nacks: job.nacks(),
            additional_deliveries: job.additional_deliveries(),
            nodes_delivered: self.node_ids(job.holders()),
            nodes_confirmed: self.node_ids(confirmed),
            next_requeue,
            next_awake: Some(next_requeue.map_or(life, |requeue| requeue.min(life))),
            body: queue.and_then(|_| job.body().to_body()),
            extras: self.jobs.extras(job).without(HISTORY).to_static(),
            in_flight: job.is_in_flight(),
            queue: queue.map(Into::into),
        }
    }

    /// The identities of a set of nodes.
    pub(crate) fn node_ids(&self, nodes: NodeSet) -> Vec<NodeId> {
        nodes.iter().map(|node| self.nodes.id(node)).collect()
    }

    /// A job that is over, as SHOW tells it.
    pub(crate) fn outcome_details(&self, id: JobId, outcome: &Outcome) -> JobDetails {
        let job = NewJob::plain(id, Ctime::default(), QueueId::NONE, JobBody::copied(b"")).alone();
        JobDetails {
            state: JobState::Acked,
            ttl: outcome.until.since(self.rt.now),
            nodes_delivered: Vec::new(),
            next_awake: Some(outcome.until.since(self.rt.now)),
            extras: outcome.extras.clone(),
            ..self.job_details(&job)
        }
    }

    /// Since when the job of a queue waits that has waited longest. A delay is no waiting.
    pub(crate) fn oldest_in(&self, queue: &Queue) -> Option<UnixMillis> {
        /// Jobs stand in the order of their creation, so one that was delayed may hide older ones.
        const MOST_EXAMINED: usize = 100;
        let due = |index: JobIndex| self.jobs[index].ctime.millis() + self.first_delay(index);
        let first = queue.oldest(&self.jobs)?;
        let most = if self.first_delay(first) == Millis(0) { 1 } else { MOST_EXAMINED };
        queue.oldest_while(&self.jobs, most, |_| true).into_iter().chain([first]).map(due).min()
    }

    /// The delay as the producer gave it. A replica that was made later has only the rest in its own field.
    pub(crate) fn first_delay(&self, index: JobIndex) -> Millis {
        self.jobs.extras_at(index).number(FIRST_DELAY).map_or(self.jobs[index].delay().millis(), Millis)
    }
}

/// The IDs of a list that a job can have.
pub(crate) fn job_ids(list: ArgList<'_>) -> impl Iterator<Item = JobId> {
    list.iter().filter_map(|text| JobId::parse(text).ok())
}
