//! Brings a node that has just started up to date. That node serves no client until its peers have done so, which is
//! called the start barrier (`joining.rs`).
//!
//! The node sends each peer two *probes*. The first checks that the peer accepts it as a member, and is answered at
//! once. The last is answered only after the peer has sent all the job ends and policies that the node has missed. Each
//! holder must confirm each job end.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use super::qconf::transfers::Transfers;
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::ends::collect;
use crate::engine::replication::repair::pace::Batch;
use crate::engine::runtime::{Bulk, Event};
use crate::engine::store::Store;
use crate::engine::store::{Job, JobScan, Phase};
use crate::types::JobId;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How many job ends are sent to a node in one batch. At most one batch is sent per millisecond.
const ENDS_PER_BATCH: usize = 250;
/// How many full batches may be unconfirmed. Replicas of new jobs share the link, and more batches would delay them.
const MAX_UNCONFIRMED_BATCHES: usize = 8;
/// After this time a batch counts as confirmed, because some ends get no answer: a holder keeps a dead-lettered or
/// moved job, and does not confirm its end, while it lacks the job that replaces it.
const CONFIRMATION_TIMEOUT: Millis = Millis(250);

/// The nodes that wait for their last answer, each with the scan for the ends that it has not confirmed.
#[derive(Debug, Default)]
pub(crate) struct CatchUps {
    passes: BTreeMap<NodeId, Pass>,
    next_at: UnixMillis,
}

#[derive(Debug)]
struct Pass {
    scan: JobScan,
    /// The last job of each full batch that is not confirmed yet, and when the batch was sent.
    unconfirmed: VecDeque<(JobId, UnixMillis)>,
}

impl Pass {
    /// Forgets the batches that `node` has confirmed, and returns whether another one may be sent.
    fn may_send_batch(&mut self, store: &Store, node: NodeIndex) -> bool {
        let is_confirmed = |(id, sent_at): &(JobId, UnixMillis)| {
            store.now.since(*sent_at) >= CONFIRMATION_TIMEOUT
                || store.jobs.by_id(id).is_none_or(|job| job.replicas().acknowledged().contains(node))
        };
        if let Some(last) = self.unconfirmed.iter().rposition(is_confirmed) {
            self.unconfirmed.drain(..=last);
        }
        self.unconfirmed.len() < MAX_UNCONFIRMED_BATCHES
    }
}

impl CatchUps {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        (!self.passes.is_empty()).then_some(self.next_at)
    }

    /// Handles a probe from a node that has just joined or restarted.
    ///
    /// `is_last` marks the last probe, whose answer must wait until everything was sent.
    pub(crate) fn probed(&mut self, local: &mut Local, node: NodeIndex, is_last: bool, out: &mut Effects) {
        local.nodes.note_running(node);
        if is_last {
            self.passes
                .entry(local.nodes.id(node))
                .or_insert(Pass { scan: JobScan::START, unconfirmed: VecDeque::new() });
            local.rt.catching_up.insert(node);
            local.store.agenda.work_by(self.next_at);
        } else {
            answer(local, node, false, out);
        }
    }

    /// Sends each waiting node its next batch of ends, or its last answer once it has all ends and policies.
    pub(crate) fn continue_catch_ups(&mut self, local: &mut Local, policies: &Transfers, out: &mut Effects) {
        if self.passes.is_empty() || self.next_at > local.store.now {
            return;
        }
        local.rt.catching_up = NodeSet::EMPTY;
        self.passes.retain(|id, pass| {
            // Drop the scan of a node without a link. It will probe again.
            let Some(node) =
                local.nodes.find_member(id).filter(|node| local.nodes.recipients().contains(*node))
            else {
                return false;
            };
            // Send the next batch with `send_ends`, unless the node is behind with its confirmations. Then pause if
            // the node is behind, or if the batch was full.
            let may_send = pass.may_send_batch(&local.store, node) && local.rt.windows.is_open(Bulk::CatchUp);
            if !may_send || send_ends(local, node, pass, out) {
                self.next_at = local.store.now + Millis(1);
            }
            let is_done = !pass.scan.is_running() && !policies.is_sending_to(id);
            if is_done {
                answer(local, node, true, out);
                // Makes this node report its leased jobs again. The peer may enforce a queue's limits, and has
                // ignored such reports while it did not know those limits.
                local.store.emit(Event::PeerHasPolicies);
            } else {
                local.rt.catching_up.insert(node);
            }
            !is_done
        });
    }
}

/// Runs one batch of the scan, and returns whether it was full.
fn send_ends(local: &mut Local, node: NodeIndex, pass: &mut Pass, out: &mut Effects) -> bool {
    if local.store.jobs.count_in(Phase::Ended) == 0 {
        // There is no end to send. The default scan is a finished one.
        pass.scan = JobScan::default();
    }
    // A placeholder records the end of a job that is unknown here, so any node may hold that job.
    let is_missed = |job: &Job| {
        job.phase == Phase::Ended
            && (job.is_ack_placeholder() || job.holders().contains(node))
            && !job.replicas().acknowledged().contains(node)
    };
    // `scan_slots` is the budget that all background scans share for visiting the job table.
    let slots = local.store.agenda.scan_slots.take();
    let Batch { jobs: missed, is_heavy, bytes } =
        Batch::collect(&local.store, &mut pass.scan, slots, ENDS_PER_BATCH, is_missed);
    local.rt.windows.count(Bulk::CatchUp, bytes);
    let is_full = is_heavy || missed.len() == ENDS_PER_BATCH;
    let last = missed.last().filter(|_| is_full).map(|index| local.store.jobs[*index].id);
    pass.unconfirmed.extend(last.map(|id| (id, local.store.now)));
    // `request_confirmation` sends the end.
    missed.iter().for_each(|index| collect::request_confirmation(local, *index, NodeSet::only(node), out));
    is_full
}

/// Answers a probe. `follows_policies` marks the last answer.
fn answer(local: &mut Local, node: NodeIndex, follows_policies: bool, out: &mut Effects) {
    let reply = Message::ProbeReply { follows_policies, reached: local.nodes.expected_targets().len() };
    local.nodes.send_if_supported(NodeSet::only(node), &reply, out);
}
