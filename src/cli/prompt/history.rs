//! Which typed lines are remembered, and where.

use std::ffi::OsString;
use std::path::PathBuf;

use crate::types::nearest;
use crate::types::pem::{is_base64, is_key_text};

/// How many lines the history keeps.
pub(super) const LINES_MAX: usize = 1000;

/// The history file: what `DISQUE_HISTORY` names, or `~/.disque_history`. `None` keeps nothing on disk.
pub(super) fn file(named: Option<OsString>, home: Option<OsString>) -> Option<PathBuf> {
    match named {
        Some(path) if path.is_empty() || path == "/dev/null" => None,
        Some(path) => Some(path.into()),
        None => home.filter(|home| !home.is_empty()).map(|home| PathBuf::from(home).join(".disque_history")),
    }
}

/// No command has a longer name. A longer first word in base64 is a line of a key that was pasted.
const LONGEST_COMMAND: usize = 16;

/// Whether the words hold a password or a key, which must not end up in a file. The command may be mistyped.
pub(super) fn is_secret(words: &[Vec<u8>]) -> bool {
    let lower: Vec<_> = words.iter().map(|word| word.to_ascii_lowercase()).collect();
    let has = |part: &[u8]| lower.iter().any(|word| word.windows(part.len()).any(|window| window == part));
    // A repeat count may stand before the command.
    let Some(command) = lower.iter().find(|word| !word.iter().all(u8::is_ascii_digit)) else { return false };
    let is_line_of_key =
        command.iter().all(is_base64) && (command.len() > LONGEST_COMMAND || command.ends_with(b"="));
    if is_line_of_key || is_key_text(&words.join(&b' ')) {
        return true;
    }
    match nearest(command, ["auth", "acl", "hello", "config"].into_iter()) {
        Some("auth") => true,
        Some("acl") => has(b"setuser") || has(b"dryrun") || has(b">") || has(b"<"),
        Some("hello") => has(b"auth"),
        Some("config") => has(b"pass") || has(b"auth") || has(b"secret") || has(b"key") || has(b"aclfile"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::split_quoted;

    #[test]
    fn passwords_are_not_remembered() {
        let secret = |line: &str| is_secret(&split_quoted(line.as_bytes()).expect("balanced"));
        for line in
            ["acl setuser a >x", "auth x", "2 AUTH u p", "HELLO 3 Auth default x", "config set requirepass x"]
        {
            assert!(secret(line), "{line}");
        }
        assert!(secret("CONFIG SET maxmemory 1 cluster-secret x"));
        for line in [
            "config set tls-key-file x",
            "CONFIG SET tls-cert-file -----BEGIN PRIVATE KEY----- x",
            "set tls-key-file LS0tLS1CRUdJTiBQ",
            "hkjOPQIBBggqhkjOPQMBBwRtMGsCAQEEIB+/",
            "confg set requirepass x",
            "acl setusr a >x",
            "auht x",
        ] {
            assert!(secret(line), "{line}");
        }
        for line in
            ["bgrewriteaof", "acl list", "hello 3", "addjob auth password 0", "config get maxmemory", "", "3"]
        {
            assert!(!secret(line), "{line}");
        }
    }

    #[test]
    fn environment_chooses_the_file_or_none() {
        let home = || Some(OsString::from("/home/u"));
        assert_eq!(file(None, home()), Some("/home/u/.disque_history".into()));
        assert_eq!(file(Some("/tmp/h".into()), home()), Some("/tmp/h".into()));
        assert_eq!(file(Some("".into()), home()), None);
        assert_eq!(file(None, None), None);
    }
}
