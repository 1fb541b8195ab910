//! Decoding of text that people write: configuration, ACL, secret and PEM files, and commands on standard input.
//!
//! The result is UTF-8, or the original bytes unless they were UTF-16 with a byte order mark. The kind of line
//! ending makes no difference. Job bodies never pass through here.

use std::borrow::Cow;
use std::{fmt, io};

#[cfg(feature = "tls")]
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// The text has NUL bytes between its characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TextError;

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the text is in UTF-16 without a byte order mark, or in UTF-32; save it as UTF-8")
    }
}

impl std::error::Error for TextError {}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Returns a reader that strips a byte order mark, and converts the UTF-16 after one. Other bytes pass unchanged.
#[cfg(feature = "tls")]
pub(crate) fn decoded<R: io::Read>(source: R) -> DecodeReaderBytes<R, Vec<u8>> {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(source)
}

/// Decodes a whole file. Line endings stay as they are.
#[cfg(feature = "tls")]
pub(crate) fn decode(bytes: &[u8]) -> Result<Vec<u8>, TextError> {
    let mut text = Vec::with_capacity(bytes.len());
    io::Read::read_to_end(&mut decoded(bytes), &mut text).expect("reading from memory cannot fail");
    // A single NUL passes, since a secret may be binary.
    if text.iter().take(4).filter(|byte| **byte == 0).count() > 1 { Err(TextError) } else { Ok(text) }
}

/// Decodes a whole file and ends each line with LF.
#[cfg(feature = "tls")]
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

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes].map(|unit| text.encode_utf16().flat_map(unit).collect())
    }

    fn encodings(text: &str) -> impl Iterator<Item = Vec<u8>> {
        let marked = format!("\u{feff}{text}");
        utf16(&marked).into_iter().chain([text.into(), marked.into()])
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
    fn other_encodings_are_refused_and_binary_secrets_pass() {
        let utf32 = [&b"\xff\xfe\0\0a\0\0\0"[..], b"\0\0\xfe\xff", b"\0\0\0a"].map(<[u8]>::to_vec);
        utf16(TEXT)
            .iter()
            .chain(&utf32)
            .for_each(|bytes| assert_eq!(decode(bytes), Err(TextError), "{bytes:?}"));
        for same in [&b""[..], b"a", b"ab", b"a\0\xe9\xff\0\0"] {
            assert_eq!(decode(same).as_deref(), Ok(same));
        }
    }

    #[test]
    fn unusual_spaces_become_plain() {
        assert_eq!(*with_plain_spaces("à\u{a0}b\u{200b}\u{3000}c".as_bytes()), *"à b c".as_bytes());
        assert_eq!(*with_plain_spaces(b"a\xa0b\xe9"), *b"a b\xe9");
    }
}
