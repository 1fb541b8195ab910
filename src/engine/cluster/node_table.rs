//! The nodes that this one knows: members, nodes that jobs name as holders, and handshakes under way.
//!
//! A row is the number of a node in the sets that jobs keep. It belongs to one identity for as long as a job may
//! refer to it. This file only keeps the table; what is done with it is said in `gossip.rs`, `failure.rs`, `links.rs`
//! and `commands.rs`.
//!
//! Invariants: row 0 is this node; an identity has at most one row; the cached sets agree with the rows; a link is
//! owned by one row or one handshake.

use std::net::{IpAddr, SocketAddr};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::lag::PeerLag;
use super::presence::Absence;
use crate::bus::{Features, Header, NodeFlags, NodeLine};
use crate::engine::api::input::LinkId;
use crate::types::{NodeId, NodeIndex, NodeSet, UnixMillis, limits};

/// Where a node can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) ip: IpAddr,
    /// The port for clients.
    pub(super) port: u16,
    pub(super) bus_port: u16,
}

impl Address {
    /// An address whose bus port is the usual one unless told. `None` if there is no node to be found at it.
    pub(super) fn new(ip: IpAddr, port: u16, bus_port: Option<u16>) -> Option<Address> {
        let ip = ip.to_canonical();
        let bus_port = bus_port.or_else(|| port.checked_add(limits::BUS_PORT_OFFSET))?;
        let is_place = !ip.is_unspecified() && !ip.is_multicast() && port != 0 && bus_port != 0;
        is_place.then_some(Address { ip, port, bus_port })
    }

    /// Where the sender of a frame that came from `from` wants to be reached.
    pub(super) fn announced(header: &Header, from: IpAddr) -> Option<Address> {
        Address::new(header.ip.unwrap_or(from), header.port, header.bus_port)
    }

    /// Where to connect to.
    pub(super) fn bus(self) -> SocketAddr {
        SocketAddr::new(self.ip, self.bus_port)
    }

    /// Where clients connect to.
    pub(super) fn client(self) -> SocketAddr {
        SocketAddr::new(self.ip, self.port)
    }

    /// The bus port, if it is not the one that RC1 expects.
    pub(super) fn unusual_bus_port(self) -> Option<u16> {
        let usual = self.port.checked_add(limits::BUS_PORT_OFFSET);
        Some(self.bus_port).filter(|_| usual != Some(self.bus_port))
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

/// When to connect to a node, and how often that failed in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dial {
    /// Not before.
    pub(super) at: UnixMillis,
    /// Connections in a row on which no PONG came.
    pub(super) failures: u32,
}

impl Dial {
    pub(super) fn now(now: UnixMillis) -> Dial {
        Dial { at: now, failures: 0 }
    }
}

/// What makes a node have a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It is a member.
    Member,
    /// A job names it as a holder, but it is no member, or not yet.
    Stranger,
    /// It was forgotten, and the row stays until no job refers to it.
    Forgotten,
}

/// A row of the table.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) standing: Standing,
    /// `None` is NOADDR.
    pub(super) address: Option<Address>,
    /// Another address that it may have: it spoke from there, or was there before. It is tried when the known one does not
    /// answer.
    pub(super) elsewhere: Option<Address>,
    /// When the known address was doubted last, because the node spoke from another one.
    pub(super) doubted: Option<UnixMillis>,
    /// Where it has answered last.
    pub(super) answered_at: Option<Address>,
    /// When it said PING or MEET last on a link of its own, which shows that it takes this node for a member.
    pub(super) heard: Option<UnixMillis>,
    /// Its links come from another address than it is known by, at which it answers.
    pub(super) is_translated: bool,
    /// Since when it has not answered, if it did before.
    pub(super) away_since: Option<UnixMillis>,
    pub(super) leaving: bool,
    /// Suspected by this node.
    pub(super) pfail: bool,
    /// Failing by majority.
    pub(super) fail: bool,
    /// What it announced; `None` is a node of RC1, or one that was not heard yet.
    pub(super) features: Option<Features>,
    /// The same, but kept when the link closes.
    pub(super) last_features: Option<Features>,
    /// Whether it knew only RC1's protocol when it answered on a link that is gone.
    pub(super) spoke_rc1: bool,
    pub(super) link: Option<Link>,
    /// When the ping was sent that is not answered.
    pub(super) ping_sent: Option<UnixMillis>,
    /// When the last pong came on the own link.
    pub(super) pong_received: Option<UnixMillis>,
    /// Who reported it as failing, and when last.
    pub(super) reports: Vec<(NodeIndex, UnixMillis)>,
    pub(super) dial: Dial,
    pub(super) absence: Absence,
    pub(super) lag: PeerLag,
    /// Whether it is greeted with MEET, since it may not know that this node is a member (see `links.rs`).
    pub(super) introduce: bool,
    /// Its last PONG said that it was told to forget this node.
    pub(super) has_forgotten_me: bool,
}

