//! Serves this node's pages of queue statistics and jobs for the dashboard, which shows the whole cluster.
//!
//! A request goes to one node and says where its page begins; the answer names the next request. The answering node therefore
//! keeps no state, and limits its own work so that a page takes about a millisecond at most. The requester merges the
//! pages (`net/http/dashboard/cluster.rs`).
//!
//! Delayed and retrying jobs are counted on demand, because maintaining counters would add a cost to every job.
//! Counting a million jobs takes about ten milliseconds.
//!
//! *Alternative:* QSCAN GLOBAL asks all nodes at once, in an order of names that all nodes compute identically, so that
//! a client needs only one cursor. That requires examining all queues, which is too expensive to repeat every few
//! seconds for 100,000 queues.

use std::collections::BTreeMap;
use std::ops::Range;

use super::matcher::JobMatcher;
use super::scan::active_part;
use super::{global, summaries};
use crate::bus::Message;
use crate::engine::api::request::states::ActiveJob;
use crate::engine::api::spill::Purpose;
use crate::engine::api::{Effects, JobState, Outgoing};
use crate::engine::local::Local;
use crate::engine::replication::ends::responsibility::acts_for_holders;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::derived::dead_letter_source;
use crate::engine::store::queue::Queue;
use crate::engine::store::{BodyReads, Job, Phase, Store};
use crate::types::after;
use crate::types::extras::{
    CALLBACK_DATA, DEAD_LETTER, ENDED, ENDED_AT, ENDED_IN, LAST_ERROR, PRIORITY, RESULT, RUN_TIME, SUCCESSOR,
};
use crate::types::failure::{self, LastFailure};
use crate::types::ownership::Stage;
use crate::types::pages::{Answer, Matches, Page, PageRequest};
use crate::types::search::{Mode, Search};
use crate::types::{
    BodyArg, Ctime, Extras, FoundJob, JobId, JobImage, NodeId, NodeIndex, NodeSet, Place, QueueFigures,
    Span32, SpilledBody, UnixMillis, attempts, callback, error_text,
};

/// How many job slots one page scans.
pub(super) const JOBS: usize = 8192;
/// How many job slots one page scans in a text search.
const JOBS_READ: usize = 2048;
/// How many queue slots one page scans.
const QUEUES: usize = 512;
/// How many completion records one page scans.
const OUTCOMES: usize = 1024;
/// The most jobs in one page.
pub(crate) const MAX_JOBS_PER_PAGE: usize = 500;
/// A page ends once it has searched this many bytes of retained bodies on disk.
const MOST_READ: usize = 4 << 20;
/// The most bytes of the body that are sent when one job is requested by its ID. Lists include only the start of each
/// body.
const BODY_OF_ONE: usize = 64 * 1024;
/// The body limit if the ID is in `Criteria::contains`. It is larger because a batch's callback lists all members in
/// its body.
const LONG_BODY_OF_ONE: usize = 1 << 20;

/// Returns the nodes that can be asked, including this one, and the number of members that cannot.
pub(crate) fn nodes_to_ask(local: &Local) -> (Vec<NodeId>, u64) {
    let able = local.nodes.query_recipients();
    let silent = local.nodes.members().without(able).len();
    (able.iter().chain([NodeIndex::MYSELF]).map(|node| local.nodes.id(node)).collect(), u64::from(silent))
}

/// Returns the index of the node `id`, which may be this one, if it can be asked.
pub(crate) fn responsive_index(local: &Local, id: &NodeId) -> Option<NodeIndex> {
    local.nodes.query_recipients().iter().chain([NodeIndex::MYSELF]).find(|node| local.nodes.id(*node) == *id)
}

/// Asks another node for a page.
pub(super) fn ask_node(
    local: &mut Local,
    node: NodeIndex,
    id: u64,
    request: &PageRequest,
    out: &mut Effects,
) {
    let message = if local.nodes.runs_last_release(node) {
        request.packed(id)
    } else {
        Message::AskPage { request_id: id, request: Box::new(request.clone()) }
    };
    local.nodes.send(node, Outgoing::Other(Box::new(message)), out);
}

