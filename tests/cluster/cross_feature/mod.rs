//! Randomized cross-feature tests: random commands of all features on the same few queues, with faults in between.
//!
//! A simulator run checks all guarantees of one feature. A script here mixes the features, and demands less:
//!
//! 1. No node panics or spins, and `Engine::audit` finds nothing.
//! 2. Every client gets exactly one answer, unless it hangs up or its node dies.
//! 3. In the end no node holds a job.
//! 4. If no step may destroy a job, workers get the body of every confirmed job.
//! 5. If no step is a fault, no worker gets a job a second after its acknowledgement, or a `RETRY 0` job twice.
//!
//! `DISQUE_CROSS_SEEDS=5000..9000 cargo test --test cluster random_scripts` tries other seeds. A failure prints its shortest script.
//! `DISQUE_CROSS_SCRIPT` plays one script or seed, and prints all answers.

mod generator;
mod regressions;
mod runner;

use std::panic::catch_unwind;

/// What went wrong in a script, if anything did.
fn failure(script: &[String]) -> Option<String> {
    let panic = catch_unwind(|| runner::play(&script.join("; "))).err()?;
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    Some(text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default())
}

/// Leaves out steps, many at a time at first, as long as the script still fails. The first step makes the cluster, and stays.
fn shrink(mut script: Vec<String>) -> Vec<String> {
    for width in [64, 16, 4, 2, 1, 1] {
        for start in (1..script.len()).step_by(width).rev() {
            let shorter = [&script[..start], &script[script.len().min(start + width)..]].concat();
            if failure(&shorter).is_some() {
                script = shorter;
            }
        }
    }
    script
}

#[test]
fn random_scripts_keep_the_invariants() {
    if let Ok(script) = std::env::var("DISQUE_CROSS_SCRIPT") {
        return runner::play(&script.parse().map_or(script, |seed| generator::script(seed).join("; ")));
    }
    let seeds = crate::budget::seeds("DISQUE_CROSS_SEEDS", crate::budget::sized(20, 1000));
    let reports = seeds.filter_map(|seed| {
        let script = generator::script(seed);
        failure(&script)?;
        let script = shrink(script);
        Some(format!("seed {seed}: {}\n    {}", failure(&script)?, script.join("; ")))
    });
    let reports: Vec<String> = reports.take(10).collect();
    assert!(reports.is_empty(), "\n{}", reports.join("\n"));
}

#[test]
fn a_lone_node_adds_a_keyed_job_that_wants_more_replicas_than_it_needs() {
    runner::play(
        "2 nodes; 1 CLUSTER RESET SOFT; 1 one-copy; 1 restart; 0 wait 20000; 1 ADDJOB a body1 3000 DEDUP k1 WINDOW 5s",
    );
}