impl Node {
    pub(super) fn new(id: NodeId, standing: Standing, address: Option<Address>, now: UnixMillis) -> Node {
        Node {
            id,
            standing,
            address,
            elsewhere: None,
            doubted: None,
            answered_at: address,
            heard: None,
            is_translated: false,
            away_since: None,
            leaving: false,
            pfail: false,
            fail: false,
            features: None,
            last_features: None,
            spoke_rc1: false,
            link: None,
            ping_sent: None,
            pong_received: None,
            reports: Vec::new(),
            dial: Dial::now(now),
            absence: Absence::default(),
            lag: PeerLag::default(),
            introduce: false,
            has_forgotten_me: false,
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.standing == Standing::Member
    }

    /// When messages last passed both ways. A node pings again only after it has its answer, so its PING shows that too.
    pub(super) fn last_exchange(&self) -> Option<UnixMillis> {
        self.pong_received.max(self.heard)
    }

    /// Whether its bus port is not the one that RC1 expects.
    pub(super) fn has_unusual_port(&self) -> bool {
        self.address.is_some_and(|address| address.unusual_bus_port().is_some())
    }

    /// Whether it has answered on the link that there is now.
    pub(super) fn answers(&self) -> bool {
        self.link.is_some_and(|link| link.up && link.answered)
    }

    /// The link, if messages can be sent on it.
    pub(super) fn link_up(&self) -> Option<LinkId> {
        self.link.filter(|link| link.up && self.is_member()).map(|link| link.id)
    }

    /// Whether it can be counted on to keep copies. A node whose link is down and that nobody suspects yet is restarting,
    /// most probably, and will answer in a moment.
    fn is_reachable(&self) -> bool {
        self.is_member() && self.address.is_some() && !self.leaving && !self.pfail && !self.fail
    }

    /// Whether it has said on its present link what it is able to do.
    fn has_introduced_itself(&self) -> bool {
        self.link.is_some_and(|link| link.answered)
    }

    /// Its state, as it is gossiped, stored and shown.
    pub(super) fn flags(&self) -> NodeFlags {
        let mut flags = NodeFlags::NONE;
        flags.set(NodeFlags::PFAIL, self.pfail);
        flags.set(NodeFlags::FAIL, self.fail);
        flags.set(NodeFlags::NOADDR, self.address.is_none());
        flags.set(NodeFlags::LEAVING, self.leaving);
        flags
    }

    /// How the log names it: `10.0.0.3:7711 (8da610a6)`.
    pub(super) fn name(&self) -> String {
        let id = self.id.to_string();
        match self.address {
            Some(address) => format!("{} ({})", address.client(), &id[..8]),
            None => format!("without an address ({})", &id[..8]),
        }
    }

    /// Its line in the node table.
    pub(super) fn line(&self) -> NodeLine {
        self.line_at(self.address)
    }

    /// The same for the file. A place where the node has only been seen may be one where nobody answers, since addresses are
    /// translated; a later run that knew no other would never find it again.
    pub(super) fn stored_line(&self) -> NodeLine {
        self.line_at(self.address.and(self.answered_at).or(self.address))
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

    /// Whether it knows only RC1's protocol, or did so when it was last heard.
    pub(super) fn speaks_rc1(&self) -> bool {
        if self.has_introduced_itself() { !self.knows(Features::BATCH) } else { self.spoke_rc1 }
    }

    fn knows(&self, features: Features) -> bool {
        self.features.is_some_and(|known| known.contains(features))
    }
}

/// All rows.
#[derive(Debug)]
pub(super) struct NodeTable {
    me: NodeId,
    /// Row 0 stays empty: it is this node.
    rows: Vec<Option<Node>>,
    by_id: HashMap<NodeId, NodeIndex, FixedState>,
    /// The row that was found last by [`NodeTable::sender`]; any row at first.
    last_sender: NodeIndex,
    members: NodeSet,
    /// How many members there are, this node included. ADDJOB asks for it.
    size: u16,
    linked: NodeSet,
    acquainted: NodeSet,
    reachable: NodeSet,
    trusted: NodeSet,
    extended: NodeSet,
    current: NodeSet,
    legacy: NodeSet,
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
            linked: NodeSet::EMPTY,
            acquainted: NodeSet::EMPTY,
            reachable: NodeSet::EMPTY,
            trusted: NodeSet::EMPTY,
            extended: NodeSet::EMPTY,
            current: NodeSet::EMPTY,
            legacy: NodeSet::EMPTY,
        }
    }

