//! The node table: the members, and the non-members and forgotten nodes that jobs still name as holders.
//!
//! A node's row number ([`NodeIndex`]) is its bit in the node sets that jobs store, so a row belongs to one node ID for
//! as long as any job may refer to it. This file only stores the table. The logic that changes it is in `gossip.rs`,
//! `failure.rs`, `links.rs` and `commands.rs`.
//!
//! Invariants: row 0 is this node; a node ID has at most one row; the cached sets agree with the rows; a link is
//! owned by one row or one handshake.

use std::net::{IpAddr, SocketAddr};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::lag::PeerLag;
use super::presence::Absence;
use crate::bus::{Features, Header, NodeFlags, NodeLine};
use crate::engine::api::input::LinkId;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis, limits};

/// Pings that are closer together are not regular heartbeats. They check on a coordinator, for example.
const FREQUENT_PING_GAP: Millis = Millis(500);

/// Where a node can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) ip: IpAddr,
    /// The port for clients.
    pub(super) port: u16,
    pub(super) bus_port: u16,
}

impl Address {
    /// Builds an address. The bus port defaults to the client port plus the standard offset. Returns `None` if no
    /// node can listen there.
    pub(super) fn new(ip: IpAddr, port: u16, bus_port: Option<u16>) -> Option<Address> {
        let ip = ip.to_canonical();
        let bus_port = bus_port.or_else(|| port.checked_add(limits::BUS_PORT_OFFSET))?;
        let is_valid = !ip.is_unspecified() && !ip.is_multicast() && port != 0 && bus_port != 0;
        is_valid.then_some(Address { ip, port, bus_port })
    }

    /// Returns the address that a frame's sender announces. `from`, the source IP, is used if the header has no IP.
    pub(super) fn announced(header: &Header, from: IpAddr) -> Option<Address> {
        Address::new(header.ip.unwrap_or(from), header.port, header.bus_port)
    }

    /// Returns the socket address of the cluster bus.
    pub(super) fn bus(self) -> SocketAddr {
        SocketAddr::new(self.ip, self.bus_port)
    }

    /// Returns the socket address for clients.
    pub(super) fn client(self) -> SocketAddr {
        SocketAddr::new(self.ip, self.port)
    }

    /// Returns the bus port if it differs from the default, which RC1 assumes.
    pub(super) fn unusual_bus_port(self) -> Option<u16> {
        let usual = self.port.checked_add(limits::BUS_PORT_OFFSET);
        (usual != Some(self.bus_port)).then_some(self.bus_port)
    }
}

/// A link that this node opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) id: LinkId,
    pub(super) opened: UnixMillis,
    /// Whether it is connected.
    pub(super) up: bool,
    /// Whether a PONG came on it.
    pub(super) answered: bool,
}

/// The reconnection schedule of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dial {
    /// The earliest time of the next attempt.
    pub(super) at: UnixMillis,
    /// The number of consecutive connections on which no PONG arrived.
    pub(super) failures: u32,
}

impl Dial {
    pub(super) fn now(now: UnixMillis) -> Dial {
        Dial { at: now, failures: 0 }
    }
}

/// Why a node has a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The node is a member.
    Member,
    /// A job names the node as a holder, but it is not a member, or not yet.
    NonMember,
    /// The node was forgotten, and its row stays until no job refers to it.
    Forgotten,
}

