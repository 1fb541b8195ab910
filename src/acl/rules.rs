//! The grammar of rules: `on >password ~tenant1.* +@produce`.

use std::fmt::Write as _;

use super::category::commands_of;
use super::touch::Right;
use super::user::{ALL_COMMANDS, PasswordHash, QueueRule, User, hash};
use crate::command::{COMMANDS, lookup};

impl User {
    /// Applies one rule; why not, if it is none.
    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), String> {
        let word = rule.to_ascii_lowercase();
        match (word.as_slice(), rule) {
            (b"on", _) => self.is_on = true,
            (b"off", _) => self.is_on = false,
            (b"nopass", _) => (self.needs_no_password, self.passwords) = (true, Vec::new()),
            (b"resetpass", _) => (self.needs_no_password, self.passwords) = (false, Vec::new()),
            (b"allkeys", _) => self.add_queues(b"*", Right::Both),
            (b"resetkeys", _) => self.queues.clear(),
            (b"allcommands", _) => self.commands = ALL_COMMANDS,
            (b"nocommands", _) => self.commands = 0,
            (b"reset", _) => *self = User::new(&self.name),
            // There are no channels, and payloads need no cleaning; rules for Redis have these words.
            (
                b"allchannels"
                | b"resetchannels"
                | b"clearselectors"
                | b"sanitize-payload"
                | b"skip-sanitize-payload",
                _,
            ) => {}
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
            (_, [b'+', name @ ..]) => self.commands |= commands_named(name)?,
            (_, [b'-', name @ ..]) => self.commands &= !commands_named(name)?,
            _ => return Err("Syntax error".to_owned()),
        }
        Ok(())
    }

    /// The user that [`User::rules`] has described, perhaps in a later version. Commands that this version lacks mean nothing
    /// here. Any other rule that it cannot read might take something away, so such a user may do nothing.
    pub(super) fn of_rules(name: &[u8], rules: &[u8]) -> User {
        let mut user = User::new(name);
        for rule in rules.split(|byte| *byte == b' ') {
            let names_command =
                matches!(rule, [b'+' | b'-', name @ ..] if name.iter().all(u8::is_ascii_alphabetic));
            if user.apply(rule).is_err() && !names_command {
                return User::new(name);
            }
        }
        user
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
        let rule = QueueRule { pattern: pattern.to_vec(), right };
        if !self.queues.contains(&rule) {
            self.queues.push(rule);
        }
    }

    /// The rules that make this user of a new one.
    pub fn rules(&self) -> String {
        let mut text = String::from(if self.is_on { "on" } else { "off" });
        if self.needs_no_password {
            text += " nopass";
        }
        self.password_hashes().for_each(|digits| text += &format!(" #{digits}"));
        self.queue_rules().for_each(|rule| text += &format!(" {rule}"));
        text + " " + &self.command_rules()
    }

    /// Its passwords as hexadecimal digits of their hashes.
    pub fn password_hashes(&self) -> impl Iterator<Item = String> {
        self.passwords.iter().map(|hash| {
            let mut text = String::new();
            hash.iter().for_each(|byte| write!(text, "{byte:02x}").expect("a String takes everything"));
            text
        })
    }

    /// Its rights to queues.
    pub fn queue_rules(&self) -> impl Iterator<Item = String> {
        self.queues.iter().map(|rule| {
            let right = match rule.right {
                Right::Both => "",
                Right::Read => "%R",
                Right::Write => "%W",
            };
            format!("{right}~{}", String::from_utf8_lossy(&rule.pattern))
        })
    }

    /// Its commands.
    pub fn command_rules(&self) -> String {
        // Commands of later versions are among all commands only.
        let (base, sign, from) = if self.commands >> COMMANDS.len() != 0 {
            ("+@all", '-', !self.commands)
        } else {
            ("-@all", '+', self.commands)
        };
        let mut text = base.to_owned();
        let others = COMMANDS.iter().filter(|spec| from & 1 << spec.index != 0);
        others.for_each(|spec| text += &format!(" {sign}{}", spec.name));
        text
    }

    /// The flags that ACL GETUSER tells.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        flags.extend(self.needs_no_password.then_some("nopass"));
        flags
    }
}

/// Files and other nodes get rules as text with blanks between them: a blank inside of one would begin another.
pub(super) fn one_word(bytes: &[u8]) -> Result<&[u8], String> {
    let has_blank = bytes.iter().any(|byte| byte.is_ascii_whitespace() || *byte == 0);
    if has_blank || std::str::from_utf8(bytes).is_err() {
        return Err("a pattern is text without blanks; ? stands for any byte".to_owned());
    }
    Ok(bytes)
}

fn commands_named(name: &[u8]) -> Result<u64, String> {
    let text = || String::from_utf8_lossy(name).into_owned();
    if let Some(category) = name.strip_prefix(b"@") {
        if category.eq_ignore_ascii_case(b"all") {
            return Ok(ALL_COMMANDS);
        }
        let commands =
            commands_of(category).ok_or_else(|| format!("there is no category {}; see ACL CAT", text()))?;
        return Ok(commands.fold(0, |all, spec| all | 1 << spec.index));
    }
    if name.contains(&b'|') {
        return Err("subcommands cannot be allowed one by one".to_owned());
    }
    let spec = lookup(name).ok_or_else(|| format!("there is no command {}", text()))?;
    Ok(1 << spec.index)
}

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
