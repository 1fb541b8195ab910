//! Reading what other nodes say: so much in one turn, that clients and other nodes need not wait for one.

use std::io;

use super::MAX_INPUT_HELD;
use super::claims::Sender;
use super::link::Link;
use super::members::Reach;
use crate::admin::{Cut, Dropped};
use crate::bus::internal::{Message, decode};
use crate::bus::{Admitted, BusError, ClusterMark, FrameReader, Header, LinkNote, Notice};
use crate::config::Hostname;
use crate::engine::Via;
use crate::engine::internal::Input;
use crate::net::connections::ReadEnd;
use crate::net::log_limit::Said;
use crate::net::server::Server;
use crate::types::{JobId, Millis, UnixMillis, tls_advice};

/// How much one link may bring in one turn. More than a client's share, since a link carries what all clients of
/// another node cause.
const BUDGET_BYTES: usize = 256 * 1024;
const BUDGET_MESSAGES: usize = 2048;
/// How many messages a row of policies counts as.
const CHANGE_COST: usize = 8;
/// Most messages that are taken of one frame. Nodes close their batches at 64 KiB, and the shortest message takes two
/// bytes.
const MAX_BATCH_MESSAGES: usize = 32 * 1024;
/// Most notices that the engine takes in at once. Their jobs and effects must stay in the processor's first cache.
const NOTICES_AT_ONCE: usize = 64;
/// A link that uses up its share for so long without a pause is worth a line in the log.
const BUSY: Millis = Millis(5_000);

/// Why reading a link stopped.
enum Stop {
    /// Nothing more is there.
    Drained,
    /// It had its share.
    Share,
    /// The link waits until its sender is accepted.
    Held,
    /// The link is gone, or must go.
    Gone,
}

impl Server {
    /// Takes in what a link brings, until it is drained or has had its share.
    pub(super) fn serve_link(&mut self, slot: u32) {
        let Some(link) = self.peers.links.get_mut(slot) else { return };
        if link.identity.is_held() {
            return;
        }
        let via = link.via();
        // The engine may close this link at any message, so what is needed to go on is taken out of it.
        let mut reader = std::mem::replace(&mut link.reader, FrameReader::new(0));
        self.peers.input_held -= reader.pending();
        let mut scratch = std::mem::take(&mut self.scratch);
        let stop = self.read_link(slot, via, &mut reader, &mut scratch);
        self.scratch = scratch;
        if self.security.has_stale_users(&self.engine) {
            self.adopt_users();
        }
        let Some(link) = self.peers.links.get_mut(slot) else { return };
        self.peers.input_held += reader.pending();
        link.reader = reader;
        match stop {
            Stop::Gone | Stop::Held => {}
            Stop::Drained => link.busy_since = None,
            Stop::Share => self.after_share(slot),
        }
        self.bound_input();
    }

    fn read_link(&mut self, slot: u32, via: Via, reader: &mut FrameReader, scratch: &mut [u8]) -> Stop {
        let (mut bytes, mut messages) = (BUDGET_BYTES, BUDGET_MESSAGES);
        loop {
            match self.take_frames(slot, via, reader, &mut messages) {
                Stop::Drained => {}
                stop => return stop,
            }
            let Some(link) = self.peers.links.get_mut(slot) else { return Stop::Gone };
            if !link.readable {
                return Stop::Drained;
            }
            if bytes == 0 {
                return Stop::Share;
            }
            let shakes_hands = link.is_shaking_hands();
            if shakes_hands {
                let Some(left) = self.peers.handshake_steps.checked_sub(1) else { return Stop::Share };
                self.peers.handshake_steps = left;
            }
            let n = match read_once(link, scratch, self.reactor.now()) {
                Ok(n) => n,
                Err(error) => {
                    self.cut_unreadable(slot, &error);
                    return Stop::Gone;
                }
            };
            if shakes_hands {
                // Frames may have waited for it.
                self.peers.mark_dirty(slot);
            }
            bytes = bytes.saturating_sub(n);
            self.peers.traffic.count_input(n);
            reader.feed(&scratch[..n]);
        }
    }

    /// Hands all complete frames to the engine, within the share.
    fn take_frames(&mut self, slot: u32, via: Via, reader: &mut FrameReader, share: &mut usize) -> Stop {
        loop {
            if *share == 0 {
                return Stop::Share;
            }
            let frame = match reader.next_frame_mut() {
                Ok(Some(frame)) => frame,
                Ok(None) => return Stop::Drained,
                Err(error) => {
                    self.cut_garbage(slot, error);
                    return Stop::Gone;
                }
            };
            let before = self.engine.effort();
            let messages = self.take_frame(slot, via, frame) + self.engine.effort().since(before);
            *share = share.saturating_sub(messages.max(1));
            match self.peers.links.get(slot) {
                None => return Stop::Gone,
                Some(link) if link.identity.is_held() => return Stop::Held,
                Some(_) => {}
            }
        }
    }

