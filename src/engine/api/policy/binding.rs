//! Bindings of queues to topics, as the policy of a topic stores them.

use crate::types::Filter;

/// A queue that gets the jobs of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// Its name.
    pub queue: Box<[u8]>,
    /// Which jobs; all if there is none.
    pub filter: Option<Filter>,
    /// Whether it was made for the topic by name, not by a pattern.
    pub(crate) is_exact: bool,
}

impl Binding {
    /// The field that binds this queue.
    pub(crate) fn field_for(queue: &[u8]) -> Box<[u8]> {
        [BIND, queue].concat().into()
    }

    /// The field that marks the binding of this queue as made by a user that may only write the queue.
    pub(crate) fn writer_field_for(queue: &[u8]) -> Box<[u8]> {
        [BOUND_BY_WRITER, queue].concat().into()
    }

    /// What a binding of this queue counts against the limit of its topic. Each job of the topic lists the queue and a time.
    pub(crate) fn bytes_for(queue: &[u8]) -> usize {
        queue.len() + 16
    }

    /// The binding that a field of the topic's policy says.
    pub(crate) fn read(field: &[u8], value: &[u8], is_exact: bool) -> Option<Binding> {
        let queue = field.strip_prefix(BIND)?.into();
        let filter = if value.is_empty() { None } else { Some(Filter::parse(value).ok()?) };
        Some(Binding { queue, filter, is_exact })
    }
}

/// What the name of a field begins with that binds a queue to a topic. The rest is the name of the queue, the value the filter.
pub(crate) const BIND: &[u8] = b"bind/";
const BOUND_BY_WRITER: &[u8] = b"bound-by-writer/";

/// Whether a field of a topic is a binding or the mark of one.
pub(crate) fn is_of_binding(field: &[u8]) -> bool {
    field.starts_with(BIND) || field.starts_with(BOUND_BY_WRITER)
}
