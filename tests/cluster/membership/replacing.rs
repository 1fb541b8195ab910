//! Nodes that are replaced by empty ones, and old nodes that come back with outdated jobs.

use disque::bus::{NodeFlags, NodesConf};
use disque::engine::{Control, Persistence};
use disque::types::Millis;

use crate::net::{Net, NodeNumber, id, ip};
use crate::support::{each, pairs};

const JOBS: usize = 10;

/// Where a node's replacement runs.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Address {
    Same,
    /// The old machine vanishes, so nothing answers or refuses at its address.
    New,
}

/// A cluster with default timeouts and append-only files, whose first node has queued some jobs.
fn cluster_with_jobs(nodes: usize) -> Net {
    let mut net = Net::cluster(nodes);
    (0..nodes).for_each(|place| net.control(place, Control::Persist(Persistence::On)));
    (0..JOBS).for_each(|_| _ = net.add_job(0, "ADDJOB q x 0"));
    net.run(Millis(100));
    net
}

/// Replaces a node by an empty one with a new ID, which meets the others at once. Returns the new node.
fn replace(net: &mut Net, place: NodeNumber, address: Address) -> NodeNumber {
    let number = 100 + net.nodes.len();
    let ip = match address {
        Address::Same => {
            net.kill(place);
            net.nodes[place].ip
        }
        Address::New => {
            net.freeze(place);
            ip(number)
        }
    };
    let others = net.living();
    let settings = net.nodes[place].settings.clone();
    let new = net.start(ip, settings.clone(), NodesConf::alone(id(number), settings.port));
    others.into_iter().for_each(|other| net.meet(new, other));
    new
}

fn work_off(net: &mut Net) {
    assert_eq!(net.work_for(1, "q", "ACKJOB %").len(), JOBS);
}

#[test]
fn replacing_every_node_in_turn_loses_no_job() {
    each(pairs(&[2, 3, 4, 5], &[Address::Same, Address::New]), |(nodes, address)| {
        let mut net = cluster_with_jobs(nodes);
        for place in 0..nodes {
            replace(&mut net, place, address);
            net.run(Millis(30_000));
            assert_eq!(net.bodies("q").len(), JOBS, "after replacing node {place}");
            assert!(
                net.jobs() >= JOBS * nodes.min(3),
                "{} replicas after replacing node {place}",
                net.jobs()
            );
        }
    });
}

#[test]
fn a_node_that_is_replaced_again_and_again_is_marked_as_failed_each_time() {
    each([Address::Same, Address::New], |address| {
        let mut net = cluster_with_jobs(3);
        let mut place = 0;
        for _ in 0..5 {
            let old = net.nodes[place].engine.me();
            place = replace(&mut net, place, address);
            net.run(Millis(30_000));
            assert!(net.line(1, old).flags.has(NodeFlags::FAIL));
            assert_eq!(net.nodes[place].engine.job_count(), JOBS);
        }
    });
}

#[test]
fn a_replacement_at_the_same_address_gets_its_replicas_without_a_node_timeout() {
    let mut net = cluster_with_jobs(3);
    let new = replace(&mut net, 0, Address::Same);
    net.run(Millis(4000));
    assert_eq!(net.bodies("q").len(), JOBS);
    assert_eq!(net.nodes[new].engine.job_count(), JOBS);
}

#[test]
fn the_last_holder_repairs_its_jobs_without_a_majority() {
    let mut net = cluster_with_jobs(3);
    net.freeze(1);
    let new = replace(&mut net, 2, Address::New);
    net.run(Millis(30_000));
    assert_eq!(net.nodes[new].engine.job_count(), JOBS);
}

#[test]
fn each_job_that_lacks_a_replica_is_counted_once_until_it_is_repaired() {
    fn shortage(net: &Net) -> (u64, bool) {
        let each =
            net.living().into_iter().map(|place| net.nodes[place].engine.monitoring().replica_shortage());
        each.fold((0, false), |(jobs, is_outdated), of_node| {
            (jobs + of_node.jobs, is_outdated || of_node.is_outdated)
        })
    }
    each([0, 1], |lost| {
        let mut net = cluster_with_jobs(3);
        net.run(Millis(5000));
        assert_eq!(shortage(&net), (0, false));
        net.kill(lost);
        net.run(Millis(4000));
        assert_eq!(shortage(&net), (JOBS as u64, false));

        // The node comes back without its jobs. The count must not look clean before they are there again.
        let back = net.restart(lost);
        net.run_until(Millis(10_000), |net| shortage(net) == (0, false)).expect("the jobs are repaired");
        assert_eq!(net.nodes[back].engine.job_count(), JOBS);
    });
}

