//! Migrates the ACL users that a version before 0.2.0 stored. In those versions, `@read` and `@write`
//! followed the flags of COMMAND, and `@connection` included all of CLIENT and ACL.
//!
//! Stored rules name commands, not categories. Only the ACL file shows that a permission came from a
//! category.

use super::category::members;
use super::command_set::{CommandSet, Form, commands_in_rules};
use super::user::User;
use super::users::{Users, plain_text};
use crate::command::{CommandSpec, Flags};
use crate::engine::UserRules;

/// Corrects `edits`, the users whose lines in the ACL file `text` differ from `last_read`, the rules stored
/// when the file was last read. A line that differs only because its categories now expand differently is no
/// edit: it must not restore a deleted user or a revoked password. Such lines are removed from `edits`.
///
/// Returns their users, as found in `current`, that must lose the commands which the categories no longer have.
pub(crate) fn migrate_file_users(
    text: &[u8],
    last_read: &UserRules,
    current: &Users,
    edits: &mut UserRules,
) -> UserRules {
    // The users that a version before 0.2.0 would have read from this file.
    let (mut earlier, mut migrated) = (Users::default(), UserRules::new());
    if !plain_text(text).is_ok_and(|text| earlier.load(&with_earlier_categories(&text)).is_ok()) {
        return migrated;
    }
    edits.retain(|name, rules| {
        // A line is a real edit, and stays as it is, unless its earlier meaning equals the stored rules.
        let stored = last_read.get(name).map(|rules| User::of_stored_rules(name, rules));
        let Some(stored) = stored.filter(|stored| earlier.get(name).is_some_and(|user| **user == *stored))
        else {
            return true;
        };
        // The line is unchanged. If its user has been deleted since, the user stays deleted.
        let Some(mut user) = current.get(name).map(|user| User::clone(user)) else { return false };
        let line = User::of_stored_rules(name, rules);
        // Only operators can use the administrative subcommands of CLIENT and ACL, so other users may keep
        // them. That avoids rewriting such a user, which could override a change that this node has missed.
        let has_effect = |form: &Form| user.is_operator() || !matches!(form.spec.name, "client" | "acl");
        let dropped =
            Form::all().filter(|form| stored.commands.contains(form) && !line.commands.contains(form));
        let lost: CommandSet =
            dropped.filter(|form| user.commands.contains(form) && has_effect(form)).collect();
        if lost != CommandSet::NONE {
            user.commands.set(lost, false);
            migrated.insert(name.clone(), user.stored_rules().into_bytes().into());
        }
        false
    });
    migrated
}

impl User {
    /// Returns whether the user has everything that `+@read` gave before 0.2.0, but neither `+@all` nor
    /// `+@admin`.
    pub(crate) fn has_earlier_read_category(&self) -> bool {
        let has = |category: &[u8]| {
            earlier_members(category).all(|spec| self.commands.includes(CommandSet::of(spec)))
        };
        !self.commands.has_future_commands() && has(b"read") && !has(b"admin")
    }
}

/// Returns the commands that a category had before 0.2.0.
fn earlier_members(category: &[u8]) -> impl Iterator<Item = &'static CommandSpec> {
    let current = members(category).unwrap_or(CommandSet::NONE);
    commands_in_rules().filter(move |spec| match (category, spec.name) {
        (_, "limit") => false,
        (b"read", _) => spec.flags.has(Flags::READONLY),
        (b"write", _) => spec.flags.has(Flags::WRITE),
        (_, "client" | "acl") => matches!(category, b"connection" | b"slow"),
        _ => current.contains(Form::main(spec)),
    })
}

/// Returns the ACL file with each category replaced by the commands that it had before 0.2.0.
fn with_earlier_categories(text: &[u8]) -> Vec<u8> {
    let mut expanded = Vec::new();
    for chunk in text.split_inclusive(u8::is_ascii_whitespace) {
        let word = chunk.trim_ascii_end().to_ascii_lowercase();
        match word.as_slice() {
            [sign @ (b'+' | b'-'), b'@', category @ ..] if category != b"all" => {
                for spec in earlier_members(category) {
                    expanded.extend([&[*sign], spec.name.as_bytes(), b" "].concat());
                }
                // Keeps the whitespace after the word, which may end the line.
                expanded.extend(&chunk[word.len()..]);
            }
            _ => expanded.extend(chunk),
        }
    }
    expanded
}
