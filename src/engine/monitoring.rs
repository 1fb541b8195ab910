//! What metrics, health checks and the list of workers ask the engine between two steps.

use super::admission::admit;
use super::api::input::HandedJob;
use super::local::Local;
use crate::types::{JobDurations, MemoryParts};

/// A view of the engine for monitoring.
#[derive(Clone, Copy)]
pub(crate) struct Monitoring<'a>(pub(super) &'a Local);

impl Monitoring<'_> {
    /// Accounted bytes in detail.
    pub(crate) fn memory_parts(self) -> MemoryParts {
        self.0.store.memory_parts()
    }

    /// How long the jobs of a queue have waited and run, if any was timed.
    pub(crate) fn job_durations(self, queue: &[u8]) -> Option<JobDurations> {
        Some(self.0.store.queues.find_queue(queue)?.1.timing()?.durations)
    }

    /// Whether this node is new and has met none of its seeds, so that it refuses jobs with the default number of replicas.
    pub(crate) fn lacks_seeds(self) -> bool {
        self.0.nodes.is_alone()
            && self.0.nodes.unmet_seeds() > 0
            && self.0.rt.settings.default_replicate_min > 1
    }

    /// Whether too few nodes are reachable for a job with the default replication.
    pub(crate) fn lacks_nodes(self) -> bool {
        admit::lacks_nodes(self.0)
    }

    /// Whether the lease of this delivery is still running.
    #[inline]
    pub(crate) fn is_leased(self, handed: &HandedJob) -> bool {
        self.0.store.jobs.still_handed(handed).is_some()
    }
}
