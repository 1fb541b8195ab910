//! Reads client requests within a budget per event-loop iteration, so that one busy client cannot delay the others.
//!
//! A *large* argument is one that the parser reads directly into a buffer of its own. *Effort* is the engine's measure
//! of the work that requests cause.
//!
//! The event loop calls [`Connections::begin_reading`], then [`Connections::next_input`] and [`Connections::keep_rest`] around
//! each run of requests, and at last [`Connections::end_reading`].

use super::client::{Closing, InputState};
use super::limits::ANONYMOUS_BUFFER_LIMIT;
use super::{Action, Connections, READ_BUFFER};
use crate::admin::Traffic;
use crate::engine::{ClientId, Effort, Engine};
use crate::net::socket::stream::ReadEnd;
use crate::resp::RequestReader;
use crate::types::limits::MAX_QUERY_BUFFER;

/// How many bytes of one large argument are read at a time.
const LARGE_READ: usize = 1024 * 1024;
/// The read size for a client that sends large requests: about the length of what precedes the large argument. The
/// argument is then read directly into its final buffer, whereas any part read here must be copied there.
const HEAD_READ: usize = 2 * 1024;
/// How many bytes are read from one client in one iteration.
const BUDGET_BYTES: usize = 64 * 1024;
/// The base cost of a request against [`Effort::BUDGET`], chosen so that 512 requests fit.
const REQUEST_EFFORT: usize = 4;
/// How much output one client may produce in one iteration. Its output limits are checked when the iteration ends.
const BUDGET_OUTPUT: usize = 1024 * 1024;

/// The maximum length of a client's queue of pipelined ADDJOB replies.
const MAX_PENDING_REPLIES: usize = 1024;

/// What one client may still do in this iteration.
pub(in crate::net) struct Budget {
    bytes: usize,
    effort: usize,
    /// The output length at which the client's budget is used up.
    output: usize,
}

impl Budget {
    /// Charges one request, plus the engine's `effort` for it.
    #[inline]
    pub(in crate::net) fn charge(&mut self, effort: usize) {
        self.effort = self.effort.saturating_sub(effort.wrapping_add(REQUEST_EFFORT));
    }
}

/// The outcome of running the requests in a slice of input.
pub(in crate::net) enum RunOutcome {
    /// All complete requests were run. The `keep` bytes from offset `at` are the start of an incomplete one.
    NeedMore { at: usize, keep: usize },
    /// The client may not run more requests now, and continues later at offset `at`.
    Held { at: usize },
}

/// Where the bytes are that run next.
#[derive(Clone, Copy)]
enum Origin {
    /// In the client's buffer, where an earlier iteration has left them.
    Backlog,
    /// In the client's buffer or in a large argument, to which the latest read has appended.
    Appended { was_large: bool },
    /// This many bytes are in the shared read buffer, and run from there without a copy.
    Scratch(usize),
}

/// The state of reading one connection in one iteration. It owns the connection's input buffers, because the parsed
/// requests borrow from them while the connection is modified.
pub(in crate::net) struct Reading {
    slot: u32,
    reader: RequestReader,
    input: Vec<u8>,
    scratch: Box<[u8]>,
    budget: Budget,
    /// Set while there are bytes that have not been run.
    origin: Option<Origin>,
    /// Whether the client may run no more requests in this iteration.
    is_held: bool,
}

impl Connections {
    /// Records a readiness event of a client's socket, and returns what to do with the client.
    pub(in crate::net) fn take_event(&mut self, slot: u32, event: &mio::event::Event) -> Action {
        let Some(client) = self.get_mut(slot) else { return Action::Wait };
        if client.is_draining() {
            return self.drain(slot);
        }
        let is_readable = event.is_readable() || event.is_read_closed() || event.is_error();
        client.readable |= is_readable;
        // A read that drains the socket stops before it would see the end of file.
        client.read_closed |= event.is_read_closed();
        // A client in the resume list is served when it is resumed, so that it gets only one budget per iteration.
        let action = if is_readable && !client.resuming { Action::Serve } else { Action::Wait };
        if event.is_writable() && (!client.output.is_empty() || client.stream.has_unsent()) {
            self.mark_dirty(slot);
        }
        action
    }

