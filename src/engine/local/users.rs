//! The users of a cluster, as text that nodes store and tell each other. The shell reads the text and applies it.
//!
//! They travel as rows of policies do, but have a map of their own: QCONF and DEBUG FLUSHALL do not reach it, and a full map
//! of policies keeps nobody from removing a user. A node neither tells nor takes them while strangers can join its cluster,
//! who would read the hashes of passwords and make themselves operators.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::engine::api::input::{ChangedUser, UserRules, UsersChange};
use crate::engine::cluster::Cluster;
use crate::engine::local::policies::Policies;
use crate::engine::store::policy::map::{Cursor, PolicyMap};
use crate::types::policy::RowRef;
use crate::types::{HybridClock, PolicyRow, Stamp, UnixMillis};

/// How many users of the file one piece of a walk has.
const FILE_PIECE: usize = 1000;
/// More than the stored rules of the default user before any change, which take no row.
const DEFAULT_RULES_BYTES: usize = 32;

/// What this node knows of users.
#[derive(Debug, Default)]
pub(crate) struct UserRows {
    map: PolicyMap,
    /// What the file held when this node last read or wrote it. Stored as rows without a stamp.
    file: UserRules,
    /// The changes of that which are not stored yet.
    unsaved_file: Vec<PolicyRow>,
    /// Whether only nodes that know the secret can hear and speak.
    pub(crate) are_shared: bool,
    /// How often the map has changed.
    version: u64,
    changed: BTreeSet<Box<[u8]>>,
}

impl UserRows {
    pub(crate) fn new(rows: Vec<PolicyRow>) -> UserRows {
        let (stamped, file): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| row.stamp.is_some());
        let changed = stamped.iter().map(|row| row.queue.clone()).collect();
        UserRows { map: PolicyMap::new(&stamped), file: rules_in(file), changed, ..UserRows::default() }
    }

    /// Everything there is to store.
    pub(crate) fn rows(&self) -> impl Iterator<Item = RowRef<'_>> {
        self.map.rows().chain(self.rows_of_file(None))
    }

    /// Shows the next piece of the users. False if none follows.
    pub(crate) fn visit_piece(&self, cursor: &mut Cursor, visit: &mut impl FnMut(RowRef<'_>)) -> bool {
        self.map.visit_piece(cursor, visit)
    }

    /// The same for the users of the file. `after` is the last one that was shown.
    pub(crate) fn visit_piece_of_file(
        &self,
        after: &mut Option<Box<[u8]>>,
        visit: &mut impl FnMut(RowRef<'_>),
    ) -> bool {
        let rows: Vec<RowRef<'_>> = self.rows_of_file(after.as_deref()).take(FILE_PIECE).collect();
        let has_more = rows.len() == FILE_PIECE;
        if let Some(last) = rows.last() {
            *after = Some((*last.queue).into());
        }
        rows.into_iter().for_each(visit);
        has_more
    }

    fn rows_of_file<'a>(&'a self, after: Option<&[u8]>) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.file.range::<[u8], _>((from, Bound::Unbounded)).map(|(name, rules)| RowRef {
            queue: (&**name).into(),
            field: PolicyRow::USER,
            value: Some(rules),
            stamp: None,
        })
    }

    /// The users that have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Vec<ChangedUser> {
        let with_rules = |name: Box<[u8]>| {
            let rules = self.map.value(&name, PolicyRow::USER).map(Box::from);
            (name, rules)
        };
        std::mem::take(&mut self.changed).into_iter().map(with_rules).collect()
    }

    pub(super) fn take_unsaved(&mut self) -> Option<Vec<PolicyRow>> {
        let of_file = std::mem::take(&mut self.unsaved_file);
        self.map.take_unsaved().map(|rows| rows.into_iter().chain(of_file).collect())
    }

    /// What other nodes may hear, if there is anything.
    pub(crate) fn shared(&self) -> Option<&PolicyMap> {
        (self.are_shared && !self.map.is_empty()).then_some(&self.map)
    }

    /// The users that this node knows.
    pub(crate) fn rules(&self) -> UserRules {
        rules_in(self.map.rows().map(RowRef::into_row))
    }

    /// A number that changes whenever [`Engine::users`](crate::engine::Engine::users) does.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Whether this node has heard of any user, be it a removed one.
    pub(crate) fn knows_any(&self) -> bool {
        !self.map.is_empty()
    }

    /// What the file of users held when this node last read or wrote it.
    pub(crate) fn in_file(&self) -> &UserRules {
        &self.file
    }

    /// Whether there is room for these users. A full table still takes changes of existing users, up to a reserve. There is always
    /// room to remove a user or to switch it off.
    pub(crate) fn has_room_for(&self, users: &UserRules) -> bool {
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
        map.has_room_for(bytes)
            || (users.keys().all(|name| old_len(name).is_some()) && map.has_urgent_room_for(bytes))
    }
}

fn row(name: Box<[u8]>, value: Option<Box<[u8]>>, stamp: Option<Stamp>) -> PolicyRow {
    PolicyRow { queue: name, field: PolicyRow::USER.into(), value, stamp }
}

fn rules_in(rows: impl IntoIterator<Item = PolicyRow>) -> UserRules {
    rows.into_iter().filter_map(|row| Some((row.queue, row.value?))).collect()
}

impl Policies {
    /// Stores what the file of users now holds of these users.
    pub(crate) fn note_users_in_file(&mut self, users: Vec<ChangedUser>) {
        for (name, rules) in users {
            match &rules {
                Some(rules) => self.users.file.insert(name.clone(), rules.clone()),
                None => self.users.file.remove(&name),
            };
            self.users.unsaved_file.push(row(name, rules, None));
            self.not_later_than(UnixMillis(0));
        }
    }

    /// Takes a row if it is later than what this node knows. The step stores it: a restart must bring no user back.
    pub(crate) fn take_user(&mut self, row: &PolicyRow) {
        if self.users.map.insert(row) {
            self.users.version += 1;
            self.users.changed.insert(row.queue.clone());
            self.not_later_than(UnixMillis(0));
        }
    }

    /// Changes users and stores them. Returns the rows that have changed.
    pub(crate) fn set_users(
        &mut self,
        nodes: &mut Cluster,
        change: UsersChange,
        now: UnixMillis,
    ) -> Vec<PolicyRow> {
        // A node remembers removed users for as long as it has room, so that no old file brings them back.
        if self.users.map.has_many_deletions() {
            self.users.map.drop_old_deletions(now);
        }
        let stamp = match change.yields {
            // Other stamps have their milliseconds 16 bits higher.
            true => Stamp { clock: HybridClock(now.0), node: nodes.me() },
            false => self.users.map.next_stamp(now, nodes.me()),
        };
        let set = change.set.into_iter().map(|(name, rules)| row(name, Some(rules), Some(stamp)));
        let removed = change.removed.into_iter().map(|name| row(name, None, Some(stamp)));
        let rows: Vec<PolicyRow> = set.chain(removed).collect();
        rows.iter().for_each(|row| self.take_user(row));
        if let Some(file) = change.file {
            self.users.file = file;
            self.users.map.mark_all_unsaved();
            nodes.must_be_saved();
        }
        rows
    }
}
