//! Clients that wait for a job: who is next in which line, and when they give up.
//!
//! A client waits in the line of every queue that it named, under one key. When it leaves, its places in the
//! lines become void and are skipped; a line that is mostly void is tidied, so waiting costs amortised O(1).
//!
//! Invariants: a client waits at most once; a line counts exactly its places that are not void.

use std::collections::{BTreeSet, VecDeque};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::Engine;
use super::effect::Effects;
use super::federation::Need;
use super::input::ClientId;
use super::job::QueueId;
use super::matching::POLL;
use super::patterns::PatternWait;
use super::queue::Queue;
use super::reply::{Refusal, Reply};
use super::request::{GetJob, Wait, With};
use crate::types::{Millis, UnixMillis};

/// A waiting client's place; a stale key hits nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WaiterKey {
    slot: u32,
    serial: u32,
}

/// The clients waiting for one queue, first come, first served.
#[derive(Debug, Default)]
pub(super) struct Line {
    waiting: u32,
    /// How many of them want an answer at once, which other nodes are asked for.
    polling: u32,
    /// `None` if nobody waited since the line was empty: most queues need no room for it.
    #[allow(clippy::box_collection, reason = "8 bytes instead of 32 in the record of every queue")]
    places: Option<Box<VecDeque<WaiterKey>>>,
}

impl Line {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    pub(super) fn len(&self) -> u32 {
        self.waiting
    }

    /// How many wait until there is a job.
    pub(super) fn waiting_for_long(&self) -> u32 {
        self.waiting - self.polling
    }

    fn tidy(&mut self, waiters: &Waiters) {
        const SLACK: usize = 16;
        if self.waiting == 0 {
            self.places = None;
        } else if let Some(places) = &mut self.places
            && places.len() > 2 * self.waiting as usize + SLACK
        {
            places.retain(|key| waiters.is_live(*key));
        }
    }

    fn join(&mut self, key: WaiterKey) {
        self.places.get_or_insert_default().push_back(key);
        self.waiting += 1;
    }

    /// Takes the first place, which may be void.
    fn pop_place(&mut self) -> Option<WaiterKey> {
        self.places.as_mut()?.pop_front()
    }
}

#[derive(Debug)]
struct Waiter {
    client: ClientId,
    queues: Box<[QueueId]>,
    deadline: UnixMillis,
    with: With,
    lease: Option<Millis>,
    /// For a client that wants an answer at once: the queues for which other nodes were not asked yet, the next one last.
    #[allow(clippy::box_collection, reason = "8 bytes instead of 24 for every client that waits")]
    polls: Option<Box<Vec<QueueId>>>,
    /// For a client that named its queues by a pattern: what it wants, until it is looked for new ones.
    pattern: Option<Box<PatternWait>>,
}

#[derive(Debug, Default)]
struct Slot {
    serial: u32,
    waiter: Option<Waiter>,
}

/// All waiting clients.
#[derive(Debug)]
pub(super) struct Waiters {
    slots: Vec<Slot>,
    free: Vec<u32>,
    by_client: HashMap<ClientId, u32, FixedState>,
    deadlines: BTreeSet<(UnixMillis, u32)>,
}

impl Waiters {
    pub(super) fn new(seed: u64) -> Waiters {
        Waiters {
            slots: Vec::new(),
            free: Vec::new(),
            by_client: HashMap::with_hasher(FixedState::with_seed(seed)),
            deadlines: BTreeSet::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_client.len()
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.by_client.contains_key(&client)
    }

    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(super) fn is_live(&self, key: WaiterKey) -> bool {
        let slot = &self.slots[key.slot as usize];
        slot.serial == key.serial && slot.waiter.is_some()
    }

    fn insert(&mut self, waiter: Waiter) -> WaiterKey {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() as u32 - 1
        });
        self.by_client.insert(waiter.client, slot);
        if !waiter.deadline.is_never() {
            self.deadlines.insert((waiter.deadline, slot));
        }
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
        self.by_client.remove(&waiter.client);
        self.deadlines.remove(&(waiter.deadline, slot));
        self.free.push(slot);
        waiter
    }

    /// Forgets all waiting clients and says who they were, in the order in which the slots were taken.
    /// Their places in the lines must be forgotten too.
    pub(super) fn drain(&mut self) -> Vec<ClientId> {
        let clients = self.slots.iter().filter_map(|slot| Some(slot.waiter.as_ref()?.client)).collect();
        self.slots.clear();
        self.free.clear();
        self.by_client.clear();
        self.deadlines.clear();
        clients
    }

    /// How many places a queue's line must have; for the audit.
    pub(super) fn count_in(&self, queue: QueueId) -> u32 {
        let waits = |slot: &&Slot| slot.waiter.as_ref().is_some_and(|waiter| waiter.queues.contains(&queue));
        self.slots.iter().filter(waits).count() as u32
    }
}

