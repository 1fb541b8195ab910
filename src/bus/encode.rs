//! Encodes each message as a frame of its own, exactly as an RC1 node would, and avoids values that RC1 mishandles.
//! `batch/` has the compact encoding for newer peers.
//!
//! This format loses some information: fractions of seconds are rounded up, durations that would overflow in
//! RC1 are clamped, and the totals of QUEUED and the digest of SETACK are omitted.
//!
//! A message's number is both the frame type and the kind within a batch. A job ID has 40 characters, and a number four
//! bytes.
//!
//! | Type | Message | Meaning | Fields |
//! | --- | --- | --- | --- |
//! | 0, 1 | PING, PONG | heartbeat and its answer | gossip entries of 104 bytes, as many as the header says |
//! | 2 | MEET | a PING that requests membership | the same |
//! | 3 | FAIL | a majority suspects this node | ID of the node, 40 digits |
//! | 4, 13 | REPLJOB, YOURJOBS | store a replica; take these jobs | number of jobs, 1 to 100; total length; the jobs |
//! | 5 | GOTJOB | the replica is stored | job ID; 0 |
//! | 6 | ENQUEUE | queue this job after a delay | job ID; delay in seconds |
//! | 7, 9 | QUEUED, WILLQUEUE | the sender has queued the job, or is about to | job ID; 0. In QUEUED, message flag 2 counts a NACK, and 4 an additional delivery |
//! | 8 | SETACK | the job is acknowledged | job ID; number of holders, 0 if the sender does not know the job |
//! | 10 | GOTACK | confirms SETACK | job ID; 1 if the sender knew the job |
//! | 11, 14 | DELJOB, WORKING | delete the job; the job is leased | job ID; 0 |
//! | 12 | NEEDJOBS | requests jobs | number of jobs, 1 to 100; length of the queue's name; the name |
//! | 15 | PAUSE | pause or resume a queue | 1 for input, 2 for output; length of the name; the name |
//!
//! Message flag 1 in REPLJOB suppresses GOTJOB. `types/job_image.rs` defines a job's little-endian encoding. Its flags
//! are 1 (the sender has announced the job), 2 (it warns before queuing), 16 (its number of replicas rises with the
//! cluster), 32 (it is tentative) and 128 (a fan-out made it).

use super::header::{Envelope, Header, ip_field, set_len};
use super::message::{
    Counts, Gossip, MAX_JOBS, Message, Notice, PAUSE_INPUT, PAUSE_OUTPUT, extensions, flag, kind,
    long_entries, short_entries,
};
use crate::types::{Form, JobId, JobImage, Span32, UnixMillis};

/// What is known about the node that will receive a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipient {
    /// Possibly an RC1 node, which must receive no extension except the feature announcement.
    MaybeRc1,
    /// A node that has sent a feature announcement, even an empty one.
    HasFeatures,
}

/// Appends a message to `out` as one frame. Returns false, and appends nothing, if the message exists only in
/// batches.
///
/// The frame must not get longer than [`MAX_FRAME_LEN`](super::MAX_FRAME_LEN), and a YOURJOBS must have 1 to
/// [`MAX_JOBS`] jobs.
pub(super) fn encode(
    header: &Header,
    message: &Message<'_>,
    recipient: Recipient,
    now: UnixMillis,
    out: &mut Vec<u8>,
) -> bool {
    let Some(envelope) = envelope(message) else { return false };
    let start = header.encode(envelope, out);
    let form = Form::Message { now };
    match message {
        Message::Ping { gossip } | Message::Pong { gossip } | Message::Meet { gossip } => {
            gossip.iter().for_each(|entry| encode_gossip(entry, recipient, out));
        }
        Message::Fail { node } => out.extend_from_slice(&node.text()),
        Message::ReplJob { job, .. } => encode_jobs(std::slice::from_ref(job), form, out),
        Message::YourJobs { jobs } => encode_jobs(jobs, form, out),
        Message::Notice { job, notice } => encode_job_id(*job, notice.aux(), out),
        Message::NeedJobs { queue, count } => encode_queue(queue, (*count).clamp(1, MAX_JOBS), out),
        Message::Pause { queue, input, output } => {
            encode_queue(queue, pause_bits(*input, *output), out);
        }
        short_entries::any!() | long_entries::any!() | extensions::any!() => {
            unreachable!("{} has no envelope", message.name())
        }
    }
    set_len(start, out);
    true
}

