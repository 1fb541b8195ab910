//! Sends and handles the heartbeats PING, PONG and MEET, which carry the sender's state and gossip about other
//! nodes. See docs/internals/protocol/bus.md.
//!
//! A non-member only gets a PONG, and only its MEET starts a handshake. Gossip is accepted only from members, so that a
//! stray PING from another cluster does not merge the two. A deliberate MEET does merge them, as in RC1. Gossip in a
//! frame that carries this node's own ID is ignored, whoever sent it.
//!
//! Two members are connected by two links, one opened by each. A node sends its pings on its own link (`Via::Own`),
//! and gets the PONGs there. The other node's pings arrive on the peer's link (`Via::Peer`).

use rand::Rng as _;
use std::net::IpAddr;

use super::acceptance::knows_bans;
use super::failure::probe_timeout;
use super::handshake::Origin;
use super::links::Owner;
use super::node_table::{Address, Dial};
use super::{Cluster, Event, StepContext};
use crate::bus::{Features, Gossip, Header, Message, NodeFlags};
use crate::engine::api::effect::SendTo;
use crate::engine::api::input::{LinkId, Via};
use crate::engine::api::{Effect, Outgoing};
use crate::types::{NodeId, NodeIndex, NodeSet};

/// The kind of a heartbeat. All three kinds have the same layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Heartbeat {
    /// Asks for a PONG.
    Ping,
    /// Answers a PING or MEET.
    Pong,
    /// Asks for a PONG, and asks the receiver to add the sender as a member.
    Meet,
}

/// How many random nodes a heartbeat mentions, if there are that many. A tenth of the cluster is used if that is
/// more.
const MIN_GOSSIP: u64 = 3;
/// The maximum number of unreachable nodes that a heartbeat mentions in addition.
pub(super) const MAX_SUSPECTS: usize = 10;
/// The maximum number of gossip entries that are read from one frame. No cluster has more nodes.
const MAX_GOSSIP_ENTRIES: usize = 256;

impl Cluster {
    /// Handles a received PING, PONG or MEET.
    pub(in crate::engine) fn heartbeat(
        &mut self,
        via: Via,
        header: &Header,
        heartbeat: Heartbeat,
        gossip: &[Gossip],
        step: &mut StepContext<'_>,
    ) {
        let owner = match via {
            Via::Peer { .. } => None,
            Via::Own(link) => match self.owner(link) {
                // This node has closed the link meanwhile.
                None => return,
                owner => owner,
            },
        };
        if header.sender == self.me() {
            return self.on_own_id(via, owner, heartbeat, step);
        }
        if heartbeat != Heartbeat::Pong {
            self.answer(via, header, heartbeat, step);
        }
        match owner {
            // If the handshake makes the sender a member, the heartbeat is handled below like any member's.
            Some(Owner::Handshake(at)) if !self.complete_handshake(at, header, gossip, step) => return,
            Some(Owner::Node(node)) if self.table.id(node) != header.sender => {
                self.read_non_member_notice(header.sender, gossip, step.now);
                return self.on_answer_from_other_node(node, header, step);
            }
            _ => {}
        }
        let Some(sender) = self.table.find_member(&header.sender) else {
            return self.on_non_member_heartbeat(via, header, heartbeat, gossip, step);
        };
        self.end_expectation();
        let is_first_pong =
            heartbeat == Heartbeat::Pong && self.table[sender].link.is_some_and(|link| !link.answered);
        match via {
            Via::Peer { from, .. } if heartbeat != Heartbeat::Pong => {
                self.on_member_ping(sender, header, from, step)
            }
            Via::Own(_) if heartbeat == Heartbeat::Pong => {
                self.read_removal_notice(sender, gossip);
                self.on_member_pong(sender, header, step)
            }
            _ => {}
        }
        if heartbeat == Heartbeat::Meet {
            self.events.push(Event::MeetsAgain(sender));
        }
        self.learn_from_header(sender, header, step);
        if is_first_pong && matches!(via, Via::Own(_)) {
            self.events.push(Event::Answers(sender));
        }
        if heartbeat == Heartbeat::Pong && matches!(via, Via::Own(_)) {
            self.announce(sender, step);
            self.bear_witness(sender, step);
        }
        self.review_acceptance(step);
        // Ignore the gossip of a member that has forgotten this node: it describes a cluster that this node has
        // left. A removed node must not meet anybody, since its MEET would lift its ban.
        if !self.table[sender].has_forgotten_me && !self.is_removed() {
            self.apply_gossip(sender, gossip, step);
        }
    }

