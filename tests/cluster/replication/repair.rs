//! Copies that were lost are made anew.

use std::cell::Cell;
use std::rc::Rc;

use disque::bus::Message;
use disque::engine::{Control, Persistence};
use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::each;

#[test]
fn when_a_holder_fails_its_copies_are_made_elsewhere() {
    let mut net = Net::cluster(5);
    let jobs: Vec<String> =
        (0..20).map(|_| net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600")).collect();
    net.kill(0);
    net.run(Millis(60_000));
    for job in &jobs {
        assert_eq!(net.holders(job), 3, "{:?}", net.states(job));
    }
    net.run(Millis(700_000));
    let taken: Vec<String> =
        (1..5).flat_map(|place| std::iter::from_fn(|| net.take(place, "q")).collect::<Vec<_>>()).collect();
    assert_eq!(taken.len(), 20, "each is delivered once");
}

/// Found by the simulated cluster: the new holder was told that there was no delay, and queued the job after a retry period.
#[test]
fn a_copy_that_is_made_anew_waits_for_the_delay_too() {
    let mut net = Net::cluster(3);
    net.cut(0, 2);
    net.run(Millis(60_000));
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 2 DELAY 300");
    net.heal();
    net.kill(0);
    net.run(Millis(60_000));
    // The one that has made the copy cannot answer the other one.
    net.cut(1, 2);
    net.cut(2, 1);
    net.run(Millis(220_000));
    assert_eq!(net.states(&job), ["active", "active"]);
    net.run(Millis(30_000));
    for place in 1..3 {
        assert!(net.take(place, "q").is_some(), "node {place}");
    }
}

#[test]
fn a_new_owner_replaces_a_replica_whose_loss_the_former_owner_had_not_noticed() {
    each([false, true], |is_reconnected| {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
        let (holder, new_owner) = if net.show(1, &job, "state").is_some() { (1, 2) } else { (2, 1) };
        net.kill(holder);
        let emptied = net.restart(holder);
        net.cut_link(0, emptied);
        net.run(Millis(20_000));
        assert!(net.show(new_owner, &job, "state").is_some(), "repair has made a replica");
        if is_reconnected {
            // The owner has asked the holder, but has no answer yet.
            let is_asked = Rc::new(Cell::new(false));
            let seen = Rc::clone(&is_asked);
            net.lose = Some(Box::new(move |_, to, message| {
                to == 0 && matches!(message, Message::LackJobs { .. }) && !seen.replace(true)
            }));
            net.heal();
            net.run_until(Millis(10_000), |_| is_asked.get()).expect("the link returns");
        }
        assert!(net.call_within(new_owner, "GETJOB FROM q", Millis(5000)).contains(&job));
        net.kill(0);
        net.restart(0);
        // After a second, the announcement of the lease would reveal the loss. Nothing would for a job that stays queued.
        net.run_until(Millis(900), |net| net.holders(&job) >= 2).expect("the job has two replicas");
    });
}

#[test]
fn a_forgotten_holder_is_replaced() {
    let mut net = Net::cluster(4);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600");
    let gone = (1..4).find(|place| net.show(*place, &job, "state").is_some()).expect("a copy");
    net.kill(gone);
    let id = net.nodes[gone].engine.me();
    for place in (0..4).filter(|place| *place != gone) {
        net.forget(place, id);
    }
    net.run(Millis(5_000));
    assert_eq!(net.holders(&job), 3, "{:?}", net.states(&job));
}

#[test]
fn a_node_that_is_back_changes_nothing_about_jobs_with_enough_copies() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    let bystander = net.states(&job).iter().position(|state| state == "-").expect("one node has no replica");
    net.cut(0, bystander);
    net.cut(bystander, 0);
    net.run(Millis(30_000));
    net.heal();
    net.run(Millis(30_000));
    assert_eq!(net.holders(&job), 2);
}

/// Found by the simulated cluster: nodes on two sides had made copies anew. RC1 compares numbers of holders, which were
/// the same, so that it deleted the acknowledged job without the holder that it did not know.
#[test]
fn holders_that_rc1_does_not_know_make_themselves_known_to_it() {
    let mut net = Net::cluster(5);
    net.turn_rc1(0, true);
    net.run(Millis(5_000));
    let jobs: Vec<String> =
        (0..40).map(|_| net.add_job(0, "ADDJOB q hello 10000 REPLICATE 2 RETRY 2000")).collect();
    for alone in [1, 0] {
        let others = (0..5).filter(|place| *place != alone);
        others.for_each(|other| {
            net.cut(alone, other);
            net.cut(other, alone);
        });
        net.run(Millis(60_000));
        net.heal();
        net.run(Millis(20_000));
    }
    for job in &jobs {
        let known = net.show(0, job, "nodes-delivered").expect("it added the job");
        assert_eq!(known, net.holders(job).to_string(), "{:?}", net.states(job));
        assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":1");
    }
    net.run(Millis(300_000));
    assert_eq!(jobs.iter().map(|job| net.holders(job)).sum::<usize>(), 0);
}

/// A node is killed and comes back at once with nothing, as if its file had been damaged all over, and says so if `tells`.
fn lose_everything(net: &mut Net, place: NodeNumber, tells: bool) -> NodeNumber {
    net.kill(place);
    let place = net.restart(place);
    if tells {
        net.control(place, Control::RecordsLost);
    }
    net.run(Millis(15_000));
    place
}

