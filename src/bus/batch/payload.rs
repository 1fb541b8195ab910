//! Encodes the payloads of the entries that have a length. `mod.rs` and `ownership.rs` specify their formats.

use super::super::message::{Message, extensions, frames, short_entries};
use super::super::ownership::{Bid, JobReport};
use super::super::words::{Ballot, GroupMessage, KeyAnswer, KeyStage, Matching, Motion};
use super::encode::{encode_job, put_name, put_number};
use super::fates::put_fates;
use super::ownership::put_report;
use super::permits::put_permits;
use super::routing::{put_request, put_supply_report};
use crate::types::job_view::JobView;
use crate::types::{JobId, JobImage, JobSearch, NodeId, Piece, PolicyRow, QueueFigures, UnixMillis};

/// Appends the payload of a message from the section `long_entries`.
pub(super) fn put(message: &Message<'_>, now: UnixMillis, out: &mut Vec<u8>) {
    let to = Payload { now, out };
    match message {
        Message::PolicyDigests { digests } => to.each(digests, |to, digest| to.bytes(&digest.to_le_bytes())),
        Message::Policies { rows } => to.each(rows, |to, row| to.with(row, put_policy)),
        Message::Cancelled { jobs }
        | Message::GotJobs { jobs }
        | Message::Commit { jobs }
        | Message::AskEnds { jobs }
        | Message::OpenJobs { jobs }
        | Message::LackJobs { jobs } => to.each(jobs, Payload::id),
        Message::AskFigures { request_id, queue, after, count } => {
            to.numbers(&[*request_id, *after, u64::from(*count)]).each(queue.as_deref(), Payload::name)
        }
        Message::Figures { request_id, whole, queues } => {
            to.numbers(&[*request_id]).flag(*whole).each(queues, Payload::statistics)
        }
        Message::Match { queue, word } => to.with(*word, |word, out| encode_match(queue, word, out)),
        Message::Trace { job, left, extras } => to.id(job).numbers(&[left.0]).name(extras.bytes()),
        Message::AskEnd { job } => to.id(job),
        Message::AskKey { .. } | Message::KeyIs { .. } => put_key(message, to),
        Message::ReplJobs { first, others } => to
            .job(first)
            .each(others, |to, job| to.id(&job.id).bytes(&job.ctime.0.to_le_bytes()).name(job.body.bytes())),
        Message::AskKept { request_id, queue, from, to: until, count, filter } => {
            to.numbers(&[*request_id, from.0, until.0, u64::from(*count)]).name(queue).name(filter)
        }
        Message::Kept { request_id, whole, jobs } => {
            to.numbers(&[*request_id]).flag(*whole).each(jobs, |to, (id, retained)| to.id(id).name(retained))
        }
        Message::WantJobs { .. } | Message::HaveJobs { .. } => put_routing(message, to),
        Message::AskShow { .. } | Message::AskShows { .. } | Message::Shown { .. } => put_status(message, to),
        Message::AskFates { .. }
        | Message::Fates { .. }
        | Message::AskBatch { .. }
        | Message::BatchIs { .. } => put_fates(message, to),
        Message::Demands { .. }
        | Message::Grants { .. }
        | Message::TryPermits { .. }
        | Message::AskBudgets { .. }
        | Message::AskLimit { .. }
        | Message::Limited { .. } => put_permits(message, to),
        Message::Group(word) => to.with(&**word, put_group_message),
        Message::NeedMatches { queue, filter } => to.name(queue).name(filter),
        Message::State { jobs } => to.each(jobs, Payload::report),
        Message::Bids { bids } => to.each(bids, Payload::bid),
        Message::Consent { bids } => to.each(bids, |to, (job, number)| to.id(job).word(*number)),
        Message::Stored { ends } | Message::Settled { ends } => to.word(ends.first).word(ends.len),
        Message::Stopping => to,
        Message::AskPiece { request_id, cursor, search } => {
            to.numbers(&[*request_id, *cursor]).each(search.as_deref(), Payload::search)
        }
        Message::Piece { request_id, piece } => to.numbers(&[*request_id]).piece(piece),
        Message::AskPage { request_id, request } => to.numbers(&[*request_id]).page_request(request),
        Message::Page { request_id, answer } => to.numbers(&[*request_id]).page_answer(answer),
        Message::Order { number, ends, search } => to.numbers(&[*number]).flag(*ends).search(search),
        Message::OrderDone { number, jobs } => to.numbers(&[*number, *jobs]),
        Message::AskUnwritten { request_id, queue, age } => to.numbers(&[*request_id, age.0]).name(queue),
        Message::Unwritten { request_id, is_writing, is_failing } => {
            to.numbers(&[*request_id]).flag(*is_writing).flag(*is_failing)
        }
        frames::any!() | short_entries::any!() | extensions::any!() => {
            unreachable!("{} has no length", message.name())
        }
    };
}

