//! The cluster bus codec, which encodes the messages between nodes, and the text format of the node table.
//!
//! * [`FrameReader`] splits the bytes of a link into frames, [`decode`] parses a frame into a [`Header`] and
//!   [`Messages`], and [`FrameWriter`] encodes messages. The base protocol is that of Disque 1.0-rc1 (RC1),
//!   byte for byte: see docs/internals/protocol/bus.md.
//! * Extensions, such as checksums and compact batches, are used only on links whose peer has announced them
//!   ([`Features`], [`FrameWriter::set_features`]).
//! * [`Session`] encrypts and authenticates a link if the cluster has a secret.
//! * [`compare_for_job`] decides which node keeps a job that two nodes have queued.
//! * [`NodesConf`] parses and prints the node table.
//!
//! The module performs no I/O and reads no clock. The time is a parameter, because jobs are sent with their
//! remaining lifetime. The module validates the form of a peer's bytes, and leaves it to the caller to decide
//! whether that peer may send the message. It guarantees that:
//!
//! * lengths and counts are checked before they are used in arithmetic or allocation;
//! * every decoded message can be encoded again, and every encoded message can be decoded;
//! * a peer receives no extension that it has not announced, except for the feature announcement itself,
//!   which uses bytes of PING, PONG and MEET that RC1 ignores;
//! * nothing is sent that would crash an RC1 node: unknown gossip flags, NEEDJOBS above [`MAX_JOBS`], or
//!   durations that overflow.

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
pub mod level;
mod link_note;
mod message;
mod nodes_conf;
mod ownership;
mod packed_pages;
mod permits;
mod policy_changes;
mod protection;
mod replica_status;
pub(crate) mod routing;
mod row_checksum;
mod session;
#[cfg(test)]
mod session_tests;
#[cfg(test)]
mod tests;
mod transit;
pub(crate) mod words;
mod writer;

pub use crate::types::criteria::Criteria;
pub use crate::types::ownership::{Ownership, Stage, Version};
pub use crate::types::search::Search;
pub use cluster_mark::ClusterMark;
pub(crate) use cluster_mark::{EXCLUSIVE_NAME_PREFIX, cluster_name_file};
pub use contest::compare_for_job;
pub use decode::{Messages, decode};
pub use error::{BatchFault, BusError};
pub use frame::{FrameReader, MAX_FRAME_LEN};
pub use header::{Features, Header};
pub(crate) use instance::{InstanceId, restored_file};
pub(crate) use link_note::LinkNote;
pub use message::{Audience, Counts, Durability, Gossip, MAX_JOBS, Message, Notice, Totals, holders_digest};
pub(crate) use message::{extensions, frames, long_entries, short_entries};
pub use nodes_conf::{NodeFlags, NodeLine, NodesConf, NodesConfError};
pub use ownership::{Bid, End, EndRange, JobReport};
pub use permits::{Demand, Grant, Interest, LimitAnswer, Shortage, Urgency};
pub use policy_changes::{CHANGES_FOLLOW, apply_changes, change_lines};
pub use replica_status::ReplicaStatus;
pub use session::{Admitted, ClusterSecrets, Distrust, LinkNonce, Session};
pub use transit::TransitClock;
pub use words::{Ballot, GroupMessage, KeyAnswer, KeyStage, Matching, Motion, Sibling, Verdict};
pub use writer::FrameWriter;
