//! Blocks the clients that have found no job, and unblocks them when they get one, time out or disconnect.
//!
//! A blocked client is in the line of each of its queues (`waiters.rs`). Each line is served first come, first served.
//!
//! A queue that is marked as ready is served and re-evaluated at the end of the engine's current step.

use super::batches;
use super::charges::{LINE_ENTRY_BYTES, charge_for, reserve_lines};
use super::gathering::release_earmarks;
use super::waiters::{Continuation, Polls, Waiter};
use crate::bus::MAX_JOBS;
use crate::engine::api::request::{Wait, With};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::delivery::Delivery;
use crate::engine::delivery::patterns::{MAX_LINES, PatternWait, RESCAN_DELAY};
use crate::engine::delivery::routing::polls::POLL_TIMEOUT;
use crate::engine::local::Local;
use crate::engine::runtime::{QueueId, WaitsFor};
use crate::engine::store::Queue;
use crate::engine::store::queue::line::WaiterKey;
use crate::types::{Millis, UnixMillis};

/// The options of a GETJOB that apply to the jobs in its reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchOptions {
    pub(super) with: With,
    pub(super) lease: Option<Millis>,
    pub(super) count: u64,
}

impl Delivery {
    /// Blocks a client that has found no job in the named queues. Replies at once if it does not want to wait, or may not.
    pub(super) fn block<'a>(
        &mut self,
        local: &mut Local,
        client: ClientId,
        names: impl Iterator<Item = &'a [u8]>,
        wait: Wait,
        FetchOptions { with, lease, count }: FetchOptions,
        out: &mut Effects,
    ) {
        let deadline = match wait {
            Wait::No => return out.reply(client, Reply::NoJob),
            // `Moment` is NOHANG: the client waits only while other nodes are polled for a job.
            Wait::Moment if !local.coordinators.can_poll(&local.nodes) => {
                return out.reply(client, Reply::NoJob);
            }
            Wait::Moment => local.store.now + POLL_TIMEOUT,
            _ if local.nodes.is_leaving() => return out.reply(client, Reply::Refused(Refusal::Leaving)),
            Wait::Forever => UnixMillis::NEVER,
            Wait::For(span) => local.store.now + span,
        };
        let (mut queues, reservation) = match reserve_lines(&mut local.store, names) {
            Ok(reserved) => reserved,
            Err(refusal) => return out.reply(client, Reply::Refused(refusal)),
        };
        let polls = (wait == Wait::Moment).then(|| {
            Box::new(Polls { pending: queues.iter().rev().copied().collect(), incomplete: Vec::new() })
        });
        // A request may name a queue twice, but its client joins each line once.
        queues.sort_unstable();
        queues.dedup();
        let (queues, batch_size) = (queues.into(), count.clamp(1, MAX_JOBS.into()) as u8);
        let waiter = Waiter {
            client,
            queues,
            deadline,
            with,
            batch_size,
            lease,
            polls,
            continuation: None,
            reservation,
        };
        self.join_lines(local, waiter, out);
    }

    /// Blocks a client that fetches by a pattern in the lines of `queues`. At `deadline` it fetches again.
    pub(in crate::engine::delivery) fn wait_in_lines(
        &mut self,
        local: &mut Local,
        client: ClientId,
        mut queues: Vec<QueueId>,
        deadline: UnixMillis,
        pattern: PatternWait,
        out: &mut Effects,
    ) -> WaiterKey {
        queues.sort_unstable();
        queues.dedup();
        let (with, lease, queues) = (pattern.with, pattern.lease, queues.into_boxed_slice());
        let continuation = Continuation::Pattern(pattern);
        let reservation = local.store.grant(charge_for(&local.store, &queues, &continuation));
        let continuation = Some(Box::new(continuation));
        let waiter = Waiter {
            client,
            queues,
            deadline,
            with,
            batch_size: 1,
            lease,
            polls: None,
            continuation,
            reservation,
        };
        self.join_lines(local, waiter, out)
    }

    /// Adds a blocked pattern worker to one more line, and returns true. If the worker is already in too many lines and
    /// the queue has no deliverable job, makes the worker fetch again soon instead, and returns false.
    pub(in crate::engine::delivery) fn join_another_line(
        &mut self,
        local: &mut Local,
        key: WaiterKey,
        queue_id: QueueId,
        out: &mut Effects,
    ) -> bool {
        debug_assert!(!self.waiters.is_in_line(key, queue_id), "a client joins each line once");
        let waiter = self.waiters.slots[key.slot as usize].waiter.as_mut().expect("the client waits");
        let queue = local.store.queues.open(queue_id, local.store.now);
        if waiter.queues.len() >= MAX_LINES && !queue.has_next() {
            waiter.deadline = waiter.deadline.min(local.store.now + RESCAN_DELAY);
            local.rt.blocked.insert_until(waiter.client, WaitsFor::Job(key.slot), waiter.deadline);
            local.store.agenda.work_by(waiter.deadline);
            return false;
        }
        queue.line.join(key, false);
        // Insert the queue so that the list stays sorted.
        let (before, after) =
            waiter.queues.split_at(waiter.queues.partition_point(|other| *other < queue_id));
        waiter.queues = [before, &[queue_id], after].concat().into();
        local.store.memory.extend(&mut waiter.reservation, LINE_ENTRY_BYTES);
        if !local.nodes.is_alone() {
            self.keep_asking_rc1_nodes(local, queue_id, out);
            local.store.agenda.mark_ready(queue_id);
        }
        true
    }

    /// Registers a waiter, adds it to the lines of its queues, and starts looking for jobs on other nodes.
    pub(super) fn join_lines(&mut self, local: &mut Local, waiter: Waiter, out: &mut Effects) -> WaiterKey {
        let (queues, deadline, is_poll) = (waiter.queues.clone(), waiter.deadline, waiter.polls.is_some());
        let client = waiter.client;
        let key = self.waiters.insert(waiter);
        local.rt.blocked.insert_until(client, WaitsFor::Job(key.slot), deadline);
        local.store.agenda.work_by(deadline);
        for queue_id in queues {
            local.store.queues.open(queue_id, local.store.now).line.join(key, is_poll);
            if !local.nodes.is_alone() && !is_poll {
                self.keep_asking_rc1_nodes(local, queue_id, out);
                local.store.agenda.mark_ready(queue_id);
            }
        }
        if is_poll {
            self.poll_next(local, key, out);
        }
        key
    }

    /// Delivers a queue's jobs to the clients in its line, until it runs out of either.
    pub(crate) fn serve_waiters(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        while let Some(queue) = local.store.queues.queue(queue_id).filter(|queue| queue.line.has_listeners())
        {
            let matches_pattern = queue.line.is_watched();
            // A node that has just started or stalled delivers nothing until it knows what it has missed.
            if local.rt.is_joining {
                if matches_pattern {
                    local.store.queues.update_prefixes(queue_id, &local.store.jobs);
                }
                self.held_by_start_barrier.insert(queue_id);
                return;
            }
            if !queue.has_next() || queue.has_groups() {
                self.prepare_queue_head(local, queue_id, out);
            }
            let queue = local
                .store
                .queues
                .queue_mut(queue_id)
                .filter(|queue| !queue.line.is_empty() && queue.has_next());
            let Some(key) = queue.and_then(|queue| queue.line.pop_entry()) else {
                if matches_pattern && self.add_pattern_worker_to_line(local, queue_id, out) {
                    continue;
                }
                return;
            };
            // Skip the entry of a client that has already left the line.
            if !self.waiters.is_live(key) {
                continue;
            }
            let waiter = self.unblock(local, key.slot);
            // Beside a backlog, the worker has only waited for a permit or a vote.
            let queue = local.store.queues.queue_mut(queue_id);
            let drained = queue.filter(|queue| queue.len() as u64 <= u64::from(waiter.batch_size).max(1));
            if let Some(traffic) = drained.and_then(|queue| queue.traffic.as_mut()) {
                traffic.pulls.worker_has_waited();
            }
            let mark = out.rows_mark();
            match local.store.queues.queue(queue_id).filter(|_| waiter.batch_size > 1) {
                Some(queue) => {
                    let share = batches::share(queue, waiter.batch_size, local.store.now);
                    self.take_round_robin(local, &[queue_id], share, waiter.terms(), out);
                }
                None => _ = self.deliver_one(local, queue_id, 1, waiter.terms(), out),
            }
            let rows = out.rows_since(mark);
            if rows.is_empty() {
                // The next job is hidden from the client's pattern, or the store has set the jobs aside, for example
                // because their bodies are in an unreadable segment file. The client's request goes on.
                return match waiter.continuation {
                    Some(_) => self.continue_request(local, waiter, out),
                    None => _ = self.join_lines(local, waiter, out),
                };
            }
            if waiter.queues.len() > 1 && !local.nodes.is_alone() {
                expect_worker_back(local, &waiter.queues);
                if waiter.polls.is_some() && waiter.batch_size > 1 {
                    // A poll ends at the first queue with a job, so the later ones would never get their share of a COUNT.
                    waiter.queues.iter().for_each(|queue_id| self.keep_watching(local, *queue_id, out));
                }
            }
            out.reply(waiter.client, Reply::Jobs { rows, with: waiter.with });
        }
    }

    /// Removes purged jobs from the front of a queue, and calls the votes on grouped jobs that its waiters need.
    fn prepare_queue_head(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        if local.store.queues.queue(queue_id).is_some_and(Queue::is_purging) {
            local.store.skip_purged(queue_id);
        }
        if local
            .store
            .queues
            .queue(queue_id)
            .is_some_and(|queue| queue.has_groups() && !queue.line.is_empty())
        {
            self.call_votes(local, queue_id, 0, out);
        }
    }

    /// Removes the waiter in `slot` from the table and from all lines. The caller must reply or block the client again,
    /// unless it has disconnected.
    fn unblock(&mut self, local: &mut Local, slot: u32) -> Waiter {
        let mut waiter = self.waiters.remove(slot);
        local.rt.blocked.remove(waiter.client);
        if let Some(continuation) = waiter.continuation.as_deref() {
            if let Some(gatherer) = self.waiters.gatherers.remove(slot) {
                release_earmarks(local, &gatherer.shares);
            }
            if let Continuation::Pattern(pattern) = continuation {
                self.patterns.leave(&mut local.store, pattern);
            }
        }
        local.store.release(std::mem::take(&mut waiter.reservation));
        for queue_id in &waiter.queues {
            let queue = local.store.queues.queue_mut(*queue_id).expect("a queue with waiting clients stays");
            queue.line.leave(waiter.polls.is_some(), |key| self.waiters.is_live(key));
            // The client's request for a permit must be withdrawn, or another pattern worker must replace it in the line.
            let needs_review = !queue.is_empty() && (queue.line.is_watched() || queue.limiter().is_some());
            local.store.queues.watch_idle(*queue_id, local.store.now);
            if needs_review || !local.nodes.is_alone() {
                local.store.agenda.mark_ready(*queue_id);
            }
        }
        waiter
    }

    /// Replies to a `NOHANG` client that no node has a job for it, if it still waits.
    pub(in crate::engine::delivery) fn fail_poll(
        &mut self,
        local: &mut Local,
        key: WaiterKey,
        out: &mut Effects,
    ) {
        if self.waiters.is_live(key) {
            let waiter = self.unblock(local, key.slot);
            out.reply(waiter.client, Reply::NoJob);
        }
    }

    /// Handles the timer of the waiter in `slot`. That is its deadline, unless it is a poll that waits for the end of a stall.
    pub(crate) fn time_out_waiter(&mut self, local: &mut Local, slot: u32, out: &mut Effects) {
        let waiter = self.waiters.slots[slot as usize].waiter.as_ref().expect("the client waits");
        if waiter.polls.is_some() && local.store.now < waiter.deadline {
            let key = self.waiters.key_of(slot);
            // Restore the timer, for the case that the next poll gets no answer.
            self.waiters.wake_after(local, key, POLL_TIMEOUT);
            return self.poll_next(local, key, out);
        }
        if waiter.queues.len() > 1 && waiter.polls.is_none() && !local.nodes.is_alone() {
            // The worker will probably be back. Withdrawing its demand meanwhile would cost two messages for each limited
            // queue whose jobs are parked on another node.
            let is_limited =
                |id: &QueueId| local.store.queues.queue(*id).is_some_and(|queue| queue.limiter().is_some());
            expect_worker_back(local, &Vec::from_iter(waiter.queues.iter().copied().filter(is_limited)));
        }
        self.note_missing_answers(local, slot);
        self.end_wait(local, slot, out);
    }

    /// Ends the wait of the client in `slot` without a job, and continues its request.
    pub(in crate::engine::delivery) fn end_wait(&mut self, local: &mut Local, slot: u32, out: &mut Effects) {
        let waiter = self.unblock(local, slot);
        self.continue_request(local, waiter, out);
    }

    /// Runs the [`Continuation`] of an unblocked client. Replies that there is no job if it has none.
    fn continue_request(&mut self, local: &mut Local, waiter: Waiter, out: &mut Effects) {
        let Waiter { client, with, lease, continuation, .. } = waiter;
        match continuation.map(|continuation| *continuation) {
            None => out.reply(client, Reply::NoJob),
            Some(Continuation::Pattern(pattern)) => self.fetch_by_pattern(local, client, pattern, out),
            Some(Continuation::Named { queues, count, wait, gathers_until }) => {
                let options = FetchOptions { with, lease, count };
                self.fetch(
                    local,
                    client,
                    || queues.iter().map(|name| &**name),
                    (wait, gathers_until),
                    options,
                    out,
                );
            }
        }
    }

    /// Removes the waiter in `slot`, whose client has disconnected.
    pub(crate) fn drop_waiter(&mut self, local: &mut Local, slot: u32) {
        self.unblock(local, slot);
    }

    /// Refuses all blocked clients because this node is leaving, so that they connect to another node.
    pub(in crate::engine::delivery) fn redirect_waiters(&mut self, local: &mut Local, out: &mut Effects) {
        for slot in 0..self.waiters.slots.len() as u32 {
            if self.waiters.slots[slot as usize].waiter.is_some() {
                let waiter = self.unblock(local, slot);
                out.reply(waiter.client, Reply::Refused(Refusal::Leaving));
            }
        }
    }
}

/// Tells each of a worker's queues that the worker will be back, for example because it has left with a job.
fn expect_worker_back(local: &mut Local, queues: &[QueueId]) {
    let now = local.store.now;
    for queue_id in queues {
        if let Some(queue) = local.store.queues.queue_mut(*queue_id) {
            queue.traffic_mut(now).demand.expect_worker_back(now);
        }
    }
}
