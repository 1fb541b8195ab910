//! Reading what a client sent and running it: so much in one turn, that nobody waits for one client's flood.

use super::client::{Closing, InputState};
use super::limits::STRANGER_HOLDS;
use crate::command::internal::{CommandSpec, resolve};
use crate::engine::Effort;
use crate::net::server::{READ_BUFFER, Server};
use crate::net::socket::stream::ReadEnd;
use crate::resp::{Next, RequestReader};
use crate::types::Args;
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

/// What one client may still do in this turn.
struct Budget {
    bytes: usize,
    effort: usize,
    /// The length at which its output has had its share.
    output: usize,
}

/// What became of a piece of input.
enum Ran {
    /// All requests in it were run; from `at` on, `keep` bytes are the beginning of one.
    NeedMore { at: usize, keep: usize },
    /// The client must not run more now; it goes on at `at`.
    Held { at: usize },
}

impl Server {
    /// Runs what a client sent, and reads more, until it is drained, held or over its budget.
    pub(in crate::net) fn serve(&mut self, slot: u32) {
        if !self.go_on_executing(slot) {
            return;
        }
        let client = self.connections.acting(slot);
        if !client.is_blocked() {
            client.input_state = InputState::Ready;
        }
        let mut scratch = std::mem::take(&mut self.scratch);
        let client = self.connections.acting(slot);
        let mut reader = std::mem::take(&mut client.reader);
        let mut input = std::mem::take(&mut client.input);
        let output = client.output.len() + BUDGET_OUTPUT;
        let mut budget = Budget { bytes: BUDGET_BYTES, effort: Effort::BUDGET, output };
        let mut held = !input.is_empty() && self.run_pending(slot, &mut reader, &mut input, &mut budget);
        while !held && self.connections.acting(slot).readable && budget.bytes > 0 {
            held = self.read_more(slot, &mut reader, &mut input, &mut scratch, &mut budget);
        }
        self.scratch = scratch;
        let client = self.connections.acting(slot);
        client.reader = reader;
        if input.is_empty() && input.capacity() > READ_BUFFER {
            input = Vec::new();
        }
        client.input = input;
        if !client.input.is_empty() || client.reader.is_in_large() || client.counted > 0 {
            self.connections.count_held(slot);
        }
        self.after_serving(slot, held);
    }

    /// Decides whether the client goes on in the next turn, and whether its end of file is the end.
    fn after_serving(&mut self, slot: u32, held: bool) {
        let client = self.connections.acting(slot);
        let pending = client.readable || held;
        if client.input_state == InputState::BehindReplies {
            // The answers that are awaited set it going again.
            return;
        }
        if client.closing != Closing::No {
            return;
        }
        if client.read_closed && client.is_blocked() {
            // What it was answered before still reaches it.
            {
                let asked = self.connections.withdraw(slot);
                self.cancel(asked)
            };
            return self.connections.close(slot, Closing::AfterReply);
        }
        if client.input_state != InputState::Ready {
            return;
        }
        if client.read_closed && !pending && client.awaiting.is_empty() {
            self.connections.close(slot, Closing::AfterReply);
        } else if pending {
            self.connections.mark_resume(slot);
        }
    }

    /// Runs the requests that were held back. True if the client is held again.
    fn run_pending(
        &mut self,
        slot: u32,
        reader: &mut RequestReader,
        input: &mut Vec<u8>,
        budget: &mut Budget,
    ) -> bool {
        match self.run_requests(slot, reader, input, budget) {
            Ran::NeedMore { at, keep } => {
                input.drain(..at);
                input.truncate(keep);
                false
            }
            Ran::Held { at } => {
                input.drain(..at);
                true
            }
        }
    }

