//! Filters over the attributes and JSON bodies of jobs: `region = eu AND total > 100`. All commands that
//! select jobs use this grammar:
//!
//! ```text
//! filter    = all { OR all }
//! all       = term { AND term }
//! term      = ( filter ) | subject test
//! subject   = name | BODY ( path { , path } )
//! test      = operator value | IN ( value { , value } ) | PREFIX value | EXISTS
//! operator  = "=" | "!=" | "<" | "<=" | ">" | ">="
//! ```
//!
//! Names and values are words, or text in single or double quotes, in which a backslash escapes the next
//! character. OR and BODY are keywords only where 0.4.0 accepted no word, so `state = OR` and `body.size > 1`
//! keep their meaning.

#[cfg(feature = "server")]
mod json;
#[cfg(feature = "server")]
mod keys;

use std::fmt;

use super::Extras;
use super::decimal::{Decimal, without_exponent};
use super::extras::{ATTRIBUTES, Pairs};
#[cfg(feature = "server")]
pub(crate) use json::JsonBody;
#[cfg(feature = "server")]
pub(crate) use keys::{BodyField, FilterKey};

/// The maximum length of a filter, in bytes.
const MAX_LEN: usize = 4096;
/// The maximum nesting of parentheses, and the maximum number of keys in a path. The error texts repeat these
/// numbers.
const MAX_DEPTH: usize = 8;
/// The maximum number of conditions on the body. They are limited because body values may be long.
const MAX_BODY_CONDITIONS: usize = 16;

/// A parsed filter. A condition on an attribute that the job lacks is false, except with `!=`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    text: Box<[u8]>,
    root: Box<Expression>,
    /// Whether it has OR, parentheses or BODY.
    is_extended: bool,
    reads_body: bool,
    compares_with_null: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Condition(Subject, Test),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    Attribute(Box<[u8]>),
    Body(Box<Path>),
}

/// Keys of objects and indexes of arrays, from the outside in.
type Path = [Box<[u8]>];

