//! Checks the replies to requests, mainly to those that add jobs: refusals, limits, keys and chains.
//!
//! A *family* is an added job with the jobs derived from it, and it records the producer's request. A *key* is the
//! argument of DEDUP, and a *chain* is `ACKJOB … THEN ADDJOB`, which adds a successor. `SKEW` is the tolerance for
//! clocks, and quotations are from the manual in `docs/`.

use super::super::SECOND;
use super::super::disruption::{ALL_NODES, Kind, PROPAGATION};
use super::super::history::{Call, Reply, duration, ms};
use super::families::{Family, Source};
use super::{Model, SKEW, Tracked};

impl<'a> Model<'a> {
    pub(super) fn check_admission(&self) {
        self.history.calls.iter().for_each(|call| self.check_syntax(call));
        for (index, family) in
            self.families.iter().enumerate().filter(|(_, family)| family.source != Source::Schedule)
        {
            if let Some(error) = family.call().error().filter(|error| !self.justifies(family, error)) {
                self.report(
                    "add-refused",
                    family.finished,
                    family.body,
                    format!("nothing justifies {error}"),
                );
            }
            if family.id.is_none() {
                continue;
            }
            // With a key, the reply can name an existing job of another family instead of a new one.
            let is_new = self.is_confirmed(index);
            if is_new
                && self
                    .policies_at_admission(family)
                    .values(family.queue, "pause", family.sent, family.finished)
                    .must_be(&["in", "all"])
            {
                self.report(
                    "added-while-paused",
                    family.finished,
                    family.body,
                    format!("{} was paused", family.queue),
                );
            }
            self.check_length(index);
            self.check_chain(family);
            if family.has("DEDUP") {
                if is_new { self.check_new_key(index) } else { self.check_known_key(family) }
            }
        }
    }

    /// Checks that no documented syntax is refused (the generator sends no other), and that every request gets a reply.
    fn check_syntax(&self, call: &Call) {
        let line = call.words.join(" ");
        let is_documented_error = call.name() == "LOADJOB" || (call.name() == "ADDJOBS" && call.has("DEDUP"));
        match call.reply() {
            Some(Reply::Invalid(error)) if !is_documented_error && !is_contradiction(error, &call.words) => {
                self.report("syntax-refused", call.sent, "", format!("{line}: {error}"));
            }
            None if call.finished == u64::MAX => {
                self.report("no-reply", call.sent, "", format!("n{}: {line}", call.node))
            }
            _ => {}
        }
    }

