//! The links that this node opens: one to each member whose address is known, and one for each handshake
//! (docs/internals/protocol/bus.md, "Links").
//!
//! A link that breaks is opened again after 100 ms, like RC1 does it; if nobody answers, less and less often, until
//! the node is heard of again. RC1 sends MEET once, and a lost one leaves a cluster that only one side believes in.
//! Here MEET is said until it is answered, and as long as the new member has not been heard on a link of
//! its own, which proves that it has us in its table, it is greeted with MEET instead of PING.

use rand::Rng as _;

use super::gossip::Heartbeat;
use super::node_table::{Address, Dial, Link};
use super::{Cluster, Turn};
use crate::engine::api::Effect;
use crate::engine::api::effect::SendTo;
use crate::engine::api::input::LinkId;
use crate::types::{ExpBackoff, Millis, NodeIndex};

/// How often links, pings and failures are looked at while there are other nodes.
pub(super) const TICK: Millis = Millis(100);
/// A tick that comes so late means that this node did not run, and that its unanswered pings prove nothing.
const LATE: Millis = Millis(1000);
/// How long a connection may take. The operating system would try for minutes, in growing intervals.
const CONNECT_TIMEOUT: Millis = Millis(3000);
/// When a node is heard of, a connection that has taken so long is begun anew.
const SLOW_CONNECTION: Millis = Millis(500);
/// How long after an unanswered greeting the next one is sent on the link of a handshake.
const GREETING_INTERVAL: Millis = Millis(1000);
/// The pause before a link is opened again, at first and at most.
const REDIAL: ExpBackoff = ExpBackoff::new(Millis(100), Millis(5000));
/// How many times the pause is the shortest before it begins to double.
const QUICK_RETRIES: u32 = 5;

/// Whose link it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// A member's.
    Node(NodeIndex),
    /// That of a handshake, by its place in the list.
    Handshake(usize),
}

impl Cluster {
    pub(super) fn owner(&self, link: LinkId) -> Option<Owner> {
        if let Some(node) = self.table.find_link(link) {
            return Some(Owner::Node(node));
        }
        let mut handshakes = self.handshakes.iter();
        let at = handshakes.position(|handshake| handshake.link.is_some_and(|own| own.id == link))?;
        Some(Owner::Handshake(at))
    }

    fn new_link(&mut self, address: Address, turn: &mut Turn<'_>) -> Link {
        let id = LinkId(self.next_link);
        self.next_link += 1;
        turn.out.push(Effect::OpenLink { link: id, address: address.bus() });
        Link { id, opened: turn.now, up: false, answered: false }
    }
}

impl Cluster {
    pub(in crate::engine) fn link_opened(&mut self, link: LinkId, turn: &mut Turn<'_>) {
        match self.owner(link) {
            None => {}
            Some(Owner::Node(node)) => {
                let features = self.table.update(node, |row| {
                    row.link = row.link.map(|link| Link { up: true, ..link });
                    row.features
                });
                if features.is_some() {
                    turn.out.push(Effect::PeerFeatures { link, features });
                }
                self.ping(node, turn);
            }
            Some(Owner::Handshake(at)) => {
                let handshake = &mut self.handshakes[at];
                handshake.link = handshake.link.map(|link| Link { up: true, ..link });
                self.greet(at, turn);
            }
        }
    }

    pub(in crate::engine) fn link_closed(&mut self, link: LinkId, turn: &mut Turn<'_>) {
        match self.owner(link) {
            None => {}
            Some(Owner::Node(node)) => {
                if self.table[node].link.is_some_and(|link| link.answered) {
                    self.is_away(node, turn.now);
                    tracing::info!("lost the connection to node {}", self.table[node].name());
                }
                self.redial(node, turn);
            }
            Some(Owner::Handshake(at)) => {
                let dial = next_dial(self.handshakes[at].dial, false, turn);
                let handshake = &mut self.handshakes[at];
                handshake.link = None;
                handshake.dial = dial;
            }
        }
    }

    /// Does what is due about other nodes.
    pub(in crate::engine) fn tick(&mut self, turn: &mut Turn<'_>) {
        if turn.now.since(self.tick_at) > LATE {
            self.restart_ping_clocks(turn.now);
        }
        self.try_seeds(turn);
        self.drop_old_handshakes(turn);
        self.watch_nodes(turn);
        self.notice_refusal(turn);
        self.review_acceptance(turn);
        self.open_links(turn);
        self.repeat_greetings(turn);
        // Last, since the links that the steps above wake the tick for are open by now.
        self.tick_at = turn.now + TICK;
    }

