//! `GETJOB … FROM PATTERN news.*`: fetches from all queues whose names start with a prefix, beginning with the queue that
//! has the oldest job.
//!
//! The queue table indexes the matching queues (`store/queue_table/prefixes.rs`). A pattern worker that finds no job
//! waits under its prefix. It joins the line of a queue when that queue has a job for it, on this node or another. From
//! then on it is served like a worker that has named the queue (`getjob.rs`).
//!
//! This file handles the request. `patterns/waking.rs` finds a blocked worker for a queue, `patterns/prefixes.rs` tracks the
//! prefixes in use, and `patterns/names.rs` finds the matching queues of other nodes.
//!
//! Invariant: the workers that are listed under a prefix are all blocked.
//!
//! A queue is *held* if its next job waits for a permit of its limit (`limits.rs`) or for the vote of its group
//! (`groups/`). One that has got no permit is *parked*, and workers do not see it until it wakes (`store/queue/parking.rs`).
//! The *sweep* is the background work that applies a changed wildcard policy to the matching queues.

mod gathering;
mod names;
pub(super) mod prefixes;
mod waking;

use super::Delivery;
use super::getjob::Terms;
use super::getjob::charges::charge_for_pattern;
use super::getjob::gathering::GATHER_TIMEOUT;
use super::getjob::waiters::Continuation;
use super::limits::awaits_permit;
use crate::engine::api::request::topics::GetByPattern;
use crate::engine::api::request::{Wait, With};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::allocator::AHEAD_MILLIS;
use crate::engine::store::{Queue, Store};
use crate::engine::timeouts::longer;
use crate::types::{Millis, UnixMillis};
use prefixes::Indexing;

/// How long `NOHANG` waits in a cluster. This is enough to learn the queues of other nodes, and to fetch a job from one.
const NOHANG_TIMEOUT: Millis = Millis(500);
longer!(
    NOHANG_TIMEOUT.0,
    super::routing::polls::POLL_TIMEOUT.0,
    "a pattern's queues are polled after their names are known"
);
/// How soon a worker fetches again if it cannot join the lines of all queues that may get a job for it.
pub(super) const RESCAN_DELAY: Millis = Millis(250);
/// How soon a worker fetches again if the index of its prefix is incomplete.
const INDEX_RETRY_DELAY: Millis = Millis(1);
/// How long a fetch that finds no job may wait beyond its deadline while a wildcard policy is applied to the queues.
const MAX_SWEEP_WAIT: Millis = Millis(1000);
/// The maximum number of lines that a worker joins for each of three kinds of queues: matching local queues, queues
/// whose jobs wait for a permit or a vote, and queues that other nodes have named.
const MAX_QUEUES: usize = 1000;
pub(super) const MAX_LINES: usize = 3 * MAX_QUEUES;
/// Replaces [`MAX_QUEUES`] for the matching queues on a node without peers, where a line routes no job.
const MAX_QUEUES_ALONE: usize = 32;
/// Replaces [`MAX_QUEUES`] for limited queues, which can stay without a deliverable job for hours. Other nodes name such a
/// queue when it gets a job.
const MAX_LIMITED_QUEUES: usize = 32;
/// How many queues a fetch that already has jobs skips for their permits before it replies.
const MAX_SKIPPED_QUEUES: usize = 32;

/// The request of a pattern worker.
#[derive(Debug)]
pub(crate) struct PatternWait {
    pub(super) prefix: Box<[u8]>,
    /// The request's position in the order of arrival of all pattern requests.
    ticket: u64,
    count: u64,
    deadline: UnixMillis,
    /// Until when the client waits for jobs that come first, although it could get others (`gathering.rs`).
    gathers_until: UnixMillis,
    is_in_transaction: bool,
    pub(super) with: With,
    pub(super) lease: Option<Millis>,
}

impl PatternWait {
    pub(super) fn terms(&self) -> Terms<'_> {
        Terms { lease: self.lease, prefix: Some(&self.prefix) }
    }
}

/// What a pattern worker does after a pass that has found no job.
enum WhenEmpty {
    /// It fetches again shortly.
    Retry,
    NoJob,
    Refuse(Refusal),
    Block,
}

