//! What there is to ask for, and who may.

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::thread;

use super::access;
use super::caller::Caller;
use super::commands;
use super::gather::Condition;
use super::json;
use super::request::{Method, Request};
use super::response::Response;
use super::schedules;
use super::{Settings, Shared};
use crate::engine::JobStates;
use crate::resp::Reply;
use crate::types::{JobId, JobSearch, QueueFigures};

/// How many queues and jobs the page gets at once, if it does not say, and at most.
const QUEUES_SHOWN: usize = 100;
const MAX_QUEUES_SHOWN: usize = 1000;
const JOBS_SHOWN: usize = 50;
const MAX_JOBS_SHOWN: usize = 500;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The files of the page, which are part of the program.
const FILES: [(&str, &str, &str); 9] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    ("/page.js", SCRIPT, include_str!("page/page.js")),
    ("/jobs.js", SCRIPT, include_str!("page/jobs.js")),
    ("/orders.js", SCRIPT, include_str!("page/orders.js")),
    ("/plots.js", SCRIPT, include_str!("page/plots.js")),
    ("/queues.js", SCRIPT, include_str!("page/queues.js")),
    ("/schedules.js", SCRIPT, include_str!("page/schedules.js")),
    ("/words.js", SCRIPT, include_str!("page/words.js")),
];

/// Answers a request.
pub(super) fn answer(request: &Request, peer: SocketAddr, shared: &Shared) -> Response {
    route(request, peer, shared).unwrap_or_else(|refusal| refusal)
}

/// Whether everybody may ask this.
pub(super) fn is_health_check(request: &Request) -> bool {
    matches!(request.path.as_str(), "/health/live" | "/health/ready")
}

fn route(request: &Request, peer: SocketAddr, shared: &Shared) -> Result<Response, Response> {
    match request.path.as_str() {
        "/health/live" => return only(Method::Get, request).and_then(|()| live(shared)),
        "/health/ready" => return only(Method::Get, request).and_then(|()| ready(shared)),
        _ => {}
    }
    let settings = shared.settings();
    let Some(caller) = settings.door.caller(request, peer) else {
        if request.header("authorization").is_some() {
            thread::sleep(access::WRONG_PASSWORD);
        }
        return Err(access::ask_for_password());
    };
    if request.path == "/metrics" {
        only(Method::Get, request)?;
        caller.check_command("info")?;
        caller.check_queue(None)?;
        let text = shared.metrics()?;
        return Ok(Response::new(200, "text/plain; version=0.0.4; charset=utf-8", text.into_bytes()));
    }
    if !settings.page {
        return Err(not_found(request, &settings));
    }
    access::check_host(request, caller.password.as_deref())?;
    page(request, &caller, shared, &settings)
}

/// The page, and its requests.
fn page(
    request: &Request,
    caller: &Caller,
    shared: &Shared,
    settings: &Settings,
) -> Result<Response, Response> {
    if let Some((_, kind, text)) = FILES.iter().find(|(path, _, _)| *path == request.path) {
        only(Method::Get, request)?;
        return Ok(Response::new(200, kind, text.as_bytes()));
    }
    // Each look needs the right to the command that tells the same.
    let looks = |command| only(Method::Get, request).and_then(|()| caller.check_command(command));
    match request.path.as_str() {
        "/api/overview" => {
            looks("info")?;
            Ok(Response::json(&json::overview(&shared.ask(|server| server.overview())?)))
        }
        "/api/queues" => looks("qstat").and_then(|()| queues(request, caller, shared)),
        "/api/queue" => looks("qstat").and_then(|()| queue(request, caller, shared)),
        "/api/jobs" => looks("jscan").and_then(|()| jobs(request, caller, shared)),
        "/api/job" => looks("show").and_then(|()| job(request, caller, shared)),
        "/api/plots" => looks("qstat").map(|()| plots(request, caller, shared)),
        "/api/pause" => {
            only(Method::Post, request)?;
            let form = "the body is {\"queue\": …, \"state\": \"none\", \"in\", \"out\" or \"all\"}\n";
            act(request, caller, shared, json::pause, form)
        }
        "/api/order" => {
            only(Method::Post, request)?;
            let form =
                "the body is {\"order\": \"queue\" or \"end\", \"queue\": …, \"state\": …, \"find\": …}\n";
            act(request, caller, shared, json::order, form)
        }
        "/api/schedules" => {
            looks("cron|list").and_then(|()| caller.check_queue(None)).and_then(|()| schedules::list(shared))
        }
        "/api/schedule" => only(Method::Post, request).and_then(|()| schedules::act(request, caller, shared)),
        _ => Err(not_found(request, settings)),
    }
}

