//! Replaces missing replicas. The owner schedules each job that has too few confirmed replicas, and sends it to other
//! nodes until it has enough.
//!
//! A job stays scheduled only while some node could take a replica. When a node returns or fails, `resync.rs` checks
//! all jobs again.
//!
//! Only confirmed replicas on the `counted_holders` count, which are the nodes that are neither suspected nor failed.
//! The *transfer window* limits the bytes of the replicas in transit.
//!
//! # Reading order
//!
//! 1. This file sends the missing replicas, and `pace.rs` limits how fast.
//! 2. `resync.rs` finds the jobs that need them after a change to another node.
//! 3. `recovery.rs`, `unreadable.rs` and `corrupt.rs` get back what this node has lost on its disk.
//! 4. `shortage_scan.rs` counts the jobs that lack replicas. `verification.rs` and `bootstrap.rs` ask the members
//!    whether any do.

pub(crate) mod bootstrap;
pub(crate) mod corrupt;
pub(crate) mod pace;
pub(crate) mod recovery;
pub(super) mod resync;
pub(crate) mod shortage_scan;
pub(crate) mod unreadable;
mod verification;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::Replicator;
use super::adding::placement::replica_bytes;
use super::adding::replica_sender;
use super::ends::responsibility::is_first_of;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::{Bulk, Event, JobIndex};
use crate::engine::store::{Job, Phase, Store, Todo};
use crate::engine::timeouts::VERIFY_AFTER;
use crate::types::{ExpBackoff, JobId, Millis, NodeSet, UnixMillis};
use pace::Pace;

/// The delay before the first attempt, since a confirmation may be on its way.
const FIRST_ATTEMPT_DELAY: Millis = Millis(100);
/// The delay between attempts.
const RETRY_BACKOFF: ExpBackoff = ExpBackoff::new(Millis(2000), Millis(30_000));
/// A job that expires within this time is not repaired.
const MIN_REMAINING_TTL: Millis = Millis(1000);

/// How long repair pauses while the transfer window is full, or the reads of spilled bodies are behind.
const BUSY_PAUSE: Millis = Millis(10);
/// The most scheduled jobs that one step checks.
const CHECKS_PER_STEP: usize = 2000;
/// Small jobs count against the transfer window together, in runs of this many bytes.
const RUN_BYTES: u64 = 32 << 10;
/// Replicas that are not confirmed in this time were refused or lost, and leave the transfer window.
const CONFIRMATION_TIMEOUT: Millis = Millis(2000);

/// The jobs that may lack replicas, ordered by the time of their next attempt.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    due: BinaryHeap<Reverse<Attempt>>,
    /// By how much the times in `due` are later than the real ones. Raising it brings all attempts forward.
    lead: Millis,
    brought_forward_at: UnixMillis,
    /// The members that were full or leaving at the last tick.
    refusing: NodeSet,
    paused_until: UnixMillis,
    pace: Pace,
    /// The last job of the last batch, and that of the batch before. A link keeps the order, so such a job's confirmation
    /// stands for its whole batch.
    last_sent: [Option<JobId>; 2],
    /// The jobs whose replicas are in transit.
    unconfirmed: Vec<UnconfirmedRun>,
    /// The total size of those replicas.
    unconfirmed_bytes: u64,
}

/// A scheduled attempt to repair a job. Sorts by time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Attempt {
    at: UnixMillis,
    index: JobIndex,
}

/// Consecutive jobs whose replicas were sent. `id` and `at` are those of the last one.
#[derive(Debug)]
struct UnconfirmedRun {
    id: JobId,
    bytes: u64,
    at: UnixMillis,
}

