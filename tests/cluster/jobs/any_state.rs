//! `CANCEL IN … STATE any` on five nodes.

use disque::types::Millis;

use crate::support::{cluster, each, pairs, values};

#[test]
fn state_any_misses_no_job_that_changes_its_state_or_its_owner() {
    each(
        pairs(&["REPLICATE 3", "REPLICATE 1", "REPLICATE 1 RETRY 0"], &[0, 1, 2, 3]),
        |(options, head_start)| {
            let mut net = cluster(5);
            let ids = values(&net.call_ok(0, &format!("ADDJOBS m 1000 {options} BODIES{}", " x".repeat(40))));
            let held = values(&net.call_ok(0, "GETJOB COUNT 20 FROM m"));
            assert_eq!(held.len(), 60);
            // The order reaches the owner last, while the others take its jobs over.
            net.distant = Some((0, Millis(2)));
            for place in 1..5 {
                net.send(place, "GETJOB COUNT 5 FROM m");
                net.send(place, &format!("NACK {}", ids[5 * place - 5..5 * place].join(" ")));
            }
            net.run(Millis(head_start));
            assert_eq!(values(&net.call_within(1, "CANCEL IN m STATE any", Millis(5000))), ["40"]);
            net.run(Millis(5000));
            assert_eq!(net.jobs(), 0);
        },
    );
}