    fn on_non_member_heartbeat(
        &mut self,
        via: Via,
        header: &Header,
        heartbeat: Heartbeat,
        gossip: &[Gossip],
        step: &StepContext<'_>,
    ) {
        let Via::Peer { from, .. } = via else { return };
        let address = Address::announced(header, from);
        self.greeted_by(address);
        if heartbeat == Heartbeat::Ping {
            self.note_stray_ping(&header.sender, address, gossip, step.now);
        }
    }

    /// Sends a heartbeat with fresh gossip on a link that is up. `features` are those that the receiver announced
    /// on that link.
    pub(super) fn send_with_gossip(
        &mut self,
        to: SendTo,
        heartbeat: Heartbeat,
        features: Option<Features>,
        step: &mut StepContext<'_>,
    ) {
        let gossip = self.gossip(step);
        self.send_heartbeat(to, heartbeat, gossip, features, step);
    }

    pub(super) fn send_heartbeat(
        &mut self,
        to: SendTo,
        heartbeat: Heartbeat,
        mut gossip: Vec<Gossip>,
        features: Option<Features>,
        step: &mut StepContext<'_>,
    ) {
        if features.is_none() {
            // Leave out nodes with a non-default bus port. A receiver without features would dial the default port.
            gossip.retain(|about| about.bus_port.is_none());
        }
        let message = match heartbeat {
            Heartbeat::Ping => Message::Ping { gossip },
            Heartbeat::Pong => Message::Pong { gossip },
            Heartbeat::Meet => Message::Meet { gossip },
        };
        self.messages_sent += 1;
        step.out.push(Effect::Send { to, message: Outgoing::Other(Box::new(message)) });
    }

    /// Handles the answer of another process that has this node's ID, such as a copy of the same machine image. That process
    /// cannot become a member. If its address is a seed, the seed still counts as not met.
    pub(in crate::engine) fn on_duplicate_id(&mut self, link: LinkId, step: &mut StepContext<'_>) {
        match self.owner(link) {
            Some(Owner::Handshake(at)) => {
                let address = self.drop_handshake(at, step).address;
                self.seeds.note_duplicate_id(address);
                self.warn_of_duplicate_id(&address.client().to_string(), step);
            }
            Some(Owner::Node(node)) => self.lose_address(node, step),
            None => {}
        }
    }

    fn warn_of_duplicate_id(&mut self, from: &str, step: &StepContext<'_>) {
        if self.warnings.own_id.is_due(step.now) {
            tracing::warn!(from, "another node uses the ID of this one; give it a nodes.conf of its own");
        }
    }

    /// Handles a heartbeat that carries this node's own ID: either this node has connected to itself, or another
    /// node uses the same ID.
    fn on_own_id(
        &mut self,
        via: Via,
        owner: Option<Owner>,
        heartbeat: Heartbeat,
        step: &mut StepContext<'_>,
    ) {
        match owner {
            Some(Owner::Handshake(at)) => {
                let handshake = self.drop_handshake(at, step);
                let me = self.me();
                self.seeds.met(handshake.address, me);
                tracing::debug!("{} is an address of this node itself", handshake.address.client());
            }
            Some(Owner::Node(node)) => self.lose_address(node, step),
            None => {
                // If this is the accepting end of a handshake with this node itself, the PONG ends that handshake.
                if let Via::Peer { link, .. } = via
                    && heartbeat != Heartbeat::Pong
                {
                    self.send_with_gossip(SendTo::Peer(link), Heartbeat::Pong, None, step);
                }
                if self.handshakes.is_empty() {
                    let from =
                        if let Via::Peer { from, .. } = via { from.to_string() } else { String::new() };
                    self.warn_of_duplicate_id(&from, step);
                }
            }
        }
    }

