//! Scans the messages of a NATS server. Each is a line, and MSG and HMSG are followed by a payload.
//!
//! A message is a job if its reply subject is an acknowledgement subject. Other messages are JSON responses of
//! JetStream, or a status without a payload, which ends a fetch.

use super::{JobSpan, ReplyKind, Scanned, line, malformed, number};
use crate::benchmark::fault::Fault;

/// The prefix of the subjects to which acknowledgements are published.
const ACK_PREFIX: &[u8] = b"$JS.ACK.";
/// The number of fields in a MSG line: subject, subscription, an optional reply subject, and length. HMSG also has
/// the length of its headers before the total length.
const MSG_WORDS: std::ops::RangeInclusive<usize> = 3..=5;

/// Scans the message at the start of `bytes`, and adds the position of a job to `spans`. Returns `None` if
/// the message is incomplete.
pub(super) fn reply(bytes: &[u8], spans: &mut Vec<JobSpan>) -> Result<Option<Scanned>, Fault> {
    let Some(line) = line(bytes)? else { return Ok(None) };
    let end = line.len() + 2;
    let kind = match line {
        b"PONG" => ReplyKind::Done,
        b"PING" => ReplyKind::ServerPing,
        b"+OK" => ReplyKind::Info,
        _ if line.starts_with(b"INFO ") => ReplyKind::Info,
        _ if line.starts_with(b"-ERR") => {
            return Err(Fault::Refused(String::from_utf8_lossy(line).into_owned()));
        }
        _ if line.starts_with(b"MSG ") || line.starts_with(b"HMSG ") => {
            return message(bytes, line, end, spans);
        }
        _ => return Err(malformed(bytes)),
    };
    Ok(Some(Scanned { len: end, kind }))
}

/// Scans a MSG, or an HMSG, whose payload begins with headers. `line` is its first line, and `start` is the
/// offset after that line.
fn message(
    bytes: &[u8],
    line: &[u8],
    start: usize,
    spans: &mut Vec<JobSpan>,
) -> Result<Option<Scanned>, Fault> {
    let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').skip(1).collect();
    let has_head = line[0] == b'H';
    if !MSG_WORDS.contains(&words.len()) {
        return Err(malformed(bytes));
    }
    let mut lengths = words.iter().rev().map_while(|word| number(word));
    let total = lengths.next().ok_or_else(|| malformed(bytes))?;
    let head = if has_head { lengths.next().ok_or_else(|| malformed(bytes))? } else { 0 };
    let len = start + total + 2;
    if head > total {
        return Err(malformed(bytes));
    }
    if bytes.len() < len {
        return Ok(None);
    }
    let payload = start + head..start + total;
    // Without a reply subject this word is a length, which never has the prefix.
    let reply_subject = words[2];
    if reply_subject.starts_with(ACK_PREFIX) {
        // The reply subject serves as the job's ID. It follows the verb, two words and their two spaces.
        let id_start = "MSG ".len() + usize::from(has_head) + words[0].len() + words[1].len() + 2;
        spans.push(JobSpan { id: id_start..id_start + reply_subject.len(), body: payload });
        return Ok(Some(Scanned { len, kind: ReplyKind::Done }));
    }
    if has_head && payload.is_empty() {
        return status(&bytes[start..start + head]).map(|kind| Some(Scanned { len, kind }));
    }
    let answer = &bytes[payload];
    // Searches only the start of the JSON response for an error.
    if answer.windows(9).take(64).any(|part| part == br#"{"error":"#) || answer.starts_with(b"-ERR") {
        return Err(Fault::Refused(String::from_utf8_lossy(answer).into_owned()));
    }
    Ok(Some(Scanned { len, kind: ReplyKind::Done }))
}

/// Interprets a status header. 404 and 408 mean that there are no more jobs, and any other status is an error.
fn status(head: &[u8]) -> Result<ReplyKind, Fault> {
    let first = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
    match first.get(..12) {
        Some(b"NATS/1.0 404" | b"NATS/1.0 408") => Ok(ReplyKind::End),
        _ => Err(Fault::Refused(String::from_utf8_lossy(first).into_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::super::whole_reply;
    use super::*;

    fn whole(bytes: &[u8]) -> (Scanned, Vec<JobSpan>) {
        whole_reply(reply, bytes)
    }

    #[test]
    fn job_is_picked_with_the_subject_of_its_acknowledgement() {
        let plain = b"MSG q 1 $JS.ACK.q.c.1.2.3.4.5 3\r\nabc\r\n".as_slice();
        let headed = b"HMSG q 1 $JS.ACK.q.c.1.2.3.4.5 12 15\r\nNATS/1.0\r\n\r\nabc\r\n".as_slice();
        for bytes in [plain, headed] {
            let (scanned, spans) = whole(bytes);
            assert_eq!(scanned, Scanned { len: bytes.len(), kind: ReplyKind::Done });
            assert_eq!(&bytes[spans[0].id.clone()], b"$JS.ACK.q.c.1.2.3.4.5");
            assert_eq!(&bytes[spans[0].body.clone()], b"abc");
        }
    }

    #[test]
    fn publish_acks_carry_no_job_and_errors_are_faults() {
        let good = b"MSG _INBOX.1 1 24\r\n{\"stream\":\"q\", \"seq\":11}\r\n";
        assert_eq!(whole(good), (Scanned { len: good.len(), kind: ReplyKind::Done }, Vec::new()));
        let bad = b"MSG _INBOX.1 1 22\r\n{\"error\":{\"code\":503}}\r\n";
        assert!(matches!(reply(bad, &mut Vec::new()), Err(Fault::Refused(_))));
        assert!(matches!(reply(b"-ERR 'no'\r\n", &mut Vec::new()), Err(Fault::Refused(_))));
    }

    #[test]
    fn status_without_jobs_ends_a_fetch() {
        let none = b"HMSG _INBOX.1 1 28 28\r\nNATS/1.0 404 No Messages\r\n\r\n\r\n";
        assert_eq!(whole(none).0.kind, ReplyKind::End);
        let nobody = b"HMSG _INBOX.1 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n";
        assert!(matches!(reply(nobody, &mut Vec::new()), Err(Fault::Refused(_))));
    }

    #[test]
    fn control_lines_are_classified_and_malformed_ones_refused() {
        assert_eq!(whole(b"PING\r\n").0.kind, ReplyKind::ServerPing);
        assert_eq!(whole(b"INFO {}\r\n").0.kind, ReplyKind::Info);
        assert_eq!(whole(b"PONG\r\n").0.kind, ReplyKind::Done);
        for bytes in [b"MSG q\r\n".as_slice(), b"MSG a b c d\r\n", b"HMSG a 1 9 3\r\n", b"OK\r\n", b"\n"] {
            assert!(matches!(reply(bytes, &mut Vec::new()), Err(Fault::Malformed(_))));
        }
    }
}
