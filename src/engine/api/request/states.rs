//! The states of a job, as SHOW and JSCAN tell them, and sets of them.

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum JobState {
    /// Its copies are not confirmed yet; a client waits for that.
    WaitReplication = 0,
    /// Known, not in a queue of this node.
    Active = 1,
    /// In its queue.
    Queued = 2,
    /// Acknowledged; kept until every holder knows.
    Acked = 3,
}

impl JobState {
    /// All states.
    pub const ALL: [JobState; 4] =
        [JobState::WaitReplication, JobState::Active, JobState::Queued, JobState::Acked];

    /// The word of SHOW and JSCAN.
    pub const fn word(self) -> &'static str {
        match self {
            JobState::WaitReplication => "wait-repl",
            JobState::Active => "active",
            JobState::Queued => "queued",
            JobState::Acked => "acked",
        }
    }
}

/// What an active job waits for: finer than the states that RC1 tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ActiveJob {
    /// For the end of its delay.
    Delayed = 4,
    /// For the end of a pause, after a worker could not do it.
    Retrying = 5,
    /// For the worker that has it.
    Working = 6,
}

/// A set of job states, and of what active jobs wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobStates(u8);

impl JobStates {
    const DONE: u8 = 1 << 7;

    /// The words of JSCAN's STATE, each with its bit: those of RC1, ours, and other names.
    const WORDS: [(&'static str, u8); 10] = [
        ("wait-repl", 1 << JobState::WaitReplication as u8),
        ("active", 1 << JobState::Active as u8),
        ("queued", 1 << JobState::Queued as u8),
        ("acked", 1 << JobState::Acked as u8),
        ("delayed", 1 << ActiveJob::Delayed as u8),
        ("retrying", 1 << ActiveJob::Retrying as u8),
        ("working", 1 << ActiveJob::Working as u8),
        ("done", JobStates::DONE),
        ("copying", 1 << JobState::WaitReplication as u8),
        ("waiting", 1 << JobState::Queued as u8),
    ];

    /// Adds what a word says, in any case; false if it says nothing.
    pub fn insert(&mut self, word: &[u8]) -> bool {
        let found = JobStates::WORDS.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(word));
        found.is_some_and(|(_, bit)| {
            self.0 |= bit;
            true
        })
    }

    /// The set as a number, and back.
    pub const fn bits(self) -> u8 {
        self.0
    }

    /// The set that this number stands for.
    pub const fn from_bits(bits: u8) -> JobStates {
        JobStates(bits)
    }

    /// Whether traces of jobs that are over are asked for.
    pub fn admits_done(self) -> bool {
        self.0 & JobStates::DONE != 0
    }

    /// One word for each that is in the set.
    pub fn words(self) -> impl Iterator<Item = &'static str> {
        JobStates::WORDS.into_iter().take(8).filter(move |(_, bit)| self.0 & bit != 0).map(|(word, _)| word)
    }

    /// Whether a filter by this set lets a job pass; the empty set filters nothing.
    pub fn admits(self, state: JobState, active: Option<ActiveJob>) -> bool {
        let bits = 1 << state as u8 | active.map_or(0, |active| 1 << active as u8);
        self.0 == 0 || self.0 & bits != 0
    }
}
