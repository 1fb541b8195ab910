//! Schedules in the dashboard: their next and last runs, and their actions.

use serde_json::{Value, json};

use super::{edits, json as shown};
use crate::engine::{JobDetails, ScheduleDetails};
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::response::Response;
use crate::net::security::filter;
use crate::types::extras::{ENDED, LAST_ERROR, RESULT};
use crate::types::{EndReason, JobId};

pub(super) const USAGE: &str =
    "the body is {\"name\": …, \"action\": \"run\", \"pause\", \"resume\" or \"delete\"}\n";

/// The schedules that the caller may see, with the states of their last jobs, and their failed jobs.
pub(super) async fn list(caller: &Caller, app: &App) -> Result<Value, Response> {
    let schedules = app.event_loop.read(|engine, _| {
        let schedules = engine.schedules().into_iter();
        let with_job = schedules.map(|schedule| {
            let job = schedule.last_job.and_then(|id| engine.job(&id));
            (schedule, job)
        });
        with_job.collect::<Vec<_>>()
    });
    let mut schedules = schedules.await?;
    schedules.retain(|(schedule, _)| filter::sees_schedule(&caller.user, schedule));
    let failures = if schedules.is_empty() { Default::default() } else { app.cluster_failures().await? };
    // Ask the cluster, because this node may have no replica of a job. Also ask for each job's dead letter, which has a
    // different ID.
    let with_letter = |id: JobId| [id].into_iter().chain(id.later_ids().take(1));
    let ids: Vec<JobId> =
        schedules.iter().filter_map(|(schedule, _)| schedule.last_job).flat_map(with_letter).collect();
    let states = app.states(&ids, |found| caller.sees(found)).await?;
    let rows = schedules.iter().map(|(schedule, job)| {
        let mut row = row(schedule, job.as_ref());
        let last =
            schedule.last_job.into_iter().flat_map(with_letter).filter_map(|id| states.get(&id)).last();
        row["outcome"] = last.map_or(Value::Null, |last| match last.job.extras.get(ENDED) {
            // The other ID is that of the job's dead letter.
            _ if Some(last.job.id) != schedule.last_job => EndReason::Dead.word().into(),
            Some(reason) => shown::bytes(reason),
            None => shown::state(last).0.into(),
        });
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

/// Describes a schedule. `job` is its last job, if this node knows it.
fn row(details: &ScheduleDetails, job: Option<&JobDetails>) -> Value {
    let field_of_schedule = |name| {
        let mut fields = details.schedule.fields();
        fields.find(|(field, _, _)| *field == name).map(|(_, _, value)| shown::bytes(value))
    };
    let of_job =
        |tag| job.and_then(|job| job.extras.get(tag)).map(|value| shown::bytes(shown::start_of(value)));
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
        "state": job.map(JobDetails::state_word),
        "ended": of_job(ENDED),
        "result": of_job(RESULT),
    })
}

/// The CRON RUN, PAUSE, RESUME or DEL that a request's body asks for.
pub(super) fn action(body: &[u8]) -> Option<Vec<Vec<u8>>> {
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
