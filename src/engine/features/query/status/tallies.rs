//! Keeps the tallies of the jobs whose members clients count (`SHOW … BRIEF`) or cancel (`CANCEL BATCH`).
//!
//! Only the node that is asked has a tally (`tally.rs`), and it stores nothing. A request, or *poll*, is answered after
//! the next *pass* over the tally:
//!
//! 1. The node asks all others about the stale members, in rounds of ASKSHOWS. They answer as they do for one job, and
//!    subscribe it to the unfinished jobs, whose ends they report as they do for AFTER.
//! 2. A pass has at least one round, if only an empty one. That shows which nodes are silent, and since links keep their
//!    order, all earlier ends have been reported when it is complete.
//! 3. The node looks up the members that those reports have made stale.
//!
//! So the first poll looks up every member, and a later one only those that have changed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::findings::{Finding, may_know};
use super::tally::{MemberTally, Next, Position};
use super::views::{View, local_views};
use crate::bus::Message;
use crate::engine::api::refusal::PartialCause;
use crate::engine::api::reply::StatusReport;
use crate::engine::api::request::{ShowGlobal, ShowPurpose};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::store::dependencies::AwaitedState;
use crate::engine::store::{Reservation, Store};
use crate::types::extras::ENDED;
use crate::types::job_view::Detail;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How many members a round asks about. Each node needs about a millisecond for them.
const MEMBERS_PER_ROUND: usize = 512;
/// A node that leaves a round unanswered for so long is not waited for during the rest of the pass.
const ROUND_TIMEOUT: Millis = Millis(500);
/// Replaces that after CANCEL BATCH has cancelled jobs, whose ends the nodes handle first.
const ROUND_TIMEOUT_AFTER_CANCEL: Millis = Millis(3000);
/// How long a client waits for a count, and for a cancellation.
const COUNT_TIMEOUT: Millis = Millis(1000);
const CANCEL_TIMEOUT: Millis = Millis(10_000);
/// A tally is dropped at this age, which also bounds the effect of a report that was lost unnoticed.
const LIFETIME: Millis = Millis(600_000);
/// The oldest tallies are dropped if all take more memory than this, or than this share of `maxmemory`.
const MAX_BYTES: usize = 64 << 20;
const MEMORY_SHARE: u64 = 16;
/// Tells the request IDs of rounds from those of inquiries.
const ROUND_MARK: u64 = 1 << 62;

/// A client's request, after its job was found.
#[derive(Debug)]
pub(super) struct Poll {
    client: ClientId,
    request: ShowGlobal,
    report: StatusReport,
    deadline: UnixMillis,
    /// For CANCEL BATCH: the jobs that it has cancelled, and how many of them were known to be unfinished.
    cancelled: BTreeSet<JobId>,
    count: u64,
}

#[derive(Debug)]
struct Round {
    request_id: u64,
    members: Vec<Position>,
    awaited: NodeSet,
    answered: NodeSet,
    until: UnixMillis,
    views: Vec<View>,
    /// The jobs whose ends were reported during the round, so that an answer about them may be out of date.
    gone: BTreeSet<JobId>,
}

#[derive(Debug)]
struct Pass {
    polls: Vec<Poll>,
    unasked: VecDeque<Position>,
    round: Option<Round>,
    /// Whether the pass has come to step 3.
    is_finishing: bool,
    /// The members of the cluster that have left a round unanswered.
    missing: NodeSet,
}

/// A tally, and the work on it.
#[derive(Debug)]
struct Count {
    tally: MemberTally,
    until: UnixMillis,
    pass: Option<Pass>,
    /// The polls that wait for the next pass, and the nodes that have just failed to answer them.
    polls: Vec<Poll>,
    silent: NodeSet,
    /// The nodes without whose answers members were recorded, and those of them that may have an unknown member.
    unheard: NodeSet,
    may_know: NodeSet,
    /// Whether the next pass must look up all members.
    is_outdated: bool,
}

/// All tallies, by the ID with which clients ask for them.
#[derive(Debug, Default)]
pub(crate) struct Tallies {
    counts: BTreeMap<JobId, Count>,
    expiries: BTreeSet<(UnixMillis, JobId)>,
    /// The tallies that have polls or a pass.
    busy: BTreeSet<JobId>,
    last_round: u64,
    bytes: usize,
    reservation: Reservation,
}

