//! Shortens failure reasons, such as stack traces, so that the exception and its root cause stay readable.

use std::borrow::Cow;

/// The line that replaces omitted lines.
const GAP: &[u8] = b"  ...";
/// The text that replaces the middle of a long line.
const CUT: &[u8] = b" ... ";
const PYTHON_FRAME: &[u8] = b"  File ";
/// Of a longer reason only the two ends are looked at, which bounds the time and the memory that shortening takes.
const MAX_EXAMINED_BYTES: usize = 256 << 10;

/// Returns the line of a failure reason that says what went wrong.
///
/// That is the first one that is not blank, except in a Python traceback, which names the exception after its last frame.
pub(crate) fn summary(error: &[u8]) -> &[u8] {
    let lines = || error.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    let first = lines().next().unwrap_or_default();
    if !is_traceback_header(first) {
        return first.trim_ascii();
    }
    let last_frame = lines().enumerate().filter(|(_, line)| line.starts_with(PYTHON_FRAME)).last();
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

/// Returns at most the last `max_len` bytes of a text. UTF-8 is cut between characters.
fn end_of(text: &[u8], max_len: usize) -> &[u8] {
    let end = &text[text.len().saturating_sub(max_len)..];
    let continuations = end.iter().take(3).take_while(|byte| *byte & 0xc0 == 0x80).count();
    &end[continuations..]
}

/// Shortens a failure reason to `max_len` bytes, which must be at least 256, and keeps the errors that it names.
///
/// Java prints the root cause last and Python first, so this knows no format. It divides a trace into *blocks*, each a
/// message and the frames below it. The first lines of the messages are kept first, from both ends of the trace inwards.
/// The other lines follow by their distance from the start of a message.
pub(crate) fn bounded(error: &[u8], max_len: usize) -> Cow<'_, [u8]> {
    if error.len() <= max_len {
        return error.into();
    }
    let error = if error.len() > MAX_EXAMINED_BYTES {
        Cow::Owned(without_middle(error))
    } else {
        Cow::Borrowed(error)
    };
    let mut excerpt = Excerpt::new(error.split(|byte| *byte == b'\n').collect(), max_len);
    let ranked = ranked(&excerpt.lines, summary(&error));
    let (messages, others) = ranked.split_at(ranked.partition_point(|line| line.depth == 0));
    // No long message may displace the others, but it may displace all frames.
    for max_line_len in [max_len / 4, max_len] {
        messages.iter().for_each(|line| excerpt.keep(line.index, max_line_len));
    }
    others.iter().for_each(|line| excerpt.keep(line.index, max_len / 4));
    excerpt.text().into()
}

/// Returns both ends of a text, with [`MAX_EXAMINED_BYTES`] together.
fn without_middle(text: &[u8]) -> Vec<u8> {
    [start_of(text, MAX_EXAMINED_BYTES / 2), GAP, end_of(text, MAX_EXAMINED_BYTES / 2)].join(&b'\n')
}

/// The importance of a line. Lower ranks are kept first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The distance in lines from the nearest start of a message, or from the end of the trace.
    depth: usize,
    /// The distance in blocks from the nearer end of the trace, plus one. It is 0 for the lines that `summary` needs.
    remoteness: usize,
    index: usize,
}

/// Returns the ranks of all lines, in ascending order. `exception` is the trace's summary, and a slice of its line.
fn ranked(lines: &[&[u8]], exception: &[u8]) -> Vec<Rank> {
    // PHP numbers its frames, and most other languages indent them.
    let is_frame = |line: &[u8]| line.first().is_none_or(|byte| byte.is_ascii_whitespace() || *byte == b'#');
    let blocks = Vec::from_iter(lines.chunk_by(|above, line| is_frame(line) || !is_frame(above)));
    let first = lines.iter().position(|line| !line.trim_ascii().is_empty());
    let last_frame = lines.iter().rposition(|line| line.starts_with(PYTHON_FRAME));
    let mut ranks = Vec::with_capacity(lines.len());
    for (number, block) in blocks.iter().enumerate() {
        for (offset, line) in block.iter().enumerate() {
            let index = ranks.len();
            let is_needed = [first, last_frame].contains(&Some(index))
                || line.as_ptr_range().contains(&exception.as_ptr());
            ranks.push(match is_needed {
                true => Rank { depth: 0, remoteness: 0, index },
                false => Rank {
                    depth: offset.min(block.len() - offset),
                    remoteness: (number + 1).min(blocks.len() - number),
                    index,
                },
            });
        }
    }
    ranks.sort_unstable();
    ranks
}

/// A selection of a text's lines that fits a length.
struct Excerpt<'a> {
    lines: Vec<&'a [u8]>,
    /// How many bytes each line may take, or `None` if it is omitted.
    lengths: Vec<Option<usize>>,
    /// The bytes that are left, if each line and each gap is charged with a line end.
    room: usize,
}

impl<'a> Excerpt<'a> {
    const GAP_BYTES: usize = GAP.len() + 1;
    /// A line is omitted instead of being cut to less.
    const MIN_CUT_BYTES: usize = 60;

