//! What nodes know, for the web page, which shows the whole cluster: queues in numbers, and jobs in any state.
//!
//! A question goes to one node and says where that node is to go on; the answer says where next. So the node that answers keeps
//! nothing and decides how much it looks at, and no piece takes longer than about a millisecond. Whoever
//! asks puts the pieces together (`net/http/cluster.rs`).
//!
//! Counting jobs that are delayed or held back as they come and go would be a cost for every job. Here they are counted when
//! somebody looks: a million jobs take some ten milliseconds.
//!
//! *Alternative:* QSCAN GLOBAL asks all nodes at once, in an order of names that all compute alike, so that a client needs one
//! cursor. For that each call looks at all queues, which is too much for 100,000 of them every few seconds.

use std::collections::BTreeMap;

use super::scan::active_part;
use super::sieve::Sieve;
use super::{global, summaries};
use crate::bus::internal::Message;
use crate::engine::api::request::AskPiece;
use crate::engine::api::request::states::ActiveJob;
use crate::engine::api::spill::Purpose;
use crate::engine::api::{ClientId, Effects, JobState, Outgoing, Reply};
use crate::engine::local::Local;
use crate::engine::replication::acting::acts_for_holders;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::derived::dead_letter_source;
use crate::engine::store::{BodyReads, Job, Phase, Store};
use crate::types::criteria::Criteria;
use crate::types::extras::{DEAD_LETTER, ENDED, ENDED_AT, ENDED_IN, RESULT};
use crate::types::ownership::Stage;
use crate::types::{
    BodyArg, Ctime, Extras, FoundJob, JobId, JobImage, JobSearch, NodeId, NodeIndex, NodeSet, Piece, Place,
    QueueFigures, Span32, SpilledBody, UnixMillis,
};

/// Slots of jobs in one piece.
pub(super) const JOBS: usize = 8192;
/// The same when texts are searched.
const JOBS_READ: usize = 2048;
/// Slots of queues in one piece.
pub(super) const QUEUES: usize = 512;
/// Outcomes of jobs that are over in one piece.
const OUTCOMES: usize = 1024;
/// Most jobs that a piece tells.
const MOST_TOLD: usize = 500;
/// A piece ends when it has searched so many bytes of retained bodies on disk.
const MOST_READ: usize = 4 << 20;
/// How much of a body is told if one job was asked for by its ID. A list has only its head.
const BODY_OF_ONE: usize = 64 * 1024;
/// How much of it is sent if the ID is in [`Criteria::contains`]. A batch's callback lists all members in its body.
const LONG_BODY_OF_ONE: usize = 1 << 20;

/// Cursors from here on are slots of queues.
const FIRST_QUEUE: u64 = 1 << 40;
/// Cursors from here on are slots of jobs, for failure groups. Earlier releases answer them, and the next ones, with an empty page.
pub(crate) const FIRST_FAILURE: u64 = 2 << 40;
/// Cursors from here on are slots of queues, for their activity.
pub(crate) const FIRST_ACTIVITY: u64 = 3 << 40;
/// Cursors from here on are places among the outcomes, without their last two bits.
const FIRST_OUTCOME: u64 = 1 << 62;

/// The nodes that can be asked, this one included, and how many members cannot.
pub(crate) fn nodes_to_ask(local: &Local) -> (Vec<NodeId>, u64) {
    let able = local.nodes.prompt();
    let silent = local.nodes.members().without(able).len();
    (able.iter().chain([NodeIndex::MYSELF]).map(|node| local.nodes.id(node)).collect(), u64::from(silent))
}

/// The row of a node that can be asked, which may be this one.
pub(crate) fn answering_row(local: &Local, id: &NodeId) -> Option<NodeIndex> {
    local.nodes.prompt().iter().chain([NodeIndex::MYSELF]).find(|node| local.nodes.id(*node) == *id)
}

/// A request for a page: its ID, the cursor and the search.
pub(crate) type PageRequest<'a> = (u64, u64, Option<&'a JobSearch<'a>>);

