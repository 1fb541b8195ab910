//! Builds the details that SHOW reports for a job or its outcome.

use crate::engine::api::reply::JobDetails;
use crate::engine::api::{JobBody, JobState, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Job;
use crate::engine::store::job_fields::NewJob;
use crate::engine::store::lifecycle::due::time_to_requeue;
use crate::engine::store::outcomes::Outcome;
use crate::types::extras::HISTORY;
use crate::types::{Ctime, Extras, JobId, NodeId, NodeSet};

impl Local {
    pub(crate) fn show(&self, id: Option<JobId>) -> Reply {
        let Some(id) = id else { return Reply::NoSuchJob };
        match (self.store.outcomes.get(&id), self.store.jobs.find(&id)) {
            (Some(outcome), _) => Reply::Job(Box::new(self.outcome_details(id, outcome))),
            (None, Some(index)) => Reply::Job(Box::new(self.job_details(&self.store.jobs[index]))),
            (None, None) => Reply::NoSuchJob,
        }
    }

    /// Returns the details of a job. A spilled body is left out, and `JobTable::request_bodies_for_reply` requests it.
    pub(crate) fn job_details(&self, job: &Job) -> JobDetails {
        self.job_details_with(job, self.store.jobs.extras(job).without(HISTORY).to_static())
    }

    /// Like [`Local::job_details`], with these extras in place of the job's.
    pub(crate) fn job_details_with(&self, job: &Job, mut extras: Extras<'static>) -> JobDetails {
        let queue = self.store.queues.name_of(job);
        queue.into_iter().for_each(|queue| self.store.show_retry_rules(queue, &mut extras));
        let next_requeue = time_to_requeue(job, self.store.now);
        let remaining_ttl = job.expires_at().since(self.store.now);
        // Disque 1.0-rc1 reports confirmations only while it collects them.
        let awaits_confirmations = matches!(job.state(), JobState::WaitReplication | JobState::Acked);
        let confirmed = if awaits_confirmations { job.replicas().confirmed() } else { NodeSet::EMPTY };
        JobDetails {
            id: job.id,
            state: job.state(),
            replicate: u16::from(self.replicas_wanted(job)),
            ttl: remaining_ttl,
            ctime: job.ctime,
            delay: job.delay().millis(),
            retry: job.retry().millis(),
            nacks: job.nacks(),
            additional_deliveries: job.additional_deliveries(),
            nodes_delivered: self.node_ids(job.holders()),
            nodes_confirmed: self.node_ids(confirmed),
            next_requeue,
            next_awake: Some(next_requeue.map_or(remaining_ttl, |requeue| requeue.min(remaining_ttl))),
            body: queue.and_then(|_| job.body().to_body()),
            extras,
            in_flight: job.is_in_flight(),
            queue: queue.map(Into::into),
        }
    }

    /// Returns the IDs of a set of nodes.
    pub(crate) fn node_ids(&self, nodes: NodeSet) -> Vec<NodeId> {
        nodes.iter().map(|node| self.nodes.id(node)).collect()
    }

    /// Returns the details of an ended job from its outcome.
    pub(crate) fn outcome_details(&self, id: JobId, outcome: &Outcome) -> JobDetails {
        // An empty job supplies the fields that an outcome does not have.
        let job = NewJob::plain(id, Ctime::default(), QueueId::NONE, JobBody::copied(b"")).alone();
        JobDetails {
            state: JobState::Acked,
            ttl: outcome.until.since(self.store.now),
            nodes_delivered: Vec::new(),
            next_awake: Some(outcome.until.since(self.store.now)),
            extras: outcome.extras.clone(),
            ..self.job_details(&job)
        }
    }
}
