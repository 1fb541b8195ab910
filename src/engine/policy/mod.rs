//! What queues are told to do: QCONF, PAUSE, and what other duties ask for with [`Engine::policy`].
//!
//! A queue holds the policy that applies to it, found when the queue comes into being and again when the map changes. One
//! that nobody told anything holds an empty pointer.

mod fields;
mod gossip;
mod map;
mod users;

pub(super) use map::{PolicyMap, QueuePolicy, SCHEDULE_FIELDS, fold};
pub(super) use users::UserRows;

pub use fields::{Policy, PolicyField, policy_manual};
pub use users::{UserRules, UsersChange};

use super::Engine;
use super::effect::Effects;
use super::job::QueueId;
use super::purge::is_of_purge;
use super::reply::{Refusal, Reply};
use super::request::{PauseState, QConf};
use super::tenants::Tenants;
use super::topics::BIND;
use crate::bus::NodesConf;
use crate::types::{Millis, PolicyRow, UnixMillis};
use map::{Source, is_of_schedule};

/// How often the map is stored at most, when changes come that nobody waits for.
const STORED_EVERY: Millis = Millis(1000);
/// The same if nothing has changed but the last runs of schedules. After a crash of all nodes their jobs are found by their keys.
const RUNS_STORED_EVERY: Millis = Millis(10_000);

/// When the map is stored, which is done together with the node table.
#[derive(Debug, Default)]
pub(super) struct Storing {
    last: UnixMillis,
    /// When the changes must be stored, if there are any that are not.
    due: Option<UnixMillis>,
    /// When old deletions are dropped next.
    tidy_at: UnixMillis,
    /// Pauses are stored here. Version 0.1.0 kept them in the append-only file, from where they are taken over once.
    keeps_pauses: bool,
}

impl Storing {
    /// When the changes must be stored.
    pub(super) fn due(&self) -> Option<UnixMillis> {
        self.due
    }

    fn not_later_than(&mut self, at: UnixMillis) -> UnixMillis {
        *self.due.insert(self.due.map_or(at, |due| due.min(at)))
    }

    /// A client is about to hear OK about a change, so a restart must not forget it.
    fn at_once(&mut self) {
        self.due = self.due.map(|_| UnixMillis(0));
    }

    /// All is being stored now.
    pub(super) fn stored(&mut self, now: UnixMillis) {
        (self.last, self.due) = (now, None);
    }

    pub(super) fn keeps_pauses(&self) -> bool {
        self.keeps_pauses
    }
}

/// The name of a field and its new value; `None` deletes the field.
type FieldValue = (Box<[u8]>, Option<Box<[u8]>>);

impl Engine {
    /// What a queue is told to do. Costs a look at the queue; if the name has jobs but no queue yet, a search.
    pub(super) fn policy(&self, queue: QueueId) -> QueuePolicy {
        self.queues.policy(queue)
    }

    /// The same for a queue that may not exist; `id` is what was found for its name.
    pub(super) fn policy_by_name(&self, id: Option<QueueId>, name: &[u8]) -> QueuePolicy {
        id.map_or_else(|| self.queues.policies.told(name), |id| self.queues.policy(id))
    }

    /// Takes up what the last run has stored.
    pub(super) fn load_policies(&mut self, nodes: &NodesConf) {
        let (users, policies): (Vec<_>, Vec<_>) =
            nodes.policies.iter().cloned().partition(PolicyRow::is_of_user);
        self.users = UserRows::new(users);
        self.queues.policies = PolicyMap::new(&policies);
        policies.iter().for_each(|row| self.follow_tenant(&row.queue));
        self.storing_policies.keeps_pauses = nodes.keeps_pauses;
        self.date_jobs_after(self.queues.policies.last_purge());
        for name in self.queues.policies.paused_queues() {
            let id = self.queues.intern(&name);
            self.queues.open(id, self.now);
        }
        self.load_schedules();
        if !self.queues.policies.is_empty() {
            self.subscriptions_have_changed();
        }
    }