    pub(super) fn me(&self) -> NodeId {
        self.me
    }

    /// Takes another identity; only a node without jobs and without others may.
    pub(super) fn rename_me(&mut self, me: NodeId) {
        self.me = me;
    }

    /// The other members.
    pub(super) fn members(&self) -> NodeSet {
        self.members
    }

    /// Other members that a message can be sent to now.
    pub(super) fn linked(&self) -> NodeSet {
        self.linked
    }

    /// Other members that a message can be sent to now and that take this node for a member, too. Jobs that others are sent
    /// they do not read.
    pub(super) fn acquainted(&self) -> NodeSet {
        self.acquainted
    }

    /// Other members that can be counted on to keep copies, now or as soon as their link is up.
    pub(super) fn reachable(&self) -> NodeSet {
        self.reachable
    }

    /// Other members that are neither suspected nor failed.
    pub(super) fn trusted(&self) -> NodeSet {
        self.trusted
    }

    /// Members that know more than RC1's protocol ([`Features::BATCH`]).
    pub(super) fn extended(&self) -> NodeSet {
        self.extended
    }

    /// Members that announced all of these features.
    pub(super) fn those_with(&self, features: Features) -> NodeSet {
        let able = self.members.iter().filter(|node| self[*node].knows(features));
        able.fold(NodeSet::EMPTY, |set, node| set.union(NodeSet::only(node)))
    }

    /// Members that announced all of these features, or may do so when their link is up.
    pub(super) fn those_maybe_with(&self, features: Features) -> NodeSet {
        let unknown = self.members.iter().filter(|node| !self[*node].has_introduced_itself());
        unknown.fold(self.those_with(features), |set, node| set.union(NodeSet::only(node)))
    }

    /// Members that know only RC1's protocol, or did so when they were last heard.
    pub(super) fn those_of_rc1(&self) -> NodeSet {
        let old = self.members.iter().filter(|node| self[*node].speaks_rc1());
        old.fold(NodeSet::EMPTY, |set, node| set.union(NodeSet::only(node)))
    }

    pub(super) fn current(&self) -> NodeSet {
        self.current
    }

    pub(super) fn legacy(&self) -> NodeSet {
        self.legacy
    }

    /// Members, this node and failing ones included.
    pub(super) fn size(&self) -> u64 {
        u64::from(self.size)
    }

    /// Whether all rows are in use.
    pub(super) fn is_full(&self) -> bool {
        self.by_id.len() + 1 >= usize::from(NodeSet::CAPACITY)
    }

    /// Rows of nodes with this standing.
    pub(super) fn count(&self, standing: Standing) -> usize {
        self.iter().filter(|(_, node)| node.standing == standing).count()
    }

    /// The row that owns a link of this node.
    pub(super) fn find_link(&self, link: LinkId) -> Option<NodeIndex> {
        let mut rows = self.iter();
        rows.find(|(_, node)| node.link.is_some_and(|own| own.id == link)).map(|(row, _)| row)
    }

