//! What operators look at: INFO, SLOWLOG, LATENCY, MONITOR, CLIENT, statistics.
//!
//! This module stores statistics and formats them. It performs no I/O and reads no clock: the I/O layer updates these
//! structures as it works, and queries them when an operator asks. The cost per command ([`CommandStats::count`], the
//! counters of [`Traffic`], [`Slowlog::is_slow`]) is a few additions and comparisons. Everything else runs only on
//! request.

mod bus_traffic;
mod client_list;
mod command_stats;
mod conditions;
mod histogram;
mod info;
mod info_fields;
mod latency;
mod latency_text;
mod metrics;
mod monitor;
mod redact;
mod reserve;
mod slowlog;
mod text;
mod traffic;

// The released versions of four items in `internal`, which keep their fields and signatures. Unit tests are
// built without them, so that server code that uses one by mistake does not compile.
#[cfg(not(test))]
pub use crate::compat::admin::{InfoSource, MetricsSource, node_metrics, render};
pub use bus_traffic::{BusTraffic, Cut, Dropped};
pub use client_list::{ClientFlags, ClientLine, Kill, KillError, KillFilter};
pub use command_stats::{CommandStats, CommandUse};
pub use histogram::Histogram;
pub use info::{
    AofDetails, AofFacts, AofState, BusFacts, ClientFacts, ClusterFacts, CpuFacts, JobCounts, Loading,
    MemoryFacts, NameFacts, ServerFacts,
};
pub use info_fields::info_manual;
pub use latency::{Latency, LatencyEvent};
pub use metrics::{
    HttpFacts, Metric, MetricKind, NodeCounts, ProcessFacts, QueueMetrics, is_fit_for_label, metrics,
    metrics_table, process_metrics, queue_metrics,
};
pub(crate) use metrics::{dead_letter_queue_metrics, duration_metrics, schedule_metrics};
pub use monitor::trace_line;
pub use redact::{REDACTED, redacted};
pub use slowlog::{KeptArgs, Slowlog};
pub use traffic::Traffic;

/// Crate-internal types, which may gain fields, and the functions that use them.
pub(crate) mod internal {
    pub(crate) use super::conditions::{Condition, ConditionCode, Conditions, HealthFacts};
    pub(crate) use super::info::{InfoSource, render};
    pub(crate) use super::metrics::{MetricsSource, node_metrics};
    pub(crate) use super::reserve::ReserveStats;
}