/// A row of the table: everything that is known about one other node.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) standing: Standing,
    /// `None` if the address is unknown, which is shown as the flag NOADDR.
    pub(super) address: Option<Address>,
    /// An address to try when `address` does not answer: one that the node has connected from, or its previous one.
    pub(super) alternate_address: Option<Address>,
    /// The address that the node had until a node with another ID answered there (`expectation.rs`).
    pub(super) lost_address: Option<Address>,
    /// When `address` was last probed because the node appeared at another one.
    pub(super) probed_at: Option<UnixMillis>,
    /// The address, not the time, at which the node last answered.
    pub(super) answered_at: Option<Address>,
    /// When the node last sent PING or MEET on a link of its own, which shows that it treats this node as a member.
    pub(super) ping_received: Option<UnixMillis>,
    /// Whether the node's last two pings were less than [`FREQUENT_PING_GAP`] apart.
    pub(super) pings_often: bool,
    /// Whether the node answers at `address` but connects from a different one, as happens behind NAT.
    pub(super) is_translated: bool,
    /// Since when the node has been unreachable, if it is.
    pub(super) away_since: Option<UnixMillis>,
    pub(super) leaving: bool,
    /// Suspected by this node.
    pub(super) pfail: bool,
    /// Considered failed by a majority.
    pub(super) fail: bool,
    /// The features announced on the current link. `None` for an RC1 node, and until the node has announced any.
    pub(super) features: Option<Features>,
    /// The features that the node last announced. Unlike `features`, they are kept when the link closes.
    pub(super) last_features: Option<Features>,
    /// Whether the node spoke only RC1's protocol when it last answered on a link that has since closed.
    pub(super) spoke_rc1: bool,
    /// Whether the driver refuses the node (`old_releases.rs`).
    pub(super) runs_old_release: bool,
    pub(super) link: Option<Link>,
    /// When the oldest unanswered ping was sent.
    pub(super) ping_sent: Option<UnixMillis>,
    /// When the last PONG arrived on this node's link to the node.
    pub(super) pong_received: Option<UnixMillis>,
    /// The members that report the node as failing, each with the time of its latest report.
    pub(super) reports: Vec<(NodeIndex, UnixMillis)>,
    pub(super) dial: Dial,
    /// The evidence that the node's process has ended.
    pub(super) absence: Absence,
    /// How promptly the node has answered recently.
    pub(super) lag: PeerLag,
    /// Which other members still hear the node.
    pub(super) hearsay: super::witnesses::Hearsay,
    /// What the node has announced in ABOUT.
    pub(super) about: super::about::About,
    /// Whether to send MEET instead of PING, because the node may not have this node as a member yet (see
    /// `links.rs`).
    pub(super) needs_meet: bool,
    /// Whether the node's last PONG said that it has forgotten this node.
    pub(super) has_forgotten_me: bool,
    /// When the node became a member. `None` if that was in an earlier run.
    pub(super) admitted_at: Option<UnixMillis>,
    /// Whether the node was found through a seed or through gossip, in this run.
    pub(super) is_discovered: bool,
    pub(super) losses: super::unverified::Losses,
}

