//! A cluster that grows gives its jobs more replicas.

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
    let jobs = ["ADDJOB q x 0 REPLICATE 1", "ADDJOB single x 0", "ADDJOB q x 0 RETRY 0"].map(|add| net.add_job(0, add));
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
    for command in ["ADDJOB news x 0", "ADDJOB q x 0 DELAY 600", "ADDJOB q x 0 DEDUP k", "ADDJOB q x 0 GROUP g"] {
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
