//! The worker's background thread, which renews the leases of its jobs, enforces their time limit, and repeats
//! NACKs during an outage.
//!
//! The worker calls `hold` for the jobs that it has fetched, and `begin` before it runs each one. It then
//! calls `forget` if the job is done, or `release` if it may have to return the job to its queue.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::context::{Aborted, Reporter, Signal};
use super::lease::{Lease, Renewed};
use super::{Client, Config, Error, Failure, JobId};
use crate::types::extras::MAX_PROGRESS;

/// How long the thread sleeps while no job is held.
const IDLE: Duration = Duration::from_secs(60);
/// Progress reports within this time share one renewal.
const PROGRESS_DELAY: Duration = Duration::from_millis(400);
/// The wait before a failure is reported again during an outage.
const REPORT_RETRY: Duration = Duration::from_millis(250);

/// Keeps the leases of held jobs alive.
pub(super) struct Renewal {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    /// The time from fetching a job to its first renewal.
    first: Duration,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    held: Vec<Held>,
    /// The running job and the end of its time limit.
    time_limit: Option<(JobId, Instant)>,
    /// The job that is being renewed at this moment. It must not be returned until the renewal ends: a WORKING that
    /// arrives after the NACK would take it out of the queue again.
    busy: Option<JobId>,
    /// Failures that no node has confirmed, each with the time of its next NACK.
    unreported: VecDeque<(Instant, Lease, Failure)>,
    /// When the thread wakes up by itself, while it sleeps.
    wakes_at: Option<Instant>,
    is_stopping: bool,
    renewed: u64,
}

struct Held {
    lease: Lease,
    /// When the next renewal is due, or `None` if no more are needed.
    due: Option<Instant>,
}

impl Held {
    /// Moves the next renewal forward to send a progress report. Returns whether its time changed.
    fn expedite(&mut self) -> bool {
        let soon = Instant::now() + PROGRESS_DELAY;
        let is_later = self.due.is_some_and(|due| due > soon);
        if is_later {
            self.due = Some(soon);
        }
        is_later
    }
}

impl Renewal {
    pub(super) fn start(config: Config, first: Duration) -> Result<Renewal, Error> {
        // Use a short timeout, so that after a silent node there is still time to renew the lease on another.
        let timeout = config.reply_timeout.min(config.connect_timeout);
        let mut client = Client::new(config.reply_timeout(timeout).rounds(1));
        let shared = Arc::new(Shared::default());
        let thread_shared = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("working".to_string())
            .spawn(move || thread_shared.run(&mut client))
            .map_err(Error::NoThread)?;
        Ok(Renewal { shared, thread: Some(thread), first })
    }

    /// Renews these leases from now on.
    pub(super) fn hold(&self, leases: impl Iterator<Item = Lease>) {
        let due = Instant::now().checked_add(self.first);
        let mut state = self.shared.lock();
        state.held.extend(leases.map(|lease| Held { lease, due }));
        // Most jobs end before their first renewal, and waking the thread for each would cost more than the job.
        if !state.held.is_empty() && state.wakes_at > due {
            self.shared.changed.notify_all();
        }
    }

    /// Starts the time limit of a job and returns its signal. `None` if the job was given back meanwhile.
    pub(super) fn begin(&self, id: &JobId, time_limit: Option<Duration>) -> Option<Arc<Signal>> {
        let mut state = self.shared.lock();
        let signal = Arc::clone(&state.held.iter().find(|held| held.lease.id == *id)?.lease.signal);
        if let Some(deadline) = time_limit.and_then(|limit| Instant::now().checked_add(limit)) {
            signal.set_time_limit(Some(deadline));
            state.time_limit = Some((*id, deadline));
            self.shared.changed.notify_all();
        }
        Some(signal)
    }

    /// Returns a callback that records a job's progress reports for as long as the job is held.
    pub(super) fn reporter(&self, id: JobId) -> Reporter {
        let shared = Arc::clone(&self.shared);
        Box::new(move |text| {
            let text = &text[..text.floor_char_boundary(MAX_PROGRESS)];
            let mut state = shared.lock();
            if let Some(held) = state.held.iter_mut().find(|held| held.lease.id == id) {
                held.lease.progress = Some(text.to_owned());
                if held.expedite() {
                    shared.changed.notify_all();
                }
            }
        })
    }

    /// Stops renewing a job's lease. A renewal may still be in progress.
    pub(super) fn forget(&self, id: &JobId) {
        self.shared.lock().remove(id);
    }

    /// Stops renewing a job's lease and waits for a renewal in progress, so that the job can be returned to its
    /// queue. Returns `None` if the job is no longer held.
    pub(super) fn release(&self, id: &JobId) -> Option<Lease> {
        let lease = self.shared.lock().remove(id);
        self.await_renewal(id);
        lease
    }

    /// Waits until no renewal of this job is in progress.
    pub(super) fn await_renewal(&self, id: &JobId) {
        drop(self.shared.changed.wait_while(self.shared.lock(), |state| state.busy == Some(*id)));
    }

