//! Inspects the server's own certificate for its validity period and for properties that TLS libraries reject, so
//! that errors can name the cause.

use rustls::pki_types::CertificateDer;
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, SubjectKeyIdentifier};
use x509_cert::time::Time;

use crate::types::UnixMillis;

const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
const P384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");
const P521: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.35");

/// Advice for error messages: the key types that the cryptography provider can sign with.
pub(super) const SUPPORTED_KEYS: &str = "use ECDSA P-256 or P-384, Ed25519, or RSA of 2048 to 4096 bits";

/// The chain of `tls-cert-file`.
pub(super) struct Chain {
    /// The node's certificate and its issuer. Later certificates of the chain are ignored: they may be
    /// expired cross-signatures that clients skip.
    certificates: Vec<CertificateInner<Raw>>,
}

impl Chain {
    pub(super) fn parse(chain: &[CertificateDer<'_>]) -> Chain {
        Chain {
            certificates: chain
                .iter()
                .take(2)
                .map_while(|der| CertificateInner::from_der(der).ok())
                .collect(),
        }
    }

    /// Returns the earliest expiry of the certificates.
    pub(super) fn expiry(&self) -> Option<UnixMillis> {
        self.certificates
            .iter()
            .map(|certificate| millis(certificate.tbs_certificate().validity().not_after))
            .min()
    }

    /// Refuses a chain that is expired or not yet valid.
    pub(super) fn check_validity(&self, now: UnixMillis) -> Result<(), String> {
        for (certificate, what) in self.certificates.iter().zip(["certificate", "certificate of the issuer"])
        {
            let validity = certificate.tbs_certificate().validity();
            if millis(validity.not_after) < now {
                return Err(format!("the {what} expired at {}", validity.not_after));
            }
            if millis(validity.not_before) > now {
                return Err(format!("the {what} is not valid before {}", validity.not_before));
            }
        }
        Ok(())
    }

    /// Refuses a certificate that this server cannot use at all.
    pub(super) fn check_support(&self) -> Result<(), String> {
        let Some(own) = self.certificates.first().map(CertificateInner::tbs_certificate) else {
            return Ok(());
        };
        if own.version() != Version::V3 {
            return Err("the certificate is X.509 version 1, and TLS needs version 3; issue it with a subjectAltName \
                        extension (openssl x509 -req -extfile FILE)"
                .to_owned());
        }
        let parameters = own.subject_public_key_info().algorithm.parameters.as_ref();
        // Of the supported keys, only ECDSA keys have a parameter that names a curve.
        match parameters.and_then(|parameters| parameters.decode_as::<ObjectIdentifier>().ok()) {
            None | Some(P256 | P384) => Ok(()),
            Some(P521) => Err(format!("the curve P-521 is not supported; {SUPPORTED_KEYS}")),
            Some(curve) => Err(format!("the curve {curve} is not supported; {SUPPORTED_KEYS}")),
        }
    }

    /// Whether the node's certificate is a CA certificate, as `openssl req -x509` makes by default.
    pub(super) fn is_authority(&self) -> bool {
        let own = self.certificates.first().map(CertificateInner::tbs_certificate);
        matches!(own.map(|own| own.get_extension::<BasicConstraints>()), Some(Ok(Some((_, constraints)))) if constraints.ca)
    }
}

/// Returns when the first of the `authorities` expires that have signed `chain`, directly or through others. Of several
/// certificates of one authority, the latest counts, since the file has the old and the new one during a renewal.
pub(super) fn expiry_of_authorities(
    chain: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
) -> Option<UnixMillis> {
    /// Ends the search if certificates have signed each other.
    const MAX_DEPTH: usize = 8;
    let [chain, authorities] = [chain, authorities].map(|list| {
        Vec::from_iter(list.iter().filter_map(|der| CertificateInner::<Raw>::from_der(der).ok()))
    });
    let end =
        |certificate: &CertificateInner<Raw>| millis(certificate.tbs_certificate().validity().not_after);
    let (mut current, mut expiry) = (chain.first()?, None);
    for _ in 0..MAX_DEPTH {
        let trusted = authorities.iter().filter(|issuer| has_issued(issuer, current));
        let trusted = trusted.max_by_key(|issuer| end(issuer));
        expiry = expiry.into_iter().chain(trusted.map(end)).min();
        match trusted.or_else(|| chain.iter().find(|issuer| has_issued(issuer, current))) {
            Some(issuer) if !has_issued(issuer, issuer) => current = issuer,
            _ => break,
        }
    }
    expiry
}

/// Compares the names, and the key identifiers if both certificates have them.
fn has_issued(issuer: &CertificateInner<Raw>, certificate: &CertificateInner<Raw>) -> bool {
    let (issuer, certificate) = (issuer.tbs_certificate(), certificate.tbs_certificate());
    let key = issuer.get_extension::<SubjectKeyIdentifier>().ok().flatten().map(|(_, key)| key.0);
    let signer = certificate.get_extension::<AuthorityKeyIdentifier>().ok().flatten();
    issuer.subject() == certificate.issuer()
        && key
            .zip(signer.and_then(|(_, signer)| signer.key_identifier))
            .is_none_or(|(key, signer)| key == signer)
}

fn millis(time: Time) -> UnixMillis {
    UnixMillis(time.to_unix_duration().as_secs() * 1000)
}
