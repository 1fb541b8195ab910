//! Connects to a server: resolves its address, sets up TLS if requested, and logs in.

use std::io::{self, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

use super::connection::read_until;
use super::fault::Fault;
use super::options::Options;
use crate::client::resolve::listening_address;
use crate::client::session::{Credentials, Trust};
use crate::resp::encode_request;
use crate::tunnel::Tunnel;

/// The timeout for the TLS handshake and the greeting. A server that exceeds it probably speaks another protocol.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// A server to connect to.
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    /// The host name that the server's certificate must match.
    host: String,
    tls: Option<Arc<ClientConfig>>,
    credentials: Option<Credentials>,
}

/// A connection, with or without TLS.
pub(super) struct Stream<S = TcpStream> {
    pub(super) socket: S,
    /// The TLS session, if there is one.
    pub(super) tunnel: Option<Box<Tunnel>>,
}

impl Endpoint {
    /// Returns the endpoint of the main server, followed by those of `--nodes`, which use the same TLS settings and
    /// credentials.
    pub(super) fn all(options: &Options) -> Result<Vec<Endpoint>, Fault> {
        let url = options.url.as_ref();
        let trust = Trust {
            authorities: options.cacert.clone(),
            identity: options.cert.clone().zip(options.key.clone()),
            ..Trust::default()
        };
        // Any certificate option turns TLS on, as does a `disques://` URL.
        let encrypts = url.is_some_and(|url| url.is_encrypted) || trust != Trust::default();
        let tls = encrypts.then(|| trust.config().map(Arc::new)).transpose()?;
        let first =
            url.map_or_else(|| format!("{}:{}", options.host, options.port), |url| url.address.to_string());
        let endpoint = |named: &String| {
            let fault = |error| Fault::Connect { address: named.clone(), error };
            let host = named.rsplit_once(':').map_or(named.as_str(), |(host, _)| host);
            Ok(Endpoint {
                address: listening_address(named).map_err(fault)?,
                host: host.trim_matches(['[', ']']).to_owned(),
                tls: tls.clone(),
                credentials: url.and_then(|url| url.credentials.clone()),
            })
        };
        std::iter::once(&first).chain(&options.nodes).map(endpoint).collect()
    }

    /// Opens a blocking connection with `TCP_NODELAY`, and logs in if there are credentials.
    pub(super) fn connect(&self) -> Result<Stream, Fault> {
        let mut stream =
            self.open().map_err(|error| Fault::Connect { address: self.address.to_string(), error })?;
        if let Some(Credentials { user, password }) = &self.credentials {
            let words: Vec<&[u8]> =
                [Some(&b"AUTH"[..]), user.as_deref(), Some(password)].into_iter().flatten().collect();
            stream.write_all(&encode_request(&words))?;
            // A line that begins with `-` is an error reply.
            if let [b'-', why @ ..] = read_until(&mut stream, b"\r\n")?.trim_ascii_end() {
                return Err(Fault::Refused(String::from_utf8_lossy(why).into_owned()));
            }
        }
        Ok(stream)
    }

    fn open(&self) -> io::Result<Stream> {
        let mut socket = TcpStream::connect(self.address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(GREETING_TIMEOUT))?;
        let Some(config) = &self.tls else { return Ok(Stream { socket, tunnel: None }) };
        let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
        let mut tls = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
        tls.complete_io(&mut socket)?;
        Ok(Stream { socket, tunnel: Some(Box::new(Tunnel::new(tls))) })
    }
}

impl Stream<mio::net::TcpStream> {
    /// Reads the available bytes. A short read means that the socket is drained.
    pub(super) fn fill(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.tunnel {
            Some(tunnel) => tunnel.fill(&mut self.socket, buf),
            None => self.socket.read(buf),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.tunnel {
            Some(tunnel) => tunnel.read(&mut self.socket, buf),
            None => self.socket.read(buf),
        }
    }
}

impl<S: Write> Write for Stream<S> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        match &mut self.tunnel {
            Some(tunnel) => tunnel.write(&mut self.socket, &[IoSlice::new(buf)]),
            None => self.socket.write(buf),
        }
    }

    /// Writes as much of the buffered TLS output as the socket accepts.
    fn flush(&mut self) -> io::Result<()> {
        self.tunnel.as_mut().map_or(Ok(()), |tunnel| tunnel.send_what_fits(&mut self.socket))
    }
}
