//! Warns of policy fields that are set for a topic, but act only on a queue that delivers jobs.

use crate::engine::api::PolicyField;
use crate::engine::local::Local;

/// Logs those of `fields` that have a value for exactly this name, which is ignored because the name is a topic.
pub(crate) fn warn(local: &mut Local, name: &[u8], fields: &[PolicyField]) {
    let policies = &local.store.queues.policies;
    let is_ignored = |field: &&PolicyField| {
        let value = policies.value(name, field.name().as_bytes());
        !field.acts_on_topic() && value.is_some_and(|value| value != field.default_value())
    };
    let ignored = Vec::from_iter(fields.iter().filter(is_ignored).map(|field| field.name()));
    if !ignored.is_empty() && policies.is_only_topic(name) && local.policies.may_warn(local.store.now) {
        tracing::warn!(
            topic = %name.escape_ascii(),
            fields = %ignored.join(","),
            "these policy fields do not act on a topic; set them on its bound queues"
        );
    }
}
