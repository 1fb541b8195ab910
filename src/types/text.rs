//! Decoding of text that people write: configuration, ACL, secret and PEM files, and commands on standard input.
//!
//! The result is UTF-8, or the original bytes if they were not UTF-16. A byte order mark and the kind of line ending make
//! no difference. Job bodies never pass through here.

use std::borrow::Cow;
use std::{fmt, io};

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";
/// How many bytes identify the encoding.
const SIGNATURE_LEN: usize = 4;

/// Why bytes cannot be read as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextError {
    Utf32,
    InvalidUtf16,
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TextError::Utf32 => "the text is in UTF-32; save it as UTF-8",
            TextError::InvalidUtf16 => "the text begins as UTF-16 but is not valid UTF-16; save it as UTF-8",
        })
    }
}

impl std::error::Error for TextError {}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Bytes,
    Utf16Le,
    Utf16Be,
}

/// Returns the encoding and the length of its byte order mark. Without a mark, two ASCII characters identify
/// UTF-16.
fn detect(start: &[u8]) -> Result<(Encoding, usize), TextError> {
    Ok(match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextError::Utf32),
        [1..0x80, 0, 0, 0, ..] | [0, 0, 0, 1..0x80, ..] => return Err(TextError::Utf32),
        [0xef, 0xbb, 0xbf, ..] => (Encoding::Bytes, UTF8_BOM.len()),
        [0xff, 0xfe, ..] => (Encoding::Utf16Le, 2),
        [0xfe, 0xff, ..] => (Encoding::Utf16Be, 2),
        [1..0x80, 0, 1..0x80, 0, ..] => (Encoding::Utf16Le, 0),
        [0, 1..0x80, 0, 1..0x80, ..] => (Encoding::Utf16Be, 0),
        _ => (Encoding::Bytes, 0),
    })
}

/// Decodes a stream chunk by chunk. Line endings stay as they are.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    encoding: Option<Encoding>,
    /// The start of the stream while the encoding is unknown, then an incomplete character.
    pending: Vec<u8>,
}

impl Decoder {
    /// Appends the text of `chunk` to `out`. An empty chunk marks the end of the stream.
    pub(crate) fn push(&mut self, chunk: &[u8], out: &mut Vec<u8>) -> Result<(), TextError> {
        self.pending.extend_from_slice(chunk);
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None if self.pending.len() < SIGNATURE_LEN && !chunk.is_empty() => return Ok(()),
            None => {
                let (encoding, mark_len) = detect(&self.pending)?;
                self.pending.drain(..mark_len);
                *self.encoding.insert(encoding)
            }
        };
        match encoding {
            Encoding::Bytes => out.append(&mut self.pending),
            Encoding::Utf16Le => self.take_utf16(u16::from_le_bytes, out)?,
            Encoding::Utf16Be => self.take_utf16(u16::from_be_bytes, out)?,
        }
        if chunk.is_empty() && !self.pending.is_empty() { Err(TextError::InvalidUtf16) } else { Ok(()) }
    }

    /// Moves the complete characters of `pending` to `out`, as UTF-8. `unit` decodes two bytes in the stream's byte
    /// order.
    fn take_utf16(&mut self, unit: fn([u8; 2]) -> u16, out: &mut Vec<u8>) -> Result<(), TextError> {
        let mut units: Vec<u16> = self.pending.as_chunks().0.iter().map(|pair| unit(*pair)).collect();
        // Keep a trailing high surrogate until its low surrogate arrives.
        units.pop_if(|last| (0xd800..0xdc00).contains(last));
        out.extend(String::from_utf16(&units).map_err(|_| TextError::InvalidUtf16)?.bytes());
        self.pending.drain(..2 * units.len());
        Ok(())
    }
}

/// Decodes a whole file. Line endings stay as they are.
pub(crate) fn decode(bytes: &[u8]) -> Result<Vec<u8>, TextError> {
    let (mut decoder, mut text) = (Decoder::default(), Vec::new());
    decoder.push(bytes, &mut text)?;
    decoder.push(&[], &mut text)?;
    Ok(text)
}

/// Decodes a whole file and ends each line with LF.
pub(crate) fn normalize(bytes: &[u8]) -> Result<Vec<u8>, TextError> {
    Ok(lines(&decode(bytes)?).flat_map(|line| [line, b"\n"]).flatten().copied().collect())
}

