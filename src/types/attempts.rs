//! The attempt history of a job: its first failure and its latest ones.
//!
//! The value of the extra [`HISTORY`](super::extras::HISTORY) is a list of entries in the order of their attempts, integers
//! little-endian:
//!
//! | offset | size | field                             |
//! |--------|------|-----------------------------------|
//! | 0      | 4    | number of the attempt             |
//! | 4      | 8    | when it failed, Unix milliseconds |
//! | 12     | 1    | 0 for NACK, 1 for a timeout       |
//! | 13     | 2    | length of the reason              |
//! | 15     | …    | the reason                        |

use super::extras::{DELIVERIES, HISTORY, POSTPONED, TIMEOUTS};
use super::failure::{LINE_BYTES, shortened};
use super::{Extras, Millis, UnixMillis, error_text};

/// How many recent failures are kept in addition to the first one.
const LATEST: usize = 4;
/// The maximum length of an entry's reason, in bytes.
const MAX_REASON: usize = 256;
const _: () = assert!(LINE_BYTES <= MAX_REASON);

/// The reason of a lease that has expired after its worker's connection has closed.
pub(crate) const CRASH: &[u8] = b"the worker has disconnected";

/// How an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FailureCause {
    Nack = 0,
    /// The lease expired.
    Timeout = 1,
}

impl FailureCause {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            FailureCause::Nack => "nack",
            FailureCause::Timeout => "timeout",
        }
    }
}

/// One entry of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FailedAttempt<'a> {
    pub(crate) attempt: u32,
    pub(crate) at: UnixMillis,
    pub(crate) cause: FailureCause,
    /// Empty if the worker gave none.
    pub(crate) reason: &'a [u8],
}

/// Counts the failed deliveries of a job: its NACKs and expired leases, capped at its number of deliveries if
/// that is recorded.
///
/// A takeover or a restart queues a job again without a delivery, so it does not count.
pub(crate) fn failed_deliveries(nacks: u64, extras: &Extras<'_>) -> u32 {
    let reports = extras.number(TIMEOUTS).unwrap_or(0).saturating_add(nacks);
    u32::try_from(reports.min(extras.number(DELIVERIES).unwrap_or(u64::MAX))).unwrap_or(u32::MAX)
}

/// Returns whether the latest finished delivery of a job ended with a *snooze*: `NACK … NOCOUNT`, which is no failure.
///
/// Attempts are numbered by failures and snoozes together, and only failures enter the history.
pub(crate) fn is_snoozed(nacks: u64, extras: &Extras<'_>) -> bool {
    let Some(snoozes) = extras.number(POSTPONED) else { return false };
    let failures = u64::from(failed_deliveries(nacks, extras));
    let last_failure = entries(extras.get(HISTORY).unwrap_or_default()).last();
    failures == 0
        || last_failure.is_some_and(|last| u64::from(last.attempt) < failures.saturating_add(snoozes))
}

/// Returns how many of the latest failures in a history are crashes, without another failure in between.
pub(crate) fn crashes_in_a_row(history: &[u8]) -> u32 {
    let is_crash =
        |failure: FailedAttempt<'_>| failure.cause == FailureCause::Timeout && failure.reason == CRASH;
    entries(history).fold(0, |count, failure| if is_crash(failure) { count + 1 } else { 0 })
}

/// Estimates for how long a job with this many failures has been failing, without the time in which it waited for a
/// worker, or was paused, limited or snoozed.
///
/// Such waits widen some gaps between the failures. So each failure counts as the narrowest gap in the history, which
/// must be full to have one without a wait.
pub(crate) fn failing_time(failures: u32, extras: &Extras<'_>) -> Millis {
    /// The least that a failure counts, so that a day is reached before the 16-bit count of NACKs stops.
    const MIN_GAP: u64 = 2000;
    if failures as usize <= LATEST {
        return Millis(0);
    }
    let history = extras.get(HISTORY).unwrap_or_default();
    let (mut narrowest, mut elapsed) = (u64::MAX, 0_u64);
    for (earlier, later) in entries(history).zip(entries(history).skip(1)) {
        let (gap, attempts) = (later.at.since(earlier.at).0, later.attempt.saturating_sub(earlier.attempt));
        narrowest = narrowest.min(gap / u64::from(attempts.max(1)));
        elapsed = elapsed.saturating_add(gap);
    }
    Millis(narrowest.max(MIN_GAP).saturating_mul(u64::from(failures) - 1).min(elapsed))
}

