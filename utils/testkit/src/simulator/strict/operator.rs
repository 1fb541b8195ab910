//! Carries out routine operations and faults, and keeps them inside the fault model:
//!
//! * One node at a time is stopped, crashed, drained, added or removed, but crashes that lose no data may overlap. Network,
//!   disk and memory faults overlap freely.
//! * A node loses its data only when the cluster has had time to repair the previous loss or drain.
//! * At least three members remain.
//!
//! The driver passes each disruption of the scenario to `order`, and calls `poll` until `is_idle`. *Exclusive*
//! kinds, those of the first rule, wait for their turn. The operator records what it does in the timeline, which the
//! model reads.

use std::collections::VecDeque;

use disque::engine::{Control, Input};
use disque::types::NodeId;

use super::super::plan::{Fault, Kind as WorldFault};
use super::cluster::Cluster;
use super::disruption::{Disruption, Kind, Timeline};
use super::scenario::{Nodes, Scenario, nodes_in};
use super::{MS, SECOND, Violation};

const MAXMEMORY: u64 = 1 << 30;
/// How long a drain or a join may take in a healthy cluster. A drain may wait for the longest lease.
const OPERATION_LIMIT: u64 = 360 * SECOND;
/// A drained node is stopped once it has had no job for this long.
const EMPTY_FOR: u64 = 100 * MS;

/// A routine operation or fault that the scenario asks for.
#[derive(Clone, Copy, Debug)]
pub struct Order {
    pub kind: Kind,
    pub node: usize,
    /// The further nodes that it names, such as the rest of one side of a partition.
    pub others: Nodes,
    pub lasts: u64,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Ends at this time.
    Until(u64),
    /// The node last had a job at this time.
    Draining(u64),
    Joining,
    /// The operation has finished, and is complete when the node runs again.
    Starting,
}

#[derive(Debug)]
struct Running {
    order: Order,
    /// Its index in the timeline.
    entry: usize,
    stage: Stage,
    /// The node's ID at the beginning, for CLUSTER FORGET.
    id: Option<NodeId>,
}

pub struct Operator {
    pub timeline: Timeline,
    pub violations: Vec<Violation>,
    /// The nodes that clients know of.
    pub members: Nodes,
    /// The exclusive orders that have not begun.
    waiting: VecDeque<Order>,
    running: Vec<Running>,
    aof: Option<disque::aof::SyncPolicy>,
}