    /// Queues a NACK, which is repeated until a node answers or the worker ends.
    pub(super) fn report_later(&self, lease: Lease, failure: Failure) {
        self.shared.lock().report_later(lease, failure);
        self.shared.changed.notify_all();
    }

    /// Returns the number of successful renewals. Waits for a renewal that is in progress.
    pub(super) fn renewed(&self) -> u64 {
        let idle = self.shared.changed.wait_while(self.shared.lock(), |state| state.busy.is_some());
        idle.unwrap_or_else(PoisonError::into_inner).renewed
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.shared.lock().is_stopping = true;
        self.shared.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // Ignore a panic of the thread: it has no result to return.
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the renewal thread. In order of priority: enforces the time limit, renews due leases, and repeats
    /// NACKs.
    fn run(&self, client: &mut Client) {
        let mut state = self.lock();
        while !state.is_stopping {
            let now = Instant::now();
            if let Some((running, _)) = state.time_limit.take_if(|(_, deadline)| *deadline <= now) {
                // The handler may never return, so the jobs that wait behind it go back too.
                // At-most-once jobs stay, because they cannot be requeued.
                let leases = state.held.extract_if(.., |held| held.lease.id.is_at_least_once());
                let leases: Vec<_> = leases.map(|held| held.lease).collect();
                drop(state);
                leases.into_iter().for_each(|lease| self.abandon(client, lease, running));
                state = self.lock();
                continue;
            }
            let next = state
                .held
                .iter()
                .filter_map(|held| Some((held.due?, &held.lease)))
                .min_by_key(|(due, _)| *due);
            let Some(mut lease) = next.filter(|(due, _)| *due <= now).map(|(_, lease)| lease.clone()) else {
                let report = state.unreported.front().map(|(due, ..)| *due);
                if report.is_some_and(|due| due <= now) {
                    state = self.report_next(client, state);
                    continue;
                }
                // Nothing is due. Sleeps until the next renewal, NACK or time limit.
                let times = next
                    .map(|(due, _)| due)
                    .into_iter()
                    .chain(report)
                    .chain(state.time_limit.map(|(_, deadline)| deadline));
                let wait = times.min().map_or(IDLE, |time| time - now);
                state.wakes_at = Some(now + wait);
                let woken = client.while_idle(|| self.changed.wait_timeout(state, wait));
                state = woken.unwrap_or_else(PoisonError::into_inner).0;
                state.wakes_at = None;
                continue;
            };
            state.busy = Some(lease.id);
            drop(state);
            let outcome = lease.renew(client);
            state = self.lock();
            state.busy = None;
            state.record(lease, &outcome);
            self.changed.notify_all();
        }
    }

    /// Repeats the oldest unconfirmed NACK, and releases the lock meanwhile.
    fn report_next<'a>(
        &'a self,
        client: &mut Client,
        mut state: MutexGuard<'a, State>,
    ) -> MutexGuard<'a, State> {
        let Some((_, lease, failure)) = state.unreported.pop_front() else { return state };
        drop(state);
        if lease.report_again(client, &failure) {
            self.lock().report_later(lease, failure);
        }
        self.lock()
    }

    /// Gives a job back after the `running` one has exceeded its time limit. Only the running job counts as
    /// failed. A job that was cancelled or whose lease is lost is left alone.
    fn abandon(&self, client: &mut Client, lease: Lease, running: JobId) {
        if matches!(lease.signal.reason(), None | Some(Aborted::TimeLimit)) {
            lease.signal.abort(Aborted::TimeLimit);
            let failure = Failure::from(Aborted::TimeLimit);
            if lease.give_back(client, (lease.id == running).then_some(&failure)) {
                self.lock().report_later(lease, failure);
            }
        }
    }
}

impl State {
    fn report_later(&mut self, lease: Lease, failure: Failure) {
        self.unreported.push_back((Instant::now() + REPORT_RETRY, lease, failure));
    }

    fn remove(&mut self, id: &JobId) -> Option<Lease> {
        self.time_limit.take_if(|(running, _)| running == id);
        let at = self.held.iter().position(|held| held.lease.id == *id)?;
        Some(self.held.remove(at).lease)
    }

    /// Stores the lease after a renewal, and schedules the next one.
    fn record(&mut self, lease: Lease, outcome: &Renewed) {
        self.renewed += u64::from(matches!(outcome, Renewed::Yes(_)));
        let due = match outcome {
            Renewed::Yes(wait) | Renewed::No(wait) => Some(Instant::now() + *wait),
            Renewed::Never => None,
        };
        // The same job may have been delivered again meanwhile, with a new lease.
        if let Some(held) = self.held.iter_mut().find(|held| Arc::ptr_eq(&held.lease.signal, &lease.signal)) {
            let latest = std::mem::replace(held, Held { lease, due }).lease.progress;
            // The handler has reported again during the renewal.
            if latest != held.lease.progress {
                held.lease.progress = latest;
                held.expedite();
            }
        }
    }
}