    /// QCONF.
    pub(super) fn qconf(&mut self, request: QConf<'_>, out: &mut Effects) -> Reply {
        match request {
            QConf::Set { queue, values } => {
                if !self.queues.policies.has_room(queue, &values) {
                    return Reply::Refused(Refusal::PoliciesFull);
                }
                let values =
                    values.into_iter().map(|(field, value)| (field.name().as_bytes().into(), Some(value)));
                self.change_policy(queue, values.collect(), out);
                self.store_policies(out);
                Reply::Ok
            }
            QConf::Del { queue, fields } => {
                let mut known = self.queues.policies.fields_of(queue);
                if fields.is_empty() {
                    // Else jobs that were purged could come back.
                    known.retain(|known| !is_of_purge(known));
                    // Else the users of a tenant could lift its limits.
                    known.retain(|known| {
                        PolicyField::named(known)
                            .is_none_or(|field| !PolicyField::OF_TENANTS.contains(&field))
                    });
                    // QUNBIND does that.
                    known.retain(|known| !known.starts_with(BIND));
                } else {
                    known.retain(|known| fields.iter().any(|field| field.name().as_bytes() == &**known));
                }
                let count = known.len() as i64;
                self.change_policy(queue, known.into_iter().map(|field| (field, None)).collect(), out);
                self.store_policies(out);
                Reply::Int(count)
            }
            QConf::Get { queue, fields } => {
                let fields = if fields.is_empty() { PolicyField::ALL } else { &fields };
                let found = self.queues.policies.explain(queue, fields);
                let rows = fields.iter().zip(found);
                Reply::Words(
                    rows.map(|(field, (value, source))| vec![field.name().into(), value, source.text()])
                        .collect(),
                )
            }
            QConf::List => {
                let rows = self.queues.policies.rows().into_iter();
                let rows = rows.filter(|row| {
                    row.stamp.is_some() && !is_of_schedule(&row.field) && !row.field.starts_with(BIND)
                });
                let rows = rows.filter_map(|row| {
                    Some(vec![row.queue.into_vec(), row.field.into_vec(), row.value?.into_vec()])
                });
                Reply::Words(rows.collect())
            }
        }
    }

    /// Sets or deletes fields for a name, here and in the whole cluster.
    pub(super) fn change_policy(&mut self, name: &[u8], values: Vec<FieldValue>, out: &mut Effects) {
        if values.is_empty() {
            return;
        }
        let rows = self.set_rows(name, values);
        self.policy_changed(name);
        self.storing_policies.at_once();
        self.purge_what_was_told(&rows, out);
        self.tell_policies(name, rows, out);
    }

    /// Queues that the name stands for do what they are told now.
    fn policy_changed(&mut self, name: &[u8]) {
        self.store_policies_soon();
        self.subscriptions_have_changed();
        self.follow_tenant(name);
        if let Some(prefix) = name.strip_suffix(b"*") {
            for slot in 0..self.queues.slots() {
                if let Some((id, _)) = self.queues.slot(slot)
                    && self.queues.name(id).starts_with(prefix)
                {
                    self.follow_policy(id);
                }
            }
            return;
        }
        let paused = self.queues.policies.told(name).pause != PauseState::NONE;
        if paused {
            // So that QSTAT and QSCAN show it.
            let id = self.queues.intern(name);
            self.queues.open(id, self.now);
        }
        if let Some((id, _)) = self.queues.find_queue(name) {
            self.follow_policy(id);
        }
    }

    fn follow_policy(&mut self, id: QueueId) {
        self.queues.follow_policy(id, &self.jobs);
        self.queues.watch_idle(id, self.now);
        self.signal(id);
    }

    /// The map has changed, and is stored when its time comes.
    fn store_policies_soon(&mut self) {
        let due = self.storing_policies.not_later_than(self.storing_policies.last + STORED_EVERY);
        self.work_by(due);
    }

    /// Sets or deletes fields of a schedule, here and in the whole cluster.
    pub(super) fn change_schedule(&mut self, name: &[u8], values: Vec<FieldValue>, out: &mut Effects) {
        let [.., run] = SCHEDULE_FIELDS;
        let has_run = values.iter().all(|(field, _)| **field == *run);
        let rows = self.set_rows(name, values);
        if has_run {
            let due = self.storing_policies.not_later_than(self.now + RUNS_STORED_EVERY);
            self.work_by(due);
        } else {
            self.store_policies_soon();
            self.storing_policies.at_once();
        }
        self.schedule_changed(name);
        self.tell_policies(name, rows, out);
    }

