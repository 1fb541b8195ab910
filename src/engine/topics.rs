//! Topics: queues to which others are bound (QBIND). A job that is added to a topic becomes one job in each bound queue.
//!
//! The job itself, the *parent*, never waits for a worker. It is copied as any other job, with the list of queues that were
//! bound when it was added. When it has its copies, the node that added it makes the jobs for these queues, and acknowledges the
//! parent. A node that hears of this acknowledgement makes its copies of those jobs from its copy of the parent. So
//! however many queues there are, the body travels once to each node.
//!
//! The IDs of the jobs follow from the parent's ID and the name of the queue. If the node dies in between, another holder
//! of the parent does the same a moment later, and what both have made is the same jobs. That moment is short, since nodes
//! remember only for a minute which jobs are over.

use std::sync::Arc;

use super::Engine;
use super::effect::Effects;
use super::job::{JobFlags, JobIndex, QueueId};
use super::life::{Cause, Draft, Due};
use super::policy::PolicyField;
use super::reply::{Refusal, Reply};
use super::request::{AddJob, JobState, Replication, TopicRequest};
use super::tenants::Usage;
use crate::types::extras::{MAX_TARGETS, PREPARED, Pairs, TARGETS};
use crate::types::value::Value as _;
use crate::types::{Body, Derivation, EndReason, Filter, Millis, Span32};

/// After what time without a sign of the node that added it another holder distributes a job.
const AGAIN_AFTER: Millis = Millis(2000);
/// Bodies from this length on lie in memory once for all jobs that were made of one.
const SHARED_FROM: usize = 64;

/// A queue that gets the jobs of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// Its name.
    pub queue: Box<[u8]>,
    /// Which jobs; all if there is none.
    pub filter: Option<Filter>,
}

/// What the name of a field begins with that binds a queue to a topic. The rest is the name of the queue, the value the filter.
pub(super) const BIND: &[u8] = b"bind/";

impl Binding {
    /// The binding that a field of the topic's policy says.
    pub(super) fn read(field: &[u8], value: &[u8]) -> Option<Binding> {
        let queue = field.strip_prefix(BIND)?.into();
        let filter = if value.is_empty() { None } else { Some(Filter::parse(value).ok()?) };
        Some(Binding { queue, filter })
    }
}

impl Engine {
    /// QBIND, QUNBIND and QBINDINGS.
    pub(super) fn topic(&mut self, request: TopicRequest<'_>, out: &mut Effects) -> Reply {
        match request {
            TopicRequest::Bind { topic, queue, filter } => {
                let field: Box<[u8]> = [BIND, queue].concat().into();
                let value: Box<[u8]> = filter.as_ref().map_or(&b""[..], Filter::text).into();
                let bytes: usize =
                    self.bindings_of(topic).iter().map(|binding| binding.queue.len() + 16).sum();
                let has_room = self.queues.policies.has_room(&field, &[(PolicyField::Pause, value.clone())]);
                if bytes + queue.len() + 16 > MAX_TARGETS || !has_room {
                    return Reply::Refused(Refusal::TooManyBindings);
                }
                self.change_policy(topic, vec![(field, Some(value))], out);
                self.store_policies(out);
                Reply::Ok
            }
            TopicRequest::Unbind { topic, queue } => {
                let field: Box<[u8]> = [BIND, queue].concat().into();
                let is_bound = self.queues.policies.fields_of(topic).contains(&field);
                if is_bound {
                    self.change_policy(topic, vec![(field, None)], out);
                    self.store_policies(out);
                }
                Reply::Int(i64::from(is_bound))
            }
            TopicRequest::List { topic } => {
                let rows = self.queues.policies.rows().into_iter();
                let rows = rows.filter(|row| topic.is_none_or(|topic| *row.queue == *topic));
                Reply::Words(
                    rows.filter_map(|row| {
                        let queue = row.field.strip_prefix(BIND)?.to_vec();
                        Some(vec![row.queue.to_vec(), queue, row.value?.into_vec()])
                    })
                    .collect(),
                )
            }
        }
    }

    fn bindings_of(&self, topic: &[u8]) -> Vec<Binding> {
        self.queues.policies.told(topic).bindings.clone()
    }

