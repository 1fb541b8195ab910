//! What nodes tell each other about their queues when somebody asks for the whole cluster.

use super::{EndReason, Ended, Millis};

/// What keeps the waiting jobs of a queue from workers, beside a pause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdups {
    /// Groups with waiting jobs. A sum counts a group once for each node at which jobs of the group wait.
    pub groups: u64,
    /// Jobs that wait for their turn in their groups.
    pub behind_groups: u64,
    /// Jobs that `rate` or `in-flight` keeps from waiting workers.
    pub over_limits: u64,
}

/// A queue of one node, or of several together, in numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueFigures {
    /// Its name.
    pub name: Box<[u8]>,
    /// Jobs that wait.
    pub len: u64,
    /// Clients that wait for a job.
    pub blocked: u64,
    /// Jobs queued so far, for any reason.
    pub jobs_in: u64,
    /// Jobs handed out so far.
    pub jobs_out: u64,
    /// Jobs that workers have.
    pub in_flight: u64,
    /// How long the first job that waits has existed.
    pub oldest: Millis,
    /// Nodes on which it takes no jobs.
    pub paused_in: u64,
    /// Nodes on which it hands out none.
    pub paused_out: u64,
    /// Jobs that wait for their time. Only those who look through all jobs know it.
    pub delayed: u64,
    /// Jobs that wait for their next try, after a worker could not do them. Known like those.
    pub retrying: u64,
    /// Jobs of it that were given up, and wait as dead letters elsewhere. Known like those.
    pub dead: u64,
    /// Dead letters among the jobs that it has itself. Known like those.
    pub letters: u64,
    /// What keeps its jobs from workers.
    pub holdups: Holdups,
    /// Jobs that have ended so far.
    pub ended: Ended,
}

/// How many numbers there are beside those of jobs that have ended.
const OTHERS: usize = 15;

impl QueueFigures {
    /// How many numbers travel.
    pub const NUMBERS: usize = OTHERS + EndReason::ALL.len();

    /// The numbers in the order in which they travel. New ones come at the end.
    pub fn numbers(&self) -> [u64; QueueFigures::NUMBERS] {
        let mut numbers = [0; QueueFigures::NUMBERS];
        let others: [u64; OTHERS] = [
            self.len,
            self.blocked,
            self.jobs_in,
            self.jobs_out,
            self.in_flight,
            self.oldest.0,
            self.paused_in,
            self.paused_out,
            self.delayed,
            self.retrying,
            self.dead,
            self.letters,
            self.holdups.groups,
            self.holdups.behind_groups,
            self.holdups.over_limits,
        ];
        numbers[..OTHERS].copy_from_slice(&others);
        numbers[OTHERS..].iter_mut().zip(self.ended.iter()).for_each(|(number, (_, count))| *number = count);
        numbers
    }

    /// A queue with these numbers. Those that an older node does not tell are 0.
    pub fn new(name: Box<[u8]>, numbers: [u64; QueueFigures::NUMBERS]) -> QueueFigures {
        let [len, blocked, jobs_in, jobs_out, in_flight, oldest, paused_in, paused_out, rest @ ..] = numbers;
        let [delayed, retrying, dead, letters, groups, behind_groups, over_limits, ended @ ..] = rest;
        let mut figures = QueueFigures {
            name,
            len,
            blocked,
            jobs_in,
            jobs_out,
            in_flight,
            oldest: Millis(oldest),
            paused_in,
            paused_out,
            delayed,
            retrying,
            dead,
            letters,
            holdups: Holdups { groups, behind_groups, over_limits },
            ended: Ended::default(),
        };
        EndReason::ALL.iter().zip(ended).for_each(|(reason, count)| figures.ended.set(*reason, count));
        figures
    }

    /// Adds what is known elsewhere of the same queue.
    pub fn add(&mut self, other: &QueueFigures) {
        let mut sums = self.numbers();
        sums.iter_mut().zip(other.numbers()).for_each(|(sum, number)| *sum = sum.saturating_add(number));
        let (name, oldest) = (std::mem::take(&mut self.name), self.oldest.max(other.oldest));
        *self = QueueFigures { oldest, ..QueueFigures::new(name, sums) };
    }
}
