//! Reads the version of a server, and says once per process if a server is too old for this client.

use std::io::Write as _;
use std::sync::Once;

use super::connection::Address;
use super::{Fields, Reply};

/// The major and minor version of the oldest server that this client supports.
const OLDEST: [u64; 2] = [0, 14];

/// Writes a warning to standard error if a node's reply to `HELLO 2` shows that it is too old.
pub(super) fn warn_if_old(node: &Address, hello: &Reply) {
    static WARNING: Once = Once::new();
    if let Some(version) = old_version(hello) {
        WARNING.call_once(|| {
            let text = "but this package needs 0.14.0 or later; upgrade the server";
            _ = writeln!(std::io::stderr(), "disque: the server at {node} runs version {version}, {text}");
        });
    }
}

fn old_version(hello: &Reply) -> Option<String> {
    if let Reply::Error(text) = hello {
        return text.starts_with(b"ERR wrong number of arguments").then(|| "1.0-rc1".to_owned());
    }
    let version = Fields::from_reply(hello)?.text("version")?;
    let numbers: Vec<u64> = version.split('.').take(2).map(str::parse).collect::<Result<_, _>>().ok()?;
    (numbers[..] < OLDEST[..]).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_before_0_14_0_and_rc1_are_old() {
        let hello =
            |version: &str| Reply::Array(["version", version].map(|word| Reply::Text(word.into())).into());
        for (version, is_old) in [("0.9.0", true), ("0.13.0", true), ("0.14.0", false), ("1.0.0", false)] {
            assert_eq!(old_version(&hello(version)).is_some(), is_old, "{version}");
        }
        let refusal = |text: &str| old_version(&Reply::Error(text.into()));
        assert_eq!(refusal("ERR wrong number of arguments for 'hello' command").as_deref(), Some("1.0-rc1"));
        assert_eq!(refusal("NOPERM no"), None);
    }
}
