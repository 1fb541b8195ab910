//! MOVE: moves jobs to another queue, or redrives dead letters to their source queue.
//!
//! The node that receives the command moves its own waiting jobs in batches, and requests those of other nodes as if a
//! worker were waiting here. Each job is handed off to a successor (`replication/handoff.rs`), so an interrupted MOVE
//! can be repeated. Only jobs that existed at the start are moved: a redriven job that fails again stays a dead letter.
//!
//! With a filter, each node scans its jobs (`matches.rs`), and the other nodes send only the matching ones.
//!
//! Dead letters belong to no group, so nothing enforces their order. Before it moves one whose job had a group or
//! members, the node therefore collects the dead letters of all other nodes, and then moves them oldest first.
//!
//! A MOVE is complete only if every other node has confirmed that it sent its jobs. It is partial if a node is
//! unreachable at the end, or if this node begins to leave, because a leaving node must not fetch jobs. It is also
//! partial if it skips a job: a dead letter whose source queue the user may not write to, or a job whose body the
//! filter needs but cannot read.

use std::collections::BTreeSet;

use super::matches::{Matches, SEARCH_EVERY, SEARCH_PAUSE, matches_request};
use super::mistakes;
use crate::bus::{MAX_JOBS, Message};
use crate::engine::admission::admit::{self, Spec};
use crate::engine::admission::capacity;
use crate::engine::admission::origin::Origin;
use crate::engine::api::request::{MoveJobs, Restriction};
use crate::engine::api::{AddJob, Effects, Refusal, Reply};
use crate::engine::features::task_limit::{self, UserTask};
use crate::engine::local::Local;
use crate::engine::replication::adding::placement::replica_bytes;
use crate::engine::replication::{Replicator, handoff};
use crate::engine::runtime::{Bulk, JobIndex};
use crate::engine::store::derived::{DEAD_SUFFIX, dead_letter_source};
use crate::engine::store::{Phase, Store, successor_of};
use crate::types::extras::{
    DEAD_LETTER, GROUP, HAD_NO_FAN_OUT, HISTORY, LAST_ERROR, NO_FAN_OUT, ORIGINAL_QUEUE, ORIGINAL_RETRY,
    ORIGINAL_TTL, REDRIVEN,
};
use crate::types::{
    Ctime, Derivation, EndReason, Extras, JobId, JobImage, Millis, NodeIndex, NodeSet, Span32, UnixMillis,
    after,
};

/// The default for RATE, in jobs per second.
const DEFAULT_RATE: u64 = 10_000;
/// The time between two batches at high rates, and the most jobs of one batch.
pub(super) const TICK: Millis = Millis(10);
const LARGEST_BATCH: usize = 500;
/// The most unconfirmed hand-offs. At this limit, a task waits; see [`handoff::is_in_transit`].
pub(super) const MOST_IN_TRANSIT: usize = 1000;
/// How often other nodes are asked for their jobs, and a refused job is tried again.
const ASK_EVERY: Millis = Millis(50);
/// A MOVE ends after this long without finding a job. It exceeds the five seconds for which a node that has just
/// imported jobs exports none.
const DONE_AFTER: Millis = Millis(8000);
/// How long a grouped job waits for an earlier job of its group that another node has queued.
const GROUP_TIMEOUT: Millis = Millis(3000);
/// The fixed cost of running a task once, which is charged to the iteration's budget in addition to its jobs.
const TURN_EFFORT: usize = 32;
/// The most unmovable jobs that are skipped at the head of the queue before the job table is searched instead.
const MOST_PASSED_OVER: usize = 1000;
/// The longest queue name for which a MOVE waits for confirmations. A longer one may not fit in the message with which
/// a node confirms that it has sent all jobs.
const LONGEST_CONFIRMED_NAME: usize = 128 * 1024;
const NANOS_PER_MS: u64 = 1_000_000;

/// All MOVEs of this node, running or ended.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    tasks: Vec<Task>,
}

