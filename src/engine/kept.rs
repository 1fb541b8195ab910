//! What queues with `keep-body yes` keep of jobs that are over, and reading it (QREAD): any client may, from any time on, as often as
//! it likes.
//!
//! The body lies in the trace that the job leaves at each node that held it. The node that is asked asks the others, and puts
//! what they say in order of creation. Jobs that several nodes have kept are one row.

use std::collections::{BTreeMap, BTreeSet};

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::input::ClientId;
use super::job::JobIndex;
use super::reply::Reply;
use super::request::ReadKept;
use crate::bus::{Features, Message};
use crate::types::extras::{ATTRIBUTES, KEPT, KEY, KEY_MARK_LEN, Pairs};
use crate::types::{Ctime, EndReason, Extras, Filter, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// The longest body that is kept, and the longest name of its queue: with both and a result a trace still fits into a record.
const LONGEST_BODY: usize = 128 * 1024;
const LONGEST_NAME: usize = 32 * 1024;
/// How long other nodes may take to answer.
const PATIENCE: Millis = Millis(1000);
/// After so many bytes an answer ends, and tells that there is more.
const ANSWER_BYTES: usize = 1 << 20;
/// What the keys of jobs begin with that were delivered again into their own queue. They are not kept once more.
pub(super) const AGAIN: &[u8] = b"again ";

/// What is kept of a job, as it lies in its trace: creation, and three texts with their lengths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeptJob<'a> {
    pub(super) created: Ctime,
    pub(super) queue: &'a [u8],
    pub(super) attributes: &'a [u8],
    pub(super) body: &'a [u8],
}

impl<'a> KeptJob<'a> {
    fn write(&self) -> Vec<u8> {
        let mut bytes = self.created.0.to_le_bytes().to_vec();
        for text in [self.queue, self.attributes, self.body] {
            bytes.extend_from_slice(&(text.len() as u32).to_le_bytes());
            bytes.extend_from_slice(text);
        }
        bytes
    }

    pub(super) fn read(bytes: &'a [u8]) -> Option<KeptJob<'a>> {
        let (created, mut rest) = bytes.split_first_chunk()?;
        let mut text = || {
            let (len, mut behind) = rest.split_first_chunk()?;
            let text = behind.split_off(..u32::from_le_bytes(*len) as usize)?;
            rest = behind;
            Some(text)
        };
        let created = Ctime(u64::from_le_bytes(*created));
        Some(KeptJob { created, queue: text()?, attributes: text()?, body: text()? })
    }

    fn passes(&self, filter: Option<&Filter>) -> bool {
        let Some(filter) = filter else { return true };
        let mut extras = Extras::NONE;
        extras.set(ATTRIBUTES, self.attributes);
        filter.admits(&extras)
    }
}

/// Which jobs are kept of which queue, in order of creation.
#[derive(Debug, Default)]
pub(super) struct KeptIndex(BTreeMap<Box<[u8]>, BTreeSet<(Ctime, JobId)>>);

impl KeptIndex {
    pub(super) fn insert(&mut self, trace: &Extras<'_>, id: JobId) {
        if let Some(kept) = trace.get(KEPT).and_then(KeptJob::read) {
            self.0.entry(kept.queue.into()).or_default().insert((kept.created, id));
        }
    }

    pub(super) fn remove(&mut self, trace: &Extras<'_>, id: JobId) {
        if let Some(kept) = trace.get(KEPT).and_then(KeptJob::read)
            && let Some(places) = self.0.get_mut(kept.queue)
        {
            places.remove(&(kept.created, id));
            if places.is_empty() {
                self.0.remove(kept.queue);
            }
        }
    }

    fn range(&self, queue: &[u8], from: Ctime, to: Ctime) -> impl Iterator<Item = JobId> {
        let first = (from, JobId::from_bytes([0; 24]));
        let jobs = self.0.get(queue).into_iter().flat_map(move |jobs| jobs.range(first..));
        jobs.take_while(move |(created, _)| *created <= to).map(|(_, id)| *id)
    }
}

/// Who reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    /// QREAD.
    Client(ClientId),
    /// REPLAY, by the number of its task.
    Replay(u64),
}

