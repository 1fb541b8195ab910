//! What operators look at: INFO, SLOWLOG, LATENCY, MONITOR, CLIENT, statistics.
//!
//! Keeps numbers and makes text of them. Performs no I/O and reads no clock: the shell counts into these
//! structures while it works and asks them when an operator does. What every command pays for
//! ([`CommandStats::count`], the counters of [`Traffic`], [`Slowlog::is_slow`]) is a few additions and
//! comparisons; everything else runs only when somebody looks.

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

/// The core's own types, which may grow, and the functions that name them.
pub(crate) mod internal {
    pub(crate) use super::conditions::{Condition, ConditionCode, Conditions, HealthFacts};
    pub(crate) use super::info::{InfoSource, render};
    pub(crate) use super::metrics::{MetricsSource, node_metrics};
    pub(crate) use super::reserve::ReserveFacts;
}
