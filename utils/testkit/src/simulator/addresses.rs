//! The addressing of the simulated nodes: where others reach them, and which source address their connections have.
//!
//! Every address is `10.0.net.host`, where `host` is the node's number plus 1. `net` is 0, 1 or 2, so that a node
//! can have up to three addresses.

use std::net::{IpAddr, Ipv4Addr};

use super::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// Each node has one address.
    One,
    /// Nodes are known by one address and connect from another, and answer at both.
    Two,
    /// NAT in both directions: a node is reachable neither at the source address of its connections nor at its own
    /// local address.
    Translated,
}

impl Addresses {
    /// Draws `One` in six of eight cases, and each of the others in one.
    pub fn draw(rng: &mut Rng) -> Addresses {
        rng.pick(&[[Addresses::One; 6].as_slice(), &[Addresses::Two, Addresses::Translated]].concat())
    }

    /// Where others reach a node.
    pub fn known(self, node: usize) -> IpAddr {
        address(u8::from(self != Addresses::One), node)
    }

    /// Returns the source address of a node's connections, as others see it.
    pub fn source(self, node: usize) -> IpAddr {
        address(if self == Addresses::Translated { 2 } else { 0 }, node)
    }

    /// Returns the local address at which a node sees incoming connections.
    pub fn local(self, node: usize) -> IpAddr {
        address(u8::from(self == Addresses::Two), node)
    }

    /// Returns the node that listens at an address.
    pub fn listener(self, ip: IpAddr) -> Option<usize> {
        let IpAddr::V4(ip) = ip else { return None };
        let [10, 0, net, host] = ip.octets() else { return None };
        let answers = match self {
            Addresses::One => net == 0,
            Addresses::Two => net < 2,
            Addresses::Translated => net == 1,
        };
        usize::from(host).checked_sub(1).filter(|_| answers)
    }
}

fn address(net: u8, node: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, net, node as u8 + 1))
}
