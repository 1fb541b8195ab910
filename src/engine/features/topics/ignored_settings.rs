//! Refuses the policy fields and schedules that a topic would ignore, because they act only on a queue in which jobs
//! wait for workers. Either the setting or the binding may come second.

use crate::engine::admission::targets::check_options_for_topic;
use crate::engine::api::{PolicyField, Refusal};
use crate::engine::features::schedules;
use crate::engine::store::Store;
use crate::types::Millis;

/// Checks the values of a QCONF SET.
pub(crate) fn check_values(
    store: &Store,
    name: &[u8],
    values: &[(PolicyField, Box<[u8]>)],
) -> Result<(), Refusal> {
    match values.iter().find(|(field, value)| is_ignored(*field, value)) {
        Some((field, _)) if store.queues.policies.is_only_topic(name) => Err(Refusal::FieldAtTopic(*field)),
        _ => Ok(()),
    }
}

/// Checks the fields and schedules of the names that become topics if `queue` is bound to `topic`.
pub(super) fn check_binding(store: &Store, topic: &[u8], queue: &[u8]) -> Result<(), Refusal> {
    let policies = &store.queues.policies;
    if policies.has_bindings(topic) {
        return Ok(());
    }
    for name in policies.names_made_topics(topic, queue) {
        let is_set = |field: &&PolicyField| {
            policies.value(&name, field.name().as_bytes()).is_some_and(|value| is_ignored(**field, value))
        };
        if let Some(field) = PolicyField::ALL.iter().find(is_set) {
            return Err(Refusal::TopicWithField(*field));
        }
    }
    let becomes_topic = |name: &[u8]| {
        topic.strip_suffix(b"*").map_or(name == topic, |prefix| name.starts_with(prefix))
            && !policies.policy_of(name).is_topic()
    };
    let has_ignored_option = schedules::definitions(store).any(|schedule| {
        becomes_topic(schedule.queue())
            && check_options_for_topic(&schedule.job(Millis(0)), schedule.unique().as_ref()).is_err()
    });
    if has_ignored_option { Err(Refusal::TopicWithSchedule) } else { Ok(()) }
}

fn is_ignored(field: PolicyField, value: &[u8]) -> bool {
    !field.acts_on_topic() && value != field.default_value()
}
