//! Keeps a restricted user's resumption from lifting the pause of a prefix that this user may not pause.
//!
//! Such a pause may come later, or be local to another node. So the exemption is stored with its reach (`EXEMPT_WITHIN`).

use super::{end_of_timed_pauses, publish};
use crate::engine::api::request::QueueRequest;
use crate::engine::api::{Effects, PolicyField, Request};
use crate::engine::local::Local;
use crate::engine::store::policy::map::EXEMPT_WITHIN;

/// Records how far a request's exemption reaches, if it makes one. Returns the unwrapped request that remains to be run.
pub(crate) fn prepare<'a>(
    local: &mut Local,
    request: QueueRequest<'a>,
    out: &mut Effects,
) -> QueueRequest<'a> {
    let (request, within) = match request {
        QueueRequest::ResumingWithin { widest, request } => match *request {
            Request::Queue(request) => (request, Some(widest)),
            _ => unreachable!("only requests about queues resume"),
        },
        request => (request, None),
    };
    let Some(name) = request.resumed_name() else { return request };
    let policies = &local.store.queues.policies;
    match request {
        QueueRequest::Pause { broadcast, .. }
            if within.is_some() && !policies.resuming_exempts(name, broadcast) =>
        {
            if broadcast {
                // A plain deletion needs no mark, which would stay for good. Unlike a resumption, it exempts the name on no node.
                let mut values = end_of_timed_pauses(&local.store, name);
                values.push((PolicyField::Pause.name().as_bytes().into(), None));
                publish::change_policy(local, name, values, out);
                local.policies.save_now();
                return QueueRequest::Pause { queue: name, change: None, broadcast };
            }
        }
        _ if policies.value(name, EXEMPT_WITHIN) == within.as_deref() => {}
        _ => publish::change_policy(local, name, vec![(EXEMPT_WITHIN.into(), within)], out),
    }
    request
}
