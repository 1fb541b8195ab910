//! Logs jobs that end without reaching a worker, so that no work disappears silently.
//!
//! Such jobs come in bursts, so the log is rate-limited. A line reports the jobs counted during one second, and the
//! next line of the same kind follows after a minute at the earliest.

use std::collections::BTreeMap;

use crate::types::{Millis, UnixMillis};

/// How long jobs are counted before the count is logged.
const BATCH_WINDOW: Millis = Millis(1000);
/// The minimum time between two reports of the same kind.
const MIN_LOG_INTERVAL: Millis = Millis(60_000);
/// How many queues are named at a time. The jobs of further queues are summed.
const QUEUES_NAMED: usize = 16;

/// How many jobs were lost, by the name of their queue.
type ByQueue = BTreeMap<Box<[u8]>, u64>;

/// The jobs that were lost for one reason, and that the log has not mentioned yet.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    by_queue: ByQueue,
    in_others: u64,
    log_at: Option<UnixMillis>,
    quiet_until: UnixMillis,
}

impl Losses {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.log_at
    }

    /// Counts a lost job, and returns the time at which it will be logged.
    pub(super) fn add(&mut self, queue: &[u8], now: UnixMillis) -> UnixMillis {
        if let Some(count) = self.by_queue.get_mut(queue) {
            *count += 1;
        } else if self.by_queue.len() < QUEUES_NAMED {
            self.by_queue.insert(queue.into(), 1);
        } else {
            self.in_others += 1;
        }
        *self.log_at.get_or_insert((now + BATCH_WINDOW).max(self.quiet_until))
    }

    /// Takes the counts if a report is due: the count for each named queue, and the sum for all others.
    fn take_due(&mut self, now: UnixMillis) -> Option<(ByQueue, u64)> {
        if self.log_at.is_none_or(|at| at > now) {
            return None;
        }
        (self.log_at, self.quiet_until) = (None, now + MIN_LOG_INTERVAL);
        Some((std::mem::take(&mut self.by_queue), std::mem::take(&mut self.in_others)))
    }

    /// Logs the counted jobs as expired, if a report is due.
    pub(super) fn report_expired(&mut self, now: UnixMillis) {
        let Some((by_queue, in_others)) = self.take_due(now) else { return };
        for (queue, jobs) in by_queue {
            let queue = String::from_utf8_lossy(&queue);
            tracing::warn!(%queue, jobs, "jobs expired before a worker had done them");
        }
        if in_others > 0 {
            tracing::warn!(jobs = in_others, "jobs expired in other queues, too");
        }
    }

    /// Logs that the counted jobs matched no binding, if a report is due. `are_large` says that their bodies were too large
    /// for filters.
    pub(super) fn report_unmatched(&mut self, now: UnixMillis, are_large: bool) {
        let Some((by_topic, in_others)) = self.take_due(now) else { return };
        for (topic, jobs) in by_topic {
            let topic = String::from_utf8_lossy(&topic);
            if are_large {
                tracing::warn!(%topic, jobs, "jobs matched no binding of their topic; filters find no fields in a body over 1 MiB");
            } else {
                tracing::warn!(%topic, jobs, "jobs matched no binding of their topic");
            }
        }
        if in_others > 0 {
            tracing::warn!(jobs = in_others, "jobs matched no binding in other topics, too");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_are_logged_per_queue_at_most_once_a_minute() {
        let mut losses = Losses::default();
        let start = UnixMillis(1_000_000);
        for n in 0..100 {
            losses.add(if n % 4 == 0 { b"a" } else { b"b" }, start);
        }
        assert_eq!(losses.take_due(start + Millis(999)), None);
        let logged = losses.take_due(start + BATCH_WINDOW).expect("a second is over");
        assert_eq!(logged, ([(b"a"[..].into(), 25), (b"b"[..].into(), 75)].into(), 0));
        losses.add(b"a", start + Millis(2000));
        let next = start + BATCH_WINDOW + MIN_LOG_INTERVAL;
        assert_eq!(losses.next_deadline(), Some(next));
        assert_eq!(losses.take_due(next), Some(([(b"a"[..].into(), 1)].into(), 0)));
        assert_eq!(losses.next_deadline(), None, "there is nothing to say");
    }

    #[test]
    fn a_thousand_queues_do_not_fill_the_log() {
        let mut losses = Losses::default();
        (0..1000).for_each(|n| _ = losses.add(format!("q{n}").as_bytes(), UnixMillis(0)));
        let (named, in_others) = losses.take_due(UnixMillis(5000)).expect("it is time");
        assert_eq!((named.len(), in_others), (QUEUES_NAMED, 1000 - QUEUES_NAMED as u64));
    }
}
