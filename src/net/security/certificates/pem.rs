//! Reads certificates and keys from PEM files, with errors that name the cause.

use std::path::Path;

use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::net::process::os_text;
use crate::types::text;

pub(super) fn certificates(name: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    read(name, path, |text| match CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err("it has no certificate".to_owned()),
        found => found.map_err(|error| error.to_string()),
    })
}

pub(super) fn private_key(name: &str, path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    read(name, path, |text| match PrivateKeyDer::from_pem_slice(text) {
        _ if String::from_utf8_lossy(text).contains("ENCRYPTED") => {
            Err("the key has a password; remove it with: openssl pkey -in FILE -out NEW".to_owned())
        }
        Err(pem::Error::NoItemsFound) => {
            Err("it has no private key in PEM format without a password".to_owned())
        }
        key => key.map_err(|error| error.to_string()),
    })
}

/// Reads and parses a file. An error begins with `name`, the setting that names the file, and with its path.
fn read<T>(name: &str, path: &Path, parse: impl Fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let parsed = std::fs::read(path).map_err(|error| os_text(&error)).and_then(|bytes| match bytes[..] {
        // An ASN.1 sequence with a length of one or two bytes.
        [0x30, 0x81 | 0x82, ..] => Err("it is in DER or PKCS #12 format; convert it to PEM".to_owned()),
        _ => parse(&text::normalize_pem(&bytes).map_err(|error| error.to_string())?),
    });
    parsed.map_err(|why| format!("{name} {}: {why}", path.display()))
}
