//! QPURGE: ends all jobs of a queue that exist now.
//!
//! It stores a timestamp in the queue's policy, and all jobs created up to that time count as ended. Policies reach
//! every node, including those that are down or join later, so no node can bring a purged job back. With WHERE, the
//! timestamp is stored in a separate field whose name ends with the filter.
//!
//! Each node removes its own replicas: a bounded number of queued ones at once, the others in a pass over all jobs.
//! Until that pass ends, the queue checks each job before delivering it (`store/queue/purging.rs`). If queued jobs are
//! left to the pass, the client's reply waits for it.
//!
//! For a client's QPURGE, `purge_guard.rs` calls `purge` and then `reply_when_purged`. Storing the policy emits an event,
//! which calls `queues_were_purged` in the same step of the engine. A purge that arrives from another node causes only
//! that event. Background work then calls `continue_purging`. `purge_retirement.rs` sends the reply, and drops the
//! purge when all nodes have applied it.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};

use crate::engine::api::policy::purge::{KEYS_RELEASED, PURGED_WHERE, PURGED_WHERE_TEXT, was_purged};
use crate::engine::api::{ClientId, Effects, Hold, PolicyField};
use crate::engine::features::qconf::publish;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::{JobScan, Queue, Store};
use crate::types::extras::{Pairs, TARGETS};
use crate::types::value::Value as _;
use crate::types::{Filter, JobId, UnixMillis};

/// How many jobs one step ends at most, and how many queues it releases.
const MOST_AT_ONCE: usize = 1024;
/// The approximate limit on filter evaluations in one step. A queue may have thousands of purges, and an old job is
/// checked against all of them.
const FILTERS_AT_ONCE: usize = 32 * MOST_AT_ONCE;

/// The passes that end purged jobs. Each has a number; a purge is complete when a pass that began after it has ended.
#[derive(Debug, Default)]
pub(crate) struct Purges {
    scan: JobScan,
    /// The number of the last pass that has begun. `needed` is the number of the last pass that must run.
    begun: u64,
    needed: u64,
    /// The queues and clients that wait for the end of a pass, in the order of the passes.
    queues: VecDeque<(u64, QueueId)>,
    clients: VecDeque<(u64, ClientId)>,
    /// The client whose QPURGE is carried out in this step.
    requester: Option<ClientId>,
    /// The filter of that QPURGE. It is the only one that this step has to apply.
    filter: Option<Box<Filter>>,
    /// How many queued jobs have been looked at since the last run of background work or QPURGE.
    examined: usize,
    /// The earliest time of the purges that the running pass applies. Earlier passes have applied the others.
    earliest: Option<UnixMillis>,
    /// The clients whose QPURGE is done, but not answered yet.
    finished: Vec<ClientId>,
    /// For each queue, when the oldest topic job that will fan out into it was created, as the last pass has found.
    oldest_topic_jobs: OldestTopicJobs,
    /// The same, for the running pass.
    found_topic_jobs: OldestTopicJobs,
}

type OldestTopicJobs = BTreeMap<Box<[u8]>, UnixMillis>;

impl Purges {
    pub(crate) fn has_work(&self) -> bool {
        self.scan.is_running() || self.needed > self.begun || !self.queues.is_empty()
    }

    /// Has a pass run that begins after now. A running pass may already have visited the jobs that matter.
    pub(crate) fn request_pass(&mut self, store: &mut Store) {
        self.needed = self.begun + 1;
        store.agenda.work_by(store.now);
    }

    pub(crate) fn take_finished(&mut self) -> Vec<ClientId> {
        std::mem::take(&mut self.finished)
    }

    pub(super) fn oldest_topic_jobs(&self) -> &OldestTopicJobs {
        &self.oldest_topic_jobs
    }

    /// Remembers the blocked client whose purge was just stored, so that it is answered when the purged jobs have left
    /// this node's queues.
    pub(crate) fn reply_when_purged(&mut self, client: ClientId, filter: Option<Box<Filter>>) {
        (self.requester, self.filter, self.examined) = (Some(client), filter, 0);
    }

