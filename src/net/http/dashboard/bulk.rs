//! The dashboard's bulk actions, which enqueue or cancel many jobs.
//!
//! The dashboard lists the IDs of the jobs before it asks for confirmation, and then sends those IDs. A job that begins
//! to match in between is therefore left alone, and so is one that has left the state that the confirmation named.

use serde_json::{Value, json};

use super::consequences::Consequences;
use super::json::{self, is_dependent, is_snoozed, name, object};
use super::steps::{self, Scope};
use super::{actions, jobs};
use crate::net::http::App;
use crate::net::http::caller::{Caller, source_queue_of};
use crate::net::http::mailbox::Unavailable;
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::resp::Reply;
use crate::types::criteria::MAX_SEARCH_IDS;
use crate::types::extras::PREPARED;
use crate::types::search::Search;
use crate::types::{FoundJob, JobId};

/// The most jobs of one action. Their IDs make a response of about 4 MB.
const MAX_IDS: usize = 100_000;

/// The jobs that match a search, up to [`MAX_IDS`].
#[derive(Default)]
struct Listing {
    ids: Vec<JobId>,
    /// Repeats the snoozed jobs, which are listed as delayed, but are retrying for commands.
    snoozed: Vec<JobId>,
    /// Repeats the jobs that wait for other jobs or will after a redrive, the oldest first.
    dependent: Vec<JobId>,
    /// Repeats the uncommitted jobs.
    prepared: Vec<JobId>,
    /// How many further jobs match.
    more: u64,
}

impl Listing {
    /// The jobs of a node that does not answer are not listed, so no action applies to them.
    async fn of(search: Search, caller: &Caller, app: &App) -> Result<Listing, Unavailable> {
        let (mut listing, mut dependent) = (Listing::default(), Vec::new());
        let take = |found: &FoundJob<'_>| {
            if caller.user.may_read(source_queue_of(found)) {
                let id = found.job.id;
                listing.ids.push(id);
                listing.snoozed.extend(is_snoozed(found).then_some(id));
                listing.prepared.extend(found.job.extras.get(PREPARED).map(|_| id));
                dependent.extend(is_dependent(found).then_some((found.job.ctime, id)));
            }
            listing.ids.len() < MAX_IDS
        };
        let (matches, _) = app.scan_matches(search, take).await?;
        let more = if listing.ids.len() < MAX_IDS { 0 } else { matches.saturating_sub(MAX_IDS as u64) };
        dependent.sort_unstable();
        Ok(Listing { dependent: dependent.into_iter().map(|(_, id)| id).collect(), more, ..listing })
    }

    fn to_json(&self) -> Value {
        let [ids, snoozed, dependent, prepared] = [&self.ids, &self.snoozed, &self.dependent, &self.prepared]
            .map(|ids| ids.iter().map(JobId::to_string).collect::<Value>());
        json!({ "ids": ids, "snoozed": snoozed, "dependent": dependent, "prepared": prepared, "more": self.more })
    }
}

/// Lists the IDs of the jobs that match a request's search.
pub(super) async fn matching_ids(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let search = jobs::search_of(request, app).await?;
    caller.check_queue(search.queue.as_deref())?;
    let _permit = app.searches.begin(caller).await;
    Ok(Listing::of(search, caller, app).await?.to_json())
}

/// Lists the dead letters that match a request's search and wait for no other dead letter. `later` has the steps to
/// redrive after them, in order, and `held` counts the later steps that must stay dead letters. `stranded` counts the matches
/// that would only fail again.
pub(super) async fn ids_to_resume(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let search = Search { dead: true, states: 0, ..jobs::search_of(request, app).await? };
    caller.check_queue(search.queue.as_deref())?;
    let _permit = app.searches.begin(caller).await;
    let mut listing = Listing::of(search, caller, app).await?;
    // The cache could miss a step that has just failed.
    let (steps, _) = app.scan_steps(&[steps::callbacks(Scope::Dead)]).await?;
    let consequences = Consequences::new(&steps, caller);
    listing.ids.retain(|id| !steps.position(id).is_some_and(|at| consequences.is_blocked(at)));
    let stranded =
        listing.ids.extract_if(.., |id| steps.position(id).is_some_and(|at| consequences.is_stranded(at)));
    let stranded = stranded.count();
    let plan = consequences.plan(listing.ids.iter().filter_map(|id| steps.position(id)).collect());
    let later = plan.resumed.chunk_by(|a, b| steps.queue(*a) == steps.queue(*b)).map(|run| {
        let ids: Value = run.iter().map(|at| steps[*at].id.to_string()).collect();
        json!({ "queue": json::bytes(steps.queue(run[0])), "ids": ids })
    });
    let mut answer = listing.to_json();
    answer["later"] = later.collect();
    (answer["held"], answer["stranded"]) = (plan.held.into(), stranded.into());
    answer["truncated"] = steps.is_truncated.into();
    Ok(answer)
}

