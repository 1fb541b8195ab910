//! Scans beanstalkd replies. Each is a line, and some are followed by data whose length the line gives.

use super::{JobSpan, ReplyKind, Scanned, line, malformed, number};
use crate::benchmark::fault::Fault;

/// Scans the reply at the start of `bytes`, and adds the position of a reserved job to `spans`. Returns
/// `None` if the reply is incomplete.
pub(super) fn reply(bytes: &[u8], spans: &mut Vec<JobSpan>) -> Result<Option<Scanned>, Fault> {
    let Some(line) = line(bytes)? else { return Ok(None) };
    let end = line.len() + 2;
    let mut words = line.split(|byte| *byte == b' ');
    let first = words.next().unwrap_or_default();
    let kind = match first {
        b"INSERTED" | b"DELETED" | b"USING" | b"WATCHING" => ReplyKind::Done,
        b"TIMED_OUT" | b"DEADLINE_SOON" | b"NOT_FOUND" | b"NOT_IGNORED" => ReplyKind::Nothing,
        // `RESERVED <id> <bytes>` is followed by a job's body, and `OK <bytes>` by statistics.
        b"RESERVED" | b"OK" => {
            let id_len = if first == b"RESERVED" { words.next().unwrap_or_default().len() } else { 0 };
            let len = words.next().and_then(number).ok_or_else(|| malformed(bytes))?;
            let whole = end + len + 2;
            if bytes.len() < whole {
                return Ok(None);
            }
            if id_len > 0 {
                let start = first.len() + 1;
                spans.push(JobSpan { id: start..start + id_len, body: end..end + len });
            }
            return Ok(Some(Scanned { len: whole, kind: ReplyKind::Done }));
        }
        b"OUT_OF_MEMORY" | b"INTERNAL_ERROR" | b"BAD_FORMAT" | b"UNKNOWN_COMMAND" | b"EXPECTED_CRLF"
        | b"JOB_TOO_BIG" | b"DRAINING" | b"BURIED" => {
            return Err(Fault::Refused(String::from_utf8_lossy(line).into_owned()));
        }
        _ => return Err(malformed(bytes)),
    };
    Ok(Some(Scanned { len: end, kind }))
}

#[cfg(test)]
mod tests {
    use super::super::whole_reply;
    use super::*;

    fn whole(bytes: &[u8]) -> (Scanned, Vec<JobSpan>) {
        whole_reply(reply, bytes)
    }

    #[test]
    fn reserved_job_is_picked_with_its_body() {
        let bytes = b"RESERVED 12 4\r\na\r\nb\r\n";
        let (scanned, spans) = whole(bytes);
        assert_eq!(scanned, Scanned { len: bytes.len(), kind: ReplyKind::Done });
        assert_eq!(
            (&bytes[spans[0].id.clone()], &bytes[spans[0].body.clone()]),
            (&b"12"[..], &b"a\r\nb"[..])
        );
    }

    #[test]
    fn reply_lines_are_classified() {
        for (bytes, kind) in [
            (b"INSERTED 5\r\n".as_slice(), ReplyKind::Done),
            (b"DELETED\r\n", ReplyKind::Done),
            (b"TIMED_OUT\r\n", ReplyKind::Nothing),
            (b"OK 2\r\nab\r\n", ReplyKind::Done),
        ] {
            assert_eq!(whole(bytes), (Scanned { len: bytes.len(), kind }, Vec::new()));
        }
        assert!(matches!(reply(b"JOB_TOO_BIG\r\n", &mut Vec::new()), Err(Fault::Refused(_))));
        assert!(matches!(reply(b"+OK\r\n", &mut Vec::new()), Err(Fault::Malformed(_))));
        assert!(matches!(reply(b"RESERVED 1\r\n", &mut Vec::new()), Err(Fault::Malformed(_))));
    }
}
