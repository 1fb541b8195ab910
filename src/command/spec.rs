//! [`CommandSpec`], the row of the command table that describes one command, and the types of its fields.
//!
//! *Dispatch* is the shell's code that checks a request against its row before it runs.

use super::error::CommandError;
use super::sentinel::Discovery;
use crate::engine::Request;
use crate::types::Args;

/// The default of [`CommandSpec::since`].
pub(super) const FIRST_RELEASE: &str = "0.1.0";

/// One command.
#[derive(Clone, Copy, Debug)]
pub struct CommandSpec {
    /// Its built-in name, lower case.
    pub name: &'static str,
    /// How many arguments it takes.
    pub arity: Arity,
    /// How many arguments it accepts beyond an exact `arity`. COMMAND still reports `arity`, as Disque
    /// 1.0-rc1 does.
    pub beyond: u8,
    /// The properties that dispatch checks.
    pub flags: Flags,
    /// Its chapter in the command reference.
    pub group: Group,
    /// The first release that has it.
    pub since: &'static str,
    /// What it does, in one sentence.
    pub summary: &'static str,
    /// Its time complexity.
    pub complexity: &'static str,
    /// The positional arguments, which precede the options.
    pub args: &'static [ArgDoc],
    /// The options.
    pub options: &'static [ArgDoc],
    /// Where and how it runs.
    pub runs: Runs,
    /// The row to use instead if there is any argument. HELLO needs this, because it is two commands with one
    /// name.
    pub with_arguments: Option<&'static CommandSpec>,
    /// Its index in [`COMMANDS`](super::COMMANDS), for tables with one entry per command.
    pub index: u8,
}

impl CommandSpec {
    /// Default values, for use in struct updates.
    pub(super) const BASE: CommandSpec = CommandSpec {
        name: "",
        arity: Arity::Any,
        beyond: 0,
        flags: Flags::NONE,
        group: Group::Server,
        since: FIRST_RELEASE,
        summary: "",
        complexity: "O(1)",
        args: &[],
        options: &[],
        runs: Runs::InShell(ShellCommand::Ping),
        with_arguments: None,
        index: 0,
    };

    /// All arguments in the order in which they are documented.
    pub fn arguments(&self) -> impl Iterator<Item = &'static ArgDoc> + use<> {
        self.args.iter().chain(self.options)
    }

    /// Whether the command accepts `len` arguments, its name included.
    pub const fn takes(&self, len: usize) -> bool {
        match self.arity {
            Arity::Exactly(n) => len >= n as usize && len <= n as usize + self.beyond as usize,
            arity => arity.admits(len),
        }
    }

    /// Whether the command runs before the client has authenticated.
    pub const fn is_allowed_without_auth(&self) -> bool {
        self.flags.has(Flags::NO_AUTH)
    }

    /// Whether the command is ADDJOB, of which a client may have several in progress.
    pub fn adds_a_job(&self) -> bool {
        self.name == "addjob"
    }

    /// Whether the command, with these arguments, may add jobs whose bodies the client has sent.
    pub(crate) fn may_carry_bodies(&self, args: &Args<'_>) -> bool {
        let has_successor = || args.iter().any(|word| word.eq_ignore_ascii_case(b"THEN"));
        matches!(self.name, "addjob" | "addjobs" | "exec") || (self.name == "ackjob" && has_successor())
    }

    /// Whether the command is GETJOB, whose reply delivers jobs.
    pub fn fetches_jobs(&self) -> bool {
        self.name == "getjob"
    }

    /// Whether CLIENT PAUSE delays the command. It delays commands on jobs and queues, and EXEC. The others
    /// still run, so that an operator can inspect the server and end the pause.
    pub const fn waits_for_pause(&self) -> bool {
        let works = matches!(self.group, Group::Jobs | Group::Queues);
        works || matches!(self.runs, Runs::InShell(ShellCommand::Exec))
    }

    /// Whether it runs while the data is being loaded.
    pub const fn is_allowed_while_loading(&self) -> bool {
        self.flags.has(Flags::LOADING) || self.flags.has(Flags::WHILE_LOADING)
    }

    /// Whether it is refused after the append-only file could not be written.
    pub const fn needs_working_aof(&self) -> bool {
        self.adds_data() || self.flags.has(Flags::NEEDS_AOF)
    }

    /// Whether the command adds data that the node must store.
    pub(crate) const fn adds_data(&self) -> bool {
        self.flags.has(Flags::WRITE) && !self.flags.has(Flags::DRAINS)
    }
}

