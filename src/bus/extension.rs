//! The encoding of extension messages, which travel in a batch as the rows of a *carrier*: a KEPT message
//! with the request ID 0, which no real request uses.
//!
//! KEPT normally returns a queue's retained jobs, one per row. An *extension* is a message without a kind of
//! its own in a batch. Extensions reuse some tags of a job's extras: `ENDED_IN` for any queue name, and
//! `BATCH_PART` for a list of job IDs.
//!
//! Each row is a job ID, or zeros if the message concerns no job, followed by the fields below. A peer skips
//! kinds that it does not know.
//!
//! | offset | size | field                                |
//! |--------|------|--------------------------------------|
//! | 0      | 1    | kind                                 |
//! | 1      | 8    | a number, little-endian              |
//! | 9      | …    | a list of extras, which may be empty |

use super::level::Level;
use super::message::{Durability, Message, extensions, frames, long_entries, short_entries};
use super::replica_status::ReplicaStatus;
use crate::types::extras::{BATCH_PART, COST, ENDED_IN, Tag};
use crate::types::{Extras, HeldBy, HybridClock, JobId, Millis, NodeId, UnixMillis};

/// The request ID of a KEPT message that carries other messages.
pub(crate) const CARRIER: u64 = 0;

const NO_JOB: JobId = JobId::from_bytes([0; 24]);

const DIGEST: Tag = Tag(1000);
/// The tag of the extra that holds one or more node IDs.
const NODE: Tag = Tag(1100);
const UNVERIFIED: Tag = Tag(1110);
/// The tag of the extra that holds, for each ban, a node ID and 8 bytes of milliseconds.
const BANS: Tag = Tag(1111);
const CAUSE: Tag = Tag(1101);
const OTHER_JOB: Tag = Tag(1102);
const ZONE: Tag = Tag(1103);
const ENDED_JOBS: Tag = Tag(1104);
const SUCCESSORS: Tag = Tag(1105);
const LEVEL: Tag = Tag(1120);

/// The limit on a decoded duration, about 35,000 years, so that adding it to a time cannot overflow.
const MAX_SPAN_MS: u64 = 1 << 50;

