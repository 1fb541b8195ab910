//! Memory accounting and deduplication of job bodies. A body that several jobs share counts once.
//!
//! Derived jobs, such as bound jobs, dead letters and moved jobs, share the body of their source. The AOF and peer messages may carry a
//! separate copy for each job, so this module deduplicates equal bodies when such jobs are restored or replicated.
//! Otherwise a restart could need a hundred times the memory.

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

/// A body of at least this length is shared by the jobs derived from one source.
pub(crate) const MIN_SHARED_LEN: usize = 64;
/// How many recent replicas are remembered for deduplication. The replicas of one fan-out arrive close together.
const MAX_RECENT_REPLICAS: usize = 4096;

/// Returns the cost of a shared body: the `Arc` allocation, and the vector's buffer.
fn shared_bytes(bytes: &[u8]) -> usize {
    // The `Arc` holds two counts and the vector's three words, which makes a block of 48 bytes.
    48 + block_bytes(bytes.len())
}

/// Adds a reference to a shared body in the accounting. [`Job::heap_bytes`] counts unshared bodies.
#[inline(never)]
pub(super) fn retain(bodies: &mut SharedBlocks, bytes: &Arc<Vec<u8>>) {
    bodies.retain::<Vec<u8>>(bytes, || shared_bytes(bytes));
}

/// Derived jobs loaded from the AOF or received from a peer, indexed by the hashes of their bodies. An entry may
/// outlive its job.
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
    /// Replaces the body of a job in the table, and updates the memory accounting.
    pub(crate) fn replace_body(&mut self, index: JobIndex, body: JobBody) {
        let mut job = self.jobs.edit(index);
        self.memory.sub_job(&job);
        job.set_body(body);
        self.memory.add_job(&job);
    }

    /// Returns the body that a replica names in place of its own. Returns `None` if this node lacks that body, or has
    /// spilled it to a segment that may be unreadable.
    pub(crate) fn referenced_body(&self, named: BodyReference) -> Option<BodyView<'_>> {
        let job = &self.jobs[self.jobs.find(&named.job)?];
        let is_suspect = job.body().spilled().is_some_and(|at| self.spill.suspects.contains(at.segment));
        (job.phase != Phase::Ended && job.body().len() == named.len as usize && !is_suspect)
            .then(|| job.body())
    }

    /// Makes a replica received from a peer share its body with a recent replica that has an equal one.
    #[inline]
    pub(crate) fn share_replica_body(&mut self, index: JobIndex) {
        if may_share_body(&self.jobs[index]) {
            if self.memory.seen_bodies.jobs.len() >= MAX_RECENT_REPLICAS {
                self.memory.seen_bodies.clear();
            }
            self.share_equal_body(index);
        }
    }

    /// Makes a restored job share its body with an earlier job that has an equal one.
    #[inline]
    pub(crate) fn share_restored_body(&mut self, index: JobIndex) {
        if may_share_body(&self.jobs[index]) {
            self.share_equal_body(index);
        }
    }

    /// Makes a job share its body with the last job whose body had the same hash, if the two bodies are
    /// equal.
    #[cold]
    fn share_equal_body(&mut self, index: JobIndex) {
        let Ok(bytes) = self.jobs[index].body().bytes() else { return };
        // The ID of a job with a deduplication key derives from that key, and not from a source job.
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

/// Whether the job may be derived from another job, and has a body that is long enough to share.
#[inline]
pub(super) fn may_share_body(job: &Job) -> bool {
    job.id.may_be_derived() && job.body().len() >= MIN_SHARED_LEN
}
