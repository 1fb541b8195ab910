//! The links between nodes: one that this node opens to each other node, and those that others open to it.
//!
//! * On an own link goes out all that this node says but PONG, and PONG comes back; on a link of a peer it is the
//!   other way around. Any message is taken from either.
//! * The engine decides which links there are and what is said; here are sockets, bytes and limits.
//! * What is to be sent is gathered and written once per turn, so that all messages of a turn for one node share a
//!   system call.
//! * One link may bring so much in one turn and no more; a link that brings garbage, stalls in the middle of a frame
//!   or does not take what it is sent is closed. A link that is closed comes again, and the nodes repair what was
//!   lost with it.
//!
//! Invariants: `own` names exactly the links that this node opened; a link in `dirty` or `resume` says so;
//! `input_held` is the sum over the readers of the links.

mod claims;
mod link;
mod members;
mod owners;
mod receive;
mod seal;
mod seeds;
mod send;
mod slots;
#[cfg(test)]
mod tests;
mod verifier;
mod watch;
mod wrapping;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU64;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use mio::{Interest, Registry};
use rand::TryRng as _;
use rand::rngs::SysRng;

use super::log_limit::{LogLimit, Said};
use super::reactor::tokens;
use super::socket::tls::HANDSHAKE_STEPS;
use crate::admin::{BusFacts, BusTraffic};
use crate::bus::{ClusterMark, InstanceId, NodesConf, Notice};
use crate::config::Configuration;
use crate::engine::{LinkId, PeerLinkId};
use crate::types::{JobId, Millis, UnixMillis};
use claims::Claims;
use link::{Link, Side};
use members::Reach;
use owners::Owners;
use seal::Seal;
use slots::Slots;
use wrapping::Wrapping;

pub(super) use members::Members;
pub(super) use seeds::Resolver;
pub(super) use send::Carrier;
pub(super) use verifier::NodeVerifier;
pub(super) use wrapping::LinkTls;

/// The owner of the links to other nodes, and of the search for seeds.
#[derive(Debug)]
pub(super) struct Peers {
    /// Where other nodes connect. They are watched once the AOF is loaded.
    listeners: Vec<BusListener>,
    is_listening: bool,
    resolver: Option<Resolver>,
    /// The read buffer that all links share.
    scratch: Box<[u8]>,
    links: Slots<Link>,
    /// The slots of own links. Their names are numbers that the engine counts up, so nobody can make them collide.
    own: HashMap<LinkId, u32, FixedState>,
    /// Number of links that others opened.
    inbound: usize,
    last_peer: u64,
    /// Links to flush at the end of the turn.
    dirty: Vec<u32>,
    /// Links that have only such messages to carry as nobody waits for.
    lazy: Vec<u32>,
    /// When those are flushed at the latest.
    lazy_until: Option<UnixMillis>,
    /// Links to read on from in the next turn.
    resume: Vec<u32>,
    /// Links that had more to write than a turn's share.
    unwritten: Vec<u32>,
    /// Own links that ended, which the engine must be told, and whether they were refused.
    downs: VecDeque<(LinkId, bool)>,
    /// The notices of the frame at hand that the engine has yet to get. Kept for its capacity.
    notices: Vec<(JobId, Notice)>,
    /// Own links that are being connected, by when they must be.
    connecting: BTreeSet<(UnixMillis, u32)>,
    /// Bus listeners at which nodes may be waiting although no more readiness will be reported.
    accept_again: Vec<usize>,
    /// Bytes of frames that are not finished, or wait for the next turn.
    input_held: usize,
    /// Whether an idle link was already looked for in this turn, to make room for another.
    made_room: bool,
    next_check: UnixMillis,
    log: LogLimit,
    traffic: BusTraffic,
    /// What links are sealed with; `None` without a secret.
    seal: Option<Seal>,
    /// What stands for `cluster-name`, if there is one.
    mark: Option<ClusterMark>,
    /// Tells this process from others with the same node ID.
    instance: InstanceId,
    members: Members,
    claims: Claims,
    owners: Owners,
    /// What links are encrypted with; `None` with `tls-cluster no`.
    tls: Option<LinkTls>,
    /// Steps of handshakes that may still be done in this turn.
    handshake_steps: u32,
}

