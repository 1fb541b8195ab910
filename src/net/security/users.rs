//! Keeps the users in sync between ACL commands, `aclfile` and the engine.
//!
//! The engine holds the authoritative users, stores them in the node table and replicates them. Every change goes
//! to the engine first, and [`Security`] then adopts the engine's users, just as it does after a change on another
//! node.

use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Security;
use super::saving::interrupted_save;
use crate::acl::quotes::check_quotes;
use crate::acl::{Edit, Revocation, Users, merge_edit};
use crate::config::Configuration;
use crate::engine::{ClientId, Engine, UserRules, UsersChange};
use crate::net::connections::Connections;
use crate::net::process::os_text;
use crate::types::{Millis, UnixMillis};

/// How much too early the time of a file may be. The kernel advances it only with each timer tick.
const FILE_TIME_RESOLUTION: Millis = Millis(10);

/// The name under which the record of `aclfile` has the rules that a missing line for `default` implies. No user can have it.
const IMPLIED_DEFAULT: &[u8] = b"default without a line";

/// What the edits of `aclfile` that a start has found take away.
#[derive(Debug)]
pub(super) struct Revocations {
    list: Vec<Revocation>,
    /// The time between the edits and the start.
    since_edit: RangeInclusive<UnixMillis>,
}

impl Security {
    /// Returns the edits made to `aclfile` since this node last read or saved it. Used at startup.
    ///
    /// Only what the edits have changed is applied, because ACL commands may have changed the users since the file was
    /// written. Applying a whole line would undo those commands. So would an edit that such a command has followed,
    /// which therefore only takes rights away.
    pub(in crate::net) fn edits_of_aclfile(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
    ) -> Result<UsersChange, String> {
        let path = aclfile(config)?;
        let UsersFile { text, users: file } = read_users(&path, engine.stored().users_in_file())?;
        let mut edits = difference(engine.stored().users_in_file(), &file);
        // Differences that an unfinished ACL SAVE has made are not edits. `saved` is what it was writing. A changed
        // line is an edit only if the save had other rules, and a missing line only if the save had that user.
        if let Some(saved) = interrupted_save(config) {
            edits.set.retain(|name, rules| saved.get(name) != Some(rules));
            edits.removed.retain(|name| saved.contains_key(name));
        }
        let locked_default = self.follow_default_line(&file, &mut edits, config);
        self.check_empty_file(&text, &edits, config)?;
        // A change that is dated in the future comes from a wrong clock, and must not keep an operator locked out.
        let since_edit = last_change(&path).unwrap_or(now) + FILE_TIME_RESOLUTION..=now;
        let list = drop_overruled(&mut edits, engine, &since_edit);
        self.revocations = engine.stored().knows_users().then_some(Revocations { list, since_edit });
        edits.set.extend(locked_default.map(|rules| (self.users.default_user().name().into(), rules)));
        // Of two changes to a user, the later one normally wins throughout the cluster. The file of a node that knows
        // no users yet `yields` instead: it loses against every ACL command, so that a new node undoes none.
        Ok(UsersChange { file: Some(file), yields: !engine.stored().knows_users(), ..edits })
    }

    /// Corrects the edits of a start for a line of the default user that is missing in `file`, or was until now. Returns that
    /// user's new rules if they are not among the edits.
    fn follow_default_line(
        &self,
        file: &UserRules,
        edits: &mut UsersChange,
        config: &Configuration,
    ) -> Option<Box<[u8]>> {
        let default = self.users.default_user();
        edits.set.remove(IMPLIED_DEFAULT);
        // A new line with the initial rules is not among the edits, since those rules are stored as no row.
        if take_removal(edits, IMPLIED_DEFAULT) && !edits.set.contains_key(default.name()) {
            edits.removed.push(default.name().into());
        }
        let implied = file.get(IMPLIED_DEFAULT)?;
        if take_removal(edits, default.name()) {
            edits.set.insert(default.name().into(), implied.clone());
            return None;
        }
        if default.needs_no_password() && config.requirepass.bytes().is_none() {
            tracing::info!(
                "aclfile has no line for the user default, so clients must log in; to admit all, add: \
                 user default on nopass ~* +@all"
            );
        }
        // The user keeps the passwords and restrictions that commands gave it.
        default.needs_no_password().then(|| default.without_nopass())
    }

