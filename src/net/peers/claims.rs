//! Refuses a second process that claims the ID of a live member, such as a backup that was restored beside its original.
//!
//! The process that answers at a member's known address owns its ID. The first frame on a link that another node
//! opens is a *claim* to an ID. The link is held until the claim is decided, and the engine sees none of its
//! messages meanwhile:
//!
//! | at the known address                                          | the link is                               |
//! |---------------------------------------------------------------|-------------------------------------------|
//! | the same process answers                                      | accepted                                  |
//! | nobody is reached, or another node is: the member has moved   | accepted, unless it is a restored backup  |
//! | something accepts connections and does not answer             | closed, and decided afresh when reopened  |
//! | another process answers a PING that was sent after the claim  | refused                                   |
//!
//! An original that only seemed to be gone gets its ID back (`owners.rs`). A refused process stays refused, so that
//! it cannot take over while the original restarts. This guards against mistakes; `cluster-secret` guards against
//! attacks.
//!
//! A *restored* process is one that was started from a backup, and its instance ID says so. `Side::Own` is an
//! outgoing link. In log lines, `unsaid` is the number of similar lines that were suppressed.

use std::collections::VecDeque;
use std::net::IpAddr;

use super::Peers;
use super::link::{Link, Side};
use super::members::Reach;
use super::send::LinkContext;
use crate::admin::Cut;
use crate::bus::{Header, InstanceId, LinkNote, Message};
use crate::engine::{Engine, LinkId, Via};
use crate::net::log_limit::LogTopic;
use crate::types::{Millis, NodeId, UnixMillis};

/// How long a claim waits for a connection to the known address.
const CONNECT_TIMEOUT: Millis = Millis(2000);
/// How often held links are reviewed while nothing happens.
const REVIEW_INTERVAL: Millis = Millis(50);
/// How many refused processes are remembered.
const MAX_REFUSED: usize = 256;

/// Distinguishes processes that have the same node ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Process {
    Instance(InstanceId),
    /// RC1 sends no instance ID, nor does a node that announces a long IPv6 address.
    Announced(Option<IpAddr>, u16),
}

/// The sender of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sender {
    pub(super) node: NodeId,
    process: Process,
}

impl Sender {
    pub(super) fn of(header: &Header, frame: &[u8]) -> Sender {
        let process =
            InstanceId::of(frame).map_or(Process::Announced(header.ip, header.port), Process::Instance);
        Sender { node: header.sender, process }
    }

    /// Whether the sender has an instance ID, which distinguishes it even from another process at the same address.
    pub(super) fn is_unique(&self) -> bool {
        matches!(self.process, Process::Instance(_))
    }

    pub(super) fn is_restored(&self) -> bool {
        matches!(self.process, Process::Instance(instance) if instance.is_restored())
    }
}

/// What is known about the process at the other end of a link.
#[derive(Debug, Default)]
pub(super) struct Identity {
    /// On an outgoing link, the sender of the last PONG. On an incoming link, the sender whose claim was accepted.
    sender: Option<Sender>,
    /// How many PINGs and MEETs were sent on an outgoing link, and how many of them were answered.
    pings: u64,
    pongs: u64,
    /// The undecided claim of an incoming link.
    held: Option<Box<Claim>>,
}

impl Identity {
    /// Whether the link's accepted sender has the ID `node`, so that its frames need no new claim.
    pub(super) fn is(&self, node: &NodeId) -> bool {
        self.sender.as_ref().is_some_and(|sender| sender.node == *node)
    }

    pub(super) fn sender(&self) -> Option<Sender> {
        self.sender
    }

    pub(super) fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// Whether the link has a sender: a PONG has arrived, or a claim was accepted.
    pub(super) fn is_known(&self) -> bool {
        self.sender.is_some()
    }

    pub(super) fn count_ping(&mut self) {
        self.pings += 1;
    }

    pub(super) fn take_pong(&mut self, sender: Sender) {
        self.sender = Some(sender);
        self.pongs = self.pings.min(self.pongs + 1);
    }
}

/// An undecided claim to a node ID, with the frame that made it.
#[derive(Debug)]
struct Claim {
    sender: Sender,
    since: UnixMillis,
    /// The outgoing link on which the known address was pinged after the claim arrived, and that PING's number.
    probe: Option<(LinkId, u64)>,
    frame: Vec<u8>,
}

/// The slots of the links with undecided claims, and the processes that were refused.
#[derive(Debug, Default)]
pub(super) struct Claims {
    held: Vec<u32>,
    reviewed_at: UnixMillis,
    refused: VecDeque<Sender>,
}