impl Moves {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.tasks.iter().filter(|task| task.is_running).map(|task| task.next_at).min()
    }

    /// Forgets a node that is no longer a member, because its index will be reused.
    pub(crate) fn forget_node(&mut self, node: NodeIndex) {
        self.tasks.iter_mut().for_each(|task| task.shipped.remove(node));
    }

    /// Stops all running MOVEs and marks them as partial, because this node is beginning to leave.
    pub(crate) fn stop_for_drain(&mut self) {
        for task in self.tasks.iter_mut().filter(|task| task.is_running) {
            (task.is_running, task.is_partial) = (false, true);
            tracing::warn!(queue = %task.from.escape_ascii(), moved = task.moved, "MOVE stopped: this node is leaving");
        }
    }
}

#[derive(Debug)]
struct Task {
    from: Box<[u8]>,
    /// The destination. `None` redrives each dead letter to its source queue.
    to: Option<Box<[u8]>>,
    /// The user and its permissions, if it is restricted to some queues.
    restriction: Option<Box<Restriction>>,
    /// Whether a job was skipped because the user may not write to its destination, or another node cannot read its
    /// body.
    has_skipped: bool,
    /// The search of the job table, if there is a filter or too many jobs were skipped.
    matches: Option<Matches>,
    /// Jobs created after this time are not moved.
    created_until: Ctime,
    /// How many more jobs may be moved.
    left: u64,
    /// The interval between two jobs at the requested rate, in nanoseconds. `next_job_at` has the same unit.
    nanos_apart: u64,
    next_job_at: u64,
    moved: u64,
    /// The moved jobs whose holders may not have confirmed the hand-off yet.
    in_transit: Vec<JobId>,
    /// Why the destination currently refuses jobs.
    refusal: Option<Refusal>,
    is_running: bool,
    /// Whether it has ended although jobs may be left.
    is_partial: bool,
    /// The jobs that are skipped because they can never fit in the destination, or its bindings cannot read their
    /// bodies.
    refused: BTreeSet<JobId>,
    /// The nodes that have sent all their jobs.
    shipped: NodeSet,
    next_at: UnixMillis,
    /// When the task last found a job. Time spent searching or collecting moves it forward.
    last_job_at: UnixMillis,
    collection: Collection,
}

impl UserTask for Task {
    fn restriction(&self) -> Option<&Restriction> {
        self.restriction.as_deref()
    }

    fn is_running(&self) -> bool {
        self.is_running
    }
}

/// The progress of a MOVE in collecting the other nodes' dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Collection {
    NotNeededYet,
    Awaits { nodes: NodeSet, ask_at: UnixMillis },
    Done,
}

