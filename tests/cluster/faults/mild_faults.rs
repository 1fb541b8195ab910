//! Seeded checks of three promises that brief faults have broken: the order of a pipeline, the spread over zones, and one job
//! per resent key. `MILD_FAULT_SEEDS=7..8` runs the given seeds.

use disque::engine::Control;
use disque::types::Millis;

use crate::faults::networks::{in_zones, zones_of};
use crate::net::{Net, NodeNumber};
use crate::replication::pipelines::fetch_bodies;
use crate::replication::resends::heal_and_run_jobs;
use crate::rng::Rng;
use crate::support::each;

/// Runs `check` for each seed, on three to seven nodes. Its last argument is the number of their zones.
fn for_seeds(check: impl Fn(&mut Net, &mut Rng, usize)) {
    each(crate::budget::seeds("MILD_FAULT_SEEDS", crate::budget::sized(12, 400)), |seed| {
        let mut rng = Rng::new(seed);
        let nodes = rng.between(3, 7) as usize;
        let zones = rng.pick(&[2, 3, nodes]);
        let mut net = in_zones(nodes, zones);
        net.nodes.iter_mut().for_each(|node| node.is_audited = false);
        // The faults fall on different moments between two pings.
        net.run(Millis(rng.below(1000)));
        check(&mut net, &mut rng, zones);
    });
}

/// Holds back all frames between the nodes for which `is_inside` is true and the others, until the network heals.
fn partition(net: &mut Net, is_inside: impl Fn(NodeNumber) -> bool) {
    let nodes = net.nodes.len();
    for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
        if is_inside(from) != is_inside(to) {
            net.buffer(from, to);
        }
    }
}

fn id_in(answer: &str) -> &str {
    &answer[answer.find("D-").expect(answer)..][..40]
}

#[test]
fn a_pipeline_keeps_its_order_whichever_peers_stall() {
    for_seeds(|net, rng, _| {
        let options = rng.pick(&["", "", " REPLICATE 2", " REPLICATE 3", " DEDUP disque-resend:#"]);
        let (pause, nodes) = (rng.between(1, 20), net.nodes.len());
        net.distant = rng.permille(300).then(|| (1, Millis(rng.between(2, 30))));
        let (added, mut fetched) = (Vec::from_iter((0..150).map(|job| job.to_string())), Vec::new());
        let mut resumes_at = vec![net.now; nodes];
        for body in &added {
            for (peer, at) in resumes_at.iter_mut().enumerate().skip(1) {
                if *at <= net.now && !net.nodes[peer].up {
                    net.thaw(peer);
                } else if *at <= net.now && rng.permille(10) {
                    *at = net.now + Millis(rng.between(30, 500));
                    net.stall(peer);
                }
            }
            net.send_pipelined(0, &format!("ADDJOB q # 0{options}").replace('#', body));
            net.run(Millis(rng.below(pause + 1)));
            fetched.extend(fetch_bodies(net));
        }
        (1..nodes).for_each(|peer| net.thaw(peer));
        for _ in 0..200 {
            fetched.extend(fetch_bodies(net));
            net.run(Millis(1));
        }
        assert_eq!(fetched, added);
    });
}

#[test]
fn every_confirmed_job_is_in_two_zones_while_a_partition_is_young() {
    const LINES: [&str; 6] = [
        "ADDJOB q x 0",
        "ADDJOB q x 2000 REPLICATE 2",
        "ADDJOBS q 2000 BODIES x y",
        "ADDJOB q x 2000 DEDUP disque-resend:#",
        "ADDJOB q x 2000 DEDUP #",
        "ADDJOB q x 2000 GROUP #",
    ];
    for_seeds(|net, rng, zones| {
        let (cut_zone, mut producers) = (rng.below(zones as u64) as usize, Vec::new());
        // A lookup gives a silent node up after half a second.
        let (kinds, steps) = rng.pick(&[(&LINES[..4], 95), (&LINES[..], 50)]);
        for step in 0..steps {
            if step == 5 {
                partition(net, |place| place % zones == cut_zone);
            }
            let place = rng.below(net.nodes.len() as u64) as usize;
            producers.push((place, net.send(place, &rng.pick(kinds).replace('#', &step.to_string()))));
            net.run(Millis(10));
        }
        let answers =
            Vec::from_iter(producers.iter().filter_map(|(place, client)| net.answer(*place, *client)));
        assert!(answers.len() >= 5);
        for answer in answers {
            assert!(zones_of(net, id_in(&answer), zones) >= 2, "{:?}", net.states(id_in(&answer)));
        }
    });
}

#[test]
fn a_task_that_is_resent_while_its_node_is_away_has_one_job() {
    const TASKS: usize = 5;
    for_seeds(|net, rng, _| {
        let options = rng.pick(&["", "", " REPLICATE 2", " GROUP #"]);
        let add = |key: usize| {
            format!("ADDJOB q x 3000 DEDUP disque-resend:# WINDOW 2m{options}").replace('#', &key.to_string())
        };
        net.drops_unknown = true;
        let (is_frozen, began) = (rng.permille(300), net.now);
        if rng.permille(500) {
            net.cut_off(0)
        } else {
            partition(net, |place| place == 0)
        }
        for key in 0..TASKS {
            net.send(0, &add(key));
            net.run(Millis(rng.below(60)));
        }
        is_frozen.then(|| net.stall(0));
        net.run(Millis(rng.spread(100, 20_000)));
        let mut unfinished = Vec::new();
        for key in 0..TASKS {
            let place = rng.between(1, net.nodes.len() as u64 - 1) as usize;
            let answer = net.call_within(place, &format!("{} WITHSTATE", add(key)), Millis(3000));
            if rng.permille(300) {
                net.call(place, &format!("ACKJOB {}", id_in(&answer)));
            } else {
                unfinished.push(id_in(&answer).to_owned());
            }
        }
        net.run(Millis(rng.spread(2, 5000)));
        if is_frozen {
            net.nodes[0].up = true;
            net.control(0, Control::Stalled(net.now.since(began)));
            net.thaw(0);
        }
        let mut jobs = heal_and_run_jobs(net);
        jobs.sort();
        unfinished.sort();
        assert_eq!(jobs, unfinished);
    });
}