    /// Hands the messages of one frame to the engine. Returns what they count against the share.
    fn take_frame(&mut self, slot: u32, via: Via, frame: &mut [u8]) -> usize {
        self.peers.traffic.count_frame_in();
        if self.peers.is_sealing() {
            match self.peers.unseal(slot, frame) {
                Ok(Admitted::Frame) => {}
                Ok(Admitted::Agreement) => return 0,
                Err(error) => {
                    self.cut_distrusted(slot, error);
                    return 0;
                }
            }
        }
        if ClusterMark::excludes(self.peers.mark, frame) {
            self.cut_other_cluster(slot);
            return 0;
        }
        self.deliver_frame(slot, via, frame)
    }

    /// The same for a frame that is unsealed and of this cluster.
    pub(super) fn deliver_frame(&mut self, slot: u32, via: Via, frame: &[u8]) -> usize {
        let (header, messages) = match decode(frame, self.reactor.now()) {
            Ok(frame) => frame,
            Err(error) => {
                self.drop_frame(slot, error);
                return 0;
            }
        };
        if let (Via::Peer { .. }, Some(link)) = (via, self.peers.links.get_mut(slot)) {
            // What is answered on a link of the peer's own; for links of this node the engine tells.
            link.output.set_features(header.features);
            if !link.identity.is(&header.sender) && !self.take_claim(slot, &header, frame) {
                return 0;
            }
        } else if let Some(note) = LinkNote::of(frame) {
            self.take_note(slot, note);
        }
        let (mut count, mut notices) = (0, std::mem::take(&mut self.peers.notices));
        for message in messages.take(MAX_BATCH_MESSAGES) {
            match message {
                Ok(Message::Notice { job, notice }) => {
                    self.peers.traffic.count_message_in();
                    notices.push((job, notice));
                    if notices.len() >= NOTICES_AT_ONCE {
                        self.deliver_notices(&header, &mut notices);
                    }
                }
                Ok(message) => {
                    self.deliver_notices(&header, &mut notices);
                    self.peers.traffic.count_message_in();
                    if matches!((via, &message), (Via::Own(_), Message::Pong { .. }))
                        && !self.take_pong(slot, &header, frame)
                    {
                        break;
                    }
                    if let Message::Policies { rows } = &message {
                        count += rows.len() * CHANGE_COST;
                    }
                    if Server::requests_report(&message) {
                        self.send_report(Input::Message { via, header: &header, message });
                    } else {
                        self.step(Input::Message { via, header: &header, message });
                    }
                }
                Err(error) => self.drop_frame(slot, error),
            }
            count += 1;
            // What a node says on a link that the engine has just given up is not heard.
            if self.peers.links.get(slot).is_none() {
                break;
            }
        }
        self.deliver_notices(&header, &mut notices);
        self.peers.notices = notices;
        count
    }

    #[inline]
    fn deliver_notices(&mut self, header: &Header, notices: &mut Vec<(JobId, Notice)>) {
        if !notices.is_empty() {
            self.step(Input::Notices { sender: &header.sender, notices });
            notices.clear();
        }
    }

    /// Records who answers on an own link; its notes came before. False if the link is closed.
    fn take_pong(&mut self, slot: u32, header: &Header, frame: &[u8]) -> bool {
        let sender = Sender::of(header, frame);
        if self.peers.owners.is_evicted(&sender) {
            self.peers.lose(slot, self.reactor.registry(), "a copy of a live node answers");
        }
        let Some(link) = self.peers.links.get_mut(slot) else { return false };
        let address = link.address();
        link.identity.take_pong(sender);
        self.peers.members.set_reach(address, Reach::Answering);
        self.peers.members.set_hostname(header.sender, &link.hostname);
        self.peers.members.set_tls_port(header.sender, link.tls_port);
        if self.peers.members.address(&header.sender).is_some_and(|(known, _)| known == address) {
            self.peers.set_owner(sender, self.reactor.registry());
        }
        true
    }

    fn take_note(&mut self, slot: u32, note: LinkNote<'_>) {
        let Some(link) = self.peers.links.get_mut(slot) else { return };
        match note {
            LinkNote::Hostname(name) => {
                Hostname::new(name).unwrap_or_default().as_str().clone_into(&mut link.hostname)
            }
            LinkNote::TlsPort(port) => link.tls_port = port,
            LinkNote::Unconfirmed => {
                if let Some(unsaid) = self.peers.log.due(Said::RefusedAsUnconfirmed, self.reactor.now()) {
                    tracing::error!(
                        by = %link.address(), unsaid,
                        "the cluster does not accept this node at a new address, since the original may be alive; to replace \
                         the original, stop it and run CLUSTER MEET with this address on a member"
                    );
                }
            }
            LinkNote::DuplicateId => {
                if let Some(unsaid) = self.peers.log.due(Said::RefusedAsDuplicate, self.reactor.now()) {
                    tracing::error!(
                        by = %link.address(), unsaid,
                        "the cluster refuses this process, since another one has its node ID; to replace that one, stop it \
                         and restart this one. To run a copy, restore it with disque-check-aof --restore --separate"
                    );
                }
            }
        }
    }

