//! Tests of the whole engine that need access to its private state.

mod many_queues_tests;
mod restore_tests;