#[test]
fn a_removed_node_that_boots_again_delivers_no_replicated_job() {
    each([false, true], |has_replacement| {
        let mut net = cluster_with_jobs(3);
        net.add_job(0, "ADDJOB single x 0 REPLICATE 1");
        net.remove(0);
        if has_replacement {
            let new = net.add_node(4, net.nodes[0].settings.clone());
            net.meet(new, 1);
        }
        net.run(Millis(2000));
        work_off(&mut net);
        net.skip_seconds(200);
        let old = net.restart_from_file(0);
        let seeds = net.living().into_iter().map(|place| (net.nodes[place].ip, 7711).into()).collect();
        net.control(old, Control::Seeds(seeds));
        let worker = net.send(old, "GETJOB FROM q");
        assert_eq!(net.await_answer(old, worker, Millis(400_000)), None);
        assert_eq!(net.bodies("single"), ["x"], "no other node has this one");
        assert!(net.info(old).refused);
    });
}

#[test]
fn a_running_node_that_is_removed_leaves_its_replicated_jobs_to_the_others() {
    let mut net = cluster_with_jobs(3);
    (1..3).for_each(|place| net.forget(place, id(1)));
    net.run(Millis(10_000));
    assert_eq!(net.call(0, "QLEN q"), ":0");
    assert_eq!(net.bodies("q").len(), JOBS);

    // An operator who wants them delivered here too makes it a cluster of its own.
    [id(2), id(3)].into_iter().for_each(|node| net.forget(0, node));
    net.run(Millis(1000));
    assert_eq!(net.call(0, "QLEN q"), format!(":{JOBS}"));
}

/// Stops the first node, lets the others finish its jobs, and then stops them too.
fn stop_one_by_one() -> Net {
    let mut net = cluster_with_jobs(3);
    net.stop(0);
    net.run(Millis(2000));
    work_off(&mut net);
    (1..3).for_each(|place| net.stop(place));
    net
}

#[test]
fn the_node_that_stopped_first_and_starts_first_repeats_no_finished_job() {
    let mut net = stop_one_by_one();
    let first = net.restart_from_file(0);
    let worker = net.send(first, "GETJOB FROM q");
    net.run(Millis(50_000));
    (1..3).for_each(|place| _ = net.restart_from_file(place));
    assert_eq!(net.await_answer(first, worker, Millis(60_000)), None);
    assert_eq!(net.jobs(), 0);
}

#[test]
fn a_restarted_node_whose_peers_stay_down_delivers_its_jobs_after_the_hold() {
    let mut net = stop_one_by_one();
    let first = net.restart_from_file(0);
    net.run(Millis(59_000));
    assert_eq!(net.bodies("q").len(), 0);
    net.run(Millis(3000));
    assert_eq!(net.call(first, "QLEN q"), format!(":{JOBS}"));
}

#[test]
fn a_job_that_expires_while_its_node_is_down_is_counted() {
    let mut net = Net::of(1);
    net.control(0, Control::Persist(Persistence::On));
    net.add_job(0, "ADDJOB q early 0 TTL 1");
    net.add_job(0, "ADDJOB q lost 0 TTL 10");
    let done = net.add_job(0, "ADDJOB q done 0 TTL 10");
    net.call_ok(0, &format!("ACKJOB {done}"));
    net.run(Millis(2000));
    net.kill(0);
    net.skip(Millis(20_000));
    let place = net.restart_from_file(0);
    net.run(Millis(10));
    assert_eq!(net.nodes[place].engine.ended().iter().map(|(_, jobs)| jobs).sum::<u64>(), 1);
    assert_eq!(net.jobs(), 0);
}

