//! Handshakes, by which nodes become members. See "Becoming a member" in docs/internals/protocol/bus.md.
//!
//! A handshake has an address but no node ID yet: this node opens a link to the address, and the node that answers
//! becomes a member. Handshakes have no row in the node table, so a flood of them cannot crowd out real nodes.
//!
//! Invariants: there is at most one handshake per address, and at most [`MAX_PER_ORIGIN`] per origin.

use rand::Rng as _;

use super::acceptance::reports_removal;
use super::gossip::Heartbeat;
use super::node_table::{Address, Dial, Link, Node, Standing};
use super::{Cluster, StepContext};
use crate::bus::{Gossip, Header};
use crate::engine::api::{Effect, Refusal};
use crate::types::{Millis, NodeId, NodeSet, UnixMillis};

/// The maximum number of concurrent handshakes per origin. The limit is per origin so that MEETs from non-members
/// cannot crowd out the handshakes that this node starts.
const MAX_PER_ORIGIN: usize = NodeSet::CAPACITY as usize;
/// A handshake times out after the node timeout, or after this time if that is longer.
const MIN_HANDSHAKE_TIMEOUT: Millis = Millis(1000);

/// Why a handshake began. The variants are in order of increasing priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// A non-member has taken the address of a member (`expectation.rs`).
    Reminder,
    /// No member is expected at that address any more.
    Release,
    /// A missing member may be at the address. Such a handshake never adds a new member.
    Search,
    /// Like `Seed` or `Gossip`, at a node that may have been removed without knowing it. It sends MEET, which lifts a
    /// ban, only after a PONG has reported none.
    Rejoin,
    /// A non-member sent a MEET. The name of this variant appears in the log.
    Stranger,
    /// A member's gossip mentioned the node.
    Gossip,
    /// The address is listed in `cluster-seeds`.
    Seed,
    /// An operator ran CLUSTER MEET.
    Operator,
}

/// A handshake in progress.
#[derive(Debug)]
pub(super) struct Handshake {
    /// A random placeholder ID, which CLUSTER NODES shows until the real ID is known.
    pub(super) name: NodeId,
    pub(super) address: Address,
    pub(super) origin: Origin,
    pub(super) began: UnixMillis,
    pub(super) link: Option<Link>,
    pub(super) dial: Dial,
    /// When the last MEET or PING was sent.
    pub(super) greeted: UnixMillis,
    /// Whether the peer has sent this node a heartbeat too, which means that it is about to add this node as a
    /// member.
    pub(super) is_mutual: bool,
}

impl Handshake {
    /// Whether it serves only to deliver one PING.
    fn is_notice(&self) -> bool {
        matches!(self.origin, Origin::Reminder | Origin::Release)
    }

    /// Returns the heartbeat to send: MEET if the peer is to add this node at once, otherwise PING.
    pub(super) fn greeting(&self) -> Heartbeat {
        match self.origin {
            Origin::Reminder | Origin::Release | Origin::Search | Origin::Rejoin | Origin::Stranger => {
                Heartbeat::Ping
            }
            Origin::Gossip | Origin::Seed | Origin::Operator => Heartbeat::Meet,
        }
    }
}

impl Cluster {
    /// Begins a handshake with an unknown node, unless the node table is full.
    pub(super) fn invite(
        &mut self,
        address: Address,
        origin: Origin,
        step: &mut StepContext<'_>,
    ) -> Result<(), Refusal> {
        if self.table.is_full() {
            if self.warnings.table_full.is_due(step.now) {
                tracing::warn!(ip = %address.ip, port = address.port, "the node table is full; another node cannot join");
            }
            return Err(Refusal::TooManyNodes);
        }
        self.begin_handshake(address, origin, step)
    }

    /// Begins a handshake. If one with `address` is already in progress, only raises its origin to `origin`.
    pub(super) fn begin_handshake(
        &mut self,
        address: Address,
        origin: Origin,
        step: &mut StepContext<'_>,
    ) -> Result<(), Refusal> {
        // A notice is replaced, so that the new handshake inherits neither its PING nor its backoff.
        if let Some(at) =
            self.handshakes.iter().position(|other| other.address == address && other.is_notice())
        {
            self.drop_handshake(at, step);
        }
        let handshakes = &mut self.handshakes;
        if let Some(known) = handshakes.iter_mut().find(|other| other.address == address) {
            known.origin = known.origin.max(origin);
            return Ok(());
        }
        if handshakes.iter().filter(|other| other.origin == origin).count() >= MAX_PER_ORIGIN {
            if self.warnings.handshakes.is_due(step.now) {
                tracing::warn!(ip = %address.ip, port = address.port, ?origin, "too many handshakes, no more for now");
            }
            return Err(Refusal::TooManyHandshakes);
        }
        let mut name = [0; 20];
        step.rng.fill_bytes(&mut name);
        let now = step.now;
        self.wake(now);
        self.handshakes.push(Handshake {
            name: NodeId::from_bytes(name),
            address,
            origin,
            began: now,
            link: None,
            dial: Dial::now(now),
            greeted: now,
            is_mutual: false,
        });
        Ok(())
    }

