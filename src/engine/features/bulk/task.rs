//! One node's part of ENQUEUE IN or CANCEL IN: scans its jobs in batches, and acts on the matches. `by_state.rs` defines
//! the terms.
//!
//! A node acts only on the jobs that it is responsible for, so a scan misses a job that changes its owner meanwhile. With
//! `STATE any`, a node therefore scans until no replica of a matching job is left. If these *leftovers* stop ending, it
//! cancels them itself.

use super::by_state::{BulkResult, Omission};
use super::error_group::GroupSearch;
use super::moving::{self, MOST_IN_TRANSIT};
use crate::engine::api::request::Order;
use crate::engine::api::spill::Purpose;
use crate::engine::api::{Effects, Refusal};
use crate::engine::features::batches;
use crate::engine::features::query::matcher::JobMatcher;
use crate::engine::local::Local;
use crate::engine::replication::adding::placement::replica_bytes;
use crate::engine::replication::ends::responsibility::acts_for_holders;
use crate::engine::replication::{Replicator, handoff};
use crate::engine::runtime::Bulk;
use crate::engine::store::derived::dead_letter_source;
use crate::engine::store::{BodyReads, Cause, Job, JobScan, Phase};
use crate::types::search::Search;
use crate::types::{Ctime, JobId, JobImage, Millis, NodeId, UnixMillis};

/// The most jobs in one batch.
const MOST_AT_ONCE: usize = 200;
/// How many job slots one batch scans in a text search.
const SLOTS_SEARCHED: usize = 2048;
/// The time between two batches, in which clients and other messages are served.
pub(super) const PAUSE: Millis = Millis(1);
/// After this time, a batch that waits for spilled bodies requests them again.
const READ_TIMEOUT: Millis = Millis(10_000);
/// The time between two scans for leftovers, in which their ends arrive.
const RESCAN_PAUSE: Millis = Millis(10);
/// When no leftover has ended for so long, the first holder of each cancels it, and after twice this time every holder.
const PATIENCE: Millis = Millis(300);

/// The matching jobs that a scan has left to other nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leftovers {
    /// The latest creation time among them. Later scans skip newer jobs, so that producers cannot keep the task running.
    created_until: Ctime,
    /// How many this scan has found, and how many the last one.
    found: u64,
    earlier: u64,
    /// When a scan last found fewer than the one before.
    progress_at: UnixMillis,
}

impl Leftovers {
    pub(super) const NONE: Leftovers =
        Leftovers { created_until: Ctime(0), found: 0, earlier: u64::MAX, progress_at: UnixMillis::NEVER };

    /// Whether this node is to cancel a job now. Counts a match that it leaves.
    fn is_due(&mut self, local: &Local, matcher: &JobMatcher<'_>, job: &Job) -> bool {
        if job.phase == Phase::Ended || !matcher.matches_in_any_state(local, job) {
            return false;
        }
        let is_overdue = match local.store.now.since(self.progress_at) {
            idle if idle < PATIENCE => false,
            idle => idle.0 >= 2 * PATIENCE.0 || acts_for_holders(local, job, local.nodes.query_recipients()),
        };
        let is_due = is_overdue || matcher.is_responsible(local, job);
        if !is_due {
            (self.found, self.created_until) = (self.found + 1, self.created_until.max(job.ctime));
        }
        is_due
    }

    /// Ends a scan, and returns whether it has found leftovers.
    fn end_scan(&mut self, now: UnixMillis) -> bool {
        if self.found < self.earlier {
            self.progress_at = now;
        }
        self.earlier = std::mem::take(&mut self.found);
        self.earlier > 0
    }
}

/// This node's part of one operation.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) order: Order,
    pub(super) search: Search,
    /// Runs before `scan`, and replaces the search's error by the pattern of its group.
    pub(super) group_search: Option<Box<GroupSearch>>,
    pub(super) scan: JobScan,
    /// Only with `STATE any`.
    pub(super) leftovers: Option<Leftovers>,
    /// Jobs created after this time are skipped, so that a redriven job that fails again is not redriven again.
    pub(super) created_until: Ctime,
    /// The redriven dead letters whose holders may not have confirmed the hand-off yet.
    pub(super) in_transit: Vec<JobId>,
    pub(super) done: BulkResult,
    pub(super) began: UnixMillis,
    pub(super) next_at: UnixMillis,
    /// The node that gets the count, and its request ID.
    pub(super) asked_by: NodeId,
    pub(super) request: u64,
}

impl Task {
    /// Continues the search for the failure group, and returns whether the group is known.
    fn find_error_group(&mut self, local: &Local) -> bool {
        if let Some(pattern) = self.group_search.as_mut().and_then(|group| group.advance(local, &self.search))
        {
            (self.search.criteria.error, self.group_search) = (pattern, None);
        }
        self.group_search.is_none()
    }

    /// Begins another scan if the last one has ended, and has left jobs to other nodes.
    fn repeat_for_leftovers(&mut self, now: UnixMillis) {
        let Some(leftovers) = self.leftovers.as_mut().filter(|_| !self.scan.is_running()) else { return };
        if leftovers.end_scan(now) {
            (self.scan, self.next_at) = (JobScan::START, now + RESCAN_PAUSE);
            self.created_until = leftovers.created_until;
        }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Task>() + self.search.queue.as_deref().map_or(0, <[u8]>::len) + self.search.criteria.len()
    }
}

