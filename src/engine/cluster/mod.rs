//! Cluster membership: which nodes exist, how they are reached, and which of them have failed.
//!
//! [`Cluster`] owns this state. Its inputs are link changes, heartbeats from other nodes, and operator commands. It
//! sends heartbeats, opens links, and reports changes to the rest of the engine as [`Event`]s.
//!
//! It knows nothing of jobs or queues, and the job code sees the cluster only as sets of nodes and these events.
//! `router/membership.rs` connects the two, and `tests/architecture/layers.rs` enforces the direction of the dependency.
//!
//! "RC1" in this folder means Disque 1.0-rc1, whose bus protocol this server also speaks.
//!
//! A *member* is a node of this cluster. Jobs name their holders by *row*, the index in the node table, so a holder
//! that is no member has a row too. A *link* is a connection to another node, and a *tick* is one run of the periodic
//! checks in `links.rs`.

mod about;
mod acceptance;
mod bans;
pub(super) mod capabilities;
mod commands;
mod description;
mod expectation;
mod failure;
mod forgotten_nodes;
mod gossip;
mod handshake;
pub(super) mod health;
mod invitations;
mod lag;
mod links;
mod node_table;
mod non_members;
mod old_releases;
mod partial_partitions;
mod partners;
pub(super) mod placement;
mod presence;
mod purposes;
pub(super) mod references;
mod rest;
mod seeds;
mod sentinel_mode;
mod special_cases;
mod stalls;
#[cfg(test)]
mod tests;
mod unmet;
mod unverified;
mod witnesses;
mod zones;

use std::net::IpAddr;

use rand::rngs::StdRng;

use super::api::effect::{Effect, Effects, Outgoing, SendTo};
use super::api::input::LinkId;
use super::api::settings::EngineSettings;
use crate::bus::{Message, NodeFlags, NodeLine, NodesConf};
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};
use forgotten_nodes::Forgotten;
use handshake::Handshake;
use health::Connection;
use node_table::{Address, Node, NodeTable, Standing};
use references::NodeReferences;
use seeds::Seeds;

pub(crate) use gossip::Heartbeat;

/// A membership change that the job code must react to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Event {
    /// The member is available again: it answers on a new link, answers after being suspected or marked as failed,
    /// or has stopped leaving.
    Back(NodeIndex),
    /// The member has sent its first PONG on a new link, so its features are known.
    Answers(NodeIndex),
    /// The member sent a MEET. It had forgotten this node, and has ignored this node's messages in the meantime.
    MeetsAgain(NodeIndex),
    /// This node suspects the member (PFAIL).
    Suspected(NodeIndex),
    /// A majority considers the member failed (FAIL).
    Failed(NodeIndex),
    /// The node was forgotten. Its row stays until the job code releases it.
    Forgotten(NodeIndex),
    /// The other members have removed this node.
    Removed,
    /// A member had found this node silent, and hears it again.
    WasSilent,
}

/// The context of one engine step, as the membership code needs it: the time, the settings, the random number
/// generator, and the list that collects effects.
pub(in crate::engine) struct StepContext<'a> {
    pub(in crate::engine) now: UnixMillis,
    pub(in crate::engine) settings: &'a EngineSettings,
    pub(in crate::engine) rng: &'a mut StdRng,
    pub(in crate::engine) out: &'a mut Effects,
}

/// The maximum number of rows for non-members that jobs name as holders.
const MAX_NON_MEMBERS: usize = 16;

