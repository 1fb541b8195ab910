//! WAITJOB: clients that wait for the end of jobs, of which the [`JobWatch`] tells them.

use std::collections::{BTreeMap, BTreeSet};

use super::watch::{Fate, JobWatch, fate};
use crate::engine::api::reply::JobEnd;
use crate::engine::api::request::{WaitJob, WaitRestriction};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::WaitsFor;
use crate::engine::store::outcomes::SHORT_KEEP;
use crate::engine::store::{Charge, Cost, Reservation, Store};
use crate::types::batch::Curiosity;
use crate::types::extras::{ENDED, ENDED_IN, HELD, RESULT_DROPPED};
use crate::types::{Extras, JobId, UnixMillis};

/// What a job that a client waits for counts against the memory limit.
const JOB_BYTES: usize = 2 * (size_of::<(JobId, JobEnd)>() + size_of::<(JobId, ClientId)>());
/// What a job takes in the reply beside its outcome.
const ROW_BYTES: usize = size_of::<(JobId, JobEnd)>();

/// A client that waits.
#[derive(Debug)]
struct Wait {
    /// The jobs in the order of the reply.
    ids: Vec<JobId>,
    /// The jobs that the client may not see. Their stand-ins are watched, so that the reply takes as long as for unknown jobs.
    hidden: BTreeSet<JobId>,
    /// The watched jobs, which have not ended.
    open: BTreeSet<JobId>,
    /// The jobs whose outcomes are in [`Results`], and the size of those.
    ended: BTreeSet<JobId>,
    ended_bytes: usize,
    /// The jobs for which the client's permission can only be checked by the queue in their outcome.
    unchecked: BTreeSet<JobId>,
    /// Whether the end of any one job completes the wait.
    any: bool,
    with_successor: bool,
    reservation: Reservation,
}

impl Wait {
    /// Whether the wait is complete. It also is when its reply has become too large.
    fn is_over(&self, out: &Effects) -> bool {
        self.open.is_empty() || (self.any && !self.ended.is_empty()) || self.ended_bytes > out.reply_limit()
    }

    fn watched_for(&self, id: &JobId) -> JobId {
        if self.hidden.contains(id) { id.stand_in() } else { *id }
    }

    fn end_of(&self, id: &JobId, results: &Results) -> JobEnd {
        match self.ended.contains(id).then(|| &results[id].outcome) {
            // Without its queue, the job may or may not be the user's own. Reveal only why it ended.
            Some(outcome) if self.unchecked.contains(id) && outcome.get(ENDED_IN).is_none() => {
                JobEnd::Ended(Extras::of(&[(ENDED, outcome.get(ENDED).unwrap_or_default())]))
            }
            Some(outcome) => JobEnd::Ended(outcome.clone()),
            None if self.open.contains(&self.watched_for(id)) => JobEnd::Open,
            None => JobEnd::Unknown,
        }
    }
}

/// An outcome that waiting clients have not received yet. It is copied, because the store may drop it meanwhile.
#[derive(Debug, Default)]
struct PendingOutcome {
    outcome: Extras<'static>,
    clients: usize,
    reservation: Reservation,
}

type Results = BTreeMap<JobId, PendingOutcome>;

/// All clients that wait for the end of jobs.
#[derive(Debug, Default)]
pub(crate) struct EndWaits {
    by_client: BTreeMap<ClientId, Wait>,
    /// The open jobs of all waits, each with its client.
    by_job: BTreeSet<(JobId, ClientId)>,
    results: Results,
}

impl EndWaits {
    /// Handles WAITJOB, which replies when all jobs or any job has ended, or on timeout.
    pub(crate) fn wait_job(
        &mut self,
        local: &mut Local,
        watch: &mut JobWatch,
        client: ClientId,
        request: &WaitJob<'_>,
        WaitRestriction { hidden, unchecked, payer }: WaitRestriction,
        out: &mut Effects,
    ) {
        let reservation = match local.store.reserve(charge_for(&local.store, request, payer.as_deref())) {
            Ok(reservation) => reservation,
            Err(refusal) => return out.reply(client, Reply::Refused(refusal)),
        };
        let deadline = request.timeout.map_or(UnixMillis::NEVER, |timeout| local.store.now + timeout);
        local.rt.blocked.insert_until(client, WaitsFor::Outcomes, deadline);
        local.store.agenda.work_by(deadline);
        let mut wait = Wait {
            ids: request.ids.iter().filter_map(|text| JobId::parse(text).ok()).collect(),
            hidden,
            open: BTreeSet::new(),
            ended: BTreeSet::new(),
            ended_bytes: 0,
            unchecked,
            any: request.any,
            with_successor: request.with_successor,
            reservation,
        };
        wait.open = wait.ids.iter().map(|id| wait.watched_for(id)).collect();
        let open = Vec::from_iter(wait.open.iter().copied());
        self.by_client.insert(client, wait);
        for id in open {
            watch.watch(&mut local.store, id);
            self.by_job.insert((id, client));
            if self.by_client[&client].ended_bytes <= out.reply_limit() {
                self.look_at(local, watch, client, id);
            }
        }
        self.answer_if_over(local, watch, client, out);
        watch.settle(&mut local.store);
    }

    /// Looks at a watched job again, for all clients that wait for it.
    pub(super) fn job_has_changed(
        &mut self,
        local: &mut Local,
        watch: &mut JobWatch,
        id: JobId,
        out: &mut Effects,
    ) {
        let clients = self.by_job.range((id, ClientId(0))..=(id, ClientId(u64::MAX)));
        for client in Vec::from_iter(clients.map(|(_, client)| *client)) {
            self.look_at(local, watch, client, id);
            self.answer_if_over(local, watch, client, out);
        }
    }

