//! Handles a node's answer that it has no replica of a job.
//!
//! Depending on the job, that is the refusal of a new replica, the loss of a replica or of the owner, or the answer to
//! a bid.
//!
//! If the job has lost its owner, `Replicator::watch` (`takeover.rs`) plans this node's bid for it.

use super::super::{Replicator, repair};
use super::bids::Approval;
use super::transfer;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Phase;
use crate::types::{JobId, NodeIndex, NodeSet};

impl Replicator {
    /// Handles one job of a LACKJOBS message: the sender has no replica of it.
    pub(crate) fn lack_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        out: &mut Effects,
    ) {
        local.nodes.note_caught_up(sender, local.store.now);
        let Some(index) = local.store.jobs.find_live(&id) else {
            return;
        };
        let job = &local.store.jobs[index];
        // The sender refuses the replica of a new job, whose producer still waits.
        let refuses_new_replica = job.phase == Phase::Replicating
            && self.pending.is_waited_for(index)
            && !job.replicas().confirmed().contains(sender);
        if refuses_new_replica {
            return self.on_replica_refused(local, sender, index, out);
        }
        let sender_is_owner = job.owner() == Some(sender);
        if job.is_at_most_once() && sender_is_owner {
            // The owner may have delivered the job, so no other node may.
            return local.store.drop_record(index);
        }
        // This node may just have transferred the job without its body, to a node that turns out to lack it.
        if sender_is_owner && transfer::repeat_with_job(local, index, sender, out) {
            return;
        }
        local.store.jobs.reset_confirmation(index, NodeSet::only(sender));
        // The owner is still a member, but has lost the job, so another holder must take it over.
        let has_lost_own_job = sender_is_owner
            && local.store.jobs[index].has_announcing_owner()
            && local.nodes.current_members().contains(sender);
        if has_lost_own_job {
            local.store.jobs.forget_owner(index);
            self.shortage_scan.request_if_short(local, index);
            self.watch(local, index);
        }
        repair::check_replicas(local, index);
        self.count_approval(local, index, sender, Approval::NoReplica);
    }

    /// Handles the notice that a client has deleted the job at `sender`. If that was the owner, the job waits for its
    /// retry time before this node bids. Returns whether `sender` was the owner.
    pub(in crate::engine::replication) fn owner_has_deleted(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
    ) -> bool {
        let job = &local.store.jobs[index];
        let was_owner = job.phase != Phase::Ended
            && job.owner() == Some(sender)
            && job.has_announcing_owner()
            && !job.is_at_most_once();
        if was_owner {
            // Record the owner as unknown. As under an RC1 owner, this node then runs its own timer for the
            // job.
            local.store.follow_rc1(
                index,
                None,
                job.stage(),
                job.requeue_at().max(local.store.now + job.holder_timeout()),
            );
            self.watch(local, index);
        }
        was_owner
    }
}
