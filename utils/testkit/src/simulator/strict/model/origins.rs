//! Determines how each job entered its queue: from a producer, or from another job of its family. Checks that each
//! stored job has such an origin, and the properties that follow from it.
//!
//! A *family* is an added job with its descendants. `find_origins` runs before all checks: it lists the entries that
//! each family may have made into queues, and gives each job those that fit. A job *fans out* when its queue is a
//! topic, which copies it to the bound queues. A job is *unseen* if it ended before any node showed it. `SKEW` is
//! the tolerance for clocks, and quotations are from the manual in `docs/`.

use super::super::SECOND;
use super::super::disruption::{ALL_NODES, Kind};
use super::super::history::{Call, duration, ms};
use super::families::Source;
use super::{Model, SKEW, Tracked, passes};

/// What put a job into a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Producer,
    DeadLetter,
    Move,
    /// A dead letter goes back to its queue.
    Redrive,
    Replay,
    /// The server asks about a prepared job that is still uncommitted, with a job in the queue `….check`.
    StatusCheck,
}

/// One way in which a job may have entered a queue between two times.
#[derive(Clone, Debug)]
pub struct Entry {
    pub origin: Origin,
    /// Whether it arrived through a binding of the queue that it was sent to.
    pub fanned_out: bool,
    pub queue: String,
    pub from: u64,
    pub to: u64,
    /// The job that it derives from.
    pub source: Option<usize>,
}

impl Tracked<'_> {
    pub(super) fn may_be_from(&self, origin: Origin) -> bool {
        self.origins.iter().any(|entry| entry.origin == origin)
    }

    /// Whether it is the job that the producer added, or its copy in a bound queue.
    pub(super) fn is_first_hand(&self) -> bool {
        !self.origins.is_empty() && self.origins.iter().all(|entry| entry.origin == Origin::Producer)
    }

    /// Whether it is the job that the producer added, and not a copy in a bound queue.
    pub(super) fn is_root(&self) -> bool {
        self.is_first_hand() && self.origins.iter().all(|entry| !entry.fanned_out)
    }

    /// Like `is_root`, but also true if a topic is bound to itself and the job may be either.
    pub(super) fn may_be_root(&self) -> bool {
        self.is_first_hand() && self.origins.iter().any(|entry| !entry.fanned_out)
    }

    /// Like `may_be_root`, but also true if another origin, such as a replay, fits too.
    pub(super) fn may_be_added(&self) -> bool {
        self.origins.iter().any(|entry| entry.origin == Origin::Producer && !entry.fanned_out)
    }

    /// The earliest time at which it may have been admitted.
    pub(super) fn admitted(&self) -> u64 {
        let from = self.origins.iter().map(|entry| entry.from).min().unwrap_or(0);
        from.min(self.born())
    }
}

impl<'a> Model<'a> {
    pub(super) fn find_origins(&mut self) {
        for family in 0..self.families.len() {
            let entries = self.entries(family);
            for index in self.families[family].jobs.clone() {
                let job = &self.jobs[index];
                let fits = |entry: &&Entry| {
                    let is_bound = || {
                        self.effective("QBIND")
                            .any(|call| call.word(2) == job.queue && call.sent <= job.born())
                    };
                    entry.queue == job.queue
                        && entry.source != Some(index)
                        && entry.from <= job.born() + SKEW
                        && (!entry.fanned_out || is_bound())
                };
                let mut origins: Vec<Entry> = entries.iter().filter(fits).cloned().collect();
                // The reply names the producer's own job.
                if let Some(id) =
                    self.families[family].id.filter(|id| self.members(family).any(|job| job.id == *id))
                {
                    let is_own = |entry: &Entry| entry.origin == Origin::Producer && !entry.fanned_out;
                    let is_repeated = self.families[family].calls.len() > 1;
                    // That job can only be the producer's, and no other job can, unless the request was repeated.
                    origins.retain(|entry| is_own(entry) == (job.id == id) || (is_repeated && is_own(entry)));
                }
                self.jobs[index].origins = origins;
            }
        }
    }

