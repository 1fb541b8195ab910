//! Jobs that are given up: dead letters, made once whoever makes them, and never lost on the way.

use disque::types::Millis;

use crate::net::{Net, NodeNumber};

/// Has a worker give the job up at a node.
fn bury(net: &mut Net, place: NodeNumber, job: &str) {
    assert_eq!(net.call(place, &format!("NACK {job} DEAD REASON broken")), ":1");
}

/// The IDs of the jobs that wait in a queue, at whichever node.
fn waiting(net: &mut Net, queue: &str) -> Vec<String> {
    let mut found = Vec::new();
    for place in 0..net.nodes.len() {
        let answer = net.call(place, &format!("QPEEK {queue} 100"));
        found.extend(answer.split(' ').filter(|word| word.contains("D-")).map(str::to_owned));
    }
    found
}

#[test]
fn a_dead_letter_has_as_many_copies_as_its_job_which_is_gone_everywhere() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 60");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    bury(&mut net, 0, &job);
    net.run(Millis(500));
    assert_eq!(net.holders(&job), 0);
    let letter = net.take(0, "q.dead").expect("it waits where the job was given up");
    assert_eq!(net.holders(&letter), 3);
    assert_eq!(net.show(2, &letter, "last-error"), Some("broken".to_owned()));
}

#[test]
fn holders_keep_a_job_until_they_have_its_dead_letter() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 60");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    net.cut(0, 1);
    net.cut(0, 2);
    bury(&mut net, 0, &job);
    net.run(Millis(100));
    assert_eq!(net.states(&job), ["acked", "active", "active"]);
    // The node is lost, and with it the letter that nobody else has.
    net.kill(0);
    net.heal();
    net.run(Millis(120_000));
    assert!((1..3).any(|place| net.take(place, "q") == Some(job.clone())), "{:?}", net.states(&job));
}

#[test]
fn dead_lettering_on_both_sides_of_a_partition_makes_one_dead_letter() {
    let mut net = Net::cluster(4);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 4 RETRY 5");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        net.cut_link(a, b);
        net.cut_link(b, a);
    }
    bury(&mut net, 0, &job);
    // The other half has not heard of it, and delivers the job once more.
    let other = |net: &mut Net| (2..4).find(|place| net.take(*place, "q") == Some(job.clone()));
    let mut found = None;
    for _ in 0..200 {
        net.run(Millis(100));
        found = other(&mut net);
        if found.is_some() {
            break;
        }
    }
    bury(&mut net, found.expect("the other half queues the job"), &job);
    net.run(Millis(20_000));
    net.heal();
    net.run(Millis(30_000));
    assert_eq!(net.holders(&job), 0, "{:?}", net.states(&job));
    assert_eq!(waiting(&mut net, "q.dead").len(), 1);
}

#[test]
fn an_ack_withdraws_a_dead_letter_made_across_a_partition() {
    let mut net = Net::cluster(4);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 4 RETRY 600");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        net.cut_link(a, b);
        net.cut_link(b, a);
    }
    bury(&mut net, 0, &job);
    assert_eq!(net.call(2, &format!("ACKJOB {job}")), ":1");
    net.run(Millis(20_000));
    assert_eq!(waiting(&mut net, "q.dead").len(), 1);
    net.heal();
    net.run(Millis(30_000));
    assert_eq!(waiting(&mut net, "q.dead").len(), 0);
    assert_eq!(net.jobs(), 0);
}

#[test]
fn a_lease_that_is_longer_than_the_retry_time_holds_at_all_nodes() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 2");
    assert!(net.call(0, "GETJOB LEASE 1m FROM q").contains(&job));
    for _ in 0..58 {
        net.run(Millis(1_000));
        assert_eq!(net.states(&job), ["active"; 3]);
    }
    net.run(Millis(5_000));
    assert!(net.states(&job).contains(&"queued".to_owned()));
}

/// A node that restarts must not take a job that was given up for one that a worker has done.
#[test]
fn a_restart_does_not_withdraw_a_dead_letter() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0]);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 60");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    // The end of the job is remembered until this node has heard of it.
    net.kill(2);
    bury(&mut net, 0, &job);
    net.run(Millis(3_000));
    assert_eq!(net.show(0, &job, "state"), Some("acked".to_owned()));
    net.kill(0);
    let again = net.restart_from_file(0);
    net.run(Millis(10_000));
    assert!([1, again].into_iter().any(|place| net.take(place, "q.dead").is_some()));
}

