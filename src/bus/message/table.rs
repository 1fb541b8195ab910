//! The table of all cluster bus messages, from which a macro generates [`Message`] and its methods.
//!
//! The table has a section for each encoding. Each row gives a variant and its fields. After `=` follow its name and
//! number in the protocol, the peers that understand it, and what must be stored before it is sent. A
//! reply repeats the `request_id` of its request. The last section is in `carried_rows.rs`.
//!
//! `kind.rs` lists the retired numbers, which no new row may take.

use std::borrow::Cow;

use super::Audience::{self, All, Current, WithAof};
use super::Durability::{self, AfterLog, AfterLogAndNodeTable, Immediate};
use super::carried_rows::with_carried_rows;
use super::generate::messages;
use super::to_static::ToStatic;
use super::{Gossip, Notice};
use crate::bus::level::Level;
use crate::bus::ownership::{Bid, End, EndRange, JobReport};
use crate::bus::permits::{Demand, Grant, LimitAnswer};
use crate::bus::replica_status::ReplicaStatus;
use crate::bus::routing::{Report, Request};
use crate::bus::words::{GroupMessage, KeyAnswer, Matching, Sibling};
use crate::types::batch::{BatchAct, BatchAnswer, Curiosity};
use crate::types::job_view::{Detail, JobView};
use crate::types::pages::{Answer, PageRequest};
use crate::types::{
    Ctime, Extras, HeldBy, HybridClock, JobId, JobImage, JobSearch, KeyMark, LimitAct, Millis, NodeId, Piece,
    PolicyRow, QueueFigures, UnixMillis,
};