    /// Returns what the start's edits take from the users as they are now, once. Call this when the node has caught up: an edit
    /// loses against a change that the node has missed, which must not return a revoked right.
    pub(in crate::net) fn take_revocations(&mut self, engine: &Engine) -> Option<UsersChange> {
        let Revocations { list, since_edit } = self.revocations.take()?;
        let before = engine.stored().users();
        let mut after = before.clone();
        for revocation in list {
            let name = revocation.name();
            let rules =
                revocation.apply(after.remove(name).as_deref(), has_changed(name, &since_edit, engine));
            if rules.as_ref() != before.get(name) && !revocation.is_edited_rules(rules.as_deref()) {
                warn_of_overruled(name);
            }
            after.extend(rules.map(|rules| (name.into(), rules)));
        }
        (after != before).then(|| difference(&before, &after))
    }

    /// Warns if `aclfile` was edited since this node last read or saved it, and then calls `done`. A thread reads the file,
    /// which may be large.
    pub(in crate::net) fn warn_of_aclfile_edits(
        &self,
        engine: &Engine,
        config: &Configuration,
        done: impl FnOnce() + Send + 'static,
    ) {
        let Some(path) = aclfile(config).ok().filter(|_| !self.may_change_aclfile()) else { return done() };
        let known = engine.stored().users_in_file().clone();
        let compare = move || {
            match read_users(&path, &known) {
                Ok(file) if file.users == known => {}
                Ok(_) => tracing::warn!("a reload does not apply the edits of aclfile; run ACL LOAD"),
                Err(error) => tracing::warn!(error, "aclfile is unusable, so the next start will fail"),
            }
            done();
        };
        if let Err(error) = std::thread::Builder::new().name("acl-file".to_owned()).spawn(compare) {
            tracing::info!(%error, "aclfile was not checked for edits");
        }
    }

    /// Warns of each user who still has the commands that `+@read` included before 0.2.0.
    pub(in crate::net) fn warn_of_earlier_categories(&self) {
        for user in self.users.iter().filter(|user| user.has_earlier_read_category()) {
            tracing::warn!(
                user = %String::from_utf8_lossy(user.name()),
                "this user has the administrative commands that +@read included before 0.2.0; \
                 to remove them, run ACL SETUSER with -@all followed by its categories"
            );
        }
    }

