//! Several servers: the bus, membership, rollouts and Sentinel mode.

pub mod basics;
pub mod bus;
pub mod copied_images;
pub mod guide;
mod old_releases;
pub mod rolling_changes;
pub mod rollout_readiness;
pub mod sentinel;
pub mod slow_links;
