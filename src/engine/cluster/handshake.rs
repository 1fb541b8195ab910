//! Nodes on their way to become members; docs/internals/protocol/bus.md, "Becoming a member".
//!
//! A handshake is an address without an identity: a link is opened to it, and whoever answers there is the member. It
//! has no row in the table, so that a flood of them cannot take the rows of nodes. Invariants: at most one handshake
//! per address, at most [`MAX_PER_ORIGIN`] of each origin.

use rand::Rng as _;

use super::gossip::Heartbeat;
use super::node_table::{Address, Dial, Link, Node, Standing};
use super::{Cluster, Turn};
use crate::bus::Header;
use crate::engine::api::{Effect, Refusal};
use crate::types::{Millis, NodeId, NodeSet, UnixMillis};

/// Most handshakes of one origin at a time: strangers cannot take the place of those that this node wants.
const MAX_PER_ORIGIN: usize = NodeSet::CAPACITY as usize;
/// A handshake lasts as long as a node may be silent, but not less than this.
const SHORTEST_HANDSHAKE: Millis = Millis(1000);

/// Why a handshake began. A later one is the stronger reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// A member may be there that is missing. Nobody else is met so.
    Search,
    /// The node sent a MEET.
    Stranger,
    /// A member mentioned it.
    Gossip,
    /// It stands in `cluster-seeds`.
    Seed,
    /// CLUSTER MEET.
    Operator,
}

/// One handshake.
#[derive(Debug)]
pub(super) struct Handshake {
    /// What CLUSTER NODES shows as long as the true identity is not known.
    pub(super) name: NodeId,
    pub(super) address: Address,
    pub(super) origin: Origin,
    pub(super) began: UnixMillis,
    pub(super) link: Option<Link>,
    pub(super) dial: Dial,
    /// When MEET or PING was sent last.
    pub(super) greeted: UnixMillis,
    /// Whether the other side has greeted this node, too: then this node is a member there in a moment.
    pub(super) is_mutual: bool,
}

impl Handshake {
    /// Who asked to be met knows us already, and so does a member; all others must be told.
    pub(super) fn greeting(&self) -> Heartbeat {
        match self.origin {
            Origin::Search | Origin::Stranger => Heartbeat::Ping,
            Origin::Gossip | Origin::Seed | Origin::Operator => Heartbeat::Meet,
        }
    }
}

impl Cluster {
    /// Begins a handshake with a node that is not known, if there is room for it.
    pub(super) fn invite(
        &mut self,
        address: Address,
        origin: Origin,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if self.table.is_full() {
            if self.complaints.table_full.is_due(turn.now) {
                tracing::warn!(ip = %address.ip, port = address.port, "the node table is full; another node cannot join");
            }
            return Err(Refusal::TooManyNodes);
        }
        self.begin_handshake(address, origin, turn)
    }

    /// Begins a handshake, or lends its authority to the one that is under way with that address.
    pub(super) fn begin_handshake(
        &mut self,
        address: Address,
        origin: Origin,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let handshakes = &mut self.handshakes;
        if let Some(known) = handshakes.iter_mut().find(|other| other.address == address) {
            known.origin = known.origin.max(origin);
            return Ok(());
        }
        if handshakes.iter().filter(|other| other.origin == origin).count() >= MAX_PER_ORIGIN {
            if self.complaints.handshakes.is_due(turn.now) {
                tracing::warn!(ip = %address.ip, port = address.port, ?origin, "too many handshakes, no more for now");
            }
            return Err(Refusal::TooManyHandshakes);
        }
        let mut name = [0; 20];
        turn.chance.fill_bytes(&mut name);
        let now = turn.now;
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

    /// A node that is no member yet has greeted this one. If this node greets it as well, they know each other.
    pub(super) fn greeted_by(&mut self, address: Option<Address>) {
        if let Some(handshake) = self.handshakes.iter_mut().find(|other| Some(other.address) == address) {
            handshake.is_mutual = true;
        }
    }

    /// Gives up a handshake and its link.
    pub(super) fn drop_handshake(&mut self, at: usize, turn: &mut Turn<'_>) -> Handshake {
        let handshake = self.handshakes.remove(at);
        if let Some(link) = handshake.link {
            turn.out.push(Effect::CloseLink { link: link.id });
        }
        handshake
    }

    /// Gives up handshakes that nobody answered in time.
    pub(super) fn drop_old_handshakes(&mut self, turn: &mut Turn<'_>) {
        let life = turn.settings.node_timeout.max(SHORTEST_HANDSHAKE);
        let mut at = 0;
        while let Some(handshake) = self.handshakes.get(at) {
            if turn.now.since(handshake.began) > life {
                let gone = self.drop_handshake(at, turn);
                self.nobody_answered(&gone, turn.now);
            } else {
                at += 1;
            }
        }
    }

    fn nobody_answered(&mut self, handshake: &Handshake, now: UnixMillis) {
        let address = handshake.address.bus();
        match handshake.origin {
            Origin::Operator => {
                tracing::warn!(
                    "CLUSTER MEET led to nothing: no node answers at {address}, the address for nodes"
                );
            }
            Origin::Seed if self.complaints.seeds.is_due(now) => {
                tracing::warn!(
                    "no node answers at {address}, which cluster-seeds names; it will be tried again"
                );
            }
            _ => tracing::debug!("no node answers at {address}"),
        }
    }

    /// Somebody answered on the link of a handshake. True if he is a member from now on; false if the handshake
    /// led to nothing new and is dropped.
    pub(super) fn complete_handshake(&mut self, at: usize, header: &Header, turn: &mut Turn<'_>) -> bool {
        let Handshake { address, origin, .. } = self.handshakes[at];
        let id = header.sender;
        self.seeds.met(address, id);
        if let Some(known) = self.table.find_member(&id) {
            self.drop_handshake(at, turn);
            if let Some(address) = Address::announced(header, address.ip) {
                self.seen_at(known, address, turn);
            }
            return false;
        }
        if origin == Origin::Search {
            self.drop_handshake(at, turn);
            return false;
        }
        let is_wanted = matches!(origin, Origin::Operator | Origin::Stranger);
        if self.forgotten.contains(&id, turn.now) && !is_wanted {
            tracing::debug!(node = %id, "a forgotten node stays forgotten");
            self.drop_handshake(at, turn);
            return false;
        }
        self.admit(at, id, turn)
    }

    /// Makes the node at the other end of a handshake a member. False if there is no room.
    fn admit(&mut self, at: usize, id: NodeId, turn: &mut Turn<'_>) -> bool {
        let now = turn.now;
        let row = match self.table.find(&id) {
            Some(row) => row,
            None => match self.table.insert(Node::new(id, Standing::Stranger, None, now)) {
                Some(row) => row,
                None => {
                    tracing::warn!(node = %id, "the node table is full; another node cannot join");
                    self.drop_handshake(at, turn);
                    return false;
                }
            },
        };
        let handshake = self.handshakes.remove(at);
        // Of what was known of a forgotten node, only its row is kept: jobs refer to it.
        let mut member = Node::new(id, Standing::Member, Some(handshake.address), now);
        member.introduce = handshake.greeting() == Heartbeat::Meet && !handshake.is_mutual;
        member.link = handshake.link;
        self.table.update(row, |node| *node = member);
        self.forgotten.pardon(&id);
        self.unmet.remove(id);
        self.unsaved = true;
        tracing::info!("node {} is a member now", self.table[row].name());
        true
    }
}
