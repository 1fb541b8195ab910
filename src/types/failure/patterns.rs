//! Reduces the line of an exception to its *pattern*: what all failures of one cause have in common.
//!
//! [`pattern`] replaces the values that one line reveals as such, like numbers and paths, with `*`. An unquoted name
//! looks like any other word, and shows only when many patterns differ in one place. [`generalizations`] lists those
//! places, and a pattern with [`NAME`] in one of them *covers* the patterns that have any name there.
//!
//! One line does not reveal whether `404` is a status code or the number of an order. Such a *possible status* stays,
//! and a pattern with `*` in its place covers it. So the lines are one group once other numbers occur there.
//!
//! The packages write an error with a cause as `WRAPPER (caused by CAUSE)`. Each part is masked by the rules of its own
//! class, and cut on its own, so that a long wrapper does not crowd out the cause.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::ops::Range;

use crate::types::error_text;

/// Once this many possible statuses occur in one place, they are taken for other numbers, such as IDs.
pub(crate) const MIN_NUMBERS: usize = 16;

/// Stands for an unquoted name in a pattern.
const NAME: &[u8] = b"<name>";

/// How many bytes of a line, or of each of its parts, are read. The history of a job stores no more.
pub(crate) const LINE_BYTES: usize = 256;
/// A pattern ends after this many words, so that the lengths of its values do not decide where a long line is cut.
const MAX_WORDS: usize = 24;
/// This leaves space for [`NAME`] within [`LINE_BYTES`].
const MAX_BYTES: usize = 240;
/// The limits of a wrapper, which leave the larger part of a pattern to its cause.
const MAX_WRAPPER_WORDS: usize = 16;
const MAX_WRAPPER_BYTES: usize = 96;
const CAUSED_BY: &[u8] = b" (caused by ";
/// A pattern ends with one of these, because PostgreSQL and SQLAlchemy go on with a row or a statement.
const DATA_LABELS: [&str; 2] = [" DETAIL:", " [SQL:"];
/// A wrapper also ends with this, because Drizzle goes on with a statement and its unquoted parameters.
const QUERY_LABEL: &str = "Failed query:";
/// The most capitalized words that count as one name, as in `Mary Ann Smith`.
const MAX_NAME_WORDS: usize = 3;
/// A message needs this many words besides a name. In `invalid email` or `connection reset`, each word is the cause.
const MIN_OTHER_WORDS: usize = 2;

const STATUS_LEN: usize = 3;
const QUOTES: &[u8] = b"'\"`";
/// A number after one of these words names the error.
const CODE_WORDS: [&str; 7] = ["code", "errno", "http", "sqlstate", "status", "status_code", "statuscode"];
/// So does a number from 400 to 599 after one of these, or after a word that ends in `error`.
const STATUS_WORDS: [&str; 3] = ["responded", "response", "returned"];
/// A quoted name after one of these words says where the fault is.
const NAMING_WORDS: [&str; 5] = ["column", "constraint", "host", "relation", "table"];
/// Exceptions of these classes give a name from the program, such as a field or a module. Each name is another bug.
const NAMING_CLASSES: [&str; 7] = [
    "AttributeError:",
    "ImportError:",
    "KeyError:",
    "ModuleNotFoundError:",
    "NameError:",
    "ReferenceError:",
    "TypeError:",
];

/// Returns the line with `*` in place of its values: quoted texts, paths, and words with a digit or an `@`.
///
/// The exception's class, error codes, possible statuses, hosts, and names from the program or its database stay. A
/// pattern is its own pattern, so commands accept both a pattern and an example.
pub(crate) fn pattern(line: &[u8]) -> Vec<u8> {
    let line = line.trim_ascii();
    let Some((wrapper, cause)) = split_cause(line) else {
        return pattern_of_part(line, MAX_WORDS, MAX_BYTES);
    };
    let wrapper = pattern_of_part(up_to(wrapper, QUERY_LABEL), MAX_WRAPPER_WORDS, MAX_WRAPPER_BYTES);
    let room = MAX_BYTES - with_cause(&wrapper, b"").len();
    with_cause(&wrapper, &pattern_of_part(cause, MAX_WORDS, room))
}

