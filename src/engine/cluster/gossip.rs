//! PING, PONG and MEET: what nodes tell each other about themselves and about others; docs/internals/protocol/bus.md.
//!
//! Who is no member gets a PONG and nothing else, and only a MEET makes this node look who it is. Gossip is believed
//! from members alone, so that two clusters do not become one because a node of the one greets the other; a MEET that
//! is meant does join them, as with RC1. A frame with this node's own identity changes nothing at all, whoever sent it.

use rand::Rng as _;
use std::net::IpAddr;

use super::failure::probe;
use super::handshake::Origin;
use super::links::Owner;
use super::node_table::{Address, Dial};
use super::{Cluster, Event, Turn};
use crate::bus::internal::Message;
use crate::bus::{Features, Gossip, Header, NodeFlags};
use crate::engine::api::effect::SendTo;
use crate::engine::api::input::Via;
use crate::engine::api::{Effect, Outgoing};
use crate::types::{NodeId, NodeIndex, NodeSet};

/// Which of the three messages that look alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Heartbeat {
    /// "Are you there?"
    Ping,
    /// "I am."
    Pong,
    /// "Let me be a member."
    Meet,
}

/// Fewest nodes that are mentioned if there are as many; one tenth of the cluster if that is more.
const MIN_GOSSIP: u64 = 3;
/// Most suspects that are mentioned besides.
const MAX_SUSPECTS: usize = 10;
/// Most nodes of one frame that are looked at: no cluster has more.
const MAX_TAKEN: usize = 256;

impl Cluster {
    /// Takes in a PING, PONG or MEET.
    pub(in crate::engine) fn heartbeat(
        &mut self,
        via: Via,
        header: &Header,
        heartbeat: Heartbeat,
        gossip: &[Gossip],
        turn: &mut Turn<'_>,
    ) {
        let owner = match via {
            Via::Peer { .. } => None,
            Via::Own(link) => match self.owner(link) {
                None => return,
                owner => owner,
            },
        };
        if header.sender == self.me() {
            return self.heard_myself(via, owner, heartbeat, turn);
        }
        if heartbeat != Heartbeat::Pong {
            self.answer(via, header, heartbeat, turn);
        }
        match owner {
            Some(Owner::Handshake(at)) if !self.complete_handshake(at, header, turn) => return,
            Some(Owner::Node(node)) if self.table.id(node) != header.sender => {
                return self.another_answers(node, header, turn);
            }
            _ => {}
        }
        let Some(sender) = self.table.find_member(&header.sender) else {
            if let Via::Peer { from, .. } = via {
                self.greeted_by(Address::announced(header, from));
            }
            return;
        };
        let answers_first =
            heartbeat == Heartbeat::Pong && self.table[sender].link.is_some_and(|link| !link.answered);
        match via {
            Via::Peer { from, .. } if heartbeat != Heartbeat::Pong => self.heard(sender, header, from, turn),
            Via::Own(_) if heartbeat == Heartbeat::Pong => {
                self.read_removal_notice(sender, gossip);
                self.answered(sender, header, turn)
            }
            _ => {}
        }
        if heartbeat == Heartbeat::Meet {
            self.events.push(Event::MeetsAgain(sender));
        }
        self.learn_about(sender, header, turn);
        if answers_first && matches!(via, Via::Own(_)) {
            self.events.push(Event::Answers(sender));
        }
        self.review_acceptance(turn);
        // The nodes that it names are members of a cluster to which this one no longer belongs.
        if !self.table[sender].has_forgotten_me {
            self.take_gossip(sender, gossip, turn);
        }
    }

    /// Says PING, PONG or MEET on a link that is up, to a node that has announced these features on it.
    pub(super) fn say(
        &mut self,
        to: SendTo,
        heartbeat: Heartbeat,
        features: Option<Features>,
        turn: &mut Turn<'_>,
    ) {
        let gossip = self.gossip(turn);
        self.send_heartbeat(to, heartbeat, gossip, features, turn);
    }

    fn send_heartbeat(
        &mut self,
        to: SendTo,
        heartbeat: Heartbeat,
        mut gossip: Vec<Gossip>,
        features: Option<Features>,
        turn: &mut Turn<'_>,
    ) {
        if features.is_none() {
            // The bus port of others is told only to nodes that understand it. They would call at the usual one in vain.
            gossip.retain(|about| about.bus_port.is_none());
        }
        let message = match heartbeat {
            Heartbeat::Ping => Message::Ping { gossip },
            Heartbeat::Pong => Message::Pong { gossip },
            Heartbeat::Meet => Message::Meet { gossip },
        };
        self.messages_sent += 1;
        turn.out.push(Effect::Send { to, message: Outgoing::Other(Box::new(message)) });
    }

