//! Catches a QPURGE whose name has a wildcard that is none, and which would silently purge nothing.
//!
//! The metrics sum the dead letters of the queues `sync/*` under the name `sync/*.dead`, so an operator may try to
//! purge that name. But only a final `*` is a wildcard, and the command would address one queue of exactly that name.
//! So the purge is refused if no node has that queue, while some node has dead letters in a queue such as
//! `sync/42.dead`. A name with the wildcard of another message broker is refused whenever no node has that queue.
//! The nodes are asked as for QSTAT GLOBAL (`query/global.rs`).

use crate::engine::api::{Refusal, Reply};
use crate::engine::runtime::QueueId;
use crate::engine::store::Store;
use crate::engine::store::derived::DEAD_SUFFIX;
use crate::types::glob::has_foreign_wildcard;

/// Returns `sync/*` for `sync/*.dead`.
pub(crate) fn pattern_in(name: &[u8]) -> Option<&[u8]> {
    name.strip_suffix(DEAD_SUFFIX).filter(|pattern| pattern.ends_with(b"*"))
}

/// Whether the name may be a mistake, so that the nodes must be asked about it.
pub(crate) fn is_doubtful(name: &[u8]) -> bool {
    pattern_in(name).is_some() || has_foreign_wildcard(name) && !name.ends_with(b"*")
}

/// Returns the refusal to purge a doubtful name. `found` names the queues that [`queue_meant_by`] has returned.
pub(crate) fn refusal_of(name: &[u8], found: &[&[u8]]) -> Option<Reply> {
    match pattern_in(name) {
        _ if found.contains(&name) => None,
        Some(pattern) => (!found.is_empty()).then(|| Reply::NamesDeadLetters(pattern.into())),
        None => Some(Reply::Refused(Refusal::ForeignWildcard)),
    }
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
