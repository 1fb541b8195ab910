//! The command line of `disque`. The doc comments on the fields of `Options` are the text of `--help`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{ArgAction, ArgGroup, CommandFactory, FromArgMatches as _, Parser, ValueEnum};
use clap_complete::Shell;

use super::batch::Repeat;
use super::cluster::Action;
use super::format::{Colour, Format};
use super::live::{Mode, ReportOptions};
use super::misplaced;
use crate::client::connection::{Address, DEFAULT_PORT};
use crate::client::session::{Credentials, Protocol, Target, Trust};
use crate::client::url::{ServerUrls, UrlsParser};

/// The default time that `--pipe` waits for the last replies.
const DEFAULT_PIPE_TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest interval at which a whole cluster is polled.
const SHORTEST_LOOK: Duration = Duration::from_millis(50);

const AFTER_HELP: &str = "\
Without a command, disque reads commands: at a prompt if standard input is a terminal, else one per line.
\"disque help COMMAND\" describes a command.

Options come before the command. To name a queue such as --json, put -- before the command.

In JSON, a string that is not UTF-8 is {\"base64\": \"...\"} and an error is {\"error\": \"...\"}.

Exit code: 0 success, 1 the server refused a command, 2 wrong usage, 3 no connection.

Environment: DISQUE_PASSWORD (as --password, but not visible to other users), DISQUE_HISTORY (history file;
default ~/.disque_history, empty for none), NO_COLOR, FAKETTY (terminal formatting in pipes).";

/// Command line client for disque.
#[derive(Debug, Parser)]
#[command(name = "disque", version, after_help = AFTER_HELP, disable_help_flag = true, disable_version_flag = true)]
#[command(override_usage = "disque [OPTIONS] [COMMAND [ARG]...]")]
#[command(group = ArgGroup::new("form").args(["raw", "no_raw", "csv", "json"]))]
#[command(group = ArgGroup::new("mode").args(["stat", "top", "latency", "watch", "monitor", "pipe"]).conflicts_with_all(["command", "last_from_stdin", "cluster"]))]
#[command(group = ArgGroup::new("repeats").args(["command", "stat", "latency", "watch"]).multiple(true))]
#[command(group = ArgGroup::new("pauses").args(["repeat", "stat", "top", "latency", "watch"]).multiple(true))]
pub(super) struct Options {
    /// Server to connect to, or HOST:PORT [default: 127.0.0.1]
    #[arg(short = 'h', long, value_name = "HOST")]
    host: Option<String>,

    /// Server port [default: 7711]
    #[arg(short, long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,

    /// Unix socket to connect to instead
    #[arg(short, long, value_name = "PATH", conflicts_with_all = ["host", "port", "timeout"])]
    socket: Option<PathBuf>,

    /// Server URL: disque://[user:password@]host[:port]; disques:// for TLS
    #[arg(short, long, value_name = "URL", value_parser = UrlsParser, conflicts_with_all = ["host", "port", "socket"])]
    url: Option<ServerUrls>,

    /// Password; see DISQUE_PASSWORD below
    #[arg(short = 'a', long, value_name = "PASSWORD", allow_hyphen_values = true)]
    password: Option<OsString>,

    /// User name
    #[arg(long, value_name = "NAME")]
    user: Option<OsString>,

    /// Encrypt the connection with TLS
    #[arg(long, conflicts_with = "socket")]
    tls: bool,

    /// CA certificates for TLS [default: the system's]
    #[arg(long, value_name = "FILE", conflicts_with = "socket")]
    cacert: Option<PathBuf>,

    /// Client certificate for TLS
    #[arg(long, value_name = "FILE", requires = "key", conflicts_with = "socket")]
    cert: Option<PathBuf>,

    /// Private key of the client certificate
    // A key that is given in place of its path begins with hyphens, and clap would quote it as an unknown option.
    #[arg(long, value_name = "FILE", requires = "cert", allow_hyphen_values = true)]
    key: Option<PathBuf>,

    /// Connection timeout
    #[arg(short, long, value_name = "SECONDS", value_parser = positive_seconds)]
    timeout: Option<Duration>,

    /// Repeat the command or report N times; -1 repeats forever
    #[arg(short, value_name = "N", allow_hyphen_values = true, requires = "repeats")]
    #[arg(value_parser = clap::value_parser!(i64).range(-1..))]
    repeat: Option<i64>,

    /// Interval between repetitions [default: 0; 1 for reports]
    #[arg(short = 'i', value_name = "SECONDS", value_parser = seconds, allow_negative_numbers = true, requires = "pauses")]
    interval: Option<Duration>,

    /// Read the last argument from standard input
    #[arg(short = 'x', requires = "command")]
    pub(super) last_from_stdin: bool,

    /// Use RESP2
    #[arg(short = '2', conflicts_with = "resp3")]
    resp2: bool,

    /// Require RESP3 instead of falling back to RESP2
    #[arg(short = '3')]
    resp3: bool,

    /// Print raw values (the default unless standard output is a terminal)
    #[arg(long)]
    raw: bool,

    /// Print types and quotes, as on a terminal
    #[arg(long)]
    no_raw: bool,

    /// Print each reply as a line of CSV
    #[arg(long)]
    csv: bool,

    /// Print each reply as a line of JSON
    #[arg(long)]
    pub(super) json: bool,

    /// Print raw values with this array delimiter [default: a newline]
    #[arg(short, value_name = "DELIM", allow_hyphen_values = true, conflicts_with_all = ["no_raw", "csv", "json"])]
    delimiter: Option<OsString>,

    /// Manage a cluster; ACTION takes the remaining arguments
    #[arg(long, value_name = "ACTION", value_enum, conflicts_with_all = ["raw", "no_raw", "csv", "delimiter", "repeat", "last_from_stdin"])]
    pub(super) cluster: Option<Action>,

    /// Timeout for --cluster [default: 60; none for drain, remove and wait]
    #[arg(long, value_name = "SECONDS", value_parser = positive_seconds, requires = "cluster")]
    pub(super) wait: Option<Duration>,

    /// Print node and queue rates periodically
    #[arg(long, conflicts_with_all = ["raw", "no_raw", "csv", "delimiter"])]
    stat: bool,

    /// Show a full-screen view of nodes and queues
    #[arg(long, conflicts_with_all = ["form", "delimiter", "repeat"])]
    top: bool,

    /// Print one queue's statistics periodically
    #[arg(long, value_name = "QUEUE", conflicts_with_all = ["raw", "no_raw", "csv", "delimiter"])]
    watch: Option<OsString>,

    /// Measure PING latency
    #[arg(long, conflicts_with_all = ["raw", "no_raw", "csv", "delimiter"])]
    latency: bool,

    /// Stream all commands, reconnecting as needed
    #[arg(long, conflicts_with_all = ["form", "delimiter", "repeat"])]
    monitor: bool,

    /// Bulk-load commands from standard input, as lines or RESP
    #[arg(long, conflicts_with_all = ["form", "delimiter", "repeat"])]
    pipe: bool,

    /// Timeout for the last replies of --pipe; 0 disables it [default: 30]
    #[arg(long, value_name = "SECONDS", value_parser = seconds, requires = "pipe", conflicts_with = "command")]
    pipe_timeout: Option<Duration>,

    /// Print the man page, or completions for a shell
    #[arg(long, value_name = "WHAT", value_enum, exclusive = true)]
    pub(super) generate: Option<Document>,

    /// Print this help (also -h as the last argument)
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,

    /// Print the version
    #[arg(short, long, action = ArgAction::Version)]
    version: Option<bool>,

    /// Command with its arguments
    #[arg(value_name = "COMMAND", trailing_var_arg = true, hide = true)]
    pub(super) command: Vec<OsString>,
}

impl Options {
    /// Parses the command line. Options come before a command, but may follow the words of `--cluster`.
    pub(super) fn parse_arguments(args: &[OsString]) -> Result<Options, clap::Error> {
        let (options, mut program) = (Options::try_parse_from(args)?, Options::command());
        if options.cluster.is_some() {
            let program = program.mut_arg("command", |words| words.trailing_var_arg(false));
            return Options::from_arg_matches(&program.try_get_matches_from(args)?);
        }
        let follows_dashes = args.iter().nth_back(options.command.len()).is_some_and(|word| word == "--");
        match misplaced::find(&program, &options.command) {
            Some(text) if !follows_dashes => Err(program.error(ErrorKind::UnknownArgument, text)),
            _ => Ok(options),
        }
    }

    /// Where and how to connect; `env_password` counts if neither an option nor the URL has a password.
    pub(super) fn target(&self, env_password: Option<OsString>) -> Result<Target, &'static str> {
        let (address, of_url) = match (&self.socket, &self.url) {
            (Some(path), _) => (Address::Unix(path.clone()), None),
            (None, Some(url)) => (url.addresses[0].clone(), url.credentials.clone()),
            (None, None) => (self.tcp_address()?, None),
        };
        let (url_user, url_password) =
            of_url.map_or((None, None), |of_url| (of_url.user, Some(of_url.password)));
        let user = self.user.clone().map(OsString::into_vec).or(url_user);
        let option = self.password.clone().map(OsString::into_vec);
        let password = option.or(url_password).or(env_password.map(OsString::into_vec));
        let credentials = match (user, password) {
            (user, Some(password)) => Some(Credentials { user, password }),
            (None, None) => None,
            (Some(_), None) => return Err("--user needs a password: -a PASSWORD, or DISQUE_PASSWORD"),
        };
        let protocol = match (self.resp2, self.resp3) {
            (true, _) => Protocol::Resp2,
            (_, true) => Protocol::Resp3,
            _ => Protocol::Best,
        };
        Ok(Target { address, credentials, protocol, tls: self.trust(), timeout: self.timeout })
    }

    /// Returns the further hosts of the URL, for the case that the first cannot be reached.
    pub(super) fn other_addresses(&self) -> &[Address] {
        self.url.as_ref().map_or(&[], |url| &url.addresses[1..])
    }

    fn tcp_address(&self) -> Result<Address, &'static str> {
        let host = self.host.as_deref().unwrap_or("127.0.0.1");
        let (host, port) = match split_port(host) {
            _ if host.contains("://") || host.contains(['@', '=']) => {
                return Err("-h takes a host; give a URL with -u");
            }
            None => (host, self.port.unwrap_or(DEFAULT_PORT)),
            Some(_) if self.port.is_some() => {
                return Err("give the port either with -h HOST:PORT or with -p");
            }
            Some((host, port)) => {
                let port = port.parse().ok().filter(|port| *port > 0);
                (host, port.ok_or("the port in -h HOST:PORT must be a number from 1 to 65535")?)
            }
        };
        Ok(Address::Tcp { host: host.to_owned(), port })
    }

    /// Returns the CA certificates and client identity if the options ask for TLS.
    fn trust(&self) -> Option<Trust> {
        let identity = self.cert.clone().zip(self.key.clone());
        let wanted = self.tls || self.cacert.is_some() || identity.is_some();
        // The arguments of `--cluster` may be URLs too.
        let nodes = self.command.iter().filter(|_| self.cluster.is_some());
        let mut urls =
            nodes.filter_map(|word| word.to_str()?.parse::<ServerUrls>().ok()).chain(self.url.clone());
        let wanted = wanted || urls.any(|url| url.is_encrypted);
        wanted.then(|| Trust { authorities: self.cacert.clone(), identity, ..Trust::default() })
    }

    /// Whether the server to connect to was chosen, not left to the default.
    pub(super) fn names_server(&self) -> bool {
        self.host.is_some() || self.port.is_some() || self.socket.is_some() || self.url.is_some()
    }

    /// The output format, if one was asked for.
    pub(super) fn format(&self) -> Option<Format> {
        let delimiter = || self.delimiter.clone().map_or_else(|| b"\n".to_vec(), OsString::into_vec);
        match self {
            Options { json: true, .. } => Some(Format::Json),
            Options { csv: true, .. } => Some(Format::Csv),
            Options { no_raw: true, .. } => Some(Format::Terminal(Colour::Off)),
            Options { raw: true, .. } | Options { delimiter: Some(_), .. } => {
                Some(Format::Raw { delimiter: delimiter() })
            }
            _ => None,
        }
    }

    /// Returns the selected long-running mode, if any.
    pub(super) fn mode(&self) -> Option<Mode> {
        match self {
            Options { stat: true, .. } => Some(Mode::Stat),
            Options { top: true, .. } => Some(Mode::Top),
            Options { latency: true, .. } => Some(Mode::Latency),
            Options { monitor: true, .. } => Some(Mode::Monitor),
            Options { pipe: true, .. } => {
                let timeout = self.pipe_timeout.unwrap_or(DEFAULT_PIPE_TIMEOUT);
                Some(Mode::Pipe { timeout: Some(timeout).filter(|timeout| !timeout.is_zero()) })
            }
            Options { watch: Some(queue), .. } => Some(Mode::Watch(queue.clone().into_vec())),
            _ => None,
        }
    }

    /// Returns the number, interval and format of a mode's reports.
    pub(super) fn report_options(&self) -> ReportOptions {
        // -1 fails the conversion and becomes `None`, which repeats forever.
        let times = self.repeat.and_then(|times| u64::try_from(times).ok());
        let interval = self.interval.map(|interval| interval.max(SHORTEST_LOOK));
        ReportOptions { times, interval, json: self.json }
    }

    /// How often to send the command.
    pub(super) fn repeat(&self) -> Repeat {
        let times = match self.repeat {
            None => Some(1),
            Some(times) => u64::try_from(times).ok(),
        };
        Repeat { times, pause: self.interval.unwrap_or_default() }
    }
}

