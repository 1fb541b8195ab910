//! Every kind of message: its fields, and behind `=` its name, the features that a peer needs for it, and its durability rule.

use std::borrow::Cow;

use super::Durability::{self, AfterLog, AfterLogAndNodeTable, Immediate};
use super::to_static::ToStatic;
use super::{Gossip, Notice, Totals};
use crate::bus::header::Features;
use crate::bus::ownership::{Bid, End, EndRange, JobReport};
use crate::bus::words::{GroupWord, KeyAnswer, Matching, Sibling};
use crate::types::{
    Ctime, EndReason, Extras, HybridClock, JobId, JobImage, JobSearch, KeyMark, Millis, NodeId, Piece,
    PolicyRow, QueueFigures,
};

const RC1: Option<Features> = None;
const BATCH: Option<Features> = Some(Features::BATCH);
const DISK: Option<Features> = Some(Features::BATCH.and(Features::DISK));
const LOSSES: Option<Features> = Some(Features::BATCH.and(Features::LOSSES));
const SKIPS: Option<Features> = Some(Features::BATCH.and(Features::SKIPS));
const MATCHES: Option<Features> = Some(Features::BATCH.and(Features::MATCHES));
const KEYS: Option<Features> = Some(Features::BATCH.and(Features::KEYS));
const EXTENSIONS: Option<Features> = Some(Features::BATCH.and(Features::SKIPS).and(Features::EXTENSIONS));
const OWNERSHIP: Option<Features> = Some(Features::BATCH.and(Features::SKIPS).and(Features::OWNERSHIP));

