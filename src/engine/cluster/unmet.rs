//! Tracks members that this node knows only from gossip, and has not completed a handshake with.
//!
//! A node that joins during a partition cannot meet them, yet they may hold jobs. And a node that joins after another has died
//! counts towards the majority that must agree on the failure, so it has to vote on a node that it has never met.

use super::{Cluster, StepContext};
use crate::bus::{Gossip, NodeFlags};
use crate::types::{Millis, NodeId, UnixMillis};

/// The maximum number of tracked nodes, which equals the maximum size of a cluster.
const MAX_UNMET: usize = 64;

/// A mention stays valid for this long plus two node timeouts. Gossip picks nodes at random, so mentions have gaps.
const MENTION_LIFETIME: Millis = Millis(10_000);

/// How long this node tries to reach a suspected node before it reports the node as unreachable too.
const TIME_TO_MEET: Millis = Millis(1000);

/// The flags of such a report. HANDSHAKE says that the suspect is no member here, so that other newcomers do not repeat it.
const UNMET_SUSPECT: NodeFlags =
    NodeFlags::from_bits(NodeFlags::PFAIL.bits() | NodeFlags::NOADDR.bits() | NodeFlags::HANDSHAKE.bits());

/// What gossip has said about one node that is not a member here.
#[derive(Debug)]
struct Mention {
    node: NodeId,
    first_at: UnixMillis,
    expires_at: UnixMillis,
    /// Whether the latest mention gave an address. `is_suspected` also comes from the latest mention.
    has_address: bool,
    is_suspected: bool,
}

/// The nodes that gossip has named lately, and that were no members then.
#[derive(Debug, Default)]
pub(super) struct Unmet(Vec<Mention>);

impl Unmet {
    /// Notes what a member says about a node that this one does not know.
    pub(super) fn note(&mut self, about: &Gossip, has_address: bool, step: &StepContext<'_>) {
        self.0.retain(|mention| mention.expires_at > step.now);
        let earlier =
            self.0.iter().position(|mention| mention.node == about.node).map(|at| self.0.remove(at));
        if self.0.len() < MAX_UNMET {
            let timeout = step.settings.node_timeout;
            self.0.push(Mention {
                node: about.node,
                first_at: earlier.map_or(step.now, |mention| mention.first_at),
                expires_at: step.now + MENTION_LIFETIME + timeout + timeout,
                has_address,
                is_suspected: about.flags.has(NodeFlags::PFAIL) || about.flags.has(NodeFlags::FAIL),
            });
        }
    }

    /// Stops tracking a node that has become a member.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.0.retain(|mention| mention.node != node);
    }
}

impl Cluster {
    /// Returns the mentions that have not expired, except those of forgotten nodes.
    fn unmet_members(&self, now: UnixMillis) -> impl Iterator<Item = &Mention> {
        self.unmet
            .0
            .iter()
            .filter(move |mention| mention.expires_at > now && !self.forgotten.contains(&mention.node, now))
    }

    /// Whether the cluster may have members that are missing from this node's table.
    pub(in crate::engine) fn has_unmet_members(&self, now: UnixMillis) -> bool {
        // After the first meeting, gossip tells which seeds are still members.
        (self.is_alone() && self.unmet_seeds() > 0)
            || self.unmet_members(now).any(|mention| mention.has_address)
    }

    /// Returns this node's failure reports, as gossip, about the nodes that other members suspect and that it
    /// cannot reach.
    pub(super) fn unmet_suspects(&self, now: UnixMillis) -> impl Iterator<Item = Gossip> {
        let is_unreachable =
            move |mention: &&Mention| mention.is_suspected && now.since(mention.first_at) >= TIME_TO_MEET;
        self.unmet_members(now)
            .filter(is_unreachable)
            .map(|mention| super::gossip::without_address(mention.node, UNMET_SUSPECT))
    }
}
