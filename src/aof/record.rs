//! The records of the append-only file, which hold everything that a restart must restore, and their
//! encoding.
//!
//! A record is the payload of a frame (`frame.rs`), and its kind is in the frame's header. Integers are
//! little-endian, instants are Unix milliseconds, job IDs are packed, and node IDs are raw bytes.
//!
//! Except for `Forgotten` and `Flushed`, records describe a state instead of a change. Replaying part of the
//! history on top of a later state therefore ends in that later state. The rewrite relies on this.
//!
//! `Job`, kind 1:
//!
//! | offset     | size | field                                                                |
//! |------------|------|----------------------------------------------------------------------|
//! | 0          | 24   | job ID                                                               |
//! | 24         | 8    | creation time                                                        |
//! | 32         | 8    | expiry                                                               |
//! | 40         | 8    | when it is to be queued (again); all ones: never; 0: not known       |
//! | 48         | 4    | delay, as [`Span32`]                                                 |
//! | 52         | 4    | retry, as [`Span32`]                                                 |
//! | 56         | 2    | replicas requested                                                   |
//! | 58         | 2    | nacks                                                                |
//! | 60         | 2    | additional deliveries                                                |
//! | 62         | 1    | flags, those of [`JobImage`]                                         |
//! | 63         | 1    | state: 2 if it is queued, else 1                                     |
//! | 64         | 4    | Q, length of the queue name                                          |
//! | 68         | 4    | N, number of nodes                                                   |
//! | 72         | Q    | queue name                                                           |
//! | 72+Q       | 20 N | nodes that may hold a replica                                        |
//! | 72+Q+20N   | rest | body                                                                 |
//!
//! `Job` with extras, kind 10: four bytes, the length of the extras; the extras as in `types/extras.rs`; then as kind 1.
//!
//! A job or a retained job whose body is spilled has an empty body, and the reference among its extras (`segment.rs`).
//!
//! `Trace`, kind 11, a completion record: job ID, eight bytes of expiry time, then extras as in
//! `types/extras.rs`.
//!
//! `Standing`, kind 2:
//!
//! | offset | size | field                                     |
//! |--------|------|-------------------------------------------|
//! | 0      | 24   | job ID                                    |
//! | 24     | 8    | when it is to be queued (again), as above |
//! | 32     | 2    | nacks                                     |
//! | 34     | 2    | additional deliveries                     |
//! | 36     | 1    | flags                                     |
//! | 37     | 1    | state                                     |
//!
//! `Holders`, kind 3, and `Acked`, kind 4:
//!
//! | offset  | size | field                                                              |
//! |---------|------|--------------------------------------------------------------------|
//! | 0       | 24   | job ID                                                             |
//! | 24      | 8    | expiry (0 in `Holders`)                                            |
//! | 32      | 4    | N, number of nodes that may hold a replica                         |
//! | 36      | 4    | M, number of nodes that confirmed the acknowledgement              |
//! | 40      | 20 N | nodes that may hold a replica                                      |
//! | 40+20N  | 20 M | nodes that confirmed                                               |
//!
//! `Forgotten`, kind 5: job ID. `Pause`, kind 6: one byte, 1 for input plus 2 for output, then the queue name.
//! `Flushed`, kind 7: nothing. `End`, kind 8: eight bytes, how many records the base holds before it. `Slots`, kind 9: two
//! numbers of eight bytes.

use std::borrow::Cow;
use std::fmt;

use crate::types::limits::MAX_BULK_LEN;
use crate::types::{BodyArg, Ctime, Extras, JobId, JobImage, NodeId, Span32, UnixMillis};

