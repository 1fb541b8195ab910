//! QLEN, QSTAT and QSCAN with GLOBAL: what all nodes know about queues.
//!
//! The node that is asked asks the others, and answers when all have answered, or after a second with what it has got. So
//! nothing is gossiped for those who may ask, and the figures are never older than the question. Nodes that say nothing,
//! those of RC1 among them, are counted in the reply.
//!
//! A scan goes by a number made of the name, which all nodes compute alike: each tells its next queues in that order, and
//! what lies beyond the last one of any node is left to the next call.

use std::collections::BTreeMap;

use crate::bus::Message;
use crate::engine::api::effect::{Effects, Outgoing};
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::{GlobalAbout, GlobalFigures, Reply};
use crate::engine::api::request::Global;
use crate::engine::runtime::blocked::WaitsFor;
use crate::engine::runtime::gather::{Gather, Gathered};
use crate::engine::runtime::handles::QueueId;
use crate::engine::store::Store;
use crate::engine::store::policy::map::fold;
use crate::engine::store::queue::Queue;
use crate::types::{Millis, NodeIndex, QueueFigures, UnixMillis};

/// How long other nodes may take to answer.
const PATIENCE: Millis = Millis(1000);
/// Most queues that one answer tells of.
const MOST_QUEUES: usize = 10_000;

/// A client's question that other nodes have not answered yet.
#[derive(Debug)]
struct Question {
    client: ClientId,
    asked_at: UnixMillis,
    answered: u64,
    /// By the order of a scan.
    queues: BTreeMap<(u64, Box<[u8]>), QueueFigures>,
    about: GlobalAbout,
    /// Up to where all who answered have told everything.
    scanned: u64,
}

/// All of them.
#[derive(Debug, Default)]
pub(crate) struct Questions(Gather<Question>);

impl Questions {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.0.next_deadline()
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.0.forget_node(node, now);
    }
}

impl Questions {
    /// A client asks about all nodes.
    pub(crate) fn ask_all_nodes(
        &mut self,
        store: &mut Store,
        client: ClientId,
        request: Global<'_>,
        out: &mut Effects,
    ) {
        let (about, queue, after, count) = match request {
            Global::Len(queue) => (GlobalAbout::Len, Some(queue), 0, 1),
            Global::Queue(queue) => (GlobalAbout::Queue, Some(queue), 0, 1),
            Global::Scan { cursor, count } => (GlobalAbout::Scan { cursor }, None, cursor, count),
        };
        let (rows, whole) = figures(store, queue, after, count as usize);
        let (asked, deadline) = (store.nodes.responsive(), store.rt.now + PATIENCE);
        let merged = Question {
            client,
            asked_at: store.rt.now,
            answered: 0,
            queues: BTreeMap::new(),
            about,
            scanned: u64::MAX,
        };
        let question = self.0.begin(merged, store.nodes.members(), asked, deadline);
        store.rt.blocked.insert(client, WaitsFor::Nodes);
        store.rt.work_by(deadline);
        let queue = queue.map(|queue| queue.to_vec().into());
        store.nodes.send_all(asked, &Message::AskFigures { question, queue, after, count }, out);
        self.figures_message(store, NodeIndex::MYSELF, question, whole, rows, out);
    }

    /// FIGURES: another node has answered.
    pub(crate) fn figures_message(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        number: u64,
        whole: bool,
        queues: Vec<QueueFigures>,
        out: &mut Effects,
    ) {
        if let Some(gathered) = self.0.reply(number, sender, |question| question.take(queues, whole)) {
            answer_question(store, gathered, out);
        }
    }

    /// Answers questions for which other nodes have had time enough.
    pub(crate) fn answer_without_the_silent(&mut self, store: &mut Store, out: &mut Effects) {
        while let Some(gathered) = self.0.pop_overdue(store.rt.now) {
            answer_question(store, gathered, out);
        }
    }
}

