//! Looks a key or an ID up among the jobs and outcomes of this node.

use super::{Known, following};
use crate::bus::KeyStage;
use crate::engine::store::{Phase, Store, successor_of};
use crate::types::extras::PREPARED;
use crate::types::ownership::Stage;
use crate::types::{Derivation, JobId, KeyMark};

/// Finds the job that has a key, among this node's jobs and outcomes.
pub(super) fn find_key(store: &Store, key: KeyMark) -> Option<Known> {
    let jobs = store.jobs.with_key(key).filter_map(|id| store.jobs.find(&id)).map(|index| &store.jobs[index]);
    let alive = jobs.filter(|job| job.phase != Phase::Ended && !store.is_purged(job)).map(|job| {
        // Replacing a job during its hand-off would discard its successor.
        let is_busy = matches!(job.stage(), Stage::Leased | Stage::HandingOff);
        let stage = if is_busy { KeyStage::Working } else { KeyStage::Waits };
        let extras = store.jobs.extras(job);
        let (is_prepared, follows) = (extras.get(PREPARED).is_some(), following::followed_by(extras));
        (job.ctime, Known { id: job.id, stage, is_prepared, is_tentative: job.is_tentative(), follows })
    });
    // Of two jobs, the later one replaces or follows the earlier. Tentative and then prepared jobs rank last.
    let alive = alive
        .max_by_key(|(ctime, known)| (!known.is_prepared, !known.is_tentative, *ctime))
        .map(|(_, known)| known);
    let ended = || store.outcomes.with_key(key, store.now).map(|id| Known::new(id, KeyStage::Over));
    // Prefer a final job, then an ended job whose window still reserves the key, then any other.
    alive.filter(|known| known.is_final()).or_else(ended).or(alive)
}

/// Whether a new job must not get this ID, because this node knows the ID or one that is derived from it.
pub(super) fn is_id_used(store: &Store, id: &JobId) -> bool {
    let ids = [*id, successor_of(id, Derivation::DeadLetter), successor_of(id, Derivation::Move)];
    // Look up all IDs before testing any, so that the cache misses overlap.
    ids.map(|id| store.was_removed(&id)).contains(&true)
        || ids.iter().any(|id| store.jobs.find(id).is_some() || store.outcomes.get(id).is_some())
        // This node has recently dropped a replica of the job, or denied having one.
        || store.tombstones.disowned.contains(id, store.now)
}