    /// Ends the jobs of the queues that match `name`, after a purge on this or another node.
    pub(crate) fn queues_were_purged(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        name: &[u8],
        out: &mut Effects,
    ) {
        self.request_pass(&mut local.store);
        local.store.purge_outcomes(name);
        // If many queues match, the policy sweep reports each of them later, to `queue_was_purged`.
        let mut has_backlog = local.store.queues.needs_sweep(name);
        for queue in if has_backlog { Vec::new() } else { local.store.queues.matching(name) } {
            has_backlog |= self.purge_queue(local, replicator, queue, out);
        }
        self.filter = None;
        match self.requester.take() {
            Some(client) if has_backlog => self.clients.push_back((self.needed, client)),
            Some(client) => self.finished.push(client),
            None => {}
        }
    }

    /// Ends the purged jobs of one of the many queues that match a wildcard purge.
    pub(crate) fn queue_was_purged(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        queue: QueueId,
        out: &mut Effects,
    ) {
        if local.store.queues.slot(queue.0 as usize).is_none() {
            return;
        }
        // The sweep has made the queue check its jobs until pass `u64::MAX`, as a placeholder. Remove that, and have
        // the queue served again. `purge_queue` sets the real number of the pass.
        local.store.queues.open(queue, local.store.now).end_purge(u64::MAX);
        local.store.signal(queue);
        // If the purge's pass has finished, no purged jobs remain.
        if self.scan.is_running() || self.needed > self.begun {
            self.purge_queue(local, replicator, queue, out);
        }
    }

    /// Ends the purged jobs that wait in a queue, which are among its oldest. Returns true if some may be left to the
    /// pass.
    fn purge_queue(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        queue_id: QueueId,
        out: &mut Effects,
    ) -> bool {
        let Some((_, queue)) = local.store.queues.slot(queue_id.0 as usize) else { return false };
        let filters = if self.filter.is_some() { 1 } else { queue.policy().purges.len().max(1) };
        let most = (MOST_AT_ONCE - self.examined).min(FILTERS_AT_ONCE / filters);
        let until = queue.policy().last_purge();
        // Take one more job than can be ended, to learn whether any are left.
        let mut oldest = queue.oldest_while(&local.store.jobs, most + 1, |job| was_purged(job.ctime, until));
        let has_backlog = oldest.len() > most;
        oldest.truncate(most);
        self.examined += oldest.len();
        for index in oldest {
            let job = &local.store.jobs[index];
            if self.filter.as_ref().is_none_or(|filter| filter.admits(local.store.jobs.extras(job)))
                && local.store.is_purged(job)
            {
                replicator.end_purged(local, index, out);
            }
        }
        // Purged jobs that are leased or delayed may come back to the queue before the pass reaches them.
        if local.store.queues.has_jobs(queue_id)
            && let Some(queue) = local.store.queues.queue_mut(queue_id)
        {
            queue.begin_purge(self.needed, has_backlog, &local.store.jobs);
            self.queues.push_back((self.needed, queue_id));
            local.store.signal(queue_id);
        }
        has_backlog
    }

    /// Starts or continues the pass over all jobs, if one is needed.
    pub(crate) fn continue_purging(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        self.examined = 0;
        if !self.scan.is_running() && self.needed > self.begun {
            (self.scan, self.begun) = (JobScan::START, self.needed);
            self.earliest = local.store.queues.policies.take_earliest_new_purge();
        }
        if self.scan.is_running() {
            for index in self.next_purged(&mut local.store) {
                // The job may be gone already: jobs that wait for replication together also end together.
                let Some(job) = local.store.jobs.get(index) else { continue };
                // If this job blocks the head of its queue, have the queue served at the end of the step.
                if local.store.queues.queue(job.queue).and_then(Queue::purged_next) == Some(index) {
                    local.store.signal(job.queue);
                }
                replicator.end_purged(local, index, out);
            }
            if !self.scan.is_running() {
                self.oldest_topic_jobs = std::mem::take(&mut self.found_topic_jobs);
            }
        }
        let last_finished = self.begun - u64::from(self.scan.is_running());
        self.release(local, last_finished, out);
    }

    /// Returns the purged jobs in the next batch of the pass.
    fn next_purged(&mut self, store: &mut Store) -> Vec<JobIndex> {
        let (slots, mut found, filters) = (store.agenda.scan_slots.take(), Vec::new(), Cell::new(0));
        self.scan.visit(&store.jobs, slots, |index, job| {
            let passes = |filter: &Filter| {
                filters.set(filters.get() + 1);
                filter.admits(store.jobs.extras(job))
            };
            let is_purged =
                self.earliest.is_some_and(|earliest| store.queues.is_purged_by(job, earliest, passes));
            found.extend(is_purged.then_some(index));
            if let Some(targets) = store.jobs.extras(job).get(TARGETS) {
                // The topic job itself may outlast its purge for a moment, so its own queue is listed too.
                let queues = Pairs::new(targets).map(|(queue, _)| queue).chain(store.queues.name_of(job));
                queues.for_each(|queue| note_oldest(&mut self.found_topic_jobs, queue, job.ctime.millis()));
            }
            found.len() < MOST_AT_ONCE && filters.get() < FILTERS_AT_ONCE
        });
        found
    }