#[test]
fn empty_nodes_wait_for_a_stopped_member_only_if_it_may_have_an_aof() {
    for (nodes, has_aof) in [(2, false), (3, false), (2, true), (3, true)] {
        let mut net = Net::cluster(nodes);
        (0..nodes).for_each(|place| net.stop(place));
        let back = Vec::from_iter((1..nodes).map(|place| net.restart(place)));
        net.enable_aof(if has_aof { &back } else { &[] });
        for place in back {
            assert_eq!(net.nodes[place].engine.monitoring().is_bootstrapping(), has_aof, "{nodes} nodes");
        }
    }
}

#[test]
fn a_removed_node_accepts_and_delivers_jobs_once_it_has_forgotten_its_peers() {
    let mut net = cluster_with_jobs(3);
    net.add_job(1, "ADDJOB q of-another-owner 0");
    net.remove(0);
    let old = net.restart_from_file(0);
    net.run(Millis(4000));
    assert!(net.call(old, "ADDJOB q x 0 REPLICATE 1").starts_with("-NOREPL No other node"));
    assert_eq!(net.call(old, "QLEN q"), ":0");
    (2..=3).for_each(|peer| net.forget(old, id(peer)));
    net.run(Millis(2000));
    net.add_job(old, "ADDJOB q new 0");
    assert_eq!(net.call(old, "QLEN q"), format!(":{}", JOBS + 2));
}

#[test]
fn the_restart_hold_lasts_as_long_as_it_is_set() {
    let mut net = stop_one_by_one();
    let first = net.restart_from_file(0);
    net.control(first, Control::RestartHold(Millis(5000)));
    net.run(Millis(4900));
    assert_eq!(net.bodies("q").len(), 0);
    net.run(Millis(2000));
    assert_eq!(net.bodies("q").len(), JOBS);
}

#[test]
fn an_empty_node_at_the_address_of_a_member_is_ready_for_at_most_five_seconds() {
    each([0, 3000, 20_000, 41_000, 42_500, 44_000], |downtime| {
        let mut net = cluster_with_jobs(3);
        net.kill(0);
        net.run(Millis(downtime));
        let empty = net.start(ip(1), net.nodes[0].settings.clone(), NodesConf::alone(id(9), 7711));
        net.run(Millis(5100));
        let reason = net.nodes[empty].engine.monitoring().bootstrap_obstacle().expect("it is not ready");
        assert!(reason.contains("this node has not joined the cluster"), "{reason}");
    });
}

#[test]
fn only_a_node_that_started_without_an_aof_stays_not_joined_over_a_restart() {
    for had_aof in [false, true] {
        let mut net = cluster_with_jobs(3);
        net.kill(0);
        let mut lone = net.start(ip(1), net.nodes[0].settings.clone(), NodesConf::alone(id(9), 7711));
        if had_aof {
            net.stop(lone);
            lone = net.restart_from_file(lone);
        }
        net.run(Millis(5100));
        assert!(net.nodes[lone].engine.monitoring().is_bootstrapping());
        [1, 2, lone].into_iter().for_each(|place| net.stop(place));
        // The second restart finds what the first has stored.
        for _ in 0..2 {
            lone = net.restart_from_file(lone);
            net.run(Millis(1000));
            assert_eq!(net.nodes[lone].engine.monitoring().is_bootstrapping(), !had_aof);
            net.stop(lone);
        }
    }
}

#[test]
fn a_result_stays_while_one_former_holder_keeps_its_data() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 0 KEEP 1h");
    net.call_ok(0, &format!("ACKJOB {job} RESULT 42"));
    for place in 0..2 {
        let new = replace(&mut net, place, Address::Same);
        net.run(Millis(4000));
        let outcome = net.call(new, &format!("WAITJOB TIMEOUT 900 {job}"));
        assert!(outcome.ends_with("acknowledged $2 42"), "{outcome}");
    }
}

#[test]
fn an_emptied_member_that_has_not_joined_confirms_no_job_with_one_replica() {
    let mut net = Net::cluster(3);
    net.kill(2);
    let emptied = net.start(ip(3), net.nodes[2].settings.clone(), NodesConf::alone(id(9), 7711));
    net.run(Millis(5100));
    assert!(net.call(emptied, "ADDJOB q x 100").starts_with("-NOREPL"));
    net.add_job(emptied, "ADDJOB q x 100 REPLICATE 1");
    net.control(emptied, Control::SkipBootstrap);
    net.add_job(emptied, "ADDJOB q x 100");
}