impl Engine {
    /// GETJOB: takes what there is, or waits.
    pub(super) fn get_job(&mut self, client: ClientId, request: &GetJob<'_>, out: &mut Effects) {
        let mark = out.rows_mark();
        self.fetch(request, out);
        let rows = out.rows_since(mark);
        if !self.old_members().is_empty() {
            self.ask_for_empty_queues(request, out);
        }
        if !rows.is_empty() {
            return out.reply(client, Reply::Jobs { rows, with: request.with });
        }
        let deadline = match request.wait {
            Wait::No => return out.reply(client, Reply::NoJob),
            Wait::Moment if !self.can_poll() => return out.reply(client, Reply::NoJob),
            Wait::Moment => self.now + POLL,
            _ if self.nodes.is_leaving() => return out.reply(client, Reply::Refused(Refusal::Leaving)),
            Wait::Forever => UnixMillis::NEVER,
            Wait::For(span) => self.now + span,
        };
        self.block(client, request, deadline, out);
    }

    /// Other nodes may have jobs for the queues in which this one found none.
    fn ask_for_empty_queues(&mut self, request: &GetJob<'_>, out: &mut Effects) {
        for name in request.queues.iter() {
            let found = self.queues.find_queue(name);
            if found.is_some_and(|(_, queue)| queue.has_next()) {
                continue;
            }
            let id = self.queues.intern(name);
            self.queues.open(id, self.now);
            self.need(id, Need::Clients, out);
        }
    }

    /// Takes one job from each queue in turn, until there are enough or a round finds none.
    fn fetch(&mut self, request: &GetJob<'_>, out: &mut Effects) {
        let mut visited = std::mem::take(&mut self.visited);
        visited.clear();
        visited.extend(request.queues.iter().filter_map(|name| self.queues.find(name)));
        self.take_in_turn(&visited, request.count, request.lease, out);
        self.visited = visited;
    }

    /// Takes one job from each of these queues in turn. Inlined, so that GETJOB pays nothing for patterns.
    #[inline(always)]
    pub(super) fn take_in_turn(
        &mut self,
        queues: &[QueueId],
        mut wanted: u64,
        lease: Option<Millis>,
        out: &mut Effects,
    ) {
        loop {
            let before = wanted;
            for queue in queues {
                if wanted > 0 && self.hand_out(*queue, wanted, lease, out) {
                    wanted -= 1;
                }
            }
            if wanted == 0 || wanted == before {
                return;
            }
        }
    }

    /// Adds the next job of a queue to the rows, if one may go. The client wants so many more.
    fn hand_out(&mut self, name: QueueId, wanted: u64, lease: Option<Millis>, out: &mut Effects) -> bool {
        let is_handed_out = self.deliver(name, lease, out)
            || (self.frees_a_job(name, wanted, out) && self.deliver(name, lease, out));
        if !is_handed_out {
            return false;
        }
        if !self.nodes.is_alone() {
            self.job_was_taken(name, out);
        }
        true
    }

