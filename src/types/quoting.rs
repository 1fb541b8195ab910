//! Quotes user-supplied text for log lines, and for commands that people paste into a shell.

use std::borrow::Cow;

use super::text::is_unusual_space;

/// Whether a terminal shows the character as it is, without moving the cursor or reordering the line.
pub(crate) fn is_printable(character: char) -> bool {
    let is_bidirectional = matches!(character, '\u{61c}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    !character.is_control() && !is_unusual_space(character) && !is_bidirectional
}

/// Returns the bytes as text, if all of it is printable.
pub(crate) fn printable(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| text.chars().all(is_printable))
}

/// Formats the bytes as one word of a shell command, quoted if necessary.
///
/// Printable text works in every POSIX shell and in fish. Other bytes need `$'…'`, which older shells take as other text.
pub(crate) fn shell_word(bytes: &[u8]) -> Cow<'_, str> {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.,:/@+".contains(byte);
    let Some(text) = printable(bytes) else {
        let escape = |byte: &u8| match is_plain(byte) {
            true => char::from(*byte).to_string(),
            false => format!("\\x{byte:02x}"),
        };
        return format!("$'{}'", bytes.iter().map(escape).collect::<String>()).into();
    };
    if !bytes.is_empty() && bytes.iter().all(is_plain) {
        return text.into();
    }
    let (mut word, mut characters) = (String::from("'"), text.chars().peekable());
    while let Some(character) = characters.next() {
        match (character, characters.peek()) {
            // Close the quotes, write the character with a backslash, and reopen them. A quote needs this in every
            // shell. So does a backslash before a quote or another backslash, which fish reads as an escape even
            // inside single quotes.
            ('\'', _) | ('\\', None | Some('\\' | '\'')) => word.extend(['\'', '\\', character, '\'']),
            _ => word.push(character),
        }
    }
    (word + "'").into()
}

/// Formats the words as a shell command.
pub(crate) fn shell_words(words: &[impl AsRef<[u8]>]) -> String {
    words.iter().map(|word| shell_word(word.as_ref())).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_only_if_a_shell_would_change_them() {
        for (word, expected) in [
            (&b"a.dead"[..], "a.dead"),
            (b"", "''"),
            (b"~/a b", "'~/a b'"),
            (b"it's", r"'it'\''s'"),
            (br"a\b\", r"'a\b'\\''"),
            (b"a\n'\xff", r"$'a\x0a\x27\xff'"),
        ] {
            assert_eq!(shell_word(word), expected);
        }
    }
}
