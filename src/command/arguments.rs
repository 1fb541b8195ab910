//! The grammar that all commands share (docs/internals/protocol/clients.md): integers, timeouts, durations, cursors, job IDs.
//!
//! As in Disque 1.0-rc1, an empty argument is the integer zero. Unlike there, text after a NUL byte is not
//! ignored.

use super::error::CommandError;
use crate::types::glob::has_foreign_wildcard;
use crate::types::{
    ArgList, Args, DurationError, Filter, JobId, Millis, Span32, UnixMillis, parse_duration,
    parse_duration_with_unit, parse_instant,
};

/// The longest finite timeout: 68 years, like the maximum TTL.
const TIMEOUT_MAX: i64 = Span32::MAX.0 as i64;

/// Reads an integer of 64 bits with an optional sign; the empty string is zero.
pub fn integer(text: &[u8]) -> Result<i64, CommandError> {
    let Some(number) = signed(text) else { return Err(CommandError::NotAnInteger) };
    Ok(number)
}

fn signed(text: &[u8]) -> Option<i64> {
    let (negative, digits) = split_sign(text)?;
    let value = decimal(digits)?;
    if negative { 0i64.checked_sub_unsigned(value) } else { i64::try_from(value).ok() }
}

/// Parses a timeout in milliseconds, or with a unit. Zero means no timeout, and so does anything over 68
/// years.
pub fn timeout(text: &[u8]) -> Result<Millis, CommandError> {
    // Fast path: most producers send 0.
    if text == b"0" {
        return Ok(Millis(0));
    }
    let millis = match signed(text) {
        Some(millis) => millis,
        None => match parse_duration_with_unit(text) {
            Ok(span) => span.0.cast_signed(),
            Err(DurationError::Negative) => return Err(CommandError::TimeoutNegative),
            Err(_) => return Err(CommandError::TimeoutNotAnInteger),
        },
    };
    match millis {
        ..0 => Err(CommandError::TimeoutNegative),
        ms @ 0..=TIMEOUT_MAX => Ok(Millis(ms.unsigned_abs())),
        _ => Ok(Millis(0)),
    }
}

/// Parses a duration option of ADDJOB, capped at [`Span32::MAX`]. Returns `error` for invalid input,
/// including numbers that do not fit in 64 bits.
pub(super) fn duration(text: &[u8], error: CommandError) -> Result<Millis, CommandError> {
    match parse_duration(text) {
        Ok(span) => Ok(span.min(Span32::MAX)),
        Err(DurationError::TooLong) => {
            // Caps the duration, provided that the number before its unit fits in 64 bits.
            let unit = text.iter().position(u8::is_ascii_alphabetic).unwrap_or(text.len());
            signed(&text[..unit]).map(|_| Span32::MAX).ok_or(error)
        }
        Err(DurationError::Negative | DurationError::NotADuration) => Err(error),
    }
}

/// Refuses a name that looks like a pattern of another message broker.
pub(super) fn name_or_prefix(name: &[u8]) -> Result<(), CommandError> {
    if has_foreign_wildcard(name) { Err(CommandError::Wildcard) } else { Ok(()) }
}

/// Reads a filter over attributes.
pub(super) fn filter(text: &[u8]) -> Result<Filter, CommandError> {
    let filter = Filter::parse(text).map_err(CommandError::Filter)?;
    if filter.compares_with_null() { Err(CommandError::NullInFilter) } else { Ok(filter) }
}

/// Reads a date or a Unix time.
pub(super) fn instant(text: &[u8]) -> Option<UnixMillis> {
    parse_instant(text).filter(|time| !is_mistaken_time(text, Some(*time)))
}

/// Whether a number that was read as this time is rather a duration, or a date without its separators such as
/// `20270301`. Zero means the earliest time.
pub(super) fn is_mistaken_time(text: &[u8], time: Option<UnixMillis>) -> bool {
    /// September 2001, when Unix milliseconds reached 13 digits.
    const EARLIEST: u64 = 1_000_000_000_000;
    let is_date_with_seconds = text.len() == "20270301090000".len() && text.starts_with(b"20");
    text.iter().all(u8::is_ascii_digit)
        && (is_date_with_seconds || time.is_some_and(|time| (1..EARLIEST).contains(&time.0)))
}

/// Reads the filter of a command that lists jobs, and refuses it if it would replace an `earlier` one. Scripts pass
/// such lists on to commands that delete jobs.
pub(super) fn only_filter(text: &[u8], earlier: Option<&Filter>) -> Result<Filter, CommandError> {
    match earlier {
        Some(earlier) if earlier.text() != text => Err(CommandError::RepeatedOption(b"WHERE".to_vec())),
        _ => filter(text),
    }
}

/// Refuses an empty name as the destination of jobs. It comes from an unset variable, or from a slash at the end of an
/// HTTP path.
pub(super) fn destination(name: &[u8]) -> Result<&[u8], CommandError> {
    if name.is_empty() { Err(CommandError::EmptyDestination) } else { Ok(name) }
}

