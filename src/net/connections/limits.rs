//! What keeps out those who have no business here, and keeps one client from harming the others: other protocols, guesses
//! at the password, connections that hold too much.

use std::cmp::Reverse;
use std::io::Write as _;
use std::path::Path;

use super::client::Closing;
use crate::config::Configuration;
use crate::net::log_limit::{LogLimit, Said};
use crate::net::process::memory_limit;
use crate::net::server::Server;
use crate::net::socket::stream::Stream;
use crate::resp::ProtocolError;

/// What a connection may hold that has not given the password: a request with a long password fits several times.
pub(in crate::net) const STRANGER_HOLDS: usize = 64 * 1024;

/// What clients of other machines are told by a server that nobody has opened to them.
const DENIED: &[u8] = b"-DENIED This server takes clients of its own machine only, since it has neither a password nor an \
    address in bind. On that machine, set one of: requirepass, a long random password; bind, the addresses to listen on; \
    protected-mode no, if nobody else can reach the port\r\n";

/// Who gave a wrong password and has not been told yet, and what was logged about clients lately.
#[derive(Debug)]
pub(in crate::net) struct Guard {
    pub(in crate::net) log: LogLimit,
    /// What clients may make all connections hold together.
    pub(in crate::net) budget: u64,
}

impl Guard {
    pub(in crate::net) fn new(config: &Configuration) -> Guard {
        Guard { log: LogLimit::default(), budget: client_budget(config) }
    }
}

/// What `maxmemory-clients` comes to.
pub(in crate::net) fn client_budget(config: &Configuration) -> u64 {
    let whole = || match config.maxmemory.0 {
        0 => memory_limit(Path::new("/")).map_or(u64::MAX, |limit| limit.bytes),
        maxmemory => maxmemory,
    };
    config.maxmemory_clients.bytes(whole).unwrap_or(u64::MAX)
}

impl Server {
    /// Tells a client of another machine why it is not served.
    pub(in crate::net) fn deny(&mut self, mut stream: Stream, peer: &str) {
        // The socket's buffer is empty, so a short write does not happen; if it does, the close says enough.
        let _ = stream.write(DENIED);
        if let Some(unsaid) = self.guard.log.due(Said::Denied, self.reactor.now()) {
            tracing::warn!(
                peer,
                unsaid,
                "Refused a client of another machine: there is neither a password nor an address in bind. Set requirepass, \
                 bind, or protected-mode no"
            );
        }
    }

    /// Closes connections until the others hold no more than they may: strangers first, then those that hold most.
    pub(in crate::net) fn relieve_connections(&mut self) {
        let budget = self.guard.budget;
        if self.connections.held() <= budget {
            return;
        }
        // Spare capacity is no reason to close a connection.
        for slot in self.connections.slots() {
            self.connections.acting(slot).output.bytes_mut().shrink_to_fit();
            self.connections.count_held(slot);
        }
        let all = self.connections.iter().filter(|(_, client)| client.counted > 0);
        let mut holders: Vec<(bool, Reverse<usize>, u32)> = all
            .map(|(slot, client)| (!self.connections.is_anonymous(slot), Reverse(client.counted), slot))
            .collect();
        holders.sort_unstable();
        for (_, _, slot) in holders {
            if self.connections.held() <= budget {
                return;
            }
            self.log_eviction(slot);
            self.close_now(slot);
        }
    }

    pub(in crate::net) fn log_eviction(&mut self, slot: u32) {
        if let Some(unsaid) = self.guard.log.due(Said::ClientMemory, self.reactor.now()) {
            let client = self.connections.acting(slot);
            tracing::warn!(
                peer = %client.about.peer, bytes = client.held_bytes(), limit = self.guard.budget, unsaid,
                "Client closed: all connections together hold more than maxmemory-clients, and this one most"
            );
        }
    }

    /// Ends a connection on which something else than requests came.
    pub(in crate::net) fn refuse_garbage(&mut self, slot: u32, error: ProtocolError) {
        self.connections.refuse(slot, format!("ERR {error}").as_bytes());
        self.connections.close(slot, Closing::AfterReply);
        let protocol = match error {
            ProtocolError::Http => "HTTP",
            ProtocolError::Tls => "TLS",
            _ => return,
        };
        if let Some(unsaid) = self.guard.log.due(Said::OtherProtocol, self.reactor.now()) {
            let peer = &self.connections.acting(slot).about.peer;
            tracing::warn!(
                %peer, unsaid,
                "Connection closed: it speaks {protocol}, not the protocol of this port. A web page may be trying to \
                 command the server, or a client has the wrong port"
            );
        }
    }
}
