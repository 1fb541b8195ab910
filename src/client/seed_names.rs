//! Certificate verification for nodes that are announced by IP address.
//!
//! A *seed* is an address that the user configured. Nodes announce IP addresses by default, while many
//! certificates carry only DNS names, so a seed's name is accepted for such a node.

use std::io;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// The standard verification, except that a seed's host name may stand in for an IP address.
#[derive(Debug)]
pub(super) struct SeedNameVerifier {
    standard: Arc<WebPkiServerVerifier>,
    seed_names: Vec<ServerName<'static>>,
}

impl SeedNameVerifier {
    pub(super) fn new(
        roots: RootCertStore,
        provider: Arc<CryptoProvider>,
        seed_names: &[String],
    ) -> io::Result<SeedNameVerifier> {
        let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Ok(SeedNameVerifier {
            standard: standard.map_err(io::Error::other)?,
            seed_names: seed_names.iter().filter_map(|name| name.clone().try_into().ok()).collect(),
        })
    }
}

impl ServerCertVerifier for SeedNameVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        dialed: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |name: &ServerName<'_>| {
            self.standard.verify_server_cert(certificate, intermediates, name, ocsp_response, now)
        };
        verify(dialed).or_else(|error| match dialed {
            ServerName::IpAddress(_) => {
                self.seed_names.iter().find_map(|name| verify(name).ok()).ok_or(error)
            }
            _ => Err(error),
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
