//! The command table, the parsing of arguments into engine requests, and the encoding of replies as RESP.
//!
//! Each command is one row ([`CommandSpec`]), and each family of commands has one file. Dispatch, the arity
//! check, COMMAND and the command reference all derive from the rows. A command runs either in the engine,
//! which gets a typed request from the command's parser, or in the shell: the event loop in `net`, which
//! owns the connections and files. This module executes nothing itself.
//!
//! To serve a request, [`resolve`] finds the row, the shell makes the checks that the row's [`Flags`] call
//! for, the row's parser builds a [`Request`](crate::engine::Request), and [`reply::encode`] writes the
//! reply.
//!
//! Invariants, checked when the package is compiled or tested:
//! * names are lower case and unique; the first 32 rows are in the order of the reference server, Disque 1.0-rc1 (RC1);
//! * options are documented by the rows that parse them;
//! * no arguments make a parser panic, once [`resolve`] has checked their number.

mod ack;
mod after;
mod arguments;
mod barrier;
mod bulk;
mod cluster;
mod connection;
mod cron;
mod error;
mod introspection;
mod job;
mod manual;
mod options;
mod pause;
mod policy;
mod queue;
pub mod reply;
mod scan;
mod sentinel;
mod server;
mod spec;
mod table;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod topics;
mod transaction;

// The public API has frozen copies of the types in `internal`. Unit tests are built without them, so that
// server code that uses one by mistake does not compile.
#[cfg(not(test))]
pub use crate::compat::command::{
    COMMANDS, CommandError, CommandSpec, CommandTable, Parser, Runs, ShellCommand, command_count,
    command_docs, command_info, command_list, command_reply, command_rows, integer, lookup, resolve, timeout,
};
pub(crate) use cluster::{CLUSTER_HELP, ClusterInShell, MEET_HOST};
pub(crate) use introspection::write_command_info;
pub use manual::{manual_contents, readme_table};
pub use spec::{ArgDoc, ArgType, Arity, Flags, Group, Repeats};
pub use table::RenameError;

/// The types that the server itself uses, and the functions that name them. Unlike the released facade in
/// `compat`, they may gain variants and fields.
pub(crate) mod internal {
    pub use super::arguments::{integer, timeout};
    pub use super::error::CommandError;
    pub use super::introspection::{
        command_count, command_docs, command_info, command_list, command_reply, command_rows,
    };
    pub use super::reply::encoding::encode_reply;
    pub(crate) use super::reply::refusal::DISK_LOW;
    pub use super::reply::refusal::refusal_text;
    pub use super::sentinel::{Discovery, SubscriptionKind};
    pub use super::spec::{CommandSpec, Parser, Runs, ShellCommand};
    pub use super::table::{COMMANDS, CommandTable, lookup, resolve};
}