impl Delivery {
    /// Handles `GETJOB … FROM PATTERN`.
    pub(crate) fn get_by_pattern(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: &GetByPattern<'_>,
        out: &mut Effects,
    ) {
        let deadline = match request.wait {
            Wait::No => local.store.now,
            // `Moment` is NOHANG, which waits only for the answers of other nodes.
            Wait::Moment if !local.coordinators.can_poll(&local.nodes) => local.store.now,
            Wait::Moment => local.store.now + NOHANG_TIMEOUT,
            Wait::Forever => UnixMillis::NEVER,
            Wait::For(span) => local.store.now + span,
        };
        let prefix = request.pattern.strip_suffix(b"*").unwrap_or(request.pattern);
        if let Err(refusal) = self.patterns.admit(&mut local.store, prefix) {
            return out.reply(client, Reply::Refused(refusal));
        }
        let is_in_transaction = request.wait == Wait::No;
        if is_in_transaction {
            // A transaction cannot wait for the index, nor for a wildcard policy to reach the queues.
            self.patterns.touch(&mut local.store, prefix, Indexing::Complete);
            local.store.finish_sweep(prefix);
        }
        let (ticket, count, with, lease) =
            (self.patterns.next_ticket(), request.count, request.with, request.lease);
        let wait = PatternWait {
            prefix: prefix.into(),
            ticket,
            count,
            deadline,
            gathers_until: UnixMillis::NEVER,
            is_in_transaction,
            with,
            lease,
        };
        self.fetch_by_pattern(local, client, wait, out);
    }

    /// Replies with the available jobs of the matching queues, or blocks the client.
    pub(super) fn fetch_by_pattern(
        &mut self,
        local: &mut Local,
        client: ClientId,
        mut wait: PatternWait,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let pattern = self.patterns.touch(&mut local.store, &wait.prefix, Indexing::Incremental);
        if pattern.waiters.is_empty() {
            local.store.queues.want_prefix(&wait.prefix, now);
        }
        if !pattern.is_indexed {
            // Wait in no line, only for the deadline, at which the client fetches again.
            self.wait_in_lines(local, client, Vec::new(), now + INDEX_RETRY_DELAY, wait, out);
            return;
        }
        let may_gather = wait.deadline > now && !local.nodes.is_alone() && !local.nodes.is_leaving();
        let is_patient = now < wait.gathers_until;
        if may_gather && is_patient && self.gather_by_pattern(local, &wait, out) {
            return self.wait_for_pattern_shares(local, client, wait, out);
        }
        let mark = out.rows_mark();
        let held = self.take_by_age(local, &wait, out);
        let rows = out.rows_since(mark);
        if !rows.is_empty() {
            if local.coordinators.can_poll(&local.nodes) {
                let pattern = self.patterns.get(&wait.prefix);
                pattern.remote.note_fetch();
                pattern.remote.ask_periodically(local, &wait.prefix, out);
            }
            return out.reply(client, Reply::Jobs { rows, with: wait.with });
        }
        wait.gathers_until = UnixMillis::NEVER;
        if may_gather && !is_patient && self.gather_by_pattern(local, &wait, out) {
            return self.wait_for_pattern_shares(local, client, wait, out);
        }
        match when_empty(local, &wait, &held) {
            WhenEmpty::Retry => {
                _ = self.wait_in_lines(local, client, Vec::new(), now + INDEX_RETRY_DELAY, wait, out)
            }
            WhenEmpty::NoJob => out.reply(client, Reply::NoJob),
            WhenEmpty::Refuse(refusal) => out.reply(client, Reply::Refused(refusal)),
            WhenEmpty::Block => {
                // A blocked pattern worker is woken with one job, whatever its COUNT.
                self.wait_by_pattern(local, client, PatternWait { count: 1, ..wait }, held, out)
            }
        }
    }

    fn wait_for_pattern_shares(
        &mut self,
        local: &mut Local,
        client: ClientId,
        mut wait: PatternWait,
        out: &mut Effects,
    ) {
        wait.gathers_until = wait.gathers_until.min(local.store.now + GATHER_TIMEOUT);
        self.wait_for_shares(local, client, (wait.with, wait.lease), Continuation::Pattern(wait), out);
    }

    /// Adds jobs to the reply, round-robin from the matching queues in the order of their oldest jobs. Returns the queues whose jobs
    /// wait for a permit or a vote.
    fn take_by_age(&mut self, local: &mut Local, wait: &PatternWait, out: &mut Effects) -> Vec<QueueId> {
        let (mut served, mut held, mut position) = (Vec::new(), Vec::new(), None);
        let (mut wanted, mut skipped) = (wait.count, 0);
        while wanted > 0
            && skipped < MAX_SKIPPED_QUEUES
            && let Some((age, queue_id)) =
                local.store.queues.next_by_age(&wait.prefix, position, &local.store.jobs)
        {
            position = Some((age, queue_id));
            if awaits_permit(local, queue_id) {
                if served.is_empty() && (wait.deadline <= local.store.now || local.nodes.is_leaving()) {
                    held.push(queue_id);
                } else if !served.is_empty() || wait.gathers_until <= local.store.now {
                    skipped += 1;
                }
            } else if self.deliver_one(local, queue_id, wanted, wait.terms(), out) {
                served.push(queue_id);
                wanted = if out.is_reply_full() { 0 } else { wanted - 1 };
            } else if !park_without_permit(&mut local.store, queue_id) {
                held.push(queue_id);
            }
        }
        self.take_round_robin(local, &served, wanted, wait.terms(), out);
        served
            .into_iter()
            .for_each(|queue_id| self.patterns.note_served(&mut local.store, &wait.prefix, queue_id));
        held
    }

