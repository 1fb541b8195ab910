//! ENQUEUE: queues jobs, and commits prepared ones. A prepared job with a deduplication key first resolves the key in
//! the whole cluster.
//!
//! Only a job's owner may queue it; another holder first acquires it. `prepared.rs` describes prepared jobs.
//!
//! The commit of a job that has already ended is refused. Its holders know that from its outcome, and other nodes ask them.

mod forwarding;

use super::job_commands::{Act, Caller, Context, JobCommands};
use super::{batches, prepared};
use crate::engine::admission::unique::resolve::is_prepared;
use crate::engine::api::{ClientId, Effects, Hold, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::replication::ends::outcome::known_end;
use crate::engine::replication::ends::responsibility::is_first_of;
use crate::engine::replication::handoff;
use crate::engine::store::outcomes::uncommitted::{end_before_commit, loses_work};
use crate::engine::store::{Cause, Phase, Store};
use crate::types::extras::{ATTRIBUTES, COMMITTED, Pairs};
use crate::types::{EndReason, JobId};

pub(crate) use forwarding::ForwardedCommits;

/// The attribute by which a producer declares that it commits the job only with `ENQUEUE … PREPARED`.
const COMMIT_ATTRIBUTE: (&[u8], &[u8]) = (b"disque-commit", b"prepared");

/// The jobs that an ENQUEUE acts on. A repeated commit must not take a job from its worker or cut its delay short.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope {
    /// All but the committed jobs for which the command may be a repeated commit.
    Any,
    Prepared,
}

impl Scope {
    pub(super) fn includes(self, store: &Store, id: &JobId) -> bool {
        match self {
            Scope::Prepared => is_prepared(store, id),
            Scope::Any => store.jobs.find(id).is_none_or(|index| {
                let extras = store.jobs.extras_at(index);
                extras.get(COMMITTED).is_none()
                    || Pairs::new(extras.get(ATTRIBUTES).unwrap_or_default())
                        .any(|pair| pair == COMMIT_ATTRIBUTE)
            }),
        }
    }
}

/// Queues or commits a job that this node holds, and returns whether it did, or `None` while the job's key is being
/// resolved. With `has_arrived`, the job was just acquired for this command, so it also counts if it went straight into
/// its queue.
pub(super) fn enqueue(
    cx: &mut Context<'_>,
    id: &JobId,
    scope: Scope,
    client: Option<ClientId>,
    has_arrived: bool,
) -> Option<bool> {
    let Some(index) = cx.local.store.jobs.find(id).filter(|_| scope.includes(&cx.local.store, id)) else {
        return Some(false);
    };
    let phase = cx.local.store.jobs[index].phase;
    if is_prepared(&cx.local.store, id) {
        let is_resolving_key =
            phase != Phase::Replicating && cx.searches.resolve_key(cx.local, index, client);
        return (!is_resolving_key).then(|| commit(cx, id));
    }
    if phase == Phase::AwaitingJobs {
        return Some(batches::enqueue(&mut cx.local.store, index));
    }
    // A job that is being replaced by its dead letter, or by a job in another queue, must not be queued.
    let is_replaced = phase.is_held() && handoff::is_replaced(&cx.local.store, id);
    Some(
        !is_replaced
            && (cx.local.store.queue(index, Cause::Command) || has_arrived && phase == Phase::Queued),
    )
}

/// Commits a prepared job. Returns false if the job has ended or is already committed.
pub(super) fn commit(cx: &mut Context<'_>, id: &JobId) -> bool {
    let index = cx.local.store.jobs.find(id).filter(|_| is_prepared(&cx.local.store, id));
    index.is_some_and(|index| prepared::commit_prepared(cx.local, cx.replicator, index, cx.out))
}

/// Returns why a job has ended before its commit, if this node knows that it has.
pub(super) fn known_end_before_commit(store: &Store, id: &JobId) -> Option<EndReason> {
    end_before_commit(&store.outcomes.get(id)?.extras).filter(|_| store.jobs.find_live(id).is_none())
}

