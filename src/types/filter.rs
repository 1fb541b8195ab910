//! Filters over the attributes of jobs: `region = eu AND total > 100`. The grammar is the same wherever jobs are chosen.
//!
//! ```text
//! filter    = condition { AND condition }
//! condition = name operator value | name IN ( value { , value } ) | name PREFIX value | name EXISTS
//! operator  = "=" | "!=" | "<" | "<=" | ">" | ">="
//! ```
//!
//! Names and values are words, or text in single or double quotes, in which a backslash takes the next character as it is.
//! There is no OR and there are no parentheses: two bindings, or two commands, are an OR. So a filter takes little time for a
//! job, however it is written.

use std::fmt;
#[cfg(feature = "server")]
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use super::Extras;
use super::decimal::Decimal;
use super::extras::{ATTRIBUTES, Pairs};

/// Most bytes of a filter.
const MAX_LEN: usize = 4096;

/// A filter. A job without the attribute that a condition names does not pass it, except with `!=`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    text: Box<[u8]>,
    conditions: Box<[Condition]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Condition {
    name: Box<[u8]>,
    test: Test,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
    Is(Comparison, Word),
    In(Box<[Box<[u8]>]>),
    Prefix(Box<[u8]>),
    Exists,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

const COMPARISONS: [(&str, Comparison); 6] = [
    ("=", Comparison::Equal),
    ("!=", Comparison::Unequal),
    ("<", Comparison::Less),
    ("<=", Comparison::AtMost),
    (">", Comparison::Greater),
    (">=", Comparison::AtLeast),
];

/// Why a text is no filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterError {
    /// It is longer than 4096 bytes.
    TooLong,
    /// A quote has no end.
    OpenQuote,
    /// Something else should stand there.
    Expected {
        /// What.
        what: &'static str,
        /// What stands there; empty at the end.
        found: Vec<u8>,
    },
}

impl fmt::Display for FilterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FilterError::TooLong => write!(f, "a filter has at most {MAX_LEN} bytes"),
            FilterError::OpenQuote => f.write_str("a quote in the filter is not closed"),
            FilterError::Expected { what, found } if found.is_empty() => {
                write!(f, "the filter lacks {what} at its end")
            }
            FilterError::Expected { what, found } => {
                write!(f, "the filter needs {what} where it says {}", String::from_utf8_lossy(found))
            }
        }
    }
}

impl std::error::Error for FilterError {}

/// A piece of the text. What was quoted is no sign, no keyword and no number.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Word {
    text: Vec<u8>,
    quoted: bool,
}

impl Word {
    fn is(&self, sign: &str) -> bool {
        !self.quoted && self.text.eq_ignore_ascii_case(sign.as_bytes())
    }
}

impl Filter {
    /// Reads a filter.
    pub fn parse(text: &[u8]) -> Result<Filter, FilterError> {
        if text.len() > MAX_LEN {
            return Err(FilterError::TooLong);
        }
        let words = split(text)?;
        let mut rest = &words[..];
        let mut conditions = vec![condition(&mut rest)?];
        while !rest.is_empty() {
            sign(&mut rest, "AND", "AND between two conditions")?;
            conditions.push(condition(&mut rest)?);
        }
        Ok(Filter { text: text.into(), conditions: conditions.into() })
    }

    /// The text that it was read from.
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// The filter as versions before 0.2.0 read it: a quoted number is still a number.
    pub(crate) fn with_numbers_unquoted(mut self) -> Filter {
        for condition in &mut self.conditions {
            if let Test::Is(_, word) = &mut condition.test {
                word.quoted &= Decimal::parse(&word.text).is_none();
            }
        }
        self
    }

    /// Whether a job with these extras passes.
    pub fn admits(&self, extras: &Extras<'_>) -> bool {
        let attributes = extras.get(ATTRIBUTES).unwrap_or_default();
        self.conditions.iter().all(|condition| {
            let mut pairs = Pairs::new(attributes);
            let value = pairs.find(|(name, _)| **name == *condition.name).map(|(_, value)| value);
            match (&condition.test, value) {
                (Test::Is(Comparison::Unequal, _), None) => true,
                (_, None) => false,
                (Test::Exists, Some(_)) => true,
                (Test::In(values), Some(value)) => values.iter().any(|other| **other == *value),
                (Test::Prefix(prefix), Some(value)) => value.starts_with(prefix),
                (Test::Is(comparison, other), Some(value)) => comparison.holds(value, other),
            }
        })
    }
}

