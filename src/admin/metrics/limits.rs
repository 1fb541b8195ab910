//! The metrics of the limits that hold jobs back.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Metric, MetricKind, Samples, head};
use crate::types::HeldBy;

pub(super) const JOBS_HELD: Metric = Metric {
    name: "disque_limit_jobs_held",
    kind: MetricKind::Gauge,
    labels: "limit,field",
    help: "Waiting jobs that this rate, cost-rate or in-flight of a queue, task or shared limit holds back.",
};

pub(super) const LEVEL: Metric = Metric {
    name: "disque_limit_level",
    kind: MetricKind::Gauge,
    labels: "limit,field",
    help: "What is left of that limit: 0, or its negative debt.",
};

/// Formats the `most` limits that hold back the most jobs. Each of `queues` is a budget's name, its limit and the held jobs.
pub(crate) fn limit_metrics<'a>(queues: impl Iterator<Item = (&'a str, HeldBy, u64)>, most: usize) -> String {
    let mut limits: BTreeMap<_, (u64, i64)> = BTreeMap::new();
    for (name, limit, held) in queues {
        let (jobs, level) = limits.entry((name, limit.meter.word())).or_default();
        (*jobs, *level) = (*jobs + held, limit.level().min(*level));
    }
    let mut limits = Vec::from_iter(limits);
    limits.sort_by_key(|(_, (jobs, _))| Reverse(*jobs));
    limits.truncate(most);
    let mut text = String::new();
    for metric in [JOBS_HELD, LEVEL] {
        head(&metric, &mut text);
        let mut samples = Samples::new(metric.name, &mut text);
        for ((name, field), (jobs, level)) in &limits {
            let value = if metric.name == LEVEL.name { *level as f64 } else { *jobs as f64 };
            samples.labelled(&[("limit", name), ("field", field)], value);
        }
    }
    text
}
