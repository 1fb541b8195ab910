//! Checks that a confirmed job has the replicas that its producer was guaranteed. Only a loss of data, or a drain that
//! leaves too few nodes, may lower their number, and repair must restore it. During a hand-off, a node counts if it has
//! the source or the successor.
//!
//! A *family* is an added job with its descendants. In a *hand-off*, a job (the source) is replaced by a new one
//! (the successor), such as its dead letter. A *holder* is a node that stores a replica, and a period is *quiet* if
//! it has no fault or routine operation. Quotations are from the manual in `docs/`.

use std::collections::BTreeSet;

use super::super::SECOND;
use super::super::disruption::Disruption;
use super::super::scenario::{Nodes, show_nodes};
use super::families::Source;
use super::origins::{Entry, Origin};
use super::{Model, Tracked};

/// The numbers of replicas that a family is guaranteed.
#[derive(Clone, Copy, Debug)]
struct Promise {
    /// How many existed when the producer got its reply.
    confirmed: u32,
    /// How many repair must create.
    wanted: u32,
}

impl<'a> Model<'a> {
    pub(super) fn check_replicas(&self) {
        self.jobs.iter().for_each(|job| self.check_repair(job));
        self.jobs.iter().for_each(|job| self.check_waits(job));
        for (index, family) in self.families.iter().enumerate() {
            let is_special = |job: &Tracked<'_>| {
                job.retry == 0
                    || job.has_twin
                    || job.may_be_from(Origin::Replay)
                    || job.effective(&["DELJOB"]).next().is_some()
            };
            if family.source == Source::Schedule
                || family.id.is_none()
                || !self.is_confirmed(index)
                || self.members(index).any(is_special)
            {
                continue;
            }
            let promise = self.promise(index);
            self.check_confirmation(index, promise);
            // Check at each change of the family's replicas, and whenever repair must have finished.
            let mut times: Vec<u64> =
                self.members(index).flat_map(|job| &job.samples).map(|sample| sample.at).collect();
            let repairs = self
                .timeline
                .entries
                .iter()
                .map(|entry| self.timeline.quiet_for(self.timeline.repair_time, entry.from) + 1);
            times.extend(repairs.chain([family.finished + self.timeline.repair_time + 1]));
            times.retain(|at| *at > family.finished && *at < self.history.end);
            times.sort_unstable();
            // Stop at the first violation, which `check_count` reports.
            let lineages: Vec<_> = self.members(index).map(|job| (job, self.lineage(job))).collect();
            times
                .into_iter()
                .any(|at| lineages.iter().any(|(job, lineage)| self.check_count(job, lineage, promise, at)));
        }
    }

    /// Checks that each job, whatever its origin, has its own replicas once the cluster has had time for repair.
    fn check_repair(&self, job: &Tracked<'a>) {
        if job.retry == 0
            || job.has_twin
            || self.members(job.family).any(|job| job.effective(&["DELJOB"]).next().is_some())
        {
            return;
        }
        let starts = self.timeline.entries.iter().map(|entry| entry.from).filter(|from| *from > job.born());
        for start in starts.chain([job.born()]) {
            let at = self.timeline.quiet_for(self.timeline.repair_time, start).saturating_add(1);
            // "A power loss revives a holder's unsynced AOF": that is the replica of a job that has ended.
            let is_revived = job.between(job.born(), at).any(|sample| sample.held == 0);
            // A holder without capacity for the successor keeps the source. The successor is checked separately.
            let follows = |next: &Tracked<'_>| {
                next.origins.iter().any(|entry| entry.source == Some(job.index))
                    && next.was_queued()
                    && next.born() <= at
            };
            let is_replaced = matches!(self.end_of(job, at), Some("moved" | "dead-lettered"))
                && self.members(job.family).any(follows);
            // "If only other nodes refuse, up to 1,000 jobs wait undelivered". Their sources keep their replicas.
            let is_refused = (job.may_be_from(Origin::Move) || job.may_be_from(Origin::Redrive))
                && job.between(job.born(), at).all(|sample| sample.queued == 0)
                && job.deliveries.iter().all(|delivery| delivery.at > at)
                && self.policies.values(&job.queue, "pause", job.born(), at).may_be(&["in", "all"]);
            if at >= self.history.end || is_revived || is_replaced || is_refused || !self.survives(job, at) {
                continue;
            }
            let holders = job.between(at, at + SECOND).fold(0, |nodes, sample| nodes | sample.held);
            let needed = u32::from(job.replicate).min(self.timeline.fewest_staying(at, at + SECOND));
            if holders.count_ones() < needed && self.timeline.is_quiet(at, at + SECOND) {
                let text =
                    format!("[{}] have a copy of {}; {needed} nodes must", show_nodes(holders), job.id);
                self.report("replicas-not-repaired", at, &job.body, text);
            } else if needed > 1 && self.timeline.is_quiet(at, at + SECOND) {
                self.check_zones(holders, at, &job.body);
            }
        }
    }

    /// Checks that the job would survive the loss of any one node whenever `disque --cluster wait` succeeds. That covers
    /// the jobs that existed and were confirmed when the program began, unless they have asked for a single replica.
    fn check_waits(&self, job: &Tracked<'a>) {
        if job.retry == 0
            || job.replicate < 2
            || job.has_twin
            || !self.is_confirmed(job.family)
            || self.members(job.family).any(|job| job.effective(&["DELJOB"]).next().is_some())
        {
            return;
        }
        let from = job.born().max(self.confirmed_at(job.family));
        let waits = self.history.waits.iter().filter(|wait| from <= wait.began && wait.at < job.gone());
        for wait in waits.filter(|wait| (job.at(wait.at).held & wait.nodes).count_ones() < 2) {
            let holders =
                self.lineage(job).iter().fold(0, |nodes, job| nodes | job.at(wait.at).held) & wait.nodes;
            if holders.count_ones() < 2 && self.survives(job, wait.at) {
                let text = format!("only [{}] have a copy of {}", show_nodes(holders), job.id);
                return self.report("wait-succeeds-too-early", wait.at, &job.body, text);
            }
        }
    }

    /// Returns when a family was confirmed. `wait` covers "every job that was added before you ran it", and the job of a
    /// schedule has no reply: unless it is delayed, it is confirmed when it is queued.
    fn confirmed_at(&self, index: usize) -> u64 {
        let family = &self.families[index];
        let samples = self.members(index).flat_map(|job| &job.samples);
        let queued_at = samples.filter(|sample| sample.queued != 0).map(|sample| sample.at).min();
        let has_no_reply = family.source == Source::Schedule && !family.has("DELAY");
        queued_at.filter(|_| has_no_reply).unwrap_or(0).max(family.finished)
    }

    /// "The replicas of each job then span at least two zones", if a member outside the holders' zone can take one.
    fn check_zones(&self, holders: Nodes, at: u64, body: &str) {
        let staying = self.timeline.fewest_staying(at, at + SECOND);
        if self.history.zones.iter().any(|zone| holders & !zone == 0 && staying > zone.count_ones()) {
            let text = format!("[{}] have all replicas, and are in one zone", show_nodes(holders));
            self.report("replicas-in-one-zone", at, body, text);
        }
    }

    /// Returns the lowest numbers of replicas that the request's REPLICATE option, or else the policy, may have
    /// asked for.
    fn promise(&self, index: usize) -> Promise {
        let family = &self.families[index];
        let by_policy = self.policies.values(family.queue, "replicate", family.sent, family.finished).0;
        let values = family.option("REPLICATE").map_or(by_policy, |copies| vec![Some(copies)]);
        let lowest = |default| {
            values
                .iter()
                .map(|value| value.and_then(|value| value.parse().ok()).unwrap_or(default))
                .min()
                .unwrap_or(1)
        };
        // By default two copies are enough while nodes are away or refuse them.
        let is_quiet =
            self.timeline.is_quiet(family.sent, family.finished) && !self.may_avoid_a_node(family.sent);
        let default =
            if is_quiet && !self.may_refuse_copies(index, family.sent, family.finished) { 3 } else { 2 };
        // A repeated key returns the job, however many copies it has by then.
        let is_unconfirmed = family.has("ASYNC") || family.calls.len() > 1;
        Promise { confirmed: if is_unconfirmed { 1 } else { lowest(default) }, wanted: lowest(3) }
    }

    /// Whether replication may still avoid some node at `at` because of an earlier fault. According to bus.md, a
    /// node that was slow to confirm a replica "gets only the replicas that a job cannot do without", for "4 s,
    /// doubling up to 32 s if it happens again". The earlier, shorter periods have all passed since the first fault,
    /// which bounds the last one.
    fn may_avoid_a_node(&self, at: u64) -> bool {
        let faults =
            || self.timeline.entries.iter().filter(|entry| !entry.kind.is_routine() && entry.from <= at);
        let first = faults().map(|fault| fault.from).min().unwrap_or(at);
        faults().any(|fault| {
            let last_timeout = fault.recovered().min(at);
            at <= last_timeout + (last_timeout - first + 4 * SECOND).min(32 * SECOND)
        })
    }

    /// Whether a node may have refused replicas of the family because their queue's input was paused.
    fn may_refuse_copies(&self, index: usize, from: u64, to: u64) -> bool {
        self.members(index)
            .any(|job| self.policies.values(&job.queue, "pause", from, to).may_be(&["in", "all"]))
    }

    fn holders_of_family(&self, index: usize, from: u64, to: u64) -> Nodes {
        self.members(index).flat_map(|job| job.between(from, to)).fold(0, |nodes, sample| nodes | sample.held)
    }

    /// Checks that the promised replicas existed when the producer got its reply.
    fn check_confirmation(&self, index: usize, promise: Promise) {
        let family = &self.families[index];
        let holders = self.holders_of_family(index, 0, family.finished);
        // A job that has ended needs no replicas, but its dead letter does.
        let goes_on = self.members(index).any(|job| self.survives(job, family.finished));
        // The adding node shows its own copy only after the reply.
        if goes_on
            && !family.has("ASYNC")
            && (holders | 1 << family.call().node).count_ones() < promise.confirmed
        {
            let text = format!(
                "the producer was promised {} copies, and [{}] had one",
                promise.confirmed,
                show_nodes(holders)
            );
            self.report("confirmed-without-replicas", family.finished, family.body, text);
        }
        // "If the other zones are down or lag, new jobs are accepted anyway".
        let is_calm = self.timeline.is_quiet(family.sent, family.finished)
            && !self.may_avoid_a_node(family.sent)
            && !self.may_refuse_copies(index, family.sent, family.finished);
        if goes_on && is_calm && promise.confirmed > 1 {
            self.check_zones(holders | 1 << family.call().node, family.finished, family.body);
        }
    }

    /// Whether the job exists at this time and is not about to end.
    fn survives(&self, job: &Tracked<'a>, at: u64) -> bool {
        let later = self.timeline.settled(at) + 2 * SECOND;
        let is_ended = |job: &Tracked<'_>| {
            job.effective(&["ACKJOB", "FASTACK", "CANCEL"]).any(|call| call.sent <= later)
        };
        // When a job ends, the successors that are being created from it are withdrawn.
        let mut sources = job.origins.iter().filter_map(|entry| entry.source);
        // "After … a lost connection, the job … may exist": a crash can undo a REPLACE that has had no reply. It can undo
        // a drop too: an end is final "unless every node that knew of it lost it".
        let is_restored = (self.is_replaced(job, at) || self.is_dropped(job, at))
            && self.timeline.during(at, later).any(|fault| fault.kind.is_crash() && fault.from >= at);
        // "A source job keeps its replicas until the new job has its own": at a full holder it can outlast the new job.
        let is_outlasting = || {
            let follows =
                |next: &Tracked<'_>| next.origins.iter().any(|entry| entry.source == Some(job.index));
            // An at-most-once job needs no replica after its delivery.
            let is_over = |next: &Tracked<'a>| {
                is_ended(next)
                    || next.expires <= at
                    || (next.retry == 0 && next.deliveries.iter().any(|delivery| delivery.at <= at))
            };
            matches!(self.end_of(job, at), Some("moved" | "dead-lettered"))
                && self.members(job.family).any(|next| follows(next) && next.born() <= at && is_over(next))
        };
        let is_ending = is_ended(job)
            || is_restored
            || is_outlasting()
            || sources.any(|source| is_ended(&self.jobs[source]))
            || self.members(job.family).any(|parent| {
                // A command ends a job that its owner, behind a slow link, may be fanning out: "restored when it ends".
                let is_crossed = || {
                    self.is_discarded(parent, later) && self.timeline.has_fault(parent.holders(at), at, at)
                };
                // Holders "normally learn of it one round trip later", also of CANCEL KEY and CANCEL IN.
                let is_cancelled = || self.is_cancelled_in_bulk(parent, parent.gone().min(later));
                !parent.was_queued() && (is_ended(parent) || is_cancelled() || is_crossed())
            });
        // A purge is a background scan at each node. Other ends take long only to reach a node that was away.
        let may_linger = || match self.end_of(job, at) {
            // "The lone node keeps delivering the jobs that it holds": one may drop a job that the other has dead-lettered.
            Some("dead-lettered") => self.is_dropped(job, at) && !self.timeline.is_quiet(at, at),
            None | Some("moved") => false,
            Some(_) => {
                self.is_purged(&job.queue, job.family, self.first_created(job), at)
                    || !self.timeline.is_quiet(job.born(), at)
            }
        };
        // "A power loss revives a holder's unsynced AOF": what follows from that has no replicas before it.
        let precedes_crash =
            self.timeline.during(at, job.born()).any(|fault| fault.kind.is_crash() && fault.from > at);
        let exists = job.born() <= at + SECOND && !precedes_crash;
        exists
            // A replica that a power loss revives, or that arrives late, does not count as the job surviving.
            && job.between(at.max(job.born()), later).all(|sample| sample.held != 0)
            && !(job.between(job.born(), at).any(|sample| sample.held == 0) && self.end_of(job, at).is_some())
            && !is_ending
            && !may_linger()
    }

    /// Whether a purge, a cancellation or a REPLACE may have ended the job by then.
    fn is_discarded(&self, job: &Tracked<'a>, at: u64) -> bool {
        self.is_purged(&job.queue, job.family, job.created, at)
            || self.is_replaced(job, at)
            || self.is_cancelled_in_bulk(job, at)
            || job.effective(&["CANCEL"]).any(|call| call.sent <= at)
    }

    /// Dead letters and moved jobs "are as safe as their source". Once that is discarded, they depend on repair.
    fn has_lost_its_source(&self, job: &Tracked<'a>, at: u64) -> bool {
        let mut sources = job.origins.iter().filter_map(|entry| Some(&self.jobs[entry.source?]));
        (job.dead_from.is_some() || job.may_be_from(Origin::Move))
            && sources.any(|source| self.is_discarded(source, at) || self.is_dropped(source, at))
    }

    /// Counts the replicas that were lost because they were never written. A node whose disk is full "takes no
    /// replicas": it keeps those of bound jobs and dead letters only until its process ends.
    fn unwritten_replicas(&self, index: usize, from: u64, to: u64) -> u32 {
        let is_lost = |full: &&Disruption| {
            let is_unwritten = |job: &Tracked<'_>| {
                let is_made = |entry: &Entry| entry.fanned_out || entry.origin == Origin::DeadLetter;
                job.origins.iter().any(is_made) && full.overlaps(job.born(), job.born())
            };
            let stops = |entry: &Disruption| entry.kind.is_exclusive() && entry.affects(1 << full.node);
            full.kind.stops_writes()
                && self.members(index).any(|job| is_unwritten(job) && job.holders(to) & 1 << full.node != 0)
                && self.timeline.during(full.from, full.recovered().min(to)).any(stops)
        };
        self.timeline.during(from, to).filter(is_lost).count() as u32
    }

    /// The job with its possible ancestors and descendants. Their replicas stand in for its own during a hand-off or a fan-out.
    /// Those of its siblings in other bound queues do not.
    fn lineage(&self, job: &Tracked<'a>) -> Vec<&Tracked<'a>> {
        let is_related = |other: &&Tracked<'a>| {
            self.ancestors(job).contains(&other.index) || self.ancestors(other).contains(&job.index)
        };
        self.members(job.family).filter(is_related).collect()
    }

    /// Returns the job and the jobs that it may derive from.
    fn ancestors(&self, job: &Tracked<'a>) -> BTreeSet<usize> {
        let (mut found, mut open) = (BTreeSet::new(), vec![job.index]);
        while let Some(index) = open.pop() {
            if found.insert(index) {
                let origins = &self.jobs[index].origins;
                open.extend(origins.iter().filter_map(|entry| entry.source));
                // The job of a topic is never queued. It fans out, or becomes a dead letter if it matches no binding or a
                // bound queue overflows.
                let is_fanned_out = origins.iter().any(|entry| entry.fanned_out);
                let is_parent = |other: &&Tracked<'a>| {
                    let is_its_letter = self.jobs[index].dead_from.as_deref().is_some_and(|from| {
                        let mut bindings = self.effective("QBIND").map(|call| (call.word(1), call.word(2)));
                        from == other.queue || bindings.any(|binding| binding == (&other.queue, from))
                    });
                    other.index < index && !other.was_queued() && (is_fanned_out || is_its_letter)
                };
                open.extend(self.members(job.family).filter(is_parent).map(|parent| parent.index));
            }
        }
        found
    }

    /// Whether the job was created during a disruption in a way that allows it fewer replicas at first. For example,
    /// "A dead letter that is created while holders are down gets its missing replicas when they return."
    fn may_begin_with_fewer(&self, job: &Tracked<'a>, at: u64) -> bool {
        let is_bound_letter =
            job.origins.iter().all(|entry| entry.fanned_out && entry.origin == Origin::DeadLetter);
        // "The lone node keeps delivering the jobs that it holds": the other holders may have replaced the source by another successor.
        let shares_source = |entry: &Entry| {
            entry.source.is_some()
                && job.origins.iter().any(|own| own.source == entry.source && own.origin != entry.origin)
        };
        let has_rival = self
            .members(job.family)
            .any(|other| other.index != job.index && other.origins.iter().any(shares_source));
        (job.attribute("prepared-job").is_some()
            || is_bound_letter
            || has_rival
            || self.has_lost_its_source(job, at))
            && !self.timeline.is_quiet(job.born(), job.born())
    }

    /// Checks how many nodes have the job, or another one of its lineage. True if it has reported a violation.
    fn check_count(&self, job: &Tracked<'a>, lineage: &[&Tracked<'a>], promise: Promise, at: u64) -> bool {
        let (index, family) = (job.family, self.family(job));
        // Replicas that are in transit count too.
        let samples = lineage.iter().flat_map(|job| job.between(at, at + SECOND));
        let holders = samples.fold(0, |nodes, sample| nodes | sample.held);
        if holders.count_ones() >= promise.wanted || !self.survives(job, at) {
            return false;
        }
        // `check_repair` checks such a job once repair has had enough time.
        if at < job.born() + SECOND && self.has_lost_its_source(job, at) {
            return false;
        }
        let repaired = self.timeline.last_repaired(at);
        // Once repair is due, all wanted replicas must exist. Before that, the confirmed ones must, less those that
        // were lost.
        let is_due = repaired == at && at > family.finished + self.timeline.repair_time;
        let since = repaired.max(family.sent);
        let staying = self.timeline.fewest_staying(since, at);
        let lost = self.timeline.data_losses(self.holders_of_family(index, 0, at), since, at)
            + self.unwritten_replicas(index, since, at);
        let (kind, needed) = match is_due {
            true if self.may_refuse_copies(index, 0, at) => {
                ("repair-blocked-by-pause", promise.wanted.min(staying))
            }
            true => ("replicas-not-repaired", promise.wanted.min(staying)),
            // The TTL of a source ends whether or not its dead letter could be copied.
            false
                if self.members(index).any(|job| (since..=at + SECOND).contains(&job.expires))
                    && !self.timeline.is_quiet(since, at) =>
            {
                return false;
            }
            // A status check that is created during a fault gets the replicas that can be made, as a dead letter does. The
            // jobs into which such a letter fans out have no more.
            false if self.may_begin_with_fewer(job, at) => return false,
            false => {
                let takers = staying.saturating_sub(self.timeline.failed_during_drains(since, at));
                ("replicas-lowered", promise.confirmed.min(takers).saturating_sub(lost))
            }
        };
        let is_short = holders.count_ones() < needed;
        if is_short {
            self.report(
                kind,
                at,
                family.body,
                format!("[{}] have a copy of {}; {needed} nodes must", show_nodes(holders), job.id),
            );
        }
        is_short
    }
}
