//! REPLAY: delivers retained jobs again.
//!
//! The node that gets the command reads the retained jobs page by page, as QREAD does, and adds a new job for each.
//! Each new job has a deduplication key made of the replay's name and the old job's ID. Repeating a page, or a whole
//! replay under the same name on any node, therefore adds only what is missing. A page counts only when every member
//! that has not failed has answered.
//!
//! A page is split into *lanes*, which are added in parallel; the jobs of one ordered group share a lane. For each
//! page, `continue_replays` starts the read, `replay_page` adds the first job of each lane, and `job_was_replayed` adds
//! the next.

use std::collections::BTreeMap;

use super::read::{Page, Reader, RetainedReads, RetainedRows};
use crate::engine::admission::capacity;
use crate::engine::admission::unique::KeyLookups;
use crate::engine::api::policy::binding::Binding;
use crate::engine::api::request::Restriction;
use crate::engine::api::request::topics::{ReadKept, ReplayJobs};
use crate::engine::api::{AddJob, AddUnique, ClientId, Effects, OnceAdded, Refusal, Reply, Unique};
use crate::engine::features::task_limit::{self, UserTask};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::effort::Effort;
use crate::engine::store::Store;
use crate::engine::store::retained::{REPLAY_ELSEWHERE_KEY_PREFIX, REPLAY_KEY_PREFIX};
use crate::types::extras::{ATTRIBUTES, GROUP, PLACE};
use crate::types::{BodyArg, Ctime, Extras, Filter, JobId, Millis, RetainedJob, UnixMillis};

/// How many jobs are read and added at a time.
const PAGE_SIZE: u32 = 500;
/// The delay before rereading a page that lacked a node's answer, or whose jobs were refused.
const RETRY_DELAY: Millis = Millis(1000);
/// How long a replay can be repeated without duplicating the jobs that it has already added.
const DEDUP_WINDOW: Millis = Millis(86_400_000);
/// The request number of a job consists of the task's number and, in this many low bits, the job's lane.
const LANE_BITS: u32 = 24;
/// How long a job waits for its replicas. After that its page is repeated, and the replay's status reports what it is
/// waiting for.
const REPLICATION_TIMEOUT: Millis = Millis(10_000);
/// How long a drain waits for a replay that makes no progress.
const DRAIN_TIMEOUT: Millis = Millis(10_000);

/// The arguments of one REPLAY.
#[derive(Debug)]
pub(crate) struct ReplayCommand<'a> {
    pub(crate) queue: &'a [u8],
    pub(crate) what: ReplayJobs<'a>,
    /// The client's user and its permissions.
    pub(crate) restriction: Option<Box<Restriction>>,
}

/// All REPLAYs of this node, running or ended.
#[derive(Debug, Default)]
pub(crate) struct Replays {
    tasks: Vec<Task>,
    last_number: u64,
}

impl Replays {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.tasks
            .iter()
            .filter_map(|task| if let Stage::ReadAt(at) = task.stage { Some(at) } else { None })
            .min()
    }

    /// Returns how many replays keep a leaving node from stopping. Each adds jobs, and would be lost with the node.
    pub(crate) fn holding_up_drain(&self, local: &Local) -> usize {
        if local.nodes.is_leaving() { self.tasks.iter().filter(|task| task.is_running()).count() } else { 0 }
    }

    /// Removes all replays. Their numbers are not reused, because reads may still be in progress.
    pub(crate) fn clear(&mut self) {
        self.tasks.clear();
    }
}

#[derive(Debug)]
struct Task {
    number: u64,
    restriction: Option<Box<Restriction>>,
    queue: Box<[u8]>,
    /// The queue to which the new jobs are added.
    into: Box<[u8]>,
    name: Box<[u8]>,
    filter: Option<Filter>,
    /// Where the current page begins.
    from: Ctime,
    to: Ctime,
    stage: Stage,
    /// The jobs added by the finished pages, and the most that any attempt at the current page has added.
    replayed: u64,
    replayed_of_page: u64,
    progress_at: UnixMillis,
    /// Why the current page has to be repeated.
    waiting: Option<&'static str>,
    /// Whether some page lacked the jobs of a failed node, or jobs were left out.
    is_partial: bool,
}

