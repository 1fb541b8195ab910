//! Converts the dashboard's data to JSON, and its actions to commands.
//!
//! Names and bodies are arbitrary bytes. They are encoded as strings if they are UTF-8, or else as `{"base64": "…"}`.
//! The dashboard displays them as text, never as markup. Timestamps (since 1970) and durations are numbers of
//! milliseconds.
//!
//! A `FoundJob` with the extra `ENDED` is a completion record. `silent` counts the nodes that are missing from a
//! result.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::cluster::{Jobs, Queues};
use super::history::{Chart, Point};
use super::members;
use super::traffic::{Counters, Interval};
use crate::bus::{NodeFlags, NodeLine};
use crate::net::http::caller::queue_of;
use crate::net::http::gather::Overview;
use crate::types::attempts::{self, FailedAttempt};
use crate::types::extras::{
    CALLBACK_DATA, DEAD_LETTER, ENDED, ExtraKind, ExtraRow, HISTORY, KEY_MARK_LEN, LAST_ERROR,
    ORIGINAL_RETRY, Pairs, RETAINED, RUN_TIME,
};
use crate::types::failure::{self, LastFailure};
use crate::types::job_view::JobStatus;
use crate::types::ttl::is_unlimited;
use crate::types::{
    FoundJob, JobId, Place, QueueFigures, RetainedJob, UnixMillis, after, callback, error_text,
};

/// The most bytes of a job's body that a response includes.
const BODY_SHOWN: usize = 64 * 1024;
/// The same for the body that a completion record retains, which is also included in lists.
const RETAINED_SHOWN: usize = 1024;

pub(super) fn overview(overview: &Overview) -> Value {
    let readiness = &overview.readiness;
    let loading = readiness
        .loading
        .map(|loading| json!({ "loaded": loading.loaded_bytes, "total": loading.total_bytes }));
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "now": overview.now.0,
        "loading": loading,
        "leaving": readiness.leaving,
        "nodes": overview.nodes.nodes.iter().map(|line| node(line, overview.now)).collect::<Vec<_>>(),
    })
}

fn node(line: &NodeLine, now: UnixMillis) -> Value {
    let has = |flags| line.flags.has(flags);
    let state = match line.flags {
        _ if has(NodeFlags::HANDSHAKE) => "handshake",
        _ if has(NodeFlags::FAIL) => "failing",
        _ if has(NodeFlags::PFAIL) => "suspected",
        _ => "good",
    };
    // The time since the node's last PONG. The timestamp is 0 if there was none.
    let heard = (line.pong_received.0 > 0).then(|| now.since(line.pong_received).0);
    json!({
        "id": line.id.to_string(),
        "address": line.ip.map(|ip| std::net::SocketAddr::new(ip, line.port).to_string()),
        "port": line.port,
        "myself": has(NodeFlags::MYSELF),
        "state": state,
        "leaving": has(NodeFlags::LEAVING),
        "linked": line.connected,
        "heard": heard,
    })
}

/// Describes a list of queues with their totals. `found` queues match the search, and `rows` are the first of them.
pub(super) fn queues(all: &Queues, rows: Vec<Value>, totals: Value, found: usize) -> Value {
    json!({
        "now": all.now.0,
        "nodes": all.sources.nodes,
        "silent": all.sources.silent,
        "total": all.rows.len(),
        "found": found,
        "totals": totals,
        "queues": rows,
    })
}

/// Describes a queue, or the sum of several, with its rates per second in the latest interval.
pub(super) fn queue_with_rates(row: &QueueFigures, traffic: Counters, interval: &Interval) -> Value {
    let mut queue = queue(row);
    queue["rates"] = json!({
        "in": interval.per_second(traffic.incoming()),
        "out": interval.per_second(traffic.delivered),
        "failed": interval.per_second(traffic.activity.failed),
    });
    queue
}

