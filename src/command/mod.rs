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
mod declare;
mod defaults;
mod error;
mod introspection;
mod job;
mod limit;
#[cfg(feature = "internals")]
mod manual;
mod members;
mod options;
mod pause;
mod policy;
mod queue;
mod repeats;
pub mod reply;
mod scan;
mod sentinel;
mod server;
mod show;
mod spec;
mod table;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod topics;
mod transaction;

pub use arguments::{integer, timeout};
pub(crate) use cluster::{CLUSTER_HELP, ClusterInShell, MEET_HOST};
pub use error::CommandError;
pub(crate) use error::NULL_IN_FILTER;
pub(crate) use introspection::write_command_info;
pub use introspection::{
    command_count, command_docs, command_info, command_list, command_reply, command_rows,
};
#[cfg(feature = "internals")]
pub use manual::{manual_contents, readme_table};
pub use reply::encoding::encode_reply;
pub(crate) use reply::refusal::DISK_LOW;
pub use reply::refusal::refusal_text;
pub use sentinel::{Discovery, SubscriptionKind};
pub use spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Parser, Repeats, Runs, ShellCommand};
pub use table::{COMMANDS, CommandTable, RenameError, lookup, resolve};