/// Handles ASKPAGE. Answers once the spilled bodies that the page needs have been read; an unreadable body counts as
/// empty. If this node made the request, returns the answer instead of sending it.
pub(crate) fn answer_page(
    local: &mut Local,
    asked_by: NodeIndex,
    request_id: u64,
    request: &PageRequest,
    reads: &BodyReads,
    out: &mut Effects,
) -> Option<Answer> {
    let page = build_page(local, request, reads);
    let again = || Purpose::Page {
        asked_by: local.nodes.id(asked_by),
        request_id,
        request: Box::new(request.clone()),
    };
    if reads.fetch_missing(again, out) {
        return None;
    }
    if asked_by == NodeIndex::MYSELF {
        return Some(page);
    }
    let message = if local.nodes.runs_last_release(asked_by) {
        page.packed(request_id)
    } else {
        Message::Page { request_id, answer: Box::new(page) }
    };
    local.nodes.send(asked_by, Outgoing::Other(Box::new(message)), out);
    None
}

fn build_page(local: &mut Local, request: &PageRequest, reads: &BodyReads) -> Answer {
    match *request {
        PageRequest::Jobs { ref search, .. } | PageRequest::Outcomes { ref search, .. }
            if let Some(id) = search.criteria.job_id() =>
        {
            let body_limit = if search.criteria.contains.is_empty() { BODY_OF_ONE } else { LONG_BODY_OF_ONE };
            page_about_job(local, id, body_limit, reads)
        }
        PageRequest::Jobs { ref search, slot } => page_of_jobs(local, slot, search, reads),
        PageRequest::Outcomes { ref search, position } => page_of_outcomes(local, position, search, reads),
        PageRequest::States(ref ids) => page_of_states(&local.store, ids),
        PageRequest::Tallies { slot } => page_of_tallies(local, slot),
        PageRequest::Queues { slot } => page_of_queues(&local.store, slot),
        PageRequest::Failures { slot } => summaries::page_of_failures(local, slot),
        PageRequest::Activity { slot } => summaries::page_of_activity(&local.store, slot),
        PageRequest::Changes { slot, seconds } => summaries::page_of_changes(&mut local.store, slot, seconds),
        // The network layer sends the report ahead of this page.
        PageRequest::Report(_) => Answer::last(Page::Report(None)),
    }
}

/// Returns the queue slots of the page that begins at `first`, and where the next page begins.
pub(super) fn queue_slots(store: &Store, first: u64) -> (Range<usize>, Option<u64>) {
    let first = usize::try_from(first).unwrap_or(usize::MAX);
    let end = first.saturating_add(QUEUES).min(store.queues.slots());
    (first..end, (end < store.queues.slots()).then_some(end as u64))
}

/// Builds a page of the counters that queues maintain. Transfers between nodes are excluded, because the pages of all
/// nodes are added up.
fn page_of_queues(store: &Store, first: u64) -> Answer {
    let (slots, next) = queue_slots(store, first);
    let queues =
        slots.filter_map(|slot| store.queues.slot(slot)).map(|(id, queue)| own_figures(store, id, queue));
    Answer { page: Page::Queues(queues.collect()), next: next.map(|slot| PageRequest::Queues { slot }) }
}

pub(super) fn own_figures(store: &Store, id: QueueId, queue: &Queue) -> QueueFigures {
    let (jobs_in, jobs_out) = queue.throughput();
    // `page_of_tallies` has already counted the delayed and the retrying jobs.
    QueueFigures { jobs_in, jobs_out, delayed: 0, retrying: 0, ..global::statistics_of(store, id, queue) }
}

