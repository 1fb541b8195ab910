//! Callbacks, which run when a batch of other jobs has ended: their bodies, and the check before each attempt.
//!
//! A callback's body lists the members of its batch. The server has usually held the callback until they have ended
//! (`after.rs`). Otherwise its worker snoozes it. These bodies are reserved, as in the Python and Node.js packages:
//!
//! | Body | Meaning |
//! | --- | --- |
//! | `{"$after":[[queue,id],…],"$body":data}` | a callback |
//! | the same, followed by ` only-if-succeeded` | a callback that fails unless all members have succeeded |
//! | `{"$barrier":true}` | a barrier of an earlier release (`legacy.rs`) |

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde_json::value::RawValue;

use super::after::HELD_BY_SERVER;
use super::error::is_outage;
use super::{Job, legacy, lookup, redrives};
use crate::client::global::is_unanswered;
use crate::client::{Client, End, Error, Failure, JobId};

/// With this suffix the body is no JSON, so a worker that lacks the option fails instead of running the callback.
const ONLY_IF_SUCCEEDED: &str = " only-if-succeeded";
/// How many members one WAITJOB names.
const CHUNK: usize = 500;
const SHORT_WAIT: Duration = Duration::from_millis(50);
/// Long enough for a cluster to find that no node knows a job.
const LONG_WAIT: Duration = Duration::from_secs(2);
/// The pause between two checks grows by this step, up to the limit.
const PAUSE_STEP: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A job of a batch.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) queue: String,
    pub(super) id: JobId,
}

/// What a callback waits for. Any other job has no members.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) members: Vec<Member>,
    pub(super) only_if_succeeded: bool,
}

/// The content of a job's body.
pub(super) struct Content {
    /// The task's data as JSON, or `None` for a barrier.
    pub(super) data: Option<Vec<u8>>,
    pub(super) batch: Batch,
}

/// Why each member has ended. One that no node remembers has no entry.
pub(super) type Reasons = HashMap<JobId, String>;

