//! The released API of `bus`, as a facade over the core (see `compat/mod.rs`).
//!
//! The released `Message` cannot gain variants, but programs that use the released engine and codec must be
//! able to pass on every later message. So such a message appears here inside a carrier: a KEPT with the
//! request ID 0, whose list of jobs holds encoded messages (rows) instead.
//!
//! Extension messages (`bus/extension.rs`) already have that form on the wire. Any other is *wrapped* in a
//! carrier with one row: the byte `WRAPPED`, which is not the kind of any real row, followed by the message's
//! batch encoding.

use std::borrow::Cow;

use super::{Convert, released_enum};
use crate::bus::extension::{self, CARRIER};
use crate::bus::internal::{self, Durability, Message as CoreMessage};
use crate::bus::{
    BusError, Features, FrameWriter, Gossip, GroupWord, Header, KeyAnswer, Matching, Notice, Sibling, Totals,
    batch,
};
use crate::types::{
    Ctime, Extras, JobId, JobImage, JobSearch, KeyMark, Millis, NodeId, PendingBody, Piece, PolicyRow,
    QueueFigures, UnixMillis,
};

released_enum! {
    /// A message between two nodes. A field named `question` is a request ID.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Message<'a> = CoreMessage {
        /// A heartbeat, which is answered with PONG on the same link.
        Ping { gossip: Vec<Gossip> },
        /// Answers PING or MEET. It is the only message that is sent on a link that the peer opened.
        Pong { gossip: Vec<Gossip> },
        /// A PING from a node that wants to be a member.
        Meet { gossip: Vec<Gossip> },
        /// A majority considers a node failed.
        Fail { node: NodeId },
        /// Asks the receiver to store a replica.
        ReplJob { job: JobImage<'a>, no_reply: bool },
        /// Asks the receiver to store replicas of all these jobs, or of none. Peers without
        /// [`Features::SKIPS`](crate::bus::Features::SKIPS) get a REPLJOB for each.
        ReplJobs { first: Box<JobImage<'a>>, others: Vec<Sibling<'a>> },
        /// Confirms the replicas that arrived in one message.
        GotJobs { jobs: Vec<JobId> },
        /// Requests the ended jobs of a queue that the receiver has retained.
        AskKept { question as request_id: u64, queue: Cow<'a, [u8]>, from: Ctime, to: Ctime, count: u32, filter: Cow<'a, [u8]> },
        /// Answers ASKKEPT. With the request ID 0, it carries messages that have no variant here.
        Kept { question as request_id: u64, whole: bool, jobs: Vec<(JobId, Vec<u8>)> },
        /// Requests the names of the queues with this prefix that have waiting jobs. There is no reply if
        /// none has.
        AskNames { prefix: Cow<'a, [u8]> },
        /// Answers ASKNAMES.
        Names { prefix: Cow<'a, [u8]>, names: Vec<Box<[u8]>> },
        /// A message that refers to a job only by its ID.
        Notice { job: JobId, notice: Notice },
        /// Requests jobs for the sender's waiting workers.
        NeedJobs { queue: Cow<'a, [u8]>, count: u32 },
        /// Transfers jobs to the receiver's queue, for its workers.
        YourJobs { jobs: Vec<JobImage<'a>> },
        /// Pauses or resumes a queue.
        Pause { queue: Cow<'a, [u8]>, input: bool, output: bool },
        /// Names further nodes that may hold a job. Only for peers with
        /// [`Features::BATCH`](crate::bus::Features::BATCH).
        Holders { job: JobId, nodes: Cow<'a, [NodeId]> },
        /// The sender now has jobs in a queue for which the receiver had asked without success. Only for
        /// peers with [`Features::BATCH`](crate::bus::Features::BATCH).
        HaveJobs { queue: Cow<'a, [u8]> },
        /// Asks the receiver to store a replica, and to confirm it once it is on disk. Only for peers with
        /// [`Features::DISK`](crate::bus::Features::DISK).
        SyncJob { job: JobImage<'a> },
        /// The sender has lost records, and asks which jobs it should hold. Only for peers with
        /// [`Features::LOSSES`](crate::bus::Features::LOSSES).
        LostJobs,
        /// A worker has failed a job, which must not be queued before the backoff `pause` has passed. Only
        /// for peers with [`Features::SKIPS`](crate::bus::Features::SKIPS).
        HeldBack { job: JobId, pause: Millis, totals: Totals },
        /// Digests of the sender's queue policies, for anti-entropy. It is one digest of all policies or, in
        /// reply to a digest that differs, one for each partition of them.
        PolicyDigests { digests: Vec<u64> },
        /// Policies of queues.
        Policies { rows: Vec<PolicyRow> },
        /// Requests the statistics of one queue, or of the next page of queues in an order that all nodes
        /// share.
        AskFigures { question as request_id: u64, queue: Option<Cow<'a, [u8]>>, after: u64, count: u32 },
        /// Answers ASKFIGURES.
        Figures { question as request_id: u64, whole: bool, queues: Vec<QueueFigures> },
        /// Requests one page of jobs or queues for a cluster-wide listing.
        AskPiece { question as request_id: u64, cursor: u64, search: Option<Box<JobSearch<'a>>> },
        /// Answers ASKPIECE.
        Piece { question as request_id: u64, piece: Box<Piece<'a>> },
        /// Runs a bulk operation on the receiver's jobs that match a search, on behalf of a client of the
        /// sender.
        Order { number: u64, ends: bool, search: Box<JobSearch<'a>> },
        /// Answers ORDER when the bulk operation has finished.
        OrderDone { number: u64, jobs: u64 },
        /// An operator has ended these jobs. This only informs workers that ask; the acknowledgement is sent
        /// separately.
        Cancelled { jobs: Vec<JobId> },
        /// A message between a queue's coordinator and another node, about supply, demand or permits. Only
        /// for peers with [`Features::MATCHES`](crate::bus::Features::MATCHES).
        Match { queue: Cow<'a, [u8]>, word: Matching },
        /// Reports how a job ended. Without extras, it reports that the sender knows the job and it has not
        /// ended.
        Trace { job: JobId, left: Millis, extras: Extras<'a> },
        /// A request or reply about the delivery order of a job group. Only for peers with
        /// [`Features::KEYS`](crate::bus::Features::KEYS).
        Group(value: Box<GroupWord>),
        /// Requests the waiting jobs that match a filter, for MOVE.
        NeedMatches { queue: Box<[u8]>, filter: Box<[u8]> },
        /// Asks the receiver to queue those of these jobs that are prepared. The sender holds none of them.
        Commit { jobs: Vec<JobId> },
        /// Like YOURJOBS, but sends only the IDs, because the receiver has replicas.
        TakeJobs { jobs: Vec<JobId> },
        /// Answers TAKEJOBS if the sender has lost its replicas, and requests the jobs in full.
        LackJobs { jobs: Vec<JobId> },
        /// Asks how a job ended.
        AskEnd { job: JobId },
        /// Asks which job has a unique key. Only for peers with
        /// [`Features::KEYS`](crate::bus::Features::KEYS).
        AskKey { key: KeyMark, question as request_id: u64, job: JobId, adds: bool },
        /// Answers ASKKEY.
        KeyIs { key: KeyMark, question as request_id: u64, answer: KeyAnswer, job: Option<Box<JobImage<'a>>> },
    }
    from_core -> Message<'a> {
        later => extension::pack(&later).map_or_else(|| wrap(&later), Convert::convert),
    }
}

/// The first byte of the row of a wrapped message.
const WRAPPED: u8 = u8::MAX;
/// The time against which the deadlines in a wrapped message are encoded as durations.
const EPOCH: UnixMillis = UnixMillis(0);

/// Wraps a message that has no released variant in a carrier.
fn wrap(message: &CoreMessage<'_>) -> Message<'static> {
    let mut row = vec![WRAPPED];
    batch::encode(message, Features::ALL, EPOCH, &mut row);
    // In a carrier, `whole` says that the message must wait for the AOF.
    let whole = message.durability() != Durability::Immediate;
    Message::Kept { question: CARRIER, whole, jobs: vec![(JobId::from_bytes([0; 24]), row)] }
}

impl<'a> Message<'a> {
    /// Converts to the core's message that has the same encoding on the wire, which undoes `wrap`.
    pub(super) fn into_wire(self) -> CoreMessage<'a> {
        if let Message::Kept { question: CARRIER, jobs, .. } = &self
            && let [(_, row)] = &jobs[..]
            && let Some((&WRAPPED, bytes)) = row.split_first()
            && let Some(Ok(message)) = batch::Entries::new(bytes, EPOCH).next()
        {
            return message.to_static();
        }
        self.convert()
    }

    /// Calls `see` with each core message that this one represents. A carrier can hold several.
    pub(super) fn for_each_core(self, mut see: impl FnMut(CoreMessage<'_>)) {
        match self.into_wire() {
            CoreMessage::Kept { request_id: CARRIER, jobs, .. } => {
                let mut rows = jobs.iter().map(|(job, row)| (*job, &row[..]));
                std::iter::from_fn(|| extension::unpack(&mut rows)).for_each(see);
            }
            message => see(message),
        }
    }
}

impl Message<'_> {
    /// Returns an owned copy.
    pub fn to_static(&self) -> Message<'static> {
        let message: CoreMessage<'_> = self.clone().convert();
        message.to_static().convert()
    }

    /// Copies the bytes of completed reads into the jobs that they belong to. `reads` must be in the order of
    /// the message's jobs.
    pub fn fill_bodies(&mut self, reads: &[PendingBody]) {
        // `LostJobs` is only a placeholder, chosen because it has no fields.
        let mut message = std::mem::replace(self, Message::LostJobs).into_wire();
        message.fill_bodies(reads);
        *self = message.convert();
    }
}

/// Generates `needs` and `name` from a table. They are `const`, so they cannot convert the message and call
/// the core.
macro_rules! kinds {
    ($($needs:expr => $($variant:ident $name:literal),+;)+) => {
        impl Message<'_> {
            /// Returns the features that a peer needs to understand the message, or `None` if Disque 1.0-rc1
            /// understands it.
            pub const fn needs(&self) -> Option<Features> {
                match self {
                    Message::Notice { .. } => None,
                    $($(Message::$variant { .. })|+ => $needs,)+
                }
            }

            /// Returns the message's name in the protocol, for display.
            pub const fn name(&self) -> &'static str {
                match self {
                    Message::Notice { notice, .. } => notice.name(),
                    $($(Message::$variant { .. } => $name,)+)+
                }
            }
        }
    };
}

kinds! {
    None =>
        Ping "PING", Pong "PONG", Meet "MEET", Fail "FAIL", ReplJob "REPLJOB", NeedJobs "NEEDJOBS",
        YourJobs "YOURJOBS", Pause "PAUSE";
    Some(Features::BATCH) =>
        Holders "HOLDERS", HaveJobs "HAVEJOBS";
    Some(Features::BATCH.union(Features::DISK)) =>
        SyncJob "SYNCJOB";
    Some(Features::BATCH.union(Features::LOSSES)) =>
        LostJobs "LOSTJOBS";
    Some(Features::BATCH.union(Features::MATCHES)) =>
        Match "MATCH";
    Some(Features::BATCH.union(Features::KEYS)) =>
        AskKey "ASKKEY", KeyIs "KEYIS", Group "GROUP";
    Some(Features::BATCH.union(Features::SKIPS)) =>
        ReplJobs "REPLJOBS", GotJobs "GOTJOBS", AskNames "ASKNAMES", Names "NAMES", AskKept "ASKKEPT",
        Kept "KEPT", HeldBack "HELDBACK", PolicyDigests "POLICYDIGESTS", Policies "POLICIES",
        AskFigures "ASKFIGURES", Figures "FIGURES", AskPiece "ASKPIECE", Piece "PIECE", Order "ORDER",
        OrderDone "ORDERDONE", Cancelled "CANCELLED", NeedMatches "NEEDMATCHES", Commit "COMMIT",
        TakeJobs "TAKEJOBS", LackJobs "LACKJOBS", Trace "TRACE", AskEnd "ASKEND";
}

impl FrameWriter {
    /// Appends a message. Returns false, and appends nothing, if the peer does not support it.
    ///
    /// `now` is the send time, against which deadlines are converted to durations. A YOURJOBS must have at
    /// least one job, and is split if its jobs are too many or too large for one message.
    pub fn push(&mut self, header: &Header, message: &Message<'_>, now: UnixMillis) -> bool {
        self.push_message(header, &message.clone().into_wire(), now)
    }
}

/// Decodes one frame from [`FrameReader`](crate::bus::FrameReader). Queue names and bodies borrow from the
/// frame.
///
/// Checks the length, the version, the checksum if there is one, the type and the sender's ID, in that order.
/// The caller decides whether the sender is known and may send these messages.
pub fn decode(frame: &[u8], now: UnixMillis) -> Result<(Header, Messages<'_>), BusError> {
    internal::decode(frame, now).map(|(header, messages)| (header, Messages { core: messages.packed() }))
}

/// An iterator over the messages of a frame, in the order in which they were sent. Only a batch has more than
/// one.
///
/// Only batches yield errors, and these do not close the link. An error ends the iteration, unless the faulty
/// message had a length prefix.
#[derive(Clone, Debug)]
pub struct Messages<'a> {
    core: internal::Messages<'a>,
}

impl<'a> Iterator for Messages<'a> {
    type Item = Result<Message<'a>, BusError>;

    fn next(&mut self) -> Option<Result<Message<'a>, BusError>> {
        Some(self.core.next()?.map(Convert::convert))
    }
}
