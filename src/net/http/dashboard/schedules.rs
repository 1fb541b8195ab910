//! Schedules in the dashboard: their next and last runs, and their actions.

use serde_json::{Value, json};

use super::members::{self, Member};
use super::{actions, edits, jobs, json as shown, queries};
use crate::engine::ScheduleDetails;
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::request::Request;
use crate::net::http::response::Response;
use crate::net::security::filter;
use crate::resp::Reply;
use crate::types::extras::LAST_ERROR;

/// The schedules that the caller may see, with the states of their last jobs, and their failed jobs.
pub(super) async fn list(caller: &Caller, app: &App) -> Result<Value, Response> {
    let mut schedules = app.event_loop.read(|engine, _| engine.schedules()).await?;
    schedules.retain(|schedule| filter::sees_schedule(&caller.user, schedule));
    let failures = if schedules.is_empty() { Default::default() } else { app.cluster_failures().await? };
    let mut last_jobs = Vec::from_iter(schedules.iter().filter_map(|it| it.last_job).map(Member::new));
    members::look_up(&mut last_jobs, |found| caller.sees(found), app).await?;
    let mut last_jobs = last_jobs.iter();
    let rows = schedules.iter().map(|schedule| {
        let mut row = row(schedule);
        let last = schedule.last_job.and_then(|_| last_jobs.next()?.latest.as_ref());
        row["outcome"] = last.map(members::state_of).into();
        row["failures"] = failures.of_schedule(&schedule.name, caller);
        row["may"] = allowed_actions(schedule, caller);
        row
    });
    Ok(json!({ "schedules": rows.collect::<Value>() }))
}

/// Returns which actions the dashboard offers on a schedule.
fn allowed_actions(details: &ScheduleDetails, caller: &Caller) -> Value {
    let may = |command| {
        caller.may_change(&details.name, command) && caller.may_change(details.schedule.queue(), command)
    };
    json!({
        "run": may("cron|run"),
        "pause": may("cron|pause"),
        "resume": may("cron|resume"),
        "delete": may("cron|del"),
        "edit": may("cron|set"),
    })
}

fn row(details: &ScheduleDetails) -> Value {
    let field_of_schedule = |name| {
        let mut fields = details.schedule.fields();
        fields.find(|(field, _, _)| *field == name).map(|(_, _, value)| shown::bytes(value))
    };
    json!({
        "name": shown::bytes(&details.name),
        "schedule": field_of_schedule("schedule"),
        "tz": field_of_schedule("tz"),
        "queue": field_of_schedule("queue"),
        "body": field_of_schedule("body"),
        "options": edits::options_of(&details.schedule),
        "error": details.schedule.extras().get(LAST_ERROR).map(shown::bytes),
        "paused": details.is_paused,
        "next": details.next,
        "last": details.last,
        "job": details.last_job.map(|id| String::from_utf8_lossy(&id.text()).into_owned()),
    })
}

/// Runs an action on a schedule. For a run, `known` says that an earlier job has the schedule's key, so none was added.
pub(super) async fn act(request: &Request, caller: &Caller, app: &App) -> Result<Value, Response> {
    let words = actions::parse(request, action)?;
    let schedules = app.event_loop.read(|engine, _| engine.schedules()).await?;
    let run = schedules.iter().find(|it| words[1] == b"RUN" && *it.name == *words[2]);
    let earlier = match run.and_then(|it| Some((it.schedule.queue(), it.schedule.unique()?.key))) {
        Some((queue, key)) => jobs::show(&[b"KEY", queue, &key], caller, app).await,
        None => Reply::Nil,
    };
    let reply = actions::run(words, caller, app).await?;
    if reply == Reply::Integer(0) {
        return Err(Response::text(400, "there is no such schedule any more\n"));
    }
    let is_known = queries::field(&earlier, "id").is_some_and(|id| id.bytes() == reply.bytes());
    Ok(json!({ "id": reply.bytes().map(shown::bytes), "known": is_known }))
}

/// The CRON RUN, PAUSE, RESUME or DEL that a request's body asks for.
fn action(body: &[u8]) -> Option<Vec<Vec<u8>>> {
    let body = shown::object(body, &["name", "action"])?;
    let subcommand = match body.get("action")?.as_str()? {
        "run" => "RUN",
        "pause" => "PAUSE",
        "resume" => "RESUME",
        "delete" => "DEL",
        _ => return None,
    };
    Some(vec![b"CRON".to_vec(), subcommand.into(), shown::name(body.get("name")?)?])
}
