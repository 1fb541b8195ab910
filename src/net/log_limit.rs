//! Rate-limits the log lines that clients and peers can cause, so that they cannot fill the disk.

use crate::types::{Millis, UnixMillis};

/// The kinds of rate-limited log lines. Each is logged at most once per [`PERIOD`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogTopic {
    Dropped,
    Garbage,
    Stalled,
    Overflow,
    TooMany,
    Busy,
    NoBus,
    OtherProtocol,
    WrongPassword,
    HttpDenied,
    ClientMemory,
    UnreachableClient,
    Denied,
    OtherCluster,
    Uncertified,
    Handshake,
    DuplicateId,
    RefusedAsDuplicate,
    Unconfirmed,
    RefusedAsUnconfirmed,
    Uninvited,
    RefusedAsUninvited,
    SegmentNotWritten,
    Unreadable,
    Distrusted,
}

/// The number of topics. `Distrusted` must stay the last variant.
const KINDS: usize = LogTopic::Distrusted as usize + 1;
const PERIOD: Millis = Millis(10_000);

/// For each kind of line, when it was last logged and how often it was suppressed since.
#[derive(Debug, Default)]
pub(crate) struct LogLimit {
    logged_at: [Option<UnixMillis>; KINDS],
    suppressed: [u64; KINDS],
}

impl LogLimit {
    /// Returns `None` if the line must be suppressed. Otherwise returns how often it was suppressed since it was last
    /// logged. Callers log that number in the field `unsaid`.
    pub(crate) fn due(&mut self, kind: LogTopic, now: UnixMillis) -> Option<u64> {
        let kind = kind as usize;
        if self.logged_at[kind].is_some_and(|then| now.since(then) < PERIOD) {
            self.suppressed[kind] += 1;
            return None;
        }
        self.logged_at[kind] = Some(now);
        Some(std::mem::take(&mut self.suppressed[kind]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_suppressed_for_ten_seconds_and_counted() {
        let mut limit = LogLimit::default();
        let mut due = |ms| limit.due(LogTopic::Garbage, UnixMillis(ms));
        assert_eq!(
            [due(0), due(1), due(9_999), due(10_000), due(10_001)],
            [Some(0), None, None, Some(2), None]
        );
        assert_eq!(limit.due(LogTopic::Stalled, UnixMillis(10_001)), Some(0));
    }
}