/// Returns the body of a job that has this data, and waits for this batch.
pub(super) fn wrap(json: String, batch: &Batch) -> String {
    // Data that might have a reserved shape is wrapped too, so that it arrives as data.
    let has_reserved_name = ["\"$after\"", "\"$barrier\""].iter().any(|name| json.contains(name));
    if batch.members.is_empty() && !has_reserved_name {
        return json;
    }
    let members = batch.members.iter().map(|member| serde_json::json!([member.queue, member.id.to_string()]));
    let suffix = if batch.only_if_succeeded { ONLY_IF_SUCCEEDED } else { "" };
    format!(r#"{{"$after":{},"$body":{json}}}{suffix}"#, serde_json::Value::from_iter(members))
}

pub(super) fn unwrap(body: Vec<u8>) -> Content {
    if legacy::is_barrier(&body) {
        return Content { data: None, batch: Batch::default() };
    }
    let reserved = body.contains(&b'$').then(|| parse_reserved(&body)).flatten();
    reserved.unwrap_or(Content { data: Some(body), batch: Batch::default() })
}

fn parse_reserved(body: &[u8]) -> Option<Content> {
    let stripped = body.strip_suffix(ONLY_IF_SUCCEEDED.as_bytes());
    let only_if_succeeded = stripped.is_some();
    let fields: BTreeMap<&str, &RawValue> = serde_json::from_slice(stripped.unwrap_or(body)).ok()?;
    let [("$after", members), ("$body", data)] = Vec::from_iter(fields)[..] else { return None };
    let members: Vec<(String, String)> = serde_json::from_str(members.get()).ok()?;
    let member =
        |(queue, id): (String, String)| Some(Member { queue, id: JobId::parse(id.as_bytes()).ok()? });
    let members = members.into_iter().map(member).collect::<Option<_>>()?;
    Some(Content { data: Some(data.get().into()), batch: Batch { members, only_if_succeeded } })
}

/// Returns how to give a callback back, unless it may run now.
pub(super) fn check(client: &mut Client, job: &Job) -> Result<(), Failure> {
    let mut reasons = Reasons::new();
    let why = match members_if_ended(client, job, &mut reasons) {
        Ok(Some(members)) => {
            let members = job.0.latest_members.get_or_init(|| members);
            return if job.0.batch.only_if_succeeded { check_success(members, &reasons) } else { Ok(()) };
        }
        Ok(None) => "the callback waits for its batch".to_owned(),
        Err(error) if is_outage(&error) || is_unanswered(&error) => {
            format!("the callback cannot check its batch: {error}")
        }
        Err(error) => return Err(Failure::from(error)),
    };
    let pause = PAUSE_STEP.saturating_mul(u32::try_from(job.0.number).unwrap_or(u32::MAX));
    Err(Failure::from(why).snooze(pause.min(PAUSE_MAX)))
}

pub(super) fn is_success(reason: &str) -> bool {
    ["acknowledged", "distributed"].contains(&reason)
}

/// Names the first member that has failed, or else the first whose outcome is not known.
fn check_success(members: &[Member], reasons: &Reasons) -> Result<(), Failure> {
    let failed = members.iter().find_map(|Member { queue, id }| {
        let reason = reasons.get(id).filter(|reason| !is_success(reason))?;
        Some(format!("the member {id} of {queue} has not succeeded: {reason}"))
    });
    let unknown = || {
        let Member { queue, id } = members.iter().find(|member| !reasons.contains_key(&member.id))?;
        Some(format!("the outcome of the member {id} of {queue} is not known; its keep time may have passed"))
    };
    let Some(why) = failed.or_else(unknown) else { return Ok(()) };
    Err(Failure::from(format!("{why}. A callback that must run anyway needs enqueue_after_end")).for_good())
}

/// Returns the latest job of each member, or `None` while one is unfinished. One that no node remembers has ended. Each
/// gets the reason of its last successor in `reasons`.
fn members_if_ended(
    client: &mut Client,
    job: &Job,
    reasons: &mut Reasons,
) -> Result<Option<Vec<Member>>, Error> {
    let (mut ends, mut members) = (Ends::default(), job.0.batch.members.clone());
    // The position of a member, and the job that stands for it. The next generation has the successors of these jobs.
    let mut generation = Vec::from_iter(members.iter().map(|member| member.id).enumerate());
    let mut is_first = true;
    while !generation.is_empty() {
        let ids = Vec::from_iter(generation.iter().map(|(_, id)| *id));
        let Some(latest) = latest_jobs(client, job, ids, &mut ends)? else { return Ok(None) };
        for ((at, id), last) in std::mem::take(&mut generation).into_iter().zip(latest) {
            if is_first {
                members[at].id = last;
            }
            let reason = ends.reasons.get(&last);
            reasons.remove(&members[at].id);
            reasons.extend(reason.map(|reason| (members[at].id, reason.clone())));
            // Whether a redriven job has a successor is yet to be asked.
            let redriven = reason.is_some_and(|reason| is_success(reason)).then_some(last);
            let next = if last == id { ends.successors.get(&id).copied() } else { redriven };
            generation.extend(next.filter(|next| *next != job.0.id).map(|next| (at, next)));
        }
        is_first = false;
    }
    Ok(Some(members))
}

/// What is known of the jobs that a callback waits for.
#[derive(Default)]
struct Ends {
    reasons: Reasons,
    successors: HashMap<JobId, JobId>,
}

/// Returns the latest job that redrives have made of each job, or `None` if the callback has to wait.
fn latest_jobs(
    client: &mut Client,
    job: &Job,
    ids: Vec<JobId>,
    ends: &mut Ends,
) -> Result<Option<Vec<JobId>>, Error> {
    // When the server releases a callback, the end of the last member may still be on its way to this node.
    let was_just_released = job.0.number == 1 && job.attribute(HELD_BY_SERVER.0).is_some();
    // The last members are the most likely to be unfinished.
    for chunk in ids.rchunks(CHUNK) {
        let open = still_open(client, chunk, SHORT_WAIT, ends)?;
        let Some(last) = open.last() else { continue };
        let is_shown_unfinished =
            !was_just_released && lookup::find(client, last).is_ok_and(|found| found.is_open());
        if is_shown_unfinished || !still_open(client, &open, LONG_WAIT, ends)?.is_empty() {
            return Ok(None);
        }
    }
    redrives::follow(client, job, ids, &mut ends.reasons)
}

/// Records in `ends` how these jobs have ended, and returns the others.
fn still_open(
    client: &mut Client,
    ids: &[JobId],
    timeout: Duration,
    ends: &mut Ends,
) -> Result<Vec<JobId>, Error> {
    let mut open = Vec::new();
    for ((end, successor), &id) in client.wait_for_successors(ids, timeout)?.into_iter().zip(ids) {
        ends.successors.extend(successor.map(|successor| (id, successor)));
        match end {
            End::Open => open.push(id),
            End::Done { reason, .. } => _ = ends.reasons.insert(id, reason),
            End::Unknown => {}
        }
    }
    Ok(open)
}
