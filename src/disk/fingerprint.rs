//! Recognizes a file by its length and a few of its bytes.
//!
//! The length alone misses a log that was truncated and then written again at its old offset, which leaves zeros before
//! that offset.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

const SAMPLE_LEN: usize = 32;

/// What a file must contain. It may have grown since.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fingerprint {
    pub(super) len: u64,
    head: Sample,
    /// The end of the file when it last matched.
    tail: Sample,
    /// The end of the last write.
    latest: Sample,
}

/// A few bytes and their offset.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    at: u64,
    len: usize,
    bytes: [u8; SAMPLE_LEN],
}

impl Sample {
    /// Takes the end of `bytes`, which begin at the offset `at`.
    fn of_end(at: u64, bytes: &[u8]) -> Sample {
        let (before, end) = bytes.split_at(bytes.len().saturating_sub(SAMPLE_LEN));
        let mut sample = Sample { at: at + before.len() as u64, len: end.len(), ..Sample::default() };
        sample.bytes[..end.len()].copy_from_slice(end);
        sample
    }

    fn read(file: &File, at: u64, len: usize) -> io::Result<Sample> {
        let mut sample = Sample { at, len, ..Sample::default() };
        file.read_exact_at(&mut sample.bytes[..len], at).map(|()| sample)
    }

    fn is_in(&self, file: &File) -> io::Result<bool> {
        match Sample::read(file, self.at, self.len) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            found => Ok(found?.bytes == self.bytes),
        }
    }
}

impl Fingerprint {
    /// Reads the fingerprint of a file of this length.
    pub(super) fn read(file: &File, len: u64) -> io::Result<Fingerprint> {
        let sample_len = len.min(SAMPLE_LEN as u64);
        let head = Sample::read(file, 0, sample_len as usize)?;
        let tail = Sample::read(file, len - sample_len, sample_len as usize)?;
        Ok(Fingerprint { len, head, tail, latest: tail })
    }

    /// Whether `file` has the sampled bytes. The caller compares the length.
    pub(super) fn matches(&self, file: &File) -> io::Result<bool> {
        Ok(self.head.is_in(file)? && self.tail.is_in(file)?)
    }

    /// Records that the file has matched `matched`, an earlier state of this fingerprint.
    pub(super) fn note_match(&mut self, matched: &Fingerprint) {
        self.tail = matched.latest;
    }

    /// Records that these bytes were written at the end of the file.
    pub(super) fn append(&mut self, bytes: &[u8]) {
        if self.len == 0 {
            self.head = Sample::of_end(0, &bytes[..bytes.len().min(SAMPLE_LEN)]);
        }
        self.latest = Sample::of_end(self.len, bytes);
        self.len += bytes.len() as u64;
    }

    /// Forgets the bytes after the head, because they are about to change. At least `len` bytes will remain.
    pub(super) fn forget_tail(&mut self, len: u64) {
        (self.len, self.tail, self.latest) = (self.len.min(len), Sample::default(), Sample::default());
    }
}
