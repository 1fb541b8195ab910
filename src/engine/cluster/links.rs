//! Manages the outgoing links: one to each member whose address is known, and one for each handshake. See "Links"
//! in docs/internals/protocol/bus.md.
//!
//! A broken link is reopened after 100 ms, as in RC1. Repeated failures back off exponentially, until a heartbeat from
//! the node arrives.
//!
//! RC1 sends MEET once, so a lost MEET leaves a membership that only one side knows of. Here MEET is repeated, in
//! place of PING, until the new member sends a heartbeat on a link of its own. That proves that it has this node in
//! its table.

use rand::Rng as _;

use super::acceptance::FORGOTTEN;
use super::gossip::{Heartbeat, without_address};
use super::handshake::Origin;
use super::node_table::{Address, Dial, Link};
use super::{Cluster, StepContext};
use crate::engine::api::Effect;
use crate::engine::api::effect::SendTo;
use crate::engine::api::input::LinkId;
use crate::types::{ExpBackoff, Millis, NodeIndex};

/// The interval at which links, pings and failures are checked while there are other nodes.
pub(super) const TICK: Millis = Millis(100);
/// A tick that is later than this means that the process has stalled, so its unanswered pings prove nothing.
const STALL_THRESHOLD: Millis = Millis(1000);
/// The timeout for connecting. The operating system would keep trying for minutes, at growing intervals.
const CONNECT_TIMEOUT: Millis = Millis(3000);
/// When a node proves to be alive, a connection attempt to it that is at least this old is restarted.
const SLOW_CONNECTION: Millis = Millis(500);
/// The interval at which an unanswered MEET or PING is repeated on the link of a handshake.
const GREETING_INTERVAL: Millis = Millis(1000);
/// The backoff before a link is reopened: its initial and its maximum delay. With two ticks for the attempt and the first
/// ping, a node at a member's address is reached within five seconds.
const REDIAL: ExpBackoff = ExpBackoff::new(Millis(100), Millis(4800));
/// How many retries use the initial delay before the delay begins to double.
const QUICK_RETRIES: u32 = 5;

/// What an outgoing link belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// A member.
    Node(NodeIndex),
    /// A handshake, identified by its index in the list of handshakes.
    Handshake(usize),
}

impl Cluster {
    /// Finds the member or handshake that an outgoing link belongs to. Returns `None` if the link was closed here.
    pub(super) fn owner(&self, link: LinkId) -> Option<Owner> {
        if let Some(node) = self.table.find_link(link) {
            return Some(Owner::Node(node));
        }
        let mut handshakes = self.handshakes.iter();
        let at = handshakes.position(|handshake| handshake.link.is_some_and(|own| own.id == link))?;
        Some(Owner::Handshake(at))
    }

    /// Asks the event loop to connect to `address`, and returns the link, which is not up yet.
    fn new_link(&mut self, address: Address, step: &mut StepContext<'_>) -> Link {
        let id = LinkId(self.next_link);
        self.next_link += 1;
        step.out.push(Effect::OpenLink { link: id, address: address.bus() });
        Link { id, opened: step.now, up: false, answered: false }
    }
}

impl Cluster {
    /// Handles a link that has connected: sends its first heartbeat.
    pub(in crate::engine) fn link_opened(&mut self, link: LinkId, step: &mut StepContext<'_>) {
        match self.owner(link) {
            None => {}
            Some(Owner::Node(node)) => {
                let features = self.table.update(node, |row| {
                    row.link = row.link.map(|link| Link { up: true, ..link });
                    row.features
                });
                if features.is_some() {
                    step.out.push(Effect::PeerFeatures { link, features });
                }
                self.ping(node, step);
            }
            Some(Owner::Handshake(at)) => {
                let handshake = &mut self.handshakes[at];
                handshake.link = handshake.link.map(|link| Link { up: true, ..link });
                self.seeds.clear_refusal(handshake.address);
                self.greet(at, step);
            }
        }
    }

    /// Handles a link that has broken or could not connect: schedules the next attempt.
    pub(in crate::engine) fn link_closed(&mut self, link: LinkId, step: &mut StepContext<'_>) {
        match self.owner(link) {
            None => {}
            Some(Owner::Node(node)) => {
                if self.table[node].link.is_some_and(|link| link.answered) {
                    self.mark_away(node, step.now);
                    tracing::info!("lost the connection to node {}", self.table[node].name());
                }
                self.redial(node, step);
            }
            Some(Owner::Handshake(at)) => {
                let dial = next_dial(self.handshakes[at].dial, false, step);
                let handshake = &mut self.handshakes[at];
                handshake.link = None;
                handshake.dial = dial;
                self.seeds.clear_refusal(handshake.address);
            }
        }
    }

    /// Runs the periodic membership work: seeds, handshakes, failure detection and reconnection.
    pub(in crate::engine) fn tick(&mut self, step: &mut StepContext<'_>) {
        if step.now.since(self.tick_at) > STALL_THRESHOLD {
            self.restart_ping_clocks(step.now);
        }
        self.try_seeds(step);
        self.drop_old_handshakes(step);
        self.watch_nodes(step);
        self.detect_refusal(step);
        self.review_acceptance(step);
        self.open_links(step);
        self.repeat_greetings(step);
        // Set this last. The steps above call `wake` to get links opened, and those links are open by now.
        self.tick_at = step.now + TICK;
    }