/// Asks a node for a page. Returns that of this node, if it is ready.
pub(crate) fn ask_node(
    local: &mut Local,
    node: NodeIndex,
    request: PageRequest<'_>,
    out: &mut Effects,
) -> Option<Piece<'static>> {
    if node == NodeIndex::MYSELF {
        return answer_page(local, node, request, &BodyReads::default(), out);
    }
    let (question, cursor, search) = request;
    let search = search.map(|search| Box::new(search.to_static()));
    local.nodes.send(node, Outgoing::Other(Box::new(Message::AskPiece { question, cursor, search })), out);
    None
}

/// The released request for one page. Whether the node answers in time is the caller's care.
pub(crate) fn ask_piece(local: &mut Local, asked: &AskPiece, out: &mut Effects) {
    let AskPiece { node, question, cursor, ref search } = *asked;
    let request = (question, cursor, search.as_ref());
    if let Some(piece) = answering_row(local, &node).and_then(|node| ask_node(local, node, request, out)) {
        out.reply(ClientId::NOBODY, Reply::Piece { question, piece: Box::new(piece) });
    }
}

/// ASKPIECE: answers as soon as the spilled bodies are read that the page depends on. One that cannot be read counts as empty.
/// Returns the page if this node has asked for it.
pub(crate) fn answer_page(
    local: &mut Local,
    asked_by: NodeIndex,
    (question, cursor, search): PageRequest<'_>,
    reads: &BodyReads,
    out: &mut Effects,
) -> Option<Piece<'static>> {
    let piece = piece(local, cursor, search, reads);
    let again = || Purpose::Page {
        asked_by: local.nodes.id(asked_by),
        question,
        cursor,
        search: search.map(JobSearch::to_static),
    };
    if reads.fetch_missing(again, out) {
        return None;
    }
    if asked_by == NodeIndex::MYSELF {
        return Some(piece);
    }
    local.nodes.send(
        asked_by,
        Outgoing::Other(Box::new(Message::Piece { question, piece: Box::new(piece) })),
        out,
    );
    None
}

fn piece(local: &Local, cursor: u64, search: Option<&JobSearch<'_>>, reads: &BodyReads) -> Piece<'static> {
    let Some(search) = search else {
        return match cursor {
            ..FIRST_QUEUE => piece_of_tallies(local, cursor),
            FIRST_QUEUE..FIRST_FAILURE => piece_of_queues(&local.store, cursor - FIRST_QUEUE),
            FIRST_FAILURE..FIRST_ACTIVITY => summaries::page_of_failures(local, cursor - FIRST_FAILURE),
            FIRST_ACTIVITY.. => {
                let first = usize::try_from(cursor - FIRST_ACTIVITY).unwrap_or(usize::MAX);
                summaries::page_of_activity(&local.store, first)
            }
        };
    };
    let criteria = Criteria::decode(&search.text);
    match criteria.job_id() {
        _ if !criteria.ids.is_empty() => piece_of_states(&local.store, criteria.ids),
        Some(id) if criteria.contains.is_empty() => piece_about(local, id, BODY_OF_ONE, reads),
        Some(id) => piece_about(local, id, LONG_BODY_OF_ONE, reads),
        None if cursor >= FIRST_OUTCOME => piece_of_outcomes(local, cursor, search, reads),
        None => piece_of_jobs(local, cursor, search, reads),
    }
}

/// Queues with what they count themselves. Transfers are left out, since the pages of all nodes are added up.
fn piece_of_queues(store: &Store, first: u64) -> Piece<'static> {
    let first = usize::try_from(first).unwrap_or(usize::MAX);
    let end = first.saturating_add(QUEUES).min(store.queues.slots());
    let queues = (first..end).filter_map(|slot| store.queues.slot(slot));
    let queues = queues.map(|(id, queue)| {
        let (jobs_in, jobs_out) = queue.throughput();
        // The tallies have counted the delayed jobs.
        QueueFigures { jobs_in, jobs_out, delayed: 0, ..global::figures_of(store, id, queue) }
    });
    Piece {
        next: if end < store.queues.slots() { FIRST_QUEUE + end as u64 } else { 0 },
        queues: queues.collect(),
        ..Piece::default()
    }
}

