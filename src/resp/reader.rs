//! An incremental parser for the requests on a client connection.
//!
//! A request is either `*<argc>` followed by that many bulk strings, or an inline line
//! (docs/internals/protocol/clients.md). The reader does not own the connection's buffer: it stores only its
//! position and the spans of the arguments. The exception is an incomplete argument of at least
//! [`LARGE_FROM`] bytes. It gets an allocation of its own, which the socket is read into directly and which
//! can become a job's body without another copy.
//!
//! The reader knows no commands, and does not limit the buffer. The network layer abandons requests that
//! are too large, and closes clients with too much pending input.
//!
//! Invariants:
//! * work is linear in the input: each line is searched once, and payloads are not scanned;
//! * memory is bounded by the bytes that have arrived, not by announced lengths, except for one first
//!   reservation of [`FIRST_RESERVATION`] bytes;
//! * spans lie inside the buffer, before `at`.
//!
//! The two bytes after a payload, and the byte after the CR of a length line, are not checked. RC1 skips them too, and
//! some client may rely on that.

use std::fmt;

use super::inline::{UnbalancedQuotes, Word, Words};
use super::other_protocol::{TLS_HANDSHAKE, is_http};
use super::skip::Skip;
use crate::types::limits::{MAX_ARGS, MAX_BULK_LEN, MAX_LINE_LEN};
use crate::types::{Args, Span};

/// The length from which an incomplete argument gets an allocation of its own: 32 KiB. For shorter ones,
/// copying costs less than the additional system calls.
pub const LARGE_FROM: usize = 32 * 1024;

/// The most memory that is reserved for a large argument before its bytes arrive. The operating system
/// commits the pages only as they are written.
const FIRST_RESERVATION: usize = 1024 * 1024;

/// The largest capacity that `spans` keeps between requests.
const IDLE_SPANS: usize = 64;

/// Parses the requests of one connection.
#[derive(Debug)]
pub struct RequestReader {
    /// The locations of the arguments parsed so far.
    spans: Vec<Span>,
    /// The arguments that do not lie in the buffer; the last one may be incomplete.
    large: Vec<Vec<u8>>,
    /// Capacity of the blocks in `large`, apart from an incomplete one.
    large_bytes: usize,
    /// The offset of the first unparsed byte.
    at: usize,
    /// Up to where the line that begins at `at` has been searched for its end.
    searched: usize,
    /// How many arguments are still to come.
    missing: usize,
    stage: Stage,
    /// The number of bytes scanned, for the tests of linear complexity.
    #[cfg(test)]
    examined: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// At the first byte of a request.
    Start,
    /// Before the `$` line of an argument.
    Length,
    /// At the payload of an argument in the buffer.
    Payload { len: usize },
    /// In the middle of the last large argument.
    Large { len: usize },
    /// After a large argument, before the two bytes that follow it.
    AfterLarge,
    /// The request is complete.
    Complete,
    /// In a request that was abandoned.
    Skipping(Skip),
}

/// The result of [`RequestReader::next`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A complete request of at least one argument, which [`RequestReader::args`] returns. Together with any
    /// empty requests before it, it occupies the first `end` bytes of the buffer.
    Request {
        /// Where the next request begins.
        end: usize,
    },
    /// The request is incomplete. At the next call the buffer must hold its first `keep` bytes, followed by
    /// new input. The reader has copied the bytes after `keep`, so the caller must drop them.
    ///
    /// `keep` is 0 if no request has begun, which discards empty requests. Empty requests before an
    /// incomplete one are kept with it.
    NeedMore {
        /// How many bytes to keep.
        keep: usize,
    },
}

/// An incomplete large argument, into which the caller may read directly.
#[derive(Debug)]
pub struct LargeArg<'a> {
    /// The bytes received so far. The caller appends to them.
    pub bytes: &'a mut Vec<u8>,
    /// How many bytes may be appended: the spare capacity of `bytes`, but no more than the argument lacks.
    /// Never 0. Call [`RequestReader::large`] again afterwards, because the capacity grows as bytes arrive.
    pub room: usize,
}

