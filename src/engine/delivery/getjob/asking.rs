//! Requests what the jobs of a fetch lack, and waits for the answers.
//!
//! Say that a worker repeats `GETJOB FROM urgent bulk` at node A, which has a backlog in `bulk`. The jobs of `urgent` are at
//! node B, or lack a vote (`groups/`) or a permit (`limits.rs`). Each takes a round trip, so if the worker took what is
//! deliverable, `urgent` would starve. The fetch therefore spends a round on asking:
//!
//! 1. It plans its claims (`plan.rs`). If the reports about its sources have yet to come, it waits for those instead.
//! 2. It requests the jobs, permits and votes that the claims lack, all at once.
//! 3. It waits for the answers, or until the nodes count as late. Then the fetch runs again.
//!
//! A client in such a round is an *asker*. It is not in the line of any queue. Other nodes cannot pull the jobs that it has
//! claimed.

use super::askers::{Askers, Awaited};
use super::plan::{Claim, Plan};
use super::rules::{self, Outlook};
use super::{Fetch, Sources};
use crate::engine::api::Effects;
use crate::engine::api::request::Wait;
use crate::engine::delivery::Delivery;
use crate::engine::delivery::routing::Peers;
use crate::engine::delivery::routing::pulling::Pulled;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::requester::Requester;
use crate::engine::store::{Queue, Store};
use crate::engine::timeouts::VOTE_LIFETIME;
use crate::types::{NodeSet, UnixMillis};

/// How many votes may be called in advance, for later fetches. Few, because a job that has won its vote is delivered
/// before any job that arrives meanwhile.
const MAX_VOTES_AHEAD: u32 = 8;
/// How many askers that still wait can be overtaken by a later one that has its answers. Each change of a queue examines
/// the waiting askers, so without this bound the work would grow with the square of their number.
const MAX_OVERTAKEN: usize = 16;
/// How many queues of a pattern a fetch passes over to find a job that is here.
const MAX_PASSED_QUEUES: usize = 256;
/// How many fetches run again between two runs of background work.
const MAX_RESUMED_PER_RUN: usize = 256;

/// The clients that ask.
#[derive(Debug, Default)]
pub(in crate::engine::delivery) struct Asking {
    pub(super) askers: Askers,
    plan: Plan,
    /// Until when no client waits for a vote, because one has waited in vain. A stalled node or a missing majority delays the
    /// votes of all queues.
    skips_votes_until: UnixMillis,
    /// How many fetches have run again since the last run of background work.
    resumed: usize,
    /// How often a grant has opened a parked queue that shares a limit.
    pub(in crate::engine::delivery) openings: u64,
    /// Whether reports have come in this step.
    pub(in crate::engine::delivery) has_reports: bool,
    /// Whether askers that have their reports must wait for the next run of background work.
    pub(in crate::engine::delivery) has_backlog: bool,
}

impl Asking {
    /// Counts a fetch that runs again. Returns false if it must wait for the next run of background work.
    pub(super) fn may_resume(&mut self) -> bool {
        self.resumed += 1;
        self.resumed <= MAX_RESUMED_PER_RUN
    }

    /// Whether [`Asking::may_resume`] would return true.
    pub(super) fn could_resume(&self) -> bool {
        self.resumed < MAX_RESUMED_PER_RUN
    }

    /// Sums the claims on a queue. The audit compares this with its count.
    pub(in crate::engine::delivery) fn claimed_of(&self, queue_id: QueueId) -> u32 {
        let claims = self.askers.requests().map(|request| request.claim);
        claims.filter(|claim| claim.queue_id == queue_id).map(|claim| claim.jobs).sum()
    }
}

