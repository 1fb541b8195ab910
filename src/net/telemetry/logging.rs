//! The server log: structured events as plain text or JSON, written to a file, stdout or stderr. The level can be
//! changed at run time. A thread writes the lines (`log_queue.rs`).
//!
//! Messages and fields may contain arbitrary user text. This module escapes it, so that an event is always one line.
//! A line for systemd's journal begins with its syslog priority, which the journal removes and stores.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::field::Field;
use tracing::{Level, Metadata};
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry, reload};

use super::log_queue::LogQueue;
use crate::config::{LogFormat, LogLevel};
use crate::types::quoting::is_printable;

/// The fields whose values are chosen by users. They are logged with `%` (`Display`).
const NAME_FIELDS: [&str; 3] = ["queue", "schedule", "user"];

/// The handle to the log. Dropping it says that the process ends, and waits for the last lines.
pub(crate) struct LogFile {
    queue: Arc<LogQueue>,
    level: reload::Handle<LevelFilter, Registry>,
}

/// Where the formatter sends its events.
struct Destination {
    queue: Arc<LogQueue>,
    /// Whether the target is systemd's journal.
    is_journal: bool,
}

/// Writes one event to the log.
struct EventWriter<'a> {
    queue: &'a LogQueue,
    prefix: &'static str,
}

pub(super) enum Target {
    Stdout,
    Stderr,
    File(PathBuf, File),
}

impl Target {
    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Target::Stdout => io::stdout().write_all(line),
            Target::Stderr => io::stderr().write_all(line),
            Target::File(_, file) => file.write_all(line),
        }
    }

    pub(super) fn reopen(&mut self) -> io::Result<()> {
        if let Target::File(path, file) = self {
            *file = open(path)?;
        }
        Ok(())
    }

    fn is_journal(&self) -> bool {
        match self {
            Target::Stdout => is_journal_stream(io::stdout().as_fd()),
            Target::Stderr => is_journal_stream(io::stderr().as_fd()),
            Target::File(..) => false,
        }
    }
}

/// Whether `stream` has the device and inode that systemd gives in `JOURNAL_STREAM`. The variable alone proves nothing,
/// because a process whose output is redirected inherits it too.
fn is_journal_stream(stream: BorrowedFd<'_>) -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    let metadata = stream.try_clone_to_owned().and_then(|stream| File::from(stream).metadata());
    metadata.is_ok_and(|metadata| journal == format!("{}:{}", metadata.dev(), metadata.ino()))
}

/// Returns the prefix that gives a line its priority in the journal; see sd-daemon(3).
fn priority_prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Maps the log levels of Disque 1.0 RC1 to those of `tracing`. RC1's `verbose` (one line per connection) is debug, and
/// its `notice` is info.
fn filter_of(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Debug | LogLevel::Verbose => LevelFilter::DEBUG,
        LogLevel::Notice => LevelFilter::INFO,
        LogLevel::Warning => LevelFilter::WARN,
    }
}

impl LogFile {
    /// Installs the global logger. Call this once per process.
    pub(crate) fn install(path: Option<&Path>, level: LogLevel, format: LogFormat) -> io::Result<LogFile> {
        let target = match path {
            None => Target::Stdout,
            // Use the existing descriptors. Opening these paths fails if they are sockets, as under systemd.
            Some(path) if path == Path::new("/dev/stdout") => Target::Stdout,
            Some(path) if path == Path::new("/dev/stderr") => Target::Stderr,
            Some(path) => Target::File(path.to_owned(), open(path)?),
        };
        let (filter, handle) = reload::Layer::new(filter_of(level));
        let destination = Destination { is_journal: target.is_journal(), queue: LogQueue::start(target)? };
        let log = LogFile { queue: Arc::clone(&destination.queue), level: handle };
        let lines = fmt::layer().with_target(false).with_ansi(false).with_writer(destination);
        let lines = match format {
            LogFormat::Plain => lines.fmt_fields(debug_fn(write_field).delimited(" ")).boxed(),
            // Flatten the event, because log collectors look for fields at the top level.
            LogFormat::Json => lines.json().flatten_event(true).with_span_list(false).boxed(),
        };
        tracing_subscriber::registry().with(filter).with(lines).init();
        Ok(log)
    }

    pub(crate) fn set_level(&self, level: LogLevel) {
        // This fails only if the subscriber is gone, and then the error cannot be logged.
        let _ = self.level.modify(|filter| *filter = filter_of(level));
    }

    /// Reopens the log file, which releases the old one after log rotation.
    pub(crate) fn reopen(&self) -> io::Result<()> {
        self.queue.reopen()
    }

    /// Returns how many lines were dropped because the log was behind, or could not be written.
    pub(super) fn dropped_lines(&self) -> u64 {
        self.queue.dropped()
    }
}

impl Drop for LogFile {
    fn drop(&mut self) {
        self.queue.finish();
    }
}

/// Writes one field in the plain format. A user-chosen name is quoted if part of it could be mistaken for another
/// field.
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

/// Formats an event as one line of printable characters. It uses JSON escapes, which suit both log formats.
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

impl<'a> MakeWriter<'a> for Destination {
    type Writer = EventWriter<'a>;

    fn make_writer(&'a self) -> EventWriter<'a> {
        EventWriter { queue: &self.queue, prefix: "" }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> EventWriter<'a> {
        let prefix = if self.is_journal { priority_prefix(*event.level()) } else { "" };
        EventWriter { queue: &self.queue, prefix }
    }
}

impl Write for EventWriter<'_> {
    /// Writes one whole event. The formatter calls this exactly once per event.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.queue.write([self.prefix, &one_line(event)].concat());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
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
