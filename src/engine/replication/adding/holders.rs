//! Keeps a job's list of holders up to date: handles GOTJOB and HOLDERS, and notifies the other holders when this node
//! joins or leaves the list.
//!
//! The list only grows, because a node that it omits would miss the job's end and deliver the job again.

use super::patience;
use crate::bus::Message;
use crate::engine::api::{Effects, JobState, Outgoing};
use crate::engine::local::Local;
use crate::engine::replication::ends::collect;
use crate::engine::replication::ownership::{self, transfer};
use crate::engine::replication::{Replicator, repair};
use crate::engine::runtime::JobIndex;
use crate::engine::store::{JobFlags, Phase};
use crate::types::{JobId, NodeId, NodeIndex, NodeSet};

impl Replicator {
    /// Handles GOTJOB: a node has stored a replica. Continues whatever was waiting for that confirmation.
    pub(crate) fn got_job(&mut self, local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
        patience::note_confirmation(local, sender, out);
        let Some(index) = local.store.jobs.find(&id) else {
            return answer_late_holder(local, sender, id, out);
        };
        self.compare_holders(local, sender, index);
        let job = &local.store.jobs[index];
        let phase = job.phase;
        if phase == Phase::Ended {
            return collect::send_end_to(local, sender, index, out);
        }
        // A job with SYNC needs its replicas on disk, so a node without an AOF is a holder but does not count.
        if job.waits_for_disks() && !local.nodes.members_with_aof().contains(sender) {
            return local.store.add_holders(index, NodeSet::only(sender));
        }
        local.store.confirm_replicas(index, NodeSet::only(sender));
        if phase == Phase::Replicating {
            if local.store.jobs[index].is_tentative() {
                local.store.jobs.marks(index).flags_mut().remove(JobFlags::TENTATIVE);
                self.pending.end_tentative(index);
            }
            if self.has_enough_replicas(local, index) {
                self.activate_in_order(local, index, out);
            }
        } else if transfer::awaits_reservation(&local.store, index) {
            // An at-most-once job is being transferred. Its receiver now has the replica, and may become the
            // owner.
            transfer::hand_over(local, index, sender, out);
        } else if local.nodes.is_leaving() {
            self.on_replicated_elsewhere(local, index, out);
        }
    }

    /// Handles HOLDERS: `nodes` may hold the job too. An empty list means that the sender has no replica.
    pub(crate) fn holders_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        nodes: &[NodeId],
        out: &mut Effects,
    ) {
        match local.store.jobs.find(&id) {
            // If the sender was the owner, `owner_has_deleted` has already handled the message.
            Some(index) if nodes.is_empty() && self.owner_has_deleted(local, sender, index) => {}
            _ if nodes.is_empty() => self.lack_message(local, sender, id, out),
            Some(index) => {
                learn_holders(local, index, nodes, out);
                repair::check_replicas(local, index);
            }
            None => ownership::report_no_replica(local, sender, id, out),
        }
    }
}

/// Adds `nodes` to the holders of a job.
pub(in crate::engine::replication) fn learn_holders(
    local: &mut Local,
    index: JobIndex,
    nodes: &[NodeId],
    out: &mut Effects,
) {
    let new_holders = local.rows_of(nodes).without(local.store.jobs[index].holders());
    if new_holders.is_empty() {
        return;
    }
    match local.store.jobs[index].state() {
        // The owner counts a replica only when its holder has confirmed it, unless that is an RC1 node. The other
        // holders take the list on trust.
        JobState::WaitReplication => local.store.add_holders(index, new_holders),
        JobState::Active | JobState::Queued if local.store.jobs[index].is_owned() => {
            local.store.add_holders(index, new_holders);
            local.store.confirm_replicas(index, new_holders.intersection(local.nodes.rc1_members()));
        }
        JobState::Active | JobState::Queued => local.store.confirm_replicas(index, new_holders),
        // The new holders have yet to confirm the job's end.
        JobState::Acked => {
            local.store.add_holders(index, new_holders.union(NodeSet::only(NodeIndex::MYSELF)));
            collect::request_confirmation(local, index, new_holders, out);
        }
    }
}

/// Answers GOTJOB for a job that this node has given away, or has lost in a restart. The holder must not rely on this
/// node. It does not know who has the job now either, so it is sent all members as possible holders.
#[cold]
fn answer_late_holder(local: &mut Local, holder: NodeIndex, id: JobId, out: &mut Effects) {
    if !local.nodes.current_members().contains(holder) || !id.is_at_least_once() || local.store.has_ended(&id)
    {
        return collect::answer_for_removed_job(local, holder, id, out);
    }
    let members = local.nodes.members().union(NodeSet::only(NodeIndex::MYSELF));
    let nodes: Vec<NodeId> = members.iter().map(|node| local.nodes.id(node)).collect();
    local.nodes.send(
        holder,
        Outgoing::Other(Box::new(Message::Holders { job: id, nodes: nodes.into() })),
        out,
    );
    ownership::report_no_replica(local, holder, id, out);
}

/// Makes this node a holder of a new job whose replicas do not list it. Notifies the other holders, or the job's end
/// would miss this node.
#[cold]
pub(in crate::engine::replication) fn become_holder(local: &mut Local, index: JobIndex, out: &mut Effects) {
    debug_assert!(!local.store.jobs[index].holders().contains(NodeIndex::MYSELF));
    let job = &local.store.jobs[index];
    if !job.is_at_most_once() {
        let message = Message::Holders { job: job.id, nodes: vec![local.nodes.me()].into() };
        local.nodes.send_if_supported(job.holders(), &message, out);
    }
    local.store.confirm_replicas(index, NodeSet::only(NodeIndex::MYSELF));
}

/// Drops the replica of a job that lives on elsewhere. Notifies the other holders, so that they neither count this
/// replica nor take this node for the owner.
pub(in crate::engine::replication) fn give_up_replica(local: &mut Local, index: JobIndex, out: &mut Effects) {
    debug_assert!(!local.store.jobs[index].is_owned(), "the job would have no owner");
    let (id, holders) = (local.store.jobs[index].id, local.store.jobs[index].holders());
    local.store.drop_record(index);
    for node in holders.intersection(local.nodes.current_members()).iter() {
        ownership::report_no_replica(local, node, id, out);
    }
}
