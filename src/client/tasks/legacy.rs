//! Reads the signs that jobs of releases before 0.14.0 have instead of a marker, and checks the batches of their
//! callbacks. `docs/reference/task-format.md` lists the signs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::Job;
use super::adding::RESEND_PREFIX;
use super::callbacks::Member;
use super::error::is_outage;
use super::lookup::{self, Latest, Standing};
use super::options::Declared;
use crate::client::error::unless_denied;
use crate::client::global::is_unanswered;
use crate::client::{Client, End, Error, Failure, Fields, Reply};

/// Follows the body of a callback whose worker must check that all members have succeeded.
pub(super) const ONLY_IF_SUCCEEDED: &str = " only-if-succeeded";
/// How many members one WAITJOB names.
const CHUNK: usize = 500;
const SHORT_WAIT: Duration = Duration::from_millis(50);
/// Long enough for a cluster to find that no node knows a job.
const LONG_WAIT: Duration = Duration::from_secs(2);
/// The pause between two checks of a batch grows by this step, up to the limit.
const PAUSE_STEP: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// In seconds, the TTLs above the default of 0.12.0. SHOW gives a job without a TTL more.
const LONG_TTL: Range<i64> = 86_401..1 << 30;
/// Follows the name of an unset field. No JSON string has a bare tab.
const AFTER_UNSET_NAME: &str = "\" \t :";

/// Whether a job without the marker is clearly a task's. A plain job would be kept from running by mistake.
pub(super) fn is_task(shown: &Fields, declared: &Declared) -> bool {
    let has_any = |fields: &[&str]| fields.iter().any(|field| shown.get(field).is_some());
    // The server gives a declared `keep` to plain jobs too.
    let may_be_own_keep = declared.keep.is_none() || has_any(&["default-max-deliveries", "default-backoff"]);
    let weak_signs = [
        has_any(&["max-deliveries", "default-max-deliveries", "backoff"]),
        has_any(&["keep"]) && may_be_own_keep,
        has_long_ttl(shown),
    ];
    shown.text("key").is_some_and(|key| key.starts_with(RESEND_PREFIX))
        || has_two_spaces(shown)
        || weak_signs.into_iter().filter(|sign| *sign).count() > 1
}

/// Whether a job without the marker or a key has any sign of a task.
pub(super) fn may_be_task(shown: &Fields) -> bool {
    let limit = shown.get("max-deliveries").or(shown.get("default-max-deliveries"));
    limit.is_some() || has_long_ttl(shown) || has_two_spaces(shown)
}

fn has_long_ttl(shown: &Fields) -> bool {
    shown.number("ttl").is_some_and(|ttl| LONG_TTL.contains(&ttl))
}

fn has_two_spaces(shown: &Fields) -> bool {
    shown.get("body").and_then(Reply::bytes).is_some_and(|body| body.ends_with(b"  "))
}

/// Returns the names of the fields that white space marks as unset.
pub(super) fn unset_fields(json: &str) -> impl Iterator<Item = String> {
    json.match_indices(AFTER_UNSET_NAME)
        .filter_map(|(end, _)| serde_json::from_str(&json[json[..end].rfind('"')?..=end]).ok())
}

/// Whether the body only marks the end of a group in its queue. Such a job runs no function.
pub(super) fn is_barrier(body: &[u8]) -> bool {
    let is_flag = |fields| fields == BTreeMap::from([("$barrier", true)]);
    body.contains(&b'$') && serde_json::from_slice::<BTreeMap<&str, bool>>(body).is_ok_and(is_flag)
}

/// Whether the job is a callback for whose members the server may not have waited, or not judged them.
pub(super) fn has_unchecked_batch(job: &Job) -> bool {
    !job.0.batch.members.is_empty() && (job.0.task_format == 0 || job.0.batch.only_if_succeeded)
}

