//! The `latency` workload, an open-loop load: jobs are added at a fixed rate, regardless of earlier ones, and
//! blocked consumers receive them.
//!
//! Each job's body carries the time at which the job was scheduled to be added. Latency is measured from then until
//! a consumer has the job, so a server stall counts against all jobs that were due during it. This avoids
//! coordinated omission.
//!
//! One thread both adds and consumes. It busy-polls between jobs, since sleeping is less precise than the latencies
//! being measured. With realtime priority it does sleep briefly: sleeps are precise then, and the kernel throttles
//! a realtime process that never sleeps for 50 ms of each second.
//!
//! At saturation (`latency max`) the loop is closed instead: a pipeline of jobs is added whenever as many have been
//! delivered.

use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use mio::{Events, Interest, Poll, Token};
use serde_json::json;

use super::adapter::Adapter;
use super::connection::{Connection, Scratch};
use super::fault::Fault;
use super::options::Rate;
use super::peer::{Peer, Step};
use super::process;
use super::progress::Progress;
use super::report::Findings;
use super::statistics::{Cost, latencies};
use super::target::Target;

/// How long the load runs before it is recorded: connections, buffers and caches warm up.
const WARM_UP: Duration = Duration::from_secs(1);
/// How long to wait for the outstanding jobs after the last one was due.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a realtime process sleeps if no job is due within twice this time.
const REALTIME_SLEEP: Duration = Duration::from_micros(10);
/// The length of the timestamp at the start of a body, in hexadecimal digits.
pub(super) const STAMP_LEN: usize = 16;
/// The steps that every job goes through.
const STEPS: &[Step] = &[Step::Add, Step::Get, Step::Ack];

/// Runs the workload at this rate.
pub(super) fn run(target: &mut Target, rate: Rate) -> Result<Findings, Fault> {
    let resident_before = target.resident();
    let mut load = OpenLoad::connect(target, rate)?;
    let mut progress = Progress::new(target.display);
    // The server's CPU time at the end of the warm-up. The inner `Option` is `None` if its process is
    // unknown.
    let mut ticks = None;
    while !load.tally.is_complete() {
        if ticks.is_none() && load.tally.started.elapsed() >= WARM_UP {
            ticks = Some(target.ticks());
        }
        load.poll_once(&target.adapter)?;
        progress.show(STEPS, load.tally.delivered * STEPS.len() as u64, load.tally.started);
    }
    progress.clear();
    let ticks = target.ticks().zip(ticks.flatten()).map(|(after, before)| after - before);
    let tally = load.tally;
    drop(load.clients);
    let jobs = tally.end_to_end.len();
    let elapsed = tally.started.elapsed().saturating_sub(WARM_UP);
    let cost = Cost { operations: jobs * STEPS.len() as u64, jobs, elapsed, ticks };
    let resident_after = target.resident();
    target.remove_queues()?;
    let mut findings = Findings::new(cost, &tally.end_to_end, 0, resident_before, resident_after);
    findings.note_latency("add_latency", "confirmed after", &tally.confirmed);
    if let Rate::PerSecond(rate) = rate {
        findings.note("rate", json!(rate));
    }
    Ok(findings)
}

/// One producer or consumer, with its connection.
struct Client {
    connection: Connection,
    /// The subject to which NATS sends this client's replies.
    inbox: Vec<u8>,
    /// The queue on which a consumer waits.
    queue: u32,
    role: Role,
}

enum Role {
    /// `unconfirmed` has the scheduled times of the jobs that the server has not confirmed, in nanoseconds since
    /// the start.
    Producer { unconfirmed: VecDeque<u64> },
    /// `wanted` is how many more jobs the pending request will deliver. `answer` buffers the acknowledgements and
    /// new requests to send.
    Consumer { wanted: u32, answer: Vec<u8> },
}

struct OpenLoad {
    poll: Poll,
    events: Events,
    /// Producers first, then consumers.
    clients: Vec<Client>,
    producers: u64,
    scratch: Scratch,
    /// The body of all jobs. Its timestamp is overwritten for each.
    body: Vec<u8>,
    may_sleep: bool,
    /// The pipeline depth, at saturation.
    pipeline_depth: Option<u64>,
    tally: LatencyTally,
}

