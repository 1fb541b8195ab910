//! The `summary` subcommand: prints the medians by title and server as Markdown tables, and optionally writes SVG
//! charts.
//!
//! A *title* names a workload with its options. A `Group` has the runs of one peer under one title, and `members` are
//! the groups of one title.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::chart::{Bar, Chart};
use super::fault::Fault;
use super::results::{Group, METRICS, Metric, by_title, number, read};
use super::statistics::ratio;

/// Prints a table per title, in Markdown, and writes the charts.
pub(super) fn run(files: &[PathBuf], svg: Option<&Path>, across: Option<&str>) -> Result<(), Fault> {
    let files: Vec<&Path> = files.iter().map(PathBuf::as_path).collect();
    let groups = read(&files)?;
    let mut out = io::stdout().lock();
    for (title, members) in by_title(&groups) {
        writeln!(out, "{}", table(title, &members))?;
    }
    let Some(dir) = svg else { return Ok(()) };
    fs::create_dir_all(dir)?;
    let charts = match across {
        None => by_title(&groups).into_iter().map(|(title, members)| chart(title, &members)).collect(),
        Some(name) => charts_across(name, &groups),
    };
    for chart in charts {
        fs::write(dir.join(format!("{}.svg", slug(&chart.title))), chart.svg())?;
    }
    Ok(())
}

/// Returns the metrics that any of the groups has.
fn metrics_of(members: &[&Group]) -> Vec<&'static Metric> {
    METRICS.iter().filter(|metric| members.iter().any(|group| group.median(metric).is_some())).collect()
}

fn table(title: &str, members: &[&Group]) -> String {
    let metrics = metrics_of(members);
    let heads: Vec<&str> = metrics.iter().map(|metric| metric.name).collect();
    let mut text = format!("### {title}\n\n| server | {} | runs |\n", heads.join(" | "));
    text.push_str(&format!("|{}\n", " --- |".repeat(metrics.len() + 2)));
    for group in members {
        let cells: Vec<String> = metrics.iter().map(|metric| cell(metric, group, members[0])).collect();
        text.push_str(&format!("| {} | {} | {} |\n", group.peer, cells.join(" | "), group.runs.len()));
    }
    text
}

/// Formats a median. For every server but the first, appends its ratio to the first server's median.
fn cell(metric: &Metric, group: &Group, first: &Group) -> String {
    let Some(value) = group.median(metric) else { return String::new() };
    match first.median(metric) {
        Some(own) if own > 0.0 && group.peer != first.peer => {
            format!("{} ({:.2}×)", number(value), ratio(value, own))
        }
        _ => number(value),
    }
}

/// Builds the chart of a title's most important metric, with one bar per server. That is the 99.9th
/// percentile for latencies, the CPU time to drain for a backlog, and otherwise the first metric.
fn chart(title: &str, members: &[&Group]) -> Chart {
    let metrics = metrics_of(members);
    let tail = metrics.iter().find(|metric| metric.field == "latency_p999_usec");
    let drain = metrics.iter().find(|metric| metric.field == "drain_cpu_usec_per_job");
    let Some(metric) = tail.or(drain).or(metrics.first()) else {
        return Chart { title: title.to_string(), metric: String::new(), bars: Vec::new() };
    };
    let bar = |group: &&Group| {
        let value = group.median(metric)?;
        Some(Bar { name: group.peer.clone(), value, is_first: group.peer == members[0].peer })
    };
    let bars = members.iter().filter_map(bar).collect();
    Chart { title: title.to_string(), metric: metric.name.to_string(), bars }
}

/// Builds one chart per metric, with one bar for each title of the first server.
fn charts_across(name: &str, groups: &[Group]) -> Vec<Chart> {
    let Some(first) = groups.first() else { return Vec::new() };
    let own: Vec<&Group> = groups.iter().filter(|group| group.peer == first.peer).collect();
    let chart = |metric: &'static Metric| {
        let bar = |group: &&Group| {
            Some(Bar { name: group.title.clone(), value: group.median(metric)?, is_first: true })
        };
        let bars = own.iter().filter_map(bar).collect();
        Chart { title: format!("{name}: {}", metric.name), metric: metric.name.to_string(), bars }
    };
    metrics_of(&own).into_iter().map(chart).collect()
}

/// Converts a title into a file name.
fn slug(title: &str) -> String {
    let mut slug = String::new();
    for c in title.replace('µ', "u").chars() {
        if c.is_ascii_alphanumeric() {
            slug.push(c.to_ascii_lowercase());
        } else if !slug.is_empty() && !slug.ends_with('-') {
            slug.push('-');
        }
    }
    slug.trim_end_matches('-').to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_are_plain() {
        assert_eq!(slug("cycle, window 64: µs CPU (4 KB)"), "cycle-window-64-us-cpu-4-kb");
    }
}
