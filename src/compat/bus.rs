//! The released items of `bus`.
//!
//! A message that only the core knows appears as KEPT with the request ID 0. If that is its form on the wire, it stays so.
//! Any other is wrapped: it is the one row, encoded, behind a kind that the wire does not have. So released engines and codecs
//! pass on every later message.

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
    /// One message.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Message<'a> = CoreMessage {
        /// "Are you there?" Answered with PONG on the same link.
        Ping { gossip: Vec<Gossip> },
        /// "I am." The only message that goes back on the link of another.
        Pong { gossip: Vec<Gossip> },
        /// A PING from a node that wants to be a member.
        Meet { gossip: Vec<Gossip> },
        /// A node is failing by majority.
        Fail { node: NodeId },
        /// "Keep a copy of this job."
        ReplJob { job: JobImage<'a>, no_reply: bool },
        /// "Keep copies of all these jobs, or of none." Only for peers with [`Features::SKIPS`](crate::bus::Features::SKIPS); others get
        /// a REPLJOB for each.
        ReplJobs { first: Box<JobImage<'a>>, others: Vec<Sibling<'a>> },
        /// "I keep copies of these jobs", which came with one message.
        GotJobs { jobs: Vec<JobId> },
        /// "Which jobs of this queue that are over have you kept?"
        AskKept { question: u64, queue: Cow<'a, [u8]>, from: Ctime, to: Ctime, count: u32, filter: Cow<'a, [u8]> },
        /// The answer.
        Kept { question: u64, whole: bool, jobs: Vec<(JobId, Vec<u8>)> },
        /// "In which queues whose names begin so do jobs wait?" No answer means none.
        AskNames { prefix: Cow<'a, [u8]> },
        /// The answer.
        Names { prefix: Cow<'a, [u8]>, names: Vec<Box<[u8]>> },
        /// Something about a job that both may know, by its ID alone.
        Notice { job: JobId, notice: Notice },
        /// "I have hungry clients."
        NeedJobs { queue: Cow<'a, [u8]>, count: u32 },
        /// "Here are some jobs for your clients."
        YourJobs { jobs: Vec<JobImage<'a>> },
        /// "Pause this queue", or go on with it.
        Pause { queue: Cow<'a, [u8]>, input: bool, output: bool },
        /// "These nodes may hold this job, too." Only for peers with [`Features::BATCH`](crate::bus::Features::BATCH).
        Holders { job: JobId, nodes: Cow<'a, [NodeId]> },
        /// "Jobs wait here in this queue, for which you asked in vain." Only for peers with
        /// [`Features::BATCH`](crate::bus::Features::BATCH).
        HaveJobs { queue: Cow<'a, [u8]> },
        /// "Keep a copy of this job, and confirm it when it is on your disk." Only for peers with
        /// [`Features::DISK`](crate::bus::Features::DISK).
        SyncJob { job: JobImage<'a> },
        /// "I have lost records: tell me which jobs I am to hold." Only for peers with
        /// [`Features::LOSSES`](crate::bus::Features::LOSSES).
        LostJobs,
        /// "A worker could not do this job: do not queue it before so much time has passed." Only for peers with
        /// [`Features::SKIPS`](crate::bus::Features::SKIPS).
        HeldBack { job: JobId, pause: Millis, totals: Totals },
        /// What the sender knows of the policies of queues, as digests: one of everything, or, in answer to one that differs, one
        /// for each part of them.
        PolicyDigests { digests: Vec<u64> },
        /// Policies of queues.
        Policies { rows: Vec<PolicyRow> },
        /// "What do you know about this queue?", or about the next ones in an order that all nodes compute alike.
        AskFigures { question: u64, queue: Option<Cow<'a, [u8]>>, after: u64, count: u32 },
        /// The answer.
        Figures { question: u64, whole: bool, queues: Vec<QueueFigures> },
        /// "Tell me a piece of what you know", for whoever looks at the whole cluster.
        AskPiece { question: u64, cursor: u64, search: Option<Box<JobSearch<'a>>> },
        /// The answer.
        Piece { question: u64, piece: Box<Piece<'a>> },
        /// "Do this to all jobs that the search finds at your place", for a client of the sender.
        Order { number: u64, ends: bool, search: Box<JobSearch<'a>> },
        /// The answer.
        OrderDone { number: u64, jobs: u64 },
        /// An operator has ended these jobs. Their acknowledgement comes apart; this is for workers who ask.
        Cancelled { jobs: Vec<JobId> },
        /// Where the jobs and the workers of a queue are. Only for peers with
        /// [`Features::MATCHES`](crate::bus::Features::MATCHES).
        Match { queue: Cow<'a, [u8]>, word: Matching },
        /// "This job has ended thus", or, without extras, "I know this job, and it is not over."
        Trace { job: JobId, left: Millis, extras: Extras<'a> },
        /// A question or an answer about a group. Only for peers with [`Features::KEYS`](crate::bus::Features::KEYS).
        Group(value: Box<GroupWord>),
        /// "Send me the waiting jobs that this filter lets pass", for MOVE.
        NeedMatches { queue: Box<[u8]>, filter: Box<[u8]> },
        /// "Queue those of these jobs that are prepared": the sender holds none of them.
        Commit { jobs: Vec<JobId> },
        /// "Queue these jobs for your workers": YOURJOBS for a node that has their copies.
        TakeJobs { jobs: Vec<JobId> },
        /// "Send these jobs whole": the answer to TAKEJOBS of a node that has lost its copies.
        LackJobs { jobs: Vec<JobId> },
        /// "How did this job end?"
        AskEnd { job: JobId },
        /// "Do you know the job that has this key?" Only for peers with [`Features::KEYS`](crate::bus::Features::KEYS).
        AskKey { key: KeyMark, question: u64, job: JobId, adds: bool },
        /// The answer.
        KeyIs { key: KeyMark, question: u64, answer: KeyAnswer, job: Option<Box<JobImage<'a>>> },
    }
    from_core -> Message<'a> {
        later => extension::pack(&later).map_or_else(|| wrap(&later), Convert::convert),
    }
}

/// The first byte of the row of a wrapped message.
const WRAPPED: u8 = u8::MAX;
/// The time from which the spans of a wrapped message count.
const EPOCH: UnixMillis = UnixMillis(0);

fn wrap(message: &CoreMessage<'_>) -> Message<'static> {
    let mut row = vec![WRAPPED];
    batch::encode(message, Features::ALL, EPOCH, &mut row);
    let whole = message.durability() != Durability::Immediate;
    Message::Kept { question: CARRIER, whole, jobs: vec![(JobId::from_bytes([0; 24]), row)] }
}

impl<'a> Message<'a> {
    /// The message of the core that has the same bytes on the wire.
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

    /// Shows the messages of the core that this one stands for.
    pub(super) fn for_each_core(self, mut see: impl FnMut(CoreMessage<'_>)) {
        match self.into_wire() {
            CoreMessage::Kept { question: CARRIER, jobs, .. } => {
                let mut rows = jobs.iter().map(|(job, row)| (*job, &row[..]));
                std::iter::from_fn(|| extension::unpack(&mut rows)).for_each(see);
            }
            message => see(message),
        }
    }
}

impl Message<'_> {
    /// A copy that borrows nothing.
    pub fn to_static(&self) -> Message<'static> {
        let message: CoreMessage<'_> = self.clone().convert();
        message.to_static().convert()
    }

    /// Puts the bytes of these reads into the jobs that they belong to. The reads are in the order of the jobs.
    pub fn fill_bodies(&mut self, reads: &[PendingBody]) {
        let mut message = std::mem::replace(self, Message::LostJobs).into_wire();
        message.fill_bodies(reads);
        *self = message.convert();
    }
}

/// These methods are `const`, so they cannot convert the message and ask the core.
macro_rules! kinds {
    ($($needs:expr => $($variant:ident $name:literal),+;)+) => {
        impl Message<'_> {
            /// The feature without which a peer does not know such a message; none for those of RC1.
            pub const fn needs(&self) -> Option<Features> {
                match self {
                    Message::Notice { .. } => None,
                    $($(Message::$variant { .. })|+ => $needs,)+
                }
            }

            /// The name in the protocol, for people.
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
    Some(Features::BATCH.and(Features::DISK)) =>
        SyncJob "SYNCJOB";
    Some(Features::BATCH.and(Features::LOSSES)) =>
        LostJobs "LOSTJOBS";
    Some(Features::BATCH.and(Features::MATCHES)) =>
        Match "MATCH";
    Some(Features::BATCH.and(Features::KEYS)) =>
        AskKey "ASKKEY", KeyIs "KEYIS", Group "GROUP";
    Some(Features::BATCH.and(Features::SKIPS)) =>
        ReplJobs "REPLJOBS", GotJobs "GOTJOBS", AskNames "ASKNAMES", Names "NAMES", AskKept "ASKKEPT",
        Kept "KEPT", HeldBack "HELDBACK", PolicyDigests "POLICYDIGESTS", Policies "POLICIES",
        AskFigures "ASKFIGURES", Figures "FIGURES", AskPiece "ASKPIECE", Piece "PIECE", Order "ORDER",
        OrderDone "ORDERDONE", Cancelled "CANCELLED", NeedMatches "NEEDMATCHES", Commit "COMMIT",
        TakeJobs "TAKEJOBS", LackJobs "LACKJOBS", Trace "TRACE", AskEnd "ASKEND";
}

impl FrameWriter {
    /// Puts a message behind the others. False if the peer does not know such messages, and nothing was done.
    ///
    /// `now` is the time of sending, for what is told as time left. Jobs of a YOURJOBS that are too many or too long
    /// for one message go in several; there must be one.
    pub fn push(&mut self, header: &Header, message: &Message<'_>, now: UnixMillis) -> bool {
        self.push_message(header, &message.clone().into_wire(), now)
    }
}

/// Reads one frame, as [`FrameReader`](crate::bus::FrameReader) cut it; queue names and bodies stay where they are.
///
/// Looks at the length first, then at the version, the checksum if there is one, the type and the sender. Whether the
/// sender is known, and may say this, is not asked here.
pub fn decode(frame: &[u8], now: UnixMillis) -> Result<(Header, Messages<'_>), BusError> {
    internal::decode(frame, now).map(|(header, messages)| (header, Messages { core: messages.packed() }))
}

/// The messages of a frame, in the order in which they were said: one, or those of a batch.
///
/// Errors come from batches alone, and do not close the link. After one there are no more, unless the faulty message
/// had its length in front.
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
