//! Decides whether a node that has connected is expected. Protected mode refuses the remote nodes that are not.

use std::collections::VecDeque;
use std::net::IpAddr;

use super::Cluster;
use super::gossip::Heartbeat;
use super::handshake::Origin;
use crate::bus::Header;
use crate::types::{NodeSet, UnixMillis};

/// The addresses of the latest CLUSTER MEET commands. They outlive their handshakes, because an operator may need
/// minutes to run the command on the other machine too.
#[derive(Debug, Default)]
pub(super) struct Invitations(VecDeque<IpAddr>);

impl Invitations {
    pub(super) fn add(&mut self, ip: IpAddr) {
        self.0.retain(|known| *known != ip);
        self.0.push_front(ip);
        self.0.truncate(NodeSet::CAPACITY as usize);
    }
}

impl Cluster {
    /// Whether the sender of a heartbeat from the address `from` is a member, or at an address that CLUSTER MEET, a
    /// seed or a member has named. A forgotten node may still ping, because the answer says that it was removed.
    pub(in crate::engine) fn expects(
        &self,
        header: &Header,
        heartbeat: Heartbeat,
        from: IpAddr,
        now: UnixMillis,
    ) -> bool {
        let is_named = |ip: IpAddr| {
            self.invitations.0.contains(&ip)
                || self.seeds.has_ip(ip)
                || self
                    .handshakes
                    .iter()
                    .any(|other| other.address.ip == ip && other.origin == Origin::Gossip)
        };
        self.table.find_member(&header.sender).is_some()
            || (heartbeat == Heartbeat::Ping && self.forgotten.contains(&header.sender, now))
            || is_named(from)
            || header.ip.is_some_and(|announced| is_named(announced.to_canonical()))
    }
}