/// One record of the append-only file. It borrows the bytes from which it was decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    /// A job as this node knows it. Replaces all earlier records of the job.
    Job(JobRecord<'a>),
    /// The new state of a known job that was queued, delivered, returned or dequeued.
    Standing(Standing),
    /// The new set of holders of a known job.
    Holders {
        /// Which job.
        id: JobId,
        /// All nodes that may hold a replica.
        holders: Cow<'a, [NodeId]>,
    },
    /// A job was acknowledged. The record outlives the job's body, because the other holders must be informed
    /// before the job is forgotten. The job itself need not be known.
    Acked(Acked<'a>),
    /// A job was deleted, whatever its state was. The job need not be known.
    Forgotten {
        /// Which job.
        id: JobId,
    },
    /// A queue was paused or resumed.
    Pause {
        /// Which queue.
        queue: Cow<'a, [u8]>,
        /// Whether jobs are refused.
        input: bool,
        /// Whether delivery is suspended.
        output: bool,
    },
    /// All jobs and pauses are forgotten.
    Flushed,
    /// The last record of a base, which shows that the base is complete. Logs use it for the marks of
    /// `group.rs` and `overlap.rs`.
    End {
        /// The number of records before it.
        records: u64,
    },
    /// A completion record: how a job ended. It outlives the job, and holds nothing else about the job.
    ///
    /// If `until` is 0, the record is not an outcome: its extras, if any, are the failures of a live job.
    Trace {
        /// Which job.
        id: JobId,
        /// When the record expires.
        until: UnixMillis,
        /// Reason, time and result.
        extras: Extras<'a>,
    },
    /// The key that maps the IDs of locally added jobs to their slots in memory. It only speeds up loading.
    Slots {
        /// The key.
        key: [u64; 2],
    },
}

/// A job on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRecord<'a> {
    /// The job. Its state is [`JobRecord::ACTIVE`] or [`JobRecord::QUEUED`].
    pub image: JobImage<'a>,
    /// When the job is to be queued or requeued. `NEVER` means not automatically. RC1 files give
    /// [`JobRecord::DUE_UNKNOWN`].
    pub requeue_at: UnixMillis,
}

impl JobRecord<'_> {
    /// State of a job that waits in no queue.
    pub const ACTIVE: u8 = 1;
    /// State of a job that waits in its queue.
    pub const QUEUED: u8 = 2;
    /// The bit of the flags that says that this node delivered the job.
    pub const DELIVERED: u8 = 4;
    /// The value of `requeue_at` if the file does not say when the job is due.
    pub const DUE_UNKNOWN: UnixMillis = UnixMillis(0);
}

/// The mutable part of a job's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// Which job.
    pub id: JobId,
    /// When the job is to be queued or requeued. `NEVER` means not automatically.
    pub requeue_at: UnixMillis,
    /// How often a worker returned the job with NACK.
    pub nacks: u16,
    /// How often the job was requeued for any other reason.
    pub additional_deliveries: u16,
    /// Flags as in [`JobImage`].
    pub flags: u8,
    /// Whether it waits in its queue.
    pub queued: bool,
}

/// An acknowledgement that may not have reached all holders yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acked<'a> {
    /// Which job.
    pub id: JobId,
    /// When the job, and so its acknowledgement, is forgotten in any case.
    pub expires_at: UnixMillis,
    /// The nodes that may hold a replica.
    pub holders: Cow<'a, [NodeId]>,
    /// The nodes that have confirmed the acknowledgement.
    pub confirmed: Cow<'a, [NodeId]>,
}

/// Why a payload cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The lengths inside do not add up to the length of the payload.
    Lengths,
    /// The named field holds an invalid value.
    Field(&'static str),
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecordError::Lengths => f.write_str("the lengths inside the record do not add up"),
            RecordError::Field(name) => write!(f, "the record's {name} has no meaning"),
        }
    }
}

impl std::error::Error for RecordError {}

const JOB: u8 = 1;
const STANDING: u8 = 2;
const HOLDERS: u8 = 3;
const ACKED: u8 = 4;
const FORGOTTEN: u8 = 5;
const PAUSE: u8 = 6;
const FLUSHED: u8 = 7;
pub(super) const END: u8 = 8;
pub(super) const SLOTS: u8 = 9;
const JOB_WITH_EXTRAS: u8 = 10;
const TRACE: u8 = 11;

const NODE_LEN: usize = 20;
/// The length of a `Job` record up to its queue name.
const JOB_FIXED: usize = 72;
const INPUT: u8 = 1;
const OUTPUT: u8 = 2;

/// Longest payload of a record: a job with the longest queue name and body, and as many nodes as an image may have.
pub const MAX_PAYLOAD: usize =
    4 + Extras::MAX_LEN + JOB_FIXED + 2 * MAX_BULK_LEN + JobImage::MAX_NODES * NODE_LEN;

impl<'a> Record<'a> {
    /// Returns the kind that identifies this record in a frame header.
    pub fn kind(&self) -> u8 {
        match self {
            Record::Job(job) if job.image.extras.is_empty() => JOB,
            Record::Job(_) => JOB_WITH_EXTRAS,
            Record::Standing(_) => STANDING,
            Record::Holders { .. } => HOLDERS,
            Record::Acked(_) => ACKED,
            Record::Forgotten { .. } => FORGOTTEN,
            Record::Pause { .. } => PAUSE,
            Record::Flushed => FLUSHED,
            Record::End { .. } => END,
            Record::Slots { .. } => SLOTS,
            Record::Trace { .. } => TRACE,
        }
    }

