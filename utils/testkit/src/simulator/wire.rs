//! Simulated TCP connections. Bytes arrive in order, late or not at all, but never corrupted or twice.
//!
//! What one step of a node writes to one connection travels as one segment (`Chunk`), or sometimes as two that are split at a
//! random byte. A segment arrives after the latency between its hosts, and never before the previous one. During a partition,
//! segments are retransmitted at growing intervals, so they arrive some time after it has healed. A reset destroys what has not
//! arrived, possibly in the middle of a frame. A close delivers what was written, so the bytes of an old connection may arrive
//! after those of a new one. A machine without power answers nothing. When it is back, it resets the connections that it does
//! not know.
//!
//! End 0 of a connection opened it, and end 1 accepted it. Arrays of two are indexed by end. `streams.rs` moves the
//! segments.

use std::collections::VecDeque;

use disque::bus::{FrameReader, FrameWriter, TransitClock};
use disque::engine::{ClientId, LinkId, PeerLinkId};
use disque::net::OutputHold;
use disque::resp::RequestReader;

use super::checker::Id;

/// A segment of a stream that is in transit.
#[derive(Debug)]
pub struct Chunk {
    /// When it arrives.
    pub at: u64,
    /// When the node produced these bytes. 0 stands for the time at which they are sent.
    pub sent: u64,
    pub bytes: Vec<u8>,
    /// The end of the stream.
    pub fin: bool,
    /// Types of the messages in it, as bits, for coverage.
    pub kinds: u32,
    /// The at-most-once jobs that are lost if this segment is.
    pub only_here: Vec<Id>,
}

impl Chunk {
    /// A segment without further metadata.
    pub fn of(bytes: Vec<u8>) -> Chunk {
        Chunk { at: 0, sent: 0, bytes, fin: false, kinds: 0, only_here: Vec::new() }
    }
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub struct Pipe {
    pub chunks: VecDeque<Chunk>,
    /// The arrival time of the last segment. No later one may arrive before it.
    pub last_at: u64,
    /// Since when the first segment has been waiting for a partition to heal.
    pub stalled_since: Option<u64>,
}

/// What a connection is for.
#[derive(Debug)]
pub enum Purpose {
    /// A link of the cluster bus.
    Bus { link: LinkId, peer: PeerLinkId, readers: [FrameReader; 2], writers: Box<[FrameWriter; 2]> },
    /// A client connection. The accepting end reads requests.
    Client { client: usize, id: ClientId, server: Box<Serving> },
}

/// The server's side of a client connection.
#[derive(Debug)]
pub struct Serving {
    pub reader: RequestReader,
    pub input: Vec<u8>,
    /// The engine has not yet answered the last request of this connection.
    pub blocked: bool,
    /// The output that waits for the AOF. The next two fields say for which position, and since when.
    pub held: Vec<u8>,
    pub hold: Option<OutputHold>,
    pub held_since: u64,
}

#[derive(Debug)]
pub struct Conn {
    pub purpose: Purpose,
    /// Hosts of the opener and of the acceptor. A client shares the host of its home node.
    pub hosts: [usize; 2],
    /// Whether each end still has it open.
    pub open: [bool; 2],
    /// Whether the other end has accepted it.
    pub up: bool,
    /// The connection was reset. Its ends may not know that yet, and what they write is discarded.
    pub broken: bool,
    /// How often connecting was tried.
    pub tries: u32,
    /// The other machine answered that nothing listens.
    pub is_refused: bool,
    /// What each end knows of the other's clock.
    pub clocks: [TransitClock; 2],
    /// From opener to acceptor, and back.
    pub pipes: [Pipe; 2],
}

impl Conn {
    pub fn new(purpose: Purpose, hosts: [usize; 2]) -> Conn {
        let pipes = [Pipe::default(), Pipe::default()];
        let (open, clocks) = ([true, false], Default::default());
        Conn { purpose, hosts, open, up: false, broken: false, tries: 0, is_refused: false, clocks, pipes }
    }

    /// Whether it is a link between two nodes.
    pub fn is_bus(&self) -> bool {
        matches!(self.purpose, Purpose::Bus { .. })
    }

    /// The node at an end, if there is one.
    pub fn node_at(&self, end: usize) -> Option<usize> {
        match self.purpose {
            Purpose::Client { .. } if end == 0 => None,
            _ => Some(self.hosts[end]),
        }
    }
}

/// The network between hosts.
#[derive(Debug)]
pub struct Net {
    /// How many faults cut each direction.
    cuts: Vec<Vec<u32>>,
    /// Directions that flap, and are cut at the moment.
    flaps: Vec<Vec<bool>>,
    pub latency: Vec<Vec<u64>>,
    /// The latency that faults add in each direction.
    pub delay: Vec<Vec<u64>>,
    /// The latency that faults add to everything at each host.
    pub slow: Vec<u64>,
    pub loss_permille: u64,
    /// Which machines have power. The others neither send nor receive.
    pub powered: Vec<bool>,
}

impl Net {
    pub fn new(latency: Vec<Vec<u64>>, loss_permille: u64) -> Net {
        let hosts = latency.len();
        Net {
            cuts: vec![vec![0; hosts]; hosts],
            flaps: vec![vec![false; hosts]; hosts],
            delay: vec![vec![0; hosts]; hosts],
            slow: vec![0; hosts],
            powered: vec![true; hosts],
            latency,
            loss_permille,
        }
    }

    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts[from][to] > 0 || self.flaps[from][to] || !self.powered[from] || !self.powered[to]
    }

    pub fn cut(&mut self, from: usize, to: usize, on: bool) {
        if from != to {
            let cuts = &mut self.cuts[from][to];
            *cuts = if on { *cuts + 1 } else { cuts.saturating_sub(1) };
        }
    }

    pub fn set_flap(&mut self, from: usize, to: usize, on: bool) {
        self.flaps[from][to] = on;
    }

    pub fn heal_everything(&mut self) {
        let hosts = self.powered.len();
        self.flaps = vec![vec![false; hosts]; hosts];
        self.cuts = vec![vec![0; hosts]; hosts];
        self.delay = vec![vec![0; hosts]; hosts];
        self.slow = vec![0; hosts];
        self.loss_permille = 0;
    }
}
