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
#[cfg(feature = "internals")]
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

pub use bus_traffic::{BusTraffic, Cut, Dropped};
pub use client_list::{ClientFlags, ClientLine, Kill, KillError, KillFilter};
pub use command_stats::{CommandStats, CommandUse};
pub(crate) use conditions::{Condition, ConditionCode, Conditions, HealthFacts};
pub use histogram::Histogram;
pub use info::{
    AofDetails, AofFacts, AofState, BusFacts, ClientFacts, ClusterFacts, CpuFacts, JobCounts, Loading,
    MemoryFacts, NameFacts, ServerFacts,
};
pub(crate) use info::{InfoSource, render};
#[cfg(feature = "internals")]
pub use info_fields::info_manual;
pub use latency::{Latency, LatencyEvent};
pub use metrics::{
    HttpFacts, Metric, MetricKind, NodeCounts, ProcessFacts, QueueMetrics, is_fit_for_label, metrics,
    metrics_table, process_metrics, queue_metrics,
};
pub(crate) use metrics::{
    MetricsSource, dead_letter_queue_metrics, duration_metrics, limit_metrics, node_metrics, schedule_metrics,
};
pub use monitor::trace_line;
pub use redact::{REDACTED, redacted};
pub(crate) use reserve::ReserveStats;
pub use slowlog::{KeptArgs, Slowlog};
pub use traffic::Traffic;
