//! The dead letters of queues that share a prefix, seen from nodes that do not hold them.

use disque::types::Millis;

use crate::crew::Crew;
use crate::net::Net;
use crate::support::{cluster, each, pairs};

/// Makes a dead letter that only the first node has.
fn fail_job(net: &mut Net, queue: &str) {
    let id = net.add_job(0, &format!("ADDJOB {queue} x 0 REPLICATE 1"));
    net.fetch(0, &format!("FROM {queue}"));
    net.call_ok(0, &format!("NACK {id} DEAD"));
}

#[test]
fn no_node_delivers_the_dead_letters_of_a_patterns_own_queues() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET sync/* dead-queue sync/dead replicate 1");
    fail_job(&mut net, "sync/acme");
    // A node that has the empty queue must not ask for its jobs either.
    net.call(1, "GETJOB TIMEOUT 1 FROM sync/dead");
    net.run(Millis(100));
    fail_job(&mut net, "sync/acme");
    let workers = [0, 1, 2].map(|place| (place, net.send(place, "GETJOB FROM PATTERN sync/*")));
    net.run(Millis(10_000));
    assert_eq!(workers.map(|(place, worker)| net.answer(place, worker)), [None, None, None]);
    assert!(net.fetch_anywhere("sync/dead").is_some());
}

#[test]
fn a_purge_of_a_prefixs_dead_letters_is_refused_unless_some_node_has_that_queue() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET sync/* replicate 1");
    fail_job(&mut net, "sync/acme");
    for place in 0..3 {
        let reply = net.call(place, "QPURGE sync/*.dead");
        assert!(reply.ends_with("CANCEL IN sync/* STATE dead"), "{reply}");
    }
    net.add_job(2, "ADDJOB sync/*.dead x 0 REPLICATE 1");
    assert_eq!(net.call(0, "QPURGE sync/*.dead"), "+OK");
    net.run(Millis(100));
    assert_eq!([net.call(2, "QLEN sync/*.dead"), net.call(0, "QLEN sync/acme.dead")], [":0", ":1"]);
}

#[test]
fn no_node_delivers_dead_letters_that_wait_behind_ordinary_jobs() {
    let queues = [("default", "sync/a.dead"), ("sync/dead", "sync/dead")];
    let fetches = ["COUNT 10 ", "", "NOHANG COUNT 10 "];
    each(pairs(&queues, &pairs(&fetches, &[0, 1])), |((policy, queue), (options, place))| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET sync/* dead-queue {policy} replicate 1"));
        let ordinary = [(); 2].map(|()| net.add_job(0, &format!("ADDJOB {queue} x 0 REPLICATE 1")));
        (0..5).for_each(|_| fail_job(&mut net, "sync/a"));
        let mut crew = Crew::at(&[place; 3], &format!("GETJOB {options}FROM PATTERN sync/*"));
        crew.run(&mut net, Millis(3000));
        assert_eq!(crew.deliveries.len(), 2);
        assert!(crew.deliveries.iter().all(|job| ordinary.contains(&job.id)));
        // The other workers have waited for this queue, and may still be in its line.
        crew.keeps_jobs = true;
        let id = net.add_job(2, "ADDJOB sync/a x 0 REPLICATE 1");
        crew.run(&mut net, Millis(1500));
        net.call_ok(place, &format!("NACK {id} DEAD"));
        crew.run(&mut net, Millis(3000));
        assert_eq!((crew.deliveries.len(), net.waiting(queue).len()), (3, 6));
    });
}

#[test]
fn a_pattern_does_not_pass_over_an_expired_job_to_a_dead_letter() {
    let mut net = cluster(1);
    net.add_job(0, "ADDJOB sync/a.dead x 0 TTL 2 RETRY 1");
    fail_job(&mut net, "sync/a");
    // No timer fires meanwhile.
    net.skip(Millis(2500));
    assert_eq!(net.call(0, "GETJOB NOHANG FROM PATTERN sync/*"), "*-1");
}
