//! One client of the closed-loop load (see `load.rs`): its current step, the replies that it awaits, and the jobs
//! that it holds.
//!
//! A client works in rounds. Each round takes up to one pipeline (or *window*) of jobs through all steps of the
//! plan, such as add, get and acknowledge. For each step, `load.rs` calls `prepare`, sends the requests, and
//! calls `receive` until no reply is awaited. The `Adapter` speaks the protocol of the server under test, which
//! may also be Redis, beanstalkd or NATS.

use std::time::Instant;

use super::adapter::{Adapter, Expected};
use super::connection::{Connection, ScannedReply, Scratch};
use super::endpoint::Endpoint;
use super::fault::Fault;
use super::peer::Step;
use super::scan::ReplyKind;

/// A client with at most one pipeline of requests in flight.
pub(super) struct Link {
    pub(super) connection: Connection,
    /// With `--apart`, the connection to another node on which jobs are fetched and acknowledged.
    pub(super) remote: Option<Connection>,
    awaiting: Awaiting,
    /// When the requests of the current step were sent.
    pub(super) sent_at: Instant,
    /// Which step of the plan is next.
    pub(super) next_step: usize,
    /// The jobs of the current round: the number of the first one, and their count.
    pub(super) round: (u64, u32),
    /// How many jobs this client has added and not yet requested.
    pub(super) added: u64,
    pub(super) held: Held,
}

/// The step whose replies are awaited.
struct Awaiting {
    step: Step,
    /// The replies that are still expected. `expected.group` consecutive replies answer one batch of up to
    /// `expected.jobs` jobs. A group is one reply, except that Redis streams acknowledge with two commands.
    expected: Expected,
    /// The number of jobs in this step.
    jobs: u32,
    /// The number of the round's first job, and the number of queues that jobs are spread over.
    first: u64,
    queues: u64,
    /// How many jobs of the step are done.
    done: u32,
}

/// The jobs that were fetched and not yet acknowledged, oldest first.
#[derive(Default)]
pub(super) struct Held {
    ids: Vec<u8>,
    /// For each job, the end offset of its ID in `ids`, and its queue.
    jobs: Vec<(usize, u32)>,
    /// How many entries at the front of `jobs` have been removed.
    acknowledged: usize,
}

impl Held {
    /// Returns the number of unacknowledged jobs.
    pub(super) fn len(&self) -> usize {
        self.jobs.len() - self.acknowledged
    }

    fn push(&mut self, id: &[u8], queue: u32) {
        self.ids.extend_from_slice(id);
        self.jobs.push((self.ids.len(), queue));
    }

    /// Removes the oldest job and returns its ID and queue. Panics if there is none.
    fn pop(&mut self) -> (&[u8], u32) {
        let at = self.acknowledged;
        let start = if at == 0 { 0 } else { self.jobs[at - 1].0 };
        let (end, queue) = self.jobs[at];
        self.acknowledged += 1;
        (&self.ids[start..end], queue)
    }

    fn clear_if_empty(&mut self) {
        if self.len() == 0 {
            self.ids.clear();
            self.jobs.clear();
            self.acknowledged = 0;
        }
    }
}

/// The result of one read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Received {
    /// How many jobs have completed the step.
    pub(super) jobs: u32,
    /// How many of those the server did nothing for, such as fetches that returned no job.
    pub(super) no_ops: u32,
    /// Whether there may be more to read at once.
    pub(super) more: bool,
}

impl Link {
    pub(super) fn open(address: &Endpoint, adapter: &Adapter, number: u32) -> Result<Link, Fault> {
        Ok(Link {
            connection: Connection::open(address, adapter, number)?,
            remote: None,
            awaiting: Awaiting::nothing(),
            sent_at: Instant::now(),
            next_step: 0,
            round: (0, 0),
            added: 0,
            held: Held::default(),
        })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.awaiting.expected.replies > 0
    }

    /// Returns the connection that the current step uses.
    pub(super) fn connection_in_use(&mut self) -> &mut Connection {
        connection_for(self.awaiting.step, &mut self.connection, &mut self.remote)
    }

