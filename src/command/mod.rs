//! The command table, and the way from arguments to requests and from replies to RESP.
//!
//! One row per command ([`CommandSpec`]), one file of rows per family. From the rows come dispatch, the check
//! of the number of arguments, COMMAND with its subcommands, and the command reference. A command
//! runs in one of two places: the engine, to which its parser hands a typed request, or the shell, which has
//! the connections and the files. Nothing here touches either; behaviour lives there.
//!
//! The way of a request: [`resolve`] finds the row, the shell checks what the row's [`Flags`] ask for, then
//! the row's parser makes a [`Request`](crate::engine::Request), and [`reply::encode`] writes the answer.
//!
//! Invariants, checked when the package is compiled or tested:
//! * names are lower case and unique; the first 32 rows stand in the order of the reference server;
//! * options are documented by the rows that parse them;
//! * no arguments make a parser panic, once [`resolve`] has let their number pass.

mod ack;
mod arguments;
mod barrier;
mod cluster;
mod connection;
mod cron;
mod error;
mod introspection;
mod job;
mod manual;
mod options;
mod order;
mod pause;
mod policy;
mod queue;
pub mod reply;
mod scan;
mod server;
mod spec;
mod table;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod topics;
mod transaction;

#[cfg(not(test))]
pub use crate::compat::command::{
    COMMANDS, CommandError, CommandSpec, CommandTable, Parser, Runs, ShellCommand, command_count,
    command_docs, command_info, command_list, command_reply, command_rows, integer, lookup, resolve, timeout,
};
pub(crate) use introspection::write_command_info;
pub use manual::{manual_contents, readme_table};
pub(crate) use queue::asks_for_attempts;
pub use spec::{ArgDoc, ArgType, Arity, Flags, Group, Repeats};
pub use table::RenameError;

/// The core's own types, which may grow, and the functions that name them.
pub(crate) mod internal {
    pub use super::arguments::{integer, timeout};
    pub use super::error::CommandError;
    pub use super::introspection::{
        command_count, command_docs, command_info, command_list, command_reply, command_rows,
    };
    pub use super::reply::encoding::encode_reply;
    pub(crate) use super::reply::refusal::DISK_LOW;
    pub use super::reply::refusal::refusal_text;
    pub use super::spec::{CommandSpec, Parser, Runs, ShellCommand};
    pub use super::table::{COMMANDS, CommandTable, lookup, resolve};
}
