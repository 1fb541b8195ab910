//! Typed tasks in Rust.

pub mod callbacks;
pub mod failover;
pub mod isolation;
pub mod producer;
pub mod redrives;
pub mod rerun;
pub mod shutdown;
pub mod worker;
