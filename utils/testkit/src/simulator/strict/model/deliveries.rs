//! Checks that a job is delivered only after its due time and commit, within its TTL, outside leases and backoff, and
//! not after it has ended.
//!
//! A job's *family* records the request that added it, and includes the jobs derived from it. A *holder* is a node
//! that stores a replica. A *status check* is the job that the server adds to ask about an uncommitted prepared job;
//! it has the attribute `prepared-job`. A command has *settled* once all nodes must know of it. `SKEW` is the
//! tolerance for clocks, and quotations are from the manual in `docs/`.

use disque::aof::SyncPolicy;

use super::super::SECOND;
use super::super::disruption::{ALL_NODES, Disruption, Kind, PROPAGATION};
use super::super::history::{Call, Reply, ms};
use super::super::scenario::{Nodes, nodes_in};
use super::families::Source;
use super::origins::Origin;
use super::{Delivery, Model, SKEW, Tracked, matches, names, passes};

/// The longest latency of a healthy link.
const LONGEST_LATENCY: u64 = 30 * super::super::MS;

impl<'a> Model<'a> {
    pub(super) fn check_deliveries(&self) {
        for job in self.jobs.iter().filter(|job| !job.has_twin) {
            let received: Vec<&Delivery<'a>> =
                job.deliveries.iter().filter(|delivery| delivery.call.answered).collect();
            for delivery in &received {
                self.check_eligible(job, delivery);
                self.check_queue(job, delivery);
            }
            if self.may_be_made_twice(job) {
                continue;
            }
            for delivery in &received {
                self.check_not_ended(job, delivery);
                self.check_worker_replies(job, delivery);
                self.check_successes(job, delivery);
            }
            for pair in received.windows(2) {
                self.check_redelivery(job, pair[0], pair[1]);
            }
            self.check_attempts(job, &received);
        }
    }

    /// Whether nodes that could not reach each other may each have created this job, for one key or tick and with the
    /// same ID.
    fn may_be_made_twice(&self, job: &Tracked<'a>) -> bool {
        let family = self.family(job);
        let is_repeated_chain = family.source == Source::Chain && family.calls.len() > 1;
        (family.source == Source::Schedule || is_repeated_chain)
            && self.timeline.has_fault(ALL_NODES, family.sent, family.finished.min(job.born()) + PROPAGATION)
    }

    /// Reports that a delivery breaks the rule `kind`.
    fn blame(&self, kind: &'static str, job: &Tracked<'a>, delivery: &Delivery<'a>, text: &str) {
        let text = format!("n{} delivered {} from {} {text}", delivery.call.node, job.id, job.queue);
        self.report(kind, delivery.at, &job.body, text);
    }

    /// The nodes whose faults can affect the job: those that have held it, or were sent a command about it.
    pub(super) fn involved(&self, job: &Tracked<'a>, until: u64) -> Nodes {
        job.calls
            .iter()
            .filter(|call| call.sent <= until)
            .fold(job.holders(until), |nodes, call| nodes | 1 << call.node)
    }

    /// Whether ENQUEUE may have cut a delay, lease or backoff short. For a prepared job, ENQUEUE with its ID only commits.
    pub(super) fn is_enqueued(&self, job: &Tracked<'a>, from: u64, to: u64) -> bool {
        let is_prepared = self.family(job).has("PREPARED") && job.queue == self.family(job).queue;
        let is_in_time = |call: &Call| call.sent <= to && self.settled(call) >= from;
        (!is_prepared && job.effective(&["ENQUEUE"]).any(is_in_time))
            || self.effective("ENQUEUE").any(|call| is_in_time(call) && self.selects(call, job))
    }

