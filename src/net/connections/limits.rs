//! The limits that keep one client from harming the others: memory, output and idle limits, and the errors for
//! protected mode and for other protocols.
//!
//! `held` is the memory that all connections use, and `budget` is its limit, `maxmemory-clients`. A client is
//! *anonymous* until it has logged in, if a login is required. In log lines, `unsaid` is the number of similar lines
//! that were suppressed.

use std::cmp::Reverse;
use std::io::Write as _;
use std::path::Path;

use super::client::Closing;
use super::{Action, Connections};
use crate::config::Configuration;
use crate::disk::memory_limit;
use crate::net::log_limit::LogTopic;
use crate::net::socket::stream::Stream;
use crate::resp::{ProtocolError, RequestReader};
use crate::types::{Millis, UnixMillis};

/// The input and output limit of a client that has not logged in. A request with a long password fits several
/// times.
pub(super) const ANONYMOUS_BUFFER_LIMIT: usize = 64 * 1024;

/// How often idle clients and soft limits are checked, if either is configured.
const IDLE_CHECK: Millis = Millis(1000);

/// How long an idle client keeps its empty buffers for the next request.
const KEEP_EMPTY_BUFFERS: Millis = Millis(100);

/// The error for remote clients in protected mode.
const DENIED: &[u8] = b"-DENIED This server takes clients of its own machine only, since it has no password and listens \
    on all addresses. On that machine, set one of: requirepass, a long random password; bind, specific addresses instead of \
    a wildcard such as 0.0.0.0; protected-mode no, if nobody else can reach the port\r\n";

/// The error for remote clients while `aclfile` defines no user.
const NO_USERS: &[u8] = b"-DENIED This server takes clients of its own machine only, since its aclfile defines no user. \
    On that machine, add a user with ACL SETUSER, or set protected-mode no if nobody else can reach the port\r\n";

/// Returns `maxmemory-clients` in bytes, or `u64::MAX` if there is no limit.
pub(in crate::net) fn client_budget(config: &Configuration) -> u64 {
    // The amount to which a percentage refers.
    let whole = || match config.maxmemory.0 {
        0 => memory_limit(Path::new("/")).map_or(u64::MAX, |limit| limit.bytes),
        maxmemory => maxmemory,
    };
    config.maxmemory_clients.bytes(whole).unwrap_or(u64::MAX)
}

/// The memory of all connections, in bytes.
#[derive(Debug, Default)]
pub(super) struct ClientMemory {
    /// The sum of `Client::counted`.
    pub(super) used: u64,
    /// `maxmemory-clients`.
    pub(super) limit: u64,
}

impl Connections {
    /// Sends a remote client the reason why it is refused, and closes its connection.
    pub(super) fn deny(&mut self, mut stream: Stream, peer: &str) {
        // The socket's buffer is empty, so the write should be complete. If it fails, closing is signal enough.
        let _ = stream.write(if self.access.is_local_only { NO_USERS } else { DENIED });
        if let Some(unsaid) = self.log.due(LogTopic::Denied, self.now) {
            if self.access.is_local_only {
                return tracing::warn!(
                    peer,
                    unsaid,
                    "Refused a client of another machine: aclfile defines no user"
                );
            }
            tracing::warn!(
                peer,
                unsaid,
                "Refused a client of another machine: there is neither a password nor a specific address in bind. Set requirepass, \
                 bind, or protected-mode no"
            );
        }
    }

    /// Applies a new value of `maxmemory-clients`.
    pub(in crate::net) fn set_budget(&mut self, budget: u64) {
        self.memory.limit = budget;
    }

    /// Returns the slots in the order in which to evict them: anonymous clients first, then the largest. Empty if
    /// the connections are within `maxmemory-clients`.
    pub(in crate::net) fn eviction_order(&mut self) -> Vec<u32> {
        if self.memory.used <= self.memory.limit {
            return Vec::new();
        }
        // Release spare capacity first, so that no connection is closed because of it.
        for slot in self.slots() {
            self.client_mut(slot).output.bytes_mut().shrink_to_fit();
            self.count_held(slot);
        }
        let all = self.iter().filter(|(_, client)| client.counted > 0);
        let mut ranked: Vec<(bool, Reverse<usize>, u32)> =
            all.map(|(slot, client)| (!self.is_anonymous(slot), Reverse(client.counted), slot)).collect();
        ranked.sort_unstable();
        ranked.into_iter().map(|(.., slot)| slot).collect()
    }

    /// Returns [`Action::Close`] for the next slot of [`Connections::eviction_order`] if the limit is still
    /// exceeded.
    pub(in crate::net) fn evict(&mut self, slot: u32) -> Action {
        if self.memory.used <= self.memory.limit {
            return Action::Wait;
        }
        self.log_eviction(slot);
        Action::Close
    }