/// Wraps an extension message in a carrier. Returns `None` if the message has an encoding of its own.
pub(crate) fn pack(message: &Message<'_>) -> Option<Message<'static>> {
    let jobs = vec![row_of(message)?];
    Some(Message::Kept { request_id: CARRIER, whole: message.durability() != Durability::Immediate, jobs })
}

/// Encodes an extension message as a row, or returns `None` for any other message.
fn row_of(message: &Message<'_>) -> Option<(JobId, Vec<u8>)> {
    let row = |number: u64, extras: &Extras<'_>| {
        [&[message.kind() as u8][..], &number.to_le_bytes(), extras.bytes()].concat()
    };
    let plain = |number: u64| row(number, &Extras::NONE);
    let with = |number: u64, tag: Tag, value: &[u8]| row(number, &Extras::NONE.with(tag, value));
    let ids = |jobs: &[JobId]| jobs.iter().flat_map(|id| *id.bytes()).collect::<Vec<_>>();
    Some(match *message {
        Message::Outcome { job, left, ref extras } => (job, row(left.0, extras)),
        Message::OutcomeStored { job, is_new } => (job, plain(is_new.into())),
        Message::Forward { job, request, ref command } => (job, row(request, command)),
        Message::Forwarded { job, request, ref result } => (job, row(request, result)),
        Message::PermitsExhausted { ref queue, request, limit } => {
            let mut extras = Extras::NONE.with(ENDED_IN, queue);
            limit.into_iter().for_each(|limit| extras.set(COST, &limit.number().to_le_bytes()));
            (NO_JOB, row(request, &extras))
        }
        Message::PermitUnused { ref queue } => (NO_JOB, with(0, ENDED_IN, queue)),
        Message::Probe { follows_policies } => (NO_JOB, plain(follows_policies.into())),
        Message::ProbeReply { follows_policies, reached } => {
            (NO_JOB, plain(u64::from(reached) << 1 | u64::from(follows_policies)))
        }
        Message::Withdrawn { job, ref others } => (job, with(0, BATCH_PART, &ids(others))),
        Message::Shipped { ref queue, is_partial } => (NO_JOB, with(is_partial.into(), ENDED_IN, queue)),
        Message::OrderIncomplete { request, cause } => (NO_JOB, with(request, CAUSE, &cause.to_le_bytes())),
        Message::NeedBody { job, lacking: None } => (job, plain(0)),
        Message::NeedBody { job, lacking: Some(other) } => (job, with(0, OTHER_JOB, other.bytes())),
        Message::AskForgotten { node } => (NO_JOB, with(0, NODE, node.bytes())),
        Message::Forgotten { node } => (NO_JOB, with(0, NODE, node.bytes())),
        Message::Silent { ref nodes } => (NO_JOB, with(0, NODE, &node_bytes(nodes))),
        Message::DeletionsStored { until, digest } => (NO_JOB, with(until.0, DIGEST, &digest.to_le_bytes())),
        Message::AskReplicas { round, has_lost_jobs } => {
            (NO_JOB, plain(u64::from(has_lost_jobs) << 32 | u64::from(round)))
        }
        Message::Replicas { ref status } => {
            let counted = Extras::NONE.with(NODE, &node_bytes(&status.counted));
            (NO_JOB, row(status.number(), &counted.with(UNVERIFIED, &node_bytes(&status.unverified))))
        }
        Message::Bans { ref bans } => (NO_JOB, with(0, BANS, &ban_bytes(bans))),
        Message::AskPurged { ref digests } | Message::Purged { ref digests } => (
            NO_JOB,
            with(0, DIGEST, &digests.iter().flat_map(|digest| digest.to_le_bytes()).collect::<Vec<_>>()),
        ),
        Message::About { ref zone, wall_time, level } => {
            (NO_JOB, row(wall_time.0, &Extras::NONE.with(ZONE, zone).with(LEVEL, &[level.0])))
        }
        Message::AskHeard { node } | Message::Heard { node } => (NO_JOB, with(0, NODE, node.bytes())),
        Message::AskJobs { round, ref jobs } => (NO_JOB, with(round, BATCH_PART, &ids(jobs))),
        Message::JobStates { round, ref unfinished, ref ended, ref successors } => {
            let pairs = ids(&Vec::from_iter(successors.iter().flat_map(|(job, next)| [*job, *next])));
            let lists = [(BATCH_PART, &ids(unfinished)[..]), (ENDED_JOBS, &ids(ended)), (SUCCESSORS, &pairs)];
            (NO_JOB, row(round, &Extras::of(&lists[..if pairs.is_empty() { 2 } else { 3 }])))
        }
        Message::JobLeft { job } => (job, plain(0)),
        frames::any!() | short_entries::any!() | long_entries::any!() => return None,
    })
}

/// Decodes the next message from the rows of a carrier. Skips rows that are malformed or of an unknown kind.
pub(crate) fn unpack<'a>(rows: &mut impl Iterator<Item = (JobId, &'a [u8])>) -> Option<Message<'a>> {
    rows.find_map(|(job, row)| parse(job, row))
}

/// Splits a row into its kind, its number and its extras.
fn split(row: &[u8]) -> Option<(u8, u64, Extras<'_>)> {
    let (kind, rest) = row.split_first()?;
    let (number, rest) = rest.split_first_chunk()?;
    Some((*kind, u64::from_le_bytes(*number), Extras::parse(rest)?))
}

