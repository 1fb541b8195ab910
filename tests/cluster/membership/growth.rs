//! A cluster that grows gives its jobs more replicas, and an empty node is ready only when it has its share.

use disque::engine::{Control, EngineSettings, Persistence};
use disque::types::Millis;

use crate::net::{Net, NodeNumber, id};

/// Adds an empty node that meets the node `other`.
fn grow(net: &mut Net, other: NodeNumber) -> NodeNumber {
    let settings = EngineSettings { maxmemory: 0, ..EngineSettings::default() };
    let place = net.add_node(net.nodes.len() + 1, settings);
    net.meet(place, other);
    place
}

#[test]
fn a_default_number_of_replicas_rises_to_three_as_members_join() {
    let mut net = Net::of(1);
    let mut jobs = vec![net.add_job(0, "ADDJOB q one 1000")];
    assert_eq!(net.show(0, &jobs[0], "repl").as_deref(), Some("1"));
    for replicas in [2, 3, 3] {
        let place = grow(&mut net, 0);
        net.run(Millis(3000));
        jobs.push(net.add_job(place, "ADDJOB q more 1000"));
        for job in &jobs {
            assert_eq!(net.holders(job), replicas, "{:?}", net.states(job));
        }
        assert_eq!(net.show(0, &jobs[0], "repl"), Some(replicas.to_string()));
    }
}

#[test]
fn a_requested_number_of_replicas_stays() {
    let mut net = Net::of(1);
    net.call(0, "QCONF SET single replicate 1");
    let jobs = ["ADDJOB q x 0 REPLICATE 1", "ADDJOB single x 0", "ADDJOB q x 0 RETRY 0"]
        .map(|add| net.add_job(0, add));
    grow(&mut net, 0);
    grow(&mut net, 0);
    net.run(Millis(10_000));
    assert_eq!(jobs.map(|job| net.holders(&job)), [1, 1, 1]);
}

#[test]
fn jobs_of_every_origin_get_their_replicas_also_after_a_restart() {
    let mut net = Net::of(1);
    net.control(0, Control::Persist(Persistence::On));
    net.call(0, "QBIND news reader");
    let failing = net.add_job(0, "ADDJOB failing x 0");
    net.call(0, &format!("NACK {failing} DEAD"));
    for command in
        ["ADDJOB news x 0", "ADDJOB q x 0 DELAY 600", "ADDJOB q x 0 DEDUP k", "ADDJOB q x 0 GROUP g"]
    {
        net.add_job(0, command);
    }
    net.add_job(0, "ADDJOB leased x 0");
    net.take(0, "leased").expect("the job is waiting");
    net.run(Millis(1000));
    net.kill(0);
    let first = net.restart_from_file(0);
    let others = [grow(&mut net, first), grow(&mut net, first)];
    net.run(Millis(10_000));
    assert_eq!(others.map(|place| net.nodes[place].engine.job_count()), [6, 6]);
}

#[test]
fn a_job_that_has_moved_to_the_second_node_gets_a_third_replica() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q x 1000");
    assert_eq!(crate::clients::job_in(&net.call(1, "GETJOB TIMEOUT 1000 FROM q")), Some(job.clone()));
    grow(&mut net, 0);
    net.run(Millis(10_000));
    assert_eq!(net.holders(&job), 3);
}

/// Runs until a node that has just started has met the others and is ready. Returns how long that took.
fn await_readiness(net: &mut Net, place: NodeNumber) -> Millis {
    let is_ready = |net: &mut Net| {
        let engine = &net.nodes[place].engine;
        !engine.is_alone() && !engine.is_starting() && !engine.monitoring().is_bootstrapping()
    };
    net.run_until(Millis(60_000), is_ready).expect("the node becomes ready")
}

fn cluster_with_jobs(jobs: usize) -> Net {
    let mut net = Net::cluster(3);
    (0..jobs).for_each(|job| _ = net.add_job(job % 3, "ADDJOB q x 1000"));
    net
}

