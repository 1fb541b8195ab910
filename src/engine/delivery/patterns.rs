//! GETJOB … FROM PATTERN news.*: jobs of all queues whose names begin alike, the queue with the oldest job first.
//!
//! The queue table indexes the matching queues (`store/queue_table/prefixes.rs`). A worker that finds nothing waits under its
//! prefix, and joins the line of a queue when that queue has a job for it, here or on another node. From there on it is served
//! like a worker that had named the queue. While workers wait, this node asks the others once a second which queues have jobs.
//!
//! A node names its oldest queues, and the others in turn: the oldest may be held back by their rates for as long as they have jobs.

use std::collections::{BTreeMap, BTreeSet};

use super::Delivery;
use super::getjob::awaits_permit;
use super::getjob::claims::claim_for_pattern;
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::request::topics::GetByPattern;
use crate::engine::api::request::{Wait, With};
use crate::engine::api::{ClientId, Effects, Outgoing, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::queue_table::prefixes::Position;
use crate::engine::store::{Claim, Cost, Queue, Reservation, Store};
use crate::types::{Millis, NodeId, NodeIndex, UnixMillis};

/// How long NOHANG waits in a cluster: enough to hear of the queues of other nodes, and to fetch a job from one.
const NOHANG_TIMEOUT: Millis = Millis(500);
/// When a worker that cannot join all the lines that matter looks again.
pub(super) const RESCAN_DELAY: Millis = Millis(250);
/// How often the other nodes are asked for their queues, and for how long these are remembered.
const ASK_EVERY: Millis = Millis(1000);
/// How long a fetch that finds nothing waits beyond its deadline while wildcard policies spread.
const LONGEST_SWEEP: Millis = Millis(1000);
/// How long the index of a prefix outlasts its last use.
const INDEX_LIFETIME: Millis = Millis(60_000);
/// The work on indexes in one step, in slots of the queue table.
const INDEX_SLOTS: usize = 32_768;
/// How many prefixes one round of background work attends to.
const PREFIXES_PER_ROUND: usize = 16;
/// Most queues of one kind whose lines a worker joins: matching queues, queues with held jobs, queues of other nodes.
const MOST_QUEUES: usize = 1000;
pub(super) const MAX_LINES: usize = 3 * MOST_QUEUES;
/// On a lone node a line only shows the worker in QSTAT, which is worth its cost for this many queues.
const FEW_QUEUES: usize = 32;
/// How many workers are put in line for jobs that need a permit or a vote.
const WORKERS_PER_HELD_QUEUE: usize = 16;
/// How many lines are joined for one message with names.
const JOINS_PER_MESSAGE: usize = 2048;
/// What a prefix in use takes here, beside two copies of its text. The queue table counts its index.
const PATTERN_BYTES: usize = 400;

/// What a client wants that named its queues by a pattern.
#[derive(Debug)]
pub(crate) struct PatternWait {
    pub(super) prefix: Box<[u8]>,
    /// Its place among the workers that wait by patterns.
    ticket: u64,
    count: u64,
    deadline: UnixMillis,
    is_in_transaction: bool,
    pub(super) with: With,
    pub(super) lease: Option<Millis>,
}

/// A prefix in use.
#[derive(Debug, Default)]
struct Pattern {
    waiters: BTreeMap<u64, WaiterKey>,
    is_indexed: bool,
    /// The nodes that have asked for names while the index was incomplete.
    askers: BTreeSet<NodeId>,
    /// The queues with jobs that other nodes have named since they were asked.
    names: BTreeSet<Box<[u8]>>,
    /// For each node that has asked, the last of the younger queues that was named to it.
    named_until: BTreeMap<NodeId, Position>,
    asked_at: UnixMillis,
    used_at: UnixMillis,
    /// Its entry in [`Patterns::due`].
    due: Option<UnixMillis>,
    /// Empty if another node has named the prefix first.
    reservation: Reservation,
}

/// All prefixes in use.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    by_prefix: BTreeMap<Box<[u8]>, Pattern>,
    due: BTreeSet<(UnixMillis, Box<[u8]>)>,
    last_ticket: u64,
}

