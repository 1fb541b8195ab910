//! Applies a task's attempts and backoff to jobs that do not carry them, such as those of other producers, and leaves
//! jobs whose data does not fit to a newer worker.
//!
//! All of this needs SHOW. Without it, the server's own limits apply.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use super::adding::RESEND_PREFIX;
use super::isolation::Risk;
use super::options::{DEFAULT_ATTEMPTS, DEFAULT_BACKOFF, Declared, EARLIER_ATTEMPTS, to_range};
use super::run::{Leased, Run};
use super::{Job, status};
use crate::client::peers::Peer;
use crate::client::{Client, Failure, Fields, Reply, words};

/// Begins the last error of a job that waits for a newer worker. The time of the first refusal follows.
const NEEDS_NEWER_WORKER: &str = "NeedsNewerWorker: since ";
/// The bounds of the pause before such a job is offered again.
const DEPLOY_PAUSE_MIN: Duration = Duration::from_secs(1);
const DEPLOY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// In seconds, the TTLs above the default of 0.12.0. SHOW gives a job without a TTL more.
const LONG_TTL: Range<i64> = 86_401..1 << 30;
const NO_LIMIT: u64 = u64::MAX;

/// A job as its node knows it, with the numbers of attempts at which it is dead-lettered.
struct Record {
    shown: Fields,
    has_limit: bool,
    server_limit: u64,
    /// The limit that the server would not apply by itself.
    worker_limit: u64,
    /// The worker names each delay, which overrules a default limit on the server.
    worker_backoff: Option<(Duration, Duration)>,
}

impl Record {
    fn read(client: &mut Client, run: &Run, (job, task): (&Job, usize), node: &Peer) -> Option<Record> {
        let (served, shown) = (&run.tasks[task], show(client, job, node)?);
        let policy = run.disque.shared.policies.of(client, &served.queue).ok()?;
        let of_queue = policy.max_deliveries();
        let of_job = shown.number("max-deliveries").map(i64::unsigned_abs);
        // A dead letter is never dead-lettered again.
        let is_dead_letter = shown.get("dead-letter").is_some();
        let default = shown.number("default-max-deliveries").map(i64::unsigned_abs);
        let is_stated = match of_job {
            Some(own) => own != u64::from(EARLIER_ATTEMPTS) || job.has_own_options(),
            None => default.is_none() && job.has_own_options(),
        };
        let of_worker = served
            .declared
            .attempts()
            .or_else(|| of_job.or(of_queue).is_none().then_some(default.unwrap_or(DEFAULT_ATTEMPTS.into())));
        let backoff = match (shown.text("backoff"), served.declared.backoff) {
            (None, Some(declared)) => Some(declared),
            (own, _) => match own.or(policy.backoff().cloned()).or(shown.text("default-backoff")) {
                Some(range) => to_range(&range),
                None => of_job.is_none().then_some(DEFAULT_BACKOFF),
            },
        };
        let limit = |limit: Option<u64>| limit.filter(|limit| *limit > 0).unwrap_or(NO_LIMIT);
        Some(Record {
            shown,
            has_limit: of_job.or(of_queue).or(default).is_some(),
            server_limit: limit(of_job.or(of_queue).filter(|_| !is_dead_letter)),
            worker_limit: limit(of_worker.filter(|_| !is_stated && !is_dead_letter)),
            worker_backoff: backoff.filter(|_| !is_dead_letter),
        })
    }
}

impl Declared {
    fn attempts(&self) -> Option<u64> {
        if self.lease == Some(Duration::ZERO) { Some(1) } else { self.max_attempts.map(u64::from) }
    }
}

fn show(client: &mut Client, job: &Job, node: &Peer) -> Option<Fields> {
    Fields::from_reply(&client.run_at(node, &words(&[b"SHOW", &job.id().text(), b"HISTORY"])).ok()?)
}

/// Whether [`exhaustion`] is worth its round trip.
pub(super) fn may_be_exhausted(job: &Job, declared: &Declared) -> bool {
    (1..job.attempt()).contains(&declared.attempts().unwrap_or(DEFAULT_ATTEMPTS.into()))
}

/// Returns the final failure of a job that has no attempt left, because its last worker died instead of reporting.
pub(super) fn exhaustion(client: &mut Client, run: &Run, job: (&Job, usize), node: &Peer) -> Option<Failure> {
    let record =
        Record::read(client, run, job, node).filter(|record| job.0.attempt() > record.worker_limit)?;
    Some(
        Failure::from(status::last_error(&record.shown).as_deref().unwrap_or("no attempt is left"))
            .for_good(),
    )
}