    /// Reads once and runs what has come. True if the client is held.
    fn read_more(
        &mut self,
        slot: u32,
        reader: &mut RequestReader,
        input: &mut Vec<u8>,
        scratch: &mut [u8],
        budget: &mut Budget,
    ) -> bool {
        let client = self.connections.acting(slot);
        let result = match reader.large() {
            Some(large) => {
                client.read_large(large.bytes, large.room.min(LARGE_READ)).map(|read| (read, true))
            }
            None => {
                let room = if client.brings_large { HEAD_READ } else { scratch.len() };
                client.read(&mut scratch[..room]).map(|read| (read, false))
            }
        };
        let ((n, end), was_large) = match result {
            Ok(read) => read,
            Err(error) => {
                tracing::debug!(%error, peer = client.about.peer, "Reading from client");
                client.readable = false;
                client.note_error(&error);
                self.connections.close(slot, Closing::Now);
                return true;
            }
        };
        client.readable = end == ReadEnd::More;
        client.read_closed |= end == ReadEnd::Eof;
        client.last_interaction = self.reactor.now();
        budget.bytes = budget.bytes.saturating_sub(n);
        self.telemetry.traffic().count_input(n);
        if n == 0 {
            return false;
        }
        if client.output.is_empty() {
            client.handed.arrived();
        }
        if was_large || !input.is_empty() {
            if !was_large {
                input.extend_from_slice(&scratch[..n]);
            }
            let held = self.run_pending(slot, reader, input, budget)
                || self.is_over_query_limit(slot, reader, input);
            self.connections.acting(slot).brings_large = was_large || reader.is_in_large();
            return held;
        }
        let ran = self.run_requests(slot, reader, &scratch[..n], budget);
        self.connections.acting(slot).brings_large = reader.is_in_large();
        match ran {
            Ran::NeedMore { at, keep } => {
                input.extend_from_slice(&scratch[at..at + keep]);
                false
            }
            Ran::Held { at } => {
                input.extend_from_slice(&scratch[at..n]);
                true
            }
        }
    }

    /// One client must not fill the memory with a request that never ends.
    fn is_over_query_limit(&mut self, slot: u32, reader: &RequestReader, input: &[u8]) -> bool {
        let limit = if self.connections.is_anonymous(slot) { STRANGER_HOLDS } else { MAX_QUERY_BUFFER };
        let over = input.len() + reader.held_bytes() > limit;
        if over {
            let peer = &self.connections.acting(slot).about.peer;
            tracing::warn!(peer, limit, "Closing client that reached max query buffer length");
            self.connections.close(slot, Closing::Now);
        }
        over
    }

    /// Runs the requests in `buffer` one after the other.
    fn run_requests(
        &mut self,
        slot: u32,
        reader: &mut RequestReader,
        buffer: &[u8],
        budget: &mut Budget,
    ) -> Ran {
        let mut at = 0;
        loop {
            if budget.effort == 0 || !self.may_run(slot, budget) {
                return Ran::Held { at };
            }
            let rest = &buffer[at..];
            if !rest.is_empty() && self.must_wait(slot, reader, rest) {
                return Ran::Held { at };
            }
            match reader.next(rest) {
                Ok(Next::Request { .. })
                    if (self.paused_until.is_some() || self.storage.throttles() || self.is_starting())
                        && self.waits(slot, &reader.args(rest)) =>
                {
                    return Ran::Held { at };
                }
                Ok(Next::Request { end }) => {
                    let before = self.engine.effort();
                    self.execute(slot, reader.args(rest));
                    reader.finish();
                    at += end;
                    let cost = self.engine.effort().since(before).wrapping_add(REQUEST_EFFORT);
                    budget.effort = budget.effort.saturating_sub(cost);
                }
                Ok(Next::NeedMore { keep }) => return Ran::NeedMore { at, keep },
                Err(error) => {
                    self.refuse_garbage(slot, error);
                    return Ran::Held { at: buffer.len() };
                }
            }
        }
    }

    fn may_run(&self, slot: u32, budget: &Budget) -> bool {
        let Some(client) = self.connections.get(slot) else { return false };
        let has_room = client.output.len() < budget.output;
        // A client that is blocked may have an EXEC to go on with.
        !client.is_blocked() && has_room && client.closing == Closing::No && self.reactor.ending().is_none()
    }

    /// Whether the next request must wait until the pause of all clients is over, bodies have moved to disk, or the
    /// start barrier has opened.
    #[cold]
    fn waits(&mut self, slot: u32, args: &Args<'_>) -> bool {
        let waits = self.is_starting()
            || resolve(self.security.commands(), args).is_ok_and(if self.paused_until.is_some() {
                CommandSpec::waits_for_pause
            } else {
                CommandSpec::brings_bodies
            });
        if waits {
            self.connections.acting(slot).input_state = InputState::Paused;
        }
        waits
    }

    /// Whether the next request must not be run before what is awaited is answered: all but those that add more jobs.
    fn must_wait(&mut self, slot: u32, reader: &RequestReader, rest: &[u8]) -> bool {
        let client = self.connections.acting(slot);
        if client.awaiting.is_empty() {
            return false;
        }
        let adds = reader.has_begun() || begins_addjob(rest);
        let waits = !adds || client.awaiting.len() >= MOST_AWAITED;
        if waits {
            client.input_state = InputState::BehindReplies;
        }
        waits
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
