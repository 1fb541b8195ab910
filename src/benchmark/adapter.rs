//! The protocol adapter: encodes each step of a workload (ping, add, get, acknowledge) for each kind of server.
//!
//! An *inbox* is the subject to which NATS sends a connection's replies, and other peers ignore it. beanstalkd and NATS
//! are measured with a single queue, so their requests use `queues[0]`.

mod beanstalkd;
mod nats;
mod resp;

use super::bodies::Bodies;
use super::connection::Greeting;
use super::fault::Fault;
use super::job_options::JobOptions;
use super::peer::{Peer, Protocol, Step};
use super::scan::Scanned;

pub(super) use nats::{CONSUMER, hello};
pub(super) use resp::{NO_ID, length, request, word};

/// How many jobs one blocking NATS pull request asks for. NATS clients do not normally send a request per job.
const NATS_WAIT_BATCH: u32 = 64;

/// Encodes requests for one kind of server, with the queue names, bodies and options that they need.
pub(super) struct Adapter {
    pub(super) peer: Peer,
    pub(super) queues: Vec<Vec<u8>>,
    /// For Redis lists, the lists that hold each queue's fetched jobs until they are acknowledged.
    taken: Vec<Vec<u8>>,
    pub(super) bodies: Bodies,
    /// Whether bodies carry a timestamp, and so differ even when their lengths are equal.
    pub(super) stamped: bool,
    /// The requested number of replicas, or `None` for the server's default.
    pub(super) replicate: Option<u16>,
    pub(super) job_options: JobOptions,
    /// Whether NATS keeps the stream in files.
    pub(super) file_store: bool,
    /// How many jobs are asked for, and acknowledged, in one request.
    pub(super) get_batch: u32,
    pub(super) ack_batch: u32,
}

/// The replies that one step produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Expected {
    pub(super) replies: u32,
    /// How many consecutive replies form a group, which answers one batch of jobs. It is 1, except that Redis
    /// streams acknowledge with two commands.
    pub(super) group: u32,
    /// How many jobs each group of replies completes. The last group may complete fewer.
    pub(super) jobs: u32,
}

impl Adapter {
    pub(super) fn new(peer: Peer, queue: &str, queues: u32, bodies: Bodies) -> Adapter {
        let name = |number: u32| match queues {
            1 => queue.as_bytes().to_vec(),
            _ => format!("{queue}:{number}").into_bytes(),
        };
        let queues: Vec<_> = (0..queues).map(name).collect();
        let taken = match peer {
            Peer::RedisLists => queues.iter().map(|queue| [queue, b":taken".as_slice()].concat()).collect(),
            _ => Vec::new(),
        };
        Adapter {
            peer,
            queues,
            taken,
            bodies,
            stamped: false,
            replicate: None,
            job_options: JobOptions::default(),
            file_store: false,
            get_batch: 1,
            ack_batch: 1,
        }
    }

    /// Returns the replies to expect for a step of `jobs` jobs.
    pub(super) fn expected(&self, step: Step, jobs: u32) -> Expected {
        let batches =
            |batch: u32, group: u32| Expected { replies: jobs.div_ceil(batch) * group, group, jobs: batch };
        match (self.peer, step) {
            // The only reply is the PONG after all acknowledgements.
            (Peer::Nats, Step::Ack) => Expected { replies: 1, group: 1, jobs },
            // NATS sends each job as its own message, however many were requested.
            (Peer::Nats, _) => batches(1, 1),
            (_, Step::Get) => batches(self.get_batch, 1),
            // One reply to XACK, and one to XDEL.
            (Peer::RedisStreams, Step::Ack) => batches(self.ack_batch, 2),
            (_, Step::Ack) => batches(self.ack_batch, 1),
            (_, Step::Ping | Step::Add) => batches(1, 1),
        }
    }

