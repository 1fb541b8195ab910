//! All users of a server, the file that holds them, and what was denied lately.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::rules::one_word;
use super::user::{User, hash};
use crate::engine::UserRules;
use crate::types::UnixMillis;
use crate::types::text::{self, TextError};

/// How many denials are remembered.
const LOG_LEN: usize = 128;
/// The same denial again within this time is counted, not remembered once more.
const LOG_SAME: u64 = 60_000;
/// How much of a name a denial keeps: clients choose how long names are.
const LOG_NAME_LEN: usize = 512;
const DEFAULT: &[u8] = b"default";

/// The users by name. There is always one called `default`.
#[derive(Clone, Debug)]
pub struct Users {
    users: BTreeMap<Vec<u8>, Arc<User>>,
    log: VecDeque<LogEntry>,
}

/// Who somebody has proved to be.
#[derive(Clone, Debug)]
pub enum Verified {
    /// A user with a password.
    User(Arc<User>),
    /// The default user, which has none: nothing was proved.
    Anybody,
}

/// Something that was denied.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// How often.
    pub count: u64,
    /// `auth`, `command` or `key`.
    pub reason: &'static str,
    /// The command or the queue.
    pub object: Vec<u8>,
    /// The user, as it called itself.
    pub username: Vec<u8>,
    /// Where it came from.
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
    /// Whether anything was said about users. If not, nobody need be asked who they are, but for the password.
    pub fn are_told(&self) -> bool {
        self.users.len() > 1 || *self.default_user().as_ref() != User::default_user()
    }

    /// The user of connections that have named none.
    pub fn default_user(&self) -> &Arc<User> {
        self.users.get(DEFAULT).expect("it cannot be deleted")
    }

    /// Whether connections are the default user without a password. `requirepass` is its password, too.
    pub fn is_open(&self, requirepass: Option<&[u8]>) -> bool {
        let default = self.default_user();
        requirepass.is_none() && default.is_on && default.needs_no_password
    }

    /// The user with this name.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.users.get(name)
    }

    /// All users in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values()
    }

    /// Makes or changes a user. If one rule is wrong nothing changes.
    pub fn set<'a>(&mut self, name: &[u8], rules: impl Iterator<Item = &'a [u8]>) -> Result<(), String> {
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

    /// Removes a user. False if there is none, or it is the default user.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        name != DEFAULT && self.users.remove(name).is_some()
    }

    /// Who this is, if the password is right. Takes as long for names that do not exist.
    pub fn verify(&self, name: &[u8], password: &[u8], requirepass: Option<&[u8]>) -> Option<Verified> {
        let given = hash(password);
        let user = self.users.get(name);
        let is_default = name == DEFAULT;
        let own = user.map_or(&[][..], |user| user.passwords.as_slice());
        let required = requirepass.filter(|_| is_default).map(hash);
        let right = own.iter().chain(&required).fold(false, |right, known| right | is_same(known, &given));
        // A client may read the same secret as the server does for DISQUE_REQUIREPASS, but with its newline.
        let right = right
            | required.as_ref().is_some_and(|known| is_same(known, &hash(without_final_newline(password))));
        let user = user.filter(|user| user.is_on)?;
        if right {
            return Some(Verified::User(Arc::clone(user)));
        }
        match user.needs_no_password && required.is_none() {
            true if is_default => Some(Verified::Anybody),
            true => Some(Verified::User(Arc::clone(user))),
            false => None,
        }
    }

    /// A line for each user, as a file has them.
    pub fn file(&self) -> String {
        let line =
            |user: &Arc<User>| format!("user {} {}\n", String::from_utf8_lossy(&user.name), user.rules());
        self.iter().map(line).collect()
    }

    /// Takes the users of a file instead of those that there are. If one line is wrong nothing changes.
    pub fn load(&mut self, text: &[u8]) -> Result<(), String> {
        self.load_with_warnings(text).map(drop)
    }

    /// The same, and returns what the operator should know about the file.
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
                    // Each line tells all about its user.
                    loaded.users.insert(name.to_vec(), Arc::new(User::new(name)));
                    loaded.set(name, words)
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

    /// The rules of all users, as nodes store them and tell them each other. The default user has none until it is changed.
    pub fn rules(&self) -> UserRules {
        rules_of(self.iter())
    }

    /// A copy of the default user and of those with these names, on which a change can be tried.
    pub(crate) fn copy_of<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> Users {
        let known =
            names.chain([DEFAULT]).filter_map(|name| Some((name.to_vec(), Arc::clone(self.get(name)?))));
        Users { users: known.collect(), log: VecDeque::new() }
    }

    /// The table of these users.
    pub(crate) fn of(users: Vec<Arc<User>>) -> Users {
        let mut table = Users::default();
        table.users.extend(users.into_iter().map(|user| (user.name().to_vec(), user)));
        table
    }

    /// Makes one user what it is in another table.
    pub(crate) fn copy_user(&mut self, name: &[u8], from: &Users) {
        match from.get(name) {
            Some(user) => self.users.insert(name.to_vec(), Arc::clone(user)),
            None => self.users.remove(name),
        };
    }

    /// Whether a file has only blank lines and comments.
    pub(crate) fn is_empty_file(file: &[u8]) -> bool {
        let is_blank = |line: &[u8]| matches!(line.trim_ascii_start(), [] | [b'#', ..]);
        plain_text(file).is_ok_and(|file| text::lines(&file).all(is_blank))
    }

    /// Takes the users that these rules describe instead of those that there are.
    pub fn adopt(&mut self, rules: &UserRules) {
        self.users = Users::default().users;
        rules.iter().for_each(|(name, rules)| self.adopt_user(name, Some(rules)));
    }

    /// Takes the stored rules of one user. Without rules it is removed, or reset if it is the default user.
    pub(crate) fn adopt_user(&mut self, name: &[u8], rules: Option<&[u8]>) {
        match rules
            .map(|rules| User::of_stored_rules(name, rules))
            .or_else(|| (name == DEFAULT).then(User::default_user))
        {
            Some(user) => self.users.insert(name.to_vec(), Arc::new(user)),
            None => self.users.remove(name),
        };
    }

    /// Remembers that something was denied.
    pub fn log(&mut self, mut entry: LogEntry) {
        for name in [&mut entry.object, &mut entry.username] {
            name.truncate(LOG_NAME_LEN);
            name.shrink_to_fit();
        }
        let is_same = |old: &LogEntry| {
            (old.reason, &old.object, &old.username) == (entry.reason, &entry.object, &entry.username)
                && entry.at.since(old.at).0 < LOG_SAME
        };
        let count = match self.log.iter().position(is_same).and_then(|at| self.log.remove(at)) {
            Some(old) => old.count + entry.count,
            None => entry.count,
        };
        self.log.push_front(LogEntry { count, ..entry });
        self.log.truncate(LOG_LEN);
    }

    /// What was denied, the latest first.
    pub fn denials(&self) -> impl Iterator<Item = &LogEntry> {
        self.log.iter()
    }

    /// Forgets what was denied.
    pub fn forget_denials(&mut self) {
        self.log.clear();
    }
}

fn rules_of<'a>(users: impl Iterator<Item = &'a Arc<User>>) -> UserRules {
    let untold = User::default_user();
    let told = users.filter(|user| ***user != untold);
    told.map(|user| (user.name().into(), user.stored_rules().into_bytes().into())).collect()
}

/// An ACL file in UTF-8, with plain spaces and LF.
pub(super) fn plain_text(file: &[u8]) -> Result<Vec<u8>, TextError> {
    Ok(text::with_plain_spaces(&text::normalize(file)?).into_owned())
}

/// Whether a word would be read differently from a file.
fn has_unusual_space(word: &[u8]) -> bool {
    std::str::from_utf8(word).is_ok_and(|word| word.contains(text::is_unusual_space))
}

/// Takes the same time whatever differs.
fn is_same(a: &[u8; 32], b: &[u8; 32]) -> bool {
    std::hint::black_box(a.iter().zip(b).fold(0, |differing, (a, b)| differing | (a ^ b))) == 0
}

/// A secret without the line ending that `echo` and most editors add to it.
pub(crate) fn without_final_newline(secret: &[u8]) -> &[u8] {
    secret.strip_suffix(b"\n").map_or(secret, |line| line.strip_suffix(b"\r").unwrap_or(line))
}
