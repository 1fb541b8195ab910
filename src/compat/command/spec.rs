//! The released command table, whose rows are derived at compile time from the core's table (see
//! `compat/mod.rs`).
//!
//! Programs may construct and match these types, so they cannot gain fields or variants. The methods convert
//! a row back with `to_core`, and call the core's method.

use super::CommandError;
use crate::command::{ArgDoc, Arity, Flags, Group, internal};
use crate::compat::Convert;
use crate::compat::engine::Request;
use crate::types::Args;

/// The description of one command.
#[derive(Clone, Copy, Debug)]
pub struct CommandSpec {
    /// Its built-in name, lower case.
    pub name: &'static str,
    /// How many arguments it takes.
    pub arity: Arity,
    /// How many more arguments it accepts than in Disque 1.0-rc1, whose arity COMMAND still shows.
    pub beyond: u8,
    /// The flags that dispatch checks.
    pub flags: Flags,
    /// Its chapter in the documentation.
    pub group: Group,
    /// The first release that has it.
    pub since: &'static str,
    /// What it does, in one sentence.
    pub summary: &'static str,
    /// Its time complexity.
    pub complexity: &'static str,
    /// The positional arguments, which precede the options.
    pub args: &'static [ArgDoc],
    /// The options, as the parser knows them.
    pub options: &'static [ArgDoc],
    /// Where and how it runs.
    pub runs: Runs,
    /// The row that applies instead if there are any arguments. HELLO is two commands with one name.
    pub with_arguments: Option<&'static CommandSpec>,
    /// Its index in [`COMMANDS`], for per-command tables.
    pub index: u8,
}

/// Parses the arguments, whose number has been checked, into a request.
pub type Parser = for<'a> fn(Args<'a>) -> Result<Request<'a>, CommandError>;

/// Where and how a command runs.
#[derive(Clone, Copy, Debug)]
pub enum Runs {
    /// In the engine, with the request that the parser makes.
    InEngine(Parser),
    /// In the shell (the network layer around the engine), which parses the arguments itself.
    InShell(ShellCommand),
}

