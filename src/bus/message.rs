//! The messages of the cluster bus as Rust values, and the types of their fields.
//!
//! `message/table.rs` declares [`Message`] itself. The engine decides what a message means for a job or for
//! membership.

mod bodies;
mod carried_rows;
mod generate;
pub(super) mod kind;
mod notice;
#[cfg(test)]
mod sample;
mod table;
mod to_static;

use std::net::IpAddr;

use super::header::Features;
use super::nodes_conf::NodeFlags;
use crate::types::{NodeId, Span32};
pub use table::Message;
pub(crate) use table::{extensions, frames, long_entries, short_entries};

/// The most jobs that one NEEDJOBS requests or one YOURJOBS carries: 100.
///
/// An RC1 node that is asked for more writes past the end of an array.
pub const MAX_JOBS: u32 = 100;

/// The peers that understand a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// All, including those that run Disque 1.0-rc1.
    All,
    /// Those that have announced their features.
    Current,
    /// Those that have announced an AOF.
    WithAof,
}

impl Audience {
    /// Whether a peer that has announced these features, or none, is among them.
    pub fn includes(self, peer: Option<Features>) -> bool {
        match self {
            Audience::All => true,
            Audience::Current => peer.is_some(),
            Audience::WithAof => peer.is_some_and(|features| features.contains(Features::DISK)),
        }
    }
}

/// What the sender must have stored before it sends a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Nothing.
    Immediate,
    /// The AOF records of the engine step that produced the message, as durably as that step requires. Such a
    /// message confirms that something is stored here, lets the receiver forget it, or hands it over.
    AfterLog,
    /// Those records, and the node table if the step saves it.
    AfterLogAndNodeTable,
}

/// A message that refers to a job only by its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Notice {
    /// The sender has stored a replica.
    GotJob,
    /// Asks the receiver, which holds a replica, to queue the job.
    Enqueue {
        /// The delay, counted from reception.
        delay: Span32,
    },
    /// The sender has queued the job.
    Queued {
        /// The counters that the receiver must increment.
        counts: Counts,
        /// The sender's counters after the increment. RC1 gets none.
        totals: Option<Totals>,
    },
    /// The job has been acknowledged.
    SetAck {
        /// How many nodes may have the job, as far as the sender knows; 0 if it does not know the job.
        nodes_known: u32,
        /// The [`holders_digest`] of those nodes, or 0 if the peer does not send one.
        digest: u32,
        /// Whether a worker completed the job. RC1 does not send this.
        done: bool,
    },
    /// The sender is about to queue the job.
    WillQueue,
    /// Confirms a [`Notice::SetAck`].
    GotAck {
        /// Whether the sender knew the job, or another acknowledgement of it.
        known: bool,
    },
    /// Asks the receiver to delete the job.
    DelJob,
    /// A worker of the sender is still working on the job.
    Working,
}

/// A job's counters, which only grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Totals {
    /// How often a worker returned the job with NACK.
    pub nacks: u16,
    /// How often the job was requeued for any other reason.
    pub additional_deliveries: u16,
}

/// Hashes a set of holders, so that two nodes can compare their sets. The result does not depend on the
/// order, rarely collides, and is never 0.
pub fn holders_digest(nodes: impl Iterator<Item = NodeId>) -> u32 {
    let sum = nodes.fold(0_u32, |sum, node| {
        let [a, b, c, d, ..] = *node.bytes();
        // Node IDs are random, so four bytes suffice. The multiplication keeps two equal prefixes from
        // cancelling out.
        sum.wrapping_add(u32::from_be_bytes([a, b, c, d]).wrapping_mul(0x9e37_79b1) | 1)
    });
    sum.max(1)
}

/// The state of another node, as seen by the sender of a PING, PONG or MEET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gossip {
    /// The other node.
    pub node: NodeId,
    /// The low 32 bits of the time, in milliseconds, at which the unanswered ping was sent, or 0 if there is
    /// none. No decision depends on it.
    pub ping_sent: u32,
    /// The low 32 bits of the time, in milliseconds, at which the last pong arrived.
    pub pong_received: u32,
    /// The node's address, or `None` if it is missing or malformed.
    pub ip: Option<IpAddr>,
    /// Its client port.
    pub port: u16,
    /// The node's bus port, if that is not the client port plus 10000. RC1 does not relay it.
    pub bus_port: Option<u16>,
    /// Its state.
    pub flags: NodeFlags,
}

/// The counters that the receiver of a QUEUED increments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Counts {
    /// A worker returned the job with NACK.
    pub nack: bool,
    /// The job was requeued for another reason.
    pub delivery: bool,
}

impl Counts {
    /// Nothing to count.
    pub const NONE: Counts = Counts { nack: false, delivery: false };
    /// A NACK.
    pub const NACK: Counts = Counts { nack: true, delivery: false };
    /// Any other repeated queueing.
    pub const DELIVERY: Counts = Counts { nack: false, delivery: true };
}

/// The highest valid frame type.
pub(super) const LAST_TYPE: u16 = kind::BATCH;

/// Flags of messages; `encode.rs` explains them.
pub(super) mod flag {
    pub(in crate::bus) const NOREPLY: u8 = 1;
    pub(in crate::bus) const INCR_NACKS: u8 = 2;
    pub(in crate::bus) const INCR_DELIV: u8 = 4;
}

/// Bits of PAUSE.
pub(super) const PAUSE_INPUT: u32 = 1;
pub(super) const PAUSE_OUTPUT: u32 = 2;

/// Length of a gossip entry, whose integers are big-endian:
///
/// | offset | size | field                                                    |
/// |--------|------|----------------------------------------------------------|
/// | 0      | 40   | node ID                                                  |
/// | 40     | 4    | time of the unanswered ping; unused                      |
/// | 44     | 4    | time of the last pong; unused                            |
/// | 48     | 46   | address, ended by a zero byte                            |
/// | 94     | 2    | client port                                              |
/// | 96     | 2    | flags: 1 suspected, 2 failed, 16 no address, 128 leaving |
/// | 98     | 2    | bus port, or 0 for the default                           |
/// | 100    | 4    | 0                                                        |
pub(super) const GOSSIP_LEN: usize = 104;
/// Length of an address in a header or a gossip entry, with the zero byte that must end it.
pub(super) const IP_LEN: usize = 46;
