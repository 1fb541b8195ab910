//! Changes to the map of policies, which is in the queue table, and storing it with the users and the node table.

use super::Local;
use super::users::UserRows;
use crate::bus::NodesConf;
use crate::engine::api::{Effect, Effects, PauseState};
use crate::engine::runtime::Event;
use crate::engine::store::Store;
use crate::engine::store::policy::map::SCHEDULE_FIELDS;
use crate::types::policy::RowRef;
use crate::types::{Millis, PolicyRow, UnixMillis};

/// How often the map is stored at most, when changes come that nobody waits for. After a crash of all nodes, one that is cut
/// off lacks the changes of this time.
const STORED_EVERY: Millis = Millis(250);
/// The same if nothing has changed but the last runs of schedules. After a crash of all nodes their jobs are found by their keys.
const RUNS_STORED_EVERY: Millis = Millis(10_000);
/// So many changed rows are stored at once, whatever the time.
const MOST_UNSAVED: usize = 1000;

/// How often old deletions are looked for.
const TIDY_EVERY: Millis = Millis(3_600_000);

/// The users, and when they and the map are stored.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    pub(crate) users: UserRows,
    last: UnixMillis,
    /// When the changes must be stored, if there are any that are not.
    pub(crate) due: Option<UnixMillis>,
    /// When old deletions are dropped next.
    tidy_at: UnixMillis,
    /// Pauses are stored here. Version 0.1.0 kept them in the append-only file, from where they are taken over once.
    pub(super) keeps_pauses: bool,
    /// How often the stored rows had to be replaced, because no list of changes described the difference.
    pub(crate) replacements: u64,
}

impl Policies {
    /// Takes up what the last run has stored.
    pub(super) fn load(store: &mut Store, conf: &NodesConf) -> Policies {
        let (users, policies): (Vec<_>, Vec<_>) =
            conf.policies.iter().cloned().partition(PolicyRow::is_of_user);
        store.load_policies(&policies);
        Policies { users: UserRows::new(users), keeps_pauses: conf.keeps_pauses, ..Policies::default() }
    }

    /// The values of a name have changed in the map.
    pub(crate) fn changed(&mut self, store: &mut Store, name: &[u8]) {
        self.store_soon(store);
        store.policy_changed(name);
    }

    pub(super) fn not_later_than(&mut self, at: UnixMillis) -> UnixMillis {
        *self.due.insert(self.due.map_or(at, |due| due.min(at)))
    }

    /// A client is about to hear OK about a change, so a restart must not forget it.
    pub(crate) fn at_once(&mut self) {
        self.due = self.due.map(|_| UnixMillis(0));
    }

    /// Sets or deletes fields for a name. Returns what the other nodes must hear.
    pub(crate) fn set_policy(
        &mut self,
        store: &mut Store,
        name: &[u8],
        values: Vec<FieldValue>,
    ) -> Vec<PolicyRow> {
        let rows = self.set_rows(store, name, values);
        self.changed(store, name);
        self.at_once();
        store.note_purges(&rows);
        rows
    }

    /// Sets or deletes fields of a schedule. Returns what the other nodes must hear.
    pub(crate) fn set_schedule(
        &mut self,
        store: &mut Store,
        name: &[u8],
        values: Vec<FieldValue>,
    ) -> Vec<PolicyRow> {
        let [.., run] = SCHEDULE_FIELDS;
        let has_run = values.iter().all(|(field, _)| **field == *run);
        let rows = self.set_rows(store, name, values);
        if has_run {
            self.store_by(store, store.now + RUNS_STORED_EVERY);
        } else {
            self.store_soon(store);
            self.at_once();
        }
        rows
    }

    /// Another node has told something about a schedule.
    pub(crate) fn schedule_was_told(&mut self, store: &mut Store, name: &[u8]) {
        self.store_by(store, store.now + RUNS_STORED_EVERY);
        store.emit(Event::ScheduleChanged(name.into()));
    }

    /// Puts values into this node's map.
    fn set_rows(&mut self, store: &mut Store, name: &[u8], values: Vec<FieldValue>) -> Vec<PolicyRow> {
        let stamp = Some(store.queues.policies.next_stamp(store.now, store.membership.me));
        let rows =
            values.into_iter().map(|(field, value)| PolicyRow { queue: name.into(), field, value, stamp });
        let rows: Vec<PolicyRow> = rows.collect();
        for row in &rows {
            store.queues.policies.insert(row);
        }
        rows
    }

    /// The map has changed, and is stored when its time comes.
    pub(super) fn store_soon(&mut self, store: &mut Store) {
        self.store_by(store, self.last + STORED_EVERY);
    }