/// A claim, and what was requested for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) claim: Claim,
    pulled: Option<Pulled>,
    /// The value of `Demand::finished` at the request for a permit. A refusal that the coordinator sent before it knew this
    /// count is ignored.
    ///
    /// Say that a worker acknowledges a job of a queue with `in-flight 1`, and fetches again at once. An earlier
    /// refusal must not send it to another queue, because its acknowledgement has just freed the permit.
    finished_permits: u64,
    /// How many permits the queue had requested in all when the claim was made. The claim waits for no later permits.
    requested_permits: u64,
    /// How often the queue had been refused before. The claim waits for no answer after its own refusal, because with many
    /// queues, one would always have been invited again.
    refusals: u64,
    /// The token of the last vote that had been called then. The claim waits for no later vote.
    last_motion: u64,
    /// Whether the claim waits for a vote although jobs without a group are here.
    is_groups_turn: bool,
    /// The value of `Asking::openings` then.
    openings: u64,
}

/// The answers that a claim still lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Lacks {
    jobs: bool,
    vote: bool,
    permit: bool,
}

impl Delivery {
    /// Begins a round if the jobs that the fetch should get are not deliverable here yet. Returns true if the client waits.
    #[inline]
    pub(super) fn ask<'a>(
        &mut self,
        local: &mut Local,
        fetch: &mut Fetch,
        sources: &impl Sources<'a>,
        queues: &mut [Option<QueueId>],
        out: &mut Effects,
    ) -> bool {
        if self.needs_no_plan(local, fetch, queues) {
            return false;
        }
        let mut plan = std::mem::take(&mut self.asking.plan);
        let awaited = self.request_round(local, fetch, sources, queues, &mut plan, out);
        self.asking.plan = plan;
        let Some(awaited) = awaited else { return false };
        // A client that was blocked, and awaits only reports, continues its last round.
        let was_blocked = std::mem::take(&mut fetch.was_blocked);
        let is_new_round = !was_blocked || !awaited.requests().is_empty();
        fetch.rounds = fetch.rounds.saturating_add(is_new_round.into());
        fetch.has_claimed |= !awaited.requests().is_empty();
        let until = local.store.now + local.nodes.answer_timeout();
        let key = self.suspend(local, *fetch, sources, until);
        self.asking.askers.insert(key, awaited);
        true
    }

    /// Whether the queues that the fetch will use have no limit, no groups, and no jobs on other nodes. That is the common
    /// case.
    #[inline]
    fn needs_no_plan(&self, local: &Local, fetch: &Fetch, queues: &[Option<QueueId>]) -> bool {
        let mut with_jobs = 0;
        for queue_id in queues {
            let queue = queue_id.and_then(|queue_id| local.store.queues.queue(queue_id));
            let is_plain = |queue: &&Queue| queue.requester().is_none() && !queue.has_groups();
            let Some(queue) =
                queue.filter(is_plain).filter(|queue| self.routing.is_alone_with(queue, local.store.now))
            else {
                return false;
            };
            with_jobs += u64::from(queue.has_next());
            if with_jobs == fetch.wanted {
                break;
            }
        }
        true
    }

    /// Plans a fetch, and sends its requests. Returns what the client should wait for.
    #[inline(never)]
    fn request_round<'a>(
        &mut self,
        local: &mut Local,
        fetch: &mut Fetch,
        sources: &impl Sources<'a>,
        queues: &mut [Option<QueueId>],
        plan: &mut Plan,
        out: &mut Effects,
    ) -> Option<Awaited> {
        let mut peers = self.routing.peers(local);
        loop {
            self.plan(local, fetch, sources, queues, &mut peers, plan);
            if plan.claims.is_empty() {
                if fetch.wait == Wait::Moment && self.routing.has_pulled_from_late_node() {
                    // The pulled jobs will arrive before the answer to this request, so NOHANG waits for that answer.
                    fetch.first_request = Some(self.routing.request_answers());
                }
                return None;
            }
            let reports =
                self.watch_for_fetch(local, sources, queues, plan.sources, fetch.wanted, peers, out);
            fetch.first_request = fetch.first_request.or(self.routing.request_in_outbox());
            if let Some(request_id) = reports {
                return Some(Awaited::Reports(request_id));
            }
            let requests = self.request_claims(local, plan, peers, out);
            let is_refused = |request: &Request| {
                local.store.queues.queue(request.claim.queue_id).is_some_and(|queue| queue.is_parked())
            };
            // If a permit was refused at once, the next queue has the turn.
            let plans_again = requests.iter().any(is_refused);
            let mut lacking =
                requests.iter().filter(|request| self.lacks(local, request) != Lacks::default());
            if !plans_again && lacking.clone().next().is_some() {
                let prefix_of = |request: &Request| sources().nth(request.claim.source)?.prefix();
                if lacking.all(|it| {
                    prefix_of(it).is_some_and(|prefix| self.can_do_without(local, it, prefix, peers))
                }) {
                    let prefixes = sources().take(plan.sources).filter_map(|source| source.prefix());
                    prefixes.for_each(|prefix| self.prefetch_evenly(&mut local.store, prefix, peers));
                    release(local, &requests);
                    return None;
                }
                if requests.iter().any(|request| request.pulled.is_some()) {
                    let prefixes = sources().take(plan.sources).filter_map(|source| source.prefix());
                    prefixes.for_each(|prefix| self.prefetch_by_pattern(&mut local.store, prefix, peers));
                    self.prefetch_by_name(&mut local.store, queues, fetch.wanted, peers);
                }
                if requests.iter().any(|request| request.requested_permits > 0) {
                    let prefixes = sources().take(plan.sources).filter_map(|source| source.prefix());
                    prefixes.for_each(|prefix| self.request_permits_ahead(local, prefix, out));
                }
                return Some(Awaited::Claims(requests));
            }
            release(local, &requests);
            if !plans_again {
                return None;
            }
        }
    }

    /// Records the planned claims, and requests what they lack.
    fn request_claims(
        &mut self,
        local: &mut Local,
        plan: &Plan,
        peers: Peers,
        out: &mut Effects,
    ) -> Box<[Request]> {
        let (now, mut unfilled) = (local.store.now, plan.unfilled);
        let request = |&claim: &Claim| {
            let queue_id = claim.queue_id;
            local.store.queues.open(queue_id, now).traffic_mut(now).claimed += claim.jobs;
            self.note_asking_worker(&mut local.store, queue_id, claim.chunk_size.unwrap_or(1));
            let requester = local.store.queues.queue(queue_id).and_then(Queue::requester);
            let refusals = requester.map_or(0, Requester::refusals);
            let finished_permits = self.request_claimed_permits(local, queue_id, peers, out);
            let queue = local.store.queues.queue(queue_id).expect("it was opened above");
            let lacks_permit = queue.requester().is_some_and(|requester| requester.permits() == 0);
            let requested_permits = queue.requester().map_or(0, |requester| requester.demand().requested());
            let may_get_permit = !(lacks_permit && (claim.is_doubtful || queue.is_parked()));
            // A slow worker would otherwise take a job without a group, and the vote might lapse before its next fetch.
            let is_groups_turn = queue.next_to_vote_on(0, 0).is_some()
                && peers.jobs_ahead(queue, now) == 0
                && self.may_await_votes(local, peers);
            if may_get_permit
                && queue.has_groups()
                && (is_groups_turn || queue.voted_count() < queue.claimed())
            {
                // Quick workers would wait a round trip for each job, so the votes for their next fetches run at the same time.
                let ahead = if queue.requester().is_some() { 0 } else { peers.jobs_ahead(queue, now) };
                self.call_votes_for_claims(local, queue_id, ahead.min(MAX_VOTES_AHEAD), out);
            }
            let pulled = may_get_permit
                .then(|| self.routing.pull_for(local, queue_id, claim.jobs, &mut unfilled, peers));
            Request {
                claim,
                pulled: pulled
                    .flatten()
                    .or_else(|| Pulled::of_earlier_claims(local.store.queues.queue(queue_id)?)),
                finished_permits,
                requested_permits,
                refusals,
                last_motion: self.grouping.last_motion(),
                is_groups_turn,
                openings: self.asking.openings,
            }
        };
        plan.claims.iter().map(request).collect()
    }

    /// Whether a pattern's quick workers take a job that is here, instead of waiting for the older one that a claim has pulled. One of
    /// their next fetches gets that.
    fn can_do_without(&self, local: &Local, request: &Request, prefix: &[u8], peers: Peers) -> bool {
        let Store { queues, now, .. } = &local.store;
        let is_plain = |queue: &&Queue| queue.requester().is_none() && !queue.has_groups();
        let queue_of = |queue_id| queues.queue(queue_id).filter(is_plain);
        queue_of(request.claim.queue_id)
            .is_some_and(|queue| queue.is_empty() && request.claim.chunk_size.is_none())
            && self
                .patterns
                .by_prefix
                .get(prefix)
                .is_some_and(|it| it.taken.within(peers.pull_period(), *now) > 1)
            && queues
                .with_jobs(prefix)
                .take(MAX_PASSED_QUEUES)
                .filter_map(queue_of)
                .any(Queue::has_unclaimed_job)
    }

    /// Whether a client may wait for the votes of the other nodes.
    pub(super) fn may_await_votes(&self, local: &Local, peers: Peers) -> bool {
        self.asking.skips_votes_until <= local.store.now && peers.are_all_prompt()
    }

    /// Returns the answers that a claim still waits for.
    fn lacks(&self, local: &Local, request: &Request) -> Lacks {
        let Some(queue) = local.store.queues.queue(request.claim.queue_id) else { return Lacks::default() };
        let possible = |requester: &Requester| match requester.is_refusal_outdated(request.finished_permits) {
            true => u32::MAX,
            false => requester.likely_permits(local.store.now),
        };
        let jobs = request.claim.jobs.min(queue.requester().map_or(u32::MAX, possible));
        let may_vote = self.asking.skips_votes_until <= local.store.now;
        Lacks {
            jobs: request.pulled.is_some_and(|pulled| pulled.is_awaited(queue, jobs)),
            vote: may_vote
                && queue.open_votes() > 0
                && (queue.voted_count() < jobs || request.is_groups_turn && !queue.has_won_vote())
                && self.grouping.awaits_ballots(local, request.last_motion),
            permit: queue.requester().is_some_and(|requester| {
                requester.permits() < jobs.min(queue.obtainable_count())
                    && requester.received() < request.requested_permits
                    && !requester.was_refused_since(request.refusals, request.finished_permits)
            }),
        }
    }

    /// Resumes the askers that have all their answers, oldest first. It examines the askers with a claim on `claimed_queue`,
    /// or the askers that wait for reports if that is `None`.
    ///
    /// It may stop early. An asker that leaves marks its queues as ready, so the askers behind it are examined then.
    pub(super) fn resume_askers(
        &mut self,
        local: &mut Local,
        claimed_queue: Option<QueueId>,
        out: &mut Effects,
    ) {
        let (mut numbers, mut overtaken) = (self.asking.askers.numbers(), 0);
        while overtaken <= MAX_OVERTAKEN
            && let Some((key, awaited)) = self.asking.askers.next(claimed_queue, &mut numbers)
        {
            local.store.agenda.effort.add_jobs(1);
            let (slot, now) = (key.slot, local.store.now);
            let lacking =
                awaited.requests().iter().find(|request| self.lacks(local, request) != Lacks::default());
            let is_waiting = match *awaited {
                Awaited::Reports(request_id) => self.routing.awaits_prompt_peers(local, request_id),
                Awaited::AllReports(request_id) => self.routing.awaits_any_peer(local, request_id),
                Awaited::Claims(_) => lacking.is_some(),
            };
            let awaits_one_vote_or_permit = lacking.is_some_and(|Request { claim, pulled, .. }| {
                Some(claim.queue_id) == claimed_queue && claim.jobs == 1 && pulled.is_none()
            });
            if awaits_one_vote_or_permit {
                // That vote or permit is for this asker, so later ones must not overtake it.
                return;
            } else if is_waiting {
                overtaken += 1;
            } else if self.asking.may_resume() {
                self.resume(local, slot, None, out);
            } else {
                self.asking.has_backlog |= claimed_queue.is_none();
                if let Some(queue_id) = claimed_queue {
                    self.review_queue_by(&mut local.store, queue_id, now);
                }
                return local.store.agenda.work_by(now);
            }
        }
    }

    /// If reports have come in this step, resumes the askers that have all of theirs, and returns true.
    #[inline]
    pub(crate) fn resume_after_reports(&mut self, local: &mut Local, out: &mut Effects) -> bool {
        let has_reports = std::mem::take(&mut self.asking.has_reports);
        if has_reports {
            self.resume_askers(local, None, out);
        }
        has_reports
    }

    /// Renews the budget for resuming askers, at the start of a run of background work.
    pub(in crate::engine::delivery) fn continue_resuming(&mut self) {
        self.asking.resumed = 0;
        self.asking.has_reports |= std::mem::take(&mut self.asking.has_backlog);
    }

    /// Ends the claims of the waiter in `slot`, if it is an asker. Returns whether it can now take the jobs that it has claimed.
    pub(super) fn end_asking(&mut self, local: &mut Local, slot: u32) -> bool {
        let Some(Awaited::Claims(requests)) = self.asking.askers.remove(slot) else { return false };
        release(local, &requests);
        // A queue may have been refused because it is the turn of another one, which the fetch has skipped.
        let has_yielded = |request: &Request| {
            request.openings < self.asking.openings
                && local.store.queues.queue(request.claim.queue_id).is_some_and(Queue::is_parked)
        };
        if requests.iter().any(has_yielded) {
            return false;
        }
        let peers = self.routing.peers(local);
        let facts_of = |request: &Request| {
            let queue_id = request.claim.queue_id;
            let queue = local.store.queues.queue(queue_id)?;
            let facts = self.facts_of(local, queue_id, queue, peers);
            let has_job = facts.deliverable > 0 && !queue.lacks_jobs_for_chunk();
            (rules::outlook(facts, true) != Outlook::Nothing).then_some((request.claim.is_fallback, has_job))
        };
        // The first remaining claim must have a job, even if it is a fallback. Later fallbacks need none.
        let mut remaining = requests.iter().filter_map(facts_of);
        remaining.next().is_some_and(|(_, has_job)| has_job)
            && remaining.all(|(is_fallback, has_job)| is_fallback || has_job)
    }

    /// Records which answers have not come for the waiter in `slot`, so that the next clients do not wait for them.
    pub(super) fn note_missing_answers(&mut self, local: &mut Local, slot: u32) {
        let (now, Some(awaited)) = (local.store.now, self.asking.askers.in_slot(slot)) else { return };
        let mut late = self.routing.overdue_peers(local);
        for request in awaited.requests() {
            let (lacks, queue_id) = (self.lacks(local, request), request.claim.queue_id);
            let coordinator = local.coordinator(queue_id).and_then(|id| local.nodes.find_member(&id));
            let Some(queue) = local.store.queues.queue_mut(queue_id) else { continue };
            if lacks.jobs {
                late = late.union(queue.traffic_mut(now).suppliers.give_up());
            }
            if lacks.vote {
                self.asking.skips_votes_until = now + VOTE_LIFETIME;
            }
            if let Some(requester) = queue.requester_mut().filter(|_| lacks.permit) {
                requester.await_answer();
                late = late.union(coordinator.map_or(NodeSet::EMPTY, NodeSet::only));
            }
        }
        local.nodes.note_late(late, now);
    }
}

/// Ends claims. Their unused permits are returned at the end of the step.
fn release(local: &mut Local, requests: &[Request]) {
    for Request { claim: Claim { queue_id, jobs, .. }, .. } in requests {
        let store = &mut local.store;
        store.queues.open(*queue_id, store.now).traffic_mut(store.now).claimed -= jobs;
        store.queues.watch_idle(*queue_id, store.now);
        store.agenda.mark_ready(*queue_id);
    }
}
