//! Encodes single messages into a batch frame.
//!
//! `FrameWriter` opens and closes the frame. `mod.rs` specifies the wire format.
//!
//! `encode` handles the frequent messages and `encode_rare` the others without a length. `payload.rs` has those with a
//! length.

use super::super::encode::{count_flags, pause_bits};
use super::super::extension;
use super::super::message::{
    MAX_JOBS, Message, Notice, Totals, extensions, flag as frame_flag, kind, long_entries,
};
use super::{FLAG_SHIFT, HAS_EXTRAS, JOB_FIXED_LEN, KIND_MASK, flag, ownership, payload};
use crate::types::limits::MAX_BULK_LEN;
use crate::types::{Form, JobId, JobImage, NodeId, UnixMillis};

/// Appends a message. Panics for PING, PONG and MEET, which need their own
/// frames.
#[inline]
pub(crate) fn encode(message: &Message<'_>, now: UnixMillis, out: &mut Vec<u8>) {
    match message {
        Message::Notice { job, notice } => encode_notice(*job, *notice, out),
        Message::ReplJob { job, no_reply } => {
            out.push(head(kind::REPLJOB, u8::from(*no_reply) * frame_flag::NOREPLY));
            encode_job(job, now, out);
        }
        Message::End { job, end } => ownership::encode_end(job, end, out),
        _ => encode_rare(message, now, out),
    }
}

/// Encodes the infrequent messages. It is a separate function so that the hot path in `encode` stays small.
#[inline(never)]
fn encode_rare(message: &Message<'_>, now: UnixMillis, out: &mut Vec<u8>) {
    match message {
        Message::Notice { .. } | Message::ReplJob { .. } | Message::End { .. } => encode(message, now, out),
        Message::YourJobs { jobs } => encode_your_jobs(jobs, now, out),
        Message::Fail { node } => {
            out.push(head(kind::FAIL, 0));
            out.extend_from_slice(node.bytes());
        }
        Message::NeedJobs { queue, count } => {
            out.push(head(kind::NEEDJOBS, 0));
            put_number(u64::from((*count).clamp(1, MAX_JOBS)), out);
            put_name(queue, out);
        }
        Message::Pause { queue, input, output } => {
            out.push(head(kind::PAUSE, pause_bits(*input, *output) as u8));
            put_name(queue, out);
        }
        Message::Holders { job, nodes } => {
            put_job_id(kind::HOLDERS, 0, *job, out);
            put_nodes(nodes, out);
        }
        Message::SyncJob { job } => {
            out.push(head(kind::SYNCJOB, 0));
            encode_job(job, now, out);
        }
        Message::LostJobs => out.push(head(kind::LOSTJOBS, 0)),
        Message::Ping { .. } | Message::Pong { .. } | Message::Meet { .. } => {
            unreachable!("{} is not for batches", message.name())
        }
        long_entries::any!() => put_with_length(message.kind(), out, |out| payload::put(message, now, out)),
        extensions::any!() => {
            let carrier = extension::pack(message).expect("every extension has a row");
            encode_rare(&carrier, now, out)
        }
    }
}

/// Appends a length-prefixed message. `kind` must be at least 32, and `put` appends the payload.
pub(in crate::bus) fn put_with_length(kind: u16, out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    debug_assert!(kind > u16::from(KIND_MASK));
    out.push(head(kind::WITH_LENGTH, 0));
    put_number(u64::from(kind), out);
    // A placeholder for the length, which is filled in below.
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    put(out);
    let len = u32::try_from(out.len() - start).expect("a message is shorter than a frame");
    out[start - 4..start].copy_from_slice(&len.to_le_bytes());
}

/// Appends a YOURJOBS message with 1 to `MAX_JOBS` jobs.
pub(in crate::bus) fn encode_your_jobs(jobs: &[JobImage<'_>], now: UnixMillis, out: &mut Vec<u8>) {
    let count = jobs.len() as u32;
    assert!((1..=MAX_JOBS).contains(&count), "{count} jobs in one message");
    out.push(head(kind::YOURJOBS, 0));
    put_number(u64::from(count), out);
    jobs.iter().for_each(|job| encode_job(job, now, out));
}

/// Appends a notice: a short message about one job.
fn encode_notice(job: JobId, notice: Notice, out: &mut Vec<u8>) {
    let flags = match notice {
        Notice::Queued { counts, totals } => {
            count_flags(counts) | (u8::from(totals.is_some()) * flag::TOTALS)
        }
        Notice::GotAck { known } => u8::from(known) * flag::KNOWN,
        Notice::SetAck { done, .. } => u8::from(done) * flag::DONE,
        _ => 0,
    };
    put_job_id(notice.kind(), flags, job, out);
    match notice {
        Notice::Enqueue { delay } => put_number(delay.millis().0, out),
        Notice::Queued { totals: Some(totals), .. } => put_totals(totals, out),
        Notice::SetAck { nodes_known, digest, .. } => {
            out.extend_from_slice(&digest.to_le_bytes());
            put_number(u64::from(nodes_known), out);
        }
        _ => {}
    }
}

fn put_totals(totals: Totals, out: &mut Vec<u8>) {
    out.extend_from_slice(&totals.nacks.to_le_bytes());
    out.extend_from_slice(&totals.additional_deliveries.to_le_bytes());
}

/// Appends a job.
pub(super) fn encode_job(job: &JobImage<'_>, now: UnixMillis, out: &mut Vec<u8>) {
    let has_extras = !job.extras.is_empty();
    assert!(job.state < 16, "a state of four bits, not {}", job.state);
    let mut fixed = [0; JOB_FIXED_LEN];
    fixed[..24].copy_from_slice(job.id.bytes());
    fixed[24] = job.state | (u8::from(has_extras) * HAS_EXTRAS);
    fixed[25] = Form::Message { now }.flags(job.flags);
    fixed[26..28].copy_from_slice(&job.replicate.to_le_bytes());
    fixed[28..].copy_from_slice(&job.ctime.0.to_le_bytes());
    out.extend_from_slice(&fixed);
    put_number(job.expires_at.since(now).0, out);
    put_number(job.delay.millis().0, out);
    put_number(job.retry.millis().0, out);
    put_number(u64::from(job.nacks), out);
    put_number(u64::from(job.additional_deliveries), out);
    put_name(&job.queue, out);
    put_name(job.body.bytes(), out);
    put_nodes(&job.nodes, out);
    if has_extras {
        put_name(job.extras.bytes(), out);
    }
}

/// Packs the kind and the flags into the first byte of a message.
pub(super) fn head(kind: u16, flags: u8) -> u8 {
    let kind = kind as u8;
    debug_assert!(kind <= KIND_MASK && flags < 8);
    kind | flags << FLAG_SHIFT
}

/// Appends the first byte of a message, followed by a job ID.
fn put_job_id(kind: u16, flags: u8, job: JobId, out: &mut Vec<u8>) {
    let mut bytes = [0; 25];
    bytes[0] = head(kind, flags);
    bytes[1..].copy_from_slice(job.bytes());
    out.extend_from_slice(&bytes);
}

/// Appends a LEB128 varint.
pub(super) fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a length-prefixed byte string.
pub(super) fn put_name(bytes: &[u8], out: &mut Vec<u8>) {
    assert!(bytes.len() <= MAX_BULK_LEN);
    put_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

pub(super) fn put_nodes(nodes: &[NodeId], out: &mut Vec<u8>) {
    assert!(nodes.len() <= JobImage::MAX_NODES);
    put_number(nodes.len() as u64, out);
    nodes.iter().for_each(|node| out.extend_from_slice(node.bytes()));
}