impl Node {
    pub(super) fn new(id: NodeId, standing: Standing, address: Option<Address>, now: UnixMillis) -> Node {
        Node {
            id,
            standing,
            address,
            alternate_address: None,
            lost_address: None,
            probed_at: None,
            answered_at: address,
            ping_received: None,
            pings_often: false,
            is_translated: false,
            away_since: None,
            leaving: false,
            pfail: false,
            fail: false,
            features: None,
            last_features: None,
            spoke_rc1: false,
            runs_old_release: false,
            link: None,
            ping_sent: None,
            pong_received: None,
            reports: Vec::new(),
            dial: Dial::now(now),
            absence: Absence::default(),
            lag: PeerLag::default(),
            hearsay: Default::default(),
            about: Default::default(),
            needs_meet: false,
            has_forgotten_me: false,
            admitted_at: None,
            is_discovered: false,
            losses: Default::default(),
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.standing == Standing::Member
    }

    /// Returns when messages last passed in both directions. A PING from the node counts too, since a node pings
    /// again only after it has received its PONG.
    pub(super) fn last_exchange(&self) -> Option<UnixMillis> {
        self.pong_received.max(self.ping_received)
    }

    /// Records a PING or MEET on a link that the node opened.
    pub(super) fn note_ping(&mut self, now: UnixMillis) {
        self.pings_often = self.ping_received.is_some_and(|at| now.since(at) < FREQUENT_PING_GAP);
        self.ping_received = Some(now);
    }

    /// Returns when the interval before the next ping to the node began. A ping from the node normally restarts the interval.
    /// Frequent pings do not, or this node's first ping after a partition would always wait for the whole interval.
    pub(super) fn ping_interval_start(&self) -> Option<UnixMillis> {
        if self.pings_often { self.pong_received } else { self.last_exchange() }
    }

    /// Whether the node's bus port differs from the default, which RC1 assumes.
    pub(super) fn has_unusual_port(&self) -> bool {
        self.address.is_some_and(|address| address.unusual_bus_port().is_some())
    }

    /// Whether the current link is up and the node has answered on it.
    pub(super) fn answers(&self) -> bool {
        self.link.is_some_and(|link| link.up && link.answered)
    }

    /// The link, if messages can be sent on it.
    pub(super) fn link_up(&self) -> Option<LinkId> {
        self.link.filter(|link| link.up && self.is_member()).map(|link| link.id)
    }

    /// Whether the node has answered on its current link, which shows its features, or that it has none.
    fn are_features_known(&self) -> bool {
        self.link.is_some_and(|link| link.answered)
    }

    /// Returns the node's flags for gossip, `nodes.conf` and CLUSTER NODES.
    pub(super) fn flags(&self) -> NodeFlags {
        let mut flags = NodeFlags::NONE;
        flags.set(NodeFlags::PFAIL, self.pfail);
        flags.set(NodeFlags::FAIL, self.fail);
        flags.set(NodeFlags::NOADDR, self.address.is_none());
        flags.set(NodeFlags::LEAVING, self.leaving);
        flags
    }

    /// Returns the node's name for the log, such as `10.0.0.3:7711 (8da610a6)`.
    pub(super) fn name(&self) -> String {
        let id = self.id.to_string();
        match self.address {
            Some(address) => format!("{} ({})", address.client(), &id[..8]),
            None => format!("without an address ({})", &id[..8]),
        }
    }

    /// Returns the node's line for CLUSTER NODES.
    pub(super) fn line(&self) -> NodeLine {
        self.line_at(self.address)
    }

    /// Returns the node's line for `nodes.conf`, with the address at which it last answered.
    ///
    /// Behind NAT, an address that the node has only connected from may accept no connections. If only that address
    /// were stored, the next run would never find the node.
    pub(super) fn stored_line(&self) -> NodeLine {
        self.line_at(match self.address {
            Some(address) => Some(self.answered_at.unwrap_or(address)),
            None => self.lost_address,
        })
    }

    fn line_at(&self, address: Option<Address>) -> NodeLine {
        NodeLine {
            id: self.id,
            ip: address.map(|address| address.ip),
            port: address.map_or(0, |address| address.port),
            bus_port: address.and_then(Address::unusual_bus_port),
            flags: self.flags(),
            ping_sent: self.ping_sent.unwrap_or_default(),
            pong_received: self.pong_received.unwrap_or_default(),
            connected: self.link_up().is_some(),
        }
    }

    /// Whether the node speaks only RC1's protocol, or did when it last answered.
    pub(super) fn speaks_rc1(&self) -> bool {
        if self.are_features_known() { self.features.is_none() } else { self.spoke_rc1 }
    }
}

/// For each condition of `health.rs` that depends only on a node's row, the nodes that are in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HealthSets {
    pub(super) addressed: NodeSet,
    pub(super) linked: NodeSet,
    pub(super) answered: NodeSet,
    pub(super) mutual: NodeSet,
    pub(super) trusted: NodeSet,
    pub(super) failed: NodeSet,
    pub(super) leaving: NodeSet,
}

impl HealthSets {
    fn update(&mut self, node: NodeIndex, row: Option<&Node>) {
        let is_member_with = |test: fn(&Node) -> bool| row.is_some_and(|row| row.is_member() && test(row));
        self.addressed.set(node, is_member_with(|row| row.address.is_some()));
        self.linked.set(node, is_member_with(|row| row.link_up().is_some()));
        self.answered.set(node, is_member_with(Node::answers));
        self.mutual.set(node, is_member_with(|row| row.link_up().is_some() && !row.needs_meet));
        self.trusted.set(node, is_member_with(|row| !row.pfail && !row.fail));
        self.failed.set(node, is_member_with(|row| row.fail));
        self.leaving.set(node, row.is_some_and(|row| row.leaving));
    }
}