impl Repairs {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.due.peek().map(|Reverse(attempt)| self.paused_until.max(attempt.at - self.lead))
    }

    /// Brings the attempts forward if a member has begun or ceased to refuse replicas, since new jobs would otherwise lack
    /// theirs until they are verified. However often that happens, it at most halves a backoff.
    pub(super) fn follow_refusals(&mut self, local: &mut Local) {
        let (refusing, now) =
            (local.nodes.refusing_targets().union(local.nodes.departing_holders()), local.store.now);
        if std::mem::replace(&mut self.refusing, refusing) != refusing && !self.due.is_empty() {
            self.lead.0 += now.since(self.brought_forward_at).min(VERIFY_AFTER).0;
            self.brought_forward_at = now;
            local.store.agenda.work_by(now);
        }
    }

    /// Whether the replicas in transit fill the transfer window. They take memory until a link has sent them.
    fn is_window_full(&mut self, local: &Local) -> bool {
        if self.unconfirmed_bytes <= local.store.memory.transfer_window() {
            return false;
        }
        self.unconfirmed.retain(|sent| {
            local.store.now.since(sent.at) < CONFIRMATION_TIMEOUT
                && local
                    .store
                    .jobs
                    .find(&sent.id)
                    .is_some_and(|index| needs_repair(local, &local.store.jobs[index]))
        });
        self.unconfirmed_bytes = self.unconfirmed.iter().map(|sent| sent.bytes).sum();
        // Resume only when half of the window is free, so that the list is not searched again for each job.
        self.unconfirmed_bytes > local.store.memory.transfer_window() / 2
    }

    /// Records that a job was sent, and counts its replicas against the transfer window.
    fn note_sent(&mut self, store: &Store, index: JobIndex) {
        let job = &store.jobs[index];
        self.last_sent[0] = Some(job.id);
        let bytes = replica_bytes(store, index) * u64::from(job.holders().len().saturating_sub(1));
        let earlier = self.unconfirmed.pop_if(|run| run.bytes < RUN_BYTES).map_or(0, |run| run.bytes);
        self.unconfirmed.push(UnconfirmedRun { id: job.id, bytes: earlier + bytes, at: store.now });
        self.unconfirmed_bytes += bytes;
    }

    fn schedule(&mut self, local: &mut Local, index: JobIndex, delay: Millis) {
        local.store.jobs.marks(index).set_todo(Todo::Repair, true);
        self.due.push(Reverse(Attempt { at: local.store.now + delay + self.lead, index }));
        local.store.agenda.work_by(local.store.now + delay);
    }
}

/// Returns how many replicas a job lacks on the `counted_holders`, if this node is responsible for them and some node
/// could take one.
fn missing_replicas(local: &Local, job: &Job) -> Option<u32> {
    if matches!(job.phase, Phase::Ended | Phase::Replicating) || job.is_at_most_once() {
        return None;
    }
    let counted = job.replicas().confirmed().intersection(local.nodes.counted_holders());
    let missing = local.nodes.missing_replicas(
        local.replicas_wanted(job).into(),
        counted,
        local.nodes.expected_targets(),
    );
    if missing == 0 {
        return None;
    }
    // RC1 nodes know no owners, and leave repair to the holder of the highest rank.
    let is_responsible = job.is_owned() || !job.has_announcing_owner() && is_first_of(local, counted, job.id);
    let is_possible = !counted.contains_all(local.nodes.expected_targets())
        && job.expires_at().since(local.store.now) > MIN_REMAINING_TTL;
    (is_responsible && is_possible).then_some(missing)
}

/// Requests the repair of a job if it needs one. Call this after its holders or its owner have changed.
#[inline]
pub(crate) fn check_replicas(local: &mut Local, index: JobIndex) {
    if missing_replicas(local, &local.store.jobs[index]).is_some() {
        local.store.emit(Event::ReplicasWanted(local.store.jobs[index].id));
    }
}

pub(super) fn needs_repair(local: &Local, job: &Job) -> bool {
    missing_replicas(local, job).is_some()
}

impl Replicator {
    /// Schedules a job that needs repair. One that is already scheduled skips its backoff, because something has
    /// changed.
    pub(crate) fn repair_soon(&mut self, local: &mut Local, id: &JobId) {
        let Some(index) =
            local.store.jobs.find(id).filter(|index| needs_repair(local, &local.store.jobs[*index]))
        else {
            return;
        };
        self.shortage_scan.request_if_short(local, index);
        let mut job = local.store.jobs.marks(index);
        // `set_todo` returns whether the job was scheduled before.
        if !job.set_todo(Todo::Repair, true) || job.repair_attempts() > 0 {
            job.set_repair_attempts(0);
            self.repairs.schedule(local, index, FIRST_ATTEMPT_DELAY);
        }
    }