/// This node's view of the cluster: the node table, handshakes, seeds and failure detection.
#[derive(Debug)]
pub(in crate::engine) struct Cluster {
    table: NodeTable,
    pub(in crate::engine) references: NodeReferences,
    handshakes: Vec<Handshake>,
    seeds: Seeds,
    invitations: invitations::Invitations,
    forgotten: Forgotten,
    unmet: unmet::Unmet,
    acceptance: acceptance::Acceptance,
    lag: lag::Lag,
    zones: zones::Zones,
    partners: partners::Partners,
    sentinel: sentinel_mode::SentinelMode,
    expectation: expectation::Expectation,
    /// How many milliseconds the wall clock is ahead of the engine's time.
    wall_ahead: i64,
    /// Whether a member has shown in this run that it runs RC1, or 0.13.0 or later.
    is_release_confirmed: bool,
    /// This node's IP address as its peers see it. Unknown until a peer connects.
    ip: Option<IpAddr>,
    /// When a peer last connected to `ip` with a PING or MEET.
    ip_used: UnixMillis,
    leaving: bool,
    /// Whether this node has yet to receive its replicas (`replication/repair/bootstrap.rs`).
    is_bootstrapping: bool,
    started_at: UnixMillis,
    messages_sent: u64,
    messages_received: u64,
    /// How often a non-member holder could not be given a row.
    non_members_refused: u64,
    /// Whether other nodes answer, but none of them treats this node as a member.
    refused: bool,
    /// When the next tick is due, if there are other nodes.
    tick_at: UnixMillis,
    rest: rest::Rest,
    random_ping_at: UnixMillis,
    /// The members that are monitored closely, and the longest interval between pings to them.
    watched: (NodeSet, Millis),
    next_link: u64,
    /// Whether `nodes.conf` is out of date.
    unsaved: bool,
    warnings: WarningThrottles,
    /// The events that the job code has not taken yet.
    events: Vec<Event>,
}

/// One throttle per recurring warning, so that a lasting problem is logged once a minute.
#[derive(Debug, Default)]
struct WarningThrottles {
    own_id: WarningThrottle,
    two_addresses: WarningThrottle,
    table_full: WarningThrottle,
    handshakes: WarningThrottle,
    seeds: WarningThrottle,
    non_members: WarningThrottle,
}

/// Limits how often one warning is logged. Holds the time at which it was last logged.
#[derive(Debug, Default)]
struct WarningThrottle(Option<UnixMillis>);

impl WarningThrottle {
    const INTERVAL: Millis = Millis(60_000);

    /// Whether the warning may be logged now. If so, starts the next interval.
    fn is_due(&mut self, now: UnixMillis) -> bool {
        let due = self.0.is_none_or(|last| now.since(last) >= WarningThrottle::INTERVAL);
        if due {
            self.0 = Some(now);
        }
        due
    }
}

impl Cluster {
    /// Restores the cluster state from `nodes.conf`. `seed` seeds the hash map of node IDs.
    pub(in crate::engine) fn new(conf: &NodesConf, seed: u64, now: UnixMillis) -> Cluster {
        let myself = conf.myself().expect("a node table names its owner");
        let mut table = NodeTable::new(myself.id, seed);
        for line in &conf.nodes {
            if line.flags.has(NodeFlags::HANDSHAKE) || table.find(&line.id).is_some() {
                continue;
            }
            if table.insert(node_from_line(line, now)).is_none() {
                tracing::error!(node = %line.id, "the node table is full; a node of the last run is left out");
            }
        }
        let is_new = table.is_alone() && conf.forgotten.is_empty();
        Cluster {
            table,
            references: NodeReferences::default(),
            handshakes: Vec::new(),
            seeds: Seeds::of_last_run(myself, is_new, now),
            invitations: invitations::Invitations::default(),
            forgotten: Forgotten::new(&conf.forgotten, now),
            unmet: unmet::Unmet::default(),
            acceptance: acceptance::Acceptance::default(),
            lag: lag::Lag::default(),
            zones: zones::Zones::default(),
            partners: partners::Partners::default(),
            sentinel: sentinel_mode::SentinelMode::default(),
            expectation: expectation::Expectation::new(is_new, myself.flags),
            wall_ahead: 0,
            is_release_confirmed: false,
            ip: None,
            ip_used: now,
            leaving: myself.flags.has(NodeFlags::LEAVING),
            is_bootstrapping: myself.flags.has(NodeFlags::BOOTSTRAPPING),
            started_at: now,
            messages_sent: 0,
            messages_received: 0,
            non_members_refused: 0,
            refused: false,
            tick_at: now,
            rest: rest::Rest::default(),
            random_ping_at: now,
            watched: (NodeSet::EMPTY, Millis(0)),
            next_link: 1,
            unsaved: false,
            warnings: WarningThrottles::default(),
            events: Vec::new(),
        }
    }