    /// Releases the queues and clients that wait for passes up to number `ended`.
    fn release(&mut self, local: &mut Local, ended: u64, out: &mut Effects) {
        for _ in 0..MOST_AT_ONCE {
            let Some((_, queue_id)) = self.queues.pop_front_if(|(pass, _)| *pass <= ended) else { break };
            if local.store.queues.slot(queue_id.0 as usize).is_some() {
                local.store.queues.open(queue_id, local.store.now).end_purge(ended);
                local.store.signal(queue_id);
            }
        }
        while let Some((_, client)) = self.clients.pop_front_if(|(pass, _)| *pass <= ended) {
            // Hold the reply until the policy is saved, so that it reports a failure to store the purge, as an
            // immediate reply would.
            local.store.journal.hold_replies(Hold::Policy);
            // Policies are stored in `nodes.conf`. Marking its node table as changed forces a save.
            local.nodes.mark_unsaved();
            local.save_changed_nodes(out);
            self.finished.push(client);
        }
    }
}

fn note_oldest(oldest: &mut OldestTopicJobs, queue: &[u8], created: UnixMillis) {
    match oldest.get_mut(queue) {
        Some(known) => *known = created.min(*known),
        None => _ = oldest.insert(queue.into(), created),
    }
}

/// Ends a purged job that was taken out of its queue.
pub(crate) fn end_skipped(local: &mut Local, replicator: &mut Replicator, id: JobId, out: &mut Effects) {
    if let Some(index) =
        local.store.jobs.find(&id).filter(|index| local.store.is_purged(&local.store.jobs[*index]))
    {
        replicator.end_purged(local, index, out);
    }
}

/// Runs QPURGE … KEYS. Each node releases the keys in its pass over the outcomes.
pub(crate) fn release_keys(local: &mut Local, queue: &[u8], out: &mut Effects) {
    let until: Box<[u8]> = local.store.now.0.to_string().into_bytes().into();
    local.store.journal.hold_replies(Hold::Policy);
    publish::change_policy(local, queue, vec![(KEYS_RELEASED.into(), Some(until))], out);
    local.save_policies(out);
}

/// Runs QPURGE: ends the jobs of a queue, or of all queues that match a prefix pattern, that were created up to `until`.
pub(super) fn purge(
    local: &mut Local,
    queue: &[u8],
    filter: Option<&Filter>,
    until: UnixMillis,
    out: &mut Effects,
) {
    let field: Box<[u8]> = match filter {
        // Under `PURGED_WHERE`, a quoted number counts as a number, as it did before 0.2.0. A filter that compares one
        // as text therefore needs the other prefix.
        Some(filter) if *filter != filter.clone().with_numbers_unquoted() => {
            [PURGED_WHERE_TEXT, filter.text()].concat().into()
        }
        Some(filter) => [PURGED_WHERE, filter.text()].concat().into(),
        None => PolicyField::PurgedUntil.name().as_bytes().into(),
    };
    // A later purge may have overtaken this one, and must stay in force.
    let policies = &local.store.queues.policies;
    let time_of =
        |field: &[u8]| policies.value(queue, field).and_then(|time| UnixMillis::parse(&[time]).ok());
    let until = until.max(time_of(&field).filter(|time| *time <= local.store.now).unwrap_or_default());
    // A purge of all jobs makes the earlier ones with a filter redundant.
    let mut redundant = if filter.is_none() { policies.purge_fields_of(queue) } else { Vec::new() };
    redundant.retain(|field| time_of(field) <= Some(until));
    let value: Box<[u8]> = until.0.to_string().into_bytes().into();
    let values = [(field, Some(value))].into_iter().chain(redundant.into_iter().map(|field| (field, None)));
    local.store.journal.hold_replies(Hold::Policy);
    publish::change_policy(local, queue, values.collect(), out);
    local.save_policies(out);
}
