//! Makes ACKJOB … THEN idempotent when its key is already taken. Such a THEN adds no job by which a
//! repetition could be recognized, so all nodes store its reply as an outcome instead.

use crate::bus::internal::Message;
use crate::engine::api::{Effects, OnceAdded, Unique};
use crate::engine::local::Local;
use crate::engine::store::Store;
use crate::types::extras::REPLACES;
use crate::types::limits::THEN_REPEATABLE;
use crate::types::{Derivation, Extras, JobId, KeyMark};

/// Returns the ID under which the reply is stored. No job has this ID.
fn record_id(key: KeyMark, unique: &Unique) -> Option<JobId> {
    match unique.once_added {
        Some(OnceAdded::EndJob { id, .. }) if !unique.is_cause => {
            Some(id.derive(Derivation::Question, &key.0))
        }
        _ => None,
    }
}

/// Returns the job ID that the same THEN was answered with before, if any.
pub(super) fn earlier_reply(store: &Store, key: KeyMark, unique: &Unique) -> Option<JobId> {
    JobId::parse(store.outcomes.get(&record_id(key, unique)?)?.extras.get(REPLACES)?).ok()
}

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
