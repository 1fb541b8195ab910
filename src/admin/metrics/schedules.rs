//! The metrics of schedules that have trouble. Healthy schedules have no series.

use super::text::Samples;
use super::{Metric, MetricKind, head};
use crate::types::UnixMillis;

pub(super) const REFUSED: Metric = Metric {
    name: "disque_schedule_refused",
    kind: MetricKind::Gauge,
    labels: "schedule",
    help: "1 for each schedule whose due job this node is unable to add.",
};

pub(super) const LAST_DEAD_LETTER: Metric = Metric {
    name: "disque_schedule_last_dead_letter_timestamp_seconds",
    kind: MetricKind::Gauge,
    labels: "schedule",
    help: "When this node last dead-lettered a job of the schedule.",
};

/// Formats the schedules that are being refused, and those with dead letters.
pub(crate) fn schedule_metrics<'a>(
    refused: impl Iterator<Item = &'a str>,
    dead: impl Iterator<Item = (&'a str, UnixMillis)>,
) -> String {
    let mut text = String::new();
    head(&REFUSED, &mut text);
    let mut samples = Samples::new(REFUSED.name, &mut text);
    refused.for_each(|name| samples.labelled(&[("schedule", name)], 1));
    head(&LAST_DEAD_LETTER, &mut text);
    let mut samples = Samples::new(LAST_DEAD_LETTER.name, &mut text);
    dead.for_each(|(name, at)| samples.labelled(&[("schedule", name)], at.0 / 1000));
    text
}
