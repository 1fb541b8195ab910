//! Executes ADDJOB and ADDJOBS: admits the jobs, creates them, and starts their replication.
//!
//! Admission (`admit.rs`) turns a request into a draft. The jobs of a batch differ only in their bodies, so a
//! batch is admitted once, as a *model* job without a body. A job for a topic lists the bound queues in its
//! extras.

use super::admit::{self, Spec};
use super::costs::check_memory_for;
use super::origin::Origin;
use super::routes::{self, Routes};
use super::targets;
use crate::engine::api::request::AddJobs;
use crate::engine::api::{AddJob, ClientId, Effects, Hold, Refusal, Replication, Reply, Unique};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::create;
use crate::engine::replication::adding::pending::Requester;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Draft, Store, Usage};
use crate::types::extras::COST;
use crate::types::{BodyArg, Ctime, Extras};

/// Executes ADDJOB.
pub(crate) fn add_job(
    local: &mut Local,
    replicator: &mut Replicator,
    client: ClientId,
    job: AddJob<'_>,
    out: &mut Effects,
) {
    if job.maxlen.is_some()
        && let Err(refusal) = targets::check_options(&local.store, &job, None)
    {
        return out.reply(client, Reply::Refused(refusal));
    }
    add(local, replicator, Spec::of(job), Origin::Client, Requester::Client(client), out);
}

/// Creates a job if it is admitted. `requester` says who is notified of the new job or of the refusal.
#[inline(always)]
pub(crate) fn add(
    local: &mut Local,
    replicator: &mut Replicator,
    spec: Spec<'_>,
    origin: Origin,
    requester: Requester,
    out: &mut Effects,
) {
    match admit::admit(local, replicator, spec, origin) {
        Ok(draft) => _ = replicator.create(local, draft, requester, out),
        Err(refusal) => replicator.notify_not_created(local, requester, refusal, out),
    }
}

/// Checks the options of a batch, and that all its jobs fit into memory. `unique` has the options of its keys.
pub(crate) fn check_batch(
    store: &Store,
    model: &AddJob<'_>,
    unique: Option<&Unique>,
    usage: Usage,
) -> Result<(), Refusal> {
    targets::check_options(store, model, unique)?;
    check_memory_for(store, &model.extras, usage)
}

/// Gives a job of a batch its entry of COSTS, if there is one.
pub(crate) fn set_cost(extras: &mut Extras<'_>, cost: Option<&u32>) {
    cost.into_iter().for_each(|cost| extras.set(COST, &u64::from(*cost).to_le_bytes()));
}

/// Executes an ADDJOBS without keys.
pub(crate) fn add_jobs(
    local: &mut Local,
    replicator: &mut Replicator,
    client: ClientId,
    request: AddJobs<'_>,
    out: &mut Effects,
) {
    let AddJobs { model, bodies, costs, .. } = request;
    let bytes: usize = bodies.iter().map(|body| body.len()).sum();
    let usage = Usage { jobs: bodies.len() as u64, bytes: bytes as u64 };
    if let Err(refusal) = check_batch(&local.store, &model, None, usage) {
        return out.reply(client, Reply::Refused(refusal));
    }
    // In memory the jobs share their queue's name, but each AOF record repeats it.
    if local.store.journal.exceeds_limit(&local.store.memory, bodies.len() * model.queue.len()) {
        return out.reply(client, Reply::Refused(Refusal::RecordsTooLarge));
    }
    let (batch, queue) = (Some(usage), model.queue);
    // If the filters of a topic read bodies, the jobs of one batch can go to different queues.
    let routes_by_body = targets::routes_by_body(&local.store, queue);
    let routes = routes_by_body.then(|| Routes::find(&local.store, queue, &model.extras, &bodies));
    let spec = Spec { batch, queues_per_job: routes.as_ref().map(Routes::queues_per_job), ..Spec::of(model) };
    let mut draft = match admit::admit(local, replicator, spec, Origin::Client) {
        Ok(draft) => draft,
        Err(refusal) => return out.reply(client, Reply::Refused(refusal)),
    };
    // Count the batch as work, although it is only one request.
    local.store.agenda.effort.add_jobs(bodies.len());
    let own_extras = routes.map(|routes| {
        let all = routes.extras(&draft.extras);
        // Each job starts as a clone of the draft, so remove the model's long target lists from it.
        draft.extras = routes::with_first_targets(&draft.extras, 0);
        all
    });
    let mut own_extras = own_extras.into_iter().flatten();
    let make = |(number, body): (u64, BodyArg<'_>)| {
        // If admission has assigned a creation time, it has reserved consecutive ones for the whole batch.
        let ctime = draft.ctime.map(|first| Ctime(first.0 + number));

        let mut draft = Draft { body: body.into(), ctime, ..draft.clone() };
        if let Some(extras) = own_extras.next() {
            draft.extras = extras;
        }
        set_cost(&mut draft.extras, costs.get(number as usize));
        local.make(draft)
    };
    let jobs: Vec<JobIndex> = (0..).zip(bodies).map(make).collect();
    if create::needs_others(local, &draft) && draft.replication != Replication::Async {
        // A batch fits one message only if it is short and its jobs share their extras, which they do not if
        // they are routed by body or have their own costs. `usize::MAX` makes such a batch count as too long.
        let bytes = if routes_by_body || !costs.is_empty() { usize::MAX } else { bytes };
        return replicator.wait_for_batch(local, client, jobs, &draft, bytes, out);
    }
    // No other node is waited for. With SYNC, the reply must still wait until this node has synced its AOF.
    if draft.replication == Replication::OnDisk {
        local.store.journal.hold_replies(Hold::Disk);
    }
    let ids = jobs.iter().map(|index| local.store.jobs[*index].id).collect();
    for index in jobs {
        replicator.start_without_waiting(local, index, draft.replicate, draft.is_stored_locally, out);
    }
    out.reply(client, Reply::JobIds(ids));
}
