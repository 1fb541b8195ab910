//! Lets a replica double as an OFFER, which saves a message per new job.
//!
//! A queue's coordinator is the node that matches its jobs with workers on other nodes, and an OFFER tells it that a
//! job has no local worker. A new job sends one of its replicas to the coordinator instead, with the flag `OFFERED`.
//!
//! `replica_wait.rs` calls `offer_by_replica` before it sends the replicas, and `settle_offer` when the wait
//! for them ends. `replica_sender.rs` calls `notified_by_replica`, and the receiving node calls
//! `treat_replica_as_offer`.

use super::Replicator;
use crate::engine::api::PauseState;
use crate::engine::local::Local;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{JobFlags, Store};
use crate::types::after::has_members;
use crate::types::{NodeIndex, NodeSet};

impl Replicator {
    /// Flags a new job as an offer, if no worker waits for it here and the coordinator can take a replica.
    pub(super) fn offer_by_replica(&mut self, local: &mut Local, index: JobIndex) {
        let (now, job) = (local.store.now, &local.store.jobs[index]);
        if !local.coordinators.can_poll(&local.nodes)
            || job.is_at_most_once()
            || !job.delay().is_zero()
            || has_members(local.store.jobs.extras(job))
            || !job.holders().contains(NodeIndex::MYSELF)
        {
            return;
        }
        // A receiver that still hears a silent member may take that one for the coordinator, and ignore the flag.
        if !local.nodes.silent_coordinators().is_empty() {
            return;
        }
        let name = job.queue;
        let coordinator = local.coordinator(name);
        // A replica in this node's own zone could be the one that another zone needs.
        let neighbours = local.nodes.zone_of(NodeIndex::MYSELF).without(NodeSet::only(NodeIndex::MYSELF));
        let unsuitable =
            local.nodes.unawaited_targets().union(neighbours.intersection(local.nodes.members()));
        if unsuitable.iter().any(|node| coordinator == Some(local.nodes.id(node))) {
            return;
        }
        let queue = local.store.queues.open(name, now);
        let waiting = queue.len() as u32;
        // `line` has the workers that wait here. `promise` comes last, because it counts the job as offered
        // if it returns true.
        if coordinator != Some(local.nodes.me())
            && queue.line.is_empty()
            && queue.policy().pause == PauseState::NONE
            && queue.traffic_mut(now).demand.promise(waiting, now)
        {
            queue.traffic_mut(now).demand.reported_to = coordinator;
            local.store.jobs.marks(index).flags_mut().insert(JobFlags::OFFERED);
        }
    }
}

/// Returns the coordinator that must get a replica of a job flagged as an offer. Empty for other jobs.
pub(super) fn notified_by_replica(local: &Local, index: JobIndex) -> NodeSet {
    let job = &local.store.jobs[index];
    if !job.flags.contains(JobFlags::OFFERED) {
        return NodeSet::EMPTY;
    }
    let coordinator = local.coordinator(job.queue).and_then(|id| local.nodes.find_member(&id));
    coordinator.map_or(NodeSet::EMPTY, NodeSet::only)
}

/// Clears the flag of a job whose wait for replicas has ended, and has the queue's supply reviewed.
pub(super) fn settle_offer(store: &mut Store, index: JobIndex) {
    let mut job = store.jobs.marks(index);
    if job.flags.contains(JobFlags::OFFERED) {
        job.flags_mut().remove(JobFlags::OFFERED);
        let name = job.queue;
        let now = store.now;
        store.queues.open(name, now).traffic_mut(now).demand.settle_promise();
        store.agenda.ready.push(name);
    }
}

/// Counts a flagged replica as an offer from its sender, if this node is the queue's coordinator.
pub(super) fn treat_replica_as_offer(local: &mut Local, sender: NodeIndex, index: JobIndex) {
    let (me, mut job) = (local.nodes.me(), local.store.jobs.marks(index));
    job.flags_mut().remove(JobFlags::OFFERED);
    let name = job.queue;
    if local.coordinator(name) == Some(me) {
        let (now, sender) = (local.store.now, local.nodes.id(sender));
        local.store.queues.open(name, now).traffic_mut(now).demand.directory.offer_more(sender, now);
        local.store.emit(Event::Offered(name));
    }
}
