//! The error texts for requests that the engine refuses. Clients match on them, so they must not change
//! (docs/internals/protocol/clients.md).

use std::borrow::Cow;

use crate::command::error::CommandError;
use crate::engine::{PartialCause, PolicyField, Refusal};
use crate::types::quoting::printable;
use crate::types::{EndReason, counted};

/// The reason in the `MISCONF` error when new jobs are refused because the disk is nearly full.
pub(crate) const DISK_LOW: &str =
    "No space left on device, except for the reserve that finishing the existing jobs needs";
const NO_MEMBER: &str = "NOREPL No other node of the cluster accepts this one as a member, and no worker there would get the job; \
                         the log says why";
const NO_MAJORITY: &str = "NOREPL The queue has group-order strict, and this node cannot reach most nodes of the cluster; \
                           try another node";
const GROUP_UNCONFIRMED: &str =
    "ERR GROUP keeps its order by confirmations and leases; leave ASYNC and RETRY 0 away";
const SCHEDULE_NEEDS_LEASE: &str = "ERR Only a lease can keep this schedule's jobs apart, but their queue has the policy \
    retry 0; give them a lease (RETRY), or let them overlap (no GROUP)";
const AT_MOST_ONCE_RESENT: &str = "ERR A job that runs at most once is not added again after a lost reply";
const BARRIER_WITHOUT_GROUP: &str =
    "ERR BARRIER waits for the earlier jobs of its group; name the group with GROUP";
const BARRIER_UNSUPPORTED: &str = "ERR A node of the cluster is too old for BARRIER; upgrade all nodes first";
const MAX_WAIT_UNSUPPORTED: &str =
    "ERR A node of the cluster is too old for MAXWAIT; upgrade all nodes first";
const CYCLE: &str =
    "ERR The successor would wait for a job that waits for it; add it with ADDJOB instead of THEN";
const MORE_MEMBERS: &str = "ERR The job with this key does not wait for all of these members; use another key, \
    and cancel that job if it is not wanted";
const AFTER_UNSUPPORTED: &str = "ERR A node of the cluster is too old for AFTER; upgrade all nodes first";
const TOO_MANY_BINDINGS: &str = "ERR The limit for bindings is reached: those of one topic may take 1 MB, and a name 16 KB; remove some with QUNBIND";
const STALE: &str = "STALE The job is over, or another worker has got it since, or this node does not hold it; stop working on it";
const QUEUE_FULL: &str = "FULL Queue has no room for new jobs (max-length, max-bytes of QCONF), try later";
const TENANT_OVERHEAD_FULL: &str = "FULL Tenant has no room for more job records, queues or blocked clients (tenant-max-bytes of QCONF), try later";
const TENANT_FULL: &str =
    "FULL Tenant has no room for new jobs (tenant-max-jobs, tenant-max-bytes of QCONF), try later";
const TENANT_TOO_FAST: &str = "FULL Tenant adds jobs too fast (tenant-rate of QCONF), try later";
const TOO_MANY_NODES: &str =
    "ERR This node knows 63 other nodes, the most there can be; forget one with CLUSTER FORGET";
const TOO_MANY_MOVES: &str = "ERR The jobs of 100 queues are being moved already; wait until one is done, or stop one with MOVE queue STOP";
const TOO_MANY_REPLAYS: &str =
    "ERR 100 queues are being replayed already; wait until one is done, or stop one with REPLAY queue STOP";
const POLICIES_FULL: &str = "ERR There is no room for more values, which may take 4 MB in all; remove some with QCONF DEL, and if a node is down, start or forget it";
const AT_MOST_ONCE_REPLICATED: &str =
    "ERR With RETRY set to 0 please explicitly set  REPLICATE to 1 (at-most-once delivery)";
const DELAY_NOT_BELOW_TTL: &str =
    "ERR The specified DELAY is greater than TTL. Job refused since would never be delivered";
