//! [`Handle`]: one job of a task, as its producer sees it.

use std::fmt;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;

use super::callbacks::Member;
use super::error::is_outage;
use super::lookup::{self, Latest, Standing};
use super::{BatchMember, Disque, Error, MemberState, State, Status, json, members, status, waiting};
use crate::client::global::{SERVER_WAIT, is_unanswered};
use crate::client::options::bounded;
use crate::client::{self, Client, End, JobId};

const DEFAULT_WAIT: Duration = Duration::from_secs(30);
/// A short WAITJOB in a cluster cannot tell a forgotten job from an open one, and during an outage it tells nothing. So
/// a wait looks its job up after the first of these times, and then at the interval of the second.
const FIRST_CHECK: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The pause before a wait tries again during an outage.
const OUTAGE_PAUSE: Duration = Duration::from_millis(250);

/// A job whose result has the type `R`. Dropping the handle does not affect the job.
///
/// After a redrive, `status`, `result` and `cancel` apply to the new job.
pub struct Handle<R> {
    disque: Disque,
    pub(super) job: Member,
    /// The `enqueue_timeout` of its task.
    timeout: Duration,
    /// Whether the application has supplied the ID, so that the job may belong to another task.
    pub(super) is_unchecked: bool,
    result: PhantomData<fn() -> R>,
}

impl<R> Handle<R> {
    pub(super) fn new(disque: &Disque, job: Member, timeout: Duration) -> Handle<R> {
        Handle { disque: disque.clone(), job, timeout, is_unchecked: false, result: PhantomData }
    }

    /// Returns the job's ID, from which [`Task::handle`](super::Task::handle) makes a handle in any process.
    pub fn id(&self) -> JobId {
        self.job.id
    }

    /// Returns the job's queue.
    pub fn queue(&self) -> &str {
        &self.job.queue
    }

    /// Changes the type of the result, as for a batch of different tasks.
    pub fn cast<Other>(&self) -> Handle<Other> {
        Handle {
            is_unchecked: self.is_unchecked,
            ..Handle::new(&self.disque, self.job.clone(), self.timeout)
        }
    }

    /// Returns where the job stands, without waiting for it.
    pub async fn status(&self) -> Result<Status, Error> {
        match &self.disque.shared.capture {
            Some(capture) => Ok(Status {
                batch: capture.progress(self.id()),
                ..Status::of_state(capture.state(self.id()))
            }),
            None => {
                let task = self.task_to_check();
                self.call(move |client, id| lookup::status(client, id, task.as_deref())).await
            }
        }
    }

    /// Lists the members of a callback in their order, or only those in one state. It lists one level: if a member's
    /// latest job is a callback, ask that in turn.
    ///
    /// Fails with [`Error::ResultExpired`] if no node remembers the callback.
    pub async fn members(&self, state: impl Into<Option<MemberState>>) -> Result<Vec<BatchMember>, Error> {
        let state = state.into();
        if let Some(capture) = &self.disque.shared.capture {
            let is_wanted = |member: &BatchMember| state.is_none_or(|state| state == member.state);
            return Ok(capture.members(self.id()).into_iter().filter(is_wanted).collect());
        }
        self.check_task().await?;
        let latest = self.call(lookup::latest).await?.id;
        let (mut listed, mut cursor) = (Vec::new(), members::START.to_vec());
        loop {
            let page = self.call(move |client, _| members::page(client, &latest, &cursor, state)).await?;
            let page = page.ok_or(Error::ResultExpired(self.id()))?;
            listed.extend(page.members);
            if page.next_cursor == members::START {
                return Ok(listed);
            }
            cursor = page.next_cursor;
        }
    }

    /// Ends the job, and returns whether it is now cancelled. If it is running, its worker aborts it within about five
    /// seconds.
    ///
    /// It is not cancelled if it had already succeeded, failed or expired, if it was replaced, or if no node remembers
    /// it. A job that has failed stays a dead letter, which a redrive would run; see [`Handle::discard`].
    pub async fn cancel(&self) -> Result<bool, Error> {
        if let Some(capture) = &self.disque.shared.capture {
            capture.set_state(self.id(), State::Cancelled);
            return Ok(capture.state(self.id()) == State::Cancelled);
        }
        Ok(is_cancelled(&self.call(cancel_latest).await?))
    }

