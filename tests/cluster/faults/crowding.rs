//! The queue that has filled a node is refused first, and the others go on.

use disque::engine::Control;
use disque::types::Millis;

use crate::net::Net;
use crate::support::{cluster, each, pairs};

const MAXMEMORY: u64 = 4 << 20;
const CROWDED: &str = "OOM The node is nearly full";

fn small_cluster(nodes: usize) -> Net {
    let mut net = cluster(nodes);
    for place in 0..nodes {
        net.nodes[place].is_audited = false;
        net.nodes[place].settings.maxmemory = MAXMEMORY;
        net.control(place, Control::Settings(net.nodes[place].settings.clone()));
    }
    net
}

/// Adds a job of 8 kB, lets a little time pass, and returns its ID or the error.
fn add(net: &mut Net, place: usize, queue: &str, number: usize) -> Result<String, String> {
    let answer = net.call(place, &format!("ADDJOB {queue} {number:08000} 1000"));
    net.run(Millis(20));
    if answer.starts_with('-') { Err(answer) } else { Ok(answer[1..].trim().to_owned()) }
}

/// Adds jobs until one is refused. Returns how many were accepted, and the error.
fn fill(net: &mut Net, queue: &str, mut after_each: impl FnMut(&mut Net, &str)) -> (usize, String) {
    let mut added = 0;
    loop {
        match add(net, 0, &queue.replace('#', &(added % 50).to_string()), added) {
            Ok(id) => after_each(net, &id),
            Err(error) => return (added, error),
        }
        added += 1;
    }
}

fn reject(net: &mut Net, id: &str) {
    net.call_ok(0, &format!("NACK {id} DEAD"));
}

fn assert_others_go_on(net: &mut Net) {
    for number in 0..50 {
        let place = number % net.nodes.len();
        let id = add(net, place, "mail", number).expect("the bystander is accepted");
        assert!(net.holders(&id) >= net.nodes.len().min(2));
        net.call_ok(place, &format!("ACKJOB {id}"));
    }
}

#[test]
fn a_queue_whose_dead_letters_fill_the_nodes_is_refused_first_and_loses_none() {
    each(pairs(&[1, 3, 5], &["sync", "sync/#", "own-queue", "topic"]), |(nodes, queue)| {
        let mut net = small_cluster(nodes);
        net.call_ok(0, "QCONF SET own-queue dead-queue graveyard");
        net.call_ok(0, "QBIND topic other WHERE n=1");
        net.run(Millis(500));
        let after_each = if queue == "topic" { |_: &mut Net, _: &str| () } else { reject };
        let (added, error) = fill(&mut net, queue, after_each);
        assert!(error.contains(CROWDED), "{error}");
        assert!(add(&mut net, 0, &queue.replace('#', "new"), 0).is_err_and(|it| it.contains(CROWDED)));
        assert_others_go_on(&mut net);
        assert!(net.jobs() >= added * nodes.min(2), "{} replicas of {added} jobs", net.jobs());
    });
}

#[test]
fn several_queues_that_fail_together_are_all_refused_first() {
    each([1, 3], |nodes| {
        let mut net = small_cluster(nodes);
        let mut refused = 0;
        for number in 0..700 {
            match add(&mut net, 0, &format!("task{}", number % 6), number) {
                Ok(id) => reject(&mut net, &id),
                Err(error) => refused += usize::from(error.contains(CROWDED)),
            }
        }
        assert!(refused > 100, "{refused}");
        assert_others_go_on(&mut net);
    });
}

#[test]
fn a_refused_queue_is_accepted_again_when_its_dead_letters_are_gone() {
    each([1, 3], |nodes| {
        let mut net = small_cluster(nodes);
        fill(&mut net, "sync", reject);
        net.call_ok(0, "QPURGE sync.dead");
        net.run(Millis(1500));
        add(&mut net, 0, "sync", 0).expect("there is room");
    });
}

#[test]
fn a_backlog_leaves_room_for_the_other_queues_that_are_in_use() {
    each(pairs(&[1, 3], &["import", "topic"]), |(nodes, queue)| {
        let mut net = small_cluster(nodes);
        net.call_ok(0, "QBIND topic import");
        net.run(Millis(500));
        let (_, error) = fill(&mut net, queue, |net, _| {
            let id = add(net, 0, "mail", 0).expect("the bystander is accepted");
            net.call_ok(0, &format!("ACKJOB {id}"));
        });
        assert!(error.contains(CROWDED), "{error}");
        assert_others_go_on(&mut net);
    });
}

#[test]
fn the_only_queue_of_a_node_keeps_its_capacity() {
    each([1, 3, 5], |nodes| {
        let (backlog, error) = fill(&mut small_cluster(nodes), "sync", |_, _| ());
        assert!(!error.contains(CROWDED), "{error}");
        let (letters, _) = fill(&mut small_cluster(nodes), "sync", reject);
        assert!(letters >= backlog * 85 / 100, "{letters} and {backlog}");
    });
}
