//! The messages of the bus as values. What they mean for a job or for membership is the engine's business.

use std::borrow::Cow;
use std::net::IpAddr;

use super::header::Features;
use super::nodes_conf::NodeFlags;
use super::words::{GroupWord, KeyAnswer, Matching, Sibling};
use crate::types::{
    Ctime, Extras, JobId, JobImage, JobSearch, KeyMark, Millis, NodeId, Piece, PolicyRow, QueueFigures,
    Span32,
};

/// Most jobs that one NEEDJOBS asks for and one YOURJOBS brings: 100.
///
/// An RC1 node that is asked for more writes past the end of an array.
pub const MAX_JOBS: u32 = 100;

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// "Are you there?" Answered with PONG on the same link.
    Ping {
        /// What the sender thinks of others.
        gossip: Vec<Gossip>,
    },
    /// "I am." The only message that goes back on the link of another.
    Pong {
        /// What the sender thinks of others.
        gossip: Vec<Gossip>,
    },
    /// A PING from a node that wants to be a member.
    Meet {
        /// What the sender thinks of others.
        gossip: Vec<Gossip>,
    },
    /// A node is failing by majority.
    Fail {
        /// The node.
        node: NodeId,
    },
    /// "Keep a copy of this job."
    ReplJob {
        /// The job.
        job: JobImage<'a>,
        /// Whether the receiver shall not confirm.
        no_reply: bool,
    },
    /// "Keep copies of all these jobs, or of none." Only for peers with [`Features::SKIPS`](super::Features::SKIPS); others get
    /// a REPLJOB for each.
    ReplJobs {
        /// The first of them.
        first: Box<JobImage<'a>>,
        /// The others.
        others: Vec<Sibling<'a>>,
    },
    /// "I keep copies of these jobs", which came with one message.
    GotJobs {
        /// The jobs.
        jobs: Vec<JobId>,
    },
    /// "Which jobs of this queue that are over have you kept?"
    AskKept {
        /// The question, as its answer names it.
        question: u64,
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// Created then or later.
        from: Ctime,
        /// Created then or earlier.
        to: Ctime,
        /// About how many.
        count: u32,
        /// Which attributes they have, as a filter; empty for any.
        filter: Cow<'a, [u8]>,
    },
    /// The answer.
    Kept {
        /// To which question.
        question: u64,
        /// Whether there are no more behind these.
        whole: bool,
        /// The jobs in order of creation, and what was kept of each.
        jobs: Vec<(JobId, Vec<u8>)>,
    },
    /// "In which queues whose names begin so do jobs wait?" No answer means none.
    AskNames {
        /// What the names begin with.
        prefix: Cow<'a, [u8]>,
    },
    /// The answer.
    Names {
        /// What the names begin with.
        prefix: Cow<'a, [u8]>,
        /// The queues.
        names: Vec<Box<[u8]>>,
    },
    /// Something about a job that both may know, by its ID alone.
    Notice {
        /// The job.
        job: JobId,
        /// What about it.
        notice: Notice,
    },
    /// "I have hungry clients."
    NeedJobs {
        /// Their queue.
        queue: Cow<'a, [u8]>,
        /// How many jobs are wanted; 1 to [`MAX_JOBS`] on the wire, whatever stands here.
        count: u32,
    },
    /// "Here are some jobs for your clients."
    YourJobs {
        /// The jobs, at least one; [`MAX_JOBS`] at most are sent in one message, the others in more.
        jobs: Vec<JobImage<'a>>,
    },
    /// "Pause this queue", or go on with it.
    Pause {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// Whether new jobs are refused.
        input: bool,
        /// Whether jobs are not handed out.
        output: bool,
    },
    /// "These nodes may hold this job, too." Only for peers with [`Features::BATCH`](super::Features::BATCH).
    Holders {
        /// The job.
        job: JobId,
        /// The nodes, the sender among them or not.
        nodes: Cow<'a, [NodeId]>,
    },
    /// "Jobs wait here in this queue, for which you asked in vain." Only for peers with
    /// [`Features::BATCH`](super::Features::BATCH).
    HaveJobs {
        /// The queue.
        queue: Cow<'a, [u8]>,
    },
    /// "Keep a copy of this job, and confirm it when it is on your disk." Only for peers with
    /// [`Features::DISK`](super::Features::DISK).
    SyncJob {
        /// The job.
        job: JobImage<'a>,
    },
    /// "I have lost records: tell me which jobs I am to hold." Only for peers with
    /// [`Features::LOSSES`](super::Features::LOSSES).
    LostJobs,
    /// "A worker could not do this job: do not queue it before so much time has passed." Only for peers with
    /// [`Features::SKIPS`](super::Features::SKIPS).
    HeldBack {
        /// The job.
        job: JobId,
        /// How long after reception.
        pause: Millis,
        /// The sender's counters.
        totals: Totals,
    },
    /// What the sender knows of the policies of queues, as digests: one of everything, or, in answer to one that differs, one
    /// for each part of them.
    PolicyDigests {
        /// The digests.
        digests: Vec<u64>,
    },
    /// Policies of queues.
    Policies {
        /// One value each. The receiver keeps those that are later than its own.
        rows: Vec<PolicyRow>,
    },
    /// "What do you know about this queue?", or about the next ones in an order that all nodes compute alike.
    AskFigures {
        /// The question, as its answer names it.
        question: u64,
        /// The queue; `None` asks for several.
        queue: Option<Cow<'a, [u8]>>,
        /// The place in the order behind which they are.
        after: u64,
        /// How many.
        count: u32,
    },
    /// The answer.
    Figures {
        /// To which question.
        question: u64,
        /// Whether there are no more behind these.
        whole: bool,
        /// The queues, in order.
        queues: Vec<QueueFigures>,
    },
    /// "Tell me a piece of what you know", for whoever looks at the whole cluster.
    AskPiece {
        /// The question, as its answer names it.
        question: u64,
        /// Where the last piece has ended; 0 begins.
        cursor: u64,
        /// The jobs that are looked for; `None` asks for all queues.
        search: Option<Box<JobSearch<'a>>>,
    },
    /// The answer.
    Piece {
        /// To which question.
        question: u64,
        /// What was found.
        piece: Box<Piece<'a>>,
    },
    /// "Do this to all jobs that the search finds at your place", for a client of the sender.
    Order {
        /// The order, as the answer names it.
        number: u64,
        /// Whether the jobs end; else they are queued now.
        ends: bool,
        /// Which jobs.
        search: Box<JobSearch<'a>>,
    },
    /// The answer.
    OrderDone {
        /// Which order.
        number: u64,
        /// How many jobs there were.
        jobs: u64,
    },
    /// An operator has ended these jobs. Their acknowledgement comes apart; this is for workers who ask.
    Cancelled {
        /// The jobs.
        jobs: Vec<JobId>,
    },
    /// Where the jobs and the workers of a queue are. Only for peers with
    /// [`Features::MATCHES`](super::Features::MATCHES).
    Match {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// What about it.
        word: Matching,
    },
    /// "This job has ended thus", or, without extras, "I know this job, and it is not over."
    Trace {
        /// The job.
        job: JobId,
        /// How much longer the sender keeps its trace.
        left: Millis,
        /// Reason, time and result.
        extras: Extras<'a>,
    },
    /// A question or an answer about a group. Only for peers with [`Features::KEYS`](super::Features::KEYS).
    Group(Box<GroupWord>),
    /// "Send me the waiting jobs that this filter lets pass", for MOVE.
    NeedMatches {
        /// Their queue.
        queue: Box<[u8]>,
        /// The text of the filter; empty for all jobs.
        filter: Box<[u8]>,
    },
    /// "Queue those of these jobs that are prepared": the sender holds none of them.
    Commit {
        /// The jobs.
        jobs: Vec<JobId>,
    },
    /// "Queue these jobs for your workers": YOURJOBS for a node that has their copies.
    TakeJobs {
        /// The jobs, in the order of their queue.
        jobs: Vec<JobId>,
    },
    /// "Send these jobs whole": the answer to TAKEJOBS of a node that has lost its copies.
    LackJobs {
        /// The jobs.
        jobs: Vec<JobId>,
    },
    /// "How did this job end?"
    AskEnd {
        /// The job.
        job: JobId,
    },
    /// "Do you know the job that has this key?" Only for peers with [`Features::KEYS`](super::Features::KEYS).
    AskKey {
        /// The key.
        key: KeyMark,
        /// The question, as its answer names it.
        question: u64,
        /// The ID that the job would get if it were added now.
        job: JobId,
        /// Whether the sender is about to add it. Else it only wants to see it.
        adds: bool,
    },
    /// The answer.
    KeyIs {
        /// The key.
        key: KeyMark,
        /// To which question.
        question: u64,
        /// What the sender knows.
        answer: KeyAnswer,
        /// The job, for one who only wants to see it.
        job: Option<Box<JobImage<'a>>>,
    },
}