/// How many arguments a command takes, its name included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    /// Exactly this number.
    Exactly(u8),
    /// At least this number.
    AtLeast(u8),
    /// Any number.
    Any,
}

impl Arity {
    /// The number that COMMAND shows: negative for "at least", zero for "any".
    pub const fn number(self) -> i64 {
        match self {
            Arity::Exactly(n) => n as i64,
            Arity::AtLeast(n) => -(n as i64),
            Arity::Any => 0,
        }
    }

    /// Whether `len` arguments are acceptable.
    pub const fn admits(self, len: usize) -> bool {
        match self {
            Arity::Exactly(n) => len == n as usize,
            Arity::AtLeast(n) => len >= n as usize,
            Arity::Any => true,
        }
    }
}

/// The properties of a command that dispatch checks.
///
/// COMMAND shows the first six in this order, exactly as Disque 1.0-rc1 (RC1) does. The others are internal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u16);

impl Flags {
    /// No flags.
    pub const NONE: Flags = Flags(0);
    /// Changes jobs; refused after the append-only file could not be written.
    pub const WRITE: Flags = Flags(1);
    /// Changes no job.
    pub const READONLY: Flags = Flags(1 << 1);
    /// Refused when out of memory.
    pub const DENYOOM: Flags = Flags(1 << 2);
    /// For operators.
    pub const ADMIN: Flags = Flags(1 << 3);
    /// Runs while the data is being loaded.
    pub const LOADING: Flags = Flags(1 << 4);
    /// Counted as `fast-command` by the latency monitor.
    pub const FAST: Flags = Flags(1 << 5);
    /// Runs before the client has authenticated.
    pub const NO_AUTH: Flags = Flags(1 << 6);
    /// Like [`Flags::LOADING`], but not shown by COMMAND, because RC1 does not show it for this command.
    pub const WHILE_LOADING: Flags = Flags(1 << 7);
    /// Refused like a write after the append-only file could not be written, so that health checks see it.
    pub const NEEDS_AOF: Flags = Flags(1 << 8);
    /// Changes the state of jobs or ends them, but adds no data. Still runs while the AOF cannot be written,
    /// because losing the change causes at worst a redelivery. RC1 refuses such commands then.
    pub const DRAINS: Flags = Flags(1 << 13);
    /// Runs at once inside MULTI instead of being queued.
    pub const AT_ONCE: Flags = Flags(1 << 9);
    /// Refused inside MULTI.
    pub const NO_MULTI: Flags = Flags(1 << 10);
    /// May block before it replies.
    pub const BLOCKING: Flags = Flags(1 << 11);
    /// Its arguments hold a password: neither MONITOR nor SLOWLOG shows them.
    pub const SECRET: Flags = Flags(1 << 12);

    const WORDS: [(Flags, &'static str); 6] = [
        (Flags::WRITE, "write"),
        (Flags::READONLY, "readonly"),
        (Flags::DENYOOM, "denyoom"),
        (Flags::ADMIN, "admin"),
        (Flags::LOADING, "loading"),
        (Flags::FAST, "fast"),
    ];

    /// Returns the union of both sets of flags.
    #[cfg(feature = "internals")]
    pub const fn and(self, other: Flags) -> Flags {
        self.union(other)
    }

    pub(crate) const fn union(self, other: Flags) -> Flags {
        Flags(self.0 | other.0)
    }

    /// Whether all of `flags` are set.
    pub const fn has(self, flags: Flags) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// The words that COMMAND shows.
    pub fn words(self) -> impl Iterator<Item = &'static str> {
        Flags::WORDS.into_iter().filter(move |(flag, _)| self.has(*flag)).map(|(_, word)| word)
    }
}

