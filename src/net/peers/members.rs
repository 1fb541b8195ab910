//! The network layer's view of the members: each one's bus address, and the host name and TLS port that it
//! announces.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::bus::{NodeFlags, NodesConf};
use crate::types::NodeId;
use crate::types::limits::BUS_PORT_OFFSET;

/// The outcome of the latest link to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// A node has answered, or nothing is known.
    Answering,
    /// Something accepts connections and does not answer, such as a frozen process.
    Silent,
    /// Connecting has failed, or the link has ended before any node answered.
    Unreachable,
}

/// The members of the stored node table.
#[derive(Debug, Default)]
pub(in crate::net) struct Members {
    /// The bus address at which each member last answered, and whether it still does.
    addresses: BTreeMap<NodeId, (SocketAddr, Reach)>,
    tls_ports: BTreeMap<NodeId, u16>,
    hostnames: BTreeMap<NodeId, String>,
}

impl Members {
    /// Updates the addresses from a changed node table, and drops the nodes that are no longer in it.
    pub(in crate::net) fn update(&mut self, table: &NodesConf) {
        let earlier = std::mem::take(&mut self.addresses);
        for line in table
            .nodes
            .iter()
            .filter(|line| !line.flags.has(NodeFlags::MYSELF) && !line.flags.has(NodeFlags::NOADDR))
        {
            // Without an explicit bus port, the bus is at a fixed offset from the client port.
            if let Some((ip, port)) = line.ip.zip(line.bus_port.or(line.port.checked_add(BUS_PORT_OFFSET))) {
                let address = SocketAddr::new(ip, port);
                // What is known about an address stays valid while the address is unchanged.
                let known = earlier.get(&line.id).filter(|(known, _)| *known == address);
                self.addresses.insert(line.id, known.copied().unwrap_or((address, Reach::Answering)));
            }
        }
        self.hostnames.retain(|id, _| table.nodes.iter().any(|line| line.id == *id));
        self.tls_ports.retain(|id, _| table.nodes.iter().any(|line| line.id == *id));
    }

    /// Returns a member's bus address, and whether it answers there.
    pub(super) fn address(&self, id: &NodeId) -> Option<(SocketAddr, Reach)> {
        self.addresses.get(id).copied()
    }

    pub(super) fn set_reach(&mut self, address: SocketAddr, reach: Reach) {
        for (_, state) in self.addresses.values_mut().filter(|(known, _)| *known == address) {
            *state = reach;
        }
    }

    /// Returns the TLS port that a node announced when it last answered, if that is separate from its client port.
    pub(in crate::net) fn tls_port(&self, id: &NodeId) -> Option<u16> {
        self.tls_ports.get(id).copied().filter(|port| *port != 0)
    }

    pub(super) fn set_tls_port(&mut self, id: NodeId, port: u16) {
        self.tls_ports.insert(id, port);
    }

    /// Returns the host name that a node announced when it last answered.
    pub(in crate::net) fn hostname(&self, id: &NodeId) -> Option<&str> {
        self.hostnames.get(id).map(String::as_str)
    }

    pub(super) fn set_hostname(&mut self, id: NodeId, name: &str) {
        if name.is_empty() {
            self.hostnames.remove(&id);
        } else if self.hostname(&id) != Some(name) {
            self.hostnames.insert(id, name.to_owned());
        }
    }
}
