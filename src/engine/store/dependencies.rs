//! The store's part of ADDJOB … AFTER and of WAITJOB: which jobs with members this node holds, and which jobs are watched for their end.
//!
//! A waiting job has the extra `AFTER`, and is in [`Phase::AwaitingJobs`] on all of its holders. To *release* it is
//! to rename that extra, which makes it an ordinary delayed job. `features/batches` decides when.

use std::collections::{BTreeMap, BTreeSet};

use super::job::Job;
use super::{Change, Due, JobTable, Phase, Store, Usage};
use crate::engine::runtime::event::Dependency;
use crate::engine::runtime::{Event, JobIndex, QueueId};
use crate::types::extras::{AFTER, BATCH_COUNTS, BATCH_FAILURE, MEMBERS, ORIGINAL_DELAY};
use crate::types::ttl::NO_TTL;
use crate::types::{EndReason, Extras, JobId, Millis, NodeIndex, NodeSet, after};

/// Who watches a job.
#[derive(Clone, Copy, Debug, Default)]
struct Watchers {
    /// How many clients and batches of this node do.
    users: u32,
    subscribers: Subscribers,
}

/// The other nodes that have asked about a job.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Subscribers {
    pub(crate) nodes: NodeSet,
    /// Whether the job is the member of a batch at one of them.
    pub(crate) has_batch: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Dependencies {
    /// The unfinished jobs that have members.
    held: BTreeSet<JobIndex>,
    /// Those of them that wait, and that this node owns. A redriven one has the size of its body, as counted in `reserved`.
    owned: BTreeMap<JobIndex, Option<u32>>,
    /// The queue capacity that redriven jobs hold while they wait, so that their release makes no queue overflow.
    reserved: BTreeMap<QueueId, Usage>,
    watched: BTreeMap<JobId, Watchers>,
    /// The jobs whose outcomes the batches of this node need, and how many do (`outcomes/holds.rs`).
    pub(super) pins: BTreeMap<JobId, u32>,
    /// The latest job whose needed result was stored beyond the memory limit (`outcomes/eviction.rs`).
    pub(super) last_in_excess: Option<JobId>,
    /// Whether batches have yet to pin some of their members.
    pub(crate) lacks_pins: bool,
    /// Whether the AOF is being loaded. Its records change jobs without events, so no job may be watched yet.
    pub(crate) is_loading: bool,
}

impl Dependencies {
    #[inline(always)]
    pub(super) fn watches_any(&self) -> bool {
        !self.watched.is_empty()
    }

    #[inline(always)]
    pub(super) fn has_jobs_with_members(&self) -> bool {
        !self.held.is_empty()
    }

    /// The bytes that count against the memory limit. A tree is about half full.
    pub(crate) fn bytes(&self) -> usize {
        2 * (self.held.len() * size_of::<JobIndex>()
            + self.owned.len() * size_of::<(JobIndex, Option<u32>)>()
            + self.watched.len() * size_of::<(JobId, Watchers)>()
            + self.pins.len() * size_of::<(JobId, u32)>())
    }

    /// Whether a client or a job, of this or another node, waits for this job. It then leaves an outcome even without KEEP.
    #[inline]
    pub(crate) fn is_watched(&self, id: &JobId) -> bool {
        self.watches_any() && self.watched.contains_key(id)
    }

    /// Whether a batch of this or another node needs the job's outcome.
    pub(super) fn is_needed(&self, id: &JobId) -> bool {
        self.pins.contains_key(id) || self.watched.get(id).is_some_and(|by| by.subscribers.has_batch)
    }

    pub(crate) fn reserved_in(&self, queue: QueueId) -> Usage {
        self.reserved.get(&queue).copied().unwrap_or_default()
    }

    fn release_capacity(&mut self, queue: QueueId, body: u32) {
        match self.reserved_in(queue) {
            Usage { jobs: jobs @ 2.., bytes } => {
                self.reserved.insert(queue, Usage { jobs: jobs - 1, bytes: bytes - u64::from(body) })
            }
            _ => self.reserved.remove(&queue),
        };
    }

