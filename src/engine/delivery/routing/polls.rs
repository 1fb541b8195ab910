//! Fetches jobs from other nodes for `GETJOB NOHANG`, whose client waits only for an answer and not for new jobs.
//!
//! The client's node sends a poll (POLL, or POLLMANY for several jobs) to the queue's coordinator. The coordinator
//! calls on a node that has offered jobs (`matching.rs`), or answers NOTHING. The client's node then polls for the
//! client's next queue, and after the last one it replies that there is no job.
//!
//! A job may also lack a vote or a permit. The client then waits for that answer, and goes on if it is a refusal.
//!
//! A poll that bypasses a stalled coordinator (`bypass.rs`) finds only the other nodes' jobs. So the client then waits for
//! the end of the stall, and polls for that queue again. During a partial partition, polls bypass the coordinator too.

use super::bypass;
use crate::bus::{MAX_JOBS, Matching, Message};
use crate::engine::api::{Effects, Outgoing};
use crate::engine::delivery::Delivery;
use crate::engine::delivery::limits::awaits_permit;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::queue::traffic::Traffic;
use crate::types::{Millis, NodeId, NodeIndex};

/// The longest time for which a `NOHANG` client waits for the answers of other nodes.
pub(crate) const POLL_TIMEOUT: Millis = Millis(250);
/// How often a waiting `NOHANG` client checks whether a stall has ended.
const STALL_CHECK_INTERVAL: Millis = Millis(10);

impl Delivery {
    /// Polls for a client's next queue, or replies that there is no job if no queue is left. The queues are polled one
    /// at a time, in the order of the request, so that no job is transferred needlessly.
    pub(in crate::engine::delivery) fn poll_next(
        &mut self,
        local: &mut Local,
        key: WaiterKey,
        out: &mut Effects,
    ) {
        while let Some(polls) = self.waiters.polls_mut(key) {
            if polls.pending.is_empty() && !polls.incomplete.is_empty() {
                if bypass::overlooks_jobs(local) {
                    return self.waiters.wake_after(local, key, STALL_CHECK_INTERVAL);
                }
                polls.pending.extend(polls.incomplete.drain(..).rev());
            }
            let Some(queue_id) = polls.pending.pop() else { break };
            let now = local.store.now;
            let Some(coordinator) = local.coordinator(queue_id) else { continue };
            let queue = local.store.queues.queue_mut(queue_id).expect("a queue with waiting clients stays");
            if queue.open_votes() > 0 {
                // The nodes are voting on a local grouped job, which the client may get in a moment.
                return queue.traffic_mut(now).held_polls.push(key);
            }
            if queue.limiter().is_some_and(|limiter| limiter.is_exhausted(now)) {
                continue;
            }
            let polls = &mut queue.traffic_mut(now).demand.polls;
            while polls.front().is_some_and(|key| !self.waiters.is_live(*key)) {
                polls.pop_front();
            }
            polls.push_back(key);
            let jobs = self.waiters.batch_size(key, queue);
            let member = local.nodes.find_member(&coordinator);
            if bypass::applies_to_polls(local, queue_id) {
                return self.poll_around_coordinator(local, key, queue_id, jobs, out);
            }
            if self.send_poll(local, coordinator, queue_id, jobs, out) {
                if member.is_some() {
                    self.expect_answer_to_poll(local, queue_id);
                }
                return;
            }
        }
        self.fail_poll(local, key, out);
    }

    /// Lets the clients go on that have waited in vain for the vote or the permit of a job. Each polls for the queue again, unless
    /// its limit is reached.
    pub(super) fn resume_polls(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(queue_id) else { return };
        let awaits_permit = queue.lacks_permit() && !queue.is_parked();
        if queue.open_votes() > 0 || awaits_permit {
            return;
        }
        for key in std::mem::take(&mut queue.traffic_mut(now).held_polls) {
            if let Some(polls) = self.waiters.polls_mut(key) {
                polls.pending.push(queue_id);
                self.poll_next(local, key, out);
            }
        }
    }

