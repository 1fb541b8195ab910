//! Measures how long jobs wait and run, on nodes that serve metrics.
//!
//! A queue's first deliveries in each second are all timed. Beyond those, one in [`STRIDE`] is timed and counted for all of
//! them, so that a busy queue pays only a countdown per job.
//!
//! A job's running time lasts from its delivery until its worker no longer has it.

use super::job_table::JobTable;
use super::queue_table::QueueTable;
use super::slot_map::SlotMap;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::{JobDurations, Millis, UnixMillis};

/// Deliveries per queue and second that are all timed.
const EXACT_PER_SECOND: u32 = 100;
/// A prime, so that the sample does not always hit the same position in workers' batches.
const STRIDE: u32 = 61;

/// The leases that are being timed on this node.
#[derive(Debug, Default)]
pub(crate) struct Timing {
    pub(crate) is_on: bool,
    /// The start time of each lease, and how many deliveries the sample represents.
    leases: SlotMap<(UnixMillis, u32)>,
}

impl Timing {
    /// Drops all samples after all jobs were removed.
    pub(super) fn forget_leases(&mut self) {
        self.leases = SlotMap::default();
    }

    /// Returns when a job was delivered, if its lease is being timed.
    pub(crate) fn start_of_lease(&self, index: JobIndex) -> Option<UnixMillis> {
        self.leases.get(index).map(|(since, _)| *since)
    }

    /// Samples a delivery: records the job's waiting time, and starts timing its lease.
    #[inline(never)]
    pub(super) fn time_delivery(
        &mut self,
        jobs: &JobTable,
        queues: &mut QueueTable,
        index: JobIndex,
        now: UnixMillis,
    ) {
        let job = &jobs[index];
        let Some(timing) = queues.queue_mut(job.queue).map(|queue| queue.timing_mut()) else { return };
        let Some(weight) = timing.sample(now) else { return };
        // Only the first delivery has a waiting time. It counts from the end of the job's delay.
        if (job.nacks(), job.additional_deliveries()) == (0, 0) {
            timing.durations.waiting.record(now.since(job.ctime.millis() + jobs.first_delay(index)), weight);
        }
        self.leases.insert(index, (now, weight));
    }

    /// Records the running time of a sampled job whose lease has ended for any reason.
    #[inline]
    pub(super) fn time_end_of_lease(
        &mut self,
        queues: &mut QueueTable,
        index: JobIndex,
        name: QueueId,
        now: UnixMillis,
    ) {
        if self.is_on && self.leases.get(index).is_some() {
            self.record_running_time(queues, index, name, now);
        }
    }

    /// Recreates the queue if necessary, because it may have been removed as idle while a long job ran.
    #[cold]
    fn record_running_time(
        &mut self,
        queues: &mut QueueTable,
        index: JobIndex,
        name: QueueId,
        now: UnixMillis,
    ) {
        let Some((since, weight)) = self.leases.remove(index) else { return };
        queues.open(name, now).timing_mut().durations.running.record(now.since(since), weight);
    }
}

/// A queue's histograms, and the state of its sampling.
#[derive(Debug, Default)]
pub(crate) struct QueueTiming {
    second_ends: UnixMillis,
    /// How many more deliveries are all timed before `second_ends`.
    exact_left: u32,
    /// How many deliveries were left out since the last sample.
    skipped: u32,
    pub(crate) durations: JobDurations,
}

impl QueueTiming {
    /// Returns how many deliveries this one represents, or `None` if it is not sampled.
    #[inline]
    pub(super) fn sample(&mut self, now: UnixMillis) -> Option<u32> {
        if now >= self.second_ends {
            (self.second_ends, self.exact_left) = (now + Millis(1000), EXACT_PER_SECOND);
        }
        if self.exact_left > 0 {
            self.exact_left -= 1;
            return Some(1);
        }
        self.skipped += 1;
        (self.skipped == STRIDE).then(|| std::mem::take(&mut self.skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_weights_add_up_to_the_deliveries_at_any_rate() {
        for (per_second, most_timed) in [(1, 60), (100, 6000), (130, 6030), (10_000, 16_000)] {
            let mut timing = QueueTiming::default();
            let times = (0..60 * per_second).map(|number| UnixMillis(number * 1000 / per_second));
            let weights: Vec<u32> = times.filter_map(|now| timing.sample(now)).collect();
            let counted: u32 = weights.iter().sum();
            assert_eq!(u64::from(counted + timing.skipped), 60 * per_second);
            assert!(
                timing.skipped < STRIDE && weights.len() <= most_timed,
                "{per_second}: {}",
                weights.len()
            );
        }
    }
}
