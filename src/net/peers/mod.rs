//! The cluster bus links: an outgoing link to each other node, and the incoming links that other nodes open.
//!
//! * An outgoing link (`Own` in the code) carries all messages of this node except PONGs, and brings PONGs back. On
//!   an incoming link (`Peer`) the directions are reversed. Any message is accepted on either kind.
//! * The engine decides which links exist and what is sent. This module handles sockets, bytes and limits.
//! * Output is buffered and written once per event-loop iteration, so that all messages for one node share a system
//!   call.
//! * Each link has a read budget per iteration. A link is closed if it delivers malformed data, stalls in the
//!   middle of a frame, or does not accept its output. A closed link is reopened, and the nodes repair what was
//!   lost.
//!
//! Invariants: `own` lists exactly the outgoing links; a link in `dirty` or `resume` has the matching flag set;
//! `input_held` is the sum of the bytes pending in the links' readers.

mod backlog;
mod claims;
mod encryption;
mod flow_control;
mod link;
mod meet_names;
mod members;
mod old_releases;
mod owners;
mod protected_mode;
mod receive;
mod seeds;
mod send;
mod slots;
#[cfg(test)]
mod tests;
mod transport;
mod verifier;
mod watch;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU64;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use mio::{Interest, Registry};
use rand::TryRng as _;
use rand::rngs::SysRng;

use super::log_limit::{LogLimit, LogTopic};
use super::reactor::tokens;
use super::socket::tls::HANDSHAKE_STEPS;
use crate::admin::{BusFacts, BusTraffic};
use crate::bus::{ClusterMark, InstanceId, NodesConf, Notice};
use crate::config::Configuration;
use crate::engine::{LinkId, PeerLinkId};
use crate::types::{JobId, Millis, UnixMillis};
use claims::Claims;
use encryption::LinkEncryption;
use link::{Link, Side};
use members::Reach;
use owners::Owners;
pub(super) use receive::Rejected;
use slots::Slots;
use transport::Transport;

pub(super) use encryption::secret_of;
pub(super) use meet_names::WaitingMeet;
pub(super) use members::Members;
pub(super) use seeds::Resolver;
pub(super) use send::LinkContext;
pub(super) use transport::LinkTls;
pub(super) use verifier::NodeVerifier;

/// Owns the links to other nodes, and the resolver for seed host names.
#[derive(Debug)]
pub(super) struct Peers {
    /// The bus listeners. They are registered with the poller once the AOF is loaded.
    listeners: Vec<BusListener>,
    is_listening: bool,
    resolver: Option<Resolver>,
    meet_resolver: Option<meet_names::MeetResolver>,
    /// The read buffer that all links share.
    scratch: Box<[u8]>,
    links: Slots<Link>,
    /// The slots of the outgoing links. A fixed hash seed is safe, since the keys come from a counter in the
    /// engine.
    own: HashMap<LinkId, u32, FixedState>,
    /// The number of incoming links.
    inbound: usize,
    /// The counter for the high bits of a `PeerLinkId`, so that an ID never names a later link in the same slot.
    last_inbound_serial: u64,
    /// The links to flush at the end of this iteration.
    dirty: Vec<u32>,
    /// The links whose pending output is not urgent.
    lazy: Vec<u32>,
    /// The links to continue reading in the next iteration.
    resume: Vec<u32>,
    /// The links that have used up their write budget and still have output.
    unwritten: Vec<u32>,
    /// The outgoing links whose end has yet to be reported to the engine, each with whether the connection was
    /// refused.
    downs: VecDeque<(LinkId, bool)>,
    /// A reusable buffer for the current frame's notices, until they are passed to the engine.
    notices: Vec<(JobId, Notice)>,
    /// The outgoing links that are still connecting, ordered by deadline.
    connecting: BTreeSet<(UnixMillis, u32)>,
    /// The listeners that may have pending connections for which no further readiness event will come.
    accept_again: Vec<usize>,
    /// The bytes in all readers: incomplete frames, and frames that wait for the next iteration.
    input_held: usize,
    /// Whether this iteration has already looked for an incoming link to evict.
    has_tried_eviction: bool,
    /// When links are next checked for having stalled in the middle of a frame.
    next_check: UnixMillis,
    log: LogLimit,
    traffic: BusTraffic,
    /// The settings for authenticated encryption with the cluster secret. `None` without a secret.
    encryption: Option<LinkEncryption>,
    /// The marker derived from `cluster-name`, if that is set.
    mark: Option<ClusterMark>,
    /// Distinguishes this process from others with the same node ID.
    instance: InstanceId,
    members: Members,
    flow: flow_control::FlowControl,
    /// The incoming links that wait for a decision on their sender's node ID.
    claims: Claims,
    old_releases: old_releases::OldReleases,
    /// Which process owns each node ID.
    owners: Owners,
    /// The TLS settings for links. `None` with `tls-cluster no`.
    tls: Option<LinkTls>,
    /// How many TLS handshake steps may still run in this iteration.
    handshake_steps: u32,
}