/// Decodes one row. Returns `None` if it is malformed or of an unknown kind.
fn parse(job: JobId, row: &[u8]) -> Option<Message<'_>> {
    let (kind, number, extras) = split(row)?;
    let span = Millis(number.min(MAX_SPAN_MS));
    let node = || Some(NodeId::from_bytes(extras.get(NODE)?.try_into().ok()?));
    let queue = || Some(extras.get(ENDED_IN)?.to_vec().into());
    Some(match u16::from(kind) {
        extensions::OUTCOME => Message::Outcome { job, left: span, extras },
        extensions::OUTCOMESTORED => Message::OutcomeStored { job, is_new: number != 0 },
        extensions::FORWARD => Message::Forward { job, request: number, command: extras },
        extensions::FORWARDED => Message::Forwarded { job, request: number, result: extras },
        extensions::PERMITSEXHAUSTED => Message::PermitsExhausted {
            queue: queue()?,
            request: number,
            limit: extras.number(COST).and_then(HeldBy::from_number),
        },
        extensions::PERMITUNUSED => Message::PermitUnused { queue: queue()? },
        extensions::PROBE => Message::Probe { follows_policies: number != 0 },
        extensions::PROBEREPLY => {
            Message::ProbeReply { follows_policies: number & 1 != 0, reached: (number >> 1) as u32 }
        }
        extensions::WITHDRAWN => Message::Withdrawn { job, others: job_ids(&extras, BATCH_PART)? },
        extensions::SHIPPED => Message::Shipped { queue: queue()?, is_partial: number != 0 },
        extensions::ORDERINCOMPLETE => {
            Message::OrderIncomplete { request: number, cause: extras.number(CAUSE)? }
        }
        extensions::NEEDBODY => {
            let lacking = extras.get(OTHER_JOB).map(|id| id.try_into().map(JobId::from_bytes));
            Message::NeedBody { job, lacking: lacking.transpose().ok()? }
        }
        extensions::ASKFORGOTTEN => Message::AskForgotten { node: node()? },
        extensions::FORGOTTEN => Message::Forgotten { node: node()? },
        extensions::SILENT => Message::Silent { nodes: node_ids(&extras, NODE)? },
        extensions::DELETIONSSTORED => {
            Message::DeletionsStored { until: HybridClock(number), digest: extras.number(DIGEST)? }
        }
        extensions::ASKREPLICAS => ask_replicas(number),
        extensions::REPLICAS => Message::Replicas { status: replica_status(number, &extras)? },
        extensions::BANS => Message::Bans { bans: bans(&extras)? },
        extensions::ASKPURGED => Message::AskPurged { digests: digests(&extras)? },
        extensions::PURGED => Message::Purged { digests: digests(&extras)? },
        extensions::ABOUT => Message::About {
            zone: extras.get(ZONE)?.to_vec(),
            wall_time: UnixMillis(span.0),
            level: Level(extras.get(LEVEL).and_then(<[u8]>::first).map_or(0, |level| *level)),
        },
        extensions::ASKHEARD => Message::AskHeard { node: node()? },
        extensions::HEARD => Message::Heard { node: node()? },
        extensions::ASKJOBS => Message::AskJobs { round: number, jobs: job_ids(&extras, BATCH_PART)? },
        extensions::JOBSTATES => Message::JobStates {
            round: number,
            unfinished: job_ids(&extras, BATCH_PART)?,
            ended: job_ids(&extras, ENDED_JOBS)?,
            successors: id_pairs(&job_ids(&extras, SUCCESSORS).unwrap_or_default()),
        },
        extensions::JOBLEFT => Message::JobLeft { job },
        _ => return None,
    })
}

fn ask_replicas(number: u64) -> Message<'static> {
    Message::AskReplicas { round: number as u32, has_lost_jobs: number >> 32 & 1 != 0 }
}

fn replica_status(number: u64, extras: &Extras<'_>) -> Option<Box<ReplicaStatus>> {
    Some(Box::new(ReplicaStatus::from_wire(number, node_ids(extras, NODE)?, node_ids(extras, UNVERIFIED)?)))
}

fn id_pairs(ids: &[JobId]) -> Vec<(JobId, JobId)> {
    ids.as_chunks().0.iter().map(|&[first, second]| (first, second)).collect()
}

fn node_bytes(nodes: &[NodeId]) -> Vec<u8> {
    nodes.iter().flat_map(|id| *id.bytes()).collect()
}

fn node_ids(extras: &Extras<'_>, tag: Tag) -> Option<Vec<NodeId>> {
    Some(extras.get(tag)?.as_chunks().0.iter().copied().map(NodeId::from_bytes).collect())
}

fn ban_bytes(bans: &[(NodeId, Millis)]) -> Vec<u8> {
    bans.iter().flat_map(|(id, left)| id.bytes().iter().copied().chain(left.0.to_le_bytes())).collect()
}

fn bans(extras: &Extras<'_>) -> Option<Vec<(NodeId, Millis)>> {
    let ban = |bytes: &[u8; 28]| {
        Some((NodeId::from_bytes(*bytes.first_chunk()?), Millis(u64::from_le_bytes(*bytes.last_chunk()?))))
    };
    extras.get(BANS)?.as_chunks().0.iter().map(ban).collect()
}

