//! Clients that wait for a job: who is next in which line, and when they give up.
//!
//! A client waits in the line of every queue that it named, under one key. When it leaves, its places in the
//! lines become void and are skipped; a line that is mostly void is tidied, so waiting costs amortised O(1).
//!
//! Invariants: a client waits at most once; a line counts exactly its places that are not void.

mod batches;
pub(super) mod claims;

use super::Delivery;
use super::patterns::{MAX_LINES, PatternWait, RESCAN_DELAY};
use super::routing::legacy::Need;
use super::routing::polls::POLL_TIMEOUT;
use crate::bus::MAX_JOBS;
use crate::engine::api::request::{GetJob, Wait, With};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::{QueueId, WaitsFor};
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::{Queue, Reservation};
use crate::types::{Millis, UnixMillis};
use claims::{LINE_BYTES, claim_for, intern_if_capacity, reserve_lines};

#[derive(Debug)]
struct Waiter {
    client: ClientId,
    queues: Box<[QueueId]>,
    deadline: UnixMillis,
    with: With,
    /// How many jobs the client takes from one transfer: its `COUNT`, from 1 to [`MAX_JOBS`].
    count: u8,
    lease: Option<Millis>,
    /// For a client that wants an answer at once: the queues for which other nodes were not asked yet, the next one last.
    #[allow(clippy::box_collection, reason = "8 bytes instead of 24 for every client that waits")]
    polls: Option<Box<Vec<QueueId>>>,
    /// What the client goes on with at the deadline, if that is not the end of its wait.
    next: Option<Box<Next>>,
    reservation: Reservation,
}

/// What a client goes on with after waiting in vain.
#[derive(Debug)]
enum Next {
    /// It named its queues by a pattern, and looks at them again.
    Pattern(PatternWait),
    /// It has waited for a permit of one queue, and now takes from all of its queues.
    Fetch { queues: Vec<Box<[u8]>>, count: u64, wait: Wait },
}

/// How long a client waits for the coordinator's answer about a permit before it turns to its other queues.
const PERMIT_TIMEOUT: Millis = Millis(100);

#[derive(Debug, Default)]
struct Slot {
    serial: u32,
    waiter: Option<Waiter>,
}

/// All waiting clients.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// The clients that wait for a permit of one queue although they have named others.
    for_permits: Vec<(QueueId, WaiterKey)>,
    /// How many clients have a `count` above 1.
    taking_batches: u32,
}

impl Waiters {
    pub(crate) fn is_live(&self, key: WaiterKey) -> bool {
        let slot = &self.slots[key.slot as usize];
        slot.serial == key.serial && slot.waiter.is_some()
    }

    /// Whether a client that waits stands in the line of a queue.
    pub(super) fn is_in_line(&self, key: WaiterKey, queue: QueueId) -> bool {
        self.slots[key.slot as usize]
            .waiter
            .as_ref()
            .is_some_and(|waiter| waiter.queues.binary_search(&queue).is_ok())
    }

    fn insert(&mut self, waiter: Waiter) -> WaiterKey {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() as u32 - 1
        });
        self.taking_batches += u32::from(waiter.count > 1);
        let entry = &mut self.slots[slot as usize];
        entry.serial = entry.serial.wrapping_add(1);
        entry.waiter = Some(waiter);
        WaiterKey { slot, serial: entry.serial }
    }

    /// The next queue for which other nodes are to be asked on behalf of a client that still waits.
    pub(super) fn next_poll(&mut self, key: WaiterKey) -> Option<QueueId> {
        let slot = &mut self.slots[key.slot as usize];
        if slot.serial != key.serial {
            return None;
        }
        slot.waiter.as_mut()?.polls.as_mut()?.pop()
    }

    fn remove(&mut self, slot: u32) -> Waiter {
        let waiter = self.slots[slot as usize].waiter.take().expect("only slots in use are removed");
        self.taking_batches -= u32::from(waiter.count > 1);
        self.free.push(slot);
        waiter
    }

    /// How many places a queue's line must have; for the audit.
    pub(crate) fn count_in(&self, queue: QueueId) -> u32 {
        let waits = |slot: &&Slot| slot.waiter.as_ref().is_some_and(|waiter| waiter.queues.contains(&queue));
        self.slots.iter().filter(waits).count() as u32
    }
}

