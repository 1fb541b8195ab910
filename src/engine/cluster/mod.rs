//! Membership: which nodes there are, how they are reached, and which of them fail.
//!
//! [`Cluster`] owns all of it. It takes what happened to this node's links, what other nodes say about themselves and each other,
//! and what the operator wants; it sends heartbeats, opens links, and tells the job half what came of it as [`Event`]s. It knows
//! neither jobs nor queues, and the job half knows of the cluster only sets of nodes and these events. `router/membership.rs`
//! is where the two meet; `tests/docs/layers.rs` holds the direction.

mod acceptance;
pub(super) mod capabilities;
mod commands;
mod description;
mod failure;
mod forgotten_nodes;
mod gossip;
mod handshake;
mod lag;
mod links;
mod node_table;
pub(super) mod placement;
mod presence;
pub(super) mod references;
mod seeds;
mod strangers;
#[cfg(test)]
mod tests;
mod unmet;

use std::net::IpAddr;

use rand::rngs::StdRng;

use super::api::effect::{Effect, Effects, Outgoing, SendTo};
use super::api::input::LinkId;
use super::api::settings::EngineSettings;
use crate::bus::internal::Message;
use crate::bus::{Features, NodeFlags, NodeLine, NodesConf};
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};
use forgotten_nodes::Forgotten;
use handshake::Handshake;
use node_table::{Address, Node, NodeTable, Standing};
use references::NodeReferences;
use seeds::Seeds;

pub(crate) use gossip::Heartbeat;

/// What happened to a member, as far as it matters to those who keep jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Event {
    /// It can be talked to again: it answers on a new link, or after it was taken for failing.
    Back(NodeIndex),
    /// It has answered on a new link for the first time, and its features are known.
    Answers(NodeIndex),
    /// It introduces itself as strangers do: it had forgotten this node, with all that this node said meanwhile.
    MeetsAgain(NodeIndex),
    /// This node suspects it.
    Suspected(NodeIndex),
    /// It is failing by majority.
    Failed(NodeIndex),
    /// It was forgotten. Its row stays until the job half releases it.
    Forgotten(NodeIndex),
    /// The other members have removed this node.
    Removed,
}

/// What the cluster half gets with everything that happens: the time, the settings, chance, and where its effects go.
pub(in crate::engine) struct Turn<'a> {
    pub(in crate::engine) now: UnixMillis,
    pub(in crate::engine) settings: &'a EngineSettings,
    pub(in crate::engine) chance: &'a mut StdRng,
    pub(in crate::engine) out: &'a mut Effects,
}

/// Most rows for nodes that jobs name as holders, but that are no members.
const MAX_STRANGERS: usize = 16;

/// Which nodes there are.
#[derive(Debug)]
pub(in crate::engine) struct Cluster {
    table: NodeTable,
    pub(in crate::engine) references: NodeReferences,
    handshakes: Vec<Handshake>,
    seeds: Seeds,
    forgotten: Forgotten,
    unmet: unmet::Unmet,
    acceptance: acceptance::Acceptance,
    lag: lag::Lag,
    /// This node's own address, as others see it; not known until one of them connects.
    ip: Option<IpAddr>,
    /// When somebody used it last.
    ip_used: UnixMillis,
    leaving: bool,
    messages_sent: u64,
    messages_received: u64,
    /// Holders of jobs that got no row.
    strangers_refused: u64,
    /// Other nodes answer, but none of them takes this one for a member.
    refused: bool,
    /// When links and failures are looked at next, if there are others.
    tick_at: UnixMillis,
    random_ping_at: UnixMillis,
    /// Members that are pinged at least once in this interval.
    watched: (NodeSet, Millis),
    next_link: u64,
    /// Whether the stored table is out of date.
    unsaved: bool,
    complaints: Complaints,
    /// What the job half has not been told yet.
    events: Vec<Event>,
}

/// What is wrong for a while is said once a minute.
#[derive(Debug, Default)]
struct Complaints {
    own_id: Complaint,
    two_places: Complaint,
    table_full: Complaint,
    handshakes: Complaint,
    seeds: Complaint,
    strangers: Complaint,
}

/// When something was said last.
#[derive(Debug, Default)]
struct Complaint(Option<UnixMillis>);

impl Complaint {
    const INTERVAL: Millis = Millis(60_000);

    /// Whether it is to be said now.
    fn is_due(&mut self, now: UnixMillis) -> bool {
        let due = self.0.is_none_or(|last| now.since(last) >= Complaint::INTERVAL);
        if due {
            self.0 = Some(now);
        }
        due
    }
}