    /// Asks for an event whenever a job ends, leaves this node or gets an outcome, until [`Store::unwatch`].
    pub(crate) fn watch(&mut self, id: JobId) {
        self.watched.entry(id).or_default().users += 1;
    }

    /// Like [`Dependencies::watch`], on behalf of other nodes. The job must be unfinished here. The subscription ends with the
    /// first event, so it needs no expiry.
    pub(crate) fn subscribe(&mut self, id: JobId, more: Subscribers) {
        let known = &mut self.watched.entry(id).or_default().subscribers;
        *known = Subscribers {
            nodes: known.nodes.union(more.nodes),
            has_batch: known.has_batch || more.has_batch,
        };
    }

    /// Ends the subscriptions to a job, and returns them.
    pub(crate) fn take_subscribers(&mut self, id: &JobId) -> Subscribers {
        match self.watched.get_mut(id) {
            Some(watchers) if watchers.users > 0 => std::mem::take(&mut watchers.subscribers),
            _ => self.watched.remove(id).unwrap_or_default().subscribers,
        }
    }
}

impl Subscribers {
    pub(crate) fn only(node: NodeIndex) -> Subscribers {
        Subscribers { nodes: NodeSet::only(node), has_batch: false }
    }
}

impl JobTable {
    /// Finds a job that waits for its members, if this node owns it.
    pub(crate) fn find_waiting(&self, id: &JobId) -> Option<JobIndex> {
        self.find(id).filter(|index| is_awaited_here(&self[*index]))
    }
}

impl Store {
    /// Undoes one [`Dependencies::watch`], and returns whether that was the last. A delivered at-most-once job can then be
    /// evicted again.
    pub(crate) fn unwatch(&mut self, id: &JobId) -> bool {
        let watched = &mut self.outcomes.dependencies.watched;
        let Some(watchers) = watched.get_mut(id) else { return true };
        watchers.users -= 1;
        let is_last = watchers.users == 0;
        if is_last && watchers.subscribers.nodes.is_empty() {
            watched.remove(id);
            if let Some(index) = self.jobs.find_live(id).filter(|_| !id.is_at_least_once()) {
                self.list_job(index);
            }
        }
        is_last
    }

    /// Reports that a job has ended, has left this node or has got an outcome, if anybody watches it.
    #[inline]
    pub(crate) fn report_to_watchers(&mut self, id: JobId) {
        if self.outcomes.dependencies.is_watched(&id) {
            self.emit(Event::Dependency(Dependency::Changed(id)));
        }
    }

    /// Returns the job that continues the work of an ended job, if its outcome is here and names one.
    pub(crate) fn successor_after(&self, id: &JobId) -> Option<JobId> {
        after::successor_in(&self.outcomes.get(id)?.extras)
    }

    /// Returns how much longer a job can live. If it may be on another node, that is the TTL in its ID, where 45 days
    /// or more count as none.
    pub(crate) fn longest_time_left(&self, id: &JobId) -> Millis {
        match self.jobs.find_live(id) {
            Some(index) => self.jobs[index].expires_at().since(self.now),
            None if self.membership.is_alone || self.remembers(id) => Millis(0),
            None => id.longest_ttl().unwrap_or(NO_TTL),
        }
    }

    /// Reports an inserted job that has members. Does nothing for any other job.
    #[inline(never)]
    pub(super) fn note_members(&mut self, index: JobIndex) {
        if self.jobs.extras_at(index).iter().any(|(tag, _)| tag == AFTER || tag == MEMBERS) {
            self.outcomes.dependencies.held.insert(index);
            self.emit(Event::Dependency(Dependency::Held(self.jobs[index].id)));
        }
    }

    /// Reports a job with members that ends for the reason `why`, or else leaves this node. Does nothing for any other job.
    #[inline]
    pub(super) fn forget_members(&mut self, index: JobIndex, why: Option<EndReason>) {
        if self.outcomes.dependencies.has_jobs_with_members()
            && self.outcomes.dependencies.held.remove(&index)
        {
            self.emit(Event::Dependency(Dependency::NoLongerHeld(self.jobs[index].id, why)));
        }
    }

