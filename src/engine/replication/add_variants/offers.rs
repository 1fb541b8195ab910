//! Offers a new job to other nodes' workers while it still waits for its replicas, which saves two hops.
//!
//! A queue's coordinator is the node that matches its jobs with workers on other nodes, and an OFFER tells it that a
//! job has no local worker. If the coordinator gets a replica, the replica's flag `OFFERED` stands for that message.
//!
//! `adding/replica_wait.rs` calls `flag_as_offer` before it sends the replicas, `offer_without_replica` afterwards, and
//! `settle_offer` when the wait for them ends. The receiving node calls `treat_replica_as_offer`.

use crate::bus::{Matching, Message};
use crate::engine::api::{Effects, PauseState};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{JobFlags, Store};
use crate::types::after::is_awaiting;
use crate::types::{NodeIndex, NodeSet};

impl Replicator {
    /// Flags a new job as an offer if no worker waits for it here. Returns the coordinator in that case.
    pub(in crate::engine::replication) fn flag_as_offer(
        &mut self,
        local: &mut Local,
        index: JobIndex,
    ) -> Option<NodeIndex> {
        let (now, job) = (local.store.now, &local.store.jobs[index]);
        if !local.coordinators.can_poll(&local.nodes)
            || job.is_at_most_once()
            || !job.delay().is_zero()
            || job.has_extras()
                && (is_awaiting(local.store.jobs.extras(job))
                    || local.store.jobs.group_entry(index).is_some()
                    || local.store.jobs.is_parked_job(index))
            || !job.holders().contains(NodeIndex::MYSELF)
        {
            return None;
        }
        // A receiver that still hears a silent member may take that one for the coordinator, and ignore the flag.
        if !local.nodes.silent_coordinators().is_empty() {
            return None;
        }
        let name = job.queue;
        let id = local.coordinator(name)?;
        let coordinator =
            local.nodes.find_member(&id).filter(|node| !local.nodes.unawaited_targets().contains(*node))?;
        let queue = local.store.queues.open(name, now);
        let waiting = queue.len() as u32;
        // `line` has the workers that wait here. `promise` comes last, because it counts the job as offered
        // if it returns true.
        let is_offered = queue.line.is_empty()
            && queue.policy().pause == PauseState::NONE
            && queue.traffic_mut(now).demand.promise(waiting, now);
        if is_offered {
            queue.traffic_mut(now).demand.reported_to = Some(id);
            local.store.jobs.marks(index).flags_mut().insert(JobFlags::OFFERED);
        }
        is_offered.then_some(coordinator)
    }
}

/// Sends the OFFER of a flagged job, unless the coordinator is one of its holders.
pub(in crate::engine::replication) fn offer_without_replica(
    local: &mut Local,
    index: JobIndex,
    coordinator: NodeIndex,
    out: &mut Effects,
) {
    let job = &local.store.jobs[index];
    if !job.holders().contains(coordinator) {
        let queue = local.store.queues.name(job.queue).to_vec().into();
        let offer = Message::Match { queue, word: Matching::Offer { jobs: 1 } };
        local.nodes.send_all(NodeSet::only(coordinator), &offer, out);
    }
}

/// Clears the flag of a job whose wait for replicas has ended, and has the queue's supply reviewed.
pub(in crate::engine::replication) fn settle_offer(store: &mut Store, index: JobIndex) {
    let mut job = store.jobs.marks(index);
    if job.flags.contains(JobFlags::OFFERED) {
        job.flags_mut().remove(JobFlags::OFFERED);
        let name = job.queue;
        let now = store.now;
        store.queues.open(name, now).traffic_mut(now).demand.settle_promise();
        store.agenda.mark_ready(name);
    }
}

/// Counts a flagged replica as an offer from its sender, if this node is the queue's coordinator.
pub(in crate::engine::replication) fn treat_replica_as_offer(
    local: &mut Local,
    sender: NodeIndex,
    index: JobIndex,
) {
    let (me, mut job) = (local.nodes.me(), local.store.jobs.marks(index));
    job.flags_mut().remove(JobFlags::OFFERED);
    let name = job.queue;
    if local.coordinator(name) == Some(me) {
        let (now, sender) = (local.store.now, local.nodes.id(sender));
        local.store.queues.open(name, now).traffic_mut(now).demand.directory.offer_more(sender, now);
        local.store.emit(Event::Offered(name));
    }
}
