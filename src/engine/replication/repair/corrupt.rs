//! Drops a replica whose body was spilled to disk and is corrupt there, and has the other holders replace it.

use crate::engine::api::{Effect, Effects, Refusal};
use crate::engine::local::Local;
use crate::engine::replication::adding::pending::Requester;
use crate::engine::replication::{Replicator, ownership};
use crate::engine::store::Phase;
use crate::types::{JobId, NodeIndex, NodeSet, SpilledBody};

impl Replicator {
    /// Drops the job, or the retained job, to which a corrupt spilled body belongs.
    pub(crate) fn drop_corrupt_body(
        &mut self,
        local: &mut Local,
        id: JobId,
        at: SpilledBody,
        out: &mut Effects,
    ) {
        let was_retained = local.store.drop_retained_body(id, at);
        if was_retained {
            tracing::error!(job = %id, segment = at.segment, "a spilled body is corrupt; this node retains the job no more");
        }
        if self.drop_corrupt(local, id, at, out) || was_retained {
            out.push(Effect::CorruptBodyDropped);
        }
    }

    /// Drops a job if its body is still stored at `at`, and returns whether it did. The job has not ended, so it is not
    /// acknowledged and leaves no tombstone.
    fn drop_corrupt(&mut self, local: &mut Local, id: JobId, at: SpilledBody, out: &mut Effects) -> bool {
        let index =
            local.store.jobs.find(&id).filter(|index| local.store.jobs[*index].body().spilled() == Some(at));
        let Some(index) = index.filter(|index| local.store.jobs[*index].phase != Phase::Ended) else {
            return false;
        };
        let others = local.store.jobs[index].holders().without(NodeSet::only(NodeIndex::MYSELF));
        tracing::error!(
            job = %id,
            segment = at.segment,
            other_holders = others.len(),
            "a spilled body is corrupt; this node drops its replica"
        );
        // If the job is still being added, its producer gets a refusal.
        let requester = match local.store.jobs[index].phase {
            Phase::Replicating => self.end_wait(local, index),
            _ => Requester::Nobody,
        };
        local.store.drop_record(index);
        self.notify_not_created(local, requester, Refusal::GoneBeforeReplicated, out);
        others.iter().for_each(|node| ownership::report_no_replica(local, node, id, out));

        true
    }
}
