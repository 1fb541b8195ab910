//! Gives a task's job the signs by which workers of 0.13.0 know what its marker and its `batch-failure` say, so that they can share
//! queues with later producers during a deploy (`docs/reference/task-format.md`).

use crate::engine::{BodyRef, Effects, JobDetails, JobRow, With};
use crate::resp::{Output, write};
use crate::types::extras::{BATCH_FAILURE, HISTORY, TASK_FORMAT};
use crate::types::{Body, PendingBody, callback};

/// Follows the data of a task's job.
const OF_TASK: &[u8] = b"  ";

/// Data up to this length, such as `{}`, has no field. It gets no sign, with which a Rust task without arguments would not read it.
const MAX_EMPTY_LEN: usize = "null".len();

fn sign_for(data_len: usize) -> &'static [u8] {
    if data_len > MAX_EMPTY_LEN { OF_TASK } else { b"" }
}

/// Whether a fetch has the options that those workers send.
#[inline]
pub(super) fn is_old_fetch(with: With) -> bool {
    with.counters && with.token && with.extras && with.attempt && !with.task_format
}

pub(super) fn needs_signs(effects: &Effects, row: &JobRow) -> bool {
    effects.extras(row).get(TASK_FORMAT).is_some()
}

/// Appends the body of a fetched job with its signs.
#[inline(never)]
pub(super) fn write_body(effects: &Effects, row: &JobRow, out: &mut Output) {
    let failure = effects.extras(row).get(BATCH_FAILURE).map(|_| callback::ONLY_IF_SUCCEEDED);
    if let Some(body) = effects.pending_body(row) {
        return write_spilled(body, failure.unwrap_or(sign_for(body.wanted())), out);
    }
    let body: &[u8] = match effects.body(row) {
        BodyRef::Inline(body) => body,
        BodyRef::Shared(body) => body,
    };
    write_loaded(body, failure.unwrap_or_default(), out);
}

/// Appends the body of a running task's job with its sign, if this is the reply to SHOW … HISTORY, in which a Node.js worker looks for
/// that. Returns false otherwise.
pub(super) fn write_shown_body(job: &JobDetails, effects: &Effects, out: &mut Output) -> bool {
    if !job.in_flight || job.extras.get(TASK_FORMAT).and(job.extras.get(HISTORY)).is_none() {
        return false;
    }
    match (&job.body, effects.shown_body(&job.id)) {
        (Some(Body::Small(body)), _) => write_loaded(body, b"", out),
        (Some(Body::Shared(body)), _) => write_loaded(body, b"", out),
        (None, Some(body)) => write_spilled(body, sign_for(body.wanted()), out),
        (None, None) => return false,
    }
    true
}

fn write_spilled(body: &PendingBody, sign: &[u8], out: &mut Output) {
    write::bulk_header(out.bytes_mut(), body.wanted() + sign.len());
    out.push_spilled(body.clone());
    out.bytes_mut().extend_from_slice(&[sign, b"\r\n"].concat());
}

fn write_loaded(body: &[u8], failure: &[u8], out: &mut Output) {
    // A callback's data ends within its envelope.
    let data = callback::data_of(body);
    let data_end = data.map_or(body.len(), |_| body.iter().rposition(|byte| *byte == b'}').unwrap_or(0));
    let sign = if failure.is_empty() { sign_for(data.unwrap_or(body).len()) } else { b"" };
    write::bulk(out.bytes_mut(), &[&body[..data_end], sign, &body[data_end..], failure].concat());
}