    /// Writes the requests of a step, whose replies are then awaited.
    pub(super) fn prepare(&mut self, adapter: &Adapter, step: Step, pipeline_depth: u32) {
        assert!(!self.is_waiting(), "a window is sent when the one before is answered");
        let jobs = if step == Step::Ack {
            self.held.len().min(pipeline_depth as usize) as u32
        } else {
            self.round.1
        };
        self.awaiting = Awaiting {
            step,
            expected: adapter.expected(step, jobs),
            jobs,
            first: self.round.0,
            queues: adapter.queues.len() as u64,
            done: 0,
        };
        // Nothing is sent, so not even the PONG that ends NATS acknowledgements is awaited.
        if jobs == 0 {
            self.awaiting.expected.replies = 0;
            return;
        }
        let connection = connection_for(step, &mut self.connection, &mut self.remote);
        let (out, inbox) = (&mut connection.output, connection.inbox.as_slice());
        match step {
            Step::Ping => (0..jobs).for_each(|_| adapter.write_ping(out)),
            Step::Add => {
                for i in 0..jobs {
                    let body = adapter.bodies.of(self.round.0 + u64::from(i));
                    adapter.write_add(out, inbox, self.awaiting.queue_of(i), body);
                }
                self.added += u64::from(jobs);
            }
            Step::Get => {
                let mut asked = 0;
                while asked < jobs {
                    let at_once = adapter.get_at_once(jobs - asked);
                    adapter.write_get(out, inbox, self.awaiting.queue_of(asked), at_once);
                    asked += at_once;
                }
                self.added = self.added.saturating_sub(u64::from(jobs));
            }
            Step::Ack => self.write_acks(adapter, jobs),
        }
    }

    fn write_acks(&mut self, adapter: &Adapter, jobs: u32) {
        let out = &mut connection_for(Step::Ack, &mut self.connection, &mut self.remote).output;
        if adapter.ack_batch == 1 {
            for _ in 0..jobs {
                let (id, queue) = self.held.pop();
                adapter.write_ack(out, queue, &[id]);
            }
        } else {
            let mut left = jobs;
            while left > 0 {
                let at_once = left.min(adapter.ack_batch);
                let ids: Vec<Vec<u8>> = (0..at_once).map(|_| self.held.pop().0.to_vec()).collect();
                let ids: Vec<&[u8]> = ids.iter().map(Vec::as_slice).collect();
                // The options allow batches only with a single queue.
                adapter.write_ack(out, 0, &ids);
                left -= at_once;
            }
        }
        adapter.write_ack_end(out);
        self.held.clear_if_empty();
    }

    /// Reads once and processes the complete replies.
    pub(super) fn receive(&mut self, adapter: &Adapter, scratch: &mut Scratch) -> Result<Received, Fault> {
        let mut received = Received::default();
        let Link { connection, remote, awaiting, held, .. } = self;
        let connection = connection_for(awaiting.step, connection, remote);
        let more = connection.receive(adapter, scratch, |scanned_reply| {
            awaiting.take(adapter, held, &scanned_reply, &mut received)
        })?;
        received.more = more && self.is_waiting();
        Ok(received)
    }
}

/// Chooses a step's connection: `remote`, if there is one, fetches and acknowledges.
fn connection_for<'a>(
    step: Step,
    local: &'a mut Connection,
    remote: &'a mut Option<Connection>,
) -> &'a mut Connection {
    match remote {
        Some(remote) if matches!(step, Step::Get | Step::Ack) => remote,
        _ => local,
    }
}

impl Awaiting {
    fn nothing() -> Awaiting {
        let expected = Expected { replies: 0, group: 1, jobs: 1 };
        Awaiting { step: Step::Ping, expected, jobs: 0, first: 0, queues: 1, done: 0 }
    }

    /// Returns the queue of the round's `i`-th job.
    fn queue_of(&self, i: u32) -> u32 {
        match self.queues {
            // Avoid a division per request in the common case of a single queue.
            1 => 0,
            queues => ((self.first + u64::from(i)) % queues) as u32,
        }
    }

    /// Counts one reply towards the step, and stores the jobs that it delivers.
    fn take(
        &mut self,
        adapter: &Adapter,
        held: &mut Held,
        scanned_reply: &ScannedReply<'_>,
        received: &mut Received,
    ) -> Result<(), Fault> {
        if self.expected.replies == 0 {
            return Err(Fault::Malformed("a reply to nothing".to_string()));
        }
        let left = self.jobs - self.done;
        // NATS ends a fetch early when it has no more jobs. The missing ones count as no-ops.
        if scanned_reply.kind == ReplyKind::End {
            self.expected.replies = 0;
            received.no_ops += left;
            received.jobs += left;
            self.done = self.jobs;
            return Ok(());
        }
        // The number of jobs in the batch that this reply answers.
        let wanted = left.min(self.expected.jobs);
        // A group of replies is counted when its last reply arrives.
        if (self.expected.replies - 1).is_multiple_of(self.expected.group) {
            let succeeded = match (self.step, scanned_reply.kind) {
                (_, ReplyKind::Nothing) => 0,
                (Step::Get, _) => self.hold(adapter, held, scanned_reply, wanted),
                (Step::Ack, ReplyKind::Number(number)) => u32::try_from(number).unwrap_or(wanted).min(wanted),
                _ => wanted,
            };
            received.no_ops += wanted - succeeded;
            received.jobs += wanted;
            self.done += wanted;
        }
        self.expected.replies -= 1;
        Ok(())
    }

