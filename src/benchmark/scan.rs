//! Scans replies without copying them: finds where each reply ends, what kind it is, and where its jobs are.
//!
//! The scanner keeps no state. The caller keeps the bytes of an incomplete reply, and passes them again when more
//! have arrived.

mod beanstalkd;
mod nats;
mod resp;

use std::ops::Range;

use super::fault::Fault;
use super::peer::{Peer, Protocol};
use resp::Form;

/// How many bytes of a malformed reply are shown in the error.
const EXCERPT_LEN: usize = 80;

/// The byte ranges of a job's ID and body, relative to the start of its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JobSpan {
    pub(super) id: Range<usize>,
    pub(super) body: Range<usize>,
}

/// The meaning of a reply, independent of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplyKind {
    /// The request succeeded, or the reply delivers jobs.
    Done,
    /// The request had no effect: the reply is null, zero, an empty array, or the peer's equivalent.
    Nothing,
    /// A count, such as the number of acknowledged jobs or a length.
    Number(i64),
    /// The last request gets no more replies, even if more were expected. NATS ends a fetch this way when it runs out
    /// of jobs.
    End,
    /// A keep-alive ping from the server, which must be answered but is not a reply.
    ServerPing,
    /// An informational message, which is not a reply and needs no answer.
    Info,
}

/// A complete reply at the start of some bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scanned {
    /// Its length in bytes.
    pub(super) len: usize,
    pub(super) kind: ReplyKind,
}

/// Scans the reply at the start of `bytes`, and stores the positions of its jobs in `spans`. Returns `None` if the
/// reply is incomplete, and an error for an error reply.
pub(super) fn reply(peer: Peer, bytes: &[u8], spans: &mut Vec<JobSpan>) -> Result<Option<Scanned>, Fault> {
    spans.clear();
    match peer.protocol() {
        Protocol::Resp => {
            // The layout of a job in this server's replies: a bare string, a stream entry, or that of GETJOB. The
            // null server's replies contain no jobs.
            let form = match peer {
                Peer::RedisLists => Form::Bare,
                Peer::RedisStreams => Form::Entry,
                Peer::Null => Form::None,
                _ => Form::Job,
            };
            resp::reply(bytes, form, spans)
        }
        Protocol::Beanstalkd => beanstalkd::reply(bytes, spans),
        Protocol::Nats => nats::reply(bytes, spans),
    }
}

fn malformed(bytes: &[u8]) -> Fault {
    let excerpt = &bytes[..bytes.len().min(EXCERPT_LEN)];
    Fault::Malformed(String::from_utf8_lossy(excerpt).into_owned())
}

/// Returns the first line without its CR LF, or `None` if it is incomplete. Rejects overlong lines.
fn line(bytes: &[u8]) -> Result<Option<&[u8]>, Fault> {
    const LONGEST: usize = 65_536;
    match bytes.iter().position(|byte| *byte == b'\n') {
        Some(end) if end > 0 && bytes[end - 1] == b'\r' => Ok(Some(&bytes[..end - 1])),
        None if bytes.len() < LONGEST => Ok(None),
        _ => Err(malformed(bytes)),
    }
}

/// Parses a decimal length, up to that of the longest string that a server may send.
fn number(digits: &[u8]) -> Option<usize> {
    const MOST: usize = 1 << 30;
    let text = std::str::from_utf8(digits).ok()?;
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok().filter(|number| *number <= MOST)
}

/// Scans a complete reply, after asserting that every proper prefix of it is reported as incomplete.
#[cfg(test)]
fn whole_reply<F>(reply: F, bytes: &[u8]) -> (Scanned, Vec<JobSpan>)
where
    F: Fn(&[u8], &mut Vec<JobSpan>) -> Result<Option<Scanned>, Fault>,
{
    let mut spans = Vec::new();
    for cut in 0..bytes.len() {
        assert!(matches!(reply(&bytes[..cut], &mut Vec::new()), Ok(None)), "cut at {cut}");
    }
    (reply(bytes, &mut spans).expect("a reply").expect("complete"), spans)
}