    /// A frame in this node's own name: it met itself, or another one uses its identity.
    fn heard_myself(&mut self, via: Via, owner: Option<Owner>, heartbeat: Heartbeat, turn: &mut Turn<'_>) {
        match owner {
            Some(Owner::Handshake(at)) => {
                let handshake = self.drop_handshake(at, turn);
                let me = self.me();
                self.seeds.met(handshake.address, me);
                tracing::debug!("{} is an address of this node itself", handshake.address.client());
            }
            Some(Owner::Node(node)) => self.lose_address(node, turn),
            None => {
                // If this is the other end of a handshake with itself, the answer ends that.
                if let Via::Peer { link, .. } = via
                    && heartbeat != Heartbeat::Pong
                {
                    self.say(SendTo::Peer(link), Heartbeat::Pong, None, turn);
                }
                if self.handshakes.is_empty() && self.complaints.own_id.is_due(turn.now) {
                    let from =
                        if let Via::Peer { from, .. } = via { from.to_string() } else { String::new() };
                    tracing::warn!(
                        from,
                        "another node uses the ID of this one; give it a nodes.conf of its own"
                    );
                }
            }
        }
    }

    /// Answers a PING or MEET, and looks who a stranger is that wants to be met.
    fn answer(&mut self, via: Via, header: &Header, heartbeat: Heartbeat, turn: &mut Turn<'_>) {
        let to = match via {
            Via::Own(link) => SendTo::Own(link),
            Via::Peer { link, from, to } => {
                self.learn_own_ip(to, heartbeat, turn);
                if heartbeat == Heartbeat::Meet && self.table.find_member(&header.sender).is_none() {
                    self.asked_to_meet(header, from, turn);
                }
                SendTo::Peer(link)
            }
        };
        let mut gossip = self.gossip(turn);
        gossip.extend(header.features.and_then(|_| self.removal_notice(header.sender, turn.now)));
        self.send_heartbeat(to, Heartbeat::Pong, gossip, header.features, turn);
    }

    fn asked_to_meet(&mut self, header: &Header, from: IpAddr, turn: &mut Turn<'_>) {
        let Some(address) = Address::announced(header, from) else { return };
        // Whoever is told to meet this node may, even if this node was told to forget him.
        self.unsaved |= self.forgotten.pardon(&header.sender);
        // If there is no room now, the node will ask again.
        let _ = self.invite(address, Origin::Stranger, turn);
    }

    /// A node sees its own address only in what others connect to. One that nobody has used for a node timeout gives way to
    /// another: this machine's address may change while the process runs.
    fn learn_own_ip(&mut self, to: IpAddr, heartbeat: Heartbeat, turn: &Turn<'_>) {
        let to = to.to_canonical();
        let is_unused = turn.now.since(self.ip_used) > turn.settings.node_timeout;
        let is_news = heartbeat == Heartbeat::Meet || self.ip.is_none() || is_unused;
        if self.ip == Some(to) || is_news {
            self.ip_used = turn.now;
        }
        if is_news && !to.is_unspecified() && self.ip != Some(to) {
            self.ip = Some(to);
            self.unsaved = true;
        }
    }

    /// Somebody else answers at a member's address. If he is a member, too, this is where he is now: nodes that are restarted
    /// together may get each other's addresses.
    fn another_answers(&mut self, node: NodeIndex, header: &Header, turn: &mut Turn<'_>) {
        let address = self.table[node].address;
        self.lose_address(node, turn);
        if let (Some(other), Some(address)) = (self.table.find_member(&header.sender), address) {
            self.seen_at(other, Address::announced(header, address.ip).unwrap_or(address), turn);
        }
    }

    /// A member is not at its address any more.
    fn lose_address(&mut self, node: NodeIndex, turn: &mut Turn<'_>) {
        tracing::warn!(
            "another node answers at the address of node {}; it is looked for",
            self.table[node].name()
        );
        self.is_away(node, turn.now);
        let elsewhere = self.table.update(node, |row| row.elsewhere.take());
        self.close_link(node, turn);
        let now = turn.now;
        self.table.update(node, |row| {
            row.address = elsewhere;
            row.answered_at = None;
            row.ping_sent.get_or_insert(now);
            if elsewhere.is_none() {
                // Its process has left that address as surely as if the port refused connections.
                row.absence.note_refusal(now);
            }
        });
        self.seeds.look_again(turn.now);
        self.unsaved = true;
    }

