//! `disque-sim --shares`: checks how a shared limit is divided, against absolute bounds.

use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::seeds::{on_all_cores, run_mode};
use crate::simulator::fair_shares::check;

const USAGE: &str = "\
usage: disque-sim --shares FROM..TO                         run these seeds, and show those that fail
       disque-sim --shares --replay SEED [--trace MILLIS]   run one, and print the messages from that time on";

pub fn main(args: &[String]) -> ExitCode {
    run_mode(&args[1..], USAGE, range, replay)
}

fn replay(seed: u64, trace_from: Option<u64>) -> bool {
    check(seed, trace_from).inspect_err(|why| println!("{why}")).is_ok()
}

fn range(seeds: Range<u64>) -> bool {
    let (started, failed) = (Instant::now(), AtomicU64::new(0));
    on_all_cores(seeds.clone(), |seed| _ = failed.fetch_add((!replay(seed, None)).into(), Ordering::Relaxed));
    let (failed, seconds) = (failed.into_inner(), started.elapsed().as_secs_f64());
    println!("{failed} of the seeds {seeds:?} have failed at commit {}, {seconds:.0} s", crate::commit());
    failed == 0
}
