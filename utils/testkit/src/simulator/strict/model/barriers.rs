//! Checks that a barrier is not delivered while an earlier job of its group is unfinished, regardless of
//! `group-in-flight`.
//!
//! A *barrier* is a job that was added with `GROUP … BARRIER`. A job's *family* records the request that added it,
//! with the times `sent` and `finished`. Before a node delivers a job of a group, it asks the other nodes for
//! earlier jobs in a *group vote*.

use disque::aof::SyncPolicy;

use super::super::disruption::ALL_NODES;
use super::{Model, Tracked};

impl<'a> Model<'a> {
    pub(super) fn check_barriers(&self) {
        let members = || self.jobs.iter().filter(|job| self.has_known_sequence_number(job));
        for barrier in members().filter(|job| self.is_barrier(job)) {
            let Some(at) = barrier.deliveries.first().map(|delivery| delivery.at) else { continue };
            let family = self.family(barrier);
            let is_earlier = |job: &&Tracked<'a>| {
                let added = self.family(job);
                (&job.group, &job.queue, added.queue) == (&barrier.group, &barrier.queue, family.queue)
                    && added.finished < family.sent
            };
            let is_open = |job: &&Tracked<'a>| job.at(at).held != 0 && self.end_of(job, at).is_none();
            if let Some(open) =
                members().filter(is_earlier).filter(is_open).find(|job| self.must_be_seen(job, at))
            {
                let text = format!(
                    "the barrier {} was delivered before {} ({}) had ended",
                    barrier.id, open.id, open.body
                );
                self.report("barrier-early", at, &barrier.body, text);
            }
        }
    }

    /// Whether the job is a barrier, which is dead-lettered when it expires. The status check of a prepared barrier is
    /// not one, because it inherits nothing.
    pub(super) fn is_barrier(&self, job: &Tracked<'_>) -> bool {
        self.family(job).has("BARRIER") && job.group.is_some()
    }

    /// Whether the job got its sequence number in a group between its producer's request and the reply. Only such
    /// jobs can be ordered by the times of their requests.
    fn has_known_sequence_number(&self, job: &Tracked<'a>) -> bool {
        let family = self.family(job);
        job.group.is_some()
            && job.is_first_hand()
            && !job.has_twin
            && family.id.is_some()
            && !family.has("PREPARED")
    }

    /// Whether a group vote at time `at` must have reached a holder of the job.
    fn must_be_seen(&self, job: &Tracked<'a>, at: u64) -> bool {
        let since = self.family(job).sent;
        let is_strict = self.policies.values(&job.queue, "group-order", since, at).must_be(&["strict"]);
        // With strict order and synced writes, the order must survive every fault except a loss of data.
        if is_strict && job.is_root() && self.history.aof == Some(SyncPolicy::Always) {
            return self.timeline.data_losses(ALL_NODES, since, at) == 0;
        }
        // With one replica, the other nodes cannot know of a job while its node restarts.
        !self.timeline.has_fault(ALL_NODES, since, at)
            && (job.replicate > 1 || self.timeline.is_quiet(since, at))
    }
}
