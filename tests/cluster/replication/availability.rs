//! Which jobs a cluster accepts while some of its nodes are out of reach, and how long their producers wait.

use disque::engine::Control;
use disque::types::Millis;

use crate::net::{Net, id};
use crate::support::{assert_error, each, pairs};

const OPTIONS: [&str; 4] = ["RETRY 60", "DEDUP k", "DEDUP disque-resend:a", "GROUP g"];

/// Adds a job at the first node, and returns how many milliseconds its confirmation took.
fn time_to_confirm(net: &mut Net, arguments: &str) -> u64 {
    let began = net.now;
    let reply = net.call_within(0, &format!("ADDJOB q x {arguments}"), Millis(20_000));
    assert!(reply.contains("D-"), "{reply}");
    net.now.since(began).0
}

fn in_zones(zones: &str) -> Net {
    let mut net = Net::cluster(zones.len());
    zones.bytes().enumerate().for_each(|(place, zone)| net.control(place, Control::Zone([zone].into())));
    net.run(Millis(3000));
    net
}

#[test]
fn five_nodes_accept_and_deliver_jobs_while_two_are_down() {
    each(pairs(&[Net::kill, Net::freeze], &OPTIONS), |(lose, options)| {
        let mut net = Net::cluster(5);
        (3..5).for_each(|place| lose(&mut net, place));
        assert!(time_to_confirm(&mut net, &format!("2000 {options}")) < 1200);
        assert!(net.call_within(1, "GETJOB FROM q", Millis(5000)).contains("D-"));
    });
}

#[test]
fn one_of_two_nodes_accepts_jobs_only_if_one_replica_suffices() {
    each(pairs(&[10, 20_000], &OPTIONS), |(downtime, options)| {
        let mut net = Net::cluster(2);
        net.stop(1);
        net.run(Millis(downtime));
        assert_error(&net.call(0, &format!("ADDJOB refused x 600 {options}")), "NOREPL");
        net.set_default_replicate_min(0, 1);
        assert!(time_to_confirm(&mut net, &format!("2000 {options}")) < 1200);
        assert_eq!(net.bodies("q"), ["x"]);
    });
}

#[test]
fn a_minority_of_two_accepts_jobs_and_those_of_a_group_after_the_node_timeout() {
    each(OPTIONS, |options| {
        let mut net = Net::cluster(5);
        for (near, far) in pairs(&[0, 1], &[2, 3, 4]) {
            net.cut(near, far);
            net.cut(far, near);
        }
        let expected = if options == "GROUP g" { 14_000..17_000 } else { 0..2100 };
        let took = time_to_confirm(&mut net, &format!("0 {options}"));
        assert!(expected.contains(&took), "{took}");
        assert_error(&net.call(0, "ADDJOB q x 500 REPLICATE 3"), "NOREPL");
    });
}

#[test]
fn a_zone_waits_for_a_silent_one_no_longer_than_the_manual_says() {
    let cases = [
        ("aabb", "300", 300..350),
        ("aabb", "300 REPLICATE 2", 300..350),
        ("aabb", "0 DEDUP k", 500..1100),
        ("aab", "0 DEDUP k", 500..600),
        ("aab", "0 GROUP g", 500..600),
    ];
    each(cases, |(zones, arguments, expected)| {
        let mut net = in_zones(zones);
        (2..zones.len()).for_each(|place| net.freeze(place));
        let took = time_to_confirm(&mut net, arguments);
        assert!(expected.contains(&took), "{took}");
    });
}

#[test]
fn the_jobs_of_a_zone_with_half_of_the_nodes_are_taken_over_after_their_retry_time() {
    let mut net = in_zones("aabb");
    let job = net.add_job(2, "ADDJOB q x 0 RETRY 30");
    (2..4).for_each(|place| net.freeze(place));
    let worker = net.send(0, "GETJOB FROM q");
    assert_eq!(net.await_answer(0, worker, Millis(28_000)), None);
    assert!(net.await_answer(0, worker, Millis(4000)).is_some_and(|reply| reply.contains(&job)));
}

#[test]
fn a_lost_node_counts_towards_the_majority_of_strict_groups_until_it_is_removed() {
    let mut net = Net::cluster(4);
    net.call_ok(0, "QCONF SET q group-order strict");
    for place in [3, 2] {
        net.kill(place);
        net.run(Millis(20_000));
    }
    assert_error(&net.call(0, "ADDJOB q x 900 GROUP g"), "NOREPL");
    (0..2).for_each(|place| net.forget(place, id(4)));
    let job = net.add_job(0, "ADDJOB q x 900 GROUP g");
    assert_eq!(net.fetch(1, "FROM q").id, job);
}
