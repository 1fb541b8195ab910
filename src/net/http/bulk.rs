//! The dashboard's bulk actions, which enqueue or cancel many jobs.
//!
//! The dashboard lists the IDs of the jobs before it asks for confirmation, and then sends those IDs. A job that begins
//! to match in between is therefore left alone, and so is one that has left the state that the confirmation named.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::caller::{Caller, source_queue_of};
use super::json::{is_dependent, is_snoozed, name, object};
use super::request::Request;
use super::response::Response;
use super::{App, actions, jobs};
use crate::engine::internal::MAX_JOBS_PER_PAGE;
use crate::resp::Reply;
use crate::types::criteria::MAX_SEARCH_IDS;
use crate::types::extras::PREPARED;
use crate::types::pages::{Matches, Page, PageRequest};
use crate::types::search::Search;
use crate::types::{FoundJob, JobId};

const USAGE: &str = "the body is {\"order\": \"queue\" or \"end\", \"queue\": …, \"state\": …}, and may have either \
                     \"ids\", or \"find\", \"contains\", \"where\" and \"error\", each once\n";

/// The most jobs of one action. Their IDs make a response of about 4 MB.
const MAX_IDS: usize = 100_000;

/// Lists the IDs of the jobs that match a request's search, up to [`MAX_IDS`], and counts the matches beyond those.
/// `snoozed` repeats those of snoozed jobs, which are listed as delayed, but are retrying for commands.
/// `dependent` repeats those that wait for other jobs or will after a redrive, the oldest first, and `prepared` the
/// uncommitted ones.
pub(super) async fn matching_ids(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let search = Search { most: MAX_JOBS_PER_PAGE as u32, ..jobs::search_of(request, app).await? };
    caller.check_queue(search.queue.as_deref())?;
    let _permit = app.searches.begin(caller).await;
    let (mut ids, mut snoozed, mut seen, mut matches) = (Vec::new(), Vec::new(), BTreeSet::new(), 0);
    let (mut dependent, mut prepared) = (Vec::new(), Vec::new());
    let take = |_, asked: &PageRequest, page: Page, next: &mut Option<PageRequest>| {
        let PageRequest::Jobs { search, .. } = asked else { return *next = None };
        let Matches { count, jobs } = page.into_matches();
        matches += if search.after.is_none() { count } else { 0 };
        let listed = jobs.iter().filter(|found| caller.user.may_read(source_queue_of(found)));
        let room = MAX_IDS - ids.len();
        for found in listed.filter(|found| seen.insert(found.job.id)).take(room) {
            ids.push(found.job.id);
            snoozed.extend(is_snoozed(found).then_some(found.job.id));
            dependent.extend(is_dependent(found).then_some((found.job.ctime, found.job.id)));
            prepared.extend(found.job.extras.get(PREPARED).map(|_| found.job.id));
        }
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
    dependent.sort_unstable();
    let dependent: Vec<JobId> = dependent.into_iter().map(|(_, id)| id).collect();
    let [ids, snoozed, dependent, prepared] =
        [ids, snoozed, dependent, prepared].map(|ids| ids.iter().map(JobId::to_string).collect::<Value>());
    Ok(json!({ "ids": ids, "snoozed": snoozed, "dependent": dependent, "prepared": prepared, "more": more }))
}

/// Runs a bulk action, and returns the number of jobs that it has changed. With `ids`, a job for which the outcome is
/// unknown does not stop the others, and `partial` has its error.
pub(super) async fn run(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let Action { words, ids } = actions::parse(request, parse_action, USAGE)?;
    let is_mixed = app.event_loop.read(|engine, _| engine.monitoring().has_member_without_id_lists()).await?;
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
        let expected =
            [format!("{id},{id}"), id.into()].map(|ids| format!("CANCEL IN * STATE dead IDS {ids}"));
        assert_eq!(of(&format!(r#"["{id}", "{id}", "{id}"]"#)), Some(expected.into()));
        assert_eq!(of("[]"), Some(vec![]));
        assert_eq!((of("null"), of(r#"["D-"]"#)), (None, None));
    }
}
