//! Groups failed jobs by their exception.
//!
//! A job's extras (its optional fields) record its failures. `LastFailure::of` finds the exception's line,
//! `pattern` removes the values from that line, and jobs with equal patterns form a `FailureGroup`.

use super::attempts::{self, FailureCause};
use super::extras::{DEAD_LETTER, HISTORY, LAST_ERROR, Pairs};
use super::{Extras, UnixMillis, error_text};

/// How many bytes of an exception's line decide its group.
const PATTERN_BYTES: usize = 200;
/// A number after one of these words names the error, and is therefore part of the pattern.
const CODE_WORDS: [&[u8]; 4] = [b"http", b"status", b"code", b"errno"];
/// Exceptions of these classes quote a name from the program, such as a field or a module. Each name is another bug.
const NAMING_CLASSES: [&[u8]; 6] = [
    b"AttributeError:",
    b"ImportError:",
    b"KeyError:",
    b"ModuleNotFoundError:",
    b"NameError:",
    b"TypeError:",
];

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

/// Returns what failures of one cause have in common: the exception's line with `*` in place of its values.
///
/// Values are quoted texts, and words with a digit or an `@`. The exception's class, status codes, and the names that
/// [`NAMING_CLASSES`] quote stay. A pattern is its
/// own pattern, so commands accept both a pattern and an example.
pub(crate) fn pattern(line: &[u8]) -> Vec<u8> {
    let mut rest = error_text::start_of(line.trim_ascii(), PATTERN_BYTES);
    let class = rest.split(|byte| *byte == b' ').next().filter(|word| is_class(word)).unwrap_or_default();
    let mut pattern = class.to_vec();
    rest = &rest[class.len()..];
    let mut previous_word = &b""[..];
    while !rest.is_empty() {
        // A quote directly after a word is an apostrophe, as in `can't`.
        let follows_word = pattern.last().is_some_and(|byte| is_word_byte(*byte) || *byte == b'*');
        let len = if let Some(len) = quoted_len(rest).filter(|_| !follows_word) {
            let quoted = &rest[1..len - 1];
            let stays = NAMING_CLASSES.contains(&class) && is_name(quoted);
            pattern.extend([&rest[..1], if stays { quoted } else { b"*" }, &rest[..1]].concat());
            len
        } else if is_word_byte(rest[0]) {
            let word = first_word(rest);
            // As in `HTTPError: 503 Server Error`.
            let is_leading_status =
                !class.is_empty() && previous_word.is_empty() && matches!(word, [b'4' | b'5', _, _]);
            let follows_code_word = CODE_WORDS.iter().any(|known| previous_word.eq_ignore_ascii_case(known));
            let is_code = word.len() <= 5
                && word.iter().all(u8::is_ascii_digit)
                && (is_leading_status || follows_code_word);
            let is_value = !is_code && word.iter().any(|byte| byte.is_ascii_digit() || *byte == b'@');
            pattern.extend(if is_value { b"*" } else { word });
            previous_word = word;
            word.len()
        } else {
            pattern.push(rest[0]);
            1
        };
        rest = &rest[len..];
    }
    pattern.trim_ascii_end().to_vec()
}

/// Returns whether the first word of a line looks like `S3Error:` or `botocore.exceptions.ClientError:`.
fn is_class(word: &[u8]) -> bool {
    let Some(name) = word.strip_suffix(b":") else { return false };
    name.last().is_some_and(u8::is_ascii_alphabetic)
        && name.iter().any(u8::is_ascii_uppercase)
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._:$".contains(byte))
}

fn is_name(text: &[u8]) -> bool {
    text.iter().all(|byte| byte.is_ascii_alphabetic() || b"_.".contains(byte))
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_@".contains(&byte)
}

/// Returns the word at the start of `text`. Addresses, paths and IDs are one word, with the punctuation inside them.
fn first_word(text: &[u8]) -> &[u8] {
    let len = text.iter().take_while(|byte| is_word_byte(**byte) || b".-+/".contains(byte)).count();
    &text[..text[..len].iter().rposition(|byte| is_word_byte(*byte)).map_or(0, |last| last + 1)]
}

/// Returns the length, with its quotes, of the non-empty quoted text at the start of `text`.
fn quoted_len(text: &[u8]) -> Option<usize> {
    let (quote, rest) = text.split_first().filter(|(quote, _)| b"'\"`".contains(quote))?;
    rest.iter().position(|byte| byte == quote).filter(|len| *len > 0).map(|len| len + 2)
}

/// What the jobs of a [`FailureGroup`] have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FailureKey {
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
pub(crate) struct FailureGroup {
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
            example: error_text::start_of(failure.line, PATTERN_BYTES).to_vec(),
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
    use proptest::prelude::*;

    use super::*;
    use crate::types::attempts::FailedAttempt;

    #[test]
    fn values_are_masked_and_the_class_and_codes_stay() {
        for (line, expected) in [
            ("KeyError: 'vat_id'", "KeyError: 'vat_id'"),
            ("KeyError: 'user-17'", "KeyError: '*'"),
            ("ValueError: unknown country 'Narnia'", "ValueError: unknown country '*'"),
            ("HTTPError: 503 Server Error for order 404", "HTTPError: 503 Server Error for order *"),
            ("S3Error: no object \"a b\" in eu-west-1.", "S3Error: no object \"*\" in *."),
            ("ValueError: alice@example.com can't pay 12.50", "ValueError: * can't pay *"),
            ("Error: connect ECONNREFUSED 10.0.0.7:5432", "Error: connect ECONNREFUSED *:*"),
            ("Error: status code 503 for order 404", "Error: status code 503 for order *"),
            ("OSError: [Errno 28] No space left", "OSError: [Errno 28] No space left"),
            ("job-17: too late", "*: too late"),
            ("lease expired", "lease expired"),
        ] {
            assert_eq!(String::from_utf8_lossy(&pattern(line.as_bytes())), expected);
        }
    }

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

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]
        #[test]
        fn a_pattern_is_its_own_pattern(line in "(KeyError: )?(code|Err|503|[a1 :.'\"*@é-]){0,16}|(code|Err|[a1 :.'\"*@é-]){190}") {
            let once = pattern(line.as_bytes());
            prop_assert_eq!(String::from_utf8_lossy(&pattern(&once)).into_owned(), String::from_utf8_lossy(&once));
        }
    }
}
