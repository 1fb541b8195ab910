//! Searches bytes for a text as people type it.

use std::collections::BTreeMap;

use memchr::memchr;
use memchr::memmem::Finder;

/// A text to search for, in any case.
#[derive(Debug)]
pub(crate) struct Needle {
    /// Finds the text in lower case.
    finder: Finder<'static>,
    /// If the text looks like a part of JSON, finds it without the spaces between its tokens.
    json_finder: Option<Finder<'static>>,
    case: CaseFolding,
}

impl Needle {
    pub(crate) fn new(text: &[u8]) -> Needle {
        let case = CaseFolding::for_letters_of(text);
        let finder = |text: &[u8]| Finder::new(&case.fold(text)).into_owned();
        let is_json = text.iter().any(|byte| b"\"{[".contains(byte)) && text.iter().any(is_punctuation);
        let json_finder = is_json.then(|| finder(&compact(text, begins_in_string(text))));
        Needle { finder: finder(text), json_finder, case }
    }

    /// Returns whether `bytes` contain the text, as it is or behind JSON escapes. Python writes `ü` as `\u00fc`. Spaces
    /// between the tokens of JSON do not count, because each writer and the dashboard have their own.
    ///
    /// The time is linear in the length of `bytes`.
    pub(crate) fn is_in(&self, bytes: &[u8]) -> bool {
        let finds = |finder: &Finder<'_>, bytes: &[u8]| {
            let is_in = |bytes: &[u8]| finder.find(&self.case.fold(bytes)).is_some();
            is_in(bytes) || (memchr(b'\\', bytes).is_some() && is_in(&unescaped(bytes)))
        };
        finds(&self.finder, bytes)
            || self.json_finder.as_ref().is_some_and(|finder| finds(finder, &compact(bytes, false)))
    }

    /// Returns whether `bytes` start with the text.
    pub(crate) fn begins(&self, bytes: &[u8]) -> bool {
        self.case.fold(bytes).starts_with(self.finder.needle())
    }
}

/// Converts ASCII and the letters of one text to lower case. Other letters cannot be part of a match, and looking
/// each one up in the tables of Unicode would block the event loop on a large body.
#[derive(Debug)]
struct CaseFolding {
    lower_case: BTreeMap<char, char>,
    /// For each byte, whether a key of `lower_case` begins with it in UTF-8.
    is_first_byte: [bool; 256],
}

impl CaseFolding {
    fn for_letters_of(text: &[u8]) -> CaseFolding {
        let mut folding = CaseFolding { lower_case: BTreeMap::new(), is_first_byte: [false; 256] };
        for letter in text.utf8_chunks().flat_map(|chunk| chunk.valid().chars()) {
            // The Greek sigma has a second lower-case form, for the end of a word.
            let lower = if letter == 'ς' { 'σ' } else { letter.to_lowercase().next().unwrap_or(letter) };
            let upper = Some(lower.to_uppercase()).filter(|upper| upper.len() == 1).into_iter().flatten();
            let forms = upper.chain([letter]).chain((lower == 'σ').then_some('ς'));
            for form in forms.filter(|form| *form != lower && !form.is_ascii()) {
                folding.lower_case.insert(form, lower);
                folding.is_first_byte[usize::from(form.encode_utf8(&mut [0; 4]).as_bytes()[0])] = true;
            }
        }
        folding
    }

    fn fold(&self, bytes: &[u8]) -> Vec<u8> {
        if self.lower_case.is_empty() {
            return bytes.to_ascii_lowercase();
        }
        let (mut folded, mut copied) = (Vec::with_capacity(bytes.len()), 0);
        for (at, first) in bytes.iter().enumerate() {
            // The leading ones of a character's first byte count its bytes.
            if self.is_first_byte[usize::from(*first)]
                && let Some(encoded) = bytes.get(at..at + first.leading_ones() as usize)
                && let Some(letter) = str::from_utf8(encoded).ok().and_then(|text| text.chars().next())
                && let Some(lower) = self.lower_case.get(&letter)
            {
                folded.extend_from_slice(&bytes[copied..at]);
                folded.extend_from_slice(lower.encode_utf8(&mut [0; 4]).as_bytes());
                copied = at + encoded.len();
            }
        }
        folded.extend_from_slice(&bytes[copied..]);
        folded.make_ascii_lowercase();
        folded
    }
}

fn is_punctuation(byte: &u8) -> bool {
    b"{}[],:".contains(byte)
}

/// Guesses whether a part of JSON begins inside a string, from what follows its first quote.
fn begins_in_string(text: &[u8]) -> bool {
    let after_quote = memchr(b'"', text).and_then(|at| text[at + 1..].trim_ascii_start().first());
    after_quote.is_some_and(|byte| b":,}]".contains(byte))
}

/// Removes the white space around the punctuation of JSON, except in strings.
fn compact(json: &[u8], mut is_in_string: bool) -> Vec<u8> {
    let (mut kept, mut is_escaped) = (Vec::with_capacity(json.len()), false);
    for byte in json {
        if is_in_string {
            (is_in_string, is_escaped) = (is_escaped || *byte != b'"', !is_escaped && *byte == b'\\');
        } else if byte.is_ascii_whitespace() && kept.last().is_some_and(is_punctuation) {
            continue;
        } else if is_punctuation(byte) {
            kept.truncate(kept.trim_ascii_end().len());
        } else {
            is_in_string = *byte == b'"';
        }
        kept.push(*byte);
    }
    kept
}

/// Replaces the escapes of JSON strings with their characters, and leaves other backslashes as they are.
fn unescaped(mut rest: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(rest.len());
    while let Some(at) = memchr(b'\\', rest) {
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
            ("привет", "ДА, ПРИВЕТ", true),
            ("ΟΔΟΣ", "οδος", true),
            ("οδος", "ΟΔΟΣΤΡΩΜΑ", true),
            ("straße", "STRAßE", true),
            ("ü", "Ö Ä", false),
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
    fn json_is_found_whatever_spaces_are_between_its_tokens() {
        for (text, body, is_found) in [
            (r#""customer": "IBM""#, r#"{"customer":"IBM"}"#, true),
            (r#""customer":"IBM""#, r#"{"customer": "IBM"}"#, true),
            (r#"omer": "I, B"#, r#"{"a":"\"","customer":"I, B"}"#, true),
            (
                r#"{   "ids": [     1,     2   ],   "to": "Müller" }"#,
                r#"{"ids":[1,2],"to":"M\u00fcller"}"#,
                true,
            ),
            (r#""to": "a, b""#, r#"{"to":"a,b"}"#, false),
            (r#""to": "a,b""#, r#"{"to":"a, b"}"#, false),
            ("Lee, Ann", r#"{"to":"Lee,Ann"}"#, false),
        ] {
            assert_eq!(Needle::new(text.as_bytes()).is_in(body.as_bytes()), is_found, "{text} in {body}");
        }
    }

    #[test]
    fn bytes_that_are_no_text_match_only_themselves() {
        assert!(Needle::new(b"a\xfe").is_in(b"\xffA\xfe"));
        assert!(!Needle::new(b"a\xfe").is_in(b"a\xff"));
        assert!(Needle::new("ü".as_bytes()).is_in(b"\xc3\xc3\x9c\xc3"));
    }
}
