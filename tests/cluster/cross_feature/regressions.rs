//! Minimal scripts for the defects that random ones have found. Unlike seeds, they survive changes to the generator.

use super::runner::play;

#[test]
fn a_limited_queue_survives_forget_and_reset() {
    play("3 nodes; 0 forget 2; 0 GETJOB TIMEOUT 900 FROM a.dead; 0 QCONF SET * rate 2/s");
    play("3 nodes; 0 CLUSTER RESET SOFT; 0 GETJOB TIMEOUT 900 FROM a; 0 QCONF SET * in-flight 1");
}

#[test]
fn a_refused_batch_leaves_no_name_of_a_queue_behind() {
    play("1 nodes; 0 ADDJOBS a 3000 MAXLEN 1 BODIES body1 body2");
}

#[test]
fn the_status_check_of_an_at_most_once_job_can_be_nacked() {
    play(
        "1 nodes; 0 ADDJOB a body1 0 RETRY 0 PREPARED 2s; 0 wait 3000; 0 GETJOB FROM a.check; 0 NACK $taken0",
    );
}

#[test]
fn the_largest_outcome_loads_from_the_aof() {
    let (body, result) = ("x".repeat(128 << 10), "r".repeat(64 << 10));
    for queue in [32 << 10, 64 << 10].map(|len| "q".repeat(len)) {
        let job = format!("0 ADDJOB {queue} {body} 0; 0 ACKJOB $any0 RESULT {result}");
        play(&format!("1 nodes; 0 QCONF SET * keep 1h keep-body yes; {job}; 0 restart"));
    }
}

#[test]
fn a_joining_node_keeps_the_index_of_a_pattern_current() {
    play(
        "4 nodes; 3 QBIND a.check a; 2 CLUSTER RESET SOFT; 2 ADDJOB a.check body4 3000 SYNC ATTR n 1; \
         2 GETJOB NOHANG COUNT 3 LEASE 50ms FROM PATTERN a*; 0 wait 3000",
    );
}

#[test]
fn a_schedule_that_catches_up_stores_the_node_table_once_per_step() {
    play(
        "2 nodes; 1 wait 60; 0 forget 1; 0 CRON SET c EVERY 2s QUEUE a BODY tick GROUP g1; 1 clock 40000; 0 wait 3000; \
         1 forget 0; 1 disk fails; 1 meet 0; 0 wait 20000; 1 wait 3000",
    );
}
