//! MOVE: jobs go to another queue, and dead letters back to where they come from.
//!
//! The node that is told to moves the jobs that wait in its queue, piece by piece, and asks the other nodes for theirs as if a
//! client waited here. A job that is moved becomes a new one, which takes its place (`successor.rs`). So a move that was
//! interrupted can be repeated: what was moved halfway ends in the same new job.
//!
//! With a filter each node looks through its jobs (`moving/matches.rs`), and the other nodes send only the jobs that match.
//!
//! A job that may be delivered only once ends first: rather lost than done twice.

mod matches;

use super::Engine;
use super::effect::Effects;
use super::job::JobIndex;
use super::life::{Draft, Due, Then};
use super::persist::Change;
use super::reply::{Refusal, Reply};
use super::request::{JobState, MoveJobs};
use super::successor::{HAND_OVER, Successor, successor_of};
use crate::bus::{Counts, MAX_JOBS, Message};
use crate::types::extras::{DEAD_LETTER, LAST_ERROR, Pairs};
use crate::types::{Derivation, EndReason, Extras, JobId, Millis, NodeSet, UnixMillis};

use matches::Matches;
pub(super) use matches::Shipment;

/// How often jobs are moved, and how many at a time if no rate is given: 10,000 a second.
const TURN: Millis = Millis(10);
const BATCH: u64 = 100;
/// How many moved jobs may wait for their copies before the next ones follow.
const MOST_ON_THEIR_WAY: usize = 1000;
/// How often other nodes are asked for their jobs.
const ASK_EVERY: Millis = Millis(50);
/// After how long without any the work is done. A node that has just got jobs from others gives none away for five seconds.
const DONE_AFTER: Millis = Millis(8000);
/// How many tasks that have ended can still be asked about.
const MOST_TASKS: usize = 100;
/// How many jobs that come from nowhere are passed over in search of a dead letter.
const MOST_PASSED_OVER: usize = 1000;

/// One MOVE.
#[derive(Debug)]
pub(super) struct Task {
    from: Box<[u8]>,
    /// `None`: each job goes back to where it comes from.
    to: Option<Box<[u8]>>,
    /// The search for the jobs that the filter lets pass, if there is a filter.
    matches: Option<Matches>,
    left: u64,
    /// Jobs per second; 0 is as fast as it goes.
    rate: u64,
    moved: u64,
    /// Successors that are counted in `moved` and may still wait for their copies.
    replicating: Vec<JobId>,
    is_running: bool,
    next_at: UnixMillis,
    last_job_at: UnixMillis,
}

impl Engine {
    /// MOVE.
    pub(super) fn move_jobs(&mut self, from: &[u8], request: &MoveJobs<'_>, out: &mut Effects) -> Reply {
        let known = self.moves.iter().position(|task| *task.from == *from);
        match (request, known) {
            (MoveJobs::Start { to, count, rate, filter }, _) => {
                if known.is_some_and(|at| self.moves[at].is_running) {
                    return Reply::Refused(Refusal::IsMoving);
                }
                known.into_iter().for_each(|at| drop(self.moves.remove(at)));
                if self.moves.len() >= MOST_TASKS {
                    match self.moves.iter().position(|task| !task.is_running) {
                        Some(at) => drop(self.moves.remove(at)),
                        None => return Reply::Refused(Refusal::TooManyMoves),
                    }
                }
                self.moves.push(Task {
                    from: from.into(),
                    to: to.map(Into::into),
                    matches: filter.as_deref().map(|filter| Matches::new(Some(filter.clone()))),
                    left: *count,
                    rate: *rate,
                    moved: 0,
                    replicating: Vec::new(),
                    is_running: true,
                    next_at: self.now,
                    last_job_at: self.now,
                });
                self.go_on_moving(out);
                self.work_by(self.now + TURN);
                Reply::Ok
            }
            (MoveJobs::Stop, Some(at)) => {
                self.moves[at].is_running = false;
                self.state_of_move(at)
            }
            (MoveJobs::State, Some(at)) => self.state_of_move(at),
            (MoveJobs::State | MoveJobs::Stop, None) => Reply::Words(Vec::new()),
        }
    }

    fn state_of_move(&self, at: usize) -> Reply {
        let task = &self.moves[at];
        let replicating = task.replicating.iter().filter(|id| self.is_replicating(id)).count() as u64;
        let state = if task.is_running || replicating > 0 { "running" } else { "ended" };
        let rows = [("state", state.to_owned()), ("moved", (task.moved - replicating).to_string())];
        Reply::Words(rows.into_iter().map(|(name, value)| vec![name.into(), value.into()]).collect())
    }

    fn is_replicating(&self, id: &JobId) -> bool {
        self.jobs.find(id).is_some_and(|job| self.jobs[job].state == JobState::WaitReplication)
    }

    /// When jobs are moved next.
    pub(super) fn next_move(&self) -> Option<UnixMillis> {
        self.moves.iter().filter(|task| task.is_running).map(|task| task.next_at).min()
    }

