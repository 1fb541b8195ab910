//! Parses certificates and keys in PEM format, for the server and the clients.
//!
//! An error names the fault, and never quotes the text. The parser's own errors do, and a certificate's file may hold a key.

use std::borrow::Cow;
use std::path::Path;

use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::text;

const BEGIN: &str = "-----BEGIN";

/// Returns the certificates of a file, of which there is at least one.
pub(crate) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = normalize(file)?;
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err(pem::Error::NoItemsFound),
        found => found,
    }
    .map_err(|error| fault(&error, &text, "it has no certificate"))
}

/// Returns the first private key of a file.
pub(crate) fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = normalize(file)?;
    if text.contains("ENCRYPTED") {
        return Err("the key has a password; remove it with: openssl pkey -in FILE -out NEW".to_owned());
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|error| fault(&error, &text, "it has no private key in PEM format without a password"))
}

/// Returns a file's path for an error, unless the contents of the file were given in its place.
pub(crate) fn shown_path(path: &Path) -> Cow<'_, str> {
    let bytes = path.as_os_str().as_encoded_bytes();
    // A directory may have been put before the text.
    let mut tails = (0..bytes.len()).filter(|at| *at == 0 || bytes[at - 1] == b'/').map(|at| &bytes[at..]);
    match tails.any(is_key_text) {
        true => "(PEM text in place of the path of a file)".into(),
        false => path.to_string_lossy(),
    }
}

/// Whether a value holds a key or a certificate: as PEM text, as that text in base64, which Kubernetes shows, or as the
/// base64 between its BEGIN and END lines.
pub(crate) fn is_key_text(value: &[u8]) -> bool {
    const MARKS: [&str; 3] = ["---BEGIN", "PRIVATE KEY", "LS0tLS1CRUdJTi"];
    /// The length of an Ed25519 key, which is the shortest.
    const SHORTEST_BODY: usize = 64;
    // The body is an ASN.1 sequence, whose first two characters depend on its length.
    let is_body = |word: &[u8]| {
        matches!(word, [b'M', b'C'..=b'I', ..])
            && word.get(..SHORTEST_BODY).is_some_and(|start| start.iter().all(is_base64))
    };
    MARKS.iter().any(|mark| value.windows(mark.len()).any(|part| part == mark.as_bytes()))
        || value.split(|byte| !is_base64(byte) || *byte == b'=').any(is_body)
}

pub(crate) fn is_base64(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+/=".contains(byte)
}

/// Decodes a file. Its lines may be indented, and may have been joined by concatenating files without a final line ending.
fn normalize(file: &[u8]) -> Result<String, String> {
    // An ASN.1 sequence with a length of one or two bytes.
    if let [0x30, 0x81 | 0x82, ..] = file {
        return Err("it is in DER or PKCS #12 format; convert it to PEM".to_owned());
    }
    let decoded = text::normalize(file).map_err(|error| error.to_string())?;
    // Ten dashes are an END line that runs into the next BEGIN line.
    let split =
        String::from_utf8_lossy(&text::with_plain_spaces(&decoded)).replace("----------", "-----\n-----");
    Ok(split.lines().flat_map(|line| [line.trim_ascii(), "\n"]).collect())
}

/// Says why `text` cannot be parsed. `if_absent` is the answer if it is well-formed, but lacks the wanted item.
fn fault(error: &pem::Error, text: &str, if_absent: &str) -> String {
    let joined_line = text.lines().find(|line| line.contains(BEGIN) && line.contains("-----END"));
    match (joined_line, error) {
        (Some(line), _) if line.contains("\\n") => {
            "it has the characters \\n in place of its line ends; write real ones"
        }
        (Some(_), _) => "its line ends are missing; BEGIN and END need lines of their own",
        (None, pem::Error::NoItemsFound) => if_absent,
        (None, pem::Error::MissingSectionEnd { .. }) => "a BEGIN line has no matching END line",
        (None, pem::Error::Base64Decode(_)) => "the text between BEGIN and END is not base64",
        (None, _) => "it is not in PEM format",
    }
    .to_owned()
}
