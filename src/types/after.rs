//! The list of jobs that a job waits for (ADDJOB … AFTER), as the job stores it in its extras.
//!
//! The jobs in the list are its *members*. The value of the extra is their IDs, 24 bytes each.

use super::extras::AFTER;
use super::{Extras, JobId};

/// The maximum number of members of one job.
pub(crate) const MAX_MEMBERS: usize = 10_000;
/// How many members of a job the dashboard gets.
pub(crate) const MAX_SHOWN_MEMBERS: usize = 500;

/// Returns a job's members, from the one at `first` on.
pub(crate) fn members<'a>(extras: &'a Extras<'_>, first: usize) -> impl ExactSizeIterator<Item = JobId> + 'a {
    let ids = extras.get(AFTER).unwrap_or_default().as_chunks().0;
    ids.get(first..).unwrap_or_default().iter().copied().map(JobId::from_bytes)
}

/// Replaces a job's members. A job without members gets no extra, and so does not wait.
pub(crate) fn set_members(extras: &mut Extras<'_>, members: &[JobId]) {
    if members.is_empty() {
        return extras.remove(AFTER);
    }
    extras.set(AFTER, &members.iter().flat_map(|id| *id.bytes()).collect::<Vec<u8>>());
}

/// Removes the members for which `keep` returns false.
pub(crate) fn retain_members(extras: &mut Extras<'_>, keep: impl FnMut(&JobId) -> bool) {
    let kept: Vec<JobId> = members(extras, 0).filter(keep).collect();
    if kept.len() < members(extras, 0).len() {
        set_members(extras, &kept);
    }
}

/// Whether a job with these extras waits for other jobs.
#[inline(always)]
pub(crate) fn has_members(extras: &Extras<'_>) -> bool {
    !extras.is_empty() && extras.get(AFTER).is_some()
}