/// The result of looking up a condition's attribute or body field in a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server reads bodies"))]
enum Found<'a> {
    Nothing,
    Text(&'a [u8]),
    /// An object or an array.
    Container,
    /// The body is not available, so the condition is assumed to hold.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
    Is(Comparison, Token),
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

/// Why a filter could not be parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterError {
    /// The text is longer than 4096 bytes.
    TooLong,
    /// A quote is not closed.
    OpenQuote,
    /// The parser found an unexpected token.
    Expected {
        /// A description of what was expected.
        what: &'static str,
        /// The token that was found, or empty at the end of the text.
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

/// A token of the filter text. A quoted token is never an operator, a keyword or a number.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Token {
    text: Vec<u8>,
    quoted: bool,
}

impl Token {
    fn is(&self, symbol: &str) -> bool {
        !self.quoted && self.text.eq_ignore_ascii_case(symbol.as_bytes())
    }
}

impl Filter {
    /// Parses a filter.
    pub fn parse(text: &[u8]) -> Result<Filter, FilterError> {
        if text.len() > MAX_LEN {
            return Err(FilterError::TooLong);
        }
        let tokens = tokenize(text)?;
        let mut parser =
            Parser { rest: &tokens, is_extended: false, body_conditions: 0, compares_with_null: false };
        let root = parser.any(0)?;
        if !parser.rest.is_empty() {
            return expected(parser.rest, "AND or OR between two conditions");
        }
        let reads_body = parser.body_conditions > 0;
        Ok(Filter {
            text: text.into(),
            root: root.into(),
            is_extended: parser.is_extended || reads_body,
            reads_body,
            compares_with_null: parser.compares_with_null,
        })
    }

    /// The source text of the filter.
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// Applies the rule of versions before 0.2.0, in which a quoted number is still a number.
    pub(crate) fn with_numbers_unquoted(mut self) -> Filter {
        self.root.unquote_numbers();
        self
    }

    /// Whether a job with these extras passes. The body is treated as having no JSON fields.
    pub fn admits(&self, extras: &Extras<'_>) -> bool {
        self.root.holds(extras.get(ATTRIBUTES).unwrap_or_default(), &|_| Found::Nothing)
    }
}

#[cfg(feature = "server")]
impl Filter {
    /// Whether the filter uses syntax that nodes up to 0.4.0 cannot parse.
    pub(crate) fn is_extended(&self) -> bool {
        self.is_extended
    }

    pub(crate) fn reads_body(&self) -> bool {
        self.reads_body
    }

    /// Whether a value is an unquoted `null` or `NaN`. It stands for that text, while a field that is null counts as
    /// missing. Commands refuse such a filter, but a stored one keeps its meaning.
    pub(crate) fn compares_with_null(&self) -> bool {
        self.compares_with_null
    }

    /// Whether a job with these extras and this body passes.
    pub(crate) fn admits_job(&self, extras: &Extras<'_>, body: &JsonBody<'_>) -> bool {
        self.root.holds(extras.get(ATTRIBUTES).unwrap_or_default(), &|path| body.find(path))
    }
}

impl Expression {
    /// Makes a condition. JSON numbers are compared without their exponents, so `BODY(n) = 1e3` also tests for `1000`.
    fn condition(subject: Subject, test: Test) -> Expression {
        let (Subject::Body(_), Test::Is(comparison, token @ Token { quoted: false, .. })) = (&subject, &test)
        else {
            return Expression::Condition(subject, test);
        };
        // `=` holds if either spelling of the number matches, and `!=` if neither does.
        let (join, number): (fn(_) -> _, _) = match (comparison, without_exponent(&token.text)) {
            (Comparison::Equal, Some(number)) => (Expression::Any, number),
            (Comparison::Unequal, Some(number)) => (Expression::All, number),
            _ => return Expression::Condition(subject, test),
        };
        let as_number = Test::Is(*comparison, Token { text: number.into(), quoted: false });
        join(vec![Expression::Condition(subject.clone(), as_number), Expression::Condition(subject, test)])
    }

    /// Evaluates the expression against a job's encoded attributes. `in_body` looks up a path in its body.
    fn holds<'a>(&self, attributes: &'a [u8], in_body: &dyn Fn(&Path) -> Found<'a>) -> bool {
        match self {
            Expression::Any(parts) => parts.iter().any(|part| part.holds(attributes, in_body)),
            Expression::All(parts) => parts.iter().all(|part| part.holds(attributes, in_body)),
            Expression::Condition(Subject::Body(path), test) => test.holds(in_body(path)),
            Expression::Condition(Subject::Attribute(wanted), test) => {
                let pair = Pairs::new(attributes).find(|(name, _)| **name == **wanted);
                test.holds(pair.map_or(Found::Nothing, |(_, value)| Found::Text(value)))
            }
        }
    }

    fn unquote_numbers(&mut self) {
        match self {
            Expression::Any(parts) | Expression::All(parts) => {
                parts.iter_mut().for_each(Self::unquote_numbers)
            }
            Expression::Condition(_, Test::Is(_, token)) => {
                token.quoted &= Decimal::parse(&token.text).is_none()
            }
            Expression::Condition(..) => {}
        }
    }
}

impl Test {
    fn holds(&self, found: Found<'_>) -> bool {
        match (self, found) {
            (_, Found::Unknown)
            | (Test::Is(Comparison::Unequal, _), Found::Nothing | Found::Container)
            | (Test::Exists, Found::Text(_) | Found::Container) => true,
            (_, Found::Nothing | Found::Container) => false,
            (Test::In(values), Found::Text(value)) => values.iter().any(|other| **other == *value),
            (Test::Prefix(prefix), Found::Text(value)) => value.starts_with(prefix),
            (Test::Is(comparison, other), Found::Text(value)) => comparison.holds(value, other),
        }
    }
}

