//! ADDJOB … SYNC: copies on the disks of all holders; and what waits for a disk.

use disque::bus::Message;
use disque::engine::{ClusterRequest, Control, Hold, Persistence};
use disque::types::Millis;

use crate::net::Net;

const FEW: &str = "-NOREPL Not enough reachable nodes that can put the job on their disks, as SYNC asks for; turn their \
                   append-only files on with appendonly yes, or lower REPLICATE";
const OFF: &str = "-ERR SYNC needs the append-only file, which is off at this node; turn it on with CONFIG SET appendonly yes";

#[test]
fn sync_needs_the_aof_on_the_receiving_node() {
    let mut net = Net::cluster(2);
    for replicate in [1, 2] {
        assert_eq!(net.call(0, &format!("ADDJOB q x 1000 REPLICATE {replicate} SYNC")), OFF);
    }
    // A file that is written once holds what was known then, and nothing that comes.
    net.control(0, Control::Persist(Persistence::Once));
    assert_eq!(net.call(0, "ADDJOB q x 1000 REPLICATE 1 SYNC"), OFF);
    net.control(0, Control::Persist(Persistence::On));
    net.add_job(0, "ADDJOB q x 1000 REPLICATE 1 SYNC");
    assert_eq!(net.nodes[0].last_reply, Hold::Disk);
    net.add_job(0, "ADDJOB q x 1000 REPLICATE 1");
    assert_eq!(net.nodes[0].last_reply, Hold::Policy);
}

#[test]
fn sync_replicates_only_to_nodes_with_an_aof() {
    let mut net = Net::cluster(5);
    net.enable_aof(&[0, 1, 3]);
    for _ in 0..20 {
        let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 3 SYNC RETRY 60");
        assert_eq!(net.states(&job), ["queued", "active", "-", "active", "-"]);
    }
    assert_eq!(net.call(0, "ADDJOB q x 1000 REPLICATE 4 SYNC"), FEW);
    let level = "-NOREPL Not enough reachable nodes for the requested replication level";
    assert_eq!(net.call(0, "ADDJOB q x 1000 REPLICATE 6 SYNC"), level);
    net.add_job(0, "ADDJOB q x 1000 REPLICATE 4");
}

#[test]
fn sync_counts_neither_rc1_nodes_nor_nodes_without_an_aof() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1]);
    net.turn_rc1(1, true);
    assert_eq!(net.call(0, "ADDJOB q x 1000 REPLICATE 2 SYNC"), FEW);
    net.turn_rc1(1, false);
    net.add_job(0, "ADDJOB q x 1000 REPLICATE 2 SYNC");
    net.control(1, Control::Persist(Persistence::Off));
    net.run(Millis(16_000));
    assert_eq!(net.call(0, "ADDJOB q x 1000 REPLICATE 2 SYNC"), FEW);
}

#[test]
fn the_producer_waits_for_the_disk_of_every_holder() {
    for hangs in [0, 1] {
        let mut net = Net::cluster(2);
        net.enable_aof(&[0, 1]);
        net.let_disk_hang(hangs, true);
        let client = net.send(0, "ADDJOB q x 0 REPLICATE 2 SYNC RETRY 60");
        assert_eq!(net.await_answer(0, client, Millis(5_000)), None, "the disk of node {hangs} hangs");
        net.add_job(0, "ADDJOB q y 1000 REPLICATE 2 RETRY 60");
        net.let_disk_hang(hangs, false);
        let answer = net.await_answer(0, client, Millis(100)).expect("it is on both disks");
        assert!(answer.starts_with("+D-"), "{answer}");
    }
}

#[test]
fn sync_skips_a_node_that_just_turned_its_aof_off() {
    let mut net = Net::cluster(4);
    net.enable_aof(&[0, 1, 2]);
    // The others do not know it yet.
    net.control(1, Control::Persist(Persistence::Off));
    for _ in 0..10 {
        let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 2 SYNC RETRY 60");
        assert_eq!(net.states(&job), ["queued", "-", "active", "-"]);
    }
}

