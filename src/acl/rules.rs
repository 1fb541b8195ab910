//! Parses and prints the ACL rules of a user, such as `on >password ~tenant1.* +@produce`.

use super::category::members;
use super::command_set::{CommandSet, Form, commands_in_rules, follows_rule_of};
use super::needs::Right;
use super::redis::{is_only_in_redis, is_sentinel_form};
use super::user::{PasswordHash, QueueRule, User, hash, hexadecimal};
use crate::command::{CommandSpec, lookup};

impl User {
    /// Applies one rule, or returns why it is invalid. The error never quotes the rule, which may be a
    /// mistyped password.
    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), String> {
        let word = rule.to_ascii_lowercase();
        // Keywords ignore case, so they match `word`. Passwords and patterns keep their case, so they match
        // `rule`.
        match (word.as_slice(), rule) {
            (b"on", _) => self.is_on = true,
            (b"off", _) => self.is_on = false,
            (b"nopass", _) => (self.needs_no_password, self.passwords) = (true, Vec::new()),
            (b"resetpass", _) => (self.needs_no_password, self.passwords) = (false, Vec::new()),
            (b"allkeys", _) => self.add_queues(b"*", Right::Both),
            (b"resetkeys", _) => self.queues.clear(),
            (b"allcommands", _) => self.commands = CommandSet::ALL,
            (b"nocommands", _) => self.commands = CommandSet::NONE,
            (b"reset", _) => *self = User::new(&self.name),
            // These Redis rules are accepted and ignored, because Disque has no channels, selectors or
            // payload sanitizing.
            (
                b"allchannels"
                | b"resetchannels"
                | b"clearselectors"
                | b"sanitize-payload"
                | b"skip-sanitize-payload",
                _,
            ) => {}
            // A Redis channel pattern, which is ignored too.
            (_, [b'&', ..]) => {}
            (_, [b'>', password @ ..]) => self.add_password(hash(password)),
            (_, [b'<', password @ ..]) => self.remove_password(hash(password))?,
            (_, [b'#', digits @ ..]) => self.add_password(read_hash(digits)?),
            (_, [b'!', digits @ ..]) => self.remove_password(read_hash(digits)?)?,
            (_, [b'~', pattern @ ..]) => self.add_queues(one_word(pattern)?, Right::Both),
            (_, [b'%', rest @ ..]) => {
                let split = rest
                    .iter()
                    .position(|byte| *byte == b'~')
                    .ok_or("a right is written %R~, %W~ or %RW~")?;
                let right = match rest[..split].to_ascii_uppercase().as_slice() {
                    b"R" => Right::Read,
                    b"W" => Right::Write,
                    b"RW" | b"WR" => Right::Both,
                    _ => return Err("a right is written %R~, %W~ or %RW~".to_owned()),
                };
                self.add_queues(one_word(&rest[split + 1..])?, right);
            }
            // SENTINEL has no permission of its own, so it is granted with HELLO's, and cannot be denied by itself.
            (_, [b'+', name @ ..]) if is_sentinel_form(name) => {
                self.commands.set(commands_named(b"hello")?, true)
            }
            (_, [b'+', name @ ..]) => self.commands.set(commands_named(name)?, true),
            (_, [b'-', name @ ..]) => self.commands.set(commands_named(name)?, false),
            (_, [b'"' | b'\'', ..]) => return Err("Syntax error; write rules without quotes".to_owned()),
            _ => return Err("Syntax error".to_owned()),
        }
        Ok(())
    }

    fn add_password(&mut self, password: PasswordHash) {
        self.needs_no_password = false;
        if !self.passwords.contains(&password) {
            self.passwords.push(password);
        }
    }

    fn remove_password(&mut self, password: PasswordHash) -> Result<(), String> {
        let before = self.passwords.len();
        self.passwords.retain(|other| *other != password);
        if self.passwords.len() < before { Ok(()) } else { Err("the user has no such password".to_owned()) }
    }

    fn add_queues(&mut self, pattern: &[u8], right: Right) {
        let rule = QueueRule::new(pattern, right);
        if !self.queues.contains(&rule) {
            self.queues.push(rule);
        }
    }

    /// Returns the rules that recreate this user when they are applied to a new one.
    pub fn rules(&self) -> String {
        format!("{} {}", self.rules_without_commands(), self.command_rules())
    }

    /// Returns the rules for the user's state (`on` or `off`), passwords and queues.
    pub(super) fn rules_without_commands(&self) -> String {
        let mut text = String::from(if self.is_on { "on" } else { "off" });
        if self.needs_no_password {
            text += " nopass";
        }
        self.password_hashes().for_each(|digits| text += &format!(" #{digits}"));
        self.queue_rules().for_each(|rule| text += &format!(" {rule}"));
        text
    }

    /// Returns the hashes of the user's passwords, in hexadecimal.
    pub fn password_hashes(&self) -> impl Iterator<Item = String> {
        self.passwords.iter().map(hexadecimal)
    }

    /// Returns the rules for the user's queue permissions.
    pub fn queue_rules(&self) -> impl Iterator<Item = String> {
        self.queues.iter().map(QueueRule::text)
    }

    /// Returns the rules for the user's command permissions.
    pub fn command_rules(&self) -> String {
        self.write_commands(|spec| self.commands.contains(Form::main(spec)), |form| form.name.to_owned())
    }

    /// Formats command rules: `+@all` or `-@all`, then each command that differs from that default, followed
    /// by its forms (subcommands) that differ from the command. `is_allowed` decides whether a command as a
    /// whole is written as allowed, and `name_of` spells a form.
    pub(super) fn write_commands(
        &self,
        is_allowed: impl Fn(&CommandSpec) -> bool,
        name_of: impl Fn(&Form) -> String,
    ) -> String {
        let sign = |allowed| if allowed { " +" } else { " -" };
        // Only `+@all` allows the commands of future versions, so that bit shows how the rules began.
        let by_default = self.commands.has_future_commands();
        let mut text = String::from(if by_default { "+@all" } else { "-@all" });
        for spec in commands_in_rules() {
            let allowed = is_allowed(spec);
            if allowed != by_default {
                text.extend([sign(allowed), spec.name]);
            }
            for form in Form::all_of(spec).iter().filter(|form| self.commands.contains(form) != allowed) {
                text.extend([sign(!allowed), &name_of(form)]);
            }
        }
        text
    }

    /// Returns the flags that ACL GETUSER shows.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        flags.extend(self.needs_no_password.then_some("nopass"));
        flags
    }
}

