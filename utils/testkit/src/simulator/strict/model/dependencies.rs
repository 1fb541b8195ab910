//! Checks that a job with AFTER, a *callback*, is not queued while one of its *descendants* is unfinished. Those are its *members*,
//! the jobs that it names, with their successors and redrives, and the members of any callback among them. `flow.rs` checks that it
//! is queued once they have ended, and `origins.rs` that it is dead-lettered only if a member may have failed.
//!
//! Quotations are from the manual in `docs/`.

use super::super::disruption::{ALL_NODES, Disruption, Kind};
use super::super::history::{Call, is_id};
use super::super::scenario::nodes_in;
use super::families::{Family, Source};
use super::origins::Origin;
use super::{Model, SKEW, Tracked};

impl<'a> Model<'a> {
    pub(super) fn check_dependencies(&self) {
        for job in self.jobs.iter().filter(|job| job.is_first_hand() && self.family(job).has("AFTER")) {
            let queued = job.samples.iter().filter(|sample| sample.queued != 0).map(|sample| sample.at);
            let Some(at) = queued.chain(job.deliveries.iter().map(|delivery| delivery.at)).min() else {
                continue;
            };
            if self.members(job.family).any(|relative| self.is_enqueued(relative, 0, at)) {
                continue;
            }
            if let Some(member) = self.descendant_that_holds_back(job, at) {
                let text = format!("{} was queued before {} ({}) had ended", job.id, member.id, member.body);
                self.report("after-early", at, &job.body, text);
            }
            if let Some(member) = self.member_without_success(job, at) {
                let text = format!(
                    "{} was queued although {} ({}) had not succeeded",
                    job.id, member.id, member.body
                );
                self.report("after-ignores-failure", at, &job.body, text);
            }
        }
    }

    /// Returns a descendant because of which the job must still wait at time `at`.
    fn descendant_that_holds_back(&self, job: &Tracked<'a>, at: u64) -> Option<&Tracked<'a>> {
        let descendants = self.certain_descendants(job, at);
        let holder_at = |at| descendants.iter().copied().find(|member| self.holds_back(member, at));
        // "A redriven callback waits for its dead members", and so does one that is still waiting at their redrive.
        let is_awaited_redrive = |next: &&Tracked<'a>| {
            let known = self.timeline.settled(next.born());
            next.origins.iter().all(|entry| entry.origin == Origin::Redrive && !entry.fanned_out)
                && self.members(next.family).count() == 3
                && known < at
                && self.holds_back(next, at)
                && holder_at(known).is_some()
                && self.keeps_records(job.born(), at)
        };
        let dead =
            descendants.iter().filter(|member| member.effective(&["ACKJOB", "FASTACK"]).next().is_none());
        holder_at(at).or_else(|| dead.flat_map(|member| self.members(member.family)).find(is_awaited_redrive))
    }

    fn holds_back(&self, member: &Tracked<'a>, at: u64) -> bool {
        member.at(at).held != 0
            && !member.has_twin
            && self.end_of(member, at).is_none()
            && !self.may_be_overlooked(member, at)
    }