fn queue(queue: &QueueFigures) -> Value {
    let ended: serde_json::Map<_, _> =
        queue.ended.iter().map(|(reason, count)| (reason.word().to_owned(), count.into())).collect();
    json!({
        "name": bytes(&queue.name),
        "waiting": queue.len,
        "delayed": queue.delayed,
        "retrying": queue.retrying,
        "working": queue.in_flight,
        "dead": queue.dead,
        "workers": queue.blocked,
        "in": queue.jobs_in,
        "out": queue.jobs_out,
        "age": (queue.len > 0).then_some(queue.oldest.0),
        "paused_in": queue.paused_in,
        "paused_out": queue.paused_out,
        "groups": queue.holdups.groups,
        "ended": ended,
    })
}

/// Describes the result of a job search. `after` is the cursor for the next page.
pub(super) fn jobs(found: &Jobs) -> Value {
    let last = found.jobs.last().map(FoundJob::place);
    json!({
        "now": found.now.0,
        "nodes": found.sources.nodes,
        "silent": found.sources.silent,
        "matches": found.matches,
        "jobs": found.jobs.iter().map(job).collect::<Vec<_>>(),
        "after": last.map(|(time, id)| format!("{time},{}", String::from_utf8_lossy(&id.text()))),
    })
}

/// Parses the `after` cursor that `jobs` returned.
pub(super) fn place(text: &[u8]) -> Option<Place> {
    let (time, id) = std::str::from_utf8(text).ok()?.split_once(',')?;
    Some((time.parse().ok()?, JobId::parse(id.as_bytes()).ok()?))
}

/// The name and the rank of each state that a node reports, by its number.
pub(super) const STATES: [(&str, u8); 7] = [
    ("copying", 2),
    ("copy", 1),
    ("waiting", 5),
    ("done", 0),
    ("delayed", 3),
    ("retrying", 3),
    ("working", 4),
];

/// Returns the name of a replica's state, and a rank. A higher rank is more informative about the job as a whole.
pub(super) fn state(found: &FoundJob<'_>) -> (&'static str, u8) {
    if found.job.extras.get(ENDED).is_some() {
        return ("done", 6);
    }
    STATES.get(usize::from(found.job.state)).copied().unwrap_or(("unknown", 0))
}

/// Whether the job's latest delivery ended with a snooze.
pub(super) fn is_snoozed(found: &FoundJob<'_>) -> bool {
    attempts::is_snoozed(found.job.nacks.into(), &found.job.extras)
}

/// Whether a job waits for other jobs, or is a dead letter that will after its redrive.
pub(super) fn is_dependent(found: &FoundJob<'_>) -> bool {
    let extras = &found.job.extras;
    after::is_awaiting(extras) || (extras.get(DEAD_LETTER).is_some() && after::list(extras).is_some())
}

