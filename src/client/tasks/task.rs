//! [`Task`]: the declaration of a task, and the calls that enqueue it.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::callbacks::{self, Batch, Member};
use super::new_job::Draft;
use super::options::Declared;
use super::partition::Partition;
use super::{Disque, Error, Handle, NewJob, json};
use crate::client::{self, AddOptions, JobId};

/// A queue whose jobs have data of the type `A`, and a result of the type `R`. Declare it as a constant that producers
/// and workers share.
///
/// For a task that Python runs or enqueues, `A` is a struct with the function's arguments as its fields, or `()`.
///
/// An option that is set here wins over the queue's policy, and the policy over the default. Once a worker serves the
/// task, its attempts, backoff, lease and `keep` also apply to jobs that were added without them.
pub struct Task<A = (), R = ()> {
    pub(super) name: &'static str,
    pub(super) declared: Declared,
    pub(super) partition: Option<Partition>,
    cost: Option<fn(&A) -> u32>,
    types: PhantomData<fn(A) -> R>,
}

impl<A, R> Task<A, R> {
    /// Declares the task of this queue.
    pub const fn new(queue: &'static str) -> Task<A, R> {
        Task { name: queue, declared: Declared::NOTHING, partition: None, cost: None, types: PhantomData }
    }

    /// Dead-letters a job after this many failed attempts. The default is 14, and zero means no limit.
    #[must_use]
    pub const fn max_attempts(mut self, attempts: u32) -> Task<A, R> {
        self.declared.max_attempts = Some(attempts);
        self
    }

    /// Sets the delay after a failed attempt, which doubles from `first` to `longest`. The default is from a second to
    /// an hour.
    #[must_use]
    pub const fn backoff(mut self, first: Duration, longest: Duration) -> Task<A, R> {
        self.declared.backoff = Some((first, longest));
        self
    }

    /// Aborts an attempt after this time, which counts as a failure. There is no limit by default.
    ///
    /// # Panics
    /// If the limit is zero.
    #[must_use]
    pub const fn time_limit(mut self, limit: Duration) -> Task<A, R> {
        assert!(!limit.is_zero(), "a time limit must be longer than zero");
        self.declared.time_limit = Some(limit);
        self
    }

    /// Limits how many jobs of this task each worker runs at once, so that they leave room for other tasks.
    ///
    /// # Panics
    /// If the limit is zero.
    #[must_use]
    pub const fn concurrency(mut self, jobs: usize) -> Task<A, R> {
        assert!(jobs > 0, "the concurrency must be at least 1");
        self.declared.concurrency = Some(jobs);
        self
    }

    /// Sets how long the job of a dead worker waits for another. A live worker renews the lease. The default is a
    /// minute. With zero, a job runs at most once.
    #[must_use]
    pub const fn lease(mut self, lease: Duration) -> Task<A, R> {
        self.declared.lease = Some(lease);
        self
    }

    /// Sets how long after it is due an unfinished job is deleted. There is no TTL by default.
    #[must_use]
    pub const fn ttl(mut self, ttl: Duration) -> Task<A, R> {
        self.declared.ttl = Some(ttl);
        self
    }

    /// Sets how long a job's status and result are stored after its end. The default is an hour.
    #[must_use]
    pub const fn keep(mut self, keep: Duration) -> Task<A, R> {
        self.declared.keep = Some(keep);
        self
    }

    /// Computes from a job's data what each delivery counts against a `cost-rate`. The default is 1.
    #[must_use]
    pub const fn cost(mut self, cost: fn(&A) -> u32) -> Task<A, R> {
        self.cost = Some(cost);
        self
    }

    /// Gives the task a queue for each [partition](Task::partition), so that each customer can have limits of its own.
    /// A worker serves them in turns, together with the task's own queue.
    #[must_use]
    pub const fn partitioned(mut self) -> Task<A, R> {
        self.declared.is_partitioned = true;
        self
    }

    /// Returns the task for enqueueing into the partition with this key, which is the queue `TASK/KEY`.
    ///
    /// In that name, all bytes except letters, digits, `_` and `-` are percent-encoded. Fails unless the task is
    /// [partitioned](Task::partitioned), and the encoded key has 1 to 128 bytes.
    pub fn partition(self, key: impl fmt::Display) -> Result<Task<A, R>, Error> {
        if !self.declared.is_partitioned {
            return Err(
                client::Error::Invalid("the task has no partitions; declare it as partitioned").into()
            );
        }
        Ok(Task { partition: Some(Partition::new(&key.to_string())?), ..self })
    }