    /// Lists every way in which a job of the family with this index may have entered a queue.
    fn entries(&self, index: usize) -> Vec<Entry> {
        let family = &self.families[index];
        let mut entries = Vec::new();
        let mut push = |origin, queue: &str, (from, to), source| {
            entries.push(Entry { origin, fanned_out: false, queue: queue.to_owned(), from, to, source });
        };
        if family.calls.iter().any(|call| call.may_have_run()) {
            // A keyed job may still be added after its producer's request has timed out.
            let to = if family.id.is_some() { family.finished } else { u64::MAX };
            push(Origin::Producer, family.queue, (family.sent, to), None);
        }
        for job in self.members(index) {
            let (source, gone) = (Some(job.index), job.gone());
            if let Some(since) = self.dead_letter_cause(job, gone) {
                for queue in self.dead_queues(&job.queue, since, gone) {
                    push(Origin::DeadLetter, &queue, (since, gone.saturating_add(SKEW)), source);
                }
            }
            for (call, queue) in self.moves(job, gone).into_iter().chain(self.late_moves(job)) {
                let origin =
                    if job.dead_from.as_deref() == Some(queue) { Origin::Redrive } else { Origin::Move };
                push(origin, queue, (call.sent.max(job.born()), gone), source);
            }
            if self.has_entered_topic_again(job, gone) {
                push(Origin::Move, &job.queue, (job.born(), gone), source);
            }
            for call in self.replays(index, &job.queue, job.created) {
                push(
                    Origin::Replay,
                    call.option("INTO").unwrap_or(call.word(1)),
                    (call.sent, u64::MAX),
                    source,
                );
            }
            if let Some(first) = family.option("PREPARED").map(duration).filter(|_| job.queue == family.queue)
            {
                let from = family.sent + first;
                push(
                    Origin::StatusCheck,
                    &format!("{}.check", job.queue),
                    (from, gone.saturating_add(SKEW)),
                    source,
                );
            }
        }
        // "If neither arrives within the 30 seconds, the server adds a status check", also for a job that ends before any node
        // has shown it, and whose producer therefore got no ID.
        let is_unseen = family.id.is_none() && self.members(index).all(|job| job.queue != family.queue);
        if let Some(first) = family.option("PREPARED").map(duration).filter(|_| is_unseen) {
            let during = (family.sent + first, family.finished.saturating_add(SKEW));
            push(Origin::StatusCheck, &format!("{}.check", family.queue), during, None);
        }
        self.add_fan_out(index, &mut entries, 0);
        // A job can be distributed, dropped or dead-lettered before any node has shown it.
        let count = entries.len();
        self.add_unseen(index, &mut entries, 0);
        // The same holds for a job that a replay creates from such a job.
        self.add_unseen(index, &mut entries, count);
        self.add_unmatched(index, &mut entries);
        self.add_fan_out(index, &mut entries, count);
        entries
    }

    /// Adds the replays of unseen jobs that the entries from index `first` on may have created. The first round
    /// (`first` is 0) also adds their dead letters.
    fn add_unseen(&self, index: usize, entries: &mut Vec<Entry>, first: usize) {
        for Entry { origin, queue, from, to, .. } in entries.clone().into_iter().skip(first) {
            let may_be_unseen = self.policies.routes(&queue, &[], from, to).may_be_topic
                || self.may_overflow(
                    &queue,
                    from,
                    to,
                    &["drop-oldest", "drop-newest", "drop-expiring", "dead"],
                );
            for call in self.replays(index, &queue, from).into_iter().filter(|_| may_be_unseen) {
                let queue = call.option("INTO").unwrap_or(call.word(1)).to_owned();
                entries.push(Entry {
                    origin: Origin::Replay,
                    fanned_out: false,
                    queue,
                    from: call.sent,
                    to: u64::MAX,
                    source: None,
                });
            }
            let may_fail = self.may_fail_unseen(index, origin, to);
            if first == 0 && (may_fail || self.may_overflow(&queue, from, to, &["dead"])) {
                for queue in self.dead_queues(&queue, from, to) {
                    entries.push(Entry {
                        origin: Origin::DeadLetter,
                        fanned_out: false,
                        queue,
                        from,
                        to,
                        source: None,
                    });
                }
            }
        }
    }

