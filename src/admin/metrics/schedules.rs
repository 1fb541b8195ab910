//! Failures of schedules.

use super::text::Samples;
use super::{Metric, MetricKind, head};

pub(super) const REFUSED: Metric = Metric {
    name: "disque_scheduled_jobs_refused_total",
    kind: MetricKind::Counter,
    labels: "",
    help: "Attempts of this node to add a job for a schedule that were refused. `CRON GET` shows why.",
};

pub(crate) fn schedule_metrics(refused: u64) -> String {
    let mut text = String::new();
    head(&REFUSED, &mut text);
    Samples::new(REFUSED.name, &mut text).int(refused);
    text
}
