//! Job IDs: their packed form, and fast conversion to and from their text form.

use std::fmt;

use super::digits::{BASE64_PAIRS, BASE64_VALUES, NO_DIGIT, hex_from, hex_into};
use super::{Millis, NodeId};

/// A job ID, packed into 24 bytes: the creating node's prefix (4), random bytes (18) and the TTL in minutes
/// (2).
///
/// The text form has 40 characters: `D-` 8 hex digits `-` 24 characters of base 64 `-` 4 hex digits. The
/// lowest bit of the minutes is 1 for an at-least-once job and 0 for an at-most-once job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId([u8; 24]);

/// Why a job ID could not be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobIdError {
    /// Not 40 bytes with `D` and the dashes in their places.
    BadShape,
    /// The shape is right, but a digit is invalid, so no job can have this ID.
    Unknowable,
}

impl JobId {
    /// Length of the text form.
    pub const TEXT_LEN: usize = 40;

    /// Makes an ID: `node` is the creator's prefix, `random` must be unpredictable and unique.
    pub fn new(node: [u8; 4], random: [u8; 18], ttl: Millis, at_least_once: bool) -> JobId {
        let minutes = (ttl.0 / 60_000).min(0xffff) as u16;
        let minutes = if at_least_once { minutes | 1 } else { minutes & !1 };
        let mut bytes = [0; 24];
        bytes[..4].copy_from_slice(&node);
        bytes[4..22].copy_from_slice(&random);
        bytes[22..].copy_from_slice(&minutes.to_be_bytes());
        JobId(bytes)
    }

    /// Wraps a packed ID. Any 24 bytes are valid.
    pub const fn from_bytes(bytes: [u8; 24]) -> JobId {
        JobId(bytes)
    }

    /// The packed form.
    pub const fn bytes(&self) -> &[u8; 24] {
        &self.0
    }

    /// The packed form as three words, which the job table hashes.
    pub fn words(&self) -> [u64; 3] {
        let [a, b, c] = *self.0.as_chunks::<8>().0 else { unreachable!("24 bytes are three words") };
        [a, b, c].map(u64::from_le_bytes)
    }

    /// Returns four of the random bytes, in which the creating node may store a slot number.
    pub fn slot_bytes(&self) -> u32 {
        u32::from_le_bytes([self.0[4], self.0[5], self.0[6], self.0[7]])
    }

    /// Returns the ID with its [slot bytes](JobId::slot_bytes) replaced.
    #[must_use]
    pub fn with_slot_bytes(mut self, bytes: u32) -> JobId {
        self.0[4..8].copy_from_slice(&bytes.to_le_bytes());
        self
    }

    /// The prefix of the node that created the job.
    pub fn node_prefix(&self) -> [u8; 4] {
        [self.0[0], self.0[1], self.0[2], self.0[3]]
    }

    /// Whether the ID has the prefix of `node`. Different nodes can share a prefix.
    pub fn is_from(&self, node: &NodeId) -> bool {
        self.node_prefix() == node.prefix()
    }

    /// The time to live that the ID carries, in minutes.
    pub fn ttl_minutes(&self) -> u16 {
        u16::from_be_bytes([self.0[22], self.0[23]])
    }

    /// Whether the job may be delivered again (RETRY > 0).
    pub fn is_at_least_once(&self) -> bool {
        self.0[23] & 1 == 1
    }

    /// Whether the text form has neither `+` nor `/`, and so is the same in base64 and in base64url.
    #[cfg(feature = "server")]
    pub(crate) fn is_url_safe(&self) -> bool {
        /// The highest bit of each of eight digits.
        const HIGHEST_BITS: u64 = 0x8208_2082_0820;
        // Six bytes are eight digits of six bits. `+` and `/` (62 and 63) are the only digits whose five
        // highest bits are all set, so the fold ANDs those five bits into each digit's highest one.
        self.0[4..22].as_chunks().0.iter().all(|&[a, b, c, d, e, f]| {
            let digits = u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
            (1..5).fold(digits, |all, shift| all & digits << shift) & HIGHEST_BITS == 0
        })
    }

    /// Whether the text has the length, prefix and dashes of an ID. Commands check only this before they act.
    pub fn is_well_shaped(text: &[u8]) -> bool {
        text.len() == JobId::TEXT_LEN
            && text[0] == b'D'
            && text[1] == b'-'
            && text[10] == b'-'
            && text[35] == b'-'
    }

    /// Reads the text form. `-` and `_` may stand for `+` and `/`, as in base64url, so that an ID can be part of a URL.
    pub fn parse(text: &[u8]) -> Result<JobId, JobIdError> {
        if !JobId::is_well_shaped(text) {
            return Err(JobIdError::BadShape);
        }
        JobId::unpack(text).ok_or(JobIdError::Unknowable)
    }

    fn unpack(text: &[u8]) -> Option<JobId> {
        let text: &[u8; JobId::TEXT_LEN] = text.try_into().ok()?;
        let mut bytes = [0; 24];
        // Valid digits never set `NO_DIGIT`, so all values are ORed together and the bit is tested once.
        let mut seen = hex_into(&mut bytes[..4], &text[2..10]);
        for (out, quad) in bytes[4..22].as_chunks_mut::<3>().0.iter_mut().zip(text[11..35].as_chunks::<4>().0)
        {
            let [a, b, c, d] = quad.map(usize::from);
            let word = BASE64_VALUES[0][a] | BASE64_VALUES[1][b] | BASE64_VALUES[2][c] | BASE64_VALUES[3][d];
            seen |= word;
            out.copy_from_slice(&word.to_be_bytes()[1..]);
        }
        seen |= hex_into(&mut bytes[22..], &text[36..40]);
        (seen & NO_DIGIT == 0).then_some(JobId(bytes))
    }

