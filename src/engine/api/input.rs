//! What can happen to the engine.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::effect::JobRow;
use super::request::Request;
use super::settings::EngineSettings;
use super::spill::SpillInput;
use crate::bus::internal::Message;
use crate::bus::{Header, Notice};
use crate::types::{JobId, Millis, NodeId};

/// A client connection as the engine sees it. Never reused, so that a stale one hits nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);

impl ClientId {
    /// No connection: whoever asks in its name gets no reply.
    pub const NOBODY: ClientId = ClientId(u64::MAX);
}

/// A link that this node opened to another. Numbered by the engine, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// A link that another node opened to this one. Numbered by the driver, never reused. The engine keeps nothing
/// about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerLinkId(pub u64);

/// The link that a message came on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// One that this node opened.
    Own(LinkId),
    /// One that the peer opened.
    Peer {
        /// Which.
        link: PeerLinkId,
        /// The peer's address.
        from: IpAddr,
        /// The address of this node that the peer used.
        to: IpAddr,
    },
}

/// A job that a reply handed to a worker, and which delivery that was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandedJob {
    /// The job.
    pub id: JobId,
    /// What its counters said.
    pub nacks: u16,
    /// What its counters said.
    pub additional_deliveries: u16,
}

impl HandedJob {
    /// The job in this row of a reply.
    pub fn of(row: &JobRow) -> HandedJob {
        let JobRow { id, nacks, additional_deliveries, .. } = *row;
        HandedJob { id, nacks, additional_deliveries }
    }
}

/// One thing that happened. The driver hands it over with the time, and performs the effects before the next.
#[derive(Debug)]
pub enum Input<'a> {
    /// A client asks for something. It has no other request in the engine: the driver holds the next one
    /// back until the reply to this one has come.
    Request {
        /// Who asks.
        client: ClientId,
        /// What is asked.
        request: Request<'a>,
    },
    /// The connection is gone, or its owner no longer waits for an answer.
    ClientGone {
        /// Whose connection.
        client: ClientId,
    },
    /// These jobs were handed to a worker, and the connection ended before their reply reached it.
    NotReached {
        /// Which.
        jobs: &'a [HandedJob],
    },
    /// A link that the engine wanted open is connected: what is sent on it arrives, unless it breaks.
    LinkUp {
        /// Which.
        link: LinkId,
    },
    /// A link that the engine wanted open could not be opened, or is gone.
    LinkDown {
        /// Which.
        link: LinkId,
    },
    /// The same if nothing listens at the link's address.
    LinkRefused {
        /// Which.
        link: LinkId,
    },
    /// Another node says something. Nothing vouches for the sender but the header itself.
    Message {
        /// How it came.
        via: Via,
        /// Who says it.
        header: &'a Header,
        /// What.
        message: Message<'a>,
    },
    /// Consecutive notices of one frame. Most messages are notices, and a step of its own costs more than most of them.
    Notices {
        /// Who says them.
        sender: &'a NodeId,
        /// What, in order.
        notices: &'a [(JobId, Notice)],
    },
    /// Something about spilled bodies.
    Spill(SpillInput<'a>),
    /// The operator or the shell changes something.
    Control(Control),
}

/// Changes that come from the operator or from the shell, not from a client's request.
#[derive(Debug)]
pub enum Control {
    /// Steps are to tell what must be appended to the append-only file, or no longer.
    Persist(Persistence),
    /// Whether the jobs of a node that is gone are taken over at once, and not only after their retry time.
    FastTakeover(bool),
    /// How long a restarted node that reaches no other member holds back its replicated jobs.
    RestartHold(Millis),
    /// How long a member may leave a ping unanswered before a majority takes its jobs over.
    TakeoverTimeout(Millis),
    /// The append-only file that was loaded lacks records: other nodes are asked what this one is to hold.
    RecordsLost,
    /// The append-only file cannot be written, or can again. While it cannot, no copies are taken in.
    DiskFailing(bool),
    /// How many milliseconds the wall clock is ahead of the time that the engine is told. Records tell times by the wall
    /// clock, since that is what the next process starts from. Those written before must be written anew.
    WallClock {
        /// Negative if it is behind.
        ahead: i64,
    },
    /// An operator has changed users on this node.
    Users(Box<UsersChange>),
    /// The node has written its file of users, which now has these rules for these users, or lacks them.
    UsersInFile(Vec<ChangedUser>),
    /// Whether only nodes that know the cluster's secret are heard. Only then do nodes tell each other their users.
    BusClosed(bool),
    /// New settings are in force.
    Settings(EngineSettings),
    /// The links between nodes hold this many bytes, mostly of jobs; they count against `maxmemory`.
    ShellMemory(u64),
    /// The addresses of `cluster-seeds`, as far as their names could be resolved: nodes to meet while this node is
    /// not in a cluster with them. The ports are those for clients. They take the place of those told before; CLUSTER
    /// RESET drops them.
    Seeds(Vec<SocketAddr>),
    /// The seeds that [`Control::Seeds`] cannot name.
    UnresolvedSeeds(UnresolvedSeeds),
    /// The driver is about to stop the process on purpose. The other nodes are told what they must know in its absence.
    Shutdown,
    /// The driver has not run for this long, and has taken in nothing since.
    Stalled(Millis),
}

/// The names of `cluster-seeds` whose addresses are not known.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnresolvedSeeds {
    /// How many.
    pub count: u16,
    /// Some have not been looked up yet.
    pub is_pending: bool,
}

/// Whether steps write records, and what can be promised about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// No records.
    Off,
    /// Records for a file that is written once and then left. Nothing can be promised about it.
    Once,
    /// Records for a file that stays in use.
    On,
}

/// The name of a user, and its rules unless it was removed.
pub type ChangedUser = (Box<[u8]>, Option<Box<[u8]>>);

/// The rules of users, by their names.
pub type UserRules = BTreeMap<Box<[u8]>, Box<[u8]>>;

/// A change of users on this node.
#[derive(Debug, Default)]
pub struct UsersChange {
    /// New and changed users.
    pub set: UserRules,
    /// The names of removed users.
    pub removed: Vec<Box<[u8]>>,
    /// What the node's file of users holds, if the node has just read or written it.
    pub file: Option<UserRules>,
    /// Whether the change gives way to every change that does not, wherever and whenever that was made.
    pub yields: bool,
}
