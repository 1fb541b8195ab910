//! `disque-sim --turns`: compares what busy workers get from a healthy cluster with what they get from one node.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

use crate::seeds::{on_all_cores, run_mode};
use crate::simulator::turns::{Record, Workload, compare};

const USAGE: &str = "\
usage: disque-sim --turns FROM..TO                       run these seeds, and list those that fail
       disque-sim --turns --replay SEED [--trace MILLIS]   print the workload and its results, and the messages from that time on";

pub fn main(args: &[String]) -> ExitCode {
    run_mode(&args[1..], USAGE, range, replay)
}

fn replay(seed: u64, trace_from: Option<u64>) -> bool {
    let comparison = compare(Workload::draw(seed), trace_from);
    print!("{}{}", comparison.workload, comparison.table());
    let Record { messages, moves, gained_replicas, .. } = comparison.cluster;
    println!("{messages} messages, {moves} moves, {gained_replicas} gained replicas");
    let violations = comparison.violations();
    violations.iter().for_each(|violation| println!("{}: {}", violation.kind, violation.text));
    violations.is_empty()
}

#[derive(Default)]
struct Totals {
    /// How many seeds have failed, by the kind of violation.
    failed: BTreeMap<&'static str, u64>,
    jobs: u64,
    messages: u64,
}

fn range(seeds: Range<u64>) -> bool {
    let (started, totals) = (Instant::now(), Mutex::new(Totals::default()));
    on_all_cores(seeds.clone(), |seed| {
        let comparison = compare(Workload::draw(seed), None);
        let mut totals = totals.lock().expect("no thread panicked");
        let mut violations = comparison.violations();
        violations.dedup_by_key(|violation| violation.kind);
        for violation in violations {
            println!("seed {seed}: {}: {}", violation.kind, violation.text);
            *totals.failed.entry(violation.kind).or_default() += 1;
        }
        totals.jobs += comparison.cluster.delivered();
        totals.messages += comparison.cluster.messages;
    });
    let Totals { failed, jobs, messages } = totals.into_inner().expect("no thread panicked");
    println!("failed: {failed:?}; {jobs} jobs, {messages} messages");
    println!("seeds {seeds:?} at commit {}, {:.0} s", crate::commit(), started.elapsed().as_secs_f64());
    failed.is_empty()
}