    /// Answers a PING or MEET with a PONG. A MEET from a non-member also begins a handshake with it.
    fn answer(&mut self, via: Via, header: &Header, heartbeat: Heartbeat, step: &mut StepContext<'_>) {
        let to = match via {
            Via::Own(link) => SendTo::Own(link),
            Via::Peer { link, from, to } => {
                self.learn_own_ip(to, heartbeat, step);
                if heartbeat == Heartbeat::Meet && self.table.find_member(&header.sender).is_none() {
                    self.on_meet_from_non_member(header, from, step);
                }
                SendTo::Peer(link)
            }
        };
        let mut gossip = self.gossip(step);
        // Tell the sender if it was forgotten here. A sender without features runs RC1, and would not understand that.
        if header.features.is_some() {
            gossip.extend(self.removal_notices(header.sender, step.now));
        }
        self.send_heartbeat(to, Heartbeat::Pong, gossip, header.features, step);
    }

    fn on_meet_from_non_member(&mut self, header: &Header, from: IpAddr, step: &mut StepContext<'_>) {
        let Some(address) = Address::announced(header, from) else { return };
        // A MEET lifts the sender's ban, even if this node was told to forget it.
        self.unsaved |= self.forgotten.unban(&header.sender);
        // If the handshake is refused for lack of capacity, the sender will repeat its MEET.
        let _ = self.invite(address, Origin::Stranger, step);
    }

    /// Learns this node's IP address from `local_ip`, the address at which a peer has reached it. The node has no other
    /// way to know that address.
    ///
    /// The known address is replaced on a MEET, or when no peer has used it for a node timeout: the machine's
    /// address may change while the process runs.
    fn learn_own_ip(&mut self, local_ip: IpAddr, heartbeat: Heartbeat, step: &StepContext<'_>) {
        let local_ip = local_ip.to_canonical();
        let is_unused = step.now.since(self.ip_used) > step.settings.node_timeout;
        let may_replace = heartbeat == Heartbeat::Meet || self.ip.is_none() || is_unused;
        if self.ip == Some(local_ip) || may_replace {
            self.ip_used = step.now;
        }
        if may_replace && !local_ip.is_unspecified() && self.ip != Some(local_ip) {
            self.ip = Some(local_ip);
            self.unsaved = true;
        }
    }

    /// Handles an answer from a different node at the address of member `node`. If the sender is a member too,
    /// records that it was seen there: nodes that restart together may swap addresses.
    fn on_answer_from_other_node(&mut self, node: NodeIndex, header: &Header, step: &mut StepContext<'_>) {
        let address = self.table[node].address;
        self.lose_address(node, step);
        if let (Some(other), Some(address)) = (self.table.find_member(&header.sender), address) {
            self.seen_at(other, Address::announced(header, address.ip).unwrap_or(address), step);
        }
    }

    /// Drops a member's address because another node answers there, and switches to the alternate address, if any.
    fn lose_address(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        tracing::warn!(
            "another node answers at the address of node {}; it is looked for",
            self.table[node].name()
        );
        self.mark_away(node, step.now);
        let alternate_address = self.table.update(node, |row| row.alternate_address.take());
        self.close_link(node, step);
        let now = step.now;
        self.table.update(node, |row| {
            row.lost_address = std::mem::replace(&mut row.address, alternate_address);
            row.answered_at = None;
            row.ping_sent.get_or_insert(now);
            if alternate_address.is_none() {
                // The member's process has left that address, so treat this like a refused connection.
                row.absence.note_refusal(now);
            }
        });
        self.seeds.retry_soon(step.now);
        self.unsaved = true;
    }