/// Returns how to give such a callback back, unless it may run now.
pub(super) fn check_batch(client: &mut Client, job: &Job) -> Result<(), Failure> {
    let why = match unsuccessful_members(client, job) {
        Ok(Some(members)) => return require_success(job, &members),
        Ok(None) => "the callback waits for its batch".to_owned(),
        Err(error) if is_outage(&error) || is_unanswered(&error) => {
            format!("the callback cannot check its batch: {error}")
        }
        Err(error) => return Err(Failure::from(error)),
    };
    let pause = PAUSE_STEP.saturating_mul(u32::try_from(job.0.number).unwrap_or(u32::MAX));
    Err(Failure::from(why).snooze(pause.min(PAUSE_MAX)))
}

/// By their positions, the members that have not succeeded. Each has the reason of its end, if that is known.
type Unsuccessful = BTreeMap<usize, Option<String>>;

/// Names the first member that has failed, or else the first whose outcome is not known.
fn require_success(job: &Job, members: &Unsuccessful) -> Result<(), Failure> {
    let first = members.iter().min_by_key(|(_, reason)| reason.is_none());
    let Some((at, reason)) = first.filter(|_| job.0.batch.only_if_succeeded) else { return Ok(()) };
    let Member { queue, id } = &job.0.batch.members[*at];
    let why = match reason {
        Some(reason) => format!("the member {id} of {queue} has not succeeded: {reason}"),
        None => {
            format!("the outcome of the member {id} of {queue} is not known; its keep time may have passed")
        }
    };
    Err(Failure::from(format!("{why}. A callback that must run anyway needs enqueue_after_end")).for_good())
}

/// Follows each member through its redrives and successors. Returns `None` if the callback has to wait.
fn unsuccessful_members(client: &mut Client, job: &Job) -> Result<Option<Unsuccessful>, Error> {
    let (needs_success, mut found) = (job.0.batch.only_if_succeeded, Unsuccessful::new());
    let own = unless_denied(lookup::find(client, &job.id()).map(|own| own.shown))?;
    let redriven_at = own.filter(|own| own.get("redriven").is_some()).and_then(|own| own.number("ctime"));
    let mut pending = Vec::from_iter(job.0.batch.members.iter().map(|member| member.id).enumerate());
    while !pending.is_empty() {
        // The last members are the most likely to be unfinished.
        let (places, ids): (Vec<_>, Vec<_>) = pending.drain(pending.len().saturating_sub(CHUNK)..).unzip();
        let mut ends = client.wait_for_successors(&ids, SHORT_WAIT)?;
        if let Some(open) = ends.iter().rposition(|(end, _)| *end == End::Open) {
            if lookup::find(client, &ids[open]).is_ok_and(|found| found.is_open()) {
                return Ok(None);
            }
            ends = client.wait_for_successors(&ids, LONG_WAIT)?;
        }
        for ((at, id), (end, successor)) in places.into_iter().zip(ids).zip(ends) {
            let reason = match end {
                End::Open => return Ok(None),
                End::Done { reason, .. } if matches!(&*reason, "acknowledged" | "distributed") => {
                    pending.extend(successor.filter(|next| *next != job.id()).map(|next| (at, next)));
                    continue;
                }
                _ if !needs_success && redriven_at.is_none() => continue,
                End::Done { reason, .. } => Some(reason),
                End::Unknown => None,
            };
            let Latest { id: latest, standing } = lookup::latest(client, &id)?;
            match standing {
                Standing::Unfinished => return Ok(None),
                // The redrive of this member is still to come.
                Standing::DeadLetter(letter) if needs_success && letter.number("ctime") < redriven_at => {
                    return Ok(None);
                }
                Standing::DeadLetter(_) => _ = found.insert(at, Some("dead".to_owned())),
                Standing::Ended(_) if latest != id => pending.push((at, latest)),
                Standing::Ended(_) | Standing::Unknown => _ = found.insert(at, reason),
            }
        }
    }
    Ok(Some(found))
}
