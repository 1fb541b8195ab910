//! How long the outcomes of the members of ADDJOB … AFTER are kept.

use disque::types::Millis;

use crate::jobs::after::after;
use crate::net::Net;
use crate::support::{HOUR, cluster, each, values};

/// Lets time pass in steps of the time between two renewals.
fn pass_hours(net: &mut Net, hours: u64) {
    (0..hours * 6).for_each(|_| net.skip_seconds(600));
}

fn has_result(net: &mut Net, id: &str) -> bool {
    net.living().into_iter().any(|place| net.field_of(place, &format!("SHOW {id}"), "result").is_some())
}

#[test]
fn results_last_while_a_job_waits_and_while_it_is_a_dead_letter() {
    each([1, 3], |replicas| {
        let mut net = cluster(3);
        let bodies = " x".repeat(testkit::budget::sized(3, 140));
        let add = format!("ADDJOBS m 1000 KEEP 1h REPLICATE {replicas} BODIES{bodies}");
        let members = values(&net.call_ok(0, &add));
        let job = net.add_job(1, &format!("ADDJOB q x 1000 REPLICATE {replicas} {}", after(&members)));
        members[1..].iter().for_each(|id| _ = net.call_ok(0, &format!("ACKJOB {id} RESULT 7")));
        pass_hours(&mut net, 2);
        net.call_ok(0, &format!("NACK {} DEAD", members[0]));
        net.run(Millis(100));
        net.call_ok(1, &format!("NACK {job} DEAD"));
        net.call_ok(0, "ENQUEUE IN m STATE dead");
        let redriven = net.only_job("m");
        net.call_ok(redriven.place, &format!("ACKJOB {} RESULT 7", redriven.id));
        net.run(Millis(100));
        (0..3).for_each(|place| _ = net.reboot(place));
        pass_hours(&mut net, 4);
        assert!(members[1..].iter().chain([&redriven.id]).all(|id| has_result(&mut net, id)));

        net.call_ok(net.living()[0], "QPURGE q.dead");
        (0..13).for_each(|_| net.skip_seconds(HOUR));
        assert!(!members.iter().chain([&redriven.id]).any(|id| has_result(&mut net, id)));
    });
}

#[test]
fn other_results_expire_on_time() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET retained keep-body yes");
    let jobs = ["m x 1000 KEEP 50m", "retained x 1000 KEEP 1h", "m x 1000 KEEP 1h", "m x 1000 KEEP 1h"]
        .map(|job| net.add_job(0, &format!("ADDJOB {job}")));
    net.add_job(1, &format!("ADDJOB q x 1000 {}", after(&jobs[..2])));
    let finished = net.add_job(1, &format!("ADDJOB q x 1000 {}", after(&jobs[2..3])));
    jobs.iter().chain([&finished]).for_each(|id| _ = net.call_ok(0, &format!("ACKJOB {id} RESULT 7")));
    net.run(Millis(1000));
    assert!(jobs.iter().all(|id| has_result(&mut net, id)));
    pass_hours(&mut net, 1);
    assert_eq!(jobs.map(|id| has_result(&mut net, &id)), [false; 4]);
}
