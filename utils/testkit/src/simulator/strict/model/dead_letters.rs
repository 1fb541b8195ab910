//! Determines when a job may become a dead letter, and when it must.

use super::super::disruption::{Disruption, Kind};
use super::super::history::{Call, Reply, duration};
use super::{Model, SKEW, Tracked};

impl<'a> Model<'a> {
    /// Returns the earliest time up to `by` at which the job may have become a dead letter. Only deliveries to workers
    /// count as attempts.
    pub(super) fn dead_letter_cause(&self, job: &Tracked<'a>, by: u64) -> Option<u64> {
        let policy = |field| self.policies.values(&job.queue, field, job.born(), by);
        let rejected = job.effective(&["NACK"]).find(|call| call.has("DEAD")).map(|call| call.sent);
        let own_limit = self.family(job).option("MAXDELIVERIES").and_then(|limit| limit.parse().ok());
        let limit = own_limit.into_iter().chain(policy("max-deliveries").lowest()).min();
        let exhausted =
            limit.and_then(|limit: usize| job.deliveries.get(limit - 1)).map(|delivery| delivery.at);
        let overflowed = self.may_overflow(&job.queue, job.born(), by, &["dead"]).then(|| job.born());
        // A job that was attempted unsuccessfully and has deliveries left is dead-lettered when it expires. "If its TTL
        // would end before its next attempt" includes an attempt that fails because its spilled body cannot be read.
        let is_unread = |entry: &Disruption| {
            entry.kind == Kind::ReadErrors && entry.affects(job.holders(job.expires.saturating_sub(SKEW + 1)))
        };
        let is_attempted =
            !job.deliveries.is_empty() || self.timeline.during(job.expires, job.expires).any(is_unread);
        let is_cut_short = limit.is_some() && is_attempted;
        let expired = (is_cut_short || self.is_barrier(job) || policy("dead-expired").may_be(&["yes"]))
            .then(|| job.expires.saturating_sub(SKEW));
        // Its next attempt would fall after its TTL.
        let pause = self.longest_backoff(job, by);
        let too_late = job.deliveries.iter().find(|delivery| {
            let renewed = job
                .effective(&["WORKING", "NACK"])
                .map(|call| call.sent + call.option("FOR").map_or(job.retry, duration));
            let ends = renewed.fold(delivery.at + job.lease(delivery), u64::max);
            // "If its TTL would end before its next attempt", which a node that is down plans when it is back.
            let down = self
                .timeline
                .during(ends, ends)
                .filter(|entry| entry.kind.is_crash() || entry.kind == Kind::Restart);
            let planned = down
                .filter(|entry| entry.affects(1 << delivery.call.node) && entry.until <= job.expires + SKEW);
            planned.map(|entry| entry.until).fold(ends, u64::max) + pause + SKEW >= job.expires
        });
        [rejected, exhausted, overflowed, expired, too_late.map(|delivery| delivery.at)]
            .into_iter()
            .flatten()
            .filter(|at| *at <= by)
            .min()
    }

    /// Returns the backoff ranges that may apply, each as its first and longest delay. `None` is the default.
    pub(super) fn backoffs(&self, job: &Tracked<'a>, from: u64, to: u64) -> Vec<Option<(u64, u64)>> {
        let range =
            |text: &str| text.split_once("..").map(|(first, longest)| (duration(first), duration(longest)));
        let mut values = self.policies.values(&job.queue, "backoff", from, to).0;
        if let Some(own) = self.family(job).option("BACKOFF") {
            values.retain(|_| !job.is_first_hand());
            values.push(Some(own));
        }
        values.into_iter().map(|value| value.and_then(range)).collect()
    }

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

    /// Whether expiry must leave a dead letter: by `dead-expired`, or because a job with attempts left expires in backoff.
    pub(super) fn needs_dead_letter(&self, job: &Tracked<'a>) -> bool {
        let is_topic = self.policies.routes(&job.queue, &[], job.admitted(), job.born()).may_be_topic;
        let is_uncommitted = self.family(job).has("PREPARED") && job.deliveries.is_empty();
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
            let is_limited =
                self.policies.values(&job.queue, "max-deliveries", nack.sent, nack.sent).highest().is_some();
            is_limited && nack.sent + self.shortest_backoff(job, nack) > job.expires + SKEW
        });
        ((by_policy || self.is_barrier(job)) && (job.retry > 0 || job.deliveries.is_empty()))
            || (in_backoff && job.retry > 0)
    }

    /// The accepted NACK that ended the job's last delivery.
    pub(super) fn last_nack(&self, job: &Tracked<'a>) -> Option<&'a Call> {
        let last = job.deliveries.last()?;
        job.effective(&["NACK"])
            .find(|call| call.after == Some(last.number) && call.reply() == Some(&Reply::Int(1)))
    }

    pub(super) fn shortest_backoff(&self, job: &Tracked<'a>, nack: &Call) -> u64 {
        let by_policy = self
            .backoffs(job, nack.sent, nack.sent)
            .into_iter()
            .map(|range| range.map_or(0, |(first, _)| first * 9 / 10));
        nack.option("DELAY").map_or(by_policy.min().filter(|_| !nack.has("NOCOUNT")).unwrap_or(0), duration)
    }
}