    /// Checks that the job was unexpired, committed and due when it was delivered, and that its producer was not
    /// refused.
    fn check_eligible(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let (family, at) = (self.family(job), delivery.at);
        // "A replica expires later than its source by the latency of the link". Also, holders create dead letters at
        // different times, and the sides of a partition create status checks at different times.
        let in_transit = u64::from(job.holders(at).count_ones()) * LONGEST_LATENCY;
        // A node that has had a slow link since it started has never measured a lower latency.
        let mut slow = self
            .timeline
            .during(job.born(), job.born())
            .filter(|fault| matches!(fault.kind, Kind::Latency | Kind::Slow));
        let was_always_slow = slow.any(|slow| {
            let starts = |entry: &Disruption| {
                entry.kind.is_routine() && entry.kind != Kind::Rewrite || entry.kind.is_crash()
            };
            slow.affects(job.holders(at)) && self.timeline.during(slow.from, job.born()).any(starts)
        });
        let is_split_check = job.attribute("prepared-job").is_some()
            && self.timeline.has_fault(job.holders(at), job.born(), at);
        // "The lone node keeps delivering the jobs that it holds", and a crash can undo a fan-out. A queue's `ttl` counts from each one.
        let may_repeat = |fault: &Disruption| {
            (matches!(fault.kind, Kind::Partition | Kind::OneWay) || fault.kind.is_crash())
                && fault.affects(job.holders(at))
        };
        let is_split_fan_out = job.origins.iter().any(|entry| entry.fanned_out)
            && self.timeline.during(job.born(), job.born() + SKEW).any(may_repeat);
        let expires = if job.dead_from.is_some() || is_split_check || is_split_fan_out || was_always_slow {
            job.expires_last
        } else {
            job.expires_last.min(job.expires + in_transit)
        };
        if at > expires + SKEW {
            self.blame(
                "delivered-after-expiry",
                job,
                delivery,
                &format!("after its expiry at {}", ms(job.expires)),
            );
        }
        let members = || self.members(job.family);
        let is_committed =
            |by| members().any(|member| member.effective(&["ENQUEUE"]).any(|call| call.sent <= by));
        if job.attribute("prepared-job").is_none() && family.has("PREPARED") && !is_committed(at) {
            self.blame("delivered-without-commit", job, delivery, "before ENQUEUE");
        }
        // The DELAY of a prepared job only postpones its first status check.
        let has_due_time = family.has("AT") || !family.has("PREPARED");
        if job.is_first_hand()
            && has_due_time
            && at + SKEW < family.due()
            && !members().any(|member| self.is_enqueued(member, 0, at))
        {
            self.blame(
                "delivered-before-due",
                job,
                delivery,
                &format!("before its due time {}", ms(family.due())),
            );
        }
        // For a status check, `about` is the prepared job that it asks about.
        let about = job.attribute("prepared-job").and_then(|id| members().find(|member| member.id == id));
        let commit = about.and_then(|about| {
            about.effective(&["ENQUEUE"]).find(|call| call.reply() == Some(&Reply::Int(1)))
        });
        if let Some(commit) = commit.filter(|_| job.is_status_check())
            && at > commit.finished + PROPAGATION
            && self.timeline.is_quiet(commit.sent, at)
        {
            self.blame(
                "status-check-after-commit",
                job,
                delivery,
                &format!("after the commit at {}", ms(commit.sent)),
            );
        }
        let was_refused =
            family.calls.iter().all(|call| call.error().is_some_and(|error| error.starts_with("NOREPL")));
        let may_survive = family.has("DEDUP")
            || family.source == Source::Chain
            || !self.timeline.is_quiet(family.sent, family.finished);
        if was_refused && !may_survive {
            self.blame("refused-job-delivered", job, delivery, "although its producer got NOREPL");
        }
    }

