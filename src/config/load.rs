//! Builds a configuration from the command line and files. All reading goes through a function that the caller passes.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use super::error::{ConfigError, Place, Problem, Source, Warning};
use super::kinds::Directory;
use super::reference;
use super::retired;
use super::table::SettingSet;
use super::value_warnings;
use super::words::{has_trailing_comment, has_typographic_quotes, normalize_spaces, quote};
use super::{Configuration, Setting};
use crate::resp::{command_lines, split_quoted};
use crate::types::pem::is_key_text;
use crate::types::value::digits;
use crate::types::{nearest, text};

/// How deep files may include files.
const MAX_INCLUDE_DEPTH: usize = 16;

/// The maximum total number of included files. Without it, sixteen files that each include the next twice would take
/// exponential time to load.
const MAX_INCLUDED_FILES: usize = 1000;

/// Most characters of a line that an error shows.
const MAX_LINE_SHOWN: usize = 200;

/// Substrings that suggest a line holds a secret, as in Redis directives, ACL rules, URLs, keys and renamed commands.
const SECRET_HINTS: [&str; 9] =
    ["pass", "secret", "auth", "token", "user", "rename", "private key", ">", "@"];

/// Below this `maxmemory` there is a warning.
const LITTLE_MEMORY: u64 = 1 << 20;

/// A function that reads a whole file or the standard input. The server uses [`read_source`](super::read_source).
pub type ReadSource<'a> = dyn FnMut(&Source) -> io::Result<Vec<u8>> + 'a;

/// What the command line asks for.
#[derive(Debug)]
pub enum Invocation {
    /// Run with this configuration.
    Run(Box<Startup>),
    /// Print this text to the standard output and exit with 0.
    Print(String),
}

/// A loaded configuration, with its file, warnings and command renamings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Startup {
    /// The parameters. `dir` is absolute if the start directory was.
    pub config: Configuration,
    /// The parameters to which a line has given a value other than the empty one.
    pub named: SettingSet,
    /// The main file, absolute; what INFO shows and CONFIG REWRITE writes. `None` without a file, and for
    /// `-`.
    pub file: Option<PathBuf>,
    /// What to log, once.
    pub warnings: Vec<Warning>,
    /// Warnings about values that were probably not meant.
    pub(crate) value_warnings: Vec<String>,
    /// Commands to rename, in order. The caller must check that they exist.
    pub renamed_commands: Vec<RenamedCommand>,
}

/// One `rename-command`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenamedCommand {
    /// The name until now, as it was written.
    pub from: Vec<u8>,
    /// The name from now on; empty to remove the command.
    pub to: Vec<u8>,
    /// Where it was asked for.
    pub place: Place,
}

impl RenamedCommand {
    /// The error to stop with if the command cannot be renamed.
    pub fn error(&self, problem: Problem) -> ConfigError {
        // Hide the new name, because knowing it grants access to the command.
        let to = if self.to.is_empty() { "\"\"" } else { "(not shown)" };
        let text = format!("rename-command {} {to}", truncate(&quote(&self.from)));
        ConfigError::BadLine { place: self.place.clone(), text, problem }
    }
}

