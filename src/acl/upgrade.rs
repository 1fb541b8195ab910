//! Finds the stored users who have the administrative commands that `+@read` included before 0.2.0.
//!
//! Stored rules name commands, not categories. A start corrects the users of the ACL file, whose lines then look edited.

use super::command_set::{CommandSet, Form, commands_in_rules};
use super::user::User;
use crate::command::{CommandSpec, Flags};

impl User {
    /// Returns whether the user has everything that `+@read` gave before 0.2.0, but neither `+@all` nor
    /// `+@admin`.
    pub(crate) fn has_earlier_read_category(&self) -> bool {
        let has_all = |is_member: fn(&CommandSpec) -> bool| {
            let mut members = commands_in_rules().filter(|spec| is_member(spec));
            members.all(|spec| self.commands.includes(CommandSet::of(spec)))
        };
        !self.commands.has_future_commands()
            && has_all(|spec| spec.name != "limit" && spec.flags.has(Flags::READONLY))
            && !has_all(|spec| !matches!(spec.name, "client" | "acl") && Form::main(spec).is_in("admin"))
    }
}