    /// Checks that the job came from a queue that the worker asked for, that was not paused, and that was no topic.
    fn check_queue(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let (call, at, queue) = (delivery.call, delivery.at, job.queue.as_str());
        if self.policies.at(call.node).values(queue, "pause", at, at).must_be(&["out", "all"]) {
            self.blame("delivered-while-paused", job, delivery, "while the queue was paused");
        }
        let is_named = call.option("PATTERN").map_or(call.has(queue), |pattern| names(pattern, queue));
        if !is_named {
            self.blame("delivered-from-wrong-queue", job, delivery, &format!("for {}", call.words.join(" ")));
        }
        let may_be_bound = job.origins.is_empty() || job.origins.iter().any(|entry| entry.fanned_out);
        // topics.md: a dead letter without room "is queued in the topic itself after ten minutes, or in its last eleven seconds".
        let has_waited = self.may_wait_for_capacity(job)
            && at + SKEW >= (job.born() + 600 * SECOND).min(job.expires.saturating_sub(11 * SECOND));
        // "A dead letter that matches no binding stays in the topic."
        let is_unmatched = job.dead_from.is_some()
            && self.policies.may_keep_unmatched(queue, &job.attributes, job.admitted(), job.born());
        if !may_be_bound
            && !has_waited
            && !is_unmatched
            && !self.policies.routes(queue, &job.attributes, job.admitted(), job.born()).may_stay
        {
            self.blame(
                "job-stays-in-topic",
                job,
                delivery,
                "although that was a topic when the job entered it",
            );
        }
    }

    /// Checks that the job is not delivered once all nodes must know of its acknowledgement, cancellation or purge.
    fn check_not_ended(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let at = delivery.at;
        let involved = self.involved(job, at);
        for call in job.effective(&["ACKJOB", "FASTACK", "CANCEL"]).filter(|call| call.succeeded()) {
            let settled = self.timeline.settled_among(involved, call.finished);
            let has_fault =
                self.timeline.has_fault(involved, call.sent, (call.finished + PROPAGATION).min(at));
            // From this time on, no node may deliver the job.
            let binds_from = if has_fault { settled } else { call.finished + PROPAGATION };
            // FASTACK is sent only once, and guarantees nothing for a node that does not receive it.
            let may_be_unheard = call.name() == "FASTACK"
                && !self.timeline.is_quiet(job.admitted(), call.finished + PROPAGATION);
            // A power loss brings back a job whose end was not synced.
            let synced = if self.history.aof == Some(SyncPolicy::No) { at } else { settled + 3 * SECOND };
            // It also revives an at-most-once job that was transferred to another node, without the new owner's
            // knowledge.
            let since =
                if job.retry == 0 && job.holders(at).count_ones() > 1 { job.born() } else { call.sent };
            let is_revived = self.history.aof.is_some() && self.lost_power(involved, since, synced)
                || self.is_made_again(job, at);
            if at > binds_from && !may_be_unheard && !is_revived && !self.may_be_forgotten(job, call, settled)
            {
                self.blame(
                    "delivered-after-end",
                    job,
                    delivery,
                    &format!("after {} at {}", call.name(), ms(call.sent)),
                );
            }
        }
        for call in self
            .effective("QPURGE")
            .filter(|call| call.succeeded() && !call.has("KEYS") && matches(call.word(1), &job.queue))
        {
            let is_hit = job.born() + SKEW < call.sent && passes(call.option("WHERE"), &job.attributes);
            let settled = self.settled(call);
            if is_hit && at > settled && !self.timeline.may_forget(1 << call.node, call.sent, settled) {
                self.blame(
                    "delivered-after-purge",
                    job,
                    delivery,
                    &format!("after QPURGE at {}", ms(call.sent)),
                );
            }
        }
    }

    /// Whether the end of a job may have been lost. An end is final "unless every node that knew of it lost it". Those
    /// are the node that ran the command, and the holders that it could reach.
    fn may_be_forgotten(&self, job: &Tracked<'a>, end: &Call, settled: u64) -> bool {
        let has_heard = |node: &usize| {
            let link = 1 << node | 1 << end.node;
            self.timeline.during(end.sent, end.finished + PROPAGATION).all(|entry| !entry.affects(link))
        };
        let mut informed = nodes_in(job.at(end.sent).held).filter(has_heard).chain([end.node]);
        informed.all(|node| self.timeline.may_forget(1 << node, end.sent, settled))
    }

