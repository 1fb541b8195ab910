//! One bus link to another node: its socket, its input and output buffers, and its TCP options. `Peers` (`mod.rs`) owns
//! all links.

use std::io::{self, IoSlice, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::time::Duration;

use mio::net::TcpStream;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use super::backlog::Backlog;
use super::claims::Identity;
use super::transport::Transport;
use crate::bus::{FrameReader, FrameWriter, MAX_FRAME_LEN, Session, TransitClock};
use crate::config::BindAddress;
use crate::engine::{LinkId, PeerLinkId, Via};
use crate::net::socket::stream::ReadEnd;
use crate::types::UnixMillis;

/// An outgoing or incoming link.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) side: Side,
    pub(super) stream: TcpStream,
    /// Whether the link uses TLS.
    pub(super) transport: Transport,
    pub(super) reader: FrameReader,
    /// The offset between the clocks at the two ends.
    pub(super) clock: TransitClock,
    pub(super) output: FrameWriter,
    pub(super) backlog: Backlog,
    /// The state of the link's authenticated encryption, if the cluster has a secret.
    pub(super) session: Option<Box<Session>>,
    /// Which process is at the other end (`claims.rs`).
    pub(super) identity: Identity,
    /// The host name last announced on the link: by the peer on an outgoing link, by this node on an incoming one.
    pub(super) hostname: String,
    /// The TLS port last announced on the link, by the same side as `hostname`. 0 means none.
    pub(super) tls_port: u16,
    /// Whether the socket may have unread bytes. Readiness is edge-triggered, so it will not be reported again.
    pub(super) readable: bool,
    /// Whether the peer has closed its side. Reading must then continue after a short read, to reach the end of
    /// file.
    pub(super) hung_up: bool,
    /// Whether the link is in the list to flush at the end of this event-loop iteration.
    pub(super) dirty: bool,
    /// When the link must be flushed at the latest, if it has messages that wait for an urgent one.
    pub(super) flush_by: Option<UnixMillis>,
    /// Whether the link is in the list to continue reading in the next iteration.
    pub(super) resuming: bool,
    /// When bytes were last received.
    pub(super) last_input: UnixMillis,
    /// Since when the link has used up its read budget in every iteration.
    pub(super) busy_since: Option<UnixMillis>,
}

/// The direction of a link.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    /// An outgoing link, opened by this node.
    Own {
        id: LinkId,
        /// The remote address.
        address: SocketAddr,
        /// The deadline for connecting, or `None` once the link is connected.
        connect_by: Option<UnixMillis>,
    },
    /// An incoming link, opened by the peer.
    Peer {
        id: PeerLinkId,
        /// The remote address.
        address: SocketAddr,
        /// The local IP address that the peer connected to.
        to: IpAddr,
    },
}

/// The idle time after which TCP keep-alive probes an incoming link. This node only sends answers on such a link,
/// so without probes it would stay open for ever if the peer's machine vanished.
const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// How long sent bytes may stay unacknowledged. Must be well below the time for which the IDs of deleted jobs are
/// remembered, or a delayed replica could arrive after that time and revive its job.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
/// How many bytes one link may write in one event-loop iteration.
const WRITE_BUDGET: usize = 4 * 1024 * 1024;

impl Link {
    pub(super) fn new(side: Side, stream: TcpStream, now: UnixMillis) -> Link {
        Link {
            side,
            stream,
            transport: Transport::Plain,
            reader: FrameReader::new(MAX_FRAME_LEN),
            clock: TransitClock::default(),
            output: FrameWriter::new(),
            backlog: Backlog::default(),
            session: None,
            identity: Identity::default(),
            hostname: String::new(),
            tls_port: 0,
            readable: false,
            hung_up: false,
            dirty: false,
            flush_by: None,
            resuming: false,
            last_input: now,
            busy_since: None,
        }
    }

    /// Returns the remote address.
    pub(super) fn address(&self) -> SocketAddr {
        match self.side {
            Side::Own { address, .. } | Side::Peer { address, .. } => address,
        }
    }

    /// Returns the link's identity as the engine knows it.
    pub(super) fn via(&self) -> Via {
        match self.side {
            Side::Own { id, .. } => Via::Own(id),
            Side::Peer { id, address, to } => Via::Peer { link: id, from: address.ip(), to },
        }
    }

    /// Whether the link is recorded as established, so that messages can be sent. Unlike `is_connected`, this does
    /// not ask the socket.
    pub(super) fn is_up(&self) -> bool {
        !matches!(self.side, Side::Own { connect_by: Some(_), .. })
    }

