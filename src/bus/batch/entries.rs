//! Cuts a batch into its messages.

use super::super::error::BusError;
use super::super::extension::{self, CARRIER};
use super::super::header::HEADER_LEN;
use super::super::message::{Message, flag as frame_flag, kind};
use super::decode::Input;
use super::{FLAG_SHIFT, KIND_MASK};
use crate::types::{JobId, UnixMillis};

/// The messages of a batch that were not given out yet. Total over any bytes. After an error there are none, unless the
/// faulty message had its length in front.
#[derive(Clone, Debug)]
pub(crate) struct Entries<'a> {
    rest: &'a [u8],
    /// All that follows the header of the frame.
    batch: &'a [u8],
    now: UnixMillis,
    /// Whether the messages inside a carrier are given out, instead of the carrier.
    pub(in crate::bus) unpacks: bool,
    /// The unread rows of the carrier with which `rest` begins, if it was read in part.
    rows: &'a [u8],
}

impl<'a> Entries<'a> {
    /// The messages in what follows the header of a frame that arrives now.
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
            // A message takes as much room as the longest. The frequent ones are put into the result at once, since moving
            // them costs more than reading most of them.
            let fault = match kind {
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
            // Nobody knows where the next message begins.
            self.rest = &[];
            return Some(Err(BusError::InBatch { kind, at, fault }));
        }
    }
}

impl<'a> Entries<'a> {
    /// The message with its length in front that begins `input`; none if this node does not know its kind.
    fn next_with_length(&mut self, mut input: Input<'a>, at: usize) -> Option<Result<Message<'a>, BusError>> {
        // Until the length is read, nobody knows where the next message begins.
        let entry = std::mem::take(&mut self.rest);
        let (kind, message) = match input.split_off_message() {
            Ok((kind, mut inside)) => {
                self.rest = input.rest;
                if kind == kind::KEPT
                    && let Some(mut rows) = self.carried_rows(inside.clone())
                {
                    let message = extension::unpack(&mut rows);
                    self.rows = rows.0.rest;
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

    /// The unread rows of a KEPT message, if it is a well-formed carrier.
    fn carried_rows(&self, mut kept: Input<'a>) -> Option<Rows<'a>> {
        if !self.rows.is_empty() {
            return Some(Rows(Input { rest: self.rows, ..kept }));
        }
        let (question, [_whole]) = (kept.number(u64::MAX).ok()?, kept.array().ok()?);
        if question != CARRIER || !self.unpacks {
            return None;
        }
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
