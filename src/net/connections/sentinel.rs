//! The replies and events with which a node acts as a Redis Sentinel. `engine/sentinel.rs` selects the master.

use super::{Addresses, Client, Connections};
use crate::command::CommandError;
use crate::engine::{FailoverDetector, HelloNode, MASTER_NAME, SentinelView};
use crate::resp::Value;
use crate::types::{Args, Millis, UnixMillis};

/// The shortest time between two checks for a failover, so that a busy event loop spends little on them.
const CHECK_INTERVAL: Millis = Millis(20);

/// The user to whom ROLE says `sentinel`. redis-rs demands that role of a sentinel and `master` of the master, and
/// its two connections differ only in their credentials.
const SENTINEL_USER: &[u8] = b"sentinel";

const CUT_OFF: &str = "IDONTKNOW This node is loading or cut off from the cluster; ask another node";
const UNKNOWN_NAME: &str = "ERR No such master with that name; the name is 'disque'";
const UNKNOWN_SUBCOMMAND: &str = "ERR Unknown subcommand, try SENTINEL (GET-MASTER-ADDR-BY-NAME | MASTER | MASTERS | SENTINELS | REPLICAS)";

/// The state of the checks for a failover, which run only while the cluster is used in Sentinel mode.
#[derive(Debug, Default)]
pub(super) struct FailoverWatch {
    /// `None` without subscribers.
    pub(super) detector: Option<FailoverDetector>,
    next_check: UnixMillis,
    /// Whether an iteration has skipped its check, so that the loop must wake at `next_check`.
    is_check_pending: bool,
}

impl FailoverWatch {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.is_check_pending.then_some(self.next_check)
    }
}

impl Connections {
    /// Runs SENTINEL. `peers` is the number of other members.
    pub(in crate::net) fn sentinel(
        &mut self,
        slot: u32,
        args: &Args<'_>,
        view: &SentinelView,
        peers: u64,
        addresses: Addresses<'_>,
    ) {
        let client = &*self.client_mut(slot);
        // Predis reads the first three fields by position.
        let record = |name: &str, node: &HelloNode, flags: &str| -> Vec<(Value, Value)> {
            let (host, port) = addresses.of(node, client);
            vec![
                ("name".into(), name.into()),
                ("ip".into(), host.into()),
                ("port".into(), port.to_string().into()),
                ("runid".into(), node.id.to_string().into()),
                ("flags".into(), flags.into()),
            ]
        };
        let master = || {
            let flags = if view.is_cut_off { "s_down,master" } else { "master" };
            let mut fields = record(MASTER_NAME, &view.master, flags);
            fields.push(("num-other-sentinels".into(), peers.to_string().into()));
            Value::Map(fields)
        };
        let if_known = |reply| if view.is_cut_off { Value::error(CUT_OFF) } else { reply };
        let (arity, reply) = match args.at(1).to_ascii_lowercase().as_slice() {
            b"masters" => (2, Value::Array(vec![master()])),
            b"master" => (3, if_known(master())),
            b"get-master-addr-by-name" => {
                // Lettuce asks only the first node that it reaches, so a guess serves it better than an error.
                let node = if view.is_cut_off { view.likely_master.as_ref() } else { Some(&view.master) };
                let address = node.map(|node| addresses.of(node, client));
                let found =
                    address.map(|(host, port)| Value::Array(vec![host.into(), port.to_string().into()]));
                (3, found.unwrap_or_else(|| Value::error(CUT_OFF)))
            }
            b"sentinels" => {
                let others = view.available.iter().filter(|node| node.id != addresses.me);
                (3, others.map(|node| Value::Map(record(&node.id.to_string(), node, "sentinel"))).collect())
            }
            b"replicas" | b"slaves" => (3, Value::Array(Vec::new())),
            _ => return self.refuse(slot, UNKNOWN_SUBCOMMAND.as_bytes()),
        };
        if args.len() != arity {
            self.refuse(slot, &CommandError::WrongArity("sentinel").text());
        } else if args.get(2).is_some_and(|name| name != MASTER_NAME.as_bytes()) {
            self.refuse(slot, UNKNOWN_NAME.as_bytes());
        } else {
            self.reply(slot, reply);
        }
    }

    /// Runs ROLE. A sentinel lists its masters, and a master its replication offset and its replicas.
    pub(in crate::net) fn role(&mut self, slot: u32) {
        let role = if self.client_mut(slot).user().is_some_and(|user| user.name() == SENTINEL_USER) {
            vec!["sentinel".into(), Value::Array(vec![MASTER_NAME.into()])]
        } else {
            vec!["master".into(), Value::Int(0), Value::Array(Vec::new())]
        };
        self.reply(slot, Value::Array(role));
    }

    /// Whether to call [`Connections::publish_failover`] now. Call this in every iteration.
    pub(in crate::net) fn begin_failover_check(&mut self, is_sentinel_in_use: bool) -> bool {
        if self.subscribers.is_empty() && !is_sentinel_in_use {
            return false;
        }
        // The first subscriber's events begin with the state at its subscription.
        let lacks_detector = self.failover.detector.is_none() && !self.subscribers.is_empty();
        let is_due = lacks_detector || self.failover.next_check <= self.now;
        self.failover.is_check_pending = !is_due;
        // Behind the start barrier, the view of the cluster is incomplete or out of date.
        is_due && !self.pauses.is_barrier_closed
    }

    /// Tells the subscribers if they should leave their node.
    pub(in crate::net) fn publish_failover(&mut self, view: &SentinelView, addresses: Addresses<'_>) {
        self.failover.next_check = self.now + CHECK_INTERVAL;
        if self.subscribers.is_empty() {
            return;
        }
        let detector = self.failover.detector.get_or_insert_with(|| FailoverDetector::new(view));
        if let Some(failover) = detector.update(view, self.now) {
            let address = |node: &HelloNode, client: &Client| {
                let (host, port) = addresses.of(node, client);
                format!("{host} {port}")
            };
            // node-redis does not subscribe to `+switch-master`, so every switch needs `+sdown` too.
            self.publish("+sdown", |client| {
                format!("master {MASTER_NAME} {}", address(&failover.from, client))
            });
            if let Some(to) = &failover.to {
                self.publish("+switch-master", |client| {
                    format!("{MASTER_NAME} {} {}", address(&failover.from, client), address(to, client))
                });
            }
        }
    }
}
