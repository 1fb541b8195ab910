//! The list of jobs that a job waits for (ADDJOB … AFTER), as the job stores it in its extras.
//!
//! The jobs in the list are its members. The value of the extra is their IDs, 24 bytes each. Its tag is `AFTER` while
//! the job waits and `MEMBERS` afterwards, because version 0.7.0 takes every job with `AFTER` for a waiting one.

use super::extras::{AFTER, MEMBERS, REDRIVEN, SUCCESSOR};
use super::{Extras, JobId};

/// The maximum number of members of one job.
pub(crate) const MAX_MEMBERS: usize = 10_000;
/// How many members of a job the dashboard gets.
pub(crate) const MAX_SHOWN_MEMBERS: usize = 500;
/// How many redrives of a member a redriven job follows: all that [`JobId::later_ids`] covers.
const FOLLOWED_REDRIVES: usize = 3;

/// Returns a job's members, from the one at `first` on, whether or not it still waits for them.
pub(crate) fn members<'a>(extras: &'a Extras<'_>, first: usize) -> impl ExactSizeIterator<Item = JobId> + 'a {
    let ids = list(extras).unwrap_or_default().as_chunks().0;
    ids.get(first..).unwrap_or_default().iter().copied().map(JobId::from_bytes)
}

/// Returns the jobs that a waiting job waits for, from the one at `first` on. These are its members, and for a redriven
/// job also the jobs that redrives make of them, most of which never exist.
pub(crate) fn awaited<'a>(extras: &'a Extras<'_>, first: usize) -> impl Iterator<Item = JobId> + 'a {
    let per_member = awaited_per_member(extras);
    members(extras, first / per_member)
        .flat_map(|member| awaited_for(extras, member))
        .skip(first % per_member)
}

/// Returns the jobs that a waiting job waits for because of one member or successor.
pub(crate) fn awaited_for(extras: &Extras<'_>, member: JobId) -> impl Iterator<Item = JobId> + use<> {
    // Every second ID is that of a dead letter.
    [member].into_iter().chain(member.later_ids()).step_by(2).take(awaited_per_member(extras))
}

fn awaited_per_member(extras: &Extras<'_>) -> usize {
    if is_redriven(extras) { 1 + FOLLOWED_REDRIVES } else { 1 }
}

/// Returns the job that continues the work of an ended job, from that job's outcome.
pub(crate) fn successor_in(outcome: &Extras<'_>) -> Option<JobId> {
    JobId::parse(outcome.get(SUCCESSOR)?).ok()
}

/// Returns the encoded members of a job that was added with AFTER.
pub(crate) fn list<'a>(extras: &'a Extras<'_>) -> Option<&'a [u8]> {
    extras.get(AFTER).or_else(|| extras.get(MEMBERS))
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

/// Removes the members for which `keep` returns false.
pub(crate) fn retain_members(extras: &mut Extras<'_>, keep: impl FnMut(&JobId) -> bool) {
    let kept: Vec<JobId> = members(extras, 0).filter(keep).collect();
    if kept.len() < members(extras, 0).len() {
        set_members(extras, &kept);
    }
}

/// Whether a job with these extras still waits for other jobs.
#[inline(always)]
pub(crate) fn is_awaiting(extras: &Extras<'_>) -> bool {
    !extras.is_empty() && extras.get(AFTER).is_some()
}
