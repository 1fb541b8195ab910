//! Points in time and durations, as distinct types so that the compiler catches a mix-up. Also parses dates.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};

/// A span of time in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub u64);

impl Millis {
    /// A span of whole seconds; saturates.
    pub const fn from_secs(secs: u64) -> Millis {
        Millis(secs.saturating_mul(1000))
    }

    /// Whole seconds, rounded up, as replies and messages to RC1 peers report durations.
    pub const fn secs_ceil(self) -> u64 {
        self.0.div_ceil(1000)
    }
}

/// A point in time, in milliseconds since the Unix epoch. The node's clock never goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixMillis(pub u64);

impl UnixMillis {
    /// An upper bound for valid creation times, in the year 2286.
    #[cfg(feature = "server")]
    pub(crate) const LIMIT: UnixMillis = UnixMillis(10_000_000_000_000);
    /// Later than every real instant: "never".
    pub const NEVER: UnixMillis = UnixMillis(u64::MAX);

    /// Whole seconds since the epoch, rounded down.
    pub const fn secs(self) -> u64 {
        self.0 / 1000
    }

    /// The span from `earlier` to `self`, zero if `earlier` is later.
    pub const fn since(self, earlier: UnixMillis) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }

    /// Whether this is [`UnixMillis::NEVER`].
    pub const fn is_never(self) -> bool {
        self.0 == u64::MAX
    }
}

/// Saturates at [`UnixMillis::NEVER`]: a deadline too far away is no deadline.
impl Add<Millis> for UnixMillis {
    type Output = UnixMillis;

    fn add(self, span: Millis) -> UnixMillis {
        UnixMillis(self.0.saturating_add(span.0))
    }
}

impl AddAssign<Millis> for UnixMillis {
    fn add_assign(&mut self, span: Millis) {
        *self = *self + span;
    }
}

/// Saturates at the epoch.
impl Sub<Millis> for UnixMillis {
    type Output = UnixMillis;

    fn sub(self, span: Millis) -> UnixMillis {
        UnixMillis(self.0.saturating_sub(span.0))
    }
}

/// Creation time of a job, the sort key of queues: Unix milliseconds × 1,000,000 plus a sequence number.
///
/// Unique and increasing on the node that created the job; replicas on other nodes keep it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ctime(pub u64);

impl Ctime {
    /// The first creation time of a millisecond.
    pub const fn at(now: UnixMillis) -> Ctime {
        Ctime(now.0.saturating_mul(1_000_000))
    }

    /// The millisecond of the creation.
    pub const fn millis(self) -> UnixMillis {
        UnixMillis(self.0 / 1_000_000)
    }
}

/// A span in four bytes: whole seconds up to 68 years, or milliseconds up to 24 days.
///
/// Jobs keep their DELAY and RETRY in this form. Spans of whole seconds, all that RC1 knows, are exact; a
/// span with a fraction is exact too unless it is longer than 24 days, when it is rounded up to seconds. The
/// highest bit is set if the unit is milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Span32(u32);

impl Span32 {
    /// The zero duration. As a RETRY it means at most once, and as a DELAY no delay.
    pub const ZERO: Span32 = Span32(0);
    /// The longest span, 2³¹ − 1 seconds.
    pub const MAX: Millis = Millis((MILLIS_BIT as u64 - 1) * 1000);

    /// The nearest span that is not shorter; saturates at [`Span32::MAX`].
    pub const fn new(span: Millis) -> Span32 {
        let Millis(ms) = span;
        if !ms.is_multiple_of(1000) && ms < MILLIS_BIT as u64 {
            return Span32(ms as u32 | MILLIS_BIT);
        }
        let secs = span.secs_ceil();
        if secs >= MILLIS_BIT as u64 { Span32(MILLIS_BIT - 1) } else { Span32(secs as u32) }
    }

    /// The span in milliseconds.
    pub const fn millis(self) -> Millis {
        if self.0 & MILLIS_BIT == 0 {
            Millis(self.0 as u64 * 1000)
        } else {
            Millis((self.0 & !MILLIS_BIT) as u64)
        }
    }

    /// The four bytes as a number, for files.
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Decodes the result of [`Span32::bits`]. Every number is valid.
    pub const fn from_bits(bits: u32) -> Span32 {
        // Normalize through milliseconds, because equal spans must have equal bits.
        Span32::new(Span32(bits).millis())
    }

    /// Whether the span is empty.
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }
}

/// The bit of a `Span32` that is set if its unit is milliseconds.
const MILLIS_BIT: u32 = 1 << 31;

/// Why a duration could not be read. The caller knows what the duration was for and says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurationError {
    /// Not a number with an optional unit.
    NotADuration,
    /// A minus sign before a number.
    Negative,
    /// More milliseconds than 63 bits hold.
    TooLong,
}

impl fmt::Display for DurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DurationError::NotADuration => {
                "not a number of seconds, nor a number with the unit ms, s, m, h or d"
            }
            DurationError::Negative => "negative",
            DurationError::TooLong => "too long",
        })
    }
}