fn pattern_of_part(part: &[u8], max_words: usize, max_bytes: usize) -> Vec<u8> {
    let start = error_text::start_of(part.trim_ascii(), LINE_BYTES);
    let mut pattern = masked(DATA_LABELS.into_iter().fold(start, up_to));
    // A cut may leave a quote open, so mask the rest again.
    while let Some(end) = end_if_too_long(&pattern, max_words, max_bytes) {
        pattern = masked(&pattern[..end]);
    }
    pattern
}

/// Shortens a line to [`LINE_BYTES`] without changing its pattern.
pub(crate) fn shortened(line: &[u8]) -> Cow<'_, [u8]> {
    let Some((wrapper, cause)) = split_cause(line).filter(|_| line.len() > LINE_BYTES) else {
        return error_text::start_of(line, LINE_BYTES).into();
    };
    let room = LINE_BYTES - with_cause(b"", b"").len();
    let wrapper = error_text::start_of(wrapper, room.saturating_sub(cause.len()).max(MAX_WRAPPER_BYTES));
    let (cut, wanted) =
        (with_cause(wrapper, error_text::start_of(cause, room - wrapper.len())), pattern(line));
    // If long values leave no room for the words after them, the values must go.
    if pattern(&cut) == wanted { cut } else { wanted }.into()
}

/// Returns the wrapper and the cause of a line or a pattern. A line that was cut lacks the closing parenthesis.
pub(super) fn split_cause(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let (wrapper, rest) = line.split_at(find(line, CAUSED_BY)?);
    let cause = &rest[CAUSED_BY.len()..];
    Some((wrapper, cause.strip_suffix(b")").unwrap_or(cause)))
}

fn with_cause(wrapper: &[u8], cause: &[u8]) -> Vec<u8> {
    [wrapper, CAUSED_BY, cause, b")"].concat()
}

/// Returns the wrapper and the cause of a pattern, or else the whole pattern, each with its offset.
fn parts(pattern: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let (wrapper, cause) = split_cause(pattern).unzip();
    let first = wrapper.unwrap_or(pattern);
    [(0, first)].into_iter().chain(cause.map(|cause| (first.len() + CAUSED_BY.len(), cause)))
}

/// Cuts a text after `label`, if it has that.
fn up_to<'a>(text: &'a [u8], label: &str) -> &'a [u8] {
    find(text, label.as_bytes()).map_or(text, |at| &text[..at + label.len()])
}

/// Returns a pattern with `*` for all of its possible statuses.
pub(crate) fn without_statuses(pattern: &[u8]) -> Vec<u8> {
    let Masker { mut pattern, possible_statuses, .. } = Masker::of(pattern);
    for at in possible_statuses.into_iter().rev() {
        pattern.splice(at..at + STATUS_LEN, *b"*");
    }
    pattern
}

/// Returns whether `wanted` is the pattern itself, apart from [`NAME`] for a name and `*` for possible statuses.
pub(crate) fn covers(wanted: &[u8], pattern: &[u8]) -> bool {
    end_of_match(wanted, pattern, 0) == Some(pattern.len()) || covered_name(wanted, pattern).is_some()
}

/// Returns the name that `pattern` has where `general` has [`NAME`], if the rest is covered too.
pub(crate) fn covered_name<'a>(general: &[u8], pattern: &'a [u8]) -> Option<&'a [u8]> {
    let (before, after) = general.split_at(find(general, NAME)?);
    let start = end_of_match(before, pattern, 0)?;
    let fits = |place: &Range<usize>| {
        place.start == start && end_of_match(&after[NAME.len()..], pattern, place.end) == Some(pattern.len())
    };
    name_places(pattern).into_iter().find(fits).map(|place| &pattern[place])
}

/// Compares `wanted` with the pattern from `start` on, and returns where the match ends.
fn end_of_match(wanted: &[u8], pattern: &[u8], start: usize) -> Option<usize> {
    let statuses = LazyCell::new(|| Masker::of(pattern).possible_statuses);
    wanted.iter().try_fold(start, |at, byte| match pattern.get(at)? {
        same if same == byte => Some(at + 1),
        b'0'..=b'9' if *byte == b'*' && statuses.contains(&at) => Some(at + STATUS_LEN),
        _ => None,
    })
}