/// Returns the risk of a job that must run alone, as `isolation.rs` explains.
pub(super) fn risk(client: &mut Client, run: &Run, job: (&Job, usize), node: &Peer) -> Option<Risk> {
    let record = Record::read(client, run, job, node)?;
    let is_last_attempt = job.0.attempt() >= record.server_limit.min(record.worker_limit);
    match (status::expired_leases(&record.shown), is_last_attempt) {
        (2.., true) => Some(Risk::High),
        (2.., false) | (1, true) => Some(Risk::Low),
        _ => None,
    }
}

/// Returns what the NACK of a failed attempt says.
pub(super) fn judge(client: &mut Client, run: &Run, leased: &Leased, mut failure: Failure) -> Failure {
    let Leased { job, task, lease, .. } = leased;
    // A job that cannot run again is dead-lettered however it fails, since a caller may wait for its end.
    failure.for_good |= !job.id().is_at_least_once();
    let is_open = failure.counts && !failure.for_good;
    let Some(record) = is_open.then(|| Record::read(client, run, (job, *task), &lease.node)).flatten() else {
        return failure;
    };
    // At the server's limit, a plain NACK gives the dead letter the reason `max-deliveries`.
    if job.attempt() >= record.server_limit {
        return failure;
    }
    failure.for_good = job.attempt() >= record.worker_limit;
    failure.delay = failure.delay.or(record.worker_backoff.map(|range| backoff(range, job)));
    failure
}

/// Returns the delay that the server would compute, with a jitter of a tenth.
fn backoff((first, longest): (Duration, Duration), job: &Job) -> Duration {
    let doublings = u32::try_from(job.attempt().saturating_sub(1)).unwrap_or(u32::MAX);
    let delay = first.saturating_mul(2_u32.saturating_pow(doublings)).min(longest);
    (delay / 100).saturating_mul(90 + job.id().slot_bytes() % 21)
}

/// This wants clear signs, since a plain job would otherwise be kept from running.
pub(super) fn was_enqueued_as_task(client: &mut Client, job: &Job, node: &Peer) -> bool {
    show(client, job, node).is_none_or(|shown| {
        let has = |field| shown.get(field).is_some();
        let signs = [
            ["max-deliveries", "default-max-deliveries", "backoff"].into_iter().any(has),
            has("keep"),
            has_long_ttl(&shown),
        ];
        has_generated_key(&shown) || signs.into_iter().filter(|sign| *sign).count() > 1
    })
}

fn has_long_ttl(shown: &Fields) -> bool {
    shown.number("ttl").is_some_and(|ttl| LONG_TTL.contains(&ttl))
}

fn has_generated_key(shown: &Fields) -> bool {
    shown.text("key").is_some_and(|key| key.starts_with(RESEND_PREFIX))
}

/// Whether the job's schedule has other data by now. Such a job would only keep the new ticks from running.
fn is_outdated_tick(client: &mut Client, job: &Job, shown: &Fields) -> bool {
    let schedule = job.attribute("schedule").and_then(|name| client.schedule(name).ok()?);
    schedule.is_some_and(|schedule| shown.get("body").and_then(Reply::bytes) != Some(&schedule.body[..]))
}

/// Returns how to give back a job whose data does not fit. During a rolling deploy, new producers enqueue data that only
/// new workers understand.
pub(super) fn leave_to_newer_worker(client: &mut Client, run: &Run, leased: &Leased, why: &str) -> Failure {
    let Leased { job, task, lease, .. } = leased;
    let (now, record) = (SystemTime::now(), Record::read(client, run, (job, *task), &lease.node));
    let recorded = record.as_ref().and_then(|record| {
        let last_error = record.shown.text("last-error")?;
        humantime::parse_rfc3339(last_error.strip_prefix(NEEDS_NEWER_WORKER)?.split_once(": ")?.0).ok()
    });
    let (waited, pause) = match record {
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
    // A job that no task has enqueued comes from no newer version of that task.
    let is_plain = record.as_ref().is_some_and(|Record { shown, has_limit, .. }| {
        !has_limit && !has_long_ttl(shown) && !has_generated_key(shown)
    });
    let is_outdated = record.is_some_and(|record| is_outdated_tick(client, job, &record.shown));
    if is_plain || is_outdated || waited >= run.deploy_window || !job.id().is_at_least_once() {
        return Failure::from(why).for_good();
    }
    if recorded.is_none() {
        tracing::warn!("the job waits up to {:?} for a newer worker: {why}", run.deploy_window);
    }
    let since = humantime::format_rfc3339_seconds(recorded.unwrap_or(now));
    Failure::from(format!("{NEEDS_NEWER_WORKER}{since}: {why}")).snooze(pause)
}
