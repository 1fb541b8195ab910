//! The typed methods of [`Client`] for the commands on jobs and queues, and the types that they return.
//!
//! Each method builds the words of a command and passes them to `Client::run`, with a `Resend` that says
//! whether the command may be sent again after its reply was lost.

use std::time::Duration;

use super::global::{Answer, Follow, SERVER_WAIT};
use super::options::duration;
use super::schedules::timing_words;
use super::{AddOptions, Client, Error, Failure, GetOptions, JobId, Reply, Resend, lossy, name_of};
use super::{options, rerun};
use crate::types::extras::NO_RESULT;

/// A job that was fetched or peeked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The queue it came from.
    pub queue: Vec<u8>,
    /// Its ID.
    pub id: JobId,
    /// Its body.
    pub body: Vec<u8>,
    /// How often a worker has returned the job with NACK. Always 0 from [`Client::peek`].
    pub nacks: u64,
    /// How often it was queued again for other reasons, such as a worker that died. 0 from [`Client::peek`].
    pub additional_deliveries: u64,
    /// The job's attributes. Empty unless [`GetOptions::attributes`] asked for them.
    pub attributes: Vec<(Vec<u8>, Vec<u8>)>,
    /// The fencing token, which grows with each delivery of the job, or within its group. 0 unless
    /// [`GetOptions::tokens`] asked for it.
    pub token: u64,
}

/// The outcome of a job, as [`Client::wait`] reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The job has not ended yet.
    Open,
    /// The job has ended.
    Done {
        /// Why it ended: `acknowledged`, `expired`, or another reason that the server gives.
        reason: String,
        /// The result that the worker has stored.
        result: Option<Vec<u8>>,
    },
    /// No node knows the job: it never existed, ended without a completion record, or its record has expired.
    Unknown,
}

/// The named fields of a reply to SHOW or QSTAT.
#[derive(Clone, Debug, PartialEq)]
pub struct Fields(Vec<(String, Reply)>);

