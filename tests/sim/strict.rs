//! The strict mode: a fixed set of seeds, the generator's coverage of the command and policy tables, and the model's
//! ability to notice a falsified history.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use disque::command::{COMMANDS, Group};
use disque::engine::PolicyField;

use crate::budget::tries;
use crate::simulator::strict::history::{Call, History, Reply, Sample};
use crate::simulator::strict::planted::{Defect, Score, Scores};
use crate::simulator::strict::report::{explain, transcript};
use crate::simulator::strict::scenario::Action;
use crate::simulator::strict::{Outcome, Scenario, Selection, generate, model, run, shrink};

/// How many seeds run with faults, and with routine operations only.
const SEEDS: u32 = 240;
const ROUTINE_SEEDS: u32 = 50;
const SPILL_SEEDS: u32 = 25;
const BROKEN_LINK_SEEDS: u32 = 100;

/// Runs a scenario. If it breaks a rule, the error explains the first violation, and how to repeat the run.
fn check(scenario: &Scenario, arguments: &str) -> Result<History, String> {
    let Outcome { history, violations, .. } = run(scenario, None);
    match violations.first() {
        Some(violation) => {
            Err(format!("{}\nrun: disque-sim --strict {arguments}", explain(&history, violation)))
        }
        None => Ok(history),
    }
}

/// Runs the seeds, and returns their histories.
fn assert_seeds_pass(seeds: u32, selection: &Selection, flags: &str) -> Vec<History> {
    let check_seed = |seed| check(&generate(seed, selection), &format!("{flags}--shrink {seed}"));
    let histories: Vec<History> = (0..u64::from(tries(seeds)))
        .map(|seed| check_seed(seed).unwrap_or_else(|why| panic!("{why}")))
        .collect();
    let jobs: usize = histories.iter().map(|history| history.jobs.len()).sum();
    assert!(jobs > 10 * histories.len(), "only {jobs} jobs");
    histories
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim/scripts")
}

fn check_script(path: &Path) -> Result<(), String> {
    let text = fs::read_to_string(path).map_err(|why| why.to_string())?;
    if !text.starts_with("# ") {
        return Err("it must begin with a comment that says which rule it checks".to_owned());
    }
    let history = check(&Scenario::parse(&text)?, &format!("--script {}", path.display()))?;
    if history.jobs.is_empty() { Err("it adds no job".to_owned()) } else { Ok(()) }
}

/// The histories also test the model, which would pass every seed if it accepted everything.
#[test]
fn guarantees_hold_under_bounded_faults_and_the_model_catches_planted_defects() {
    let mut scores = Scores::default();
    for (seed, history) in (0..).zip(assert_seeds_pass(SEEDS, &Selection::default(), "")) {
        assert!(
            history.timeline.entries.iter().any(|entry| !entry.kind.is_routine()),
            "seed {seed} has no fault"
        );
        scores.add(&history, seed, &Defect::ALL, 3);
    }
    for defect in Defect::ALL {
        // The manual allows many second deliveries and missing replicas during a fault. The samples are small, so these shares
        // are well below those that `disque-sim --strict --planted` measures.
        let percent = match defect {
            Defect::IdleWorker => 90,
            Defect::DeliveryAfterAck => 75,
            Defect::Loss | Defect::LateReturn => 50,
            Defect::SecondDelivery | Defect::OneReplica => 25,
        };
        let Score { planted, caught } = scores.0[&defect];
        assert!(
            planted >= 5 && caught * 100 >= planted * percent,
            "{defect:?} needs {percent}%:\n{}",
            scores.summary()
        );
    }
}

#[test]
fn the_model_catches_every_job_that_returns_a_minute_late_after_a_lease_or_a_nack() {
    let script = "
        cluster nodes=3 aof=always
        3000 n0 ADDJOB times-out $body 1000 RETRY 10s
        3000 n0 ADDJOB given-back $body 1000
        3000 n0 ADDJOB outlives-its-node $body 1000 RETRY 10s
        4000 n1 GETJOB FROM times-out
        4000 n1 GETJOB FROM given-back ; +100 NACK $job
        4000 n2 GETJOB FROM outlives-its-node
        8000 n2 !crash 9000
    ";
    let history = check(&Scenario::parse(script).expect("the script parses"), "").expect("no rule is broken");
    let mut scores = Scores::default();
    scores.add(&history, 0, &[Defect::LateReturn], 3);
    let Score { planted, caught } = scores.0[&Defect::LateReturn];
    assert_eq!((planted, caught), (3, 3));
}

