//! The cluster's ACL users, as rule texts that nodes store and exchange. The driver parses and enforces the
//! rules.
//!
//! Users are replicated like policy rows, but in a separate map. So QCONF and DEBUG FLUSHALL cannot change
//! them, and a full policy map cannot prevent the removal of a user. A node neither sends nor accepts users
//! unless the bus requires the cluster secret, because any node that joined could read the password hashes
//! and make itself an operator.
//!
//! A user's row has the user's name in its `queue` field, and a stamp that orders the changes: the later one wins.

use std::collections::BTreeSet;

use crate::engine::api::input::{ChangedUser, UserRules, UsersChange};
use crate::engine::cluster::Cluster;
use crate::engine::local::acl_file::{AclFile, AclFileCursor};
use crate::engine::local::policies::Policies;
use crate::engine::store::policy::map::{Cursor, PolicyMap};
use crate::types::policy::RowRef;
use crate::types::{HybridClock, PolicyRow, Stamp, UnixMillis};

/// An upper bound for the size of the default user's initial rules, which have no row.
const DEFAULT_RULES_BYTES: usize = 32;
/// A time that is later than that of every change that yields, and earlier than that of every command.
const EARLIEST_EDIT: HybridClock = HybridClock(1 << 48);

/// Where a change of users comes from, which decides the changes that it overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// An ACL command. It overrides every earlier change.
    Command,
    /// An edit of the ACL file that a start has found. It overrides only the changes that this node knows. One that the node
    /// has missed may have revoked what the edit grants, since the file does not show when each line was written.
    Edit,
}

/// The users that this node knows.
#[derive(Debug, Default)]
pub(crate) struct UserRows {
    map: PolicyMap,
    file: AclFile,
    /// Whether users are exchanged with other nodes, which requires the cluster secret.
    pub(crate) are_shared: bool,
    /// How often the map has changed.
    version: u64,
    /// The users that `take_changed` has yet to return.
    changed: BTreeSet<Box<[u8]>>,
}

impl UserRows {
    pub(crate) fn new(rows: Vec<PolicyRow>) -> UserRows {
        let (stamped, file): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| row.stamp.is_some());
        let changed = stamped.iter().map(|row| row.queue.clone()).collect();
        UserRows { map: PolicyMap::new(&stamped), file: AclFile::new(file), changed, ..UserRows::default() }
    }

    /// Returns all rows to store: those of the map, then those of the ACL file.
    pub(crate) fn rows(&self) -> impl Iterator<Item = RowRef<'_>> {
        self.map.rows().chain(self.file.rows())
    }

    /// Visits the next batch of users. Returns false if it was the last.
    pub(crate) fn visit_batch(&self, cursor: &mut Cursor, visit: &mut impl FnMut(RowRef<'_>)) -> bool {
        self.map.visit_batch(cursor, visit)
    }

    /// Visits the next batch of the ACL file's rows. Returns false if it was the last.
    pub(crate) fn visit_file_batch(
        &self,
        cursor: &mut AclFileCursor,
        visit: &mut impl FnMut(RowRef<'_>),
    ) -> bool {
        self.file.visit_batch(cursor, visit)
    }

    /// Returns the users that have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Vec<ChangedUser> {
        let with_rules = |name: Box<[u8]>| {
            let rules = self.map.value(&name, PolicyRow::USER).map(Box::from);
            (name, rules)
        };
        std::mem::take(&mut self.changed).into_iter().map(with_rules).collect()
    }

    /// Takes the rows that have changed since the last save. Returns `None` if all rows must be stored.
    pub(super) fn take_unsaved(&mut self) -> Option<Vec<PolicyRow>> {
        let of_file = self.file.take_unsaved();
        self.map.take_unsaved().map(|rows| rows.into_iter().chain(of_file).collect())
    }

    /// Returns the map to send to other nodes, or `None` if it is empty or must not be shared.
    pub(crate) fn shared(&self) -> Option<&PolicyMap> {
        (self.are_shared && !self.map.is_empty()).then_some(&self.map)
    }

    /// Returns the rules of all users.
    pub(crate) fn rules(&self) -> UserRules {
        self.map.rows().filter_map(|row| Some((row.queue.into(), row.value?.into()))).collect()
    }

    /// A number that changes whenever [`Engine::users`](crate::engine::Engine::users) does.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Whether this node knows any user, including a removed one.
    pub(crate) fn knows_any(&self) -> bool {
        !self.map.is_empty()
    }

    /// The contents of the ACL file when this node last read or wrote it.
    pub(crate) fn in_file(&self) -> &UserRules {
        self.file.lines()
    }

    /// Whether a user has had and lost these rules since its line in the ACL file last changed. `None` stands for no user.
    pub(crate) fn has_lost_rules(&self, name: &[u8], rules: Option<&[u8]>) -> bool {
        self.map.value(name, PolicyRow::USER) != rules && self.file.was_replaced(name, rules)
    }

    /// Whether a user has lost a right (`acl_file.rs`) since its line last changed. It may have got it back.
    pub(crate) fn has_lost_right(&self, name: &[u8], right: &[u8]) -> bool {
        self.file.was_replaced(name, Some(right))
    }

    /// Whether a user had these rules until its latest change.
    pub(crate) fn had_rules_last(&self, name: &[u8], rules: Option<&[u8]>) -> bool {
        self.file.was_replaced_last(name, rules)
    }

    /// Returns when a user last changed.
    pub(crate) fn changed_at(&self, name: &[u8]) -> Option<UnixMillis> {
        self.map.stamp(name, PolicyRow::USER).map(|stamp| stamp.clock.millis())
    }

    /// Returns the earliest time at which an edit overrides the last known change of its user.
    ///
    /// An edit that changes nothing must not tie with a change that this node has missed. It only keeps the file of a new node
    /// from overriding the user.
    fn time_of_edit(&self, name: &[u8], rules: Option<&[u8]>) -> HybridClock {
        if self.map.value(name, PolicyRow::USER) == rules {
            return HybridClock(EARLIEST_EDIT.0 - 1);
        }
        let known = self.map.stamp(name, PolicyRow::USER);
        known.map_or(EARLIEST_EDIT, |stamp| EARLIEST_EDIT.max(HybridClock(stamp.clock.0 + 1)))
    }

    /// Whether the map has capacity for these users. A full map still accepts changes to existing users, up
    /// to a reserve. Removing or disabling a user is always possible.
    pub(crate) fn has_capacity_for(&self, users: &UserRules) -> bool {
        let map = &self.map;
        let old_len = |name: &[u8]| {
            map.value(name, PolicyRow::USER)
                .map(<[u8]>::len)
                .or((name == b"default").then_some(DEFAULT_RULES_BYTES))
        };
        // `off` is one byte longer than `on`.
        let switches_off = |name: &[u8], rules: &[u8]| {
            rules.starts_with(b"off")
                && !map.value(name, PolicyRow::USER).is_some_and(|old| old.starts_with(b"off"))
                && old_len(name).is_some_and(|len| rules.len() <= len + 1)
        };
        let growing = users.iter().filter(|(name, rules)| !switches_off(name, rules));
        let bytes = growing.map(|(name, rules)| map.growth(name, PolicyRow::USER, rules)).sum();
        map.has_capacity_for(bytes)
            || (users.keys().all(|name| old_len(name).is_some()) && map.has_urgent_capacity_for(bytes))
    }
}

