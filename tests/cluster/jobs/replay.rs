//! Jobs that were kept are read and delivered again, whatever nodes are there.

use std::collections::BTreeSet;

use disque::types::Millis;

use crate::budget::sized;
use crate::net::{Net, NodeNumber};

/// Nodes that have kept so many jobs of a queue. Their bodies are numbers.
fn with_kept_jobs(nodes: usize, jobs: usize) -> Net {
    let mut net = Net::cluster(nodes);
    assert_eq!(net.call(0, "QCONF SET q keep 1d keep-body yes"), "+OK");
    net.run(Millis(2000));
    for number in 0..jobs {
        let place = number % nodes;
        let job = net.add_job(place, &format!("ADDJOB q {number} 1000 REPLICATE {}", nodes.min(2)));
        assert_eq!(net.call(place, &format!("ACKJOB {job}")), ":1");
    }
    net.run(Millis(5000));
    net
}

fn bodies_of(answer: &str) -> Vec<usize> {
    let words: Vec<&str> = answer.split(' ').collect();
    let ids = words.iter().enumerate().filter(|(_, word)| word.starts_with("D-"));
    ids.map(|(at, _)| words[at + 4].parse().expect("a number")).collect()
}

/// Takes what is there and acknowledges it; the bodies.
fn work(net: &mut Net, place: NodeNumber, queue: &str) -> Vec<usize> {
    let mut bodies = Vec::new();
    loop {
        let answer = net.call(place, &format!("GETJOB NOHANG FROM {queue}"));
        let Some(job) = crate::clients::job_in(&answer) else { return bodies };
        bodies.push(answer.split(' ').next_back().expect("a body").parse().expect("a number"));
        net.call(place, &format!("ACKJOB {job}"));
    }
}

#[test]
fn qread_returns_each_retained_job_once_and_in_order_at_every_node() {
    let mut net = with_kept_jobs(5, 100);
    for place in 0..5 {
        assert_eq!(bodies_of(&net.call(place, "QREAD q COUNT 1000")), (0..100).collect::<Vec<_>>());
    }
    // Page by page, each from where the last one ended.
    let (mut from, mut read) = (0, Vec::new());
    loop {
        let answer = net.call(1, &format!("QREAD q COUNT 7 FROM {from:020}"));
        let page = bodies_of(&answer);
        let Some(at) = answer.split(' ').collect::<Vec<_>>().iter().rposition(|word| word.starts_with("D-"))
        else {
            break;
        };
        let last: u64 = answer.split(' ').nth(at + 2).expect("a time").parse().expect("a number");
        (from, read) = (last + 1, [read, page].concat());
    }
    assert_eq!(read, (0..100).collect::<Vec<_>>());
}

/// The node that replays is killed in the middle, and another one is told to go on.
#[test]
fn a_replay_that_is_cut_off_and_repeated_delivers_each_job_once() {
    for span in sized(vec![3, 15], vec![0, 3, 8, 15, 40]) {
        let mut net = with_kept_jobs(3, 60);
        net.call(0, "REPLAY q INTO again NAME x");
        net.run(Millis(span));
        let mut done = work(&mut net, 1, "again");
        net.kill(0);
        net.run(Millis(1000));
        net.call(1, "REPLAY q INTO again NAME x");
        for _ in 0..400 {
            net.run(Millis(1000));
            done.extend(work(&mut net, 2, "again"));
        }
        assert_eq!(done.len(), 60, "cut off after {span} ms");
        assert_eq!(done.into_iter().collect::<BTreeSet<_>>().len(), 60);
    }
}

#[test]
fn a_replay_repeats_its_refused_jobs_while_another_replay_runs() {
    let mut net = with_kept_jobs(1, 3);
    net.call(0, "PAUSE again in");
    net.call(0, "REPLAY q INTO again");
    net.call(0, "QCONF SET other keep-body yes");
    net.call(0, "REPLAY other");
    net.run(Millis(100));
    assert!(net.call(0, "REPLAY other STATE").contains("ended"));
    net.call(0, "PAUSE again none");
    net.run(Millis(2000));
    assert_eq!(work(&mut net, 0, "again"), [0, 1, 2]);
}

#[test]
fn a_hundred_later_replays_do_not_end_one_that_runs() {
    let mut net = with_kept_jobs(1, 3);
    net.call(0, "PAUSE again in");
    net.call(0, "REPLAY q INTO again");
    net.call(0, "QCONF SET other* keep-body yes");
    let answers: Vec<String> = (0..100).map(|number| net.call(0, &format!("REPLAY other{number}"))).collect();
    assert!(answers.iter().all(|answer| answer.contains("name")), "replays that have ended make room");
    net.run(Millis(100));
    assert!(net.call(0, "REPLAY other99").contains("name"));
    assert!(net.call(0, "REPLAY q STATE").contains("running"));
}

#[test]
fn cancelled_dead_lettered_and_moved_jobs_are_not_retained() {
    for (place, command) in
        [(0, "CANCEL %"), (1, "CANCEL %"), (2, "CANCEL %"), (0, "NACK % DEAD"), (0, "MOVE q other")]
    {
        let mut net = with_kept_jobs(3, 0);
        let job = net.add_job(0, "ADDJOB q 1 1000 REPLICATE 2");
        net.call(place, &command.replace('%', &job));
        net.run(Millis(100));
        assert_eq!(net.call(0, "QREAD q"), "*0", "{command} at node {place}");
    }
}

#[test]
fn a_queue_also_keeps_the_jobs_that_came_from_a_topic_or_by_a_move() {
    let mut net = with_kept_jobs(3, 0);
    for command in ["QBIND news q", "ADDJOB news 1 1000", "ADDJOB other 2 1000", "MOVE other q"] {
        net.call(0, command);
    }
    net.run(Millis(100));
    assert_eq!(work(&mut net, 0, "q"), [1, 2]);
    assert_eq!(bodies_of(&net.call(1, "QREAD q")), [1, 2]);
}

#[test]
fn a_node_runs_a_hundred_replays_at_a_time() {
    let mut net = Net::cluster(2);
    net.freeze(1);
    net.call(0, "QCONF SET q* keep-body yes");
    let answers: Vec<String> = (0..101).map(|number| net.call(0, &format!("REPLAY q{number}"))).collect();
    assert!(answers[99].contains("name") && answers[100].starts_with("-ERR 100 queues"), "{answers:?}");
}

#[test]
fn a_replay_that_waits_for_room_counts_the_jobs_that_it_has_added() {
    let mut net = with_kept_jobs(1, 5);
    net.call(0, "QCONF SET again max-length 2");
    net.call(0, "REPLAY q INTO again");
    net.run(Millis(3000));
    assert!(net.call(0, "REPLAY q STATE").contains("replayed $1 2"));
    net.call(0, "QCONF DEL again");
    net.run(Millis(3000));
    assert!(net.call(0, "REPLAY q STATE").contains("replayed $1 5"));
}
