//! What the modes for healthy clusters share: their arguments, and a run of many seeds.

use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

/// Runs `FROM..TO`, or `--replay SEED [--trace MILLIS]`. Both functions return whether their seeds have passed.
pub(crate) fn run_mode(
    args: &[String],
    usage: &str,
    range: fn(Range<u64>) -> bool,
    replay: fn(u64, Option<u64>) -> bool,
) -> ExitCode {
    let number = |text: &str| text.parse::<u64>().ok();
    let has_passed = match Vec::from_iter(args.iter().map(String::as_str))[..] {
        [seeds] => seeds.split_once("..").and_then(|(from, to)| Some(range(number(from)?..number(to)?))),
        ["--replay", seed] => number(seed).map(|seed| replay(seed, None)),
        ["--replay", seed, "--trace", from] => {
            number(seed).zip(number(from)).map(|(seed, from)| replay(seed, Some(from.saturating_mul(1000))))
        }
        _ => None,
    };
    if has_passed.is_none() {
        eprintln!("{usage}");
    }
    ExitCode::from(has_passed.map_or(2, |has_passed| u8::from(!has_passed)))
}

pub(crate) fn on_all_cores(seeds: Range<u64>, run: impl Fn(u64) + Sync) {
    let next = AtomicU64::new(seeds.start);
    let work = || {
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < seeds.end) {
            run(seed);
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
}