/// The parts of `host:port` or `[IPv6]:port`; `None` for a host alone.
pub(super) fn split_port(text: &str) -> Option<(&str, &str)> {
    match text.strip_prefix('[') {
        Some(rest) => rest.split_once("]:"),
        None => text.split_once(':').filter(|(_, port)| !port.contains(':')),
    }
}

/// What can be made from the options.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Document {
    Man,
    Bash,
    Zsh,
    Fish,
    Elvish,
    Powershell,
}

/// Prints a document on standard output.
pub(super) fn generate(document: Document) -> io::Result<()> {
    let mut text = Vec::new();
    let mut complete = |shell: Shell| {
        clap_complete::generate(shell, &mut Options::command(), "disque", &mut text);
    };
    match document {
        Document::Man => clap_mangen::Man::new(Options::command()).render(&mut text)?,
        Document::Bash => complete(Shell::Bash),
        Document::Zsh => complete(Shell::Zsh),
        Document::Fish => complete(Shell::Fish),
        Document::Elvish => complete(Shell::Elvish),
        Document::Powershell => complete(Shell::PowerShell),
    }
    io::stdout().write_all(&text)
}

/// Prints the help text on standard output.
pub(super) fn print_help() -> io::Result<()> {
    Options::command().print_help()
}

/// Parses a duration with a unit, or a number of seconds, which may have a fraction.
fn seconds(text: &str) -> Result<Duration, String> {
    if let Ok(span) = crate::types::parse_duration_with_unit(text.as_bytes()) {
        return Ok(Duration::from_millis(span.0));
    }
    let number = text.parse::<f64>().map_err(|_| "not a number of seconds".to_string())?;
    Duration::try_from_secs_f64(number).map_err(|_| "not a number of seconds that can be waited".to_string())
}

