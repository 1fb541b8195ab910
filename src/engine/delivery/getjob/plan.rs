//! Chooses the queues from which a fetch would get its jobs if the cluster were one node.
//!
//! The result is a *claim* on each. For `GETJOB COUNT 4 FROM a b`, with one job in `a` and nine in `b` on any nodes, the claims
//! are 1 and 3. While the permit of a queue is doubtful, the plan goes on to the next queue with a *fallback* claim. So one round
//! trip covers all queues, however many refuse.
//!
//! The queue of a chunk is chosen as for one job. It is claimed only if no earlier source has a job, and then no later one is.

use super::rules::{self, Facts, Outlook, Permits};
use super::{Fetch, MAX_ROUNDS, Sources};
use crate::engine::delivery::Delivery;
use crate::engine::delivery::limits::is_slow_rate_free;
use crate::engine::delivery::routing::Peers;
use crate::engine::delivery::shares::divide;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::Queue;
use crate::engine::store::queue::requester::Prospect;

/// The most jobs that one fetch asks for.
const MAX_CLAIMED_JOBS: u64 = 10_000;
/// The most fallback claims of a fetch, and of one of its patterns.
const MAX_FALLBACKS: usize = 256;
const MAX_FALLBACKS_BY_PATTERN: usize = 32;
/// How many queues a pattern passes over because only late nodes have their jobs, before it forgets those reports.
const MAX_LATE_QUEUES: usize = 32;

/// The jobs that a fetch will take from one queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) queue_id: QueueId,
    pub(super) jobs: u32,
    pub(super) is_doubtful: bool,
    pub(super) is_fallback: bool,
    pub(super) chunk_size: Option<u32>,
    /// The position of its source in the request.
    pub(super) source: usize,
}

/// The result of planning. The buffers are reused.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) claims: Vec<Claim>,
    /// How many sources were considered.
    pub(super) sources: usize,
    /// How many of the wanted jobs no claim covers.
    pub(super) unfilled: u32,
    /// How many more queues are doubtful if nothing is known of their permits.
    doubts_left: usize,
    jobs: Vec<u32>,
}

/// Counts the sources of a fetch, or the queues of a pattern, that have a job for it.
#[derive(Clone, Copy, Default)]
struct ClaimCounts {
    claimed: u32,
    /// Those that are not doubtful.
    sure: u32,
}

