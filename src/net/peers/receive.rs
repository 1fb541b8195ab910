//! Reads and checks the frames of bus links. Each link has a budget per event-loop iteration, so that one busy node
//! cannot delay clients or other nodes.
//!
//! The event loop (`Server::serve_link`) calls `begin_reading`, then `next_frame`, `admit_frame`,
//! `decode_frame` and `charge` for each buffered frame, `read_more` when none is left, and finally
//! `end_reading`.
//!
//! A link is identified by its slot. It is incoming (`Via::Peer`) or outgoing (`Via::Own`). An incoming link
//! is held, and not read, until `claims.rs` has decided whether its sender may use the node ID that it
//! claims. In log lines, `unsaid` counts the similar lines that were suppressed.

use std::io;

use super::claims::Sender;
use super::link::Link;
use super::members::Reach;
use super::send::LinkContext;
use super::{MAX_INPUT_HELD, Peers};
use crate::admin::{Cut, Dropped};
use crate::bus::{
    Admitted, BusError, ClusterMark, FrameReader, Header, InstanceId, LinkNote, Message, Notice, decode,
};
use crate::config::Hostname;
use crate::engine::{Engine, Via};
use crate::net::log_limit::LogTopic;
use crate::net::socket::stream::ReadEnd;
use crate::types::{JobId, Millis, NodeId, UnixMillis, tls_advice};

/// How much is read from one link in one iteration. This exceeds a client's budget, since a link carries the
/// traffic of all clients of another node.
const BUDGET_BYTES: usize = 256 * 1024;
const BUDGET_MESSAGES: usize = 2048;
/// The maximum number of messages taken from one frame: as many of the shortest as fit in 64 KiB.
const MAX_BATCH_MESSAGES: usize = 32 * 1024;
/// A link that uses up its budget in every iteration for this long is logged.
const BUSY_WARNING_AFTER: Millis = Millis(5_000);

/// Why the engine does not get the messages of a frame.
pub(in crate::net) enum Rejected {
    /// This node has sent it, and runs a release before 0.13.0.
    OldRelease(NodeId),
    /// The frame is malformed, or its sender is not accepted.
    Other,
}

/// Why reading a link stopped.
enum Stop {
    /// The socket has no more bytes.
    Drained,
    /// The link's budget for this iteration is used up.
    BudgetSpent,
    /// The link waits until its sender is accepted.
    Held,
    /// The link has been closed.
    Gone,
}

/// The state of reading one link in one iteration. It owns the link's frame reader, since the engine may close the
/// link while it handles any message.
pub(in crate::net) struct LinkReading {
    slot: u32,
    via: Via,
    reader: FrameReader,
    /// The remaining budget, in bytes and in messages.
    bytes: usize,
    messages: usize,
    stop: Option<Stop>,
}

impl Peers {
    /// Begins to read a link, unless it is gone or held. [`Peers::end_reading`] must follow.
    pub(in crate::net) fn begin_reading(&mut self, slot: u32) -> Option<LinkReading> {
        let link = self.links.get_mut(slot).filter(|link| !link.identity.is_held())?;
        // The link keeps an empty placeholder until `end_reading` returns its reader.
        let reader = std::mem::replace(&mut link.reader, FrameReader::new(0));
        self.input_held -= reader.pending();
        Some(LinkReading {
            slot,
            via: link.via(),
            reader,
            bytes: BUDGET_BYTES,
            messages: BUDGET_MESSAGES,
            stop: None,
        })
    }

