//! Moves a client to a node that reaches more members than its own does.
//!
//! A node that reaches no peer cannot know whether it is cut off or the last survivor, so it keeps serving. A client can
//! know, because it can ask the other nodes. That covers a blocked bus port, a removed node and one broken link.

use std::time::{Duration, Instant};

use super::connection::Address;
use super::nodes::HelloReply;
use super::{Client, Current, greet, open};

/// How often a client that fetches jobs compares the nodes.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long another node may take to answer, since the caller waits meanwhile.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// How long after its failure a node is asked again, if it may be back.
const RECOVERY: Duration = Duration::from_secs(5);

impl HelloReply {
    /// How many working nodes the node that answered reaches, including itself.
    pub(super) fn reach(&self) -> usize {
        self.nodes.iter().filter(|node| node.priority == 1).count()
    }

    fn reaches_all(&self) -> bool {
        self.nodes.len() > 1 && self.reach() == self.nodes.len()
    }
}

impl Client {
    /// Like [`Client::move_to_better_node`], unless the nodes were compared within the last second.
    pub(super) fn compare_nodes_if_due(&mut self) {
        if self.is_comparison_due() {
            self.move_to_better_node();
        }
    }

    /// Like [`Client::compare_nodes_if_due`], but stays with a node that reaches a majority. So the caller never waits
    /// for one other node that is down.
    #[cfg(feature = "tasks")]
    pub(super) fn leave_minority_if_due(&mut self) {
        if self.is_comparison_due() {
            self.drop_stale_connection();
            self.move_unless(|greeting| {
                greeting.nodes.len() > 1 && greeting.reach() * 2 > greeting.nodes.len()
            });
        }
    }

    /// Connects to a node that reaches more members than the current one, if there is one. Returns whether it did.
    pub(super) fn move_to_better_node(&mut self) -> bool {
        self.move_unless(HelloReply::reaches_all)
    }

    fn is_comparison_due(&self) -> bool {
        let last = self.current.as_ref().map(|current| current.greeted.max(self.compared));
        last.is_some_and(|last| last.elapsed() >= INTERVAL)
    }

    /// Looks for a better node until one `is_enough`, which may be the current one. Returns whether the client moved.
    fn move_unless(&mut self, is_enough: fn(&HelloReply) -> bool) -> bool {
        let Some(current) = &self.current else { return false };
        // These come first, because a node that was removed lists only itself.
        let known = self.known.iter().map(|node| node.address()).chain(self.config.seeds.iter().cloned());
        let mut others: Vec<Address> = Vec::new();
        for address in known.chain(self.config.topology.members()) {
            if address != *current.session.address() && !others.contains(&address) {
                others.push(address);
            }
        }
        let better = if others.is_empty() { None } else { self.find_better_node(others, is_enough) };
        self.compared = Instant::now();
        better.is_some_and(|better| {
            self.config.topology.learn(better.session.address(), &better.greeting);
            self.known = better.greeting.others();
            self.current = Some(better);
            true
        })
    }

    fn find_better_node(
        &mut self,
        others: Vec<Address>,
        is_enough: fn(&HelloReply) -> bool,
    ) -> Option<Current> {
        let Ok(own) = greet(&mut self.current.as_mut()?.session, &self.config) else {
            self.current = None;
            return None;
        };
        let mut config = self.config.clone();
        config.connect_timeout = config.connect_timeout.min(TIMEOUT);
        let mut best: Option<Current> = None;
        for address in others {
            let greeting = best.as_ref().map_or(&own, |best| &best.greeting);
            if is_enough(greeting) {
                break;
            }
            if !self.is_worth_asking(&address, &own) {
                continue;
            }
            let reach = greeting.reach();
            let is_better =
                |other: &Current| other.greeting.own_priority() == 1 && other.greeting.reach() > reach;
            best = open(&config, address).ok().filter(is_better).or(best);
        }
        best
    }

    /// Whether a node has not failed lately, or may be back: the current node hears it, or hears nobody and so
    /// cannot tell.
    fn is_worth_asking(&self, address: &Address, own: &HelloReply) -> bool {
        let topology = &self.config.topology;
        let is_heard = || own.nodes.iter().any(|node| node.priority == 1 && node.address() == *address);
        let has_had_time =
            Instant::now().checked_sub(RECOVERY).is_some_and(|at| !topology.has_failed_since(address, at));
        !topology.has_failed(address) || has_had_time && (own.reach() <= 1 || is_heard())
    }
}