    /// Opens a link for each member and handshake that has none, if its backoff is over.
    fn open_links(&mut self, step: &mut StepContext<'_>) {
        let now = step.now;
        for node in self.table.members().iter() {
            let row = &self.table[node];
            if let Some(address) = row.address
                && row.link.is_none()
                && row.dial.at <= now
            {
                let link = self.new_link(address, step);
                self.table.update(node, |row| {
                    row.link = Some(link);
                    // Start the ping timeout now, so that a link which never comes up also leads to a suspicion.
                    row.ping_sent.get_or_insert(now);
                });
            }
        }
        for at in 0..self.handshakes.len() {
            let handshake = &self.handshakes[at];
            if handshake.link.is_none() && handshake.dial.at <= now {
                self.handshakes[at].link = Some(self.new_link(handshake.address, step));
            }
        }
    }

    /// Repeats the heartbeat of each unanswered handshake, and closes the links of handshakes that take too long to
    /// connect.
    fn repeat_greetings(&mut self, step: &mut StepContext<'_>) {
        for at in 0..self.handshakes.len() {
            let handshake = &self.handshakes[at];
            match handshake.link {
                Some(link) if link.up && step.now.since(handshake.greeted) >= GREETING_INTERVAL => {
                    self.greet(at, step);
                }
                Some(link) if !link.up && step.now.since(link.opened) > CONNECT_TIMEOUT => {
                    step.out.push(Effect::CloseLink { link: link.id });
                    self.link_closed(link.id, step);
                }
                _ => {}
            }
        }
    }

    /// Sends MEET or PING on the link of a handshake. The link must be up.
    fn greet(&mut self, at: usize, step: &mut StepContext<'_>) {
        let handshake = &mut self.handshakes[at];
        handshake.greeted = step.now;
        let greeting = handshake.greeting();
        let Some(link) = handshake.link else { return };
        if handshake.origin == Origin::Release {
            let notice = without_address(handshake.name, FORGOTTEN);
            self.send_heartbeat(SendTo::Own(link.id), greeting, vec![notice], None, step);
        } else {
            self.send_with_gossip(SendTo::Own(link.id), greeting, None, step);
        }
    }

    /// Pings a member if its link is up. The timeout keeps running from the oldest unanswered ping.
    pub(super) fn ping(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let Some(link) = self.table.link_up(node) else { return };
        let now = step.now;
        let (needs_meet, features) = self.table.update(node, |row| {
            row.ping_sent.get_or_insert(now);
            (row.needs_meet, row.features)
        });
        let greeting = if needs_meet { Heartbeat::Meet } else { Heartbeat::Ping };
        self.send_with_gossip(SendTo::Own(link), greeting, features, step);
    }

    /// Whether a member's link should be closed: connecting has timed out, or the link is silent and may be broken
    /// although the node is alive.
    pub(super) fn should_close_link(&self, node: NodeIndex, step: &StepContext<'_>) -> bool {
        let row = &self.table[node];
        let Some(link) = row.link else { return false };
        let age = step.now.since(link.opened);
        if !link.up {
            return age > CONNECT_TIMEOUT;
        }
        let timeout = step.settings.node_timeout;
        let silent = row.ping_sent.is_some_and(|ping| step.now.since(ping) > Millis(timeout.0 / 2));
        silent && age > timeout
    }

    /// Reconnects to a member without waiting for the backoff. Call this when the member has proved to be alive.
    pub(super) fn reconnect_now(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let now = step.now;
        self.table.update(node, |row| row.absence.note_heartbeat());
        match self.table[node].link {
            Some(link) if link.up || now.since(link.opened) < SLOW_CONNECTION => return,
            Some(_) => self.close_link(node, step),
            None => {}
        }
        self.table.update(node, |row| row.dial = Dial::now(now));
        self.wake(now);
    }

    /// Closes a member's link, if it has one, and schedules the next connection attempt.
    pub(super) fn close_link(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        if let Some(link) = self.table[node].link {
            step.out.push(Effect::CloseLink { link: link.id });
            self.redial(node, step);
        }
    }

    /// Clears a member's closed link and schedules the next attempt. Also clears its features, since the member may
    /// come back as another version.
    fn redial(&mut self, node: NodeIndex, step: &mut StepContext<'_>) {
        let row = &self.table[node];
        let answered = row.link.is_some_and(|link| link.answered);
        let dial = next_dial(row.dial, answered, step);
        self.table.update(node, |row| {
            if !answered && let Some(alternate_address) = row.alternate_address {
                // Alternate between the two addresses until the node answers at one of them.
                row.alternate_address = row.address.replace(alternate_address);
            }
            row.spoke_rc1 = row.speaks_rc1();
            row.link = None;
            row.features = None;
            row.dial = dial;
        });
    }
}

/// Schedules the next connection attempt. `answered` says whether a PONG arrived on the link that has closed.
fn next_dial(dial: Dial, answered: bool, step: &mut StepContext<'_>) -> Dial {
    let failures = if answered { 0 } else { dial.failures.saturating_add(1) };
    let doublings = failures.saturating_sub(QUICK_RETRIES);
    // Quick retries have no jitter: RC1 has none either, and tests rely on 100 ms.
    let delay = if doublings == 0 {
        REDIAL.delay(doublings)
    } else {
        REDIAL.jittered(doublings, step.rng.next_u64())
    };
    Dial { at: step.now + delay, failures }
}