/// What nodes tell each other about a job by its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Notice {
    /// "I keep a copy."
    GotJob,
    /// "Put this job, of which you keep a copy, into its queue."
    Enqueue {
        /// How long after reception.
        delay: Span32,
    },
    /// "I have put this job into its queue."
    Queued {
        /// What the receiver shall count.
        counts: Counts,
        /// The sender's counters after counting, which only peers with
        /// [`Features::BATCH`](super::Features::BATCH) tell each other.
        totals: Option<Totals>,
    },
    /// "This job is acknowledged."
    SetAck {
        /// How many nodes may have the job, as far as the sender knows; 0 if it does not know the job.
        nodes_known: u32,
        /// A sum over the IDs of those nodes ([`holders_digest`]); 0 if the peer cannot tell.
        digest: u32,
        /// Whether a worker has done the job. RC1 and version 0.1.0 do not tell.
        done: bool,
    },
    /// "I am about to put this job into its queue."
    WillQueue,
    /// "I know that this job is acknowledged."
    GotAck {
        /// Whether the sender knew the job, or another acknowledgement of it.
        known: bool,
    },
    /// "Forget this job."
    DelJob,
    /// "A worker here still works on this job."
    Working,
}

/// A job's counters, which only grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Totals {
    /// How often a worker gave it back.
    pub nacks: u16,
    /// How often it was queued again otherwise.
    pub additional_deliveries: u16,
}