    /// Whether a policy, an option or a fault explains why the family's request was refused with `error`.
    fn justifies(&self, family: &Family<'a>, error: &str) -> bool {
        let (call, from, to) = (family.call(), family.sent, family.finished);
        let policy = |field| self.policies.values(family.queue, field, from, to);
        let had = |kinds: &[Kind]| self.timeline.during(from, to).any(|entry| kinds.contains(&entry.kind));
        match error.split(' ').next().unwrap_or_default() {
            _ if matches!(call.reply(), Some(Reply::Invalid(_))) => true,
            "PAUSED" => policy("pause").may_be(&["in", "all"]),
            "FULL" => ["max-length", "max-bytes", "tenant-max-jobs", "tenant-max-bytes", "tenant-rate"]
                .iter()
                .any(|field| policy(field).may_be_on()),
            "MAXLEN" => family.has("MAXLEN"),
            "OOM" => had(&[Kind::MemoryFull]),
            "MISCONF" => had(&[Kind::DiskFull, Kind::DiskHang]),
            // NOREPL can be legitimate, because the shortest timeout is less than a few round trips and fsyncs.
            "NOREPL" => {
                // "Requests for one key take turns, which counts towards their timeout."
                let is_ahead = |other: &&Family<'_>| {
                    (other.queue, other.option("DEDUP")) == (family.queue, family.option("DEDUP"))
                        && other.has("DEDUP")
                        // A request that created a job has used its turn, even if it timed out too.
                        && (other.id.is_some() || other.body != family.body && !other.jobs.is_empty())
                        && (from..=to).contains(&other.finished)
                };
                let turn =
                    self.families.iter().filter(is_ahead).map(|other| other.finished).fold(from, u64::max);
                !self.timeline.is_quiet(from, to)
                    || to < turn + PROPAGATION
                    || error.contains("job removed")
                    // Without `bcast`, PAUSE resumes a queue at one node, and the others still refuse replicas.
                    || policy("pause").may_be(&["in", "all"])
            }
            "ERR" if error.contains("topic") && !error.contains("RETRY") => {
                self.policies.routes(family.queue, &[], from, to).may_be_topic
                    && (family.has("MAXLEN") || family.has("DEDUP") && !family.has("WINDOW"))
            }
            "ERR" if error.contains("nothing was replaced") => {
                let has_key = |other: &Family<'_>| {
                    (other.queue, other.option("DEDUP")) == (family.queue, family.option("DEDUP"))
                        && other.body != family.body
                        && other.sent <= to
                };
                family.has("REPLACE") && self.families.iter().any(has_key)
            }
            "ERR" if error.contains("does not wait for all") => family.has("AFTER") && family.has("DEDUP"),
            "ERR" if error.contains("DELAY") => family.has("TTL") || policy("ttl").may_be_on(),
            "ERR" if error.contains("RETRY") || error.contains("GROUP") => {
                family.option("RETRY") == Some("0") || policy("retry").may_be(&["0"]) || family.has("ASYNC")
            }
            // The remaining errors concern the job that a chain acknowledges.
            _ => family.source == Source::Chain,
        }
    }

    /// Checks that with `overflow reject`, a node accepts no more jobs than `max-length`.
    fn check_length(&self, index: usize) {
        let family = &self.families[index];
        let (node, at) = (family.call().node, family.finished);
        let policy = |field, from| self.policies.values(family.queue, field, from, at);
        let Some(limit) = policy("max-length", family.sent).highest() else { return };
        // Count only the jobs that were certainly admitted under the limit at this node, and still wait there.
        let counts = |job: &&Tracked<'a>| {
            let added = self.family(job);
            let is_plain = job.is_root()
                && added.source == Source::Single
                && added.due() == added.sent
                && !added.has("PREPARED");
            // A queue accepts "a job that replaces another", also if that waited at another node.
            let has_replaced = added.has("REPLACE")
                && self.with_key(added).any(|old| old.born() <= added.finished && old.gone() >= added.sent);
            let is_here =
                added.queue == family.queue && added.call().node == node && job.at(at).queued == 1 << node;
            let has_stayed = job.between(0, at).all(|sample| sample.queued & !(1 << node) == 0)
                && job.deliveries.iter().all(|delivery| delivery.at > at);
            is_plain
                && !has_replaced
                && is_here
                && has_stayed
                && job.effective(&["DEQUEUE"]).next().is_none()
                && policy("max-length", added.sent).highest().is_some_and(|then| then <= limit)
                && !policy("overflow", added.sent).may_be_on()
                && self.timeline.is_quiet(added.sent, at)
        };
        let waiting = self.jobs.iter().filter(counts).count();
        // "A queue can exceed `max-length` by the number of its waiting workers."
        let has_waited = |call: &&Call| {
            call.node == node
                && call.has(family.queue)
                && call.sent <= at
                && call.finished + PROPAGATION >= family.sent
        };
        if waiting > limit + self.effective("GETJOB").filter(has_waited).count() {
            let text =
                format!("{waiting} new jobs wait in {} at n{node}; max-length is {limit}", family.queue);
            self.report("max-length-exceeded", at, family.body, text);
        }
    }

    fn by_id(&self, id: &str) -> Option<&Tracked<'a>> {
        self.jobs.iter().find(|job| job.id == id)
    }

    /// Checks that THEN adds a job other than the one that it acknowledges, and none after a cancellation.
    fn check_chain(&self, family: &Family<'a>) {
        let call = family.call();
        let Some(previous) =
            self.by_id(call.word(1)).filter(|job| family.source == Source::Chain && !job.has_twin)
        else {
            return;
        };
        if family.id == Some(&previous.id) {
            self.report(
                "chain-broken",
                family.finished,
                family.body,
                format!("THEN returned the ID of {}", previous.id),
            );
        }
        let is_cancelled = previous.effective(&["CANCEL"]).any(|cancel| {
            let was_in_time =
                cancel.reply() == Some(&Reply::Int(1)) && cancel.finished + PROPAGATION < family.sent;
            was_in_time && self.timeline.is_quiet(previous.born(), family.finished)
        });
        if is_cancelled && !family.jobs.is_empty() && previous.holders(family.sent) & (1 << call.node) != 0 {
            self.report(
                "chain-after-cancel",
                family.finished,
                family.body,
                format!("{} was cancelled", previous.id),
            );
        }
    }

    /// Returns the jobs that other requests added to the same queue with the same key.
    fn with_key(&self, family: &Family<'a>) -> impl Iterator<Item = &Tracked<'a>> {
        self.jobs.iter().filter(move |job| {
            let other = self.family(job);
            other.option("DEDUP") == family.option("DEDUP")
                && other.queue == family.queue
                && job.is_root()
                && other.body != family.body
        })
    }

    /// Checks that a key has only one job while the nodes that hold it are reachable.
    fn check_new_key(&self, index: usize) {
        let family = &self.families[index];
        let at = family.finished;
        // "A job with a `DEDUP` key can pass it on to its successor", also before the reply that names it has left its node.
        let own = || self.members(index).filter(|job| family.id == Some(&job.id));
        let acknowledged = own().flat_map(|job| job.effective(&["ACKJOB"])).map(|call| call.sent);
        // So can "the topic's job, which ends at fan-out".
        let distributed = own().filter(|job| self.is_distributed(job)).map(|job| job.gone());
        let held_until = acknowledged.chain(distributed).fold(at, u64::min);
        let earlier = self.with_key(family).find(|job| {
            let other = self.family(job);
            // The other job holds the key while it exists (`lives`), and after its ACKJOB until its WINDOW ends.
            let lives = job.born() <= held_until
                && job.gone() > self.timeline.settled(at) + SECOND
                && self.end_of(job, at + SECOND).is_none();
            let is_in_window =
                other.option("WINDOW").is_some_and(|window| at + SKEW < other.sent + duration(window))
                    && other.finished < family.sent
                    && job.effective(&["ACKJOB"]).any(Call::succeeded)
                    && !other.has("PREPARED")
                    && self.timeline.data_losses(ALL_NODES, other.sent, at) == 0
                    && !self.is_key_released(&job.queue, other.sent, at)
                    && !self.is_purged(&job.queue, job.family, job.created, at);
            // A fault matters "if it hits a node that holds the job or gets a command for it".
            let adding = if other.finished >= family.sent { 1 << other.call().node } else { 0 };
            let involved = job.holders(at) | 1 << family.call().node | adding;
            // A job's only copy cannot be found while its node restarts.
            let is_hidden = job.replicate == 1 && !self.timeline.is_quiet(other.sent.min(family.sent), at);
            let may_be_replaced = self
                .families
                .iter()
                .any(|any| any.has("REPLACE") && any.option("DEDUP") == family.option("DEDUP"));
            // A prepared job holds its key only from its commit on.
            let is_committed = job.effective(&["ENQUEUE"]).any(|call| self.settled(call) <= family.sent);
            let has_key = match (other.has("PREPARED"), family.has("PREPARED")) {
                (true, _) => is_committed,
                (false, true) => other.finished < family.sent,
                (false, false) => true,
            };
            // THEN passes on the acknowledged job's key, whatever window covers it. If a fault has left "one job per
            // side", passing the key on does not increase their number.
            let is_rival = |last: &Tracked<'_>| last.gone() >= family.sent && job.born() < family.sent;
            let passes_key_on = family.source == Source::Chain
                && self.with_key(family).any(|last| {
                    last.id == family.call().word(1) && (last.id == job.id || !lives || is_rival(last))
                });
            // ONCE recognizes a command that is "sent again" unchanged, not one that overtakes its first sending.
            let may_be_unlike =
                |field| self.policies.values(family.queue, field, other.sent, at).set().next().is_some();
            let is_no_repetition =
                family.has("ONCE") && (other.finished >= family.sent || may_be_unlike("replicate"));
            (lives || is_in_window)
                && !is_no_repetition
                && has_key
                && !passes_key_on
                && other.id.is_some()
                && !may_be_replaced
                && !is_hidden
                && !self.timeline.has_fault(involved, family.sent.min(other.finished), at)
        });
        if let Some(job) = earlier {
            self.report(
                "key-has-two-jobs",
                at,
                family.body,
                format!("{} ({}) has the same key", job.id, job.body),
            );
        }
    }

    /// Checks that a request is answered with another job only while that job, or its window, holds the key.
    fn check_known_key(&self, family: &Family<'a>) {
        let Some(job) = self.with_key(family).find(|job| family.id == Some(&job.id)) else { return };
        let other = self.family(job);
        // guarantees.md: a repeated THEN is recognized "normally for ten minutes".
        let is_first_attempt = |first: &Family<'_>| {
            first.source == Source::Chain
                && first.call().word(1) == family.call().word(1)
                && first.sent < family.sent
                && first.id == family.id
        };
        if family.source == Source::Chain
            && (other.source == Source::Chain && family.call().word(1) == other.call().word(1)
                || self.families.iter().any(is_first_attempt))
        {
            return;
        }
        if other.has("PREPARED") && job.effective(&["ENQUEUE"]).all(|commit| commit.sent > family.finished) {
            let text = format!("the reply names {} ({}), which may yet be rolled back", job.id, job.body);
            self.report("prepared-job-shared", family.finished, family.body, text);
        }
        // A prepared job that was rolled back leaves no window.
        let is_rolled_back = other.has("PREPARED")
            && job.effective(&["CANCEL"]).next().is_some()
            && job.effective(&["ENQUEUE"]).next().is_none();
        let window = other
            .option("WINDOW")
            .filter(|_| !is_rolled_back)
            .map_or(0, |window| other.finished + duration(window));
        let free_from = job.gone().max(window).min(self.history.end);
        if family.sent > self.timeline.settled(free_from) + SECOND {
            let text = format!(
                "the reply names {} ({}), whose key has been free since {}",
                job.id,
                job.body,
                ms(free_from)
            );
            self.report("key-not-released", family.finished, family.body, text);
        }
    }
}

/// Whether the options exclude each other in the way that the error says.
fn is_contradiction(error: &str, words: &[String]) -> bool {
    let has = |keyword: &str| words.iter().any(|word| word == keyword);
    let is_at_most_once = words.windows(2).any(|pair| pair == ["RETRY", "0"]);
    (error.contains("RETRY") && is_at_most_once)
        || (error.contains("DELAY") && has("TTL"))
        || (error.contains("ASYNC") && has("ASYNC"))
        || (error.contains("WITHSTATE") && has("CRON"))
}
