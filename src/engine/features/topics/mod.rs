//! Topics: queues to which others are bound. This file has QBIND, QUNBIND and QBINDINGS.

pub(crate) mod fan_out;
pub(crate) mod subscriptions;

use crate::engine::api::effect::Effects;
use crate::engine::api::policy::binding::{BIND, Binding};
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::topics::TopicRequest;
use crate::engine::store::Store;
use crate::types::policy::RowRef;
use crate::types::{Filter, PolicyRow};

/// The longest name of a bound queue.
const MAX_QUEUE_NAME: usize = 16 * 1024;

/// QBIND, QUNBIND and QBINDINGS.
pub(crate) fn topic(store: &mut Store, request: TopicRequest<'_>, out: &mut Effects) -> Reply {
    match request {
        TopicRequest::Bind { topic, queue, filter } => {
            let value = filter.as_ref().map_or(&b""[..], Filter::text);
            if let Err(why) = check_room(store, topic, queue, value) {
                return Reply::Refused(why);
            }
            store.change_policy(topic, vec![(Binding::field_for(queue), Some(value.into()))], out);
            store.store_policies(out);
            Reply::Ok
        }
        TopicRequest::Unbind { topic, queue } => {
            let is_bound = store.queues.policies.is_bound(topic, queue);
            if is_bound || store.deletes_unknown_values(topic) {
                store.change_policy(topic, vec![(Binding::field_for(queue), None)], out);
                store.store_policies(out);
            }
            Reply::Int(i64::from(is_bound))
        }
        TopicRequest::List { topic } => {
            let policies = &store.queues.policies;
            let words = |row: RowRef<'_>| {
                let queue = row.field.strip_prefix(BIND)?;
                Some(vec![row.queue.to_vec(), queue.to_vec(), row.value?.to_vec()])
            };
            Reply::Words(match topic {
                Some(topic) => {
                    policies.rows_of(topic).iter().map(PolicyRow::borrowed).filter_map(words).collect()
                }
                None => policies.rows().filter_map(words).collect(),
            })
        }
    }
}

fn check_room(store: &Store, topic: &[u8], queue: &[u8], filter: &[u8]) -> Result<(), Refusal> {
    let policies = &store.queues.policies;
    let bytes = policies.binding_bytes(topic) + Binding::bytes_for(queue);
    if !policies.is_bound(topic, queue) && (queue.len() > MAX_QUEUE_NAME || bytes > store.max_binding_bytes())
    {
        Err(Refusal::TooManyBindings)
    } else if !policies.has_room_for(policies.growth(topic, &Binding::field_for(queue), filter)) {
        Err(Refusal::PoliciesFull)
    } else {
        Ok(())
    }
}
