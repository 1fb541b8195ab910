//! The queue statistics that nodes exchange to answer cluster-wide queries.

use super::{EndReason, Ended, Millis};

/// Counts of the jobs that groups and limits keep from being delivered. Pauses are not included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdups {
    /// Groups with waiting jobs. A cluster-wide sum counts a group once for each node at which jobs of the
    /// group wait.
    pub groups: u64,
    /// Jobs that wait for an earlier job of their group.
    pub behind_groups: u64,
    /// Jobs that a limit keeps from waiting workers.
    pub over_limits: u64,
    /// That limit.
    pub limit: Option<HeldBy>,
}

/// One of the limits of a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Meter {
    /// `rate`
    Rate,
    /// `cost-rate`
    CostRate,
    /// `in-flight`
    InFlight,
}

impl Meter {
    /// All limits. Their positions are their numbers on the bus.
    pub const ALL: [Meter; 3] = [Meter::Rate, Meter::CostRate, Meter::InFlight];

    /// The name of the policy field.
    pub fn word(self) -> &'static str {
        ["rate", "cost-rate", "in-flight"][self as usize]
    }
}

/// The limit that keeps the jobs of a queue from workers. Of several, the one with the highest debt is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeldBy {
    /// How much more than the limit was granted. It is 0 for `in-flight`, and if the queue only waits for its turn.
    pub debt: u64,
    /// The position of the budget among those that the queue draws on, from the innermost.
    pub draw: u8,
    /// Which of the budget's limits it is.
    pub meter: Meter,
}

impl HeldBy {
    const MAX_DEBT: u64 = (1 << 48) - 1;

    /// Packs the fields into a number above 0: the debt, and below it a byte for each other field.
    pub fn number(self) -> u64 {
        self.debt.min(HeldBy::MAX_DEBT) << 16 | u64::from(self.draw) << 8 | (self.meter as u64 + 1)
    }

    /// Reverses [`HeldBy::number`].
    pub fn from_number(number: u64) -> Option<HeldBy> {
        let [meter, draw, ..] = number.to_le_bytes();
        Some(HeldBy { debt: number >> 16, draw, meter: *Meter::ALL.get(usize::from(meter).checked_sub(1)?)? })
    }

    /// What is left of the limit: 0, or the negative debt.
    pub fn level(self) -> i64 {
        0i64.saturating_sub_unsigned(self.debt)
    }
}

/// The statistics of one queue, on one node or summed over several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueFigures {
    /// The queue's name.
    pub name: Box<[u8]>,
    /// Jobs that wait.
    pub len: u64,
    /// Clients that wait for a job.
    pub blocked: u64,
    /// Jobs queued so far, for any reason.
    pub jobs_in: u64,
    /// Jobs delivered so far.
    pub jobs_out: u64,
    /// Jobs that are leased to workers.
    pub in_flight: u64,
    /// The age of the first waiting job.
    pub oldest: Millis,
    /// The number of nodes on which the queue's input is paused.
    pub paused_in: u64,
    /// The number of nodes on which the queue's output is paused.
    pub paused_out: u64,
    /// Jobs whose delay has not elapsed. Only a scan of all jobs fills this in.
    pub delayed: u64,
    /// Jobs in backoff after a failed attempt. Only a scan of all jobs fills this in.
    pub retrying: u64,
    /// Dead letters that came from this queue and wait in another. Only a scan of all jobs fills this in.
    pub dead: u64,
    /// Dead letters in this queue. Only a scan of all jobs fills this in.
    pub letters: u64,
    /// The jobs that groups and limits keep from being delivered.
    pub holdups: Holdups,
    /// Jobs that have ended so far.
    pub ended: Ended,
    /// Jobs that wait on a node where the queue's output is paused.
    pub paused_jobs: u64,
    /// Clients that wait for a job on such a node.
    pub paused_clients: u64,
    /// Connections whose last GETJOB has named the queue. The network layer counts them, for the query about one queue.
    pub workers: u64,
}

/// The number of values that precede the counts of ended jobs in the encoding.
const FIXED_FIELDS: usize = 15;
/// The position of the limit, which follows those counts.
const LIMIT_AT: usize = FIXED_FIELDS + EndReason::ALL.len();

impl QueueFigures {
    /// The number of values in the encoding.
    pub const NUMBERS: usize = LIMIT_AT + 4;

    /// Returns the values in the order in which they are sent. New values must be added at the end.
    pub fn numbers(&self) -> [u64; QueueFigures::NUMBERS] {
        let mut numbers = [0; QueueFigures::NUMBERS];
        let fixed: [u64; FIXED_FIELDS] = [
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
        numbers[..FIXED_FIELDS].copy_from_slice(&fixed);
        numbers[FIXED_FIELDS..]
            .iter_mut()
            .zip(self.ended.iter())
            .for_each(|(number, (_, count))| *number = count);
        let limit = self.holdups.limit.map_or(0, HeldBy::number);
        numbers[LIMIT_AT..].copy_from_slice(&[limit, self.paused_jobs, self.paused_clients, self.workers]);
        numbers
    }

    /// Builds the statistics from the values of [`QueueFigures::numbers`]. Missing values are 0.
    pub fn new(name: Box<[u8]>, numbers: [u64; QueueFigures::NUMBERS]) -> QueueFigures {
        let [len, blocked, jobs_in, jobs_out, in_flight, oldest, paused_in, paused_out, rest @ ..] = numbers;
        let [delayed, retrying, dead, letters, groups, behind_groups, over_limits, rest @ ..] = rest;
        let [ended @ .., limit, paused_jobs, paused_clients, workers] = rest;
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
            holdups: Holdups { groups, behind_groups, over_limits, limit: HeldBy::from_number(limit) },
            ended: Ended::default(),
            paused_jobs,
            paused_clients,
            workers,
        };
        EndReason::ALL.iter().zip(ended).for_each(|(reason, count)| figures.ended.set(*reason, count));
        figures
    }

    /// Adds other statistics of the same queue. Counts are summed, and the greater age and debt are kept.
    pub fn add(&mut self, other: &QueueFigures) {
        let mut sums = self.numbers();
        sums.iter_mut().zip(other.numbers()).for_each(|(sum, number)| *sum = sum.saturating_add(number));
        sums[LIMIT_AT] = self.holdups.limit.max(other.holdups.limit).map_or(0, HeldBy::number);
        let (name, oldest) = (std::mem::take(&mut self.name), self.oldest.max(other.oldest));
        *self = QueueFigures { oldest, ..QueueFigures::new(name, sums) };
    }
}
