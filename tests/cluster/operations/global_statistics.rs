//! What one node tells about the queues of all.

use std::collections::BTreeMap;

use disque::types::Millis;

use crate::net::Net;

#[test]
fn figures_are_added_up_over_all_nodes() {
    let mut net = Net::cluster(3);
    for place in [0, 1, 1, 2] {
        net.add_job(place, "ADDJOB q b 0 REPLICATE 1");
    }
    assert_eq!(net.call(0, "QLEN q GLOBAL"), "*2 :4 :2", "a round trip takes two milliseconds");
    let stat = net.call(2, "QSTAT q GLOBAL");
    assert!(stat.contains("$3 len :4 ") && stat.contains("$5 nodes :3 $6 silent :0"), "{stat}");
}

#[test]
fn nodes_that_do_not_answer_are_counted() {
    let mut net = Net::cluster(3);
    for place in 0..3 {
        net.add_job(place, "ADDJOB q b 0 REPLICATE 1");
    }
    net.freeze(1);
    let client = net.send(0, "QSTAT q GLOBAL");
    assert_eq!(net.await_answer(0, client, Millis(900)), None, "it has a second");
    let stat = net.await_answer(0, client, Millis(200)).expect("that is over");
    assert!(stat.contains("$3 len :2 ") && stat.contains("$5 nodes :2 $6 silent :1 $3 age :1000"), "{stat}");
    let length = net.call_within(0, "QLEN q GLOBAL", Millis(1100));
    assert!(length.starts_with("-PARTIAL 2 jobs counted, but 1 node did not answer"), "{length}");
    net.thaw(1);
    // The others notice the change only with its next heartbeat.
    net.drops_unknown = true;
    net.turn_rc1(2, true);
    let stat = net.call(0, "QSTAT q GLOBAL");
    assert!(stat.contains("$5 nodes :2 $6 silent :1 "), "{stat}");
}

#[test]
fn a_scan_shows_each_queue_of_the_cluster_once() {
    let mut net = Net::cluster(3);
    for number in 0..100 {
        net.add_job(number % 3, &format!("ADDJOB q{number} b 0 REPLICATE 1"));
        net.add_job(number % 2, &format!("ADDJOB q{number} b 0 REPLICATE 1"));
    }
    let (mut cursor, mut found) = ("0".to_owned(), BTreeMap::new());
    loop {
        let answer = net.call(0, &format!("QSCAN {cursor} GLOBAL COUNT 7"));
        let words: Vec<&str> = answer.split(' ').collect();
        for at in (0..words.len()).filter(|at| words[*at] == "name") {
            *found.entry(words[at + 2].to_owned()).or_insert(0) += 1;
            assert_eq!(words[at + 5], ":2", "{answer}");
        }
        cursor = words[2].to_owned();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(found.len(), 100);
    assert!(found.values().all(|times| *times == 1), "{found:?}");
}

#[test]
fn each_delayed_job_is_counted_once_until_it_is_due_or_deleted() {
    let mut net = Net::cluster(3);
    let ids = [(0, 5), (1, 60), (2, 60)]
        .map(|(place, delay)| net.add_job(place, &format!("ADDJOB q b 0 DELAY {delay}")));
    let delayed =
        |net: &mut Net| net.field_of(0, "QSTAT q GLOBAL", "delayed").map(|count| format!(":{count}"));
    assert_eq!(delayed(&mut net).as_deref(), Some(":3"));
    net.run(Millis(6000));
    assert_eq!(delayed(&mut net).as_deref(), Some(":2"));
    net.call(1, &format!("DELJOB {}", ids[1]));
    net.call(1, &format!("ACKJOB {}", ids[2]));
    net.run(Millis(100));
    assert_eq!(delayed(&mut net).as_deref(), Some(":0"));
}

#[test]
fn each_retrying_job_is_counted_once_until_it_is_due_or_deleted() {
    let mut net = Net::cluster(3);
    let ids = [(0, 5), (1, 600), (2, 600)].map(|(place, delay)| {
        net.add_job(0, "ADDJOB q b 0");
        let id = net.fetch(place, "FROM q").id;
        net.call(place, &format!("NACK {id} DELAY {delay}"));
        id
    });
    let expect_after = |net: &mut Net, millis, count| {
        net.run(Millis(millis));
        let reply = net.call(0, "QSTAT q GLOBAL");
        assert!(reply.contains(&format!("delayed :0 $8 retrying :{count} ")), "{reply}");
    };
    expect_after(&mut net, 2000, 3);
    expect_after(&mut net, 4000, 2);
    net.call(1, &format!("DELJOB {}", ids[1]));
    net.call(1, &format!("ACKJOB {}", ids[2]));
    expect_after(&mut net, 1000, 0);
}