/// Builds a page of the counts that queues do not maintain: delayed jobs, retrying jobs, dead letters, and in-flight
/// jobs of queues that were retired for being idle.
fn page_of_tallies(local: &Local, cursor: u64) -> Answer {
    let mut tallies: BTreeMap<u32, QueueFigures> = BTreeMap::new();
    let mut dead: BTreeMap<&[u8], u64> = BTreeMap::new();
    let reachable = local.nodes.query_recipients();
    let next = local.store.jobs.scan(cursor, JOBS, |_, job| {
        let part = shown_part(&local.store, job, part_of(&local.store, job));
        let letter = dead_letter_source(local.store.jobs.extras(job));
        if (part.is_some() || letter.is_some())
            && reported_state(local, job, reachable).is_some()
            && !local.store.is_schedule_record(job)
        {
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
    let next = if next == 0 { PageRequest::Queues { slot: 0 } } else { PageRequest::Tallies { slot: next } };
    Answer { page: Page::Queues(tallies.chain(dead).collect()), next: Some(next) }
}

/// Builds a page with the job `id` in any state, even if this node holds only a replica.
fn page_about_job(local: &Local, id: JobId, body_limit: usize, reads: &BodyReads) -> Answer {
    let store = &local.store;
    let job = match (store.jobs.find(&id), store.outcomes.get(&id)) {
        (_, Some(outcome)) => Some(found_outcome(id, &outcome.extras)),
        (Some(index), None) if store.jobs[index].queue != QueueId::NONE => {
            let job = &store.jobs[index];
            let part = part_of(store, job);
            let body = reads.whole(job);
            let mut found = found(store, time_of(job, part, store.now), index, body, body_limit);
            found.job.nodes = job.holders().iter().map(|node| local.nodes.id(node)).collect();
            Some(found)
        }
        _ => None,
    };
    Answer::last(Page::Jobs(Matches { count: u64::from(job.is_some()), jobs: job.into_iter().collect() }))
}

/// Lists the state and queue of each job in `ids` that this node knows, without bodies and results. A dead letter
/// also has the line of its last failure, which decides its failure group.
fn page_of_states(store: &Store, ids: &[JobId]) -> Answer {
    let only = |extras: &Extras<'_>| {
        let kept = extras
            .iter()
            .filter(|(tag, _)| [ENDED, ENDED_AT, ENDED_IN, DEAD_LETTER, SUCCESSOR].contains(tag));
        let failure = extras.get(DEAD_LETTER).and_then(|_| LastFailure::of(extras));
        let line = failure.map(|last| failure::shortened(last.line));
        Extras::of(&kept.chain(line.as_deref().map(|line| (LAST_ERROR, line))).collect::<Vec<_>>())
    };
    let state_of = |id: JobId| {
        if let Some(outcome) = store.outcomes.get(&id) {
            return Some(found_outcome(id, &only(&outcome.extras)));
        }
        let job = &store.jobs[store.jobs.find(&id)?];
        let image = JobImage {
            state: shown_part(store, job, part_of(store, job)).map_or(job.state() as u8, |part| part as u8),
            queue: store.queues.name_of(job)?.to_vec().into(),
            extras: only(store.jobs.extras(job)),
            ..empty_image(id)
        };
        Some(FoundJob { at: job.ctime, size: 0, job: image })
    };
    let jobs = ids.iter().take(MAX_JOBS_PER_PAGE).copied().filter_map(state_of).collect();
    Answer::last(Page::Jobs(Matches { count: 0, jobs }))
}

/// Builds a page of the unfinished jobs that match the search.
fn page_of_jobs(local: &Local, cursor: u64, search: &Search, reads: &BodyReads) -> Answer {
    let matcher = JobMatcher::new(local, search, reads).for_dashboard();
    let slots = if search.criteria.is_empty() { JOBS } else { JOBS_READ };
    let mut matches = 0;
    let mut listed: Vec<(Place, JobIndex)> = Vec::new();
    let next = local.store.jobs.scan(cursor, slots, |index, job| {
        if let Some(time) = matcher.sort_time_if_match(local, job) {
            matches += 1;
            let priority = || local.store.jobs.extras(job).integer(PRIORITY).unwrap_or_default();
            let key =
                if search.mode == Mode::ByPriority { key_by_priority(priority(), time) } else { time.0 };
            let place = (key, job.id);
            if search.is_in_range(place) {
                listed.push((place, index));
            }
        }
        !matcher.is_exhausted()
    });
    keep_first(&mut listed, search);
    let next = match next {
        0 => matcher
            .states
            .admits_done()
            .then(|| PageRequest::Outcomes { search: search.clone(), position: 0 }),
        slot => Some(PageRequest::Jobs { search: search.clone(), slot }),
    };
    let jobs = listed.into_iter().map(|((at, _), index)| {
        let job = &local.store.jobs[index];
        // A callback's data follows its members, and may be beyond the head of a spilled body.
        let needs_whole = job.body().bytes().is_ok()
            || (after::members(local.store.jobs.extras(job), 0).len() > 0
                && reads.used_bytes() + job.body().len() <= MOST_READ);
        let body = if needs_whole { reads.whole(job) } else { reads.head(job) };
        found(&local.store, Ctime(at), index, body, SpilledBody::HEAD)
    });
    Answer { page: Page::Jobs(Matches { count: matches, jobs: jobs.collect() }), next }
}

/// Returns the sort key of a waiting job. Without a priority it is the creation time, as older nodes compute it for all
/// jobs. The keys of higher priorities lie before all such times, and those of lower ones after them.
fn key_by_priority(priority: i64, created: Ctime) -> u64 {
    // The creation time is kept in milliseconds, which fit in 44 bits.
    let key = |rank: u64| rank << 44 | created.millis().0 & ((1 << 44) - 1);
    match priority {
        0 => created.0,
        1.. => key((i16::MAX as u64).saturating_sub(priority.unsigned_abs())),
        _ => 1 << 62 | key(priority.unsigned_abs()),
    }
}

/// Builds a page of completion records. A record that names no queue is found only by a search of all queues.
fn page_of_outcomes(local: &Local, position: u64, search: &Search, reads: &BodyReads) -> Answer {
    let (store, matcher) = (&local.store, JobMatcher::new(local, search, reads));
    let mut listed = Vec::new();
    let (mut next, mut fingerprints) = (None, Vec::new());
    for (seen, (place, id, outcome)) in store.outcomes.from(position).enumerate() {
        if seen >= OUTCOMES || reads.used_bytes() >= MOST_READ || matcher.is_exhausted() {
            next = Some(PageRequest::Outcomes { search: search.clone(), position: place });
            break;
        }
        if !outcome.is_of_job()
            || search.queue.as_deref().is_some_and(|wanted| !ended_in(&outcome.extras, wanted))
            || !matcher.admits_outcome(id, &outcome.extras)
        {
            continue;
        }
        fingerprints.push(place);
        let place = (end_of(&outcome.extras).0, id);
        if search.is_in_range(place) {
            listed.push((place, &outcome.extras));
        }
    }
    keep_first(&mut listed, search);
    let jobs = listed.into_iter().map(|((_, id), extras)| found_outcome(id, extras));
    let matches = Matches { count: fingerprints.len() as u64, jobs: jobs.collect() };
    Answer { page: Page::Outcomes(matches, fingerprints), next }
}

/// Returns a job's state if this node is responsible for reporting it, so that each job is reported once. The owner is
/// responsible, or the first of the other holders while the owner is unreachable.
pub(super) fn reported_state(
    local: &Local,
    job: &Job,
    reachable: NodeSet,
) -> Option<(JobState, Option<ActiveJob>)> {
    let has_rc1_holders = !job.holders().intersection(local.nodes.rc1_members()).is_empty();
    let is_reported_here = match job.owner() {
        _ if job.phase == Phase::Ended => false,
        // On RC1 nodes, the first holder is responsible for a job in backoff.
        _ if job.is_held() && has_rc1_holders => acts_for_holders(local, job, reachable),
        Some(NodeIndex::MYSELF) => true,
        owner => {
            !job.is_at_most_once()
                && !owner.is_some_and(|owner| reachable.contains(owner))
                && acts_for_holders(local, job, reachable)
        }
    };
    let is_waiting =
        job.stage() == Stage::Waiting && job.has_announcing_owner() && job.phase == Phase::Standby;
    let state = (if is_waiting { JobState::Queued } else { job.state() }, part_of(&local.store, job));
    // An active job that is neither prepared, delayed, retrying nor with a worker is not reported.
    (is_reported_here && (state != (JobState::Active, None) || job.phase == Phase::Prepared)).then_some(state)
}

/// Returns whether an active job is delayed, retrying or with a worker, on this node or on its owner.
pub(super) fn part_of(store: &Store, job: &Job) -> Option<ActiveJob> {
    match job.stage() {
        _ if job.is_owned() || job.state() != JobState::Active => active_part(job),
        Stage::Leased => Some(ActiveJob::Working),
        _ if job.phase == Phase::AwaitingJobs => Some(ActiveJob::Delayed),
        Stage::Delayed | Stage::Prepared if !job.delay().is_zero() && job.requeue_at() > store.now => {
            Some(ActiveJob::Delayed)
        }
        _ => active_part(job),
    }
}

/// Returns the state in which the dashboard shows a job. A snoozed job has not failed, so it is shown as delayed. For
/// the option STATE of commands it is retrying, as in every release. A prepared job is shown as delayed too.
pub(super) fn shown_part(store: &Store, job: &Job, part: Option<ActiveJob>) -> Option<ActiveJob> {
    let is_snoozed = part == Some(ActiveJob::Retrying)
        && job.phase != Phase::HandingOff
        && attempts::is_snoozed(job.nacks().into(), store.jobs.extras(job));
    if is_snoozed || job.phase == Phase::Prepared { Some(ActiveJob::Delayed) } else { part }
}

/// Converts a job to a search result, with `at` as its sort time and up to `limit` bytes of `body`.
fn found(store: &Store, at: Ctime, index: JobIndex, body: &[u8], limit: usize) -> FoundJob<'static> {
    let job = &store.jobs[index];
    let part = shown_part(store, job, part_of(store, job));
    let mut extras = store.jobs.extras(job).to_static();
    extras.remove(RESULT);
    if body.len() > limit
        && let Some(data) = callback::data_of(&body[..body.len().min(LONG_BODY_OF_ONE)])
    {
        extras.set(CALLBACK_DATA, error_text::start_of(data, limit.min(BODY_OF_ONE)));
    }
    if let Some(since) = store.statistics.timing.start_of_lease(index) {
        extras.set(RUN_TIME, &store.now.since(since).0.to_le_bytes());
    }
    let first_members: Vec<JobId> = after::members(&extras, 0).take(after::MAX_SHOWN_MEMBERS).collect();
    after::set_members(&mut extras, &first_members);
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
        body: BodyArg::Owned(body[..body.len().min(limit)].to_vec()),
        extras,
        ..empty_image(job.id)
    };
    FoundJob { at, size: job.body().len() as u64, job: image }
}