    /// Takes the slots of the clients with input left from the previous iteration. Each must be passed to
    /// [`Connections::resume`].
    pub(in crate::net) fn take_resumed(&mut self) -> Vec<u32> {
        // A TLS stream may have buffered bytes for which its socket reports no further readiness.
        for slot in self.tls.as_ref().map(|tls| tls.take_unread()).unwrap_or_default() {
            if let Some(client) = self.get_mut(slot) {
                client.readable = true;
                self.mark_resume(slot);
            }
        }
        std::mem::take(&mut self.resume)
    }

    /// Clears a client's `resuming` flag, and returns `Action::Serve` if the client still exists.
    pub(in crate::net) fn resume(&mut self, slot: u32) -> Action {
        let Some(client) = self.get_mut(slot) else { return Action::Wait };
        client.resuming = false;
        Action::Serve
    }

    /// Takes the connection's input buffers, and gives it a new budget for this iteration.
    #[inline]
    pub(in crate::net) fn begin_reading(&mut self, slot: u32) -> Reading {
        let scratch = std::mem::take(&mut self.scratch);
        let client = self.client_mut(slot);
        // Other waits are checked again when the next request is about to run.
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

    /// Returns the next bytes to run, with their parser and the budget. Returns `None` if the client is drained,
    /// held or over its budget.
    #[inline]
    pub(in crate::net) fn next_input<'a>(
        &mut self,
        reading: &'a mut Reading,
        engine: &Engine,
        traffic: &mut Traffic,
    ) -> Option<(&'a [u8], &'a mut RequestReader, &'a mut Budget)> {
        while reading.origin.is_none()
            && !reading.is_held
            && self.client_mut(reading.slot).readable
            && reading.budget.bytes > 0
        {
            reading.origin = self.read(reading, engine, traffic);
        }
        let bytes = match reading.origin? {
            Origin::Scratch(len) => &reading.scratch[..len],
            Origin::Backlog | Origin::Appended { .. } => &reading.input[..],
        };
        Some((bytes, &mut reading.reader, &mut reading.budget))
    }