    /// Another node has told something about a schedule.
    fn schedule_was_told(&mut self, name: &[u8]) {
        let due = self.storing_policies.not_later_than(self.now + RUNS_STORED_EVERY);
        self.work_by(due);
        self.schedule_changed(name);
    }

    /// Puts values into this node's map, and returns what the others must hear.
    fn set_rows(&mut self, name: &[u8], values: Vec<FieldValue>) -> Vec<PolicyRow> {
        let stamp = Some(self.queues.policies.next_stamp(self.now, self.nodes.me()));
        let rows =
            values.into_iter().map(|(field, value)| PolicyRow { queue: name.into(), field, value, stamp });
        let rows: Vec<PolicyRow> = rows.collect();
        for row in &rows {
            self.queues.policies.insert(row);
        }
        rows
    }

    /// Stores the map before the reply that follows: nobody is told OK about a change that a restart would forget.
    pub(super) fn store_policies(&mut self, out: &mut Effects) {
        if self.storing_policies.due.is_some() {
            self.nodes.must_be_saved();
            self.save_changed_nodes(out);
        }
    }

    /// PAUSE: replaces the queue's state, or just tells it.
    pub(super) fn pause(
        &mut self,
        name: &[u8],
        change: Option<PauseState>,
        broadcast: bool,
        out: &mut Effects,
    ) -> Reply {
        let Some(state) = change else {
            return Reply::Pause(self.queues.policies.told(name).pause);
        };
        if broadcast {
            // An open queue needs no entry, unless there is one that closes it with others.
            let needs_none =
                state == PauseState::NONE && self.queues.policies.inherited(name).pause == PauseState::NONE;
            let value: Option<Box<[u8]>> = (!needs_none).then(|| state.word().as_bytes().into());
            let field = PolicyField::Pause;
            if !self.queues.policies.has_room(name, &[(field, value.clone().unwrap_or_default())]) {
                return Reply::Refused(Refusal::PoliciesFull);
            }
            self.change_policy(name, vec![(field.name().as_bytes().into(), value)], out);
        } else {
            self.pause_here(name, state);
        }
        self.storing_policies.at_once();
        Reply::Pause(state)
    }

    /// Closes or opens the ways of a queue on this node, whatever the others do, until it is told anew.
    pub(super) fn pause_here(&mut self, name: &[u8], state: PauseState) {
        if self.queues.policies.pause_here(name, state) {
            self.policy_changed(name);
        }
    }

    /// Pauses in the append-only file are of a version that kept them there.
    pub(super) fn restore_pause(&mut self, name: &[u8], state: PauseState) {
        if !self.storing_policies.keeps_pauses {
            self.pause_here(name, state);
        }
    }

    /// Forgets what queues are told. In a cluster the other nodes tell it again.
    pub(super) fn forget_policies(&mut self) {
        if !self.queues.policies.is_empty() {
            self.store_policies_soon();
        }
        self.queues.policies.clear();
        self.tenants = Tenants::default();
        self.load_schedules();
    }

    /// What a file of old said about pauses until here counts no more.
    pub(super) fn forget_restored_pauses(&mut self) {
        if !self.storing_policies.keeps_pauses {
            self.queues.policies.forget_pauses_here();
        }
    }

    /// All that the append-only file holds was taken up.
    pub(super) fn pauses_were_restored(&mut self) {
        if !self.storing_policies.keeps_pauses {
            self.store_policies_soon();
        }
        self.storing_policies.keeps_pauses = true;
    }
}

impl Source {
    /// How QCONF GET says it.
    fn text(self) -> Vec<u8> {
        match self {
            Source::Default => b"default".to_vec(),
            Source::SetFor(name) => [&b"set for "[..], &name].concat(),
            Source::PausedHere(name) => [&b"paused on this node: "[..], &name].concat(),
        }
    }
}
