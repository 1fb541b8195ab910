//! `/metrics/queue`: one queue's cluster-wide counts as JSON, for autoscalers such as KEDA's `metrics-api`.

use std::time::Duration;

use serde_json::json;
use tokio::time::timeout;

use super::caller::Caller;
use super::request::Request;
use super::response::Response;
use super::session::Session;
use super::{App, json};
use crate::resp::Reply;

/// The timeout for QSTAT. It waits one second for other nodes, and takes longer only while clients are paused.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `QSTAT name GLOBAL` as the caller. Returns zeros for an unknown queue, because idle queues are removed, and an
/// autoscaler treats a missing value as an error.
pub(super) async fn queue_counts(
    request: &Request,
    caller: &Caller,
    app: &App,
) -> Result<Response, Response> {
    let name = request.parameter("name").ok_or_else(|| Response::text(400, "name=… is missing\n"))?;
    let failed = |(code, why)| Response::text(code, why);
    let mut session = Session::open(caller, app).await.map_err(failed)?;
    let reply = timeout(TIMEOUT, session.ask(&[b"QSTAT", &name[..], b"GLOBAL"], app)).await;
    let reply = reply
        .map_err(|_| Response::unavailable("QSTAT has not answered for 5 seconds\n"))?
        .map_err(failed)?;
    if let Reply::Error(text) = &reply {
        let code = if text.starts_with(b"NOPERM ") { 403 } else { 503 };
        return Err(Response::text(code, String::from_utf8_lossy(text)));
    }
    let fields = reply.pairs().unwrap_or_default();
    let number =
        |wanted: &str| match fields.iter().find(|(field, _)| field.bytes() == Some(wanted.as_bytes())) {
            Some((_, Reply::Integer(number))) => *number,
            _ => 0,
        };
    // `silent` is the number of nodes that have not answered, whose jobs are missing from the counts.
    Ok(Response::json(&json!({
        "name": json::bytes(&name),
        "waiting": number("len"),
        "in_flight": number("in-flight"),
        "delayed": number("delayed"),
        "backlog": number("len").saturating_add(number("in-flight")),
        "silent": number("silent"),
    })))
}