#[derive(Debug)]
enum Stage {
    ReadAt(UnixMillis),
    Reading,
    Adding(Adding),
    Ended,
}

/// The jobs of a page that are being added to the queue.
#[derive(Debug)]
struct Adding {
    /// The jobs that remain to be added, each lane in reverse order. The jobs of one group share a lane, and are added
    /// one after the other.
    lanes: Vec<Vec<(JobId, Vec<u8>)>>,
    /// How many lanes have a job in progress.
    busy: usize,
    added: u64,
    next: Option<Ctime>,
}

impl UserTask for Task {
    fn restriction(&self) -> Option<&Restriction> {
        self.restriction.as_deref()
    }

    fn is_running(&self) -> bool {
        !matches!(self.stage, Stage::Ended)
    }
}

impl Task {
    fn state(&self) -> Reply {
        let state = match (self.is_running(), self.is_partial) {
            (true, _) => "running",
            (false, true) => "partial",
            (false, false) => "ended",
        };
        let rows = [
            ("state", state.into()),
            ("name", self.name.to_vec()),
            ("replayed", (self.replayed + self.replayed_of_page).to_string().into_bytes()),
        ];
        let waiting = self.waiting.filter(|_| self.is_running()).map(|why| ("waiting", why.into()));
        Reply::Words(rows.into_iter().chain(waiting).map(|(name, value)| vec![name.into(), value]).collect())
    }

    /// Takes the next job of a lane, and builds the request that adds it.
    fn take_job(&mut self, lane: usize) -> Option<AddUnique<'_>> {
        let Stage::Adding(adding) = &mut self.stage else { return None };
        let (id, bytes) = adding.lanes.get_mut(lane)?.pop()?;
        adding.busy += 1;
        let retained = RetainedJob::read(&bytes).expect("a reading takes only rows that it can read");
        let mut extras = Extras::parse(retained.ordering).unwrap_or_default().to_static();
        // The new job gets its own sequence number in its group.
        extras.remove(PLACE);
        if !retained.attributes.is_empty() {
            extras.set(ATTRIBUTES, retained.attributes);
        }
        // A job that is replayed into its own queue is marked by its key, so that it is not retained a second time.
        let prefix = if self.into == self.queue { REPLAY_KEY_PREFIX } else { REPLAY_ELSEWHERE_KEY_PREFIX };
        let key = [prefix, &self.name, b" ", &id.text()].concat().into();
        let body = BodyArg::Owned(retained.body.to_vec());
        let job = AddJob { timeout: REPLICATION_TIMEOUT, ..AddJob::plain(&self.into, body, extras) };
        let once_added = Some(OnceAdded::Replayed { task: self.number << LANE_BITS | lane as u64 });
        Some(AddUnique {
            job,
            unique: Unique {
                key,
                window: Some(DEDUP_WINDOW),
                is_cause: true,
                once_added,
                ..Unique::default()
            },
        })
    }

    /// Advances to the next page, or schedules a repetition of this one, once none of its jobs is in progress.
    fn finish_page(&mut self, now: UnixMillis) {
        let Stage::Adding(Adding { busy: 0, next, .. }) = self.stage else { return };
        if self.waiting.is_some() {
            self.stage = Stage::ReadAt(now + RETRY_DELAY);
            return;
        }
        self.replayed += std::mem::take(&mut self.replayed_of_page);
        self.stage = match next.filter(|next| *next <= self.to) {
            Some(next) => {
                self.from = next;
                Stage::ReadAt(now + Millis(1))
            }
            None => Stage::Ended,
        };
    }
}

