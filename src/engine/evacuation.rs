//! A node that leaves gives all that it holds to the others.
//!
//! Each job first gets as many copies elsewhere as its producer asked for, or as there are nodes to keep them. Then one
//! of their holders queues what was queued here, or takes over its delay, and this node removes its record. A job that a
//! worker has keeps its lease: the holders wait for another retry period.
//!
//! A holder of RC1 is not told that this node's copy is gone, and never makes up for it. So a job that such a node holds
//! stays here, too, until it is over, unless others have as many copies as its producer asked for.
//!
//! A pass goes through all jobs, and a bounded number of them is under way at a time. What nobody took is tried again by
//! the next pass.

use std::collections::VecDeque;

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::job::{JobFlags, JobIndex};
use super::request::{JobState, Replication};
use crate::bus::{Message, Notice};
use crate::types::{JobId, Millis, NodeIndex, NodeSet, Span32, UnixMillis};

/// Most jobs that are under way at a time, and most bytes of their bodies: links carry as much in a few milliseconds.
const WINDOW_JOBS: usize = 1000;
const WINDOW_BYTES: usize = 8 << 20;
/// How many slots of the job table one call looks at.
const SLOTS: usize = 1024;
/// The pause after each piece of a pass, and after a whole pass.
const TICK: Millis = Millis(2);
const PASS_PAUSE: Millis = Millis(100);
/// How long a copy may be unconfirmed before the job is left to the next pass.
const PATIENCE: Millis = Millis(1000);
/// How long a leaving node waits before it gives jobs away. Two nodes that leave at the same time must know of each other
/// first, or each would give its jobs to the other.
const NOTICE: Millis = Millis(500);
/// A copy of an at-most-once job is set free a moment after it was made, or never.
const PARKING: Millis = Millis(10_000);

/// A job whose copies are not confirmed yet.
#[derive(Debug)]
struct UnderWay {
    job: JobId,
    bytes: usize,
    since: UnixMillis,
}

/// How far a leaving node has come.
#[derive(Debug, Default)]
pub(super) struct Evacuation {
    /// When it goes on; `None` if this node does not leave.
    at: Option<UnixMillis>,
    /// When this node begins to give jobs away.
    starts_at: UnixMillis,
    /// Where in the job table; `None` between two passes.
    cursor: Option<u64>,
    under_way: VecDeque<UnderWay>,
    /// Since when, until the node is empty for the first time.
    begun: Option<UnixMillis>,
    given: Given,
}

/// What this node has given away since its process started. Holders that were out of reach still look for those jobs here.
#[derive(Clone, Copy, Debug, Default)]
struct Given {
    /// The nodes that got jobs.
    to: NodeSet,
    /// When the youngest of the jobs was created.
    youngest: UnixMillis,
}

impl Evacuation {
    /// When it goes on. Once this node was found empty, only a job that comes to it gives it work again.
    pub(super) fn next_deadline(&self, has_jobs: bool) -> Option<UnixMillis> {
        self.at.filter(|_| has_jobs || self.begun.is_some())
    }

    /// This node does not leave any more. What it gave away stays where it is.
    pub(super) fn stop(&mut self) {
        *self = Evacuation { given: self.given, ..Evacuation::default() };
    }

    /// How many more jobs and bytes may be sent.
    fn room(&self) -> (usize, usize) {
        let bytes: usize = self.under_way.iter().map(|job| job.bytes).sum();
        (WINDOW_JOBS.saturating_sub(self.under_way.len()), WINDOW_BYTES.saturating_sub(bytes))
    }
}

impl Engine {
    /// This node leaves from now on, or has left when it was stopped.
    pub(super) fn begin_evacuation(&mut self) {
        let (now, starts_at) = (self.now, self.now + NOTICE);
        self.evacuation = Evacuation {
            at: Some(starts_at),
            starts_at,
            cursor: Some(0),
            begun: Some(now),
            given: self.evacuation.given,
            ..Evacuation::default()
        };
        self.work_by(starts_at);
    }