    /// Whether a dead letter may have been created again after it ended and was forgotten. "A power loss revives a
    /// holder's unsynced AOF", and with it the source job.
    fn is_made_again(&self, job: &Tracked<'a>, at: u64) -> bool {
        let mut sources = job.origins.iter().filter_map(|entry| Some(&self.jobs[entry.source?]));
        job.between(job.born(), at).any(|sample| sample.held == 0)
            && sources.any(|source| {
                self.lost_power(source.holders(at), job.born(), at)
                    && source.between(job.born(), at).any(|sample| sample.held == 0)
                    && source.gone() > job.born() + 60 * SECOND
            })
    }

    /// Whether one of these nodes lost power without `appendfsync always`.
    fn lost_power(&self, nodes: Nodes, from: u64, to: u64) -> bool {
        self.timeline
            .during(from, to)
            .any(|fault| fault.kind == Kind::PowerLoss && fault.loses_data && fault.affects(nodes))
    }

    /// Returns when a delivery's lease ends, given the renewals up to `by`.
    pub(super) fn lease_end(&self, job: &Tracked<'a>, delivery: &Delivery<'a>, by: u64) -> u64 {
        let mut end = delivery.at + self.lease_by(job, delivery.call).0;
        for call in
            job.effective(&["WORKING"]).filter(|call| self.settled(call) >= delivery.at && call.sent <= by)
        {
            let renewed = call.sent + self.lease_by(job, call).0;
            let is_own =
                call.after == Some(delivery.number) && call.succeeded() && call.sent + PROPAGATION < end;
            // Only this worker's timely renewal certainly replaces the lease. Any other may shorten it.
            end = if is_own { renewed } else { end.min(renewed) };
        }
        end
    }

    /// Whether a NACK may have ended the lease.
    fn is_given_back(&self, job: &Tracked<'a>, delivery: &Delivery<'a>, by: u64) -> bool {
        job.effective(&["NACK"]).any(|call| call.sent <= by && self.settled(call) >= delivery.at)
    }

    /// Whether the lease must have survived a fault. "A job that its worker has had for two seconds keeps its lease"
    /// when one node is lost, unless a command was lost with it.
    fn is_lease_known(&self, job: &Tracked<'a>, delivery: &Delivery<'a>, by: u64) -> bool {
        let [fault] = self.timeline.during(job.born(), by).collect::<Vec<_>>()[..] else { return false };
        (fault.kind.is_crash() && fault.kind != Kind::Blackout || fault.kind == Kind::Stall)
            && fault.from > delivery.at + 2 * SECOND
            && job.at(fault.from).held & !fault.nodes != 0
            && job.effective(&["WORKING", "NACK"]).all(|call| call.finished + PROPAGATION < fault.from)
    }

