//! Scans a session's RESP2 replies and translates them directly to JSON. Parsing them into a tree of values would need
//! many times more memory.

use std::io::{self, Write};

use base64::engine::general_purpose::STANDARD;
use base64::write::EncoderWriter;

/// Counts the complete replies in a growing buffer, and looks at each byte once however many reads it takes.
#[derive(Default)]
pub(super) struct Scanner {
    /// Where the next value begins. This lies beyond the buffer while a bulk string is incomplete.
    scanned: usize,
    /// How many array elements of the current reply have not begun yet.
    missing: usize,
    /// How many replies have begun. The last one may be incomplete.
    begun: usize,
}

impl Scanner {
    /// Returns how many complete replies `bytes` contain. Each call must pass the bytes of the previous one, with any
    /// new bytes appended.
    pub(super) fn count(&mut self, bytes: &[u8]) -> usize {
        while let Some((kind, line)) = bytes.get(self.scanned..).and_then(first_line) {
            self.begun += usize::from(self.missing == 0);
            self.missing = self.missing.saturating_sub(1);
            // The type byte and CRLF take three bytes.
            self.scanned += line.len() + 3;
            match kind {
                b'*' => self.missing += length(line).unwrap_or(0),
                b'$' => self.scanned += length(line).map_or(0, |len| len + 2),
                _ => {}
            }
        }
        self.begun - usize::from(self.missing > 0 || self.scanned > bytes.len())
    }
}

/// The type byte and the rest of the first line, if that is complete.
fn first_line(bytes: &[u8]) -> Option<(u8, &[u8])> {
    let (kind, rest) = bytes.split_first()?;
    Some((*kind, &rest[..rest.windows(2).position(|pair| pair == b"\r\n")?]))
}

/// Parses the length of a bulk string or array. Returns `None` for a null, whose length is -1.
fn length(line: &[u8]) -> Option<usize> {
    std::str::from_utf8(line).ok()?.parse().ok()
}

/// How strings are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// Bytes that are not UTF-8 are replaced.
    Text,
    Base64,
}

/// Complete replies that have not been read yet.
pub(super) struct Replies<'a>(pub(super) &'a [u8]);

impl<'a> Replies<'a> {
    /// The text of the next reply, if it is an error.
    pub(super) fn error(&self) -> Option<&'a [u8]> {
        first_line(self.0).filter(|(kind, _)| *kind == b'-').map(|(_, text)| text)
    }

    /// Reads a reply of one line, or the header of a longer one.
    pub(super) fn line(&mut self) -> Option<(u8, &'a [u8])> {
        let (kind, line) = first_line(self.0)?;
        self.0 = &self.0[line.len() + 3..];
        Some((kind, line))
    }

    /// Writes all replies as a list of results.
    pub(super) fn write_list(&mut self, encoding: Encoding, out: &mut impl Write) -> io::Result<()> {
        out.write_all(b"[")?;
        while !self.0.is_empty() {
            self.write_result(encoding, out)?;
            out.write_all(if self.0.is_empty() { b"" } else { b"," })?;
        }
        out.write_all(b"]")
    }

    /// Writes the next reply as `{"result": …}` or `{"error": …}`.
    pub(super) fn write_result(&mut self, encoding: Encoding, out: &mut impl Write) -> io::Result<()> {
        out.write_all(if self.error().is_some() { b"{\"error\":" } else { b"{\"result\":" })?;
        self.write_value(encoding, out)?;
        out.write_all(b"}")
    }

    fn write_value(&mut self, encoding: Encoding, out: &mut impl Write) -> io::Result<()> {
        let (kind, line) = self.line().ok_or(io::ErrorKind::UnexpectedEof)?;
        match (kind, length(line)) {
            (b':', _) => out.write_all(line),
            (b'-', _) => write_string(line, Encoding::Text, out),
            // Clients do not base64-decode `OK`, so it is always written as text.
            (b'+', _) => write_string(line, if line == b"OK" { Encoding::Text } else { encoding }, out),
            (b'$', Some(len)) => {
                let bulk = self.0.split_off(..len + 2).ok_or(io::ErrorKind::UnexpectedEof)?;
                write_string(&bulk[..len], encoding, out)
            }
            (b'*', Some(len)) => {
                out.write_all(b"[")?;
                for at in 0..len {
                    out.write_all(if at == 0 { b"" } else { b"," })?;
                    self.write_value(encoding, out)?;
                }
                out.write_all(b"]")
            }
            _ => out.write_all(b"null"),
        }
    }
}

fn write_string(bytes: &[u8], encoding: Encoding, out: &mut impl Write) -> io::Result<()> {
    if encoding == Encoding::Text {
        return Ok(serde_json::to_writer(out, &String::from_utf8_lossy(bytes))?);
    }
    out.write_all(b"\"")?;
    let mut encoder = EncoderWriter::new(out, &STANDARD);
    encoder.write_all(bytes)?;
    encoder.finish()?.write_all(b"\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(wire: &[u8], encoding: Encoding) -> String {
        let mut out = Vec::new();
        Replies(wire).write_list(encoding, &mut out).expect("the replies are complete");
        String::from_utf8(out).expect("JSON is text")
    }

    const REPLIES: [&str; 5] = [
        "+OK\r\n",
        "*3\r\n*2\r\n$6\r\n*9\r\n$1\r\n$-1\r\n*0\r\n:-7\r\n",
        "*-1\r\n",
        "$0\r\n\r\n",
        "-ERR no\r\n",
    ];

    #[test]
    fn a_reply_counts_from_its_last_byte_on() {
        let (mut scanner, mut bytes) = (Scanner::default(), Vec::new());
        for (before, reply) in REPLIES.iter().enumerate() {
            for byte in reply.bytes() {
                assert_eq!(scanner.count(&bytes), before);
                bytes.push(byte);
            }
        }
        assert_eq!((scanner.count(&bytes), Scanner::default().count(&bytes)), (5, 5));
    }

    #[test]
    fn scanning_resumes_where_it_stopped() {
        let (mut scanner, mut bytes) = (Scanner::default(), b"*1000\r\n".to_vec());
        for _ in 0..999 {
            bytes.extend_from_slice(b"$1\r\nx\r\n");
            assert_eq!((scanner.count(&bytes), scanner.scanned), (0, bytes.len()));
        }
    }

    #[test]
    fn every_kind_of_reply_becomes_json() {
        assert_eq!(
            json(REPLIES.concat().as_bytes(), Encoding::Text),
            r#"[{"result":"OK"},{"result":[["*9\r\n$1",null],[],-7]},{"result":null},{"result":""},{"error":"ERR no"}]"#
        );
    }

    #[test]
    fn bytes_that_are_no_text_come_as_base64_if_that_is_asked_for() {
        let wire = b"*4\r\n$1\r\n\xff\r\n+OK\r\n+yes\r\n-ERR\r\n";
        assert_eq!(json(wire, Encoding::Base64), r#"[{"result":["/w==","OK","eWVz","ERR"]}]"#);
        assert_eq!(json(wire, Encoding::Text), "[{\"result\":[\"\u{fffd}\",\"OK\",\"yes\",\"ERR\"]}]");
    }
}