    /// Gives away some jobs, if it is time to.
    pub(super) fn go_on_evacuating(&mut self, out: &mut Effects) {
        let now = self.now;
        if self.evacuation.at.is_none_or(|at| at > now) {
            return;
        }
        if !self.nodes.is_leaving() {
            self.evacuation.stop();
            return;
        }
        let mut under_way = std::mem::take(&mut self.evacuation.under_way);
        under_way.retain(|job| now.since(job.since) < PATIENCE && self.jobs.find(&job.job).is_some());
        self.evacuation.under_way = under_way;
        let pause = match self.evacuation.cursor {
            Some(cursor) => {
                self.evacuate_some(cursor, out);
                TICK
            }
            // Another pass would find the same jobs again.
            None if !self.evacuation.under_way.is_empty() => TICK,
            None => {
                self.evacuation.cursor = Some(0);
                PASS_PAUSE
            }
        };
        self.evacuation.at = Some(now + pause);
        if self.jobs.len() == 0
            && let Some(begun) = self.evacuation.begun.take()
        {
            let secs = now.since(begun).0 as f64 / 1000.0;
            tracing::info!(
                "this node is leaving and holds no jobs any more, after {secs:.1} s: it can be stopped"
            );
        }
    }

    fn evacuate_some(&mut self, cursor: u64, out: &mut Effects) {
        let (jobs, bytes) = self.evacuation.room();
        if jobs == 0 || bytes == 0 {
            return;
        }
        let (mut found, mut found_bytes) = (Vec::new(), 0);
        let next = self.jobs.scan(cursor, SLOTS, |index, job| {
            found.push(index);
            found_bytes += job.body.len();
            found.len() < jobs && found_bytes < bytes
        });
        self.evacuation.cursor = (next != 0).then_some(next);
        for index in found {
            self.evacuate(index, out);
        }
    }

    fn evacuate(&mut self, index: JobIndex, out: &mut Effects) {
        let job = &self.jobs[index];
        match job.state {
            // Its producer waits. Once it has its copies, the next pass finds it.
            JobState::WaitReplication => {}
            // It goes when all holders have heard of the acknowledgement. Who is away would deliver the job again.
            JobState::Acked => {}
            JobState::Active if self.is_spare_copy(index) => {
                if self.now.since(job.ctime.millis()) > PARKING {
                    self.drop_record(index);
                }
            }
            // The job could not leave before the file says so, and this node must not seem empty meanwhile.
            _ if self.disk_fails && job.is_at_most_once() && !job.flags.contains(JobFlags::DELIVERED) => {}
            JobState::Active | JobState::Queued => self.copy_elsewhere(index, out),
        }
    }

    /// Whether this is a copy of an at-most-once job that no node has set free. A prepared job stays parked after that, too.
    fn is_spare_copy(&self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        job.is_at_most_once()
            && job.flags.contains(JobFlags::PARKED)
            && (job.flags.contains(JobFlags::ANNOUNCED) || !self.stands_apart(index))
    }

    /// The nodes that jobs can be given to.
    fn takers(&self) -> NodeSet {
        self.candidates(Replication::Sync)
    }

    /// The others that hold a copy, or can be asked for one.
    fn possible_holders(&self, index: JobIndex) -> NodeSet {
        let able = self.takers();
        // See `copy_to_more`.
        let news =
            if self.old_holders(index).is_empty() { able } else { able.intersection(self.nodes.extended()) };
        able.intersection(self.jobs[index].holders).union(news)
    }

    /// How many copies there must be elsewhere before this node removes its own.
    fn copies_needed(&self, index: JobIndex) -> u32 {
        let job = &self.jobs[index];
        let wanted = u32::from(job.replicate).max(1);
        if !job.holders.intersection(self.nodes.those_of_rc1()).is_empty() {
            return wanted;
        }
        // A node that restarts takes jobs again in a moment, or it is suspected and counts no longer.
        let expected_back = self.nodes.reachable().without(self.takers());
        wanted.min(self.possible_holders(index).union(expected_back).len()).max(1)
    }

    fn copies_elsewhere(&self, index: JobIndex) -> u32 {
        self.jobs[index].confirmed.intersection(self.takers()).len()
    }

    fn has_copies_elsewhere(&self, index: JobIndex) -> bool {
        self.copies_elsewhere(index) >= self.copies_needed(index)
    }

    /// Has all other holders confirm their copies, and asks more nodes if they are too few. Only the node that made a
    /// copy knows whether it was confirmed then, and a holder may have left since: what this node believes is not enough.
    fn copy_elsewhere(&mut self, index: JobIndex, out: &mut Effects) {
        let possible = self.possible_holders(index);
        let stays = self.copies_needed(index) > possible.len();
        if possible.is_empty() || stays && self.jobs[index].confirmed.contains_all(possible) {
            return;
        }
        let takers = self.takers();
        let job = &mut self.jobs[index];
        job.confirmed = NodeSet::only(NodeIndex::MYSELF);
        let holders = job.holders.intersection(takers).len();
        let missing = self.copies_needed(index).saturating_sub(holders);
        self.copy_to_more(index, missing, out);
        self.note_under_way(index);
    }

