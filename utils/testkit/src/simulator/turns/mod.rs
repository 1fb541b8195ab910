//! Checks that a healthy cluster gives each queue its turn, with one node as the oracle. `docs/reference/timing.md` has the bounds.
//!
//! A seed draws a workload (`workload.rs`), which runs on a cluster and on one node (`run.rs`). A job may need a few round trips
//! in the cluster, for a permit, a vote or a transfer. That matters for very short jobs, so one node also runs the workload with
//! jobs, and with fetches, that take those round trips longer. Its results also depend on how the workers' fetches happen to
//! interleave. The cluster must therefore do about as well as the worst of several runs on one node.
//!
//! The same runs bound what that costs: the time of a fetch, the moves and replicas of jobs, and the messages.

mod run;
mod workload;

use std::fmt::Write as _;

use super::plan::MS;
use super::trace::Talk;
use run::Timing;
pub use run::{Record, Waits};
pub use workload::{Fetch, Source, Supply, Worker, Workload};

/// The share of one node's deliveries that each queue must get.
const MIN_SHARE_PERCENT: u64 = 80;
/// The share that all queues together must get.
const MIN_TOTAL_PERCENT: u64 = 90;
/// How often a job may move from node to node, on average.
const MAX_MOVES: u64 = 2;
/// For how long a node may fetch jobs ahead of its workers. Only those jobs may wait with a further replica.
const PREFETCH_TIME: u64 = 200 * MS;
/// By how much the messages per job may differ between two runs, one of which has further queues.
const MESSAGE_NOISE_PERCENT: u64 = 20;
/// How many round trips a fetch may take, and a job may take longer and wait longer.
const ROUND_TRIPS: u64 = 3;
/// How long a new job is kept for an idle worker before it goes to a busy one, with the timers' resolution.
const HEAD_START: u64 = 12 * MS;
/// The most runs on one node. They end as soon as the cluster has done as well as one of them in every respect.
const SINGLE_RUNS: u64 = 9;

/// The runs of a workload.
pub struct Comparison {
    pub workload: Workload,
    pub cluster: Record,
    /// The run of the cluster without the workload's empty queues, if it has any.
    pub without_empty_queues: Option<Record>,
    /// The runs on one node. The first has the workload's own timing.
    pub singles: Vec<Record>,
}

/// A broken rule.
#[derive(Debug)]
pub struct Violation {
    pub kind: &'static str,
    pub text: String,
}

/// Runs a workload. With `trace_from`, prints the cluster's requests and messages from that time on.
pub fn compare(workload: Workload, trace_from: Option<u64>) -> Comparison {
    let talk = if trace_from.is_some() { Talk::Print } else { Talk::Silent };
    let cluster = run::run(&workload, workload.nodes, Timing::default(), (talk, trace_from.unwrap_or(0)));
    let without_empty_queues = (workload.empty_queues > 0).then(|| {
        let workload = Workload { empty_queues: 0, ..workload.clone() };
        run::run(&workload, workload.nodes, Timing::default(), (Talk::Silent, 0))
    });
    let round_trips = ROUND_TRIPS * workload.round_trip();
    let mut comparison = Comparison { workload, cluster, without_empty_queues, singles: Vec::new() };
    for number in 0..SINGLE_RUNS {
        let (extra_job_time, extra_fetch_time) =
            [(0, 0), (round_trips, 0), (0, round_trips)][number as usize % 3];
        let timing = Timing { extra_job_time, extra_fetch_time, phases: (number >= 3).then_some(number) };
        comparison.singles.push(run::run(&comparison.workload, 1, timing, (Talk::Silent, 0)));
        if comparison.differences().next().is_none() {
            break;
        }
    }
    comparison
}

impl Comparison {
    pub fn violations(&self) -> Vec<Violation> {
        let failures = self.cluster.failures.iter().chain(self.singles.iter().flat_map(|run| &run.failures));
        let failures = failures.map(|text| Violation { kind: "failure", text: text.clone() });
        let costs =
            [self.check_fetch_time(), self.check_moves(), self.check_replicas(), self.check_messages()];
        failures.chain(self.differences()).chain(costs.into_iter().flatten()).collect()
    }

    /// Returns the respects in which the cluster has done worse than all runs on one node.
    fn differences(&self) -> impl Iterator<Item = Violation> {
        let shares = self.workload.queues().into_iter().filter_map(|queue| self.check_share(queue));
        let waits = (0..self.workload.sources.len()).filter_map(|source| self.check_waits(source));
        self.check_total().into_iter().chain(shares).chain(waits)
    }

    fn check_total(&self) -> Option<Violation> {
        let (delivered, expected) =
            (self.cluster.delivered(), self.singles.iter().map(Record::delivered).min()?);
        (100 * (delivered + self.workload.slots()) < MIN_TOTAL_PERCENT * expected).then(|| Violation {
            kind: "total",
            text: format!("the workers have got {delivered} jobs, and {expected} on one node"),
        })
    }

    /// Bounds a fetch that has no reason to wait for a job by its round trips, and any other by its TIMEOUT.
    fn check_fetch_time(&self) -> Option<Violation> {
        let needs_no_wait = self.workload.fetch.nohang.is_some() || self.workload.always_has_a_job();
        let beyond_round_trips = if needs_no_wait { self.cluster.beyond_round_trips } else { (0, 0) };
        let (excess, from) = beyond_round_trips.max(self.cluster.beyond_timeout);
        // Timers count in milliseconds.
        (excess > 2 * MS).then(|| Violation {
            kind: "fetch time",
            text: format!("the fetch from {} ms on takes {excess} µs too long", from / MS),
        })
    }

