//! What the parameters whose names begin with `tls-` come to: for clients, for HTTP and for links between nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};

use super::bus::{LinkTls, NodeVerifier};
use super::http::HttpTls;
use super::server::Server;
use crate::config::{Configuration, TlsAuthClients, TlsCluster, TlsProtocols};

impl Server {
    /// New connections and links use the files that this configuration names. If one cannot be used, nothing changes.
    pub(super) fn load_certificates(&mut self, config: &Configuration) -> Result<(), String> {
        let clients = self.tls.is_some().then(|| for_clients(config, config.tls_auth_clients)).transpose()?;
        let http = config.tls_http.then(|| for_http(config)).transpose()?;
        let links = (config.tls_cluster != TlsCluster::No).then(|| for_links(config)).transpose()?;
        if let (Some(acceptor), Some(clients)) = (&self.tls, clients) {
            acceptor.replace(clients);
        }
        if let Some(mailbox) = &self.http {
            mailbox.encrypt_with(http);
        }
        self.bus.encrypt_with(links, self.poll.registry());
        Ok(())
    }
}

/// The cryptography: that of `ring`, since it builds with a C compiler alone and in seconds. Its keys are not agreed on in a way that
/// a quantum computer could not undo one day; `aws-lc-rs` would do that, and takes minutes to build.
#[expect(deprecated, reason = "the advice is against what is told above")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// How clients are served, or what is wrong with the parameters.
pub(super) fn for_clients(config: &Configuration, auth: TlsAuthClients) -> Result<Arc<ServerConfig>, String> {
    let own = identity(config)?;
    let verifier = if auth == TlsAuthClients::No {
        WebPkiClientVerifier::no_client_auth()
    } else {
        const NEEDED: &str = "tls-ca-cert-file (or say tls-auth-clients no)";
        let roots = authorities(&file(config, NEEDED, &config.tls_ca_cert_file)?)?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
        let verifier =
            if auth == TlsAuthClients::Optional { verifier.allow_unauthenticated() } else { verifier };
        verifier.build().map_err(|error| format!("tls-ca-cert-file: {error}"))?
    };
    let mut server = server_config(config, own, verifier)?;
    // Clients that come back need no new signature.
    server.ticketer = ring::Ticketer::new().map_err(|error| error.to_string())?;
    Ok(Arc::new(server))
}

/// Health checks have no certificates, so the handshake demands none; all other requests do.
fn for_http(config: &Configuration) -> Result<HttpTls, String> {
    let needs_certificate = config.tls_auth_clients == TlsAuthClients::Yes;
    let auth = if needs_certificate { TlsAuthClients::Optional } else { config.tls_auth_clients };
    Ok(HttpTls { config: for_clients(config, auth)?, needs_certificate })
}

fn for_links(config: &Configuration) -> Result<LinkTls, String> {
    let (chain, key) = identity(config)?;
    let roots = authorities(&file(config, "tls-ca-cert-file for tls-cluster", &config.tls_ca_cert_file)?)?;
    let verifier = Arc::new(NodeVerifier { roots, algorithms: provider().signature_verification_algorithms });
    let accepting = server_config(config, (chain.clone(), key.clone_key()), verifier.clone())?;
    let opening = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&versions(config));
    let opening = opening.and_then(|opening| {
        opening.dangerous().with_custom_certificate_verifier(verifier).with_client_auth_cert(chain, key)
    });
    let mut opening = opening.map_err(|error| error.to_string())?;
    // Links are few and live long: each one shows its certificates.
    opening.resumption = rustls::client::Resumption::disabled();
    Ok(LinkTls { mode: config.tls_cluster, accepting: Arc::new(accepting), opening: Arc::new(opening) })
}

/// The certificates that this node shows, and its key.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn identity(config: &Configuration) -> Result<Identity, String> {
    let chain = certificates("tls-cert-file", &file(config, "tls-cert-file", &config.tls_cert_file)?)?;
    let path = file(config, "tls-key-file", &config.tls_key_file)?;
    let key = PrivateKeyDer::from_pem_file(&path)
        .map_err(|error| format!("tls-key-file {}: {}", path.display(), why(&error)))?;
    Ok((chain, key))
}

fn server_config(
    config: &Configuration,
    (chain, key): Identity,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, String> {
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&versions(config));
    let builder = builder.map_err(|error| error.to_string())?.with_client_cert_verifier(verifier);
    builder
        .with_single_cert(chain, key)
        .map_err(|error| format!("tls-cert-file and tls-key-file do not fit together: {error}"))
}

fn versions(config: &Configuration) -> Vec<&'static SupportedProtocolVersion> {
    match config.tls_protocols {
        TlsProtocols::Both => vec![&TLS12, &TLS13],
        TlsProtocols::Only12 => vec![&TLS12],
        TlsProtocols::Only13 => vec![&TLS13],
    }
}

fn file(config: &Configuration, name: &str, path: &Option<PathBuf>) -> Result<PathBuf, String> {
    let path =
        path.as_ref().ok_or_else(|| format!("encrypted connections need {name}: a file in PEM format"))?;
    Ok(config.path_of(path))
}

fn authorities(path: &Path) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates("tls-ca-cert-file", path)? {
        roots.add(certificate).map_err(|error| format!("tls-ca-cert-file {}: {error}", path.display()))?;
    }
    Ok(roots)
}

fn certificates(name: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let found = read.map_err(|error| format!("{name} {}: {}", path.display(), why(&error)))?;
    if found.is_empty() {
        Err(format!("{name} {}: it has no certificate", path.display()))
    } else {
        Ok(found)
    }
}

fn why(error: &pem::Error) -> String {
    match error {
        pem::Error::Io(error) => super::process::os_text(error),
        pem::Error::NoItemsFound => "it has no private key in PEM format without a password".to_owned(),
        error => error.to_string(),
    }
}