    /// Returns the ID of the job that the record concerns, if any.
    #[cfg(feature = "internals")]
    pub fn job_id(&self) -> Option<JobId> {
        match self {
            Record::Job(job) => Some(job.image.id),
            Record::Standing(standing) => Some(standing.id),
            Record::Acked(acked) => Some(acked.id),
            Record::Holders { id, .. } | Record::Forgotten { id } | Record::Trace { id, .. } => Some(*id),
            Record::Pause { .. } | Record::Flushed | Record::End { .. } | Record::Slots { .. } => None,
        }
    }

    /// Appends the payload to `out`; allocates nothing else.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Record::Job(job) => encode_job(job, out),
            Record::Standing(standing) => encode_standing(standing, out),
            Record::Holders { id, holders } => encode_nodes(*id, UnixMillis(0), holders, &[], out),
            Record::Acked(acked) => {
                encode_nodes(acked.id, acked.expires_at, &acked.holders, &acked.confirmed, out);
            }
            Record::Forgotten { id } => out.extend_from_slice(id.bytes()),
            Record::Pause { queue, input, output } => {
                out.push((u8::from(*input) * INPUT) | (u8::from(*output) * OUTPUT));
                out.extend_from_slice(queue);
            }
            Record::Flushed => {}
            Record::Trace { id, until, extras } => {
                out.extend_from_slice(id.bytes());
                out.extend_from_slice(&until.0.to_le_bytes());
                out.extend_from_slice(extras.bytes());
            }
            Record::End { records } => out.extend_from_slice(&records.to_le_bytes()),
            Record::Slots { key } => key.iter().for_each(|part| out.extend_from_slice(&part.to_le_bytes())),
        }
    }

    /// Decodes a payload. Returns `None` for a kind of a later version. The queue name and the body borrow
    /// from `payload`, and node IDs are stored in `nodes`, so that decoding need not allocate.
    pub fn decode(
        kind: u8,
        payload: &'a [u8],
        nodes: &'a mut Vec<NodeId>,
    ) -> Result<Option<Record<'a>>, RecordError> {
        nodes.clear();
        let mut input = payload;
        let record = match kind {
            JOB | JOB_WITH_EXTRAS => {
                let extras = if kind == JOB { Extras::NONE } else { decode_extras(&mut input)? };
                return decode_job(input, extras, nodes);
            }
            STANDING => Record::Standing(decode_standing(&mut input)?),
            HOLDERS => {
                let Acked { id, holders, .. } = decode_nodes(&mut input, nodes)?;
                Record::Holders { id, holders }
            }
            ACKED => Record::Acked(decode_nodes(&mut input, nodes)?),
            FORGOTTEN => Record::Forgotten { id: JobId::from_bytes(array(&mut input)?) },
            PAUSE => {
                let [bits] = array(&mut input)?;
                if bits & !(INPUT | OUTPUT) != 0 {
                    return Err(RecordError::Field("pause"));
                }
                let queue = Cow::Borrowed(std::mem::take(&mut input));
                Record::Pause { queue, input: bits & INPUT != 0, output: bits & OUTPUT != 0 }
            }
            FLUSHED => Record::Flushed,
            END => Record::End { records: u64::from_le_bytes(array(&mut input)?) },
            SLOTS => {
                let key = [array(&mut input)?, array(&mut input)?].map(u64::from_le_bytes);
                Record::Slots { key }
            }
            TRACE => {
                let id = JobId::from_bytes(array(&mut input)?);
                let until = UnixMillis(u64::from_le_bytes(array(&mut input)?));
                let extras = Extras::parse(std::mem::take(&mut input)).ok_or(RecordError::Field("extras"))?;
                Record::Trace { id, until, extras }
            }
            _ => return Ok(None),
        };
        if input.is_empty() { Ok(Some(record)) } else { Err(RecordError::Lengths) }
    }
}