impl Delivery {
    /// Plans a fetch. `queues` has the queue of each source that names an existing one.
    pub(super) fn plan<'a>(
        &mut self,
        local: &mut Local,
        fetch: &Fetch,
        sources: &impl Sources<'a>,
        queues: &[Option<QueueId>],
        peers: &mut Peers,
        plan: &mut Plan,
    ) {
        let mut count = fetch.wanted.min(MAX_CLAIMED_JOBS) as u32;
        plan.doubts_left = rules::doubts(fetch.has_claimed, fetch.rounds >= MAX_ROUNDS - 1);
        let mut counts = ClaimCounts::default();
        plan.claims.clear();
        for (at, (source, queue_id)) in sources().zip(queues).enumerate() {
            let first = plan.claims.len();
            plan.sources = at + 1;
            let chunk_size = source.chunk().map(|chunk| chunk.size.get().min(MAX_CLAIMED_JOBS as u32));
            if chunk_size.is_some() && counts.sure > 0 {
                continue;
            } else if let Some(prefix) = source.prefix() {
                self.plan_pattern(
                    local,
                    prefix,
                    at,
                    if chunk_size.is_some() { 1 } else { count },
                    peers,
                    plan,
                );
            } else if let Some(queue_id) = queue_id {
                let claim = self.claim_on(local, *queue_id, at, &mut plan.doubts_left, peers);
                plan.claims.extend(claim);
            }
            let claims = &mut plan.claims[first..];
            for claim in &mut *claims {
                claim.is_fallback |= counts.claimed >= count || (chunk_size.is_some() && counts.claimed > 0);
                (claim.chunk_size, claim.jobs) = (chunk_size, claim.jobs.min(chunk_size.unwrap_or(u32::MAX)));
            }
            if chunk_size.is_some() && counts.claimed == 0 && !claims.is_empty() {
                count = 1;
            }
            counts.claimed += u32::from(!claims.is_empty());
            counts.sure += u32::from(claims.iter().any(|claim| !claim.is_doubtful));
            if counts.sure >= count || plan.claims.len() >= count as usize + MAX_FALLBACKS {
                break;
            }
        }
        plan.divide(count);
    }

    /// Adds claims on the queues of a pattern whose turn it is.
    fn plan_pattern(
        &mut self,
        local: &mut Local,
        prefix: &[u8],
        source: usize,
        count: u32,
        peers: &mut Peers,
        plan: &mut Plan,
    ) {
        let (mut counts, mut position, mut late) = (ClaimCounts::default(), None, 0);
        while counts.sure < count
            && counts.claimed < count + MAX_FALLBACKS_BY_PATTERN as u32
            && let Some(next @ (_, queue_id)) =
                local.store.queues.next_by_age(prefix, position, &local.store.jobs)
        {
            position = Some(next);
            if let Some(claim) = self.claim_on(local, queue_id, source, &mut plan.doubts_left, peers) {
                plan.claims.push(Claim { is_fallback: counts.claimed >= count, ..claim });
                counts = ClaimCounts {
                    claimed: counts.claimed + 1,
                    sure: counts.sure + u32::from(!claim.is_doubtful),
                };
            } else if peers.has_late_supplier(local, queue_id) {
                late += 1;
                if late > MAX_LATE_QUEUES {
                    self.routing.forget_late_suppliers(&mut local.store, queue_id, *peers);
                }
            }
        }
    }

    /// Returns a claim on all jobs that a queue may have for a fetch.
    fn claim_on(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        source: usize,
        doubts_left: &mut usize,
        peers: &mut Peers,
    ) -> Option<Claim> {
        self.routing.review_suppliers(local, queue_id, peers);
        let queue = local.store.queues.queue(queue_id)?;
        let mut facts = self.facts_of(local, queue_id, queue, *peers);
        // Under a shared limit, one refusal makes the next likely, whatever the queue was granted before.
        let has_rivals = queue.requester().is_some_and(|requester| requester.draws.have_rivals());
        if let Some(permits) = facts.permits.as_mut().filter(|_| has_rivals && *doubts_left > 0) {
            permits.prospect = permits.prospect.and(Some(Prospect::Contested));
        }
        let (jobs, is_doubtful) = match rules::outlook(facts, *doubts_left > 0) {
            Outlook::Nothing => return None,
            Outlook::Jobs(jobs) => (jobs, false),
            Outlook::Doubtful(jobs) => (jobs, true),
        };
        *doubts_left = doubts_left.saturating_sub((is_doubtful && !has_rivals).into());
        Some(Claim { queue_id, jobs, is_doubtful, is_fallback: false, chunk_size: None, source })
    }

    pub(super) fn facts_of(&self, local: &Local, queue_id: QueueId, queue: &Queue, peers: Peers) -> Facts {
        let (now, leases) = (local.store.now, local.store.queues.in_flight(queue_id));
        let can_vote = !queue.has_groups() || self.may_await_votes(local, peers);
        let permits = queue.requester().map(|requester| {
            // A queue without room is still asked once, since only the refusal parks it. The earlier claims may be refused
            // because they have asked before a permit was freed.
            let room = requester.draws.room(leases).max(requester.permits()).max(1);
            let room = room.saturating_add(if requester.has_just_freed(now) { queue.claimed() } else { 0 });
            let prospect = || match requester.prospect(leases, now) {
                // Every node has the records of a slow rate, and each needless permit would cost two more.
                Prospect::Unknown if is_slow_rate_free(local, &requester.draws) => Prospect::Likely,
                prospect => prospect,
            };
            Permits {
                held: requester.permits(),
                possible: requester.likely_permits(now).min(room),
                prospect: (local.coordinator(queue_id) != Some(local.nodes.me())).then(prospect),
            }
        });
        Facts {
            local: (if can_vote { queue.candidate_count() } else { queue.voted_count() })
                .saturating_add(queue.incoming()),
            remote: peers
                .suppliers(queue)
                .fold(0, |sum, supplier| sum.saturating_add(supplier.jobs(queue.acknowledged()))),
            deliverable: queue.deliverable_count(),
            claimed: queue.claimed(),
            permits,
        }
    }
}

impl Plan {
    /// Reduces the claims to `count` jobs in all: first among the sources, and then among the queues of each. A fallback claim
    /// is for one job, and a claim on a chunk stays whole.
    fn divide(&mut self, count: u32) {
        let Plan { claims, jobs, .. } = self;
        let same_source = |a: &Claim, b: &Claim| (a.source, a.is_fallback) == (b.source, b.is_fallback);
        let sum = |claims: &[Claim]| claims.iter().fold(0, |sum: u32, claim| sum.saturating_add(claim.jobs));
        jobs.clear();
        jobs.extend(
            claims.chunk_by(same_source).map(|claims| if claims[0].is_fallback { 0 } else { sum(claims) }),
        );
        divide(jobs, count);
        self.unfilled = count - jobs.iter().sum::<u32>();
        let sources = jobs.len();
        for (at, claims) in claims.chunk_by_mut(same_source).enumerate() {
            let of_source = jobs[at];
            jobs.truncate(sources);
            jobs.extend(claims.iter().map(|claim| claim.jobs));
            divide(&mut jobs[sources..], of_source);
            for (claim, jobs) in
                claims.iter_mut().zip(&jobs[sources..]).filter(|(claim, _)| claim.chunk_size.is_none())
            {
                claim.jobs = (*jobs).max(claim.is_fallback.into());
            }
        }
        claims.retain(|claim| claim.jobs > 0);
        if let Some(Claim { chunk_size: Some(size), jobs, .. }) = claims.first() {
            self.unfilled = size - jobs;
        }
    }
}
