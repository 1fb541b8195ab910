//! The states of a job that SHOW and JSCAN report, and the sets of states by which jobs are filtered.

use crate::types::job_view::JobStatus;

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum JobState {
    /// A client waits for the job's replicas to be confirmed.
    WaitReplication = 0,
    /// Stored, but not queued on this node.
    Active = 1,
    /// In its queue.
    Queued = 2,
    /// Acknowledged, and kept until every holder has confirmed that.
    Acked = 3,
}

impl JobState {
    /// All states.
    pub const ALL: [JobState; 4] =
        [JobState::WaitReplication, JobState::Active, JobState::Queued, JobState::Acked];

    /// The state's name in SHOW and JSCAN.
    pub const fn word(self) -> &'static str {
        match self {
            JobState::WaitReplication => "wait-repl",
            JobState::Active => "active",
            JobState::Queued => "queued",
            JobState::Acked => "acked",
        }
    }
}

/// The substates of [`JobState::Active`], which Disque 1.0-rc1 does not distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ActiveJob {
    /// Waiting for the end of its delay.
    Delayed = 4,
    /// Waiting for the end of its backoff after a failed attempt.
    Retrying = 5,
    /// Leased to a worker.
    Working = 6,
}

/// A set of job states and substates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobStates(u16);

impl JobStates {
    /// The bit of `done`. Bits 0 to 6 are the numbers of `JobState` and `ActiveJob`.
    const DONE: u16 = 1 << 7;
    /// Only JSCAN has the bits from here on. Searches send one byte to other nodes.
    const PREPARED: u16 = 1 << 8;
    /// The bits of `done` and of the four ways to end.
    const ENDED: u16 = JobStates::DONE | 0b1111 << 9;

    /// The set of `CANCEL IN … STATE any`.
    pub const ANY: JobStates = JobStates(1 << JobState::Active as u8 | 1 << JobState::Queued as u8);

    /// The names that JSCAN's STATE accepts, with their bits. The last three are aliases.
    const WORDS: [(&'static str, u16); 16] = [
        ("wait-repl", 1 << JobState::WaitReplication as u8),
        ("active", 1 << JobState::Active as u8),
        ("queued", 1 << JobState::Queued as u8),
        ("acked", 1 << JobState::Acked as u8),
        ("delayed", 1 << ActiveJob::Delayed as u8),
        ("retrying", 1 << ActiveJob::Retrying as u8),
        ("working", 1 << ActiveJob::Working as u8),
        ("done", JobStates::DONE),
        ("prepared", JobStates::PREPARED),
        ("succeeded", 1 << 9),
        ("failed", 1 << 10),
        ("cancelled", 1 << 11),
        ("expired", 1 << 12),
        ("copying", 1 << JobState::WaitReplication as u8),
        ("waiting", 1 << JobState::Queued as u8),
        ("running", 1 << ActiveJob::Working as u8),
    ];

    fn bit_of(word: &[u8]) -> Option<u16> {
        let found = JobStates::WORDS.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(word));
        found.map(|(_, bit)| *bit)
    }

    /// Adds the state with this name, in any case. Returns false if the name is unknown.
    pub fn insert(&mut self, word: &[u8]) -> bool {
        JobStates::bit_of(word).map(|bit| self.0 |= bit).is_some()
    }

    /// Returns the set as the bit mask of a search, which has no bits for the states that only JSCAN selects.
    pub const fn bits(self) -> u8 {
        self.0 as u8
    }

    /// Creates a set from a bit mask.
    pub const fn from_bits(bits: u8) -> JobStates {
        JobStates(bits as u16)
    }

    /// Whether the set selects some outcomes of ended jobs.
    pub fn admits_done(self) -> bool {
        self.0 & JobStates::ENDED != 0
    }

    /// Whether the set selects the outcome of a job that has ended for this reason.
    pub(crate) fn admits_end(self, reason: &[u8]) -> bool {
        let own = || JobStates::bit_of(JobStatus::after_end(reason).word().as_bytes()).unwrap_or(0);
        self.0 & JobStates::DONE != 0 || self.0 & own() != 0
    }

    /// Whether the set names the prepared jobs.
    pub(crate) fn admits_prepared(self) -> bool {
        self.0 & JobStates::PREPARED != 0
    }

    /// Returns the name of each state in the set.
    #[cfg(feature = "internals")]
    pub fn words(self) -> impl Iterator<Item = &'static str> {
        let without_aliases = JobStates::WORDS.into_iter().take(JobStates::WORDS.len() - 3);
        without_aliases.filter(move |(_, bit)| self.0 & bit != 0).map(|(word, _)| word)
    }

    /// Whether a job in this state matches. The empty set matches every job.
    pub fn admits(self, state: JobState, active: Option<ActiveJob>) -> bool {
        let state_bit: u16 = 1 << state as u8;
        let substate_bit: u16 = active.map_or(0, |active| 1 << active as u8);
        let bits = state_bit | substate_bit;
        self.0 == 0 || self.0 & bits != 0
    }
}
