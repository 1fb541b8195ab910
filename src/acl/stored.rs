//! The form in which ACL users are stored in `nodes.conf` and sent between nodes.
//!
//! The text is a list of rules with categories expanded. Each command is first allowed or denied as a whole, and the
//! exceptions follow in letters only: `+qconfXget`, or `-clientX` for the main form.
//!
//! The spelling must not change. A start compares it with the stored record of the ACL file, so after a downgrade 0.13.0
//! would take each line for an edit, and restore the passwords that commands have revoked.

use super::command_set::{CommandSet, Form};
use super::user::User;
use crate::command::{CommandSpec, lookup};

impl User {
    /// Returns the user's rules as they are stored and sent to other nodes.
    pub(super) fn stored_rules(&self) -> String {
        format!("{} {}", self.rules_without_commands(), self.stored_commands())
    }

    pub(super) fn stored_commands(&self) -> String {
        self.write_commands(|spec| self.is_stored_as_allowed(spec), stored_name)
    }

    /// Returns the user that a row describes. Without a row there is none, except for the initial default user.
    pub(super) fn of_row(name: &[u8], rules: Option<&[u8]>) -> Option<User> {
        rules
            .map(|rules| User::of_stored_rules(name, rules))
            .or_else(|| (name == b"default").then(User::default_user))
    }

    /// Parses [`User::stored_rules`], possibly of a later version. Unknown commands are ignored. Any other
    /// unknown rule might be a restriction, so it yields a user without any permission.
    pub(super) fn of_stored_rules(name: &[u8], rules: &[u8]) -> User {
        let mut user = User::new(name);
        for rule in rules.split(|byte| *byte == b' ') {
            match rule {
                [first @ (b'+' | b'-'), word @ ..] if word.iter().all(u8::is_ascii_alphabetic) => {
                    let forms =
                        lookup(word).map(CommandSet::of).or_else(|| stored_form(word).map(CommandSet::only));
                    user.commands.set(forms.unwrap_or(CommandSet::NONE), *first == b'+');
                }
                _ if user.apply(rule).is_ok() => {}
                _ => return User::new(name),
            }
        }
        user
    }

    /// Whether the user has all forms of a command. Of CLIENT and ACL, only operators can use more than those of `@connection`.
    fn is_stored_as_allowed(&self, spec: &CommandSpec) -> bool {
        let is_guarded = matches!(spec.name, "client" | "acl") && !self.is_operator();
        let mut usable = Form::all_of(spec).iter().filter(|form| !is_guarded || form.is_in("connection"));
        usable.all(|form| self.commands.contains(form))
    }
}

/// Spells a form in letters only: `qconf|get` becomes `qconfXget`.
fn stored_name(form: &Form) -> String {
    form.spec.name.chars().chain(['X']).chain(letters_of(form).map(char::from)).collect()
}

/// Returns the subcommand's name without `-` and `_`. It is empty for a main form.
fn letters_of(form: &Form) -> impl Iterator<Item = u8> {
    form.subcommand.unwrap_or_default().bytes().filter(|byte| !matches!(byte, b'-' | b'_'))
}

/// Finds the form that `stored_name` spells as `word`.
fn stored_form(word: &[u8]) -> Option<&'static Form> {
    let spec = lookup(word.split(|byte| *byte == b'X').next()?)?;
    let subcommand = word.strip_prefix(spec.name.as_bytes())?.strip_prefix(b"X")?;
    Form::all_of(spec).iter().find(|form| letters_of(form).eq(subcommand.iter().copied()))
}
