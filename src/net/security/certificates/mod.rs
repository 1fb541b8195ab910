//! Builds the TLS configurations for clients, HTTP and the cluster bus from the `tls-*` parameters.

mod inspect;
mod pem;
mod reload;

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use mio::Registry;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};

use super::Security;
use crate::config::{Configuration, Setting, TlsAuthClients, TlsCluster, TlsProtocols};
use crate::net::peers::{LinkTls, NodeVerifier, Peers};
use crate::net::socket::tls::Acceptor;
use crate::types::UnixMillis;
use crate::types::tls_advice::CA_AS_OWN_CERTIFICATE;
use inspect::{Chain, SUPPORTED_KEYS};

/// The TLS state of the server: the certificate in use and the configurations built from it.
#[derive(Default)]
pub(in crate::net) struct Certificates {
    /// The state shared by the connections of the TLS port, if that is open.
    acceptor: Option<Rc<Acceptor>>,
    http: Option<HttpTls>,
    /// `None` while nothing uses TLS.
    loaded: Option<Loaded>,
    /// Whether the load at startup is done. Later loads refuse a new certificate that is not currently valid.
    has_started: bool,
    watch: reload::Watch,
}

/// The certificate in use, and the state of the files from which it was read.
#[derive(Debug)]
struct Loaded {
    chain: Vec<CertificateDer<'static>>,
    expiry: Option<Expiry>,
    files: reload::Fingerprint,
}

/// When clients begin to refuse the certificate in use.
#[derive(Clone, Copy, Debug)]
pub(in crate::net) struct Expiry {
    pub(in crate::net) at: UnixMillis,
    /// The setting that names the file with the certificate that expires then.
    pub(in crate::net) file: Setting,
}

impl Expiry {
    fn of(chain: &[CertificateDer<'_>], config: &Configuration) -> Option<Expiry> {
        // Where the file is needed, its errors are reported when the TLS configurations are built.
        let authorities = config.tls_ca_cert_file.as_ref();
        let authorities =
            authorities.and_then(|path| pem::certificates("tls-ca-cert-file", &config.path_of(path)).ok());
        let of_authorities = inspect::expiry_of_authorities(chain, &authorities.unwrap_or_default());
        let ends =
            [(Chain::parse(chain).expiry(), Setting::TlsCertFile), (of_authorities, Setting::TlsCaCertFile)];
        ends.into_iter()
            .filter_map(|(at, file)| Some(Expiry { at: at?, file }))
            .min_by_key(|expiry| expiry.at)
    }
}

/// The TLS configuration for new HTTP connections.
#[derive(Clone)]
pub(in crate::net) struct HttpTls {
    pub(in crate::net) config: Arc<ServerConfig>,
    /// Whether all requests but health checks need a client certificate.
    pub(in crate::net) needs_certificate: bool,
}

impl Certificates {
    pub(super) fn new(acceptor: Option<Rc<Acceptor>>) -> Certificates {
        Certificates { acceptor, ..Certificates::default() }
    }

    /// Reads the node's certificate and key. A certificate that is expired or not yet valid is accepted in two
    /// cases: at startup, so that the node can serve its other ports, and if it is already in use.
    fn read(&self, config: &Configuration) -> Result<(Identity, Loaded), String> {
        // Taken first, so that a change during the read is seen by the next check.
        let files = reload::fingerprint(config);
        let Identity { chain, key } = identity(config)?;
        let parsed = Chain::parse(&chain);
        if self.loaded.as_ref().is_none_or(|loaded| loaded.chain != chain) {
            match parsed.check_validity(wall_clock()).map_err(|why| about_certificate(config, &why)) {
                Err(error) if self.has_started => return Err(error),
                Err(error) => tracing::error!("{error}; clients and other nodes will refuse it"),
                Ok(()) => {}
            }
            if parsed.is_authority() {
                tracing::warn!("{}", about_certificate(config, CA_AS_OWN_CERTIFICATE));
            }
        }
        Ok((
            Identity { chain: chain.clone(), key },
            Loaded { expiry: Expiry::of(&chain, config), chain, files },
        ))
    }
}

impl Security {
    /// Loads the configured TLS files for new connections and links. If any file is unusable, nothing changes.
    pub(in crate::net) fn load_certificates(
        &mut self,
        config: &Configuration,
        peers: &mut Peers,
        registry: &Registry,
    ) -> Result<(), String> {
        peers.encrypt_with(self.read_certificates(config)?, registry);
        Ok(())
    }

    /// Loads the configured TLS files for new connections, and returns the configuration for links.
    pub(in crate::net) fn read_certificates(
        &mut self,
        config: &Configuration,
    ) -> Result<Option<LinkTls>, String> {
        let (mut http, mut links, mut loaded) = (None, None, None);
        if self.certificates.acceptor.is_some() || config.tls_http || config.tls_cluster != TlsCluster::No {
            let (own, read) = self.certificates.read(config)?;
            let clients = self
                .certificates
                .acceptor
                .is_some()
                .then(|| for_clients_as(config, &own, config.tls_auth_clients))
                .transpose()?;
            http = config.tls_http.then(|| for_http(config, &own)).transpose()?;
            links = (config.tls_cluster != TlsCluster::No).then(|| for_links(config, &own)).transpose()?;
            loaded = Some(read);
            if let (Some(acceptor), Some(clients)) = (&self.certificates.acceptor, clients) {
                acceptor.replace(clients);
            }
        }
        self.certificates.http = http;
        (self.certificates.loaded, self.certificates.has_started) = (loaded, true);
        Ok(links)
    }