/// The rows of all known nodes, with cached sets of members for the frequent queries.
#[derive(Debug)]
pub(super) struct NodeTable {
    me: NodeId,
    /// Row 0 stays empty: it is this node.
    rows: Vec<Option<Node>>,
    by_id: HashMap<NodeId, NodeIndex, FixedState>,
    /// A one-entry cache for [`NodeTable::sender`]. Its initial value is arbitrary.
    last_sender: NodeIndex,
    members: NodeSet,
    /// The number of members, including this node. Cached because ADDJOB reads it.
    size: u16,
    sets: HealthSets,
    /// The members that have announced features on their current link, which RC1 nodes never do.
    with_features: NodeSet,
    /// The members that have answered on their current link without announcing features.
    rc1: NodeSet,
}

impl NodeTable {
    pub(super) fn new(me: NodeId, seed: u64) -> NodeTable {
        NodeTable {
            me,
            rows: vec![None],
            by_id: HashMap::with_hasher(FixedState::with_seed(seed)),
            last_sender: NodeIndex::MYSELF,
            members: NodeSet::EMPTY,
            size: 1,
            sets: HealthSets::default(),
            with_features: NodeSet::EMPTY,
            rc1: NodeSet::EMPTY,
        }
    }

    pub(super) fn me(&self) -> NodeId {
        self.me
    }

    /// Changes this node's ID. Only allowed when it has no jobs and knows no other nodes.
    pub(super) fn rename_me(&mut self, me: NodeId) {
        self.me = me;
    }

    /// Returns the other members.
    pub(super) fn members(&self) -> NodeSet {
        self.members
    }

    pub(super) fn sets(&self) -> &HealthSets {
        &self.sets
    }

    /// Returns the members that have announced features on their current link.
    pub(super) fn with_features(&self) -> NodeSet {
        self.with_features
    }

    /// Returns the members that have answered on their current link without announcing features.
    pub(super) fn rc1(&self) -> NodeSet {
        self.rc1
    }

    /// Returns the number of members, including this node and failed ones.
    pub(super) fn size(&self) -> u64 {
        u64::from(self.size)
    }

    /// Whether all rows are in use.
    pub(super) fn is_full(&self) -> bool {
        // The 1 is this node, which is not in `by_id`.
        self.by_id.len() + 1 >= usize::from(NodeSet::CAPACITY)
    }

    /// Counts the rows that have this standing.
    pub(super) fn count(&self, standing: Standing) -> usize {
        self.iter().filter(|(_, node)| node.standing == standing).count()
    }

    /// Finds the row that owns an outgoing link.
    pub(super) fn find_link(&self, link: LinkId) -> Option<NodeIndex> {
        let mut rows = self.iter();
        rows.find(|(_, node)| node.link.is_some_and(|own| own.id == link)).map(|(row, _)| row)
    }

    /// Whether this node is the only member.
    pub(super) fn is_alone(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the default number of replicas, counting `expected` nodes that are yet to join as members.
    pub(super) fn default_replicate(&self, expected: u16) -> u16 {
        self.size.saturating_add(expected).min(limits::DEFAULT_REPLICATE_MAX)
    }

    /// Finds the row of a node ID, which may be this node's.
    pub(super) fn find(&self, id: &NodeId) -> Option<NodeIndex> {
        if *id == self.me {
            return Some(NodeIndex::MYSELF);
        }
        self.by_id.get(id).copied()
    }

    /// Finds another member by its ID. Returns `None` for this node's own ID.
    pub(super) fn find_member(&self, id: &NodeId) -> Option<NodeIndex> {
        self.by_id.get(id).copied().filter(|node| self.members.contains(*node))
    }

    /// Finds the member that sent a message. Tries the previous sender first, since one frame carries many
    /// messages.
    pub(super) fn sender(&mut self, id: &NodeId) -> Option<NodeIndex> {
        if self.get(self.last_sender).is_none_or(|node| node.id != *id) {
            self.last_sender = *self.by_id.get(id)?;
        }
        Some(self.last_sender).filter(|node| self.members.contains(*node))
    }

    /// Returns the ID of the node in a row.
    pub(super) fn id(&self, node: NodeIndex) -> NodeId {
        if node == NodeIndex::MYSELF { self.me } else { self[node].id }
    }

    /// The link to a node, if messages can be sent on it.
    pub(super) fn link_up(&self, node: NodeIndex) -> Option<LinkId> {
        self.rows.get(usize::from(node.0))?.as_ref()?.link_up()
    }

    /// Returns the node in a row, or `None` if the row is free or is this node's.
    pub(super) fn get(&self, node: NodeIndex) -> Option<&Node> {
        self.rows.get(usize::from(node.0))?.as_ref()
    }

    /// Iterates in order over the rows in use, except this node's.
    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeIndex, &Node)> {
        let rows = self.rows.iter().enumerate();
        rows.filter_map(|(row, node)| Some((NodeIndex(row as u16), node.as_ref()?)))
    }

