//! Scans RESP2 replies. The benchmark never switches a connection to RESP3.

use std::ops::Range;

use super::{JobSpan, ReplyKind, Scanned, malformed};
use crate::benchmark::fault::Fault;

/// The largest array that is accepted. No request of the benchmark gets a larger reply.
const MAX_ELEMENTS: i64 = 1 << 24;
/// Longest string a server may send.
const MAX_BULK_LEN: i64 = 1 << 30;
/// The number of strings per job: queue, ID and body for GETJOB, or ID, field and value after the key of a stream.
const STRINGS_PER_JOB: u32 = 3;

/// The layout of jobs in a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// The layout of GETJOB.
    Job,
    /// The layout of XREADGROUP for one stream.
    Entry,
    /// A single string, which serves as both body and ID.
    Bare,
    /// Replies contain no jobs.
    None,
}

/// Scans the reply at the start of `bytes`. Returns `None` if it is incomplete.
pub(super) fn reply(bytes: &[u8], form: Form, spans: &mut Vec<JobSpan>) -> Result<Option<Scanned>, Fault> {
    let mut at = 0;
    // The number of values still to be scanned. An array adds its elements, so nesting needs no recursion.
    let mut pending = 1;
    let mut bulks = 0;
    let mut kind = ReplyKind::Done;
    while pending > 0 {
        let Some(end) = line_end(bytes, at)? else { return Ok(None) };
        let line = &bytes[at + 1..end - 2];
        pending -= 1;
        let outermost = at == 0;
        match bytes[at] {
            b'+' => {}
            b':' if outermost => kind = integer(line).ok_or_else(|| malformed(bytes))?,
            b':' => {}
            b'-' => return Err(Fault::Refused(String::from_utf8_lossy(line).into_owned())),
            b'$' => {
                let len = length(line, MAX_BULK_LEN).ok_or_else(|| malformed(&bytes[at..]))?;
                // A length of -1 is a null string.
                let Ok(len) = usize::try_from(len) else {
                    if outermost {
                        kind = ReplyKind::Nothing;
                    }
                    at = end;
                    continue;
                };
                // The string or its line ending has not fully arrived yet.
                if bytes.len() < end + len + 2 {
                    return Ok(None);
                }
                note_string(spans, form, bulks, end..end + len);
                bulks += 1;
                at = end + len + 2;
                continue;
            }
            b'*' => {
                let elements = length(line, MAX_ELEMENTS).ok_or_else(|| malformed(&bytes[at..]))?;
                if outermost && elements <= 0 {
                    kind = ReplyKind::Nothing;
                }
                pending += elements.max(0);
            }
            _ => return Err(malformed(&bytes[at..])),
        }
        at = end;
    }
    Ok(Some(Scanned { len: at, kind }))
}

/// Records a string as a job's ID or body, depending on its position `number` among the reply's strings.
fn note_string(spans: &mut Vec<JobSpan>, form: Form, number: u32, range: Range<usize>) {
    let place = number % STRINGS_PER_JOB;
    // GETJOB has the ID at place 1 and the body at 2. XREADGROUP begins with the stream's key, so its ID is
    // at 1, its field name at 2, and its body at the next 0. A span's body is a placeholder until the real
    // one is seen.
    match (form, place) {
        (Form::Bare, _) | (Form::Job | Form::Entry, 1) => {
            spans.push(JobSpan { id: range.clone(), body: range })
        }
        (Form::Job, 2) | (Form::Entry, 0) => {
            if let Some(span) = spans.last_mut() {
                span.body = range;
            }
        }
        _ => {}
    }
}

/// Interprets an integer reply. 0 means that the request had no effect.
fn integer(digits: &[u8]) -> Option<ReplyKind> {
    let number: i64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(if number == 0 { ReplyKind::Nothing } else { ReplyKind::Number(number) })
}

/// Returns the offset after the CR LF of the line that starts at `at`, or `None` if the line is incomplete.
fn line_end(bytes: &[u8], at: usize) -> Result<Option<usize>, Fault> {
    // Most lines are only a few digits, so a plain loop is faster than a search routine.
    let Some(line_feed) = bytes[at..].iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    let end = at + line_feed + 1;
    // A line has at least a type byte, CR and LF.
    let well_ended = line_feed >= 2 && bytes[end - 2] == b'\r';
    if well_ended { Ok(Some(end)) } else { Err(malformed(&bytes[at..])) }
}

