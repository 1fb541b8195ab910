//! A worker's lease on one job: renews it, or returns the job, on a node that has a replica.
//!
//! The *lease* is the time for which the worker has the job to itself. The worker's renewal thread calls
//! `renew`, which sends WORKING. If the lease is lost, the handler learns of it through `signal`.

use std::sync::Arc;
use std::time::Duration;

use super::context::{Aborted, Signal};
use super::jobs::unexpected;
use super::options::duration;
use super::peers::Peer;
use super::{Client, Error, Failure, Fields, Job, JobId, Reply, Resend, words};

/// The longest time between renewals, which also detect a cancellation.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The wait after a renewal for which no node could be reached.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The lease counts as lost after this time if no node ever confirms its length.
const ASSUMED_LENGTH: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) struct Lease {
    pub(super) id: JobId,
    /// The fencing token, or 0 if the server gave none.
    pub(super) token: u64,
    pub(super) signal: Arc<Signal>,
    /// The handler's latest report, which every renewal carries.
    pub(super) progress: Option<String>,
    /// The node that delivered the job or last renewed its lease.
    pub(super) node: Peer,
    /// The length of the lease. Known from the first renewal on, and zero for a job that is delivered at most once.
    length: Option<Duration>,
    /// Whether renewals state the length with FOR. After half of the job's TTL, plain WORKING is refused.
    states_length: bool,
    /// Whether `renew` has been called before.
    was_tried: bool,
}

/// The outcome of [`Lease::renew`], with the time until the next attempt.
pub(super) enum Renewed {
    Yes(Duration),
    No(Duration),
    /// The job has ended or the lease is lost, so no further renewal is needed.
    Never,
}

impl Lease {
    pub(super) fn new(job: &Job, node: Peer) -> Lease {
        Lease {
            id: job.id,
            token: job.token,
            signal: Arc::default(),
            progress: None,
            node,
            length: None,
            states_length: false,
            was_tried: false,
        }
    }

    /// Renews the lease, trying one node after another until one has a replica.
    pub(super) fn renew(&mut self, client: &mut Client) -> Renewed {
        if !std::mem::replace(&mut self.was_tried, true) {
            self.expire_in(ASSUMED_LENGTH);
        }
        let mut have_all_answered = true;
        for node in client.config.topology.nodes_from(&self.node) {
            let Err(error) = self.renew_at(client, &node) else {
                self.node = node;
                return Renewed::Yes(self.interval());
            };
            match error.code() {
                Some("CANCELLED") => return self.end(Aborted::Cancelled),
                Some("ACKED") => return self.end(Aborted::LeaseLost),
                Some("TOOLATE") => return Renewed::No(self.interval()),
                // This node has no replica, but another may.
                Some("NOJOB") => {}
                _ => have_all_answered = false,
            }
        }
        // The lease is lost only if every node has said that it lacks the job.
        if have_all_answered { self.end(Aborted::LeaseLost) } else { Renewed::No(RETRY_DELAY) }
    }

    /// Renews the lease on one node, with plain WORKING or, once that is refused, with WORKING … FOR.
    fn renew_at(&mut self, client: &mut Client, node: &Peer) -> Result<(), Error> {
        let mut command = words(&[b"WORKING", &self.id.text()]);
        if !self.states_length {
            match self.send(client, node, &command) {
                Ok(Reply::Integer(seconds)) => {
                    let length = Duration::from_secs(seconds.unsigned_abs());
                    self.length = Some(length);
                    self.expire_in(length);
                    return Ok(());
                }
                Ok(reply) => return Err(unexpected(&command, &reply)),
                Err(error) if error.code() == Some("TOOLATE") && self.id.is_at_least_once() => {
                    self.states_length = true
                }
                Err(error) => return Err(error),
            }
        }
        let length = self.length.unwrap_or_else(|| self.look_up_length(client, node));
        self.length = Some(length);
        command.extend([b"FOR".to_vec(), duration(length).into_bytes()]);
        self.send(client, node, &command)?;
        self.expire_in(length);
        Ok(())
    }

