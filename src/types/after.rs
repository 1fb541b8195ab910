//! The list of jobs that a job waits for (ADDJOB … AFTER), as the job stores it in its extras.
//!
//! The jobs in the list are its members. The value of the extra is their IDs, 24 bytes each. Its tag is `AFTER` while
//! the job waits and `MEMBERS` afterwards, because version 0.7.0 takes every job with `AFTER` for a waiting one.

use super::extras::{AFTER, FOLLOWS, HAS_MEMBERS, MEMBERS, REDRIVEN, SUCCESSOR};
use super::{Extras, JobId};

/// The maximum number of members of one job.
pub(crate) const MAX_MEMBERS: usize = 100_000;
/// How many members of a job the dashboard gets.
pub(crate) const MAX_SHOWN_MEMBERS: usize = 500;

/// Returns a job's members, from the one at `first` on, whether or not it still waits for them.
pub(crate) fn members<'a>(extras: &'a Extras<'_>, first: usize) -> impl ExactSizeIterator<Item = JobId> + 'a {
    let ids = list(extras).unwrap_or_default().as_chunks().0;
    ids.get(first..).unwrap_or_default().iter().copied().map(JobId::from_bytes)
}

/// Returns the job that continues the work of an ended job, from that job's outcome.
pub(crate) fn successor_in(outcome: &Extras<'_>) -> Option<JobId> {
    JobId::parse(outcome.get(SUCCESSOR)?).ok()
}

/// Returns the encoded members of a job that was added with AFTER.
pub(crate) fn list<'a>(extras: &'a Extras<'_>) -> Option<&'a [u8]> {
    extras.get(AFTER).or_else(|| extras.get(MEMBERS))
}

/// Whether the job is the callback of a batch. A job with REPLACE waits for the key's running job as if by AFTER, but no client has
/// made that its member.
pub(crate) fn is_callback(extras: &Extras<'_>) -> bool {
    (list(extras).is_some() || extras.get(HAS_MEMBERS).is_some()) && extras.get(FOLLOWS).is_none()
}

/// Whether a redrive has made the job.
pub(crate) fn is_redriven(extras: &Extras<'_>) -> bool {
    extras.get(REDRIVEN).is_some()
}

/// Replaces a job's members. A job without members gets no extra, and so does not wait.
pub(crate) fn set_members(extras: &mut Extras<'_>, members: &[JobId]) {
    let tag = if extras.get(MEMBERS).is_some() { MEMBERS } else { AFTER };
    if members.is_empty() {
        return extras.remove(tag);
    }
    extras.set(tag, &members.iter().flat_map(|id| *id.bytes()).collect::<Vec<u8>>());
}

/// Marks a job as no longer waiting, and keeps its members.
pub(crate) fn end_wait(extras: &mut Extras<'_>) {
    if let Some(list) = extras.get(AFTER) {
        *extras = extras.without(AFTER).with(MEMBERS, list);
    }
}

/// Makes a job that has members wait for them again.
pub(crate) fn wait_again(extras: &mut Extras<'_>) {
    if let Some(list) = extras.get(MEMBERS) {
        *extras = extras.without(MEMBERS).with(AFTER, list);
    }
}

/// Replaces each member by what `replace` returns for it, if anything.
pub(crate) fn replace_members(extras: &mut Extras<'_>, replace: impl FnMut(JobId) -> Option<JobId>) {
    let new: Vec<JobId> = members(extras, 0).filter_map(replace).collect();
    if !members(extras, 0).eq(new.iter().copied()) {
        set_members(extras, &new);
    }
}

/// Whether a callback with the members `known` would not wait for all of `wanted`. An empty list stands for one that is lost.
pub(crate) fn lacks_any(known: &[JobId], wanted: &[JobId]) -> bool {
    if known.is_empty() || known == wanted {
        return false;
    }
    let mut sorted = known.to_vec();
    sorted.sort_unstable();
    wanted.iter().any(|id| sorted.binary_search(id).is_err())
}

/// Whether a job with these extras still waits for other jobs.
#[inline(always)]
pub(crate) fn is_awaiting(extras: &Extras<'_>) -> bool {
    !extras.is_empty() && extras.get(AFTER).is_some()
}
