//! The bodies of jobs in the memory account. A body that several jobs share counts once.
//!
//! Fan-out, dead letters and MOVE share the body of their source. Files and messages may carry it for each job, so this module
//! finds equal bodies again when such jobs are restored or copied. Otherwise a restart could need a hundred times the memory.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::FixedState;

use crate::engine::api::{BodyView, JobBody};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::heap::{SharedBlocks, block_bytes};
use crate::engine::store::job::Job;
use crate::engine::store::phase::Phase;
use crate::engine::store::sharded::{Hashed, ShardedTable};
use crate::types::extras::{BodyReference, KEY};

/// Bodies from this length on are shared by the jobs that were made of one.
pub(crate) const SHARED_FROM: usize = 64;
/// How many bodies of copies are remembered. Copies of the jobs of one fan-out come close together.
const RECENT_COPIES: usize = 4096;

/// Bytes of a shared body: the block with its reference counts and its vector, and the block of the vector.
fn shared_bytes(bytes: &[u8]) -> usize {
    48 + block_bytes(bytes.len())
}

/// One more job has a shared body. [`Job::heap_bytes`] counts the other bodies.
#[inline(never)]
pub(super) fn retain(bodies: &mut SharedBlocks, bytes: &Arc<Vec<u8>>) {
    bodies.retain::<Vec<u8>>(bytes, || shared_bytes(bytes));
}

/// Derived jobs that came from a file or a peer, by the hashes of their bodies. The jobs may be gone.
#[derive(Debug, Default)]
pub(crate) struct SeenBodies {
    jobs: ShardedTable<Seen>,
    hasher: FixedState,
}

#[derive(Debug)]
struct Seen {
    hash: u32,
    job: JobIndex,
}

impl Hashed for Seen {
    fn hash(&self) -> u32 {
        self.hash
    }
}

impl SeenBodies {
    pub(crate) fn new(seed: u64) -> SeenBodies {
        SeenBodies { jobs: ShardedTable::default(), hasher: FixedState::with_seed(seed) }
    }

    pub(crate) fn clear(&mut self) {
        self.jobs = ShardedTable::default();
    }
}

impl Store {
    /// Gives a job that is accounted for another body.
    pub(crate) fn replace_body(&mut self, index: JobIndex, body: JobBody) {
        let mut job = self.jobs.edit(index);
        self.memory.sub_job(&job);
        job.set_body(body);
        self.memory.add_job(&job);
    }

    /// The body that a replica names, if it is here and not suspected to be unreadable.
    pub(crate) fn referenced_body(&self, named: BodyReference) -> Option<BodyView<'_>> {
        let job = &self.jobs[self.jobs.find(&named.job)?];
        let is_suspect = job.body().spilled().is_some_and(|at| self.spill.suspects.contains(at.segment));
        (job.phase != Phase::Ended && job.body().len() == named.len as usize && !is_suspect)
            .then(|| job.body())
    }

    /// A copy that a peer has sent shares its body with a recent one, if they are equal.
    #[inline]
    pub(crate) fn share_copied_body(&mut self, index: JobIndex) {
        if may_be_derived(&self.jobs[index]) {
            if self.memory.seen_bodies.jobs.len() >= RECENT_COPIES {
                self.memory.seen_bodies.clear();
            }
            self.share_equal_body(index);
        }
    }

    /// A restored job shares its body with an earlier one, if they are equal.
    #[inline]
    pub(crate) fn share_restored_body(&mut self, index: JobIndex) {
        if may_be_derived(&self.jobs[index]) {
            self.share_equal_body(index);
        }
    }

    #[cold]
    fn share_equal_body(&mut self, index: JobIndex) {
        let Ok(bytes) = self.jobs[index].body().bytes() else { return };
        if self.jobs.extras_at(index).get(KEY).is_some() {
            return;
        }
        let seen = &mut self.memory.seen_bodies;
        let hash = seen.hasher.hash_one(bytes) as u32;
        let Some(entry) = seen.jobs.find_mut(hash, |entry| entry.hash == hash) else {
            return seen.jobs.insert(Seen { hash, job: index });
        };
        let other = std::mem::replace(&mut entry.job, index);
        let is_equal = |job: &&Job| other != index && job.body().bytes() == Ok(bytes);
        let body = match self.jobs.get(other).filter(is_equal).map(|job| job.body()) {
            None => return,
            Some(BodyView::Small(bytes)) => JobBody::Shared(Arc::new(bytes.to_vec())),
            Some(shared) => shared.into(),
        };
        self.replace_body(other, body.clone());
        self.replace_body(index, body);
    }
}

/// The ID of a derived job tells the longest time to live.
#[inline]
pub(super) fn may_be_derived(job: &Job) -> bool {
    job.id.ttl_minutes() | 1 == u16::MAX && job.body().len() >= SHARED_FROM
}