    pub(in crate::engine) fn me(&self) -> NodeId {
        self.table.me()
    }

    pub(in crate::engine) fn is_leaving(&self) -> bool {
        self.leaving
    }

    pub(in crate::engine) fn is_bootstrapping(&self) -> bool {
        self.is_bootstrapping
    }

    pub(in crate::engine) fn set_bootstrapping(&mut self, is_bootstrapping: bool) {
        self.unsaved |= std::mem::replace(&mut self.is_bootstrapping, is_bootstrapping) != is_bootstrapping;
    }

    /// Returns the members that this node knows from its previous run.
    pub(in crate::engine) fn former_members(&self) -> NodeSet {
        self.members().filter(|node| self.table[node].admitted_at.is_none())
    }

    /// Returns the ID of the node in a row.
    pub(in crate::engine) fn id(&self, node: NodeIndex) -> NodeId {
        self.table.id(node)
    }

    /// Returns the number of members, including this node and failed ones.
    pub(in crate::engine) fn size(&self) -> u64 {
        self.table.size()
    }

    /// Returns the number of members and handshakes, including this node.
    pub(in crate::engine) fn known(&self) -> u64 {
        self.size() + self.listed_handshakes().count() as u64
    }

    /// Returns the member at a position in `0..self.known()`. Returns `None` for position 0, which is this node,
    /// and for the last positions, which are handshakes.
    pub(in crate::engine) fn nth_member(&self, position: u64) -> Option<NodeIndex> {
        self.table.members().iter().nth(usize::try_from(position).ok()?.checked_sub(1)?)
    }

    /// Whether the other nodes do not treat this node as a member, or have removed it. No node would fetch jobs
    /// from it.
    pub(in crate::engine) fn is_refused(&self) -> bool {
        self.refused || self.is_removed()
    }

    /// Whether a seed or a handshake may soon add a member.
    pub(in crate::engine) fn is_meeting(&self) -> bool {
        self.has_untried_seeds() || self.listed_handshakes().any(|handshake| handshake.dial.failures == 0)
    }

    /// Whether this node is the only member.
    pub(in crate::engine) fn is_alone(&self) -> bool {
        self.table.is_alone()
    }

    /// Returns the other members.
    pub(in crate::engine) fn members(&self) -> NodeSet {
        self.table.members()
    }

    /// Finds another member by its ID. Returns `None` for this node's own ID.
    pub(in crate::engine) fn find_member(&self, id: &NodeId) -> Option<NodeIndex> {
        self.table.find_member(id)
    }

    /// Returns the non-members that jobs name as holders.
    pub(in crate::engine) fn non_members(&self) -> NodeSet {
        let non_members = self.table.iter().filter(|(_, row)| row.standing == Standing::NonMember);
        non_members.fold(NodeSet::EMPTY, |set, (node, _)| set.union(NodeSet::only(node)))
    }

    /// Whether a row is in use, by this node, a member, a non-member holder or a forgotten node.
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

    /// Returns the number of replicas for a job that does not specify one.
    pub(in crate::engine) fn default_replicate(&self) -> u16 {
        // A node that is joining has heard of more members than it has met.
        let is_meeting_more =
            self.handshakes.iter().any(|handshake| handshake.origin == handshake::Origin::Gossip)
                && !self.table.is_alone();
        let expects_member = is_meeting_more || self.is_not_joined();
        self.table.default_replicate(self.unmet_seeds().max(expects_member.into()))
    }

    /// Like [`Cluster::default_replicate`], but without the nodes that are yet to join.
    pub(in crate::engine) fn default_replicate_of_members(&self) -> u8 {
        self.table.default_replicate(0) as u8
    }

    /// Checks the invariants: the cached node sets match the rows, each link has one owner, only members and
    /// handshakes have links, and no two handshakes share an address.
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

    /// Returns when the next tick or seed attempt is due, or `None` if there are no other nodes to contact.
    pub(in crate::engine) fn next_deadline(&self) -> Option<UnixMillis> {
        let others = !self.table.is_alone() || !self.handshakes.is_empty();
        let tick = others.then_some(self.rest.until.unwrap_or(self.tick_at));
        tick.into_iter().chain(self.seeds.next_deadline()).min()
    }

