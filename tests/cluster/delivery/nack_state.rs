//! NACK WITHSTATE: the worker learns what has become of its job.

use disque::types::Millis;

use crate::delivery::nack_nocount::fetch;
use crate::net::{Net, NodeNumber};

/// Returns the first word of the reply.
fn ask(net: &mut Net, place: NodeNumber, command: &str) -> String {
    let client = net.send(place, command);
    let answer = net.await_answer(place, client, Millis(10_000)).expect("the node answers");
    answer.split(' ').find(|word| !word.starts_with('$')).expect("it has a word").to_owned()
}

#[test]
fn the_owner_another_holder_and_a_node_without_a_replica_report_the_state() {
    for (place, replicas) in [(0, 3), (1, 3), (1, 1)] {
        let mut net = Net::cluster(3);
        for (of_job, of_nack, state) in [
            ("MAXDELIVERIES 2", "DELAY 1h", "retrying"),
            ("MAXDELIVERIES 1", "DELAY 1h NOCOUNT", "retrying"),
            ("MAXDELIVERIES 1", "", "dead"),
            ("MAXDELIVERIES 1 GROUP g", "", "dead"),
            ("", "DEAD", "dead"),
            ("TTL 300 BACKOFF 600", "", "dead"),
            ("TTL 300", "DELAY 600 NOCOUNT", "dead"),
        ] {
            let job = net.add_job(0, format!("ADDJOB q x 1000 REPLICATE {replicas} {of_job}").trim());
            let nack = format!("NACK {job} TOKEN {} WITHSTATE {of_nack}", fetch(&mut net, 0));
            assert_eq!(ask(&mut net, place, nack.trim()), state, "{of_job}, {of_nack} at {place}");
        }
    }
}

#[test]
fn a_repeated_nack_is_told_apart_from_the_first_and_from_that_of_an_earlier_attempt() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 1000 MAXDELIVERIES 2");
    let first = format!("NACK {job} TOKEN {} WITHSTATE", fetch(&mut net, 0));
    assert_eq!([0, 0].map(|place| ask(&mut net, place, &first)), ["retrying", "unchanged"]);
    let last = format!("NACK {job} TOKEN {} WITHSTATE", fetch(&mut net, 0));
    assert_eq!([0, 0].map(|place| ask(&mut net, place, &last)), ["dead", "already-dead"]);
    net.run(Millis(1000));
    net.kill(0);
    assert_eq!(ask(&mut net, 1, &last), "already-dead");
    assert_eq!(ask(&mut net, 1, &first), "-STALE");
}

#[test]
fn a_repeated_nack_finds_the_dead_letter_from_every_node() {
    for options in ["REPLICATE 1", "REPLICATE 1 RETRY 0", "REPLICATE 2"] {
        for (adder, worker) in [(0, 0), (0, 1)] {
            let mut net = Net::cluster(4);
            let job = net.add_job(adder, &format!("ADDJOB q x 1000 {options}"));
            let nack = format!("NACK {job} TOKEN {} WITHSTATE DEAD", fetch(&mut net, worker));
            assert_eq!(ask(&mut net, worker, &nack), "dead");
            net.run(Millis(1000));
            assert_eq!(
                [0, 1, 2, 3].map(|place| ask(&mut net, place, &nack)),
                ["already-dead"; 4],
                "{options}"
            );
        }
    }
}

#[test]
fn a_holder_refuses_a_late_nack_without_waiting_for_a_silent_node() {
    for commands in
        ["ACKJOB $job", "FASTACK $job", "NACK $job DEAD; MOVE q.dead", "NACK $job DEAD; QPURGE q.dead"]
    {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q x 1000");
        let nack = format!("NACK {job} TOKEN {} WITHSTATE", fetch(&mut net, 0));
        commands.replace("$job", &job).split("; ").for_each(|command| _ = ask(&mut net, 0, command));
        net.run(Millis(2000));
        net.freeze(2);
        let start = net.now;
        assert_eq!((ask(&mut net, 0, &nack).as_str(), net.now), ("-STALE", start), "{commands}");
    }
}