impl Moves {
    /// Runs MOVE: starts a task, stops it, or reports its state.
    pub(crate) fn move_jobs(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        from: &[u8],
        request: &MoveJobs<'_>,
        restriction: Option<Box<Restriction>>,
        out: &mut Effects,
    ) -> Reply {
        let tasks = &mut self.tasks;
        match (request, tasks.iter().position(|task| *task.from == *from)) {
            (MoveJobs::Start { .. }, _) if local.nodes.is_leaving() => Reply::Refused(Refusal::Leaving),
            (MoveJobs::Start { .. }, Some(at)) if tasks[at].is_running => Reply::Refused(Refusal::IsMoving),
            (MoveJobs::Start { to, .. }, _)
                if let Err(why) = mistakes::check_move(&local.store, from, *to) =>
            {
                Reply::Refused(why)
            }
            (MoveJobs::Start { to, count, rate, filter }, known) => {
                known.into_iter().for_each(|at| drop(tasks.remove(at)));
                if !task_limit::make_space_for_task(tasks, restriction.as_deref()) {
                    return Reply::Refused(Refusal::TooManyMoves);
                }
                local.store.spill.for_filters.forget_failed_reads();
                // Fix the latest creation time of the jobs that exist now. Jobs that are added from here on get later
                // times.
                let created_until = local.store.close_generation(from);
                // Without RATE, backdate the start so that the first batch is moved immediately.
                let (rate, start) = if *rate == 0 {
                    (DEFAULT_RATE, local.store.now - TICK)
                } else {
                    (*rate, local.store.now)
                };
                self.tasks.push(Task {
                    from: from.into(),
                    to: to.map(Into::into),
                    restriction,
                    has_skipped: false,
                    matches: filter.as_deref().map(|filter| Matches::new(Some(filter.clone()))),
                    created_until,
                    left: *count,
                    nanos_apart: 1_000_000_000_u64.div_ceil(rate),
                    next_job_at: start.0.saturating_mul(NANOS_PER_MS),
                    moved: 0,
                    in_transit: Vec::new(),
                    refusal: None,
                    is_running: true,
                    is_partial: false,
                    refused: BTreeSet::new(),
                    shipped: NodeSet::EMPTY,
                    next_at: local.store.now,
                    last_job_at: local.store.now,
                    collection: Collection::NotNeededYet,
                });
                self.continue_moves(local, replicator, out);
                local.store.agenda.work_by(local.store.now);
                Reply::Ok
            }
            (MoveJobs::Stop, Some(at)) => {
                tasks[at].is_running = false;
                self.state_of_move(local, at)
            }
            (MoveJobs::State, Some(at)) => self.state_of_move(local, at),
            (MoveJobs::Stop, None) if !local.nodes.is_alone() => Reply::Refused(Refusal::NothingToStop),
            (MoveJobs::State | MoveJobs::Stop, None) => Reply::Words(Vec::new()),
        }
    }

    /// Builds the reply that reports the state of the task at index `at`, and what it waits for, if anything.
    fn state_of_move(&self, local: &Local, at: usize) -> Reply {
        let (store, task) = (&local.store, &self.tasks[at]);
        let in_transit = task.in_transit.iter().any(|id| handoff::is_in_transit(local, id));
        let state = match (task.is_running || in_transit, task.is_partial) {
            (true, _) => "running",
            (false, true) => "partial",
            (false, false) => "ended",
        };
        let is_stuck = in_transit && store.now.since(task.last_job_at) >= Millis(1000);
        let refusal = task.refusal.filter(|_| task.is_running).or(is_stuck.then_some(Refusal::NotReplicated));
        let is_overdue = task.is_running && store.now.since(task.last_job_at) >= DONE_AFTER;
        let waiting = refusal.map(Refusal::reason).or(is_overdue.then_some("a node does not answer"));
        let rows = [("state", state.to_owned()), ("moved", task.moved.to_string())];
        let rows = rows.into_iter().chain(waiting.map(|why| ("waiting", why.to_owned())));
        Reply::Words(rows.map(|(name, value)| vec![name.into(), value.into()]).collect())
    }

    /// Records that a node has sent all the jobs of a queue that this node requested.
    pub(crate) fn shipment_ended(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        queue: &[u8],
        is_partial: bool,
    ) {
        for task in self.tasks.iter_mut().filter(|task| task.is_running && *task.from == *queue) {
            task.shipped.insert(sender);
            task.has_skipped |= is_partial;
            if let Collection::Awaits { nodes, .. } = &mut task.collection {
                nodes.remove(sender);
                task.next_at = store.now;
                store.agenda.work_by(store.now);
            }
        }
    }

    /// Runs the next batch of each due task. The tasks share one budget, and those that have been due longest go first.
    pub(crate) fn continue_moves(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        if local.rt.is_joining {
            return;
        }
        let (now, began) = (local.store.now, local.store.agenda.effort);
        let mut due: Vec<&mut Task> =
            self.tasks.iter_mut().filter(|task| task.is_running && task.next_at <= now).collect();
        due.sort_by_key(|task| task.next_at);
        for task in due {
            if local.store.agenda.effort.is_spent_since(began) || !local.rt.windows.is_open(Bulk::Move) {
                return;
            }
            local.store.agenda.effort.add_jobs(TURN_EFFORT);
            move_some(local, replicator, task, out);
        }
    }
}

