//! Exchanges outcomes with other nodes. An outcome outlives the job's record.
//!
//! An outcome is a list of extras. With `RETAINED` it retains the job's body, and with `SPILLED` that body is in a file
//! of this node, which means nothing to another node.

use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::store::outcomes::default_keep;
use crate::engine::store::{Job, Phase, Store};
use crate::types::extras::{ENDED, HAS_MEMBERS, HELD, MEMBERS, REPLACED_BY, RETAINED, SPILLED, SUCCESSOR};
use crate::types::{EndReason, Extras, JobId, Millis, NodeSet};

/// Sends `nodes` a job's outcome, if this node has one. RC1 keeps no outcomes, and is skipped.
pub(crate) fn announce_outcome(local: &mut Local, nodes: NodeSet, id: JobId, out: &mut Effects) {
    let Some(outcome) = local.store.outcomes.get(&id) else { return };
    let (left, extras) = (outcome.until.since(local.store.now), for_other_nodes(&outcome.extras));
    let nodes = nodes.intersection(local.nodes.current_members());
    local.nodes.send_all(nodes, &Message::Trace { job: id, left, extras }, out);
}

/// Returns an outcome without what concerns only this node. A holder of the job adds the body and the members by itself.
pub(crate) fn for_other_nodes(outcome: &Extras<'_>) -> Extras<'static> {
    let sent = outcome.iter().filter(|(tag, _)| ![RETAINED, SPILLED, HELD, MEMBERS].contains(tag));
    let mut extras = Extras::of(&Vec::from_iter(sent));
    if outcome.get(MEMBERS).is_some() {
        extras.set(HAS_MEMBERS, &[0]);
    }
    extras
}

/// Handles TRACE, which carries a job's outcome. A node of 0.13.0 sends an empty one for a job that has not ended.
pub(crate) fn outcome_message(store: &mut Store, id: JobId, left: Millis, extras: &Extras<'_>) {
    if extras.is_empty() {
        return;
    }
    let mut extras = extras.without(SPILLED).to_static();
    let keep = match store.jobs.find(&id) {
        Some(index) => {
            // Add the key and the queue, because the sender may know only the job's ID.
            store.jobs.note_key(index, &mut extras, store.now);
            store.note_origin(index, &mut extras);
            let why = extras.get(ENDED).and_then(EndReason::from_name);
            // An ended job's record has no body to retain.
            if let Some(why) = why.filter(|_| store.jobs[index].phase != Phase::Ended) {
                store.note_retained(index, why, &mut extras);
            }
            match store.jobs.keep_of(index, store.now) {
                // The sender could not tell whether a replaced job leaves an outcome.
                None if extras.get(REPLACED_BY).is_some() && !store.outcomes.dependencies.is_watched(&id) => {
                    return;
                }
                keep => keep.unwrap_or(left),
            }
        }
        // This node does not hold the job, but watches it, or the END will leave a tombstone here.
        None if store.outcomes.dependencies.is_watched(&id) || extras.get(SUCCESSOR).is_some() => {
            return store.keep_admitted_outcome(id, store.now + left.min(default_keep(&extras)), extras);
        }
        // A late acknowledgement adds its result to the existing outcome.
        None if store.outcomes.get(&id).is_some() => Millis(0),
        None => return,
    };
    store.keep_outcome(id, store.now + keep, extras);
}

/// Returns why a job ended, from its record, its outcome or its tombstone.
pub(crate) fn known_end(store: &Store, id: &JobId) -> Option<EndReason> {
    let ended = store.jobs.by_id(id).filter(|job| job.phase == Phase::Ended);
    let recorded = || EndReason::from_name(store.outcomes.get(id)?.extras.get(ENDED)?);
    ended
        .and_then(Job::end_reason)
        .or_else(recorded)
        .or_else(|| store.tombstones.removed.reason(id, store.now))
}