    /// Returns the descendants that the job must know at time `at`: its members, and what came of them while it waited.
    fn certain_descendants(&self, job: &Tracked<'a>, at: u64) -> Vec<&Tracked<'a>> {
        let since = self.timeline.settled(job.born());
        let is_followed = job.is_root() && self.keeps_records(job.born(), at);
        self.closure(job, |member| {
            let is_watched = is_followed && self.end_of(member, since).is_none();
            // DELJOB and a purge leave nothing of a job.
            let has_list = member.is_root() && !matches!(self.end_of(member, at), Some("deleted" | "purged"));
            let successor = self.only_end(member, at).and_then(|ack| self.job_in_reply(ack));
            let next = self.awaited_by(member).filter(|_| has_list).chain(successor);
            next.filter(|_| is_watched).collect()
        })
    }

    /// Whether the nodes have certainly kept, between these times, the ends that a callback's holders have seen.
    fn keeps_records(&self, from: u64, to: u64) -> bool {
        let silence: u64 =
            self.timeline.during(from, to).map(|entry| entry.recovered().min(to) - entry.from.min(to)).sum();
        // Without a synced AOF, a node may lose an end before another has heard of it.
        let may_lose = |entry: &Disruption| entry.kind.stops_writes() || entry.kind == Kind::MemoryFull;
        self.timeline.data_losses(ALL_NODES, from, to) == 0
            && !self.timeline.during(from, to).any(may_lose)
            && (silence < self.timeline.node_timeout
                || self.timeline.during(from, to).all(|it| it.kind == Kind::MemoryHigh))
    }

    /// Returns the confirmed ACKJOB that is the only way in which the job may have ended by `at`.
    fn only_end(&self, job: &Tracked<'a>, at: u64) -> Option<&'a Call> {
        let mut ends =
            job.effective(&["ACKJOB", "FASTACK", "CANCEL", "DELJOB"]).filter(|call| call.sent <= at);
        let ack =
            ends.next().filter(|call| call.name() == "ACKJOB" && call.succeeded() && call.finished <= at)?;
        let by = self.settled(ack);
        let is_alone = ends.next().is_none()
            && !job.has_twin
            && self.members(job.family).count() == 1
            && by.saturating_add(SKEW) < job.expires
            && self.dead_letter_cause_of_its_own(job, by).is_none()
            && !self.is_cancelled_in_bulk(job, by)
            && !self.is_replaced(job, by)
            && !self.is_dropped(job, by)
            && !self.is_purged(&job.queue, job.family, job.created, at)
            && self.moves(job, by).is_empty();
        is_alone.then_some(ack)
    }

    fn job_in_reply(&self, call: &Call) -> Option<&Tracked<'a>> {
        let id = *call.reply()?.ids().first()?;
        self.jobs.iter().find(|job| job.id == id && !job.has_twin)
    }

    /// Returns a member that nobody has acknowledged, although the job has IFSUCCEEDED and no hook may need it.
    fn member_without_success(&self, job: &Tracked<'a>, at: u64) -> Option<&Tracked<'a>> {
        let family = self.family(job);
        let may_have_hook =
            family.has("TASKFORMAT") && self.effective("DECLARE").any(|call| call.has("FAILUREHOOK"));
        let may_have_succeeded = |relative: &Tracked<'a>| {
            relative.has_twin
                || relative.effective(&["ACKJOB", "FASTACK"]).any(|call| call.sent <= at)
                || !relative.is_root() && !relative.may_be_from(Origin::DeadLetter)
                || self.is_distributed(relative)
                // A replaced job is continued by its replacement.
                || self.is_replaced(relative, at)
                || self.family(relative).has("PREPARED") && self.family(relative).has("DEDUP")
        };
        let mut members = self.awaited_by(job).filter(|_| family.has("IFSUCCEEDED") && !may_have_hook);
        members.find(|member| !self.members(member.family).any(may_have_succeeded))
    }

    /// Whether the job may have become a dead letter by `at` because of its batch: a member may not have succeeded, or the job may
    /// wait for itself.
    pub(super) fn may_fail_with_batch(&self, job: &Tracked<'a>, at: u64) -> bool {
        let family = self.family(job);
        if !family.has("AFTER") {
            return false;
        }
        let descendants = self.possible_descendants(job);
        let closes_cycle = |other: &&Tracked<'a>| {
            self.next_in_batch(other).iter().any(|next| next.family == job.family)
                || job.group.is_some()
                    && (&other.group, &other.queue) == (&job.group, &job.queue)
                    && self.family(other).finished >= family.sent
        };
        let has_succeeded = |id: &String| {
            let mut next = self.jobs.iter().find(|member| member.id == *id);
            for _ in 0..self.jobs.len() {
                let Some(ack) = next.and_then(|member| self.only_end(member, at)) else { return false };
                if ack.sent < self.timeline.settled(job.born()) || !ack.has("THEN") {
                    return ack.sent >= self.timeline.settled(job.born());
                }
                next = self.job_in_reply(ack);
            }
            false
        };
        // A member that is still unfinished cannot have failed the job either, but it may have been overlooked.
        let all_have_succeeded = family.id == Some(&job.id)
            && self.keeps_records(job.born(), at)
            && family.options.iter().filter(|word| is_id(word)).all(has_succeeded);
        descendants.iter().any(closes_cycle) || family.has("IFSUCCEEDED") && !all_have_succeeded
    }

