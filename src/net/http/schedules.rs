//! Schedules in the dashboard: their next and last runs, and their actions.

use serde_json::{Value, json};

use super::caller::Caller;
use super::response::Response;
use super::{App, edits, json as shown};
use crate::engine::{JobDetails, ScheduleDetails};
use crate::net::security::filter;
use crate::types::extras::{ENDED, LAST_ERROR, RESULT};

pub(super) const USAGE: &str = "the body is {\"name\": …, \"action\": \"run\", \"pause\" or \"resume\"}\n";

/// The schedules that the caller may see, with what this node knows of their last jobs.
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
    let rows: Value = schedules.iter().map(|(schedule, job)| row(schedule, job.as_ref())).collect();
    Ok(json!({ "schedules": rows }))
}

fn row(details: &ScheduleDetails, job: Option<&JobDetails>) -> Value {
    let told = |name| {
        let mut fields = details.schedule.fields();
        fields.find(|(field, _, _)| *field == name).map(|(_, _, value)| shown::bytes(value))
    };
    let of_job =
        |tag| job.and_then(|job| job.extras.get(tag)).map(|value| shown::bytes(shown::start_of(value)));
    json!({
        "name": shown::bytes(&details.name),
        "schedule": told("schedule"),
        "tz": told("tz"),
        "queue": told("queue"),
        "body": told("body"),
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

/// The CRON RUN, PAUSE or RESUME that a request's body asks for.
pub(super) fn action(body: &[u8]) -> Option<Vec<Vec<u8>>> {
    let body = shown::object(body, &["name", "action"])?;
    let action = body.get("action")?.as_str().filter(|action| ["run", "pause", "resume"].contains(action))?;
    Some(vec![b"CRON".to_vec(), action.to_uppercase().into_bytes(), shown::name(body.get("name")?)?])
}