impl Tallies {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let work = self.busy.iter().map(|job| self.counts[job].next_deadline());
        work.chain(self.expiries.first().map(|(at, _)| *at)).min()
    }

    pub(super) fn has(&self, job: &JobId) -> bool {
        self.counts.contains_key(job)
    }

    /// Creates the tally of a job that has none.
    pub(super) fn create(&mut self, store: &mut Store, job: JobId, members: Vec<JobId>) {
        let share = Some(store.memory.limit / MEMORY_SHARE).filter(|share| *share > 0);
        let most = share.map_or(MAX_BYTES, |share| MAX_BYTES.min(share as usize));
        while self.bytes > most
            && let Some(&(_, oldest)) = self.expiries.iter().find(|(_, job)| !self.busy.contains(job))
        {
            self.remove(store, oldest);
        }
        let (tally, until, [silent, unheard, may_know]) =
            (MemberTally::new(members), store.now + LIFETIME, [NodeSet::EMPTY; 3]);
        let count = Count {
            tally,
            until,
            pass: None,
            polls: Vec::new(),
            silent,
            unheard,
            may_know,
            is_outdated: false,
        };
        self.bytes += count.bytes();
        store.memory.extend(&mut self.reservation, count.bytes());
        self.expiries.insert((until, job));
        self.counts.insert(job, count);
    }

    fn remove(&mut self, store: &mut Store, job: JobId) {
        let Some(count) = self.counts.remove(&job) else { return };
        self.expiries.remove(&(count.until, job));
        self.bytes -= count.bytes();
        store.memory.shrink(&mut self.reservation, count.bytes());
    }

    /// Adds a poll. The nodes in `silent` have just failed to answer, and are not waited for.
    pub(super) fn poll(&mut self, store: &mut Store, job: JobId, mut poll: Poll, silent: NodeSet) {
        if !self.has(&job) {
            self.create(store, job, Vec::new());
        }
        poll.deadline = store.now + if poll.cancels() { CANCEL_TIMEOUT } else { COUNT_TIMEOUT };
        let count = self.counts.get_mut(&job).expect("it was just created");
        count.polls.push(poll);
        count.silent = count.silent.union(silent);
        self.busy.insert(job);
        store.agenda.work_by(store.now);
    }

    /// Handles the report that a job has ended, or has left one of its holders.
    pub(crate) fn job_is_gone(&mut self, job: JobId) {
        for count in self.counts.values_mut() {
            count.tally.job_is_gone(job);
            count.round_mut().into_iter().for_each(|round| _ = round.gone.insert(job));
        }
    }

    /// Handles a node's answer to a round.
    pub(super) fn on_answer(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        request_id: u64,
        views: Vec<View>,
    ) {
        for job in &self.busy {
            let round = self.counts.get_mut(job).and_then(Count::round_mut);
            if let Some(round) = round.filter(|round| round.request_id == request_id) {
                round.answered.insert(sender);
                round.views.extend(views);
                return store.agenda.work_by(store.now);
            }
        }
    }

    /// Has all members looked up again, because subscriptions or reports may have been lost.
    pub(crate) fn messages_may_be_lost(&mut self) {
        self.counts.values_mut().for_each(|count| count.is_outdated = true);
    }

    /// Drops the tallies for which no client waits, after a flush has released all reserved memory.
    pub(crate) fn jobs_were_flushed(&mut self, store: &mut Store) {
        self.counts.retain(|job, _| self.busy.contains(job));
        self.expiries.retain(|(_, job)| self.busy.contains(job));
        self.bytes = self.counts.values().map(Count::bytes).sum();
        self.messages_may_be_lost();
        self.reservation = Reservation::default();
        store.memory.extend(&mut self.reservation, self.bytes);
    }

    pub(super) fn forget_node(&mut self, node: NodeIndex) {
        self.counts.values_mut().filter_map(Count::round_mut).for_each(|round| round.awaited.remove(node));
    }

    /// Runs a step of each pass that is due, and drops the old tallies.
    pub(super) fn continue_tallies(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        for job in self.busy.clone() {
            let count = self.counts.get_mut(&job).expect("a busy tally is not dropped");
            if count.next_deadline() <= local.store.now {
                self.last_round += 1;
                count.advance(local, replicator, ROUND_MARK | self.last_round, out);
            }
            if count.pass.is_none() && count.polls.is_empty() {
                self.busy.remove(&job);
            }
        }
        while let Some(&(until, job)) = self.expiries.first().filter(|(at, _)| *at <= local.store.now) {
            match self.counts.get_mut(&job).filter(|_| self.busy.contains(&job)) {
                Some(count) => {
                    (count.until, count.is_outdated) = (local.store.now + LIFETIME, true);
                    self.expiries.remove(&(until, job));
                    self.expiries.insert((count.until, job));
                }
                None => self.remove(&mut local.store, job),
            }
        }
    }
}

impl Count {
    fn bytes(&self) -> usize {
        2 * size_of::<Count>() + self.tally.len() * MemberTally::MEMBER_BYTES
    }

