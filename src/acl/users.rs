//! The table of a server's ACL users: authentication, the ACL file format, and the log of recent denials (ACL
//! LOG).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::rules::one_word;
use super::user::{User, hash};
use crate::engine::UserRules;
use crate::types::UnixMillis;
use crate::types::text::{self, TextError};

/// How many denials are remembered.
const LOG_LEN: usize = 128;
/// A repeated denial within this many milliseconds increments the count of the existing entry.
const LOG_MERGE_WINDOW_MS: u64 = 60_000;
/// The longest name in a log entry. Names are truncated because clients control their length.
const LOG_NAME_LEN: usize = 512;
const DEFAULT: &[u8] = b"default";

/// The users by name. There is always one called `default`.
#[derive(Clone, Debug)]
pub struct Users {
    users: BTreeMap<Vec<u8>, Arc<User>>,
    log: VecDeque<LogEntry>,
}

/// The result of a successful authentication.
#[derive(Clone, Debug)]
pub enum Verified {
    /// The client has authenticated as this user.
    User(Arc<User>),
    /// The default user needs no password, so the client has proved nothing.
    Anybody,
}

/// An entry of the denial log.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// How often the denial occurred.
    pub count: u64,
    /// `auth`, `command` or `key`.
    pub reason: &'static str,
    /// The command or the queue.
    pub object: Vec<u8>,
    /// The user name that the client gave.
    pub username: Vec<u8>,
    /// The client's address.
    pub peer: String,
    /// When it was denied last.
    pub at: UnixMillis,
}

impl Default for Users {
    fn default() -> Users {
        let default = Arc::new(User::default_user());
        Users { users: BTreeMap::from([(DEFAULT.to_vec(), default)]), log: VecDeque::new() }
    }
}

impl Users {
    /// Returns whether any user was added or changed. If not, only `requirepass` needs to be checked.
    pub fn are_told(&self) -> bool {
        self.users.len() > 1 || *self.default_user().as_ref() != User::default_user()
    }

    /// Returns the user of connections that have not named one.
    pub fn default_user(&self) -> &Arc<User> {
        self.users.get(DEFAULT).expect("it cannot be deleted")
    }

    /// Returns whether connections get the default user without a password. `requirepass` counts as a
    /// password of that user.
    pub fn is_open(&self, requirepass: Option<&[u8]>) -> bool {
        let default = self.default_user();
        requirepass.is_none() && default.is_on && default.needs_no_password
    }