impl Replays {
    /// REPLAY.
    pub(crate) fn replay(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        readings: &mut RetainedReads,
        client: ClientId,
        ReplayCommand { queue, what, restriction }: ReplayCommand<'_>,
        out: &mut Effects,
    ) {
        let tasks = &mut self.tasks;
        let known = tasks.iter().position(|task| *task.queue == *queue);
        let ReplayJobs::Start { from, to, into, filter, name } = what else {
            match (what, known) {
                (ReplayJobs::Stop, Some(at)) => tasks[at].stage = Stage::Ended,
                (ReplayJobs::Stop, None) if !local.nodes.is_alone() => {
                    return out.reply(client, Reply::Refused(Refusal::NothingToStop));
                }
                _ => {}
            }
            return out.reply(client, known.map_or(Reply::Words(Vec::new()), |at| tasks[at].state()));
        };
        if !may_have_retained_jobs(&local.store, queue) {
            return out.reply(client, Reply::Refused(Refusal::NothingRetained));
        }
        let into = into.unwrap_or(queue);
        // A running replay may be restarted under its name, and then still covers its original range.
        let running = known.map(|at| &tasks[at]).filter(|task| task.is_running());
        if running
            .is_some_and(|task| name != Some(&task.name) || *into != *task.into || filter != task.filter)
        {
            return out.reply(client, Reply::Refused(Refusal::IsReplaying));
        }
        let (from, to) = running.map_or((from, to), |task| (from.min(task.from), to.max(task.to)));
        known.into_iter().for_each(|at| drop(tasks.remove(at)));
        if !task_limit::make_space_for_task(tasks, restriction.as_deref()) {
            return out.reply(client, Reply::Refused(Refusal::TooManyReplays));
        }
        self.last_number += 1;
        let name = name.map_or_else(|| local.store.now.0.to_string().into_bytes(), <[u8]>::to_vec);
        // Jobs created from now on are not part of the replay.
        let to = to.min(local.store.close_generation(queue));
        self.tasks.push(Task {
            number: self.last_number,
            restriction,
            queue: queue.into(),
            into: into.into(),
            name: name.clone().into(),
            filter,
            from,
            to,
            stage: Stage::ReadAt(local.store.now),
            replayed: 0,
            replayed_of_page: 0,
            progress_at: local.store.now,
            waiting: None,
            is_partial: false,
        });
        self.continue_replays(local, replicator, searches, readings, out);
        self.next_deadline().into_iter().for_each(|at| local.store.agenda.work_by(at));
        out.reply(client, Reply::Words(vec![vec![b"name".to_vec(), name]]));
    }

    /// Reads the next page of the replay that has been due longest.
    pub(crate) fn continue_replays(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        readings: &mut RetainedReads,
        out: &mut Effects,
    ) {
        let due = |task: &Task| if let Stage::ReadAt(at) = task.stage { at } else { UnixMillis::NEVER };
        let next = self.tasks.iter_mut().min_by_key(|task| due(task));
        let Some(task) = next.filter(|task| due(task) <= local.store.now) else { return };
        if local.nodes.is_leaving()
            && task.waiting.is_some()
            && local.store.now.since(task.progress_at) > DRAIN_TIMEOUT
        {
            (task.stage, task.is_partial) = (Stage::Ended, true);
            return tracing::warn!(queue = %task.queue.escape_ascii(), "REPLAY stopped: this node is leaving");
        }
        task.stage = Stage::Reading;
        // Each job for a topic becomes one for each binding.
        let bindings = local.store.queues.policies.binding_bytes(&task.into) / Binding::bytes_for(b"");
        let request = ReadKept {
            queue: &task.queue,
            from: task.from,
            to: task.to,
            count: PAGE_SIZE.min((Effort::BUDGET / bindings.max(1)).max(1) as u32),
            filter: task.filter.clone(),
        };
        if let Some(page) = readings.read_page(local, Reader::Replay(task.number), &request, out) {
            self.replay_page(local, replicator, searches, page, out);
        }
    }

