//! Recognizes the names with which a bulk command would report success although it has missed the jobs that were meant.
//!
//! A queue may have any name, so a name is a mistake only if it selects nothing. `purge_names.rs` does this for QPURGE.

use super::moving::original_queue;
use super::names::has_queue;
use super::purge_names::pattern_in;
use crate::engine::api::Refusal;
use crate::engine::api::request::Order;
use crate::engine::api::request::states::JobStates;
use crate::engine::store::Store;
use crate::engine::store::derived::DEAD_SUFFIX;
use crate::types::glob::has_foreign_wildcard;
use crate::types::search::Search;

/// Returns the error with which ENQUEUE IN or CANCEL IN replies if it finds no job.
pub(super) fn refusal_if_none(store: &Store, order: Order, search: &Search) -> Option<Refusal> {
    let name = search.queue.as_deref()?;
    let mut waiting = JobStates::default();
    waiting.insert(b"waiting");
    // STATE dead selects by the original queue, and ENQUEUE leaves a waiting dead letter where it is.
    let means_dead_letters = search.dead || order == Order::Queue && search.states == waiting.bits();
    if means_dead_letters && is_dead_letter_queue(store, search.prefix().unwrap_or(name)) {
        Some(Refusal::NamesDeadLetterQueue)
    } else if has_foreign_wildcard(name) && !has_queue(store, name) {
        Some(pattern_in(name).map_or(Refusal::ForeignWildcard, |_| Refusal::NamesDeadLetterQueue))
    } else {
        None
    }
}

/// Checks that a MOVE may find jobs, as far as this node can tell.
pub(super) fn check_move(store: &Store, from: &[u8], to: Option<&[u8]>) -> Result<(), Refusal> {
    let queue = store.queues.find(from);
    // A dead letter that was moved to an ordinary queue can still be redriven.
    let has_former_dead_letters = || {
        queue.is_some_and(|queue| {
            store
                .jobs
                .iter()
                .any(|(_, job)| job.queue == queue && original_queue(store.jobs.extras(job)).is_some())
        })
    };
    if queue.is_none() && (from.ends_with(b"*") || has_foreign_wildcard(from)) {
        Err(Refusal::MoveOfPattern)
    } else if to.is_none() && !is_dead_letter_queue(store, from) && !has_former_dead_letters() {
        Err(Refusal::NoDeadLetterQueue)
    } else {
        Ok(())
    }
}

fn is_dead_letter_queue(store: &Store, name: &[u8]) -> bool {
    name.ends_with(DEAD_SUFFIX) || store.queues.policies.policy_of(name).is_dead_queue()
}