fn encode_job(job: &JobRecord<'_>, out: &mut Vec<u8>) {
    let image = &job.image;
    assert!(image.queue.len() <= MAX_BULK_LEN && image.body.len() <= MAX_BULK_LEN);
    assert!(image.nodes.len() <= JobImage::MAX_NODES);
    if !image.extras.is_empty() {
        out.extend_from_slice(&(image.extras.bytes().len() as u32).to_le_bytes());
        out.extend_from_slice(image.extras.bytes());
    }
    // Builds the fixed part in one array, so that this hot path of ADDJOB needs a single bounds check and
    // copy.
    let mut fixed = [0; JOB_FIXED];
    fixed[..24].copy_from_slice(image.id.bytes());
    fixed[24..32].copy_from_slice(&image.ctime.0.to_le_bytes());
    fixed[32..40].copy_from_slice(&image.expires_at.0.to_le_bytes());
    fixed[40..48].copy_from_slice(&job.requeue_at.0.to_le_bytes());
    fixed[48..52].copy_from_slice(&image.delay.bits().to_le_bytes());
    fixed[52..56].copy_from_slice(&image.retry.bits().to_le_bytes());
    fixed[56..58].copy_from_slice(&image.replicate.to_le_bytes());
    fixed[58..60].copy_from_slice(&image.nacks.to_le_bytes());
    fixed[60..62].copy_from_slice(&image.additional_deliveries.to_le_bytes());
    fixed[62] = image.flags;
    fixed[63] = image.state;
    fixed[64..68].copy_from_slice(&(image.queue.len() as u32).to_le_bytes());
    fixed[68..].copy_from_slice(&(image.nodes.len() as u32).to_le_bytes());
    out.reserve(JOB_FIXED + image.queue.len() + image.nodes.len() * NODE_LEN + image.body.len());
    out.extend_from_slice(&fixed);
    out.extend_from_slice(&image.queue);
    image.nodes.iter().for_each(|node| out.extend_from_slice(node.bytes()));
    out.extend_from_slice(image.body.bytes());
}

/// Returns the body at the end of a payload, if the payload is a job that may be derived from another one,
/// such as a dead letter or a topic's copy. Only such jobs share bodies (`shared_bodies.rs`).
pub(super) fn derived_body(kind: u8, mut payload: &[u8]) -> Option<&[u8]> {
    let number =
        |bytes: &[u8], at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    match kind {
        JOB => {}
        // Skips the extras and their four-byte length.
        JOB_WITH_EXTRAS => payload = payload.get(4 + number(payload, 0)?..)?,
        _ => return None,
    }
    // All derived IDs encode the maximum TTL. The comparison ignores its lowest bit.
    let may_be_derived = JobId::from_bytes(*payload.first_chunk()?).ttl_minutes() | 1 == u16::MAX;
    let queue_len = number(payload, 64)?;
    let node_count = number(payload, 68)?;
    payload.get(JOB_FIXED + queue_len + node_count * NODE_LEN..).filter(|_| may_be_derived)
}

fn decode_extras<'a>(input: &mut &'a [u8]) -> Result<Extras<'a>, RecordError> {
    let len = u32::from_le_bytes(array(input)?) as usize;
    let extras = input.split_off(..len).and_then(Extras::parse);
    extras.filter(|extras| !extras.is_empty()).ok_or(RecordError::Field("extras"))
}

/// Decodes a job, whose body extends to the end of `input`. It has the return type of `Record::decode` to
/// avoid a move, because the value is large and a file holds millions of jobs.
fn decode_job<'a>(
    mut input: &'a [u8],
    extras: Extras<'a>,
    nodes: &'a mut Vec<NodeId>,
) -> Result<Option<Record<'a>>, RecordError> {
    let input = &mut input;
    let id = JobId::from_bytes(array(input)?);
    let ctime = Ctime(u64::from_le_bytes(array(input)?));
    let expires_at = UnixMillis(u64::from_le_bytes(array(input)?));
    let requeue_at = UnixMillis(u64::from_le_bytes(array(input)?));
    let delay = Span32::from_bits(u32::from_le_bytes(array(input)?));
    let retry = Span32::from_bits(u32::from_le_bytes(array(input)?));
    let replicate = u16::from_le_bytes(array(input)?);
    let nacks = u16::from_le_bytes(array(input)?);
    let additional_deliveries = u16::from_le_bytes(array(input)?);
    let [flags, state] = array(input)?;
    // Only validates the state.
    queued(state)?;
    let queue_len = u32::from_le_bytes(array(input)?) as usize;
    let node_count = u32::from_le_bytes(array(input)?);
    let queue = Cow::Borrowed(input.split_off(..queue_len).ok_or(RecordError::Lengths)?);
    read_nodes(input, node_count, nodes)?;
    let nodes = Cow::Borrowed(&nodes[..]);
    if queue.len() > MAX_BULK_LEN || input.len() > MAX_BULK_LEN {
        return Err(RecordError::Lengths);
    }
    Ok(Some(Record::Job(JobRecord {
        image: JobImage {
            id,
            state,
            flags,
            replicate,
            expires_at,
            ctime,
            delay,
            retry,
            nacks,
            additional_deliveries,
            queue,
            body: BodyArg::Borrowed(input),
            nodes,
            extras,
        },
        requeue_at,
    })))
}

