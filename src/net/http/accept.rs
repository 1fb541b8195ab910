//! Accepts connections and limits their number.
//!
//! Commands cannot use the last [`RESERVED`] connections. At the limit, a new connection replaces the one that has waited
//! longest for its client. Neither long polls nor idle connections can therefore lock out a health check.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::rc::Rc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{self, AbortHandle};
use tokio::time::sleep;

use super::{App, connection};
use crate::net::process;

/// Connections beyond the limit for commands. `process::reserve_descriptors` always sets their descriptors aside.
const RESERVED: usize = 32;
/// The delay after a failed accept, which usually means that descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

const TOO_MANY: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain; charset=utf-8\r\n\
    Content-Length: 26\r\nConnection: close\r\n\r\ntoo many HTTP connections\n";

/// Raises the open-file limit for HTTP, and returns how many requests may run commands at the same time.
///
/// A connection that runs commands is one of `maxclients`, and takes two more descriptors than a RESP client. If the limit
/// cannot be raised that far, HTTP competes with RESP clients for part of theirs.
pub(super) fn reserve_descriptors(maxclients: u32) -> usize {
    let granted = process::reserve_descriptors(maxclients.saturating_mul(3)).unwrap_or(maxclients);
    // Each request takes two of the spare descriptors. With too few of those, allow a quarter of all that were granted.
    let spare = granted.saturating_sub(maxclients);
    (spare / 2).max(granted / 4).min(maxclients).max(1) as usize
}

/// All open connections.
#[derive(Default)]
pub(super) struct Connections {
    open: Cell<usize>,
    /// How many requests are running commands.
    commands: Cell<usize>,
    /// Connections that wait for their client, the longest wait first.
    idle: RefCell<BTreeMap<u64, AbortHandle>>,
    /// The counter from which `idle` gets its keys, so that they are in the order of waiting.
    last_ticket: Cell<u64>,
}

impl Connections {
    /// Counts a request that runs commands until the result is dropped. `None` if `limit` of them are running.
    pub(super) fn begin_command(&self, limit: usize) -> Option<RunningCommand<'_>> {
        (self.commands.get() < limit).then(|| {
            self.commands.update(|count| count + 1);
            RunningCommand(self)
        })
    }

    /// Waits briefly for the running commands, so that the replies which the stopped event loop has written get out.
    pub(super) async fn finish_commands(&self) {
        for _ in 0..100 {
            if self.commands.get() > 0 {
                sleep(Duration::from_millis(2)).await;
            }
        }
    }

    /// Closes the connection that has waited longest for its client. Returns false if none is waiting.
    fn evict_idle(&self) -> bool {
        let oldest = self.idle.borrow_mut().pop_first();
        let Some((_, task)) = oldest else { return false };
        task.abort();
        true
    }
}

pub(super) struct RunningCommand<'a>(&'a Connections);

impl Drop for RunningCommand<'_> {
    fn drop(&mut self) {
        self.0.commands.update(|count| count - 1);
    }
}

/// One connection's share of the limit, released on drop.
pub(super) struct Slot {
    pub(super) app: Rc<App>,
    task: RefCell<Option<AbortHandle>>,
    /// The key in [`Connections::idle`].
    ticket: Cell<u64>,
}

impl Slot {
    /// Marks the connection as waiting for its client, so that it may be evicted.
    pub(super) fn set_idle(&self) {
        // Remove the earlier entry, if there is one.
        self.set_busy();
        let connections = &self.app.connections;
        connections.last_ticket.update(|ticket| ticket + 1);
        self.ticket.set(connections.last_ticket.get());
        connections
            .idle
            .borrow_mut()
            .extend(self.task.borrow().clone().map(|task| (self.ticket.get(), task)));
    }

    /// Marks the connection as waiting for the server, which protects it from eviction.
    pub(super) fn set_busy(&self) {
        self.app.connections.idle.borrow_mut().remove(&self.ticket.get());
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        // Remove the connection from the idle list.
        self.set_busy();
        self.app.connections.open.update(|count| count - 1);
    }
}

/// Accepts connections for ever, and serves each in a task of its own.
pub(super) async fn run(listener: TcpListener, app: Rc<App>) {
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                app.connections.evict_idle();
                sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let settings = app.settings();
        if app.connections.open.get() >= settings.max_commands + RESERVED {
            // Connections that were just accepted must get to read their requests, or they would count as idle.
            task::yield_now().await;
            let is_full = app.connections.open.get() >= settings.max_commands + RESERVED;
            if is_full && !app.connections.evict_idle() {
                reject(stream, &app);
                continue;
            }
        }
        tracing::debug!(%peer, "HTTP connection");
        configure(&stream, settings.tcp_keepalive);
        app.connections.open.update(|count| count + 1);
        let slot = Rc::new(Slot { app: Rc::clone(&app), task: RefCell::default(), ticket: Cell::new(0) });
        let task = task::spawn_local(connection::serve(stream, peer, Rc::clone(&slot)));
        slot.task.replace(Some(task.abort_handle()));
        slot.set_idle();
    }
}

/// Sets the socket options. Keep-alive probes end the long polls of clients whose machine has disappeared.
fn configure(stream: &TcpStream, keepalive: Duration) {
    let mut result = stream.set_nodelay(true);
    // Limit the kernel's unsent data. Jobs count as delivered once their response is written, so the kernel must not
    // accept megabytes that it cannot send.
    #[cfg(target_os = "linux")]
    {
        const MAX_UNSENT: u32 = 16 * 1024;
        result = result.and(SockRef::from(stream).set_tcp_notsent_lowat(MAX_UNSENT));
    }
    if !keepalive.is_zero() {
        result =
            result.and(SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(keepalive)));
    }
    if let Err(error) = result {
        tracing::debug!(%error, "cannot set the options of an HTTP connection");
    }
}

/// Answers 503 without waiting. A TLS client gets no answer, because that would take a handshake.
fn reject(stream: TcpStream, app: &App) {
    app.count_response(503);
    if app.shared.tls.read().is_none() {
        let _ = stream.into_std().and_then(|mut stream| stream.write(TOO_MANY));
    }
}