/// Reads the arguments of `disque-server`, without the program's name.
///
/// The first argument is a file, or `-`, unless it begins with `--`; each `--name` begins a line that the
/// arguments after it continue; `--name=value` is one line by itself. These lines come after the file's, so
/// the command line wins. Relative paths of files start from `start_dir`, and so does a relative `dir`.
pub fn parse(
    args: impl IntoIterator<Item = OsString>,
    start_dir: &Path,
    read: &mut ReadSource<'_>,
) -> Result<Invocation, ConfigError> {
    let mut args: Vec<Vec<u8>> = args.into_iter().map(OsString::into_vec).collect();
    // The clients take the port as `-p`, so people try it here too.
    for at in 1..args.len() {
        if args[at - 1] == b"-p" && digits(&args[at]).is_ok() {
            args[at - 1] = b"--port".to_vec();
        }
    }
    match args.first().map(Vec::as_slice) {
        Some(b"-v" | b"--version") => return Ok(Invocation::Print(reference::version())),
        Some(b"-h" | b"--help") => return Ok(Invocation::Print(reference::help())),
        _ => {}
    }
    let (file, options) = match args.split_first() {
        Some((first, options)) if !first.starts_with(b"--") => (Some(first), options),
        _ => (None, args.as_slice()),
    };
    let source = file.map(|name| match name.as_slice() {
        b"-" => Source::StandardInput,
        name => Source::File(start_dir.join(OsString::from_vec(name.to_vec()))),
    });
    let mut loader = Loader::new(start_dir, read);
    if let Some(source) = &source {
        let text = loader.read_source(source, None).map_err(|error| match error {
            ConfigError::Unreadable { source, included_at, reason }
                if matches!(args[0][..], [b'-', _, ..]) =>
            {
                let reason = format!("{reason}; options begin with two dashes, as in --port 7712");
                ConfigError::Unreadable { source, included_at, reason }
            }
            error => error,
        })?;
        loader.text(source, &text, 0)?;
    }
    for (index, line) in option_lines(options).iter().enumerate() {
        loader.line(Place { source: Source::CommandLine, line: index + 1 }, line, 0)?;
    }
    if args.is_empty() {
        loader.loaded.warnings.push(Warning::NoConfigFile);
    }
    loader.loaded.file = source.and_then(|source| match source {
        Source::File(path) => Some(path),
        Source::StandardInput | Source::CommandLine => None,
    });
    loader.finish().map(|loaded| Invocation::Run(Box::new(loaded)))
}

/// The lines that command line options stand for.
fn option_lines(options: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut lines: Vec<Vec<u8>> = Vec::new();
    for option in options {
        match (option.strip_prefix(b"--"), lines.last_mut()) {
            (Some(directive), _) => lines.push(option_line(directive)),
            (None, Some(line)) => {
                line.push(b' ');
                line.extend(quote(option));
            }
            (None, None) => lines.push(quote(option)),
        }
    }
    lines
}

/// Turns `name=value` into a line; leaves everything else, `name` or `name value`, as it is.
fn option_line(directive: &[u8]) -> Vec<u8> {
    let name_end = directive.iter().position(|byte| !byte.is_ascii_alphanumeric() && *byte != b'-');
    match name_end.map(|end| directive.split_at(end)) {
        Some((name, [b'=', value @ ..])) if !name.is_empty() => [name, b" ", &quote(value)].concat(),
        _ => directive.to_vec(),
    }
}

/// Applies configuration lines in order.
struct Loader<'a, 'r> {
    loaded: Startup,
    included_files: usize,
    read: &'a mut ReadSource<'r>,
}

impl<'a, 'r> Loader<'a, 'r> {
    fn new(start_dir: &Path, read: &'a mut ReadSource<'r>) -> Loader<'a, 'r> {
        let config = Configuration { dir: Directory::new(start_dir), ..Configuration::default() };
        let loaded = Startup {
            config,
            named: SettingSet::default(),
            file: None,
            warnings: Vec::new(),
            value_warnings: Vec::new(),
            renamed_commands: Vec::new(),
        };
        Loader { loaded, included_files: 0, read }
    }

    fn read_source(&mut self, source: &Source, included_at: Option<&Place>) -> Result<Vec<u8>, ConfigError> {
        let text = (self.read)(source).and_then(|bytes| Ok(text::decode(&bytes)?));
        text.map_err(|error| ConfigError::Unreadable {
            source: source.clone(),
            included_at: included_at.cloned(),
            reason: error.to_string(),
        })
    }

    /// Applies all lines of a file. `depth` is the number of includes that led to it.
    fn text(&mut self, source: &Source, text: &[u8], depth: usize) -> Result<(), ConfigError> {
        for (index, line) in command_lines(text).enumerate() {
            self.line(Place { source: source.clone(), line: index + 1 }, &normalize_spaces(line), depth)?;
        }
        Ok(())
    }

