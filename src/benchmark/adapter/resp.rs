//! Encodes the RESP requests for this server, the baseline servers and Redis.
//!
//! On Redis lists, a fetch moves a job to a second list, `taken`, and an acknowledgement removes it with LREM.
//! With identical bodies, LREM finds the oldest fetched job at once, which is the best case for Redis lists. With
//! acknowledgements out of order it would scan all fetched jobs.

use std::io::Write as _;

use super::super::peer::Peer;
use super::Adapter;

/// The name of the consumer group and of the consumer for Redis streams.
const GROUP: &[u8] = b"benchmark";
/// A placeholder job ID of realistic length, for the baseline servers, which have no IDs.
pub(in super::super) const NO_ID: &[u8] = b"D-00000000-000000000000000000000000-05a1";

pub(super) fn add(adapter: &Adapter, out: &mut Vec<u8>, queue: u32, body: &[u8]) {
    let name = adapter.queues[queue as usize].as_slice();
    match (adapter.peer, adapter.replicate) {
        (Peer::RedisLists, _) => request(out, [b"LPUSH", name, body]),
        (Peer::RedisStreams, _) => request(out, [b"XADD", name, b"*", b"b", body]),
        (_, replicas) => {
            // ADDJOB with its queue, body and timeout, then `REPLICATE n` if requested, then the job options.
            length(out, b'*', 4 + 2 * usize::from(replicas.is_some()) + adapter.job_options.len());
            [b"ADDJOB", name, body, b"0"].into_iter().for_each(|text| word(out, text));
            if let Some(replicas) = replicas {
                word(out, b"REPLICATE");
                word(out, replicas.to_string().as_bytes());
            }
            adapter.job_options.next_job(|text| word(out, text));
        }
    }
}

/// Writes a request that fetches up to `jobs` jobs without blocking.
pub(super) fn get(adapter: &Adapter, out: &mut Vec<u8>, queue: u32, jobs: u32) {
    let name = adapter.queues[queue as usize].as_slice();
    match adapter.peer {
        Peer::RedisLists => move_one(adapter, out, queue),
        Peer::RedisStreams => {
            let count = jobs.to_string();
            let count = count.as_bytes();
            request(out, [b"XREADGROUP", b"GROUP", GROUP, GROUP, b"COUNT", count, b"STREAMS", name, b">"]);
        }
        _ if jobs == 1 => request(out, [b"GETJOB", b"NOHANG", b"FROM", name]),
        _ => {
            let count = jobs.to_string();
            request(out, [b"GETJOB", b"NOHANG", b"COUNT", count.as_bytes(), b"FROM", name]);
        }
    }
}

fn move_one(adapter: &Adapter, out: &mut Vec<u8>, queue: u32) {
    let (name, taken) = (&adapter.queues[queue as usize], &adapter.taken[queue as usize]);
    request(out, [b"LMOVE", name, taken, b"RIGHT", b"LEFT"]);
}

pub(super) fn ack(adapter: &Adapter, out: &mut Vec<u8>, queue: u32, ids: &[&[u8]]) {
    let name = adapter.queues[queue as usize].as_slice();
    match adapter.peer {
        Peer::RedisLists => {
            // A job in a list has no ID, so its body serves as one. If all bodies are equal, they are not
            // kept.
            let body = if adapter.needs_ids() { ids[0] } else { adapter.bodies.of(0) };
            request(out, [b"LREM", adapter.taken[queue as usize].as_slice(), b"-1", body]);
        }
        Peer::RedisStreams => {
            words(out, &[b"XACK", name, GROUP], ids);
            words(out, &[b"XDEL", name], ids);
        }
        Peer::Null => {
            length(out, b'*', 1 + ids.len());
            word(out, b"ACKJOB");
            ids.iter().for_each(|_| word(out, NO_ID));
        }
        _ => words(out, &[b"ACKJOB"], ids),
    }
}

