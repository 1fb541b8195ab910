//! The errors in frames that a peer sends on the cluster bus, and which of them close the link.

use std::fmt;

use super::session::Distrust;
use crate::types::{ImageError, JobIdError};

/// Why a frame is rejected. The peer or the network is at fault, so none of these stops the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusError {
    /// The frame does not begin with the signature, so the following bytes cannot be split into frames.
    Signature,
    /// The frame claims to be shorter than its header.
    FrameTooShort {
        /// The length it claims.
        len: u32,
    },
    /// The frame claims to be longer than this node accepts.
    FrameTooLong {
        /// The length it claims.
        len: u32,
        /// The longest length that is accepted.
        limit: usize,
    },
    /// The frame has an unsupported protocol version.
    Version(u16),
    /// The frame was damaged in transit.
    Checksum {
        /// The checksum in the frame.
        said: u16,
        /// The checksum computed from the received bytes.
        computed: u16,
    },
    /// The frame failed authentication with the cluster secret.
    Distrusted(Distrust),
    /// A message of a type that this node does not know.
    UnknownType(u16),
    /// The frame's length does not match its message type and the counts in it.
    Length {
        /// The type.
        message_type: u16,
        /// The frame's length.
        len: usize,
    },
    /// A node ID is not 40 lower-case hexadecimal digits. RC1 generates no other IDs, and `NodeId` cannot
    /// represent them.
    NodeId,
    /// A job ID is invalid.
    JobId(JobIdError),
    /// A REPLJOB does not announce exactly one job, or a YOURJOBS announces none or more than `MAX_JOBS`.
    JobCount(u32),
    /// A job in the message cannot be read.
    Image(ImageError),
    /// A message in a batch is malformed. The rest of the batch is lost too, unless the message has a length
    /// prefix.
    InBatch {
        /// The kind of the message.
        kind: u16,
        /// The offset of the message in the frame.
        at: usize,
        /// What is wrong.
        fault: BatchFault,
    },
}

/// What can be wrong with a message in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchFault {
    /// The message is truncated.
    Cut,
    /// The kind of the message is unknown.
    Kind,
    /// A number is too large for its field.
    Number,
    /// A field exceeds its maximum length.
    TooLong {
        /// The name of the field.
        part: &'static str,
        /// The length that the message declares.
        len: u64,
    },
    /// The message has no jobs, or more than `MAX_JOBS`.
    JobCount(u64),
    /// The extras of a job are too long, or the lengths in them do not add up.
    Extras,
}

impl BusError {
    /// Returns whether the link must be closed. That is the case when the start of the next frame is unknown,
    /// which includes a wrong checksum, because the damage may be in the length. It is also the case after
    /// failed authentication, because no later frame would pass. After any other error the frame is dropped
    /// and the link stays open.
    #[cfg(feature = "internals")]
    pub const fn closes_link(self) -> bool {
        matches!(
            self,
            BusError::Signature
                | BusError::FrameTooShort { .. }
                | BusError::FrameTooLong { .. }
                | BusError::Checksum { .. }
                | BusError::Distrusted(_)
        )
    }
}

impl fmt::Display for BusError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BusError::Signature => f.write_str("no frame of the cluster bus"),
            BusError::FrameTooShort { len } => write!(f, "a frame of {len} bytes, shorter than its header"),
            BusError::FrameTooLong { len, limit } => {
                write!(f, "a frame of {len} bytes, longer than the {limit} that are taken")
            }
            BusError::Checksum { said, computed } => {
                write!(f, "a damaged frame: its checksum is {said:04x}, not {computed:04x}")
            }
            BusError::Version(version) => write!(f, "version {version} of the protocol"),
            BusError::Distrusted(Distrust::NoSeal) => {
                f.write_str("a frame that was not encrypted with cluster-secret")
            }
            BusError::Distrusted(Distrust::Order) => {
                f.write_str("a frame that was repeated, or is out of order")
            }
            BusError::Distrusted(Distrust::Seal) => {
                f.write_str("a frame that was altered, or encrypted with another cluster-secret")
            }
            BusError::UnknownType(number) => write!(f, "a message of the unknown type {number}"),
            BusError::Length { message_type, len } => {
                write!(f, "a message of type {message_type} with a wrong length, {len}")
            }
            BusError::NodeId => f.write_str("a node ID that is not 40 lower-case hexadecimal digits"),
            BusError::JobId(JobIdError::BadShape) => f.write_str("a malformed job ID"),
            BusError::JobId(JobIdError::Unknowable) => f.write_str("a job ID that no node makes"),
            BusError::JobCount(count) => write!(f, "{count} jobs in one message"),
            BusError::Image(error) => error.fmt(f),
            BusError::InBatch { kind, at, fault } => {
                write!(f, "a message of kind {kind} at byte {at} of a batch: {fault}")
            }
        }
    }
}

impl fmt::Display for BatchFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BatchFault::Cut => f.write_str("cut off by the end of the frame"),
            BatchFault::Kind => f.write_str("unknown"),
            BatchFault::Number => f.write_str("a number in it is too large"),
            BatchFault::TooLong { part, len } => write!(f, "its {part} has a length of {len}"),
            BatchFault::JobCount(count) => write!(f, "{count} jobs in it"),
            BatchFault::Extras => f.write_str("the extras of a job in it are malformed"),
        }
    }
}

impl std::error::Error for BusError {}

impl From<ImageError> for BusError {
    fn from(error: ImageError) -> BusError {
        BusError::Image(error)
    }
}