    pub(crate) fn store_by(&mut self, store: &mut Store, at: UnixMillis) {
        let has_many = store.queues.policies.unsaved_rows() >= MOST_UNSAVED;
        let due = self.not_later_than(if has_many { store.now } else { at });
        store.agenda.work_by(due);
    }

    /// Closes or opens the ways of a queue on this node, whatever the others do, until it is told anew.
    pub(crate) fn pause_here(&mut self, store: &mut Store, name: &[u8], state: PauseState) {
        if store.queues.policies.pause_here(name, state) {
            self.changed(store, name);
        }
    }

    /// Resumes queues whose timed pauses are over. A wildcard may stand for many queues, so it ends the round.
    pub(super) fn end_timed_pauses(&mut self, store: &mut Store) {
        const MOST_AT_ONCE: usize = 64;
        for _ in 0..MOST_AT_ONCE {
            let Some(name) = store.queues.policies.end_due_pause(store.now) else { return };
            self.changed(store, &name);
            if name.ends_with(b"*") {
                return;
            }
        }
    }

    /// Forgets what queues are told. In a cluster the other nodes tell it again.
    pub(crate) fn forget(&mut self, store: &mut Store) {
        if !store.queues.policies.is_empty() {
            self.store_soon(store);
        }
        store.clear_policies();
    }

    /// Background work has made these effects. If they store the map, what has changed since waits for the next millisecond.
    #[inline]
    pub(crate) fn defer_second_save(&mut self, store: &mut Store, effects: &[Effect]) {
        if self.due.is_some_and(|due| due <= store.now)
            && effects.iter().any(|effect| matches!(effect, Effect::SaveNodes(_)))
        {
            let due = *self.due.insert(store.now + Millis(1));
            store.agenda.work_by(due);
        }
    }

    /// Drops the deletions that every node has heard of by now, at most once an hour.
    pub(crate) fn tidy(&mut self, store: &mut Store) {
        if self.tidy_at <= store.now {
            store.queues.policies.drop_old_deletions(store.now);
            self.tidy_at = store.now + TIDY_EVERY;
        }
    }
}

/// The name of a field and its new value; `None` deletes the field.
pub(crate) type FieldValue = (Box<[u8]>, Option<Box<[u8]>>);

impl Local {
    /// Stores the map before the reply that follows: nobody is told OK about a change that a restart would forget.
    pub(crate) fn store_policies(&mut self, out: &mut Effects) {
        if self.policies.due.is_some() {
            self.save_nodes(out);
        }
    }

    /// Has the node table, with the policies of queues in it, stored if it changed since it was stored last.
    #[inline]
    pub(crate) fn save_changed_nodes(&mut self, out: &mut Effects) {
        if self.nodes.is_unsaved() || self.policies.due.is_some_and(|due| due <= self.store.now) {
            self.save_nodes(out);
        }
    }

    /// The same whether or not it has changed.
    #[cold]
    pub(crate) fn save_nodes(&mut self, out: &mut Effects) {
        (self.policies.last, self.policies.due) = (self.store.now, None);
        self.store.agenda.effort.add_save();
        let changes = self.store.queues.policies.take_unsaved().zip(self.policies.users.take_unsaved());
        let changes = changes.filter(|_| out.appends_policies()).map(|(mut policies, users)| {
            policies.extend(users);
            policies
        });
        let conf = match changes {
            Some(policies) if !self.nodes.is_unsaved() => NodesConf { policies, ..NodesConf::default() },
            changes => {
                self.nodes.saved();
                self.store.queues.policies.drop_old_deletions(self.store.now);
                match changes {
                    Some(policies) => NodesConf { policies, ..self.node_table() },
                    None => {
                        self.policies.replacements += 1;
                        if out.appends_policies() { self.node_table() } else { self.nodes_conf() }
                    }
                }
            }
        };
        out.push(Effect::SaveNodes(Box::new(conf)));
    }

    /// The node table as it is stored.
    pub(crate) fn nodes_conf(&self) -> NodesConf {
        NodesConf { policies: self.policy_rows().map(RowRef::into_row).collect(), ..self.node_table() }
    }

    /// The same without policies and users.
    pub(crate) fn node_table(&self) -> NodesConf {
        let keeps_pauses = self.policies.keeps_pauses;
        NodesConf { keeps_pauses, ..self.nodes.nodes_conf(&self.rt.settings, self.store.now) }
    }

    pub(crate) fn policy_rows(&self) -> impl Iterator<Item = RowRef<'_>> {
        self.store.queues.policies.rows().chain(self.policies.users.rows())
    }
}
