//! GETJOB … FROM PATTERN: the queues may be anywhere.

use disque::types::Millis;

use crate::net::Net;

#[test]
fn a_worker_gets_jobs_of_queues_that_only_other_nodes_know() {
    let mut net = Net::cluster(3);
    for (place, queue) in ["news.a", "news.b", "other"].iter().enumerate() {
        net.add_job(place, &format!("ADDJOB {queue} body 1000 REPLICATE 1"));
    }
    let mut got = Vec::new();
    for _ in 0..2 {
        let worker = net.send(2, "GETJOB TIMEOUT 5000 FROM PATTERN news.*");
        got.push(net.await_answer(2, worker, Millis(5000)).expect("an answer"));
    }
    got.sort();
    assert!(got[0].contains("news.a") && got[1].contains("news.b"), "{got:?}");
    // One that waits is found by a job that comes later, and elsewhere.
    let worker = net.send(2, "GETJOB FROM PATTERN news.*");
    net.run(Millis(3000));
    net.add_job(0, "ADDJOB news.new body 1000 REPLICATE 1");
    let answer = net.await_answer(2, worker, Millis(5000)).expect("an answer");
    assert!(answer.contains("news.new"), "{answer}");
}

#[test]
fn a_leaving_node_sends_the_worker_away() {
    let mut net = Net::cluster(2);
    net.call(0, "CLUSTER LEAVING yes");
    assert!(net.call(0, "GETJOB FROM PATTERN news.*").starts_with("-LEAVING"));
    assert_eq!(net.call(0, "GETJOB NOHANG FROM PATTERN news.*"), "*-1");
}

#[test]
fn a_thousand_empty_queues_do_not_hide_a_job_at_another_node() {
    let mut net = Net::of(2);
    let names: String = (0..1000).map(|number| format!(" news.{number}")).collect();
    net.call(0, &format!("GETJOB TIMEOUT 1 FROM{names}"));
    net.add_job(1, "ADDJOB news.far body 1000 REPLICATE 1");
    net.meet(0, 1);
    net.run(Millis(3000));
    assert!(net.call(0, "GETJOB TIMEOUT 900 FROM PATTERN news.*").contains("news.far"));
}