impl Comparison {
    /// Compares numbers numerically, and everything else byte by byte, which also orders dates that begin
    /// with the year.
    fn holds(self, value: &[u8], other: &Token) -> bool {
        // A word such as `1e5` may be a name or a hash, so it is a number only for `<`, `<=`, `>` and `>=`.
        let is_ordering = !matches!(self, Comparison::Equal | Comparison::Unequal);
        let expanded = if is_ordering { without_exponent(value) } else { None };
        let other_expanded = if is_ordering { without_exponent(&other.text) } else { None };
        let number = Decimal::parse(expanded.as_ref().map_or(value, String::as_bytes));
        let other_number =
            Decimal::parse(other_expanded.as_ref().map_or(other.text.as_slice(), String::as_bytes));
        let order = match (number, other_number) {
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

fn tokenize(text: &[u8]) -> Result<Vec<Token>, FilterError> {
    let mut tokens = Vec::new();
    let mut rest = text;
    while let Some((&first, tail)) = rest.split_first() {
        match first {
            _ if first.is_ascii_whitespace() => rest = tail,
            b'"' | b'\'' => {
                let (text, tail) = quoted(tail, first)?;
                tokens.push(Token { text, quoted: true });
                rest = tail;
            }
            b'(' | b')' | b',' => {
                tokens.push(Token { text: vec![first], quoted: false });
                rest = tail;
            }
            _ => {
                let starts_operator = is_operator(first);
                let ends = |byte: &u8| {
                    byte.is_ascii_whitespace()
                        || b"(),\"'".contains(byte)
                        || is_operator(*byte) != starts_operator
                };
                // The first byte always belongs to the token, so the loop advances.
                let len = 1 + tail.iter().position(ends).unwrap_or(tail.len());
                tokens.push(Token { text: rest[..len].to_vec(), quoted: false });
                rest = &rest[len..];
            }
        }
    }
    Ok(tokens)
}

fn is_operator(byte: u8) -> bool {
    matches!(byte, b'=' | b'!' | b'<' | b'>')
}

/// Returns the unescaped text up to the closing quote, and the input after that quote.
fn quoted(mut rest: &[u8], quote: u8) -> Result<(Vec<u8>, &[u8]), FilterError> {
    let mut text = Vec::new();
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        match byte {
            _ if byte == quote => return Ok((text, rest)),
            b'\\' => {
                let (&next, tail) = rest.split_first().ok_or(FilterError::OpenQuote)?;
                text.push(next);
                rest = tail;
            }
            _ => text.push(byte),
        }
    }
    Err(FilterError::OpenQuote)
}

/// A recursive-descent parser for the grammar in the module documentation.
struct Parser<'a> {
    rest: &'a [Token],
    is_extended: bool,
    body_conditions: usize,
    compares_with_null: bool,
}

impl Parser<'_> {
    /// Consumes the next token if it is `symbol`, and returns whether it was.
    fn accept(&mut self, symbol: &str) -> bool {
        self.rest.first().is_some_and(|token| token.is(symbol)) && self.rest.split_off_first().is_some()
    }

    /// Parses alternatives joined by OR. `depth` counts the open parentheses.
    fn any(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut parts = vec![self.all(depth)?];
        while self.accept("OR") {
            self.is_extended = true;
            parts.push(self.all(depth)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Expression::Any(parts) })
    }

    fn all(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut parts = vec![self.term(depth)?];
        while self.accept("AND") {
            parts.push(self.term(depth)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Expression::All(parts) })
    }

    fn term(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let subject = match self.rest {
            [open, ..] if open.is("(") && depth == MAX_DEPTH => {
                return expected(self.rest, "at most 8 levels of parentheses");
            }
            [open, rest @ ..] if open.is("(") => {
                (self.rest, self.is_extended) = (rest, true);
                let inner = self.any(depth + 1)?;
                return expect_symbol(&mut self.rest, ")", "AND, OR or a closing parenthesis")
                    .map(|()| inner);
            }
            [body, open, rest @ ..] if body.is("BODY") && open.is("(") => {
                if self.body_conditions == MAX_BODY_CONDITIONS {
                    return expected(self.rest, "at most 16 conditions on the body");
                }
                (self.rest, self.body_conditions) = (rest, self.body_conditions + 1);
                Subject::Body(self.path()?)
            }
            _ => Subject::Attribute(value(&mut self.rest, "the name of an attribute")?),
        };
        let (tokens, test) = (self.rest, test(&mut self.rest)?);
        let values = &tokens[..tokens.len() - self.rest.len()];
        self.compares_with_null |= values.iter().any(|value| value.is("null") || value.is("NaN"));
        Ok(Expression::condition(subject, test))
    }

    /// Parses the path of a BODY condition. Dots and commas separate the keys, and a quoted token is one key.
    fn path(&mut self) -> Result<Box<Path>, FilterError> {
        let mut keys: Vec<Box<[u8]>> = Vec::new();
        while keys.is_empty() || self.accept(",") {
            let before = self.rest;
            let token = operand(&mut self.rest, "the name of a field")?;
            for key in token.text.split(|byte| *byte == b'.' && !token.quoted) {
                if !token.quoted && (key.is_empty() || key == b"$" || key.contains(&b'[')) {
                    return expected(before, "a path such as items.0.price");
                } else if keys.len() == MAX_DEPTH {
                    return expected(before, "a path of at most 8 fields");
                }
                keys.push(key.into());
            }
        }
        expect_symbol(&mut self.rest, ")", "a comma or a closing parenthesis")?;
        Ok(keys.into())
    }
}

