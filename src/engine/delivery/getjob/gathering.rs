//! Gives a busy worker the jobs that it would get from a single node.
//!
//! # The problem
//!
//! Say that a worker repeats `GETJOB FROM urgent bulk` at node A, which has a backlog in `bulk`. The jobs of `urgent`
//! are at node B. The worker always finds a job and never blocks, so B is not asked, and `urgent` starves. The same
//! happens if the next job is here, but lacks a vote (`groups/`) or a permit (`limits.rs`). Each takes a round trip,
//! and meanwhile the worker would take a job of another queue.
//!
//! # The solution
//!
//! A *fetch*, which is one GETJOB, first *gathers*:
//!
//! 1. It works out its *share* of each queue: how many jobs it would get there from a single node (`shares.rs`). A
//!    *supplier* is another node that has reported jobs in the queue (`routing/watching.rs`).
//! 2. It requests what the shares lack: the jobs of suppliers (`remote_jobs.rs`), votes and permits.
//! 3. It waits for the answers, for at most [`ANSWER_TIMEOUT`]. Then the whole request runs again.
//!
//! The client waits in no line, since a line hands out one job. Instead its shares *earmark* jobs of their queues.
//! Votes and permits are requested for that many jobs, and other nodes cannot pull them.
//!
//! In these files, `prompt` is the set of nodes that answer quickly enough for a worker to wait for them.
//!
//! Invariant: a queue's earmarks are the sum of its shares in
//! [`Waiters::gatherers`](super::waiters::Waiters::gatherers).

use super::charges::charge_for;
use super::gatherers::Gatherer;
use super::shares::{self, Answer, Share, awaits, expected_jobs};
use super::waiters::{Continuation, Waiter};
use crate::engine::api::request::With;
use crate::engine::api::{ClientId, Effects};
use crate::engine::delivery::Delivery;
use crate::engine::delivery::limits::note_worker_left;
use crate::engine::delivery::routing::pulling::has_room;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::limiter::Limiter;
use crate::engine::store::queue::traffic::Traffic;
use crate::engine::store::{Queue, Store};
use crate::types::{Millis, NodeSet, UnixMillis};

/// How long a client waits for an answer.
const ANSWER_TIMEOUT: Millis = Millis(100);
/// After this time, a fetch begins no further wait if it can get any job.
pub(in crate::engine::delivery) const GATHER_TIMEOUT: Millis = Millis(200);
/// For how long no client waits for a vote after one has waited in vain. A stalled node delays the votes of all queues.
const VOTE_PAUSE: Millis = Millis(2000);
/// How many votes may be called in advance, for later fetches. Few, because a job that has won its vote is delivered
/// before any job that arrives meanwhile.
const MAX_VOTES_AHEAD: u32 = 8;
/// How many clients that still wait can be overtaken by a later one that has its answers. Each change of a queue
/// examines them, and there are about as many changes as clients.
const MAX_OVERTAKEN: usize = 16;
/// How many clients are resumed between two rounds of background work.
const RESUMED_PER_ROUND: usize = 256;

/// The limits on how often clients gather.
#[derive(Debug, Default)]
pub(in crate::engine::delivery) struct Gathering {
    /// Until when no client waits for a vote ([`VOTE_PAUSE`]).
    skips_votes_until: UnixMillis,
    /// When the last optional wait began (`remote_jobs.rs`).
    pub(super) optional_wait_at: UnixMillis,
    /// How many clients were resumed since the last round of background work.
    pub(in crate::engine::delivery) resumed: usize,
    /// The shares of the current fetch. The buffer is reused, so that GETJOB does not allocate.
    pub(in crate::engine::delivery) shares: Vec<Share>,
}

/// How a client chooses among its queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine::delivery) enum Choice {
    /// It names one queue. No other queue can take its turn, so if a job, vote or permit is lacking, it simply blocks.
    Single,
    /// It names several queues, in the order in which it prefers them.
    Named,
    /// It fetches by a pattern. The pattern's workers take about `intake` jobs within `Routing::pull_period`.
    Pattern { intake: u32 },
}

impl Delivery {
    /// Requests what a fetch of `count` jobs from the named queues lacks. Returns true if the client should wait for that.
    #[inline(never)]
    pub(super) fn gather_named(
        &mut self,
        local: &mut Local,
        queues: &[QueueId],
        (count, choice): (u64, Choice),
        out: &mut Effects,
    ) -> bool {
        // If this node coordinates a limit, a refusal of a permit comes at once. The shares are then planned again, so
        // that the next queue gets the turn.
        for _ in 0..queues.len() {
            let prompt = self.nodes_to_pull_from(local, queues);
            if !self.plan_named(&local.store, queues, count, prompt) {
                return false;
            }
            match self.request_shares(local, choice, prompt, out) {
                Requested::Nothing => return false,
                Requested::Awaited => return true,
                Requested::Answered => {}
            }
        }
        false
    }