/// The maximum number of incoming links: four for each node of the largest cluster, since a restarted node opens
/// new links before its old ones are known to be dead.
const MAX_PEER_LINKS: usize = 256;
const READ_BUFFER: usize = 64 * 1024;
/// The low bits of a [`PeerLinkId`] are the slot.
const SLOT_BITS: u32 = 24;
/// The maximum of buffered input over all links: one frame of the greatest length, plus headroom.
const MAX_INPUT_HELD: usize = crate::bus::MAX_FRAME_LEN + 64 * 1024 * 1024;
/// How often links are checked for having stalled in the middle of a frame.
const CHECK_PERIOD: Millis = Millis(500);

impl Peers {
    /// Sets up the bus without any links. `members` is the stored node table.
    pub(in crate::net) fn start(
        listeners: Vec<BusListener>,
        resolver: Option<Resolver>,
        members: &NodesConf,
        config: &Configuration,
        now: UnixMillis,
    ) -> Peers {
        let mut peers = Peers { listeners, resolver, ..Peers::new(now) };
        peers.note_restore(config);
        peers.members.update(members);
        peers
    }

    fn new(now: UnixMillis) -> Peers {
        Peers {
            listeners: Vec::new(),
            is_listening: false,
            resolver: None,
            meet_resolver: None,
            scratch: vec![0; READ_BUFFER].into_boxed_slice(),
            links: Slots::new(),
            own: HashMap::default(),
            inbound: 0,
            last_inbound_serial: 0,
            dirty: Vec::new(),
            lazy: Vec::new(),
            resume: Vec::new(),
            unwritten: Vec::new(),
            downs: VecDeque::new(),
            notices: Vec::new(),
            connecting: BTreeSet::new(),
            accept_again: Vec::new(),
            input_held: 0,
            has_tried_eviction: false,
            next_check: now,
            log: LogLimit::default(),
            traffic: BusTraffic::default(),
            encryption: None,
            mark: None,
            flow: flow_control::FlowControl::default(),
            instance: InstanceId(
                NonZeroU64::MIN | SysRng.try_next_u64().expect("the system gave random bytes before"),
            ),
            members: Members::default(),
            claims: Claims::default(),
            old_releases: Default::default(),
            owners: Owners::default(),
            tls: None,
            handshake_steps: HANDSHAKE_STEPS,
        }
    }

    /// Whether work is pending, so that the next poll must not block.
    pub(super) fn has_work(&self) -> bool {
        !self.resume.is_empty() || !self.unwritten.is_empty() || !self.downs.is_empty()
    }

    /// Returns when the links next need attention, even without I/O.
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let connect_by = self.connecting.first().map(|(at, _)| *at);
        let stalled = (self.input_held > 0).then_some(self.next_check);
        let seeds = self.resolver.as_ref().and_then(Resolver::next_deadline);
        let flush_by = self.lazy.iter().filter_map(|slot| self.links.get(*slot)?.flush_by).min();
        [connect_by, stalled, flush_by, self.claims.next_deadline(), seeds, self.flow.deadline]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns the memory used by all links, for memory accounting.
    pub(super) fn heap_bytes(&self) -> usize {
        self.links.iter().map(|(_, link)| size_of::<Link>() + link.heap_bytes()).sum()
    }

