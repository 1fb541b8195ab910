//! Checks the order and timing of deliveries: groups, priorities, limits, and jobs that become due.
//!
//! A job's *family* records the request that added it. A *first-hand* job is the producer's own (the *root*) or its
//! copy in a queue that is bound to a topic. `policies.values` returns every value that a field may have had in a
//! period, and a rule is checked only if it certainly applied. `SKEW` is the tolerance for clocks, and quotations
//! are from the manual in `docs/`.

use disque::aof::SyncPolicy;

use super::super::SECOND;
use super::super::disruption::{ALL_NODES, PROPAGATION};
use super::super::history::{Call, Reply, Sample, ms, rate_interval};
use super::families::Source;
use super::{Delivery, Model, SKEW, Tracked};

/// A job that falls due is queued within this time.
pub(super) const PROMPTLY: u64 = 3 * SECOND;

impl<'a> Model<'a> {
    pub(super) fn check_flow(&self) {
        for job in self.jobs.iter().filter(|job| !job.has_twin) {
            if let Some(first) = job.deliveries.first() {
                self.check_group(job, first);
            }
            for delivery in job.deliveries.iter().filter(|delivery| delivery.call.answered) {
                self.check_precedence(job, delivery);
                self.check_rate(job, delivery);
                self.check_in_flight(job, delivery);
            }
            self.check_falls_due(job);
            self.check_enqueue_in(job);
            self.check_late_commit(job);
        }
    }

    /// Checks that a job is not delivered before the earlier jobs of its group have ended.
    fn check_group(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let (family, at) = (self.family(job), delivery.at);
        if job.group.is_none() || !job.is_first_hand() || family.id.is_none() || family.has("PREPARED") {
            return;
        }
        for earlier in self
            .jobs
            .iter()
            .filter(|other| other.group == job.group && other.queue == job.queue && other.is_first_hand())
        {
            let added = self.family(earlier);
            let is_before = match (added.source, family.source) {
                (Source::Batch(first), Source::Batch(second))
                    if std::ptr::eq(added.call(), family.call()) =>
                {
                    first < second
                }
                _ => added.finished < family.sent,
            };
            let comes_later = earlier.deliveries.iter().any(|other| other.at > at) && !earlier.has_twin;
            if !is_before
                || !comes_later
                || added.id.is_none()
                || added.queue != family.queue
                || added.has("PREPARED")
            {
                continue;
            }
            let policy = |field| self.policies.values(&job.queue, field, added.sent, at);
            let is_strict = policy("group-order").must_be(&["strict"])
                && job.is_root()
                && self.history.aof == Some(SyncPolicy::Always);
            // Whether the order is guaranteed despite the faults of this run.
            let holds = if is_strict {
                self.timeline.data_losses(ALL_NODES, added.sent, at) == 0
            } else {
                // With one copy, the other nodes cannot know of a job while its node restarts.
                !self.timeline.has_fault(ALL_NODES, added.sent, at)
                    && (earlier.replicate > 1 || self.timeline.is_quiet(added.sent, at))
            };
            if holds
                && policy("group-in-flight").set().all(|limit| limit == "1")
                && self.end_of(earlier, at).is_none()
            {
                let text = format!(
                    "{} was delivered from {} before {} ({}) had ended",
                    job.id, job.queue, earlier.id, earlier.body
                );
                self.report("group-out-of-order", at, &job.body, text);
            }
        }
    }

    /// Checks that a node serves the queues of a GETJOB in the order given, and higher priorities first within a queue.
    fn check_precedence(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let (call, at) = (delivery.call, delivery.at);
        let since = call.sent.saturating_sub(SECOND);
        let queues: Vec<&String> =
            call.words.iter().skip_while(|word| !["FROM", "QUEUE"].contains(&word.as_str())).collect();
        let place = |queue: &str| queues.iter().position(|name| *name == queue);
        for other in self
            .jobs
            .iter()
            .filter(|other| other.group.is_none() && other.at(at).queued & (1 << call.node) != 0)
        {
            let policy = |field| self.policies.values(&other.queue, field, 0, at);
            let kind = if other.queue == job.queue {
                if other.priority <= job.priority || policy("aging").may_be_on() {
                    continue;
                }
                "priority-ignored"
            } else {
                // The catalog's `in-flight 100` is treated as a limit that is never reached.
                let is_limited = policy("rate").may_be_on()
                    || policy("in-flight").lowest().is_some_and(|limit| limit < 100);
                let is_first = place(&other.queue).is_some_and(|first| Some(first) < place(&job.queue));
                // "`GETJOB` can take from a later queue while the next job of an earlier one awaits its group's vote."
                let may_await_vote = self.jobs.iter().any(|next| {
                    next.group.is_some()
                        && next.queue == other.queue
                        && next.at(at).queued & (1 << call.node) != 0
                });
                if !is_first
                    || may_await_vote
                    || call.has("COUNT")
                    || is_limited
                    || policy("pause").may_be(&["out", "all"])
                {
                    continue;
                }
                "queue-order-ignored"
            };
            // The other job must have been queued at this node from a second before the request until after the
            // delivery.
            if other.between(since, at + SKEW).all(|sample| sample.queued & (1 << call.node) != 0)
                && self.timeline.is_quiet(since, at)
            {
                let text = format!(
                    "n{} delivered {} while {} ({}) waited in {}",
                    call.node, job.id, other.id, other.body, other.queue
                );
                self.report(kind, at, &job.body, text);
            }
        }
    }

