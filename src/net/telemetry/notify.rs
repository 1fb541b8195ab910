//! Reports the server's state to a service manager such as systemd, with the protocol of sd_notify(3).
//!
//! Each message is one datagram to the socket that `NOTIFY_SOCKET` names. Without that variable, nothing is sent. The
//! variable is read each time and never unset, so that it is still there when the server restarts itself.

use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use crate::config::Configuration;

/// The states that are reported to the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net) enum State {
    /// The append-only file is being read; requests are refused meanwhile.
    Loading,
    /// Requests are served.
    Ready,
    /// The event loop is running.
    Alive,
    /// The server is shutting down.
    Stopping,
}

impl State {
    const fn message(self) -> &'static str {
        match self {
            State::Loading => "STATUS=Loading the append-only file",
            State::Ready => "READY=1\nSTATUS=Accepting connections",
            State::Alive => "WATCHDOG=1",
            State::Stopping => "STOPPING=1\nSTATUS=Shutting down",
        }
    }
}

/// How many keep-alive messages are sent within the watchdog's timeout. A stall is then survived if it takes less than three
/// quarters of the timeout.
const KEEP_ALIVES_PER_TIMEOUT: u32 = 4;

/// Sends the keep-alive messages without which the service manager's watchdog restarts the server.
pub(super) struct KeepAlive {
    interval: Duration,
    due: Instant,
}

impl KeepAlive {
    /// Returns `None` unless the service manager watches this process; see sd_watchdog_enabled(3).
    pub(super) fn from_environment() -> Option<KeepAlive> {
        let micros = std::env::var("WATCHDOG_USEC").ok()?.parse().ok().filter(|micros| *micros > 0)?;
        if std::env::var("WATCHDOG_PID").is_ok_and(|pid| pid.parse() != Ok(std::process::id())) {
            return None;
        }
        Some(KeepAlive {
            interval: Duration::from_micros(micros) / KEEP_ALIVES_PER_TIMEOUT,
            due: Instant::now(),
        })
    }

    pub(super) fn time_left(&self) -> Duration {
        self.due.saturating_duration_since(Instant::now())
    }

    /// Sends a message if one is due. Only the event loop may call this, so that the messages stop when it stalls.
    pub(super) fn send_if_due(&mut self) {
        let now = Instant::now();
        if now >= self.due {
            self.due = now + self.interval;
            send_state(State::Alive);
        }
    }
}

/// Logs where the server can be reached, and tells the service manager that it is ready. `has_open_user` says
/// that the default user has no password of its own.
pub(in crate::net) fn ready(config: &Configuration, has_open_user: bool) {
    tracing::info!("Server started, Disque version {}", env!("CARGO_PKG_VERSION"));
    if cfg!(debug_assertions) {
        tracing::info!(
            "This is a slow debug build. For production and benchmarks, build with cargo's --release"
        );
    }
    if !config.appendonly {
        tracing::info!(
            "This node keeps jobs only in memory. To keep them across a restart, set appendonly yes"
        );
    }
    if let Some(port) = config.bus_port() {
        tracing::info!("Other nodes reach this one on port {port}");
    }
    if config.client_port() != 0 {
        tracing::info!("The server is now ready to accept connections on port {}", config.client_port());
    }
    if config.tls_port != 0 {
        tracing::info!("Encrypted connections are accepted on port {}", config.tls_port);
    }
    if config.client_port() != 0 && config.refuses_other_machines() && has_open_user {
        tracing::info!(
            "Clients of other machines are refused until there is a password or a specific address to listen on: set requirepass, \
             bind, or protected-mode no"
        );
    }
    if config.http_port != 0 {
        tracing::info!("HTTP is served on port {}", config.http_port);
        if config.http_page {
            tracing::info!("The dashboard is at {}", dashboard_url(config));
        }
    }
    if let Some(path) = &config.unixsocket {
        tracing::info!("The server is now ready to accept connections at {}", path.display());
    }
    send_state(State::Ready);
}

/// Returns a URL at which a browser on this machine reaches the dashboard.
fn dashboard_url(config: &Configuration) -> String {
    let ip = match config.http_bind.addresses().first().map(|address| address.ip) {
        None | Some(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Ipv4Addr::LOCALHOST.into(),
        Some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Ipv6Addr::LOCALHOST.into(),
        Some(ip) => ip,
    };
    let scheme = if config.tls_http { "https" } else { "http" };
    format!("{scheme}://{}/", std::net::SocketAddr::new(ip, config.http_port))
}

/// Sends `state` to the service manager, if `NOTIFY_SOCKET` is set. A failure is only logged, because the manager will
/// notice the missing message by itself.
pub(in crate::net) fn send_state(state: State) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };
    warn_of_failure(&socket, send(&socket, state));
}

fn warn_of_failure(socket: &OsStr, result: io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, socket = %socket.display(), "cannot tell the service manager");
    }
}

/// Sends without waiting: a manager whose queue is full must not stop the event loop. Without `Ready`, the manager
/// would kill the server, so a thread then waits to send that, at most until the process ends.
fn send(socket: &OsStr, state: State) -> io::Result<()> {
    let (datagram, address) = (UnixDatagram::unbound()?, address(socket)?);
    let send =
        move |datagram: &UnixDatagram| datagram.send_to_addr(state.message().as_bytes(), &address).map(drop);
    datagram.set_nonblocking(true)?;
    match send(&datagram) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock && state == State::Ready => {
            datagram.set_nonblocking(false)?;
            let socket = socket.to_owned();
            let thread = std::thread::Builder::new().name("notify".to_owned());
            thread.spawn(move || warn_of_failure(&socket, send(&datagram))).map(drop)
        }
        result => result,
    }
}

/// Parses a socket path, or a name in Linux's abstract namespace if it starts with `@`.
fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => abstract_address(name),
        None => SocketAddr::from_pathname(socket),
    }
}

#[cfg(target_os = "linux")]
fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;
    SocketAddr::from_abstract_name(name)
}

#[cfg(not(target_os = "linux"))]
fn abstract_address(_: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux has sockets whose name begins with @"))
}
