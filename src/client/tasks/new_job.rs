//! [`NewJob`]: a job that is yet to be added, by a producer or as a successor.

use std::collections::HashSet;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use super::callbacks::{self, Batch, Member};
use super::options::Declared;
use super::{Disque, Error, Handle, State, pipelining};
use crate::client::options::duration;
use crate::client::{self, AddOptions, JobId, rerun};

/// A job with a result of the type `R`, from [`Task::job`](super::Task::job). Give it options and a batch, and then
/// enqueue it, or return it with [`Step::then`](super::Step::then).
#[must_use = "a job is added only by `enqueue`, by `prepare`, or as a successor"]
pub struct NewJob<R = ()> {
    pub(super) draft: Draft,
    result: PhantomData<fn() -> R>,
}

/// The part of a new job that is the same for all types.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Draft {
    /// The queue's name, without the prefix of the [`Disque`].
    pub(super) name: String,
    pub(super) is_in_partition: bool,
    pub(super) declared: Declared,
    pub(super) json: String,
    /// What the task computes from the data.
    pub(super) cost: Option<u32>,
    pub(super) options: AddOptions,
    pub(super) batch: Batch,
}

impl<R> NewJob<R> {
    pub(super) fn new(draft: Draft) -> NewJob<R> {
        NewJob { draft, result: PhantomData }
    }

    /// Sets the job's own options, such as a delay or a key. They win over those of the task.
    pub fn with(mut self, options: &AddOptions) -> NewJob<R> {
        self.draft.options = options.clone();
        self
    }

    /// Makes the job a callback, which runs once all jobs of `batch` and their descendants have succeeded. Otherwise it
    /// is dead-lettered. It finds their handles in [`Job::batch`](super::Job::batch).
    ///
    /// The server holds the callback until then. It takes up to 100,000 members, from queues that the user may read.
    /// Another call adds further members.
    pub fn after<Other>(self, batch: &[Handle<Other>]) -> NewJob<R> {
        let mut job = self.after_end(batch);
        job.draft.batch.only_if_succeeded = true;
        job
    }

    /// Like [`NewJob::after`], but the callback runs however its members end, unless you also call `after`.
    pub fn after_end<Other>(mut self, batch: &[Handle<Other>]) -> NewJob<R> {
        self.draft.batch.members.extend(batch.iter().map(|handle| handle.job.clone()));
        self
    }

    /// Adds the job, as [`Task::enqueue`](super::Task::enqueue) does.
    pub async fn enqueue(self, disque: &Disque) -> Result<Handle<R>, Error> {
        let (queue, timeout) = (disque.queue_of(&self.draft.name), self.draft.declared.enqueue_timeout);
        let id = self.draft.add(disque, queue.clone()).await?;
        Ok(Handle::new(disque, Member { queue, id }, timeout))
    }

    /// Adds the job, as [`Task::prepare`](super::Task::prepare) does. A callback then waits for its commit and its batch.
    pub async fn prepare(mut self, disque: &Disque, check_after: Duration) -> Result<Handle<R>, Error> {
        if self.draft.is_in_partition {
            let why = "a partition takes no prepared job, since nobody would get its status checks";
            return Err(client::Error::Invalid(why).into());
        }
        self.draft.options = self.draft.options.option("PREPARED", duration(check_after));
        self.enqueue(disque).await
    }
}

impl Draft {
    /// Returns all that the application has stated for the job, with the options that hold a callback.
    pub(super) fn stated(&self) -> Result<AddOptions, client::Error> {
        let mut stated = self.declared.merge(&self.options).or("COST", self.cost, AddOptions::cost);
        if !self.batch.members.is_empty() {
            let mut seen = HashSet::new();
            stated = stated.after(&Vec::from_iter(self.member_ids().filter(|id| seen.insert(*id))));
            stated = if self.batch.only_if_succeeded { stated.flag("IFSUCCEEDED") } else { stated };
        }
        if stated.has("MAXWAIT") && !stated.has("REPLACE") {
            return Err(client::Error::Invalid("max_wait needs replace"));
        }
        rerun::check(&stated).map(|()| stated)
    }

    fn member_ids(&self) -> impl Iterator<Item = JobId> {
        self.batch.members.iter().map(|member| member.id)
    }

    async fn add(self, disque: &Disque, queue: String) -> Result<JobId, client::Error> {
        let stated = self.stated()?;
        if let Some(capture) = &disque.shared.capture {
            let state = if stated.has("PREPARED") { State::Prepared } else { State::Waiting };
            let members = self.member_ids().collect();
            return Ok(capture.add(&queue, self.json, state, members));
        }
        let body = callbacks::wrap(self.json, &self.batch);
        let adding = |caller| pipelining::add(&disque.shared, caller, queue, body, stated);
        disque.within_deadline(self.declared.enqueue_timeout, adding).await
    }
}

impl<R> fmt::Debug for NewJob<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NewJob").field(&self.draft).finish()
    }
}
