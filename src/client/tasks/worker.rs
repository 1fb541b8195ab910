//! [`Worker`]: its declarations, and the start of its threads.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::around::{self, Returned};
use super::capacity::Capacity;
use super::json::{self, Decoded};
use super::periodic::Declaration;
use super::run::{Decoder, Run, Served, Work};
use super::threads::{self, Threads};
use super::{Disque, Error, Job, Next, Periodic, Step, Success, Task};
use super::{chaining, declaring, fetching, final_failure, lock, settling, watchdog};
use crate::client::context::MAX_RESULT_BYTES;
use crate::client::renewal::Renewal;
use crate::client::worker::{DEFAULT_GRACE, FIRST_RENEWAL};
use crate::client::{self, Config, Failure, Stop, panics};
use crate::types::extras::NO_RESULT;

/// How many jobs are given back or looked up at once.
const CALL_THREADS_MAX: usize = 8;
/// A worker needs one open GETJOB, and one more for each task with a `concurrency` or partitions, up to this limit.
const FETCH_THREADS_MAX: usize = 8;
/// How long a dropped worker may delay the end of its runtime.
const EXIT_DELAY_MAX: Duration = watchdog::SHUTDOWN_HOLD.saturating_add(Duration::from_secs(5));

/// Runs the jobs of tasks, each as a future that is spawned on the current runtime.
///
/// * `Ok` acknowledges the job with its result, of up to 64 KiB. `Err` and a panic fail the attempt; [`Failure`] gives
///   more control.
/// * A time limit, a cancellation and the end of the grace period abort the future at its next `await`. Code that
///   blocks its thread cannot be aborted: its job is given back a second later, and the code runs on. Move such
///   code to `spawn_blocking` together with its [`Job`], and call [`Job::check`] there.
/// * A job whose data serde rejects, or has a field that the task lacks, waits for a newer worker. Inside flattened
///   structs and enums that are untagged or have a `tag`, only `deny_unknown_fields` finds such a field.
/// * The worker declares the options of its tasks to the cluster, so they also apply to the jobs of other producers.
/// * The worker fails over to other nodes, and keeps trying through an outage.
#[must_use = "a worker does nothing until `run_until` is awaited"]
pub struct Worker {
    disque: Disque,
    tasks: Vec<Served>,
    schedules: Vec<Declaration>,
    around: Vec<around::Hook>,
    /// The hooks for final failures with the queues of their tasks, until the worker starts.
    final_hooks: Vec<(String, final_failure::Hook)>,
    concurrency: usize,
    grace: Duration,
    deploy_window: Duration,
    /// The first mistake in the declarations.
    mistake: Option<Error>,
}

impl Worker {
    /// Creates a worker without tasks.
    pub fn new(disque: Disque) -> Worker {
        Worker {
            disque,
            tasks: Vec::new(),
            schedules: Vec::new(),
            around: Vec::new(),
            final_hooks: Vec::new(),
            concurrency: 10,
            grace: DEFAULT_GRACE,
            deploy_window: Duration::from_secs(3600),
            mistake: None,
        }
    }

    /// Sets how many jobs run at once. The default is 10.
    pub fn concurrency(self, concurrency: usize) -> Worker {
        Worker { concurrency, ..self }
    }

    /// Sets how long running jobs may go on after the shutdown has begun. They are then aborted, and return to their
    /// queues without using up an attempt. The default is 30 s.
    ///
    /// Code that still has its [`Job`] after a time limit gets the same time to stop. After the grace period, such code
    /// gets ten more seconds, in which no other worker gets the job.
    pub fn grace(self, grace: Duration) -> Worker {
        Worker { grace, ..self }
    }

    /// Sets how long a job waits for a worker that understands its data, before it is dead-lettered. The default is an
    /// hour.
    pub fn deploy_window(self, deploy_window: Duration) -> Worker {
        Worker { deploy_window, ..self }
    }