/// ASKFIGURES: another node wants to know what this one knows about queues.
pub(crate) fn ask_figures(
    store: &mut Store,
    sender: NodeIndex,
    question: u64,
    queue: Option<&[u8]>,
    (after, count): (u64, u32),
    out: &mut Effects,
) {
    let (queues, whole) = figures(store, queue, after, count as usize);
    store.nodes.send(sender, Outgoing::Other(Box::new(Message::Figures { question, whole, queues })), out);
}

fn answer_question(store: &mut Store, gathered: Gathered<Question>, out: &mut Effects) {
    let (question, silent) = match gathered {
        Gathered::Complete(question) => (question, 0),
        Gathered::Partial(question, missing) => (question, missing.len()),
    };
    store.rt.blocked.answer(question.client, question.answer(silent, store.rt.now), out);
}

/// What this node knows about one queue, or about the next `count` after a place in the order of scans, and whether
/// there are no more.
fn figures(store: &Store, queue: Option<&[u8]>, after: u64, count: usize) -> (Vec<QueueFigures>, bool) {
    if let Some(name) = queue {
        let found = store.queues.find_queue(name);
        return (found.map(|(id, queue)| figures_of(store, id, queue)).into_iter().collect(), true);
    }
    let count = count.clamp(1, MOST_QUEUES);
    let mut next: Vec<(u64, QueueId)> = Vec::new();
    for slot in 0..store.queues.slots() {
        let Some((id, _)) = store.queues.slot(slot) else { continue };
        let place = place_of(store.queues.name(id));
        if place > after {
            next.push((place, id));
        }
        if next.len() >= 2 * count + 64 {
            next.select_nth_unstable(count);
            next.truncate(count + 1);
        }
    }
    next.sort_unstable();
    let whole = next.len() <= count;
    next.truncate(count);
    let queues = next.iter().filter_map(|(_, id)| Some(figures_of(store, *id, store.queues.queue(*id)?)));
    (queues.collect(), whole)
}

pub(crate) fn figures_of(store: &Store, id: QueueId, queue: &Queue) -> QueueFigures {
    QueueFigures {
        name: store.queues.name(id).into(),
        len: queue.len() as u64,
        blocked: u64::from(queue.line.len()),
        jobs_in: queue.jobs_in,
        jobs_out: queue.jobs_out,
        in_flight: u64::from(store.queues.in_flight(id)),
        oldest: store.oldest_in(queue).map_or(Millis(0), |created| store.rt.now.since(created)),
        paused_in: u64::from(queue.policy.pause.input),
        paused_out: u64::from(queue.policy.pause.output),
        ended: queue.ended(),
        holdups: queue.holdups(),
        ..QueueFigures::default()
    }
}

impl Question {
    /// Takes in what a node knows.
    fn take(&mut self, queues: Vec<QueueFigures>, whole: bool) {
        self.answered += 1;
        if !whole && let Some(last) = queues.last() {
            self.scanned = self.scanned.min(place_of(&last.name));
        }
        for queue in queues {
            let place = (place_of(&queue.name), queue.name.clone());
            match self.queues.get_mut(&place) {
                Some(known) => known.add(&queue),
                None => drop(self.queues.insert(place, queue)),
            }
        }
    }

    fn answer(mut self, silent: u32, now: UnixMillis) -> Reply {
        self.queues.retain(|(place, _), _| *place <= self.scanned);
        let cursor = if self.scanned == u64::MAX { 0 } else { self.scanned };
        Reply::Global(Box::new(GlobalFigures {
            about: match self.about {
                GlobalAbout::Scan { .. } => GlobalAbout::Scan { cursor },
                about => about,
            },
            queues: self.queues.into_values().collect(),
            nodes: self.answered,
            silent: u64::from(silent),
            age: now.since(self.asked_at),
        }))
    }
}

/// Where a queue stands in the order of scans; not at either end.
fn place_of(name: &[u8]) -> u64 {
    fold(0, name).clamp(1, u64::MAX - 1)
}