/// Appends the payload of a message about a key.
fn put_key<'a>(message: &Message<'_>, to: Payload<'a>) -> Payload<'a> {
    match message {
        Message::AskKey { key, request_id, job, adds } => {
            to.bytes(&key.0).numbers(&[*request_id]).id(job).flag(*adds)
        }
        Message::KeyIs { key, request_id, answer, job } => to
            .bytes(&key.0)
            .numbers(&[*request_id])
            .with(*answer, put_key_answer)
            .each(job.as_deref(), Payload::job),
        _ => unreachable!("{} is not about a key", message.name()),
    }
}

/// Appends the payload of a message about the status of jobs.
fn put_status<'a>(message: &Message<'_>, to: Payload<'a>) -> Payload<'a> {
    match message {
        Message::AskShow { request_id, job, follows, detail } => {
            to.numbers(&[*request_id]).id(job).flag(*follows).bytes(&[*detail as u8])
        }
        Message::AskShows { request_id, jobs } => to.numbers(&[*request_id]).each(jobs, Payload::id),
        Message::Shown { request_id, views } => to.numbers(&[*request_id]).each(views, Payload::view),
        _ => unreachable!("{} is not about a status", message.name()),
    }
}

/// Appends the payload of a message about the supply of queues, or the demand for their jobs.
fn put_routing<'o>(message: &Message<'_>, to: Payload<'o>) -> Payload<'o> {
    match message {
        Message::WantJobs { request_id, rows } => {
            to.numbers(&[*request_id]).each(rows, |to, row| to.with(row, put_request))
        }
        Message::HaveJobs { request_id, follows_loss, rows } => to
            .numbers(&[*request_id])
            .flag(*follows_loss)
            .each(rows, |to, row| to.with(row, put_supply_report)),
        _ => unreachable!("the caller has handled the others"),
    }
}

/// Appends the fields of one payload. Each method appends a field, and returns the writer.
pub(super) struct Payload<'o> {
    now: UnixMillis,
    out: &'o mut Vec<u8>,
}

impl Payload<'_> {
    fn with<T>(self, value: T, put: impl FnOnce(T, &mut Vec<u8>)) -> Self {
        put(value, self.out);
        self
    }

    /// Appends the items of a list without their number, or an optional field.
    pub(super) fn each<T>(
        self,
        items: impl IntoIterator<Item = T>,
        put: impl FnMut(Self, T) -> Self,
    ) -> Self {
        items.into_iter().fold(self, put)
    }

    pub(super) fn bytes(self, bytes: &[u8]) -> Self {
        self.out.extend_from_slice(bytes);
        self
    }

    pub(super) fn flag(self, flag: bool) -> Self {
        self.bytes(&[u8::from(flag)])
    }

    /// Appends four bytes.
    fn word(self, word: u32) -> Self {
        self.bytes(&word.to_le_bytes())
    }

    pub(super) fn numbers(self, numbers: &[u64]) -> Self {
        self.each(numbers, |to, number| to.with(*number, put_number))
    }

    pub(super) fn name(self, name: &[u8]) -> Self {
        self.with(name, put_name)
    }

    pub(super) fn id(self, job: &JobId) -> Self {
        self.bytes(job.bytes())
    }

    pub(super) fn job(self, job: &JobImage<'_>) -> Self {
        encode_job(job, self.now, self.out);
        self
    }

    fn view(self, view: &JobView<'_>) -> Self {
        let next_requeue = view.next_requeue.map_or(0, |span| span.0 + 1);
        self.job(&view.job)
            .numbers(&[view.term.into(), next_requeue])
            .bytes(&[
                view.status as u8,
                view.lacks_body.into(),
                view.owner.is_some().into(),
                view.worker.is_some().into(),
            ])
            .each(&view.owner, |to, owner| to.bytes(owner.bytes()))
            .each(&view.worker, |to, worker| {
                to.numbers(&[worker.since.0]).name(worker.address.as_bytes()).name(&worker.name)
            })
    }

    fn bid(self, bid: &Bid) -> Self {
        self.word(bid.number).flag(bid.is_for_command).report(&bid.report)
    }

    fn report(self, report: &JobReport) -> Self {
        put_report(report, self.now, self.out);
        self
    }

    /// Appends the statistics of a queue: its name, the number of values, and the values.
    pub(super) fn statistics(self, queue: &QueueFigures) -> Self {
        self.name(&queue.name).numbers(&[QueueFigures::NUMBERS as u64]).numbers(&queue.numbers())
    }

    fn search(self, search: &JobSearch<'_>) -> Self {
        self.with(search, put_search)
    }

    fn piece(self, page: &Piece<'_>) -> Self {
        self.numbers(&[page.next, page.matches, page.queues.len() as u64])
            .each(&page.queues, Payload::statistics)
            .numbers(&[page.jobs.len() as u64])
            .each(&page.jobs, |to, found| to.numbers(&[found.at.0, found.size]).job(&found.job))
    }
}

