//! The rights that an edit of the ACL file takes from a user.
//!
//! A start cannot always tell a new edit from one that ACL commands have overruled. It then withholds what the edit grants, but
//! takes away all that the edit takes away: a right that is missing shows at once, and one that should be gone does not.

use super::user::{QueueRule, User};

/// An edit of one user's line in the ACL file. `None` stands for a missing line.
#[derive(Debug)]
pub(crate) struct Revocation {
    name: Box<[u8]>,
    before: Option<User>,
    after: Option<User>,
    /// Whether the user has had and lost the rules of `after`.
    is_outdated: bool,
}

impl Revocation {
    /// Takes the stored rules of the line, as this node last read it and as it is now.
    pub(crate) fn new(
        name: &[u8],
        before: Option<&[u8]>,
        after: Option<&[u8]>,
        is_outdated: bool,
    ) -> Revocation {
        let [before, after] = [before, after].map(|rules| User::of_row(name, rules));
        Revocation { name: name.into(), before, after, is_outdated }
    }

    /// Whether these stored rules are those of the edited line.
    pub(crate) fn is_edited_rules(&self, rules: Option<&[u8]>) -> bool {
        User::of_row(&self.name, rules) == self.after
    }

    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns a user's stored rules without the revoked rights, or `None` if the user does not exist afterwards.
    /// `is_changed_later` says that the user has changed since the edit.
    pub(crate) fn apply(&self, rules: Option<&[u8]>, is_changed_later: bool) -> Option<Box<[u8]>> {
        let current = User::of_row(&self.name, rules)?;
        let Some(after) = &self.after else {
            let is_created_again = is_changed_later
                && self.before.as_ref().is_some_and(|before| !current.shares_login_with(before));
            return rules.filter(|_| is_created_again).map(Box::from);
        };
        let mut user = current.clone();
        user.is_on &= after.is_on || self.before.as_ref().is_some_and(|before| !before.is_on);
        if let Some(before) = &self.before {
            user.remove_difference(before, after);
            // A rotation must not lock the user out. But a user who is exactly as before may have had the rotation undone.
            let is_locked_out = user.passwords.is_empty() && !current.passwords.is_empty();
            if is_locked_out && !self.is_outdated && current != *before {
                user.passwords.extend(after.passwords.iter().filter(|new| !before.passwords.contains(new)));
            }
        }
        // The edit may also be meant to take back what a command has granted.
        match &self.before {
            _ if is_changed_later => {}
            Some(before) => user.follow_replacements(before, after),
            None => user.narrow_to(after),
        }
        if user == current { rules.map(Box::from) } else { Some(user.stored_rules().into_bytes().into()) }
    }
}

impl User {
    /// Whether a password of `other` also admits this user.
    fn shares_login_with(&self, other: &User) -> bool {
        self.needs_no_password || self.passwords.iter().any(|password| other.passwords.contains(password))
    }

    /// Whether the user has this rule, or a wider one.
    pub(super) fn has_rule(&self, rule: &QueueRule) -> bool {
        self.queues.contains(rule) || self.has_right(&rule.pattern, rule.right)
    }

    /// Removes the passwords, queues and commands that `before` has and `after` lacks. Where `after` replaces a wide rule by a
    /// narrow one, the user keeps the narrow one.
    fn remove_difference(&mut self, before: &User, after: &User) {
        if self.needs_no_password && before.needs_no_password && !after.needs_no_password {
            (self.needs_no_password, self.passwords) = (false, after.passwords.clone());
        }
        if !after.needs_no_password {
            self.passwords.retain(|password| {
                after.passwords.contains(password) || !before.passwords.contains(password)
            });
        }

        let earlier = self.clone();
        self.queues.retain(|rule| after.has_rule(rule) || !before.queues.contains(rule));
        for rule in after.queues.iter().filter(|rule| earlier.has_rule(rule)) {
            if !self.has_rule(rule) {
                self.queues.push(rule.clone());
            }
        }

        let mut lost = before.commands;
        lost.set(after.commands, false);
        self.commands.set(lost, false);
    }

