//! A node that leaves gives all that it holds to the others.

use std::collections::BTreeMap;

use disque::bus::{Message, Notice};
use disque::engine::Control;
use disque::types::{JobId, Millis};

use crate::net::{Net, NodeNumber};

/// Lets a node leave; how long it takes until it holds nothing.
fn leave(net: &mut Net, place: NodeNumber) -> Option<Millis> {
    assert_eq!(net.call(place, "CLUSTER LEAVING yes"), "+OK");
    let took = net.run_until(Millis(60_000), |net| net.nodes[place].engine.job_count() == 0);
    // Its last words are under way.
    net.run(Millis(2));
    took
}

/// Takes what the queue has at each of the nodes: how often each job came.
fn take_all(net: &mut Net, places: &[NodeNumber]) -> BTreeMap<String, usize> {
    let mut taken = BTreeMap::new();
    for place in places {
        while let Some(job) = net.take(*place, "q") {
            *taken.entry(job).or_default() += 1;
        }
    }
    taken
}

#[test]
fn waiting_jobs_get_their_copies_and_are_queued_elsewhere() {
    for (nodes, copies) in [(5, 3), (3, 2)] {
        let mut net = Net::cluster(nodes);
        let jobs: Vec<String> =
            (0..600).map(|_| net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600")).collect();
        let took = leave(&mut net, 0).expect("it ends");
        assert!(took <= Millis(700), "{took:?} for 600 jobs and a network of one millisecond");
        for job in &jobs {
            assert_eq!(net.holders(job), copies, "{:?}", net.states(job));
        }
        let taken = take_all(&mut net, &(1..nodes).collect::<Vec<_>>());
        assert_eq!((taken.len(), taken.values().max()), (600, Some(&1)), "each once, and at once");
    }
}

/// Found by the simulator: each took the other for a holder, and the last copy was dropped.
#[test]
fn nodes_that_leave_one_after_the_other_or_together_lose_no_job() {
    for together in [false, true] {
        let mut net = Net::cluster(4);
        let jobs: Vec<String> =
            (0..50).map(|_| net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 20")).collect();
        if together {
            (0..2).for_each(|place| _ = net.send(place, "CLUSTER LEAVING yes"));
            net.run(Millis(5_000));
        } else {
            for place in 0..3 {
                leave(&mut net, place).expect("it ends");
                net.run(Millis(1_000));
                net.call(place, "CLUSTER LEAVING no");
                net.run(Millis(1_000));
            }
        }
        for job in &jobs {
            assert!(net.holders(job) >= 2, "together: {together}, {:?}", net.states(job));
        }
    }
}

#[test]
fn a_node_that_stops_leaving_gets_replicas_again() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    leave(&mut net, 0).expect("it ends");
    assert_eq!(net.holders(&job), 1);
    net.call(0, "CLUSTER LEAVING no");
    net.run(Millis(1000));
    assert_eq!(net.holders(&job), 2);
}

#[test]
fn a_job_with_one_copy_moves() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 600");
    leave(&mut net, 0).expect("it ends");
    assert_eq!(net.take(1, "q"), Some(job));
}

/// Found by the simulator: the last copy of a job that had been added with SYNC went to a node without a file.
#[test]
fn sync_jobs_drain_to_nodes_with_an_aof() {
    for copies in [1, 2] {
        let mut net = Net::cluster(5);
        net.enable_aof(&[0, 2, 4]);
        for _ in 0..20 {
            net.add_job(0, &format!("ADDJOB q hello 1000 REPLICATE {copies} SYNC RETRY 600"));
        }
        leave(&mut net, 0).expect("it ends");
        assert_eq!((net.nodes[1].engine.job_count(), net.nodes[3].engine.job_count()), (0, 0));
        assert_eq!(take_all(&mut net, &[2, 4]).len(), 20);
    }
}

