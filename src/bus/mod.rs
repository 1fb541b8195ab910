//! What nodes tell each other, and what a node remembers about the others.
//!
//! * [`FrameReader`] cuts the bytes of a link into frames, [`decode`] makes a [`Header`] and [`Messages`] of a
//!   frame, [`FrameWriter`] is the way back. The protocol is that of RC1, byte for byte: docs/internals/protocol/bus.md.
//! * Peers that announced more get more, on links where they did ([`FrameWriter::set_features`]): checksums, and
//!   batches in a compact form ([`Features`]).
//! * [`Session`] seals what a link carries with the secret of the cluster, if there is one.
//! * [`compare_for_job`] settles who keeps a job.
//! * [`NodesConf`] is the node table as text.
//!
//! No I/O, no clock: the time is a parameter, since jobs travel with the time they have left. Nothing here knows
//! which node may say what; the peer's bytes are only brought into a shape that can be trusted:
//!
//! * lengths and counts are checked before anything is computed with them or reserved for them;
//! * what is decoded can be encoded again, and what is encoded can be decoded;
//! * nothing new is sent to a peer that did not announce it, but for the announcement itself, which stands in bytes
//!   of PING, PONG and MEET that RC1 skips;
//! * what is sent is never what makes an RC1 node stop: gossip flags without a name, NEEDJOBS above
//!   [`MAX_JOBS`], spans that overflow.

pub(crate) mod batch;
mod checksum;
mod cluster_mark;
mod contest;
mod decode;
mod encode;
mod error;
pub(crate) mod extension;
mod frame;
mod header;
mod instance;
mod link_note;
mod message;
mod nodes_conf;
mod ownership;
mod policy_changes;
mod protection;
mod session;
#[cfg(test)]
mod session_tests;
#[cfg(test)]
mod tests;
mod transit;
mod words;
mod writer;

#[cfg(not(test))]
pub use crate::compat::bus::{Message, Messages, decode};
pub use cluster_mark::ClusterMark;
pub(crate) use cluster_mark::{EXCLUSIVE_NAME_PREFIX, cluster_name_file};
pub use contest::compare_for_job;
pub use error::{BatchFault, BusError};
pub use frame::{FrameReader, MAX_FRAME_LEN};
pub use header::{Features, Header};
pub(crate) use instance::{InstanceId, restored_file};
pub(crate) use link_note::LinkNote;
pub use message::{Counts, Gossip, MAX_JOBS, Notice, Totals, holders_digest};
pub use nodes_conf::{NodeFlags, NodeLine, NodesConf, NodesConfError};
pub use session::{Admitted, ClusterSecrets, Distrust, LinkNonce, Session};
pub use words::{Ballot, GroupWord, KeyAnswer, KeyStage, Matching, Motion, Sibling, Verdict};
pub use writer::FrameWriter;

/// The core's own types, which may grow, and the functions that name them.
pub(crate) mod internal {
    pub use super::decode::{Messages, decode};
    pub use super::message::{Durability, Message};
    pub use super::ownership::{Bid, End, EndRange, JobReport};
    pub use super::policy_changes::{CHANGES_FOLLOW, apply_changes, change_lines};
    pub use super::transit::TransitClock;
    pub use crate::types::ownership::{Ownership, Stage, Version};
}
