//! Refuses quotes in an ACL file. Unlike the configuration file it has no quoting, so they would become part of a name,
//! a password or a pattern.

use super::user::{User, hash};
use super::users::plain_text;
use crate::engine::UserRules;
use crate::types::text;

/// Checks that a file has no new word in quotes. A word that the file had when it was `last_read`, perhaps by an earlier
/// release, keeps its meaning.
pub(crate) fn check_quotes(file: &[u8], last_read: &UserRules) -> Result<(), String> {
    let file = plain_text(file).map_err(|error| error.to_string())?;
    for (number, line) in (1..).zip(text::lines(&file)) {
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        let (Some(first), Some(name)) = (words.next(), words.next()) else { continue };
        let known = || last_read.get(name).map(|rules| User::of_stored_rules(name, rules));
        let has_new_quotes = |rule: &[u8]| match rule {
            [b'>', password @ ..] => {
                is_quoted(password) && known().is_none_or(|user| !user.passwords.contains(&hash(password)))
            }
            [b'~' | b'%', ..] => {
                let pattern = rule.splitn(2, |byte| *byte == b'~').last().unwrap_or_default();
                is_quoted(pattern)
                    && known().is_none_or(|user| user.queues.iter().all(|known| *known.pattern != *pattern))
            }
            _ => false,
        };
        if first.eq_ignore_ascii_case(b"user")
            && (is_quoted(name) && known().is_none() || words.any(has_new_quotes))
        {
            return Err(format!(
                "line {number}: write names, passwords and patterns without quotes. If they belong to a password, write \
                 # and its SHA-256 hash"
            ));
        }
    }
    Ok(())
}

fn is_quoted(word: &[u8]) -> bool {
    matches!(word, [b'"', .., b'"'] | [b'\'', .., b'\''])
}
