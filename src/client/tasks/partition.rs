//! The key of a partition, as it appears in the queue's name `TASK/KEY`.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

use crate::client::Error;
use crate::client::partitions::key_in;

/// The most bytes of an encoded key.
const BYTES_MAX: usize = 128;
/// Without the encoding, `a.dead` would name the dead letters of `a`, and `*` all partitions.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');

/// An encoded key, padded with zeros. It has a fixed size so that a [`Task`](super::Task) stays `Copy`.
#[derive(Clone, Copy)]
pub(super) struct Partition([u8; BYTES_MAX]);

impl Partition {
    pub(super) fn new(key: &str) -> Result<Partition, Error> {
        let (encoded, mut bytes) = (utf8_percent_encode(key, ENCODED).to_string(), [0; BYTES_MAX]);
        if !(1..=BYTES_MAX).contains(&encoded.len()) {
            return Err(Error::Invalid(
                "a partition's key must have 1 to 128 bytes once it is percent-encoded",
            ));
        }
        bytes[..encoded.len()].copy_from_slice(encoded.as_bytes());
        Ok(Partition(bytes))
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.0).expect("an encoded key is ASCII").trim_end_matches('\0'))
    }
}

/// Returns the key if `queue` is a partition of `task`. It accepts any name that a plain producer has used.
pub(super) fn key_of(task: &str, queue: &[u8]) -> Option<String> {
    Some(percent_decode(key_in(task.as_bytes(), queue)?).decode_utf8_lossy().into_owned())
}