/// The schedule, counters and latency histograms of a run.
struct LatencyTally {
    started: Instant,
    /// Nanoseconds between two jobs.
    interval: f64,
    /// The number of jobs to add. At saturation it is known only at the end.
    total: u64,
    /// When the last job is added, in nanoseconds since the start.
    end: u64,
    sent: u64,
    delivered: u64,
    /// The number of replies to acknowledgements so far. Each acknowledgement gets `replies_per_ack` of them.
    acknowledged: u64,
    replies_per_ack: u64,
    /// The times from when a job was due until a consumer had it.
    end_to_end: Histogram<u64>,
    /// The times from when a job was due until the server confirmed adding it.
    confirmed: Histogram<u64>,
}

impl OpenLoad {
    fn connect(target: &Target, rate: Rate) -> Result<OpenLoad, Fault> {
        let adapter = &target.adapter;
        let poll = Poll::new()?;
        let connections = target.connections.max(2);
        let producers = connections / 2;
        let mut clients = Vec::new();
        for number in 0..connections {
            // With `--apart`, producers use the first node, and consumers the others.
            let adds = target.apart && number < producers;
            let address = if adds { &target.addresses[0] } else { target.consumer_address(number) };
            let mut connection = Connection::open(address, adapter, number)?;
            let interest = Interest::READABLE | Interest::WRITABLE;
            poll.registry().register(&mut connection.stream.socket, Token(number as usize), interest)?;
            let queue = number % producers % adapter.queues.len() as u32;
            let inbox = connection.inbox.clone();
            let role = if number < producers {
                Role::Producer { unconfirmed: VecDeque::new() }
            } else {
                let wanted = adapter.write_wait(&mut connection.output, &inbox, queue);
                connection.send()?;
                Role::Consumer { wanted, answer: Vec::new() }
            };
            clients.push(Client { connection, inbox, queue, role });
        }
        Ok(OpenLoad {
            poll,
            events: Events::with_capacity(clients.len()),
            clients,
            producers: u64::from(producers),
            scratch: Scratch::new(),
            body: adapter.bodies.of(0).to_vec(),
            may_sleep: process::is_realtime() && rate != Rate::Saturation,
            pipeline_depth: (rate == Rate::Saturation).then_some(u64::from(target.pipeline_depth)),
            tally: LatencyTally::new(target, rate),
        })
    }

    /// Sends the requests that are due, then reads replies.
    fn poll_once(&mut self, adapter: &Adapter) -> Result<(), Fault> {
        let now = self.tally.now();
        if let Some(pipeline_depth) = self.pipeline_depth {
            self.saturate(adapter, pipeline_depth)?;
        } else {
            while self.tally.sent < self.tally.total && self.tally.due(self.tally.sent) <= now {
                self.add(adapter, self.tally.due(self.tally.sent), 1)?;
            }
        }
        self.tally.check_timeout(now)?;
        if self.may_sleep
            && self.tally.due(self.tally.sent) > self.tally.now() + 2 * REALTIME_SLEEP.as_nanos() as u64
        {
            thread::sleep(REALTIME_SLEEP);
        }
        self.poll.poll(&mut self.events, Some(Duration::ZERO))?;
        for event in &self.events {
            let client = &mut self.clients[event.token().0];
            client.connection.send()?;
            while client.receive(adapter, &mut self.scratch, &mut self.tally)? {}
        }
        Ok(())
    }

    /// Adds pipelines of jobs, for as long as at most one pipeline per producer stays undelivered.
    fn saturate(&mut self, adapter: &Adapter, pipeline_depth: u64) -> Result<(), Fault> {
        self.tally.end_if_due();
        while self.tally.sent < self.tally.total
            && self.tally.sent + pipeline_depth <= self.tally.delivered + self.producers * pipeline_depth
        {
            self.add(adapter, self.tally.now(), pipeline_depth)?;
        }
        Ok(())
    }

    /// Sends a pipeline of `jobs` jobs stamped with the time `due`. The producers are used round-robin.
    fn add(&mut self, adapter: &Adapter, due: u64, jobs: u64) -> Result<(), Fault> {
        let number = self.tally.sent / jobs;
        self.body[..STAMP_LEN].copy_from_slice(format!("{due:016x}").as_bytes());
        let client = &mut self.clients[(number % self.producers) as usize];
        let queue = (number % adapter.queues.len() as u64) as u32;
        for _ in 0..jobs {
            adapter.write_add(&mut client.connection.output, &client.inbox, queue, &self.body);
            if let Role::Producer { unconfirmed } = &mut client.role {
                unconfirmed.push_back(due);
            }
        }
        self.tally.sent += jobs;
        client.connection.send()
    }
}

