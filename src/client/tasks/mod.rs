//! Typed, async tasks on tokio. They need the feature `tasks`, and a server of version 0.14.0 or later.
//!
//! A [`Task`] is a queue whose jobs have JSON as their body and result, with the format and the defaults of the Python
//! and Node.js packages. So each language can run the tasks of the others.
//!
//! ```no_run
//! use disque::tasks::{Disque, Error, Failure, Job, Task, Worker};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Mail {
//!     to: String,
//! }
//!
//! const SEND: Task<Mail, usize> = Task::new("emails").max_attempts(3);
//!
//! async fn send(mail: Mail, job: Job) -> Result<usize, Failure> {
//!     if !mail.to.contains('@') {
//!         return Err(Failure::from("no recipient").for_good());
//!     }
//!     job.progress("sending");
//!     Ok(mail.to.len())
//! }
//!
//! # async fn example(shutdown: impl Future<Output = ()>) -> Result<(), Error> {
//! let disque = Disque::new("queue-1:7711,queue-2:7711")?;
//!
//! // In the application:
//! let handle = SEND.enqueue(&disque, &Mail { to: "alice@example.com".into() }).await?;
//! let length = handle.result().await?;
//!
//! // In the worker:
//! Worker::new(disque).concurrency(50).task(SEND, send).run_until(shutdown).await?;
//! # Ok(()) }
//! ```
//!
//! A few threads own blocking [`Client`](super::Client)s, and do all the talking to the cluster. So a runtime that is
//! busy or blocked loses no lease. The runtime needs its time driver.
//!
//! Each attempt runs in a `tracing` span named `job`. Failures, outages and lost leases are events.

// The producer's side, from the top down.
mod task;

mod handle;
mod members;
mod new_job;
mod status;

mod adding;
mod capture;
mod options;
mod outage;
mod pipeline;
mod pipelining;
mod producer;
mod waiting;

// The worker's side, from the top down.
mod worker;

mod declaring;
mod fetching;
mod periodic;
mod watchdog;

mod around;
mod attempt;
mod capacity;
mod chaining;
mod final_failure;
mod job;
mod misfits;
mod run;
mod settling;

// What both sides use.
mod byte_forms;
mod callbacks;
mod census;
mod error;
mod json;
mod legacy;
mod lookup;
mod partition;
mod tags;
mod threads;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use super::{Aborted, AddOptions, Config, Failure, JobId};
pub use around::{Next, Success};
pub use chaining::{Step, Successor};
pub use error::Error;
pub use handle::Handle;
pub use job::Job;
pub use members::{BatchMember, BatchProgress, Descendants, MemberState};
pub use new_job::NewJob;
pub use periodic::Periodic;
pub use producer::Disque;
pub use status::{State, Status, Why};
pub use task::Task;
pub use worker::Worker;

/// Locks a mutex. None of them is held while the application's code runs, so a panic leaves no half-made change.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
