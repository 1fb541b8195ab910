//! ADDJOB … AFTER across nodes, restarts and versions, and with many jobs.

use disque::bus::Features;
use disque::types::Millis;

use super::support::{HOUR, assert_error, cluster, each, values};
use crate::net::Net;

const FOREIGN: &str = "D-00000000-AAAAAAAAAAAAAAAAAAAAAAAA-05a1";
const DEPENDENCIES: u32 = 1 << 30;

fn after(members: &[String]) -> String {
    members.iter().fold(format!("AFTER {}", members.len()), |words, id| words + " " + id)
}

fn is_queued(net: &mut Net, queue: &str) -> bool {
    net.living().into_iter().any(|place| net.say(place, &format!("QLEN {queue}")) != ":0")
}

/// Asserts that the queue gets a job within the time.
#[track_caller]
fn await_queued(net: &mut Net, queue: &str, limit: Millis) {
    assert!(net.run_until(limit, |net| is_queued(net, queue)).is_some(), "{queue} stays empty");
}

#[track_caller]
fn assert_waits(net: &mut Net, queue: &str, span: Millis) {
    net.run(span);
    assert!(!is_queued(net, queue), "{queue} has a job");
}

/// Adds jobs with one replica at a node, and returns their IDs.
fn add_many(net: &mut Net, place: usize, count: usize) -> Vec<String> {
    values(&net.must(place, &format!("ADDJOBS members 1000 REPLICATE 1 BODIES{}", " x".repeat(count))))
}

#[test]
fn a_diamond_runs_in_order_and_each_job_is_queued_within_100_ms() {
    each([1, 2, 3], |replicas| {
        let mut net = cluster(3);
        let mut add = |place, queue: &str, members: &[String]| {
            net.add_job(place, &format!("ADDJOB {queue} x 1000 REPLICATE {replicas} {}", after(members)))
        };
        let top = add(0, "top", &[]);
        let sides = [add(1, "left", std::slice::from_ref(&top)), add(2, "right", std::slice::from_ref(&top))];
        add(0, "bottom", &sides);
        assert_waits(&mut net, "left", Millis(30_000));
        net.must(0, &format!("ACKJOB {top}"));
        await_queued(&mut net, "left", Millis(100));
        await_queued(&mut net, "right", Millis(100));
        net.must(2, &format!("ACKJOB {}", sides[1]));
        assert_waits(&mut net, "bottom", Millis(100_000));
        net.must(1, &format!("ACKJOB {}", sides[0]));
        await_queued(&mut net, "bottom", Millis(100));
    });
}

#[test]
fn every_end_of_a_member_on_another_node_releases_the_job() {
    let ends = ["ACKJOB $", "FASTACK $", "NACK $ DEAD", "CANCEL $", "DELJOB $", "QPURGE m", "MOVE m other"];
    each(ends, |end| {
        let mut net = cluster(3);
        let member = net.add_job(1, "ADDJOB m x 1000 REPLICATE 1");
        net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 AFTER 1 {member}"));
        assert_waits(&mut net, "q", Millis(1000));
        net.must(1, &end.replace('$', &member));
        await_queued(&mut net, "q", Millis(100));
    });
}

#[test]
fn members_that_have_expired_or_never_existed_hold_nothing_up() {
    let mut net = cluster(3);
    let member = net.add_job(1, "ADDJOB m x 1000 REPLICATE 1 TTL 2");
    net.add_job(0, &format!("ADDJOB q x 1000 AFTER 3 {FOREIGN} {member} {FOREIGN}"));
    assert_waits(&mut net, "q", Millis(1500));
    await_queued(&mut net, "q", Millis(600));
}

#[test]
fn deleting_one_replica_of_a_member_does_not_release_the_job() {
    let mut net = cluster(3);
    let member = net.add_job(1, "ADDJOB m x 1000 KEEP 1h");
    net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
    net.must(0, &format!("DELJOB {member}"));
    assert_waits(&mut net, "q", Millis(20_000));
}

#[test]
fn a_silent_holder_makes_the_job_wait_until_it_is_declared_failed() {
    each([Net::kill, Net::freeze], |silence| {
        let mut net = cluster(3);
        let member = net.add_job(2, "ADDJOB m x 1000 REPLICATE 1");
        net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
        net.run(Millis(100));
        silence(&mut net, 2);
        net.run(Millis(2500));
        assert_eq!(net.say(0, "QLEN q"), ":0");
        assert!(net.run_until(Millis(20_000), |net| net.say(0, "QLEN q") == ":1").is_some());
    });
}

#[test]
fn a_node_in_the_minority_keeps_waiting() {
    let mut net = cluster(3);
    let member = net.add_job(2, "ADDJOB m x 1000 REPLICATE 1");
    net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 AFTER 1 {member}"));
    [(0, 1), (1, 0), (0, 2), (2, 0)].into_iter().for_each(|(from, to)| net.cut(from, to));
    assert_waits(&mut net, "q", Millis(60_000));
    net.must(2, &format!("ACKJOB {member}"));
    net.heal();
    await_queued(&mut net, "q", Millis(20_000));
}

