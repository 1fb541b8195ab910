//! Where users come from and where changes go: commands, `aclfile`, the node table and the other nodes.
//!
//! The engine holds the users that count (`engine/policy/users.rs`). Every change goes there first, and the shell then takes
//! what the engine has, just as it does after a change on another node.

use std::path::PathBuf;
use std::sync::Arc;

use crate::acl::{Users, migrate_file_users};
use crate::engine::internal::{Control, Input};
use crate::engine::{UserRules, UsersChange};
use crate::net::durable;
use crate::net::process::os_text;
use crate::net::server::Server;

impl Server {
    /// At the start: the users of the node table, and what somebody has edited in `aclfile` since this node last saw it. A line
    /// that nobody has touched undoes no command, and neither does the file of a new node.
    pub(in crate::net) fn start_users(&mut self) -> Result<(), String> {
        self.adopt_users();
        if self.config.aclfile.is_some() {
            let (text, file) = self.read_users()?;
            let mut edits = difference(self.engine.stored().users_in_file(), &file);
            migrate_file_users(&text, self.engine.stored().users_in_file(), &self.users, &mut edits.set);
            self.submit_users(UsersChange {
                file: Some(file),
                yields: !self.engine.stored().knows_users(),
                ..edits
            })?;
        }
        for user in self.users.iter().filter(|user| user.has_earlier_read_category()) {
            tracing::warn!(
                user = %String::from_utf8_lossy(user.name()),
                "this user has the administrative commands that +@read included before 0.2.0; \
                 to remove them, run ACL SETUSER with -@all followed by its categories"
            );
        }
        Ok(())
    }

    /// ACL SETUSER and DELUSER: `change` gets the users with these names.
    pub(in crate::net) fn change_users<'a, T>(
        &mut self,
        names: impl Iterator<Item = &'a [u8]>,
        change: impl FnOnce(&mut Users) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut users = self.users.copy_of(names);
        let before = users.rules();
        let result = change(&mut users)?;
        self.submit_users(difference(&before, &users.rules())).map(|()| result)
    }

    /// ACL LOAD: the users of the file, and no others.
    pub(in crate::net) fn load_users(&mut self) -> Result<(), String> {
        let (_, file) = self.read_users()?;
        let change = difference(&self.users.rules(), &file);
        self.submit_users(UsersChange { file: Some(file), ..change })
    }

    /// ACL SAVE.
    pub(in crate::net) fn save_users(&mut self) -> Result<(), String> {
        let path = self.aclfile()?;
        durable::update(&path, self.users.file().as_bytes()).map_err(|error| {
            tracing::warn!(%error, path = %path.display(), "the users cannot be saved");
            format!("the users cannot be saved: {}", os_text(&error))
        })?;
        self.submit_users(UsersChange { file: Some(self.users.rules()), ..UsersChange::default() })
    }

    /// Takes the users that the engine has, if they have changed.
    #[inline]
    pub(in crate::net) fn follow_users(&mut self) {
        if self.users_version != self.engine.stored().users_version() {
            self.adopt_users();
        }
    }

    #[cold]
    fn adopt_users(&mut self) {
        let earlier_default = Arc::clone(self.users.default_user());
        self.users_version = self.engine.stored().users_version();
        for (name, rules) in self.engine.take_changed_users() {
            self.users.adopt_user(&name, rules.as_deref());
        }
        self.rights_changed(&earlier_default);
    }

    fn submit_users(&mut self, change: UsersChange) -> Result<(), String> {
        if !self.engine.stored().has_room_for_users(&change.set) {
            return Err("There is no room for more users, whose rules may take 4 MB in all".to_owned());
        }
        let changes = !change.set.is_empty() || !change.removed.is_empty();
        if changes && !self.engine.is_alone() && !self.peers.is_closed() {
            tracing::warn!(
                "users have changed on this node only: nodes share them with cluster-secret and cluster-auth required"
            );
        }
        self.step(Input::Control(Control::Users(Box::new(change))));
        self.follow_users();
        match self.storage.is_nodes_file_behind() {
            true => Err("The change holds, but the node table cannot be saved; the log says why".to_owned()),
            false => Ok(()),
        }
    }

    fn aclfile(&self) -> Result<PathBuf, String> {
        let path = self.config.aclfile.as_ref().ok_or("there is no aclfile; set it, and restart")?;
        Ok(self.config.path_of(path))
    }

    /// The text of `aclfile`, and its users.
    fn read_users(&self) -> Result<(Vec<u8>, UserRules), String> {
        let path = self.aclfile()?;
        let text = std::fs::read(&path).map_err(|error| {
            format!("aclfile {}: {} (make an empty one to begin with)", path.display(), os_text(&error))
        })?;
        let mut users = Users::default();
        let warnings =
            users.load_with_warnings(&text).map_err(|why| format!("aclfile {}: {why}", path.display()))?;
        for warning in warnings {
            tracing::warn!("aclfile {}: {warning}", path.display());
        }
        Ok((text, users.rules()))
    }
}

/// The change that makes `new` of `old`.
fn difference(old: &UserRules, new: &UserRules) -> UsersChange {
    let mut set = new.clone();
    set.retain(|name, rules| old.get(name) != Some(rules));
    let removed = old.keys().filter(|name| !new.contains_key(*name)).cloned().collect();
    UsersChange { set, removed, ..UsersChange::default() }
}
