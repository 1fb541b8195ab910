//! Applies changes to the policy map, and decides when to save it in `nodes.conf` with the users and the node
//! table. The map itself is in the queue table. The driver writes the file.

use std::collections::BTreeSet;

use super::Local;
use super::users::UserRows;
use crate::bus::NodesConf;
use crate::engine::api::input::LinkId;
use crate::engine::api::{Effect, Effects, PauseState};
use crate::engine::runtime::Event;
use crate::engine::store::Store;
use crate::engine::store::policy::map::SCHEDULE_FIELDS;
use crate::types::policy::RowRef;
use crate::types::{Millis, NodeSet, PolicyRow, Stamp, UnixMillis};

/// The minimum interval between saves of changes that no client waits for. After a crash of all nodes, a node
/// that is partitioned from the others lacks the changes of this interval.
const SAVE_INTERVAL: Millis = Millis(250);
/// How long a save may be delayed if only the last runs of schedules have changed. After a crash of all
/// nodes, their jobs are found by their keys.
const RUNS_SAVE_DELAY: Millis = Millis(10_000);
/// This many changed rows trigger a save at once.
const MAX_UNSAVED_ROWS: usize = 1000;

/// How often old tombstones are dropped.
const TOMBSTONE_CLEANUP_INTERVAL: Millis = Millis(3_600_000);

/// The ACL users, and the state that decides when they and the policy map are saved.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    pub(crate) users: UserRows,
    last_save: UnixMillis,
    /// When the unsaved changes must be saved, if there are any.
    pub(crate) due: Option<UnixMillis>,
    /// When old tombstones are dropped next.
    next_cleanup: UnixMillis,
    /// Whether pauses are stored in `nodes.conf`. Version 0.1.0 stored them in the AOF, from which they are
    /// migrated once.
    pub(super) keeps_pauses: bool,
    /// How often the stored rows had to be replaced, because no list of changes described the difference.
    pub(crate) replacements: u64,
    /// The members that have reported the same policies as this node's since those last changed.
    pub(crate) agreeing: NodeSet,
    /// The names whose removed bindings were sent on a link since the policies last changed.
    pub(crate) sent_removed_bindings: BTreeSet<(LinkId, Vec<u8>)>,
}

impl Policies {
    /// Loads the policies and users that the last run stored.
    pub(super) fn load(store: &mut Store, conf: &NodesConf) -> Policies {
        let (users, policies): (Vec<_>, Vec<_>) =
            conf.policies.iter().cloned().partition(|row| row.is_of_user() || row.has_replaced_rules());
        store.load_policies(&policies);
        Policies { users: UserRows::new(users), keeps_pauses: conf.keeps_pauses, ..Policies::default() }
    }

    /// Schedules a save and applies the new policy, after the values for `name` have changed in the map.
    pub(crate) fn changed(&mut self, store: &mut Store, name: &[u8]) {
        self.agreeing = NodeSet::EMPTY;
        self.sent_removed_bindings.clear();
        store.queues.policies.drop_unneeded_local_exemptions(name);
        self.save_soon(store);
        store.policy_changed(name);
    }

    /// Makes a save due at `at`, unless one is due earlier. Returns when it is due.
    pub(super) fn set_save_deadline(&mut self, at: UnixMillis) -> UnixMillis {
        *self.due.insert(self.due.map_or(at, |due| due.min(at)))
    }

    /// Makes a pending save due now. Call this before replying OK to a change, so that a restart cannot lose
    /// it.
    pub(crate) fn save_now(&mut self) {
        self.due = self.due.map(|_| UnixMillis(0));
    }

    /// Stores the rows of a change that is made to a name on this node.
    pub(crate) fn set_policy(&mut self, store: &mut Store, name: &[u8], rows: &[PolicyRow]) {
        rows.iter().for_each(|row| _ = store.queues.policies.merge(row, store.now));
        self.changed(store, name);
        self.save_now();
        store.note_purges(rows);
    }

    /// Sets or deletes fields of a schedule. Returns the rows to send to the other nodes.
    pub(crate) fn set_schedule(
        &mut self,
        store: &mut Store,
        name: &[u8],
        values: Vec<FieldValue>,
    ) -> Vec<PolicyRow> {
        let [.., run] = SCHEDULE_FIELDS;
        let only_last_run = values.iter().all(|(field, _)| **field == *run);
        let stamp = store.queues.policies.next_stamp(store.wall_now(), store.membership.me);
        let rows = rows_of(name, values, stamp);
        rows.iter().for_each(|row| _ = store.queues.policies.insert(row));
        if only_last_run {
            self.save_by(store, store.now + RUNS_SAVE_DELAY);
        } else {
            self.save_soon(store);
            self.save_now();
        }
        rows
    }

    /// Schedules a save and emits `ScheduleChanged`, after a row of a schedule was received from another
    /// node.
    pub(crate) fn on_schedule_received(&mut self, store: &mut Store, name: &[u8]) {
        self.save_by(store, store.now + RUNS_SAVE_DELAY);
        store.emit(Event::ScheduleChanged(name.into()));
    }

    /// Schedules a save for the earliest time that [`SAVE_INTERVAL`] allows.
    pub(super) fn save_soon(&mut self, store: &mut Store) {
        self.save_by(store, self.last_save + SAVE_INTERVAL);
    }