impl Delivery {
    /// GETJOB: takes what there is, or waits.
    pub(crate) fn get_job(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: &GetJob<'_>,
        out: &mut Effects,
    ) {
        let mut visited = std::mem::take(&mut self.queue_buffer);
        visited.clear();
        visited.extend(request.queues.iter().filter_map(|name| local.store.queues.find(name)));
        if request.queues.len() > 1
            && request.wait != Wait::No
            && let Some(queue) = first_awaiting_permit(local, &visited)
        {
            self.wait_for_permit(local, client, queue, request, out);
        } else {
            let mark = out.rows_mark();
            self.take_round_robin(local, &visited, request.count, request.lease, out);
            let rows = out.rows_since(mark);
            if !local.coordinators.old_members().is_empty() {
                self.ask_for_empty_queues(local, request, out);
            }
            if rows.is_empty() && request.wait == Wait::No && first_awaiting_permit(local, &visited).is_some()
            {
                out.reply(client, Reply::Refused(Refusal::PermitInTransaction));
            } else if rows.is_empty() {
                self.block(
                    local,
                    client,
                    request.queues.iter(),
                    request.wait,
                    (request.with, request.lease, request.count),
                    out,
                );
            } else {
                if request.queues.len() > 1 && local.coordinators.can_poll(&local.nodes) {
                    self.pull_for_empty_queues(local, request, out);
                }
                out.reply(client, Reply::Jobs { rows, with: request.with });
            }
        }
        self.queue_buffer = visited;
    }

    /// The order of a worker's queues is a priority. So it does not take from a later queue before the coordinator has said
    /// that an earlier one is at its limit.
    #[cold]
    fn wait_for_permit(
        &mut self,
        local: &mut Local,
        client: ClientId,
        queue: QueueId,
        request: &GetJob<'_>,
        out: &mut Effects,
    ) {
        let next = Next::Fetch {
            queues: request.queues.iter().map(Into::into).collect(),
            count: request.count,
            wait: request.wait,
        };
        self.join_line_for_permit(local, client, queue, (request.with, request.lease), next, out);
    }

    /// The same for a worker that has named its queues by a pattern.
    pub(super) fn wait_for_permit_by_pattern(
        &mut self,
        local: &mut Local,
        client: ClientId,
        queue: QueueId,
        wait: PatternWait,
        out: &mut Effects,
    ) {
        self.join_line_for_permit(local, client, queue, (wait.with, wait.lease), Next::Pattern(wait), out);
    }

    fn join_line_for_permit(
        &mut self,
        local: &mut Local,
        client: ClientId,
        queue: QueueId,
        (with, lease): (With, Option<Millis>),
        next: Next,
        out: &mut Effects,
    ) {
        let reservation = local.store.grant(claim_for(&local.store, &[queue], &next));
        let (deadline, next) = (local.store.now + PERMIT_TIMEOUT, Some(Box::new(next)));
        let waiter = Waiter {
            client,
            queues: [queue].into(),
            deadline,
            with,
            count: 1,
            lease,
            polls: None,
            next,
            reservation,
        };
        let key = self.join_lines(local, waiter, out);
        self.waiters.for_permits.push((queue, key));
    }

    /// No permit is to be expected for this queue now: the clients that waited only for that turn to their other queues.
    pub(super) fn stop_waiting_for_permits(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        let keys: Vec<_> = self.waiters.for_permits.extract_if(.., |(queue, _)| *queue == name).collect();
        for (_, key) in keys {
            if self.waiters.is_live(key) {
                self.continue_waiter(local, key.slot, out);
            }
        }
    }

    /// Other nodes may have jobs for the queues in which this one found none.
    fn ask_for_empty_queues(&mut self, local: &mut Local, request: &GetJob<'_>, out: &mut Effects) {
        for name in request.queues.iter() {
            let found = local.store.queues.find_queue(name);
            if found.is_some_and(|(_, queue)| queue.has_next()) {
                continue;
            }
            let Some(id) = intern_if_capacity(&mut local.store, name) else { continue };
            local.store.queues.open(id, local.store.now);
            self.ask_legacy_nodes(local, id, Need::Clients, out);
        }
    }

    /// Takes one job from each of these queues in turn. Inlined, so that GETJOB pays nothing for patterns.
    #[inline(always)]
    pub(super) fn take_round_robin(
        &mut self,
        local: &mut Local,
        queues: &[QueueId],
        mut wanted: u64,
        lease: Option<Millis>,
        out: &mut Effects,
    ) {
        loop {
            let before = wanted;
            for queue in queues {
                if wanted > 0 && self.deliver_one(local, *queue, wanted, lease, out) {
                    wanted = if out.is_reply_full() { 0 } else { wanted - 1 };
                }
            }
            if wanted == 0 || wanted == before {
                return;
            }
        }
    }