    /// Returns the name of the task's queue, or of its partition's, as for a policy or a pause.
    pub fn queue(self, disque: &Disque) -> String {
        disque.queue_of(&self.name_with_partition())
    }

    fn name_with_partition(self) -> String {
        self.partition.map_or_else(|| self.name.to_owned(), |key| format!("{}/{key}", self.name))
    }

    /// Sets the deadline of enqueueing, and of a handle's `status` and `cancel`. It covers connecting, failing over
    /// and the reply. The default is 5 s, and zero leaves only the timeouts of the [`Config`](super::Config).
    ///
    /// A call that waits behind others, as in a burst, does not fail until the cluster has answered none of them for
    /// four seconds. For a strict deadline, wrap it in `tokio::time::timeout`.
    #[must_use]
    pub const fn enqueue_timeout(mut self, timeout: Duration) -> Task<A, R> {
        self.declared.enqueue_timeout = timeout;
        self
    }

    /// Returns the handle of a job of this task. Its status and its result fail with
    /// [`Invalid`](client::Error::Invalid) if the server shows that the job belongs to another task.
    pub fn handle(self, disque: &Disque, id: JobId) -> Handle<R> {
        let mut handle = self.own_handle(disque, id);
        handle.is_unchecked = true;
        handle
    }

    fn own_handle(self, disque: &Disque, id: JobId) -> Handle<R> {
        Handle::new(disque, Member { queue: self.queue(disque), id }, self.declared.enqueue_timeout)
    }
}

impl<A: Serialize + DeserializeOwned, R> Task<A, R> {
    /// Describes a job without adding it: one that combines options with a batch, or a successor. It refuses the same
    /// data as [`Task::enqueue`].
    pub fn job(self, data: &A) -> Result<NewJob<R>, Error> {
        Ok(NewJob::new(Draft {
            name: self.name_with_partition(),
            is_in_partition: self.partition.is_some(),
            declared: self.declared,
            json: self.encode(data)?,
            cost: self.cost.map(|cost| cost(data)),
            options: AddOptions::new(),
            batch: Batch::default(),
        }))
    }

    /// Adds a job. If the reply is lost, the job is sent again with a generated key. Only a network partition or
    /// a node that freezes can then add it twice.
    ///
    /// Data that JSON cannot carry, such as `f64::NAN`, is refused with [`Error::Json`]. So is an untagged enum
    /// that would arrive as another variant; within other data, that is noticed only if the variants hold different
    /// structs or fields. If the future is dropped, the job may or may not be added.
    pub async fn enqueue(self, disque: &Disque, data: &A) -> Result<Handle<R>, Error> {
        self.job(data)?.enqueue(disque).await
    }

    /// Adds a job with options of its own, such as a delay, a key or the attribute `traceparent`. They win over those
    /// of the task.
    pub async fn enqueue_with(
        self,
        disque: &Disque,
        data: &A,
        options: &AddOptions,
    ) -> Result<Handle<R>, Error> {
        self.job(data)?.with(options).enqueue(disque).await
    }

    /// Adds up to 10,000 jobs in one command, all or none, and returns their handles in order.
    ///
    /// The jobs have no key, so they are not sent again after [`Lost`](client::Error::Lost).
    pub async fn enqueue_many(self, disque: &Disque, data: &[A]) -> Result<Vec<Handle<R>>, Error> {
        self.add_all(disque, data.iter(), None).await
    }

    /// Like [`Task::enqueue_many`], for pairs of a key and the data. It adds only the jobs that are missing, so it is
    /// safe to repeat within three hours, and is sent again after a lost reply. An error may leave a part of the jobs.
    pub async fn enqueue_many_with_keys<Key: AsRef<str>>(
        self,
        disque: &Disque,
        jobs: &[(Key, A)],
    ) -> Result<Vec<Handle<R>>, Error> {
        let keys = jobs.iter().map(|(key, _)| key.as_ref().to_owned()).collect();
        self.add_all(disque, jobs.iter().map(|(_, data)| data), Some(keys)).await
    }

