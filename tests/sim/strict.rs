//! The strict mode: a fixed set of seeds, the generator's coverage of the command and policy tables, and the model's
//! ability to notice a falsified history.

use std::collections::BTreeSet;

use disque::command::{COMMANDS, Group};
use disque::engine::PolicyField;

use crate::budget::tries;
use crate::simulator::strict::history::{History, Reply, Sample};
use crate::simulator::strict::report::{explain, transcript};
use crate::simulator::strict::scenario::Action;
use crate::simulator::strict::{Scenario, Selection, generate, model, run, shrink};

/// Seeds with faults, and seeds with routine operations only.
const SEEDS: [u64; 56] = [
    2, 3, 4, 5, 6, 10, 12, 13, 17, 18, 20, 26, 27, 30, 33, 39, 43, 44, 45, 46, 48, 49, 51, 56, 57, 58, 61,
    62, 64, 65, 67, 69, 73, 74, 76, 77, 79, 80, 84, 85, 86, 88, 90, 91, 92, 94, 96, 97, 99, 102, 104, 106,
    107, 108, 111, 112,
];
const ROUTINE_SEEDS: [u64; 38] = [
    2, 3, 4, 5, 8, 10, 11, 12, 18, 20, 22, 26, 30, 31, 33, 38, 39, 43, 44, 45, 46, 48, 49, 50, 51, 53, 61,
    62, 64, 65, 66, 67, 73, 74, 76, 77, 79, 80,
];

/// Seeds on which engine and model disagree: the seed, whether it is routine, and the violation.
const OPEN_SEEDS: [(u64, bool, &str); 5] = [
    // A node that has just joined fans a job out late, through a successor that the model does not expect.
    (11, false, "job-without-origin"),
    (63, false, "job-without-origin"),
    (63, true, "job-without-origin"),
    (100, false, "expired-without-dead-letter"),
    // The engine gives a prepared job its key at the commit, the model at the prepare.
    (58, true, "key-has-two-jobs"),
];

fn assert_no_violation(seeds: &[u64], selection: &Selection, flags: &str) {
    for seed in &seeds[..tries(seeds.len() as u32) as usize] {
        let outcome = run(&generate(*seed, selection), None);
        if let Some(violation) = outcome.violations.first() {
            panic!("{}\nrun: disque-sim {flags} --shrink {seed}", explain(&outcome.history, violation));
        }
        assert!(!outcome.ends.is_empty(), "seed {seed} has no jobs");
    }
}

#[test]
fn guarantees_hold_under_bounded_faults() {
    assert_no_violation(&SEEDS, &Selection::default(), "--strict");
}

#[test]
fn guarantees_hold_under_routine_operations() {
    assert_no_violation(
        &ROUTINE_SEEDS,
        &Selection { routine: true, ..Selection::default() },
        "--strict --routine",
    );
}

/// A seed that passes belongs in the lists above.
#[test]
fn the_open_seeds_still_show_their_violations() {
    for (seed, routine, kind) in OPEN_SEEDS {
        let outcome = run(&generate(seed, &Selection { routine, ..Selection::default() }), None);
        assert!(
            outcome.violations.iter().any(|violation| violation.kind == kind),
            "seed {seed} has no {kind}"
        );
    }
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
    assert!(wanted.is_empty(), "add these to tests/sim/simulator/strict/catalog.rs: {wanted:?}");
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
fn shrinking_keeps_only_what_the_violation_needs() {
    let script = format!("{SCRIPT}\n4000 n2 NOSUCHCOMMAND\n5000 n2 !crash 500");
    let shrunk = shrink::shrink(Scenario::parse(&script).expect("the script parses"), "syntax-refused");
    assert_eq!(shrunk.to_string().lines().skip(1).collect::<Vec<_>>(), ["4000 n2 NOSUCHCOMMAND"]);
}
