//! A bare FIFO: it answers ADDJOB, GETJOB and ACKJOB as this server does, and only keeps the bodies in a ring.
//!
//! It has one queue and no IDs, timers or leases, so it shows the least that any server with these commands costs.

use std::collections::VecDeque;
use std::io;

use super::adapter::{NO_ID, length, word};
use super::baseline::Service;

/// The queue: the bytes of all bodies in one ring buffer, and the length of each body.
#[derive(Default)]
pub(super) struct Fifo {
    bodies: VecDeque<u8>,
    lengths: VecDeque<usize>,
}

impl Service for Fifo {
    fn answer(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<usize> {
        let (mut rest, mut words) = (bytes, Vec::new());
        while let Some(after) = request(rest, &mut words)? {
            self.run(&words, out);
            rest = after;
        }
        Ok(bytes.len() - rest.len())
    }
}

impl Fifo {
    fn run(&mut self, words: &[&[u8]], out: &mut Vec<u8>) {
        match words {
            [b"ADDJOB", _, body, ..] => {
                self.bodies.extend(*body);
                self.lengths.push_back(body.len());
                [b"+", NO_ID, b"\r\n"].iter().for_each(|part| out.extend_from_slice(part));
            }
            [b"GETJOB", b"NOHANG", b"FROM", queue] => self.get(queue, 1, out),
            [b"GETJOB", b"NOHANG", b"COUNT", count, b"FROM", queue] if let Some(count) = number(count) => {
                self.get(queue, count, out)
            }
            [b"ACKJOB", ids @ ..] => length(out, b':', ids.len()),
            [b"QLEN", _] => length(out, b':', self.lengths.len()),
            [b"PING"] => out.extend_from_slice(b"+PONG\r\n"),
            _ => out.extend_from_slice(b"-ERR the bare FIFO does not know this command\r\n"),
        }
    }

    /// Removes up to `count` jobs, and writes them as a GETJOB reply: the queue, ID and body of each.
    fn get(&mut self, queue: &[u8], count: usize, out: &mut Vec<u8>) {
        let count = count.min(self.lengths.len());
        if count == 0 {
            return out.extend_from_slice(b"*-1\r\n");
        }
        length(out, b'*', count);
        for len in self.lengths.drain(..count) {
            length(out, b'*', 3);
            word(out, queue);
            word(out, NO_ID);
            length(out, b'$', len);
            // A body may wrap around the end of the ring.
            let (front, back) = self.bodies.as_slices();
            let in_front = len.min(front.len());
            out.extend_from_slice(&front[..in_front]);
            out.extend_from_slice(&back[..len - in_front]);
            out.extend_from_slice(b"\r\n");
            self.bodies.drain(..len);
        }
    }
}

/// Splits the first request into `words`, and returns what follows it; `None` if it is incomplete.
fn request<'a>(bytes: &'a [u8], words: &mut Vec<&'a [u8]>) -> io::Result<Option<&'a [u8]>> {
    words.clear();
    let Some((count, mut rest)) = header(bytes, b'*')? else { return Ok(None) };
    for _ in 0..count {
        let Some((len, text)) = header(rest, b'$')? else { return Ok(None) };
        let Some(after) = text.get(len + 2..) else { return Ok(None) };
        words.push(&text[..len]);
        rest = after;
    }
    Ok(Some(rest))
}

/// Parses a header line such as `$100`. Returns its number and the bytes after the line, or `None` if it is
/// incomplete.
fn header(bytes: &[u8], kind: u8) -> io::Result<Option<(usize, &[u8])>> {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    match &bytes[..end] {
        [first, digits @ .., b'\r'] if *first == kind => {
            number(digits).map(|len| Some((len, &bytes[end + 1..])))
        }
        _ => None,
    }
    .ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Parses one to nine decimal digits.
fn number(digits: &[u8]) -> Option<usize> {
    let add = |sum: usize, digit: &u8| digit.is_ascii_digit().then(|| sum * 10 + usize::from(digit - b'0'));
    (1..=9).contains(&digits.len()).then(|| digits.iter().try_fold(0, add))?
}

#[cfg(test)]
mod tests {
    use super::super::adapter::request;
    use super::*;

    #[test]
    fn bodies_come_back_in_order_when_the_ring_wraps() {
        let mut fifo = Fifo::default();
        let body = |number: usize| number.to_string().repeat(number % 7 + 1);
        for number in 0..200 {
            let (mut bytes, mut out) = (Vec::new(), Vec::new());
            request(&mut bytes, [b"ADDJOB", b"q", body(number).as_bytes(), b"0"]);
            if number >= 3 {
                request(&mut bytes, [b"GETJOB", b"NOHANG", b"FROM", b"q"]);
            }
            assert_eq!(fifo.answer(&bytes, &mut out).expect("requests"), bytes.len());
            let ends_with_body = |oldest| out.ends_with(format!("\r\n{}\r\n", body(oldest)).as_bytes());
            assert!(number.checked_sub(3).is_none_or(ends_with_body), "{}", out.escape_ascii());
        }
    }

    #[test]
    fn an_incomplete_request_is_left_and_another_protocol_is_refused() {
        let ping = b"*1\r\n$4\r\nPING\r\n";
        for len in 0..ping.len() {
            let bytes = [ping.as_slice(), &ping[..len]].concat();
            assert_eq!(Fifo::default().answer(&bytes, &mut Vec::new()).expect("requests"), ping.len());
        }
        assert!(Fifo::default().answer(b"GET / HTTP/1.1\r\n", &mut Vec::new()).is_err());
    }
}
