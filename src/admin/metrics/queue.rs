//! The per-queue metric families.
//!
//! Each family has one series per listed queue, labelled `queue`, and one labelled `rest` that combines all
//! other queues.

use super::text::Samples;
use super::{Metric, MetricKind, family};
use crate::types::{Comings, Ended, Holdups, Millis};

/// The data from which a queue's metrics are rendered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueMetrics<'a> {
    /// Its name.
    pub name: &'a str,
    /// Jobs in it.
    pub jobs: u64,
    /// Jobs delivered to workers and not yet acknowledged.
    pub in_flight: u64,
    /// Jobs queued so far.
    pub jobs_in: u64,
    /// Jobs handed out so far.
    pub jobs_out: u64,
    /// Jobs that came from other nodes so far.
    pub jobs_came: u64,
    /// Jobs that went to other nodes so far.
    pub jobs_went: u64,
    /// Clients that wait for a job.
    pub waiting: u64,
    /// How long ago the first job in it was created; zero without jobs.
    pub oldest: Millis,
    /// How many queues have their input paused: 0 or 1, unless this value combines several queues.
    pub paused_in: u64,
    /// How many queues have their output paused.
    pub paused_out: u64,
    /// Its jobs that have ended, and why.
    pub ended: Ended,
    /// How many jobs were queued for the first time, and how many were requeued.
    pub comings: Comings,
    /// Counts of the jobs that groups or limits block from delivery.
    pub holdups: Holdups,
}

impl QueueMetrics<'_> {
    /// Adds the values of another queue to these.
    pub fn add(&mut self, other: &QueueMetrics<'_>) {
        self.jobs += other.jobs;
        self.in_flight += other.in_flight;
        self.jobs_in += other.jobs_in;
        self.jobs_out += other.jobs_out;
        self.jobs_came += other.jobs_came;
        self.jobs_went += other.jobs_went;
        self.waiting += other.waiting;
        self.oldest = self.oldest.max(other.oldest);
        self.paused_in += other.paused_in;
        self.paused_out += other.paused_out;
        self.ended.add(&other.ended);
        self.comings.add(&other.comings);
        self.holdups.groups += other.holdups.groups;
        self.holdups.behind_groups += other.holdups.behind_groups;
        self.holdups.over_limits += other.holdups.over_limits;
    }
}

/// The longest queue name used as a label, in bytes. Prometheus rejects a whole scrape if one label exceeds its limit.
const MAX_LABEL: usize = 200;

/// Returns the queue name as a label value if it is UTF-8, not empty and not too long. Queues with other names are
/// counted in the combined `rest` series.
pub fn is_fit_for_label(name: &[u8]) -> Option<&str> {
    std::str::from_utf8(name).ok().filter(|name| !name.is_empty() && name.len() <= MAX_LABEL)
}

/// A metric, and the function that writes its samples for one queue. The pair is the name and value of the
/// label that identifies the queue.
pub(super) struct Family {
    pub(super) metric: Metric,
    pub(super) samples: fn(&QueueMetrics<'_>, (&str, &str), &mut Samples<'_>),
}

pub(super) const FAMILIES: [Family; 15] = [
    family!(Gauge "disque_queue_jobs" ["queue,rest"]
        "Jobs waiting in the queue on this node.",
        |queue, label, out| out.labelled(&[label], queue.jobs)),
    family!(Gauge "disque_queue_jobs_in_flight" ["queue,rest"]
        "Jobs leased from this node.",
        |queue, label, out| out.labelled(&[label], queue.in_flight)),
    family!(Gauge "disque_queue_groups" ["queue,rest"]
        "Groups with waiting jobs.",
        |queue, label, out| out.labelled(&[label], queue.holdups.groups)),
    family!(Gauge "disque_queue_jobs_held" ["queue,rest,reason"]
    "Waiting jobs blocked by their group (groups), or by rate or in-flight (limits).",
    |queue, label, out| {
        out.labelled(&[label, ("reason", "groups")], queue.holdups.behind_groups);
        out.labelled(&[label, ("reason", "limits")], queue.holdups.over_limits);
    }),
    family!(Counter "disque_queue_jobs_in_total" ["queue,rest"]
        "Jobs queued, including requeues and imports from other nodes.",
        |queue, label, out| out.labelled(&[label], queue.jobs_in)),
    family!(Counter "disque_queue_jobs_out_total" ["queue,rest"]
        "Jobs delivered to workers or exported to other nodes.",
        |queue, label, out| out.labelled(&[label], queue.jobs_out)),
    family!(Counter "disque_queue_jobs_ended_total" ["queue,rest,reason"]
    "Jobs of the queue ended, by reason.",
    |queue, label, out| {
        queue.ended.iter().for_each(|(reason, count)| out.labelled(&[label, ("reason", reason.word())], count));
    }),
    family!(Counter "disque_queue_jobs_added_total" ["queue,rest"]
        "Jobs queued for the first time.",
        |queue, label, out| out.labelled(&[label], queue.comings.added)),
    family!(Counter "disque_queue_deliveries_failed_total" ["queue,rest,reason"]
    "Failed deliveries by reason: nacked or timed-out.",
    |queue, label, out| {
        out.labelled(&[label, ("reason", "nacked")], queue.comings.nacked);
        out.labelled(&[label, ("reason", "timed-out")], queue.comings.timed_out);
    }),
    family!(Counter "disque_queue_jobs_came_total" ["queue,rest"]
        "Jobs imported from other nodes.",
        |queue, label, out| out.labelled(&[label], queue.jobs_came)),
    family!(Counter "disque_queue_jobs_went_total" ["queue,rest"]
        "Jobs exported to other nodes.",
        |queue, label, out| out.labelled(&[label], queue.jobs_went)),
    family!(Gauge "disque_queue_clients_waiting" ["queue,rest"]
        "Clients blocked on the queue.",
        |queue, label, out| out.labelled(&[label], queue.waiting)),
    family!(Gauge "disque_queue_oldest_job_age_seconds" ["queue,rest"]
        "Age of the first job in the queue, or 0.",
        |queue, label, out| out.labelled(&[label], queue.oldest.0 as f64 / 1e3)),
    family!(Gauge "disque_queue_paused" ["queue,rest,direction"]
    "Whether input or output is paused; for the rest, the number of paused queues.",
    |queue, label, out| {
        out.labelled(&[label, ("direction", "in")], queue.paused_in);
        out.labelled(&[label, ("direction", "out")], queue.paused_out);
    }),
    family!(Counter "disque_queue_jobs_delivered_total" ["queue,rest"]
        "Deliveries to workers.",
        |queue, label, out| out.labelled(&[label], queue.jobs_out.saturating_sub(queue.jobs_went))),
];
