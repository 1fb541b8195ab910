//! Tests of the whole engine that need access to its private state.

mod many_queues;
mod restore;
