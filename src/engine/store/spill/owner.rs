//! The owners of spillable bodies: jobs, and outcomes that retain a body. Reads an owner's body, and replaces it by a
//! reference into a segment file or back.
//!
//! An outcome's extra `RETAINED` holds the retained job, and `SPILLED` the location of its body if that is on disk.

use crate::aof::BodySource;
use crate::engine::api::reply::JobDetails;
use crate::engine::api::{BodyView, Effects, JobBody, Reply};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::Job;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::journal::Change;
use crate::engine::store::phase::Phase;
use crate::types::extras::{RETAINED, SPILLED};
use crate::types::{Extras, JobId, RetainedJob, SpilledBody, spill_retained_body};

/// Identifies the owner of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// The job in this slot of the job table. The slot may be reused for another job while a segment is written. That
    /// is harmless: `Spiller::assign_bodies` replaces only a body that equals the one in the segment.
    Job(u32),
    Outcome(JobId),
}

/// Returns a job's body if it may be spilled or compacted. A job that is still replicating is skipped: it has no AOF
/// record yet, and its body will probably be sent again.
pub(super) fn body_of_job(job: &Job) -> Option<BodySource<'_>> {
    match (job.body(), job.phase) {
        (_, Phase::Ended) => None,
        (BodyView::Spilled(at), _) => Some(BodySource::Spilled(at)),
        (_, Phase::Replicating) => None,
        (BodyView::Small(bytes), _) => Some(BodySource::Bytes(bytes)),
        (BodyView::Shared(bytes), _) => Some(BodySource::Shared(bytes)),
    }
}

/// Returns the body that an outcome retains, if any.
pub(super) fn body_of_outcome<'a>(extras: &'a Extras<'_>) -> Option<BodySource<'a>> {
    let retained = RetainedJob::read(extras.get(RETAINED)?)?;
    Some(SpilledBody::of(extras).map_or(BodySource::Bytes(retained.body), BodySource::Spilled))
}

impl Owner {
    pub(super) fn body(self, store: &Store) -> Option<BodySource<'_>> {
        match self {
            Owner::Job(slot) => body_of_job(store.jobs.get(JobIndex(slot))?),
            Owner::Outcome(id) => body_of_outcome(&store.outcomes.get(&id)?.extras),
        }
    }

    pub(super) fn id(self, store: &Store) -> JobId {
        match self {
            Owner::Job(slot) => store.jobs[JobIndex(slot)].id,
            Owner::Outcome(id) => id,
        }
    }
}

impl JobTable {
    /// Asks the driver (the I/O layer) to read the body that `details` lack because it is spilled.
    pub(crate) fn request_body_for_details(&self, details: &JobDetails, out: &mut Effects) {
        // Details without a queue are those of a placeholder for an acknowledgement, which has no body.
        if details.body.is_none()
            && details.queue.is_some()
            && let Some(at) = self.find(&details.id).and_then(|index| self[index].body().spilled())
        {
            out.request_body_for_details(details.id, at);
        }
    }

    /// Asks the driver to read the spilled bodies that the job details in `reply` lack.
    pub(crate) fn request_bodies_for_reply(&self, reply: &Reply, out: &mut Effects) {
        match reply {
            Reply::Job(job) | Reply::JobAndWorker(job) => self.request_body_for_details(job, out),
            Reply::Status(report) => {
                self.request_body_for_details(report.letter.as_ref().unwrap_or(&report.job), out)
            }
            Reply::JobScanAll { jobs, .. } => {
                jobs.iter().for_each(|job| self.request_body_for_details(job, out))
            }
            _ => {}
        }
    }
}

impl Store {
    /// Replaces a job's body by an equal one in memory, if it is spilled.
    pub(crate) fn replace_spilled_body(&mut self, index: JobIndex, body: JobBody) {
        if let Some(at) = self.jobs[index].body().spilled() {
            // As after a compaction, the job needs the segment until its new AOF record is durable. This mark keeps
            // the segment from being emptied early (`Segments::finished`).
            self.memory.segments.note_compacted(at.segment);
            self.store_body(index, body);
        }
    }

    /// Sets a job's body, in memory or spilled, and updates the memory accounting.
    fn store_body(&mut self, index: JobIndex, body: JobBody) {
        self.replace_body(index, body);
        if self.jobs[index].has_extras() {
            self.reserve_memory_for(index);
        }
        // Only a complete record contains the body or its location, so log the job as if it were new.
        self.journal.mark_changed(index, Change::New);
    }

    /// Removes the retained job from an outcome if its body is at `at`, and returns whether it did. Other holders keep
    /// their own copies.
    pub(crate) fn drop_retained_body(&mut self, id: JobId, at: SpilledBody) -> bool {
        let outcome = self.outcomes.get(&id).filter(|outcome| SpilledBody::of(&outcome.extras) == Some(at));
        let Some(outcome) = outcome else { return false };
        let (until, mut extras) = (outcome.until, outcome.extras.clone());
        extras.remove(RETAINED);
        extras.remove(SPILLED);
        self.replace_outcome(id, until, extras);
        true
    }

    /// Returns the location of each spilled body, once for each of its owners.
    pub(crate) fn spilled_bodies(&self) -> impl Iterator<Item = SpilledBody> {
        let of_jobs = self.jobs.iter().filter_map(|(_, job)| job.body().spilled());
        // Position 0 is the start of the outcome table.
        let all_outcomes = self.outcomes.from(0);
        of_jobs.chain(all_outcomes.filter_map(|(.., outcome)| SpilledBody::of(&outcome.extras)))
    }
}

/// Replaces an owner's body by a reference to an equal body at `at`, and logs the change.
pub(super) fn refer_to(store: &mut Store, owner: Owner, at: SpilledBody) {
    match owner {
        Owner::Job(slot) => store.store_body(JobIndex(slot), JobBody::Spilled(at)),
        Owner::Outcome(id) => {
            let outcome = store.outcomes.get(&id).expect("its body was just compared");
            store.replace_outcome(id, outcome.until, spill_retained_body(&outcome.extras, at));
        }
    }
}
