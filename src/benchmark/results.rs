//! Reads result files, which have one line of `--json` output per run, and groups the runs by title and kind of
//! server.

use std::fs;
use std::path::Path;

use serde_json::{Map, Value};

use super::fault::Fault;
use super::statistics::median;

/// A metric that summaries compare: its JSON field, its display name, and whether higher or lower is better.
pub(super) struct Metric {
    pub(super) field: &'static str,
    pub(super) name: &'static str,
    pub(super) better: Better,
}

/// Whether lower or higher values of a metric are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Better {
    Less,
    More,
}

/// All metrics that summaries show, the most important first.
pub(super) const METRICS: &[Metric] = &[
    metric("cpu_usec_per_job", "µs CPU per job", Better::Less),
    metric("latency_p50_usec", "p50 µs", Better::Less),
    metric("latency_p99_usec", "p99 µs", Better::Less),
    metric("latency_p999_usec", "p99.9 µs", Better::Less),
    metric("fill_cpu_usec_per_job", "µs CPU to add", Better::Less),
    metric("drain_cpu_usec_per_job", "µs CPU to drain", Better::Less),
    metric("add_cpu_usec_per_job", "µs CPU to add", Better::Less),
    metric("get_cpu_usec_per_job", "µs CPU to get", Better::Less),
    metric("ack_cpu_usec_per_job", "µs CPU to acknowledge", Better::Less),
    metric("rss_per_job", "bytes per job", Better::Less),
    metric("rss_per_client", "bytes per client", Better::Less),
    metric("cpu_percent", "% CPU", Better::Less),
    metric("jobs_per_second", "jobs/s", Better::More),
];

const fn metric(field: &'static str, name: &'static str, better: Better) -> Metric {
    Metric { field, name, better }
}

impl Metric {
    /// Whether the metric is meaningful for a workload. Closed-loop latencies only reflect the pipeline depth, and
    /// an open-loop rate is just the requested one.
    fn fits(&self, workload: &str) -> bool {
        match self.field {
            "latency_p50_usec" | "latency_p99_usec" | "latency_p999_usec" => workload == "latency",
            "jobs_per_second" => !matches!(workload, "latency" | "stages" | "backlog"),
            _ => true,
        }
    }
}

/// The runs of one peer under one title.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) title: String,
    pub(super) peer: String,
    workload: String,
    pub(super) runs: Vec<Map<String, Value>>,
}

impl Group {
    /// Returns the median of a metric, if any run has it and it is meaningful for the workload.
    pub(super) fn median(&self, metric: &Metric) -> Option<f64> {
        if !metric.fits(&self.workload) {
            return None;
        }
        let values: Vec<f64> = self.runs.iter().filter_map(|run| run.get(metric.field)?.as_f64()).collect();
        median(&values)
    }
}

/// Reads the runs of all files, and groups them in order of first appearance.
pub(super) fn read(files: &[&Path]) -> Result<Vec<Group>, Fault> {
    let mut groups = Vec::new();
    for file in files {
        let fault = |why: String| Fault::Results { file: file.display().to_string(), why };
        let text = fs::read_to_string(file).map_err(|error| fault(error.to_string()))?;
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            let why = |why: String| fault(format!("line {}: {why}", number + 1));
            let run: Map<String, Value> =
                serde_json::from_str(line).map_err(|error| why(error.to_string()))?;
            add(&mut groups, run).map_err(|field| why(format!("has no {field}")))?;
        }
    }
    Ok(groups)
}

/// Adds a run to its group. The error is the name of a missing field.
fn add(groups: &mut Vec<Group>, run: Map<String, Value>) -> Result<(), &'static str> {
    let text = |field: &'static str| match run.get(field) {
        Some(Value::String(text)) => Ok(text.clone()),
        _ => Err(field),
    };
    let (title, peer, workload) = (text("title")?, text("peer")?, text("workload")?);
    match groups.iter_mut().find(|group| group.title == title && group.peer == peer) {
        Some(group) => group.runs.push(run),
        None => groups.push(Group { title, peer, workload, runs: vec![run] }),
    }
    Ok(())
}

/// Returns the titles in order, each with its groups.
pub(super) fn by_title(groups: &[Group]) -> Vec<(&str, Vec<&Group>)> {
    let mut titles: Vec<(&str, Vec<&Group>)> = Vec::new();
    for group in groups {
        match titles.iter_mut().find(|(title, _)| *title == group.title) {
            Some((_, members)) => members.push(group),
            None => titles.push((&group.title, vec![group])),
        }
    }
    titles
}

/// Formats a number with about three significant digits, using the suffix k from 100,000 and M from a million.
pub(super) fn number(value: f64) -> String {
    match value.abs() {
        size if size >= 1_000_000.0 => format!("{:.2} M", value / 1e6),
        size if size >= 100_000.0 => format!("{:.0} k", value / 1e3),
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(title: &str, peer: &str, cpu: f64) -> Map<String, Value> {
        let row =
            serde_json::json!({"title": title, "peer": peer, "workload": "cycle", "cpu_usec_per_job": cpu});
        row.as_object().expect("an object").clone()
    }

    #[test]
    fn runs_are_grouped_by_title_and_peer_in_order() {
        let mut groups = Vec::new();
        for (title, peer, cpu) in [("b", "x", 1.0), ("b", "y", 5.0), ("a", "x", 2.0), ("b", "x", 3.0)] {
            add(&mut groups, run(title, peer, cpu)).expect("complete");
        }
        let titles = by_title(&groups);
        let shape: Vec<(&str, usize)> =
            titles.iter().map(|(title, members)| (*title, members.len())).collect();
        assert_eq!(shape, [("b", 2), ("a", 1)]);
        assert_eq!(titles[0].1[0].median(&METRICS[0]), Some(2.0));
        assert_eq!(add(&mut groups, Map::new()), Err("title"));
    }

    #[test]
    fn only_the_latency_workload_shows_percentiles() {
        let open = |metric: &&Metric| metric.fits("latency") && !metric.fits("cycle");
        let fields: Vec<&str> = METRICS.iter().filter(open).map(|metric| metric.field).collect();
        assert_eq!(fields, ["latency_p50_usec", "latency_p99_usec", "latency_p999_usec"]);
    }

    #[test]
    fn numbers_keep_three_digits() {
        let texts = [0.314_159, 12.345, 123.4, 123_456.0, 1_234_567.0].map(number);
        assert_eq!(texts, ["0.31", "12.3", "123", "123 k", "1.23 M"]);
    }
}
