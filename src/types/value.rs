//! Parsing and formatting of the values of configuration parameters and queue policies: the `Value` trait,
//! its errors, and its implementations for basic types.

use std::fmt;
use std::ops::RangeInclusive;

use super::{Millis, Span32, parse_duration, parse_duration_with_unit};

/// Why a value was rejected. Reads as the end of a sentence that begins with the parameter's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueError {
    /// The parameter does not take this value; names the values that it takes.
    Expected(&'static str),
    /// Not a whole number, or one that is too large for any parameter.
    NotANumber,
    /// Not a whole number within the limits of the parameter.
    OutOfRange {
        /// The smallest valid number.
        min: u64,
        /// The largest valid number.
        max: u64,
    },
    /// A meaningful value that this version does not support; names the remedy.
    Unavailable(&'static str),
}

impl ValueError {
    /// Turns `NotANumber` into an error that names the parameter's range. Other errors are unchanged.
    pub(crate) fn within(self, range: &RangeInclusive<u64>) -> ValueError {
        match self {
            ValueError::NotANumber => ValueError::OutOfRange { min: *range.start(), max: *range.end() },
            other => other,
        }
    }
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ValueError::Expected(what) => write!(f, "must be {what}"),
            ValueError::NotANumber => f.write_str("must be a whole number"),
            ValueError::OutOfRange { min, max } => write!(f, "must be a whole number from {min} to {max}"),
            ValueError::Unavailable(remedy) => write!(f, "cannot have this value: {remedy}"),
        }
    }
}

impl std::error::Error for ValueError {}

/// A type that parameters and fields of policies can have.
///
/// [`Value::parse`] must read the output of [`Value::show`] and of [`Value::write`] as the same value.
pub(crate) trait Value: Sized {
    /// Whether several words make one value; CONFIG SET takes them in one argument, separated by blanks.
    const MANY_WORDS: bool = false;

    /// Reads the words that follow the parameter's name.
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError>;

    /// Formats the value for CONFIG GET.
    fn show(&self) -> Vec<u8>;

    /// Formats the value for a configuration file. Returns `None` if the line should be omitted.
    fn write(&self) -> Option<Vec<u8>> {
        Some(self.show())
    }

    /// Replaces the value with `new`.
    fn replace(&mut self, new: Self) {
        *self = new;
    }
}

/// A value whose size can be limited.
pub(crate) trait Number {
    /// The number that limits apply to.
    fn number(&self) -> u64;
}

/// Checks a number against the limits of its parameter.
pub(crate) fn check_range(value: &impl Number, range: &RangeInclusive<u64>) -> Result<(), ValueError> {
    if range.contains(&value.number()) { Ok(()) } else { Err(ValueError::NotANumber.within(range)) }
}

/// Returns the only word, or an error that describes the expected value.
pub(crate) fn one<'a>(words: &[&'a [u8]], expected: &'static str) -> Result<&'a [u8], ValueError> {
    match words {
        [word] => Ok(word),
        _ => Err(ValueError::Expected(expected)),
    }
}

/// Parses decimal digits, and rejects everything else. The original Disque (1.0 RC1) reads `timeout abc` as 0,
/// which hides mistakes.
pub(crate) fn digits(word: &[u8]) -> Result<u64, ValueError> {
    if word.is_empty() {
        return Err(ValueError::NotANumber);
    }
    let mut number: u64 = 0;
    for byte in word {
        if !byte.is_ascii_digit() {
            return Err(ValueError::NotANumber);
        }
        number = number
            .checked_mul(10)
            .and_then(|n| n.checked_add(u64::from(byte - b'0')))
            .ok_or(ValueError::NotANumber)?;
    }
    Ok(number)
}

/// Implements `Value` and `Number` for unsigned integer types.
macro_rules! integers {
    ($($type:ty),+) => { $(
        impl Value for $type {
            fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
                let [word] = words else { return Err(ValueError::NotANumber) };
                <$type>::try_from(digits(word)?).map_err(|_| ValueError::NotANumber)
            }

            fn show(&self) -> Vec<u8> {
                self.to_string().into_bytes()
            }
        }

        impl Number for $type {
            fn number(&self) -> u64 {
                u64::from(*self)
            }
        }
    )+ };
}

integers!(u16, u32);

/// Implements `Value` for durations with a unit of `$unit` milliseconds. A bare number is in that unit.
macro_rules! spans {
    ($($type:ident = $unit:literal),+) => { $(
        impl Value for $type {
            fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
                let [word] = words else { return Err(ValueError::NotANumber) };
                let with_unit = parse_duration_with_unit(word).ok().filter(|span| span.0.is_multiple_of($unit));
                with_unit.map_or_else(|| digits(word), |span| Ok(span.0 / $unit)).map($type)
            }

            fn show(&self) -> Vec<u8> {
                self.0.to_string().into_bytes()
            }
        }

        impl Number for $type {
            fn number(&self) -> u64 {
                self.0
            }
        }
    )+ };
}

