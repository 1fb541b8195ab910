//! Tests of the whole engine that need its private parts.

mod many_queues_tests;
mod restore_tests;
