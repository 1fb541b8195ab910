//! Catches a QPURGE whose name has a `*` before `.dead`, which would silently purge nothing.
//!
//! The metrics sum the dead letters of the queues `sync/*` under the name `sync/*.dead`, so an operator may try to
//! purge that name. But only a final `*` is a wildcard, and the command would address one queue of exactly that name.
//! So the purge is refused if no node has that queue, while some node has dead letters in a queue such as
//! `sync/42.dead`. The nodes are asked as for QSTAT GLOBAL (`query/global.rs`).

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