fn digests(extras: &Extras<'_>) -> Option<Vec<u64>> {
    Some(extras.get(DIGEST)?.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
}

fn job_ids(extras: &Extras<'_>, tag: Tag) -> Option<Vec<JobId>> {
    Some(extras.get(tag)?.as_chunks().0.iter().copied().map(JobId::from_bytes).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::{Features, FrameWriter, Header, decode};

    const JOB: JobId = JobId::from_bytes([1; 24]);

    fn all_kinds() -> Vec<Message<'static>> {
        let (job, other, node) = (JOB, JobId::from_bytes([2; 24]), NodeId::from_bytes([7; 20]));
        let extras = Extras::NONE.with(ENDED_IN, b"q");
        vec![
            Message::Probe { follows_policies: true },
            Message::ProbeReply { follows_policies: true, reached: 63 },
            Message::AskJobs { round: 1 << 52, jobs: vec![job, other] },
            Message::JobStates {
                round: 0,
                unfinished: Vec::new(),
                ended: vec![other],
                successors: vec![(other, job)],
            },
            Message::JobLeft { job },
            Message::About { zone: b"eu-1a".to_vec(), wall_time: UnixMillis(1 << 41), level: Level::OURS },
            Message::AskHeard { node: NodeId::from_bytes([7; 20]) },
            Message::Heard { node: NodeId::from_bytes([7; 20]) },
            Message::AskPurged { digests: vec![1, u64::MAX] },
            Message::Purged { digests: Vec::new() },
            Message::AskReplicas { round: u32::MAX, has_lost_jobs: true },
            Message::Replicas { status: Box::new(ReplicaStatus::from_wire(5 << 32 | 7, vec![node], vec![])) },
            Message::Replicas { status: Box::new(ReplicaStatus::from_wire(10 << 32, vec![], vec![node])) },
            Message::Bans { bans: vec![(node, Millis(1 << 29))] },
            Message::Shipped { queue: b"q".into(), is_partial: true },
            Message::OrderIncomplete { request: 7, cause: 2 },
            Message::Withdrawn { job, others: vec![other, JobId::from_bytes([3; 24])] },
            Message::NeedBody { job, lacking: None },
            Message::NeedBody { job, lacking: Some(NO_JOB) },
            Message::AskForgotten { node },
            Message::Forgotten { node },
            Message::Silent { nodes: vec![node, NodeId::from_bytes([8; 20])] },
            Message::Silent { nodes: vec![] },
            Message::Outcome { job, left: Millis(5), extras: extras.clone() },
            Message::OutcomeStored { job, is_new: true },
            Message::Forward { job, request: 7, command: extras },
            Message::Forwarded { job, request: 7, result: Extras::NONE },
            Message::PermitsExhausted {
                queue: b"q".into(),
                request: 3,
                limit: HeldBy::from_number(0x50_0201),
            },
            Message::PermitUnused { queue: b"q".into() },
            Message::DeletionsStored { until: HybridClock(u64::MAX >> 1), digest: 7 },
        ]
    }

    fn received(sent: &[Message<'_>]) -> Vec<Message<'static>> {
        let (sender, features, now) = (NodeId::from_bytes([1; 20]), Some(Features::OURS), UnixMillis(0));
        let header = Header { sender, ip: None, port: 1, bus_port: None, leaving: false, features };
        let mut writer = FrameWriter::new();
        writer.set_features(features);
        assert!(sent.iter().all(|message| writer.push_message(&header, message, now)));
        decode(writer.bytes(), now).unwrap().1.map(|message| message.unwrap().to_static()).collect()
    }

    #[test]
    fn every_kind_reads_back() {
        assert_eq!(received(&all_kinds()), all_kinds());
    }

    #[test]
    fn one_carrier_brings_several_messages_and_unknown_rows_are_skipped() {
        let mut rows = Vec::new();
        for message in all_kinds() {
            let Some(Message::Kept { jobs, .. }) = pack(&message) else {
                panic!("{message:?} has no carrier")
            };
            for row in jobs {
                // An unknown kind, a retired one, and a short row.
                let skipped =
                    [vec![200, 0, 0, 0, 0, 0, 0, 0, 0], vec![2, 9, 0, 0, 0, 0, 0, 0, 0], vec![4, 0]];
                rows.push(row);
                rows.extend(skipped.map(|row| (JOB, row)));
            }
        }
        let carrier = Message::Kept { request_id: CARRIER, whole: false, jobs: rows };
        let expected = [all_kinds(), all_kinds(), vec![Message::LostJobs]].concat();
        assert_eq!(received(&[carrier.clone(), carrier, Message::LostJobs]), expected);
    }
}
