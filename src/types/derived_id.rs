//! The identity of a job that is made because of another one, as a dead letter is, or that has a key of its own.
//!
//! It is computed from its cause. Two nodes that cannot talk to each other and both act on the same cause therefore make the
//! same job, and when they meet again there is one job with several holders, as if it had been copied.

use sha2::{Digest as _, Sha256};

use super::{JobId, Millis};

/// Why a job is made because of another one. The name enters the hash and must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Derivation {
    /// Nobody could do the other job, which goes to the queue of its dead letters.
    DeadLetter,
    /// The other job was moved to another queue.
    Move,
    /// The other job was added to a topic, to which the queue is bound.
    Topic,
    /// Somebody is asked whether the other job, which is prepared, is to be done.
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
    /// The identity of the job that follows from this one in `queue`.
    ///
    /// It names the same node, since clients take that as a hint where the job is. Its time to live is the longest that an
    /// ID can tell: how long an acknowledgement is remembered at nodes that do not know the job is read from the ID, and the
    /// nodes that compute it may not agree on the real one.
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
        // A question is repeated until somebody answers, also if its job may be delivered only once.
        let is_at_least_once = self.is_at_least_once() || matches!(why, Derivation::Question);
        JobId::new(self.node_prefix(), random, Millis(u64::MAX), is_at_least_once)
    }
}

impl JobId {
    /// The same derived ID for a job that is delivered at most once.
    pub(crate) fn at_most_once(self) -> JobId {
        let mut bytes = *self.bytes();
        bytes[23] &= !1;
        JobId::from_bytes(bytes)
    }

    /// False if the ID is random. Those that are computed tell the longest time to live.
    pub(crate) fn may_be_derived(&self) -> bool {
        self.ttl_minutes() | 1 == u16::MAX
    }
}

/// Stands for a key of a queue wherever only equality counts: 16 bytes of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyMark(pub [u8; 16]);

impl KeyMark {
    /// The mark of a key of a queue.
    #[must_use]
    pub fn new(queue: &[u8], key: &[u8]) -> KeyMark {
        let hash = of_key(queue, key).finalize();
        KeyMark(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
    }
}

fn of_key(queue: &[u8], key: &[u8]) -> Sha256 {
    Sha256::new()
        .chain_update(b"disque/key\0")
        .chain_update((queue.len() as u64).to_le_bytes())
        .chain_update(queue)
        .chain_update(key)
}

impl JobId {
    /// The identity of a job with a key. `number` tells jobs apart that have the same key one after the other.
    ///
    /// No node is named in it: the one where the job is added first may be any.
    #[must_use]
    pub fn with_key(queue: &[u8], key: &[u8], number: u64, is_at_least_once: bool) -> JobId {
        let hash = of_key(queue, key).chain_update(b"\0job").chain_update(number.to_le_bytes()).finalize();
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
