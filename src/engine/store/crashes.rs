//! Keeps a job that crashes its worker from taking the same other jobs with it again and again.
//!
//! A *crash* is a lease that expires after the connection that fetched the job has closed. The jobs of a crashed worker return
//! together, so they would meet again. A job is a *suspect* after two crashes in a row, or after one before its last attempt.
//!
//! This node delivers one suspect at a time, whatever their queues, and briefly backs the others off. Once eight have not
//! crashed, each further one lets one more run at once, so that the jobs of a lost machine do not run one by one. A crash starts
//! over at one.

use std::collections::BTreeMap;

use super::{Due, Store};
use crate::bus::Counts;
use crate::engine::api::input::HandedJob;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::extras::HISTORY;
use crate::types::{JobId, Millis, UnixMillis, attempts};

/// After this time, a suspect that still runs no longer keeps others back. Each further crash of both makes it four times as long.
const WATCH_TIME: Millis = Millis(10_000);
/// So many suspects run one by one, which separates all jobs of a typical worker.
const SINGLE_RUNS: usize = 8;
/// The most suspects that are watched at once.
const MAX_WATCHED: usize = 256;
/// The shortest backoff of a suspect that must wait, and the time between the ends of two such backoffs.
const PAUSE: Millis = Millis(250);
const SPACING: Millis = Millis(2);
/// Fewer orphans than these are not searched for outdated ones.
const MIN_PRUNED: usize = 64;

/// Whether other suspects ran during the delivery that has crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The job was a suspect, and the only one.
    Alone,
    AmongOthers,
}

/// A suspect that a worker has.
#[derive(Clone, Copy, Debug)]
struct Watched {
    job: HandedJob,
    delivered_at: UnixMillis,
    crashes: u32,
    is_exclusive: bool,
}

