//! The texts of refusals (docs/internals/protocol/clients.md). They are published behaviour: clients match on them.

use std::borrow::Cow;

use crate::engine::Refusal;

const NO_MEMBER: &str = "NOREPL No other node of the cluster accepts this one as a member, and no worker there would get the job; \
                         the log says why";
const NO_MAJORITY: &str = "NOREPL The queue has group-order strict, and this node cannot reach most nodes of the cluster; \
                           try another node";
const GROUP_UNCONFIRMED: &str =
    "ERR GROUP keeps its order by confirmations and leases; leave ASYNC and RETRY 0 away";
const STALE: &str = "STALE The job is over, or another worker has got it since, or this node does not hold it; stop working on it";
const QUEUE_FULL: &str = "FULL Queue has no room for new jobs (max-length, max-bytes of QCONF), try later";
const TENANT_FULL: &str =
    "FULL Tenant has no room for new jobs (tenant-max-jobs, tenant-max-bytes of QCONF), try later";
const TENANT_TOO_FAST: &str = "FULL Tenant adds jobs too fast (tenant-rate of QCONF), try later";
const TOO_MANY_NODES: &str =
    "ERR This node knows 63 other nodes, the most there can be; forget one with CLUSTER FORGET";
const TOO_MANY_MOVES: &str = "ERR The jobs of 100 queues are being moved already; wait until one is done, or stop one with MOVE queue STOP";
const TOO_MANY_REPLAYS: &str =
    "ERR 100 queues are being replayed already; wait until one is done, or stop one with REPLAY queue STOP";
const POLICIES_FULL: &str = "ERR There is no room for more values, which may take 4 MB in all; remove some with QCONF DEL, and if a node is down, start or forget it";

/// The text of a refusal, its first word included.
pub fn refusal_text(refusal: Refusal) -> Cow<'static, [u8]> {
    let text = match refusal {
        Refusal::AtMostOnceReplicated => {
            "ERR With RETRY set to 0 please explicitly set  REPLICATE to 1 (at-most-once delivery)"
        }
        Refusal::DelayNotBelowTtl => {
            "ERR The specified DELAY is greater than TTL. Job refused since would never be delivered"
        }
        Refusal::NotEnoughNodes => "NOREPL Not enough reachable nodes for the requested replication level",
        Refusal::NotEnoughNodesLeaving => {
            "NOREPL Not enough reachable nodes for the requested replication level, since I'm unable to \
             hold a copy of the message for the following reason: I'm leaving the cluster"
        }
        Refusal::NoMember => NO_MEMBER,
        Refusal::NoMajority => NO_MAJORITY,
        Refusal::GroupUnconfirmed => GROUP_UNCONFIRMED,
        Refusal::Stale => STALE,
        Refusal::NotEnoughDisks => {
            "NOREPL Not enough reachable nodes that can put the job on their disks, as SYNC asks for; \
             turn their append-only files on with appendonly yes, or lower REPLICATE"
        }
        Refusal::NoFile => {
            "ERR SYNC needs the append-only file, which is off at this node; turn it on with CONFIG SET appendonly yes"
        }
        Refusal::NotReplicated => {
            "NOREPL Timeout reached before replicating to the requested number of nodes"
        }
        Refusal::GoneBeforeReplicated => {
            "NOREPL job removed (expired?) before the requested replication level was achieved"
        }
        Refusal::QueueTooLong => "MAXLEN Queue is already longer than the specified MAXLEN count",
        Refusal::QueueFull => QUEUE_FULL,
        Refusal::TenantFull => TENANT_FULL,
        Refusal::TenantTooFast => TENANT_TOO_FAST,
        Refusal::Paused => "PAUSED Queue paused in input, try later",
        Refusal::Cancelled => "CANCELLED Somebody has ended this job, stop working on it",
        Refusal::IsMoving => {
            "ERR The jobs of this queue are being moved already; stop that with MOVE queue STOP"
        }
        Refusal::TooManyMoves => TOO_MANY_MOVES,
        Refusal::TooManyReplays => TOO_MANY_REPLAYS,
        Refusal::NoSchedule => "ERR There is no schedule with this name; CRON LIST shows all",
        Refusal::PoliciesFull => POLICIES_FULL,
        Refusal::TopicAtMostOnce => "ERR Jobs of a topic are delivered at least once; leave RETRY 0 away",
        Refusal::TooManyBindings => {
            "ERR There is no room for the bindings: those of one topic may take 1 MB, or 16 KB beside nodes of earlier releases, and a name 16 KB; remove some with QUNBIND"
        }
        Refusal::Leaving => "LEAVING This node is leaving the cluster, please connect to a different one",
        Refusal::UnknownJob => "NOJOB Job not known in the context of this node.",
        Refusal::TooLate => {
            "TOOLATE Half of job TTL already elapsed, you are no longer allowed to postpone the next delivery."
        }
        Refusal::OlderThanWorkingLimit => {
            "TOOLATE The job is older than the working-limit of its queue: finish it, or let it be delivered again."
        }
        Refusal::Acked => "ACKED Job already acknowledged, it will not be delivered again.",
        Refusal::OutOfMemory => {
            "OOM command not allowed: jobs and queues use more than 95 % of 'maxmemory'; fetch and acknowledge jobs, or raise it"
        }
        Refusal::ForgetMyself => "ERR I tried hard but I can't forget myself...",
        Refusal::TooManyNodes => TOO_MANY_NODES,
        Refusal::TooManyHandshakes => {
            "ERR Too many handshakes are under way, try again when CLUSTER NODES shows fewer"
        }
        Refusal::UnknownNode(id) => return Cow::Owned(format!("ERR Unknown node {id}").into_bytes()),
    };
    Cow::Borrowed(text.as_bytes())
}
