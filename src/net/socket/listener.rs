//! Opens the listening sockets, on TCP addresses and the Unix socket, and accepts client connections from them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fs, io};

use mio::event::Source;
use mio::net::{TcpListener, UnixListener, UnixStream};
use mio::{Interest, Registry, Token};
use nix::errno::Errno;
use socket2::{Domain, Protocol, Socket, Type};

use super::stream::Stream;
use super::tls::{Acceptor, TlsStream};
use crate::config::{BindAddress, Configuration};

/// A listening socket.
#[derive(Debug)]
pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
    Tls(TcpListener, Rc<Acceptor>),
}

/// Why a listener could not be opened.
#[derive(Debug)]
pub struct ListenError {
    /// The address that could not be listened on.
    pub place: Place,
    /// The operating system's error.
    pub error: io::Error,
}

/// An address to listen on, with its purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// An address and port.
    Tcp(SocketAddr),
    /// An address and port for encrypted connections.
    Tls(SocketAddr),
    /// An address and port for the other nodes.
    Bus(SocketAddr),
    /// An address and port for HTTP.
    Http(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl fmt::Display for ListenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ListenError { place, error } = self;
        match place {
            Place::Tcp(addr) => write!(f, "cannot listen on {addr}: {error}")?,
            Place::Tls(addr) => write!(f, "cannot listen on {addr}, for TLS: {error}")?,
            Place::Bus(addr) => write!(f, "cannot listen on {addr}, where other nodes connect: {error}")?,
            Place::Http(addr) => write!(f, "cannot serve HTTP on {addr}: {error}")?,
            Place::Unix(path) => write!(f, "cannot listen on {}: {error}", path.display())?,
        }
        f.write_str(match (place, error.kind()) {
            (Place::Tcp(_), io::ErrorKind::AddrInUse) => {
                " (is another server running? choose another port with --port)"
            }
            (Place::Bus(_), io::ErrorKind::AddrInUse) => {
                " (it lies 10000 above the port for clients; choose another with --cluster-port, or another --port)"
            }
            (Place::Tls(_), io::ErrorKind::AddrInUse) => " (choose another port with --tls-port)",
            (Place::Http(_), io::ErrorKind::AddrInUse) => " (choose another port with --http-port)",
            (Place::Http(_), io::ErrorKind::AddrNotAvailable) => {
                " (no interface of this machine has the address; choose others with --http-bind)"
            }
            (Place::Tcp(_) | Place::Tls(_) | Place::Bus(_), io::ErrorKind::AddrNotAvailable) => {
                " (no interface of this machine has the address; choose others with --bind)"
            }
            (Place::Unix(_), io::ErrorKind::AlreadyExists) => {
                " (move it away, or choose another path with --unixsocket)"
            }
            (Place::Unix(_), io::ErrorKind::AddrInUse) => {
                " (is another server running? choose another path with --unixsocket)"
            }
            (Place::Unix(_), _) => " (choose another path with --unixsocket)",
            (_, io::ErrorKind::PermissionDenied) => " (ports below 1024 need privileges)",
            _ => "",
        })
    }
}

impl std::error::Error for ListenError {}

/// Opens all TCP listeners of one port. `place` gives their purpose for error messages. Without `bind` addresses,
/// listens on all IPv6 and IPv4 addresses, and tolerates a system that lacks one of the two families.
pub(crate) fn open_tcp(
    bind: &[BindAddress],
    port: u16,
    backlog: i32,
    place: fn(SocketAddr) -> Place,
) -> Result<Vec<TcpListener>, ListenError> {
    let sockets = open_all(bind, port, backlog, place)?;
    let listeners = sockets.into_iter().map(|(addr, socket)| {
        socket.set_nonblocking(true).map_err(|error| ListenError { place: place(addr), error })?;
        Ok(TcpListener::from_std(socket.into()))
    });
    listeners.collect()
}