pub(super) fn job(found: &FoundJob<'_>) -> Value {
    let job = &found.job;
    let extras = job.extras.known().map(|(row, value)| json!([row.name, extra(row, value)]));
    let history = attempts::entries(job.extras.get(HISTORY).unwrap_or_default());
    let failure = LastFailure::of(&job.extras).map(|last| {
        json!({ "line": String::from_utf8_lossy(last.line), "error": bytes(&failure::pattern(last.line)) })
    });
    // A body on disk is empty here.
    let retained = job.extras.get(RETAINED).and_then(RetainedJob::read).filter(|job| !job.body.is_empty());
    let callback_data = match retained {
        Some(retained) => {
            callback::data_of(retained.body).map(|data| error_text::start_of(data, RETAINED_SHOWN))
        }
        None => job.extras.get(CALLBACK_DATA).or_else(|| callback::data_of(job.body.bytes())),
    };
    json!({
        "id": String::from_utf8_lossy(&job.id.text()),
        "queue": (!job.queue.is_empty() || job.ctime.0 > 0).then(|| bytes(&job.queue)),
        "ended_in": job.extras.get(ENDED).and(queue_of(found)).map(bytes),
        "state": state(found).0,
        "end_status": job.extras.get(ENDED).map(|reason| JobStatus::after_end(reason).word()),
        "at": found.at.millis().0,
        "created": job.ctime.millis().0,
        "expires": (!is_unlimited(job.expires_at.since(job.ctime.millis()))).then_some(job.expires_at.0),
        "delay": job.delay.millis().0,
        "retry": job.retry.millis().0,
        "nacks": job.nacks,
        "additional_deliveries": job.additional_deliveries,
        "failures": attempts::failed_deliveries(job.nacks.into(), &job.extras),
        "snoozed": is_snoozed(found),
        "original_retry": job.extras.number(ORIGINAL_RETRY),
        "retained_body": retained.map(|retained| bytes(error_text::start_of(retained.body, RETAINED_SHOWN))),
        "size": found.size,
        "body": bytes(start_of(job.body.bytes())),
        "error": job.extras.get(LAST_ERROR).map(|error| String::from_utf8_lossy(error_text::summary(error))),
        "failure": failure,
        "is_waiting_for_jobs": after::is_awaiting(&job.extras),
        "is_dependent": is_dependent(found),
        "has_members": members::has_members(found),
        "callback_data": callback_data.map(bytes),
        "run_time": job.extras.number(RUN_TIME),
        "extras": extras.collect::<Vec<_>>(),
        "history": history.map(failed_attempt).collect::<Vec<_>>(),
    })
}

fn failed_attempt(failure: FailedAttempt<'_>) -> Value {
    json!({
        "attempt": failure.attempt,
        "at": failure.at.0,
        "cause": failure.cause.word(),
        "reason": (!failure.reason.is_empty()).then(|| bytes(failure.reason)),
    })
}

/// Converts the value of an extra according to its kind.
fn extra(row: &ExtraRow, value: &[u8]) -> Value {
    match row.kind {
        ExtraKind::Pairs => {
            Pairs::new(value).map(|(name, value)| json!([bytes(name), bytes(value)])).collect()
        }
        ExtraKind::Text => bytes(start_of(value)),
        ExtraKind::Marked => bytes(value.get(KEY_MARK_LEN..).unwrap_or_default()),
        ExtraKind::Integer => {
            value.try_into().map_or(Value::Null, |value| integer(i64::from_le_bytes(value)))
        }
        ExtraKind::Span | ExtraKind::Instant => {
            value.try_into().map_or(Value::Null, |ms| u64::from_le_bytes(ms).into())
        }
    }
}

/// Returns a JSON number, or a string if JavaScript would round the number.
fn integer(value: i64) -> Value {
    if value.unsigned_abs() < 1 << 53 { value.into() } else { value.to_string().into() }
}

/// One array per series, oldest first. `in`, `out` and `failed` count the jobs since the previous sample, and `wait` and
/// `run` are their mean durations.
pub(super) fn plots(chart: &Chart) -> Value {
    let series = |number: fn(&Point) -> u32| chart.points.iter().map(number).collect::<Vec<_>>();
    json!({
        "period": chart.period.as_millis() as u64,
        "times": chart.samples.iter().map(|sample| sample.time.0).collect::<Value>(),
        "partial": chart.samples.iter().map(|sample| sample.is_partial).collect::<Value>(),
        "waiting": series(|point| point.waiting),
        "working": series(|point| point.working),
        "failing": series(|point| point.failing),
        "in": series(|point| point.enqueued),
        "out": series(|point| point.delivered),
        "failed": series(|point| point.failed),
        "wait": chart.points.iter().map(|point| point.wait.millis()).collect::<Vec<_>>(),
        "run": chart.points.iter().map(|point| point.run.millis()).collect::<Vec<_>>(),
    })
}

/// Builds the command that pauses or resumes a queue on all nodes.
pub(super) fn pause(body: &[u8]) -> Option<Vec<Vec<u8>>> {
    let action = object(body, &["queue", "state", "for"])?;
    let state = action.get("state")?.as_str()?;
    let is_known = ["none", "in", "out", "all"].contains(&state);
    let mut words = vec![b"PAUSE".to_vec(), name(action.get("queue")?)?, state.into(), b"BCAST".to_vec()];
    if let Some(span) = action.get("for") {
        words.extend([b"FOR".to_vec(), span.as_str()?.into()]);
    }
    is_known.then_some(words)
}