#[test]
fn sync_fails_if_the_aof_is_turned_off_during_replication() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[0, 1]);
    let client = net.send(0, "ADDJOB q x 0 REPLICATE 2 SYNC RETRY 60");
    net.control(0, Control::Persist(Persistence::Off));
    assert_eq!(net.await_answer(0, client, Millis(1000)), Some(OFF.to_owned()));
    net.run(Millis(100));
    assert_eq!(net.jobs(), 0, "and no copy is left");
}

#[test]
fn a_leaving_node_places_sync_jobs_on_nodes_with_an_aof() {
    let mut net = Net::cluster(4);
    net.enable_aof(&[0, 1, 2]);
    net.ask(0, ClusterRequest::SetLeaving(true));
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 2 SYNC RETRY 60");
    net.run(Millis(100));
    let mut states = net.states(&job);
    assert_eq!((states.remove(0), states.remove(2)), ("-".to_owned(), "-".to_owned()));
    states.sort();
    assert_eq!(states, ["active", "queued"]);
    assert_eq!(net.call(0, "ADDJOB q x 1000 REPLICATE 3 SYNC"), FEW);
}

#[test]
fn a_repeated_confirmation_also_waits_for_the_disk() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[0, 1]);
    let mut lost = false;
    net.lose = Some(Box::new(move |_, _, message| {
        let first = message.name() == "GOTJOB" && !lost;
        lost |= first;
        first
    }));
    let job = net.add_job(0, "ADDJOB q x 1000 REPLICATE 2 SYNC RETRY 60");
    assert_eq!(net.nodes[1].confirmed, [("GOTJOB", Hold::Disk), ("GOTJOB", Hold::Disk)]);
    net.nodes[1].confirmed.clear();
    let mut left = 2;
    net.lose = Some(Box::new(move |_, _, message| {
        let lose = matches!(message.name(), "GOTACK" | "DELJOB") && left > 0;
        left -= usize::from(lose);
        lose
    }));
    assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":1");
    assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":0");
    assert_eq!(net.nodes[0].last_reply, Hold::Policy, "it may be what the first one was not told");
    net.run(Millis(10_000));
    assert!(net.nodes[1].confirmed.len() > 1, "{:?}", net.nodes[1].confirmed);
    assert!(net.nodes[1].confirmed.iter().all(|(_, hold)| *hold == Hold::Policy));
}

#[test]
fn an_ordinary_copy_is_confirmed_without_asking_for_the_disk() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[0, 1]);
    net.lose = Some(Box::new(|_, _, message| {
        assert!(!matches!(message, Message::SyncJob { .. }));
        false
    }));
    net.add_job(0, "ADDJOB q x 1000 REPLICATE 2 RETRY 60");
    assert_eq!(net.nodes[1].confirmed, [("GOTJOB", Hold::Policy)]);
}

/// Found by the simulated cluster: the holder had not written down that it was to queue the job, and nobody else would.
#[test]
fn a_delayed_at_most_once_job_survives_a_restart_of_its_new_holder() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[1]);
    net.call(0, "CLUSTER LEAVING yes");
    net.run(Millis(2_000));
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 0 DELAY 20");
    net.run(Millis(1_000));
    assert_eq!(net.show(1, &job, "state").as_deref(), Some("active"));
    net.kill(1);
    let back = net.restart_from_file(1);
    net.run(Millis(15_000));
    assert_eq!(net.take(back, "q"), None, "its delay is not over");
    net.run(Millis(10_000));
    assert_eq!(net.take(back, "q"), Some(job));
}

/// Found by the simulated cluster: the disk was full. The node told the other holder to forget the job, lost power, and came
/// back with the job from before the acknowledgement.
#[test]
fn the_settled_message_waits_for_the_aof() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[0, 1]);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 60");
    net.run(Millis(1_000));
    net.call(0, &format!("ACKJOB {job}"));
    net.run(Millis(1_000));
    assert_eq!(net.nodes[0].confirmed, [("SETTLED", Hold::Policy)]);
}

/// Found by the simulated cluster: a node made a copy elsewhere, lost power before it had stored where, and let the job be
/// forgotten when it was acknowledged, without that copy.
#[test]
fn sending_a_replacement_replica_waits_for_the_aof() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net.cut(0, 2);
    net.run(Millis(60_000));
    net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    net.run(Millis(1_000));
    assert_eq!(net.nodes[0].confirmed, [], "its producer waits for the first copies");
    net.heal();
    net.kill(1);
    net.run(Millis(60_000));
    assert_eq!(net.nodes[0].confirmed, [("REPLJOB", Hold::Policy)]);
}

