//! Encodes a job's slot in the job's own ID.
//!
//! This node generates the IDs of the jobs that are added here. Four of the 18 random bytes are replaced by the slot
//! number, masked by a keyed hash of the other fourteen and of the time to live. Such a job needs no entry in the ID
//! index. That saves 8 to 11 bytes per job, and the cache misses of an index lookup when the job is added, acknowledged
//! and removed. In a large backlog, those would be most of the cost of an ADDJOB.
//!
//! To anyone without the key the ID still looks random: 112 bits are random, and the mask cannot be computed. A decoded
//! slot is used only if the record in it has the same ID, so crafted IDs and those of other nodes are simply not found
//! this way. The AOF stores the key, so that jobs return to their old slots after a restart, and loading needs
//! no index either.

use crate::types::JobId;

/// Turns slots into four bytes of an ID and back.
#[derive(Debug)]
pub(super) struct SlotCode {
    keys: [u64; 2],
}

impl SlotCode {
    pub(super) fn new(keys: [u64; 2]) -> SlotCode {
        SlotCode { keys }
    }

    pub(super) fn keys(&self) -> [u64; 2] {
        self.keys
    }

    /// Decodes the slot of an ID. The result is arbitrary if the ID was not made with this key.
    pub(super) fn slot(&self, id: &JobId) -> u32 {
        id.slot_bytes() ^ self.mask(id)
    }

    /// Returns `id` with four bytes replaced to encode `slot`.
    pub(super) fn name(&self, id: &JobId, slot: u32) -> JobId {
        id.with_slot_bytes(slot ^ self.mask(id))
    }

    /// Hashes all of the ID except the node prefix and the four slot bytes.
    fn mask(&self, id: &JobId) -> u32 {
        let [_, b, c] = id.words();
        let folded = super::id_index::fold(b ^ self.keys[0], c ^ self.keys[1]);
        (folded ^ folded >> 32) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Millis;

    proptest::proptest! {
        #[test]
        fn an_id_names_the_slot_it_was_made_for(random: [u8; 18], keys: [u64; 2], slot: u32, other: u32) {
            let code = SlotCode::new(keys);
            let id = code.name(&JobId::new([1, 2, 3, 4], random, Millis(60_000), true), slot);
            proptest::prop_assert_eq!(code.slot(&id), slot);
            proptest::prop_assert_eq!(code.slot(&code.name(&id, other)), other);
            proptest::prop_assert_eq!(id.node_prefix(), [1, 2, 3, 4]);
            proptest::prop_assert!(id.is_at_least_once());
        }
    }
}