/// A number that two nodes with the same list of holders share, in whatever order they keep it, and that two with
/// different lists hardly ever share; never 0.
pub fn holders_digest(nodes: impl Iterator<Item = NodeId>) -> u32 {
    let sum = nodes.fold(0_u32, |sum, node| {
        let [a, b, c, d, ..] = *node.bytes();
        // Random IDs make their first bytes random; multiplying keeps two equal ones from cancelling out.
        sum.wrapping_add(u32::from_be_bytes([a, b, c, d]).wrapping_mul(0x9e37_79b1) | 1)
    });
    sum.max(1)
}

/// What the sender of a PING, PONG or MEET thinks of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gossip {
    /// The other node.
    pub node: NodeId,
    /// When the ping was sent that it has not answered: low 32 bits of the milliseconds, 0 if there is none.
    /// Nobody decides anything by it.
    pub ping_sent: u32,
    /// When its last pong came: low 32 bits of the milliseconds.
    pub pong_received: u32,
    /// Its address; `None` if there is none, or none that can be read.
    pub ip: Option<IpAddr>,
    /// Its client port.
    pub port: u16,
    /// Its bus port, if it announced another than 10000 above the client port. RC1 does not relay it.
    pub bus_port: Option<u16>,
    /// Its state.
    pub flags: NodeFlags,
}

/// What a QUEUED makes its receivers count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Counts {
    /// A worker gave the job back.
    pub nack: bool,
    /// The job is delivered once more, for another reason.
    pub delivery: bool,
}

impl Counts {
    /// Nothing to count.
    pub const NONE: Counts = Counts { nack: false, delivery: false };
    /// A NACK.
    pub const NACK: Counts = Counts { nack: true, delivery: false };
    /// Any other repeated queueing.
    pub const DELIVERY: Counts = Counts { nack: false, delivery: true };
}

mod bodies;
pub(super) mod kind;

/// The highest type of a frame.
pub(super) const LAST_TYPE: u16 = kind::BATCH;

/// Flags of messages; docs/internals/protocol/bus.md, "Messages".
pub(super) mod flag {
    pub(in crate::bus) const NOREPLY: u8 = 1;
    pub(in crate::bus) const INCR_NACKS: u8 = 2;
    pub(in crate::bus) const INCR_DELIV: u8 = 4;
}

/// Bits of PAUSE.
pub(super) const PAUSE_INPUT: u32 = 1;
pub(super) const PAUSE_OUTPUT: u32 = 2;

/// Length of a gossip entry.
pub(super) const GOSSIP_LEN: usize = 104;
/// Length of an address in a header or a gossip entry, with the zero byte that must end it.
pub(super) const IP_LEN: usize = 46;

