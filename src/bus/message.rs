//! The messages of the bus as values. What they mean for a job or for membership is the engine's business.

mod bodies;
pub(super) mod kind;
mod table;
mod to_static;

use std::net::IpAddr;

use super::nodes_conf::NodeFlags;
use crate::types::{NodeId, Span32};
pub use table::Message;

/// Most jobs that one NEEDJOBS asks for and one YOURJOBS brings: 100.
///
/// An RC1 node that is asked for more writes past the end of an array.
pub const MAX_JOBS: u32 = 100;

/// What must be stored before a message leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Nothing.
    Immediate,
    /// The records of its step, as durably as the step demands. Such a message confirms that something is stored here, lets the
    /// receiver forget it, or hands it over.
    AfterLog,
    /// Those, and the node table if the step saves it.
    AfterLogAndNodeTable,
}

/// What nodes tell each other about a job by its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Notice {
    /// "I keep a copy."
    GotJob,
    /// "Put this job, of which you keep a copy, into its queue."
    Enqueue {
        /// How long after reception.
        delay: Span32,
    },
    /// "I have put this job into its queue."
    Queued {
        /// What the receiver shall count.
        counts: Counts,
        /// The sender's counters after counting, which only peers with
        /// [`Features::BATCH`](super::Features::BATCH) tell each other.
        totals: Option<Totals>,
    },
    /// "This job is acknowledged."
    SetAck {
        /// How many nodes may have the job, as far as the sender knows; 0 if it does not know the job.
        nodes_known: u32,
        /// A sum over the IDs of those nodes ([`holders_digest`]); 0 if the peer cannot tell.
        digest: u32,
        /// Whether a worker has done the job. RC1 and version 0.1.0 do not tell.
        done: bool,
    },
    /// "I am about to put this job into its queue."
    WillQueue,
    /// "I know that this job is acknowledged."
    GotAck {
        /// Whether the sender knew the job, or another acknowledgement of it.
        known: bool,
    },
    /// "Forget this job."
    DelJob,
    /// "A worker here still works on this job."
    Working,
}

/// A job's counters, which only grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Totals {
    /// How often a worker gave it back.
    pub nacks: u16,
    /// How often it was queued again otherwise.
    pub additional_deliveries: u16,
}

/// A number that two nodes with the same list of holders share, in whatever order they keep it, and that two with
/// different lists hardly ever share; never 0.
pub fn holders_digest(nodes: impl Iterator<Item = NodeId>) -> u32 {
    let sum = nodes.fold(0_u32, |sum, node| {
        let [a, b, c, d, ..] = *node.bytes();
        // Random IDs make their first bytes random; multiplying keeps two equal ones from cancelling out.
        sum.wrapping_add(u32::from_be_bytes([a, b, c, d]).wrapping_mul(0x9e37_79b1) | 1)
    });
    sum.max(1)
}

/// What the sender of a PING, PONG or MEET thinks of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gossip {
    /// The other node.
    pub node: NodeId,
    /// When the ping was sent that it has not answered: low 32 bits of the milliseconds, 0 if there is none.
    /// Nobody decides anything by it.
    pub ping_sent: u32,
    /// When its last pong came: low 32 bits of the milliseconds.
    pub pong_received: u32,
    /// Its address; `None` if there is none, or none that can be read.
    pub ip: Option<IpAddr>,
    /// Its client port.
    pub port: u16,
    /// Its bus port, if it announced another than 10000 above the client port. RC1 does not relay it.
    pub bus_port: Option<u16>,
    /// Its state.
    pub flags: NodeFlags,
}

/// What a QUEUED makes its receivers count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Counts {
    /// A worker gave the job back.
    pub nack: bool,
    /// The job is delivered once more, for another reason.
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

/// The highest type of a frame.
pub(super) const LAST_TYPE: u16 = kind::BATCH;

/// Flags of messages; docs/internals/protocol/bus.md, "Messages".
pub(super) mod flag {
    pub(in crate::bus) const NOREPLY: u8 = 1;
    pub(in crate::bus) const INCR_NACKS: u8 = 2;
    pub(in crate::bus) const INCR_DELIV: u8 = 4;
}

/// Bits of PAUSE.
pub(super) const PAUSE_INPUT: u32 = 1;
pub(super) const PAUSE_OUTPUT: u32 = 2;

/// Length of a gossip entry.
pub(super) const GOSSIP_LEN: usize = 104;
/// Length of an address in a header or a gossip entry, with the zero byte that must end it.
pub(super) const IP_LEN: usize = 46;
