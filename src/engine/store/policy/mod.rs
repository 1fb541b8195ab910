//! Queue policies: applies changes of the policy map to the queues.
//!
//! Each queue caches its policy, which is resolved when the queue is created and again when the map changes. The
//! default policy is a null pointer.
//!
//! A name that ends in `*` stands for all queues with that prefix, and a sweep updates many such queues in the
//! background. A purge (QPURGE) is stored as a policy too, and covers the jobs that were created up to its time.

pub(crate) mod map;
pub(crate) mod sweep;

use super::Store;
use super::job::Job;
use super::phase::Phase;
use super::queue_table::QueueTable;
use crate::engine::api::PauseState;
use crate::engine::api::policy::purge::is_purge_field;
use crate::engine::runtime::{Event, JobIndex, Lifecycle, QueueId};
use crate::types::{Filter, JobImage, PolicyRow, UnixMillis};
use map::encoded_keys::encoded_name;
use map::parents::partitions_of;
use map::{PolicyMap, QueuePolicy};

impl QueueTable {
    /// Returns the policy of a queue that may not exist. `id` is the result of looking up `name`.
    pub(crate) fn policy_by_name(&self, id: Option<QueueId>, name: &[u8]) -> QueuePolicy {
        id.map_or_else(|| self.policies.policy_of(name), |id| self.policy(id))
    }

    /// [`Store::is_purged`] for a caller that applies the filters itself, and only those from `earliest` on.
    #[inline]
    pub(crate) fn is_purged_by(
        &self,
        job: &Job,
        earliest: UnixMillis,
        passes: impl Fn(&Filter) -> bool,
    ) -> bool {
        if job.queue == QueueId::NONE || job.phase == Phase::Ended {
            return false;
        }
        self.policy(job.queue).has_purged_since(earliest, job.ctime, passes)
    }

    /// Like [`Store::is_purged`], for a job image from another node or from the AOF. `name` is the job's queue, if it
    /// was found.
    #[inline]
    pub(crate) fn is_image_purged(&self, image: &JobImage<'_>, name: Option<QueueId>) -> bool {
        self.policy_by_name(name, &image.queue).has_purged(image.ctime, |filter| filter.admits(&image.extras))
    }

    /// Whether `name` may match more queues than one step can update.
    pub(crate) fn needs_sweep(&self, name: &[u8]) -> bool {
        name.ends_with(b"*") && self.slots() > sweep::SLOTS_WITHOUT_SWEEP
    }

    /// Returns the policy of a queue that may not exist.
    pub(crate) fn policy_named(&self, name: &[u8]) -> QueuePolicy {
        self.policy_by_name(self.find(name), name)
    }
}

impl Store {
    /// Loads the policies that the previous run stored.
    pub(crate) fn load_policies(&mut self, policies: &[PolicyRow]) {
        self.queues.policies = PolicyMap::new(policies);
        self.queues.policies.keep_tombstones_of_running_pauses(self.now);
        policies.iter().for_each(|row| self.follow_tenant(&row.queue));
        // New jobs must be dated after every stored purge, or it would cover them.
        self.creation.date_jobs_after(self.queues.policies.last_purge_within(b""), self.now);
        for name in self.queues.policies.paused_queues() {
            self.show_paused(&name);
        }
    }

    /// Creates a paused queue, so that QSTAT and QSCAN show it.
    fn show_paused(&mut self, name: &[u8]) {
        let id = self.queues.intern(name);
        self.queues.open(id, self.now);
    }

