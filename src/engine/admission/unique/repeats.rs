//! Makes ACKJOB … THEN idempotent when the deduplication key of its new job is already taken.
//!
//! THEN acknowledges a job and adds another, whose ID normally shows that a repeated command has already run.
//! If the key is taken, no job is added. So all nodes store the reply instead, as an outcome, which expires
//! by itself.

use crate::bus::Message;
use crate::engine::api::{Effects, OnceAdded, Unique};
use crate::engine::local::Local;
use crate::engine::store::Store;
use crate::types::extras::REPLACES;
use crate::types::limits::THEN_REPEATABLE;
use crate::types::{Derivation, Extras, JobId, KeyMark};

/// Returns the ID under which the reply is stored. No job has this ID. Returns `None` unless the request is a
/// THEN whose key the client chose.
fn record_id(key: KeyMark, unique: &Unique) -> Option<JobId> {
    match unique.once_added {
        Some(OnceAdded::EndJob { id, .. }) if !unique.is_cause => {
            // `Question` is borrowed from the status checks of prepared jobs, and only serves to compute an
            // ID.
            Some(id.derive(Derivation::Question, &key.0))
        }
        _ => None,
    }
}

/// Returns the job ID that the same THEN was answered with before, if any.
pub(super) fn earlier_reply(store: &Store, key: KeyMark, unique: &Unique) -> Option<JobId> {
    let outcome = store.outcomes.get(&record_id(key, unique)?)?;
    JobId::parse(outcome.extras.get(REPLACES)?).ok()
}

/// Stores on all nodes that this THEN was answered with `job`. The outcome holds that ID in its `REPLACES`
/// field.
pub(super) fn remember_reply(
    local: &mut Local,
    key: KeyMark,
    unique: &Unique,
    job: JobId,
    out: &mut Effects,
) {
    let Some(id) = record_id(key, unique) else { return };
    let extras = Extras::NONE.with(REPLACES, &job.text());
    local.store.put_outcome(id, local.store.now + THEN_REPEATABLE, extras.clone());
    local.nodes.send_if_supported(
        local.nodes.members(),
        &Message::Outcome { job: id, left: THEN_REPEATABLE, extras },
        out,
    );
}
