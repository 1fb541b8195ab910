//! Decides how long a new job waits for a confirmation before it asks again, or asks another node.
//!
//! A link loses nothing and keeps the order, so asking again on a slow link only adds to its queue. A job therefore
//! waits for the link's round trip, for its own bytes to cross, and for as long as the node confirms earlier jobs.

use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, Phase};
use crate::types::{Ctime, Millis, NodeIndex, NodeSet, UnixMillis};

/// The time that a node gets to answer, beyond what its link needs.
const ANSWER_TIME: Millis = Millis(50);
/// A link is assumed to carry at least this much, which is 10 Mbit/s.
const BYTES_PER_MILLI: usize = 1250;
/// The longest round trip that is allowed for. A longer one comes from a node that has stalled.
const MAX_ROUND_TRIP: Millis = Millis(1000);

/// Returns how long a slow link takes for `bytes`.
#[inline]
pub(in crate::engine::replication) fn time_to_send(bytes: usize) -> Millis {
    Millis((bytes / BYTES_PER_MILLI) as u64)
}

/// The last confirmation of each node: when it arrived, and when its job was created.
#[derive(Debug)]
pub(crate) struct Confirmations([(UnixMillis, Ctime); NodeSet::CAPACITY as usize]);

impl Default for Confirmations {
    fn default() -> Confirmations {
        Confirmations([Default::default(); NodeSet::CAPACITY as usize])
    }
}

/// Records that `node` has confirmed a replica, which ends a stall of it (`cluster/stalls.rs`).
#[inline]
pub(in crate::engine::replication) fn note_confirmation(
    local: &mut Local,
    node: NodeIndex,
    out: &mut Effects,
) {
    if let Some(since) = local.nodes.note_caught_up(node, local.store.now) {
        local.in_cluster(out, |nodes, step| nodes.count_stall(node, since, step));
    }
}

impl Replicator {
    /// Records that `node` has confirmed its replica of a job, and that the holders that have not answered are behind.
    #[inline]
    pub(in crate::engine::replication) fn compare_holders(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        index: JobIndex,
    ) {
        let (job, now) = (&local.store.jobs[index], local.store.now);
        self.confirmations.0[usize::from(node.0)] = (now, job.ctime);
        let mut others = job.holders().without(job.replicas().confirmed()).without(NodeSet::only(node));
        if others.is_empty() || job.phase != Phase::Replicating || job.waits_for_disks() {
            return;
        }
        // No node has refused during the first attempt, so the wait need not be looked up then.
        if !job.is_in_first_attempt() && self.pending.is_waited_for(index) {
            others = others.without(self.pending.of(index).refused_by);
        }
        local.nodes.note_lead(node, others, job.ctime.millis() + time_to_send(job.body().len()), now);
    }
}

impl Confirmations {
    /// Updates the overdue members when the timer of a waiting job fires.
    ///
    /// A holder may stall while it works through earlier jobs, after the others have confirmed all. No further confirmation
    /// shows that it is behind then, since the producers wait.
    ///
    /// A job with SYNC may be waiting for a slow fsync. So its holders are pinged, and only one that leaves the ping
    /// unanswered too is behind.
    pub(super) fn find_overdue(
        &self,
        local: &mut Local,
        index: JobIndex,
        refused_by: NodeSet,
        out: &mut Effects,
    ) {
        let job = &local.store.jobs[index];
        let holders = job.holders().intersection(local.nodes.members());
        let silent = holders.without(job.replicas().confirmed());
        let sent_at = job.ctime.millis() + time_to_send(job.body().len());
        if job.waits_for_disks() {
            let unheard = silent.without(local.nodes.answered_since(job.ctime.millis()));
            for node in local.nodes.with_late_ping(silent, local.store.now).iter() {
                local.nodes.note_behind(node, self.0[usize::from(node.0)].0.max(sent_at));
            }
            local.in_cluster(out, |nodes, step| nodes.ping_unless_pinged(unheard, step));
        } else if silent != holders {
            for node in silent.without(refused_by).iter() {
                let (confirmed_at, created) = self.0[usize::from(node.0)];
                if created < job.ctime && confirmed_at >= job.ctime.millis() {
                    local.nodes.note_behind(node, confirmed_at.max(sent_at));
                }
            }
        }
        local.nodes.review_overdue(local.store.now);
    }

    /// Returns until when all of `nodes` can be expected to confirm a job that they were sent at `asked_at`, in a
    /// message that takes `sending` to cross. Returns `None` if one of them has no link.
    pub(super) fn expected_until(
        &self,
        local: &Local,
        job: &Job,
        nodes: NodeSet,
        asked_at: UnixMillis,
        sending: Millis,
    ) -> Option<UnixMillis> {
        let of_node = |node: NodeIndex| {
            let (confirmed_at, created) = self.0[usize::from(node.0)];
            // A node that has confirmed a later job has passed this one over.
            let since = if created < job.ctime { confirmed_at.max(asked_at) } else { asked_at };
            let round_trip = local.nodes.round_trip(node).min(MAX_ROUND_TRIP);
            since + sending + round_trip + round_trip + ANSWER_TIME
        };
        nodes.iter().map(|node| local.nodes.recipients().contains(node).then(|| of_node(node))).min()?
    }
}
