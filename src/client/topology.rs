//! What the clients of one configuration know about the cluster: its members, and which of them failed recently.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::connection::Address;
use super::nodes::Greeting;

/// For this long, a node that failed is tried after all others.
const PENALTY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Topology(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Best first.
    members: Vec<Address>,
    /// A seed and an announced address can be the same node. This maps the first to the second.
    announced: HashMap<Address, Address>,
    failures: HashMap<Address, Instant>,
}

impl State {
    fn canonical<'a>(&'a self, address: &'a Address) -> &'a Address {
        self.announced.get(address).unwrap_or(address)
    }

    fn failed_at(&self, address: &Address) -> Option<Instant> {
        self.failures.get(address).max(self.failures.get(self.canonical(address))).copied()
    }
}

impl Topology {
    /// Records the reply to HELLO of the node at `address`, which is therefore healthy.
    pub(super) fn learn(&self, address: &Address, greeting: &Greeting) {
        let mut nodes: Vec<_> = greeting.nodes.iter().filter(|node| !node.host.is_empty()).collect();
        nodes.sort_by_key(|node| node.priority);
        let mut state = self.lock();
        state.failures.remove(address);
        if let Some(own) = nodes.iter().find(|node| node.id == greeting.id) {
            state.failures.remove(&own.address());
            state.announced.insert(address.clone(), own.address());
        }
        // A lone node may know itself by an address that clients cannot use.
        state.members =
            nodes.iter().filter(|_| greeting.nodes.len() > 1).map(|node| node.address()).collect();
    }

    pub(super) fn record_failure(&self, address: &Address) {
        let mut state = self.lock();
        state.failures.retain(|_, at| at.elapsed() < PENALTY);
        let canonical = state.canonical(address).clone();
        state.failures.insert(canonical, Instant::now());
    }

    pub(super) fn has_failed(&self, address: &Address) -> bool {
        self.lock().failed_at(address).is_some_and(|at| at.elapsed() < PENALTY)
    }

    pub(super) fn has_failed_since(&self, address: &Address, since: Instant) -> bool {
        self.lock().failed_at(address).is_some_and(|at| at > since)
    }

    pub(super) fn members(&self) -> Vec<Address> {
        self.lock().members.clone()
    }

    /// One address for each node, beginning with `first`. Nodes that failed recently come last.
    pub(super) fn nodes_from(&self, first: &Address) -> Vec<Address> {
        let state = self.lock();
        let others = state.members.iter().filter(|member| *member != state.canonical(first));
        let mut nodes: Vec<Address> = std::iter::once(first).chain(others).cloned().collect();
        drop(state);
        nodes.sort_by_cached_key(|node| self.has_failed(node));
        nodes
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