with_carried_rows! {
    // The messages of Disque 1.0-rc1. Each can be a frame of its own (`encode.rs`), and all but the heartbeats can also be
    // entries of a batch.
    [frames]
    /// A heartbeat, which is answered with PONG on the same link.
    Ping {
        /// The sender's view of other nodes.
        gossip: Vec<Gossip>,
    } = PING(0), All, Immediate;
    /// Answers PING or MEET. It is the only message that is sent on a link that the peer opened.
    Pong {
        /// The sender's view of other nodes.
        gossip: Vec<Gossip>,
    } = PONG(1), All, Immediate;
    /// A PING from a node that wants to be a member.
    Meet {
        /// The sender's view of other nodes.
        gossip: Vec<Gossip>,
    } = MEET(2), All, Immediate;
    /// A majority considers a node failed.
    Fail {
        /// The node.
        node: NodeId,
    } = FAIL(3), All, Immediate;
    /// Asks the receiver to store a replica.
    ReplJob {
        /// The job.
        job: JobImage<'a>,
        /// Whether the receiver must skip the confirmation.
        no_reply: bool,
    } = REPLJOB(4), All, Immediate;
    /// A message that refers to a job only by its ID.
    Notice {
        /// The job.
        job: JobId,
        /// The kind of notice.
        notice: Notice,
    } = GOTJOB(5) | ENQUEUE(6) | QUEUED(7) | SETACK(8) | WILLQUEUE(9) | GOTACK(10) | DELJOB(11) | WORKING(14),
        All, notice.durability(job);
    /// Requests jobs for the sender's waiting workers.
    NeedJobs {
        /// Their queue.
        queue: Cow<'a, [u8]>,
        /// The number of jobs wanted. It is clamped to between 1 and [`MAX_JOBS`] on the wire.
        count: u32,
    } = NEEDJOBS(12), All, Immediate;
    /// Transfers jobs to the receiver's queue, for its workers.
    YourJobs {
        /// At least one job. More than [`MAX_JOBS`] are split over several messages.
        jobs: Vec<JobImage<'a>>,
    } = YOURJOBS(13), All, AfterLog;
    /// Pauses or resumes a queue.
    Pause {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// Whether new jobs are refused.
        input: bool,
        /// Whether delivery is suspended.
        output: bool,
    } = PAUSE(15), All, Immediate;

    // Entries of a batch without a length, which a peer cannot skip (`batch/encode.rs`). Their numbers are at most 30.
    [short_entries]
    /// Names further nodes that may hold a job.
    Holders {
        /// The job.
        job: JobId,
        /// The nodes, which may or may not include the sender.
        nodes: Cow<'a, [NodeId]>,
    } = HOLDERS(17), Current, Immediate;
    /// Asks the receiver to store a replica, and to confirm it once it is on disk.
    SyncJob {
        /// The job.
        job: JobImage<'a>,
    } = SYNCJOB(19), WithAof, Immediate;
    /// The sender has lost records, and asks which jobs it should hold.
    LostJobs = LOSTJOBS(20), Current, Immediate;
    /// A job has ended.
    End {
        /// The job.
        job: JobId,
        /// How.
        end: End,
    } = END(21), Current, Immediate;

    // Entries of a batch with a length (`batch/payload.rs`). Their numbers are at least 32. A new message belongs here.
    [long_entries]
    /// Digests of the sender's queue policies, for anti-entropy. It is one digest of all policies or, in
    /// reply to a digest that differs, one for each partition of them.
    PolicyDigests {
        /// The digests.
        digests: Vec<u64>,
    } = POLICYDIGESTS(32), Current, Immediate;
    /// Policies of queues.
    Policies {
        /// One value per row. The receiver keeps those that are newer than its own.
        rows: Vec<PolicyRow>,
    } = POLICIES(33), Current, Immediate;
    /// An operator has ended these jobs. This only informs workers that ask; the acknowledgement is sent
    /// separately.
    Cancelled {
        /// The jobs.
        jobs: Vec<JobId>,
    } = CANCELLED(34), Current, Immediate;
    /// Requests the statistics of one queue, or of the next page of queues in an order that all nodes share.
    AskFigures {
        /// The request ID.
        request_id: u64,
        /// The queue; `None` asks for several.
        queue: Option<Cow<'a, [u8]>>,
        /// The position in that order after which the page starts.
        after: u64,
        /// The number of queues to return.
        count: u32,
    } = ASKFIGURES(35), Current, Immediate;
    /// Answers ASKFIGURES.
    Figures {
        /// The request ID.
        request_id: u64,
        /// Whether this is the last page.
        whole: bool,
        /// The queues, in order.
        queues: Vec<QueueFigures>,
    } = FIGURES(37), Current, Immediate;
    /// A message between a queue's coordinator and another node about permits, or the notice that a queue is in use.
    Match {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// The content of the message.
        word: Matching,
    } = MATCH(38), Current, Immediate;
    /// Reports how a job ended. Without extras, it tells a node of 0.13.0 that the job has not.
    Trace {
        /// The job.
        job: JobId,
        /// How much longer the sender keeps the completion record.
        left: Millis,
        /// Reason, time and result.
        extras: Extras<'a>,
    } = TRACE(40), Current, Immediate;
    /// From a node of 0.13.0: asks how a job ended.
    AskEnd {
        /// The job.
        job: JobId,
    } = ASKEND(41), Current, Immediate;
    /// Asks which job has a unique key.
    AskKey {
        /// The key.
        key: KeyMark,
        /// The request ID.
        request_id: u64,
        /// The ID that the job would get if it were added now.
        job: JobId,
        /// True if the sender is about to add the job, false for a lookup.
        adds: bool,
    } = ASKKEY(42), Current, Immediate;
    /// Answers ASKKEY.
    KeyIs {
        /// The key.
        key: KeyMark,
        /// The request ID.
        request_id: u64,
        /// What the sender knows.
        answer: KeyAnswer,
        /// The job, in reply to a lookup.
        job: Option<Box<JobImage<'a>>>,
    } = KEYIS(43), Current, AfterLog;
    /// Asks the receiver to store replicas of all these jobs, or of none. RC1 gets a REPLJOB for each.
    ReplJobs {
        /// The first of them.
        first: Box<JobImage<'a>>,
        /// The others.
        others: Vec<Sibling<'a>>,
    } = REPLJOBS(44), Current, Immediate;
    /// Confirms the replicas that arrived in one message.
    GotJobs {
        /// The jobs.
        jobs: Vec<JobId>,
    } = GOTJOBS(45), Current, AfterLog;
    /// Requests the ended jobs of a queue that the receiver has retained.
    AskKept {
        /// The request ID.
        request_id: u64,
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// The earliest creation time, inclusive.
        from: Ctime,
        /// The latest creation time, inclusive.
        to: Ctime,
        /// The approximate number of jobs to return.
        count: u32,
        /// A filter on the jobs' attributes, or empty for all jobs.
        filter: Cow<'a, [u8]>,
    } = ASKKEPT(46), Current, Immediate;
    /// Answers ASKKEPT. With the request ID 0, it carries extension messages instead (`extension.rs`).
    Kept {
        /// The request ID.
        request_id: u64,
        /// Whether this is the last page.
        whole: bool,
        /// The jobs in order of creation, each with its retained data.
        jobs: Vec<(JobId, Vec<u8>)>,
    } = KEPT(47), Current, Immediate;
    /// A request or reply about the delivery order of a job group.
    Group(word: Box<GroupMessage>) = GROUP(50), Current, AfterLog;
    /// Requests the waiting jobs that match a filter, for MOVE.
    NeedMatches {
        /// Their queue.
        queue: Box<[u8]>,
        /// The text of the filter; empty for all jobs.
        filter: Box<[u8]>,
    } = NEEDMATCHES(51), Current, Immediate;
    /// Asks the receiver to queue those of these jobs that are prepared. The sender holds none of them.
    Commit {
        /// The jobs.
        jobs: Vec<JobId>,
    } = COMMIT(52), Current, Immediate;
    /// The sender has no replicas of these jobs.
    LackJobs {
        /// The jobs.
        jobs: Vec<JobId>,
    } = LACKJOBS(54), Current, Immediate;
    /// The sender's ownership records of jobs. The receiver adopts a newer record, and answers an older one.
    State {
        /// The jobs.
        jobs: Vec<JobReport>,
    } = STATE(55), Current, if jobs.iter().all(|report| report.job.is_at_least_once()) { Immediate } else { AfterLogAndNodeTable };
    /// The sender wants to own these jobs.
    Bids {
        /// One for each job.
        bids: Vec<Bid>,
    } = BID(56), Current, Immediate;
    /// The sender has no objection to these bids.
    Consent {
        /// The jobs, and the numbers of the bids.
        bids: Vec<(JobId, u32)>,
    } = CONSENT(57), Current, Immediate;
    /// The sender has stored these ends.
    Stored {
        /// The sequence numbers of the END messages.
        ends: EndRange,
    } = STORED(58), Current, AfterLog;
    /// All holders have stored these ends, so the receiver may forget the jobs.
    Settled {
        /// The sequence numbers of the END messages.
        ends: EndRange,
    } = SETTLED(59), Current, AfterLog;
    /// The sender has announced all its leases, and delivers nothing more.
    Stopping = STOPPING(60), Current, Immediate;
    /// Requests one page of jobs or queues for a cluster-wide listing.
    AskPage {
        /// The request ID.
        request_id: u64,
        /// Which page.
        request: Box<PageRequest>,
    } = ASKPAGE(135), Current, Immediate;
    /// Answers ASKPAGE.
    Page {
        /// The request ID.
        request_id: u64,
        /// The page, and the request for the next one.
        answer: Box<Answer>,
    } = PAGE(136), Current, Immediate;
    /// ASKPAGE in the form of 0.13.0 (`packed_pages.rs`).
    AskPiece {
        /// The request ID.
        request_id: u64,
        /// The position at which the previous page ended, or 0 for the first page.
        cursor: u64,
        /// The jobs to search for, or `None` to list all queues.
        search: Option<Box<JobSearch<'a>>>,
    } = ASKPIECE(64), Current, Immediate;
    /// PAGE in the form of 0.13.0.
    Piece {
        /// The request ID.
        request_id: u64,
        /// The page of results.
        piece: Box<Piece<'a>>,
    } = PIECE(65), Current, Immediate;
    /// Runs a bulk operation on the receiver's jobs that match a search, on behalf of a client of the sender.
    Order {
        /// The ID of the bulk operation.
        number: u64,
        /// True to end the jobs, false to queue them now.
        ends: bool,
        /// Which jobs.
        search: Box<JobSearch<'a>>,
    } = ORDER(66), Current, Immediate;
    /// Answers ORDER when the bulk operation has finished.
    OrderDone {
        /// The ID of the bulk operation.
        number: u64,
        /// How many jobs there were.
        jobs: u64,
    } = ORDERDONE(67), Current, Immediate;
    /// Asks, before a purge, whether the AOF lacks the records of jobs that have left a queue for others.
    AskUnwritten {
        /// The request ID.
        request_id: u64,
        /// The queue, or a prefix followed by `*`.
        queue: Cow<'a, [u8]>,
        /// How long ago the purge was requested.
        age: Millis,
    } = ASKUNWRITTEN(68), Current, Immediate;
    /// Answers ASKUNWRITTEN.
    Unwritten {
        /// The request ID.
        request_id: u64,
        /// Whether such records from before the purge are still being written.
        is_writing: bool,
        /// Whether such records cannot be written.
        is_failing: bool,
    } = UNWRITTEN(69), Current, Immediate;
    /// To or from a node of 0.13.0: like ASKEND, for several jobs.
    AskEnds {
        /// The jobs.
        jobs: Vec<JobId>,
    } = ASKENDS(81), Current, Immediate;
    /// To or from a node of 0.13.0: answers ASKENDS for the unfinished jobs. Each ended job gets a TRACE.
    OpenJobs {
        /// The jobs.
        jobs: Vec<JobId>,
    } = OPENJOBS(82), Current, Immediate;
    /// Asks what the receiver knows about a job and its dead letter.
    AskShow {
        /// The request ID.
        request_id: u64,
        /// The job.
        job: JobId,
        /// Whether the jobs and dead letters of three redrives are wanted too.
        follows: bool,
        /// How much of each job is wanted.
        detail: Detail,
    } = ASKSHOW(85), Current, Immediate;
    /// From a node of 0.13.0: like ASKSHOW, for several jobs and their redrives. Subscribes to the unfinished ones.
    AskShows {
        /// The request ID.
        request_id: u64,
        /// The jobs.
        jobs: Vec<JobId>,
    } = ASKSHOWS(96), Current, Immediate;
    /// Answers ASKSHOW and ASKSHOWS.
    Shown {
        /// The request ID.
        request_id: u64,
        /// The jobs that the sender knows. Of each chain, only the last can be unfinished.
        views: Vec<JobView<'a>>,
    } = SHOWN(86), Current, Immediate;
    /// From a node of 0.13.0. Like [`Matching::AskPermits`], but the coordinator drops what it cannot grant at once.
    TryPermits {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// The series of requests.
        round: u64,
        /// The permits that the sender has received in this round.
        received: u64,
        /// Its leases and unused permits.
        used: u32,
        /// How many more permits it could use now.
        wanted: u32,
    } = TRYPERMITS(87), Current, Immediate;
    /// Watches queues, pulls jobs and declines offers. Without rows, it says that the sender has an idle worker.
    WantJobs {
        /// If not 0, the receiver answers after it has sent all reports that it owes the sender.
        request_id: u64,
        /// The requests.
        rows: Vec<Request>,
    } = WANTJOBS(100), Current, Immediate;
    /// Reports the sender's supply to a node that watches these queues.
    HaveJobs {
        /// The latest request that this answers, or 0.
        request_id: u64,
        /// Whether earlier messages may have been lost, so that the receiver must watch its queues anew.
        follows_loss: bool,
        /// The reports.
        rows: Vec<Report>,
    } = HAVEJOBS(101), Current, Immediate;
    /// One row of DEMANDS without its priority and its interest, to or from a node of 0.13.0.
    AskBudgets {
        /// The queue.
        queue: Cow<'a, [u8]>,
        /// The demand.
        demand: Box<Demand>,
    } = ASKBUDGETS(102), Current, Immediate;
    /// Forwards the command LIMIT to the coordinator.
    AskLimit {
        /// The request ID.
        request_id: u64,
        /// The name of the limit.
        name: Cow<'a, [u8]>,
        /// The subcommand.
        act: LimitAct,
    } = ASKLIMIT(103), Current, Immediate;
    /// Answers ASKLIMIT.
    Limited {
        /// The request ID.
        request_id: u64,
        /// The result.
        answer: LimitAnswer,
    } = LIMITED(104), Current, Immediate;
    /// Tells a coordinator what the sender wants and has of the permits of limited queues.
    Demands {
        /// The queues whose demand has changed.
        rows: Vec<(Box<[u8]>, Demand)>,
    } = DEMANDS(105), Current, Immediate;
    /// Grants permits, refuses them, or invites the receiver to ask again.
    Grants {
        /// The queues.
        rows: Vec<(Box<[u8]>, Grant)>,
    } = GRANTS(106), Current, Immediate;
    /// Asks what has become of jobs, and subscribes to those that are unfinished at the receiver.
    AskFates {
        /// The request ID.
        round: u64,
        /// The jobs.
        jobs: Vec<(JobId, Curiosity)>,
    } = ASKFATES(107), Current, Immediate;
    /// Answers ASKFATES, or reports that a subscribed job has ended or left.
    Fates {
        /// The request ID, or 0.
        round: u64,
        /// The jobs that the sender knows, each with the extras that `engine/features/watch/fate.rs` describes.
        jobs: Vec<(JobId, Vec<u8>)>,
    } = FATES(108), Current, Immediate;
    /// Forwards a client's request about a batch to a node that holds its callback.
    AskBatch {
        /// The request ID.
        request_id: u64,
        /// The callback.
        job: JobId,
        /// What the client wants.
        act: BatchAct,
        /// The permissions of its user, or nothing if that may use all queues.
        user: Box<[u8]>,
    } = ASKBATCH(109), Current, Immediate;
    /// Answers ASKBATCH.
    BatchIs {
        /// The request ID.
        request_id: u64,
        /// The result.
        answer: Box<BatchAnswer>,
    } = BATCHIS(110), Current, AfterLog;
}
