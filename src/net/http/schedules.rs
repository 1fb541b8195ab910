//! Schedules on the web page: when they run next, what came of the last run, and the buttons beside them.

use serde_json::{Value, json};

use super::caller::Caller;
use super::request::Request;
use super::response::Response;
use super::{Shared, access, commands, json as shown};
use crate::engine::{JobDetails, ScheduleDetails};
use crate::types::extras::{ENDED, RESULT};

/// All schedules, with what this node knows of their last jobs.
pub(super) fn list(shared: &Shared) -> Result<Response, Response> {
    let schedules = shared.ask_loaded(|server| {
        let schedules = server.engine.schedules().into_iter();
        let with_job = schedules.map(|schedule| {
            let job = schedule.last_job.and_then(|id| server.engine.job(&id));
            (schedule, job)
        });
        with_job.collect::<Vec<_>>()
    })?;
    let rows: Vec<Value> = schedules.iter().map(|(schedule, job)| row(schedule, job.as_ref())).collect();
    Ok(Response::json(&json!({ "schedules": rows })))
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
        "paused": details.is_paused,
        "next": details.next,
        "last": details.last,
        "job": details.last_job.map(|id| String::from_utf8_lossy(&id.text()).into_owned()),
        "state": job.map(JobDetails::state_word),
        "ended": of_job(ENDED),
        "result": of_job(RESULT),
    })
}

/// CRON RUN, PAUSE or RESUME.
pub(super) fn act(request: &Request, caller: &Caller, shared: &Shared) -> Result<Response, Response> {
    access::check_own_page(request)?;
    let wish = shown::object(&request.body, &["name", "action"]);
    let name = wish.as_ref().and_then(|wish| shown::name(wish.get("name")?));
    let action = wish.as_ref().and_then(|wish| wish.get("action")?.as_str());
    let (Some(name), Some(action @ ("run" | "pause" | "resume"))) = (name, action) else {
        let text = "the body is {\"name\": …, \"action\": \"run\", \"pause\" or \"resume\"}\n";
        return Err(Response::text(400, text));
    };
    tracing::info!(
        schedule = %String::from_utf8_lossy(&name), action, peer = %caller.peer,
        "a schedule was told something on the web page"
    );
    commands::run_for_page(
        &[b"CRON".to_vec(), action.to_uppercase().into_bytes(), name.to_vec()],
        caller,
        shared,
    )?;
    Ok(Response::json(&json!({})))
}
