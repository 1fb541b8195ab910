//! Equal bodies of derived jobs, such as those of a topic's queues, stored once. Only files of version 4 have these frames.
//!
//! | kind | payload                                                                                   |
//! |------|-------------------------------------------------------------------------------------------|
//! | 64   | the kind of a job's record (1 byte), then its payload                                     |
//! | 65   | the same without the body, then the offset of the frame of kind 64 that has it (8 bytes)  |
//!
//! Writer and reader both remember the latest bodies of kind 64, by one rule, so a file is still read in one pass. A record whose
//! body was in a damaged frame counts as damaged.

use std::collections::{BTreeMap, VecDeque};

use super::frame::Framer;
use super::record::{MAX_PAYLOAD, Record, RecordError, derived_body};
use crate::types::{BodyArg, NodeId};

const WITH_BODY: u8 = 64;
const WITHOUT_BODY: u8 = 65;

/// A body is remembered while it and the later ones take no more than this, and as long as it is the last. Part of the format.
const WINDOW: usize = 2 << 20;
const LENGTHS: std::ops::RangeInclusive<usize> = 64..=64 << 20;
/// So many records use one frame's body, which bounds what one damaged frame costs.
const MOST_USES: u32 = 64;

/// The latest bodies, each with the offset of its frame.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentBodies {
    bodies: VecDeque<(u64, Box<[u8]>)>,
    bytes: usize,
}

impl RecentBodies {
    fn get(&self, offset: u64) -> Option<&[u8]> {
        let index = self.bodies.binary_search_by_key(&offset, |(offset, _)| *offset).ok()?;
        Some(&self.bodies[index].1)
    }

    fn add(&mut self, offset: u64, body: &[u8], mut forget: impl FnMut(u64, &[u8])) {
        self.bytes += body.len();
        while self.bytes > WINDOW
            && let Some((offset, oldest)) = self.bodies.pop_front()
        {
            self.bytes -= oldest.len();
            forget(offset, &oldest);
        }
        self.bodies.push_back((offset, body.into()));
    }

    /// Like [`Record::decode`], for the frame at this offset of a file that may share bodies.
    pub(super) fn decode<'a>(
        &'a mut self,
        (offset, kind): (u64, u8),
        payload: &'a [u8],
        nodes: &'a mut Vec<NodeId>,
    ) -> Result<Option<Record<'a>>, RecordError> {
        if kind != WITH_BODY && kind != WITHOUT_BODY {
            return Record::decode(kind, payload, nodes);
        }
        let (inner_kind, mut payload) = payload.split_first().ok_or(RecordError::Lengths)?;
        let mut source = None;
        if kind == WITHOUT_BODY {
            let (rest, offset) = payload.split_last_chunk().ok_or(RecordError::Lengths)?;
            (payload, source) = (rest, Some(u64::from_le_bytes(*offset)));
        }
        let Some(Record::Job(mut job)) = Record::decode(*inner_kind, payload, nodes)? else {
            return Err(RecordError::Field("kind"));
        };
        match source {
            Some(source) => {
                job.image.body = BodyArg::Borrowed(self.get(source).ok_or(RecordError::Field("body"))?)
            }
            None => self.add(offset, job.image.body.bytes(), |_, _| {}),
        }
        Ok(Some(Record::Job(job)))
    }
}

/// Frames the records of one file, and leaves out the bodies that it has just framed.
#[derive(Clone, Debug, Default)]
pub(super) struct BodySharing {
    recent: RecentBodies,
    /// By a body's checksum: its frame, and how many records use it.
    by_checksum: BTreeMap<u32, (u64, u32)>,
    payload: Vec<u8>,
}

impl BodySharing {
    #[inline(never)]
    pub(super) fn frame(&mut self, framer: &mut Framer, kind: u8, payload: &[u8], out: &mut Vec<u8>) {
        let is_shared = |body: &&[u8]| LENGTHS.contains(&body.len()) && payload.len() < MAX_PAYLOAD;
        let Some(body) = derived_body(kind, payload).filter(is_shared) else {
            return framer.frame(kind, payload, out);
        };
        let (checksum, BodySharing { recent, by_checksum, payload: framed }) = (crc32c::crc32c(body), self);
        framed.clear();
        framed.push(kind);
        match by_checksum.get_mut(&checksum) {
            Some((source, uses)) if *uses < MOST_USES && recent.get(*source) == Some(body) => {
                *uses += 1;
                framed.extend_from_slice(&payload[..payload.len() - body.len()]);
                framed.extend_from_slice(&source.to_le_bytes());
                framer.frame(WITHOUT_BODY, framed, out);
            }
            _ => {
                by_checksum.insert(checksum, (framer.offset(), 1));
                recent.add(framer.offset(), body, |offset, body| {
                    let checksum = crc32c::crc32c(body);
                    if by_checksum.get(&checksum).is_some_and(|(source, _)| *source == offset) {
                        by_checksum.remove(&checksum);
                    }
                });
                framed.extend_from_slice(payload);
                framer.frame(WITH_BODY, framed, out);
            }
        }
        framed.clear();
        framed.shrink_to(WINDOW);
    }
}

#[cfg(test)]
mod tests;
