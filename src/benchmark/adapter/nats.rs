//! Encodes NATS and JetStream requests. All replies go to the connection's inbox subject.

use std::io::Write as _;

use super::super::connection::Greeting;

/// Name of the consumer of every stream.
pub(in super::super) const CONSUMER: &str = "benchmark";

/// The timeout, in nanoseconds, of a fetch that expects jobs to be there. A stream confirms a job slightly before
/// it can deliver it, so a fetch without any wait would miss some.
const SHORT_TIMEOUT_NANOS: u64 = 5_000_000_000;

/// How long a fetch waits if there are no jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchTimeout {
    Short,
    Endless,
}

/// Writes a request that publishes a job. The stream sends its confirmation to `inbox`.
pub(super) fn publish(out: &mut Vec<u8>, subject: &[u8], inbox: &[u8], body: &[u8]) {
    out.extend_from_slice(b"PUB ");
    out.extend_from_slice(subject);
    out.push(b' ');
    out.extend_from_slice(inbox);
    write!(out, " {}\r\n", body.len()).expect("memory takes all that is written");
    out.extend_from_slice(body);
    out.extend_from_slice(b"\r\n");
}

/// Writes a pull request for up to `jobs` jobs, which the stream sends to `inbox`.
pub(super) fn fetch(out: &mut Vec<u8>, stream: &[u8], inbox: &[u8], jobs: u32, timeout: FetchTimeout) {
    let options = match timeout {
        FetchTimeout::Short => format!(r#"{{"batch":{jobs},"expires":{SHORT_TIMEOUT_NANOS}}}"#),
        FetchTimeout::Endless => format!(r#"{{"batch":{jobs}}}"#),
    };
    out.extend_from_slice(b"PUB $JS.API.CONSUMER.MSG.NEXT.");
    out.extend_from_slice(stream);
    write!(out, ".{CONSUMER} ").expect("memory takes all that is written");
    out.extend_from_slice(inbox);
    write!(out, " {}\r\n{options}\r\n", options.len()).expect("memory takes all that is written");
}

/// Writes an acknowledgement. A job's ID is the subject to which it is published.
pub(super) fn ack(out: &mut Vec<u8>, id: &[u8]) {
    out.extend_from_slice(b"PUB ");
    out.extend_from_slice(id);
    out.extend_from_slice(b" 4\r\n+ACK\r\n");
}

/// Returns the CONNECT, SUB and PING that start every connection. Headers are enabled because they carry the
/// stream's status messages.
pub(in super::super) fn hello(inbox: &[u8]) -> Vec<u8> {
    let mut bytes =
        br#"CONNECT {"verbose":false,"pedantic":false,"headers":true,"no_responders":true}"#.to_vec();
    bytes.extend_from_slice(b"\r\nSUB ");
    bytes.extend_from_slice(inbox);
    bytes.extend_from_slice(b" 1\r\nPING\r\n");
    bytes
}

pub(super) fn greeting(inbox: &[u8]) -> Greeting {
    Greeting { server_speaks_first: true, bytes: hello(inbox), last: Some(b"PONG\r\n") }
}
