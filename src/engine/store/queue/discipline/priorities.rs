//! Reports which priorities a queue's jobs have, for pulls and for the line of a limit.

use super::Discipline;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::queue::rules::priority_of;

impl Discipline {
    /// Counts the jobs that have at least this priority, up to about `most`. All grouped jobs count like the first of them.
    pub(in crate::engine::store::queue) fn count_from(
        &self,
        priority: i64,
        most: usize,
        jobs: &JobTable,
    ) -> usize {
        let in_lanes: usize = self.lanes.range(priority..).take(most).map(|(_, lane)| lane.lanes.len()).sum();
        let has_groups = self.first_of_groups(jobs).is_some_and(|job| priority_of(jobs, job) >= priority);
        in_lanes
            + if has_groups { self.groups.transferable_count(self.rules) + self.groups.asked() } else { 0 }
    }

    /// Returns the highest priority of a job that is below this one. All grouped jobs count like the first of them.
    pub(in crate::engine::store::queue) fn priority_below(
        &self,
        priority: i64,
        jobs: &JobTable,
    ) -> Option<i64> {
        let of_groups =
            self.first_of_groups(jobs).map(|job| priority_of(jobs, job)).filter(|it| *it < priority);
        self.lanes.range(..priority).next_back().map(|(below, _)| *below).max(of_groups)
    }
}
