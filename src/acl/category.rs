//! The ACL categories of each command and subcommand, as in the rules `+@produce` and `-@admin`.
//!
//! They are declared here instead of being derived from the flags of COMMAND. Those flags follow Disque
//! 1.0-rc1, where `readonly` only means "changes no job" and so includes SHUTDOWN.

use super::command_set::{CommandSet, Form};
use crate::command::{COMMANDS, CommandSpec, Flags};

/// The category names that may follow `@`. The last ones come from Redis, so that its rules have an effect
/// here.
pub const CATEGORIES: [&str; 13] = [
    "all",
    "produce",
    "consume",
    "inspect",
    "admin",
    "connection",
    "transaction",
    "read",
    "write",
    "fast",
    "slow",
    "blocking",
    "dangerous",
];

/// Categories, and the commands in them. A command's own entry covers all its uses that have no entry.
/// `dangerous` equals `admin`; `fast`, `slow` and `blocking` follow the flags.
pub(super) const DECLARED: [(&[&str], &str); 10] = [
    (&["produce", "write"], "addjob addjobs cancel"),
    (&["consume", "write"], "getjob ackjob fastack nack working"),
    (&["inspect", "read"], "info show qlen qpeek qstat qscan jscan waitjob qbindings qread"),
    (&["transaction", "read"], "multi exec discard watch unwatch"),
    (
        &["connection", "read"],
        "auth ping echo select reset quit readonly readwrite time hello \
         command command|count command|docs command|info command|list \
         client|id client|info client|getname client|setname client|setinfo client|reply client|no-evict \
         client|no-touch client|tracking client|maint_notifications acl|whoami acl|cat acl|genpass acl|help",
    ),
    // Only `+@all` and the command's name allow it. In a category, it would change the rules of the users that are stored.
    (&[], "limit limit|take limit|charge"),
    // Managing queues.
    (&["admin", "read"], "pause|state qconf|get qconf|list"),
    (&["admin", "read", "write"], "cron|get cron|list move|state replay|state"),
    (
        &["admin", "write"],
        "deljob loadjob enqueue dequeue pause qpurge move replay qbind qunbind qconf qconf|set qconf|del \
         cron cron|set cron|del cron|pause cron|resume cron|run",
    ),
    // Administering the server.
    (
        &["admin"],
        "shutdown monitor debug bgrewriteaof config config|get config|set config|resetstat config|rewrite \
         client client|list client|kill client|pause client|unpause \
         acl acl|setuser acl|getuser acl|deluser acl|list acl|users acl|log acl|dryrun acl|save acl|load \
         cluster cluster|meet cluster|nodes cluster|myid cluster|info cluster|saveconfig cluster|forget \
         cluster|reset cluster|leaving slowlog slowlog|get slowlog|len slowlog|reset \
         latency latency|latest latency|history latency|graph latency|doctor latency|reset",
    ),
];

impl Form {
    /// Returns whether this command or subcommand belongs to a category, named in lower case.
    pub(crate) fn is_in(&self, category: &str) -> bool {
        match category {
            _ if self.categories.is_empty() => false,
            "fast" => self.spec.flags.has(Flags::FAST),
            "slow" => !self.spec.flags.has(Flags::FAST),
            "blocking" => self.spec.flags.has(Flags::BLOCKING),
            "dangerous" => self.is_in("admin"),
            category => self.categories.contains(&category),
        }
    }
}

/// Returns the members of a category, or `None` if there is no such category.
pub(super) fn members(category: &[u8]) -> Option<CommandSet> {
    match CATEGORIES.into_iter().find(|name| name.as_bytes().eq_ignore_ascii_case(category))? {
        "all" => Some(CommandSet::ALL),
        category => Some(Form::all().filter(|form| form.is_in(category)).collect()),
    }
}

/// Returns the commands whose main form is in a category, or `None` if there is no such category.
#[cfg_attr(not(feature = "internals"), allow(dead_code))]
pub fn commands_of(category: &[u8]) -> Option<impl Iterator<Item = &'static CommandSpec>> {
    let members = members(category)?;
    Some(COMMANDS.iter().filter(move |spec| members.contains(Form::main(spec))))
}

/// Returns what ACL CAT lists: commands, and the subcommands of commands that are only partly in the
/// category.
pub(crate) fn names_in(category: &[u8]) -> Option<impl Iterator<Item = &'static str>> {
    let members = members(category)?;
    let is_implied =
        move |form: &Form| form.subcommand.is_some() && members.includes(CommandSet::of(form.spec));
    Some(Form::all().filter(move |form| members.contains(form) && !is_implied(form)).map(|form| form.name))
}