/// A malformed request, after which the connection must be closed. `Display` gives the text after `ERR `.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// An inline request exceeds [`MAX_LINE_LEN`] without a line end.
    InlineTooLong,
    /// Bad quoting in an inline request.
    UnbalancedQuotes,
    /// The line with the number of arguments does not end.
    CountLineTooLong,
    /// The number of arguments is malformed or too large.
    InvalidCount,
    /// The line with the length of an argument does not end.
    LengthLineTooLong,
    /// This byte was found instead of the `$` of a length line.
    ExpectedLength(u8),
    /// The length of an argument is malformed, negative or too large.
    InvalidLength,
    /// The peer speaks HTTP, which may be a cross-protocol attack from a web page.
    Http,
    /// The peer speaks TLS.
    Tls,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Protocol error: ")?;
        f.write_str(match self {
            ProtocolError::InlineTooLong => "too big inline request",
            ProtocolError::UnbalancedQuotes => "unbalanced quotes in request",
            ProtocolError::CountLineTooLong => "too big mbulk count string",
            ProtocolError::InvalidCount => "invalid multibulk length",
            ProtocolError::LengthLineTooLong => "too big bulk count string",
            ProtocolError::ExpectedLength(byte) => {
                return write!(f, "expected '$', got '{}'", printable(*byte));
            }
            ProtocolError::InvalidLength => "invalid bulk length",
            ProtocolError::Http => "this port does not speak HTTP, which http-port serves",
            ProtocolError::Tls => "this port does not speak TLS",
        })
    }
}

impl std::error::Error for ProtocolError {}

impl From<UnbalancedQuotes> for ProtocolError {
    fn from(_: UnbalancedQuotes) -> ProtocolError {
        ProtocolError::UnbalancedQuotes
    }
}

/// Makes a byte safe for an error reply: a line end would end the reply, and a non-ASCII byte is not a
/// character.
fn printable(byte: u8) -> char {
    match byte {
        b'\r' | b'\n' => ' ',
        0x80.. => '?',
        _ => char::from(byte),
    }
}

impl Default for RequestReader {
    fn default() -> RequestReader {
        RequestReader::new()
    }
}

impl RequestReader {
    /// Creates a reader for a new connection, without allocating.
    pub const fn new() -> RequestReader {
        RequestReader {
            spans: Vec::new(),
            large: Vec::new(),
            large_bytes: 0,
            at: 0,
            searched: 0,
            missing: 0,
            stage: Stage::Start,
            #[cfg(test)]
            examined: 0,
        }
    }

    /// Returns whether part of the current request has been seen.
    pub fn has_begun(&self) -> bool {
        !matches!(self.stage, Stage::Start | Stage::Skipping(_)) || self.searched > 0
    }

    /// Returns whether a large argument is partly received.
    pub fn is_in_large(&self) -> bool {
        matches!(self.stage, Stage::Large { .. })
    }

    /// Continues parsing the current request, which begins at the first byte of `buffer`.
    ///
    /// The buffer must begin with the bytes that the previous call asked to keep, and must be shorter than 4
    /// GiB. After an error the reader cannot be used again. [`Next::Request`] is returned repeatedly until
    /// [`RequestReader::finish`] is called.
    pub fn next(&mut self, buffer: &[u8]) -> Result<Next, ProtocolError> {
        assert!(buffer.len() >= self.at, "bytes that were to be kept are missing");
        assert!(buffer.len() <= u32::MAX as usize, "the buffer is longer than spans can tell");
        if let Stage::Skipping(skip) = &mut self.stage {
            let Some(end) = skip.advance(buffer)? else { return Ok(Next::NeedMore { keep: 0 }) };
            // The skipped bytes count as empty requests before the next one.
            (self.at, self.stage) = (end, Stage::Start);
        }
        if self.stage == Stage::Start
            && let Some(next) = self.start(buffer)?
        {
            return Ok(next);
        }
        if !self.resume(buffer) {
            // The bytes of a large argument have been copied out of the buffer. All others must stay.
            let keep = if matches!(self.stage, Stage::Large { .. }) { self.at } else { buffer.len() };
            return Ok(Next::NeedMore { keep });
        }
        self.arguments(buffer)
    }

    /// Returns the arguments of the complete request. `buffer` must be the one that completed it.
    pub fn args<'a>(&'a mut self, buffer: &'a [u8]) -> Args<'a> {
        assert_eq!(self.stage, Stage::Complete);
        Args::new(&self.spans, buffer, &mut self.large)
    }

    /// Resets the reader after a request. The next buffer must begin after that request.
    pub fn finish(&mut self) {
        self.at = 0;
        self.searched = 0;
        self.missing = 0;
        self.stage = Stage::Start;
        self.spans.clear();
        if self.spans.capacity() > IDLE_SPANS {
            self.spans = Vec::new();
        }
        if self.large.capacity() > 0 {
            self.large = Vec::new();
            self.large_bytes = 0;
        }
    }