    /// Reads from the socket once. Returns where the new bytes are, or `None` if there are none.
    fn read(&mut self, reading: &mut Reading, engine: &Engine, traffic: &mut Traffic) -> Option<Origin> {
        let now = self.now;
        let client = self.client_mut(reading.slot);
        let result = match reading.reader.large() {
            Some(large) => {
                client.read_large(large.bytes, large.room.min(LARGE_READ)).map(|read| (read, true))
            }
            None => {
                let max_read = if client.sends_large_args { HEAD_READ } else { reading.scratch.len() };
                client.read(&mut reading.scratch[..max_read]).map(|read| (read, false))
            }
        };
        let ((n, end), was_large) = match result {
            Ok(read) => read,
            Err(error) => {
                tracing::debug!(%error, peer = client.details.peer, "Reading from client");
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
        // A client that sends more after all replies were written has received the jobs in them (`unconfirmed.rs`).
        if client.output.is_empty() {
            client.delivered.confirm_all(|job| engine.monitoring().is_leased(job));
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
        if !has_budget || client.awaits_engine() || client.closing != Closing::No {
            return false;
        }
        // Only more ADDJOBs may run while earlier ones wait for their replicas.
        if client.awaiting.is_empty() || rest.is_empty() {
            return true;
        }
        let may_run =
            (reader.has_begun() || begins_addjob(rest)) && client.awaiting.len() < MAX_PENDING_REPLIES;
        if !may_run {
            client.input_state = InputState::BehindReplies;
        }
        may_run
    }

    /// Saves the part of the bytes from [`Connections::next_input`] that has not been run.
    #[inline]
    pub(in crate::net) fn keep_rest(&mut self, reading: &mut Reading, outcome: RunOutcome) {
        let Reading { slot, reader, input, scratch, origin, is_held, .. } = reading;
        let (at, keep) = match outcome {
            RunOutcome::NeedMore { at, keep } => (at, Some(keep)),
            RunOutcome::Held { at } => (at, None),
        };
        *is_held = keep.is_none();
        let origin = origin.take();
        if let Some(Origin::Scratch(len)) = origin {
            input.extend_from_slice(&scratch[at..keep.map_or(len, |keep| at + keep)]);
            self.client_mut(*slot).sends_large_args = reader.is_in_large();
            return;
        }
        input.drain(..at);
        input.truncate(keep.unwrap_or(input.len()));
        if let Some(Origin::Appended { was_large }) = origin {
            *is_held = *is_held || self.is_over_query_limit(*slot, reader, input);
            self.client_mut(*slot).sends_large_args = was_large || reader.is_in_large();
        }
    }

    /// Returns the buffers to the connection and schedules its next step. If a blocked client has closed its side,
    /// returns its pending requests, which the engine must cancel.
    #[inline]
    #[must_use]
    pub(in crate::net) fn end_reading(&mut self, reading: Reading) -> Vec<ClientId> {
        let Reading { slot, reader, input, scratch, is_held, .. } = reading;
        self.scratch = scratch;
        let client = self.client_mut(slot);
        client.reader = reader;
        // Free a buffer that has grown large, once it is empty.
        client.input = if input.is_empty() && input.capacity() > READ_BUFFER { Vec::new() } else { input };
        // Update the memory that counts towards `maxmemory-clients`, unless it was and stays zero.
        if !client.input.is_empty() || client.reader.is_in_large() || client.counted > 0 {
            self.count_held(slot);
        }
        let client = self.client_mut(slot);
        let pending = client.readable || is_held;
        match client.input_state {
            _ if client.closing != Closing::No => {}
            InputState::Blocked if client.read_closed => {
                // Earlier replies are still sent.
                self.close(slot, Closing::AfterReply);
                return self.withdraw(slot);
            }
            // The reply, or the end of the pause, resumes it.
            InputState::Blocked | InputState::BeforeExec | InputState::BehindReplies | InputState::Paused => {
            }
            InputState::Ready if pending => self.mark_resume(slot),
            InputState::Ready if client.read_closed && client.awaiting.is_empty() => {
                self.close(slot, Closing::AfterReply)
            }
            InputState::Ready => {}
        }
        Vec::new()
    }

    /// Closes the client and returns true if its buffered input exceeds the limit, so that an endless request
    /// cannot exhaust memory.
    fn is_over_query_limit(&mut self, slot: u32, reader: &RequestReader, input: &[u8]) -> bool {
        let limit = if self.is_anonymous(slot) { ANONYMOUS_BUFFER_LIMIT } else { MAX_QUERY_BUFFER };
        let over = input.len() + reader.held_bytes() > limit;
        if over {
            let peer = &self.client_mut(slot).details.peer;
            tracing::warn!(peer, limit, "Closing client that reached max query buffer length");
            self.close(slot, Closing::Now);
        }
        over
    }
}

/// Whether `bytes` start with a RESP request whose command name is literally ADDJOB. False if they are too short to
/// tell.
fn begins_addjob(bytes: &[u8]) -> bool {
    /// Skips a short line that begins with `sign`, and returns the bytes after it.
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
    fn addjob_is_recognized_by_its_first_bytes() {
        assert!(begins_addjob(b"*4\r\n$6\r\nADDJOB\r\n$1\r\nq"));
        assert!(begins_addjob(b"*12\r\n$6\r\naddJob\r\n"));
        for other in
            ["", "*4\r\n$6\r\nADDJO", "*4\r\n$7\r\nADDJOBS\r\n", "ADDJOB q b 0\r\n", "*1\r\n$4\r\nPING\r\n"]
        {
            assert!(!begins_addjob(other.as_bytes()), "{other}");
        }
    }
}