    /// Schedules a save for `at` at the latest, or for now if many rows are unsaved.
    pub(crate) fn save_by(&mut self, store: &mut Store, at: UnixMillis) {
        let has_many = store.queues.policies.unsaved_rows() >= MAX_UNSAVED_ROWS;
        let due = self.set_save_deadline(if has_many { store.now } else { at });
        store.agenda.work_by(due);
    }

    /// Sets a queue's pause state on this node only, until the state is set again.
    pub(crate) fn set_local_pause(&mut self, store: &mut Store, name: &[u8], state: PauseState) {
        if store.queues.policies.set_local_pause(name, state) {
            self.changed(store, name);
        }
    }

    /// Resumes queues whose timed pauses have elapsed. A wildcard may match many queues, so it ends the
    /// batch.
    pub(crate) fn end_timed_pauses(&mut self, store: &mut Store) {
        const BATCH_SIZE: usize = 64;
        for _ in 0..BATCH_SIZE {
            let Some(name) = store.queues.policies.end_due_pause(store.wall_now()) else { return };
            self.changed(store, &name);
            if name.ends_with(b"*") {
                return;
            }
        }
    }

    /// Clears all policies on this node. In a cluster, the other nodes send them again.
    pub(crate) fn forget(&mut self, store: &mut Store) {
        if !store.queues.policies.is_empty() {
            self.save_soon(store);
        }
        store.clear_policies();
    }

    /// Postpones a due save to the next millisecond if `effects`, which background work produced, already
    /// contain a save.
    #[inline]
    pub(crate) fn defer_second_save(&mut self, store: &mut Store, effects: &[Effect]) {
        if self.due.is_some_and(|due| due <= store.now)
            && effects.iter().any(|effect| matches!(effect, Effect::SaveNodes(_)))
        {
            let due = *self.due.insert(store.now + Millis(1));
            store.agenda.work_by(due);
        }
    }

    /// Drops the tombstones that every node has received by now, at most once an hour.
    pub(crate) fn drop_old_tombstones(&mut self, store: &mut Store) {
        if self.next_cleanup <= store.now {
            store.queues.policies.drop_old_deletions(store.now);
            self.next_cleanup = store.now + TOMBSTONE_CLEANUP_INTERVAL;
        }
    }
}

/// The name of a field and its new value; `None` deletes the field.
pub(crate) type FieldValue = (Box<[u8]>, Option<Box<[u8]>>);

impl Local {
    /// Saves any unsaved policy changes now. Call this before replying OK, so that a restart cannot lose the
    /// change.
    pub(crate) fn save_policies(&mut self, out: &mut Effects) {
        if self.policies.due.is_some() {
            self.save_nodes(out);
        }
    }

    /// Saves the node table and the policies if the table has changed, or if a save of the policies is due.
    #[inline]
    pub(crate) fn save_changed_nodes(&mut self, out: &mut Effects) {
        if self.nodes.is_unsaved() || self.policies.due.is_some_and(|due| due <= self.store.now) {
            self.save_nodes(out);
        }
    }

    /// Emits an [`Effect::SaveNodes`], with only the changes if the driver supports that.
    #[cold]
    pub(crate) fn save_nodes(&mut self, out: &mut Effects) {
        (self.policies.last_save, self.policies.due) = (self.store.now, None);
        self.store.agenda.effort.add_save();
        // `changes` is `None` if all rows have to be written again.
        let changes = self.store.queues.policies.take_unsaved().zip(self.policies.users.take_unsaved());
        let changes = changes.filter(|_| out.appends_policies()).map(|(mut policies, users)| {
            policies.extend(users);
            policies
        });
        let conf = match changes {
            // Only rows have changed, so the node table is left out.
            Some(policies) if !self.nodes.is_unsaved() => NodesConf { policies, ..NodesConf::default() },
            changes => {
                self.nodes.saved();
                self.store.queues.policies.drop_old_deletions(self.store.now);
                match changes {
                    Some(policies) => NodesConf { policies, ..self.node_table() },
                    None => {
                        // A driver that appends changes sees from this counter that it must rewrite all rows. Any
                        // other gets them here.
                        self.policies.replacements += 1;
                        if out.appends_policies() { self.node_table() } else { self.nodes_conf() }
                    }
                }
            }
        };
        out.push(Effect::SaveNodes(Box::new(conf)));
    }

    /// Returns the full contents of `nodes.conf`.
    pub(crate) fn nodes_conf(&self) -> NodesConf {
        NodesConf { policies: self.policy_rows().map(RowRef::into_row).collect(), ..self.node_table() }
    }

    /// Returns the contents of `nodes.conf` without policies and users.
    pub(crate) fn node_table(&self) -> NodesConf {
        let keeps_pauses = self.policies.keeps_pauses;
        NodesConf { keeps_pauses, ..self.nodes.nodes_conf(&self.rt.settings, self.store.now) }
    }

    pub(crate) fn policy_rows(&self) -> impl Iterator<Item = RowRef<'_>> {
        self.store.queues.policies.rows().chain(self.policies.users.rows())
    }
}

/// Returns the values as rows with one stamp.
pub(crate) fn rows_of(name: &[u8], values: Vec<FieldValue>, stamp: Stamp) -> Vec<PolicyRow> {
    let row = |(field, value)| PolicyRow { queue: name.into(), field, value, stamp: Some(stamp) };
    values.into_iter().map(row).collect()
}