    /// Sends WORKING, with the progress if there is any.
    fn send(&self, client: &mut Client, node: &Peer, command: &[Vec<u8>]) -> Result<Reply, Error> {
        let progress = self.progress.iter().flat_map(|text| words(&[b"PROGRESS", text.as_bytes()]));
        client.run_at(node, &Vec::from_iter(command.iter().cloned().chain(progress)))
    }

    /// Finds the length of the lease with SHOW, and updates its expiry from the reply.
    fn look_up_length(&self, client: &mut Client, node: &Peer) -> Duration {
        let reply = client.run_at(node, &words(&[b"SHOW", &self.id.text()]));
        let shown = reply.ok().as_ref().and_then(Fields::from_reply);
        let number = |name| shown.as_ref()?.number(name).map(i64::unsigned_abs);
        let length = number("retry").map_or(ASSUMED_LENGTH, |seconds| Duration::from_secs(seconds.max(1)));
        // Cap at one lease length: a longer remaining time would belong to another worker's lease.
        self.expire_in(number("next-requeue-within").map_or(length, Duration::from_millis).min(length));
        length
    }

    /// Returns the time between renewals: at most a third of the lease, so that two more attempts fit if one fails.
    fn interval(&self) -> Duration {
        self.length
            .filter(|length| !length.is_zero())
            .map_or(MAX_RENEWAL_INTERVAL, |length| MAX_RENEWAL_INTERVAL.min(length / 3))
    }

    /// Sets when the handler is told that the lease is lost. An at-most-once job is never delivered again, so
    /// its lease does not expire.
    fn expire_in(&self, left: Duration) {
        if self.id.is_at_least_once() {
            self.signal.set_lease(left);
        }
    }

    fn end(&self, reason: Aborted) -> Renewed {
        self.signal.abort(reason);
        Renewed::Never
    }

    /// Returns the job to its queue: with NACK after a failure, or with ENQUEUE if it was not started.
    ///
    /// Returns true if the caller must retry with [`Lease::report_again`]. Other errors are ignored, since the job
    /// is requeued anyway when its lease expires.
    pub(super) fn give_back(&self, client: &mut Client, failure: Option<&Failure>) -> bool {
        let outcome = match failure {
            Some(failure) => self.send_to_holder(client, &failure.nack(&self.id, 0), Resend::Unsafe),
            None => self.send_to_holder(client, &words(&[b"ENQUEUE", &self.id.text()]), Resend::Safe),
        };
        // Without a token, a later NACK could take the job from its next worker.
        failure.is_some() && self.token > 0 && outcome.is_err_and(|error| error.is_passing())
    }

    /// Repeats an unconfirmed NACK with the fencing token, which lets any node accept it. Returns true if it must
    /// be repeated again.
    pub(super) fn report_again(&self, client: &mut Client, failure: &Failure) -> bool {
        let outcome = client.number(&failure.nack(&self.id, self.token), Resend::Safe);
        outcome.is_err_and(|error| error.is_passing())
    }

    /// Sends a command to the node that holds the lease, and falls back to the current node if that one is
    /// unavailable. Only a node with a replica can take the job back, and the client may have moved to another
    /// node.
    pub(super) fn send_to_holder(
        &self,
        client: &mut Client,
        command: &[Vec<u8>],
        resend: Resend,
    ) -> Result<Reply, Error> {
        let is_elsewhere = client.current.as_ref().is_none_or(|current| !current.is(&self.node));
        if is_elsewhere && !client.config.topology.has_failed(&self.node.address) {
            match client.run_at(&self.node, command) {
                Ok(reply) => return Ok(reply),
                // After a lost connection the command may have run, so it is not sent to a second node.
                Err(error) if matches!(error, Error::Lost { .. }) || !error.is_passing() => {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
        client.run(command, resend, Duration::ZERO)
    }
}
