//! The kinds of server that can be measured ("peers"), and the steps that they all support.
//!
//! Each job is added, fetched and acknowledged, such that a fetched job is not lost if its worker dies.
//!
//! | | this server | Redis lists | Redis streams | beanstalkd | NATS JetStream |
//! | --- | --- | --- | --- | --- | --- |
//! | add | `ADDJOB` | `LPUSH` | `XADD` | `put` | publish, wait for the acknowledgement of the stream |
//! | get | `GETJOB NOHANG` | `LMOVE` to a second list | `XREADGROUP` | `reserve-with-timeout 0` | one fetch for the whole pipeline |
//! | acknowledge | `ACKJOB` | `LREM` | `XACK`, `XDEL` | `delete` | `+ACK` each, one `PING` per pipeline |
//! | wait | `GETJOB` | `BLMOVE` | `XREADGROUP BLOCK` | `reserve` | fetch without a timeout |
//!
//! NATS does not confirm acknowledgements unless asked. The `PING` after each pipeline of them shows that the
//! server has read them, which is the cheapest way to keep at most one pipeline in flight.

use clap::ValueEnum;

/// The kind of server, and the structure of it that serves as a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Peer {
    /// This server
    Disque,
    /// Redis with lists: LPUSH, LMOVE, LREM
    RedisLists,
    /// Redis with streams: XADD, XREADGROUP, XACK and XDEL
    RedisStreams,
    /// beanstalkd: put, reserve, delete
    Beanstalkd,
    /// NATS JetStream: a work queue in memory, a pull consumer
    Nats,
    /// The baseline server of --null
    Null,
    /// The baseline server of --fifo
    Fifo,
}

/// One kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Ping,
    Add,
    Get,
    Ack,
}

/// The protocol of a kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Resp,
    Beanstalkd,
    Nats,
}

impl Peer {
    /// Returns the name used in reports and on the command line.
    pub(super) fn name(self) -> &'static str {
        match self {
            Peer::Disque => "disque",
            Peer::RedisLists => "redis-lists",
            Peer::RedisStreams => "redis-streams",
            Peer::Beanstalkd => "beanstalkd",
            Peer::Nats => "nats",
            Peer::Null => "null",
            Peer::Fifo => "fifo",
        }
    }

    pub(super) fn protocol(self) -> Protocol {
        match self {
            Peer::Disque | Peer::RedisLists | Peer::RedisStreams | Peer::Null | Peer::Fifo => Protocol::Resp,
            Peer::Beanstalkd => Protocol::Beanstalkd,
            Peer::Nats => Protocol::Nats,
        }
    }

    /// Whether the peer supports `--get-batch` and `--ack-batch`.
    pub(super) fn takes_batches(self) -> bool {
        matches!(self, Peer::Disque | Peer::RedisStreams | Peer::Null | Peer::Fifo)
    }

    /// Whether one connection can use several queues without extra requests.
    pub(super) fn takes_queues(self) -> bool {
        self.protocol() == Protocol::Resp && self != Peer::Fifo
    }
}
