//! Writes replies to standard output in the chosen format, and flushes each one.

use std::io::{self, Write};

use super::format::{Format, render};
use crate::client::connection::Lost;
use crate::client::session::Session;
use crate::resp::Reply;
use crate::types::quoting::is_printable;

/// Prints replies.
pub(super) struct Printer {
    format: Format,
    /// Whether a terminal shows the output.
    is_on_terminal: bool,
}

impl Printer {
    pub(super) fn new(format: Format, is_on_terminal: bool) -> Printer {
        Printer { format, is_on_terminal }
    }

    /// Whether the output is the terminal format, which may include extras such as timings.
    pub(super) fn is_for_people(&self) -> bool {
        matches!(self.format, Format::Terminal(_))
    }

    /// Prints the reply to `command` and flushes it, since another program may be waiting for it on a pipe.
    pub(super) fn reply(&self, command: &[Vec<u8>], reply: &Reply) -> io::Result<()> {
        let text = render(&self.format, command, reply);
        // A file or a pipe gets the exact bytes, and so does whoever asks for the raw format.
        let must_escape = self.is_on_terminal && matches!(self.format, Format::Csv | Format::Json);
        self.text(&if must_escape { escaped_for_terminal(&text).into_bytes() } else { text })
    }

    /// Prints bytes as they are.
    pub(super) fn text(&self, text: &[u8]) -> io::Result<()> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(text)?;
        stdout.flush()
    }

    /// Prints all that the server sends after `command` until the connection ends, and returns how it ended.
    pub(super) fn stream(&self, session: &mut Session, command: &[Vec<u8>]) -> io::Result<Lost> {
        loop {
            match session.next_reply() {
                Ok(reply) => self.reply(command, &reply)?,
                Err(lost) => return Ok(lost),
            }
        }
    }
}

/// Escapes what could control a terminal. The escapes of characters are those of JSON, so JSON keeps its meaning.
fn escaped_for_terminal(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_printable(character) || matches!(character, '\n' | '\t') {
                text.push(character);
            } else {
                text.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Whether this reply starts an endless stream of replies, as that of MONITOR does.
pub(super) fn streams(command: &[Vec<u8>], reply: &Reply) -> bool {
    is(command, "monitor") && !reply.is_error()
}

/// Whether this is the command called `name`.
pub(super) fn is(command: &[Vec<u8>], name: &str) -> bool {
    command.first().is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
}