#[test]
fn guarantees_hold_under_routine_operations() {
    assert_seeds_pass(ROUTINE_SEEDS, &Selection { routine: true, ..Selection::default() }, "--routine ");
}

#[test]
fn guarantees_hold_with_every_body_spilled() {
    assert_seeds_pass(SPILL_SEEDS, &Selection { spill: true, ..Selection::default() }, "--spill ");
}

#[test]
fn workers_get_the_jobs_within_their_reach_during_partial_partitions() {
    let selection = Selection { broken_links: true, ..Selection::default() };
    assert_seeds_pass(BROKEN_LINK_SEEDS, &selection, "--broken-links ");
}

#[test]
fn the_model_notices_a_poller_that_misses_a_job_within_its_reach() {
    for (node, expected) in [(2, &["reachable-job-not-delivered"][..]), (1, &[])] {
        let script = format!(
            "cluster nodes=3\n3000 n0 ADDJOB q $body 1000 REPLICATE 1\n4000 n0 !one-way 12000 n1\n9000 n{node} x20 GETJOB NOHANG FROM other"
        );
        let mut history =
            check(&Scenario::parse(&script).expect("the script parses"), "").expect("no rule is broken");
        let words = history.calls.iter_mut().flat_map(|call| &mut call.words);
        words.filter(|word| *word == "other").for_each(|word| *word = "q".to_owned());
        assert_eq!(Vec::from_iter(model::check(&history).0.iter().map(|violation| violation.kind)), expected);
    }
}

/// Each script is the minimal case of a defect that was fixed, in the engine or in the model. All of them run, whichever fail.
#[test]
fn the_regression_scripts_show_no_violation() {
    let paths =
        fs::read_dir(scripts()).expect("it exists").map(|entry| entry.expect("it is readable").path());
    let failure = |path: PathBuf| {
        let result =
            std::panic::catch_unwind(|| check_script(&path)).unwrap_or(Err("the model panics".to_owned()));
        result.err().map(|why| format!("{}: {why}", path.display()))
    };
    let failures: Vec<String> = paths.filter_map(failure).collect();
    assert!(failures.is_empty(), "{} scripts fail:\n\n{}", failures.len(), failures.join("\n\n"));
}

/// n1's disk hangs for twelve seconds. The times are simulated ones.
#[test]
fn a_hung_disk_fails_its_requests_after_three_seconds_and_slows_other_nodes_once() {
    let script = "
        cluster nodes=3 aof=always
        4000 n1 !disk-hang 12000
        4100 n1 ADDJOB q $body 1000
        4200 n0 ADDJOB q $body 5000
        6000 n0 ADDJOB q $body 5000
        8000 n1 ADDJOB q $body 1000
        20000 n1 ADDJOB q $body 1000
    ";
    let history = check(&Scenario::parse(script).expect("the script parses"), "").expect("no rule is broken");
    let [held, first, second, refused, later] = &history.calls[..5] else { unreachable!() };
    let millis = |call: &Call| (call.finished - call.sent) / 1000;
    assert!(!held.answered && (3000..3600).contains(&millis(held)), "{held:?}");
    assert!(first.succeeded() && (50..100).contains(&millis(first)), "{first:?}");
    assert!(second.succeeded() && millis(second) < 50, "{second:?}");
    assert!(refused.error().is_some_and(|error| error.starts_with("MISCONF")), "{refused:?}");
    assert!(later.succeeded(), "{later:?}");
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
fn a_printed_scenario_replays_like_its_seed() {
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
    assert_eq!(one_replica, ["wait-succeeds-too-early", "replicas-lowered"]);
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
