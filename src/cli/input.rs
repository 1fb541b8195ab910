//! Commands on standard input, in UTF-8 or UTF-16, and with any line ending.

use std::io::{self, BufRead as _, BufReader, Read};

use encoding_rs_io::DecodeReaderBytes;

use crate::resp::command_lines;
use crate::types::text;

/// How much is read at a time.
const CHUNK: usize = 64 * 1024;

/// Reads commands as text lines or as RESP requests.
pub(super) struct Input<R> {
    reader: BufReader<DecodeReaderBytes<R, Vec<u8>>>,
    /// Whether the start of the input was checked.
    has_begun: bool,
    /// Whether a RESP request has been seen. RESP arguments are binary, so all later input is passed on unchanged.
    is_protocol: bool,
}

impl<R: Read> Input<R> {
    pub(super) fn new(source: R) -> Input<R> {
        Input {
            reader: BufReader::with_capacity(CHUNK, text::decoded(source)),
            has_begun: false,
            is_protocol: false,
        }
    }

    /// Waits for input, and returns false at its end.
    fn has_more(&mut self) -> io::Result<bool> {
        let available = self.reader.fill_buf()?;
        // No command begins with a NUL, but UTF-16 has one in its first two bytes.
        if !std::mem::replace(&mut self.has_begun, true) && available.iter().take(2).any(|byte| *byte == 0) {
            return Err(text::TextError.into());
        }
        Ok(!available.is_empty())
    }

    /// Reads up to the next LF, and splits that into command lines. Returns none at the end of the input.
    pub(super) fn lines(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let mut text = Vec::new();
        if self.has_more()? {
            self.reader.read_until(b'\n', &mut text)?;
        }
        Ok(command_lines(&text).map(<[u8]>::to_vec).collect())
    }

    /// Returns the available input, ready to send to the server. Returns nothing at the end of the input.
    pub(super) fn requests(&mut self) -> io::Result<Vec<u8>> {
        let mut requests = Vec::new();
        while self.has_more()? {
            self.is_protocol |= self.reader.buffer().starts_with(b"*");
            if self.is_protocol {
                requests.extend_from_slice(self.reader.buffer());
                self.reader.consume(self.reader.buffer().len());
            } else {
                self.lines()?
                    .iter()
                    .for_each(|line| requests.extend([line, &b"\n"[..]].into_iter().flatten()));
            }
            // Returns what there is, instead of blocking on another read.
            if self.reader.buffer().is_empty() || requests.len() >= CHUNK {
                break;
            }
        }
        Ok(requests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(bytes: &[u8]) -> Vec<u8> {
        let mut input = Input::new(bytes);
        std::iter::repeat_with(|| input.requests().unwrap())
            .take_while(|chunk| !chunk.is_empty())
            .flatten()
            .collect()
    }

    #[test]
    fn utf16_without_a_byte_order_mark_is_refused() {
        for text in [&b"P\0I\0N\0G\0\n\0"[..], b"\0P\0I\0N\0G\0\n"] {
            for error in [Input::new(text).requests().unwrap_err(), Input::new(text).lines().unwrap_err()] {
                assert!(error.to_string().ends_with("save it as UTF-8"), "{error}");
            }
        }
    }

    #[test]
    fn lines_are_normalized_and_bodies_are_not() {
        assert_eq!(requests(b"\xef\xbb\xbfPING\rPING\r\nPING"), b"PING\nPING\nPING\n");
        assert_eq!(requests(b"\xff\xfeP\0I\0N\0G\0\r\0\n\0"), b"PING\n");
        for same in [&b"ECHO \"a\rb\" \xc2\xa0\n"[..], b"PING\n*2\r\n$4\r\nECHO\r\n$4\r\n\r\xff\r\n\r\n"] {
            assert_eq!(requests(same), same);
        }
    }
}