fn encode_standing(standing: &Standing, out: &mut Vec<u8>) {
    let mut fixed = [0; 38];
    fixed[..24].copy_from_slice(standing.id.bytes());
    fixed[24..32].copy_from_slice(&standing.requeue_at.0.to_le_bytes());
    fixed[32..34].copy_from_slice(&standing.nacks.to_le_bytes());
    fixed[34..36].copy_from_slice(&standing.additional_deliveries.to_le_bytes());
    fixed[36] = standing.flags;
    fixed[37] = if standing.queued { JobRecord::QUEUED } else { JobRecord::ACTIVE };
    out.extend_from_slice(&fixed);
}

fn decode_standing(input: &mut &[u8]) -> Result<Standing, RecordError> {
    let id = JobId::from_bytes(array(input)?);
    let requeue_at = UnixMillis(u64::from_le_bytes(array(input)?));
    let nacks = u16::from_le_bytes(array(input)?);
    let additional_deliveries = u16::from_le_bytes(array(input)?);
    let [flags, state] = array(input)?;
    Ok(Standing { id, requeue_at, nacks, additional_deliveries, flags, queued: queued(state)? })
}

/// Returns whether a state byte means queued. Fails for an unknown state.
fn queued(state: u8) -> Result<bool, RecordError> {
    match state {
        JobRecord::ACTIVE => Ok(false),
        JobRecord::QUEUED => Ok(true),
        _ => Err(RecordError::Field("state")),
    }
}

/// Encodes the layout that `Holders` and `Acked` share.
fn encode_nodes(
    id: JobId,
    expires_at: UnixMillis,
    holders: &[NodeId],
    confirmed: &[NodeId],
    out: &mut Vec<u8>,
) {
    out.extend_from_slice(id.bytes());
    out.extend_from_slice(&expires_at.0.to_le_bytes());
    out.extend_from_slice(&(holders.len() as u32).to_le_bytes());
    out.extend_from_slice(&(confirmed.len() as u32).to_le_bytes());
    holders.iter().chain(confirmed).for_each(|node| out.extend_from_slice(node.bytes()));
}

/// Decodes the layout that `Holders` and `Acked` share. Both lists borrow from `nodes`.
fn decode_nodes<'a>(input: &mut &[u8], nodes: &'a mut Vec<NodeId>) -> Result<Acked<'a>, RecordError> {
    let id = JobId::from_bytes(array(input)?);
    let expires_at = UnixMillis(u64::from_le_bytes(array(input)?));
    let [holders, confirmed] = [u32::from_le_bytes(array(input)?), u32::from_le_bytes(array(input)?)];
    read_nodes(input, holders, nodes)?;
    read_nodes(input, confirmed, nodes)?;
    let (holders, confirmed) = nodes.split_at(holders as usize);
    Ok(Acked { id, expires_at, holders: Cow::Borrowed(holders), confirmed: Cow::Borrowed(confirmed) })
}

fn read_nodes(input: &mut &[u8], count: u32, nodes: &mut Vec<NodeId>) -> Result<(), RecordError> {
    if count as usize > JobImage::MAX_NODES {
        return Err(RecordError::Lengths);
    }
    let bytes = input.split_off(..count as usize * NODE_LEN).ok_or(RecordError::Lengths)?;
    nodes.extend(bytes.as_chunks::<NODE_LEN>().0.iter().map(|bytes| NodeId::from_bytes(*bytes)));
    Ok(())
}

/// Takes `N` bytes from the front of `input`.
fn array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], RecordError> {
    let (head, rest) = input.split_first_chunk().ok_or(RecordError::Lengths)?;
    *input = rest;
    Ok(*head)
}

#[cfg(test)]
pub(crate) mod tests;
