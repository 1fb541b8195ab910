//! Runs the dashboard's actions. An action is a POST request whose JSON body becomes commands of the caller.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;

use crate::command::{CommandError, Runs, lookup};
use crate::engine;
use crate::engine::Engine;
use crate::net::http::caller::Caller;
use crate::net::http::request::{Method, Request};
use crate::net::http::response::Response;
use crate::net::http::routes::only;
use crate::net::http::session::Session;
use crate::net::http::{App, access};
use crate::resp::Reply;
use crate::types::quoting::shell_words;
use crate::types::{Args, Span, duration_advice};

/// A command's name and arguments.
pub(super) type Words = Vec<Vec<u8>>;

/// The timeout for an action: slightly longer than the longest time for which a bulk operation blocks its client.
const TIMEOUT: Duration = Duration::from_secs(70);

/// Runs an action that is one command. An error reply refuses the request.
pub(super) async fn run(words: Words, caller: &Caller, app: &App) -> Result<Reply, Response> {
    match run_all(std::slice::from_ref(&words), caller, app).await?.remove(0) {
        Reply::Error(text) => Err(refusal(&with_advice(text, words))),
        reply => Ok(reply),
    }
}

/// Runs an ADDJOB. Says whether its key was known, or else how many queues of a topic get the job.
pub(super) async fn add_job(mut words: Words, caller: &Caller, app: &App) -> Result<Value, Response> {
    if lacks_state(words.clone()) {
        // The options begin after the queue, the body and the timeout.
        words.insert(4, b"WITHSTATE".to_vec());
    }
    let reply = run(words.clone(), caller, app).await?;
    let (id, is_known) = match reply.elements() {
        Some([id, state]) => (id, state.bytes() == Some(b"known")),
        _ => (&reply, false),
    };
    let bound = app.event_loop.read(|engine, _| bound_queues_for(engine, words)).await.unwrap_or_default();
    Ok(json!({ "id": id.bytes().map(String::from_utf8_lossy), "known": is_known, "bound_queues": bound }))
}

/// Parses a command of the engine, and passes the result to `read`.
fn with_request<T>(
    mut words: Words,
    read: impl FnOnce(Result<engine::Request<'_>, CommandError>) -> Option<T>,
) -> Option<T> {
    let Runs::InEngine(parse) = lookup(words.first()?)?.runs else { return None };
    let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
    read(parse(Args::new(&spans, &[], &mut words)))
}

/// Whether an ADDJOB has a key, but does not ask whether that is known.
fn lacks_state(words: Words) -> bool {
    with_request(words, |parsed| match parsed.ok()? {
        engine::Request::AddUnique(add) => Some(!add.unique.with_state),
        _ => None,
    }) == Some(true)
}

/// Appends the word that is wrong to an error that does not name it.
fn with_advice(error: Vec<u8>, words: Words) -> Vec<u8> {
    let advice = duration_advice(&words, &error).or_else(|| {
        with_request(words, |parsed| match parsed {
            Err(CommandError::UnknownOption(word)) => {
                Some(format!("'{}' is not an option, or lacks its value.", word.escape_ascii()))
            }
            _ => None,
        })
    });
    advice.map_or(error.clone(), |advice| [&error[..], b". ", advice.as_bytes()].concat())
}

/// Returns how many queues get the job of an ADDJOB, if it names a topic.
fn bound_queues_for(engine: &Engine, words: Words) -> Option<usize> {
    with_request(words, |parsed| match parsed.ok()? {
        engine::Request::AddJob(job) => engine.policies().bound_queues_for(&job),
        engine::Request::AddUnique(unique) => engine.policies().bound_queues_for(&unique.job),
        _ => None,
    })
}

/// Checks the method and origin of an action, and converts its body.
pub(super) fn parse<T>(request: &Request, convert: fn(&[u8]) -> Option<T>) -> Result<T, Response> {
    only(Method::Post, request)?;
    access::check_same_origin(request)?;
    let text = request.json_text().map_err(|why| Response::text(400, why))?;
    convert(&text)
        .ok_or_else(|| Response::text(400, "a field of the request is missing, unknown or malformed\n"))
}

/// Runs commands in order as the caller, and returns a reply for each. The log names the first, and counts them.
pub(super) async fn run_all(commands: &[Words], caller: &Caller, app: &App) -> Result<Vec<Reply>, Response> {
    let Some(first) = commands.first() else { return Ok(Vec::new()) };
    let (command, count) = for_log(first, commands.len());
    tracing::info!(command, count, peer = %caller.peer, "the dashboard runs a command");
    let failed = |(code, why)| Response::text(code, why);
    let mut session = Session::open(caller, app).await.map_err(failed)?;
    let replies = timeout(TIMEOUT, session.ask_all(commands, app)).await;
    let replies =
        replies.map_err(|_| Response::unavailable("it takes longer than a minute, and goes on\n"))?;
    // The next view must show the effect of the action.
    app.queue_cache.invalidate().await;
    app.failure_cache.invalidate().await;
    app.policy_cache.invalidate().await;
    app.step_caches.invalidate().await;
    replies.map_err(failed)
}

/// Returns a command without its body and with only its first job ID, and how many it stands for if that is not one.
fn for_log(command: &Words, commands: usize) -> (String, Option<usize>) {
    let (words, count) = match &command[..] {
        [name, ..] if name == b"ADDJOB" => (command[..2].to_vec(), commands),
        [name, ..] if name == b"CRON" => (command[..3].to_vec(), commands),
        [_, form, .., option, list] if form == b"IN" && option == b"IDS" => {
            let ids: Vec<&[u8]> = list.split(|byte| *byte == b',').collect();
            ([&command[..command.len() - 1], &[ids[0].to_vec()]].concat(), ids.len())
        }
        _ => (command.clone(), commands),
    };
    (shell_words(&words), (count > 1).then_some(count))
}

/// Converts a command's error to a response.
pub(super) fn refusal(error: &[u8]) -> Response {
    Response::text(if error.starts_with(b"NOPERM ") { 403 } else { 400 }, String::from_utf8_lossy(error))
}
