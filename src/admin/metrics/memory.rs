//! What uses the memory.

use super::text::Samples;
use super::{Metric, MetricKind, head};
use crate::types::MemoryParts;

pub(super) const PARTS: Metric = Metric {
    name: "disque_memory_part_bytes",
    kind: MetricKind::Gauge,
    labels: "part",
    help: "Memory counted against maxmemory, by use. The parts are the `mem_` fields of INFO.",
};

pub(super) const EVICTED_RESULTS: Metric = Metric {
    name: "disque_results_evicted_total",
    kind: MetricKind::Counter,
    labels: "",
    help: "Results evicted at maxmemory.",
};

pub(crate) fn memory_metrics(parts: &MemoryParts) -> String {
    let mut text = String::new();
    head(&PARTS, &mut text);
    let mut samples = Samples::new(PARTS.name, &mut text);
    parts.named().into_iter().for_each(|(part, bytes)| samples.labelled(&[("part", part)], bytes));
    head(&EVICTED_RESULTS, &mut text);
    Samples::new(EVICTED_RESULTS.name, &mut text).int(parts.evicted_results);
    text
}
