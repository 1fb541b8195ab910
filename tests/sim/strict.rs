//! The strict mode: a fixed set of seeds, the generator's coverage of the command and policy tables, and the model's
//! ability to notice a falsified history.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use disque::command::Group;
use disque::engine::PolicyField;
use disque::internals::COMMANDS;

use crate::budget::tries;
use crate::simulator::strict::history::{History, Reply, Sample};
use crate::simulator::strict::report::{explain, transcript};
use crate::simulator::strict::scenario::Action;
use crate::simulator::strict::{Scenario, Selection, generate, model, run, shrink};

/// How many seeds run with faults, and with routine operations only.
const SEEDS: u32 = 100;
const ROUTINE_SEEDS: u32 = 50;
const SPILL_SEEDS: u32 = 25;

fn assert_no_violation(scenario: &Scenario, command: &str) -> usize {
    let outcome = run(scenario, None);
    if let Some(violation) = outcome.violations.first() {
        panic!("{}\nrun: disque-sim --strict {command}", explain(&outcome.history, violation));
    }
    outcome.ends.values().sum::<u64>() as usize
}

fn assert_seeds_pass(seeds: u32, selection: &Selection, flags: &str) {
    let seeds = 0..u64::from(tries(seeds));
    let check = |seed| assert_no_violation(&generate(seed, selection), &format!("{flags}--shrink {seed}"));
    let jobs: usize = seeds.clone().map(check).sum();
    assert!(jobs > 10 * seeds.count(), "only {jobs} jobs");
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim/scripts")
}

fn read_script(path: &Path) -> Scenario {
    Scenario::parse(&fs::read_to_string(path).expect("it is readable")).expect("the script parses")
}

#[test]
fn guarantees_hold_under_bounded_faults() {
    assert_seeds_pass(SEEDS, &Selection::default(), "");
}

#[test]
fn guarantees_hold_under_routine_operations() {
    assert_seeds_pass(ROUTINE_SEEDS, &Selection { routine: true, ..Selection::default() }, "--routine ");
}

#[test]
fn guarantees_hold_with_every_body_spilled() {
    assert_seeds_pass(SPILL_SEEDS, &Selection { spill: true, ..Selection::default() }, "--spill ");
}

/// Each script is the minimal case of a defect that was fixed.
#[test]
fn the_regression_scripts_show_no_violation() {
    let paths =
        fs::read_dir(scripts()).expect("it exists").map(|entry| entry.expect("it is readable").path());
    let fails = |path: &PathBuf| {
        let check = || {
            assert!(
                assert_no_violation(&read_script(path), &format!("--script {}", path.display())) > 0,
                "it adds no job"
            )
        };
        std::panic::catch_unwind(check).is_err()
    };
    let failed: Vec<PathBuf> = paths.filter(fails).collect();
    assert!(failed.is_empty(), "failed scripts, in the order of the messages above: {failed:#?}");
}

#[test]
fn the_generator_produces_every_job_and_queue_command_option_and_policy_field() {
    let mut produced: BTreeSet<(String, String)> = BTreeSet::new();
    for step in (0..400).flat_map(|seed| generate(seed, &Selection::default()).steps) {
        let Action::Client(session) = step.action else { continue };
        for command in session.commands() {
            // The options after THEN are those of another command.
            let words: Vec<&str> = command.words().collect();
            let own = words.iter().position(|word| *word == "THEN").map_or(words.len(), |at| at + 1);
            produced.extend(words[..own].iter().map(|word| (words[0].to_lowercase(), (*word).to_owned())));
        }
    }
    let mut wanted: Vec<(String, String)> = Vec::new();
    for spec in COMMANDS.iter().filter(|spec| matches!(spec.group, Group::Jobs | Group::Queues)) {
        let keywords = spec.arguments().filter_map(|argument| argument.token).map(str::to_owned);
        wanted.extend(keywords.chain([spec.name.to_uppercase()]).map(|word| (spec.name.to_owned(), word)));
    }
    wanted.extend(PolicyField::ALL.iter().map(|field| ("qconf".to_owned(), field.name().to_owned())));
    assert!(wanted.len() > 130, "the tables have only {} entries", wanted.len());
    wanted.retain(|entry| !produced.contains(entry));
    assert!(wanted.is_empty(), "add these to utils/testkit/src/simulator/strict/catalog.rs: {wanted:?}");
}

#[test]
fn a_printed_scenario_takes_the_same_course_as_its_seed() {
    for seed in 0..u64::from(tries(10)) {
        let scenario = generate(seed, &Selection::default());
        let parsed = Scenario::parse(&scenario.to_string()).expect("a printed scenario parses");
        assert_eq!(
            transcript(&run(&scenario, None).history),
            transcript(&run(&parsed, None).history),
            "seed {seed}"
        );
    }
}