/// Moves a task's next batch of jobs, as far as its rate and the step's budget allow, and sets when it runs next.
fn move_some(local: &mut Local, replicator: &mut Replicator, task: &mut Task, out: &mut Effects) {
    let now_nanos = local.store.now.0.saturating_mul(NANOS_PER_MS);
    // Limit the rate credit, so that idle time does not cause a burst.
    task.next_job_at = task.next_job_at.max(now_nanos.saturating_sub(2 * TICK.0 * NANOS_PER_MS));
    task.next_at = local.store.now + ASK_EVERY;
    task.in_transit.retain(|id| handoff::is_in_transit(local, id));
    let began = local.store.agenda.effort;
    for _ in 0..LARGEST_BATCH {
        if local.store.agenda.effort.is_spent_since(began) || !local.rt.windows.is_open(Bulk::Move) {
            break;
        }
        if is_collecting(local, task, out) {
            return;
        }
        if task.next_job_at > now_nanos {
            task.next_at = UnixMillis(task.next_job_at.div_ceil(NANOS_PER_MS)).max(local.store.now + TICK);
            return;
        }
        if task.in_transit.len() >= MOST_IN_TRANSIT {
            task.next_at = local.store.now + TICK;
            return;
        }
        let Some((job, to)) = next_to_move(&mut local.store, task) else {
            return ask_for_more_to_move(local, task, out);
        };
        let (created, source) = local.store.jobs[job].order();
        task.last_job_at = local.store.now;
        if task.collection == Collection::NotNeededYet
            && is_ordered_dead_letter(local.store.jobs.extras_at(job))
        {
            task.collection = Collection::Awaits { nodes: local.nodes.members(), ask_at: local.store.now };
            continue;
        }
        task.refusal = move_in_bulk(local, replicator, job, &to, Bulk::Move, out).err();
        let is_unreadable =
            || matches!(local.store.spill.for_filters.body_of(&local.store.jobs[job]), Some(Err(_)));
        let is_final = |why: &mut Refusal| {
            *why == capacity::NEVER_FITS || *why == Refusal::BodyBeingRead && is_unreadable()
        };
        // Skip a job that can never be moved. After any other refusal, the same job is tried again later.
        if task.refusal.take_if(is_final).is_some() {
            task.refused.insert(local.store.jobs[job].id);
            continue;
        }
        if task.refusal.is_some() {
            return task.matches.iter_mut().for_each(|matches| matches.put_back(created, source));
        }
        task.in_transit.extend(handoff::is_in_transit(local, &source).then_some(source));
        task.next_job_at += task.nanos_apart;
        local.store.agenda.effort.add_jobs(1);
        (task.moved, task.left) = (task.moved + 1, task.left - 1);
        if task.left == 0 {
            task.is_running = false;
            return;
        }
    }
    task.next_at = local.store.now + Millis(1);
}

/// Whether this is a dead letter that must be moved after the older ones of its group, or after those that it awaits.
fn is_ordered_dead_letter(extras: &Extras<'_>) -> bool {
    extras.get(DEAD_LETTER).is_some() && (extras.get(GROUP).is_some() || after::list(extras).is_some())
}

/// Requests the other nodes' dead letters if they are being collected, and returns whether some are outstanding. Nodes
/// that are down or run RC1 are not waited for.
fn is_collecting(local: &mut Local, task: &mut Task, out: &mut Effects) -> bool {
    let Collection::Awaits { nodes, ask_at } = &mut task.collection else { return false };
    let able = local.nodes.request_recipients();
    *nodes = nodes.intersection(able).intersection(local.nodes.expected_targets());
    task.last_job_at = local.store.now;
    if nodes.is_empty() {
        task.collection = Collection::Done;
        task.matches.iter_mut().for_each(|matches| _ = matches.begin_again(&task.from));
        return false;
    }
    if *ask_at <= local.store.now {
        *ask_at = local.store.now + SEARCH_EVERY;
        let request = task
            .matches
            .as_ref()
            .map_or_else(|| matches_request(&task.from, None), |matches| matches.request(&task.from));
        local.nodes.send_all(*nodes, &request, out);
    }
    true
}

