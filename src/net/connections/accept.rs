//! Accepts client connections, and refuses those that exceed `maxclients` or violate protected mode.
//!
//! In protected mode, a server without a password serves only clients on its own machine.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use mio::Registry;

use super::Connections;
use super::client::Closing;
use super::deliveries::Deliveries;
use crate::admin::Traffic;
use crate::config::Configuration;
use crate::net::reactor::tokens;
use crate::net::socket::listener::Listener;
use crate::net::socket::stream::Stream;

const ACCEPTS_PER_EVENT: usize = 1000;

/// The sockets on which clients connect.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    sockets: Vec<Listener>,
    /// The path that is shown as the address of Unix socket clients.
    unix_path: String,
    /// The indexes of the sockets that may have pending connections for which no further readiness event will come.
    accept_again: Vec<usize>,
}

impl Listeners {
    pub(super) fn new(sockets: Vec<Listener>, config: &Configuration) -> Listeners {
        let unix_path = config.unixsocket.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        Listeners { sockets, unix_path, accept_again: Vec::new() }
    }

    pub(super) fn close(&mut self) {
        self.sockets.clear();
        self.accept_again.clear();
    }
}

/// Whether a client's address, as it was accepted, is a TCP address other than loopback. The socket cannot be asked, since it
/// forgets its peer when that resets the connection.
pub(in crate::net) fn is_other_machine(peer: &str) -> bool {
    peer.parse::<SocketAddr>().is_ok_and(|address| !address.ip().to_canonical().is_loopback())
}

impl Connections {
    /// Accepts up to `ACCEPTS_PER_EVENT` connections on the listener at index `offset`. If more may be waiting, the
    /// next iteration of the event loop continues.
    pub(in crate::net) fn accept(
        &mut self,
        offset: usize,
        registry: &Registry,
        config: &Configuration,
        traffic: &mut Traffic,
    ) {
        for _ in 0..ACCEPTS_PER_EVENT {
            match self.listeners.sockets[offset].accept(&self.listeners.unix_path) {
                Ok((stream, peer)) => _ = self.admit(stream, peer, registry, config, traffic),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    // The process is out of file descriptors, or the client has aborted. No further readiness event
                    // will come for the connections in the kernel's queue, so retry in the next iteration.
                    tracing::warn!(%error, "cannot accept a connection");
                    self.listeners.accept_again.push(offset);
                    return;
                }
            }
        }
        self.listeners.accept_again.push(offset);
    }

    /// Registers a connection and returns its slot. Returns `None` if `maxclients` or protected mode refuses it.
    pub(in crate::net) fn admit(
        &mut self,
        mut stream: Stream,
        peer: String,
        registry: &Registry,
        config: &Configuration,
        traffic: &mut Traffic,
    ) -> Option<u32> {
        if self.len() >= config.maxclients as usize {
            traffic.count_rejected();
            // The socket's buffer is empty, so the write should be complete. If it fails, closing is signal enough.
            let _ = stream.write(b"-ERR max number of clients reached\r\n");
            return None;
        }
        // The HTTP thread has already admitted the sessions that it relays through a Unix socket.
        let is_remote = !matches!(stream, Stream::Unix(_)) && is_other_machine(&peer);
        if is_remote && (self.access.is_local_only || self.is_protected(config)) {
            traffic.count_rejected();
            self.deny(stream, &peer);
            return None;
        }
        let idle = Duration::from_secs(config.tcp_keepalive.0.0);
        if !idle.is_zero()
            && let Err(error) = stream.keep_alive(idle)
        {
            tracing::debug!(%error, %peer, "cannot set keep-alive");
        }
        tracing::debug!(%peer, "Accepted");
        traffic.count_connection();
        let slot = self.insert(stream, peer, self.now);
        // A TLS handshake writes before there is a reply.
        self.schedule_check(slot, config);
        let registered = self.client_mut(slot).stream.register(registry, tokens::client(slot));
        if let Err(error) = registered {
            tracing::warn!(%error, "cannot watch a connection");
            self.close(slot, Closing::Now);
        }
        Some(slot)
    }

    /// Accepts the connections that the previous iteration has left waiting.
    pub(in crate::net) fn accept_waiting(
        &mut self,
        registry: &Registry,
        config: &Configuration,
        traffic: &mut Traffic,
    ) {
        for offset in std::mem::take(&mut self.listeners.accept_again) {
            self.accept(offset, registry, config, traffic);
        }
    }

    /// Registers one end of a socket pair as the client of an HTTP session, and returns the other end.
    pub(in crate::net) fn admit_session(
        &mut self,
        peer: String,
        deliveries: Arc<Deliveries>,
        registry: &Registry,
        config: &Configuration,
        traffic: &mut Traffic,
    ) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        let slot =
            self.admit(Stream::Unix(mio::net::UnixStream::from_std(ours)), peer, registry, config, traffic);
        let slot = slot.ok_or_else(|| io::Error::other("max number of clients reached"))?;
        self.client_mut(slot).details.relayed = Some(deliveries);
        Ok(theirs)
    }
}