/// Converts a completion record to a search result.
fn found_outcome(id: JobId, extras: &Extras<'_>) -> FoundJob<'static> {
    FoundJob { at: end_of(extras), size: 0, job: JobImage { extras: extras.to_static(), ..empty_image(id) } }
}

/// Whether a completion record is of this queue, or of one that `prefix*` selects.
fn ended_in(record: &Extras<'_>, wanted: &[u8]) -> bool {
    let Some(queue) = record.get(ENDED_IN) else { return false };
    wanted.strip_suffix(b"*").map_or(queue == wanted, |prefix| queue.starts_with(prefix))
}

/// Returns when a job ended, from the extras of its completion record.
fn end_of(extras: &Extras<'_>) -> Ctime {
    Ctime::at(UnixMillis(extras.number(ENDED_AT).unwrap_or_default()))
}

/// Returns a job image that is empty except for the ID.
fn empty_image(id: JobId) -> JobImage<'static> {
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

/// Returns the time by which a job is sorted: when its delay, backoff or lease ends, or else when it was created.
pub(super) fn time_of(job: &Job, part: Option<ActiveJob>, now: UnixMillis) -> Ctime {
    match part {
        Some(ActiveJob::Delayed) => Ctime::at(job.end_of_delay(now)),
        Some(ActiveJob::Retrying | ActiveJob::Working) if !job.requeue_at().is_never() => {
            Ctime::at(job.requeue_at())
        }
        // This is the order in which queues hold jobs.
        _ => job.ctime,
    }
}

/// Sorts the matches, and keeps only as many as the search asks for.
fn keep_first<T>(listed: &mut Vec<(Place, T)>, search: &Search) {
    let most = (search.most as usize).min(MAX_JOBS_PER_PAGE);
    let order =
        |(a, _): &(Place, T), (b, _): &(Place, T)| if search.latest_first { b.cmp(a) } else { a.cmp(b) };
    if listed.len() > most {
        listed.select_nth_unstable_by(most, order);
        listed.truncate(most);
    }
    listed.sort_unstable_by(order);
}