    /// Blocks a client under its prefix, and in the lines of the `held` queues and of the other known matching queues.
    fn wait_by_pattern(
        &mut self,
        local: &mut Local,
        client: ClientId,
        wait: PatternWait,
        held: Vec<QueueId>,
        out: &mut Effects,
    ) {
        let (now, prefix, ticket) = (local.store.now, wait.prefix.clone(), wait.ticket);
        debug_assert!(wait.deadline > now, "a client whose deadline has passed does not block");
        let until =
            if held.len() > MAX_QUEUES { wait.deadline.min(now + RESCAN_DELAY) } else { wait.deadline };
        let mut queues = held;
        queues.truncate(MAX_QUEUES);
        // In a cluster, a worker in a line counts as demand, so the queue's coordinator routes a new job here at once.
        let max_matching = if local.nodes.is_alone() { MAX_QUEUES_ALONE } else { MAX_QUEUES };
        let all_announce = local.nodes.rc1_members().is_empty();
        let max_limited = if all_announce { MAX_LIMITED_QUEUES } else { MAX_QUEUES };
        queues.extend(local.store.queues.few_with_prefix(
            &prefix,
            max_matching,
            max_limited,
            &local.store.jobs,
        ));
        let remote = &mut self.patterns.get(&prefix).remote;
        remote.ask_for_idle_worker(local, &prefix, out);
        queues.extend(remote.names().map(|name| open_queue(&mut local.store, name)));
        queues.retain(|queue_id| !local.store.queues.queue(*queue_id).is_some_and(Queue::is_parked));
        queues.retain(|queue_id| !local.store.queues.hides_next_job(&prefix, *queue_id, &local.store.jobs));
        let ask_again_at = remote.next_request_at();
        let key = self.wait_in_lines(local, client, queues, until, wait, out);
        self.patterns.get(&prefix).waiters.insert(ticket, key);
        self.patterns.review_prefix_by(&mut local.store, &prefix, ask_again_at);
        local.store.queues.add_prefix_waiter(&prefix, key);
    }
}

/// Whether other clients already wait for all the permits of a queue that could come now.
fn has_enough_takers(queue: &Queue) -> bool {
    let is_slow = queue.limiter().is_some_and(|limiter| limiter.interval().0 > AHEAD_MILLIS);
    (queue.line.len() + queue.earmarks()) as usize >= if is_slow { 1 } else { queue.transferable_count() }
}

/// Parks a queue that has just been asked for a job, if it has got no permit. Returns whether the queue is parked.
fn park_without_permit(store: &mut Store, queue_id: QueueId) -> bool {
    let Some(queue) = store.queues.queue_mut(queue_id).filter(|queue| queue.lacks_permit()) else {
        return false;
    };
    if let Some(limiter) = queue.limiter_mut().filter(|limiter| !limiter.is_parked()) {
        limiter.await_answer(store.now);
    }
    queue.is_parked()
}

/// Decides what a worker does that has found no job. The jobs of the `held` queues wait for a permit or a vote.
fn when_empty(local: &Local, wait: &PatternWait, held: &[QueueId]) -> WhenEmpty {
    let now = local.store.now;
    let has_timed_out = wait.deadline <= now;
    if has_timed_out && local.store.queues.is_sweeping(&wait.prefix) && now < wait.deadline + MAX_SWEEP_WAIT {
        // A queue that a wildcard policy has just resumed may not be in the index yet.
        WhenEmpty::Retry
    } else if wait.is_in_transaction && held.iter().any(|queue_id| awaits_permit(local, *queue_id)) {
        WhenEmpty::Refuse(Refusal::PermitInTransaction)
    } else if has_timed_out {
        WhenEmpty::NoJob
    } else if local.nodes.is_leaving() {
        WhenEmpty::Refuse(Refusal::Leaving)
    } else if let Err(refusal) = local.store.check_charge(&charge_for_pattern(&local.store, wait, held.len()))
    {
        WhenEmpty::Refuse(refusal)
    } else {
        WhenEmpty::Block
    }
}

/// Returns the ID of the named queue, creating the queue if necessary.
fn open_queue(store: &mut Store, name: &[u8]) -> QueueId {
    let queue_id = store.queues.intern(name);
    store.queues.open(queue_id, store.now);
    queue_id
}
