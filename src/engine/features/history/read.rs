//! QREAD: reads the retained jobs of a queue (`keep-body yes`), from any point in time and any number of times.
//!
//! A retained body is stored in the job's outcome on each node that held the job. The node that gets the command
//! queries the others, and merges their replies in order of creation, with one row per job.
//!
//! A node examines a bounded number of jobs per request. If too few of them match the filter, the read takes several
//! rounds.
//!
//! A spilled body is read before the answer is built. The messages and the released API call retained jobs *kept*.

use std::collections::{BTreeMap, VecDeque};

use crate::bus::Message;
use crate::engine::api::request::topics::ReadKept;
use crate::engine::api::spill::{Purpose, RetainedRange};
use crate::engine::api::{ClientId, Effects, Outgoing, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::{Gather, Gathered, WaitsFor};
use crate::engine::store::spill::for_filters::PARSED_AT_ONCE;
use crate::engine::store::{BodyReads, Store};
use crate::types::extras::{Pairs, RETAINED};
use crate::types::{Ctime, Filter, JobId, Millis, NodeIndex, NodeSet, RetainedJob, SpilledBody, UnixMillis};

/// How long other nodes may take to answer.
const ANSWER_TIMEOUT: Millis = Millis(1000);
/// An answer is cut off after this many bytes, and marked as incomplete.
const ANSWER_BYTES: usize = 1 << 20;
/// How many retained jobs a node examines for one request.
const MAX_EXAMINED: usize = 1024;

/// The consumer of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// QREAD.
    Client(ClientId),
    /// REPLAY, by the number of its task.
    Replay(u64),
}

/// Encoded retained jobs, keyed by creation time and ID.
pub(crate) type RetainedRows = BTreeMap<(Ctime, JobId), Vec<u8>>;

/// A read that has not finished.
#[derive(Debug)]
struct Reading {
    reader: Reader,
    queue: Box<[u8]>,
    /// The creation time at which the current round begins.
    from: Ctime,
    /// The creation time at which the read ends.
    to: Ctime,
    filter: Option<Filter>,
    count: usize,
    /// The rows of all rounds.
    rows: RetainedRows,
    /// The size of the rows of finished rounds.
    bytes: usize,
    /// The creation time up to which all answers of this round are complete.
    complete_until: Ctime,
}

/// All unfinished reads.
#[derive(Debug, Default)]
pub(crate) struct RetainedReads {
    rounds: Gather<Reading>,
    /// The reads that are between two rounds.
    paused: VecDeque<Reading>,
}

impl RetainedReads {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        // Time 0 means at once.
        if self.paused.is_empty() { self.rounds.next_deadline() } else { Some(UnixMillis(0)) }
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.rounds.forget_node(node, now);
    }
}

/// A page that was read for a replay.
#[derive(Debug)]
pub(crate) struct Page {
    pub(super) task: u64,
    pub(super) rows: RetainedRows,
    /// Where the next page begins, if there is one.
    pub(super) next: Option<Ctime>,
    /// The members whose jobs are missing from it.
    pub(super) missing: NodeSet,
}

impl Reading {
    /// Merges a node's answer. `whole` is false if the node has more jobs than it has sent.
    fn merge_answer(&mut self, jobs: Vec<(JobId, Vec<u8>)>, whole: bool) {
        let mut last = Ctime(0);
        for (id, bytes) in jobs {
            // A boundary row has only eight bytes: the creation time up to which the node has examined its jobs.
            if let Ok(boundary) = bytes.as_slice().try_into() {
                last = Ctime(u64::from_le_bytes(boundary));
            } else if let Some(retained) = RetainedJob::read(&bytes) {
                last = retained.created;
                self.rows.insert((retained.created, id), bytes);
            }
        }
        if !whole {
            self.complete_until = self.complete_until.min(last);
        }
    }

    /// Drops the rows beyond `count`, and those that are later than a job which some node has yet to send. Returns the
    /// creation time at which the next round or page begins, or `None` if there are no more jobs.
    fn trim_rows(&mut self) -> Option<Ctime> {
        let mut end = self.complete_until;
        // Jobs that were created at the same instant stay together.
        if self.rows.len() > self.count
            && let Some(((last, _), _)) = self.rows.iter().nth(self.count.saturating_sub(1))
            && self.rows.keys().next_back().is_some_and(|(youngest, _)| youngest > last)
        {
            end = end.min(*last);
        }
        // `end` is still the highest time if all answers were complete and no row is dropped.
        let next = Ctime(end.0.checked_add(1)?);
        let lowest_id = JobId::from_bytes([0; 24]);
        // Discard the rows from `next` on.
        self.rows.split_off(&(next, lowest_id));
        self.bytes += self.rows.range((self.from, lowest_id)..).map(|(_, row)| row.len()).sum::<usize>();
        Some(next)
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= self.count || self.bytes > ANSWER_BYTES
    }
}

