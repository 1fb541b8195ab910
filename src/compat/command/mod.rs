//! The released items of `command`.

mod error;
mod spec;

use std::borrow::Cow;

use super::Convert;
use super::engine::{Effects, Refusal, Reply};
use crate::command::reply::ReplyContext;
use crate::command::{RenameError, internal};
use crate::resp::{Output, Protocol, Value};
use crate::types::{Args, Millis};
pub use error::CommandError;
pub use spec::{COMMANDS, CommandSpec, Parser, Runs, ShellCommand};

/// The commands of one server: all of them, but some perhaps under another name, or under none.
#[derive(Clone, Debug, Default)]
pub struct CommandTable {
    core: internal::CommandTable,
}

impl CommandTable {
    /// All commands under their built-in names.
    pub const fn new() -> CommandTable {
        CommandTable { core: internal::CommandTable::new() }
    }

    /// Gives a command another name, or none if `new` is empty. The command keeps its built-in name wherever
    /// it is shown: COMMAND, statistics, errors.
    pub fn rename(&mut self, old: &[u8], new: &[u8]) -> Result<(), RenameError> {
        self.core.rename(old, new)
    }

    /// The command with this name, in any case.
    pub fn find(&self, name: &[u8]) -> Option<&'static CommandSpec> {
        self.core.find(name).and_then(CommandSpec::released)
    }

    /// The commands that have a name, in the order of [`COMMANDS`].
    pub fn iter(&self) -> impl Iterator<Item = &'static CommandSpec> {
        self.core.iter().filter_map(CommandSpec::released)
    }
}

/// The command with this built-in name, in any case.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    internal::lookup(name).and_then(CommandSpec::released)
}

/// Finds the command and checks the number of its arguments: the first steps of dispatch.
pub fn resolve(table: &CommandTable, args: &Args<'_>) -> Result<&'static CommandSpec, CommandError> {
    let spec = internal::resolve(&table.core, args).map_err(Convert::<CommandError>::convert)?;
    let spec =
        CommandSpec::released(spec).ok_or_else(|| CommandError::UnknownCommand(args.at(0).to_vec()))?;
    Ok(spec.with_arguments.filter(|_| args.len() > 1).unwrap_or(spec))
}

/// Reads an integer of 64 bits with an optional sign; the empty string is zero.
pub fn integer(text: &[u8]) -> Result<i64, CommandError> {
    internal::integer(text).map_err(Convert::convert)
}

/// Reads a timeout: milliseconds, or a duration with a unit. Zero is "no timeout"; so is what no one lives to see.
pub fn timeout(text: &[u8]) -> Result<Millis, CommandError> {
    internal::timeout(text).map_err(Convert::convert)
}

/// COMMAND with whatever subcommand.
pub fn command_reply(
    table: &CommandTable,
    args: &Args<'_>,
    protocol: Protocol,
) -> Result<Value, CommandError> {
    internal::command_reply(&table.core, args, protocol).map_err(Convert::convert)
}

/// COMMAND: all commands.
pub fn command_rows(table: &CommandTable, protocol: Protocol) -> Value {
    internal::command_rows(&table.core, protocol)
}

/// COMMAND COUNT.
pub fn command_count(table: &CommandTable) -> Value {
    internal::command_count(&table.core)
}

/// COMMAND INFO: the named commands; null for each unknown name.
pub fn command_info(table: &CommandTable, names: &[&[u8]], protocol: Protocol) -> Value {
    internal::command_info(&table.core, names, protocol)
}

/// COMMAND LIST: all names.
pub fn command_list(table: &CommandTable) -> Value {
    internal::command_list(&table.core)
}

/// COMMAND DOCS: the documentation of the named commands, or of all. Unknown and repeated names are left out.
pub fn command_docs(table: &CommandTable, names: &[&[u8]]) -> Value {
    internal::command_docs(&table.core, names)
}

/// Appends the reply to the output. Rows of jobs lie in the effects among which the reply stands.
pub fn encode(reply: &Reply, effects: &Effects, ctx: &ReplyContext, out: &mut Output) {
    internal::encode_reply(&effects.core_reply(reply), effects.core(), ctx, out);
}

/// The text of a refusal, its first word included.
pub fn refusal_text(refusal: Refusal) -> Cow<'static, [u8]> {
    internal::refusal_text(refusal.convert())
}
