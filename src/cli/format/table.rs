//! The fields of one job or queue as aligned `name: value` lines.

use std::time::SystemTime;

use super::{Colour, span, terminal};
use crate::resp::Reply;
use crate::types::quoting::is_printable;

/// Writes one line per pair. A text is quoted only if it could be misread without quotes (see `bare`).
pub(super) fn write(out: &mut Vec<u8>, pairs: &[(&Reply, &Reply)], colour: Colour) {
    let names: Vec<_> = pairs.iter().map(|(name, _)| bare(name.bytes().unwrap_or_default()) + ":").collect();
    let width = names.iter().map(String::len).max().unwrap_or(0);
    for (name, (_, value)) in names.iter().zip(pairs) {
        let gap = width - name.len() + 1;
        out.extend_from_slice(format!("{}{:gap$}", colour.cyan(name), "").as_bytes());
        // These two fields may take several lines.
        let lines = match name.as_str() {
            "last-error:" => value.bytes().filter(|text| text.contains(&b'\n')).map(<[u8]>::to_vec),
            "history:" => {
                history_lines(value, SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs())
            }
            _ => None,
        };
        match lines {
            Some(lines) => write_lines(out, &lines, width + 1),
            None => write_value(out, value, colour),
        }
        out.push(b'\n');
    }
}

/// Formats a line for each failed attempt of SHOW … HISTORY. `now` is in Unix seconds. Returns `None` if
/// there are none, or if the reply has another form.
fn history_lines(history: &Reply, now: u64) -> Option<Vec<u8>> {
    let Reply::Array(entries) = history else { return None };
    let line = |entry: &Reply| {
        let [(_, Reply::Integer(attempt)), (_, Reply::Integer(at)), (_, cause), (_, reason), ..] =
            entry.pairs()?[..]
        else {
            return None;
        };
        let ago = span(now.saturating_sub(at.unsigned_abs() / 1000));
        let reason = reason.bytes().map_or(Vec::new(), |reason| [b": ", reason].concat());
        Some([format!("attempt {attempt}, {ago} ago, ").as_bytes(), cause.bytes()?, &reason].concat())
    };
    let lines: Vec<Vec<u8>> = entries.iter().map(line).collect::<Option<_>>()?;
    (!lines.is_empty()).then(|| lines.join(&b'\n'))
}

/// Writes a text as lines, those after the first indented by `indent` columns.
fn write_lines(out: &mut Vec<u8>, text: &[u8], indent: usize) {
    let lines: Vec<String> = text.trim_ascii_end().split(|byte| *byte == b'\n').map(readable_line).collect();
    out.extend_from_slice(lines.join(&format!("\n{:indent$}", "")).as_bytes());
}

/// A line of prose without quotes. Only what would disturb a terminal is escaped.
pub(in crate::cli) fn readable_line(line: &[u8]) -> String {
    let mut out = String::new();
    for chunk in line.trim_ascii_end().utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\t' => out.push_str("    "),
                _ if is_printable(character) => out.push(character),
                _ => out.extend(character.escape_default()),
            }
        }
        out.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    out
}

fn write_value(out: &mut Vec<u8>, value: &Reply, colour: Colour) {
    match value {
        Reply::Integer(number) => out.extend_from_slice(number.to_string().as_bytes()),
        Reply::Text(text) | Reply::Status(text) => out.extend_from_slice(bare(text).as_bytes()),
        Reply::Array(elements) | Reply::Set(elements) if !elements.is_empty() => {
            for (n, element) in elements.iter().enumerate() {
                if n > 0 {
                    out.extend_from_slice(b", ");
                }
                write_value(out, element, colour);
            }
        }
        Reply::Map(pairs) if !pairs.is_empty() => {
            for (n, (name, value)) in pairs.iter().enumerate() {
                if n > 0 {
                    out.extend_from_slice(b", ");
                }
                write_value(out, name, colour);
                out.push(b'=');
                write_value(out, value, colour);
            }
        }
        leaf => terminal::write_leaf(out, leaf, colour),
    }
}

/// Returns the text unchanged if it is printable ASCII without double quotes, backslashes or surrounding spaces. Quotes
/// any other text, including empty text.
pub(super) fn bare(text: &[u8]) -> String {
    let plain = |&byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
    match std::str::from_utf8(text) {
        Ok(visible) if !text.is_empty() && text.trim_ascii() == text && text.iter().all(plain) => {
            visible.to_string()
        }
        _ => terminal::quoted(text),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::text;
    use super::*;

    #[test]
    fn a_history_has_a_line_for_each_failure() {
        let entry = |attempt, at, cause, reason| {
            let names = ["attempt", "failed-at", "cause", "reason"].map(text);
            let values = [Reply::Integer(attempt), Reply::Integer(at), text(cause), reason];
            Reply::Array(names.into_iter().zip(values).flat_map(<[Reply; 2]>::from).collect())
        };
        let history = Reply::Array(vec![
            entry(1, 800_000, "nack", text("no disk")),
            entry(7, 995_000, "timeout", Reply::Nil),
        ]);
        let expected = "attempt 1, 3m20s ago, nack: no disk\nattempt 7, 5s ago, timeout";
        assert_eq!(history_lines(&history, 1000), Some(expected.into()));
        assert_eq!(history_lines(&Reply::Array(vec![]), 1000), None);
    }

    #[test]
    fn values_line_up_and_are_quoted_only_when_needed() {
        let fields = [
            (text("state"), text("queued")),
            (text("nodes-delivered"), Reply::Array(vec![text("n1"), text("n2")])),
            (text("nodes-confirmed"), Reply::Array(vec![])),
            (text("ttl"), Reply::Integer(60)),
            (text("body"), text("two words, \"quoted\"")),
            (text("none"), text("")),
        ];
        let pairs: Vec<_> = fields.iter().map(|(name, value)| (name, value)).collect();
        let mut out = Vec::new();
        write(&mut out, &pairs, Colour::Off);
        let expected = "state:           queued\n\
                        nodes-delivered: n1, n2\n\
                        nodes-confirmed: (empty array)\n\
                        ttl:             60\n\
                        body:            \"two words, \\\"quoted\\\"\"\n\
                        none:            \"\"\n";
        assert_eq!(String::from_utf8(out).expect("ASCII"), expected);
    }
}