fn positive_seconds(text: &str) -> Result<Duration, String> {
    match seconds(text)? {
        Duration::ZERO => Err("must be more than 0 seconds".to_string()),
        duration => Ok(duration),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Options {
        Options::try_parse_from(line.split(' ')).expect(line)
    }

    fn refused(line: &str) -> bool {
        Options::try_parse_from(line.split(' ')).is_err()
    }

    #[test]
    fn the_clap_definition_is_valid() {
        Options::command().debug_assert();
    }

    #[test]
    fn everything_after_the_command_belongs_to_it() {
        let options = parsed("disque -p 1 ADDJOB q -x -h --json -r");
        assert_eq!(options.command, ["ADDJOB", "q", "-x", "-h", "--json", "-r"]);
        assert!(!options.json && !options.last_from_stdin && options.repeat.is_none());
    }

    #[test]
    fn an_option_after_the_command_is_refused_unless_it_can_be_text_or_follows_dashes() {
        let command = |line: &str| {
            let args: Vec<OsString> = format!("disque {line}").split(' ').map(Into::into).collect();
            Options::parse_arguments(&args).map(|options| options.command).map_err(|error| error.kind())
        };
        for line in [
            "MOVE emails.dead --help",
            "move emails.dead -h",
            "MOVE emails.dead -p7712",
            "MOVE emails.dead --dry-run",
            "MOVE emails.dead -- other",
            "QBIND topic --port=1",
            "DEBUG FLUSHALL --help",
            "GETJOB FROM q --json",
            "ADDJOB -x q 0",
        ] {
            assert_eq!(command(line), Err(ErrorKind::UnknownArgument), "{line}");
            let escaped = command(&format!("--json -- {line}")).expect(line);
            assert_eq!(escaped, line.split(' ').collect::<Vec<_>>());
        }
        for line in ["QPEEK q -2", "QLEN -high", "QLEN --mine", "ADDJOB q --help 0", "NACK id REASON -v"] {
            assert_eq!(command(line).expect(line), line.split(' ').collect::<Vec<_>>());
        }
    }

    #[test]
    fn options_may_follow_the_address_of_a_cluster_action() {
        let args: Vec<OsString> =
            "disque --cluster drain a:1 --wait 5 -a x".split(' ').map(Into::into).collect();
        let options = Options::parse_arguments(&args).expect("the options are known");
        assert_eq!((options.wait, options.password), (Some(Duration::from_secs(5)), Some("x".into())));
        assert_eq!(options.command, ["a:1"]);
    }

    #[test]
    fn address_comes_from_options_or_url_not_both() {
        let tcp = |host: &str, port| Address::Tcp { host: host.to_string(), port };
        let address = |line: &str| parsed(line).target(None).expect(line).address;
        assert_eq!(address("disque"), tcp("127.0.0.1", 7711));
        assert_eq!(address("disque -h a -p 1 PING"), tcp("a", 1));
        assert_eq!(address("disque -u disque://b:2"), tcp("b", 2));
        assert_eq!(address("disque -s /tmp/s"), Address::Unix("/tmp/s".into()));
        assert!(refused("disque -u disque://b -p 1"));
        assert!(refused("disque -s /tmp/s -h a"));
        assert!(refused("disque -p 0"));
    }

    #[test]
    fn password_of_an_option_wins_over_url_and_environment() {
        let password = |line: &str| {
            let target = parsed(line).target(Some("env".into())).expect(line);
            target.credentials.map(|credentials| credentials.password)
        };
        assert_eq!(password("disque"), Some(b"env".to_vec()));
        assert_eq!(password("disque -u disque://:url@h"), Some(b"url".to_vec()));
        assert_eq!(password("disque -u disque://:url@h -a opt"), Some(b"opt".to_vec()));
        assert!(parsed("disque --user u").target(None).is_err());
    }

    #[test]
    fn a_negative_count_repeats_forever() {
        let repeat = |line: &str| parsed(line).repeat();
        assert_eq!(repeat("disque PING").times, Some(1));
        assert_eq!(repeat("disque -r 3 PING").times, Some(3));
        let endless = repeat("disque -r -1 -i 0.5 PING");
        assert_eq!(endless, Repeat { times: None, pause: Duration::from_millis(500) });
        assert!(refused("disque -r 3"), "nothing to repeat");
        assert!(refused("disque -i 1 PING"), "no repetition to pause in");
        assert!(refused("disque -r 2 -i -1 PING"));
    }

    #[test]
    fn live_modes_parse_their_options_and_refuse_a_command() {
        assert_eq!(parsed("disque --stat -i 2 -r 3").mode(), Some(Mode::Stat));
        let reports = parsed("disque --watch q -i 0 --json").report_options();
        assert_eq!((reports.times, reports.interval, reports.json), (None, Some(SHORTEST_LOOK), true));
        assert_eq!(parsed("disque --watch q").mode(), Some(Mode::Watch(b"q".to_vec())));
        let pipe = |line: &str| parsed(line).mode();
        assert_eq!(pipe("disque --pipe"), Some(Mode::Pipe { timeout: Some(DEFAULT_PIPE_TIMEOUT) }));
        assert_eq!(pipe("disque --pipe --pipe-timeout 0"), Some(Mode::Pipe { timeout: None }));
        assert_eq!(parsed("disque PING").mode(), None);
        for line in [
            "disque --stat PING",
            "disque --stat --latency",
            "disque --stat --cluster info",
            "disque --stat --csv",
            "disque --pipe -r 2",
            "disque --monitor --json",
            "disque --pipe-timeout 3 PING",
            "disque --watch",
        ] {
            assert!(refused(line), "{line}");
        }
    }

    #[test]
    fn a_delimiter_implies_raw_and_formats_are_exclusive() {
        assert_eq!(parsed("disque -d ; PING").format(), Some(Format::Raw { delimiter: b";".to_vec() }));
        assert_eq!(parsed("disque PING").format(), None);
        assert!(refused("disque --csv --json PING"));
        assert!(refused("disque -d ; --json PING"));
        assert!(refused("disque -2 -3 PING"));
    }

    #[test]
    fn unknown_options_are_refused_not_sent() {
        assert!(refused("disque --bogus PING"));
        assert!(refused("disque -n 1 PING"));
    }
}
