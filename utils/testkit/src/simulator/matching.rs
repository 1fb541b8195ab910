//! Checks that a waiting worker gets a waiting job in time, at whichever nodes they are.
//!
//! One worker waits on its own queue throughout the fault phase. When the cluster has healed, a job for it is added at another
//! node.

use disque::engine::ClientId;

use super::checker::text;
use super::plan::{Kind, SECOND};
use super::world::World;

const WORKER: ClientId = ClientId(u64::MAX - 1);
const QUEUE: &[u8] = b"rare";
/// The time limit. It equals the interval at which the operator checks.
const BOUND: u64 = 5 * SECOND;
/// The time limit if only a repeated request can help. Disque 1.0-rc1 asks for jobs every 30 seconds. The watch of a
/// current node lasts as long.
const BOUND_BY_REPETITION: u64 = 60 * SECOND;

/// The stage of this check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Meeting {
    WorkerWaits,
    BothWait { job: String, since: u64 },
    Over,
}

impl World {
    /// Takes the next step of this check. `is_whole`: the fault phase is over, and all nodes reach each other.
    pub fn watch_meeting(&mut self, is_whole: bool) {
        let node = self.plan.seed as usize / 7 % self.plan.nodes;
        let Some(engine) = &self.nodes[node].engine else { return };
        let waits = engine.queue_facts(QUEUE).is_some_and(|queue| queue.blocked > 0);
        let forgot =
            self.ledger.history.count(&[Kind::Forget], super::history::ALL_NODES, self.calm_since, self.now)
                > 0;
        let bound = if self.plan.rc1 != 0 || forgot { BOUND_BY_REPETITION } else { BOUND };
        match self.meeting.clone() {
            // The worker has not asked yet, or its node has restarted.
            Meeting::WorkerWaits if !waits => self.request_as(WORKER, node, &[b"GETJOB", b"FROM", QUEUE]),
            Meeting::WorkerWaits if is_whole => {
                let other = (node + 1) % self.plan.nodes;
                let reply = self.ask(other, &[b"ADDJOB", QUEUE, b"x", b"0", b"REPLICATE", b"1"]);
                if let Some(id) = reply.as_deref().and_then(|reply| reply.strip_prefix(b"+")) {
                    self.meeting = Meeting::BothWait { job: text(id.trim_ascii()), since: self.now };
                }
            }
            // The worker is no longer blocked, so it has got the job.
            Meeting::BothWait { job, .. } if !waits => {
                drop(self.ask(node, &[b"ACKJOB", job.as_bytes()]));
                self.meeting = Meeting::Over;
            }
            Meeting::BothWait { job, since } if self.now - since >= bound => {
                self.violate(
                    "apart",
                    format!("{job} and a worker at node {node} have waited for {} s", bound / SECOND),
                );
            }
            _ => {}
        }
    }
}
