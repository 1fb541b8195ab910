//! Encodes beanstalkd requests. Each connection uses a single tube, which is beanstalkd's term for a queue.

use std::io::Write as _;

use super::super::connection::Greeting;

/// Seconds after which a job that was reserved and not deleted is ready again: longer than any run.
const TIME_TO_RUN: u32 = 36_000;

/// Writes a request that adds a job with priority 0 and no delay.
pub(super) fn put(out: &mut Vec<u8>, body: &[u8]) {
    write!(out, "put 0 0 {TIME_TO_RUN} {}\r\n", body.len()).expect("memory takes all that is written");
    out.extend_from_slice(body);
    out.extend_from_slice(b"\r\n");
}

pub(super) fn delete(out: &mut Vec<u8>, id: &[u8]) {
    out.extend_from_slice(b"delete ");
    out.extend_from_slice(id);
    out.extend_from_slice(b"\r\n");
}

pub(super) fn use_tube(out: &mut Vec<u8>, tube: &[u8]) {
    out.extend_from_slice(b"use ");
    out.extend_from_slice(tube);
    out.extend_from_slice(b"\r\n");
}

/// Returns the handshake that makes a connection put into `tube` and reserve only from it.
pub(super) fn greeting(tube: &[u8]) -> Greeting {
    let mut bytes = Vec::new();
    use_tube(&mut bytes, tube);
    bytes.extend_from_slice(b"watch ");
    bytes.extend_from_slice(tube);
    bytes.extend_from_slice(b"\r\nignore default\r\n");
    Greeting { server_speaks_first: false, bytes, last: Some(b"WATCHING 1\r\n") }
}