    /// Like [`Handle::cancel`], and also cancels the open descendants of a callback.
    pub async fn cancel_batch(&self) -> Result<bool, Error> {
        let has_cancelled = match &self.disque.shared.capture {
            Some(capture) => {
                capture.cancel_descendants(self.id());
                false
            }
            None => self.call(|client, id| client.cancel_batch(*id)).await? > 0,
        };
        Ok(self.cancel().await? || has_cancelled)
    }

    /// Cancels the job, or deletes its dead letter if it has failed, so that no redrive runs it. Returns false if there
    /// was nothing to cancel or delete.
    pub async fn discard(&self) -> Result<bool, Error> {
        match self.disque.shared.capture {
            Some(_) => self.cancel().await,
            None => self.call(discard_latest).await,
        }
    }

    /// Releases a job of [`Task::prepare`](super::Task::prepare) to the workers. It is safe to repeat.
    ///
    /// Fails with [`Error::Failed`] if the job has expired or was cancelled, or if no node remembers it. Finding that out
    /// needs the permission for SHOW.
    pub async fn commit(&self) -> Result<(), Error> {
        let id = self.id();
        if let Some(capture) = &self.disque.shared.capture {
            capture.set_state(id, State::Waiting);
            return Ok(());
        }
        match self.call(|client, id| client.commit(*id)).await {
            Err(Error::Client(client::Error::JobFailed { reason, .. })) => {
                Err(Error::Failed { id, reason, error: None })
            }
            outcome => outcome,
        }
    }

    fn task_to_check(&self) -> Option<String> {
        self.is_unchecked.then(|| self.job.queue.clone())
    }

    async fn check_task(&self) -> Result<(), Error> {
        let Some(task) = self.task_to_check() else { return Ok(()) };
        self.call(move |client, id| lookup::check_task(client, id, &task)).await
    }

