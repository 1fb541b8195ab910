//! Applies an edit of a user's line in the ACL file, as a three-way merge.
//!
//! ACL commands may have changed the user since the line was read, so the line can still name a right that they have revoked.
//! The edit therefore grants only what it has added to the line. `revocation.rs` takes away what it has removed.

use super::user::{PasswordHash, User, hexadecimal};

/// An edit of one user's line. The rules are stored ones, and `None` stands for a missing line or user.
pub(crate) struct Edit<'a> {
    pub(crate) name: &'a [u8],
    /// The line as this node last read or wrote it.
    pub(crate) read: Option<&'a [u8]>,
    pub(crate) edited: Option<&'a [u8]>,
    /// The user as it is now.
    pub(crate) current: Option<&'a [u8]>,
    /// Whether the user has had and lost a rule, or a list of command rules, since the line was read. Such a right only looks
    /// new: it comes from a version of the line that another node has loaded.
    pub(crate) has_lost: &'a dyn Fn(&[u8]) -> bool,
    /// Whether `read` is missing because the file had no line for the default user, and not because that had the initial rules.
    pub(crate) lacked_default: bool,
}

impl Edit<'_> {
    /// Returns the user's rules with the changes of the edit.
    pub(crate) fn merged(&self) -> Option<Box<[u8]>> {
        let edited = User::of_row(self.name, self.edited)?;
        let read = User::of_row(self.name, self.read).filter(|_| !self.lacked_default);
        let read = read.unwrap_or_else(|| User::new(self.name));
        let Some(current) = User::of_row(self.name, self.current) else {
            let has_lost_login = edited.passwords.iter().any(|password| self.has_lost_password(password))
                || (edited.needs_no_password && (self.has_lost)(b"nopass"));
            // Only a new line creates a deleted user again.
            return self.edited.filter(|_| self.read.is_none() && !has_lost_login).map(Box::from);
        };
        let mut user = edited.clone();
        self.merge_login(&mut user, &read, &current);
        self.merge_queues(&mut user, &read, &current);
        self.merge_commands(&mut user, &read, &current);
        if user == edited {
            self.edited.map(Box::from)
        } else {
            Some(user.stored_rules().into_bytes().into())
        }
    }

    fn has_lost_password(&self, password: &PasswordHash) -> bool {
        (self.has_lost)(format!("#{}", hexadecimal(password)).as_bytes())
    }

    /// Merges the state and the passwords. Here and below, `user` begins as the edited line.
    fn merge_login(&self, user: &mut User, read: &User, current: &User) {
        let is_added = |password: &PasswordHash| {
            !read.passwords.contains(password)
                && !current.passwords.contains(password)
                && !self.has_lost_password(password)
        };
        let adds_password = user.passwords.iter().any(is_added);
        user.is_on = match (read.is_on, user.is_on) {
            // A new line with a new password defines the user anew, which helps an operator who is locked out.
            (_, true) if self.read.is_none() && adds_password => true,
            (false, true) => current.is_on || !(self.has_lost)(b"on"),
            (true, false) => false,
            _ => current.is_on,
        };
        user.needs_no_password = match (read.needs_no_password, user.needs_no_password) {
            (false, true) => current.needs_no_password || !(self.has_lost)(b"nopass"),
            (true, false) => false,
            _ => current.needs_no_password && !adds_password,
        };
        user.passwords.retain(|password| current.passwords.contains(password) || is_added(password));
        for password in current.passwords.iter().filter(|password| !read.passwords.contains(password)) {
            if !user.needs_no_password && !user.passwords.contains(password) {
                user.passwords.push(*password);
            }
        }
    }

    fn merge_queues(&self, user: &mut User, read: &User, current: &User) {
        user.queues.retain(|rule| {
            current.has_rule(rule) || !(read.has_rule(rule) || (self.has_lost)(rule.text().as_bytes()))
        });
        for rule in current.queues.iter().filter(|rule| !read.queues.contains(rule)) {
            if !user.has_rule(rule) {
                user.queues.push(rule.clone());
            }
        }
    }

    fn merge_commands(&self, user: &mut User, read: &User, current: &User) {
        let (mut added, mut removed) = (user.commands, read.commands);
        added.set(read.commands, false);
        removed.set(user.commands, false);
        let is_outdated = (self.has_lost)(user.stored_commands().as_bytes());
        user.commands = current.commands;
        user.commands.set(removed, false);
        if !is_outdated {
            user.commands.set(added, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::revocation::tests::stored;

    #[test]
    fn an_edit_changes_only_what_it_has_changed_in_the_line() {
        let line = "on >a ~q ~r +ping +info";
        // The edited line, the user, and the result.
        let table = [
            ("on >b ~s +time", line, "on >b ~s +time"),
            ("on >a ~* +ping +info", line, "on >a ~* +ping +info"),
            ("on >a ~q ~r +ping", "on >b ~q ~r +ping +info", "on >b ~q ~r +ping"),
            ("on >a ~q ~r ~s +ping +info", "on >a ~q +info", "on >a ~q ~s +info"),
            ("on >a %R~r +ping +info", "on >a ~q +ping +info", "on >a +ping +info"),
            ("on >a ~q ~r +ping +info +time", "on >a ~q ~r +info", "on >a ~q ~r +info +time"),
            ("on >b ~q ~r +ping +info", "off >a ~q ~r +ping +info", "off >b ~q ~r +ping +info"),
            ("on >a ~q +ping", "on >a >b ~q ~r ~s +ping +time", "on >a >b ~q ~s +ping +time"),
            ("on >b ~q ~r +ping +info", "", ""),
        ];
        for (edited, current, merged) in table {
            let [read, edited, current] = [line, edited, current].map(stored);
            let edit = Edit {
                name: b"ann",
                read: read.as_deref(),
                edited: edited.as_deref(),
                current: current.as_deref(),
                has_lost: &|_| false,
                lacked_default: false,
            };
            assert_eq!(edit.merged(), stored(merged), "{merged}");
        }
    }
}
