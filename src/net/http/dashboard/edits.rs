//! The commands for the dashboard's forms: a new job, a queue's policy, a schedule.
//!
//! Each form arrives as a JSON object, and becomes the arguments of one command. `None` means that the form is
//! malformed. `name` decodes any text field, which may be a string or base64.

use serde_json::Value;

use super::actions::Words;
use super::json::{name, object};
use crate::engine::Schedule;
use crate::net::http::response::Response;
use crate::resp::split_quoted;
use crate::types::extras::{ExtraKind, LAST_ERROR, Pairs};
use crate::types::quoting::printable;

/// How long a new job waits for its replicas, in milliseconds.
const REPLICATION_TIMEOUT: &[u8] = b"5000";

/// Builds ADDJOB from the form for a new job.
pub(super) fn add_job(body: &[u8]) -> Option<Result<Words, Response>> {
    let form = object(body, &["queue", "body", "options"])?;
    let job =
        vec![b"ADDJOB".to_vec(), name(&form["queue"])?, name(&form["body"])?, REPLICATION_TIMEOUT.to_vec()];
    with_options(job, &form)
}

/// Builds QCONF SET from the policy form, or QCONF DEL for a null value.
pub(super) fn set_policy(body: &[u8]) -> Option<Words> {
    let form = object(body, &["queue", "field", "value"])?;
    let (queue, field) = (name(&form["queue"])?, name(&form["field"])?);
    Some(match form.get("value")? {
        Value::Null => vec![b"QCONF".to_vec(), b"DEL".to_vec(), queue, field],
        value => vec![b"QCONF".to_vec(), b"SET".to_vec(), queue, field, name(value)?],
    })
}

/// Builds CRON SET from the schedule form.
pub(super) fn set_schedule(body: &[u8]) -> Option<Result<Words, Response>> {
    let form = object(body, &["name", "schedule", "tz", "queue", "body", "options"])?;
    let mut words = vec![b"CRON".to_vec(), b"SET".to_vec(), name(&form["name"])?, name(&form["schedule"])?];
    if form.get("tz").is_some_and(|zone| zone != "") {
        words.extend([b"TZ".to_vec(), name(&form["tz"])?]);
    }
    words.extend([b"QUEUE".to_vec(), name(&form["queue"])?, b"BODY".to_vec(), name(&form["body"])?]);
    with_options(words, &form)
}

/// Appends a form's options, which are split with the quoting rules of the command-line client.
fn with_options(words: Words, form: &Value) -> Option<Result<Words, Response>> {
    let options = split_quoted(form.get("options").map_or(Some(""), Value::as_str)?.as_bytes());
    let mistake = |_| Response::text(400, "a quote in the options is not closed, or no space follows it\n");
    Some(options.map(|options| [words, options].concat()).map_err(mistake))
}

/// Returns the CRON SET options that recreate this schedule, except for its time, time zone, queue and body.
pub(super) fn options_of(schedule: &Schedule) -> String {
    // The extras are the options that the schedule gives its jobs. `LAST_ERROR` is a status, not an option.
    let of_jobs = schedule.extras().known().filter(|(row, _)| row.tag != LAST_ERROR);
    let mut words = Vec::new();
    for (field, kind, value) in
        schedule.fields().chain(of_jobs.map(|(row, value)| (row.name, row.kind, value)))
    {
        let option = field.replace("default-", "default ").replace('-', "").to_uppercase();
        let number = || value.try_into().map_or(0, i64::from_le_bytes);
        match (field, kind) {
            ("schedule" | "tz" | "queue" | "body", _) => {}
            // This is the default.
            ("missed", _) if value == b"one" => {}
            // The value is itself the option's keyword.
            ("replication", _) => words.push(word(&value.to_ascii_uppercase())),
            ("replace" | "barrier", _) => words.push(option),
            (_, ExtraKind::Pairs) => words.extend(
                Pairs::new(value).flat_map(|(name, value)| ["ATTR".to_owned(), word(name), word(value)]),
            ),
            (_, ExtraKind::Span) => words.extend([option, duration(number())]),
            (_, ExtraKind::Integer) => words.extend([option, number().to_string()]),
            _ => words.extend([option, word(value)]),
        }
    }
    words.join(" ")
}

/// Formats milliseconds in the largest unit that needs no fraction.
fn duration(millis: i64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| millis % size == 0).unwrap_or((1, "ms"));
    if millis == 0 { "0".to_owned() } else { format!("{}{unit}", millis / size) }
}

/// Quotes an argument so that [`split_quoted`] parses it back to the same bytes.
fn word(bytes: &[u8]) -> String {
    match printable(bytes) {
        Some(text) if !text.is_empty() && !text.contains([' ', '"', '\'', '\\']) => text.to_owned(),
        Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
        None => format!("\"{}\"", bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>()),
    }
}
