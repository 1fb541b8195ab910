//! A job's *fate*: what one node knows about whether and how it has ended. Its content is a list of extras.
//!
//! | The job | The extras |
//! | --- | --- |
//! | has an outcome | that outcome |
//! | has ended without one | only `ENDED`; `TOMBSTONE` too if even its record is gone |
//! | is unfinished | `CREATED_AT`, its queue as `ENDED_IN`, `REDRIVEN`, `HAS_MEMBERS` and its place in a group. A dead letter names its source's queue. |
//! | must be asked about again | none |
//!
//! A request for the job's members adds `MEMBERS`.

use std::borrow::Cow;

use crate::engine::replication::ends::outcome::for_other_nodes;
use crate::engine::store::derived::dead_letter_source;
use crate::engine::store::{Job, Store};
use crate::types::extras::{
    BARRIER, CREATED_AT, ENDED, ENDED_AT, ENDED_IN, GROUP, HAS_MEMBERS, MAX_ENDED_IN, PLACE, REDRIVEN,
    RESULT_DROPPED, Tag,
};
use crate::types::{EndReason, Extras, JobId, after, callback};

/// Marks an end of which only a tombstone is left.
const TOMBSTONE: Tag = Tag(1000);

/// What has become of a job, according to all nodes.
#[derive(Clone, Debug)]
pub(crate) enum Fate {
    /// Other nodes have yet to answer.
    Pending,
    Open(Extras<'static>),
    Ended(Extras<'static>),
    /// No node knows the job.
    Unknown,
}

impl Fate {
    pub(super) fn of(extras: Extras<'static>) -> Fate {
        if extras.get(ENDED).is_some() { Fate::Ended(extras) } else { Fate::Open(extras) }
    }
}

pub(crate) fn end_reason(fate: &Extras<'_>) -> Option<EndReason> {
    EndReason::from_name(fate.get(ENDED)?)
}

/// Whether the end comes from an outcome, and so is known with its result and its successor.
pub(crate) fn is_outcome(fate: &Extras<'_>) -> bool {
    fate.get(ENDED_AT).is_some()
}

pub(crate) fn is_tombstone(fate: &Extras<'_>) -> bool {
    fate.get(TOMBSTONE).is_some()
}

/// Returns a key by which the better of two reports of an end is the greater. Any other end beats `dead`, because a worker can
/// still complete a dead-lettered job.
pub(super) fn rank(end: &Extras<'_>) -> impl Ord + use<> {
    (end_reason(end) != Some(EndReason::Dead), is_whole(end), is_outcome(end), !is_tombstone(end))
}

/// Whether no other node can have more of the job's outcome.
pub(super) fn is_whole(end: &Extras<'_>) -> bool {
    is_outcome(end) && end.get(RESULT_DROPPED).is_none()
}

/// Returns the fate of a job whose outcome or replica this node has.
pub(super) fn certain_fate(store: &Store, id: &JobId) -> Option<Extras<'static>> {
    match store.outcomes.get(id).filter(|outcome| outcome.is_of_job()) {
        Some(outcome) => Some(for_other_nodes(&outcome.extras)),
        None => store.jobs.find_live(id).map(|index| open_fate(store, &store.jobs[index])),
    }
}

/// Returns the end of a job that has left no outcome here, if this node remembers it.
pub(super) fn remembered_end(store: &Store, id: &JobId) -> Option<Extras<'static>> {
    if let Some(index) = store.jobs.find(id) {
        return store.jobs.implied_outcome(index);
    }
    // DELJOB leaves the replicas of other nodes.
    let why = store.tombstones.removed.reason(id, store.now).filter(|why| *why != EndReason::Deleted)?;
    Some(Extras::of(&[(ENDED, why.word().as_bytes()), (TOMBSTONE, b"")]))
}

fn open_fate(store: &Store, job: &Job) -> Extras<'static> {
    let extras = store.jobs.extras(job);
    let queue =
        dead_letter_source(extras).or(store.queues.name_of(job)).filter(|name| name.len() <= MAX_ENDED_IN);
    let (created_at, is_waiting) = (job.ctime.millis().0.to_le_bytes(), [after::is_awaiting(extras).into()]);
    let mut fields = vec![(CREATED_AT, &created_at[..])];
    fields.extend(queue.map(|queue| (ENDED_IN, queue)));
    fields.extend(extras.iter().filter(|(tag, _)| [REDRIVEN, GROUP, PLACE, BARRIER].contains(tag)));
    fields.extend(after::is_callback(extras).then_some((HAS_MEMBERS, &is_waiting[..])));
    Extras::of(&fields)
}

/// Returns the encoded members of a job, if this node has them.
pub(super) fn known_members<'a>(store: &'a Store, id: &JobId) -> Option<Cow<'a, [u8]>> {
    let Some(index) = store.jobs.find_live(id) else {
        return after::list(&store.outcomes.get(id)?.extras).map(Cow::from);
    };
    // A package before 0.14.0 may have named the members only in the callback's body.
    let in_body = || {
        let members =
            callback::members_of(store.jobs[index].body().bytes().ok()?).take(after::MAX_MEMBERS + 1);
        let list = Vec::from_iter(members.flat_map(|(_, id)| *id.bytes()));
        (1..=after::MAX_MEMBERS).contains(&(list.len() / size_of::<JobId>())).then_some(list.into())
    };
    after::list(store.jobs.extras_at(index)).map(Cow::from).or_else(in_body)
}
