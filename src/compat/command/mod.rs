//! The released API of `command`, as a facade over the server's internal types (see `compat/mod.rs`).
//!
//! Released types cannot gain variants or fields, so they are frozen copies. Each function here calls its
//! namesake in `command::internal`, and converts the result. `CommandSpec::released` finds the copy of a
//! command's row, and leaves out commands that were added later.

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

/// The commands of one server, some of which may be renamed or disabled.
#[derive(Clone, Debug)]
pub struct CommandTable {
    core: internal::CommandTable,
}

impl Default for CommandTable {
    fn default() -> CommandTable {
        CommandTable::new()
    }
}

impl CommandTable {
    /// Creates a table with all commands under their built-in names.
    pub const fn new() -> CommandTable {
        CommandTable { core: internal::CommandTable::of_first(COMMANDS.len()) }
    }

    /// Renames a command, or disables it if `new` is empty. COMMAND, statistics and errors still show its
    /// built-in name.
    pub fn rename(&mut self, old: &[u8], new: &[u8]) -> Result<(), RenameError> {
        self.core.rename(old, new)
    }

    /// Finds a command by its current name, ignoring case.
    pub fn find(&self, name: &[u8]) -> Option<&'static CommandSpec> {
        self.core.find(name).and_then(CommandSpec::released)
    }

    /// Iterates over the commands that are not disabled, in the order of [`COMMANDS`].
    pub fn iter(&self) -> impl Iterator<Item = &'static CommandSpec> {
        self.core.iter().filter_map(CommandSpec::released)
    }
}

/// Finds a command by its built-in name, ignoring case.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    internal::lookup(name).and_then(CommandSpec::released)
}

/// Finds the command and checks the number of its arguments: the first steps of dispatch.
pub fn resolve(table: &CommandTable, args: &Args<'_>) -> Result<&'static CommandSpec, CommandError> {
    let spec = internal::resolve(&table.core, args).map_err(Convert::<CommandError>::convert)?;
    let spec =
        CommandSpec::released(spec).ok_or_else(|| CommandError::UnknownCommand(args.at(0).to_vec()))?;
    // Both rows of HELLO have one index, so `released` has returned the one without arguments. Choose again.
    Ok(spec.with_arguments.filter(|_| args.len() > 1).unwrap_or(spec))
}

/// Parses a 64-bit integer with an optional sign. The empty string is zero.
pub fn integer(text: &[u8]) -> Result<i64, CommandError> {
    internal::integer(text).map_err(Convert::convert)
}

/// Parses a timeout: milliseconds, or a duration with a unit. Zero means no timeout, and so does an extremely
/// long duration.
pub fn timeout(text: &[u8]) -> Result<Millis, CommandError> {
    internal::timeout(text).map_err(Convert::convert)
}

/// Builds the reply to COMMAND with any subcommand.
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

/// Appends an encoded reply to `out`. `effects` must be those that contain the reply, because they hold its
/// jobs.
pub fn encode(reply: &Reply, effects: &Effects, ctx: &ReplyContext, out: &mut Output) {
    internal::encode_reply(&effects.core_reply(reply), effects.core(), ctx, out);
}

/// Returns the error text of a refusal, including its code.
pub fn refusal_text(refusal: Refusal) -> Cow<'static, [u8]> {
    internal::refusal_text(refusal.convert())
}