    pub(super) fn stats(&self) -> BusFacts<'_> {
        // Incoming links are always up, so this leaves the connected outgoing ones.
        let up = self.links.iter().filter(|(_, link)| link.is_up()).count() - self.inbound;
        BusFacts {
            links_own: up as u64,
            links_connecting: self.connecting.len() as u64,
            links_peer: self.inbound as u64,
            output_bytes: self.links.iter().map(|(_, link)| link.output.pending() as u64).sum(),
            links_sealed: self.links.iter().filter(|(_, link)| link.is_authenticated()).count() as u64,
            links_tls: self.links.iter().filter(|(_, link)| link.is_certified()).count() as u64,
            traffic: &self.traffic,
        }
    }

    /// Finds the slot of an outgoing link.
    fn own_slot(&self, link: LinkId) -> Option<u32> {
        self.own.get(&link).copied()
    }

    /// Finds the slot of an incoming link.
    fn peer_slot(&self, link: PeerLinkId) -> Option<u32> {
        let slot = (link.0 & ((1 << SLOT_BITS) - 1)) as u32;
        let side = self.links.get(slot)?.side;
        matches!(side, Side::Peer { id, .. } if id == link).then_some(slot)
    }

    /// Starts connecting an outgoing link. Even an immediate failure is reported later, through `downs`.
    fn open(&mut self, id: LinkId, address: SocketAddr, source: Option<IpAddr>, open: Opening<'_>) {
        let connect_by = open.now + open.connect_timeout;
        let transport = Transport::opening(self.tls.as_ref(), address.ip());
        let (mut stream, transport) =
            match link::connect(address, source).and_then(|stream| Ok((stream, transport?))) {
                Ok(opened) => opened,
                Err(error) => {
                    tracing::debug!(%address, %error, "cannot connect to a node");
                    self.members.set_reach(address, Reach::Unreachable);
                    return self.downs.push_back((id, false));
                }
            };
        let slot = self.links.insert(|slot| {
            let registered = open.registry.register(
                &mut stream,
                tokens::link(slot),
                Interest::READABLE | Interest::WRITABLE,
            );
            if let Err(error) = registered {
                tracing::warn!(%address, %error, "cannot watch a connection to a node");
            }
            let mut link =
                Link::new(Side::Own { id, address, connect_by: Some(connect_by) }, stream, open.now);
            link.transport = transport;
            link.output.set_mark(self.mark);
            link.output.set_instance(self.instance);
            link.session = self.encryption.as_ref().map(|encryption| encryption.opening(&mut link.output));
            link
        });
        self.own.insert(id, slot);
        self.connecting.insert((connect_by, slot));
    }

    /// Checks a link that is connecting, and returns its ID if it is now connected. Ends the link if connecting
    /// failed.
    pub(in crate::net) fn finish_connecting(&mut self, slot: u32, registry: &Registry) -> Option<LinkId> {
        let link = self.links.get_mut(slot)?;
        match (link.is_connected(), &mut link.side) {
            (Ok(true), Side::Own { id, connect_by, .. }) => {
                connect_by.take().map(|at| self.connecting.remove(&(at, slot)));
                Some(*id)
            }
            (Ok(_), _) => None,
            (Err(error), _) => {
                let is_refused = error.kind() == std::io::ErrorKind::ConnectionRefused;
                self.end_link(slot, registry, &error.to_string(), is_refused);
                None
            }
        }
    }

    /// Makes the slots that were freed in this iteration available again. Call this at the end of the iteration.
    pub(super) fn recycle_slots(&mut self) {
        self.links.recycle();
    }

    /// Registers an accepted connection as an incoming link.
    fn admit(
        &mut self,
        mut stream: mio::net::TcpStream,
        address: SocketAddr,
        registry: &Registry,
        now: UnixMillis,
    ) {
        let prepared = stream.local_addr().and_then(|to| {
            link::prepare_accepted(&stream)?;
            Ok((to.ip().to_canonical(), Transport::accepting(self.tls.as_ref())?))
        });
        let (to, transport) = match prepared {
            Ok(prepared) => prepared,
            // The connection has already been closed.
            Err(error) => return tracing::debug!(%address, %error, "a node connected in vain"),
        };
        self.last_inbound_serial += 1;
        let serial = self.last_inbound_serial;
        let mut registered = Ok(());
        let slot = self.links.insert(|slot| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            registered = registry.register(&mut stream, tokens::link(slot), interest);
            let id = PeerLinkId(serial << SLOT_BITS | u64::from(slot));
            let mut link = Link::new(Side::Peer { id, address, to }, stream, now);
            link.transport = transport;
            link.output.set_mark(self.mark);
            link.output.set_instance(self.instance);
            link.session = self.encryption.as_ref().map(LinkEncryption::accepting);
            link
        });
        self.inbound += 1;
        if let Err(error) = registered {
            tracing::warn!(%address, %error, "cannot watch a connection of a node");
            self.remove(slot, registry);
        }
    }

    /// Removes and deregisters a link. Dropping the returned link closes its socket.
    fn remove(&mut self, slot: u32, registry: &Registry) -> Option<Link> {
        let mut link = self.links.remove(slot)?;
        self.input_held -= link.reader.pending();
        match link.side {
            Side::Own { id, connect_by, address } => {
                // Remember whether a node has answered on this link, for deciding claims to its ID.
                let reach = if link.identity.is_known() { Reach::Answering } else { Reach::Unreachable };
                self.members.set_reach(address, reach);
                self.own.remove(&id);
                connect_by.map(|at| self.connecting.remove(&(at, slot)));
            }
            Side::Peer { .. } => self.inbound -= 1,
        }
        if let Err(error) = registry.deregister(&mut link.stream) {
            tracing::debug!(%error, "cannot stop watching a link");
        }
        Some(link)
    }

    /// Ends a link that the engine did not ask to close. The engine is notified if the link is an outgoing one.
    fn drop_link(&mut self, slot: u32, registry: &Registry, why: &str) {
        self.end_link(slot, registry, why, false);
    }

    /// Like `drop_link`. `is_refused` tells the engine that the connection was refused.
    fn end_link(&mut self, slot: u32, registry: &Registry, why: &str, is_refused: bool) {
        let Some(link) = self.remove(slot, registry) else { return };
        tracing::debug!(address = %link.address(), why, "a link between nodes ended");
        if let Side::Own { id, .. } = link.side {
            self.downs.push_back((id, is_refused));
        }
    }

    /// Schedules a link to be flushed at the end of this iteration.
    fn mark_dirty(&mut self, slot: u32) {
        if let Some(link) = self.links.get_mut(slot)
            && !link.dirty
        {
            link.dirty = true;
            self.dirty.push(slot);
        }
    }

    /// Schedules a link to be flushed by `deadline`. An urgent message flushes it sooner.
    fn mark_lazy(&mut self, slot: u32, deadline: UnixMillis) {
        let Some(link) = self.links.get_mut(slot).filter(|link| !link.dirty) else { return };
        if link.flush_by.is_none() {
            self.lazy.push(slot);
        }
        link.flush_by = Some(link.flush_by.map_or(deadline, |earlier| earlier.min(deadline)));
    }

    /// Schedules the lazy links whose deadline is at most `now` to be flushed at the end of this iteration.
    fn promote_lazy(&mut self, now: UnixMillis) {
        let mut lazy = std::mem::take(&mut self.lazy);
        lazy.retain(|slot| {
            let Some(deadline) = self.links.get(*slot).and_then(|link| link.flush_by) else { return false };
            if deadline <= now {
                self.mark_dirty(*slot);
            }
            deadline > now
        });
        self.lazy = lazy;
    }

    /// Schedules a link to be read again in the next iteration.
    fn mark_resume(&mut self, slot: u32) {
        if let Some(link) = self.links.get_mut(slot)
            && !link.resuming
        {
            link.resuming = true;
            self.resume.push(slot);
        }
    }

    /// Returns whether another incoming link can be accepted. At the limit, evicts at most one link per iteration:
    /// one that has yet to authenticate, or else one that has been silent for longer than `silence`.
    fn make_capacity(&mut self, registry: &Registry, now: UnixMillis, silence: Millis) -> bool {
        if self.inbound < MAX_PEER_LINKS {
            return true;
        }
        if std::mem::replace(&mut self.has_tried_eviction, true) {
            return false;
        }
        let peers = self.links.iter().filter(|(_, link)| matches!(link.side, Side::Peer { .. }));
        let requires_auth = self.encryption.as_ref().is_some_and(|encryption| encryption.required);
        let is_unauthenticated =
            |link: &Link| (requires_auth && !link.is_authenticated()) || link.is_handshaking();
        let candidate = peers.min_by_key(|(_, link)| (!is_unauthenticated(link), link.last_input));
        let evictable =
            candidate.filter(|(_, link)| is_unauthenticated(link) || now.since(link.last_input) > silence);
        let Some((slot, _)) = evictable else { return false };
        self.drop_link(slot, registry, "idle or a non-member, and others want to connect");
        true
    }
}