    fn open_links(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now;
        for node in self.table.members().iter() {
            let row = &self.table[node];
            if let Some(address) = row.address
                && row.link.is_none()
                && row.dial.at <= now
            {
                let link = self.new_link(address, turn);
                self.table.update(node, |row| {
                    row.link = Some(link);
                    // From here on the node owes an answer, whether or not the link comes up.
                    row.ping_sent.get_or_insert(now);
                });
            }
        }
        for at in 0..self.handshakes.len() {
            let handshake = &self.handshakes[at];
            if handshake.link.is_none() && handshake.dial.at <= now {
                self.handshakes[at].link = Some(self.new_link(handshake.address, turn));
            }
        }
    }

    fn repeat_greetings(&mut self, turn: &mut Turn<'_>) {
        for at in 0..self.handshakes.len() {
            let handshake = &self.handshakes[at];
            match handshake.link {
                Some(link) if link.up && turn.now.since(handshake.greeted) >= GREETING_INTERVAL => {
                    self.greet(at, turn);
                }
                Some(link) if !link.up && turn.now.since(link.opened) > CONNECT_TIMEOUT => {
                    turn.out.push(Effect::CloseLink { link: link.id });
                    self.link_closed(link.id, turn);
                }
                _ => {}
            }
        }
    }

    /// Says MEET or PING on the link of a handshake, which is up.
    fn greet(&mut self, at: usize, turn: &mut Turn<'_>) {
        let handshake = &mut self.handshakes[at];
        handshake.greeted = turn.now;
        let greeting = handshake.greeting();
        if let Some(link) = handshake.link {
            self.say(SendTo::Own(link.id), greeting, None, turn);
        }
    }

    /// Pings a member on its link, if that is up. A ping that was not answered stays the one that counts.
    pub(super) fn ping(&mut self, node: NodeIndex, turn: &mut Turn<'_>) {
        let Some(link) = self.table.link_up(node) else { return };
        let now = turn.now;
        let (introduce, features) = self.table.update(node, |row| {
            row.ping_sent.get_or_insert(now);
            (row.introduce, row.features)
        });
        let greeting = if introduce { Heartbeat::Meet } else { Heartbeat::Ping };
        self.say(SendTo::Own(link), greeting, features, turn);
    }

    /// Whether a member's link has to be given up: because it does not come up, or because it may be broken although
    /// the node is alive.
    pub(super) fn is_link_spent(&self, node: NodeIndex, turn: &Turn<'_>) -> bool {
        let row = &self.table[node];
        let Some(link) = row.link else { return false };
        let age = turn.now.since(link.opened);
        if !link.up {
            return age > CONNECT_TIMEOUT;
        }
        let timeout = turn.settings.node_timeout;
        let silent = row.ping_sent.is_some_and(|ping| {
            turn.now.since(ping) > Millis(timeout.0 / 2) && row.pong_received.is_none_or(|pong| pong < ping)
        });
        silent && age > timeout
    }

    /// A member is alive, since it was heard: it is worth a connection now.
    pub(super) fn hasten_link(&mut self, node: NodeIndex, turn: &mut Turn<'_>) {
        let now = turn.now;
        self.table.update(node, |row| row.absence.note_heartbeat());
        match self.table[node].link {
            Some(link) if link.up || now.since(link.opened) < SLOW_CONNECTION => return,
            Some(_) => self.close_link(node, turn),
            None => {}
        }
        self.table.update(node, |row| row.dial = Dial::now(now));
        self.wake(now);
    }

    /// Gives up a member's link; another one is opened when its time has come.
    pub(super) fn close_link(&mut self, node: NodeIndex, turn: &mut Turn<'_>) {
        if let Some(link) = self.table[node].link {
            turn.out.push(Effect::CloseLink { link: link.id });
            self.redial(node, turn);
        }
    }

    /// A member's link is gone. What it understood it may not understand when it is back.
    fn redial(&mut self, node: NodeIndex, turn: &mut Turn<'_>) {
        let row = &self.table[node];
        let answered = row.link.is_some_and(|link| link.answered);
        let dial = next_dial(row.dial, answered, turn);
        self.table.update(node, |row| {
            if !answered && let Some(elsewhere) = row.elsewhere {
                // Both places are tried in turn until the node answers at one of them.
                row.elsewhere = row.address.replace(elsewhere);
            }
            row.spoke_rc1 = row.speaks_rc1();
            row.link = None;
            row.features = None;
            row.dial = dial;
        });
    }
}

/// When to connect again after a link on which a PONG came, or none.
fn next_dial(dial: Dial, answered: bool, turn: &mut Turn<'_>) -> Dial {
    let failures = if answered { 0 } else { dial.failures.saturating_add(1) };
    let doublings = failures.saturating_sub(QUICK_RETRIES);
    // Quick retries are not spread: RC1 does not spread them either, and tests count on 100 ms.
    let pause = if doublings == 0 {
        REDIAL.delay(doublings)
    } else {
        REDIAL.jittered(doublings, turn.chance.next_u64())
    };
    Dial { at: turn.now + pause, failures }
}