    /// Returns the user with this name.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.users.get(name)
    }

    /// All users in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values()
    }

    /// Creates or changes a user. If any rule is invalid, nothing changes.
    pub fn set<'a>(&mut self, name: &[u8], rules: impl Iterator<Item = &'a [u8]>) -> Result<(), String> {
        // Only new names are checked for unusual spaces, so that an existing user can still be changed.
        let is_new = !self.users.contains_key(name);
        if name.is_empty() || one_word(name).is_err() || (is_new && has_unusual_space(name)) {
            return Err("Usernames can't contain spaces or null characters".to_owned());
        }
        let mut user = self.users.get(name).map_or_else(|| User::new(name), |user| User::clone(user));
        for (number, rule) in (1..).zip(rules) {
            let outcome = match rule {
                [b'~' | b'%', ..] if has_unusual_space(rule) => {
                    Err("the pattern has a non-breaking or invisible space".to_owned())
                }
                _ => user.apply(rule),
            };
            outcome.map_err(|why| format!("Error in ACL SETUSER modifier {number}: {why}"))?;
        }
        self.users.insert(name.to_vec(), Arc::new(user));
        Ok(())
    }

    /// Removes a user. Returns false if there is no such user, or it is the default user.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        name != DEFAULT && self.users.remove(name).is_some()
    }

    /// Authenticates a user. Hashes the password even for an unknown name, so that timing does not reveal
    /// which users exist.
    pub fn verify(&self, name: &[u8], password: &[u8], requirepass: Option<&[u8]>) -> Option<Verified> {
        let given = hash(password);
        let user = self.users.get(name);
        let is_default = name == DEFAULT;
        let own = user.map_or(&[][..], |user| user.passwords.as_slice());
        let required = requirepass.filter(|_| is_default).map(hash);
        // `fold` and `|` compare all passwords, so that timing does not reveal which one matched.
        let is_correct =
            own.iter().chain(&required).fold(false, |found, known| found | constant_time_eq(known, &given));
        // A client may read the same secret as the server does for DISQUE_REQUIREPASS, but with its newline.
        let is_correct = is_correct
            | required
                .as_ref()
                .is_some_and(|known| constant_time_eq(known, &hash(without_final_newline(password))));
        let user = user.filter(|user| user.is_on)?;
        if is_correct {
            return Some(Verified::User(Arc::clone(user)));
        }
        // A `nopass` user accepts any password, except for the default user while `requirepass` is set.
        match user.needs_no_password && required.is_none() {
            true if is_default => Some(Verified::Anybody),
            true => Some(Verified::User(Arc::clone(user))),
            false => None,
        }
    }

    /// Formats the users as an ACL file, one per line.
    pub fn file(&self) -> String {
        let line =
            |user: &Arc<User>| format!("user {} {}\n", String::from_utf8_lossy(&user.name), user.rules());
        self.iter().map(line).collect()
    }

    /// Replaces all users with those of an ACL file. If any line is invalid, nothing changes.
    pub fn load(&mut self, text: &[u8]) -> Result<(), String> {
        self.load_with_warnings(text).map(drop)
    }

    /// Like `load`, but also returns warnings for the operator.
    pub(crate) fn load_with_warnings(&mut self, file: &[u8]) -> Result<Vec<String>, String> {
        let file = plain_text(file).map_err(|error| error.to_string())?;
        let (mut loaded, mut defined_at, mut warnings) = (Users::default(), BTreeMap::new(), Vec::new());
        for (number, line) in (1..).zip(text::lines(&file)) {
            let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            let outcome = match (words.next(), words.next()) {
                (None, _) => continue,
                (Some([b'#', ..]), _) => continue,
                (Some(first), Some(name)) if first.eq_ignore_ascii_case(b"user") => {
                    let shown = String::from_utf8_lossy(name);
                    if let Some(earlier) = defined_at.insert(name, number) {
                        warnings.push(format!(
                            "user {shown} is defined twice; line {number} replaces line {earlier}"
                        ));
                    }
                    // Warns of names such as `Default` or `"default"`, whose rules miss the real default user.
                    if name != DEFAULT
                        && shown.trim_matches(|c: char| !c.is_alphabetic()).eq_ignore_ascii_case("default")
                    {
                        warnings.push(format!("line {number}: {shown} is another user than default"));
                    }
                    if std::str::from_utf8(line).is_err() {
                        warnings.push(format!(
                            "line {number} is not UTF-8, so clients may encode its password differently"
                        ));
                    }
                    if words.clone().any(|rule| rule.strip_prefix(b">").is_some_and(text::has_variable)) {
                        return Err(format!("line {number}: {UNEXPANDED_VARIABLE}"));
                    }
                    // Each line defines its user completely.
                    loaded.users.insert(name.to_vec(), Arc::new(User::new(name)));
                    match words.clone().any(is_comment) {
                        true => Err(TRAILING_COMMENT.to_owned()),
                        false => loaded.set(name, words),
                    }
                }
                _ => Err("a line must begin with: user NAME".to_owned()),
            };
            outcome.map_err(|why| format!("line {number}: {why}"))?;
        }
        if defined_at.is_empty() {
            warnings.push("it defines no user, so it does not restrict the default user".to_owned());
        }
        self.users = loaded.users;
        Ok(warnings)
    }

    /// Returns the rules of all users in the form that nodes store and exchange. An unchanged default user is
    /// omitted.
    pub fn rules(&self) -> UserRules {
        rules_of(self.iter())
    }

    /// Copies the default user and those with these names, so that a change can be tried on the copy.
    pub(crate) fn copy_of<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> Users {
        let known =
            names.chain([DEFAULT]).filter_map(|name| Some((name.to_vec(), Arc::clone(self.get(name)?))));
        Users { users: known.collect(), log: VecDeque::new() }
    }

    /// Builds a table of these users, plus the default user if they do not include it.
    pub(crate) fn of(users: Vec<Arc<User>>) -> Users {
        let mut table = Users::default();
        table.users.extend(users.into_iter().map(|user| (user.name().to_vec(), user)));
        table
    }

    /// Copies one user from another table, or removes it if that table lacks it.
    pub(crate) fn copy_user(&mut self, name: &[u8], from: &Users) {
        match from.get(name) {
            Some(user) => self.users.insert(name.to_vec(), Arc::clone(user)),
            None => self.users.remove(name),
        };
    }

    /// Returns whether a file has only blank lines and comments.
    pub(crate) fn is_empty_file(file: &[u8]) -> bool {
        let is_blank = |line: &[u8]| matches!(line.trim_ascii_start(), [] | [b'#', ..]);
        plain_text(file).is_ok_and(|file| text::lines(&file).all(is_blank))
    }

    /// Returns the stored rules that a file gives to the default user if it has other users, but no line for that one.
    pub(crate) fn implied_default(file: &[u8]) -> Option<Box<[u8]>> {
        let is_of_default = |line: &[u8]| {
            let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            words.next().is_some_and(|first| first.eq_ignore_ascii_case(b"user"))
                && words.next() == Some(DEFAULT)
        };
        let lacks_line =
            !Users::is_empty_file(file) && !text::lines(&plain_text(file).ok()?).any(is_of_default);
        lacks_line.then(|| User::default_user().without_nopass())
    }

    /// Replaces all users with those that these stored rules describe.
    #[cfg(feature = "internals")]
    pub fn adopt(&mut self, rules: &UserRules) {
        self.users = Users::default().users;
        rules.iter().for_each(|(name, rules)| self.adopt_user(name, Some(rules)));
    }

    /// Sets one user from its stored rules. Without rules the user is removed, or reset if it is the default
    /// user.
    pub(crate) fn adopt_user(&mut self, name: &[u8], rules: Option<&[u8]>) {
        match User::of_row(name, rules) {
            Some(user) => self.users.insert(name.to_vec(), Arc::new(user)),
            None => self.users.remove(name),
        };
    }

    /// Records a denial.
    pub fn log(&mut self, mut entry: LogEntry) {
        for name in [&mut entry.object, &mut entry.username] {
            name.truncate(LOG_NAME_LEN);
            name.shrink_to_fit();
        }
        let is_same = |old: &LogEntry| {
            (old.reason, &old.object, &old.username) == (entry.reason, &entry.object, &entry.username)
                && entry.at.since(old.at).0 < LOG_MERGE_WINDOW_MS
        };
        let count = match self.log.iter().position(is_same).and_then(|at| self.log.remove(at)) {
            Some(old) => old.count + entry.count,
            None => entry.count,
        };
        self.log.push_front(LogEntry { count, ..entry });
        self.log.truncate(LOG_LEN);
    }

    /// Returns the recorded denials, the latest first.
    pub fn denials(&self) -> impl Iterator<Item = &LogEntry> {
        self.log.iter()
    }

    /// Clears the denial log.
    pub fn forget_denials(&mut self) {
        self.log.clear();
    }
}