    /// Schedules a check of a new job whose producer has not waited for all replicas.
    pub(crate) fn verify_replicas_later(&mut self, local: &mut Local, index: JobIndex) {
        // The first replicas count as an attempt, so the check adds new holders instead of asking only the same ones
        // again.
        local.store.jobs.marks(index).set_repair_attempts(1);
        self.repairs.schedule(local, index, VERIFY_AFTER);
        self.shortage_scan.check_later(&mut local.store, index);
    }

    /// Repairs the jobs that are due, within the limits on rate and memory.
    pub(super) fn continue_repairs(&mut self, local: &mut Local, out: &mut Effects) {
        let (now, mut sent) = (local.store.now, 0);
        if self.repairs.next_deadline().is_none_or(|at| at > now) || !local.rt.windows.is_open(Bulk::Repair) {
            return;
        }
        // Without producers, two batches are in transit, so that this node and the receivers work at the same time.
        let awaited = self.repairs.last_sent[usize::from(!pace::has_producers(&local.store))];
        let last = awaited.and_then(|id| local.store.jobs.by_id(&id));
        if let Some(at) =
            self.repairs.pace.wait(&local.store, last.is_none_or(|job| !needs_repair(local, job)))
        {
            self.repairs.paused_until = at;
            return;
        }
        self.repairs.last_sent[1] = self.repairs.last_sent[0];
        let batch_size = pace::batch_size(&local.store);
        for _ in 0..CHECKS_PER_STEP {
            if sent == batch_size || self.repairs.next_deadline().is_none_or(|at| at > now) {
                break;
            }
            if local.spiller.are_reads_behind || self.repairs.is_window_full(local) {
                self.repairs.paused_until = now + BUSY_PAUSE;
                break;
            }
            if !local.rt.windows.is_open(Bulk::Repair) {
                break;
            }
            let Reverse(Attempt { index, .. }) = self.repairs.due.pop().expect("it is due");
            // Another job may have the slot by now. The flag shows whether the job in it is scheduled.
            if local.store.jobs.get(index).is_some()
                && local.store.jobs.marks(index).set_todo(Todo::Repair, false)
            {
                self.shortage_scan.request_if_short(local, index);
                sent += usize::from(self.repair(local, index, out));
            }
        }
        self.repairs.pace = Pace::after(sent, now);
        if self.repairs.due.is_empty() {
            // Free the lists' memory.
            let Repairs { paused_until, refusing, .. } = self.repairs;
            self.repairs = Repairs { paused_until, refusing, ..Repairs::default() };
        }
    }

    /// Makes one attempt to repair a job, and schedules the next. Returns whether it sent replicas.
    fn repair(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) -> bool {
        let (job, now) = (&local.store.jobs[index], local.store.now);
        let Some(missing) = missing_replicas(local, job) else { return false };
        let attempts = job.repair_attempts();
        if attempts == 1 && job.is_leased(now) && now.since(job.ctime.millis()).0 < 2 * VERIFY_AFTER.0 {
            // A worker has this new job, and will probably acknowledge it soon.
            self.repairs.schedule(local, index, VERIFY_AFTER);
            return false;
        }
        if local
            .nodes
            .unawaited_peers()
            .contains_all(local.nodes.expected_targets().without(job.replicas().confirmed()))
        {
            // All possible receivers are lagging, so the replicas would only pile up in the links' buffers.
            self.repairs.schedule(local, index, RETRY_BACKOFF.delay(0u8));
            return false;
        }
        // The first attempt relies on the unconfirmed holders, so that the job gains no more holders than it needs.
        let lacking =
            job.holders().without(job.replicas().confirmed()).intersection(local.nodes.expected_targets());
        let new_holders = if attempts == 0 { missing.saturating_sub(lacking.len()) } else { missing };
        local.store.raise_replicate(index, local.replicas_wanted(job));
        local.store.jobs.marks(index).set_repair_attempts(attempts + 1);
        replica_sender::add_replicas(local, index, new_holders, out);
        self.repairs.note_sent(&local.store, index);
        local.rt.windows.count(Bulk::Repair, replica_bytes(&local.store, index));
        self.repairs.schedule(local, index, RETRY_BACKOFF.delay(attempts));
        true
    }
}
