//! Performs the engine's bus effects: opens and closes links, and buffers and writes messages.
//!
//! This node opens an outgoing link (`Own`) to each other node, and accepts incoming links (`Peer`). A
//! message is only buffered at first. Its link is marked dirty, to be written at the end of the event-loop
//! iteration, or lazy, if the message can wait a little. In log lines, `unsaid` counts the similar lines that
//! were suppressed.

use std::net::SocketAddr;

use mio::Registry;

use super::link::{self, Link, Side};
use super::members::Reach;
use super::{Opening, Peers, backlog};
use crate::admin::Cut;
use crate::bus::{Features, Header, LinkNote, Message, Notice};
use crate::config::Configuration;
use crate::engine::{LinkId, MAX_RANGE_DELAY, SendTo};
use crate::net::log_limit::LogTopic;
use crate::net::reactor::Reactor;
use crate::types::{Millis, UnixMillis};

/// The lower bound of the connect timeout.
const MIN_CONNECT_TIMEOUT: Millis = Millis(1_000);
/// The output limit of an incoming link. It is small, since only PONGs are sent on such a link.
const MAX_PEER_OUTPUT: usize = 1024 * 1024;
/// How long a message that is nearly urgent waits for another one to share its frame.
const SHORT_DELAY: Millis = Millis(1);
/// A range of this many ends is worth a write of its own, since their records take memory until it arrives.
const LONG_RANGE: u32 = 8;

/// How soon a message must leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Urgency {
    /// In this iteration, because a node waits for it or acts on outdated state without it.
    Now,
    /// Within [`SHORT_DELAY`].
    Soon,
    /// Within [`MAX_RANGE_DELAY`].
    Later,
}

impl Urgency {
    /// Only the messages that clean up ended jobs can wait to share a system call.
    #[inline]
    fn of(message: &Message<'_>) -> Urgency {
        match message {
            Message::Notice { notice: Notice::GotAck { .. } | Notice::DelJob, .. } => Urgency::Soon,
            Message::Stored { ends } | Message::Settled { ends } if ends.len < LONG_RANGE => Urgency::Later,
            _ => Urgency::Now,
        }
    }
}

/// The event-loop context that link operations need: the poll registry, the configuration and the current time.
#[derive(Clone, Copy)]
pub(in crate::net) struct LinkContext<'a> {
    pub(super) registry: &'a Registry,
    pub(super) config: &'a Configuration,
    pub(super) now: UnixMillis,
}

impl<'a> LinkContext<'a> {
    #[inline]
    pub(in crate::net) fn new(reactor: &'a Reactor, config: &'a Configuration) -> LinkContext<'a> {
        LinkContext { registry: reactor.registry(), config, now: reactor.now() }
    }

    pub(in crate::net) fn now(self) -> UnixMillis {
        self.now
    }
}

impl Peers {
    /// Begins to open a link.
    pub(in crate::net) fn open_link(&mut self, id: LinkId, address: SocketAddr, cx: LinkContext<'_>) {
        if cx.config.bus_port().is_none() {
            if let Some(unsaid) = self.log.due(LogTopic::NoBus, cx.now) {
                tracing::warn!(%address, unsaid, "cannot connect to a node: without a port there is no cluster");
            }
            // Report the link to the engine as down. `false` says that the peer has not refused it.
            return self.downs.push_back((id, false));
        }
        let connect_timeout = Millis(cx.config.cluster_node_timeout.0 / 2).max(MIN_CONNECT_TIMEOUT);
        let source = link::source_for(address, cx.config.bind.addresses());
        self.open(id, address, source, Opening { registry: cx.registry, now: cx.now, connect_timeout });
    }

    /// Closes an outgoing link at the engine's request. The engine gets no further input about it.
    pub(in crate::net) fn close_link(&mut self, id: LinkId, cx: LinkContext<'_>) {
        self.downs.retain(|(down, _)| *down != id);
        if let Some(slot) = self.own_slot(id) {
            // Send as much of the pending output as the socket accepts.
            self.write(slot, cx.registry);
            // A failed write has just listed the link as down again.
            self.downs.retain(|(down, _)| *down != id);
            if let Some(link) = self.remove(slot, cx.registry).filter(|link| link.is_up()) {
                self.members.set_reach(link.address(), Reach::Silent);
            }
        }
    }

    /// Sets the features of an outgoing link's peer, which determine how messages are encoded.
    pub(in crate::net) fn set_features(&mut self, id: LinkId, features: Option<Features>) {
        if let Some(link) = self.own_slot(id).and_then(|slot| self.links.get_mut(slot)) {
            link.output.set_features(features);
        }
    }

    /// Buffers a message on a link. Drops the message if the link no longer exists.
    pub(in crate::net) fn send(
        &mut self,
        to: SendTo,
        header: &Header,
        message: &Message<'_>,
        cx: LinkContext<'_>,
    ) {
        if let Some(slot) = self.slot_of(to) {
            self.send_on(slot, header, message, cx);
        }
    }

    /// Like `send`, for a link on which another message is about to follow. Both then leave in one write.
    pub(in crate::net) fn send_with_next(
        &mut self,
        to: SendTo,
        header: &Header,
        message: &Message<'_>,
        cx: LinkContext<'_>,
    ) {
        if let Some(slot) = self.slot_of(to) {
            self.buffer(slot, header, message, Urgency::Soon, cx);
        }
    }

