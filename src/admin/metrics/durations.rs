//! The histograms of waiting and running time per queue.

use super::text::Samples;
use super::{Metric, MetricKind, head};
use crate::types::{Durations, JobDurations, Millis};

pub(super) const WAITING: Metric = Metric {
    name: "disque_queue_wait_seconds",
    kind: MetricKind::Histogram,
    labels: "queue,rest",
    help: "Time from a job's creation, or the end of its delay, to its first delivery.",
};

pub(super) const RUNNING: Metric = Metric {
    name: "disque_queue_run_seconds",
    kind: MetricKind::Histogram,
    labels: "queue,rest",
    help: "Time from a delivery to its acknowledgement, failure or timeout.",
};

/// Renders the histograms of each of `queues`, and of `rest`, which combines all other queues.
pub(crate) fn duration_metrics(queues: &[(&str, &JobDurations)], rest: Option<&JobDurations>) -> String {
    let mut text = String::new();
    let mut family = |metric: &Metric, part: fn(&JobDurations) -> &Durations| {
        head(metric, &mut text);
        let mut samples = Samples::new(metric.name, &mut text);
        queues.iter().for_each(|(name, queue)| histogram(part(queue), "queue", name, &mut samples));
        rest.into_iter().for_each(|rest| histogram(part(rest), "rest", "yes", &mut samples));
    };
    family(&WAITING, |queue| &queue.waiting);
    family(&RUNNING, |queue| &queue.running);
    text
}

/// Writes the samples of one histogram: its cumulative buckets, sum and count.
fn histogram(durations: &Durations, label_name: &str, label_value: &str, out: &mut Samples<'_>) {
    let label = (label_name, label_value);
    let seconds = |span: Millis| span.0 as f64 / 1e3;
    for (bound, count) in durations.cumulative() {
        let bound = bound.map_or("+Inf".to_owned(), |bound| seconds(bound).to_string());
        out.part("_bucket", &[label, ("le", &bound)], count);
    }
    out.part("_sum", &[label], seconds(durations.sum()));
    out.part("_count", &[label], durations.count());
}