/// Writes a request that blocks until it can fetch one job.
pub(super) fn wait(adapter: &Adapter, out: &mut Vec<u8>, queue: u32) {
    let name = adapter.queues[queue as usize].as_slice();
    match adapter.peer {
        Peer::RedisLists => {
            request(out, [b"BLMOVE", name, &adapter.taken[queue as usize], b"RIGHT", b"LEFT", b"0"]);
        }
        Peer::RedisStreams => {
            let head = [b"XREADGROUP".as_slice(), b"GROUP", GROUP, GROUP, b"COUNT", b"1", b"BLOCK", b"0"];
            words(out, &head, &[b"STREAMS", name, b">"]);
        }
        _ => request(out, [b"GETJOB", b"FROM", name]),
    }
}

/// Writes a request for the queue's length, if the peer has one. Returns the number of requests written.
pub(super) fn len(adapter: &Adapter, out: &mut Vec<u8>, queue: u32) -> usize {
    let name = adapter.queues[queue as usize].as_slice();
    match adapter.peer {
        Peer::Disque | Peer::Fifo => request(out, [b"QLEN", name]),
        Peer::RedisLists => request(out, [b"LLEN", name]),
        Peer::RedisStreams => request(out, [b"XLEN", name]),
        _ => return 0,
    }
    1
}

/// Writes the requests that create a Redis stream and its consumer group. Returns the number of requests
/// written.
pub(super) fn create(adapter: &Adapter, out: &mut Vec<u8>, queue: u32) -> usize {
    if adapter.peer != Peer::RedisStreams {
        return 0;
    }
    // Delete first, since a leftover stream may already have the group.
    let removals = remove(adapter, out, queue);
    request(out, [b"XGROUP", b"CREATE", &adapter.queues[queue as usize], GROUP, b"$", b"MKSTREAM"]);
    removals + 1
}

/// Writes a request that deletes what a run leaves in Redis. Returns the number of requests written.
pub(super) fn remove(adapter: &Adapter, out: &mut Vec<u8>, queue: u32) -> usize {
    match adapter.peer {
        Peer::RedisLists => request(out, [b"DEL", adapter.taken[queue as usize].as_slice()]),
        Peer::RedisStreams => request(out, [b"DEL", adapter.queues[queue as usize].as_slice()]),
        _ => return 0,
    }
    1
}

/// Writes a request with these arguments.
pub(in super::super) fn request<const N: usize>(out: &mut Vec<u8>, words: [&[u8]; N]) {
    length(out, b'*', N);
    words.iter().for_each(|text| word(out, text));
}

/// Writes a request whose arguments are `head` followed by `rest`.
fn words(out: &mut Vec<u8>, head: &[&[u8]], rest: &[&[u8]]) {
    length(out, b'*', head.len() + rest.len());
    head.iter().chain(rest).for_each(|text| word(out, text));
}

/// Writes one argument as a bulk string.
pub(in super::super) fn word(out: &mut Vec<u8>, text: &[u8]) {
    length(out, b'$', text.len());
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

/// Writes a RESP header such as `$100`. Short lengths are formatted by hand, since `fmt` would take half the cost
/// of a request.
pub(in super::super) fn length(out: &mut Vec<u8>, kind: u8, length: usize) {
    let digit = |number: usize| b'0' + number as u8;
    match length {
        0..=9 => out.extend_from_slice(&[kind, digit(length), b'\r', b'\n']),
        10..=99 => out.extend_from_slice(&[kind, digit(length / 10), digit(length % 10), b'\r', b'\n']),
        100..=999 => out.extend_from_slice(&[
            kind,
            digit(length / 100),
            digit(length / 10 % 10),
            digit(length % 10),
            b'\r',
            b'\n',
        ]),
        _ => write!(out, "{}{length}\r\n", char::from(kind)).expect("memory takes all that is written"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_framed_with_their_lengths() {
        let mut out = Vec::new();
        request(&mut out, [b"A".as_slice(), &[b'x'; 10], &[b'y'; 100], b""]);
        let expected = format!(
            "*4\r\n$1\r\nA\r\n$10\r\n{}\r\n$100\r\n{}\r\n$0\r\n\r\n",
            "x".repeat(10),
            "y".repeat(100)
        );
        assert_eq!(String::from_utf8(out), Ok(expected));
    }
}
