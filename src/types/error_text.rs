//! Shortens failure reasons, such as stack traces, so that the exception stays readable.

use std::borrow::Cow;

/// The text that replaces the omitted frames of a long traceback.
const GAP: &[u8] = b"\n  ...\n";

/// Returns the line of a failure reason that says what went wrong.
///
/// That is the first one that is not blank, except in a Python traceback, which names the exception after its last frame.
pub(crate) fn summary(error: &[u8]) -> &[u8] {
    let lines = || error.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    let first = lines().next().unwrap_or_default();
    if !is_traceback_header(first) {
        return first.trim_ascii();
    }
    let last_frame = lines().enumerate().filter(|(_, line)| line.starts_with(b"  File ")).last();
    let mut rest = lines().skip(last_frame.map_or(1, |(at, _)| at));
    // The exception is the first line without indentation. A traceback that was cut off has none.
    rest.find(|line| !line[0].is_ascii_whitespace()).unwrap_or(first).trim_ascii()
}

fn is_traceback_header(line: &[u8]) -> bool {
    line.trim_ascii().ends_with(b"Traceback (most recent call last):")
}

/// Returns at most the first `max_len` bytes of a text. UTF-8 is cut between characters.
pub(crate) fn start_of(text: &[u8], max_len: usize) -> &[u8] {
    let start = &text[..text.len().min(max_len)];
    match str::from_utf8(start) {
        // An error without a length means that the text ends in the middle of a character.
        Err(cut) if cut.error_len().is_none() && start.len() < text.len() => &start[..cut.valid_up_to()],
        _ => start,
    }
}

/// Cuts a failure reason to `max_len` bytes. A Python traceback loses its middle, since its exception and
/// innermost frames come last.
pub(crate) fn bounded(error: &[u8], max_len: usize) -> Cow<'_, [u8]> {
    if error.len() <= max_len {
        return error.into();
    }
    let (start, exception) = (start_of(error, max_len), summary(error));
    // `exception` is a slice of `error`, so the difference of the addresses is its offset.
    let at = exception.as_ptr().addr().saturating_sub(error.as_ptr().addr());
    // A plain cut is enough if it keeps the exception, or at least `max_len / 4` bytes of it.
    if at + exception.len().min(max_len / 4) <= start.len() {
        return start.into();
    }
    // Otherwise keep whole lines from the start (up to a quarter of `max_len`), whole lines before the
    // exception (up to half), and as much from the exception on as then fits.
    let is_line_end = |byte: &u8| *byte == b'\n';
    let head = start_of(error, max_len / 4);
    let head = &head[..head.iter().rposition(is_line_end).unwrap_or(head.len())];
    let frames = &error[at.saturating_sub(max_len / 2).max(head.len())..at];
    let frames = &frames[frames.iter().position(is_line_end).map_or(frames.len(), |end| end + 1)..];
    let rest = start_of(&error[at..], max_len - head.len() - GAP.len() - frames.len());
    let text = [head, GAP, frames, rest].concat();
    // If a frame has thousands of bytes, no frame line survives the cut, and `summary` would pick the wrong
    // exception of a chain. Keep only the final exception then.
    if summary(&text) == summary(rest) { text } else { rest.to_vec() }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_keeps_its_exception_and_stays_text() {
        let header = "Traceback (most recent call last):\n";
        let frames = |count| "  File \"ä.py\", line 1, in f\n    g()\n".repeat(count);
        let (long, wide) = ("€".repeat(3000), format!("  File \"a.py\"\n    {}\n", "é".repeat(4000)));
        for (error, exception) in [
            (format!("xy{long}"), "xy€"),
            (format!("TypeError: x\n{}", "    at f (ä.js:1:1)\n".repeat(500)), "TypeError: x"),
            (format!("{header}{}KeyError: 'a'\n", frames(500)), "KeyError: 'a'"),
            (format!("{header}{}ValueError: {long}", frames(500)), "ValueError: €"),
            (format!("{header}{}ValueError: {long}", frames(2)), "ValueError: €"),
            (format!("{header}{}KeyError: 1\n\n{header}{wide}OSError: 2", frames(1)), "OSError: 2"),
        ] {
            let text = bounded(error.as_bytes(), 4096);
            assert!(text.len() <= 4096 && str::from_utf8(&text).is_ok(), "{exception}");
            assert!(summary(&text).starts_with(exception.as_bytes()), "{exception}");
        }
        assert_eq!(bounded(&[0xff; 5000], 4096).len(), 4096);
    }

    #[test]
    fn the_summary_names_the_exception() {
        let frames = "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    g()\n";
        for (error, expected) in [
            ("".to_owned(), ""),
            ("\r\n timeout \r\n".to_owned(), "timeout"),
            ("TypeError: x\n    at f (a.js:1:1)".to_owned(), "TypeError: x"),
            (format!("{frames}KeyError: 'a'\n"), "KeyError: 'a'"),
            (format!("{frames}ValueError: two\nlines\n"), "ValueError: two"),
            (format!("{frames}KeyError: 1\n\nDuring handling:\n\n{frames}OSError: 2\n"), "OSError: 2"),
            (format!("GiveUp: no\n{frames}KeyError: 1"), "GiveUp: no"),
            (frames.to_owned(), "Traceback (most recent call last):"),
        ] {
            assert_eq!(summary(error.as_bytes()), expected.as_bytes(), "{error}");
        }
    }
}