#[test]
fn a_new_owner_goes_on_waiting() {
    let changes: [fn(&mut Net); 4] = [
        |net| net.kill(0),
        |net| _ = net.reboot(0),
        |net| (0..3).for_each(|place| _ = net.reboot(place)),
        |net| {
            net.must(0, "CLUSTER LEAVING yes");
            net.stop_when_drained(0);
        },
    ];
    each(changes, |change| {
        let mut net = cluster(3);
        let members = [0, 1].map(|_| net.add_job(0, "ADDJOB m x 1000"));
        net.add_job(0, &format!("ADDJOB q x 1000 {}", after(&members)));
        net.must(0, &format!("ACKJOB {}", members[0]));
        change(&mut net);
        assert_waits(&mut net, "q", Millis(30_000));
        let place = net.living()[0];
        assert_eq!(net.field_of(place, "QSTAT q GLOBAL", "delayed").as_deref(), Some("1"));
        net.must(place, &format!("ACKJOB {}", members[1]));
        await_queued(&mut net, "q", Millis(100));
    });
}

#[test]
fn a_member_that_a_drain_moves_is_followed() {
    let mut net = cluster(3);
    let member = net.add_job(2, "ADDJOB m x 1000 REPLICATE 1");
    net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 AFTER 1 {member}"));
    net.must(2, "CLUSTER LEAVING yes");
    assert_waits(&mut net, "q", Millis(30_000));
    assert_eq!(net.nodes[2].engine.job_count(), 0);
    net.must(0, &format!("ACKJOB {member}"));
    await_queued(&mut net, "q", Millis(100));
}

#[test]
fn a_released_job_does_not_wait_again_at_a_new_owner() {
    let mut net = cluster(3);
    let member = net.add_job(0, "ADDJOB m x 1000");
    let job = net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
    assert_eq!(net.must(1, &format!("ENQUEUE {job}")), ":1");
    net.run(Millis(100));
    net.kill(1);
    await_queued(&mut net, "q", Millis(5000));
}

#[test]
fn a_job_that_expires_while_it_waits_becomes_one_dead_letter() {
    let mut net = cluster(3);
    let member = net.add_job(0, "ADDJOB m x 1000");
    net.add_job(1, &format!("ADDJOB q late 1000 TTL 2 AFTER 1 {member}"));
    net.run(Millis(10_000));
    assert_eq!(net.bodies("q.dead"), ["late"]);
}

#[test]
fn the_wait_counts_neither_as_age_nor_towards_the_working_limit() {
    let mut net = cluster(3);
    net.must(0, "QCONF SET q working-limit 1m");
    let member = net.add_job(0, "ADDJOB m x 1000");
    let job = net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
    net.skip_seconds(HOUR);
    net.must(0, &format!("ACKJOB {member}"));
    await_queued(&mut net, "q", Millis(100));
    net.fetch(1, "FROM q");
    net.must(1, &format!("WORKING {job}"));
}

#[test]
fn after_is_refused_while_a_node_is_too_old() {
    let mut net = cluster(3);
    net.turn_old(2, Features::from_bits(Features::OURS.bits() & !DEPENDENCIES));
    net.run(Millis(10_000));
    let reply = net.say(0, &format!("ADDJOB q x 1000 AFTER 1 {FOREIGN}"));
    assert_error(&reply, "ERR");
    assert!(reply.contains("too old for AFTER"), "{reply}");
}

#[test]
fn one_job_waits_for_thousands_on_another_node() {
    each([false, true], |first_ends_last| {
        let mut net = cluster(3);
        let mut members = add_many(&mut net, 1, 3000);
        net.add_job(0, &format!("ADDJOB q x 1000 {}", after(&members)));
        let last = members.remove(if first_ends_last { 0 } else { 2999 });
        net.must(1, &format!("ACKJOB {}", members.join(" ")));
        assert_waits(&mut net, "q", Millis(1000));
        net.must(1, &format!("ACKJOB {last}"));
        await_queued(&mut net, "q", Millis(100));
    });
}

#[test]
fn thousands_wait_for_one_with_the_traffic_of_one() {
    let traffic = [1, 3000].map(|count| {
        let mut net = cluster(3);
        let member = net.add_job(1, "ADDJOB m x 1000 REPLICATE 1");
        net.must(0, &format!("ADDJOBS q 1000 REPLICATE 1 AFTER 1 {member} BODIES{}", " x".repeat(count)));
        net.run(Millis(1000));
        let before = net.traffic().1;
        assert_waits(&mut net, "q", Millis(20_000));
        let bytes = net.traffic().1 - before;
        net.must(1, &format!("ACKJOB {member}"));
        net.run(Millis(100));
        assert_eq!(net.say(0, "QLEN q"), format!(":{count}"));
        bytes
    });
    assert!(traffic[1] < traffic[0] * 5 / 4, "{traffic:?}");
}
