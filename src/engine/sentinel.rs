//! Selects the node that Redis libraries in Sentinel mode should use, and decides when to move them to another.
//!
//! Sentinel calls that node the *master*. Here it is only advice, because every node serves every command. Nodes
//! agree on it by rendezvous hashing, without messages, and no guarantee depends on their agreement.

use super::Engine;
use super::api::reply::HelloNode;
use super::cluster::placement::RendezvousKey;
use super::timeouts::ROUND_TRIP;
use crate::bus::Features;
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// The name under which libraries ask for the master.
pub(crate) const MASTER_NAME: &str = "disque";

/// For this long after a switch, subscribers are not moved away from a node that still answers. A node at its
/// memory limit can become full many times a second, and each switch closes their connections.
const MIN_SWITCH_INTERVAL: Millis = Millis(10_000);

/// A disk that is nearly full refuses jobs again and again. That is one incident, until the disk has worked, or has refused
/// jobs anew, for this long without a break.
const DISK_INCIDENT_GAP: Millis = Millis(60_000);

/// One node's answer to the question which node to use.
#[derive(Clone, Debug)]
pub struct SentinelView {
    /// The node to use, unless `is_cut_off`.
    pub master: HelloNode,
    /// Whether clients should ask another node, because this one cannot speak for the cluster.
    pub is_cut_off: bool,
    /// The nodes that answer, support Sentinel's commands and are not leaving, in rendezvous order. They may
    /// include this one.
    pub available: Vec<HelloNode>,
    /// The best guess at the master, for a node that `is_cut_off`. It is never this node.
    pub likely_master: Option<HelloNode>,
    /// The node that would be the master if none were at `maxclients`. Such a node still serves the clients that it has, so
    /// they are not told to leave it. They would only fill the next one.
    master_of_connected: HelloNode,
    /// If this node can no longer be the master of a cluster that is used in Sentinel mode: the time by which the other
    /// nodes know that too.
    deposed_at: Option<UnixMillis>,
    /// Whether the only reason for that is its disk.
    is_deposed_by_disk: bool,
    /// How many members have lost their address to another node.
    replaced: u32,
}

impl SentinelView {
    /// Computes the engine's present view.
    pub fn of(engine: &Engine) -> SentinelView {
        let monitoring = engine.monitoring();
        let (local, nodes) = (monitoring.0, &monitoring.0.nodes);
        let mut available = nodes.sentinel_candidates();
        available.set(NodeIndex::MYSELF, !nodes.is_leaving());

        let (mut full, mut refusing) = (nodes.full_masters(), nodes.last_resort_masters());
        let is_full = engine.header().features.is_some_and(|own| own.contains(Features::FULL));
        full.set(NodeIndex::MYSELF, is_full);
        refusing.set(NodeIndex::MYSELF, is_full || nodes.is_at_maxclients());
        let stable = available.intersection(local.coordinators.candidates());
        let key = RendezvousKey::of_queue(MASTER_NAME.as_bytes());
        let first_of = |set: NodeSet| nodes.coordinator_of(key, set);
        let best_without = |last| [stable.without(last), stable, available].into_iter().find_map(first_of);
        let master = best_without(refusing);

        let (now, is_minority) = (local.store.now, nodes.is_in_minority(local.store.now));
        let is_outsider = nodes.is_refused() || nodes.is_not_joined();
        let has_left = is_outsider || nodes.is_leaving() && master.is_some();
        let deposed_at = if is_minority {
            Some(nodes.deposed_at(now, local.rt.settings.node_timeout))
        } else if has_left {
            // A node pings all members when it begins to leave.
            Some(now + Millis(ROUND_TRIP))
        } else {
            // Full memory is no reason, because the other nodes have the same jobs, and are usually as full.
            let lacks_disk = local.store.disk.fails || local.store.disk.budget.is_low;
            (lacks_disk && !stable.without(refusing).is_empty())
                .then(|| now + nodes.ping_interval() + Millis(ROUND_TRIP))
        };
        let describe = |node| nodes.hello_node(node, &local.rt.settings);
        SentinelView {
            master: describe(master.unwrap_or(NodeIndex::MYSELF)),
            is_cut_off: is_minority || is_outsider || monitoring.lacks_seeds(),
            available: nodes.ranked(key, available).into_iter().map(describe).collect(),
            likely_master: nodes.likely_masters(now).into_iter().find_map(first_of).map(describe),
            master_of_connected: describe(best_without(full).unwrap_or(NodeIndex::MYSELF)),
            deposed_at: deposed_at.filter(|_| nodes.is_sentinel_in_use()),
            is_deposed_by_disk: deposed_at.is_some() && !is_minority && !has_left,
            replaced: nodes.members().without(nodes.returnable_members()).len(),
        }
    }

