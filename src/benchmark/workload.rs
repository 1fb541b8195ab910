//! The simple workloads (`ping`, `add`, `get`, `ack`, `cycle`, `queues`), and [`Meter`], which measures the phases
//! of any closed-loop workload.

use hdrhistogram::Histogram;

use super::fault::Fault;
use super::load::{Limit, Load, Plan, PlanTotals};
use super::options::Workload;
use super::peer::Step;
use super::progress::Progress;
use super::report::Findings;
use super::statistics::{Cost, latencies};
use super::target::Target;

/// The jobs in each round of `add`, `get` and `ack`, unless `--count` says how many. Adding them takes a
/// fraction of a second and 100 to 200 MB of the server's memory.
const PREFILLED_JOBS: u64 = 500_000;

/// One job from start to end.
pub(super) const CYCLE: &[Step] = &[Step::Add, Step::Get, Step::Ack];

/// Runs the phases of a workload, and adds up the cost of the measured ones.
pub(super) struct Meter<'a> {
    pub(super) target: &'a mut Target,
    pub(super) load: Load,
    pub(super) total: Cost,
    pub(super) latency: Histogram<u64>,
    /// The number of operations that unexpectedly had no effect, such as fetches that returned no job.
    pub(super) no_ops: u64,
    pub(super) resident_before: Option<u64>,
}

impl Meter<'_> {
    /// Opens the connections. Their cost is not counted towards the workload.
    pub(super) fn open(target: &mut Target) -> Result<Meter<'_>, Fault> {
        let progress = Progress::new(target.display);
        let load = Load::open(target, progress)?;
        let resident_before = target.resident();
        // The CPU time starts at 0 if the server's process is known, and otherwise stays `None`.
        let total = Cost { ticks: target.ticks().map(|_| 0), ..Cost::default() };
        Ok(Meter { target, load, total, latency: latencies(), no_ops: 0, resident_before })
    }

    /// Runs a measured phase.
    pub(super) fn measure(&mut self, steps: &[Step], limit: Limit) -> Result<Cost, Fault> {
        let before = self.target.ticks();
        let plan = Plan { steps, pipeline_depth: self.target.pipeline_depth, limit };
        let totals = self.load.drive(&self.target.adapter, plan, &mut self.latency)?;
        self.no_ops += totals.no_ops;
        let ticks = self.target.ticks().zip(before).map(|(after, before)| after - before);
        let PlanTotals { operations, jobs, elapsed, .. } = totals;
        let cost = Cost { operations, jobs, elapsed, ticks };
        self.total.add(&cost);
        Ok(cost)
    }

    /// Runs an unmeasured phase, for setup or cleanup.
    pub(super) fn prepare(&mut self, steps: &[Step], limit: Limit) -> Result<(), Fault> {
        let plan = Plan { steps, pipeline_depth: self.target.pipeline_depth, limit };
        self.no_ops += self.load.drive(&self.target.adapter, plan, &mut latencies())?.no_ops;
        Ok(())
    }

    /// Removes the queues and returns the results.
    pub(super) fn finish(self) -> Result<Findings, Fault> {
        let resident_after = self.target.resident();
        self.target.remove_queues()?;
        Ok(Findings::new(self.total, &self.latency, self.no_ops, self.resident_before, resident_after))
    }
}

/// Runs one of the simple workloads once.
pub(super) fn run(target: &mut Target) -> Result<Findings, Fault> {
    let workload = target.workload;
    let limit = target.count.map_or(Limit::Time(target.duration), Limit::Jobs);
    let mut meter = Meter::open(target)?;
    match workload {
        Workload::Ping => meter.measure(&[Step::Ping], limit).map(drop)?,
        Workload::Add => staged(&mut meter, Step::Add)?,
        Workload::Get => staged(&mut meter, Step::Get)?,
        Workload::Ack => staged(&mut meter, Step::Ack)?,
        // `cycle` and `queues`, with a backlog of `--waiting` jobs. The other workloads have their own
        // modules.
        _ => {
            let waiting = meter.target.waiting;
            meter.prepare(&[Step::Add], Limit::Jobs(waiting))?;
            meter.measure(CYCLE, limit)?;
            // Drain as many jobs as the backlog had. It does not matter which connection added them.
            meter.prepare(&[Step::Get, Step::Ack], Limit::Jobs(waiting))?;
        }
    }
    meter.finish()
}

/// Adds, fetches and acknowledges rounds of jobs, and measures only the step `measured`. Repeats until the duration
/// has passed, or runs one round with `--count`.
fn staged(meter: &mut Meter<'_>, measured: Step) -> Result<(), Fault> {
    let jobs = meter.target.count.unwrap_or(PREFILLED_JOBS);
    loop {
        for step in CYCLE {
            // Each client fetches as many jobs as it added, and acknowledges those that it holds.
            let limit = match step {
                Step::Get => Limit::Added,
                Step::Ack => Limit::Held,
                Step::Add | Step::Ping => Limit::Jobs(jobs),
            };
            if *step == measured {
                meter.measure(&[*step], limit)?;
            } else {
                meter.prepare(&[*step], limit)?;
            }
        }
        if meter.target.count.is_some() || meter.total.elapsed >= meter.target.duration {
            return Ok(());
        }
    }
}