impl Patterns {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Takes a prefix of a client into use, if it is in use already or there is room for it.
    fn admit(&mut self, store: &mut Store, prefix: &[u8]) -> Result<(), Refusal> {
        if !self.by_prefix.contains_key(prefix) {
            let mut claim = Claim::default();
            claim.add(store, Some(prefix), Cost::wait(PATTERN_BYTES + 2 * prefix.len()));
            let reservation = store.reserve(claim)?;
            self.touch(store, prefix, INDEX_SLOTS).reservation = reservation;
        }
        Ok(())
    }

    /// Notes the use of a prefix, and indexes `slots` more slots for it if it is new or `slots` is unlimited.
    fn touch(&mut self, store: &mut Store, prefix: &[u8], slots: usize) -> &mut Pattern {
        let is_new = !self.by_prefix.contains_key(prefix);
        if is_new {
            self.by_prefix.insert(prefix.into(), Pattern::default());
        }
        if is_new || slots == usize::MAX {
            let is_indexed = store.queues.index_prefix(prefix, &store.jobs, slots);
            self.get(prefix).is_indexed = is_indexed;
            self.review_prefix_by(
                store,
                prefix,
                store.now + if is_indexed { INDEX_LIFETIME } else { Millis(0) },
            );
        }
        let pattern = self.get(prefix);
        pattern.used_at = store.now;
        pattern
    }

    fn get(&mut self, prefix: &[u8]) -> &mut Pattern {
        self.by_prefix.get_mut(prefix).expect("the prefix is in use")
    }

    fn review_prefix_by(&mut self, store: &mut Store, prefix: &[u8], at: UnixMillis) {
        let pattern = self.get(prefix);
        if pattern.due.is_none_or(|due| at < due) {
            if let Some(before) = pattern.due.replace(at) {
                self.due.remove(&(before, prefix.into()));
            }
            self.due.insert((at, prefix.into()));
            store.agenda.work_by(at);
        }
    }

    /// A worker waits no longer.
    #[cold]
    pub(super) fn leave(&mut self, store: &mut Store, wait: &PatternWait) {
        let Some(pattern) = self.by_prefix.get_mut(&wait.prefix) else { return };
        pattern.waiters.remove(&wait.ticket);
        pattern.used_at = store.now;
        if pattern.waiters.is_empty() {
            store.queues.want_prefix(&wait.prefix, store.now);
        }
    }

    /// Continues indexes, asks other nodes on behalf of waiting workers, and forgets unused prefixes.
    pub(super) fn review_due_prefixes(&mut self, local: &mut Local, out: &mut Effects) {
        let now = local.store.now;
        for _ in 0..PREFIXES_PER_ROUND {
            if self.next_deadline().is_none_or(|at| at > now) {
                return;
            }
            let Some((_, prefix)) = self.due.pop_first() else { return };
            let pattern = self.get(&prefix);
            pattern.due = None;
            if !pattern.is_indexed {
                pattern.is_indexed = local.store.queues.index_prefix(&prefix, &local.store.jobs, INDEX_SLOTS);
                return self.review_prefix_by(&mut local.store, &prefix, now);
            }
            for node in std::mem::take(&mut pattern.askers) {
                local
                    .nodes
                    .find_member(&node)
                    .into_iter()
                    .for_each(|node| pattern.send_names(local, node, &prefix, out));
            }
            let expiry = pattern.used_at + INDEX_LIFETIME;
            if !pattern.waiters.is_empty() {
                pattern.ask_other_nodes(local, &prefix, out);
                let next = pattern.asked_at + ASK_EVERY;
                self.review_prefix_by(&mut local.store, &prefix, next);
            } else if expiry > now {
                self.review_prefix_by(&mut local.store, &prefix, expiry);
            } else {
                local.store.release(std::mem::take(&mut pattern.reservation));
                self.by_prefix.remove(&prefix);
                local.store.queues.forget_prefix(&prefix);
            }
        }
    }