    /// Removes what commands have granted in place of the passwords and queues that an edit replaces.
    fn follow_replacements(&mut self, before: &User, after: &User) {
        let lacks = |one: &User, other: &User| other.passwords.iter().any(|it| !one.passwords.contains(it));
        let is_rotation = lacks(before, after) && (before.needs_no_password || lacks(after, before));
        if is_rotation && !lacks(self, after) {
            self.passwords.clone_from(&after.passwords);
        }
        let removed = Vec::from_iter(before.queues.iter().filter(|rule| !after.has_rule(rule)));
        self.queues.retain(|rule| after.has_rule(rule) || !removed.iter().any(|old| old.overlaps(rule)));
    }

    /// Takes over each part of `other` that gives nothing that this user lacks. A part that differs in both directions is
    /// more likely outdated, as a password is after a rotation.
    fn narrow_to(&mut self, other: &User) {
        self.is_on &= other.is_on;
        let has_passwords = other.passwords.iter().all(|password| self.passwords.contains(password));
        if !other.needs_no_password && (self.needs_no_password || has_passwords) {
            (self.needs_no_password, self.passwords) = (false, other.passwords.clone());
        }
        if other.queues.iter().all(|rule| self.has_rule(rule)) {
            self.queues.clone_from(&other.queues);
        }
        if self.commands.includes(other.commands) {
            self.commands = other.commands;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::acl::Users;

    pub(in crate::acl) fn stored(rules: &str) -> Option<Box<[u8]>> {
        let mut users = Users::default();
        users.set(b"ann", rules.split_whitespace().map(str::as_bytes)).unwrap();
        users.rules().remove(b"ann".as_slice()).filter(|_| !rules.is_empty())
    }

    #[test]
    fn an_edit_takes_rights_away_and_grants_none() {
        let line = "on >a ~* +@all";
        // The line before and after the edit, the user, whether it has changed later, and the result.
        let table = [
            (line, "off >a ~* +@all", line, true, "off >a ~* +@all"),
            (line, "on >b ~* +@all", "on >c ~* +@all", false, "on >c ~* +@all"),
            (line, "on >b ~* +@all", "on >a >c ~* +@all", true, "on >c ~* +@all"),
            (line, "on >b ~* +@all", "on >a ~* +@all -ping", true, "on >b ~* +@all -ping"),
            (line, "on >b ~* +@all", line, true, "on ~* +@all"),
            (line, "on >a ~q +@all", "on >c ~* +@all", true, "on >c ~q +@all"),
            (line, "on >a ~* +@all -getjob", "on >a ~* +@all -ping", true, "on >a ~* +@all -ping -getjob"),
            ("on nopass ~*", "on >a ~*", "on nopass ~* +ping", true, "on >a ~* +ping"),
            ("off >a ~q", "on >a >b ~* +@all", "off >a ~q", false, "off >a ~q"),
            ("", "on >a ~q +ping", "on >a >b ~q ~r +@all", false, "on >a ~q +ping"),
            ("", "on >a ~q +ping", "on >a >b ~q ~r +@all", true, "on >a >b ~q ~r +@all"),
            ("", "on >a ~q +ping", "on >b ~r +info", false, "on >b ~r +info"),
            ("on >a >b", "on >a", "on >b ~q", false, "on ~q"),
            ("on >a ~q", "on >b ~q", "on >b >c ~q ~r +ping", false, "on >b ~q ~r +ping"),
            ("on >a ~q ~r", "on >a ~q", "on >a >c ~q ~r* ~s", false, "on >a >c ~q ~s"),
            ("", line, "", false, ""),
            (line, "", "on >c ~* +@all", false, ""),
            (line, "", "on >a >c ~* +@all", true, ""),
            (line, "", "on >c ~* +@all", true, "on >c ~* +@all"),
        ];
        for (before, after, user, is_changed_later, result) in table {
            let revocation =
                Revocation::new(b"ann", stored(before).as_deref(), stored(after).as_deref(), false);
            let rules = revocation.apply(stored(user).as_deref(), is_changed_later);
            assert_eq!(rules, stored(result), "{before:?} to {after:?}, at {user:?}");
        }
    }
}
