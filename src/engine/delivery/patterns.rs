//! GETJOB … FROM PATTERN news.*: jobs of all queues whose names begin alike, the queue with the oldest job first.
//!
//! A client that finds nothing waits in the lines of all such queues, as if it had named them. Now and then this node looks anew which
//! queues there are, and asks the other nodes for the names of theirs. The rest is what happens for every client that waits:
//! jobs of these queues come from wherever they are.

use std::collections::{BTreeMap, BTreeSet};

use super::Delivery;
use crate::bus::{Features, Message};
use crate::engine::api::effect::{Effects, Outgoing};
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::topics::GetByPattern;
use crate::engine::api::request::{Wait, With};
use crate::engine::runtime::handles::QueueId;
use crate::engine::store::Store;
use crate::engine::store::derived::{derived_suffix, is_derived};
use crate::engine::store::queue::Queue;
use crate::types::{Ctime, Millis, NodeIndex, UnixMillis};

/// How often it is looked for new queues on behalf of a client that waits.
const LOOK_EVERY: Millis = Millis(250);
/// How often the other nodes are asked for theirs, and for how long they are remembered.
const ASK_EVERY: Millis = Millis(1000);
/// Most queues in whose lines a client stands.
const MOST_QUEUES: usize = 1000;

/// What a client wants that named its queues by a pattern, and has to wait.
#[derive(Debug)]
pub(crate) struct PatternWait {
    prefix: Box<[u8]>,
    deadline: UnixMillis,
    pub(crate) with: With,
    pub(crate) lease: Option<Millis>,
}

/// What other nodes have told of their queues.
#[derive(Debug)]
struct Elsewhere {
    asked_at: UnixMillis,
    names: BTreeSet<Box<[u8]>>,
}

/// By the beginning of the names.
#[derive(Debug, Default)]
pub(crate) struct Patterns(BTreeMap<Box<[u8]>, Elsewhere>);

impl Delivery {
    /// GETJOB … FROM PATTERN.
    pub(crate) fn get_by_pattern(
        &mut self,
        store: &mut Store,
        client: ClientId,
        request: &GetByPattern<'_>,
        out: &mut Effects,
    ) {
        let deadline = match request.wait {
            Wait::No => store.rt.now,
            Wait::Moment if !store.can_poll() => store.rt.now,
            // Long enough to hear of the queues of other nodes, and to fetch a job from one.
            Wait::Moment => store.rt.now + LOOK_EVERY + LOOK_EVERY,
            Wait::Forever => UnixMillis::NEVER,
            Wait::For(span) => store.rt.now + span,
        };
        let prefix = request.pattern.strip_suffix(b"*").unwrap_or(request.pattern).into();
        let (with, lease) = (request.with, request.lease);
        self.look_by_pattern(
            store,
            client,
            PatternWait { prefix, deadline, with, lease },
            request.count,
            out,
        );
    }

    /// Takes what there is, or waits until there is something, or until it is time to look anew.
    pub(super) fn look_by_pattern(
        &mut self,
        store: &mut Store,
        client: ClientId,
        wait: PatternWait,
        count: u64,
        out: &mut Effects,
    ) {
        let mut queues = queues_like(store, &wait.prefix);
        let mark = out.rows_mark();
        self.take_in_turn(store, &queues, count, wait.lease, out);
        let rows = out.rows_since(mark);
        if !rows.is_empty() {
            return out.reply(client, Reply::Jobs { rows, with: wait.with });
        }
        if wait.deadline <= store.rt.now {
            return out.reply(client, Reply::NoJob);
        }
        if store.nodes.is_leaving() {
            return out.reply(client, Reply::Refused(Refusal::Leaving));
        }
        // The queues of other nodes have jobs, so the empty queues of this node make room for them.
        let elsewhere = self.names_elsewhere(store, &wait.prefix, out);
        queues.truncate(MOST_QUEUES - elsewhere.len());
        for name in elsewhere {
            let id = store.queues.intern(&name);
            store.queues.open(id, store.rt.now);
            queues.push(id);
        }
        let until = wait.deadline.min(store.rt.now + LOOK_EVERY);
        self.wait_in_lines(store, client, queues, until, wait, out);
    }

    /// The queues of other nodes, as far as they have told. Asks them again if it is time to.
    fn names_elsewhere(&mut self, store: &mut Store, prefix: &[u8], out: &mut Effects) -> Vec<Box<[u8]>> {
        if store.nodes.is_alone() {
            return Vec::new();
        }
        let now = store.rt.now;
        self.patterns.0.retain(|known, elsewhere| **known == *prefix || elsewhere.asked_at + ASK_EVERY > now);
        let elsewhere = self
            .patterns
            .0
            .entry(prefix.into())
            .or_insert_with(|| Elsewhere { asked_at: UnixMillis(0), names: BTreeSet::new() });
        let names = elsewhere.names.iter().cloned().collect();
        if elsewhere.asked_at + ASK_EVERY <= now {
            *elsewhere = Elsewhere { asked_at: now, names: BTreeSet::new() };
            let able = store.nodes.those_with(Features::KEYS);
            store.nodes.send_all(able, &Message::AskNames { prefix: prefix.to_vec().into() }, out);
        }
        names
    }

    /// NAMES: the answer.
    pub(crate) fn names_message(&mut self, prefix: &[u8], names: Vec<Box<[u8]>>) {
        if let Some(elsewhere) = self.patterns.0.get_mut(prefix) {
            let room = MOST_QUEUES.saturating_sub(elsewhere.names.len());
            elsewhere.names.extend(names.into_iter().filter(|name| name.starts_with(prefix)).take(room));
        }
    }
}

/// The queues of this node whose names begin so, the one with the oldest job first, those without jobs last.
fn queues_like(store: &Store, prefix: &[u8]) -> Vec<QueueId> {
    let mut found: Vec<(Ctime, QueueId)> = Vec::new();
    for slot in 0..store.queues.slots() {
        if let Some((id, queue)) = store.queues.slot(slot)
            && store.queues.name(id).starts_with(prefix)
            && !is_hidden_from(store, prefix, id, queue)
        {
            let first = queue.oldest(&store.jobs).filter(|_| queue.may_go() > 0);
            found.push((first.map_or(Ctime(u64::MAX), |job| store.jobs[job].ctime), id));
        }
    }
    found.sort_unstable();
    found.into_iter().map(|(_, id)| id).collect()
}

/// ASKNAMES: a client of another node wants jobs of such queues.
pub(crate) fn ask_names(store: &mut Store, sender: NodeIndex, prefix: &[u8], out: &mut Effects) {
    let queues = queues_like(store, prefix).into_iter();
    let queues = queues.filter(|id| store.queues.queue(*id).is_some_and(|queue| queue.may_go() > 0));
    let names: Vec<Box<[u8]>> = queues.take(MOST_QUEUES).map(|id| store.queues.name(id).into()).collect();
    if !names.is_empty() {
        let prefix = prefix.to_vec().into();
        store.nodes.send(sender, Outgoing::Other(Box::new(Message::Names { prefix, names })), out);
    }
}

/// A queue of dead letters or status checks matches only a pattern that reaches into its suffix. A client may have named an
/// ordinary queue like one, which shows by its jobs.
fn is_hidden_from(store: &Store, prefix: &[u8], id: QueueId, queue: &Queue) -> bool {
    let name = store.queues.name(id);
    derived_suffix(name).is_some_and(|suffix| prefix.len() + suffix.len() <= name.len() + 1)
        && queue.oldest(&store.jobs).is_none_or(|job| is_derived(store.jobs.extras(&store.jobs[job])))
}