    /// ASKNAMES: a client of another node wants jobs of such queues.
    fn ask_names(&mut self, local: &mut Local, sender: NodeIndex, prefix: &[u8], out: &mut Effects) {
        let pattern = self.touch(&mut local.store, prefix, INDEX_SLOTS);
        if pattern.is_indexed {
            pattern.send_names(local, sender, prefix, out);
        } else {
            pattern.askers.insert(local.nodes.id(sender));
        }
    }
}

impl Pattern {
    /// Tells a node which matching queues have jobs: those with the oldest jobs, and the next of the others.
    fn send_names(&mut self, local: &mut Local, to: NodeIndex, prefix: &[u8], out: &mut Effects) {
        let node = local.nodes.id(to);
        let named_until = self.named_until.remove(&node);
        if let Some(oldest_until) = send_names_after(local, to, prefix, None, out) {
            let last = send_names_after(local, to, prefix, named_until.max(Some(oldest_until)), out);
            self.named_until.extend(last.map(|last| (node, last)));
        }
    }

    fn ask_other_nodes(&mut self, local: &mut Local, prefix: &[u8], out: &mut Effects) {
        if self.asked_at + ASK_EVERY <= local.store.now {
            self.asked_at = local.store.now;
            self.names.clear();
            let able = local.nodes.members_with(Features::KEYS);
            local.nodes.send_all(able, &Message::AskNames { prefix: prefix.to_vec().into() }, out);
        }
    }
}

impl Delivery {
    /// GETJOB … FROM PATTERN.
    pub(crate) fn get_by_pattern(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: &GetByPattern<'_>,
        out: &mut Effects,
    ) {
        let deadline = match request.wait {
            Wait::No => local.store.now,
            Wait::Moment if !local.coordinators.can_poll(&local.nodes) => local.store.now,
            Wait::Moment => local.store.now + NOHANG_TIMEOUT,
            Wait::Forever => UnixMillis::NEVER,
            Wait::For(span) => local.store.now + span,
        };
        let prefix = request.pattern.strip_suffix(b"*").unwrap_or(request.pattern);
        if let Err(refusal) = self.patterns.admit(&mut local.store, prefix) {
            return out.reply(client, Reply::Refused(refusal));
        }
        if request.wait == Wait::No {
            // A transaction cannot wait for the index, nor for a wildcard policy to reach the queues.
            self.patterns.touch(&mut local.store, prefix, usize::MAX);
            local.store.finish_sweep(prefix);
        }
        self.patterns.last_ticket += 1;
        let (ticket, count, with, lease) =
            (self.patterns.last_ticket, request.count, request.with, request.lease);
        let is_in_transaction = request.wait == Wait::No;
        let wait =
            PatternWait { prefix: prefix.into(), ticket, count, deadline, is_in_transaction, with, lease };
        self.fetch_by_pattern(local, client, wait, out);
    }