impl RetainedReads {
    /// QREAD.
    pub(crate) fn read_retained(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: &ReadKept<'_>,
        out: &mut Effects,
    ) {
        local.rt.blocked.insert(client, WaitsFor::Nodes);
        self.read_page(local, Reader::Client(client), request, out);
    }

    /// Starts a read. This method and the others that return a [`Page`] do so when they finish the read of a replay.
    pub(super) fn read_page(
        &mut self,
        local: &mut Local,
        reader: Reader,
        request: &ReadKept<'_>,
        out: &mut Effects,
    ) -> Option<Page> {
        let reading = Reading {
            reader,
            queue: request.queue.into(),
            from: request.from,
            to: request.to,
            filter: request.filter.clone(),
            count: request.count as usize,
            rows: BTreeMap::new(),
            bytes: 0,
            complete_until: Ctime(u64::MAX),
        };
        self.begin_round(local, reading, out)
    }

    /// Asks all nodes, including this one, for the rows that a read still lacks.
    fn begin_round(&mut self, local: &mut Local, reading: Reading, out: &mut Effects) -> Option<Page> {
        let (from, to, count) = (reading.from, reading.to, (reading.count - reading.rows.len()) as u32);
        let range =
            RetainedRange { queue: reading.queue.clone(), from, to, count, filter: reading.filter.clone() };
        let queue = reading.queue.to_vec().into();
        let filter = reading.filter.as_ref().map_or(&b""[..], Filter::text).to_vec().into();
        // RC1 retains no jobs.
        let members = local.nodes.current_or_unknown_members();
        let asked = local.nodes.current_members().intersection(local.nodes.recipients());
        let request_id = self.rounds.begin(reading, members, asked, local.store.now + ANSWER_TIMEOUT);
        local.store.agenda.work_by(local.store.now + ANSWER_TIMEOUT);
        local.nodes.send_all(asked, &Message::AskKept { request_id, queue, from, to, count, filter }, out);
        self.answer_locally(local, request_id, range, &BodyReads::default(), out)
    }

    /// Adds this node's own answer to a round, as soon as its spilled bodies are read.
    pub(crate) fn answer_locally(
        &mut self,
        local: &mut Local,
        request_id: u64,
        range: RetainedRange,
        reads: &BodyReads,
        out: &mut Effects,
    ) -> Option<Page> {
        let (jobs, whole) = answer(local, NodeIndex::MYSELF, request_id, range, reads, out)?;
        self.on_retained_jobs(local, NodeIndex::MYSELF, request_id, whole, jobs, out)
    }

    /// Handles the KEPT message, a node's answer.
    pub(crate) fn on_retained_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request_id: u64,
        whole: bool,
        jobs: Vec<(JobId, Vec<u8>)>,
        out: &mut Effects,
    ) -> Option<Page> {
        let gathered = self.rounds.reply(request_id, sender, |reading| reading.merge_answer(jobs, whole))?;
        self.end_round(local, gathered, out)
    }

    /// Begins the next round of one read, and ends the rounds whose time is up.
    pub(crate) fn continue_reads(&mut self, local: &mut Local, out: &mut Effects) -> Vec<Page> {
        let paused = self.paused.pop_front();
        let mut pages = Vec::from_iter(paused.and_then(|reading| self.begin_round(local, reading, out)));
        while let Some(gathered) = self.rounds.pop_overdue(local.store.now) {
            pages.extend(self.end_round(local, gathered, out));
        }
        pages
    }

    /// Finishes a round. Returns the page of a replay. For a client, replies or schedules another round.
    fn end_round(
        &mut self,
        local: &mut Local,
        gathered: Gathered<Reading>,
        out: &mut Effects,
    ) -> Option<Page> {
        let (mut reading, missing) = match gathered {
            Gathered::Complete(reading) => (reading, NodeSet::EMPTY),
            Gathered::Partial(reading, missing) => (reading, missing),
        };
        let next = reading.trim_rows();
        let client = match reading.reader {
            Reader::Replay(task) => return Some(Page { task, rows: reading.rows, next, missing }),
            Reader::Client(client) => client,
        };
        // Stop if the client has disconnected.
        local.rt.blocked.waits_for(client)?;
        // Refuse instead of skipping a slow node, because a reader that continued to the next page would never see its
        // jobs. The jobs of a failed node are lost with it.
        let silent = missing.intersection(local.nodes.possible_holders()).len();
        if silent > 0 {
            out.reply(client, Reply::Refused(Refusal::RetainedUnanswered(silent)));
        } else if let Some(from) = next.filter(|next| *next > reading.from && !reading.is_full()) {
            self.paused.push_back(Reading { from, complete_until: Ctime(u64::MAX), ..reading });
            local.store.agenda.work_by(local.store.now);
            return None;
        } else {
            out.reply(client, Reply::Words(reading.rows.iter().filter_map(reply_row).collect()));
        }
        local.rt.blocked.remove(client);
        None
    }
}

