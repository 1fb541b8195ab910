//! Leaves jobs whose data does not fit their task to a newer worker, unless no task has enqueued them.

use std::time::{Duration, SystemTime};

use super::options::Declared;
use super::run::{Leased, Run};
use super::{Job, legacy};
use crate::client::peers::Peer;
use crate::client::{Client, Failure, Fields, Reply, words};

/// Begins the last error of a job that waits for a newer worker. The time of the first refusal follows.
const NEEDS_NEWER_WORKER: &str = "NeedsNewerWorker: since ";
/// The bounds of the pause before such a job is offered again.
const DEPLOY_PAUSE_MIN: Duration = Duration::from_secs(1);
const DEPLOY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Whether a job without the marker is a task's. It is taken for one if it cannot be looked up.
pub(super) fn is_unmarked_task(client: &mut Client, job: &Job, node: &Peer, declared: &Declared) -> bool {
    show(client, job, node).is_none_or(|shown| legacy::is_task(&shown, declared))
}

fn show(client: &mut Client, job: &Job, node: &Peer) -> Option<Fields> {
    Fields::from_reply(&client.run_at(node, &words(&[b"SHOW", &job.id().text()])).ok()?)
}

/// Whether the job's schedule has other data by now. Such a job would only keep the new ticks from running.
fn is_outdated_tick(client: &mut Client, job: &Job, shown: &Fields) -> bool {
    let schedule = job.attribute("schedule").and_then(|name| client.schedule(name).ok()?);
    schedule.is_some_and(|schedule| shown.get("body").and_then(Reply::bytes) != Some(&schedule.body[..]))
}

/// Returns how to give back a job whose data does not fit. During a rolling deploy, new producers enqueue data that only
/// new workers understand.
pub(super) fn leave_to_newer_worker(client: &mut Client, run: &Run, leased: &Leased, why: &str) -> Failure {
    let Leased { job, lease, .. } = leased;
    let (now, shown) = (SystemTime::now(), show(client, job, &lease.node));
    let recorded = shown.as_ref().and_then(|shown| {
        let last_error = shown.text("last-error")?;
        humantime::parse_rfc3339(last_error.strip_prefix(NEEDS_NEWER_WORKER)?.split_once(": ")?.0).ok()
    });
    let (waited, pause) = match shown {
        Some(_) => {
            let waited = recorded.and_then(|since| now.duration_since(since).ok()).unwrap_or_default();
            (waited, (waited / 10).clamp(DEPLOY_PAUSE_MIN, DEPLOY_PAUSE_MAX))
        }
        // A worker that may not use SHOW always pauses for the longest time, and can therefore count the pauses.
        None => {
            let pauses = u32::try_from(job.0.number.saturating_sub(job.attempt())).unwrap_or(u32::MAX);
            (DEPLOY_PAUSE_MAX.saturating_mul(pauses), DEPLOY_PAUSE_MAX)
        }
    };
    // A job that no task has enqueued comes from no newer version of that task. A producer without a package shows by a
    // key that it follows the guide.
    let is_plain = job.0.task_format == 0
        && shown.as_ref().is_some_and(|shown| shown.get("key").is_none() && !legacy::may_be_task(shown));
    let is_outdated = shown.is_some_and(|shown| is_outdated_tick(client, job, &shown));
    if is_plain || is_outdated || waited >= run.deploy_window || !job.id().is_at_least_once() {
        return Failure::from(why).for_good();
    }
    if recorded.is_none() {
        tracing::warn!("the job waits up to {:?} for a newer worker: {why}", run.deploy_window);
    }
    let since = humantime::format_rfc3339_seconds(recorded.unwrap_or(now));
    Failure::from(format!("{NEEDS_NEWER_WORKER}{since}: {why}")).snooze(pause)
}