impl Fields {
    /// Returns the value of a field.
    pub fn get(&self, name: &str) -> Option<&Reply> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// Returns the value of a field, if it is an integer.
    pub fn number(&self, name: &str) -> Option<i64> {
        match self.get(name)? {
            Reply::Integer(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the value of a field, if it is a string.
    pub fn text(&self, name: &str) -> Option<String> {
        self.get(name)?.bytes().map(lossy)
    }

    /// Iterates over all fields in the server's order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Reply)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    pub(super) fn from_reply(reply: &Reply) -> Option<Fields> {
        let pairs = reply.pairs()?.into_iter();
        let fields = pairs.map(|(name, value)| Some((lossy(name.bytes()?), value.clone())));
        fields.collect::<Option<_>>().map(Fields)
    }
}

impl Client {
    /// ADDJOB: adds a job with the server's default options.
    pub fn add_job(&mut self, queue: impl AsRef<[u8]>, body: impl AsRef<[u8]>) -> Result<JobId, Error> {
        self.add_job_with(queue, body, &AddOptions::default())
    }

    /// ADDJOB: adds a job with options. After [`Error::Lost`] the job may or may not have been added. A job with a
    /// [key](AddOptions::key) is safe to add again.
    pub fn add_job_with(
        &mut self,
        queue: impl AsRef<[u8]>,
        body: impl AsRef<[u8]>,
        options: &AddOptions,
    ) -> Result<JobId, Error> {
        rerun::check(options)?;
        let mut words = vec![b"ADDJOB".to_vec(), queue.as_ref().to_vec(), body.as_ref().to_vec()];
        words.push(options::millis(options.timeout).to_string().into_bytes());
        words.extend(options.words.iter().cloned());
        let resend = if options.has_key { Resend::Safe } else { Resend::Unsafe };
        let reply = self.run(&words, resend, options.timeout)?;
        added_job(&words, &reply)
    }

    /// ADDJOBS: adds up to 10,000 jobs, all or none. Returns their IDs in the order of the bodies.
    pub fn add_many<Body: AsRef<[u8]>>(
        &mut self,
        queue: impl AsRef<[u8]>,
        bodies: &[Body],
        options: &AddOptions,
    ) -> Result<Vec<JobId>, Error> {
        let bodies = bodies.iter().map(|body| body.as_ref().to_vec());
        self.add_batch(queue.as_ref(), "BODIES", bodies.collect(), options, Resend::Unsafe)
    }

    /// Like [`Client::add_many`], for pairs of a key and a body. It adds only the jobs that are missing, so it is safe
    /// to repeat within the [window](AddOptions::window), which is three hours by default. It is not atomic.
    pub fn add_many_with_keys<Key: AsRef<[u8]>, Body: AsRef<[u8]>>(
        &mut self,
        queue: impl AsRef<[u8]>,
        jobs: &[(Key, Body)],
        options: &AddOptions,
    ) -> Result<Vec<JobId>, Error> {
        let pairs = jobs.iter().flat_map(|(key, body)| [key.as_ref().to_vec(), body.as_ref().to_vec()]);
        let has_window = !options.words.windows(2).any(|pair| pair[0] == b"WINDOW" && pair[1] == b"0");
        self.add_batch(
            queue.as_ref(),
            "KEYED",
            pairs.collect(),
            options,
            if has_window { Resend::Safe } else { Resend::Unsafe },
        )
    }

    fn add_batch(
        &mut self,
        queue: &[u8],
        token: &str,
        jobs: Vec<Vec<u8>>,
        options: &AddOptions,
        resend: Resend,
    ) -> Result<Vec<JobId>, Error> {
        rerun::refuse(options)?;
        if jobs.is_empty() {
            return Ok(Vec::new());
        }
        let mut words = vec![b"ADDJOBS".to_vec(), queue.to_vec()];
        words.push(options::millis(options.timeout).to_string().into_bytes());
        words.extend(options.words.iter().cloned());
        words.push(token.into());
        words.extend(jobs);
        let reply = self.run(&words, resend, options.timeout)?;
        let ids = reply.elements().and_then(|ids| ids.iter().map(job_id).collect());
        ids.ok_or_else(|| unexpected(&words, &reply))
    }

    /// Adds a job that is delivered only if `transaction` returns `Ok`, and cancels it otherwise.
    ///
    /// If the program dies in between, a status check appears in `QUEUE.check` after `check_after`, so the transaction
    /// must be shorter than that. [`Error::CommitUnconfirmed`] means that the transaction succeeded. A key or a delay
    /// in `options` is refused.
    pub fn prepared<T, Fault: From<Error>>(
        &mut self,
        (queue, body): (impl AsRef<[u8]>, impl AsRef<[u8]>),
        options: &AddOptions,
        check_after: Duration,
        transaction: impl FnOnce(JobId) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        // The job of another transaction must not be cancelled, and ENQUEUE ends any delay.
        if options.has_key || options.is_delayed {
            return Err(Error::Invalid("a prepared job cannot have a key or a delay").into());
        }
        let id =
            self.add_job_with(queue, body, &options.clone().option("PREPARED", duration(check_after)))?;
        // The caller needs the transaction's error. If CANCEL fails too, the status check resolves the job.
        let value = transaction(id).inspect_err(|_| drop(self.cancel(&[id])))?;
        self.commit(id).map_err(|cause| Error::CommitUnconfirmed { id, cause: Box::new(cause) })?;
        Ok(value)
    }

    /// Queues a prepared job. Fails with [`Error::JobFailed`] if it may have ended without running.
    pub(super) fn commit(&mut self, id: JobId) -> Result<(), Error> {
        match self.number(&super::words(&[b"ENQUEUE", &id.text(), b"PREPARED"]), Resend::Safe) {
            Err(Error::Refused { code, text, .. }) if code == "GONE" => {
                let reason = text.split(['(', ')']).nth(1).unwrap_or("unknown").to_owned();
                return Err(Error::JobFailed { id, reason });
            }
            Ok(0) => {}
            outcome => return outcome.map(drop),
        }
        // The commit is forwarded or repeated, or the job is lost. The user may not be permitted to find out.
        let reason = match self.show_global(&id, Follow::Nothing) {
            Ok(Answer::Job(shown)) => shown.text("ended").unwrap_or_default(),
            Ok(Answer::Unknown) => "unknown".to_owned(),
            Err(_) => return Ok(()),
        };
        let is_lost = matches!(&*reason, "unknown" | "expired" | "cancelled");
        if is_lost { Err(Error::JobFailed { id, reason }) } else { Ok(()) }
    }

    /// CRON SET: creates a schedule that adds this job periodically.
    ///
    /// `schedule` is a cron expression such as `0 9 * * mon-fri`, or an interval such as `EVERY 10m`. `zone` is a
    /// time zone such as `Europe/Berlin`. The call is idempotent, so a program may make it at every start.
    pub fn set_schedule(
        &mut self,
        name: impl AsRef<[u8]>,
        (schedule, zone): (&str, &str),
        (queue, body): (impl AsRef<[u8]>, impl AsRef<[u8]>),
        options: &AddOptions,
    ) -> Result<(), Error> {
        rerun::refuse(options)?;
        let mut words = vec![b"CRON".to_vec(), b"SET".to_vec(), name.as_ref().to_vec()];
        words.extend(timing_words(schedule, zone));
        words.extend(super::words(&[b"QUEUE", queue.as_ref(), b"BODY", body.as_ref()]));
        words.extend(options.words.iter().cloned());
        self.run(&words, Resend::Safe, Duration::ZERO).map(|_| ())
    }

    /// GETJOB: fetches jobs from the first of `queues` that has any. Returns an empty list if none arrives in time.
    ///
    /// If the reply is lost, its jobs may wait until their retry time, as they do when a worker dies.
    pub fn get_jobs<Queue: AsRef<[u8]>>(
        &mut self,
        queues: &[Queue],
        options: GetOptions,
    ) -> Result<Vec<Job>, Error> {
        let mut words = vec![b"GETJOB".to_vec()];
        if options.timeout.is_zero() {
            words.push(b"NOHANG".to_vec());
        } else {
            // TIMEOUT 0 would mean no timeout.
            let millis = options::millis(options.timeout).max(1);
            words.extend([b"TIMEOUT".to_vec(), millis.to_string().into_bytes()]);
        }
        words.extend([b"COUNT".to_vec(), options.count.to_string().into_bytes()]);
        words.push(b"WITHCOUNTERS".to_vec());
        if options.attributes {
            words.push(b"WITHATTRS".to_vec());
        }
        if options.tokens {
            words.push(b"WITHTOKEN".to_vec());
        }
        words.push(b"FROM".to_vec());
        words.extend(queues.iter().map(|queue| queue.as_ref().to_vec()));
        self.compare_nodes_if_due();
        let reply = self.run(&words, Resend::Safe, options.timeout)?;
        jobs(&reply).ok_or_else(|| unexpected(&words, &reply))
    }

    /// ACKJOB: acknowledges jobs as done. Returns how many of them the node knew.
    pub fn ack(&mut self, ids: &[JobId]) -> Result<u64, Error> {
        self.on_jobs("ACKJOB", ids, Resend::Safe)
    }

    /// ACKJOB … TOKEN: acknowledges a job. If it has a group and has since been delivered to another worker, the
    /// error is [`Error::Refused`] with the code `STALE`. The job must have been fetched with
    /// [`GetOptions::tokens`].
    pub fn ack_fenced(&mut self, job: &Job) -> Result<(), Error> {
        let words = [
            b"ACKJOB".to_vec(),
            job.id.text().to_vec(),
            b"TOKEN".to_vec(),
            job.token.to_string().into_bytes(),
        ];
        // Do not resend: a second ACKJOB would find the job ended, and be refused in a group.
        self.number(&words, Resend::Unsafe).map(|_| ())
    }

    /// ACKJOB … RESULT: acknowledges a job and stores its result, of up to 64 KiB. Returns whether the node knew
    /// the job.
    pub fn ack_with_result(&mut self, id: &JobId, result: impl AsRef<[u8]>) -> Result<bool, Error> {
        let words = [b"ACKJOB".to_vec(), id.text().to_vec(), b"RESULT".to_vec(), result.as_ref().to_vec()];
        Ok(self.number(&words, Resend::Safe)? > 0)
    }

    /// WAITJOB: waits until all these jobs have ended or the timeout expires, and returns their outcomes in the
    /// same order. Their completion records must outlive the call: see [`AddOptions::keep`].
    pub fn wait(&mut self, ids: &[JobId], timeout: Duration) -> Result<Vec<End>, Error> {
        let words = wait_command(ids, timeout);
        let reply = self.run(&words, Resend::Safe, timeout)?;
        let ends = reply.elements().and_then(|rows| rows.iter().map(end).collect());
        ends.ok_or_else(|| unexpected(&words, &reply))
    }

    /// Like [`Client::wait`], with the successor of each job that has one.
    #[cfg(feature = "tasks")]
    pub(super) fn wait_for_successors(
        &mut self,
        ids: &[JobId],
        timeout: Duration,
    ) -> Result<Vec<(End, Option<JobId>)>, Error> {
        let mut words = wait_command(ids, timeout);
        words.insert(1, b"WITHSUCCESSOR".to_vec());
        let reply = self.run(&words, Resend::Safe, timeout)?;
        let row = |row: &Reply| Some((end(row)?, row.elements()?.get(4).and_then(job_id)));
        reply
            .elements()
            .and_then(|rows| rows.iter().map(row).collect())
            .ok_or_else(|| unexpected(&words, &reply))
    }

    /// Adds a job and waits for its result, like a remote procedure call.
    ///
    /// Returns `None` if the worker stored no result. Fails with [`Error::TimedOut`] if the job has not ended within
    /// `timeout`, and with [`Error::JobFailed`] if it ends without being acknowledged.
    pub fn call(
        &mut self,
        queue: impl AsRef<[u8]>,
        body: impl AsRef<[u8]>,
        timeout: Duration,
    ) -> Result<Option<Vec<u8>>, Error> {
        // Keep the result for slightly longer than this call waits.
        let options = AddOptions::new().keep(timeout.saturating_add(Duration::from_secs(60)));
        let id = self.add_job_with(queue, body, &options)?;
        match self.wait(&[id], timeout)?.pop() {
            // A job that was added to a topic ends as `distributed`.
            Some(End::Done { reason, result }) if matches!(&*reason, "acknowledged" | "distributed") => {
                Ok(result)
            }
            Some(End::Done { reason, .. }) => Err(Error::JobFailed { id, reason }),
            Some(End::Unknown) => Err(Error::JobFailed { id, reason: "unknown".to_string() }),
            Some(End::Open) | None => Err(Error::TimedOut(id)),
        }
    }

    /// CANCEL: ends jobs on all nodes. Their workers learn of it at the next renewal.
    pub fn cancel(&mut self, ids: &[JobId]) -> Result<u64, Error> {
        self.on_jobs("CANCEL", ids, Resend::Safe)
    }

    /// CANCEL BATCH: cancels a job with [`AddOptions::after`] and its open descendants, and returns their number.
    pub fn cancel_batch(&mut self, id: JobId) -> Result<u64, Error> {
        const SERVER_TIMEOUT: Duration = Duration::from_secs(11);
        let words = [b"CANCEL".to_vec(), b"BATCH".to_vec(), id.text().to_vec()];
        match self.run(&words, Resend::Safe, SERVER_TIMEOUT)? {
            Reply::Integer(count) => Ok(count.unsigned_abs()),
            reply => Err(unexpected(&words, &reply)),
        }
    }

    /// FASTACK: acknowledges jobs with fewer messages than [`Client::ack`]. During failures they may be delivered
    /// again.
    pub fn fast_ack(&mut self, ids: &[JobId]) -> Result<u64, Error> {
        self.on_jobs("FASTACK", ids, Resend::Safe)
    }

    /// NACK: returns failed jobs to their queue for another delivery.
    pub fn nack(&mut self, ids: &[JobId]) -> Result<u64, Error> {
        self.on_jobs("NACK", ids, Resend::Unsafe)
    }

    /// NACK … REASON: returns a failed job to its queue with the reason.
    pub fn nack_because(&mut self, id: &JobId, failure: &Failure) -> Result<u64, Error> {
        self.number(&failure.nack(id, 0), Resend::Unsafe)
    }

    /// ENQUEUE: queues those of the jobs that are not queued.
    pub fn enqueue(&mut self, ids: &[JobId]) -> Result<u64, Error> {
        self.on_jobs("ENQUEUE", ids, Resend::Safe)
    }

    /// DEQUEUE: takes jobs out of their queue on this node until their retry time.
    pub fn dequeue(&mut self, ids: &[JobId]) -> Result<u64, Error> {
        self.on_jobs("DEQUEUE", ids, Resend::Safe)
    }

    /// DELJOB: deletes jobs from the node in use only.
    pub fn delete(&mut self, ids: &[JobId]) -> Result<u64, Error> {
        self.on_jobs("DELJOB", ids, Resend::Safe)
    }

    /// WORKING: renews a job's lease, which postpones its next delivery. Returns the length of the lease in whole
    /// seconds, or zero for a job that is delivered at most once.
    pub fn working(&mut self, id: &JobId) -> Result<Duration, Error> {
        let words = [b"WORKING".to_vec(), id.text().to_vec()];
        Ok(Duration::from_secs(self.number(&words, Resend::Safe)?))
    }

    /// WORKING … PROGRESS: renews a lease like [`Client::working`], and sets a progress text of up to 1,024 bytes,
    /// which SHOW reports until the attempt ends.
    pub fn progress(&mut self, id: &JobId, text: &str) -> Result<Duration, Error> {
        let words = [b"WORKING".to_vec(), id.text().to_vec(), b"PROGRESS".to_vec(), text.into()];
        Ok(Duration::from_secs(self.number(&words, Resend::Safe)?))
    }

    /// SHOW: all details of a job that the connected node has; `None` if it does not know the job.
    pub fn show(&mut self, id: &JobId) -> Result<Option<Fields>, Error> {
        self.fields(&[b"SHOW".to_vec(), id.text().to_vec()])
    }

    /// QSTAT: returns the statistics of a queue on the connected node, or `None` if the node does not know the
    /// queue.
    pub fn queue_stat(&mut self, queue: impl AsRef<[u8]>) -> Result<Option<Fields>, Error> {
        self.fields(&[b"QSTAT".to_vec(), queue.as_ref().to_vec()])
    }

    /// QLEN … GLOBAL: how many jobs of a queue and its partitions wait in the cluster. Fails with the code `PARTIAL`
    /// while a node does not answer.
    pub fn queue_len(&mut self, queue: impl AsRef<[u8]>) -> Result<u64, Error> {
        self.sum_with_partitions(queue.as_ref(), |client, name| {
            let words = [b"QLEN".to_vec(), name.to_vec(), b"GLOBAL".to_vec()];
            let reply = client.run(&words, Resend::Safe, SERVER_WAIT)?;
            match reply.elements() {
                Some([Reply::Integer(length), ..]) => Ok(length.unsigned_abs()),
                _ => Err(unexpected(&words, &reply)),
            }
        })
    }

    /// QPEEK: the oldest jobs of a queue, or with a negative count the newest, without taking them.
    pub fn peek(&mut self, queue: impl AsRef<[u8]>, count: i64) -> Result<Vec<Job>, Error> {
        let words = [b"QPEEK".to_vec(), queue.as_ref().to_vec(), count.to_string().into_bytes()];
        let reply = self.run(&words, Resend::Safe, Duration::ZERO)?;
        jobs(&reply).ok_or_else(|| unexpected(&words, &reply))
    }

    /// Runs a command whose arguments are job IDs, and whose reply is a count.
    fn on_jobs(&mut self, command: &str, ids: &[JobId], resend: Resend) -> Result<u64, Error> {
        let mut words = vec![command.as_bytes().to_vec()];
        words.extend(ids.iter().map(|id| id.text().to_vec()));
        self.number(&words, resend)
    }

    /// Runs a command whose reply is a non-negative integer.
    pub(super) fn number(&mut self, words: &[Vec<u8>], resend: Resend) -> Result<u64, Error> {
        match self.run(words, resend, Duration::ZERO)? {
            Reply::Integer(number) if number >= 0 => Ok(number.unsigned_abs()),
            reply => Err(unexpected(words, &reply)),
        }
    }

    /// Runs an idempotent command whose reply is a list, and parses each element.
    pub(super) fn rows<Row, Rows: FromIterator<Row>>(
        &mut self,
        words: &[Vec<u8>],
        parse: impl Fn(&Reply) -> Option<Row>,
    ) -> Result<Rows, Error> {
        let reply = self.run(words, Resend::Safe, Duration::ZERO)?;
        let rows = reply.elements().and_then(|rows| rows.iter().map(parse).collect());
        rows.ok_or_else(|| unexpected(words, &reply))
    }

    fn fields(&mut self, words: &[Vec<u8>]) -> Result<Option<Fields>, Error> {
        let reply = self.run(words, Resend::Safe, Duration::ZERO)?;
        if reply.is_nil() {
            return Ok(None);
        }
        Fields::from_reply(&reply).map(Some).ok_or_else(|| unexpected(words, &reply))
    }
}

pub(super) fn unexpected(words: &[Vec<u8>], reply: &Reply) -> Error {
    Error::Unexpected { command: name_of(words), reply: format!("{reply:?}") }
}

/// Parses a reply to GETJOB or QPEEK. A null means no jobs.
pub(super) fn jobs(reply: &Reply) -> Option<Vec<Job>> {
    if reply.is_nil() {
        return Some(Vec::new());
    }
    reply.elements()?.iter().map(job).collect()
}

pub(super) fn job_id(reply: &Reply) -> Option<JobId> {
    JobId::parse(reply.bytes()?).ok()
}

/// Reads the reply to ADDJOB, with or without WITHSTATE.
pub(super) fn added_job(words: &[Vec<u8>], reply: &Reply) -> Result<JobId, Error> {
    let id = reply.elements().and_then(<[Reply]>::first).unwrap_or(reply);
    job_id(id).ok_or_else(|| unexpected(words, reply))
}

fn wait_command(ids: &[JobId], timeout: Duration) -> Vec<Vec<u8>> {
    let millis = options::millis(timeout).max(1);
    let mut words = vec![b"WAITJOB".to_vec(), b"TIMEOUT".to_vec(), millis.to_string().into_bytes()];
    words.extend(ids.iter().map(|id| id.text().to_vec()));
    words
}

/// Parses one row of a reply to WAITJOB.
pub(super) fn end(reply: &Reply) -> Option<End> {
    let [_, state, reason, result, ..] = reply.elements()? else { return None };
    match state.bytes()? {
        b"open" => Some(End::Open),
        b"done" => {
            let reason = reason.bytes().map(lossy).unwrap_or_default();
            Some(End::Done { reason, result: stored_result(result) })
        }
        _ => Some(End::Unknown),
    }
}

/// Returns a job's result, unless it only says why there is none.
pub(super) fn stored_result(reply: &Reply) -> Option<Vec<u8>> {
    reply.bytes().filter(|result| !result.starts_with(NO_RESULT.as_bytes())).map(<[u8]>::to_vec)
}

/// Returns a named field of one job in a reply to GETJOB.
pub(super) fn field_of<'a>(job: &'a Reply, name: &str) -> Option<&'a Reply> {
    let mut pairs = job.elements()?.get(3..)?.as_chunks::<2>().0.iter();
    pairs.find(|pair| pair[0].bytes() == Some(name.as_bytes())).map(|pair| &pair[1])
}