    fn after_share(&mut self, slot: u32) {
        self.peers.mark_resume(slot);
        let Some(link) = self.peers.links.get_mut(slot) else { return };
        let since = *link.busy_since.get_or_insert(self.reactor.now());
        if self.reactor.now().since(since) >= BUSY {
            link.busy_since = Some(self.reactor.now());
            let address = link.address();
            if let Some(unsaid) = self.peers.log.due(Said::Busy, self.reactor.now()) {
                tracing::warn!(
                    %address, unsaid,
                    "a node says more than this one takes in; its messages wait their turn"
                );
            }
        }
    }

    /// Links end all the time. Only those that TLS has refused are worth a warning.
    fn cut_unreadable(&mut self, slot: u32, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.peers.traffic.count_cut(Cut::Distrusted);
            if let (Some(link), Some(unsaid)) =
                (self.peers.links.get(slot), self.peers.log.due(Said::Uncertified, self.reactor.now()))
            {
                tracing::warn!(
                    address = %link.address(), error = %tls_advice::explained(error), unsaid,
                    "closing a link between nodes: TLS has failed; all nodes need tls-cluster and certificates of one authority"
                );
            }
        }
        self.peers.lose(slot, self.reactor.registry(), &error.to_string());
    }

    fn cut_garbage(&mut self, slot: u32, error: BusError) {
        self.peers.traffic.count_cut(Cut::Garbage);
        if let (Some(link), Some(unsaid)) =
            (self.peers.links.get(slot), self.peers.log.due(Said::Garbage, self.reactor.now()))
        {
            let address = link.address();
            tracing::warn!(%address, %error, unsaid, "closing a link between nodes: it brings no frames");
        }
        self.peers.lose(slot, self.reactor.registry(), "garbage");
    }

    /// Nothing that follows would be believed, either. A node that was not understood opens another link.
    fn cut_distrusted(&mut self, slot: u32, error: BusError) {
        self.peers.traffic.count_dropped(reason(error));
        self.peers.traffic.count_cut(Cut::Distrusted);
        if let (Some(link), Some(unsaid)) =
            (self.peers.links.get(slot), self.peers.log.due(Said::Distrusted, self.reactor.now()))
        {
            let address = link.address();
            tracing::warn!(
                %address, %error, unsaid,
                "closing a link between nodes: the other has not proved that it belongs to this cluster; all nodes need the \
                 same cluster-secret"
            );
        }
        self.peers.lose(slot, self.reactor.registry(), "not proved to be of this cluster");
    }

    fn cut_other_cluster(&mut self, slot: u32) {
        self.peers.traffic.count_cut(Cut::Distrusted);
        if let (Some(link), Some(unsaid)) =
            (self.peers.links.get(slot), self.peers.log.due(Said::OtherCluster, self.reactor.now()))
        {
            tracing::warn!(address = %link.address(), unsaid, "closing a link between nodes: the other has another cluster-name");
        }
        self.peers.lose(slot, self.reactor.registry(), "of another cluster");
    }

    fn drop_frame(&mut self, slot: u32, error: BusError) {
        self.peers.traffic.count_dropped(reason(error));
        if let (Some(link), Some(unsaid)) =
            (self.peers.links.get(slot), self.peers.log.due(Said::Dropped, self.reactor.now()))
        {
            tracing::warn!(address = %link.address(), %error, unsaid, "dropped a frame of another node");
        }
    }

    /// All unfinished frames together take no more than [`MAX_INPUT_HELD`]; the longest goes first.
    fn bound_input(&mut self) {
        while self.peers.input_held > MAX_INPUT_HELD {
            let longest = self.peers.links.iter().max_by_key(|(_, link)| link.reader.pending());
            let Some((slot, link)) = longest else { return };
            let (address, bytes) = (link.address(), link.reader.pending());
            self.peers.traffic.count_cut(Cut::Stalled);
            if let Some(unsaid) = self.peers.log.due(Said::Stalled, self.reactor.now()) {
                tracing::warn!(%address, bytes, unsaid, "closing a link between nodes: too many unfinished frames");
            }
            self.peers.lose(slot, self.reactor.registry(), "unfinished frames take too much memory");
        }
    }
}

/// Reads once; why the link ended, if it did.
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
