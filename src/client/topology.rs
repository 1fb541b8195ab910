//! The cluster state that all clients of one `Config` share: the members, their recent failures, and which
//! addresses are load balancers.
//!
//! A *seed* is an address that the user configured, and a *member* is a node that a reply to HELLO lists,
//! with the address that it announces. A *probe* is a connection that is opened to see whether a particular
//! node answers (`peers.rs`).

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::connection::Address;
use super::nodes::{HelloReply, Node};
use super::peers::Peer;

/// For this long, a node that failed is tried after all others.
const FAILURE_PENALTY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Topology(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Best first.
    members: Vec<Node>,
    /// A seed and an announced address can be the same node. This maps the first to the second.
    announced: HashMap<Address, Address>,
    /// When each address last failed.
    failures: HashMap<Address, Instant>,
    /// The ID of the node that last answered at each address.
    answered: HashMap<Address, String>,
    /// Addresses at which several members have answered.
    balancers: HashSet<Address>,
    /// Addresses at which repeated probes did not find the wanted node.
    probed: HashSet<Address>,
}

impl State {
    /// Returns the address that the node at `address` announces, or else `address` itself.
    fn canonical<'a>(&'a self, address: &'a Address) -> &'a Address {
        self.announced.get(address).unwrap_or(address)
    }

    fn address_of(&self, peer: &Peer) -> Option<Address> {
        self.members.iter().find(|member| Some(&member.id) == peer.id.as_ref()).map(Node::address)
    }

    fn is_member(&self, address: &Address) -> bool {
        self.members.iter().any(|member| member.address() == *address)
    }

    fn failed_at(&self, address: &Address) -> Option<Instant> {
        self.failures.get(address).max(self.failures.get(self.canonical(address))).copied()
    }
}

impl Topology {
    /// Records the reply to HELLO of the node at `address`, which is therefore healthy.
    pub(super) fn learn(&self, address: &Address, greeting: &HelloReply) {
        let mut nodes: Vec<_> = greeting.nodes.iter().filter(|node| !node.host.is_empty()).collect();
        nodes.sort_by_key(|node| node.priority);
        let mut state = self.lock();
        state.failures.remove(address);
        // A lone node may know itself by an address that clients cannot use.
        state.members =
            nodes.iter().filter(|_| greeting.nodes.len() > 1).map(|node| (*node).clone()).collect();
        let before = state.answered.insert(address.clone(), greeting.id.clone());
        // If two members have answered at an address that no member announces, it is a load balancer.
        let was_another =
            before.is_some_and(|id| id != greeting.id && nodes.iter().any(|node| node.id == id));
        if was_another && !state.is_member(address) {
            state.balancers.insert(address.clone());
            state.announced.remove(address);
        }
        if let Some(own) = nodes.iter().find(|node| node.id == greeting.id)
            && !state.balancers.contains(address)
        {
            state.failures.remove(&own.address());
            state.announced.insert(address.clone(), own.address());
        }
    }

    pub(super) fn record_failure(&self, address: &Address) {
        let mut state = self.lock();
        state.failures.retain(|_, at| at.elapsed() < FAILURE_PENALTY);
        let canonical = state.canonical(address).clone();
        state.failures.insert(canonical, Instant::now());
    }

    /// Whether the address has failed within the last `FAILURE_PENALTY`.
    pub(super) fn has_failed(&self, address: &Address) -> bool {
        self.lock().failed_at(address).is_some_and(|at| at.elapsed() < FAILURE_PENALTY)
    }

    pub(super) fn has_failed_since(&self, address: &Address, since: Instant) -> bool {
        let state = self.lock();
        // The failure of one connection through a balancer says nothing about the others.
        !state.balancers.contains(address) && state.failed_at(address).is_some_and(|at| at > since)
    }

    pub(super) fn members(&self) -> Vec<Address> {
        self.lock().members.iter().map(Node::address).collect()
    }

    pub(super) fn is_balancer(&self, address: &Address) -> bool {
        self.lock().balancers.contains(address)
    }

    /// Whether reconnecting to the address is expected to reach the same node again.
    pub(super) fn leads_to_one_node(&self, address: &Address) -> bool {
        let state = self.lock();
        !state.balancers.contains(address) && (state.is_member(address) || state.probed.contains(address))
    }

    /// Records that all probes of an address have missed. Unless it is a load balancer, it gets one probe from now
    /// on.
    pub(super) fn record_one_node(&self, address: &Address) {
        self.lock().probed.insert(address.clone());
    }

    /// Marks a node as failed because no route led to it.
    pub(super) fn record_miss(&self, peer: &Peer) {
        let address = self.lock().address_of(peer);
        address.inspect(|address| self.record_failure(address));
    }

    /// Returns the addresses that may lead to a node, the most likely first.
    pub(super) fn routes_to(&self, peer: &Peer, seeds: &[Address]) -> Vec<Address> {
        let state = self.lock();
        let mut routes = vec![peer.address.clone()];
        // A seed that no member announces may be a load balancer. Only a node with an ID can be recognized
        // behind one.
        let seeds = seeds.iter().filter(|seed| peer.id.is_some() && !state.is_member(seed)).cloned();
        for address in state.address_of(peer).into_iter().chain(seeds) {
            if !routes.contains(&address) {
                routes.push(address);
            }
        }
        // Load balancers first.
        routes.sort_by_key(|address| !state.balancers.contains(address));
        routes
    }

    /// Returns all nodes, beginning with `first`. Those that failed recently come last.
    pub(super) fn nodes_from(&self, first: &Peer) -> Vec<Peer> {
        let state = self.lock();
        let is_first = |member: &Node| match &first.id {
            Some(id) => member.id == *id,
            None => member.address() == *state.canonical(&first.address),
        };
        let others = state.members.iter().filter(|member| !is_first(member));
        let others = others.map(|member| Peer { address: member.address(), id: Some(member.id.clone()) });
        let mut nodes: Vec<Peer> = std::iter::once(first.clone()).chain(others).collect();
        drop(state);
        nodes.sort_by_cached_key(|node| self.has_failed(&node.address));
        nodes
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