fn not_found(request: &Request, settings: &Settings) -> Response {
    let page = if settings.page { ", and the page at /" } else { "; http-page yes turns the page at / on" };
    let path: String = request.path.chars().take(100).collect();
    Response::text(
        404,
        format!("there is no {path}. There are /metrics, /health/live and /health/ready{page}\n"),
    )
}

fn only(method: Method, request: &Request) -> Result<(), Response> {
    let fits = request.method == method || (method == Method::Get && request.method == Method::Head);
    if fits && method == Method::Post && request.query_words().next().is_some() {
        return Err(Response::text(400, "an action takes no query; put all arguments into the body\n"));
    }
    if fits {
        return Ok(());
    }
    let allowed = if method == Method::Get { "GET, HEAD" } else { "POST" };
    Err(Response::text(405, format!("this is asked for by {allowed}\n")).with("Allow", allowed))
}

/// Alive is a server whose event loop turns, whatever it does.
fn live(shared: &Shared) -> Result<Response, Response> {
    shared.ask(|_| ())?;
    Ok(Response::text(200, "alive\n"))
}

/// Ready is one that takes new jobs.
fn ready(shared: &Shared) -> Result<Response, Response> {
    let why = why_not_ready(&shared.ask(|server| server.condition())?);
    if why.is_empty() { Ok(Response::text(200, "ready\n")) } else { Err(Response::unavailable(why)) }
}

fn why_not_ready(condition: &Condition) -> String {
    let mut why = String::new();
    if let Some(loading) = condition.loading {
        let (loaded, total) = (loading.loaded_bytes, loading.total_bytes);
        why.push_str(&format!("loading the append-only file: {loaded} of {total} bytes\n"));
    }
    if condition.leaving {
        why.push_str("leaving the cluster\n");
    }
    if condition.refused {
        why.push_str("no other node accepts this one as a member of the cluster; the log says why\n");
    }
    if let Some(left) = condition.paused {
        let seconds = left.0.div_ceil(1000);
        why.push_str(&format!("clients are paused for {seconds} more seconds; CLIENT UNPAUSE ends it\n"));
    }
    if let Some(reason) = &condition.aof_failure {
        why.push_str(&format!("the append-only file cannot be written: {reason}\n"));
    }
    why
}

/// The queues that fit, in the requested order.
fn queues(request: &Request, caller: &Caller, shared: &Shared) -> Result<Response, Response> {
    let all = shared.cluster_queues()?.seen_by(&caller.user);
    let mut rows: Vec<&QueueFigures> = all.rows.iter().collect();
    if let Some(find) = request.parameter("find").filter(|find| !find.is_empty()) {
        let find = find.to_ascii_lowercase();
        let has = |name: &[u8]| name.to_ascii_lowercase().windows(find.len()).any(|part| part == find);
        rows.retain(|row| has(&row.name));
    }
    let sort = request.parameter("sort").unwrap_or_default();
    rows.sort_by_cached_key(|row| (order(&sort, row), &row.name));
    let found = rows.len();
    rows.truncate(request.number("limit").unwrap_or(QUEUES_SHOWN).min(MAX_QUEUES_SHOWN));
    let history = shared.history.lock();
    let lines: Vec<Vec<u32>> = rows.iter().map(|row| history.outline(&row.name)).collect();
    drop(history);
    Ok(Response::json(&json::queues(&all, &rows, &lines, found)))
}

/// By name from the least, by numbers from the most.
fn order(sort: &[u8], queue: &QueueFigures) -> Reverse<u64> {
    Reverse(match sort {
        b"waiting" => queue.len,
        b"delayed" => queue.delayed,
        b"retrying" => queue.retrying,
        b"working" => queue.in_flight,
        b"dead" => queue.dead,
        b"workers" => queue.blocked,
        b"age" => queue.oldest.0,
        b"in" => queue.jobs_in,
        b"out" => queue.jobs_out,
        _ => 0,
    })
}

/// One queue; one that nobody knows has nothing in it.
fn queue(request: &Request, caller: &Caller, shared: &Shared) -> Result<Response, Response> {
    let name = request.parameter("name").ok_or_else(|| Response::text(400, "name=… is missing\n"))?;
    caller.check_queue(Some(&name))?;
    let all = shared.cluster_queues()?;
    let known = all.rows.iter().find(|row| *row.name == *name);
    let unknown = QueueFigures { name: name.into(), ..QueueFigures::default() };
    Ok(Response::json(&json::one_queue(&all, known.unwrap_or(&unknown))))
}