fn open_all(
    bind: &[BindAddress],
    port: u16,
    backlog: i32,
    place: fn(SocketAddr) -> Place,
) -> Result<Vec<(SocketAddr, Socket)>, ListenError> {
    let open = |ip: IpAddr| {
        let addr = SocketAddr::new(ip, port);
        let socket = open_one(addr, backlog);
        socket.map(|socket| (addr, socket)).map_err(|error| ListenError { place: place(addr), error })
    };
    if !bind.is_empty() {
        return open_named(bind, open);
    }
    match (open(Ipv6Addr::UNSPECIFIED.into()), open(Ipv4Addr::UNSPECIFIED.into())) {
        (Ok(v6), Ok(v4)) => Ok(vec![v6, v4]),
        (Ok(one), Err(error)) | (Err(error), Ok(one)) => match error.error.kind() {
            io::ErrorKind::AddrInUse => Err(error),
            _ => Ok(vec![one]),
        },
        (Err(_), Err(error)) => Err(error),
    }
}

/// Opens the `bind` addresses. Skips optional ones that the machine does not have, but fails if none is left.
fn open_named(
    bind: &[BindAddress],
    open: impl Fn(IpAddr) -> Result<(SocketAddr, Socket), ListenError>,
) -> Result<Vec<(SocketAddr, Socket)>, ListenError> {
    let mut opened = Vec::new();
    let mut missing = None;
    for address in bind {
        match open(address.ip) {
            Ok(socket) => opened.push(socket),
            Err(error) if address.optional && is_missing(&error.error) => {
                tracing::info!(address = %address.ip, "The machine does not have this address; not listening on it");
                missing = Some(error);
            }
            Err(error) => return Err(error),
        }
    }
    match missing {
        Some(error) if opened.is_empty() => Err(error),
        _ => Ok(opened),
    }
}

/// Whether the error means that no interface has the address, or that its address family is unsupported.
fn is_missing(error: &io::Error) -> bool {
    let unsupported = [Errno::EAFNOSUPPORT, Errno::EPROTONOSUPPORT].map(|errno| Some(errno as i32));
    error.kind() == io::ErrorKind::AddrNotAvailable || unsupported.contains(&error.raw_os_error())
}

fn open_one(addr: SocketAddr, backlog: i32) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&addr.into())?;
    socket.listen(backlog)?;
    Ok(socket)
}

/// Opens the Unix socket. Replaces the socket file that a dead server has left, but no other file.
pub(crate) fn open_unix(path: &Path, permissions: u32) -> Result<Listener, ListenError> {
    let open = || -> io::Result<UnixListener> {
        if let Ok(found) = fs::symlink_metadata(path) {
            if !found.file_type().is_socket() {
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file exists and is no socket"));
            }
            // The stream does not block, so `WouldBlock` means that a listener's backlog is full.
            match UnixStream::connect(path).map_err(|error| (error.kind(), error)) {
                Err((io::ErrorKind::ConnectionRefused, _)) => fs::remove_file(path)?,
                Ok(_) | Err((io::ErrorKind::WouldBlock, _)) => return Err(Errno::EADDRINUSE.into()),
                Err((_, error)) => return Err(error),
            }
        }
        let listener = UnixListener::bind(path)?;
        if permissions != 0 {
            fs::set_permissions(path, fs::Permissions::from_mode(permissions))?;
        }
        Ok(listener)
    };
    open().map(Listener::Unix).map_err(|error| ListenError { place: Place::Unix(path.to_owned()), error })
}

impl Listener {
    pub(crate) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        match self {
            Listener::Tcp(listener) | Listener::Tls(listener, _) => {
                listener.register(registry, token, Interest::READABLE)
            }
            Listener::Unix(listener) => listener.register(registry, token, Interest::READABLE),
        }
    }

    /// Accepts the next connection, and returns it with the client's address. Fails with `WouldBlock` if there is
    /// none.
    pub(crate) fn accept(&self, unix_path: &str) -> io::Result<(Stream, String)> {
        match self {
            Listener::Tcp(listener) => {
                let (stream, peer) = listener.accept()?;
                stream.set_nodelay(true)?;
                Ok((Stream::Tcp(stream), peer.to_string()))
            }
            Listener::Tls(listener, acceptor) => {
                let (stream, peer) = listener.accept()?;
                stream.set_nodelay(true)?;
                Ok((Stream::Tls(Box::new(TlsStream::new(stream, acceptor)?)), peer.to_string()))
            }
            Listener::Unix(listener) => {
                let (stream, _) = listener.accept()?;
                Ok((Stream::Unix(stream), format!("{unix_path}:0")))
            }
        }
    }
}

/// Returns `tcp-backlog`, clamped to the range that `listen` accepts.
pub(crate) fn backlog(config: &Configuration) -> i32 {
    config.tcp_backlog.min(i32::MAX as u32) as i32
}
