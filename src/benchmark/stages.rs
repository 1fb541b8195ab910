//! The `stages` workload: measures adding, fetching and acknowledging separately. Each stage includes the CPU time
//! that the servers spend on it after they have replied.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::fault::Fault;
use super::load::Limit;
use super::peer::Step;
use super::report::Findings;
use super::statistics::Cost;
use super::target::Target;
use super::workload::Meter;

/// Jobs per round, unless `--count` says how many.
const JOBS: u64 = 100_000;
/// The servers count as idle when they use at most one tick in this time.
const IDLE_PERIOD: Duration = Duration::from_millis(100);
/// The longest wait for the servers to become idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Adds, fetches and acknowledges rounds of jobs until the duration has passed, or one round with `--count`.
pub(super) fn run(target: &mut Target) -> Result<Findings, Fault> {
    let jobs = target.count.unwrap_or(JOBS);
    let mut meter = Meter::open(target)?;
    // Nothing is measured yet, so this is a cost of zero from which each stage's total starts.
    let start = meter.total;
    let mut stages = [("add", Step::Add, start), ("get", Step::Get, start), ("ack", Step::Ack, start)];
    loop {
        for (_, step, total) in &mut stages {
            // Each client fetches as many jobs as it added, and acknowledges those that it holds.
            let limit = match step {
                Step::Get => Limit::Added,
                Step::Ack => Limit::Held,
                Step::Add | Step::Ping => Limit::Jobs(jobs),
            };
            let before = meter.target.ticks();
            let cost = meter.measure(&[*step], limit)?;
            wait_until_idle(meter.target);
            let ticks = meter.target.ticks().zip(before).map(|(after, before)| after - before);
            // The CPU time used after the last reply, which `measure` has not counted.
            let late = ticks.zip(cost.ticks).map(|(all, counted)| all - counted);
            meter.total.add(&Cost { ticks: late, ..Cost::default() });
            total.add(&Cost { ticks, ..cost });
        }
        if meter.target.count.is_some() || meter.total.elapsed >= meter.target.duration {
            break;
        }
    }
    // The number of added jobs. The meter has counted each of them once per stage.
    let all = stages[0].2.operations;
    meter.total.jobs = all;
    let mut findings = meter.finish()?;
    for (name, _, total) in stages {
        findings.note(&format!("{name}_cpu_usec_per_job"), json!(total.cpu_per(all)));
        if let Some(cpu) = total.cpu_per(all) {
            findings.text.push_str(&format!("  {name}: {cpu:.3} us of processor time per job\n"));
        }
    }
    Ok(findings)
}

fn wait_until_idle(target: &Target) {
    let until = Instant::now() + IDLE_TIMEOUT;
    let Some(mut before) = target.ticks() else { return };
    while Instant::now() < until {
        thread::sleep(IDLE_PERIOD);
        let Some(now) = target.ticks() else { return };
        if now <= before + 1 {
            return;
        }
        before = now;
    }
}
