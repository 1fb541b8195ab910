//! Runs the fuzz targets over their kept corpus, and over some thousand mutations of it that are the same in
//! every run. Real fuzzing needs cargo-fuzz and time; see `utils/fuzz/run`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;

use crate::budget::sized;
use crate::support::{run_again, runs_again};
use disque_fuzz::targets;
use targets::{Rng, Target, mutate};

/// Mutations of the corpus that each target is run on.
const MUTATIONS: u32 = 3000;

/// Longest mutation, as in `utils/fuzz/run`.
const MAX_LEN: usize = 4096;

/// The kept inputs of a target, in the order of their names. `utils/fuzz/corpus.py` describes the format.
fn corpus(target: &Target) -> Vec<(String, Vec<u8>)> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("utils/fuzz/corpus/{}.txt", target.name));
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let parse = |line| parse_input(line).unwrap_or_else(|| panic!("{}: malformed: {line}", path.display()));
    let mut inputs: Vec<_> = text.lines().map(parse).collect();
    inputs.sort();
    inputs
}

/// Parses a line of a corpus file into the input's name and bytes.
fn parse_input(line: &str) -> Option<(String, Vec<u8>)> {
    let (name, escaped) = line.strip_suffix('"')?.split_once(" \"")?;
    let mut rest = escaped.bytes();
    let mut input = Vec::new();
    let digit = |byte: u8| char::from(byte).to_digit(16);
    while let Some(byte) = rest.next() {
        input.push(match byte {
            b'\\' => match rest.next()? {
                b't' => b'\t',
                b'r' => b'\r',
                b'n' => b'\n',
                b'x' => u8::try_from(digit(rest.next()?)? * 16 + digit(rest.next()?)?).ok()?,
                literal @ (b'\\' | b'\'' | b'"') => literal,
                _ => return None,
            },
            _ => byte,
        });
    }
    Some((name.to_owned(), input))
}

/// Runs the target, and says for which input it failed: the message of the panic stands above.
fn run(target: &Target, input: &[u8], what: &str) {
    if catch_unwind(AssertUnwindSafe(|| (target.run)(input))).is_err() {
        panic!("{} failed for {what}: b\"{}\"", target.name, input.escape_ascii());
    }
}

fn replay_and_mutate(target: &Target) {
    let corpus = corpus(target);
    assert!(!corpus.is_empty(), "there are inputs for {}", target.name);
    corpus.iter().for_each(|(name, input)| run(target, input, name));
    let words = (target.words)();
    let mut rng = Rng::new(0xd15_90e);
    for number in 0..sized(100, MUTATIONS) {
        let mut input = corpus[rng.below(corpus.len())].1.clone();
        if rng.below(4) == 0 {
            let other = &corpus[rng.below(corpus.len())].1;
            input.truncate(rng.below(input.len() + 1));
            input.extend_from_slice(&other[rng.below(other.len() + 1)..]);
        }
        mutate(&mut input, MAX_LEN, &words, &mut rng);
        run(target, &input, &format!("mutation {number}"));
    }
}

#[test]
fn request_reader_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::REQUEST_READER);
}

#[test]
fn command_table_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::COMMAND_TABLE);
}

#[test]
fn config_file_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::CONFIG_FILE);
}

#[test]
fn nodes_conf_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::NODES_CONF);
}

#[test]
fn aof_reader_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::AOF_READER);
}

#[test]
fn engine_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::ENGINE);
}

#[test]
fn connection_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::CONNECTION);
}

#[test]
fn bus_frames_survive_the_fuzz_corpus() {
    replay_and_mutate(&targets::BUS_FRAMES);
}

#[test]
fn job_image_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::JOB_IMAGE);
}

#[test]
fn member_survives_the_fuzz_corpus() {
    replay_and_mutate(&targets::MEMBER);
}

#[test]
fn acl_rules_survive_the_fuzz_corpus() {
    replay_and_mutate(&targets::ACL_RULES);
}

#[test]
fn sealed_frames_survive_the_fuzz_corpus() {
    replay_and_mutate(&targets::SEALED_FRAMES);
}

#[test]
fn tls_records_survive_the_fuzz_corpus() {
    replay_and_mutate(&targets::TLS_RECORDS);
}

/// Also inserts every byte value at the start, middle and end of each input. Runs in a process of its own with 512 MiB
/// of data, so that unbounded allocation fails one test and spares the machine.
fn check_text_parser(target: &Target) {
    // Only Linux applies this limit to all allocations.
    if cfg!(target_os = "linux") && !runs_again() {
        let mut launcher = Command::new("sh");
        launcher.args(["-c", "ulimit -d 524288 && exec \"$@\"", "sh"]);
        return run_again(launcher, std::thread::current().name().expect("a test's thread has its name"));
    }
    replay_and_mutate(target);
    for (name, input) in corpus(target) {
        for (head, tail) in [0, input.len() / 2, input.len()].map(|at| input.split_at(at)) {
            (0..=u8::MAX).for_each(|byte| run(target, &[head, &[byte], tail].concat(), &name));
        }
    }
}

#[test]
fn any_filter_is_parsed_or_refused() {
    check_text_parser(&targets::FILTER);
}

#[test]
fn any_policy_value_is_parsed_or_refused() {
    check_text_parser(&targets::POLICY_VALUE);
}

#[test]
fn any_duration_is_parsed_or_refused() {
    check_text_parser(&targets::DURATION);
}

#[test]
fn any_date_is_parsed_or_refused() {
    check_text_parser(&targets::DATE);
}

#[test]
fn any_schedule_is_parsed_or_refused() {
    check_text_parser(&targets::SCHEDULE);
}

#[test]
fn any_server_url_is_parsed_or_refused() {
    check_text_parser(&targets::SERVER_URL);
}

#[test]
fn every_target_has_a_program_and_a_corpus_under_its_name() {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("utils/fuzz");
    let manifest = std::fs::read_to_string(fuzz.join("Cargo.toml")).expect("the targets have a manifest");
    for target in targets::ALL {
        assert!(
            fuzz.join("fuzz_targets").join(target.name).with_extension("rs").is_file(),
            "{}",
            target.name
        );
        assert!(manifest.contains(&format!("name = \"{}\"", target.name)), "{}", target.name);
    }
    let corpora = std::fs::read_dir(fuzz.join("corpus")).expect("there is a corpus").count();
    assert_eq!(corpora, targets::ALL.len(), "no corpus is left behind by a target that went");
}