/// Reads a point in time: a Unix time, or a date with its offset from UTC, `2027-03-01T09:00:00+02:00`. Seconds may be left out
/// or have a fraction. The offset is `+02:00`, `+0200`, `+02`, `Z` or `UTC`. Times before 1970 are 1970.
///
/// A Unix time is in milliseconds, unless it has the magnitude of a present-day time in another unit: 10 or 11 digits are
/// seconds, and may have a fraction; 16 are microseconds; 19 are nanoseconds.
#[cfg(feature = "server")]
pub fn parse_instant(text: &[u8]) -> Option<UnixMillis> {
    let text = std::str::from_utf8(text).ok()?;
    if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return unix_time(text).map(UnixMillis);
    }
    // `date` and databases write `UTC`, and a space before the offset.
    let text = text.replace("UTC", "Z").replace(" Z", "Z").replace(" +", "+").replace(" -", "-");
    // A `Timestamp` cannot hold the last day of the year 9999, which programs use for "never".
    let pieces = jiff::fmt::temporal::Pieces::parse(&text).ok().filter(|pieces| pieces.date().year() >= 0)?;
    let local =
        pieces.date().to_datetime(pieces.time()?).duration_since(jiff::civil::date(1970, 1, 1).into());
    let at = local.as_millis() - 1000 * i128::from(pieces.to_numeric_offset()?.seconds());
    Some(UnixMillis(u64::try_from(at).unwrap_or(0)))
}

/// Parses a Unix time into milliseconds, inferring its unit from the number of digits.
fn unix_time(text: &str) -> Option<u64> {
    let (whole, fraction) =
        text.split_once('.').map_or((text, None), |(whole, fraction)| (whole, Some(fraction)));
    let number: u64 = whole.parse().ok()?;
    match (number.checked_ilog10().map_or(1, |log| log + 1), fraction) {
        (10 | 11, _) => Some(number * 1000 + u64::from(fraction_millis(fraction.unwrap_or("0"))?)),
        (_, Some(_)) => None,
        (16, None) => Some(number / 1000),
        (19, None) => Some(number / 1_000_000),
        (_, None) => Some(number),
    }
}

/// Converts the decimal places of a second to whole milliseconds.
fn fraction_millis(places: &str) -> Option<u32> {
    let is_number = !places.is_empty() && places.bytes().all(|byte| byte.is_ascii_digit());
    let first = places.bytes().chain([b'0'; 3]).take(3);
    is_number.then(|| first.fold(0, |ms, digit| ms * 10 + u32::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::parse_duration;

    #[test]
    fn bare_numbers_are_seconds_and_units_are_honoured() {
        for (text, ms) in [
            ("0", 0),
            ("", 0),
            ("7", 7_000),
            ("+7", 7_000),
            ("-0", 0),
            ("250ms", 250),
            ("10s", 10_000),
            ("5m", 300_000),
            ("2H", 7_200_000),
            ("7d", 604_800_000),
        ] {
            assert_eq!(parse_duration(text.as_bytes()), Ok(Millis(ms)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused_with_a_reason() {
        for (text, why) in [
            ("soon", DurationError::NotADuration),
            ("1.5", DurationError::NotADuration),
            ("s", DurationError::NotADuration),
            ("-", DurationError::NotADuration),
            ("-s", DurationError::NotADuration),
            ("10y", DurationError::NotADuration),
            ("1s2", DurationError::NotADuration),
            ("-1", DurationError::Negative),
            ("-1ms", DurationError::Negative),
            ("9223372036854776", DurationError::TooLong),
            ("99999999999999999999999", DurationError::TooLong),
        ] {
            assert_eq!(parse_duration(text.as_bytes()), Err(why), "{text}");
        }
        assert_eq!(parse_duration(b"9223372036854775807ms"), Ok(Millis(i64::MAX as u64)));
    }

    #[test]
    fn dates_and_numbers_are_points_in_time() {
        for (text, ms) in [
            ("0", 0),
            ("1767225600000", 1_767_225_600_000),
            ("1970-01-01T00:00:00Z", 0),
            ("2027-03-01T09:00:00+02:00", 1_803_884_400_000),
            ("2027-03-01t07:00z", 1_803_884_400_000),
            ("2027-03-01 02:30:00.25-04:30", 1_803_884_400_250),
            ("2028-02-29T23:59:59.9999Z", 1_835_481_599_999),
            ("2027-03-01T09:00:00+0200", 1_803_884_400_000),
            ("2027-03-01 09:00:00,5 +02", 1_803_884_400_500),
            ("2027-03-01 07:00:00 UTC", 1_803_884_400_000),
            ("1798200000", 1_798_200_000_000),
            ("1798200000.25", 1_798_200_000_250),
            ("1798200000250000", 1_798_200_000_250),
            ("1798200000250000000", 1_798_200_000_250),
            ("1969-12-31T00:00Z", 0),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
        ] {
            assert_eq!(parse_instant(text.as_bytes()), Some(UnixMillis(ms)), "{text}");
        }
        for text in [
            "",
            "soon",
            "-5",
            "2027-03-01",
            "2027-03-01T09:00:00",
            "2027-02-29T00:00Z",
            "2027-13-01T00:00Z",
            "2027-03-01T24:00Z",
            "2027-03-01T09:60Z",
            "2027-03-01T9:00Z",
            "2027-03-01T09:00+2",
            "2027-03-01T09:00+020",
            "2027-03-01T09:00+02:",
            "1798200000.",
            "1.5",
            "2027-03-01T09:00:00.Z",
            "99999999999999999999",
            "2027-3-1T09:00Z",
            "-000001-12-31T23:59:59Z",
            "2027-03-01T09:00ZZ",
            "öööööööööö",
        ] {
            assert_eq!(parse_instant(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn a_compact_span_keeps_seconds_and_short_fractions_exactly() {
        for ms in [0, 1, 250, 999, 1000, 1500, 86_400_000, 2_147_483_647, 2_147_484_000, Span32::MAX.0] {
            let kept = Span32::new(Millis(ms)).millis().0;
            assert!(kept >= ms && kept - ms < 1000, "{ms} became {kept}");
            assert!(kept == ms || ms > 2_147_483_647, "{ms} became {kept}");
        }
        assert_eq!(Span32::new(Millis(u64::MAX)).millis(), Span32::MAX);
        assert!(Span32::new(Millis(0)).is_zero() && !Span32::new(Millis(1)).is_zero());
    }
}
