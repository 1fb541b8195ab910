//! Features of jobs whose tests need real servers.

pub mod attempts;
pub mod dead_letters;
pub mod groups;
pub mod prepared;
pub mod progress;
pub mod statuses;
pub mod unique_keys;