impl Operator {
    pub fn new(scenario: &Scenario) -> Operator {
        let repair_time = 2 * scenario.node_timeout_ms * MS + 10 * SECOND;
        Operator {
            timeline: Timeline {
                entries: Vec::new(),
                staying: vec![(0, scenario.nodes as u32)],
                repair_time,
                node_timeout: scenario.node_timeout_ms * MS,
            },
            violations: Vec::new(),
            members: (1 << scenario.nodes) - 1,
            waiting: VecDeque::new(),
            running: Vec::new(),
            aof: scenario.aof,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    /// Whether the node is about to join, or has been told to and knows no member yet.
    pub fn is_joining(&self, cluster: &Cluster, node: usize) -> bool {
        let joins = |order: &Order| order.kind == Kind::Join && order.node == node;
        self.waiting.iter().any(joins)
            || (self.running.iter().any(|running| joins(&running.order)) && is_alone(cluster, node))
    }

    pub fn order(&mut self, cluster: &mut Cluster, order: Order) {
        if order.kind.is_exclusive() {
            self.waiting.push_back(order);
        } else {
            self.begin(cluster, order);
        }
        self.poll(cluster);
    }

    pub fn poll(&mut self, cluster: &mut Cluster) {
        for mut running in std::mem::take(&mut self.running) {
            if self.advance(cluster, &mut running) {
                self.timeline.entries[running.entry].until = cluster.now();
                self.count_staying(cluster.now(), running.order.kind.is_exclusive(), 0);
            } else {
                self.running.push(running);
            }
        }
        while let Some(order) = self.waiting.front().copied().filter(|order| self.may_begin(cluster, order)) {
            self.waiting.pop_front();
            self.begin(cluster, order);
        }
        cluster.observe();
    }

    /// If `has_changed`, records the number of members, less the `leaving` ones, in the timeline.
    fn count_staying(&mut self, now: u64, has_changed: bool, leaving: u32) {
        if has_changed {
            self.timeline.staying.push((now, self.members.count_ones() - leaving));
        }
    }

    /// Whether an exclusive order can begin now without leaving the fault model.
    fn may_begin(&self, cluster: &Cluster, order: &Order) -> bool {
        let (now, entries) = (cluster.now(), &self.timeline.entries);
        let keeps_data =
            |kind: Kind| matches!(kind, Kind::Crash | Kind::PowerLoss) && !kind.loses_data(self.aof);
        let may_overlap =
            |entry: &Disruption| keeps_data(entry.kind) && keeps_data(order.kind) && entry.node != order.node;
        let is_free = entries
            .iter()
            .all(|entry| !entry.kind.is_exclusive() || entry.recovered() < now || may_overlap(entry));
        let is_repaired = || {
            let mut losses = entries.iter().filter(|entry| entry.loses_data || entry.kind.drains());
            losses.all(|entry| self.timeline.quiet_for(self.timeline.repair_time, entry.from) < now)
        };
        // The operator starts no routine operation while some member does not answer.
        let can_start = !order.kind.is_routine() || nodes_in(self.members).all(|node| cluster.responds(node));
        is_free && can_start && (!order.kind.loses_data(self.aof) || is_repaired())
    }

    /// Begins an operation or fault, or drops the order if it is impossible in the present cluster.
    fn begin(&mut self, cluster: &mut Cluster, mut order: Order) {
        let Order { kind, node, .. } = order;
        let removes = matches!(kind, Kind::Remove | Kind::NodeLoss);
        let is_member = self.members & (1 << node) != 0;
        // A join needs a non-member, and every other kind needs a member.
        if is_member == (kind == Kind::Join)
            || (removes && self.members.count_ones() <= 3)
            || !kind.applies_to(self.aof)
        {
            return;
        }
        order.others =
            if kind == Kind::Blackout { self.members } else { order.others & self.members } & !(1 << node);
        let (now, nodes, loses_data) = (cluster.now(), order.others | 1 << node, kind.loses_data(self.aof));
        self.timeline.entries.push(Disruption { kind, node, nodes, from: now, until: u64::MAX, loses_data });
        let id = cluster.world.id_of(node);
        let mut stage = Stage::Until(now + order.lasts);
        match kind {
            Kind::Restart => cluster.shut_down(node),
            Kind::Drain | Kind::Leave | Kind::Remove => {
                cluster.world.ask(node, &[b"CLUSTER", b"LEAVING", b"yes"]);
                self.count_staying(now, true, 1);
                stage = if kind == Kind::Leave { stage } else { Stage::Draining(now) };
            }
            Kind::Join => {
                cluster.world.start_node(node);
                cluster.world.meet(self.members.trailing_zeros() as usize, node);
                self.members |= 1 << node;
                stage = Stage::Joining;
            }
            Kind::Rewrite => {
                cluster.world.nodes[node].log.iter_mut().for_each(|log| log.ask_rewrite());
                cluster.world.submit(node);
            }
            Kind::MemoryHigh => nodes_in(nodes).for_each(|node| use_memory(cluster, node, 80)),
            Kind::MemoryFull => use_memory(cluster, node, 97),
            Kind::DiskHang => cluster.world.begin_disk_hang(node),
            Kind::ReadErrors => cluster.world.nodes[node].disk.unreadable_until = now + order.lasts,
            _ => faults_of(&order).iter().for_each(|fault| cluster.world.apply(0, fault)),
        }
        if kind == Kind::NodeLoss {
            self.retire(cluster, node);
        }
        // The census can drop the node's jobs at once only if all of them are lost now. Otherwise its next scan
        // finds what is left.
        if loses_data && kind != Kind::CrashMidStep && (kind != Kind::PowerLoss || self.aof.is_none()) {
            cluster.census.clear(node, now);
        }
        // A rewrite must have no visible effect, so it is hidden from the model.
        if kind == Kind::Rewrite {
            self.timeline.entries.pop();
        } else {
            self.running.push(Running { order, entry: self.timeline.entries.len() - 1, stage, id });
        }
    }

    /// Advances a running operation or fault. Returns true when it is complete.
    fn advance(&mut self, cluster: &mut Cluster, running: &mut Running) -> bool {
        let (now, Order { kind, node, .. }) = (cluster.now(), running.order);
        match running.stage {
            Stage::Until(end) if now >= end && self.end(cluster, running) => running.stage = Stage::Starting,
            Stage::Until(_) => {}
            Stage::Draining(_) if cluster.engine(node).is_some_and(|engine| engine.job_count() > 0) => {
                running.stage = Stage::Draining(now);
                if self.is_overdue(now, running, "drain-does-not-finish") {
                    // Call the drain off, so that the run can go on.
                    running.order.kind = Kind::Leave;
                    running.stage = Stage::Until(now);
                }
            }
            Stage::Draining(since) if now >= since + EMPTY_FOR && self.all_respond(cluster) => {
                cluster.shut_down(node);
                if kind == Kind::Remove {
                    self.retire(cluster, node);
                }
                running.stage =
                    Stage::Until(if kind == Kind::Remove { now } else { now + running.order.lasts });
            }
            Stage::Draining(_) => {}
            Stage::Joining => {
                // MEET gives up if its node cannot be reached.
                if now.is_multiple_of(5 * SECOND) && is_alone(cluster, node) {
                    cluster.world.meet(self.members.trailing_zeros() as usize, node);
                }
                let others = u64::from(self.members.count_ones()) - 1;
                let sees_all = |node| {
                    cluster.engine(node).is_some_and(|engine| engine.cluster_info().reachable_nodes == others)
                };
                return nodes_in(self.members).all(sees_all)
                    || self.is_overdue(now, running, "join-does-not-finish");
            }
            Stage::Starting => {
                let nodes = (running.order.others | 1 << node) & self.members;
                if kind.is_exclusive() && !nodes_in(nodes).all(|node| cluster.responds(node)) {
                    return false;
                }
                // A full disk may have kept the end of an earlier drain out of nodes.conf.
                let had_full_disk = self.timeline.entries.iter().any(|entry| entry.kind.stops_writes());
                if matches!(kind, Kind::Drain | Kind::Leave) || kind.is_crash() && had_full_disk {
                    cluster.world.ask(node, &[b"CLUSTER", b"LEAVING", b"no"]);
                }
                return true;
            }
        }
        false
    }

    /// Ends an operation or fault. Returns false if it must wait for nodes that do not answer.
    fn end(&mut self, cluster: &mut Cluster, running: &Running) -> bool {
        let Order { kind, node, others, .. } = running.order;
        match kind {
            Kind::Restart | Kind::Drain => cluster.world.start_node(node),
            Kind::Remove | Kind::NodeLoss if !self.all_respond(cluster) => return false,
            Kind::Remove | Kind::NodeLoss => {
                for (member, id) in nodes_in(self.members).filter_map(|member| Some((member, running.id?))) {
                    cluster.world.ask(member, &[b"CLUSTER", b"FORGET", &id.text()]);
                }
            }
            Kind::MemoryHigh | Kind::MemoryFull => {
                nodes_in(others | 1 << node).for_each(|node| use_memory(cluster, node, 0));
            }
            Kind::DiskHang => cluster.world.end_disk_hang(node),
            _ => faults_of(&running.order).iter().for_each(|fault| cluster.world.end_fault(fault)),
        }
        true
    }

    fn all_respond(&self, cluster: &Cluster) -> bool {
        nodes_in(self.members).all(|node| cluster.responds(node))
    }

    /// Removes a stopped node from the members for good.
    fn retire(&mut self, cluster: &mut Cluster, node: usize) {
        self.members &= !(1 << node);
        self.count_staying(cluster.now(), true, 0);
        cluster.world.nodes[node].exists = false;
        cluster.census.clear(node, cluster.world.now);
    }

    /// Whether the operation has exceeded `OPERATION_LIMIT`. If so, also records a violation of the rule `kind`.
    fn is_overdue(&mut self, now: u64, running: &Running, kind: &'static str) -> bool {
        let is_overdue = now > self.timeline.entries[running.entry].from + OPERATION_LIMIT;
        if is_overdue {
            let text = format!("n{} is not done after {} s", running.order.node, OPERATION_LIMIT / SECOND);
            self.violations.push(Violation { kind, at: now, body: None, text });
        }
        is_overdue
    }
}

fn is_alone(cluster: &Cluster, node: usize) -> bool {
    cluster.engine(node).is_some_and(|engine| engine.cluster_info().size == 1)
}

/// Simulates connections that use `percent` of the node's `maxmemory`.
fn use_memory(cluster: &mut Cluster, node: usize, percent: u64) {
    cluster.world.step(node, Input::Control(Control::ShellMemory(MAXMEMORY / 100 * percent)));
    cluster.world.set_maxmemory(node, MAXMEMORY);
}

/// Translates a disruption into faults of the simulated network and machines.
fn faults_of(order: &Order) -> Vec<Fault> {
    let Order { kind, node, others, lasts } = *order;
    let fault = |kind, a, b, amount| Fault { at: 0, lasts, kind, a, b, amount };
    let one = |kind| vec![fault(kind, node, node, lasts / MS)];
    let links = |kind, amount| nodes_in(others).map(|other| fault(kind, node, other, amount)).collect();
    match kind {
        Kind::Crash => one(WorldFault::Crash),
        Kind::CrashMidStep => one(WorldFault::CrashMidStep),
        Kind::PowerLoss | Kind::NodeLoss => one(WorldFault::PowerLoss),
        Kind::Blackout => {
            nodes_in(others | 1 << node).map(|node| fault(WorldFault::PowerLoss, node, node, 0)).collect()
        }
        Kind::DiskLoss => one(WorldFault::DiskLost),
        Kind::Partition => vec![fault(WorldFault::Halves, node, node, u64::from(others | 1 << node))],
        Kind::OneWay => links(WorldFault::OneWayCut, 0),
        Kind::LinkReset => links(WorldFault::LinkReset, 1),
        Kind::Latency => links(WorldFault::Delay, 700 * MS),
        Kind::PacketLoss => vec![fault(WorldFault::Loss, node, node, 50)],
        Kind::Stall => one(WorldFault::Pause),
        Kind::Slow => {
            vec![fault(WorldFault::Slow, node, node, [300, 700, 1500][(lasts / MS % 3) as usize] * MS)]
        }
        Kind::DiskFull => one(WorldFault::DiskFull),
        _ => Vec::new(),
    }
}
