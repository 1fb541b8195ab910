//! The attempt history goes where its job goes: to replicas, new owners, files and dead letters.

use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::{Job, assert_error, cluster, each, pairs, values};

/// The entries that a node has, each as `attempt cause reason`.
fn history(net: &mut Net, place: NodeNumber, id: &str) -> Vec<String> {
    let shown = values(&net.call(place, &format!("SHOW {id} HISTORY")));
    let start = shown.iter().position(|value| value == "history").expect("the node knows the job");
    shown[start + 1..].chunks(8).map(|entry| format!("{} {} {}", entry[1], entry[5], entry[7])).collect()
}

fn fail(net: &mut Net, place: NodeNumber, queue: &str, options: &str) -> Job {
    let job = net.fetch(place, &format!("FROM {queue}"));
    net.call_ok(place, &format!("NACK {} DELAY 0 {options}", job.id));
    job
}

#[test]
fn all_holders_list_the_first_and_the_last_four_failures() {
    let mut net = cluster(3);
    let id = net.add_job(0, "ADDJOB q b 0 RETRY 2");
    for attempt in 1..=6 {
        fail(&mut net, attempt % 3, "q", &format!("REASON e{attempt}"));
    }
    net.fetch(1, "FROM q");
    net.run(Millis(2500));
    for place in 0..3 {
        assert_eq!(
            history(&mut net, place, &id),
            ["1 nack e1", "4 nack e4", "5 nack e5", "6 nack e6", "7 timeout nil"]
        );
        assert_eq!(net.field_of(place, &format!("SHOW {id}"), "history"), None);
    }
}

#[test]
fn takeovers_are_no_attempts() {
    let mut net = cluster(5);
    let id = net.add_job(0, "ADDJOB q b 0 REPLICATE 5");
    for place in 0..2 {
        fail(&mut net, place, "q", &format!("REASON e{place}"));
        net.kill(place);
        net.run(Millis(8000));
    }
    fail(&mut net, 2, "q", "REASON e2");
    assert_eq!(history(&mut net, 3, &id), ["1 nack e0", "2 nack e1", "3 nack e2"]);
}

#[test]
fn a_failure_keeps_its_time_through_a_restart_a_kill_and_a_drain() {
    each(["restart", "kill", "drain"], |event| {
        let mut net = cluster(3);
        let id = net.add_job(0, "ADDJOB q b 0 RETRY 2 REPLICATE 2");
        let before = net.now.0;
        fail(&mut net, 0, "q", "REASON first");
        let after = net.now.0;
        match event {
            "restart" => (0..3).for_each(|place| _ = net.reboot(place)),
            "kill" => net.kill(0),
            _ => {
                net.call_ok(0, "CLUSTER LEAVING yes");
                net.stop_when_drained(0);
            }
        }
        net.run(Millis(10_000));
        let place = net.only_job("q").place;
        assert_eq!(history(&mut net, place, &id), ["1 nack first"]);
        let at = net.field_of(place, &format!("SHOW {id} HISTORY"), "failed-at").expect("an entry");
        assert!((before..=after).contains(&at.parse().expect("a time")), "{at}");
    });
}

#[test]
fn a_dead_letter_inherits_the_history_and_a_redrive_clears_it() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q b 0 RETRY 1 MAXDELIVERIES 2");
    fail(&mut net, 1, "q", "REASON first");
    net.fetch(2, "FROM q");
    net.run(Millis(1500));
    let letter = fail(&mut net, 0, "q.dead", "REASON again");
    for place in 0..3 {
        assert_eq!(history(&mut net, place, &letter.id), ["1 nack first", "2 timeout nil", "3 nack again"]);
    }
    net.call_ok(0, "MOVE q.dead");
    net.run(Millis(1000));
    let job = net.only_job("q");
    assert_eq!(history(&mut net, job.place, &job.id), [""; 0]);
}

#[test]
fn a_renewal_after_a_nack_does_not_lease_the_job_again() {
    each(
        pairs(&["RETRY 60", "RETRY 60 GROUP g"], &["DELAY 0", "DELAY 1", "DELAY 1 NOCOUNT"]),
        |(job, nack)| {
            let mut net = cluster(3);
            net.add_job(0, &format!("ADDJOB q b 0 {job}"));
            let Job { id, token, .. } = net.fetch(0, "FROM q");
            net.call_ok(0, &format!("NACK {id} TOKEN {token} {nack}"));
            assert_error(&net.call(0, &format!("WORKING {id} TOKEN {token}")), "STALE");
            net.run(Millis(1500));
            assert_eq!(net.fetch(0, "FROM q").id, id);
        },
    );
}
