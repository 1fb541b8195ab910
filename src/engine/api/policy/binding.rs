//! Bindings of queues to topics, as the policy of a topic stores them.
//!
//! A topic passes each of its jobs on to the queues that are bound to it. A policy is a set of named fields
//! that all nodes share, and each binding is one such field.

use crate::types::Filter;

/// A queue that gets the jobs of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Binding {
    /// The queue's name.
    pub queue: Box<[u8]>,
    /// Selects the jobs that the queue gets. `None` selects all.
    pub filter: Option<Filter>,
    /// Whether the binding names the topic exactly, instead of by a pattern.
    pub(crate) is_exact: bool,
}

impl Binding {
    /// Returns the name of the policy field that binds `queue`.
    pub(crate) fn field_for(queue: &[u8]) -> Box<[u8]> {
        [BIND, queue].concat().into()
    }

    /// Returns the name of the policy field that marks the binding of `queue` as made by a user with only
    /// write permission.
    pub(crate) fn writer_field_for(queue: &[u8]) -> Box<[u8]> {
        [BOUND_BY_WRITER, queue].concat().into()
    }

    /// Returns how many bytes a binding of `queue` counts against its topic's limit. Each job of the topic
    /// lists the queue's name and a duration.
    pub(crate) fn bytes_for(queue: &[u8]) -> usize {
        queue.len() + 16
    }

    /// Parses a field of a topic's policy. Returns `None` if it is not a valid binding.
    pub(crate) fn read(field: &[u8], value: &[u8], is_exact: bool) -> Option<Binding> {
        let queue = field.strip_prefix(BIND)?.into();
        let filter = if value.is_empty() { None } else { Some(Filter::parse(value).ok()?) };
        Some(Binding { queue, filter, is_exact })
    }
}

/// The prefix of the policy fields that bind a queue to a topic. The rest of the field's name is the queue,
/// and its value is the filter.
pub(crate) const BIND: &[u8] = b"bind/";
const BOUND_BY_WRITER: &[u8] = b"bound-by-writer/";

/// Whether a policy field is a binding, or marks one as made by a writer.
pub(crate) fn is_binding_field(field: &[u8]) -> bool {
    bound_queue_of(field).is_some()
}

/// Returns the queue that such a field is about.
pub(crate) fn bound_queue_of(field: &[u8]) -> Option<&[u8]> {
    field.strip_prefix(BIND).or_else(|| field.strip_prefix(BOUND_BY_WRITER))
}
