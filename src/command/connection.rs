//! The specifications of the commands about a connection: AUTH, PING, and others that Redis clients expect.
//! They all run in the shell (the event loop in `net`), not in the engine.

use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs, ShellCommand};

const BASE: CommandSpec = CommandSpec { group: Group::Connection, ..CommandSpec::BASE };

pub(super) const AUTH: CommandSpec = CommandSpec {
    name: "auth",
    // The shell enforces the upper limit. Old clients send a password, and new ones a user name and a
    // password.
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY
        .union(Flags::LOADING)
        .union(Flags::FAST)
        .union(Flags::NO_AUTH)
        .union(Flags::NO_MULTI)
        .union(Flags::SECRET),
    summary: "Authenticates the connection.",
    args: &[
        ArgDoc::optional("username", ArgType::Text, "the user; `default` if omitted"),
        ArgDoc::required("password", ArgType::Text, "the user's password"),
    ],
    runs: Runs::InShell(ShellCommand::Auth),
    ..BASE
};

pub(super) const PING: CommandSpec = CommandSpec {
    name: "ping",
    arity: Arity::AtLeast(1),
    flags: Flags::READONLY.union(Flags::FAST).union(Flags::NEEDS_AOF),
    summary: "Returns PONG, or the message.",
    args: &[ArgDoc::optional("message", ArgType::Text, "any text")],
    runs: Runs::InShell(ShellCommand::Ping),
    ..BASE
};

pub(super) const ECHO: CommandSpec = CommandSpec {
    name: "echo",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY.union(Flags::FAST),
    summary: "Returns the message.",
    args: &[ArgDoc::required("message", ArgType::Text, "any text")],
    runs: Runs::InShell(ShellCommand::Echo),
    ..BASE
};

pub(super) const SELECT: CommandSpec = CommandSpec {
    name: "select",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY.union(Flags::LOADING).union(Flags::FAST),
    summary: "Does nothing; only database 0 exists.",
    args: &[ArgDoc::required("index", ArgType::Integer, "0")],
    runs: Runs::InShell(ShellCommand::Select),
    ..BASE
};

pub(super) const QUIT: CommandSpec = CommandSpec {
    name: "quit",
    arity: Arity::Any,
    flags: Flags::READONLY
        .union(Flags::LOADING)
        .union(Flags::FAST)
        .union(Flags::NO_AUTH)
        .union(Flags::AT_ONCE),
    summary: "Closes the connection.",
    runs: Runs::InShell(ShellCommand::Quit),
    ..BASE
};

pub(super) const RESET: CommandSpec = CommandSpec {
    name: "reset",
    arity: Arity::Exactly(1),
    flags: Flags::READONLY
        .union(Flags::LOADING)
        .union(Flags::FAST)
        .union(Flags::NO_AUTH)
        .union(Flags::AT_ONCE),
    summary: "Resets the connection's protocol, name, transaction and authentication.",
    runs: Runs::InShell(ShellCommand::Reset),
    ..BASE
};

pub(super) const READONLY: CommandSpec = CommandSpec {
    name: "readonly",
    arity: Arity::Exactly(1),
    flags: Flags::READONLY.union(Flags::FAST),
    summary: "Does nothing; for Redis compatibility.",
    runs: Runs::InShell(ShellCommand::Readonly),
    ..BASE
};

pub(super) const READWRITE: CommandSpec = CommandSpec {
    name: "readwrite",
    arity: Arity::Exactly(1),
    flags: Flags::READONLY.union(Flags::FAST),
    summary: "Does nothing; for Redis compatibility.",
    runs: Runs::InShell(ShellCommand::Readwrite),
    ..BASE
};
