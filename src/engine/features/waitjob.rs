//! WAITJOB: clients that wait for the end of jobs.
//!
//! A node that holds the job, or its outcome, answers at once when the job ends. Other nodes poll all members, soon and then
//! every second, so their clients hear of it a second later at the worst. A job that no node knows is reported as unknown.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::api::effect::Effects;
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::{JobEnd, Reply};
use crate::engine::api::request::WaitJob;
use crate::engine::replication::outcome;
use crate::engine::runtime::blocked::WaitsFor;
use crate::engine::store::Store;
use crate::types::{ExpBackoff, Extras, JobId, Millis, UnixMillis};

/// The delay between two polls for jobs that this node does not hold.
const POLLS: ExpBackoff = ExpBackoff::new(Millis(50), Millis(1000));
/// After so many polls that nobody answered, nobody knows the job: 0.75 seconds.
const MOST_UNANSWERED: u8 = 4;
/// How many clients one round of background work polls for.
const CLIENTS_PER_ROUND: usize = 1000;
/// What a job that a client waits for counts against the memory limit.
const JOB_BYTES: usize = 2 * (size_of::<(JobId, JobEnd)>() + size_of::<(JobId, ClientId)>());

/// A client that waits.
#[derive(Debug)]
struct Wait {
    /// The jobs in the order of the reply.
    ids: Vec<JobId>,
    /// The jobs that have not ended, and how many polls for each went unanswered.
    open: BTreeMap<JobId, u8>,
    ended: BTreeMap<JobId, Extras<'static>>,
    /// One end is enough.
    any: bool,
    poll_at: UnixMillis,
    polls: u8,
}

impl Wait {
    fn is_over(&self) -> bool {
        self.open.is_empty() || (self.any && !self.ended.is_empty())
    }

    fn end_of(&self, id: &JobId) -> JobEnd {
        match self.ended.get(id) {
            Some(outcome) => JobEnd::Ended(outcome.clone()),
            None if self.open.contains_key(id) => JobEnd::Open,
            None => JobEnd::Unknown,
        }
    }
}

/// All clients that wait for the end of jobs.
#[derive(Debug, Default)]
pub(crate) struct EndWaits {
    by_client: BTreeMap<ClientId, Wait>,
    polls: BTreeSet<(UnixMillis, ClientId)>,
}

impl EndWaits {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.polls.first().map(|(at, _)| *at)
    }
}

impl EndWaits {
    /// WAITJOB: answers when all jobs have ended, or any, or the time is over.
    pub(crate) fn wait_job(
        &mut self,
        store: &mut Store,
        client: ClientId,
        request: &WaitJob<'_>,
        out: &mut Effects,
    ) {
        let ids: Vec<JobId> = request.ids.iter().filter_map(|text| JobId::parse(text).ok()).collect();
        let deadline = request.timeout.map_or(UnixMillis::NEVER, |timeout| store.rt.now + timeout);
        store.rt.blocked.insert_until(client, WaitsFor::Outcomes, deadline);
        store.rt.work_by(deadline);
        store.memory.waiters += ids.len() * JOB_BYTES;
        for id in &ids {
            store.outcomes.watch(*id, client);
        }
        let open = ids.iter().map(|id| (*id, 0)).collect();
        let wait =
            Wait { ids, open, ended: BTreeMap::new(), any: request.any, poll_at: store.rt.now, polls: 0 };
        self.by_client.insert(client, wait);
        self.poll_for_ends(store, client, out);
    }

    /// Looks at the open jobs of a client, and asks the other nodes about those that are not known here.
    fn poll_for_ends(&mut self, store: &mut Store, client: ClientId, out: &mut Effects) {
        let Some(mut wait) = self.by_client.remove(&client) else { return };
        self.polls.remove(&(wait.poll_at, client));
        wait.open.retain(|id, unanswered| match end_of(store, *id) {
            JobEnd::Open => true,
            JobEnd::Ended(outcome) => {
                wait.ended.insert(*id, outcome);
                false
            }
            JobEnd::Unknown if store.nodes.is_alone() || *unanswered >= MOST_UNANSWERED => false,
            JobEnd::Unknown => {
                *unanswered += 1;
                outcome::ask_for_end(store, *id, out);
                true
            }
        });
        let is_over = wait.is_over();
        (wait.poll_at, wait.polls) = (store.rt.now + POLLS.delay(wait.polls), wait.polls.saturating_add(1));
        store.rt.work_by(wait.poll_at);
        self.polls.insert((wait.poll_at, client));
        self.by_client.insert(client, wait);
        if is_over {
            self.answer_wait(store, client, out);
        }
    }

    /// A job that clients wait for has its outcome.
    pub(crate) fn job_has_ended(&mut self, store: &mut Store, id: JobId, out: &mut Effects) {
        let JobEnd::Ended(outcome) = end_of(store, id) else { return };
        for client in store.outcomes.watchers_of(id).collect::<Vec<_>>() {
            let Some(wait) = self.by_client.get_mut(&client) else { continue };
            wait.open.remove(&id);
            wait.ended.insert(id, outcome.clone());
            if wait.is_over() {
                self.answer_wait(store, client, out);
            }
        }
    }

    /// Another node holds the job, which has not ended.
    pub(crate) fn job_is_open(&mut self, store: &mut Store, id: JobId) {
        for client in store.outcomes.watchers_of(id) {
            if let Some(unanswered) = self.by_client.get_mut(&client).and_then(|wait| wait.open.get_mut(&id))
            {
                *unanswered = 0;
            }
        }
    }

    /// Replies with what is known of the client's jobs.
    pub(crate) fn answer_wait(&mut self, store: &mut Store, client: ClientId, out: &mut Effects) {
        let Some(wait) = self.take_wait(store, client) else { return };
        // Jobs that have ended in this step may not have been reported yet.
        let end_of = |id: &JobId| match (wait.end_of(id), end_of(store, *id)) {
            (JobEnd::Open, ended @ JobEnd::Ended(_)) | (ended, _) => ended,
        };
        out.reply(client, Reply::Ends(wait.ids.iter().map(|id| (*id, end_of(id))).collect()));
    }

    /// The client has disconnected.
    pub(crate) fn drop_wait(&mut self, store: &mut Store, client: ClientId) {
        self.take_wait(store, client);
    }

    fn take_wait(&mut self, store: &mut Store, client: ClientId) -> Option<Wait> {
        let wait = self.by_client.remove(&client)?;
        self.polls.remove(&(wait.poll_at, client));
        store.rt.blocked.remove(client);
        store.memory.waiters -= wait.ids.len() * JOB_BYTES;
        for id in &wait.ids {
            store.outcomes.unwatch(*id, client);
        }
        Some(wait)
    }

    /// Polls for the clients whose time has come.
    pub(super) fn poll_for_due_ends(&mut self, store: &mut Store, out: &mut Effects) {
        for _ in 0..CLIENTS_PER_ROUND {
            let Some(&(_, client)) = self.polls.first().filter(|(at, _)| *at <= store.rt.now) else {
                return;
            };
            self.poll_for_ends(store, client, out);
        }
    }
}

/// What this node knows about the end of a job.
fn end_of(store: &Store, id: JobId) -> JobEnd {
    if let Some(outcome) = store.outcomes.get(&id) {
        return JobEnd::Ended(outcome.extras.clone());
    }
    let Some(index) = store.jobs.find(&id) else { return JobEnd::Unknown };
    store.ended_unseen(index).map_or(JobEnd::Open, JobEnd::Ended)
}