    /// "A job that matches no binding becomes a dead letter of the topic." Adds that for each entry into a topic.
    fn add_unmatched(&self, family: usize, entries: &mut Vec<Entry>) {
        for entry in entries
            .clone()
            .into_iter()
            .filter(|entry| !entry.fanned_out && entry.origin != Origin::DeadLetter)
        {
            let parents = self.members(family).filter(|job| job.queue == entry.queue && !job.was_queued());
            let to = parents.map(|job| job.gone()).fold(entry.to, u64::max);
            if self.policies.may_keep_unmatched(
                &entry.queue,
                &self.families[family].attributes,
                entry.from,
                to,
            ) {
                entries.extend(
                    self.dead_queues(&entry.queue, entry.from, to).into_iter().map(|queue| Entry {
                        origin: Origin::DeadLetter,
                        queue,
                        to,
                        ..entry.clone()
                    }),
                );
            }
        }
    }

    /// For each entry from index `first` on, adds an entry for each bound queue that it may have reached.
    fn add_fan_out(&self, family: usize, entries: &mut Vec<Entry>, first: usize) {
        for index in first..entries.len() {
            let entry = entries[index].clone();
            let policies = match entry.origin {
                Origin::Producer => self.policies_at_admission(&self.families[family]),
                _ => self.policies.clone(),
            };
            let routes =
                policies.routes(&entry.queue, &self.families[family].attributes, entry.from, entry.to);
            // A delayed job fans out when it is due.
            let parents = self.members(family).filter(|job| job.queue == entry.queue && !job.was_queued());
            let to = parents.map(|job| job.gone()).fold(entry.to, u64::max);
            entries.extend(routes.may.iter().map(|queue| Entry {
                fanned_out: true,
                to,
                queue: (*queue).to_owned(),
                ..entry.clone()
            }));
        }
    }

    /// Returns the queues that may have been the dead-letter queue of `queue` in this period.
    pub(super) fn dead_queues(&self, queue: &str, from: u64, to: u64) -> Vec<String> {
        let names = self.policies.values(queue, "dead-queue", from, to).0;
        let mut queues: Vec<String> =
            names.iter().map(|name| name.map_or(format!("{queue}.dead"), str::to_owned)).collect();
        queues.dedup();
        queues
    }

    /// Whether a dead letter may be waiting for a quota. topics.md: dead letters fan out "once memory, disk and quotas
    /// have room".
    pub(super) fn may_wait_for_capacity(&self, job: &Tracked<'a>) -> bool {
        let has_quota = |field| self.policies.values(&job.queue, field, 0, job.born()).may_be_on();
        job.dead_from.is_some() && ["tenant-max-jobs", "tenant-max-bytes"].into_iter().any(has_quota)
    }

