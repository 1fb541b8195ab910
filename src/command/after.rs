//! Parses the option `AFTER count id …` of ADDJOB, which makes a job wait for other jobs, its members.

use super::arguments;
use super::error::CommandError;
use crate::types::after::{self, MAX_MEMBERS};
use crate::types::extras::IF_SUCCEEDED;
use crate::types::{Args, Extras, JobId};

/// The maximum number of members of all jobs of one ADDJOBS. Each job stores the whole list.
const MAX_MEMBERS_PER_BATCH: usize = 100_000;

const WRONG_COUNT: CommandError =
    CommandError::After("ERR AFTER takes a count, followed by that many job IDs");
const TOO_MANY: CommandError = CommandError::After(
    "ERR AFTER takes at most 100000 job IDs; split them among several jobs, and wait for those",
);
const TOO_MANY_IN_BATCH: CommandError = CommandError::After(
    "ERR The bodies of one ADDJOBS times its AFTER count may be at most 100000; send fewer bodies at once",
);
const NO_AFTER: CommandError = CommandError::After("ERR IFSUCCEEDED needs AFTER");

/// Adds the members of one AFTER option to a job's extras. `at` is the index of the count. Returns the index of the
/// argument after the last ID.
pub(super) fn add_members(
    extras: &mut Extras<'_>,
    args: &Args<'_>,
    at: usize,
) -> Result<usize, CommandError> {
    let count = count_at(args, at).ok_or(WRONG_COUNT)?;
    let mut members: Vec<JobId> = after::members(extras, 0).collect();
    if count > MAX_MEMBERS - members.len() {
        return Err(TOO_MANY);
    }
    let ids = at + 1..at + 1 + count;
    for at in ids.clone() {
        // An ID that no job can have names an unknown job.
        members
            .push(arguments::job_id(args.get(at).ok_or(WRONG_COUNT)?)?.unwrap_or(JobId::from_bytes([0; 24])));
    }
    after::set_members(extras, &members);
    Ok(ids.end)
}

/// Whether the arguments from `at` on are a count and a job ID. Only then is the word AFTER before them the option
/// where it could also be the name of an attribute, as it was in earlier releases.
pub(super) fn begins_members(args: &Args<'_>, at: usize) -> bool {
    count_at(args, at).is_some() && args.get(at + 1).is_some_and(JobId::is_well_shaped)
}

fn count_at(args: &Args<'_>, at: usize) -> Option<usize> {
    let text = args.get(at).filter(|text| !text.is_empty())?;
    usize::try_from(arguments::integer(text).ok()?).ok()
}

/// Refuses IFSUCCEEDED without AFTER, and too many members for a batch of `jobs`.
pub(super) fn check_after(args: &Args<'_>, extras: &Extras<'_>, jobs: usize) -> Result<(), CommandError> {
    // `AFTER 0` leaves no extra.
    let has_word = || (0..args.len()).any(|at| args.at(at).eq_ignore_ascii_case(b"AFTER"));
    if !after::is_awaiting(extras) {
        if extras.get(IF_SUCCEEDED).is_some() && !has_word() { Err(NO_AFTER) } else { Ok(()) }
    } else if jobs * after::members(extras, 0).len() > MAX_MEMBERS_PER_BATCH {
        Err(TOO_MANY_IN_BATCH)
    } else {
        Ok(())
    }
}