/// Parses the `test` of the grammar: what follows the subject of a condition.
fn test(rest: &mut &[Token]) -> Result<Test, FilterError> {
    let Some((operator, tail)) = rest.split_first() else { return expected(rest, OPERATOR) };
    *rest = tail;
    let comparison = COMPARISONS.iter().find(|(symbol, _)| operator.is(symbol));
    Ok(match comparison {
        Some((_, comparison)) => Test::Is(*comparison, operand(rest, "a value")?),
        None if operator.is("PREFIX") => Test::Prefix(value(rest, "a value")?),
        None if operator.is("EXISTS") => Test::Exists,
        None if operator.is("IN") => {
            expect_symbol(rest, "(", "an opening parenthesis after IN")?;
            let mut values = vec![value(rest, "a value")?];
            while rest.first().is_some_and(|token| token.is(",")) {
                *rest = &rest[1..];
                values.push(value(rest, "a value")?);
            }
            expect_symbol(rest, ")", "a comma or a closing parenthesis")?;
            Test::In(values.into())
        }
        None => return expected(std::slice::from_ref(operator), OPERATOR),
    })
}

const OPERATOR: &str = "=, !=, <, <=, >, >=, IN, PREFIX or EXISTS behind the name";

fn value(rest: &mut &[Token], what: &'static str) -> Result<Box<[u8]>, FilterError> {
    operand(rest, what).map(|token| token.text.into())
}

/// Takes a name or value. `what` describes it in the error if the next token is something else.
fn operand(rest: &mut &[Token], what: &'static str) -> Result<Token, FilterError> {
    let is_text = |token: &Token| {
        token.quoted
            || !(["(", ")", ",", "AND"].iter().any(|symbol| token.is(symbol)) || is_operator(token.text[0]))
    };
    match rest.split_first() {
        Some((token, tail)) if is_text(token) => {
            *rest = tail;
            Ok(token.clone())
        }
        _ => expected(rest, what),
    }
}

fn expect_symbol(rest: &mut &[Token], symbol: &str, what: &'static str) -> Result<(), FilterError> {
    match rest.split_first() {
        Some((token, tail)) if token.is(symbol) => {
            *rest = tail;
            Ok(())
        }
        _ => expected(rest, what),
    }
}

/// Returns the error that `what` was expected, quoting the start of the next token.
fn expected<T>(rest: &[Token], what: &'static str) -> Result<T, FilterError> {
    let found = rest.first().map(|token| token.text.iter().take(50).copied().collect()).unwrap_or_default();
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
    fn comparisons_and_boolean_operators_are_evaluated() {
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
            ("region = us OR total > 99", true),
            ("region = eu or region = us AND total < 99", true),
            ("(region = eu OR region = us) AND total < 99", false),
            ("((((((((region = eu))))))))", true),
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
            (
                "region = eu XOR total > 5",
                "the filter needs AND or OR between two conditions where it says XOR",
            ),
            ("(a = 1", "the filter lacks AND, OR or a closing parenthesis at its end"),
            ("(((((((((a = 1)))))))))", "the filter needs at most 8 levels of parentheses where it says ("),
            ("BODY() = 1", "the filter needs the name of a field where it says )"),
            ("BODY($.a[0]) = 1", "the filter needs a path such as items.0.price where it says $.a[0]"),
            ("BODY(a.b.c.d.e.f.g.h, i) = 1", "the filter needs a path of at most 8 fields where it says i"),
            ("region = eu AND", "the filter lacks the name of an attribute at its end"),
            ("region IN eu", "the filter needs an opening parenthesis after IN where it says eu"),
            ("region IN (eu us)", "the filter needs a comma or a closing parenthesis where it says us"),
            ("region = 'eu", "a quote in the filter is not closed"),
        ] {
            assert_eq!(
                Filter::parse(filter.as_bytes()).map_err(|error| error.to_string()),
                Err(error.to_owned())
            );
        }
        assert_eq!(Filter::parse(&[b'a'; MAX_LEN + 1]), Err(FilterError::TooLong));
        let on_body = |count| Filter::parse(vec!["BODY(a) = 1"; count].join(" OR ").as_bytes()).is_ok();
        assert_eq!([MAX_BODY_CONDITIONS, MAX_BODY_CONDITIONS + 1].map(on_body), [true, false]);
    }

    #[test]
    fn the_new_keywords_are_still_names_and_values() {
        let job = job(&[("state", "OR"), ("or", "1"), ("body", "2"), ("body.size", "3")]);
        for text in ["state = OR", "state IN (WA, OR) AND or = 1", "body IN (2)", "body.size = 3"] {
            let filter = Filter::parse(text.as_bytes()).expect(text);
            assert!(filter.admits(&job) && !filter.is_extended(), "{text}");
        }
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
