//! Bodies on disk.

use super::text::Samples;
use super::{Metric, MetricKind, head};
use crate::types::{SpillFacts, SpillState};

pub(super) struct Family {
    pub(super) metric: Metric,
    samples: fn(&SpillFacts) -> u64,
}

pub(super) const FAMILIES: [Family; 11] = [
    super::family!(Gauge "disque_spill_blocked" [""] "1 while no body can spill: `spill_status` is `full`, `disk-full` or `error`.",
        |facts| u64::from(!matches!(facts.state, SpillState::Off | SpillState::Ok))),
    super::family!(Gauge "disque_spill_bodies" [""] "Jobs and retained jobs whose bodies are on disk.", |facts| facts.bodies),
    super::family!(Gauge "disque_spill_live_bytes" [""] "Bytes of segments that these need.", |facts| facts.live_bytes),
    super::family!(Gauge "disque_spill_disk_bytes" [""] "Size of all segments.", |facts| facts.disk_bytes),
    super::family!(Gauge "disque_spill_max_bytes" [""] "The limit for that size.", |facts| facts.max_bytes),
    super::family!(Counter "disque_spill_written_bytes_total" [""] "Bytes written to segments.", |facts| facts.written_bytes),
    super::family!(Counter "disque_spill_reads_total" [""] "Reads of spilled bodies.", |facts| facts.reads),
    super::family!(Counter "disque_spill_cached_reads_total" [""] "Those that the page cache served without waiting.",
        |facts| facts.cached_reads),
    super::family!(Gauge "disque_spill_pending_reads" [""] "Reads that wait for the disk.", |facts| facts.pending_reads),
    super::family!(Counter "disque_spill_read_errors_total" [""] "Reads that the system refused.", |facts| facts.read_errors),
    super::family!(Counter "disque_spill_corrupt_bodies_total" [""] "Copies of jobs dropped because their bodies were corrupt.",
        |facts| facts.corrupt_bodies),
];

pub(crate) fn spill_metrics(facts: &SpillFacts) -> String {
    let mut text = String::new();
    for family in &FAMILIES {
        head(&family.metric, &mut text);
        Samples::new(family.metric.name, &mut text).int((family.samples)(facts));
    }
    text
}