impl Claims {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        (!self.held.is_empty()).then(|| self.reviewed_at + REVIEW_INTERVAL)
    }
}

/// The decision on a claim.
enum Verdict {
    Accept,
    Refuse,
    /// The original may be alive. The link is closed, and the claim on the next link is decided afresh.
    Unconfirmed,
    Wait,
    /// Ping the known address on the link in this slot, and wait.
    Probe(u32),
}

impl Peers {
    /// Decides a claim: first by what is remembered about the process, and then by the table in the module
    /// documentation.
    fn decide_claim(&self, claim: &Claim, now: UnixMillis, node_timeout: Millis) -> Verdict {
        // This process had taken over the ID, and lost it when the original returned.
        if self.owners.is_evicted(&claim.sender) {
            return Verdict::Refuse;
        }
        // Without a known address, there is no member to protect.
        let Some((address, reach)) = self.members.address(&claim.sender.node) else {
            return Verdict::Accept;
        };
        // The process owns the ID already, or is the original and gets it back.
        if self.owners.has_right(&claim.sender) {
            return Verdict::Accept;
        }
        let outgoing = self
            .links
            .iter()
            .filter(|(_, link)| matches!(link.side, Side::Own { .. }) && link.address() == address);
        let best_link = outgoing.max_by_key(|(_, link)| (link.identity.is_known(), link.is_up()));
        // The process that last answered at the known address. First row: it is the one that makes the claim.
        let answer = best_link.and_then(|(_, link)| link.identity.sender);
        if answer == Some(claim.sender) {
            return Verdict::Accept;
        }
        if self.claims.refused.contains(&claim.sender) {
            return Verdict::Refuse;
        }
        let connected = best_link.filter(|(_, link)| link.is_up());
        // A connected process that is silent may just be busy.
        let timeout = if connected.is_some() {
            CONNECT_TIMEOUT.max(Millis(node_timeout.0 / 2))
        } else {
            CONNECT_TIMEOUT
        };
        // Nodes that are restored together have never been in contact with the originals, and accept each other.
        let is_restored_with_us = self.instance.is_restored() && !self.owners.has_owner(&claim.sender.node);
        let is_copy = claim.sender.is_restored() && !is_restored_with_us;
        let may_be_alive = is_copy || connected.is_some() || reach == Reach::Silent;
        let at_timeout = if may_be_alive { Verdict::Unconfirmed } else { Verdict::Accept };
        let wait = |verdict| if now.since(claim.since) < timeout { verdict } else { at_timeout };
        match (connected, answer) {
            // Second row: nobody is reached.
            (None, _) if reach == Reach::Unreachable && !is_copy => Verdict::Accept,
            // No connection or no answer yet. At the timeout, this becomes the second or the third row.
            (None, _) | (_, None) => wait(Verdict::Wait),
            // Second row: another node has the address now.
            (_, Some(answer)) if answer.node != claim.sender.node => {
                if is_copy {
                    Verdict::Unconfirmed
                } else {
                    Verdict::Accept
                }
            }
            // Fourth row: another process with this ID has answered. Only its answer to a new PING shows that it is
            // still alive.
            (Some((slot, link)), Some(_)) => match claim.probe.filter(|(id, _)| link.own_id() == Some(*id)) {
                Some((_, number)) if link.identity.pongs >= number => Verdict::Refuse,
                Some(_) => wait(Verdict::Wait),
                None => wait(Verdict::Probe(slot)),
            },
        }
    }
}

impl Peers {
    /// Handles the first frame that carries a given node ID on an incoming link. Returns false if the link is held
    /// or closed.
    #[cold]
    pub(super) fn take_claim(
        &mut self,
        slot: u32,
        header: &Header,
        frame: &[u8],
        engine: &Engine,
        cx: LinkContext<'_>,
    ) -> bool {
        let claim =
            Claim { sender: Sender::of(header, frame), since: cx.now, probe: None, frame: Vec::new() };
        let verdict = self.decide_claim(&claim, cx.now, cx.config.cluster_node_timeout);
        let Some(link) = self.links.get_mut(slot) else { return false };
        match verdict {
            Verdict::Accept => self.admit_sender(slot, claim.sender, cx),
            Verdict::Unconfirmed => self.postpone_claim(slot, claim.sender, engine, cx),
            Verdict::Refuse => self.refuse_claim(slot, claim.sender, engine, cx),
            Verdict::Wait | Verdict::Probe(_) => {
                link.identity.held = Some(Box::new(Claim { frame: frame.to_vec(), ..claim }));
                self.claims.held.push(slot);
                // Answer now: the other node may itself be holding this node's link until it gets a PONG.
                self.send_on(slot, &engine.header(), &Message::Pong { gossip: Vec::new() }, cx);
            }
        }
        matches!(verdict, Verdict::Accept)
    }

