//! A read-only view of the node table, policies and users. It lets the driver keep `nodes.conf` and the ACL
//! file up to date without its own copy of all policies.
//!
//! In this file, a row is one stored line of a queue policy or a user.

use super::api::input::UserRules;
use super::local::Local;
use super::local::acl_file::AclFileCursor;
use super::store::policy::map::Cursor;
use crate::bus::NodesConf;
use crate::types::UnixMillis;
use crate::types::policy::RowRef;

/// The node table, the policies and the users, as they are stored.
#[derive(Clone, Copy)]
pub struct Stored<'a>(pub(super) &'a Local);

impl<'a> Stored<'a> {
    /// The node table without policies and users.
    pub(crate) fn node_table(self) -> NodesConf {
        self.0.node_table()
    }

    /// All policies and users.
    pub(crate) fn rows(self) -> impl Iterator<Item = RowRef<'a>> {
        self.0.policy_rows()
    }

    /// Formats all policies and users as lines of `nodes.conf`.
    pub(crate) fn row_lines(self) -> String {
        let mut lines = String::new();
        self.rows().for_each(|row| NodesConf::write_row(&mut lines, &row));
        lines
    }

    /// A counter that changes when the stored rows must be rewritten in full, because no list of changes
    /// describes the difference.
    pub fn replacements(self) -> u64 {
        self.0.policies.replacements
    }

    /// The users that this node knows.
    pub fn users(self) -> UserRules {
        self.0.policies.users.rules()
    }

    /// A number that changes whenever [`Stored::users`] does.
    pub fn users_version(self) -> u64 {
        self.0.policies.users.version()
    }

    /// Whether this node knows any user, including a removed one.
    pub fn knows_users(self) -> bool {
        self.0.policies.users.knows_any()
    }

    /// The contents of the ACL file when this node last read or wrote it.
    pub fn users_in_file(self) -> &'a UserRules {
        self.0.policies.users.in_file()
    }

    /// Whether a user has had and lost these rules since its line in the ACL file last changed. `None` stands for no user.
    pub(crate) fn has_lost_rules(self, name: &[u8], rules: Option<&[u8]>) -> bool {
        self.0.policies.users.has_lost_rules(name, rules)
    }

    /// Whether a user has lost one rule, or a list of command rules, since its line in the ACL file last changed.
    pub(crate) fn has_lost_right(self, name: &[u8], right: &[u8]) -> bool {
        self.0.policies.users.has_lost_right(name, right)
    }

    /// Whether a user had these rules until its latest change.
    pub(crate) fn had_rules_last(self, name: &[u8], rules: Option<&[u8]>) -> bool {
        self.0.policies.users.had_rules_last(name, rules)
    }

    /// Returns when a user last changed.
    pub(crate) fn user_changed_at(self, name: &[u8]) -> Option<UnixMillis> {
        self.0.policies.users.changed_at(name)
    }

    /// Whether there is capacity for these users. Removing or disabling a user is always possible.
    pub fn has_room_for_users(self, users: &UserRules) -> bool {
        self.0.policies.users.has_capacity_for(users)
    }
}

/// A cursor that visits [`Stored::rows`] in batches. The engine may take steps between batches.
#[derive(Debug, Default)]
pub(crate) struct RowWalk {
    policies: Cursor,
    users: Cursor,
    /// The cursor for the users as the ACL file last had them.
    users_in_file: AclFileCursor,
}

impl RowWalk {
    /// Visits the next batch. Returns false if it was the last.
    pub(crate) fn next_batch(
        &mut self,
        Stored(local): Stored<'_>,
        mut visit: impl FnMut(RowRef<'_>),
    ) -> bool {
        // Each part returns true while it has more, so the next part begins only when the previous one is finished.
        local.store.queues.policies.visit_batch(&mut self.policies, &mut visit)
            || local.policies.users.visit_batch(&mut self.users, &mut visit)
            || local.policies.users.visit_file_batch(&mut self.users_in_file, &mut visit)
    }
}
