//! Names for the capabilities that have no feature bit of their own.
//!
//! Such a capability is negotiated by another bit, which only releases with the capability announce. For example, every
//! node that announces `SKIPS` also applies purges. Code that needs purges asks for `PURGES`, so that it says what it
//! relies on. A new capability gets a protocol level instead (`level.rs`).

use super::Features;

impl Features {
    /// Understands HELDBACK, which announces a job's backoff.
    pub(crate) const BACKOFF: Features = Features::SKIPS;
    /// Stores the outcomes of jobs.
    pub(crate) const OUTCOMES: Features = Features::SKIPS;
    /// Stores and exchanges the policy map, with its bindings and schedules.
    pub(crate) const POLICIES: Features = Features::SKIPS;
    /// Removes its own replicas when it learns that their queue was purged.
    pub(crate) const PURGES: Features = Features::SKIPS;

    /// Takes part in the votes and sequence numbers of ordered groups.
    pub(crate) const GROUPS: Features = Features::KEYS;
    /// Answers ASKNAMES, for workers that fetch by a pattern.
    pub(crate) const PATTERNS: Features = Features::KEYS;
    /// Retains finished jobs, and sends them for QREAD and REPLAY.
    pub(crate) const RETAINED_JOBS: Features = Features::KEYS;

    /// Answers the probes of a node that waits at its start barrier.
    pub(crate) const BARRIER_PROBES: Features = Features::EXTENSIONS;
    /// Reports with SHIPPED that it has sent all its jobs for a MOVE.
    pub(crate) const CONFIRMS_SHIPMENTS: Features = Features::EXTENSIONS;
    /// Runs the commands that other nodes forward to a job's owner.
    pub(crate) const FORWARDED_COMMANDS: Features = Features::EXTENSIONS;
    /// Takes over the outcomes of a leaving node.
    pub(crate) const OUTCOME_TRANSFER: Features = Features::EXTENSIONS;
    /// Takes over an at-most-once job in two phases, and confirms that.
    pub(crate) const TWO_PHASE_TRANSFER: Features = Features::EXTENSIONS;
    /// Keeps the jobs of an ADDJOBS together if they arrive in parts, and handles their withdrawal.
    pub(crate) const WHOLE_BATCHES: Features = Features::EXTENSIONS;

    /// Refuses the replica of a tentative job whose key is taken.
    pub(crate) const CHECKS_KEYS: Features = Features::SENTINEL;

    /// Sends ABOUT, in which a node announces its protocol level.
    pub(crate) const SENDS_ABOUT: Features = Features::UNWRITTEN;

    /// Reads extras beyond 256 KiB.
    pub(crate) const LARGE_EXTRAS: Features = Features::LARGE_POLICIES;

    /// Tells a node that it has forgotten and banned it.
    pub(crate) const REPORTS_BANS: Features = Features::REPLICA_STATUS;

    /// Knows the barriers of ordered groups.
    pub(crate) const BARRIERS: Features = Features::QUEUE_CONTROLS;
}