    /// No job may go: asks for the votes and the permit that the next job lacks. True if a job may go now.
    #[cold]
    fn frees_a_job(&mut self, name: QueueId, wanted: u64, out: &mut Effects) -> bool {
        if self.queues.queue(name).is_some_and(Queue::has_groups) {
            self.call_votes(name, wanted, out);
        }
        if self.queues.queue(name).is_some_and(Queue::lacks_permit) {
            self.ask_for_permits(name, 1, out);
            // Unless the client waits, the end of the step withdraws its wish. Else the next permit would go to nobody.
            self.ready.push(name);
        }
        self.queues.queue(name).is_some_and(Queue::has_next)
    }

    /// Other nodes may have more jobs, or want to know that there are fewer.
    fn job_was_taken(&mut self, name: QueueId, out: &mut Effects) {
        let now = self.now;
        let Some(queue) = self.queues.queue_mut(name) else { return };
        if let Some(traffic) = &mut queue.traffic {
            traffic.demand.job_taken(now);
        }
        if queue.is_empty() {
            self.need(name, Need::ReachedZero, out);
        }
        self.ready.push(name);
    }

    fn block(&mut self, client: ClientId, request: &GetJob<'_>, deadline: UnixMillis, out: &mut Effects) {
        let mut names: Vec<QueueId> = Vec::with_capacity(request.queues.len());
        for name in request.queues.iter() {
            let id = self.queues.intern(name);
            self.queues.open(id, self.now);
            names.push(id);
        }
        // A queue may be named twice, but a client stands in each line once.
        let polls = (request.wait == Wait::Moment).then(|| Box::new(names.iter().rev().copied().collect()));
        names.sort_unstable();
        names.dedup();
        let (with, lease, queues) = (request.with, request.lease, names.into_boxed_slice());
        self.join_lines(Waiter { client, queues, deadline, with, lease, polls, pattern: None }, out);
    }

    /// A client waits in the lines of queues that it named by a pattern, until it is looked for others.
    pub(super) fn wait_in_lines(
        &mut self,
        client: ClientId,
        mut queues: Vec<QueueId>,
        until: UnixMillis,
        pattern: PatternWait,
        out: &mut Effects,
    ) {
        queues.sort_unstable();
        queues.dedup();
        let (with, lease, queues) = (pattern.with, pattern.lease, queues.into_boxed_slice());
        let pattern = Some(Box::new(pattern));
        self.join_lines(Waiter { client, queues, deadline: until, with, lease, polls: None, pattern }, out);
    }

    fn join_lines(&mut self, waiter: Waiter, out: &mut Effects) {
        let (queues, deadline, is_poll) = (waiter.queues.clone(), waiter.deadline, waiter.polls.is_some());
        self.memory.waiters += waiter_bytes(&queues);
        let key = self.waiters.insert(waiter);
        self.work_by(deadline);
        for id in queues {
            let line = &mut self.queues.open(id, self.now).line;
            line.join(key);
            line.polling += u32::from(is_poll);
            if !self.nodes.is_alone() && !is_poll {
                self.keep_asking(id, out);
                self.ready.push(id);
            }
        }
        if is_poll {
            self.poll_next(key, out);
        }
    }

    /// No node has a job for a client that wanted an answer at once, if it still waits for that.
    pub(super) fn answer_poll(&mut self, key: WaiterKey, out: &mut Effects) {
        if self.waiters.is_live(key) {
            let waiter = self.unblock(key.slot);
            out.reply(waiter.client, Reply::NoJob);
        }
    }

    /// The client waits no longer: takes it out of all lines.
    fn unblock(&mut self, slot: u32) -> Waiter {
        let waiter = self.waiters.remove(slot);
        self.memory.waiters -= waiter_bytes(&waiter.queues);
        for name in &waiter.queues {
            let queue = self.queues.queue_mut(*name).expect("a queue with waiting clients stays");
            queue.line.waiting -= 1;
            queue.line.polling -= u32::from(waiter.polls.is_some());
            queue.line.tidy(&self.waiters);
            self.queues.watch_idle(*name, self.now);
            if !self.nodes.is_alone() {
                self.ready.push(*name);
            }
        }
        waiter
    }

