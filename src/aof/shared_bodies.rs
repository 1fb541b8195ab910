//! Deduplicates the equal bodies of derived jobs, such as the jobs that a topic fans out to its queues,
//! within one AOF file. Only files of major version 4 have these two kinds of frames:
//!
//! | kind | payload                                                                                   |
//! |------|-------------------------------------------------------------------------------------------|
//! | 64   | the kind of a job's record (1 byte), then its payload                                     |
//! | 65   | the same without the body, then the offset of the frame of kind 64 that has it (8 bytes)  |
//!
//! The writer and the reader keep the same sliding window of recent bodies of kind 64, so a file is still
//! read in one pass. A record whose body was in a damaged frame counts as damaged.
//!
//! `BodySharing` is the writer's side, and `RecentBodies::decode` the reader's.

use std::collections::{BTreeMap, VecDeque};

use super::frame::Framer;
use super::record::{MAX_PAYLOAD, Record, RecordError, derived_body};
use crate::types::{BodyArg, NodeId};

const WITH_BODY: u8 = 64;
const WITHOUT_BODY: u8 = 65;

/// The size of the sliding window in bytes. The newest body stays in it even if that body is larger. This
/// value is part of the file format.
const WINDOW: usize = 2 << 20;
/// The lengths of the bodies that are shared.
const SHARED_LENGTHS: std::ops::RangeInclusive<usize> = 64..=64 << 20;
/// The most records that use one frame's body, which limits the loss from one damaged frame.
const MAX_USES: u32 = 64;

/// The latest bodies, each with the offset of its frame.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentBodies {
    bodies: VecDeque<(u64, Box<[u8]>)>,
    /// The total length of `bodies`.
    bytes: usize,
}

impl RecentBodies {
    fn get(&self, offset: u64) -> Option<&[u8]> {
        let index = self.bodies.binary_search_by_key(&offset, |(offset, _)| *offset).ok()?;
        Some(&self.bodies[index].1)
    }

    /// Adds a body, after evicting the oldest ones until it fits. Calls `on_evict` with the offset and bytes
    /// of each.
    fn add(&mut self, offset: u64, body: &[u8], mut on_evict: impl FnMut(u64, &[u8])) {
        self.bytes += body.len();
        while self.bytes > WINDOW
            && let Some((offset, oldest)) = self.bodies.pop_front()
        {
            self.bytes -= oldest.len();
            on_evict(offset, &oldest);
        }
        self.bodies.push_back((offset, body.into()));
    }

    /// Like [`Record::decode`], for the frame at this offset of a file that may share bodies.
    pub(super) fn decode<'a>(
        &'a mut self,
        offset: u64,
        kind: u8,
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

/// Frames the records of one file, and replaces recently framed bodies with references.
#[derive(Clone, Debug, Default)]
pub(super) struct BodySharing {
    recent: RecentBodies,
    /// Maps a body's checksum to the offset of its frame and the number of records that use it.
    by_checksum: BTreeMap<u32, (u64, u32)>,
}

/// The body that was framed last. If the next record has the identical slice, it needs no checksum and no
/// comparison.
#[derive(Clone, Copy)]
pub(super) struct Framed<'a> {
    body: &'a [u8],
    checksum: u32,
    /// The offset of the frame that holds the body.
    source: u64,
}

impl BodySharing {
    /// Frames a record whose payload is contiguous.
    #[inline(never)]
    pub(super) fn frame(&mut self, framer: &mut Framer, kind: u8, payload: &[u8], out: &mut Vec<u8>) {
        let Some(body) = derived_body(kind, payload) else { return framer.frame(kind, payload, out) };
        self.frame_with_body(framer, kind, payload.split_at(payload.len() - body.len()).into(), None, out);
    }

    /// Frames the record of a job, given as the payload before the body, and the body. `last` is the result
    /// of an earlier call.
    pub(super) fn frame_with_body<'a>(
        &mut self,
        framer: &mut Framer,
        kind: u8,
        [head, body]: [&'a [u8]; 2],
        last: Option<Framed<'a>>,
        out: &mut Vec<u8>,
    ) -> Option<Framed<'a>> {
        let fits = SHARED_LENGTHS.contains(&body.len()) && head.len() + body.len() < MAX_PAYLOAD;
        if !fits || derived_body(kind, head).is_none() {
            framer.frame_parts(kind, &[head, body], out);
            return None;
        }
        let last = last.filter(|last| std::ptr::eq(last.body, body));
        let BodySharing { recent, by_checksum } = self;
        let checksum = last.map_or_else(|| crc32c::crc32c(body), |last| last.checksum);
        // Whether the frame at `source` is still in the window and has this body. Different bodies can have
        // one checksum, so the bytes are compared, unless `last` shows that they are the same.
        let has_body = |source| {
            recent
                .get(source)
                .is_some_and(|known| last.is_some_and(|last| last.source == source) || known == body)
        };
        if let Some((source, uses)) = by_checksum.get_mut(&checksum)
            && *uses < MAX_USES
            && has_body(*source)
        {
            *uses += 1;
            framer.frame_parts(WITHOUT_BODY, &[&[kind], head, &source.to_le_bytes()], out);
            return Some(Framed { body, checksum, source: *source });
        }
        let source = framer.offset();
        by_checksum.insert(checksum, (source, 1));
        // Removes an evicted body from the index, unless a newer frame has taken over its checksum.
        recent.add(source, body, |offset, body| {
            let checksum = crc32c::crc32c(body);
            if by_checksum.get(&checksum).is_some_and(|(source, _)| *source == offset) {
                by_checksum.remove(&checksum);
            }
        });
        framer.frame_parts(WITH_BODY, &[&[kind], head, body], out);
        Some(Framed { body, checksum, source })
    }
}

#[cfg(test)]
mod tests;