    async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Client, &JobId) -> Result<T, client::Error> + Send + 'static,
    ) -> Result<T, Error> {
        let id = self.id();
        // A node that waits for its peers must not seem silent itself.
        let timeout = if self.timeout.is_zero() { self.timeout } else { self.timeout.max(SERVER_WAIT) };
        Ok(self.disque.call(timeout, move |client, _| work(client, &id)).await?)
    }

    /// Waits for the end of the latest job that redrives have made of this one. Also returns the error of its dead letter.
    async fn latest_end_within(&self, timeout: Duration) -> Result<(End, Option<String>), Error> {
        let (mut job, deadline) = (self.clone(), Instant::now() + bounded(timeout));
        loop {
            let end = job.end_within(deadline.saturating_duration_since(Instant::now())).await?;
            let is_dead = matches!(&end, End::Done { reason, .. } if reason == "dead");
            if !is_dead && !matches!(end, End::Unknown) {
                return Ok((end, None));
            }
            match job.call(lookup::latest).await {
                // A dead letter outlasts the outcome of its job.
                Ok(Latest { standing: Standing::DeadLetter(letter), .. }) => {
                    return Ok((
                        End::Done { reason: "dead".to_owned(), result: None },
                        status::last_error(&letter),
                    ));
                }
                Ok(latest) if latest.id != job.id() => job.job.id = latest.id,
                Ok(_) => return Ok((end, None)),
                // An outage must not hide a failure that is already known.
                Err(_) if is_dead => return Ok((end, None)),
                Err(Error::Client(error))
                    if is_unanswered(&error) && Instant::now() + OUTAGE_PAUSE < deadline =>
                {
                    tokio::time::sleep(OUTAGE_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns `End::Open`, or the error of an outage, only after the timeout.
    async fn end_within(&self, timeout: Duration) -> Result<End, Error> {
        let (deadline, mut stretch) = (Instant::now() + bounded(timeout), FIRST_CHECK);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.end_or_check(left.min(stretch)).await {
                outcome if Instant::now() >= deadline => return outcome,
                Ok(End::Open) => stretch = CHECK_INTERVAL,
                Err(Error::Client(error)) if is_outage(&error) => {
                    stretch = FIRST_CHECK;
                    tokio::time::sleep(OUTAGE_PAUSE.min(left)).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Waits for the job's end, and looks it up after the timeout.
    async fn end_or_check(&self, timeout: Duration) -> Result<End, Error> {
        self.check_task().await?;
        Ok(match tokio::time::timeout(timeout, self.disque.shared.waiters.wait(self.id())).await {
            Ok(Some(end)) => end,
            // The shared WAITJOB has failed. One of its own gives this call the error.
            Ok(None) => {
                let wait = |client: &mut Client, id: &JobId| client.wait(&[*id], waiting::TURN);
                self.call(wait).await?.pop().unwrap_or(End::Open)
            }
            Err(_) => self.call(lookup::find).await?.end(),
        })
    }
}

impl<R: DeserializeOwned> Handle<R> {
    /// Waits up to 30 seconds for the job to end, and returns its result.
    pub async fn result(&self) -> Result<R, Error> {
        self.result_within(DEFAULT_WAIT).await
    }

    /// Like [`Handle::result`], with another timeout. After [`Error::TimedOut`] the job goes on.
    ///
    /// It waits through an outage, and fails with [`Error::Client`] if that outlasts the timeout.
    pub async fn result_within(&self, timeout: Duration) -> Result<R, Error> {
        let id = self.id();
        if self.disque.shared.capture.is_some() {
            return Err(Error::TimedOut(id));
        }
        let (end, error) = self.latest_end_within(timeout).await?;
        let json = match end {
            End::Done { reason, result } => match &*reason {
                "acknowledged" => result.ok_or(Error::NoResult(id))?,
                // The queues of a topic have their own copies, each with its own result.
                "distributed" => b"null".to_vec(),
                _ => return Err(Error::Failed { id, reason, error }),
            },
            End::Open => return Err(Error::TimedOut(id)),
            End::Unknown => return Err(Error::ResultExpired(id)),
        };
        json::decode(&json)
            .map(|decoded| decoded.value)
            .map_err(|error| Error::Json(format!("the result of job {id} does not fit its task: {error}")))
    }
}

/// Cancels the job, or the latest one that redrives have made of it. Returns where that job stood.
fn cancel_latest(client: &mut Client, id: &JobId) -> Result<Latest, client::Error> {
    if client.cancel(&[*id])? > 0 {
        return Ok(Latest { id: *id, standing: Standing::Unfinished });
    }
    // A node without a replica passes the command on, and counts nothing.
    let latest = match lookup::latest(client, id) {
        // The command is on its way to the silent node, but the job does not count as cancelled yet.
        Err(error) if is_unanswered(&error) => Latest { id: *id, standing: Standing::Unknown },
        latest => latest?,
    };
    if matches!(latest.standing, Standing::Unfinished) && latest.id != *id {
        client.cancel(&[latest.id])?;
    }
    Ok(latest)
}

/// Whether a job that [`cancel_latest`] has returned is now cancelled.
fn is_cancelled(latest: &Latest) -> bool {
    match &latest.standing {
        Standing::Unfinished => true,
        Standing::Ended(reason) => reason == "cancelled",
        Standing::Unknown | Standing::DeadLetter(_) => false,
    }
}

fn discard_latest(client: &mut Client, id: &JobId) -> Result<bool, client::Error> {
    let latest = cancel_latest(client, id)?;
    if is_cancelled(&latest) {
        return Ok(true);
    }
    // The dead letter may exist although this user cannot see it.
    if client.cancel(&[latest.id.later_ids().next().expect("it yields six IDs")])? > 0 {
        return Ok(true);
    }
    if !matches!(latest.standing, Standing::DeadLetter(_)) {
        return Ok(false);
    }
    // Either this node has no replica of the dead letter, or a redrive has just taken it.
    let again = cancel_latest(client, id)?;
    Ok(again.id == latest.id || is_cancelled(&again))
}

impl<R> Clone for Handle<R> {
    fn clone(&self) -> Handle<R> {
        self.cast()
    }
}

impl<R> fmt::Debug for Handle<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("queue", &self.job.queue).field("id", &self.job.id).finish()
    }
}
