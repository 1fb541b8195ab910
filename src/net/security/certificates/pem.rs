//! Reads certificates and keys from the PEM files that settings name.

use std::path::Path;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::net::process::os_text;
use crate::types::pem;

pub(super) fn certificates(name: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    read(name, path, pem::certificates)
}

pub(super) fn private_key(name: &str, path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    read(name, path, pem::private_key)
}

/// Reads and parses a file. An error begins with `name`, the setting that names the file, and with its path.
fn read<T>(name: &str, path: &Path, parse: fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let parsed = std::fs::read(path).map_err(|error| os_text(&error)).and_then(|bytes| parse(&bytes));
    parsed.map_err(|why| format!("{name} {}: {why}", pem::shown_path(path)))
}