    /// Reports a waiting job that this node has come to own. Does nothing for any other job.
    pub(super) fn begin_awaiting(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        let Dependencies { owned, reserved, .. } = &mut self.outcomes.dependencies;
        if is_awaited_here(job) && !owned.contains_key(&index) {
            let is_redriven = after::is_redriven(self.jobs.extras(job));
            owned.insert(index, is_redriven.then(|| job.body().len() as u32));
            if is_redriven {
                reserved.entry(job.queue).or_default().add(job);
            }
            self.statistics.delayed.add(job.queue);
            self.emit(Event::Dependency(Dependency::Waits(job.id)));
        }
    }

    /// Stops counting a waiting job that is released, ends, or gets another owner. Does nothing for any other job.
    #[inline]
    pub(super) fn stop_awaiting(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        if job.phase == Phase::AwaitingJobs
            && let Some(reserved) = self.outcomes.dependencies.owned.remove(&index)
        {
            if let Some(body) = reserved {
                self.outcomes.dependencies.release_capacity(job.queue, body);
            }
            self.statistics.delayed.remove(job.queue);
        }
    }

    /// Commits a prepared job that has members, and goes on to wait for them.
    pub(crate) fn commit_and_await(&mut self, index: JobIndex) {
        self.commit(index);
        if self.jobs[index].is_owned() {
            self.set_due(index, Due::In(self.delay_left(index)));
            self.begin_awaiting(index);
        }
    }

    /// Returns what is left of the delay of a prepared or waiting job.
    pub(crate) fn delay_left(&self, index: JobIndex) -> Millis {
        let delay = Millis(self.jobs.extras_at(index).number(ORIGINAL_DELAY).unwrap_or(0));
        Millis(delay.0.saturating_sub(self.now.since(self.jobs[index].ctime.millis()).0))
    }

    /// Stores in a job what its owner has concluded from the ends of its members, if `conclusions` has any of that.
    pub(crate) fn adopt_conclusions(&mut self, index: JobIndex, conclusions: &Extras<'_>) {
        for (tag, value) in conclusions.iter().filter(|(tag, _)| [BATCH_COUNTS, BATCH_FAILURE].contains(tag))
        {
            if self.jobs.extras_at(index).get(tag) != Some(value) {
                self.change_extras(index, |jobs| jobs.set_extra(index, tag, value));
                self.journal.mark_changed(index, Change::New);
            }
        }
    }

    /// Ends a job's wait for its members. The caller sets its due time.
    pub(crate) fn release_from_wait(&mut self, index: JobIndex) {
        self.stop_awaiting(index);
        let mut extras = self.jobs.extras_at(index).clone();
        after::end_wait(&mut extras);
        // The wait counts as a delay, and so neither as time in the queue nor towards `working-limit`.
        let waited = self.now.since(self.jobs[index].ctime.millis());
        extras.set(ORIGINAL_DELAY, &waited.max(self.jobs.first_delay(index)).0.to_le_bytes());
        self.set_phase(index, Phase::at_rest(&extras));
        self.change_extras(index, |jobs| jobs.set_extras(index, extras));
        self.journal.mark_changed(index, Change::New);
    }

    /// Checks the set of owned waiting jobs, and that only unfinished jobs have subscribers.
    pub(super) fn audit_dependencies(&self) -> Result<(), String> {
        let Dependencies { owned, watched, .. } = &self.outcomes.dependencies;
        let exist: BTreeSet<JobIndex> =
            self.jobs.iter().filter(|(_, job)| is_awaited_here(job)).map(|(index, _)| index).collect();
        if !exist.iter().eq(owned.keys()) {
            return Err(format!("waiting jobs: {owned:?} listed, {exist:?} exist"));
        }
        let mut subscribed = watched.iter().filter(|(_, by)| !by.subscribers.nodes.is_empty());
        match subscribed.find(|(id, _)| self.jobs.find_live(id).is_none()) {
            Some((id, _)) => Err(format!("job {id} has subscribers, but is not unfinished")),
            None => Ok(()),
        }
    }
}

/// Whether a job waits for its members, and this node is the one that releases it.
pub(super) fn is_awaited_here(job: &Job) -> bool {
    job.phase == Phase::AwaitingJobs && job.is_owned()
}