    fn slot_of(&self, to: SendTo) -> Option<u32> {
        match to {
            SendTo::Own(link) => self.own_slot(link),
            SendTo::Peer(link) => self.peer_slot(link),
        }
    }

    #[inline]
    pub(super) fn send_on(&mut self, slot: u32, header: &Header, message: &Message<'_>, cx: LinkContext<'_>) {
        self.buffer(slot, header, message, Urgency::of(message), cx);
    }

    /// Buffers a message on the link in `slot`, and schedules a flush. Drops the message if the link is not
    /// connected.
    #[inline]
    fn buffer(
        &mut self,
        slot: u32,
        header: &Header,
        message: &Message<'_>,
        urgency: Urgency,
        cx: LinkContext<'_>,
    ) {
        let Some(link) = self.links.get_mut(slot) else { return };
        if !link.is_up() || overflows(link, cx) && !self.has_capacity_after_writing(slot, cx) {
            return;
        }
        let Some(link) = self.links.get_mut(slot) else { return };
        match message {
            Message::Ping { .. } | Message::Meet { .. } => link.identity.count_ping(),
            Message::Pong { .. } => {
                // Precede the PONG with this node's host name and TLS port, if they differ from what was last
                // announced on this link.
                let hostname = cx.config.cluster_announce_hostname.as_str();
                if link.hostname != hostname
                    && link.output.push_note(header, LinkNote::Hostname(hostname.as_bytes()))
                {
                    hostname.clone_into(&mut link.hostname);
                }
                let port = cx.config.separate_tls_port().unwrap_or(0);
                if link.tls_port != port && link.output.push_note(header, LinkNote::TlsPort(port)) {
                    link.tls_port = port;
                }
            }
            _ => {}
        }
        let before = link.output.pending();
        let is_supported = if urgency == Urgency::Later && !link.dirty {
            link.output.push_undated(header, message)
        } else {
            link.output.push_message(header, message, cx.now)
        };
        if !is_supported {
            return;
        }
        link.backlog.add(message, link.output.pending() - before, backlog::bound(cx.config));
        self.traffic.count_message_out();
        self.traffic.count_frames_out(link.output.take_frames());
        match urgency {
            Urgency::Now => self.mark_dirty(slot),
            Urgency::Soon => self.mark_lazy(slot, cx.now + SHORT_DELAY),
            Urgency::Later => self.mark_lazy(slot, cx.now + MAX_RANGE_DELAY),
        }
    }

    /// Flushes a link that overflows. If it still does, closes the link to bound memory use and returns false.
    #[cold]
    fn has_capacity_after_writing(&mut self, slot: u32, cx: LinkContext<'_>) -> bool {
        self.write(slot, cx.registry);
        let Some(link) = self.links.get_mut(slot) else { return false };
        if !overflows(link, cx) {
            return true;
        }
        let (address, bytes) = (link.address(), link.output.pending());
        let limit = output_limit(&link.side, cx.config).min(backlog::bound(cx.config));
        self.traffic.count_cut(Cut::Overflow);
        if let Some(unsaid) = self.log.due(LogTopic::Overflow, cx.now) {
            tracing::warn!(
                %address, bytes, limit, unsaid,
                "closing a link between nodes: the other takes too slowly what it is sent"
            );
        }
        self.drop_link(slot, cx.registry, "too much waited to be sent");
        false
    }

    /// Writes as much of a link's output as the socket accepts. Ends the link on an error.
    pub(super) fn write(&mut self, slot: u32, registry: &Registry) {
        let Some(link) = self.links.get_mut(slot) else { return };
        link.flush_by = None;
        if !link.is_up() {
            return;
        }
        match link.flush() {
            Ok((written, has_more)) => {
                link.backlog.note_written(written);
                self.traffic.count_output(written);
                if has_more {
                    // The link has used up its write budget. `check_links` schedules the rest.
                    self.unwritten.push(slot);
                }
            }
            Err(error) => self.drop_link(slot, registry, &error.to_string()),
        }
    }
}

impl Peers {
    /// Writes the output of all links that are due, usually with one system call each.
    pub(in crate::net) fn flush(&mut self, reactor: &Reactor) {
        let horizon = if reactor.ending().is_some() { UnixMillis::NEVER } else { reactor.now() };
        self.flush_due(horizon, reactor.registry());
    }

    /// Writes the dirty links, and the lazy ones whose deadline is at most `horizon`.
    pub(super) fn flush_due(&mut self, horizon: UnixMillis, registry: &Registry) {
        self.promote_lazy(horizon);
        for slot in std::mem::take(&mut self.dirty) {
            if let Some(link) = self.links.get_mut(slot) {
                link.dirty = false;
                self.write(slot, registry);
            }
        }
    }
}

/// Whether a link has too many unsent bytes to take another message.
#[inline]
fn overflows(link: &mut Link, cx: LinkContext<'_>) -> bool {
    let pending = link.output.pending();
    pending >= output_limit(&link.side, cx.config)
        || link.backlog.overflows(pending, backlog::bound(cx.config), cx.now)
}

/// Returns how many unsent bytes a link may hold in any case. A configured limit of 0 means no limit.
fn output_limit(side: &Side, config: &Configuration) -> usize {
    let configured = config.cluster_link_sendbuf_limit.0;
    match side {
        Side::Peer { .. } => MAX_PEER_OUTPUT,
        Side::Own { .. } if configured == 0 => usize::MAX,
        Side::Own { .. } => usize::try_from(configured).unwrap_or(usize::MAX),
    }
}