    /// Returns the next complete frame, unless reading has stopped. [`Peers::charge`] must follow.
    #[inline]
    pub(in crate::net) fn next_frame<'a>(
        &mut self,
        reading: &'a mut LinkReading,
        cx: LinkContext<'_>,
    ) -> Option<(Via, &'a mut [u8])> {
        if reading.stop.is_some() {
            return None;
        }
        match reading.reader.next_frame_mut() {
            Ok(frame) => Some((reading.via, frame?)),
            Err(error) => {
                self.close_malformed(reading.slot, error, cx);
                reading.stop = Some(Stop::Gone);
                None
            }
        }
    }

    /// Charges a frame's messages (at least one) to the budget, and stops reading if the link is now closed or
    /// held.
    #[inline]
    pub(in crate::net) fn charge(&self, reading: &mut LinkReading, messages: usize) {
        reading.messages = reading.messages.saturating_sub(messages.max(1));
        reading.stop = match self.links.get(reading.slot) {
            None => Some(Stop::Gone),
            Some(link) if link.identity.is_held() => Some(Stop::Held),
            Some(_) => (reading.messages == 0).then_some(Stop::BudgetSpent),
        };
    }

    /// Reads from the socket once. Returns false if reading is over for this iteration.
    pub(in crate::net) fn read_more(&mut self, reading: &mut LinkReading, cx: LinkContext<'_>) -> bool {
        if reading.stop.is_none() {
            reading.stop = self.read_link(reading, cx).err();
        }
        reading.stop.is_none()
    }

    /// Feeds one socket read into the frame reader, or returns why reading must stop.
    fn read_link(&mut self, reading: &mut LinkReading, cx: LinkContext<'_>) -> Result<(), Stop> {
        let link = self.links.get_mut(reading.slot).ok_or(Stop::Gone)?;
        if !link.readable {
            return Err(Stop::Drained);
        }
        if reading.bytes == 0 {
            return Err(Stop::BudgetSpent);
        }
        // TLS handshakes are expensive, so all links share a budget of steps per iteration.
        let is_handshake_step = link.is_handshaking();
        if is_handshake_step {
            self.handshake_steps = self.handshake_steps.checked_sub(1).ok_or(Stop::BudgetSpent)?;
        }
        let n = match read_once(link, &mut self.scratch, cx.now) {
            Ok(n) => n,
            Err(error) => {
                self.close_unreadable(reading.slot, &error, cx);
                return Err(Stop::Gone);
            }
        };
        if is_handshake_step {
            // Output may have been waiting for the handshake to finish.
            self.mark_dirty(reading.slot);
        }
        reading.bytes = reading.bytes.saturating_sub(n);
        self.traffic.count_input(n);
        reading.reader.feed(&self.scratch[..n]);
        Ok(())
    }

    /// Gives the link its reader back, and resumes it in the next iteration if its budget has run out.
    pub(in crate::net) fn end_reading(&mut self, reading: LinkReading, cx: LinkContext<'_>) {
        let Some(link) = self.links.get_mut(reading.slot) else { return };
        self.input_held += reading.reader.pending();
        link.reader = reading.reader;
        match reading.stop {
            None | Some(Stop::Gone | Stop::Held) => {}
            Some(Stop::Drained) => link.busy_since = None,
            Some(Stop::BudgetSpent) => self.on_budget_spent(reading.slot, cx),
        }
        self.enforce_input_limit(cx);
    }

    /// Decrypts a frame in place, and checks that it belongs to this cluster. Returns false if the frame is
    /// rejected, or is only part of the key agreement.
    pub(in crate::net) fn admit_frame(&mut self, slot: u32, frame: &mut [u8], cx: LinkContext<'_>) -> bool {
        self.traffic.count_frame_in();
        if self.has_secret() {
            match self.decrypt(slot, frame) {
                Ok(Admitted::Frame) => {}
                Ok(Admitted::Agreement) => return false,
                Err(error) => {
                    self.close_unauthenticated(slot, error, cx);
                    return false;
                }
            }
        }
        if ClusterMark::excludes(self.mark, frame) {
            self.close_other_cluster(slot, cx);
            return false;
        }
        true
    }

    /// Decodes an admitted frame into its header and messages. Also returns when it was sent.
    pub(in crate::net) fn decode_frame<'a>(
        &mut self,
        slot: u32,
        via: Via,
        frame: &'a [u8],
        engine: &Engine,
        cx: LinkContext<'_>,
    ) -> Result<(Header, UnixMillis, impl Iterator<Item = Result<Message<'a>, BusError>> + use<'a>), Rejected>
    {
        let sent_at = self.links.get_mut(slot).map_or(cx.now, |link| link.clock.sent_at(frame, cx.now));
        let (header, messages) = match decode(frame, sent_at) {
            Ok(frame) => frame,
            Err(error) => {
                self.drop_frame(slot, error, cx);
                return Err(Rejected::Other);
            }
        };
        let link = self.links.get_mut(slot).ok_or(Rejected::Other)?;
        let (is_incoming, is_known) = (matches!(via, Via::Peer { .. }), link.identity.is(&header.sender));
        if is_incoming {
            // Answers on an incoming link use the features in the peer's header. For outgoing links, the engine
            // sets them.
            link.output.set_features(header.features);
        }
        if !is_known && self.refuse_old_sender(slot, &header, frame, cx) {
            return Err(Rejected::OldRelease(header.sender));
        }
        if is_incoming {
            if !is_known && !self.take_claim(slot, &header, frame, engine, cx) {
                return Err(Rejected::Other);
            }
        } else if let Some(note) = LinkNote::of(frame) {
            self.take_note(slot, note, cx);
        }
        Ok((header, sent_at, messages.take(MAX_BATCH_MESSAGES)))
    }

    #[inline]
    pub(in crate::net) fn count_message(&mut self) {
        self.traffic.count_message_in();
    }

    /// Whether the link in this slot still exists.
    #[inline]
    pub(in crate::net) fn has_link(&self, slot: u32) -> bool {
        self.links.get(slot).is_some()
    }

    /// Takes the empty buffer for a frame's notices. Returning it afterwards saves an allocation for the next
    /// frame.
    pub(in crate::net) fn take_notice_buffer(&mut self) -> Vec<(JobId, Notice)> {
        std::mem::take(&mut self.notices)
    }

    pub(in crate::net) fn return_notice_buffer(&mut self, notices: Vec<(JobId, Notice)>) {
        self.notices = notices;
    }

    /// Records the sender of a PONG on an outgoing link, with the host name and TLS port from the notes that
    /// preceded it. Returns false if the link is closed.
    pub(in crate::net) fn take_pong(
        &mut self,
        slot: u32,
        header: &Header,
        frame: &[u8],
        cx: LinkContext<'_>,
    ) -> bool {
        let sender = Sender::of(header, frame);
        if self.owners.is_evicted(&sender) {
            self.drop_link(slot, cx.registry, "a copy of a live node answers");
        }
        let Some(link) = self.links.get_mut(slot) else { return false };
        let address = link.address();
        link.identity.take_pong(sender);
        self.members.set_reach(address, Reach::Answering);
        self.members.set_hostname(header.sender, &link.hostname);
        self.members.set_tls_port(header.sender, link.tls_port);
        // A process that answers at the member's known address becomes the owner of that node ID.
        if self.members.address(&header.sender).is_some_and(|(known, _)| known == address) {
            self.set_owner(sender, cx.registry);
        }
        true
    }

    /// Whether the instance ID of a heartbeat shows that this process has not sent it.
    pub(in crate::net) fn is_from_other_process(&self, frame: &[u8]) -> bool {
        InstanceId::of(frame).is_some_and(|instance| instance != self.instance)
    }

    /// Handles a note on an outgoing link: the peer announces how clients reach it, or why it refuses this
    /// node.
    fn take_note(&mut self, slot: u32, note: LinkNote<'_>, cx: LinkContext<'_>) {
        let Some(link) = self.links.get_mut(slot) else { return };
        match note {
            LinkNote::Hostname(name) => {
                Hostname::new(name).unwrap_or_default().as_str().clone_into(&mut link.hostname)
            }
            LinkNote::TlsPort(port) => link.tls_port = port,
            LinkNote::Unconfirmed => {
                if let Some(unsaid) = self.log.due(LogTopic::RefusedAsUnconfirmed, cx.now) {
                    tracing::error!(
                        by = %link.address(), unsaid,
                        "the cluster does not accept this node at a new address, since the original may be alive; to replace \
                         the original, stop it and run CLUSTER MEET with this address on a member"
                    );
                }
            }
            LinkNote::Uninvited => {
                if let Some(unsaid) = self.log.due(LogTopic::RefusedAsUninvited, cx.now) {
                    tracing::warn!(
                        by = %link.address(), unsaid,
                        "another node refuses this one, since it is in protected mode or requires a login; give all nodes a \
                         cluster-secret. In protected mode, CLUSTER MEET with this node's address there is enough"
                    );
                }
            }
            LinkNote::DuplicateId => {
                if let Some(unsaid) = self.log.due(LogTopic::RefusedAsDuplicate, cx.now) {
                    tracing::error!(
                        by = %link.address(), unsaid,
                        "the cluster refuses this process, since another one has its node ID; to replace that one, stop it \
                         and restart this one. To run a copy, restore it with disque-check-aof --restore --separate"
                    );
                }
            }
        }
    }

    /// Resumes a link that has used up its budget in the next iteration, and warns if that keeps happening.
    fn on_budget_spent(&mut self, slot: u32, cx: LinkContext<'_>) {
        self.mark_resume(slot);
        let Some(link) = self.links.get_mut(slot) else { return };
        let since = *link.busy_since.get_or_insert(cx.now);
        if cx.now.since(since) >= BUSY_WARNING_AFTER {
            link.busy_since = Some(cx.now);
            let address = link.address();
            if let Some(unsaid) = self.log.due(LogTopic::Busy, cx.now) {
                tracing::warn!(
                    %address, unsaid,
                    "a node says more than this one takes in; its messages wait their turn"
                );
            }
        }
    }

    /// Closes a link after a read error. Only TLS failures are logged as warnings, since links end routinely.
    fn close_unreadable(&mut self, slot: u32, error: &io::Error, cx: LinkContext<'_>) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.traffic.count_cut(Cut::Distrusted);
            if let (Some(link), Some(unsaid)) =
                (self.links.get(slot), self.log.due(LogTopic::Uncertified, cx.now))
            {
                tracing::warn!(
                    address = %link.address(), error = %tls_advice::explained(error), unsaid,
                    "closing a link between nodes: TLS has failed; all nodes need tls-cluster and certificates of one authority"
                );
            }
        }
        self.drop_link(slot, cx.registry, &error.to_string());
    }

    fn close_malformed(&mut self, slot: u32, error: BusError, cx: LinkContext<'_>) {
        self.traffic.count_cut(Cut::Garbage);
        if let (Some(link), Some(unsaid)) = (self.links.get(slot), self.log.due(LogTopic::Garbage, cx.now)) {
            let address = link.address();
            tracing::warn!(%address, %error, unsaid, "closing a link between nodes: it brings no frames");
        }
        self.drop_link(slot, cx.registry, "garbage");
    }

    /// Closes a link on which a frame failed authentication, since later frames could not be trusted either. A
    /// legitimate node reconnects.
    fn close_unauthenticated(&mut self, slot: u32, error: BusError, cx: LinkContext<'_>) {
        self.traffic.count_dropped(reason(error));
        self.traffic.count_cut(Cut::Distrusted);
        if let (Some(link), Some(unsaid)) = (self.links.get(slot), self.log.due(LogTopic::Distrusted, cx.now))
        {
            let address = link.address();
            tracing::warn!(
                %address, %error, unsaid,
                "closing a link between nodes: the other has not proved that it belongs to this cluster; all nodes need the \
                 same cluster-secret"
            );
        }
        self.drop_link(slot, cx.registry, "not proved to be of this cluster");
    }

    fn close_other_cluster(&mut self, slot: u32, cx: LinkContext<'_>) {
        self.traffic.count_cut(Cut::Distrusted);
        if let (Some(link), Some(unsaid)) =
            (self.links.get(slot), self.log.due(LogTopic::OtherCluster, cx.now))
        {
            tracing::warn!(address = %link.address(), unsaid, "closing a link between nodes: the other has another cluster-name");
        }
        self.drop_link(slot, cx.registry, "of another cluster");
    }

    /// Counts and logs a frame or message that cannot be decoded. The link stays open.
    pub(in crate::net) fn drop_frame(&mut self, slot: u32, error: BusError, cx: LinkContext<'_>) {
        self.traffic.count_dropped(reason(error));
        if let (Some(link), Some(unsaid)) = (self.links.get(slot), self.log.due(LogTopic::Dropped, cx.now)) {
            tracing::warn!(address = %link.address(), %error, unsaid, "dropped a frame of another node");
        }
    }

    /// Closes links, the one with the most buffered input first, until the total is within [`MAX_INPUT_HELD`].
    fn enforce_input_limit(&mut self, cx: LinkContext<'_>) {
        while self.input_held > MAX_INPUT_HELD {
            let longest = self.links.iter().max_by_key(|(_, link)| link.reader.pending());
            let Some((slot, link)) = longest else { return };
            let (address, bytes) = (link.address(), link.reader.pending());
            self.traffic.count_cut(Cut::Stalled);
            if let Some(unsaid) = self.log.due(LogTopic::Stalled, cx.now) {
                tracing::warn!(%address, bytes, unsaid, "closing a link between nodes: too many unfinished frames");
            }
            self.drop_link(slot, cx.registry, "unfinished frames take too much memory");
        }
    }
}

/// Reads once, and returns the number of bytes. The end of file is returned as an error.
fn read_once(link: &mut Link, scratch: &mut [u8], now: UnixMillis) -> io::Result<usize> {
    let (n, end) = link.read(scratch)?;
    link.readable = end == ReadEnd::More;
    if end == ReadEnd::Eof {
        return Err(io::Error::other("closed by the other end"));
    }
    if n > 0 {
        link.last_input = now;
    }
    Ok(n)
}

/// Returns the counter of dropped frames under which an error is reported.
fn reason(error: BusError) -> Dropped {
    match error {
        BusError::Version(_) => Dropped::Version,
        BusError::UnknownType(_) => Dropped::UnknownType,
        BusError::NodeId | BusError::JobId(_) => Dropped::Identity,
        BusError::JobCount(_) | BusError::Image(_) => Dropped::Job,
        BusError::Length { .. }
        | BusError::Signature
        | BusError::FrameTooShort { .. }
        | BusError::FrameTooLong { .. } => Dropped::Length,
        BusError::Checksum { .. } => Dropped::Checksum,
        BusError::Distrusted(_) => Dropped::Distrusted,
        BusError::InBatch { .. } => Dropped::Batch,
    }
}
