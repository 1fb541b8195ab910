//! Finishes a step: delivers the events of the lower layers, and serves the queues that have changed. Also
//! dispatches client disconnects, client timeouts and the driver's events about spilled bodies.

use crate::engine::Engine;
use crate::engine::api::spill::{Fetch, Purpose, SpillInput};
use crate::engine::api::{ClientId, Effect, Effects, Refusal, Reply};
use crate::engine::features::bulk::purge;
use crate::engine::features::history::read;
use crate::engine::features::job_commands::Context;
use crate::engine::features::query::dashboard;
use crate::engine::features::topics::fan_out;
use crate::engine::features::{FeatureSet, fencing, overflow, prepared};
use crate::engine::local::Local;
use crate::engine::replication::drain::outcome_transfer;
use crate::engine::replication::repair::unreadable;
use crate::engine::replication::{Replicator, ownership, send};
use crate::engine::runtime::{Event, Lifecycle, WaitsFor};
use crate::engine::store::{BodyReads, Phase};
use crate::types::{EndReason, JobId, NodeId, NodeIndex, ReadFailure};

impl Engine {
    /// Does the work that a step has deferred to its end. Most steps defer nothing.
    #[inline]
    pub(crate) fn settle(&mut self, out: &mut Effects) {
        if !self.local.store.agenda.ready.is_empty()
            || !self.local.store.agenda.events.is_empty()
            || !self.local.rt.outbox.is_empty()
            || self.local.store.jobs.groups().has_changed()
            || self.delivery.has_messages()
            || self.searches.has_ready()
        {
            self.settle_all(out);
        }
    }

    /// Repeats the deferred work until none is left. Never inlined, so that a step without any pays only for
    /// the checks in `settle`.
    #[inline(never)]
    fn settle_all(&mut self, out: &mut Effects) {
        loop {
            self.deliver_events(out);
            send::flush_outbox(&mut self.local, out);
            self.delivery.follow_groups(&mut self.local, out);
            let mut served = 0;
            while let Some(name) = self.local.store.agenda.ready.get(served).copied() {
                served += 1;
                // A queue is listed once for each of its jobs that was delivered or queued, so skip
                // consecutive duplicates.
                if self.local.store.agenda.ready.get(served) != Some(&name) {
                    self.delivery.serve_waiters(&mut self.local, name, out);
                    overflow::enforce_capacity(&mut self.local, &mut self.replicator, name, out);
                    self.delivery.apply_limits(&mut self.local, name, out);
                    self.delivery.inform_peers(&mut self.local, name, out);
                }
            }
            self.local.store.agenda.ready.clear();
            // The last two calls do work, and return whether there was any.
            if self.local.store.agenda.events.is_empty()
                && self.local.rt.outbox.is_empty()
                && !self.local.store.jobs.groups().has_changed()
                && !self.delivery.resume_after_reports(&mut self.local, out)
                && !self.searches.start_ready_searches(&mut self.local, &mut self.replicator, out)
            {
                return self.delivery.send_messages(&mut self.local, out);
            }
        }
    }

    /// Delivers the queued events in order, including those that their handlers emit.
    #[inline]
    pub(crate) fn deliver_events(&mut self, out: &mut Effects) {
        while let Some(event) = self.local.store.agenda.events.pop_front() {
            self.deliver_event(event, out);
        }
    }

