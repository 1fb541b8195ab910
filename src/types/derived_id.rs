//! Deterministic job IDs, for jobs that derive from another job (such as dead letters) and jobs with a
//! deduplication key.
//!
//! The ID is a hash of the job's cause. Two nodes that act on the same cause on different sides of a network
//! partition therefore create the same job. When the partition heals, their jobs are replicas of each other.

use sha2::{Digest as _, Sha256};

use super::{JobId, Millis};

/// Why a job is derived from a parent job. The variant's name is part of the hash and must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Derivation {
    /// The parent was dead-lettered.
    DeadLetter,
    /// The parent was moved to another queue.
    Move,
    /// The parent was added to a topic to which the queue is bound.
    Topic,
    /// The parent is a prepared job, and the derived job is its transaction status check.
    Question,
}

impl Derivation {
    fn name(self) -> &'static [u8] {
        match self {
            Derivation::DeadLetter => b"dead-letter",
            Derivation::Move => b"move",
            Derivation::Topic => b"topic",
            Derivation::Question => b"question",
        }
    }
}

impl JobId {
    /// Computes the ID of the job that is derived from this one in `queue`.
    ///
    /// The ID keeps the node prefix, which clients use as a hint of where the job is. It encodes the maximum
    /// TTL, because the nodes that compute it may disagree on the real one, and nodes that do not know the
    /// job read from the ID how long to remember an acknowledgement.
    #[must_use]
    pub fn derive(&self, why: Derivation, queue: &[u8]) -> JobId {
        let hash = Sha256::new()
            .chain_update(b"disque/derive\0")
            .chain_update(self.bytes())
            .chain_update(why.name())
            .chain_update(b"\0")
            .chain_update(queue)
            .finalize();
        let random = *hash.first_chunk().expect("SHA-256 has 32 bytes");
        // A status check is repeated until it is answered, even if the prepared job is at-most-once.
        let is_at_least_once = self.is_at_least_once() || matches!(why, Derivation::Question);
        JobId::new(self.node_prefix(), random, Millis(u64::MAX), is_at_least_once)
    }
}

impl JobId {
    /// Returns the IDs that this job has later if it fails: that of its dead letter, that of the job that a redrive makes of
    /// the dead letter, and so on for three rounds.
    pub(crate) fn later_ids(self) -> impl Iterator<Item = JobId> {
        [Derivation::DeadLetter, Derivation::Move].into_iter().cycle().take(6).scan(self, |id, why| {
            *id = id.derive(why, b"");
            Some(*id)
        })
    }

    /// Returns an ID that no job has, for use in place of a job that a user may not see.
    pub(crate) fn stand_in(self) -> JobId {
        self.derive(Derivation::Question, b"")
    }

    /// Returns this derived ID with the at-least-once bit cleared.
    pub(crate) fn at_most_once(self) -> JobId {
        let mut bytes = *self.bytes();
        // The flag is the lowest bit of the TTL, which ends the ID.
        bytes[23] &= !1;
        JobId::from_bytes(bytes)
    }

    /// Whether the ID encodes the maximum TTL, as all derived IDs do. If not, the ID is certainly random.
    pub(crate) fn may_be_derived(&self) -> bool {
        // The lowest bit is the at-least-once flag, and is ignored.
        self.ttl_minutes() | 1 == u16::MAX
    }
}

/// A 16-byte hash of a queue name and a deduplication key, used where keys are only compared for equality.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyMark(pub [u8; 16]);

impl KeyMark {
    /// Hashes a queue name and a key.
    #[must_use]
    pub fn new(queue: &[u8], key: &[u8]) -> KeyMark {
        let hash = key_hasher(queue, key).finalize();
        KeyMark(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
    }
}

fn key_hasher(queue: &[u8], key: &[u8]) -> Sha256 {
    Sha256::new()
        .chain_update(b"disque/key\0")
        .chain_update((queue.len() as u64).to_le_bytes())
        .chain_update(queue)
        .chain_update(key)
}

impl JobId {
    /// Computes the ID of a job with a deduplication key. `number` distinguishes successive jobs with the
    /// same key.
    ///
    /// The node prefix also comes from the hash, because any node may be the first to add the job.
    #[must_use]
    pub fn with_key(queue: &[u8], key: &[u8], number: u64, is_at_least_once: bool) -> JobId {
        let hash =
            key_hasher(queue, key).chain_update(b"\0job").chain_update(number.to_le_bytes()).finalize();
        let (random, rest) = hash.split_first_chunk().expect("SHA-256 has 32 bytes");
        let node = *rest.first_chunk().expect("14 bytes are left");
        JobId::new(node, *random, Millis(u64::MAX), is_at_least_once)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_cause_gives_the_same_id_on_every_node_and_in_every_version() {
        let parent = JobId::parse(b"D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1").unwrap();
        let dead = parent.derive(Derivation::DeadLetter, b"emails.dead");
        assert_eq!(dead.to_string(), "D-da584d4c-L38xjs/zUiNk9qMfisniK1Rv-ffff");
        assert_eq!(dead, parent.derive(Derivation::DeadLetter, b"emails.dead"));
    }

    #[test]
    fn a_key_gives_the_same_id_on_every_node_and_in_every_version() {
        let id = JobId::with_key(b"mails", b"order-17", 7, true);
        assert_eq!(id.to_string(), "D-d668027e-rL7of3WBLQZx9r1wBGVpK4Mx-ffff");
        assert_ne!(id, JobId::with_key(b"mails", b"order-17", 8, true));
        assert_ne!(KeyMark::new(b"ab", b"c"), KeyMark::new(b"a", b"bc"), "queue and key are told apart");
    }

    #[test]
    fn another_cause_gives_another_id() {
        let parent = JobId::new([1; 4], [2; 18], Millis(60_000), false);
        let other = JobId::new([1; 4], [3; 18], Millis(60_000), false);
        let ids = [
            parent.derive(Derivation::DeadLetter, b"a"),
            parent.derive(Derivation::DeadLetter, b"b"),
            parent.derive(Derivation::Move, b"a"),
            other.derive(Derivation::DeadLetter, b"a"),
            parent,
        ];
        let distinct: std::collections::BTreeSet<JobId> = ids.into_iter().collect();
        assert_eq!(distinct.len(), ids.len());
        assert_eq!(ids[0].ttl_minutes(), 0xfffe, "at most once stays at most once");
    }
}