    /// Returns how many jobs may have moved without being finished: those that workers have or wait for, and the prefetched ones.
    fn jobs_under_way(&self) -> u64 {
        2 * self.workload.slots() + self.cluster.delivered() * PREFETCH_TIME / self.workload.duration
    }

    fn check_moves(&self) -> Option<Violation> {
        let (moves, delivered) = (self.cluster.moves, self.cluster.delivered());
        (moves > MAX_MOVES * delivered + self.jobs_under_way())
            .then(|| Violation { kind: "moves", text: format!("{moves} for {delivered} deliveries") })
    }

    /// A worker may leave a job behind in each queue, if it takes another one meanwhile.
    fn check_replicas(&self) -> Option<Violation> {
        let gained = self.cluster.gained_replicas;
        let allowed = self.jobs_under_way() + self.workload.queues().len() as u64;
        (gained > allowed).then(|| Violation {
            kind: "replicas",
            text: format!("waiting jobs have gained {gained}; {allowed} are allowed"),
        })
    }

    fn check_messages(&self) -> Option<Violation> {
        let (with, without) = (&self.cluster, self.without_empty_queues.as_ref()?);
        let per_100_jobs = |run: &Record| 100 * run.messages / run.delivered().max(1);
        // A run with fewer jobs spreads the same heartbeats over fewer.
        let has_grown = |measure: &dyn Fn(&Record) -> u64| {
            100 * measure(with) > (100 + MESSAGE_NOISE_PERCENT) * measure(without)
        };
        (has_grown(&per_100_jobs) && has_grown(&|run| run.messages)).then(|| Violation {
            kind: "messages",
            text: format!(
                "{} per 100 jobs, and {} without the empty queues",
                per_100_jobs(with),
                per_100_jobs(without)
            ),
        })
    }

    /// Returns how many jobs of a queue a run has delivered.
    pub fn delivered(&self, run: &Record, queue: &str) -> u64 {
        let sources =
            self.workload.sources.iter().zip(&run.waits).filter(|(source, _)| source.queue == queue);
        sources.map(|(_, waits)| waits.delivered).sum()
    }

    fn check_share(&self, queue: &str) -> Option<Violation> {
        let expected = self.singles.iter().map(|run| self.delivered(run, queue)).min()?;
        let delivered = self.delivered(&self.cluster, queue);
        // Each worker's last fetch may fall on either side of the end of the run.
        (100 * (delivered + self.workload.slots()) < MIN_SHARE_PERCENT * expected).then(|| Violation {
            kind: "share",
            text: format!("{queue} has delivered {delivered} jobs, and {expected} on one node"),
        })
    }

    /// Compares the waits of a source's jobs, unless they have a backlog on one node. Order is per node, so the jobs of a backlog
    /// may wait for very different times. So may single jobs that wait behind others, for which only the mean is compared.
    fn check_waits(&self, source: usize) -> Option<Violation> {
        let (workload, fetch) = (&self.workload, self.workload.fetch_time());
        let on_one_node =
            |measure: fn(&Waits) -> u64| self.singles.iter().map(|run| measure(&run.waits[source])).max();
        let longest = on_one_node(|waits| waits.longest)?;
        if workload.is_behind_backlog(source) || longest > 4 * fetch {
            return None;
        }
        let (kind, measure): (_, fn(&Waits) -> u64) =
            match longest > fetch || workload.overtakes_per_node(source) {
                true => ("mean wait", Waits::mean),
                false => ("longest wait", |waits| waits.longest),
            };
        let (waited, expected) = (measure(&self.cluster.waits[source]), on_one_node(measure)?);
        // Each job of a fetch may need the round trips.
        let round_trips = ROUND_TRIPS * workload.round_trip() * workload.fetch.count;
        let allowed = expected + round_trips + HEAD_START + fetch + self.fair_round(source);
        (waited > allowed).then(|| Violation {
            kind,
            text: format!(
                "source {source}: {} ms, and {} ms on one node; {} ms are allowed",
                waited / MS,
                expected / MS,
                allowed / MS
            ),
        })
    }

    /// Returns how long the other groups of a source's fair queue take for one turn each. Each node is fair only among its own
    /// jobs, so a job that it imports may wait for one more such round.
    fn fair_round(&self, source: usize) -> u64 {
        let delivered = self.delivered(&self.singles[0], &self.workload.sources[source].queue);
        self.workload.competing_fair_groups(source) * self.workload.duration / delivered.max(1)
    }

    /// Returns a table of each source's deliveries and waits in the cluster and in the first runs on one node.
    pub fn table(&self) -> String {
        let mut table = String::from(
            "source: delivered, mean and longest wait in ms (cluster | one node | slower jobs | slower fetches)\n",
        );
        for (index, source) in self.workload.sources.iter().enumerate() {
            let cells = std::iter::once(&self.cluster).chain(self.singles.iter().take(3)).map(|run| {
                let waits @ Waits { delivered, longest, longest_from, .. } = run.waits[index];
                format!(
                    "{delivered:6} {:7} {:7} from {:<9}",
                    waits.mean() / MS,
                    longest / MS,
                    longest_from / MS
                )
            });
            _ = writeln!(table, "{index} {}: {}", source.queue, Vec::from_iter(cells).join(" | "));
        }
        table
    }
}
