//! Determines when a job may become a dead letter, and when it must.
//!
//! A *dead letter* is the new job that replaces a failed one, in a dead-letter queue. A job's *family* records the
//! request that added it, with its options. `born` and `gone` are the times at which a job was first and last
//! stored, `effective` returns the calls that may have had an effect, and `SKEW` is the tolerance for clocks.
//! Quotations are from the manual in `docs/`.

use super::super::disruption::{Disruption, Kind};
use super::super::history::{Call, duration};
use super::{Model, SKEW, Tracked};

impl<'a> Model<'a> {
    /// Returns the earliest time up to `by` at which the job may have become a dead letter. Only deliveries to workers
    /// count as attempts.
    pub(super) fn dead_letter_cause(&self, job: &Tracked<'a>, by: u64) -> Option<u64> {
        let with_batch = self.may_fail_with_batch(job, by.min(job.gone())).then(|| job.born());
        with_batch.filter(|at| *at <= by).or_else(|| self.dead_letter_cause_of_its_own(job, by))
    }

    /// The same without the failure of its batch.
    pub(super) fn dead_letter_cause_of_its_own(&self, job: &Tracked<'a>, by: u64) -> Option<u64> {
        let policy = |field| self.policies.values(&job.queue, field, job.born(), by);
        // There are five causes: `rejected`, `exhausted`, `overflowed`, `expired` and `too_late`. Each is `Some` if
        // it may apply.
        let rejected = job.effective(&["NACK"]).find(|call| call.has("DEAD")).map(|call| call.sent);
        let own_limit = self.family(job).option("MAXDELIVERIES").and_then(|limit| limit.parse().ok());
        let limit = own_limit.into_iter().chain(self.delivery_limits(job, job.born(), by).lowest()).min();
        let exhausted =
            limit.and_then(|limit: usize| job.deliveries.get(limit - 1)).map(|delivery| delivery.at);
        let overflowed = self.may_overflow(&job.queue, job.born(), by, &["dead"]).then(|| job.born());
        // A job that was attempted unsuccessfully and has deliveries left is dead-lettered when it expires. The manual's
        // "An attempt fails" includes an attempt that fails because its spilled body cannot be read.
        let is_unread = |entry: &Disruption| {
            entry.kind == Kind::ReadErrors && entry.affects(job.holders(job.expires.saturating_sub(SKEW + 1)))
        };
        let is_attempted =
            !job.deliveries.is_empty() || self.timeline.during(job.expires, job.expires).any(is_unread);
        let is_cut_short = limit.is_some() && is_attempted;
        // "If it expires, before or after its wait, it becomes a dead letter."
        let has_members = self.family(job).has("AFTER") || self.may_follow(job).next().is_some();
        let expired =
            (is_cut_short || has_members || self.is_barrier(job) || policy("dead-expired").may_be(&["yes"]))
                .then(|| job.expires.saturating_sub(SKEW));
        // A job is dead-lettered early if its next attempt would fall after its TTL.
        let backoff = self.longest_backoff(job, by);
        let too_late = job.deliveries.iter().find(|delivery| {
            let renewal_ends =
                job.effective(&["WORKING", "NACK"]).map(|call| call.sent + self.lease_by(job, call).1);
            let lease_end = renewal_ends.fold(delivery.at + self.lease_by(job, delivery.call).1, u64::max);
            // If the delivering node is down when the lease ends, it plans the next attempt only after its restart.
            let outages = self
                .timeline
                .during(lease_end, lease_end)
                .filter(|entry| entry.kind.is_crash() || entry.kind == Kind::Restart);
            let own_outages = outages
                .filter(|entry| entry.affects(1 << delivery.call.node) && entry.until <= job.expires + SKEW);
            let planned_at = own_outages.map(|entry| entry.until).fold(lease_end, u64::max);
            planned_at + backoff + SKEW >= job.expires
        });
        [rejected, exhausted, overflowed, expired, too_late.map(|delivery| delivery.at)]
            .into_iter()
            .flatten()
            .filter(|at| *at <= by)
            .min()
    }

    /// Returns the longest wait between two attempts that the job may have had up to `by`, with 10 % added for
    /// jitter.
    fn longest_backoff(&self, job: &Tracked<'a>, by: u64) -> u64 {
        let by_policy = self
            .backoffs(job, job.born(), by)
            .into_iter()
            .map(|range| range.map_or(job.retry, |(_, longest)| longest * 11 / 10));
        by_policy
            .chain(job.effective(&["NACK"]).filter_map(|call| call.option("DELAY")).map(duration))
            .max()
            .unwrap_or(0)
    }

    /// Whether expiry must leave a dead letter: because of `dead-expired`, because the job is a barrier or has members, or
    /// because it expires in backoff with attempts left.
    pub(super) fn needs_dead_letter(&self, job: &Tracked<'a>) -> bool {
        let is_topic = self.policies.routes(&job.queue, &[], job.admitted(), job.born()).may_be_topic;
        let is_uncommitted = self.family(job).has("PREPARED") && job.deliveries.is_empty();
        // None is required for a dead letter, a status check (which has the attribute `prepared-job`), a job in a
        // topic, or a prepared job that may be uncommitted.
        if job.dead_from.is_some()
            || job.queue.ends_with(".dead")
            || job.attribute("prepared-job").is_some()
            || is_topic
            || is_uncommitted
        {
            return false;
        }
        let by_policy = self
            .policies
            .values(&job.queue, "dead-expired", job.expires - SKEW, job.gone())
            .must_be(&["yes"]);
        let in_backoff = self.last_nack(job).is_some_and(|nack| {
            let is_limited = self.delivery_limits(job, nack.sent, nack.sent).highest().is_some();
            is_limited && nack.sent + self.shortest_backoff(job, nack) > job.expires + SKEW
        });
        // An at-most-once job (`retry` 0) is finished by its first delivery.
        let is_unfinished = job.retry > 0 || job.deliveries.is_empty();
        let has_members = job.is_root() && self.awaited_by(job).next().is_some();
        ((by_policy || has_members || self.is_barrier(job)) && is_unfinished) || (in_backoff && job.retry > 0)
    }

    /// The accepted NACK that ended the job's last delivery.
    pub(super) fn last_nack(&self, job: &Tracked<'a>) -> Option<&'a Call> {
        let last = job.deliveries.last()?;
        job.effective(&["NACK"]).find(|call| call.after == Some(last.number) && call.has_returned_job())
    }

    /// Returns the shortest wait after `nack`: its DELAY, none with NOCOUNT, or else the first delay of the backoff
    /// less 10 % for jitter.
    pub(super) fn shortest_backoff(&self, job: &Tracked<'a>, nack: &Call) -> u64 {
        let by_policy = self
            .backoffs(job, nack.sent, nack.sent)
            .into_iter()
            .map(|range| range.map_or(0, |(first, _)| first * 9 / 10));
        nack.option("DELAY").map_or(by_policy.min().filter(|_| !nack.has("NOCOUNT")).unwrap_or(0), duration)
    }
}
