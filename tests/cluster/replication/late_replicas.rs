//! A broken link delivers its buffered replicas when it works again, long after their jobs have ended.

use disque::bus::Notice;
use disque::engine::Input;
use disque::types::{JobId, Millis};

use crate::net::{Net, NodeNumber, id};

/// Gives a node so many tombstones that it forgets all earlier ones.
fn displace_tombstones(net: &mut Net, place: NodeNumber) {
    let deletion = |number: u32| {
        let mut random = [0; 18];
        random[..4].copy_from_slice(&number.to_be_bytes());
        (JobId::new([9; 4], random, Millis(60_000), true), Notice::DelJob)
    };
    let notices: Vec<_> = (0..140_000).map(deletion).collect();
    net.step(place, Input::Notices { sender: &id(2), notices: &notices });
}

/// Adds jobs at node 0 while its link to node 2 is broken. Returns the cluster and the jobs.
fn add_beside_a_broken_link(add: &str) -> (Net, Vec<String>) {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net.buffer(0, 2);
    net.buffer(2, 0);
    let clients: Vec<_> = (0..3).map(|n| net.send(0, &add.replace('#', &n.to_string()))).collect();
    net.run(Millis(2000));
    let answers: Vec<_> = clients.iter().map(|client| net.answer(0, *client).expect("a reply")).collect();
    let words = answers.iter().flat_map(|answer| answer.split(' ')).map(|word| word.trim_start_matches('+'));
    let jobs: Vec<_> = words.filter(|word| word.starts_with("D-")).map(str::to_owned).collect();
    assert!(jobs.len() >= 3, "{add}: {answers:?}");
    (net, jobs)
}

const ADDS: [&str; 4] =
    ["ADDJOB q x 0", "ADDJOB q x 0 SYNC", "ADDJOB q x 0 DEDUP disque-resend:#", "ADDJOBS q 0 BODIES x y"];

#[test]
fn an_ended_job_is_not_revived_after_its_tombstone_is_gone() {
    for add in ADDS {
        for waits_for_expiry in [false, true] {
            let (mut net, jobs) = add_beside_a_broken_link(add);
            net.call(1, &format!("ACKJOB {}", jobs.join(" ")));
            net.run(Millis(if waits_for_expiry { 150_000 } else { 5000 }));
            (0..3).filter(|_| !waits_for_expiry).for_each(|place| displace_tombstones(&mut net, place));
            net.heal();
            net.run(Millis(10_000));
            assert_eq!(net.jobs(), 0, "{add}, {waits_for_expiry}");
        }
    }
}

#[test]
fn an_unfinished_job_still_gets_its_replica() {
    for add in ADDS {
        let (mut net, jobs) = add_beside_a_broken_link(add);
        displace_tombstones(&mut net, 2);
        net.heal();
        net.run(Millis(40_000));
        assert_eq!(net.jobs(), 3 * jobs.len(), "{add}");
    }
}

#[test]
fn a_late_transfer_neither_revives_nor_loses_its_job() {
    for is_acknowledged in [true, false] {
        let mut net = Net::cluster(3);
        net.set_short_of_memory(2, true);
        let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 2");
        net.set_short_of_memory(2, false);
        net.run(Millis(2000));
        let worker = net.send(2, "GETJOB FROM q");
        // The worker's node has the report by then, and has sent its pull.
        net.run(Millis(2));
        net.buffer(0, 2);
        net.run(Millis(500));
        assert_eq!(net.states(&job), ["active", "active", "-"], "the transfer is under way");
        if is_acknowledged {
            net.call(1, &format!("ACKJOB {job}"));
            net.run(Millis(100));
        }
        displace_tombstones(&mut net, 2);
        net.heal();
        let delivery = net.await_answer(2, worker, Millis(10_000));
        assert_eq!(delivery.is_some(), !is_acknowledged, "{delivery:?}");
    }
}