    /// Recounts the memory use of every connection. Frees the empty buffers of idle ones, which nothing accounts for,
    /// so that they would count as fragmentation against `maxmemory`.
    pub(in crate::net) fn count_all_held(&mut self) {
        let now = self.now;
        for slot in self.slots() {
            let client = self.client_mut(slot);
            if now.since(client.last_interaction) >= KEEP_EMPTY_BUFFERS {
                client.free_empty_buffers();
            }
            self.count_held(slot);
        }
    }

    pub(super) fn log_eviction(&mut self, slot: u32) {
        if let Some(unsaid) = self.log.due(LogTopic::ClientMemory, self.now) {
            let budget = self.memory.limit;
            let client = self.client_mut(slot);
            tracing::warn!(
                peer = %client.details.peer, bytes = client.held_bytes(), limit = budget, unsaid,
                "Client closed: all connections together hold more than maxmemory-clients, and this one most"
            );
        }
    }

    /// Refuses an incomplete request that cannot fit into the budget, and returns whether it did. Eviction would close
    /// the connection, and leave the client in doubt whether the request has run. `keep` is its length so far.
    #[inline]
    pub(in crate::net) fn refuse_if_too_large(
        &mut self,
        slot: u32,
        reader: &mut RequestReader,
        keep: usize,
    ) -> bool {
        // The margin is for the connection's other buffers.
        let limit = usize::try_from(self.memory.limit - self.memory.limit / 64).unwrap_or(usize::MAX);
        let is_refused = keep > 0 && !self.is_anonymous(slot) && reader.abandon_above(limit, keep);
        if is_refused {
            let text = format!(
                "ERR The request exceeds {limit} bytes, and was not run; send less at once, or raise maxmemory-clients"
            );
            self.reject(slot, text.as_bytes());
            self.end_command(slot);
        }
        is_refused
    }

    /// Sends a protocol error and closes the connection. Logs a warning if the client spoke HTTP or TLS.
    pub(in crate::net) fn refuse_protocol_error(&mut self, slot: u32, error: ProtocolError) {
        self.refuse(slot, format!("ERR {error}").as_bytes());
        self.close(slot, Closing::AfterReply);
        let protocol = match error {
            ProtocolError::Http => "HTTP",
            ProtocolError::Tls => "TLS",
            _ => return,
        };
        if let Some(unsaid) = self.log.due(LogTopic::OtherProtocol, self.now) {
            let peer = &self.client_mut(slot).details.peer;
            tracing::warn!(
                %peer, unsaid,
                "Connection closed: it speaks {protocol}, not the protocol of this port. A web page may be trying to \
                 command the server, or a client has the wrong port"
            );
        }
    }

    /// Returns [`Action::Close`] if the client has exceeded its output limits, so that unread replies cannot
    /// exhaust memory.
    pub(super) fn check_output_limit(&mut self, slot: u32, config: &Configuration) -> Action {
        let now = self.now;
        let limit = config.client_output_buffer_limit;
        let hard = if self.is_anonymous(slot) { ANONYMOUS_BUFFER_LIMIT as u64 } else { limit.hard.0 };
        let client = self.client_mut(slot);
        let len = client.output.len() as u64;
        let over_soft = limit.soft.0 > 0 && len >= limit.soft.0;
        client.over_soft_limit = over_soft.then(|| client.over_soft_limit.unwrap_or(now));
        let soft_for = client.over_soft_limit.map_or(Millis(0), |since| now.since(since));
        if (hard > 0 && len >= hard) || soft_for > Millis::from_secs(limit.soft_seconds.0) {
            let peer = &client.details.peer;
            tracing::warn!(
                peer,
                bytes = len,
                "Client scheduled to be closed ASAP for overcoming of output buffer limits."
            );
            return Action::Close;
        }
        Action::Wait
    }

    /// Returns when `timed_out` next has work, or `None` if neither `timeout` nor a soft output limit is set.
    pub(super) fn next_idle_check(&self, config: &Configuration) -> Option<UnixMillis> {
        (config.timeout.0 > 0 || config.client_output_buffer_limit.soft.0 > 0).then_some(self.next_idle_check)
    }

    /// Returns the clients to close because they were idle, or over the soft output limit, for too long.
    pub(in crate::net) fn timed_out(&mut self, config: &Configuration) -> Vec<u32> {
        let (now, limit) = (self.now, Millis::from_secs(config.timeout.0));
        if self.next_idle_check(config).is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.next_idle_check = now + IDLE_CHECK;
        let mut slots = self.slots();
        slots.retain(|slot| {
            let client = self.client_mut(*slot);
            let is_idle = limit.0 > 0 && now.since(client.last_interaction) > limit;
            if is_idle && !client.is_blocked() && !client.is_monitor && !client.is_subscriber() {
                tracing::debug!(peer = client.details.peer, "Closing idle client");
                return true;
            }
            !client.output.is_empty() && self.check_output_limit(*slot, config) == Action::Close
        });
        slots
    }
}
