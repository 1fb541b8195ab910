//! The worker loop: fetches jobs, runs the handler, acknowledges the jobs, and recovers from lost nodes.
//!
//! A job is *held* from its fetch until its handler ends. Meanwhile a background thread (`Renewal`) renews
//! its *lease*, the time for which this worker has the job to itself. A *successor* is a job that the handler
//! adds together with the acknowledgement.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::lease::Lease;
use super::renewal::Renewal;
use super::successor::Successor;
use super::{Aborted, Client, Config, Error, Failure, GetOptions, Job, JobContext, JobId, Stop, panics};

/// The timeout of one GETJOB, which bounds how soon an idle worker notices a stop. Closing the connection would be
/// quicker, but could lose a job that is being delivered.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_millis(500);
/// The initial and the maximum backoff while no node can be used.
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(20);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The defaults of [`Worker::first_renewal`] and [`Worker::grace`].
pub(super) const FIRST_RENEWAL: Duration = Duration::from_millis(400);
pub(super) const DEFAULT_GRACE: Duration = Duration::from_secs(30);
/// A job that fails twice within this time got no backoff from the server.
const SPIN_WINDOW: Duration = Duration::from_millis(500);

/// Fetches jobs and passes them to a handler, one at a time. For concurrency, run several workers, each in its own
/// thread.
///
/// * `Ok` acknowledges the job. `Err` returns it to its queue with the text of the error, which SHOW reports and a
///   dead letter keeps; [`Failure`] gives more control. A panic counts as an error. The server delays the retries
///   of a job, and a queue whose jobs fail is served after the others until a job succeeds.
/// * Once [`JobContext::check`] has returned [`Aborted::Shutdown`], the job returns to its queue whatever the handler
///   returns, and uses up no attempt.
/// * While jobs are held, WORKING renews their leases before the retry time is over. That needs a retry time of a
///   second or more.
/// * The worker fails over to other nodes, and keeps trying indefinitely. Only a permanent error, such as a wrong
///   password or a refused command, ends the loop.
pub struct Worker {
    config: Config,
    queues: Vec<Vec<u8>>,
    count: u32,
    first_renewal: Duration,
    time_limit: Option<Duration>,
    grace: Duration,
    stop: Stop,
}

/// The statistics of a finished worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Jobs done and acknowledged.
    pub done: u64,
    /// Jobs whose handler failed.
    pub failed: u64,
    /// Jobs that were fetched but not started when the worker was stopped. They were requeued.
    pub returned: u64,
    /// Leases renewed by WORKING.
    pub renewed: u64,
    /// How often the worker backed off because no node could be used.
    pub interruptions: u64,
}

impl Worker {
    /// Creates a worker for these queues. Earlier queues are served first. `["PATTERN", "news.*"]` serves all
    /// queues with that prefix.
    pub fn new<Queue: AsRef<[u8]>>(config: Config, queues: impl IntoIterator<Item = Queue>) -> Worker {
        let queues = queues.into_iter().map(|queue| queue.as_ref().to_vec()).collect();
        let (first_renewal, grace) = (FIRST_RENEWAL, DEFAULT_GRACE);
        let mut config = config.named_after_process();
        config.sharing = Some(Arc::default());
        Worker { config, queues, count: 1, first_renewal, time_limit: None, grace, stop: Stop::default() }
    }

    /// Fetches up to `count` jobs at once. That saves round trips, but keeps the waiting jobs from other workers.
    /// If the process crashes, they use up an attempt too. The default is 1.
    #[must_use]
    pub fn count(self, count: u32) -> Worker {
        Worker { count, ..self }
    }

    /// Sets the time until a job's first lease renewal. Later renewals follow the retry time that WORKING returns.
    ///
    /// The default is 400 ms, since a retry time may be as short as a second. A larger value saves messages if your
    /// retry times are longer.
    #[must_use]
    pub fn first_renewal(self, first_renewal: Duration) -> Worker {
        Worker { first_renewal, ..self }
    }

    /// After this time a running job is given back as failed, even if its handler hangs, and [`JobContext::check`]
    /// returns [`Aborted::TimeLimit`]. No limit by default.
    #[must_use]
    pub fn time_limit(self, time_limit: Duration) -> Worker {
        Worker { time_limit: Some(time_limit), ..self }
    }

    /// How long after the stop [`JobContext::check`] begins to return [`Aborted::Shutdown`]. 30 s by default.
    #[must_use]
    pub fn grace(self, grace: Duration) -> Worker {
        Worker { grace, ..self }
    }

    /// Returns a handle that ends [`Worker::run`] from another thread.
    pub fn stop_handle(&self) -> Stop {
        self.stop.clone()
    }