/// Finds a task's next jobs, and enqueues or cancels them. `reads` has the spilled bodies that were read for this
/// batch.
pub(super) fn run_batch(
    local: &mut Local,
    replicator: &mut Replicator,
    task: &mut Task,
    reads: &BodyReads,
    out: &mut Effects,
) {
    let mut free = if local.nodes.is_alone() { u64::MAX } else { local.rt.windows.free(Bulk::ByState) };
    if free == 0 {
        task.next_at = task.next_at.min(local.store.now);
        return;
    }
    task.next_at = local.store.now + PAUSE;
    task.in_transit.retain(|id| handoff::is_in_transit(local, id));
    if task.in_transit.len() >= MOST_IN_TRANSIT || !task.find_error_group(local) {
        return;
    }
    // A text search scans a fixed number of slots, so that its retry after reading bodies scans no further than the
    // first attempt.
    let slots =
        if task.search.criteria.is_empty() { local.store.agenda.scan_slots.take() } else { SLOTS_SEARCHED };
    let (matcher, mut scan, mut leftovers) =
        (JobMatcher::new(local, &task.search, reads), task.scan, task.leftovers);
    let mut is_wanted = |job: &Job| {
        job.ctime <= task.created_until
            && !(job.is_held() && handoff::is_replaced(&local.store, &job.id))
            && !local.store.is_purged(job)
            && match &mut leftovers {
                Some(leftovers) => leftovers.is_due(local, &matcher, job),
                None => matcher.sort_time_if_match(local, job).is_some(),
            }
    };
    let (mut found, is_redrive) = (Vec::new(), task.search.dead && matches!(task.order, Order::Queue));
    if let Some(id) = task.search.criteria.job_id() {
        // One job is looked up directly. The default scan is a finished one.
        scan = JobScan::default();
        // Also try the derived IDs, because a worker's log shows the ID from before the job became a dead letter.
        let ids = [id].into_iter().chain(task.search.dead.then(|| id.later_ids()).into_iter().flatten());
        found.extend(
            ids.filter_map(|id| local.store.jobs.find(&id))
                .find(|index| is_wanted(&local.store.jobs[*index])),
        );
    } else if !task.search.criteria.ids.is_empty() {
        scan = JobScan::default();
        let known = task.search.criteria.ids.iter().filter_map(|id| local.store.jobs.find(id));
        found.extend(known.filter(|index| is_wanted(&local.store.jobs[*index])));
    } else {
        scan.visit_selected(&local.store.jobs, slots, task.search.dead, |index, job| {
            if is_wanted(job) {
                found.push(index);
                free = free.saturating_sub(if is_redrive { replica_bytes(&local.store, index) } else { 0 });
            }
            found.len() < MOST_AT_ONCE && free > 0 && !matcher.is_exhausted()
        });
    }
    // If bodies have to be read first, discard this attempt. `resume_bulk` repeats it from the same position.
    if reads.fetch_missing(|| Purpose::Bulk { asked_by: task.asked_by, request: task.request }, out) {
        task.next_at = local.store.now + READ_TIMEOUT;
        return;
    }
    (task.scan, task.leftovers) = (scan, leftovers);
    task.repeat_for_leftovers(local.store.now);
    let ids = found.iter().map(|index| local.store.jobs[*index].id).collect();
    if reads.has_failed() {
        task.done.omission = Some(Omission::Unreadable);
    }
    apply(local, replicator, task, ids, out);
}

/// Enqueues or cancels the jobs of one batch.
fn apply(
    local: &mut Local,
    replicator: &mut Replicator,
    task: &mut Task,
    ids: Vec<JobId>,
    out: &mut Effects,
) {
    // Each job costs at least a message about its new state.
    local.rt.windows.count(Bulk::ByState, (ids.len() * JobImage::MIN_LEN) as u64);
    match task.order {
        Order::End if ids.is_empty() => {}
        Order::End => task.done.jobs += replicator.cancel(local, &ids, out) as u64,
        Order::Queue => {
            for id in &ids {
                match queue_now(local, replicator, id, task.search.dead, out) {
                    Ok(is_queued) => task.done.jobs += u64::from(is_queued),
                    Err(_) => task.done.omission = Some(Omission::Refused),
                }
            }
            if task.search.dead {
                task.in_transit.extend(ids.into_iter().filter(|id| handoff::is_in_transit(local, id)));
            }
        }
    }
}

/// Enqueues a job, or redrives it if `is_letter`. Returns false if the job is not eligible, and an error if a dead
/// letter's source queue refuses it.
fn queue_now(
    local: &mut Local,
    replicator: &mut Replicator,
    id: &JobId,
    is_letter: bool,
    out: &mut Effects,
) -> Result<bool, Refusal> {
    let Some(index) = local.store.jobs.find(id) else { return Ok(false) };
    // Only the owner may queue a job, so take it over first. A job that awaits its commit or its fan-out is not
    // taken.
    if !local.store.jobs[index].is_owned()
        && !matches!(local.store.jobs[index].phase, Phase::Prepared | Phase::AwaitingFanOut)
        && !replicator.seize(local, index)
    {
        return Ok(false);
    }
    Ok(match local.store.jobs[index].phase {
        Phase::Queued if is_letter => {
            let source_queue = dead_letter_source(local.store.jobs.extras_at(index)).map(<[u8]>::to_vec);
            source_queue
                .map(|to| moving::move_in_bulk(local, replicator, index, &to, Bulk::ByState, out))
                .transpose()?
                .is_some()
        }
        Phase::Delayed
        | Phase::BackingOff
        | Phase::Suspended
        | Phase::Leased
        | Phase::Standby
        | Phase::AwaitingFanOut => !is_letter && local.store.queue(index, Cause::Command),
        Phase::AwaitingJobs => batches::enqueue(&mut local.store, index),
        // A prepared job is committed only by an ENQUEUE that names its ID.
        Phase::Prepared => false,
        Phase::Queued | Phase::Replicating | Phase::HandingOff | Phase::Ended => false,
    })
}
