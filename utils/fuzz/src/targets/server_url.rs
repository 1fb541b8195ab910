//! Bytes as a list of server URLs, and as a part of the password in one. Nothing connects.

use disque::client::Config;

const MARKER: &str = "s3cr3t";

pub(super) fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Err(error) = Config::new(&text) {
        assert!(!error.to_string().is_empty());
    }
    if let Err(error) = Config::new(&format!("disque://user:{MARKER}{text}{MARKER}@localhost")) {
        assert!(!format!("{error} {error:?}").contains(MARKER), "{error}");
    }
    let escaped: String = data.iter().map(|byte| format!("%{byte:02x}")).collect();
    Config::new(&format!("disque://:{escaped}@localhost")).expect("any password can be escaped");
}

pub(super) fn words() -> Vec<Vec<u8>> {
    super::split_words("disque://|rediss://|:|@|,|/|?|#|%|%2f|[::1]|[|localhost|65536|é")
}