impl Cluster {
    pub(in crate::engine) fn new(conf: &NodesConf, seed: u64, now: UnixMillis) -> Cluster {
        let myself = conf.myself().expect("a node table names its owner");
        let mut table = NodeTable::new(myself.id, seed);
        for line in &conf.nodes {
            if line.flags.has(NodeFlags::HANDSHAKE) || table.find(&line.id).is_some() {
                continue;
            }
            if table.insert(loaded(line, now)).is_none() {
                tracing::error!(node = %line.id, "the node table is full; a node of the last run is left out");
            }
        }
        let is_new = table.is_alone() && conf.forgotten.is_empty();
        Cluster {
            table,
            references: NodeReferences::default(),
            handshakes: Vec::new(),
            seeds: Seeds::of_last_run(myself, is_new, now),
            forgotten: Forgotten::new(&conf.forgotten, now),
            unmet: unmet::Unmet::default(),
            acceptance: acceptance::Acceptance::default(),
            lag: lag::Lag::default(),
            ip: None,
            ip_used: now,
            leaving: myself.flags.has(NodeFlags::LEAVING),
            messages_sent: 0,
            messages_received: 0,
            strangers_refused: 0,
            refused: false,
            tick_at: now,
            random_ping_at: now,
            watched: (NodeSet::EMPTY, Millis(0)),
            next_link: 1,
            unsaved: false,
            complaints: Complaints::default(),
            events: Vec::new(),
        }
    }

    pub(in crate::engine) fn me(&self) -> NodeId {
        self.table.me()
    }

    pub(in crate::engine) fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// The identity of a node.
    pub(in crate::engine) fn id(&self, node: NodeIndex) -> NodeId {
        self.table.id(node)
    }

    /// Members, this node and failing ones included.
    pub(in crate::engine) fn size(&self) -> u64 {
        self.table.size()
    }

    /// Members and handshakes, this node included.
    pub(in crate::engine) fn known(&self) -> u64 {
        self.size() + self.handshakes.len() as u64
    }

    /// The member at a place among all that are known. `None` is this node, at place 0, or a handshake.
    pub(in crate::engine) fn nth_member(&self, place: u64) -> Option<NodeIndex> {
        self.table.members().iter().nth(usize::try_from(place).ok()?.checked_sub(1)?)
    }

    /// Whether other nodes answer, and none of them takes this one for a member. Nobody would fetch jobs from it.
    pub(in crate::engine) fn is_refused(&self) -> bool {
        self.refused || self.is_removed()
    }

    /// Whether a member is missing: it has no address, or does not answer.
    pub(in crate::engine) fn misses_members(&self) -> bool {
        self.table.members().iter().any(|node| !self.table[node].answers())
    }

    /// The members that answer, or to which no attempt to connect has failed yet.
    pub(in crate::engine) fn maybe_up(&self) -> NodeSet {
        let up = |node: &NodeIndex| self.table[*node].dial.failures == 0 || self.table[*node].answers();
        self.table
            .members()
            .iter()
            .filter(up)
            .fold(NodeSet::EMPTY, |set, node| set.union(NodeSet::only(node)))
    }

    /// Whether a handshake may soon make a member.
    pub(in crate::engine) fn is_meeting(&self) -> bool {
        self.has_untried_seeds() || self.handshakes.iter().any(|handshake| handshake.dial.failures == 0)
    }

    /// Whether nobody else is known.
    pub(in crate::engine) fn is_alone(&self) -> bool {
        self.table.is_alone()
    }

    /// The other members.
    pub(in crate::engine) fn members(&self) -> NodeSet {
        self.table.members()
    }

    /// Other members that a message can be sent to now.
    pub(in crate::engine) fn linked(&self) -> NodeSet {
        self.table.linked()
    }

    /// Other members that a message can be sent to now and that take this node for a member, too.
    pub(in crate::engine) fn acquainted(&self) -> NodeSet {
        self.table.acquainted()
    }

    /// Other members that can be counted on to keep copies, now or as soon as their link is up.
    pub(in crate::engine) fn reachable(&self) -> NodeSet {
        self.table.reachable()
    }

    /// Members that know more than RC1's protocol ([`Features::BATCH`]).
    pub(in crate::engine) fn extended(&self) -> NodeSet {
        self.table.extended()
    }