/// Like [`field_of`], for a number. It is 0 if the job lacks the field.
pub(super) fn counter_of(job: &Reply, name: &str) -> u64 {
    match field_of(job, name) {
        Some(Reply::Integer(number)) => number.unsigned_abs(),
        _ => 0,
    }
}

/// Parses one job: its queue, ID and body, followed by pairs of names and values.
fn job(reply: &Reply) -> Option<Job> {
    let [queue, id, body, ..] = reply.elements()? else { return None };
    let counter = |name| counter_of(reply, name);
    let attributes =
        field_of(reply, "attributes").and_then(Reply::elements).unwrap_or_default().as_chunks::<2>().0.iter();
    Some(Job {
        queue: queue.bytes()?.to_vec(),
        id: job_id(id)?,
        body: body.bytes()?.to_vec(),
        nacks: counter("nacks"),
        token: counter("token"),
        additional_deliveries: counter("additional-deliveries"),
        attributes: attributes
            .map(|pair| Some((pair[0].bytes()?.to_vec(), pair[1].bytes()?.to_vec())))
            .collect::<Option<_>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nil_parses_as_no_jobs_and_malformed_replies_fail() {
        assert_eq!(jobs(&Reply::NilArray), Some(Vec::new()));
        assert_eq!(jobs(&Reply::Integer(1)), None);
        assert_eq!(jobs(&Reply::Array(vec![Reply::Integer(1)])), None);
    }
}
