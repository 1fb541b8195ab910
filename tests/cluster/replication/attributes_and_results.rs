//! What only some jobs have goes where the job goes.

use disque::types::Millis;

use crate::net::Net;

const ADD: &str = "ADDJOB q hello 1000 REPLICATE 2 RETRY 5 ATTR tenant blue";

#[test]
fn copies_and_jobs_that_are_handed_over_keep_their_attributes() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, ADD);
    for place in (0..3).filter(|place| net.show(*place, &job, "state").is_some()).collect::<Vec<_>>() {
        assert_eq!(net.show(place, &job, "attributes"), Some("2".to_owned()), "node {place}");
    }
    // A node without a copy gets the job by YOURJOBS.
    let third =
        (0..3).find(|place| net.show(*place, &job, "state").is_none()).expect("a node without a copy");
    let client = net.send(third, "GETJOB WITHATTRS FROM q");
    let answer = net.await_answer(third, client, Millis(5000)).expect("the job comes");
    assert!(answer.contains("attributes *2 $6 tenant $4 blue"), "{answer}");
}

#[test]
fn an_rc1_node_gets_the_job_without_its_attributes() {
    let mut net = Net::cluster(2);
    net.turn_rc1(1, true);
    let job = net.add_job(0, ADD);
    assert_eq!(net.show(0, &job, "attributes"), Some("2".to_owned()));
    assert_eq!(net.show(1, &job, "body"), Some("hello".to_owned()));
    assert_eq!(net.show(1, &job, "attributes"), None);
}

#[test]
fn attributes_outlive_a_restart() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[0]);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 5 ATTR tenant blue");
    let client = net.send(0, "GETJOB FROM q");
    assert!(net.await_answer(0, client, Millis(10)).is_some());
    net.kill(0);
    let place = net.restart_from_file(0);
    assert_eq!(net.show(place, &job, "attributes"), Some("2".to_owned()));
}

#[test]
fn every_holder_reports_the_result_of_a_job() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0]);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 5 KEEP 1h");
    let third =
        (0..3).find(|place| net.show(*place, &job, "state").is_none()).expect("a node without a copy");
    // Who waits at a node that does not hold the job hears of its end a second later at the worst.
    let client = net.send(third, &format!("WAITJOB {job}"));
    assert_eq!(net.await_answer(third, client, Millis(5000)), None);
    assert_eq!(net.call(0, &format!("ACKJOB {job} RESULT 42")), ":1");
    let end = format!("*1 *4 $40 {job} $4 done $12 acknowledged $2 42");
    assert_eq!(net.await_answer(third, client, Millis(1100)), Some(end.clone()));
    net.run(Millis(10_000));
    let told: Vec<_> = (0..3).map(|place| net.show(place, &job, "result")).collect();
    // The node whose client waited keeps it for a minute.
    assert!(told.iter().all(|result| *result == Some("42".to_owned())), "{told:?}");
    net.kill(0);
    let place = net.restart_from_file(0);
    assert_eq!(net.call(place, &format!("WAITJOB {job}")), end);
}

#[test]
fn a_result_given_at_a_node_that_does_not_hold_the_job_reaches_the_holders() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 60 KEEP 1h");
    let holders: Vec<_> = (0..3).filter(|place| net.show(*place, &job, "state").is_some()).collect();
    let third = (0..3).find(|place| !holders.contains(place)).expect("a node without a copy");
    net.call(third, &format!("ACKJOB {job} RESULT 42"));
    net.run(Millis(5000));
    for place in holders {
        assert_eq!(net.show(place, &job, "result"), Some("42".to_owned()), "node {place}");
    }
    net.run(Millis::from_secs(3600));
    assert_eq!(net.call(0, &format!("WAITJOB {job}")), format!("*1 *4 $40 {job} $7 unknown $-1 $-1"));
}

#[test]
fn an_outcome_loses_a_generated_key_after_its_window_unless_somebody_reads_it() {
    for (key, result, stays) in [
        ("disque-resend:abc", " RESULT sent", false),
        ("disque-resend:abc", "", true),
        ("disque-resend:abc:label", " RESULT sent", true),
        ("order-7", " RESULT sent", true),
    ] {
        let mut net = Net::cluster(2);
        net.enable_aof(&[0, 1]);
        let add = format!("ADDJOB q x 0 KEEP 3600 DEDUP {key} WINDOW 5");
        let job = net.add_job(0, &add);
        net.take(0, "q");
        net.call_ok(0, &format!("ACKJOB {job}{result}"));
        net.run(Millis(4000));
        assert_eq!(net.add_job(1, &add), job);
        net.run(Millis(1100));
        net.kill(1);
        let restarted = net.restart_from_file(1);
        net.run(Millis(3000));
        for place in [0, restarted] {
            let shown = net.call_ok(place, &format!("SHOW {job}"));
            assert_eq!((shown.contains(key), shown.contains("sent")), (stays, !result.is_empty()), "{shown}");
        }
    }
}