#[test]
fn a_node_that_has_lost_records_gets_its_copies_again() {
    for tells in [false, true] {
        let mut net = Net::cluster(3);
        // Whether or not it knows of the loss, it gets the jobs that it had queued long before RETRY is over.
        let jobs: Vec<String> =
            (0..300).map(|_| net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600")).collect();
        lose_everything(&mut net, 0, tells);
        for job in &jobs {
            assert_eq!(net.holders(job), 3, "{:?}", net.states(job));
        }
        let made = net.delivered.get("REPLJOB").copied().unwrap_or_default();
        // Two when it was added; then one, to a node that the third holder takes for a holder anyway.
        assert_eq!(made, 900, "one of the holders acts, not each");
        net.run(Millis(700_000));
        let places = 1..net.nodes.len();
        let taken = places.flat_map(|place| std::iter::from_fn(|| net.take(place, "q")).collect::<Vec<_>>());
        assert_eq!(taken.count(), 300, "each is delivered once");
    }
}

#[test]
fn a_node_that_has_lost_an_acknowledgement_is_told_again() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600");
    // Node 2 does not answer, so that the others remember; node 1 has confirmed.
    net.cut(2, 0);
    net.cut(2, 1);
    assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":1");
    net.run(Millis(1_000));
    net.kill(1);
    let again = net.restart(1);
    net.control(again, Control::Persist(Persistence::On));
    net.control(again, Control::RecordsLost);
    let told = Rc::new(Cell::new(false));
    let seen = Rc::clone(&told);
    net.lose = Some(Box::new(move |_, to, message| {
        seen.set(seen.get() || (to == again && message.name() == "END"));
        false
    }));
    net.run(Millis(900));
    assert!(told.get());
}

#[test]
fn lostjobs_goes_only_to_capable_peers_for_a_limited_time() {
    let mut net = Net::cluster(3);
    net.turn_rc1(1, true);
    net.kill(0);
    let again = net.restart(0);
    net.control(again, Control::RecordsLost);
    net.run(Millis(10_000));
    assert_eq!(net.delivered.get("LOSTJOBS"), Some(&1), "RC1 does not know it");
    // A link that breaks is asked on again.
    net.cut_link(again, 2);
    net.heal();
    net.run(Millis(10_000));
    assert_eq!(net.delivered.get("LOSTJOBS"), Some(&2));
    net.run(Millis(10 * 60_000));
    net.cut_link(again, 2);
    net.heal();
    net.run(Millis(10_000));
    assert_eq!(net.delivered.get("LOSTJOBS"), Some(&2));
}

#[test]
fn lostjobs_is_answered_once_the_link_is_up() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    let again = lose_everything(&mut net, 0, false);
    let copies = |net: &mut Net| net.show(again, &job, "state").is_some();
    net.call(again, &format!("DELJOB {job}"));
    net.cut_link(1, again);
    net.control(again, Control::RecordsLost);
    net.run(Millis(100));
    assert!(!copies(&mut net));
    net.heal();
    net.run_until(Millis(10_000), copies).expect("it gets its copy");
}

/// Returns how long a third node takes to get all replicas of a backlog, from its first one on.
fn time_to_fill(jobs: usize, has_producer: bool) -> Millis {
    let mut net = Net::cluster(3);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    net.kill(2);
    net.run(Millis(20_000));
    (0..jobs / 1000).for_each(|_| _ = net.call(0, &format!("ADDJOBS q 0 BODIES{}", " x".repeat(1000))));
    net.run(Millis(5000));
    let third = net.restart(2);
    let mut busy = Millis(0);
    for time in 0..60_000 {
        if has_producer && time % 500 == 0 {
            net.send(0, "ADDJOB other x 0");
        }
        net.run(Millis(1));
        match net.nodes[third].engine.job_count() {
            held if held >= jobs => return busy,
            held => busy.0 += u64::from(held >= 100),
        }
    }
    panic!("the node is not filled");
}

#[test]
fn repair_follows_its_receiver_and_yields_to_producers() {
    let [idle, busy] = [false, true].map(|has_producer| time_to_fill(4000, has_producer));
    assert!(idle < Millis(4000 / 100), "{idle:?}");
    assert!((Millis(4000 / 50)..Millis(4000 / 20)).contains(&busy), "{busy:?}");
}

#[test]
fn small_jobs_do_not_pile_up_for_a_receiver_that_stalls_during_repair() {
    let mut net = Net::cluster(3);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    net.nodes[0].settings.maxmemory = 16 << 20;
    net.control(0, Control::Settings(net.nodes[0].settings.clone()));
    net.kill(2);
    net.run(Millis(20_000));
    (0..2000).for_each(|job| _ = net.add_job(0, &format!("ADDJOB q {job:03000} 0")));
    net.run(Millis(5000));
    let third = net.restart(2);
    net.nodes[third].is_audited = false;
    let held = |net: &Net| net.nodes[third].engine.job_count();
    net.run_until(Millis(60_000), |net| held(net) > 0).expect("repair begins");
    net.stall(third);
    let before = held(&net);
    net.run(Millis(1000));
    net.thaw(third);
    assert!((held(&net) - before) * 3000 < 1 << 20, "{before} {}", held(&net));
    net.run_until(Millis(20_000), |net| held(net) == 2000).expect("repair goes on");
}
