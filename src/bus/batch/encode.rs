//! Encodes single messages into a batch frame.
//!
//! `FrameWriter` opens and closes the frame. `mod.rs` specifies the wire format.
//!
//! A *batch* packs several bus messages into one frame. In it, a *number* is a varint, and a *name* is any
//! length-prefixed byte string. `encode` handles the frequent messages, and passes the others down a chain:
//! `encode_rare`, `ownership::encode`, `encode_about_queues`, `encode_about_jobs`.

use super::super::encode::{count_flags, pause_bits};
use super::super::extension;
use super::super::header::Features;
use super::super::message::{MAX_JOBS, Message, Notice, Totals, flag as frame_flag, kind};
use super::super::words::{Ballot, GroupWord, KeyAnswer, KeyStage, Matching, Motion};
use super::{FLAG_SHIFT, HAS_EXTRAS, JOB_FIXED_LEN, KIND_MASK, flag, ownership};
use crate::types::limits::MAX_BULK_LEN;
use crate::types::{Form, JobId, JobImage, JobSearch, NodeId, PolicyRow, QueueFigures, UnixMillis};

/// Appends a message for a peer with these features. Panics for PING, PONG and MEET, which need their own
/// frames.
#[inline]
pub(crate) fn encode(message: &Message<'_>, peer: Features, now: UnixMillis, out: &mut Vec<u8>) {
    match message {
        Message::Notice { job, notice } => encode_notice(*job, *notice, out),
        Message::ReplJob { job, no_reply } => {
            out.push(head(kind::REPLJOB, u8::from(*no_reply) * frame_flag::NOREPLY));
            encode_job(job, peer, now, out);
        }
        Message::End { job, end } => ownership::encode_end(job, end, out),
        _ => encode_rare(message, peer, now, out),
    }
}

/// Encodes the infrequent messages. It is a separate function so that the hot path in `encode` stays small.
#[inline(never)]
fn encode_rare(message: &Message<'_>, peer: Features, now: UnixMillis, out: &mut Vec<u8>) {
    match message {
        Message::Notice { .. } | Message::ReplJob { .. } | Message::End { .. } => {
            encode(message, peer, now, out)
        }
        Message::YourJobs { jobs } => encode_your_jobs(jobs, peer, now, out),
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
        Message::HaveJobs { queue } => {
            out.push(head(kind::HAVEJOBS, 0));
            put_name(queue, out);
        }
        Message::SyncJob { job } => {
            out.push(head(kind::SYNCJOB, 0));
            encode_job(job, peer, now, out);
        }
        Message::LostJobs => out.push(head(kind::LOSTJOBS, 0)),
        Message::Ping { .. } | Message::Pong { .. } | Message::Meet { .. } => {
            unreachable!("{} is not for batches", message.name())
        }
        // The guard appends the message if it is about ownership.
        _ if ownership::encode(message, now, out) => {}
        _ => encode_about_queues(message, peer, now, out),
    }
}

/// Encodes the length-prefixed messages about whole queues, searches and lists of jobs.
fn encode_about_queues(message: &Message<'_>, peer: Features, now: UnixMillis, out: &mut Vec<u8>) {
    match message {
        Message::PolicyDigests { digests } => put_with_length(kind::POLICYDIGESTS, out, |out| {
            digests.iter().for_each(|digest| out.extend_from_slice(&digest.to_le_bytes()));
        }),
        Message::AskFigures { question, queue, after, count } => {
            put_with_length(kind::ASKFIGURES, out, |out| {
                [*question, *after, u64::from(*count)].into_iter().for_each(|number| put_number(number, out));
                queue.iter().for_each(|queue| put_name(queue, out));
            });
        }
        Message::Figures { question, whole, queues } => put_with_length(kind::FIGURES, out, |out| {
            put_number(*question, out);
            out.push(u8::from(*whole));
            queues.iter().for_each(|queue| put_queue_statistics(queue, out));
        }),
        Message::AskPiece { question, cursor, search } => put_with_length(kind::ASKPIECE, out, |out| {
            put_number(*question, out);
            put_number(*cursor, out);
            search.iter().for_each(|search| put_search(search, out));
        }),
        Message::Order { number, ends, search } => put_with_length(kind::ORDER, out, |out| {
            put_number(*number, out);
            out.push(u8::from(*ends));
            put_search(search, out);
        }),
        Message::OrderDone { number, jobs } => put_with_length(kind::ORDERDONE, out, |out| {
            put_number(*number, out);
            put_number(*jobs, out);
        }),
        Message::Piece { question, piece } => put_with_length(kind::PIECE, out, |out| {
            [*question, piece.next, piece.matches].into_iter().for_each(|number| put_number(number, out));
            put_number(piece.queues.len() as u64, out);
            piece.queues.iter().for_each(|queue| put_queue_statistics(queue, out));
            put_number(piece.jobs.len() as u64, out);
            for found in &piece.jobs {
                put_number(found.at.0, out);
                put_number(found.size, out);
                encode_job(&found.job, peer, now, out);
            }
        }),
        Message::Cancelled { jobs } => put_job_ids(kind::CANCELLED, jobs, out),
        Message::Commit { jobs } => put_job_ids(kind::COMMIT, jobs, out),
        Message::TakeJobs { jobs } => put_job_ids(kind::TAKEJOBS, jobs, out),
        Message::LackJobs { jobs } => put_job_ids(kind::LACKJOBS, jobs, out),
        Message::Policies { rows } => put_with_length(kind::POLICIES, out, |out| {
            rows.iter().for_each(|row| put_policy(row, out));
        }),
        Message::Match { queue, word } => {
            put_with_length(kind::MATCH, out, |out| encode_match(queue, *word, out));
        }
        _ => encode_about_jobs(message, peer, now, out),
    }
}