/// Most links that others may have open: four for each node of the largest cluster, since a node that comes back
/// opens new ones before the old ones are known to be dead.
const MAX_PEER_LINKS: usize = 256;
const READ_BUFFER: usize = 64 * 1024;
/// The low bits of a [`PeerLinkId`] are the slot.
const SLOT_BITS: u32 = 24;
/// Most bytes of unfinished frames on all links together: one frame of the greatest length, and some.
const MAX_INPUT_HELD: usize = crate::bus::MAX_FRAME_LEN + 64 * 1024 * 1024;
/// How often links are looked at that stall in the middle of a frame.
const CHECK_PERIOD: Millis = Millis(500);
/// How long messages that nobody waits for may wait for others to share their frame.
const LAZINESS: Millis = Millis(1);

impl Peers {
    /// `members` is the stored node table.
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
            scratch: vec![0; READ_BUFFER].into_boxed_slice(),
            links: Slots::new(),
            own: HashMap::default(),
            inbound: 0,
            last_peer: 0,
            dirty: Vec::new(),
            lazy: Vec::new(),
            lazy_until: None,
            resume: Vec::new(),
            unwritten: Vec::new(),
            downs: VecDeque::new(),
            notices: Vec::new(),
            connecting: BTreeSet::new(),
            accept_again: Vec::new(),
            input_held: 0,
            made_room: false,
            next_check: now,
            log: LogLimit::default(),
            traffic: BusTraffic::default(),
            seal: None,
            mark: None,
            instance: InstanceId(
                NonZeroU64::MIN | SysRng.try_next_u64().expect("the system gave random bytes before"),
            ),
            members: Members::default(),
            claims: Claims::default(),
            owners: Owners::default(),
            tls: None,
            handshake_steps: HANDSHAKE_STEPS,
        }
    }

    /// Whether the next turn must not wait.
    pub(super) fn has_work(&self) -> bool {
        !(self.resume.is_empty() && self.unwritten.is_empty() && self.downs.is_empty())
    }

    /// When the links must next be looked at, whatever happens.
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let connect_by = self.connecting.first().map(|(at, _)| *at);
        let stalled = (self.input_held > 0).then_some(self.next_check);
        let seeds = self.resolver.as_ref().and_then(Resolver::next_deadline);
        [connect_by, stalled, self.lazy_until, self.claims.next_deadline(), seeds].into_iter().flatten().min()
    }

    /// Bytes that the links hold, for the memory account.
    pub(super) fn heap_bytes(&self) -> usize {
        self.links.iter().map(|(_, link)| size_of::<Link>() + link.heap_bytes()).sum()
    }

    pub(super) fn facts(&self) -> BusFacts<'_> {
        let up = self.links.iter().filter(|(_, link)| link.is_up()).count() - self.inbound;
        BusFacts {
            links_own: up as u64,
            links_connecting: self.connecting.len() as u64,
            links_peer: self.inbound as u64,
            output_bytes: self.links.iter().map(|(_, link)| link.output.pending() as u64).sum(),
            links_sealed: self.links.iter().filter(|(_, link)| link.is_sealed()).count() as u64,
            links_tls: self.links.iter().filter(|(_, link)| link.is_certified()).count() as u64,
            traffic: &self.traffic,
        }
    }

    /// The slot of an own link.
    fn own_slot(&self, link: LinkId) -> Option<u32> {
        self.own.get(&link).copied()
    }

    /// The slot of a link that a peer opened.
    fn peer_slot(&self, link: PeerLinkId) -> Option<u32> {
        let slot = (link.0 & ((1 << SLOT_BITS) - 1)) as u32;
        let side = self.links.get(slot)?.side;
        matches!(side, Side::Peer { id, .. } if id == link).then_some(slot)
    }

    /// Begins to open a link; that it cannot be opened is told later, too.
    fn open(&mut self, id: LinkId, address: SocketAddr, source: Option<IpAddr>, open: Opening<'_>) {
        let connect_by = open.now + open.patience;
        let wrapping = Wrapping::opening(self.tls.as_ref(), address.ip());
        let (mut stream, wrapping) =
            match link::connect(address, source).and_then(|stream| Ok((stream, wrapping?))) {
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
            link.wrapping = wrapping;
            link.output.set_mark(self.mark);
            link.output.set_instance(self.instance);
            link.session = self.seal.as_ref().map(|seal| seal.opening(&mut link.output));
            link
        });
        self.own.insert(id, slot);
        self.connecting.insert((connect_by, slot));
    }

    /// The own link that is connected now, if it is.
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

    /// The turn is over: slots that were left in it may be used again.
    pub(super) fn recycle_slots(&mut self) {
        self.links.recycle();
    }

    /// Takes in a link that a peer opened.
    fn admit(
        &mut self,
        mut stream: mio::net::TcpStream,
        address: SocketAddr,
        registry: &Registry,
        now: UnixMillis,
    ) {
        let prepared = stream.local_addr().and_then(|to| {
            link::prepare_accepted(&stream)?;
            Ok((to.ip().to_canonical(), Wrapping::accepting(self.tls.as_ref())?))
        });
        let (to, wrapping) = match prepared {
            Ok(prepared) => prepared,
            // It is gone already.
            Err(error) => return tracing::debug!(%address, %error, "a node connected in vain"),
        };
        self.last_peer += 1;
        let serial = self.last_peer;
        let mut registered = Ok(());
        let slot = self.links.insert(|slot| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            registered = registry.register(&mut stream, tokens::link(slot), interest);
            let id = PeerLinkId(serial << SLOT_BITS | u64::from(slot));
            let mut link = Link::new(Side::Peer { id, address, to }, stream, now);
            link.wrapping = wrapping;
            link.output.set_mark(self.mark);
            link.output.set_instance(self.instance);
            link.session = self.seal.as_ref().map(Seal::accepting);
            link
        });
        self.inbound += 1;
        if let Err(error) = registered {
            tracing::warn!(%address, %error, "cannot watch a connection of a node");
            self.remove(slot, registry);
        }
    }

    /// Forgets a link and closes its socket.
    fn remove(&mut self, slot: u32, registry: &Registry) -> Option<Link> {
        let mut link = self.links.remove(slot)?;
        self.input_held -= link.reader.pending();
        match link.side {
            Side::Own { id, connect_by, address } => {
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

    /// Ends a link that did not end by the engine's will.
    fn lose(&mut self, slot: u32, registry: &Registry, why: &str) {
        self.end_link(slot, registry, why, false);
    }

    fn end_link(&mut self, slot: u32, registry: &Registry, why: &str, is_refused: bool) {
        let Some(link) = self.remove(slot, registry) else { return };
        tracing::debug!(address = %link.address(), why, "a link between nodes ended");
        if let Side::Own { id, .. } = link.side {
            self.downs.push_back((id, is_refused));
        }
    }

    /// Sees to it that a link is flushed at the end of the turn.
    fn mark_dirty(&mut self, slot: u32) {
        if let Some(link) = self.links.get_mut(slot)
            && !link.dirty
        {
            link.dirty = true;
            self.dirty.push(slot);
        }
    }

    /// Sees to it that a link is flushed soon, if nothing urgent makes that sooner.
    fn mark_lazy(&mut self, slot: u32, now: UnixMillis) {
        if let Some(link) = self.links.get_mut(slot)
            && !link.dirty
            && !link.lazy
        {
            link.lazy = true;
            self.lazy.push(slot);
            self.lazy_until.get_or_insert(now + LAZINESS);
        }
    }

    /// Sees to it that the links that could wait are flushed at the end of the turn.
    fn wake_lazy(&mut self) {
        self.lazy_until = None;
        for slot in std::mem::take(&mut self.lazy) {
            if let Some(link) = self.links.get_mut(slot)
                && std::mem::take(&mut link.lazy)
                && link.output.pending() > 0
            {
                self.mark_dirty(slot);
            }
        }
    }

    /// Sees to it that a link is read on from in the next turn.
    fn mark_resume(&mut self, slot: u32) {
        if let Some(link) = self.links.get_mut(slot)
            && !link.resuming
        {
            link.resuming = true;
            self.resume.push(slot);
        }
    }

    /// Room for one more link of a peer: one that has been silent for so long that its node must be gone makes way, and so does
    /// one that must prove something and has not.
    fn make_room(&mut self, registry: &Registry, now: UnixMillis, silence: Millis) -> bool {
        if self.inbound < MAX_PEER_LINKS {
            return true;
        }
        if std::mem::replace(&mut self.made_room, true) {
            return false;
        }
        let peers = self.links.iter().filter(|(_, link)| matches!(link.side, Side::Peer { .. }));
        let must_prove = self.seal.as_ref().is_some_and(|seal| seal.required);
        let unproved = |link: &Link| (must_prove && !link.is_sealed()) || link.is_shaking_hands();
        let least = peers.min_by_key(|(_, link)| (!unproved(link), link.last_input));
        let spare = least.filter(|(_, link)| unproved(link) || now.since(link.last_input) > silence);
        let Some((slot, _)) = spare else { return false };
        self.lose(slot, registry, "idle or a non-member, and others want to connect");
        true
    }
}

/// What opening a link needs of the loop.
struct Opening<'a> {
    registry: &'a Registry,
    now: UnixMillis,
    /// How long connecting may take.
    patience: Millis,
}

impl Peers {
    /// Nodes connect to this one.
    pub(super) fn accept(&mut self, offset: usize, by: Carrier<'_>) {
        const ACCEPTS_PER_EVENT: usize = 100;
        for _ in 0..ACCEPTS_PER_EVENT {
            match self.listeners[offset].accept() {
                Ok((stream, address)) => self.admit_peer(stream, address, by),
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

    fn admit_peer(&mut self, stream: mio::net::TcpStream, address: SocketAddr, by: Carrier<'_>) {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let silence = Millis(by.config.cluster_node_timeout.0 * 2);
        if self.make_room(by.registry, by.now, silence) {
            tracing::debug!(%address, "a node connected");
            return self.admit(stream, address, by.registry, by.now);
        }
        self.traffic.count_cut(crate::admin::Cut::TooMany);
        if let Some(unsaid) = self.log.due(Said::TooMany, by.now) {
            tracing::warn!(%address, limit = MAX_PEER_LINKS, unsaid, "refused a link: too many nodes are connected");
        }
    }

    /// The links that are to be gone on with in this turn.
    pub(super) fn take_resumed_links(&mut self) -> Vec<u32> {
        self.handshake_steps = HANDSHAKE_STEPS;
        std::mem::take(&mut self.resume)
    }

    /// Lets other nodes connect from now on.
    pub(in crate::net) fn listen(&mut self, registry: &Registry) -> io::Result<()> {
        if !std::mem::replace(&mut self.is_listening, true) {
            for (offset, listener) in self.listeners.iter_mut().enumerate() {
                registry.register(listener, tokens::bus_listener(offset), Interest::READABLE)?;
            }
        }
        Ok(())
    }

    /// Accepts the connections that the previous iteration has left waiting.
    pub(in crate::net) fn accept_waiting(&mut self, by: Carrier<'_>) {
        std::mem::take(&mut self.accept_again).into_iter().for_each(|offset| self.accept(offset, by));
    }

    pub(in crate::net) fn is_connecting(&self, slot: u32) -> bool {
        self.links.get(slot).is_some_and(|link| !link.is_up())
    }

    /// Takes the readiness of a link's socket. True if the link is to be read now.
    pub(in crate::net) fn take_event(&mut self, slot: u32, event: &mio::event::Event) -> bool {
        let Some(link) = self.links.get_mut(slot) else { return false };
        let is_readable = event.is_readable() || event.is_read_closed() || event.is_error();
        link.readable |= is_readable;
        link.hung_up |= event.is_read_closed();
        // One that is resumed gets its budget then.
        let reads = is_readable && !link.resuming;
        if event.is_writable() && link.has_output() {
            self.mark_dirty(slot);
        }
        reads
    }

    /// Takes a link off the list of those to resume. False if it is gone.
    pub(in crate::net) fn resume(&mut self, slot: u32) -> bool {
        self.links.get_mut(slot).map(|link| link.resuming = false).is_some()
    }

    pub(in crate::net) fn members(&self) -> &Members {
        &self.members
    }

    /// Follows a change of the node table.
    pub(in crate::net) fn update_members(&mut self, table: &NodesConf) {
        self.members.update(table);
    }

    pub(in crate::net) fn reset_stats(&mut self) {
        self.traffic.reset();
    }
}

pub(super) type BusListener = mio::net::TcpListener;