    pub(super) fn client_gone(&mut self, client: ClientId, out: &mut Effects) {
        self.questions.client_gone(client);
        self.readings.client_gone(client);
        self.orders.client_gone(client);
        self.searches.client_gone(client);
        if let Some(job) = self.pending.job_of(client) {
            self.abandon(job, out);
        }
        if let Some(batch) = self.batches.of_client(client) {
            self.abandon_batch(batch, out);
        }
        self.end_waits.remove(client);
        if let Some(slot) = self.waiters.by_client.get(&client) {
            self.unblock(*slot);
        }
    }

    pub(super) fn time_out_waiters(&mut self, out: &mut Effects) {
        while let Some(&(at, slot)) = self.waiters.deadlines.first()
            && at <= self.now
        {
            let waiter = self.unblock(slot);
            match waiter.pattern {
                Some(pattern) => self.look_by_pattern(waiter.client, *pattern, 1, out),
                None => out.reply(waiter.client, Reply::NoJob),
            }
        }
    }

    /// Sends everybody who waits for a job to another node.
    pub(super) fn send_waiters_away(&mut self, out: &mut Effects) {
        for slot in 0..self.waiters.slots.len() as u32 {
            if self.waiters.slots[slot as usize].waiter.is_some() {
                let waiter = self.unblock(slot);
                out.reply(waiter.client, Reply::Refused(Refusal::Leaving));
            }
        }
    }

    /// Jobs may stand in this queue for which somebody waits, or for which there is no room: that is seen to at the end of the step.
    pub(super) fn signal(&mut self, name: QueueId) {
        let concerns = |queue: &Queue| !queue.line.is_empty() || queue.has_excess();
        let waited_for = self.queues.queue(name).is_some_and(concerns);
        if waited_for || !self.nodes.is_alone() {
            self.ready.push(name);
        }
    }

    /// Does what a step has left to its end. Most steps leave nothing.
    #[inline]
    pub(super) fn settle(&mut self, out: &mut Effects) {
        if !self.ready.is_empty()
            || self.jobs.groups().has_changed()
            || self.meeting_points.has_own_words()
            || self.end_waits.has_news()
            || self.searches.has_news()
        {
            self.settle_queues(out);
        }
    }

    /// Serves the lines of the queues that got jobs, each client exactly one job. Never inlined: then the steps that leave
    /// nothing pay for the questions above only.
    #[inline(never)]
    fn settle_queues(&mut self, out: &mut Effects) {
        loop {
            self.follow_groups(out);
            let mut served = 0;
            while let Some(name) = self.ready.get(served).copied() {
                served += 1;
                // Handing out several jobs of a queue names it as often.
                if self.ready.get(served) != Some(&name) {
                    self.serve_line(name, out);
                    self.make_room(name, out);
                    self.see_to_limits(name, out);
                    self.balance(name, out);
                }
            }
            self.ready.clear();
            if !self.jobs.groups().has_changed() && !self.hear_myself(out) && !self.go_on_searching(out) {
                return self.tell_of_ends(out);
            }
        }
    }

    fn serve_line(&mut self, name: QueueId, out: &mut Effects) {
        while let Some(queue) = self.queues.queue(name).filter(|queue| !queue.line.is_empty()) {
            if queue.has_groups() {
                self.call_votes(name, 0, out);
            }
            let Some(queue) = self.queues.queue_mut(name).filter(|queue| queue.has_next()) else { return };
            let Some(key) = queue.line.pop_place() else { return };
            if !self.waiters.is_live(key) {
                continue;
            }
            let waiter = self.unblock(key.slot);
            let mark = out.rows_mark();
            self.hand_out(name, 1, waiter.lease, out);
            let rows = out.rows_since(mark);
            out.reply(waiter.client, Reply::Jobs { rows, with: waiter.with });
        }
    }
}

fn waiter_bytes(queues: &[QueueId]) -> usize {
    const FIXED: usize =
        size_of::<Slot>() + size_of::<(UnixMillis, u32)>() + size_of::<(ClientId, u32)>() + 32;
    FIXED + queues.len() * (size_of::<QueueId>() + size_of::<WaiterKey>())
}
