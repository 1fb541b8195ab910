//! Tracks a connection's unconfirmed deliveries: jobs in replies that the worker may not have received.
//!
//! When a connection ends, the jobs whose replies the worker cannot have read are requeued at once, instead of
//! after their retry time.
//!
//! Deliveries are confirmed when the client sends more input while no output is pending, since a client that
//! continues after a reply has received it. Confirmed deliveries are remembered while their leases run, for SHOW …
//! WORKER.

use std::io;

use crate::engine::{HandedJob, JobRow};
use crate::types::{Millis, UnixMillis};

/// If a connection is reset within this time after a delivery, the worker is assumed not to have read the job. A
/// later reset may come from a device between the two machines, while the worker is processing the job.
const TOO_SOON_TO_READ: Millis = Millis(100);

/// How many of the latest confirmed deliveries are always remembered.
const MIN_REMEMBERED: usize = 16;
/// How many older deliveries are remembered at most because their leases still run. The oldest have priority.
const MAX_LEASES: usize = 10_000;

/// One delivery of a job to the worker.
#[derive(Clone, Copy, Debug)]
struct Delivery {
    job: HandedJob,
    /// The offset in the connection's output stream at which the job's reply ends.
    end: u64,
    at: UnixMillis,
}

/// The recent deliveries on one connection.
#[derive(Debug, Default)]
pub(crate) struct RecentDeliveries {
    /// In delivery order.
    jobs: Vec<Delivery>,
    /// How many deliveries at the front of `jobs` are confirmed.
    confirmed: usize,
    /// How many old deliveries were still leased at the last cleanup. The next cleanup waits until the list has
    /// doubled, which keeps the cost per delivery amortized O(1).
    leased: usize,
    /// The total number of bytes written to the socket.
    written: u64,
    /// The time of the latest delivery.
    last_delivery_at: UnixMillis,
}

/// How a client disconnected, which shows whether it has read its last replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disconnect {
    /// The client closed the connection normally, or the cause is unknown.
    Normal,
    /// The client closed its socket and then rejected further bytes, so it did not read the last replies.
    Closed,
    /// The connection was reset.
    Reset,
}

impl Disconnect {
    /// Classifies a socket error. `closed` says whether the client had already closed its side.
    pub(crate) fn of(error: Option<&io::Error>, closed: bool) -> Disconnect {
        match error.map(io::Error::kind) {
            Some(io::ErrorKind::BrokenPipe) => Disconnect::Closed,
            Some(io::ErrorKind::ConnectionReset) if closed => Disconnect::Closed,
            Some(io::ErrorKind::ConnectionReset) => Disconnect::Reset,
            _ => Disconnect::Normal,
        }
    }
}

impl RecentDeliveries {
    /// Whether all deliveries are confirmed.
    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.len() == self.confirmed
    }

    /// Returns when this delivery of a job took place, if it is remembered.
    pub(crate) fn since(&self, job: &HandedJob) -> Option<UnixMillis> {
        self.jobs.iter().rev().find(|delivery| delivery.job == *job).map(|delivery| delivery.at)
    }

    /// Returns the remembered deliveries with their times, the latest first.
    pub(crate) fn latest_first(&self) -> impl Iterator<Item = (HandedJob, UnixMillis)> {
        self.jobs.iter().rev().map(|delivery| (delivery.job, delivery.at))
    }

    /// Returns the jobs whose replies have not been fully written to the socket.
    pub(crate) fn unsent(&self) -> impl Iterator<Item = HandedJob> {
        self.jobs.iter().rev().take_while(|delivery| delivery.end > self.written).map(|delivery| delivery.job)
    }

    /// Records the delivery of `rows`, whose reply was just added to the output. `waiting` is the length of the
    /// unsent output, including that reply.
    #[inline]
    pub(crate) fn record(&mut self, rows: &[JobRow], waiting: usize, now: UnixMillis) {
        let end = self.written + waiting as u64;
        self.jobs.extend(rows.iter().map(|row| Delivery { job: HandedJob::of(row), end, at: now }));
        self.last_delivery_at = now;
    }

    /// Records that `bytes` more bytes were written to the socket.
    pub(crate) fn wrote(&mut self, bytes: usize) {
        self.written += bytes as u64;
    }

    /// Confirms all deliveries so far, and occasionally drops old ones whose leases have ended.
    #[inline]
    pub(crate) fn confirm_all(&mut self, is_leased: impl Fn(&HandedJob) -> bool) {
        // Clean up before confirming the new deliveries, since their acknowledgements have yet to be read.
        if self.confirmed >= 2 * (self.leased + MIN_REMEMBERED) {
            self.forget_ended(is_leased);
        }
        self.confirmed = self.jobs.len();
    }

    /// Drops the confirmed deliveries whose leases have ended, except the latest `MIN_REMEMBERED`.
    #[inline(never)]
    fn forget_ended(&mut self, is_leased: impl Fn(&HandedJob) -> bool) {
        let old = self.confirmed - MIN_REMEMBERED;
        self.leased = 0;
        for at in 0..old {
            if self.leased < MAX_LEASES && is_leased(&self.jobs[at].job) {
                self.jobs[self.leased] = self.jobs[at];
                self.leased += 1;
            }
        }
        self.jobs.drain(self.leased..old);
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.jobs.capacity() * size_of::<Delivery>()
    }

    /// Returns the jobs to requeue after a disconnect: those that certainly did not reach the client, and the
    /// at-least-once jobs that probably did not.
    pub(crate) fn lost(self, disconnect: Disconnect, now: UnixMillis) -> Vec<HandedJob> {
        let soon = now.since(self.last_delivery_at) <= TOO_SOON_TO_READ;
        let lost = self.jobs.into_iter().skip(self.confirmed).filter_map(|Delivery { job, end, .. }| {
            let certain = end > self.written || disconnect == Disconnect::Closed;
            // Requeueing on a guess may deliver a job twice, which an at-most-once job does not allow.
            let likely = disconnect == Disconnect::Reset && soon;
            (certain || (likely && job.id.is_at_least_once())).then_some(job)
        });
        lost.collect()
    }
}
