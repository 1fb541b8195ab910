//! The batch encoding of the messages about job ownership and the end of a job. `mod.rs` defines the terms
//! number, span and name.
//!
//! Holders *consent* to a bid if they have no objection. STORED and SETTLED refer to a range of numbered ENDs.
//! `bus/ownership.rs` explains the fields.
//!
//! | kind        | flags                               | what follows                                          |
//! |-------------|-------------------------------------|-------------------------------------------------------|
//! | 21 END      | 1 numbered, 2 successor, 4 uncounted | job ID, 1 byte reason, 4 bytes digest, 4 bytes number |
//! | 55 STATE    |                                     | reports                                               |
//! | 56 BID      |                                     | for each: 4 bytes number, 1 byte: 1 for a command, report |
//! | 57 CONSENT  |                                     | for each: job ID, 4 bytes number of the bid           |
//! | 58 STORED   |                                     | 4 bytes first number, 4 bytes count                   |
//! | 59 SETTLED  |                                     | the same                                              |
//! | 60 STOPPING |                                     |                                                       |
//!
//! An END without a number carries the age of its fan-out in that field.
//!
//! A report: job ID; 4 bytes term, 2 bytes step, the owner's ID; 1 byte stage; due time: a span plus one, or 0 for never; nacks and
//! additional deliveries: numbers; number of holders, their IDs, 1 byte: how many have confirmed; extras: as a name.

use super::super::message::{Message, kind};
use super::super::ownership::{Bid, End, EndRange, JobReport};
use super::decode::{Decoded, Input};
use super::encode::{head, put_name, put_nodes, put_number};
use crate::types::ownership::{Ownership, Stage, Version};
use crate::types::{EndReason, JobId, Millis, UnixMillis};

/// The END has a sequence number, by which it is confirmed.
const NUMBERED: u8 = 1;
/// The sender holds the dead letter or the moved job that replaces the ended one.
const SUCCESSOR: u8 = 2;
/// No node has counted this end in its statistics yet.
const UNCOUNTED: u8 = 4;

/// The limit on a decoded duration, about 35,000 years, so that arithmetic on a due time cannot overflow.
const MAX_SPAN_MS: u64 = 1 << 50;

#[inline]
pub(super) fn encode_end(job: &JobId, end: &End, out: &mut Vec<u8>) {
    let flags = (u8::from(end.number.is_some()) * NUMBERED)
        | (u8::from(end.has_successor) * SUCCESSOR)
        | (u8::from(end.is_uncounted) * UNCOUNTED);
    let mut bytes = [0; 34];
    bytes[0] = head(kind::END, flags);
    bytes[1..25].copy_from_slice(job.bytes());
    bytes[25] = EndReason::code(end.reason);
    bytes[26..30].copy_from_slice(&end.digest.to_le_bytes());
    bytes[30..].copy_from_slice(&end.number.unwrap_or(end.age).to_le_bytes());
    out.extend_from_slice(&bytes);
}

pub(super) fn put_report(report: &JobReport, now: UnixMillis, out: &mut Vec<u8>) {
    let record = &report.record;
    out.extend_from_slice(report.job.bytes());
    out.extend_from_slice(&record.version.to_bytes());
    out.push(record.stage as u8);
    put_number(if record.due.is_never() { 0 } else { record.due.since(now).0 + 1 }, out);
    put_number(u64::from(record.nacks), out);
    put_number(u64::from(record.additional_deliveries), out);
    put_nodes(&report.holders, out);
    out.push(report.confirmed);
    put_name(report.extras.bytes(), out);
}

impl JobReport {
    /// Encodes the report for transport in the extras of a replica.
    pub(crate) fn to_bytes(&self, now: UnixMillis) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_report(self, now, &mut bytes);
        bytes
    }

    /// Decodes what `to_bytes` wrote. Returns `None` if it is malformed.
    pub(crate) fn from_bytes(bytes: &[u8], now: UnixMillis) -> Option<JobReport> {
        Input { rest: bytes, now }.report().ok()
    }
}

impl<'a> Input<'a> {
    /// Decodes an END, whose first byte had these flags.
    #[inline]
    pub(super) fn end(&mut self, flags: u8) -> Decoded<(JobId, End)> {
        let (job, [reason], digest, number) = (self.job_id()?, self.array()?, self.u32_le()?, self.u32_le()?);
        let end = End {
            reason: EndReason::from_code(reason),
            digest,
            number: (flags & NUMBERED != 0).then_some(number),
            has_successor: flags & SUCCESSOR != 0,
            is_uncounted: flags & UNCOUNTED != 0,
            age: if flags & NUMBERED == 0 { number } else { 0 },
            // Only a fan-out's END needs this time, from which its `age` counts.
            sent_at: (EndReason::from_code(reason) == Some(EndReason::Distributed)).then_some(self.now),
        };
        Ok((job, end))
    }

    /// Decodes the payload of a length-prefixed ownership message. Returns `None` for an unknown kind.
    pub(super) fn ownership_message(&mut self, message_kind: u16) -> Decoded<Option<Message<'a>>> {
        Ok(Some(match message_kind {
            kind::STATE => Message::State { jobs: self.list(Input::report)? },
            kind::BID => Message::Bids { bids: self.list(Input::bid)? },
            kind::CONSENT => {
                Message::Consent { bids: self.list(|input| Ok((input.job_id()?, input.u32_le()?)))? }
            }
            kind::STORED => Message::Stored { ends: EndRange { first: self.u32_le()?, len: self.u32_le()? } },
            kind::SETTLED => {
                Message::Settled { ends: EndRange { first: self.u32_le()?, len: self.u32_le()? } }
            }
            kind::STOPPING => Message::Stopping,
            _ => return Ok(None),
        }))
    }

    /// Decodes the rest of the message as a list, by calling `item` repeatedly.
    pub(super) fn list<T>(&mut self, item: impl Fn(&mut Input<'a>) -> Decoded<T>) -> Decoded<Vec<T>> {
        std::iter::from_fn(|| (!self.rest.is_empty()).then(|| item(self))).collect()
    }

    fn bid(&mut self) -> Decoded<Bid> {
        let (number, [is_for_command]) = (self.u32_le()?, self.array()?);
        Ok(Bid { number, is_for_command: is_for_command != 0, report: self.report()? })
    }

    fn report(&mut self) -> Decoded<JobReport> {
        let (job, version, [stage]) = (self.job_id()?, Version::from_bytes(self.array()?), self.array()?);
        // The time until the job is due is stored plus one, and 0 means never.
        let left = self.number(u64::MAX)?.min(MAX_SPAN_MS).checked_sub(1);
        let record = Ownership {
            version,
            stage: Stage::from_number(stage),
            due: left.map_or(UnixMillis::NEVER, |left| self.now + Millis(left)),
            nacks: self.number(u64::from(u16::MAX))? as u16,
            additional_deliveries: self.number(u64::from(u16::MAX))? as u16,
        };
        let (holders, [confirmed]) = (self.nodes()?, self.array()?);
        Ok(JobReport { job, record, holders, confirmed, extras: self.extras()?.to_static() })
    }

    fn u32_le(&mut self) -> Decoded<u32> {
        self.array().map(u32::from_le_bytes)
    }
}