    /// Serves a task with this handler. The tasks of a worker take turns.
    pub fn task<A, R, Fault, Outcome>(
        self,
        task: Task<A, R>,
        handler: impl Fn(A, Job) -> Outcome + Send + Sync + 'static,
    ) -> Worker
    where
        A: DeserializeOwned + Send + 'static,
        R: Serialize + DeserializeOwned,
        Fault: Into<Failure>,
        Outcome: Future<Output = Result<R, Fault>> + Send + 'static,
    {
        self.serve(task, handler, |result| storable(json::encode(&result)))
    }

    /// Like [`Worker::task`], for a handler that may return a successor instead of a result.
    ///
    /// If the server lacks the memory, disk, quota or replicas for the successor, the worker keeps trying for a minute.
    /// The job then runs again, without having used up an attempt. Any other refusal fails the attempt.
    pub fn step<A, R, Fault, Outcome>(
        self,
        task: Task<A, R>,
        handler: impl Fn(A, Job) -> Outcome + Send + Sync + 'static,
    ) -> Worker
    where
        A: DeserializeOwned + Send + 'static,
        R: Serialize + DeserializeOwned,
        Fault: Into<Failure>,
        Outcome: Future<Output = Result<Step<R>, Fault>> + Send + 'static,
    {
        self.serve(task, handler, |step| match step {
            Step::Done(result) => storable(json::encode(&result)),
            Step::Then(successor) => Returned::Successor(successor),
        })
    }