/// Parses the cursor of a scan: an unsigned number. A negative number wraps to its two's complement.
pub(super) fn cursor(text: &[u8]) -> Result<u64, CommandError> {
    let (negative, digits) = split_sign(text).ok_or(CommandError::BadCursor)?;
    let value = decimal(digits).ok_or(CommandError::BadCursor)?;
    Ok(if negative { value.wrapping_neg() } else { value })
}

/// Returns the arguments after the command name, after checking that each has the shape of a job ID.
pub(super) fn job_ids(args: Args<'_>) -> Result<ArgList<'_>, CommandError> {
    let ids = args.list_from(1);
    if ids.iter().all(JobId::is_well_shaped) { Ok(ids) } else { Err(CommandError::BadJobId) }
}

/// Parses one job ID. Returns `None` if the shape is right but no job can have the ID.
pub(super) fn job_id(text: &[u8]) -> Result<Option<JobId>, CommandError> {
    if JobId::is_well_shaped(text) { Ok(JobId::parse(text).ok()) } else { Err(CommandError::BadJobId) }
}

/// Splits off a leading sign, and returns whether it is a minus. Returns `None` for a lone sign.
fn split_sign(text: &[u8]) -> Option<(bool, &[u8])> {
    match text {
        [b'-' | b'+'] => None,
        [b'-', digits @ ..] => Some((true, digits)),
        [b'+', digits @ ..] => Some((false, digits)),
        digits => Some((false, digits)),
    }
}

fn decimal(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0u64, |value, digit| {
        let digit = digit.is_ascii_digit().then(|| u64::from(digit - b'0'))?;
        value.checked_mul(10)?.checked_add(digit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_have_a_sign_and_sixty_four_bits() {
        for (text, value) in [
            ("0", 0),
            ("", 0),
            ("-0", 0),
            ("7", 7),
            ("+5", 5),
            ("-5", -5),
            ("007", 7),
            ("9223372036854775807", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(integer(text.as_bytes()), Ok(value), "{text}");
        }
        for text in [
            "+",
            "-",
            "--5",
            "+-5",
            " 5",
            "5 ",
            "0x10",
            "1.5",
            "1e3",
            "abc",
            "5\0",
            "5\0junk",
            "9223372036854775808",
            "-9223372036854775809",
            "18446744073709551616",
        ] {
            assert_eq!(integer(text.as_bytes()), Err(CommandError::NotAnInteger), "{text:?}");
        }
    }

    #[test]
    fn negative_timeouts_are_refused_and_huge_ones_mean_no_timeout() {
        for (text, result) in [
            ("0", Ok(Millis(0))),
            ("", Ok(Millis(0))),
            ("+5", Ok(Millis(5))),
            ("-0", Ok(Millis(0))),
            ("2147483647000", Ok(Millis(2_147_483_647_000))),
            ("2147483647001", Ok(Millis(0))),
            ("9223372036854775807", Ok(Millis(0))),
            ("9223372036854775808", Err(CommandError::TimeoutNotAnInteger)),
            ("-1", Err(CommandError::TimeoutNegative)),
            ("5s", Ok(Millis(5000))),
            ("-5s", Err(CommandError::TimeoutNegative)),
            ("1.5", Err(CommandError::TimeoutNotAnInteger)),
        ] {
            assert_eq!(timeout(text.as_bytes()), result, "{text}");
        }
    }

    #[test]
    fn durations_that_are_too_long_are_cut_and_numbers_that_are_too_long_are_refused() {
        let error = CommandError::TtlNotPositive;
        for (text, result) in [
            ("5", Ok(Millis(5000))),
            ("250ms", Ok(Millis(250))),
            ("", Ok(Millis(0))),
            ("2147483647", Ok(Span32::MAX)),
            ("2147483648", Ok(Span32::MAX)),
            ("9223372036854775807", Ok(Span32::MAX)),
            ("+9223372036854775807", Ok(Span32::MAX)),
            ("9223372036854775807d", Ok(Span32::MAX)),
            ("9223372036854775808", Err(error.clone())),
            ("9223372036854775808d", Err(error.clone())),
            ("-1", Err(error.clone())),
            ("soon", Err(error.clone())),
        ] {
            assert_eq!(duration(text.as_bytes(), error.clone()), result, "{text}");
        }
    }

    #[test]
    fn cursors_are_unsigned_and_a_minus_wraps() {
        for (text, value) in
            [("", 0), ("0", 0), ("+7", 7), ("-1", u64::MAX), ("18446744073709551615", u64::MAX)]
        {
            assert_eq!(cursor(text.as_bytes()), Ok(value), "{text}");
        }
        for text in ["-", "x", "1 ", "18446744073709551616"] {
            assert_eq!(cursor(text.as_bytes()), Err(CommandError::BadCursor), "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn integers_parse_as_in_the_standard_library(text in "[+-]?[0-9]{1,21}") {
            proptest::prop_assert_eq!(integer(text.as_bytes()).ok(), text.parse::<i64>().ok());
        }
    }
}
