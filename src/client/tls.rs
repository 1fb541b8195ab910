//! A blocking TLS stream for the client, which one thread can read while another writes.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::seed_names::SeedNameVerifier;
use super::session::Trust;
use crate::types::pem;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// How much is read from the socket at once.
const READ: usize = 16 * 1024;

/// A handle to a TLS connection. Handles from `try_clone` share the TLS state.
pub(crate) struct TlsStream {
    socket: TcpStream,
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    tls: ClientConnection,
    /// Decrypted bytes that have not been read yet.
    plain: Vec<u8>,
}

impl TlsStream {
    /// Runs the TLS handshake on a connected socket, and verifies the server's certificate for `host`.
    pub(crate) fn open(socket: TcpStream, host: &str, trust: &Trust) -> io::Result<TlsStream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let config = Arc::new(trust.config()?);
        let tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
        let mut stream =
            TlsStream { socket, shared: Arc::new(Mutex::new(Shared { tls, plain: Vec::new() })) };
        stream.lock().tls.complete_io(&mut &stream.socket)?;
        stream.flush()?;
        Ok(stream)
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        &self.socket
    }

    pub(crate) fn try_clone(&self) -> io::Result<TlsStream> {
        Ok(TlsStream { socket: self.socket.try_clone()?, shared: Arc::clone(&self.shared) })
    }

    /// Reads decrypted bytes, blocking like the socket. The lock is released while it blocks, so another thread can
    /// write.
    pub(crate) fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut received = [0; READ];
        loop {
            let mut shared = self.lock();
            if !shared.plain.is_empty() {
                let n = shared.plain.len().min(into.len());
                into[..n].copy_from_slice(&shared.plain[..n]);
                shared.plain.drain(..n);
                return Ok(n);
            }
            drop(shared);
            let n = self.socket.read(&mut received)?;
            if n == 0 || !self.lock().decrypt(&received[..n])? {
                return Ok(0);
            }
            // The records may need a response, such as a key update.
            self.flush()?;
        }
    }

    pub(crate) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let taken = self.lock().tls.writer().write(rest)?;
            rest = &rest[taken..];
            self.flush()?;
        }
        Ok(())
    }

    /// Writes the pending TLS records to the socket.
    fn flush(&mut self) -> io::Result<()> {
        let mut shared = self.lock();
        while shared.tls.wants_write() {
            shared.tls.write_tls(&mut &self.socket)?;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// Decrypts received bytes into `plain`. Returns false if the server has closed the stream and nothing is left
    /// to read.
    fn decrypt(&mut self, mut received: &[u8]) -> io::Result<bool> {
        while !received.is_empty() {
            self.tls.read_tls(&mut received)?;
            let state = self.tls.process_new_packets();
            let state = state.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            if state.plaintext_bytes_to_read() > 0 {
                let start = self.plain.len();
                self.plain.resize(start + state.plaintext_bytes_to_read(), 0);
                self.tls.reader().read_exact(&mut self.plain[start..])?;
            }
            if state.peer_has_closed() {
                return Ok(!self.plain.is_empty());
            }
        }
        Ok(true)
    }
}

impl Trust {
    #[expect(
        deprecated,
        reason = "ring builds everywhere, as the server's does: see net/security/certificates"
    )]
    fn provider() -> Arc<CryptoProvider> {
        Arc::new(ring::default_provider())
    }

    pub(crate) fn config(&self) -> io::Result<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(Trust::provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let verifier = SeedNameVerifier::new(self.roots()?, Trust::provider(), &self.seed_names)?;
        // The verifier makes all standard checks, and also accepts a configured host name for an IP address.
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let Some((certificate, key)) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let (chain, key) = (read_pem(certificate, pem::certificates)?, read_pem(key, pem::private_key)?);
        builder.with_client_auth_cert(chain, key).map_err(io::Error::other)
    }

    /// Loads the trusted certificate authorities, from the configured file or else from the system.
    fn roots(&self) -> io::Result<RootCertStore> {
        let mut roots = RootCertStore::empty();
        let found = match &self.authorities {
            Some(path) => read_pem(path, pem::certificates)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        roots.add_parsable_certificates(found);
        if roots.is_empty() {
            return Err(io::Error::other(
                "no authority is known that could vouch for the server; name a file with one",
            ));
        }
        Ok(roots)
    }
}

fn read_pem<T>(path: &Path, parse: fn(&[u8]) -> Result<T, String>) -> io::Result<T> {
    let parsed = std::fs::read(path).map_err(|error| error.to_string()).and_then(|bytes| parse(&bytes));
    parsed.map_err(|why| io::Error::other(format!("{}: {why}", pem::shown_path(path))))
}