const NOT_ENOUGH_NODES_LEAVING: &str = "NOREPL Not enough reachable nodes for the requested replication level, since I'm unable to \
    hold a copy of the message for the following reason: I'm leaving the cluster";
const NOT_ENOUGH_DISKS: &str = "NOREPL Not enough reachable nodes that can put the job on their disks, as SYNC asks for; \
    turn their append-only files on with appendonly yes, or lower REPLICATE";
const NO_FILE: &str = "ERR SYNC needs the append-only file, which is off at this node; turn it on with CONFIG SET appendonly yes";
const RECORDS_TOO_LARGE: &str =
    "OOM The AOF records of this command would exceed maxmemory; send fewer jobs at once";
const FAN_OUT_TOO_LARGE: &str = "OOM The AOF records for the queues bound to this topic would exceed maxmemory; \
                                 send smaller or fewer jobs, or bind fewer queues";
const IS_MOVING: &str = "ERR The jobs of this queue are being moved already; stop that with MOVE queue STOP";
const IS_REPLAYING: &str =
    "ERR A replay of this queue is running. Wait for its end, or stop it with REPLAY queue STOP";
const OWNER_UNANSWERED: &str =
    "STALE The node that has the job did not answer; the command may have taken effect";
const PERMIT_IN_TRANSACTION: &str =
    "ERR A job of a queue with rate or in-flight needs another node's permit; send GETJOB outside MULTI";
const NO_SUCH_LIMIT: &str = "ERR LIMIT TAKE needs a name with a rate or a cost-rate, and LIMIT CHARGE one with a cost-rate; set it with QCONF SET";
const LIMIT_UNANSWERED: &str =
    "PARTIAL The coordinator of the limit did not answer; the command may have taken effect";
const TOO_MANY_HANDSHAKES: &str =
    "ERR Too many handshakes are under way, try again when CLUSTER NODES shows fewer";
const HAND_OFFS_UNWRITTEN: &str = "MISCONF A node cannot write to its AOF that jobs of this queue were fanned out, dead-lettered or moved, \
    so a purge could delete them after a restart. Free disk space first, or remove the queue's jobs with CANCEL IN";
const FIELD_AT_TOPIC: &str = "does not act on a topic; set it on the bound queues";
const TOPIC_WITH_FIELD: &str =
    "is set for a queue that would become a topic, where it does not act; move it to the bound queues first";
const TOPIC_WITH_SCHEDULE: &str = "ERR A schedule of a queue that would become a topic has MAXLEN, or DEDUP without WINDOW, \
    which do not act there; change it first";
const KEY_AT_TOPIC: &str = "ERR A topic's job ends at once and releases its key; give DEDUP a WINDOW";
const MAXLEN_AT_TOPIC: &str = "ERR No job waits in a topic, so MAXLEN would limit nothing; omit it";
const AGING_WITH_LIFO: &str = "ERR aging does not act with order lifo; set aging 0 or order fifo";
const CANNOT_REPLACE: &str = "ERR The job with this key has started, and no other can follow it with WINDOW, PREPARED or AFTER, \
    or if it has RETRY 0; nothing was replaced. Send it again after that job or its window has ended, or add WITHSTATE to get that job's ID";
const NAMES_DEAD_LETTER_QUEUE: &str =
    "ERR To select dead letters, name the queue or prefix that they came from, as in IN mail STATE dead";
const FOREIGN_WILDCARD: &str = "ERR No queue has this name, and the only wildcard is one * at the end";
const MOVE_OF_PATTERN: &str = "ERR MOVE takes no wildcard, and this node has no queue of this name; \
    to redrive a prefix, use ENQUEUE IN prefix* STATE dead";
const NO_DEAD_LETTER_QUEUE: &str = "ERR This is no dead-letter queue; name a destination, or the queue that has the dead letters, as in MOVE mail.dead";
const NOTHING_TO_STOP: &str = "ERR This node has no such operation; send STOP to the node that began it";
const NOTHING_RETAINED: &str =
    "ERR This queue retains no jobs; REPLAY takes one queue that has keep and keep-body";
