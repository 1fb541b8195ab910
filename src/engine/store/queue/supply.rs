//! Counts the jobs that a queue could deliver. Busy workers compare these counts with what they need
//! (`delivery/getjob/gathering.rs`), and other nodes are sent a summary, the queue's *supply*.
//!
//! A job of an ordered group needs a vote, and a job of a limited queue needs a permit. Each of these counts includes
//! the next one:
//!
//! | Count | Jobs that lack |
//! | --- | --- |
//! | [`Queue::candidate_count`] | at most a vote and a permit |
//! | [`Queue::voted_count`] | at most a permit |
//! | [`Queue::deliverable_count`] | nothing |
//!
//! A job that waits behind an earlier job of its group is in none of them.

use super::Queue;
use super::rules::priority_of;
use super::suppliers::Supplier;
use crate::bus::pulls::{Availability, Supply};
use crate::engine::store::job_table::JobTable;
use crate::types::Ctime;

impl Queue {
    /// How many jobs a worker could get, at the latest after a vote and a permit.
    pub(crate) fn candidate_count(&self) -> u32 {
        self.transferable_count() as u32 + self.open_votes()
    }

    /// Counts those of them that have at least this priority, up to about `most`.
    pub(crate) fn candidates_from(&self, priority: i64, most: u32, jobs: &JobTable) -> u32 {
        let count = match &self.discipline {
            Some(discipline) => discipline.count_from(priority, most as usize, jobs) as u32,
            None if priority <= 0 => u32::MAX,
            None => 0,
        };
        count.min(self.candidate_count())
    }

    /// How many jobs need no further vote.
    pub(crate) fn voted_count(&self) -> u32 {
        let count = self.discipline.as_ref().map_or(self.len(), |discipline| discipline.voted_count());
        count.min(self.transferable_count()) as u32
    }

    /// How many jobs a worker could get now.
    pub(crate) fn deliverable_count(&self) -> u32 {
        self.voted_count().min(self.limiter().map_or(u32::MAX, |limiter| limiter.permits()))
    }

    /// How many jobs the gathering clients will take. Those clients are not in the line.
    pub(crate) fn earmarks(&self) -> u32 {
        self.traffic.as_ref().map_or(0, |traffic| traffic.earmarks)
    }

    /// How many jobs no waiting client of this node will take.
    pub(crate) fn spare_count(&self) -> u32 {
        let takers = (self.earmarks() + self.line.len()).saturating_sub(self.open_votes());
        (self.transferable_count() as u32).saturating_sub(takers)
    }

    /// Returns what this node has for the busy workers of other nodes.
    pub(crate) fn supply(&self, jobs: &JobTable) -> Supply {
        let availability = match self.spare_count() {
            _ if self.policy.pause.output => return Supply::default(),
            1.. if !self.is_parked() => Availability::Ready,
            0 if self.len() as u32 <= self.candidate_count() && !self.is_parked() => {
                return Supply::default();
            }
            _ => Availability::Held,
        };
        Supply {
            availability,
            priority: self.next_priority(jobs),
            oldest: self.oldest(jobs).map(|job| jobs[job].ctime).unwrap_or_default(),
        }
    }

    /// Returns the priority of the job that is likely to be next, or 0 without a job.
    pub(crate) fn next_priority(&self, jobs: &JobTable) -> i64 {
        let next = self.discipline.as_ref().and_then(|discipline| discipline.likely_next(jobs));
        next.map_or(0, |job| priority_of(jobs, job))
    }

    /// Records when a pattern worker has last served this fair queue.
    pub(crate) fn note_turn(&mut self, at: Ctime) {
        self.discipline.iter_mut().for_each(|discipline| discipline.last_turn = at);
    }

    /// Returns the time by which patterns order the queue, if its oldest job was created at `oldest`.
    pub(crate) fn turn_for(&self, oldest: Ctime) -> Ctime {
        self.discipline.as_ref().map_or(oldest, |discipline| discipline.last_turn.max(oldest))
    }

    /// The other nodes that are known to have jobs.
    #[inline]
    pub(crate) fn suppliers(&self) -> &[Supplier] {
        self.traffic.as_ref().map_or(&[], |traffic| traffic.suppliers.all())
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }
}