    /// Checks a non-blocking connect. Returns whether it has completed, or the error if it has failed.
    pub(super) fn is_connected(&self) -> io::Result<bool> {
        if let Some(error) = self.stream.take_error()? {
            return Err(error);
        }
        match self.stream.peer_addr() {
            // TCP self-connect: if nothing listens on a local port, the kernel may pick that same port as the
            // source, and the socket connects to itself.
            Ok(peer) if self.stream.local_addr()? == peer => Err(io::ErrorKind::ConnectionRefused.into()),
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Reads once into `scratch`. Returns the number of bytes, and whether another read may find more.
    pub(super) fn read(&mut self, scratch: &mut [u8]) -> io::Result<(usize, ReadEnd)> {
        loop {
            return match self.read_plaintext(scratch) {
                Ok(0) => Ok((0, ReadEnd::Eof)),
                Ok(n) if n == scratch.len() || self.hung_up => Ok((n, ReadEnd::More)),
                Ok(n) => Ok((n, ReadEnd::Drained)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok((0, ReadEnd::Drained)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => Err(error),
            };
        }
    }

    /// Writes as much output as the socket accepts, up to [`WRITE_BUDGET`]. Returns the number of bytes, and
    /// whether the budget ran out. In that case the caller must flush again, since no readiness event will follow.
    pub(super) fn flush(&mut self) -> io::Result<(usize, bool)> {
        if let Transport::Tls(tunnel) = &mut self.transport {
            tunnel.send_what_fits(&mut self.stream)?;
        }
        let mut written = 0;
        while self.output.pending() > 0 {
            if written >= WRITE_BUDGET {
                return Ok((written, true));
            }
            let bytes = self.output.bytes();
            // Pending output cannot be sent while it waits, for example for the key agreement.
            if bytes.is_empty() {
                break;
            }
            let taken = match &mut self.transport {
                Transport::Plain => self.stream.write(bytes),
                Transport::Tls(tunnel) => tunnel.write(&mut self.stream, &[IoSlice::new(bytes)]),
                // The peer's first byte has yet to show whether it uses TLS.
                Transport::Unknown(_) => break,
            };
            match taken {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    self.output.consume(n);
                    written += n;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok((written, false))
    }

    /// Returns the heap memory of the link's buffers.
    pub(super) fn heap_bytes(&self) -> usize {
        self.reader.heap_bytes() + self.output.heap_bytes()
    }
}

/// Starts a non-blocking connect, from `source` if given. The peer takes the source address as this node's address.
pub(super) fn connect(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)?;
    set_user_timeout(&SockRef::from(&socket))?;
    if let Some(source) = source {
        socket.bind(&SocketAddr::new(source, 0).into())?;
    }
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() == Some(nix::errno::Errno::EINPROGRESS as i32) => {}
        result => result?,
    }
    Ok(TcpStream::from_std(socket.into()))
}

/// Chooses the source IP for connecting to `address`: the first `bind` address of the same family, skipping
/// loopback addresses unless `address` is one. `None` leaves the choice to the operating system.
pub(super) fn source_for(address: SocketAddr, bind: &[BindAddress]) -> Option<IpAddr> {
    let reaches =
        |ip: &&IpAddr| ip.is_ipv4() == address.is_ipv4() && (!ip.is_loopback() || address.ip().is_loopback());
    // Skip optional addresses, which this machine may not have.
    let certain = bind.iter().filter(|address| !address.optional).map(|address| address.ip);
    certain.clone().find(|ip| reaches(&ip)).filter(|ip| !ip.is_unspecified())
}

/// Sets the TCP options of an incoming link.
pub(super) fn prepare_accepted(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let probes = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE / 3).with_retries(3);
    let fd = stream.as_fd();
    set_user_timeout(&SockRef::from(&fd))?;
    SockRef::from(&fd).set_tcp_keepalive(&probes)
}

/// Makes the kernel discard sent bytes that are not acknowledged in time, even after the socket is closed or the
/// process has exited.
///
/// Otherwise a network partition could delay them for minutes, and a late REPLJOB would revive a job that has been
/// deleted in the meantime.
#[cfg(target_os = "linux")]
fn set_user_timeout(socket: &SockRef<'_>) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))
}

/// Does nothing: only Linux has `TCP_USER_TIMEOUT`.
#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_: &SockRef<'_>) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_self_connection_counts_as_refused() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        let address = socket.local_addr().unwrap();
        socket.connect(&address).unwrap();
        let address = address.as_socket().unwrap();
        let side = Side::Own { id: LinkId(1), address, connect_by: None };
        let link = Link::new(side, TcpStream::from_std(socket.into()), UnixMillis(0));
        assert_eq!(link.is_connected().unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn links_have_a_tcp_user_timeout_of_30_seconds() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let out = connect(listener.local_addr().unwrap(), None).unwrap();
        let (into, _) = listener.accept().unwrap();
        let into = TcpStream::from_std(into);
        prepare_accepted(&into).unwrap();
        for stream in [out, into] {
            let limit = SockRef::from(&stream.as_fd()).tcp_user_timeout().unwrap();
            assert_eq!(limit, Some(Duration::from_secs(30)));
        }
    }

    #[test]
    fn a_link_uses_the_first_bind_address_that_can_reach_the_peer() {
        let source = |address: &str, bind: &[&str]| {
            let address_of = |ip: &&str| BindAddress { ip: ip.parse().unwrap(), optional: false };
            let bind: Vec<BindAddress> = bind.iter().map(address_of).collect();
            source_for(address.parse().unwrap(), &bind).map(|ip| ip.to_string())
        };
        assert_eq!(source("10.0.0.6:1", &[]), None);
        assert_eq!(source("10.0.0.6:1", &["127.0.0.1", "10.0.0.5", "10.0.0.7"]).as_deref(), Some("10.0.0.5"));
        assert_eq!(source("127.0.0.1:1", &["127.0.0.1", "10.0.0.5"]).as_deref(), Some("127.0.0.1"));
        assert_eq!(source("[2001:db8::1]:1", &["10.0.0.5", "2001:db8::5"]).as_deref(), Some("2001:db8::5"));
        assert_eq!(source("10.0.0.6:1", &["::1", "0.0.0.0"]), None);
        assert_eq!(source("10.0.0.6:1", &["127.0.0.1"]), None);
    }
}