    /// Whether a callback of the family may have failed with its batch as soon as it entered a queue, before any node showed it.
    pub(super) fn may_fail_unseen(&self, family: usize, origin: Origin, at: u64) -> bool {
        let added = &self.families[family];
        match origin {
            Origin::Producer => {
                added.has("IFSUCCEEDED")
                    && self.members(family).all(|job| job.dead_from.is_some() || job.born() > at)
            }
            Origin::Redrive | Origin::Move => {
                self.members(family).any(|job| self.may_fail_with_batch(job, at))
            }
            Origin::DeadLetter | Origin::Replay | Origin::StatusCheck => false,
        }
    }

    /// Whether a MOVE may have made a callback of this job that has failed at once.
    pub(super) fn has_failed_after_move(&self, job: &Tracked<'a>, at: u64) -> bool {
        let is_letter = |next: &Tracked<'a>| {
            next.dead_from.is_some() && next.index != job.index && next.born() >= job.born()
        };
        !self.moves(job, at).is_empty()
            && self.may_fail_unseen(job.family, Origin::Move, at)
            && self.members(job.family).any(|next| is_letter(next) && next.born() <= at)
    }

    /// Whether a MOVE may have released a job that waited for this one, which has then made a full queue drop the moved job
    /// before the census could see it. "`MOVE` waits for room", but a later arrival may displace its job like any other.
    pub(super) fn is_displaced_after_move(&self, job: &Tracked<'a>, at: u64) -> bool {
        self.moves(job, at).iter().any(|(call, queue)| {
            let routes = self.policies.routes(queue, &job.attributes, call.sent, at);
            self.jobs.iter().any(|released| {
                (released.queue == **queue || routes.may.contains(&*released.queue))
                    && released
                        .samples
                        .iter()
                        .any(|sample| sample.queued != 0 && (call.sent..=at).contains(&sample.at))
                    && self.awaited_by(released).any(|member| member.index == job.index)
                    && self.may_overflow(&released.queue, call.sent, at, &["drop-newest", "drop-expiring"])
            })
        })
    }

    /// Returns when the last replica of the job's descendants was removed: 0 without members, and `None` if one remains.
    pub(super) fn members_gone(&self, job: &Tracked<'a>) -> Option<u64> {
        let awaited = self.possible_descendants(job).into_iter().chain(self.may_follow(job));
        Some(awaited.map(|member| member.gone()).max().unwrap_or(0)).filter(|at| *at != u64::MAX)
    }

    /// Whether a call is a CANCEL BATCH that may have found the job. "Cancel the callback with the option `batch` to end all its open
    /// descendants too".
    pub(super) fn cancels_as_member(&self, call: &Call, job: &Tracked<'a>) -> bool {
        let named = self.jobs.iter().filter(|named| call.word(1) == "BATCH" && named.id == call.word(2));
        named.flat_map(|named| self.members(named.family)).any(|callback| {
            callback.family == job.family && job.dead_from.is_none()
                || self.possible_descendants(callback).iter().any(|member| member.family == job.family)
        })
    }

    /// Whether the job may have been cancelled by `at` as a descendant of a refused successor. "If the batch is cancelled while a member
    /// splits, the server cancels the parts when that member returns its callback."
    pub(super) fn is_cancelled_as_part(&self, job: &Tracked<'a>, at: u64) -> bool {
        let is_cancelled = |id: &str| {
            let mut batches = self.effective("CANCEL").filter(|call| call.sent <= at);
            batches.any(|call| {
                (call.word(1), call.word(2)) == ("BATCH", id)
                    || self.jobs.iter().any(|it| it.id == id && self.cancels_as_member(call, it))
            })
        };
        let is_late =
            |chain: &&Family<'a>| chain.source == Source::Chain && chain.has("AFTER") && chain.sent <= at;
        let has_part = |chain: &&Family<'a>| {
            let parts = self.jobs.iter().filter(|part| chain.options.contains(&part.id));
            parts
                .flat_map(|part| self.closure_from(vec![part], None, |it| self.next_in_batch(it)))
                .any(|it| it.index == job.index)
        };
        self.families.iter().filter(is_late).filter(has_part).any(|chain| is_cancelled(chain.call().word(1)))
    }

    fn possible_descendants(&self, job: &Tracked<'a>) -> Vec<&Tracked<'a>> {
        let find =
            || self.closure(job, |member| self.next_in_batch(member)).iter().map(|it| it.index).collect();
        job.descendants.get_or_init(find).iter().map(|index| &self.jobs[*index]).collect()
    }

    /// Returns the job's members, and all jobs that `next` leads to from them.
    fn closure<'s>(
        &'s self,
        job: &Tracked<'a>,
        next: impl Fn(&'s Tracked<'a>) -> Vec<&'s Tracked<'a>>,
    ) -> Vec<&'s Tracked<'a>> {
        self.closure_from(Vec::from_iter(self.awaited_by(job)), Some(job.index), next)
    }

    fn closure_from<'s>(
        &'s self,
        mut found: Vec<&'s Tracked<'a>>,
        except: Option<usize>,
        next: impl Fn(&'s Tracked<'a>) -> Vec<&'s Tracked<'a>>,
    ) -> Vec<&'s Tracked<'a>> {
        let mut visited = 0;
        while let Some(member) = found.get(visited).copied() {
            for other in next(member) {
                if Some(other.index) != except && found.iter().all(|known| known.index != other.index) {
                    found.push(other);
                }
            }
            visited += 1;
        }
        found
    }

    /// Returns the jobs that a batch may wait for because it has this one: its members, successors, replacements and redrives.
    fn next_in_batch(&self, job: &Tracked<'a>) -> Vec<&Tracked<'a>> {
        job.next_in_batch
            .get_or_init(|| self.find_next_in_batch(job))
            .iter()
            .map(|index| &self.jobs[*index])
            .collect()
    }

    fn find_next_in_batch(&self, job: &Tracked<'a>) -> Vec<usize> {
        let family = self.family(job);
        let is_next = |next: &&Tracked<'a>| {
            let added = self.family(next);
            let has_key_of = |other: &Family<'_>| {
                other.has("DEDUP")
                    && (other.queue, other.option("DEDUP")) == (added.queue, added.option("DEDUP"))
            };
            let is_chained = |chain: &Family<'_>| {
                chain.source == Source::Chain
                    && chain.call().word(1) == job.id
                    && (chain.body == next.body || has_key_of(chain))
            };
            // The origins of jobs are not known yet when the causes of dead letters are.
            let is_redrive = next.family == job.family
                && next.dead_from.is_none()
                && self
                    .members(job.family)
                    .any(|letter| letter.dead_from.is_some() && letter.born() <= next.born());
            is_redrive
                || next.queue == added.queue
                    && (self.families.iter().any(is_chained)
                        || has_key_of(family) && (added.has("REPLACE") || family.has("PREPARED")))
        };
        self.jobs.iter().filter(is_next).chain(self.awaited_by(job)).map(|next| next.index).collect()
    }

    /// Returns the jobs that a job with REPLACE may wait for. "If a worker already has the job, the new one runs after it
    /// has ended."
    pub(super) fn may_follow(&self, job: &Tracked<'a>) -> impl Iterator<Item = &Tracked<'a>> {
        let (family, born, index) = (self.family(job), job.born(), job.index);
        let follows = family.has("REPLACE") && !family.has("GROUP") && !family.has("PREPARED");
        self.jobs.iter().filter(move |old| {
            follows
                && old.index != index
                && old.queue == family.queue
                && self.family(old).option("DEDUP") == family.option("DEDUP")
                && old.born() <= born
                && old.gone() >= family.sent
        })
    }

    pub(super) fn awaited_by(&self, job: &Tracked<'a>) -> impl Iterator<Item = &Tracked<'a>> {
        let ids = self.family(job).options.iter().filter(|word| is_id(word));
        ids.flat_map(|id| self.jobs.iter().filter(move |member| member.id == *id))
    }

    /// Whether all holders of a member may have been marked as failed by `at`. "A job runs early if every node that
    /// holds an unfinished member has been declared failed."
    fn may_be_overlooked(&self, member: &Tracked<'a>, at: u64) -> bool {
        let entries: Vec<&Disruption> = self.timeline.during(member.born(), at).collect();
        let silence: u64 = entries.iter().map(|entry| entry.recovered().min(at) - entry.from.min(at)).sum();
        let is_untouched =
            |node: &usize| entries.iter().all(|entry| entry.kind.is_crash() && entry.node != *node);
        let has_untouched_holder = nodes_in(member.at(at).held).any(|node| is_untouched(&node));
        silence >= self.timeline.node_timeout && !has_untouched_holder
    }
}