    /// Checks that `second` waits for the lease of `first`, or for the backoff after its NACK, and that an
    /// at-most-once job is not delivered again at all.
    fn check_redelivery(&self, job: &Tracked<'a>, first: &Delivery<'a>, second: &Delivery<'a>) {
        let involved = self.involved(job, second.at);
        let before = format!("n{} delivered it at {}", first.call.node, ms(first.at));
        if job.retry == 0 {
            // At-most-once delivery "holds, except for a power loss without `appendfsync always`", which can erase the record of a
            // delivery or a transfer.
            let has_moved = job.holders(first.at).count_ones() > 1;
            if !self.lost_power(involved, if has_moved { job.born() } else { first.at }, second.at) {
                self.blame("at-most-once-job-repeated", job, second, &format!("again; {before}"));
            }
            return;
        }
        // DELJOB erases what a node knows of the lease. So does a FASTACK, which "is sent once", if a holder is
        // unreachable.
        let is_unheard =
            |call: &Call| call.sent <= second.at && !self.timeline.is_quiet(call.sent, call.sent);
        let is_deleted =
            job.effective(&["DELJOB"]).next().is_some() || job.effective(&["FASTACK"]).any(is_unheard);
        if is_deleted
            || self.is_made_again(job, second.at)
            || self.timeline.has_fault(involved, first.at, second.at)
                && !self.is_lease_known(job, first, second.at)
            || self.is_enqueued(job, first.at, second.at)
        {
            return;
        }
        let lease_end = self.lease_end(job, first, second.at);
        if !self.is_given_back(job, first, second.at) {
            if second.at + SKEW < lease_end {
                let kind = if self.timeline.is_quiet(first.at, second.at) {
                    "lease-cut-short"
                } else {
                    "lease-cut-short-by-operation"
                };
                self.blame(
                    kind,
                    job,
                    second,
                    &format!("again; {before}, with a lease until {}", ms(lease_end)),
                );
            }
            return;
        }
        let nacks: Vec<&Call> = job
            .effective(&["NACK"])
            .filter(|call| call.sent <= second.at && self.settled(call) >= first.at)
            .collect();
        let is_renewed = job
            .effective(&["WORKING"])
            .any(|call| call.sent <= second.at && call.after != Some(first.number));
        // The backoff is certain only if the first worker's NACK was the only one, and arrived within the lease.
        if let [nack] = nacks[..]
            && nack.after == Some(first.number)
            && nack.has_returned_job()
            && nack.sent + PROPAGATION < lease_end
            && !nack.has("DEAD")
            && !is_renewed
            && second.at + SKEW < nack.sent + self.shortest_backoff(job, nack)
        {
            self.blame(
                "backoff-cut-short",
                job,
                second,
                &format!("during the backoff after the NACK at {}", ms(nack.sent)),
            );
        }
    }

    /// Checks that a token fences off earlier workers, and that the worker that holds the lease is not refused.
    fn check_worker_replies(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let own = job.calls.iter().filter(|call| call.after == Some(delivery.number) && call.answered);
        for call in own.filter(|call| {
            !self.timeline.has_fault(self.involved(job, call.finished), delivery.at, call.finished)
        }) {
            let (at, line) = (call.sent, call.words.join(" "));
            let later = job.deliveries.iter().find(|other| other.at > delivery.at && other.at <= at);
            // After the job has ended, only a new successor distinguishes a THEN from a repetition of it.
            let adds_nothing = call.has("THEN")
                && job.gone() < at
                && self.families.iter().all(|next| !std::ptr::eq(next.call(), *call) || next.jobs.is_empty());
            let had_effect = call.succeeded()
                && !adds_nothing
                && call.reply() != Some(&Reply::Int(0))
                && (call.name() != "NACK" || call.has_returned_job())
                && delivery.token.is_some();
            if let Some(later) =
                later.filter(|later| later.at + PROPAGATION < at && had_effect && call.has("TOKEN"))
                && !job.accepts_any_token(call)
            {
                let text = format!(
                    "n{} accepted {line}, although another worker got the job at {}",
                    call.node,
                    ms(later.at)
                );
                self.report("stale-token-accepted", at, &job.body, text);
            }
            // The rest checks refusals. They are wrong only if this worker alone holds a lease that is still
            // running.
            let overlaps = job.deliveries.iter().any(|other| {
                other.number != delivery.number && other.at <= at && other.at + 2 * PROPAGATION > delivery.at
            });
            let is_held =
                !overlaps && at + PROPAGATION < self.lease_end(job, delivery, at - 1) && job.retry > 0;
            let is_untouched = || {
                let others = job
                    .effective(&["ACKJOB", "FASTACK", "CANCEL", "DELJOB", "NACK"])
                    .any(|other| other.sent <= call.finished && !std::ptr::eq(other, *call));
                // A job is delivered "until its TTL, a command or a policy ends it", also by a command that overtakes
                // this call. A stopped node still shows it.
                !others
                    && job.expires > at + SKEW
                    // "`ENQUEUE` ends a lease on purpose", also while this call is on its way to the owner.
                    && !self.is_enqueued(job, delivery.at, call.finished)
                    && job.gone() > at + PROPAGATION
                    && self.moves(job, at).is_empty()
            };
            let error = call.error().unwrap_or_default();
            let is_turned_away =
                error.starts_with("STALE") && !call.may_have_run() || error.starts_with("NOJOB");
            // Without a token, only a holder can know the job.
            let is_answerable = call.has("TOKEN")
                || job.between(at, call.finished).all(|sample| sample.held & 1 << call.node != 0);
            if is_turned_away && is_held && is_answerable && is_untouched() {
                self.report(
                    "worker-turned-away",
                    at,
                    &job.body,
                    format!("n{} answered {line} with {error}", call.node),
                );
            }
            if error.starts_with("TOOLATE") && job.is_root() && !self.may_be_too_late(job, call) {
                self.report(
                    "renewal-refused",
                    at,
                    &job.body,
                    format!("n{} answered {line} with {error}", call.node),
                );
            }
        }
    }

