//! Callbacks, which run when a batch of other jobs has ended. Only this file knows how they wait.
//!
//! A callback's body lists its batch, and its worker snoozes it until those jobs have ended. Two shapes of a body are
//! therefore reserved, as in the Python and Node.js packages:
//!
//! | Body | Meaning |
//! | --- | --- |
//! | `{"$after": [[queue, id], …], "$body": data}` | a callback |
//! | `{"$barrier": true}` | marks the end of a group in its queue, and runs no function |

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::value::RawValue;

use super::error::is_outage;
use super::status;
use crate::client::{Client, End, Error, Failure, JobId};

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

/// The content of a job's body.
pub(super) struct Content {
    /// The task's data as JSON, or `None` for a barrier.
    pub(super) data: Option<Vec<u8>>,
    pub(super) batch: Vec<Member>,
}

/// Returns the body of a job that has this data, and waits for this batch.
pub(super) fn wrap(json: String, batch: &[Member]) -> String {
    // Data that might have a reserved shape is wrapped too, so that it arrives as data.
    let has_reserved_name = ["\"$after\"", "\"$barrier\""].iter().any(|name| json.contains(name));
    if batch.is_empty() && !has_reserved_name {
        return json;
    }
    let members = batch.iter().map(|member| serde_json::json!([member.queue, member.id.to_string()]));
    format!(r#"{{"$after":{},"$body":{json}}}"#, serde_json::Value::from_iter(members))
}

pub(super) fn unwrap(body: Vec<u8>) -> Content {
    let reserved = body.contains(&b'$').then(|| parse_reserved(&body)).flatten();
    reserved.unwrap_or(Content { data: Some(body), batch: Vec::new() })
}

fn parse_reserved(body: &[u8]) -> Option<Content> {
    let fields: BTreeMap<&str, &RawValue> = serde_json::from_slice(body).ok()?;
    match Vec::from_iter(fields)[..] {
        [("$barrier", flag)] if flag.get() == "true" => Some(Content { data: None, batch: Vec::new() }),
        [("$after", members), ("$body", data)] => {
            let members: Vec<(String, String)> = serde_json::from_str(members.get()).ok()?;
            let member =
                |(queue, id): (String, String)| Some(Member { queue, id: JobId::parse(id.as_bytes()).ok()? });
            let batch = members.into_iter().map(member).collect::<Option<_>>()?;
            Some(Content { data: Some(data.get().into()), batch })
        }
        _ => None,
    }
}

/// Returns how to give the callback back, unless its whole batch has ended. `delivery` counts from 1.
pub(super) fn postponement(client: &mut Client, batch: &[Member], delivery: u64) -> Option<Failure> {
    let why = match has_ended(client, batch) {
        Ok(true) => return None,
        Ok(false) => "the callback waits for its batch".to_owned(),
        Err(error) if is_outage(&error) => format!("the callback cannot check its batch: {error}"),
        Err(error) => return Some(Failure::from(error)),
    };
    let pause = PAUSE_STEP.saturating_mul(u32::try_from(delivery).unwrap_or(u32::MAX));
    Some(Failure::from(why).snooze(pause.min(PAUSE_MAX)))
}

/// A member that no node remembers has ended.
fn has_ended(client: &mut Client, batch: &[Member]) -> Result<bool, Error> {
    // The last members are the most likely to be unfinished.
    for members in batch.rchunks(CHUNK) {
        let open = still_open(client, members.iter().map(|member| member.id).collect(), SHORT_WAIT)?;
        let Some(last) = open.last() else { continue };
        let is_held = status::find(client, last, |_| true).is_ok_and(|found| found.is_open());
        if is_held || !still_open(client, open, LONG_WAIT)?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn still_open(client: &mut Client, ids: Vec<JobId>, timeout: Duration) -> Result<Vec<JobId>, Error> {
    let ends = client.wait(&ids, timeout)?;
    Ok(ids.into_iter().zip(ends).filter(|(_, end)| *end == End::Open).map(|(id, _)| id).collect())
}