#[test]
fn a_lone_leaving_node_keeps_its_dead_letter() {
    let mut net = Net::cluster(1);
    let job = net.add_job(0, "ADDJOB q hello 1000 RETRY 60");
    assert_eq!(net.call(0, "CLUSTER LEAVING yes"), "+OK");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    bury(&mut net, 0, &job);
    net.run(Millis(1_000));
    assert!(net.take(0, "q.dead").is_some());
    assert_eq!(net.holders(&job), 0);
}

/// The record of an acknowledgement that a holder has not heard yet is kept until the job's life ends. That end is no loss.
#[test]
fn an_acknowledged_job_expires_without_a_dead_letter() {
    let mut net = Net::cluster(3);
    assert_eq!(net.call(0, "QCONF SET q dead-expired yes"), "+OK");
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 5 TTL 20");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    net.cut(0, 1);
    assert_eq!(net.call(0, &format!("ACKJOB {job}")), ":1");
    // Of a job that this node does not know, the record has no queue.
    assert_eq!(net.call(0, "ACKJOB D-01020304-AAAAAAAAAAAAAAAAAAAAAAAA-0001"), ":0");
    net.run(Millis(130_000));
    assert_eq!(waiting(&mut net, "q.dead"), Vec::<String>::new());
}

/// A letter that came by way of an older node has lost its story, and must not become the letter of a letter.
#[test]
fn a_dead_letter_queue_has_no_dead_letter_queue() {
    let mut net = Net::cluster(1);
    let letter = net.add_job(0, "ADDJOB q.dead hello 1000 RETRY 60");
    assert_eq!(net.take(0, "q.dead"), Some(letter.clone()));
    bury(&mut net, 0, &letter);
    assert_eq!(net.take(0, "q.dead"), Some(letter));
    assert_eq!(waiting(&mut net, "q.dead.dead"), Vec::<String>::new());
}

#[test]
fn a_returning_holder_gets_the_dead_letter_before_it_drops_the_job() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 3 RETRY 600");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    for place in 0..2 {
        net.cut_link(place, 2);
        net.cut_link(2, place);
    }
    bury(&mut net, 0, &job);
    net.run(Millis(5000));
    let letter = net.take(0, "q.dead").expect("two nodes are enough");
    net.kill(0);
    net.heal();
    let is_active = |net: &mut Net, job: &str| net.show(2, job, "state").as_deref() == Some("active");
    net.run_until(Millis(30_000), |net| !is_active(net, &job)).expect("the node hears that the job is over");
    assert!(is_active(&mut net, &letter));
}

#[test]
fn a_job_can_be_dead_lettered_before_its_queue_exists() {
    let mut net = Net::of(1);
    let job = net.add_job(0, "ADDJOB q hello 0 DELAY 100");
    bury(&mut net, 0, &job);
    assert_eq!(waiting(&mut net, "q.dead").len(), 1);
}

#[test]
fn a_remote_ack_withdraws_the_dead_letter_of_an_at_most_once_job() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 0");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    bury(&mut net, 0, &job);
    net.call(1, &format!("ACKJOB {job}"));
    net.run(Millis(100));
    assert_eq!(net.jobs(), 0);
}

#[test]
fn a_holder_short_of_memory_replaces_the_job_with_its_dead_letter() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    net.set_short_of_memory(1, true);
    bury(&mut net, 0, &job);
    net.run(Millis(3000));
    let letter = net.take(0, "q.dead").expect("the letter has its copies");
    assert_eq!((net.holders(&job), net.holders(&letter)), (0, 2));
}

#[test]
fn a_job_keeps_its_replicas_while_a_holder_refuses_the_dead_letter() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    net.set_disk_failing(1, true);
    bury(&mut net, 0, &job);
    net.run(Millis(3000));
    assert_eq!(net.holders(&job), 2);
    net.set_disk_failing(1, false);
    net.run(Millis(3000));
    let letter = net.take(0, "q.dead").expect("the letter has its copies");
    assert_eq!((net.holders(&job), net.holders(&letter)), (0, 2));
}

#[test]
fn a_nack_that_does_nothing_makes_no_queue() {
    let mut net = Net::of(1);
    let job = net.add_job(0, "ADDJOB q hello 0 RETRY 0");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    net.run(Millis(301_000));
    assert_eq!(net.call(0, &format!("NACK {job}")), ":0");
    assert_eq!(net.call(0, "QSTAT q"), net.call(0, "QSTAT never-used"));
}

