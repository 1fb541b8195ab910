//! Access control lists (ACL): users, their passwords, and their permissions for commands and queues.
//!
//! The rules follow the ACL grammar of Redis 7, with queues in place of keys. `needs.rs` lists the
//! permissions that each request needs, in an exhaustive `match`, so a new request cannot be forgotten.
//!
//! Rules allow commands in units called *forms*. A form is a subcommand such as `config|get`, or a command's
//! *main form*: all its uses without a listed subcommand. An *operator* is a user with all queues and CONFIG
//! SET.
//!
//! The module handles no connections or files. Passwords are stored as SHA-256 hashes, as in Redis, so that
//! rules can be copied from there. A slow hash would block the single event loop, and a long random password
//! (ACL GENPASS) needs none.

mod category;
mod command_set;
mod edit;
mod merge;
pub(crate) mod needs;
pub(crate) mod quotes;
mod redis;
mod revocation;
mod rules;
mod stored;
#[cfg(test)]
mod tests;
mod upgrade;
mod user;
mod users;

pub(crate) use category::names_in;
pub use category::{CATEGORIES, commands_of};
pub(crate) use command_set::Form;
pub(crate) use edit::Edit;
pub(crate) use merge::merge_edit;
pub(crate) use needs::schedule_of;
pub use needs::{Need, Right, needs, shell_needs};
pub(crate) use revocation::Revocation;
pub use user::{Denied, User};
pub(crate) use users::without_final_newline;
pub use users::{LogEntry, Users, Verified};