    fn new(lines: Vec<&'a [u8]>, max_len: usize) -> Excerpt<'a> {
        // All lines form one gap, and the text will have no last line end.
        Excerpt { lengths: vec![None; lines.len()], lines, room: max_len + 1 - Self::GAP_BYTES }
    }

    /// Keeps as much of a line as fits, up to `max_len` bytes.
    fn keep(&mut self, index: usize, max_len: usize) {
        let is_omitted = |index: &usize| self.lengths.get(*index) == Some(&None);
        // A new line ends its gap, and each omitted neighbour is part of a new one.
        let gaps = [index.wrapping_sub(1), index + 1].into_iter().filter(is_omitted).count();
        let room = match self.lengths[index] {
            Some(len) => Some(self.room + len),
            None => (self.room + Self::GAP_BYTES).checked_sub(gaps * Self::GAP_BYTES + 1),
        };
        let whole = self.lines[index].len();
        if let Some(room) = room.filter(|room| *room >= whole.min(Self::MIN_CUT_BYTES)) {
            let len = whole.min(max_len).min(room);
            (self.lengths[index], self.room) = (Some(len), room - len);
        }
    }

    fn text(&self) -> Vec<u8> {
        let mut parts: Vec<Cow<'_, [u8]>> = Vec::new();
        for (index, line) in self.lines.iter().enumerate() {
            match self.lengths[index] {
                Some(len) if len == line.len() => parts.push((*line).into()),
                // Go and others append each cause to the message, so the end of a line matters too.
                Some(len) => {
                    let end = end_of(line, len / 4);
                    parts.push([start_of(line, len - CUT.len() - end.len()), CUT, end].concat().into())
                }
                None if index == 0 || self.lengths[index - 1].is_some() => parts.push(GAP.into()),
                None => {}
            }
        }
        parts.join(&b'\n')
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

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
    fn a_long_trace_keeps_its_root_cause_in_any_language() {
        let (java, php) = ("\n\tat a.B.c(B.java:1)".repeat(400), "\n#1 /a.php(1): f()".repeat(400));
        let python =
            format!("Traceback (most recent call last):{}", "\n  File \"a.py\"\n    g()".repeat(400));
        let (ruby, go) = ("\n\tfrom a.rb:1:in 'f'".repeat(400), "\nmain.f()\n\t/a.go:1 +0x1d".repeat(400));
        let (long, page) = ("é".repeat(3000), "\n<p>an error page</p>".repeat(400));
        let wrappers = format!("\nCaused by: Wrapper: {long}{java}").repeat(20);
        for error in [
            format!("Outer: no{java}\nCaused by: Middle{java}\nCaused by: ROOT{java}\n\t... 9 more\n"),
            format!("Outer: {long}{java}{wrappers}\nCaused by: ROOT: {long}{java}"),
            format!("Outer: no{page}{java}\nCaused by: ROOT{page}{java}"),
            format!("Outer: no{java}\nCaused by: PSQLException\n  Detail: ROOT{java}").replace('\n', "\r\n"),
            format!("Outer: no{}\nCaused by: ROOT{java}", java.repeat(100)),
            format!("{python}\nOSError: ROOT\n\nDuring handling:\n\n{python}\nKeyError: {long}\n"),
            format!("PDOException: ROOT\nStack trace:{php}\n\nNext Outer: no\nStack trace:{php}"),
            format!(
                "Outer: no\n ---> Inner: ROOT{java}\n   --- End of inner exception stack trace ---{java}"
            ),
            format!("a.rb:1: no (Outer){ruby}\na.rb:2: ROOT (IOError){ruby}"),
            format!("no\n\nCaused by:\n    0: middle\n    1: ROOT\n\nStack backtrace:{java}"),
            format!("panic: ROOT\n\ngoroutine 1 [running]:{go}"),
            format!("cannot run {long}: ROOT"),
        ] {
            let text = String::from_utf8(bounded(error.as_bytes(), 4096).into_owned()).unwrap();
            assert!(text.contains("ROOT") && (4000..=4096).contains(&text.len()), "{text}");
            assert_eq!(start_of(summary(text.as_bytes()), 256), start_of(summary(error.as_bytes()), 256));
        }
    }

    #[test]
    fn each_error_keeps_the_frames_next_to_it() {
        let frames = |name| String::from_iter((0..500).map(|number| format!("\n\tat {name}{number}")));
        let error = format!("Outer{}\nCaused by: Root{}", frames("a"), frames("b"));
        let text = String::from_utf8(bounded(error.as_bytes(), 4096).into_owned()).unwrap();
        assert!(text.starts_with("Outer\n\tat a0\n\tat a1\n"), "{text}");
        assert!(text.contains("\tat a499\nCaused by: Root\n\tat b0\n\tat b1\n"), "{text}");
        assert_eq!(text.matches("\n  ...\n").count(), 2);
    }

    #[test]
    fn a_reason_that_fits_is_unchanged() {
        let error = "a\n  b".repeat(100);
        assert_eq!(bounded(error.as_bytes(), error.len()), error.as_bytes());
        assert!(bounded(error.as_bytes(), error.len() - 1).len() < error.len());
    }

    proptest! {
        #[test]
        fn any_text_is_shortened_to_text_that_fits(error in "(\n|\n  File |\n\t|a|€{1,60}){0,200}") {
            let text = bounded(error.as_bytes(), 256);
            prop_assert!(text.len() <= 256 && str::from_utf8(&text).is_ok());
        }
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