    /// Takes the slots of the held links. Each must be passed to [`Peers::review_claim`].
    pub(in crate::net) fn take_held_links(&mut self, now: UnixMillis) -> Vec<u32> {
        self.claims.reviewed_at = now;
        std::mem::take(&mut self.claims.held)
    }

    /// Tries again to decide the claim of a held link. If the claim is accepted, returns the held frame for
    /// processing.
    pub(in crate::net) fn review_claim(
        &mut self,
        slot: u32,
        engine: &Engine,
        cx: LinkContext<'_>,
    ) -> Option<(Via, Vec<u8>)> {
        let mut claim = self.links.get_mut(slot)?.identity.held.take()?;
        match self.decide_claim(&claim, cx.now, cx.config.cluster_node_timeout) {
            Verdict::Accept => {
                self.admit_sender(slot, claim.sender, cx);
                self.mark_resume(slot);
                let link = self.links.get_mut(slot)?;
                link.last_input = cx.now;
                return Some((link.via(), claim.frame));
            }
            Verdict::Unconfirmed => self.postpone_claim(slot, claim.sender, engine, cx),
            Verdict::Refuse => self.refuse_claim(slot, claim.sender, engine, cx),
            verdict => {
                if let Verdict::Probe(own) = verdict {
                    self.send_on(own, &engine.header(), &Message::Ping { gossip: Vec::new() }, cx);
                    claim.probe =
                        self.links.get(own).and_then(|link| Some((link.own_id()?, link.identity.pings)));
                }
                self.links.get_mut(slot).expect("only another link was used").identity.held = Some(claim);
                self.claims.held.push(slot);
            }
        }
        None
    }

    /// Accepts a claim. If the ID is a member's, the sender becomes its owner.
    fn admit_sender(&mut self, slot: u32, sender: Sender, cx: LinkContext<'_>) {
        let Some(link) = self.links.get_mut(slot) else { return };
        link.identity.sender = Some(sender);
        if self.members.address(&sender.node).is_some() {
            self.set_owner(sender, cx.registry);
            // A member has connected. If this node was restored from a backup, its next start is an ordinary one.
            self.owners.end_restore();
        }
    }

    /// Tells the sender that its claim is unconfirmed, and closes the link.
    fn postpone_claim(&mut self, slot: u32, sender: Sender, engine: &Engine, cx: LinkContext<'_>) {
        let Some(link) = self.links.get_mut(slot) else { return };
        link.output.push_note(&engine.header(), LinkNote::Unconfirmed);
        if let Some(unsaid) = self.log.due(LogTopic::Unconfirmed, cx.now) {
            tracing::warn!(
                node = %sender.node, from = %link.address().ip(), unsaid,
                "not accepting a node at a new address, since the original may be alive; if that is stopped, run CLUSTER MEET \
                 with the new address"
            );
        }
        self.write(slot, cx.registry);
        self.drop_link(slot, cx.registry, "claims the ID of a node that may be alive");
    }

    /// Tells the sender that its ID is in use, and closes the link. Remembers the process if it has an instance ID.
    fn refuse_claim(&mut self, slot: u32, sender: Sender, engine: &Engine, cx: LinkContext<'_>) {
        let refused = &mut self.claims.refused;
        if sender.is_unique() && !refused.contains(&sender) {
            refused.push_front(sender);
            refused.truncate(MAX_REFUSED);
        }
        self.traffic.count_cut(Cut::Distrusted);
        let Some(link) = self.links.get_mut(slot) else { return };
        link.output.push_note(&engine.header(), LinkNote::DuplicateId);
        if let Some(unsaid) = self.log.due(LogTopic::DuplicateId, cx.now) {
            tracing::warn!(
                node = %sender.node, from = %link.address().ip(), unsaid,
                "refusing a second process with the ID of a live node; is a copy of its nodes.conf in use?"
            );
        }
        self.write(slot, cx.registry);
        self.drop_link(slot, cx.registry, "claims the ID of a live node");
    }
}

impl Link {
    fn own_id(&self) -> Option<LinkId> {
        match self.side {
            Side::Own { id, .. } => Some(id),
            Side::Peer { .. } => None,
        }
    }
}
