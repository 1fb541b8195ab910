//! ADDJOBS … KEYED: adds those jobs of a batch whose keys no job has, and replies with the ID for each key.
//!
//! Each job is added as by ADDJOB … DEDUP, with the same guarantees, and many at a time, so that their messages share
//! frames. Such a batch is therefore not atomic. After a refusal no further job is begun, and a repetition of the command
//! adds the rest.

use std::collections::BTreeMap;

use crate::engine::admission::add::{check_batch, set_cost};
use crate::engine::admission::unique::KeyLookups;
use crate::engine::api::request::{AddJobs, BatchKeys};
use crate::engine::api::{
    AddJob, AddUnique, ClientId, Effects, Hold, OnceAdded, Refusal, Replication, Reply, Unique,
};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::replica_wait;
use crate::engine::runtime::WaitsFor;
use crate::engine::store::{Reservation, Usage};
use crate::types::extras::GROUP;
use crate::types::{BodyArg, JobId, Millis, UnixMillis};

/// How many jobs of a batch are under way at once. The jobs of a group go one by one, since a search can take longer
/// than a later one.
const JOBS_AT_ONCE: usize = 256;

#[derive(Debug)]
struct Batch {
    client: ClientId,
    queue: Box<[u8]>,
    /// The options of all jobs, with an empty queue name.
    model: AddJob<'static>,
    window: Millis,
    deadline: UnixMillis,
    /// The keys and bodies of the jobs that are not begun.
    rest: std::vec::IntoIter<(Box<[u8]>, BodyArg<'static>)>,
    costs: Vec<u32>,
    /// An entry for each job that was begun.
    ids: Vec<Option<JobId>>,
    unsettled: usize,
    refusal: Option<Refusal>,
    reservation: Reservation,
}

impl Batch {
    /// Returns how many jobs may be begun now. Waiting until half have settled keeps the frames large.
    fn capacity(&self) -> usize {
        let most = if self.model.extras.get(GROUP).is_some() { 1 } else { JOBS_AT_ONCE };
        let is_due = self.refusal.is_none() && self.unsettled <= most / 2;
        if is_due { self.rest.len().min(most - self.unsettled) } else { 0 }
    }
}

/// The batches with keys that have not been answered.
#[derive(Debug, Default)]
pub(crate) struct KeyedBatches {
    by_number: BTreeMap<u64, Batch>,
    last: u64,
}

impl KeyedBatches {
    /// Returns time 0, which means at once, if a job can be begun.
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.by_number.values().any(|batch| batch.capacity() > 0).then_some(UnixMillis(0))
    }

    /// Handles the command. The background work adds its jobs.
    pub(super) fn begin(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: AddJobs<'_>,
        out: &mut Effects,
    ) {
        let AddJobs { model, bodies, keys: Some(BatchKeys { keys, window }), costs } = request else {
            unreachable!("the caller has checked that it has keys")
        };
        let bytes = keys.iter().zip(&bodies).map(|(key, body)| key.len() + body.len()).sum::<usize>();
        let (usage, unique) = (
            Usage { jobs: keys.len() as u64, bytes: bytes as u64 },
            Unique { window: Some(window), ..Unique::default() },
        );
        if let Err(refusal) = check_batch(&local.store, &model, Some(&unique), usage) {
            return out.reply(client, Reply::Refused(refusal));
        }
        let mut reservation = Reservation::default();
        local.store.memory.extend(&mut reservation, bytes);
        let bodies = bodies.into_iter().map(|body| BodyArg::Kept(body.into_body()));
        let batch = Batch {
            client,
            queue: model.queue.into(),
            deadline: replica_wait::replication_deadline(&local.store, model.timeout),
            model: model.without_queue(),
            window,
            ids: Vec::with_capacity(keys.len()),
            rest: Vec::from_iter(keys.into_iter().zip(bodies)).into_iter(),
            costs,
            unsettled: 0,
            refusal: None,
            reservation,
        };
        self.last += 1;
        self.by_number.insert(self.last, batch);
        local.rt.blocked.insert(client, WaitsFor::Key);
        local.store.agenda.work_by(local.store.now);
    }

    /// Begins the next jobs of each batch.
    pub(super) fn continue_batches(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        out: &mut Effects,
    ) {
        for (number, batch) in &mut self.by_number {
            // A timeout of 0 means none.
            let left = Millis(batch.deadline.since(local.store.now).0.max(1));
            let timeout = if batch.deadline.is_never() { Millis(0) } else { left };
            let capacity = batch.capacity();
            for (key, body) in batch.rest.by_ref().take(capacity) {
                local.store.memory.shrink(&mut batch.reservation, key.len() + body.len());
                let once_added =
                    Some(OnceAdded::BatchPart { batch: *number, position: batch.ids.len() as u32 });
                // Any sending may be a repetition, which WITHSTATE tells the search.
                let unique = Unique {
                    key,
                    window: Some(batch.window),
                    with_state: true,
                    once_added,
                    ..Unique::default()
                };
                let mut extras = batch.model.extras.clone();
                set_cost(&mut extras, batch.costs.get(batch.ids.len()));
                let job = AddJob { queue: &batch.queue, body, timeout, extras, ..batch.model };
                batch.ids.push(None);
                batch.unsettled += 1;
                searches.add_unique(local, replicator, None, AddUnique { job, unique }, out);
            }
        }
    }

    /// Records the ID or the refusal of one job, and replies if it was the last one.
    pub(super) fn part_is_settled(
        &mut self,
        local: &mut Local,
        number: u64,
        position: u32,
        result: Result<JobId, Refusal>,
        out: &mut Effects,
    ) {
        let Some(batch) = self.by_number.get_mut(&number) else { return };
        batch.unsettled -= 1;
        match result {
            Ok(id) => batch.ids[position as usize] = Some(id),
            Err(refusal) => _ = batch.refusal.get_or_insert(refusal),
        }
        if batch.capacity() > 0 {
            local.store.agenda.work_by(local.store.now);
        } else if batch.unsettled == 0 {
            let Batch { client, model, ids, refusal, reservation, .. } =
                self.by_number.remove(&number).expect("it was just found");
            local.store.release(reservation);
            local.store.journal.hold_replies(if model.replication == Replication::OnDisk {
                Hold::Disk
            } else {
                Hold::Policy
            });
            let reply =
                refusal.map_or_else(|| Reply::JobIds(ids.into_iter().flatten().collect()), Reply::Refused);
            local.rt.blocked.answer(client, reply, out);
        }
    }
}
