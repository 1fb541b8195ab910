//! Encodes the replies that are lists of names and values: SHOW, JSCAN … REPLY ALL, QSTAT, LIMIT GET and CRON GET.
//!
//! The order of fields is frozen, because some libraries read them by position. Add new fields only at the
//! end.
//!
//! A spilled body is not part of the job's details: the engine's `Effects` hold the read that will provide
//! it.

use crate::engine::{
    Effects, GlobalAbout, GlobalFigures, JobDetails, LimitDetails, QueueDetails, ScheduleDetails,
    StatusReport,
};
use crate::resp::{Output, Protocol, Value, write};
use crate::types::after;
use crate::types::attempts::{self, FailedAttempt};
use crate::types::batch::MemberRow;
use crate::types::extras::{self, Audience, ENDED_IN, ExtraKind, ExtraRow, HISTORY, LAST_ERROR, Pairs};
pub use crate::types::job_view::WorkerFacts;
use crate::types::why::Why;
use crate::types::{Body, Millis, NodeId, QueueFigures, QueueUse};

/// Encodes the reply to SHOW: 15 pairs, then the extras that the job has. A long body is not copied.
pub(super) fn job(job: &JobDetails, effects: &Effects, protocol: Protocol, out: &mut Output) {
    job_with(job, &[], 0, effects, protocol, out);
}

/// Encodes the reply to SHOW … WORKER. `worker` is `None` if it is unknown, as after its connection has
/// closed.
#[cfg_attr(not(feature = "internals"), allow(dead_code))]
pub fn job_and_worker(job: &JobDetails, worker: Option<&WorkerFacts>, protocol: Protocol, out: &mut Output) {
    job_and_worker_with(job, worker, &Effects::new(), protocol, out);
}

/// Like [`job_and_worker`], but takes a spilled body from the pending reads of `effects`.
pub(crate) fn job_and_worker_with(
    job: &JobDetails,
    worker: Option<&WorkerFacts>,
    effects: &Effects,
    protocol: Protocol,
    out: &mut Output,
) {
    job_with(job, &worker_fields(job, worker), 0, effects, protocol, out);
}

/// Encodes the reply to SHOW … GLOBAL: that of SHOW with the status, and last the reply to SHOW for a waiting dead letter.
pub(crate) fn status_with(
    report: &StatusReport,
    worker: Option<&WorkerFacts>,
    effects: &Effects,
    protocol: Protocol,
    out: &mut Output,
) {
    let StatusReport { job, letter, .. } = report;
    let error = letter.as_ref().unwrap_or(job).extras.get(LAST_ERROR);
    let mut fields = vec![
        ("status", bulk(report.status.word().as_bytes())),
        ("attempt", count(report.attempt)),
        ("error", error.map_or(Value::NullBulk, bulk)),
        ("silent", count(report.silent)),
    ];
    fields.extend(why_fields(report.why.as_ref(), report.silent.max(report.silent_about_queue).into()));
    if let Some(tally) = report.members {
        let counts = tally.members.into_iter().chain(tally.descendants).map(count);
        fields.extend(TALLY_FIELDS.into_iter().zip(counts));
    }
    if report.with_worker {
        fields.extend(worker_fields(job, worker));
    }
    job_with(job, &fields, letter.iter().len(), effects, protocol, out);
    if let Some(letter) = letter {
        write::bulk(out.bytes_mut(), b"letter");
        job_with(letter, &[], 0, effects, protocol, out);
    }
}

/// The names of a tally's counts, in their order.
const TALLY_FIELDS: [&str; 10] = [
    "members-open",
    "members-succeeded",
    "members-failed",
    "members-cancelled",
    "members-unknown",
    "descendants-open",
    "descendants-succeeded",
    "descendants-failed",
    "descendants-cancelled",
    "descendants-unknown",
];