    /// Whether nobody else is known.
    pub(super) fn is_alone(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn default_replicate(&self, expected: u16) -> u16 {
        self.size.saturating_add(expected).min(limits::DEFAULT_REPLICATE_MAX)
    }

    /// The row of an identity, this node's included.
    pub(super) fn find(&self, id: &NodeId) -> Option<NodeIndex> {
        if *id == self.me {
            return Some(NodeIndex::MYSELF);
        }
        self.by_id.get(id).copied()
    }

    /// The member with this identity; this node is not its own member.
    pub(super) fn find_member(&self, id: &NodeId) -> Option<NodeIndex> {
        self.by_id.get(id).copied().filter(|node| self.members.contains(*node))
    }

    /// The member that sent a message: most often the same as before, since many come in one frame.
    pub(super) fn sender(&mut self, id: &NodeId) -> Option<NodeIndex> {
        if self.get(self.last_sender).is_none_or(|node| node.id != *id) {
            self.last_sender = *self.by_id.get(id)?;
        }
        Some(self.last_sender).filter(|node| self.members.contains(*node))
    }

    /// The identity in a row.
    pub(super) fn id(&self, node: NodeIndex) -> NodeId {
        if node == NodeIndex::MYSELF { self.me } else { self[node].id }
    }

    /// The link to a node, if messages can be sent on it.
    pub(super) fn link_up(&self, node: NodeIndex) -> Option<LinkId> {
        self.rows.get(usize::from(node.0))?.as_ref()?.link_up()
    }

    /// The node in a row, unless that is free or this node's.
    pub(super) fn get(&self, node: NodeIndex) -> Option<&Node> {
        self.rows.get(usize::from(node.0))?.as_ref()
    }

    /// All rows but this node's, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeIndex, &Node)> {
        let rows = self.rows.iter().enumerate();
        rows.filter_map(|(row, node)| Some((NodeIndex(row as u16), node.as_ref()?)))
    }

    /// Gives an identity that has none a row. `None` if all rows are in use.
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
        self.recount(index);
        Some(index)
    }

    /// Frees a row to which no job refers any more.
    pub(super) fn remove(&mut self, node: NodeIndex) -> Node {
        let removed = self.rows[usize::from(node.0)].take().expect("the row is in use");
        self.by_id.remove(&removed.id);
        self.recount(node);
        removed
    }

    /// Changes a row.
    pub(super) fn update<T>(&mut self, node: NodeIndex, change: impl FnOnce(&mut Node) -> T) -> T {
        let row = self.rows[usize::from(node.0)].as_mut().expect("the row is in use");
        let id = row.id;
        let result = change(row);
        assert_eq!(row.id, id, "the identity of a row stays");
        self.recount(node);
        result
    }

    /// When the unanswered ping to a member was sent, and its record of answers, on which no cached set depends.
    pub(super) fn lag_mut(&mut self, node: NodeIndex) -> (Option<UnixMillis>, &mut PeerLag) {
        let row = self.rows[usize::from(node.0)].as_mut().expect("the row is in use");
        (row.ping_sent, &mut row.lag)
    }

    /// Brings the cached sets up to date with a row.
    fn recount(&mut self, node: NodeIndex) {
        let row = self.rows[usize::from(node.0)].as_ref();
        let facts = row.map(|row| {
            let member = row.is_member();
            (member, row.link_up().is_some(), row.is_reachable(), member && row.knows(Features::BATCH))
        });
        let (member, linked, reachable, extended) = facts.unwrap_or_default();
        self.members.set(node, member);
        self.size = 1 + self.members.len() as u16;
        self.linked.set(node, linked);
        self.acquainted.set(node, linked && row.is_some_and(|row| !row.introduce));
        self.reachable.set(node, reachable);
        self.trusted.set(node, member && row.is_some_and(|row| !row.pfail && !row.fail));
        self.extended.set(node, extended);
        let is_current = member && row.is_some_and(|row| row.knows(Features::OWNERSHIP));
        self.current.set(node, is_current);
        self.legacy.set(node, member && !is_current && row.is_some_and(Node::has_introduced_itself));
    }

    /// Recounts the cached sets.
    pub(super) fn audit(&self) -> Result<(), String> {
        let mut again = NodeTable::new(self.me, 0);
        again.rows = self.rows.clone();
        for (node, row) in self.iter() {
            again.recount(node);
            if self.by_id.get(&row.id) != Some(&node) {
                return Err(format!("{} is not found in its row {node:?}", row.id));
            }
        }
        let sets = |table: &NodeTable| {
            [table.members, table.linked, table.acquainted, table.reachable, table.trusted, table.extended]
        };
        if sets(&again) != sets(self) || self.by_id.len() != self.iter().count() {
            return Err(format!("sets of nodes: {:?} kept, {:?} exist", sets(self), sets(&again)));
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