    fn serve<A, R, Value, Fault, Outcome>(
        mut self,
        task: Task<A, R>,
        handler: impl Fn(A, Job) -> Outcome + Send + Sync + 'static,
        convert: impl Fn(Value) -> Returned + Copy + Send + Sync + 'static,
    ) -> Worker
    where
        A: DeserializeOwned + Send + 'static,
        Fault: Into<Failure>,
        Outcome: Future<Output = Result<Value, Fault>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let decoder: Decoder = Box::new(move |data, job| {
            let (Decoded { value, unknown_field }, handler) =
                (json::decode_data(data)?, Arc::clone(&handler));
            let work: Work = Box::pin(async move {
                let returned = handler(value, job).await.map_err(Into::into)?;
                Ok(Success(Some(convert(returned))))
            });
            Ok(Decoded { value: work, unknown_field })
        });
        let queue = self.queue_of(task);
        if self.serves(&queue) {
            self.mistake.get_or_insert(Error::Declaration(format!("the task {queue} has two handlers")));
        }
        let (declared, was_in_partition) = (task.declared, false.into());
        self.tasks.push(Served { queue, declared, decoder, final_hook: None, was_in_partition });
        self
    }

    /// Runs every handler inside this hook, as to report errors. The hook awaits [`Next`], and returns its outcome or
    /// another one. The first hook is the outermost.
    ///
    /// The hook sees a panic, a time limit, a cancellation and the end of the grace period as failures. After such an
    /// abort it has five seconds, and cannot make the job succeed.
    pub fn around<Outcome>(mut self, hook: impl Fn(Job, Next) -> Outcome + Send + Sync + 'static) -> Worker
    where
        Outcome: Future<Output = Result<Success, Failure>> + Send + 'static,
    {
        self.around.push(Arc::new(move |job, next| Box::pin(hook(job, next))));
        self
    }

    /// Calls the hook after this worker has dead-lettered a job of the task, as to mark an order as failed. That
    /// includes a callback whose batch has failed. The hook gets the job's data and its last failure.
    ///
    /// It runs outside [`Worker::around`], has 30 seconds, and is never repeated. Its error or panic is only logged. It
    /// does not run if the data does not fit, or if the server dead-letters the job by itself, as after a lost machine.
    pub fn on_final_failure<A, R, Fault, Outcome>(
        mut self,
        task: Task<A, R>,
        hook: impl Fn(A, Failure, Job) -> Outcome + Send + Sync + 'static,
    ) -> Worker
    where
        A: DeserializeOwned + Send + 'static,
        Fault: Into<Failure>,
        Outcome: Future<Output = Result<(), Fault>> + Send + 'static,
    {
        let (queue, hook) = (self.queue_of(task), Arc::new(hook));
        let decoding: final_failure::Hook = Box::new(move |data, failure, job| {
            let hook = Arc::clone(&hook);
            Box::pin(async move {
                let data = json::decode_data(&data)?.value;
                hook(data, failure, job).await.map_err(Into::into)
            })
        });
        self.final_hooks.push((queue, decoding));
        self
    }

    /// Declares that one of this worker's tasks runs periodically, with this data.
    ///
    /// While the worker runs, it keeps the cluster's schedules of its tasks in line with these declarations. If workers
    /// of several versions run, the newest has its way.
    pub fn schedule<A: Serialize + DeserializeOwned, R>(
        mut self,
        task: Task<A, R>,
        periodic: Periodic,
        data: &A,
    ) -> Worker {
        let queue = self.queue_of(task);
        match task.job(data).and_then(|job| Ok((job.draft.stated()?, job.draft.json))) {
            Ok((stated, json)) => self.schedules.push(periodic.declare(queue, json, stated)),
            Err(error) => _ = self.mistake.get_or_insert(error),
        }
        self
    }

    /// Runs jobs until `shutdown` completes, and then for up to the grace period.
    ///
    /// Fails for a mistake in the declarations, and for an error that would recur, such as a wrong password. Dropping
    /// the future stops the worker without a grace period. If `main` then returns, the runtime waits up to 15 seconds
    /// for the jobs to be given back.
    pub async fn run_until(mut self, shutdown: impl Future) -> Result<(), Error> {
        self.check()?;
        panics::record_locations();
        let (sender, ended) = oneshot::channel();
        let run = self.start(sender)?;
        let mut guard = StopOnDrop { run: &run, ended };
        let mut shutdown = pin!(shutdown);
        poll_fn(|context| {
            if !run.stop.is_stopped() && shutdown.as_mut().poll(context).is_ready() {
                tracing::info!("the worker stops after its running jobs");
                run.begin_stop();
            }
            Pin::new(&mut guard.ended).poll(context).map(drop)
        })
        .await;
        drop(guard);
        let error = lock(&run.error).take();
        // The last owner waits for the renewal thread, which may be waiting for a node.
        drop(threads::spawn("disque-end", move || drop(run)));
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Returns the queue of a task that is served, scheduled or given a hook. All of these apply to the whole task.
    fn queue_of<A, R>(&mut self, task: Task<A, R>) -> String {
        let queue = task.queue(&self.disque);
        if task.partition.is_some() {
            let why = format!("{queue} is a partition; give the worker the whole task");
            self.mistake.get_or_insert(Error::Declaration(why));
        }
        queue
    }

    fn serves(&self, queue: &str) -> bool {
        self.tasks.iter().any(|task| task.queue == queue)
    }

    fn check(&mut self) -> Result<(), Error> {
        let refuse = |text: &str| Err(Error::Declaration(text.to_owned()));
        self.mistake.take().map_or(Ok(()), Err)?;
        if self.disque.shared.capture.is_some() {
            return refuse("a worker needs a cluster; in a test, call the handler with Job::for_test");
        }
        if self.tasks.is_empty() {
            return refuse("the worker has no task");
        }
        if self.concurrency == 0 {
            return refuse("the concurrency must be at least 1");
        }
        for Served { queue, .. } in &self.tasks {
            let takes_its_jobs = |task: &&Served| task.queue != *queue && task.serves(queue.as_bytes());
            if let Some(task) = self.tasks.iter().find(takes_its_jobs) {
                return refuse(&format!(
                    "{queue} is a partition of the task {}; give it another name",
                    task.queue
                ));
            }
        }
        for (queue, hook) in self.final_hooks.drain(..) {
            let Some(task) = self.tasks.iter_mut().find(|task| task.queue == queue) else {
                return refuse(&format!("the task {queue} has a hook, but no handler in this worker"));
            };
            if task.final_hook.replace(hook).is_some() {
                return refuse(&format!("the task {queue} has two hooks for its final failure"));
            }
        }
        for (at, Declaration { name, queue, .. }) in self.schedules.iter().enumerate() {
            if !self.serves(queue) {
                return refuse(&format!("the task {queue} has a schedule, but no handler in this worker"));
            }
            if self.schedules[..at].iter().any(|earlier| earlier.name == *name) {
                return refuse(&format!("two schedules of the task {queue} need different names"));
            }
        }
        Ok(())
    }

    /// Starts the threads. `ended` is closed when the worker has stopped, and stops the worker when it is closed.
    fn start(self, ended: oneshot::Sender<()>) -> Result<Arc<Run>, client::Error> {
        let Worker { disque, tasks, schedules, around, concurrency, grace, deploy_window, .. } = self;
        let config = with_unique_name(disque.shared.config.clone());
        let declared = Vec::from_iter(tasks.iter().map(|task| task.declared));
        let special = declared.iter().filter(|task| task.concurrency.is_some() || task.is_partitioned);
        let fetchers = FETCH_THREADS_MAX.min(1 + special.count());
        let run = Arc::new(Run {
            capacity: Capacity::new(concurrency, &declared),
            disque,
            tasks,
            around,
            deploy_window,
            runtime: tokio::runtime::Handle::current(),
            running: Default::default(),
            renewal: Renewal::start(config.clone(), FIRST_RENEWAL)?,
            calls: Threads::for_calls(&config, CALL_THREADS_MAX),
            acks: settling::ack_thread(&config),
            links: chaining::threads(&config),
            stop: Stop::default(),
            end: Stop::default(),
            error: Default::default(),
        });
        let shared = Arc::clone(&run);
        threads::spawn("disque-watchdog", move || watchdog::watch(&shared, grace, ended))?;
        for _ in 0..fetchers {
            let (run, config) = (Arc::clone(&run), config.clone());
            threads::spawn("disque-fetch", move || fetching::serve(&run, config))?;
        }
        let shared = Arc::clone(&run);
        threads::spawn("disque-declare", move || declaring::repeat(&shared, config, &schedules))?;
        let queues: Vec<_> = run.tasks.iter().map(|task| task.queue.as_str()).collect();
        tracing::info!(?queues, concurrency, "the worker has started");
        Ok(run)
    }
}

/// Stops a worker whose future is dropped, and keeps its process alive until the jobs are given back.
struct StopOnDrop<'a> {
    run: &'a Run,
    ended: oneshot::Receiver<()>,
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        if self.run.end.is_stopped() {
            return;
        }
        self.run.begin_stop();
        self.ended.close();
        // A runtime waits for its blocking tasks when it is dropped, and one that goes on is not held up.
        let wait = WaitOnDrop(self.run.end.clone());
        drop(self.run.runtime.spawn_blocking(move || drop(wait)));
    }
}

/// Waits for the worker's end. A runtime that is shutting down drops a blocking task instead of starting it.
struct WaitOnDrop(Stop);

impl Drop for WaitOnDrop {
    fn drop(&mut self) {
        self.0.sleep(EXIT_DELAY_MAX);
    }
}

/// Replaces a result that cannot be stored with the reason. The handler has done its work, so the job must not run again.
fn storable(result: Result<String, String>) -> Returned {
    let why = match result {
        Ok(json) if json.len() <= MAX_RESULT_BYTES => return Returned::Result(json),
        Ok(json) => format!("it has {} bytes, and the limit is {MAX_RESULT_BYTES}", json.len()),
        Err(why) => why,
    };
    tracing::error!("the job is acknowledged without its result: {why}");
    Returned::Result(format!("{NO_RESULT}{why:.1000}"))
}

/// Names the connections `HOST-RANDOM:PID`, because containers can share a host name and a process ID.
fn with_unique_name(config: Config) -> Config {
    let (mut config, random) = (config.named_after_process(), getrandom::u32().unwrap_or_default());
    if let Some((host, pid)) = config.name.as_deref().and_then(|name| name.rsplit_once(':')) {
        config.name = Some(format!("{host}-{random:08x}:{pid}"));
    }
    config
}
