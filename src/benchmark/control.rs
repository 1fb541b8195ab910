//! A blocking RESP connection for the commands before and after the load, sent one at a time or as a pipeline.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use redis_protocol::resp2::decode;
use redis_protocol::resp2::types::OwnedFrame;

use super::adapter::request;
use super::endpoint::{Endpoint, Stream};
use super::fault::Fault;

/// The reply timeout. It is generous because a server may have to prepare 100,000 queues.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// A blocking connection.
pub(super) struct Control {
    stream: Stream,
    buffer: Vec<u8>,
}

impl Control {
    pub(super) fn open(address: &Endpoint) -> Result<Control, Fault> {
        let stream = address.connect()?;
        stream.socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Control { stream, buffer: Vec::new() })
    }

    /// Sends one request and returns its reply.
    pub(super) fn ask<const N: usize>(&mut self, words: [&[u8]; N]) -> Result<OwnedFrame, Fault> {
        let mut bytes = Vec::new();
        request(&mut bytes, words);
        self.send(&bytes)?;
        self.reply()
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        Ok(self.stream.write_all(bytes)?)
    }

    /// Reads the next reply. An error reply is returned as [`Fault::Refused`].
    pub(super) fn reply(&mut self) -> Result<OwnedFrame, Fault> {
        loop {
            match decode::decode(&self.buffer) {
                Ok(Some((OwnedFrame::Error(text), _))) => return Err(Fault::Refused(text)),
                Ok(Some((frame, len))) => {
                    self.buffer.drain(..len);
                    return Ok(frame);
                }
                Ok(None) => {}
                Err(error) => return Err(Fault::Malformed(error.to_string())),
            }
            let mut chunk = [0; 16_384];
            match self.stream.read(&mut chunk)? {
                0 => return Err(Fault::Closed),
                len => self.buffer.extend_from_slice(&chunk[..len]),
            }
        }
    }

    /// Returns a numeric field of INFO, or `None` if the server does not report it.
    pub(super) fn info(&mut self, field: &str) -> Result<Option<u64>, Fault> {
        let text = match self.ask([b"INFO"])? {
            OwnedFrame::BulkString(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            _ => return Ok(None),
        };
        Ok(field_of(&text, field))
    }
}

fn field_of(info: &str, field: &str) -> Option<u64> {
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_info_are_found_by_their_whole_name() {
        let info = "# Clients\r\nblocked_clients_max:9\r\nblocked_clients:3\r\n";
        assert_eq!(field_of(info, "blocked_clients"), Some(3));
        assert_eq!(field_of(info, "blocked"), None);
    }
}
