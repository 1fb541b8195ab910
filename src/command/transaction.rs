//! The specifications of the transaction commands, which Redis clients use for pipelines by default: MULTI,
//! EXEC, DISCARD, WATCH and UNWATCH. They all run in the shell (the event loop in `net`), not in the engine.

use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs, ShellCommand};

const BASE: CommandSpec = CommandSpec {
    arity: Arity::Exactly(1),
    flags: Flags::READONLY.union(Flags::FAST).union(Flags::AT_ONCE),
    group: Group::Transactions,
    ..CommandSpec::BASE
};

pub(super) const MULTI: CommandSpec = CommandSpec {
    name: "multi",
    summary: "Starts queuing commands for EXEC.",
    runs: Runs::InShell(ShellCommand::Multi),
    ..BASE
};

pub(super) const EXEC: CommandSpec = CommandSpec {
    name: "exec",
    flags: Flags::READONLY.union(Flags::AT_ONCE),
    summary: "Runs the queued commands and returns their replies.",
    complexity: "that of the commands",
    runs: Runs::InShell(ShellCommand::Exec),
    ..BASE
};

pub(super) const DISCARD: CommandSpec = CommandSpec {
    name: "discard",
    summary: "Discards the queued commands.",
    runs: Runs::InShell(ShellCommand::Discard),
    ..BASE
};

pub(super) const WATCH: CommandSpec = CommandSpec {
    name: "watch",
    arity: Arity::AtLeast(2),
    summary: "Does nothing; for Redis compatibility.",
    args: &[ArgDoc::required("key", ArgType::Text, "ignored").multiple()],
    runs: Runs::InShell(ShellCommand::Watch),
    ..BASE
};

pub(super) const UNWATCH: CommandSpec = CommandSpec {
    name: "unwatch",
    flags: Flags::READONLY.union(Flags::FAST),
    summary: "Does nothing; for Redis compatibility.",
    runs: Runs::InShell(ShellCommand::Unwatch),
    ..BASE
};
