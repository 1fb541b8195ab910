//! Reads requests, within a budget per iteration, so that nobody waits for one client's flood.
//!
//! The event loop calls [`Connections::begin_reading`], then [`Connections::next_input`] and [`Connections::keep_rest`] around
//! each run of requests, and at last [`Connections::end_reading`].

use super::client::{Closing, InputState};
use super::limits::STRANGER_HOLDS;
use super::{Action, Connections, READ_BUFFER};
use crate::admin::Traffic;
use crate::engine::{ClientId, Effort};
use crate::net::socket::stream::ReadEnd;
use crate::resp::RequestReader;
use crate::types::limits::MAX_QUERY_BUFFER;

/// Bytes of one large argument that are read in one turn.
const LARGE_READ: usize = 1024 * 1024;
/// How much is read of a client whose requests are large: about what precedes the large argument, which is then read
/// to where it stays. What is read here has to be copied there.
const HEAD_READ: usize = 2 * 1024;
/// How much of one client's input is run in one turn.
const BUDGET_BYTES: usize = 64 * 1024;
/// What any request counts against [`Effort::BUDGET`], so that 512 of them fit.
const REQUEST_EFFORT: usize = 4;
/// How much output one client may produce in one turn; its limits are looked at when the turn ends.
const BUDGET_OUTPUT: usize = 1024 * 1024;

/// How many jobs one client may be adding at a time.
const MOST_AWAITED: usize = 1024;

/// What one client may still do in this iteration.
pub(in crate::net) struct Budget {
    bytes: usize,
    effort: usize,
    /// The length at which its output has had its share.
    output: usize,
}

impl Budget {
    /// Counts a request that has taken the engine so much effort.
    #[inline]
    pub(in crate::net) fn charge(&mut self, effort: usize) {
        self.effort = self.effort.saturating_sub(effort.wrapping_add(REQUEST_EFFORT));
    }
}

/// What became of a piece of input.
pub(in crate::net) enum Ran {
    /// All requests in it were run; from `at` on, `keep` bytes are the beginning of one.
    NeedMore { at: usize, keep: usize },
    /// The client must not run more now; it goes on at `at`.
    Held { at: usize },
}

/// Where the bytes are that run next.
#[derive(Clone, Copy)]
enum Origin {
    /// In the client's buffer, since an earlier iteration.
    Backlog,
    /// In the client's buffer or in a large argument, to which a read has just added.
    Appended { was_large: bool },
    /// So many are in the shared buffer, from where they run without a copy.
    Scratch(usize),
}

/// A connection while it is read. Its requests borrow from the buffers, so these are taken out of it.
pub(in crate::net) struct Reading {
    slot: u32,
    reader: RequestReader,
    input: Vec<u8>,
    scratch: Box<[u8]>,
    budget: Budget,
    /// Set while there are bytes that have not been run.
    origin: Option<Origin>,
    is_held: bool,
}

impl Connections {
    /// Takes the readiness of a client's socket.
    pub(in crate::net) fn take_event(&mut self, slot: u32, event: &mio::event::Event) -> Action {
        let Some(client) = self.get_mut(slot) else { return Action::Wait };
        if client.is_draining() {
            return self.drain(slot);
        }
        let is_readable = event.is_readable() || event.is_read_closed() || event.is_error();
        client.readable |= is_readable;
        // A read that drains the socket stops before it would see the end of file.
        client.read_closed |= event.is_read_closed();
        // One that is resumed gets its budget then.
        let action = if is_readable && !client.resuming { Action::Serve } else { Action::Wait };
        if event.is_writable() && (!client.output.is_empty() || client.stream.has_unsent()) {
            self.mark_dirty(slot);
        }
        action
    }

    /// The clients that have input left from the previous iteration. Each must be passed to [`Connections::resume`].
    pub(in crate::net) fn take_resumed(&mut self) -> Vec<u32> {
        // TLS may hold bytes that their sockets will not report again.
        for slot in self.tls.as_ref().map(|tls| tls.take_unread()).unwrap_or_default() {
            if let Some(client) = self.get_mut(slot) {
                client.readable = true;
                self.mark_resume(slot);
            }
        }
        std::mem::take(&mut self.resume)
    }

