//! Configuration errors and warnings, worded so that the operator can fix the cause.

use std::fmt;
use std::path::PathBuf;

use crate::types::pem::shown_path;
use crate::types::value::ValueError;

/// Where lines come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A file.
    File(PathBuf),
    /// The standard input, for the file name `-`.
    StandardInput,
    /// The options of the command line, each of which is a line.
    CommandLine,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path) => write!(f, "'{}'", shown_path(path)),
            Source::StandardInput => f.write_str("the standard input"),
            Source::CommandLine => f.write_str("the command line"),
        }
    }
}

/// The location of a configuration line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The file or other source that contains the line.
    pub source: Source,
    /// The line number, from 1. For the command line, the number of the option.
    pub line: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::CommandLine => write!(f, "Reading the command line, at option {}", self.line),
            source => write!(f, "Reading the configuration file, at line {} of {source}", self.line),
        }
    }
}

/// Why the server cannot start with a configuration. Several lines, for the standard error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// A line is wrong.
    BadLine {
        /// The location of the line.
        place: Place,
        /// The line, without a password, and cut if it is long.
        text: String,
        /// What is wrong.
        problem: Problem,
    },
    /// A file cannot be read.
    Unreadable {
        /// The source that could not be read.
        source: Source,
        /// The line that includes it, if it is not the main file.
        included_at: Option<Place>,
        /// The operating system's error message.
        reason: String,
    },
    /// There is neither a TCP port nor a Unix socket.
    ListensNowhere,
}

/// What is wrong with a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// Quotes that do not pair up.
    UnbalancedQuotes,
    /// A name that does not exist.
    UnknownDirective {
        /// The name.
        name: String,
        /// A name that exists and looks similar.
        nearest: Option<&'static str>,
    },
    /// A value that the parameter does not take.
    BadValue {
        /// The parameter.
        name: &'static str,
        /// What it takes.
        error: ValueError,
    },
    /// The wrong number of arguments for `include` or `rename-command`, or another syntax error. Holds the correct
    /// usage.
    WrongWords(&'static str),
    /// Includes are nested too deeply, or too many files are included in total.
    TooManyIncludes,
    /// `rename-command` names a command that does not exist. Detected by the code that applies the renaming.
    NoSuchCommand,
    /// `rename-command` uses a new name that is taken. Detected by the code that applies the renaming.
    CommandExists,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigError::BadLine { place, text, problem } => {
                let what = match place.source {
                    Source::CommandLine => "COMMAND LINE",
                    _ => "CONFIG FILE",
                };
                write!(f, "*** FATAL {what} ERROR ***\n{place}\n>>> '{text}'\n{problem}")
            }
            ConfigError::Unreadable { source, included_at, reason } => {
                write!(f, "Fatal error, can't open config file {source}: {reason}")?;
                included_at.as_ref().map_or(Ok(()), |place| write!(f, "\n{place}, which includes it"))
            }
            ConfigError::ListensNowhere => f.write_str(
                "Configured to not listen anywhere, exiting.\n\
                 port is 0: set unixsocket, tls-port, or a port from 1 to 55535",
            ),
        }
    }
}

impl std::error::Error for ConfigError {}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const BAD_DIRECTIVE: &str = "Bad directive or wrong number of arguments";
        match self {
            Problem::UnbalancedQuotes => f.write_str("Unbalanced quotes in configuration line"),
            Problem::UnknownDirective { name, nearest } => {
                write!(f, "{BAD_DIRECTIVE}: there is no '{name}'")?;
                nearest.map_or(Ok(()), |nearest| write!(f, "; did you mean '{nearest}'?"))
            }
            Problem::BadValue { name, error } => write!(f, "{name} {error}"),
            Problem::WrongWords(usage) => write!(f, "{BAD_DIRECTIVE}: write {usage}"),
            Problem::TooManyIncludes => {
                f.write_str("Too many files are included; does a file include itself?")
            }
            Problem::NoSuchCommand => f.write_str("No such command in rename-command"),
            Problem::CommandExists => f.write_str("Target command name already exists"),
        }
    }
}

/// What is odd about a configuration, but does not keep the server from starting. To be logged once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// The server was started without a file and without options.
    NoConfigFile,
    /// A directive that is only accepted so that old files load.
    NoEffect {
        /// Its name.
        name: &'static str,
        /// Why it has none.
        reason: &'static str,
    },
    /// `maxmemory` is so low that hardly a job fits; probably its unit is missing.
    LittleMemory {
        /// Its value in bytes.
        maxmemory: u64,
    },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::NoConfigFile => f.write_str(
                "no config file given, using the defaults; to give one: disque-server /path/to/disque.conf",
            ),
            Warning::NoEffect { name, reason } => write!(f, "{name} has no effect: {reason}"),
            Warning::LittleMemory { maxmemory } => write!(
                f,
                "maxmemory is only {maxmemory} bytes, less than 1 MB; \
                 is its unit missing? Write 1gb for a gigabyte"
            ),
        }
    }
}

/// Why CONFIG SET refuses. `Display` is the text of the error reply, without its code `ERR`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetError {
    /// No such parameter.
    Unsupported {
        /// The name, as it was sent.
        name: String,
    },
    /// A parameter that is only read when the server starts.
    NeedsRestart {
        /// The name, as it was sent.
        name: String,
    },
    /// Not a value of the parameter.
    Invalid {
        /// The name, as it was sent.
        name: String,
        /// The value, as it was sent.
        value: String,
    },
    /// A valid value that this version does not support.
    Unavailable {
        /// The name, as it was sent.
        name: String,
        /// The value, as it was sent.
        value: String,
        /// What to do instead.
        remedy: &'static str,
    },
    /// `appendonly` cannot be turned on. Detected when the change is applied.
    AppendOnly,
    /// The server cannot change to `dir`. Detected when the change is applied.
    ChangingDirectory {
        /// The operating system's error message.
        reason: String,
    },
    /// The cluster secret file cannot be used. Detected when the change is applied.
    SecretFile {
        /// What is wrong with which file.
        reason: String,
    },
    /// The file descriptor limit is too low for this many clients. Detected when the change is applied.
    TooManyClients {
        /// How many are possible.
        possible: u32,
    },
}

impl fmt::Display for SetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SetError::Unsupported { name } => write!(f, "Unsupported CONFIG parameter: {name}"),
            SetError::NeedsRestart { name } => write!(
                f,
                "Unsupported CONFIG parameter: {name} (it cannot change at run time: \
                 change it in the config file or on the command line and restart)"
            ),
            SetError::Invalid { name, value } => {
                write!(f, "Invalid argument '{value}' for CONFIG SET '{name}'")
            }
            SetError::Unavailable { name, value, remedy } => {
                write!(f, "Invalid argument '{value}' for CONFIG SET '{name}': {remedy}")
            }
            SetError::AppendOnly => f.write_str("Unable to turn on AOF. Check server logs."),
            SetError::ChangingDirectory { reason } => write!(f, "Changing directory: {reason}"),
            SetError::SecretFile { reason } => f.write_str(reason),
            SetError::TooManyClients { possible } => write!(
                f,
                "The operating system is not able to handle the specified number of clients, \
                 try with {possible}"
            ),
        }
    }
}

impl std::error::Error for SetError {}