    /// The text form.
    pub fn text(&self) -> [u8; 40] {
        let mut text = [b'-'; 40];
        text[0] = b'D';
        hex_from(&mut text[2..10], &self.0[..4]);
        for (quad, bytes) in
            text[11..35].as_chunks_mut::<4>().0.iter_mut().zip(self.0[4..22].as_chunks::<3>().0)
        {
            let word = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]);
            quad[..2].copy_from_slice(&BASE64_PAIRS[(word >> 12) as usize]);
            quad[2..].copy_from_slice(&BASE64_PAIRS[(word & 0xfff) as usize]);
        }
        hex_from(&mut text[36..40], &self.0[22..]);
        text
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text().iter().try_for_each(|byte| write!(f, "{}", char::from(*byte)))
    }
}

impl std::str::FromStr for JobId {
    type Err = JobIdError;

    fn from_str(text: &str) -> Result<JobId, JobIdError> {
        JobId::parse(text.as_bytes())
    }
}

#[cfg(feature = "tasks")]
impl serde::Serialize for JobId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(feature = "tasks")]
impl<'de> serde::Deserialize<'de> for JobId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<JobId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for JobIdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            JobIdError::BadShape => "a job ID has 40 characters: D, and three parts that each follow a dash",
            JobIdError::Unknowable => "the job ID has an invalid character",
        })
    }
}

impl std::error::Error for JobIdError {}

impl fmt::Debug for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(feature = "server")]
    use crate::types::digits::BASE64;

    #[cfg(feature = "server")]
    #[test]
    fn an_id_is_url_safe_unless_it_has_a_plus_or_a_slash() {
        for place in 11..35 {
            for digit in BASE64 {
                let mut text = *b"D-00000000-999999999999999999999999-0001";
                text[place] = *digit;
                let id = JobId::parse(&text).expect("it is an ID");
                assert_eq!(id.is_url_safe(), !b"+/".contains(digit), "{id}");
            }
        }
    }

    #[test]
    fn an_observed_id_survives_packing() {
        let text = b"D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1";
        let id = JobId::parse(text).expect("an ID of the reference server");
        assert_eq!(&id.text(), text);
        assert_eq!(id.ttl_minutes(), 0x05a1);
        assert!(id.is_at_least_once());
        assert_eq!(id.node_prefix(), [0xda, 0x58, 0x4d, 0x4c]);
        assert_eq!(id.to_string().as_bytes(), text);
    }

    #[test]
    fn the_form_for_urls_names_the_same_job() {
        let id = JobId::parse(b"D-da584d4c-nITAwKSg4Lm-fvdj4_V9fZLS-05a1").expect("an ID in base64url");
        assert_eq!(id.to_string(), "D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1");
    }

    #[test]
    fn bad_shapes_and_bad_digits_are_different_errors() {
        for bad in
            ["", "D", "X-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1", "D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a"]
        {
            assert_eq!(JobId::parse(bad.as_bytes()), Err(JobIdError::BadShape), "{bad}");
        }
        for unknowable in [
            "D-XXXXXXXX-XXXXXXXXXXXXXXXXXXXXXXXX-XXXX",
            "D-DA584D4C-nITAwKSg4Lm+fvdj4/V9fZLS-05a1",
            "D-da584d4c-nITAwKSg4Lm!fvdj4/V9fZLS-05a1",
        ] {
            assert_eq!(JobId::parse(unknowable.as_bytes()), Err(JobIdError::Unknowable), "{unknowable}");
        }
    }

    #[test]
    fn the_ttl_field_is_minutes_with_the_at_least_once_flag_in_its_lowest_bit() {
        for (secs, at_least_once, field) in [
            (86_400, true, 0x05a1),
            (86_400, false, 0x05a0),
            (59, true, 0x0001),
            (60, true, 0x0001),
            (120, true, 0x0003),
            (119, false, 0x0000),
            (179, false, 0x0002),
            (3_932_160, true, 0xffff),
            (3_932_160, false, 0xfffe),
        ] {
            let id = JobId::new([1; 4], [2; 18], Millis::from_secs(secs), at_least_once);
            assert_eq!(id.ttl_minutes(), field, "TTL {secs}");
            assert_eq!(id.is_at_least_once(), at_least_once);
        }
    }

    proptest::proptest! {
        #[test]
        fn every_id_survives_its_text_form(node: [u8; 4], random: [u8; 18], ttl: u64, at_least_once: bool) {
            let id = JobId::new(node, random, Millis(ttl), at_least_once);
            proptest::prop_assert_eq!(JobId::parse(&id.text()), Ok(id));
        }

        #[test]
        fn any_forty_bytes_are_parsed_or_refused(text in proptest::collection::vec(0u8.., 0..60)) {
            if let Ok(id) = JobId::parse(&text) {
                proptest::prop_assert_eq!(&id.text()[..], &text[..]);
            }
        }
    }
}
