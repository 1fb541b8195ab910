//! The AOF record that names the owner of a replicated job, kind 12. Versions before 0.4 skip it.
//!
//! | offset | size | field                                                        |
//! |--------|------|--------------------------------------------------------------|
//! | 0      | 24   | job ID                                                       |
//! | 24     | 26   | term (4 bytes), step (2 bytes) and the owner's node ID       |
//! | 50     | 1    | stage; for a job that has ended, the reason                  |
//! | 51     | 1    | 1: the owner announces its leases; 2: it has yet to confirm  |
//!
//! For a job that has fanned out, the term field holds the time of the fan-out: bit 31 is set, and the other
//! bits are the wall time in units of 4 ms, modulo 2^31.

use super::record::Record;
use crate::types::JobId;
use crate::types::ownership::Version;

const OWNER: u8 = 12;
const ANNOUNCES: u8 = 1;
const UNCONFIRMED: u8 = 2;

/// The ownership of a job. It follows the job's own record in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnerRecord {
    /// Which job.
    pub id: JobId,
    /// The version of its ownership record.
    pub version: Version,
    /// The number of the job's stage or, if the job has ended, the code of the reason.
    pub stage: u8,
    /// Whether the owner announces its leases to the other nodes. False for an unknown owner or an RC1
    /// node.
    pub announces: bool,
    /// This node has handed an at-most-once job over, and the new owner has not confirmed that.
    pub is_unconfirmed: bool,
}

/// A record of any kind. It wraps [`Record`], which is released and so cannot gain variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    /// One of the released kinds.
    Record(Record<'a>),
    /// The owner of a job.
    Owner(OwnerRecord),
}

impl OwnerRecord {
    /// The kind of this record in a frame header.
    pub const KIND: u8 = OWNER;

    /// Appends the payload.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.id.bytes());
        out.extend_from_slice(&self.version.to_bytes());
        let flags = (u8::from(self.announces) * ANNOUNCES) | (u8::from(self.is_unconfirmed) * UNCONFIRMED);
        out.extend_from_slice(&[self.stage, flags]);
    }

    /// Decodes a payload. Returns `None` if it is of another kind or too short. Trailing bytes are fields of
    /// a later version, and are ignored.
    pub fn decode(kind: u8, payload: &[u8]) -> Option<OwnerRecord> {
        let (id, rest) = payload.split_first_chunk().filter(|_| kind == OWNER)?;
        let (version, rest) = rest.split_first_chunk()?;
        let [stage, flags] = *rest.first_chunk()?;
        Some(OwnerRecord {
            id: JobId::from_bytes(*id),
            version: Version::from_bytes(*version),
            stage,
            announces: flags & ANNOUNCES != 0,
            is_unconfirmed: flags & UNCONFIRMED != 0,
        })
    }
}

impl Entry<'_> {
    /// Appends the payload, and returns the kind.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) -> u8 {
        match self {
            Entry::Record(record) => {
                record.encode(out);
                record.kind()
            }
            Entry::Owner(owner) => {
                owner.encode(out);
                OwnerRecord::KIND
            }
        }
    }
}