    /// Checks the rate limit. In any period, workers may get what the rate allows for that period plus 0.1 seconds, and
    /// one more job.
    fn check_rate(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let at = delivery.at;
        let Some(rate) = self.policies.values(&job.queue, "rate", at, at).certain() else { return };
        let Some(interval) = rate_interval(rate) else { return };
        let deliveries =
            self.jobs.iter().filter(|other| other.queue == job.queue).flat_map(|other| &other.deliveries);
        let mut times: Vec<u64> = deliveries.map(|other| other.at).filter(|other| *other <= at).collect();
        times.sort_unstable();
        // Check each period that ends with this delivery: there were `jobs` deliveries since `from`.
        for (jobs, from) in (1..).zip(times.into_iter().rev()) {
            if self.policies.values(&job.queue, "rate", from, at).certain() != Some(rate)
                || self.timeline.has_fault(ALL_NODES, from, at)
            {
                return;
            }
            if jobs
                > (at - from + SECOND / 10 + 2 * SKEW)
                    .div_ceil(interval)
                    .min((at - from + SECOND / 2) / interval)
                    + 1
            {
                let text =
                    format!("{jobs} deliveries from {} since {}; its rate is {rate}", job.queue, ms(from));
                return self.report("rate-exceeded", at, &job.body, text);
            }
        }
    }