/// What queues do not count: jobs that wait for a time, and jobs with workers of queues that were idle so long that only
/// their names are left.
fn piece_of_tallies(local: &Local, cursor: u64) -> Piece<'static> {
    let mut tallies: BTreeMap<u32, QueueFigures> = BTreeMap::new();
    let mut dead: BTreeMap<&[u8], u64> = BTreeMap::new();
    let reachable = local.nodes.prompt();
    let next = local.store.jobs.scan(cursor, JOBS, |_, job| {
        let part = part_of(&local.store, job);
        let letter = dead_letter_source(local.store.jobs.extras(job));
        if (part.is_some() || letter.is_some()) && whereabouts(local, job, reachable).is_some() {
            let tally = tallies.entry(job.queue.0).or_default();
            match part {
                Some(ActiveJob::Delayed) => tally.delayed += 1,
                Some(ActiveJob::Retrying) => tally.retrying += 1,
                Some(ActiveJob::Working) if local.store.queues.queue(job.queue).is_none() => {
                    tally.in_flight += 1
                }
                Some(ActiveJob::Working) | None => {}
            }
            if let Some(origin) = letter {
                tally.letters += 1;
                *dead.entry(origin).or_default() += 1;
            }
        }
        true
    });
    let tallies = tallies
        .into_iter()
        .map(|(queue, tally)| QueueFigures { name: local.store.queues.name(QueueId(queue)).into(), ..tally });
    let dead = dead.into_iter().map(|(origin, dead)| QueueFigures {
        name: origin.into(),
        dead,
        ..QueueFigures::default()
    });
    let next = if next == 0 { FIRST_QUEUE } else { next };
    Piece { next, queues: tallies.chain(dead).collect(), ..Piece::default() }
}

/// One job, whatever it is here: a copy is told as well.
fn piece_about(local: &Local, id: JobId, body_limit: usize, reads: &BodyReads) -> Piece<'static> {
    let store = &local.store;
    let job = match (store.jobs.find(&id), store.outcomes.get(&id)) {
        (_, Some(outcome)) => Some(found_outcome(id, &outcome.extras)),
        (Some(index), None) if store.jobs[index].queue != QueueId::NONE => {
            let job = &store.jobs[index];
            let part = part_of(store, job);
            let body = reads.whole(job);
            let mut found =
                found(store, time_of(job, part, store.now), job, &body[..body.len().min(body_limit)]);
            found.job.nodes = job.holders().iter().map(|node| local.nodes.id(node)).collect();
            Some(found)
        }
        _ => None,
    };
    Piece { matches: u64::from(job.is_some()), jobs: job.into_iter().collect(), ..Piece::default() }
}

/// Lists the state and the queue of those of the jobs that this node knows, without their bodies and results.
fn piece_of_states(store: &Store, ids: &[u8]) -> Piece<'static> {
    let only = |extras: &Extras<'_>| {
        let kept = extras.iter().filter(|(tag, _)| [ENDED, ENDED_AT, ENDED_IN, DEAD_LETTER].contains(tag));
        Extras::of(&kept.collect::<Vec<_>>())
    };
    let state_of = |id: JobId| {
        if let Some(outcome) = store.outcomes.get(&id) {
            return Some(found_outcome(id, &only(&outcome.extras)));
        }
        let job = &store.jobs[store.jobs.find(&id)?];
        let image = JobImage {
            state: part_of(store, job).map_or(job.state() as u8, |part| part as u8),
            queue: store.queues.name_of(job)?.to_vec().into(),
            extras: only(store.jobs.extras(job)),
            ..nothing_but(id)
        };
        Some(FoundJob { at: job.ctime, size: 0, job: image })
    };
    let ids = ids.as_chunks().0.iter().take(MOST_TOLD).copied().map(JobId::from_bytes);
    Piece { jobs: ids.filter_map(state_of).collect(), ..Piece::default() }
}