/// A chapter of the documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Adding, inspecting and acknowledging jobs.
    Jobs,
    /// Fetching jobs, and inspecting and configuring queues.
    Queues,
    /// Cluster membership.
    Cluster,
    /// For operators.
    Server,
    /// About the connection itself.
    Connection,
    /// MULTI, EXEC and related commands.
    Transactions,
}

impl Group {
    /// All groups, in the order of the command reference.
    #[cfg(feature = "internals")]
    pub const ALL: [Group; 6] =
        [Group::Jobs, Group::Queues, Group::Cluster, Group::Server, Group::Connection, Group::Transactions];

    /// The group's name in COMMAND DOCS.
    pub const fn word(self) -> &'static str {
        match self {
            Group::Jobs => "jobs",
            Group::Queues => "queues",
            Group::Cluster => "cluster",
            Group::Server => "server",
            Group::Connection => "connection",
            Group::Transactions => "transactions",
        }
    }

    /// The title of the chapter.
    #[cfg(feature = "internals")]
    pub const fn title(self) -> &'static str {
        match self {
            Group::Jobs => "Jobs",
            Group::Queues => "Queues",
            Group::Cluster => "Cluster",
            Group::Server => "Server",
            Group::Connection => "Connection",
            Group::Transactions => "Transactions",
        }
    }
}

/// The documentation of one argument or option.
#[derive(Clone, Copy, Debug)]
pub struct ArgDoc {
    /// What the value is called.
    pub name: &'static str,
    /// What kind of value it is.
    pub kind: ArgType,
    /// The keyword before the value, if any. An [`ArgType::Flag`] consists of only this keyword.
    pub token: Option<&'static str>,
    /// Whether it may be left out.
    pub optional: bool,
    /// Whether it may be repeated.
    pub repeats: Repeats,
    /// A description, without a full stop.
    pub summary: &'static str,
}

impl ArgDoc {
    /// Creates a required positional argument.
    pub(super) const fn required(name: &'static str, kind: ArgType, summary: &'static str) -> ArgDoc {
        ArgDoc { name, kind, token: None, optional: false, repeats: Repeats::Never, summary }
    }

    /// Creates an optional positional argument.
    pub(super) const fn optional(name: &'static str, kind: ArgType, summary: &'static str) -> ArgDoc {
        ArgDoc::required(name, kind, summary).into_optional()
    }

    /// Marks the argument as optional.
    pub(super) const fn into_optional(self) -> ArgDoc {
        ArgDoc { optional: true, ..self }
    }

    /// Marks the argument as repeatable.
    pub(super) const fn multiple(self) -> ArgDoc {
        ArgDoc { repeats: Repeats::Value, ..self }
    }

    /// Formats the argument for a line of help: `[REPLICATE copies]`, `FROM queue [queue ...]`.
    #[cfg(feature = "internals")]
    pub fn syntax(&self) -> String {
        let word = match (self.token, self.kind) {
            (Some(token), ArgType::Flag) => token.to_owned(),
            (Some(token), _) => format!("{token} {}", self.name),
            (None, _) => self.name.to_owned(),
        };
        let words = match self.repeats {
            Repeats::Never => word,
            Repeats::Value => format!("{word} [{} ...]", self.name),
            Repeats::TokenAndValue => format!("{word} [{word} ...]"),
        };
        if self.optional { format!("[{words}]") } else { words }
    }
}

/// What kind of value an argument is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgType {
    /// Any bytes, or one of several keywords.
    Text,
    /// An integer.
    Integer,
    /// Seconds, or a number with a unit.
    Duration,
    /// A keyword without a value.
    Flag,
}