/// Returns the first queued job that may be moved now, and its destination.
fn next_to_move(store: &mut Store, task: &mut Task) -> Option<(JobIndex, Vec<u8>)> {
    if let Some(matches) = task.matches.as_mut().filter(|matches| matches.is_searching()) {
        matches.search(store, &task.from);
    }
    let keeps_order = store.now.since(task.last_job_at) < GROUP_TIMEOUT;
    let mut destination = |index: JobIndex| {
        let job = &store.jobs[index];
        let to = task
            .to
            .as_deref()
            .or(original_queue(store.jobs.extras(job)).filter(|queue| *queue != &*task.from))?;
        if task.restriction.as_ref().is_some_and(|restriction| !restriction.may_write(to)) {
            task.has_skipped = true;
            return None;
        }
        // A job waits while an earlier job of its group is queued elsewhere, and so is only a standby replica here.
        let is_early = keeps_order
            && store.jobs.group_entry(index).is_some_and(|entry| {
                store.jobs.groups().before(entry).any(|earlier| store.jobs[earlier].phase == Phase::Standby)
            });
        let stays = is_early || store.is_purged(job) || task.refused.contains(&job.id);
        (job.ctime <= task.created_until && !stays).then(|| (index, to.to_vec()))
    };
    if let Some(matches) = &mut task.matches {
        return std::iter::from_fn(|| matches.next(&store.jobs)).find_map(&mut destination);
    }
    let (_, queue) = store.queues.find_queue(&task.from)?;
    let mut jobs = queue.created_until(&store.jobs, task.created_until);
    let found = jobs.by_ref().take(MOST_PASSED_OVER).find_map(&mut destination);
    if found.is_none() && !queue.is_purging() && jobs.next().is_some() {
        // Too many jobs were skipped, so find the rest by a search of the job table.
        task.matches = Some(Matches::new(None));
    }
    found
}

/// Handles a task that has no job to move: continues the search, asks other nodes for more jobs, or ends the task.
fn ask_for_more_to_move(local: &mut Local, task: &mut Task, out: &mut Effects) {
    let is_purging = local.store.queues.find_queue(&task.from).is_some_and(|(_, queue)| queue.is_purging());
    if is_purging || task.matches.as_ref().is_some_and(Matches::is_searching) {
        task.next_at = local.store.now + SEARCH_PAUSE;
        // The other nodes need about as long for their searches, so this time does not count as waiting for them.
        task.last_job_at += SEARCH_PAUSE;
        return;
    }
    task.refusal = None;
    let is_quiet = local.nodes.is_alone() || local.store.now.since(task.last_job_at) >= DONE_AFTER;
    let answering = local.nodes.members().without(local.nodes.absent_peers());
    // RC1 nodes do not confirm that they have sent everything, and are not asked for the matches of a
    // search.
    let confirming = answering.without(local.nodes.rc1_members());
    if is_quiet && (task.shipped.contains_all(confirming) || task.from.len() > LONGEST_CONFIRMED_NAME) {
        let asked = if task.matches.is_some() {
            answering.intersection(local.nodes.request_recipients())
        } else {
            answering
        };
        task.is_partial = !asked.contains_all(local.nodes.members())
            || !task.refused.is_empty()
            || task.has_skipped
            || task.matches.as_ref().is_some_and(|matches| matches.has_unreadable);
        task.is_running = false;
        return;
    }
    task.next_at = local.store.now + SEARCH_EVERY;
    if let Some(matches) = &mut task.matches {
        return local.nodes.send_all(local.nodes.request_recipients(), &matches.begin_again(&task.from), out);
    }
    local.nodes.send_all(
        local.nodes.members(),
        &Message::NeedJobs { queue: task.from.to_vec().into(), count: MAX_JOBS },
        out,
    );
    if local.store.now.since(task.last_job_at) < SEARCH_EVERY {
        task.next_at = local.store.now + ASK_EVERY;
    } else {
        // Ask for matches too, because NEEDJOBS fetches only deliverable jobs, and so none from a paused queue.
        local.nodes.send_all(local.nodes.request_recipients(), &matches_request(&task.from, None), out);
    }
}