const MEMBER_TOO_OLD: &str =
    "ERR A node of the cluster is too old for this option or filter; upgrade all nodes first";
const NOT_REPLICATED: &str = "NOREPL Timeout reached before replicating to the requested number of nodes";
const GONE_BEFORE_REPLICATED: &str =
    "NOREPL job removed (expired?) before the requested replication level was achieved";
const TOO_LATE: &str =
    "TOOLATE Half of job TTL already elapsed, you are no longer allowed to postpone the next delivery.";
const OLDER_THAN_WORKING_LIMIT: &str =
    "TOOLATE The job is older than the working-limit of its queue: finish it, or let it be delivered again.";
const OUT_OF_MEMORY: &str = "OOM command not allowed: jobs and queues use more than 95 % of 'maxmemory'; fetch and acknowledge jobs, or raise it";
const CROWDED: &str = "OOM The node is nearly full, in memory or on disk, of the jobs or dead letters of this queue, and keeps the rest for other queues; finish, redrive or purge them";
const JOB_UNANSWERED: &str = "PARTIAL A node that may know the job did not answer; repeat the command later";

/// Returns the error text for a pause of a topic's output. It names the first of the `bound` queues.
#[cold]
pub(super) fn topic_pause_text(bound: &[Box<[u8]>]) -> String {
    const MOST_NAMED: usize = 10;
    let mut text = "ERR This is a topic, whose jobs wait in its bound queues; pause those".to_owned();
    for (at, queue) in bound.iter().take(MOST_NAMED).enumerate() {
        text += if at == 0 { ": " } else { ", " };
        text += &printable(queue).map_or_else(|| queue.escape_ascii().to_string(), str::to_owned);
    }
    if bound.len() > MOST_NAMED {
        text += ", and more that QBINDINGS shows";
    }
    text
}

/// Returns the error text for a QPURGE that means the dead letters of `pattern`.
#[cold]
pub(super) fn dead_letter_purge_text(pattern: &[u8]) -> String {
    let pattern = printable(pattern).map_or_else(|| pattern.escape_ascii().to_string(), str::to_owned);
    format!(
        "ERR No queue has this name. To delete the dead letters of a prefix, run: CANCEL IN {pattern} STATE dead"
    )
}

/// Returns the error text for a commit that comes too late. The packages read the reason between the parentheses.
fn gone_text(why: EndReason) -> String {
    let remedy = if why == EndReason::Dead { "redrive its dead letter" } else { "add it again" };
    format!("GONE A prepared job has ended before its commit ({}) and will not run; {remedy}", why.word())
}

