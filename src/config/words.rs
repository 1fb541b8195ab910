//! The words of a configuration line: quoting them, and undoing what word processors do to them.

use crate::types::text::with_plain_spaces;

/// Replaces unusual spaces, such as non-breaking ones, by plain spaces outside quotes.
pub(super) fn normalize_spaces(line: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(line.len());
    for (unquoted, quoted) in parts(line) {
        plain.extend_from_slice(&with_plain_spaces(unquoted));
        plain.extend_from_slice(quoted);
    }
    plain
}

/// Whether an unquoted word begins with a typographic quote, which would become part of the value.
pub(super) fn has_typographic_quotes(line: &[u8]) -> bool {
    let mut words = parts(line).flat_map(|(unquoted, _)| unquoted.split(u8::is_ascii_whitespace));
    words.any(|word| ["“", "”", "„", "‘", "’", "«"].iter().any(|quote| word.starts_with(quote.as_bytes())))
}

/// Returns whether an unquoted word after the line's first value begins with `#`. A first value may begin with one.
pub(super) fn has_trailing_comment(line: &[u8]) -> bool {
    // Replace each quoted part by `_`, so that a `#` or a space in it does not count.
    let with_quoted =
        |(unquoted, quoted): (&[u8], &[u8])| [unquoted, if quoted.is_empty() { b"" } else { b"_" }].concat();
    let plain: Vec<u8> = parts(line).flat_map(with_quoted).collect();
    plain
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty())
        .skip(2)
        .any(|word| word.starts_with(b"#"))
}

/// Splits the words of a list at commas too.
pub(super) fn list_items<'a>(words: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let items = |word: &&'a [u8]| word.strip_suffix(b",").unwrap_or(word).split(|byte| *byte == b',');
    words.iter().flat_map(items).map(<[u8]>::trim_ascii).collect()
}

/// Splits a line into pairs of an unquoted part and the quoted part that follows it.
fn parts(mut rest: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let start = rest.iter().position(|byte| b"\"'".contains(byte)).unwrap_or(rest.len());
        // `start` is the opening quote. Advance `end` to the closing one, or beyond the line if there is
        // none.
        let mut end = start + 1;
        while rest.get(end).is_some_and(|byte| *byte != rest[start]) {
            // In double quotes a backslash escapes any byte, and in single quotes only a single quote.
            let escapes = rest[end] == b'\\' && (rest[start] == b'"' || rest.get(end + 1) == Some(&b'\''));
            end += 1 + usize::from(escapes);
        }
        let part = rest.split_off(..rest.len().min(end + 1)).filter(|part| !part.is_empty())?;
        Some(part.split_at(start))
    })
}

/// Writes `word` in double quotes, so that [`split_quoted`](crate::resp::split_quoted) reads exactly it.
///
/// Bytes above ASCII stay as they are, so that a file in UTF-8 stays readable.
pub(super) fn quote(word: &[u8]) -> Vec<u8> {
    let mut quoted = vec![b'"'];
    for byte in word {
        match byte {
            b'"' | b'\\' => quoted.extend([b'\\', *byte]),
            b'\n' => quoted.extend(b"\\n"),
            b'\r' => quoted.extend(b"\\r"),
            b'\t' => quoted.extend(b"\\t"),
            0x08 => quoted.extend(b"\\b"),
            0x07 => quoted.extend(b"\\a"),
            control if control.is_ascii_control() => quoted.extend(format!("\\x{control:02x}").bytes()),
            plain => quoted.push(*plain),
        }
    }
    quoted.push(b'"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::split_quoted;
    use proptest::prelude::*;

    #[test]
    fn a_comment_is_an_unquoted_hash_after_the_first_value() {
        for line in ["port 7711 # clients", "appendonly yes #don't", "dir \"/a b\" # data"] {
            assert!(has_trailing_comment(line.as_bytes()), "{line}");
        }
        for line in ["requirepass #1", "bind a \"b # c\"", "bind a b#c"] {
            assert!(!has_trailing_comment(line.as_bytes()), "{line}");
        }
    }

    proptest! {
        #[test]
        fn quoted_words_split_back(given in prop::collection::vec(any::<Vec<u8>>(), 0..5)) {
            let line = given.iter().map(|word| quote(word)).collect::<Vec<_>>().join(&b' ');
            prop_assert_eq!(split_quoted(&line), Ok(given));
        }
    }
}
