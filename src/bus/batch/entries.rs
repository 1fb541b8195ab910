//! Iterates over the messages of a batch, a bus frame that packs several messages (`mod.rs`).
//!
//! A KEPT with the request ID `CARRIER` has extension messages as its rows (`bus/extension.rs`). The iterator
//! yields those one by one.

use super::super::error::BusError;
use super::super::extension::{self, CARRIER};
use super::super::header::HEADER_LEN;
use super::super::message::{Message, flag as frame_flag, kind};
use super::decode::Input;
use super::{FLAG_SHIFT, KIND_MASK};
use crate::types::{JobId, UnixMillis};

/// An iterator over the remaining messages of a batch. No input makes it panic. An error ends the iteration,
/// unless the faulty message had a length prefix.
#[derive(Clone, Debug)]
pub(crate) struct Entries<'a> {
    rest: &'a [u8],
    /// The whole payload of the frame, from which the offsets in errors are computed.
    batch: &'a [u8],
    now: UnixMillis,
    /// Whether to yield the messages inside a carrier instead of the carrier itself.
    pub(in crate::bus) unpacks: bool,
    /// The unread rows of a partly read carrier. `rest` still begins with that carrier.
    rows: &'a [u8],
}

impl<'a> Entries<'a> {
    /// Iterates over `bytes`, the payload of a batch frame. Durations in the messages count from `now`.
    pub(crate) fn new(bytes: &'a [u8], now: UnixMillis) -> Entries<'a> {
        Entries { rest: bytes, batch: bytes, now, unpacks: true, rows: &[] }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Message<'a>, BusError>;

    fn next(&mut self) -> Option<Result<Message<'a>, BusError>> {
        loop {
            let (head, rest) = self.rest.split_first()?;
            let at = HEADER_LEN + self.batch.len() - self.rest.len();
            let mut input = Input { rest, now: self.now };
            let (kind, flags) = (u16::from(head & KIND_MASK), head >> FLAG_SHIFT);
            if kind == kind::WITH_LENGTH {
                match self.next_with_length(input, at) {
                    None => continue,
                    message => return message,
                }
            }
            // A `Message` is as large as its largest variant, so moving one costs more than decoding most
            // kinds. The frequent kinds are therefore built directly in the return value.
            let fault = match kind {
                // The notices: short messages about one job.
                kind::GOTJOB..=kind::DELJOB | kind::WORKING => match input.notice(kind, flags) {
                    Ok((job, notice)) => {
                        self.rest = input.rest;
                        return Some(Ok(Message::Notice { job, notice }));
                    }
                    Err(fault) => fault,
                },
                kind::END => match input.end(flags) {
                    Ok((job, end)) => {
                        self.rest = input.rest;
                        return Some(Ok(Message::End { job, end }));
                    }
                    Err(fault) => fault,
                },
                kind::REPLJOB => match input.job() {
                    Ok(job) => {
                        self.rest = input.rest;
                        return Some(Ok(Message::ReplJob {
                            job,
                            no_reply: flags & frame_flag::NOREPLY != 0,
                        }));
                    }
                    Err(fault) => fault,
                },
                _ => match input.message(kind, flags) {
                    Ok(message) => {
                        self.rest = input.rest;
                        return Some(Ok(message));
                    }
                    Err(fault) => fault,
                },
            };
            // Without a length prefix, the start of the next message is unknown.
            self.rest = &[];
            return Some(Err(BusError::InBatch { kind, at, fault }));
        }
    }
}

impl<'a> Entries<'a> {
    /// Decodes the length-prefixed message at the start of `input`. Returns `None` if its kind is unknown.
    /// `at` is the message's offset in the frame.
    fn next_with_length(&mut self, mut input: Input<'a>, at: usize) -> Option<Result<Message<'a>, BusError>> {
        // If the length cannot be read, the start of the next message is unknown, so `rest` stays empty.
        let entry = std::mem::take(&mut self.rest);
        let (kind, message) = match input.split_off_message() {
            Ok((kind, mut inside)) => {
                self.rest = input.rest;
                if kind == kind::KEPT
                    && let Some(mut rows) = self.carried_rows(inside.clone())
                {
                    let message = extension::unpack(&mut rows);
                    self.rows = rows.0.rest;
                    // Rewinds to the carrier, so that the next call yields its next row.
                    if !self.rows.is_empty() {
                        self.rest = entry;
                    }
                    return message.map(Ok);
                }
                (kind, inside.message_with_length(kind).transpose()?)
            }
            Err(fault) => (kind::WITH_LENGTH, Err(fault)),
        };
        Some(message.map_err(|fault| BusError::InBatch { kind, at, fault }))
    }

    /// Returns the unread rows of a KEPT message, if that message is a well-formed carrier.
    fn carried_rows(&self, mut kept: Input<'a>) -> Option<Rows<'a>> {
        // Continues a carrier that an earlier call has checked.
        if !self.rows.is_empty() {
            return Some(Rows(Input { rest: self.rows, ..kept }));
        }
        let (request_id, [_whole]) = (kept.number(u64::MAX).ok()?, kept.array().ok()?);
        if request_id != CARRIER || !self.unpacks {
            return None;
        }
        // Checks that all rows are complete before any is yielded.
        let mut rows = Rows(kept.clone());
        while !rows.0.rest.is_empty() {
            rows.next()?;
        }
        Some(Rows(kept))
    }
}

/// The rows of a KEPT message.
#[derive(Clone)]
struct Rows<'a>(Input<'a>);

impl<'a> Iterator for Rows<'a> {
    type Item = (JobId, &'a [u8]);

    fn next(&mut self) -> Option<(JobId, &'a [u8])> {
        Some((self.0.job_id().ok()?, self.0.name("kept job").ok()?))
    }
}
