//! Queue policies: applying a change to the queues, and storing the map with the node table.
//!
//! A queue holds the policy that applies to it, resolved when the queue is created and again when the map changes. A queue
//! without any holds an empty pointer.

pub(crate) mod map;
pub(crate) mod sweep;
pub(crate) mod users;

use super::Store;
use super::job::Job;
use super::phase::Phase;
use super::tenants::Tenants;
use crate::bus::{Features, NodesConf};
use crate::engine::api::effect::{Effect, Effects};
use crate::engine::api::policy::purge::is_of_purge;
use crate::engine::api::request::PauseState;
use crate::engine::runtime::event::{Event, Lifecycle};
use crate::engine::runtime::handles::QueueId;
use crate::types::extras::MAX_TARGETS;
use crate::types::policy::RowRef;
use crate::types::{Filter, JobImage, Millis, PolicyRow, UnixMillis};
use map::{PolicyMap, QueuePolicy, SCHEDULE_FIELDS};
use users::UserRows;

/// How often the map is stored at most, when changes come that nobody waits for.
const STORED_EVERY: Millis = Millis(1000);
/// The same if nothing has changed but the last runs of schedules. After a crash of all nodes their jobs are found by their keys.
const RUNS_STORED_EVERY: Millis = Millis(10_000);
/// So many changed rows are stored at once, whatever the time.
const MOST_UNSAVED: usize = 1000;

/// How often old deletions are looked for.
const TIDY_EVERY: Millis = Millis(3_600_000);

/// When the map is stored, which is done together with the node table.
#[derive(Debug, Default)]
pub(crate) struct Storing {
    last: UnixMillis,
    /// When the changes must be stored, if there are any that are not.
    due: Option<UnixMillis>,
    /// When old deletions are dropped next.
    tidy_at: UnixMillis,
    /// Pauses are stored here. Version 0.1.0 kept them in the append-only file, from where they are taken over once.
    keeps_pauses: bool,
    /// How often the stored rows had to be replaced, because no list of changes described the difference.
    pub(crate) replacements: u64,
}

impl Storing {
    /// When the changes must be stored.
    pub(crate) fn due(&self) -> Option<UnixMillis> {
        self.due
    }

    fn not_later_than(&mut self, at: UnixMillis) -> UnixMillis {
        *self.due.insert(self.due.map_or(at, |due| due.min(at)))
    }

    /// A client is about to hear OK about a change, so a restart must not forget it.
    pub(crate) fn at_once(&mut self) {
        self.due = self.due.map(|_| UnixMillis(0));
    }

    /// All is being stored now.
    pub(crate) fn stored(&mut self, now: UnixMillis) {
        (self.last, self.due) = (now, None);
    }

    pub(crate) fn keeps_pauses(&self) -> bool {
        self.keeps_pauses
    }
}

/// The name of a field and its new value; `None` deletes the field.
pub(crate) type FieldValue = (Box<[u8]>, Option<Box<[u8]>>);

impl Store {
    /// What a queue is told to do. Costs a look at the queue; if the name has jobs but no queue yet, a search.
    pub(crate) fn policy(&self, queue: QueueId) -> QueuePolicy {
        self.queues.policy(queue)
    }

    /// The same for a queue that may not exist; `id` is what was found for its name.
    pub(crate) fn policy_by_name(&self, id: Option<QueueId>, name: &[u8]) -> QueuePolicy {
        id.map_or_else(|| self.queues.policies.told(name), |id| self.queues.policy(id))
    }

    /// The limit on the bindings of one topic. Earlier releases keep theirs: they parse all bindings at each change.
    pub(crate) fn max_binding_bytes(&self) -> usize {
        if self.has_earlier_releases() { 16 * 1024 } else { MAX_TARGETS }
    }

    /// Whether every member can read a job whose lists of bound queues take so many bytes, beside its other extras.
    pub(crate) fn can_all_read_targets(&self, bytes: usize) -> bool {
        bytes <= 180 * 1024 || (bytes <= 3 * MAX_TARGETS && !self.has_earlier_releases())
    }

    fn has_earlier_releases(&self) -> bool {
        !self.nodes.those_known_without(Features::LARGE_POLICIES).is_empty()
    }

    /// Takes up what the last run has stored.
    pub(crate) fn load_policies(&mut self, nodes: &NodesConf) {
        let (users, policies): (Vec<_>, Vec<_>) =
            nodes.policies.iter().cloned().partition(PolicyRow::is_of_user);
        self.users = UserRows::new(users);
        self.queues.policies = PolicyMap::new(&policies);
        policies.iter().for_each(|row| self.follow_tenant(&row.queue));
        self.storing_policies.keeps_pauses = nodes.keeps_pauses;
        self.date_jobs_after(self.queues.policies.last_purge_within(b""));
        for name in self.queues.policies.paused_queues() {
            let id = self.queues.intern(&name);
            self.queues.open(id, self.rt.now);
        }
    }

