//! Chooses the queues that get histograms of their own in `/metrics`.

use std::cmp::Reverse;

use super::metric_sums::Sum;
use crate::admin;
use crate::types::JobDurations;

/// The most queues with their own histograms. The limit is lower than for other metrics, because a queue's histograms
/// are 58 series, about twice as many as all its other metrics.
const MAX_QUEUES: usize = 100;

/// Formats the histograms of the `limit` queues with the most deliveries, the sums of prefixes, and one sum for all other queues.
pub(super) fn text(queues: &[(Box<[u8]>, JobDurations)], sums: &[Sum<JobDurations>], limit: usize) -> String {
    // `rest` sums the queues that get no histograms of their own, including those whose names cannot be labels.
    let (mut named, mut rest) = (Vec::new(), None::<JobDurations>);
    for (name, durations) in queues {
        match admin::is_fit_for_label(name) {
            Some(name) => named.push((name, durations)),
            None => rest.get_or_insert_default().add(durations),
        }
    }
    let limit = limit.min(MAX_QUEUES);
    if named.len() > limit {
        named.select_nth_unstable_by_key(limit, |(name, queue)| (Reverse(queue.waiting.count()), *name));
        named.drain(limit..).for_each(|(_, queue)| rest.get_or_insert_default().add(queue));
    }
    named.extend(sums.iter().map(|sum| (sum.label.as_str(), &sum.total)));
    named.sort_unstable_by_key(|(name, _)| *name);
    admin::duration_metrics(&named, rest.as_ref())
}