/// Jobs that are not over, and that are looked for.
fn piece_of_jobs(local: &Local, cursor: u64, search: &JobSearch<'_>, reads: &BodyReads) -> Piece<'static> {
    // `prefix*` selects several queues, as a tenant's dashboard needs it. Bulk operations take names literally.
    let prefix = search.queue.as_deref().and_then(|queue| queue.strip_suffix(b"*"));
    let any_queue = JobSearch { queue: None, ..search.clone() };
    let sieve = Sieve::new(local, if prefix.is_some() { &any_queue } else { search }, reads);
    let queue_of = |job: &Job| {
        dead_letter_source(local.store.jobs.extras(job)).unwrap_or(local.store.queues.name(job.queue))
    };
    let slots = if search.text.is_empty() { JOBS } else { JOBS_READ };
    let mut matches = 0;
    let mut told: Vec<(Place, JobIndex)> = Vec::new();
    let next = local.store.jobs.scan(cursor, slots, |index, job| {
        if prefix.is_none_or(|prefix| job.queue != QueueId::NONE && queue_of(job).starts_with(prefix))
            && let Some(time) = sieve.sift(local, job)
        {
            matches += 1;
            let place = (time.0, job.id);
            if search.tells(place) {
                told.push((place, index));
            }
        }
        !sieve.is_exhausted()
    });
    keep_first(&mut told, search);
    let next = if next == 0 && sieve.states.admits_done() { FIRST_OUTCOME } else { next };
    let jobs = told.into_iter().map(|((at, _), index)| {
        let job = &local.store.jobs[index];
        // The search may have read the whole body.
        let body = reads.head(job);
        found(&local.store, Ctime(at), job, &body[..body.len().min(SpilledBody::HEAD)])
    });
    Piece { next, matches, jobs: jobs.collect(), queues: Vec::new() }
}

/// Completion records. One that does not name its queue is found only by a search of all queues.
///
/// Every holder of a job has its record. So that each is counted once, the name of the page's only row lists the fingerprints
/// of all matches.
fn piece_of_outcomes(
    local: &Local,
    cursor: u64,
    search: &JobSearch<'_>,
    reads: &BodyReads,
) -> Piece<'static> {
    let (store, sieve) = (&local.store, Sieve::new(local, search, reads));
    let mut told = Vec::new();
    let (mut matches, mut next, mut fingerprints) = (0, 0, Vec::new());
    for (seen, (place, id, outcome)) in store.outcomes.from(cursor << 2).enumerate() {
        if seen >= OUTCOMES || reads.used_bytes() >= MOST_READ || sieve.is_exhausted() {
            next = FIRST_OUTCOME | place >> 2;
            break;
        }
        if !outcome.is_of_job()
            || search.queue.as_deref().is_some_and(|wanted| !ended_in(&outcome.extras, wanted))
            || !sieve.admits_outcome(id, &outcome.extras)
        {
            continue;
        }
        matches += 1;
        fingerprints.extend(place.to_be_bytes());
        let place = (end_of(&outcome.extras).0, id);
        if search.tells(place) {
            told.push((place, &outcome.extras));
        }
    }
    keep_first(&mut told, search);
    let jobs = told.into_iter().map(|((_, id), extras)| found_outcome(id, extras));
    let row = (matches > 0).then(|| QueueFigures { name: fingerprints.into(), ..QueueFigures::default() });
    Piece { next, matches, jobs: jobs.collect(), queues: row.into_iter().collect() }
}

/// Where a job is, if this node is the one to tell of it: its owner, or the first of the other holders while the owner cannot be
/// asked.
pub(super) fn whereabouts(
    local: &Local,
    job: &Job,
    reachable: NodeSet,
) -> Option<(JobState, Option<ActiveJob>)> {
    let has_legacy_holders = !job.holders().intersection(local.nodes.legacy()).is_empty();
    let is_told_here = match job.owner() {
        _ if job.phase == Phase::Ended => false,
        // Legacy nodes leave a job in backoff to the first holder.
        _ if job.is_held() && has_legacy_holders => acts_for_holders(local, job, reachable),
        Some(NodeIndex::MYSELF) => true,
        owner => {
            !job.is_at_most_once()
                && !owner.is_some_and(|owner| reachable.contains(owner))
                && acts_for_holders(local, job, reachable)
        }
    };
    let is_waiting =
        job.stage() == Stage::Waiting && job.has_announcing_owner() && job.phase == Phase::Standby;
    let place = (if is_waiting { JobState::Queued } else { job.state() }, part_of(&local.store, job));
    (is_told_here && place != (JobState::Active, None)).then_some(place)
}