/// What is kept, by creation and ID.
pub(super) type KeptRows = BTreeMap<(Ctime, JobId), Vec<u8>>;

/// A question that other nodes have not answered yet.
#[derive(Debug)]
struct Reading {
    number: u64,
    reader: Reader,
    asked_at: UnixMillis,
    waiting: NodeSet,
    rows: KeptRows,
    /// Up to there all who answered have told everything.
    told: Ctime,
    count: usize,
}

/// All of them, in the order in which they were asked.
#[derive(Debug, Default)]
pub(super) struct Readings {
    last: u64,
    open: Vec<Reading>,
}

impl Readings {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.open.first().map(|reading| reading.asked_at + PATIENCE)
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.open.iter().any(|reading| reading.reader == Reader::Client(client))
    }

    pub(super) fn client_gone(&mut self, client: ClientId) {
        self.open.retain(|reading| reading.reader != Reader::Client(client));
    }
}

impl Reading {
    fn take(&mut self, jobs: Vec<(JobId, Vec<u8>)>, whole: bool) {
        let mut last = Ctime(0);
        for (id, bytes) in jobs {
            let Some(kept) = KeptJob::read(&bytes) else { continue };
            last = kept.created;
            self.rows.insert((kept.created, id), bytes);
        }
        if !whole {
            self.told = self.told.min(last);
        }
    }

    /// The next jobs, and where those behind them begin, if there are any.
    fn finish(mut self) -> (KeptRows, Option<Ctime>) {
        let mut end = self.told;
        // Jobs that were created at the same instant stay together.
        if let Some(((last, _), _)) = self.rows.iter().nth(self.count.saturating_sub(1))
            && self.rows.keys().next_back().is_some_and(|(youngest, _)| youngest > last)
        {
            end = end.min(*last);
        }
        self.rows.retain(|(created, _), _| *created <= end);
        (self.rows, (end != Ctime(u64::MAX)).then(|| Ctime(end.0 + 1)))
    }
}

impl Engine {
    /// Adds to the trace of a job what its queue wants to be kept of it.
    pub(super) fn note_kept(&self, index: JobIndex, why: EndReason, trace: &mut Extras<'static>) {
        let job = &self.jobs[index];
        let is_kept = matches!(why, EndReason::Acknowledged | EndReason::Expired | EndReason::Distributed);
        let fits = |queue: &[u8]| job.body.len() <= LONGEST_BODY && queue.len() <= LONGEST_NAME;
        let Some(queue) = self.queue_name_of(job).filter(|queue| is_kept && fits(queue)) else {
            return;
        };
        let extras = self.jobs.extras(job);
        let key = extras.get(KEY).and_then(|key| key.get(KEY_MARK_LEN..)).unwrap_or_default();
        if !self.policy(job.queue).keep_body || key.starts_with(AGAIN) {
            return;
        }
        let attributes = extras.get(ATTRIBUTES).unwrap_or_default();
        let kept = KeptJob { created: job.ctime, queue, attributes, body: job.body.bytes() };
        trace.set(KEPT, &kept.write());
    }

    /// QREAD.
    pub(super) fn read_kept(&mut self, client: ClientId, request: &ReadKept<'_>, out: &mut Effects) {
        self.read(Reader::Client(client), request, out);
    }

