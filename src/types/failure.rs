//! Groups failed jobs by their exception.
//!
//! A job's extras (its optional fields) record its failures. `LastFailure::of` finds the exception's line,
//! `pattern` removes the values from that line, and jobs with equal patterns form a `FailureGroup`.

mod patterns;

use super::attempts::{self, FailureCause};
use super::extras::{DEAD_LETTER, HISTORY, LAST_ERROR, POSTPONED, Pairs};
use super::{Extras, UnixMillis, error_text};
pub(crate) use patterns::{
    LINE_BYTES, MIN_NUMBERS, covered_name, covers, generalizations, pattern, shortened,
    status_generalizations, without_statuses,
};

/// How many bytes of an exception's line a group keeps as its example.
const EXAMPLE_BYTES: usize = 200;

/// The latest failure of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastFailure<'a> {
    /// The line that names the exception, or a description if no worker reported one.
    pub(crate) line: &'a [u8],
    /// When the job first and last failed in this way, if its history has that.
    pub(crate) times: Option<(UnixMillis, UnixMillis)>,
}

impl<'a> LastFailure<'a> {
    /// Reads the failure from a job's extras. The history comes first: it names the exception even if the stack trace was cut.
    pub(crate) fn of(extras: &'a Extras<'_>) -> Option<LastFailure<'a>> {
        let history = || attempts::entries(extras.get(HISTORY).unwrap_or_default());
        let reported = || extras.get(LAST_ERROR).map(error_text::summary).filter(|line| !line.is_empty());
        let Some(last) = history().last() else {
            // A job that was only snoozed has not failed, although the snooze may have left a reason.
            if extras.get(POSTPONED).is_some() && extras.get(DEAD_LETTER).is_none() {
                return None;
            }
            let reason = || Some(Pairs::new(extras.get(DEAD_LETTER)?).find(|pair| pair.0 == b"reason")?.1);
            return Some(LastFailure { line: reported().or_else(reason)?, times: None });
        };
        let line = match last.cause {
            FailureCause::Timeout => b"lease expired",
            FailureCause::Nack if last.reason.is_empty() => reported().unwrap_or(b"NACK without a reason"),
            FailureCause::Nack => last.reason,
        };
        let first = history().find(|other| (other.cause, other.reason) == (last.cause, last.reason));
        Some(LastFailure { line, times: Some((first.unwrap_or(last).at, last.at)) })
    }
}

/// Returns the patterns by which the option ERROR selects a job: that of its failure group, and that of its error
/// without the cause.
pub(crate) fn selecting_patterns(extras: &Extras<'_>) -> impl Iterator<Item = Vec<u8>> {
    let line = LastFailure::of(extras).map(|last| last.line);
    // The history may have only a part of the line. Before 0.10.0, that was its start.
    let whole = extras.get(LAST_ERROR).map(error_text::summary).filter(|whole| {
        whole.len() > LINE_BYTES
            && (line == Some(error_text::start_of(whole, LINE_BYTES)) || line == Some(&shortened(whole)))
    });
    let wrapper = whole.or(line).and_then(patterns::split_cause).map(|(wrapper, _)| wrapper);
    [line, whole, wrapper].into_iter().flatten().map(pattern)
}

/// What the jobs of a [`FailureGroup`] have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureKey {
    /// The queue in which they failed.
    pub(crate) queue: Vec<u8>,
    /// Whether they are dead letters. Otherwise they wait for a retry.
    pub(crate) is_dead: bool,
    pub(crate) pattern: Vec<u8>,
    /// The schedule that added them, or nothing.
    pub(crate) schedule: Vec<u8>,
}

/// Jobs that failed alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureGroup {
    pub(crate) count: u64,
    pub(crate) first: UnixMillis,
    pub(crate) last: UnixMillis,
    /// The line of the latest failure.
    pub(crate) example: Vec<u8>,
    /// Whether all jobs have exactly that line.
    pub(crate) is_uniform: bool,
}

impl FailureGroup {
    /// Returns the group of one job. `fallback` is the time of the failure if the job has no history.
    pub(crate) fn of(failure: LastFailure<'_>, fallback: UnixMillis) -> FailureGroup {
        let (first, last) = failure.times.unwrap_or((fallback, fallback));
        FailureGroup {
            count: 1,
            first,
            last,
            example: error_text::start_of(failure.line, EXAMPLE_BYTES).to_vec(),
            is_uniform: true,
        }
    }

    /// Adds the jobs of another group.
    pub(crate) fn add(&mut self, other: &FailureGroup) {
        self.count = self.count.saturating_add(other.count);
        self.first = self.first.min(other.first);
        self.is_uniform &= other.is_uniform && self.example == other.example;
        if other.last > self.last {
            self.last = other.last;
            self.example.clone_from(&other.example);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::attempts::FailedAttempt;

    #[test]
    fn the_history_names_the_exception_of_a_stack_trace_that_was_cut() {
        let failures = [(5, &b"OSError: no"[..]), (7, b"KeyError: 1"), (9, b"KeyError: 1")];
        let history = failures.into_iter().fold(Vec::new(), |history, (at, reason)| {
            let failure = FailedAttempt { attempt: 1, at: UnixMillis(at), cause: FailureCause::Nack, reason };
            attempts::appended(&history, failure)
        });
        let extras =
            Extras::of(&[(LAST_ERROR, b"Traceback (most recent call last):\n  File"), (HISTORY, &history)]);
        let expected = LastFailure { line: b"KeyError: 1", times: Some((UnixMillis(7), UnixMillis(9))) };
        assert_eq!(LastFailure::of(&extras), Some(expected));
        assert_eq!(LastFailure::of(&Extras::NONE), None);
    }
}