    /// Checks that a success outside groups is never stale, whatever has happened to the job or to the nodes.
    fn check_successes(&self, job: &Tracked<'a>, delivery: &Delivery<'a>) {
        let own = job.calls.iter().filter(|call| call.after == Some(delivery.number) && call.answered);
        for call in own.filter(|call| job.accepts_any_token(call) && !job.has_twin) {
            if let Some(error) = call.error().filter(|error| error.starts_with("STALE")) {
                let text = format!("n{} answered {} with {error}", call.node, call.words.join(" "));
                self.report("late-success-refused", call.sent, &job.body, text);
            }
        }
    }

    /// Plain WORKING is refused after half of the TTL, counted from the due time. WORKING … FOR renews until the TTL ends.
    fn may_be_too_late(&self, job: &Tracked<'a>, call: &Call) -> bool {
        let family = self.family(job);
        let start =
            if family.has("TTL") && !family.has("AT") { family.sent } else { family.due().min(job.expires) };
        let limit = if call.has("FOR") { job.expires } else { start + (job.expires - start) / 2 };
        call.sent + SECOND >= limit
            || self.policies.values(&job.queue, "working-limit", call.sent, call.sent).may_be_on()
    }

    /// Checks that a job is delivered at most `max-deliveries` times, unless it is in a dead-letter queue.
    fn check_attempts(&self, job: &Tracked<'a>, received: &[&Delivery<'a>]) {
        let Some(last) = received.last() else { return };
        let own_limit = self.family(job).option("MAXDELIVERIES");
        let limit = match own_limit {
            Some(limit) => limit.parse().ok().filter(|_| job.is_first_hand()),
            None => self.delivery_limits(job, job.born(), last.at).highest(),
        };
        let is_dead_letter = job.queue.ends_with(".dead") || job.may_be_from(Origin::DeadLetter);
        // An operator's command can cause further deliveries.
        let is_asked_for =
            job.effective(&["ENQUEUE", "DELJOB"]).next().is_some() || self.is_enqueued(job, 0, last.at);
        let uncounted = job.effective(&["NACK"]).filter(|call| call.has("NOCOUNT")).count();
        if limit.is_some_and(|limit| received.len() > limit + uncounted)
            && !is_dead_letter
            && !is_asked_for
            && !self.timeline.has_fault(self.involved(job, last.at), job.born(), last.at)
        {
            self.blame(
                "too-many-deliveries",
                job,
                last,
                &format!("{} times; the limit is {limit:?}", received.len()),
            );
        }
    }
}

impl Tracked<'_> {
    /// "An `ACKJOB` without `THEN` ends a job without a group, however late it comes."
    fn accepts_any_token(&self, call: &Call) -> bool {
        call.name() == "ACKJOB" && !call.has("THEN") && self.group.is_none()
    }

    fn is_status_check(&self) -> bool {
        self.origins.iter().all(|entry| entry.origin == Origin::StatusCheck && !entry.fanned_out)
    }
}