/// Parses a JSON object, and rejects a repeated key and keys other than `keys`. Ignoring a key could make an action
/// apply to more jobs than intended.
pub(super) fn object(body: &[u8], keys: &[&str]) -> Option<Value> {
    let value: Value = serde_json::from_slice(body).ok()?;
    let members = value.as_object()?;
    let is_exact =
        members.keys().all(|key| keys.contains(&key.as_str())) && members.len() == count_members(body);
    is_exact.then_some(value)
}

/// Counts the members in the text of a valid JSON object. The parser keeps only one member for each key.
fn count_members(mut rest: &[u8]) -> usize {
    let mut keys_and_values = 0;
    // One byte precedes each key and each value: `{`, `,` or `:`.
    while let [b'{' | b',' | b':', after @ ..] = rest.trim_ascii_start() {
        let mut values = serde_json::Deserializer::from_slice(after).into_iter::<&RawValue>();
        let Some(Ok(_)) = values.next() else { break };
        rest = &after[values.byte_offset()..];
        keys_and_values += 1;
    }
    keys_and_values / 2
}

/// Decodes a name that the dashboard sends back, as a string or as base64.
pub(super) fn name(name: &Value) -> Option<Vec<u8>> {
    match name {
        Value::String(name) => Some(name.clone().into_bytes()),
        name => STANDARD.decode(name.get("base64")?.as_str()?).ok(),
    }
}

/// Encodes bytes as a string if they are UTF-8, or else as `{"base64": "…"}`.
pub(in crate::net::http) fn bytes(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => json!({ "base64": STANDARD.encode(bytes) }),
    }
}

/// Truncates a body for display, at a character boundary if it is text.
pub(super) fn start_of(body: &[u8]) -> &[u8] {
    if body.len() <= BODY_SHOWN {
        return body;
    }
    let start = &body[..BODY_SHOWN];
    match std::str::from_utf8(start) {
        // The text is valid except that its last character is cut off.
        Err(error) if error.error_len().is_none() => &start[..error.valid_up_to()],
        _ => start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(words: Option<Vec<Vec<u8>>>) -> Option<String> {
        words.map(|words| words.join(&b' ').escape_ascii().to_string())
    }

    #[test]
    fn actions_become_commands_and_nothing_else_does() {
        assert_eq!(
            line(pause(br#"{"queue": "a<b", "state": "out"}"#)).as_deref(),
            Some("PAUSE a<b out BCAST")
        );
        let raw = br#"{"queue": {"base64": "/w=="}, "state": "out"}"#;
        let timed = br#"{"queue": "q", "state": "out", "for": "30s"}"#;
        assert_eq!(line(pause(timed)).as_deref(), Some("PAUSE q out BCAST FOR 30s"));
        assert_eq!(line(pause(raw)).as_deref(), Some("PAUSE \\xff out BCAST"));
        for body in [
            "",
            "[]",
            r#"{"queue": "q"}"#,
            r#"{"queue": "q", "state": "in", "queue": "r"}"#,
            r#"{"queue": 7, "state": "in"}"#,
            r#"{"queue": "q", "state": "x"}"#,
        ] {
            assert_eq!(pause(body.as_bytes()), None, "{body}");
        }
    }

    #[test]
    fn long_bodies_are_cut_between_characters() {
        let mut body = vec![b'x'; BODY_SHOWN - 1];
        body.extend("ö".repeat(10).bytes());
        assert_eq!(start_of(&body).len(), BODY_SHOWN - 1);
        assert!(bytes(start_of(&body)).is_string());
        assert_eq!(start_of(&[0xff; BODY_SHOWN + 9]).len(), BODY_SHOWN);
    }
}