/// Keys, by which many filters are searched for those that a job may pass.
#[cfg(feature = "server")]
impl Filter {
    /// A job that passes has one of these keys. None if the filter requires no value, or allows many.
    pub(crate) fn keys(&self) -> Vec<u64> {
        const MOST_KEYS: usize = 16;
        let keys = self.conditions.iter().find_map(|Condition { name, test }| match test {
            Test::Is(Comparison::Equal, word) => Some(vec![key(name, &word.text)]),
            Test::In(values) if values.len() <= MOST_KEYS => {
                Some(values.iter().map(|value| key(name, value)).collect())
            }
            _ => None,
        });
        keys.unwrap_or_default()
    }

    /// One key for each attribute of a job.
    pub(crate) fn keys_of_job(extras: &Extras<'_>) -> impl Iterator<Item = u64> {
        Pairs::new(extras.get(ATTRIBUTES).unwrap_or_default()).map(|(name, value)| key(name, value))
    }
}

/// The same for all spellings of a number.
#[cfg(feature = "server")]
fn key(name: &[u8], value: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((name, Decimal::parse(value).ok_or(value)))
}

impl Comparison {
    /// Numbers are compared as numbers, everything else byte by byte, which is right for dates that begin with the year.
    fn holds(self, value: &[u8], other: &Word) -> bool {
        let order = match (Decimal::parse(value), Decimal::parse(&other.text)) {
            (Some(value), Some(number)) if !other.quoted => value.compare(number),
            _ => value.cmp(&other.text),
        };
        match self {
            Comparison::Equal => order.is_eq(),
            Comparison::Unequal => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::AtMost => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::AtLeast => order.is_ge(),
        }
    }
}

fn split(text: &[u8]) -> Result<Vec<Word>, FilterError> {
    let mut words = Vec::new();
    let mut rest = text;
    while let Some((&first, behind)) = rest.split_first() {
        match first {
            _ if first.is_ascii_whitespace() => rest = behind,
            b'"' | b'\'' => {
                let (text, behind) = quoted(behind, first)?;
                words.push(Word { text, quoted: true });
                rest = behind;
            }
            b'(' | b')' | b',' => {
                words.push(Word { text: vec![first], quoted: false });
                rest = behind;
            }
            _ => {
                let is_sign = is_operator(first);
                let ends = |byte: &u8| {
                    byte.is_ascii_whitespace() || b"(),\"'".contains(byte) || is_operator(*byte) != is_sign
                };
                // The first byte always belongs to the word, so the loop advances.
                let len = 1 + behind.iter().position(ends).unwrap_or(behind.len());
                words.push(Word { text: rest[..len].to_vec(), quoted: false });
                rest = &rest[len..];
            }
        }
    }
    Ok(words)
}

fn is_operator(byte: u8) -> bool {
    matches!(byte, b'=' | b'!' | b'<' | b'>')
}

/// The text up to the closing quote, and what follows it.
fn quoted(mut rest: &[u8], quote: u8) -> Result<(Vec<u8>, &[u8]), FilterError> {
    let mut text = Vec::new();
    while let Some((&byte, behind)) = rest.split_first() {
        rest = behind;
        match byte {
            _ if byte == quote => return Ok((text, rest)),
            b'\\' => {
                let (&next, behind) = rest.split_first().ok_or(FilterError::OpenQuote)?;
                text.push(next);
                rest = behind;
            }
            _ => text.push(byte),
        }
    }
    Err(FilterError::OpenQuote)
}

fn condition(rest: &mut &[Word]) -> Result<Condition, FilterError> {
    let name = value(rest, "the name of an attribute")?;
    let Some((operator, behind)) = rest.split_first() else { return expected(rest, OPERATOR) };
    *rest = behind;
    let comparison = COMPARISONS.iter().find(|(sign, _)| operator.is(sign));
    let test = match comparison {
        Some((_, comparison)) => Test::Is(*comparison, operand(rest, "a value")?),
        None if operator.is("PREFIX") => Test::Prefix(value(rest, "a value")?),
        None if operator.is("EXISTS") => Test::Exists,
        None if operator.is("IN") => {
            sign(rest, "(", "an opening parenthesis behind IN")?;
            let mut values = vec![value(rest, "a value")?];
            while rest.first().is_some_and(|word| word.is(",")) {
                *rest = &rest[1..];
                values.push(value(rest, "a value")?);
            }
            sign(rest, ")", "a comma or a closing parenthesis")?;
            Test::In(values.into())
        }
        None => return expected(std::slice::from_ref(operator), OPERATOR),
    };
    Ok(Condition { name, test })
}

