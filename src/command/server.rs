//! The specifications of the commands for operators: INFO, CONFIG, CLIENT, ACL, SLOWLOG, LATENCY, MONITOR,
//! DEBUG, COMMAND, TIME, SHUTDOWN and BGREWRITEAOF. They all run in the shell (the event loop in `net`), not
//! in the engine.

use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs, ShellCommand};

const SUBCOMMAND: ArgDoc = ArgDoc::required("subcommand", ArgType::Text, "the subcommand");
const ARGUMENTS: ArgDoc = ArgDoc::optional("argument", ArgType::Text, "its arguments").multiple();

const BASE: CommandSpec = CommandSpec { group: Group::Server, ..CommandSpec::BASE };

pub(super) const INFO: CommandSpec = CommandSpec {
    name: "info",
    arity: Arity::AtLeast(1),
    flags: Flags::READONLY.union(Flags::LOADING),
    summary: "Returns server statistics.",
    args: &[ArgDoc::optional("section", ArgType::Text, "a section, or all; default all except commandstats")
        .multiple()],
    runs: Runs::InShell(ShellCommand::Info),
    ..BASE
};

pub(super) const SHUTDOWN: CommandSpec = CommandSpec {
    name: "shutdown",
    arity: Arity::AtLeast(1),
    flags: Flags::READONLY.union(Flags::ADMIN).union(Flags::LOADING).union(Flags::NO_MULTI),
    summary: "Syncs the AOF and stops the server.",
    complexity: "O(1); O(N) in the number of jobs with REWRITE-AOF",
    args: &[
        ArgDoc {
            token: Some("REWRITE-AOF"),
            ..ArgDoc::required("rewrite-aof", ArgType::Flag, "rewrite the AOF first")
        }
        .into_optional(),
        ArgDoc {
            token: Some("NOSAVE"),
            ..ArgDoc::required("nosave", ArgType::Flag, "do not wait for the disk")
        }
        .into_optional(),
    ],
    runs: Runs::InShell(ShellCommand::Shutdown),
    ..BASE
};

pub(super) const ACL: CommandSpec = CommandSpec {
    name: "acl",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::ADMIN).union(Flags::SECRET),
    summary: "Manages users and their permissions.",
    args: &[
        ArgDoc::required(
            "subcommand",
            ArgType::Text,
            "SETUSER, GETUSER, DELUSER, LIST, USERS, WHOAMI, CAT, LOG, GENPASS, DRYRUN, SAVE or LOAD",
        ),
        ArgDoc::optional("argument", ArgType::Text, "a user, and for SETUSER rules").multiple(),
    ],
    complexity: "O(N) in the users for LIST, USERS and LOAD",
    runs: Runs::InShell(ShellCommand::Acl),
    ..BASE
};

pub(super) const MONITOR: CommandSpec = CommandSpec {
    name: "monitor",
    arity: Arity::Exactly(1),
    flags: Flags::READONLY.union(Flags::ADMIN).union(Flags::NO_MULTI),
    summary: "Streams every command that the server runs.",
    runs: Runs::InShell(ShellCommand::Monitor),
    ..BASE
};

pub(super) const DEBUG: CommandSpec = CommandSpec {
    name: "debug",
    arity: Arity::AtLeast(2),
    flags: Flags::ADMIN,
    summary: "Runs a testing command, such as FLUSHALL.",
    complexity: "O(N) in the number of jobs for FLUSHALL and LOADAOF",
    args: &[SUBCOMMAND, ARGUMENTS],
    runs: Runs::InShell(ShellCommand::Debug),
    ..BASE
};

pub(super) const CONFIG: CommandSpec = CommandSpec {
    name: "config",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::ADMIN),
    summary: "Reads and changes the configuration: GET, SET, RESETSTAT, REWRITE.",
    complexity: "O(N) in the number of parameters",
    args: &[SUBCOMMAND, ARGUMENTS],
    runs: Runs::InShell(ShellCommand::Config),
    ..BASE
};

pub(super) const CLIENT: CommandSpec = CommandSpec {
    name: "client",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::ADMIN).union(Flags::WHILE_LOADING),
    summary: "Manages connections: LIST, INFO, ID, KILL, PAUSE, UNPAUSE, GETNAME, SETNAME and others.",
    complexity: "O(N) in the number of connections for LIST and KILL",
    args: &[SUBCOMMAND, ARGUMENTS],
    runs: Runs::InShell(ShellCommand::Client),
    ..BASE
};

pub(super) const SLOWLOG: CommandSpec = CommandSpec {
    name: "slowlog",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY,
    summary: "Reads the log of slow commands: GET, LEN, RESET.",
    complexity: "O(N) in the number of entries returned",
    args: &[SUBCOMMAND, ARGUMENTS],
    runs: Runs::InShell(ShellCommand::Slowlog),
    ..BASE
};

pub(super) const TIME: CommandSpec = CommandSpec {
    name: "time",
    arity: Arity::Exactly(1),
    flags: Flags::READONLY.union(Flags::FAST),
    summary: "Returns the server's time in seconds and microseconds.",
    runs: Runs::InShell(ShellCommand::Time),
    ..BASE
};

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "command",
    arity: Arity::Any,
    flags: Flags::READONLY.union(Flags::LOADING),
    summary: "Describes commands: COUNT, INFO, LIST, DOCS.",
    complexity: "O(N) in the number of commands",
    args: &[SUBCOMMAND.into_optional(), ArgDoc::optional("name", ArgType::Text, "a command").multiple()],
    runs: Runs::InShell(ShellCommand::Command),
    ..BASE
};

pub(super) const LATENCY: CommandSpec = CommandSpec {
    name: "latency",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::ADMIN).union(Flags::LOADING),
    summary: "Reports latency spikes: LATEST, HISTORY, GRAPH, DOCTOR, RESET.",
    args: &[SUBCOMMAND, ARGUMENTS],
    runs: Runs::InShell(ShellCommand::Latency),
    ..BASE
};

pub(super) const BGREWRITEAOF: CommandSpec = CommandSpec {
    name: "bgrewriteaof",
    arity: Arity::Exactly(1),
    flags: Flags::READONLY.union(Flags::ADMIN),
    summary: "Compacts the AOF in the background.",
    complexity: "O(N) in the number of jobs, in the background",
    runs: Runs::InShell(ShellCommand::Bgrewriteaof),
    ..BASE
};
