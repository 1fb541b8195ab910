//! The tally of one job's members: what has become of each, and how many are in each state.
//!
//! A member is *stale* until it has been looked up, and again when the job that stands for it ends, or when its outcome
//! expires. `tallies.rs` looks the stale ones up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::findings::{Finding, may_have_been_missed};
use crate::engine::api::reply::MemberCounts;
use crate::engine::api::request::Restriction;
use crate::engine::store::derived::dead_letter_source;
use crate::types::extras::ENDED_AT;
use crate::types::job_view::JobStatus;
use crate::types::{JobId, UnixMillis, after};

/// A member's index in its tally.
pub(super) type Position = u32;
/// The queue of a member, if that is known. The members of a queue share its name.
type QueueName = Option<Arc<[u8]>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Succeeded,
    Failed,
    Unknown,
}

#[derive(Debug)]
struct Member {
    /// The latest known job of the member: itself, a redrive or a successor.
    job: JobId,
    state: State,
    queue: QueueName,
    /// The job or dead letter whose end makes the member stale.
    watched: Option<JobId>,
    /// In how many rounds in a row no node has reported the job.
    misses: u8,
}

/// What a lookup leaves to do for a member.
pub(super) enum Next {
    Nothing,
    /// This unfinished job is watched now.
    Watch(JobId),
    /// No node has reported the member.
    Missing,
    /// The member must be looked up again before the counts are right.
    LookAgain,
}

#[derive(Debug)]
pub(super) struct MemberTally {
    members: Vec<Member>,
    /// By the queue and then by the number of the state.
    counts: BTreeMap<QueueName, [u32; 4]>,
    watches: BTreeSet<(JobId, Position)>,
    /// When the outcomes expire on which the states of ended members rest.
    expiries: BTreeSet<(UnixMillis, Position)>,
    stale: BTreeSet<Position>,
}

impl MemberTally {
    /// What a member counts against the memory limit, with its watch or its expiry. A tree is about half full.
    pub(super) const MEMBER_BYTES: usize = size_of::<Member>() + 2 * size_of::<(JobId, Position)>();

    pub(super) fn new(mut jobs: Vec<JobId>) -> MemberTally {
        jobs.sort_unstable();
        jobs.dedup();
        let member = |job| Member { job, state: State::Unknown, queue: None, watched: None, misses: 0 };
        let total = jobs.len() as u32;
        MemberTally {
            members: jobs.into_iter().map(member).collect(),
            counts: BTreeMap::from([(None, [0, 0, 0, total])]),
            watches: BTreeSet::new(),
            expiries: BTreeSet::new(),
            stale: (0..total).collect(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn job_at(&self, at: Position) -> JobId {
        self.members[at as usize].job
    }

    /// Counts the members. Those that the user may not read are unknown.
    pub(super) fn counts(&self, user: Option<&Restriction>) -> MemberCounts {
        let visible =
            self.counts.iter().filter(|(queue, _)| user.is_none_or(|user| user.may_read(queue.as_deref())));
        let sum = |state: State| visible.clone().map(|(_, counts)| counts[state as usize]).sum::<u32>();
        let [open, succeeded, failed] = [State::Open, State::Succeeded, State::Failed].map(sum);
        MemberCounts { open, succeeded, failed, unknown: self.len() as u32 - open - succeeded - failed }
    }

    /// Returns the latest job and the queue of each open member, and with `or_unknown` of each unknown one too.
    pub(super) fn open_jobs(&self, or_unknown: bool) -> impl Iterator<Item = (JobId, Option<&[u8]>)> {
        let is_wanted = move |state| state == State::Open || or_unknown && state == State::Unknown;
        let wanted = self.members.iter().filter(move |member| is_wanted(member.state));
        wanted.map(|member| (member.job, member.queue.as_deref()))
    }

    /// Makes the members stale for which this job stands.
    pub(super) fn job_is_gone(&mut self, job: JobId) {
        self.stale.extend(self.watches.range((job, 0)..=(job, Position::MAX)).map(|(_, at)| *at));
    }

    pub(super) fn make_all_stale(&mut self) {
        self.stale = (0..self.len() as Position).collect();
        self.expiries.clear();
    }

    pub(super) fn take_stale(&mut self, now: UnixMillis) -> BTreeSet<Position> {
        while let Some(&(_, at)) = self.expiries.first().filter(|(until, _)| *until <= now) {
            self.expiries.pop_first();
            self.stale.insert(at);
        }
        std::mem::take(&mut self.stale)
    }

    /// Records what a lookup has found about a member.
    pub(super) fn record(&mut self, at: Position, finding: Finding<'_>, now: UnixMillis) -> Next {
        let member = &mut self.members[at as usize];
        member.misses = if matches!(finding, Finding::Nothing) { member.misses.saturating_add(1) } else { 0 };
        let (job, state, view, next) = match finding {
            Finding::Job(view) if !view.has_ended() => {
                (view.details.id, State::Open, view, Next::Watch(view.details.id))
            }
            Finding::Job(view) if let Some(successor) = after::successor_in(&view.details.extras) => {
                (successor, State::Open, view, Next::LookAgain)
            }
            Finding::Letter { id, letter, .. } => (id, State::Failed, letter, Next::Watch(letter.details.id)),
            // The chain of a later job reaches further.
            Finding::Dead(view) if view.details.id != member.job => {
                (view.details.id, State::Failed, view, Next::LookAgain)
            }
            // Without an outcome, the end is forgotten in a moment.
            Finding::Job(view) | Finding::Dead(view) if view.details.extras.get(ENDED_AT).is_some() => {
                self.expiries.insert((now + view.details.ttl, at));
                let state =
                    if view.status == JobStatus::Succeeded { State::Succeeded } else { State::Failed };
                (view.details.id, state, view, Next::Nothing)
            }
            Finding::Nothing if may_have_been_missed(member.job, member.misses) => return Next::LookAgain,
            Finding::Job(_) | Finding::Dead(_) | Finding::Nothing => {
                self.update(at, State::Unknown, None, None);
                return if matches!(finding, Finding::Nothing) { Next::Missing } else { Next::Nothing };
            }
        };
        member.job = job;
        let source = dead_letter_source(&view.details.extras).filter(|_| state == State::Failed);
        let watched = if let Next::Watch(id) = next { Some(id) } else { None };
        self.update(at, state, source.or(view.queue()), watched);
        next
    }

    fn update(&mut self, at: Position, state: State, queue: Option<&[u8]>, watched: Option<JobId>) {
        let member = &mut self.members[at as usize];
        self.counts.entry(member.queue.take()).or_default()[member.state as usize] -= 1;
        let entry = self.counts.entry(queue.map(Arc::from));
        (member.state, member.queue) = (state, entry.key().clone());
        entry.or_default()[state as usize] += 1;
        if let Some(earlier) = std::mem::replace(&mut member.watched, watched) {
            self.watches.remove(&(earlier, at));
        }
        self.watches.extend(watched.map(|job| (job, at)));
    }
}
