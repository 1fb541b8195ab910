//! The mark of a log that is written while its predecessor is still being synced, so that nobody waits for a switch.
//!
//! A power loss can then keep records of the new log and lose the end of the old one. Loading both could apply the end of a
//! job without the record of its successor. So the new log's first record gives the length of the old one, and the loader takes
//! the new log for a torn tail if the old one is shorter. Nothing in it was durable, since logs are synced in order.
//!
//! Once the old log is durable, the length is overwritten with 0, so that later damage to the old log cannot cost the new one.
//! The record is an `End`, which all releases skip in a log.

use super::frame::{Framer, HEADER_LEN};
use super::group;
use super::layer::{FileLayer, write_all};
use super::record::Record;

/// The frame that replaces a mark.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Overlap {
    cleared: Vec<u8>,
}

impl Overlap {
    /// For the log with this salt.
    pub(super) fn new(salt: u64) -> Overlap {
        let ((kind, payload), mut cleared) = (Overlap::mark(0), Vec::new());
        Framer::new(salt, HEADER_LEN as u64).frame(kind, &payload, &mut cleared);
        Overlap { cleared }
    }

    /// Kind and payload of the mark behind a log of this length.
    pub(super) fn mark(len: u64) -> (u8, Vec<u8>) {
        let (record, mut payload) = (Record::End { records: len }, Vec::new());
        record.encode(&mut payload);
        (record.kind(), payload)
    }

    /// If the record at this place of a log is a mark that was not cleared: how long the log before must be.
    pub(super) fn needed_len(at: u64, record: &Record<'_>) -> Option<u64> {
        match record {
            Record::End { records }
                if at == HEADER_LEN as u64 && *records > 0 && !group::is_mark(*records) =>
            {
                Some(*records)
            }
            _ => None,
        }
    }

    /// Whether the mark is written in a log of this size.
    pub(super) fn is_within(&self, size: u64) -> bool {
        size >= (HEADER_LEN + self.cleared.len()) as u64
    }

    /// The frame lies within one sector, so a power loss does not tear it. A mark that stays is still true, so a failure is none.
    pub(super) fn clear<L: FileLayer>(&self, layer: &mut L, file: &L::File) {
        let _ = write_all(layer, file, HEADER_LEN as u64, &self.cleared);
    }
}