#[test]
fn an_empty_node_at_a_new_address_is_ready_once_it_has_its_replicas_before_the_node_timeout() {
    for take_away in [Net::stop, Net::kill, Net::freeze] {
        let mut net = cluster_with_jobs(60);
        for old in 0..3 {
            take_away(&mut net, old);
            let new = grow(&mut net, old + 1);
            let time = await_readiness(&mut net, new);
            assert_eq!(net.nodes[new].engine.job_count(), 60, "replacement {old}, after {time:?}");
            assert!(time < Millis(10_000), "replacement {old}: {time:?}");
        }
    }
}

#[test]
fn a_node_that_restarts_without_an_aof_is_ready_once_it_has_its_replicas() {
    let mut net = cluster_with_jobs(60);
    for old in 0..3 {
        net.kill(old);
        let new = net.restart(old);
        await_readiness(&mut net, new);
        assert_eq!(net.nodes[new].engine.job_count(), 60);
    }
}

#[test]
fn a_further_node_is_ready_soon_if_no_job_lacks_a_replica() {
    for jobs in [0, 30] {
        let mut net = cluster_with_jobs(jobs);
        let new = grow(&mut net, 0);
        assert!(await_readiness(&mut net, new) < Millis(2000));
    }
}

/// Lets two node timeouts pass, and returns what the node still waits for.
fn lasting_obstacle(net: &mut Net, place: NodeNumber) -> String {
    net.run(Millis(30_000));
    net.nodes[place].engine.monitoring().bootstrap_obstacle().expect("the node is not ready")
}

/// Replaces the first node by one that has an AOF and one job, and no room for replicas.
fn replace_by_full_node(net: &mut Net) -> NodeNumber {
    net.stop(0);
    let new = grow(net, 1);
    net.control(new, Control::Persist(Persistence::On));
    net.set_short_of_memory(new, true);
    net.run(Millis(2000));
    net.set_short_of_memory(new, false);
    net.add_job(new, "ADDJOB own x 0 REPLICATE 1");
    net.set_short_of_memory(new, true);
    assert!(lasting_obstacle(net, new).starts_with("this node has no room"));
    new
}

#[test]
fn a_replacement_is_not_ready_until_it_has_room_for_its_replicas_even_if_it_restarts() {
    let mut net = cluster_with_jobs(30);
    let new = replace_by_full_node(&mut net);
    net.kill(new);
    let again = net.restart_from_file(new);
    await_readiness(&mut net, again);
    assert_eq!(net.nodes[again].engine.job_count(), 31);
}

#[test]
fn an_operator_can_end_the_wait_for_good() {
    let mut net = cluster_with_jobs(30);
    let new = replace_by_full_node(&mut net);
    net.control(new, Control::SkipBootstrap);
    assert_eq!(await_readiness(&mut net, new), Millis(0));
    net.kill(new);
    let again = net.restart_from_file(new);
    net.set_short_of_memory(again, true);
    await_readiness(&mut net, again);
}

#[test]
fn a_replacement_waits_for_two_nodes_that_were_lost_together_until_both_are_removed() {
    let mut net = Net::cluster(4);
    net.enable_aof(&[2, 3]);
    (0..2).for_each(|place| net.kill(place));
    net.run(Millis(20_000));
    let others = [2, 3].map(|place| net.reboot(place));
    let new = grow(&mut net, others[0]);
    for lost in [id(1), id(2)] {
        assert!(lasting_obstacle(&mut net, new).contains("may hold the last replica"));
        others.iter().for_each(|place| net.forget(*place, lost));
    }
    await_readiness(&mut net, new);
}

#[test]
fn new_nodes_wait_for_the_only_node_that_has_jobs() {
    let mut net = Net::of(1);
    net.add_job(0, "ADDJOB q x 0");
    let new = [grow(&mut net, 0), grow(&mut net, 0)];
    net.run(Millis(50));
    net.stall(0);
    assert!(lasting_obstacle(&mut net, new[0]).contains("may hold the last replica"));
    net.thaw(0);
    await_readiness(&mut net, new[0]);
    assert_eq!(net.nodes[new[0]].engine.job_count(), 1);
}