    /// Handles a PING or MEET on a link that the member opened, which proves that the member knows this node.
    fn on_member_ping(&mut self, node: NodeIndex, header: &Header, from: IpAddr, step: &mut StepContext<'_>) {
        let (now, address) = (step.now, Address::announced(header, from));
        self.table.update(node, |row| {
            row.needs_meet = false;
            row.note_ping(now);
            row.is_translated = row.answers() && address != row.address;
        });
        if let Some(address) = address {
            self.seen_at(node, address, step);
        }
    }

    /// Handles a PONG on this node's link to a member, which confirms the address that was dialed.
    fn on_member_pong(&mut self, node: NodeIndex, header: &Header, step: &mut StepContext<'_>) {
        self.learn_client_port(node, header);
        let row = &self.table[node];
        // An address that the member announces explicitly, on a link that has reached it, can be trusted.
        let announced = header.ip.and_then(|ip| Address::announced(header, ip));
        if let Some(alternate_address) = row.alternate_address
            && row.answered_at != Some(alternate_address)
            && self.warnings.two_addresses.is_due(step.now)
        {
            let (node, from) = (row.name(), alternate_address.ip);
            tracing::warn!(
                "node {node} answers at its address, but its connections come from {from}: set \
                cluster-announce-ip there if addresses are translated, or else two nodes have the same ID"
            );
        }
        let (address, previous) = (row.address, row.answered_at);
        self.table.update(node, |row| {
            row.alternate_address = None;
            row.answered_at = row.address;
        });
        if let (Some(address), Some(previous)) = (address, previous)
            && address != previous
        {
            tracing::info!("node {} has moved there from {}", self.table[node].name(), previous.client());
        }
        self.unsaved |= address != previous;
        self.pong(node, step);
        self.release_lost_address(node, step);
        if let Some(address) = announced
            && self.table[node].address != Some(address)
            && self.may_probe_address(node, step)
        {
            self.move_node(node, address, step);
        }
    }

    /// Corrects a member's client port from its header, if it answers at the bus address that it announces. The
    /// port given to CLUSTER MEET may have been wrong.
    fn learn_client_port(&mut self, node: NodeIndex, header: &Header) {
        if let Some(dialed) = self.table[node].address
            && let Some(own) = Address::announced(header, dialed.ip)
            && own != dialed
            && own.bus() == dialed.bus()
        {
            self.table.update(node, |row| (row.address, row.answered_at) = (Some(own), Some(own)));
            self.unsaved = true;
        }
    }

    /// Handles evidence that a member is at `address`, which may differ from its known address.
    ///
    /// RC1 switches at once, so two nodes with the same ID make it flip between them. Here the known address is
    /// pinged first, and dropped only if it stays silent. This probe runs at most once per node timeout: behind
    /// NAT, every connection comes from a different address, and two nodes would otherwise trigger each other's
    /// probes for ever.
    pub(super) fn seen_at(&mut self, node: NodeIndex, address: Address, step: &mut StepContext<'_>) {
        let row = &self.table[node];
        if row.address == Some(address) {
            return self.reconnect_now(node, step);
        }
        let answers = row.link.is_some_and(|link| link.up && link.answered)
            && row.ping_sent.is_none_or(|ping| step.now.since(ping) <= probe_timeout(step));
        if !answers {
            // Give a connection to the known address that was just opened time to succeed.
            let is_connecting = row
                .link
                .is_some_and(|link| !link.answered && step.now.since(link.opened) <= probe_timeout(step));
            if is_connecting {
                return self.table.update(node, |row| row.alternate_address = Some(address));
            }
            return self.move_node(node, address, step);
        }
        let is_ping_pending = row.ping_sent.is_some();
        if !self.may_probe_address(node, step) {
            return;
        }
        self.table.update(node, |row| row.alternate_address = Some(address));
        if !is_ping_pending {
            self.ping(node, step);
        }
    }