    /// Returns the TLS configuration for new HTTP connections.
    pub(in crate::net) fn http_tls(&self) -> Option<HttpTls> {
        self.certificates.http.clone()
    }

    /// Returns when the certificate in use expires, or one of its authorities.
    pub(in crate::net) fn certificate_expiry(&self) -> Option<Expiry> {
        self.certificates.loaded.as_ref()?.expiry
    }
}

/// Returns the wall clock time, against which peers check certificates. The event loop's clock may differ from it.
fn wall_clock() -> UnixMillis {
    UnixMillis(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64))
}

fn about_certificate(config: &Configuration, text: &str) -> String {
    let path = config.path_of(config.tls_cert_file.as_deref().unwrap_or(Path::new("")));
    format!("tls-cert-file {}: {text}", path.display())
}

/// Returns the cryptography provider. `ring` builds in seconds with only a C compiler, but has no post-quantum key
/// exchange. `aws-lc-rs` has one, and takes minutes to build.
#[expect(deprecated, reason = "the advice is against what is told above")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Builds the TLS configuration for client connections from the configured files.
pub(in crate::net) fn for_clients(
    config: &Configuration,
    auth: TlsAuthClients,
) -> Result<Arc<ServerConfig>, String> {
    for_clients_as(config, &identity(config)?, auth)
}

/// Builds the TLS configuration for client connections, in which this node presents `own`.
fn for_clients_as(
    config: &Configuration,
    own: &Identity,
    auth: TlsAuthClients,
) -> Result<Arc<ServerConfig>, String> {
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
    if auth == TlsAuthClients::No {
        // Session tickets let returning clients resume without a new signature.
        server.ticketer = ring::Ticketer::new().map_err(|error| error.to_string())?;
    }
    Ok(Arc::new(server))
}

/// Builds the TLS configuration for HTTP. Health checks have no client certificate, so the handshake never requires
/// one. `needs_certificate` enforces it for all other requests.
fn for_http(config: &Configuration, own: &Identity) -> Result<HttpTls, String> {
    let needs_certificate = config.tls_auth_clients == TlsAuthClients::Yes;
    let auth = if needs_certificate { TlsAuthClients::Optional } else { config.tls_auth_clients };
    Ok(HttpTls { config: for_clients_as(config, own, auth)?, needs_certificate })
}

/// Builds the TLS configurations for incoming and outgoing links between nodes.
fn for_links(config: &Configuration, own: &Identity) -> Result<LinkTls, String> {
    let roots = authorities(&file(config, "tls-ca-cert-file for tls-cluster", &config.tls_ca_cert_file)?)?;
    let verifier = Arc::new(NodeVerifier { roots, algorithms: provider().signature_verification_algorithms });
    let accepting = server_config(config, own, verifier.clone())?;
    let opening = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&versions(config));
    // `dangerous` is how `rustls` takes a custom verifier. `NodeVerifier` checks the CA but no host name.
    let opening = opening.and_then(|opening| {
        opening
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(own.chain.clone(), own.key.clone_key())
    });
    let mut opening = opening.map_err(|error| error.to_string())?;
    // Disable resumption so that every link presents its certificates. Links are few and long-lived.
    opening.resumption = rustls::client::Resumption::disabled();
    Ok(LinkTls { mode: config.tls_cluster, accepting: Arc::new(accepting), opening: Arc::new(opening) })
}

/// This node's certificate chain and private key.
struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

/// Reads the node's certificate chain and key, and checks that both are of a supported kind.
fn identity(config: &Configuration) -> Result<Identity, String> {
    let chain = pem::certificates("tls-cert-file", &file(config, "tls-cert-file", &config.tls_cert_file)?)?;
    Chain::parse(&chain).check_support().map_err(|why| about_certificate(config, &why))?;
    let path = file(config, "tls-key-file", &config.tls_key_file)?;
    let key = pem::private_key("tls-key-file", &path)?;
    if provider().key_provider.load_private_key(key.clone_key()).is_err() {
        return Err(format!(
            "tls-key-file {}: this kind of key is not supported; {SUPPORTED_KEYS}",
            path.display()
        ));
    }
    Ok(Identity { chain, key })
}

fn server_config(
    config: &Configuration,
    Identity { chain, key }: &Identity,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, String> {
    let checks_certificates = verifier.offer_client_auth();
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&versions(config));
    let builder = builder.map_err(|error| error.to_string())?.with_client_cert_verifier(verifier);
    let mut server = builder
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(|error| format!("tls-cert-file and tls-key-file do not fit together: {error}"))?;
    if checks_certificates {
        // A resumed session skips the verifier, and can be renewed for ever, so it would outlive its certificate.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
    }
    Ok(server)
}

fn versions(config: &Configuration) -> Vec<&'static SupportedProtocolVersion> {
    match config.tls_protocols {
        TlsProtocols::Both => vec![&TLS12, &TLS13],
        TlsProtocols::Only12 => vec![&TLS12],
        TlsProtocols::Only13 => vec![&TLS13],
    }
}

/// Resolves the path of a required setting. `name` describes the setting in the error if it is not set.
fn file(config: &Configuration, name: &str, path: &Option<PathBuf>) -> Result<PathBuf, String> {
    let path =
        path.as_ref().ok_or_else(|| format!("encrypted connections need {name}: a file in PEM format"))?;
    Ok(config.path_of(path))
}

/// Reads the trusted CA certificates.
fn authorities(path: &Path) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in pem::certificates("tls-ca-cert-file", path)? {
        roots.add(certificate).map_err(|error| format!("tls-ca-cert-file {}: {error}", path.display()))?;
    }
    Ok(roots)
}
