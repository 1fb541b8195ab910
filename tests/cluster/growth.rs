//! A cluster that grows gives its jobs more replicas, and an empty node is ready only when it has its share.

use disque::engine::{EngineSettings, Persistence};
use disque::internals::Control;
use disque::types::Millis;

use crate::net::{Net, Place};

/// Adds an empty node that meets the node `other`.
fn grow(net: &mut Net, other: Place) -> Place {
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
    net.say(0, "QCONF SET single replicate 1");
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
    net.say(0, "QBIND news reader");
    let failing = net.add_job(0, "ADDJOB failing x 0");
    net.say(0, &format!("NACK {failing} DEAD"));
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
    assert_eq!(crate::talk::job_in(&net.say(1, "GETJOB TIMEOUT 1000 FROM q")), Some(job.clone()));
    grow(&mut net, 0);
    net.run(Millis(10_000));
    assert_eq!(net.holders(&job), 3);
}

/// Runs until a node that has just started has met the others and is ready. Returns how long that took.
fn await_readiness(net: &mut Net, place: Place) -> Millis {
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

#[test]
fn an_empty_node_that_is_too_full_for_its_replicas_becomes_ready() {
    let mut net = cluster_with_jobs(30);
    net.stop(0);
    let new = grow(&mut net, 1);
    net.set_short_of_memory(new, true);
    await_readiness(&mut net, new);
    assert_eq!(net.nodes[new].engine.job_count(), 0);
}

#[test]
fn an_empty_node_among_older_nodes_is_ready_once_replicas_have_stopped_arriving() {
    let mut net = cluster_with_jobs(30);
    net.lose = Some(Box::new(|_, _, message| message.name() == "ASKREPAIRED"));
    net.stop(0);
    let new = grow(&mut net, 1);
    await_readiness(&mut net, new);
    assert_eq!(net.nodes[new].engine.job_count(), 30);
}