    /// Returns the nodes from which workers may wait for jobs. Skips that work if none of `queues` could need it.
    fn nodes_to_pull_from(&self, local: &Local, queues: &[QueueId]) -> NodeSet {
        let may_pull = |id: &QueueId| {
            local
                .store
                .queues
                .queue(*id)
                .is_none_or(|queue| !queue.suppliers().is_empty() || is_unknown(queue, local.store.now))
        };
        if queues.iter().any(may_pull) { self.prompt_suppliers(local) } else { NodeSet::EMPTY }
    }

    /// Returns the nodes from which workers may wait for jobs.
    pub(in crate::engine::delivery) fn prompt_suppliers(&self, local: &Local) -> NodeSet {
        if has_room(local) { self.routing.prompt_nodes(local) } else { NodeSet::EMPTY }
    }

    /// Works out the shares of the named queues. Returns false if none is known to have a job.
    fn plan_named(&mut self, store: &Store, queues: &[QueueId], count: u64, prompt: NodeSet) -> bool {
        let (shares, mut with_jobs) = (&mut self.gathering.shares, 0);
        shares.clear();
        for (queue_id, queue) in queues.iter().filter_map(|id| Some((*id, store.queues.queue(*id)?))) {
            let expected = expected_jobs(queue, prompt, store.now);
            if expected > 0 || !prompt.is_empty() && is_unknown(queue, store.now) {
                shares.push(Share::new(queue_id, expected));
            }
            with_jobs += u64::from(expected > 0);
            if with_jobs >= count {
                break;
            }
        }
        shares::divide(shares, count);
        with_jobs > 0
    }

    /// Requests the jobs, votes and permits that the planned shares lack. If an answer is awaited, they stay earmarked.
    pub(in crate::engine::delivery) fn request_shares(
        &mut self,
        local: &mut Local,
        choice: Choice,
        prompt: NodeSet,
        out: &mut Effects,
    ) -> Requested {
        let mut shares = std::mem::take(&mut self.gathering.shares);
        let mut requested = Requested::Nothing;
        if shares.iter().any(|share| may_lack(&local.store, share)) {
            add_earmarks(&mut local.store, &shares);
            for share in &mut shares {
                self.request_jobs(local, share, choice, prompt, out);
                if self.request_votes_and_permits(local, share, choice, out) {
                    requested = Requested::Answered;
                }
            }
            if shares.iter().any(|share| self.is_awaiting(&local.store, share, choice)) {
                requested = Requested::Awaited;
            } else {
                release_earmarks(local, &shares);
            }
        }
        self.gathering.shares = shares;
        requested
    }

    /// Calls the votes and requests the permits that a share lacks. Returns true if a permit was refused at once.
    fn request_votes_and_permits(
        &mut self,
        local: &mut Local,
        share: &mut Share,
        choice: Choice,
        out: &mut Effects,
    ) -> bool {
        let Some(queue) = local.store.queues.queue(share.queue_id).filter(|_| choice != Choice::Single)
        else {
            return false;
        };
        if queue.has_groups() && queue.voted_count() < share.jobs {
            // Quick workers would wait a round trip for each job, so the votes for their next fetches run at the same time.
            let (now, period) = (local.store.now, self.routing.pull_period());
            let traffic = queue.traffic.as_ref().filter(|_| queue.limiter().is_none());
            let ahead =
                traffic.map_or(0, |traffic| traffic.demand.taken_within(period, now)).min(MAX_VOTES_AHEAD);
            self.call_votes_for_earmarks(local, share.queue_id, ahead, out);
        }
        let lacks_permit = awaits(&local.store, share, Answer::Permit);
        if lacks_permit {
            self.ask_for_permits(local, share.queue_id, 0, out);
            let limiter = local.store.queues.queue(share.queue_id).and_then(Queue::limiter);
            share.finished_permits = limiter.map_or(0, Limiter::finished);
        }
        lacks_permit
            && local
                .store
                .queues
                .queue(share.queue_id)
                .is_some_and(|queue| queue.deliverable_count() < share.jobs)
    }

    /// Whether a client waits for an answer about a share.
    fn is_awaiting(&self, store: &Store, share: &Share, choice: Choice) -> bool {
        let awaits_vote =
            || self.gathering.skips_votes_until <= store.now && awaits(store, share, Answer::Vote);
        awaits(store, share, Answer::Jobs)
            || choice != Choice::Single && (awaits_vote() || awaits(store, share, Answer::Permit))
    }