    /// Computes the change for ACL SETUSER or DELUSER, by applying `change` to a copy of the named users.
    pub(super) fn change_users<'a, T>(
        &self,
        names: impl Iterator<Item = &'a [u8]>,
        change: impl FnOnce(&mut Users) -> Result<T, String>,
    ) -> Result<(UsersChange, T), String> {
        let mut users = self.users.copy_of(names);
        let before = users.rules();
        let result = change(&mut users)?;
        Ok((difference(&before, &users.rules()), result))
    }

    /// Computes the change for ACL LOAD, which replaces all users with those of the file.
    ///
    /// A load after an edit is meant to apply that edit, so it returns no right that a command has revoked. A load of an
    /// unedited file can only be meant to undo commands.
    pub(super) fn change_for_load(
        &mut self,
        file: UsersFile,
        engine: &Engine,
        config: &Configuration,
    ) -> Result<UsersChange, String> {
        let UsersFile { text, users: file } = file;
        let mut loaded = file.clone();
        if let Some(rules) = loaded.remove(IMPLIED_DEFAULT) {
            loaded.insert(self.users.default_user().name().into(), rules);
        }
        let current = self.users.rules();
        self.check_empty_file(&text, &difference(&current, &loaded), config)?;
        if file != *engine.stored().users_in_file() {
            keep_revocations(&mut loaded, &current, engine);
        }
        Ok(UsersChange { file: Some(file), ..difference(&current, &loaded) })
    }

    /// Refuses an empty `aclfile` that would remove the default user's password, since that is more likely a failed
    /// copy than the intent. Records whether the file is empty.
    fn check_empty_file(
        &mut self,
        text: &[u8],
        change: &UsersChange,
        config: &Configuration,
    ) -> Result<(), String> {
        let (is_empty, password) = (Users::is_empty_file(text), config.requirepass.bytes());
        let resets_default = change.removed.iter().any(|name| **name == *b"default");
        if is_empty && resets_default && password.is_none() {
            return Err(format!(
                "aclfile {} defines no user, which would let everybody do everything; restore the file, or write \
                 \"user default on nopass ~* +@all\" into it",
                aclfile(config)?.display()
            ));
        }
        self.has_empty_file = is_empty;
        Ok(())
    }

    /// Whether the engine's users have changed since they were last adopted.
    #[inline]
    pub(in crate::net) fn has_stale_users(&self, engine: &Engine) -> bool {
        self.users_version != engine.stored().users_version()
    }

    /// Adopts the engine's users, and closes the connections that may not continue under them. Returns the names of
    /// the changed users, and the IDs under which the engine must cancel the pending requests of those connections.
    #[cold]
    #[must_use]
    pub(in crate::net) fn adopt_users(
        &mut self,
        engine: &mut Engine,
        config: &Configuration,
        connections: &mut Connections,
    ) -> (Vec<Box<[u8]>>, Vec<ClientId>) {
        let earlier_default = Arc::clone(self.users.default_user());
        let names = self.copy_changed_users(engine);
        (names, self.recheck_connections(&earlier_default, config, connections))
    }

    /// Copies the users that have changed in the engine, and returns their names.
    pub(in crate::net) fn copy_changed_users(&mut self, engine: &mut Engine) -> Vec<Box<[u8]>> {
        self.users_version = engine.stored().users_version();
        let mut names = Vec::new();
        for (name, rules) in engine.take_changed_users() {
            self.users.adopt_user(&name, rules.as_deref());
            names.push(name);
        }
        names
    }
}

/// Drops the removal of a user from the edits. Returns whether there was one.
fn take_removal(edits: &mut UsersChange, user: &[u8]) -> bool {
    edits.removed.extract_if(.., |name| **name == *user).count() > 0
}

fn has_changed(user: &[u8], within: &RangeInclusive<UnixMillis>, engine: &Engine) -> bool {
    engine.stored().user_changed_at(user).is_some_and(|at| within.contains(&at))
}

/// Removes from the edits the grants that later changes of their users have overruled, and warns of each such user. Returns
/// what the edits take away, unless that has been in force already.
fn drop_overruled(
    edits: &mut UsersChange,
    engine: &Engine,
    since_edit: &RangeInclusive<UnixMillis>,
) -> Vec<Revocation> {
    let mut revocations = Vec::new();
    let (stored, users) = (engine.stored(), engine.stored().users());
    let set = std::mem::take(&mut edits.set).into_iter().map(|(name, rules)| (name, Some(rules)));
    let removed = std::mem::take(&mut edits.removed).into_iter().map(|name| (name, None));
    for (name, edited) in set.chain(removed) {
        let [read, current] =
            [stored.users_in_file(), &users].map(|users| users.get(&name).map(|rules| &**rules));
        let is_changed_later = has_changed(&name, since_edit, engine);
        let is_outdated = stored.has_lost_rules(&name, edited.as_deref());
        // The edit has been in force since it was written, and a command has ended that.
        if is_changed_later && is_outdated && stored.had_rules_last(&name, edited.as_deref()) {
            warn_of_overruled(&name);
            continue;
        }
        let merged = match merge_line(&name, edited.as_deref(), current, engine) {
            _ if is_outdated => current.map(Box::from),
            merged if is_changed_later => merge_edit(read, merged.as_deref(), current),
            merged => merged,
        };
        let revocation = Revocation::new(&name, read, edited.as_deref(), is_outdated);
        let rules = revocation.apply(merged.as_deref(), is_changed_later);
        revocations.push(revocation);
        if rules != edited {
            warn_of_overruled(&name);
            if rules.as_deref() == current {
                continue;
            }
        }
        match rules {
            Some(rules) => _ = edits.set.insert(name, rules),
            None => edits.removed.extend([name]),
        }
    }
    revocations
}