    /// Checks that at this delivery no more jobs of the queue are certainly leased than `in-flight` allows.
    fn check_in_flight(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let at = delivery.at;
        let limit_since = |from| self.policies.values(&job.queue, "in-flight", from, at).highest();
        let Some(limit) = limit_since(at) else { return };
        let is_leased = |other: &&Tracked<'a>| {
            other.deliveries.iter().rfind(|last| last.at <= at).is_some_and(|last| {
                let is_open = other
                    .calls
                    .iter()
                    .all(|call| call.sent > at || matches!(call.name(), "SHOW" | "WAITJOB" | "WORKING"));
                // "`in-flight` cannot count a job whose holders are all down".
                let is_down = other.at(at).held & !self.timeline.stopped(at) == 0;
                is_open
                    && !is_down
                    && at + SKEW < self.lease_end(other, last, at)
                    && other.gone() > at + PROPAGATION
                    && self.effective("ENQUEUE").all(|call| !self.selects(call, other))
                    && limit_since(last.at).is_some_and(|then| then <= limit)
                    && !self.timeline.has_fault(ALL_NODES, last.at, at)
            })
        };
        let leased = self.jobs.iter().filter(|other| other.queue == job.queue).filter(is_leased).count();
        if leased > limit {
            self.report(
                "in-flight-exceeded",
                at,
                &job.body,
                format!("workers have {leased} jobs of {}; the limit is {limit}", job.queue),
            );
        }
    }

    /// Returns the time by which a due job must be queued: soon after the cluster has healed and its queue accepts
    /// jobs.
    pub(super) fn queueing_deadline(&self, job: &Tracked<'a>, mut due: u64) -> u64 {
        loop {
            let deadline = self.timeline.quiet_for(PROMPTLY, due);
            let may_be_paused = || {
                self.policies
                    .values(&job.queue, "pause", deadline - PROMPTLY, deadline)
                    .may_be(&["in", "all"])
            };
            if deadline >= self.history.end || !may_be_paused() {
                return deadline;
            }
            due = deadline - PROMPTLY + SECOND;
        }
    }

    /// Whether nothing has ended or replaced the job by its deadline.
    pub(super) fn must_be_queued(&self, job: &Tracked<'a>, deadline: u64) -> bool {
        // A power loss can bring back a job that had ended, and had no replica at the deadline.
        let Sample { at, held, .. } = job.at(deadline);
        let had_ended = held == 0 && self.end_of(job, at).is_some();
        deadline < self.history.end
            && job.gone() > deadline + SECOND
            && !had_ended
            && self.end_of(job, deadline).is_none()
    }

    /// Checks that the job is queued between `since` and its deadline, unless a command postpones it.
    fn expect_queued(&self, kind: &'static str, job: &Tracked<'a>, since: u64, due: u64) {
        let deadline = self.queueing_deadline(job, due);
        let was_queued = job.between(since, deadline).any(|sample| sample.queued != 0)
            || job.deliveries.iter().any(|delivery| (since..=deadline).contains(&delivery.at));
        let is_postponed = job
            .effective(&["WORKING", "DEQUEUE", "NACK"])
            .any(|call| call.sent > since && call.sent <= deadline);
        // "The job has one replica, so any fault can lose it."
        let may_be_lost = job.retry == 0 && !self.timeline.is_quiet(job.admitted(), deadline);
        if !was_queued && !is_postponed && !may_be_lost && self.must_be_queued(job, deadline) {
            self.report(
                kind,
                deadline,
                &job.body,
                format!("{} was due in {} at {}, and is not queued", job.id, job.queue, ms(due)),
            );
        }
    }

    /// Checks that a producer's job is queued once it is due, committed if it was prepared, and its members have ended.
    fn check_falls_due(&self, job: &Tracked<'a>) {
        let family = self.family(job);
        if !job.is_root()
            || family.id.is_none()
            || self.policies.routes(&job.queue, &[], family.sent, job.born()).may_be_topic
        {
            return;
        }
        // "If the commit is lost, the status check asks again."
        let is_kept =
            |call: &&Call| call.succeeded() && self.timeline.is_quiet(job.admitted(), self.settled(call));
        let commit = job.effective(&["ENQUEUE"]).find(is_kept).map(|call| call.finished);
        let committed = if family.has("PREPARED") { commit } else { Some(0) };
        if let Some(ready) = committed.zip(self.members_gone(job)).map(|(first, second)| first.max(second)) {
            self.expect_queued(
                "due-job-not-queued",
                job,
                job.born(),
                family.due_from(family.finished).max(ready),
            );
        }
    }

    /// Checks that the first commit of a job is refused if the job was cancelled before it. The opposite mistake, the
    /// refusal of a job that runs, is reported as a delivery without a commit.
    fn check_late_commit(&self, job: &Tracked<'a>) {
        let family = self.family(job);
        // With a key, the job may have been discarded for another one.
        let is_plain = job.is_root() && family.id.is_some() && family.has("PREPARED") && !family.has("DEDUP");
        let Some(commit) = job.effective(&["ENQUEUE"]).next().filter(|_| is_plain) else { return };
        let is_cancelled = job.effective(&["CANCEL"]).any(|call| {
            call.reply() == Some(&Reply::Int(1))
                && call.word(1) == job.id
                && self.settled(call) <= commit.sent
        });
        if is_cancelled
            && commit.word(1) == job.id
            && commit.succeeded()
            && job.effective(&["ACKJOB", "FASTACK"]).next().is_none()
            && self.timeline.is_quiet(family.sent, commit.finished)
        {
            let text = format!("n{} accepted the commit of {}, which was cancelled", commit.node, job.id);
            self.report("late-commit-accepted", commit.sent, &job.body, text);
        }
    }

    /// Checks that a job in the backoff of a NACK is queued when ENQUEUE IN selects it.
    fn check_enqueue_in(&self, job: &Tracked<'a>) {
        let is_delayed = |call: &&Call| call.has_returned_job() && call.has("DELAY");
        for nack in job.effective(&["NACK"]).filter(is_delayed).filter(|_| job.retry > 0) {
            for call in self
                .effective("ENQUEUE")
                .filter(|call| call.option("STATE") == Some("retrying") && call.succeeded())
            {
                let is_found = call
                    .option("FIND")
                    .is_none_or(|text| text.contains('=') || nack.option("REASON") == Some(text));
                let is_paused = self
                    .policies
                    .values(&job.queue, "pause", call.sent, call.finished)
                    .may_be(&["in", "all"]);
                // A dead letter is in the state `dead`, whatever its workers have done.
                if is_found
                    && !is_paused
                    && job.dead_from.is_none()
                    && call.sent > nack.sent + PROPAGATION
                    && self.selects(call, job)
                    && self.timeline.is_quiet(job.admitted(), call.finished + PROMPTLY)
                {
                    self.expect_queued("enqueue-in-misses-job", job, nack.sent, call.finished);
                }
            }
        }
    }
}