/// Returns the pattern with [`NAME`] in each place that could be a name.
pub(crate) fn generalizations(pattern: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    name_places(pattern)
        .into_iter()
        .map(|place| [&pattern[..place.start], NAME, &pattern[place.end..]].concat())
}

/// Returns the pattern with `*` in the place of each possible status.
pub(crate) fn status_generalizations(pattern: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let statuses = Masker::of(pattern).possible_statuses.into_iter();
    statuses.filter_map(|at| Some([pattern.get(..at)?, b"*", pattern.get(at + STATUS_LEN..)?].concat()))
}

fn end_if_too_long(pattern: &[u8], max_words: usize, max_bytes: usize) -> Option<usize> {
    let mut spaces = pattern.iter().enumerate().filter(|(_, byte)| **byte == b' ').map(|(at, _)| at);
    // Cut well below the limit, because closing a quote or a URL adds a few bytes.
    let by_bytes =
        || (pattern.len() > max_bytes).then(|| error_text::start_of(pattern, max_bytes - 16).len());
    spaces.nth(max_words - 1).or_else(by_bytes)
}

fn masked(line: &[u8]) -> Vec<u8> {
    Masker::of_part(line).pattern.trim_ascii_end().to_vec()
}

/// Builds a pattern from left to right.
struct Masker<'a> {
    class: &'a [u8],
    /// `*` for a value. Empty directly after the class.
    previous_word: &'a [u8],
    pattern: Vec<u8>,
    /// Where the pattern has numbers that may be status codes, although the words before them do not say so.
    possible_statuses: Vec<usize>,
}