/// The rows of one node's answer, and whether they are all that the node has in the range.
type Answer = (Vec<(JobId, Vec<u8>)>, bool);

/// Returns this node's retained jobs in `range`. If it stops because it has examined `max_examined` jobs or parsed too many
/// bodies, it adds a boundary row, which tells the reader where to continue.
fn read_local(store: &Store, range: &RetainedRange, max_examined: usize, reads: &BodyReads) -> Answer {
    let &RetainedRange { ref queue, from, to, count, ref filter } = range;
    let policy = store.queues.policy_named(queue);
    let (mut jobs, mut bytes, mut last) = (Vec::new(), 0, from);
    let outcomes = store.outcomes.get_each(store.outcomes.retained.range(queue, from, to));
    let (reads_body, mut body_bytes) = (filter.as_ref().is_some_and(Filter::reads_body), 0);
    for (examined, (id, outcome)) in outcomes.enumerate() {
        let extras = &outcome.extras;
        let Some((retained, job)) =
            extras.get(RETAINED).and_then(|retained| Some((retained, RetainedJob::read(retained)?)))
        else {
            continue;
        };
        // Jobs that were created at the same instant stay together.
        if (examined >= max_examined || body_bytes >= PARSED_AT_ONCE) && job.created > last {
            jobs.push((id, last.0.to_le_bytes().to_vec()));
            return (jobs, false);
        }
        last = job.created;
        if policy.has_purged(job.created, |filter| job.passes(Some(filter))) {
            continue;
        }
        // A filter on the body needs the outcome with its spilled body read back.
        let with_body = reads_body.then(|| reads.outcome(id, extras));
        let job =
            with_body.as_ref().and_then(|extras| RetainedJob::read(extras.get(RETAINED)?)).unwrap_or(job);
        if reads_body {
            body_bytes += SpilledBody::of(extras).map_or(job.body.len(), |at| at.len as usize);
        }
        if !job.passes(filter.as_ref()) {
            continue;
        }
        if jobs.len() as u32 > count || bytes > ANSWER_BYTES {
            return (jobs, false);
        }
        bytes += retained.len() + SpilledBody::of(extras).map_or(0, |at| at.len as usize);
        jobs.push((id, reads.outcome(id, extras).get(RETAINED).unwrap_or_default().to_vec()));
    }
    (jobs, true)
}

/// Handles the ASKKEPT message, another node's request for this node's retained jobs.
pub(crate) fn send_retained_jobs(
    local: &mut Local,
    sender: NodeIndex,
    request_id: u64,
    request: &ReadKept<'_>,
    out: &mut Effects,
) {
    let &ReadKept { queue, from, to, count, ref filter } = request;
    let range = RetainedRange { queue: queue.into(), from, to, count, filter: filter.clone() };
    answer_node(local, sender, request_id, range, &BodyReads::default(), out);
}

/// Answers another node as soon as the spilled bodies are read.
pub(crate) fn answer_node(
    local: &mut Local,
    node: NodeIndex,
    request_id: u64,
    range: RetainedRange,
    reads: &BodyReads,
    out: &mut Effects,
) {
    if let Some((jobs, whole)) = answer(local, node, request_id, range, reads, out) {
        local.nodes.send(node, Outgoing::Other(Box::new(Message::Kept { request_id, whole, jobs })), out);
    }
}

/// Builds this node's answer. Returns `None` while bodies are being fetched, and if one cannot be read. In that case
/// the round times out, and its reader tries again.
fn answer(
    local: &Local,
    asked_by: NodeIndex,
    request_id: u64,
    range: RetainedRange,
    reads: &BodyReads,
    out: &mut Effects,
) -> Option<Answer> {
    let answer = read_local(&local.store, &range, MAX_EXAMINED, reads);
    let to_resume = || Purpose::Retained { asked_by: local.nodes.id(asked_by), request_id, range };
    (!reads.fetch_missing(to_resume, out) && !reads.has_failed()).then_some(answer)
}

/// Builds a row of QREAD's reply: the ID, the creation time, the body, and then the names and values of the
/// attributes.
fn reply_row(((created, id), bytes): (&(Ctime, JobId), &Vec<u8>)) -> Option<Vec<Vec<u8>>> {
    let retained = RetainedJob::read(bytes)?;
    let pairs = Pairs::new(retained.attributes).flat_map(|(name, value)| [name.to_vec(), value.to_vec()]);
    let head = [id.text().to_vec(), created.0.to_string().into_bytes(), retained.body.to_vec()];
    Some(head.into_iter().chain(pairs).collect())
}