    /// Applies one line: an `include`, a `rename-command` or a parameter.
    fn line(&mut self, place: Place, line: &[u8], depth: usize) -> Result<(), ConfigError> {
        let line = line.trim_ascii();
        if line.is_empty() || line.starts_with(b"#") {
            return Ok(());
        }
        // If a bad line has a comment after its value, report that as the likely cause.
        let bad_line = |place: Place, problem| {
            let problem = match problem {
                Problem::BadValue { .. } | Problem::UnbalancedQuotes | Problem::WrongWords(_)
                    if has_trailing_comment(line) =>
                {
                    Problem::WrongWords(
                        "the # comment on a line of its own; after a setting it counts as a value",
                    )
                }
                problem => problem,
            };
            ConfigError::BadLine { place, text: shown(line), problem }
        };
        if has_typographic_quotes(line) {
            return Err(bad_line(
                place,
                Problem::WrongWords("straight quotes (\") instead of typographic ones"),
            ));
        }
        let Ok(words) = split_quoted(line) else {
            return Err(bad_line(place, Problem::UnbalancedQuotes));
        };
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let (name, values) = words.split_first().expect("a line that is not blank has a word");
        match (name.to_ascii_lowercase().as_slice(), values) {
            (b"include", [path]) if !path.is_empty() => {
                if depth >= MAX_INCLUDE_DEPTH || self.included_files >= MAX_INCLUDED_FILES {
                    return Err(bad_line(place, Problem::TooManyIncludes));
                }
                self.include(&place, path, depth)
            }
            (b"include", _) => Err(bad_line(place, Problem::WrongWords(retired::INCLUDE_USAGE))),
            (b"rename-command", [from, to]) => {
                let (from, to) = (from.to_vec(), to.to_vec());
                self.loaded.renamed_commands.push(RenamedCommand { from, to, place });
                Ok(())
            }
            (b"rename-command", _) => Err(bad_line(place, Problem::WrongWords(retired::RENAME_USAGE))),
            // The container image's entry point appends its defaults in this form, so that any configuration overrides them.
            (b"fallback", [name, values @ ..]) if place.source == Source::CommandLine => {
                if Setting::named(name).is_some_and(|parameter| self.loaded.named.contains(parameter)) {
                    return Ok(());
                }
                self.parameter(name, values, depth).map_err(|problem| bad_line(place, problem))
            }
            _ => self.parameter(name, values, depth).map_err(|problem| bad_line(place, problem)),
        }
    }

    fn include(&mut self, place: &Place, path: &[u8], depth: usize) -> Result<(), ConfigError> {
        self.included_files += 1;
        // Resolve a relative path against the latest `dir`, as RC1 does by changing directory immediately.
        let path = self.loaded.config.dir.path().join(OsString::from_vec(path.to_vec()));
        let source = Source::File(path);
        let text = self.read_source(&source, Some(place))?;
        self.text(&source, &text, depth + 1)
    }

    /// Sets a parameter, or accepts a retired directive: one of Disque 1.0-rc1 (RC1) that has no effect here.
    /// Any other name is an error that suggests the most similar one.
    fn parameter(&mut self, name: &[u8], values: &[&[u8]], depth: usize) -> Result<(), Problem> {
        if let Some(parameter) = Setting::named(name) {
            let config = &mut self.loaded.config;
            let bad_value = |error| Problem::BadValue { name: parameter.name(), error };
            config.assign(parameter, values).map_err(bad_value)?;
            self.loaded.value_warnings.extend(value_warnings::unexpanded_variable(parameter, values));
            if values.iter().any(|value| !value.is_empty()) {
                self.loaded.named.insert(parameter);
            }
            // CONFIG REWRITE must write such a parameter below the `include`.
            if depth > 0 {
                config.set_by_includes.insert(parameter);
            }
            return Ok(());
        }
        if let Some(retired) = retired::named(name) {
            let warning = retired
                .accept(values)
                .map_err(|error| Problem::BadValue { name: retired.name, error })?
                .map(|reason| Warning::NoEffect { name: retired.name, reason });
            if let Some(warning) = warning
                && !self.loaded.warnings.contains(&warning)
            {
                self.loaded.warnings.push(warning);
            }
            return Ok(());
        }
        let names = Setting::ALL.iter().map(|parameter| parameter.name());
        let nearest = nearest(name, names.chain(retired::DIRECTIVES.iter().copied()));
        // A name such as `requirepass=x` may contain a secret, which `shown` hides.
        let is_word = first_word(name) == name && !is_key_text(name);
        Err(Problem::UnknownDirective { name: if is_word { truncate(name) } else { shown(name) }, nearest })
    }