    /// Sets or deletes fields for a name. Returns what the other nodes must hear.
    pub(crate) fn set_policy(&mut self, name: &[u8], values: Vec<FieldValue>) -> Vec<PolicyRow> {
        let rows = self.set_rows(name, values);
        self.policy_changed(name);
        self.storing_policies.at_once();
        self.note_purges(&rows);
        rows
    }

    /// Whether a deletion is recorded although this node lacks the value: it is joining, and may get the value yet.
    pub(crate) fn deletes_unknown_values(&self, name: &[u8]) -> bool {
        self.rt.is_joining && self.queues.policies.has_room_for(name.len())
    }

    /// Queues that the name stands for do what they are told now.
    pub(crate) fn policy_changed(&mut self, name: &[u8]) {
        self.store_policies_soon();
        self.follow_tenant(name);
        if let Some(end) = self.queues.policies.next_pause_end() {
            self.rt.work_by(end);
        }
        if !name.ends_with(b"*") && self.queues.policies.told(name).pause != PauseState::NONE {
            // So that QSTAT and QSCAN show it.
            let id = self.queues.intern(name);
            self.queues.open(id, self.rt.now);
        }
        match name.strip_suffix(b"*") {
            Some(prefix) if self.needs_sweep(name) => self.begin_sweep(prefix),
            _ => self.queues.matching(name).into_iter().for_each(|id| self.follow_policy(id)),
        }
        self.emit(Event::Lifecycle(Lifecycle::PolicyChanged));
    }

    /// Whether a name may stand for more queues than one step can update.
    pub(crate) fn needs_sweep(&self, name: &[u8]) -> bool {
        name.ends_with(b"*") && self.queues.slots() > sweep::SLOTS_WITHOUT_SWEEP
    }

    /// These values were set, here or elsewhere: reports the purges among them.
    pub(crate) fn note_purges(&mut self, rows: &[PolicyRow]) {
        for row in rows.iter().filter(|row| is_of_purge(&row.field) && row.value.is_some()) {
            self.date_jobs_after(self.queues.policies.told(&row.queue).last_purge());
            self.emit(Event::Purged(row.queue.clone()));
        }
    }

    fn follow_policy(&mut self, id: QueueId) {
        self.take_policy(id);
        self.queues.watch_idle(id, self.rt.now);
        self.signal(id);
    }

    /// The map has changed, and is stored when its time comes.
    fn store_policies_soon(&mut self) {
        self.store_policies_by(self.storing_policies.last + STORED_EVERY);
    }

    pub(crate) fn store_policies_by(&mut self, at: UnixMillis) {
        let has_many = self.queues.policies.unsaved_rows() >= MOST_UNSAVED;
        let due = self.storing_policies.not_later_than(if has_many { self.rt.now } else { at });
        self.rt.work_by(due);
    }

    /// Sets or deletes fields of a schedule. Returns what the other nodes must hear.
    pub(crate) fn set_schedule(&mut self, name: &[u8], values: Vec<FieldValue>) -> Vec<PolicyRow> {
        let [.., run] = SCHEDULE_FIELDS;
        let has_run = values.iter().all(|(field, _)| **field == *run);
        let rows = self.set_rows(name, values);
        if has_run {
            self.store_policies_by(self.rt.now + RUNS_STORED_EVERY);
        } else {
            self.store_policies_soon();
            self.storing_policies.at_once();
        }
        rows
    }

    /// Another node has told something about a schedule.
    pub(crate) fn schedule_was_told(&mut self, name: &[u8]) {
        self.store_policies_by(self.rt.now + RUNS_STORED_EVERY);
        self.emit(Event::ScheduleChanged(name.into()));
    }

    /// Puts values into this node's map.
    fn set_rows(&mut self, name: &[u8], values: Vec<FieldValue>) -> Vec<PolicyRow> {
        let stamp = Some(self.queues.policies.next_stamp(self.rt.now, self.nodes.me()));
        let rows =
            values.into_iter().map(|(field, value)| PolicyRow { queue: name.into(), field, value, stamp });
        let rows: Vec<PolicyRow> = rows.collect();
        for row in &rows {
            self.queues.policies.insert(row);
        }
        rows
    }

    /// Stores the map before the reply that follows: nobody is told OK about a change that a restart would forget.
    pub(crate) fn store_policies(&mut self, out: &mut Effects) {
        if self.storing_policies.due.is_some() {
            self.save_nodes(out);
        }
    }

    /// Closes or opens the ways of a queue on this node, whatever the others do, until it is told anew.
    pub(crate) fn pause_here(&mut self, name: &[u8], state: PauseState) {
        if self.queues.policies.pause_here(name, state) {
            self.policy_changed(name);
        }
    }