impl Message<'_> {
    /// A copy that borrows nothing.
    pub fn to_static(&self) -> Message<'static> {
        match self {
            Message::Ping { gossip } => Message::Ping { gossip: gossip.clone() },
            Message::Pong { gossip } => Message::Pong { gossip: gossip.clone() },
            Message::Meet { gossip } => Message::Meet { gossip: gossip.clone() },
            Message::Fail { node } => Message::Fail { node: *node },
            &Message::ReplJob { ref job, no_reply } => Message::ReplJob { job: job.to_static(), no_reply },
            Message::ReplJobs { first, others } => Message::ReplJobs {
                first: Box::new(first.to_static()),
                others: others.iter().map(Sibling::to_static).collect(),
            },
            Message::GotJobs { jobs } => Message::GotJobs { jobs: jobs.clone() },
            Message::AskNames { prefix } => Message::AskNames { prefix: prefix.to_vec().into() },
            Message::Names { prefix, names } => {
                Message::Names { prefix: prefix.to_vec().into(), names: names.clone() }
            }
            Message::AskKept { question, queue, from, to, count, filter } => {
                let (queue, filter) = (queue.to_vec().into(), filter.to_vec().into());
                Message::AskKept { question: *question, queue, from: *from, to: *to, count: *count, filter }
            }
            &Message::Kept { question, whole, ref jobs } => {
                Message::Kept { question, whole, jobs: jobs.clone() }
            }
            Message::Notice { job, notice } => Message::Notice { job: *job, notice: *notice },
            Message::NeedJobs { queue, count } => {
                Message::NeedJobs { queue: queue.to_vec().into(), count: *count }
            }
            Message::YourJobs { jobs } => {
                Message::YourJobs { jobs: jobs.iter().map(JobImage::to_static).collect() }
            }
            Message::Pause { queue, input, output } => {
                Message::Pause { queue: queue.to_vec().into(), input: *input, output: *output }
            }
            Message::Holders { job, nodes } => Message::Holders { job: *job, nodes: nodes.to_vec().into() },
            Message::HaveJobs { queue } => Message::HaveJobs { queue: queue.to_vec().into() },
            Message::SyncJob { job } => Message::SyncJob { job: job.to_static() },
            Message::LostJobs => Message::LostJobs,
            Message::Trace { job, left, extras } => {
                Message::Trace { job: *job, left: *left, extras: extras.to_static() }
            }
            Message::AskEnd { job } => Message::AskEnd { job: *job },
            Message::Group(word) => Message::Group(word.clone()),
            Message::Commit { jobs } => Message::Commit { jobs: jobs.clone() },
            Message::TakeJobs { jobs } => Message::TakeJobs { jobs: jobs.clone() },
            Message::LackJobs { jobs } => Message::LackJobs { jobs: jobs.clone() },
            Message::NeedMatches { queue, filter } => {
                Message::NeedMatches { queue: queue.clone(), filter: filter.clone() }
            }
            &Message::AskKey { key, question, job, adds } => Message::AskKey { key, question, job, adds },
            &Message::KeyIs { key, question, answer, ref job } => {
                Message::KeyIs { key, question, answer, job: job.as_ref().map(|job| job.to_static().into()) }
            }
            &Message::HeldBack { job, pause, totals } => Message::HeldBack { job, pause, totals },
            Message::PolicyDigests { digests } => Message::PolicyDigests { digests: digests.clone() },
            Message::Policies { rows } => Message::Policies { rows: rows.clone() },
            Message::Cancelled { jobs } => Message::Cancelled { jobs: jobs.clone() },
            Message::Match { queue, word } => Message::Match { queue: queue.to_vec().into(), word: *word },
            other => other.overview_to_static(),
        }
    }

    /// The same for the messages that serve whoever looks at all nodes, or gives orders to all.
    fn overview_to_static(&self) -> Message<'static> {
        match self {
            Message::AskFigures { question, queue, after, count } => {
                let queue = queue.as_ref().map(|queue| queue.to_vec().into());
                Message::AskFigures { question: *question, queue, after: *after, count: *count }
            }
            Message::Figures { question, whole, queues } => {
                Message::Figures { question: *question, whole: *whole, queues: queues.clone() }
            }
            Message::AskPiece { question, cursor, search } => {
                let search = search.as_ref().map(|search| Box::new(search.to_static()));
                Message::AskPiece { question: *question, cursor: *cursor, search }
            }
            Message::Piece { question, piece } => {
                Message::Piece { question: *question, piece: Box::new(piece.to_static()) }
            }
            Message::Order { number, ends, search } => {
                Message::Order { number: *number, ends: *ends, search: Box::new(search.to_static()) }
            }
            Message::OrderDone { number, jobs } => Message::OrderDone { number: *number, jobs: *jobs },
            other => unreachable!("to_static copies {} itself", other.name()),
        }
    }

    /// The feature without which a peer does not know such a message; none for those of RC1.
    pub const fn needs(&self) -> Option<Features> {
        match self {
            Message::Holders { .. } | Message::HaveJobs { .. } => Some(Features::BATCH),
            Message::SyncJob { .. } => Some(Features::BATCH.and(Features::DISK)),
            Message::LostJobs => Some(Features::BATCH.and(Features::LOSSES)),
            Message::ReplJobs { .. }
            | Message::GotJobs { .. }
            | Message::AskNames { .. }
            | Message::Names { .. }
            | Message::AskKept { .. }
            | Message::Kept { .. }
            | Message::HeldBack { .. }
            | Message::PolicyDigests { .. }
            | Message::Policies { .. }
            | Message::AskFigures { .. }
            | Message::Figures { .. }
            | Message::AskPiece { .. }
            | Message::Piece { .. }
            | Message::Order { .. }
            | Message::OrderDone { .. }
            | Message::Cancelled { .. }
            | Message::NeedMatches { .. }
            | Message::Commit { .. }
            | Message::TakeJobs { .. }
            | Message::LackJobs { .. }
            | Message::Trace { .. }
            | Message::AskEnd { .. } => Some(Features::BATCH.and(Features::SKIPS)),
            Message::Match { .. } => Some(Features::BATCH.and(Features::MATCHES)),
            Message::AskKey { .. } | Message::KeyIs { .. } | Message::Group(_) => {
                Some(Features::BATCH.and(Features::KEYS))
            }
            _ => None,
        }
    }

    /// The name in the protocol, for people.
    pub const fn name(&self) -> &'static str {
        match self {
            Message::Ping { .. } => "PING",
            Message::Pong { .. } => "PONG",
            Message::Meet { .. } => "MEET",
            Message::Fail { .. } => "FAIL",
            Message::ReplJob { .. } => "REPLJOB",
            Message::ReplJobs { .. } => "REPLJOBS",
            Message::GotJobs { .. } => "GOTJOBS",
            Message::AskNames { .. } => "ASKNAMES",
            Message::Names { .. } => "NAMES",
            Message::AskKept { .. } => "ASKKEPT",
            Message::Kept { .. } => "KEPT",
            Message::Notice { notice, .. } => notice.name(),
            Message::NeedJobs { .. } => "NEEDJOBS",
            Message::YourJobs { .. } => "YOURJOBS",
            Message::Pause { .. } => "PAUSE",
            Message::Holders { .. } => "HOLDERS",
            Message::HaveJobs { .. } => "HAVEJOBS",
            Message::SyncJob { .. } => "SYNCJOB",
            Message::LostJobs => "LOSTJOBS",
            Message::Trace { .. } => "TRACE",
            Message::AskEnd { .. } => "ASKEND",
            Message::AskKey { .. } => "ASKKEY",
            Message::KeyIs { .. } => "KEYIS",
            Message::HeldBack { .. } => "HELDBACK",
            Message::PolicyDigests { .. } => "POLICYDIGESTS",
            Message::Policies { .. } => "POLICIES",
            Message::Cancelled { .. } => "CANCELLED",
            Message::Match { .. } => "MATCH",
            Message::AskFigures { .. } => "ASKFIGURES",
            Message::Figures { .. } => "FIGURES",
            Message::AskPiece { .. } => "ASKPIECE",
            Message::Piece { .. } => "PIECE",
            Message::Order { .. } => "ORDER",
            Message::OrderDone { .. } => "ORDERDONE",
            Message::Group(_) => "GROUP",
            Message::NeedMatches { .. } => "NEEDMATCHES",
            Message::Commit { .. } => "COMMIT",
            Message::TakeJobs { .. } => "TAKEJOBS",
            Message::LackJobs { .. } => "LACKJOBS",
        }
    }
}

impl Notice {
    /// The name in the protocol, for people.
    pub const fn name(&self) -> &'static str {
        match self {
            Notice::GotJob => "GOTJOB",
            Notice::Enqueue { .. } => "ENQUEUE",
            Notice::Queued { .. } => "QUEUED",
            Notice::SetAck { .. } => "SETACK",
            Notice::WillQueue => "WILLQUEUE",
            Notice::GotAck { .. } => "GOTACK",
            Notice::DelJob => "DELJOB",
            Notice::Working => "WORKING",
        }
    }
}