/// Splits decoded text into lines, which end with LF, CRLF or CR.
pub(crate) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let chunks = text.split_inclusive(|byte| *byte == b'\n');
    chunks.flat_map(|chunk| without_line_ending(chunk).split(|byte| *byte == b'\r')).map(without_bom)
}

/// Strips a final LF, CRLF or CR.
pub(crate) fn without_line_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Strips a leading byte order mark. Concatenated files have one at the start of later lines too.
pub(crate) fn without_bom(line: &[u8]) -> &[u8] {
    line.strip_prefix(UTF8_BOM).unwrap_or(line)
}

/// Whether a character looks like a space or like nothing, but is not ASCII. Text copied from web pages has these.
pub(crate) fn is_unusual_space(character: char) -> bool {
    is_zero_width(character) || (character.is_whitespace() && !character.is_ascii())
}

fn is_zero_width(character: char) -> bool {
    matches!(character, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}')
}

/// Replaces non-breaking and other unusual spaces by plain spaces, and removes zero-width characters.
pub(crate) fn with_plain_spaces(text: &[u8]) -> Cow<'_, [u8]> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let mut plain = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        plain.extend(chunk.valid().replace(is_zero_width, "").replace(is_unusual_space, " ").bytes());
        // A lone 0xa0 is the non-breaking space of Latin-1 and Windows-1252.
        plain.extend(chunk.invalid().iter().map(|byte| if *byte == 0xa0 { b' ' } else { *byte }));
    }
    Cow::Owned(plain)
}

/// Whether text refers to an environment variable, as `${NAME}` or `$(NAME)`, or is one such as `$NAME`.
#[cfg(feature = "server")]
pub(crate) fn has_variable(text: &[u8]) -> bool {
    let name_len =
        |text: &[u8]| text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
    let is_enclosed = |after_dollar: &[u8]| match after_dollar {
        [b'{' | b'(', rest @ ..] => {
            name_len(rest) > 0 && matches!(rest.get(name_len(rest)), Some(b'}' | b')' | b':'))
        }
        _ => false,
    };
    let is_bare =
        |name: &[u8]| !name.is_empty() && name.iter().all(|byte| byte.is_ascii_uppercase() || *byte == b'_');
    text.split(|byte| *byte == b'$').skip(1).any(is_enclosed) || text.strip_prefix(b"$").is_some_and(is_bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "user größe 🦀\n\nlast\n";

    fn encodings(text: &str) -> Vec<Vec<u8>> {
        let marked = format!("\u{feff}{text}");
        let forms = |text: &str| {
            let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
            [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        };
        [forms(text), forms(&marked)].concat()
    }

    #[test]
    fn encoding_and_line_endings_make_no_difference() {
        for ending in ["\n", "\r\n", "\r"] {
            for text in [TEXT, TEXT.trim_end()] {
                for bytes in encodings(&text.replace('\n', ending)) {
                    assert_eq!(normalize(&bytes).as_deref(), Ok(TEXT.as_bytes()), "{bytes:?}");
                }
            }
        }
        assert_eq!(normalize(b"a\n\xef\xbb\xbfb\xff").as_deref(), Ok(&b"a\nb\xff\n"[..]));
    }

    #[test]
    fn a_stream_may_be_split_anywhere() {
        for bytes in encodings(TEXT) {
            let (mut decoder, mut text) = (Decoder::default(), Vec::new());
            bytes.chunks(1).chain([&[][..]]).for_each(|chunk| decoder.push(chunk, &mut text).unwrap());
            assert_eq!(text, TEXT.as_bytes());
        }
    }

    #[test]
    fn other_encodings_are_named() {
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(TextError::Utf32));
        assert_eq!(decode(b"\0\0\0a"), Err(TextError::Utf32));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(TextError::InvalidUtf16));
        assert_eq!(decode(b"\xff\xfe\x00\xd8a\0"), Err(TextError::InvalidUtf16));
    }

    #[test]
    fn unusual_spaces_become_plain() {
        assert_eq!(*with_plain_spaces("à\u{a0}b\u{200b}\u{3000}c".as_bytes()), *"à b c".as_bytes());
        assert_eq!(*with_plain_spaces(b"a\xa0b\xe9"), *b"a b\xe9");
    }
}
