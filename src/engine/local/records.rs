//! Restores the AOF records that concern more than the store: the nodes that records name, and the pauses of
//! version 0.1.0.

use super::Local;
use crate::aof::Record;
use crate::engine::api::PauseState;
use crate::engine::cluster::Cluster;
use crate::engine::store::membership::NodeRows;
use crate::engine::store::restore::Requeueing;
use crate::types::{NodeId, NodeIndex, UnixMillis};

impl NodeRows for Cluster {
    #[inline]
    fn id_of(&self, row: NodeIndex) -> NodeId {
        self.id(row)
    }

    fn row_for(&mut self, id: NodeId, now: UnixMillis) -> Option<NodeIndex> {
        self.holder_row(id, now)
    }
}

impl Local {
    /// Applies one AOF record.
    pub(crate) fn restore(&mut self, record: Record<'_>) {
        let Local { store, nodes, policies, restoring, .. } = self;
        store.outcomes.dependencies.is_loading = true;
        match record {
            // `keeps_pauses` says that `nodes.conf` has the pauses. Until it does, they are taken from the AOF.
            Record::Pause { queue, input, output } if !policies.keeps_pauses => {
                policies.set_local_pause(store, &queue, PauseState { input, output });
            }
            Record::Flushed if !policies.keeps_pauses => {
                restoring.restore(store, nodes, Record::Flushed);
                store.queues.policies.clear_local_pauses();
            }
            record => restoring.restore(store, nodes, record),
        }
    }

    /// Completes the restore after the last record. Returns how many jobs were queued.
    pub(crate) fn finish_restore(&mut self, now: UnixMillis, requeueing: Requeueing) -> u64 {
        let Local { store, policies, .. } = self;
        (store.now, store.outcomes.dependencies.is_loading) = (store.now.max(now), false);
        store.agenda.work_by(self.nodes.references.next_check().unwrap_or(UnixMillis::NEVER));
        // Complete the migration: from now on, `nodes.conf` stores the pauses.
        if !std::mem::replace(&mut policies.keeps_pauses, true) {
            store.queues.policies.mark_all_unsaved();
            policies.save_soon(store);
        }
        self.restoring.finish(store, &self.nodes, requeueing)
    }
}