    /// Whether a member's address may be probed now. If so, records the probe, which limits probes to one per node
    /// timeout.
    fn may_probe_address(&mut self, node: NodeIndex, step: &StepContext<'_>) -> bool {
        let now = step.now;
        self.table.update(node, |row| {
            let may_probe = row.probed_at.is_none_or(|at| now.since(at) >= step.settings.node_timeout);
            if may_probe {
                row.probed_at = Some(now);
            }
            may_probe
        })
    }

    /// Reconnects to a member at `address`. Keeps the previous address as the alternate, since the new one may be a
    /// source address that accepts no connections.
    pub(super) fn move_node(&mut self, node: NodeIndex, address: Address, step: &mut StepContext<'_>) {
        let before = self.table[node].address;
        self.table.update(node, |row| row.alternate_address = None);
        self.close_link(node, step);
        let now = step.now;
        self.table.update(node, |row| {
            row.address = Some(address);
            row.alternate_address = before;
            row.dial = Dial::now(now);
        });
        self.wake(now);
    }

    /// Updates a member's leaving flag, release and features from its header.
    fn learn_from_header(&mut self, node: NodeIndex, header: &Header, step: &mut StepContext<'_>) {
        self.is_release_confirmed |= header.features.is_none();
        if self.table[node].runs_old_release {
            self.table.update(node, |row| row.runs_old_release = false);
        }
        if self.table[node].leaving != header.leaving {
            self.table.update(node, |row| row.leaving = header.leaving);
            let change =
                if header.leaving { "is leaving, and gets no more replicas" } else { "is no longer leaving" };
            tracing::info!("node {} {change}", self.table[node].name());
            if !header.leaving {
                // The member stays after all, and can take back the replicas that it gave away.
                self.events.push(Event::Back(node));
            }
            self.unsaved = true;
        }
        self.learn_features(node, header.features, step);
    }

    /// Stores the features that a member announces, and passes a change on to the event loop, which encodes the link's
    /// frames.
    fn learn_features(&mut self, node: NodeIndex, features: Option<Features>, step: &mut StepContext<'_>) {
        if self.table[node].features == features {
            return;
        }
        self.table.update(node, |row| (row.features, row.last_features) = (features, features));
        if features.is_some_and(|features| features.contains(Features::SENTINEL_IN_USE)) {
            self.note_sentinel_use();
        }
        if let Some(link) = self.table.link_up(node) {
            step.out.push(Effect::PeerFeatures { link, features });
            let members = self.table.members();
            if features.is_some() && members.iter().any(|node| self.table[node].has_unusual_port()) {
                // The first heartbeat left out members with a non-default bus port. Send them now.
                self.ping(node, step);
            }
        }
    }

    /// Applies a member's gossip: records its failure reports, and begins handshakes with nodes that are unknown
    /// here.
    fn apply_gossip(&mut self, source: NodeIndex, gossip: &[Gossip], step: &mut StepContext<'_>) {
        // The cluster may have removed this node while it was down. Until a PONG from `source` has shown that there is no
        // such ban, this node must not send MEET, which would lift it.
        let is_accepted = self.table[source].answers() && knows_bans(&self.table[source], step.now);
        let may_be_removed = !is_accepted && !self.former_members().is_empty();
        let origin = if may_be_removed { Origin::Rejoin } else { Origin::Gossip };
        let gossip = &gossip[..gossip.len().min(MAX_GOSSIP_ENTRIES)];
        self.note_gossiped_losses(source, gossip);
        for about in gossip {
            let address = about.ip.and_then(|ip| Address::new(ip, about.port, about.bus_port));
            let is_lost = about.flags.has(NodeFlags::NOADDR);
            if about.node == self.me() {
                continue;
            }
            match (self.table.find_member(&about.node), address) {
                (Some(node), address) => {
                    let failing = about.flags.has(NodeFlags::PFAIL) || about.flags.has(NodeFlags::FAIL);
                    self.record_report(source, node, failing, step);
                    self.search_at_gossiped_address(node, about, address, step);
                }
                // Do not meet a node that is no member at the sender either, or that was forgotten here.
                (None, _)
                    if about.flags.has(NodeFlags::HANDSHAKE)
                        || self.forgotten.contains(&about.node, step.now) => {}
                (None, address) => {
                    let address = address.filter(|_| !is_lost);
                    self.unmet.note(about, address.is_some(), step);
                    if let Some(address) = address {
                        // If there is no capacity now, later gossip will mention the node again.
                        let _ = self.invite(address, origin, step);
                    }
                }
            }
        }
    }

