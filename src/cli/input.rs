//! Commands on standard input, in any encoding and with any line ending.

use std::io::{self, BufRead as _, BufReader, Read};

use crate::resp::command_lines;
use crate::types::text::Decoder;

/// How much is read at a time.
const CHUNK: usize = 64 * 1024;

/// A reader that converts its source to UTF-8 and strips the byte order mark.
struct Decoded<R> {
    source: R,
    decoder: Decoder,
    /// The converted bytes that have not been read yet.
    text: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<R: Read> Read for Decoded<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.text.fill_buf()?.is_empty() && !self.has_ended && !into.is_empty() {
            // Uses `into` as scratch space for the unconverted bytes.
            let len = self.source.read(into)?;
            let mut text = Vec::new();
            self.decoder.push(&into[..len], &mut text)?;
            (self.text, self.has_ended) = (io::Cursor::new(text), len == 0);
        }
        self.text.read(into)
    }
}

/// Reads commands as text lines or as RESP requests.
pub(super) struct Input<R> {
    reader: BufReader<Decoded<R>>,
    /// Whether a RESP request has been seen. RESP arguments are binary, so all later input is passed on unchanged.
    is_protocol: bool,
}

impl<R: Read> Input<R> {
    pub(super) fn new(source: R) -> Input<R> {
        let decoded =
            Decoded { source, decoder: Decoder::default(), text: io::Cursor::default(), has_ended: false };
        Input { reader: BufReader::with_capacity(CHUNK, decoded), is_protocol: false }
    }

    /// Reads up to the next LF, and splits that into command lines. Returns none at the end of the input.
    pub(super) fn lines(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let mut text = Vec::new();
        self.reader.read_until(b'\n', &mut text)?;
        Ok(command_lines(&text).map(<[u8]>::to_vec).collect())
    }

    /// Returns the available input, ready to send to the server. Returns nothing at the end of the input.
    pub(super) fn requests(&mut self) -> io::Result<Vec<u8>> {
        let mut requests = Vec::new();
        while !self.reader.fill_buf()?.is_empty() {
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
    fn lines_are_normalized_and_bodies_are_not() {
        assert_eq!(requests(b"\xef\xbb\xbfPING\rPING\r\nPING"), b"PING\nPING\nPING\n");
        assert_eq!(requests(b"\xff\xfeP\0I\0N\0G\0\r\0\n\0"), b"PING\n");
        for same in [&b"ECHO \"a\rb\" \xc2\xa0\n"[..], b"PING\n*2\r\n$4\r\nECHO\r\n$4\r\n\r\xff\r\n\r\n"] {
            assert_eq!(requests(same), same);
        }
    }
}