    #[inline(never)]
    fn deliver_event(&mut self, event: Event, out: &mut Effects) {
        let Engine { local, replicator, delivery, searches, features } = self;
        match event {
            Event::Lifecycle(event) => self.broadcast(&event, out),
            Event::HeldJobDue(job) => parked_job_due(local, replicator, &job, out),
            Event::PreparedJobResolved { job, queue, created, first, was_owner } => {
                prepared::withdraw_status_checks(
                    local, replicator, &job, &queue, created, first, was_owner, out,
                )
            }
            Event::OutcomeRecorded(job) => replicator.offer_outcome(&mut local.store, job),
            Event::RecordChanged { job, counts } => ownership::announce(local, &job, counts, out),
            Event::BecameReplica(job) => replicator.became_replica(local, &job),
            Event::ReplicasWanted(job) => replicator.repair_soon(local, &job),
            Event::JobArrived { queue, from } => delivery.job_arrived(&mut local.store, queue, from),
            Event::TooManyTombstones => features.deletions.collect(local, out),
            Event::PeerHasPolicies | Event::WasSilent | Event::PartialPartitionChanged => {
                delivery.repeat_permit_requests(&mut local.store)
            }
            Event::TransferredJobEnded { job, from } => {
                delivery.transferred_job_ended(&mut local.store, &job, from)
            }
            Event::Acquired(_)
            | Event::KeyResolved { .. }
            | Event::CommitChecked { .. }
            | Event::SuspendForKey { .. }
            | Event::Followed(_)
            | Event::Superseded(_)
            | Event::SuccessUnclaimed { .. }
            | Event::ResumeSuspended(..) => {
                command_event(features, &mut Context { local, replicator, searches, out }, event)
            }
            Event::SuspendedForKey { key, job, result, due_within } => {
                searches.suspended(local, replicator, key, job, (result, due_within), out)
            }
            Event::FanOutUnconfirmed { node, created } => {
                replicator.check_fan_out(&mut local.store, node, created)
            }
            Event::ImportedIntoTopic(job) => fan_out::check_import(local, replicator, &job, out),
            Event::BindingLearned => features.missed_bindings.look_for_missed_bindings(&mut local.store),
            Event::KeyedJobCreated { key, job } => searches.on_job_created(local, replicator, key, job, out),
            Event::KeyedJobRefused { key, why } => searches.key_refused(local, key, why, out),
            Event::KeyedJobLate { key, job } => {
                searches.on_replication_timeout(local, replicator, key, job, out)
            }
            Event::UniqueJobSettled { origin, result } => {
                features.unique_job_settled(local, replicator, searches, origin, result, out)
            }
            Event::JobFound(lookup) => features.explain_wait(local, delivery, lookup, out),
            Event::Dependency(_) | Event::WaitExplained(_) | Event::CallbackRepeated { .. } => {
                features.on_batch_event(local, replicator, event, out)
            }
            Event::KeyedJobFound { client, show } => features.statuses.show_global(local, client, *show, out),
            Event::PurgeNameChecked { client, name, filter } => {
                features.purge_named(local, client, &name, filter, out)
            }
            Event::Purged(name) => {
                searches.refuse_purged(local, out);
                features.queues_were_purged(local, replicator, &name, out)
            }
            Event::QueuePurged(queue) => features.purges.queue_was_purged(local, replicator, queue, out),
            Event::PurgedJobSkipped(job) => purge::end_skipped(local, replicator, job, out),
            Event::Evicted(job) => _ = replicator.end_by_id(local, job, EndReason::Evicted, out),
            Event::KeyedJobTakenOver(job) => features.schedules.job_taken_over(local, job, out),
            Event::ScheduleChanged(name) => features.schedules.schedule_changed(&mut local.store, &name),
        }
    }

    /// Passes a lifecycle event to every component, lowest layer first.
    pub(crate) fn broadcast(&mut self, event: &Lifecycle, out: &mut Effects) {
        self.replicator.on_lifecycle(&mut self.local, event, out);
        self.delivery.on_lifecycle(&mut self.local, event, out);
        self.searches.on_lifecycle(event, self.local.store.now);
        self.features.on_lifecycle(&mut self.local, event, out);
    }

    /// Unblocks a client that has disconnected, and notifies the component that it was waiting for.
    pub(crate) fn client_gone(&mut self, client: ClientId, out: &mut Effects) {
        match self.local.rt.blocked.remove(client) {
            Some(WaitsFor::Job(slot)) => self.delivery.drop_waiter(&mut self.local, slot),
            Some(what @ (WaitsFor::Replicas(_) | WaitsFor::Batch(_))) => {
                self.replicator.producer_gone(&mut self.local, what, out)
            }
            Some(WaitsFor::Outcomes) => {
                self.features.end_waits.drop_wait(&mut self.local, &mut self.features.watch, client)
            }
            Some(WaitsFor::Key | WaitsFor::Nodes) | None => {}
        }
    }

    /// Times out a batch of the blocked clients whose deadlines have passed.
    pub(crate) fn time_out_clients(&mut self, out: &mut Effects) {
        const TIMEOUTS_PER_ROUND: usize = 256;
        for _ in 0..TIMEOUTS_PER_ROUND {
            let Some((client, what)) = self.local.rt.blocked.pop_overdue(self.local.store.now) else {
                return;
            };
            match what {
                WaitsFor::Job(slot) => self.delivery.time_out_waiter(&mut self.local, slot, out),
                WaitsFor::Outcomes => self.features.end_waits.answer_wait(
                    &mut self.local,
                    &mut self.features.watch,
                    client,
                    out,
                ),
                WaitsFor::Replicas(_) | WaitsFor::Batch(_) | WaitsFor::Key | WaitsFor::Nodes => {
                    unreachable!("their owners set no deadline")
                }
            }
        }
    }

    /// Deletes all jobs, queues and policies, and replies to the clients that wait for any of them.
    pub(crate) fn flush(&mut self, out: &mut Effects) {
        for (client, what) in self.local.rt.blocked.all() {
            match what {
                WaitsFor::Job(_) => self.local.rt.blocked.answer(client, Reply::NoJob, out),
                WaitsFor::Replicas(_) | WaitsFor::Batch(_) | WaitsFor::Key => {
                    self.local.rt.blocked.answer(client, Reply::Refused(Refusal::GoneBeforeReplicated), out)
                }
                WaitsFor::Outcomes => self.features.end_waits.answer_wait(
                    &mut self.local,
                    &mut self.features.watch,
                    client,
                    out,
                ),
                // The round of requests to the other nodes runs to its end, and replies then.
                WaitsFor::Nodes => {}
            }
        }
        self.local.rt.outbox = Default::default();
        self.local.store.flush_jobs();
        self.local.policies.forget(&mut self.local.store);
        self.local.store.journal.flushed();
        self.broadcast(&Lifecycle::Flushed, out);
    }