fn why_fields(why: Option<&Why>, silent: u64) -> [(&'static str, Value); 4] {
    let field = |value: &dyn Fn(&Why) -> Option<Value>| why.and_then(value).unwrap_or(Value::NullBulk);
    [
        ("wait-reason", field(&|why| Some(bulk(why.reason.word().as_bytes())))),
        ("wait-on", field(&|why| (!why.on.is_empty()).then(|| bulk(&why.on)))),
        ("wait-until", field(&|why| why.until.map(|at| count(at.0)))),
        ("wait-text", field(&|why| Some(bulk(why.text(silent).as_bytes())))),
    ]
}

/// Builds the reply to MEMBERS.
pub(super) fn members(cursor: u32, rows: &[MemberRow]) -> Value {
    let row = |row: &MemberRow| {
        let queue = if row.queue.is_empty() { Value::NullBulk } else { bulk(&row.queue) };
        Value::Array(vec![
            bulk(&row.member.text()),
            bulk(row.state.word().as_bytes()),
            bulk(&row.latest.text()),
            queue,
        ])
    };
    Value::Array(vec![bulk(cursor.to_string().as_bytes()), Value::Array(rows.iter().map(row).collect())])
}

fn worker_fields(job: &JobDetails, worker: Option<&WorkerFacts>) -> [(&'static str, Value); 4] {
    let worker_field = |value: fn(&WorkerFacts) -> Value| worker.map_or(Value::NullBulk, value);
    [
        ("in-flight", Value::Int(i64::from(job.in_flight))),
        ("worker", worker_field(|worker| bulk(worker.address.as_bytes()))),
        ("worker-name", worker_field(|worker| bulk(&worker.name))),
        ("delivered-at", worker_field(|worker| count(worker.since.0))),
    ]
}

/// Encodes the fixed fields, the body, the extras, the fields in `more`, and the history if the job has one. The caller
/// appends `later_pairs` further fields.
fn job_with(
    job: &JobDetails,
    more: &[(&str, Value)],
    later_pairs: usize,
    effects: &Effects,
    protocol: Protocol,
    out: &mut Output,
) {
    let (fields, is_plain) = (job_fields(job), more.is_empty());
    let history = job
        .extras
        .get(HISTORY)
        .map(|history| ("history", Value::Array(attempts::entries(history).map(failed_attempt).collect())));
    let members = after::list(&job.extras).map(|_| {
        // Clients take a job with the field `after` for a waiting one.
        let name = if after::is_awaiting(&job.extras) { "after" } else { "members" };
        (name, Value::Array(after::members(&job.extras, 0).map(|id| bulk(&id.text())).collect()))
    });
    let more = more.iter().chain(&members).chain(&history);
    let bytes = out.bytes_mut();
    // The 1 is the body.
    let pairs = fields.len() + 1 + job.extras.known().count() + more.clone().count() + later_pairs;
    write::array(bytes, 2 * pairs);
    for (name, value) in fields {
        write::bulk(bytes, name.as_bytes());
        value.encode(protocol, bytes);
    }
    write::bulk(bytes, b"body");
    match &job.body {
        _ if is_plain && super::last_release::write_shown_body(job, effects, out) => {}
        // A spilled body. Details without a queue are of a job that has ended or is not known here, and show
        // none.
        None if let Some(body) = effects.shown_body(&job.id).filter(|_| job.queue.is_some()) => {
            super::encoding::spilled_bulk(body, out)
        }
        None => write::null(out.bytes_mut(), protocol),
        Some(Body::Small(body)) => write::bulk(out.bytes_mut(), body),
        Some(Body::Shared(body)) => super::encoding::shared_bulk(body, out),
    }
    for (row, value) in job.extras.known() {
        write::bulk(out.bytes_mut(), row.name.as_bytes());
        extra(row, value).encode(protocol, out.bytes_mut());
    }
    for (name, value) in more {
        write::bulk(out.bytes_mut(), name.as_bytes());
        value.encode(protocol, out.bytes_mut());
    }
}

fn failed_attempt(failure: FailedAttempt<'_>) -> Value {
    fields([
        ("attempt", count(failure.attempt)),
        ("failed-at", count(failure.at.0)),
        ("cause", bulk(failure.cause.word().as_bytes())),
        ("reason", if failure.reason.is_empty() { Value::NullBulk } else { bulk(failure.reason) }),
    ])
}

/// Returns the rows of the extras that GETJOB … WITHATTRS includes.
pub(super) fn extras_for_workers() -> impl Iterator<Item = &'static ExtraRow> {
    extras::ROWS.iter().filter(|row| row.audience == Audience::Workers)
}

/// Builds the reply to CRON GET: name, state and run times, then the definition, then the extras of its jobs.
pub(super) fn schedule(schedule: &ScheduleDetails) -> Value {
    let date = |date: &Option<String>| date.as_ref().map_or(Value::NullBulk, |date| bulk(date.as_bytes()));
    let head = [
        ("name", bulk(&schedule.name)),
        ("state", bulk(if schedule.is_paused { b"paused" } else { b"active" })),
        ("next-run", date(&schedule.next)),
        ("last-run", date(&schedule.last)),
        ("last-job", schedule.last_job.map_or(Value::NullBulk, |job| bulk(&job.text()))),
    ];
    let definition = schedule.schedule.fields().map(|(name, kind, value)| (name, typed_value(kind, value)));
    let extras = schedule.schedule.extras().known().map(|(row, value)| (row.name, extra(row, value)));
    fields(head.into_iter().chain(definition).chain(extras))
}

/// Converts an extra to a RESP value. `value` is empty if the job lacks the extra.
pub(super) fn extra(row: &ExtraRow, value: &[u8]) -> Value {
    typed_value(row.kind, value)
}

fn typed_value(kind: ExtraKind, value: &[u8]) -> Value {
    match kind {
        ExtraKind::Pairs => {
            Value::Array(Pairs::new(value).flat_map(|(name, value)| [bulk(name), bulk(value)]).collect())
        }
        ExtraKind::Text => bulk(value),
        // A deduplication key, which is shown without the hash that precedes it.
        ExtraKind::Marked => bulk(value.get(extras::KEY_MARK_LEN..).unwrap_or_default()),
        ExtraKind::Integer => {
            value.try_into().map_or(Value::NullBulk, |value| Value::Int(i64::from_le_bytes(value)))
        }
        ExtraKind::Span => {
            value.try_into().map_or(Value::NullBulk, |ms| count(Millis(u64::from_le_bytes(ms)).secs_ceil()))
        }
        ExtraKind::Instant => value.try_into().map_or(Value::NullBulk, |ms| count(u64::from_le_bytes(ms))),
    }
}

fn job_fields(job: &JobDetails) -> [(&'static str, Value); 14] {
    [
        ("id", bulk(&job.id.text())),
        ("queue", job.queue.as_deref().or(job.extras.get(ENDED_IN)).map_or(Value::NullBulk, bulk)),
        ("state", bulk(job.state_word().as_bytes())),
        ("repl", count(job.replicate)),
        ("ttl", count(job.ttl.secs_ceil())),
        ("ctime", count(job.ctime.0)),
        ("delay", count(job.delay.secs_ceil())),
        ("retry", count(job.retry.secs_ceil())),
        ("nacks", count(job.nacks)),
        ("additional-deliveries", count(job.additional_deliveries)),
        ("nodes-delivered", nodes(&job.nodes_delivered)),
        ("nodes-confirmed", nodes(&job.nodes_confirmed)),
        ("next-requeue-within", within(job.next_requeue)),
        ("next-awake-within", within(job.next_awake)),
    ]
}

/// Builds the reply to QSTAT: the 10 pairs of Disque 1.0-rc1, then the newer ones. Times are in seconds.
pub(super) fn queue(queue: &QueueDetails, paused_topic: Option<&[u8]>) -> Value {
    let fields = [
        ("name", bulk(&queue.name)),
        ("len", count(queue.len)),
        ("age", count(queue.age.0 / 1000)),
        ("idle", count(queue.idle.0 / 1000)),
        ("blocked", count(queue.blocked)),
        ("import-from", nodes(&queue.import_from)),
        ("import-rate", count(queue.import_rate)),
        ("jobs-in", count(queue.jobs_in)),
        ("jobs-out", count(queue.jobs_out)),
        ("pause", bulk(queue.pause.word().as_bytes())),
        ("oldest", count(queue.oldest.0 / 1000)),
        ("in-flight", count(queue.in_flight)),
        ("jobs-came", count(queue.moved.came)),
        ("jobs-went", count(queue.moved.went)),
    ];
    let ended = queue.ended.iter().map(|(reason, jobs)| (reason.word(), count(jobs)));
    let arrivals = [
        ("added", count(queue.comings.added)),
        ("nacked", count(queue.comings.nacked)),
        ("timed-out", count(queue.comings.timed_out)),
    ];
    let obstacles = [("held-by", bulk(queue.held_by.as_bytes())), ("groups", count(queue.groups))];
    let topic = paused_topic.map(|topic| ("paused-topic", bulk(topic)));
    let paused = queue.paused_limit.as_deref().map(|limit| (limit, "pause", 0));
    let limit =
        paused.or(queue.limit.as_ref().map(|(limit, name)| (&**name, limit.meter.word(), limit.level())));
    let limit = limit.into_iter().flat_map(|(name, field, level)| {
        [
            ("held-by-limit", bulk(name)),
            ("held-by-field", bulk(field.as_bytes())),
            ("limit-level", Value::Int(level)),
        ]
    });
    let fields = fields.into_iter().chain(ended).chain(arrivals).chain(obstacles).chain(topic).chain(limit);
    Value::Array(fields.flat_map(|(name, value)| [bulk(name.as_bytes()), value]).collect())
}

/// Builds the reply to LIMIT GET.
pub(super) fn limit(limit: &LimitDetails) -> Value {
    let queue = |queue: &QueueUse| {
        fields([
            ("name", bulk(&queue.name)),
            ("running", count(queue.running)),
            ("calls", Value::Int(queue.recent.calls)),
            ("cost", Value::Int(queue.recent.cost)),
            ("waiting", count(queue.is_waiting)),
        ])
    };
    let usage = &limit.usage;
    fields([
        ("name", bulk(&limit.name)),
        ("rate", bulk(&limit.rates[0])),
        ("cost-rate", bulk(&limit.rates[1])),
        ("in-flight", count(limit.in_flight)),
        ("burst", count(limit.burst.0)),
        ("weight", count(limit.weight)),
        ("tasks", Value::Array(limit.tasks.iter().map(|task| bulk(task)).collect())),
        ("rate-level", Value::Int(usage.levels[0])),
        ("cost-level", Value::Int(usage.levels[1])),
        ("running", count(usage.running)),
        ("calls", Value::Int(usage.recent.calls)),
        ("cost", Value::Int(usage.recent.cost)),
        ("active-queues", count(usage.active_queues)),
        ("waiting-queues", count(usage.waiting_queues)),
        ("queues", Value::Array(usage.queues.iter().map(queue).collect())),
    ])
}

/// Builds the reply to QLEN, QSTAT or QSCAN with GLOBAL.
pub(super) fn global(found: &GlobalFigures) -> Value {
    // Where the statistics come from. Unlike a queue's age in QSTAT, their age is in milliseconds.
    let source =
        [("nodes", count(found.nodes)), ("silent", count(found.silent)), ("age", count(found.age.0))];
    let delayed =
        |queue: &QueueFigures| [("delayed", count(queue.delayed)), ("retrying", count(queue.retrying))];
    match found.about {
        GlobalAbout::Len => {
            let len = found.queues.first().map_or(0, |queue| queue.len);
            Value::Array(vec![count(len), count(found.age.0)])
        }
        GlobalAbout::Queue => match found.queues.first() {
            Some(queue) => {
                let why = why_fields(found.why.as_ref(), found.silent);
                fields(queue_statistics(queue).into_iter().chain(source).chain(delayed(queue)).chain(why))
            }
            None => Value::NullArray,
        },
        GlobalAbout::Scan { cursor } => {
            let queues = found
                .queues
                .iter()
                .map(|queue| fields(queue_statistics(queue).into_iter().chain(delayed(queue))));
            let cursor = bulk(cursor.to_string().as_bytes());
            Value::Array(vec![cursor, Value::Array(queues.collect()), fields(source)])
        }
    }
}

fn queue_statistics(queue: &QueueFigures) -> [(&'static str, Value); 7] {
    [
        ("name", bulk(&queue.name)),
        ("len", count(queue.len)),
        ("blocked", count(queue.blocked)),
        ("jobs-in", count(queue.jobs_in)),
        ("jobs-out", count(queue.jobs_out)),
        ("oldest", count(queue.oldest.0 / 1000)),
        ("in-flight", count(queue.in_flight)),
    ]
}

fn fields(fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    Value::Array(fields.into_iter().flat_map(|(name, value)| [bulk(name.as_bytes()), value]).collect())
}

fn bulk(bytes: &[u8]) -> Value {
    Value::Bulk(bytes.to_vec())
}

/// Converts a count to a RESP integer, which is signed. Saturates at `i64::MAX`.
fn count(n: impl Into<u64>) -> Value {
    Value::Int(i64::try_from(n.into()).unwrap_or(i64::MAX))
}

fn nodes(ids: &[NodeId]) -> Value {
    Value::Array(ids.iter().map(|id| bulk(&id.text())).collect())
}

/// Converts the time until an event to milliseconds, or to null if the event never happens.
fn within(span: Option<Millis>) -> Value {
    span.map_or(Value::NullBulk, |span| count(span.0))
}
