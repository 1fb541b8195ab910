//! Remembers which jobs have replaced a job that was dead-lettered or moved into a topic.
//!
//! A successor in a topic fans out into bound jobs and ends at once. The successor's ID is computed from the source's
//! ID, and a bound job's ID from the successor's ID and the queue's name.
//!
//! A holder of the source keeps the source until it has the bound jobs. This node must therefore be able to send them
//! after the successor is gone, and only this table maps the source to them. An entry lasts as long as the source's
//! record.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::job_table::JobTable;
use super::outcomes::successor_of;
use super::phase::Phase;
use crate::engine::runtime::JobIndex;
use crate::types::extras::{Pairs, TARGETS};
use crate::types::{Derivation, JobId, NodeSet};

#[derive(Debug)]
struct Entry {
    successor: JobId,
    /// The names of the bound queues, encoded as `Pairs`.
    targets: Arc<[u8]>,
    /// The nodes that were sent the bound jobs.
    served: NodeSet,
}

/// Keyed by the ID of the source job.
#[derive(Debug, Default)]
pub(crate) struct TopicSuccessors(BTreeMap<JobId, Entry>);

impl TopicSuccessors {
    #[inline]
    pub(super) fn remove(&mut self, source: &JobId) {
        if !self.0.is_empty() {
            self.0.remove(source);
        }
    }

    /// Records the bound queues of the successor of a replicated job that is ending, if the successor is a topic job.
    #[cold]
    pub(super) fn note(&mut self, jobs: &JobTable, source: JobId, why: Derivation) {
        let successor = successor_of(&source, why);
        let found = jobs.find(&successor).and_then(|index| jobs.extras_at(index).get(TARGETS));
        let Some(targets) = found else { return };
        // The jobs of one MOVE have equal lists, and can share one allocation. Only the first entry is compared,
        // since a miss costs no more than a copy.
        let existing = self.0.values().next().map(|entry| &entry.targets);
        let targets = existing.filter(|list| list[..] == *targets).cloned().unwrap_or_else(|| targets.into());
        self.0.insert(source, Entry { successor, targets, served: NodeSet::EMPTY });
    }

    /// Like [`TopicSuccessors::note`], on a holder that has no record of the successor. Tries each of `queues` to find
    /// the fanned-out jobs that this node has.
    #[cold]
    pub(crate) fn search<'a>(
        &mut self,
        jobs: &JobTable,
        source: JobId,
        why: Derivation,
        queues: impl Iterator<Item = &'a [u8]>,
    ) {
        if self.0.contains_key(&source) {
            return;
        }
        let (successor, mut targets) = (successor_of(&source, why), Vec::new());
        for queue in queues.filter(|queue| jobs.find(&successor.derive(Derivation::Topic, queue)).is_some()) {
            Pairs::push(&mut targets, queue, b"");
        }
        if !targets.is_empty() {
            self.0.insert(source, Entry { successor, targets: targets.into(), served: NodeSet::EMPTY });
        }
    }

    /// Records that `nodes` are being sent the bound jobs of `source`. Returns the bound jobs that are unfinished,
    /// and the nodes among `nodes` that no earlier call has recorded.
    pub(crate) fn bound(
        &mut self,
        jobs: &JobTable,
        source: &JobId,
        nodes: NodeSet,
    ) -> (Vec<JobIndex>, NodeSet) {
        let Some(entry) = self.0.get_mut(source) else { return Default::default() };
        let new = nodes.without(entry.served);
        entry.served = entry.served.union(nodes);
        let ids =
            Pairs::new(&entry.targets).map(|(queue, _)| entry.successor.derive(Derivation::Topic, queue));
        let found = ids.filter_map(|id| jobs.find(&id));
        (found.filter(|index| jobs[*index].phase != Phase::Ended).collect(), new)
    }
}