    /// Whether the job may have been handed off to its own queue, so that its successor fans out. This happens when its
    /// node accepted it without knowing of a binding.
    pub(super) fn has_entered_topic_again(&self, job: &Tracked<'a>, by: u64) -> bool {
        // "`QPURGE`, `QBIND` and `AT` are as exact as the nodes' clocks agree."
        let family = self.family(job);
        // A binding that the producer's node knew to be removed was not missed.
        let policies = if family.id == Some(&job.id) {
            self.policies_at_admission(family)
        } else {
            self.policies.clone()
        };
        let routes = policies.routes(&job.queue, &job.attributes, family.sent, job.born() + SKEW);
        let is_successor = |next: &Tracked<'_>| {
            let is_later = next.index > job.index && next.born() <= by.min(job.gone()).saturating_add(SECOND);
            // The successor fans out in the step that creates it, so its own node never shows it.
            let at = next.born();
            // Some node exchanged the job for `next` at that moment. A node that does so as it imports the job never
            // shows it, and the other holders follow a message later.
            let holders_of_next = next.at(at).held | next.at(at + SKEW).held;
            let has_left = job.at(at - 1).held & !job.at(at + SKEW).held & holders_of_next != 0;
            let is_bound = routes.may.contains(next.queue.as_str())
                && (has_left || job.replicate == 1 && (at..=at + SKEW).contains(&job.gone()));
            is_later && (is_bound || (next.queue == job.queue && next.id != job.id && !next.was_queued()))
        };
        let may_wait = self.may_wait_for_capacity(job);
        let is_next_letter =
            |next: &Tracked<'_>| next.index > job.index && next.queue == job.queue && !job.was_queued();
        // Jobs fan out "even at a node that has not received the binding yet", such as one that is cut off while it joins.
        let (node, sent) = (self.family(job).call().node, self.family(job).sent);
        let is_cut_off =
            self.timeline.during(sent, sent).any(|entry| entry.kind == Kind::Join && entry.node == node)
                && self.timeline.has_fault(ALL_NODES, sent, job.born());
        // `drop-oldest` and its like can drop the job of a bound queue before any node has shown it.
        let is_dropped = job.gone() <= by
            && !routes.may.is_empty()
            && routes.may.iter().all(|queue| {
                self.may_overflow(
                    queue,
                    job.gone(),
                    job.gone(),
                    &["drop-oldest", "drop-newest", "drop-expiring"],
                )
            });
        // A successor that matches no binding ends before any node has shown it.
        let is_discarded = job.gone() <= by && routes.may.is_empty();
        routes.may_be_topic
            && ((routes.may_stay || may_wait || is_cut_off) && self.members(job.family).any(is_successor)
                || routes.may_stay && (is_dropped || is_discarded) && job.gone() != u64::MAX
                || may_wait && self.members(job.family).any(is_next_letter))
    }

    /// The commands that may have moved the job by then, and where to. MOVE takes only the jobs that existed at its start.
    pub(super) fn moves(&self, job: &Tracked<'a>, by: u64) -> Vec<(&'a Call, &'a str)> {
        let existed = |call: &Call| job.created.min(job.born()) <= call.sent + SKEW;
        let redrives = self
            .effective("ENQUEUE")
            .filter(|call| call.option("STATE") == Some("dead") && self.selects(call, job));
        let redrives = redrives.filter_map(|call| Some((call, job.job.dead_from.as_deref()?)));
        self.moves_of_queue(job)
            .filter(|(call, _)| existed(call))
            .chain(redrives)
            .filter(|(call, _)| call.sent <= by)
            .collect()
    }

    /// Returns each MOVE whose queue and filter match the job, at any time, with its destination. Without a
    /// destination, MOVE returns a dead letter to the queue that it came from.
    fn moves_of_queue(&self, job: &Tracked<'a>) -> impl Iterator<Item = (&'a Call, &'a str)> {
        let moves = self.effective("MOVE").filter(|call| {
            let is_start = !call.has("STATE") && !call.has("STOP");
            is_start && call.word(1) == job.queue && passes(call.option("WHERE"), &job.attributes)
        });
        moves.filter_map(|call| {
            let to = Some(call.word(2)).filter(|word| !matches!(*word, "" | "COUNT" | "RATE" | "WHERE"));
            Some((call, to.or(job.job.dead_from.as_deref())?))
        })
    }

    /// Returns the earlier MOVEs that wrongly took the job, as a successor shows. This is then reported as one
    /// violation, instead of a lost job and an invented one.
    pub(super) fn late_moves(&self, job: &Tracked<'a>) -> Vec<(&'a Call, &'a str)> {
        let has_successor = |queue: &str| {
            let mut later =
                self.members(job.family).filter(|next| next.index != job.index && next.queue == queue);
            later.any(|next| (job.born()..=job.gone().saturating_add(SECOND)).contains(&next.born()))
        };
        let is_late = |call: &Call| call.sent + SKEW < job.created.min(job.born());
        self.moves_of_queue(job)
            .filter(|(call, queue)| job.was_queued() && is_late(call) && has_successor(queue))
            .collect()
    }

    /// The REPLAY commands that may have found a job of the family that entered the queue then.
    fn replays(&self, family: usize, queue: &str, created: u64) -> Vec<&'a Call> {
        let finds = |call: &&Call| {
            let is_start = !call.has("STATE") && !call.has("STOP") && call.word(1) == queue;
            is_start
                && created <= call.sent + SKEW
                && passes(call.option("WHERE"), &self.families[family].attributes)
                && self.policies.values(queue, "keep-body", 0, u64::MAX).may_be(&["yes"])
        };
        self.effective("REPLAY").filter(finds).collect()
    }

    pub(super) fn check_origins(&self) {
        for job in &self.jobs {
            if job.origins.is_empty() {
                self.report_unexplained(job);
                continue;
            }
            self.check_multiplicity(job);
            self.check_properties(job);
            self.check_defaults(job);
        }
    }

    fn report_unexplained(&self, job: &Tracked<'a>) {
        let (family, Tracked { job: facts, .. }) = (self.family(job), job);
        let (id, queue) = (&facts.id, &facts.queue);
        let (kind, text) = if !family.calls.iter().any(|call| call.may_have_run()) {
            ("refused-job-exists", format!("{id} is in {queue} although the request was refused"))
        } else if job.dead_from.is_some() {
            (
                "dead-letter-without-cause",
                format!("{id} is in {queue}, but no delivery limit, NACK DEAD or policy asks for it"),
            )
        } else {
            ("job-without-origin", format!("nothing explains {id} in {queue}"))
        };
        self.report(kind, job.born(), &job.body, text);
    }

    /// Checks that each origin produces only one job.
    fn check_multiplicity(&self, job: &Tracked<'a>) {
        let family = self.family(job);
        let siblings = || {
            self.members(job.family).filter(|other| other.queue == job.queue && other.born() <= job.born())
        };
        // Each possible origin of a derived job explains one job in this queue, and the producer's request one more.
        let mut allowed =
            siblings().filter(|other| !other.is_root()).map(|other| other.origins.len()).max().unwrap_or(0);
        allowed += usize::from(siblings().any(Tracked::is_root));
        if family.source == Source::Schedule {
            allowed *= 1 + self.effective("CRON").filter(|call| call.word(1) == "RUN").count();
            // A job that is purged or cancelled before it has its replicas is refused, and the schedule tries again.
            let is_refused = |other: &&Tracked<'a>| {
                !other.was_queued()
                    && other.gone() <= job.born()
                    && (self.end_of(other, other.gone()) == Some("cancelled")
                        || self.is_purged(
                            &other.queue,
                            other.family,
                            self.first_created(other),
                            other.gone(),
                        ))
            };
            allowed += siblings().filter(is_refused).count();
        }
        // These jobs are deduplicated by a key, which works only if all nodes answer.
        let is_keyed =
            job.may_be_from(Origin::Replay) || matches!(family.source, Source::Chain | Source::Schedule);
        let is_unbounded = job.may_be_from(Origin::StatusCheck)
            || (is_keyed && self.timeline.has_fault(ALL_NODES, family.sent, job.born()));
        let count = siblings().filter(|other| !other.origins.is_empty()).count();
        if count > allowed && !is_unbounded {
            let text = format!(
                "{} is job number {count} of its family in {}; {allowed} can be explained",
                job.id, job.queue
            );
            self.report("job-doubled", job.born(), &job.body, text);
        }
    }

    /// Checks that descendants keep their attributes, group and retry time.
    fn check_properties(&self, job: &Tracked<'a>) {
        let family = self.family(job);
        let report = |kind, text: String| {
            self.report(kind, job.born(), &job.body, format!("{} in {} {text}", job.id, job.queue))
        };
        if let Some(lost) = family.attributes.iter().find(|pair| !job.attributes.contains(pair)) {
            report("attribute-lost", format!("lacks {lost:?}"));
        }
        let is_check = job.attribute("prepared-job").is_some();
        if family.option("GROUP") != job.group.as_deref() && !is_check {
            report("group-lost", format!("has the group {:?}", job.group));
        }
        let keeps_retry =
            job.origins.iter().all(|entry| matches!(entry.origin, Origin::Producer | Origin::Redrive));
        let is_replayed = self.members(job.family).any(|other| other.may_be_from(Origin::Replay));
        // A retry time that came from the queue's policy follows the policy when the job is redriven.
        let was_policy = |retry: &u64| {
            // The default retry time is a tenth of the TTL, between 1 and 300 seconds.
            let by_ttl = |ttl| (duration(ttl) / 10 / SECOND).clamp(1, 300) * SECOND;
            let is_of = |queue| {
                let policy = |field| self.policies.values(queue, field, family.sent, job.born());
                policy("retry")
                    .set()
                    .map(duration)
                    .chain(policy("ttl").set().map(by_ttl))
                    .any(|set| set == *retry)
            };
            job.may_be_from(Origin::Redrive)
                && self.members(job.family).filter_map(|letter| letter.job.dead_from.as_deref()).any(is_of)
        };
        // "Moved or redriven `RETRY 0` jobs stay at most once", also if a bound queue has made them so.
        let is_bound_letter = |letter: &Tracked<'a>| {
            letter.retry == 0
                && letter.job.dead_from.is_some()
                && letter.born() <= job.born()
                && letter.origins.iter().any(|entry| entry.fanned_out)
        };
        let stays_at_most_once = job.retry == 0
            && job.may_be_from(Origin::Redrive)
            && self.members(job.family).any(is_bound_letter);
        if let Some(retry) = family
            .option("RETRY")
            .map(duration)
            .filter(|retry| !was_policy(retry) && !stays_at_most_once)
            .filter(|_| keeps_retry && !is_check && !is_replayed && job.was_queued())
            && retry != job.retry
        {
            report("retry-changed", format!("has a retry time of {} ms", ms(job.retry)));
        }
    }

    /// Checks that a job without its own options gets its TTL and replicas from its queue's policy. The default TTL
    /// counts from the due time.
    fn check_defaults(&self, job: &Tracked<'a>) {
        let family = self.family(job);
        if !job.is_first_hand()
            || job.has_twin
            || self.policies.routes(&job.queue, &[], family.sent, job.born()).may_be_topic
        {
            return;
        }
        let policy = |queue, field| self.policies.values(queue, field, family.sent, job.born());
        let ttls = |queue| policy(queue, "ttl").0.into_iter().map(|ttl| duration(ttl.unwrap_or("1d")));
        let shortest = match family.option("TTL") {
            Some(ttl) => duration(ttl) + if family.has("AT") { family.due() } else { family.sent },
            None if policy(&job.queue, "ttl").certain().is_some() => {
                family.sent + ttls(&job.queue).min().unwrap_or(0)
            }
            None if job.is_root() && !policy(&job.queue, "ttl").may_be_on() => family.due() + duration("1d"),
            None => family.sent + ttls(&job.queue).chain(ttls(family.queue)).min().unwrap_or(0),
        };
        if job.expires + SECOND / 5 < shortest {
            let text = format!(
                "{} in {} expires at {}, not at {}",
                job.id,
                job.queue,
                ms(job.expires),
                ms(shortest)
            );
            self.report(
                if job.is_root() { "ttl-too-short" } else { "fan-out-ignores-policy" },
                job.born(),
                &job.body,
                text,
            );
        }
        // The lowest possible value, or `None` unless the policy certainly sets one.
        let wanted = policy(&job.queue, "replicate").highest().min(policy(&job.queue, "replicate").lowest());
        // At most once: "The job has one replica". For the producer's own job, N is its `REPLICATE`.
        if !job.may_be_root()
            && job.retry > 0
            && wanted.is_some_and(|wanted| usize::from(job.replicate) < wanted)
        {
            let text = format!(
                "{} in {} is to have {} copies, its queue asks for {wanted:?}",
                job.id, job.queue, job.replicate
            );
            self.report("fan-out-ignores-policy", job.born(), &job.body, text);
        }
    }
}
