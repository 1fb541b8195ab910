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
fn waitjob_gives_the_end_reason_at_any_holder() {
    for (command, reason) in ENDS {
        for place in 0..3 {
            let mut net = Net::cluster(3);
            let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 3");
            let client = net.send(place, &format!("WAITJOB {job}"));
            net.call(0, &command.replace('%', &job));
            let answer = net.await_answer(place, client, Millis(5000)).expect("an answer");
            assert!(answer.contains(reason), "{command}, node {place}: {answer}");
        }
    }
}

#[test]
fn waitjob_gives_the_end_reason_while_a_holder_is_down() {
    for (command, reason) in &ENDS[..4] {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 3");
        net.kill(2);
        net.call(0, &command.replace('%', &job));
        net.run(Millis(3000));
        for place in 0..2 {
            let answer = net.call(place, &format!("WAITJOB {job}"));
            assert!(answer.contains(reason), "{command}, node {place}: {answer}");
        }
    }
}

#[test]
fn a_remotely_cancelled_at_most_once_job_keeps_its_outcome() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 1 RETRY 0 KEEP 1h");
    net.call(1, &format!("CANCEL {job}"));
    net.run(Millis(10));
    assert!(net.call(0, &format!("WAITJOB {job}")).contains("cancelled"));
}