#[test]
fn a_restart_requeues_queued_jobs_unless_another_holder_has_them() {
    // It waited for its whole retry period, five minutes by default.
    let mut net = Net::cluster(2);
    net.enable_aof(&[0]);
    let queued = net.add_job(0, "ADDJOB q waits 1000 REPLICATE 2 RETRY 300");
    let leased = net.add_job(0, "ADDJOB busy works 1000 REPLICATE 2 RETRY 300");
    assert_eq!(net.take(0, "busy"), Some(leased.clone()));
    let moved = net.add_job(0, "ADDJOB moved goes 1000 REPLICATE 2 RETRY 300");
    net.kill(0);
    // Meanwhile the other holder hands one of them to a worker.
    net.call(1, &format!("ENQUEUE {moved}"));
    assert_eq!(net.take(1, "moved"), Some(moved.clone()));
    let back = net.restart_from_file(0);
    net.run(Millis(5_000));
    let state = |net: &mut Net, job: &str| net.show(back, job, "state");
    assert_eq!(state(&mut net, &queued).as_deref(), Some("queued"));
    assert_eq!(state(&mut net, &leased).as_deref(), Some("active"), "its worker keeps the rest of its lease");
    assert_eq!(state(&mut net, &moved).as_deref(), Some("active"), "the other holder has objected");
    net.run(Millis(290_000));
    assert_eq!(state(&mut net, &leased).as_deref(), Some("active"));
    net.run(Millis(10_000));
    assert!(net.states(&leased).contains(&"queued".to_owned()), "{:?}", net.states(&leased));
}

#[test]
fn another_node_keeps_an_acknowledgement_that_a_failing_disk_could_not_store() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[0, 1]);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 600");
    net.control(0, Control::DiskFailing(true));
    // The worker gets no answer, tries again, and then turns to the other node.
    for place in [0, 0, 1] {
        net.run(Millis(100));
        net.send(place, &format!("ACKJOB {job}"));
    }
    assert_eq!(net.nodes[1].engine.job_counts(), [0, 0, 0, 1]);
}

#[test]
fn a_lease_that_is_longer_than_the_retry_time_outlasts_a_restart() {
    for options in ["", " DEDUP key"] {
        let mut net = Net::cluster(1);
        net.enable_aof(&[0]);
        let job = net.add_job(0, &format!("ADDJOB q hello 0 RETRY 2{options}"));
        net.call(0, "GETJOB LEASE 60 FROM q");
        net.kill(0);
        let place = net.restart_from_file(0);
        net.run(Millis(59_000));
        assert_eq!(net.take(place, "q"), None);
        net.run(Millis(2000));
        assert_eq!(net.take(place, "q"), Some(job));
    }
}

#[test]
fn a_producer_does_not_wait_for_a_node_that_has_no_room_for_replicas() {
    for is_disk in [false, true] {
        let mut net = Net::cluster(3);
        if is_disk {
            net.set_disk_failing(2, true)
        } else {
            net.set_short_of_memory(2, true)
        }
        for (options, is_confirmed) in [("RETRY 9", true), ("DEDUP k", true), ("REPLICATE 3", false)] {
            let client = net.send(0, &format!("ADDJOB q x 5000 {options}"));
            let answer = net.await_answer(0, client, Millis(100));
            assert_eq!(answer.is_some_and(|answer| answer.contains("D-")), is_confirmed, "{options}");
        }
        let client = net.send(0, "ADDJOBS q 5000 BODIES a b c");
        assert!(
            net.await_answer(0, client, Millis(100)).is_some_and(|answer| answer.contains("D-")),
            "a batch"
        );
    }
}

#[test]
fn a_node_that_is_short_of_memory_confirms_the_replicas_that_it_has_to_a_leaving_node() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q x 5000");
    net.set_short_of_memory(2, true);
    net.call(0, "CLUSTER LEAVING yes");
    assert!(net.run_until(Millis(5000), |net| net.nodes[0].engine.job_count() == 0).is_some());
    assert_eq!(net.holders(&job), 2);
}