/// What opening a link needs from the event loop.
struct Opening<'a> {
    registry: &'a Registry,
    now: UnixMillis,
    /// How long connecting may take.
    connect_timeout: Millis,
}

impl Peers {
    /// Accepts incoming links on the listener at `offset`, up to a limit per call.
    pub(super) fn accept(&mut self, offset: usize, cx: LinkContext<'_>) {
        const ACCEPTS_PER_EVENT: usize = 100;
        for _ in 0..ACCEPTS_PER_EVENT {
            match self.listeners[offset].accept() {
                Ok((stream, address)) => self.admit_peer(stream, address, cx),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection of a node");
                    break;
                }
            }
        }
        self.accept_again.push(offset);
    }

    /// Admits an accepted connection, or closes it if there are too many incoming links.
    fn admit_peer(&mut self, stream: mio::net::TcpStream, address: SocketAddr, cx: LinkContext<'_>) {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let silence = Millis(cx.config.cluster_node_timeout.0 * 2);
        if self.make_capacity(cx.registry, cx.now, silence) {
            tracing::debug!(%address, "a node connected");
            return self.admit(stream, address, cx.registry, cx.now);
        }
        self.traffic.count_cut(crate::admin::Cut::TooMany);
        if let Some(unsaid) = self.log.due(LogTopic::TooMany, cx.now) {
            tracing::warn!(%address, limit = MAX_PEER_LINKS, unsaid, "refused a link: too many nodes are connected");
        }
    }

    /// Takes the slots of the links to continue reading in this iteration, and resets the TLS handshake budget.
    pub(super) fn take_resumed_links(&mut self) -> Vec<u32> {
        self.handshake_steps = HANDSHAKE_STEPS;
        std::mem::take(&mut self.resume)
    }

    /// Starts accepting links from other nodes. Further calls do nothing.
    pub(in crate::net) fn listen(&mut self, registry: &Registry) -> io::Result<()> {
        if !std::mem::replace(&mut self.is_listening, true) {
            for (offset, listener) in self.listeners.iter_mut().enumerate() {
                registry.register(listener, tokens::bus_listener(offset), Interest::READABLE)?;
            }
        }
        Ok(())
    }

    /// Accepts the connections that the previous iteration has left waiting.
    pub(in crate::net) fn accept_waiting(&mut self, cx: LinkContext<'_>) {
        std::mem::take(&mut self.accept_again).into_iter().for_each(|offset| self.accept(offset, cx));
    }

    pub(in crate::net) fn is_connecting(&self, slot: u32) -> bool {
        self.links.get(slot).is_some_and(|link| !link.is_up())
    }

    /// Records a readiness event of a link's socket. Returns true if the link should be read now.
    pub(in crate::net) fn take_event(&mut self, slot: u32, event: &mio::event::Event) -> bool {
        let Some(link) = self.links.get_mut(slot) else { return false };
        let is_readable = event.is_readable() || event.is_read_closed() || event.is_error();
        link.readable |= is_readable;
        link.hung_up |= event.is_read_closed();
        // A link in the resume list is read when it is resumed, so that it gets only one budget per iteration.
        let reads = is_readable && !link.resuming;
        if event.is_writable() && link.has_output() {
            self.mark_dirty(slot);
        }
        reads
    }

    /// Clears a link's `resuming` flag. Returns false if the link no longer exists.
    pub(in crate::net) fn resume(&mut self, slot: u32) -> bool {
        let Some(link) = self.links.get_mut(slot) else { return false };
        link.resuming = false;
        true
    }

    pub(in crate::net) fn members(&self) -> &Members {
        &self.members
    }

    /// Updates the member addresses from a changed node table.
    pub(in crate::net) fn update_members(&mut self, table: &NodesConf) {
        self.members.update(table);
    }

    pub(in crate::net) fn reset_stats(&mut self) {
        self.traffic.reset();
    }
}

pub(super) type BusListener = mio::net::TcpListener;
