//! Topics: queues to which other queues are bound. This file implements QBIND, QUNBIND and QBINDINGS.
//!
//! Each job that is added to a topic becomes one job in each bound queue (`fan_out.rs`). A binding is a field of the
//! topic's policy, whose value is the binding's filter, so it is replicated like any other setting.

pub(crate) mod fan_out;
pub(crate) mod ignored_settings;
pub(crate) mod pauses;
pub(crate) mod subscriptions;

use crate::engine::api::policy::binding::{BIND, Binding};
use crate::engine::api::request::topics::{Binder, TopicRequest};
use crate::engine::api::{Effects, Refusal, Reply};
use crate::engine::features::qconf::{deletes_unknown_values, publish};
use crate::engine::local::Local;
use crate::engine::local::policies::FieldValue;
use crate::engine::store::Store;
use crate::types::extras::MAX_TARGETS;
use crate::types::policy::RowRef;
use crate::types::{Filter, PolicyRow};

/// The longest name of a bound queue.
const MAX_QUEUE_NAME: usize = 16 * 1024;

/// QBIND, QUNBIND and QBINDINGS.
pub(crate) fn topic(
    local: &mut Local,
    request: TopicRequest<'_>,
    binder: Binder,
    out: &mut Effects,
) -> Reply {
    match request {
        TopicRequest::Bind { topic, queue, filter } => {
            let values = binding(&local.store, topic, queue, filter.as_ref(), binder);
            if let Err(why) = check_binding_capacity(local, topic, queue, &values)
                .and_then(|()| ignored_settings::check_binding(&local.store, topic, queue))
            {
                return Reply::Refused(why);
            }
            publish::change_policy(local, topic, values, out);
            local.save_policies(out);
            Reply::Ok
        }
        TopicRequest::Unbind { topic, queue } => {
            let is_bound = local.store.queues.policies.is_bound(topic, queue);
            if is_bound || deletes_unknown_values(local, topic) {
                unbind(local, topic, queue, out);
                local.save_policies(out);
            }
            Reply::Int(i64::from(is_bound))
        }
        TopicRequest::List { topic } => {
            let policies = &local.store.queues.policies;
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

/// Returns the fields of the topic that QBIND sets. A new binding by a user who may only write to the queue is marked
/// as such, until an owner of the queue repeats it.
pub(crate) fn binding(
    store: &Store,
    topic: &[u8],
    queue: &[u8],
    filter: Option<&Filter>,
    binder: Binder,
) -> Vec<FieldValue> {
    let mark = match binder {
        Binder::Owner => removal_of_mark(store, topic, queue),
        Binder::Writer if store.queues.policies.is_bound(topic, queue) => None,
        Binder::Writer => Some((Binding::writer_field_for(queue), Some(Box::default()))),
    };
    let value = filter.map_or(&b""[..], Filter::text);
    mark.into_iter().chain([(Binding::field_for(queue), Some(value.into()))]).collect()
}

/// Returns the change that deletes the mark "bound by a user who may only write", if the binding has it.
fn removal_of_mark(store: &Store, topic: &[u8], queue: &[u8]) -> Option<FieldValue> {
    store.queues.policies.is_bound_by_writer(topic, queue).then(|| (Binding::writer_field_for(queue), None))
}

fn unbind(local: &mut Local, topic: &[u8], queue: &[u8], out: &mut Effects) {
    let values =
        [(Binding::field_for(queue), None)].into_iter().chain(removal_of_mark(&local.store, topic, queue));
    publish::change_policy(local, topic, values.collect(), out);
}

/// How many bytes these values add to the policy map.
pub(crate) fn growth(store: &Store, topic: &[u8], values: &[FieldValue]) -> usize {
    let growth =
        |(field, value): &FieldValue| Some(store.queues.policies.growth(topic, field, value.as_ref()?));
    values.iter().filter_map(growth).sum()
}

/// Checks that a new binding fits within the topic's limit, and that `values` fit in the policy map.
fn check_binding_capacity(
    local: &Local,
    topic: &[u8],
    queue: &[u8],
    values: &[FieldValue],
) -> Result<(), Refusal> {
    let policies = &local.store.queues.policies;
    let bytes = policies.binding_bytes(topic) + Binding::bytes_for(queue);
    if !policies.is_bound(topic, queue) && (queue.len() > MAX_QUEUE_NAME || bytes > MAX_TARGETS) {
        Err(Refusal::TooManyBindings)
    } else if !policies.has_capacity_for(growth(&local.store, topic, values)) {
        Err(Refusal::PoliciesFull)
    } else {
        Ok(())
    }
}
