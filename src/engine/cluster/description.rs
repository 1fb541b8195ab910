//! Builds the views of the cluster that leave the engine: the bus frame header, `nodes.conf`, and the replies to
//! CLUSTER NODES, CLUSTER INFO and HELLO.

use std::net::IpAddr;

use super::Cluster;
use super::node_table::Node;
use crate::bus::{Features, Header, NodeFlags, NodeLine, NodesConf};
use crate::engine::api::EngineSettings;
use crate::engine::api::reply::{ClusterInfo, HelloNode};
use crate::types::{NodeIndex, UnixMillis, limits};

/// The priorities in a HELLO reply, best first: a healthy node, one without a link or late with its PONG, a suspected one, and one that
/// has failed or is leaving.
const PRIORITY_GOOD: u8 = 1;
const PRIORITY_UNLINKED: u8 = 5;
const PRIORITY_SUSPECTED: u8 = 10;
const PRIORITY_BAD: u8 = 100;

impl Cluster {
    /// Returns the header that the event loop writes into every frame that it sends.
    pub(in crate::engine) fn header(&self, settings: &EngineSettings, features: Features) -> Header {
        let &EngineSettings { port, bus_port, announce_ip, .. } = settings;
        let usual = port.checked_add(limits::BUS_PORT_OFFSET);
        Header {
            sender: self.me(),
            ip: announce_ip,
            port,
            // The default bus port is left out, since the receiver derives it from the client port.
            bus_port: (usual != Some(bus_port)).then_some(bus_port),
            leaving: self.leaving,
            features: Some(features.union(self.sentinel_features())),
        }
    }

    /// Returns the node table to store in `nodes.conf`.
    ///
    /// PFAIL flags are left out: a suspicion is short-lived, and means nothing after a restart.
    pub(in crate::engine) fn nodes_conf(&self, settings: &EngineSettings, now: UnixMillis) -> NodesConf {
        let mut myself = self.own_line(settings);
        // Until a peer connects, this node does not know its own IP address. Keep the one from the previous run.
        myself.ip = myself.ip.or(self.seeds.former().map(|address| address.ip));
        myself.flags.set(NodeFlags::BOOTSTRAPPING, self.stores_bootstrapping());
        myself.flags.set(NodeFlags::STANDALONE, self.expectation.is_declined());
        let mut nodes = vec![myself];
        for node in self.table.members().iter() {
            let mut line = self.table[node].stored_line();
            line.flags.set(NodeFlags::PFAIL, false);
            line.flags.set(NodeFlags::UNVERIFIED, !self.table[node].losses.is_empty());
            nodes.push(line);
        }
        NodesConf { nodes, forgotten: self.forgotten.list(now), ..NodesConf::default() }
    }

    /// Returns the node table for CLUSTER NODES, which includes handshakes.
    pub(in crate::engine) fn nodes_shown(&self, settings: &EngineSettings) -> NodesConf {
        let members = self.table.members();
        let members = members.iter().map(|node| self.table[node].line());
        let handshakes = self.listed_handshakes().map(|handshake| NodeLine {
            id: handshake.name,
            ip: Some(handshake.address.ip),
            port: handshake.address.port,
            bus_port: None,
            flags: NodeFlags::HANDSHAKE,
            ping_sent: handshake.greeted,
            pong_received: UnixMillis(0),
            connected: handshake.link.is_some_and(|link| link.up),
        });
        let nodes = std::iter::once(self.own_line(settings)).chain(members).chain(handshakes).collect();
        NodesConf { nodes, ..NodesConf::default() }
    }

    /// Returns this node's line for `nodes.conf` and CLUSTER NODES.
    fn own_line(&self, settings: &EngineSettings) -> NodeLine {
        let mut flags = NodeFlags::MYSELF;
        flags.set(NodeFlags::LEAVING, self.leaving);
        NodeLine {
            id: self.me(),
            ip: self.own_ip(settings),
            port: settings.port,
            bus_port: None,
            flags,
            ping_sent: UnixMillis(0),
            pong_received: UnixMillis(0),
            connected: true,
        }
    }

    fn own_ip(&self, settings: &EngineSettings) -> Option<IpAddr> {
        settings.announce_ip.or(self.ip)
    }

    /// Whether the node table has changed since it was stored.
    pub(in crate::engine) fn is_unsaved(&self) -> bool {
        self.unsaved
    }

    /// Marks the node table as stored.
    pub(in crate::engine) fn saved(&mut self) {
        self.unsaved = false;
    }

    /// Returns the CLUSTER INFO statistics. The counters for job transfers are left at zero for the caller to fill
    /// in.
    pub(in crate::engine) fn info(&self) -> ClusterInfo {
        ClusterInfo {
            known_nodes: self.known(),
            reachable_nodes: self.expected_targets().len().into(),
            size: self.size(),
            refused: self.is_refused(),
            translated_nodes: self.table.iter().filter(|(_, node)| node.is_translated).count() as u64,
            messages_sent: self.messages_sent,
            messages_received: self.messages_received,
            matching_sent: 0,
            jobs_came: 0,
            jobs_went: 0,
        }
    }

    /// Returns a member's name for the log: its address and the start of its ID.
    pub(in crate::engine) fn name(&self, node: NodeIndex) -> String {
        self.table[node].name()
    }

    /// Returns the node list of a HELLO reply, with this node first.
    pub(in crate::engine) fn hello(&self, settings: &EngineSettings) -> Vec<HelloNode> {
        let myself = self.hello_node(NodeIndex::MYSELF, settings);
        let members = self.table.members().iter().map(|node| self.hello_node(node, settings));
        let handshakes = self.listed_handshakes().map(|handshake| HelloNode {
            id: handshake.name,
            ip: Some(handshake.address.ip),
            port: handshake.address.port,
            priority: PRIORITY_UNLINKED,
        });
        std::iter::once(myself).chain(members).chain(handshakes).collect()
    }

    /// Returns the client address that a member has lost to another node, unless that node is a member.
    pub(in crate::engine) fn address_of_replacement(&self, node: NodeIndex) -> Option<std::net::SocketAddr> {
        let lost = self.table[node].lost_address?;
        self.members().iter().all(|member| self.table[member].address != Some(lost)).then(|| lost.client())
    }

    /// Describes this node or a member as HELLO does.
    pub(in crate::engine) fn hello_node(&self, node: NodeIndex, settings: &EngineSettings) -> HelloNode {
        if node == NodeIndex::MYSELF {
            let priority = if self.leaving { PRIORITY_BAD } else { PRIORITY_GOOD };
            return HelloNode { id: self.me(), ip: self.own_ip(settings), port: settings.port, priority };
        }
        let is_unheard = self.lag.unheard.contains(node) || self.has_ignored_end(node);
        // Members that refuse this node still answer its pings, but are of no use to its clients.
        hello_member(&self.table[node], self.is_refused() || is_unheard)
    }
}

fn hello_member(node: &Node, is_unheard: bool) -> HelloNode {
    let priority = if node.fail || node.leaving {
        PRIORITY_BAD
    } else if node.pfail {
        PRIORITY_SUSPECTED
    } else if node.link_up().is_none() || is_unheard {
        PRIORITY_UNLINKED
    } else {
        PRIORITY_GOOD
    };
    let (ip, port) = node.address.map_or((None, 0), |address| (Some(address.ip), address.port));
    HelloNode { id: node.id, ip, port, priority }
}