    /// Adds to a new job what its queue was told: how long its trace is kept, and to which queues it goes. Returns its retry time.
    #[cold]
    #[inline(never)]
    pub(super) fn add_by_policy(
        &mut self,
        request: &mut AddJob<'_>,
        name: Option<QueueId>,
        ttl: Millis,
        retry: Span32,
    ) -> Result<Span32, Refusal> {
        self.check_tenants(request.queue, Usage { jobs: 1, bytes: request.body.len() as u64 })?;
        self.charge_tenants(request.queue, 1);
        // The queue keeps its policy at hand, and with it the filters.
        let name = name.unwrap_or_else(|| self.queues.intern(request.queue));
        let policy = self.queues.open(name, self.now).policy.clone();
        policy.add_keep(&mut request.extras);
        if policy.bindings.is_empty() {
            return Ok(retry);
        }
        if retry.is_zero() {
            return Err(Refusal::TopicAtMostOnce);
        }
        let mut targets = Vec::new();
        for Binding { queue, filter } in &policy.bindings {
            if filter.as_ref().is_none_or(|filter| filter.admits(&request.extras)) {
                let told = self.policy_by_name(self.queues.find(queue), queue).retry;
                let retry = request.retry.or(told).filter(|retry| !retry.is_zero());
                let retry = retry.unwrap_or_else(|| super::add::default_retry(ttl));
                Pairs::push(&mut targets, (queue, &retry.show()));
            }
        }
        request.extras.set(TARGETS, &targets);
        Ok(Span32::new(AGAIN_AFTER))
    }

    /// A job should go to its queue that does not go there by itself: one for a topic, or one that is only prepared. False if
    /// nothing is done, since it is another reason that keeps it from being queued.
    #[cold]
    #[inline(never)]
    pub(super) fn queue_apart(&mut self, index: JobIndex, cause: Cause, out: &mut Effects) -> bool {
        let job = &self.jobs[index];
        if job.state != JobState::Active || !job.has_extras() {
            return false;
        }
        let extras = self.jobs.extras(job);
        if extras.get(PREPARED).is_some() {
            return self.queue_prepared(index, cause, out);
        }
        if extras.get(TARGETS).is_none() || cause == Cause::Nack {
            return false;
        }
        // The others may be about to do the same.
        let is_first = !job.flags.contains(JobFlags::ANNOUNCED);
        let jobs = self.make_jobs_of(index);
        // They make their copies when they hear of this, and only then know the jobs that are queued.
        self.ack_known(index, EndReason::Distributed, out);
        for job in jobs {
            if !is_first {
                self.jobs[job].flags.insert(JobFlags::ANNOUNCED);
            }
            if self.jobs[job].lacks_copies() {
                self.verify_copies_later(job);
            }
            self.queue(job, if is_first { Cause::First } else { Cause::Released }, out);
        }
        true
    }

    /// Whether a job is kept from its queue by what it has: nobody but [`Engine::queue_apart`] sets it free.
    pub(super) fn stands_apart(&self, index: JobIndex) -> bool {
        let extras = self.jobs.extras(&self.jobs[index]);
        extras.get(TARGETS).is_some() || extras.get(PREPARED).is_some()
    }

    /// Another node has made the jobs for the queues that were bound to a topic: this one makes its copies of them.
    #[cold]
    #[inline(never)]
    pub(super) fn copy_jobs_of(&mut self, index: JobIndex) {
        if self.jobs[index].state == JobState::Active && self.stands_apart(index) {
            for job in self.make_jobs_of(index) {
                self.jobs[job].flags.insert(JobFlags::ANNOUNCED);
                self.set_due(job, Due::Copied(Millis(0)));
            }
        }
    }

    /// Makes a job for each queue that gets one, unless there is one, or was. The caller says what they wait for.
    fn make_jobs_of(&mut self, index: JobIndex) -> Vec<JobIndex> {
        let job = &self.jobs[index];
        let extras = self.jobs.extras(job).for_another_job();
        let targets = self.jobs.extras(job).get(TARGETS).unwrap_or_default().to_vec();
        let body = match &job.body {
            Body::Small(bytes) if bytes.len() >= SHARED_FROM => Body::Shared(Arc::new(bytes.to_vec())),
            body => body.clone(),
        };
        let (parent, ctime, holders, confirmed) = (job.id, job.ctime, job.holders, job.confirmed);
        let (ttl, replicate) = (job.expires_at.since(self.now), u16::from(job.replicate));
        let mut jobs = Vec::new();
        for (queue, retry) in Pairs::new(&targets) {
            let id = parent.derive(Derivation::Topic, queue);
            if self.remembers(&id) {
                continue;
            }
            let mut draft = Draft {
                id: Some(id),
                holders,
                queue: self.queues.intern(queue),
                body: body.clone(),
                extras: extras.clone(),
                ttl,
                delay: Span32::ZERO,
                retry: Span32::parse(&[retry]).unwrap_or_else(|_| super::add::default_retry(ttl)),
                replicate,
                replicate_min: 1,
                replication: Replication::Sync,
                timeout: Millis(0),
                kept_here: true,
            };
            self.policy(draft.queue).add_keep(&mut draft.extras);
            let child = self.make(draft);
            let job = &mut self.jobs[child];
            job.ctime = ctime;
            job.confirmed = job.confirmed.union(confirmed.intersection(job.holders));
            jobs.push(child);
        }
        jobs
    }
}