    /// Writes a request that gets a reply and changes nothing.
    pub(super) fn write_ping(&self, out: &mut Vec<u8>) {
        match self.peer.protocol() {
            Protocol::Resp => request(out, [b"PING"]),
            // beanstalkd has no ping, so the connection selects its tube again.
            Protocol::Beanstalkd => beanstalkd::use_tube(out, &self.queues[0]),
            Protocol::Nats => out.extend_from_slice(b"PING\r\n"),
        }
    }

    /// Writes a request that adds a job. `inbox` is the connection's NATS reply subject.
    pub(super) fn write_add(&self, out: &mut Vec<u8>, inbox: &[u8], queue: u32, body: &[u8]) {
        match self.peer.protocol() {
            Protocol::Resp => resp::add(self, out, queue, body),
            Protocol::Beanstalkd => beanstalkd::put(out, body),
            Protocol::Nats => nats::publish(out, &self.queues[0], inbox, body),
        }
    }

    /// Writes a request that fetches up to `jobs` jobs without blocking. NATS gets a short timeout instead.
    pub(super) fn write_get(&self, out: &mut Vec<u8>, inbox: &[u8], queue: u32, jobs: u32) {
        match self.peer.protocol() {
            Protocol::Resp => resp::get(self, out, queue, jobs),
            Protocol::Beanstalkd => out.extend_from_slice(b"reserve-with-timeout 0\r\n"),
            Protocol::Nats => nats::fetch(out, &self.queues[0], inbox, jobs, nats::FetchTimeout::Short),
        }
    }

    /// Returns how many of `jobs` wanted jobs the next fetch asks for.
    pub(super) fn get_at_once(&self, jobs: u32) -> u32 {
        if self.peer == Peer::Nats { jobs } else { jobs.min(self.get_batch) }
    }

    /// Writes the acknowledgement of one batch of jobs. For peers without batches, `ids` has one ID.
    pub(super) fn write_ack(&self, out: &mut Vec<u8>, queue: u32, ids: &[&[u8]]) {
        match self.peer.protocol() {
            Protocol::Resp => resp::ack(self, out, queue, ids),
            Protocol::Beanstalkd => beanstalkd::delete(out, ids[0]),
            Protocol::Nats => nats::ack(out, ids[0]),
        }
    }

    /// Ends a pipeline of acknowledgements. For NATS, which does not confirm them, this writes a PING.
    pub(super) fn write_ack_end(&self, out: &mut Vec<u8>) {
        if self.peer == Peer::Nats {
            self.write_ping(out);
        }
    }

    /// Writes a request that blocks for jobs without a timeout, and returns how many jobs it will deliver.
    pub(super) fn write_wait(&self, out: &mut Vec<u8>, inbox: &[u8], queue: u32) -> u32 {
        match self.peer.protocol() {
            Protocol::Resp => resp::wait(self, out, queue),
            Protocol::Beanstalkd => out.extend_from_slice(b"reserve\r\n"),
            Protocol::Nats => {
                nats::fetch(out, &self.queues[0], inbox, NATS_WAIT_BATCH, nats::FetchTimeout::Endless);
                return NATS_WAIT_BATCH;
            }
        }
        1
    }

    /// Writes a request for a queue's length, if the RESP peer supports one. Returns the number of requests
    /// written.
    pub(super) fn write_len(&self, out: &mut Vec<u8>, queue: u32) -> usize {
        resp::len(self, out, queue)
    }

    /// Writes the requests that create a queue, if the peer needs any. Returns their number.
    pub(super) fn write_create(&self, out: &mut Vec<u8>, queue: u32) -> usize {
        resp::create(self, out, queue)
    }

    /// Writes the requests that remove a queue, if the peer keeps empty ones. Returns their number.
    pub(super) fn write_remove(&self, out: &mut Vec<u8>, queue: u32) -> usize {
        resp::remove(self, out, queue)
    }

    /// Whether an acknowledgement needs the fetched job's ID or, for Redis lists, its body.
    pub(super) fn needs_ids(&self) -> bool {
        match self.peer {
            Peer::RedisLists => self.stamped || !self.bodies.are_identical(),
            Peer::Null => false,
            Peer::Disque | Peer::Fifo | Peer::RedisStreams | Peer::Beanstalkd | Peer::Nats => true,
        }
    }