    /// Returns the handshakes that CLUSTER NODES and HELLO show.
    pub(super) fn listed_handshakes(&self) -> impl Iterator<Item = &Handshake> {
        self.handshakes.iter().filter(|handshake| !handshake.is_notice())
    }

    /// Records that a non-member at `address` has sent a heartbeat. A handshake with that address is then mutual.
    pub(super) fn greeted_by(&mut self, address: Option<Address>) {
        if let Some(handshake) = self.handshakes.iter_mut().find(|other| Some(other.address) == address) {
            handshake.is_mutual = true;
        }
    }

    /// Removes the handshake at index `at` and closes its link.
    pub(super) fn drop_handshake(&mut self, at: usize, step: &mut StepContext<'_>) -> Handshake {
        let handshake = self.handshakes.remove(at);
        if let Some(link) = handshake.link {
            step.out.push(Effect::CloseLink { link: link.id });
        }
        handshake
    }

    /// Removes the handshakes that have timed out.
    pub(super) fn drop_old_handshakes(&mut self, step: &mut StepContext<'_>) {
        let timeout = step.settings.node_timeout.max(MIN_HANDSHAKE_TIMEOUT);
        let mut at = 0;
        while let Some(handshake) = self.handshakes.get(at) {
            if step.now.since(handshake.began) > timeout {
                let gone = self.drop_handshake(at, step);
                self.log_handshake_timeout(&gone, step.now);
            } else {
                at += 1;
            }
        }
    }

    fn log_handshake_timeout(&mut self, handshake: &Handshake, now: UnixMillis) {
        let address = handshake.address.bus();
        match handshake.origin {
            Origin::Operator => {
                tracing::warn!(
                    "CLUSTER MEET led to nothing: no node answers at {address}, the address for nodes"
                );
            }
            Origin::Seed | Origin::Rejoin
                if self.seeds.has_ip(address.ip()) && self.warnings.seeds.is_due(now) =>
            {
                tracing::warn!(
                    "no node answers at {address}, which cluster-seeds names; it will be tried again"
                );
            }
            _ => tracing::debug!("no node answers at {address}"),
        }
    }

    /// Completes the handshake at index `at`, whose link has been answered. Returns true if the sender has become a
    /// member, and false if the handshake was dropped without adding one.
    pub(super) fn complete_handshake(
        &mut self,
        at: usize,
        header: &Header,
        gossip: &[Gossip],
        step: &mut StepContext<'_>,
    ) -> bool {
        let Handshake { address, origin, .. } = self.handshakes[at];
        let id = header.sender;
        self.seeds.met(address, id);
        if let Some(known) = self.table.find_member(&id) {
            self.drop_handshake(at, step);
            if let Some(address) = Address::announced(header, address.ip) {
                self.seen_at(known, address, step);
            }
            return false;
        }
        let is_banned_there = self.read_non_member_notice(id, gossip, step.now);
        if origin <= Origin::Search || (origin == Origin::Rejoin && is_banned_there) {
            self.drop_handshake(at, step);
            return false;
        }
        let is_wanted = matches!(origin, Origin::Operator | Origin::Stranger);
        if (self.forgotten.contains(&id, step.now) || reports_removal(gossip, id)) && !is_wanted {
            tracing::debug!(node = %id, "a forgotten node stays forgotten");
            self.drop_handshake(at, step);
            return false;
        }
        self.admit(at, id, step)
    }

    /// Makes the peer of a handshake a member. Returns false if the node table is full.
    fn admit(&mut self, at: usize, id: NodeId, step: &mut StepContext<'_>) -> bool {
        let now = step.now;
        let index = match self.table.find(&id) {
            Some(index) => index,
            None => match self.table.insert(Node::new(id, Standing::NonMember, None, now)) {
                Some(index) => index,
                None => {
                    tracing::warn!(node = %id, "the node table is full; another node cannot join");
                    self.drop_handshake(at, step);
                    return false;
                }
            },
        };
        let handshake = self.handshakes.remove(at);
        // A former non-member or forgotten node keeps its row number, since jobs refer to it. The contents are
        // reset.
        let mut member = Node::new(id, Standing::Member, Some(handshake.address), now);
        member.needs_meet = handshake.origin != Origin::Stranger && !handshake.is_mutual;
        member.admitted_at = Some(now);
        member.is_discovered = !matches!(handshake.origin, Origin::Operator | Origin::Stranger);
        member.link = handshake.link;
        self.table.update(index, |node| *node = member);
        self.forgotten.unban(&id);
        self.unmet.remove(id);
        self.note_joined_address(handshake.address);
        self.unsaved = true;
        tracing::info!("node {} is a member now", self.table[index].name());
        if handshake.origin == Origin::Rejoin {
            self.ping_soon(NodeSet::only(index));
        }
        true
    }
}
