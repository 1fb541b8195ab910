//! Dispatches the requests that add jobs. Before admission, a request may have to wait for the start barrier
//! (`joining.rs`) or for the verification of its token (`fencing.rs`).
//!
//! *Admission* checks a new job against the limits and its queue's policy. THEN adds a job while it acknowledges
//! another, and may present the worker's fencing token. A *unique* job has a key, which `KeyLookups` first looks up on
//! the other nodes.

use super::FeatureSet;
use super::job_commands::Context;
use crate::engine::admission::add;
use crate::engine::admission::owned::OwnedAdd;
use crate::engine::admission::unique::KeyLookups;
use crate::engine::admission::unique::resolve::refusal_unless_repeated;
use crate::engine::api::request::nested::AddRequest;
use crate::engine::api::{ClientId, Effects, OnceAdded, Refusal};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::types::extras::TOKEN;
use crate::types::{JobId, after};

impl FeatureSet {
    /// Handles ADDJOB in any form, THEN and ADDJOBS.
    pub(crate) fn add(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        client: ClientId,
        request: AddRequest<'_>,
        out: &mut Effects,
    ) {
        let is_joining = self.joining.is_waiting();
        match request {
            AddRequest::Job(job) if is_joining => self.joining.hold(local, client, OwnedAdd::plain(job)),
            AddRequest::Batch(jobs) if is_joining => self.joining.hold(local, client, OwnedAdd::batch(jobs)),
            AddRequest::Unique(job) if is_joining => self.joining.hold(local, client, OwnedAdd::unique(job)),
            AddRequest::Job(job) => add::add_job(local, replicator, client, job, out),
            AddRequest::Batch(jobs) if jobs.keys.is_some() => {
                self.keyed_batches.begin(local, client, jobs, out)
            }
            AddRequest::Batch(jobs) => add::add_jobs(local, replicator, client, jobs, out),
            AddRequest::Unique(job) => {
                if let Some(OnceAdded::EndJob { id, .. }) = job.unique.once_added
                    && after::is_awaiting(&job.job.extras)
                    && refusal_unless_repeated(job.job.extras.number(TOKEN)).is_none()
                {
                    self.note_split(local, replicator, id, after::members(&job.job.extras, 0).collect(), out);
                }
                let cx = &mut Context { local, replicator, searches, out };
                if let Some(job) = self.forwards.verify_token(cx, &mut self.commands, client, job) {
                    searches.add_unique(local, replicator, Some(client), job, out);
                }
            }
        }
    }

    /// Passes the result of adding a unique job to the feature that requested it.
    pub(crate) fn unique_job_settled(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        origin: OnceAdded,
        result: Result<JobId, Refusal>,
        out: &mut Effects,
    ) {
        match (origin, result) {
            (OnceAdded::Replayed { task }, result) => {
                self.replays.job_was_replayed(local, replicator, searches, task, result, out)
            }
            (OnceAdded::ScheduleRan { schedule, time }, Ok(job)) => {
                self.schedules.schedule_ran(local, &schedule, time, Some(job), out)
            }
            (OnceAdded::ScheduleRan { schedule, .. }, Err(why)) => {
                self.schedules.schedule_failed(local, &schedule, why, out)
            }
            (OnceAdded::BatchPart { batch, position }, result) => {
                self.keyed_batches.part_is_settled(local, batch, position, result, out)
            }
            // The client has already received the refusal.
            (OnceAdded::EndJob { .. }, _) => {}
        }
    }

    /// Runs the THEN requests whose token verification has finished.
    pub(crate) fn continue_chains(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        out: &mut Effects,
    ) {
        for (client, request) in self.forwards.take_verified() {
            request.run(|job| searches.add_unique(local, replicator, client, job, out));
        }
    }
}