    /// Applies the current policy to the queues that `name` matches.
    pub(crate) fn policy_changed(&mut self, name: &[u8]) {
        self.follow_tenant(name);
        for queue in self.queues.policies.take_relinked_queues() {
            if self.queues.policies.policy_of(&queue).paused_topic().is_some() {
                self.show_paused(&queue);
            }
            if let Some((id, _)) = self.queues.find_queue(&queue) {
                self.follow_policy(id);
            }
        }
        if let Some(end) = self.next_pause_end() {
            self.agenda.work_by(end);
        }
        if !name.ends_with(b"*") && self.queues.policies.policy_of(name).own_pause() != PauseState::NONE {
            self.show_paused(name);
        }
        self.queues.policies.date_moves(self.now);
        let mut names = self.queues.policies.users_of_limit(name);
        names.push(name.into());
        names.extend(Vec::from_iter(names.iter().filter_map(|name| encoded_name(name))));
        for name in &names {
            self.follow_policies(name);
            if self.queues.has_partitions(name) {
                self.follow_policies(&partitions_of(name));
            }
        }
        self.emit(Event::Lifecycle(Lifecycle::PolicyChanged));
    }

    /// Updates the queue of a name, or the queues of a wildcard.
    fn follow_policies(&mut self, name: &[u8]) {
        match name.strip_suffix(b"*") {
            Some(prefix) if self.queues.needs_sweep(name) => {
                self.queues.begin_sweep(&mut self.agenda, prefix, self.now)
            }
            _ => self.queues.matching(name).into_iter().for_each(|id| self.follow_policy(id)),
        }
    }

    /// Emits an event for each purge among `rows`, which were just set on this or another node.
    pub(crate) fn note_purges(&mut self, rows: &[PolicyRow]) {
        for row in rows.iter().filter(|row| is_purge_field(&row.field) && row.value.is_some()) {
            self.creation.date_jobs_after(self.queues.policies.policy_of(&row.queue).last_purge(), self.now);
            self.emit(Event::Purged(row.queue.clone()));
        }
    }

    /// Updates a queue's cached policy, and has its idleness and its waiting clients checked again.
    fn follow_policy(&mut self, id: QueueId) {
        self.take_policy(id);
        self.queues.watch_idle(id, self.now);
        if self.queues.queue(id).is_some_and(|queue| queue.limiter().is_some()) {
            // The queue may have a request for permits, even without a worker.
            self.agenda.mark_ready(id);
        }
        self.signal(id);
    }

    /// Whether an unfinished job is covered by a purge of its queue.
    pub(crate) fn is_purged(&self, job: &Job) -> bool {
        self.queues.is_purged_by(job, UnixMillis(0), |filter| filter.admits(self.jobs.extras(job)))
    }

    pub(crate) fn clear_policies(&mut self) {
        self.queues.policies.clear();
        (self.tenants, self.queues.ledger) = Default::default();
        self.remove_allowances();
    }

    /// Whether a pass over the queues or the outcomes has yet to apply a change of the policies.
    pub(crate) fn is_applying_policies(&self) -> bool {
        self.queues.sweep.is_some() || self.outcomes.are_being_purged()
    }

    /// The memory that purges may take until they are dropped. The tombstones of deleted values may take a quarter of
    /// it. It is small if there are tenants, because both count against their quotas.
    fn allowance_for_past_changes(&self) -> usize {
        let most = if self.tenants.exist() { 512 << 10 } else { 64 << 20 };
        let limit = if self.memory.limit == 0 { u64::MAX } else { self.memory.limit };
        (limit / 16).clamp(128 << 10, most) as usize
    }

    /// With more purges than this, QPURGE waits until some are dropped.
    pub(crate) fn max_stored_purges(&self) -> usize {
        self.allowance_for_past_changes() / PolicyMap::heap_bytes_for(map::VALUE_BYTES)
    }

    /// The size of the tombstones beyond which the nodes agree to drop the older ones. A tombstone that is the last
    /// row of its name takes about sixteen times its size in memory.
    pub(crate) fn tombstone_threshold(&self) -> usize {
        self.allowance_for_past_changes() / 4 / 16
    }

    #[inline]
    pub(crate) fn policy_of(&self, job: JobIndex) -> QueuePolicy {
        self.queues.policy(self.jobs[job].queue)
    }
}
