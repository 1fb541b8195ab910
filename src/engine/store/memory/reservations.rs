//! Memory that a job will need later, counted from its creation on.
//!
//! A node cannot refuse the end of a job or its fan-out. So a job whose outcome is retained, or that will become one job for
//! each bound queue, counts with the size of what it becomes, and producers are refused in time.

use super::bodies::{SHARED_FROM, may_be_derived};
use super::meter::{Cost, Purpose};
use crate::engine::api::policy::Policy;
use crate::engine::api::reply::Refusal;
use crate::engine::api::request::AddJob;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::heap::block_bytes;
use crate::engine::store::job::Job;
use crate::engine::store::job_table::groups::GROUPED_JOB_BYTES;
use crate::engine::store::outcomes::OUTCOME_BYTES;
use crate::engine::store::phase::Phase;
use crate::engine::store::policy::map::Bindings;
use crate::engine::store::retained::RETAINED_BYTES;
use crate::engine::store::tenants::{Usage, record_bytes};
use crate::types::Extras;
use crate::types::extras::{
    ATTRIBUTES, DEAD_LETTER, GROUP, HISTORY, KEEP, KEY, LAST_ERROR, Pairs, TARGETS, WINDOW,
};

/// An outcome's end reason, time and queue tag.
const OUTCOME_LIST_BYTES: usize = 56;
/// The entry of an outcome in the index of keys.
const TAKEN_KEY_BYTES: usize = 64;

impl Store {
    /// Reserves what a job that is new in the table will need. The job has extras.
    pub(crate) fn reserve_memory_for(&mut self, index: JobIndex) {
        let (job, extras) = (&self.jobs[index], self.jobs.extras_at(index));
        let (mut has_outcome, mut has_targets) = (false, false);
        for (tag, _) in extras.iter() {
            has_outcome |= tag == KEEP || tag == WINDOW || tag == crate::types::extras::REPEATABLE;
            has_targets |= tag == TARGETS;
        }
        // What follows from a job with a spilled body gets its reference.
        let (mut bytes, body) = (0, job.body().bytes().map_or(0, <[u8]>::len));
        if has_outcome {
            let retains_body = self.policy(job.queue).keep_body;
            // A retained body is a copy, also of a body that other jobs share.
            let is_shared = may_be_derived(job) && extras.get(KEY).is_none();
            let copied = if is_shared { body } else { 0 };
            bytes += growth_at_end(self.queues.name(job.queue), extras, retains_body.then_some(copied));
        }
        if has_targets && (!job.delay().is_zero() || job.phase == Phase::Prepared) {
            bytes += self.fan_out_bytes(extras, body);
        } else if has_targets {
            // It waits only for its replicas, so the policies of the bound queues are not worth looking up.
            bytes += fan_out_bytes(extras, body, |_| None);
        }
        if bytes > 0 {
            self.jobs.reserve(index, bytes);
        }
    }

    /// Refuses a batch or a job for a topic that would take the node far beyond its limit in one step.
    #[cold]
    #[inline(never)]
    pub(crate) fn check_memory_for(&self, extras: &Extras<'_>, added: Usage) -> Result<(), Refusal> {
        let (jobs, max) = (added.jobs as usize, self.rt.settings.maxmemory);
        if max == 0 || (jobs <= 1 && extras.get(TARGETS).is_none()) {
            return Ok(());
        }
        // Bound jobs share their body, but their records do not.
        let bound_queues = extras.get(TARGETS).map_or(0, |targets| Pairs::new(targets).count());
        if self.exceeds_log_limit(bound_queues * added.bytes as usize) {
            return Err(Refusal::FanOutTooLarge);
        }
        self.check_with_fan_out(extras, added, |fan_out| {
            let records = Cost::records(jobs * (fan_out + Job::FIXED_BYTES + inherited_bytes(extras)));
            self.check_node(Purpose::Jobs, Cost { payload: added.bytes, ..records })
        })
    }

    /// Whether the tenants of a queue have room for the records of new jobs, for their fan-out, and for the queue if it is new.
    /// The tenants that `source` belongs to pay for the fan-out alone.
    #[cold]
    #[inline(never)]
    pub(crate) fn check_tenants_for_records(
        &self,
        policy: &Policy,
        job: &AddJob<'_>,
        added: Usage,
        source: Option<JobIndex>,
    ) -> Result<(), Refusal> {
        if policy.tenants.is_empty() {
            return Ok(());
        }
        let (jobs, before) = (added.jobs as usize, source.map(|source| self.policy(self.jobs[source].queue)));
        let has_outcome = [KEEP, WINDOW].into_iter().any(|tag| job.extras.get(tag).is_some());
        let outcome = if has_outcome { growth_at_end(job.queue, &job.extras, None) } else { 0 };
        let queue = self.queues.find(job.queue).map_or(Cost::queue(job.queue), |_| Cost::NONE);
        let record = record_bytes(&job.extras) + outcome;
        self.check_with_fan_out(&job.extras, added, |fan_out| {
            policy.tenants.iter().try_for_each(|tenant| {
                let cost = match before.as_ref().is_some_and(|before| before.tenants.contains(tenant)) {
                    true => Cost::records(jobs * fan_out),
                    false => Cost { queues: queue.queues, ..Cost::records(jobs * (record + fan_out)) },
                };
                self.check_tenant(tenant, Purpose::Jobs, cost)
            })
        })
    }