    /// Records that a job has arrived which needs a vote or a permit. That answers the poll of the queue's oldest polling client.
    pub(super) fn hold_oldest_poll(&self, traffic: &mut Traffic) {
        let polls = &mut traffic.demand.polls;
        traffic
            .held_polls
            .extend(std::iter::from_fn(|| polls.pop_front()).find(|key| self.waiters.is_live(*key)));
    }

    /// Polls a queue's coordinator for up to `jobs` jobs. Returns false if the coordinator is unreachable.
    fn send_poll(
        &mut self,
        local: &mut Local,
        to: NodeId,
        queue_id: QueueId,
        jobs: u32,
        out: &mut Effects,
    ) -> bool {
        debug_assert!(jobs > 0, "a client takes at least one job");
        if jobs == 1 {
            return self.send_match(local, to, queue_id, Matching::Poll, out);
        }
        if to == local.nodes.me() {
            self.call_for_poll(local, to, queue_id, jobs, out);
            return true;
        }
        let supporting = local.nodes.current_members();
        let Some(node) = local.nodes.find_member(&to).filter(|node| supporting.contains(*node)) else {
            return self.send_match(local, to, queue_id, Matching::Poll, out);
        };
        let queue = local.store.queues.name(queue_id).to_vec().into();
        self.routing.totals.messages += 1;
        local.nodes.send(node, Outgoing::Other(Box::new(Message::PollMany { queue, jobs })), out)
    }

    /// Handles POLLMANY: a client of another node wants up to `jobs` jobs at once.
    pub(crate) fn poll_many_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        queue: &[u8],
        jobs: u32,
        out: &mut Effects,
    ) {
        let queue_id = local.store.queues.intern(queue);
        local.store.queues.open(queue_id, local.store.now).touch(local.store.now);
        self.call_for_poll(local, local.nodes.id(sender), queue_id, jobs, out);
    }

    /// As the coordinator, calls on one supplier to send up to `wanted` jobs to the polling `node`. Answers NOTHING if
    /// no supplier is reachable.
    pub(super) fn call_for_poll(
        &mut self,
        local: &mut Local,
        node: NodeId,
        queue_id: QueueId,
        wanted: u32,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let wanted = wanted.clamp(1, MAX_JOBS);
        while let Some(queue) = local.store.queues.queue_mut(queue_id)
            && let Some((supplier, jobs)) =
                queue.traffic_mut(now).demand.directory.take_for_poll(wanted, now, |supplier| {
                    *supplier != node && local.coordinators.is_available(&local.nodes, supplier, now)
                })
        {
            if self.send_match(local, supplier, queue_id, Matching::Call { node, jobs, is_poll: true }, out) {
                return;
            }
            let queue = local.store.queues.queue_mut(queue_id).expect("it was found above");
            // The supplier is unreachable. Drop its offer, and try the next one.
            queue.traffic_mut(now).demand.directory.offer(supplier, 0, now);
        }
        self.send_match(local, node, queue_id, Matching::Nothing, out);
    }

    /// Handles NOTHING: the queue's oldest polling client that still waits goes on to its next queue.
    pub(super) fn on_empty_poll(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let coordinator = local.coordinator(queue_id).and_then(|id| local.nodes.find_member(&id));
        // The answer may belong to the poll of a client that a permit has served meanwhile.
        let is_early = awaits_permit(local, queue_id)
            && coordinator.is_some_and(|node| self.routing.prompt_nodes(local).contains(node));
        let now = local.store.now;
        while let Some(queue) = local.store.queues.queue_mut(queue_id)
            && let Some(key) = queue.traffic_mut(now).demand.polls.pop_front()
        {
            if self.waiters.is_live(key) && is_early {
                return queue.traffic_mut(now).held_polls.push(key);
            } else if self.waiters.is_live(key) {
                return self.poll_next(local, key, out);
            }
        }
    }
}
