//! Jobs that were handed to a worker and perhaps never reached it.
//!
//! When a connection ends, the jobs whose replies the worker certainly has not read go back to their queues at once,
//! instead of waiting for their retry time. Kept are the jobs in replies since the client last sent something with
//! nothing left to be written to it: whoever goes on after a reply has got it. Those that have arrived are
//! remembered while their leases run, for SHOW … WORKER.

use std::io;

use crate::engine::{HandedJob, JobRow};
use crate::types::{Millis, UnixMillis};

/// A connection that is reset so soon after a job was written had no time to read it. Later the reset may come from
/// anything between the two machines, while the worker is at work.
const TOO_SOON_TO_READ: Millis = Millis(100);

/// How many jobs that have arrived a connection remembers at least, if it got as many.
const REMEMBERED: usize = 16;
/// How many older ones it remembers at most, the oldest first, because their leases still run.
const MAX_LEASES: usize = 10_000;

/// One job on its way to a worker.
#[derive(Clone, Copy, Debug)]
struct Delivery {
    job: HandedJob,
    /// After how many bytes its reply ends.
    end: u64,
    at: UnixMillis,
}

/// The jobs that one connection was handed lately.
#[derive(Debug, Default)]
pub(crate) struct Handed {
    /// In the order in which they were handed over.
    jobs: Vec<Delivery>,
    /// How many of them have certainly arrived.
    arrived: usize,
    /// How many were still leased at the last cleanup. The next waits for as many more, so each is looked up O(1) times.
    leased: usize,
    /// Bytes that the system has taken over so far.
    written: u64,
    last: UnixMillis,
}

/// How the other end left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// In good order, or nobody knows.
    Unsuspicious,
    /// It had closed its side, and then refused bytes: none of the last ones was read.
    Closed,
    /// It broke the connection off.
    Reset,
}

impl Leaving {
    /// What an error of the socket tells. `closed` if the other end had closed its side before.
    pub(crate) fn of(error: Option<&io::Error>, closed: bool) -> Leaving {
        match error.map(io::Error::kind) {
            Some(io::ErrorKind::BrokenPipe) => Leaving::Closed,
            Some(io::ErrorKind::ConnectionReset) if closed => Leaving::Closed,
            Some(io::ErrorKind::ConnectionReset) => Leaving::Reset,
            _ => Leaving::Unsuspicious,
        }
    }
}

impl Handed {
    /// Whether everything has arrived.
    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.len() == self.arrived
    }

    /// When the worker got a job, if this is the delivery that is meant.
    pub(crate) fn since(&self, job: &HandedJob) -> Option<UnixMillis> {
        self.jobs.iter().rev().find(|delivery| delivery.job == *job).map(|delivery| delivery.at)
    }

    /// The deliveries that are remembered, with their times.
    pub(crate) fn latest_first(&self) -> impl Iterator<Item = (HandedJob, UnixMillis)> {
        self.jobs.iter().rev().map(|delivery| (delivery.job, delivery.at))
    }

    /// The jobs whose replies the system has not taken over in full.
    pub(crate) fn unsent(&self) -> impl Iterator<Item = HandedJob> {
        self.jobs.iter().rev().take_while(|delivery| delivery.end > self.written).map(|delivery| delivery.job)
    }

    /// Jobs were written to the output, of which `waiting` bytes wait for the system.
    pub(crate) fn hand(&mut self, rows: &[JobRow], waiting: usize, now: UnixMillis) {
        let end = self.written + waiting as u64;
        self.jobs.extend(rows.iter().map(|row| Delivery { job: HandedJob::of(row), end, at: now }));
        self.last = now;
    }

    /// The system has taken over so many more bytes.
    pub(crate) fn wrote(&mut self, bytes: usize) {
        self.written += bytes as u64;
    }

    /// The client has got everything.
    #[inline]
    pub(crate) fn arrived(&mut self, is_leased: impl Fn(&HandedJob) -> bool) {
        // Those that arrive only now are spared: their acknowledgements have yet to be read.
        if self.arrived >= 2 * (self.leased + REMEMBERED) {
            self.forget_ended(is_leased);
        }
        self.arrived = self.jobs.len();
    }

    #[inline(never)]
    fn forget_ended(&mut self, is_leased: impl Fn(&HandedJob) -> bool) {
        let old = self.arrived - REMEMBERED;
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

    /// The jobs that have not reached the client, which left like this.
    pub(crate) fn lost(self, leaving: Leaving, now: UnixMillis) -> Vec<HandedJob> {
        let soon = now.since(self.last) <= TOO_SOON_TO_READ;
        let lost = self.jobs.into_iter().skip(self.arrived).filter_map(|Delivery { job, end, .. }| {
            let certain = end > self.written || leaving == Leaving::Closed;
            let likely = leaving == Leaving::Reset && soon;
            (certain || likely && job.id.is_at_least_once()).then_some(job)
        });
        lost.collect()
    }
}