/// Returns the error text of a refusal, including its error code.
#[expect(clippy::too_many_lines, reason = "one exhaustive table")]
pub fn refusal_text(refusal: Refusal) -> Cow<'static, [u8]> {
    let text = match refusal {
        Refusal::AtMostOnceReplicated => AT_MOST_ONCE_REPLICATED,
        Refusal::DelayNotBelowTtl => DELAY_NOT_BELOW_TTL,
        Refusal::NotEnoughNodes => "NOREPL Not enough reachable nodes for the requested replication level",
        Refusal::NotEnoughNodesLeaving => NOT_ENOUGH_NODES_LEAVING,
        Refusal::NoMember => NO_MEMBER,
        Refusal::NoMajority => NO_MAJORITY,
        Refusal::GroupUnconfirmed => GROUP_UNCONFIRMED,
        Refusal::BarrierWithoutGroup => BARRIER_WITHOUT_GROUP,
        Refusal::BarrierUnsupported => BARRIER_UNSUPPORTED,
        Refusal::AfterUnsupported => AFTER_UNSUPPORTED,
        Refusal::MaxWaitUnsupported => MAX_WAIT_UNSUPPORTED,
        Refusal::Cycle => CYCLE,
        Refusal::MoreMembers => MORE_MEMBERS,
        Refusal::Stale => STALE,
        Refusal::NotEnoughDisks => NOT_ENOUGH_DISKS,
        Refusal::NoFile => NO_FILE,
        Refusal::NotReplicated => NOT_REPLICATED,
        Refusal::GoneBeforeReplicated => GONE_BEFORE_REPLICATED,
        Refusal::QueueTooLong => "MAXLEN Queue is already longer than the specified MAXLEN count",
        Refusal::QueueFull | Refusal::TicksPileUp => QUEUE_FULL,
        Refusal::TenantFull => TENANT_FULL,
        Refusal::TenantOverheadFull => TENANT_OVERHEAD_FULL,
        Refusal::TenantTooFast => TENANT_TOO_FAST,
        Refusal::Paused => "PAUSED Queue paused in input, try later",
        Refusal::Cancelled => "CANCELLED Somebody has ended this job, stop working on it",
        Refusal::IsMoving => IS_MOVING,
        Refusal::TooManyMoves => TOO_MANY_MOVES,
        Refusal::TooManyReplays => TOO_MANY_REPLAYS,
        Refusal::NoSchedule => "ERR There is no schedule with this name; CRON LIST shows all",
        Refusal::PoliciesFull => POLICIES_FULL,
        Refusal::TopicAtMostOnce => "ERR Jobs of a topic are delivered at least once; leave RETRY 0 away",
        Refusal::FieldAtTopic(field) => return field_error(field, FIELD_AT_TOPIC),
        Refusal::TopicWithField(field) => return field_error(field, TOPIC_WITH_FIELD),
        Refusal::TopicWithSchedule => TOPIC_WITH_SCHEDULE,
        Refusal::KeyAtTopic => KEY_AT_TOPIC,
        Refusal::MaxlenAtTopic => MAXLEN_AT_TOPIC,
        Refusal::AgingWithLifo => AGING_WITH_LIFO,
        Refusal::CannotReplace => CANNOT_REPLACE,
        Refusal::ScheduleNeedsLease => SCHEDULE_NEEDS_LEASE,
        Refusal::AtMostOnceResent => AT_MOST_ONCE_RESENT,
        Refusal::PartialLength { jobs, silent } => return partial_length(jobs, silent),
        Refusal::NamesDeadLetterQueue => NAMES_DEAD_LETTER_QUEUE,
        Refusal::ForeignWildcard => FOREIGN_WILDCARD,
        Refusal::MoveOfPattern => MOVE_OF_PATTERN,
        Refusal::NoDeadLetterQueue => NO_DEAD_LETTER_QUEUE,
        Refusal::NothingToStop => NOTHING_TO_STOP,
        Refusal::NothingRetained => NOTHING_RETAINED,
        Refusal::TooManyBindings => TOO_MANY_BINDINGS,
        Refusal::Leaving => "LEAVING This node is leaving the cluster, please connect to a different one",
        Refusal::UnknownJob => "NOJOB Job not known in the context of this node.",
        Refusal::TooLate => TOO_LATE,
        Refusal::OlderThanWorkingLimit => OLDER_THAN_WORKING_LIMIT,
        Refusal::Acked => "ACKED Job already acknowledged, it will not be delivered again.",
        Refusal::OutOfMemory => OUT_OF_MEMORY,
        Refusal::Crowded => CROWDED,
        Refusal::ScheduleOfOtherQueue => "ERR A schedule of another queue has that name; choose another",
        // Workers of 0.13.0 change no schedule after this code, and ask again later.
        Refusal::SchedulesDeclared => "LOADING Newer workers declare the schedules of this task",
        Refusal::DiskLow => return Cow::Owned(CommandError::AofBroken(DISK_LOW.to_owned()).text().to_vec()),
        Refusal::DiskFails => "MISCONF Errors writing to the AOF file: the last write has failed",
        Refusal::HandOffsUnwritten => HAND_OFFS_UNWRITTEN,
        Refusal::ForgetMyself => "ERR I tried hard but I can't forget myself...",
        Refusal::TooManyNodes => TOO_MANY_NODES,
        Refusal::TooManyHandshakes => TOO_MANY_HANDSHAKES,
        Refusal::UnknownNode(id) => return owned(format!("ERR Unknown node {id}")),
        Refusal::ReplyTooLarge => "ERR The reply would exceed maxmemory-clients; ask for less at once",
        Refusal::RecordsTooLarge => RECORDS_TOO_LARGE,
        Refusal::FanOutTooLarge => FAN_OUT_TOO_LARGE,
        Refusal::IsReplaying => IS_REPLAYING,
        Refusal::OwnerUnanswered => OWNER_UNANSWERED,
        Refusal::JobUnanswered => JOB_UNANSWERED,
        Refusal::EndedBeforeCommit(why) => return owned(gone_text(why)),
        Refusal::MayNotCancel => "NOPERM this user may not write to the job's queue",
        Refusal::PermitInTransaction => PERMIT_IN_TRANSACTION,
        Refusal::Limited(wait) => return format!("LIMITED retry in {} ms", wait.0).into_bytes().into(),
        Refusal::NoSuchLimit => NO_SUCH_LIMIT,
        Refusal::LimitPaused => "PAUSED The limit is paused, try later",
        Refusal::LimitUnanswered => LIMIT_UNANSWERED,
        Refusal::LimitOfPartition => {
            "ERR A partition has the limit of its task; set limit for the name before the first /"
        }
        Refusal::LimitOfLimit => {
            "ERR A shared limit cannot have a limit itself; give each task one shared limit"
        }
        Refusal::UnknownLimit => {
            "ERR No shared limit has this name; first set its rate, cost-rate or in-flight"
        }
        Refusal::MemberTooOld => MEMBER_TOO_OLD,
        Refusal::BodyBeingRead => "ERR A spilled body is being read for the filter of a binding, try later",
        Refusal::RetainedUnanswered(nodes) => return retained_unanswered(nodes),
        Refusal::Partial { jobs, cause } => return partial(jobs, cause),
    };
    Cow::Borrowed(text.as_bytes())
}