/// What an active job waits for, here or at its owner.
fn part_of(store: &Store, job: &Job) -> Option<ActiveJob> {
    match job.stage() {
        _ if job.is_owned() || job.state() != JobState::Active => active_part(job),
        Stage::Leased => Some(ActiveJob::Working),
        Stage::Delayed | Stage::Prepared if !job.delay().is_zero() && job.requeue_at() > store.now => {
            Some(ActiveJob::Delayed)
        }
        _ => active_part(job),
    }
}

fn found(store: &Store, at: Ctime, job: &Job, body: &[u8]) -> FoundJob<'static> {
    let part = part_of(store, job);
    let mut extras = store.jobs.extras(job).to_static();
    extras.remove(RESULT);
    let image = JobImage {
        state: part.map_or(job.state() as u8, |part| part as u8),
        replicate: u16::from(job.replicate()),
        expires_at: job.expires_at(),
        ctime: job.ctime,
        delay: job.delay(),
        retry: job.retry(),
        nacks: job.nacks(),
        additional_deliveries: job.additional_deliveries(),
        queue: store.queues.name(job.queue).to_vec().into(),
        body: BodyArg::Owned(body.to_vec()),
        extras,
        ..nothing_but(job.id)
    };
    FoundJob { at, size: job.body().len() as u64, job: image }
}

/// A job that is over.
fn found_outcome(id: JobId, extras: &Extras<'_>) -> FoundJob<'static> {
    FoundJob { at: end_of(extras), size: 0, job: JobImage { extras: extras.to_static(), ..nothing_but(id) } }
}

/// Whether a completion record is of this queue, or of one that `prefix*` selects.
fn ended_in(record: &Extras<'_>, wanted: &[u8]) -> bool {
    let Some(queue) = record.get(ENDED_IN) else { return false };
    wanted.strip_suffix(b"*").map_or(queue == wanted, |prefix| queue.starts_with(prefix))
}

/// When a job ended that has left these.
fn end_of(extras: &Extras<'_>) -> Ctime {
    Ctime::at(UnixMillis(extras.number(ENDED_AT).unwrap_or_default()))
}

/// An image in which nothing is known but the ID.
fn nothing_but(id: JobId) -> JobImage<'static> {
    JobImage {
        id,
        state: JobState::Acked as u8,
        flags: 0,
        replicate: 0,
        expires_at: UnixMillis(0),
        ctime: Ctime(0),
        delay: Span32::ZERO,
        retry: Span32::ZERO,
        nacks: 0,
        additional_deliveries: 0,
        queue: Vec::new().into(),
        body: BodyArg::Owned(Vec::new()),
        nodes: Vec::new().into(),
        extras: Extras::NONE,
    }
}

/// By what a job is sorted: what operators want to see first.
pub(super) fn time_of(job: &Job, part: Option<ActiveJob>, now: UnixMillis) -> Ctime {
    match part {
        Some(ActiveJob::Delayed) => Ctime::at(job.end_of_delay(now)),
        Some(ActiveJob::Retrying | ActiveJob::Working) if !job.requeue_at().is_never() => {
            Ctime::at(job.requeue_at())
        }
        // As queues have them.
        _ => job.ctime,
    }
}

/// Leaves the first ones, in their order, and no more than are wanted.
fn keep_first<T>(told: &mut Vec<(Place, T)>, search: &JobSearch<'_>) {
    let most = (search.most as usize).min(MOST_TOLD);
    let order =
        |(a, _): &(Place, T), (b, _): &(Place, T)| if search.latest_first { b.cmp(a) } else { a.cmp(b) };
    if told.len() > most {
        told.select_nth_unstable_by(most, order);
        told.truncate(most);
    }
    told.sort_unstable_by(order);
}