    /// Takes what there is, or waits.
    pub(super) fn fetch_by_pattern(
        &mut self,
        local: &mut Local,
        client: ClientId,
        wait: PatternWait,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let pattern = self.patterns.touch(&mut local.store, &wait.prefix, INDEX_SLOTS);
        if pattern.waiters.is_empty() {
            local.store.queues.want_prefix(&wait.prefix, now);
        }
        if !pattern.is_indexed {
            self.wait_in_lines(local, client, Vec::new(), now + Millis(1), wait, out);
            return;
        }
        let mark = out.rows_mark();
        let held = match self.take_by_age(local, &wait, out) {
            Ok(held) => held,
            Err(queue) => return self.wait_for_permit_by_pattern(local, client, queue, wait, out),
        };
        let rows = out.rows_since(mark);
        if !rows.is_empty() {
            if local.coordinators.can_poll(&local.nodes) {
                self.patterns.get(&wait.prefix).ask_other_nodes(local, &wait.prefix, out);
            }
            out.reply(client, Reply::Jobs { rows, with: wait.with });
        } else if wait.deadline <= now
            && local.store.queues.is_sweeping(&wait.prefix)
            && now < wait.deadline + LONGEST_SWEEP
        {
            // A queue that has just been resumed may not be in the index yet.
            self.wait_in_lines(local, client, Vec::new(), now + Millis(1), wait, out);
        } else if wait.is_in_transaction && held.iter().any(|queue| awaits_permit(local, *queue)) {
            out.reply(client, Reply::Refused(Refusal::PermitInTransaction));
        } else if wait.deadline <= now {
            out.reply(client, Reply::NoJob);
        } else if local.nodes.is_leaving() {
            out.reply(client, Reply::Refused(Refusal::Leaving));
        } else if let Err(refusal) =
            local.store.check_claim(&claim_for_pattern(&local.store, &wait, held.len()))
        {
            out.reply(client, Reply::Refused(refusal));
        } else {
            self.wait_by_pattern(local, client, PatternWait { count: 1, ..wait }, held, out);
        }
    }

    /// Takes one job from each matching queue in turn. Returns the queues whose jobs wait for a permit or a vote.
    ///
    /// `Err` names a queue whose turn it is if another node gives a permit. Passing over it would starve it.
    fn take_by_age(
        &mut self,
        local: &mut Local,
        wait: &PatternWait,
        out: &mut Effects,
    ) -> Result<Vec<QueueId>, QueueId> {
        let (mut served, mut held, mut position) = (Vec::new(), Vec::new(), None);
        let mut wanted = wait.count;
        while wanted > 0
            && let Some((age, queue)) =
                local.store.queues.next_by_age(&wait.prefix, position, &local.store.jobs)
        {
            position = Some((age, queue));
            let (now, found) = (local.store.now, local.store.queues.queue(queue));
            let is_exhausted =
                found.and_then(Queue::limiter).is_some_and(|limiter| limiter.is_exhausted(now));
            let is_remote = !is_exhausted && awaits_permit(local, queue);
            if is_remote && served.is_empty() && wait.deadline > now && !local.nodes.is_leaving() {
                return Err(queue);
            }
            if !is_exhausted && !is_remote && self.deliver_one(local, queue, wanted, wait.lease, out) {
                served.push(queue);
                wanted = if out.is_reply_full() { 0 } else { wanted - 1 };
            } else {
                held.push(queue);
            }
        }
        self.take_round_robin(local, &served, wanted, wait.lease, out);
        served.into_iter().for_each(|queue| local.store.queues.update_prefixes(queue, &local.store.jobs));
        Ok(held)
    }

    fn wait_by_pattern(
        &mut self,
        local: &mut Local,
        client: ClientId,
        wait: PatternWait,
        mut queues: Vec<QueueId>,
        out: &mut Effects,
    ) {
        let (now, prefix, ticket) = (local.store.now, wait.prefix.clone(), wait.ticket);
        let until =
            if queues.len() > MOST_QUEUES { wait.deadline.min(now + RESCAN_DELAY) } else { wait.deadline };
        queues.truncate(MOST_QUEUES);
        // In a cluster a line makes the queue's coordinator send a new job at once.
        let most = if local.nodes.is_alone() { FEW_QUEUES } else { MOST_QUEUES };
        queues.extend(local.store.queues.few_with_prefix(&prefix, most, &local.store.jobs));
        let pattern = self.patterns.get(&prefix);
        pattern.ask_other_nodes(local, &prefix, out);
        queues.extend(pattern.names.iter().map(|name| open_queue(&mut local.store, name)));
        let ask_at = pattern.asked_at + ASK_EVERY;
        let key = self.wait_in_lines(local, client, queues, until, wait, out);
        self.patterns.get(&prefix).waiters.insert(ticket, key);
        self.patterns.review_prefix_by(&mut local.store, &prefix, ask_at);
        local.store.queues.want_prefix(&prefix, UnixMillis::NEVER);
    }

