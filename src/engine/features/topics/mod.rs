//! Topics: queues to which others are bound. This file has QBIND, QUNBIND and QBINDINGS.

pub(crate) mod fan_out;
pub(crate) mod subscriptions;

use crate::engine::api::effect::Effects;
use crate::engine::api::policy::PolicyField;
use crate::engine::api::policy::binding::{BIND, Binding};
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::topics::TopicRequest;
use crate::engine::store::Store;
use crate::types::Filter;
use crate::types::extras::MAX_TARGETS;

/// QBIND, QUNBIND and QBINDINGS.
pub(crate) fn topic(store: &mut Store, request: TopicRequest<'_>, out: &mut Effects) -> Reply {
    match request {
        TopicRequest::Bind { topic, queue, filter } => {
            let field: Box<[u8]> = [BIND, queue].concat().into();
            let value: Box<[u8]> = filter.as_ref().map_or(&b""[..], Filter::text).into();
            let bytes: usize = bindings_of(store, topic).iter().map(|binding| binding.queue.len() + 16).sum();
            let has_room = store.queues.policies.has_room(&field, &[(PolicyField::Pause, value.clone())]);
            if bytes + queue.len() + 16 > MAX_TARGETS || !has_room {
                return Reply::Refused(Refusal::TooManyBindings);
            }
            store.change_policy(topic, vec![(field, Some(value))], out);
            store.store_policies(out);
            Reply::Ok
        }
        TopicRequest::Unbind { topic, queue } => {
            let field: Box<[u8]> = [BIND, queue].concat().into();
            let is_bound = store.queues.policies.fields_of(topic).contains(&field);
            if is_bound {
                store.change_policy(topic, vec![(field, None)], out);
                store.store_policies(out);
            }
            Reply::Int(i64::from(is_bound))
        }
        TopicRequest::List { topic } => {
            let rows = store.queues.policies.rows().into_iter();
            let rows = rows.filter(|row| topic.is_none_or(|topic| *row.queue == *topic));
            Reply::Words(
                rows.filter_map(|row| {
                    let queue = row.field.strip_prefix(BIND)?.to_vec();
                    Some(vec![row.queue.to_vec(), queue, row.value?.into_vec()])
                })
                .collect(),
            )
        }
    }
}

fn bindings_of(store: &Store, topic: &[u8]) -> Vec<Binding> {
    store.queues.policies.told(topic).bindings.clone()
}