    /// Runs `work` on each job until the worker is stopped.
    pub fn run<Fault: Into<Failure>>(
        self,
        mut work: impl FnMut(&Job) -> Result<(), Fault>,
    ) -> Result<Report, Error> {
        self.run_with(|job, _| work(job))
    }

    /// Like [`Worker::run`], for a handler that observes cancellation or has a result.
    ///
    /// ```no_run
    /// use disque::client::{Config, Failure, Worker};
    /// use std::time::Duration;
    ///
    /// let worker = Worker::new(Config::new("localhost")?, ["reports"]).time_limit(Duration::from_secs(600));
    /// worker.run_with(|job, context| -> Result<(), Failure> {
    ///     for line in job.body.split(|byte| *byte == b'\n') {
    ///         context.check()?;
    ///         println!("{} bytes", line.len());
    ///     }
    ///     Ok(())
    /// })?;
    /// # Ok::<(), disque::client::Error>(())
    /// ```
    pub fn run_with<Fault: Into<Failure>>(
        self,
        mut work: impl FnMut(&Job, &mut JobContext) -> Result<(), Fault>,
    ) -> Result<Report, Error> {
        panics::record_locations();
        let mut run = Run {
            worker: &self,
            client: Client::new(self.config.clone()),
            renewal: Renewal::start(self.config.clone(), self.first_renewal)?,
            unacknowledged: VecDeque::new(),
            failing: Vec::new(),
            recent_failures: HashSet::new(),
            recent_since: Instant::now(),
            backoff: BACKOFF_MIN,
            report: Report::default(),
        };
        // The renewal thread may need the connection between two fetches, to repeat a NACK.
        while !run.client.while_idle(|| self.stop.is_stopped()) {
            match run.acknowledge().and_then(|()| run.fetch()) {
                Ok(jobs) => jobs.iter().for_each(|job| run.handle(job, &mut work)),
                Err(error) if error.is_passing() => run.back_off(),
                Err(error) => return Err(error),
            }
        }
        run.acknowledge()?;
        run.report.renewed = run.renewal.renewed();
        Ok(run.report)
    }
}

/// The state of a running worker.
struct Run<'a> {
    worker: &'a Worker,
    client: Client,
    renewal: Renewal,
    /// Jobs that are done, until a node has accepted the acknowledgement.
    unacknowledged: VecDeque<Done>,
    /// Queues whose jobs failed since the last success. They are served last, so that they cannot starve the others.
    failing: Vec<Vec<u8>>,
    /// The jobs that failed since `recent_since`.
    recent_failures: HashSet<JobId>,
    recent_since: Instant,
    backoff: Duration,
    report: Report,
}

struct Done {
    id: JobId,
    result: Option<Vec<u8>>,
    /// The successor job, with the lease that is needed to return this job if the successor is refused.
    successor: Option<(Successor, Option<Lease>)>,
}

/// Returns the words after FROM. The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
pub(super) fn as_names(mut queues: Vec<&[u8]>) -> Vec<&[u8]> {
    if let [first, second] = queues[..]
        && first.eq_ignore_ascii_case(b"pattern")
    {
        queues.push(second);
    }
    queues
}