    /// Stores the fetched jobs of a reply, and returns their number.
    fn hold(&self, adapter: &Adapter, held: &mut Held, scanned_reply: &ScannedReply<'_>, wanted: u32) -> u32 {
        let queue = self.queue_of(self.done);
        if adapter.needs_ids() {
            scanned_reply.jobs.iter().for_each(|job| held.push(&scanned_reply.bytes[job.id.clone()], queue));
            scanned_reply.jobs.len() as u32
        } else {
            // The acknowledgement needs no ID, so empty ones only keep the count.
            (0..wanted).for_each(|_| held.push(b"", queue));
            wanted
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::bodies::{Bodies, Lengths};
    use super::super::peer::Peer;
    use super::super::scan;
    use super::*;

    /// Feeds `bytes` to a step of `jobs` jobs. Returns the result, the number of replies still expected, and the
    /// held jobs.
    fn taken(peer: Peer, batch: u32, step: Step, jobs: u32, bytes: &[u8]) -> (Received, u32, Held) {
        let mut adapter = Adapter::new(peer, "q", 1, Bodies::new(Lengths::Fixed(1)));
        (adapter.get_batch, adapter.ack_batch) = (batch, batch);
        let expected = adapter.expected(step, jobs);
        let mut awaiting = Awaiting { step, expected, jobs, ..Awaiting::nothing() };
        let (mut received, mut held) = (Received::default(), Held::default());
        let (mut spans, mut at) = (Vec::new(), 0);
        while at < bytes.len() {
            let scanned = scan::reply(peer, &bytes[at..], &mut spans).expect("replies").expect("complete");
            let reply = &bytes[at..at + scanned.len];
            let scanned_reply = ScannedReply { kind: scanned.kind, bytes: reply, jobs: &spans };
            awaiting.take(&adapter, &mut held, &scanned_reply, &mut received).expect("it was expected");
            at += scanned.len;
        }
        (received, awaiting.expected.replies, held)
    }

    #[test]
    fn held_jobs_are_taken_oldest_first() {
        let mut held = Held::default();
        held.push(b"a", 1);
        held.push(b"", 2);
        assert_eq!(held.pop(), (b"a".as_slice(), 1));
        held.clear_if_empty();
        held.push(b"bc", 3);
        assert_eq!(held.len(), 2);
        assert_eq!(held.pop(), (b"".as_slice(), 2));
        assert_eq!(held.pop(), (b"bc".as_slice(), 3));
        held.clear_if_empty();
        assert!(held.len() == 0 && held.ids.is_empty());
    }

    #[test]
    fn jobs_missing_from_a_batch_count_as_no_ops() {
        let one = b"*1\r\n*3\r\n$1\r\nq\r\n$1\r\nA\r\n$1\r\nx\r\n";
        let (received, left, held) = taken(Peer::Disque, 4, Step::Get, 6, one);
        assert_eq!((received.jobs, received.no_ops, left, held.len()), (4, 3, 1, 1));
        let (received, left, _) = taken(Peer::Disque, 4, Step::Ack, 6, b":4\r\n:1\r\n");
        assert_eq!((received.jobs, received.no_ops, left), (6, 1, 0));
    }

    #[test]
    fn a_stream_job_is_done_after_both_xack_and_xdel() {
        let (received, left, _) = taken(Peer::RedisStreams, 1, Step::Ack, 2, b":1\r\n:1\r\n:1\r\n");
        assert_eq!((received.jobs, received.no_ops, left), (1, 0, 1));
    }

    #[test]
    fn a_nats_status_ends_a_fetch_and_a_pong_confirms_all_acks() {
        let job = b"MSG q 1 $JS.ACK.q.c.1 1\r\nx\r\n".as_slice();
        let none = b"HMSG i 1 28 28\r\nNATS/1.0 404 No Messages\r\n\r\n\r\n";
        let (received, left, held) = taken(Peer::Nats, 1, Step::Get, 3, &[job, none].concat());
        assert_eq!((received.jobs, received.no_ops, left, held.len()), (3, 2, 0, 1));
        let (received, left, _) = taken(Peer::Nats, 1, Step::Ack, 3, b"PONG\r\n");
        assert_eq!((received.jobs, received.no_ops, left), (3, 0, 0));
    }
}