impl Policies {
    /// Records what the ACL file now holds for these users, and makes a save due.
    pub(crate) fn note_users_in_file(&mut self, users: Vec<ChangedUser>) {
        for (name, rules) in users {
            self.users.file.set_line(name, rules);
            self.set_save_deadline(UnixMillis(0));
        }
    }

    /// Applies a user's row if it is newer than this node's. It is saved in the same step, so that a restart
    /// cannot revive a removed user.
    pub(crate) fn apply_user_row(&mut self, row: &PolicyRow) {
        let earlier = self.users.map.value(&row.queue, PolicyRow::USER).map(Box::from);
        if self.users.map.insert(row) {
            if earlier != row.value {
                self.users.file.note_replaced(&row.queue, earlier.as_deref(), row.value.as_deref());
            }
            self.users.version += 1;
            self.users.changed.insert(row.queue.clone());
            self.set_save_deadline(UnixMillis(0));
        }
    }

    /// Applies a local change of users, and makes a save due. Returns the changed rows.
    pub(crate) fn set_users(
        &mut self,
        nodes: &mut Cluster,
        change: UsersChange,
        source: Source,
        now: UnixMillis,
    ) -> Vec<PolicyRow> {
        // Tombstones of users are kept as long as there is capacity, so that an old ACL file cannot revive
        // them.
        const KEPT_DELETED_BYTES: usize = 1 << 20;
        if self.users.map.has_more_deletions_than(KEPT_DELETED_BYTES) {
            self.users.map.drop_old_deletions(now);
        }
        let node = nodes.me();
        let common_time = match source {
            // Normal stamps shift their milliseconds up by 16 bits, so this one loses against all of them.
            _ if change.yields => Some(HybridClock(now.0)),
            Source::Command => Some(self.users.map.next_stamp(now, node).clock),
            Source::Edit => None,
        };
        let row = |name: Box<[u8]>, value: Option<Box<[u8]>>| {
            let clock = common_time.unwrap_or_else(|| self.users.time_of_edit(&name, value.as_deref()));
            PolicyRow {
                queue: name,
                field: PolicyRow::USER.into(),
                value,
                stamp: Some(Stamp { clock, node }),
            }
        };
        let set = change.set.into_iter().map(|(name, rules)| row(name, Some(rules)));
        let rows: Vec<PolicyRow> =
            set.chain(change.removed.into_iter().map(|name| row(name, None))).collect();
        rows.iter().for_each(|row| self.apply_user_row(row));
        if let Some(file) = change.file {
            self.users.file.set_lines(file);
            self.users.map.mark_all_unsaved();
            nodes.mark_unsaved();
        }
        rows
    }
}