    pub(super) fn read(&mut self, reader: Reader, request: &ReadKept<'_>, out: &mut Effects) {
        let ReadKept { queue, from, to, count, filter } = request;
        let (jobs, whole) = self.kept_here(queue, (*from, *to), *count, filter.as_ref());
        self.readings.last += 1;
        let able = self.nodes.those_with(Features::KEYS).intersection(self.nodes.linked());
        let mut reading = Reading {
            number: self.readings.last,
            reader,
            asked_at: self.now,
            waiting: able,
            rows: BTreeMap::new(),
            told: Ctime(u64::MAX),
            count: *count as usize,
        };
        reading.take(jobs, whole);
        if able.is_empty() {
            return self.has_read(reading, out);
        }
        let message = Message::AskKept {
            question: reading.number,
            queue: queue.to_vec().into(),
            from: *from,
            to: *to,
            count: *count,
            filter: filter.as_ref().map_or(&b""[..], Filter::text).to_vec().into(),
        };
        self.send_all(able, &message, out);
        self.readings.open.push(reading);
        self.work_by(self.now + PATIENCE);
    }

    /// What this node has kept of a queue, and whether there is no more.
    fn kept_here(
        &self,
        queue: &[u8],
        (from, to): (Ctime, Ctime),
        count: u32,
        filter: Option<&Filter>,
    ) -> (Vec<(JobId, Vec<u8>)>, bool) {
        let policy = self.policy_by_name(self.queues.find(queue), queue);
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        for id in self.traces.kept.range(queue, from, to) {
            let kept = self.traces.get(&id).and_then(|trace| trace.extras.get(KEPT));
            let Some((kept, job)) = kept.and_then(|kept| Some((kept, KeptJob::read(kept)?))) else {
                continue;
            };
            if policy.has_purged(job.created, |filter| job.passes(Some(filter))) || !job.passes(filter) {
                continue;
            }
            if jobs.len() as u32 > count || bytes > ANSWER_BYTES {
                return (jobs, false);
            }
            bytes += kept.len();
            jobs.push((id, kept.to_vec()));
        }
        (jobs, true)
    }

    /// ASKKEPT: another node wants to know what this one has kept.
    pub(super) fn ask_kept(
        &mut self,
        sender: NodeIndex,
        question: u64,
        request: &ReadKept<'_>,
        out: &mut Effects,
    ) {
        let ReadKept { queue, from, to, count, filter } = request;
        let (jobs, whole) = self.kept_here(queue, (*from, *to), *count, filter.as_ref());
        self.send(sender, Outgoing::Other(Box::new(Message::Kept { question, whole, jobs })), out);
    }

    /// KEPT: another node has answered.
    pub(super) fn kept_message(
        &mut self,
        sender: NodeIndex,
        question: u64,
        whole: bool,
        jobs: Vec<(JobId, Vec<u8>)>,
        out: &mut Effects,
    ) {
        let open = &mut self.readings.open;
        let Some(at) = open.iter().position(|reading| reading.number == question) else { return };
        if !open[at].waiting.contains(sender) {
            return;
        }
        open[at].waiting.remove(sender);
        open[at].take(jobs, whole);
        if open[at].waiting.is_empty() {
            let reading = open.remove(at);
            self.has_read(reading, out);
        }
    }

    /// Goes on without nodes that have had time enough.
    pub(super) fn read_without_the_silent(&mut self, out: &mut Effects) {
        while self.readings.next_deadline().is_some_and(|at| at <= self.now) {
            let reading = self.readings.open.remove(0);
            self.has_read(reading, out);
        }
    }

    fn has_read(&mut self, reading: Reading, out: &mut Effects) {
        let reader = reading.reader;
        let (rows, next) = reading.finish();
        match reader {
            Reader::Replay(task) => self.replay_rows(task, rows, next, out),
            Reader::Client(client) => {
                let row = |((created, id), bytes): (&(Ctime, JobId), &Vec<u8>)| {
                    let kept = KeptJob::read(bytes)?;
                    let pairs =
                        Pairs::new(kept.attributes).flat_map(|(name, value)| [name.to_vec(), value.to_vec()]);
                    let head = [id.text().to_vec(), created.0.to_string().into_bytes(), kept.body.to_vec()];
                    Some(head.into_iter().chain(pairs).collect())
                };
                out.reply(client, Reply::Words(rows.iter().filter_map(row).collect()));
            }
        }
    }
}