    /// Adds a node, which must not have a row yet. Returns `None` if all rows are in use.
    pub(super) fn insert(&mut self, node: Node) -> Option<NodeIndex> {
        assert!(self.find(&node.id).is_none(), "{} has a row", node.id);
        let free = self.rows.iter().skip(1).position(Option::is_none).map(|row| row + 1);
        let row = free.unwrap_or(self.rows.len());
        if row >= usize::from(NodeSet::CAPACITY) {
            return None;
        }
        if row == self.rows.len() {
            self.rows.push(None);
        }
        let index = NodeIndex(row as u16);
        self.by_id.insert(node.id, index);
        self.rows[row] = Some(node);
        self.refresh_sets(index);
        Some(index)
    }

    /// Frees a row to which no job refers any more.
    pub(super) fn remove(&mut self, node: NodeIndex) -> Node {
        let removed = self.rows[usize::from(node.0)].take().expect("the row is in use");
        self.by_id.remove(&removed.id);
        self.refresh_sets(node);
        removed
    }

    /// Applies `change` to a row, and then updates the cached sets.
    pub(super) fn update<T>(&mut self, node: NodeIndex, change: impl FnOnce(&mut Node) -> T) -> T {
        let row = self.rows[usize::from(node.0)].as_mut().expect("the row is in use");
        let id = row.id;
        let result = change(row);
        assert_eq!(row.id, id, "the identity of a row stays");
        self.refresh_sets(node);
        result
    }

    /// Returns when the unanswered ping to a member was sent, and its lag state. This bypasses
    /// [`NodeTable::update`], which is safe because no cached set depends on the lag state.
    pub(super) fn lag_mut(&mut self, node: NodeIndex) -> (Option<UnixMillis>, &mut PeerLag) {
        let row = self.rows[usize::from(node.0)].as_mut().expect("the row is in use");
        (row.ping_sent, &mut row.lag)
    }

    /// Brings the cached sets up to date with a row.
    fn refresh_sets(&mut self, node: NodeIndex) {
        let row = self.rows[usize::from(node.0)].as_ref();
        let member = row.is_some_and(Node::is_member);
        self.members.set(node, member);
        self.size = 1 + self.members.len() as u16;
        self.sets.update(node, row);
        let has_features = member && row.is_some_and(|row| row.features.is_some());
        self.with_features.set(node, has_features);
        self.rc1.set(node, member && !has_features && row.is_some_and(Node::are_features_known));
    }

    /// Checks the ID index and the cached sets against the rows.
    pub(super) fn audit(&self) -> Result<(), String> {
        let mut rebuilt = NodeTable::new(self.me, 0);
        rebuilt.rows = self.rows.clone();
        for (node, row) in self.iter() {
            rebuilt.refresh_sets(node);
            if self.by_id.get(&row.id) != Some(&node) {
                return Err(format!("{} is not found in its row {node:?}", row.id));
            }
        }
        let sets = |table: &NodeTable| (table.members, table.sets, table.with_features, table.rc1);
        if sets(&rebuilt) != sets(self) || self.by_id.len() != self.iter().count() {
            return Err(format!("sets of nodes: {:?} kept, {:?} exist", sets(self), sets(&rebuilt)));
        }
        Ok(())
    }
}

impl std::ops::Index<NodeIndex> for NodeTable {
    type Output = Node;

    fn index(&self, node: NodeIndex) -> &Node {
        self.get(node).expect("the row is in use")
    }
}
