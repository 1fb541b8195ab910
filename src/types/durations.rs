//! Histograms of how long the jobs of a queue wait and run.

use super::Millis;

/// A histogram of durations. Each bucket is a time series per queue, so the buckets are finest where most jobs are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Durations {
    /// The count of each bucket. The last bucket holds the durations that exceed all bounds.
    counts: [u64; Durations::BOUNDS.len() + 1],
    sum_ms: u64,
}

impl Durations {
    /// The inclusive upper bounds of the buckets, in milliseconds. Users' queries name bounds, so none may be removed.
    const BOUNDS: [u64; 26] = [
        5, 10, 20, 35, 50, 75, 100, 150, 250, 400, 600, 1000, 1500, 2500, 5000, 10_000, 15_000, 30_000,
        60_000, 120_000, 300_000, 600_000, 1_200_000, 1_800_000, 3_600_000, 7_200_000,
    ];

    /// Records a sampled duration that represents `weight` deliveries.
    pub(crate) fn record(&mut self, duration: Millis, weight: u32) {
        self.counts[Durations::BOUNDS.partition_point(|bound| *bound < duration.0)] += u64::from(weight);
        self.sum_ms = self.sum_ms.saturating_add(duration.0.saturating_mul(weight.into()));
    }

    /// Returns each upper bound with the number of durations up to it. The last bound is `None`, for
    /// infinity.
    pub(crate) fn cumulative(&self) -> impl Iterator<Item = (Option<Millis>, u64)> {
        let bounds = Durations::BOUNDS.into_iter().map(|bound| Some(Millis(bound))).chain([None]);
        bounds.zip(self.counts.into_iter().scan(0, |total, count| {
            *total += count;
            Some(*total)
        }))
    }

    pub(crate) fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    pub(crate) fn sum(&self) -> Millis {
        Millis(self.sum_ms)
    }

    fn add(&mut self, other: &Durations) {
        self.counts.iter_mut().zip(other.counts).for_each(|(sum, count)| *sum += count);
        self.sum_ms = self.sum_ms.saturating_add(other.sum_ms);
    }
}

/// The histograms of one queue on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobDurations {
    /// From when a job is due to its first delivery.
    pub(crate) waiting: Durations,
    /// From a delivery to the end of its lease.
    pub(crate) running: Durations,
}

impl JobDurations {
    /// Adds the histograms of another queue to these.
    pub(crate) fn add(&mut self, other: &JobDurations) {
        self.waiting.add(&other.waiting);
        self.running.add(&other.running);
    }
}

/// The counters of one queue on one node from which the dashboard computes failure rates and mean durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// Deliveries that ended with a NACK or an expired lease.
    pub(crate) failed: u64,
    /// How many waiting times were measured, and their sum.
    pub(crate) waits: u64,
    pub(crate) wait_ms: u64,
    /// How many running times were measured, and their sum.
    pub(crate) runs: u64,
    pub(crate) run_ms: u64,
}

impl Activity {
    pub(crate) fn new(failed: u64, durations: Option<&JobDurations>) -> Activity {
        let Some(JobDurations { waiting, running }) = durations else {
            return Activity { failed, ..Activity::default() };
        };
        Activity {
            failed,
            waits: waiting.count(),
            wait_ms: waiting.sum_ms,
            runs: running.count(),
            run_ms: running.sum_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let mut durations = Durations::default();
        for (millis, weight) in [(10, 1), (11, 2), (7_200_001, 4)] {
            durations.record(Millis(millis), weight);
        }
        let counts: Vec<u64> = durations.cumulative().map(|(_, count)| count).collect();
        assert_eq!(counts, [&[0, 1][..], &[3; 24], &[7]].concat());
        assert_eq!((durations.count(), durations.sum()), (7, Millis(28_800_036)));
    }
}