    fn round_mut(&mut self) -> Option<&mut Round> {
        self.pass.as_mut()?.round.as_mut()
    }

    /// Returns when a busy tally next has work. Time 0 means at once.
    fn next_deadline(&self) -> UnixMillis {
        match &self.pass {
            Some(Pass { round: Some(round), polls, .. }) if !round.answered.contains_all(round.awaited) => {
                polls.iter().chain(&self.polls).map(|poll| poll.deadline).fold(round.until, UnixMillis::min)
            }
            _ => UnixMillis(0),
        }
    }

    /// Ends the present round if it is over, and begins the next one, which gets `request_id`.
    fn advance(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        request_id: u64,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let mut pass = self.pass.take().unwrap_or_else(|| self.begin_pass(now));
        let is_over = |round: &mut Round| round.answered.contains_all(round.awaited) || round.until <= now;
        if let Some(round) = pass.round.take_if(is_over) {
            self.finish_round(local, &mut pass, round);
            if pass.unasked.is_empty() && !std::mem::replace(&mut pass.is_finishing, true) {
                pass.unasked = self.take_stale(now);
            }
            if pass.unasked.is_empty() {
                let silent = pass.missing.intersection(local.nodes.possible_holders()).union(self.may_know);
                let again = |poll: Poll| poll.finish(local, replicator, &mut self.tally, silent.len(), out);
                let again: Vec<Poll> = pass.polls.into_iter().filter_map(again).collect();
                if !again.is_empty() {
                    self.silent = pass.missing;
                }
                return self.polls.extend(again);
            }
        }
        let round = pass.round.get_or_insert_with(|| {
            let members = pass.unasked.drain(..pass.unasked.len().min(MEMBERS_PER_ROUND)).collect();
            let has_cancelled = pass.polls.iter().any(|poll| !poll.cancelled.is_empty());
            let timeout = if has_cancelled { ROUND_TIMEOUT_AFTER_CANCEL } else { ROUND_TIMEOUT };
            begin_round(local, &self.tally, request_id, members, pass.missing, timeout, out)
        });
        // The counts of an unfinished pass are partial, even if no node is silent.
        let silent = round.awaited.without(round.answered).union(pass.missing).len().max(1);
        for polls in [&mut pass.polls, &mut self.polls] {
            for poll in polls.extract_if(.., |poll| poll.deadline <= now) {
                poll.answer(local, &self.tally, silent, out);
            }
        }
        self.pass = Some(pass);
    }

    fn begin_pass(&mut self, now: UnixMillis) -> Pass {
        let (polls, missing) =
            (std::mem::take(&mut self.polls), std::mem::replace(&mut self.silent, NodeSet::EMPTY));
        Pass { polls, unasked: self.take_stale(now), round: None, is_finishing: false, missing }
    }

    fn take_stale(&mut self, now: UnixMillis) -> VecDeque<Position> {
        if std::mem::take(&mut self.is_outdated) {
            (self.unheard, self.may_know) = (NodeSet::EMPTY, NodeSet::EMPTY);
            self.tally.make_all_stale();
        }
        self.tally.take_stale(now).into_iter().collect()
    }

    /// Records what the other nodes and this one know about the members of a round.
    fn finish_round(&mut self, local: &mut Local, pass: &mut Pass, mut round: Round) {
        let missing = local.nodes.members().without(round.answered);
        pass.missing = pass.missing.union(missing);
        self.is_outdated |= !self.unheard.intersection(round.answered).is_empty();
        if !round.members.is_empty() {
            self.unheard = self.unheard.union(missing);
        }
        let jobs = round.members.iter().map(|at| self.tally.job_at(*at));
        round.views.extend(subscribed_views(local, NodeIndex::MYSELF, jobs));
        // The sort is stable, and of equal views the last counts. This node's is the freshest.
        round.views.sort_by_key(|view| view.details.id);
        let best = |id: JobId| {
            let from = &round.views[round.views.partition_point(|view| view.details.id < id)..];
            from.iter().take_while(|view| view.details.id == id).max_by_key(|view| view.rank())
        };
        for at in round.members {
            let job = self.tally.job_at(at);
            match self.tally.record(at, Finding::of(job, true, best), local.store.now) {
                Next::Watch(job) if round.gone.contains(&job) => self.tally.job_is_gone(job),
                Next::Watch(_) | Next::Nothing => {}
                Next::Missing => self.may_know = self.may_know.union(may_know(local, missing, job)),
                Next::LookAgain => pass.unasked.push_back(at),
            }
        }
    }
}

