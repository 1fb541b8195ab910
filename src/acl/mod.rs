//! Users: which commands each may run, on which queues, and how they prove who they are.
//!
//! The grammar is that of ACL in Redis 7, with queues where Redis has keys. What a request does to which queue is told by
//! `touch.rs` for every request that there is: one that is forgotten there does not compile.
//!
//! Nothing here touches connections or files. Passwords are kept as SHA-256, as Redis keeps them, so that rules can be taken over from there:
//! a slow hash would hold up everybody on the one thread that there is, and a long random password (ACL GENPASS) needs none.

mod category;
mod command_set;
mod redis;
mod rules;
mod stored;
#[cfg(test)]
mod tests;
pub(crate) mod touch;
mod upgrade;
mod user;
mod users;

#[cfg(not(test))]
pub use crate::compat::acl::{commands_of, needs, shell_needs};
pub use category::CATEGORIES;
pub(crate) use category::names_in;
pub(crate) use command_set::Form;
pub(crate) use touch::schedule_of;
pub use touch::{Need, Right};
pub(crate) use upgrade::migrate_file_users;
pub use user::{Denied, User};
pub(crate) use users::without_final_newline;
pub use users::{LogEntry, Users, Verified};

/// The functions that name the core's own types.
pub(crate) mod internal {
    pub use super::category::commands_of;
    pub use super::touch::{needs, shell_needs};
}
