//! Checks that every confirmed job and each of its descendants ends, for a reason that requests and policies justify.
//!
//! A *family* is an added job with its descendants, such as dead letters, moved jobs and the *bound jobs* into which
//! a topic fans out. The *census* records which nodes stored each job: `born` and `gone` are the first and last such
//! times, and `u64::MAX` means never. The census misses jobs that end at once, so many rules ask whether a job may
//! have arrived unseen. `SKEW` is the tolerance for clocks, and quotations are from the manual in `docs/`.

use std::collections::BTreeMap;

use super::super::SECOND;
use super::super::disruption::{ALL_NODES, Kind, PROPAGATION};
use super::super::history::{Call, duration, from_unix_ms, ms};
use super::families::{Family, Source};
use super::origins::{Entry, Origin};
use super::{Model, SKEW, Tracked, matches, passes};

/// How long a node may look for another node to store an ASYNC job: "it keeps the job if nobody confirms within a
/// second."
const PLACING: u64 = SECOND;
/// Within this time a healthy cluster removes all replicas of a job that one node has dropped.
const DROP_TAKES: u64 = 2 * SECOND;

impl<'a> Model<'a> {
    /// Reports each job whose end has no reason, or that never ends. Returns how many jobs ended in each way.
    pub(super) fn check_ends(&self) -> BTreeMap<&'static str, u64> {
        let mut ends = BTreeMap::new();
        let is_named = |family: &Family<'_>, names: &[&'static str]| {
            names.iter().flat_map(|name| self.effective(name)).any(|call| family.id == Some(call.word(1)))
        };
        for (index, family) in self.families.iter().enumerate() {
            let is_confirmed = self.is_confirmed(index);
            // A job is delivered "until its TTL, a command or a policy ends it".
            let is_ended = || {
                let placed = self.timeline.settled(family.finished.min(self.history.end)) + PLACING;
                is_named(family, &["DELJOB", "CANCEL"])
                    || self.is_purged(family.queue, index, family.sent, placed)
            };
            // "The job has one replica, so any fault can lose it", also a crash in the step that added it.
            let is_lost_at_once = || {
                let has_no_retry = family.option("RETRY") == Some("0");
                has_no_retry && self.timeline.has_fault(1 << family.call().node, family.sent, family.finished)
            };
            if is_confirmed
                && family.jobs.is_empty()
                && !is_lost_at_once()
                // The census does not see an ASYNC job that its node is still placing elsewhere.
                && !(family.has("ASYNC") && is_ended())
                && !self.has_arrived(index, family.queue, (family.sent, family.finished), None)
            {
                let text = format!("no node ever stored the job that was added to {}", family.queue);
                self.report("job-lost", family.finished, family.body, text);
            }
            for job in self.members(index) {
                let end = self.end_of(job, job.gone()).or_else(|| self.end_by_loss(job));
                let end = end.or((!is_confirmed).then_some("never confirmed"));
                *ends.entry(end.unwrap_or("unexplained")).or_default() += 1;
                // A job without an origin has been reported as such.
                if !job.origins.is_empty() && (end.is_none() || (job.gone() == u64::MAX && job.retry > 0)) {
                    self.report_loss(job, end);
                }
            }
        }
        ends
    }

    /// Whether the producer received confirmation that this family's job exists. A batch is atomic, so one delivery
    /// confirms all its jobs.
    pub(super) fn is_confirmed(&self, index: usize) -> bool {
        let family = &self.families[index];
        let is_delivered =
            |other: &Family<'_>| other.jobs.iter().any(|job| !self.jobs[*job].deliveries.is_empty());
        match (family.id, family.source) {
            (Some(id), _) if family.has("DEDUP") || family.source == Source::Chain => {
                self.members(index).any(|job| job.id == id)
            }
            (Some(_), _) => true,
            (None, Source::Batch(_)) => self
                .families
                .iter()
                .any(|other| std::ptr::eq(other.call(), family.call()) && is_delivered(other)),
            (None, Source::Schedule) => {
                self.members(index).any(|job| job.was_queued() && !self.is_from_refused_run(job))
            }
            (None, _) => false,
        }
    }

    /// Reports a job that is gone without a reason or still stored, under the most specific rule. `end` is the
    /// reason for its end, if one was found.
    fn report_loss(&self, job: &Tracked<'a>, end: Option<&str>) {
        let (family, id, queue) = (self.family(job), &job.id, &job.queue);
        let routes = self.policies.routes(queue, &job.attributes, job.admitted(), job.born());
        let may_be_dropped = self.may_overflow(
            queue,
            job.born(),
            job.gone(),
            &["drop-oldest", "drop-newest", "drop-expiring", "dead"],
        );
        // A dead letter without a cause has been reported as such.
        let is_letter =
            |next: &Tracked<'_>| next.origins.is_empty() && next.dead_from.as_ref() == Some(queue);
        if end.is_none()
            && self
                .members(job.family)
                .any(|next| is_letter(next) && (job.born()..=job.gone()).contains(&next.born()))
        {
            return;
        }
        let (kind, text) = if let Some((call, _)) = self.late_moves(job).first().filter(|_| end.is_none()) {
            (
                "move-takes-later-job",
                format!("{id} left {queue}, although it did not exist at the MOVE at {}", ms(call.sent)),
            )
        } else if job.retry == 0 && !may_be_dropped {
            (
                "at-most-once-job-lost",
                format!("{id} in {queue} was never delivered, and no fault hit its nodes"),
            )
        } else if job.gone() == u64::MAX && end.is_some_and(|end| end != "never confirmed") {
            ("ended-job-stays", format!("{id} in {queue} is {} but still stored", end.unwrap_or_default()))
        } else if job.gone() == u64::MAX {
            ("job-stuck", format!("{id} in {queue} is not delivered to idle workers"))
        } else if family.id.is_none() && matches!(family.source, Source::Batch(_)) {
            ("batch-delivered-in-part", format!("{id} is gone, and another job of its batch was delivered"))
        } else if !routes.must.is_empty() && !job.was_queued() {
            ("fan-out-incomplete", format!("{id} in {queue} did not reach all of {:?}", routes.must))
        } else if may_be_dropped {
            let kind = if job.dead_from.is_some() { "dead-letter-dropped" } else { "job-dropped" };
            (kind, format!("{id} in {queue} is gone, and the queue's limit does not justify that"))
        } else if job.gone() + SKEW >= job.expires {
            ("expired-without-dead-letter", format!("{id} in {queue} expired at {}", ms(job.expires)))
        } else {
            ("job-lost", format!("{id} in {queue} is gone without a reason"))
        };
        self.report(kind, job.gone().min(self.history.end), &job.body, text);
    }

    /// Returns a reason why the job may have ended by time `at`, if there is one.
    pub(super) fn end_of(&self, job: &Tracked<'a>, at: u64) -> Option<&'static str> {
        let named = |names| job.effective(names).any(|call| call.sent <= at);
        // Dead letters "are never dead-lettered again", also those that a topic passes on before any node has shown them.
        let arrived = |queue: &str, from| {
            let routes = self.policies.routes(queue, &job.attributes, from, at);
            let is_settled = |queue: &&str| {
                self.has_landed(job.family, queue, (from, at), Some(job))
                    || self.drops_dead_letters(queue, from, at)
            };
            self.has_arrived(job.family, queue, (from, at), Some(job))
                || (routes.may_be_topic && routes.must.iter().all(is_settled))
        };
        let is_dead =
            |since| self.dead_queues(&job.queue, since, at).iter().any(|queue| arrived(queue, since));
        // The first reason whose guard holds is returned.
        Some(match () {
            () if named(&["ACKJOB", "FASTACK"]) => "acknowledged",
            () if named(&["CANCEL"]) || self.is_cancelled_in_bulk(job, at) => "cancelled",
            () if named(&["DELJOB"]) => "deleted",
            () if self.is_distributed(job) => "distributed",
            () if self.dead_letter_cause(job, at).is_some_and(is_dead) => "dead-lettered",
            () if self
                .moves(job, at)
                .iter()
                .any(|(call, queue)| self.has_entered(job, queue, (call.sent, at))) =>
            {
                "moved"
            }
            () if self.is_displaced_after_move(job, at) || self.has_failed_after_move(job, at) => "moved",
            () if self.has_entered_topic_again(job, at) => "moved",
            () if self.is_purged(&job.queue, job.family, self.first_created(job), at) => "purged",
            () if at != u64::MAX && at + SKEW >= job.expires && !self.needs_dead_letter(job) => "expired",
            () if self.is_failed_later_check(job, at) => "dropped for the next check",
            () if self.is_replaced(job, at) => "replaced",
            () if self.is_discarded_at_commit(job, at) => "discarded at its commit",
            () if self.is_withdrawn(job, at) => "withdrawn",
            () if at != u64::MAX && (self.is_dropped(job, at) || self.was_dropped_before_return(job, at)) => {
                "dropped"
            }
            () if job.has_twin && self.meets_twin(job) => "merged with the same successor",
            () if self.meets_distributed_twin(job, at) => "merged with the same successor",
            () => return None,
        })
    }

    /// Whether a status check would have become a dead letter, had it been the first. "Later ones are dropped."
    fn is_failed_later_check(&self, job: &Tracked<'a>, at: u64) -> bool {
        let family = self.family(job);
        // The second check follows the first after twice the time.
        let second_at = family.option("PREPARED").map(|first| family.sent + 3 * duration(first));
        job.origins.iter().any(|entry| entry.origin == Origin::StatusCheck)
            && second_at.is_some_and(|second_at| job.born() + SKEW >= second_at)
            && at != u64::MAX
            && (self.dead_letter_cause(job, at).is_some() || at + SKEW >= job.expires)
    }

    /// Returns the earliest time at which the job may have been created. "The lone node keeps delivering the jobs that it holds",
    /// so both can create the same dead letter, and the earlier one may never be seen.
    pub(super) fn first_created(&self, job: &Tracked<'a>) -> u64 {
        let is_split = |entry: &&Entry| {
            entry.origin == Origin::DeadLetter
                && entry.source.is_some_and(|source| {
                    self.timeline.has_fault(self.jobs[source].holders(job.born()), entry.from, job.born())
                })
        };
        job.origins.iter().filter(is_split).map(|entry| entry.from).fold(job.created, u64::min)
    }

    /// Whether a job of the family entered the queue in this period, or ended there before the census could see it.
    pub(super) fn has_arrived(
        &self,
        family: usize,
        queue: &str,
        (from, to): (u64, u64),
        source: Option<&Tracked<'a>>,
    ) -> bool {
        let routes = self.policies.routes(queue, &self.families[family].attributes, from, to);
        self.has_landed(family, queue, (from, to), source)
            || (routes.may_be_topic
                && routes.must.iter().all(|queue| self.has_landed(family, queue, (from, to), source))
                && !self.has_lost_unmatched(family, queue, (from, to), source))
    }

    /// Whether a job that has entered `topic` in this period has certainly matched no binding, and has left no dead letter.
    fn has_lost_unmatched(
        &self,
        family: usize,
        topic: &str,
        (from, to): (u64, u64),
        source: Option<&Tracked<'a>>,
    ) -> bool {
        let routes = |queue: &str| self.policies.routes(queue, &self.families[family].attributes, from, to);
        let is_kept_in =
            |queue: &String| self.has_landed(family, queue, (from, to), source) || routes(queue).may_be_topic;
        routes(topic).may.is_empty()
            && !self.policies.values(topic, "unmatched", from, to).may_be(&["drop"])
            && !self.has_landed(family, topic, (from, to), source)
            && !self.dead_queues(topic, from, to).iter().any(is_kept_in)
    }

    /// Like `has_arrived`, for a moved or replayed job. Such a job waits for capacity, so a full queue does not explain
    /// its absence.
    pub(super) fn has_entered(&self, source: &Tracked<'a>, queue: &str, (from, to): (u64, u64)) -> bool {
        let routes = self.policies.routes(queue, &self.family(source).attributes, from, to);
        let is_in = |queue: &str| {
            let is_next =
                |job: &Tracked<'_>| job.queue == queue && job.index != source.index && job.gone() >= from;
            self.members(source.family).any(is_next) || self.is_purged(queue, source.family, from, to)
        };
        is_in(queue) || (routes.may_be_topic && routes.must.iter().all(|queue| is_in(queue)))
    }

    /// Whether a job of the family other than `source` was seen in exactly this queue, or an overflow or a purge
    /// there explains why none was.
    fn has_landed(
        &self,
        family: usize,
        queue: &str,
        (from, to): (u64, u64),
        source: Option<&Tracked<'a>>,
    ) -> bool {
        let is_in = |queue: &str| {
            let is_other = |job: &Tracked<'_>| source.is_none_or(|source| source.index != job.index);
            self.members(family).any(|job| job.queue == queue && is_other(job) && job.gone() >= from)
        };
        // A dead letter that no binding admits stays in the topic, unless that drops it.
        let has_fanned_out = |queue: &str| {
            let routes = self.policies.routes(queue, &self.families[family].attributes, from, to);
            routes.may_be_topic && routes.must.iter().all(|queue| is_in(queue))
        };
        let overflows =
            |actions| self.may_overflow(queue, from, to, actions) && self.may_be_full(queue, from, to);
        let limits_apply = !queue.ends_with(".dead") || self.has_own_limit(queue, from, to);
        // A dead letter is not dead-lettered again, so `overflow dead` drops it.
        let is_letter = source.is_some_and(|source| source.dead_from.is_some());
        is_in(queue)
            || (is_letter && self.drops_dead_letters(queue, from, to))
            || (limits_apply && overflows(&["drop-oldest", "drop-newest", "drop-expiring"]))
            || (limits_apply
                && overflows(&["dead"])
                && self
                    .dead_queues(queue, from, to)
                    .iter()
                    .any(|queue| is_in(queue) || has_fanned_out(queue)))
            || self.is_purged(queue, family, from, to)
    }

    /// Whether the queue may drop arriving dead letters: it has `overflow dead`, and they cannot be dead-lettered
    /// again.
    fn drops_dead_letters(&self, queue: &str, from: u64, to: u64) -> bool {
        self.has_own_limit(queue, from, to) && self.may_overflow(queue, from, to, &["dead"])
    }

    /// Whether another job with the same ID existed at about the same time, so that the two may have merged.
    fn meets_twin(&self, job: &Tracked<'a>) -> bool {
        let is_twin = |other: &&Tracked<'a>| other.id == job.id && other.index != job.index;
        self.jobs.iter().filter(is_twin).any(|twin| {
            twin.born() <= job.gone()
                && job.born() <= self.timeline.settled(twin.gone().min(self.history.end))
        })
    }

    /// Whether the job may have merged with a same-ID job that fanned out. "Two sides of a partition can make one
    /// successor in different queues", and one in a topic is visible only through its bound jobs.
    fn meets_distributed_twin(&self, job: &Tracked<'a>, at: u64) -> bool {
        let is_same_letter = |entry: &Entry| {
            let is_own = |own: &Entry| {
                own.origin == Origin::DeadLetter && !own.fanned_out && own.source == entry.source
            };
            entry.origin == Origin::DeadLetter && entry.fanned_out && job.origins.iter().any(is_own)
        };
        at != u64::MAX
            && self.members(job.family).any(|bound| {
                bound.index != job.index
                    && bound.born() <= at
                    && bound.origins.iter().any(is_same_letter)
                    && self.timeline.has_fault(ALL_NODES, bound.born(), bound.born())
            })
    }

    /// Whether the job may have ended by fanning out from a topic, with every queue that must get a copy accounted
    /// for.
    pub(super) fn is_distributed(&self, job: &Tracked<'a>) -> bool {
        let routes = self.policies.routes(&job.queue, &job.attributes, job.admitted(), job.born());
        // "The job has one replica, so any fault can lose it."
        let may_be_lost = |queue: &str| {
            self.policies.values(queue, "retry", job.admitted(), job.born()).may_be(&["0"])
                && self.timeline.has_fault(job.holders(job.gone()), job.admitted(), job.gone())
        };
        let has_landed = |queue: &&str| {
            self.has_landed(job.family, queue, (job.admitted(), job.gone()), Some(job)) || may_be_lost(queue)
        };
        // A policy change "takes effect only on the side where you make it": the other side has made the same dead letter, and has fanned it out.
        let is_split = job.dead_from.is_some() && self.timeline.has_fault(ALL_NODES, job.born(), job.born());
        // "A node that has not received the binding yet" queues a new job, which may fan out afterwards.
        let is_bound_elsewhere = (is_split || routes.may_stay)
            && self.members(job.family).any(|next| {
                routes.may.contains(next.queue.as_str())
                    && (job.admitted()..=job.gone()).contains(&next.born())
            });
        routes.may_be_topic
            && (!job.was_queued() || is_bound_elsewhere)
            && job.gone() != u64::MAX
            && routes.must.iter().all(has_landed)
            && !self.has_lost_unmatched(job.family, &job.queue, (job.admitted(), job.gone()), Some(job))
    }

    /// Whether the queue may have had a limit, and one of `actions` as its `overflow` policy. `may_be_full` tells
    /// whether it may have reached the limit.
    pub(super) fn may_overflow(&self, queue: &str, from: u64, to: u64, actions: &[&str]) -> bool {
        let policy = |field| self.policies.values(queue, field, from, to);
        policy("overflow").may_be(actions)
            && (policy("max-length").may_be_on() || policy("max-bytes").may_be_on())
    }

    /// Whether a limit may have been set for the queue by its name, and not through a wildcard.
    fn has_own_limit(&self, queue: &str, from: u64, to: u64) -> bool {
        ["max-length", "max-bytes"].iter().any(|field| self.policies.own(queue, field, from, to).may_be_on())
    }

    /// Whether a queue limit may have dropped the job. A wildcard limit does not drop dead letters, and a job that a
    /// worker returns is always accepted.
    pub(super) fn is_dropped(&self, job: &Tracked<'a>, at: u64) -> bool {
        // "The new job is dropped" at its fan-out, unseen. A stalled holder creates its replica before it learns of
        // that.
        let is_late_replica = !job.was_queued()
            && job.origins.iter().any(|entry| entry.fanned_out)
            && self.timeline.has_fault(job.holders(at), job.created, job.born());
        let (queue, born) =
            (job.queue.as_str(), if is_late_replica { job.created.min(job.born()) } else { job.born() });
        let is_dead_letter = job.dead_from.is_some() || queue.ends_with(".dead");
        let actions: &[&str] = if is_dead_letter {
            &["drop-oldest", "drop-newest", "drop-expiring", "dead"]
        } else {
            &["drop-oldest", "drop-newest", "drop-expiring"]
        };
        if !self.may_overflow(queue, born, at, actions)
            || (queue.ends_with(".dead") && !self.has_own_limit(queue, born, at))
        {
            return false;
        }
        // In a healthy cluster all replicas go soon after the drop, so the queue must have been full just before.
        let since = self.timeline.last_quiet(DROP_TAKES, at).saturating_sub(DROP_TAKES).max(born);
        let is_full = self.may_be_full(queue, since, at);
        // A job that vanishes right after a NACK at a node without a replica was returned, so no limit excuses its
        // loss.
        let found_no_room = self.last_nack(job).is_some_and(|nack| {
            job.at(nack.sent).held & (1 << nack.node) == 0 && at <= nack.finished.saturating_add(SKEW)
        });
        is_full && !found_no_room
    }

    /// Whether a queue limit may have dropped the job by `at`, before a replica came back in a fault: "a holder loses power
    /// before the end is on its disk".
    fn was_dropped_before_return(&self, job: &Tracked<'a>, at: u64) -> bool {
        job.samples.array_windows().any(|[gone, back]| {
            gone.held == 0
                && gone.at <= at
                && self.timeline.has_fault(back.held, back.at, back.at)
                && self.is_dropped(job, gone.at)
        })
    }

    /// Whether the queue had enough jobs between these times to reach one of its limits.
    fn may_be_full(&self, queue: &str, from: u64, to: u64) -> bool {
        let policy = |field| self.policies.values(queue, field, from, to).lowest();
        // The census sees a job only once it has a replica, but it uses capacity from its admission on.
        let present = || {
            self.jobs.iter().filter(|other| {
                other.queue == queue
                    && other.created.min(other.born()) <= to.saturating_add(SKEW)
                    && other.gone() >= from
            })
        };
        let (jobs, bytes) = (present().count(), present().map(|other| other.body.len()).sum::<usize>());
        // Allow for the job that did not fit, which the census never sees.
        let longest = self.families.iter().map(|family| family.body.len()).max().unwrap_or(0);
        policy("max-length").is_some_and(|most| jobs >= most)
            || policy("max-bytes").is_some_and(|most| bytes + longest > most)
    }

    /// Whether `idle-delete` may have removed the queue with its jobs between these times: no worker had asked for it for its
    /// idle time.
    fn may_be_deleted_as_idle(&self, queue: &str, from: u64, to: u64) -> bool {
        if !self.policies.may_be_idle(queue, to) {
            return false;
        }
        let idle = self.policies.shortest_idle_time(queue, to).unwrap_or(0);
        let asks = |call: &&Call| {
            call.has(queue) && call.succeeded() && self.timeline.is_quiet(call.sent, call.finished + idle)
        };
        // The removal reaches the other nodes, and their jobs, within this time.
        let mut earliest = self.timeline.last_quiet(DROP_TAKES, from).saturating_sub(DROP_TAKES);
        for call in self.effective("GETJOB").filter(asks) {
            if call.sent + PROPAGATION <= earliest {
                earliest = earliest.max(call.finished + idle);
            }
        }
        earliest <= to
    }

    /// Whether QPURGE, `purged-until` or `idle-delete` may have removed, by `at`, a job of the family that entered
    /// the queue at `created`.
    pub(super) fn is_purged(&self, queue: &str, family: usize, created: u64, at: u64) -> bool {
        let by_command = self.effective("QPURGE").filter(|call| !call.has("KEYS")).any(|call| {
            let applies = matches(call.word(1), queue)
                && passes(call.option("WHERE"), &self.families[family].attributes);
            // Each node evaluates a filter only when it receives the purge.
            let latest = if call.has("WHERE") { self.settled(call) } else { call.sent + SKEW };
            applies && call.sent <= at && created <= latest
        });
        let until = self.policies.values(queue, "purged-until", 0, at);
        let by_policy =
            until.set().filter_map(|ms| ms.parse().ok()).any(|ms| created <= from_unix_ms(ms) + SKEW);
        by_command || by_policy || self.may_be_deleted_as_idle(queue, created, at)
    }

    /// Whether CANCEL KEY, CANCEL IN or the CANCEL BATCH of a callback may have ended the job by `at`.
    pub(super) fn is_cancelled_in_bulk(&self, job: &Tracked<'a>, at: u64) -> bool {
        let family = self.family(job);
        let has_batches = self.effective("CANCEL").any(|call| call.word(1) == "BATCH");
        (has_batches && self.is_cancelled_as_part(job, at))
            || self.effective("CANCEL").any(|call| {
                let by_key = call.word(1) == "KEY"
                    && call.word(2) == job.queue
                    && family.option("DEDUP") == Some(call.word(3));
                let is_in_time = call.sent <= at && job.born().min(job.created) <= self.settled(call);
                // Holders that missed the end learn of it when the acknowledgement is repeated.
                let is_prompt =
                    at <= self.settled(call) + 5 * SECOND || !self.timeline.is_quiet(call.sent, at);
                is_in_time
                    && is_prompt
                    && (by_key || self.selects(call, job) || self.cancels_as_member(call, job))
            })
    }

    /// Whether CANCEL IN or ENQUEUE IN may have found the job.
    pub(super) fn selects(&self, call: &Call, job: &Tracked<'a>) -> bool {
        if call.word(1) != "IN" {
            return false;
        }
        let by = self.settled(call);
        let was_delivered = job.deliveries.first().is_some_and(|delivery| delivery.at <= by);
        // When a read fails, "jobs of that segment are then `retrying` until a background read of their body succeeds".
        let may_be_unread = self.timeline.during(job.born(), by).any(|fault| {
            fault.kind == Kind::ReadErrors && fault.affects(job.holders(by)) && fault.overlaps(call.sent, by)
        });
        let (queue, may_be_in_state) = match call.option("STATE") {
            Some("dead") => (job.dead_from.as_deref().unwrap_or_default(), job.dead_from.is_some()),
            Some("working" | "retrying") => (job.queue.as_str(), was_delivered || may_be_unread),
            _ => (job.queue.as_str(), true),
        };
        let is_found = call.option("FIND").is_none_or(|text| {
            let has_error = |member: &Tracked<'_>| {
                member.effective(&["NACK"]).any(|nack| nack.option("REASON") == Some(text))
            };
            job.attributes.iter().any(|(name, value)| format!("{name}={value}").contains(text))
                || self.members(job.family).any(has_error)
        });
        matches(call.word(2), queue)
            && may_be_in_state
            && is_found
            && job.born() <= by
            && job.gone() >= call.sent
    }

    /// Whether another request with the same key and REPLACE may have ended the job by `at`.
    pub(super) fn is_replaced(&self, job: &Tracked<'a>, at: u64) -> bool {
        let key = self.family(job).option("DEDUP");
        self.families.iter().enumerate().any(|(index, other)| {
            let replaces = other.has("REPLACE")
                && other.option("DEDUP") == key
                && other.queue == job.queue
                // Each side of a partition may have prepared a job for one tick of a schedule.
                && (index != job.family || (other.source == Source::Schedule && other.has("PREPARED")));
            // A prepared job replaces another at its commit.
            let (sent, finished) = match other.has("PREPARED") {
                true => {
                    let rivals = || self.members(index).filter(|rival| rival.index != job.index);
                    let commits = || rivals().flat_map(|rival| rival.effective(&["ENQUEUE"]));
                    let Some(first) = commits().map(|call| call.sent).min() else { return false };
                    (first, commits().map(|call| call.finished).max().unwrap_or(first))
                }
                false => (other.sent, other.finished),
            };
            let is_in_time = other.source == Source::Schedule
                || self.timeline.settled(finished.min(self.history.end)) >= job.born();
            replaces && sent <= at && is_in_time && other.calls.iter().any(|call| call.may_have_run())
        })
    }

    /// Whether QPURGE … KEYS may have released the key of a job that was added at `added`, before `at`.
    pub(super) fn is_key_released(&self, queue: &str, added: u64, at: u64) -> bool {
        self.effective("QPURGE").any(|call| {
            call.has("KEYS")
                && matches(call.word(1), queue)
                && call.sent <= at
                && added <= self.settled(call).saturating_add(SKEW)
        })
    }

    /// Whether a prepared job may have been discarded at its commit, because another job or that job's window held its
    /// key.
    fn is_discarded_at_commit(&self, job: &Tracked<'a>, at: u64) -> bool {
        let family = self.family(job);
        // "The first to commit runs. The other is discarded", also if a REPLAY at its time could explain it as well.
        let is_keyed = family.has("PREPARED") && family.has("DEDUP") && job.may_be_added();
        // "A key has one job, and so has each run of a schedule", so of the jobs of two sides only one is committed.
        let is_committed = |other: &Tracked<'a>| other.effective(&["ENQUEUE"]).any(|call| call.sent <= at);
        let is_rival =
            |other: &Tracked<'a>| other.index != job.index && other.may_be_root() && is_committed(other);
        let has_rival = match family.source {
            Source::Schedule => {
                // The other side may have had another definition of the schedule.
                let is_redefined = |other: &Family<'_>| {
                    (other.source, other.tick, other.call().word(2))
                        == (family.source, family.tick, family.call().word(2))
                        && other.body != family.body
                        && other.sent <= at
                };
                // The job that "runs" may be acknowledged already, or may have fanned out at its commit.
                let has_won = |other: &Tracked<'a>| {
                    other.gone() > at
                        || other.was_queued()
                        || self.is_distributed(other)
                        || self.has_entered_topic_again(other, at)
                };
                self.members(job.family).any(|other| is_rival(other) && has_won(other))
                    || self.families.iter().any(is_redefined)
            }
            // THEN "is idempotent on any node for ten minutes", so a job has one successor.
            Source::Chain => self.jobs.iter().any(|twin| {
                self.family(twin).source == Source::Chain
                    && self.family(twin).call().word(1) == family.call().word(1)
                    && twin.index != job.index
                    && twin.was_queued()
                    && twin.born() <= at
            }),
            Source::Single | Source::Batch(_) => false,
        };
        if has_rival && family.has("PREPARED") && !job.was_queued() && is_committed(job) {
            return true;
        }
        // "No delivery after [an end] ... once [the partition] ends": a holder that has missed the discard can queue the job.
        let may_be_discarded =
            is_keyed && (!job.was_queued() || self.timeline.has_fault(job.holders(at), job.born(), at));
        // Whether the family `index` may have held the same key when `commit` ran.
        let had_key = |index: usize, commit: &Call| {
            let other = &self.families[index];
            let roots = || self.members(index).filter(|job| job.may_be_added());
            let from = match other.has("PREPARED") {
                true => roots().flat_map(|job| job.effective(&["ENQUEUE"])).map(|call| call.sent).min(),
                false => (!other.jobs.is_empty() || other.id.is_some()).then_some(other.sent),
            };
            let window = other.finished.saturating_add(other.option("WINDOW").map_or(0, duration));
            let until = roots().map(|job| job.gone()).fold(window, u64::max).min(self.history.end);
            (other.queue, other.option("DEDUP")) == (family.queue, family.option("DEDUP"))
                && index != job.family
                && from.is_some_and(|from| from <= self.settled(commit))
                && commit.sent <= self.timeline.settled(until)
        };
        let mut commits = job.effective(&["ENQUEUE"]).filter(|call| call.sent <= at);
        // A tick that matches no binding ends at once, and no node shows it if it has one replica.
        let is_unseen_tick = |other: &Family<'_>, commit: &Call| {
            other.source == Source::Schedule
                && (other.queue, other.option("DEDUP")) == (family.queue, family.option("DEDUP"))
                && other.has("WINDOW")
                && other.sent <= commit.sent
                && self.policies.routes(other.queue, &other.attributes, other.sent, commit.sent).may_be_topic
        };
        let is_taken = |commit: &Call| {
            self.families
                .iter()
                .enumerate()
                .any(|(index, other)| had_key(index, commit) || is_unseen_tick(other, commit))
        };
        may_be_discarded && commits.any(is_taken)
    }

    /// Whether the prepared job that a status check asks about may have been committed, cancelled, purged or expired
    /// by `at`.
    fn is_check_resolved(&self, check: &Tracked<'a>, at: u64) -> bool {
        let about = check.origins.iter().filter(|entry| entry.origin == Origin::StatusCheck);
        about.filter_map(|entry| entry.source).map(|job| &self.jobs[job]).any(|job| {
            job.expires <= at + SKEW
                || job.effective(&["ENQUEUE", "CANCEL"]).any(|call| call.sent <= at)
                || self.is_purged(&job.queue, job.family, job.created, at)
        })
    }

    /// Whether a descendant may have been withdrawn, because its source was finished after all or outlived the
    /// hand-off. A status check ends when its prepared job is committed.
    fn is_withdrawn(&self, job: &Tracked<'a>, at: u64) -> bool {
        job.origins.iter().filter(|entry| entry.origin != Origin::Replay).any(|entry| {
            let Some(source) = entry.source.map(|source| &self.jobs[source]) else { return false };
            let is_finished = source.effective(&["ACKJOB", "FASTACK", "CANCEL"]).any(|call| call.sent <= at)
                || self.effective("CANCEL").any(|call| {
                    let names_key = call.word(1) == "KEY" && call.word(2) == source.queue;
                    let is_in_time =
                        call.sent <= at && call.sent <= source.gone() && self.settled(call) >= source.born();
                    names_key && is_in_time && self.family(source).option("DEDUP") == Some(call.word(3))
                });
            let is_moved = || {
                let has_entered = |(call, queue): &(&Call, &str)| {
                    self.has_entered(source, queue, (call.sent, source.gone()))
                };
                self.moves(source, source.gone()).iter().any(has_entered)
            };
            match entry.origin {
                // "A commit, a rollback or the expiry of the job withdraws a waiting status check".
                Origin::StatusCheck => {
                    is_finished
                        || source.gone() <= self.timeline.settled(at.min(self.history.end))
                        || source.expires <= at.saturating_add(SKEW)
                        || source.effective(&["ENQUEUE"]).any(|call| call.sent <= at)
                }
                // A commit cancels the status check, and also a dead letter that is being created from it.
                _ if source.may_be_from(Origin::StatusCheck)
                    && source.gone() + SKEW >= job.created.min(job.born())
                    && self.is_check_resolved(source, at.min(source.gone())) =>
                {
                    true
                }
                // "With `dead-expired`, a holder that missed the acknowledgement can leave a needless one", or the fan-out or move.
                // The end of a moved job withdraws such a letter once the job's TTL is over, whatever has caused the letter.
                Origin::DeadLetter
                    if (source.gone() >= source.expires || (source.expires..u64::MAX).contains(&at))
                        && (self.is_distributed(source) || is_moved()) =>
                {
                    true
                }
                // "`REPLACE` replaces a job that no worker has yet", also while its successor waits for replicas.
                _ if !job.was_queued() && self.is_replaced(source, at.min(source.gone())) => true,
                _ => is_finished || (at != u64::MAX && source.gone() > self.timeline.settled(at) + SECOND),
            }
        })
    }
}
