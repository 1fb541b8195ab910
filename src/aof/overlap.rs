//! The overlap mark, which lets a new log be written while its predecessor is still being synced, so that
//! switching logs delays no client.
//!
//! During the overlap, a power loss can keep records of the new log and lose the end of the old one. Loading
//! both could end a job without restoring the job that replaces it, such as its dead letter. The new
//! log's first record therefore holds the length of the old log. If the old log is shorter, the loader cuts
//! off the new log as incomplete. Nothing in the new log was durable, because logs are synced in order.
//!
//! Once the old log is durable, the length is overwritten with 0, so that later damage to the old log cannot cost the new one.
//! The record is an `End`, which all releases skip in a log.

use super::frame::{Framer, HEADER_LEN};
use super::group;
use super::layer::{FileLayer, write_all};
use super::record::Record;

/// The frame that overwrites an overlap mark to clear it.
#[derive(Clone, Debug)]
pub struct Overlap {
    cleared: Vec<u8>,
}

impl Overlap {
    /// Builds the frame for the log with this salt.
    pub(super) fn new(salt: u64) -> Overlap {
        let ((kind, payload), mut cleared) = (Overlap::mark(0), Vec::new());
        Framer::new(salt, HEADER_LEN as u64).frame(kind, &payload, &mut cleared);
        Overlap { cleared }
    }

    /// Returns the kind and payload of the mark that follows a log of length `len`.
    pub(super) fn mark(len: u64) -> (u8, Vec<u8>) {
        let (record, mut payload) = (Record::End { records: len }, Vec::new());
        record.encode(&mut payload);
        (record.kind(), payload)
    }

    /// Returns the length that the previous log must have, if the record at the offset `at` is an uncleared
    /// mark.
    pub(super) fn needed_len(at: u64, record: &Record<'_>) -> Option<u64> {
        match record {
            // The mark is a log's first record. A length of 0 means that it was cleared, and the marks of
            // `group.rs` are `End` records too.
            Record::End { records }
                if at == HEADER_LEN as u64 && *records > 0 && !group::is_mark(*records) =>
            {
                Some(*records)
            }
            _ => None,
        }
    }

    /// Returns whether a log of this size already contains the mark.
    pub(super) fn is_within(&self, size: u64) -> bool {
        size >= (HEADER_LEN + self.cleared.len()) as u64
    }

    /// Overwrites the mark. The frame lies within one sector, so a power loss cannot tear it. A failure is
    /// ignored, because a mark that remains is still correct.
    pub(super) fn clear<L: FileLayer>(&self, layer: &mut L, file: &L::File) {
        let _ = write_all(layer, file, HEADER_LEN as u64, &self.cleared);
    }
}
