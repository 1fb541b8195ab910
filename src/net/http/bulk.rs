//! The dashboard's bulk actions, which enqueue or cancel many jobs.
//!
//! The dashboard lists the IDs of the jobs before it asks for confirmation, and then sends those IDs. A job that begins
//! to match in between is therefore left alone, and so is one that has left the state that the confirmation named.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::caller::{Caller, source_queue_of};
use super::json::{name, object};
use super::request::Request;
use super::response::Response;
use super::{App, actions, jobs};
use crate::engine::internal::MAX_JOBS_PER_PAGE;
use crate::resp::Reply;
use crate::types::pages::{Matches, Page, PageRequest};
use crate::types::search::Search;
use crate::types::{FoundJob, JobId};

const USAGE: &str = "the body is {\"order\": \"queue\" or \"end\", \"queue\": …, \"state\": …}, and may have \"find\" \
                     or \"ids\", \"contains\", \"where\" and \"error\", each once\n";

/// The most jobs of one action. Their IDs make a response of about 4 MB.
const MAX_IDS: usize = 100_000;

/// Lists the IDs of the jobs that match a request's search, up to [`MAX_IDS`], and counts the matches beyond those.
pub(super) async fn matching_ids(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let search = Search { most: MAX_JOBS_PER_PAGE as u32, ..jobs::search_of(request, app).await? };
    caller.check_queue(search.queue.as_deref())?;
    let _permit = app.dashboard_scans.acquire().await;
    let (mut ids, mut seen, mut matches) = (Vec::new(), BTreeSet::new(), 0);
    let take = |_, asked: &PageRequest, page: Page, next: &mut Option<PageRequest>| {
        let PageRequest::Jobs { search, .. } = asked else { return *next = None };
        let Matches { count, jobs } = page.into_matches();
        matches += if search.after.is_none() { count } else { 0 };
        let listed = jobs.iter().filter(|found| caller.user.may_read(source_queue_of(found)));
        let room = MAX_IDS - ids.len();
        ids.extend(listed.map(|found| found.job.id).filter(|id| seen.insert(*id)).take(room));
        // A full page may have omitted matches, so ask for the rest of it before the next page.
        let has_rest = jobs.len() == MAX_JOBS_PER_PAGE && ids.len() < MAX_IDS;
        if has_rest {
            *next = Some(asked.clone());
        }
        if let Some(search) = next.as_mut().and_then(PageRequest::search_mut) {
            search.after = jobs.last().map(FoundJob::place).filter(|_| has_rest);
            // Once the list is full, the remaining pages are only counted.
            search.most = if ids.len() < MAX_IDS { search.most } else { 0 };
        }
    };
    // The jobs of a node that does not answer are not listed, so no action applies to them.
    app.scan_nodes(PageRequest::Jobs { search, slot: 0 }, take).await?;
    let more = if ids.len() < MAX_IDS { 0 } else { matches.saturating_sub(MAX_IDS as u64) };
    Ok(json!({ "ids": ids.iter().map(JobId::to_string).collect::<Value>(), "more": more }))
}

/// Runs a bulk action, and returns the number of jobs that it has changed. With `ids`, a job for which the outcome is
/// unknown does not stop the others, and `partial` has its error.
pub(super) async fn run(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let commands = actions::parse(request, commands, USAGE)?;
    let (mut jobs, mut partial) = (0, None);
    for reply in actions::run_all(&commands, caller, app).await? {
        match reply {
            Reply::Integer(count) => jobs += count,
            Reply::Error(text) if text.starts_with(b"PARTIAL ") && commands.len() > 1 => {
                partial = Some(String::from_utf8_lossy(&text).into_owned());
            }
            Reply::Error(text) => return Err(actions::refusal(&text)),
            _ => return Err(Response::text(500, "the command has not replied with a number\n")),
        }
    }
    Ok(partial.map_or_else(|| json!({ "jobs": jobs }), |error| json!({ "jobs": jobs, "partial": error })))
}

/// Builds ENQUEUE IN or CANCEL IN: one command for each of `ids`, or else one for all matching jobs.
fn commands(body: &[u8]) -> Option<Vec<actions::Words>> {
    let action = object(body, &["order", "queue", "state", "ids", "find", "contains", "where", "error"])?;
    let command = match action.get("order")?.as_str()? {
        "queue" => "ENQUEUE",
        "end" => "CANCEL",
        _ => return None,
    };
    let given = |key: &str| action.get(key).filter(|value| !value.is_null());
    let queue = given("queue").map_or(Some(b"*".to_vec()), name)?;
    let mut words = vec![command.into(), b"IN".to_vec(), queue, b"STATE".to_vec()];
    words.push(action.get("state")?.as_str()?.into());
    for (key, option) in [("find", "FIND"), ("contains", "CONTAINS"), ("where", "WHERE"), ("error", "ERROR")]
    {
        // Every release has taken an empty `find` to mean all jobs. The command refuses other empty texts.
        if let Some(text) = given(key).filter(|text| key != "find" || *text != "") {
            words.extend([option.into(), name(text)?]);
        }
    }
    let Some(ids) = action.get("ids") else { return Some(vec![words]) };
    let for_one_job = |id: &Value| {
        // FIND would search for any other text, and could match many jobs.
        let id = JobId::parse(id.as_str()?.as_bytes()).ok()?;
        Some([words.clone(), vec![b"FIND".to_vec(), id.text().to_vec()]].concat())
    };
    ids.as_array()?.iter().map(for_one_job).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(body: &str) -> Option<Vec<String>> {
        let line = |words: &actions::Words| words.join(&b' ').escape_ascii().to_string();
        Some(commands(body.as_bytes())?.iter().map(line).collect())
    }

    #[test]
    fn an_action_on_all_matches_is_one_command() {
        let all = r#"{"order": "queue", "queue": null, "state": "dead", "find": ""}"#;
        assert_eq!(lines(all), Some(vec!["ENQUEUE IN * STATE dead".into()]));
        let some = r#"{"order": "end", "queue": "q", "state": "waiting", "find": "x y"}"#;
        assert_eq!(lines(some), Some(vec!["CANCEL IN q STATE waiting FIND x y".into()]));
        assert_eq!(lines(r#"{"order": "flushall", "state": "dead"}"#), None);
    }

    #[test]
    fn ids_select_only_their_jobs() {
        let of = |ids: &str| lines(&format!(r#"{{"order": "end", "state": "dead", "ids": {ids}}}"#));
        let id = "D-d4b00577-BCslPUWLwDHs4w7On7XFOoD4-05a1";
        assert_eq!(of(&format!(r#"["{id}"]"#)), Some(vec![format!("CANCEL IN * STATE dead FIND {id}")]));
        assert_eq!(of("[]"), Some(vec![]));
        assert_eq!((of("null"), of(r#"["D-"]"#)), (None, None));
    }
}