    /// A member says PING or MEET on a link of its own: it knows this node.
    fn heard(&mut self, node: NodeIndex, header: &Header, from: IpAddr, turn: &mut Turn<'_>) {
        let (now, address) = (turn.now, Address::announced(header, from));
        self.table.update(node, |row| {
            row.introduce = false;
            row.heard = Some(now);
            row.is_translated = row.answers() && address != row.address;
        });
        if let Some(address) = address {
            self.seen_at(node, address, turn);
        }
    }

    /// A member says PONG on this node's link to it.
    fn answered(&mut self, node: NodeIndex, header: &Header, turn: &mut Turn<'_>) {
        self.learn_client_port(node, header);
        let row = &self.table[node];
        // What it announces itself, at the very place where it was found, is beyond doubt.
        let announced = header.ip.and_then(|ip| Address::announced(header, ip));
        if let Some(elsewhere) = row.elsewhere
            && row.answered_at != Some(elsewhere)
            && self.complaints.two_places.is_due(turn.now)
        {
            let (node, from) = (row.name(), elsewhere.ip);
            tracing::warn!(
                "node {node} answers at its address, but its connections come from {from}: set \
                cluster-announce-ip there if addresses are translated, or else two nodes have the same ID"
            );
        }
        let (address, before) = (row.address, row.answered_at);
        self.table.update(node, |row| {
            row.elsewhere = None;
            row.answered_at = row.address;
        });
        if let (Some(address), Some(before)) = (address, before)
            && address != before
        {
            tracing::info!("node {} has moved there from {}", self.table[node].name(), before.client());
        }
        self.unsaved |= address != before;
        self.pong(node, turn);
        if let Some(address) = announced
            && self.table[node].address != Some(address)
            && self.may_doubt(node, turn)
        {
            self.move_node(node, address, turn);
        }
    }

    /// A member that answers at the bus address which it announces also knows its client port better than CLUSTER MEET did.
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

    /// A member was seen at an address.
    ///
    /// RC1 follows at once, and two nodes with the same ID make it run from one to the other. Here an address that
    /// answers is kept: it is asked first, and given up if it is silent. That question is asked once per node timeout and no more:
    /// where addresses are translated, all connections come from elsewhere, and two nodes whose questions make the other ask as
    /// well would never end.
    pub(super) fn seen_at(&mut self, node: NodeIndex, address: Address, turn: &mut Turn<'_>) {
        let row = &self.table[node];
        if row.address == Some(address) {
            return self.hasten_link(node, turn);
        }
        let answers = row.link.is_some_and(|link| link.up && link.answered)
            && row.ping_sent.is_none_or(|ping| turn.now.since(ping) <= probe(turn));
        if !answers {
            // A connection to the known address that has just begun gets its chance.
            let begins =
                row.link.is_some_and(|link| !link.answered && turn.now.since(link.opened) <= probe(turn));
            if begins {
                return self.table.update(node, |row| row.elsewhere = Some(address));
            }
            return self.move_node(node, address, turn);
        }
        let owes = row.ping_sent.is_some();
        if !self.may_doubt(node, turn) {
            return;
        }
        self.table.update(node, |row| row.elsewhere = Some(address));
        if !owes {
            self.ping(node, turn);
        }
    }

    /// Whether it is time to look if a node that answers is rather to be found elsewhere. That is so once per node timeout.
    fn may_doubt(&mut self, node: NodeIndex, turn: &Turn<'_>) -> bool {
        let now = turn.now;
        self.table.update(node, |row| {
            let may = row.doubted.is_none_or(|at| now.since(at) >= turn.settings.node_timeout);
            if may {
                row.doubted = Some(now);
            }
            may
        })
    }

    /// Goes to another address with a member's link. The one before is kept in mind: the node may only be seen there, and not
    /// be reached.
    pub(super) fn move_node(&mut self, node: NodeIndex, address: Address, turn: &mut Turn<'_>) {
        let before = self.table[node].address;
        self.table.update(node, |row| row.elsewhere = None);
        self.close_link(node, turn);
        let now = turn.now;
        self.table.update(node, |row| {
            row.address = Some(address);
            row.elsewhere = before;
            row.dial = Dial::now(now);
        });
        self.wake(now);
    }