    /// Adds the next job of a queue to the rows, if one may go. The client wants so many more.
    pub(super) fn deliver_one(
        &mut self,
        local: &mut Local,
        name: QueueId,
        wanted: u64,
        lease: Option<Millis>,
        out: &mut Effects,
    ) -> bool {
        let is_handed_out = local.store.deliver(name, lease, out)
            || (self.frees_a_job(local, name, wanted, out) && local.store.deliver(name, lease, out));
        if !is_handed_out {
            return false;
        }
        if !local.nodes.is_alone() {
            self.on_job_delivered(local, name, out);
        }
        true
    }

    /// No job may go: asks for the votes and the permit that the next job lacks. True if a job may go now.
    #[cold]
    fn frees_a_job(&mut self, local: &mut Local, name: QueueId, wanted: u64, out: &mut Effects) -> bool {
        if local.store.queues.queue(name).is_some_and(Queue::is_purging) {
            local.store.skip_purged(name);
            local.store.signal(name);
        }
        if local.store.queues.queue(name).is_some_and(Queue::has_groups) {
            self.call_votes(local, name, wanted, out);
        }
        if local.store.queues.queue(name).is_some_and(Queue::lacks_permit) {
            self.ask_for_permits(local, name, 1, out);
            // Unless the client waits, the end of the step withdraws its wish. Else the next permit would go to nobody.
            local.store.agenda.ready.push(name);
        }
        local.store.queues.queue(name).is_some_and(Queue::has_next)
    }

    /// Other nodes may have more jobs, or want to know that there are fewer.
    fn on_job_delivered(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        let now = local.store.now;
        let Some(queue) = local.store.queues.queue_mut(name) else { return };
        let is_empty = queue.is_empty();
        let may_pull = queue.traffic.as_mut().is_some_and(|traffic| {
            traffic.demand.job_taken(now);
            traffic.pulls.job_taken(is_empty, now)
        });
        if is_empty {
            self.ask_legacy_nodes(local, name, Need::ReachedZero, out);
        } else if may_pull {
            self.pull(local, name, out);
        }
        local.store.agenda.ready.push(name);
    }

