//! Typed tasks in Rust.

pub mod callbacks;
pub mod declarations;
pub mod failover;
pub mod format;
pub mod isolation;
pub mod producer;
pub mod redrives;
pub mod rerun;
pub mod shutdown;
pub mod worker;
