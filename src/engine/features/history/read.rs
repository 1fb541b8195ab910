//! QREAD: reading the retained jobs of a queue (`keep-body yes`), from any time on, as often as a client likes.
//!
//! The body lies in the outcome of the job at each node that held it. The node that is asked asks the others, and merges their
//! replies in order of creation. A job that several nodes have retained is one row.

use std::collections::BTreeMap;

use crate::bus::{Features, Message};
use crate::engine::api::effect::{Effects, Outgoing};
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::topics::ReadKept;
use crate::engine::runtime::blocked::WaitsFor;
use crate::engine::runtime::gather::{Gather, Gathered};
use crate::engine::store::Store;
use crate::engine::store::retained::KeptJob;
use crate::types::extras::{KEPT, Pairs};
use crate::types::{Ctime, Filter, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How long other nodes may take to answer.
const PATIENCE: Millis = Millis(1000);
/// After so many bytes an answer ends, and tells that there is more.
const ANSWER_BYTES: usize = 1 << 20;

/// Who reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// QREAD.
    Client(ClientId),
    /// REPLAY, by the number of its task.
    Replay(u64),
}

/// What is kept, by creation and ID.
pub(crate) type KeptRows = BTreeMap<(Ctime, JobId), Vec<u8>>;

/// A question that other nodes have not answered yet.
#[derive(Debug)]
struct Reading {
    reader: Reader,
    rows: KeptRows,
    /// Up to there all who answered have told everything.
    told: Ctime,
    count: usize,
}

/// The reads that wait for other nodes.
#[derive(Debug, Default)]
pub(crate) struct Readings(Gather<Reading>);

impl Readings {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.0.next_deadline()
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.0.forget_node(node, now);
    }
}

/// A page that was read for a replay.
#[derive(Debug)]
pub(crate) struct Page {
    pub(super) task: u64,
    pub(super) rows: KeptRows,
    /// Where the next page begins, if there is one.
    pub(super) next: Option<Ctime>,
    /// The members whose jobs are missing from it.
    pub(super) missing: NodeSet,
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

impl Readings {
    /// QREAD.
    pub(crate) fn read_kept(
        &mut self,
        store: &mut Store,
        client: ClientId,
        request: &ReadKept<'_>,
        out: &mut Effects,
    ) {
        store.rt.blocked.insert(client, WaitsFor::Nodes);
        self.read_page(store, Reader::Client(client), request, out);
    }

    /// Begins a read. Like the next two functions, it returns the page of a replay as soon as that is finished.
    pub(super) fn read_page(
        &mut self,
        store: &mut Store,
        reader: Reader,
        request: &ReadKept<'_>,
        out: &mut Effects,
    ) -> Option<Page> {
        let ReadKept { queue, from, to, count, filter } = request;
        let (jobs, whole) = kept_here(store, queue, (*from, *to), *count, filter.as_ref());
        // Members of versions without retained jobs have none to miss.
        let members = store.nodes.those_maybe_with(Features::KEYS);
        let asked = store.nodes.those_with(Features::KEYS).intersection(store.nodes.linked());
        let reading =
            Reading { reader, rows: BTreeMap::new(), told: Ctime(u64::MAX), count: *count as usize };
        let question = self.0.begin(reading, members, asked, store.rt.now + PATIENCE);
        store.rt.work_by(store.rt.now + PATIENCE);
        let filter = filter.as_ref().map_or(&b""[..], Filter::text).to_vec().into();
        let message = Message::AskKept {
            question,
            queue: queue.to_vec().into(),
            from: *from,
            to: *to,
            count: *count,
            filter,
        };
        store.nodes.send_all(asked, &message, out);
        self.kept_message(store, NodeIndex::MYSELF, question, whole, jobs, out)
    }

    /// KEPT: a node has answered.
    pub(crate) fn kept_message(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        question: u64,
        whole: bool,
        jobs: Vec<(JobId, Vec<u8>)>,
        out: &mut Effects,
    ) -> Option<Page> {
        let gathered = self.0.reply(question, sender, |reading| reading.take(jobs, whole))?;
        finish_reading(store, gathered, out)
    }

    /// Finishes the reads whose time is up.
    pub(crate) fn time_out_readings(&mut self, store: &mut Store, out: &mut Effects) -> Vec<Page> {
        let mut pages = Vec::new();
        while let Some(gathered) = self.0.pop_overdue(store.rt.now) {
            pages.extend(finish_reading(store, gathered, out));
        }
        pages
    }
}

/// What this node has kept of a queue, and whether there is no more.
fn kept_here(
    store: &Store,
    queue: &[u8],
    (from, to): (Ctime, Ctime),
    count: u32,
    filter: Option<&Filter>,
) -> (Vec<(JobId, Vec<u8>)>, bool) {
    let policy = store.policy_by_name(store.queues.find(queue), queue);
    let (mut jobs, mut bytes) = (Vec::new(), 0);
    for id in store.outcomes.kept.range(queue, from, to) {
        let kept = store.outcomes.get(&id).and_then(|outcome| outcome.extras.get(KEPT));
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
pub(crate) fn ask_kept(
    store: &mut Store,
    sender: NodeIndex,
    question: u64,
    request: &ReadKept<'_>,
    out: &mut Effects,
) {
    let ReadKept { queue, from, to, count, filter } = request;
    let (jobs, whole) = kept_here(store, queue, (*from, *to), *count, filter.as_ref());
    store.nodes.send(sender, Outgoing::Other(Box::new(Message::Kept { question, whole, jobs })), out);
}

fn finish_reading(store: &mut Store, gathered: Gathered<Reading>, out: &mut Effects) -> Option<Page> {
    let (reading, missing) = match gathered {
        Gathered::Complete(reading) => (reading, NodeSet::EMPTY),
        Gathered::Partial(reading, missing) => (reading, missing),
    };
    let reader = reading.reader;
    let (rows, next) = reading.finish();
    let client = match reader {
        Reader::Replay(task) => return Some(Page { task, rows, next, missing }),
        Reader::Client(client) => client,
    };
    store.rt.blocked.remove(client)?;
    // A reader that pages on would never see the jobs of a slow node. Those of a failed node are lost with it.
    match missing.intersection(store.nodes.alive()).len() {
        0 => out.reply(client, Reply::Words(rows.iter().filter_map(reply_row).collect())),
        silent => out.refuse(
            client,
            Refusal::NotEnoughNodes,
            format!(
                "NOREPL {silent} of the nodes did not answer, so retained jobs may be missing. Try again"
            ),
        ),
    }
    None
}

fn reply_row(((created, id), bytes): (&(Ctime, JobId), &Vec<u8>)) -> Option<Vec<Vec<u8>>> {
    let kept = KeptJob::read(bytes)?;
    let pairs = Pairs::new(kept.attributes).flat_map(|(name, value)| [name.to_vec(), value.to_vec()]);
    let head = [id.text().to_vec(), created.0.to_string().into_bytes(), kept.body.to_vec()];
    Some(head.into_iter().chain(pairs).collect())
}