    /// Runs the checks that need the complete configuration.
    fn finish(self) -> Result<Startup, ConfigError> {
        let mut loaded = self.loaded;
        let config = &loaded.config;
        if config.client_port() == 0 && config.unixsocket.is_none() {
            return Err(ConfigError::ListensNowhere);
        }
        if (1..LITTLE_MEMORY).contains(&config.maxmemory.0) {
            loaded.warnings.push(Warning::LittleMemory { maxmemory: config.maxmemory.0 });
        }
        if config.hz != Configuration::default().hz {
            let (name, reason) = (Setting::Hz.name(), "timers fire exactly when they are due");
            loaded.warnings.push(Warning::NoEffect { name, reason });
        }
        loaded.warnings.extend(Setting::ALL.iter().filter_map(|setting| config.lacks_http_port(*setting)));
        loaded.value_warnings.extend(Setting::ALL.iter().filter_map(|setting| config.lacks_unit(*setting)));
        Ok(loaded)
    }
}

impl Configuration {
    /// Returns a warning if `setting` is enabled but has no effect because `http-port` is not set.
    pub(crate) fn lacks_http_port(&self, setting: Setting) -> Option<Warning> {
        let is_on = match setting {
            Setting::HttpPage => self.http_page,
            Setting::HttpCommands => self.http_commands,
            Setting::TlsHttp => self.tls_http,
            _ => false,
        };
        let reason = "http-port is not set; add http-port 8711";
        (is_on && self.http_port == 0).then(|| Warning::NoEffect { name: setting.name(), reason })
    }
}

/// Formats a line for an error message. Truncates a long line, and shows only the first word if the rest may hold a
/// secret.
fn shown(line: &[u8]) -> String {
    let secrets = Setting::OF_SECRETS.map(Setting::name);
    let (name, lower) = (first_word(line), String::from_utf8_lossy(line).to_lowercase());
    // Exclude a known parameter name from the search: `cluster-auth` contains "auth", but its value is not secret.
    let is_known = Setting::named(name).is_some() && line.starts_with(name);
    let rest = if is_known { &lower[name.len()..] } else { &lower };
    // `nearest` also catches a misspelt name of a secret.
    let is_of_secret = nearest(name, secrets.into_iter()).is_some() || is_key_text(line);
    if is_of_secret || SECRET_HINTS.iter().any(|hint| rest.contains(hint)) {
        return without_value(line);
    }
    truncate(line)
}

/// Formats a text that should begin with a parameter's name, and leaves out all that follows the name.
pub(super) fn without_value(text: &[u8]) -> String {
    let name = first_word(text);
    // The names of the parameters for keys have dashes, which base64 lacks.
    let is_of_key = is_key_text(text) && !name.contains(&b'-');
    if is_of_key { "(not shown)".to_owned() } else { format!("{} (not shown)", truncate(name)) }
}

/// Returns the first word. It ends at any byte that cannot be part of a name, since people also write `name=value` and
/// paste non-breaking spaces.
pub(super) fn first_word(line: &[u8]) -> &[u8] {
    let mut words = line.split(|byte| !byte.is_ascii_alphanumeric() && !b"-_".contains(byte));
    words.find(|word| !word.is_empty()).unwrap_or_default()
}

fn truncate(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    if text.chars().count() <= MAX_LINE_SHOWN {
        return text.into_owned();
    }
    text.chars().take(MAX_LINE_SHOWN).chain("…".chars()).collect()
}
