//! The log: lines of facts with fields, plain or as JSON, to a file or to an output of the process, with a level that may
//! change at run time.
//!
//! Messages and fields may hold any text of users. This module escapes it, so that an event is always one line.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry, reload};

use crate::config::{LogFormat, LogLevel};
use crate::types::quoting::is_printable;

/// The fields whose values users choose. They are logged with `%`.
const NAME_FIELDS: [&str; 3] = ["queue", "schedule", "user"];

/// Where log lines go, and what sets their level.
#[derive(Clone)]
pub(crate) struct LogFile {
    target: Arc<Mutex<Target>>,
    level: reload::Handle<LevelFilter, Registry>,
}

enum Target {
    Stdout,
    Stderr,
    File(PathBuf, File),
}

/// RC1's levels in terms of ours: what RC1 calls verbose, one line per connection, is debug, its notice is info.
fn filter_of(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Debug | LogLevel::Verbose => LevelFilter::DEBUG,
        LogLevel::Notice => LevelFilter::INFO,
        LogLevel::Warning => LevelFilter::WARN,
    }
}

impl LogFile {
    /// Installs the log of this process; once per process.
    pub(crate) fn install(path: Option<&Path>, level: LogLevel, format: LogFormat) -> io::Result<LogFile> {
        let target = match path {
            None => Target::Stdout,
            // Not opened by their names: a socket, as systemd gives, cannot be.
            Some(path) if path == Path::new("/dev/stdout") => Target::Stdout,
            Some(path) if path == Path::new("/dev/stderr") => Target::Stderr,
            Some(path) => Target::File(path.to_owned(), open(path)?),
        };
        let (filter, handle) = reload::Layer::new(filter_of(level));
        let log = LogFile { target: Arc::new(Mutex::new(target)), level: handle };
        let lines = fmt::layer().with_target(false).with_ansi(false).with_writer(log.clone());
        let lines = match format {
            LogFormat::Plain => lines.fmt_fields(debug_fn(write_field).delimited(" ")).boxed(),
            // Flat: what collects logs looks for the fields at the top.
            LogFormat::Json => lines.json().flatten_event(true).with_span_list(false).boxed(),
        };
        tracing_subscriber::registry().with(filter).with(lines).init();
        Ok(log)
    }

    pub(crate) fn set_level(&self, level: LogLevel) {
        // Fails only if the subscriber is gone, and then there is nobody to tell.
        let _ = self.level.modify(|filter| *filter = filter_of(level));
    }

    /// Opens the file again, so that one that was moved away by log rotation is let go.
    pub(crate) fn reopen(&self) -> io::Result<()> {
        let mut target = self.target.lock();
        if let Target::File(path, file) = &mut *target {
            *file = open(path)?;
        }
        Ok(())
    }
}

/// A field of the plain format. A name is quoted if a part of it could pass for another field.
fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> std::fmt::Result {
    let is_plain = |character: char| is_printable(character) && !matches!(character, ' ' | '"');
    match (field.name(), format!("{value:?}")) {
        ("message", text) => writer.write_str(&text),
        (name, text) if NAME_FIELDS.contains(&name) && !text.chars().all(is_plain) => {
            write!(writer, "{name}={text:?}")
        }
        (name, text) => write!(writer, "{name}={text}"),
    }
}

/// An event as one line of printable characters. The escapes are those of JSON, so they suit both formats.
fn one_line(event: &[u8]) -> String {
    let mut line = String::with_capacity(event.len());
    for character in String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event)).chars() {
        match character {
            '\n' => line.push_str("\\n"),
            _ if is_printable(character) => line.push(character),
            _ => line.push_str(&format!("\\u{:04x}", u32::from(character))),
        }
    }
    line + "\n"
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

impl<'a> MakeWriter<'a> for LogFile {
    type Writer = LogFile;

    fn make_writer(&'a self) -> LogFile {
        self.clone()
    }
}

impl Write for LogFile {
    /// The formatter writes each event with one call.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = one_line(event);
        match &mut *self.target.lock() {
            Target::Stdout => io::stdout().write_all(line.as_bytes()),
            Target::Stderr => io::stderr().write_all(line.as_bytes()),
            Target::File(_, file) => file.write_all(line.as_bytes()),
        }?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut *self.target.lock() {
            Target::Stdout => io::stdout().flush(),
            Target::Stderr => io::stderr().flush(),
            Target::File(_, file) => file.flush(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_whatever_its_message_holds() {
        assert_eq!(one_line("WARN \u{e4}\n\r\u{1b}[2J\n".as_bytes()), "WARN \u{e4}\\n\\u000d\\u001b[2J\n");
    }
}
