//! Recognizes a QPURGE of `sync/*.dead`, the name under which the metrics sum the dead letters of the queues `sync/*`.
//!
//! Only a final `*` is a wildcard, so that names one queue. If no node has it, but some node has such dead letters, the
//! purge is refused. The nodes are asked as for QSTAT GLOBAL (`query/global.rs`).

use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::engine::store::derived::DEAD_SUFFIX;

/// Returns `sync/*` for `sync/*.dead`.
pub(crate) fn pattern_in(name: &[u8]) -> Option<&[u8]> {
    name.strip_suffix(DEAD_SUFFIX).filter(|pattern| pattern.ends_with(b"*"))
}

/// Returns the queue of exactly this name, or else one that has jobs and that the name would match as a wildcard.
pub(crate) fn queue_meant_by(store: &Store, name: &[u8]) -> Option<QueueId> {
    let has_dead_letters =
        |id: &QueueId| store.queues.name(*id).ends_with(DEAD_SUFFIX) && store.queues.has_jobs(*id);
    store
        .queues
        .find(name)
        .or_else(|| store.queues.matching(pattern_in(name)?).into_iter().find(has_dead_letters))
}