    /// Starts adding the jobs of a page that was read, with the first job of each lane.
    pub(crate) fn replay_page(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        page: Page,
        out: &mut Effects,
    ) {
        let is_reading = |task: &Task| task.number == page.task && matches!(task.stage, Stage::Reading);
        let Some(at) = self.tasks.iter().position(is_reading) else { return };
        // The task is put back at the same index below.
        let mut task = self.tasks.remove(at);
        // Without a slow node's jobs the others would be added out of order.
        let is_slow = !page.missing.intersection(local.nodes.possible_holders()).is_empty();
        task.waiting = is_slow.then_some("a node does not answer");
        task.is_partial |= !is_slow && !page.missing.is_empty();
        let lanes = if is_slow { Vec::new() } else { lanes_of(page.rows) };
        let count = lanes.len();
        task.stage = Stage::Adding(Adding { lanes, busy: 0, added: 0, next: page.next });
        for lane in 0..count {
            if let Some(job) = task.take_job(lane) {
                searches.add_unique(local, replicator, None, job, out);
            }
        }
        task.finish_page(local.store.now);
        self.tasks.insert(at, task);
        local.store.agenda.work_by(local.store.now + Millis(1));
    }

    /// Handles the result of adding a replayed job. If the job was refused, the rest of its lane waits for the page to
    /// be repeated.
    pub(crate) fn job_was_replayed(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        request: u64,
        result: Result<JobId, Refusal>,
        out: &mut Effects,
    ) {
        let Some(at) = self.tasks.iter().position(|task| task.number == request >> LANE_BITS) else {
            return;
        };
        let Stage::Adding(adding) = &mut self.tasks[at].stage else { return };
        adding.busy = adding.busy.saturating_sub(1);
        adding.added += u64::from(result.is_ok());
        let added = adding.added;
        let mut task = self.tasks.remove(at);
        if added > task.replayed_of_page {
            (task.replayed_of_page, task.progress_at) = (added, local.store.now);
        }
        // A job that can never fit in the queue is left out, since repeating the page would not help.
        task.is_partial |= result == Err(capacity::NEVER_FITS);
        match result {
            Err(why) if why != capacity::NEVER_FITS => task.waiting = Some(why.reason()),
            _ => {
                let lane = (request & ((1 << LANE_BITS) - 1)) as usize;
                if let Some(job) = task.take_job(lane) {
                    searches.add_unique(local, replicator, None, job, out);
                }
            }
        }
        task.finish_page(local.store.now);
        self.tasks.insert(at, task);
        local.store.agenda.work_by(local.store.now + Millis(1));
    }
}

/// Whether the queue retains jobs, or this node still has some from an earlier policy.
fn may_have_retained_jobs(store: &Store, queue: &[u8]) -> bool {
    // REPLAY takes no prefix, so the policy of one does not count.
    store.queues.policy_named(queue).keep_body && !queue.ends_with(b"*")
        || store.outcomes.retained.range(queue, Ctime(0), Ctime(u64::MAX)).next().is_some()
}

/// Sorts the rows of a page into lanes: one per group, ordered by sequence number, and one per ungrouped job.
fn lanes_of(rows: RetainedRows) -> Vec<Vec<(JobId, Vec<u8>)>> {
    let (mut lanes, mut by_group) = (Vec::<Vec<_>>::new(), BTreeMap::new());
    for ((_, id), bytes) in rows {
        let ordering = RetainedJob::read(&bytes)
            .and_then(|retained| Extras::parse(retained.ordering))
            .unwrap_or_default();
        let lane = ordering
            .get(GROUP)
            .map_or(lanes.len(), |group| *by_group.entry(group.to_vec()).or_insert(lanes.len()));
        if lane == lanes.len() {
            lanes.push(Vec::new());
        }
        lanes[lane].push((ordering.number(PLACE), id, bytes));
    }
    let in_reverse = |mut lane: Vec<(Option<u64>, JobId, Vec<u8>)>| {
        lane.sort_by_key(|(place, ..)| *place);
        lane.into_iter().rev().map(|(_, id, bytes)| (id, bytes)).collect()
    };
    lanes.into_iter().map(in_reverse).collect()
}
