//! Refuses a command that names a partition by its key, where the queue has the percent-encoded key.
//!
//! The packages put the jobs of the customer `acme.com` into `sync/acme%2Ecom`. `PAUSE sync/acme.com` would then succeed without
//! any effect. Other clients may use any name, so it is refused only if this node knows the encoded name, and not the given one.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use crate::engine::api::PauseState;
use crate::engine::api::request::{QConf, QueueRequest};
use crate::engine::store::Store;
use crate::engine::store::policy::map::parents::parents_of;

/// The bytes that the packages encode.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');

/// Returns the name that a request probably means, if the one that it has would have no effect.
pub(crate) fn meant_name(store: &Store, request: &QueueRequest<'_>) -> Option<Box<[u8]>> {
    let name = match request {
        // An operator must be able to undo a pause under the wrong name.
        QueueRequest::Pause { queue, change: Some(PauseState::NONE), .. }
            if store.queues.policies.policy_of(queue).pause != PauseState::NONE =>
        {
            return None;
        }
        QueueRequest::Pause { queue, .. }
        | QueueRequest::PauseFor { queue, .. }
        | QueueRequest::QConf(QConf::Set { queue, .. }) => *queue,
        QueueRequest::Limit(request) => request.name,
        _ => return None,
    };
    let task = parents_of(name).next().filter(|_| !name.ends_with(b"*"))?;
    let key = &name[task.len() + 1..];
    let encoded = percent_encode(key, ENCODED).to_string();
    // The key of a shared limit is that of its tasks' partitions.
    let is_known = |key: &[u8]| {
        let mut tasks = store.queues.policies.names_with_limit(task).map(|user| &**user).chain([task]);
        tasks.any(|task| store.queues.find(&[task, b"/", key].concat()).is_some())
    };
    (encoded.as_bytes() != key && is_known(encoded.as_bytes()) && !is_known(key))
        .then(|| [task, b"/", encoded.as_bytes()].concat().into())
}
