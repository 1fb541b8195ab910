//! Checks that a delivered job returns to its queue in time: after its lease ends or a NACK, plus its backoff.
//!
//! Each time here is an upper bound: where several renewals or backoffs are possible, the latest counts. A *holder*
//! is a node that stores a replica. At-most-once jobs (`retry` 0) never return, and jobs with a *twin*, another job
//! with the same ID, are skipped.

use super::super::SECOND;
use super::super::disruption::PROPAGATION;
use super::super::history::{Call, duration, ms};
use super::flow::PROMPTLY;
use super::{Delivery, Model, Tracked};

impl<'a> Model<'a> {
    pub(super) fn check_returns(&self) {
        for job in self.jobs.iter().filter(|job| !job.has_twin && job.retry > 0) {
            for (number, delivery) in job.deliveries.iter().enumerate() {
                let due = self.latest_return(job, number);
                let deadline = self.queueing_deadline(job, due);
                let has_returned = job
                    .samples
                    .iter()
                    .any(|sample| sample.queued != 0 && sample.at > delivery.at && sample.at <= deadline);
                // A second node may have queued the job before this delivery, and have kept it in its queue.
                let was_queued = has_returned || job.at(deadline).queued != 0;
                let was_delivered = job.deliveries.get(number + 1).is_some_and(|next| next.at <= deadline);
                if !was_queued && !was_delivered && self.must_be_queued(job, deadline) {
                    let text = format!(
                        "{} was delivered from {} at {}, was due again at {}, and is not queued",
                        job.id,
                        job.queue,
                        ms(delivery.at),
                        ms(due)
                    );
                    self.report("job-returns-late", deadline, &job.body, text);
                }
            }
        }
    }

    /// The latest time at which the job is due again after its delivery with this index.
    pub(super) fn latest_return(&self, job: &Tracked<'a>, number: usize) -> u64 {
        let delivery = &job.deliveries[number];
        let received = delivery.call.finished.min(self.history.end);
        let mut due = self.after_backoff(job, received + self.lease_by(job, delivery.call).1, None);
        // The earliest time at which the lease may have ended, and a backoff begun.
        let mut leased_until = delivery.at + self.lease_by(job, delivery.call).0;
        for call in job.effective(&["WORKING", "NACK", "DEQUEUE"]) {
            // The job had to be back before this call, so the call cannot excuse a delay.
            if call.sent > self.queueing_deadline(job, due) {
                break;
            }
            let finished = call.finished.min(self.history.end);
            let next = match call.name() {
                "NACK" => self.after_backoff(job, finished, Some(call)),
                _ => {
                    let (shortest, lease) = self.lease_by(job, call);
                    // "The new lease then lasts at least until the backoff ends."
                    let is_late = call.name() == "WORKING" && finished >= leased_until;
                    if call.sent >= delivery.at {
                        leased_until = call.sent + shortest;
                    }
                    self.after_backoff(job, (finished + lease).max(if is_late { due } else { 0 }), None)
                }
            };
            if self.ends_lease(job, delivery, call) {
                due = next;
            // Any other call may or may not affect this delivery, so it can only extend the bound.
            } else if self.settled(call) >= delivery.at {
                due = due.max(next);
            }
        }
        due
    }

    /// Whether the call is the NACK of this delivery, and all holders have learned of it.
    fn ends_lease(&self, job: &Tracked<'a>, delivery: &Delivery<'a>, call: &Call) -> bool {
        call.name() == "NACK"
            && call.after == Some(delivery.number)
            && call.has_returned_job()
            && !self.timeline.has_fault(
                self.involved(job, call.finished),
                delivery.at,
                call.finished + PROPAGATION,
            )
    }

    /// Returns when the longest possible backoff ends, after an attempt that failed at `failed_at` by a NACK or a
    /// timeout.
    fn after_backoff(&self, job: &Tracked<'a>, failed_at: u64, nack: Option<&Call>) -> u64 {
        // A node that was away plans the backoff when it is back.
        let planned_at = self.timeline.quiet_for(0, failed_at).min(self.history.end);
        if let Some(delay) = nack.and_then(|nack| nack.option("DELAY")) {
            return planned_at + duration(delay);
        }
        // Without a policy, a timeout has no backoff. That of a NACK doubles from a second, up to the retry time.
        let by_default = nack.map_or(0, |nack| {
            let nacks = self.members(job.family).flat_map(|job| job.effective(&["NACK"]));
            let earlier = nacks.filter(|other| other.sent <= nack.finished).count() as u32 - 1;
            if earlier == 0 { 0 } else { (SECOND << (earlier - 1).min(20)).min(job.retry) }
        });
        let ranges = self.backoffs(job, failed_at.saturating_sub(PROMPTLY), planned_at).into_iter();
        // Jitter adds up to 10 % to the longest delay of a range.
        planned_at
            + ranges
                .map(|range| range.map_or(by_default, |(_, longest)| longest * 11 / 10))
                .max()
                .unwrap_or(0)
    }
}