const SILENCE: Option<Features> = Some(Features::BATCH.and(Features::SKIPS).and(Features::SILENCE));
macro_rules! messages {
    ($(
        $(#[$doc:meta])* $variant:ident
        $(($value:ident: $value_type:ty))?
        $({ $($(#[$field_doc:meta])* $field:ident: $type:ty,)+ })?
        = $name:expr, $needs:expr, $durability:expr;
    )+) => {
        /// One message.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Message<'a> {
            $($(#[$doc])* $variant $(($value_type))? $({ $($(#[$field_doc])* $field: $type,)+ })?,)+
        }

        #[allow(unused_variables, reason = "a row may use its fields")]
        impl Message<'_> {
            /// The name in the protocol, for people.
            pub const fn name(&self) -> &'static str {
                match self { $(Message::$variant { $($($field,)+)? .. } => $name,)+ }
            }

            /// The features without which a peer does not know such a message; none for those of RC1.
            pub const fn needs(&self) -> Option<Features> {
                match self { $(Message::$variant { .. } => $needs,)+ }
            }

            /// What must be stored before the message leaves.
            #[inline]
            pub fn durability(&self) -> Durability {
                match self { $(Message::$variant { $($($field,)+)? .. } => $durability,)+ }
            }

            /// A copy that borrows nothing.
            pub fn to_static(&self) -> Message<'static> {
                match self {
                    $(Message::$variant $(($value))? $({ $($field,)+ })? => {
                        Message::$variant $((ToStatic::to_static($value)))? $({ $($field: ToStatic::to_static($field),)+ })?
                    })+
                }
            }
        }
    };
}

messages! {
    /// "Are you there?" Answered with PONG on the same link.
    Ping {
        /// What the sender thinks of others.
        gossip: Vec<Gossip>,
    } = "PING", RC1, Immediate;
    /// "I am." The only message that goes back on the link of another.
    Pong {
        /// What the sender thinks of others.
        gossip: Vec<Gossip>,
    } = "PONG", RC1, Immediate;
    /// A PING from a node that wants to be a member.
    Meet {
        /// What the sender thinks of others.
        gossip: Vec<Gossip>,
    } = "MEET", RC1, Immediate;
    /// A node is failing by majority.
    Fail {
        /// The node.
        node: NodeId,
    } = "FAIL", RC1, Immediate;
    /// "Keep a copy of this job."
    ReplJob {
        /// The job.
        job: JobImage<'a>,
        /// Whether the receiver shall not confirm.
        no_reply: bool,
    } = "REPLJOB", RC1, Immediate;
    /// "Keep copies of all these jobs, or of none." Older peers get a REPLJOB for each.
    ReplJobs {
        /// The first of them.
        first: Box<JobImage<'a>>,
        /// The others.
        others: Vec<Sibling<'a>>,
    } = "REPLJOBS", SKIPS, Immediate;
    /// "I keep copies of these jobs", which came with one message.
    GotJobs {
        /// The jobs.
        jobs: Vec<JobId>,
    } = "GOTJOBS", SKIPS, AfterLog;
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
    } = "ASKKEPT", SKIPS, Immediate;
    /// The answer.
    Kept {
        /// To which question.
        question: u64,
        /// Whether there are no more behind these.
        whole: bool,
        /// The jobs in order of creation, and what was kept of each.
        jobs: Vec<(JobId, Vec<u8>)>,
    } = "KEPT", SKIPS, Immediate;
    /// "In which queues whose names begin so do jobs wait?" No answer means none.
    AskNames {
        /// What the names begin with.
        prefix: Cow<'a, [u8]>,
    } = "ASKNAMES", SKIPS, Immediate;
    /// The answer.
    Names {
        /// What the names begin with.
        prefix: Cow<'a, [u8]>,
        /// The queues.
        names: Vec<Box<[u8]>>,
    } = "NAMES", SKIPS, Immediate;
    /// Something about a job that both may know, by its ID alone.
    Notice {
        /// The job.
        job: JobId,
        /// What about it.
        notice: Notice,
    } = notice.name(), RC1, notice.durability(job);
    /// "I have hungry clients."
    NeedJobs {
        /// Their queue.
        queue: Cow<'a, [u8]>,
        /// How many jobs are wanted; 1 to [`MAX_JOBS`] on the wire, whatever stands here.
        count: u32,
    } = "NEEDJOBS", RC1, Immediate;
    /// "Here are some jobs for your clients."
    YourJobs {
        /// The jobs, at least one; [`MAX_JOBS`] at most are sent in one message, the others in more.
        jobs: Vec<JobImage<'a>>,
    } = "YOURJOBS", RC1, AfterLog;
    /// "Pause this queue", or go on with it.
    Pause {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// Whether new jobs are refused.
        input: bool,
        /// Whether jobs are not handed out.
        output: bool,
    } = "PAUSE", RC1, Immediate;
    /// "These nodes may hold this job, too."
    Holders {
        /// The job.
        job: JobId,
        /// The nodes, the sender among them or not.
        nodes: Cow<'a, [NodeId]>,
    } = "HOLDERS", BATCH, Immediate;
    /// "Jobs wait here in this queue, for which you asked in vain."
    HaveJobs {
        /// The queue.
        queue: Cow<'a, [u8]>,
    } = "HAVEJOBS", BATCH, Immediate;
    /// "Keep a copy of this job, and confirm it when it is on your disk."
    SyncJob {
        /// The job.
        job: JobImage<'a>,
    } = "SYNCJOB", DISK, Immediate;
    /// "I have lost records: tell me which jobs I am to hold."
    LostJobs = "LOSTJOBS", LOSSES, Immediate;
    /// "A worker could not do this job: do not queue it before so much time has passed."
    HeldBack {
        /// The job.
        job: JobId,
        /// How long after reception.
        pause: Millis,
        /// The sender's counters.
        totals: Totals,
    } = "HELDBACK", SKIPS, Immediate;
    /// What the sender knows of the policies of queues, as digests: one of everything, or, in answer to one that differs, one
    /// for each part of them.
    PolicyDigests {
        /// The digests.
        digests: Vec<u64>,
    } = "POLICYDIGESTS", SKIPS, Immediate;
    /// Policies of queues.
    Policies {
        /// One value each. The receiver keeps those that are later than its own.
        rows: Vec<PolicyRow>,
    } = "POLICIES", SKIPS, Immediate;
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
    } = "ASKFIGURES", SKIPS, Immediate;
    /// The answer.
    Figures {
        /// To which question.
        question: u64,
        /// Whether there are no more behind these.
        whole: bool,
        /// The queues, in order.
        queues: Vec<QueueFigures>,
    } = "FIGURES", SKIPS, Immediate;
    /// "Tell me a piece of what you know", for whoever looks at the whole cluster.
    AskPiece {
        /// The question, as its answer names it.
        question: u64,
        /// Where the last piece has ended; 0 begins.
        cursor: u64,
        /// The jobs that are looked for; `None` asks for all queues.
        search: Option<Box<JobSearch<'a>>>,
    } = "ASKPIECE", SKIPS, Immediate;
    /// The answer.
    Piece {
        /// To which question.
        question: u64,
        /// What was found.
        piece: Box<Piece<'a>>,
    } = "PIECE", SKIPS, Immediate;
    /// "Do this to all jobs that the search finds at your place", for a client of the sender.
    Order {
        /// The order, as the answer names it.
        number: u64,
        /// Whether the jobs end; else they are queued now.
        ends: bool,
        /// Which jobs.
        search: Box<JobSearch<'a>>,
    } = "ORDER", SKIPS, Immediate;
    /// The answer.
    OrderDone {
        /// Which order.
        number: u64,
        /// How many jobs there were.
        jobs: u64,
    } = "ORDERDONE", SKIPS, Immediate;
    /// An operator has ended these jobs. Their acknowledgement comes apart; this is for workers who ask.
    Cancelled {
        /// The jobs.
        jobs: Vec<JobId>,
    } = "CANCELLED", SKIPS, Immediate;
    /// Where the jobs and the workers of a queue are.
    Match {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// What about it.
        word: Matching,
    } = "MATCH", MATCHES, Immediate;
    /// "This job has ended thus", or, without extras, "I know this job, and it is not over."
    Trace {
        /// The job.
        job: JobId,
        /// How much longer the sender keeps its trace.
        left: Millis,
        /// Reason, time and result.
        extras: Extras<'a>,
    } = "TRACE", SKIPS, Immediate;
    /// A question or an answer about a group.
    Group(word: Box<GroupWord>) = "GROUP", KEYS, AfterLog;
    /// "Send me the waiting jobs that this filter lets pass", for MOVE.
    NeedMatches {
        /// Their queue.
        queue: Box<[u8]>,
        /// The text of the filter; empty for all jobs.
        filter: Box<[u8]>,
    } = "NEEDMATCHES", SKIPS, Immediate;
    /// "Queue those of these jobs that are prepared": the sender holds none of them.
    Commit {
        /// The jobs.
        jobs: Vec<JobId>,
    } = "COMMIT", SKIPS, Immediate;
    /// "Queue these jobs for your workers": YOURJOBS for a node that has their copies.
    TakeJobs {
        /// The jobs, in the order of their queue.
        jobs: Vec<JobId>,
    } = "TAKEJOBS", SKIPS, Immediate;
    /// "I have no replicas of these jobs." A node of 0.2 or 0.3 that has sent TAKEJOBS then sends them whole.
    LackJobs {
        /// The jobs.
        jobs: Vec<JobId>,
    } = "LACKJOBS", SKIPS, Immediate;
    /// "How did this job end?"
    AskEnd {
        /// The job.
        job: JobId,
    } = "ASKEND", SKIPS, Immediate;
    /// "Do you know the job that has this key?"
    AskKey {
        /// The key.
        key: KeyMark,
        /// The question, as its answer names it.
        question: u64,
        /// The ID that the job would get if it were added now.
        job: JobId,
        /// Whether the sender is about to add it. Else it only wants to see it.
        adds: bool,
    } = "ASKKEY", KEYS, Immediate;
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
    } = "KEYIS", KEYS, AfterLog;
    /// A delivery has failed.
    Failures {
        /// The job.
        job: JobId,
        /// The extras that record failures.
        extras: Extras<'a>,
    } = "FAILURES", EXTENSIONS, Immediate;
    /// A worker has leased the job for longer than its retry time.
    Lease {
        /// The job.
        job: JobId,
        /// For how long.
        left: Millis,
    } = "LEASE", EXTENSIONS, Immediate;
    /// The sender has just sent the job to the queue of another node.
    InTransit {
        /// The job.
        job: JobId,
    } = "INTRANSIT", EXTENSIONS, Immediate;
    /// WORKING … PROGRESS.
    Progress {
        /// The job.
        job: JobId,
        /// How many attempts came before this one.
        earlier_attempts: u64,
        /// What the worker reports.
        text: Vec<u8>,
    } = "PROGRESS", EXTENSIONS, Immediate;
    /// The job is about to end.
    Ended {
        /// The job.
        job: JobId,
        /// Why.
        reason: EndReason,
    } = "ENDED", EXTENSIONS, Immediate;
    /// The receiver is to keep this outcome.
    Outcome {
        /// The job.
        job: JobId,
        /// For how long.
        left: Millis,
        /// The outcome.
        extras: Extras<'a>,
    } = "OUTCOME", EXTENSIONS, Immediate;
    /// The sender has stored the outcome.
    OutcomeStored {
        /// The job.
        job: JobId,
        /// False if it had it already.
        is_new: bool,
    } = "OUTCOMESTORED", EXTENSIONS, AfterLogAndNodeTable;
    /// A worker's command with a token, from a node that does not hold the job.
    Forward {
        /// The job.
        job: JobId,
        /// The request ID.
        request: u64,
        /// The command.
        command: Extras<'a>,
    } = "FORWARD", EXTENSIONS, Immediate;
    /// The result of a forwarded command.
    Forwarded {
        /// The job.
        job: JobId,
        /// The request ID.
        request: u64,
        /// Empty from a node that did not run it.
        result: Extras<'a>,
    } = "FORWARDED", EXTENSIONS, AfterLogAndNodeTable;
    /// A node that has just joined or restarted asks for a reply.
    Probe {
        /// Whether the sender has asked for the policies before.
        follows_policies: bool,
    } = "PROBE", EXTENSIONS, Immediate;
    /// The reply.
    ProbeReply {
        /// As in the probe.
        follows_policies: bool,
        /// How many other nodes the sender reaches.
        reached: u32,
    } = "PROBEREPLY", EXTENSIONS, Immediate;
    /// These members have not answered the sender for the takeover timeout. Replaces its earlier list.
    Silent {
        /// The members.
        nodes: Vec<NodeId>,
    } = "SILENT", SILENCE, Immediate;
    /// The sender has given up an at-most-once job: the receiver is to queue its replica.
    Release {
        /// The job.
        job: JobId,
        /// How long after reception.
        delay: Millis,
    } = "RELEASE", EXTENSIONS, AfterLogAndNodeTable;
    /// The sender has got a release.
    Released {
        /// The job.
        job: JobId,
    } = "RELEASED", EXTENSIONS, AfterLogAndNodeTable;
    /// These jobs were added as a batch, which was refused.
    Withdrawn {
        /// The first.
        job: JobId,
        /// The others.
        others: Vec<JobId>,
    } = "WITHDRAWN", EXTENSIONS, Immediate;
    /// The sender has sent all jobs that NEEDMATCHES asked for.
    Shipped {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// Whether it has skipped a job because the filter needs a body that cannot be read.
        is_partial: bool,
    } = "SHIPPED", EXTENSIONS, Immediate;
    /// The sender has left out jobs that ORDER asked for. Precedes its ORDERDONE.
    OrderIncomplete {
        /// Which order.
        request: u64,
        /// Why.
        cause: u64,
    } = "ORDERINCOMPLETE", EXTENSIONS, Immediate;
    /// The coordinator of a queue has no more permits at the moment.
    PermitsExhausted {
        /// The queue.
        queue: Cow<'a, [u8]>,
    } = "PERMITSEXHAUSTED", EXTENSIONS, Immediate;
    /// No worker has used the sender's last permit.
    PermitUnused {
        /// The queue.
        queue: Cow<'a, [u8]>,
    } = "PERMITUNUSED", OWNERSHIP, Immediate;
    /// The sender has stored the tombstones of policies.
    DeletionsStored {
        /// Up to this time.
        until: HybridClock,
        /// Their digest.
        digest: u64,
    } = "DELETIONSSTORED", EXTENSIONS, AfterLogAndNodeTable;
    /// The sender has placed the job on too few nodes, and keeps no replica. The receiver is to repair it.
    LacksReplicas {
        /// The job.
        job: JobId,
    } = "LACKSREPLICAS", EXTENSIONS, Immediate;
    /// The sender cannot read the job's body, or has none. The receiver is to send a replica.
    NeedBody {
        /// The job.
        job: JobId,
        /// The job that a replica has named in place of its body, if the sender has neither.
        lacking: Option<JobId>,
    } = "NEEDBODY", EXTENSIONS, Immediate;
    /// Jobs of the sender name a node that it knows as no member.
    AskForgotten {
        /// The node.
        node: NodeId,
    } = "ASKFORGOTTEN", EXTENSIONS, Immediate;
    /// The answer, if the sender was told to forget that node.
    Forgotten {
        /// The node.
        node: NodeId,
    } = "FORGOTTEN", EXTENSIONS, Immediate;
    /// What the sender knows of the owners of jobs. The receiver keeps the later record, and answers an earlier one.
    State {
        /// The jobs.
        jobs: Vec<JobReport>,
    } = "STATE", OWNERSHIP, if jobs.iter().all(|report| report.job.is_at_least_once()) { Immediate } else { AfterLogAndNodeTable };
    /// The sender wants to own these jobs.
    Bids {
        /// One for each job.
        bids: Vec<Bid>,
    } = "BID", OWNERSHIP, Immediate;
    /// The sender has no objection.
    Consent {
        /// The jobs, and the numbers of the bids.
        bids: Vec<(JobId, u32)>,
    } = "CONSENT", OWNERSHIP, Immediate;
    /// A job is over.
    End {
        /// The job.
        job: JobId,
        /// How.
        end: End,
    } = "END", OWNERSHIP, Immediate;
    /// The sender has stored these ends.
    Stored {
        /// Their numbers.
        ends: EndRange,
    } = "STORED", OWNERSHIP, AfterLog;
    /// All holders have stored these ends, so the receiver may forget the jobs.
    Settled {
        /// Their numbers.
        ends: EndRange,
    } = "SETTLED", OWNERSHIP, AfterLog;
    /// The sender has announced all its leases, and delivers nothing more.
    Stopping = "STOPPING", OWNERSHIP, Immediate;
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

    #[inline]
    pub(crate) fn durability(&self, job: &JobId) -> Durability {
        match self {
            Notice::Enqueue { .. } if !job.is_at_least_once() => AfterLog,
            Notice::GotJob | Notice::GotAck { .. } | Notice::DelJob => AfterLog,
            _ => Immediate,
        }
    }
}