    /// Resumes queues whose timed pauses are over. A wildcard may stand for many queues, so it ends the round.
    pub(super) fn end_timed_pauses(&mut self) {
        const MOST_AT_ONCE: usize = 64;
        for _ in 0..MOST_AT_ONCE {
            let Some(name) = self.queues.policies.end_due_pause(self.rt.now) else { return };
            self.policy_changed(&name);
            if name.ends_with(b"*") {
                return;
            }
        }
    }

    /// Pauses in the append-only file are of a version that kept them there.
    pub(crate) fn restore_pause(&mut self, name: &[u8], state: PauseState) {
        if !self.storing_policies.keeps_pauses {
            self.pause_here(name, state);
        }
    }

    /// Forgets what queues are told. In a cluster the other nodes tell it again.
    pub(crate) fn forget_policies(&mut self) {
        if !self.queues.policies.is_empty() {
            self.store_policies_soon();
        }
        self.queues.policies.clear();
        (self.tenants, self.queues.ledger) = (Tenants::default(), Default::default());
    }

    /// What a file of old said about pauses until here counts no more.
    pub(crate) fn forget_restored_pauses(&mut self) {
        if !self.storing_policies.keeps_pauses {
            self.queues.policies.forget_pauses_here();
        }
    }

    /// All that the append-only file holds was taken up.
    pub(crate) fn pauses_were_restored(&mut self) {
        if !self.storing_policies.keeps_pauses {
            self.queues.policies.mark_all_unsaved();
            self.store_policies_soon();
        }
        self.storing_policies.keeps_pauses = true;
    }

    /// Whether the queue was purged after the job was created, and the job still is to be delivered.
    pub(crate) fn is_purged(&self, job: &Job) -> bool {
        self.is_purged_by(job, |filter| filter.admits(self.jobs.extras(job)))
    }

    /// The same for a caller that applies the filters itself.
    #[inline]
    pub(crate) fn is_purged_by(&self, job: &Job, passes: impl Fn(&Filter) -> bool) -> bool {
        if job.queue == QueueId::NONE || job.phase == Phase::Ended {
            return false;
        }
        self.policy(job.queue).has_purged(job.ctime, passes)
    }

    /// The same for a job that comes from another node or from the file. `name` is that of its queue, if it was found.
    #[inline]
    pub(crate) fn is_image_purged(&self, image: &JobImage<'_>, name: Option<QueueId>) -> bool {
        self.policy_by_name(name, &image.queue).has_purged(image.ctime, |filter| filter.admits(&image.extras))
    }

    /// Background work has made these effects. If they store the map, what has changed since waits for the next millisecond.
    #[inline]
    pub(crate) fn defer_second_save(&mut self, effects: &[Effect]) {
        if self.storing_policies.due.is_some_and(|due| due <= self.rt.now)
            && effects.iter().any(|effect| matches!(effect, Effect::SaveNodes(_)))
        {
            let due = *self.storing_policies.due.insert(self.rt.now + Millis(1));
            self.rt.work_by(due);
        }
    }

    /// Has the node table, with the policies of queues in it, stored if it changed since it was stored last.
    #[inline]
    pub(crate) fn save_changed_nodes(&mut self, out: &mut Effects) {
        if self.nodes.is_unsaved() || self.storing_policies.due().is_some_and(|due| due <= self.rt.now) {
            self.save_nodes(out);
        }
    }

    /// The same whether or not it has changed.
    #[cold]
    pub(crate) fn save_nodes(&mut self, out: &mut Effects) {
        self.storing_policies.stored(self.rt.now);
        self.rt.effort.add_save();
        let changes = self.queues.policies.take_unsaved().zip(self.users.take_unsaved());
        let changes = changes.filter(|_| out.appends_policies()).map(|(mut policies, users)| {
            policies.extend(users);
            policies
        });
        let conf = match changes {
            Some(policies) if !self.nodes.is_unsaved() => NodesConf { policies, ..NodesConf::default() },
            changes => {
                self.nodes.saved();
                self.queues.policies.drop_old_deletions(self.rt.now);
                match changes {
                    Some(policies) => NodesConf { policies, ..self.node_table() },
                    None => {
                        self.storing_policies.replacements += 1;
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
        let keeps_pauses = self.storing_policies.keeps_pauses();
        NodesConf { keeps_pauses, ..self.nodes.nodes_conf(&self.rt.settings, self.rt.now) }
    }

    pub(crate) fn policy_rows(&self) -> impl Iterator<Item = RowRef<'_>> {
        self.queues.policies.rows().chain(self.users.rows())
    }

    /// The node table as CLUSTER NODES shows it.
    pub(crate) fn nodes_shown(&self) -> NodesConf {
        self.nodes.nodes_shown(&self.rt.settings)
    }

    /// Drops the deletions that every node has heard of by now, at most once an hour.
    pub(crate) fn tidy_policies(&mut self) {
        if self.storing_policies.tidy_at <= self.rt.now {
            self.queues.policies.drop_old_deletions(self.rt.now);
            self.storing_policies.tidy_at = self.rt.now + TIDY_EVERY;
        }
    }
}