/// Like `released_enum`, with conversions that the constant table can use.
macro_rules! shell_commands {
    ($($(#[$doc:meta])* $variant:ident,)+) => {
        /// The commands that the network layer runs without the engine.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ShellCommand {
            $($(#[$doc])* $variant,)+
        }

        impl ShellCommand {
            pub(in crate::compat) const fn to_core(self) -> internal::ShellCommand {
                match self { $(ShellCommand::$variant => internal::ShellCommand::$variant,)+ }
            }

            const fn of(command: internal::ShellCommand) -> ShellCommand {
                $(if let internal::ShellCommand::$variant = command { return ShellCommand::$variant; })+
                panic!("released rows run released commands")
            }
        }
    };
}

shell_commands! {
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
    /// DEBUG; its FLUSHALL becomes `Request::FlushAll`.
    Debug,
    /// COMMAND; answered by [`command_reply`](crate::command::command_reply).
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
}

/// Builds the row for each index. The index is a const parameter, because a `Parser` is a plain function and
/// cannot capture it.
macro_rules! rows {
    ($($index:literal)+) => { [$(row::<$index>()),+] };
}

/// All commands. The first 32 are those of Disque 1.0-rc1, in its order, which INFO commandstats keeps.
pub static COMMANDS: [CommandSpec; 56] = rows!(
    0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27
    28 29 30 31 32 33 34 35 36 37 38 39 40 41 42 43 44 45 46 47 48 49 50 51 52 53 54 55
);

// The released rows are found by index, so the last of them must still be in its place.
const _: () = assert!(matches!(internal::COMMANDS[55].name.as_bytes(), b"acl"), "new commands go at the end");

/// The index of HELLO in the table.
const HELLO: usize = 13;
static HELLO_WITH_ARGUMENTS: CommandSpec =
    CommandSpec::of(internal::COMMANDS[HELLO].with_arguments.expect("HELLO is two commands"), parse::<HELLO>);

const fn row<const INDEX: usize>() -> CommandSpec {
    let with_arguments = if INDEX == HELLO { Some(&HELLO_WITH_ARGUMENTS) } else { None };
    CommandSpec { with_arguments, ..CommandSpec::of(&internal::COMMANDS[INDEX], parse::<INDEX>) }
}

/// Parses with the core's parser. A request that has no released variant becomes a syntax error.
fn parse<const INDEX: usize>(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let internal::Runs::InEngine(parse) = internal::COMMANDS[INDEX].runs else {
        unreachable!("only such rows have a parser")
    };
    let request: Option<Request<'_>> = parse(args).map_err(Convert::<CommandError>::convert)?.convert();
    request.ok_or(CommandError::Syntax)
}

impl CommandSpec {
    /// Copies a core row. `parser` replaces the core's parser, if the command has one.
    const fn of(spec: &internal::CommandSpec, parser: Parser) -> CommandSpec {
        let internal::CommandSpec {
            name,
            arity,
            beyond,
            flags,
            group,
            since,
            summary,
            complexity,
            args,
            options,
            index,
            ..
        } = *spec;
        let runs = match spec.runs {
            internal::Runs::InEngine(_) => Runs::InEngine(parser),
            internal::Runs::InShell(command) => Runs::InShell(ShellCommand::of(command)),
        };
        CommandSpec {
            name,
            arity,
            beyond,
            flags,
            group,
            since,
            summary,
            complexity,
            args,
            options,
            index,
            runs,
            with_arguments: None,
        }
    }

    /// Returns the released row of a core command, if it has one.
    pub(in crate::compat) fn released(spec: &internal::CommandSpec) -> Option<&'static CommandSpec> {
        COMMANDS.get(usize::from(spec.index))
    }

    /// Builds a core row that describes the same command. Its parser always fails.
    pub(in crate::compat) const fn to_core(self) -> internal::CommandSpec {
        let CommandSpec {
            name,
            arity,
            beyond,
            flags,
            group,
            since,
            summary,
            complexity,
            args,
            options,
            index,
            ..
        } = self;
        let runs = match self.runs {
            Runs::InEngine(_) => internal::Runs::InEngine(|_| Err(internal::CommandError::Syntax)),
            Runs::InShell(command) => internal::Runs::InShell(command.to_core()),
        };
        internal::CommandSpec {
            name,
            arity,
            beyond,
            flags,
            group,
            since,
            summary,
            complexity,
            args,
            options,
            index,
            runs,
            with_arguments: None,
        }
    }

    /// Returns all arguments in the order in which they are documented.
    pub fn arguments(&self) -> impl Iterator<Item = &'static ArgDoc> + use<> {
        self.to_core().arguments()
    }

    /// Returns whether the command accepts `len` arguments, including its name.
    pub const fn takes(&self, len: usize) -> bool {
        self.to_core().takes(len)
    }

    /// Returns whether the command may run before the client has authenticated.
    pub const fn is_allowed_without_auth(&self) -> bool {
        self.to_core().is_allowed_without_auth()
    }

    /// Returns whether the command is ADDJOB, of which a client may have several in progress.
    pub fn adds_a_job(&self) -> bool {
        self.to_core().adds_a_job()
    }

    /// Returns whether the command is GETJOB, whose reply delivers jobs.
    pub fn fetches_jobs(&self) -> bool {
        self.to_core().fetches_jobs()
    }

    /// Returns whether the command waits during CLIENT PAUSE. Commands about jobs and queues do. Those about
    /// the server and its connections still run, so that an operator can inspect the server and end the
    /// pause.
    pub const fn waits_for_pause(&self) -> bool {
        self.to_core().waits_for_pause()
    }

    /// Returns whether the command may run while the data is being loaded.
    pub const fn is_allowed_while_loading(&self) -> bool {
        self.to_core().is_allowed_while_loading()
    }

    /// Returns whether the command is refused while the append-only file cannot be written.
    pub const fn needs_working_aof(&self) -> bool {
        self.to_core().needs_working_aof()
    }

    /// Returns the command's syntax, such as `QPEEK queue count`.
    pub fn syntax(&self) -> String {
        self.to_core().syntax()
    }

    /// Returns the command's section of the manual, in Markdown.
    pub fn manual(&self) -> String {
        self.to_core().manual()
    }
}