    async fn add_all<'a>(
        self,
        disque: &Disque,
        data: impl Iterator<Item = &'a A> + Clone,
        keys: Option<Vec<String>>,
    ) -> Result<Vec<Handle<R>>, Error>
    where
        A: 'a,
    {
        let jsons = data.clone().map(|each| self.encode(each)).collect::<Result<_, _>>()?;
        let options = self
            .cost
            .map_or_else(AddOptions::new, |cost| AddOptions::new().costs(&Vec::from_iter(data.map(cost))));
        let ids = add_many(disque, self.queue(disque), &self.declared, jsons, keys, &options).await?;
        Ok(ids.into_iter().map(|id| self.own_handle(disque, id)).collect())
    }

    /// Adds a callback: a job that runs once all jobs of `batch` have succeeded. See [`NewJob::after`].
    pub async fn enqueue_after<Other>(
        self,
        disque: &Disque,
        data: &A,
        batch: &[Handle<Other>],
    ) -> Result<Handle<R>, Error> {
        self.job(data)?.after(batch).enqueue(disque).await
    }

    /// The same as [`Task::enqueue_after`].
    pub async fn enqueue_after_success<Other>(
        self,
        disque: &Disque,
        data: &A,
        batch: &[Handle<Other>],
    ) -> Result<Handle<R>, Error> {
        self.enqueue_after(disque, data, batch).await
    }

    /// Like [`Task::enqueue_after`], but the callback runs however the jobs of `batch` end.
    pub async fn enqueue_after_end<Other>(
        self,
        disque: &Disque,
        data: &A,
        batch: &[Handle<Other>],
    ) -> Result<Handle<R>, Error> {
        self.job(data)?.after_end(batch).enqueue(disque).await
    }

    /// Adds a job that waits for [`Handle::commit`] or [`Handle::cancel`], to follow a database transaction. If neither
    /// comes within `check_after`, a status check appears in `QUEUE.check`.
    pub async fn prepare(self, disque: &Disque, data: &A, check_after: Duration) -> Result<Handle<R>, Error> {
        self.job(data)?.prepare(disque, check_after).await
    }

    /// Returns the data of this task's jobs that [`Disque::capture`] has recorded, oldest first. Cancelled and
    /// uncommitted jobs are left out. A partitioned task has those of all its partitions.
    ///
    /// # Panics
    /// If `disque` is no capture, or if a job of this queue has data of another type.
    pub fn captured(self, disque: &Disque) -> Vec<A> {
        let capture = disque.shared.capture.as_ref().expect("`captured` needs a `Disque::capture()`");
        let decode = |json: String| match json::decode_data(json.as_bytes()) {
            Ok(decoded) => decoded.value,
            Err(error) => panic!("{json} does not fit the task {}: {error}", self.name),
        };
        capture
            .waiting_in(&self.queue(disque), self.declared.is_partitioned)
            .into_iter()
            .map(decode)
            .collect()
    }

    fn encode(self, data: &A) -> Result<String, Error> {
        let refuse = |why| Error::Json(format!("the data of the task {} cannot be sent: {why}", self.name));
        json::encode_data(data).map_err(refuse)
    }
}

/// The part of enqueueing many jobs that is the same for all types.
async fn add_many(
    disque: &Disque,
    queue: String,
    declared: &Declared,
    jsons: Vec<String>,
    keys: Option<Vec<String>>,
    options: &AddOptions,
) -> Result<Vec<JobId>, client::Error> {
    if let Some(capture) = &disque.shared.capture {
        let mut keys = keys.into_iter().flatten();
        return Ok(jsons.into_iter().map(|json| capture.add_once(&queue, json, keys.next())).collect());
    }
    if jsons.is_empty() {
        return Ok(Vec::new());
    }
    let wrap = |json| callbacks::wrap(json, &Batch::default());
    let bodies: Vec<_> = jsons.into_iter().map(wrap).collect();
    let stated = declared.merge(options);
    let adding = disque.call(declared.enqueue_timeout, move |client, caller| {
        let options = stated.for_task().timeout(caller.timeout);
        caller.announce_add(client.node().unwrap_or_default())?;
        match &keys {
            None => client.add_many(&queue, &bodies, &options),
            Some(keys) => {
                client.add_many_with_keys(&queue, &Vec::from_iter(keys.iter().zip(&bodies)), &options)
            }
        }
    });
    adding.await
}

impl<A, R> Clone for Task<A, R> {
    fn clone(&self) -> Task<A, R> {
        *self
    }
}

impl<A, R> Copy for Task<A, R> {}

impl<A, R> fmt::Debug for Task<A, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Task").field(&self.name_with_partition()).field(&self.declared).finish()
    }
}