/// Found by the simulator: the node that had acknowledged the job could not reach the one that left, heard later that it has
/// no such job, and forgot that the job is done. A third node had it by then.
#[test]
fn an_acknowledgement_finds_a_job_that_was_given_away_meanwhile() {
    for (stays, taker_is_away) in [(false, false), (true, false), (true, true)] {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
        let holder = (1..3).find(|place| net.show(*place, &job, "state").is_some()).expect("a copy");
        let third = 3 - holder;
        net.cut(holder, 0);
        net.cut(holder, third);
        assert_eq!(net.call(holder, &format!("ACKJOB {job}")), ":1");
        // The others give the holder up.
        net.run(Millis(40_000));
        leave(&mut net, 0).expect("it ends");
        assert_eq!(net.show(third, &job, "state").as_deref(), Some("queued"));
        if stays {
            net.call(0, "CLUSTER LEAVING no");
        }
        // The link between the two that hold the job comes back last.
        net.heal();
        net.cut(holder, third);
        if taker_is_away {
            net.cut_link(0, third);
        }
        net.run(Millis(200_000));
        net.heal();
        net.run(Millis(200_000));
        assert_eq!(net.states(&job), ["-", "-", "-"], "stays: {stays}");
    }
}

#[test]
fn a_drained_job_keeps_its_delay() {
    for (retry, replicate) in [(600, 1), (600, 2), (0, 1)] {
        let mut net = Net::cluster(3);
        let line = format!("ADDJOB q hello 1000 DELAY 100 REPLICATE {replicate} RETRY {retry}");
        let job = net.add_job(0, &line);
        net.run(Millis(60_000));
        leave(&mut net, 0).expect("it ends");
        net.run(Millis(39_000));
        assert!(take_all(&mut net, &[1, 2]).is_empty(), "{line}");
        net.run(Millis(1_500));
        assert_eq!(take_all(&mut net, &[1, 2]), BTreeMap::from([(job, 1)]), "{line}");
    }
}

#[test]
fn a_worker_keeps_the_job_that_it_got_from_the_node_and_may_acknowledge_it_there() {
    for acknowledges in [true, false] {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 10");
        net.run(Millis(9_000));
        assert_eq!(net.take(0, "q"), Some(job.clone()));
        net.call(0, "CLUSTER LEAVING yes");
        net.run(Millis(9_000));
        assert!(take_all(&mut net, &[1, 2]).is_empty(), "its lease lasts");
        assert_eq!(net.nodes[0].engine.job_count(), 1, "the drain waits for the worker");
        if acknowledges {
            net.call(0, &format!("ACKJOB {job}"));
        }
        net.run(Millis(10_000));
        assert_eq!(take_all(&mut net, &[1, 2]).len(), usize::from(!acknowledges));
        assert_eq!(net.nodes[0].engine.job_count(), 0);
    }
}

#[test]
fn drained_at_most_once_jobs_are_delivered_once() {
    let mut net = Net::cluster(3);
    let jobs: Vec<String> =
        (0..100).map(|_| net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 0")).collect();
    (0..10).for_each(|_| assert!(net.take(0, "q").is_some()));
    leave(&mut net, 0).expect("it ends");
    let mut taken = take_all(&mut net, &[1, 2]);
    // A fetch sets other jobs on their way between the nodes.
    net.run(Millis(20));
    take_all(&mut net, &[1, 2]).into_iter().for_each(|(job, times)| *taken.entry(job).or_default() += times);
    assert_eq!(taken.len(), 90);
    assert!(taken.iter().all(|(job, times)| jobs.contains(job) && *times == 1));
    net.run(Millis(30_000));
    assert!(take_all(&mut net, &[1, 2]).is_empty());
}

#[test]
fn a_node_leaves_when_all_holders_have_heard_of_its_acknowledgements() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 20");
    let holder = (1..3).find(|place| net.show(*place, &job, "state").is_some()).expect("a copy");
    net.freeze(holder);
    assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":1");
    assert_eq!(leave(&mut net, 0), None, "a holder is away");
    net.thaw(holder);
    net.run_until(Millis(30_000), |net| net.nodes[0].engine.job_count() == 0).expect("it is back");
    net.run(Millis(60_000));
    assert!(take_all(&mut net, &[1, 2]).is_empty(), "{:?}", net.states(&job));
}

#[test]
fn copies_that_nobody_confirms_are_asked_for_again() {
    let mut net = Net::cluster(3);
    net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 600");
    net.lose = Some(Box::new(|_, _, message| matches!(message, Message::ReplJob { .. })));
    assert_eq!(leave(&mut net, 0), None, "nobody takes it");
    net.lose = None;
    net.run_until(Millis(3000), |net| net.nodes[0].engine.job_count() == 0).expect("it goes on trying");
    net.run(Millis(2));
    assert_eq!(take_all(&mut net, &[1, 2]).len(), 1);
}