/// On a new link a node says only after a round trip that it understands what comes with a letter.
#[test]
fn a_reconnected_holder_keeps_the_job_until_it_has_the_dead_letter() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    let holder = net.nodes[1].engine.me();
    net.cut_link(0, 1);
    net.run(Millis(20_000));
    net.heal();
    net.run_until(Millis(30_000), |net| net.line(0, holder).connected).expect("the link comes up");
    net.send(0, &format!("NACK {job} DEAD"));
    for _ in 0..100 {
        net.run(Millis(1));
        let [_, active, queued, _] = net.nodes[1].engine.job_counts();
        assert!(active + queued > 0, "the holder has neither the job nor its letter");
    }
    assert_eq!(net.holders(&job), 0);
}

#[test]
fn a_leaving_node_waits_to_replicate_a_dead_letter_to_a_restarting_node() {
    let mut net = Net::cluster(3);
    // The job asks both peers, whichever it draws first.
    [1, 2].into_iter().for_each(|place| net.stall(place));
    let producer = net.send(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    net.run(Millis(100));
    net.kill(2);
    net.thaw(1);
    let job = net.await_answer(0, producer, Millis(100)).expect("one peer suffices")[1..].to_owned();
    assert_eq!(net.call(0, "CLUSTER LEAVING yes"), "+OK");
    bury(&mut net, 0, &job);
    net.run(Millis(300));
    assert_eq!(net.holders(&job), 2);
    net.restart(2);
    net.run(Millis(3000));
    let letter = net.take(1, "q.dead").expect("the letter has its copies");
    assert_eq!(net.holders(&letter), 2);
}

#[test]
fn a_job_that_expires_while_its_node_is_down_is_dead_lettered_once() {
    let mut net = Net::cluster(1);
    net.enable_aof(&[0]);
    net.call(0, "QCONF SET q dead-expired yes");
    net.add_job(0, "ADDJOB q earlier 0 TTL 1");
    net.add_job(0, "ADDJOB q later 0 TTL 10");
    net.run(Millis(2000));
    let letter = net.take(0, "q.dead").expect("the letter of the earlier job");
    net.call(0, &format!("ACKJOB {letter}"));
    net.kill(0);
    net.run(Millis(20_000));
    let place = net.restart_from_file(0);
    assert_eq!(net.take(place, "q"), None);
    net.run(Millis(10));
    let letters = net.call(place, "QPEEK q.dead 10");
    assert!(letters.starts_with("*1 ") && letters.contains("later"), "{letters}");
}

#[test]
fn an_ack_withdraws_an_at_most_once_dead_letter_in_transit() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 RETRY 0");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    bury(&mut net, 0, &job);
    let worker = net.send(1, "GETJOB TIMEOUT 500 FROM q.dead");
    net.run_until(Millis(400), |net| net.nodes[1].engine.job_count() == 1).expect("the letter travels");
    net.call(1, &format!("ACKJOB {job}"));
    assert_eq!(net.await_answer(1, worker, Millis(1000)).as_deref(), Some("*-1"));
}

#[test]
fn the_dead_letter_precedes_the_end_of_its_job_after_a_restart() {
    let mut net = Net::cluster(2);
    net.enable_aof(&[0, 1]);
    let job = net.add_job(0, "ADDJOB q hello 1000 REPLICATE 2 RETRY 600");
    net.kill(1);
    net.run(Millis(10));
    bury(&mut net, 0, &job);
    let letter = net.take(0, "q.dead").expect("one node is enough");
    net.kill(0);
    let (_, other) = (net.restart_from_file(0), net.restart_from_file(1));
    let is_over = |net: &mut Net| net.show(other, &job, "state").as_deref() != Some("active");
    net.run_until(Millis(30_000), is_over).expect("the node hears that the job is over");
    assert!(net.show(other, &letter, "state").is_some());
}

#[test]
fn an_unreplicated_job_that_expires_in_a_remote_lease_is_dead_lettered_once() {
    let mut net = Net::cluster(3);
    net.add_job(0, "ADDJOB q hello 1000 REPLICATE 1 TTL 6 MAXDELIVERIES 2");
    net.run(Millis(4000));
    assert!(net.call(1, "GETJOB TIMEOUT 900 LEASE 5s FROM q").contains("hello"));
    for span in [2100, 10_000] {
        net.run(Millis(span));
        assert_eq!(waiting(&mut net, "q.dead").len(), 1);
    }
}

#[test]
fn a_late_ack_spares_a_dead_letter_that_a_worker_is_running() {
    for place in 0..3 {
        let mut net = Net::cluster(3);
        let job = net.add_job(0, "ADDJOB q hello 1000");
        net.fetch(0, "FROM q");
        bury(&mut net, 0, &job);
        let letter = net.fetch(1, "FROM q.dead");
        net.run(Millis(2000));
        net.call_ok(place, &format!("ACKJOB {job}"));
        assert_eq!(net.states(&letter.id), ["active"; 3], "acknowledged at node {place}");
    }
}