/// Asks the other nodes about some members. The round does not wait for the nodes in `missing`.
fn begin_round(
    local: &mut Local,
    tally: &MemberTally,
    request_id: u64,
    members: Vec<Position>,
    missing: NodeSet,
    timeout: Millis,
    out: &mut Effects,
) -> Round {
    let asked = local.nodes.query_recipients();
    let jobs = members.iter().map(|at| tally.job_at(*at)).collect();
    local.nodes.send_if_supported(asked, &Message::AskShows { request_id, jobs }, out);
    Round {
        request_id,
        members,
        awaited: asked.without(missing),
        answered: NodeSet::EMPTY,
        until: local.store.now + timeout,
        views: Vec::new(),
        gone: BTreeSet::new(),
    }
}

impl Poll {
    pub(super) fn new(client: ClientId, request: ShowGlobal, report: StatusReport) -> Poll {
        Poll { client, request, report, deadline: UnixMillis::NEVER, cancelled: BTreeSet::new(), count: 0 }
    }

    fn cancels(&self) -> bool {
        self.request.purpose == ShowPurpose::CancelBatch
    }

    fn may_cancel(&self, queue: Option<&[u8]>) -> bool {
        let user = self.request.restriction.as_ref();
        user.is_none_or(|user| user.may_read(queue) && user.may_write(queue.unwrap_or(b"*")))
    }

    /// Acts on a finished pass. Returns the poll if it has cancelled jobs, since one of them may just have got a
    /// successor, which the next pass finds.
    fn finish(
        mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        tally: &mut MemberTally,
        silent: u32,
        out: &mut Effects,
    ) -> Option<Poll> {
        let job = &self.report.job;
        // The job itself comes first, so that the ends of its members do not release it.
        let own = job.extras.get(ENDED).is_none().then_some((job.id, job.queue.as_deref()));
        if self.cancels() && own.is_some_and(|(_, queue)| !self.may_cancel(queue)) {
            local.rt.blocked.answer(self.client, Reply::Refused(Refusal::MayNotCancel), out);
            return None;
        }
        // A silent node may have the unknown members, and gets their ends when it is back.
        let open = self.cancels().then(|| own.into_iter().chain(tally.open_jobs(silent > 0)));
        let is_due =
            |(id, queue): &(JobId, Option<&[u8]>)| self.may_cancel(*queue) && !self.cancelled.contains(id);
        let due: Vec<_> = open.into_iter().flatten().filter(is_due).collect();
        if due.is_empty() {
            self.answer(local, tally, silent, out);
            return None;
        }
        self.count +=
            due.iter().filter(|(id, queue)| queue.is_some() && self.cancelled.insert(*id)).count() as u64;
        let jobs: Vec<JobId> = due.into_iter().map(|(id, _)| id).collect();
        replicator.cancel(local, &jobs, out);
        jobs.iter().for_each(|job| tally.job_is_gone(*job));
        self.cancelled.extend(jobs);
        Some(self)
    }

    /// Replies with what is known. `silent` nodes may know more.
    fn answer(mut self, local: &mut Local, tally: &MemberTally, silent: u32, out: &mut Effects) {
        let reply = match (self.cancels(), silent) {
            (true, 0) => Reply::Int(self.count as i64),
            (true, _) => {
                Reply::Refused(Refusal::Partial { jobs: self.count, cause: PartialCause::Unanswered(silent) })
            }
            (false, _) => {
                self.report.members = Some(tally.counts(self.request.restriction.as_ref()));
                self.report.silent = self.report.silent.max(silent);
                Reply::Status(Box::new(self.report))
            }
        };
        local.rt.blocked.answer(self.client, reply, out);
    }
}

/// Handles ASKSHOWS.
pub(crate) fn answer_shows(
    local: &mut Local,
    sender: NodeIndex,
    request_id: u64,
    jobs: Vec<JobId>,
    out: &mut Effects,
) {
    let views = subscribed_views(local, sender, jobs.into_iter().take(MEMBERS_PER_ROUND)).into_iter();
    let views = views.map(|view| view.into_wire(&local.store, Detail::Fate, out)).collect();
    local.nodes.send_if_supported(NodeSet::only(sender), &Message::Shown { request_id, views }, out);
}

/// Returns this node's views of the chains of `jobs`, and subscribes `node` to the ends of the unfinished ones.
fn subscribed_views(local: &mut Local, node: NodeIndex, jobs: impl Iterator<Item = JobId>) -> Vec<View> {
    let views: Vec<View> = jobs.flat_map(|job| local_views(local, job, true, Detail::Fate)).collect();
    for id in views.iter().filter(|view| !view.has_ended()).map(|view| view.details.id) {
        if local.store.awaited_state(&id) == AwaitedState::Unfinished {
            local.store.outcomes.dependencies.subscribe(id, node);
        }
    }
    views
}