/// Checks that a pattern or name is UTF-8 without whitespace or NUL. Rules are stored and replicated as
/// space-separated text, so a space would inject another rule.
pub(super) fn one_word(bytes: &[u8]) -> Result<&[u8], String> {
    let has_blank = bytes.iter().any(|byte| byte.is_ascii_whitespace() || *byte == 0);
    if has_blank || std::str::from_utf8(bytes).is_err() {
        return Err("a pattern is text without blanks; ? stands for any byte".to_owned());
    }
    Ok(bytes)
}

/// Returns the set that a name after `+` or `-` stands for: a category, a command with all its subcommands,
/// or one subcommand. The set is empty for a name that only Redis has.
fn commands_named(name: &[u8]) -> Result<CommandSet, &'static str> {
    let of_redis = || is_only_in_redis(name).then_some(CommandSet::NONE);
    if let Some(category) = name.strip_prefix(b"@") {
        return members(category).or_else(of_redis).ok_or("there is no such category; see ACL CAT");
    }
    let forms = |form: &Form| form.subcommand.map_or(CommandSet::of(form.spec), |_| CommandSet::only(form));
    Form::named(name).map(forms).or_else(of_redis).ok_or_else(|| {
        match name.split(|byte| *byte == b'|').next().and_then(lookup) {
            Some(spec) if follows_rule_of(spec) == Some("hello") => "this command follows the rule for hello",
            Some(spec) if follows_rule_of(spec).is_some() => "this command follows the rule for getjob",
            _ => "there is no such command or subcommand",
        }
    })
}

/// Parses a password hash in hexadecimal.
fn read_hash(digits: &[u8]) -> Result<PasswordHash, String> {
    const EXPECTED: &str = "the hash of a password has 64 lower-case hexadecimal digits";
    let is_digit = |byte: &u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(byte);
    if digits.len() != 64 || !digits.iter().all(is_digit) {
        return Err(EXPECTED.to_owned());
    }
    let mut hash = [0; 32];
    for (byte, pair) in hash.iter_mut().zip(digits.as_chunks::<2>().0) {
        let pair = std::str::from_utf8(pair).expect("digits are text");
        *byte = u8::from_str_radix(pair, 16).expect("they are digits");
    }
    Ok(hash)
}
