//! Metrics in the Prometheus text format. The scrape response and the manual are generated from the same tables of
//! metric families.
//!
//! Names begin with `disque_`, except for the standard Prometheus process metrics. Units are seconds and bytes, and
//! counters end in `_total`. Every scrape includes every family, so that dashboards have no gaps. Per-queue and
//! per-command families have no samples until a queue exists or a command has run.

mod durations;
mod limits;
mod node;
mod process;
mod queue;
mod schedules;
mod text;

use std::fmt::Write as _;

use super::info::InfoSource;
use crate::types::UnixMillis;
pub(crate) use durations::duration_metrics;
pub(crate) use limits::limit_metrics;
pub use process::ProcessFacts;
pub use queue::{QueueMetrics, is_fit_for_label};
pub(crate) use schedules::schedule_metrics;
use text::Samples;

/// The Prometheus type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Goes up and down.
    Gauge,
    /// Only increases, except at CONFIG RESETSTAT and restarts.
    Counter,
    /// Counts observations in cumulative buckets.
    Histogram,
}

/// The description of a metric family, which is also one row of the manual's table.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Its name.
    pub name: &'static str,
    /// Its type.
    pub kind: MetricKind,
    /// Its labels, separated by commas.
    pub labels: &'static str,
    /// Its one-line help text.
    pub help: &'static str,
}

/// The data from which a node's metrics are rendered.
#[derive(Clone, Debug)]
pub(crate) struct MetricsSource<'a> {
    /// The data that INFO reports.
    pub(crate) info: InfoSource<'a>,
    /// Whether this node is leaving its cluster.
    pub(crate) leaving: bool,
    /// The nodes of the cluster by their state as this node sees it.
    pub(crate) nodes: NodeCounts,
    /// Statistics of the HTTP server.
    pub(crate) http: &'a HttpFacts,
    /// How often the job of a schedule was refused.
    pub(crate) refused_scheduled_jobs: u64,
    /// When the certificate in use expires.
    pub(crate) certificate_expiry: Option<UnixMillis>,
}

/// The nodes of the cluster by their state as this node sees it, itself included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeCounts {
    /// Healthy nodes.
    pub good: u64,
    /// Nodes that this node suspects to have failed.
    pub suspected: u64,
    /// Nodes that a majority regards as failed.
    pub failing: u64,
    /// Nodes whose handshake is in progress.
    pub handshakes: u64,
    /// Of those above, the ones that are leaving.
    pub leaving: u64,
}

/// Statistics of the HTTP server.
#[derive(Clone, Debug, Default)]
pub struct HttpFacts {
    /// Requests by status code, lowest first.
    pub requests: Vec<(u16, u64)>,
    /// Nanoseconds that the event loop has spent on them.
    pub loop_nanos: u64,
    /// The longest time that one request blocked the event loop, in nanoseconds.
    pub longest_nanos: u64,
}

/// All metric families, in the order of the scrape response.
pub fn metrics() -> impl Iterator<Item = Metric> {
    let node = node::FAMILIES.iter().map(|family| family.metric);
    let process = process::FAMILIES.iter().map(|family| family.metric);
    let queue = queue::FAMILIES.iter().map(|family| family.metric);
    node.chain(process).chain(queue).chain([
        DEAD_LETTER_QUEUE,
        limits::JOBS_HELD,
        limits::LEVEL,
        durations::WAITING,
        durations::RUNNING,
        schedules::REFUSED,
        schedules::LAST_DEAD_LETTER,
    ])
}

/// The metrics of the node.
pub(crate) fn node_metrics(source: &MetricsSource<'_>) -> String {
    let mut text = String::with_capacity(16 * 1024);
    for family in node::FAMILIES {
        head(&family.metric, &mut text);
        (family.samples)(source, &mut Samples::new(family.metric.name, &mut text));
    }
    text
}

/// The metrics of the process.
pub fn process_metrics(facts: &ProcessFacts) -> String {
    let mut text = String::new();
    for family in &process::FAMILIES {
        if let Some(value) = (family.value)(facts) {
            head(&family.metric, &mut text);
            Samples::new(family.metric.name, &mut text).float(value);
        }
    }
    text
}

/// Renders the metrics of each of `queues`, and of `rest`, which combines all other queues.
pub fn queue_metrics(queues: &[QueueMetrics<'_>], rest: Option<&QueueMetrics<'_>>) -> String {
    let mut text = String::with_capacity(1024 + queues.len() * 512);
    for family in &queue::FAMILIES {
        head(&family.metric, &mut text);
        let mut samples = Samples::new(family.metric.name, &mut text);
        queues.iter().for_each(|queue| (family.samples)(queue, ("queue", queue.name), &mut samples));
        rest.into_iter().for_each(|rest| (family.samples)(rest, ("rest", "yes"), &mut samples));
    }
    text
}

const DEAD_LETTER_QUEUE: Metric = Metric {
    name: "disque_dead_letter_queue",
    kind: MetricKind::Gauge,
    labels: "queue",
    help: "1 for each queue that a policy names as its dead-queue.",
};

/// Marks the dead-letter queues whose names do not identify them, so that alerts can skip them.
pub(crate) fn dead_letter_queue_metrics<'a>(queues: impl Iterator<Item = &'a str>) -> String {
    let mut text = String::new();
    head(&DEAD_LETTER_QUEUE, &mut text);
    let mut samples = Samples::new(DEAD_LETTER_QUEUE.name, &mut text);
    queues.for_each(|queue| samples.labelled(&[("queue", queue)], 1));
    text
}

/// The table of all metrics, for the manual.
#[cfg_attr(not(feature = "internals"), allow(dead_code))]
pub fn metrics_table() -> String {
    let mut text = String::from("| Metric and labels | Type | Meaning |\n| --- | --- | --- |\n");
    for Metric { name, kind, labels, help } in metrics() {
        let labels = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        writeln!(text, "| `{name}{labels}` | {} | {help} |", kind.word()).expect("a String takes everything");
    }
    text
}

/// Appends the `HELP` and `TYPE` lines that precede a family's samples.
fn head(metric: &Metric, text: &mut String) {
    let Metric { name, kind, help, .. } = metric;
    writeln!(text, "# HELP {name} {help}\n# TYPE {name} {}", kind.word()).expect("a String takes everything");
}

impl MetricKind {
    const fn word(self) -> &'static str {
        match self {
            MetricKind::Gauge => "gauge",
            MetricKind::Counter => "counter",
            MetricKind::Histogram => "histogram",
        }
    }
}

/// Builds one entry of a `FAMILIES` table from its kind, name, label names, help text, and the function that
/// writes its samples.
macro_rules! family {
    ($kind:ident $name:literal [$labels:literal] $help:literal, $samples:expr) => {
        Family {
            metric: Metric { name: $name, kind: MetricKind::$kind, labels: $labels, help: $help },
            samples: $samples,
        }
    };
}
use family;

#[cfg(test)]
mod tests;
