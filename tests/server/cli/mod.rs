//! The programs `disque` and `disque-benchmark`.

pub mod benchmark;
pub mod cluster;
pub mod cluster_repairs;
pub mod commands;
pub mod hints;
pub mod live_modes;
pub mod prompt;
pub mod stuck_and_failed;
