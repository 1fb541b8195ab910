//! What the links know about the members: where each is expected, and the host name that it announces.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::bus::{NodeFlags, NodesConf};
use crate::types::NodeId;
use crate::types::limits::BUS_PORT_OFFSET;

/// The members of the stored node table.
#[derive(Debug, Default)]
pub(in crate::net) struct Members {
    /// The bus address at which each has answered last, and whether the latest attempt to reach it there has failed.
    addresses: BTreeMap<NodeId, (SocketAddr, bool)>,
    hostnames: BTreeMap<NodeId, String>,
}

impl Members {
    /// Follows a change of the node table.
    pub(in crate::net) fn update(&mut self, table: &NodesConf) {
        let earlier = std::mem::take(&mut self.addresses);
        for line in table.nodes.iter().filter(|line| !line.flags.has(NodeFlags::MYSELF)) {
            if let Some((ip, port)) = line.ip.zip(line.bus_port.or(line.port.checked_add(BUS_PORT_OFFSET))) {
                let address = SocketAddr::new(ip, port);
                self.addresses.insert(line.id, (address, earlier.get(&line.id) == Some(&(address, true))));
            }
        }
        self.hostnames.retain(|id, _| table.nodes.iter().any(|line| line.id == *id));
    }

    /// The bus address of a member, and whether the latest attempt to reach it there has failed.
    pub(super) fn address(&self, id: &NodeId) -> Option<(SocketAddr, bool)> {
        self.addresses.get(id).copied()
    }

    /// Records whether a link to an address has ended without an answer, or was answered.
    pub(super) fn set_unreachable(&mut self, address: SocketAddr, is_unreachable: bool) {
        for (_, state) in self.addresses.values_mut().filter(|(known, _)| *known == address) {
            *state = is_unreachable;
        }
    }

    /// The host name that a node announced when it answered last.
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