/// Parses a length between −1 and `limit`.
fn length(digits: &[u8], limit: i64) -> Option<i64> {
    if digits == b"-1" {
        return Some(-1);
    }
    // Limit the number of digits first, so that the value cannot overflow.
    if digits.is_empty() || digits.len() > 10 {
        return None;
    }
    let mut value = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        value = value * 10 + i64::from(digit - b'0');
    }
    (value <= limit).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: &[u8] = b"*1\r\n*3\r\n$1\r\nq\r\n$4\r\nD-12\r\n$3\r\na\r\n\r\n";

    fn scanned(bytes: &[u8]) -> Result<Option<Scanned>, Fault> {
        reply(bytes, Form::Job, &mut Vec::new())
    }

    fn whole(bytes: &[u8]) -> Scanned {
        scanned(bytes).expect("a reply").expect("complete")
    }

    fn picked(bytes: &[u8], form: Form) -> Vec<(&[u8], &[u8])> {
        let mut spans = Vec::new();
        reply(bytes, form, &mut spans).expect("a reply").expect("complete");
        spans.into_iter().map(|span| (&bytes[span.id], &bytes[span.body])).collect()
    }

    #[test]
    fn ids_and_bodies_of_all_jobs_are_picked() {
        assert_eq!(picked(JOB, Form::Job), [(&b"D-12"[..], &b"a\r\n"[..])]);
        let two = b"*2\r\n*3\r\n$1\r\nq\r\n$1\r\nA\r\n$1\r\na\r\n*3\r\n$1\r\nq\r\n$1\r\nB\r\n$1\r\nb\r\n";
        assert_eq!(picked(two, Form::Job), [(&b"A"[..], &b"a"[..]), (b"B", b"b")]);
        let stream = b"*1\r\n*2\r\n$1\r\nq\r\n*2\r\n*2\r\n$3\r\n1-0\r\n*2\r\n$1\r\nb\r\n$1\r\nx\r\n\
                       *2\r\n$3\r\n2-0\r\n*2\r\n$1\r\nb\r\n$1\r\ny\r\n";
        assert_eq!(picked(stream, Form::Entry), [(&b"1-0"[..], &b"x"[..]), (b"2-0", b"y")]);
        assert_eq!(picked(b"$1\r\nx\r\n", Form::Bare), [(&b"x"[..], &b"x"[..])]);
    }

    #[test]
    fn reply_ends_where_the_next_begins() {
        for first in [JOB, b"+OK\r\n", b":12\r\n", b"$0\r\n\r\n", b"$-1\r\n", b"*-1\r\n", b"*0\r\n"] {
            let both = [first, b"+PONG\r\n"].concat();
            assert_eq!(whole(&both).len, first.len());
        }
    }

    #[test]
    fn a_reply_cut_anywhere_is_not_complete() {
        for bytes in [JOB, b"+OK\r\n", b":12\r\n", b"$0\r\n\r\n", b"$-1\r\n", b"*2\r\n:1\r\n$-1\r\n"] {
            for cut in 0..bytes.len() {
                let cut_off = scanned(&bytes[..cut]);
                assert!(matches!(cut_off, Ok(None)), "{} cut at {cut}", bytes.escape_ascii());
            }
            assert_eq!(whole(bytes).len, bytes.len());
        }
    }

    #[test]
    fn null_empty_array_and_zero_are_no_ops() {
        for void in [b"$-1\r\n".as_slice(), b"*-1\r\n", b"*0\r\n", b":0\r\n"] {
            assert_eq!(whole(void).kind, ReplyKind::Nothing, "{}", void.escape_ascii());
        }
        for full in [b"$0\r\n\r\n".as_slice(), b"*1\r\n$-1\r\n", b"*1\r\n:0\r\n", b"+OK\r\n"] {
            assert_eq!(whole(full).kind, ReplyKind::Done, "{}", full.escape_ascii());
        }
        assert_eq!(whole(b":10\r\n").kind, ReplyKind::Number(10));
    }

    #[test]
    fn errors_are_found_with_their_text_also_within_arrays() {
        for (bytes, text) in [(b"-ERR no\r\n".as_slice(), "ERR no"), (b"*2\r\n:1\r\n-OOM x\r\n", "OOM x")] {
            let Err(Fault::Refused(said)) = scanned(bytes) else { panic!("{}", bytes.escape_ascii()) };
            assert_eq!(said, text);
        }
    }

    #[test]
    fn malformed_replies_are_refused() {
        for bytes in [
            b"HTTP/1.1 400\r\n".as_slice(),
            b"$x\r\n",
            b"$\r\n",
            b"$-2\r\n",
            b":x\r\n",
            b"$1073741825\r\n",
            b"+\n",
            b"+a\n",
            b"*16777217\r\n",
            b"*99999999999999999999\r\n",
        ] {
            assert!(matches!(scanned(bytes), Err(Fault::Malformed(_))), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn longest_lengths_are_accepted() {
        assert!(matches!(scanned(b"$1073741824\r\n"), Ok(None)));
        assert!(matches!(scanned(b"*16777216\r\n"), Ok(None)));
    }
}