    /// Abandons the current request if it is known to exceed `limit` bytes, and returns whether it did. Call this after
    /// [`Next::NeedMore`], with its `keep`. The caller then keeps nothing, and the rest of the request is discarded.
    pub fn abandon_above(&mut self, limit: usize, keep: usize) -> bool {
        let (lacking, arguments) = match (self.stage, self.large.last()) {
            (Stage::Payload { len }, _) => (self.at + len + 2 - keep, self.missing - 1),
            (Stage::Large { len }, Some(bytes)) => (len + 2 - bytes.len(), self.missing),
            _ => return false,
        };
        let is_too_large = keep + self.taken_bytes() + lacking > limit;
        if is_too_large {
            self.finish();
            self.stage = Stage::Skipping(Skip::new(lacking, arguments));
        }
        is_too_large
    }

    /// Returns the incomplete large argument that the next input belongs to, if there is one.
    ///
    /// The caller may read into it, or append the input to the kept bytes and call [`RequestReader::next`].
    pub fn large(&mut self) -> Option<LargeArg<'_>> {
        let Stage::Large { len } = self.stage else { return None };
        let bytes = self.large.last_mut()?;
        if bytes.len() >= len {
            return None;
        }
        grow(bytes, len);
        let room = bytes.capacity().min(len) - bytes.len();
        Some(LargeArg { bytes, room })
    }

    /// Returns the bytes of the current request that are held outside the buffer, in large arguments.
    pub fn taken_bytes(&self) -> usize {
        let incomplete = match self.stage {
            Stage::Large { .. } => self.large.last().map_or(0, Vec::len),
            _ => 0,
        };
        self.large_bytes + incomplete
    }

    /// Returns the memory that the reader holds in addition to the buffer, in bytes.
    pub fn held_bytes(&self) -> usize {
        let incomplete = match self.stage {
            Stage::Large { .. } => self.large.last().map_or(0, Vec::capacity),
            _ => 0,
        };
        let lists = self.spans.capacity() * size_of::<Span>() + self.large.capacity() * size_of::<Vec<u8>>();
        lists + self.large_bytes + incomplete
    }

    /// Skips empty requests, and parses an inline request or the number of arguments. Returns `None` if
    /// arguments follow.
    fn start(&mut self, buffer: &[u8]) -> Result<Option<Next>, ProtocolError> {
        loop {
            match buffer.get(self.at) {
                None => {
                    self.finish();
                    return Ok(Some(Next::NeedMore { keep: 0 }));
                }
                Some(b'*') => {
                    let Some((count, end)) = self.count_line(buffer)? else {
                        return Ok(Some(Next::NeedMore { keep: buffer.len() }));
                    };
                    self.at = end;
                    if count > 0 {
                        self.missing = count;
                        self.stage = Stage::Length;
                        self.spans.reserve(count.min(IDLE_SPANS));
                        return Ok(None);
                    }
                }
                Some(&TLS_HANDSHAKE) => return Err(ProtocolError::Tls),
                Some(_) => {
                    let Some(line_end) = self.inline_end(buffer)? else {
                        return Ok(Some(Next::NeedMore { keep: buffer.len() }));
                    };
                    if is_http(&buffer[self.at..line_end]) {
                        return Err(ProtocolError::Http);
                    }
                    self.inline_request(&buffer[self.at..line_end])?;
                    // Consumes only the line feed, which may be the last byte received. RC1 skipped one more.
                    self.at = line_end + 1;
                    if !self.spans.is_empty() {
                        self.stage = Stage::Complete;
                        return Ok(Some(Next::Request { end: self.at }));
                    }
                }
            }
        }
    }

    /// Continues the argument that an earlier call left incomplete. Returns false if it is still incomplete.
    fn resume(&mut self, buffer: &[u8]) -> bool {
        if let Stage::Payload { len } = self.stage {
            if !has_bytes(buffer, self.at, len + 2) {
                return false;
            }
            self.spans.push(span(self.at, len));
            self.at += len + 2;
            self.missing -= 1;
            self.stage = Stage::Length;
        }
        if let Stage::Large { len } = self.stage
            && !self.fill_large(buffer, len)
        {
            return false;
        }
        if self.stage == Stage::AfterLarge {
            if !has_bytes(buffer, self.at, 2) {
                return false;
            }
            self.at += 2;
            self.stage = Stage::Length;
        }
        true
    }

    /// Parses arguments until the request or the buffer ends.
    fn arguments(&mut self, buffer: &[u8]) -> Result<Next, ProtocolError> {
        // Uses locals, so that the loop need not store the fields after every argument.
        let (mut at, mut missing) = (self.at, self.missing);
        while missing > 0 {
            // Try the fast path, unless an earlier call has already searched part of this line.
            let short = match buffer.get(at) {
                Some(b'$') if self.searched <= at => short_number(&buffer[at + 1..]),
                _ => None,
            };
            let (len, start) = match short {
                Some((len, used)) if len <= MAX_BULK_LEN => {
                    self.count_examined(used);
                    (len, at + 1 + used)
                }
                _ => {
                    (self.at, self.missing) = (at, missing);
                    let Some(header) = self.length_line(buffer)? else {
                        return Ok(Next::NeedMore { keep: buffer.len() });
                    };
                    header
                }
            };
            // The 2 is the CR LF after the payload.
            if !has_bytes(buffer, start, len + 2) {
                (self.at, self.missing) = (start, missing);
                return Ok(Next::NeedMore { keep: self.expect_payload(buffer, len) });
            }
            self.spans.push(span(start, len));
            at = start + len + 2;
            missing -= 1;
        }
        (self.at, self.missing) = (at, missing);
        self.stage = Stage::Complete;
        Ok(Next::Request { end: at })
    }

    /// Prepares for a payload whose end has not arrived. Returns how many bytes of the buffer to keep.
    #[cold]
    fn expect_payload(&mut self, buffer: &[u8], len: usize) -> usize {
        // A payload stays in the buffer if it is short, or if only its CR LF is missing.
        if len < LARGE_FROM || has_bytes(buffer, self.at, len) {
            self.stage = Stage::Payload { len };
            return buffer.len();
        }
        self.spans.push(Span::Large(self.large.len() as u32));
        self.large.push(Vec::new());
        self.missing -= 1;
        self.stage = Stage::Large { len };
        self.fill_large(buffer, len);
        self.at
    }

    /// Copies the buffered part of a large argument into its allocation. Returns false if it is still
    /// incomplete.
    fn fill_large(&mut self, buffer: &[u8], len: usize) -> bool {
        let mut received = &buffer[self.at..];
        while let Some(LargeArg { bytes, room }) = self.large()
            && !received.is_empty()
        {
            let (fits, rest) = received.split_at(room.min(received.len()));
            bytes.extend_from_slice(fits);
            received = rest;
        }
        let arg = self.large.last().expect("this stage begins with a push");
        assert!(arg.len() <= len, "more bytes appended than there was room for");
        if arg.len() < len {
            return false;
        }
        self.large_bytes += arg.capacity();
        self.at = buffer.len() - received.len();
        self.stage = Stage::AfterLarge;
        true
    }

    /// Parses an inline request, given without its line feed.
    fn inline_request(&mut self, line: &[u8]) -> Result<(), ProtocolError> {
        let mut words = Words::new(line);
        while let Some(word) = words.next()? {
            self.spans.push(match word {
                Word::Plain(range) => span(self.at + range.start, range.len()),
                Word::Unquoted(bytes) => {
                    self.large_bytes += bytes.capacity();
                    self.large.push(bytes);
                    Span::Large(self.large.len() as u32 - 1)
                }
            });
        }
        Ok(())
    }

    /// Finds the line feed of the inline request at `at`.
    fn inline_end(&mut self, buffer: &[u8]) -> Result<Option<usize>, ProtocolError> {
        self.search(buffer, b'\n', ProtocolError::InlineTooLong)
    }

    /// Parses the `*` line at `at`. Returns the number of arguments, or 0 if that is negative, and the line's
    /// end.
    fn count_line(&mut self, buffer: &[u8]) -> Result<Option<(usize, usize)>, ProtocolError> {
        if self.searched <= self.at
            && let Some((count, used)) = short_number(&buffer[self.at + 1..])
            && count <= MAX_ARGS
        {
            self.count_examined(used);
            return Ok(Some((count, self.at + 1 + used)));
        }
        let Some(end) = self.number_end(buffer, ProtocolError::CountLineTooLong)? else { return Ok(None) };
        let count = canonical(&buffer[self.at + 1..end]).ok_or(ProtocolError::InvalidCount)?;
        match usize::try_from(count.max(0)) {
            Ok(count) if count <= MAX_ARGS => Ok(Some((count, end + 2))),
            _ => Err(ProtocolError::InvalidCount),
        }
    }

    /// Parses the `$` line at `at`. Returns the length and the line's end.
    #[cold]
    fn length_line(&mut self, buffer: &[u8]) -> Result<Option<(usize, usize)>, ProtocolError> {
        let Some(end) = self.number_end(buffer, ProtocolError::LengthLineTooLong)? else { return Ok(None) };
        // Checks the `$` only once the line is complete, as RC1 does, because "too long" takes precedence.
        if buffer[self.at] != b'$' {
            return Err(ProtocolError::ExpectedLength(buffer[self.at]));
        }
        let len = canonical(&buffer[self.at + 1..end]).and_then(|len| usize::try_from(len).ok());
        match len {
            Some(len) if len <= MAX_BULK_LEN => Ok(Some((len, end + 2))),
            _ => Err(ProtocolError::InvalidLength),
        }
    }

    /// Finds the CR of the line at `at`, once the byte after it has arrived too.
    fn number_end(&mut self, buffer: &[u8], too_long: ProtocolError) -> Result<Option<usize>, ProtocolError> {
        Ok(self.search(buffer, b'\r', too_long)?.filter(|end| end + 1 < buffer.len()))
    }

    /// Finds the first `stop` byte in the line at `at`, resuming where the previous search ended.
    fn search(
        &mut self,
        buffer: &[u8],
        stop: u8,
        too_long: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let from = self.searched.max(self.at);
        let found = buffer[from..].iter().position(|byte| *byte == stop).map(|offset| from + offset);
        self.searched = found.unwrap_or(buffer.len());
        self.count_examined(self.searched - from + 1);
        if found.is_none() && buffer.len() - self.at > MAX_LINE_LEN {
            return Err(too_long);
        }
        Ok(found)
    }

    #[cfg(test)]
    fn count_examined(&mut self, examined: usize) {
        self.examined += examined;
    }

    #[cfg(not(test))]
    fn count_examined(&mut self, _examined: usize) {}
}