/// Appends a YOURJOBS with these jobs.
pub(super) fn encode_your_jobs(header: &Header, jobs: &[JobImage<'_>], now: UnixMillis, out: &mut Vec<u8>) {
    let start = header.encode(plain(kind::YOURJOBS), out);
    encode_jobs(jobs, Form::Message { now }, out);
    set_len(start, out);
}

/// Encodes the flags of PAUSE.
pub(super) fn pause_bits(input: bool, output: bool) -> u32 {
    (u32::from(input) * PAUSE_INPUT) | (u32::from(output) * PAUSE_OUTPUT)
}

/// Encodes the flags of QUEUED.
pub(super) fn count_flags(counts: Counts) -> u8 {
    (u8::from(counts.nack) * flag::INCR_NACKS) | (u8::from(counts.delivery) * flag::INCR_DELIV)
}

/// Returns the envelope of a message without flags or gossip.
fn plain(message_type: u16) -> Envelope {
    Envelope { message_type, count: 0, message_flags: 0 }
}

/// Returns a message's envelope: the type, flags and number of gossip entries that go into the frame header.
/// Returns `None` if the message exists only in batches.
fn envelope(message: &Message<'_>) -> Option<Envelope> {
    Some(match message {
        Message::Ping { gossip } => heartbeat(kind::PING, gossip),
        Message::Pong { gossip } => heartbeat(kind::PONG, gossip),
        Message::Meet { gossip } => heartbeat(kind::MEET, gossip),
        Message::Fail { .. } => plain(kind::FAIL),
        Message::ReplJob { no_reply, .. } => {
            Envelope { message_flags: u8::from(*no_reply) * flag::NOREPLY, ..plain(kind::REPLJOB) }
        }
        Message::Notice { notice: Notice::Queued { counts, .. }, .. } => {
            Envelope { message_flags: count_flags(*counts), ..plain(kind::QUEUED) }
        }
        Message::Notice { notice, .. } => plain(notice.kind()),
        Message::NeedJobs { .. } => plain(kind::NEEDJOBS),
        Message::YourJobs { .. } => plain(kind::YOURJOBS),
        Message::Pause { .. } => plain(kind::PAUSE),
        // Messages that RC1 does not know exist only in batches.
        short_entries::any!() | long_entries::any!() | extensions::any!() => return None,
    })
}

fn heartbeat(message_type: u16, gossip: &[Gossip]) -> Envelope {
    let count = u16::try_from(gossip.len()).expect("a node table has fewer than 65,536 rows");
    Envelope { count, ..plain(message_type) }
}

impl Notice {
    /// Returns the frame type of this notice, a short message about one job.
    pub(super) fn kind(self) -> u16 {
        match self {
            Notice::GotJob => kind::GOTJOB,
            Notice::Enqueue { .. } => kind::ENQUEUE,
            Notice::Queued { .. } => kind::QUEUED,
            Notice::SetAck { .. } => kind::SETACK,
            Notice::WillQueue => kind::WILLQUEUE,
            Notice::GotAck { .. } => kind::GOTACK,
            Notice::DelJob => kind::DELJOB,
            Notice::Working => kind::WORKING,
        }
    }

    /// Returns the 32-bit value that follows the job ID in the frame.
    fn aux(self) -> u32 {
        match self {
            Notice::Enqueue { delay } => seconds(delay),
            Notice::SetAck { nodes_known, .. } => nodes_known,
            Notice::GotAck { known } => u32::from(known),
            _ => 0,
        }
    }
}

/// Converts a delay to seconds, rounded up and clamped, because RC1 converts them to 32-bit milliseconds.
fn seconds(span: Span32) -> u32 {
    span.millis().secs_ceil().min(u64::from(JobImage::MAX_SPAN_SECS)) as u32
}

/// Appends one gossip entry, the sender's view of another node.
fn encode_gossip(entry: &Gossip, recipient: Recipient, out: &mut Vec<u8>) {
    out.extend_from_slice(&entry.node.text());
    out.extend_from_slice(&entry.ping_sent.to_be_bytes());
    out.extend_from_slice(&entry.pong_received.to_be_bytes());
    out.extend_from_slice(&ip_field(entry.ip));
    out.extend_from_slice(&entry.port.to_be_bytes());
    // An RC1 node aborts if flags are set but it knows none of them. `NodeFlags` holds only known flags.
    out.extend_from_slice(&entry.flags.bits().to_be_bytes());
    let bus_port = entry.bus_port.filter(|_| recipient == Recipient::HasFeatures);
    out.extend_from_slice(&bus_port.unwrap_or(0).to_be_bytes());
    // Pads the entry to its 104 bytes.
    out.extend_from_slice(&[0; 4]);
}

fn encode_jobs(jobs: &[JobImage<'_>], form: Form, out: &mut Vec<u8>) {
    let count = jobs.len() as u32;
    assert!((1..=MAX_JOBS).contains(&count), "{count} jobs in one message");
    let len: usize = jobs.iter().map(JobImage::encoded_len).sum();
    out.extend_from_slice(&count.to_be_bytes());
    out.extend_from_slice(&u32::try_from(len).expect("less than MAX_FRAME_LEN").to_be_bytes());
    jobs.iter().for_each(|job| job.encode(form, out));
}

fn encode_job_id(job: JobId, aux: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(&job.text());
    out.extend_from_slice(&aux.to_be_bytes());
}

/// Appends the payload of NEEDJOBS or PAUSE. `aux` is the number of jobs or the pause bits.
fn encode_queue(queue: &[u8], aux: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(&aux.to_be_bytes());
    out.extend_from_slice(&(queue.len() as u32).to_be_bytes());
    out.extend_from_slice(queue);
}
