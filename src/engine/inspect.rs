//! Looking without touching: SHOW, QLEN, QPEEK, QSTAT.

use super::effect::Effects;
use super::job::Job;
use super::reply::{JobDetails, QueueDetails, Reply};
use super::request::{JobState, With};
use super::{Engine, life};
use crate::types::{JobId, Millis, NodeId, NodeSet};

impl Engine {
    /// SHOW. Who has the job, those know who know the connections.
    pub(super) fn show_with_worker(&self, id: Option<JobId>) -> Reply {
        match self.show(id) {
            Reply::Job(job) => Reply::JobAndWorker(job),
            other => other,
        }
    }

    pub(super) fn show(&self, id: Option<JobId>) -> Reply {
        let Some(id) = id else { return Reply::NoSuchJob };
        match (self.traces.get(&id), self.jobs.find(&id)) {
            (Some(trace), _) => Reply::Job(Box::new(self.trace_details(id, trace))),
            (None, Some(index)) => Reply::Job(Box::new(self.job_details(&self.jobs[index]))),
            (None, None) => Reply::NoSuchJob,
        }
    }

    pub(super) fn job_details(&self, job: &Job) -> JobDetails {
        let queue = self.queue_name_of(job);
        let next_requeue = life::time_to_requeue(job, self.now);
        let life = job.expires_at.since(self.now);
        // RC1 forgets who keeps a copy once there are enough.
        let collects = matches!(job.state, JobState::WaitReplication | JobState::Acked);
        let confirmed = if collects { job.confirmed } else { NodeSet::EMPTY };
        JobDetails {
            id: job.id,
            state: job.state,
            replicate: u16::from(job.replicate),
            ttl: life,
            ctime: job.ctime,
            delay: job.delay.millis(),
            retry: job.retry.millis(),
            nacks: job.nacks,
            additional_deliveries: job.additional_deliveries,
            nodes_delivered: self.node_ids(job.holders),
            nodes_confirmed: self.node_ids(confirmed),
            next_requeue,
            next_awake: Some(next_requeue.map_or(life, |requeue| requeue.min(life))),
            body: queue.is_some().then(|| job.body.clone()),
            extras: self.jobs.extras(job).clone(),
            in_flight: job.is_in_flight(),
            queue: queue.map(Into::into),
        }
    }

    /// The identities of a set of nodes.
    fn node_ids(&self, nodes: NodeSet) -> Vec<NodeId> {
        nodes.iter().map(|node| self.nodes.id(node)).collect()
    }

    pub(super) fn queue_len(&self, name: &[u8]) -> Reply {
        Reply::Int(self.queues.find_queue(name).map_or(0, |(_, queue)| queue.len() as i64))
    }

    pub(super) fn peek(&self, name: &[u8], count: i64, out: &mut Effects) -> Reply {
        let mark = out.rows_mark();
        if let Some((_, queue)) = self.queues.find_queue(name) {
            let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
            let mut show = |index| {
                let job: &Job = &self.jobs[index];
                debug_assert_eq!(job.state, JobState::Queued);
                let counters = (job.nacks, job.additional_deliveries);
                out.add_row(job.id, name, &job.body, counters, self.jobs.extras(job));
            };
            if count >= 0 {
                queue.iter(&self.jobs).take(wanted).for_each(&mut show);
            } else {
                queue.iter_rev(&self.jobs).take(wanted).for_each(&mut show);
            }
        }
        Reply::Jobs { rows: out.rows_since(mark), with: With::default() }
    }

    pub(super) fn queue_stat(&self, name: &[u8]) -> Reply {
        let Some((id, queue)) = self.queues.find_queue(name) else { return Reply::NoSuchQueue };
        let traffic = queue.traffic.as_ref();
        let import_rate = traffic.map_or(0, |traffic| traffic.import_rate(self.now));
        let import_from = traffic.map_or(NodeSet::EMPTY, |traffic| traffic.provider_set(self.now));
        // Who was forgotten meanwhile may have no row any more.
        let import_from = self.node_ids(import_from.intersection(self.nodes.members()));
        Reply::Queue(Box::new(QueueDetails {
            name: name.into(),
            len: queue.len() as u64,
            age: self.now.since(queue.created),
            idle: self.now.since(queue.last_access),
            blocked: u64::from(queue.line.len()),
            import_from,
            import_rate,
            jobs_in: queue.jobs_in,
            jobs_out: queue.jobs_out,
            pause: queue.policy.pause,
            oldest: self.oldest_in(queue).map_or(Millis(0), |created| self.now.since(created)),
            in_flight: u64::from(self.queues.in_flight(id)),
            ended: queue.ended(),
            comings: queue.comings(),
            moved: queue.moved(),
            held_by: queue.held_by(),
            groups: queue.holdups().groups,
        }))
    }
}