impl Watched {
    /// Until when it keeps back a suspect with so many crashes. One with fewer has not shared its further crashes.
    fn keeps_back_until(&self, crashes: u32) -> UnixMillis {
        self.delivered_at + Millis(WATCH_TIME.0 << (2 * crashes.min(self.crashes).saturating_sub(2)))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Crashes {
    /// The deliveries whose connections have closed. Their workers may still end them through others.
    orphans: BTreeMap<JobId, (HandedJob, Crash)>,
    /// How many orphans were left by the last search for outdated ones.
    orphans_kept: usize,
    watched: Vec<Watched>,
    /// The suspects that have outlasted their watch time.
    unwatched: Vec<HandedJob>,
    /// The suspect that was delivered last, if no other was running then.
    alone: Option<HandedJob>,
    /// How many suspects have passed since the last crash.
    passed: usize,
    last_pause_ends_at: UnixMillis,
}

impl Crashes {
    /// Whether a suspect may have to wait.
    #[inline(always)]
    pub(super) fn may_hold_back(&self) -> bool {
        !self.watched.is_empty()
    }
}

impl Store {
    /// Records that the connection which has fetched these jobs has closed.
    pub(crate) fn note_worker_left(&mut self, jobs: &[HandedJob]) {
        let Store { crashes, jobs: table, .. } = self;
        for job in jobs.iter().filter(|job| job.id.is_at_least_once() && table.find_in_flight(job).is_some())
        {
            let crash = if crashes.alone == Some(*job) { Crash::Alone } else { Crash::AmongOthers };
            crashes.orphans.insert(job.id, (*job, crash));
            if crashes.watched.extract_if(.., |watched| watched.job == *job).count() > 0 {
                crashes.passed = 0;
            }
        }
        if crashes.orphans.len() >= MIN_PRUNED.max(2 * crashes.orphans_kept) {
            crashes.orphans.retain(|_, (job, _)| table.find_in_flight(job).is_some());
            crashes.orphans_kept = crashes.orphans.len();
        }
    }

    /// Returns whether the lease of a job, which is expiring now, is a crash.
    pub(crate) fn take_crash(&mut self, index: JobIndex) -> Option<Crash> {
        let (job, crash) = self.crashes.orphans.remove(&self.jobs[index].id)?;
        self.jobs.find_in_flight(&job)?;
        self.crashes.passed = 0;
        Some(crash)
    }

    pub(crate) fn crashes_in_a_row(&self, index: JobIndex) -> u32 {
        attempts::crashes_in_a_row(self.jobs.extras_at(index).get(HISTORY).unwrap_or_default())
    }

    /// Returns how the delivery of a job would be watched, if it is a suspect.
    fn as_suspect(&self, index: JobIndex) -> Option<Watched> {
        let job =
            Some(&self.jobs[index]).filter(|job| job.additional_deliveries() > 0 && job.has_extras())?;
        let crashes = Some(self.crashes_in_a_row(index)).filter(|crashes| *crashes > 0)?;
        let is_last = self.retry_rules(index).limit.is_reached(self.jobs.failures(index) + 1);
        (crashes > 1 || is_last).then(|| Watched {
            job: HandedJob {
                id: job.id,
                nacks: job.nacks(),
                additional_deliveries: job.additional_deliveries(),
            },
            delivered_at: self.now,
            crashes,
            // It has crashed among other suspects, and this attempt decides whether it was the cause.
            is_exclusive: crashes > 2 && is_last,
        })
    }

    /// Watches a job that is being delivered, if it is a suspect.
    #[inline(never)]
    pub(super) fn watch_if_suspect(&mut self, index: JobIndex) {
        let Some(suspect) = self.as_suspect(index) else { return };
        let Store { crashes, jobs, .. } = self;
        let has_ended =
            |job: &mut HandedJob| jobs.find_in_flight(job).is_none() || crashes.orphans.contains_key(&job.id);
        while crashes.unwatched.pop_if(has_ended).is_some() {}
        crashes.alone = (crashes.watched.is_empty() && crashes.unwatched.is_empty()).then_some(suspect.job);
        crashes.watched.push(suspect);
    }

    /// Backs the next job of a queue off if it is a suspect that must wait, and returns whether it did. The job uses no permit.
    pub(super) fn hold_back_suspect(&mut self, queue: QueueId) -> bool {
        let next = self.queues.queue(queue).filter(|queue| queue.has_next());
        let Some(index) = next.and_then(|queue| queue.likely_next(&self.jobs)) else { return false };
        self.review_watched();
        let Some(suspect) = self.as_suspect(index) else { return false };
        let Crashes { watched, passed, last_pause_ends_at, .. } = &mut self.crashes;
        let rivals = watched.iter().filter(|other| self.now < other.keeps_back_until(suspect.crashes));
        let is_exclusive = suspect.is_exclusive || rivals.clone().any(|other| other.is_exclusive);
        let most = (*passed + 2).saturating_sub(SINGLE_RUNS).clamp(1, MAX_WATCHED);
        if rivals.count() < if is_exclusive { 1 } else { most } {
            return false;
        }
        *last_pause_ends_at = (*last_pause_ends_at + SPACING).max(self.now + PAUSE);
        let pause = last_pause_ends_at.since(self.now);
        self.take_out_of_queue(index);
        self.set_due(index, Due::Backoff(pause));
        self.announce(index, Counts::NONE);
        true
    }

    /// Whether a job that backs off does so because of [`Store::hold_back_suspect`].
    pub(crate) fn is_held_back_as_suspect(&self, index: JobIndex) -> bool {
        self.jobs[index].requeue_at() <= self.crashes.last_pause_ends_at && self.as_suspect(index).is_some()
    }

    /// Stops watching the suspects that have passed: their workers have outlived them, or their watch time.
    fn review_watched(&mut self) {
        let Store { crashes, jobs, now, .. } = self;
        let has_passed = |watched: &mut Watched| {
            watched.keeps_back_until(watched.crashes) <= *now || jobs.find_in_flight(&watched.job).is_none()
        };
        for Watched { job, .. } in crashes.watched.extract_if(.., has_passed) {
            crashes.passed += 1;
            crashes.unwatched.extend(jobs.find_in_flight(&job).map(|_| job));
        }
    }
}