    /// Makes the next tick due now, for work that should not wait.
    pub(in crate::engine) fn wake(&mut self, now: UnixMillis) {
        let others = !self.table.is_alone() || !self.handshakes.is_empty();
        // Without other nodes no ticks run, so `tick_at` may be long past. Keeping it would look like a stall.
        self.tick_at = if others { self.tick_at.min(now) } else { now };
    }
}

/// Builds a member's row from its line in `nodes.conf`.
fn node_from_line(line: &NodeLine, now: UnixMillis) -> Node {
    let address = line.ip.and_then(|ip| Address::new(ip, line.port, line.bus_port));
    let (address, lost_address) =
        if line.flags.has(NodeFlags::NOADDR) { (None, address) } else { (address, None) };
    let mut node = Node::new(line.id, Standing::Member, address, now);
    node.lost_address = lost_address;
    node.leaving = line.flags.has(NodeFlags::LEAVING);
    node.fail = line.flags.has(NodeFlags::FAIL);
    node.pfail = line.flags.has(NodeFlags::PFAIL) && !node.fail;
    node.losses.has_permanent = line.flags.has(NodeFlags::UNVERIFIED);
    // Timestamps of the previous run are not comparable with this run's clock, so they restart from now.
    node.ping_sent = (line.ping_sent.0 != 0 || address.is_none()).then_some(now);
    node.pong_received = (line.pong_received.0 != 0).then_some(now);
    node
}

impl Cluster {
    /// Returns the row for a node ID. An unknown node gets a non-member row, which is kept until
    /// [`Cluster::release_row`].
    ///
    /// Returns `None` for a forgotten node, and for a non-member when no row is available.
    pub(in crate::engine) fn row_of(&mut self, id: NodeId, now: UnixMillis) -> Option<NodeIndex> {
        if let Some(node) = self.table.find(&id) {
            return Some(node).filter(|node| !self.is_forgotten(*node));
        }
        if self.forgotten.contains(&id, now) {
            return None;
        }
        let has_capacity = self.table.count(Standing::NonMember) < MAX_NON_MEMBERS;
        let non_member = || Node::new(id, Standing::NonMember, None, UnixMillis::NEVER);
        let row = if has_capacity { self.table.insert(non_member()) } else { None };
        if row.is_none() {
            self.non_members_refused += 1;
            if self.warnings.non_members.is_due(now) {
                let refused = self.non_members_refused;
                tracing::warn!(node = %id, refused, "jobs name more holders that are no members than can be kept");
            }
        }
        row
    }

    /// Whether a row belongs to a non-member that jobs name as a holder.
    pub(in crate::engine) fn is_non_member(&self, node: NodeIndex) -> bool {
        self.table.get(node).is_some_and(|row| row.standing == Standing::NonMember)
    }

    /// Frees the row of a non-member or a forgotten node, and does nothing for a member. No job may still refer to
    /// the row.
    pub(in crate::engine) fn release_row(&mut self, node: NodeIndex) {
        if self.table.get(node).is_some_and(|row| !row.is_member()) {
            self.table.remove(node);
        }
    }

    /// Sends a message to one node. Returns false if the node has no link that is up.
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
        for node in nodes.intersection(self.with(Connection::Up)).iter() {
            self.send(node, Outgoing::Other(Box::new(message.clone())), out);
        }
    }

    /// Finds the member that sent a non-membership message, and notes the message for lag detection.
    pub(in crate::engine) fn sender(&mut self, id: &NodeId) -> Option<NodeIndex> {
        self.table.sender(id).inspect(|sender| self.lag.note_message(*sender))
    }

    /// Takes the events that have occurred since the last call.
    pub(in crate::engine) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Marks `nodes.conf` as out of date.
    pub(in crate::engine) fn mark_unsaved(&mut self) {
        self.unsaved = true;
    }

    /// Counts a received bus message of any kind.
    pub(in crate::engine) fn count_received(&mut self) {
        self.messages_received += 1;
    }
}
