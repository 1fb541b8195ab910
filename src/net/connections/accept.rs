//! Accepting client connections, or turning them away.

use std::io::{self, Write as _};
use std::time::Duration;

use super::client::Closing;
use crate::net::reactor::tokens;
use crate::net::server::Server;
use crate::net::socket::stream::Stream;

const ACCEPTS_PER_EVENT: usize = 1000;

impl Server {
    pub(in crate::net) fn accept(&mut self, offset: usize) {
        for _ in 0..ACCEPTS_PER_EVENT {
            match self.listeners[offset].accept(
                &self.config.unixsocket.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
            ) {
                Ok((stream, peer)) => _ = self.admit(stream, peer),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    // Out of descriptors, or the client gave up in between. Others wait in the kernel's queue;
                    // readiness is not reported again for them, so the next turn tries again.
                    tracing::warn!(%error, "cannot accept a connection");
                    self.accept_again.push(offset);
                    return;
                }
            }
        }
        self.accept_again.push(offset);
    }

    /// Takes in a connection, unless there are too many or it comes from where none may come. Returns its slot.
    pub(in crate::net) fn admit(&mut self, mut stream: Stream, peer: String) -> Option<u32> {
        if self.connections.len() >= self.config.maxclients as usize {
            self.telemetry.traffic().count_rejected();
            // The socket's buffer is empty, so a short write does not happen; if it does, the close says enough.
            let _ = stream.write(b"-ERR max number of clients reached\r\n");
            return None;
        }
        let is_open = self.security.is_open();
        if is_open && self.config.refuses_other_machines() && stream.is_from_outside() {
            self.telemetry.traffic().count_rejected();
            self.deny(stream, &peer);
            return None;
        }
        let idle = Duration::from_secs(self.config.tcp_keepalive.0.0);
        if !idle.is_zero()
            && let Err(error) = stream.keep_alive(idle)
        {
            tracing::debug!(%error, %peer, "cannot set keep-alive");
        }
        tracing::debug!(%peer, "Accepted");
        self.telemetry.traffic().count_connection();
        let slot = self.connections.insert(stream, peer, self.reactor.now());
        let registered =
            self.connections.acting(slot).stream.register(self.reactor.registry(), tokens::client(slot));
        if let Err(error) = registered {
            tracing::warn!(%error, "cannot watch a connection");
            self.connections.close(slot, Closing::Now);
        }
        Some(slot)
    }
}
