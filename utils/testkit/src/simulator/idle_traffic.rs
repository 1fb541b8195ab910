//! Checks that an idle cluster sends few messages. Each run ends with an idle interval, whose messages are counted.
//!
//! The operator (`recovery.rs`) calls `has_rested` in each round of the recovery phase. The check estimates the usual
//! traffic, and reports more than twice that.

use super::plan::MS;
use super::world::World;

/// The numbers of messages and requests up to some time.
#[derive(Clone, Copy, Debug)]
pub struct Said {
    at: u64,
    heartbeats: u64,
    others: u64,
    requests: u64,
}

impl World {
    /// Returns true once the cluster has been idle for a whole interval, and then checks that interval's traffic.
    /// `rests` says whether it is idle now.
    pub fn has_rested(&mut self, rests: bool) -> bool {
        let said = self.said();
        let Some(before) = self.rests_since.take_if(|_| rests) else {
            self.rests_since = rests.then_some(said);
            return false;
        };
        let nodes = self.nodes.iter().filter(|node| node.runs()).count() as u64;
        let (span, others) = (said.at - before.at, nodes.saturating_sub(1));
        // Each node sends one ping per second, and one to each other node every half node timeout. Each gets an answer and a
        // digest of the policies.
        let pings = 1 + span / (1000 * MS) + others * (1 + span / (self.plan.node_timeout_ms * MS / 2));
        // Each pair of nodes also exchanges a ping once per interval, and the pings above count for that. The interval is
        // a second, and "beyond eight nodes, that second grows by 125 ms per node" (docs/internals/protocol/bus.md).
        let pings_for_pairs = others * span / (2 * (125 * nodes).max(1000) * MS);
        // A node watches each queue of its workers, and renews that while they wait.
        let queues =
            self.plan.queues + super::workloads::of(&self.plan).map_or(0, |play| play.queues().len() as u64);
        // The workers of the recovery phase also wait for dead letters, and for keyed and scheduled jobs.
        let further_queues = self.plan.queues + super::unique_keys::QUEUES.len() as u64;

        let usual_others = nodes * pings
            + further_queues * nodes
            + queues * (nodes * others + 2 * (said.requests - before.requests));
        let sums = [
            ("heartbeats", said.heartbeats - before.heartbeats, 2 * nodes * pings.max(pings_for_pairs)),
            ("other messages", said.others - before.others, usual_others),
        ];
        for (what, sent, usual) in sums {
            if sent > 2 * usual {
                let secs = span / (1000 * MS);
                self.violate("restless", format!("{sent} {what} in {secs} s at rest instead of {usual}"));
            }
        }
        true
    }

    fn said(&self) -> Said {
        let heartbeats = ["PING", "PONG", "MEET"].map(|name| self.coverage.sent_of(name)).iter().sum();
        let (at, others) = (self.now, self.messages - heartbeats);
        Said { at, heartbeats, others, requests: self.requests }
    }
}
