//! The engine's input: the requests, messages, link changes and control commands that the driver passes to
//! `Engine::step`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::effect::JobRow;
use super::request::Request;
use super::settings::EngineSettings;
use super::spill::SpillInput;
use crate::bus::{Header, Message, Notice};
use crate::types::{JobId, Millis, NodeId, UnixMillis};

/// Identifies a client connection. IDs are never reused, so a stale one matches no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);

impl ClientId {
    /// A placeholder for requests and replies that belong to no connection.
    pub const NOBODY: ClientId = ClientId(u64::MAX);

    /// How many low bits name the connection. The ADDJOBs of one pipeline have IDs that differ only in the others.
    pub(crate) const CONNECTION_BITS: u32 = 24;

    /// Returns the number of the connection. A later connection may get the same one.
    #[inline]
    pub(crate) fn connection(self) -> u32 {
        (self.0 & ((1 << ClientId::CONNECTION_BITS) - 1)) as u32
    }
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
    /// A link that this node opened.
    Own(LinkId),
    /// A link that the peer opened.
    Peer {
        /// The link.
        link: PeerLinkId,
        /// The peer's address.
        from: IpAddr,
        /// The address of this node that the peer used.
        to: IpAddr,
    },
}

/// Identifies one delivery of a job to a worker, by the job's counters at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandedJob {
    /// The job.
    pub id: JobId,
    /// The job's NACK count at the delivery.
    pub nacks: u16,
    /// The job's count of other redeliveries at the delivery.
    pub additional_deliveries: u16,
}

impl HandedJob {
    /// The job in this row of a reply.
    pub fn of(row: &JobRow) -> HandedJob {
        let JobRow { id, nacks, additional_deliveries, .. } = *row;
        HandedJob { id, nacks, additional_deliveries }
    }
}

/// One event for the engine. The driver passes it with the current time, and performs the effects before it
/// passes the next.
#[derive(Debug)]
pub enum Input<'a> {
    /// A client's request. The client has no other request in the engine, because the driver holds the next
    /// one back until this one is answered.
    Request {
        /// The client.
        client: ClientId,
        /// The request.
        request: Request<'a>,
    },
    /// The connection has closed, or its client no longer waits for a reply.
    ClientGone {
        /// The client.
        client: ClientId,
    },
    /// These jobs were delivered to a worker, but the connection closed before the reply reached it.
    NotReached {
        /// The deliveries.
        jobs: &'a [HandedJob],
    },
    /// The connection that has fetched these jobs has closed, and their leases still run.
    WorkerLeft {
        /// The deliveries.
        jobs: &'a [HandedJob],
    },
    /// A link that the engine requested is connected. Messages on it arrive unless it breaks.
    LinkUp {
        /// The link.
        link: LinkId,
    },
    /// A link that the engine requested could not be opened, or has closed.
    LinkDown {
        /// The link.
        link: LinkId,
    },
    /// Like `LinkDown`, but the connection was refused because nothing listens at the address.
    LinkRefused {
        /// The link.
        link: LinkId,
    },
    /// A message from another node. Only the header identifies the sender.
    Message {
        /// The link that it arrived on.
        via: Via,
        /// The header of its frame.
        header: &'a Header,
        /// The message.
        message: Message<'a>,
    },
    /// Like `Message`, for one that was under way for longer than is usual on its link.
    LateMessage {
        /// The link that it arrived on.
        via: Via,
        /// The header of its frame.
        header: &'a Header,
        /// The message.
        message: Message<'a>,
        /// When it was sent, by this node's clock.
        sent_at: UnixMillis,
    },
    /// Consecutive notices of one frame. They are batched because most messages are notices, and the overhead
    /// of a step exceeds the cost of most notices.
    Notices {
        /// The node that sent them.
        sender: &'a NodeId,
        /// The notices, in order.
        notices: &'a [(JobId, Notice)],
    },
    /// An event about spilled bodies.
    Spill(SpillInput<'a>),
    /// A change made by the operator or the driver.
    Control(Control),
}

impl<'a> Input<'a> {
    /// Returns the input for a message that was sent at `sent_at`, and is read at `now`.
    #[inline(always)]
    pub fn of_message(
        via: Via,
        header: &'a Header,
        message: Message<'a>,
        sent_at: UnixMillis,
        now: UnixMillis,
    ) -> Input<'a> {
        if sent_at < now {
            Input::LateMessage { via, header, message, sent_at }
        } else {
            Input::Message { via, header, message }
        }
    }
}