    /// Members that announced all of these features.
    pub(in crate::engine) fn those_with(&self, features: Features) -> NodeSet {
        self.table.those_with(features)
    }

    /// Members that announced all of these features, or may do so when their link is up.
    pub(in crate::engine) fn those_maybe_with(&self, features: Features) -> NodeSet {
        self.table.those_maybe_with(features)
    }

    /// Members that have said on their present link what they know, and lack some of these features.
    pub(in crate::engine) fn those_known_without(&self, features: Features) -> NodeSet {
        self.table.members().without(self.table.those_maybe_with(features))
    }

    /// Members that know only RC1's protocol, or did so when they were last heard.
    pub(in crate::engine) fn those_of_rc1(&self) -> NodeSet {
        self.table.those_of_rc1()
    }

    /// The member with this identity; this node is not its own member.
    pub(in crate::engine) fn find_member(&self, id: &NodeId) -> Option<NodeIndex> {
        self.table.find_member(id)
    }

    /// This node and the members that are not failing by majority.
    pub(in crate::engine) fn alive(&self) -> NodeSet {
        let alive = self.table.members().iter().filter(|node| !self.table[*node].fail);
        alive.fold(NodeSet::only(NodeIndex::MYSELF), |set, node| set.union(NodeSet::only(node)))
    }

    /// This node and the members that it does not suspect: those whose replicas count.
    pub(in crate::engine) fn trusted(&self) -> NodeSet {
        self.table.trusted().union(NodeSet::only(NodeIndex::MYSELF))
    }

    /// These nodes without the other nodes that leave: those give their copies away, although jobs go on naming them.
    pub(in crate::engine) fn without_leaving(&self, nodes: NodeSet) -> NodeSet {
        let leaving = nodes.iter().filter(|node| self.table.get(*node).is_some_and(|row| row.leaving));
        leaving.fold(nodes, |set, node| set.without(NodeSet::only(node)))
    }

    /// Nodes that are no members, and that jobs name as holders.
    pub(in crate::engine) fn strangers(&self) -> NodeSet {
        let strangers = self.table.iter().filter(|(_, row)| row.standing == Standing::Stranger);
        strangers.fold(NodeSet::EMPTY, |set, (node, _)| set.union(NodeSet::only(node)))
    }

    /// Whether a row belongs to a node: this one, a member, a stranger, or a forgotten node.
    pub(in crate::engine) fn has_row(&self, node: NodeIndex) -> bool {
        node == NodeIndex::MYSELF || self.table.get(node).is_some()
    }

    /// Whether this row is kept only for the jobs that refer to a forgotten node.
    pub(in crate::engine) fn is_forgotten(&self, node: NodeIndex) -> bool {
        self.table.get(node).is_some_and(|row| row.standing == Standing::Forgotten)
    }

    /// The link to a node, if messages can be sent on it.
    pub(in crate::engine) fn link_up(&self, node: NodeIndex) -> Option<LinkId> {
        self.table.link_up(node)
    }

    /// How many replicas a job gets if nothing says otherwise.
    pub(in crate::engine) fn default_replicate(&self) -> u16 {
        // A node that is joining has heard of more members than it has met.
        let is_meeting_more =
            self.handshakes.iter().any(|handshake| handshake.origin == handshake::Origin::Gossip)
                && !self.table.is_alone();
        self.table.default_replicate(self.unmet_seeds().max(is_meeting_more.into()))
    }

    /// Recounts what is kept twice, and looks whether links and addresses of handshakes have one owner each.
    pub(in crate::engine) fn audit(&self) -> Result<(), String> {
        self.table.audit()?;
        let rows = self.table.iter().filter_map(|(_, node)| node.link);
        let mut links: Vec<_> = rows
            .chain(self.handshakes.iter().filter_map(|handshake| handshake.link))
            .map(|link| link.id)
            .collect();
        links.sort_unstable();
        if links.windows(2).any(|two| two[0] == two[1]) {
            return Err(format!("a link has two owners: {links:?}"));
        }
        if let Some((_, node)) = self.table.iter().find(|(_, node)| !node.is_member() && node.link.is_some())
        {
            return Err(format!("{} is no member and has a link", node.id));
        }
        for (at, handshake) in self.handshakes.iter().enumerate() {
            if self.handshakes[..at].iter().any(|other| other.address == handshake.address) {
                return Err(format!("two handshakes with {:?}", handshake.address));
            }
        }
        Ok(())
    }