    /// Moves the jobs whose turn it is.
    pub(super) fn go_on_moving(&mut self, out: &mut Effects) {
        for at in 0..self.moves.len() {
            if self.moves[at].is_running && self.moves[at].next_at <= self.now {
                let mut task = self.moves.remove(at);
                self.move_some(&mut task, out);
                self.moves.insert(at, task);
            }
        }
    }

    fn move_some(&mut self, task: &mut Task, out: &mut Effects) {
        let (batch, pause) = match task.rate {
            0 => (BATCH, TURN),
            rate @ 1..=100 => (1, Millis(1000 / rate)),
            rate => (rate / 100, TURN),
        };
        task.next_at = self.now + pause;
        task.replicating.retain(|id| self.is_replicating(id));
        for _ in 0..batch.min(task.left) {
            if task.replicating.len() >= MOST_ON_THEIR_WAY {
                task.last_job_at = self.now;
                return;
            }
            let Some(job) = self.next_to_move(task) else {
                return self.ask_for_more_to_move(task, out);
            };
            let successor = successor_of(&self.jobs[job].id, Derivation::Move);
            self.move_job(job, task.to.as_deref(), out);
            task.replicating.extend(self.is_replicating(&successor).then_some(successor));
            task.last_job_at = self.now;
            task.moved += 1;
            task.left -= 1;
        }
        task.is_running = task.left > 0;
    }

    /// The first job that waits in the queue and has somewhere to go.
    fn next_to_move(&self, task: &mut Task) -> Option<JobIndex> {
        let has_somewhere_to_go = |job: &JobIndex| {
            let origin = origin_of(self.jobs.extras(&self.jobs[*job]));
            task.to.is_some() || origin.is_some_and(|origin| origin != &*task.from)
        };
        if let Some(matches) = &mut task.matches {
            return std::iter::from_fn(|| matches.next(self, &task.from)).find(has_somewhere_to_go);
        }
        let (_, queue) = self.queues.find_queue(&task.from)?;
        queue.iter(&self.jobs).take(MOST_PASSED_OVER).find(has_somewhere_to_go)
    }

    /// No job is at hand: the search goes on, or other nodes may have more.
    fn ask_for_more_to_move(&mut self, task: &mut Task, out: &mut Effects) {
        if task.matches.as_ref().is_some_and(Matches::is_searching) {
            task.next_at = self.now + matches::PAUSE;
            // The other nodes need about as long for their searches, so this time does not count as waiting for them.
            task.last_job_at += matches::PAUSE;
            return;
        }
        task.is_running = !self.nodes.is_alone() && self.now.since(task.last_job_at) < DONE_AFTER;
        if !task.is_running {
            return;
        }
        task.next_at = self.now + matches::ASK_EVERY;
        if let Some(matches) = &mut task.matches {
            return self.send_all(self.able_to_tell(), &matches.begin_again(&task.from), out);
        }
        self.send_all(
            self.nodes.members(),
            &Message::NeedJobs { queue: task.from.to_vec().into(), count: MAX_JOBS },
            out,
        );
        if self.now.since(task.last_job_at) < matches::ASK_EVERY {
            task.next_at = self.now + ASK_EVERY;
        } else {
            // NEEDJOBS brings only jobs that a worker may get, and so none of a paused queue.
            self.send_all(self.able_to_tell(), &matches::request(&task.from, None), out);
        }
    }

    pub(super) fn move_job(&mut self, index: JobIndex, to: Option<&[u8]>, out: &mut Effects) {
        let job = &self.jobs[index];
        let (parent, once, holders) = (job.id, job.is_at_most_once(), job.holders);
        let (mut ttl, mut retry) = (job.expires_at.since(self.now), job.retry);
        let mut extras = self.jobs.extras(job).for_another_job();
        let origin = origin_of(&extras).map(<[u8]>::to_vec);
        let to = to.map_or_else(|| origin.clone().unwrap_or_default(), <[u8]>::to_vec);
        if origin.as_ref() == Some(&to) {
            // It begins anew, and may die again.
            extras.remove(DEAD_LETTER);
            extras.remove(LAST_ERROR);
            let policy = self.policy_by_name(self.queues.find(&to), &to);
            ttl = policy.ttl.millis();
            retry = policy.retry.unwrap_or_else(|| super::add::default_retry(ttl));
        }
        self.take_out_of_queue(index);
        if !once {
            self.set_due(index, Due::HeldBack(HAND_OVER));
            self.mark_changed(index, Change::Standing);
            self.tell_that_held_to(holders, index, HAND_OVER, Counts::NONE, out);
        }
        if self.follow_successor(index, out) {
            return;
        }
        let next = Successor { why: Derivation::Move, queue: &to, extras, ttl, retry };
        let draft = self.draft_successor(index, next);
        if once {
            self.end(index, EndReason::Moved);
            self.create(Draft { holders: NodeSet::EMPTY, ..draft }, Then::Nothing, out);
        } else {
            self.create(draft, Then::End(parent, EndReason::Moved), out);
        }
    }
}

/// The queue in which a dead letter was a job.
fn origin_of<'a>(extras: &'a Extras<'_>) -> Option<&'a [u8]> {
    let story = Pairs::new(extras.get(DEAD_LETTER)?);
    story.into_iter().find(|(name, _)| *name == b"from").map(|(_, queue)| queue)
}
