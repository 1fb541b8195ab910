//! ADDJOB … RERUN: a run begins after the command, even if the key's job is already running.
//!
//! The job takes the key if that is free. Otherwise it takes a second key, and replaces the job that waits there. So the first
//! job keeps its place in a backlog, and the command always adds a job, whatever an outdated replica says of the first. All are
//! in one group, which runs them in order.
//!
//! The job under the other key is then *superseded*: it may still run, but is not retried, so that the new job does not wait
//! for its backoff (`features/replacing.rs`).

use super::{AddRequest, KeyLookups, KeyOperation, Waiter};
use crate::engine::api::request::repeats::Repeat;
use crate::engine::api::{AddJob, AddUnique, ClientId, Effects, Unique};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::Event;
use crate::types::extras::PLACE;
use crate::types::limits::SECOND_RUN_KEY_PREFIX;
use crate::types::{JobId, JobImage, KeyMark, Millis};

/// A new job under the first key, which supersedes an earlier one under the second.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine::admission) struct Newer {
    /// Its sequence number in the group.
    place: u64,
    /// Whether it has REPLACE, so that the earlier job does not run either unless it has begun.
    replaces: bool,
}

impl KeyLookups {
    /// Adds a job under the second key, because `first` has the first.
    pub(super) fn add_second_run(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        (client, queue): (Option<ClientId>, &[u8]),
        AddRequest { job, unique, deadline, .. }: AddRequest,
        first: JobId,
        out: &mut Effects,
    ) {
        let timeout = Millis(if deadline.is_never() { 0 } else { deadline.since(local.store.now).0.max(1) });
        let (key, repeat) = (second_key(&unique.key), Some(Repeat::RerunAfter(first)));
        let (job, unique) =
            (AddJob { queue, timeout, ..job }, Unique { key, repeat, replace: true, ..unique });
        self.add_unique(local, replicator, client, AddUnique { job, unique }, out);
    }

    /// Supersedes the job under the other key, now that `job` exists.
    pub(super) fn supersede_other_run(&mut self, local: &mut Local, unique: &Unique, job: JobId) {
        match unique.repeat {
            Some(Repeat::RerunAfter(first)) => local.store.emit(Event::Superseded(first)),
            Some(Repeat::Rerun) => {
                let Some(job) = local.store.jobs.by_id(&job) else { return };
                let Some(place) = local.store.jobs.extras(job).number(PLACE) else { return };
                let (queue, key) = (local.store.queues.name(job.queue).to_vec(), second_key(&unique.key));
                let operation = KeyOperation::Supersede(Newer { place, replaces: unique.replace });
                self.search(local, KeyMark::new(&queue, &key), &queue, &key, Waiter::new(None, operation));
            }
            Some(Repeat::Once) | None => {}
        }
    }
}

impl Newer {
    /// Supersedes the job that a search has found under the second key, unless that was added later.
    pub(super) fn supersede(self, local: &mut Local, id: JobId, image: Option<&JobImage<'_>>) {
        let own = || local.store.jobs.extras(local.store.jobs.by_id(&id)?).number(PLACE);
        if image.and_then(|image| image.extras.number(PLACE)).or_else(own).is_some_and(|it| it < self.place) {
            local.store.emit(if self.replaces { Event::Followed(id) } else { Event::Superseded(id) });
        }
    }
}

fn second_key(key: &[u8]) -> Box<[u8]> {
    [SECOND_RUN_KEY_PREFIX, key].concat().into()
}
