//! ADDJOB and ADDJOBS.

use super::admit::{self, Spec};
use super::origin::Origin;
use super::targets;
use crate::engine::api::effect::{Effects, Hold};
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::{AddJob, AddJobs, Replication};
use crate::engine::replication::pending::Then;
use crate::engine::replication::{Replicator, create};
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::lifecycle::create::Draft;
use crate::engine::store::tenants::Usage;
use crate::types::{BodyArg, Ctime};

/// ADDJOB.
pub(crate) fn add_job(
    store: &mut Store,
    replicator: &mut Replicator,
    client: ClientId,
    job: AddJob<'_>,
    out: &mut Effects,
) {
    add(store, replicator, Spec::of(job), Origin::Client, Then::Reply(client), out);
}

/// Creates a job if it is admitted. `then` hears of the job or of the refusal.
#[inline(always)]
pub(crate) fn add(
    store: &mut Store,
    replicator: &mut Replicator,
    spec: Spec<'_>,
    origin: Origin,
    then: Then,
    out: &mut Effects,
) {
    match admit::admit(store, replicator, spec, origin) {
        Ok(draft) => _ = replicator.create(store, draft, then, out),
        Err(refusal) => replicator.not_created(store, then, refusal, out),
    }
}

/// ADDJOBS.
pub(crate) fn add_jobs(
    store: &mut Store,
    replicator: &mut Replicator,
    client: ClientId,
    request: AddJobs<'_>,
    out: &mut Effects,
) {
    let AddJobs { model, bodies } = request;
    let bytes: usize = bodies.iter().map(|body| body.len()).sum();
    let usage = Usage { jobs: bodies.len() as u64, bytes: bytes as u64 };
    if let Err(refusal) = store.check_memory_for(&model.extras, usage) {
        return out.reply(client, Reply::Refused(refusal));
    }
    // The jobs share the name of their queue, but their records do not.
    if store.exceeds_log_limit(bodies.len() * model.queue.len()) {
        return out.reply(client, Reply::Refused(Refusal::RecordsTooLarge));
    }
    let (batch, queue) = (Some(usage), model.queue);
    let draft = match admit::admit(store, replicator, Spec { batch, ..Spec::of(model) }, Origin::Client) {
        Ok(draft) => draft,
        Err(refusal) => return out.reply(client, Reply::Refused(refusal)),
    };
    store.rt.effort.add_jobs(bodies.len());
    let routes_by_body = targets::routes_by_body(store, queue);
    let make = |(number, body): (u64, BodyArg<'_>)| {
        let ctime = draft.ctime.map(|first| Ctime(first.0 + number));
        let extras =
            routes_by_body.then(|| targets::narrow_targets(store, queue, &draft.extras, body.bytes()));
        let mut draft = Draft { body: body.into(), ctime, ..draft.clone() };
        if let Some(extras) = extras {
            draft.extras = extras;
        }
        store.make(draft)
    };
    let jobs: Vec<JobIndex> = (0..).zip(bodies).map(make).collect();
    if create::needs_others(store, &draft) && draft.replication != Replication::Async {
        // One message carries a batch only if it is short, and has the extras of its jobs once.
        let bytes = if routes_by_body { usize::MAX } else { bytes };
        return replicator.wait_for_batch(store, client, jobs, &draft, bytes, out);
    }
    if draft.replication == Replication::OnDisk {
        store.hold_replies(Hold::Disk);
    }
    let ids = jobs.iter().map(|index| store.jobs[*index].id).collect();
    for index in jobs {
        replicator.begin(store, index, draft.replicate, draft.kept_here, out);
    }
    out.reply(client, Reply::JobIds(ids));
}