/// A span of time in whole seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seconds(pub u64);

impl Seconds {
    /// Converts the duration to milliseconds.
    pub const fn millis(self) -> Millis {
        Millis::from_secs(self.0)
    }
}

spans!(Seconds = 1000, Millis = 1);

impl Value for bool {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "'yes' or 'no'";
        let word = one(words, EXPECTED)?;
        match word.to_ascii_lowercase().as_slice() {
            b"yes" => Ok(true),
            b"no" => Ok(false),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        if *self { b"yes".to_vec() } else { b"no".to_vec() }
    }
}

/// A span of time as commands take it: a bare number is seconds.
impl Value for Span32 {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "a number of seconds, or a number with the unit ms, s, m, h or d";
        let word = one(words, EXPECTED)?;
        let span = parse_duration(word).ok().filter(|span| *span <= Span32::MAX && !word.is_empty());
        span.map(Span32::new).ok_or(ValueError::Expected(EXPECTED))
    }

    /// Formats the duration with the largest unit that divides it exactly.
    fn show(&self) -> Vec<u8> {
        let Millis(ms) = self.millis();
        let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
        match units.iter().find(|(factor, _)| ms.is_multiple_of(*factor)) {
            Some(_) if ms == 0 => b"0".to_vec(),
            Some((factor, unit)) => format!("{}{unit}", ms / factor).into_bytes(),
            None => format!("{ms}ms").into_bytes(),
        }
    }
}

/// Implements `Value` for `Option<T>`, with `None` written as `default`.
macro_rules! or_default {
    ($($type:ty),+) => { $(
        impl Value for Option<$type> {
            fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
                if words.len() == 1 && words[0].eq_ignore_ascii_case(b"default") {
                    return Ok(None);
                }
                <$type>::parse(words).map(Some)
            }

            fn show(&self) -> Vec<u8> {
                self.as_ref().map_or(b"default".to_vec(), Value::show)
            }
        }
    )+ };
}

or_default!(u16, u32, Span32);

/// A number of bytes. In files it may carry a unit: `b`, `k`, `kb`, `m`, `mb`, `g` or `gb`, or a binary
/// one such as `Mi` or `GiB`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// The maximum size, because clients parse the replies of CONFIG as signed 64-bit integers.
const MAX_BYTE_SIZE: u64 = i64::MAX as u64;

impl ByteSize {
    /// Reads one size. `k`, `m` and `g` count by 1000, and the other units by 1024.
    pub(crate) fn parse_word(word: &[u8]) -> Result<ByteSize, ValueError> {
        const EXPECTED: ValueError =
            ValueError::Expected("a number of bytes, with a unit (b, k, kb, m, mb, g, gb) or without");
        let unit_start = word.iter().position(u8::is_ascii_alphabetic).unwrap_or(word.len());
        let (number, unit) = word.split_at(unit_start);
        let factor: u64 = match unit.to_ascii_lowercase().as_slice() {
            b"" | b"b" => 1,
            b"k" => 1000,
            b"kb" | b"ki" | b"kib" => 1 << 10,
            b"m" => 1_000_000,
            b"mb" | b"mi" | b"mib" => 1 << 20,
            b"g" => 1_000_000_000,
            b"gb" | b"gi" | b"gib" => 1 << 30,
            _ => return Err(EXPECTED),
        };
        let (whole, fraction) = match number.iter().position(|byte| *byte == b'.') {
            None => (number, Some(0)),
            // Three decimals are refused, since the point of 1.500mb may separate thousands.
            Some(point) => {
                let decimals = &number[point + 1..];
                let fraction = digits(decimals).ok().filter(|_| factor > 1 && decimals.len() <= 2);
                (
                    &number[..point],
                    fraction.map(|fraction| fraction * factor / 10_u64.pow(decimals.len() as u32)),
                )
            }
        };
        let bytes = digits(whole).ok().and_then(|whole| whole.checked_mul(factor)?.checked_add(fraction?));
        bytes.filter(|bytes| *bytes <= MAX_BYTE_SIZE).map(ByteSize).ok_or(EXPECTED)
    }

    /// Formats the size with the largest unit that divides it exactly.
    pub(crate) fn write_word(self) -> String {
        let units = [(1 << 30, "gb"), (1 << 20, "mb"), (1 << 10, "kb")];
        match units.iter().find(|(factor, _)| self.0 > 0 && self.0.is_multiple_of(*factor)) {
            Some((factor, unit)) => format!("{}{unit}", self.0 / factor),
            None => self.0.to_string(),
        }
    }
}

