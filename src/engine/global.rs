//! QLEN, QSTAT and QSCAN with GLOBAL: what all nodes know about queues.
//!
//! The node that is asked asks the others, and answers when all have answered, or after a second with what it has got. So
//! nothing is gossiped for those who may ask, and the figures are never older than the question. Nodes that say nothing,
//! those of RC1 among them, are counted in the reply.
//!
//! A scan goes by a number made of the name, which all nodes compute alike: each tells its next queues in that order, and
//! what lies beyond the last one of any node is left to the next call.

use std::collections::BTreeMap;

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::input::ClientId;
use super::job::QueueId;
use super::policy::fold;
use super::queue::Queue;
use super::reply::{GlobalAbout, GlobalFigures, Reply};
use super::request::Global;
use crate::bus::{Features, Message};
use crate::types::{Millis, NodeIndex, NodeSet, QueueFigures, UnixMillis};

/// How long other nodes may take to answer.
const PATIENCE: Millis = Millis(1000);
/// Most queues that one answer tells of.
const MOST_QUEUES: usize = 10_000;

/// A client's question that other nodes have not answered yet.
#[derive(Debug)]
struct Question {
    number: u64,
    client: ClientId,
    asked_at: UnixMillis,
    /// Who has not answered.
    waiting: NodeSet,
    answered: u64,
    silent: u64,
    /// By the order of a scan.
    queues: BTreeMap<(u64, Box<[u8]>), QueueFigures>,
    about: GlobalAbout,
    /// Up to where all who answered have told everything.
    scanned: u64,
}

/// All of them, in the order in which they were asked.
#[derive(Debug, Default)]
pub(super) struct Questions {
    last_number: u64,
    open: Vec<Question>,
}

impl Questions {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.open.first().map(|question| question.asked_at + PATIENCE)
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.open.iter().any(|question| question.client == client)
    }

    pub(super) fn client_gone(&mut self, client: ClientId) {
        self.open.retain(|question| question.client != client);
    }
}

impl Engine {
    /// A client asks about all nodes.
    pub(super) fn ask_all_nodes(&mut self, client: ClientId, request: Global<'_>, out: &mut Effects) {
        let (about, queue, after, count) = match request {
            Global::Len(queue) => (GlobalAbout::Len, Some(queue), 0, 1),
            Global::Queue(queue) => (GlobalAbout::Queue, Some(queue), 0, 1),
            Global::Scan { cursor, count } => (GlobalAbout::Scan { cursor }, None, cursor, count),
        };
        let (rows, whole) = self.figures(queue, after, count as usize);
        self.questions.last_number += 1;
        let number = self.questions.last_number;
        let able = self.nodes.those_with(Features::SKIPS).intersection(self.nodes.linked());
        let mut question = Question {
            number,
            client,
            asked_at: self.now,
            waiting: able,
            answered: 0,
            silent: u64::from(self.nodes.members().without(able).len()),
            queues: BTreeMap::new(),
            about,
            scanned: u64::MAX,
        };
        question.take(rows, whole);
        let queue = queue.map(|queue| queue.to_vec().into());
        self.send_all(able, &Message::AskFigures { question: number, queue, after, count }, out);
        if able.is_empty() {
            return out.reply(client, question.answer(self.now));
        }
        self.questions.open.push(question);
        self.work_by(self.now + PATIENCE);
    }

    /// ASKFIGURES: another node wants to know what this one knows about queues.
    pub(super) fn ask_figures(
        &mut self,
        sender: NodeIndex,
        question: u64,
        queue: Option<&[u8]>,
        (after, count): (u64, u32),
        out: &mut Effects,
    ) {
        let (queues, whole) = self.figures(queue, after, count as usize);
        self.send(sender, Outgoing::Other(Box::new(Message::Figures { question, whole, queues })), out);
    }

    /// FIGURES: another node has answered.
    pub(super) fn figures_message(
        &mut self,
        sender: NodeIndex,
        number: u64,
        whole: bool,
        queues: Vec<QueueFigures>,
        out: &mut Effects,
    ) {
        let open = &mut self.questions.open;
        let Some(at) = open.iter().position(|question| question.number == number) else { return };
        if !open[at].waiting.contains(sender) {
            return;
        }
        open[at].waiting.remove(sender);
        open[at].take(queues, whole);
        if open[at].waiting.is_empty() {
            let question = open.remove(at);
            out.reply(question.client, question.answer(self.now));
        }
    }

    /// Answers questions for which other nodes have had time enough.
    pub(super) fn answer_without_the_silent(&mut self, out: &mut Effects) {
        while self.questions.next_deadline().is_some_and(|at| at <= self.now) {
            let question = self.questions.open.remove(0);
            out.reply(question.client, question.answer(self.now));
        }
    }

    /// What this node knows about one queue, or about the next `count` after a place in the order of scans, and whether
    /// there are no more.
    fn figures(&self, queue: Option<&[u8]>, after: u64, count: usize) -> (Vec<QueueFigures>, bool) {
        if let Some(name) = queue {
            let found = self.queues.find_queue(name);
            return (found.map(|(id, queue)| self.figures_of(id, queue)).into_iter().collect(), true);
        }
        let count = count.clamp(1, MOST_QUEUES);
        let mut next: Vec<(u64, QueueId)> = Vec::new();
        for slot in 0..self.queues.slots() {
            let Some((id, _)) = self.queues.slot(slot) else { continue };
            let place = place_of(self.queues.name(id));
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
        let queues = next.iter().filter_map(|(_, id)| Some(self.figures_of(*id, self.queues.queue(*id)?)));
        (queues.collect(), whole)
    }

    pub(super) fn figures_of(&self, id: QueueId, queue: &Queue) -> QueueFigures {
        QueueFigures {
            name: self.queues.name(id).into(),
            len: queue.len() as u64,
            blocked: u64::from(queue.line.len()),
            jobs_in: queue.jobs_in,
            jobs_out: queue.jobs_out,
            in_flight: u64::from(self.queues.in_flight(id)),
            oldest: self.oldest_in(queue).map_or(Millis(0), |created| self.now.since(created)),
            paused_in: u64::from(queue.policy.pause.input),
            paused_out: u64::from(queue.policy.pause.output),
            ended: queue.ended(),
            holdups: queue.holdups(),
            ..QueueFigures::default()
        }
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

    fn answer(mut self, now: UnixMillis) -> Reply {
        self.queues.retain(|(place, _), _| *place <= self.scanned);
        let cursor = if self.scanned == u64::MAX { 0 } else { self.scanned };
        Reply::Global(Box::new(GlobalFigures {
            about: match self.about {
                GlobalAbout::Scan { .. } => GlobalAbout::Scan { cursor },
                about => about,
            },
            queues: self.queues.into_values().collect(),
            nodes: self.answered,
            silent: self.silent + u64::from(self.waiting.len()),
            age: now.since(self.asked_at),
        }))
    }
}

/// Where a queue stands in the order of scans; not at either end.
fn place_of(name: &[u8]) -> u64 {
    fold(0, name).clamp(1, u64::MAX - 1)
}