/// `j001` is acknowledged, `j002` is dead-lettered on its second NACK, and `j003` is delivered after `j001`, its predecessor.
const SCRIPT: &str = "
    cluster nodes=3 aof=always
    2000 n0 QCONF SET bad max-deliveries 2
    3000 n0 ADDJOB q $body 1000 RETRY 10s GROUP g
    3100 n1 ADDJOB bad $body 1000 RETRY 10s
    3200 n1 ADDJOB q $body 1000 RETRY 10s GROUP g
    9000 n0 x2 GETJOB TIMEOUT 3000 FROM q ; +100 ACKJOB $job
    9000 n1 x2 GETJOB TIMEOUT 3000 FROM bad ; +100 NACK $job
";

fn violations_after(falsify: impl FnOnce(&mut History)) -> Vec<&'static str> {
    let mut history = run(&Scenario::parse(SCRIPT).expect("the script parses"), None).history;
    falsify(&mut history);
    model::check(&history).0.iter().map(|violation| violation.kind).collect()
}

/// The first call that has this word.
fn position(history: &History, word: &str) -> usize {
    history.calls.iter().position(|call| call.has(word)).expect("the script sends it")
}

#[test]
fn the_model_accepts_a_true_history_and_rejects_falsified_ones() {
    assert_eq!(violations_after(|_| {}), [""; 0]);
    let refused_ack = violations_after(|history| {
        let ack = position(history, "ACKJOB");
        history.calls[ack].result = Some((0, Reply::Error("BADID".to_owned())));
    });
    assert_eq!(refused_ack, ["job-lost"]);
    let higher_limit = violations_after(|history| history.calls[0].words[4] = "3".to_owned());
    assert_eq!(higher_limit, ["dead-letter-without-cause"]);
    let lower_limit = violations_after(|history| history.calls[0].words[4] = "1".to_owned());
    assert_eq!(lower_limit, ["too-many-deliveries"]);
    let one_replica = violations_after(|history| {
        let samples = &mut history.jobs[0].samples;
        let place = samples.iter().position(|sample| sample.at > 4_000_000).expect("the job changes later");
        samples.insert(place, Sample { at: 4_000_000, held: 1, queued: 1 });
    });
    assert_eq!(one_replica, ["replicas-lowered"]);
    let silent_worker = violations_after(|history| {
        let nack = position(history, "NACK");
        history.calls[nack].words[0] = "SHOW".to_owned();
    });
    assert_eq!(silent_worker, ["lease-cut-short"]);
    let swapped = violations_after(|history| {
        let (first, second) = (position(history, "j001"), position(history, "j003"));
        (history.calls[second].sent, history.calls[second].finished) = (0, history.calls[first].sent - 1);
    });
    assert!(swapped.contains(&"group-out-of-order"), "{swapped:?}");
}

#[test]
fn the_model_notices_an_idle_worker_and_a_job_that_starves() {
    let kinds = |script: &str, falsify: &dyn Fn(&mut History)| {
        let mut history = run(&Scenario::parse(script).expect("the script parses"), None).history;
        assert_eq!(model::check(&history).0, []);
        falsify(&mut history);
        model::check(&history).0.iter().map(|violation| violation.kind).collect::<Vec<_>>()
    };
    let ask_for_the_job = |history: &mut History| {
        let early = history.calls.iter_mut().filter(|call| call.sent < 15_000_000);
        early
            .flat_map(|call| &mut call.words)
            .filter(|word| *word == "other")
            .for_each(|word| *word = "q".to_owned());
    };
    let start = "cluster nodes=3\n3000 n0 ADDJOB q $body 1000\n";
    let idle = format!("{start}4000 n1 GETJOB TIMEOUT 3000 FROM other");
    assert_eq!(kinds(&idle, &ask_for_the_job), ["worker-stays-idle"]);
    let busy =
        format!("{start}3100 n1 &40 ADDJOB b $body 1000\n4000 n1 x40 GETJOB FROM other b ; +200 ACKJOB $job");
    assert_eq!(kinds(&busy, &ask_for_the_job), ["job-starves"]);
}

#[test]
fn shrinking_keeps_only_what_the_violation_needs() {
    let script = format!("{SCRIPT}\n4000 n2 NOSUCHCOMMAND\n5000 n2 !crash 500");
    let shrunk = shrink::shrink(Scenario::parse(&script).expect("the script parses"), "syntax-refused");
    assert_eq!(shrunk.to_string().lines().skip(1).collect::<Vec<_>>(), ["4000 n2 NOSUCHCOMMAND"]);
}
