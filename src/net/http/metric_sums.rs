//! Sums the metrics of all queues under a prefix of `http-metrics-prefixes`, so that they share one series.
//!
//! A queue's counters vanish when it is retired, and Prometheus takes any decrease of their sum for a restart. So the
//! sum of a prefix keeps what each queue had counted at the last scrape that saw it.

use std::collections::{BTreeMap, HashMap};

use crate::admin::QueueMetrics;
use crate::config::QueuePrefixes;
use crate::engine::derived_suffix;
use crate::types::JobDurations;

/// The statistics of a queue that can be summed.
pub(super) trait Summand: Copy + Default {
    fn add(&mut self, other: &Self);
    /// Returns the statistics without the gauges.
    fn counters(&self) -> Self;
    /// Counts that only grow until the queue's counters restart.
    fn progress(&self) -> [u64; 2];
}

impl Summand for QueueMetrics<'static> {
    fn add(&mut self, other: &Self) {
        // A worker that waits for the prefix is counted in each of its queues.
        let waiting = self.waiting.max(other.waiting);
        QueueMetrics::add(self, other);
        self.waiting = waiting;
    }

    fn counters(&self) -> Self {
        let QueueMetrics { jobs_in, jobs_out, jobs_came, jobs_went, ended, comings, .. } = *self;
        QueueMetrics { jobs_in, jobs_out, jobs_came, jobs_went, ended, comings, ..QueueMetrics::default() }
    }

    fn progress(&self) -> [u64; 2] {
        [self.jobs_in, self.ended.iter().map(|(_, count)| count).sum()]
    }
}

impl Summand for JobDurations {
    fn add(&mut self, other: &Self) {
        JobDurations::add(self, other);
    }

    fn counters(&self) -> Self {
        *self
    }

    fn progress(&self) -> [u64; 2] {
        [self.waiting.count(), self.running.count()]
    }
}

/// The state of the sums between two scrapes.
#[derive(Default)]
pub(super) struct Sums<T> {
    prefixes: QueuePrefixes,
    /// The summed queues at the latest scrape.
    latest: HashMap<Box<[u8]>, T>,
    /// By label, the counters of the queues that have since been retired.
    retired: BTreeMap<String, T>,
}

/// The series of a prefix.
pub(super) struct Sum<T> {
    pub(super) label: String,
    pub(super) total: T,
    /// How many queues it has now.
    pub(super) queues: u64,
}

impl<T: Summand> Sums<T> {
    /// Takes the queues that `prefixes` cover out of `queues`, and returns their sums.
    pub(super) fn extract(
        &mut self,
        queues: &mut Vec<(Box<[u8]>, T)>,
        prefixes: &QueuePrefixes,
    ) -> Vec<Sum<T>> {
        if self.prefixes != *prefixes {
            *self = Sums { prefixes: prefixes.clone(), ..Sums::default() };
        }
        let current: HashMap<_, _> =
            queues.extract_if(.., |(name, _)| prefixes.covering(name).is_some()).collect();
        for (name, before) in &self.latest {
            let has_grown =
                |now: &T| now.progress().iter().zip(before.progress()).all(|(now, then)| *now >= then);
            if !current.get(name).is_some_and(has_grown) {
                self.retired.entry(label(name, prefixes)).or_default().add(&before.counters());
            }
        }
        let mut sums: BTreeMap<String, (T, u64)> =
            self.retired.iter().map(|(label, total)| (label.clone(), (*total, 0))).collect();
        for (name, statistics) in &current {
            let (total, queues) = sums.entry(label(name, prefixes)).or_default();
            total.add(statistics);
            *queues += 1;
        }
        self.latest = current;
        sums.into_iter().map(|(label, (total, queues))| Sum { label, total, queues }).collect()
    }
}

/// Dead letters and status checks are no backlog of the task, so they have sums of their own, such as `sync/*.dead`.
fn label(queue: &[u8], prefixes: &QueuePrefixes) -> String {
    let suffix = String::from_utf8_lossy(derived_suffix(queue).unwrap_or_default());
    format!("{}{suffix}", prefixes.covering(queue).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::value::Value as _;

    #[test]
    fn counters_outlast_their_queues_and_gauges_do_not() {
        let prefixes = QueuePrefixes::parse(&[b"sync/*"]).expect("it ends with *");
        let mut sums = Sums::default();
        let mut scrape = |queues: &[(&str, u64)]| {
            let metrics = |jobs| QueueMetrics { jobs, jobs_in: jobs, ..QueueMetrics::default() };
            let mut queues =
                queues.iter().map(|(name, jobs)| (name.as_bytes().into(), metrics(*jobs))).collect();
            let total = sums.extract(&mut queues, &prefixes)[0].total;
            (total.jobs, total.jobs_in)
        };
        assert_eq!(scrape(&[("sync/a", 5), ("sync/b", 3), ("other", 100)]), (8, 8));
        assert_eq!(scrape(&[("sync/a", 6)]), (6, 9));
        assert_eq!(scrape(&[("sync/a", 1), ("sync/b", 2)]), (3, 12));
        assert_eq!(scrape(&[]), (0, 12));
    }
}
