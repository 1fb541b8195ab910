//! The store's part of ADDJOB … AFTER: which waiting jobs this node owns, and which jobs are watched for their end.
//!
//! A waiting job has the extra `AFTER`, and is in [`Phase::AwaitingJobs`] on all of its holders. To *release* it is
//! to rename that extra, which makes it an ordinary delayed job. `features/after` decides when.

use std::collections::{BTreeMap, BTreeSet};

use super::job::Job;
use super::{Change, JobTable, Phase, Store, Usage};
use crate::engine::runtime::event::Dependency;
use crate::engine::runtime::{Event, JobIndex, QueueId};
use crate::types::extras::{AFTER, ENDED, MEMBERS, ORIGINAL_DELAY};
use crate::types::ttl::NO_TTL;
use crate::types::{EndReason, JobId, Millis, NodeIndex, NodeSet, UnixMillis, after};

/// What this node knows about an awaited job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AwaitedState {
    Ended,
    /// The job was cancelled or purged. The same command may be about to remove the jobs that wait for it.
    Removed,
    /// This node holds the job, which has not ended.
    Unfinished,
    Unknown,
}

impl AwaitedState {
    /// Returns the state of a job that has left this node, or has ended here for the reason `why`.
    pub(crate) fn after_end(why: Option<EndReason>) -> AwaitedState {
        match why {
            // DELJOB leaves the replicas of other nodes.
            None | Some(EndReason::Deleted) => AwaitedState::Unknown,
            Some(EndReason::Cancelled | EndReason::Purged) => AwaitedState::Removed,
            Some(_) => AwaitedState::Ended,
        }
    }
}

/// Who watches a job.
#[derive(Clone, Copy, Debug)]
struct Watchers {
    /// Whether a waiting job of this node does.
    is_watched_here: bool,
    /// The other nodes that have asked about the job.
    subscribers: NodeSet,
}

impl Watchers {
    const NONE: Watchers = Watchers { is_watched_here: false, subscribers: NodeSet::EMPTY };
}

#[derive(Debug, Default)]
pub(crate) struct Dependencies {
    /// The waiting jobs that this node owns. A redriven one has the size of its body, as counted in `reserved`.
    owned: BTreeMap<JobIndex, Option<u32>>,
    /// The queue capacity that redriven jobs hold while they wait, so that their release makes no queue overflow.
    reserved: BTreeMap<QueueId, Usage>,
    watched: BTreeMap<JobId, Watchers>,
    /// When the outcomes of awaited jobs are next renewed. `None` if no job here has awaited jobs.
    pub(crate) renewal_at: Option<UnixMillis>,
}

impl Dependencies {
    #[inline(always)]
    pub(super) fn watches_any(&self) -> bool {
        !self.watched.is_empty()
    }

    /// The bytes that count against the memory limit. A tree is about half full.
    pub(crate) fn bytes(&self) -> usize {
        2 * (self.owned.len() * size_of::<(JobIndex, Option<u32>)>()
            + self.watched.len() * size_of::<(JobId, Watchers)>())
    }

    /// Whether a job of this or another node is known to wait for this one.
    pub(super) fn is_watched(&self, id: &JobId) -> bool {
        self.watched.contains_key(id)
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

    /// Asks for an event when a job ends or leaves this node.
    pub(crate) fn watch(&mut self, id: JobId) {
        self.watched.entry(id).or_insert(Watchers::NONE).is_watched_here = true;
    }

    pub(crate) fn unwatch(&mut self, id: &JobId) {
        match self.watched.get_mut(id) {
            Some(watchers) if !watchers.subscribers.is_empty() => watchers.is_watched_here = false,
            _ => _ = self.watched.remove(id),
        }
    }

    /// Like [`Dependencies::watch`], on behalf of another node. The job must be unfinished here. The subscription ends
    /// with that event, so it needs no expiry.
    pub(crate) fn subscribe(&mut self, id: JobId, node: NodeIndex) {
        let watchers = self.watched.entry(id).or_insert(Watchers::NONE);
        watchers.subscribers = watchers.subscribers.union(NodeSet::only(node));
    }
}

impl JobTable {
    /// Finds a job that waits for its awaited jobs, if this node owns it.
    pub(crate) fn find_waiting(&self, id: &JobId) -> Option<JobIndex> {
        self.find(id).filter(|index| is_awaited_here(&self[*index]))
    }
}

impl Store {
    /// Returns what the job's record, its outcome or its tombstone says about its end.
    pub(crate) fn awaited_state(&self, id: &JobId) -> AwaitedState {
        let why = match self.jobs.by_id(id) {
            Some(job) if job.phase != Phase::Ended => return AwaitedState::Unfinished,
            Some(job) => job.end_reason().or(Some(EndReason::Acknowledged)),
            None => {
                let recorded = self.outcomes.get(id).and_then(|outcome| outcome.extras.get(ENDED));
                recorded
                    .and_then(EndReason::from_name)
                    .or_else(|| self.tombstones.removed.reason(id, self.now))
            }
        };
        AwaitedState::after_end(why)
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
            None if self.membership.is_alone || self.awaited_state(id) != AwaitedState::Unknown => Millis(0),
            None => id.longest_ttl().unwrap_or(NO_TTL),
        }
    }

    /// Has the outcomes of an inserted job's awaited jobs renewed, if it has any.
    #[inline(never)]
    pub(super) fn note_awaited(&mut self, index: JobIndex) {
        if self.jobs.extras_at(index).iter().any(|(tag, _)| tag == AFTER || tag == MEMBERS) {
            self.schedule_renewal();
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

    /// Reports a waiting job that is released, ends, or gets another owner. Does nothing for any other job.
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
            self.emit(Event::Dependency(Dependency::NoLongerWaits(job.id)));
        }
    }

    /// Ends a job's wait for its awaited jobs. The caller sets its due time.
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

    /// Reports a watched job that ends for the reason `why`, or whose record is removed if there is none.
    #[inline(never)]
    pub(super) fn report_to_watchers(&mut self, id: JobId, why: Option<EndReason>) {
        let Some(Watchers { is_watched_here, subscribers }) = self.outcomes.dependencies.watched.remove(&id)
        else {
            return;
        };
        if is_watched_here {
            self.outcomes.dependencies.watch(id);
        }
        self.emit(Event::Dependency(Dependency::AwaitedGone { id, why, subscribers }));
    }

    /// Checks the set of owned waiting jobs, and that only unfinished jobs have subscribers.
    pub(super) fn audit_dependencies(&self) -> Result<(), String> {
        let exist: BTreeSet<JobIndex> =
            self.jobs.iter().filter(|(_, job)| is_awaited_here(job)).map(|(index, _)| index).collect();
        if !exist.iter().eq(self.outcomes.dependencies.owned.keys()) {
            return Err(format!(
                "waiting jobs: {:?} listed, {exist:?} exist",
                self.outcomes.dependencies.owned
            ));
        }
        let mut subscribed =
            self.outcomes.dependencies.watched.iter().filter(|(_, by)| !by.subscribers.is_empty());
        match subscribed.find(|(id, _)| self.awaited_state(id) != AwaitedState::Unfinished) {
            Some((id, _)) => Err(format!("job {id} has subscribers, but is not unfinished")),
            None => Ok(()),
        }
    }
}

/// Whether a job waits for its awaited jobs, and this node is the one that checks them.
pub(super) fn is_awaited_here(job: &Job) -> bool {
    job.phase == Phase::AwaitingJobs && job.is_owned()
}
