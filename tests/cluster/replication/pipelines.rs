//! The jobs that one connection adds without awaiting the replies keep their order.

use disque::bus::Message;
use disque::types::Millis;

use crate::net::Net;
use crate::support::{each, pairs};

/// Fetches the jobs that wait at node 0, and returns their bodies.
pub fn fetch_bodies(net: &mut Net) -> Vec<String> {
    let next = || {
        let answer = net.call_in_transaction(0, "GETJOB FROM q");
        answer.rsplit_once(' ').map(|(_, body)| body.to_owned())
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn pipelined_jobs_keep_their_order_while_a_peer_stalls() {
    let options = ["", " REPLICATE 2", " DEDUP disque-resend:#"];
    each(pairs(&[3, 5], &options), |(nodes, options)| {
        let mut net = Net::cluster(nodes);
        let (added, mut fetched) = (Vec::from_iter((0..200).map(|job| job.to_string())), Vec::new());
        for (number, body) in added.iter().enumerate() {
            match number % 100 {
                10 => net.stall(2),
                85 => net.thaw(2),
                _ => {}
            }
            net.send_pipelined(0, &format!("ADDJOB q # 0{options}").replace('#', body));
            net.run(Millis(2));
            fetched.extend(fetch_bodies(&mut net));
        }
        net.run(Millis(10));
        fetched.extend(fetch_bodies(&mut net));
        assert_eq!(fetched, added);
    });
}

/// Returns three nodes that lose all replicas of jobs with the body `stuck`.
fn cluster_that_loses_replicas() -> Net {
    let mut net = Net::cluster(3);
    net.lose = Some(Box::new(
        |_, _, message| matches!(message, Message::ReplJob { job, .. } if job.body.bytes() == b"stuck"),
    ));
    net
}

#[test]
fn a_job_waits_for_no_job_of_another_connection_queue_or_demand() {
    let mut net = cluster_that_loses_replicas();
    net.send(0, "ADDJOB q stuck 0");
    net.send_pipelined(0, "ADDJOB other stuck 0");
    net.send_pipelined(0, "ADDJOB q stuck 0 REPLICATE 3");
    net.send_pipelined(0, "ADDJOB q free 0");
    net.run(Millis(2));
    assert_eq!(fetch_bodies(&mut net), ["free"]);
}

#[test]
fn held_jobs_go_on_when_the_earlier_one_fails_or_after_two_seconds() {
    each([("300", 300), ("300 DEDUP disque-resend:a", 300), ("0", 2050)], |(ending, wait)| {
        let mut net = cluster_that_loses_replicas();
        net.send_pipelined(0, &format!("ADDJOB q stuck {ending}"));
        ["a", "b"].iter().for_each(|body| _ = net.send_pipelined(0, &format!("ADDJOB q {body} 100")));
        net.run(Millis(wait - 60));
        assert_eq!(fetch_bodies(&mut net), [""; 0]);
        net.run(Millis(62));
        assert_eq!(fetch_bodies(&mut net), ["a", "b"]);
        net.send_pipelined(0, "ADDJOB q c 0");
        net.run(Millis(2));
        assert_eq!(fetch_bodies(&mut net), ["c"]);
    });
}

#[test]
fn held_jobs_end_with_their_connection_or_their_queue() {
    for command in [None, Some("QPURGE q")] {
        let mut net = cluster_that_loses_replicas();
        let adds = ["stuck", "a", "b"].map(|body| net.send_pipelined(0, &format!("ADDJOB q {body} 0")));
        net.run(Millis(10));
        match command {
            Some(command) => _ = net.call_ok(0, command),
            None => [1, 2, 0].into_iter().for_each(|add| net.hang_up(0, adds[add])),
        }
        net.run(Millis(100));
        net.send_pipelined(0, "ADDJOB q c 0");
        net.run(Millis(2));
        assert_eq!((fetch_bodies(&mut net), net.nodes[0].engine.blocked_count()), (vec!["c".to_owned()], 0));
    }
}
