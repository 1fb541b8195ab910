//! `disque-sim --strict`: runs, replays and shrinks scenarios of the strict mode.

use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::simulator::strict::planted::{Defect, Scores};
use crate::simulator::strict::report::{Totals, abbreviate, explain, transcript};
use crate::simulator::strict::{Outcome, Scenario, Selection, Violation, generate, generator, run, shrink};

const USAGE: &str = "\
usage: disque-sim --strict [OPTIONS] FROM..TO        run these seeds, and count the failures by tier and kind
       disque-sim --strict [OPTIONS] --replay SEED   print the scenario, and the job's history for each kind of violation
       disque-sim --strict [OPTIONS] --shrink SEED   the same for the smallest scenario that still fails
       disque-sim --strict --script FILE             the same for a scenario in a file
       disque-sim --strict --features                list the names for --only, --with and --without

  --routine          routine operations only, no faults
  --aimed            few features, and requests at the edges of faults; by default only for odd seeds
  --spill            every body moves to a segment; reads are slow, and can fail
  --broken-links     every run is a long partial partition, with plain jobs and each form of GETJOB
  --only A,B         exactly these features, operations and faults in every run
  --with A,B         these in every run, beside the random ones
  --without A,B      never these
  --nodes N          at most N nodes at the start
  --kind KIND        report only this kind of violation
  --planted          with a range: plant defects into the histories, and print how many the model catches
  --calls            print every request and reply
  --trace MILLIS     print every message between nodes from this time on
  --rounds N         stop after N failing seeds, and print how many seeds each took (for planted-bugs)
  --threads N        instead of one per core

The exit status is 0 if nothing fails, and 1 otherwise. For a range of seeds it is 3 if all failures are of tier 2.";

enum Task {
    Range(Range<u64>),
    Replay(u64),
    Shrink(u64),
    Script(String),
    Features,
}

#[derive(Default)]
struct Options {
    selection: Selection,
    kind: Option<String>,
    calls: bool,
    planted: bool,
    trace: Option<u64>,
    threads: Option<usize>,
    rounds: Option<u64>,
}

pub fn main(args: impl Iterator<Item = String>) -> ExitCode {
    parse(args).and_then(|(task, options)| perform(task, options)).unwrap_or_else(|error| {
        eprintln!("{error}\n\n{USAGE}");
        ExitCode::from(2)
    })
}

fn perform(task: Task, options: Options) -> Result<ExitCode, String> {
    let scenario = |seed| generate(seed, &options.selection);
    Ok(match task {
        Task::Range(seeds) => match options.rounds {
            Some(rounds) => status(crate::rounds(seeds, rounds, |seed| {
                options.run(&scenario(seed), None).violations.first().map(|found| found.kind)
            })),
            None => range(seeds, &options),
        },
        Task::Replay(seed) => status(show(&scenario(seed), &options)),
        Task::Shrink(seed) => status(show_shrunk(scenario(seed), options)),
        Task::Script(path) => {
            let text = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
            status(show(&Scenario::parse(&text).map_err(|error| format!("{path}: {error}"))?, &options))
        }
        Task::Features => {
            println!("{}", Vec::from_iter(generator::features()).join(" "));
            ExitCode::SUCCESS
        }
    })
}

fn status(has_passed: bool) -> ExitCode {
    ExitCode::from(u8::from(!has_passed))
}

