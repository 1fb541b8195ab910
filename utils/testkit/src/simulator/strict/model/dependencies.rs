//! Checks that a job with AFTER is not queued while one of its *members*, the jobs that it names, is unfinished.
//! `flow.rs` checks that it is queued once they have ended.
//!
//! Quotations are from the manual in `docs/`.

use super::super::disruption::Disruption;
use super::super::history::{Call, is_id};
use super::super::scenario::nodes_in;
use super::{Model, Tracked};

impl<'a> Model<'a> {
    pub(super) fn check_dependencies(&self) {
        for job in self.jobs.iter().filter(|job| job.is_first_hand() && self.family(job).has("AFTER")) {
            let queued = job.samples.iter().filter(|sample| sample.queued != 0).map(|sample| sample.at);
            let Some(at) = queued.chain(job.deliveries.iter().map(|delivery| delivery.at)).min() else {
                continue;
            };
            if let Some(member) = self.member_that_holds_back(job, at) {
                let text = format!("{} was queued before {} ({}) had ended", job.id, member.id, member.body);
                self.report("after-early", at, &job.body, text);
            }
        }
    }

    /// Returns a member because of which the job must still wait at time `at`.
    fn member_that_holds_back(&self, job: &Tracked<'a>, at: u64) -> Option<&Tracked<'a>> {
        if self.members(job.family).any(|relative| self.is_enqueued(relative, 0, at)) {
            return None;
        }
        self.awaited_by(job).find(|member| {
            member.at(at).held != 0
                && !member.has_twin
                && self.end_of(member, at).is_none()
                && !self.may_be_overlooked(member, at)
        })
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

    /// Returns when the last replica of the job's members and their successors was removed: 0 without members, and `None` if one remains.
    pub(super) fn members_gone(&self, job: &Tracked<'a>) -> Option<u64> {
        let last =
            self.batch_of(job).into_iter().chain(self.may_follow(job)).map(|member| member.gone()).max();
        Some(last.unwrap_or(0)).filter(|at| *at != u64::MAX)
    }

    /// Whether a call is a CANCEL BATCH that may have found the job. "Cancel the callback with the option `batch` to end its open members too".
    pub(super) fn cancels_as_member(&self, call: &Call, job: &Tracked<'a>) -> bool {
        let mut callbacks =
            self.jobs.iter().filter(|named| call.word(1) == "BATCH" && named.id == call.word(2));
        callbacks.any(|callback| self.batch_of(callback).iter().any(|member| member.family == job.family))
    }

    /// Returns the job's members and their successors.
    fn batch_of(&self, job: &Tracked<'a>) -> Vec<&Tracked<'a>> {
        let mut members = Vec::from_iter(self.awaited_by(job));
        let mut next = 0;
        while let Some(member) = members.get(next).copied() {
            let is_new = |other: &&Tracked<'a>| {
                other.index != job.index && members.iter().all(|known| known.index != other.index)
            };
            let successors = Vec::from_iter(self.successors_of(member).filter(is_new));
            members.extend(successors);
            next += 1;
        }
        members
    }

    /// Returns the jobs that an `ACKJOB … THEN` of a job has added.
    fn successors_of(&self, job: &Tracked<'a>) -> impl Iterator<Item = &Tracked<'a>> {
        let chains = self.history.calls.iter().filter(|call| call.has("THEN") && call.word(1) == job.id);
        let bodies = Vec::from_iter(
            chains.filter_map(|call| call.words.get(call.words.iter().position(|word| word == "THEN")? + 3)),
        );
        self.jobs.iter().filter(move |next| next.is_root() && bodies.contains(&&next.body))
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