    /// A watched queue has changed and served its line. True if a worker that waits by a pattern has joined the line.
    #[cold]
    pub(super) fn add_pattern_worker_to_line(
        &mut self,
        local: &mut Local,
        name: QueueId,
        out: &mut Effects,
    ) -> bool {
        let store = &mut local.store;
        store.queues.update_prefixes(name, &store.jobs);
        let is_wanted = store.queues.queue(name).is_some_and(|queue| {
            (queue.line.len() as usize) < queue.transferable_count().min(WORKERS_PER_HELD_QUEUE)
        });
        if !is_wanted {
            return false;
        }
        let first_of = |prefix: &[u8]| {
            let mut waiters = self.patterns.by_prefix.get(prefix)?.waiters.iter();
            waiters.find(|(_, key)| !self.waiters.is_in_line(**key, name))
        };
        let first =
            store.queues.prefixes_with_job(name).filter_map(first_of).min_by_key(|(ticket, _)| **ticket);
        first.map(|(_, key)| *key).is_some_and(|key| self.join_another_line(local, key, name, out))
    }

    /// ASKNAMES.
    pub(crate) fn ask_names(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        prefix: &[u8],
        out: &mut Effects,
    ) {
        self.patterns.ask_names(local, sender, prefix, out);
    }

    /// NAMES: another node has jobs in these queues. The waiting workers are spread over their lines.
    pub(crate) fn names_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        prefix: &[u8],
        mut names: Vec<Box<[u8]>>,
        out: &mut Effects,
    ) {
        let Some(pattern) = self.patterns.by_prefix.get_mut(prefix) else { return };
        names.retain(|name| name.starts_with(prefix));
        names.truncate(MOST_QUEUES);
        let room = MOST_QUEUES.saturating_sub(pattern.names.len());
        let others = names.split_off(room.min(names.len()));
        pattern.names.extend(names.iter().cloned());
        let workers: Vec<WaiterKey> = pattern.waiters.values().take(JOINS_PER_MESSAGE).copied().collect();
        // A worker leaves all lines with its next job, and joins again only those of the names that are remembered.
        self.pull_from(local, sender, &others, out);
        if workers.is_empty() {
            return self.pull_from(local, sender, &names, out);
        }
        let per_queue = (JOINS_PER_MESSAGE / names.len().max(1)).min(workers.len());
        let mut workers = workers.iter().cycle();
        for name in names.iter().filter(|_| per_queue > 0) {
            let queue = open_queue(&mut local.store, name);
            for key in workers.by_ref().take(per_queue) {
                if !self.waiters.is_in_line(*key, queue) {
                    self.join_another_line(local, *key, queue, out);
                }
            }
        }
    }
}

fn open_queue(store: &mut Store, name: &[u8]) -> QueueId {
    let id = store.queues.intern(name);
    store.queues.open(id, store.now);
    id
}

/// Names the queues with jobs after this position, by age. Returns the position of the last one if more follow.
fn send_names_after(
    local: &mut Local,
    to: NodeIndex,
    prefix: &[u8],
    mut position: Option<Position>,
    out: &mut Effects,
) -> Option<Position> {
    let mut names = Vec::<Box<[u8]>>::new();
    while names.len() < MOST_QUEUES
        && let Some((age, queue)) = local.store.queues.next_by_age(prefix, position, &local.store.jobs)
    {
        position = Some((age, queue));
        names.push(local.store.queues.name(queue).into());
    }
    if !names.is_empty() {
        let prefix = prefix.to_vec().into();
        local.nodes.send(to, Outgoing::Other(Box::new(Message::Names { prefix, names })), out);
    }
    position.filter(|_| local.store.queues.next_by_age(prefix, position, &local.store.jobs).is_some())
}
