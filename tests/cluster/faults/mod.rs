//! Slow, full and frozen nodes, and broken links.

mod broken_links;
mod bystanders;
mod crowding;
mod degraded_nodes;
mod full_clusters;
mod interruptions;
mod mild_faults;
pub mod networks;
mod reclaiming;
mod stalled_peers;
mod throttling;
