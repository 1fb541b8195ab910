//! Tracks the jobs whose error text or history can be shortened when memory is low, in the order of their last
//! failures. `memory/reclaim.rs` shortens the oldest first.

use std::collections::BTreeMap;

use crate::engine::runtime::JobIndex;
use crate::engine::store::heap::tree_entry_bytes;
use crate::types::extras::{HISTORY, LAST_ERROR, Tag};
use crate::types::{Extras, attempts, error_text};

/// The extras that can be shortened.
pub(in crate::engine::store) const ERROR_TAGS: [Tag; 2] = [LAST_ERROR, HISTORY];

/// The maximum length of the lines that a shortened error keeps, and the marker appended to them.
const MAX_SUMMARY_BYTES: usize = 256;
const MARKER: &[u8] = b"\n[shortened at maxmemory]";

#[derive(Debug, Default)]
pub(in crate::engine::store) struct LongErrors {
    /// Each change of a job gets the next serial number.
    by_serial: BTreeMap<u64, JobIndex>,
    serials: BTreeMap<JobIndex, u64>,
    last_serial: u64,
    text_bytes: usize,
}

impl LongErrors {
    /// Records that the [`long_text_bytes`] of a job change from `old` to `new`.
    pub(super) fn replace(&mut self, job: JobIndex, old: usize, new: usize) {
        self.text_bytes = self.text_bytes + new - old;
        if let Some(serial) = self.serials.remove(&job) {
            self.by_serial.remove(&serial);
        }
        if new > 0 {
            self.last_serial += 1;
            self.serials.insert(job, self.last_serial);
            self.by_serial.insert(self.last_serial, job);
        }
    }

    pub(in crate::engine::store) fn oldest(&self) -> Option<JobIndex> {
        self.by_serial.values().next().copied()
    }

    /// The length of all texts that can be shortened.
    #[inline]
    pub(in crate::engine::store) fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// What this index counts against the memory limit.
    pub(super) fn index_bytes(&self) -> usize {
        2 * self.serials.len() * tree_entry_bytes::<(u64, JobIndex)>()
    }

    /// Whether both indexes have the same jobs and bytes, in any order. For audits.
    pub(super) fn has_jobs_of(&self, other: &LongErrors) -> bool {
        self.serials.keys().eq(other.serials.keys())
            && (self.by_serial.len(), self.text_bytes) == (other.by_serial.len(), other.text_bytes)
    }
}

/// The length of the texts among these extras that can be shortened.
pub(super) fn long_text_bytes(extras: &Extras<'_>) -> usize {
    extras.iter().filter(|(tag, text)| is_long(*tag, text)).map(|(_, text)| text.len()).sum()
}

/// Whether `shortened` would shorten the text. A history is long from three entries on.
fn is_long(tag: Tag, text: &[u8]) -> bool {
    match tag {
        LAST_ERROR => text.len() > MAX_SUMMARY_BYTES + MARKER.len(),
        HISTORY => attempts::entries(text).nth(2).is_some(),
        _ => false,
    }
}

/// Returns the short form of an error or a history, or `None` if it is already short. An error keeps the line that
/// names its exception, and the line that names its root cause.
pub(in crate::engine::store) fn shortened(tag: Tag, text: &[u8]) -> Option<Vec<u8>> {
    is_long(tag, text).then(|| match tag {
        HISTORY => attempts::abridged(text),
        _ => [&essential_lines(text), MARKER].concat(),
    })
}

/// The exception and, in a Node.js or Java stack trace, the last `Caused by` line. Node.js reports every network error
/// as `TypeError: fetch failed`, so the first line alone says little.
fn essential_lines(error: &[u8]) -> Vec<u8> {
    let summary = error_text::summary(error);
    let cause =
        error.rsplit(|byte| *byte == b'\n').find(|line| line.starts_with(b"Caused by") && *line != summary);
    let Some(cause) = cause else { return error_text::start_of(summary, MAX_SUMMARY_BYTES).to_vec() };
    let cause = error_text::start_of(cause, MAX_SUMMARY_BYTES / 2);
    [error_text::start_of(summary, MAX_SUMMARY_BYTES - 1 - cause.len()), b"\n", cause].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_error_keeps_its_root_cause() {
        let frames = "\n    at run (worker.js:1:1)".repeat(20);
        let error = format!("TypeError: fetch failed{frames}\nCaused by Error: connect ECONNREFUSED{frames}");
        let short = shortened(LAST_ERROR, error.as_bytes()).unwrap();
        assert_eq!(
            short,
            [b"TypeError: fetch failed\nCaused by Error: connect ECONNREFUSED", MARKER].concat()
        );
    }

    #[test]
    fn a_shortened_error_is_not_shortened_again() {
        let error = format!("{}\nCaused by {}", "é".repeat(500), "ü".repeat(500));
        let short = shortened(LAST_ERROR, error.as_bytes()).unwrap();
        assert!(str::from_utf8(&short).is_ok());
        assert_eq!(shortened(LAST_ERROR, &short), None);
    }
}
