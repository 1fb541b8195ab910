//! ENQUEUE: queues jobs, and commits prepared ones. A prepared job with a key takes it in the whole cluster first.

use std::collections::BTreeMap;

use super::prepared;
use crate::bus::internal::Message;
use crate::engine::admission::unique::{Searches, resolve};
use crate::engine::api::effect::{Effects, Hold};
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::Reply;
use crate::engine::replication::{Replicator, handoff};
use crate::engine::runtime::blocked::WaitsFor;
use crate::engine::store::Store;
use crate::engine::store::details::job_ids;
use crate::engine::store::lifecycle::Cause;
use crate::engine::store::phase::Phase;
use crate::types::extras::{COMMITTED, PREPARED};
use crate::types::{ArgList, EndReason, JobId};

/// The ENQUEUE commands that wait for keys.
#[derive(Debug, Default)]
pub(crate) struct Commits(BTreeMap<ClientId, Tally>);

#[derive(Debug, Default)]
struct Tally {
    queued: i64,
    open_claims: usize,
}

impl Commits {
    /// Replies with the number of jobs that were queued or committed.
    pub(crate) fn enqueue(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        searches: &mut Searches,
        client: ClientId,
        ids: ArgList<'_>,
        out: &mut Effects,
    ) {
        commit_elsewhere(store, job_ids(ids), out);
        let mut tally = Tally::default();
        for id in job_ids(ids) {
            let Some(index) = store.jobs.find(&id) else { continue };
            let (phase, extras) = (store.jobs[index].phase, store.jobs.extras_at(index));
            tally.queued +=
                i64::from(match (extras.get(PREPARED).is_some(), extras.get(COMMITTED).is_some()) {
                    (true, _)
                        if phase != Phase::Replicating && searches.claim_key(store, index, Some(client)) =>
                    {
                        tally.open_claims += 1;
                        false
                    }
                    (true, _) => prepared::commit_prepared(store, replicator, index, out),
                    // A commit may be repeated, and must not take the job from its worker or cut its delay short.
                    (false, true) => false,
                    (false, false) if phase.is_held() && handoff::is_replaced(store, &id) => false,
                    (false, false) => store.queue(index, Cause::Command, out),
                });
        }
        if tally.open_claims == 0 {
            return out.reply(client, Reply::Int(tally.queued));
        }
        store.rt.blocked.insert(client, WaitsFor::Key);
        self.0.insert(client, tally);
    }

    /// The other nodes have said which job, if any, keeps the key of a prepared one.
    pub(crate) fn key_claimed(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        (job, holder): (JobId, Option<JobId>),
        client: Option<ClientId>,
        out: &mut Effects,
    ) {
        store.hold_replies(Hold::Policy);
        // A drain may have taken the job away meanwhile.
        commit_elsewhere(store, [job].into_iter(), out);
        let is_done = match (store.jobs.find(&job).filter(|_| resolve::is_prepared(store, &job)), holder) {
            (Some(index), None) => prepared::commit_prepared(store, replicator, index, out),
            (Some(index), Some(holder)) if holder != job => {
                replicator.ack_known(store, index, EndReason::Dropped, out)
            }
            // It has ended, or another holder has committed it.
            _ => false,
        };
        let Some((client, tally)) = client.and_then(|client| Some((client, self.0.get_mut(&client)?))) else {
            return;
        };
        tally.queued += i64::from(is_done);
        tally.open_claims -= 1;
        if tally.open_claims == 0 {
            store.rt.blocked.answer(client, Reply::Int(tally.queued), out);
            self.0.remove(&client);
        }
    }

    /// The client has disconnected. Its commits go on.
    pub(crate) fn forget_client(&mut self, client: ClientId) {
        self.0.remove(&client);
    }
}

/// Forwards the IDs that this node does not know. They may be prepared, and a status check can be answered at any node.
fn commit_elsewhere(store: &mut Store, ids: impl Iterator<Item = JobId>, out: &mut Effects) {
    let jobs: Vec<JobId> = ids.filter(|id| !store.remembers(id)).collect();
    if !jobs.is_empty() {
        store.nodes.send_all(store.nodes.responsive(), &Message::Commit { jobs }, out);
    }
}

/// COMMIT: one holder of each prepared job queues it, and so tells the others.
pub(crate) fn commit_message(
    store: &mut Store,
    replicator: &mut Replicator,
    searches: &mut Searches,
    jobs: &[JobId],
    out: &mut Effects,
) {
    for id in jobs {
        let Some(index) = store.jobs.find(id) else { continue };
        let job = &store.jobs[index];
        if resolve::is_prepared(store, id)
            && job.phase != Phase::Replicating
            && store.is_first_of(job.replicas.confirmed().intersection(store.nodes.responsive()), *id)
            && !searches.claim_key(store, index, None)
        {
            prepared::commit_prepared(store, replicator, index, out);
        }
    }
}
