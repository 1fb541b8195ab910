//! Searches bytes for a text as people type it.

/// A byte that is not valid UTF-8 is mapped to the character with this code plus the byte, so that it matches only
/// itself.
const FIRST_BYTE_CHAR: u32 = 0x10_ff00;

/// A text to search for, in any case.
#[derive(Debug)]
pub(crate) struct Needle(String);

impl Needle {
    pub(crate) fn new(text: &[u8]) -> Needle {
        Needle(lower_case(text))
    }

    /// Returns whether `bytes` contain the text, as it is or behind JSON escapes. Python writes `ü` as `\u00fc`.
    ///
    /// The time is linear in the length of `bytes`.
    pub(crate) fn is_in(&self, bytes: &[u8]) -> bool {
        lower_case(bytes).contains(&self.0)
            || (bytes.contains(&b'\\') && lower_case(&unescaped(bytes)).contains(&self.0))
    }

    /// Returns whether `bytes` start with the text.
    pub(crate) fn begins(&self, bytes: &[u8]) -> bool {
        lower_case(bytes).starts_with(&self.0)
    }
}

/// Converts bytes to lower-case text, with invalid bytes mapped as described at `FIRST_BYTE_CHAR`.
fn lower_case(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(
            chunk.invalid().iter().filter_map(|byte| char::from_u32(FIRST_BYTE_CHAR + u32::from(*byte))),
        );
    }
    text.to_lowercase()
}

/// Replaces the escapes of JSON strings with their characters, and leaves other backslashes as they are.
fn unescaped(mut rest: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(rest.len());
    while let Some(at) = rest.iter().position(|byte| *byte == b'\\') {
        plain.extend_from_slice(&rest[..at]);
        let (character, len) = escape(&rest[at..]).unwrap_or(('\\', 1));
        plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + len..];
    }
    plain.extend_from_slice(rest);
    plain
}

/// Returns the character and the length of the escape at the start of `text`.
fn escape(text: &[u8]) -> Option<(char, usize)> {
    let code_unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    };
    match text.get(1)? {
        quoted @ (b'"' | b'\\' | b'/') => Some((char::from(*quoted), 2)),
        b'n' => Some(('\n', 2)),
        b't' => Some(('\t', 2)),
        _ => {
            // `\uXXXX` takes six bytes. A character above U+FFFF takes two such escapes, a surrogate pair.
            let character = char::decode_utf16([0, 6].into_iter().map_while(code_unit)).next()?.ok()?;
            Some((character, 6 * character.len_utf16()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_in_any_case_and_behind_escapes() {
        for (text, body, is_found) in [
            ("Müller", r#"{"name":"M\u00fcller"}"#, true),
            ("MÜLLER", "Herr müller", true),
            ("M\\u00fcller", r#""M\u00fcller""#, true),
            ("😀", r#""\ud83d\ude00""#, true),
            ("C:\\new", r#""C:\\new""#, true),
            ("a/b \"c\"", r#""a\/b \"c\"""#, true),
            ("Müller", r#""M\\u00fcller""#, false),
            ("Müller", "Muller \\ud83d \\u00f \\", false),
        ] {
            assert_eq!(Needle::new(text.as_bytes()).is_in(body.as_bytes()), is_found, "{text} in {body}");
        }
    }

    #[test]
    fn bytes_that_are_no_text_match_only_themselves() {
        assert!(Needle::new(b"a\xfe").is_in(b"\xffA\xfe"));
        assert!(!Needle::new(b"a\xfe").is_in(b"a\xff"));
    }
}