    /// When other nodes must be looked at; never, if there are none.
    pub(in crate::engine) fn next_deadline(&self) -> Option<UnixMillis> {
        let others = !self.table.is_alone() || !self.handshakes.is_empty();
        let tick = others.then_some(self.tick_at);
        tick.into_iter().chain(self.seeds.next_deadline()).min()
    }

    /// There is something to do about other nodes that should not wait for the next tick.
    pub(in crate::engine) fn wake(&mut self, now: UnixMillis) {
        let others = !self.table.is_alone() || !self.handshakes.is_empty();
        self.tick_at = if others { self.tick_at.min(now) } else { now };
    }
}

/// A member as the last run left it.
fn loaded(line: &NodeLine, now: UnixMillis) -> Node {
    let address = line.ip.and_then(|ip| Address::new(ip, line.port, line.bus_port));
    let address = address.filter(|_| !line.flags.has(NodeFlags::NOADDR));
    let mut node = Node::new(line.id, Standing::Member, address, now);
    node.leaving = line.flags.has(NodeFlags::LEAVING);
    node.fail = line.flags.has(NodeFlags::FAIL);
    node.pfail = line.flags.has(NodeFlags::PFAIL) && !node.fail;
    // Their clocks are not this run's.
    node.ping_sent = (line.ping_sent.0 != 0 || address.is_none()).then_some(now);
    node.pong_received = (line.pong_received.0 != 0).then_some(now);
    node
}

impl Cluster {
    /// The row of a node that somebody names: this node's, a member's, or one that is kept for a stranger until
    /// [`Cluster::release_row`].
    ///
    /// `None` for a node that was forgotten, and for strangers that there is no room for.
    pub(in crate::engine) fn row_of(&mut self, id: NodeId, now: UnixMillis) -> Option<NodeIndex> {
        if let Some(node) = self.table.find(&id) {
            return Some(node).filter(|node| !self.is_forgotten(*node));
        }
        if self.forgotten.contains(&id, now) {
            return None;
        }
        let room = self.table.count(Standing::Stranger) < MAX_STRANGERS;
        let stranger = || Node::new(id, Standing::Stranger, None, UnixMillis::NEVER);
        let row = if room { self.table.insert(stranger()) } else { None };
        if row.is_none() {
            self.strangers_refused += 1;
            if self.complaints.strangers.is_due(now) {
                let refused = self.strangers_refused;
                tracing::warn!(node = %id, refused, "jobs name more holders that are no members than can be kept");
            }
        }
        row
    }

    /// Whether a row is kept for a node that is no member.
    pub(in crate::engine) fn is_stranger(&self, node: NodeIndex) -> bool {
        self.table.get(node).is_some_and(|row| row.standing == Standing::Stranger)
    }

    /// Frees the row of a stranger, or of a node that was forgotten, to which no job refers any more. The row of a
    /// member stays.
    pub(in crate::engine) fn release_row(&mut self, node: NodeIndex) {
        if self.table.get(node).is_some_and(|row| !row.is_member()) {
            self.table.remove(node);
        }
    }

    /// Sends a message to one node. True if there was a link for it.
    ///
    /// Inlined, so that the message is built in its place: copying it right after it was written stalls the processor.
    #[inline(always)]
    pub(in crate::engine) fn send(&mut self, node: NodeIndex, message: Outgoing, out: &mut Effects) -> bool {
        let Some(link) = self.table.link_up(node) else { return false };
        self.messages_sent += 1;
        out.push(Effect::Send { to: SendTo::Own(link), message });
        true
    }

    /// Sends the same message to several nodes.
    pub(in crate::engine) fn send_all(
        &mut self,
        nodes: NodeSet,
        message: &Message<'static>,
        out: &mut Effects,
    ) {
        for node in nodes.intersection(self.table.linked()).iter() {
            self.send(node, Outgoing::Other(Box::new(message.clone())), out);
        }
    }

    /// The member that sent a message which is not about membership.
    pub(in crate::engine) fn sender(&mut self, id: &NodeId) -> Option<NodeIndex> {
        self.table.sender(id).inspect(|sender| self.lag.note_message(*sender))
    }

    /// What happened since the last call.
    pub(in crate::engine) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// The stored table is out of date.
    pub(in crate::engine) fn must_be_saved(&mut self) {
        self.unsaved = true;
    }

    /// Counts a message that came, whoever it is for.
    pub(in crate::engine) fn received(&mut self) {
        self.messages_received += 1;
    }
}