impl Client {
    /// Reads once and handles the replies. Returns whether there may be more to read.
    fn receive(
        &mut self,
        adapter: &Adapter,
        scratch: &mut Scratch,
        tally: &mut LatencyTally,
    ) -> Result<bool, Fault> {
        let Client { connection, inbox, queue, role } = self;
        match role {
            Role::Producer { unconfirmed } => connection.receive(adapter, scratch, |_| {
                let due = unconfirmed.pop_front();
                let due = due.ok_or_else(|| Fault::Malformed("a reply to nothing".to_string()))?;
                tally.note_confirmed(due);
                Ok(())
            }),
            Role::Consumer { wanted, answer } => {
                let more = connection.receive(adapter, scratch, |scanned_reply| {
                    // A consumer waits without a timeout, so a reply without jobs answers an acknowledgement.
                    if scanned_reply.jobs.is_empty() {
                        tally.acknowledged += 1;
                    }
                    for job in scanned_reply.jobs {
                        tally.note_delivered(&scanned_reply.bytes[job.body.clone()])?;
                        adapter.write_ack(answer, *queue, &[&scanned_reply.bytes[job.id.clone()]]);
                        *wanted -= 1;
                        if *wanted == 0 {
                            *wanted = adapter.write_wait(answer, inbox, *queue);
                        }
                    }
                    Ok(())
                })?;
                connection.output.append(answer);
                connection.send()?;
                Ok(more)
            }
        }
    }
}

impl LatencyTally {
    fn new(target: &Target, rate: Rate) -> LatencyTally {
        let (interval, total, end) = match rate {
            Rate::PerSecond(rate) => {
                let jobs_in = |time: Duration| (f64::from(rate) * time.as_secs_f64()) as u64;
                let total =
                    jobs_in(WARM_UP) + target.count.unwrap_or_else(|| jobs_in(target.duration)).max(1);
                let interval = 1e9 / f64::from(rate);
                (interval, total, (total as f64 * interval) as u64)
            }
            Rate::Saturation => (0.0, u64::MAX, (WARM_UP + target.duration).as_nanos() as u64),
        };
        LatencyTally {
            started: Instant::now(),
            interval,
            total,
            end,
            sent: 0,
            delivered: 0,
            acknowledged: 0,
            replies_per_ack: match target.adapter.peer {
                // NATS does not confirm acknowledgements.
                Peer::Nats => 0,
                _ => u64::from(target.adapter.expected(Step::Ack, 1).replies),
            },
            end_to_end: latencies(),
            confirmed: latencies(),
        }
    }

    /// Returns the nanoseconds since the start.
    fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    /// Returns when job `number` is scheduled to be added.
    fn due(&self, number: u64) -> u64 {
        (number as f64 * self.interval) as u64
    }

    /// At saturation, fixes `total` once the time is up, so that no more jobs are added.
    fn end_if_due(&mut self) {
        if self.now() >= self.end {
            self.total = self.sent;
        }
    }

    fn is_complete(&self) -> bool {
        self.delivered >= self.total && self.acknowledged >= self.total * self.replies_per_ack
    }

    fn check_timeout(&self, now: u64) -> Result<(), Fault> {
        if now <= self.end + DELIVERY_TIMEOUT.as_nanos() as u64 {
            return Ok(());
        }
        Err(Fault::Undelivered {
            jobs: self.total.saturating_sub(self.delivered),
            seconds: DELIVERY_TIMEOUT.as_secs(),
        })
    }

    fn note_confirmed(&mut self, due: u64) {
        if due >= WARM_UP.as_nanos() as u64 {
            self.confirmed.saturating_record(self.now().saturating_sub(due));
        }
    }

    /// Counts a delivered job, and records its latency unless it was due during the warm-up.
    fn note_delivered(&mut self, body: &[u8]) -> Result<(), Fault> {
        let stamp = body.get(..STAMP_LEN).and_then(|stamp| std::str::from_utf8(stamp).ok());
        let due = stamp.and_then(|stamp| u64::from_str_radix(stamp, 16).ok());
        let due = due.ok_or_else(|| Fault::Malformed("a job of another client".to_string()))?;
        self.delivered += 1;
        if due >= WARM_UP.as_nanos() as u64 {
            self.end_to_end.saturating_record(self.now().saturating_sub(due));
        }
        Ok(())
    }
}
