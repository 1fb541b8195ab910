//! Refuses a command that names a partition by its key, where the queue has the percent-encoded key.
//!
//! `QCONF SET sync/acme.com rate 1/s` would succeed without any effect on `sync/acme%2Ecom`. Other clients may use any name, so it is
//! refused only if this node knows the encoded name, and not the given one.

use crate::engine::api::PauseState;
use crate::engine::api::request::{QConf, QueueRequest};
use crate::engine::store::Store;
use crate::engine::store::policy::map::encoded_keys::encoded_name;
use crate::engine::store::policy::map::parents::parents_of;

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
    let (encoded, task) = (encoded_name(name)?, parents_of(name).next()?);
    // The key of a shared limit is that of its tasks' partitions.
    let is_known = |name: &[u8]| {
        let mut tasks = store.queues.policies.names_with_limit(task).map(|user| &**user).chain([task]);
        tasks.any(|user| store.queues.find(&[user, &name[task.len()..]].concat()).is_some())
    };
    (is_known(&encoded) && !is_known(name)).then_some(encoded)
}
