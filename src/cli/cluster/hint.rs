//! Commands that the actions suggest. Names in them come from other users, so each is quoted for where it will be pasted.

use std::os::unix::ffi::OsStrExt as _;

use crate::cli::format::quoted;
use crate::client::connection::Address;
use crate::types::quoting::{printable, shell_word, shell_words};

/// The start of a shell command that talks to the node at this address.
pub(super) fn client_at(address: &Address) -> String {
    match address {
        Address::Tcp { host, port } => format!("disque -h {} -p {port}", shell_word(host.as_bytes())),
        Address::Unix(path) => format!("disque -s {}", shell_word(path.as_os_str().as_bytes())),
    }
}

/// The shell command that sends these words to the node at this address.
pub(super) fn for_shell(address: &Address, words: &[&[u8]]) -> String {
    let client = client_at(address);
    if words.iter().all(|word| printable(word).is_some()) {
        let separator = if has_word_like_option(words) { " --" } else { "" };
        return format!("{client}{separator} {}", shell_words(words));
    }
    // A shell argument cannot contain NUL, and not every shell can escape other bytes. Pipe the command to the client
    // instead, which understands escapes on standard input.
    let line: Vec<String> = words.iter().map(|word| quoted(word)).collect();
    format!("printf '%s\\n' {} | {client}", shell_word(line.join(" ").as_bytes()))
}

/// Returns the bare command if it parses the same at the client's prompt and in a shell, and otherwise the whole shell
/// command.
pub(super) fn for_prompt(address: &Address, words: &[&[u8]]) -> String {
    let needs_no_escape = |word: &&[u8]| printable(word).is_some_and(|text| !text.contains(['\'', '\\']));
    if words.iter().all(needs_no_escape) && !has_word_like_option(words) {
        shell_words(words)
    } else {
        for_shell(address, words)
    }
}

/// Whether the client could take a word for one of its options, unless `--` precedes the command.
fn has_word_like_option(words: &[&[u8]]) -> bool {
    words.iter().any(|word| word.starts_with(b"-"))
}

/// The shell command that runs an action of `--cluster` on the node at this address.
pub(super) fn action(name: &str, address: &Address) -> String {
    shell_words(&["disque", "--cluster", name, &address.to_string()])
}