#[test]
fn nodes_that_restart_with_their_aof_are_ready_although_they_are_full_and_one_stays_down() {
    for jobs in [0, 10] {
        let mut net = Net::cluster(4);
        net.enable_aof(&[0, 1, 2, 3]);
        (0..jobs).for_each(|_| _ = net.add_job(0, "ADDJOB q x 1000"));
        (0..4).for_each(|place| net.stop(place));
        for place in 0..3 {
            let again = net.restart_from_file(place);
            net.set_short_of_memory(again, true);
            assert!(await_readiness(&mut net, again) < Millis(2000));
        }
    }
}

#[test]
fn a_cluster_without_an_aof_is_ready_after_a_restart_although_a_member_failed_long_ago() {
    let mut net = Net::cluster(4);
    net.kill(3);
    net.run(Millis(30_000));
    (0..3).for_each(|place| net.stop(place));
    for place in [0, 1, 2].map(|place| net.restart(place)) {
        assert!(await_readiness(&mut net, place) < Millis(2000));
    }
}

#[test]
fn a_node_that_joins_full_nodes_is_ready_although_jobs_still_lack_replicas() {
    let mut net = Net::cluster(3);
    (1..3).for_each(|place| net.set_short_of_memory(place, true));
    net.add_job(0, "ADDJOB q x 0 REPLICATE 3 ASYNC");
    let new = grow(&mut net, 0);
    await_readiness(&mut net, new);
    assert_eq!(net.nodes[new].engine.job_count(), 1);
}

#[test]
fn a_replacement_is_ready_although_a_job_wants_more_replicas_than_there_are_nodes() {
    let mut net = Net::cluster(5);
    net.add_job(0, "ADDJOB q x 1000 REPLICATE 5");
    (3..5).for_each(|place| net.remove(place));
    net.run(Millis(2000));
    net.stop(0);
    let new = grow(&mut net, 1);
    await_readiness(&mut net, new);
    assert_eq!(net.nodes[new].engine.job_count(), 1);
}

#[test]
fn repair_resumes_within_thirty_seconds_after_a_node_has_got_room() {
    for wait in [0, 35_000, 110_000] {
        let mut net = cluster_with_jobs(3);
        let new = replace_by_full_node(&mut net);
        net.run(Millis(wait));
        net.set_short_of_memory(new, false);
        let took = await_readiness(&mut net, new);
        assert!(took <= Millis(30_000), "{took:?} after {wait}");
        assert_eq!(net.nodes[new].engine.job_count(), 4);
    }
}

#[test]
fn without_fast_takeover_a_replacement_is_ready_after_the_retry_time() {
    let mut net = Net::cluster(3);
    (0..3).for_each(|place| net.control(place, Control::FastTakeover(false)));
    let job = net.add_job(0, "ADDJOB q x 1000 RETRY 40");
    net.kill(0);
    let new = grow(&mut net, 1);
    assert!(lasting_obstacle(&mut net, new).ends_with("has more to send"));
    assert!(await_readiness(&mut net, new) <= Millis(15_000));
    assert_eq!(net.holders(&job), 3);
}

#[test]
fn an_empty_node_names_the_member_behind_a_broken_link() {
    let mut net = cluster_with_jobs(3);
    net.kill(2);
    let empty = net.restart(2);
    net.cut(0, empty);
    net.cut(empty, 0);
    let reason = lasting_obstacle(&mut net, empty);
    assert_eq!(reason, format!("node {} has not reported on its jobs", id(1)));
    net.heal();
    await_readiness(&mut net, empty);
    assert_eq!(net.nodes[empty].engine.job_count(), 3);
}

#[test]
fn a_new_node_is_ready_once_two_nodes_that_were_lost_together_are_back() {
    let mut net = Net::cluster(4);
    net.enable_aof(&[0, 1, 2, 3]);
    (0..8).for_each(|job| _ = net.add_job(job % 2, "ADDJOB q x 1000 REPLICATE 2"));
    (0..2).for_each(|place| net.kill(place));
    let new = grow(&mut net, 2);
    assert!(lasting_obstacle(&mut net, new).contains("may hold the last replica"));
    (0..2).for_each(|place| _ = net.reboot(place));
    await_readiness(&mut net, new);
    net.run(Millis(3000));
    assert_eq!(net.waiting("q").len(), 8);
}