/// Appends the criteria of a job search. The flags are packed into one byte, the first in the lowest bit.
fn put_search(search: &JobSearch<'_>, out: &mut Vec<u8>) {
    let flags = [
        search.queue.is_some(),
        search.latest_first,
        search.after.is_some(),
        search.before.is_some(),
        search.dead,
    ];
    out.push(search.states);
    out.push(flags.iter().enumerate().map(|(bit, flag)| u8::from(*flag) << bit).sum());
    put_number(u64::from(search.most), out);
    put_name(&search.text, out);
    search.queue.iter().for_each(|queue| put_name(queue, out));
    for (time, job) in search.after.iter().chain(&search.before) {
        put_number(*time, out);
        out.extend_from_slice(job.bytes());
    }
}

/// Appends one field of a queue's policy. It must have a stamp (the time and node of its last change): a row
/// without one is local to this node, and is never sent.
fn put_policy(row: &PolicyRow, out: &mut Vec<u8>) {
    let (stamp, value) = (row.stamp.expect("what holds on one node only is told to nobody"), &row.value);
    out.extend_from_slice(&stamp.clock.0.to_le_bytes());
    out.extend_from_slice(stamp.node.bytes());
    out.push(u8::from(value.is_some()));
    put_name(&row.queue, out);
    put_name(&row.field, out);
    put_name(value.as_deref().unwrap_or_default(), out);
}

/// Appends the payload of MATCH, a message to or from a queue's coordinator. All subtypes have the same
/// leading fields, which are zero where they are unused.
fn encode_match(queue: &[u8], word: Matching, out: &mut Vec<u8>) {
    const UNUSED_FLAG: u8 = 0;
    const UNUSED_NODE: NodeId = NodeId::from_bytes([0; 20]);
    let (number, jobs) = match word {
        Matching::AskPermits { wanted, .. } => (7, wanted),
        Matching::Permits { .. } => (8, 0),
        Matching::InUse => (9, 0),
    };
    out.extend_from_slice(&[number, UNUSED_FLAG]);
    put_number(u64::from(jobs), out);
    put_name(queue, out);
    out.extend_from_slice(UNUSED_NODE.bytes());
    match word {
        Matching::AskPermits { round, received, used, .. } => {
            [round, received, u64::from(used)].into_iter().for_each(|number| put_number(number, out));
        }
        Matching::Permits { round, total } => {
            [round, total].into_iter().for_each(|number| put_number(number, out));
        }
        Matching::InUse => {}
    }
}

/// Appends the payload of GROUP: a subtype byte, then its fields.
fn put_group_message(word: &GroupMessage, out: &mut Vec<u8>) {
    let mut begin = |word: u8, numbers: &[u64]| {
        out.push(word);
        numbers.iter().for_each(|number| put_number(*number, out));
    };
    match word {
        GroupMessage::AskClock { question: request_id } => begin(0, &[*request_id]),
        GroupMessage::Clock { question: request_id, clock } => begin(1, &[*request_id, *clock]),
        GroupMessage::AskTurn(Motion { queue, group, job, place, token, in_flight, remember }) => {
            begin(2, &[*token, *place, u64::from(*in_flight), remember.0]);
            out.extend_from_slice(job.bytes());
            [queue, group].into_iter().for_each(|name| put_name(name, out));
        }
        GroupMessage::Turn(Ballot { token, clock, verdict, ahead }) => {
            begin(3, &[*token, *clock]);
            out.push(*verdict as u8);
            ahead.iter().for_each(|job| out.extend_from_slice(job.bytes()));
        }
        GroupMessage::AskAgain { token } => begin(4, &[*token]),
    }
}

fn put_key_answer(answer: KeyAnswer, out: &mut Vec<u8>) {
    let (word, job) = match answer {
        KeyAnswer::Free => (0, None),
        KeyAnswer::Used => (1, None),
        KeyAnswer::Wait => (2, None),
        KeyAnswer::Known(job, KeyStage::Waits) => (3, Some(job)),
        KeyAnswer::Known(job, KeyStage::Working) => (4, Some(job)),
        KeyAnswer::Known(job, KeyStage::Over) => (5, Some(job)),
    };
    out.push(word);
    job.iter().for_each(|job| out.extend_from_slice(job.bytes()));
}