/// Reserves space for at least one more byte of an argument of `len` bytes. The capacity doubles, to bound
/// the copying, and ends at exactly `len`, so that a job's body wastes no memory.
fn grow(bytes: &mut Vec<u8>, len: usize) {
    if bytes.len() == bytes.capacity() {
        let capacity = len.min(FIRST_RESERVATION.max(bytes.len() * 2));
        bytes.reserve_exact(capacity - bytes.len());
    }
}

fn has_bytes(buffer: &[u8], start: usize, len: usize) -> bool {
    buffer.len() - start >= len
}

fn span(start: usize, len: usize) -> Span {
    // The casts are lossless, because the buffer is shorter than 4 GiB.
    Span::Buffer { start: start as u32, len: len as u32 }
}

/// Parses a canonical number of at most nine digits, followed by a complete line end. Returns the number and
/// the bytes consumed. This is the fast path for nearly all requests, and [`canonical`] handles the rest.
#[inline(always)]
fn short_number(line: &[u8]) -> Option<(usize, usize)> {
    let value = |digit: u8| usize::from(digit - b'0');
    // Most have one to three digits, for which no loop is needed.
    match *line {
        [a @ b'0'..=b'9', b'\r', _, ..] => Some((value(a), 3)),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', _, ..] => Some((value(a) * 10 + value(b), 4)),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', _, ..] => {
            Some((value(a) * 100 + value(b) * 10 + value(c), 5))
        }
        _ => number_of_nine_digits(line),
    }
}

/// The general case of [`short_number`].
fn number_of_nine_digits(line: &[u8]) -> Option<(usize, usize)> {
    let mut value = 0;
    for (len, byte) in line.iter().enumerate().take(10) {
        // Any byte that is not a digit gives a value above 9, and ends the number.
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            let canonical = len == 1 || len > 1 && line[0] != b'0';
            let complete = *byte == b'\r' && line.len() > len + 1;
            return (canonical && complete).then_some((value, len + 2));
        }
        value = value * 10 + usize::from(digit);
    }
    None
}

/// Parses a decimal number that has no plus sign, leading zeros or whitespace, and is not negative zero.
fn canonical(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    match digits {
        b"0" if digits.len() == text.len() => Some(0),
        [b'1'..=b'9', ..] if digits.iter().all(u8::is_ascii_digit) => {
            std::str::from_utf8(text).ok()?.parse().ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