    /// Stops waiting for an open job if it has ended or is unknown.
    fn look_at(&mut self, local: &mut Local, watch: &mut JobWatch, client: ClientId, id: JobId) {
        let Some(wait) = self.by_client.get_mut(&client) else { return };
        let (store, jobs) = (&local.store, &local.store.jobs);
        // A holder knows that the job has left no outcome, and need not ask.
        let held = jobs.find(&id).filter(|index| store.queues.name_of(&jobs[*index]).is_some());
        let implied =
            held.and_then(|index| jobs.implied_outcome(index)).filter(|_| store.outcomes.get(&id).is_none());
        // A full node drops a result that a batch needs, and others may have it.
        let lacks_result = store
            .outcomes
            .get(&id)
            .is_some_and(|it| it.extras.get(HELD).and(it.extras.get(RESULT_DROPPED)).is_some());
        let fate = match implied {
            Some(end) => Fate::Ended(end),
            None if lacks_result => watch.best_end(store, id),
            None => watch.fate(store, id, Curiosity::End),
        };
        match fate {
            Fate::Pending | Fate::Open(_) => return,
            // The job may have had a result that has expired, so a tombstone does not count.
            Fate::Ended(outcome) if !fate::is_tombstone(&outcome) => {
                // The client may ask this node for the rest of the outcome.
                if fate::is_outcome(&outcome) && local.store.outcomes.get(&id).is_none() {
                    local.store.keep_outcome(id, local.store.now + SHORT_KEEP, outcome.clone());
                }
                wait.ended.insert(id);
                wait.ended_bytes += outcome.bytes().len();
                let entry = self.results.entry(id).or_default();
                local.store.memory.shrink(&mut entry.reservation, entry.outcome.bytes().len());
                local.store.memory.extend(&mut entry.reservation, outcome.bytes().len());
                (entry.outcome, entry.clients) = (outcome, entry.clients + 1);
            }
            Fate::Unknown if is_from_unreachable_node(local, &id) => return,
            Fate::Ended(_) | Fate::Unknown => {}
        }
        wait.open.remove(&id);
        self.by_job.remove(&(id, client));
        watch.unwatch(&mut local.store, id);
    }

    fn answer_if_over(
        &mut self,
        local: &mut Local,
        watch: &mut JobWatch,
        client: ClientId,
        out: &mut Effects,
    ) {
        if self.by_client.get(&client).is_some_and(|wait| wait.is_over(out)) {
            self.answer_wait(local, watch, client, out);
        }
    }

    /// Replies with what is known of the client's jobs.
    pub(crate) fn answer_wait(
        &mut self,
        local: &mut Local,
        watch: &mut JobWatch,
        client: ClientId,
        out: &mut Effects,
    ) {
        // Jobs that have ended in this step may not have been reported yet.
        let Some(wait) = self.by_client.get(&client) else { return };
        let has_outcome =
            |id: &JobId| local.store.outcomes.get(id).is_some() && wait.ended_bytes <= out.reply_limit();
        for id in Vec::from_iter(wait.open.iter().copied().filter(has_outcome)) {
            self.look_at(local, watch, client, id);
        }
        let wait = &self.by_client[&client];
        // A job may be named many times.
        let size =
            |id| ROW_BYTES + if wait.ended.contains(id) { self.results[id].outcome.bytes().len() } else { 0 };
        let reply = match wait.ended_bytes <= out.reply_limit() && out.fits_reply(wait.ids.iter().map(size)) {
            true => Reply::Ends {
                ends: wait.ids.iter().map(|id| (*id, wait.end_of(id, &self.results))).collect(),
                with_successor: wait.with_successor,
            },
            false => Reply::Refused(Refusal::ReplyTooLarge),
        };
        out.reply(client, reply);
        self.drop_wait(local, watch, client);
    }

    /// Removes the wait of a client that was answered or has disconnected.
    pub(crate) fn drop_wait(&mut self, local: &mut Local, watch: &mut JobWatch, client: ClientId) {
        let Some(wait) = self.by_client.remove(&client) else { return };
        local.rt.blocked.remove(client);
        local.store.release(wait.reservation);
        for id in wait.open {
            self.by_job.remove(&(id, client));
            watch.unwatch(&mut local.store, id);
        }
        for id in &wait.ended {
            let pending = self.results.get_mut(id).expect("every ended job has an entry");
            pending.clients -= 1;
            if pending.clients == 0 {
                local.store.release(std::mem::take(&mut pending.reservation));
                self.results.remove(id);
            }
        }
        watch.settle(&mut local.store);
    }
}

/// Builds the memory charge of a wait. Each job is charged to the tenants of its queue. A job that is unknown here is
/// charged to `payer`, or else like the nearest known job.
fn charge_for(store: &Store, request: &WaitJob<'_>, payer: Option<&[u8]>) -> Charge {
    let (mut charge, mut last, mut jobs) = (Charge::default(), None, 0);
    for id in request.ids.iter().filter_map(|text| JobId::parse(text).ok()) {
        let queue = store.queue_of(&id).or(payer).or(last);
        // Charge each run of jobs from the same queue at once.
        if last.is_some() && queue != last {
            charge.add(store, last, Cost::wait(std::mem::take(&mut jobs) * JOB_BYTES));
        }
        (last, jobs) = (queue, jobs + 1);
    }
    charge.add(store, last, Cost::wait(jobs * JOB_BYTES));
    charge
}

/// Whether the node that has added a job is unreachable. It may have the only replica.
fn is_from_unreachable_node(local: &Local, id: &JobId) -> bool {
    local.nodes.unpollable_peers().iter().any(|node| id.is_from(&local.nodes.id(node)))
}