impl Run<'_> {
    fn fetch(&mut self) -> Result<Vec<Job>, Error> {
        let mut queues: Vec<_> = self.worker.queues.iter().collect();
        queues.sort_by_key(|queue| self.failing.contains(queue));
        let options = GetOptions::new().count(self.worker.count).timeout(FETCH_TIMEOUT);
        let queues: Vec<_> = queues.into_iter().map(Vec::as_slice).collect();
        let is_pattern = matches!(&self.worker.queues[..], [_, second] if second.ends_with(b"*"));
        let queues = if is_pattern { queues } else { as_names(queues) };
        let jobs = self.client.get_jobs(&queues, options.tokens())?;
        self.backoff = BACKOFF_MIN;
        if let Some(current) = &self.client.current {
            self.renewal.hold(jobs.iter().map(|job| Lease::new(job, current.peer())));
        }
        Ok(jobs)
    }

    /// Runs the handler on one job, and acknowledges or returns the job.
    fn handle<Fault: Into<Failure>>(
        &mut self,
        job: &Job,
        work: &mut impl FnMut(&Job, &mut JobContext) -> Result<(), Fault>,
    ) {
        let Worker { stop, time_limit, grace, .. } = self.worker;
        // An at-most-once job cannot be requeued, so it is processed even after a stop.
        if stop.is_stopped() && job.id.is_at_least_once() {
            self.report.returned += 1;
            return self.give_back(&job.id, None);
        }
        // A job can be cancelled, lost or given back while it waits behind another of its batch.
        let signal = self.renewal.begin(&job.id, *time_limit);
        let Some(signal) = signal.filter(|signal| matches!(signal.reason(), None | Some(Aborted::TimeLimit)))
        else {
            return self.renewal.forget(&job.id);
        };
        let mut context = JobContext::new(signal, self.renewal.reporter(job.id), stop.clone(), *grace);
        match self.client.while_idle(|| panics::catch(|| work(job, &mut context).map_err(Into::into))) {
            Ok(Ok(())) if context.was_interrupted() => {
                self.failed(job, &Failure::from(Aborted::Shutdown).interrupted());
            }
            Ok(Ok(())) => self.done(job.id, context),
            Ok(Err(failure)) if context.was_interrupted() => self.failed(job, &failure.interrupted()),
            Ok(Err(failure)) | Err(failure) => self.failed(job, &failure),
        }
    }

    fn done(&mut self, id: JobId, context: JobContext) {
        let (result, successor) = context.into_outcome();
        // Keeps the lease, to return the job if the successor is refused.
        let successor = successor.map(|successor| (successor, self.renewal.release(&id)));
        self.renewal.forget(&id);
        self.failing.clear();
        self.report.done += 1;
        self.unacknowledged.push_back(Done { id, result, successor });
        // The job stays in `unacknowledged`, and the main loop tries again.
        if self.acknowledge().is_err() {
            self.back_off();
        }
    }

    fn failed(&mut self, job: &Job, failure: &Failure) {
        self.report.failed += 1;
        self.give_back(&job.id, Some(failure));
        if !self.failing.contains(&job.queue) {
            self.failing.push(job.queue.clone());
        }
        // Without backoff on the server, a job that always fails would spin.
        if self.recent_since.elapsed() > SPIN_WINDOW {
            self.recent_failures.clear();
            self.recent_since = Instant::now();
        }
        let has_just_failed = !self.recent_failures.insert(job.id);
        if has_just_failed && job.nacks > 1 {
            self.worker.stop.sleep(BACKOFF_MIN);
        }
    }

    fn give_back(&mut self, id: &JobId, failure: Option<&Failure>) {
        if let Some(lease) = self.renewal.release(id) {
            self.return_lease(lease, failure);
        }
    }

    /// Returns a job to its queue, as failed if `failure` is given. An unconfirmed NACK is left to the
    /// renewal thread to repeat.
    fn return_lease(&mut self, lease: Lease, failure: Option<&Failure>) {
        // After a lost lease, this would queue a job that another worker is running.
        let is_ours = matches!(lease.signal.reason(), None | Some(Aborted::TimeLimit));
        if (is_ours || failure.is_some_and(|failure| failure.for_good))
            && lease.give_back(&mut self.client, failure)
            && let Some(failure) = failure
        {
            self.renewal.report_later(lease, failure.clone());
        }
    }

    /// Acknowledges the finished jobs in order. After an error, the remaining ones stay for the next call.
    fn acknowledge(&mut self) -> Result<(), Error> {
        while let Some(Done { id, result, successor }) = self.unacknowledged.front() {
            if let Some((successor, lease)) = successor {
                let lease = lease.clone();
                let outcome = self.client.ack_then(id, 0, result.as_deref(), successor);
                outcome.map(drop).or_else(|error| self.chain_failed(lease, error))?;
                self.unacknowledged.pop_front();
                continue;
            }
            match result.as_ref().map(|result| self.client.ack_with_result(id, result)) {
                Some(Ok(_)) => {}
                // A result that the server cannot store must not make the job run again.
                None | Some(Err(Error::Refused { .. })) => _ = self.client.ack(&[*id])?,
                Some(Err(error)) => return Err(error),
            }
            self.unacknowledged.pop_front();
        }
        Ok(())
    }

    /// Handles an error of ACKJOB … THEN. If the successor was refused, the job counts as failed, since
    /// acknowledging it alone would break the chain. Other errors are returned.
    fn chain_failed(&mut self, lease: Option<Lease>, error: Error) -> Result<(), Error> {
        let is_refused = matches!(error, Error::Refused { .. } | Error::Invalid(_));
        if !is_refused || matches!(error.code(), Some("LEAVING" | "LOADING")) {
            return Err(error);
        }
        self.report.done -= 1;
        self.report.failed += 1;
        if let Some(lease) = lease {
            self.return_lease(lease, Some(&Failure::from(error)));
        }
        Ok(())
    }

    fn back_off(&mut self) {
        self.report.interruptions += 1;
        self.worker.stop.sleep(self.backoff);
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
    }
}