fn parse(mut args: impl Iterator<Item = String>) -> Result<(Task, Options), String> {
    let (mut task, mut options) = (None, Options::default());
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or(format!("{arg} needs a value"));
        let number = |text: &str| text.parse::<u64>().map_err(|_| format!("not a number: {text}"));
        match arg.as_str() {
            "--strict" => {}
            "--spill" => options.selection.spill = true,
            "--broken-links" => options.selection.broken_links = true,
            "--aimed" => options.selection.aimed = true,
            "--routine" => options.selection.routine = true,
            "--only" => options.selection.only = Some(feature_list(&value()?)?),
            "--with" => options.selection.with.extend(feature_list(&value()?)?),
            "--without" => options.selection.without.extend(feature_list(&value()?)?),
            "--nodes" => options.selection.most_nodes = Some(number(&value()?)? as usize),
            "--kind" => options.kind = Some(value()?),
            "--rounds" => options.rounds = Some(number(&value()?)?),
            "--planted" => options.planted = true,
            "--calls" => options.calls = true,
            "--trace" => options.trace = Some(number(&value()?)?.saturating_mul(1000)),
            "--threads" => options.threads = Some(number(&value()?)?.max(1) as usize),
            "--replay" => task = Some(Task::Replay(number(&value()?)?)),
            "--shrink" => task = Some(Task::Shrink(number(&value()?)?)),
            "--script" => task = Some(Task::Script(value()?)),
            "--features" => task = Some(Task::Features),
            _ => {
                let (from, to) = arg.split_once("..").ok_or(format!("unknown argument: {arg}"))?;
                let seeds = Some(number(from)?..number(to)?).filter(|seeds| !seeds.is_empty());
                task = Some(Task::Range(seeds.ok_or(format!("no seed is in {arg}"))?));
            }
        }
    }
    Ok((task.ok_or("name seeds or a script")?, options))
}

fn feature_list(text: &str) -> Result<Vec<String>, String> {
    let known = generator::features();
    let check =
        |name: &str| known.contains(name).then(|| name.to_owned()).ok_or(format!("unknown feature: {name}"));
    text.split(',').filter(|name| !name.is_empty()).map(check).collect()
}

impl Options {
    fn run(&self, scenario: &Scenario, trace: Option<u64>) -> Outcome {
        let mut outcome = run(scenario, trace);
        outcome.violations.retain(|violation| self.kind.as_ref().is_none_or(|kind| violation.kind == kind));
        outcome
    }
}

/// True if there is no violation.
fn show(scenario: &Scenario, options: &Options) -> bool {
    println!("{scenario}");
    let outcome = options.run(scenario, options.trace);
    if options.calls {
        println!("{}", transcript(&outcome.history));
    }
    for (index, violation) in outcome.violations.iter().enumerate() {
        if outcome.violations[..index].iter().all(|earlier| earlier.kind != violation.kind) {
            println!("{}", explain(&outcome.history, violation));
        }
    }
    println!("{} violations; ends of jobs: {:?}", outcome.violations.len(), outcome.ends);
    outcome.violations.is_empty()
}

fn show_shrunk(scenario: Scenario, options: Options) -> bool {
    std::panic::set_hook(Box::new(|_| {}));
    let Some(kind) = options.run(&scenario, None).violations.first().map(|violation| violation.kind) else {
        println!("seed {} does not fail", scenario.seed);
        return true;
    };
    show(&shrink::shrink(scenario, kind), &Options { kind: Some(kind.to_owned()), ..options })
}

fn range(seeds: Range<u64>, options: &Options) -> ExitCode {
    let (started, next, totals) =
        (Instant::now(), AtomicU64::new(seeds.start), Mutex::new(Totals::default()));
    let scores = Mutex::new(Scores::default());
    let work = || {
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < seeds.end) {
            let outcome = options.run(&generate(seed, &options.selection), None);
            if let Some(Violation { kind, text, .. }) = outcome.violations.first() {
                println!("seed {seed}: {kind}: {}", abbreviate(&outcome.history, text.clone()));
            }
            if options.planted && outcome.violations.is_empty() {
                scores.lock().expect("no thread panicked").add(&outcome.history, seed, &Defect::ALL, 1);
            }
            let mut totals = totals.lock().expect("no thread panicked");
            totals.add(seed, options.selection.is_aimed(seed), &outcome);
            if totals.runs.is_multiple_of(1000) {
                eprintln!("{} runs, {} with violations", totals.runs, totals.failed.len());
            }
        }
    };
    let threads = options.threads.unwrap_or(std::thread::available_parallelism().map_or(1, usize::from));
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    let totals = totals.into_inner().expect("no thread panicked");
    print!("{}{}", totals.summary(), scores.into_inner().expect("no thread panicked").summary());
    println!("seeds {seeds:?} at commit {}, {:.0} s", crate::commit(), started.elapsed().as_secs_f64());
    if totals.failures_of_tier(1) == 0 && !totals.failed.is_empty() {
        ExitCode::from(3)
    } else {
        status(totals.failed.is_empty())
    }
}