/// Runs a bulk action, and returns the number of jobs that it has changed. With `ids`, a job for which the outcome is
/// unknown does not stop the others, and `partial` has its error.
pub(super) async fn run(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let Action { words, ids } = actions::parse(request, parse_action)?;
    let is_mixed = app.event_loop.read(|engine, _| engine.monitoring().has_rc1_member()).await?;
    let commands = match &ids {
        None => vec![words],
        // Older members need one command for each job, which takes far longer.
        Some(ids) if is_mixed => commands_for_ids(&words, "FIND", ids, 1),
        Some(ids) => commands_for_ids(&words, "IDS", ids, MAX_SEARCH_IDS),
    };
    let (mut jobs, mut partial) = (0, None);
    for reply in actions::run_all(&commands, caller, app).await? {
        match reply {
            Reply::Integer(count) => jobs += count,
            Reply::Error(text) if text.starts_with(b"PARTIAL ") && ids.is_some() => {
                // The error begins with the number of jobs that were handled.
                let text = String::from_utf8_lossy(&text).into_owned();
                jobs += text.split(' ').nth(1).and_then(|count| count.parse::<i64>().ok()).unwrap_or(0);
                partial = Some(text);
            }
            Reply::Error(text) => return Err(actions::refusal(&text)),
            _ => return Err(Response::text(500, "the command has not replied with a number\n")),
        }
    }
    Ok(partial.map_or_else(|| json!({ "jobs": jobs }), |error| json!({ "jobs": jobs, "partial": error })))
}

/// ENQUEUE IN or CANCEL IN, and the jobs to which it is limited.
struct Action {
    words: actions::Words,
    ids: Option<Vec<JobId>>,
}

fn parse_action(body: &[u8]) -> Option<Action> {
    let action = object(body, &["order", "queue", "state", "ids"])?;
    let command = match action.get("order")?.as_str()? {
        "queue" => "ENQUEUE",
        "end" => "CANCEL",
        _ => return None,
    };
    let queue = if action["queue"].is_null() { b"*".to_vec() } else { name(&action["queue"])? };
    let mut words = vec![command.into(), b"IN".to_vec(), queue, b"STATE".to_vec()];
    words.push(action.get("state")?.as_str()?.into());
    let Some(ids) = action.get("ids") else { return Some(Action { words, ids: None }) };
    let ids = ids.as_array()?.iter().map(|id| JobId::parse(id.as_str()?.as_bytes()).ok());
    Some(Action { words, ids: Some(ids.collect::<Option<_>>()?) })
}

/// Returns the command with `option` appended, once for every `per_command` of the IDs.
fn commands_for_ids(
    words: &[Vec<u8>],
    option: &str,
    ids: &[JobId],
    per_command: usize,
) -> Vec<actions::Words> {
    let list = |ids: &[JobId]| ids.iter().map(JobId::to_string).collect::<Vec<_>>().join(",");
    ids.chunks(per_command).map(|ids| [words, &[option.into(), list(ids).into()]].concat()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(body: &str) -> Option<Vec<String>> {
        let line = |words: &actions::Words| words.join(&b' ').escape_ascii().to_string();
        let Action { words, ids } = parse_action(body.as_bytes())?;
        let commands = ids.map_or(vec![words.clone()], |ids| commands_for_ids(&words, "IDS", &ids, 2));
        Some(commands.iter().map(line).collect())
    }

    #[test]
    fn an_action_on_all_matches_is_one_command() {
        let all = r#"{"order": "queue", "queue": null, "state": "dead"}"#;
        assert_eq!(lines(all), Some(vec!["ENQUEUE IN * STATE dead".into()]));
        let some = r#"{"order": "end", "queue": "q", "state": "waiting", "find": "x y"}"#;
        assert_eq!(lines(some), None, "an ignored condition would select too many jobs");
        assert_eq!(lines(r#"{"order": "flushall", "state": "dead"}"#), None);
    }

    #[test]
    fn ids_select_only_their_jobs() {
        let of = |ids: &str| lines(&format!(r#"{{"order": "end", "state": "dead", "ids": {ids}}}"#));
        let id = "D-d4b00577-BCslPUWLwDHs4w7On7XFOoD4-05a1";
        let expected =
            [format!("{id},{id}"), id.into()].map(|ids| format!("CANCEL IN * STATE dead IDS {ids}"));
        assert_eq!(of(&format!(r#"["{id}", "{id}", "{id}"]"#)), Some(expected.into()));
        assert_eq!(of("[]"), Some(vec![]));
        assert_eq!((of("null"), of(r#"["D-"]"#)), (None, None));
    }
}