/// Jobs by queue, state and text; the first ones, or those behind a place that an earlier answer has named.
fn jobs(request: &Request, caller: &Caller, shared: &Shared) -> Result<Response, Response> {
    let mut states = JobStates::default();
    let state = request.parameter("state").unwrap_or_default();
    let dead = state == b"dead";
    if !state.is_empty() && !dead && !states.insert(&state) {
        let text = "state=… is waiting, delayed, retrying, working, dead, done or copying\n";
        return Err(Response::text(400, text));
    }
    let after = match request.parameter("after") {
        Some(place) => Some(json::place(&place).ok_or_else(|| Response::text(400, "after=… is no place\n"))?),
        None => None,
    };
    let queue = request.parameter("queue");
    // Nodes search the traces of all queues, whichever is named.
    caller.check_queue(queue.as_deref().filter(|_| !state.eq_ignore_ascii_case(b"done")))?;
    let mut found = shared.cluster_jobs(JobSearch {
        queue: queue.map(Into::into),
        dead,
        states: states.bits(),
        text: request.parameter("find").unwrap_or_default().into(),
        latest_first: request.parameter("order").is_some_and(|order| order == b"latest"),
        after,
        before: None,
        most: request.number("limit").unwrap_or(JOBS_SHOWN).clamp(1, MAX_JOBS_SHOWN) as u32,
    })?;
    // An ID finds its job in any queue, and dead letters lie in another queue than the one that was named.
    if !found.jobs.iter().all(|job| caller.sees(job)) {
        found.jobs.retain(|job| caller.sees(job));
        found.matches = found.jobs.len() as u64;
    }
    Ok(Response::json(&json::jobs(&found)))
}

/// One job, as each node knows it.
fn job(request: &Request, caller: &Caller, shared: &Shared) -> Result<Response, Response> {
    let id = request.parameter("id").unwrap_or_default();
    JobId::parse(&id).map_err(|_| Response::text(400, "id=… is not the ID of a job\n"))?;
    let (mut places, now) = shared.everywhere(&id)?;
    places.retain(|(_, job)| caller.sees(job));
    json::job_everywhere(&places, now)
        .map(|job| Response::json(&job))
        .ok_or_else(|| Response::text(404, "no node knows the job: it is over, or has never been\n"))
}

/// The points of the last hours, of one queue or of all; none of what the user may not see.
fn plots(request: &Request, caller: &Caller, shared: &Shared) -> Response {
    let queue = request.parameter("queue");
    let history = shared.history.lock();
    let may = caller.check_queue(queue.as_deref()).is_ok();
    let points = if may { history.points(queue.as_deref()) } else { Vec::new() };
    let period = history.period;
    drop(history);
    Response::json(&json::plots(&points, period))
}

/// Runs the command that the page wants: the commands decide what may be done, and are seen where others are.
fn act(
    request: &Request,
    caller: &Caller,
    shared: &Shared,
    wish: impl Fn(&[u8]) -> Option<Vec<Vec<u8>>>,
    form: &'static str,
) -> Result<Response, Response> {
    access::check_own_page(request)?;
    let words = wish(&request.body).ok_or_else(|| Response::text(400, form))?;
    let text: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
    tracing::info!(command = text.join(" "), peer = %caller.peer, "the web page runs a command");
    let reply = commands::run_for_page(&words, caller, shared)?;
    shared.forget_figures();
    Ok(Response::json(&match reply {
        Reply::Integer(jobs) => serde_json::json!({ "jobs": jobs }),
        reply => serde_json::json!({ "state": reply.bytes().map(String::from_utf8_lossy) }),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::Loading;
    use crate::types::{Millis, UnixMillis};

    #[test]
    fn not_ready_says_everything_that_is_in_the_way() {
        let ready =
            Condition { loading: None, leaving: false, refused: false, paused: None, aof_failure: None };
        assert_eq!(why_not_ready(&ready), "");
        let loading = Loading { started: UnixMillis(0), total_bytes: 10, loaded_bytes: 4 };
        let all = Condition {
            loading: Some(loading),
            leaving: true,
            refused: true,
            paused: Some(Millis(1500)),
            aof_failure: Some("disk full".to_owned()),
        };
        assert_eq!(
            why_not_ready(&all),
            "loading the append-only file: 4 of 10 bytes\nleaving the cluster\n\
             no other node accepts this one as a member of the cluster; the log says why\n\
             clients are paused for 2 more seconds; CLIENT UNPAUSE ends it\n\
             the append-only file cannot be written: disk full\n"
        );
    }
}