#[test]
fn a_node_that_was_told_to_stay_keeps_what_is_left() {
    let mut net = Net::cluster(2);
    net.set_short_of_memory(1, true);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 600");
    assert_eq!(leave(&mut net, 0), None, "nobody has room for it");
    assert_eq!(net.call(0, "CLUSTER LEAVING no"), "+OK");
    net.set_short_of_memory(1, false);
    net.run(Millis(10_000));
    assert_eq!(net.take(0, "q"), Some(job));
}

#[test]
fn nodes_of_rc1_take_the_jobs_too() {
    let mut net = Net::cluster(3);
    (1..3).for_each(|place| net.turn_rc1(place, true));
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 600");
    leave(&mut net, 0).expect("it ends");
    assert_eq!(take_all(&mut net, &[1, 2]), BTreeMap::from([(job, 1)]));
}

/// Found by the simulator: a node of RC1 counted on the copy of a node that had left, and then lost its own.
#[test]
fn a_copy_that_a_node_of_rc1_counts_on_stays_unless_others_have_enough() {
    for away in [false, true] {
        let mut net = Net::cluster(3);
        net.turn_rc1(1, true);
        let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600");
        if away {
            net.freeze(1);
            net.run(Millis(20_000));
        }
        assert_eq!(leave(&mut net, 0), None, "two copies would be left");
        net.thaw(1);
        net.call(0, "CLUSTER LEAVING no");
        net.run(Millis(1000));
        assert_eq!(net.holders(&job), 3, "away: {away}, {:?}", net.states(&job));
    }
    let mut net = Net::cluster(4);
    net.turn_rc1(1, true);
    let jobs: Vec<String> =
        (0..50).map(|_| net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600")).collect();
    leave(&mut net, 0).expect("it ends");
    assert!(jobs.iter().all(|job| net.holders(job) == 3));
}

#[test]
fn a_job_that_stays_at_a_leaving_node_finds_its_worker() {
    let mut net = Net::cluster(2);
    net.turn_rc1(1, true);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    assert_eq!(leave(&mut net, 0), None);
    let worker = net.send(1, "GETJOB FROM q");
    let answer = net.await_answer(1, worker, Millis(10_000)).expect("it comes");
    assert!(answer.contains(&job), "{answer}");
}

#[test]
fn a_copy_that_a_leaving_node_has_removed_is_not_promised_to_the_producer() {
    let mut net = Net::cluster(3);
    net.cut_link(0, 2);
    net.cut_link(2, 0);
    let client = net.send(0, "ADDJOB q hello 10000 REPLICATE 3 RETRY 60");
    net.run(Millis(100));
    leave(&mut net, 1).expect("both others have the job");
    net.heal();
    let answer = net.await_answer(0, client, Millis(11_000)).expect("its time is over");
    assert!(answer.starts_with("-NOREPL"), "{answer}");
}

#[test]
fn a_confirmation_that_waits_for_the_disk_is_withdrawn_with_its_copy() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 60");
    let job = JobId::parse(job.as_bytes()).expect("an ID");
    let confirmation = Message::Notice { job, notice: Notice::GotJob };
    assert!(!net.nodes[1].engine.is_withdrawn(&confirmation));
    leave(&mut net, 1).expect("it ends");
    assert!(net.nodes[1].engine.is_withdrawn(&confirmation));
}

#[test]
fn a_leaving_node_waits_for_a_node_that_restarts() {
    let mut net = Net::cluster(3);
    net.kill(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    assert_eq!(net.call(0, "CLUSTER LEAVING yes"), "+OK");
    net.run(Millis(3000));
    assert!(net.show(0, &job, "state").is_some(), "one copy elsewhere is not enough");
    let back = net.restart(2);
    leave(&mut net, 0).expect("it ends");
    assert!(net.show(1, &job, "state").is_some() && net.show(back, &job, "state").is_some());
}

#[test]
fn an_ack_at_a_once_drained_node_reaches_the_replacement_holder() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 600");
    net.run(Millis(50));
    assert_eq!(net.take(1, "q"), Some(job.clone()));
    (0..3).for_each(|place| net.control(place, Control::FastTakeover(false)));
    // Node 1 does not hear that node 2 takes the copy of node 0.
    net.cut(0, 1);
    net.cut(1, 2);
    net.run(Millis(30_000));
    leave(&mut net, 0).expect("it ends");
    assert_eq!(net.call(0, "CLUSTER LEAVING no"), "+OK");
    net.heal();
    net.cut(1, 2);
    assert_eq!(net.call(1, &format!("NACK {job}")), ":1");
    let worker = net.send(0, "GETJOB FROM q");
    net.await_answer(0, worker, Millis(60_000)).expect("the job comes back");
    assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":1");
    net.run(Millis(1000));
    assert_eq!(net.holders(&job), 0);
}