/// Returns the stored rules of `users`, without the default user if it is unchanged.
fn rules_of<'a>(users: impl Iterator<Item = &'a Arc<User>>) -> UserRules {
    let unchanged_default = User::default_user();
    let changed = users.filter(|user| ***user != unchanged_default);
    changed.map(|user| (user.name().into(), user.stored_rules().into_bytes().into())).collect()
}

/// Normalizes an ACL file to UTF-8 with plain spaces and LF.
pub(super) fn plain_text(file: &[u8]) -> Result<Vec<u8>, TextError> {
    Ok(text::with_plain_spaces(&text::normalize(file)?).into_owned())
}

/// Returns whether a word has a non-breaking or invisible space, which would not survive loading from a file.
fn has_unusual_space(word: &[u8]) -> bool {
    std::str::from_utf8(word).is_ok_and(|word| word.contains(text::is_unusual_space))
}

/// Compares two hashes in constant time.
fn constant_time_eq(a: &[u8; 32], b: &[u8; 32]) -> bool {
    std::hint::black_box(a.iter().zip(b).fold(0, |differing, (a, b)| differing | (a ^ b))) == 0
}

/// Strips the line ending that `echo` and most editors add to a secret.
pub(crate) fn without_final_newline(secret: &[u8]) -> &[u8] {
    secret.strip_suffix(b"\n").map_or(secret, |line| line.strip_suffix(b"\r").unwrap_or(line))
}

const UNEXPANDED_VARIABLE: &str = "the password names a variable, which the server does not expand. Write the password \
    itself, or # and its SHA-256 hash";
const TRAILING_COMMENT: &str =
    "put the # comment on a line of its own; after a rule, # begins the hash of a password";

/// Whether a word of a user's line begins a comment. A word that resembles a password's hash is left to the parser of
/// rules, which says what is wrong with it.
fn is_comment(word: &[u8]) -> bool {
    word.strip_prefix(b"#").is_some_and(|rest| rest.len() < 32)
}
