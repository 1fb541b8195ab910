//! The addresses of nodes, as HELLO and SENTINEL show them to one client.

use super::client::Client;
use crate::command::reply::{ReplyContext, node_address};
use crate::config::Configuration;
use crate::engine::HelloNode;
use crate::net::peers::Members;
use crate::net::socket::stream::Stream;
use crate::types::NodeId;

/// The host names and TLS ports of all nodes, which the engine does not know.
#[derive(Clone, Copy)]
pub(in crate::net) struct Addresses<'a> {
    pub(in crate::net) me: NodeId,
    pub(in crate::net) members: &'a Members,
    pub(in crate::net) config: &'a Configuration,
}

impl Addresses<'_> {
    /// Returns a node's host and port: the name that it announces, if any, and for a TLS client its TLS port.
    pub(super) fn of(&self, node: &HelloNode, client: &Client) -> (String, u16) {
        let Addresses { me, members, config } = self;
        let (hostname, tls_port) = if node.id == *me {
            let own = Some(config.cluster_announce_hostname.as_str()).filter(|name| !name.is_empty());
            (own, config.separate_tls_port())
        } else {
            (members.hostname(&node.id).filter(|_| node.ip.is_some()), members.tls_port(&node.id))
        };
        let (protocol, local_ip) = (client.protocol, client.stream.local_ip());
        let (ip, port) =
            node_address(me, node, &ReplyContext { protocol, local_ip, port: config.client_port() });
        let is_tls = matches!(client.stream, Stream::Tls(_));
        (hostname.map_or(ip, str::to_owned), tls_port.filter(|_| is_tls).unwrap_or(port))
    }
}
