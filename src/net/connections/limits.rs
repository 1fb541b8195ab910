//! What keeps one client from harming the others: limits on memory and idle time, and the refusal of other protocols.

use std::cmp::Reverse;
use std::io::Write as _;
use std::path::Path;

use super::client::Closing;
use super::{Action, Connections};
use crate::config::Configuration;
use crate::net::log_limit::Said;
use crate::net::process::memory_limit;
use crate::net::socket::stream::Stream;
use crate::resp::ProtocolError;
use crate::types::{Millis, UnixMillis};

/// What a connection may hold that has not given the password: a request with a long password fits several times.
pub(super) const STRANGER_HOLDS: usize = 64 * 1024;

/// How often idle clients and soft limits are checked, if either is configured.
const IDLE_CHECK: Millis = Millis(1000);

/// What clients of other machines are told by a server that nobody has opened to them.
const DENIED: &[u8] = b"-DENIED This server takes clients of its own machine only, since it has neither a password nor an \
    address in bind. On that machine, set one of: requirepass, a long random password; bind, the addresses to listen on; \
    protected-mode no, if nobody else can reach the port\r\n";

/// The same while `aclfile` is empty.
const NO_USERS: &[u8] = b"-DENIED This server takes clients of its own machine only, since its aclfile defines no user. \
    On that machine, add a user with ACL SETUSER, or set protected-mode no if nobody else can reach the port\r\n";

/// What `maxmemory-clients` comes to.
pub(in crate::net) fn client_budget(config: &Configuration) -> u64 {
    let whole = || match config.maxmemory.0 {
        0 => memory_limit(Path::new("/")).map_or(u64::MAX, |limit| limit.bytes),
        maxmemory => maxmemory,
    };
    config.maxmemory_clients.bytes(whole).unwrap_or(u64::MAX)
}

impl Connections {
    /// Tells a client of another machine why it is not served.
    pub(super) fn deny(&mut self, mut stream: Stream, peer: &str) {
        // The socket's buffer is empty, so a short write does not happen; if it does, the close says enough.
        let _ = stream.write(if self.is_local_only { NO_USERS } else { DENIED });
        if let Some(unsaid) = self.log.due(Said::Denied, self.now) {
            if self.is_local_only {
                return tracing::warn!(
                    peer,
                    unsaid,
                    "Refused a client of another machine: aclfile defines no user"
                );
            }
            tracing::warn!(
                peer,
                unsaid,
                "Refused a client of another machine: there is neither a password nor an address in bind. Set requirepass, \
                 bind, or protected-mode no"
            );
        }
    }

    /// Follows a change of `maxmemory-clients`.
    pub(in crate::net) fn set_budget(&mut self, budget: u64) {
        self.budget = budget;
    }

    /// While the connections hold too much, the order in which to close them: anonymous ones first, then the largest.
    pub(in crate::net) fn eviction_order(&mut self) -> Vec<u32> {
        if self.held <= self.budget {
            return Vec::new();
        }
        // Spare capacity is no reason to close a connection.
        for slot in self.slots() {
            self.acting(slot).output.bytes_mut().shrink_to_fit();
            self.count_held(slot);
        }
        let all = self.iter().filter(|(_, client)| client.counted > 0);
        let mut holders: Vec<(bool, Reverse<usize>, u32)> =
            all.map(|(slot, client)| (!self.is_anonymous(slot), Reverse(client.counted), slot)).collect();
        holders.sort_unstable();
        holders.into_iter().map(|(.., slot)| slot).collect()
    }

    /// Whether the next connection of [`Connections::eviction_order`] must still be closed.
    pub(in crate::net) fn evict(&mut self, slot: u32) -> Action {
        if self.held <= self.budget {
            return Action::Wait;
        }
        self.log_eviction(slot);
        Action::Close
    }

    /// Counts anew what every connection holds.
    pub(in crate::net) fn count_all_held(&mut self) {
        self.slots().into_iter().for_each(|slot| self.count_held(slot));
    }

    pub(super) fn log_eviction(&mut self, slot: u32) {
        if let Some(unsaid) = self.log.due(Said::ClientMemory, self.now) {
            let budget = self.budget;
            let client = self.acting(slot);
            tracing::warn!(
                peer = %client.about.peer, bytes = client.held_bytes(), limit = budget, unsaid,
                "Client closed: all connections together hold more than maxmemory-clients, and this one most"
            );
        }
    }

    /// Ends a connection on which something else than requests came.
    pub(in crate::net) fn refuse_garbage(&mut self, slot: u32, error: ProtocolError) {
        self.refuse(slot, format!("ERR {error}").as_bytes());
        self.close(slot, Closing::AfterReply);
        let protocol = match error {
            ProtocolError::Http => "HTTP",
            ProtocolError::Tls => "TLS",
            _ => return,
        };
        if let Some(unsaid) = self.log.due(Said::OtherProtocol, self.now) {
            let peer = &self.acting(slot).about.peer;
            tracing::warn!(
                %peer, unsaid,
                "Connection closed: it speaks {protocol}, not the protocol of this port. A web page may be trying to \
                 command the server, or a client has the wrong port"
            );
        }
    }

    /// A client that does not read its replies is closed before they fill the memory.
    pub(super) fn check_output_limit(&mut self, slot: u32, config: &Configuration) -> Action {
        let now = self.now;
        let limit = config.client_output_buffer_limit;
        let hard = if self.is_anonymous(slot) { STRANGER_HOLDS as u64 } else { limit.hard.0 };
        let client = self.acting(slot);
        let len = client.output.len() as u64;
        let over_soft = limit.soft.0 > 0 && len >= limit.soft.0;
        client.over_soft_limit = over_soft.then(|| client.over_soft_limit.unwrap_or(now));
        let soft_for = client.over_soft_limit.map_or(Millis(0), |since| now.since(since));
        if (hard > 0 && len >= hard) || soft_for > Millis::from_secs(limit.soft_seconds.0) {
            let peer = &client.about.peer;
            tracing::warn!(
                peer,
                bytes = len,
                "Client scheduled to be closed ASAP for overcoming of output buffer limits."
            );
            return Action::Close;
        }
        Action::Wait
    }

    pub(super) fn next_idle_check(&self, config: &Configuration) -> Option<UnixMillis> {
        (config.timeout.0 > 0 || config.client_output_buffer_limit.soft.0 > 0).then_some(self.next_idle_check)
    }

    /// The clients to close because they were idle, or over the soft output limit, for too long.
    pub(in crate::net) fn timed_out(&mut self, config: &Configuration) -> Vec<u32> {
        let (now, limit) = (self.now, Millis::from_secs(config.timeout.0));
        if self.next_idle_check(config).is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.next_idle_check = now + IDLE_CHECK;
        let mut slots = self.slots();
        slots.retain(|slot| {
            let client = self.acting(*slot);
            let is_idle = limit.0 > 0 && now.since(client.last_interaction) > limit;
            if is_idle && !client.is_blocked() && !client.is_monitor {
                tracing::debug!(peer = client.about.peer, "Closing idle client");
                return true;
            }
            !client.output.is_empty() && self.check_output_limit(*slot, config) == Action::Close
        });
        slots
    }
}
