//! Typed tasks in Rust.

pub mod callbacks;
pub mod declarations;
pub mod failover;
pub mod format;
pub mod hooks;
pub mod isolation;
pub mod legacy_callbacks;
pub mod partitions;
pub mod producer;
pub mod redrives;
pub mod rerun;
pub mod shutdown;
pub mod successors;
pub mod waiting;
pub mod worker;