    /// Returns the master and the nodes that rank above it, any of which may be naming itself.
    fn possible_masters(&self) -> impl Iterator<Item = &HelloNode> {
        self.available.iter().take_while(|node| node.id != self.master.id).chain([&self.master])
    }
}

/// An event for subscribers.
#[derive(Clone, Debug)]
pub struct Failover {
    /// The node to leave.
    pub from: HelloNode,
    /// The node to use. `None` if this node is cut off, so that subscribers should ask another.
    pub to: Option<HelloNode>,
}

/// Turns successive views into events.
#[derive(Debug)]
pub struct FailoverDetector {
    /// The master of the connected clients at the last event.
    master: HelloNode,
    is_cut_off: bool,
    /// The nodes that subscribers may have moved to since then, on any node's advice. Jedis leaves a node only
    /// on an event, so the loss of each needs one, even if this node's own choice stays the same.
    maybe_in_use: Vec<HelloNode>,
    next_optional_switch: UnixMillis,
    replaced: u32,
}

impl FailoverDetector {
    /// Starts from a view that subscribers already know.
    pub fn new(view: &SentinelView) -> FailoverDetector {
        FailoverDetector {
            master: view.master_of_connected.clone(),
            is_cut_off: view.is_cut_off,
            maybe_in_use: view.possible_masters().cloned().collect(),
            next_optional_switch: UnixMillis(0),
            replaced: view.replaced,
        }
    }

    /// Takes the present view, and returns the event to publish, if there is one.
    pub fn update(&mut self, view: &SentinelView, now: UnixMillis) -> Option<Failover> {
        let was_cut_off = std::mem::replace(&mut self.is_cut_off, view.is_cut_off);
        if view.is_cut_off {
            return (!was_cut_off).then(|| Failover { from: self.master.clone(), to: None });
        }
        for node in view.possible_masters() {
            if !contains(&self.maybe_in_use, node) {
                self.maybe_in_use.push(node.clone());
            }
        }
        let is_lost = |node: &&HelloNode| node.id != view.master.id && !contains(&view.available, node);
        let is_replaced = view.master_of_connected.id != self.master.id && self.next_optional_switch <= now;
        let lost = self.maybe_in_use.iter().find(is_lost);
        // A node that has restarted with an empty directory names itself until a member has pinged it.
        let may_be_misled = std::mem::replace(&mut self.replaced, view.replaced) < view.replaced;
        let from = lost.or((was_cut_off || is_replaced || may_be_misled).then_some(&self.master))?.clone();
        *self = FailoverDetector {
            next_optional_switch: now + MIN_SWITCH_INTERVAL,
            ..FailoverDetector::new(view)
        };
        Some(Failover { from, to: Some(view.master.clone()) })
    }
}

/// Decides when a node disconnects its clients, which is what makes Redis libraries ask for the master again.
///
/// That happens once per incident, so a client that comes back directly is served. It must not happen before the other nodes
/// name a new master, or they would send the clients back.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demotion {
    stage: Stage,
    /// Until this time, trouble with the disk belongs to an incident for which the clients were disconnected.
    disk_incident_until: UnixMillis,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// The node can be the master.
    #[default]
    None,
    /// It disconnects its clients at this time.
    Due(UnixMillis),
    /// It has disconnected them.
    Done,
}

impl Demotion {
    /// Takes the present view, and returns whether to disconnect the clients now.
    pub fn update(&mut self, view: &SentinelView, now: UnixMillis) -> bool {
        let is_relapse = view.is_deposed_by_disk && now < self.disk_incident_until;
        let due_at = view.deposed_at.map(|at| if is_relapse { now + DISK_INCIDENT_GAP } else { at });
        let before = self.stage;
        self.stage = match (before, due_at) {
            (_, None) => Stage::None,
            (Stage::None, Some(at)) => Stage::Due(at),
            (Stage::Due(planned), Some(at)) if now < planned => Stage::Due(planned.min(at)),
            (Stage::Due(_) | Stage::Done, Some(_)) => Stage::Done,
        };
        if is_relapse || view.is_deposed_by_disk && self.stage == Stage::Done {
            self.disk_incident_until = now + DISK_INCIDENT_GAP;
        }
        self.stage == Stage::Done && before != Stage::Done
    }

    /// Whether the node could be the master at the last update.
    pub(crate) fn is_over(&self) -> bool {
        self.stage == Stage::None
    }
}

fn contains(nodes: &[HelloNode], node: &HelloNode) -> bool {
    nodes.iter().any(|other| other.id == node.id)
}