    /// Returns the handshake for a new connection.
    pub(super) fn greeting(&self, inbox: &[u8]) -> Greeting {
        match self.peer.protocol() {
            Protocol::Resp => Greeting::default(),
            Protocol::Beanstalkd => beanstalkd::greeting(&self.queues[0]),
            Protocol::Nats => nats::greeting(inbox),
        }
    }

    /// Scans the reply at the start of `bytes`.
    pub(super) fn scan(
        &self,
        bytes: &[u8],
        spans: &mut Vec<super::scan::JobSpan>,
    ) -> Result<Option<Scanned>, Fault> {
        super::scan::reply(self.peer, bytes, spans)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapter(peer: Peer, queues: u32) -> Adapter {
        Adapter::new(peer, "q", queues, Bodies::new(super::super::bodies::Lengths::Fixed(2)))
    }

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).expect("ASCII")
    }

    #[test]
    fn a_single_queue_has_the_plain_name_and_many_have_numbers() {
        assert_eq!(adapter(Peer::Disque, 1).queues, [b"q".to_vec()]);
        assert_eq!(adapter(Peer::Disque, 2).queues, [b"q:0".to_vec(), b"q:1".to_vec()]);
    }

    #[test]
    fn each_peer_gets_its_own_ack_command() {
        let ack = |peer| written(|out| adapter(peer, 1).write_ack(out, 0, &[b"ID"]));
        assert_eq!(ack(Peer::Disque), "*2\r\n$6\r\nACKJOB\r\n$2\r\nID\r\n");
        assert_eq!(ack(Peer::RedisLists), "*4\r\n$4\r\nLREM\r\n$7\r\nq:taken\r\n$2\r\n-1\r\n$2\r\nxx\r\n");
        assert_eq!(
            ack(Peer::RedisStreams),
            "*4\r\n$4\r\nXACK\r\n$1\r\nq\r\n$9\r\nbenchmark\r\n$2\r\nID\r\n\
             *3\r\n$4\r\nXDEL\r\n$1\r\nq\r\n$2\r\nID\r\n"
        );
        assert_eq!(ack(Peer::Beanstalkd), "delete ID\r\n");
        assert_eq!(ack(Peer::Nats), "PUB ID 4\r\n+ACK\r\n");
    }

    #[test]
    fn jobs_are_batched_if_the_peer_supports_it() {
        let mut batched = adapter(Peer::Disque, 1);
        (batched.get_batch, batched.ack_batch) = (4, 4);
        assert_eq!(
            written(|out| batched.write_get(out, b"", 0, 3)),
            "*6\r\n$6\r\nGETJOB\r\n$6\r\nNOHANG\r\n$5\r\nCOUNT\r\n$1\r\n3\r\n$4\r\nFROM\r\n$1\r\nq\r\n"
        );
        assert_eq!(
            written(|out| batched.write_ack(out, 0, &[b"A", b"B"])),
            "*3\r\n$6\r\nACKJOB\r\n$1\r\nA\r\n$1\r\nB\r\n"
        );
        assert_eq!(batched.expected(Step::Ack, 10), Expected { replies: 3, group: 1, jobs: 4 });
        assert_eq!(batched.expected(Step::Add, 10), Expected { replies: 10, group: 1, jobs: 1 });
        let nats = adapter(Peer::Nats, 1);
        assert_eq!(nats.expected(Step::Get, 10), Expected { replies: 10, group: 1, jobs: 1 });
        assert_eq!(nats.expected(Step::Ack, 10), Expected { replies: 1, group: 1, jobs: 10 });
    }

    #[test]
    fn redis_lists_need_ids_only_for_stamped_bodies() {
        let mut lists = adapter(Peer::RedisLists, 1);
        assert!(!lists.needs_ids());
        lists.stamped = true;
        assert!(lists.needs_ids());
    }
}
