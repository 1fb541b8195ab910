//! Parses durations in commands and settings: `90`, `250ms`, `1.5s`, `5min`, `1h30m`.

use super::{DurationError, Millis};

/// The spellings of each unit, with its length in milliseconds.
const UNITS: [(&[&str], u64); 6] = [
    (&["s", "sec", "secs", "second", "seconds"], 1000),
    (&["ms", "msec", "msecs", "millisecond", "milliseconds"], 1),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
    (&["w", "week", "weeks"], 604_800_000),
];

/// Reads a duration. A bare integer is seconds, as in RC1. Otherwise it is one or more numbers with units, the largest unit
/// first: `250ms`, `1.5s`, `5min`, `1h30m`, `2 days`. Units may have any case, but `1M` is refused, since it may mean a month.
/// Fractions of a millisecond are rounded up.
///
/// A leading `+` and the empty string (zero) are accepted, because RC1 accepts them.
pub fn parse_duration(text: &[u8]) -> Result<Millis, DurationError> {
    let (negative, amount) = match text {
        [b'-' | b'+'] => return Err(DurationError::NotADuration),
        [sign @ (b'-' | b'+'), rest @ ..] => (*sign == b'-', rest),
        _ => (false, text),
    };
    let millis =
        if amount.iter().all(u8::is_ascii_digit) { scaled(amount, 1000) } else { sum_of_parts(amount)? };
    if negative && millis > 0 {
        return Err(DurationError::Negative);
    }
    if millis > i64::MAX as u64 { Err(DurationError::TooLong) } else { Ok(Millis(millis)) }
}

/// Reads a duration that ends with a unit, for places where a bare number is not seconds.
pub(crate) fn parse_duration_with_unit(text: &[u8]) -> Result<Millis, DurationError> {
    if text.last().is_some_and(u8::is_ascii_alphabetic) {
        parse_duration(text)
    } else {
        Err(DurationError::NotADuration)
    }
}

/// Explains an error about a duration that `command` has in a form that cannot be read. The server's texts name no
/// units, because programs for RC1 may compare them.
#[cfg(any(feature = "server", feature = "tools"))]
pub(crate) fn duration_advice(command: &[Vec<u8>], error: &[u8]) -> Option<String> {
    const OPTIONS: [&str; 10] =
        ["BACKOFF", "DELAY", "FOR", "KEEP", "LEASE", "PREPARED", "RETRY", "TIMEOUT", "TTL", "WINDOW"];
    let is_blamed = |option: &[u8]| {
        OPTIONS.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(option))
            && error.split(|byte| *byte == b' ').any(|word| word.eq_ignore_ascii_case(option))
    };
    let is_wrong = |value: &[u8]| parse_duration(value) == Err(DurationError::NotADuration);
    let value = &command.windows(2).rfind(|pair| is_blamed(&pair[0]) && is_wrong(&pair[1]))?[1];
    Some(format!(
        "'{}' is not a duration. The units are ms, s, m, h, d and w, as in 90s or 1h30m.",
        value.escape_ascii()
    ))
}

/// Returns the length of the unit called `name`, in any spelling and case except `M`.
pub(crate) fn duration_unit(name: &[u8]) -> Option<Millis> {
    let is_named = |names: &[&str]| names.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(name));
    UNITS.iter().find(|(names, _)| name != b"M" && is_named(names)).map(|(_, length)| Millis(*length))
}

/// Adds up the parts of a duration such as `1h30m`, in milliseconds. Saturates at `u64::MAX`.
fn sum_of_parts(mut rest: &[u8]) -> Result<u64, DurationError> {
    let (mut sum, mut last_unit) = (0u64, u64::MAX);
    loop {
        let whole = take_while(&mut rest, u8::is_ascii_digit);
        let mut fraction: &[u8] = &[];
        if let [b'.', digits @ ..] = rest {
            rest = digits;
            fraction = take_while(&mut rest, u8::is_ascii_digit);
        }
        rest = rest.trim_ascii_start();
        let name = take_while(&mut rest, u8::is_ascii_alphabetic);
        // Beside another unit, `M` can only mean minutes.
        let is_only_part = last_unit == u64::MAX && rest.is_empty();
        let unit = if is_only_part { duration_unit(name) } else { duration_unit(&name.to_ascii_lowercase()) };
        let has_number = !whole.is_empty() || !fraction.is_empty();
        // Each part needs a number, and a smaller unit than the part before.
        let Millis(unit) =
            unit.filter(|unit| has_number && unit.0 < last_unit).ok_or(DurationError::NotADuration)?;
        // Nine decimal places are enough for a millisecond of a week, and cannot overflow.
        let fraction = &fraction[..fraction.len().min(9)];
        let part = scaled(fraction, unit).div_ceil(10u64.pow(fraction.len() as u32));
        (sum, last_unit) = (sum.saturating_add(scaled(whole, unit)).saturating_add(part), unit);
        if rest.is_empty() {
            return Ok(sum);
        }
        rest = rest.trim_ascii_start();
    }
}

fn take_while<'a>(rest: &mut &'a [u8], belongs: fn(&u8) -> bool) -> &'a [u8] {
    let (taken, left) = rest.split_at(rest.iter().position(|byte| !belongs(byte)).unwrap_or(rest.len()));
    *rest = left;
    taken
}

/// Parses decimal digits and multiplies them by `factor`. Saturates at `u64::MAX`.
fn scaled(digits: &[u8], factor: u64) -> u64 {
    let append = |value: u64, digit: &u8| value.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
    digits.iter().fold(0, append).saturating_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_fractions_and_long_units_are_read() {
        for (text, ms) in [
            ("1h30m", 5_400_000),
            ("1h 30min", 5_400_000),
            ("1.5s", 1500),
            (".5h", 1_800_000),
            ("0.1ms", 1),
            ("5min", 300_000),
            ("2 Days", 172_800_000),
            ("1w1d1h1m1s1ms", 694_861_001),
        ] {
            assert_eq!(parse_duration(text.as_bytes()), Ok(Millis(ms)), "{text}");
        }
    }

    #[test]
    fn ambiguous_forms_are_refused() {
        for text in [
            "1h30", "30m1h", "1m1m", "1,5s", "1.5.0s", ".s", "1month", "1M", "1y", "1h-5m", " 1s", "1s ",
            "1:30",
        ] {
            assert_eq!(parse_duration(text.as_bytes()), Err(DurationError::NotADuration), "{text}");
        }
        assert_eq!(parse_duration(b"-1h30m"), Err(DurationError::Negative));
    }
}
