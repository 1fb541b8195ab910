//! The memory limit for the buffers of all client connections together.

use crate::types::value::{ByteSize, Value, ValueError, digits, one};

/// A number of bytes, or a percentage of `maxmemory`. Zero means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientMemory {
    /// An absolute size.
    Bytes(ByteSize),
    /// A percentage of `maxmemory`.
    Percent(u8),
}

/// The minimum that a percentage yields, so that a few ordinary requests fit even if `maxmemory` is small.
const LEAST_PART: u64 = 16 << 20;

impl ClientMemory {
    /// Returns the limit in bytes, if there is one. `whole` returns the size to which a percentage applies.
    pub fn bytes(self, whole: impl FnOnce() -> u64) -> Option<u64> {
        match self {
            ClientMemory::Bytes(ByteSize(0)) | ClientMemory::Percent(0) => None,
            ClientMemory::Bytes(ByteSize(bytes)) => Some(bytes),
            ClientMemory::Percent(percent) => Some((whole() / 100 * u64::from(percent)).max(LEAST_PART)),
        }
    }
}

impl Value for ClientMemory {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "a size such as 256mb, or a percentage of maxmemory such as 25%";
        let expected = |_| ValueError::Expected(EXPECTED);
        match one(words, EXPECTED)?.strip_suffix(b"%") {
            None => ByteSize::parse(words).map(ClientMemory::Bytes).map_err(expected),
            Some(number) => match digits(number).map_err(expected)? {
                percent @ 0..=100 => Ok(ClientMemory::Percent(percent as u8)),
                _ => Err(ValueError::Expected(EXPECTED)),
            },
        }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            ClientMemory::Bytes(bytes) => bytes.show(),
            ClientMemory::Percent(percent) => format!("{percent}%").into_bytes(),
        }
    }

    fn write(&self) -> Option<Vec<u8>> {
        match self {
            ClientMemory::Bytes(bytes) => bytes.write(),
            ClientMemory::Percent(_) => Some(self.show()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kinds::tests::{parse, reads_back};
    use super::*;

    #[test]
    fn bytes_and_percentages_limit_what_connections_hold() {
        let bytes = |text, maxmemory| parse::<ClientMemory>(text).unwrap().bytes(|| maxmemory);
        assert_eq!(bytes("25%", 1 << 30), Some((1 << 30) / 100 * 25));
        assert_eq!(bytes("25%", 1000), Some(LEAST_PART));
        assert_eq!([bytes("0", 1), bytes("0%", 1)], [None, None]);
        assert_eq!(bytes("1mb", 1), Some(1 << 20));
        for text in ["101%", "%", "-1", "1.5%", "much", "25 %"] {
            assert!(parse::<ClientMemory>(text).is_err(), "{text}");
        }
        reads_back(&ClientMemory::Percent(25));
        reads_back(&ClientMemory::Bytes(ByteSize(3 << 20)));
    }
}