    /// Blocks the client whose shares have just been requested. `continuation` runs when the answers have come.
    pub(in crate::engine::delivery) fn wait_for_shares(
        &mut self,
        local: &mut Local,
        client: ClientId,
        (with, lease): (With, Option<Millis>),
        continuation: Continuation,
        out: &mut Effects,
    ) {
        let waiter = Waiter {
            client,
            queues: Box::default(),
            deadline: local.store.now + ANSWER_TIMEOUT,
            with,
            batch_size: 1,
            lease,
            polls: None,
            reservation: local.store.grant(charge_for(&local.store, &[], &continuation)),
            continuation: Some(Box::new(continuation)),
        };
        let key = self.join_lines(local, waiter, out);
        self.waiters.gatherers.insert(Gatherer { key, shares: self.gathering.shares.as_slice().into() });
    }

    /// Continues the requests that have a share of this queue and await no answer any more, oldest first. A
    /// client that leaves marks its queues as ready, so those behind it are examined then.
    pub(in crate::engine::delivery) fn resume_gatherers(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        out: &mut Effects,
    ) {
        let (mut tickets, mut overtaken) = (self.waiters.gatherers.tickets(), 0);
        while overtaken <= MAX_OVERTAKEN
            && let Some(gatherer) = self.waiters.gatherers.next_with_share(queue_id, &mut tickets)
        {
            if self.gathering.resumed >= RESUMED_PER_ROUND {
                let now = local.store.now;
                return self.review_queue_by(&mut local.store, queue_id, now);
            }
            local.store.agenda.effort.add_jobs(1);
            let mut awaited =
                gatherer.shares.iter().filter(|share| self.is_awaiting(&local.store, share, Choice::Named));
            match awaited.next() {
                None => {
                    self.gathering.resumed += 1;
                    self.end_wait(local, gatherer.key.slot, out);
                }
                // This client still waits for one vote or permit of this queue. Later clients must not overtake it.
                Some(share) if share.queue_id == queue_id && share.jobs == 1 && share.pulls_for.is_none() => {
                    return;
                }
                Some(_) => overtaken += 1,
            }
        }
    }

    /// Records which answers have not come for the client in `slot`, so that the next clients do not wait for them.
    pub(super) fn note_missing_answers(&mut self, local: &mut Local, slot: u32) {
        let Some(gatherer) = self.waiters.gatherers.in_slot(slot) else {
            return;
        };
        let now = local.store.now;
        for share in &gatherer.shares {
            let [jobs, vote, permit] = [Answer::Jobs, Answer::Vote, Answer::Permit]
                .map(|answer| awaits(&local.store, share, answer));
            let Some(queue) = local.store.queues.queue_mut(share.queue_id) else { continue };
            if jobs {
                // A later pull may still be answered in time.
                let overdue = queue.traffic_mut(now).suppliers.give_up(now - Millis(ANSWER_TIMEOUT.0 / 2));
                self.routing.note_silence(overdue, now);
            }
            if vote {
                self.gathering.skips_votes_until = now + VOTE_PAUSE;
            }
            if let Some(limiter) = queue.limiter_mut().filter(|_| permit) {
                limiter.note_silence(now);
            }
        }
    }
}

/// The result of requesting what a fetch lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine::delivery) enum Requested {
    /// The client can take its jobs.
    Nothing,
    /// A permit was refused at once, so the shares are different now.
    Answered,
    /// The client should wait for answers.
    Awaited,
}

/// Whether a queue has no job for a worker here, and this node does not know yet whether other nodes have one.
fn is_unknown(queue: &Queue, now: UnixMillis) -> bool {
    let is_known = |traffic: &Traffic| traffic.suppliers.is_watching(now) && !traffic.suppliers.is_awaiting();
    queue.candidate_count() == 0
        && !queue.traffic.as_deref().is_some_and(is_known)
        && !queue.policy().pause.output
}

/// Returns false if a share is known to need nothing of other nodes, which is the common case.
fn may_lack(store: &Store, share: &Share) -> bool {
    let queue = store.queues.queue(share.queue_id);
    queue.is_some_and(|queue| queue.deliverable_count() < share.jobs.max(1) || !queue.suppliers().is_empty())
}

fn add_earmarks(store: &mut Store, shares: &[Share]) {
    for share in shares {
        store.queues.open(share.queue_id, store.now).traffic_mut(store.now).earmarks += share.earmarks();
    }
}

/// Ends the earmarks of a client, and has the permits that it leaves unused dropped at the end of the step.
pub(super) fn release_earmarks(local: &mut Local, shares: &[Share]) {
    for share in shares {
        if local.store.queues.queue(share.queue_id).is_some_and(Queue::is_parked) {
            // If the client blocks instead, it renews the request before the step ends.
            note_worker_left(local, share.queue_id);
        }
        let store = &mut local.store;
        store.queues.open(share.queue_id, store.now).traffic_mut(store.now).earmarks -= share.earmarks();
        store.queues.watch_idle(share.queue_id, store.now);
        store.agenda.mark_ready(share.queue_id);
    }
}