impl ArgType {
    /// The type's name in COMMAND DOCS.
    pub const fn word(self) -> &'static str {
        match self {
            // Redis clients have no duration type.
            ArgType::Text | ArgType::Duration => "string",
            ArgType::Integer => "integer",
            ArgType::Flag => "pure-token",
        }
    }
}

/// Whether an argument may be repeated with another value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeats {
    /// The argument appears once. If an option is repeated, the last value counts.
    Never,
    /// The value may be repeated.
    Value,
    /// The value may be repeated together with its token.
    TokenAndValue,
}

/// Parses a command's arguments into a request. Their number has already been checked.
pub type Parser = for<'a> fn(Args<'a>) -> Result<Request<'a>, CommandError>;

/// Where and how a command runs.
#[derive(Clone, Copy, Debug)]
pub enum Runs {
    /// In the engine, with the request that the parser makes.
    InEngine(Parser),
    /// In the shell (the event loop in `net`), which parses the arguments itself.
    InShell(ShellCommand),
}

/// The commands that run in the shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShellCommand {
    /// AUTH.
    Auth,
    /// PING.
    Ping,
    /// ECHO.
    Echo,
    /// SELECT.
    Select,
    /// QUIT.
    Quit,
    /// RESET.
    Reset,
    /// HELLO with arguments; without them it runs in the engine.
    HelloHandshake,
    /// INFO.
    Info,
    /// CONFIG.
    Config,
    /// CLIENT.
    Client,
    /// ACL.
    Acl,
    /// SLOWLOG.
    Slowlog,
    /// LATENCY.
    Latency,
    /// MONITOR.
    Monitor,
    /// DEBUG; its FLUSHALL becomes [`Request::FlushAll`].
    Debug,
    /// COMMAND; answered by [`command_reply`](super::command_reply).
    Command,
    /// TIME.
    Time,
    /// SHUTDOWN.
    Shutdown,
    /// BGREWRITEAOF.
    Bgrewriteaof,
    /// MULTI.
    Multi,
    /// EXEC.
    Exec,
    /// DISCARD.
    Discard,
    /// WATCH.
    Watch,
    /// UNWATCH.
    Unwatch,
    /// READONLY.
    Readonly,
    /// READWRITE.
    Readwrite,
    /// A command of a library's Sentinel mode.
    Discovery(Discovery),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arity_counts_as_command_shows_it() {
        for (arity, number, admitted, refused) in [
            (Arity::Exactly(2), 2, vec![2], vec![1, 3]),
            (Arity::AtLeast(2), -2, vec![2, 3, 900], vec![0, 1]),
            (Arity::Any, 0, vec![0, 1, 900], vec![]),
        ] {
            assert_eq!(arity.number(), number);
            assert!(admitted.iter().all(|len| arity.admits(*len)), "{arity:?}");
            assert!(!refused.iter().any(|len| arity.admits(*len)), "{arity:?}");
        }
    }

    #[test]
    fn the_syntax_of_an_argument_shows_token_choice_and_repetition() {
        let id = ArgDoc::required("id", ArgType::Text, "");
        let with = |token, kind| ArgDoc { token: Some(token), kind, ..id };
        for (doc, syntax) in [
            (id, "id"),
            (id.into_optional(), "[id]"),
            (id.multiple(), "id [id ...]"),
            (id.multiple().into_optional(), "[id [id ...]]"),
            (with("FROM", ArgType::Text).multiple(), "FROM id [id ...]"),
            (with("ASYNC", ArgType::Flag).into_optional(), "[ASYNC]"),
            (
                ArgDoc { repeats: Repeats::TokenAndValue, ..with("STATE", ArgType::Text) }.into_optional(),
                "[STATE id [STATE id ...]]",
            ),
        ] {
            assert_eq!(doc.syntax(), syntax);
        }
    }
}
