//! Histograms of how long the jobs of a queue wait and run.

use super::Millis;

/// A histogram with few buckets, since each is a time series per queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Durations {
    /// The count of each bucket. The last bucket holds the durations that exceed all bounds.
    counts: [u64; Durations::BOUNDS.len() + 1],
    sum_ms: u64,
}

impl Durations {
    /// The inclusive upper bounds of the buckets, in milliseconds.
    const BOUNDS: [u64; 10] = [10, 50, 250, 1000, 5000, 15_000, 60_000, 300_000, 1_800_000, 7_200_000];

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
        assert_eq!(counts, [1, 3, 3, 3, 3, 3, 3, 3, 3, 3, 7]);
        assert_eq!((durations.count(), durations.sum()), (7, Millis(28_800_036)));
    }
}