    /// Searches for an unreachable member at the address that gossip gives for it, if that differs from the known
    /// one.
    fn search_at_gossiped_address(
        &mut self,
        node: NodeIndex,
        about: &Gossip,
        address: Option<Address>,
        step: &mut StepContext<'_>,
    ) {
        let row = &self.table[node];
        if !row.pfail && !row.fail && row.address.is_some() {
            return;
        }
        // RC1 does not relay bus ports, so an entry without one matches any bus port.
        let is_same = |known: Address| {
            about.ip.map(|ip| ip.to_canonical()) == Some(known.ip)
                && about.port == known.port
                && about.bus_port.is_none_or(|port| port == known.bus_port)
        };
        if let Some(address) = address
            && !row.address.is_some_and(is_same)
        {
            let _ = self.begin_handshake(address, Origin::Search, step);
        }
    }

    /// Chooses the gossip entries for one heartbeat.
    ///
    /// Draws nodes at random as RC1 does, but always includes the unreachable nodes, even those to which there is no
    /// link. A majority on a failure then forms sooner, and each side of a network partition learns
    /// which nodes belong to it.
    fn gossip(&mut self, step: &mut StepContext<'_>) -> Vec<Gossip> {
        let mut chosen = NodeSet::EMPTY;
        self.suspected_or_failed().take(MAX_SUSPECTS).for_each(|node| chosen.insert(node));
        let total = self.known();
        // As in RC1, two nodes are not worth mentioning: this one and the receiver.
        let mut available = total.saturating_sub(2);
        let wanted = MIN_GOSSIP.max(total / 10).min(available);
        let mut drawn = 0;
        for draw in 0..3 * wanted {
            if drawn == wanted || available == 0 {
                break;
            }
            let position = step.rng.next_u64() % total;
            let Some(node) = self.nth_member(position) else {
                // The position is that of this node (0) or of a handshake. Only a handshake was counted as available.
                available -= u64::from(position != 0);
                continue;
            };
            let row = &self.table[node];
            let failing = row.pfail || row.fail;
            // The first draws accept only failing nodes, which favours them.
            if draw + 1 < wanted && !failing {
                continue;
            }
            if row.address.is_none() || (row.link.is_none() && !failing) {
                available -= 1;
                continue;
            }
            if !chosen.contains(node) {
                chosen.insert(node);
                drawn += 1;
            }
        }
        chosen
            .iter()
            .map(|node| self.gossip_about(node))
            .chain(self.unmet_suspects(step.now).take(MAX_SUSPECTS))
            .collect()
    }

    fn gossip_about(&self, node: NodeIndex) -> Gossip {
        let row = &self.table[node];
        let Some(address) = row.address else { return without_address(row.id, row.flags()) };
        Gossip {
            node: row.id,
            ping_sent: row.ping_sent.unwrap_or_default().0 as u32,
            pong_received: row.pong_received.unwrap_or_default().0 as u32,
            ip: Some(address.ip),
            port: address.port,
            bus_port: address.unusual_bus_port(),
            flags: row.flags(),
        }
    }
}

/// Returns a gossip entry that has only a node's ID and flags.
pub(super) fn without_address(node: NodeId, flags: NodeFlags) -> Gossip {
    Gossip { node, ping_sent: 0, pong_received: 0, ip: None, port: 0, bus_port: None, flags }
}
