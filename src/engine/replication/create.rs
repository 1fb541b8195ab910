//! Creating a job with its replicas, and reporting the result to whoever asked for the job.

use super::images::ownership_of;
use super::pending::{ReplicaWait, Requester};
use super::{Replicator, batch_parts, replica_wait};
use crate::engine::api::{Effects, Hold, Refusal, Replication, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Draft, MemoryLevel, Phase};
use crate::types::JobId;
use crate::types::extras::GROUP;

impl Replicator {
    /// Makes a job, and has it copied. It can be delivered once it has its copies, or at once if nobody waits for them.
    ///
    /// Inlined, since a draft is large: ADDJOB fills it in, and moves nothing.
    #[inline(always)]
    pub(crate) fn create(
        &mut self,
        local: &mut Local,
        draft: Draft,
        requester: Requester,
        out: &mut Effects,
    ) -> JobId {
        let Draft { replicate, replication, is_stored_locally, .. } = draft;
        let wait = (needs_others(local, &draft) && replication != Replication::Async)
            .then(|| replica_wait::new_wait(&local.store, requester, &draft));
        let index = local.make(draft);
        let id = local.store.jobs[index].id;
        if let Some(wait) = wait {
            self.wait_for_replicas(local, index, wait, replication, out);
            return id;
        }
        if replication == Replication::OnDisk {
            local.store.journal.hold_replies(Hold::Disk);
        }
        self.start_without_waiting(local, index, replicate, is_stored_locally, out);
        notify_created(local, requester, id, out);
        id
    }

    /// A new job whose producer waits for no copies can be delivered at once.
    #[inline(always)]
    pub(crate) fn start_without_waiting(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        replicate: u16,
        is_stored_locally: bool,
        out: &mut Effects,
    ) {
        if is_stored_locally {
            local.store.start(index);
            if replicate > 1 {
                self.replicate_in_background(local, index, out);
            }
        } else {
            self.place_elsewhere(local, index, out);
        }
    }

    /// Tells who waits that there will be no job.
    pub(crate) fn notify_not_created(
        &mut self,
        local: &mut Local,
        requester: Requester,
        why: Refusal,
        out: &mut Effects,
    ) {
        match requester {
            Requester::Client(client) => out.reply(client, Reply::Refused(why)),
            Requester::Nobody => {}
            Requester::KeyLookup(key) => local.store.emit(Event::KeyedJobRefused { key, why }),
            Requester::Batch(batch) => self.refuse_batch(local, batch, why, out),
        }
    }

    /// A job has its copies: it exists from now on, and this node holds one of them.
    pub(super) fn activate_new_job(&mut self, local: &mut Local, index: JobIndex) {
        // Another node has created the same job, or has taken this one over meanwhile.
        let rival = local.store.jobs[index].is_contested().then(|| ownership_of(local, index));
        local.store.activate(index);
        if local.store.jobs[index].lacks_replicas() {
            self.verify_replicas_later(local, index);
        }
        match rival {
            None => local.store.start(index),
            Some(record) => {
                local.store.mark_ownership_uncertain(index, record.stage, record.due);
                self.watch(local, index);
            }
        }
    }

    /// A job has ended somewhere while its producer waits for its replicas. The producer hears first.
    ///
    /// If a worker has done the job, it needs no replicas. Otherwise it may live on as a dead letter or in another queue, with
    /// no more replicas than it has now: then the producer gets the ID only if those are enough.
    pub(super) fn ended_while_replicating(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        is_done: bool,
        out: &mut Effects,
    ) {
        debug_assert_eq!(local.store.jobs[index].phase, Phase::Replicating);
        let wait = self.pending.of(index);
        let is_enough = local.store.jobs[index].replicas().confirmed().len() >= wait.min_replicas;
        match wait.requester {
            Requester::Client(_) | Requester::KeyLookup(_) | Requester::Batch(_)
                if !is_done && !is_enough =>
            {
                self.pending.insert(
                    index,
                    &local.store.jobs[index],
                    ReplicaWait { requester: Requester::Nobody, ..wait },
                );
                if let Requester::Client(client) = wait.requester {
                    local.rt.blocked.remove(client);
                }
                batch_parts::unmark(&mut local.store, index);
                self.on_replicated(local, index, out);
                self.notify_not_created(local, wait.requester, Refusal::NotReplicated, out);
            }
            _ => self.complete_without_replicas(local, index, out),
        }
    }
}

/// Whether other nodes must keep copies of a new job, or have a say in its place in its group.
#[inline(always)]
pub(crate) fn needs_others(local: &Local, draft: &Draft) -> bool {
    draft.replicate > 1
        || !draft.is_stored_locally
        || (!draft.extras.is_empty() && !local.nodes.is_alone() && draft.extras.get(GROUP).is_some())
}

/// Tells who waits that the job exists.
#[inline]
pub(crate) fn notify_created(local: &mut Local, requester: Requester, id: JobId, out: &mut Effects) {
    match requester {
        Requester::Client(client) => out.reply(client, Reply::JobId(id)),
        Requester::Nobody | Requester::Batch(_) => {}
        Requester::KeyLookup(key) => local.store.emit(Event::KeyedJobCreated { key, job: id }),
    }
}

/// Whether this node keeps no copy of a new job, only asks others to: when it leaves, and when it is short of memory
/// while there are enough others. Too few others do not make it refuse jobs for which it has room.
pub(crate) fn keeps_no_replica(local: &Local, replicate: u16) -> bool {
    let others = local.nodes.reachable();
    let enough_others = !others.is_empty() && u32::from(replicate) <= others.len();
    local.nodes.is_leaving() || (enough_others && local.store.memory_level() >= MemoryLevel::High)
}