/// Whether only other nodes can tell if a job has ended before its commit.
pub(super) fn only_others_know(local: &Local, id: &JobId) -> bool {
    let store = &local.store;
    !local.nodes.is_alone()
        && store.jobs.find_live(id).is_none()
        && store.outcomes.get(id).is_none()
        && known_end(store, id).is_none_or(loses_work)
}

/// Returns the result of ENQUEUE for a job that has waited for other nodes, and may have ended meanwhile.
pub(super) fn result(store: &Store, id: &JobId, is_queued: bool) -> Reply {
    match known_end_before_commit(store, id) {
        Some(why) => Reply::Refused(Refusal::EndedBeforeCommit(why)),
        None => Reply::Int(is_queued.into()),
    }
}

impl JobCommands {
    /// Continues an ENQUEUE after the other nodes have reported why its job ended before its commit, if it did.
    pub(crate) fn commit_checked(
        &mut self,
        cx: &mut Context<'_>,
        job: JobId,
        client: ClientId,
        end: Option<EndReason>,
    ) {
        let reply = end.map_or(Reply::Int(0), |why| Reply::Refused(Refusal::EndedBeforeCommit(why)));
        self.answer(cx, job, Caller::Counting(client), reply);
    }

    /// Sends COMMIT to the other nodes for the jobs that this node cannot act on. They may be prepared jobs, and a status
    /// check can be answered on any node.
    pub(super) fn commit_elsewhere(
        &mut self,
        local: &mut Local,
        ids: impl Iterator<Item = JobId>,
        out: &mut Effects,
    ) {
        let store = &local.store;
        let is_elsewhere = |id: &JobId| match store.jobs.find(id) {
            Some(index) => !id.is_at_least_once() && !store.jobs[index].is_owned() && is_prepared(store, id),
            None => !store.remembers(id),
        };
        let jobs = ids.filter(is_elsewhere).collect();
        self.forwarded_commits.send(local, jobs, out);
    }

    /// Continues a commit after the other nodes have reported which job, if any, holds the prepared job's key.
    pub(crate) fn key_resolved(
        &mut self,
        cx: &mut Context<'_>,
        job: JobId,
        holder: Option<JobId>,
        client: Option<ClientId>,
    ) {
        let caller = client.map_or(Caller::Nobody, Caller::Counting);
        cx.local.store.journal.hold_replies(Hold::Policy);
        // A drain may have taken the job away meanwhile.
        self.commit_elsewhere(cx.local, [job].into_iter(), cx.out);
        let is_done =
            match (cx.local.store.jobs.find(&job).filter(|_| is_prepared(&cx.local.store, &job)), holder) {
                // No job holds the key.
                (Some(_), None) => return self.submit(cx, job, caller, Act::Commit),
                // Another job holds the key, so this one is a duplicate.
                (Some(index), Some(holder)) if holder != job => {
                    cx.replicator.end_known(cx.local, index, EndReason::Dropped, cx.out)
                }
                // A node that could not reach this one has added the same successor, and that one is committed.
                (Some(index), Some(_)) if cx.local.store.jobs[index].is_owned() => {
                    return self.submit(cx, job, caller, Act::Commit);
                }
                // The job has ended, or another holder has committed it.
                _ => false,
            };
        let reply = result(&cx.local.store, &job, is_done);
        self.answer(cx, job, caller, reply);
    }

    /// Handles the COMMIT message. The owner of each prepared job commits it. If the owner may not have received the
    /// message, one other holder does.
    pub(crate) fn commit_message(&mut self, cx: &mut Context<'_>, jobs: &[JobId]) {
        for id in jobs {
            let local = &*cx.local;
            let Some(job) = local.store.jobs.by_id(id) else { continue };
            let has_owner = job.has_announcing_owner()
                && job.owner().is_some_and(|owner| local.nodes.reliable_owners().contains(owner));
            let is_mine = job.is_owned()
                || !has_owner
                    && is_first_of(
                        local,
                        job.replicas().confirmed().intersection(local.nodes.request_recipients()),
                        *id,
                    );
            if is_mine && job.phase != Phase::Replicating && is_prepared(&local.store, id) {
                self.submit(cx, *id, Caller::Nobody, Act::Enqueue(Scope::Prepared));
            }
        }
    }
}
