//! Records of TLS after the handshake, cut anywhere and changed on their way: the server reads a beginning of what the client
//! wrote, and all of it if nothing was changed.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};
use std::sync::{Arc, LazyLock};

use disque::tunnel::Tunnel;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

use super::tampering::{plan_and_texts, tamper};

/// A server, and a client for each version of TLS.
static ENDS: LazyLock<(Arc<ServerConfig>, Vec<Arc<ClientConfig>>)> = LazyLock::new(ends);

#[expect(deprecated, reason = "the cryptography is that of the server: see net/security/certificates")]
fn ends() -> (Arc<ServerConfig>, Vec<Arc<ClientConfig>>) {
    let certificate = |pem: &[u8]| CertificateDer::from_pem_slice(pem).expect("it is a certificate");
    let chain = vec![certificate(include_bytes!("../../../../tests/tls/server.crt"))];
    let key = PrivateKeyDer::from_pem_slice(include_bytes!("../../../../tests/tls/server.key"))
        .expect("it is a key");
    let server =
        ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).expect("they fit");
    let mut roots = RootCertStore::empty();
    roots
        .add(certificate(include_bytes!("../../../../tests/tls/authority.crt")))
        .expect("it is an authority");
    let clients = rustls::ALL_VERSIONS.iter().map(|version| {
        let client = ClientConfig::builder_with_protocol_versions(&[version]);
        Arc::new(client.with_root_certificates(roots.clone()).with_no_client_auth())
    });
    (Arc::new(server), clients.collect())
}

/// A socket that does not wait, and moves so many bytes at a time.
struct Socket {
    input: VecDeque<u8>,
    output: Vec<u8>,
    chunk: usize,
}

impl Read for Socket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = buf.len().min(self.chunk);
        if self.input.is_empty() {
            Err(io::ErrorKind::WouldBlock.into())
        } else {
            self.input.read(&mut buf[..len])
        }
    }
}

impl Write for Socket {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.output.write(&buf[..buf.len().min(self.chunk)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn run(data: &[u8]) {
    let Some(([version, chunk, room], data)) = data.split_first_chunk() else { return };
    let (plan, texts) = plan_and_texts(data);
    let (server, clients) = &*ENDS;
    let client = Arc::clone(&clients[usize::from(*version) % clients.len()]);
    let name = "localhost".try_into().expect("it is a name");
    let mut client = Tunnel::new(ClientConnection::new(client, name).expect("the settings are right"));
    let mut server = Tunnel::new(ServerConnection::new(Arc::clone(server)).expect("the settings are right"));
    let [mut near, mut far] = [(); 2].map(|()| Socket {
        input: VecDeque::new(),
        output: Vec::new(),
        chunk: usize::from(*chunk) + 1,
    });
    let mut buf = vec![0; usize::from(*room) + 1];
    client.send(&mut near).expect("the socket takes all");
    for _ in 0..2 {
        far.input.extend(near.output.drain(..));
        server.fill(&mut far, &mut buf).expect_err("nothing was said yet");
        near.input.extend(far.output.drain(..));
        client.fill(&mut near, &mut buf).expect_err("nothing was said yet");
    }
    assert!(!server.is_shaking_hands() && !client.is_shaking_hands());

    for text in &texts {
        assert_eq!(client.write(&mut near, &[IoSlice::new(text)]).ok(), Some(text.len()));
    }
    far.input = tamper(near.output.clone(), plan).into();
    let is_untouched = far.input == near.output;
    let mut heard = Vec::new();
    // As the event loop does it, which no socket wakes for what a short read has left.
    while let Ok(len) = server.fill(&mut far, &mut buf) {
        heard.extend_from_slice(&buf[..len]);
        if len < buf.len() {
            break;
        }
    }
    assert!(far.input.is_empty() || server.has_ended(), "bytes are left that nobody will read");
    assert!(texts.concat().starts_with(&heard), "the server has read what the client has not written");
    assert!(!is_untouched || (heard == texts.concat() && !server.has_ended()));
}