/// Encodes the remaining length-prefixed messages. A message without a kind of its own is an *extension*, and
/// is wrapped in a KEPT message (`bus/extension.rs`).
fn encode_about_jobs(message: &Message<'_>, peer: Features, now: UnixMillis, out: &mut Vec<u8>) {
    match message {
        Message::HeldBack { job, pause, totals } => put_with_length(kind::HELDBACK, out, |out| {
            out.extend_from_slice(job.bytes());
            put_number(pause.0, out);
            put_totals(*totals, out);
        }),
        Message::Trace { job, left, extras } => put_with_length(kind::TRACE, out, |out| {
            out.extend_from_slice(job.bytes());
            put_number(left.0, out);
            put_name(extras.bytes(), out);
        }),
        Message::ReplJobs { first, others } => put_with_length(kind::REPLJOBS, out, |out| {
            encode_job(first, peer, now, out);
            for job in others {
                out.extend_from_slice(job.id.bytes());
                out.extend_from_slice(&job.ctime.0.to_le_bytes());
                put_name(job.body.bytes(), out);
            }
        }),
        Message::AskKept { question, queue, from, to, count, filter } => {
            put_with_length(kind::ASKKEPT, out, |out| {
                [*question, from.0, to.0, u64::from(*count)]
                    .into_iter()
                    .for_each(|number| put_number(number, out));
                [queue, filter].into_iter().for_each(|text| put_name(text, out));
            });
        }
        Message::Kept { question, whole, jobs } => put_with_length(kind::KEPT, out, |out| {
            put_number(*question, out);
            out.push(u8::from(*whole));
            for (id, kept) in jobs {
                out.extend_from_slice(id.bytes());
                put_name(kept, out);
            }
        }),
        Message::AskNames { prefix } => put_with_length(kind::ASKNAMES, out, |out| put_name(prefix, out)),
        Message::Names { prefix, names } => put_with_length(kind::NAMES, out, |out| {
            put_name(prefix, out);
            names.iter().for_each(|name| put_name(name, out));
        }),
        Message::GotJobs { jobs } => put_job_ids(kind::GOTJOBS, jobs, out),
        Message::Group(word) => put_with_length(kind::GROUP, out, |out| put_group_message(word, out)),
        Message::NeedMatches { queue, filter } => put_with_length(kind::NEEDMATCHES, out, |out| {
            [queue, filter].into_iter().for_each(|text| put_name(text, out));
        }),
        Message::AskEnd { job } => {
            put_with_length(kind::ASKEND, out, |out| out.extend_from_slice(job.bytes()));
        }
        Message::AskKey { key, question, job, adds } => put_with_length(kind::ASKKEY, out, |out| {
            out.extend_from_slice(&key.0);
            put_number(*question, out);
            out.extend_from_slice(job.bytes());
            out.push(u8::from(*adds));
        }),
        Message::KeyIs { key, question, answer, job } => put_with_length(kind::KEYIS, out, |out| {
            out.extend_from_slice(&key.0);
            put_number(*question, out);
            put_key_answer(*answer, out);
            job.iter().for_each(|job| encode_job(job, peer, now, out));
        }),
        _ => encode_rare(&extension::pack(message).expect("the callers encode all others"), peer, now, out),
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

/// Appends the statistics of a queue: its name, the number of values, and the values.
fn put_queue_statistics(queue: &QueueFigures, out: &mut Vec<u8>) {
    put_name(&queue.name, out);
    put_number(QueueFigures::NUMBERS as u64, out);
    queue.numbers().into_iter().for_each(|number| put_number(number, out));
}

/// Appends the criteria of a job search. The flags are packed into one byte, the first in the lowest bit.
fn put_search(search: &JobSearch<'_>, out: &mut Vec<u8>) {
    let flags = [
        search.queue.is_some(),
        search.latest_first,
        search.after.is_some(),
        search.before.is_some(),
        search.dead,
    ];
    out.push(search.states);
    out.push(flags.iter().enumerate().map(|(bit, flag)| u8::from(*flag) << bit).sum());
    put_number(u64::from(search.most), out);
    put_name(&search.text, out);
    search.queue.iter().for_each(|queue| put_name(queue, out));
    for (time, job) in search.after.iter().chain(&search.before) {
        put_number(*time, out);
        out.extend_from_slice(job.bytes());
    }
}

/// Appends one field of a queue's policy. It must have a stamp (the time and node of its last change): a row
/// without one is local to this node, and is never sent.
fn put_policy(row: &PolicyRow, out: &mut Vec<u8>) {
    let (stamp, value) = (row.stamp.expect("what holds on one node only is told to nobody"), &row.value);
    out.extend_from_slice(&stamp.clock.0.to_le_bytes());
    out.extend_from_slice(stamp.node.bytes());
    out.push(u8::from(value.is_some()));
    put_name(&row.queue, out);
    put_name(&row.field, out);
    put_name(value.as_deref().unwrap_or_default(), out);
}

/// Appends a YOURJOBS message with 1 to `MAX_JOBS` jobs.
pub(in crate::bus) fn encode_your_jobs(
    jobs: &[JobImage<'_>],
    peer: Features,
    now: UnixMillis,
    out: &mut Vec<u8>,
) {
    let count = jobs.len() as u32;
    assert!((1..=MAX_JOBS).contains(&count), "{count} jobs in one message");
    out.push(head(kind::YOURJOBS, 0));
    put_number(u64::from(count), out);
    jobs.iter().for_each(|job| encode_job(job, peer, now, out));
}

/// Appends the payload of MATCH, a message to or from a queue's coordinator. All subtypes have the same
/// leading fields, which are zero where they are unused.
fn encode_match(queue: &[u8], word: Matching, out: &mut Vec<u8>) {
    const NO_NODE: NodeId = NodeId::from_bytes([0; 20]);
    let (number, jobs, flag, node) = match word {
        Matching::Seek { jobs, in_all } => (0, jobs, in_all, NO_NODE),
        Matching::Withdraw { jobs } => (1, jobs, false, NO_NODE),
        Matching::Offer { jobs } => (2, jobs, false, NO_NODE),
        Matching::Poll => (3, 0, false, NO_NODE),
        Matching::InUse => (9, 0, false, NO_NODE),
        Matching::Call { node, jobs, is_poll } => (4, jobs, is_poll, node),
        Matching::Missing { node, jobs, is_poll } => (5, jobs, is_poll, node),
        Matching::Nothing => (6, 0, false, NO_NODE),
        Matching::AskPermits { wanted, .. } => (7, wanted, false, NO_NODE),
        Matching::Permits { .. } => (8, 0, false, NO_NODE),
    };
    out.extend_from_slice(&[number, u8::from(flag)]);
    put_number(u64::from(jobs), out);
    put_name(queue, out);
    out.extend_from_slice(node.bytes());
    match word {
        Matching::AskPermits { round, received, used, .. } => {
            [round, received, u64::from(used)].into_iter().for_each(|number| put_number(number, out));
        }
        Matching::Permits { round, total } => {
            [round, total].into_iter().for_each(|number| put_number(number, out));
        }
        _ => {}
    }
}

/// Appends a length-prefixed message whose payload is a list of job IDs.
fn put_job_ids(kind: u16, jobs: &[JobId], out: &mut Vec<u8>) {
    put_with_length(kind, out, |out| jobs.iter().for_each(|job| out.extend_from_slice(job.bytes())));
}

/// Appends the payload of GROUP: a subtype byte, then its fields.
fn put_group_message(word: &GroupWord, out: &mut Vec<u8>) {
    let mut begin = |word: u8, numbers: &[u64]| {
        out.push(word);
        numbers.iter().for_each(|number| put_number(*number, out));
    };
    match word {
        GroupWord::AskClock { question } => begin(0, &[*question]),
        GroupWord::Clock { question, clock } => begin(1, &[*question, *clock]),
        GroupWord::AskTurn(Motion { queue, group, job, place, token, in_flight, remember }) => {
            begin(2, &[*token, *place, u64::from(*in_flight), remember.0]);
            out.extend_from_slice(job.bytes());
            [queue, group].into_iter().for_each(|name| put_name(name, out));
        }
        GroupWord::Turn(Ballot { token, clock, verdict, ahead }) => {
            begin(3, &[*token, *clock]);
            out.push(*verdict as u8);
            ahead.iter().for_each(|job| out.extend_from_slice(job.bytes()));
        }
        GroupWord::AskAgain { token } => begin(4, &[*token]),
    }
}

fn put_key_answer(answer: KeyAnswer, out: &mut Vec<u8>) {
    let (word, job) = match answer {
        KeyAnswer::Free => (0, None),
        KeyAnswer::Used => (1, None),
        KeyAnswer::Wait => (2, None),
        KeyAnswer::Known(job, KeyStage::Waits) => (3, Some(job)),
        KeyAnswer::Known(job, KeyStage::Working) => (4, Some(job)),
        KeyAnswer::Known(job, KeyStage::Over) => (5, Some(job)),
    };
    out.push(word);
    job.iter().for_each(|job| out.extend_from_slice(job.bytes()));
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

/// Appends a job. Its extras (optional fields) are left out for a peer that cannot read them.
fn encode_job(job: &JobImage<'_>, peer: Features, now: UnixMillis, out: &mut Vec<u8>) {
    let has_extras = !job.extras.is_empty() && peer.contains(Features::EXTRAS);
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