const OPERATOR: &str = "=, !=, <, <=, >, >=, IN, PREFIX or EXISTS behind the name";

fn value(rest: &mut &[Word], what: &'static str) -> Result<Box<[u8]>, FilterError> {
    operand(rest, what).map(|word| word.text.into())
}

fn operand(rest: &mut &[Word], what: &'static str) -> Result<Word, FilterError> {
    let is_text = |word: &Word| {
        word.quoted || !(["(", ")", ",", "AND"].iter().any(|sign| word.is(sign)) || is_operator(word.text[0]))
    };
    match rest.split_first() {
        Some((word, behind)) if is_text(word) => {
            *rest = behind;
            Ok(word.clone())
        }
        _ => expected(rest, what),
    }
}

fn sign(rest: &mut &[Word], sign: &str, what: &'static str) -> Result<(), FilterError> {
    match rest.split_first() {
        Some((word, behind)) if word.is(sign) => {
            *rest = behind;
            Ok(())
        }
        _ => expected(rest, what),
    }
}

fn expected<T>(rest: &[Word], what: &'static str) -> Result<T, FilterError> {
    let found = rest.first().map(|word| word.text.iter().take(50).copied().collect()).unwrap_or_default();
    Err(FilterError::Expected { what, found })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::extras::set_attribute;
    use super::*;

    fn job(attributes: &[(&str, &str)]) -> Extras<'static> {
        let mut extras = Extras::NONE;
        for (name, value) in attributes {
            assert!(set_attribute(&mut extras, name.as_bytes(), value.as_bytes()));
        }
        extras
    }

    #[test]
    fn conditions_hold_as_they_are_read() {
        let order = job(&[("region", "eu"), ("total", "120"), ("day", "2026-12-18"), ("note", "a b")]);
        for (filter, passes) in [
            ("region = eu", true),
            ("region=eu", true),
            ("region != eu", false),
            ("region = EU", false),
            ("total > 99", true),
            ("total>=120 and total<=120.0", true),
            ("total < 99", false),
            ("day > 2026-12-09", true),
            ("region IN (us, eu)", true),
            ("region in (us)", false),
            ("region PREFIX e AND total EXISTS", true),
            ("note = 'a b'", true),
            ("note = \"a b\" AND region = us", false),
            ("missing = x", false),
            ("missing != x", true),
            ("missing EXISTS", false),
            ("'region' = 'eu'", true),
        ] {
            let filter = Filter::parse(filter.as_bytes()).unwrap_or_else(|error| panic!("{filter}: {error}"));
            assert_eq!(filter.admits(&order), passes, "{}", String::from_utf8_lossy(filter.text()));
        }
    }

    #[test]
    fn errors_say_what_is_missing() {
        for (filter, error) in [
            ("", "the filter lacks the name of an attribute at its end"),
            (
                "region",
                "the filter lacks =, !=, <, <=, >, >=, IN, PREFIX or EXISTS behind the name at its end",
            ),
            (
                "region eu",
                "the filter needs =, !=, <, <=, >, >=, IN, PREFIX or EXISTS behind the name where it says eu",
            ),
            ("region =", "the filter lacks a value at its end"),
            ("region = eu OR total > 5", "the filter needs AND between two conditions where it says OR"),
            ("region = eu AND", "the filter lacks the name of an attribute at its end"),
            ("region IN eu", "the filter needs an opening parenthesis behind IN where it says eu"),
            ("region IN (eu us)", "the filter needs a comma or a closing parenthesis where it says us"),
            ("region = 'eu", "a quote in the filter is not closed"),
        ] {
            assert_eq!(
                Filter::parse(filter.as_bytes()).map_err(|error| error.to_string()),
                Err(error.to_owned())
            );
        }
        assert_eq!(Filter::parse(&[b'a'; MAX_LEN + 1]), Err(FilterError::TooLong));
    }

    proptest! {
        #[test]
        fn any_value_can_be_asked_for_in_quotes(name in "\\PC{1,9}", value in "\\PC{0,9}") {
            let quote = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"));
            let filter = Filter::parse(format!("{} = {}", quote(&name), quote(&value)).as_bytes());
            prop_assert!(filter.expect("a filter").admits(&job(&[(&name, &value)])));
        }

        #[test]
        fn no_text_makes_reading_panic(text in "[a-z0-9 =<>!(),'\"\\\\A-Z]{0,40}") {
            if let Ok(filter) = Filter::parse(text.as_bytes()) {
                filter.admits(&job(&[("a", "b")]));
            }
        }
    }
}
