//! Determines which faults may legitimately lose a job.
//!
//! `ends.rs` asks here about each job whose end no command or policy explains. A *holder* is a node that stores a
//! replica, and `born` and `gone` are the first and last times at which the job had one. A *successor*, such as a
//! dead letter or a moved job, replaces its *source*. A *parent* is the job in a topic that fans out into bound
//! queues. Quotations are from the manual in `docs/`.

use super::super::SECOND;
use super::super::disruption::{ALL_NODES, Disruption, Kind, PROPAGATION};
use super::super::scenario::nodes_in;
use super::families::Source;
use super::origins::{Entry, Origin};
use super::{Model, SKEW, Tracked};

impl<'a> Model<'a> {
    /// Returns the reason why the guarantees allow the loss of this job, if they do.
    pub(super) fn end_by_loss(&self, job: &Tracked<'a>) -> Option<&'static str> {
        let (family, gone) = (self.family(job), job.gone());
        // An at-most-once job has one replica, so any fault at its nodes may lose it.
        if job.retry == 0 {
            return match () {
                () if !job.deliveries.is_empty() => Some("delivered once"),
                () if job.effective(&["DEQUEUE"]).next().is_some() => Some("deleted"),
                () => self
                    .timeline
                    .has_fault(
                        job.holders(gone) | 1 << family.call().node,
                        job.admitted(),
                        self.last_activity(job),
                    )
                    .then_some("at most once, in a fault"),
            };
        }
        // A node "can forget that a job has ended if it crashes while its disk is full", also by a fan-out.
        // The revived parent then ends in another way.
        let is_undone = |parent: &Tracked<'a>| {
            parent.gone() >= gone
                && self.is_distributed(parent)
                && self.is_replaced(parent, gone)
                && self.timeline.during(job.born(), job.born()).any(|fault| fault.kind.stops_writes())
                && self.timeline.may_forget(job.holders(gone), job.born(), gone)
        };
        if job.origins.iter().any(|entry| entry.fanned_out) && self.members(job.family).any(is_undone) {
            return Some("replaced before its fan-out was recorded");
        }
        if self.is_undone_by_crash(job) {
            return Some("undone by a crash");
        }
        // A confirmed job "is delivered until a worker acknowledges it": this one is unconfirmed, and its source is back.
        let is_back = |entry: &Entry| {
            entry
                .source
                .is_some_and(|source| self.jobs[source].at(gone).held != 0 && self.jobs[source].gone() > gone)
        };
        // A parent that is back fans out again, and omits this job only if something has ended it meanwhile.
        let is_omitted = |parent: &Tracked<'a>| {
            parent.at(gone).held != 0
                && self.is_distributed(parent)
                && self.end_of(job, parent.gone()).is_some()
        };
        let is_unsynced = |fault: &Disruption| fault.kind == Kind::Blackout && fault.from >= job.born();
        // "To resume an interrupted replay, repeat it": its job did not have its replicas yet.
        let is_interrupted = job.may_be_from(Origin::Replay) && !job.was_queued();
        // A schedule repeats a tick whose job and record were not synced.
        let is_repeated = family.source == Source::Schedule
            && self.members(job.family).any(|next| next.queue == job.queue && next.born() >= gone);
        if job.deliveries.is_empty()
            && (is_interrupted
                || is_repeated
                || job.origins.iter().any(is_back)
                || self.members(job.family).any(is_omitted))
            && self.timeline.during(job.born(), job.born() + SECOND / 10).any(is_unsynced)
        {
            return Some("undone by a blackout");
        }
        // The successor was lost with the node that had just created it, and the other holders still have its source.
        if job.origins.iter().any(is_back)
            && job.holders(gone).count_ones() == 1
            && self.timeline.data_losses(job.holders(gone), job.born(), gone) > 0
        {
            return Some("lost before it replaced its source");
        }
        // A successor counts once it has its replicas. Its source is kept until then, or until the successor's TTL is over.
        let mut sources = job.origins.iter().filter_map(|entry| entry.source);
        if !job.was_queued()
            && self.timeline.data_losses(job.holders(gone), job.born(), gone) > 0
            && sources.any(|source| self.jobs[source].gone() >= job.expires)
        {
            return Some("expired before it had its replicas");
        }
        // "When the replicas are confirmed, it acknowledges the job", so a crash before that leaves the source to its own TTL.
        let mut sources = job.origins.iter().filter_map(|entry| Some(&self.jobs[entry.source?]));
        let is_crashed = |node: usize| {
            self.timeline
                .during(job.born(), gone)
                .any(|fault| fault.kind.is_crash() && fault.affects(1 << node))
        };
        if !job.was_queued()
            && nodes_in(job.holders(gone)).all(is_crashed)
            && sources.any(|source| source.gone() > gone && source.gone() >= source.expires)
        {
            return Some("crashed before it had its replicas");
        }
        // "After `NOREPL`, a keyed job stays", although "replicas are missing". The job of a schedule has a key.
        if family.source == Source::Schedule
            && job.holders(gone).count_ones() < u32::from(job.replicate)
            && self.timeline.has_fault(ALL_NODES, job.born(), job.born())
            && self.timeline.data_losses(job.holders(gone), job.born(), gone)
                >= job.holders(gone).count_ones()
        {
            return Some("lost before it had its replicas");
        }
        // Dead letters "are as safe as their source", and the status check of an at-most-once job has one copy.
        let is_single = job.replicate == 1 && family.option("RETRY") == Some("0") && gone != u64::MAX;
        if is_single && self.timeline.data_losses(job.at(gone - 1).held, gone, gone) > 0 {
            return Some("lost with its only holder");
        }
        // The producer of an ASYNC job gets its reply before the replicas exist.
        let is_unreplicated = family.has("ASYNC") && gone <= self.timeline.settled(family.sent) + 5 * SECOND;
        (is_unreplicated && self.timeline.has_fault(1 << family.call().node, family.sent, gone))
            .then_some("ASYNC, in a fault")
    }

    /// Whether a CRON RUN that got NOREPL has added the job. "After a `NOREPL` timeout […] the job or the whole batch may
    /// exist", so a holder can queue it before its replica is recalled.
    pub(super) fn is_from_refused_run(&self, job: &Tracked<'a>) -> bool {
        let schedule = self.family(job).call().word(2);
        let runs = || self.effective("CRON").filter(|call| (call.word(1), call.word(2)) == ("RUN", schedule));
        job.attribute("due").is_none()
            && runs().filter_map(|call| call.reply()).all(|reply| !reply.ids().contains(&job.id.as_str()))
            && runs().any(|call| {
                call.error().is_some_and(|error| error.starts_with("NOREPL"))
                    && call.sent.abs_diff(job.created) <= SKEW
            })
    }

    /// Whether a crash has undone the step that made this successor, and a worker got its source afterwards. "A node can forget
    /// that a job has ended if it crashes while its disk is full or hung", here that of the source.
    fn is_undone_by_crash(&self, job: &Tracked<'a>) -> bool {
        let (born, gone) = (job.born(), job.gone());
        let has_lost_step = |node: usize| {
            let faults = |to| self.timeline.during(born, to).filter(move |fault| fault.affects(1 << node));
            faults(born).any(|fault| fault.kind.stops_writes())
                && faults(gone).any(|fault| fault.kind.is_crash())
        };
        let mut sources = job.origins.iter().filter_map(|entry| Some(&self.jobs[entry.source?]));
        sources.any(|source| source.deliveries.iter().any(|delivery| delivery.at >= gone))
            && nodes_in(job.holders(gone)).all(has_lost_step)
    }

    /// Returns the last time at which an at-most-once job moved, became due, or was to become a dead letter.
    fn last_activity(&self, job: &Tracked<'a>) -> u64 {
        let commits = job.effective(&["ENQUEUE"]).map(|call| call.sent);
        let changes = job.samples.iter().map(|sample| sample.at).filter(|at| at + SKEW < job.expires);
        let dies = Some(job.expires)
            .filter(|at| *at <= job.gone().saturating_add(SKEW) && self.needs_dead_letter(job));
        let due = self.family(job).due_from(job.born());
        changes.chain(commits).chain(dies).fold(due, u64::max) + PROPAGATION
    }
}