/// Returns the rules of a user, given as `current`, with the changes that were made to its line since that was last read.
fn merge_line(
    name: &[u8],
    edited: Option<&[u8]>,
    current: Option<&[u8]>,
    engine: &Engine,
) -> Option<Box<[u8]>> {
    let stored = engine.stored();
    let line = |name: &[u8]| stored.users_in_file().get(name).map(|rules| &**rules);
    let implied = line(IMPLIED_DEFAULT).filter(|_| name == b"default");
    let read = line(name).or(implied.filter(|_| implied == edited));
    let has_lost = &|right: &[u8]| stored.has_lost_right(name, right);
    let edit =
        Edit { name, read, edited, current, has_lost, lacked_default: implied.is_some() && read.is_none() };
    edit.merged()
}

/// Removes from the users of an edited file the rights that commands have revoked, and that the edits have not added again.
fn keep_revocations(loaded: &mut UserRules, current: &UserRules, engine: &Engine) {
    let mut changed = difference(current, loaded);
    // The initial default user has no row.
    let default = take_removal(&mut changed, b"default").then(|| (Box::from(&b"default"[..]), None));
    for (name, line) in changed.set.into_iter().map(|(name, rules)| (name, Some(rules))).chain(default) {
        let merged = merge_line(&name, line.as_deref(), current.get(&name).map(|rules| &**rules), engine);
        // As a new line does, the load also takes away what only commands have granted.
        let revocation = Revocation::new(&name, None, line.as_deref(), false);
        let rules = revocation.apply(merged.as_deref(), false);
        if !revocation.is_edited_rules(rules.as_deref()) {
            warn_of_overruled(&name);
            loaded.remove(&name);
            loaded.extend(rules.map(|rules| (name, rules)));
        }
    }
}

fn warn_of_overruled(user: &[u8]) {
    tracing::warn!(
        user = %String::from_utf8_lossy(user),
        "an edit of aclfile is not applied in full, since the user has changed since; ACL SAVE updates the file, and \
         ACL LOAD applies all of it"
    );
}

/// Returns when a file, or the symbolic link to it, last changed. Unlike the modification time, a copy cannot preserve that.
fn last_change(path: &Path) -> Option<UnixMillis> {
    let times = [std::fs::metadata(path).ok()?, std::fs::symlink_metadata(path).ok()?]
        .map(|file| file.ctime().saturating_mul(1000).saturating_add(file.ctime_nsec() / 1_000_000));
    times[0].max(times[1]).try_into().ok().map(UnixMillis)
}

/// Returns the change that turns `old` into `new`.
pub(super) fn difference(old: &UserRules, new: &UserRules) -> UsersChange {
    let mut set = new.clone();
    set.retain(|name, rules| old.get(name) != Some(rules));
    let removed = old.keys().filter(|name| !new.contains_key(*name)).cloned().collect();
    UsersChange { set, removed, ..UsersChange::default() }
}

pub(super) fn aclfile(config: &Configuration) -> Result<PathBuf, String> {
    let path = config.aclfile.as_ref().ok_or("there is no aclfile; set it, and restart")?;
    Ok(config.path_of(path))
}

/// The contents of `aclfile`.
pub(super) struct UsersFile {
    text: Vec<u8>,
    users: UserRules,
}

pub(super) fn read_users(path: &Path, last_read: &UserRules) -> Result<UsersFile, String> {
    let text = std::fs::read(path).map_err(|error| {
        let name = path.to_string_lossy();
        let shown =
            if name.contains(" >") || name.contains(" #") { "(rules in place of a path)" } else { &name };
        format!("aclfile {shown}: {} (make an empty one to begin with)", os_text(&error))
    })?;
    let mut users = Users::default();
    let warnings = check_quotes(&text, last_read)
        .and_then(|()| users.load_with_warnings(&text))
        .map_err(|why| format!("aclfile {}: {why}", path.display()))?;
    for warning in warnings {
        tracing::warn!("aclfile {}: {warning}", path.display());
    }
    let mut users = users.rules();
    users.extend(Users::implied_default(&text).map(|rules| (IMPLIED_DEFAULT.into(), rules)));
    Ok(UsersFile { text, users })
}
