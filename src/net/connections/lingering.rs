//! Closes the connections of dismissed clients so that their last replies arrive: a *lingering close*.
//!
//! A producer may have sent more commands than the server has run. Closing a socket with unread input resets the connection,
//! and the kernel drops the replies that it has not sent. The producer would resend jobs that were stored. So the server
//! sends the replies and the end of its stream, and discards the input until the client closes its side.

use std::net::Shutdown;
use std::time::{Duration, Instant};

use super::client::{Closing, OutputState};
use super::{Client, Connections};
use crate::net::socket::stream::ReadEnd;
use crate::types::{Millis, UnixMillis};

/// How long a client has to read its replies.
const LINGER_TIMEOUT: Millis = Millis(2000);
/// How often the connections are checked. They are no longer registered with the poller.
const CHECK_INTERVAL: Millis = Millis(2);
/// How many reads one check discards, so that a fast sender cannot hold up the event loop.
const READS_PER_CHECK: usize = 16;

/// The connections that linger.
#[derive(Debug, Default)]
pub(in crate::net) struct Lingering {
    connections: Vec<Connection>,
    checked_at: UnixMillis,
}

#[derive(Debug)]
struct Connection {
    client: Box<Client>,
    until: UnixMillis,
    /// Whether the client has sent commands that were not run. More may then follow.
    has_unanswered_input: bool,
    is_shut_down: bool,
}

impl Connection {
    /// Writes output and discards input. Returns whether the socket must stay open.
    fn must_linger(&mut self, scratch: &mut [u8]) -> bool {
        let client = &mut self.client;
        if client.flush().is_err() {
            return false;
        }
        let mut end = ReadEnd::More;
        for _ in 0..READS_PER_CHECK {
            let Ok(read) = client.read(scratch) else { return false };
            self.has_unanswered_input |= read.0 > 0;
            end = read.1;
            if end != ReadEnd::More {
                break;
            }
        }
        // A reply that waits for a spilled body is never completed.
        if client.stream.has_unsent() || !client.output.is_empty() && client.output.next_spilled().is_none() {
            return true;
        }
        let has_arrived = || !client.stream.send_state().is_ok_and(|state| state.unacknowledged > 0);
        if end == ReadEnd::Eof || !self.has_unanswered_input && has_arrived() {
            return false;
        }
        std::mem::replace(&mut self.is_shut_down, true) || client.stream.shutdown(Shutdown::Write).is_ok()
    }
}

impl Lingering {
    /// Takes over a connection that is being closed, or drops it if no reply can get lost.
    pub(super) fn add(&mut self, client: Box<Client>, now: UnixMillis, scratch: &mut [u8]) {
        // Output that still waits for the disk must not be sent.
        let may_write = matches!(client.output_state, OutputState::Open) && client.closing != Closing::Now;
        if !may_write || client.is_relayed() || client.is_monitor {
            return;
        }
        let (until, has_unanswered_input) = (now + LINGER_TIMEOUT, !client.input.is_empty());
        let mut connection = Connection { client, until, has_unanswered_input, is_shut_down: false };
        if connection.must_linger(scratch) {
            self.connections.push(connection);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        (!self.connections.is_empty()).then(|| self.checked_at + CHECK_INTERVAL)
    }

    /// Blocks until all connections are closed, or for `timeout`. Call this when the event loop has ended.
    pub(in crate::net) fn finish(mut self, timeout: Duration) {
        let (until, mut scratch) = (Instant::now() + timeout, vec![0; 64 * 1024]);
        while !self.connections.is_empty() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(CHECK_INTERVAL.0));
            self.connections.retain_mut(|connection| connection.must_linger(&mut scratch));
        }
    }
}

impl Connections {
    /// Continues the lingering connections, if that is due.
    #[inline]
    pub(in crate::net) fn continue_lingering(&mut self) {
        let (now, scratch) = (self.now, &mut self.scratch);
        if self.lingering.next_deadline().is_some_and(|at| at <= now) {
            self.lingering.checked_at = now;
            self.lingering
                .connections
                .retain_mut(|connection| now < connection.until && connection.must_linger(scratch));
        }
    }

    /// Closes the listeners and all connections, and returns those that linger.
    pub(in crate::net) fn close_all(mut self) -> Lingering {
        self.listeners.close();
        for client in self.clients.into_clients() {
            self.lingering.add(client, self.now, &mut self.scratch);
        }
        self.lingering
    }
}