fn field_error(field: PolicyField, text: &str) -> Cow<'static, [u8]> {
    owned(format!("ERR {} {text}", field.name()))
}

fn retained_unanswered(nodes: u32) -> Cow<'static, [u8]> {
    owned(format!("NOREPL {nodes} of the nodes did not answer, so retained jobs may be missing. Try again"))
}

fn partial_length(jobs: u64, silent: u32) -> Cow<'static, [u8]> {
    let (jobs, silent) = (counted(jobs, "job", "jobs"), counted(silent, "node", "nodes"));
    owned(format!("PARTIAL {jobs} counted, but {silent} did not answer; QSTAT with GLOBAL accepts that"))
}

fn partial(jobs: u64, cause: PartialCause) -> Cow<'static, [u8]> {
    let cause = match cause {
        PartialCause::Unanswered(nodes) => &format!("{} did not answer", counted(nodes, "node", "nodes")),
        PartialCause::Busy => "a node is busy with too many such commands",
        PartialCause::Refused => "a queue refuses dead letters: it is full, paused or short of memory",
        PartialCause::Draining => "a node is handing its jobs over",
        PartialCause::Unreadable => "a node could not read spilled bodies",
        PartialCause::Other => "a node left jobs out",
    };
    owned(format!("PARTIAL {} handled, but {cause}; repeat the command later", counted(jobs, "job", "jobs")))
}

fn owned(text: String) -> Cow<'static, [u8]> {
    Cow::Owned(text.into_bytes())
}

/// Returns the error for a partition's key in place of its percent-encoded `name`.
pub(super) fn partition_name_text(name: &[u8]) -> String {
    format!("ERR The key of a partition is percent-encoded in its name; use {}", name.escape_ascii())
}
