//! WAITJOB tells why a job has ended, whichever node ended it.

use disque::types::Millis;

use crate::net::Net;

const ENDS: [(&str, &str); 5] = [
    ("ACKJOB %", "acknowledged"),
    ("CANCEL %", "cancelled"),
    ("NACK % DEAD", "dead"),
    ("MOVE q other", "moved"),
    ("QPURGE q", "purged"),
];

#[test]
fn a_client_that_waits_at_any_holder_hears_the_reason() {
    for (command, reason) in ENDS {
        for place in 0..3 {
            let mut net = Net::cluster(3);
            let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 3");
            let client = net.tell(place, &format!("WAITJOB {job}"));
            net.say(0, &command.replace('%', &job));
            let answer = net.await_answer(place, client, Millis(5000)).expect("an answer");
            assert!(answer.contains(reason), "{command}, node {place}: {answer}");
        }
    }
}

#[test]
fn so_does_a_client_that_asks_while_an_absent_holder_has_not_confirmed_the_end() {
    for (command, reason) in &ENDS[..4] {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 3");
        net.kill(2);
        net.say(0, &command.replace('%', &job));
        net.run(Millis(3000));
        for place in 0..2 {
            let answer = net.say(place, &format!("WAITJOB {job}"));
            assert!(answer.contains(reason), "{command}, node {place}: {answer}");
        }
    }
}

#[test]
fn an_at_most_once_job_that_another_node_cancels_leaves_its_trace() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 1 RETRY 0 KEEP 1h");
    net.say(1, &format!("CANCEL {job}"));
    net.run(Millis(10));
    assert!(net.say(0, &format!("WAITJOB {job}")).contains("cancelled"));
}
