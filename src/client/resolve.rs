//! Chooses among the addresses of a host name, for tools that need a single one.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// How long each address has to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the first address of `name` that accepts a connection, or else its first address.
///
/// For example, `localhost` is often `::1` first, while the server listens only on 127.0.0.1.
pub(crate) fn listening_address(name: impl ToSocketAddrs) -> io::Result<SocketAddr> {
    let addresses: Vec<SocketAddr> = name.to_socket_addrs()?.collect();
    let accepts = |address: &&SocketAddr| TcpStream::connect_timeout(address, PROBE_TIMEOUT).is_ok();
    match addresses[..] {
        [] => Err(io::ErrorKind::NotFound.into()),
        [only] => Ok(only),
        [first, ..] => Ok(*addresses.iter().find(accepts).unwrap_or(&first)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_address_without_a_listener_is_passed_over() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let open = listener.local_addr().expect("it is bound");
        let closed = SocketAddr::new(open.ip(), 0);
        let chosen = |addresses: [SocketAddr; 2]| listening_address(&addresses[..]).expect("there are two");
        assert_eq!(chosen([closed, open]), open);
        assert_eq!(chosen([open, closed]), open);
        assert_eq!(chosen([closed, closed]), closed);
    }
}