    pub(in crate::net) fn resume(&mut self, slot: u32) -> Action {
        let Some(client) = self.get_mut(slot) else { return Action::Wait };
        client.resuming = false;
        Action::Serve
    }

    #[inline]
    pub(in crate::net) fn begin_reading(&mut self, slot: u32) -> Reading {
        let scratch = std::mem::take(&mut self.scratch);
        let client = self.acting(slot);
        if !client.is_blocked() {
            client.input_state = InputState::Ready;
        }
        Reading {
            slot,
            origin: (!client.input.is_empty()).then_some(Origin::Backlog),
            reader: std::mem::take(&mut client.reader),
            input: std::mem::take(&mut client.input),
            scratch,
            budget: Budget {
                bytes: BUDGET_BYTES,
                effort: Effort::BUDGET,
                output: client.output.len() + BUDGET_OUTPUT,
            },
            is_held: false,
        }
    }

    /// The next bytes to run, with their parser and the budget. `None` if the client is drained, held or over its budget.
    #[inline]
    pub(in crate::net) fn next_input<'a>(
        &mut self,
        reading: &'a mut Reading,
        traffic: &mut Traffic,
    ) -> Option<(&'a [u8], &'a mut RequestReader, &'a mut Budget)> {
        while reading.origin.is_none()
            && !reading.is_held
            && self.acting(reading.slot).readable
            && reading.budget.bytes > 0
        {
            reading.origin = self.read(reading, traffic);
        }
        let bytes = match reading.origin? {
            Origin::Scratch(len) => &reading.scratch[..len],
            Origin::Backlog | Origin::Appended { .. } => &reading.input[..],
        };
        Some((bytes, &mut reading.reader, &mut reading.budget))
    }

    /// Reads from the socket once.
    fn read(&mut self, reading: &mut Reading, traffic: &mut Traffic) -> Option<Origin> {
        let now = self.now;
        let client = self.acting(reading.slot);
        let result = match reading.reader.large() {
            Some(large) => {
                client.read_large(large.bytes, large.room.min(LARGE_READ)).map(|read| (read, true))
            }
            None => {
                let room = if client.brings_large { HEAD_READ } else { reading.scratch.len() };
                client.read(&mut reading.scratch[..room]).map(|read| (read, false))
            }
        };
        let ((n, end), was_large) = match result {
            Ok(read) => read,
            Err(error) => {
                tracing::debug!(%error, peer = client.about.peer, "Reading from client");
                client.readable = false;
                client.note_error(&error);
                self.close(reading.slot, Closing::Now);
                reading.is_held = true;
                return None;
            }
        };
        client.readable = end == ReadEnd::More;
        client.read_closed |= end == ReadEnd::Eof;
        client.last_interaction = now;
        reading.budget.bytes = reading.budget.bytes.saturating_sub(n);
        traffic.count_input(n);
        if n == 0 {
            return None;
        }
        if client.output.is_empty() {
            client.handed.arrived();
        }
        if !was_large {
            if reading.input.is_empty() {
                return Some(Origin::Scratch(n));
            }
            reading.input.extend_from_slice(&reading.scratch[..n]);
        }
        Some(Origin::Appended { was_large })
    }

    /// Whether the client may run the request that `rest` begins with.
    #[inline]
    pub(in crate::net) fn may_run(
        &mut self,
        slot: u32,
        budget: &Budget,
        reader: &RequestReader,
        rest: &[u8],
    ) -> bool {
        let Some(client) = self.get_mut(slot) else { return false };
        let has_budget = budget.effort > 0 && client.output.len() < budget.output;
        if !has_budget || client.is_blocked() || client.closing != Closing::No {
            return false;
        }
        // Only more ADDJOBs may run while earlier ones wait for their replicas.
        if client.awaiting.is_empty() || rest.is_empty() {
            return true;
        }
        let may_run = (reader.has_begun() || begins_addjob(rest)) && client.awaiting.len() < MOST_AWAITED;
        if !may_run {
            client.input_state = InputState::BehindReplies;
        }
        may_run
    }

    /// Keeps what has not been run of the bytes of [`Connections::next_input`].
    #[inline]
    pub(in crate::net) fn keep_rest(&mut self, reading: &mut Reading, ran: Ran) {
        let Reading { slot, reader, input, scratch, origin, is_held, .. } = reading;
        let (at, keep) = match ran {
            Ran::NeedMore { at, keep } => (at, Some(keep)),
            Ran::Held { at } => (at, None),
        };
        *is_held = keep.is_none();
        let origin = origin.take();
        if let Some(Origin::Scratch(len)) = origin {
            input.extend_from_slice(&scratch[at..keep.map_or(len, |keep| at + keep)]);
            self.acting(*slot).brings_large = reader.is_in_large();
            return;
        }
        input.drain(..at);
        input.truncate(keep.unwrap_or(input.len()));
        if let Some(Origin::Appended { was_large }) = origin {
            *is_held = *is_held || self.is_over_query_limit(*slot, reader, input);
            self.acting(*slot).brings_large = was_large || reader.is_in_large();
        }
    }

    /// Gives the buffers back. Returns the requests that the client has withdrawn by closing its side.
    #[inline]
    #[must_use]
    pub(in crate::net) fn end_reading(&mut self, reading: Reading) -> Vec<ClientId> {
        let Reading { slot, reader, input, scratch, is_held, .. } = reading;
        self.scratch = scratch;
        let client = self.acting(slot);
        client.reader = reader;
        client.input = if input.is_empty() && input.capacity() > READ_BUFFER { Vec::new() } else { input };
        if !client.input.is_empty() || client.reader.is_in_large() || client.counted > 0 {
            self.count_held(slot);
        }
        let client = self.acting(slot);
        let pending = client.readable || is_held;
        match client.input_state {
            _ if client.closing != Closing::No => {}
            InputState::Blocked if client.read_closed => {
                // What it was answered before still reaches it.
                self.close(slot, Closing::AfterReply);
                return self.withdraw(slot);
            }
            // The reply, or the end of the pause, resumes it.
            InputState::Blocked | InputState::BehindReplies | InputState::Paused => {}
            InputState::Ready if pending => self.mark_resume(slot),
            InputState::Ready if client.read_closed && client.awaiting.is_empty() => {
                self.close(slot, Closing::AfterReply)
            }
            InputState::Ready => {}
        }
        Vec::new()
    }

    /// One client must not fill the memory with a request that never ends.
    fn is_over_query_limit(&mut self, slot: u32, reader: &RequestReader, input: &[u8]) -> bool {
        let limit = if self.is_anonymous(slot) { STRANGER_HOLDS } else { MAX_QUERY_BUFFER };
        let over = input.len() + reader.held_bytes() > limit;
        if over {
            let peer = &self.acting(slot).about.peer;
            tracing::warn!(peer, limit, "Closing client that reached max query buffer length");
            self.close(slot, Closing::Now);
        }
        over
    }
}

/// Whether a request begins like ADDJOB by its own name. Too little of it counts as no.
fn begins_addjob(bytes: &[u8]) -> bool {
    fn line(bytes: &[u8], sign: u8) -> Option<&[u8]> {
        let bytes = bytes.strip_prefix(&[sign])?;
        let end = bytes.iter().take(8).position(|byte| *byte == b'\n')?;
        Some(&bytes[end + 1..])
    }
    let name = line(bytes, b'*').and_then(|rest| line(rest, b'$'));
    name.and_then(|name| name.first_chunk::<8>()).is_some_and(|name| name.eq_ignore_ascii_case(b"ADDJOB\r\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_a_job_is_told_by_the_first_bytes() {
        assert!(begins_addjob(b"*4\r\n$6\r\nADDJOB\r\n$1\r\nq"));
        assert!(begins_addjob(b"*12\r\n$6\r\naddJob\r\n"));
        for other in
            ["", "*4\r\n$6\r\nADDJO", "*4\r\n$7\r\nADDJOBS\r\n", "ADDJOB q b 0\r\n", "*1\r\n$4\r\nPING\r\n"]
        {
            assert!(!begins_addjob(other.as_bytes()), "{other}");
        }
    }
}
