//! The peer's side of the start barrier (`joining.rs`): answers a node's probes, the last one behind all that it has missed.

use std::collections::BTreeMap;

use super::qconf::transfers::Transfers;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::ends::collect;
use crate::engine::runtime::Event;
use crate::engine::store::{Job, JobScan, Phase};
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How many ends a node is sent per millisecond.
const ENDS_AT_ONCE: usize = 250;

/// The nodes that wait for their last answer, each with the pass that finds the ends which it has not confirmed.
#[derive(Debug, Default)]
pub(crate) struct CatchUps {
    passes: BTreeMap<NodeId, JobScan>,
    next_at: UnixMillis,
}

impl CatchUps {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        (!self.passes.is_empty()).then_some(self.next_at)
    }

    /// A node that has just joined or restarted probes this one.
    pub(crate) fn probed(&mut self, local: &mut Local, node: NodeIndex, is_last: bool, out: &mut Effects) {
        local.nodes.note_running(node);
        if is_last {
            self.passes.entry(local.nodes.id(node)).or_insert(JobScan::START);
            local.store.agenda.work_by(self.next_at);
        } else {
            answer(local, node, false, out);
        }
    }

    pub(crate) fn continue_catch_ups(&mut self, local: &mut Local, policies: &Transfers, out: &mut Effects) {
        if self.passes.is_empty() || self.next_at > local.store.now {
            return;
        }
        self.passes.retain(|id, pass| {
            // The node asks again.
            let Some(node) = local.nodes.find_member(id).filter(|node| local.nodes.linked().contains(*node))
            else {
                return false;
            };
            if send_ends(local, node, pass, out) == ENDS_AT_ONCE {
                self.next_at = local.store.now + Millis(1);
            }
            let is_done = !pass.is_running() && !policies.is_sending_to(id);
            if is_done {
                answer(local, node, true, out);
                local.store.emit(Event::PeerHasPolicies);
            }
            !is_done
        });
    }
}

/// Goes on with the pass, and returns how many ends it has sent.
fn send_ends(local: &mut Local, node: NodeIndex, pass: &mut JobScan, out: &mut Effects) -> usize {
    if local.store.jobs.count_in(Phase::Ended) == 0 {
        *pass = JobScan::default();
    }
    let is_missed = |job: &Job| {
        job.phase == Phase::Ended
            && (job.is_dummy() || job.holders().contains(node))
            && !job.replicas().acknowledged().contains(node)
    };
    let missed = pass.next(&local.store.jobs, local.store.agenda.scan_slots.take(), ENDS_AT_ONCE, is_missed);
    missed.iter().for_each(|index| collect::ask(local, *index, NodeSet::only(node), out));
    missed.len()
}

fn answer(local: &mut Local, node: NodeIndex, follows_policies: bool, out: &mut Effects) {
    let reply = Message::ProbeReply { follows_policies, reached: local.nodes.reachable().len() };
    local.nodes.send_if_supported(NodeSet::only(node), &reply, out);
}