    /// Whether a successor of `source` may fan out in a topic now. No producer has reserved room for that.
    #[cold]
    pub(crate) fn check_room_to_fan_out(&self, topic: &[u8], source: JobIndex) -> Result<(), Refusal> {
        let copies = self.bindings_of(topic);
        if copies <= 1 {
            return Ok(());
        }
        let (job, extras) = (&self.jobs[source], self.jobs.extras_at(source));
        let (body, record) =
            (job.body().bytes().map_or(0, <[u8]>::len), Job::FIXED_BYTES + inherited_bytes(extras));
        if !self.disk.allows_successor(self.logged_by_fan_out(topic, source)) {
            return Err(Refusal::DiskLow);
        }
        let records =
            Cost::records(copies * (record + if body < SHARED_FROM { block_bytes(body) } else { 0 }));
        // A tenant pays for each bound job's body and attributes, but only once that job exists.
        let cost = Cost { jobs: 1, payload: 1, ..records };
        self.check_room(Purpose::Note, &self.policy_by_name(self.queues.find(topic), topic), cost)
    }

    /// Each bound job is in the log and in the next base, and needs the records of its end.
    pub(crate) fn logged_by_fan_out(&self, topic: &[u8], source: JobIndex) -> usize {
        3 * self.bindings_of(topic) * self.record_len(source)
    }

    fn bindings_of(&self, topic: &[u8]) -> usize {
        self.queues.policies.bindings(topic).map(Bindings::count).sum()
    }

    /// Runs a check with the bytes of one job's fan-out. It tries their upper bound first, which needs no look at the bound queues.
    fn check_with_fan_out(
        &self,
        extras: &Extras<'_>,
        added: Usage,
        check: impl Fn(usize) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let body = (added.bytes / added.jobs.max(1)) as usize;
        check(fan_out_bytes(extras, body, |_| Some(true)))
            .or_else(|_| check(self.fan_out_bytes(extras, body)))
    }

    /// Bytes of the jobs that a job with these extras and this length of body becomes in its bound queues.
    fn fan_out_bytes(&self, extras: &Extras<'_>, body: usize) -> usize {
        let is_kept = extras.get(KEEP).is_some();
        fan_out_bytes(extras, body, |queue| {
            let policy = self.policy_by_name(self.queues.find(queue), queue);
            (is_kept || !policy.keep.is_zero()).then_some(policy.keep_body)
        })
    }
}

/// The same, where `keeps_body` tells for a queue whose jobs leave outcomes whether those have the body.
fn fan_out_bytes(extras: &Extras<'_>, body: usize, keeps_body: impl Fn(&[u8]) -> Option<bool>) -> usize {
    let copied = if body < SHARED_FROM { block_bytes(body) } else { 0 };
    let (each, shared) = (Job::FIXED_BYTES + copied + inherited_bytes(extras), body - copied.min(body));
    let of_queue = |(queue, _)| {
        each + keeps_body(queue).map_or(0, |keeps| growth_at_end(queue, extras, keeps.then_some(shared)))
    };
    Pairs::new(extras.get(TARGETS).unwrap_or_default()).map(of_queue).sum()
}

/// Bytes of the extras that each job of a batch or a fan-out has for itself.
fn inherited_bytes(extras: &Extras<'_>) -> usize {
    let texts = [ATTRIBUTES, DEAD_LETTER, LAST_ERROR, HISTORY].into_iter().filter_map(|tag| extras.get(tag));
    let group = extras.get(GROUP).map_or(0, |group| group.len() + GROUPED_JOB_BYTES);
    let values = texts.map(<[u8]>::len).sum::<usize>() + group;
    if values == 0 {
        return 0;
    }
    size_of::<Extras<'_>>() + block_bytes(values + 48)
}

/// By how much an outcome is larger than its job. `retained` is the part of a retained body that the job's end does not free.
fn growth_at_end(queue: &[u8], extras: &Extras<'_>, retained: Option<usize>) -> usize {
    let key = extras.get(WINDOW).map_or(0, |_| TAKEN_KEY_BYTES);
    let body = retained.map_or(0, |body| RETAINED_BYTES + queue.len() + body);
    OUTCOME_BYTES + OUTCOME_LIST_BYTES + queue.len() + key + body - Job::FIXED_BYTES
}