impl<'a> Masker<'a> {
    /// Masks a whole line.
    fn of(line: &'a [u8]) -> Masker<'a> {
        let Some((wrapper, cause)) = split_cause(line) else { return Masker::of_part(line) };
        let (mut masker, cause) = (Masker::of_part(wrapper), Masker::of_part(cause));
        let offset = masker.pattern.len() + CAUSED_BY.len();
        masker.possible_statuses.extend(cause.possible_statuses.iter().map(|at| offset + at));
        masker.pattern = with_cause(&masker.pattern, &cause.pattern);
        masker
    }

    fn of_part(line: &'a [u8]) -> Masker<'a> {
        let class = class_of(line);
        let mut masker =
            Masker { class, previous_word: b"", pattern: class.to_vec(), possible_statuses: Vec::new() };
        let mut rest = &line[class.len()..];
        while !rest.is_empty() {
            rest = &rest[masker.take_next(rest)..];
        }
        masker
    }

    /// Appends what stands for a value: itself if it could be a status code, or else `*`.
    fn push_value(&mut self, word: &[u8]) {
        if could_be_status(word) {
            self.possible_statuses.push(self.pattern.len());
            self.pattern.extend(word);
        } else {
            self.pattern.push(b'*');
        }
    }

    /// Appends what stands for the first part of `text`, and returns the length of that part.
    fn take_next(&mut self, text: &'a [u8]) -> usize {
        let last = self.pattern.last().copied().unwrap_or(b' ');
        // A quote directly after a word is an apostrophe, as in `can't`, except in Python's `b'…'`.
        let follows_word = last == b'*' || (is_word_byte(last) && self.previous_word != b"b");
        match text {
            [quote, next, ..] if QUOTES.contains(quote) && !follows_word && *next != b' ' => {
                self.take_quoted(text)
            }
            [b'/', next, ..] if is_word_byte(*next) && b" (=".contains(&last) => {
                self.pattern.push(b'*');
                address_len(text)
            }
            [first, ..] if is_word_byte(*first) => self.take_word(text),
            _ => {
                self.pattern.push(text[0]);
                1
            }
        }
    }

    /// A line that was cut may lack the closing quote.
    fn take_quoted(&mut self, text: &[u8]) -> usize {
        let quote = text[0];
        let quoted = text[1..].split(|byte| *byte == quote).next().unwrap_or_default();
        let is_named = is_one_of(self.class, &NAMING_CLASSES) || is_one_of(self.previous_word, &NAMING_WORDS);
        // As in httpx's `Client error '429 Too Many Requests'`.
        let is_status_line = self.expects_status()
            && quoted
                .split_at_checked(3)
                .is_some_and(|(code, rest)| is_status(code) && rest.starts_with(b" "));
        self.pattern.push(quote);
        if is_status_line || (is_named && is_identifier(quoted)) {
            self.pattern.extend(quoted);
        } else if let Some(url) = masked_url(quoted) {
            self.pattern.extend(url);
        } else {
            self.push_value(first_word(quoted));
        }
        self.pattern.push(quote);
        text.len().min(quoted.len() + 2)
    }

    fn take_word(&mut self, text: &'a [u8]) -> usize {
        let word = first_word(text);
        if let Some(url) = masked_url(text) {
            self.pattern.extend(url);
            self.previous_word = b"*";
            return address_len(text).max(word.len() + b"://".len());
        }
        let is_value = word.iter().any(|byte| byte.is_ascii_digit() || *byte == b'@');
        let stays = !is_value || self.is_code(word, text.get(word.len()).copied());
        self.previous_word = if stays { word } else { b"*" };
        if stays {
            self.pattern.extend(word);
        } else {
            self.push_value(word);
        }
        word.len()
    }

    /// Returns whether a word is the number of an error. `next` is the byte after it.
    fn is_code(&self, word: &[u8], next: Option<u8>) -> bool {
        // As in botocore's `occurred (404)`, smtplib's `(550, b'…')` and MySQL's `(1213, '…')`.
        let is_in_parentheses = self.pattern.ends_with(b" (") && matches!(next, Some(b')' | b','));
        word.len() <= 5
            && word.iter().all(u8::is_ascii_digit)
            && (is_one_of(self.previous_word, &CODE_WORDS)
                || (self.expects_status() && (is_status(word) || is_in_parentheses))
                || (is_status(word) && is_in_parentheses))
    }

    /// Returns whether a status is likely next, as in `HTTPError: 503 Server Error` or `HTTP Error 503`.
    fn expects_status(&self) -> bool {
        let word = self.previous_word;
        (word.is_empty() && !self.class.is_empty())
            || word.last_chunk::<5>().is_some_and(|end| end.eq_ignore_ascii_case(b"error"))
            || is_one_of(word, &STATUS_WORDS)
    }
}

/// Returns the scheme and host of the URL at the start of `text`, followed by `/*`.
fn masked_url(text: &[u8]) -> Option<Vec<u8>> {
    let scheme = first_word(text);
    let rest = text[scheme.len()..].strip_prefix(b"://")?;
    let authority = rest[..address_len(rest)].split(|byte| b"/?#".contains(byte)).next()?;
    let host = authority.rsplit(|byte| *byte == b'@').next()?.split(|byte| *byte == b':').next()?;
    Some([scheme, b"://", if is_identifier(host) { host } else { b"*" }, b"/*"].concat())
}

/// Returns the length of the URL or path at the start of `text`, without the punctuation of its sentence.
fn address_len(text: &[u8]) -> usize {
    let address = text.split(|byte| byte.is_ascii_whitespace() || QUOTES.contains(byte)).next();
    without_punctuation(address.unwrap_or_default()).len()
}

fn without_punctuation(text: &[u8]) -> &[u8] {
    &text[..text.iter().rposition(|byte| !b".,:;!?)]".contains(byte)).map_or(0, |last| last + 1)]
}

/// Returns the places in a pattern that could be an unquoted name or a host.
fn name_places(pattern: &[u8]) -> Vec<Range<usize>> {
    let mut places = Vec::new();
    for (offset, part) in parts(pattern) {
        places.extend(name_places_of_part(part).iter().map(|place| offset + place.start..offset + place.end));
    }
    // A pattern has at most one `NAME`.
    if let Some(known) = find(pattern, NAME) {
        places.retain(|place| place.contains(&known));
    }
    places
}

fn name_places_of_part(pattern: &[u8]) -> Vec<Range<usize>> {
    let class = class_of(pattern);
    if is_one_of(class, &NAMING_CLASSES) {
        return Vec::new();
    }
    let statuses = Masker::of_part(pattern).possible_statuses;
    let (mut start, mut words) = (class.len(), Vec::new());
    for word in pattern[class.len()..].split(|byte| *byte == b' ') {
        words.extend((!word.is_empty()).then_some(start..start + word.len()));
        start += word.len() + 1;
    }
    let is_capitalized = |name: &Range<usize>| !pattern[name.start].is_ascii_lowercase();
    let mut places: Vec<_> = words.iter().filter_map(|word| host_in(pattern, word)).collect();
    for (at, word) in words.iter().enumerate() {
        // After a masked number comes its unit or the text of a status, as in `* Bad Gateway`.
        let follows_value = pattern[..word.start].ends_with(b"* ")
            || statuses.iter().any(|at| at + STATUS_LEN + 1 == word.start);
        let Some(mut place) = name_in(pattern, word, &statuses).filter(|_| !follows_value) else { continue };
        for len in 1..=MAX_NAME_WORDS.min(words.len().saturating_sub(MIN_OTHER_WORDS)) {
            places.push(place.clone());
            match words.get(at + len).and_then(|word| name_in(pattern, word, &statuses)) {
                Some(next)
                    if next.start == place.end + 1 && is_capitalized(&place) && is_capitalized(&next) =>
                {
                    place.end = next.end;
                }
                _ => break,
            }
        }
    }
    places
}

/// Returns where a word has the host of a URL, or the value of `host='…'`.
fn host_in(pattern: &[u8], word: &Range<usize>) -> Option<Range<usize>> {
    let text = &pattern[word.clone()];
    let start = [&b"://"[..], b"host='"].into_iter().find_map(|lead| Some(find(text, lead)? + lead.len()))?;
    let len = text[start..].iter().position(|byte| b"/'".contains(byte))?;
    Some(word.start + start..word.start + start + len)
}

/// Returns where a word has a possible name, without the punctuation or `key=` around it. Words like `ECONNRESET`,
/// `NoSuchKey` and `card_declined` are error codes.
fn name_in(pattern: &[u8], word: &Range<usize>, statuses: &[usize]) -> Option<Range<usize>> {
    let text = without_punctuation(&pattern[word.clone()]);
    // A host may have a port.
    let colon = text.iter().rposition(|byte| *byte == b':');
    let port = colon.filter(|at| &text[at + 1..] == b"*" || could_be_status(&text[at + 1..]));
    let text = &text[..port.unwrap_or(text.len())];
    let name = text.rsplit(|byte| b"=([".contains(byte)).next()?;
    let is_plain = |part: &[u8]| {
        part.iter().enumerate().all(|(at, byte)| {
            byte.is_ascii_lowercase() || !byte.is_ascii() || (at == 0 && byte.is_ascii_uppercase())
        })
    };
    let is_word = name.first().is_some_and(|byte| is_word_byte(*byte))
        && name.split(|byte| b".-/".contains(byte)).all(is_plain);
    let end = word.start + text.len();
    let is_value = name == b"*" || (could_be_status(name) && statuses.contains(&(end - STATUS_LEN)));
    (is_word || is_value || name == NAME).then_some(end - name.len()..end)
}

/// Returns the first word of a line if it looks like `S3Error:` or `botocore.exceptions.ClientError:`.
fn class_of(line: &[u8]) -> &[u8] {
    let word = line.split(|byte| *byte == b' ').next().unwrap_or_default();
    let is_class = word.strip_suffix(b":").is_some_and(|name| {
        name.last().is_some_and(u8::is_ascii_alphabetic)
            && name.iter().any(u8::is_ascii_uppercase)
            && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._:$".contains(byte))
    });
    if is_class { word } else { b"" }
}

fn is_status(word: &[u8]) -> bool {
    matches!(word, [b'4' | b'5', b'0'..=b'9', b'0'..=b'9'])
}

/// Includes HTTP's successes and redirections, which a program may not expect either.
fn could_be_status(word: &[u8]) -> bool {
    is_status(word) || matches!(word, [b'2' | b'3', b'0', b'0'..=b'8'])
}

fn is_identifier(text: &[u8]) -> bool {
    text == NAME
        || (!text.is_empty() && text.iter().all(|byte| byte.is_ascii_alphabetic() || b"_.-".contains(byte)))
}

fn is_one_of(word: &[u8], known: &[&str]) -> bool {
    known.iter().any(|known| word.eq_ignore_ascii_case(known.as_bytes()))
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_@".contains(&byte)
}

/// Returns the word at the start of `text`. Addresses, paths and IDs are one word, with the punctuation inside them.
fn first_word(text: &[u8]) -> &[u8] {
    let len = text.iter().take_while(|byte| is_word_byte(**byte) || b".-+/".contains(byte)).count();
    &text[..text[..len].iter().rposition(|byte| is_word_byte(*byte)).map_or(0, |last| last + 1)]
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    memchr::memmem::find(text, part)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_are_masked_and_the_class_and_codes_stay() {
        for (line, expected) in [
            ("KeyError: 'vat_id'", "KeyError: 'vat_id'"),
            ("KeyError: 'user-17'", "KeyError: '*'"),
            ("ValueError: unknown country 'Narnia'", "ValueError: unknown country '*'"),
            ("ValueError: '' is no country", "ValueError: '*' is no country"),
            ("HTTPError: 503 Server Error for order 1404", "HTTPError: 503 Server Error for order *"),
            ("S3Error: no object \"a b\" in eu-west-1.", "S3Error: no object \"*\" in *."),
            ("ValueError: alice@example.com can't pay 12.50", "ValueError: * can't pay *"),
            ("Error: connect ECONNREFUSED 10.0.0.7:5432", "Error: connect ECONNREFUSED *:*"),
            ("Error: status code 503 for order 1404", "Error: status code 503 for order *"),
            ("OSError: [Errno 28] No space left", "OSError: [Errno 28] No space left"),
            ("no page (https://ann:secret@example.com:8443/a?b=c).", "no page (https://example.com/*)."),
            ("cannot read /srv/ann/cv.pdf: gone", "cannot read *: gone"),
            ("API answered 503 for order 17", "API answered 503 for order *"),
            ("got '401 Unauthorized' after 302", "got '401' after 302"),
            ("job-17: too late", "*: too late"),
            ("lease expired", "lease expired"),
        ] {
            assert_eq!(String::from_utf8_lossy(&pattern(line.as_bytes())), expected);
        }
    }

    #[test]
    fn a_name_covers_words_but_no_codes() {
        for (wanted, line, is_covered) in [
            ("LookupError: user <name> not found", "LookupError: user ann not found", true),
            ("LookupError: user <name> not found", "LookupError: user Mary Ann Smith not found", true),
            ("LookupError: user <name> not found", "LookupError: user ann7 not found", true),
            ("LookupError: user <name> not found", "LookupError: user table is not found", false),
            ("LookupError: user * not found", "LookupError: user ann not found", false),
            ("Error: connect <name> *:*", "Error: connect ECONNRESET 10.0.0.7:80", false),
            ("LookupError: user <name> not found", "LookupError: user 404 not found", true),
            ("API answered 503 for order *", "API answered 503 for order 404", true),
            ("API answered 503 for order *", "API answered 401 for order 503", false),
            ("exit code *", "exit code 503", false),
            ("ValueError: invalid <name>", "ValueError: invalid email", false),
            ("TypeError: <name> is not a function", "TypeError: send is not a function", false),
        ] {
            assert_eq!(covers(wanted.as_bytes(), &pattern(line.as_bytes())), is_covered, "{wanted}: {line}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(4096)))]
        #[test]
        fn a_pattern_is_its_own_pattern_and_its_generalizations_cover_it(
            line in "(KeyError: |Err: )?(code|error| \\(caused by | DETAIL:|host=|http://|503| |[aAb1 :.,/()'\"*@é-]){0,16}|(code|Err|[a1 :./'\"*@é-]){190}( \\(caused by [a1 :')é]{0,190})?"
        ) {
            let once = pattern(line.as_bytes());
            prop_assert_eq!(String::from_utf8_lossy(&pattern(&once)).into_owned(), String::from_utf8_lossy(&once));
            let short = shortened(line.as_bytes().trim_ascii());
            prop_assert!(short.len() <= LINE_BYTES);
            prop_assert_eq!(&pattern(&short), &once);
            for general in generalizations(&once).chain(status_generalizations(&once)) {
                prop_assert!(covers(&general, &once));
            }
        }
    }
}