    /// What a member's header says about it.
    fn learn_about(&mut self, node: NodeIndex, header: &Header, turn: &mut Turn<'_>) {
        let row = &self.table[node];
        if row.leaving != header.leaving {
            self.table.update(node, |row| row.leaving = header.leaving);
            let does =
                if header.leaving { "is leaving, and gets no more replicas" } else { "is no longer leaving" };
            tracing::info!("node {} {does}", self.table[node].name());
            if !header.leaving {
                // It stays, and can take the copies that it had given up.
                self.events.push(Event::Back(node));
            }
            self.unsaved = true;
        }
        self.learn_features(node, header.features, turn);
    }

    fn learn_features(&mut self, node: NodeIndex, features: Option<Features>, turn: &mut Turn<'_>) {
        if self.table[node].features == features {
            return;
        }
        self.table.update(node, |row| (row.features, row.last_features) = (features, features));
        if let Some(link) = self.table.link_up(node) {
            turn.out.push(Effect::PeerFeatures { link, features });
            let members = self.table.members();
            if features.is_some() && members.iter().any(|node| self.table[node].has_unusual_port()) {
                // The greeting left these members out, and the node should not have to wait for them.
                self.ping(node, turn);
            }
        }
    }

    /// What a member thinks of others.
    fn take_gossip(&mut self, source: NodeIndex, gossip: &[Gossip], turn: &mut Turn<'_>) {
        for about in gossip.iter().take(MAX_TAKEN) {
            let address = about.ip.and_then(|ip| Address::new(ip, about.port, about.bus_port));
            let is_lost = about.flags.has(NodeFlags::NOADDR);
            if about.node == self.me() {
                continue;
            }
            match (self.table.find_member(&about.node), address) {
                (Some(node), address) => {
                    let failing = about.flags.has(NodeFlags::PFAIL) || about.flags.has(NodeFlags::FAIL);
                    self.take_report(source, node, failing, turn);
                    self.look_elsewhere(node, about, address, turn);
                }
                (None, _)
                    if about.flags.has(NodeFlags::HANDSHAKE)
                        || self.forgotten.contains(&about.node, turn.now) => {}
                (None, address) => {
                    let address = address.filter(|_| !is_lost);
                    self.unmet.note(about, address.is_some(), turn);
                    if let Some(address) = address {
                        // A node that there is no room for is mentioned again.
                        let _ = self.invite(address, Origin::Gossip, turn);
                    }
                }
            }
        }
    }

    /// A node that does not answer here may answer where another one sees it.
    fn look_elsewhere(
        &mut self,
        node: NodeIndex,
        about: &Gossip,
        address: Option<Address>,
        turn: &mut Turn<'_>,
    ) {
        let row = &self.table[node];
        if !row.pfail && !row.fail && row.address.is_some() {
            return;
        }
        // RC1 does not relay bus ports, so their absence says nothing.
        let is_same = |known: Address| {
            about.ip.map(|ip| ip.to_canonical()) == Some(known.ip)
                && about.port == known.port
                && about.bus_port.is_none_or(|port| port == known.bus_port)
        };
        if let Some(address) = address
            && !row.address.is_some_and(is_same)
        {
            let _ = self.begin_handshake(address, Origin::Search, turn);
        }
    }

    /// What this node thinks of some others.
    ///
    /// Draws as RC1 does, with two differences: nodes out of reach are always mentioned, and need no link for it. That finds
    /// a majority sooner, and tells each side of a cut which nodes belong to it.
    fn gossip(&mut self, turn: &mut Turn<'_>) -> Vec<Gossip> {
        let mut chosen = NodeSet::EMPTY;
        self.out_of_reach().take(MAX_SUSPECTS).for_each(|node| chosen.insert(node));
        let total = self.known();
        let mut available = total.saturating_sub(2);
        let wanted = MIN_GOSSIP.max(total / 10).min(available);
        let mut drawn = 0;
        for draw in 0..3 * wanted {
            if drawn == wanted || available == 0 {
                break;
            }
            let place = turn.chance.next_u64() % total;
            let Some(node) = self.nth_member(place) else {
                // Place 0 is this node; the last ones are handshakes.
                available -= u64::from(place != 0);
                continue;
            };
            let row = &self.table[node];
            let failing = row.pfail || row.fail;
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
            .chain(self.unmet_suspects(turn.now).take(MAX_SUSPECTS))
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

/// A gossip entry that says no more about a node than these flags.
pub(super) fn without_address(node: NodeId, flags: NodeFlags) -> Gossip {
    Gossip { node, ping_sent: 0, pong_received: 0, ip: None, port: 0, bus_port: None, flags }
}