    /// A client has found no job: it waits, if it wants to and may.
    fn block<'a>(
        &mut self,
        local: &mut Local,
        client: ClientId,
        queues: impl Iterator<Item = &'a [u8]>,
        wait: Wait,
        (with, lease, count): (With, Option<Millis>, u64),
        out: &mut Effects,
    ) {
        let deadline = match wait {
            Wait::No => return out.reply(client, Reply::NoJob),
            Wait::Moment if !local.coordinators.can_poll(&local.nodes) => {
                return out.reply(client, Reply::NoJob);
            }
            Wait::Moment => local.store.now + POLL_TIMEOUT,
            _ if local.nodes.is_leaving() => return out.reply(client, Reply::Refused(Refusal::Leaving)),
            Wait::Forever => UnixMillis::NEVER,
            Wait::For(span) => local.store.now + span,
        };
        let (mut names, reservation) = match reserve_lines(&mut local.store, queues) {
            Ok(reserved) => reserved,
            Err(refusal) => return out.reply(client, Reply::Refused(refusal)),
        };
        // A queue may be named twice, but a client stands in each line once.
        let polls = (wait == Wait::Moment).then(|| Box::new(names.iter().rev().copied().collect()));
        names.sort_unstable();
        names.dedup();
        let (queues, count) = (names.into(), count.clamp(1, MAX_JOBS.into()) as u8);
        let waiter = Waiter { client, queues, deadline, with, count, lease, polls, next: None, reservation };
        self.join_lines(local, waiter, out);
    }

    /// A client waits in the lines of queues that it named by a pattern, and looks again at `until`.
    pub(super) fn wait_in_lines(
        &mut self,
        local: &mut Local,
        client: ClientId,
        mut queues: Vec<QueueId>,
        until: UnixMillis,
        pattern: PatternWait,
        out: &mut Effects,
    ) -> WaiterKey {
        queues.sort_unstable();
        queues.dedup();
        let (with, lease, queues) = (pattern.with, pattern.lease, queues.into_boxed_slice());
        let next = Next::Pattern(pattern);
        let (reservation, next) =
            (local.store.grant(claim_for(&local.store, &queues, &next)), Some(Box::new(next)));
        self.join_lines(
            local,
            Waiter { client, queues, deadline: until, with, count: 1, lease, polls: None, next, reservation },
            out,
        )
    }

    /// A client that waits by a pattern joins one more line. If it stands in too many, it looks again soon instead: false.
    pub(super) fn join_another_line(
        &mut self,
        local: &mut Local,
        key: WaiterKey,
        name: QueueId,
        out: &mut Effects,
    ) -> bool {
        let waiter = self.waiters.slots[key.slot as usize].waiter.as_mut().expect("the client waits");
        let queue = local.store.queues.open(name, local.store.now);
        if waiter.queues.len() >= MAX_LINES && !queue.has_next() {
            waiter.deadline = waiter.deadline.min(local.store.now + RESCAN_DELAY);
            local.rt.blocked.insert_until(waiter.client, WaitsFor::Job(key.slot), waiter.deadline);
            local.store.agenda.work_by(waiter.deadline);
            return false;
        }
        queue.line.join(key, false);
        let (before, behind) = waiter.queues.split_at(waiter.queues.partition_point(|queue| *queue < name));
        waiter.queues = [before, &[name], behind].concat().into();
        local.store.memory.extend(&mut waiter.reservation, LINE_BYTES);
        if !local.nodes.is_alone() {
            self.keep_asking_legacy_nodes(local, name, out);
            local.store.agenda.ready.push(name);
        }
        true
    }

    fn join_lines(&mut self, local: &mut Local, waiter: Waiter, out: &mut Effects) -> WaiterKey {
        let (queues, deadline, is_poll) = (waiter.queues.clone(), waiter.deadline, waiter.polls.is_some());
        let client = waiter.client;
        let key = self.waiters.insert(waiter);
        local.rt.blocked.insert_until(client, WaitsFor::Job(key.slot), deadline);
        local.store.agenda.work_by(deadline);
        for id in queues {
            local.store.queues.open(id, local.store.now).line.join(key, is_poll);
            if !local.nodes.is_alone() && !is_poll {
                self.keep_asking_legacy_nodes(local, id, out);
                local.store.agenda.ready.push(id);
            }
        }
        if is_poll {
            self.poll_next(local, key, out);
        }
        key
    }

    /// No node has a job for a client that wanted an answer at once, if it still waits for that.
    pub(super) fn fail_poll(&mut self, local: &mut Local, key: WaiterKey, out: &mut Effects) {
        if self.waiters.is_live(key) {
            let waiter = self.unblock(local, key.slot);
            out.reply(waiter.client, Reply::NoJob);
        }
    }

    /// The client waits no longer: takes it out of all lines.
    fn unblock(&mut self, local: &mut Local, slot: u32) -> Waiter {
        let mut waiter = self.waiters.remove(slot);
        local.rt.blocked.remove(waiter.client);
        if let Some(next) = waiter.next.as_deref() {
            self.waiters.for_permits.retain(|(_, key)| key.slot != slot);
            if let Next::Pattern(pattern) = next {
                self.patterns.leave(&mut local.store, pattern);
            }
        }
        local.store.release(std::mem::take(&mut waiter.reservation));
        for name in &waiter.queues {
            let queue = local.store.queues.queue_mut(*name).expect("a queue with waiting clients stays");
            queue.line.leave(waiter.polls.is_some(), |key| self.waiters.is_live(key));
            // Its wish for a permit is withdrawn, or another worker of a pattern takes its place.
            let has_changed = !queue.is_empty() && (queue.line.is_watched() || queue.limiter().is_some());
            local.store.queues.watch_idle(*name, local.store.now);
            if has_changed || !local.nodes.is_alone() {
                local.store.agenda.ready.push(*name);
            }
        }
        waiter
    }

    /// The deadline of the worker in this slot has passed.
    pub(crate) fn time_out_waiter(&mut self, local: &mut Local, slot: u32, out: &mut Effects) {
        if let Some((queue, _)) = self.waiters.for_permits.iter().find(|(_, key)| key.slot == slot)
            && let Some(limiter) = local.store.queues.queue_mut(*queue).and_then(Queue::limiter_mut)
        {
            limiter.note_silence(local.store.now);
        }
        self.continue_waiter(local, slot, out);
    }

    fn continue_waiter(&mut self, local: &mut Local, slot: u32, out: &mut Effects) {
        let waiter = self.unblock(local, slot);
        self.take_next_step(local, waiter, out);
    }

    fn take_next_step(&mut self, local: &mut Local, waiter: Waiter, out: &mut Effects) {
        let Waiter { client, with, lease, next, .. } = waiter;
        match next.map(|next| *next) {
            None => out.reply(client, Reply::NoJob),
            Some(Next::Pattern(pattern)) => self.fetch_by_pattern(local, client, pattern, out),
            Some(Next::Fetch { queues, count, wait }) => {
                let known: Vec<QueueId> =
                    queues.iter().filter_map(|name| local.store.queues.find(name)).collect();
                let mark = out.rows_mark();
                self.take_round_robin(local, &known, count, lease, out);
                match out.rows_since(mark) {
                    rows if rows.is_empty() => self.block(
                        local,
                        client,
                        queues.iter().map(|name| &**name),
                        wait,
                        (with, lease, count),
                        out,
                    ),
                    rows => out.reply(client, Reply::Jobs { rows, with }),
                }
            }
        }
    }

    /// The worker in this slot has disconnected.
    pub(crate) fn drop_waiter(&mut self, local: &mut Local, slot: u32) {
        self.unblock(local, slot);
    }

    /// Sends everybody who waits for a job to another node.
    pub(super) fn redirect_waiters(&mut self, local: &mut Local, out: &mut Effects) {
        for slot in 0..self.waiters.slots.len() as u32 {
            if self.waiters.slots[slot as usize].waiter.is_some() {
                let waiter = self.unblock(local, slot);
                out.reply(waiter.client, Reply::Refused(Refusal::Leaving));
            }
        }
    }

    pub(crate) fn serve_waiters(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        while let Some(queue) = local.store.queues.queue(name).filter(|queue| queue.line.has_listeners()) {
            let is_watched = queue.line.is_watched();
            if local.rt.is_joining {
                if is_watched {
                    local.store.queues.update_prefixes(name, &local.store.jobs);
                }
                self.held_by_start_barrier.insert(name);
                return;
            }
            if !queue.has_next() || queue.has_groups() {
                self.prepare_queue_head(local, name, out);
            }
            let queue =
                local.store.queues.queue_mut(name).filter(|queue| !queue.line.is_empty() && queue.has_next());
            let Some(key) = queue.and_then(|queue| queue.line.pop_entry()) else {
                if is_watched && self.add_pattern_worker_to_line(local, name, out) {
                    continue;
                }
                return;
            };
            if !self.waiters.is_live(key) {
                continue;
            }
            let waiter = self.unblock(local, key.slot);
            let mark = out.rows_mark();
            match local.store.queues.queue(name).filter(|_| waiter.count > 1) {
                Some(queue) => {
                    let share = batches::share(queue, waiter.count, local.store.now);
                    self.take_round_robin(local, &[name], share, waiter.lease, out);
                }
                None => _ = self.deliver_one(local, name, 1, waiter.lease, out),
            }
            let rows = out.rows_since(mark);
            if rows.is_empty() {
                // The jobs were set aside instead, such as those of an unreadable segment.
                return match waiter.next {
                    Some(_) => self.take_next_step(local, waiter, out),
                    None => _ = self.join_lines(local, waiter, out),
                };
            }
            out.reply(waiter.client, Reply::Jobs { rows, with: waiter.with });
        }
    }

    /// Removes purged jobs from the front of a queue, and calls the votes that its waiting clients need.
    fn prepare_queue_head(&mut self, local: &mut Local, name: QueueId, out: &mut Effects) {
        if local.store.queues.queue(name).is_some_and(Queue::is_purging) {
            local.store.skip_purged(name);
        }
        if local.store.queues.queue(name).is_some_and(|queue| queue.has_groups() && !queue.line.is_empty()) {
            self.call_votes(local, name, 0, out);
        }
    }
}

/// The first of these queues that has a job, if only the permit of another node is missing for that job.
#[inline(never)]
fn first_awaiting_permit(local: &Local, queues: &[QueueId]) -> Option<QueueId> {
    let mut queues = queues.iter().filter_map(|name| Some((*name, local.store.queues.queue(*name)?)));
    let rests =
        |queue: &Queue| queue.limiter().is_some_and(|limiter| limiter.rests_until(local.store.now).is_some());
    let (name, _) = queues.find(|(_, queue)| queue.has_next() || queue.lacks_permit() && !rests(queue))?;
    awaits_permit(local, name).then_some(name)
}

/// Whether the next job of a queue lacks only a permit, for which another node can be asked.
pub(super) fn awaits_permit(local: &Local, name: QueueId) -> bool {
    let Some(queue) = local.store.queues.queue(name).filter(|queue| queue.lacks_permit()) else {
        return false;
    };
    queue.limiter().is_some_and(|limiter| limiter.expects_answers(local.store.now))
        && local.coordinator(name).is_some_and(|node| node != local.nodes.me())
}