/// Changes that come from the operator or the driver, instead of from a client's request.
#[derive(Debug)]
pub enum Control {
    /// Starts or stops the output of AOF records.
    Persist(Persistence),
    /// Whether the jobs of a node that is gone are taken over at once, and not only after their retry time.
    FastTakeover(bool),
    /// How long a restarted node that reaches no other member holds back its replicated jobs.
    RestartHold(Millis),
    /// How long a member may leave a ping unanswered before a majority takes its jobs over.
    TakeoverTimeout(Millis),
    /// The previous process crashed soon after its start, so this one coordinates no queues at first.
    CrashLoop,
    /// CLUSTER READY: the node stops waiting for its replicas, or for a cluster that expects it.
    SkipBootstrap,
    /// A client has asked for the master in Sentinel mode.
    SentinelUsed,
    /// The connection of this client has closed.
    Disconnected(ClientId),
    /// Whether the driver refuses new client connections.
    AtMaxClients(bool),
    /// The AOF that was loaded lacks records, so the engine asks other nodes which jobs it should hold.
    RecordsLost,
    /// Whether writes to the AOF are failing. While they are, the node accepts no replicas.
    DiskFailing(bool),
    /// Sets how many milliseconds the wall clock is ahead of the engine's time. Records store wall-clock
    /// times, because the next process starts from that clock. Earlier records must be rewritten.
    WallClock {
        /// The difference, which is negative if the wall clock is behind.
        ahead: i64,
    },
    /// Like `WallClock`, for calendar times, which follow smaller changes too.
    Calendar {
        /// The difference, which is negative if the wall clock is behind.
        ahead: i64,
    },
    /// The zone of this node (`cluster-zone`); empty if it has none.
    Zone(Box<[u8]>),
    /// An operator has changed users on this node.
    Users(Box<UsersChange>),
    /// A start has found these edits in the ACL file. They lose against the changes that this node has missed.
    UserEdits(Box<UsersChange>),
    /// The node has written its ACL file, which now has these rules for these users, or no longer has the
    /// users.
    UsersInFile(Vec<ChangedUser>),
    /// Whether the bus accepts only nodes that know the cluster secret. Only then do nodes share their users.
    BusClosed(bool),
    /// New settings are in force.
    Settings(EngineSettings),
    /// The links between nodes hold this many bytes, mostly of jobs; they count against `maxmemory`.
    ShellMemory(u64),
    /// This many bytes of the heap are lost to fragmentation, and count against `maxmemory`.
    Fragmentation(u64),
    /// The resolved addresses of `cluster-seeds`, with client ports. This node meets those that are not in
    /// its cluster. The list replaces the previous one, and CLUSTER RESET clears it.
    Seeds(Vec<SocketAddr>),
    /// The seeds that are missing from [`Control::Seeds`] because their names are not resolved.
    UnresolvedSeeds(UnresolvedSeeds),
    /// The links have written the bytes that they held when the last send window became full. A driver turns those windows on
    /// by sending this at its start.
    LinksWritten,
    /// Another process with this node's ID has answered on this link. The driver reports this in place of the PONG.
    DuplicateId(LinkId),
    /// The driver refuses the links of this node, because it runs a release before 0.13.0.
    OldRelease(NodeId),
    /// The driver is about to shut down. The engine sends the other nodes what they need to know in its
    /// absence.
    Shutdown,
    /// The driver was stalled for this long, and has processed no input since.
    Stalled(Millis),
}

/// The names of `cluster-seeds` whose addresses are not known.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnresolvedSeeds {
    /// The number of such names.
    pub count: u16,
    /// Whether some have not been looked up yet.
    pub is_pending: bool,
}

/// Whether steps produce AOF records, and whether those guarantee durability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// No records.
    Off,
    /// Records for a file that is written once and not appended to. They guarantee nothing.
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
    /// The contents of the node's ACL file, if the node has just read or written it.
    pub file: Option<UserRules>,
    /// Whether this change loses against every change without this flag, wherever and whenever that was made.
    pub yields: bool,
}
