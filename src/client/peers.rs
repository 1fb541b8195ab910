//! Sends commands to one particular node, which may be reachable only through a load balancer.
//!
//! `Current` is an open connection with the node's reply to HELLO, which tells which node has answered.

use std::time::Instant;

use super::connection::Address;
use super::{AttemptError, Client, Config, Current, Error, Reply, open, refusal};

/// How many connections to a load balancer are tried, per node of the cluster, to reach one particular node. With a
/// balancer that picks at random, the search fails about once in 3,000 times.
const PROBES_PER_NODE: usize = 8;

/// A node, and an address at which it was found or that it announces.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) address: Address,
    /// `None` outside a cluster.
    pub(super) id: Option<String>,
}

impl Current {
    pub(super) fn peer(&self) -> Peer {
        let id = (self.greeting.nodes.len() > 1).then(|| self.greeting.id.clone());
        Peer { address: self.session.address().clone(), id }
    }

    /// Whether this connection leads to `peer`. Compares IDs, or addresses if the peer has no ID.
    pub(super) fn is(&self, peer: &Peer) -> bool {
        peer.id.as_ref().map_or(*self.session.address() == peer.address, |id| *id == self.greeting.id)
    }
}

impl Client {
    /// Sends a non-blocking command to exactly this node, without retries.
    pub(super) fn run_at(&mut self, node: &Peer, words: &[Vec<u8>]) -> Result<Reply, Error> {
        // Reuses the connection of the previous call, if it leads to this node and is still open.
        let mut cached = self.direct.take().filter(|direct| direct.is(node));
        cached.take_if(|direct| direct.session.was_closed_meanwhile());
        let mut direct = match cached.or_else(|| self.borrow_connection(Some(node))) {
            Some(direct) => direct,
            None => {
                reach(&self.config, node).or_else(|error| self.borrow_connection(Some(node)).ok_or(error))?
            }
        };
        let address = direct.session.address().clone();
        let reply = direct.session.request_within(words, self.config.reply_timeout);
        let reply = reply.map_err(|lost| self.lost(&address, words, &lost))?;
        self.direct = Some(direct);
        match reply {
            Reply::Error(text) => Err(refusal(address.to_string(), &text)),
            reply => Ok(reply),
        }
    }
}

/// Connects to `node`, trying each address that may lead to it.
fn reach(config: &Config, node: &Peer) -> Result<Current, Error> {
    let mut tried = Vec::new();
    for address in config.topology.routes_to(node, &config.seeds) {
        // Another address of a node that has just failed would cost the same time again.
        if address != node.address
            && !config.topology.is_balancer(&address)
            && config.topology.has_failed(&address)
        {
            continue;
        }
        match probe(config, &address, node) {
            Ok(current) => return Ok(current),
            Err(AttemptError::Full(reason)) => {
                return Err(Error::Unreachable { tried: vec![(address.to_string(), reason)] });
            }
            // A node that refuses the login is left out like one that is down, since the others may accept it.
            Err(AttemptError::Failed(reason) | AttemptError::Denied(reason)) => {
                tried.push((address.to_string(), reason));
            }
        }
    }
    config.topology.record_miss(node);
    Err(Error::Unreachable { tried })
}

/// Reconnects to an address until `node` is the one that answers, within a limit of attempts and time.
fn probe(config: &Config, address: &Address, node: &Peer) -> Result<Current, AttemptError> {
    let (topology, start) = (&config.topology, Instant::now());
    let probes = if topology.leads_to_one_node(address) {
        1
    } else {
        PROBES_PER_NODE * topology.members().len().max(1)
    };
    let mut reason = "another node answers".to_owned();
    for _ in 0..probes {
        match open(config, address.clone()) {
            Ok(current) if current.is(node) => return Ok(current),
            Ok(_) => {}
            // The balancer may pick a working node next time.
            Err(AttemptError::Failed(why) | AttemptError::Full(why)) if topology.is_balancer(address) => {
                reason = why
            }
            Err(attempt) => return Err(attempt),
        }
        if start.elapsed() >= config.connect_timeout {
            return Err(AttemptError::Failed(reason));
        }
    }
    topology.record_one_node(address);
    Err(AttemptError::Failed(reason))
}
