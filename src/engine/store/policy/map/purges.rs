//! The index of the purges in the policy map, so that they can be dropped once all members have applied them
//! (`features/bulk/purge_retirement.rs`).

use std::collections::BTreeMap;

use super::{Name, PolicyMap};
use crate::types::value::Value as _;
use crate::types::{NodeId, PolicyRow, Stamp, UnixMillis};

/// One purge.
#[derive(Debug)]
pub(crate) struct StoredPurge {
    /// The queue or the pattern.
    pub(crate) name: Name,
    field: Name,
    stamp: Stamp,
    /// It covers the jobs that were created up to this time.
    pub(crate) until: UnixMillis,
    /// Counts the purges in the order in which this node has learned of them.
    pub(crate) serial: u64,
}

impl StoredPurge {
    /// Returns the row that deletes this purge. Its stamp is the same on all nodes, and precedes every later purge.
    pub(crate) fn tombstone(&self) -> PolicyRow {
        let stamp = Stamp { clock: self.stamp.clock, node: NodeId::from_bytes([u8::MAX; 20]) };
        PolicyRow { queue: self.name.clone(), field: self.field.clone(), value: None, stamp: Some(stamp) }
    }
}

#[derive(Debug, Default)]
pub(super) struct PurgeIndex {
    /// By the digest of the row, which is the same on all nodes.
    by_digest: BTreeMap<u64, StoredPurge>,
    pub(super) last_serial: u64,
    /// The earliest time of the purges that no pass over the jobs has begun to apply.
    earliest_new: Option<UnixMillis>,
}

impl PurgeIndex {
    /// Indexes the row of a purge that has this stamp and digest, unless it is a tombstone.
    pub(super) fn insert(&mut self, row: &PolicyRow, stamp: Stamp, digest: u64) {
        let Some(value) = &row.value else { return };
        // A time that cannot be read covers no job.
        let until = UnixMillis::parse(&[value]).unwrap_or_default();
        self.last_serial += 1;
        self.earliest_new = Some(self.earliest_new.map_or(until, |earliest| earliest.min(until)));
        let (name, field, serial) = (row.queue.clone(), row.field.clone(), self.last_serial);
        self.by_digest.insert(digest, StoredPurge { name, field, stamp, until, serial });
    }

    pub(super) fn remove(&mut self, digest: u64) {
        self.by_digest.remove(&digest);
    }
}

impl PolicyMap {
    /// All purges with their digests.
    pub(crate) fn purges(&self) -> impl ExactSizeIterator<Item = (u64, &StoredPurge)> {
        self.purges.by_digest.iter().map(|(digest, purge)| (*digest, purge))
    }

    pub(crate) fn purge(&self, digest: u64) -> Option<&StoredPurge> {
        self.purges.by_digest.get(&digest)
    }

    /// The serial number of the purge that this node has learned of last.
    pub(crate) fn last_purge_serial(&self) -> u64 {
        self.purges.last_serial
    }

    /// Returns the earliest time of the purges that were stored since the last call.
    pub(crate) fn take_earliest_new_purge(&mut self) -> Option<UnixMillis> {
        self.purges.earliest_new.take()
    }
}
