//! Trouble in one link, node or job delays no other work.

use disque::types::Millis;

use crate::crew::Crew;
use crate::net::Net;
use crate::support::{cluster, each, pairs};

#[test]
fn jobs_that_are_sent_into_a_link_that_has_just_broken_in_one_direction_return() {
    // The break falls at different times between the pings of both ends.
    each((0..10).map(|step| step * 110), |phase| {
        let mut net = Net::cluster(3);
        net.call_ok(0, &format!("ADDJOBS q 0 RETRY 600 BODIES{}", " x".repeat(200)));
        let mut crew = Crew::default();
        (0..4).for_each(|_| crew.hire(1, "GETJOB FROM q", Millis(50)));
        crew.run(&mut net, Millis(300 + phase));
        net.cut(0, 1);
        crew.run(&mut net, Millis(1000));
        crew.hire(2, "GETJOB FROM q", Millis(0));
        let time = crew.run_until(&mut net, Millis(6000), |crew| crew.deliveries.len() >= 200);
        assert!(time.is_some(), "{} jobs are delivered", crew.deliveries.len());
    });
}

#[test]
fn the_jobs_of_a_move_beside_full_nodes_return_soon_after_the_moving_node_is_killed() {
    let mut net = Net::cluster(3);
    net.call_ok(0, &format!("ADDJOBS q 0 RETRY 600 BODIES{}", " x".repeat(20)));
    [1, 2].into_iter().for_each(|place| net.set_short_of_memory(place, true));
    net.run(Millis(500));
    net.call_ok(0, "MOVE q to");
    net.run(Millis(500));
    assert_eq!(net.bodies("to").len(), 20);
    net.kill(0);
    let mut crew = Crew::at(&[1], "GETJOB FROM q to");
    let time = crew.run_until(&mut net, Millis(1500), |crew| crew.deliveries.len() == 20);
    assert!(time.is_some(), "{} jobs are delivered", crew.deliveries.len());
}

#[test]
fn a_keyed_add_does_not_wait_for_a_node_that_has_stopped_gracefully() {
    each([None, Some(0), Some(5), Some(300)], |after_stop| {
        let mut net = cluster(3);
        let add = "ADDJOB q x 0 REPLICATE 2 DEDUP k REPLACE";
        // Without a time, the node has been asked already.
        let early = after_stop.is_none().then(|| {
            net.buffer(0, 2);
            net.send(0, add)
        });
        net.stop(2);
        net.run(Millis(after_stop.unwrap_or(0)));
        let client = early.unwrap_or_else(|| net.send(0, add));
        let answer = net.await_answer(0, client, Millis(100));
        assert!(answer.as_ref().is_some_and(|answer| answer.contains("D-")), "{answer:?}");
    });
}

#[test]
fn a_failing_handler_of_status_checks_leaves_one_dead_letter_for_each_job() {
    each(pairs(&[1, 3], &["NACK %", "NACK % DEAD", "SHOW %"]), |(nodes, command)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QCONF SET * max-deliveries 2");
        let ids = [(); 3].map(|()| net.add_job(0, "ADDJOB q x 0 PREPARED 1s"));
        assert!(net.work_for(20, "q.check", command).len() >= 9);
        assert_eq!(net.bodies("q.check.dead").len(), 3);
        ids.iter().for_each(|id| _ = net.call_ok(0, &format!("ENQUEUE {id}")));
        assert_eq!(net.bodies("q").len(), 3);
    });
}
