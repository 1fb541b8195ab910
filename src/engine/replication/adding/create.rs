//! Creates a job, starts its replication, and reports the result to whoever requested the job.
//!
//! A job that must wait for other nodes continues in `replica_wait.rs`.

use super::images::ownership_of;
use super::pending::{ReplicaWait, Requester};
use super::replica_wait;
use crate::engine::api::{ClientId, Effects, Hold, Refusal, Replication, Reply};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::add_variants::batch_parts;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Draft, MemoryLevel, Phase};
use crate::types::JobId;
use crate::types::extras::GROUP;

/// How a job waits for its replicas, beyond what its draft says.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WaitOptions {
    /// The client with whose other jobs this one keeps its order (`pipelines.rs`).
    pub(crate) pipeline_of: Option<ClientId>,
    /// Whether every node that can be asked gets a replica.
    pub(crate) asks_all: bool,
}

impl Replicator {
    /// Creates a job and replicates it. It becomes deliverable when it has its replicas, or at once if the producer
    /// does not wait for them.
    ///
    /// Always inlined, so that ADDJOB builds the large draft in place instead of moving it.
    #[inline(always)]
    pub(crate) fn create(
        &mut self,
        local: &mut Local,
        draft: Draft,
        requester: Requester,
        out: &mut Effects,
    ) -> JobId {
        let pipeline_of = if let Requester::Client(client) = requester { Some(client) } else { None };
        self.create_with(local, draft, requester, WaitOptions { pipeline_of, asks_all: false }, out)
    }

    /// Like [`Replicator::create`], with options for the job's wait.
    #[inline(always)]
    pub(crate) fn create_with(
        &mut self,
        local: &mut Local,
        draft: Draft,
        requester: Requester,
        options: WaitOptions,
        out: &mut Effects,
    ) -> JobId {
        let Draft { replicate, replication, is_stored_locally, .. } = draft;
        let wait = (needs_others(local, &draft) && replication != Replication::Async).then(|| ReplicaWait {
            asks_all: options.asks_all,
            ..replica_wait::new_wait(&local.store, requester, &draft)
        });
        let index = local.make(draft);
        let id = local.store.jobs[index].id;
        if let Some(wait) = wait {
            self.wait_for_replicas(local, index, wait, replication, options.pipeline_of, out);
            return id;
        }
        if replication == Replication::OnDisk {
            local.store.journal.hold_replies(Hold::Disk);
        }
        self.start_without_waiting(local, index, replicate, is_stored_locally, out);
        notify_created(local, requester, id, out);
        id
    }

    /// Starts a new job whose producer does not wait for replicas. If this node stores it, it is deliverable at once.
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

    /// Notifies the requester that its job was refused.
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

    /// Activates a job that has its replicas, with this node as one of its holders.
    pub(super) fn activate_new_job(&mut self, local: &mut Local, index: JobIndex) {
        // If another node has created the same job, or has taken this one over meanwhile, this node must bid for it.
        let rival = local.store.jobs[index].is_contested().then(|| ownership_of(local, index));
        local.store.activate(index);
        if local.lacks_replicas(index) {
            self.verify_replicas_later(local, index);
            self.shortage_scan.request_if_short(local, index);
        }
        match rival {
            None => local.store.start(index),
            Some(record) => {
                local.store.mark_ownership_uncertain(index, record.stage, record.due);
                self.watch(local, index);
            }
        }
    }

    /// Ends the wait of a job that has already ended somewhere, so that its producer is answered first. `is_done` says
    /// that a worker has completed the job.
    ///
    /// A completed job needs no replicas. Any other may live on as a dead letter or in another queue, with no more
    /// replicas than it has now. Its producer gets the ID only if those are enough.
    pub(in crate::engine::replication) fn ended_while_replicating(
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
                // Detach the requester, so that finishing the replication below does not report success to it.
                self.pending.insert(
                    &mut local.store,
                    index,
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

/// Whether a new job needs other nodes: to store replicas, or to agree on its sequence number in an ordered group.
#[inline(always)]
pub(crate) fn needs_others(local: &Local, draft: &Draft) -> bool {
    draft.replicate > 1
        || !draft.is_stored_locally
        || (!draft.extras.is_empty() && !local.nodes.is_alone() && draft.extras.get(GROUP).is_some())
}

/// Notifies the requester that its job exists. A batch replies by itself, once for all of its jobs.
#[inline]
pub(crate) fn notify_created(local: &mut Local, requester: Requester, id: JobId, out: &mut Effects) {
    match requester {
        Requester::Client(client) => out.reply(client, Reply::JobId(id)),
        Requester::Nobody | Requester::Batch(_) => {}
        Requester::KeyLookup(key) => local.store.emit(Event::KeyedJobCreated { key, job: id }),
    }
}

/// Whether this node places all replicas of a new job on other nodes. It does so while it is leaving, and while it is
/// short of memory if there are enough other nodes. With too few, it keeps accepting the jobs for which it has
/// capacity.
pub(crate) fn keeps_no_replica(local: &Local, replicate: u16) -> bool {
    let others = local.nodes.expected_targets();
    let enough_others = !others.is_empty() && u32::from(replicate) <= others.len();
    local.nodes.is_leaving() || (enough_others && local.store.memory_level() >= MemoryLevel::High)
}