/// Iterates over the entries of a history, and stops at the first malformed one.
pub(crate) fn entries(mut history: &[u8]) -> impl Iterator<Item = FailedAttempt<'_>> {
    std::iter::from_fn(move || {
        let (attempt, rest) = history.split_first_chunk()?;
        let (at, rest) = rest.split_first_chunk()?;
        let (cause, rest) = rest.split_first()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (reason, rest) = rest.split_at_checked(u16::from_le_bytes(*len).into())?;
        let cause = *[FailureCause::Nack, FailureCause::Timeout].get(usize::from(*cause))?;
        let (attempt, at) = (u32::from_le_bytes(*attempt), UnixMillis(u64::from_le_bytes(*at)));
        history = rest;
        (reason.len() <= MAX_REASON).then_some(FailedAttempt { attempt, at, cause, reason })
    })
}

/// Returns the history with one more failure. Only the summary line of the failure's reason is stored.
///
/// A dead letter or a moved job inherits the history but not the counters, so its attempts continue the
/// numbering of the last entry.
pub(crate) fn appended(history: &[u8], failure: FailedAttempt<'_>) -> Vec<u8> {
    let next = entries(history).last().map_or(1, |last| last.attempt.saturating_add(1));
    let reason = &shortened(error_text::summary(failure.reason));
    let failure = FailedAttempt { attempt: failure.attempt.max(next), reason, ..failure };
    encode(entries(history).chain([failure]).collect())
}

/// Returns a history with only the first and the last failure.
pub(crate) fn abridged(history: &[u8]) -> Vec<u8> {
    encode(entries(history).take(1).chain(entries(history).last()).collect())
}

/// Merges the histories of two replicas. The merge is commutative, associative and idempotent.
pub(crate) fn merged(one: &[u8], other: &[u8]) -> Vec<u8> {
    encode(entries(one).chain(entries(other)).collect())
}

/// Encodes the failures in the order of their attempts, keeping only the first and the latest ones.
fn encode(mut failures: Vec<FailedAttempt<'_>>) -> Vec<u8> {
    failures.sort_unstable();
    // Both sides of a network partition may have made the same attempt. Keep the earlier failure.
    failures.dedup_by_key(|failure| failure.attempt);
    if failures.len() > 1 + LATEST {
        failures.drain(1..failures.len() - LATEST);
    }
    let mut history = Vec::new();
    for FailedAttempt { attempt, at, cause, reason } in failures {
        history.extend(attempt.to_le_bytes());
        history.extend(at.0.to_le_bytes());
        history.push(cause as u8);
        history.extend((reason.len() as u16).to_le_bytes());
        history.extend(reason);
    }
    history
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nack(attempt: u32, at: u64, reason: &[u8]) -> FailedAttempt<'_> {
        FailedAttempt { attempt, at: UnixMillis(at), cause: FailureCause::Nack, reason }
    }

    fn history_of(failures: &[(u32, u64)]) -> Vec<u8> {
        failures
            .iter()
            .fold(Vec::new(), |history, (attempt, at)| appended(&history, nack(*attempt, *at, b"x")))
    }

    fn numbers(history: &[u8]) -> Vec<u32> {
        entries(history).map(|failure| failure.attempt).collect()
    }

    #[test]
    fn the_first_and_the_last_four_failures_stay() {
        let failures: Vec<_> = (1..=9).map(|attempt| (attempt, 0)).collect();
        assert_eq!(numbers(&history_of(&failures[..5])), [1, 2, 3, 4, 5]);
        assert_eq!(numbers(&history_of(&failures[..6])), [1, 3, 4, 5, 6]);
        assert_eq!(numbers(&history_of(&failures)), [1, 6, 7, 8, 9]);
    }

    #[test]
    fn a_job_with_an_inherited_history_goes_on_counting() {
        assert_eq!(numbers(&history_of(&[(2, 0), (7, 0), (1, 0), (2, 0)])), [2, 7, 8, 9]);
    }

    #[test]
    fn a_reason_is_one_line_of_whole_characters() {
        for (reason, expected) in [
            ("x".repeat(256), "x".repeat(256)),
            ("x".repeat(257), "x".repeat(256)),
            ("€".repeat(100), "€".repeat(85)),
            (
                "Traceback (most recent call last):\n  File \"a.py\"\nKeyError: 1\n".into(),
                "KeyError: 1".into(),
            ),
        ] {
            let history = appended(b"", nack(1, 5, reason.as_bytes()));
            assert_eq!(entries(&history).collect::<Vec<_>>(), [nack(1, 5, expected.as_bytes())]);
        }
    }

    fn any_history() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec((1..12u32, 0..3u64), 0..8).prop_map(|failures| history_of(&failures))
    }

    proptest! {
        #[test]
        fn holders_converge_in_any_order(a in any_history(), b in any_history(), c in any_history()) {
            prop_assert_eq!(merged(&a, &a), a.clone());
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        }

        #[test]
        fn any_bytes_merge_into_a_bounded_history(a in any_history(), bytes: Vec<u8>) {
            let history = merged(&a, &bytes);
            prop_assert!(entries(&history).count() <= 1 + LATEST);
            prop_assert_eq!(merged(&history, b""), history);
        }
    }
}