#[test]
fn an_at_most_once_job_is_released_only_after_its_handoff_is_on_disk() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[0, 1]);
    net.nodes[0].syncs_always = true;
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 0");
    net.call(0, "CLUSTER LEAVING yes");
    net.run_until(Millis(2000), |net| net.jobs() == 2).expect("the other node gets a copy");
    net.let_disk_hang(0, true);
    net.run(Millis(100));
    assert_eq!(net.take(1, "q"), None, "after a crash the leaving node would deliver the job too");
    // A node that leaves drops the copies that nobody has set free.
    net.call(1, "CLUSTER LEAVING yes");
    net.run(Millis(15_000));
    net.let_disk_hang(0, false);
    net.run(Millis(100));
    assert_eq!(net.take(1, "q"), Some(job));
}

#[test]
fn a_prepared_at_most_once_job_goes_to_another_node_and_stays_prepared() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 0 PREPARED 1h");
    net.call(0, "CLUSTER LEAVING yes");
    net.run(Millis(20_000));
    assert_eq!(net.states(&job), ["-", "active"]);
    assert_eq!(net.call(1, &format!("ENQUEUE {job}")), ":1");
    assert_eq!(net.take(1, "q"), Some(job));
}

#[test]
fn bulk_commands_and_expiry_do_not_rely_on_a_drained_node() {
    let mut net = Net::cluster(3);
    net.call(0, "QCONF SET q dead-expired yes");
    for _ in 0..20 {
        let job = net.add_job(0, "ADDJOB q hello 1000 TTL 60");
        net.take(0, "q");
        net.call(0, &format!("NACK {job} DELAY 50"));
    }
    net.call(2, "CLUSTER LEAVING yes");
    net.run(Millis(5000));
    assert_eq!(net.call(1, "ENQUEUE IN q STATE retrying"), ":20");
    net.run(Millis(60_000));
    assert!(net.call(0, "QLEN q.dead GLOBAL").starts_with("*2 :20 "));
}

#[test]
fn a_leaving_node_keeps_an_at_most_once_job_while_its_file_cannot_be_written() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 0");
    net.call(0, "CLUSTER LEAVING yes");
    for (fails, states) in [(true, ["queued", "-"]), (false, ["-", "queued"])] {
        net.control(0, disque::engine::Control::DiskFailing(fails));
        net.run(Millis(5000));
        assert_eq!(net.states(&job), states);
    }
}

#[test]
fn sync_jobs_drain_to_nodes_without_an_aof_as_a_last_resort() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0]);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 SYNC");
    leave(&mut net, 0).expect("it ends");
    assert_eq!(net.only_job("q").id, job);
}

#[test]
fn a_drain_ends_once_an_unreachable_node_is_marked_as_failed() {
    for lose in [Net::kill, Net::freeze] {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q hello 1000");
        lose(&mut net, 2);
        net.call_ok(0, "CLUSTER LEAVING yes");
        net.run(Millis(10_000));
        assert_eq!(net.holders(&job), 2);
        net.run(Millis(15_000));
        assert_eq!(net.states(&job), ["-", "queued"]);
    }
}

#[test]
fn a_drain_waits_for_a_failed_node_that_has_missed_an_ack_until_it_is_removed() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000");
    net.kill(2);
    net.call_ok(0, &format!("ACKJOB {job}"));
    net.call_ok(0, "CLUSTER LEAVING yes");
    net.run(Millis(150_000));
    assert_eq!(net.states(&job), ["acked"; 2]);
    net.remove(2);
    net.run(Millis(3000));
    assert_eq!(net.nodes[0].engine.job_count(), 0);
}
