//! Adds plain explanations to errors of the TLS library, for the server's log and for the command-line tools.

/// What is wrong with the self-signed certificate that `openssl req -x509` makes by default.
pub(crate) const CA_AS_OWN_CERTIFICATE: &str = "a CA certificate (basicConstraints CA:TRUE) is used as a server or client \
     certificate, which other nodes and the disque tools refuse; issue one from this CA, or self-sign with: \
     openssl req -x509 -addext basicConstraints=critical,CA:FALSE";

/// Parts of error texts, and their causes. The library exposes most of these errors only as text.
const CAUSES: [(&str, &str); 8] = [
    ("CaUsedAsEndEntity", CA_AS_OWN_CERTIFICATE),
    (
        "UnsupportedCertVersion",
        "the peer's certificate is X.509 version 1; issue it with extensions, as version 3",
    ),
    (
        "UnsupportedSignatureAlgorithm",
        "a certificate in the peer's chain has an unsupported key or hash, such as P-521 or SHA-1",
    ),
    ("NoSignatureSchemesInCommon", "the peer has an unsupported kind of key, such as P-521"),
    (
        "UnknownIssuer",
        "the peer's certificate is not from a trusted CA, or an intermediate certificate is missing",
    ),
    ("UnknownCA", "the peer does not trust the CA of our certificate"),
    ("sent no certificates", "a client certificate is required; see tls-auth-clients"),
    ("InvalidContentType", "the peer does not use TLS on this port"),
];

/// Formats an error, followed by its cause if that is known.
pub(crate) fn explained(error: &impl std::fmt::Display) -> String {
    let text = error.to_string();
    match CAUSES.iter().find(|(part, _)| text.contains(part)) {
        Some((_, cause)) => format!("{text} ({cause})"),
        None => text,
    }
}
