//! Counts the work that makes some requests, messages and timers far more expensive than others.
//!
//! The event loop gives each client, link and timer run a budget per iteration. Charging this work to those budgets keeps many
//! expensive steps out of one iteration, without a clock.

/// A running total of work. The unit is the cost of creating one job.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effort(usize);

impl Effort {
    /// What one source of work may do in one iteration: a few milliseconds.
    pub(crate) const BUDGET: usize = 2048;
    /// The cost of storing a policy change.
    const SAVE: usize = 28;
    /// The cost of a message that routes jobs or permits to workers.
    const ROUTING: usize = 8;

    /// Counts the creation of `jobs` jobs, or the lookup of their queues or workers.
    pub(crate) fn add_jobs(&mut self, jobs: usize) {
        self.0 = self.0.wrapping_add(jobs);
    }

    /// Counts the storing of a policy change.
    pub(crate) fn add_save(&mut self) {
        self.add_jobs(Effort::SAVE);
    }

    /// Counts the routing of jobs or permits for this many queues.
    pub(crate) fn add_routing(&mut self, queues: usize) {
        self.add_jobs(queues * Effort::ROUTING);
    }

    /// Returns the work done since the total was `earlier`.
    #[inline]
    pub fn since(self, earlier: Effort) -> usize {
        self.0.wrapping_sub(earlier.0)
    }

    /// Whether a loop that began at `earlier` must leave the rest to the next iteration.
    #[inline]
    pub(crate) fn is_spent_since(self, earlier: Effort) -> bool {
        self.since(earlier) >= Effort::BUDGET
    }
}
