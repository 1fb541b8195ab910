//! The closed-loop load generator: an event loop in which every client sends a pipeline of requests, waits for all
//! replies, and then sends the next step of the plan.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use mio::{Events, Interest, Poll, Token};

use super::adapter::Adapter;
use super::connection::{Connection, Scratch};
use super::fault::Fault;
use super::link::Link;
use super::peer::Step;
use super::progress::Progress;
use super::target::Target;

/// A server that sends nothing for this long counts as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The steps that every client repeats in rounds, and when to stop.
#[derive(Clone, Copy)]
pub(super) struct Plan<'a> {
    pub(super) steps: &'a [Step],
    pub(super) pipeline_depth: u32,
    pub(super) limit: Limit,
}

/// The condition under which a client starts no further round.
#[derive(Clone, Copy, Debug)]
pub(super) enum Limit {
    /// When all clients together have started this many jobs.
    Jobs(u64),
    /// When this time has passed.
    Time(Duration),
    /// When the client has requested as many jobs as it added, so that each job is fetched from the node it was
    /// added to.
    Added,
    /// When the client holds no more jobs. Used to acknowledge fetched jobs.
    Held,
}

/// The totals of one run of a plan.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PlanTotals {
    /// The number of completed steps, counted once per job.
    pub(super) operations: u64,
    /// The number of jobs that were started.
    pub(super) jobs: u64,
    /// How many operations had no effect, such as fetches that returned no job.
    pub(super) no_ops: u64,
    pub(super) elapsed: Duration,
}

/// The clients and the event loop that drives them.
pub(super) struct Load {
    poll: Poll,
    events: Events,
    links: Vec<Link>,
    scratch: Scratch,
    progress: Progress,
}

impl Load {
    /// Connects the clients round-robin to the addresses. With `--apart`, each adds at the first address and
    /// fetches at another.
    pub(super) fn open(target: &Target, progress: Progress) -> Result<Load, Fault> {
        let (poll, connections) = (Poll::new()?, target.connections);
        let mut links = Vec::new();
        for number in 0..connections {
            let local = if target.apart { &target.addresses[0] } else { target.consumer_address(number) };
            let mut link = Link::open(local, &target.adapter, number)?;
            if target.apart {
                // Use a separate connection number, and so a separate inbox: NATS sends each reply to all
                // connections that share an inbox.
                link.remote = Some(Connection::open(
                    target.consumer_address(number),
                    &target.adapter,
                    connections + number,
                )?);
            }
            let interest = Interest::READABLE | Interest::WRITABLE;
            for connection in [Some(&mut link.connection), link.remote.as_mut()].into_iter().flatten() {
                poll.registry().register(&mut connection.stream.socket, Token(number as usize), interest)?;
            }
            links.push(link);
        }
        Ok(Load {
            poll,
            events: Events::with_capacity(connections as usize),
            links,
            scratch: Scratch::new(),
            progress,
        })
    }

    /// Runs the plan until every client has reached the limit and all requests are answered.
    pub(super) fn drive(
        &mut self,
        adapter: &Adapter,
        plan: Plan<'_>,
        latency: &mut Histogram<u64>,
    ) -> Result<PlanTotals, Fault> {
        let started = Instant::now();
        let mut drive = Drive { adapter, plan, latency, started, begun: 0, operations: 0, no_ops: 0 };
        // The number of clients that have not finished.
        let mut busy = 0;
        for link in &mut self.links {
            // Marks the last round as complete, so that `send_next` begins a new one.
            link.next_step = plan.steps.len();
            busy += usize::from(drive.send_next(link, Instant::now())?);
        }
        while busy > 0 {
            self.poll.poll(&mut self.events, Some(STALL_TIMEOUT))?;
            if self.events.is_empty() {
                return Err(Fault::Stalled(STALL_TIMEOUT.as_secs()));
            }
            for event in &self.events {
                let link = &mut self.links[event.token().0];
                if link.is_waiting() && !drive.advance(link, &mut self.scratch)? {
                    busy -= 1;
                }
            }
            self.progress.show(plan.steps, drive.operations, started);
        }
        self.progress.clear();
        let Drive { operations, begun: jobs, no_ops, .. } = drive;
        Ok(PlanTotals { operations, jobs, no_ops, elapsed: started.elapsed() })
    }
}

/// The state of a running plan.
struct Drive<'a> {
    adapter: &'a Adapter,
    plan: Plan<'a>,
    latency: &'a mut Histogram<u64>,
    started: Instant,
    /// How many jobs have been begun.
    begun: u64,
    operations: u64,
    no_ops: u64,
}

impl Drive<'_> {
    /// Reads the replies that have arrived, and sends the next pipeline after the last one. Returns false if the
    /// client has finished.
    fn advance(&mut self, link: &mut Link, scratch: &mut Scratch) -> Result<bool, Fault> {
        link.connection_in_use().send()?;
        loop {
            let received = link.receive(self.adapter, scratch)?;
            // Read the clock once for all replies that arrived together.
            let now = Instant::now();
            if received.jobs > 0 {
                let waited = now.duration_since(link.sent_at).as_nanos() as u64;
                self.latency.saturating_record_n(waited, u64::from(received.jobs));
                self.operations += u64::from(received.jobs);
                self.no_ops += u64::from(received.no_ops);
            }
            if !link.is_waiting() {
                return self.send_next(link, now);
            }
            if !received.more {
                return Ok(true);
            }
        }
    }

    /// Sends the client's next step, and begins a new round if necessary. Returns false if the client has
    /// finished.
    fn send_next(&mut self, link: &mut Link, now: Instant) -> Result<bool, Fault> {
        // Skip empty steps, such as acknowledging when nothing was fetched. Every round has a step that is not
        // empty.
        while !link.is_waiting() {
            if link.next_step == self.plan.steps.len() {
                let jobs = self.jobs_of_next_round(link, now);
                if jobs == 0 {
                    return Ok(false);
                }
                link.round = (self.begun, jobs);
                self.begun += u64::from(jobs);
                link.next_step = 0;
            }
            link.prepare(self.adapter, self.plan.steps[link.next_step], self.plan.pipeline_depth);
            link.next_step += 1;
        }
        link.sent_at = now;
        link.connection_in_use().send()?;
        Ok(true)
    }

    /// Returns the size of the client's next round, which is 0 once the limit is reached.
    fn jobs_of_next_round(&self, link: &Link, now: Instant) -> u32 {
        let pipeline_depth = self.plan.pipeline_depth;
        let at_most = |jobs: u64| jobs.min(u64::from(pipeline_depth)) as u32;
        match self.plan.limit {
            Limit::Jobs(jobs) => at_most(jobs - self.begun),
            Limit::Time(time) if now.duration_since(self.started) < time => pipeline_depth,
            Limit::Time(_) => 0,
            Limit::Added => at_most(link.added),
            Limit::Held => at_most(link.held.len() as u64),
        }
    }
}