    /// Handles an event of the driver about spilled bodies.
    pub(super) fn spill_input(&mut self, input: SpillInput<'_>, out: &mut Effects) {
        let Engine { local, replicator, .. } = self;
        match input {
            SpillInput::Work => {
                local.store.spill.suspects.begin_probes(&local.store.jobs, out);
                let done = local.spiller.spill_some(&mut local.store);
                done.corrupt
                    .into_iter()
                    .for_each(|(id, at)| replicator.drop_corrupt_body(local, id, at, out));
                done.to_write.into_iter().for_each(|segment| out.push(Effect::WriteSegment(segment)));
            }
            SpillInput::Written { number, result } => {
                let now = local.store.now;
                self.segments_mut().set_written(now, number, result);
            }
            SpillInput::ReadFailed(body) if body.failure() == Some(ReadFailure::Corrupt) => {
                replicator.drop_corrupt_body(local, body.job(), body.at(), out);
            }
            SpillInput::ReadFailed(body) => {
                local.store.spill.suspects.note_unreadable(&local.store.memory.segments, body.at());
                replicator.request_body(local, body.job(), body.at(), out);
            }
            SpillInput::Postpone(job) => local.store.postpone_unread(job),
            SpillInput::RenewLeases(jobs) => jobs.iter().for_each(|job| local.store.renew_unsent(job)),
            SpillInput::Resume(fetch) => self.resume(*fetch, out),
        }
    }

    /// Resumes the operation that waited for the bodies of a fetch.
    fn resume(&mut self, fetch: Fetch, out: &mut Effects) {
        let Engine { local, replicator, searches, features, .. } = self;
        let reads = BodyReads::of(&fetch.bodies);
        let find = |id: &NodeId| {
            if *id == local.nodes.me() { Some(NodeIndex::MYSELF) } else { local.nodes.find_member(id) }
        };
        match fetch.purpose {
            Purpose::Page { asked_by, request_id, request } => {
                let Some(node) = find(&asked_by) else { return };
                if let Some(page) = dashboard::answer_page(local, node, request_id, &request, &reads, out) {
                    features.pages.page_arrived(local, node, request_id, page, out);
                }
            }
            Purpose::Retained { asked_by, request_id, range } => match find(&asked_by) {
                Some(NodeIndex::MYSELF) => {
                    if let Some(page) =
                        features.readings.answer_locally(local, request_id, range, &reads, out)
                    {
                        features.replays.replay_page(local, replicator, searches, page, out);
                    }
                }
                Some(node) => read::answer_node(local, node, request_id, range, &reads, out),
                None => {}
            },
            Purpose::Bulk { asked_by, request } => {
                features.bulk.resume_bulk(local, replicator, asked_by, request, &reads, out);
            }
            Purpose::Probe => local.store.spill.suspects.finish_probes(&fetch.bodies),
            Purpose::Filters => local.store.on_filter_bodies_fetched(fetch.bodies),
            Purpose::Body { id, to } => {
                let Some(node) = find(&to) else { return };
                unreadable::send_body(local, id, node, &reads, out);
            }
            Purpose::Outcome { id, to } => {
                let Some(node) = find(&to) else { return };
                outcome_transfer::send_outcome(local, id, node, &reads, out);
            }
        }
    }
}

/// Continues a job that is due but enters no queue: checks on a prepared job, or fans out a topic job.
fn parked_job_due(local: &mut Local, replicator: &mut Replicator, job: &JobId, out: &mut Effects) {
    let Some(index) = local.store.jobs.find(job).filter(|index| local.store.jobs[*index].is_owned()) else {
        return;
    };
    match local.store.jobs[index].phase {
        Phase::Prepared => prepared::check_on_prepared(local, replicator, index, out),
        Phase::AwaitingFanOut => fan_out::fan_out(local, replicator, index, out),
        _ => {}
    }
}

/// Dispatches the events that begin or continue a command at a job's owner.
fn command_event(features: &mut FeatureSet, cx: &mut Context<'_>, event: Event) {
    match event {
        Event::Acquired(job) => features.commands.job_acquired(cx, job),
        Event::KeyResolved { job, client, holder } => features.commands.key_resolved(cx, job, holder, client),
        Event::CommitChecked { job, client, end } => features.commands.commit_checked(cx, job, client, end),
        Event::SuspendForKey { key, job } => features.suspend_for_key(cx, key, job),
        Event::ResumeSuspended(job, how) => features.resume_suspended(cx, job, how),
        Event::Followed(job) => features.note_follower(cx, job),
        Event::Superseded(job) => features.note_superseded(cx, job),
        Event::SuccessUnclaimed { job, client, result } => {
            fencing::acknowledge_unclaimed(cx, job, client, result.as_deref())
        }
        _ => unreachable!("the caller has handled the others"),
    }
}