impl Value for ByteSize {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        ByteSize::parse_word(one(words, "one number of bytes")?)
    }

    fn show(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    fn write(&self) -> Option<Vec<u8>> {
        Some(self.write_word().into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sizes_take_every_unit_in_any_case_and_nothing_else() {
        for (text, bytes) in [
            ("0", 0),
            ("5", 5),
            ("5b", 5),
            ("5k", 5_000),
            ("5Kb", 5_120),
            ("5m", 5_000_000),
            ("5mB", 5_242_880),
            ("5G", 5_000_000_000),
            ("5GB", 5_368_709_120),
            ("1Gi", 1 << 30),
            ("512Mi", 512 << 20),
            ("2KiB", 2048),
            ("1.5gb", 3 << 29),
            ("0.05m", 50_000),
            ("9223372036854775807", i64::MAX as u64),
        ] {
            assert_eq!(ByteSize::parse(&[text.as_bytes()]), Ok(ByteSize(bytes)), "{text}");
        }
        for text in [
            "",
            "gb",
            "5tb",
            "-5",
            "+5",
            "5 mb",
            "1.5",
            "1.gb",
            ".5gb",
            "1,5gb",
            "1.500mb",
            "1.5.0gb",
            "5kbb",
            "9223372036854775808",
            "99999999999gb",
        ] {
            assert!(ByteSize::parse(&[text.as_bytes()]).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_written_with_the_largest_exact_unit() {
        for (bytes, text) in [
            (0, "0"),
            (1023, "1023"),
            (1024, "1kb"),
            (1025, "1025"),
            (64 << 20, "64mb"),
            (1 << 30, "1gb"),
            (1 << 40, "1024gb"),
        ] {
            assert_eq!(ByteSize(bytes).write_word(), text);
        }
    }

    #[test]
    fn integers_are_digits_and_nothing_else() {
        assert_eq!(u32::parse(&[b"007"]), Ok(7));
        assert_eq!(u16::parse(&[b"65535"]), Ok(65535));
        for text in ["65536", "", "abc", "12x", "-1", "+1", " 1", "99999999999999999999999"] {
            assert_eq!(u16::parse(&[text.as_bytes()]), Err(ValueError::NotANumber), "{text}");
        }
        assert_eq!(u16::parse(&[b"1", b"2"]), Err(ValueError::NotANumber));
        assert_eq!(u16::parse(&[]), Err(ValueError::NotANumber));
    }

    #[test]
    fn spans_of_parameters_take_units() {
        assert_eq!(Seconds::parse(&[b"1m30s"]), Ok(Seconds(90)));
        assert_eq!(Millis::parse(&[b"1.5s"]), Ok(Millis(1500)));
        assert_eq!(Millis::parse(&[b"15"]), Ok(Millis(15)));
        assert_eq!(Seconds::parse(&[b"1500ms"]), Err(ValueError::NotANumber));
    }

    #[test]
    fn limits_hold_on_both_sides_and_are_named() {
        for (number, fits) in [(0, false), (1, true), (5, true), (6, false)] {
            assert_eq!(check_range(&Seconds(number), &(1..=5)).is_ok(), fits, "{number}");
        }
        let error = check_range(&Seconds(6), &(1..=5)).unwrap_err();
        assert_eq!(error.to_string(), "must be a whole number from 1 to 5");
    }

    #[test]
    fn spans_are_written_with_the_largest_exact_unit() {
        for (ms, text) in [
            (0, "0"),
            (1, "1ms"),
            (1500, "1500ms"),
            (5000, "5s"),
            (90_000, "90s"),
            (120_000, "2m"),
            (7_200_000, "2h"),
            (604_800_000, "7d"),
        ] {
            let span = Span32::new(Millis(ms));
            assert_eq!(span.show(), text.as_bytes());
            assert_eq!(Span32::parse(&[text.as_bytes()]), Ok(span));
        }
        for text in ["", "soon", "-1", "2147483648", "1h30"] {
            assert!(Span32::parse(&[text.as_bytes()]).is_err(), "{text}");
        }
        assert_eq!(Option::<Span32>::parse(&[b"Default"]), Ok(None));
        assert_eq!(Option::<Span32>::parse(&[b"5"]), Ok(Some(Span32::new(Millis(5000)))));
    }

    proptest! {
        #[test]
        fn printed_values_read_back(
            small: u16, medium: u32, large: u64, size in 0..=MAX_BYTE_SIZE, yes: bool,
        ) {
            prop_assert_eq!(u16::parse(&[&small.show()]), Ok(small));
            prop_assert_eq!(u32::parse(&[&medium.show()]), Ok(medium));
            prop_assert_eq!(Millis::parse(&[&Millis(large).show()]), Ok(Millis(large)));
            prop_assert_eq!(Seconds::parse(&[&Seconds(large).show()]), Ok(Seconds(large)));
            prop_assert_eq!(bool::parse(&[&yes.show()]), Ok(yes));
            let size = ByteSize(size);
            prop_assert_eq!(ByteSize::parse(&[&size.show()]), Ok(size));
            prop_assert_eq!(ByteSize::parse(&[size.write_word().as_bytes()]), Ok(size));
        }

        #[test]
        fn round_sizes_read_back(number in 0..1_000_000u64, shift in 0..43u32) {
            let size = ByteSize(number << shift);
            prop_assert_eq!(ByteSize::parse(&[size.write_word().as_bytes()]), Ok(size));
        }
    }
}
