//! REPLAY: jobs that were kept are delivered again.
//!
//! The node that is told to reads them page by page, as QREAD does, and adds a job for each. Each of these has a key made of
//! the replay's name and the ID of the old job. So a replay that was cut off can be repeated under its name, at any node, and
//! adds only what is missing.

use super::Engine;
use super::effect::Effects;
use super::kept::{AGAIN, KeptJob, KeptRows, Reader};
use super::reply::{Refusal, Reply};
use super::request::{AddJob, AddUnique, OnceAdded, ReadKept, ReplayJobs, Replication, Unique};
use crate::types::extras::ATTRIBUTES;
use crate::types::{BodyArg, Ctime, Extras, Filter, Millis, Span32, UnixMillis};

/// How many jobs are read and added at a time.
const PAGE: u32 = 500;
/// How often it is looked whether all of them have been added.
const LOOK_EVERY: Millis = Millis(5);
/// How long to wait after some could not be added.
const PAUSE: Millis = Millis(1000);
/// For how long a replay can be repeated without doubling what is done already.
const REPEATABLE: Millis = Millis(86_400_000);
/// How many replays a node knows, running or ended.
const MOST_TASKS: usize = 100;

/// One REPLAY.
#[derive(Debug)]
pub(super) struct Task {
    number: u64,
    queue: Box<[u8]>,
    into: Box<[u8]>,
    name: Box<[u8]>,
    filter: Option<Filter>,
    /// Where the page at hand begins.
    from: Ctime,
    to: Ctime,
    stage: Stage,
    replayed: u64,
    look_at: UnixMillis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The next page is to be read.
    Ready,
    /// It is being read.
    Reading,
    /// Its jobs are being added. Then comes the page that begins there, if there is one.
    Adding {
        next: Option<Ctime>,
        jobs: u64,
        /// How many of them do not exist yet.
        missing: u64,
    },
    Ended,
}

impl Engine {
    /// REPLAY.
    pub(super) fn replay(&mut self, queue: &[u8], what: ReplayJobs<'_>, out: &mut Effects) -> Reply {
        let known = self.replays.iter().position(|task| *task.queue == *queue);
        match what {
            ReplayJobs::State | ReplayJobs::Stop => {
                let Some(task) = known.map(|at| &mut self.replays[at]) else {
                    return Reply::Words(Vec::new());
                };
                if matches!(what, ReplayJobs::Stop) {
                    task.stage = Stage::Ended;
                }
                let state = if task.stage == Stage::Ended { "ended" } else { "running" };
                let rows = [
                    ("state", state.into()),
                    ("name", task.name.to_vec()),
                    ("replayed", task.replayed.to_string().into_bytes()),
                ];
                Reply::Words(rows.into_iter().map(|(name, value)| vec![name.into(), value]).collect())
            }
            ReplayJobs::Start { from, to, into, filter, name } => {
                known.into_iter().for_each(|at| drop(self.replays.remove(at)));
                if self.replays.len() >= MOST_TASKS {
                    match self.replays.iter().position(|task| task.stage == Stage::Ended) {
                        Some(at) => drop(self.replays.remove(at)),
                        None => return Reply::Refused(Refusal::TooManyReplays),
                    }
                }
                self.last_replay += 1;
                let name = name.map_or_else(|| self.now.0.to_string().into_bytes(), <[u8]>::to_vec);
                self.replays.push(Task {
                    number: self.last_replay,
                    queue: queue.into(),
                    into: into.unwrap_or(queue).into(),
                    name: name.clone().into(),
                    filter,
                    from,
                    // What is done from now on is none of it.
                    to: to.min(Ctime::at(self.now)),
                    stage: Stage::Ready,
                    replayed: 0,
                    look_at: self.now,
                });
                self.go_on_replaying(out);
                self.work_by(self.now);
                Reply::Words(vec![vec![b"name".to_vec(), name]])
            }
        }
    }

    /// When it is looked at the replays next.
    pub(super) fn next_replay(&self) -> Option<UnixMillis> {
        let waits = |task: &&Task| !matches!(task.stage, Stage::Ended | Stage::Reading);
        self.replays.iter().filter(waits).map(|task| task.look_at).min()
    }

    /// Reads the next page of each replay that has added the last one.
    pub(super) fn go_on_replaying(&mut self, out: &mut Effects) {
        for at in 0..self.replays.len() {
            let is_short = self.is_short_of_memory();
            let task = &mut self.replays[at];
            if task.look_at > self.now {
                continue;
            }
            match task.stage {
                Stage::Reading | Stage::Ended => continue,
                _ if is_short || self.searches.adds_for_replay(task.number) => {
                    task.look_at = self.now + if is_short { PAUSE } else { LOOK_EVERY };
                    continue;
                }
                Stage::Adding { missing: 1.., .. } => {
                    // Once more: those that were added are known.
                    task.look_at = self.now + PAUSE;
                    task.stage = Stage::Ready;
                    continue;
                }
                Stage::Adding { next, jobs, .. } => {
                    task.replayed += jobs;
                    let Some(next) = next.filter(|next| *next <= task.to) else {
                        task.stage = Stage::Ended;
                        continue;
                    };
                    task.from = next;
                }
                Stage::Ready => {}
            }
            task.stage = Stage::Reading;
            let (reader, queue) = (Reader::Replay(task.number), task.queue.clone());
            let (from, to, filter) = (task.from, task.to, task.filter.clone());
            self.read(reader, &ReadKept { queue: &queue, from, to, count: PAGE, filter }, out);
        }
    }

    /// One more job of the page at hand exists.
    pub(super) fn job_was_replayed(&mut self, number: u64) {
        if let Some(task) = self.replays.iter_mut().find(|task| task.number == number)
            && let Stage::Adding { missing, .. } = &mut task.stage
        {
            *missing = missing.saturating_sub(1);
        }
    }

    /// A page was read: adds a job for each row.
    pub(super) fn replay_rows(
        &mut self,
        number: u64,
        rows: KeptRows,
        next: Option<Ctime>,
        out: &mut Effects,
    ) {
        let Some(at) = self.replays.iter().position(|task| task.number == number) else { return };
        let task = &mut self.replays[at];
        if task.stage != Stage::Reading {
            return;
        }
        task.stage = Stage::Adding { next, jobs: rows.len() as u64, missing: rows.len() as u64 };
        task.look_at = self.now + LOOK_EVERY;
        let (into, name, is_same) = (task.into.clone(), task.name.clone(), task.into == task.queue);
        self.work_by(self.now + LOOK_EVERY);
        for ((_, id), bytes) in rows {
            let kept = KeptJob::read(&bytes).expect("a reading takes only rows that it can read");
            let mut extras = Extras::NONE;
            if !kept.attributes.is_empty() {
                extras.set(ATTRIBUTES, kept.attributes);
            }
            let word = if is_same { AGAIN } else { b"replay " };
            let key = [word, &name, b" ", &id.text()].concat().into();
            let job = AddJob {
                queue: &into,
                body: BodyArg::Owned(kept.body.to_vec()),
                timeout: Millis(0),
                replicate: None,
                ttl: None,
                retry: None,
                delay: Span32::ZERO,
                at: None,
                maxlen: None,
                replication: Replication::Sync,
                extras,
            };
            let once_added = Some(OnceAdded::Replayed { task: number });
            let unique =
                Unique { key, window: Some(REPEATABLE), is_cause: true, once_added, ..Unique::default() };
            self.add_unique(None, AddUnique { job, unique }, out);
        }
    }
}
