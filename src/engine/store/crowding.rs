//! Decides which queues are refused first on a nearly full node, so that the rest of its capacity stays for the others.
//!
//! A *family* is a queue with its partitions, its status checks and their dead letters. It is *large* if it takes a quarter of
//! what the node holds, or is one of several whose dead letters together do. A large family is refused if most of its data is
//! dead letters, which never leave by themselves, or if a smaller one has lately added a job. So the backlog of a node's only
//! queue can use all of the node.

use std::collections::BTreeMap;

use super::Store;
use super::derived::{dead_letter_source, derived_suffix};
use crate::types::{Millis, UnixMillis};

const LARGE_SHARE: u64 = 4;
/// The least share of one of several failing families. A smaller one may be an accident of the sample.
const FAILING_SHARE: u64 = 32;
/// How long the sizes of the families are used before they are estimated again.
const ESTIMATE_LIFETIME: Millis = Millis(1000);
/// For how long room is kept after the job of a smaller family.
const BYSTANDER_TIME: Millis = Millis(3_600_000);

#[derive(Debug, Default)]
pub(crate) struct Crowding {
    /// The large families, each with whether it is mostly dead letters.
    large: BTreeMap<Box<[u8]>, bool>,
    estimated_until: UnixMillis,
    has_bystander_until: UnixMillis,
}

impl Store {
    /// Whether a new job must give way to other families. `queues` are its own, and those into which it fans out. Call this only
    /// while room is short.
    pub(crate) fn crowds_others<'a>(&mut self, queues: impl Iterator<Item = &'a [u8]>) -> bool {
        if self.crowding.estimated_until <= self.now {
            (self.crowding.large, self.crowding.estimated_until) =
                (self.large_families(), self.now + ESTIMATE_LIFETIME);
        }
        let crowding = &mut self.crowding;
        let is_dead = queues.filter_map(|queue| crowding.large.get(family_of(queue)).copied()).max();
        if is_dead.is_none() && !crowding.large.is_empty() {
            crowding.has_bystander_until = self.now + BYSTANDER_TIME;
        }
        is_dead.is_some_and(|is_dead| is_dead || self.now < crowding.has_bystander_until)
    }

    fn large_families(&self) -> BTreeMap<Box<[u8]>, bool> {
        let mut sizes = BTreeMap::<&[u8], (u64, u64)>::new();
        for (job, queue, bytes) in self.sample_jobs() {
            let source = dead_letter_source(self.jobs.extras(job));
            let (all, dead) = sizes.entry(family_of(source.unwrap_or(queue))).or_default();
            (*all, *dead) = (*all + bytes, *dead + source.map_or(0, |_| bytes));
        }
        // A node that is full of results has no large family.
        let total = sizes.values().map(|(all, _)| all).sum::<u64>().max(self.used_memory());
        let are_many_dead = sizes.values().map(|(_, dead)| dead).sum::<u64>() >= total / LARGE_SHARE;
        let share_of = |all, dead| if are_many_dead && 2 * dead > all { FAILING_SHARE } else { LARGE_SHARE };
        let large = sizes.into_iter().filter(|(_, (all, dead))| *all >= total / share_of(*all, *dead));
        large.map(|(family, (all, dead))| (family.into(), 2 * dead > all)).collect()
    }
}

/// Returns `sync` for `sync`, `sync/acme` and `sync.check`.
fn family_of(queue: &[u8]) -> &[u8] {
    let queue = &queue[..queue.len() - derived_suffix(queue).map_or(0, <[u8]>::len)];
    memchr::memchr(b'/', queue).filter(|at| *at > 0).map_or(queue, |at| &queue[..at])
}