/// Like [`move_job`], but counts the replicas of the successor, and of the jobs into which it fans out, as sent by `work`.
pub(crate) fn move_in_bulk(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    to: &[u8],
    work: Bulk,
    out: &mut Effects,
) -> Result<(), Refusal> {
    let (bytes, began) = (replica_bytes(&local.store, index), local.store.agenda.effort);
    move_job(local, replicator, index, to, out)?;
    if !local.nodes.is_alone() {
        // The effort counts the bound jobs, whose replicas share one body.
        let bound_bytes = local.store.agenda.effort.since(began) * JobImage::MIN_LEN;
        local.rt.windows.count(work, bytes + bound_bytes as u64);
    }
    Ok(())
}

/// Hands a job off to a successor in the queue `to`. If that is refused, the job stays as it is.
///
/// A dead letter becomes a live job again, unless `to` holds dead letters too. A redriven job waits for the jobs of its AFTER again.
fn move_job(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    to: &[u8],
    out: &mut Effects,
) -> Result<(), Refusal> {
    if handoff::resume_hand_off(local, index, out) {
        return Ok(());
    }
    let job = &local.store.jobs[index];
    let (id, left) = (successor_of(&job.id, Derivation::Move), job.expires_at().since(local.store.now));
    let mut next = AddJob {
        ttl: Some(left),
        retry: Some(job.retry()),
        ..admit::derived_job(&local.store, index, to, local.store.jobs.extras(job).for_another_job())
    };
    let source_queue = original_queue(&next.extras).map(<[u8]>::to_vec);
    let is_redrive = source_queue.as_deref() == Some(to);
    if let Some(source_queue) = source_queue
        .filter(|_| is_redrive || (next.extras.get(DEAD_LETTER).is_some() && !to.ends_with(DEAD_SUFFIX)))
    {
        next.retry = next.extras.number(ORIGINAL_RETRY).map(|retry| Span32::new(Millis(retry)));
        // In a queue other than its source, the job may be parked for inspection. It keeps at least the dead letter's
        // remaining TTL, and can still be redriven later.
        next.ttl = Some(left.max(local.store.queues.policy_named(to).ttl.millis()));
        next.extras.remove(DEAD_LETTER);
        if is_redrive {
            next.ttl = next.extras.number(ORIGINAL_TTL).map(Millis);
            // Do not fan out again, because the other bound queues have already received their jobs.
            if next.extras.get(HAD_NO_FAN_OUT).is_some() {
                next.extras.set(NO_FAN_OUT, b"");
            }
            [LAST_ERROR, HISTORY, ORIGINAL_RETRY, ORIGINAL_TTL, HAD_NO_FAN_OUT, ORIGINAL_QUEUE]
                .into_iter()
                .for_each(|tag| next.extras.remove(tag));
            next.extras.set(REDRIVEN, &1_u64.to_le_bytes());
            if !local.nodes.has_rc1_member() {
                after::wait_again(&mut next.extras);
            }
        } else {
            next.extras.set(ORIGINAL_QUEUE, &source_queue);
        }
    }
    let successor = admit::admit(
        local,
        replicator,
        Spec { id: Some(id), source: Some(index), ..Spec::of(next) },
        Origin::Move,
    )?;
    replicator.hand_off(local, index, successor, EndReason::Moved, out);
    Ok(())
}

/// Returns the queue in which a job was dead-lettered, if it is or was a dead letter.
pub(super) fn original_queue<'a>(extras: &'a Extras<'_>) -> Option<&'a [u8]> {
    dead_letter_source(extras).or(extras.get(ORIGINAL_QUEUE))
}
