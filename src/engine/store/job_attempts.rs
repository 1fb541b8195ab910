//! Names the four counters that share the attempt field of a job's flags.
//!
//! A job is in one protocol at a time, so its record has a single four-bit counter, which saturates at 15. Activating a
//! new job and ending a job reset it.
//!
//! | The job | The counter |
//! | --- | --- |
//! | waits for its first replicas | [`Job::replication_attempts`] |
//! | is live, and may be delivered repeatedly | [`Job::repair_attempts`] |
//! | is an at-most-once job that was transferred to another node | [`Job::term_repeats`] |
//! | has ended | [`Job::end_repeats`] |

use super::job::Job;
use super::job_fields::Marks;

impl Job {
    /// How often this node has asked other nodes for the first replicas of a new job.
    #[inline(always)]
    pub(crate) fn replication_attempts(&self) -> u8 {
        self.flags.tries()
    }

    /// Whether the job's first attempt to get replicas is still running: neither a timeout nor a refusal has ended it.
    #[inline]
    pub(crate) fn is_in_first_attempt(&self) -> bool {
        self.replication_attempts() <= 1
    }

    /// How often this node has tried to replace the missing replicas of a live job.
    #[inline(always)]
    pub(crate) fn repair_attempts(&self) -> u8 {
        self.flags.tries()
    }

    /// How often this node has notified the new owner of an at-most-once job that it owns the job.
    #[inline(always)]
    pub(crate) fn term_repeats(&self) -> u8 {
        self.flags.tries()
    }

    /// How often the timer of an ended job has repeated its END.
    #[inline(always)]
    pub(crate) fn end_repeats(&self) -> u8 {
        self.flags.tries()
    }
}

impl Marks<'_> {
    #[inline(always)]
    pub(crate) fn set_replication_attempts(&mut self, attempts: u8) {
        self.flags_mut().set_tries(attempts);
    }

    /// Ends the first attempt to get replicas, because a node has refused one. This counts as the start of the second
    /// attempt, also for the backoff.
    pub(crate) fn end_first_attempt(&mut self) {
        self.set_replication_attempts(self.replication_attempts().max(2));
    }

    #[inline(always)]
    pub(crate) fn set_repair_attempts(&mut self, attempts: u8) {
        self.flags_mut().set_tries(attempts);
    }

    #[inline(always)]
    pub(crate) fn set_term_repeats(&mut self, repeats: u8) {
        self.flags_mut().set_tries(repeats);
    }

    #[inline(always)]
    pub(crate) fn set_end_repeats(&mut self, repeats: u8) {
        self.flags_mut().set_tries(repeats);
    }
}
