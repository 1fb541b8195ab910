//! Asks the kernel whether a TCP peer still answers, with the netlink protocol of sock_diag(7). Only Linux has it.
//!
//! The socket option `TCP_INFO` has the same data, but needs unsafe code. A request has this layout, in native byte order
//! except for ports and addresses:
//!
//! | offset | size | field                                                         |
//! |--------|------|---------------------------------------------------------------|
//! | 0      | 16   | `nlmsghdr`: length (4), type (2), flags (2), and eight zeros  |
//! | 16     | 4    | address family, protocol, the attributes wanted, and a zero   |
//! | 20     | 4    | the TCP states to match                                       |
//! | 24     | 4    | local and remote port                                         |
//! | 28     | 32   | local and remote address                                      |
//! | 60     | 12   | interface (4), and a cookie that matches any socket           |
//!
//! The reply is an `nlmsghdr`, an `inet_diag_msg` and attributes, each with its length (2) and type (2).

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
/// The attribute that holds a `tcp_info`.
const INET_DIAG_INFO: u16 = 2;
const REQUEST_LEN: u32 = 72;

/// Offsets in the reply.
const TYPE_AT: usize = 4;
const WRITE_QUEUE_AT: usize = 76;
const ATTRIBUTES_AT: usize = 88;
/// Offsets in a `tcp_info`.
const RETRANSMITS_AT: usize = 2;
const PROBES_AT: usize = 3;
const LAST_ACK_RECEIVED_AT: usize = 56;

/// The state of the sending side of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendState {
    /// The bytes that were written to the socket, and that the peer has not acknowledged.
    pub(crate) unacknowledged: u32,
    /// How many retransmissions or probes in a row have no answer.
    pub(crate) unanswered: u8,
    /// The time since the peer's last acknowledgement of anything.
    pub(crate) silence: Duration,
}

/// Returns the state of the connection between these addresses. Never blocks.
pub(super) fn send_state(local: SocketAddr, remote: SocketAddr) -> io::Result<SendState> {
    if !cfg!(target_os = "linux") {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(Protocol::from(NETLINK_SOCK_DIAG)))?;
    // The kernel has answered when `send` returns.
    socket.set_nonblocking(true)?;
    socket.send(&request(local, remote))?;
    let mut reply = [0; 1024];
    let len = (&socket).read(&mut reply)?;
    parse(&reply[..len]).ok_or_else(|| io::Error::other("sock_diag does not describe the connection"))
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let address = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let (family, protocol) = (i32::from(Domain::for_address(local)), i32::from(Protocol::TCP));
    let interface = if let SocketAddr::V6(remote) = remote { remote.scope_id() } else { 0 };
    [
        &REQUEST_LEN.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        &[family as u8, protocol as u8, 1 << (INET_DIAG_INFO - 1), 0],
        &[0xff; 4],
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &address(local.ip()),
        &address(remote.ip()),
        &interface.to_ne_bytes(),
        &[0xff; 8],
    ]
    .concat()
}

fn parse(reply: &[u8]) -> Option<SendState> {
    let u16_at = |at: usize| Some(u16::from_ne_bytes(*reply.get(at..)?.first_chunk()?));
    let u32_at = |at: usize| Some(u32::from_ne_bytes(*reply.get(at..)?.first_chunk()?));
    if u16_at(TYPE_AT)? != SOCK_DIAG_BY_FAMILY {
        return None;
    }
    let mut attribute = ATTRIBUTES_AT;
    while u16_at(attribute + 2)? != INET_DIAG_INFO {
        attribute += usize::from(u16_at(attribute)?).next_multiple_of(4).max(4);
    }
    let info = attribute + 4;
    Some(SendState {
        unacknowledged: u32_at(WRITE_QUEUE_AT)?,
        unanswered: *reply.get(info + RETRANSMITS_AT)?.max(reply.get(info + PROBES_AT)?),
        silence: Duration::from_millis(u32_at(info + LAST_ACK_RECEIVED_AT)?.into()),
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn bytes_that_the_peer_has_no_room_for_are_unacknowledged() {
        // A machine may lack IPv6.
        let v6 = TcpListener::bind("[::1]:0").ok();
        for listener in [TcpListener::bind("127.0.0.1:0").unwrap()].into_iter().chain(v6) {
            let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (mut stream, remote) = listener.accept().unwrap();
            let state = || send_state(listener.local_addr().unwrap(), remote).unwrap();
            assert_eq!((state().unacknowledged, state().unanswered), (0, 0));
            stream.set_nonblocking(true).unwrap();
            while stream.write(&[0; 1 << 16]).is_ok() {}
            assert!(state().unacknowledged > 0);
        }
    }
}
