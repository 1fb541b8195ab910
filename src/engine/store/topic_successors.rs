//! Remembers the bound queues of ended jobs whose successor (a dead letter or a moved job) was added to a topic.
//!
//! A job that is added to a topic *fans out*: each queue that is *bound* to the topic gets a job of its own. The IDs
//! of successors and of fanned-out jobs are computed from the ID of their source. A *holder* is a node with a replica
//! of the source.
//!
//! Such a successor fans out and ends at once. A holder that has missed it keeps the source job until it has the
//! fanned-out jobs, and only this table maps the source to those jobs. An entry lasts as long as the source's record.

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
        // The jobs of one MOVE share their list.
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
            Pairs::push(&mut targets, (queue, b""));
        }
        if !targets.is_empty() {
            self.0.insert(source, Entry { successor, targets: targets.into(), served: NodeSet::EMPTY });
        }
    }

    /// Returns the unfinished jobs into which the successor of `source` has fanned out, and those of `nodes` that were
    /// not served yet. Marks `nodes` as served.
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
