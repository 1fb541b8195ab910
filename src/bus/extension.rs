//! Messages that were added after [`Message`] was released, and with it closed to new variants.
//!
//! Each concerns one job, and travels as a row of a KEPT message with the request ID 0, which no request has. Only
//! peers that announce [`Features::EXTENSIONS`](super::Features::EXTENSIONS) get them. A peer skips kinds that it does not know.
//!
//! | offset | size | field                                |
//! |--------|------|--------------------------------------|
//! | 0      | 1    | kind                                 |
//! | 1      | 8    | a number, little-endian              |
//! | 9      | …    | a list of extras, which may be empty |

use std::borrow::Cow;

use super::Message;
use crate::types::extras::{ENDED, ENDED_IN, PART_OF, PROGRESS, Tag};
use crate::types::{EndReason, Extras, HybridClock, JobId, Millis, NodeId};

/// What one node tells another about a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Extension<'a> {
    /// A delivery has failed. The extras are those that record failures.
    Failures(Extras<'a>),
    /// A worker has leased the job for so long, which is longer than its retry time.
    Lease(Millis),
    /// The sender has just sent the job to the queue of another node.
    InTransit,
    /// The progress of the attempt that follows so many others.
    Progress { earlier_attempts: u64, text: Vec<u8> },
    /// The job is about to end for this reason.
    Ended(EndReason),
    /// The receiver is to keep this outcome for so long.
    Outcome { left: Millis, extras: Extras<'a> },
    /// The sender has stored the outcome, or had it already.
    OutcomeStored { is_new: bool },
    /// A worker's command with a token, from a node that does not hold the job.
    Forward { request: u64, command: Extras<'a> },
    /// The result of a forwarded command; empty from a node that did not run it.
    Forwarded { request: u64, result: Extras<'a> },
    /// A node that has just joined or restarted asks for a reply. The job's ID is zero.
    Probe { follows_policies: bool },
    /// The reply, with the number of other nodes that the sender reaches.
    ProbeReply { follows_policies: bool, reached: u32 },
    /// The sender has given up an at-most-once job: the receiver is to queue its replica after this delay.
    Release { delay: Millis },
    /// The sender has got a release.
    Released,
    /// The job and these others were added as a batch, which was refused.
    Withdrawn(Vec<JobId>),
    /// The sender has sent all jobs of this queue that NEEDMATCHES asked for. The job's ID is zero.
    Shipped(Cow<'a, [u8]>),
    /// The sender has left out jobs that ORDER asked for. Precedes its ORDERDONE. The job's ID is zero.
    OrderIncomplete { request: u64, cause: u64 },
    /// The coordinator of this queue has no more permits at the moment. The job's ID is zero.
    PermitsExhausted(Cow<'a, [u8]>),
    /// The sender has stored the tombstones of policies up to this time, which have this digest. The job's ID is zero.
    DeletionsStored { until: HybridClock, digest: u64 },
    /// The sender has placed the job on fewer nodes than it needs, and keeps no replica. The receiver is to repair it.
    LacksReplicas,
    /// The sender holds the job and cannot read its body. The receiver is to send a replica.
    NeedBody,
    /// Jobs of the sender name this node, which it knows as no member. The job's ID is zero.
    AskForgotten(NodeId),
    /// The answer, if the sender was told to forget that node.
    Forgotten(NodeId),
    /// The sender is alive. Precedes claims and releases in their message. The job's ID is zero.
    Keepalive(Keepalive),
    /// The job waits at the sender, which sees to it until it sends a release.
    Claim { is_queued: bool },
    /// The sender releases its claim.
    Unclaim,
}

/// What two nodes tell each other while one of them relies on the other's claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Keepalive {
    /// How many releases the sender has issued to the receiver before, counted from a random start.
    pub(crate) version: u32,
    /// The sender relies on the receiver, and bears so long a silence; at most 65 seconds.
    pub(crate) timeout: Option<Millis>,
    /// The sender has heard the receiver within the receiver's timeout.
    pub(crate) confirms: bool,
}

impl Keepalive {
    fn to_number(self) -> u64 {
        let timeout = self.timeout.map_or(0, |timeout| timeout.0.min(0xffff));
        u64::from(self.version) | timeout << 32 | u64::from(self.confirms) << 48
    }

    fn from_number(number: u64) -> Keepalive {
        let timeout = Some(Millis(number >> 32 & 0xffff)).filter(|timeout| timeout.0 > 0);
        Keepalive { version: number as u32, timeout, confirms: number >> 48 & 1 == 1 }
    }
}

const DIGEST: Tag = Tag(1000);
/// The field of a message that names a node.
const NODE: Tag = Tag(1100);
const CAUSE: Tag = Tag(1101);

/// No span in a message is longer, so that adding one to a time cannot overflow: about 35,000 years.
const LONGEST_SPAN: u64 = 1 << 50;

impl<'a> Extension<'a> {
    /// The message that carries this extension.
    pub(crate) fn to_message(&self, job: JobId) -> Message<'static> {
        // `whole` marks a confirmation, which must wait for the sender's disk.
        let whole = matches!(
            self,
            Extension::OutcomeStored { .. }
                | Extension::Forwarded { .. }
                | Extension::DeletionsStored { .. }
                | Extension::Release { .. }
                | Extension::Released
        );
        Message::Kept { question: 0, whole, jobs: vec![(job, self.to_row())] }
    }

    /// One message for several extensions, none of which is a confirmation. They arrive together or not at all.
    pub(crate) fn message_of(rows: &[(JobId, Extension<'_>)]) -> Message<'static> {
        let jobs = rows.iter().map(|(job, extension)| (*job, extension.to_row())).collect();
        Message::Kept { question: 0, whole: false, jobs }
    }

    fn to_row(&self) -> Vec<u8> {
        let made;
        let (kind, number, extras) = match self {
            Extension::Failures(extras) => (1, 0, extras),
            Extension::Lease(left) => (2, left.0, &Extras::NONE),
            Extension::InTransit => (9, 0, &Extras::NONE),
            Extension::Progress { earlier_attempts, text } => {
                made = Extras::NONE.with(PROGRESS, text);
                (30, *earlier_attempts, &made)
            }
            Extension::LacksReplicas => (35, 0, &Extras::NONE),
            Extension::NeedBody => (34, 0, &Extras::NONE),
            Extension::AskForgotten(node) | Extension::Forgotten(node) => {
                made = Extras::NONE.with(NODE, node.bytes());
                (if matches!(self, Extension::Forgotten(_)) { 37 } else { 36 }, 0, &made)
            }
            Extension::Ended(why) => {
                made = Extras::NONE.with(ENDED, why.word().as_bytes());
                (3, 0, &made)
            }
            Extension::Outcome { left, extras } => (4, left.0, extras),
            Extension::OutcomeStored { is_new } => (5, u64::from(*is_new), &Extras::NONE),
            Extension::Forward { request, command } => (6, *request, command),
            Extension::Forwarded { request, result } => (7, *request, result),
            Extension::Probe { follows_policies } => (20, u64::from(*follows_policies), &Extras::NONE),
            Extension::ProbeReply { follows_policies, reached } => {
                (21, u64::from(*reached) << 1 | u64::from(*follows_policies), &Extras::NONE)
            }
            Extension::Release { delay } => (22, delay.0, &Extras::NONE),
            Extension::Released => (23, 0, &Extras::NONE),
            Extension::Withdrawn(others) => {
                made =
                    Extras::NONE.with(PART_OF, &others.iter().flat_map(|id| *id.bytes()).collect::<Vec<_>>());
                (24, 0, &made)
            }
            Extension::Shipped(queue) => {
                made = Extras::NONE.with(ENDED_IN, queue);
                (25, 0, &made)
            }
            Extension::OrderIncomplete { request, cause } => {
                made = Extras::NONE.with(CAUSE, &cause.to_le_bytes());
                (26, *request, &made)
            }
            Extension::DeletionsStored { until, digest } => {
                made = Extras::NONE.with(DIGEST, &digest.to_le_bytes());
                (40, until.0, &made)
            }
            Extension::PermitsExhausted(queue) => {
                made = Extras::NONE.with(ENDED_IN, queue);
                (8, 0, &made)
            }
            Extension::Keepalive(keepalive) => (10, keepalive.to_number(), &Extras::NONE),
            Extension::Claim { is_queued } => (11, u64::from(*is_queued), &Extras::NONE),
            Extension::Unclaim => (12, 0, &Extras::NONE),
        };
        [&[kind][..], &number.to_le_bytes(), extras.bytes()].concat()
    }

    /// Reads the row of a carrying message. `None` if it is malformed, or of a later version.
    pub(crate) fn parse(row: &'a [u8]) -> Option<Extension<'a>> {
        let (kind, rest) = row.split_first()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (number, extras) = (u64::from_le_bytes(*number), Extras::parse(rest)?);
        let span = Millis(number.min(LONGEST_SPAN));
        Some(match kind {
            1 => Extension::Failures(extras),
            2 => Extension::Lease(span),
            3 => Extension::Ended(
                *EndReason::ALL.iter().find(|why| extras.get(ENDED) == Some(why.word().as_bytes()))?,
            ),
            4 => Extension::Outcome { left: span, extras },
            5 => Extension::OutcomeStored { is_new: number != 0 },
            6 => Extension::Forward { request: number, command: extras },
            7 => Extension::Forwarded { request: number, result: extras },
            8 => Extension::PermitsExhausted(extras.get(ENDED_IN)?.to_vec().into()),
            9 => Extension::InTransit,
            10 => Extension::Keepalive(Keepalive::from_number(number)),
            11 => Extension::Claim { is_queued: number != 0 },
            12 => Extension::Unclaim,
            20 => Extension::Probe { follows_policies: number != 0 },
            21 => Extension::ProbeReply { follows_policies: number & 1 != 0, reached: (number >> 1) as u32 },
            22 => Extension::Release { delay: span },
            23 => Extension::Released,
            25 => Extension::Shipped(extras.get(ENDED_IN)?.to_vec().into()),
            24 => Extension::Withdrawn(
                extras.get(PART_OF)?.as_chunks().0.iter().copied().map(JobId::from_bytes).collect(),
            ),
            26 => Extension::OrderIncomplete { request: number, cause: extras.number(CAUSE)? },
            30 => Extension::Progress { earlier_attempts: number, text: extras.get(PROGRESS)?.to_vec() },
            34 => Extension::NeedBody,
            35 => Extension::LacksReplicas,
            36 => Extension::AskForgotten(NodeId::from_bytes(extras.get(NODE)?.try_into().ok()?)),
            37 => Extension::Forgotten(NodeId::from_bytes(extras.get(NODE)?.try_into().ok()?)),
            40 => Extension::DeletionsStored { until: HybridClock(number), digest: extras.number(DIGEST)? },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_extension_reads_back_and_unknown_kinds_are_skipped() {
        let extras = Extras::NONE.with(ENDED, b"dropped");
        for extension in [
            Extension::Failures(extras.clone()),
            Extension::Lease(Millis(3_600_000)),
            Extension::Probe { follows_policies: true },
            Extension::ProbeReply { follows_policies: true, reached: 63 },
            Extension::Release { delay: Millis(7) },
            Extension::Released,
            Extension::Shipped(b"q".into()),
            Extension::OrderIncomplete { request: 7, cause: 2 },
            Extension::Withdrawn(vec![JobId::from_bytes([2; 24]), JobId::from_bytes([3; 24])]),
            Extension::InTransit,
            Extension::Progress { earlier_attempts: 2, text: b"half".to_vec() },
            Extension::LacksReplicas,
            Extension::NeedBody,
            Extension::AskForgotten(NodeId::from_bytes([7; 20])),
            Extension::Forgotten(NodeId::from_bytes([8; 20])),
            Extension::Ended(EndReason::Unanswered),
            Extension::Outcome { left: Millis(5), extras: extras.clone() },
            Extension::OutcomeStored { is_new: true },
            Extension::Forward { request: 7, command: extras.clone() },
            Extension::Forwarded { request: 7, result: Extras::NONE },
            Extension::PermitsExhausted(b"q".into()),
            Extension::DeletionsStored { until: HybridClock(u64::MAX >> 1), digest: 7 },
            Extension::Keepalive(Keepalive { version: u32::MAX, timeout: None, confirms: true }),
            Extension::Keepalive(Keepalive { version: 1, timeout: Some(Millis(60_000)), confirms: false }),
            Extension::Claim { is_queued: true },
            Extension::Unclaim,
        ] {
            let Message::Kept { question: 0, jobs, .. } = extension.to_message(JobId::from_bytes([1; 24]))
            else {
                panic!("another carrier")
            };
            assert_eq!(Extension::parse(&jobs[0].1), Some(extension));
        }
        assert_eq!(Extension::parse(&[200, 0, 0, 0, 0, 0, 0, 0, 0]), None);
        assert_eq!(Extension::parse(&[2, 0]), None);
    }
}
