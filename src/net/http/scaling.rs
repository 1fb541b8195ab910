//! `/metrics/queue`: the cluster-wide counts of a queue or a pattern as JSON, for autoscalers such as KEDA's
//! `metrics-api`.

use std::time::Duration;

use serde_json::json;
use tokio::time::timeout;

use super::App;
use super::call::Call;
use super::caller::Caller;
use super::dashboard::json;
use super::request::Request;
use super::response::Response;
use super::session::Session;
use crate::engine::{is_derived_queue_hidden_from, is_result_queue};
use crate::resp::Reply;
use crate::types::counted;

/// The timeout for QSTAT. It waits one second for other nodes, and takes longer only while clients are paused.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The jobs of a queue, or of all that a pattern selects.
#[derive(Default)]
struct Counts {
    waiting: u64,
    in_flight: u64,
    delayed: u64,
    /// The nodes that have not answered, whose jobs are missing from the counts.
    silent: u64,
}

/// Returns zeros for an unknown queue, because idle queues are removed, and an autoscaler treats a missing value as an
/// error. Returns an error instead of a backlog of zero that may be false, which would stop all workers.
pub(super) async fn queue_counts(
    request: &Request,
    caller: &Caller,
    app: &App,
) -> Result<Response, Response> {
    let name = request.parameter("name").ok_or_else(|| Response::text(400, "name=… is missing\n"))?;
    let Counts { waiting, in_flight, delayed, silent } = match name.strip_suffix(b"*") {
        Some(prefix) => counts_of_pattern(prefix, caller, app).await?,
        None => counts_of_queue(&name, caller, app).await?,
    };
    let backlog = waiting.saturating_add(in_flight);
    if backlog == 0 {
        check_request_is_unambiguous(request, &name)?;
        if silent > 0 {
            let nodes = counted(silent, "node has", "nodes have");
            return Err(Response::unavailable(format!(
                "the backlog is unknown, since {nodes} not answered\n"
            )));
        }
        if app.event_loop.call(Call::Readiness).await?.may_lack_cluster() {
            return Err(Response::unavailable(
                "the backlog is unknown, since this node is not part of its cluster\n",
            ));
        }
    }
    Ok(Response::json(&json!({
        "name": json::bytes(&name),
        "waiting": waiting,
        "in_flight": in_flight,
        "delayed": delayed,
        "backlog": backlog,
        "silent": silent,
    })))
}

/// Refuses a request that seems to ask for more queues than were counted.
fn check_request_is_unambiguous(request: &Request, name: &[u8]) -> Result<(), Response> {
    if request.parameters("name").count() > 1 || name.iter().rev().skip(1).any(|byte| *byte == b'*') {
        return Err(Response::text(400, "give one name=…, which is a queue, or a prefix followed by *\n"));
    }
    Ok(())
}

/// Sums the jobs that `GETJOB FROM PATTERN` would deliver, except stored results. The caller needs the same
/// permissions as for QSTAT.
async fn counts_of_pattern(prefix: &[u8], caller: &Caller, app: &App) -> Result<Counts, Response> {
    caller.check_command("qstat")?;
    caller.check_queue(Some(&[prefix, b"*"].concat()))?;
    let queues = app.cluster_queues().await?;
    let mut counts = Counts { silent: queues.sources.silent, ..Counts::default() };
    for queue in
        queues.rows.iter().chain(&queues.dead_letter_queues).filter(|queue| queue.name.starts_with(prefix))
    {
        if is_result_queue(&queue.name) {
            continue;
        }
        // Dead letters wait for an operator, unless the pattern reaches into the suffix of their queue.
        let hidden = if is_derived_queue_hidden_from(prefix, &queue.name) { queue.letters } else { 0 };
        counts.waiting += queue.len.saturating_sub(hidden);
        counts.in_flight += queue.in_flight;
        counts.delayed += queue.delayed;
    }
    Ok(counts)
}

/// Runs `QSTAT name GLOBAL` as the caller.
async fn counts_of_queue(name: &[u8], caller: &Caller, app: &App) -> Result<Counts, Response> {
    let failed = |(code, why)| Response::text(code, why);
    let mut session = Session::open(caller, app).await.map_err(failed)?;
    let reply = timeout(TIMEOUT, session.ask(&[b"QSTAT", name, b"GLOBAL"], app)).await;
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
            Some((_, Reply::Integer(number))) => number.unsigned_abs(),
            _ => 0,
        };
    Ok(Counts {
        waiting: number("len"),
        in_flight: number("in-flight"),
        delayed: number("delayed"),
        silent: number("silent"),
    })
}