    fn note_under_way(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        let under_way = UnderWay { job: job.id, bytes: job.body.len(), since: self.now };
        self.evacuation.under_way.push_back(under_way);
    }

    /// A node has confirmed its copy of a job that this leaving node holds.
    pub(super) fn copied_elsewhere(&mut self, index: JobIndex, out: &mut Effects) {
        let state = self.jobs[index].state;
        // Before the others know that this node leaves, they may count on it.
        if self.evacuation.starts_at > self.now {
            return;
        }
        if matches!(state, JobState::Active | JobState::Queued) && self.has_copies_elsewhere(index) {
            self.hand_over(index, out);
        }
    }

    /// Enough others hold the job: one of them does what this node would have done next.
    fn hand_over(&mut self, index: JobIndex, out: &mut Effects) {
        let job = &self.jobs[index];
        let (id, holders) = (job.id, job.holders);
        if job.is_at_most_once() && job.flags.contains(JobFlags::DELIVERED) {
            return self.delete_everywhere(index, out);
        }
        let is_mine = !job.flags.contains(JobFlags::ANNOUNCED);
        let taken_over = match job.state {
            JobState::Queued => self.set_free_elsewhere(index, Span32::ZERO, out),
            _ if job.is_leased(self.now) => {
                self.tell_all(holders, id, Notice::Working, out);
                true
            }
            // It waits for the end of its delay.
            _ if is_mine && !job.requeue_at.is_never() => {
                let left = Span32::new(job.requeue_at.since(self.now));
                self.set_free_elsewhere(index, left, out)
            }
            _ => true,
        };
        if taken_over {
            // Another holder may leave next, and must not take this node for one that keeps the job.
            let told = holders.intersection(self.nodes.extended());
            self.send_all(told, &Message::Holders { job: id, nodes: Vec::new().into() }, out);
            let Given { to, youngest } = self.evacuation.given;
            let youngest = youngest.max(self.jobs[index].ctime.millis());
            self.evacuation.given = Given { to: to.union(holders), youngest };
            self.drop_record(index);
        }
    }

    /// A job has come that this node may have given away before. The sender may not know who took the job then, so all takers
    /// count as possible holders, and hear of the acknowledgement.
    pub(super) fn recall_takers(&mut self, index: JobIndex) {
        let (given, job) = (self.evacuation.given, &mut self.jobs[index]);
        if !given.to.is_empty() && job.ctime.millis() <= given.youngest && !job.is_at_most_once() {
            job.holders = job.holders.union(given.to.intersection(self.nodes.members()));
        }
    }

    /// Whether a message that has waited for the disk confirms a copy that this node has given away meanwhile. The shell must
    /// drop such a message: its receiver may be leaving by now, and would remove the last copy.
    pub fn is_withdrawn(&self, message: &Message<'_>) -> bool {
        let confirmed = match message {
            _ if self.evacuation.given.to.is_empty() => &[],
            Message::Notice { job, notice: Notice::GotJob } => std::slice::from_ref(job),
            Message::GotJobs { jobs } => jobs.as_slice(),
            _ => &[],
        };
        confirmed.iter().any(|job| self.jobs.find(job).is_none())
    }

    /// A holder collects the acknowledgement of a job that is not here. If this node gave the job away while that holder was
    /// out of reach, the holder does not know who has the job now, and would forget that it is done: it is told to ask
    /// everybody.
    pub(super) fn name_possible_takers(&mut self, holder: NodeIndex, id: JobId, out: &mut Effects) {
        let may_have_left = self.nodes.is_leaving() || !self.evacuation.given.to.is_empty();
        if may_have_left && self.nodes.extended().contains(holder) {
            // The node that took the job may be out of reach by now.
            let earlier = self.evacuation.given.to.intersection(self.nodes.members());
            let takers = self.takers().union(earlier).without(NodeSet::only(holder));
            let nodes = takers.iter().map(|node| self.nodes.id(node)).collect::<Vec<_>>().into();
            self.send(holder, Outgoing::Other(Box::new(Message::Holders { job: id, nodes })), out);
        }
    }
}
