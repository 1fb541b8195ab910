//! GETJOB … FROM PATTERN news.*: jobs of all queues whose names begin alike, the queue with the oldest job first.
//!
//! A client that finds nothing waits in the lines of all such queues, as if it had named them. Now and then this node looks anew which
//! queues there are, and asks the other nodes for the names of theirs. The rest is what happens for every client that waits:
//! jobs of these queues come from wherever they are.

use std::collections::{BTreeMap, BTreeSet};

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::input::ClientId;
use super::job::QueueId;
use super::reply::{Refusal, Reply};
use super::request::{GetByPattern, Wait, With};
use crate::bus::{Features, Message};
use crate::types::{Ctime, Millis, NodeIndex, UnixMillis};

/// How often it is looked for new queues on behalf of a client that waits.
const LOOK_EVERY: Millis = Millis(250);
/// How often the other nodes are asked for theirs, and for how long they are remembered.
const ASK_EVERY: Millis = Millis(1000);
/// Most queues in whose lines a client stands.
const MOST_QUEUES: usize = 1000;

/// What a client wants that named its queues by a pattern, and has to wait.
#[derive(Debug)]
pub(super) struct PatternWait {
    prefix: Box<[u8]>,
    deadline: UnixMillis,
    pub(super) with: With,
    pub(super) lease: Option<Millis>,
}

/// What other nodes have told of their queues.
#[derive(Debug)]
struct Elsewhere {
    asked_at: UnixMillis,
    names: BTreeSet<Box<[u8]>>,
}

/// By the beginning of the names.
#[derive(Debug, Default)]
pub(super) struct Patterns(BTreeMap<Box<[u8]>, Elsewhere>);

impl Engine {
    /// GETJOB … FROM PATTERN.
    pub(super) fn get_by_pattern(&mut self, client: ClientId, request: &GetByPattern<'_>, out: &mut Effects) {
        let deadline = match request.wait {
            Wait::No => self.now,
            Wait::Moment if !self.can_poll() => self.now,
            // Long enough to hear of the queues of other nodes, and to fetch a job from one.
            Wait::Moment => self.now + LOOK_EVERY + LOOK_EVERY,
            Wait::Forever => UnixMillis::NEVER,
            Wait::For(span) => self.now + span,
        };
        let prefix = request.pattern.strip_suffix(b"*").unwrap_or(request.pattern).into();
        let (with, lease) = (request.with, request.lease);
        self.look_by_pattern(client, PatternWait { prefix, deadline, with, lease }, request.count, out);
    }

    /// Takes what there is, or waits until there is something, or until it is time to look anew.
    pub(super) fn look_by_pattern(
        &mut self,
        client: ClientId,
        wait: PatternWait,
        count: u64,
        out: &mut Effects,
    ) {
        let mut queues = self.queues_like(&wait.prefix);
        let mark = out.rows_mark();
        self.take_in_turn(&queues, count, wait.lease, out);
        let rows = out.rows_since(mark);
        if !rows.is_empty() {
            return out.reply(client, Reply::Jobs { rows, with: wait.with });
        }
        if wait.deadline <= self.now {
            return out.reply(client, Reply::NoJob);
        }
        if self.nodes.is_leaving() {
            return out.reply(client, Reply::Refused(Refusal::Leaving));
        }
        // The queues of other nodes have jobs, so the empty queues of this node make room for them.
        let elsewhere = self.names_elsewhere(&wait.prefix, out);
        queues.truncate(MOST_QUEUES - elsewhere.len());
        for name in elsewhere {
            let id = self.queues.intern(&name);
            self.queues.open(id, self.now);
            queues.push(id);
        }
        let until = wait.deadline.min(self.now + LOOK_EVERY);
        self.wait_in_lines(client, queues, until, wait, out);
    }

    /// The queues of this node whose names begin so, the one with the oldest job first, those without jobs last.
    fn queues_like(&self, prefix: &[u8]) -> Vec<QueueId> {
        let mut found: Vec<(Ctime, QueueId)> = Vec::new();
        for slot in 0..self.queues.slots() {
            if let Some((id, queue)) = self.queues.slot(slot)
                && self.queues.name(id).starts_with(prefix)
            {
                let first = queue.oldest(&self.jobs).filter(|_| queue.may_go() > 0);
                found.push((first.map_or(Ctime(u64::MAX), |job| self.jobs[job].ctime), id));
            }
        }
        found.sort_unstable();
        found.into_iter().map(|(_, id)| id).collect()
    }

    /// The queues of other nodes, as far as they have told. Asks them again if it is time to.
    fn names_elsewhere(&mut self, prefix: &[u8], out: &mut Effects) -> Vec<Box<[u8]>> {
        if self.nodes.is_alone() {
            return Vec::new();
        }
        let now = self.now;
        self.patterns.0.retain(|known, elsewhere| **known == *prefix || elsewhere.asked_at + ASK_EVERY > now);
        let elsewhere = self
            .patterns
            .0
            .entry(prefix.into())
            .or_insert_with(|| Elsewhere { asked_at: UnixMillis(0), names: BTreeSet::new() });
        let names = elsewhere.names.iter().cloned().collect();
        if elsewhere.asked_at + ASK_EVERY <= now {
            *elsewhere = Elsewhere { asked_at: now, names: BTreeSet::new() };
            let able = self.nodes.those_with(Features::KEYS);
            self.send_all(able, &Message::AskNames { prefix: prefix.to_vec().into() }, out);
        }
        names
    }

    /// ASKNAMES: a client of another node wants jobs of such queues.
    pub(super) fn ask_names(&mut self, sender: NodeIndex, prefix: &[u8], out: &mut Effects) {
        let queues = self.queues_like(prefix).into_iter();
        let queues = queues.filter(|id| self.queues.queue(*id).is_some_and(|queue| queue.may_go() > 0));
        let names: Vec<Box<[u8]>> = queues.take(MOST_QUEUES).map(|id| self.queues.name(id).into()).collect();
        if !names.is_empty() {
            let prefix = prefix.to_vec().into();
            self.send(sender, Outgoing::Other(Box::new(Message::Names { prefix, names })), out);
        }
    }

    /// NAMES: the answer.
    pub(super) fn names_message(&mut self, prefix: &[u8], names: Vec<Box<[u8]>>) {
        if let Some(elsewhere) = self.patterns.0.get_mut(prefix) {
            let room = MOST_QUEUES.saturating_sub(elsewhere.names.len());
            elsewhere.names.extend(names.into_iter().filter(|name| name.starts_with(prefix)).take(room));
        }
    }
}
